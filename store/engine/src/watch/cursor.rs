//! A single watcher: a position in the history of a range.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use trireme_kv::shared_change::SharedChange;
use trireme_kv::topics::TopicFilter;
use trireme_kv::{KvError, WatchBatch, Watcher};
use trireme_mvcc::history::event_bytes;
use trireme_mvcc::types::{Event, KeyRange, Revision};

use super::hub::{Hub, Subscriber, stopped};
use super::window::Found;
use crate::engine::limits::{PROGRESS_PERIOD, WATCH_BATCH_BYTES, WATCH_STEP_REVISIONS};

/// Watcher of one range. Dropping a future of [`next`](Watcher::next) loses nothing.
#[derive(Debug)]
pub(super) struct Cursor {
    hub: Arc<Hub>,
    range: KeyRange,
    /// Topic that the reader needs; `None` for all events.
    filter: Option<TopicFilter>,
    /// Next revision to read.
    next: Revision,
    /// Last progress that was reported to the reader.
    told: Revision,
    subscriber: Subscriber,
    progress: watch::Receiver<Revision>,
}

impl Cursor {
    pub(super) fn new(
        hub: Arc<Hub>,
        range: KeyRange,
        filter: Option<TopicFilter>,
        start: Revision,
        subscriber: Subscriber,
        progress: watch::Receiver<Revision>,
    ) -> Self {
        Self {
            hub,
            range,
            filter,
            next: start,
            told: start - 1,
            subscriber,
            progress,
        }
    }

    /// Reads changes up to the present. Returns a batch if one of them is in the range.
    async fn advance(&mut self) -> Result<Step, KvError> {
        self.subscriber.notify().set_position(Some(self.next));
        let take = |changes: &mut dyn Iterator<Item = &Arc<SharedChange>>| self.take(changes);
        match self.hub.look_from(self.next, WATCH_STEP_REVISIONS, take) {
            Found::Nothing => Ok(Step::CaughtUp),
            Found::Changes(taken) => Ok(self.pass(taken)),
            Found::History(end) => {
                let (changes, behind) = self
                    .hub
                    .history(self.subscriber.flow(), &self.range, self.next, end, WATCH_BATCH_BYTES)
                    .await?;
                let mut taken = self.take(&mut changes.iter());
                if !taken.is_cut {
                    taken.next = behind;
                }
                Ok(self.pass(taken))
            }
        }
    }

    /// Selects the events for the reader.
    fn take(&self, changes: &mut dyn Iterator<Item = &Arc<SharedChange>>) -> Taken {
        let is_wanted = |change: &SharedChange, place: usize| {
            let filter = self.filter.as_ref();
            self.range.contains(&change.events[place].kv.key)
                && filter.is_none_or(|filter| filter.matches(change, place))
        };
        Taken::of(changes, is_wanted, self.next)
    }

    /// Moves behind the changes that were read.
    fn pass(&mut self, taken: Taken) -> Step {
        self.next = taken.next;
        if taken.events.is_empty() {
            return Step::Moved;
        }
        self.told = self.next - 1;
        self.subscriber.notify().set_position(Some(self.next));
        self.hub.metrics().sent.add(taken.events.len() as u64);
        Step::Batch(WatchBatch {
            events: taken.events,
            progress: self.told,
        })
    }

    /// Skips revisions that do not concern the reader. Everything before `next` has been read. If the watcher was
    /// notified, it skips to the revision in the notification, else to behind `notified_revision`, which the caller
    /// must read before this call.
    fn pass_over(&mut self, notified_revision: Revision) {
        let concerned = self.subscriber.notify().take();
        self.next = self.next.max(concerned.unwrap_or(notified_revision + 1));
    }

    /// Progress that was not reported yet; `None` if there is none.
    fn mark(&mut self) -> Option<WatchBatch> {
        let progress = self.next - 1;
        (progress > self.told).then(|| {
            self.told = progress;
            WatchBatch {
                events: Vec::new(),
                progress,
            }
        })
    }
}

/// Events selected from some changes.
struct Taken {
    events: Vec<Arc<Event>>,
    /// First revision that was not read.
    next: Revision,
    /// The batch was full before all changes were read.
    is_cut: bool,
}

impl Taken {
    fn of(
        changes: &mut dyn Iterator<Item = &Arc<SharedChange>>,
        is_wanted: impl Fn(&SharedChange, usize) -> bool,
        next: Revision,
    ) -> Self {
        let mut taken = Self {
            events: Vec::new(),
            next,
            is_cut: false,
        };
        let mut bytes = 0;
        for change in changes {
            // A batch ends only between revisions (I3).
            if bytes >= WATCH_BATCH_BYTES {
                taken.is_cut = true;
                break;
            }
            for (place, event) in change.events.iter().enumerate() {
                if is_wanted(change, place) {
                    bytes += event_bytes(event);
                    taken.events.push(Arc::clone(event));
                }
            }
            taken.next = change.revision + 1;
        }
        taken
    }
}

enum Step {
    Batch(WatchBatch),
    /// No events in the range, but more changes may follow.
    Moved,
    CaughtUp,
}

/// Reason for a wake-up.
enum Woken {
    Notified,
    ProgressDue,
    Closed,
}

#[async_trait]
impl Watcher for Cursor {
    async fn next(&mut self) -> Result<WatchBatch, KvError> {
        let mut due = false;
        loop {
            match self.advance().await? {
                Step::Batch(batch) => return Ok(batch),
                Step::Moved => {
                    tokio::task::yield_now().await;
                    continue;
                }
                // A hub that closes also notifies. It is not checked earlier because the check takes a lock that all
                // watchers share.
                Step::CaughtUp if self.hub.closed().is_cancelled() => return Err(stopped()),
                Step::CaughtUp => self.subscriber.notify().set_position(None),
            }
            if due && let Some(mark) = self.mark() {
                return Ok(mark);
            }
            // Progress that was skipped silently is reported after a while, even if nothing else happens.
            let untold = self.next - 1 > self.told;
            let woken = tokio::select! {
                biased;
                () = self.subscriber.notify().notified() => Woken::Notified,
                changed = self.progress.changed() => if changed.is_ok() { Woken::ProgressDue } else { Woken::Closed },
                () = tokio::time::sleep(PROGRESS_PERIOD), if untold => Woken::ProgressDue,
            };
            match woken {
                Woken::Notified => self.pass_over(0),
                Woken::ProgressDue => {
                    self.pass_over(self.hub.notified_revision());
                    due = true;
                }
                Woken::Closed => return Err(stopped()),
            }
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.subscriber.remove(&self.range, self.filter.as_ref());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use trireme_kv::WatchRequest;

    use super::*;
    use crate::engine::Engine;

    /// A notification may arrive between the two reads in `pass_over`.
    #[tokio::test]
    async fn no_notified_revision_is_skipped() {
        let hub = Hub::new(Arc::new(Engine::in_memory()));
        let request = WatchRequest {
            range: KeyRange::prefix("a/"),
            start_revision: 2,
        };
        let mut cursor = hub.cursor(request, None).unwrap();
        cursor.pass_over(4);
        assert_eq!(cursor.next, 5, "it was not notified");
        cursor.subscriber.notify().notify(7);
        cursor.subscriber.notify().notify(9);
        cursor.pass_over(9);
        assert_eq!(cursor.next, 7);
        cursor.subscriber.notify().notify(6);
        cursor.pass_over(0);
        assert_eq!(cursor.next, 7, "it never goes back");
    }
}
