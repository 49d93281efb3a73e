//! Work queue of the controllers: due, running and parked keys. Pure.
//!
//! A key is never reconciled twice at the same time, is not lost if it changes during a reconcile, and is parked until
//! the world contains its last write (invariant I8).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use trireme_base::limits::{DEAD_KEYS_KEPT, DUE_KEYS_MAX, RECONCILE_RETRY_INITIAL_MS, RECONCILE_RETRY_MAX_MS};
use trireme_kinds::object::ObjectKey;

/// A key of one controller.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WorkItem {
    /// Index in the list of controllers.
    pub(super) controller: usize,
    pub(super) key: ObjectKey,
}

/// Result of a reconcile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Completion {
    /// All writes succeeded. The key is parked until the world reaches this revision; 0 if nothing was written.
    Written {
        /// The highest revision written.
        revision: i64,
    },
    /// A write failed. If others succeeded, the key is retried once the world contains them; else with backoff.
    Failed {
        /// The highest revision written before the failure; 0 if nothing was.
        revision: i64,
    },
    /// A write was refused for its content, and probably will be again. The key is retried with backoff, even if other
    /// writes succeeded.
    Refused {
        /// The highest revision written, by the reconcile or to report the refusal; 0 if nothing was.
        revision: i64,
    },
}

/// A key that waits for its own writes.
#[derive(Debug, Clone, Copy)]
struct Parked {
    /// The revision that the world must reach.
    revision: i64,
    /// True if the key then waits for its backoff, too.
    refused: bool,
}

/// Queue of the keys of all controllers.
#[derive(Debug, Default)]
pub(crate) struct WorkQueue {
    /// Due keys, in the order in which they became due or were postponed. A key that changes all the time delays no other.
    due: VecDeque<WorkItem>,
    /// The keys in `due`.
    is_due: BTreeSet<WorkItem>,
    in_flight: BTreeSet<WorkItem>,
    /// Keys that changed while in flight or parked. They become due afterwards.
    touched: BTreeSet<WorkItem>,
    /// Keys that wait until the world reaches a revision.
    parked: BTreeMap<WorkItem, Parked>,
    timers: BTreeSet<(Instant, WorkItem)>,
    /// The timer of each key. There is at most one, because every reconcile can set another.
    timer_of: BTreeMap<WorkItem, Instant>,
    failures: BTreeMap<WorkItem, u32>,
    /// Number of keys at the last [`WorkQueue::resync`].
    live_keys: usize,
}

impl WorkQueue {
    /// Queues a key that may have changed.
    pub(super) fn touch(&mut self, item: WorkItem) {
        if self.in_flight.contains(&item) || self.parked.contains_key(&item) {
            self.touched.insert(item);
        } else {
            self.make_due(item);
        }
    }

    /// Queues a key at the time `at`, which replaces an earlier timer.
    pub(super) fn touch_at(&mut self, item: WorkItem, at: Instant) {
        if let Some(before) = self.timer_of.insert(item.clone(), at) {
            self.timers.remove(&(before, item.clone()));
        }
        self.timers.insert((at, item));
    }

    fn make_due(&mut self, item: WorkItem) {
        if self.is_due.insert(item.clone()) {
            self.due.push_back(item);
        }
    }

    /// Returns true if the queue needs a [`resync`](Self::resync). Keys of deleted objects can arrive faster than they are taken (I9).
    pub(super) fn is_overgrown(&self) -> bool {
        self.due.len() > DUE_KEYS_MAX + 2 * self.live_keys
    }

    /// Queues all keys. Drops and returns the other due keys of namespaces that have many. Few stay, because some deletions have
    /// effects that no later pass finds.
    pub(super) fn resync(&mut self, all: BTreeSet<WorkItem>) -> VecDeque<WorkItem> {
        let mut others: BTreeMap<&str, usize> = BTreeMap::new();
        for item in self.is_due.difference(&all) {
            *others.entry(&item.key.namespace).or_default() += 1;
        }
        let stays = |item: &WorkItem| all.contains(item) || others[item.key.namespace.as_str()] <= DEAD_KEYS_KEPT;
        let (kept, dead): (VecDeque<_>, _) = self.due.drain(..).partition(stays);
        (self.live_keys, self.due) = (all.len().max(kept.len()), kept);
        for item in &dead {
            self.is_due.remove(item);
            self.failures.remove(item);
        }
        for item in all {
            self.touch(item);
        }
        dead
    }

    /// Moves the due keys of a namespace behind all others.
    pub(super) fn postpone(&mut self, namespace: &str) {
        let (own, others): (Vec<WorkItem>, Vec<WorkItem>) =
            self.due.drain(..).partition(|item| item.key.namespace == namespace);
        self.due.extend(others.into_iter().chain(own));
    }

    /// Returns the due keys in their order, without the first `count`.
    pub(super) fn due_after(&self, count: usize) -> impl Iterator<Item = &WorkItem> {
        self.due.range(count.min(self.due.len())..)
    }

    /// Takes the next key. It is in flight until [`WorkQueue::complete`].
    pub(super) fn take(&mut self) -> Option<WorkItem> {
        let item = self.due.pop_front()?;
        self.is_due.remove(&item);
        self.in_flight.insert(item.clone());
        Some(item)
    }

    /// Ends the work on a key.
    pub(super) fn complete(&mut self, item: WorkItem, completion: Completion, world_revision: i64, now: Instant) {
        self.in_flight.remove(&item);
        match completion {
            Completion::Written { revision } => {
                self.failures.remove(&item);
                if revision > world_revision {
                    self.park(item, revision, false);
                } else if revision > 0 || self.touched.contains(&item) {
                    self.touched.remove(&item);
                    self.make_due(item);
                }
            }
            Completion::Failed { revision } if revision > world_revision => self.park(item, revision, false),
            Completion::Refused { revision } if revision > world_revision => self.park(item, revision, true),
            Completion::Failed { .. } | Completion::Refused { .. } => self.retry(item, now),
        }
    }

    fn park(&mut self, item: WorkItem, revision: i64, refused: bool) {
        self.parked.insert(item, Parked { revision, refused });
    }

    /// Queues a key after its backoff, or at its timer if that is earlier.
    fn retry(&mut self, item: WorkItem, now: Instant) {
        self.touched.remove(&item);
        let failures = self.failures.entry(item.clone()).or_default();
        let delay = retry_delay(*failures);
        *failures = failures.saturating_add(1);
        let retry_at = now + delay;
        let set_before = self.timer_of.get(&item).copied();
        self.touch_at(item, set_before.map_or(retry_at, |at| at.min(retry_at)));
    }

    /// Continues with parked keys whose revision the world has reached: their own writes are changes, too.
    pub(super) fn world_reached(&mut self, revision: i64, now: Instant) {
        let visible: Vec<(WorkItem, Parked)> = self
            .parked
            .iter()
            .filter(|(_, parked)| parked.revision <= revision)
            .map(|(item, parked)| (item.clone(), *parked))
            .collect();
        for (item, parked) in visible {
            self.parked.remove(&item);
            if parked.refused {
                self.retry(item, now);
            } else {
                self.touched.remove(&item);
                self.make_due(item);
            }
        }
    }

    /// Fires all timers up to `now`.
    pub(super) fn fire_timers(&mut self, now: Instant) {
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            if let Some((_, item)) = self.timers.pop_first() {
                self.timer_of.remove(&item);
                self.touch(item);
            }
        }
    }

    /// Returns the time of the next timer.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns true if a key waits for a revision.
    pub(super) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Returns the number of keys in flight.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }
}

fn retry_delay(failures: u32) -> Duration {
    let factor = 1_u64 << failures.min(16);
    Duration::from_millis((RECONCILE_RETRY_INITIAL_MS * factor).min(RECONCILE_RETRY_MAX_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(name: &str) -> WorkItem {
        WorkItem {
            controller: 0,
            key: ObjectKey::new("default", name),
        }
    }

    #[test]
    fn the_keys_of_a_postponed_namespace_come_last_in_their_order() {
        let other = WorkItem {
            controller: 0,
            key: ObjectKey::new("other", "c"),
        };
        let mut queue = WorkQueue::default();
        for due in [item("b"), item("a"), other.clone()] {
            queue.touch(due);
        }
        queue.postpone("default");
        let taken: Vec<WorkItem> = std::iter::from_fn(|| queue.take()).collect();
        assert_eq!(taken, [other, item("b"), item("a")]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_waits_until_the_world_shows_its_own_write() {
        let mut queue = WorkQueue::default();
        queue.touch(item("a"));
        let taken = queue.take().unwrap();
        queue.touch(item("a"));
        assert_eq!(queue.take(), None, "in flight, so not a second time");
        queue.complete(taken, Completion::Written { revision: 10 }, 9, Instant::now());
        assert_eq!(queue.take(), None, "its write is not visible yet");
        queue.world_reached(9, Instant::now());
        assert_eq!(queue.take(), None);
        queue.world_reached(10, Instant::now());
        assert_eq!(queue.take(), Some(item("a")));
    }

    #[tokio::test(start_paused = true)]
    async fn half_of_the_writes_must_be_visible_before_the_rest_is_tried() {
        let mut queue = WorkQueue::default();
        queue.touch(item("a"));
        let taken = queue.take().unwrap();
        queue.complete(taken, Completion::Failed { revision: 7 }, 5, Instant::now());
        assert_eq!((queue.take(), queue.next_timer()), (None, None));
        queue.world_reached(7, Instant::now());
        assert_eq!(queue.take(), Some(item("a")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_write_is_not_repeated_at_once() {
        let mut queue = WorkQueue::default();
        queue.touch(item("a"));
        let taken = queue.take().unwrap();
        queue.complete(taken, Completion::Refused { revision: 7 }, 5, Instant::now());
        // The event about the refusal, or a condition, is a change of the object.
        queue.touch(item("a"));
        queue.world_reached(7, Instant::now());
        assert_eq!(queue.take(), None);
        let at = queue.next_timer().unwrap();
        assert_eq!(at - Instant::now(), Duration::from_millis(RECONCILE_RETRY_INITIAL_MS));
        queue.fire_timers(at);
        assert_eq!(queue.take(), Some(item("a")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_touch_while_in_flight_is_not_lost() {
        let mut queue = WorkQueue::default();
        queue.touch(item("a"));
        let taken = queue.take().unwrap();
        queue.touch(item("a"));
        queue.complete(taken, Completion::Written { revision: 0 }, 5, Instant::now());
        assert_eq!(queue.take(), Some(item("a")));
        queue.complete(item("a"), Completion::Written { revision: 0 }, 5, Instant::now());
        assert_eq!(queue.take(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_has_one_timer_however_often_it_is_set() {
        let mut queue = WorkQueue::default();
        let start = Instant::now();
        let period = Duration::from_secs(300);
        for second in 0..100 {
            queue.touch_at(item("quota"), start + Duration::from_secs(second) + period);
        }
        let mut reconciles = 0;
        while let Some(at) = queue.next_timer().filter(|at| *at < start + period * 4) {
            queue.fire_timers(at);
            let taken = queue.take().unwrap();
            queue.touch_at(taken.clone(), at + period);
            queue.complete(taken, Completion::Written { revision: 0 }, 0, at);
            reconciles += 1;
        }
        assert_eq!(reconciles, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_that_changes_all_the_time_holds_up_no_others() {
        let mut queue = WorkQueue::default();
        queue.touch(item("busy"));
        queue.touch(item("quiet"));
        let busy = queue.take().unwrap();
        queue.complete(busy, Completion::Written { revision: 1 }, 1, Instant::now());
        assert_eq!(queue.take(), Some(item("quiet")));
        assert_eq!(queue.take(), Some(item("busy")));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_tried_again_later_each_time_up_to_a_bound() {
        let mut queue = WorkQueue::default();
        let start = Instant::now();
        queue.touch(item("a"));
        let mut delays = Vec::new();
        for _ in 0..12 {
            let taken = queue.take().unwrap();
            queue.complete(taken, Completion::Failed { revision: 0 }, 0, start);
            let at = queue.next_timer().unwrap();
            delays.push(at - start);
            queue.fire_timers(at);
        }
        assert_eq!(delays[0], Duration::from_millis(RECONCILE_RETRY_INITIAL_MS));
        assert_eq!(delays[1], delays[0] * 2);
        assert_eq!(*delays.last().unwrap(), Duration::from_millis(RECONCILE_RETRY_MAX_MS));
    }

    #[test]
    fn an_overgrown_queue_keeps_only_live_keys() {
        let mut queue = WorkQueue::default();
        (0..DUE_KEYS_MAX).for_each(|number| queue.touch(item(&number.to_string())));
        assert!(!queue.is_overgrown());
        queue.touch(item("old"));
        assert!(queue.is_overgrown());
        assert_eq!(queue.resync([item("new"), item("old")].into()).len(), DUE_KEYS_MAX);
        queue.touch(item("0"));
        assert!(queue.resync(BTreeSet::new()).is_empty(), "few keys stay");
        let taken: Vec<WorkItem> = std::iter::from_fn(|| queue.take()).collect();
        assert_eq!(taken, ["old", "new", "0"].map(item));
    }
}
