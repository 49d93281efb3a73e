//! `cluster backup schedule` command: shows and changes when backups are taken, how many are kept, and where they are sent.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::duration;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{OutputArgs, show};
use trireme_cli_runtime::session::Session;
use trireme_client::Link;
use trireme_proto::v1::backups_client::BackupsClient;
use trireme_proto::v1::{BackupSchedule, SetBackupScheduleRequest};

use super::source::{BucketArgs, credentials};

/// Flags of `cluster backup schedule`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster backup schedule
  trireme cluster backup schedule --every 1h --keep-hourly 24
  trireme cluster backup schedule --to s3://backups/shop --s3-region eu-west-1
  trireme cluster backup schedule --local-only

Flags that are left out keep their values. With --to, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. A server tries the \
bucket first, and stores the credentials encrypted.")]
pub(super) struct ScheduleArgs {
    /// Time between backups, counted from midnight in UTC; 0 for none
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    every: Option<u64>,
    /// Time between log segments, which `restore --at` needs; 0 for none
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    log_every: Option<u64>,
    /// Keep the newest backups
    #[arg(long, value_name = "COUNT")]
    keep_last: Option<u32>,
    /// Keep one backup for each of the last hours that have one
    #[arg(long, value_name = "COUNT")]
    keep_hourly: Option<u32>,
    /// Keep one backup for each of the last days that have one
    #[arg(long, value_name = "COUNT")]
    keep_daily: Option<u32>,
    /// Keep one backup for each of the last weeks that have one
    #[arg(long, value_name = "COUNT")]
    keep_weekly: Option<u32>,
    /// Keep the log segments of at least this time
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    keep_log: Option<u64>,
    /// Also send backups to s3://BUCKET/FOLDER
    #[arg(long, value_name = "URL")]
    to: Option<String>,
    /// Stop sending backups; the bucket keeps what it has
    #[arg(long, conflicts_with = "to")]
    local_only: bool,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn seconds(text: &str) -> Result<u64, String> {
    let whole = |time: Duration| Some(time.as_secs()).filter(|_| time.subsec_nanos() == 0);
    whole(duration::parse(text)?).ok_or_else(|| "write whole seconds".to_owned())
}

pub(super) async fn run(args: ScheduleArgs, session: &Session) -> Result<()> {
    if args.to.is_none() && args.bucket != BucketArgs::default() {
        let failure = Failure::usage("the flags of the S3 service belong to a bucket");
        return Err(failure.help("pass --to s3://BUCKET/FOLDER, too").into());
    }
    let listed = session.client.list_backups().await?;
    let present = listed.schedule.unwrap_or_default();
    let schedule = BackupSchedule {
        period_seconds: args.every.unwrap_or(present.period_seconds),
        log_period_seconds: args.log_every.unwrap_or(present.log_period_seconds),
        keep_log_seconds: args.keep_log.unwrap_or(present.keep_log_seconds),
        keep_last: args.keep_last.unwrap_or(present.keep_last),
        keep_hourly: args.keep_hourly.unwrap_or(present.keep_hourly),
        keep_daily: args.keep_daily.unwrap_or(present.keep_daily),
        keep_weekly: args.keep_weekly.unwrap_or(present.keep_weekly),
        bucket: match &args.to {
            Some(url) => Some(args.bucket.bucket(url, present.bucket.as_ref())?),
            None => present.bucket.clone().filter(|_| !args.local_only),
        },
    };
    if schedule != present || args.to.is_some() {
        let request = SetBackupScheduleRequest {
            schedule: Some(schedule.clone()),
            schedule_revision: listed.schedule_revision,
            credentials: args.to.is_some().then(credentials),
        };
        let call = |link: Link| {
            let request = request.clone();
            async move { BackupsClient::new(link.channel).set_backup_schedule(request).await }
        };
        session.client.write(call).await.map_err(|error| {
            let failure = Failure::of(&anyhow::Error::from(error));
            if failure.exit == Exit::Invalid {
                // The server's message has the remedy.
                return failure.help("the schedule was not changed");
            }
            failure
        })?;
    }
    show(&args.output.format(), || to_json(&schedule), || text(&schedule))
}

/// Formats seconds in the largest unit that loses nothing.
pub(super) fn period(seconds: u64) -> String {
    let mut units = [(86_400, "d"), (3_600, "h"), (60, "m")].into_iter();
    match units.find(|(length, _)| seconds >= *length && seconds.is_multiple_of(*length)) {
        Some((length, unit)) => format!("{}{unit}", seconds / length),
        None => format!("{seconds}s"),
    }
}

fn text(schedule: &BackupSchedule) -> String {
    let every = |seconds: u64| match seconds {
        0 => "never".to_owned(),
        _ => format!("every {}", period(seconds)),
    };
    let kept = format!(
        "the last {}, {} hourly, {} daily, {} weekly; {} of log",
        schedule.keep_last,
        schedule.keep_hourly,
        schedule.keep_daily,
        schedule.keep_weekly,
        period(schedule.keep_log_seconds)
    );
    let bucket = match &schedule.bucket {
        None => "none; backups stay on the servers".to_owned(),
        Some(bucket) if bucket.endpoint.is_empty() => format!("{} in {}", bucket.url, bucket.region),
        Some(bucket) => format!("{} at {}", bucket.url, bucket.endpoint),
    };
    let mut table = Table::with_header(["Backups:".to_owned(), every(schedule.period_seconds)]);
    table.row(["Log segments:".to_owned(), every(schedule.log_period_seconds)]);
    table.row(["Kept:".to_owned(), kept]);
    table.row(["Bucket:".to_owned(), bucket]);
    table.render(true)
}

fn to_json(schedule: &BackupSchedule) -> Value {
    let bucket = schedule.bucket.as_ref();
    json!({
        "periodSeconds": schedule.period_seconds,
        "logPeriodSeconds": schedule.log_period_seconds,
        "keepLast": schedule.keep_last,
        "keepHourly": schedule.keep_hourly,
        "keepDaily": schedule.keep_daily,
        "keepWeekly": schedule.keep_weekly,
        "keepLogSeconds": schedule.keep_log_seconds,
        "bucket": bucket.map(|bucket| json!({"url": bucket.url, "endpoint": bucket.endpoint, "region": bucket.region})),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_shown_as_it_is_written() {
        for text in ["0s", "90s", "90m", "6h", "7d"] {
            assert_eq!(seconds(text).map(period).as_deref(), Ok(text));
        }
        assert!(seconds("500ms").is_err(), "it would turn backups off");
    }
}
