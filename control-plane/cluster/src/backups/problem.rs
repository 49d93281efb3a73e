//! Failures of backups, each with its remedy.

use std::{io, path::Path};

use trireme_base::status::ApiError;
use trireme_kv::KvError;
use trireme_proto::v1;

/// Origin of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// A local file cannot be read or written.
    Disk,
    /// The bucket cannot be reached, or refuses a request.
    Bucket,
    /// The cluster cannot respond at present.
    Store,
    /// A file is damaged.
    Damaged,
    /// No backup fits the request.
    Missing,
    /// A setting is invalid, or a needed one is absent.
    Invalid,
}

/// Failure of a backup, or of the search for one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct BackupProblem {
    /// Origin.
    pub kind: ProblemKind,
    /// Cause.
    pub cause: String,
    /// Remedy.
    pub remedy: String,
}

impl BackupProblem {
    /// Creates a failure with its cause and a hint for the operator.
    pub fn new(kind: ProblemKind, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            kind,
            cause: cause.into(),
            remedy: remedy.into(),
        }
    }

    pub(super) fn of_store(cause: impl Into<String>) -> Self {
        Self::new(ProblemKind::Store, cause, "see `trireme cluster status`, and try again")
    }

    pub(super) fn damaged(path: &Path, why: impl std::fmt::Display) -> Self {
        let cause = format!("{} is damaged: {why}", path.display());
        let remedy = "use the backups of another server, name an older backup, or pass an earlier time with --at";
        Self::new(ProblemKind::Damaged, cause, remedy)
    }

    /// Describes a failed operation on a file. `action` is a verb.
    pub(super) fn of_file(action: &str, path: &Path, error: &io::Error) -> Self {
        let remedy = match error.kind() {
            io::ErrorKind::InvalidData => return Self::damaged(path, error),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                "make room on this disk, or keep fewer backups with `trireme cluster backup schedule`"
            }
            _ => "check the name, the permissions and the disk",
        };
        let cause = format!("cannot {action} {}: {error}", path.display());
        Self::new(ProblemKind::Disk, cause, remedy)
    }

    pub(super) fn to_wire(&self) -> v1::BackupProblem {
        v1::BackupProblem {
            cause: self.cause.clone(),
            remedy: self.remedy.clone(),
        }
    }
}

/// Returns an error with all its causes.
pub(super) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

impl From<KvError> for BackupProblem {
    fn from(error: KvError) -> Self {
        Self::of_store(error.to_string())
    }
}

impl From<ApiError> for BackupProblem {
    fn from(error: ApiError) -> Self {
        Self::of_store(error.message())
    }
}

impl From<BackupProblem> for ApiError {
    fn from(problem: BackupProblem) -> Self {
        let message = format!("{}; {}", problem.cause, problem.remedy);
        match problem.kind {
            ProblemKind::Store => Self::unavailable(message),
            ProblemKind::Invalid | ProblemKind::Bucket => Self::bad_request(message),
            ProblemKind::Missing => Self::not_found_other(message),
            ProblemKind::Disk | ProblemKind::Damaged => Self::internal(message),
        }
    }
}
