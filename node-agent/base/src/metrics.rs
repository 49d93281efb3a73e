//! Counts what the agent does, for the metrics that dashboards ask of a kubelet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Upper bounds of the buckets, in seconds.
const BOUNDS: [f64; 14] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0,
];

/// Durations, sorted into buckets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    counts: [u64; BOUNDS.len()],
    /// Number of observations.
    pub count: u64,
    /// Sum of all observed durations.
    pub sum_seconds: f64,
}

impl Histogram {
    fn observe(&mut self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        self.count += 1;
        self.sum_seconds += seconds;
        if let Some(bucket) = BOUNDS.iter().position(|bound| seconds <= *bound) {
            self.counts[bucket] += 1;
        }
    }

    /// Returns each bound with the number of durations up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        let mut sum = 0;
        BOUNDS.into_iter().zip(self.counts).map(move |(bound, count)| {
            sum += count;
            (bound, sum)
        })
    }
}

/// All counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Counts {
    /// Lists of the runtime's containers.
    pub lists: Histogram,
    /// From the start of one list to that of the next.
    pub list_intervals: Histogram,
    last_list: Option<Instant>,
    /// From the first look at a pod until it runs.
    pub starts: Histogram,
    /// Operations on pods, by the kubelet's name.
    pub operations: BTreeMap<&'static str, Histogram>,
    /// Number of failed operations, by the kubelet's name.
    pub errors: BTreeMap<&'static str, u64>,
    /// Operations on all volumes of a pod, by the kubelet's name and by success.
    pub storage: BTreeMap<(&'static str, bool), Histogram>,
    /// Creations of pods' control groups.
    pub groups: Histogram,
    /// Evicted pods, by signal.
    pub evictions: BTreeMap<&'static str, u64>,
    /// Volumes of the node's pods.
    pub volumes_wanted: usize,
    /// Volumes of the pods whose volumes are all ready.
    pub volumes_ready: usize,
    /// Updates of the kernel's service table.
    pub service_syncs: Histogram,
    /// Failures of the service proxy.
    pub service_failures: u64,
}

/// The counts of one agent. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct OperationCounts(Arc<Mutex<Counts>>);

impl OperationCounts {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        // No code panics while it holds this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a list of the runtime's containers.
    pub fn listed(&self, began: Instant, duration: Duration) {
        let mut counts = self.counts();
        counts.lists.observe(duration);
        if let Some(last) = counts.last_list.replace(began) {
            counts.list_intervals.observe(began.saturating_duration_since(last));
        }
    }

    /// Notes the end of an operation on a pod's volumes.
    pub fn volumes_ended(&self, operation: &'static str, duration: Duration, succeeded: bool) {
        self.counts()
            .storage
            .entry((operation, succeeded))
            .or_default()
            .observe(duration);
    }

    /// Notes the number of volumes that the node's pods have, and of those that are ready.
    pub fn set_volumes(&self, wanted: usize, ready: usize) {
        let mut counts = self.counts();
        counts.volumes_wanted = wanted;
        counts.volumes_ready = ready;
    }

    /// Notes the creation of a pod's control group.
    pub fn group_made(&self, duration: Duration) {
        self.counts().groups.observe(duration);
    }

    /// Notes an eviction.
    pub fn evicted(&self, signal: &'static str) {
        *self.counts().evictions.entry(signal).or_default() += 1;
    }

    /// Notes that the kernel has the services' latest changes.
    pub fn services_synced(&self, duration: Duration) {
        self.counts().service_syncs.observe(duration);
    }

    /// Notes a failure of the service proxy.
    pub fn services_failed(&self) {
        self.counts().service_failures += 1;
    }

    /// Notes that a pod runs for the first time.
    pub fn started(&self, duration: Duration) {
        self.counts().starts.observe(duration);
    }

    /// Notes the end of an operation.
    pub fn ended(&self, operation: &'static str, duration: Duration, succeeded: bool) {
        let mut counts = self.counts();
        counts.operations.entry(operation).or_default().observe(duration);
        *counts.errors.entry(operation).or_default() += u64::from(!succeeded);
    }

    /// Returns the number of ended operations with a name, and of those that failed.
    pub fn of_operation(&self, operation: &str) -> (u64, u64) {
        let counts = self.counts();
        let ended = counts.operations.get(operation).map_or(0, |found| found.count);
        (ended, counts.errors.get(operation).copied().unwrap_or(0))
    }

    /// Returns a snapshot of the counts.
    pub fn read(&self) -> Counts {
        self.counts().clone()
    }
}
