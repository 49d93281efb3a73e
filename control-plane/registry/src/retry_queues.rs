//! Lets the clients that compete for one object repeat their changes one after the other.
//!
//! Without an order, each success makes all others decide and propose again, and some never win.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use bytes::Bytes;
use tokio::sync::{Mutex as FairMutex, OwnedMutexGuard};

/// Queues by the object's key in the store.
#[derive(Debug, Default)]
pub(super) struct RetryQueues(Mutex<BTreeMap<Bytes, Weak<FairMutex<()>>>>);

impl RetryQueues {
    /// Waits until all earlier callers with this key have dropped their guards.
    pub(super) async fn enter(&self, key: Bytes) -> OwnedMutexGuard<()> {
        self.queue(key).lock_owned().await
    }

    fn queue(&self, key: Bytes) -> Arc<FairMutex<()>> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::default();
        queues.insert(key, Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_writers_of_one_object_wait_and_empty_queues_are_removed() {
        let queues = RetryQueues::default();
        let enter = |key: &'static str| queues.enter(key.into()).now_or_never();
        let first = enter("a");
        assert!(first.is_some() && enter("a").is_none() && enter("b").is_some());
        drop(first);
        assert!(enter("a").is_some());
        assert_eq!(queues.0.lock().expect("not poisoned").len(), 1);
    }
}
