//! Keeps in the kernel what leads to the pods of other nodes, as `peers` decides it.
//!
//! Several agents may share a host. Each knows its own routes by their metric; the tunnel and its entries they share.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;

use nix::errno::Errno;
use trireme_proto::v1::{NetworkNode, NetworkSettings};

use super::attachment::{enable_forwarding, is_of_pod};
use super::netlink::{Existing, Interface, Kernel, Path, PathKind, Route, Tunnel, is};
use super::peers::{Entry, Peer, PeerPlan, remove_ambiguous, tunnel_hardware_address};
use super::service_routes::Links;
use crate::range::AddressRange;
use crate::{BRIDGE_PREFIX, range};

/// Name of the tunnel's interface.
const TUNNEL_NAME: &str = "trireme-vxlan";
/// Tells the tunnel's packets from those of other programs on the same port.
const TUNNEL_ID: u32 = 29_810;
/// Port of the tunnel unless configured otherwise: the one that Linux and most pod networks use.
const TUNNEL_PORT_DEFAULT: u16 = 8472;
/// MTU of pods on a node that has no way to anywhere.
const MTU_DEFAULT_BYTES: u32 = 1500;
/// Largest MTU that the kernel accepts for a pod's interface. That of the loopback interface is larger.
const MTU_MAX_BYTES: u32 = 65_535;
/// Unassigned addresses, one of each family. The route to them is the default route.
pub(super) const OUTSIDE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];
/// The lowest metric of a route between nodes. Routes that people add without one are preferred.
const METRIC_MIN: u32 = 10_000;
const METRIC_COUNT: u32 = 1_000_000;
/// Kernels before this one send damaged packets through tunnels when the network card computes checksums.
const SOUND_CHECKSUMS_SINCE: (u32, u32) = (5, 7);

/// Path of packets between nodes. All nodes need the same port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TunnelSettings {
    /// UDP port of the VXLAN tunnel.
    pub port: u16,
    /// Use the tunnel even between nodes on one link, whose network may drop packets from pods' addresses.
    pub always: bool,
}

impl Default for TunnelSettings {
    fn default() -> Self {
        Self {
            port: TUNNEL_PORT_DEFAULT,
            always: false,
        }
    }
}

/// Nodes whose routes are to be looked at.
#[derive(Debug, Default)]
pub(super) struct NodeChanges {
    /// Settings of the cluster.
    pub(super) settings: NetworkSettings,
    /// This node.
    pub(super) own: NetworkNode,
    /// Other nodes by name; `None` for one that is gone.
    pub(super) others: BTreeMap<String, Option<NetworkNode>>,
    /// `others` is complete, and the kernel is to be looked at, too.
    pub(super) all: bool,
}

/// State of the network around this node, for its pods.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RouteStatus {
    /// Largest packet that pods should send, in bytes.
    pub(super) mtu: u32,
    /// Reason for which the node's pods cannot have addresses of its ranges.
    pub(super) problem: Option<String>,
    /// Problems that were not there before.
    pub(super) warnings: Vec<String>,
}

/// The routes of one agent.
#[derive(Debug, Default)]
pub(super) struct Routes {
    settings: TunnelSettings,
    metric: u32,
    plans: BTreeMap<String, PeerPlan>,
    /// Other nodes on this machine. They share the tunnel's interface.
    local_nodes: BTreeSet<String>,
    /// Refuse packets to addresses of this node which no pod has. Otherwise those to a pod that has ended would leave by the
    /// default route.
    refusals: BTreeSet<Entry>,
    /// Lead to the cluster's services, if the host has no default route.
    services: BTreeSet<Entry>,
    /// State of the kernel, as far as it is known.
    present: BTreeSet<Entry>,
    /// Index of the tunnel's interface.
    tunnel: Option<u32>,
    /// Problems that were reported already.
    problems: BTreeSet<String>,
}

/// The metric of an agent's routes to other nodes. Those that refuse packets have one that is higher by [`METRIC_COUNT`], so that
/// any other route to the same range is preferred.
fn metric(agent: &str) -> u32 {
    let [a, b, c, d, ..] = trireme_node_base::digest::hash(agent);
    METRIC_MIN + u32::from_be_bytes([a, b, c, d]) % METRIC_COUNT
}

fn is_own(metric: u32, route: &Route) -> bool {
    [metric, metric + METRIC_COUNT].contains(&route.metric)
}

/// The ranges of a node's pods, without loopback addresses: pods that share the network of their host have such.
pub(super) fn ranges(node: &NetworkNode) -> Vec<AddressRange> {
    let ranges = node
        .pod_cidrs
        .iter()
        .filter_map(|text| text.parse::<AddressRange>().ok());
    ranges.filter(|range| !range.first().is_loopback()).collect()
}

impl Routes {
    pub(super) fn new(agent: &str, settings: TunnelSettings) -> Self {
        Self {
            settings,
            metric: metric(agent),
            ..Self::default()
        }
    }

    /// True if a route must be there.
    pub(super) fn has(&self, route: &Route) -> bool {
        self.present.contains(&Entry::Route(*route))
    }

    /// Adds and removes what the changes ask for.
    pub(super) fn update(&mut self, changes: NodeChanges) -> io::Result<RouteStatus> {
        let mut kernel = Kernel::open()?;
        let mut problems = BTreeSet::new();
        let interfaces = kernel.interfaces()?;
        let addresses = kernel.addresses()?;
        let host = host_addresses(&addresses, &interfaces);
        let own_ranges = ranges(&changes.own);
        let own = changes
            .own
            .addresses
            .iter()
            .find_map(|address| address.parse::<IpAddr>().ok());
        if changes.all {
            self.plans.clear();
            self.local_nodes.clear();
            // A reload of the machine's settings can switch it off.
            if let Err(error) = enable_forwarding(&own_ranges) {
                problems.insert(format!("IP forwarding cannot be enabled: {error}; set it by sysctl"));
            }
            problems.extend(taken_ranges(&changes.settings, &host));
        }
        for (name, node) in changes.others {
            self.local_nodes.remove(&name);
            let plan = match (node, own) {
                (Some(node), Some(own)) => self.plan(&mut kernel, &node, own, &host, &mut problems)?,
                _ => PeerPlan::default(),
            };
            if plan == PeerPlan::default() {
                self.plans.remove(&name);
            } else {
                self.plans.insert(name, plan);
            }
        }
        let tunnel_mtu = self
            .plans
            .values()
            .filter(|plan| plan.needs_tunnel())
            .filter_map(PeerPlan::mtu)
            .min();
        let known = interfaces.iter().find(|interface| interface.name == TUNNEL_NAME);
        self.tunnel = match (tunnel_mtu, own) {
            (Some(mtu), Some(local)) => match self.keep_tunnel(&mut kernel, known, local, mtu) {
                Ok(tunnel) => {
                    for range in &own_ranges {
                        kernel.add_address(tunnel, range.first())?;
                    }
                    self.remove_former_addresses(&mut kernel, tunnel, &addresses, &own_ranges)?;
                    Some(tunnel)
                }
                Err(error) => {
                    problems.insert(tunnel_problem(&error));
                    None
                }
            },
            _ => known.map(|interface| interface.index),
        };
        let outside = OUTSIDE.iter().map(|address| kernel.path(*address));
        let outside = outside.collect::<io::Result<Vec<_>>>()?;
        let links = Links {
            interfaces: &interfaces,
            addresses: &addresses,
            tunnel: self.tunnel,
        };
        let lacks_default = |range: &AddressRange| outside[usize::from(range.first().is_ipv6())].is_none();
        let services = range::parse_all(&changes.settings.service_cidrs).into_iter();
        let services = services.filter(lacks_default);
        self.services = links.ways_to(services, &changes.own, self.metric);
        let gateways = outside.iter().flatten().filter_map(|path| path.gateway);
        let mut used = host.iter().copied().chain(gateways);
        // No pod gets the first address. The tunnel of flannel has it, also after flannel's removal.
        let holds = |range: &AddressRange, address| range.contains(address) && range.first() != address;
        let problem = used.find(|address| own_ranges.iter().any(|range| holds(range, *address)));
        if changes.all || known.map(|interface| interface.index) != self.tunnel {
            self.present = self.read(&mut kernel)?;
        }
        let refused = if problem.is_none() { &own_ranges[..] } else { &[] };
        self.refuse_unused(&mut kernel, refused)?;
        self.write(&mut kernel, &mut problems);
        let warnings = self.news(problems, changes.all);
        let to_peers = self.plans.values().filter_map(PeerPlan::mtu).min();
        Ok(RouteStatus {
            warnings,
            mtu: pod_mtu(to_peers, &outside),
            problem: problem.map(|address| {
                let ranges = changes.own.pod_cidrs.join(", ");
                format!(
                    "the node's range of pod addresses ({ranges}) holds {address}, which the host's own network uses; \
                         give the cluster or this node another range. If another network plugin has that address, start the agent with \
                         `--cni none`, or delete that plugin's interface"
                )
            }),
        })
    }

    fn plan(
        &mut self,
        kernel: &mut Kernel,
        node: &NetworkNode,
        own: IpAddr,
        host: &BTreeSet<IpAddr>,
        problems: &mut BTreeSet<String>,
    ) -> io::Result<PeerPlan> {
        let mut peer = Peer::default();
        for address in node.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok()) {
            if address.is_loopback() && !own.is_loopback() {
                let name = &node.name;
                problems.insert(format!(
                    "node {name} has the address {address}; start its agent with --node-ip"
                ));
            } else if let Some(path) = kernel.path(address)? {
                peer.paths.push((address, path));
            }
        }
        let is_here = peer.paths.iter().any(|(_, path)| path.kind == PathKind::Local);
        if is_here {
            self.local_nodes.insert(node.name.clone());
        }
        for range in ranges(node) {
            match host.iter().find(|address| range.contains(**address) && !is_here) {
                Some(address) => {
                    let name = &node.name;
                    problems.insert(format!(
                        "the pods of node {name} cannot be reached: {range} holds {address} of this host"
                    ));
                }
                None => peer.ranges.push(range),
            }
        }
        let plan = PeerPlan::new(&peer, own, self.settings.always);
        for range in plan.unreachable() {
            let (name, addresses) = (&node.name, node.addresses.join(", "));
            problems.insert(format!(
                "the pods of node {name} ({range}) cannot be reached: nothing leads from {own} to {addresses}"
            ));
        }
        Ok(plan)
    }

    /// Removes the tunnel's addresses from this node's former ranges. The host would send from them, and would take the packets of
    /// their next node for its own.
    fn remove_former_addresses(
        &self,
        kernel: &mut Kernel,
        tunnel: u32,
        addresses: &[(u32, IpAddr)],
        own_ranges: &[AddressRange],
    ) -> io::Result<()> {
        let is_replaced = |address: IpAddr| {
            let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
            let range = own_ranges
                .iter()
                .find(|range| range.first().is_ipv6() == address.is_ipv6());
            self.local_nodes.is_empty() && !is_link_local && range.is_some_and(|range| !range.contains(address))
        };
        let is_taken = |address| self.plans.values().any(|plan| plan.tunnels_to(address));
        let own = addresses.iter().filter(|(index, _)| *index == tunnel);
        let mut former = own.filter(|(_, address)| is_replaced(*address) || is_taken(*address));
        former.try_for_each(|(_, address)| kernel.remove_address(tunnel, *address))
    }

    /// Plans routes that refuse packets to addresses of these ranges which no pod has.
    fn refuse_unused(&mut self, kernel: &mut Kernel, ranges: &[AddressRange]) -> io::Result<()> {
        self.refusals.clear();
        for range in ranges {
            // A link of the host that has such addresses must stay reachable.
            if kernel
                .path(range.last())?
                .is_none_or(|path| path.kind == PathKind::Routed)
            {
                self.refusals.insert(Entry::Route(Route {
                    destination: *range,
                    interface: 0,
                    gateway: None,
                    metric: self.metric + METRIC_COUNT,
                }));
            }
        }
        Ok(())
    }

    /// Makes the tunnel's interface, or brings it up to date; gives its index.
    fn keep_tunnel(&self, kernel: &mut Kernel, known: Option<&Interface>, local: IpAddr, mtu: u32) -> io::Result<u32> {
        let (port, hardware_address) = (self.settings.port, tunnel_hardware_address(local));
        if let Some(known) = known {
            // Other nodes compute the hardware address, so another one makes this node unreachable.
            if known.tunnel == Some((local, port)) && known.hardware_address == hardware_address {
                if known.mtu != mtu {
                    kernel.set_mtu(known.index, mtu)?;
                }
                // Another program may have switched it off.
                kernel.enable_interface(known.index)?;
                return Ok(known.index);
            }
            kernel.remove_interface(known.index)?;
        }
        let tunnel = Tunnel {
            id: TUNNEL_ID,
            port,
            local,
            hardware_address,
            mtu,
        };
        kernel.add_tunnel(TUNNEL_NAME, &tunnel)?;
        let made = kernel.interface(TUNNEL_NAME)?;
        let made = made.ok_or_else(|| io::Error::from(Errno::ENODEV))?;
        keep_checksums_sound();
        kernel.enable_interface(made.index)?;
        Ok(made.index)
    }

    /// Reads what the kernel has of this agent, without what other agents need as well.
    fn read(&self, kernel: &mut Kernel) -> io::Result<BTreeSet<Entry>> {
        // Routes to pods of this machine have another metric.
        let routes = kernel.routes()?.into_iter();
        let (own, others): (Vec<Route>, Vec<Route>) = routes.partition(|route| is_own(self.metric, route));
        let mut entries: BTreeSet<Entry> = own.into_iter().map(Entry::Route).collect();
        let Some(tunnel) = self.tunnel else {
            return Ok(entries);
        };
        let shared: BTreeSet<IpAddr> = others.iter().filter_map(|route| route.gateway).collect();
        let neighbours = kernel.neighbours(tunnel, false)?.into_iter();
        let (kept, neighbours): (Vec<_>, Vec<_>) = neighbours.partition(|(address, _)| shared.contains(address));
        let kept: BTreeSet<[u8; 6]> = kept.into_iter().map(|(_, hardware_address)| hardware_address).collect();
        entries.extend(
            neighbours
                .into_iter()
                .map(|(address, hardware_address)| Entry::Neighbour {
                    address,
                    hardware_address,
                }),
        );
        let forwarding = kernel.neighbours(tunnel, true)?.into_iter();
        let forwarding = forwarding.filter(|(_, hardware_address)| !kept.contains(hardware_address));
        entries.extend(forwarding.map(|(remote, hardware_address)| Entry::Forwarding {
            hardware_address,
            remote,
        }));
        Ok(entries)
    }

    /// Brings the kernel from what it has to what it must have. A failed step is retried with the next change.
    fn write(&mut self, kernel: &mut Kernel, problems: &mut BTreeSet<String>) {
        let mut wanted: BTreeSet<Entry> = self.refusals.union(&self.services).copied().collect();
        for plan in self
            .plans
            .values()
            .filter(|plan| self.tunnel.is_some() || !plan.needs_tunnel())
        {
            plan.extend(&mut wanted, self.tunnel.unwrap_or_default(), self.metric);
        }
        for address in remove_ambiguous(&mut wanted) {
            problems.insert(format!(
                "the pods of the node at {address} cannot be reached: its tunnel has the hardware address of another node's; \
                 give one of them another address"
            ));
        }
        let tunnel = self.tunnel.unwrap_or_default();
        let missing: Vec<Entry> = wanted.difference(&self.present).copied().collect();
        for entry in missing {
            match add(kernel, tunnel, &entry) {
                Ok(()) => {
                    self.present.insert(entry);
                }
                Err(error) => {
                    problems.insert(format!(
                        "the kernel refuses a way to pods of other nodes or to services: {error} ({entry:?})"
                    ));
                }
            }
        }
        let replaced: BTreeSet<IpAddr> = wanted.iter().filter_map(neighbour_address).collect();
        let obsolete: Vec<Entry> = self.present.difference(&wanted).copied().collect();
        for entry in obsolete.iter().rev() {
            // Adding a neighbour replaced the one with its address.
            let is_replaced = neighbour_address(entry).is_some_and(|address| replaced.contains(&address));
            if is_replaced || remove(kernel, tunnel, entry).is_ok() {
                self.present.remove(entry);
            }
        }
    }

    /// Problems that were not known before. With `all`, the others are over.
    fn news(&mut self, problems: BTreeSet<String>, all: bool) -> Vec<String> {
        let news = problems.difference(&self.problems).cloned().collect();
        if all {
            self.problems = problems;
        } else {
            self.problems.extend(problems);
        }
        news
    }
}

fn neighbour_address(entry: &Entry) -> Option<IpAddr> {
    match entry {
        Entry::Neighbour { address, .. } => Some(*address),
        Entry::Forwarding { .. } | Entry::Route(_) => None,
    }
}

fn add(kernel: &mut Kernel, tunnel: u32, entry: &Entry) -> io::Result<()> {
    match entry {
        Entry::Forwarding {
            hardware_address,
            remote,
        } => kernel.add_forwarding(tunnel, *hardware_address, *remote),
        Entry::Neighbour {
            address,
            hardware_address,
        } => kernel.add_neighbour(tunnel, *address, *hardware_address),
        Entry::Route(route) => kernel.add_route(route, Existing::Replace),
    }
}

fn remove(kernel: &mut Kernel, tunnel: u32, entry: &Entry) -> io::Result<()> {
    match entry {
        Entry::Forwarding {
            hardware_address,
            remote,
        } => kernel.remove_forwarding(tunnel, *hardware_address, *remote),
        Entry::Neighbour {
            address,
            hardware_address,
        } => kernel.remove_neighbour(tunnel, *address, *hardware_address),
        Entry::Route(route) => kernel.remove_route(route),
    }
}

/// Addresses of the host that are not part of a pod network.
fn host_addresses(addresses: &[(u32, IpAddr)], interfaces: &[Interface]) -> BTreeSet<IpAddr> {
    let is_ours = |interface: &&Interface| {
        is_of_pod(interface) || interface.name == TUNNEL_NAME || interface.name.starts_with(BRIDGE_PREFIX)
    };
    // The interface of a new pod can be missing in the list, which was read before the addresses.
    let others: BTreeSet<u32> = interfaces
        .iter()
        .filter(|interface| !is_ours(interface))
        .map(|interface| interface.index)
        .collect();
    let foreign = addresses.iter().filter(|(index, _)| others.contains(index));
    foreign.map(|(_, address)| *address).collect()
}

/// Tells of ranges of the cluster that the host's own network uses.
fn taken_ranges(settings: &NetworkSettings, host: &BTreeSet<IpAddr>) -> Vec<String> {
    let mut problems = Vec::new();
    for (flag, ranges) in [
        ("--cluster-cidr", &settings.pod_cidrs),
        ("--service-cidr", &settings.service_cidrs),
    ] {
        for range in range::parse_all(ranges) {
            // Every node has the DNS addresses.
            let own = host
                .iter()
                .filter(|address| !settings.dns_addresses.contains(&address.to_string()));
            let taken = own.filter(|address| range.contains(**address)).min();
            problems.extend(taken.map(|address| {
                format!(
                    "the cluster's range {range} holds {address}, which the host's own network uses, so pods do not reach all \
                     machines of that network; make the cluster with another {flag}"
                )
            }));
        }
    }
    problems
}

/// Removes an agent's routes, and the tunnel if no other agent uses it.
pub(super) fn remove_all(agent: &str) -> io::Result<()> {
    let mut kernel = Kernel::open()?;
    let tunnel = kernel.interface(TUNNEL_NAME)?.map(|interface| interface.index);
    let (own, others): (Vec<Route>, Vec<Route>) = kernel
        .routes()?
        .into_iter()
        .partition(|route| is_own(metric(agent), route));
    own.iter().try_for_each(|route| kernel.remove_route(route))?;
    match tunnel {
        Some(tunnel) if others.iter().all(|route| route.interface != tunnel) => kernel.remove_interface(tunnel),
        _ => Ok(()),
    }
}

fn tunnel_problem(error: &io::Error) -> String {
    if is(error, Errno::EOPNOTSUPP) {
        "pods on other networks cannot be reached: the kernel has no VXLAN; load or install its module `vxlan`"
            .to_owned()
    } else {
        format!("pods on other networks cannot be reached: the interface {TUNNEL_NAME} cannot be made: {error}")
    }
}

/// Lets old kernels compute the checksums of tunnelled packets themselves.
fn keep_checksums_sound() {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    if kernel_version(&release).is_none_or(|version| version >= SOUND_CHECKSUMS_SINCE) {
        return;
    }
    let arguments = ["-K", TUNNEL_NAME, "tx-checksum-ip-generic", "off"];
    let is_off = Command::new("ethtool")
        .args(arguments)
        .output()
        .is_ok_and(|output| output.status.success());
    if !is_off {
        let command = format!("ethtool {}", arguments.join(" "));
        tracing::warn!(
            command,
            "this kernel damages some packets to other nodes; install ethtool and run the command"
        );
    }
}

fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|character: char| !character.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Returns the MTU of pods: that of the way to other nodes, or else to the outside. A path to one of the host's own addresses
/// says nothing about the outside.
fn pod_mtu(to_peers: Option<u32>, outside: &[Option<Path>]) -> u32 {
    let paths = outside.iter().flatten().filter(|path| path.kind != PathKind::Local);
    let mtu = to_peers.or_else(|| paths.map(|path| path.mtu).min());
    mtu.unwrap_or(MTU_DEFAULT_BYTES).min(MTU_MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_of_a_new_pod_is_no_address_of_the_host() {
        let (own, gateway) = (IpAddr::from([192, 0, 2, 7]), IpAddr::from([10, 128, 0, 1]));
        let listed = Interface {
            index: 2,
            ..Interface::default()
        };
        let found = host_addresses(&[(2, own), (3, gateway)], &[listed]);
        assert_eq!(found, BTreeSet::from([own]));
    }

    #[test]
    fn pods_do_not_get_the_mtu_of_the_loopback_interface() {
        let path = |kind, mtu| {
            Some(Path {
                kind,
                interface: 1,
                gateway: None,
                mtu,
            })
        };
        assert_eq!(pod_mtu(None, &[path(PathKind::Local, 65_536), None]), 1500);
        assert_eq!(pod_mtu(None, &[path(PathKind::Direct, 65_536)]), 65_535);
        assert_eq!(pod_mtu(None, &[path(PathKind::Routed, 9000)]), 9000);
        assert_eq!(pod_mtu(Some(1450), &[path(PathKind::Routed, 9000)]), 1450);
    }

    #[test]
    fn kernel_versions_are_compared_as_numbers() {
        for (release, is_sound) in [
            ("4.19.0-5-amd64\n", false),
            ("5.6.13", false),
            ("5.10.0", true),
            ("6.18.44-fc", true),
        ] {
            assert_eq!(
                kernel_version(release).unwrap() >= SOUND_CHECKSUMS_SINCE,
                is_sound,
                "{release}"
            );
        }
        assert_eq!(kernel_version("unknown"), None);
    }

    #[test]
    fn a_cluster_in_the_hosts_own_network_is_told() {
        let settings = NetworkSettings {
            pod_cidrs: vec!["10.128.0.0/10".to_owned()],
            service_cidrs: vec!["192.168.0.0/16".to_owned()],
            dns_addresses: vec!["192.168.0.10".to_owned()],
            ..NetworkSettings::default()
        };
        let told = |host: &[&str]| taken_ranges(&settings, &host.iter().map(|text| text.parse().unwrap()).collect());
        assert!(told(&["10.0.0.1", "192.168.0.10"]).is_empty());
        let [problem] = &told(&["192.168.1.5", "192.168.0.10"])[..] else {
            panic!("one problem")
        };
        assert!(
            problem.contains("192.168.1.5") && problem.ends_with("--service-cidr"),
            "{problem}"
        );
    }

    #[test]
    fn agents_know_their_routes_by_the_metric() {
        assert_ne!(metric("one"), metric("two"));
        assert!(metric("one") >= METRIC_MIN);
    }
}
