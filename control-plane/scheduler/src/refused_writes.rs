//! Sets pods aside for which the registry refuses a write, for example because an object is at its size limit.
//!
//! The next pass would propose the same write. Such pods sleep until their spec changes or all refused pods are tried again.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{
    facts::{device_claims, owners, pods, scheduling::group_of},
    is_same,
    kind::Kind,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{PersistentVolumeClaim, Pod},
    resource::v1::ResourceClaim,
};
use trireme_world::{
    World,
    controller::{EventRecord, EventType, Refusal},
};

use super::Scheduler;

impl Scheduler {
    /// Tells which writes of the last pass were refused. Replaces the `events` about the pods that needed them.
    pub fn set_aside(&mut self, world: &World, refusals: &[Refusal], now_ms: u64, events: &mut Vec<EventRecord>) {
        let mut stopped: BTreeMap<ObjectKey, (&Pod, &Refusal)> = BTreeMap::new();
        for refusal in refusals {
            let waiting = pods_needing(world, refusal)
                .into_iter()
                .filter(|pod| !pods::is_bound(pod));
            stopped.extend(waiting.map(|pod| (owners::key_of(pod), (pod, refusal))));
        }
        // Each pod of a group brings the others into a pass.
        let groups: BTreeSet<ObjectKey> = stopped.values().filter_map(|(pod, _)| group_of(pod)).collect();
        let members = groups.iter().flat_map(|group| world.pods_of_group(group));
        for pod in members.map(owners::key_of).chain(stopped.keys().cloned()) {
            self.queue.set_aside(&pod, now_ms);
        }
        events.retain(|event| event.kind != Pod::INFO.kind || !stopped.contains_key(&event.key));
        events.extend(stopped.into_values().map(|(pod, refusal)| {
            EventRecord::about(pod, EventType::Warning, "FailedScheduling", refusal.message.as_str())
        }));
    }
}

/// Returns the pods that cannot get a node without the write.
fn pods_needing<'w>(world: &'w World, refusal: &Refusal) -> Vec<&'w Pod> {
    let key = ObjectKey::new(refusal.namespace.as_str(), refusal.name.as_str());
    if is_same(refusal.info, &PersistentVolumeClaim::INFO) {
        world.pods_using_claim(&key).collect()
    } else if is_same(refusal.info, &ResourceClaim::INFO) {
        let uses_it = |pod: &&Pod| {
            owners::key_of(*pod).namespace == key.namespace
                && device_claims::claims_of(pod).any(|used| used.claim == Some(key.name.as_str()))
        };
        world.pending_pods().filter(uses_it).collect()
    } else if is_same(refusal.info, &Pod::INFO) {
        world.get(&key).into_iter().collect()
    } else {
        Vec::new()
    }
}
