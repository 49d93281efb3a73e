//! The pod network: gives pods their interfaces and addresses, and keeps the routes to them.
//!
//! The container runtime runs the network plugin (`plugin`) for each sandbox; the plugin makes the interface
//! (`attachment`). The agent writes the node's ranges into a file for it (`node_network`), as soon as the control plane has
//! told them, and keeps what was made in order (`upkeep`). It also keeps the ways to other nodes' pods (`peers` decides,
//! `routes` acts).

mod attachment;
mod neighbour_watch;
pub(crate) mod netlink;
mod next_hops;
mod node_network;
mod peers;
mod plugin;
mod routes;
mod service_routes;
mod upkeep;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

pub(super) use attachment::enable_forwarding;
use neighbour_watch::NeighbourWatch;
use netlink::{RouteChange, RouteWatch};
use next_hops::NextHops;
pub use node_network::NodeNetwork;
pub use plugin::plugin_main;
pub use routes::TunnelSettings;
use routes::{NodeChanges, RouteStatus, Routes};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use trireme_node_base::limits;
use trireme_runtime::Runtime;
use trireme_runtime::cni::PluginDirectories;
use upkeep::Upkeep;

use super::kernel::{self, StoppingChain};
use super::range::{self, AddressRange};
use super::state::{Changes, Key, NetworkState, SharedNetwork};

/// The pod network of one agent.
#[derive(Clone)]
pub struct PodNetwork {
    /// The node's name.
    pub node: String,
    /// The agent's name on this machine.
    pub instance: String,
    /// The file that tells the network plugin about the node.
    pub file: PathBuf,
    /// The runtime that makes the sandboxes.
    pub runtime: Arc<dyn Runtime>,
    /// No other program makes sandboxes with this runtime, so an interface without a sandbox can be removed.
    pub owns_runtime: bool,
    /// Path of packets between nodes.
    pub tunnel: TunnelSettings,
    /// Gets the ids of the sandboxes with an address outside the node's ranges. Their pods need new ones.
    pub stranded: watch::Sender<BTreeSet<String>>,
}

/// Makes an address one of this machine's, without an interface to the outside.
pub(super) fn add_local_address(address: IpAddr) -> io::Result<()> {
    let (mut kernel, index) = loopback()?;
    kernel.add_address(index, address)
}

/// Undoes [`add_local_address`].
pub(super) fn remove_local_address(address: IpAddr) -> io::Result<()> {
    let (mut kernel, index) = loopback()?;
    kernel.remove_address(index, address)
}

fn loopback() -> io::Result<(netlink::Kernel, u32)> {
    let mut kernel = netlink::Kernel::open()?;
    let found = kernel.interface("lo")?;
    let found = found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "there is no loopback interface"))?;
    Ok((kernel, found.index))
}

/// Names the agent in what it makes in the kernel.
fn agent_id(instance: &str) -> String {
    hex::encode(&trireme_node_base::digest::hash(instance)[..6])
}

impl PodNetwork {
    /// Installs the network plugin for a runtime that looks for it in these directories. `program` must call [`plugin_main`].
    pub fn install(
        directories: &PluginDirectories,
        program: &std::path::Path,
        instance: &str,
        file: &std::path::Path,
    ) -> io::Result<()> {
        directories.install(program, &agent_id(instance), file)
    }

    /// Removes every interface of an agent's pods with the runtime's record of it, and the routes to those of other nodes.
    ///
    /// # Errors
    /// Fails if the kernel refuses it.
    pub fn remove(instance: &str) -> io::Result<()> {
        attachment::detach_others(&agent_id(instance), |_| false)?;
        routes::remove_all(&agent_id(instance))?;
        trireme_runtime::cni::remove_results(trireme_runtime::cni::RESULTS_DIRECTORY.as_ref(), &agent_id(instance))?;
        upkeep::remove_bridge(&super::bridge_name(instance))
    }

    /// Keeps the pod network in order for as long as the agent runs. `warn` is told what people should know.
    pub async fn run(self, network: SharedNetwork, warn: impl Fn(String)) {
        let mut subscription = network.subscribe();
        let mut checks = tokio::time::interval(limits::POD_NETWORK_CHECK_PERIOD);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let agent = agent_id(&self.instance);
        let routes = Arc::new(Mutex::new(Routes::new(&agent, self.tunnel)));
        let mut upkeep = Upkeep::new(agent, super::bridge_name(&self.instance));
        let mut obstacles = BTreeSet::new();
        let mut hops = NextHops::default();
        let mut watch = watch_routes();
        let mut neighbours = NeighbourWatch::default();
        let mut polls = tokio::time::interval(limits::NEIGHBOURS_POLL_PERIOD);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_disturbed = false;
        loop {
            let changes = tokio::select! {
                // The first check comes before the first change: it finds addresses that must not be given to pods.
                biased;
                _ = checks.tick() => {
                    is_disturbed = false;
                    // If the runtime does not answer, the driver tells of it.
                    if let Ok(inventory) = self.runtime.inventory().await {
                        for lost in upkeep.check(inventory.sandboxes, self.owns_runtime, Instant::now()).await {
                            trireme_task::spawn(stop_disconnected(Arc::clone(&self.runtime), lost));
                        }
                    }
                    self.stranded.send_replace(upkeep.stranded().clone());
                    Changes { all: true, ..Changes::default() }
                }
                changes = route_changes(&mut watch) => {
                    let known = routes.lock().unwrap_or_else(PoisonError::into_inner);
                    let concerns_ways = |change: &RouteChange| match change {
                        RouteChange::Removed(route) => known.has(route),
                        RouteChange::Connected => true,
                    };
                    if !is_disturbed && changes.iter().any(concerns_ways) {
                        is_disturbed = true;
                        checks.reset_after(limits::LINK_SETTLE_PERIOD);
                    }
                    continue;
                }
                changes = subscription.changed() => changes,
                _ = polls.tick() => {
                    if neighbours.has_lost().await && !std::mem::replace(&mut is_disturbed, true) {
                        checks.reset_after(limits::LINK_SETTLE_PERIOD);
                    }
                    continue;
                }
            };
            let Some(changes) = self.node_changes(&network.read(), &changes) else {
                continue;
            };
            if changes.all {
                // The poll must know the restored entries before they are lost again.
                polls.reset_immediately();
                let ranges = network.read().settings.pod_cidrs.clone();
                let known = std::mem::take(&mut obstacles);
                obstacles = trireme_task::spawn_blocking(move || filter_obstacles(&ranges))
                    .await
                    .unwrap_or_default();
                obstacles.difference(&known).cloned().for_each(&warn);
                let destinations = next_hops::destinations(&network.read());
                hops = pin_next_hops(hops, destinations).await;
            }
            let own = changes.own.pod_cidrs.clone();
            let shared = Arc::clone(&routes);
            let update = move || shared.lock().unwrap_or_else(PoisonError::into_inner).update(changes);
            let updated = trireme_task::spawn_blocking(update).await;
            let written = match updated.map_err(io::Error::other).flatten() {
                Ok(mut status) => {
                    std::mem::take(&mut status.warnings).into_iter().for_each(&warn);
                    let node = node_network(&own, status, &upkeep);
                    self.write(&node).map(|()| upkeep.set_ranges(node.ranges))
                }
                Err(error) => Err(error),
            };
            match written {
                // A plugin that has read the former ranges needs a moment to record its addresses.
                Ok(true) => checks.reset_after(limits::LINK_SETTLE_PERIOD),
                Ok(false) => {}
                Err(error) => tracing::error!(%error, "the pod network cannot be brought up to date"),
            }
        }
    }

    /// The nodes that changed; `None` if none did, or if the state is not complete yet.
    fn node_changes(&self, state: &NetworkState, changes: &Changes) -> Option<NodeChanges> {
        let names: Vec<&String> = if changes.all {
            state.nodes.keys().collect()
        } else {
            let nodes = changes.keys.iter().filter_map(|key| match key {
                Key::Node(name) => Some(name),
                _ => None,
            });
            nodes.collect()
        };
        if !state.is_complete() || (names.is_empty() && !changes.all) {
            return None;
        }
        // Every route depends on this node's own address.
        let all = changes.all || names.contains(&&self.node);
        let names = if all { state.nodes.keys().collect() } else { names };
        let others = names.into_iter().filter(|name| **name != self.node);
        Some(NodeChanges {
            settings: state.settings.clone(),
            own: state.nodes.get(&self.node).cloned().unwrap_or_default(),
            others: others
                .map(|name| (name.clone(), state.nodes.get(name).cloned()))
                .collect(),
            all,
        })
    }

    fn write(&self, node: &NodeNetwork) -> io::Result<()> {
        if NodeNetwork::read(&self.file).ok().flatten().as_ref() == Some(node) {
            return Ok(());
        }
        let ranges: Vec<String> = node.ranges.iter().map(ToString::to_string).collect();
        tracing::info!(?ranges, mtu = node.mtu, "pod network");
        if let Some(problem) = &node.problem {
            tracing::error!(problem, "pods cannot start");
        }
        node.write(&self.file)
    }
}

/// Stops a sandbox that has lost its interface. Its pod then gets a new one, as after a reboot.
async fn stop_disconnected(runtime: Arc<dyn Runtime>, sandbox: String) {
    tracing::warn!(sandbox, "stopping a sandbox: its network interface is gone");
    if let Err(error) = runtime.stop_sandbox(&sandbox).await {
        tracing::warn!(sandbox, %error, "cannot stop the sandbox; the next check tries again");
    }
}

async fn pin_next_hops(mut hops: NextHops, destinations: BTreeSet<IpAddr>) -> NextHops {
    let update = move || {
        if let Err(error) = hops.update(&destinations) {
            tracing::warn!(%error, "cannot pin the next hops in the table of neighbours");
        }
        hops
    };
    trireme_task::spawn_blocking(update).await.unwrap_or_default()
}

fn watch_routes() -> Option<RouteWatch> {
    let watch = RouteWatch::open();
    watch
        .inspect_err(|error| tracing::warn!(%error, "cannot watch for lost routes; they come back within a minute"))
        .ok()
}

/// Changes of the host's routes. There are none any more once they cannot be heard.
async fn route_changes(watch: &mut Option<RouteWatch>) -> Vec<RouteChange> {
    if let Some(open) = watch {
        match open.changed().await {
            Ok(changes) => return changes,
            Err(error) => {
                tracing::warn!(%error, "cannot watch for lost routes; trying again");
                *watch = None;
            }
        }
    }
    tokio::time::sleep(limits::NETWORK_RETRY_DELAY).await;
    *watch = watch_routes();
    Vec::new()
}

/// Tells what in the kernel's packet filter keeps pods from reaching others.
fn filter_obstacles(ranges: &[String]) -> BTreeSet<String> {
    match kernel::stopping_chains(&range::parse_all(ranges)) {
        Ok(chains) => chains.iter().map(|chain| firewall_warning(chain, ranges)).collect(),
        // The service proxy tells of that.
        Err(_) => BTreeSet::new(),
    }
}

/// Tells of another program's chain that may stop the pods' packets.
fn firewall_warning(chain: &StoppingChain, ranges: &[String]) -> String {
    let name = &chain.name;
    let is_of_family = |range: &&String| match name.split(' ').next() {
        Some("ip") => !range.contains(':'),
        Some("ip6") => range.contains(':'),
        _ => true,
    };
    let (what, ends) = if chain.is_input {
        (
            "packets from pods to this machine, such as DNS queries,",
            &["saddr"][..],
        )
    } else {
        ("forwarded packets", &["saddr", "daddr"][..])
    };
    let rules = ranges.iter().filter(is_of_family).flat_map(|range| {
        let family = if range.contains(':') { "ip6" } else { "ip" };
        let rule = move |end| format!("`nft insert rule {name} {family} {end} {range} accept`");
        ends.iter().map(rule)
    });
    let rules: Vec<String> = rules.collect();
    format!(
        "the firewall chain `{name}` stops {what} unless a rule accepts them, and none is for pods; add {}",
        rules.join(" and ")
    )
}

fn node_network(cidrs: &[String], status: RouteStatus, upkeep: &Upkeep) -> NodeNetwork {
    let parse = |text: &String| {
        let range = text.parse::<AddressRange>();
        range
            .inspect_err(|error| tracing::warn!(%error, "ignored a pod range of this node"))
            .ok()
    };
    let ranges: Vec<AddressRange> = cidrs.iter().filter_map(parse).collect();
    let is_within = |address: &IpAddr| ranges.iter().any(|range| range.contains(*address));
    NodeNetwork {
        mtu: status.mtu,
        problem: status.problem,
        reserved: upkeep.foreign_addresses().filter(is_within).collect(),
        ranges,
    }
}

#[cfg(test)]
#[test]
fn the_remedy_for_a_firewall_fits_what_it_stops() {
    let ranges = ["10.128.0.0/10", "fd00:1::/48"].map(str::to_owned);
    let warning = |name: &str, is_input| {
        let name = name.to_owned();
        firewall_warning(&StoppingChain { name, is_input }, &ranges)
    };
    assert!(warning("ip filter FORWARD", false).ends_with(
        "add `nft insert rule ip filter FORWARD ip saddr 10.128.0.0/10 accept` and \
         `nft insert rule ip filter FORWARD ip daddr 10.128.0.0/10 accept`"
    ));
    let input = warning("ip filter INPUT", true);
    assert!(input.ends_with("add `nft insert rule ip filter INPUT ip saddr 10.128.0.0/10 accept`"));
    let both = warning("inet filter forward", false);
    assert!(both.contains("ip6 daddr fd00:1::/48 accept") && both.contains("ip saddr 10.128.0.0/10"));
}
