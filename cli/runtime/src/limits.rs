//! Limits and periods of the command line.

use std::time::Duration;

use trireme_proto::yaml::Bounds;

/// Largest manifest file or standard input, in bytes. The server has the same limit for one request.
pub const MANIFEST_MAX_BYTES: usize = 3 << 20;

/// Limits on the YAML of one manifest file.
pub const MANIFEST_BOUNDS: Bounds = Bounds {
    bytes: MANIFEST_MAX_BYTES,
    depth: 64,
    documents: 10_000,
    aliases: 1_000,
    nodes: 500_000,
};

/// Limits on the configuration file of servers and agents.
pub const CONFIG_FILE_BOUNDS: Bounds = Bounds {
    bytes: 64 << 10,
    depth: 8,
    documents: 1,
    aliases: 100,
    nodes: 5_000,
};

/// Free disk space that the installation of a server needs, in bytes. A running server stops accepting data much later.
pub const SERVER_DISK_MIN_BYTES: u64 = 1 << 30;

/// Free part of the disk below which a node evicts pods, in percent. The default threshold for images is the highest.
pub const AGENT_DISK_MIN_PERCENT: u64 = 15;

/// Oldest version of Linux with all that services and network policies need.
pub const AGENT_KERNEL_MIN: (u32, u32) = (5, 13);

/// Number of lines of a service's log that are searched for the cause of a failure.
pub const SERVICE_LOG_LINES: usize = 50;

/// Timeout for each part of a support bundle.
pub const SUPPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// Size at which a line of the log is cut, in bytes. A line can quote what a caller has sent.
pub const LOG_LINE_BYTES: usize = 16 << 10;

/// Amount that one place in the code can log at once, in bytes. It has room for a line about each of 5,000 nodes.
pub const LOG_BURST_BYTES: usize = 2 << 20;

/// Amount that one place in the code can log after [`LOG_BURST_BYTES`], in bytes per second.
pub const LOG_BYTES_PER_SECOND: usize = 1 << 10;

/// Maximum number of lines from one place in the code that a server keeps in memory in [`RECENT_LOG_REPEATS_PERIOD`].
pub const RECENT_LOG_REPEATS_MAX: u32 = 20;

/// Period in which repeated lines of the log are counted.
pub const RECENT_LOG_REPEATS_PERIOD: Duration = Duration::from_secs(60);

/// Largest page of metrics in a support bundle, in bytes.
pub const SUPPORT_PAGE_MAX_BYTES: usize = 64 << 20;

/// Timeout for asking the cluster about a server that is being installed or removed.
pub const FAREWELL_TIMEOUT: Duration = Duration::from_secs(10);

/// Period in which a starting server asks itself whether it is ready.
pub const READINESS_POLL: Duration = Duration::from_millis(200);

/// Longest answer to that question, in bytes.
pub const READINESS_MAX_BYTES: usize = 4 << 10;

/// Time in which a stopping agent ends after its pods have ended.
pub const AGENT_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Largest last-applied annotation, in bytes. All annotations of an object together can have 256 KiB.
pub(crate) const LAST_APPLIED_MAX_BYTES: usize = 200 << 10;

/// Interval at which `audit --follow` asks for new records.
pub const AUDIT_POLL_PERIOD: Duration = Duration::from_secs(1);

/// Time within which a server may add an audit record later than another one, in microseconds.
pub const AUDIT_OVERLAP_US: i64 = 5_000_000;

/// Largest document about the API that a command reads, in bytes.
pub(crate) const DOCUMENT_MAX_BYTES: usize = 32 << 20;

/// Objects in one page of a list.
pub const LIST_PAGE_ITEMS: i64 = 500;

/// Maximum number of nodes that `plan` shows for one workload. Further ones are counted.
pub const PLANNED_NODES_SHOWN: usize = 20;

/// Maximum length of a value in the differences that `plan` shows, in characters.
pub const SHOWN_VALUE_CHARS: usize = 60;

/// Number of attempts to change an object that other clients change at the same time. During a rollout, the controller
/// writes the status of a Deployment several times for each pod.
pub const CONFLICT_RETRIES: usize = 30;

/// Time for which a request is retried. Longer than an election.
pub const RETRY_FOR: Duration = Duration::from_secs(8);

/// Timeout for connecting to a server. Together with [`RETRY_WHILE_UNREACHABLE`] it lets a command fail within 2 s if all
/// servers are down.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_200);

/// Timeout of the TLS handshake with a server that has accepted the connection. It can be busy, or far away.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which a command tries again while no server accepts a connection. Long enough for one that restarts.
pub(crate) const RETRY_WHILE_UNREACHABLE: Duration = Duration::from_millis(800);

/// Time in which a server must have a custom kind after it has stored its definition.
pub const NEW_KIND_TIMEOUT: Duration = Duration::from_secs(10);

/// Polling period for a new custom kind.
pub const NEW_KIND_POLL: Duration = Duration::from_millis(50);

/// Age at which the cached kinds of a cluster are written again by the next command.
pub(crate) const KINDS_CACHE_PERIOD: Duration = Duration::from_secs(60);

/// Age from which completion no longer uses the cached kinds of a cluster.
pub(crate) const KINDS_CACHE_AGE_MAX: Duration = Duration::from_secs(6 * 3_600);

/// Pause before `drain` retries an eviction that a disruption budget did not allow.
pub const EVICTION_RETRY: Duration = Duration::from_secs(5);

/// Maximum number of frames that wait in one direction of a stream into a pod.
pub const STREAM_FRAMES_WAITING: usize = 4;

/// Size of the pieces in which data for a pod is read, in bytes.
pub const STREAM_PIECE_BYTES: usize = 32 << 10;

/// Maximum number of nodes that receive an image at the same time.
pub const IMAGE_UPLOADS_MAX: usize = 4;

/// Maximum number of nodes that list their images at the same time.
pub const IMAGE_LISTS_MAX: usize = 16;

/// Timeout for one node's list of images.
pub const IMAGE_LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of one node's list of images, in bytes.
pub const IMAGE_LIST_MAX_BYTES: usize = 16 << 20;

/// Polling period of `up` and `down` for conditions without notification.
pub const LOCAL_POLL: Duration = Duration::from_millis(25);

/// Timeout of each step in which `up` waits for the cluster.
pub const UP_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout of `up` for the pods of its manifests.
pub const UP_PODS_TIMEOUT: Duration = Duration::from_secs(180);

/// Time without progress after which `up` prints what it waits for, and minimum time between two such lines.
pub const UP_STALL: Duration = Duration::from_secs(5);

/// Timeout of `up` for the kernel to release the ports of a killed server.
pub const UP_PORTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Time after which `down` kills a process that does not exit. Agents stop their pods in this time.
pub const DOWN_TIMEOUT: Duration = Duration::from_secs(40);

/// Polling period of `cluster rotate-keys`.
pub const ROTATION_POLL: Duration = Duration::from_secs(1);

/// Time without data after which a backup fails.
pub const BACKUP_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Refresh period of a progress line on a terminal.
pub const PROGRESS_PERIOD: Duration = Duration::from_millis(200);

/// Minimum time between two lines about the progress of hollow nodes.
pub const HOLLOW_PROGRESS_PERIOD: Duration = Duration::from_secs(1);

/// Period in which a watched table on a terminal is drawn again.
pub const SCREEN_PERIOD: Duration = Duration::from_millis(200);

/// Time without progress after which `rollout status` tells the cause.
pub const ROLLOUT_STALL: Duration = Duration::from_secs(3);

/// Time that completion has to read names from the cluster.
pub const COMPLETION_TIMEOUT: Duration = Duration::from_millis(900);

/// Maximum number of pages that are read of an object's history. Most versions of some objects change only their status.
pub(crate) const HISTORY_PAGES_MAX: usize = 50;

/// Maximum number of namespaces and definitions whose content one `delete` shows.
pub const PREVIEWS_MAX: usize = 10;

/// Maximum number of names of one kind in such a preview. Further ones are counted.
pub const PREVIEW_NAMES_MAX: usize = 3;

/// Maximum number of requests that a preview or `top volumes` sends at the same time.
pub const SURVEY_REQUESTS_MAX: usize = 8;

/// Period in which an agent with `--watch-config` reads its configuration file. A change counts when it has lasted that long.
pub const CONFIG_WATCH_PERIOD: Duration = Duration::from_secs(2);

/// Shortest fault of `gameday`. The cluster needs some seconds to notice one.
pub const GAMEDAY_FAULT_MIN: Duration = Duration::from_secs(5);

/// Time that a cluster has to recover from a fault of `gameday`.
pub const GAMEDAY_RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for one request of `gameday`.
pub const GAMEDAY_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two test writes to one server.
pub const GAMEDAY_WRITE_PAUSE: Duration = Duration::from_millis(100);

/// Period in which `gameday` reads the state of the cluster.
pub const GAMEDAY_POLL: Duration = Duration::from_millis(200);

/// Largest number of spans in one request to a collector.
pub const OTLP_BATCH_SPANS: usize = 512;

/// Pause between two requests to a collector, unless spans wait.
pub const OTLP_PERIOD: Duration = Duration::from_secs(1);

/// Timeout for one request to a collector.
pub const OTLP_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of lines shown from the log of a process that has exited.
pub const LOG_TAIL_LINES: usize = 8;

/// Maximum number of an agent's worker threads. Each keeps a stack and memory of the allocator, and an agent has little to compute.
pub const AGENT_THREADS_MAX: usize = 4;

/// Time within which a server or agent must make room for another program.
pub const PROGRAM_LEAVE_TIMEOUT: Duration = Duration::from_secs(15);

/// Time between two signs of life for systemd while a new program is on trial.
pub const TRIAL_LIFE_PERIOD: Duration = Duration::from_secs(2);

/// Greatest age of the last verified backup at the beginning of an upgrade, in seconds.
pub const UPGRADE_BACKUP_AGE_MAX_SECONDS: i64 = 24 * 3_600;

/// Interval at which `cluster upgrade` asks for the present step.
pub const UPGRADE_POLL: Duration = Duration::from_millis(200);

/// Time between two lines about the transfer of a program.
pub const UPGRADE_PROGRESS_PERIOD: Duration = Duration::from_secs(3);

/// Time without a response after which `cluster upgrade` gives up, in addition to the time for becoming ready.
pub const UPGRADE_SILENCE_MAX: Duration = Duration::from_secs(120);

/// Maximum number of idle connections that `proxy` and `ui` keep.
pub(crate) const RELAY_IDLE_MAX: usize = 32;

/// Interval at which `ui` checks that its server is ready, and the time that the server has to respond.
pub(crate) const RELAY_PROBE_PERIOD: Duration = Duration::from_secs(3);

/// Length of the codes and session secrets of `ui`, in random bytes.
pub const UI_SECRET_BYTES: usize = 32;

/// Pause of `ui` after it could not accept a connection.
pub const UI_ACCEPT_PAUSE: Duration = Duration::from_millis(100);
