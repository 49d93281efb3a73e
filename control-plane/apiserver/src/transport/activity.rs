//! Counts the open requests of a connection, to close idle connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Counters of a connection's requests.
#[derive(Debug, Clone, Default)]
pub(super) struct Activity(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// An open request. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Open(Arc<Counts>);

impl Activity {
    /// Counts a new request.
    pub(super) fn begin(&self) -> Open {
        self.0.begun.fetch_add(1, Ordering::Relaxed);
        Open(self.0.clone())
    }

    /// Returns the number of open requests.
    pub(super) fn open(&self) -> u64 {
        // In this order, a request that ends meanwhile is not counted.
        let begun = self.0.begun.load(Ordering::Relaxed);
        begun.saturating_sub(self.0.ended.load(Ordering::Acquire))
    }

    /// Returns after a time without requests: `first` from now on, `idle` once there was a request. It can take up to
    /// twice as long.
    pub(super) async fn ceases(&self, first: Duration, idle: Duration) {
        let (mut before, mut patience) = (0, first);
        loop {
            tokio::time::sleep(patience).await;
            let ended = self.0.ended.load(Ordering::Acquire);
            let begun = self.0.begun.load(Ordering::Acquire);
            if begun == ended && begun == before {
                return;
            }
            (before, patience) = (begun, idle);
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Release);
    }
}
