//! Errors of the engine, and their conversion to `KvError`.

use std::io;
use std::path::PathBuf;

use trireme_mvcc::command::DecodeError;
use trireme_mvcc::machine::ApplyError;
use trireme_mvcc::snapshot::SnapshotError;
use trireme_mvcc::storage::StorageError;
use trireme_proto::release::UnsupportedVersion;

/// Error of the engine.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A file operation on the state directory failed.
    #[error("{doing} {path} failed")]
    Directory {
        /// Operation that failed.
        doing: &'static str,
        /// File or directory.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The directory holds no state, or an incomplete one.
    #[error("{path} holds no complete state: {why}")]
    BadDirectory {
        /// Directory.
        path: PathBuf,
        /// Reason.
        why: String,
    },
    /// A committed entry cannot be decoded. It is damaged, or was written by a newer version.
    #[error("cannot decode log entry {index}; a newer version may have written it")]
    Undecodable {
        /// Log index.
        index: u64,
        /// Cause.
        #[source]
        source: DecodeError,
    },
    /// This program does not support the cluster version. The state is unchanged.
    #[error(transparent)]
    Version(#[from] UnsupportedVersion),
    /// Committed entries could not be applied.
    #[error("committed entries could not be applied")]
    Apply(#[from] ApplyError),
    /// The storage failed.
    #[error("the state's storage failed")]
    Storage(#[from] StorageError),
    /// A snapshot could not be installed. The state is unchanged.
    #[error("the snapshot could not be installed")]
    Snapshot(#[from] SnapshotError),
    /// Reading or writing a snapshot stream failed. The state is unchanged.
    #[error("reading or writing the snapshot failed")]
    Stream(#[source] io::Error),
}
