//! Checks a snapshot without installing it.
//!
//! A failed installation ends the server. So a snapshot from outside is checked first: a damaged one is rejected, and
//! the server continues.

use std::io::Read;

use trireme_mvcc::memory::{MemorySnapshot, MemoryStorage};
use trireme_mvcc::snapshot::SnapshotHeader;
use trireme_mvcc::storage::{Storage, StorageError, WriteBatch};

use super::error::EngineError;
use super::replica::import_into;

/// Storage that discards all writes.
#[derive(Debug, Default)]
struct NullStorage(MemoryStorage);

impl Storage for NullStorage {
    type Snapshot<'a> = MemorySnapshot;

    fn snapshot(&self) -> MemorySnapshot {
        self.0.snapshot()
    }

    fn write(&self, _batch: WriteBatch) -> Result<(), StorageError> {
        Ok(())
    }
}

/// Reads and checks a whole snapshot.
///
/// # Errors
/// [`EngineError`] tells what is wrong with it.
pub fn verify_snapshot(reader: &mut impl Read) -> Result<SnapshotHeader, EngineError> {
    import_into(&NullStorage::default(), reader)
}
