//! Limits and periods of the agent.
//!
//! Values that users of Kubernetes rely on (back-off, grace periods) are Kubernetes' own.

use std::time::Duration;

/// Delay before the second consecutive restart of a container. The first restart is immediate.
pub const RESTART_BACKOFF_BASE: Duration = Duration::from_secs(10);
/// Maximum delay between two restarts of a container.
pub const RESTART_BACKOFF_MAX: Duration = Duration::from_secs(300);
/// Run time after which a container's back-off starts again.
pub const RESTART_BACKOFF_RESET: Duration = Duration::from_secs(600);
/// Delay after the first failed pull of an image; doubles up to [`IMAGE_BACKOFF_MAX`].
pub const IMAGE_BACKOFF_BASE: Duration = Duration::from_secs(10);
/// Maximum delay between two pulls of an image.
pub const IMAGE_BACKOFF_MAX: Duration = Duration::from_secs(300);
/// Delay after the first failed runtime operation of a pod; doubles up to [`OPERATION_BACKOFF_MAX`].
pub const OPERATION_BACKOFF_BASE: Duration = Duration::from_millis(500);
/// Maximum delay between two attempts of a runtime operation.
pub const OPERATION_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Seconds between SIGTERM and SIGKILL if neither the pod nor its deletion sets a grace period.
pub const TERMINATION_GRACE_DEFAULT_SECONDS: i64 = 30;
/// Longest grace period in seconds that servers give the pods of a deleted node.
pub const DELETED_NODE_TOLD_SECONDS: i64 = 6;
/// Grace period in seconds if the agent learns of that deletion only when it registers. The pods are replaced 15 s after its last heartbeat.
pub const DELETED_NODE_GRACE_SECONDS: i64 = 1;
/// Time for which an agent that had a session waits for the assignments to tell of that deletion.
pub const DELETED_NODE_PATIENCE: Duration = Duration::from_secs(1);
/// Maximum grace period of a pod whose object is gone, in seconds. No quota counts such a pod, and its replacement may run.
pub const REMOVED_GRACE_MAX_SECONDS: i64 = 30;
/// Maximum grace period, in seconds. The servers have the same limit.
pub const TERMINATION_GRACE_MAX_SECONDS: i64 = 366 * 24 * 3_600;

/// Share of a token's validity after which it is renewed.
pub const TOKEN_RENEWAL_PERCENT: u32 = 80;
/// Timeout of the requests for all tokens of a pod together. None of its containers starts meanwhile.
pub const POD_TOKENS_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum time between two renewals of a token.
pub const TOKEN_RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Period for listing all containers of the runtime if no event requires it earlier.
pub const RELIST_PERIOD: Duration = Duration::from_secs(1);
/// Time from the end of a container's process to the first list. It grows by half until the runtime shows the end.
pub const EXIT_RELIST_DELAY_MIN: Duration = Duration::from_millis(10);
/// Maximum number of concurrent operations that create something, over all pods of a namespace.
pub const OPERATIONS_IN_PARALLEL_MAX: usize = 8;
/// Maximum number of containers, and of images, on which one pod's operations work at the same time. It is below the limits over
/// all pods, so that one pod cannot take all permits.
pub const OPERATIONS_PER_POD_MAX: usize = 4;
/// Duration from which a decision about a pod counts as slow. Such a pod then rests, so that others get most of the time.
pub const DECISION_SLOW: Duration = Duration::from_millis(20);
/// Length of this rest, as a multiple of the decision's duration.
pub const DECISION_REST_FACTOR: u32 = 4;
/// Maximum length of this rest.
pub const DECISION_REST_MAX: Duration = Duration::from_secs(5);
/// Time that the pods of one namespace get for decisions in one round of the event loop. Then they all rest.
pub const NAMESPACE_DECISIONS_PERIOD: Duration = Duration::from_millis(100);
/// Length of this rest, as a multiple of that time. It is shorter than a pod's, so that slow pods take turns.
pub const NAMESPACE_REST_FACTOR: u32 = 2;
/// Number of starts, removals and pulls beyond their limits that only other namespaces can have.
pub const PERMITS_FOR_OTHERS: usize = 4;
/// Time for which an operation that creates something counts towards its limit. A stuck one delays other pods for no longer.
pub const OPERATION_PERMIT_PERIOD: Duration = Duration::from_secs(20);
/// Maximum number of concurrent removals of sandboxes and containers, over all pods of a namespace.
pub const REMOVALS_IN_PARALLEL_MAX: usize = 32;
/// Maximum number of image pulls of a namespace that start at the same time.
pub const PULLS_IN_PARALLEL_MAX: usize = 8;
/// Time for which a pull counts towards this limit. A slow registry delays pulls from others for no longer.
pub const PULL_PERMIT_PERIOD: Duration = Duration::from_secs(5);
/// Number of attempts to run the command of a probe while the container runtime fails, as in Kubernetes.
pub const PROBE_ATTEMPTS_MAX: u32 = 3;
/// Maximum number of probes that start at the same time, over all pods.
pub const PROBES_IN_PARALLEL_MAX: usize = 32;
/// Time for which a probe counts towards this limit. Containers that do not answer delay the probes of others for no longer.
pub const PROBE_PERMIT_PERIOD: Duration = Duration::from_secs(1);
/// Time for which the container runtime reads the output of a command that has ended.
pub const COMMAND_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a command of a probe or hook counts as ended, although the runtime has not said so.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(86_400);
/// Output that is kept of a command of a probe or hook, in bytes.
pub const COMMAND_OUTPUT_MAX_BYTES: usize = 10 * 1024;
/// Maximum number of commands of one namespace whose output the runtime buffers at the same time. Each can take 32 MiB there.
pub const BUFFERED_COMMANDS_PER_NAMESPACE_MAX: usize = 8;
/// Maximum number of a namespace's verbose container statuses that are read at once. Each repeats all variables twice, as JSON.
pub const VERBOSE_STATUSES_PER_NAMESPACE_MAX: usize = 2;
/// Time after which such a command counts as stuck.
pub const COMMAND_STUCK_DELAY: Duration = Duration::from_secs(30);
/// Period in which a waiting command looks for stuck ones.
pub const COMMAND_STUCK_CHECK_PERIOD: Duration = Duration::from_millis(250);
/// Maximum number of attaches of one namespace in a containerd with CVE-2025-64329. Each takes 0.7 MB there.
pub const ATTACHES_PER_NAMESPACE_MAX: usize = 256;
/// Period of the pings that keep a silent stream to the runtime open.
pub const RUNTIME_PING_PERIOD: Duration = Duration::from_secs(60);
/// Timeout of a runtime call, in addition to the grace period of a stop.
pub const RUNTIME_CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for which the runtime may take longer than the grace period to stop a container. Then the agent kills it.
pub const STOP_OVERRUN_MAX: Duration = Duration::from_secs(5);
/// Time after its grace period for which a deleted pod keeps others from its `ReadWriteOnce` claims. It may never end.
pub const CLAIM_OVERRUN_MAX: Duration = Duration::from_secs(15);
/// Time in which a container's shim notices that its process has ended. Then the agent kills the shim.
pub const REAP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the sizes of all writable layers in one call. Then the agent asks for each sandbox.
pub const LAYERS_CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a pulled image's configuration, in bytes: its variables, labels and history.
pub const IMAGE_CONFIGURATION_MAX_BYTES: usize = 4 << 20;
/// Maximum length of the user that a pulled image names, in bytes.
pub const IMAGE_USER_MAX_BYTES: usize = 1_024;
/// Maximum size that the agent reads of a process's command line, in bytes. With `PR_SET_MM_MAP`, a pod can give its own any size.
pub const COMMAND_LINE_MAX_BYTES: u64 = 64 << 10;
/// Maximum size of an image's `/etc/passwd` and `/etc/group` with an old containerd, in bytes. Parsed, they take many times that.
pub const USER_FILE_MAX_BYTES: u64 = 1 << 20;
/// Maximum length of a chain of links to these files.
pub const USER_FILE_LINKS_MAX: u32 = 8;
/// Maximum number of images for which the agent remembers the check of these files.
pub const CHECKED_IMAGES_MAX: usize = 1_024;
/// Timeout of a request for the details of one sandbox or container.
pub const DETAILS_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before the agent asks again for details that the runtime could not provide.
pub const DETAILS_RETRY_PERIOD: Duration = Duration::from_secs(30);
/// Period for looking for new and lost plugins.
pub const PLUGIN_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Timeout for a plugin to describe itself.
pub const PLUGIN_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after the first failed registration of a plugin; doubles up to [`PLUGIN_BACKOFF_MAX`].
pub const PLUGIN_BACKOFF_BASE: Duration = Duration::from_secs(1);
/// Maximum delay between two attempts to register a plugin.
pub const PLUGIN_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Timeout for a storage driver to mount or unmount a volume, as in Kubernetes.
pub const STORAGE_DRIVER_TIMEOUT: Duration = Duration::from_secs(120);
/// Period for mounting volumes again whose driver wants that.
pub const REPUBLISH_PERIOD: Duration = Duration::from_secs(60);
/// Time for which the devices of a lost plugin still count as the node's, as in Kubernetes.
pub const DEVICE_PLUGIN_GRACE: Duration = Duration::from_secs(300);
/// Time after which the first event tells the progress of a pull. The next ones follow when the time has doubled.
pub const PULL_PROGRESS_DELAY: Duration = Duration::from_secs(10);
/// Time without progress of the node's downloads after which a pull fails.
pub const IMAGE_PULL_STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout of an image pull that makes progress.
pub const IMAGE_PULL_TIMEOUT: Duration = Duration::from_secs(4 * 3600);
/// Timeout of a credential provider, as in Kubernetes.
pub const CREDENTIAL_PROVIDER_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of one attempt to mount an NFS export.
pub const NFS_MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// Default maximum number of processes of one pod, in percent of the machine's.
pub const POD_PROCESSES_DEFAULT_PERCENT: i64 = 50;
/// Maximum number of processes of all pods together, in percent of the machine's. The agent and the runtime need the rest to
/// evict a pod.
pub const ALL_PODS_PROCESSES_PERCENT: i64 = 80;
/// Default maximum number of pods of a node.
pub const PODS_MAX_DEFAULT: u32 = 110;

/// Delay before the first reconnection to the cluster.
pub const RECONNECT_BACKOFF_BASE: Duration = Duration::from_millis(100);
/// Revisions that are this far apart belong to different clusters. A restore adds a million for each second that has passed.
pub const RESTORE_REVISION_GAP_MIN: u64 = 100_000_000;
/// Time for which servers must offer only an older revision before the agent follows them.
pub const ROLLBACK_PATIENCE: Duration = Duration::from_secs(15);
/// Minimum time for which stateful pods do not start then. Servers without `CheckRestoreHold` add nothing to it.
pub const ROLLBACK_HOLD: Duration = Duration::from_secs(50);
/// Period in which the agent asks whether stateful pods may start after a restore or a rollback.
pub const RESTORE_HOLD_POLL_PERIOD: Duration = Duration::from_secs(2);
/// Maximum delay between two reconnections.
pub const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Silence of a server after which the agent probes it. Probes of thousands of nodes cost servers more than their heartbeats.
/// If a server hangs, the agent leaves it 2 s after the probe, before the leader gives up on the node's heartbeats.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(4);
/// Timeout of a probe on the connection of a stream or a log. The probe waits behind the output that is not sent yet: 1 MiB takes
/// 34 s if four streams share 1 Mbit/s.
pub const STREAM_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum delay between two attempts to register a node that the cluster refuses.
pub const REFUSAL_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Heartbeat period until the server sets one.
pub const HEARTBEAT_PERIOD_DEFAULT: Duration = Duration::from_secs(5);
/// Minimum heartbeat period that a server can set.
pub const HEARTBEAT_PERIOD_MIN: Duration = Duration::from_millis(100);
/// Maximum heartbeat period that a server can set.
pub const HEARTBEAT_PERIOD_MAX: Duration = Duration::from_secs(60);
/// Time for which status reports are collected before a batch is sent, unless a pod's readiness changes.
pub const STATUS_BATCH_PERIOD: Duration = Duration::from_millis(100);
/// Time after its start from which a container with `stdin` is reported as running. The kubelet takes as long on average.
pub const ATTACHED_START_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of status reports in one batch.
pub const STATUS_BATCH_MAX: usize = 500;
/// Time without a response after which a status report is sent again.
pub const STATUS_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of hollow nodes that join at the same time.
pub const JOINS_IN_PARALLEL_MAX: usize = 32;
/// Maximum number of queued events. Further events are dropped.
pub const EVENTS_WAITING_MAX: usize = 2048;
/// The part of them that one namespace can have.
pub const EVENTS_WAITING_PER_NAMESPACE_MAX: usize = 768;
/// The part of them that one pod can have.
pub const EVENTS_WAITING_PER_POD_MAX: usize = 128;
/// Number of recent events that are kept to count repetitions.
pub const EVENTS_KNOWN_MAX: usize = 1024;
/// Maximum number of events that one pod can send in a burst.
pub const EVENTS_PER_POD_BURST: u32 = 25;
/// Time between further events of a pod after a burst.
pub const EVENTS_PER_POD_PERIOD: Duration = Duration::from_secs(300);
/// Timeout of a postStart hook.
pub const POST_START_HOOK_TIMEOUT: Duration = Duration::from_secs(600);
/// Minimum time between SIGTERM and SIGKILL if hooks, or containers that stop earlier, have used up the grace period.
pub const GRACE_AFTER_WAIT_MIN: Duration = Duration::from_secs(2);
/// Period for checking how much memory and disk space are left, and for measuring pods with a limit on disk space.
pub const PRESSURE_CHECK_PERIOD: Duration = Duration::from_secs(10);
/// Memory that pods do not get by default, in MiB: for the kernel, the agent, the runtime and a small server.
pub const MEMORY_RESERVE_BASE_MEBIBYTES: i128 = 400;
/// Part of the machine's memory that is added to that, in percent. Larger machines run more shims.
pub const MEMORY_RESERVE_PERCENT: i128 = 2;
/// Largest part of a small machine's memory that is reserved by default, in percent.
pub const MEMORY_RESERVE_MAX_PERCENT: i128 = 30;
/// Time for which a node keeps a condition such as DiskPressure after the last shortage.
pub const PRESSURE_TRANSITION_PERIOD: Duration = Duration::from_secs(300);
/// Delay before the agent listens again for the machine's shutdown.
pub const SHUTDOWN_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Timeout for reporting the end of all pods before the agent ends.
pub const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which the end of an evicted pod is awaited before another one is evicted.
pub const EVICTION_WAIT: Duration = Duration::from_secs(30);
/// Time for which an eviction for disk space waits for the removal of images and of the files of ended pods. A million files can
/// take minutes.
pub const RECLAIM_WAIT: Duration = Duration::from_secs(300);
/// Time until the runtime reports the new size of a container's files. containerd measures them every 10 s
/// (`stats_collect_period`).
pub const LAYER_SIZE_DELAY: Duration = Duration::from_secs(12);
/// Number of consecutive failures after which an eviction no longer waits for the removal of a pod's files.
pub const RECLAIM_FAILURES_MAX: u32 = 5;
/// Period for removing unused images.
pub const IMAGE_COLLECTION_PERIOD: Duration = Duration::from_secs(300);
/// Time for which an image stays on the node at least.
pub const IMAGE_AGE_MIN: Duration = Duration::from_secs(120);
/// Used part of the images' file system above which unused images are removed, in percent.
pub const IMAGE_COLLECTION_HIGH_PERCENT: u8 = 85;
/// Used part of the images' file system at which this ends, in percent.
pub const IMAGE_COLLECTION_LOW_PERCENT: u8 = 80;
/// Maximum number of images in a node's status, as in Kubernetes.
pub const NODE_IMAGES_MAX: usize = 50;
/// Maximum number of names of one of these images, as in Kubernetes.
pub const NODE_IMAGE_NAMES_MAX: usize = 5;
/// Period for listing a node's images in its status.
pub const NODE_IMAGES_PERIOD: Duration = Duration::from_secs(60);
/// Maximum size of the manifest of a static pod, in bytes.
pub const MANIFEST_MAX_BYTES: usize = 1024 * 1024;
/// Period for looking for changed manifests of static pods.
pub const MANIFEST_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// Minimum time between two changes of one mirror pod.
pub const MIRROR_CHANGE_PERIOD: Duration = Duration::from_secs(2);
/// Period for measuring CPU and memory of the containers. Rates are averages over it.
pub const USAGE_PERIOD: Duration = Duration::from_secs(10);
/// Timeout for a control group to appear, or to end with its processes.
pub(crate) const CONTROL_GROUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Period for removing control groups of pods that the agent does not know.
pub const CONTROL_GROUP_CHECK_PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of files of one volume, and of open files of one pod, that are measured. A pod with more ranks for eviction as if
/// it used the whole disk.
pub const MEASURED_ENTRIES_MAX: u64 = 1_000_000;
/// Maximum number of open files that are measured in the further threads of one pod's processes. Threads mostly share their files, so
/// an ordinary pod can exceed it, and its rank for eviction does not suffer.
pub const MEASURED_THREAD_FILES_MAX: usize = 20_000;
/// Maximum number of directories within each other that are measured. Each needs two open files meanwhile.
pub const MEASURED_DEPTH_MAX: usize = 128;
/// Time for which the check for resource pressure waits for the measurement of one pod's files.
pub const SURVEY_MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a request for metrics waits for the measurement of one volume or pod. Prometheus waits 10 s for the whole page.
pub const DOCUMENT_MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which the next measurement starts beside one that has not ended.
pub const MEASUREMENT_HEAD_START: Duration = Duration::from_millis(200);
/// Time for which the result of a measurement that missed its deadline stays usable.
pub const LATE_MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(120);
/// Seconds between SIGTERM and SIGKILL for a pod that exceeds its disk limit.
pub const EVICTION_GRACE_SECONDS: i64 = 1;
/// Maximum size of a message on the assignment stream, in bytes.
pub const ASSIGNMENTS_MESSAGE_MAX_BYTES: usize = 64 * 1024 * 1024;
/// Estimated memory of a namespace's decoded pods from which further ones are refused, in bytes. Started pods are ended at twice as
/// much. Ended pods have the same limit once more; further ones lose their logs. An ordinary pod takes about 20 KiB.
pub const ASSIGNED_PODS_PER_NAMESPACE_MAX_BYTES: usize = 48 * 1024 * 1024;
/// Period for checking the certificate's expiry.
pub const CERTIFICATE_CHECK_PERIOD: Duration = Duration::from_secs(60);

/// Size at which a container's log file is rotated, in bytes.
pub const LOG_FILE_MAX_BYTES: u64 = 10 * 1024 * 1024;
/// Number of rotated log files that are kept, as in Kubernetes.
pub const LOG_ROTATED_FILES_MAX: u32 = 4;
/// Maximum length of a log record, in bytes. Longer lines are split into partial records.
pub const LOG_LINE_MAX_BYTES: usize = 16 * 1024;
/// Period for checking a followed log for new lines, if the kernel does not tell of them earlier.
pub(crate) const LOG_FOLLOW_PERIOD: Duration = Duration::from_millis(200);
/// Time for which a runtime may still write to a rotated log file.
pub(crate) const LOG_ROTATION_SETTLE_PERIOD: Duration = Duration::from_millis(100);
/// Maximum size of a log frame sent to the cluster, in bytes.
pub const LOG_FRAME_MAX_BYTES: usize = 64 * 1024;
/// Maximum number of logs that are sent at the same time. It lets users follow all containers of a full node.
pub const LOG_STREAMS_MAX: usize = 256;
/// Maximum number of logs with an inotify instance; others are polled. By default, all of root's programs share 128 instances.
pub(crate) const LOG_WATCHES_MAX: usize = 16;

/// Maximum number of streams into pods at the same time: commands, attached containers and forwarded connections.
pub const STREAMS_MAX: usize = 1_024;
/// Number of logs or streams that a namespace may have for each slot that is still free. Alone, it gets three quarters.
pub const STREAMS_PER_FREE_SLOT: usize = 3;
/// Maximum number of frames that wait in one direction of a stream.
pub const STREAM_FRAMES_WAITING_MAX: usize = 4;
/// Maximum size of the commands that users run in one namespace at the same time, in bytes. Each counts with its container's
/// verbose status, which usually has some tens of kilobytes.
pub const COMMANDS_PER_NAMESPACE_MAX_BYTES: usize = 32 * 1024 * 1024;
/// Time for which a command waits at that limit.
pub const COMMAND_ROOM_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks whether a command without a user still runs.
pub const ABANDONED_COMMAND_CHECK_PERIOD: Duration = Duration::from_secs(5);
/// Maximum time by which the kernel's clock for files is behind.
pub const FILE_TIME_LAG_MAX: Duration = Duration::from_millis(10);
/// Timeout for a runtime to open a stream.
pub const STREAM_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of an image archive's entry that is read into memory (index, manifest, configuration), in bytes.
pub const IMAGE_METADATA_MAX_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum size of all such entries of an archive, counted at each use, in bytes. The archive's headers may have as many.
pub const ARCHIVE_METADATA_MAX_BYTES: u64 = 32 * 1024 * 1024;
/// Maximum number of files of one image.
pub const IMAGE_FILES_MAX: usize = 1_000_000;
/// Maximum unpacked size of one image, in bytes.
pub const IMAGE_UNPACKED_MAX_BYTES: u64 = 32 * 1024 * 1024 * 1024;
/// Maximum size of an archive that a user sends to a node, in bytes.
pub const IMAGE_ARCHIVE_MAX_BYTES: u64 = 32 * 1024 * 1024 * 1024;
/// Timeout for a runtime to import or export an archive.
pub const IMAGE_ARCHIVE_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum time for which a pull or an import waits until the unpacked layers are on the disk.
pub const IMAGE_SYNC_WAIT_MAX: Duration = Duration::from_secs(10);
/// Timeout for the runtime to list an imported image.
pub const IMAGE_LISTED_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of layers of one image.
pub const IMAGE_LAYERS_MAX: usize = 128;

/// Maximum size of a value after `$(NAME)` references are expanded, in bytes. References in expanded text are not
/// expanded again.
pub const EXPANDED_VALUE_MAX_BYTES: usize = 1024 * 1024;
/// Maximum size of a container's variables and command line together, in bytes. Linux starts no program with more than 6 MiB.
pub const EXPANDED_WORDS_MAX_BYTES: usize = 8 * 1024 * 1024;
/// Bytes of its memory limit that a container needs for each byte of these words. containerd takes about as many.
pub const MEMORY_PER_BYTE_OF_WORDS: usize = 16;
/// Size by which a probe's expanded command may exceed its text and its container's variables together, in bytes.
pub const PROBE_GROWTH_MAX_BYTES: usize = 4096;
/// Maximum length of a subPath or a program's name after its references are expanded, in bytes. It is that of Linux.
pub const EXPANDED_PATH_MAX_BYTES: usize = 4096;
/// Maximum number of directories and files that the agent makes for one mount within a volume of configuration.
pub const NESTED_MOUNT_DEPTH_MAX: usize = 12;
/// Maximum size of the files that the agent writes into the volumes of one pod, in bytes.
pub const VOLUME_FILES_MAX_BYTES: usize = 256 * 1024 * 1024;
/// Maximum number of parts in the path of such a file. The time to make its directories grows with the square.
pub const VOLUME_PATH_DEPTH_MAX: usize = 32;
/// Maximum size of the contents of these files in one volume, in bytes. Each concurrent start can take this much memory.
pub const VOLUME_CONTENTS_MAX_BYTES: usize = 16 * 1024 * 1024;
/// Maximum size of the annotations that the runtime gets with a sandbox, in bytes. It repeats them in its list of all sandboxes, and
/// containerd sends no list of more than 16 MiB.
pub const SANDBOX_ANNOTATIONS_MAX_BYTES: usize = 8 * 1024;
/// The same for a pod with a runtime class. Runtimes with virtual machines read large policies from annotations.
pub const CLASS_ANNOTATIONS_MAX_BYTES: usize = 128 * 1024;
/// Size that the sandboxes and containers of finished pods may have in the runtime's lists, in bytes. Older ones are removed.
pub const FINISHED_LISTED_MAX_BYTES: usize = 4 * 1024 * 1024;
/// Size with which a sandbox or container counts for this beside the pod's annotations, in bytes.
pub const LISTED_ITEM_BYTES: usize = 2 * 1024;
/// Maximum size of a response of the runtime, in bytes: a list of all pods of a large node.
pub const RUNTIME_ANSWER_MAX_BYTES: usize = 128 * 1024 * 1024;
/// Maximum size of the message of an event, of a failure and of a container's state, in bytes. It can quote any part of a pod.
pub const MESSAGE_MAX_BYTES: usize = 16 * 1024;
/// Size that the messages of one state may have over all containers of a pod, in bytes.
pub const STATE_MESSAGES_MAX_BYTES: usize = 128 * 1024;
/// Size that `volumeMounts` may have over all containers in a pod's status, in bytes. A container beyond its share shows none.
pub const STATUS_MOUNTS_MAX_BYTES: usize = 32 * 1024;
/// Maximum number of groups of a user that a container's status shows. An image can define any number.
pub const STATUS_GROUPS_MAX: usize = 64;
/// Maximum number of a pod's volumes that get a second mount for backup tools. Each mount slows the starts of all containers.
pub const SHOWN_VOLUMES_PER_POD_MAX: usize = 32;
/// Size that the files in memory may have in a pod with a lower memory limit, in bytes.
pub const MEMORY_FILES_MIN_BYTES: usize = 1024 * 1024;
/// Maximum number of different tokens in the volumes of one pod.
pub const POD_TOKENS_MAX: usize = 128;
/// Maximum size of the pull secrets of one pod that are read, in bytes.
pub const PULL_SECRETS_MAX_BYTES: usize = 2 * 1024 * 1024;
/// Maximum number of objects and arrays in their JSON. Each takes about 100 bytes when it is decoded.
pub const PULL_SECRETS_ENTRIES_MAX: usize = 4_096;
/// Maximum number of credentials that are tried for one image.
pub const PULL_CREDENTIALS_MAX: usize = 64;
/// Maximum size of these credentials together, in bytes. A pull keeps them while it waits.
pub const PULL_CREDENTIALS_MAX_BYTES: usize = 64 * 1024;
/// Rules with which the existing connections between two namespaces are compared after a change of policies. Further connections stay.
pub const FLOW_REVIEW_RULES_MAX: usize = 4_000_000;
/// Maximum size of the path and the headers of an HTTP probe or hook, in bytes.
pub const PROBE_REQUEST_MAX_BYTES: usize = 16 << 10;
/// Reads of a probe's response that follow each other at once.
pub const PROBE_QUICK_READS_MAX: usize = 16;
/// Pause before each further read, so that a response in single bytes is not parsed again for each of them.
pub const PROBE_READ_PAUSE: Duration = Duration::from_millis(20);
/// Maximum size of the files in which a container's variables are looked up, in bytes. A file counts for each variable.
pub const ENV_FILES_MAX_BYTES: usize = 16 * 1024 * 1024;
/// Smallest size in bytes that is counted for one variable. Links can make even a failed search for its file slow.
pub const ENV_FILE_MIN_BYTES: usize = 16 * 1024;
/// Maximum size of a file from which environment variables are read, in bytes.
pub const ENV_FILE_MAX_BYTES: u64 = 1024 * 1024;
/// Maximum size of a container's termination message, in bytes, as in Kubernetes.
pub const TERMINATION_MESSAGE_MAX_BYTES: u64 = 4096;
/// Bytes of the log that replace an empty termination message, as in Kubernetes.
pub const TERMINATION_LOG_MAX_BYTES: usize = 2048;
/// Bytes read from the end of a log file for this, including the time and stream of each line.
pub const TERMINATION_LOG_READ_BYTES: u64 = 16 * 1024;
/// Number of responses with a status 1xx that a probe or a hook skips.
pub const PROBE_INTERIM_RESPONSES_MAX: usize = 32;
/// Timeout for a shim to report the start of its command.
pub const SHIM_START_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the agent's containerd to respond on its socket.
pub const CONTAINERD_START_TIMEOUT: Duration = Duration::from_secs(30);
/// Period for searching shims that the agent's containerd has forgotten.
pub const LEAKED_SHIMS_PERIOD: Duration = Duration::from_secs(5);
/// Period for checking the agent's containerd.
pub const CONTAINERD_PROBE_PERIOD: Duration = Duration::from_secs(2);
/// Period for detecting lost entries of pods and of the tunnel in the table of neighbours.
pub const NEIGHBOURS_POLL_PERIOD: Duration = Duration::from_secs(5);
/// Period for comparing pods' interfaces with the runtime's sandboxes.
pub const POD_NETWORK_CHECK_PERIOD: Duration = Duration::from_secs(60);
/// Time in which a link of the host gets its addresses and routes back. Then the ways to other nodes are restored.
pub const LINK_SETTLE_PERIOD: Duration = Duration::from_secs(1);
/// Timeout for removing all sandboxes when a node is torn down. The rest is killed.
pub const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which the first pods wait for the state of the cluster's network.
pub const NETWORK_STATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Period for checking that the machine still has the node's detected address.
pub const NODE_ADDRESS_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// Number of consecutive checks without the node's address after which the agent looks for another one.
pub const NODE_ADDRESS_MISSES_MAX: u32 = 5;
/// Timeout for connecting to one server from a new address of the node.
pub const NODE_ADDRESS_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Period for looking up the ports on which programs of the machine listen.
pub const HOST_PORTS_PERIOD: Duration = Duration::from_secs(30);
/// Number of these periods for which an ordinary user can take a closed port back from a service.
pub const USER_PORT_MISSED_SCANS_MAX: u32 = 120;
/// Period of the agent's health checks of an idle daemon, and the shortest time between two starts of one.
pub const DAEMON_PROBE_PERIOD: Duration = Duration::from_secs(1);
/// Time after which a daemon that does not respond is replaced. A needless replacement loses no request.
pub const DAEMON_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time in which a daemon must start, or load a complete state.
pub const DAEMON_LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which a replaced daemon finishes its requests. Longer than [`DNS_ALL_UPSTREAMS_TIMEOUT`].
pub const DAEMON_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a DNS socket fails to receive or accept, as it does without memory or file descriptors.
pub const DNS_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Period for making sure that the machine has the cluster's DNS address.
pub const DNS_ADDRESS_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// Time for which clients may remember an answer about the cluster's names, in seconds.
pub const DNS_TTL_SECONDS: u32 = 5;
/// Largest DNS message over UDP, in bytes: it fits into one packet on every usual path (DNS flag day 2020).
pub const DNS_UDP_BYTES_MAX: u16 = 1_232;
/// Size of each buffer of the DNS server's UDP socket, in bytes. It holds a burst of one client beside the messages of the others.
pub const DNS_UDP_BUFFER_BYTES: usize = 2 << 20;
/// Size of each buffer of a DNS connection, in bytes. The kernel would let it grow to megabytes for a client that does not read.
pub const DNS_TCP_BUFFER_BYTES: u32 = 32 << 10;
/// DNS queries over UDP that wait for their turn, as many that wait for other name servers, and as many connections. Further
/// queries are dropped, or get only the cluster's names; further connections are closed.
pub const DNS_QUERIES_MAX: usize = 4_096;
/// The part of them that one client can have.
pub const DNS_QUERIES_PER_CLIENT_MAX: usize = 512;
/// The part that one client can have while half of them are taken. The rest is then enough for all pods of a node.
pub const DNS_QUERIES_PER_CLIENT_MIN: usize = 8;
/// DNS connections that wait to be accepted.
pub const DNS_TCP_BACKLOG: u32 = 256;
/// Timeout of an idle DNS connection.
pub const DNS_TCP_IDLE: Duration = Duration::from_secs(10);
/// Name servers of the host that are asked one after the other.
pub const DNS_UPSTREAMS_MAX: usize = 3;
/// Time that one of them has for its answer. Clients usually give up after 5 s.
pub const DNS_UPSTREAM_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Time that all of them have together.
pub const DNS_ALL_UPSTREAMS_TIMEOUT: Duration = Duration::from_millis(4_500);
/// Time for which a name server that did not answer is asked only after the others.
pub const DNS_UPSTREAM_REST: Duration = Duration::from_secs(10);
/// Longest time for which answers of the host's name servers are remembered, in seconds.
pub const DNS_CACHE_SECONDS_MAX: u32 = 30;
/// Number of remembered answers at which older ones are forgotten. Up to twice as many are kept.
pub const DNS_CACHE_ANSWERS_MAX: usize = 1_024;
/// Timeout for the agent's containerd to exit after SIGTERM.
pub const CONTAINERD_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest comment in the packet filter, in bytes: `nft` reads no longer one back from a saved ruleset.
pub const FILTER_COMMENT_BYTES_MAX: usize = 127;
/// Time for which an agent that stops lets the runtime finish starting containers.
pub const START_DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
/// Period for checking that a pod has not moved a `subPath` of a starting container to a path that is too long.
pub const SUB_PATH_CHECK_PERIOD: Duration = Duration::from_millis(50);
/// Maximum length of a `subPath`'s line in the host's table of mounts, in bytes. runc reads no line of more than 64 KiB.
pub const MOUNT_LINE_MAX_BYTES: usize = 48 * 1024;
/// Period for reading the number of connections that the kernel tracks.
pub const CONNECTIONS_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Fill of the kernel's table of tracked connections above which the largest callers are blocked, in percent.
pub const CONNECTIONS_CROWDED_PERCENT: u64 = 70;
/// Fill of that table above which the largest callers lose entries, in percent.
pub const CONNECTIONS_OVERFULL_PERCENT: u64 = 85;
/// Fewest tracked connections of a caller that is blocked. This bounds the number of blocks.
pub const CONNECTIONS_BLOCKED_MIN: u64 = 100;
/// Shortest time between two events about the same group of tracked connections.
pub const CONNECTIONS_EVENT_PERIOD: Duration = Duration::from_secs(90);
/// Time after which the kernel ends a caller's block unless the agent renews it, in seconds.
pub const CONNECTION_BLOCK_SECONDS: u32 = 30;
/// Delay before the packet filter is set up again after a failure.
pub const NETWORK_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of the kernel's rules for the network policies of one namespace on one node, in each address family.
pub const POLICY_RULES_PER_NAMESPACE_MAX: usize = 50_000;
/// Number of rules, peers and ports that did not fit, from which no further rule is tried.
pub const POLICY_REFUSED_ITEMS_MAX: usize = 100_000;
/// Maximum size in bytes of their names and pod selectors. The agent compares these with each pod of the namespace.
pub const POLICY_SELECTORS_MAX_BYTES: usize = 1 << 20;
/// Smallest size in bytes that is counted for one policy.
pub const POLICY_SELECTOR_MIN_BYTES: usize = 128;
/// Maximum number of the kernel's sets for them. The kernel searches a table's sets one by one for each rule that it is given.
pub const POLICY_SETS_PER_NAMESPACE_MAX: usize = 2_048;
/// Maximum number of pods in those sets together, without the part that grows with the cluster. Each takes about 400 bytes.
pub const POLICY_MEMBERS_PER_NAMESPACE_MAX: usize = 50_000;
/// Further members for each pod that is a peer. So this many selectors always fit, whatever other tenants run.
pub const POLICY_MEMBERS_PER_POD: usize = 16;
/// Number of changed members after which these limits are checked again.
pub const POLICY_UNCHECKED_MEMBERS_MAX: usize = 25_000;
/// Maximum number of the kernel's entries for the services of one namespace on one node.
pub const SERVICE_ENTRIES_PER_NAMESPACE_MAX: usize = 1_000_000;
/// Machines on the node's links, of one address family, to which the pods of a namespace can open connections at a time.
pub const NEXT_HOPS_PER_NAMESPACE_MAX: u32 = 2_048;
/// The same for all namespaces together. It is half of the table of neighbours.
pub const NEXT_HOPS_SHARED_MAX: u32 = 16_384;
/// Machines that each namespace still reaches while others use all of those.
pub const NEXT_HOPS_RESERVED_PER_NAMESPACE: u32 = 32;
/// Time for which such a machine counts. The kernel searches for a neighbour for 3 s.
pub const NEXT_HOP_COUNTED_SECONDS: u32 = 4;
/// Time for which a pod's start waits for its network policies before it fails and is tried again.
pub const POLICY_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of ids of a pod. It is that of the kubelet.
pub const IDS_PER_POD: u32 = 1 << 16;
