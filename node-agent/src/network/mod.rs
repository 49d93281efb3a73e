//! The node's part of the cluster's network.
//!
//! `state` is what the servers tell of the whole cluster, `local` what is known of this node's pods. `pods` connects pods
//! with a network namespace of their own; pods of the process runtime share the host's, with a loopback address each.

mod announcer;
mod connection_guard;
mod connection_shares;
pub(crate) mod dns;
pub mod explain;
mod failures;
mod health_checks;
mod kernel;
#[cfg(test)]
mod lab;
pub mod local;
pub(crate) mod machine;
pub mod plan;
pub(crate) mod pod_filter;
pub mod pods;
pub mod range;
mod service_proxy;
pub mod state;
mod user_ports;

use sha2::{Digest as _, Sha256};
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use tokio::task::JoinSet;

pub(crate) use self::machine::{PortScanner, inodes_at};

use self::local::SharedLocalPods;
use self::plan::table::Family;
use self::pod_filter::{PodFilter, PolicyBarrier};
use self::state::SharedNetwork;
use crate::config::{AgentConfig, RuntimeChoice};
use crate::session::event_recorder::EventRecorder;
use crate::usage::operations::OperationCounts;

/// Smallest and largest prefix of a node's block.
const PREFIX_RANGE: std::ops::RangeInclusive<u8> = 8..=29;
const NODE_PREFIX: u8 = 24;
/// Begins the names of bridges that earlier versions made.
const BRIDGE_PREFIX: &str = "tri";
/// Group of the pods' interfaces on the host, by which the packet filter knows them.
const POD_INTERFACE_GROUP: u32 = 29_810;

/// The tasks that give the node its part of the cluster's network. They end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct NetworkTasks {
    _tasks: JoinSet<()>,
}

/// Starts everything that follows the cluster's network state. The barrier tells when a pod's policies are in force.
pub(crate) fn start(
    config: &AgentConfig,
    network: &SharedNetwork,
    pods: &SharedLocalPods,
    events: &EventRecorder,
    counts: &OperationCounts,
) -> (NetworkTasks, PolicyBarrier) {
    let mut tasks = JoinSet::new();
    // Plain processes share the network of the machine: there is nothing to isolate or to redirect.
    let has_pod_network = config.runtime != RuntimeChoice::Process;
    let (node, file) = (config.node_name.clone(), service_table(config));
    let told = has_pod_network.then(|| events.clone());
    tasks.spawn(service_proxy::run(
        node,
        config.node_port_ips.clone(),
        network.clone(),
        file,
        told,
        config.tunnel_port(),
        counts.clone(),
    ));
    let barrier = if has_pod_network {
        let (filter, barrier) = PodFilter::new(config.instance(), network.clone(), pods.clone(), events.clone());
        tasks.spawn(filter.guard_sources(config.tunnel_port().is_some()).run());
        let table = connection_guard::table_name(&config.instance());
        tasks.spawn(connection_guard::run(table, pods.clone(), events.clone()));
        tasks.spawn(connection_guard::end_flows_of_former_pods(pods.clone()));
        tasks.spawn(dns::run(network.clone(), dns_addresses(config)));
        let node = config.node_name.clone();
        tasks.spawn(announcer::run(node, network.clone(), announced_addresses(config)));
        barrier
    } else {
        PolicyBarrier::default()
    };
    (NetworkTasks { _tasks: tasks }, barrier)
}

/// File with the DNS addresses that the agent gave to the machine.
fn dns_addresses(config: &AgentConfig) -> std::path::PathBuf {
    config.data_dir.join("dns-addresses")
}

/// File with the name of the service table, which the agents of a machine share.
fn service_table(config: &AgentConfig) -> std::path::PathBuf {
    config.data_dir.join("service-table")
}

/// File with the load balancers' addresses that the agent gave to the machine.
fn announced_addresses(config: &AgentConfig) -> std::path::PathBuf {
    config.data_dir.join("announced-addresses")
}

/// Removes what the node's agent left in the kernel's packet filter. The agent must not run.
pub(crate) fn remove(config: &AgentConfig) {
    dns::remove(&dns_addresses(config));
    announcer::remove(&announced_addresses(config));
    let removed = || -> Result<(), kernel::KernelError> {
        let mut kernel = kernel::Kernel::open()?;
        let instance = config.instance();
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
            error = crate::error_chain(&error),
            "the packet filter of the node remains"
        ),
    }
}

/// A block of IPv4 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCidr {
    base: Ipv4Addr,
    prefix: u8,
}

/// Text that is not a usable block.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{text:?} is not an IPv4 block such as 10.1.2.0/24 with a prefix from 8 to 29")]
pub struct CidrError {
    /// The text.
    pub text: String,
}

impl PodCidr {
    /// The loopback block that a node's name stands for, for pods that share the host's network.
    #[must_use]
    pub fn for_loopback(node: &str) -> Self {
        let [first, second, ..] = hash(node);
        // 127.0.x.y is left to the host's own services.
        Self {
            base: Ipv4Addr::new(127, 1 + first % 254, second, 0),
            prefix: NODE_PREFIX,
        }
    }

    /// The addresses that pods may have, in order: without the first two, and the last one, which is for broadcasts.
    pub fn pod_addresses(self) -> impl Iterator<Item = Ipv4Addr> {
        let base = self.base.to_bits();
        let size = 1_u32 << (32 - self.prefix);
        (2..size - 1).map(move |offset| Ipv4Addr::from_bits(base + offset))
    }
}

impl fmt::Display for PodCidr {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.base, self.prefix)
    }
}

impl FromStr for PodCidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<Self, CidrError> {
        let refused = || CidrError { text: text.to_owned() };
        let (base, prefix) = text.split_once('/').ok_or_else(refused)?;
        let base: Ipv4Addr = base.parse().map_err(|_| refused())?;
        let prefix: u8 = prefix.parse().map_err(|_| refused())?;
        if !PREFIX_RANGE.contains(&prefix) {
            return Err(refused());
        }
        let mask = u32::MAX << (32 - prefix);
        Ok(Self {
            base: Ipv4Addr::from_bits(base.to_bits() & mask),
            prefix,
        })
    }
}

/// The name of the bridge that earlier versions made for a node, within the kernel's 15 characters.
fn bridge_name(node: &str) -> String {
    format!("{BRIDGE_PREFIX}{}", hex::encode(&hash(node)[..5]))
}

/// A short stable name for anything that is one a node.
pub(crate) fn hash(text: &str) -> [u8; 32] {
    Sha256::digest(text.as_bytes()).into()
}

#[cfg(test)]
mod service_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_parse_and_print() {
        let block: PodCidr = "10.1.2.77/24".parse().unwrap();
        assert_eq!(block.to_string(), "10.1.2.0/24");
        let addresses: Vec<Ipv4Addr> = block.pod_addresses().collect();
        assert_eq!((addresses[0], addresses.len()), (Ipv4Addr::new(10, 1, 2, 2), 253));
        assert_eq!(addresses[252], Ipv4Addr::new(10, 1, 2, 254));
        for bad in ["", "10.1.2.0", "10.1.2.0/30", "10.1.2.0/7", "a/24", "10.1.2.0/x"] {
            assert!(bad.parse::<PodCidr>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn nodes_get_different_blocks_and_bridges() {
        assert_ne!(PodCidr::for_loopback("node-1"), PodCidr::for_loopback("node-2"));
        assert_ne!(bridge_name("node-1"), bridge_name("node-2"));
        assert!(bridge_name("a-very-long-node-name.example.org").len() <= 15);
    }
}
