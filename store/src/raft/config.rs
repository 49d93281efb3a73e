//! Configuration of a store, and its translation for openraft.

use std::path::{Path, PathBuf};

use openraft::{Config, ConfigError, SnapshotPolicy};
use trireme_engine::faults::Faults;
use trireme_kv::limits;
use trireme_kv::retention::Retention;
use trireme_kv::space::DiskSpaceLimits;

use super::types::MemberNode;

/// Configuration of a store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Data directory. It is created if absent, and belongs to one server only.
    pub data_dir: PathBuf,
    /// Cluster id. A directory of another cluster is rejected.
    pub cluster_id: String,
    /// Raft id of this server, as allocated by the leader; 1 for the first server.
    pub server_id: u64,
    /// Name and addresses of this server.
    pub node: MemberNode,
    /// Timers.
    pub timings: Timings,
    /// Sizes.
    pub sizes: Sizes,
    /// Thresholds for free disk space.
    pub space: DiskSpaceLimits,
    /// Retention of the history.
    pub retention: Retention,
    /// Planted bug, if any.
    #[cfg(any(debug_assertions, feature = "faults"))]
    pub planted: Option<trireme_engine::faults::Planted>,
}

impl StoreConfig {
    /// Creates a configuration with the defaults of [`trireme_kv::limits`].
    pub fn new(data_dir: impl Into<PathBuf>, cluster_id: impl Into<String>, server_id: u64, node: MemberNode) -> Self {
        Self {
            data_dir: data_dir.into(),
            cluster_id: cluster_id.into(),
            server_id,
            node,
            timings: Timings::default(),
            sizes: Sizes::default(),
            space: DiskSpaceLimits::default(),
            retention: Retention::default(),
            #[cfg(any(debug_assertions, feature = "faults"))]
            planted: None,
        }
    }

    /// Returns the faults to inject. Empty in builds without fault injection.
    pub fn faults(&self) -> Faults {
        Faults {
            #[cfg(any(debug_assertions, feature = "faults"))]
            planted: self.planted,
        }
    }

    pub(crate) fn log_dir(&self) -> PathBuf {
        log_dir(&self.data_dir)
    }

    pub(crate) fn state_dir(&self) -> PathBuf {
        state_dir(&self.data_dir)
    }

    pub(crate) fn snapshots_dir(&self) -> PathBuf {
        snapshots_dir(&self.data_dir)
    }

    /// Configuration of openraft.
    ///
    /// A follower of openraft waits for the leader's lease, which is as long as its longest election timeout, and then
    /// for its election timeout. To keep the total between our two timeouts, its longest timeout is half of ours.
    pub(crate) fn raft_config(&self) -> Result<Config, ConfigError> {
        let Timings {
            heartbeat_period_ms,
            election_timeout_min_ms,
            election_timeout_max_ms,
        } = self.timings;
        let lease_ms = election_timeout_max_ms / 2;
        let timeout_min_ms = election_timeout_min_ms
            .saturating_sub(lease_ms)
            .max(heartbeat_period_ms + heartbeat_period_ms / 2);
        let sizes = &self.sizes;
        Config {
            cluster_name: self.cluster_id.clone(),
            heartbeat_interval: heartbeat_period_ms,
            election_timeout_min: timeout_min_ms,
            election_timeout_max: lease_ms,
            enable_pre_vote: Some(true),
            // A restarted leader must be elected again, because its state may lag behind its log.
            enable_leader_restore: Some(false),
            allow_log_reversion: Some(false),
            // Otherwise an old leader that reaches one server could keep a connected majority from electing a new one.
            quorum_loss_probe_interval: Some(4 * lease_ms),
            install_snapshot_timeout: millis(limits::SNAPSHOT_TIMEOUT),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(sizes.snapshot_log_entries),
            max_in_snapshot_log_to_keep: sizes.log_keep_entries,
            replication_lag_threshold: sizes.snapshot_lag_entries,
            purge_batch_size: sizes.log_purge_batch_entries,
            max_payload_entries: limits::APPEND_BATCH_ENTRIES,
            backoff: "20ms, 50ms, 100ms, 200ms, ...400ms".into(),
            ..Config::default()
        }
        .validate()
    }
}

/// Directory of the log.
pub(crate) fn log_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("raft-log")
}

/// Directory of the state.
pub(crate) fn state_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("state")
}

/// Directory for received snapshots until they are installed.
pub(crate) fn snapshots_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("snapshots")
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("our durations are short")
}

/// Timers of consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Heartbeat period in milliseconds.
    pub heartbeat_period_ms: u64,
    /// Shortest time without a heartbeat after which a server starts an election, in milliseconds.
    pub election_timeout_min_ms: u64,
    /// Longest such time, in milliseconds. More than three heartbeat periods.
    pub election_timeout_max_ms: u64,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat_period_ms: limits::HEARTBEAT_PERIOD_MS,
            election_timeout_min_ms: limits::ELECTION_TIMEOUT_MIN_MS,
            election_timeout_max_ms: limits::ELECTION_TIMEOUT_MAX_MS,
        }
    }
}

/// Sizes that tests reduce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizes {
    /// Size of the cache of the newest log entries in bytes.
    pub log_tail_cache_bytes: usize,
    /// Number of new log entries after which a snapshot is taken.
    pub snapshot_log_entries: u64,
    /// Log entries kept behind the snapshot.
    pub log_keep_entries: u64,
    /// A follower that lags by more entries gets a snapshot. More than `log_keep_entries`.
    pub snapshot_lag_entries: u64,
    /// Minimum number of log entries in one purge.
    pub log_purge_batch_entries: u64,
    /// Size of the log in bytes at which it is purged.
    pub log_max_bytes: u64,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            log_tail_cache_bytes: limits::LOG_TAIL_CACHE_BYTES,
            snapshot_log_entries: limits::SNAPSHOT_LOG_ENTRIES,
            log_keep_entries: limits::LOG_KEEP_ENTRIES,
            snapshot_lag_entries: limits::SNAPSHOT_LAG_ENTRIES,
            log_purge_batch_entries: limits::LOG_PURGE_BATCH_ENTRIES,
            log_max_bytes: limits::LOG_MAX_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_silence_before_an_election_lies_between_the_two_timeouts() {
        let mut config = StoreConfig::new("/nowhere", "c", 1, MemberNode::default());
        for (min, max) in [(500, 1_000), (2_000, 4_000), (1_000, 10_000)] {
            config.timings = Timings {
                heartbeat_period_ms: 100,
                election_timeout_min_ms: min,
                election_timeout_max_ms: max,
            };
            let raft = config.raft_config().unwrap();
            let lease = raft.election_timeout_max;
            assert!(lease + raft.election_timeout_min >= min, "{min}..{max}");
            assert!(lease + raft.election_timeout_max <= max, "{min}..{max}");
            assert_eq!(raft.enable_pre_vote, Some(true));
            assert_eq!(raft.enable_leader_restore, Some(false));
        }
        config.timings.heartbeat_period_ms = 6_000;
        assert!(config.raft_config().is_err());
    }
}
