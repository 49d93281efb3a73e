//! Tests of the decisions about backups.

use super::*;
use crate::backups::schedule::default_schedule;

const MINUTE_MS: i64 = 60_000;
/// A Monday, at midnight.
const MONDAY_MS: i64 = 2_900 * 7 * DAY_MS - WEEK_OFFSET_MS;

fn backup(minute: i64, index: u64) -> KeptFile {
    KeptFile {
        cluster: "c".to_owned(),
        time_ms: MONDAY_MS + minute * MINUTE_MS,
        server: 1,
        index,
        content: Content::Verified,
        bytes: 10,
    }
}

fn segment(minute: i64, first: u64, last: u64) -> KeptFile {
    KeptFile {
        content: Content::Log { first },
        ..backup(minute, last)
    }
}

fn of_server_2(file: KeptFile) -> KeptFile {
    KeptFile { server: 2, ..file }
}

fn minutes(files: Vec<&KeptFile>) -> Vec<i64> {
    let minute = |file: &KeptFile| (file.time_ms - MONDAY_MS) / MINUTE_MS;
    files.into_iter().map(minute).collect()
}

fn report(server_id: u64, files: &[KeptFile]) -> BackupReport {
    BackupReport {
        server_id,
        directory: Some(describe(String::new(), files)),
        ..BackupReport::default()
    }
}

#[test]
fn two_servers_take_a_backup_in_each_period() {
    let schedule = default_schedule();
    let due = |own: &[KeptFile], others: &[BackupReport], minute: i64| {
        is_due(&schedule, &report(1, own), others, MONDAY_MS + minute * MINUTE_MS)
    };
    let others = [report(2, &[backup(0, 5)]), report(3, &[backup(5, 6)])];
    assert!(due(&[], &others[..BACKUP_COPIES - 1], 10));
    assert!(!due(&[], &others, 10));
    assert!(!due(&[backup(359, 5)], &[], 359));
    assert!(due(&[backup(359, 5)], &others, 360));
    assert!(due(&[backup(100_000, 5)], &[], 10), "a wrong clock stops nothing");
    let requested = BackupReport {
        requested_at_ms: backup(20, 7).time_ms,
        ..report(2, &[backup(20, 7)])
    };
    assert!(due(&[backup(0, 5)], &[requested], 21));
    let off = BackupSchedule {
        period_seconds: 0,
        ..default_schedule()
    };
    assert!(!is_due(&off, &report(1, &[]), &[], MONDAY_MS));
}

#[test]
fn the_leader_goes_last_and_a_learner_never() {
    let member = |id| Member {
        id,
        name: String::new(),
        api_address: String::new(),
        peer_address: String::new(),
        voter: id < 4,
    };
    let members = [1, 2, 3, 4].map(member);
    let turns = [1, 2, 3, 4].map(|own| turn(&default_schedule(), &members, own, Some(1)));
    let step = BACKUP_STAGGER_MAX;
    assert_eq!(turns, [Some(2 * step), Some(Duration::ZERO), Some(step), None]);
}

#[test]
fn retention_keeps_the_last_ones_and_one_of_each_day_and_week() {
    let schedule = BackupSchedule {
        keep_last: 2,
        keep_daily: 2,
        keep_weekly: 2,
        ..default_schedule()
    };
    // Four backups a day, from one Monday to the Wednesday of the next week.
    let files: Vec<KeptFile> = (0..40).map(|n| backup(n * 360, n.unsigned_abs())).collect();
    let gone = expired(&files, &schedule);
    let kept: Vec<u64> = files.iter().filter(|f| !gone.contains(f)).map(|f| f.index).collect();
    assert_eq!(kept, [27, 35, 38, 39]);
}

#[test]
fn unverified_backups_do_not_displace_verified_ones() {
    let schedule = BackupSchedule {
        keep_last: 1,
        ..default_schedule()
    };
    let unverified = |minute, index| KeptFile {
        content: Content::Unverified,
        ..backup(minute, index)
    };
    let files = [backup(0, 1), unverified(5, 2), unverified(10, 3)];
    assert_eq!(minutes(expired(&files, &schedule)), [5]);
    assert_eq!(minutes(evicted(&files, "c", u64::MAX)), [5]);
}

#[test]
fn the_log_is_kept_from_a_backup_on() {
    let schedule = BackupSchedule {
        keep_log_seconds: 120,
        ..default_schedule()
    };
    let mut files = vec![backup(0, 10), segment(1, 11, 20), backup(2, 25), segment(3, 21, 30)];
    assert!(expired(&files, &schedule).is_empty());
    files.push(segment(4, 31, 30));
    assert_eq!(minutes(expired(&files, &schedule)), [1]);
    let place = describe(String::new(), &files);
    assert_eq!(
        (place.restorable_from_ms, place.restorable_until_ms),
        (MONDAY_MS, MONDAY_MS + 4 * MINUTE_MS)
    );
}

#[test]
fn a_small_number_of_backups_does_not_shorten_the_log() {
    let schedule = BackupSchedule {
        keep_last: 1,
        keep_daily: 0,
        keep_weekly: 0,
        keep_log_seconds: 600,
        ..default_schedule()
    };
    let mut files: Vec<KeptFile> = Vec::new();
    for minute in 0..60_i64 {
        let index = minute.unsigned_abs();
        files.push(if index.is_multiple_of(2) {
            backup(minute, index)
        } else {
            segment(minute, index - 1, index)
        });
        let gone: Vec<KeptFile> = expired(&files, &schedule).into_iter().cloned().collect();
        files.retain(|file| !gone.contains(file));
        assert!(backups(&files).len() <= 3, "minute {minute}");
        if minute >= 10 {
            let from = (describe(String::new(), &files).restorable_from_ms - MONDAY_MS) / MINUTE_MS;
            assert!((10..20).contains(&(minute - from)), "minute {minute}: from {from}");
        }
    }
}

#[test]
fn the_larger_kind_of_files_gives_way() {
    let mut files = vec![backup(0, 10), backup(1, 20), backup(2, 30), segment(3, 31, 40)];
    assert!(evicted(&files, "c", 0).is_empty());
    assert_eq!(minutes(evicted(&files, "c", 10)), [0]);
    files.extend([segment(4, 41, 50), segment(5, 51, 60), segment(6, 61, 70)]);
    assert_eq!(minutes(evicted(&files, "c", 11)), [3, 4]);
    assert_eq!(minutes(evicted(&files, "c", u64::MAX)), [3, 4, 0, 5, 1, 6]);
}

#[test]
fn an_earlier_cluster_does_not_displace_new_backups() {
    let earlier = |file| KeptFile {
        cluster: "b".to_owned(),
        ..file
    };
    let files = [
        earlier(backup(0, 800)),
        earlier(backup(1, 900)),
        backup(2, 10),
        backup(3, 20),
    ];
    assert_eq!(minutes(evicted(&files, "c", u64::MAX)), [0, 2]);
}

#[test]
fn a_chain_joins_servers_and_ends_at_a_gap() {
    let mut files = vec![backup(0, 10), segment(1, 5, 20), of_server_2(segment(2, 15, 30))];
    assert!(!has_gap(&files));
    files.push(segment(3, 32, 40));
    assert_eq!(minutes(chain(&files, &files[0])), [1, 2]);
    assert!(has_gap(&files));
    files.push(backup(4, 35));
    assert!(!has_gap(&files));
}

#[test]
fn the_bucket_gets_one_backup_a_period_and_the_log_of_one_server() {
    let local = [backup(5, 20), segment(6, 21, 30), segment(7, 31, 40)];
    let send = |remote: &[KeptFile], requested_at_ms: i64, minute: i64| {
        let now_ms = MONDAY_MS + minute * MINUTE_MS;
        minutes(unsent((&local, remote), &default_schedule(), requested_at_ms, now_ms))
    };
    assert_eq!(send(&[], 0, 7), [5, 6, 7]);
    assert!(send(&local, 0, 7).is_empty());
    let of_other = [backup(0, 10), segment(6, 11, 33)].map(of_server_2);
    assert!(send(&of_other, 0, 7).is_empty());
    assert_eq!(send(&of_other, local[0].time_ms, 7), [5]);
    assert_eq!(send(&of_other, 0, 10), [7], "the other server has stopped");
    assert_eq!(send(&[backup(-1, 10)], 0, 7), [5, 6, 7]);
    let mut unverified = of_other;
    unverified[0].content = Content::Unverified;
    assert_eq!(send(&unverified, 0, 7), [5]);
}

#[test]
fn a_bucket_can_be_ahead_of_a_server_that_was_rolled_back() {
    let remote = [backup(0, 10), segment(1, 11, 30)];
    assert_eq!([29, 30].map(|applied| is_ahead(&remote, applied)), [true, false]);
}

#[test]
fn a_report_has_a_bounded_size() {
    let files: Vec<KeptFile> = (0..500).map(|n| backup(n, n.unsigned_abs())).collect();
    let listed = describe(String::new(), &files).backups;
    assert_eq!(listed.len(), LISTED_BACKUPS_MAX);
    assert_eq!(listed.last(), Some(&to_wire(&files[499])));
}
