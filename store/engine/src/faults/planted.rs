//! Bugs that can be planted. The tests in `tests/planted/` must catch each of them.

use std::str::FromStr;
use std::time::Duration;

/// Delay of entries that the log has already reported as durable.
const HELD_BACK: Duration = Duration::from_millis(100);

/// Planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Planted {
    /// The leader counts an entry as replicated when it sends it (I1). Like openraft's issue 1802, which committed
    /// without a quorum.
    AckBeforeReplication,
    /// The log reports entries as durable before they are written (I1). Like etcd's issue 14370: a single member lost
    /// an acknowledged write in a crash.
    AckBeforeFsync,
    /// A vote is not persisted, so a restarted server may vote twice in a term (I1). Like etcd's issue 2461.
    VoteNotPersisted,
    /// The applied position is stored in a batch after the data. A restart in between applies entries twice (I2). Like
    /// etcd's issue 13766.
    AppliedIndexOutsideBatch,
    /// A follower serves a linearizable read without asking the leader (I1). Like etcd's issue 741.
    StaleFollowerRead,
    /// A leader trusts its lease although the clock that measures it stands still after a jump (I1). Like TiKV's issue
    /// 964.
    LeaseReadWithJumpedClock,
    /// The id of a removed member is allocated again (I1). Like RedisRaft's issue 2.
    IdReuse,
    /// A watch whose next revision is compacted silently continues at the oldest available one (I3). Like etcd's issue
    /// 18089, in which a watch lost a delete.
    WatchSkipsAtCompaction,
    /// The metadata of a snapshot is from the last flush, its content from the time it is sent (I2). Like rqlite's
    /// issue 2759.
    SnapshotNewerThanMetadata,
    /// A candidate waits 112 ms for a vote, including the voter's fsync, so slow hardware elects no leader (D17).
    FixedVoteTimeout,
}

impl Planted {
    /// All planted bugs.
    pub const ALL: [Self; 10] = [
        Self::AckBeforeReplication,
        Self::AckBeforeFsync,
        Self::VoteNotPersisted,
        Self::AppliedIndexOutsideBatch,
        Self::StaleFollowerRead,
        Self::LeaseReadWithJumpedClock,
        Self::IdReuse,
        Self::WatchSkipsAtCompaction,
        Self::SnapshotNewerThanMetadata,
        Self::FixedVoteTimeout,
    ];

    /// Name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AckBeforeReplication => "ack-before-replication",
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::VoteNotPersisted => "vote-not-persisted",
            Self::AppliedIndexOutsideBatch => "applied-index-outside-batch",
            Self::StaleFollowerRead => "stale-follower-read",
            Self::LeaseReadWithJumpedClock => "lease-read-with-jumped-clock",
            Self::IdReuse => "id-reuse",
            Self::WatchSkipsAtCompaction => "watch-skips-at-compaction",
            Self::SnapshotNewerThanMetadata => "snapshot-newer-than-metadata",
            Self::FixedVoteTimeout => "fixed-vote-timeout",
        }
    }
}

impl FromStr for Planted {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|bug| bug.name() == name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("unknown bug `{name}`; expected one of {names}")
        })
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "blocks the log's own thread, as a slow disk does"
)]
pub(super) fn hold_back() {
    // In a simulation, the simulated disk delays writes and loses what is not synced.
    if crate::simulation::is_simulated() {
        return;
    }
    std::thread::sleep(HELD_BACK);
}
