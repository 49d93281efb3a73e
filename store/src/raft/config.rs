//! Configuration of a store, and its translation for openraft.

use std::path::{Path, PathBuf};
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy, StepDownPolicy};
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

    /// Configuration of openraft. Its timers are off; see [`election`](super::election).
    pub(crate) fn raft_config(&self) -> Result<Config, ConfigError> {
        let sizes = &self.sizes;
        Config {
            cluster_name: self.cluster_id.clone(),
            enable_tick: false,
            removed_leader_step_down: StepDownPolicy::Never,
            // These still bound RPCs, so they exceed all of our own timeouts.
            heartbeat_interval: 60_000,
            election_timeout_min: 61_000,
            election_timeout_max: 62_000,
            // A restarted leader must be elected again, because its state may lag behind its log.
            enable_leader_restore: Some(false),
            allow_log_reversion: Some(false),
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

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("our durations are short")
}

/// Timers of consensus on fast hardware. Measured round-trip and fsync times extend the election timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Heartbeat period in milliseconds.
    pub heartbeat_period_ms: u64,
    /// Shortest time without a heartbeat after which a server starts an election, in milliseconds.
    pub election_timeout_min_ms: u64,
    /// Longest such time, in milliseconds.
    pub election_timeout_max_ms: u64,
}

impl Timings {
    /// Completes the given timers, in milliseconds. The others keep the proportions of the defaults.
    ///
    /// # Errors
    /// A message if the timers contradict each other, or exceed an hour.
    pub fn with_overrides(heartbeat: Option<u64>, min: Option<u64>, max: Option<u64>) -> Result<Self, String> {
        let (default_min, default_max) = (limits::ELECTION_TIMEOUT_MIN_MS, limits::ELECTION_TIMEOUT_MAX_MS);
        let periods = default_min / limits::HEARTBEAT_PERIOD_MS;
        let min = min
            .or(max.map(|max| max.saturating_mul(default_min) / default_max))
            .or(heartbeat.map(|period| period.saturating_mul(periods)))
            .unwrap_or(default_min);
        let max = max.unwrap_or(min.saturating_mul(default_max) / default_min);
        let heartbeat = heartbeat.unwrap_or(limits::HEARTBEAT_PERIOD_MS.min(min / periods));
        if heartbeat == 0 || heartbeat > min / 2 || min >= max || max > 3_600_000 {
            return Err(format!(
                "a heartbeat period of {heartbeat} ms and election timeouts of {min} to {max} ms do not work: the period \
                 must be positive, the minimum at least two periods, and the maximum above it and at most an hour"
            ));
        }
        Ok(Self {
            heartbeat_period_ms: heartbeat,
            election_timeout_min_ms: min,
            election_timeout_max_ms: max,
        })
    }

    pub(crate) fn heartbeat_period(self) -> Duration {
        Duration::from_millis(self.heartbeat_period_ms)
    }

    pub(crate) fn election_timeout_min(self) -> Duration {
        Duration::from_millis(self.election_timeout_min_ms)
    }

    pub(crate) fn election_timeout_spread(self) -> Duration {
        Duration::from_millis(
            self.election_timeout_max_ms
                .saturating_sub(self.election_timeout_min_ms),
        )
    }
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
    fn one_override_is_enough() {
        for (heartbeat, min, max, expected) in [
            (None, None, None, Some((100, 700, 850))),
            (Some(200), None, None, Some((200, 1_400, 1_700))),
            (None, Some(7_000), None, Some((100, 7_000, 8_500))),
            (None, None, Some(425), Some((50, 350, 425))),
            (Some(300), Some(1_200), Some(2_100), Some((300, 1_200, 2_100))),
            (Some(0), None, None, None),
            (Some(600), Some(700), None, None),
            (None, Some(900), Some(800), None),
            (Some(u64::MAX), None, None, None),
        ] {
            let timings = Timings::with_overrides(heartbeat, min, max).ok();
            let found = timings.map(|t| {
                (
                    t.heartbeat_period_ms,
                    t.election_timeout_min_ms,
                    t.election_timeout_max_ms,
                )
            });
            assert_eq!(found, expected);
        }
    }
}
