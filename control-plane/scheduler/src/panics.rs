//! Sets a pod aside at which a pass panicked, so that the other pods get nodes.
//!
//! The pod sleeps until its spec or labels change, or for the longest time that refused pods sleep.

use std::sync::Arc;

use trireme_apimachinery::limits::REFUSED_POD_RETRY_MS;
use trireme_kinds::{
    facts::{owners, scheduling::group_of},
    object::ObjectKey,
};
use trireme_proto::api::core::v1::Pod;
use trireme_world::World;

use super::Scheduler;

impl Scheduler {
    /// Drops the queue and all caches, because the pass that panicked may have changed them in part. The next pass reads them
    /// from the world, as on a new leader. Returns the pod about which the pass was deciding, if any.
    pub fn restart_after_panic(&mut self, now_ms: u64) -> Option<ObjectKey> {
        let pod = self.deciding.take().map(Arc::unwrap_or_clone);
        let mut panicked = std::mem::take(&mut self.panicked);
        if let Some(pod) = &pod {
            panicked.insert(pod.clone(), now_ms);
        }
        *self = Self {
            limits: self.limits,
            clock: self.clock,
            panicked,
            ..Self::default()
        };
        pod
    }

    /// Lets the pods of recent panics sleep in a queue that was just filled.
    pub(super) fn set_panicked_aside(&mut self, world: &World, now_ms: u64) {
        self.panicked.retain(|_, at_ms| *at_ms + REFUSED_POD_RETRY_MS > now_ms);
        for (key, at_ms) in &self.panicked {
            self.queue.set_aside(key, *at_ms);
            // Each pod of a group brings the others into a pass.
            if let Some(group) = world.get::<Pod>(key).and_then(group_of) {
                for member in world.pods_of_group(&group) {
                    self.queue.set_aside(&owners::key_of(member), *at_ms);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{at, mk_node, mk_pod};
    use trireme_world::Mutation;

    use super::*;
    use crate::Options;

    #[test]
    fn pods_of_panics_sleep_while_others_get_nodes() {
        let mut world = World::new();
        world.apply(Mutation::Put(Arc::new(mk_node("node"))), 1).unwrap();
        for name in ["a", "b", "c"] {
            world
                .apply(Mutation::Put(Arc::new(mk_pod("default", name))), 1)
                .unwrap();
        }
        let mut scheduler = Scheduler::default();
        for name in ["a", "b"] {
            let key = ObjectKey::new("default", name);
            scheduler.deciding = Some(Arc::new(key.clone()));
            assert_eq!(scheduler.restart_after_panic(0), Some(key));
        }
        let options = Options {
            limit: 10,
            seed: 1,
            now: at(0),
        };
        let bindings = scheduler.pass(&world, &options, 0).bindings;
        let names: Vec<&str> = bindings.iter().map(|binding| binding.pod.name.as_str()).collect();
        assert_eq!(names, ["c"]);
        assert!(scheduler.deciding.is_none());
        assert_eq!(scheduler.pass(&world, &options, REFUSED_POD_RETRY_MS).bindings.len(), 3);
    }
}
