//! Interface of the store to all layers above it.
//!
//! `trireme_store::Store` implements [`Kv`] with replication. `LocalKv` of `trireme-engine` implements it with one state
//! machine in memory, for tests. Both pass one conformance suite.

pub mod flow_control;
mod freshness;
pub mod limits;
pub mod metrics;
pub mod pages;
pub mod request_id;
pub mod retention;
pub mod shared_change;
pub mod space;
pub mod topics;
pub mod watch_metrics;

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use trireme_mvcc::command::CommandError;
use trireme_mvcc::outcome::Refusal;
use trireme_mvcc::range::ReadError;
pub use trireme_mvcc::types::*;

use crate::flow_control::{FlowControl, Overloaded, PriorityLevel, Requester};
pub use crate::freshness::Freshness;
pub use crate::pages::RangePages;
pub use crate::topics::{TopicExtractor, TopicFilter};

/// Leadership under which a decision was made, as a Raft term.
///
/// A write that carries a leadership fails with [`KvError::Deposed`] if it is applied in another term (invariant I5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Leadership {
    /// Raft term.
    pub term: u64,
}

/// Consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began, through any server.
    Linearizable,
    /// The read uses the current state of this server's replica, which may be behind.
    Serializable,
    /// The read waits until this server's replica has reached this revision.
    AtLeast(Revision),
}

/// Error of the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    /// The revision is compacted. A retry cannot help; list again.
    #[error("revision {requested} has been compacted; the oldest available is {oldest}")]
    Compacted {
        /// Requested revision.
        requested: Revision,
        /// Oldest available revision.
        oldest: Revision,
    },
    /// The revision is in the future.
    #[error("revision {requested} is in the future; the store is at {current}")]
    FutureRevision {
        /// Requested revision.
        requested: Revision,
        /// Current revision.
        current: Revision,
    },
    /// The request is invalid. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The write was decided under a leadership that has ended. Nothing was changed.
    #[error("leadership of term {decided} has ended; the term is now {current}")]
    Deposed {
        /// Term of the decision.
        decided: u64,
        /// Current term.
        current: u64,
    },
    /// No leader was reached, and the request was certainly not executed. It is safe to retry.
    #[error("no leader: {0}")]
    Unavailable(String),
    /// The request was sent, but its outcome is unknown: it may still be executed, once. Do not retry it without a
    /// precondition.
    #[error("the outcome of the write is unknown: {0}")]
    UnknownOutcome(String),
    /// The lease does not exist. Nothing was changed.
    #[error("lease {id} does not exist")]
    LeaseNotFound {
        /// The lease.
        id: i64,
    },
    /// The lease exists already. Nothing was changed.
    #[error("lease {id} exists already")]
    LeaseExists {
        /// The lease.
        id: i64,
    },
    /// The request keeps the value or the lease of a key that does not exist. Nothing was changed.
    #[error("the key does not exist")]
    KeyNotFound,
    /// A server's disk is nearly full. Only requests that free space are accepted. Nothing was changed.
    #[error("a server's disk is nearly full; only deletions and compactions are accepted until there is space")]
    NoSpace,
    /// The servers' data differ and no majority agrees. All writes are rejected. Nothing was changed.
    #[error(
        "the servers' data differ and no majority agrees; writes are rejected until an administrator has replaced the damaged servers"
    )]
    Corrupt,
    /// Values cannot be encrypted. Nothing was changed.
    #[error("{0}")]
    Encryption(String),
    /// The server is overloaded. Nothing was done.
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
    /// The store is shutting down or has failed.
    #[error("the store has stopped: {0}")]
    Stopped(String),
}

/// Request for a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchRequest {
    /// Watched keys.
    pub range: KeyRange,
    /// First revision to deliver; 0 for all changes after now.
    pub start_revision: Revision,
}

/// Message of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchBatch {
    /// Changes in order. All changes of a revision are in one batch (invariant I3). It may be empty.
    pub events: Vec<Arc<Event>>,
    /// All changes of the range up to this revision are delivered.
    pub progress: Revision,
}

/// A running watch. Dropping it ends it.
#[async_trait]
pub trait Watcher: Send {
    /// Waits for the next changes. An empty batch reports progress: the watcher has caught up, and only other keys
    /// changed. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`KvError::Compacted`] if the watcher fell behind the history; [`KvError::Stopped`] at shutdown. Both are final.
    async fn next(&mut self) -> Result<WatchBatch, KvError>;
}

/// Consistent, replicated key-value store with revisions.
#[async_trait]
pub trait Kv: Send + Sync + 'static {
    /// Reads a range. Use [`RangePages`] for whole ranges that may be large.
    ///
    /// # Errors
    /// [`KvError::Compacted`], [`KvError::FutureRevision`], [`KvError::Unavailable`]; [`KvError::Invalid`] if the
    /// response exceeds [`RANGE_BYTES_MAX`](trireme_mvcc::limits::RANGE_BYTES_MAX) and the request sets no bound.
    async fn range(&self, request: RangeRequest, consistency: Consistency) -> Result<RangeResponse, KvError>;

    /// Executes a transaction. When it returns, the write is durable on a majority and applied on this server.
    /// Exception: if the leader cannot reach this server, the result comes through another server.
    ///
    /// # Errors
    /// All variants except those for reads; [`KvError::UnknownOutcome`] after the deadline.
    async fn txn(&self, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError>;

    /// Executes a transaction with a priority level.
    ///
    /// # Errors
    /// Those of [`txn`](Self::txn).
    async fn txn_in(&self, level: PriorityLevel, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        let _ = level;
        self.txn(txn, fence).await
    }

    /// Counts the keys of a range at a revision, as work of the requester's priority level.
    ///
    /// # Errors
    /// Those of [`range`](Self::range), and [`KvError::Overloaded`].
    async fn count_in(&self, requester: Requester, range: KeyRange, revision: Revision) -> Result<u64, KvError> {
        let _ = requester;
        let request = RangeRequest {
            revision,
            count_only: true,
            ..RangeRequest::latest(range)
        };
        let counted = self.range(request, Consistency::Serializable).await?;
        Ok(counted.count.unwrap_or(0))
    }

    /// Flow control of this server; `None` if the store has none.
    fn flow_control(&self) -> Option<&Arc<FlowControl>> {
        None
    }

    /// Watches a range on this server's replica.
    ///
    /// # Errors
    /// [`KvError::Compacted`] if `start_revision` is compacted.
    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watcher>, KvError>;

    /// Watches one topic of a range. It delivers all changes with this topic. A store that does not support topics
    /// delivers other changes, too.
    ///
    /// # Errors
    /// Those of [`watch`](Self::watch).
    async fn watch_topic(&self, request: WatchRequest, _filter: TopicFilter) -> Result<Box<dyn Watcher>, KvError> {
        self.watch(request).await
    }

    /// Removes all versions that are superseded at `revision`. Their space is freed in the background.
    ///
    /// # Errors
    /// [`KvError::Compacted`] if the revision is compacted already, [`KvError::FutureRevision`].
    async fn compact(&self, revision: Revision) -> Result<(), KvError>;

    /// Hashes all data of this server's replica that is readable up to `revision`, or up to the latest one if it is 0.
    /// It reads all of it on the blocking pool, which takes a few seconds per gigabyte.
    ///
    /// # Errors
    /// [`KvError::Compacted`], [`KvError::FutureRevision`].
    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, KvError>;

    /// Revision that this server's replica has applied.
    fn applied_revision(&self) -> Revision;

    /// Waits until this server's replica has applied `revision`.
    ///
    /// # Errors
    /// [`KvError::Stopped`].
    async fn wait_applied(&self, revision: Revision) -> Result<(), KvError>;

    /// Returns the freshness of this server's replica, which has none without contact to a leader. The receiver is notified only
    /// when contact begins or ends. `None` for an unreplicated store.
    fn contact(&self) -> Option<watch::Receiver<Option<Freshness>>> {
        None
    }
}

/// Granted lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseGranted {
    /// Lease id.
    pub id: i64,
    /// Granted time to live in seconds. It may exceed the requested one.
    pub ttl_s: i64,
    /// Current revision. A grant does not change it.
    pub revision: Revision,
}

/// Status of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseStatus {
    /// Granted time to live in seconds.
    pub granted_ttl_s: i64,
    /// Remaining time by the leader's clock in seconds, rounded up; 0 if it has expired and is about to be revoked.
    pub remaining_ttl_s: i64,
    /// Attached keys in order; empty if not requested.
    pub keys: Vec<bytes::Bytes>,
}

/// Leases. A lease deletes its keys unless it is renewed in time.
///
/// Leases are part of the replicated state; only their remaining time runs on the leader's clock. A lease may live
/// longer than granted after a change of leader, but never shorter. It is not a mutex: its holder may have lost it
/// without knowing. Use revisions for fencing.
#[async_trait]
pub trait Leases: Send + Sync + 'static {
    /// Creates a lease. With an `id` of 0 the store chooses the id. A `ttl_s` below
    /// [`LEASE_TTL_MIN_S`](crate::limits::LEASE_TTL_MIN_S) is raised to it.
    ///
    /// # Errors
    /// [`KvError::LeaseExists`]; [`KvError::Invalid`] if the time exceeds
    /// [`LEASE_TTL_MAX_S`](trireme_mvcc::limits::LEASE_TTL_MAX_S); those of [`Kv::txn`].
    async fn grant(&self, id: i64, ttl_s: i64) -> Result<LeaseGranted, KvError>;

    /// Revokes a lease and deletes its keys in one revision. Returns that revision, or the current one if the lease had
    /// no keys.
    ///
    /// # Errors
    /// [`KvError::LeaseNotFound`]; those of [`Kv::txn`].
    async fn revoke(&self, id: i64) -> Result<Revision, KvError>;

    /// Renews a lease. Returns its time to live in seconds, or `None` if the lease does not exist.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] if no leader was reached. The lease may or may not be renewed.
    async fn keep_alive(&self, id: i64) -> Result<Option<i64>, KvError>;

    /// Returns the status of a lease, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`KvError::Unavailable`].
    async fn time_to_live(&self, id: i64, keys: bool) -> Result<Option<LeaseStatus>, KvError>;

    /// Returns the ids of all leases in ascending order. Linearizable.
    ///
    /// # Errors
    /// [`KvError::Unavailable`].
    async fn leases(&self) -> Result<Vec<i64>, KvError>;
}

impl From<Refusal> for KvError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Deposed { decided, current } => Self::Deposed { decided, current },
            Refusal::Invalid(why) => Self::Invalid(why),
            Refusal::Compacted { requested, oldest } => Self::Compacted { requested, oldest },
            Refusal::FutureRevision { requested, current } => Self::FutureRevision { requested, current },
            Refusal::LeaseNotFound { id } => Self::LeaseNotFound { id },
            Refusal::LeaseExists { id } => Self::LeaseExists { id },
            Refusal::KeyNotFound => Self::KeyNotFound,
            Refusal::NoSpace => Self::NoSpace,
            Refusal::Corrupt => Self::Corrupt,
        }
    }
}

impl From<ReadError> for KvError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Compacted { requested, oldest } => Self::Compacted { requested, oldest },
            ReadError::FutureRevision { requested, current } => Self::FutureRevision { requested, current },
            ReadError::TooLarge { .. } => Self::Invalid(error.to_string()),
            ReadError::Storage(error) => Self::Stopped(error.to_string()),
        }
    }
}

impl From<CommandError> for KvError {
    fn from(error: CommandError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Error of a membership change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The change is not possible now. The text tells why, and what to do.
    #[error("{0}")]
    Refused(String),
    /// No leader was reached, or it did not finish in time. The change may still happen. Repeating it is safe.
    #[error("cannot change the membership: {0}")]
    Unavailable(String),
}
