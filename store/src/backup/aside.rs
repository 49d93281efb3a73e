//! [`AsideState`]: the state of a backup, restored beside the cluster. Log entries can move it forward.
//!
//! It has no index of keys, so its memory does not grow with the size of the state.

use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use trireme_engine::engine::rocks::RocksStorage;
use trireme_engine::engine::version::{check_entries, check_state};
use trireme_engine::engine::{Command, EngineError, EngineOptions, StateDirectory, import_into};
use trireme_kv::{KvError, limits};
use trireme_mvcc::machine::{AppliedPosition, Entry, StateMachine};
use trireme_mvcc::range::range;
use trireme_mvcc::read_cache::ReadCache;
use trireme_mvcc::snapshot::SnapshotError;
use trireme_mvcc::storage::Storage;
use trireme_mvcc::types::{KeyRange, KeyValue, RangeRequest, Revision};

use super::{BackupError, BackupFile, BackupHeader};
use crate::raft::{self, ForceNewClusterError, RestoreError};

/// Committed entry of the Raft log, without the parts that only consensus uses.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommittedEntry {
    /// Raft term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Raft index.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// Encoded command; `None` for an entry of consensus itself.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub command: Option<Bytes>,
}

/// State of a backup in a directory of its own. All methods block.
#[derive(Debug)]
pub struct AsideState {
    directory: PathBuf,
    header: BackupHeader,
    machine: StateMachine<RocksStorage>,
}

/// Reader that fails once its work is cancelled.
struct Cancellable<'s, R>(R, &'s CancellationToken);

impl<R: Read> Read for Cancellable<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_cancelled() {
            return Err(io::Error::other("the restore was cancelled"));
        }
        self.0.read(buffer)
    }
}

fn unwritable(error: impl Into<EngineError>) -> RestoreError {
    RestoreError::Write(ForceNewClusterError::State(error.into()))
}

impl AsideState {
    /// Restores a backup into an absent or empty `directory`. `stop` cancels it.
    ///
    /// # Errors
    /// [`RestoreError`]. Delete the directory afterwards.
    pub fn open(backup: &Path, directory: &Path, stop: &CancellationToken) -> Result<Self, RestoreError> {
        if std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
            let path = directory.to_owned();
            return Err(RestoreError::NotEmpty { path });
        }
        let backup = BackupFile::open(backup)?;
        let header = backup.header().clone();
        let (_, generation) = StateDirectory::open(&raft::state_dir(directory)).map_err(unwritable)?;
        let storage = RocksStorage::open(generation.path(), &EngineOptions::default()).map_err(unwritable)?;
        let snapshot = Cancellable(backup.snapshot().map_err(BackupError::from)?, stop);
        import_into(&storage, &mut BufReader::new(snapshot)).map_err(|error| match error {
            EngineError::Snapshot(cause) if !matches!(cause, SnapshotError::Storage(_)) => {
                RestoreError::Backup(BackupError::Damaged("its state cannot be read"))
            }
            other => unwritable(other),
        })?;
        check_state(trireme_proto::release::own(), &storage).map_err(unwritable)?;
        let machine = StateMachine::open_with(Arc::new(storage), Arc::new(ReadCache::new(0))).map_err(unwritable)?;
        Ok(Self {
            directory: directory.to_owned(),
            header,
            machine,
        })
    }

    /// Metadata of the backup. Applied entries do not change it.
    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Current revision.
    pub fn revision(&self) -> Revision {
        self.machine.state().revision
    }

    /// Index of the last applied entry and the state hash, as in [`StoreStatus`](crate::StoreStatus).
    pub fn state_hash(&self) -> (u64, String) {
        let (index, hash) = self.machine.hash();
        (index, hash.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Applies the entries that follow the last applied one.
    ///
    /// # Errors
    /// [`RestoreError::Write`] if an entry is missing or undecodable, or if the disk fails.
    pub fn apply(&mut self, entries: Vec<CommittedEntry>) -> Result<(), RestoreError> {
        // The membership stays that of the backup. A restore replaces it.
        let position = self.machine.state().position.as_ref();
        let opaque = position.map(|position| position.opaque.clone()).unwrap_or_default();
        let mut decoded = Vec::with_capacity(entries.len());
        for CommittedEntry { term, index, command } in entries {
            let command = command.map(Command::decode).transpose();
            let opaque = opaque.clone();
            decoded.push(Entry {
                position: AppliedPosition { term, index, opaque },
                command: command.map_err(|source| unwritable(EngineError::Undecodable { index, source }))?,
            });
        }
        let version = self.machine.state().version.number;
        check_entries(trireme_proto::release::own(), version, &decoded).map_err(unwritable)?;
        self.machine.apply(decoded).map(drop).map_err(unwritable)
    }

    /// Visits all keys in a range, in order.
    ///
    /// # Errors
    /// [`KvError::Stopped`] if the storage fails.
    pub fn visit(&self, mut keys: KeyRange, mut visit: impl FnMut(KeyValue)) -> Result<(), KvError> {
        loop {
            let request = RangeRequest {
                bytes_max: limits::RANGE_PAGE_BYTES,
                ..RangeRequest::latest(keys.clone())
            };
            let page = range(&self.machine.storage().snapshot(), &request)?;
            let last = page.kvs.last().map(|kv| kv.key.clone());
            page.kvs.into_iter().for_each(&mut visit);
            match last {
                Some(last) if page.more => keys = keys.after(&last),
                _ => return Ok(()),
            }
        }
    }

    /// Makes the state durable and closes it. Returns its directory and the metadata of the backup.
    pub(crate) fn close(self) -> Result<(PathBuf, BackupHeader), RestoreError> {
        self.machine.storage().flush().map_err(unwritable)?;
        Ok((self.directory, self.header))
    }
}
