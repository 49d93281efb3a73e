//! Fault injection for tests: planted bugs, and failpoints at which a server crashes.
//!
//! Planted bugs show that the tests detect what they check for. Failpoints show that a crash is safe at any moment.
//! Development builds always have fault injection. Optimised builds need the feature `faults`; without it, all of this
//! compiles to nothing. A bug is chosen when a store is opened, and a failpoint at any time for the process.

mod failpoint;
#[cfg(any(debug_assertions, feature = "faults"))]
mod planted;

pub use failpoint::Failpoint;
#[cfg(any(debug_assertions, feature = "faults"))]
pub use failpoint::follow as follow_failpoints;
pub use failpoint::point;
#[cfg(any(debug_assertions, feature = "faults"))]
pub use planted::Planted;

/// Faults of one store. Zero-sized in builds without fault injection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// Planted bug, if any.
    #[cfg(any(debug_assertions, feature = "faults"))]
    pub planted: Option<Planted>,
}

/// True if a bug is planted; constant false in builds without fault injection.
macro_rules! is_planted {
    ($faults:expr, $bug:ident) => {{
        #[cfg(any(debug_assertions, feature = "faults"))]
        {
            matches!($faults.planted, Some(Planted::$bug))
        }
        #[cfg(not(any(debug_assertions, feature = "faults")))]
        {
            let Self {} = $faults;
            false
        }
    }};
}

impl Faults {
    /// Returns true if the leader acknowledges a write before replication.
    #[cfg(any(debug_assertions, feature = "faults"))]
    pub const fn acknowledges_before_replication(self) -> bool {
        is_planted!(self, AckBeforeReplication)
    }

    /// Returns true if the log reports entries as durable before writing them.
    pub const fn reports_before_writing(self) -> bool {
        is_planted!(self, AckBeforeFsync)
    }

    /// Returns true if votes are not persisted.
    pub const fn forgets_votes(self) -> bool {
        is_planted!(self, VoteNotPersisted)
    }

    /// Returns true if the applied position is stored separately from the data.
    pub(crate) const fn stores_position_apart(self) -> bool {
        is_planted!(self, AppliedIndexOutsideBatch)
    }

    /// Returns true if a follower serves linearizable reads from its replica without asking the leader.
    pub const fn reads_own_replica(self) -> bool {
        is_planted!(self, StaleFollowerRead)
    }

    /// Returns true if the leader serves reads under a lease whose clock stands still.
    pub const fn trusts_its_lease(self) -> bool {
        is_planted!(self, LeaseReadWithJumpedClock)
    }

    /// Returns the timeout of a vote request if it ignores the latency of disks and links.
    pub fn fixed_vote_timeout(self) -> Option<std::time::Duration> {
        is_planted!(self, FixedVoteTimeout).then_some(std::time::Duration::from_millis(112))
    }

    /// Returns true if ids of former members are reused.
    pub const fn reuses_ids(self) -> bool {
        is_planted!(self, IdReuse)
    }

    /// Returns true if a watch silently skips compacted revisions.
    pub(crate) const fn skips_what_is_compacted(self) -> bool {
        is_planted!(self, WatchSkipsAtCompaction)
    }

    /// Returns true if a snapshot's metadata is older than its content.
    pub const fn announces_older_snapshot(self) -> bool {
        is_planted!(self, SnapshotNewerThanMetadata)
    }
}

/// Delays a write so that a kill finds it unwritten. Never called in builds without fault injection.
pub fn hold_back() {
    #[cfg(any(debug_assertions, feature = "faults"))]
    planted::hold_back();
}
