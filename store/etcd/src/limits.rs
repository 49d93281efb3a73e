//! Limits of the etcd API, with their units. They equal etcd's where etcd has them.

use std::time::Duration;

/// Maximum size of a request in bytes.
pub(super) const REQUEST_BYTES: usize = 1536 * 1024;

/// Maximum size of a message that is decoded, in bytes. It exceeds [`REQUEST_BYTES`], so that a request that is too
/// large gets etcd's error.
pub(super) const MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// Maximum number of operations in a list of a transaction, including nested ones.
pub(super) const TXN_OPS: usize = 128;

/// Size of a piece of a streamed range in bytes.
pub(super) const RANGE_PIECE_BYTES: usize = 1024 * 1024;

/// Size of a fragment of a watch response in bytes. One event is always sent.
pub(super) const FRAGMENT_BYTES: usize = REQUEST_BYTES;

/// Maximum number of watches on a stream.
pub(super) const STREAM_WATCHES: usize = 100_000;

/// Interval of progress notifications, for watches that request them.
pub(super) const PROGRESS_NOTIFY_PERIOD: Duration = Duration::from_secs(10 * 60);

/// Time to live of the lease of a lock or campaign that came without one, in seconds.
pub(super) const SESSION_TTL_S: i64 = 60;

const _: () = assert!(REQUEST_BYTES < MESSAGE_BYTES);
