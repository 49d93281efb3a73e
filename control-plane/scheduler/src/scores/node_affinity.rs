//! Prefers nodes that match the pod's preferred node affinity, by weight.

use trireme_kinds::facts::pods;

use super::Score;
use crate::{class::Class, node_selector, node_state::NodeState};

/// Preferred node affinity.
pub(crate) struct NodeAffinity;

impl Score for NodeAffinity {
    fn name(&self) -> &'static str {
        "NodeAffinity"
    }

    fn weight(&self) -> i32 {
        2
    }

    /// Sum of the weights that match.
    fn score(&self, class: &Class<'_>, node: &NodeState<'_>) -> i64 {
        let affinity = pods::spec(class.pod)
            .affinity
            .as_ref()
            .and_then(|affinity| affinity.node_affinity.as_ref());
        let preferred = affinity.map_or(&[][..], |affinity| {
            &affinity.preferred_during_scheduling_ignored_during_execution
        });
        let matching = preferred.iter().filter(|term| {
            term.preference
                .as_ref()
                .is_some_and(|preference| node_selector::matches_term(preference, node))
        });
        matching.map(|term| i64::from(term.weight)).sum()
    }
}
