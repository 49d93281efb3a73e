//! Metadata of the state: one row of the table `Meta`.
//!
//! It is in the same batch as the data, so revision, watermark, hash and applied position always match the data
//! (invariant I1). A second row holds the progress of physical compaction. Only the background removal writes it, never
//! `apply`.

use bytes::Bytes;

use crate::alarm::Alarms;
use crate::codec::{DecodeError, Reader, Writer};
use crate::hash::StateHash;
use crate::storage::{StorageError, StorageRead, Table, WriteBatch};
use crate::types::{Event, EventKind, Revision};
use crate::version::{ClusterVersion, FIRST_VERSION};

/// The first format had no alarms and no counts of live keys.
const FORMAT_WITHOUT_ALARMS: u8 = 1;
/// Format of the first cluster version.
const FORMAT: u8 = 2;
/// Format of all later cluster versions. It starts with the revisions and the version, and the version defines the rest. So
/// every release can name the version of a state that it cannot read.
const FORMAT_WITH_VERSION: u8 = 3;
const KEY_STATE: &[u8] = b"state";
const KEY_REMOVED: &[u8] = b"removed";

/// Revision of an empty store.
pub const FIRST_REVISION: Revision = 1;

/// Position of the last applied entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedPosition {
    /// Raft term.
    pub term: u64,
    /// Raft index.
    pub index: u64,
    /// Data of the Raft layer, such as the full log id and the membership.
    pub opaque: Bytes,
}

/// State without the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// Current revision.
    pub revision: Revision,
    /// Compaction watermark: the oldest readable revision; 0 without a compaction.
    pub compacted: Revision,
    /// Hash over all applied entries.
    pub hash: StateHash,
    /// Last applied entry; `None` before the first.
    pub position: Option<AppliedPosition>,
    /// Active alarms.
    pub alarms: Alarms,
    /// Size of the live data; `None` for a state of the first format that was not counted yet.
    pub live: Option<LiveStats>,
    /// Cluster version.
    pub version: ClusterVersion,
}

/// Revisions that a read must respect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revisions {
    /// Current revision.
    pub revision: Revision,
    /// Compaction watermark: the oldest readable revision; 0 without a compaction.
    pub compacted: Revision,
}

impl Revisions {
    /// Reads only the revisions of a state.
    pub fn load(reader: &impl StorageRead) -> Result<Self, StorageError> {
        let Some(bytes) = reader.get(Table::Meta, KEY_STATE)? else {
            return Ok(State::default().revisions());
        };
        let mut reader = Reader::new(bytes);
        read_revisions(&mut reader)
            .map(|(_, revisions)| revisions)
            .map_err(malformed)
    }
}

/// Reads the format and the revisions, with which every format starts.
fn read_revisions(reader: &mut Reader) -> Result<(u8, Revisions), DecodeError> {
    let format = reader.byte()?;
    if !matches!(format, FORMAT_WITHOUT_ALARMS | FORMAT | FORMAT_WITH_VERSION) {
        return Err(DecodeError::UnknownTag {
            what: "state format",
            tag: format,
        });
    }
    let (revision, compacted) = (reader.signed()?, reader.signed()?);
    Ok((format, Revisions { revision, compacted }))
}

/// Reads the cluster version, which follows the revisions.
fn read_version(reader: &mut Reader, format: u8) -> Result<ClusterVersion, DecodeError> {
    if format != FORMAT_WITH_VERSION {
        return Ok(ClusterVersion::default());
    }
    Ok(ClusterVersion {
        number: u32::try_from(reader.number()?).map_err(|_| DecodeError::Overflow)?,
        since_index: reader.number()?,
    })
}

/// Reads only the cluster version of a state; `None` if the state has neither data nor a raised version.
pub fn load_version(reader: &impl StorageRead) -> Result<Option<u32>, StorageError> {
    let Some(bytes) = reader.get(Table::Meta, KEY_STATE)? else {
        return Ok(None);
    };
    let mut reader = Reader::new(bytes);
    let (format, revisions) = read_revisions(&mut reader).map_err(malformed)?;
    let version = read_version(&mut reader, format).map_err(malformed)?.number;
    Ok((version != FIRST_VERSION || revisions.revision != FIRST_REVISION).then_some(version))
}

fn malformed(error: DecodeError) -> StorageError {
    StorageError::Corrupt(format!("the state record is malformed: {error}"))
}

/// Size of the data at the current revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LiveStats {
    /// Number of keys.
    pub keys: u64,
    /// Size of keys and values in bytes.
    pub bytes: u64,
}

impl LiveStats {
    /// Updates the numbers for an event.
    pub(crate) fn note(&mut self, event: &Event) {
        if let Some(before) = &event.prev_kv {
            self.keys = self.keys.saturating_sub(1);
            self.bytes = self.bytes.saturating_sub(size(&before.key, &before.value));
        }
        if event.kind == EventKind::Put {
            self.add(&event.kv.key, &event.kv.value);
        }
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.keys += 1;
        self.bytes += size(key, value);
    }
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

impl Default for State {
    fn default() -> Self {
        Self {
            revision: FIRST_REVISION,
            compacted: 0,
            hash: StateHash::default(),
            position: None,
            alarms: Alarms::default(),
            live: Some(LiveStats::default()),
            version: ClusterVersion::default(),
        }
    }
}

impl State {
    /// Reads the state of a view; the default for an empty storage.
    pub fn load(reader: &impl StorageRead) -> Result<Self, StorageError> {
        match reader.get(Table::Meta, KEY_STATE)? {
            None => Ok(Self::default()),
            Some(bytes) => Self::decode(bytes).map_err(malformed),
        }
    }

    /// Revisions that a read must respect.
    pub fn revisions(&self) -> Revisions {
        Revisions {
            revision: self.revision,
            compacted: self.compacted,
        }
    }

    /// Adds the state to a batch.
    pub fn store(&self, batch: &mut WriteBatch) {
        batch.put(Table::Meta, KEY_STATE.to_vec(), self.encode());
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self {
            revision,
            compacted,
            hash,
            position,
            alarms,
            live,
            version,
        } = self;
        let mut writer = Writer::default();
        let is_first = *version == ClusterVersion::default();
        writer.byte(if is_first { FORMAT } else { FORMAT_WITH_VERSION });
        writer.signed(*revision);
        writer.signed(*compacted);
        if !is_first {
            writer.number(version.number.into());
            writer.number(version.since_index);
        }
        writer.slice(hash);
        writer.flag(position.is_some());
        if let Some(AppliedPosition { term, index, opaque }) = position {
            writer.number(*term);
            writer.number(*index);
            writer.slice(opaque);
        }
        alarms.write(&mut writer);
        writer.flag(live.is_some());
        if let Some(LiveStats { keys, bytes }) = live {
            writer.number(*keys);
            writer.number(*bytes);
        }
        writer.out
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let (format, Revisions { revision, compacted }) = read_revisions(&mut reader)?;
        let version = read_version(&mut reader, format)?;
        let hash = StateHash::try_from(&reader.slice()?[..]).map_err(|_| DecodeError::Truncated)?;
        let position = if reader.flag()? {
            let (term, index) = (reader.number()?, reader.number()?);
            // The data is copied, so that a long-lived position does not keep the storage's buffer.
            Some(AppliedPosition {
                term,
                index,
                opaque: Bytes::copy_from_slice(&reader.slice()?),
            })
        } else {
            None
        };
        let (mut alarms, mut live) = (Alarms::default(), None);
        if format != FORMAT_WITHOUT_ALARMS {
            alarms = Alarms::read(&mut reader)?;
            if reader.flag()? {
                live = Some(LiveStats {
                    keys: reader.number()?,
                    bytes: reader.number()?,
                });
            }
        }
        reader.finish()?;
        Ok(Self {
            revision,
            compacted,
            hash,
            position,
            alarms,
            live,
            version,
        })
    }
}

/// Progress of physical compaction: the first change whose replaced version may still exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct CompactionProgress {
    pub(crate) revision: Revision,
    /// Position within the revision.
    pub(crate) sub: u32,
}

impl CompactionProgress {
    pub(crate) fn before(revision: Revision) -> Self {
        Self { revision, sub: 0 }
    }
}

pub(crate) fn load_removed(reader: &impl StorageRead) -> Result<CompactionProgress, StorageError> {
    let Some(bytes) = reader.get(Table::Meta, KEY_REMOVED)? else {
        return Ok(CompactionProgress::default());
    };
    read_removed(bytes).map_err(|error| StorageError::Corrupt(format!("the compaction mark is malformed: {error}")))
}

fn read_removed(bytes: Bytes) -> Result<CompactionProgress, DecodeError> {
    let mut reader = Reader::new(bytes);
    let revision = reader.signed()?;
    // The first release wrote only the revision.
    let sub = if reader.is_empty() { 0 } else { reader.number()? };
    reader.finish()?;
    Ok(CompactionProgress {
        revision,
        sub: u32::try_from(sub).map_err(|_| DecodeError::Overflow)?,
    })
}

pub(crate) fn store_removed(batch: &mut WriteBatch, removed: CompactionProgress) {
    let mut writer = Writer::default();
    writer.signed(removed.revision);
    writer.number(removed.sub.into());
    batch.put(Table::Meta, KEY_REMOVED.to_vec(), writer.out);
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::memory::MemoryStorage;
    use crate::storage::Storage;

    #[test]
    fn state_comes_back() {
        let position = AppliedPosition {
            term: 3,
            index: 900,
            opaque: "membership".into(),
        };
        for position in [None, Some(position)] {
            let state = State {
                revision: 77,
                compacted: 12,
                hash: [9; 16],
                position,
                alarms: Alarms::default(),
                live: Some(LiveStats { keys: 7, bytes: 300 }),
                version: ClusterVersion {
                    number: 2,
                    since_index: 800,
                },
            };
            assert_eq!(State::decode(state.encode().into()).unwrap(), state);
            let storage = MemoryStorage::new();
            let mut batch = WriteBatch::default();
            state.store(&mut batch);
            storage.write(batch).unwrap();
            assert_eq!(Revisions::load(&storage.snapshot()).unwrap(), state.revisions());
            for cut in 0..state.encode().len() {
                assert!(
                    State::decode(state.encode()[..cut].to_vec().into()).is_err(),
                    "cut at {cut}"
                );
            }
        }
    }
}
