//! Limits the calls of each namespace that take memory in the runtime. No limit of a pod covers that memory.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_node_base::per_namespace::PerNamespace;

/// Slots for one kind of call. Each namespace has the same number.
pub(super) struct Slots {
    per_namespace: usize,
    groups: PerNamespace<Group>,
}

/// Slots of one namespace.
struct Group {
    free: Arc<Semaphore>,
    /// Start of each slot that is in use.
    taken_at: Mutex<Vec<Instant>>,
}

/// A slot in use. Dropping it frees it.
pub(super) struct Slot {
    group: Arc<Group>,
    taken_at: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Group {
    fn taken_at(&self) -> MutexGuard<'_, Vec<Instant>> {
        // No code panics while it holds this lock.
        self.taken_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_stuck(&self) -> usize {
        let is_stuck = |start: &&Instant| start.elapsed() >= limits::COMMAND_STUCK_DELAY;
        self.taken_at().iter().filter(is_stuck).count()
    }
}

impl Slot {
    fn new(group: Arc<Group>, permit: OwnedSemaphorePermit) -> Self {
        let taken_at = Instant::now();
        group.taken_at().push(taken_at);
        Self {
            group,
            taken_at,
            _permit: permit,
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut all = self.group.taken_at();
        if let Some(index) = all.iter().position(|start| *start == self.taken_at) {
            all.swap_remove(index);
        }
    }
}

impl Slots {
    pub(super) fn new(per_namespace: usize) -> Self {
        Self {
            per_namespace,
            groups: PerNamespace::default(),
        }
    }

    fn group(&self, namespace: &str) -> Arc<Group> {
        self.groups.get_or_make(namespace, || Group {
            free: Arc::new(Semaphore::new(self.per_namespace)),
            taken_at: Mutex::default(),
        })
    }

    /// Takes a slot if one is free.
    pub(super) fn take(&self, namespace: &str) -> Option<Slot> {
        let group = self.group(namespace);
        let permit = Arc::clone(&group.free).try_acquire_owned().ok()?;
        Some(Slot::new(group, permit))
    }

    /// Waits for a slot, in the order of arrival. Returns `None` if none is free and half of them are stuck: those may never be free.
    pub(super) async fn wait(&self, namespace: &str) -> Option<Slot> {
        let group = self.group(namespace);
        let mut acquired = std::pin::pin!(Arc::clone(&group.free).acquire_owned());
        loop {
            if let Ok(permit) = tokio::time::timeout(limits::COMMAND_STUCK_CHECK_PERIOD, &mut acquired).await {
                return Some(Slot::new(group, permit.ok()?));
            }
            if 2 * group.count_stuck() >= self.per_namespace {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn a_namespace_waits_only_for_its_own_slots() {
        let slots = Slots::new(1);
        let first = slots.take("a").unwrap();
        assert!(slots.take("a").is_none());
        assert!(slots.take("b").is_some());
        let mut second = std::pin::pin!(slots.wait("a"));
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert!(second.await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_slots_end_the_wait() {
        let slots = Slots::new(2);
        let _stuck = [slots.take("a"), slots.take("a")];
        let start = Instant::now();
        assert!(slots.wait("a").await.is_none());
        assert!(start.elapsed() >= limits::COMMAND_STUCK_DELAY);
    }
}
