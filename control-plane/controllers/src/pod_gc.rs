//! Removes pods that no other component removes: deleted pods that were never bound to a node, and finished pods above
//! the limit.
//!
//! `node_lifecycle` removes the pods of deleted nodes with `remove`. It reports unfinished pods as failed first, because
//! finalizers can hold them, and their owners must learn that they ended.

use std::{cmp::Reverse, collections::BTreeSet};

use trireme_apimachinery::limits::{FINISHED_PODS, FINISHED_PODS_CHECK_SECONDS, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{owners, pods, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write, room_for_copies},
};

/// Status reason of pods that were evicted because their node ran short of a resource.
const EVICTED: &str = "Evicted";

/// Controller that removes such pods.
pub(crate) struct PodGc;

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((_, Some(pod))) = change.of::<Pod>()
            && is_stray(pod)
        {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world
            .pending_pods()
            .filter(|pod| is_stray(pod))
            .map(owners::key_of)
            .chain([all_finished()])
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        if *key == all_finished() {
            let surplus = surplus(world);
            return Outcome {
                writes: remove(surplus, None, context.now),
                requeue_at: Some(times::plus_seconds(context.now, FINISHED_PODS_CHECK_SECONDS)),
                ..Outcome::default()
            };
        }
        let stray = world.get::<Pod>(key).filter(|pod| is_stray(pod));
        Outcome {
            writes: remove(stray, None, context.now),
            ..Outcome::default()
        }
    }
}

/// Key for all finished pods together.
fn all_finished() -> ObjectKey {
    ObjectKey::new("", "")
}

/// Returns the finished pods above the limit: evicted ones first, then the oldest.
fn surplus(world: &World) -> Vec<&Pod> {
    let mut finished: Vec<&Pod> = world
        .list("")
        .filter(|pod| pods::is_finished(pod) && !is_only_held(pod))
        .collect();
    let count = finished.len().saturating_sub(FINISHED_PODS);
    if count == 0 {
        return Vec::new();
    }
    finished.sort_by_key(|pod| {
        let is_evicted = pods::status(pod).reason == EVICTED;
        (
            Reverse(is_evicted),
            metadata_of(*pod).creation_timestamp.map(times::order),
        )
    });
    finished.truncate(count);
    finished
}

fn is_stray(pod: &Pod) -> bool {
    owners::is_terminating(pod) && !pods::is_bound(pod) && !is_only_held(pod)
}

/// True if only finalizers keep the pod.
fn is_only_held(pod: &Pod) -> bool {
    let meta = metadata_of(pod);
    let is_deleted = owners::is_terminating(pod) && meta.deletion_grace_period_seconds.unwrap_or(0) == 0;
    is_deleted && pods::is_finished(pod)
}

/// Reports pods as failed, then deletes them without a grace period. `disruption` is the message of the condition that
/// tells their owners that the pods are not at fault. Handles at most [`WRITES_PER_RECONCILE`] pods. Those that only
/// finalizers keep do not count, because they can stay forever.
pub(super) fn remove<'a>(pods: impl IntoIterator<Item = &'a Pod>, disruption: Option<&str>, now: Time) -> Vec<Write> {
    let mut has_room = room_for_copies::<Pod>();
    let removable = pods
        .into_iter()
        .filter(|&pod| !is_only_held(pod) && (pods::is_finished(pod) || has_room(pod)));
    let pods: Vec<&Pod> = removable.take(WRITES_PER_RECONCILE).collect();
    let unfinished = pods.iter().filter(|pod| !pods::is_finished(pod));
    let failed = unfinished.map(|pod| {
        let mut pod = (*pod).clone();
        pod.status.get_or_insert_default().phase = "Failed".to_owned();
        if let Some(message) = disruption {
            pods::set_disrupted(&mut pod, "DeletionByPodGC", message, now);
        }
        Write::UpdateStatus(Box::new(pod))
    });
    let deletes = pods.iter().map(|pod| Write::Delete {
        info: &Pod::INFO,
        key: owners::key_of(*pod),
        uid: owners::uid_of(*pod).to_owned(),
        resource_version: String::new(),
        grace_period_seconds: Some(0),
    });
    failed.chain(deletes).collect()
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{at, mk_pod};

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn of_too_many_finished_pods_the_evicted_and_the_oldest_go() {
        let mut harness = Harness::with(vec![Box::new(PodGc)], 1);
        for index in 0..FINISHED_PODS + 3 {
            let mut pod = mk_pod("default", &format!("p{index}"));
            let created = i64::try_from(index).expect("a small number");
            pod.metadata.as_mut().expect("present").creation_timestamp = Some(at(-created));
            pod.spec.as_mut().expect("present").node_name = "n".to_owned();
            let status = pod.status.get_or_insert_default();
            let is_running = index == FINISHED_PODS + 2;
            status.phase = if is_running { "Running" } else { "Failed" }.to_owned();
            if index == 7 {
                status.reason = EVICTED.to_owned();
            }
            harness.put(Box::new(pod));
        }
        harness.settle();
        harness.full_pass();
        harness.settle();
        assert_eq!(harness.deleted["pods"], 2);
        let is_left = |name: &str| harness.store.get::<Pod>(&ObjectKey::new("default", name)).is_some();
        let oldest = format!("p{}", FINISHED_PODS + 1);
        assert!(!is_left("p7") && !is_left(&oldest) && is_left("p0") && is_left("p8"));
    }
}
