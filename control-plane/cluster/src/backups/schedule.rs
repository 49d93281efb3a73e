//! Default and limits of the schedule. Pure.

use std::time::Duration;

use trireme_base::limits::{BACKUP_LOG_PERIOD_MAX, BACKUP_PERIOD_MAX, BACKUP_PERIOD_MIN, BACKUPS_KEPT_MAX};
use trireme_proto::v1::BackupSchedule;

use super::{BackupProblem, ProblemKind};

/// Returns the schedule of a cluster whose administrators have set none.
pub(super) fn default_schedule() -> BackupSchedule {
    BackupSchedule {
        period_seconds: 6 * 3_600,
        log_period_seconds: 60,
        keep_log_seconds: 24 * 3_600,
        keep_last: 4,
        keep_hourly: 0,
        keep_daily: 7,
        keep_weekly: 4,
        bucket: None,
    }
}

/// Checks the times and counts of a schedule.
pub(super) fn check(schedule: &BackupSchedule) -> Result<(), BackupProblem> {
    let invalid = |cause: String, remedy: String| Err(BackupProblem::new(ProblemKind::Invalid, cause, remedy));
    let period = Duration::from_secs(schedule.period_seconds);
    if !period.is_zero() && !(BACKUP_PERIOD_MIN..=BACKUP_PERIOD_MAX).contains(&period) {
        let (least, most) = (BACKUP_PERIOD_MIN.as_secs(), BACKUP_PERIOD_MAX.as_secs() / 86_400);
        return invalid(
            format!("backups cannot be taken every {} s", period.as_secs()),
            format!("pass --every with {least}s to {most}d, or 0 for no backups"),
        );
    }
    if schedule.log_period_seconds > BACKUP_LOG_PERIOD_MAX.as_secs() {
        return invalid(
            format!("the log cannot be saved every {} s", schedule.log_period_seconds),
            format!("pass --log-every with at most {}s", BACKUP_LOG_PERIOD_MAX.as_secs()),
        );
    }
    let counts = [
        schedule.keep_last,
        schedule.keep_hourly,
        schedule.keep_daily,
        schedule.keep_weekly,
    ];
    let kept: u64 = counts.into_iter().map(u64::from).sum();
    if schedule.keep_last == 0 || kept > BACKUPS_KEPT_MAX as u64 {
        return invalid(
            format!("{kept} backups cannot be kept with --keep-last {}", schedule.keep_last),
            format!("keep the last one at least, and at most {BACKUPS_KEPT_MAX} in all"),
        );
    }
    Ok(())
}

/// Returns `longest`, or the period of the backups if that is shorter.
pub(super) fn at_most(schedule: &BackupSchedule, longest: Duration) -> Duration {
    match schedule.period_seconds {
        0 => longest,
        seconds => longest.min(Duration::from_secs(seconds)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_reached() {
        let (least, most) = (BACKUP_PERIOD_MIN.as_secs(), BACKUP_PERIOD_MAX.as_secs());
        let log = BACKUP_LOG_PERIOD_MAX.as_secs();
        let kept = u32::try_from(BACKUPS_KEPT_MAX).unwrap() - 11;
        for (period_seconds, log_period_seconds, keep_last, is_valid) in [
            (0, 0, 1, true),
            (least, log, kept, true),
            (most, 1, 1, true),
            (least - 1, 1, 1, false),
            (most + 1, 1, 1, false),
            (least, log + 1, 1, false),
            (least, 1, 0, false),
            (least, 1, kept + 1, false),
            (u64::MAX, u64::MAX, u32::MAX, false),
        ] {
            let schedule = BackupSchedule {
                period_seconds,
                log_period_seconds,
                keep_last,
                ..default_schedule()
            };
            assert_eq!(check(&schedule).is_ok(), is_valid, "{schedule:?}");
        }
    }
}
