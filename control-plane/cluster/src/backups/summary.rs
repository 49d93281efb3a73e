//! Derives status, alarms and metrics of the backups from the servers' reports. Pure.

use trireme_base::limits::{BACKUP_STALE_GRACE_MS, BACKUP_STALE_PERIODS};
use trireme_kv::metrics::Page;
use trireme_proto::v1::{Alarm, BackupPlace, BackupStatus, KeptBackup};

use super::{millis, plan::is_past, records::Records, timestamp};

/// Kind of the alarm about the age of the last verified backup. It is not stored.
pub const BACKUP_STALE: &str = "BackupStale";
/// Kind of the alarm about a server's problem with backups. It is not stored.
pub const BACKUP_FAILED: &str = "BackupFailed";

impl Records {
    fn directories(&self) -> impl Iterator<Item = &BackupPlace> {
        self.reports.iter().filter_map(|report| report.directory.as_ref())
    }

    /// Returns the time of the newest backup that counts; 0 if there is none.
    fn newest_ms<'p>(&self, places: impl Iterator<Item = &'p BackupPlace>, counts: fn(&KeptBackup) -> bool) -> i64 {
        let backups = places.flat_map(|place| &place.backups).filter(|backup| counts(backup));
        let times = backups.map(|backup| backup.taken_at_ms);
        times.filter(|time| is_past(*time, self.now_ms)).max().unwrap_or(0)
    }

    fn last_ms(&self) -> i64 {
        self.newest_ms(self.directories(), |_| true)
    }

    fn last_verified_ms(&self) -> i64 {
        self.newest_ms(self.directories(), |backup| backup.verified)
    }

    /// Returns the age of a backup. Without one, the time since this server started counts.
    fn age_ms(&self, time_ms: i64) -> i64 {
        match time_ms {
            0 => millis(self.uptime.as_secs()),
            _ => (self.now_ms - time_ms).max(0),
        }
    }

    fn is_stale(&self) -> bool {
        let allowed_ms = millis(self.schedule.period_seconds).saturating_mul(BACKUP_STALE_PERIODS);
        let is_new = (self.now_ms - self.changed_at_ms).abs() <= allowed_ms.min(BACKUP_STALE_GRACE_MS);
        allowed_ms > 0 && !is_new && self.age_ms(self.last_verified_ms()) > allowed_ms
    }

    /// Returns the summary for the cluster's status.
    pub fn status(&self) -> BackupStatus {
        let bucket = self.schedule.bucket.as_ref().map(|bucket| bucket.url.clone());
        // A report can still describe an earlier bucket.
        let buckets = self.reports.iter().filter_map(|report| report.bucket.as_ref());
        let buckets = buckets.filter(|place| bucket.as_ref() == Some(&place.location));
        let last_sent_ms = self.newest_ms(buckets, |_| true);
        let ends = self.directories().map(|place| place.restorable_until_ms);
        BackupStatus {
            last_backup_at_seconds: self.last_ms() / 1_000,
            last_verified_at_seconds: self.last_verified_ms() / 1_000,
            last_sent_at_seconds: last_sent_ms / 1_000,
            restorable_until_seconds: ends.fold(self.last_ms(), i64::max) / 1_000,
            period_seconds: self.schedule.period_seconds,
            bucket: bucket.unwrap_or_default(),
        }
    }

    /// Returns the alarms. Each ends with its cause.
    pub fn alarms(&self) -> Vec<Alarm> {
        let stale = self.is_stale().then(|| Alarm {
            kind: BACKUP_STALE.to_owned(),
            cause: match self.last_verified_ms() {
                0 => "there is no verified backup".to_owned(),
                time => format!("the last verified backup is of {}", timestamp(time - time % 1_000)),
            },
            remedy: "`trireme cluster backup now` takes one, or tells why it cannot".to_owned(),
            ..Alarm::default()
        });
        let failures = self.reports.iter().flat_map(|report| {
            report.problems.iter().map(move |problem| Alarm {
                kind: BACKUP_FAILED.to_owned(),
                member_id: report.server_id,
                member: report.server.clone(),
                cause: problem.cause.clone(),
                remedy: problem.remedy.clone(),
            })
        });
        stale.into_iter().chain(failures).collect()
    }

    /// Adds the metrics. All servers show the same backups.
    pub fn collect(&self, page: &mut Page) {
        let problems: usize = self.reports.iter().map(|report| report.problems.len()).sum();
        for (name, help, value) in [
            (
                "trireme_backup_age_seconds",
                "Age of the newest backup; without one, the time since this server started.",
                self.age_ms(self.last_ms()) as f64 / 1e3,
            ),
            (
                "trireme_backup_verified_age_seconds",
                "Age of the newest verified backup; without one, the time since this server started.",
                self.age_ms(self.last_verified_ms()) as f64 / 1e3,
            ),
            (
                "trireme_backup_period_seconds",
                "Time between two scheduled backups; 0 if they are turned off.",
                self.schedule.period_seconds as f64,
            ),
            (
                "trireme_backup_stale",
                "1 while the alarm BackupStale is raised.",
                f64::from(u8::from(self.is_stale())),
            ),
            (
                "trireme_backup_problems",
                "Problems that servers have with backups, such as a full disk or an unreachable bucket.",
                problems as f64,
            ),
        ] {
            page.gauge(name, help, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trireme_proto::v1::{BackupBucket, BackupReport};

    use super::*;
    use crate::backups::schedule::default_schedule;

    const HOUR_MS: i64 = 3_600_000;
    const NOW_MS: i64 = 500_000 * HOUR_MS;

    /// Returns records with backups of these ages in hours, and whether each is verified.
    fn records(backups: &[(i64, bool)]) -> Records {
        let kept = |(hours, verified): &(i64, bool)| KeptBackup {
            taken_at_ms: NOW_MS - hours * HOUR_MS,
            verified: *verified,
            ..KeptBackup::default()
        };
        let directory = BackupPlace {
            backups: backups.iter().map(kept).collect(),
            ..BackupPlace::default()
        };
        let report = BackupReport {
            directory: Some(directory),
            ..BackupReport::default()
        };
        Records {
            schedule: default_schedule(),
            reports: vec![report],
            now_ms: NOW_MS,
            ..Records::default()
        }
    }

    #[test]
    fn backups_are_stale_after_two_periods_without_a_verified_one() {
        assert!(records(&[(12, true)]).alarms().is_empty());
        let mut stale = records(&[(13, true), (1, false), (-100, true)]);
        assert_eq!(stale.alarms()[0].kind, BACKUP_STALE);
        let status = stale.status();
        assert_eq!(
            status.last_backup_at_seconds - status.last_verified_at_seconds,
            12 * 3_600
        );
        let mut page = Page::default();
        stale.collect(&mut page);
        assert_eq!(page.value("trireme_backup_stale"), Some(1.0));
        assert_eq!(page.value("trireme_backup_age_seconds"), Some(3_600.0));

        stale.changed_at_ms = NOW_MS - BACKUP_STALE_GRACE_MS;
        assert!(!stale.is_stale(), "a new schedule has had no time yet");
        stale.changed_at_ms -= 1;
        assert!(stale.is_stale());
        stale.schedule.period_seconds = 0;
        assert!(!stale.is_stale());
    }

    #[test]
    fn backups_in_an_earlier_bucket_do_not_count_as_sent() {
        let mut sent = records(&[(0, true)]);
        let place = sent.reports[0].directory.take().unwrap();
        sent.reports[0].bucket = Some(BackupPlace {
            location: "s3://old".to_owned(),
            ..place
        });
        for (url, seconds) in [("s3://old", NOW_MS / 1_000), ("s3://new", 0)] {
            sent.schedule.bucket = Some(BackupBucket {
                url: url.to_owned(),
                ..BackupBucket::default()
            });
            assert_eq!(sent.status().last_sent_at_seconds, seconds);
        }
    }

    #[test]
    fn a_new_cluster_has_no_alarm() {
        let mut new = records(&[]);
        assert!(!new.is_stale());
        new.uptime = Duration::from_secs(13 * 3_600);
        assert_eq!(new.alarms()[0].cause, "there is no verified backup");
    }
}
