//! Scores that rank the nodes which suit a pod. Each has its own file and a line in a list below.
//!
//! As in Kubernetes, each score is between 0 and 100, and a node's total is their sum by weight. Topology spread and
//! affinity between pods add theirs in `neighbours`.

pub(crate) mod balanced_allocation;
pub(crate) mod image_locality;
pub(crate) mod node_affinity;
pub(crate) mod node_resources_fit;
pub(crate) mod taint_toleration;

use super::{class::Class, node_state::NodeState};

/// The best score.
pub(crate) const BEST: i32 = 100;
/// Name and usual weight of the score for soft topology constraints.
pub(crate) const TOPOLOGY_SPREAD: (&str, i32) = ("PodTopologySpread", 2);
/// Name and usual weight of the score for preferred affinity between pods.
pub(crate) const INTER_POD_AFFINITY: (&str, i32) = ("InterPodAffinity", 2);

/// A score.
pub(crate) trait Score: Sync {
    /// Returns the name of the matching Kubernetes plugin.
    fn name(&self) -> &'static str;

    /// Returns the usual weight in a node's total. Values of Kubernetes.
    fn weight(&self) -> i32 {
        1
    }

    /// True if the node with the lowest value of a scaled score is the best.
    fn prefers_low(&self) -> bool {
        false
    }

    /// Returns how well the node suits pods of the class.
    fn score(&self, class: &Class<'_>, node: &NodeState<'_>) -> i64;
}

/// Scores by labels and taints. They count from 0, and are scaled to the highest value of a node that suits.
pub(crate) const SCALED: [&dyn Score; 2] = [&taint_toleration::TaintToleration, &node_affinity::NodeAffinity];

/// Scores from 0 to 100 that can change with each binding.
pub(crate) const CHANGING: [&dyn Score; 3] = [
    &node_resources_fit::NodeResourcesFit,
    &balanced_allocation::BalancedAllocation,
    &image_locality::ImageLocality,
];

/// Returns the weighted sum of the changing scores.
pub(super) fn sum(class: &Class<'_>, node: &NodeState<'_>) -> i32 {
    let scores = CHANGING.iter().zip(class.profile().weights.changing);
    let weighted = scores.filter(|(_, weight)| *weight > 0);
    weighted
        .map(|(score, weight)| weight * percent(score.score(class, node)))
        .sum()
}

/// Returns the weighted sum of the scaled scores, from their values and the highest ones.
pub(crate) fn scaled_sum(
    values: &[i64; SCALED.len()],
    highest: &[i64; SCALED.len()],
    weights: &[i32; SCALED.len()],
) -> i32 {
    let scores = SCALED.iter().zip(weights).zip(values.iter().zip(highest));
    let scaled = scores.map(|((score, weight), (value, highest))| {
        let share = if *highest == 0 {
            0
        } else {
            percent(i64::from(BEST) * value / highest)
        };
        weight * if score.prefers_low() { BEST - share } else { share }
    });
    scaled.sum()
}

fn percent(score: i64) -> i32 {
    i32::try_from(score).unwrap_or(BEST).clamp(0, BEST)
}
