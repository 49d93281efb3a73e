//! Excludes nodes with a `NoSchedule` or `NoExecute` taint that the pod does not tolerate.

use trireme_kinds::facts::{pods, tolerations};

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Taints of the node.
pub(crate) struct TaintToleration;

impl Filter for TaintToleration {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        let list = &pods::spec(class.pod).tolerations;
        let mut hard = node
            .taints
            .iter()
            .filter(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute"));
        if let Some(taint) = hard.find(|taint| !tolerations::any_tolerates(list, taint)) {
            reasons.push(FilterReason::UntoleratedTaint {
                key: taint.key.clone(),
                value: taint.value.clone(),
            });
        }
    }
}
