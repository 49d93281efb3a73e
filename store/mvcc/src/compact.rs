//! Physical compaction: removes compacted versions in small steps, beside reads and writes.
//!
//! The compaction command only moves the watermark, at once and on every server alike. The removal then follows the
//! change index from its last position. Each change below the watermark makes the version before it unreadable. The
//! progress is stored with the removals, so a crash repeats at most one step, which is harmless. The revision of the
//! watermark keeps its events and the versions that they replaced, so that a watch can start there.
//!
//! Each change is handled once and removes at most one older version. A step never moves a cursor over removed rows: the
//! storage keeps a tombstone for each, so the cost for a key with many versions would be quadratic.

use crate::keys;
use crate::limits::COMPACT_STEP_EVENTS;
use crate::meta::{CompactionProgress, Revisions, load_removed, store_removed};
use crate::record::Record;
use crate::storage::{Access, Cursor, Storage, StorageError, StorageRead, Table, WriteBatch};
use crate::types::{EventKind, Revision};
use crate::view::split_event;

/// Result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactStep {
    /// Number of removed rows in the table `Data`.
    pub removed_rows: usize,
    /// Size of the removed versions in bytes, without compression.
    pub removed_bytes: usize,
    /// Size of the written batch in bytes.
    pub written_bytes: usize,
    /// True if more versions are left.
    pub more: bool,
}

/// Runs one step of bounded size. Steps must not run concurrently.
pub fn compact_step<S: Storage>(storage: &S) -> Result<CompactStep, StorageError> {
    compact_step_of(storage, COMPACT_STEP_EVENTS)
}

/// Runs one step over at most `events` changes.
pub fn compact_step_of<S: Storage>(storage: &S, events: usize) -> Result<CompactStep, StorageError> {
    let snapshot = storage.snapshot();
    let watermark = Revisions::load(&snapshot)?.compacted;
    let removed = load_removed(&snapshot)?;
    if removed.revision >= watermark {
        return Ok(CompactStep {
            removed_rows: 0,
            removed_bytes: 0,
            written_bytes: 0,
            more: false,
        });
    }
    let mut batch = WriteBatch::default();
    let upper = Some(keys::event_key(watermark, 0));
    let mut index = snapshot.cursor(Table::Events, Access::Ordered { upper });
    let mut versions = snapshot.cursor(Table::Data, Access::OneKey);
    index.seek(&keys::event_key(removed.revision, removed.sub))?;
    let mut done = CompactionProgress::before(watermark);
    let mut seen = 0;
    let mut removed_bytes = 0;
    while let Some((key, value)) = index.entry() {
        let (revision, sub) = keys::split_event_key(key)?;
        if seen == events {
            done = CompactionProgress { revision, sub };
            break;
        }
        seen += 1;
        let (kind, user_key) = split_event(value)?;
        removed_bytes += remove_replaced(&mut versions, user_key, revision, &mut batch)?;
        if kind == EventKind::Delete {
            batch.delete(Table::Data, keys::data_key(user_key, revision));
        }
        index.next()?;
    }
    let removed_rows = batch.len();
    let more = done.revision < watermark;
    if !more {
        // The index below the watermark is never read, so one range deletion removes it.
        batch.delete_range(Table::Events, Vec::new(), keys::event_key(watermark, 0));
    }
    store_removed(&mut batch, done);
    drop((index, versions));
    let written_bytes = batch.bytes();
    storage.write(batch)?;
    Ok(CompactStep {
        removed_rows,
        removed_bytes,
        written_bytes,
        more,
    })
}

/// Counts the revisions that are compacted but still use space.
pub fn backlog<R: StorageRead>(reader: &R) -> Result<u64, StorageError> {
    let watermark = Revisions::load(reader)?.compacted;
    let removed = load_removed(reader)?;
    Ok(u64::try_from(watermark - removed.revision).unwrap_or(0))
}

/// Removes the version that the change of a key at `revision` replaced, and returns its size in bytes. Earlier changes
/// removed older ones.
fn remove_replaced<C: Cursor>(
    versions: &mut C,
    user_key: &[u8],
    revision: Revision,
    batch: &mut WriteBatch,
) -> Result<usize, StorageError> {
    let target = keys::data_key(user_key, revision);
    versions.seek(&target)?;
    let escaped = &target[..target.len() - size_of::<Revision>()];
    if let Some((found, value)) = versions.entry()
        && found == target
    {
        if Record::decode(value)?.is_first() {
            return Ok(0);
        }
        versions.next()?;
    }
    if let Some((found, value)) = versions.entry()
        && found.starts_with(escaped)
    {
        batch.delete(Table::Data, found.to_vec());
        return Ok(found.len() + value.len());
    }
    Ok(0)
}
