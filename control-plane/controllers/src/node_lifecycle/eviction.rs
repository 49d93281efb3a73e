//! Evicts pods that do not tolerate the `NoExecute` taints of their node, or no longer.

use trireme_apimachinery::limits::{DEFAULT_TOLERATION_SECONDS, NEW_POD_STAY_SECONDS, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{
        owners, pods, times, tolerations,
        tolerations::{NOT_READY, UNREACHABLE},
    },
    kind::metadata_of,
};
use trireme_proto::api::{
    core::v1::{Node, Pod, Taint, Toleration},
    meta::v1::Time,
};
use trireme_world::{
    World,
    controller::{Context, EventRecord, EventType, Outcome, Write},
};

use super::{disruption::Eviction, readiness::Readiness};

/// Message of the condition of evicted pods, as in Kubernetes.
const DISRUPTION_MESSAGE: &str = "Taint manager: deleting due to NoExecute taint";

/// Deletes the pods whose time is over, and requests another reconcile for the next one. Taints of this controller
/// count only if the node's last sign of life confirms them and `eviction` allows it.
pub(super) fn evict(
    world: &World,
    node: &Node,
    readiness: &Readiness,
    eviction: &Eviction,
    context: &Context,
    outcome: &mut Outcome,
) {
    let Some(spec) = node.spec.as_ref() else { return };
    let holds = |taint: &Taint| !is_own(taint) || (eviction.is_allowed() && readiness.confirms(&taint.key));
    let taints: Vec<&Taint> = spec
        .taints
        .iter()
        .filter(|taint| taint.effect == "NoExecute" && holds(taint))
        .collect();
    if taints.is_empty() {
        return;
    }
    let leaving: Vec<(&Pod, Time)> = world
        .pods_on_node(&metadata_of(node).name)
        .filter(|pod| pods::is_active(pod))
        .filter_map(|pod| Some((pod, stays_until(pod, &taints, context.now)?)))
        .collect();
    let (over, until): (Vec<_>, Vec<_>) = leaving
        .into_iter()
        .partition(|(_, end)| !times::is_after(*end, context.now));
    for (_, end) in until {
        outcome.requeue_at = times::earlier(outcome.requeue_at, Some(end));
    }
    for (pod, _) in over.into_iter().take(WRITES_PER_RECONCILE) {
        let message = format!("Marking for deletion Pod {}", owners::key_of(pod));
        outcome.events.push(EventRecord::about(
            pod,
            EventType::Normal,
            "TaintManagerEviction",
            message,
        ));
        outcome.writes.push(Write::Disrupt {
            pod: owners::key_of(pod),
            uid: owners::uid_of(pod).to_owned(),
            reason: "DeletionByTaintManager",
            message: DISRUPTION_MESSAGE.to_owned(),
        });
    }
}

/// Returns the time until which a pod may stay, the earliest for any of the taints. Returns `None` if it may stay
/// forever.
fn stays_until(pod: &Pod, taints: &[&Taint], now: Time) -> Option<Time> {
    let mut end = None;
    for taint in taints {
        let Some(seconds) = toleration_seconds(&pods::spec(pod).tolerations, taint) else {
            continue;
        };
        // The toleration starts when the taint was added, or when the pod was created if that was later. A creation
        // time in the future comes from before the clock was set back.
        let created = metadata_of(pod).creation_timestamp;
        // `kubectl taint` sets no time. This pass writes it.
        let added = taint.time_added.or(Some(now));
        let since = times::later(added, created.filter(|created| !times::is_after(*created, now)));
        // The scheduler brings the replacement of such a pod to the same node.
        let came_later = since != added && tolerations::any_tolerates(&pods::spec(pod).tolerations, taint);
        let seconds = seconds.max(if came_later { NEW_POD_STAY_SECONDS } else { 0 });
        end = times::earlier(end, Some(times::plus_seconds(since.unwrap_or(now), seconds)));
    }
    end
}

/// Returns the seconds for which a taint is tolerated, or `None` for no limit. A pod without tolerations for the taints
/// of this controller gets the default, as if admission had added it.
fn toleration_seconds(list: &[Toleration], taint: &Taint) -> Option<i64> {
    if is_own(taint) && !tolerations::any_tolerates(list, taint) {
        return Some(DEFAULT_TOLERATION_SECONDS);
    }
    tolerations::seconds(list, taint)
}

fn is_own(taint: &Taint) -> bool {
    taint.key == NOT_READY || taint.key == UNREACHABLE
}
