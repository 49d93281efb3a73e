//! Consistent view of the state that can be exported several times.
//!
//! Every export of a view has the same bytes, so a transfer that broke off can continue.

use std::io::Write;

use trireme_mvcc::meta::State;
use trireme_mvcc::snapshot::{Exporter, SnapshotHeader};
use trireme_mvcc::storage::Storage;

use super::backend::BackendSnapshot;
use super::error::EngineError;
use super::replica::Engine;

/// Consistent view of the state.
#[derive(Debug)]
pub struct Pinned<'a> {
    snapshot: BackendSnapshot<'a>,
    header: SnapshotHeader,
}

impl Engine {
    /// Runs `work` with a view of the current state. It does not block writes.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal.
    pub fn pinned<T>(&self, work: impl FnOnce(&Pinned<'_>) -> T) -> Result<T, EngineError> {
        let storage = self.storage();
        let snapshot = storage.snapshot();
        let header = SnapshotHeader::from(&State::load(&snapshot)?);
        Ok(work(&Pinned { snapshot, header }))
    }
}

impl Engine {
    /// Estimated size of an export in bytes; 0 if unknown.
    pub fn estimated_bytes(&self) -> u64 {
        self.storage().estimated_bytes()
    }
}

impl Pinned<'_> {
    /// Position and revision of the view.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Writes the whole view. Blocking.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal; [`EngineError::Stream`].
    pub fn export(&self, writer: &mut impl Write) -> Result<(), EngineError> {
        let mut exporter = Exporter::new(&self.snapshot)?;
        while let Some(chunk) = exporter.next_chunk()? {
            writer.write_all(&chunk).map_err(EngineError::Stream)?;
        }
        writer.flush().map_err(EngineError::Stream)
    }
}
