//! Hollow nodes: many nodes in one process, to test and measure the control plane. Their pods exist only in memory.
//!
//! Joining, sessions, heartbeats, assignments, status reports and the pod machine are those of the real agent. Operations on
//! pods succeed at once. Hollow nodes have no network, measure no usage, record no events, and store nothing on disk.

mod node;
mod pod;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trireme_node_base::limits::JOINS_IN_PARALLEL_MAX;
use trireme_node_client::connection::{Cluster, join_cluster};
use trireme_proto::api::core::v1::Node;
use trireme_proto::api::meta::v1::Quantity;
use trireme_runtime::{RuntimeFeatures, RuntimeVersion};

use self::node::HollowNode;
use super::AgentError;
use crate::config::{AgentConfig, RuntimeChoice};
use crate::node::{self as node_object, Capacity};

/// Name of the runtime in node objects and container ids.
const RUNTIME: &str = "hollow";
/// Label of all hollow nodes.
const HOLLOW_LABEL: &str = "trireme.io/hollow";
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Settings of a group of hollow nodes.
#[derive(Clone, Debug)]
pub struct HollowConfig {
    /// Number of nodes.
    pub nodes: u32,
    /// Start of the nodes' names. Each name ends with the node's number.
    pub name_prefix: String,
    /// API addresses (`host:port`) of servers.
    pub servers: Vec<String>,
    /// Join token. A later group with the same token may use the same names.
    pub token: String,
    /// Resources of each node.
    pub capacity: BTreeMap<String, Quantity>,
    /// Additional labels of all nodes.
    pub labels: BTreeMap<String, String>,
    /// Number of zones over which the nodes are spread; 0 for none.
    pub zones: u32,
}

/// Runs hollow nodes until `shutdown` is cancelled. `in_session` counts the nodes that the cluster has accepted.
///
/// # Errors
/// Fails if the cluster refuses a node for good.
pub async fn run_hollow(
    config: HollowConfig,
    in_session: watch::Sender<u32>,
    shutdown: CancellationToken,
) -> Result<(), AgentError> {
    let group = Arc::new(Group::new(config));
    let joins = Arc::new(Semaphore::new(JOINS_IN_PARALLEL_MAX));
    let mut nodes = JoinSet::new();
    for number in 0..group.config.nodes {
        let (group, joins, in_session) = (Arc::clone(&group), Arc::clone(&joins), in_session.clone());
        nodes.spawn(trireme_task::boxed(async move {
            group.run_node(number, &joins, &in_session).await
        }));
    }
    tokio::select! {
        () = shutdown.cancelled() => Ok(()),
        // Nodes end only with an error.
        Some(Ok(Err(error))) = nodes.join_next() => Err(error),
    }
}

struct Group {
    config: HollowConfig,
    /// Address of this process.
    address: IpAddr,
    /// The first node's object.
    template: Node,
}

impl Group {
    fn new(config: HollowConfig) -> Self {
        let address = node_object::own_address(&config.servers);
        let template = template(&config, address);
        Self {
            config,
            address,
            template,
        }
    }

    async fn run_node(
        &self,
        number: u32,
        joins: &Semaphore,
        in_session: &watch::Sender<u32>,
    ) -> Result<std::convert::Infallible, AgentError> {
        let config = &self.config;
        let name = format!("{}-{number:05}", config.name_prefix);
        let installation = installation(&config.token, &name);
        let permit = joins.acquire().await;
        let joined = join_cluster(&name, &installation, &config.servers, &config.token).await;
        drop(permit);
        let credentials = joined.map_err(|error| AgentError::Join(Box::new(error)))?;
        let cluster = Cluster::new(&credentials, None, true)?;
        let object = self.object(number, &name, &installation);
        let node = HollowNode::new(cluster, &object, (number, self.address));
        match node.run(object, in_session).await {}
    }

    /// Returns the object of one node.
    fn object(&self, number: u32, name: &str, installation: &str) -> Node {
        let mut node = self.template.clone();
        let meta = node.metadata.get_or_insert_default();
        name.clone_into(&mut meta.name);
        meta.labels.insert(HOSTNAME_LABEL.to_owned(), name.to_owned());
        if let Some(zone) = number.checked_rem(self.config.zones) {
            meta.labels.insert(ZONE_LABEL.to_owned(), format!("zone-{zone}"));
        }
        // It tells nodes apart that have the same name, as the data directory of an agent does.
        let directory = node_object::DATA_DIRECTORY_ANNOTATION.to_owned();
        meta.annotations.insert(directory, installation.to_owned());
        let status = node.status.get_or_insert_default();
        // A server on this host would otherwise look for each node's agent.
        name.clone_into(&mut status.node_info.get_or_insert_default().boot_id);
        for address in &mut status.addresses {
            if address.r#type == "Hostname" {
                name.clone_into(&mut address.address);
            }
        }
        node
    }
}

/// Returns the secret with which a node keeps its name. It depends only on the token, because nothing is stored.
fn installation(token: &str, name: &str) -> String {
    hex::encode(Sha256::digest(format!("{RUNTIME} {name} {token}")))
}

fn template(config: &HollowConfig, address: IpAddr) -> Node {
    let mut agent = AgentConfig::new(config.name_prefix.clone(), Path::new("/"), config.servers.clone());
    // The control plane chooses the pods' addresses, as for containers.
    agent.runtime = RuntimeChoice::Cri { socket: RUNTIME.into() };
    agent.labels.clone_from(&config.labels);
    agent.labels.insert(HOLLOW_LABEL.to_owned(), "true".to_owned());
    let version = RuntimeVersion {
        name: RUNTIME.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let mut node = node_object::object(
        &agent,
        (&[address], String::new()),
        (&Capacity::default(), Path::new("/volumes")),
        (&version, &RuntimeFeatures::default()),
    );
    let annotations = &mut node.metadata.get_or_insert_default().annotations;
    annotations.remove(node_object::HOST_PORTS_ANNOTATION);
    annotations.remove(node_object::HOST_UDP_PORTS_ANNOTATION);
    let status = node.status.get_or_insert_default();
    status.capacity.clone_from(&config.capacity);
    status.allocatable.clone_from(&config.capacity);
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_differ_in_name_zone_and_installation() {
        let group = Group::new(HollowConfig {
            nodes: 3,
            name_prefix: "hollow".to_owned(),
            servers: Vec::new(),
            token: "secret".to_owned(),
            capacity: BTreeMap::from([("cpu".to_owned(), trireme_node_base::convert::count(4))]),
            labels: BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]),
            zones: 2,
        });
        let object = |number, name| group.object(number, name, &installation("secret", name));
        let (first, third) = (object(0, "hollow-00000"), object(2, "hollow-00002"));
        let (first_meta, third_meta) = (first.metadata.unwrap(), third.metadata.unwrap());
        assert_eq!(first_meta.labels[ZONE_LABEL], third_meta.labels[ZONE_LABEL]);
        assert_eq!(third_meta.labels[HOSTNAME_LABEL], "hollow-00002");
        assert_eq!(third_meta.labels["disk"], "ssd");
        assert_ne!(first_meta.annotations, third_meta.annotations);
        let status = third.status.unwrap();
        assert_eq!(status.allocatable["cpu"].to_string(), "4");
        assert_eq!(status.addresses[1].address, "hollow-00002");
        assert_ne!(installation("a", "hollow-00000"), installation("b", "hollow-00000"));
    }
}
