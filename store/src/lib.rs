//! Replicated store: one server's replica, and consensus with the other servers.
//!
//! Other packages use it through the trait [`Kv`](kv::Kv). [`Store`] implements it over Raft and RocksDB, [`LocalKv`]
//! in memory for tests. Only `raft/` depends on openraft, and only `engine/` on RocksDB (D3). The meaning of a command
//! is defined in `trireme-mvcc`, without I/O.
//!
//! This package keeps invariants I1 (an acknowledged write survives), I2 (every server applies the same), I3 (watches)
//! and I5 (no write of a deposed leader's loop).

mod backup;
mod blocking;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod engine;
mod faults;
mod file_lock;
pub mod flow_control;
mod freshness;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod integrity;
pub mod kv;
mod lease;
pub mod limits;
mod local;
pub mod metrics;
pub mod offline;
mod pages;
mod quarantine;
mod raft;
pub mod request_id;
mod server;
#[cfg(feature = "sim")]
pub mod sim;
mod space;
mod store;
mod watch;

pub use backup::{AsideState, Backup, BackupError, BackupFile, BackupHeader, BackupMember, CommittedEntry};
#[cfg(feature = "faults")]
pub use faults::{Failpoint, Planted, follow_failpoints};
pub use file_lock::lock_in_time;
pub use local::LocalKv;
pub use raft::{
    CLUSTER_REPLACED, ConnectError, ForceNewClusterError, Identity, IdentityError, LogOpenError, Member, MemberNode,
    MembershipError, OpenError, PeerConnector, PlainConnector, REMOVED, RecoverError, RecoveredCluster, RestoreError,
    Retention, Role, SERVER_ID_KEY, Sizes, StoreConfig, SurvivingReplica, Timings, inspect, recover, restore,
    restore_aside, tune,
};
pub use server::etcd::{ETCD_CLIENT_URL_PREFIX, ETCD_VERSION, FastPath, FastPathBody, FastPathKv, ReplayedBody};
pub use server::quarantined_peer_service;
pub use space::{DiskSpace, DiskSpaceLimits, FullDiskGuard};
pub use store::{LogUsage, Store, StoreStatus};
pub use trireme_mvcc::alarm::{Alarm, AlarmKind, WHOLE_CLUSTER};
