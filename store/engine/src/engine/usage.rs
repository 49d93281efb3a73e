//! Disk usage of the state, and removal of compacted versions.
//!
//! Compacted versions are removed in short steps with pauses, while reads and writes continue. RocksDB frees their
//! space when it merges files.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use trireme_mvcc::compact;
use trireme_mvcc::storage::Storage;

use super::error::EngineError;
use super::limits::{EVENTS_MERGE_REVISIONS, REMOVAL_PAUSE_MIN, REMOVAL_TURN};
use super::replica::Engine;
use crate::blocking;
use crate::faults::{self, Failpoint};

/// Disk usage of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StateUsage {
    /// Number of keys at the current revision.
    pub live_keys: u64,
    /// Size of these keys and their values in bytes.
    pub live_bytes: u64,
    /// Number of revisions that can be read and watched.
    pub history_revisions: u64,
    /// Number of compacted revisions that are not removed yet.
    pub unremoved_revisions: u64,
    /// Size of the database in bytes, files and memory. 0 for a state in memory.
    pub database_bytes: u64,
    /// Estimated size of the data in it, in bytes. The rest is freed by later merges of files. 0 for a state in memory.
    pub content_bytes: u64,
    /// Size of the versions that were removed since [`Engine::merge_data`], in bytes. Some can still be in the files.
    pub removed_bytes: u64,
}

impl StateUsage {
    /// Estimated size of the history and the index in bytes, with removed versions that are still in the files.
    pub fn history_bytes(&self) -> u64 {
        self.database_bytes.saturating_sub(self.live_bytes)
    }
}

impl Engine {
    /// Disk usage of the state.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal.
    pub fn state_usage(&self) -> Result<StateUsage, EngineError> {
        let state = self.state();
        let live = state.live.unwrap_or_default();
        let storage = self.storage();
        Ok(StateUsage {
            live_keys: live.keys,
            live_bytes: live.bytes,
            history_revisions: u64::try_from(state.revision - state.compacted).unwrap_or(0),
            unremoved_revisions: compact::backlog(&storage.snapshot())?,
            database_bytes: storage.database_bytes(),
            content_bytes: storage.estimated_bytes(),
            removed_bytes: self.removed_bytes.load(Ordering::Relaxed) as u64,
        })
    }

    /// Removes a bounded number of compacted versions. Returns false if none are left. Blocking.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal.
    pub fn compact_step(&self) -> Result<bool, EngineError> {
        let _one_at_a_time = self.lock_compaction();
        let step = compact::compact_step(&*self.storage())?;
        if step.removed_rows > 0 {
            faults::point(Failpoint::CompactionRemoving);
        }
        // Deletions are written too, and count as unflushed.
        self.unflushed_bytes.fetch_add(step.written_bytes, Ordering::Relaxed);
        self.removed_bytes.fetch_add(step.removed_bytes, Ordering::Relaxed);
        Ok(step.more)
    }

    /// Returns the space of removed versions to the file system now. It rewrites all other versions, so the disk must have
    /// room for them. Blocking, while reads and writes continue.
    pub fn merge_data(&self) {
        self.removed_bytes.store(0, Ordering::Relaxed);
        self.storage().merge_data();
    }

    /// Removes compacted versions for up to [`REMOVAL_TURN`], with pauses as long as the steps. Returns whether more
    /// are left, in which case the caller calls again.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal.
    pub async fn remove_compacted(self: &Arc<Self>) -> Result<bool, EngineError> {
        let turn = Instant::now();
        while turn.elapsed() < REMOVAL_TURN {
            let step = Instant::now();
            let engine = Arc::clone(self);
            let done = blocking::run(move || engine.compact_step()).await;
            // This fails only if the runtime ends. The caller must then stop.
            let Ok(more) = done else { return Ok(false) };
            if !more? {
                self.merge_events().await;
                return Ok(false);
            }
            tokio::time::sleep(step.elapsed().max(REMOVAL_PAUSE_MIN)).await;
        }
        Ok(true)
    }

    /// Merges the files of the change index once many revisions were removed. RocksDB would not do it if no writes
    /// follow.
    async fn merge_events(self: &Arc<Self>) {
        let compacted = self.compacted_revision();
        let merged = self.events_merged.load(Ordering::Relaxed);
        if compacted - merged < EVENTS_MERGE_REVISIONS {
            return;
        }
        self.events_merged.store(compacted, Ordering::Relaxed);
        let storage = self.storage();
        let merging = blocking::run(move || storage.merge_events(compacted));
        // This fails only if the runtime ends.
        let _ = merging.await;
    }
}

const _: () = assert!(REMOVAL_TURN.as_millis() > 10 * REMOVAL_PAUSE_MIN.as_millis());
const _: () = assert!(Duration::from_secs(1).as_millis() > REMOVAL_TURN.as_millis());
