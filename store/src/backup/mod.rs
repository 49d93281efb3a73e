//! Backups: the whole state as one stream with a checksum.
//!
//! `magic (8) | header length (4) | header, JSON | header CRC32 (4) | snapshot of the state | zeros | snapshot length (8) |
//! SHA-256 of all before (32)`
//! Numbers are big-endian. The zeros pad everything before the SHA-256 to a multiple of 512 bytes, because tools for
//! etcd snapshots check that.
//!
//! Any server can create a backup. It reads a consistent view, so writes continue.

mod aside;
pub(crate) mod fuzz;
mod read;
mod write;

pub use aside::{AsideState, CommittedEntry};
use bytes::Bytes;
use futures::stream::BoxStream;
pub use read::{BackupError, BackupFile};
use serde::{Deserialize, Serialize};
use trireme_kv::{KvError, Revision};
pub(crate) use write::stream;

const MAGIC: &[u8; 8] = b"TRIBACK1";
pub(crate) const FORMAT: u32 = 1;
/// Alignment of the SHA-256 in bytes.
const BLOCK_BYTES: u64 = 512;
const DIGEST_BYTES: u64 = 32;
const BODY_LENGTH_BYTES: u64 = 8;

/// Metadata of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    /// Version of the format.
    format: u32,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Revision of the state.
    pub revision: Revision,
    /// Log index of the state.
    pub applied_index: u64,
    /// Servers at that time, ordered by id.
    pub members: Vec<BackupMember>,
}

/// Server of the cluster at the time of the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMember {
    /// Raft id.
    pub id: u64,
    /// Server name.
    pub name: String,
}

impl BackupHeader {
    /// Creates a header in the current format.
    pub fn new(cluster_id: &str, revision: Revision, applied_index: u64, members: Vec<BackupMember>) -> Self {
        Self {
            format: FORMAT,
            cluster_id: cluster_id.to_owned(),
            revision,
            applied_index,
            members,
        }
    }
}

/// Running backup. The stream ends after the SHA-256, or with an error.
pub struct Backup {
    /// Metadata.
    pub header: BackupHeader,
    /// Estimated size in bytes; 0 if unknown.
    pub estimated_bytes: u64,
    /// Content.
    pub stream: BoxStream<'static, Result<Bytes, KvError>>,
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup")
            .field("header", &self.header)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
