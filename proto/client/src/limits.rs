//! Limits and periods of the client.

use std::time::Duration;

use trireme_proto::yaml::Bounds;

/// Timeout for opening a TCP connection to one server.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Timeout of the TLS handshake. A stopped server accepts connections, and then causes this wait.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Time without a connection after which the next server is tried in parallel.
pub const CONNECT_STAGGER: Duration = Duration::from_millis(250);

/// Period of keep-alive probes, also on busy connections. A stopped server is detected after this and
/// [`KEEPALIVE_TIMEOUT`] at the latest. A probe is a few bytes in each direction.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of a keep-alive probe. Servers respond to probes even under load.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Data that a connection hands to the kernel before it can be sent, in bytes. A keep-alive probe waits behind it, so with
/// the kernel's default an upload on a slow link exceeds [`KEEPALIVE_TIMEOUT`].
pub const UNSENT_MAX_BYTES: u32 = 32 << 10;

/// Timeout of one attempt of a unary call.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which a call is retried on all servers. Longer than an election.
pub const RETRY_FOR: Duration = Duration::from_secs(10);

/// Time for which a call is retried while no server accepts a connection.
pub const RETRY_WHILE_UNREACHABLE: Duration = Duration::from_secs(2);

/// Time after which a pending call checks for a quorum, if the client gives up without one. Together with
/// [`QUORUM_LOOK_TIMEOUT`] it is below 2 s, the longest acceptable wait for a user.
pub const QUORUM_LOOK_AFTER: Duration = Duration::from_millis(300);

/// Timeout for the quorum check of a server. It asks the others, with 1.5 s for each.
pub const QUORUM_LOOK_TIMEOUT: Duration = Duration::from_millis(1_650);

/// Pause between two quorum checks.
pub const QUORUM_LOOK_PAUSE: Duration = Duration::from_secs(2);

/// First pause between two attempts. It doubles each time, up to [`RETRY_PAUSE_MAX`].
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);

/// Maximum pause between two attempts.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Maximum accepted retry hint of a server, before jitter.
pub const RETRY_HINT_MAX: Duration = Duration::from_secs(5);

/// Maximum size of a response, in bytes. List pages are limited by count, so this is generous.
pub const RESPONSE_MAX_BYTES: usize = 64 << 20;

/// Number of objects in a page when a whole list is read.
pub const LIST_PAGE_ITEMS: i64 = 500;

/// Interval at which the file of a bearer token is read again.
pub const TOKEN_FILE_PERIOD: Duration = Duration::from_secs(60);

/// Pause before another attempt to renew a bearer token.
pub const TOKEN_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Largest kubeconfig file that is read, in bytes.
pub const KUBECONFIG_MAX_BYTES: u64 = 1 << 20;

/// Limits of a kubeconfig's YAML.
pub const KUBECONFIG_BOUNDS: Bounds = Bounds {
    bytes: KUBECONFIG_MAX_BYTES as usize,
    depth: 64,
    documents: 1,
    aliases: 100,
    nodes: 100_000,
};

/// HTTP/2 flow control window of one stream, in bytes.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// HTTP/2 flow control window of a connection, in bytes. Much larger than a stream's, so that one slow stream cannot
/// block the others.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Time after which the watch of a short-lived program fails if no server is available.
pub const WATCH_PATIENCE: Duration = Duration::from_secs(60);

/// Largest program that an upgrade accepts, in bytes.
pub const PROGRAM_MAX_BYTES: u64 = 2 << 30;

/// Size of the pieces in which a program travels, in bytes.
pub const PROGRAM_CHUNK_BYTES: usize = 256 << 10;

/// Time within which a new program must tell its release.
pub const PROGRAM_DESCRIBE_TIMEOUT: Duration = Duration::from_secs(30);
