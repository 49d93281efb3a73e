//! Metrics of the work queue, by controller.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use trireme_kv::metrics::{Counter, Histogram, Kind, Page};

use super::{DURATION_BOUNDS_US, LeaderMetrics};
use crate::work_queue::{Completion, WorkItem, WorkQueue};

/// Metrics by the name of the controller.
#[derive(Debug, Default)]
pub(super) struct QueueMetrics(Mutex<BTreeMap<&'static str, Arc<ControllerMetrics>>>);

#[derive(Debug)]
struct ControllerMetrics {
    adds: Counter,
    retries: Counter,
    panics: Counter,
    depth: AtomicU64,
    waits: Histogram,
    reconciles: Histogram,
}

impl Default for ControllerMetrics {
    fn default() -> Self {
        Self {
            adds: Counter::default(),
            retries: Counter::default(),
            panics: Counter::default(),
            depth: AtomicU64::new(0),
            waits: Histogram::of_durations(DURATION_BOUNDS_US),
            reconciles: Histogram::of_durations(DURATION_BOUNDS_US),
        }
    }
}

impl QueueMetrics {
    pub(super) fn collect(&self, page: &mut Page) {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let each = || all.iter().map(|(name, metrics)| (*name, &**metrics));
        let adds = each().map(|(name, metrics)| (name, metrics.adds.get()));
        page.counts("workqueue_adds_total", "Keys that became due.", "name", adds);
        let retries = each().map(|(name, metrics)| (name, metrics.retries.get()));
        page.counts("workqueue_retries_total", "Reconciles that failed.", "name", retries);
        let panics = each().map(|(name, metrics)| (name, metrics.panics.get()));
        let help = "Reconciles that panicked.";
        page.counts("controller_runtime_reconcile_panics_total", help, "controller", panics);
        let depths = each().map(|(name, metrics)| (name, metrics.depth.load(Ordering::Relaxed) as f64));
        page.gauges("workqueue_depth", "Keys that are due.", "name", depths);
        let (mut waits, mut reconciles) = (Vec::new(), Vec::new());
        for (name, metrics) in each() {
            let labels = format!("name=\"{name}\"");
            waits.extend(metrics.waits.samples(&labels));
            reconciles.extend(metrics.reconciles.samples(&labels));
        }
        let help = "Time that a due key waited.";
        page.add("workqueue_queue_duration_seconds", Kind::Histogram, help, waits);
        let help = "Duration of a reconcile with its writes.";
        page.add("workqueue_work_duration_seconds", Kind::Histogram, help, reconciles);
    }
}

/// Follows one work queue, which has no clock of its own.
pub(crate) struct QueueObserver {
    /// Metrics by the index of the controller.
    controllers: Vec<Arc<ControllerMetrics>>,
    /// Time since which each due key waits, in the order of the queue.
    due_since: VecDeque<Instant>,
}

impl QueueObserver {
    /// Starts with an empty queue for the controllers with these names.
    pub(crate) fn new(metrics: &LeaderMetrics, names: impl Iterator<Item = &'static str>) -> Self {
        let mut all = metrics.queues.0.lock().unwrap_or_else(PoisonError::into_inner);
        for controller in all.values() {
            controller.depth.store(0, Ordering::Relaxed);
        }
        let names = names.map(|name| name.strip_suffix("-controller").unwrap_or(name));
        Self {
            controllers: names.map(|name| Arc::clone(all.entry(name).or_default())).collect(),
            due_since: VecDeque::new(),
        }
    }

    /// Counts the keys that became due since the last call. Must be called before a key is taken.
    pub(crate) fn note_due(&mut self, queue: &WorkQueue, now: Instant) {
        for item in queue.due_after(self.due_since.len()) {
            let metrics = &self.controllers[item.controller];
            metrics.adds.add(1);
            metrics.depth.fetch_add(1, Ordering::Relaxed);
            self.due_since.push_back(now);
        }
    }

    /// Counts the key that was taken from the queue.
    pub(crate) fn note_taken(&mut self, item: &WorkItem, now: Instant) {
        if let Some(since) = self.due_since.pop_front() {
            let metrics = &self.controllers[item.controller];
            metrics.depth.fetch_sub(1, Ordering::Relaxed);
            metrics.waits.observe_duration(now.saturating_duration_since(since));
        }
    }

    /// Counts a reconcile that has panicked and is retried.
    pub(crate) fn note_panic(&self, item: &WorkItem) {
        let metrics = &self.controllers[item.controller];
        metrics.panics.add(1);
        metrics.retries.add(1);
    }

    /// Counts a reconcile that has ended.
    pub(crate) fn note_done(&self, item: &WorkItem, completion: Completion, duration: Duration) {
        let metrics = &self.controllers[item.controller];
        metrics.reconciles.observe_duration(duration);
        if !matches!(completion, Completion::Written { .. }) {
            metrics.retries.add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::object::ObjectKey;

    use super::*;
    use crate::metrics::assert_lines;

    #[test]
    fn a_key_is_counted_once_and_a_new_leadership_starts_empty() {
        let (metrics, mut queue, start) = (LeaderMetrics::default(), WorkQueue::default(), Instant::now());
        let observe = || QueueObserver::new(&metrics, ["job-controller"].into_iter());
        let page = || {
            let mut page = Page::default();
            metrics.collect_controllers(&mut page);
            page
        };
        let mut observer = observe();
        for name in ["a", "b", "a"] {
            let key = ObjectKey::new("default", name);
            queue.touch(WorkItem { controller: 0, key });
            observer.note_due(&queue, start);
        }
        let item = queue.take().unwrap();
        observer.note_taken(&item, start + Duration::from_secs(3));
        observer.note_done(&item, Completion::Failed { revision: 0 }, Duration::ZERO);
        assert_lines(
            &page(),
            &[
                "workqueue_adds_total{name=\"job\"} 2",
                "workqueue_depth{name=\"job\"} 1",
                "workqueue_retries_total{name=\"job\"} 1",
                "workqueue_queue_duration_seconds_sum{name=\"job\"} 3",
            ],
        );
        observe();
        assert_lines(
            &page(),
            &[
                "workqueue_adds_total{name=\"job\"} 2",
                "workqueue_depth{name=\"job\"} 0",
            ],
        );
    }
}
