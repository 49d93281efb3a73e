//! The node's part of the cluster's network.
//!
//! `state` is what the servers tell of the whole cluster, `local` what is known of this node's pods. `pods` connects pods
//! with a network namespace of their own; pods of the process runtime share the host's, with a loopback address each.

pub mod announcer;
mod connection_guard;
mod connection_shares;
mod dns;
pub mod explain;
mod failures;
mod health_checks;
mod kernel;
#[cfg(test)]
mod lab;
pub mod local;
pub mod machine;
pub mod plan;
pub mod pod_filter;
pub mod pods;
pub mod range;
mod service_proxy;
pub mod state;
mod user_ports;

use tokio::task::JoinSet;
use trireme_node_base::digest::hash;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_client::event_recorder::EventRecorder;

pub use self::dns::dns_main;
use self::local::SharedLocalPods;
pub use self::machine::PortScanner;
use self::plan::table::Family;
use self::pod_filter::{PodFilter, PolicyBarrier};
use self::state::SharedNetwork;

/// Begins the names of bridges that earlier versions made.
const BRIDGE_PREFIX: &str = "tri";
/// Group of the pods' interfaces on the host, by which the packet filter knows them.
const POD_INTERFACE_GROUP: u32 = 29_810;

/// The agent's settings that concern the network.
#[derive(Debug)]
pub struct NetworkConfig {
    /// Name of the Node.
    pub node_name: String,
    /// Distinguishes the agents of one host in the names of their nftables tables.
    pub instance: String,
    /// The agent's data directory.
    pub data_dir: std::path::PathBuf,
    /// Addresses on which NodePorts are served.
    pub node_port_ips: Vec<std::net::IpAddr>,
    /// UDP port of the VXLAN tunnel, if the built-in CNI plugin is used.
    pub tunnel_port: Option<u16>,
    /// False if pods are plain processes in the host's network: there is nothing to isolate or to redirect.
    pub has_pod_network: bool,
}

/// The tasks that give the node its part of the cluster's network. They end when this is dropped.
#[derive(Debug, Default)]
pub struct NetworkTasks {
    _tasks: JoinSet<()>,
}

/// Starts everything that follows the cluster's network state. The barrier tells when a pod's policies are in force.
pub fn start(
    config: &NetworkConfig,
    network: &SharedNetwork,
    pods: &SharedLocalPods,
    events: &EventRecorder,
    counts: &OperationCounts,
) -> (NetworkTasks, PolicyBarrier) {
    let mut tasks = JoinSet::new();
    let (node, file) = (config.node_name.clone(), service_table(config));
    let told = config.has_pod_network.then(|| events.clone());
    tasks.spawn(trireme_task::boxed(service_proxy::run(
        node,
        config.node_port_ips.clone(),
        network.clone(),
        file,
        told,
        config.tunnel_port,
        counts.clone(),
    )));
    let barrier = if config.has_pod_network {
        let (filter, barrier) = PodFilter::new(config.instance.clone(), network.clone(), pods.clone(), events.clone());
        tasks.spawn(trireme_task::boxed(
            filter.guard_sources(config.tunnel_port.is_some()).run(),
        ));
        let table = connection_guard::table_name(&config.instance);
        tasks.spawn(trireme_task::boxed(connection_guard::run(
            table,
            pods.clone(),
            events.clone(),
        )));
        tasks.spawn(trireme_task::boxed(connection_guard::end_flows_of_former_pods(
            pods.clone(),
        )));
        tasks.spawn(trireme_task::boxed(dns::run(
            network.clone(),
            config.instance.clone(),
            dns_addresses(config),
            events.clone(),
        )));
        let node = config.node_name.clone();
        tasks.spawn(trireme_task::boxed(announcer::load_balancers::run(
            node,
            network.clone(),
            announced_addresses(config),
        )));
        barrier
    } else {
        PolicyBarrier::default()
    };
    (NetworkTasks { _tasks: tasks }, barrier)
}

/// File with the DNS addresses that the agent gave to the machine.
fn dns_addresses(config: &NetworkConfig) -> std::path::PathBuf {
    config.data_dir.join("dns-addresses")
}

/// File with the name of the service table, which the agents of a machine share.
fn service_table(config: &NetworkConfig) -> std::path::PathBuf {
    config.data_dir.join("service-table")
}

/// File with the load balancers' addresses that the agent gave to the machine.
fn announced_addresses(config: &NetworkConfig) -> std::path::PathBuf {
    config.data_dir.join("announced-addresses")
}

/// Removes what the node's agent left in the kernel's packet filter. The agent must not run.
pub fn remove(config: &NetworkConfig) {
    dns::remove(&dns_addresses(config));
    announcer::load_balancers::remove(&announced_addresses(config));
    let removed = || -> Result<(), kernel::KernelError> {
        let mut kernel = kernel::Kernel::open()?;
        let instance = config.instance.clone();
        let families = [Family::V4, Family::V6];
        for own in [
            plan::pod_table::table_name(&instance),
            connection_guard::table_name(&instance),
        ] {
            kernel.remove(families.map(|family| (family, own.as_str())).into_iter())?;
        }
        // Another agent of the machine may go on serving.
        let Ok(shared) = std::fs::read_to_string(service_table(config)) else {
            return Ok(());
        };
        if let Ok(Some(_lock)) = machine::MachineLock::try_acquire(&shared) {
            kernel.remove(families.map(|family| (family, shared.as_str())).into_iter())?;
            machine::MachineLock::forget(&shared);
        }
        Ok(())
    };
    match removed() {
        // Without the right to change the filter the agent has not changed it either.
        Ok(()) | Err(kernel::KernelError::NotPermitted | kernel::KernelError::Unsupported) => {}
        Err(error) => tracing::warn!(
            error = trireme_node_base::message::error_chain(&error),
            "the packet filter of the node remains"
        ),
    }
}

/// The name of the bridge that earlier versions made for a node, within the kernel's 15 characters.
fn bridge_name(node: &str) -> String {
    format!("{BRIDGE_PREFIX}{}", hex::encode(&hash(node)[..5]))
}

#[cfg(test)]
mod service_tests;

#[cfg(test)]
mod tests {
    use trireme_runtime::pod_cidr::PodCidr;

    use super::*;

    #[test]
    fn nodes_get_different_blocks_and_bridges() {
        assert_ne!(PodCidr::for_loopback("node-1"), PodCidr::for_loopback("node-2"));
        assert_ne!(bridge_name("node-1"), bridge_name("node-2"));
        assert!(bridge_name("a-very-long-node-name.example.org").len() <= 15);
    }
}
