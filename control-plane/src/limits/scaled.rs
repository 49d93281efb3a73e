//! Limits on requests in progress that depend on the server's memory limit (invariant I9).
//!
//! A server with [`AMPLE_MEMORY_MIB`] has the full limits. Below that they fall with the square of the memory, because a small server
//! needs a larger part of it for itself. Each has a floor that holds the largest request. Together they take at most half of 512 MiB
//! or of 1 GiB.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{NODE_CONNECTIONS, PORT_UNFINISHED_BYTES, UNFINISHED_SHARES};

/// Memory limit from which on a server has the full limits, in MiB.
const AMPLE_MEMORY_MIB: u64 = 4 << 10;

/// Unfinished messages of users, in bytes.
pub(crate) const USERS_UNFINISHED_BYTES: Shares =
    Shares::new(PORT_UNFINISHED_BYTES / UNFINISHED_SHARES, 6 << 20, 18 << 20);

/// Unfinished messages of nodes, in bytes.
pub(crate) const NODES_UNFINISHED_BYTES: Shares =
    Shares::new(PORT_UNFINISHED_BYTES / UNFINISHED_SHARES, 10 << 20, 24 << 20);

/// Unfinished messages without credentials, after the first one of each address, in bytes.
pub(crate) const STRANGERS_UNFINISHED_BYTES: Shares = Shares::new(16 << 20, 2 << 20, 8 << 20);

/// Estimated memory of the open watches of users, in bytes.
pub(crate) const OPEN_WATCHES_BYTES: Shares = Shares::new(512 << 20, 8 << 20, 24 << 20).growing();

/// Unsent data of users' watches that other watches do not share, in bytes. A watch whose next event does not fit ends.
pub(crate) const UNREAD_WATCHES_BYTES: Shares = Shares::new(256 << 20, 10 << 20, 24 << 20).growing();

/// Large WebSocket messages, in bytes.
pub(crate) const WEBSOCKET_BYTES: Shares = Shares::new(64 << 20, 17 << 20, 17 << 20);

/// Number of logs and streams into pods; the same for their WebSocket and SPDY connections.
pub(crate) const POD_STREAMS: Shares = Shares::new(256, 16, 24);

/// Number of watches over WebSockets.
pub(crate) const WATCH_SOCKETS: Shares = Shares::new(512, 32, 96);

/// Number of connections of nodes outside the pool of strangers and users.
pub(crate) const NODES_CONNECTIONS: Shares = Shares {
    each: Scaled::new(NODE_CONNECTIONS, 128),
    together: Scaled::fixed(usize::MAX),
};

/// The connections of strangers and users have at most this fraction (1/n) of the memory limit, besides the other limits.
const CONNECTION_POOL_MEMORY_SHARE: u64 = 4;

/// Estimated memory of the HTTP/2 requests whose tasks have not started, at which connections stop reading, in bytes. Connections
/// without a certificate have this much together, and so have the users and nodes with one.
pub(crate) const QUEUED_REQUESTS_BYTES: Scaled = Scaled::new(32 << 20, 4 << 20);

/// Unread responses of the priority levels `system`, `users` and `bulk`, in bytes.
pub(crate) const RESPONSE_BYTES: [Scaled; 3] = [
    responses(trireme_store::limits::SYSTEM_RESPONSE_BYTES),
    responses(trireme_store::limits::USERS_RESPONSE_BYTES),
    responses(trireme_store::limits::BULK_RESPONSE_BYTES),
];

/// The floor holds the largest response that is not read in slices: 16 of the largest values.
const fn responses(full_bytes: u64) -> Scaled {
    Scaled::new(full_bytes as usize, 25 << 20)
}

/// Memory limit of this process, in bytes. It counts as unlimited until it is measured.
static MEMORY_LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

/// Makes all limits of this module follow a memory limit. Requests keep what they hold beyond a lowered limit.
pub(crate) fn follow_memory_limit(limit_bytes: u64) {
    MEMORY_LIMIT_BYTES.store(limit_bytes, Ordering::Relaxed);
}

/// Returns the memory that the connections of strangers and users may keep on one port, in bytes.
pub(crate) fn connection_pool_bytes() -> usize {
    connection_pool_bytes_at(MEMORY_LIMIT_BYTES.load(Ordering::Relaxed))
}

fn connection_pool_bytes_at(limit_bytes: u64) -> usize {
    usize::try_from(limit_bytes / CONNECTION_POOL_MEMORY_SHARE).unwrap_or(usize::MAX)
}

/// A limit that depends on the memory limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scaled {
    /// Value at [`AMPLE_MEMORY_MIB`].
    full: usize,
    floor: usize,
    /// Takes precedence over `floor`.
    ceiling: usize,
}

impl Scaled {
    const fn new(full: usize, floor: usize) -> Self {
        Self {
            full,
            floor,
            ceiling: full,
        }
    }

    /// Returns a limit that is the same on each server.
    pub(crate) const fn fixed(value: usize) -> Self {
        Self::new(value, value)
    }

    /// Returns the value on this server.
    pub(crate) fn now(self) -> usize {
        self.at(MEMORY_LIMIT_BYTES.load(Ordering::Relaxed))
    }

    /// Returns the value on a server with this memory limit.
    pub(crate) fn at(self, limit_bytes: u64) -> usize {
        let square = |mib: u64| u128::from(mib).pow(2);
        let scaled = square(limit_bytes >> 20).saturating_mul(self.full as u128) / square(AMPLE_MEMORY_MIB);
        let scaled = usize::try_from(scaled).unwrap_or(usize::MAX);
        scaled.max(self.floor).min(self.ceiling)
    }

    fn at_most(self, most: usize) -> Self {
        let ceiling = self.ceiling.min(most);
        Self { ceiling, ..self }
    }
}

/// Limits of one caller and of all callers together. The accounts of a namespace count as one caller.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shares {
    pub(crate) each: Scaled,
    pub(crate) together: Scaled,
}

impl Shares {
    /// Above the floors, all together have [`UNFINISHED_SHARES`] times as much as one caller.
    const fn new(each_full: usize, each_floor: usize, together_floor: usize) -> Self {
        Self {
            each: Scaled::new(each_full, each_floor),
            together: Scaled::new(UNFINISHED_SHARES * each_full, together_floor),
        }
    }

    /// Lets the limit of all together go on growing beyond [`AMPLE_MEMORY_MIB`]. A large cluster has many callers that need much.
    const fn growing(mut self) -> Self {
        self.together.ceiling = usize::MAX;
        self
    }

    /// Returns these limits, with at most `most` for all together and one share of it for each.
    pub(crate) fn at_most(self, most: usize) -> Self {
        Self {
            each: self.each.at_most(most / UNFINISHED_SHARES),
            together: self.together.at_most(most),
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
    fn all_limits_together_leave_half_of_a_small_server() {
        // The window of the node's connection, the frames in both directions, and the send buffer.
        let stream_bytes = limits::STREAM_WINDOW_BYTES as usize
            + 2 * limits::STREAM_FRAMES_IN_FLIGHT * limits::STREAM_PIECE_MAX_BYTES
            + limits::SEND_BUFFER_BYTES;
        let shared = [
            USERS_UNFINISHED_BYTES,
            NODES_UNFINISHED_BYTES,
            STRANGERS_UNFINISHED_BYTES,
            OPEN_WATCHES_BYTES,
            UNREAD_WATCHES_BYTES,
            WEBSOCKET_BYTES,
        ];
        for memory in [512 * MIB, 1_024 * MIB] {
            let bytes = shared.iter().map(|shares| shares.together.at(memory)).sum::<usize>()
                + RESPONSE_BYTES.iter().map(|limit| limit.at(memory)).sum::<usize>()
                + 2 * QUEUED_REQUESTS_BYTES.at(memory)
                + stream_bytes * POD_STREAMS.together.at(memory);
            assert!(bytes as u64 <= memory / 2, "{bytes} of {memory}");
        }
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
            (UNREAD_WATCHES_BYTES, 6 * limits::OBJECT_MAX_BYTES),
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
