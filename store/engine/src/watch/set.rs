//! Many watchers that share one reader, for a stream that multiplexes watches.
//!
//! Watchers that have caught up share one position and read each change once. Their ranges tell which of them get it.
//! Watchers that start in the past share a second position, which reads the history until it reaches the first one.
//! While the watched keys do not change, a set costs nothing. This module keeps invariant I3.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use trireme_kv::KvError;
use trireme_kv::shared_change::{EventEncoder, SharedChange};
use trireme_kv::watch_metrics::WatchMetrics;
use trireme_mvcc::history::event_bytes;
use trireme_mvcc::types::{Event, KeyRange, Revision};

use super::hub::{Hub, Subscriber, stopped};
use super::ranges::Ranges;
use super::window::Found;
use crate::engine::limits::{WATCH_ROUND_BYTES, WATCH_ROUND_EVENTS, WATCH_STEP_REVISIONS};

/// Set of watchers with at most two positions.
#[derive(Debug)]
pub struct WatchSet {
    hub: Arc<Hub>,
    subscriber: Subscriber,
    watchers: BTreeMap<u64, Watcher>,
    /// Position of watchers that have caught up or start at a future revision.
    present: Position,
    /// Position of watchers that have not caught up.
    late: Position,
    /// Everything up to the present has been read.
    idle: bool,
    /// The next step reads for the late watchers.
    late_turn: bool,
}

#[derive(Debug)]
struct Watcher {
    range: KeyRange,
    /// The watcher does not need changes before this revision.
    start: Revision,
    late: bool,
}

/// Position in the history and the watchers that share it.
#[derive(Debug, Default)]
struct Position {
    ranges: Ranges<()>,
    watchers: usize,
    /// Next revision to read.
    next: Revision,
}

/// Reference to one event of a shared change.
#[derive(Debug, Clone)]
pub struct EventRef {
    change: Arc<SharedChange>,
    place: u32,
}

/// Message for one watcher.
#[derive(Debug)]
pub enum Delivery {
    /// Events in order. A delivery has all events of a revision, or none.
    Events {
        /// Watcher id.
        id: u64,
        /// The events, in revision order.
        events: Vec<EventRef>,
        /// The watcher now has all changes up to this revision.
        progress: Revision,
    },
    /// The next revision of the watcher is compacted. The set has removed the watcher.
    Compacted {
        /// Watcher id.
        id: u64,
        /// Oldest available revision.
        oldest: Revision,
    },
}

impl EventRef {
    /// Returns the referenced event.
    pub fn event(&self) -> &Event {
        &self.change.events[self.place as usize]
    }

    /// Encodes the event. All watchers share the result.
    pub fn encoded<E: EventEncoder>(&self, with_previous: bool, metrics: &WatchMetrics) -> Bytes {
        self.change.encoded::<E>(self.place as usize, with_previous, metrics)
    }
}

impl WatchSet {
    /// Creates an empty set. Must be called within a tokio runtime.
    pub fn new(hub: &Arc<Hub>) -> Self {
        let present = Position {
            next: hub.applied_revision() + 1,
            ..Position::default()
        };
        Self {
            hub: Arc::clone(hub),
            subscriber: hub.subscribe(),
            watchers: BTreeMap::new(),
            present,
            late: Position::default(),
            idle: true,
            late_turn: false,
        }
    }

    /// Adds a watcher with a new `id` that starts at revision `start`, or after the present if `start` is 0. Returns
    /// the current revision.
    pub fn add(&mut self, id: u64, range: KeyRange, start: Revision) -> Revision {
        self.leave_idle();
        let revision = self.subscriber.add(&range, None);
        let mut start = if start == 0 { revision + 1 } else { start };
        if self.hub.skips_what_is_compacted() {
            start = start.max(self.hub.oldest());
        }
        let compacted = start < self.hub.oldest();
        if self.watchers.is_empty() {
            // The set has no other watcher, so one position is enough.
            self.present.next = if compacted {
                revision + 1
            } else {
                start.min(revision + 1)
            };
        }
        let late = start < self.present.next;
        if late {
            self.make_late(start);
        }
        let position = if late { &mut self.late } else { &mut self.present };
        position.join(&range, id);
        self.watchers.insert(id, Watcher { range, start, late });
        self.tell_position();
        revision
    }

    /// Removes a watcher. Returns whether it was there.
    pub fn remove(&mut self, id: u64) -> bool {
        let Some(Watcher { range, late, .. }) = self.watchers.remove(&id) else {
            return false;
        };
        let position = if late { &mut self.late } else { &mut self.present };
        position.leave(&range, id);
        self.subscriber.remove(&range, None);
        true
    }

    /// Revision up to which all watchers have all changes; `None` while one of them is behind or waits for a future
    /// revision.
    pub fn synced(&mut self) -> Option<Revision> {
        if !self.idle || self.late.watchers > 0 {
            return None;
        }
        self.pass_over();
        let revision = self.present.next - 1;
        let waits = self.watchers.values().any(|watcher| watcher.start > revision + 1);
        (!waits).then_some(revision)
    }

    /// Revision up to which the watchers that have caught up have all changes.
    pub fn reached(&mut self) -> Revision {
        if self.idle {
            self.pass_over();
        }
        self.present.next - 1
    }

    /// Returns true if a watcher has caught up with the present.
    pub fn has_caught_up(&self, id: u64) -> bool {
        self.idle
            && self
                .watchers
                .get(&id)
                .is_some_and(|watcher| !watcher.late && watcher.start <= self.present.next)
    }

    /// Returns true if the set has been notified of all changes up to `revision`.
    pub fn is_notified_up_to(&self, revision: Revision) -> bool {
        self.hub.notified_revision() >= revision
    }

    /// Waits until [`is_notified_up_to`](Self::is_notified_up_to).
    pub fn notified_up_to(&self, revision: Revision) -> impl Future<Output = ()> + Send + 'static {
        let mut notified = self.hub.notified_revision_updates();
        async move {
            // An error means that the hub has closed, which `deliver` reports.
            let _ = notified.wait_for(|notified| *notified >= revision).await;
        }
    }

    /// Waits for the next messages. Returns none if everything has just been delivered. Dropping the future loses
    /// nothing.
    ///
    /// # Errors
    /// [`KvError::Stopped`], final.
    pub async fn deliver(&mut self) -> Result<Vec<Delivery>, KvError> {
        loop {
            if self.hub.closed().is_cancelled() {
                return Err(stopped());
            }
            if self.idle {
                self.wait().await?;
            }
            // Alternates between the two positions. No step changes anything before its last wait.
            self.late_turn = !self.late_turn && self.late.watchers > 0;
            let deliveries = if self.late_turn {
                self.advance_late().await?
            } else {
                self.advance_present().await?
            };
            self.tell_position();
            if !deliveries.is_empty() || self.idle {
                return Ok(deliveries);
            }
            tokio::task::yield_now().await;
        }
    }

    async fn wait(&mut self) -> Result<(), KvError> {
        tokio::select! {
            biased;
            () = self.hub.closed().cancelled() => return Err(stopped()),
            () = self.subscriber.notify().notified() => {}
        }
        self.leave_idle();
        Ok(())
    }

    fn leave_idle(&mut self) {
        if self.idle {
            self.pass_over();
            self.idle = false;
            self.tell_position();
        }
    }

    /// Publishes the position, for the metric of watchers that are behind.
    fn tell_position(&self) {
        let next = match self.late.watchers {
            0 => self.present.next,
            _ => self.present.next.min(self.late.next),
        };
        self.subscriber.notify().set_position((!self.idle).then_some(next));
    }

    /// Skips changes that did not concern the idle set. If there was one that did, the set is no longer idle.
    fn pass_over(&mut self) {
        // This must be read first: it guarantees that changes up to here have notified the set.
        let notified_revision = self.hub.notified_revision();
        let since = self.subscriber.notify().take();
        self.present.next = self
            .present
            .next
            .max(since.unwrap_or(Revision::MAX).min(notified_revision + 1));
        if since.is_some() {
            self.idle = false;
        }
    }

    /// Moves the position of the late watchers back to `start`.
    fn make_late(&mut self, start: Revision) {
        let next = self.late.next;
        if self.late.watchers == 0 {
            self.late.next = start;
        } else if start < next {
            for watcher in self.watchers.values_mut().filter(|watcher| watcher.late) {
                watcher.start = watcher.start.max(next);
            }
            self.late.next = start;
        }
    }

    async fn advance_present(&mut self) -> Result<Vec<Delivery>, KvError> {
        let next = self.present.next;
        let (changes, behind) = match self.hub.changes_from(next, WATCH_STEP_REVISIONS) {
            Found::Nothing => {
                self.idle = self.late.watchers == 0;
                return Ok(Vec::new());
            }
            Found::Changes(changes) => (changes, None),
            Found::History(end) => {
                if next < self.hub.oldest() {
                    return Ok(self.lose_compacted(false));
                }
                let Some((changes, behind)) = self.read_history(false, end).await? else {
                    return Ok(Vec::new());
                };
                (changes, Some(behind))
            }
        };
        let (deliveries, next) = self.dispatch(false, &changes, behind);
        self.present.next = next;
        Ok(deliveries)
    }

    async fn advance_late(&mut self) -> Result<Vec<Delivery>, KvError> {
        if self.late.next < self.hub.oldest() {
            return Ok(self.lose_compacted(true));
        }
        let (changes, behind) = match self.hub.changes_from(self.late.next, WATCH_STEP_REVISIONS) {
            Found::Nothing => (Vec::new(), None),
            Found::Changes(changes) => (changes, None),
            Found::History(end) => {
                let Some((changes, behind)) = self.read_history(true, end).await? else {
                    return Ok(Vec::new());
                };
                (changes, Some(behind))
            }
        };
        let (deliveries, next) = self.dispatch(true, &changes, behind);
        self.late.next = next;
        if next >= self.present.next {
            self.unite();
        }
        Ok(deliveries)
    }

    /// Reads the history for all ranges of a position; `None` if it was compacted just now or there are no ranges.
    async fn read_history(
        &mut self,
        late: bool,
        end: Revision,
    ) -> Result<Option<(Vec<Arc<SharedChange>>, Revision)>, KvError> {
        let position = if late { &mut self.late } else { &mut self.present };
        let Some(covering_range) = position.ranges.covering_range() else {
            position.next = end + 1;
            return Ok(None);
        };
        let flow = self.subscriber.flow();
        match self
            .hub
            .history(flow, &covering_range, position.next, end, WATCH_ROUND_BYTES)
            .await
        {
            Ok(read) => Ok(Some(read)),
            // The next round finds the watchers that are affected.
            Err(KvError::Compacted { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Selects the events for each watcher. Returns the messages and the next revision to read.
    fn dispatch(
        &mut self,
        late: bool,
        changes: &[Arc<SharedChange>],
        behind: Option<Revision>,
    ) -> (Vec<Delivery>, Revision) {
        let position = if late { &mut self.late } else { &mut self.present };
        let watchers = &self.watchers;
        let mut next = position.next;
        let mut cut = false;
        let (mut bytes, mut told) = (0, 0);
        let mut found: BTreeMap<u64, Vec<EventRef>> = BTreeMap::new();
        for change in changes {
            // A round ends only between revisions (I3).
            if bytes >= WATCH_ROUND_BYTES || told >= WATCH_ROUND_EVENTS {
                cut = true;
                break;
            }
            for (place, event) in (0..).zip(&change.events) {
                let before = told;
                position.ranges.for_each_match(&event.kv.key, |group| {
                    for (id, ()) in group.owners() {
                        if watchers
                            .get(&id)
                            .is_some_and(|watcher| watcher.start <= change.revision)
                        {
                            told += 1;
                            found.entry(id).or_default().push(EventRef {
                                change: Arc::clone(change),
                                place,
                            });
                        }
                    }
                });
                if told > before {
                    bytes += event_bytes(event);
                }
            }
            next = change.revision + 1;
        }
        let next = if cut { next } else { behind.unwrap_or(next) };
        let deliveries = found.into_iter().map(|(id, events)| Delivery::Events {
            id,
            events,
            progress: next - 1,
        });
        (deliveries.collect(), next)
    }

    /// Removes the watchers of a position that need a compacted revision.
    fn lose_compacted(&mut self, late: bool) -> Vec<Delivery> {
        let oldest = self.hub.oldest();
        let position = if late { &mut self.late } else { &mut self.present };
        let next = position.next;
        if next >= oldest {
            return Vec::new();
        }
        position.next = oldest;
        if self.hub.skips_what_is_compacted() {
            return Vec::new();
        }
        let lost = self.watchers.iter();
        let lost = lost.filter(|(_, watcher)| watcher.late == late && watcher.start.max(next) < oldest);
        let lost: Vec<u64> = lost.map(|(id, _)| *id).collect();
        let tell = lost.into_iter().map(|id| {
            self.remove(id);
            Delivery::Compacted { id, oldest }
        });
        tell.collect()
    }

    /// Merges the late watchers into the present position.
    fn unite(&mut self) {
        let reached = self.late.next;
        let (late, present) = (&mut self.late, &mut self.present);
        for (id, watcher) in self.watchers.iter_mut().filter(|(_, watcher)| watcher.late) {
            late.leave(&watcher.range, *id);
            present.join(&watcher.range, *id);
            watcher.late = false;
            watcher.start = watcher.start.max(reached);
        }
    }
}

impl Position {
    fn join(&mut self, range: &KeyRange, id: u64) {
        self.ranges.add(range, id, ());
        self.watchers += 1;
    }

    fn leave(&mut self, range: &KeyRange, id: u64) {
        self.ranges.remove(range, id);
        self.watchers -= 1;
    }
}

impl Drop for WatchSet {
    fn drop(&mut self) {
        for watcher in self.watchers.values() {
            self.subscriber.remove(&watcher.range, None);
        }
    }
}
