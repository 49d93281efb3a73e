//! Takes, verifies, keeps and sends backups and log segments, and finds them again for a restore.
//!
//! Servers do not call each other for this. Each reads the schedule and the others' reports from the store, and decides by the
//! pure functions in `plan`. A failure becomes a [`BackupProblem`] in its report and stops nothing else (D14).

mod archive;
mod bucket;
mod directory;
mod file;
mod keeper;
mod objects;
mod plan;
mod problem;
mod records;
mod schedule;
mod segment;
mod send;
mod source;
mod summary;
mod take;

pub use bucket::Bucket;
pub use keeper::BackupKeeper;
pub use objects::BackupObjects;
pub use problem::{BackupProblem, ProblemKind};
pub use records::{BackupRecords, Records};
pub use source::{BackupSource, RestoreFrom, RestoredPoint};
pub use summary::{BACKUP_FAILED, BACKUP_STALE};

/// Directory of the backups, in the data directory.
const BACKUPS_DIR: &str = "backups";

/// Runs blocking work on the blocking pool.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupProblem> + Send + 'static,
) -> Result<T, BackupProblem> {
    let ended = trireme_task::spawn_blocking(work).await;
    ended.map_err(|error| BackupProblem::of_store(format!("the work was interrupted: {error}")))?
}

/// Converts seconds of a schedule.
fn millis(seconds: u64) -> i64 {
    i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1_000)
}

/// Returns a time in milliseconds since 1970.
fn timestamp(time_ms: i64) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(time_ms).unwrap_or(jiff::Timestamp::UNIX_EPOCH)
}
