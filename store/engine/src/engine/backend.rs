//! Storage of an engine: RocksDB or memory, chosen when it is opened.

use std::sync::Arc;

use bytes::Bytes;
use trireme_mvcc::memory::{MemoryCursor, MemorySnapshot, MemoryStorage};
use trireme_mvcc::storage::{Access, Cursor, Storage, StorageError, StorageRead, Table, WriteBatch};
use trireme_mvcc::types::Revision;

use super::rocks::{RocksCursor, RocksSnapshot, RocksStorage};
use super::simulated::SimulatedStorage;
use super::state_directory::Generation;

/// Storage in a database or in memory.
#[derive(Debug)]
pub(crate) struct Backend {
    // Declared before `dir`: the database must close before its files are removed.
    kind: Kind,
    dir: Option<Generation>,
}

#[derive(Debug)]
enum Kind {
    Rocks(Box<RocksStorage>),
    /// With a [`SimulatedStorage`], flushes survive a simulated restart.
    Memory(MemoryStorage, Option<Arc<SimulatedStorage>>),
}

impl Backend {
    pub(crate) fn rocks(storage: RocksStorage, dir: Generation) -> Self {
        Self {
            kind: Kind::Rocks(Box::new(storage)),
            dir: Some(dir),
        }
    }

    pub(crate) fn memory() -> Self {
        Self::of_memory(MemoryStorage::new(), None)
    }

    /// Opens the state in `simulated` and flushes to it.
    pub(crate) fn simulated(simulated: Arc<SimulatedStorage>) -> Self {
        let storage = simulated.state().map_or_else(MemoryStorage::new, MemoryStorage::from);
        Self::of_memory(storage, Some(simulated))
    }

    fn of_memory(storage: MemoryStorage, simulated: Option<Arc<SimulatedStorage>>) -> Self {
        Self {
            kind: Kind::Memory(storage, simulated),
            dir: None,
        }
    }

    /// Makes this state the one that a simulated restart finds.
    pub(crate) fn keep_in(&mut self, new: Arc<SimulatedStorage>) {
        if let Kind::Memory(storage, simulated) = &mut self.kind {
            new.flush(storage.snapshot());
            *simulated = Some(new);
        }
    }

    /// Returns true if reads may access a disk.
    pub(crate) fn is_on_disk(&self) -> bool {
        self.dir.is_some()
    }

    /// Returns true if a write may have to wait for the disk.
    pub(crate) fn is_behind(&self) -> bool {
        match &self.kind {
            Kind::Rocks(storage) => storage.is_behind(),
            Kind::Memory(..) => false,
        }
    }

    /// Makes all writes so far durable.
    pub(crate) fn flush(&self) -> Result<(), StorageError> {
        match &self.kind {
            Kind::Rocks(storage) => storage.flush(),
            Kind::Memory(storage, simulated) => {
                if let Some(simulated) = simulated {
                    simulated.flush(storage.snapshot());
                }
                Ok(())
            }
        }
    }

    /// Estimated size in bytes.
    pub(crate) fn estimated_bytes(&self) -> u64 {
        match &self.kind {
            Kind::Rocks(storage) => storage.estimated_bytes(),
            Kind::Memory(..) => 0,
        }
    }

    /// Size of the database in bytes, files and memory.
    pub(crate) fn database_bytes(&self) -> u64 {
        match &self.kind {
            Kind::Rocks(storage) => storage.database_bytes(),
            Kind::Memory(..) => 0,
        }
    }

    /// Compacts the files of the change index below a revision whose entries were all removed. Blocking.
    pub(crate) fn merge_events(&self, before: Revision) {
        match &self.kind {
            Kind::Rocks(storage) => storage.merge_events(before),
            Kind::Memory(..) => {}
        }
    }

    /// Compacts the files of all versions. Blocking.
    pub(crate) fn merge_data(&self) {
        match &self.kind {
            Kind::Rocks(storage) => storage.merge_data(),
            Kind::Memory(..) => {}
        }
    }

    /// Removes the files once the last reader has finished.
    pub(crate) fn retire(&self) {
        if let Some(dir) = &self.dir {
            dir.retire();
        }
    }
}

impl Storage for Backend {
    type Snapshot<'a> = BackendSnapshot<'a>;

    fn snapshot(&self) -> BackendSnapshot<'_> {
        match &self.kind {
            Kind::Rocks(storage) => BackendSnapshot::Rocks(storage.snapshot()),
            Kind::Memory(storage, _) => BackendSnapshot::Memory(storage.snapshot()),
        }
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        match &self.kind {
            Kind::Rocks(storage) => storage.write(batch),
            Kind::Memory(storage, simulated) => {
                storage.write(batch)?;
                if let Some(simulated) = simulated {
                    simulated.written(|| storage.snapshot());
                }
                Ok(())
            }
        }
    }
}

/// Snapshot of a [`Backend`].
#[derive(Debug)]
pub(crate) enum BackendSnapshot<'a> {
    Rocks(RocksSnapshot<'a>),
    Memory(MemorySnapshot),
}

impl StorageRead for BackendSnapshot<'_> {
    type Cursor<'c>
        = BackendCursor<'c>
    where
        Self: 'c;

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        match self {
            Self::Rocks(snapshot) => snapshot.get(table, key),
            Self::Memory(snapshot) => snapshot.get(table, key),
        }
    }

    fn cursor(&self, table: Table, access: Access) -> BackendCursor<'_> {
        match self {
            Self::Rocks(snapshot) => BackendCursor::Rocks(snapshot.cursor(table, access)),
            Self::Memory(snapshot) => BackendCursor::Memory(snapshot.cursor(table, access)),
        }
    }
}

/// Cursor of a [`BackendSnapshot`].
#[derive(Debug)]
pub(crate) enum BackendCursor<'a> {
    Rocks(RocksCursor<'a>),
    Memory(MemoryCursor<'a>),
}

impl Cursor for BackendCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), StorageError> {
        match self {
            Self::Rocks(cursor) => cursor.seek(key),
            Self::Memory(cursor) => cursor.seek(key),
        }
    }

    fn next(&mut self) -> Result<(), StorageError> {
        match self {
            Self::Rocks(cursor) => cursor.next(),
            Self::Memory(cursor) => cursor.next(),
        }
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Self::Rocks(cursor) => cursor.entry(),
            Self::Memory(cursor) => cursor.entry(),
        }
    }
}
