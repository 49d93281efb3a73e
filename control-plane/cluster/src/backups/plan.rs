//! Decides when a server takes a backup, and which files it deletes, sends and restores. Pure.
//!
//! Unless a function says otherwise, all `files` belong to one cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use trireme_base::limits::{BACKUP_CLOCK_SKEW_MS, BACKUP_COPIES, BACKUP_STAGGER_MAX, BACKUPS_KEPT_MAX};
use trireme_proto::v1::{BackupPlace, BackupReport, BackupSchedule, KeptBackup};
use trireme_store::Member;

use super::{
    file::{Content, KeptFile},
    millis,
};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// 1970 began on a Thursday, and weeks begin on Monday.
const WEEK_OFFSET_MS: i64 = 3 * DAY_MS;
/// Log periods without a new segment in the bucket after which another server sends its own.
const TAKEOVER_LOG_PERIODS: i64 = 3;
/// Maximum number of backups in a report: those that the retention counts, an unverified one, and two for the log.
const LISTED_BACKUPS_MAX: usize = BACKUPS_KEPT_MAX + 3;

/// Returns true for a time that is not in the future. Backups from a wrong clock must not prevent new ones.
pub(super) fn is_past(time_ms: i64, now_ms: i64) -> bool {
    time_ms <= now_ms.saturating_add(BACKUP_CLOCK_SKEW_MS)
}

/// Returns the begin of the period that contains a time. Periods count from midnight in UTC.
fn period_begin(schedule: &BackupSchedule, time_ms: i64) -> i64 {
    time_ms - time_ms.rem_euclid(millis(schedule.period_seconds).max(1))
}

/// Returns true if a server lacks a backup of this period, and too few others have one. A backup that an administrator
/// requests begins a new period.
pub(super) fn is_due(schedule: &BackupSchedule, own: &BackupReport, all: &[BackupReport], now_ms: i64) -> bool {
    let requests = all.iter().map(|report| report.requested_at_ms);
    let requested = requests.filter(|time| is_past(*time, now_ms)).max().unwrap_or(0);
    let since = period_begin(schedule, now_ms).max(requested);
    let has_one = |report: &BackupReport| {
        let mut backups = report.directory.iter().flat_map(|place| &place.backups);
        backups.any(|backup| backup.verified && backup.taken_at_ms >= since && is_past(backup.taken_at_ms, now_ms))
    };
    let others = all.iter().filter(|report| report.server_id != own.server_id);
    schedule.period_seconds > 0 && !has_one(own) && others.filter(|report| has_one(report)).count() < BACKUP_COPIES
}

/// Returns the time for which a server lets others go first: followers by id, then the leader. `None` for a learner.
pub(super) fn turn(schedule: &BackupSchedule, members: &[Member], own: u64, leader: Option<u64>) -> Option<Duration> {
    let mut voters: Vec<u64> = members.iter().filter(|m| m.voter).map(|member| member.id).collect();
    voters.sort_by_key(|id| (Some(*id) == leader, *id));
    let rank = u32::try_from(voters.iter().position(|id| *id == own)?).ok()?;
    Some((Duration::from_secs(schedule.period_seconds) / 8).min(BACKUP_STAGGER_MAX) * rank)
}

/// Returns the backups, oldest first.
pub(super) fn backups(files: &[KeptFile]) -> Vec<&KeptFile> {
    sorted(files.iter().filter(|file| file.is_backup()))
}

/// Returns the log segments, oldest first.
pub(super) fn segments(files: &[KeptFile]) -> Vec<&KeptFile> {
    sorted(files.iter().filter(|file| !file.is_backup()))
}

fn sorted<'f>(files: impl Iterator<Item = &'f KeptFile>) -> Vec<&'f KeptFile> {
    let mut files: Vec<&KeptFile> = files.collect();
    files.sort_by_key(|file| (file.order(), file.server));
    files
}

/// Returns the segments that follow a backup without a gap. Those of different servers can overlap.
pub(super) fn chain<'f>(files: &'f [KeptFile], base: &KeptFile) -> Vec<&'f KeptFile> {
    let mut end = base.order();
    let mut chain = segments(files);
    chain.retain(|segment| {
        let follows = matches!(segment.content, Content::Log { first } if first <= end.0 + 1) && segment.order() > end;
        if follows {
            end = segment.order();
        }
        follows
    });
    chain
}

/// Returns true if entries are missing between the newest backup and the newest segment. A new backup mends that.
pub(super) fn has_gap(files: &[KeptFile]) -> bool {
    backups(files).pop().is_some_and(|base| {
        let end = chain(files, base).pop().unwrap_or(base).index;
        files.iter().any(|file| file.index > end)
    })
}

/// Returns the files that the retention does not keep. It counts backups, not time: if backups stop, the old ones stay.
pub(super) fn expired<'f>(files: &'f [KeptFile], schedule: &BackupSchedule) -> Vec<&'f KeptFile> {
    let all = backups(files);
    let newest_first = || all.iter().rev().filter(|file| file.content == Content::Verified);
    let mut kept: Vec<&KeptFile> = newest_first()
        .take(schedule.keep_last.max(1) as usize)
        .copied()
        .collect();
    kept.extend(all.last().copied());
    for (count, length_ms, offset_ms) in [
        (schedule.keep_hourly, HOUR_MS, 0),
        (schedule.keep_daily, DAY_MS, 0),
        (schedule.keep_weekly, 7 * DAY_MS, WEEK_OFFSET_MS),
    ] {
        let mut seen = BTreeSet::new();
        let first_of_each = newest_first().filter(|file| seen.insert((file.time_ms + offset_ms) / length_ms));
        kept.extend(first_of_each.take(count as usize).copied());
    }
    let newest = files.iter().max_by_key(|file| file.order());
    let log_begin_ms = newest.map_or(0, |file| file.time_ms.saturating_sub(millis(schedule.keep_log_seconds)));
    let mut bases = all.clone();
    bases.retain(|file| file.content == Content::Verified || kept.contains(file));
    let at = bases.iter().rposition(|file| file.time_ms <= log_begin_ms).unwrap_or(0);
    let base = bases.get(at).copied();
    // The log is useless without the backup before it, so that one stays. A later one stays to take its place, or the log
    // would grow without end.
    if let Some(base) = base.filter(|base| segments(files).iter().any(|file| file.order() > base.order())) {
        let next_ms = base.time_ms.saturating_add(millis(schedule.keep_log_seconds));
        kept.push(base);
        kept.extend(bases[at..].iter().copied().find(|file| file.time_ms >= next_ms));
    }
    let is_expired = |file: &&KeptFile| {
        if file.is_backup() {
            !kept.contains(file)
        } else {
            base.is_some_and(|base| file.order() <= base.order())
        }
    };
    files.iter().filter(is_expired).collect()
}

/// Returns the last of the sorted `backups` for each cluster. Indexes of different clusters say nothing about age.
pub(super) fn newest_of_each<'f>(backups: impl IntoIterator<Item = &'f KeptFile>) -> Vec<&'f KeptFile> {
    let newest: BTreeMap<_, _> = backups.into_iter().map(|file| (&file.cluster, file)).collect();
    newest.into_values().collect()
}

/// Returns old files that make `bytes` free. `files` may include those of other clusters than `own`, which go first. Each
/// cluster's newest backup and its newest verified one always stay.
///
/// The kind of files that uses more space gives way. So a flood of writes cannot displace all older backups with its log.
pub(super) fn evicted<'f>(files: &'f [KeptFile], own: &str, bytes: u64) -> Vec<&'f KeptFile> {
    let (mut old, mut log) = (backups(files), segments(files));
    let verified = old.iter().copied().filter(|file| file.content == Content::Verified);
    let kept = [newest_of_each(verified), newest_of_each(backups(files))].concat();
    old.retain(|file| !kept.contains(file));
    old.sort_by_key(|file| file.cluster == own);
    log.sort_by_key(|file| file.cluster == own);
    let mut kinds = [old, log].map(|kind| (kind.iter().map(|file| file.bytes).sum::<u64>(), kind.into_iter()));
    let (mut chosen, mut freed) = (Vec::new(), 0);
    while freed < bytes {
        let larger = usize::from(kinds[1].0 > kinds[0].0);
        let (used, oldest_first) = &mut kinds[larger];
        let Some(file) = oldest_first.next() else { break };
        *used -= file.bytes;
        freed += file.bytes;
        chosen.push(file);
    }
    chosen
}

/// Returns the local files that the bucket lacks: one backup for each period, and the segments of one server.
pub(super) fn unsent<'f>(
    (local, remote): (&'f [KeptFile], &[KeptFile]),
    schedule: &BackupSchedule,
    requested_at_ms: i64,
    now_ms: i64,
) -> Vec<&'f KeptFile> {
    let sent = backups(remote).pop();
    let backup = backups(local).pop().filter(|own| {
        sent.is_none_or(|sent| {
            let is_of_period = sent.time_ms >= period_begin(schedule, own.time_ms) && is_past(sent.time_ms, now_ms);
            let is_better = own.content == Content::Verified && sent.content == Content::Unverified;
            let is_wanted = !is_of_period || is_better || own.time_ms == requested_at_ms || has_gap(remote);
            own.order() > sent.order() && is_wanted
        })
    });
    let last = segments(remote).pop();
    let Some(end) = last.or(backup).or(sent).map(KeptFile::order) else {
        return Vec::new();
    };
    let patience_ms = millis(schedule.log_period_seconds).saturating_mul(TAKEOVER_LOG_PERIODS);
    let is_turn = |own: &KeptFile| {
        last.is_none_or(|last| last.server == own.server || (now_ms - last.time_ms).abs() > patience_ms)
    };
    let newer = segments(local).into_iter();
    let newer = newer.filter(|own| own.order() > end && is_turn(own));
    backup.into_iter().chain(newer).collect()
}

/// Returns true if a file has entries after the last one that the cluster has applied.
pub(super) fn is_ahead(files: &[KeptFile], applied_index: u64) -> bool {
    files.iter().any(|file| file.index > applied_index)
}

/// Describes the files of one place.
pub(super) fn describe(location: String, files: &[KeptFile]) -> BackupPlace {
    let all = backups(files);
    let windows = all.iter().filter_map(|base| {
        let until_ms = chain(files, base).pop()?.time_ms;
        Some((base.time_ms, until_ms))
    });
    let latest = windows.max_by_key(|(from_ms, until_ms)| (*until_ms, -*from_ms));
    let (restorable_from_ms, restorable_until_ms) = latest.unwrap_or_default();
    BackupPlace {
        location,
        backups: listed(files),
        restorable_from_ms,
        restorable_until_ms,
        log_bytes: segments(files).iter().map(|file| file.bytes).sum(),
    }
}

/// Returns the newest backups, oldest first. A bucket that refuses deletions has any number, but a report must stay small.
pub(super) fn listed(files: &[KeptFile]) -> Vec<KeptBackup> {
    let all = backups(files);
    let left_out = all.len().saturating_sub(LISTED_BACKUPS_MAX);
    all.into_iter().skip(left_out).map(to_wire).collect()
}

pub(super) fn to_wire(file: &KeptFile) -> KeptBackup {
    KeptBackup {
        name: file.name(),
        taken_at_ms: file.time_ms,
        bytes: file.bytes,
        verified: file.content == Content::Verified,
    }
}

#[cfg(test)]
mod tests;
