//! Carries the world's changes to one loop. Each keeps a replaced object in memory, so the queue has a limit (I9).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::mpsc;
use trireme_world::Change;

/// A change with its share of the replaced bytes.
type Entry = (Arc<Change>, usize);

pub(crate) struct ChangeSender {
    entries: mpsc::UnboundedSender<Entry>,
    queued_bytes: Arc<AtomicUsize>,
}

/// Receiving end of a change queue.
pub struct ChangeReceiver {
    entries: mpsc::UnboundedReceiver<Entry>,
    queued_bytes: Arc<AtomicUsize>,
}

pub(super) fn channel() -> (ChangeSender, ChangeReceiver) {
    let ((sender, entries), queued_bytes) = (mpsc::unbounded_channel(), Arc::default());
    let sender = ChangeSender {
        entries: sender,
        queued_bytes: Arc::clone(&queued_bytes),
    };
    (sender, ChangeReceiver { entries, queued_bytes })
}

impl ChangeSender {
    /// Queues changes. Returns false if the receiver is gone or more than `max_bytes` behind; the sender must then be dropped.
    pub(super) fn send(&self, changes: &[Arc<Change>], replaced_bytes: usize, max_bytes: usize) -> bool {
        let share = replaced_bytes / changes.len().max(1);
        if self.queued_bytes.fetch_add(share * changes.len(), Ordering::Relaxed) > max_bytes {
            tracing::warn!(
                max_bytes,
                "a loop is too far behind the changes; it reads all objects again"
            );
            return false;
        }
        changes
            .iter()
            .all(|change| self.entries.send((change.clone(), share)).is_ok())
    }
}

impl ChangeReceiver {
    /// Returns true if changes were lost. The loop must subscribe again, and then read the whole world.
    pub fn has_lagged(&self) -> bool {
        self.entries.is_closed()
    }

    /// Waits for a change; `None` in place of the lost ones.
    pub async fn recv(&mut self) -> Option<Arc<Change>> {
        let entry = self.entries.recv().await?;
        Some(self.release(entry))
    }

    /// Takes the changes that are queued now.
    pub fn drain(&mut self) -> impl Iterator<Item = Arc<Change>> {
        (0..self.entries.len()).map_while(|_| {
            let entry = self.entries.try_recv().ok()?;
            Some(self.release(entry))
        })
    }

    fn release(&self, (change, bytes): Entry) -> Arc<Change> {
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        change
    }
}
