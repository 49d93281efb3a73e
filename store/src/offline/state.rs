//! The state of a stopped server.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use serde::Serialize;
use trireme_engine::engine;
use trireme_engine::engine::EngineError;
use trireme_engine::engine::rocks::RocksStorage;
use trireme_kv::limits;
use trireme_mvcc::alarm::Alarm;
use trireme_mvcc::lease;
use trireme_mvcc::meta::State;
use trireme_mvcc::range::{ReadError, range};
use trireme_mvcc::storage::{Storage, StorageError};
use trireme_mvcc::types::{KeyRange, KeyValue, RangeRequest, Revision};

use super::log::key_text;
use super::{OfflineError, ServerFiles};
use crate::raft;

/// Number of slashes in the prefixes by which keys are counted: `/registry/apps/deployments/`.
const PREFIX_SLASHES: usize = 4;

/// State at its last flush, open for reading.
#[derive(Debug)]
pub struct StateFiles<'f> {
    storage: RocksStorage,
    state: State,
    /// Holds the directory's lock.
    _files: &'f ServerFiles,
}

/// Positions, members and alarms of a state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StateSummary {
    /// Current revision.
    pub revision: Revision,
    /// Oldest revision that can be read.
    pub compacted_revision: Revision,
    /// Index of the last applied entry; 0 if there is none. Later entries are in the log only.
    pub applied_index: u64,
    /// Term of that entry.
    pub applied_term: u64,
    /// Hash of the state. It is equal on all servers at the same index.
    pub state_hash: String,
    /// Number of leases.
    pub leases: usize,
    /// Voters and learners.
    pub members: String,
    /// Active alarms.
    pub alarms: Vec<String>,
}

/// Usage of the keys with one prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PrefixUse {
    /// Prefix.
    pub prefix: String,
    /// Number of keys.
    pub keys: u64,
    /// Size of the keys and their values, in bytes.
    pub bytes: u64,
    /// Size of the largest key with its value, in bytes.
    pub largest_bytes: u64,
    /// Key with the largest size.
    pub largest_key: String,
}

impl<'f> StateFiles<'f> {
    pub(super) fn open(files: &'f ServerFiles, directory: &Path) -> Result<Self, OfflineError> {
        let storage = RocksStorage::open_read_only(&engine::current_state(directory)?).map_err(EngineError::from)?;
        let state = State::load(&storage.snapshot()).map_err(EngineError::from)?;
        Ok(Self {
            storage,
            state,
            _files: files,
        })
    }

    /// Returns the positions, members and alarms of the state.
    ///
    /// # Errors
    /// [`OfflineError::State`].
    pub fn summary(&self) -> Result<StateSummary, OfflineError> {
        let leases = lease::leases(&self.storage.snapshot()).map_err(EngineError::from)?;
        let position = self.state.position.as_ref();
        let members = position.map(|position| raft::offline::members_of(&position.opaque));
        let hash = self.state.hash.iter().map(|byte| format!("{byte:02x}"));
        let alarm = |alarm: Alarm| format!("{:?} of server {}: {}", alarm.kind, alarm.member, alarm.cause);
        Ok(StateSummary {
            revision: self.state.revision,
            compacted_revision: self.state.compacted,
            applied_index: position.map_or(0, |position| position.index),
            applied_term: position.map_or(0, |position| position.term),
            state_hash: hash.collect(),
            leases: leases.len(),
            members: match members {
                None => "none".to_owned(),
                Some(Ok(members)) => members,
                Some(Err(error)) => format!("unreadable: {error}"),
            },
            alarms: self.state.alarms.iter().map(alarm).collect(),
        })
    }

    /// Counts the keys that begin with `prefix`, grouped by kind or by their first segments. Reads all of them.
    ///
    /// # Errors
    /// [`OfflineError::State`].
    pub fn usage(&self, prefix: &[u8]) -> Result<Vec<PrefixUse>, OfflineError> {
        let mut groups: BTreeMap<Vec<u8>, PrefixUse> = BTreeMap::new();
        self.visit(prefix, &mut |kv| {
            let group = group_of(&kv.key);
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            let found = groups.entry(group.to_vec()).or_insert_with(|| PrefixUse {
                prefix: key_text(group),
                keys: 0,
                bytes: 0,
                largest_bytes: 0,
                largest_key: String::new(),
            });
            found.keys += 1;
            found.bytes += bytes;
            if bytes > found.largest_bytes {
                found.largest_bytes = bytes;
                found.largest_key = key_text(&kv.key);
            }
            true
        })?;
        Ok(groups.into_values().collect())
    }

    /// Returns the first `limit` keys that begin with `prefix`, with their values.
    ///
    /// # Errors
    /// [`OfflineError::State`].
    pub fn keys(&self, prefix: &[u8], limit: usize) -> Result<Vec<KeyValue>, OfflineError> {
        let mut found = Vec::new();
        if limit > 0 {
            self.visit(prefix, &mut |kv| {
                found.push(kv);
                found.len() < limit
            })?;
        }
        Ok(found)
    }

    /// Returns one key; `None` if it does not exist.
    ///
    /// # Errors
    /// [`OfflineError::State`].
    pub fn key(&self, key: &[u8]) -> Result<Option<KeyValue>, OfflineError> {
        let request = RangeRequest::latest(KeyRange::key(Bytes::copy_from_slice(key)));
        Ok(self.read(&request)?.0.pop())
    }

    /// Visits all keys that begin with `prefix`, in order, as long as `visit` wants more.
    fn visit(&self, prefix: &[u8], visit: &mut dyn FnMut(KeyValue) -> bool) -> Result<(), OfflineError> {
        let mut range = KeyRange::prefix(Bytes::copy_from_slice(prefix));
        loop {
            let request = RangeRequest {
                bytes_max: limits::RANGE_PAGE_BYTES,
                ..RangeRequest::latest(range.clone())
            };
            let (page, more) = self.read(&request)?;
            let last = page.last().map(|kv| kv.key.clone());
            for kv in page {
                if !visit(kv) {
                    return Ok(());
                }
            }
            match last {
                Some(last) if more => range = range.after(&last),
                _ => return Ok(()),
            }
        }
    }

    fn read(&self, request: &RangeRequest) -> Result<(Vec<KeyValue>, bool), OfflineError> {
        let response = range(&self.storage.snapshot(), request).map_err(|error| match error {
            ReadError::Storage(error) => EngineError::from(error),
            other => EngineError::from(StorageError::Corrupt(other.to_string())),
        })?;
        Ok((response.kvs, response.more))
    }
}

/// Returns the prefix under which a key is counted.
fn group_of(key: &[u8]) -> &[u8] {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    match slashes.take(PREFIX_SLASHES).last() {
        Some((at, _)) => &key[..=at],
        None => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_counted_by_kind() {
        for (key, group) in [
            ("/registry/core/pods/shop/web", "/registry/core/pods/"),
            ("/registry/core/nodes/a", "/registry/core/nodes/"),
            ("/trireme/server-id", "/trireme/"),
            ("plain", "plain"),
        ] {
            assert_eq!(group_of(key.as_bytes()), group.as_bytes(), "{key}");
        }
    }
}
