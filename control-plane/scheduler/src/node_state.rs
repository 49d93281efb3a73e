//! A node as filters and scores see it, with the bindings of the present pass.

use std::collections::BTreeMap;

use trireme_kinds::facts::owners;
use trireme_proto::api::core::v1::{ContainerImage, Pod, Taint};
use trireme_world::{NodeUsage, Resources};

use super::given_devices::GivenDevices;

/// State of a node during a pass.
#[derive(Debug, Clone, Copy)]
pub struct NodeState<'w> {
    /// Name.
    pub name: &'w str,
    /// Labels.
    pub labels: &'w BTreeMap<String, String>,
    /// Taints.
    pub taints: &'w [Taint],
    /// True if the node is cordoned.
    pub unschedulable: bool,
    /// The status of its `Ready` condition; empty if it has none.
    pub ready: &'w str,
    /// Images on the node.
    pub images: &'w [ContainerImage],
    /// Allocatable resources.
    pub allocatable: &'w Resources,
    /// Used resources.
    pub usage: &'w NodeUsage,
    /// Uids of the node's pods that the search for victims has taken away.
    pub absent: &'w [String],
    /// Devices that this pass has given to claims, here and elsewhere.
    pub given_devices: &'w GivenDevices,
}

impl NodeState<'_> {
    /// True if the search for victims has taken the pod away.
    pub(super) fn is_absent(&self, pod: &Pod) -> bool {
        self.absent.iter().any(|uid| uid == owners::uid_of(pod))
    }
}
