//! Excludes nodes that are not ready.
//!
//! The taint for such nodes is added after the condition changes, and this filter covers the time between. So it
//! accepts a pod that tolerates the taint.

use trireme_kinds::facts::{pods, tolerations};
use trireme_proto::api::core::v1::Taint;

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Readiness of the node.
pub(crate) struct NodeReady;

impl Filter for NodeReady {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        let key = match node.ready {
            "True" => return,
            "Unknown" => tolerations::UNREACHABLE,
            _ => tolerations::NOT_READY,
        };
        let taint = Taint {
            key: key.to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        if !tolerations::any_tolerates(&pods::spec(class.pod).tolerations, &taint) {
            reasons.push(FilterReason::NodeNotReady);
        }
    }
}
