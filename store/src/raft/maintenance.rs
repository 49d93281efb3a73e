//! Background maintenance of a replica: compacts the history, flushes the state, purges the log.
//!
//! `retention` decides what to compact. Every server tracks the age of the history, but only the leader proposes
//! compactions.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use trireme_engine::blocking;
use trireme_engine::engine::StateUsage;
use trireme_kv::limits;
use trireme_kv::retention::Retention;
use trireme_mvcc::command::Command;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::release::UNSUPPORTED_VERSION;

use super::node::Node;
use super::outgoing::LogStatus;
use super::retention::is_merge_due;
use crate::quarantine::{self, Gate};

/// Interval between removals of compacted versions and checks for a flush.
const MAINTENANCE_PERIOD: Duration = Duration::from_secs(1);
/// Longest interval between flushes while the state changes. It bounds the replay after a crash.
const FLUSH_PERIOD: Duration = Duration::from_secs(60);
/// Time to wait for a requested snapshot.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(60);

/// Task that maintains the replica.
pub(crate) struct MaintenanceTask {
    node: Arc<Node>,
    flushed_at: Instant,
    bytes_at_snapshot: u64,
    index_at_snapshot: u64,
    /// True while the history is kept for less than its minimum age.
    is_shortened: bool,
}

impl MaintenanceTask {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            flushed_at: Instant::now(),
            bytes_at_snapshot: 0,
            index_at_snapshot: 0,
            is_shortened: false,
        }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut compaction = tokio::time::interval(self.node.config.retention.look_period());
        let mut upkeep = tokio::time::interval(MAINTENANCE_PERIOD);
        for interval in [&mut compaction, &mut upkeep] {
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        let mut log_size = tokio::time::interval(limits::LOG_SIZE_CHECK_PERIOD);
        log_size.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let engine = self.node.engine.clone();
        let mut failed = std::pin::pin!(engine.failed());
        // The future must not be polled again after it is done.
        let mut broken = false;
        loop {
            let work = async {
                tokio::select! {
                    biased;
                    what = &mut failed, if !broken => {
                        broken = true;
                        storage_failed(&self.node.gate, &what);
                    }
                    _ = compaction.tick() => {
                        let retention = self.fit_retention().await;
                        self.compact_history(retention).await;
                    }
                    _ = upkeep.tick() => {
                        self.compact_shortened_history().await;
                        self.maintain_state().await;
                        self.purge_older_version().await;
                    }
                    _ = log_size.tick() => self.purge_large_log().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = work => {}
            }
        }
    }

    /// Returns the retention that the disks of all servers allow.
    async fn fit_retention(&mut self) -> Retention {
        let node = &self.node;
        let replaced = *node.retention.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = replaced.unwrap_or(node.config.retention);
        let space = *node.fullest_disk.borrow();
        // Followers and simulated servers know no free space.
        let history_bytes = match space.free_bytes {
            0 => 0,
            _ => state_usage(node).await.history_bytes(),
        };
        let fitted = wanted.fitted(history_bytes, space);
        let is_shortened = fitted.min_age < wanted.min_age;
        if is_shortened && !self.is_shortened {
            tracing::warn!(
                history_bytes,
                free_bytes = space.free_bytes,
                "the history would fill a disk; compacting changes that are younger than history-min-age"
            );
        }
        self.is_shortened = is_shortened;
        fitted
    }

    /// Compacts a history that would fill a disk. It cannot wait for the next regular compaction.
    async fn compact_shortened_history(&mut self) {
        let retention = self.fit_retention().await;
        if self.is_shortened {
            self.compact_history(retention).await;
        }
    }

    async fn compact_history(&self, retention: Retention) {
        let node = &self.node;
        let (revision, compacted) = (node.engine.revision(), node.engine.compacted_revision());
        let expendable = {
            let mut clock = node.history.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            clock.note(now, revision, compacted);
            clock.expendable(now, revision, retention)
        };
        let leads = node.views.leadership.borrow().is_some();
        let Some(target) = expendable.filter(|target| leads && *target > compacted) else {
            return;
        };
        match self.node.propose(Command::Compact { revision: target }.encode()).await {
            Ok(Outcome::Compacted) => tracing::debug!(revision = target, "compacted the history"),
            Ok(Outcome::Refused(refusal)) => tracing::debug!(%refusal, "the compaction was not necessary"),
            Ok(reply) => tracing::warn!(?reply, "unexpected reply to a compaction"),
            // The next round tries again.
            Err(error) => tracing::debug!(%error, "cannot compact the history now; the next round tries again"),
        }
    }

    async fn maintain_state(&mut self) {
        let engine = self.node.engine.clone();
        let flush = self.flushed_at.elapsed() >= FLUSH_PERIOD && engine.unflushed_bytes() > 0;
        if let Err(error) = engine.remove_compacted().await {
            storage_failed(&self.node.gate, &quarantine::error_chain(&error));
        }
        let tidied = blocking::run(move || if flush { engine.flush() } else { Ok(()) });
        match tidied.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => storage_failed(&self.node.gate, &quarantine::error_chain(&error)),
            Err(error) => tracing::warn!(%error, "the maintenance of the state was interrupted"),
        }
        if flush {
            self.flushed_at = Instant::now();
        }
    }

    /// Purges the log by its size. openraft counts only entries, which may be few and large.
    async fn purge_large_log(&mut self) {
        let node = &self.node;
        let bytes = node.log.counters().read().bytes;
        if node.holds_log(bytes) || bytes - self.bytes_at_snapshot < node.config.sizes.log_max_bytes {
            return;
        }
        self.bytes_at_snapshot = bytes;
        let index = node.applied_index();
        // Entries that backups still need stay for one more round, so the log is at most twice as large.
        let archived = node.archived_index.load(Ordering::Relaxed);
        let purged = index.min(archived.max(self.index_at_snapshot));
        self.index_at_snapshot = index;
        self.purge(index, purged).await;
    }

    /// Flushes the state and purges the log after a change of the cluster version. The next release does not support the older
    /// version, so neither a restart nor a new server may need its entries.
    async fn purge_older_version(&self) {
        let node = &self.node;
        let index = node.engine.cluster_version().since_index;
        let is_due =
            index > 0 && (node.log.first_index()..=node.archived_index.load(Ordering::Relaxed)).contains(&index);
        if is_due && !node.holds_log(node.log.counters().read().bytes) {
            self.purge(index, index).await;
        }
    }

    /// Takes a snapshot that includes `index`, and purges the log up to `purged`.
    async fn purge(&self, index: u64, purged: u64) {
        let node = &self.node;
        let reached = async {
            node.raft
                .trigger()
                .snapshot()
                .await
                .map_err(|error| error.to_string())?;
            node.raft
                .wait(Some(SNAPSHOT_WAIT))
                .metrics(
                    |metrics| metrics.snapshot.is_some_and(|id| id.index >= index),
                    "a snapshot before the purge",
                )
                .await
                .map_err(|error| error.to_string())?;
            node.raft
                .trigger()
                .purge_log(purged)
                .await
                .map_err(|error| error.to_string())
        };
        if let Err(error) = reached.await {
            tracing::warn!(error, "cannot purge the log yet");
        }
    }
}

/// Task that frees the space of removed versions when this server's disk needs it. A merge can take minutes, so it does not
/// run in [`MaintenanceTask`].
pub(crate) async fn reclaim_space(node: Arc<Node>, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(MAINTENANCE_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let round = async {
            ticks.tick().await;
            let space = *node.space.borrow();
            let used = state_usage(&node).await;
            if is_merge_due(&used, space) {
                let engine = node.engine.clone();
                // This fails only if the runtime ends.
                let _ = blocking::run(move || engine.merge_data()).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = round => {}
        }
    }
}

/// Returns the disk usage of the state; zeros after an error of the storage, which another component handles.
async fn state_usage(node: &Node) -> StateUsage {
    let engine = node.engine.clone();
    let used = blocking::run(move || engine.state_usage().ok()).await;
    used.ok().flatten().unwrap_or_default()
}

impl Node {
    /// Age of the oldest change in the history, as far as this server knows.
    pub(crate) fn history_age(&self, now: Instant) -> Duration {
        let clock = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        clock.age(now, self.engine.revision(), self.engine.compacted_revision())
    }

    /// Returns true if the log must be kept for a server that is receiving a snapshot.
    fn holds_log(&self, log_bytes: u64) -> bool {
        let Some(outgoing) = self.outgoing.upgrade() else {
            return false;
        };
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().map(|replication| {
            let matched = replication.iter();
            matched.map(|(id, log_id)| (*id, log_id.map_or(0, |log_id| log_id.index)))
        });
        let matched: Option<BTreeMap<u64, u64>> = matched.map(Iterator::collect);
        let status = LogStatus {
            matched: matched.as_ref(),
            last_index: metrics.last_log_index.unwrap_or(0),
            log_bytes,
            log_bytes_max: self.config.sizes.log_max_bytes,
        };
        outgoing.review(status, Instant::now());
        outgoing.holds_log()
    }
}

/// Handles an error of the state's storage. Damaged data leads to quarantine. After any other error the process ends,
/// because the content of the disk is unknown and a retry could hide it (D4).
pub(crate) fn storage_failed(gate: &Gate, error: &str) {
    if quarantine::is_damage(error) {
        gate.close(error);
        return;
    }
    if let Some(start) = error.find(UNSUPPORTED_VERSION) {
        eprintln!("trireme: this server stops: {}", &error[start..]);
        // `exit` would destroy the globals of RocksDB while its threads run.
        std::process::abort();
    }
    tracing::error!(
        error,
        "the state's storage failed; this process ends because its disk cannot be trusted"
    );
    eprintln!("trireme: the state's storage failed: {error}; this process ends because its disk cannot be trusted");
    std::process::abort();
}
