//! Filters that exclude nodes. Each has its own file and a line in a list below.
//!
//! Filters run in the order of the lists. The first one that excludes a node gives the reasons. Rules about other pods are
//! in `neighbours`.

pub(crate) mod devices;
pub(crate) mod node_affinity;
pub(crate) mod node_name;
pub(crate) mod node_ports;
pub(crate) mod node_ready;
pub(crate) mod node_resources_fit;
pub(crate) mod node_unschedulable;
pub(crate) mod taint_toleration;
pub(crate) mod volume_limits;
pub(crate) mod volumes;

use super::{class::Class, node_state::NodeState, reasons::FilterReason};

/// A filter.
pub(crate) trait Filter: Sync {
    /// Adds the reasons that exclude the node; none if it is feasible.
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>);
}

/// Filters whose result does not depend on the pods of the node.
pub(crate) const FIXED: &[&dyn Filter] = &[
    &volumes::PodClaims,
    &node_unschedulable::NodeUnschedulable,
    &node_name::NodeName,
    &taint_toleration::TaintToleration,
    &node_affinity::NodeAffinity,
    &node_ready::NodeReady,
    &volumes::VolumeZone,
    &volumes::VolumeBinding,
    &devices::DynamicResources,
];

/// Filters whose result can change with each pod that comes or goes.
pub(crate) const CHANGING: &[&dyn Filter] = &[
    &volumes::VolumeRestrictions,
    &volume_limits::NodeVolumeLimits,
    &node_ports::NodePorts,
    &node_resources_fit::NodeResourcesFit,
];

/// Returns the reasons of the first filter that has any.
pub(super) fn check(class: &Class<'_>, node: &NodeState<'_>) -> Vec<FilterReason> {
    if class.deadline.is_over() {
        return vec![FilterReason::TooCostly];
    }
    let mut reasons = Vec::new();
    for filter in FIXED.iter().chain(CHANGING) {
        filter.check(class, node, &mut reasons);
        if !reasons.is_empty() {
            break;
        }
    }
    reasons
}
