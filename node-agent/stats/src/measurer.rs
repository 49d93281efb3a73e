//! Runs measurements that can block for ever, because their path can be on a network share or a FUSE mount that does not respond.
//!
//! A blocked thread cannot be cancelled. So each key has at most one thread, and callers wait for it only until its deadline.
//! The threads are not from tokio's blocking pool: the starts of pods need that pool, and the agent's exit waits for it.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use trireme_node_base::limits;

/// A measurement whose result no caller has taken yet.
#[derive(Clone, Debug)]
struct Started<V> {
    deadline: Instant,
    /// Time of the end, and the result.
    result: watch::Receiver<Option<(Instant, V)>>,
}

impl<V> Started<V> {
    fn is_outdated(&self) -> bool {
        let ended_at = self.result.borrow().as_ref().map(|(at, _)| *at);
        ended_at.is_some_and(|at| at.elapsed() >= limits::LATE_MEASUREMENT_AGE_MAX)
    }
}

/// Runs at most one measurement for each key. Clones share the measurements.
#[derive(Clone, Debug, Default)]
pub struct Measurer<K, V>(Arc<Mutex<BTreeMap<K, Started<V>>>>);

impl<K: Clone + Ord, V: Clone + Send + Sync + 'static> Measurer<K, V> {
    /// Runs the jobs in their own threads, one after the other while they are fast. Leaves out each that takes longer than `patience`:
    /// a later call gets its result.
    pub async fn measure<F>(&self, jobs: Vec<(K, F)>, patience: Duration) -> BTreeMap<K, V>
    where
        F: FnOnce() -> V + Send + 'static,
    {
        self.started().retain(|_, started| !started.is_outdated());
        let mut results = BTreeMap::new();
        let mut waiting = FuturesUnordered::new();
        for (key, job) in jobs {
            waiting.push(self.measure_one(key, job, patience));
            if let Ok(Some(result)) = timeout(limits::MEASUREMENT_HEAD_START, waiting.next()).await {
                results.extend(result);
            }
        }
        while let Some(result) = waiting.next().await {
            results.extend(result);
        }
        results
    }

    async fn measure_one<F>(&self, key: K, job: F, patience: Duration) -> Option<(K, V)>
    where
        F: FnOnce() -> V + Send + 'static,
    {
        let Started { deadline, mut result } = self.start(key.clone(), job, patience);
        let has_failed = matches!(timeout_at(deadline, result.wait_for(Option::is_some)).await, Ok(Err(_)));
        let ended = result.borrow().clone();
        if ended.is_some() || has_failed {
            let mut started = self.started();
            // Another caller can have taken the result and started the next measurement.
            if started
                .get(&key)
                .is_some_and(|found| found.result.same_channel(&result))
            {
                started.remove(&key);
            }
        }
        ended.map(|(_, value)| (key, value))
    }

    /// Starts the job, unless the key has a measurement.
    fn start(&self, key: K, job: impl FnOnce() -> V + Send + 'static, patience: Duration) -> Started<V> {
        let start = || {
            let (sender, result) = watch::channel(None);
            let spawned = std::thread::Builder::new().name("measurer".to_owned()).spawn(move || {
                let value = job();
                sender.send_replace(Some((Instant::now(), value)));
            });
            if let Err(error) = spawned {
                tracing::warn!(%error, "cannot start a thread for a measurement");
            }
            let deadline = Instant::now() + patience;
            Started { deadline, result }
        };
        self.started().entry(key).or_insert_with(start).clone()
    }

    fn started(&self) -> MutexGuard<'_, BTreeMap<K, Started<V>>> {
        // A panic cannot leave an entry half written.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    const LONG: Duration = Duration::from_secs(3_600);

    fn jobs(keys: &[u8], value: u8) -> Vec<(u8, impl FnOnce() -> u8 + Send + use<>)> {
        keys.iter().map(|key| (*key, move || value)).collect()
    }

    /// Starts a measurement of the key 0 that blocks until it gets its result.
    async fn block(measurer: &Measurer<u8, u8>) -> mpsc::Sender<u8> {
        let (sender, receiver) = mpsc::channel();
        let blocked = vec![(0, move || receiver.recv().unwrap_or(0))];
        assert!(measurer.measure(blocked, Duration::ZERO).await.is_empty());
        sender
    }

    async fn unblock(measurer: &Measurer<u8, u8>, sender: &mpsc::Sender<u8>) {
        let mut result = measurer.started()[&0].result.clone();
        sender.send(7).unwrap();
        assert!(result.wait_for(Option::is_some).await.is_ok());
    }

    #[tokio::test]
    async fn a_blocked_measurement_keeps_one_thread_and_delays_no_other() {
        let measurer = Measurer::default();
        let sender = block(&measurer).await;
        for value in 1..4 {
            let found = measurer.measure(jobs(&[0, 1], value), LONG).await;
            assert_eq!(found, BTreeMap::from([(1, value)]));
        }
        unblock(&measurer, &sender).await;
        assert_eq!(measurer.measure(jobs(&[0], 8), LONG).await[&0], 7);
        assert_eq!(measurer.measure(jobs(&[0], 8), LONG).await[&0], 8);
    }

    #[test]
    fn a_blocked_measurement_does_not_delay_the_exit() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        let measurer = Measurer::default();
        let sender = runtime.block_on(block(&measurer));
        drop(runtime);
        sender.send(7).unwrap();
    }

    #[tokio::test]
    async fn an_old_result_is_dropped() {
        let measurer = Measurer::default();
        let sender = block(&measurer).await;
        unblock(&measurer, &sender).await;
        tokio::time::pause();
        tokio::time::advance(limits::LATE_MEASUREMENT_AGE_MAX).await;
        tokio::time::resume();
        assert_eq!(measurer.measure(jobs(&[0], 8), LONG).await[&0], 8);
    }
}
