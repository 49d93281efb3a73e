//! Finds the pods that were bound to a node while its Node did not exist.
//!
//! Servers send no new pod to the agent of a deleted node. So no agent has started these pods, and a node can register with them
//! (I7). A missing status would not prove that: an agent starts a pod before it reports it.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{
    facts::{owners, pods},
    kind::Kind,
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{Node, Pod};

use super::{Change, World};

/// Uids of such pods, by the name of their node.
#[derive(Debug, Clone, Default)]
pub(super) struct LatePods(BTreeMap<String, BTreeSet<String>>);

impl World {
    /// True if the node does not exist. A node that cannot be decoded exists.
    pub fn is_node_missing(&self, node: &str) -> bool {
        let key = ObjectKey::new("", node);
        self.get::<Node>(&key).is_none() && !self.is_unreadable(&Node::INFO, &key)
    }

    /// True if this world saw the pod's binding, and its node has been missing from then until now.
    pub fn is_late_pod(&self, pod: &Pod) -> bool {
        let uids = self.late_pods.0.get(&pods::spec(pod).node_name);
        uids.is_some_and(|uids| uids.contains(owners::uid_of(pod)))
    }

    /// Counts no present pod as late. Call it after a gap in the history, in which a node may have existed.
    pub fn forget_late_pods(&mut self) {
        self.late_pods.0.clear();
    }

    /// Follows an applied change. An object that `was_unreadable` is older than its change says.
    pub(super) fn update_late_pods(&mut self, change: &Change, was_unreadable: bool) {
        if change.of::<Node>().is_some() {
            self.late_pods.0.remove(&change.key.name);
        }
        match change.of::<Pod>() {
            Some((old, Some(pod))) if pods::is_bound(pod) && !old.is_some_and(pods::is_bound) => {
                let node = &pods::spec(pod).node_name;
                if !was_unreadable && self.is_node_missing(node) {
                    let uids = self.late_pods.0.entry(node.clone()).or_default();
                    uids.insert(owners::uid_of(pod).to_owned());
                }
            }
            Some((Some(pod), None)) => {
                let node = &pods::spec(pod).node_name;
                if let Some(uids) = self.late_pods.0.get_mut(node) {
                    uids.remove(owners::uid_of(pod));
                    if uids.is_empty() {
                        self.late_pods.0.remove(node);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::testing::{mk_node, mk_pod};

    use super::*;
    use crate::Mutation;

    fn pod() -> Pod {
        let mut pod = mk_pod("default", "web");
        pod.spec.as_mut().unwrap().node_name = "n1".to_owned();
        pod
    }

    fn world_after(steps: &[&str]) -> World {
        let mut world = World::new();
        for step in steps {
            let (info, key) = if step.ends_with("pod") {
                (&Pod::INFO, ObjectKey::new("default", "web"))
            } else {
                (&Node::INFO, ObjectKey::new("", "n1"))
            };
            let mutation = match *step {
                "pod" => Mutation::Put(Arc::new(pod())),
                "node" => Mutation::Put(Arc::new(mk_node("n1"))),
                "no pod" | "no node" => Mutation::Remove { info, key },
                _ => Mutation::Unreadable { info, key },
            };
            world.apply(mutation, 1);
        }
        world
    }

    /// Invariant I7.
    #[test]
    fn a_pod_is_late_only_if_its_node_never_existed_beside_it() {
        let late: [&[&str]; 3] = [&["pod"], &["pod", "pod"], &["node", "no node", "pod"]];
        for steps in late {
            assert!(world_after(steps).is_late_pod(&pod()), "{steps:?}");
        }
        let others: [&[&str]; 6] = [
            &["node", "pod", "no node", "pod"],
            &["pod", "node", "no node"],
            &["damaged node", "pod", "no node"],
            &["pod", "damaged node", "no node"],
            &["damaged pod", "pod"],
            &["pod", "no pod"],
        ];
        for steps in others {
            assert!(world_after(steps).late_pods.0.is_empty(), "{steps:?}");
        }
    }
}
