//! Excludes cordoned nodes, unless the pod tolerates their taint.

use trireme_kinds::facts::{pods, tolerations};
use trireme_proto::api::core::v1::Taint;

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Cordoned nodes.
pub(crate) struct NodeUnschedulable;

impl Filter for NodeUnschedulable {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        if !node.unschedulable {
            return;
        }
        let taint = Taint {
            key: "node.kubernetes.io/unschedulable".to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        if !tolerations::any_tolerates(&pods::spec(class.pod).tolerations, &taint) {
            reasons.push(FilterReason::NodeUnschedulable);
        }
    }
}
