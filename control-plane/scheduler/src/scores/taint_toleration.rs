//! Prefers nodes with fewer `PreferNoSchedule` taints that the pod does not tolerate.

use trireme_kinds::facts::{pods, tolerations};

use super::Score;
use crate::{class::Class, node_state::NodeState};

/// `PreferNoSchedule` taints.
pub(crate) struct TaintToleration;

impl Score for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn weight(&self) -> i32 {
        3
    }

    fn prefers_low(&self) -> bool {
        true
    }

    /// Number of such taints.
    fn score(&self, class: &Class<'_>, node: &NodeState<'_>) -> i64 {
        let list = &pods::spec(class.pod).tolerations;
        let avoided = node
            .taints
            .iter()
            .filter(|taint| taint.effect == "PreferNoSchedule" && !tolerations::any_tolerates(list, taint));
        i64::try_from(avoided.count()).unwrap_or(i64::MAX)
    }
}
