//! Metrics of the leader's loops, with the names of kube-scheduler and kube-controller-manager.
//!
//! They belong to the process, so counters go on when it leads again. All labels come from the program or from the scheduler's
//! profiles.

mod queues;
mod scheduling;
mod writes;

use trireme_kv::metrics::Page;

use self::{queues::QueueMetrics, scheduling::SchedulingMetrics, writes::WriteMetrics};
pub(super) use self::{
    queues::QueueObserver,
    scheduling::{PassSummary, SchedulingObserver},
    writes::TimedWrite,
};

/// Bucket bounds of durations in microseconds, from 0.1 ms to 30 min.
const DURATION_BOUNDS_US: &[u64] = &[
    100,
    1_000,
    4_000,
    16_000,
    64_000,
    256_000,
    1_000_000,
    4_000_000,
    16_000_000,
    60_000_000,
    300_000_000,
    1_800_000_000,
];

/// Metrics of the scheduler and the controllers.
#[derive(Debug, Default)]
pub struct LeaderMetrics {
    queues: QueueMetrics,
    scheduling: SchedulingMetrics,
    controller_writes: WriteMetrics,
    scheduler_writes: WriteMetrics,
}

impl LeaderMetrics {
    /// Adds the scheduler's metrics to a page.
    pub fn collect_scheduler(&self, page: &mut Page) {
        self.scheduling.collect(page);
        self.scheduler_writes.collect(page);
    }

    /// Adds the controllers' metrics to a page.
    pub fn collect_controllers(&self, page: &mut Page) {
        self.queues.collect(page);
        self.controller_writes.collect(page);
    }

    pub(super) fn observe_controller_writes(&self, writes: &[TimedWrite]) {
        self.controller_writes.observe(writes);
    }

    pub(super) fn observe_scheduler_writes(&self, writes: &[TimedWrite]) {
        self.scheduler_writes.observe(writes);
    }
}

#[cfg(test)]
fn assert_lines(page: &Page, lines: &[&str]) {
    let text = page.to_text();
    for line in lines {
        assert!(text.lines().any(|found| found == *line), "{line} is not in\n{text}");
    }
}
