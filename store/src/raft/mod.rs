//! Consensus with openraft: types, log, state machine, network, snapshots, membership.
//!
//! No other folder depends on that crate, so an upgrade changes one place (D3). Other folders see
//! [`Store`](crate::Store) and a few plain types.

mod announce;
mod appends;
mod batch;
mod batch_delay;
mod committed;
mod config;
mod contact;
mod election;
mod election_timer;
mod force_new_cluster;
mod forward;
pub(crate) mod fuzz;
mod heartbeat;
mod identity;
mod integrity_monitor;
mod latency;
mod lease;
pub(crate) mod log;
mod maintenance;
mod membership;
mod messages;
mod metrics;
mod network;
mod node;
pub(crate) mod offline;
mod outgoing;
mod part_file;
mod planted;
mod pool;
mod progress;
mod propose;
mod read_index;
mod received;
mod record;
mod renewals;
mod retention;
mod route;
mod runtime;
mod serve;
mod sessions;
mod snapshot;
mod snapshot_slot;
mod state_machine;
#[cfg(test)]
mod suite_tests;
mod types;
mod verify;
mod view;
mod wire;

pub use self::config::{Sizes, StoreConfig, Timings};
pub(crate) use self::config::{log_dir, snapshots_dir, state_dir};
pub use self::contact::{CLUSTER_REPLACED, REMOVED};
pub use self::force_new_cluster::{
    ForceNewClusterError, RecoverError, RecoveredCluster, RestoreError, SurvivingReplica, inspect, recover, restore,
    restore_aside,
};
pub use self::identity::{Identity, IdentityError};
pub(crate) use self::lease::{LeaseQuestion, LeaseTime};
pub use self::log::LogOpenError;
pub(crate) use self::log::{LogStore, ReadOnlyDisk, SimDisk, Unsynced};
pub(crate) use self::membership::Change;
pub use self::membership::{MembershipError, SERVER_ID_KEY};
pub use self::node::OpenError;
pub(crate) use self::node::{Node, on, runtime};
pub use self::pool::{ConnectError, PeerConnector, PlainConnector, tune};
pub(crate) use self::serve::quarantined;
pub(crate) use self::snapshot::{Piece, PinnedExport};
pub use self::types::MemberNode;
pub use self::view::{Member, Role};
