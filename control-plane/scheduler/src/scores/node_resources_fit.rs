//! Compares how much of their resources nodes use with the pod, by the strategy of the profile.
//!
//! Containers without requests count with a small one, so that they do not all go to one node.

use std::collections::BTreeMap;

use super::{BEST, Score};
use crate::{class::Class, node_state::NodeState, profile::Strategy};

/// Used resources.
pub(crate) struct NodeResourcesFit;

impl Score for NodeResourcesFit {
    fn name(&self) -> &'static str {
        "NodeResourcesFit"
    }

    /// Mean of the resources' scores by weight.
    fn score(&self, class: &Class<'_>, node: &NodeState<'_>) -> i64 {
        let profile = class.profile();
        let (mut sum, mut weights) = (0, 0);
        for (resource, weight) in &profile.resources {
            let Some((used, offered)) = use_of(class, node, resource) else {
                continue;
            };
            let score = match &profile.strategy {
                Strategy::LeastAllocated => percent(offered - used.min(offered), offered),
                Strategy::MostAllocated => percent(used.min(offered), offered),
                Strategy::RequestedToCapacityRatio(points) => {
                    let score = on_line(points, percent(used.min(offered), offered));
                    if score == 0 {
                        // As in Kubernetes, such a resource does not count.
                        continue;
                    }
                    score
                }
            };
            sum += score * weight;
            weights += weight;
        }
        match (&profile.strategy, weights) {
            (_, 0) => 0,
            (Strategy::RequestedToCapacityRatio(_), _) => (sum as f64 / weights as f64).round() as i64,
            (Strategy::LeastAllocated | Strategy::MostAllocated, _) => sum / weights,
        }
    }
}

/// Returns how much of a resource is used with the pod, and how much the node offers. Returns `None` if the node has none,
/// and for extended resources that the pod does not request.
fn use_of(class: &Class<'_>, node: &NodeState<'_>, resource: &str) -> Option<(i64, i64)> {
    let (request, usage, offered) = (class.request(), node.usage, node.allocatable);
    let (used, offered) = match resource {
        "cpu" => (usage.scored_milli_cpu + request.scored_milli_cpu, offered.milli_cpu),
        "memory" => (
            usage.scored_memory_bytes + request.scored_memory_bytes,
            offered.memory_bytes,
        ),
        "ephemeral-storage" => (
            usage.resources.ephemeral_storage_bytes + request.resources.ephemeral_storage_bytes,
            offered.ephemeral_storage_bytes,
        ),
        other => {
            let amount = |list: &BTreeMap<String, i64>| list.get(other).copied().unwrap_or(0);
            let asked = amount(&request.resources.extended);
            if asked == 0 {
                return None;
            }
            (amount(&usage.resources.extended) + asked, amount(&offered.extended))
        }
    };
    (offered > 0).then_some((used, offered))
}

fn percent(part: i64, whole: i64) -> i64 {
    part.saturating_mul(i64::from(BEST)) / whole
}

/// Returns the score at a percentage on the line through all points.
fn on_line(points: &[(i64, i64)], percent: i64) -> i64 {
    let next = points.partition_point(|(at, _)| *at < percent);
    match (
        next.checked_sub(1).map(|before| points[before]),
        points.get(next).copied(),
    ) {
        (Some((from, low)), Some((to, high))) => low + (high - low) * (percent - from) / (to - from),
        (Some((_, score)), None) | (None, Some((_, score))) => score,
        (None, None) => 0,
    }
}
