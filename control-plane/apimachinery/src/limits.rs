//! Limits of the API and of the leader's loops, each with its unit.
//!
//! Each limit has a test beside the code that enforces it (invariant I9).

use trireme_proto::yaml::Bounds;

/// Maximum nesting depth of JSON: of objects, of patches and of their results.
pub const JSON_DEPTH: usize = trireme_proto::limits::JSON_DEPTH_MAX;
/// Maximum number of values in JSON: scalars, lists and objects. Seven bytes of text can need several hundred bytes of
/// memory.
pub const JSON_VALUES: usize = 200_000;
/// Maximum bytes of the reported path of an unknown or duplicate field. The rest is cut off.
pub const FIELD_PATH_BYTES: usize = 1024;
/// Maximum number of messages in one object, including itself.
pub const OBJECT_MESSAGES: usize = trireme_proto::limits::MESSAGES_MAX;
/// Maximum number of operations of one JSON patch.
pub const PATCH_OPERATIONS: usize = 10_000;
/// Maximum total memory in bytes that the `copy` operations of one JSON patch may add.
pub const PATCH_COPIED_BYTES: usize = 3 << 20;
/// Maximum total number of list items that the insertions and removals of one JSON patch shift.
pub const PATCH_SHIFTED_ITEMS: usize = 20_000_000;
/// Maximum total size in bytes of the items whose lists a strategic merge patch merges again, because it repeats their
/// merge keys. Each repetition sorts these lists, as in Kubernetes, so the repetitions cannot be merged as one.
pub const PATCH_REREAD_BYTES: usize = 1 << 20;
/// Maximum bytes of a patch.
pub const PATCH_SIZE_BYTES: usize = 3 << 20;

/// Maximum number of match conditions of a webhook or admission policy.
pub const MATCH_CONDITIONS: usize = 64;
/// Maximum number of annotations that a policy adds to the audit record.
pub const POLICY_ANNOTATIONS: usize = 20;
/// Maximum bytes of an expression for such an annotation.
pub const ANNOTATION_EXPRESSION_BYTES: usize = 5 << 10;
/// Maximum bytes of the value of such an annotation. The rest is cut off.
pub const POLICY_ANNOTATION_BYTES: usize = 10 << 10;
/// Maximum number of failed rules that the audit record lists for one request.
pub const RECORDED_POLICY_FAILURES: usize = 50;
/// Maximum number of kinds with whose types the expressions of a policy are checked.
pub const TYPE_CHECKED_KINDS: usize = 10;
/// Longest time limit for the answer of a webhook, in seconds.
pub const WEBHOOK_TIMEOUT_SECONDS: i32 = 30;

/// Maximum number of managed fields entries from updates. Above it, the oldest are merged into one.
pub const UPDATE_MANAGERS: usize = 10;
/// Bytes of paths and owners after which the error of an apply lists no further conflict.
pub const CONFLICTS_SIZE_BYTES: usize = 256 << 10;
/// Maximum bytes of a field manager's name.
pub const FIELD_MANAGER_BYTES: usize = 128;

/// Maximum bytes that the annotations of an object may have together, keys and values.
pub const ANNOTATIONS_SIZE_BYTES: usize = 256 << 10;
/// Maximum number of owners of an object. The garbage collector reads all of them again for each one that is gone.
pub const OWNER_REFERENCES: usize = 1_000;
/// Maximum size in bytes of the selector of a workload or a disruption budget. Controllers compare it with every pod of its
/// namespace.
pub const POD_SELECTOR_BYTES: usize = 8 << 10;
/// Maximum number of metrics of an autoscaler. Each is computed from all pods of the target.
pub const AUTOSCALER_METRICS: usize = 100;
/// Maximum size in bytes of the queries for the custom and external metrics of one namespace.
pub const METRIC_QUERIES_BYTES: usize = 4 << 20;
/// Size in bytes that is counted for one query beside its texts.
pub const METRIC_QUERY_OVERHEAD_BYTES: usize = 640;
/// Maximum number of selector bytes and label comparisons in an autoscaler's search for others over its pods.
pub const RIVAL_SEARCH_STEPS: usize = 500_000;
/// Maximum number of these others that its condition names.
pub const RIVALS_NAMED: usize = 10;
/// Maximum number of claim templates of a StatefulSet. Each pod gets a claim for each of them.
pub const CLAIM_TEMPLATES: usize = 256;
/// Maximum size in bytes of a StatefulSet's selector, times its claim templates. Each claim gets the selector's labels.
pub const CLAIM_LABELS_BYTES: usize = 1 << 20;
/// Maximum bytes of a DNS label: names of namespaces, containers, ports.
pub const DNS_LABEL_BYTES: usize = trireme_cel::names::DNS_LABEL_BYTES;
/// Maximum bytes of a DNS subdomain: most names.
pub const DNS_SUBDOMAIN_BYTES: usize = trireme_cel::names::DNS_SUBDOMAIN_BYTES;
/// Maximum bytes of the name of a kind that has no stricter rule, such as roles and events. Kubernetes has no such limit.
pub const NAME_BYTES: usize = 1024;
/// Maximum bytes of a label's value, and of the name part of its key.
pub const LABEL_BYTES: usize = trireme_cel::names::LABEL_BYTES;
/// Maximum bytes of a port's name.
pub const PORT_NAME_BYTES: usize = 15;
/// Maximum bytes of a key of a ConfigMap or Secret.
pub const DATA_KEY_BYTES: usize = 253;
/// Maximum bytes of the data of a ConfigMap or Secret.
pub const DATA_SIZE_BYTES: usize = 1 << 20;
/// Maximum bytes of the warning of a deprecated version of a custom kind. Value of Kubernetes.
pub const DEPRECATION_WARNING_BYTES: usize = 256;
/// Maximum bytes of a condition's message.
pub const CONDITION_MESSAGE_BYTES: usize = 32 << 10;
/// Maximum bytes of a condition's reason.
pub const CONDITION_REASON_BYTES: usize = 1024;
/// Maximum size of a CronJob's name in bytes. Its jobs have eleven bytes more, and their names are used as labels.
pub const CRON_JOB_NAME_BYTES: usize = 52;
/// Maximum bytes of what an event says was being done, in its newer version.
pub const EVENT_ACTION_BYTES: usize = 128;
/// Maximum bytes of the name of the instance that reports an event, in its newer version.
pub const EVENT_REPORTER_BYTES: usize = 128;
/// Maximum bytes of the message of an event with `eventTime`.
pub const EVENT_MESSAGE_BYTES: usize = 1024;
/// Maximum bytes of the reason of an event with `eventTime`.
pub const EVENT_REASON_BYTES: usize = 128;
/// Maximum number of addresses of an EndpointSlice.
pub const ENDPOINTS_PER_SLICE: usize = 1000;
/// Maximum number of a service's source ranges, times its ports. Nodes keep an entry for each pair in their kernel.
pub const SOURCE_RANGE_ENTRIES: usize = 20_000;
/// Maximum number of ports of an EndpointSlice.
pub const ENDPOINT_PORTS_PER_SLICE: usize = 20_000;
/// Maximum number of addresses of one endpoint.
pub const ADDRESSES_PER_ENDPOINT: usize = 100;
/// Maximum number of zones, and of nodes, in the hints of one endpoint.
pub const HINTS_PER_ENDPOINT: usize = 8;
/// Maximum stabilization window of an autoscaler in seconds.
pub const STABILIZATION_WINDOW_SECONDS: i32 = 3_600;
/// Stabilization window for scaling down in seconds, unless an autoscaler has its own.
pub const DEFAULT_SCALE_DOWN_WINDOW_SECONDS: i32 = 300;
/// Maximum period of a scaling policy in seconds.
pub const SCALING_PERIOD_SECONDS: i32 = 1_800;
/// Maximum number of pods that an indexed job may run at once.
pub const INDEXED_JOB_PARALLELISM: i32 = 100_000;
/// Maximum number of indexes that may fail before the job fails.
pub const FAILED_INDEXES: i32 = 100_000;
/// Above this number of completions, a job with a backoff limit for each index has the two limits below.
pub const MANY_COMPLETIONS: i32 = 100_000;
/// Maximum parallelism of a job with many completions.
pub const MANY_COMPLETIONS_PARALLELISM: i32 = 10_000;
/// Maximum number of failed indexes of a job with many completions.
pub const MANY_COMPLETIONS_FAILED_INDEXES: i32 = 10_000;
/// Maximum number of rules about failed pods, and about success, of a job.
pub const JOB_POLICY_RULES: usize = 20;
/// Maximum number of exit codes of one rule.
pub const EXIT_CODES_PER_RULE: usize = 255;
/// Maximum number of conditions of one rule.
pub const CONDITIONS_PER_RULE: usize = 20;
/// Maximum bytes of the indexes of one rule about success.
pub const SUCCEEDED_INDEXES_BYTES: usize = 64 << 10;
/// Maximum bytes of the name of a job's controller.
pub const MANAGED_BY_BYTES: usize = 63;
/// Maximum number of topologies that a group of pods is bound to. Value of Kubernetes.
pub const GROUP_TOPOLOGIES: usize = 1;
/// Maximum number of templates of a Workload. Value of Kubernetes.
pub const GROUP_TEMPLATES: usize = 8;
/// Maximum value of a user's PriorityClass.
pub const USER_PRIORITY: i32 = 1_000_000_000;
/// Maximum bytes of the name of an ingress class's controller.
pub const INGRESS_CONTROLLER_BYTES: usize = 250;
/// Maximum number of parameters of a storage class.
pub const STORAGE_PARAMETERS: usize = 512;
/// Maximum bytes of the parameters of a storage class together, keys and values.
pub const STORAGE_PARAMETERS_SIZE_BYTES: usize = 256 << 10;
/// Maximum bytes of a CSI driver's name.
pub const CSI_DRIVER_NAME_BYTES: usize = 63;
/// Maximum bytes of what a CSI driver calls a node.
pub const CSI_NODE_ID_BYTES: usize = 256;
/// Minimum seconds between two updates of how many volumes a node can have.
pub const NODE_ALLOCATABLE_UPDATE_SECONDS_MIN: i64 = 10;
/// Validity in seconds that pods request for their default token. It marks the tokens that may be used for longer.
pub const POD_TOKEN_SECONDS: i64 = 3607;
/// Minimum seconds for which a token that a CSI driver is given is good.
pub const TOKEN_EXPIRATION_SECONDS_MIN: i64 = 600;
/// Maximum seconds for which a token that a CSI driver is given is good.
pub const TOKEN_EXPIRATION_SECONDS_MAX: i64 = 1 << 32;
/// Maximum bytes that a driver may say of an attached volume together, keys and values.
pub const ATTACHMENT_METADATA_SIZE_BYTES: usize = 256 << 10;
/// Maximum bytes of a message about a failure to attach or detach a volume.
pub const VOLUME_ERROR_MESSAGE_BYTES: usize = 1024;
/// Minimum seconds for which a certificate may be asked for.
pub const CERTIFICATE_SECONDS_MIN: i32 = 600;
/// Maximum validity in seconds of a requested certificate, which is also the default: a year. Value of Kubernetes.
pub const CERTIFICATE_SECONDS_MAX: i32 = 31_536_000;
/// Maximum bytes of a signer's name: a domain, a slash, a label, a dot and a subdomain.
pub const SIGNER_NAME_BYTES: usize = 571;
/// Maximum bytes of the certificates of a trust bundle. Value of Kubernetes.
pub const TRUST_BUNDLE_BYTES: usize = 1 << 20;
/// Maximum bytes of the name of a kernel setting.
pub const SYSCTL_NAME_BYTES: usize = 253;
/// Maximum bytes of a host's name, which Linux knows.
pub const HOSTNAME_BYTES: usize = 64;
/// Maximum bytes of the name of an AppArmor profile.
pub const PROFILE_NAME_BYTES: usize = 4095;
/// Maximum number of name servers that a pod may name.
pub const DNS_SERVERS: usize = 3;
/// Maximum number of domains in which a pod looks up names.
pub const DNS_SEARCHES: usize = 32;
/// Maximum bytes of these domains together, with the spaces between.
pub const DNS_SEARCHES_BYTES: usize = 2048;
/// Maximum number of entries in each list of a pod's terms about other pods, and of its topology spread constraints. The scheduler
/// compares each with the pods that run.
pub const NEIGHBOUR_RULES: usize = 100;
/// Maximum size in bytes of a pod's affinity, of its tolerations and of its topology spread constraints, each as Protobuf. The
/// scheduler compares them with every node.
pub const SCHEDULING_RULES_BYTES: usize = 128 * 1024;
/// Maximum number of a pod's volumes and `subPath` mounts together, and of the mounts of one container. Linux allows 100,000
/// mounts for all pods of a node.
pub const POD_MOUNTS: usize = 800;
/// Maximum number of a pod's containers, with init and ephemeral ones. Each takes memory of the agent and the runtime.
pub const POD_CONTAINERS: usize = 256;
/// Maximum number of different ConfigMaps and Secrets that a pod names. Servers look them up at each change on its node.
pub const POD_CONFIGURATIONS: usize = 1_000;
/// Maximum number of pull secrets of a ServiceAccount. Each of its pods gets a copy of their names.
pub const ACCOUNT_PULL_SECRETS: usize = 256;
/// Maximum number of bounds and defaults in the LimitRanges of a namespace, times the containers of a pod.
pub const LIMIT_RANGE_CHECKS: usize = 50_000;
/// Maximum number of a quota's scopes, scope expressions and their values together. Each object is compared with all.
pub const QUOTA_SCOPE_TERMS: usize = 1_000;
/// Maximum number of rules about restarts of a container.
pub const RESTART_RULES: usize = 20;
/// Minimum seconds for which a pod may ask for a certificate.
pub const POD_CERTIFICATE_SECONDS_MIN: i64 = 3_600;
/// Maximum seconds for which a pod may ask for a certificate: 91 days.
pub const POD_CERTIFICATE_SECONDS_MAX: i64 = 7_862_400;
/// Maximum seconds of a service's client affinity.
pub const AFFINITY_TIMEOUT_SECONDS: i32 = 86_400;

/// Default seconds for which a pod stays on a node that is not ready or unreachable.
pub const DEFAULT_TOLERATION_SECONDS: i64 = 30;
/// Default grace period of a pod in seconds.
pub const DEFAULT_TERMINATION_GRACE_PERIOD_SECONDS: i64 = 30;
/// Default number of old revisions that a workload keeps.
pub const DEFAULT_REVISION_HISTORY: i32 = 10;
/// Maximum size in bytes of a ReplicaSet's revision history annotation, as in Kubernetes.
pub const REVISION_HISTORY_BYTES: usize = 2_000;
/// Default number of pods that may fail before their job fails.
pub const DEFAULT_BACKOFF_LIMIT: i32 = 6;
/// Default number of successful jobs that a CronJob keeps.
pub const DEFAULT_SUCCESSFUL_JOBS_HISTORY: i32 = 3;
/// Default number of failed jobs that a CronJob keeps.
pub const DEFAULT_FAILED_JOBS_HISTORY: i32 = 1;
/// Default CPU utilization that an autoscaler aims at, in percent of the requests.
pub const DEFAULT_CPU_UTILIZATION_PERCENT: i32 = 80;
/// Default seconds after which a Deployment without progress is reported as failed.
pub const DEFAULT_PROGRESS_DEADLINE_SECONDS: i32 = 600;

// Limits and delays of the leader's loops.

/// Maximum difference between the clocks of two machines in seconds.
pub const CLOCK_DIFFERENCE_SECONDS: i64 = 60;
/// Maximum grace period in seconds of pods whose node was deleted while its agent runs. The deletion can end the agent's heartbeats, so
/// the pods must have ended before [`NODE_SILENCE_LIMIT_MS`] has passed since the last one (I7).
pub const GRACE_OF_DELETED_NODE_SECONDS: i64 = 6;
/// A node without a heartbeat for this many milliseconds is reported as unreachable.
pub const NODE_SILENCE_LIMIT_MS: u64 = 15_000;
/// A new leader leaves nodes unchanged for this many milliseconds until it hears them. Agents need time to find the
/// leader, and to send one heartbeat more than the silence limit allows.
pub const NODE_TAKEOVER_GRACE_MS: u64 = 20_000;
/// A node whose last heartbeat is older than this many milliseconds has missed one.
pub const NODE_QUIET_MS: u64 = 7_500;
/// Milliseconds after the limit of silence in which the conditions of many silent nodes are written.
pub const SILENCE_JUDGEMENT_MS: u64 = 5_000;
/// If at least this percentage of all nodes fall silent together, their pods wait until all of these nodes are judged.
pub const FALLING_SILENT_PERCENT: usize = 10;
/// A node that renews a Lease or its status is reported as unreachable after this many milliseconds without a renewal,
/// unless the Lease sets another duration. Value of Kubernetes.
pub const NODE_RENEWAL_LIMIT_MS: u64 = 40_000;
/// A zone with at most this many unready nodes is not disrupted, however small it is. Value of Kubernetes.
pub const UNDISRUPTED_UNREADY_NODES: usize = 2;
/// A zone is disrupted if at least this percentage of its nodes is unready. Value of Kubernetes.
pub const DISRUPTED_ZONE_PERCENT: usize = 55;
/// In a disrupted zone with more nodes than this, pods are evicted slowly, node by node. In smaller zones they stay.
/// Value of Kubernetes.
pub const LARGE_ZONE_NODES: usize = 50;
/// Seconds between evictions from two nodes of a zone. Value of Kubernetes.
pub const EVICTION_SECONDS: i64 = 10;
/// Seconds between evictions from two nodes of a large disrupted zone. Value of Kubernetes.
pub const SLOW_EVICTION_SECONDS: i64 = 100;

/// Interval at which a node is judged again while its eviction is paused, in seconds.
pub const PAUSED_EVICTION_CHECK_SECONDS: i64 = 15;
/// Retry delay in seconds if a disruption budget is not up to date. Value of Kubernetes.
pub const BUDGET_RETRY_SECONDS: u64 = 10;
/// A disruption budget allows no eviction while more than this many evicted pods have not ended. Value of Kubernetes.
pub const DISRUPTED_PODS: usize = 2_000;
/// Seconds for which an evicted pod counts as gone although it is not being deleted. Value of Kubernetes.
pub const DISRUPTED_POD_MEMORY_SECONDS: i64 = 120;
/// Maximum number of writes of one type in one reconcile. The key is reconciled again as soon as they are visible.
pub const WRITES_PER_RECONCILE: usize = 500;
/// Size in bytes, as Protobuf, at which one reconcile makes no further objects from a template. The next one continues.
pub const COPIES_PER_RECONCILE_BYTES: usize = 1 << 20;
/// Bytes of decoded structure that count as one byte of Protobuf in the limits of copies. An empty message has two bytes as
/// Protobuf, and hundreds in memory.
pub const STRUCTURE_BYTES_A_BYTE: usize = 8;
/// Size in bytes, as Protobuf, of the objects that one reconcile writes, from which it leaves further writes to the next one.
pub const WRITTEN_PER_RECONCILE_BYTES: usize = 2 << 20;
/// Estimated memory in bytes of a Deployment's ReplicaSets from which a reconcile leaves out those with lower revisions.
pub const PLANNED_SETS_BYTES: usize = 20 << 20;
/// Maximum number of events of one type in one reconcile. Further ones are summarized in one event.
pub const EVENTS_PER_RECONCILE: usize = 10;
/// Maximum number of addresses of a pool that are looked at for a free one.
pub const POOL_ADDRESSES_SEARCHED: usize = 4096;
/// Maximum number of addresses that a node reports. Every other node looks for a route to each.
pub const ADDRESSES_PER_NODE: usize = 64;
/// Maximum number of taints with which an agent registers its node. The scheduler compares each with the tolerations of every pod.
pub const TAINTS_AT_REGISTRATION: usize = 32;
/// Maximum number of those of one type that a load balancer uses. They count towards the limit of its namespace in each kernel.
pub const LOAD_BALANCER_ADDRESSES_PER_NODE: usize = 8;
/// Maximum number of ports of its own programs that a node reports.
pub const HOST_PORTS_PER_NODE: usize = 64;
/// Maximum number of names of extended resources that are recorded as reported by a node's agent.
pub const DEVICE_RESOURCES_PER_NODE: usize = 128;
/// Maximum number of addresses that the control plane writes to one Endpoints object.
pub const ADDRESSES_PER_ENDPOINTS: usize = 1000;
/// Maximum number of EndpointSlices in which a server looks for the target of one request.
pub const SLICES_SEARCHED: usize = 16;
/// Maximum number of endpoints that the control plane puts in one EndpointSlice.
pub const MANAGED_ENDPOINTS_PER_SLICE: usize = 100;
/// Number of a service's ports, times the ways in which its pods number the named target ports, from which further pods get no
/// endpoints. Each way needs a slice with all ports.
pub const SERVICE_PORT_COPIES: usize = 250_000;
/// Maximum number of objects in a circle of owners that the garbage collector reports.
pub const OWNER_CIRCLE_OBJECTS: usize = 32;
/// Lifetime in seconds of an event after its last occurrence.
pub const EVENT_TTL_SECONDS: i64 = 3_600;
/// A pod that fails within this many seconds of its creation delays the creation of the next.
pub const SHORT_LIFE_SECONDS: i64 = 60;
/// Maximum delay in seconds between pods that fail at once.
pub const FAILED_POD_BACKOFF_SECONDS: i64 = 300;
/// Seconds for which failed pods count against their owner.
pub const FAILED_POD_MEMORY_SECONDS: i64 = 3_600;
/// A pod that became unready within this many seconds of its start counts as never ready.
pub const FIRST_READINESS_SECONDS: i64 = 10;
/// Minimum seconds between the creation of a StatefulSet's pod and its replacement if it fails.
pub const FAILED_MEMBER_SECONDS: i64 = 10;
/// Maximum delay in seconds between the pods of a DaemonSet that fail on one node. Value of Kubernetes.
pub const FAILED_DAEMON_BACKOFF_SECONDS: i64 = 900;
/// Maximum number of ended pods that the status of a Job lists until they are counted. Value of Kubernetes.
pub const UNCOUNTED_PODS: usize = 500;
/// Seconds between the failure of a Job's pod and its replacement, doubled for each further failure. Value of Kubernetes.
pub const JOB_BACKOFF_SECONDS: i64 = 10;
/// Maximum seconds between the failure of a Job's pod and its replacement. Value of Kubernetes.
pub const JOB_BACKOFF_MAX_SECONDS: i64 = 600;
/// A CronJob that missed more runs than this gets a warning. Value of Kubernetes.
pub const MISSED_TIMES: usize = 100;
/// An unfinished rollout is reconciled again after this many seconds, even without a change.
pub const ROLLOUT_RECHECK_SECONDS: i64 = 10;
/// An owner whose template names a node that ends its pods looks at the node again after this many seconds.
pub const TAINTED_NODE_RECHECK_SECONDS: i64 = 30;
/// A new pod stays for this many seconds on a node that does not exist, or whose taint it tolerates only for a moment, and on a
/// tainted device. Its owner replaces it at once, so this is the pace of that loop.
pub const NEW_POD_STAY_SECONDS: i64 = 10;
/// Maximum number of `PodScheduled` conditions written in one scheduling pass.
pub const UNSCHEDULABLE_WRITES_PER_PASS: usize = 500;
/// Bytes of a pod for which its condition counts once more. The write contains a copy of the pod.
pub const UNSCHEDULABLE_WRITE_BYTES: usize = 4 << 10;
/// Seconds for which a certificate request is kept after its approval, denial or failure. Value of Kubernetes.
pub const DECIDED_REQUEST_SECONDS: i64 = 3_600;
/// Seconds for which a certificate request waits for a decision. Value of Kubernetes.
pub const PENDING_REQUEST_SECONDS: i64 = 86_400;
/// Maximum bytes of an expression about a device. Value of Kubernetes.
pub const DEVICE_EXPRESSION_BYTES: usize = 10 << 10;
/// Maximum number of such expressions in one claim. Each is compiled when the claim is written.
pub const CLAIM_SELECTORS: usize = 256;
/// Maximum number of pods that can use a claim to devices. Value of Kubernetes.
pub const CLAIM_USERS: usize = 256;
/// Maximum number of devices that a claim can have. Value of Kubernetes.
pub const DEVICES_PER_CLAIM: usize = 32;
/// Maximum number of requests, constraints or settings of a claim, and of rules of a class. Value of Kubernetes.
pub const DEVICE_REQUESTS: usize = 32;
/// Maximum number of alternatives of a request for devices. Value of Kubernetes.
pub const DEVICE_ALTERNATIVES: usize = 8;
/// Maximum number of characters of an expression's error. All pods of a group repeat it.
pub const DEVICE_ERROR_CHARACTERS: usize = 256;
/// Maximum number of tolerations of a request for devices. Value of Kubernetes.
pub const DEVICE_TOLERATIONS: usize = 16;
/// Maximum number of devices in a slice. Value of Kubernetes.
pub const DEVICES_PER_SLICE: usize = 128;
/// Maximum number of attributes and capacities of a device. Value of Kubernetes.
pub const DEVICE_ATTRIBUTES: usize = 32;
/// Maximum bytes of a text or version that is an attribute of a device. Value of Kubernetes.
pub const DEVICE_ATTRIBUTE_BYTES: usize = 64;
/// Maximum bytes of the settings for a driver of devices. Value of Kubernetes.
pub const DEVICE_SETTINGS_BYTES: usize = 10 << 10;
/// Maximum number of devices that are tried for one claim on one node.
pub const DEVICE_TRIALS: usize = 10_000;
/// Number of different requests for devices for which the scheduler keeps the devices that suit.
pub const DEVICE_CRITERIA: usize = 64;
/// Size in bytes of these requests, as Protobuf, from which it drops them.
pub const DEVICE_CRITERIA_BYTES: usize = 4 << 20;
/// Maximum number of claims and volumes written in one scheduling pass. They are written one after the other, and bindings
/// of the next pass wait for them.
pub const CLAIM_STEPS_PER_PASS: usize = 200;
/// Seconds after which a volume is detached from an unhealthy node that still uses it. Value of Kubernetes.
pub const FORCED_DETACH_SECONDS: i64 = 360;
/// Seconds between two checks whether a disk is free that another volume object has attached.
pub const TWIN_VOLUME_RECHECK_SECONDS: i64 = 10;
/// Number of finished pods that are kept for inspection. Value of Kubernetes.
pub const FINISHED_PODS: usize = 12_500;
/// Seconds between two counts of finished pods.
pub const FINISHED_PODS_CHECK_SECONDS: i64 = 20;
/// A quota is recomputed after this many seconds, even without a change.
pub const QUOTA_RECOUNT_SECONDS: i64 = 300;
/// Maximum size in bytes of the distinct peers with a namespace selector in the network policies of one namespace. Every server
/// compares them with every pod. Further peers select no pod.
pub const CLUSTER_PEERS_BYTES: usize = 256 << 10;
/// The same for peers with only a pod selector.
pub const NAMESPACE_PEERS_BYTES: usize = 2 << 20;
/// Maximum size in bytes of all peers with selectors in one namespace, with the repeated ones. Each change of a policy hashes them.
pub const REPEATED_PEERS_BYTES: usize = 4 << 20;
/// Maximum number of rules, peers, ports and exceptions that agents get of the network policies of one namespace. Each takes about 100
/// bytes there.
pub const NETWORK_POLICY_ITEMS: usize = 200_000;
/// Maximum size in bytes of the pod selectors that agents get of these policies.
pub const NETWORK_POLICY_SELECTORS_BYTES: usize = 1 << 20;
/// Maximum number of distinct peers with only a pod selector that select one pod. Every agent gets their numbers with the pod.
pub const POD_NAMESPACE_PEERS: usize = 512;
/// Smallest size in bytes that is counted for one peer.
pub const PEER_MIN_BYTES: usize = 256;
/// Smallest size in bytes that is counted for each label and expression of a peer.
pub const PEER_TERM_BYTES: usize = 80;
/// Maximum number of a pod's named ports that rules for egress can name. Each can take an entry in the kernel of every node.
pub const PEER_NAMED_PORTS: usize = 128;
/// Removed items of the network state that are remembered for agents which are behind. Items are a few hundred bytes.
pub const NETWORK_REMOVALS_KEPT: usize = 10_000;
/// Maximum number of reasons in the explanation of a pod that fits on no node. Further ones are counted.
pub const EXPLAINED_REASONS_MAX: usize = 8;
/// Maximum number of names in one sentence of an explanation. Further ones are counted.
pub const EXPLAINED_NAMES_MAX: usize = 5;
/// Maximum number of ports that are shown with the address of an endpoint.
pub const EXPLAINED_PORTS_MAX: usize = 32;
/// Maximum number of steps of a forecast. In a step, each controller reconciles its keys once, the scheduler runs a pass, or
/// pods start and end. An ordered StatefulSet needs four steps for each pod.
pub const FORECAST_STEPS: usize = 10_000;
/// Maximum number of owners that are followed from a pod to its workload. Owners can form a circle.
pub const OWNERS_FOLLOWED: usize = 10;
/// Maximum number of pods that are not ready because the rebalancing controller moves them.
pub const MOVES_AT_ONCE: usize = 2;
/// Maximum number of pods that one pass of the rebalancing controller compares nodes for.
pub const MOVES_CONSIDERED: usize = 200;
/// Maximum size in bytes of the affinity, tolerations and topology spread constraints of a pod that is moved, as Protobuf.
pub const MOVED_RULES_BYTES: usize = 4 << 10;
/// Seconds until the rebalancing controller looks again. Pods that the scheduler has not judged for so long do not hold up
/// moves.
pub const MOVES_RETRY_SECONDS: i64 = 60;
/// Seconds after which a pod that is not ready no longer counts as moved.
pub const MOVED_POD_SECONDS: i64 = 300;
/// A pod moves only if its new node is emptier by at least this percentage of the scarcest resource.
pub const MOVE_GAIN_PERCENT: i64 = 20;
/// Nodes whose latest change is remembered, for readers that follow them. Others read all nodes again.
pub const NODE_CHANGES: usize = 100_000;
/// Milliseconds for which room is kept for a group while other pods end. Kubernetes waits as long for the last pod of a group.
pub const GROUP_ROOM_MS: u64 = 300_000;
/// Seconds after which the running pods of a group end if the others of its gang have found no nodes.
pub const PARTIAL_GROUP_SECONDS: i64 = 300;
/// Seconds after which a gang is reported as started if the scheduler has not done so.
pub const GROUP_REPORT_SECONDS: i64 = 10;
/// Maximum number of domains, such as racks, that one pass tries for a group.
pub const GROUP_DOMAINS: usize = 64;
/// Maximum number of configured scheduler profiles.
pub const SCHEDULER_PROFILES: usize = 16;
/// Number of different pod shapes that the scheduler keeps. Each needs 24 bytes a node.
pub const SHAPES: usize = 128;
/// Size in bytes of the pods with new shapes after which the scheduler drops all shapes. A shape copies parts of its pod, and outlives it.
pub const SHAPES_BYTES: usize = 4 << 20;
/// Number of node labels whose values the scheduler keeps by node.
pub const TOPOLOGIES: usize = 64;
/// Maximum number of nodes that one scheduling pass judges, counted again for each shape of pods. It takes about 25 ms.
pub const NODES_JUDGED_PER_PASS: usize = 250_000;
/// Maximum size in bytes of the distinct affinity terms of one namespace's running pods. Further terms affect no other pod.
pub const RUNNING_TERMS_BYTES: usize = 1 << 20;
/// Smallest size in bytes that is counted for one term.
pub const TERM_MIN_BYTES: usize = 256;
/// Number of times that a term about other namespaces counts. Their pods pay for it.
pub const FOREIGN_TERM_FACTOR: usize = 8;
/// Bytes of a running pod's terms that a pass reads at no charge to its namespace.
pub const FREE_TERMS_BYTES: usize = 2 << 10;
/// Charged bytes of terms after which a pass reads no further running pod of a namespace.
pub const READ_TERMS_BYTES: usize = 4 << 20;
/// Milliseconds for which an explanation schedules pods. It describes their reasons for as long again.
pub const EXPLANATION_MS: u64 = 1_000;
/// Maximum number of missing resources that are named for one node. All pods of a group repeat them.
pub const SHORTAGES_PER_NODE: usize = 16;
/// Milliseconds after which a scheduling pass begins no further attempt. Changes of the world wait for a pass.
pub const SCHEDULING_PASS_MS: u64 = 100;
/// Milliseconds after which the attempt to schedule a pod or a group is given up. Each node adds one.
pub const ATTEMPT_MS: u64 = 500;
/// Number of refusals up to which such a pod is tried again without a change of the cluster. The server may have been busy.
pub const COSTLY_ATTEMPTS: u32 = 3;
/// Milliseconds that the scheduler may take for each pod that gets a node or room, at no charge to its namespace.
pub const FREE_ATTEMPT_MS: u64 = 5;
/// Milliseconds of charges in one pass from which the pods of a namespace rest.
pub const REST_CHARGE_MS: u64 = 25;
/// Milliseconds of rest for each charged one.
pub const REST_MS_PER_CHARGED_MS: u64 = 3;
/// Longest rest in milliseconds. It is multiplied by the number of resting namespaces.
pub const REST_MAX_MS: u64 = 10_000;
/// Number of judged nodes that the search for victims on one node counts as.
pub const NODES_JUDGED_PER_VICTIM_SEARCH: usize = 50;
/// Maximum number of pods that one scheduling pass tries, and that it wakes.
pub const PODS_PER_PASS: usize = 1_000;
/// Maximum number of pods that one scheduling pass refuses for the same reason as before.
pub const REPEATED_REFUSALS_PER_PASS: usize = 250;
/// Shortest pause in milliseconds between two attempts to schedule a pod. It doubles with each refusal. Value of
/// Kubernetes.
pub const REFUSED_POD_PAUSE_MS: u64 = 1_000;
/// Longest such pause in milliseconds. Value of Kubernetes.
pub const REFUSED_POD_PAUSE_MAX_MS: u64 = 10_000;
/// A refused pod is tried again after this many milliseconds, though nothing happened that could help it. Value of
/// Kubernetes.
pub const REFUSED_POD_RETRY_MS: u64 = 300_000;
/// Up to this number, pods that something can help are tried before their pause ends, if no other pod waits.
pub const EARLY_ATTEMPTS: usize = 100;
/// Minimum number of nodes that preemption compares, if there are so many. Value of Kubernetes.
pub const PREEMPTION_CANDIDATES: usize = 100;
/// Minimum percentage of the nodes that preemption compares. Value of Kubernetes.
pub const PREEMPTION_CANDIDATES_PERCENT: usize = 10;
/// A deleted pod that has not ended this many seconds after its grace period is not waited for: its node may never report
/// the end.
pub const VICTIM_PATIENCE_SECONDS: i64 = 60;
/// Largest amount of a resource that one pod adds to the sums of its node, in the resource's unit. A pod that names its
/// node can request any amount, and the sums must not overflow.
pub const COUNTED_REQUEST_MAX: i64 = 1 << 50;

/// Maximum number of external issuers of tokens. Value of Kubernetes.
pub const TOKEN_ISSUERS: usize = 64;

/// Limits of a configuration file of a server.
pub const CONFIGURATION_FILE_BOUNDS: Bounds = Bounds {
    bytes: 1 << 20,
    depth: 16,
    documents: 1,
    aliases: 100,
    nodes: 100_000,
};

/// Size in bytes of the bindings and roles of a namespace that a cheap decision reads at most.
pub const CHEAP_DECISION_BYTES: usize = 64 << 10;
/// Smallest size in bytes that is counted for a binding, or for one value of a rule.
pub const DECISION_ITEM_MIN_BYTES: usize = 32;
/// Maximum number of single permissions in a role that are compared with those of its writer. A rule has one for each
/// combination of verb, group, resource and name.
pub const GRANTED_PERMISSIONS: usize = 100_000;
/// Maximum number of bytes of rules that this comparison reads.
pub const GRANT_COMPARISON_BYTES: usize = 256 << 20;
/// Size in bytes from which the refusal of a role names no further missing permissions.
pub const MISSING_PERMISSIONS_BYTES: usize = 64 << 10;

/// Size in bytes at which a piece of the page of kube-state-metrics ends. Other tasks run between two pieces.
pub const STATE_METRICS_PIECE_BYTES: usize = 64 << 10;
/// Maximum number of objects that are read for one such piece.
pub const STATE_METRICS_PIECE_OBJECTS: usize = 500;

/// Maximum size of the targets of one service, in bytes. Each target is repeated for each port, so a few objects could yield an item
/// that no agent can receive, and then no later one would arrive.
pub const TARGETS_MAX_BYTES: usize = 16 << 20;
/// Size that is counted for one port of one target, in bytes: nodes keep an entry for it in their kernel.
pub const TARGET_PORT_BYTES: usize = 64;
