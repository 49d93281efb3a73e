//! Changes in the cluster that can help a refused pod.

use std::ops::{BitOr, BitOrAssign};

use trireme_kinds::{
    facts::{conditions, owners, pods},
    kind::metadata_of,
};
use trireme_proto::api::core::v1::{Node, Pod};
use trireme_world::{Change, need_the_same};

/// Kinds whose objects decide where volumes and devices can be used.
const CLAIM_KINDS: [&str; 9] = [
    "persistentvolumeclaims",
    "persistentvolumes",
    "storageclasses",
    "csinodes",
    "csidrivers",
    "csistoragecapacities",
    "resourceclaims",
    "resourceslices",
    "deviceclasses",
];

/// A set of such changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterEvents(u8);

impl ClusterEvents {
    /// All events.
    pub const ALL: Self = Self(u8::MAX);
    /// A node came.
    pub const NODE_ADDED: Self = Self(1);
    /// A node has other allocatable resources.
    pub const NODE_RESOURCES: Self = Self(1 << 1);
    /// A node has other labels, or it went.
    pub const NODE_LABELS: Self = Self(1 << 2);
    /// A node has other taints, was cordoned or uncordoned, or has another readiness.
    pub const NODE_TAINTS: Self = Self(1 << 3);
    /// A pod no longer uses its node, or uses less of it.
    pub const POD_GONE: Self = Self(1 << 4);
    /// A pod was bound, began to end, or has other labels; or a namespace has other labels.
    pub const POD_MOVED: Self = Self(1 << 5);
    /// A claim, volume, storage class or device changed, or what a node can mount.
    pub const VOLUMES: Self = Self(1 << 6);
    /// A PodGroup came or went, or a pod of one that had no node. A new pod of one is itself tried, with the others.
    pub const POD_GROUPS: Self = Self(1 << 7);

    /// Returns the events that a change consists of.
    pub(super) fn of(change: &Change) -> Self {
        if let Some((old, new)) = change.of::<Node>() {
            return of_node(old, new);
        }
        if let Some((old, new)) = change.of::<Pod>() {
            return of_pod(old, new);
        }
        let labels_changed = || {
            let (old, new) = (change.old.as_ref(), change.new.as_ref());
            old.map(|old| &old.metadata().labels) != new.map(|new| &new.metadata().labels)
        };
        match change.info.plural {
            // A custom kind can have any name.
            _ if change.info.is_custom() => Self::default(),
            "namespaces" if labels_changed() => Self::POD_MOVED,
            "podgroups" if change.old.is_none() || change.new.is_none() => Self::POD_GROUPS,
            plural if CLAIM_KINDS.contains(&plural) => Self::VOLUMES,
            _ => Self::default(),
        }
    }

    /// True if both sets have an event in common.
    pub(super) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for ClusterEvents {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for ClusterEvents {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

fn of_node(old: Option<&Node>, new: Option<&Node>) -> ClusterEvents {
    let (Some(old), Some(new)) = (old, new) else {
        return if new.is_some() {
            ClusterEvents::NODE_ADDED
        } else {
            ClusterEvents::NODE_LABELS
        };
    };
    let mut events = ClusterEvents::default();
    if metadata_of(old).labels != metadata_of(new).labels {
        events |= ClusterEvents::NODE_LABELS;
    }
    let ready = |node: &Node| {
        let conditions = node.status.as_ref().map_or(&[][..], |status| &status.conditions);
        conditions::find(conditions, "Ready").map(|ready| ready.status.clone())
    };
    let taints = |node: &Node| node.spec.as_ref().map(|spec| (spec.unschedulable, spec.taints.clone()));
    if ready(old) != ready(new) || taints(old) != taints(new) {
        events |= ClusterEvents::NODE_TAINTS;
    }
    let resources = |node: &Node| {
        let status = node.status.as_ref();
        status.map(|status| (status.allocatable.clone(), status.capacity.clone()))
    };
    if resources(old) != resources(new) {
        events |= ClusterEvents::NODE_RESOURCES;
    }
    events
}

fn of_pod(old: Option<&Pod>, new: Option<&Pod>) -> ClusterEvents {
    let uses_node = |pod: &&Pod| pods::is_bound(pod) && !pods::is_finished(pod);
    let (old, new) = (old.filter(uses_node), new.filter(uses_node));
    match (old, new) {
        (None, None) => ClusterEvents::default(),
        (None, Some(_)) => ClusterEvents::POD_MOVED,
        (Some(_), None) => ClusterEvents::POD_GONE,
        (Some(old), Some(new)) => {
            let mut events = ClusterEvents::default();
            // A pod that is made smaller frees its resources only when its status says so.
            if pods::spec(old) != pods::spec(new) || !need_the_same(old, new) {
                events |= ClusterEvents::POD_GONE;
            }
            let is_relabelled = metadata_of(old).labels != metadata_of(new).labels;
            if is_relabelled || owners::is_terminating(old) != owners::is_terminating(new) {
                events |= ClusterEvents::POD_MOVED;
            }
            events
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::{
        kind::Kind,
        object::Object,
        testing::{at, labels, mk_meta, mk_node, mk_pod, resources},
    };
    use trireme_proto::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Taint};

    use super::*;

    fn of<K: Kind>(old: Option<K>, new: Option<K>) -> ClusterEvents {
        let boxed = |object: Option<K>| object.map(|object| Arc::new(object) as Arc<dyn Object>);
        let (old, new) = (boxed(old), boxed(new));
        let key = old.as_ref().or(new.as_ref()).unwrap().key();
        ClusterEvents::of(&Change {
            info: &K::INFO,
            key,
            old,
            new,
        })
    }

    fn node(change: impl FnOnce(&mut Node)) -> Option<Node> {
        let mut node = mk_node("a");
        change(&mut node);
        Some(node)
    }

    fn pod(node: &str, change: impl FnOnce(&mut Pod)) -> Option<Pod> {
        let mut pod = mk_pod("default", "p");
        pod.spec.as_mut().unwrap().node_name = node.into();
        change(&mut pod);
        Some(pod)
    }

    #[test]
    fn changes_of_nodes() {
        assert_eq!(of(None, node(|_| {})), ClusterEvents::NODE_ADDED);
        assert_eq!(of(node(|_| {}), None), ClusterEvents::NODE_LABELS);
        assert_eq!(of(node(|_| {}), node(|_| {})), ClusterEvents::default());
        let labelled = node(|node| node.metadata.as_mut().unwrap().labels = labels(&[("a", "b")]));
        assert_eq!(of(node(|_| {}), labelled), ClusterEvents::NODE_LABELS);
        let cordoned = node(|node| node.spec.get_or_insert_default().unschedulable = true);
        assert_eq!(of(node(|_| {}), cordoned), ClusterEvents::NODE_TAINTS);
        let tainted = node(|node| node.spec.get_or_insert_default().taints.push(Taint::default()));
        assert_eq!(of(tainted, node(|_| {})), ClusterEvents::NODE_TAINTS);
        let unready = node(|node| node.status.as_mut().unwrap().conditions[0].status = "False".into());
        assert_eq!(of(unready, node(|_| {})), ClusterEvents::NODE_TAINTS);
        let larger = node(|node| node.status.as_mut().unwrap().allocatable = resources(&[("cpu", "8")]));
        assert_eq!(of(node(|_| {}), larger), ClusterEvents::NODE_RESOURCES);
    }

    #[test]
    fn the_end_of_a_resize_frees_resources() {
        let granted = |cpu: &str| {
            pod("a", |pod| {
                pod.status.as_mut().unwrap().container_statuses = vec![ContainerStatus {
                    name: "main".into(),
                    allocated_resources: resources(&[("cpu", cpu)]),
                    ..ContainerStatus::default()
                }];
            })
        };
        assert_eq!(of(granted("2"), granted("1")), ClusterEvents::POD_GONE);
        assert_eq!(of(granted("2"), granted("2")), ClusterEvents::default());
    }

    #[test]
    fn changes_of_pods_and_volumes() {
        let finished = || pod("a", |pod| pod.status.as_mut().unwrap().phase = "Succeeded".into());
        let ending = pod("a", |pod| {
            pod.metadata.as_mut().unwrap().deletion_timestamp = Some(at(1));
        });
        assert_eq!(of(None, pod("", |_| {})), ClusterEvents::default());
        assert_eq!(of(pod("", |_| {}), pod("a", |_| {})), ClusterEvents::POD_MOVED);
        assert_eq!(of(pod("a", |_| {}), ending), ClusterEvents::POD_MOVED);
        assert_eq!(of(pod("a", |_| {}), None), ClusterEvents::POD_GONE);
        assert_eq!(of(pod("a", |_| {}), finished()), ClusterEvents::POD_GONE);
        assert_eq!(of(finished(), None), ClusterEvents::default());
        let claim = PersistentVolumeClaim {
            metadata: Some(mk_meta("default", "data")),
            ..PersistentVolumeClaim::default()
        };
        assert_eq!(of(None, Some(claim)), ClusterEvents::VOLUMES);
    }
}
