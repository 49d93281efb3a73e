//! Checks backups and received snapshots.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use serde::Serialize;
use trireme_engine::engine::{EngineError, verify_snapshot};
use trireme_mvcc::snapshot::SnapshotHeader;
use trireme_mvcc::types::Revision;

use super::OfflineError;
use crate::backup::{BackupError, BackupFile};
use crate::{quarantine, raft};

/// Kind of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum ArchiveKind {
    /// Backup created by `trireme cluster backup`.
    Backup,
    /// Snapshot that one server sends to another.
    Snapshot,
    /// Any other file.
    Unknown,
}

/// Result of checking a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveReport {
    /// Path of the file.
    pub path: PathBuf,
    /// Size in bytes.
    pub bytes: u64,
    /// Kind of the file.
    pub kind: ArchiveKind,
    /// Id of the cluster, if the file has one.
    pub cluster_id: Option<String>,
    /// Names of the cluster's servers when the file was created.
    pub members: Vec<String>,
    /// Current revision of its state, if readable.
    pub revision: Option<Revision>,
    /// Oldest revision that can be read from its state.
    pub compacted_revision: Option<Revision>,
    /// Index of the last log entry applied to its state.
    pub applied_index: Option<u64>,
    /// Description of the damage; `None` if all checks passed.
    pub damage: Option<String>,
}

/// Reads a backup or snapshot and verifies all of it. Blocking.
///
/// # Errors
/// [`OfflineError::Io`] if the file cannot be read. Damage is part of the report.
pub fn check_archive(path: &Path) -> Result<ArchiveReport, OfflineError> {
    let failed = |source| OfflineError::Io {
        path: path.to_owned(),
        source,
    };
    let bytes = std::fs::metadata(path).map_err(failed)?.len();
    let mut report = ArchiveReport {
        path: path.to_owned(),
        bytes,
        kind: ArchiveKind::Backup,
        cluster_id: None,
        members: Vec::new(),
        revision: None,
        compacted_revision: None,
        applied_index: None,
        damage: None,
    };
    match BackupFile::open(path) {
        Ok(backup) => {
            let header = backup.header();
            report.cluster_id = Some(header.cluster_id.clone());
            report.members = header.members.iter().map(|member| member.name.clone()).collect();
            report.revision = Some(header.revision);
            report.applied_index = Some(header.applied_index);
            report.check_state(backup.snapshot().map_err(failed)?);
        }
        Err(BackupError::NotABackup) => {
            report.kind = ArchiveKind::Snapshot;
            report.check_state(File::open(path).map_err(failed)?);
        }
        Err(BackupError::Io(source)) => return Err(failed(source)),
        Err(error) => report.damage = Some(error.to_string()),
    }
    Ok(report)
}

impl ArchiveReport {
    fn check_state(&mut self, state: impl Read) {
        match verify_snapshot(&mut BufReader::new(state)) {
            Ok(SnapshotHeader {
                position,
                revision,
                compacted,
            }) => {
                self.revision = Some(revision);
                self.compacted_revision = Some(compacted);
                self.applied_index = position.map(|position| position.index);
            }
            Err(error) => {
                if is_foreign(&error) {
                    self.kind = ArchiveKind::Unknown;
                }
                self.damage = Some(quarantine::error_chain(&error));
            }
        }
    }
}

fn is_foreign(error: &EngineError) -> bool {
    use trireme_mvcc::snapshot::SnapshotError;
    matches!(error, EngineError::Snapshot(SnapshotError::NotASnapshot))
}

/// Lists the snapshots in a server's data directory that it has received but not installed. An incomplete transfer
/// resumes when the server starts again.
///
/// # Errors
/// [`OfflineError::Io`].
pub fn received_snapshots(directory: &Path) -> Result<Vec<PathBuf>, OfflineError> {
    let path = raft::snapshots_dir(directory);
    let read = || -> io::Result<Vec<PathBuf>> {
        let entries = match std::fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = entries
            .map(|entry| entry.map(|entry| entry.path()))
            .collect::<io::Result<Vec<_>>>()?;
        files.sort();
        Ok(files)
    };
    read().map_err(|source| OfflineError::Io {
        path: path.clone(),
        source,
    })
}
