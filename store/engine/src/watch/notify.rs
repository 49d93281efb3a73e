//! Wakes an idle watcher and remembers the first revision that concerns it.
//!
//! Changes before that revision did not touch the watcher's keys, so it skips them. A watcher of quiet keys thereby skips any
//! number of other changes.

use std::sync::atomic::{AtomicI64, Ordering};

use tokio::sync::Notify;
use trireme_mvcc::types::Revision;

/// Stands for "no revision".
const NO_REVISION: Revision = Revision::MAX;

/// Notification of one watcher.
#[derive(Debug)]
pub(super) struct WatchNotify {
    /// First revision since the last [`take`](Self::take) that concerns the watcher.
    since: AtomicI64,
    /// Next revision that the watcher reads; [`NO_REVISION`] while it is idle.
    position: AtomicI64,
    notify: Notify,
}

impl Default for WatchNotify {
    fn default() -> Self {
        Self {
            since: AtomicI64::new(NO_REVISION),
            position: AtomicI64::new(NO_REVISION),
            notify: Notify::new(),
        }
    }
}

impl WatchNotify {
    /// Tells the watcher that `revision` concerns it.
    pub(super) fn notify(&self, revision: Revision) {
        if self.since.fetch_min(revision, Ordering::AcqRel) > revision {
            self.notify.notify_one();
        }
    }

    /// Waits for a notification, or for one since the last wait. May wake up spuriously.
    pub(super) async fn notified(&self) {
        self.notify.notified().await;
    }

    /// Sets the next revision that the watcher reads; `None` once it is idle.
    pub(super) fn set_position(&self, position: Option<Revision>) {
        self.position.store(position.unwrap_or(NO_REVISION), Ordering::Relaxed);
    }

    /// Returns true if the watcher still has to read a change from before `first`.
    pub(super) fn is_behind(&self, first: Revision) -> bool {
        let position = self.position.load(Ordering::Relaxed);
        let next = if position == NO_REVISION {
            self.since.load(Ordering::Relaxed)
        } else {
            position
        };
        next < first
    }

    /// Returns and clears the first revision that concerns the watcher.
    pub(super) fn take(&self) -> Option<Revision> {
        Some(self.since.swap(NO_REVISION, Ordering::AcqRel)).filter(|since| *since != NO_REVISION)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn knows_who_is_behind() {
        let notify = WatchNotify::default();
        assert!(!notify.is_behind(Revision::MAX), "it has nothing to look at");
        notify.set_position(Some(7));
        assert!(!notify.is_behind(7) && notify.is_behind(8));
        notify.notify(5);
        assert!(!notify.is_behind(7), "it has passed that already");
        notify.take();
        notify.set_position(None);
        assert!(!notify.is_behind(8));
        notify.notify(9);
        assert!(!notify.is_behind(9) && notify.is_behind(10));
    }

    #[test]
    fn remembers_the_first_of_what_happened() {
        let notify = WatchNotify::default();
        assert_eq!(notify.take(), None);
        assert!(notify.notified().now_or_never().is_none());
        notify.notify(7);
        notify.notify(9);
        notify.notify(5);
        assert!(notify.notified().now_or_never().is_some());
        assert_eq!(notify.take(), Some(5));
        assert_eq!(notify.take(), None);
        notify.notify(11);
        assert!(notify.notified().now_or_never().is_some());
        assert_eq!(notify.take(), Some(11));
    }
}
