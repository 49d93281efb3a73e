//! The taints that follow from a node's stored conditions. All other taints belong to people and stay.

use trireme_kinds::facts::{
    conditions, times,
    tolerations::{NOT_READY, UNREACHABLE},
};
use trireme_proto::api::{
    core::v1::{Node, Taint},
    meta::v1::Time,
};

use super::readiness;

/// Taint of a node that people took out of service.
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// Taints of conditions, as in Kubernetes. Each is there while its condition is true.
const OF_CONDITIONS: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

/// Key and effect of each taint that this controller sets and removes.
const OWN: [(&str, &str); 9] = [
    (OF_CONDITIONS[0].1, "NoSchedule"),
    (OF_CONDITIONS[1].1, "NoSchedule"),
    (OF_CONDITIONS[2].1, "NoSchedule"),
    (OF_CONDITIONS[3].1, "NoSchedule"),
    (NOT_READY, "NoSchedule"),
    (NOT_READY, "NoExecute"),
    (UNREACHABLE, "NoSchedule"),
    (UNREACHABLE, "NoExecute"),
    (UNSCHEDULABLE, "NoSchedule"),
];

/// The node's taints as they should be; `None` if they are so already. Without `evicts`, this controller's own taints
/// keep pods away but leave those that are there.
pub(super) fn wanted(node: &Node, evicts: bool, now: Time) -> Option<Vec<Taint>> {
    let spec = node.spec.clone().unwrap_or_default();
    // A new node has no condition yet. It keeps the taint that admission gave it.
    let is_new = readiness::stored(node).is_none();
    let condition_taint = match readiness::stored(node) {
        Some(("False", _)) | None => Some(NOT_READY),
        Some(("Unknown", _)) => Some(UNREACHABLE),
        Some(_) => None,
    };
    let conditions = node.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let is_wanted = |key: &str, effect: &str| {
        if key == UNSCHEDULABLE {
            spec.unschedulable
        } else if let Some((condition, _)) = OF_CONDITIONS.iter().find(|(_, taint)| *taint == key) {
            conditions::find(conditions, condition).is_some_and(|condition| condition.status == "True")
        } else {
            condition_taint == Some(key) && (effect != "NoExecute" || (evicts && !is_new))
        }
    };
    let is_own = |taint: &Taint| OWN.contains(&(taint.key.as_str(), taint.effect.as_str()));
    let mut taints: Vec<Taint> = spec
        .taints
        .iter()
        .filter(|taint| !is_own(taint) || is_wanted(&taint.key, &taint.effect))
        .cloned()
        .collect();
    for taint in &mut taints {
        if taint.effect == "NoExecute" && !has_begun(taint, now) {
            taint.time_added = Some(now);
        }
    }
    for (key, effect) in OWN {
        if is_wanted(key, effect) && !taints.iter().any(|taint| taint.key == key && taint.effect == effect) {
            taints.push(Taint {
                key: key.to_owned(),
                effect: effect.to_owned(),
                time_added: Some(now),
                ..Taint::default()
            });
        }
    }
    (taints != spec.taints).then_some(taints)
}

/// Returns the time since which the pods of an unready node are evicted; `None` if they are not.
pub(super) fn evicts_since(node: &Node) -> Option<Time> {
    let mut taints = node.spec.iter().flat_map(|spec| &spec.taints);
    let found =
        taints.find(|taint| taint.effect == "NoExecute" && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str()));
    found.map(|taint| taint.time_added.unwrap_or_default())
}

/// True if the taint says since when it is there. A time in the future does not: the clock has gone back since, and
/// pods would stay for longer by that much.
fn has_begun(taint: &Taint, now: Time) -> bool {
    taint.time_added.is_some_and(|added| !times::is_after(added, now))
}
