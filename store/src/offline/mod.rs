//! Reads the files of a stopped server, and backups, without changing them.

mod archive;
mod log;
mod state;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use archive::{ArchiveKind, ArchiveReport, check_archive, received_snapshots};
pub use log::{LogFilter, LogRecord, LogSummary};
pub(crate) use log::{describe_command, touches};
pub use state::{PrefixUse, StateFiles, StateSummary};
use trireme_engine::engine::EngineError;

use crate::raft::{self, Identity, IdentityError, LogOpenError, LogStore, ReadOnlyDisk};

/// Error while reading the files of a server.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The directory does not belong to a server.
    #[error("{} holds no server's data; name the directory that the server got as --data-dir", path.display())]
    NoServer {
        /// Path of the directory.
        path: PathBuf,
    },
    /// The log cannot be opened, or a running server uses it.
    #[error(transparent)]
    Log(#[from] LogOpenError),
    /// The server's identity cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The state cannot be read.
    #[error("cannot read the state")]
    State(#[from] EngineError),
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// Cause.
        #[source]
        source: io::Error,
    },
}

/// Data directory of a stopped server. No server can start in it while this exists.
#[derive(Debug)]
pub struct ServerFiles {
    directory: PathBuf,
    identity: Identity,
    log_disk: Arc<ReadOnlyDisk>,
}

impl ServerFiles {
    /// Opens and locks the data directory `directory`.
    ///
    /// # Errors
    /// [`OfflineError`]: a server uses it, or it holds no server's data.
    pub fn open(directory: &Path) -> Result<Self, OfflineError> {
        let log_dir = raft::log_dir(directory);
        let no_server = || OfflineError::NoServer {
            path: directory.to_owned(),
        };
        let identity = Identity::read(directory)?.ok_or_else(no_server)?;
        if !log_dir.is_dir() {
            return Err(no_server());
        }
        Ok(Self {
            directory: directory.to_owned(),
            identity,
            log_disk: Arc::new(ReadOnlyDisk::take(&log_dir)?),
        })
    }

    /// Identity of the server.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Reads the positions and vote of the Raft log, and the entries that match `filter`. Blocking.
    ///
    /// # Errors
    /// [`OfflineError::Log`] if it is damaged.
    pub fn log(&self, filter: &LogFilter) -> Result<(LogSummary, Vec<LogRecord>), OfflineError> {
        let log = LogStore::open_read_only(self.log_disk.clone())?;
        let summary = raft::offline::summary(&log);
        let records = filter.collect(|each| raft::offline::visit(&log, filter, each));
        log.close();
        let records = records.map_err(|source| OfflineError::Io {
            path: raft::log_dir(&self.directory),
            source,
        })?;
        Ok((summary, records))
    }

    /// Opens the state at its last flush. Later entries are only in the log. Blocking.
    ///
    /// # Errors
    /// [`OfflineError::State`].
    pub fn state(&self) -> Result<StateFiles<'_>, OfflineError> {
        StateFiles::open(self, &raft::state_dir(&self.directory))
    }
}
