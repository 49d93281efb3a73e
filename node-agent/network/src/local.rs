//! The pods that run on this node, as far as the network needs them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;
use trireme_node_base::pod_spec::{lasting_containers, spec_of};
use trireme_proto::api::core::v1::{ContainerPort, Pod};

/// Pods of this node with a network namespace of their own, by uid.
pub type LocalPods = BTreeMap<String, Arc<LocalPod>>;

/// One pod of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalPod {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's labels, which network policies select by.
    pub labels: BTreeMap<String, String>,
    /// The pod's addresses; at most one of each address family.
    pub addresses: Vec<IpAddr>,
    /// Ports of its containers.
    pub ports: Vec<LocalPort>,
    /// State of the pod's object.
    pub object: ObjectState,
}

/// State of the object of a pod that runs. After a forced deletion, a pod outlives its object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ObjectState {
    /// The object exists.
    #[default]
    Present,
    /// The object is gone. The deletion of its namespace no longer waits for the pod.
    Removed,
    /// The agent has not seen the object since its start, so the pod's labels and ports are missing.
    Unknown,
}

/// One port of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalPort {
    /// The port's name; may be empty.
    pub name: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The port inside the pod.
    pub container_port: u16,
    /// The port at the node's addresses; 0 if there is none.
    pub host_port: u16,
    /// The node's address that `host_port` is limited to; `None` for all.
    pub host_ip: Option<IpAddr>,
}

impl LocalPod {
    /// Returns the part of a pod with these addresses that the network needs.
    #[must_use]
    pub fn new(pod: &Pod, addresses: Vec<IpAddr>) -> Self {
        let port = |port: &ContainerPort| {
            Some(LocalPort {
                name: port.name.clone(),
                protocol: port.protocol.clone(),
                container_port: u16::try_from(port.container_port).ok()?,
                host_port: u16::try_from(port.host_port).ok()?,
                host_ip: port.host_ip.parse().ok(),
            })
        };
        let meta = pod.metadata.clone().unwrap_or_default();
        Self {
            namespace: meta.namespace,
            name: meta.name,
            labels: meta.labels,
            addresses,
            ports: lasting_containers(spec_of(pod))
                .flat_map(|container| &container.ports)
                .filter_map(port)
                .collect(),
            object: ObjectState::Present,
        }
    }
}

/// Publishes the node's pods to everything that sets up networking for them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedLocalPods {
    pods: Arc<watch::Sender<Arc<LocalPods>>>,
    is_complete: Arc<watch::Sender<bool>>,
}

impl Default for SharedLocalPods {
    fn default() -> Self {
        Self {
            pods: Arc::new(watch::Sender::default()),
            is_complete: Arc::new(watch::Sender::default()),
        }
    }
}

impl SharedLocalPods {
    /// Makes these the only pods.
    pub fn replace(&self, pods: BTreeMap<String, LocalPod>) {
        self.pods.send_if_modified(|known| {
            let is_same = known.len() == pods.len()
                && known
                    .iter()
                    .zip(&pods)
                    .all(|((uid, known), (other, pod))| uid == other && **known == *pod);
            if !is_same {
                *known = Arc::new(pods.into_iter().map(|(uid, pod)| (uid, Arc::new(pod))).collect());
            }
            !is_same
        });
    }

    /// Notes that every pod that an earlier agent left is known.
    pub fn mark_complete(&self) {
        self.is_complete.send_replace(true);
    }

    /// Returns once every pod that an earlier agent left is known. Their rules must stay in force until then.
    pub(crate) async fn completed(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_complete.subscribe().wait_for(|is_complete| *is_complete).await;
    }

    /// The present pods, and a way to wait for changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<LocalPods>> {
        self.pods.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::{Container, PodSpec};

    use super::*;

    /// Other init containers have ended when the pod serves. They may use the same ports.
    #[test]
    fn ports_are_those_of_containers_that_last() {
        let container = |number: i32, restart_policy: Option<&str>| Container {
            ports: vec![ContainerPort {
                name: "http".into(),
                container_port: number,
                ..ContainerPort::default()
            }],
            restart_policy: restart_policy.map(str::to_owned),
            ..Container::default()
        };
        let pod = Pod {
            spec: Some(PodSpec {
                containers: vec![container(1, None)],
                init_containers: vec![container(2, None), container(3, Some("Always"))],
                ..PodSpec::default()
            }),
            ..Pod::default()
        };
        let ports = LocalPod::new(&pod, Vec::new()).ports;
        let numbers: Vec<u16> = ports.iter().map(|port| port.container_port).collect();
        assert_eq!(numbers, [1, 3]);
    }

    #[test]
    fn subscribers_hear_of_changes_only() {
        let pods = SharedLocalPods::default();
        let mut receiver = pods.subscribe();
        let pod = LocalPod {
            name: "web".into(),
            ..LocalPod::default()
        };
        let known = BTreeMap::from([("1".to_owned(), pod)]);
        pods.replace(known.clone());
        assert!(receiver.has_changed().unwrap());
        assert_eq!(receiver.borrow_and_update()["1"].name, "web");
        pods.replace(known);
        assert!(!receiver.has_changed().unwrap());
        pods.replace(BTreeMap::new());
        assert!(receiver.borrow_and_update().is_empty());
    }
}
