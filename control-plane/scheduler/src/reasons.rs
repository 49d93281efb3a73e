//! Reasons that exclude nodes, with Kubernetes' messages.

use std::{collections::BTreeMap, fmt};

use super::events::ClusterEvents;

/// Reason why a node cannot run a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum FilterReason {
    /// The node is cordoned.
    NodeUnschedulable,
    /// The pod names another node.
    NodeName,
    /// The pod's affinity names only other nodes.
    OtherNode,
    /// The pod does not tolerate a taint of the node.
    UntoleratedTaint {
        /// The taint's key.
        key: String,
        /// The taint's value.
        value: String,
    },
    /// The node does not match the pod's node selector or affinity.
    NodeAffinity,
    /// The node is not ready.
    NodeNotReady,
    /// A port that the pod needs on the node is in use.
    NodePorts,
    /// The node has its maximum number of pods.
    TooManyPods,
    /// The node has too little of a resource.
    Insufficient {
        /// Name of the resource, such as `cpu`.
        resource: String,
    },
    /// The node's domain has no pod that matches a required affinity term.
    PodAffinity,
    /// The node's domain has a pod that the pod must avoid.
    PodAntiAffinity,
    /// The node's domain has a pod that must avoid this one.
    ExistingPodAntiAffinity,
    /// The pod would be spread too unevenly.
    TopologySpread,
    /// The node lacks the topology label.
    TopologyLabelMissing,
    /// No node can help, because the pod's claims are not ready.
    Claims {
        /// The reason, with the claim's name.
        message: String,
    },
    /// The node cannot reach a volume of the pod.
    VolumeNodeAffinity,
    /// A volume of the pod is in another zone.
    VolumeZone,
    /// The node has no volume for a claim of the pod, and none can be made there.
    NoVolumeToBind,
    /// The storage that the node reaches has too little room for a claim of the pod.
    NotEnoughStorage,
    /// The node cannot use the devices that a claim of the pod has.
    DevicesElsewhere,
    /// The node has too few free devices for a claim of the pod.
    NoDevices,
    /// Another pod uses a claim that only one pod may use.
    ClaimInUse,
    /// The node cannot attach another volume of a driver that the pod needs.
    TooManyVolumes,
    /// The pod's group runs in another domain of the topology that it is bound to.
    OtherDomain,
    /// The attempt to find a node reached its deadline.
    TooCostly,
    /// The pod waits for others of its group.
    PodGroup {
        /// Text about the missing resource or condition.
        message: String,
    },
}

/// Number of nodes that each reason excludes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reasons(BTreeMap<FilterReason, usize>);

impl fmt::Display for FilterReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeUnschedulable => formatter.write_str("node(s) were unschedulable"),
            Self::NodeName => formatter.write_str("node(s) didn't match the requested node name"),
            Self::OtherNode => formatter.write_str("node(s) didn't satisfy plugin(s) [NodeAffinity]"),
            Self::UntoleratedTaint { key, value } => {
                write!(formatter, "node(s) had untolerated taint {{{key}: {value}}}")
            }
            Self::NodeAffinity => formatter.write_str("node(s) didn't match Pod's node affinity/selector"),
            Self::NodeNotReady => formatter.write_str("node(s) were not ready"),
            Self::NodePorts => formatter.write_str("node(s) didn't have free ports for the requested pod ports"),
            Self::TooManyPods => formatter.write_str("Too many pods"),
            Self::Insufficient { resource } => write!(formatter, "Insufficient {resource}"),
            Self::PodAffinity => formatter.write_str("node(s) didn't match pod affinity rules"),
            Self::PodAntiAffinity => formatter.write_str("node(s) didn't match pod anti-affinity rules"),
            Self::ExistingPodAntiAffinity => {
                formatter.write_str("node(s) didn't satisfy existing pods anti-affinity rules")
            }
            Self::TopologySpread => formatter.write_str("node(s) didn't match pod topology spread constraints"),
            Self::TopologyLabelMissing => {
                formatter.write_str("node(s) didn't match pod topology spread constraints (missing required label)")
            }
            Self::Claims { message } | Self::PodGroup { message } => formatter.write_str(message),
            Self::VolumeNodeAffinity => formatter.write_str("node(s) didn't match PersistentVolume's node affinity"),
            Self::VolumeZone => formatter.write_str("node(s) had no available volume zone"),
            Self::NoVolumeToBind => formatter.write_str("node(s) didn't find available persistent volumes to bind"),
            Self::NotEnoughStorage => formatter.write_str("node(s) did not have enough free storage"),
            Self::DevicesElsewhere => formatter.write_str("resourceclaim not available on the node"),
            Self::TooCostly => formatter.write_str("the pod's rules and claims take too long to evaluate"),
            Self::NoDevices => formatter.write_str("cannot allocate all claims"),
            Self::TooManyVolumes => formatter.write_str("node(s) exceed max volume count"),
            Self::OtherDomain => formatter.write_str("node(s) were in another domain than the pod's group"),
            Self::ClaimInUse => formatter.write_str(
                "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode",
            ),
        }
    }
}

impl FilterReason {
    /// True if the reason is the pod itself, and no node can help.
    pub fn is_of_pod(&self) -> bool {
        matches!(self, Self::Claims { .. } | Self::TooCostly | Self::PodGroup { .. })
    }

    /// True if the node can become suitable because some of its pods end.
    pub fn is_resolvable(&self) -> bool {
        match self {
            Self::NodePorts
            | Self::TooManyPods
            | Self::Insufficient { .. }
            | Self::PodAntiAffinity
            | Self::ExistingPodAntiAffinity
            | Self::TopologySpread
            | Self::ClaimInUse
            | Self::TooManyVolumes => true,
            Self::NodeUnschedulable
            | Self::NodeName
            | Self::OtherNode
            | Self::UntoleratedTaint { .. }
            | Self::NodeAffinity
            | Self::NodeNotReady
            | Self::PodAffinity
            | Self::TopologyLabelMissing
            | Self::Claims { .. }
            | Self::VolumeNodeAffinity
            | Self::VolumeZone
            | Self::NoVolumeToBind
            | Self::NotEnoughStorage
            | Self::DevicesElsewhere
            | Self::NoDevices
            | Self::OtherDomain
            | Self::TooCostly
            | Self::PodGroup { .. } => false,
        }
    }

    /// Returns the events that can make the node suitable, or that can bring another one.
    pub(super) fn wakes_on(&self) -> ClusterEvents {
        let events = match self {
            Self::NodeUnschedulable | Self::UntoleratedTaint { .. } | Self::NodeNotReady => ClusterEvents::NODE_TAINTS,
            Self::NodeName | Self::OtherNode | Self::NodeAffinity | Self::OtherDomain => ClusterEvents::NODE_LABELS,
            Self::PodGroup { .. } => ClusterEvents::POD_GROUPS,
            Self::NodePorts => ClusterEvents::POD_GONE,
            Self::TooCostly => ClusterEvents::default(),
            Self::TooManyPods | Self::Insufficient { .. } => ClusterEvents::POD_GONE | ClusterEvents::NODE_RESOURCES,
            Self::PodAffinity | Self::PodAntiAffinity | Self::ExistingPodAntiAffinity => {
                ClusterEvents::POD_GONE | ClusterEvents::POD_MOVED | ClusterEvents::NODE_LABELS
            }
            Self::TopologySpread | Self::TopologyLabelMissing => {
                let pods = ClusterEvents::POD_GONE | ClusterEvents::POD_MOVED;
                pods | ClusterEvents::NODE_LABELS | ClusterEvents::NODE_TAINTS
            }
            Self::Claims { .. } => ClusterEvents::VOLUMES,
            Self::VolumeNodeAffinity
            | Self::VolumeZone
            | Self::NoVolumeToBind
            | Self::NotEnoughStorage
            | Self::DevicesElsewhere
            | Self::NoDevices => ClusterEvents::VOLUMES | ClusterEvents::NODE_LABELS,
            Self::ClaimInUse | Self::TooManyVolumes => ClusterEvents::VOLUMES | ClusterEvents::POD_GONE,
        };
        events | ClusterEvents::NODE_ADDED
    }
}

impl Reasons {
    /// Adds a number of nodes.
    pub(super) fn add(&mut self, reason: &FilterReason, nodes: usize) {
        if nodes == 0 {
            return;
        }
        match self.0.get_mut(reason) {
            Some(count) => *count += nodes,
            None => {
                self.0.insert(reason.clone(), nodes);
            }
        }
    }

    /// Returns the events that can help the pod.
    pub(super) fn wakes_on(&self) -> ClusterEvents {
        let events = self.0.keys().map(FilterReason::wakes_on);
        events.fold(ClusterEvents::NODE_ADDED, |all, events| all | events)
    }

    /// Returns the counts by reason.
    pub fn counts(&self) -> &BTreeMap<FilterReason, usize> {
        &self.0
    }

    /// `0/3 nodes are available: 1 node(s) had untolerated taint {k: v}, 2 Insufficient cpu.`
    pub fn message(&self, nodes: usize) -> String {
        if nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        let mut parts: Vec<String> = self
            .0
            .iter()
            .map(|(reason, count)| {
                if reason.is_of_pod() {
                    reason.to_string()
                } else {
                    format!("{count} {reason}")
                }
            })
            .collect();
        parts.sort();
        format!("0/{nodes} nodes are available: {}.", parts.join(", "))
    }
}
