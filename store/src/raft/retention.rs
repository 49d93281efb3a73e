//! Retention of the history: what may be compacted. Pure.
//!
//! Every server records when it reached which revision, so a new leader knows the age of earlier revisions. Revisions
//! from before a server's start count from its start.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use trireme_engine::engine::StateUsage;
use trireme_kv::retention::{Retention, is_crowded};
use trireme_kv::space::DiskSpace;
use trireme_kv::{Revision, limits};

/// Returns true if the files must be merged to free the space of removed versions. RocksDB counts deletions, not their
/// size, so it can keep few large versions for long.
pub(crate) fn is_merge_due(used: &StateUsage, space: DiskSpace) -> bool {
    // A merge then writes no more than was removed since the last one.
    let is_worthwhile = used.removed_bytes > used.database_bytes / 2;
    let has_room = used.database_bytes < space.free_bytes;
    is_worthwhile && has_room && is_crowded(used.history_bytes(), limits::HISTORY_LARGE_FACTOR, space)
}

/// Returns the measured disk with the least room; a low one comes first. All servers keep the same history.
pub(crate) fn fullest_disk(disks: impl Iterator<Item = DiskSpace>) -> DiskSpace {
    let measured = disks.filter(|disk| disk.low || disk.free_bytes > 0);
    measured
        .min_by_key(|disk| (!disk.low, disk.free_bytes))
        .unwrap_or_default()
}

/// Samples of time and revision, as far back as the history.
#[derive(Debug, Default)]
pub struct HistoryClock {
    /// Ascending in both. A sample means that all changes up to the revision existed at that time.
    samples: VecDeque<(Instant, Revision)>,
}

impl HistoryClock {
    /// Records that the store is at `revision` and its history starts at `compacted`.
    pub(crate) fn note(&mut self, now: Instant, revision: Revision, compacted: Revision) {
        // Of two samples with the same revision, the earlier is more precise.
        if self.samples.back().is_none_or(|(_, last)| *last < revision) {
            self.samples.push_back((now, revision));
        }
        // The last sample before the start of the history tells when the history began.
        while self.samples.get(1).is_some_and(|(_, revision)| *revision <= compacted) {
            self.samples.pop_front();
        }
        if self.samples.len() > limits::HISTORY_SAMPLES_MAX {
            // With a long history, fewer samples are enough.
            let mut keep = false;
            self.samples.retain(|_| {
                keep = !keep;
                keep
            });
        }
    }

    /// Highest revision that may be compacted; `None` if there is none.
    pub(crate) fn expendable(&self, now: Instant, revision: Revision, retention: Retention) -> Option<Revision> {
        let young = |at: &Instant| now.saturating_duration_since(*at) < retention.min_age;
        let old = self.samples.iter().rev().find(|(at, _)| !young(at))?;
        let target = old.1.min(revision.saturating_sub(retention.min_revisions));
        (target > 0).then_some(target)
    }

    /// Age of the oldest change in the history, as far as this server knows.
    pub(crate) fn age(&self, now: Instant, revision: Revision, compacted: Revision) -> Duration {
        match self.samples.front() {
            Some((at, _)) if revision > compacted => now.saturating_duration_since(*at),
            Some(_) | None => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Records samples of minute and revision, and collects what may be compacted after each.
    fn check(retention: Retention, samples: &[(u32, Revision)], want: &[Option<Revision>]) {
        let start = Instant::now();
        let mut clock = HistoryClock::default();
        let got: Vec<_> = samples
            .iter()
            .map(|(minute, revision)| {
                let now = start + *minute * MINUTE;
                clock.note(now, *revision, 0);
                clock.expendable(now, *revision, retention)
            })
            .collect();
        assert_eq!(got, want, "{retention:?} {samples:?}");
    }

    fn keep(minutes: u32, min_revisions: i64) -> Retention {
        Retention {
            min_age: minutes * MINUTE,
            min_revisions,
        }
    }

    #[test]
    fn nothing_young_goes() {
        let default = Retention::default();
        check(default, &[(0, 1_000_000), (4, 2_000_000)], &[None, None]);
        check(
            default,
            &[(0, 1_000_000), (5, 2_000_000), (9, 3_000_000)],
            &[None, Some(1_000_000), Some(1_000_000)],
        );
        check(
            default,
            &[(0, 1_000_000), (5, 2_000_000), (10, 3_000_000)],
            &[None, Some(1_000_000), Some(2_000_000)],
        );
    }

    #[test]
    fn the_latest_revisions_stay_however_old() {
        let default = Retention::default();
        check(default, &[(0, 50_000), (600, 50_000)], &[None, None]);
        check(default, &[(0, 150_000), (600, 150_000)], &[None, Some(50_000)]);
    }

    #[test]
    fn a_large_history_goes_before_it_fills_the_disk() {
        for (free_bytes, low, young, old) in [
            (4_000, false, None, None),
            (3_999, false, None, Some(900)),
            (2_000, false, None, Some(900)),
            (1_999, false, Some(900), Some(900)),
            (1_999, true, None, None),
            (0, false, None, None),
        ] {
            let retention = Retention::default().fitted(1_000, DiskSpace { free_bytes, low });
            check(retention, &[(0, 900), (1, 900), (5, 900)], &[None, young, old]);
        }
        let fitted = |retention: Retention| retention.fitted(1_000, disk(1, false)).min_age;
        assert_eq!(fitted(Retention::default()), limits::HISTORY_SHORTENED_AGE);
        assert_eq!(fitted(keep(0, 0)), Duration::ZERO);
    }

    fn disk(free_bytes: u64, low: bool) -> DiskSpace {
        DiskSpace { free_bytes, low }
    }

    #[test]
    fn files_are_merged_if_the_space_is_needed_and_the_merge_fits() {
        for (removed_bytes, space, expected) in [
            (501, disk(2_000, false), true),
            (500, disk(2_000, false), false),
            (900, disk(4_000, false), false),
            (900, disk(1_000, false), false),
            (900, disk(2_000, true), false),
        ] {
            let used = StateUsage {
                database_bytes: 1_000,
                removed_bytes,
                ..StateUsage::default()
            };
            assert_eq!(is_merge_due(&used, space), expected, "{removed_bytes} {space:?}");
        }
    }

    #[test]
    fn the_fullest_measured_disk_counts() {
        let disks = [disk(0, false), disk(9, false), disk(5, false), disk(7, true)];
        let fullest = |count| fullest_disk(disks.into_iter().take(count));
        assert_eq!([1, 3, 4].map(fullest), [disks[0], disks[2], disks[3]]);
    }

    #[test]
    fn age_and_number_are_whatever_is_asked_for() {
        check(
            keep(1, 10),
            &[(0, 100), (1, 200), (2, 300)],
            &[None, Some(100), Some(200)],
        );
        check(
            keep(1, 150),
            &[(0, 100), (1, 200), (2, 300)],
            &[None, Some(50), Some(150)],
        );
        check(keep(60, 10), &[(0, 100), (30, 200), (59, 300)], &[None, None, None]);
        check(keep(60, 10), &[(0, 100), (60, 300)], &[None, Some(100)]);
        check(keep(1, 1_000), &[(0, 100), (60, 300)], &[None, None]);
        // Without any limits, everything up to the current revision may go.
        check(keep(0, 0), &[(0, 100), (1, 200)], &[Some(100), Some(200)]);
        check(keep(0, i64::MAX), &[(0, 100)], &[None]);
    }

    #[test]
    fn the_age_of_the_history_is_that_of_its_oldest_change() {
        let start = Instant::now();
        let at = |minute: u32| start + minute * MINUTE;
        let mut clock = HistoryClock::default();
        assert_eq!(clock.age(at(9), 5, 0), Duration::ZERO, "nothing is known");
        clock.note(at(0), 10, 0);
        clock.note(at(1), 10, 0);
        clock.note(at(2), 20, 0);
        clock.note(at(3), 30, 0);
        assert_eq!(clock.age(at(4), 30, 0), 4 * MINUTE);
        clock.note(at(4), 40, 20);
        assert_eq!(clock.age(at(5), 40, 20), 3 * MINUTE, "revision 21 came after minute 2");
        clock.note(at(5), 40, 25);
        assert_eq!(clock.age(at(5), 40, 25), 3 * MINUTE);
        clock.note(at(6), 40, 40);
        assert_eq!(clock.age(at(9), 40, 40), Duration::ZERO, "there is none");
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let start = Instant::now();
        let mut clock = HistoryClock::default();
        let samples = 3 * limits::HISTORY_SAMPLES_MAX as u32;
        for second in 0..samples {
            clock.note(start + Duration::from_secs(second.into()), second.into(), 0);
            assert!(clock.samples.len() <= limits::HISTORY_SAMPLES_MAX);
        }
        let end = start + Duration::from_secs(samples.into());
        assert_eq!(clock.age(end, samples.into(), 0), end - start, "the first is kept");
    }
}
