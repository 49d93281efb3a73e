//! Excludes all nodes except the one that the pod names. Such pods are bound already and never pending, but a snapshot
//! may contain one.

use trireme_kinds::facts::pods;

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Node name in the pod's spec.
pub(crate) struct NodeName;

impl Filter for NodeName {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        let wanted = &pods::spec(class.pod).node_name;
        if !wanted.is_empty() && wanted != node.name {
            reasons.push(FilterReason::NodeName);
        }
    }
}
