//! Limits on requests in progress that depend on the server's memory limit (invariant I9).
//!
//! A server with `AMPLE_MEMORY_MIB` has the full limits. Below that they fall with the square of the memory, because a small server
//! needs a larger part of it for itself. Each has a floor that holds the largest request. Together they take at most 70 % of 512 MiB
//! or of 1 GiB. The number of nodes and the reserves for small callers are proportional to the memory.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{NODE_CONNECTIONS, PORT_UNFINISHED_BYTES, STREAM_WINDOW_BYTES, UNFINISHED_SHARES};

/// Memory limit from which on a server has the full limits, in MiB.
const AMPLE_MEMORY_MIB: u64 = 4 << 10;

/// Memory of a server that each registered node needs, in MiB.
pub const NODE_MEMORY_MIB: u64 = 4;

/// Number of nodes that can register on a server with up to `AMPLE_MEMORY_MIB`.
const NODES: Scaled = Scaled::linear((AMPLE_MEMORY_MIB / NODE_MEMORY_MIB) as usize);

/// Estimated memory of the objects that requests have decoded in one stage, in bytes. A write makes several copies of each.
pub const WORKING_BYTES: Scaled = Scaled::new(256 << 20, 16 << 20);

/// Footprint of the writes of running reconciles from which a large one is repeated later, in bytes. Those that wait for webhooks
/// have as much again.
pub const HELD_WRITES_BYTES: Scaled = Scaled::new(32 << 20, 8 << 20);

/// Unfinished messages of users, in bytes.
pub const USERS_UNFINISHED_BYTES: Shares =
    Shares::new(PORT_UNFINISHED_BYTES / UNFINISHED_SHARES, 6 << 20, 18 << 20).reserving(128 << 10, 256);

/// Unfinished messages of nodes, in bytes. The reserve has room for `NODES`.
pub const NODES_UNFINISHED_BYTES: Shares =
    Shares::new(PORT_UNFINISHED_BYTES / UNFINISHED_SHARES, 10 << 20, 20 << 20).reserving(256 << 10, NODES.full);

/// Unfinished messages without credentials, after the first one of each address, in bytes.
pub const STRANGERS_UNFINISHED_BYTES: Shares = Shares::new(16 << 20, 2 << 20, 8 << 20);

/// Estimated memory of the open watches of users and nodes, in bytes.
pub const OPEN_WATCHES_BYTES: Shares = Shares::new(512 << 20, 8 << 20, 24 << 20)
    .growing()
    .reserving(128 << 10, 256);

/// Unsent data of these watches in bytes, without small shared events. A watch whose next event does not fit ends.
pub const UNREAD_WATCHES_BYTES: Shares = Shares::new(256 << 20, 12 << 20, 24 << 20)
    .growing()
    .reserving(64 << 10, 256);

/// Large messages for nodes that stay encoded while they are sent, in bytes. One that does not fit is encoded again for each piece.
pub const ENCODED_FEEDS_BYTES: Shares = Shares::new(32 << 20, 3 << 20, 6 << 20);

/// Large WebSocket messages, in bytes.
pub const WEBSOCKET_BYTES: Shares = Shares::new(64 << 20, 17 << 20, 17 << 20).reserving(256 << 10, 128);

/// Number of logs and streams into pods; the same for their WebSocket and SPDY connections.
pub const POD_STREAMS: Shares = Shares::new(256, 64, 72).reserving(2, 64);

/// Flow control window of a node's HTTP/2 stream, in bytes. Each unread log and stream into a pod holds that much.
pub const NODE_WINDOW_BYTES: Scaled = Scaled::new(STREAM_WINDOW_BYTES as usize, 256 << 10);

/// Number of watches over WebSockets.
pub const WATCH_SOCKETS: Shares = Shares::new(512, 32, 96).reserving(4, 64);

/// Number of connections of nodes outside the pool. An agent has one for its session, and a stale one after a restart. The sum has a
/// limit of its own, because a node has a certificate before it registers.
pub const NODES_CONNECTIONS: Shares = Shares::fixed(2, NODES.at_most(NODE_CONNECTIONS));

/// The connections of strangers and users have at most this fraction (1/n) of the memory limit, besides the other limits.
const CONNECTION_POOL_MEMORY_SHARE: u64 = 4;

/// Estimated memory of the HTTP/2 requests whose tasks have not started, at which connections stop reading, in bytes. Connections
/// without a certificate have this much together, and so have the users and nodes with one.
pub const QUEUED_REQUESTS_BYTES: Scaled = Scaled::new(32 << 20, 4 << 20);

/// Unread responses of the priority levels `system`, `users` and `bulk`, in bytes.
pub const RESPONSE_BYTES: [Scaled; 3] = [
    responses(trireme_kv::limits::SYSTEM_RESPONSE_BYTES),
    responses(trireme_kv::limits::USERS_RESPONSE_BYTES),
    responses(trireme_kv::limits::BULK_RESPONSE_BYTES),
];

/// The floor holds the largest response that is not read in slices: 16 of the largest values.
const fn responses(full_bytes: u64) -> Scaled {
    Scaled::new(full_bytes as usize, 25 << 20)
}

/// Memory limit of this process, in bytes. It counts as unlimited until it is measured.
static MEMORY_LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

/// Makes all limits of this module follow a memory limit. Requests keep what they hold beyond a lowered limit.
pub fn follow_memory_limit(limit_bytes: u64) {
    MEMORY_LIMIT_BYTES.store(limit_bytes, Ordering::Relaxed);
}

/// Returns the number of nodes that can register, or `None` if the memory limit is not known.
pub fn nodes_max() -> Option<usize> {
    let limit_bytes = MEMORY_LIMIT_BYTES.load(Ordering::Relaxed);
    (limit_bytes < u64::MAX).then(|| nodes_max_at(limit_bytes))
}

/// Beyond `AMPLE_MEMORY_MIB` the number grows with the square of the memory, because the other limits for nodes do not grow.
fn nodes_max_at(limit_bytes: u64) -> usize {
    let squared = Scaled { exponent: 2, ..NODES };
    NODES.at(limit_bytes).max(squared.at(limit_bytes))
}

/// Returns the memory that the connections of strangers and users may keep on one port, in bytes.
pub fn connection_pool_bytes() -> usize {
    connection_pool_bytes_at(MEMORY_LIMIT_BYTES.load(Ordering::Relaxed))
}

fn connection_pool_bytes_at(limit_bytes: u64) -> usize {
    usize::try_from(limit_bytes / CONNECTION_POOL_MEMORY_SHARE).unwrap_or(usize::MAX)
}

/// A limit that depends on the memory limit.
#[derive(Debug, Clone, Copy)]
pub struct Scaled {
    /// Value at `AMPLE_MEMORY_MIB`.
    full: usize,
    floor: usize,
    /// Takes precedence over `floor`.
    ceiling: usize,
    /// The value follows this power of the memory limit.
    exponent: u32,
}

impl Scaled {
    const fn new(full: usize, floor: usize) -> Self {
        Self {
            full,
            floor,
            ceiling: full,
            exponent: 2,
        }
    }

    /// Returns a limit that is proportional to the memory limit.
    const fn linear(full: usize) -> Self {
        Self {
            full,
            floor: 0,
            ceiling: usize::MAX,
            exponent: 1,
        }
    }

    /// Returns a limit that is the same on each server.
    pub const fn fixed(value: usize) -> Self {
        Self::new(value, value)
    }

    /// Returns the value on this server.
    pub fn now(self) -> usize {
        self.at(MEMORY_LIMIT_BYTES.load(Ordering::Relaxed))
    }

    /// Returns the value on a server with this memory limit.
    pub fn at(self, limit_bytes: u64) -> usize {
        let power = |mib: u64| u128::from(mib).pow(self.exponent);
        let scaled = power(limit_bytes >> 20).saturating_mul(self.full as u128) / power(AMPLE_MEMORY_MIB);
        let scaled = usize::try_from(scaled).unwrap_or(usize::MAX);
        scaled.max(self.floor).min(self.ceiling)
    }

    const fn at_most(mut self, most: usize) -> Self {
        if most < self.ceiling {
            self.ceiling = most;
        }
        self
    }
}

/// Limits of one caller and of all callers together. The accounts of a namespace count as one caller.
#[derive(Debug, Clone, Copy)]
pub struct Shares {
    /// Limit of one caller.
    pub each: Scaled,
    /// Limit of all callers together.
    pub together: Scaled,
    /// A caller is small while it holds at most this much.
    pub small: usize,
    /// Room beyond `together` that only small callers can use.
    pub reserve: Scaled,
}

impl Shares {
    /// Above the floors, all together have [`UNFINISHED_SHARES`] times as much as one caller.
    const fn new(each_full: usize, each_floor: usize, together_floor: usize) -> Self {
        Self {
            each: Scaled::new(each_full, each_floor),
            together: Scaled::new(UNFINISHED_SHARES * each_full, together_floor),
            small: 0,
            reserve: Scaled::fixed(0),
        }
    }

    /// Returns limits without a reserve, in which that of one caller is the same on each server.
    pub const fn fixed(each: usize, together: Scaled) -> Self {
        Self {
            each: Scaled::fixed(each),
            together,
            small: 0,
            reserve: Scaled::fixed(0),
        }
    }

    /// Adds a reserve for callers that hold at most `small`. It has room for `callers` of them at `AMPLE_MEMORY_MIB`.
    pub const fn reserving(mut self, small: usize, callers: usize) -> Self {
        self.small = small;
        self.reserve = Scaled::linear(small * callers);
        self
    }

    /// Lets the limit of all together go on growing beyond `AMPLE_MEMORY_MIB`. A large cluster has many callers that need much.
    const fn growing(mut self) -> Self {
        self.together.ceiling = usize::MAX;
        self
    }

    /// Returns these limits, with at most `most` for all together and one share of it for each.
    pub fn at_most(self, most: usize) -> Self {
        Self {
            each: self.each.at_most(most / UNFINISHED_SHARES),
            together: self.together.at_most(most),
            small: self.small.min(most / UNFINISHED_SHARES / UNFINISHED_SHARES),
            reserve: self.reserve.at_most(most),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_limit_follows_the_memory_between_its_floor_and_its_full_value() {
        let at = |limit: Scaled| [0, 1_024 * MIB, 2_048 * MIB, 4_096 * MIB, u64::MAX].map(|bytes| limit.at(bytes));
        let shares = Shares::new(160, 5, 12);
        assert_eq!(at(shares.each), [5, 10, 40, 160, 160]);
        assert_eq!(at(shares.together), [12, 40, 160, 640, 640]);
        assert_eq!(at(shares.growing().together), [12, 40, 160, 640, usize::MAX]);
        assert_eq!(at(shares.at_most(8).each), [2; 5]);
        assert_eq!(at(shares.at_most(8).together), [8; 5]);
        assert_eq!(at(Scaled::fixed(usize::MAX)), [usize::MAX; 5]);
    }

    #[test]
    fn each_gibibyte_has_room_for_256_nodes() {
        let at = |limit: Scaled| [512, 1_024, 20_480, 65_536].map(|mib| limit.at(mib * MIB));
        let nodes = [512, 1_024, 4_096, 20_480].map(|mib| nodes_max_at(mib * MIB));
        assert_eq!(nodes, [128, 256, 1_024, 25_600]);
        assert_eq!(at(NODES_CONNECTIONS.together), [128, 256, 5_120, NODE_CONNECTIONS]);
    }

    #[test]
    fn the_connections_of_nodes_for_all_streams_fit_into_their_share() {
        for memory in [512 * MIB, 1_024 * MIB, 2_048 * MIB] {
            let streams = POD_STREAMS.together.at(memory) + POD_STREAMS.reserve.at(memory);
            assert!(streams * limits::CONNECTION_BYTES <= connection_pool_bytes_at(memory) / limits::NODES_POOL_SHARE);
        }
    }

    #[test]
    fn all_limits_together_fit_into_a_small_server() {
        // The window of the node's connection, the frames in both directions, and the send buffer.
        let stream_bytes = NODE_WINDOW_BYTES.at(1_024 * MIB)
            + 2 * limits::STREAM_FRAMES_IN_FLIGHT * limits::STREAM_PIECE_MAX_BYTES
            + limits::SEND_BUFFER_BYTES;
        let shared = [
            USERS_UNFINISHED_BYTES,
            NODES_UNFINISHED_BYTES,
            STRANGERS_UNFINISHED_BYTES,
            OPEN_WATCHES_BYTES,
            UNREAD_WATCHES_BYTES,
            WEBSOCKET_BYTES,
            ENCODED_FEEDS_BYTES,
        ];
        for memory in [512 * MIB, 1_024 * MIB] {
            let all = |shares: &Shares| shares.together.at(memory) + shares.reserve.at(memory);
            let bytes = shared.iter().map(all).sum::<usize>()
                + RESPONSE_BYTES.iter().map(|limit| limit.at(memory)).sum::<usize>()
                + RESPONSE_BYTES[1].at(memory) / trireme_kv::limits::RESPONSE_RESERVE_SHARE as usize
                + 2 * QUEUED_REQUESTS_BYTES.at(memory)
                + stream_bytes * all(&POD_STREAMS);
            assert!(bytes as u64 <= memory / 10 * 7, "{bytes} of {memory}");
        }
    }

    #[test]
    fn the_calls_of_an_agent_fit_into_its_reserve() {
        let pieces = limits::FEED_PIECES_IN_FLIGHT * limits::FEED_PIECE_BYTES;
        assert!(3 * limits::OPEN_REQUEST_BYTES + 2 * pieces < NODES_UNFINISHED_BYTES.at_most(usize::MAX).small);
    }

    #[test]
    fn each_gibibyte_has_room_for_512_connections() {
        let room = |mib: u64| connection_pool_bytes_at(mib * MIB) / limits::CONNECTION_BYTES;
        assert_eq!([512, 1_024, 8_192].map(room), [256, 512, 4_096]);
    }

    #[test]
    fn the_largest_request_fits_on_any_server() {
        let head_bytes = limits::OPEN_REQUEST_BYTES + limits::UNFINISHED_HEAD_BYTES;
        for (shares, largest) in [
            (USERS_UNFINISHED_BYTES, limits::REQUEST_MAX_BYTES + head_bytes),
            (NODES_UNFINISHED_BYTES, limits::NODE_MESSAGE_MAX_BYTES + head_bytes),
            (STRANGERS_UNFINISHED_BYTES, limits::STRANGER_REQUEST_BYTES),
            (
                OPEN_WATCHES_BYTES,
                limits::WATCH_BYTES + limits::HEADERS_MAX_BYTES as usize * limits::SELECTOR_BYTES_A_BYTE,
            ),
            // JSON needs six bytes for a control character.
            (
                UNREAD_WATCHES_BYTES,
                6 * limits::OBJECT_MAX_BYTES + limits::WATCH_BATCH_COUNTED_MAX_BYTES,
            ),
            (WEBSOCKET_BYTES, limits::WEBSOCKET_INPUT_MAX_BYTES),
        ] {
            assert!(largest < shares.each.at(0), "{shares:?}");
            assert!(shares.each.at(0) <= shares.together.at(0), "{shares:?}");
        }
        for limit in RESPONSE_BYTES {
            assert!(limits::LIST_PAGE_BYTES < limit.at(0));
        }
    }
}
