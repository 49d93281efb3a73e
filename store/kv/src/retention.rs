//! How much history the store keeps before it compacts.

use std::time::Duration;

use crate::limits;
use crate::space::DiskSpace;

/// Minimum history to keep. A revision may go only if both limits allow it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Minimum age of compacted changes.
    pub min_age: Duration,
    /// Number of latest revisions to keep.
    pub min_revisions: i64,
}

impl Retention {
    /// Shortens a history that would fill the disk. The minimum number of revisions gives way first, then the minimum age.
    pub fn fitted(mut self, history_bytes: u64, space: DiskSpace) -> Self {
        if is_crowded(history_bytes, limits::HISTORY_LARGE_FACTOR, space) {
            self.min_revisions = 0;
        }
        if is_crowded(history_bytes, limits::HISTORY_TOO_LARGE_FACTOR, space) {
            self.min_age = self.min_age.min(limits::HISTORY_SHORTENED_AGE);
        }
        self
    }

    /// Interval between compactions: short enough for the minimum age to be exact.
    pub fn look_period(self) -> Duration {
        (self.min_age / 2).clamp(limits::COMPACTION_PERIOD_MIN, limits::COMPACTION_PERIOD)
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            min_age: limits::HISTORY_MIN_AGE,
            min_revisions: limits::HISTORY_MIN_REVISIONS,
        }
    }
}

/// Returns true if the free space is less than `factor` times the history. Returns false for a disk that is low already,
/// because RocksDB needs room to remove data.
pub fn is_crowded(history_bytes: u64, factor: u64, space: DiskSpace) -> bool {
    // The free space is 0 until it is measured.
    (1..history_bytes.saturating_mul(factor)).contains(&space.free_bytes) && !space.low
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_age_is_looked_at_more_often() {
        let period = |age: Duration| {
            let retention = Retention {
                min_age: age,
                min_revisions: 0,
            };
            retention.look_period()
        };
        assert_eq!(Retention::default().look_period(), limits::COMPACTION_PERIOD);
        assert_eq!(period(limits::COMPACTION_PERIOD), limits::COMPACTION_PERIOD / 2);
        assert_eq!(period(Duration::ZERO), limits::COMPACTION_PERIOD_MIN);
    }
}
