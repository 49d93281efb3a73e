//! Chooses the pods to delete when there are too many, in Kubernetes' order.

use std::{cmp::Reverse, collections::BTreeMap};

use trireme_kinds::{
    facts::{pods, times},
    kind::metadata_of,
};
use trireme_proto::api::core::v1::Pod;

/// Sort key of a pod, compared field by field. The smallest is deleted first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank<'a> {
    bound: bool,
    phase: u8,
    ready: bool,
    deletion_cost: i32,
    neighbours: Reverse<usize>,
    ready_since: Reverse<Option<(i64, i32)>>,
    restarts: Reverse<i64>,
    created: Reverse<Option<(i64, i32)>>,
    name: &'a str,
}

/// Returns the `count` pods to delete. Pods that share their node with others of the owner, or of `siblings`, go first.
/// The count on a node decreases with each chosen pod.
pub(super) fn victims<'a>(active: &[&'a Pod], siblings: &[&Pod], count: usize) -> Vec<&'a Pod> {
    let mut per_node: BTreeMap<&str, usize> = BTreeMap::new();
    for pod in active.iter().chain(siblings) {
        *per_node.entry(&pods::spec(pod).node_name).or_default() += 1;
    }
    let mut ranked: Vec<(Rank<'a>, &'a Pod)> = active.iter().map(|pod| (rank(pod), *pod)).collect();
    ranked.sort_by(|one, other| one.0.cmp(&other.0));
    for (rank, pod) in ranked.iter_mut().filter(|(rank, _)| rank.bound) {
        if let Some(left) = per_node.get_mut(pods::spec(pod).node_name.as_str()) {
            rank.neighbours = Reverse(*left);
            *left -= 1;
        }
    }
    ranked.sort_by(|one, other| one.0.cmp(&other.0));
    ranked.into_iter().take(count).map(|(_, pod)| pod).collect()
}

/// Returns the sort key of a pod that is alone on its node.
fn rank(pod: &Pod) -> Rank<'_> {
    let meta = metadata_of(pod);
    let ready = pods::is_ready(pod);
    Rank {
        bound: pods::is_bound(pod),
        phase: match pods::status(pod).phase.as_str() {
            "Running" => 2,
            "Unknown" => 1,
            _ => 0,
        },
        ready,
        deletion_cost: meta
            .annotations
            .get(pods::DELETION_COST)
            .and_then(|cost| cost.parse().ok())
            .unwrap_or(0),
        neighbours: Reverse(0),
        ready_since: Reverse(
            pods::condition(pod, "Ready")
                .filter(|_| ready)
                .and_then(|ready| ready.last_transition_time)
                .map(times::order),
        ),
        restarts: Reverse(pods::restarts(pod)),
        created: Reverse(meta.creation_timestamp.map(times::order)),
        name: &meta.name,
    }
}
