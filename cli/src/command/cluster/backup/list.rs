//! `cluster backup list` command, and the backups in the cluster's status.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_cli_runtime::duration::human;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{OutputArgs, show, size, warn};
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::{BackupPlace, BackupStatus};

use super::schedule::period;
use super::source::{BucketArgs, failure};

/// Flags of `cluster backup list`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster backup list
  trireme cluster backup list /var/lib/trireme/backups
  trireme cluster backup list s3://backups/shop

With a directory or a bucket, it needs no running cluster.")]
pub(super) struct ListArgs {
    /// A directory of backups, or s3://BUCKET/FOLDER (default: all that the servers know)
    pub(super) source: Option<PathBuf>,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Lists the backups that the servers report.
pub(super) async fn run(args: ListArgs, session: &Session) -> Result<()> {
    let reports = session.client.list_backups().await?.reports;
    let mut places = Vec::new();
    for report in &reports {
        places.extend(report.directory.clone().map(|place| (report.server.clone(), place)));
        for problem in &report.problems {
            warn(format!("{}: {}; {}", report.server, problem.cause, problem.remedy));
        }
    }
    let buckets = reports.into_iter().filter_map(|report| report.bucket);
    let newest = |place: &BackupPlace| {
        let last_ms = place.backups.last().map_or(0, |backup| backup.taken_at_ms);
        last_ms.max(place.restorable_until_ms)
    };
    places.extend(buckets.max_by_key(newest).map(|place| ("bucket".to_owned(), place)));
    print(&args, "Place", &places)
}

/// Lists the backups in a directory or a bucket.
pub(super) async fn run_offline(args: ListArgs) -> Result<()> {
    let source = args.bucket.source(&args.source.clone().unwrap_or_default())?;
    let places: Vec<(String, BackupPlace)> = source.list().await.map_err(failure)?.into_iter().collect();
    print(&args, "Cluster", &places)
}

fn print(args: &ListArgs, heading: &str, places: &[(String, BackupPlace)]) -> Result<()> {
    let json = || {
        let places = places.iter().map(|(name, place)| place_json(name, place));
        json!({"places": places.collect::<Vec<_>>()})
    };
    show(&args.output.format(), json, || {
        text(heading, places, Timestamp::now().as_second())
    })
}

/// Formats a time in milliseconds since 1970; `None` for 0, which means never.
fn time(time_ms: i64) -> Option<String> {
    let time = Timestamp::from_millisecond(time_ms).ok();
    time.filter(|_| time_ms > 0).map(|time| time.to_string())
}

fn text(heading: &str, places: &[(String, BackupPlace)], now_seconds: i64) -> String {
    let mut backups = Table::new([heading, "Name", "Age", "Size", "Verified"]);
    let mut logs = Table::new([heading, "Location", "Restorable-From", "Until", "Log"]);
    for (name, place) in places.iter().filter(|(_, place)| !place.backups.is_empty()) {
        for backup in &place.backups {
            backups.row([
                name.clone(),
                backup.name.clone(),
                human(now_seconds - backup.taken_at_ms / 1_000),
                size(backup.bytes),
                if backup.verified { "yes" } else { "no" }.to_owned(),
            ]);
        }
        let shown = |time_ms| time(time_ms).unwrap_or_else(|| "-".to_owned());
        logs.row([
            name.clone(),
            place.location.clone(),
            shown(place.restorable_from_ms),
            shown(place.restorable_until_ms),
            size(place.log_bytes),
        ]);
    }
    if backups.is_empty() {
        return "There are no backups yet; `trireme cluster backup now` takes one.\n".to_owned();
    }
    format!("{}\n{}", backups.render(true), logs.render(true))
}

fn place_json(name: &str, place: &BackupPlace) -> Value {
    let backups = place.backups.iter().map(|backup| {
        json!({
            "name": backup.name,
            "takenAt": time(backup.taken_at_ms),
            "bytes": backup.bytes,
            "verified": backup.verified,
        })
    });
    json!({
        "name": name,
        "location": place.location,
        "backups": backups.collect::<Vec<_>>(),
        "restorableFrom": time(place.restorable_from_ms),
        "restorableUntil": time(place.restorable_until_ms),
        "logBytes": place.log_bytes,
    })
}

/// Returns the line about backups in the cluster's status.
pub(crate) fn status_line(status: &BackupStatus, now_seconds: i64) -> String {
    let ago = |seconds: i64| match seconds {
        0 => "never".to_owned(),
        _ => format!("{} ago", human(now_seconds - seconds)),
    };
    let mut parts = vec![match status.period_seconds {
        0 => "turned off".to_owned(),
        seconds => format!("every {}", period(seconds)),
    }];
    if status.last_backup_at_seconds == 0 {
        parts.push("none yet".to_owned());
    } else {
        parts.push(format!("last {}", ago(status.last_backup_at_seconds)));
        parts.push(format!("verified {}", ago(status.last_verified_at_seconds)));
    }
    if !status.bucket.is_empty() {
        parts.push(format!("in {} {}", status.bucket, ago(status.last_sent_at_seconds)));
    }
    format!("Backups: {}\n", parts.join(", "))
}

/// Returns the backups in the cluster's status for programs.
pub(crate) fn status_json(status: &BackupStatus) -> Value {
    let at = |seconds: i64| time(seconds.saturating_mul(1_000));
    json!({
        "periodSeconds": status.period_seconds,
        "lastBackupAt": at(status.last_backup_at_seconds),
        "lastVerifiedAt": at(status.last_verified_at_seconds),
        "lastSentAt": at(status.last_sent_at_seconds),
        "restorableUntil": at(status.restorable_until_seconds),
        "bucket": status.bucket,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_has_the_age_of_the_last_backups() {
        let mut status = BackupStatus {
            period_seconds: 21_600,
            ..BackupStatus::default()
        };
        assert_eq!(status_line(&status, 1_000), "Backups: every 6h, none yet\n");
        assert!(status_json(&status)["lastVerifiedAt"].is_null());
        (status.last_backup_at_seconds, status.last_verified_at_seconds) = (990, 100);
        status.bucket = "s3://b".to_owned();
        assert_eq!(
            status_line(&status, 1_000),
            "Backups: every 6h, last 10s ago, verified 15m ago, in s3://b never\n"
        );
    }
}
