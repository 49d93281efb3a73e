//! Replicated store: one server's replica, and consensus with the other servers.
//!
//! Other packages use it through the trait `trireme_kv::Kv`. [`Store`] implements it over Raft and RocksDB.
//! Only `raft/` depends on openraft, and only `trireme-engine` on RocksDB (D3). The meaning of a command
//! is defined in `trireme-mvcc`, without I/O.
//!
//! This package keeps invariants I1 (an acknowledged write survives), I2 (every server applies the same), I3 (watches)
//! and I5 (no write of a deposed leader's loop).

mod backup;
mod file_lock;
pub mod fuzz;
mod integrity;
pub mod offline;
mod quarantine;
pub mod raft;
mod server;
pub mod sim;
mod store;

pub use backup::{AsideState, Backup, BackupError, BackupFile, BackupHeader, BackupMember, CommittedEntry};
pub use file_lock::lock_in_time;
pub use raft::{
    CLUSTER_REPLACED, ConnectError, ForceNewClusterError, Identity, IdentityError, LogOpenError, Member, MemberNode,
    MembershipError, OpenError, PeerConnector, PlainConnector, REMOVED, RecoverError, RecoveredCluster, RestoreError,
    Role, SERVER_ID_KEY, Sizes, StoreConfig, SurvivingReplica, Timings, inspect, recover, restore, restore_aside, tune,
};
pub use server::quarantined_peer_service;
pub use store::{Store, StoreStatus};
pub use trireme_mvcc::alarm::{Alarm, AlarmKind, WHOLE_CLUSTER};

pub use crate::raft::log::LogUsage;
