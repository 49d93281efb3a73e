//! Limits and periods of the API server, each with its unit. Client input is checked against them before it is used
//! (invariant I9).

pub mod scaled;

use std::time::Duration;

/// Largest object, as stored, in bytes.
pub const OBJECT_MAX_BYTES: usize = 1_536 << 10;

/// Part of [`OBJECT_MAX_BYTES`] that only a deleted object may use. A deletion adds a time, a finalizer and a condition.
pub const DELETION_RESERVE_BYTES: usize = 4 << 10;

/// Interval at which a server measures its memory.
pub const MEMORY_CHECK_PERIOD: Duration = Duration::from_millis(250);

/// Share of its memory limit, in percent, above which a server refuses growth of the largest namespaces.
pub const MEMORY_HIGH_PERCENT: u64 = 60;

/// Share of its memory limit, in percent, from which on a server refuses growth of all namespaces.
pub const MEMORY_CRITICAL_PERCENT: u64 = 80;

/// Memory that a namespace may take above [`MEMORY_HIGH_PERCENT`], in bytes for each byte that is left below
/// [`MEMORY_CRITICAL_PERCENT`]. So one namespace takes at most two thirds of what the others leave.
pub const NAMESPACE_BYTES_A_FREE_BYTE: u64 = 2;

/// Footprint up to which a Lease may use the reserve of a namespace that may not grow, in bytes.
pub const LEASE_MAX_BYTES_IN_SHORTAGE: usize = 8 << 10;

/// Longest holder that a Lease may get without the reserve, in bytes. It holds a host name and a UUID.
pub const LEASE_HOLDER_FREE_BYTES: usize = 128;

/// Footprint that a loop may add to a Node, a Namespace or a CustomResourceDefinition without the reserve, in bytes. It holds
/// some taints and conditions.
pub const LOOP_GROWTH_FREE_BYTES: usize = 8 << 10;

/// Footprint that one write may take from the reserve of a namespace, in bytes. It holds a slice of 100 endpoints.
pub const LOOP_GROWTH_MAX_BYTES: usize = 256 << 10;

/// Smallest reserve of a namespace that may not grow, in bytes.
pub const RESERVE_MIN_BYTES: usize = 256 << 10;

/// Largest growth that counts as small, in bytes. It holds a binding, a condition or a field manager.
pub const SMALL_GROWTH_MAX_BYTES: usize = 1 << 10;

/// Sum of the small growths that a namespace gets after its reserve is used up, in bytes.
pub const SMALL_GROWTHS_TOTAL_BYTES: usize = 64 << 10;

/// Footprint of a namespace for which its reserve has one more byte, in bytes.
pub const NAMESPACE_BYTES_A_RESERVE_BYTE: usize = 16;

/// Largest footprint of an event that a node writes, in bytes. Agents cut off messages at half of it.
pub const NODE_EVENT_MAX_BYTES: usize = 32 << 10;

/// Largest footprint of a new mirror pod, in bytes.
pub const MIRROR_POD_MAX_BYTES: usize = 256 << 10;

/// Shortest prefix of an IPv4 pod range that a node may ask for, in bits. The range holds about 1,000 pods.
pub const NODE_POD_PREFIX_V4_MIN_BITS: u8 = 22;

/// Shortest prefix of an IPv6 pod range that a node may ask for, in bits.
pub const NODE_POD_PREFIX_V6_MIN_BITS: u8 = 64;

/// Maximum number of mirror pods of one node.
pub const MIRROR_PODS_PER_NODE: usize = 64;

/// Largest footprint of any other object that a node writes, such as its Node and its CSINode, in bytes.
pub const NODE_OBJECT_MAX_BYTES: usize = 2 << 20;

/// Footprint that a node may give to the status of a pod or claim, in bytes for each byte of the rest of the object.
pub const STATUS_BYTES_AN_OBJECT_BYTE: usize = 4;

/// Footprint that such a status may have in addition, in bytes. It holds the messages.
pub const STATUS_EXTRA_BYTES: usize = 512 << 10;

/// Replaces [`STATUS_EXTRA_BYTES`] in a namespace that may not grow.
pub const STATUS_EXTRA_BYTES_IN_SHORTAGE: usize = 32 << 10;

/// Size at which each message of a pod's status is cut off if the status is too large, in bytes.
pub const STATUS_MESSAGE_CUT_BYTES: usize = 256;

/// Pause before data keys are read or applied again after a failure.
pub const DATA_KEY_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Period of the check whether old data keys can be removed.
pub const OLD_DATA_KEY_CHECK_PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of missing data keys that a server remembers. With more, it searches them again.
pub const MISSING_DATA_KEYS_MAX: usize = 1_000;

/// Maximum number of attempts to write a Secret while the data key is replaced.
pub const ENCRYPTED_WRITE_ATTEMPTS_MAX: usize = 8;

/// Maximum number of attempts to write the recovery record while other servers write it.
pub const RECOVERY_RECORD_ATTEMPTS_MAX: usize = 8;

/// Maximum number of cluster keys that a server keeps. All must fit into the header of a backup.
pub const CLUSTER_KEYS_MAX: usize = 512;

/// Time limit for a server to store a new cluster key, which takes several fsyncs.
pub const CLUSTER_KEY_SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of expired certificates of people that are removed from their record when one is added.
pub const EXPIRED_CERTIFICATES_REMOVED: usize = 100;

/// Largest request, in bytes: an object in JSON may be larger than what is stored of it.
pub const REQUEST_MAX_BYTES: usize = 3 << 20;

/// Largest message that is no stored object, in bytes: the options of a deletion, a scale, a binding, an eviction.
pub const OPTIONS_MAX_BYTES: usize = 512 << 10;

/// Size in bytes from which an object is written or encoded outside the runtime's worker threads.
pub const LARGE_OBJECT_BYTES: usize = 64 << 10;

/// Estimated memory of a decoded object below which a request does not wait for its turn, in bytes.
pub const WORKING_UNCOUNTED_BYTES: usize = 128 << 10;

/// Estimated memory that one entry of a LimitRange adds to one container, in bytes.
pub const LIMIT_RANGE_ENTRY_BYTES: usize = 160;

/// Longest wait for such a turn.
pub const WORKING_WAIT: Duration = Duration::from_secs(15);

/// Estimated memory for each byte of YAML during its conversion, in bytes.
pub const YAML_BYTES_A_BYTE: usize = 128;

/// Bytes that are kept of the message of an error or of one cause. The middle of a longer one is left out.
pub const ERROR_MESSAGE_MAX_BYTES: usize = 64 << 10;

/// Longest patch in an error message, in bytes.
pub const PATCH_SHOWN_BYTES: usize = 1 << 10;

/// Maximum number of pods that are checked when their namespace begins to enforce a Pod Security Standard. Value of Kubernetes.
pub const POD_SECURITY_CHECKED_PODS_MAX: usize = 3_000;

/// Maximum number of warnings in one response.
pub const WARNINGS_MAX: usize = 32;

/// Longest identifier that a client may give its request in the header `Audit-Id`, in bytes.
pub const AUDIT_ID_MAX_BYTES: usize = 64;

/// Maximum number of query parameters. Each word of an `exec` request's command is one.
pub const QUERY_PARAMETERS_MAX: usize = 1_024;

/// Maximum number of media types in an `Accept` header. Further ones are ignored.
pub const ACCEPT_CLAUSES_MAX: usize = 32;

/// Size up to which a YAML body without aliases is converted on a worker thread, in bytes.
pub const YAML_QUICK_BYTES: usize = 4 << 10;

/// Maximum number of aliases, and of anchors, in one YAML document.
pub const YAML_ALIASES_MAX: usize = 1_000;

/// Maximum number of scalars, lists and maps in one YAML document. Repetitions by aliases count.
pub const YAML_NODES_MAX: usize = trireme_apimachinery::limits::JSON_VALUES;

/// Longest text of one `Warning` header, in bytes.
pub const WARNING_MAX_BYTES: usize = 1_024;

/// Bytes of a body that are read after its request was answered. The connection of a longer body is closed.
pub const UNREAD_BODY_MAX_BYTES: usize = 256 << 10;

/// Time limit for reading these bytes.
pub const UNREAD_BODY_PATIENCE: Duration = Duration::from_secs(5);

/// Retry delay for a client whose body exceeded the limit of unfinished data.
pub const BODY_RETRY: Duration = Duration::from_secs(1);

/// Smallest response that is compressed, in bytes.
pub const GZIP_MIN_BYTES: usize = 128 << 10;

/// Size up to which ready frames of a watch are combined, in bytes. Beyond it, copying costs more than separate writes.
pub const FRAMES_TOGETHER_BYTES: usize = 4 << 10;

/// Approximate size of a response chunk in bytes. It can be exceeded by one object.
pub const RESPONSE_PIECE_BYTES: usize = 64 << 10;

/// Memory that a streamed list counts besides its objects, in bytes: its unsent chunks, and the state of their compression.
pub const LIST_BUFFERS_BYTES: usize = 256 << 10;

/// Factor by which the JSON of a usual object exceeds its stored size, at most.
pub const USUAL_EXPANSION: usize = 3;

/// Shortest duration of a watch without timeout, in seconds.
pub const WATCH_TIMEOUT_MIN_SECONDS: u64 = 1_800;

/// Longest duration of such a watch. The actual one is random, so that watches that started together do not end
/// together.
pub const WATCH_TIMEOUT_MAX_SECONDS: u64 = 3_600;

/// Maximum number of terms in the selectors of a watch: requirements, and further values of their sets. Each term costs an
/// allocation when the watch starts, and each requirement a comparison for every change.
pub const WATCH_SELECTOR_TERMS_MAX: usize = 500;

/// Concurrent deletions in one delete-collection request.
pub const COLLECTION_DELETES_CONCURRENT: usize = 16;

/// Longest `continue` token, in bytes.
pub const CONTINUE_MAX_BYTES: usize = 4 << 10;

/// Maximum number of objects in one slice of a list.
pub const LIST_CHUNK_ITEMS: usize = 1_000;

/// Maximum size of such a slice in bytes.
pub const LIST_CHUNK_BYTES: usize = 1 << 20;

/// Maximum size of a list page in bytes of stored objects. As JSON, it still fits into one gRPC message.
pub const LIST_PAGE_BYTES: usize = 20 << 20;
const _: () = assert!(FOUND_MAX_BYTES + LIST_CHUNK_BYTES < LIST_PAGE_BYTES);

/// Objects that are encoded before other tasks of the thread may run.
pub const ENCODE_CHUNK_ITEMS: usize = 256;

/// Maximum number of attempts of an update or a patch without precondition.
pub const WRITE_ATTEMPTS_MAX: usize = 64;

/// Maximum number of attempts in which a new service or node guesses free addresses. Later attempts read all that are taken.
pub const CLAIM_GUESSES_MAX: usize = 32;

/// Maximum number of attempts of an eviction whose pod or budget changes.
pub const EVICTION_ATTEMPTS_MAX: usize = 20;

/// Maximum number of attempts of an apply while other requests create and delete its object.
pub const APPLY_ATTEMPTS_MAX: usize = 5;

/// Maximum number of suffixes that are tried for a generated name.
pub const GENERATE_NAME_ATTEMPTS_MAX: usize = 8;

/// Number of characters in the suffix of a generated name.
pub const GENERATE_NAME_SUFFIX_CHARS: usize = 5;

/// Longest used part of `generateName` in bytes. With the suffix, the name has at most 63.
pub const GENERATE_NAME_BASE_MAX_BYTES: usize = 58;

/// Maximum number of objects that a list reads one by one after an index lookup. For more, it reads the range.
pub const FOUND_MAX_ITEMS: usize = 256;

/// Maximum size of these objects in bytes.
pub const FOUND_MAX_BYTES: usize = 16 << 20;

/// Time limit for the index to reach the required revision, before the range is read instead.
pub const FINDER_WAIT: Duration = Duration::from_millis(100);

/// Size of the cache of shared watch events in bytes: states, decoded objects (estimated) and encodings.
pub const SHARED_EVENTS_BYTES: usize = 32 << 20;

/// Overhead of one event in this cache, in bytes.
pub const SHARED_EVENT_OVERHEAD_BYTES: usize = 1 << 10;

/// Shortest time between two bookmarks of one watch.
pub const BOOKMARK_PERIOD: Duration = Duration::from_secs(2);

/// Time limit for this server's replica to reach a requested revision.
pub const REVISION_WAIT: Duration = Duration::from_secs(3);
/// Maximum number of reads of one user, node or namespace's accounts that wait for such a revision. Further ones fail at once.
pub const REVISION_WAITS_MAX: usize = 64;

/// Longest grace period of a deletion, in seconds: one year.
pub const GRACE_PERIOD_MAX_SECONDS: i64 = 366 * 24 * 3_600;

/// Validity of a server's or node's certificate.
pub const LEAF_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3_600);

/// Validity of an administrator's certificate.
pub const ADMIN_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Validity of the certificate by which a server names users to aggregated API servers. Each server issues it to itself.
pub const FRONT_PROXY_VALIDITY: Duration = Duration::from_secs(24 * 3_600);

/// Validity of the CA certificate: 20 years.
pub const CA_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3_600);

/// Further time by which the CA certificate is backdated. A new machine's clock is often in local time, up to 14 hours ahead.
pub const CA_BACKDATING: Duration = Duration::from_secs(24 * 3_600);

/// Time by which certificates are backdated, because clocks differ.
pub const CLOCK_SKEW: Duration = Duration::from_secs(10 * 60);

/// Time by which certificates for requests of users and nodes are backdated. Value of Kubernetes.
pub const REQUESTED_BACKDATED: Duration = Duration::from_secs(5 * 60);

/// Certificates for requests that are valid for less time than this do not lose the time by which they are backdated. Value
/// of Kubernetes.
pub const REQUESTED_SHORT_VALIDITY: Duration = Duration::from_secs(8 * 3_600);

/// Certificates are renewed when less than one part in this many of their validity is left.
pub const RENEW_LAST_SHARE: u32 = 3;
/// Each certificate is renewed earlier than that by up to one part in this many of its validity.
pub const RENEW_SPREAD_SHARE: u32 = 10;

/// Largest certificate request, in bytes of PEM.
pub const CSR_MAX_BYTES: usize = 16 << 10;

/// Maximum number of additional host names in a joining server's certificate.
pub const SUBJECT_ALT_NAMES_MAX: usize = 32;

/// Default validity of a join token.
pub const TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(24 * 3_600);

/// Longest validity of a join token.
pub const TOKEN_TTL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Time for which an expired or revoked token is kept, to explain why it is refused.
pub const TOKEN_MEMORY: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Longest description of a token, in bytes.
pub const TOKEN_DESCRIPTION_MAX_BYTES: usize = 256;

/// Number of random bytes in a token's secret.
pub const TOKEN_SECRET_BYTES: usize = 24;

/// Number of random bytes in a token's id.
pub const TOKEN_ID_BYTES: usize = 5;

/// Default validity of a person's certificate. It cannot be revoked.
pub const USER_VALIDITY_DEFAULT: Duration = Duration::from_secs(24 * 3_600);

/// Longest validity of a person's certificate.
pub const USER_VALIDITY_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Maximum number of groups in a person's certificate.
pub const USER_GROUPS_MAX: usize = 64;

/// Maximum bytes of a user's or group's name.
pub const USER_NAME_MAX_BYTES: usize = 256;

/// Longest token of a service account, in bytes.
pub const ACCOUNT_TOKEN_MAX_BYTES: usize = 16 << 10;

/// Maximum size of the rules in the answer to a `SelfSubjectRulesReview`, in bytes with a minimum for each value.
pub const REVIEWED_RULES_MAX_BYTES: usize = 1 << 20;

/// Maximum number of verified tokens whose signature is not checked again.
pub const VERIFIED_TOKENS_MAX: usize = 1_000;

/// Longest of these tokens, in bytes. Decoded audiences take eight times their text.
pub const VERIFIED_TOKEN_MAX_BYTES: usize = 2 << 10;

/// Time in which a change of the keys of tokens reaches all servers.
pub const TOKEN_KEY_LEAD: Duration = Duration::from_secs(10);

/// Longest wait of a Secret for a new key of tokens. A key that starts later was made with a wrong clock, and signs at once.
pub const TOKEN_KEY_WAIT_MAX: Duration = Duration::from_secs(60);

/// Time for which a new Secret is held back until this server knows the revocations before it.
pub const REVOCATIONS_WAIT: Duration = Duration::from_secs(5);

/// Minimum time between two searches for a key that this server does not know.
pub const TOKEN_KEY_SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// Pause before the watch of token keys restarts after an error.
pub const TOKEN_KEY_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of TLS sessions that clients can resume.
pub const TLS_SESSIONS_MAX: usize = 256;
/// Maximum number of intermediate certificates that count in the chain of a client or of another server.
pub const INTERMEDIATES_MAX: usize = 2;
/// The same for a webhook, whose chain can end with a cross-signed public authority.
pub const WEBHOOK_INTERMEDIATES_MAX: usize = 4;
/// Number of characters of an agent's version that are logged.
pub const AGENT_VERSION_LOGGED_CHARS: usize = 64;

/// Interval at which a server checks whether a configuration file has changed.
pub const CONFIGURATION_FILE_CHECK_PERIOD: Duration = Duration::from_secs(5);

/// Time for which the user of an external token is remembered. A token that its issuer withdraws is accepted for as long.
pub const ISSUED_TOKEN_MEMORY: Duration = Duration::from_secs(10);

/// Age at which the keys of an external issuer are read again.
pub const ISSUER_KEYS_MAX_AGE: Duration = Duration::from_secs(3_600);

/// Minimum time between two attempts to read the keys of an external issuer.
pub const ISSUER_READ_PERIOD: Duration = Duration::from_secs(1);

/// Time limit for reading the keys of an external issuer.
pub const ISSUER_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest response of an external issuer or a token webhook, in bytes.
pub const REMOTE_RESPONSE_MAX_BYTES: usize = 1 << 20;

/// Time limit for the answer of a token webhook, with all attempts.
pub const TOKEN_WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of times that a token webhook is asked the same question, if it fails for a moment.
pub const TOKEN_WEBHOOK_ATTEMPTS_MAX: u32 = 5;

/// Pause after the first failure of a token webhook. Each further one is half as long again.
pub const TOKEN_WEBHOOK_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of questions that a token webhook has to answer at once.
pub const TOKEN_WEBHOOK_CALLS_MAX: usize = 16;

/// Time for which a refused request waits until this server has applied the latest roles and bindings.
pub const PERMISSIONS_WAIT: Duration = Duration::from_secs(1);

/// Time for the arrival of a body from which the permission of its request is checked again.
pub const SLOW_BODY: Duration = Duration::from_secs(1);
/// Debt of a namespace for each unit of time that costly checks of its roles take. All namespaces together get a quarter of
/// one thread.
pub const CHECK_COST_FACTOR: u32 = 4;
/// Longest time that is counted for one check. The process can be paused during it.
pub const CHECK_COUNTED_MAX: Duration = Duration::from_millis(250);
/// Debt above which requests that need a costly decision get status 429.
pub const DECISION_DEBT_MAX: Duration = Duration::from_millis(400);
/// Debt above which writes of roles and bindings get status 429.
pub const GRANT_DEBT_MAX: Duration = Duration::from_secs(2);
/// Interval at which a long request checks whether the account of its token still exists.
pub const CREDENTIALS_CHECK_PERIOD: Duration = Duration::from_secs(30);

/// Time in which a stream into a pod can tell its client that the permission has ended. Then its connection is closed.
pub const PERMISSION_END_GRACE: Duration = Duration::from_millis(500);

/// Retry delay for a request whose priority level has no seats.
pub const CLOSED_LEVEL_RETRY: Duration = Duration::from_secs(1);

/// Records that wait for the audit file, in bytes. Further ones are dropped.
pub const AUDIT_BUFFER_BYTES: usize = 8 << 20;

/// Audit records of requests without valid credentials that a server writes at once, in bytes. Further ones are dropped.
pub const AUDIT_STRANGERS_BURST_BYTES: usize = 1 << 20;

/// Such records that it writes in the long run, in bytes per second. They need six days to fill all audit files.
pub const AUDIT_STRANGERS_BYTES_PER_SECOND: usize = 512;

/// Time for which audit records are gathered before they are written.
pub const AUDIT_WRITE_PERIOD: Duration = Duration::from_millis(100);

/// Size at which an audit file is complete, in bytes.
pub const AUDIT_FILE_MAX_BYTES: u64 = 32 << 20;

/// Number of complete audit files that are kept.
pub const AUDIT_FILES_MAX: usize = 7;

/// Piece of an audit file that is read at a time, from its end, in bytes.
pub const AUDIT_BLOCK_BYTES: usize = 256 << 10;

/// Maximum number of audit records in one response.
pub const AUDIT_READ_MAX_RECORDS: usize = 10_000;

/// Maximum size of the audit records of one server in a response, in bytes.
pub const AUDIT_READ_MAX_BYTES: usize = 16 << 20;

/// Size at which a message with audit records is complete, in bytes.
pub const AUDIT_MESSAGE_BYTES: usize = 1 << 20;

/// Time limit for another server to return its audit records.
pub const AUDIT_READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Longest path, user agent or message in an audit record, in bytes. The rest is left out.
pub const AUDIT_TEXT_MAX_BYTES: usize = 1 << 10;

/// Largest object in an audit record, as JSON, in bytes. Larger ones are left out.
pub const AUDIT_OBJECT_MAX_BYTES: usize = 100 << 10;

/// Maximum number of annotations of an audit record. Webhooks can add any number.
pub const AUDIT_ANNOTATIONS_MAX: usize = 100;

/// Largest response of a webhook, in bytes. A patch of the largest object fits, which is encoded as base64.
pub const WEBHOOK_RESPONSE_MAX_BYTES: usize = 2 * REQUEST_MAX_BYTES;

/// Size of the objects after which a request to convert them is sent, in bytes. The response must fit into the limit above.
pub const CONVERSION_REQUEST_BYTES: usize = 1 << 20;
const _: () = assert!(CONVERSION_REQUEST_BYTES + OBJECT_MAX_BYTES < WEBHOOK_RESPONSE_MAX_BYTES / 2);

/// Estimated memory of parsed objects after which a request for conversion gets no further one, in bytes.
pub const CONVERSION_PARSED_BYTES: usize = 16 << 20;

/// Time limit for a webhook that converts objects, in seconds.
pub const CONVERSION_TIMEOUT_SECONDS: u64 = 30;

/// Time for which a server collects the results of calls to conversion webhooks, before it reports them in definitions.
pub const CONVERTER_REPORT_PAUSE: Duration = Duration::from_secs(1);

/// Longest pause between two such reports of one server in one definition. The pause doubles with each report.
pub const CONVERTER_REPORT_PAUSE_MAX: Duration = Duration::from_secs(120);

/// Number of events of one watch whose objects are converted at the same time.
pub const CONVERTED_EVENTS_CONCURRENT: usize = 16;

/// Time limit for a connection to an aggregated API server.
pub const AGGREGATED_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for an aggregated API server to tell what it serves, or a metric. Value of Kubernetes.
pub const AGGREGATED_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest document that this server reads from an aggregated one, in bytes.
pub const AGGREGATED_ANSWER_MAX_BYTES: usize = 8 << 20;

/// Interval at which a server asks aggregated ones what they serve. Value of Kubernetes.
pub const AGGREGATED_RESOURCES_PERIOD: Duration = Duration::from_secs(60);

/// Interval at which the leader checks whether aggregated API servers still answer. Value of Kubernetes.
pub const AGGREGATED_CHECK_PERIOD: Duration = Duration::from_secs(30);

/// Pause before the leader asks an aggregated API server again that does not answer, or has objects left to delete.
pub const AGGREGATED_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Number of namespaces whose objects aggregated API servers delete at the same time.
pub const AGGREGATED_SWEEPS_CONCURRENT: usize = 8;

/// Number of objects of one resource that are read from an aggregated API server at a time, to delete them.
pub const AGGREGATED_DELETIONS_PER_ROUND: usize = 100;

/// Number of times that an aggregated API server is asked at once, as one of its pods may be ill.
pub const AGGREGATED_CHECKS: usize = 3;

/// Interval at which the leader asks for the metrics of autoscalers. It is shorter than that of their decisions, so that a new
/// autoscaler has its metrics for the second one.
pub const AUTOSCALER_METRICS_PERIOD: Duration = Duration::from_secs(10);

/// Time for which a change of the world waits for its readers before it copies the world. The duration of the last copy is added.
pub const READERS_WAIT: Duration = Duration::from_millis(200);

/// Time for which it waits on a worker thread.
pub const READERS_WAIT_ON_WORKER: Duration = Duration::from_millis(2);

/// Processor time up to which a step of a request does not count towards its tenant's share of the worker threads.
pub const WORKER_STEP_FREE: Duration = Duration::from_micros(500);

/// A longer step adds this multiple of its time to the tenant's debt. So the share is a quarter of one thread.
pub const WORKER_COST_FACTOR: u32 = 4;

/// Debt beyond which a tenant's steps leave the worker threads.
pub const WORKER_DEBT_FREE: Duration = Duration::from_millis(200);

/// Largest debt of a tenant.
pub const WORKER_DEBT_MAX: Duration = Duration::from_secs(60);

/// Number of due keys from which the controllers drop those of deleted objects. Twice the number of the remaining keys is added.
pub const DUE_KEYS_MAX: usize = 100_000;

/// Number of due keys of deleted objects up to which a namespace keeps them.
pub const DEAD_KEYS_KEPT: usize = 10_000;

/// Maximum number of removed volumes and expanded claims in one report of a node.
pub const REPORTED_VOLUMES_MAX: usize = 4_096;

/// Estimated memory of the replaced objects that wait for one loop, in bytes. Half the memory of all objects is added, because a loop
/// that is further behind reads all of them.
pub const CHANGE_QUEUE_BYTES: usize = 64 << 20;

/// Time from which a controller's search for the keys of one change is slow.
pub const SLOW_KEY_SEARCH: Duration = Duration::from_micros(500);

/// Time of a controller's slow searches in one batch of changes, after which all its keys are reconciled instead.
pub const SLOW_KEY_SEARCHES_MAX: Duration = Duration::from_millis(200);

/// Maximum number of audiences in a `TokenReview`. Each is compared with all audiences of the token.
pub const REVIEW_AUDIENCES_MAX: usize = 32;

/// Maximum size of a request for the documentation of a field, in bytes.
pub const EXPLAIN_REQUEST_MAX_BYTES: usize = 1 << 10;

/// Time in which the leader asks for all metrics of autoscalers. The others fail, because decisions use the last round's values meanwhile.
pub const AUTOSCALER_METRICS_ROUND_MAX: Duration = Duration::from_secs(20);

/// Time that a write waits for the first count of a quota, before it is refused.
pub const QUOTA_COUNT_WAIT: Duration = Duration::from_secs(2);

/// Interval at which such a write reads the quota again.
pub const QUOTA_COUNT_POLL: Duration = Duration::from_millis(20);

/// Number of metrics that are asked for at the same time. Twice as many without a response fill a round.
pub const AUTOSCALER_METRICS_CONCURRENT: usize = 32;

/// Time for the response with one metric. Adapters ask other systems first. It leaves a part of the round to further metrics.
pub const AUTOSCALER_METRIC_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of concurrent calls of one webhook. Further ones wait within their time limit.
pub const WEBHOOK_CALLS_MAX: usize = 256;

/// Maximum number of unused connections to one webhook that are kept.
pub const WEBHOOK_CONNECTIONS_IDLE_MAX: usize = 16;

/// Time for which an unused connection to a webhook is kept. A new one can lead to another pod.
pub const WEBHOOK_CONNECTION_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of webhook addresses whose connections are kept.
pub const WEBHOOK_TARGETS_MAX: usize = 200;

/// Longest text of a webhook in an error message, in bytes.
pub const WEBHOOK_TEXT_MAX_BYTES: usize = 1 << 10;

/// Maximum number of webhooks and operations that have metrics of their own.
pub const WEBHOOK_METRICS_MAX: usize = 1_000;

/// Pause before the configurations of webhooks are read again after an error.
pub const ADMISSION_RULES_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of reconciles that wait for webhooks, beside the others.
pub const REVIEWED_RECONCILES_MAX: usize = 1_024;

/// Pause between two checks that the claims of all objects are stored.
pub const CLAIMS_CHECK_PERIOD: Duration = Duration::from_secs(10 * 60);
/// Pause before the default roles are completed again after a failure.
pub const DEFAULT_ROLES_RETRY: Duration = Duration::from_millis(200);

/// Maximum number of connections of one listener.
pub const CONNECTIONS_MAX: usize = 20_000;

/// Memory that each connection of a stranger or user counts, in bytes. It is the sum of the buffers that a client can fill: 160 KiB of
/// TLS, [`COALESCED_BYTES`], and either twice [`HTTP1_BUFFER_BYTES`] or 208 KiB of HTTP/2 (frames, two responses, and one step each of
/// [`HEADER_TABLE_STEP_BYTES`] and [`CONNECTION_GROWTH_STEP_BYTES`]). The rest is for its tasks.
pub const CONNECTION_BYTES: usize = 512 << 10;

/// Step in which an HTTP/2 connection counts more for the library's buffers that never shrink, in bytes. Less than one step is free.
pub const CONNECTION_GROWTH_STEP_BYTES: usize = 64 << 10;

/// Memory that the HTTP/2 library keeps for each stream that a connection once had at the same time, in bytes.
pub const KEPT_STREAM_BYTES: usize = 1 << 10;

/// Memory that it keeps for each frame of data that once waited at the same time, in bytes. Its list of frames grows by doubling.
pub const KEPT_FRAME_BYTES: usize = 512;

/// Maximum number of data frames that a connection may receive while one of them waits for its handler.
pub const WAITING_FRAMES_MAX: usize = 16_384;

/// Memory that its Huffman decoder keeps, in bytes for each byte of the connection's largest header block.
pub const KEPT_BYTES_A_BLOCK_BYTE: usize = 4;

/// Largest pool for the connections of strangers and users on one port, in bytes.
pub const CONNECTION_POOL_BYTES: usize = 12_288 * CONNECTION_BYTES;

/// These connections have at most this fraction (1/n) of the limit of open files. A store that cannot open a file ends the process.
pub const CONNECTION_POOL_FILES_SHARE: usize = 4;

/// Connections without credentials displace those of users until they have this fraction (1/n) of the pool.
pub const STRANGERS_POOL_SHARE: usize = 4;

/// Maximum number of a holder's oldest connections among which one is chosen to be displaced.
pub const DISPLACEMENT_CANDIDATES_MAX: usize = 64;

/// Connections of nodes are not displaced while they have at most this fraction (1/n) of the pool.
pub const NODES_POOL_SHARE: usize = 2;

/// The port of etcd's API has this fraction (1/n) of the pool of the API port. Its honest clients leave it after their handshake.
pub const ETCD_POOL_SHARE: usize = 4;

/// Maximum number of connections of all nodes outside the pool.
pub const NODE_CONNECTIONS: usize = 7_000;

/// Growth up to which a node's connection stays outside the pool, in bytes.
pub const NODE_CONNECTION_GROWTH_BYTES: usize = 256 << 10;

// Strangers and users cannot fill the port, however many addresses they have.
const _: () = assert!(CONNECTION_POOL_BYTES / CONNECTION_BYTES + NODE_CONNECTIONS < CONNECTIONS_MAX);

/// Time limit for a TLS handshake.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for the first request of a connection.
pub const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle time after which a connection is closed. It can take up to twice as long.
pub const CONNECTION_IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Time limit for receiving a started message.
pub const MESSAGE_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of unfinished and unread messages of one connection, in bytes.
pub const CONNECTION_UNFINISHED_BYTES: usize = 128 << 20;

/// Maximum size of such messages on a port, in bytes. Servers and administrators have this much together. So have users, and
/// nodes, if the server has enough memory.
pub const PORT_UNFINISHED_BYTES: usize = 512 << 20;

/// Number of unsent responses that each connection can have, whatever others do.
pub const CONNECTION_UNSENT_RESPONSES: usize = 2;

/// Size that each further one counts among the unfinished messages of its caller, in bytes. A larger one counts with its size,
/// unless it has a reservation.
pub const UNSENT_RESPONSE_BYTES: usize = 16 << 10;

/// Number of unfinished requests without credentials that each address can have, whatever others do.
pub const ADDRESS_UNFINISHED_REQUESTS: usize = 1;

/// Maximum number of requests of one address that wait for the check of their token, for example by a webhook.
pub const ADDRESS_TOKEN_CHECKS_MAX: usize = 256;

/// Number of callers that it takes to use up a limit that they share. On a server with little memory it can take fewer.
pub const UNFINISHED_SHARES: usize = 4;

/// Number of counters over which callers are spread by chance. Callers with the same counter share its limit.
pub const CALLER_COUNTERS: usize = 256;

/// Maximum number of watches of one user, or of the accounts of one namespace, that are starting or have unsent data. Further ones
/// are refused.
pub const UNREAD_WATCHES_MAX: usize = 256;

/// Size of a shared event above which it counts as unsent data of each tenant that has not read it, in bytes.
pub const SHARED_EVENT_UNCOUNTED_BYTES: usize = 64 << 10;
/// Most that one batch of a watch's events counts, in bytes. A revision is never split, and a larger one must still be delivered.
pub const WATCH_BATCH_COUNTED_MAX_BYTES: usize = (1 << 20) + OBJECT_MAX_BYTES;
/// Estimated memory of a watch without selectors, in bytes.
pub const WATCH_BYTES: usize = 16 << 10;
/// Estimated memory of a parsed selector for each byte of its text.
pub const SELECTOR_BYTES_A_BYTE: usize = 32;

/// Size that is counted for a request of a user or a node with a body, besides its headers, in bytes.
pub const OPEN_REQUEST_BYTES: usize = 16 << 10;

/// Estimated memory of headers and path, in bytes for each of their bytes. They keep the buffer that they arrived in.
pub const HEAD_BYTES_A_BYTE: usize = 2;

/// Estimated memory of one decoded header without its text, in bytes.
pub const HEADER_ENTRY_BYTES: usize = 256;

/// Estimated memory up to which a request's head is ordinary, in bytes. The rest of a larger one counts among the unfinished messages
/// of its caller while the request waits or its response is a stream.
pub const ORDINARY_HEAD_BYTES: usize = 16 << 10;

/// Size that is counted for an HTTP/2 head whose further frames have not arrived, in bytes.
pub const UNFINISHED_HEAD_BYTES: usize = 256 << 10;

/// Step in which the buffers count that the HPACK table of an HTTP/2 connection keeps, in bytes. Less than one step is free.
pub const HEADER_TABLE_STEP_BYTES: usize = 64 << 10;

/// Largest encoded trailers of an HTTP/2 request, in bytes. Kubernetes and gRPC send none. Servers and administrators are exempt.
pub const TRAILERS_MAX_BYTES: usize = 64;

/// Input after which an HTTP/2 connection passes on its requests before it reads more, in bytes. Servers and administrators are
/// exempt. It must hold more than [`PENDING_RESET_STREAMS_MAX`] small requests, so that a rapid reset is noticed.
pub const POLL_READ_BYTES: usize = 64 << 10;

/// Size that is counted for a request without credentials before its body, in bytes.
pub const STRANGER_HEAD_BYTES: usize = 64 << 10;

/// Maximum size that is counted for one request without credentials, in bytes.
pub const STRANGER_REQUEST_BYTES: usize = 512 << 10;

/// Time limit for the headers of an HTTP/1.1 request.
pub const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Largest HTTP header block, in bytes.
pub const HEADERS_MAX_BYTES: u32 = 64 << 10;

/// Maximum number of path segments, query parameters and items of header lists in one request. They are parsed for strangers, too.
pub const HEAD_DELIMITERS_MAX: usize = 4_096;

/// Maximum number of headers of one HTTP/1.1 request.
pub const HEADERS_MAX: usize = 100;

/// Read buffer of an HTTP/1.1 connection in bytes. It limits the size of the headers.
pub const HTTP1_BUFFER_BYTES: usize = 128 << 10;

/// Maximum number of concurrent HTTP/2 streams on one connection.
pub const STREAMS_MAX: u32 = 10_000;

/// The same for a connection without a client certificate, which any stranger can open.
pub const STREAMS_WITHOUT_CERTIFICATE_MAX: u32 = 1_000;

/// Flow control window of an HTTP/2 stream in bytes.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// Flow control window of an HTTP/2 connection in bytes. It is far larger than a stream's, so that a slow stream does
/// not block others.
pub const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// Size of the write buffer of a connection in bytes.
pub const COALESCED_BYTES: usize = 64 << 10;

/// Maximum number of unused write buffers that a thread keeps.
pub const COALESCING_BUFFERS_SPARE: usize = 4;

/// Send buffer of an HTTP/2 stream in bytes.
pub const SEND_BUFFER_BYTES: usize = 400 << 10;

/// Interval of HTTP/2 keep-alive probes.
pub const KEEPALIVE_PERIOD: Duration = Duration::from_secs(10);

/// Time limit for the response to a keep-alive probe.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of streams that a client opened and reset before they were accepted ("rapid reset", CVE-2023-44487).
/// A busy server reads many frames before it accepts streams, and a client that cancels all its calls at once is no
/// attacker, so the limit is not small.
pub const PENDING_RESET_STREAMS_MAX: usize = 500;

/// Maximum number of streams that this server resets because of client errors, before it closes the connection.
pub const LOCAL_RESET_STREAMS_MAX: usize = 1_024;

/// Time limit for open requests at shutdown.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// Time for requests and responses that are on their way when a server stops.
pub const SHUTDOWN_DRAIN: Duration = Duration::from_millis(300);

/// Pause after a failed `accept`, for example without free file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Time limit for a server's status response.
pub const SERVER_STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Log entries by which a server must be behind to be reported as lagging.
pub const LAGGING_ENTRIES: u64 = 10_000;

/// Log entries by which a learner must be behind to be reported as catching up.
pub const CATCHING_UP_ENTRIES: u64 = 1_000;

/// Time without progress after which a server that is behind can be stalled.
pub const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Pause before such a server is asked again. It contains many heartbeats.
pub const STALLED_LOOK_PAUSE: Duration = Duration::from_millis(500);

/// Interval of a node's heartbeats.
pub const NODE_HEARTBEAT_PERIOD: Duration = Duration::from_secs(5);

/// Time for which a node's last heartbeat is kept. The leader has judged the node long before.
pub const HEARTBEAT_KEPT: Duration = Duration::from_secs(600);

/// Time without contact to the leader after which a server sends its nodes to another server. It is longer than an
/// election, and short enough for a node to reach another server before it counts as silent.
pub const HEARTBEAT_FORWARD_PATIENCE: Duration = Duration::from_secs(3);

/// Time limit for a port in use. The system releases the ports of a killed process within a second.
pub const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between attempts to open such a port.
pub const PORT_RETRY_PERIOD: Duration = Duration::from_millis(20);

/// Time limit for the leader to accept a batch of heartbeats.
pub const HEARTBEAT_FORWARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval at which heartbeats are forwarded to the leader. It is short compared with [`NODE_HEARTBEAT_PERIOD`], so
/// that forwarding hardly reduces a node's grace period.
pub const HEARTBEAT_FORWARD_PERIOD: Duration = Duration::from_millis(250);

/// Time for which a node's last resource usage counts. Agents report it every 10 s.
pub const USAGE_KEPT: Duration = Duration::from_secs(60);

/// Interval at which resource usage is forwarded to the leader.
pub const USAGE_FORWARD_PERIOD: Duration = Duration::from_secs(1);

/// Time limit for the leader to accept a batch of resource usage, or to return it.
pub const USAGE_FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of nodes in one message with resource usage. It stays below the size limit of a message even if each
/// node has some hundred pods.
pub const USAGE_BATCH_NODES: usize = 10;

/// Maximum size of the pods in the resource usage of one node, in bytes. Further pods are left out, so that one node cannot make
/// the message of a batch too large.
pub const USAGE_REPORT_MAX_BYTES: usize = 384 << 10;

/// Maximum number of pods in the resource usage of one node.
pub const USAGE_REPORT_PODS_MAX: usize = 4_096;

/// Maximum size of the text in a heartbeat, in bytes. The rest is cut off, so that one node cannot make a batch too large.
pub const HEARTBEAT_TEXT_MAX_BYTES: usize = 512;

/// Interval at which the leader updates node health.
pub const NODE_HEALTH_PERIOD: Duration = Duration::from_millis(250);

/// Pause in the leader's own work after which it assumes that it missed heartbeats. It is long compared with
/// [`NODE_HEALTH_PERIOD`].
pub const LISTENING_GAP: Duration = Duration::from_secs(5);

/// Delay of an assignment message, so that pods that are bound together share one.
pub const ASSIGNMENTS_DEBOUNCE: Duration = Duration::from_millis(20);
/// Time between two checks of the undecodable pods that a node keeps. Their removal wakes no stream.
pub const UNREADABLE_PODS_PERIOD: Duration = Duration::from_secs(5);

/// Maximum number of open calls of one node for its session, assignments, network state, status reports and programs. An agent needs
/// about four, and more while the server has not noticed that its earlier connections are lost.
pub const NODE_CALLS_MAX: usize = 32;
/// Maximum number of commands that wait for an agent.
pub const SESSION_COMMANDS_IN_FLIGHT: usize = 64;

/// Maximum number of log chunks that wait for the user.
pub const LOG_FRAMES_IN_FLIGHT: usize = 4;

/// Time limit for the first chunk of a log.
pub const LOG_ANSWER_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of frames that wait in one direction of a stream into a pod.
pub const STREAM_FRAMES_IN_FLIGHT: usize = 4;

/// Time limit for a node to open a stream into a pod.
pub const STREAM_ANSWER_DEADLINE: Duration = Duration::from_secs(15);

/// Time limit for a client to open the SPDY streams of a command, as in Kubernetes.
pub const SPDY_STREAMS_DEADLINE: Duration = Duration::from_secs(30);

/// Time for which the rest of a client's data is read after the end of a stream. The kernel can still hold megabytes for a slow
/// client, and discards them if that client's next ping meets a closed socket.
pub const STREAM_CLOSE_PATIENCE: Duration = Duration::from_secs(300);

/// Time in which a command or a forwarded port can read the rest of its input after its client has gone. Clients wait about twice as
/// long for the answer to their close.
pub const LAST_INPUT_PATIENCE: Duration = Duration::from_secs(5);

/// Largest WebSocket message of a client, in bytes. A message is held as a whole.
pub const WEBSOCKET_MESSAGE_MAX_BYTES: usize = 1 << 20;
/// The same for the standard input of a command. Some clients send a whole file as one message.
pub const WEBSOCKET_INPUT_MAX_BYTES: usize = 16 << 20;
/// Step in which the largest message of a WebSocket is counted, in bytes. The first one is free.
pub const WEBSOCKET_STEP_BYTES: usize = 128 << 10;
/// Maximum size of the unsent data of a WebSocket, in bytes. Pongs pile up there if a client sends pings and does not read.
pub const WEBSOCKET_UNSENT_MAX_BYTES: usize = 256 << 10;

/// Largest piece of data in one frame of a stream into a pod, in bytes. Clients may send more at a time.
pub const STREAM_PIECE_MAX_BYTES: usize = 64 << 10;
/// Largest frame that a gRPC caller or a node can send into a stream or a log, in bytes. Older servers pass on pieces of 256 KiB.
pub const STREAM_FRAME_MAX_BYTES: usize = 257 << 10;

/// Maximum number of connections that one port-forward request carries at a time.
pub const FORWARDED_CONNECTIONS_MAX: usize = 1_024;

/// Maximum number of a service's endpoints that are looked up for one proxied request.
pub const PROXY_ENDPOINTS_TRIED_MAX: usize = 8;

/// Bytes of a proxied HTML page that are searched for links at a time.
pub const PROXY_PAGE_PIECE_BYTES: usize = 4 << 10;
/// Bytes of a compressed page that are unpacked at a time. They can become a thousand times as many.
pub const PROXY_COMPRESSED_PIECE_BYTES: usize = 256;
/// Longest path of a proxy that is put before the links of a page, in bytes. With a longer one, the page stays as it is.
pub const PROXY_PREFIX_MAX_BYTES: usize = 512;

/// Longest HTML tag whose links are rewritten, in bytes.
pub const PROXY_TAG_MAX_BYTES: usize = 64 << 10;

/// Maximum number of pod status updates of one report that are stored concurrently.
pub const STATUS_REPORTS_CONCURRENT: usize = 32;

/// Maximum size of these statuses on the wire, in bytes. Decoded, they can be some hundred times as large. A larger one is stored alone.
pub const STATUS_REPORTS_CONCURRENT_BYTES: usize = 128 << 10;

/// Maximum number of logs and streams that a server has open to the pods of one namespace. Each can need a connection to another
/// server.
pub const NAMESPACE_STREAMS_MAX: usize = 2_048;

/// First delay before a failed reconcile is repeated, in milliseconds. It doubles each time.
pub const RECONCILE_RETRY_INITIAL_MS: u64 = 50;

/// Longest such delay, in milliseconds.
pub const RECONCILE_RETRY_MAX_MS: u64 = 10_000;

/// Maximum number of concurrent reconciles.
pub const RECONCILES_CONCURRENT: usize = 64;

/// Footprint up to which the writes of a reconcile never wait for those of others, in bytes.
pub const SMALL_RECONCILE_BYTES: usize = 256 << 10;

/// Number of reconciles after which the controllers let other tasks run.
pub const RECONCILES_PER_TURN: usize = 128;

/// Computing time of reconciles after which the controllers let other tasks run, and other namespaces go first.
pub const RECONCILE_TIME_SLICE: Duration = Duration::from_millis(20);

/// Maximum number of concurrent writes of one reconcile or scheduling pass.
pub const LOOP_WRITES_CONCURRENT: usize = 128;

/// Maximum number of pods in one scheduling pass.
pub const SCHEDULING_PASS_PODS: usize = 1_000;

/// Default number of events that the leader's loops store per second, and at once after a quiet time. Others are
/// dropped, so that events do not delay other writes.
pub const LOOP_EVENTS_PER_SECOND: u32 = 200;

/// Maximum size of the message of such an event, in bytes. The rest is cut off: messages quote the input of users.
pub const LOOP_EVENT_MESSAGE_MAX_BYTES: usize = 8 << 10;

/// Maximum number of events that are stored concurrently.
pub const LOOP_EVENTS_CONCURRENT: usize = 64;

/// Minimum capacity of the queue of events that wait to be stored. It holds at least those of one second.
pub const LOOP_EVENTS_QUEUED_MIN: usize = 1_024;

/// Number of recent events that are remembered to count repetitions.
pub const RECENT_EVENTS_MAX: usize = 4_096;

/// Size of the messages of these events, in bytes. Each is kept twice.
pub const RECENT_EVENTS_BYTES: usize = 4 << 20;

/// Pause before a server reads its world from the store again after an error.
pub const WORLD_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Size at which a message with assignments or network state is complete, in bytes. A larger object or entry has a message of its own.
pub const FEED_MESSAGE_BYTES: usize = 16 << 10;
/// Size of the pieces in which such messages are handed to the connection, in bytes.
pub const FEED_PIECE_BYTES: usize = 2 * FEED_MESSAGE_BYTES;
/// Maximum number of pieces of one call that the connection has not sent. Two calls fit into the reserve of a node.
pub const FEED_PIECES_IN_FLIGHT: usize = 2;
/// Maximum number of an agent's calls for assignments, and of those for the network state. A further one ends the oldest.
pub const NODE_FEEDS_MAX: usize = 2;
/// Maximum size of the ConfigMaps and Secrets of one namespace that a node receives, in bytes. Further ones come without content.
pub const ASSIGNED_CONFIGURATION_BYTES: usize = 128 << 20;
/// Size with which each of their keys counts beside its name and value, in bytes.
pub const ASSIGNED_KEY_BYTES: usize = 128;

/// The OpenAPI documents are generated at most once in this time. Many custom kinds can come at once.
pub const OPENAPI_PERIOD: Duration = Duration::from_secs(1);

/// Pause before the leader asks again whether all servers serve a new custom kind.
pub const ESTABLISHING_PAUSE: Duration = Duration::from_millis(50);

/// Period in which the leader checks which API servers answer, to list them as endpoints of `kubernetes`.
pub const API_SERVERS_PERIOD: Duration = Duration::from_secs(1);

/// Number of status calls in a row that a server must miss to leave the endpoints of `kubernetes`.
pub const API_SERVER_MISSED_CALLS: u32 = 3;

/// Number of these periods in a row without a forwarded heartbeat after which a leader hands over. With
/// [`HEARTBEAT_FORWARD_PATIENCE`] before them, they end before a node counts as silent.
pub const LEADER_ISOLATED_ROUNDS: u32 = 3;

/// Maximum number of texts and messages in the lists of one gRPC message. Each needs two bytes on the wire, and about a hundred in
/// memory. The usage of [`USAGE_REPORT_PODS_MAX`] pods with 20 containers each fits.
pub const MESSAGE_ITEMS_MAX: usize = 100_000;

/// Largest message of a node agent, in bytes.
pub const NODE_MESSAGE_MAX_BYTES: usize = 8 << 20;

/// Revisions by which a ready server's world may be behind its replica.
pub const READINESS_LAG: i64 = 10_000;

/// Pause before a server announces the address of its etcd API again after an error.
pub const ETCD_ANNOUNCE_RETRY: Duration = Duration::from_millis(500);

/// Pause between requests of a learner to become a voter.
pub const PROMOTION_RETRY: Duration = Duration::from_millis(50);

/// Number of servers that take a backup in each period.
pub const BACKUP_COPIES: usize = 2;
/// Interval at which a server reads the schedule and the reports about backups.
pub const BACKUP_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Time after its start at which a server takes the first backup of a cluster with the default schedule.
pub const BACKUP_FIRST_AFTER: Duration = Duration::from_secs(30 * 60);
/// Shortest time between two scheduled backups.
pub const BACKUP_PERIOD_MIN: Duration = Duration::from_secs(5);
/// Longest time between two scheduled backups.
pub const BACKUP_PERIOD_MAX: Duration = Duration::from_secs(31 * 86_400);
/// Longest time between two log segments.
pub const BACKUP_LOG_PERIOD_MAX: Duration = Duration::from_secs(3_600);
/// Maximum number of backups that a retention may keep.
pub const BACKUPS_KEPT_MAX: usize = 100;
/// Longest time by which each server's backup follows that of the previous server.
pub const BACKUP_STAGGER_MAX: Duration = Duration::from_secs(5 * 60);
/// Pause after a failed backup, and between backups that mend a gap in the saved log.
pub const BACKUP_RETRY_PAUSE: Duration = Duration::from_secs(5 * 60);
/// Pause after a failure of the bucket, or while the cluster cannot respond.
pub const BACKUP_SHORT_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Longest interval at which a server applies the retention.
pub const BACKUP_PRUNE_PERIOD: Duration = Duration::from_secs(60);
/// Time by which a backup may be in the future and still count, in milliseconds.
pub const BACKUP_CLOCK_SKEW_MS: i64 = 60_000;
/// Periods without a verified backup after which the alarm `BackupStale` is raised.
pub const BACKUP_STALE_PERIODS: i64 = 2;
/// Longest time after a change of the schedule without this alarm, in milliseconds.
pub const BACKUP_STALE_GRACE_MS: i64 = 600_000;
/// Free bytes that writes of backups leave on the disk, in addition to the size of the state.
pub const BACKUP_FREE_MIN_BYTES: u64 = 512 << 20;
/// Free bytes below which old backups are deleted.
pub const BACKUP_EVICTION_FREE_BYTES: u64 = 384 << 20;
/// Backups and log segments use at most this fraction (1/n) of their disk, except for the newest backup.
pub const BACKUP_DISK_SHARE: u64 = 10;
/// Interval at which a server notes how far it has applied the log: the precision of a restore to a point in time.
pub const BACKUP_MARK_PERIOD: Duration = Duration::from_millis(100);
/// Maximum number of such marks in a log segment.
pub const BACKUP_MARKS_MAX: usize = 50_000;
/// Number of log entries with which a segment is written before its time.
pub const BACKUP_SEGMENT_ENTRIES: u64 = 5_000;
/// Bytes of log entries with which a segment is written before its time.
pub const BACKUP_SEGMENT_BYTES: u64 = 64 << 20;
/// Maximum size of the header or of one entry in a log segment, in bytes.
pub const BACKUP_SEGMENT_MESSAGE_MAX_BYTES: usize = trireme_kv::limits::COMMAND_BYTES + (1 << 10);
/// Bytes of content in one frame of a sealed file.
pub const SEALED_FRAME_BYTES: usize = 1 << 20;
/// Maximum size of the header of a sealed file, in bytes.
pub const SEALED_HEADER_MAX_BYTES: usize = 64 << 10;
/// Bytes of a file in one request to a bucket. S3 allows 10,000 parts of at least 5 MiB.
pub const BUCKET_PART_BYTES: u64 = 8 << 20;
/// Timeout of one request to a bucket.
pub const BUCKET_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for trying a new bucket. Clients wait 30 s for the response.
pub const BUCKET_PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Attempts of a request to a bucket whose failure may be brief.
pub const BUCKET_ATTEMPTS: usize = 3;
/// Pause between these attempts.
pub const BUCKET_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of pages in the listing of a bucket. A page has up to 1,000 files.
pub const BUCKET_LIST_PAGES_MAX: usize = 500;
/// Maximum length of the URL of a bucket or of its service, in bytes.
pub const BUCKET_URL_MAX_BYTES: usize = 512;

const _: () = assert!(BACKUP_SEGMENT_ENTRIES < trireme_kv::limits::LOG_KEEP_ENTRIES);
const _: () = assert!(BACKUP_SEGMENT_BYTES < trireme_kv::limits::LOG_MAX_BYTES);
const _: () = assert!(BACKUP_EVICTION_FREE_BYTES < BACKUP_FREE_MIN_BYTES);
const _: () =
    assert!(BACKUP_EVICTION_FREE_BYTES > trireme_kv::limits::SPACE_LOW_BYTES * trireme_kv::limits::SPACE_ENOUGH_FACTOR);

/// Interval at which servers look for the next step of a replacement of the certificate authority.
pub const AUTHORITY_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Interval at which a server checks whether its certificate is due for renewal. It is short, because a clock can be corrected.
pub const CERTIFICATE_CHECK_PERIOD: Duration = Duration::from_secs(60);

/// Longest fault of a drill.
pub const DRILL_MAX: Duration = Duration::from_secs(30);
/// Time after the end of a fault in which no other drill starts, unless the administrator has ended this one.
pub const DRILL_RECOVERY: Duration = Duration::from_secs(30);
/// Time between the response to a drill and the kill.
pub const DRILL_KILL_DELAY: Duration = Duration::from_millis(200);
/// Smallest number of voters for a drill.
pub const DRILL_VOTERS_MIN: u32 = 3;
/// Greatest age of the last verified backup for a drill.
pub const DRILL_BACKUP_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Number of spans that wait for their export. Further ones are dropped.
pub const TRACE_QUEUE_SPANS: usize = 4_096;
/// Number of exported spans within one request or reconcile.
pub const TRACE_STEPS_MAX: usize = 32;
/// Longest field of an exported span, in bytes.
pub const TRACE_FIELD_MAX_BYTES: usize = 512;

/// Duration of a CPU profile, unless the request names one.
pub const PROFILE_DEFAULT: Duration = Duration::from_secs(30);
/// Longest CPU profile.
pub const PROFILE_MAX: Duration = Duration::from_secs(120);
/// Samples of a CPU profile for each second of CPU time. Not 100, so that they do not coincide with timers.
pub const PROFILE_SAMPLES_PER_SECOND: i32 = 99;

const _: () = assert!(2 * trireme_kv::limits::PEER_MESSAGE_BYTES <= CONNECTION_UNFINISHED_BYTES);
const _: () = assert!(2 * CONNECTION_UNFINISHED_BYTES <= PORT_UNFINISHED_BYTES);

/// Maximum number of versions in one page of an object's history.
pub const HISTORY_PAGE_VERSIONS: usize = 200;

/// Size at which a page of an object's history ends, in bytes.
pub const HISTORY_PAGE_BYTES: usize = 2 << 20;

/// Timeout for finding the deletions of an object in the history.
pub const HISTORY_SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Shortest history that a cluster accepts. Paged lists need it.
pub const HISTORY_AGE_MIN: Duration = Duration::from_secs(10);

/// Minimum time after a restore in which stateful pods do not start. Nodes that the restored state lacks must register within it.
pub const RESTORE_HOLD: Duration = Duration::from_secs(50);

/// Period in which a server records the nodes' reports during that hold, and checks for its end.
pub const RESTORE_HOLD_PERIOD: Duration = Duration::from_millis(500);

/// Pause after a failure to read or store the cluster's settings.
pub const SETTINGS_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Size of the log that a server keeps in memory, in bytes.
pub const RECENT_LOG_BYTES: usize = 1 << 20;

/// Longest line of that log, in bytes. The rest of a line is dropped.
pub const RECENT_LOG_LINE_BYTES: usize = 4 << 10;

/// Interval at which a server looks for a running upgrade.
pub const UPGRADE_IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Interval at which a server works on a running upgrade.
pub const UPGRADE_STEP_PERIOD: Duration = Duration::from_millis(250);

/// Time limit for a server's report about programs.
pub const UPGRADE_REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for all servers to become ready, before an upgrade or a new cluster version is refused.
pub const UPGRADE_SETTLE: Duration = Duration::from_secs(10);

/// Time for the transfer of a program. A step of an upgrade has it in addition to the time for becoming ready.
pub const UPGRADE_STEP_GRACE: Duration = Duration::from_secs(300);

/// Time after which a step of an upgrade tells what it waits for.
pub const UPGRADE_STALL: Duration = Duration::from_secs(15);

/// Time for agents to connect again after a step, before an upgrade ends without them.
pub const UPGRADE_ABSENT_NODES_WAIT: Duration = Duration::from_secs(30);

/// Longest name, version or hash that an agent can report about its program, in bytes.
pub const PROGRAM_NAME_MAX_BYTES: usize = 64;

/// Longest reason that an agent can report for a failed upgrade, in bytes.
pub const PROGRAM_FAILURE_MAX_BYTES: usize = 400;

/// Maximum number of agents that restart at the same time.
pub const UPGRADE_BATCH_MAX: u32 = 500;

/// Longest time for a new program to become ready, in seconds.
pub const UPGRADE_READY_TIMEOUT_MAX_SECONDS: u32 = 3_600;

/// Space that must be free on each server's disk besides the new program, in bytes.
pub const UPGRADE_SPARE_BYTES: u64 = 512 << 20;

/// Largest difference between the clocks of two servers at the beginning of an upgrade, in milliseconds.
pub const UPGRADE_CLOCK_OFFSET_MAX_MS: i64 = 5_000;

/// Number of names that a message about an upgrade lists.
pub const UPGRADE_NAMES_LISTED: usize = 5;

/// Maximum number of combinations of verb, resource and scope with request metrics of their own. Further ones count by verb alone.
pub const REQUEST_METRICS_MAX: usize = 4_000;

/// Shortest validity of a client certificate whose expiry counts in the metrics. The stock alert fires 7 days before an expiry, so it
/// would fire for each use of a shorter one.
pub const WATCHED_VALIDITY_MIN: Duration = Duration::from_secs(8 * 24 * 3_600);

/// Maximum number of clients that read the page of kube-state-metrics at a time. Each keeps one version of all objects in memory.
pub const STATE_METRICS_READERS_MAX: usize = 4;

/// Maximum number of streams of the web page on one server. Those of administrators are admitted beyond it.
pub const PAGE_STREAMS_MAX: usize = 128;

/// Maximum number of streams of the web page that one user has on one server. The service accounts of a namespace count as one.
pub const PAGE_STREAMS_PER_USER_MAX: usize = 16;

/// Time that a stream of the web page pauses for each unit of time that it computed. All streams together use 1 % of a core.
pub const PAGE_PAUSE_FACTOR: u32 = 100;

/// Shortest time between two frames of a stream of the web page.
pub const PAGE_PAUSE_MIN: Duration = Duration::from_millis(500);

/// Longest pause of a stream of the web page.
pub const PAGE_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Time after which a stream of the web page computes a frame without a change. It sends a sign of life at the same rate.
pub const PAGE_IDLE_PERIOD: Duration = Duration::from_secs(8);

/// Time between two queries of the other servers' status while the overview is open.
pub const PAGE_STATUS_PERIOD: Duration = Duration::from_secs(2);

/// Time between two queries of the nodes' use of CPU and memory while the overview is open.
pub const PAGE_USAGE_PERIOD: Duration = Duration::from_secs(10);

/// Time for which a stream of the web page stays on a server that is not ready. An election takes less.
pub const PAGE_UNREADY_PATIENCE: Duration = Duration::from_secs(5);

/// Longest wait of a request of the web page for its turn, or for another server.
pub const PAGE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Maximum number of troubled pods in the overview, and of the dependents that hold a deletion.
pub const PAGE_LISTED_MAX: usize = 50;

/// Maximum number of recent changes in the overview.
pub const PAGE_CHANGES_MAX: usize = 100;

/// Maximum number of objects in the result of a search.
pub const PAGE_FOUND_MAX: usize = 200;

/// Longest text of an object's status that the web page gets in a list, in characters.
pub const PAGE_TEXT_MAX_CHARS: usize = 300;

/// Time for which a new pod may be unready before the web page shows it as troubled, in seconds.
pub const PAGE_STARTING_SECONDS: i64 = 120;

/// Maximum number of items in a map of relations.
pub const MAP_ITEMS_MAX: usize = 400;

/// Maximum number of like objects that a map shows one by one.
pub const MAP_UNGROUPED_MAX: usize = 5;

/// Maximum number of like objects that a map shows one by one because they own others.
pub const MAP_OWNERS_MAX: usize = 20;

/// Maximum number of open groups of a map.
pub const MAP_OPEN_MAX: usize = 16;

/// Maximum number of listed members of a group, and of the endpoints of an explained connection.
pub const MAP_MEMBERS_MAX: usize = 100;

/// Maximum number of objects of which a map checks whether they relate to its root.
pub const MAP_CANDIDATES_MAX: usize = 2_000;

/// Maximum size of an object as JSON, times the number of objects with which a map compares it, in bytes.
pub const MAP_COMPARED_MAX_BYTES: usize = 16 << 20;

/// Maximum number of owners above one another that the web page follows.
pub const PAGE_OWNER_DEPTH_MAX: usize = 8;

/// Time for which a server remembers a change, in seconds.
pub const RECENT_CHANGES_SECONDS: i64 = 3_600;

/// Maximum number of objects whose last change a server remembers.
pub const RECENT_CHANGES_MAX: usize = 4_096;

/// Longest life of a session cookie, in seconds. It ends earlier with its token.
pub const SESSION_MAX_SECONDS: i64 = 12 * 3_600;

/// Longest value of one session cookie, in bytes. Browsers keep 4,096 bytes with the name.
pub const SESSION_COOKIE_MAX_BYTES: usize = 3_800;

/// Number of cookies over which a session's token can be spread.
pub const SESSION_COOKIES: usize = 3;

/// Largest request to sign in, in bytes. Strangers send it, and parsing takes many times its size.
pub const SIGN_IN_MAX_BYTES: usize = 32 << 10;

/// Maximum number of requests to one issuer of tokens that sign-ins cause at a time. Strangers can cause them.
pub const ISSUER_LOGINS_MAX: usize = 8;
