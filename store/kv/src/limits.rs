//! Limits and defaults of the store, with their units.
//!
//! A timeout that contains an fsync or a round trip is the value for fast hardware. The store adds the latency that it measures.

use std::time::Duration;

/// Raft heartbeat period, in milliseconds.
pub const HEARTBEAT_PERIOD_MS: u64 = 100;
/// Shortest time without a heartbeat after which a server starts an election, in milliseconds.
pub const ELECTION_TIMEOUT_MIN_MS: u64 = 700;
/// Longest such time, in milliseconds.
pub const ELECTION_TIMEOUT_MAX_MS: u64 = 850;
/// Maximum number of threads of the consensus runtime. It has one thread for two processors. On small machines, more
/// threads cost more for wake-ups than they gain.
pub const CONSENSUS_THREADS_MAX: usize = 2;

/// Length of a segment of the Raft log in bytes. A larger batch gets a longer segment.
pub const LOG_SEGMENT_BYTES: u64 = 16 << 20;
/// Bytes per write when a new segment is filled with zeros.
pub const LOG_ZERO_FILL_BYTES: usize = 1 << 20;
/// Size of a page of the log files in bytes, as in the kernel.
pub const LOG_PAGE_BYTES: usize = 4 << 10;
/// Time to wait for another process to release the log or the data directory, before opening it fails.
pub const LOG_LOCK_WAIT: Duration = Duration::from_secs(2);
/// Buffer that the log's writer keeps between batches, in bytes.
pub const LOG_WRITE_BUFFER_KEPT_BYTES: usize = 1 << 20;
/// Idle time after which the log marks its last batch as complete, on a fast disk.
pub const LOG_MARK_AFTER: Duration = Duration::from_millis(100);
/// Size of the cache of the newest log entries, for replication and apply, in bytes.
pub const LOG_TAIL_CACHE_BYTES: usize = 4 << 20;
/// Maximum size of one write of the log in bytes.
pub const LOG_WRITE_BATCH_BYTES: usize = 8 << 20;
/// Log entries in one append to a follower, in bytes. One entry is always sent.
pub const APPEND_BATCH_BYTES: usize = 2 << 20;
/// Log entries applied at once, in bytes. One entry is always applied.
pub const APPLY_BATCH_BYTES: usize = 2 << 20;
/// Log entries in one append to a follower.
pub const APPEND_BATCH_ENTRIES: u64 = 1_024;
/// Appends in flight to one follower: one that it syncs, and one on its way. More would be smaller.
pub const APPENDS_IN_FLIGHT: usize = 2;

/// Number of new log entries after which a snapshot is taken.
pub const SNAPSHOT_LOG_ENTRIES: u64 = 50_000;
/// Size of the log in bytes at which a snapshot is taken and the log is purged.
pub const LOG_MAX_BYTES: u64 = 256 << 20;
/// Interval between checks of the log's size.
pub const LOG_SIZE_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Log entries kept behind the snapshot, for followers that lag a little.
pub const LOG_KEEP_ENTRIES: u64 = 20_000;
/// A follower that lags by more entries gets a snapshot. More than [`LOG_KEEP_ENTRIES`].
pub const SNAPSHOT_LAG_ENTRIES: u64 = 30_000;
/// Minimum number of log entries in one purge.
pub const LOG_PURGE_BATCH_ENTRIES: u64 = 1_024;
/// Size of a snapshot chunk in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 512 << 10;
/// Timeout for the transfer of a snapshot.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Timeout for a snapshot transfer without progress.
pub const SNAPSHOT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum size of a message between servers in bytes. Larger than any append and any batch of proposals.
pub const PEER_MESSAGE_BYTES: usize = 32 << 20;
/// Maximum size of an encoded command in bytes.
pub const COMMAND_BYTES: usize = 6 << 20;
/// Maximum number of commands in a batch of proposals.
pub const PROPOSAL_BATCH_COMMANDS: usize = 1_024;
/// Size of a batch of proposals in bytes, without its first command.
pub const PROPOSAL_BATCH_BYTES: usize = 1 << 20;
/// Batches of proposals in flight. More would make smaller batches.
pub const PROPOSAL_BATCHES_IN_FLIGHT: usize = 4;
/// Number of commands from which on a batch delays the next one.
pub const PROPOSAL_DELAY_MIN_COMMANDS: usize = 4;
/// Time from such a batch to the next one.
pub const PROPOSAL_DELAY: Duration = Duration::from_millis(4);
/// Commands in flight on one server, in bytes. More are rejected as overload.
pub const PROPOSALS_IN_FLIGHT_BYTES: usize = 64 << 20;
/// Minimum size that a command counts as, in bytes. It limits commands in flight to 65,536.
pub const PROPOSAL_MIN_BYTES: usize = 1 << 10;
/// Maximum number of commands that wait for a batch.
pub const PROPOSAL_QUEUE_COMMANDS: usize = 10_000;
/// Share of each priority level in [`PROPOSALS_IN_FLIGHT_BYTES`], in bytes: system, users, bulk.
pub const PROPOSALS_IN_FLIGHT_BYTES_BY_LEVEL: [usize; 3] = [16 << 20, 36 << 20, 12 << 20];
/// Commands in a batch up to each priority level, while other levels wait.
pub const PROPOSAL_BATCH_SHARES: [usize; 3] = [512, 896, PROPOSAL_BATCH_COMMANDS];
/// Retry delay after overload.
pub const OVERLOAD_RETRY: Duration = Duration::from_millis(100);

/// Bytes that one seat stands for. A request takes seats by the bytes that it is expected to read or write.
pub const SEAT_BYTES: usize = 1 << 10;
/// Seats of the level `system`.
pub const SYSTEM_SEATS: u32 = 16_384;
/// Seats of the level `users`. As many as there may be proposals, so that writes wait for consensus, not here.
pub const USERS_SEATS: u32 = 65_536;
/// Seats of one slice of bulk work.
pub const BULK_SLICE_SEATS: u32 = (BULK_SLICE_BYTES / SEAT_BYTES) as u32;
/// Seats in use on other levels up to which a machine counts as idle. It then uses all processors for bulk work.
pub const IDLE_SEATS: u32 = 64;
/// Maximum number of concurrent slices of bulk work.
pub const BULK_SLICES_AT_ONCE_MAX: u32 = 64;
/// Response bytes after which a slice of bulk work ends.
pub const BULK_SLICE_BYTES: usize = 1 << 20;
/// Keys scanned after which a slice of bulk work ends.
pub const BULK_SLICE_KEYS: usize = 4_096;
/// A range read or list with at most this limit is a small request.
pub const SMALL_RANGE_KEYS: usize = 512;
/// Queue length of the level `system`.
pub const SYSTEM_QUEUE_LENGTH: usize = 4_096;
/// Queue length of the level `users`.
pub const USERS_QUEUE_LENGTH: usize = 8_192;
/// Queue length of the level `bulk`.
pub const BULK_QUEUE_LENGTH: usize = 1_024;
/// One flow gets at most this fraction (1/n) of a queue and of the bytes for responses.
pub const FLOW_SHARE: usize = 4;
/// Small flows of the level `users` have a reserve beyond its limit for responses: this fraction (1/n) of the limit.
pub const RESPONSE_RESERVE_SHARE: u64 = 8;
/// Number of small flows that fit into that reserve.
pub const SMALL_FLOWS_IN_RESERVE: u64 = 4;
/// Queue timeout of the level `system`.
pub const SYSTEM_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Queue timeout of the level `users`.
pub const USERS_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Queue timeout of a slice of bulk work.
pub const BULK_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Retry delay for rejected bulk work.
pub const BULK_RETRY: Duration = Duration::from_secs(1);
/// Responses up to this size in bytes need no reservation.
pub const SMALL_RESPONSE_BYTES: usize = 16 << 10;
/// Limit for unread responses of the level `system`, in bytes.
pub const SYSTEM_RESPONSE_BYTES: u64 = 64 << 20;
/// Limit for unread responses of the level `users`, in bytes.
pub const USERS_RESPONSE_BYTES: u64 = 128 << 20;
/// Limit for unfinished and unread responses of the level `bulk`, in bytes.
pub const BULK_RESPONSE_BYTES: u64 = 192 << 20;
/// Bytes by which one bulk response may exceed that limit. More than the largest possible response.
pub const BULK_OVERFLOW_RESPONSE_BYTES: u64 = 136 << 20;
/// Size of the pieces in which a response is handed to its connection, in bytes.
pub const RESPONSE_PIECE_BYTES: usize = 64 << 10;
/// A connection is closed if the client reads nothing of a response for this long.
pub const RESPONSE_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of a page in bytes when a whole range is read.
pub const RANGE_PAGE_BYTES: usize = 4 << 20;
/// Restarts of a read of the latest revision, if that revision is compacted meanwhile.
pub const RANGE_RESTARTS_MAX: usize = 3;

/// Time that a request waits for a leader.
pub const LEADER_WAIT: Duration = Duration::from_secs(5);
/// Time after which a write without a result fails with an unknown outcome.
pub const PROPOSAL_DEADLINE: Duration = Duration::from_secs(10);
/// Timeout for a linearizable read.
pub const READ_DEADLINE: Duration = Duration::from_secs(5);
/// Time that a write in flight waits for its result after a change of leader.
pub const LEADER_CHANGE_GRACE: Duration = Duration::from_millis(1_500);
/// Number of reads from which on a read index round delays the next one.
pub const READ_INDEX_DELAY_MIN_READS: usize = 32;
/// Time from such a round to the next one.
pub const READ_INDEX_DELAY: Duration = Duration::from_millis(3);
/// Timeout for one read index round.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that requests go through another server before the leader is tried directly again.
pub const RELAY_PERIOD: Duration = Duration::from_secs(5);
/// Pause between probes of the direct route during that time.
pub const RELAY_PROBE_PAUSE: Duration = Duration::from_millis(100);
/// Padding of such a probe. It fills a jumbo frame, so a link that drops only large packets does not pass.
pub const RELAY_PROBE_PADDING_BYTES: usize = 10 * 1024;
/// Time that a result from another server waits for the local replica, which the leader may not reach either.
pub const RELAY_CATCH_UP: Duration = Duration::from_secs(1);
/// Pause before a retry after a server replied that it is not the leader.
pub const LEADER_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Time after which a follower without a reply counts as unreachable. A large append also gets time for its transfer.
pub const APPEND_TIMEOUT: Duration = Duration::from_millis(2_000);
/// Speed of the slowest link on which replication must make progress, in bytes per second.
pub const LINK_MIN_BYTES_PER_S: usize = 32 << 10;
/// Timeout for a membership change.
pub const MEMBERSHIP_DEADLINE: Duration = Duration::from_secs(30);
/// Maximum length of a server's name or address in bytes: a DNS name with a port fits.
pub const MEMBER_TEXT_BYTES_MAX: usize = 512;
/// Maximum number of servers in a cluster, including learners.
pub const MEMBERS_MAX: usize = 64;
/// Maximum lag, in log entries, of a server that has caught up after a snapshot.
pub const CAUGHT_UP_LAG_ENTRIES: u64 = 1_000;

/// Minimum time to live of a lease in seconds. Shorter ones are raised to it. An election must fit in.
pub const LEASE_TTL_MIN_S: i64 = 2;
/// Minimum remaining time of a lease after a change of leader, in seconds.
pub const LEASE_TAKEOVER_MIN_S: i64 = 1;
/// Longest interval between checkpoints of a lease's remaining time.
pub const LEASE_CHECKPOINT_PERIOD_MAX: Duration = Duration::from_secs(5 * 60);
/// Shortest such interval.
pub const LEASE_CHECKPOINT_PERIOD_MIN: Duration = Duration::from_secs(1);
/// Longest time to live that the clock uses; longer ones count as this.
pub const LEASE_HORIZON: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);
/// Expired leases that the leader handles at once.
pub const LEASE_REVOKES_AT_ONCE: usize = 100;
/// Revocations in flight.
pub const LEASE_REVOKES_IN_FLIGHT: usize = 16;
/// Leases in one checkpoint.
pub const LEASE_CHECKPOINTS_AT_ONCE: usize = 1_000;
/// Interval at which the leader handles expired leases: at most 1,000 per second.
pub const LEASE_PACE: Duration = Duration::from_millis(100);
/// Maximum number of leases whose last renewal a server remembers. Beyond that, it forgets the oldest renewals, and these
/// leases may get more time when the leader changes.
pub const LEASE_RENEWALS_REMEMBERED: usize = 1 << 18;
/// Time a new leader waits until a majority has returned the renewals of leases.
pub const LEASE_RENEWALS_PATIENCE: Duration = Duration::from_millis(500);
/// Pause before a revocation is retried.
pub const LEASE_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Minimum age of changes before they may be compacted.
pub const HISTORY_MIN_AGE: Duration = Duration::from_secs(5 * 60);
/// Minimum number of latest revisions that are never compacted.
pub const HISTORY_MIN_REVISIONS: i64 = 100_000;
/// The history loses its minimum number of revisions if the free space is less than this multiple of its size.
pub const HISTORY_LARGE_FACTOR: u64 = 4;
/// The history also loses its minimum age if the free space is less than this multiple of its size. A merge of RocksDB's
/// files can need as much room as the history takes.
pub const HISTORY_TOO_LARGE_FACTOR: u64 = 2;
/// Minimum age of changes in such a history. It lets watches resume and lists finish.
pub const HISTORY_SHORTENED_AGE: Duration = Duration::from_secs(10);
/// Interval between compactions, unless the history is configured to be shorter.
pub const COMPACTION_PERIOD: Duration = Duration::from_secs(30);
/// Shortest interval between compactions.
pub const COMPACTION_PERIOD_MIN: Duration = Duration::from_secs(1);
/// Samples of time and revision that a server keeps: a day and a half at the usual interval, longer times less exactly.
pub const HISTORY_SAMPLES_MAX: usize = 4_096;
/// Interval between checks that this replica is up to date.
pub const CONTACT_PERIOD: Duration = Duration::from_secs(1);
/// Interval at which a server asks the others whether it is still a member.
pub const BELONGING_PERIOD: Duration = Duration::from_secs(10);
/// Number of shortest election timeouts without contact after which a replica counts as outdated.
pub const CONTACT_ELECTIONS: u32 = 4;
/// Gain of the wall clock on the monotonic clock from which on the machine counts as having been suspended.
pub const SUSPENSION_MIN: Duration = Duration::from_secs(1);
/// Interval at which the progress of a replica is recorded.
pub const PROGRESS_NOTE_PERIOD: Duration = Duration::from_millis(250);

/// Interval at which the leader polls all servers for quarantine, hashes and disk space.
pub const CONDITION_PERIOD: Duration = Duration::from_secs(2);
/// Timeout for such a poll.
pub const CONDITION_TIMEOUT: Duration = Duration::from_secs(1);
/// Every server records its state hash at multiples of this log index.
pub const HASH_AGREED_ENTRIES: u64 = 1_024;
/// Number of such hashes that a server keeps.
pub const HASH_SAMPLES_AGREED: usize = 64;
/// Number of hashes of the latest batches that a server keeps.
pub const HASH_SAMPLES_RECENT: usize = 256;

/// Size of the disk reserve in bytes. It is released when the disk is full.
pub const SPACE_RESERVE_BYTES: u64 = 64 << 20;
/// Free space in bytes, without the reserve, below which the cluster rejects new data.
pub const SPACE_LOW_BYTES: u64 = 128 << 20;
/// Free space in bytes below which the reserve is released.
pub const SPACE_CRITICAL_BYTES: u64 = 32 << 20;
/// The alarm ends once this multiple of [`SPACE_LOW_BYTES`] is free.
pub const SPACE_ENOUGH_FACTOR: u64 = 2;
/// Interval between checks of the free space.
pub const SPACE_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Increase of the revision when a cluster is restored or recovered with a clock that is behind. It exceeds the writes since the backup,
/// so no revision stands for two states: a day at 100,000 writes per second.
pub const FORCE_NEW_CLUSTER_REVISION_GAP: i64 = 10_000_000_000;
/// A restored cluster's revision is this many for each second since [`RESTORED_REVISION_EPOCH`].
pub const RESTORED_REVISIONS_PER_SECOND: i64 = 1_000_000;
/// Start of the year 2026, as time since 1970.
pub const RESTORED_REVISION_EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// Highest revision that the time gives a restored cluster. JavaScript's numbers are exact up to twice as much.
pub const RESTORED_REVISION_MAX: i64 = 1 << 52;
/// Size of a backup chunk in bytes.
pub const BACKUP_CHUNK_BYTES: usize = 512 << 10;
/// Maximum size of a backup header in bytes.
pub const BACKUP_HEADER_BYTES_MAX: usize = 1 << 20;

/// Time that the sender keeps a snapshot after a broken transfer, so that the transfer can continue.
pub const SNAPSHOT_RESUME_TIMEOUT: Duration = Duration::from_secs(120);

/// Time that a snapshot without a transfer keeps the log behind it from being purged.
pub const SNAPSHOT_BEGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval at which the leader looks for an unfinished membership change.
pub const MEMBERSHIP_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Time that a removal waits for a majority of the remaining voters to answer.
pub const VOTER_SILENCE_MAX: Duration = Duration::from_secs(3);
/// Interval at which a server with a new address announces it, until all know it.
pub const ANNOUNCE_PERIOD: Duration = Duration::from_millis(500);

/// Timeout for a clean shutdown of consensus.
pub const SHUTDOWN_DEADLINE: Duration = Duration::from_secs(5);

const _: () = assert!(SNAPSHOT_LAG_ENTRIES > LOG_KEEP_ENTRIES);
const _: () = assert!(((SNAPSHOT_CHUNK_BYTES / LINK_MIN_BYTES_PER_S) as u64) < SNAPSHOT_IDLE_TIMEOUT.as_secs());
const _: () = assert!(SPACE_CRITICAL_BYTES < SPACE_LOW_BYTES && SPACE_ENOUGH_FACTOR > 1);
const _: () = assert!(CONDITION_TIMEOUT.as_millis() < CONDITION_PERIOD.as_millis());
const _: () =
    assert!(HEARTBEAT_PERIOD_MS < ELECTION_TIMEOUT_MIN_MS && ELECTION_TIMEOUT_MIN_MS < ELECTION_TIMEOUT_MAX_MS);
const _: () = assert!(PROPOSAL_BATCH_BYTES + COMMAND_BYTES < PEER_MESSAGE_BYTES);
const _: () = assert!(APPEND_BATCH_BYTES + COMMAND_BYTES < PEER_MESSAGE_BYTES);
const _: () = {
    let [system, users, bulk] = PROPOSALS_IN_FLIGHT_BYTES_BY_LEVEL;
    assert!(system + users + bulk == PROPOSALS_IN_FLIGHT_BYTES);
    let most = PROPOSAL_BATCH_BYTES + COMMAND_BYTES;
    assert!(
        most < system && most < users && most < bulk,
        "every batch fits into an idle leader"
    );
};
const _: () = assert!(trireme_mvcc::limits::COMMAND_BYTES_MAX <= COMMAND_BYTES);
const _: () =
    assert!(MEMBERS_MAX * (3 * MEMBER_TEXT_BYTES_MAX + 256) < trireme_mvcc::limits::OPAQUE_POSITION_BYTES_MAX);
const _: () = assert!(LEASE_CHECKPOINTS_AT_ONCE <= trireme_mvcc::limits::LEASE_CHECKPOINT_ENTRIES_MAX);
const _: () = assert!(
    LEASE_RENEWALS_REMEMBERED * 32 < PEER_MESSAGE_BYTES,
    "all that is remembered fits into an answer"
);
const _: () = assert!(LEASE_TTL_MIN_S as u64 * 1_000 >= 2 * ELECTION_TIMEOUT_MAX_MS);
