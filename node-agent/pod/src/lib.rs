//! Pod machine: decides on the next operation of a pod from its wanted and observed state.
//!
//! [`machine::plan`] is called after every change of a pod. It returns at most one operation, the pod's status, the
//! journal to save before the operation, and the time of the next call without a change. It is pure: no clock, no I/O.
//!
//! The crate also has node admission, node-pressure eviction, and some I/O, such as the journal's files.

pub mod admission;
pub mod allocatable;
mod claims;
pub mod containers;
pub mod dns;
pub mod env;
pub mod env_file;
pub mod hosts;
pub mod journal;
pub mod machine;
pub mod pressure;
pub mod probe;
pub mod resize;
pub mod restart;
pub mod spec;
mod status;
#[cfg(test)]
mod tests;
pub mod user_namespace;
pub mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Now, Tick};
use trireme_proto::WITHHELD_ANNOTATION;
use trireme_proto::api::certificates::v1beta1::ClusterTrustBundle;
use trireme_proto::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, PodStatus, Secret};
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::api::node::v1::RuntimeClass;
use trireme_proto::api::resource::v1::ResourceClaim;
use trireme_proto::api::storage::v1::{CsiDriver, VolumeAttachment};
use trireme_runtime::{
    ContainerConfig, ContainerInfo, ContainerState, RuntimeFeatures, SandboxConfig, SandboxInfo, SandboxState,
};

use crate::journal::{EndedByNode, PodJournal};

/// Reason of a start that failed while the runtime created the container. The container can exist, but has not run.
pub const CREATE_CONTAINER_ERROR: &str = "CreateContainerError";

/// Wanted state of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Run it.
    Run,
    /// Stop it.
    End {
        /// Seconds between SIGTERM and SIGKILL, within the limit.
        grace_seconds: i64,
    },
}

/// Objects that pods name.
#[derive(Clone, Debug, Default)]
pub struct References {
    /// By namespace and name. These and the secrets are shared, because each change of the assignments copies the references.
    pub config_maps: BTreeMap<(String, String), Arc<ConfigMap>>,
    /// By namespace and name.
    pub secrets: BTreeMap<(String, String), Arc<Secret>>,
    /// Volumes that claims of the pods are bound to, by name.
    pub volumes: BTreeMap<String, PersistentVolume>,
    /// By name.
    pub runtime_classes: BTreeMap<String, RuntimeClass>,
    /// Claims of ephemeral volumes, and those whose volumes belong to storage drivers, by namespace and name.
    pub claims: BTreeMap<(String, String), PersistentVolumeClaim>,
    /// By name.
    pub drivers: BTreeMap<String, CsiDriver>,
    /// Attachments of volumes to this node, by name.
    pub attachments: BTreeMap<String, VolumeAttachment>,
    /// Claims to devices, by namespace and name.
    pub device_claims: BTreeMap<(String, String), ResourceClaim>,
    /// Certificates of authorities, by name.
    pub trust_bundles: BTreeMap<String, ClusterTrustBundle>,
}

impl References {
    /// Returns a ConfigMap, if it exists. Fails if the servers withhold its content.
    pub fn config_map(&self, namespace: &str, name: &str) -> Result<Option<&ConfigMap>, env::ConfigProblem> {
        let found = self.config_maps.get(&(namespace.to_owned(), name.to_owned()));
        require_content(found.and_then(|map| map.metadata.as_ref()))?;
        Ok(found.map(Arc::as_ref))
    }

    /// Returns a Secret, if it exists. Fails if the servers withhold its content.
    pub fn secret(&self, namespace: &str, name: &str) -> Result<Option<&Secret>, env::ConfigProblem> {
        let found = self.secrets.get(&(namespace.to_owned(), name.to_owned()));
        require_content(found.and_then(|secret| secret.metadata.as_ref()))?;
        Ok(found.map(Arc::as_ref))
    }
}

fn require_content(meta: Option<&ObjectMeta>) -> Result<(), env::ConfigProblem> {
    match meta.and_then(|meta| meta.annotations.get(WITHHELD_ANNOTATION)) {
        Some(reason) => Err(env::ConfigProblem(reason.clone())),
        None => Ok(()),
    }
}

/// Facts about the node that pods can use.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    /// Node name.
    pub name: String,
    /// IP addresses of the node.
    pub addresses: Vec<IpAddr>,
    /// Memory of the machine.
    pub memory_bytes: i64,
    /// Scheme of container ids, such as `containerd`.
    pub runtime_name: String,
    /// Paths in the agent's data directory.
    pub layout: trireme_node_base::paths::Layout,
    /// Amounts that pods can request.
    pub allocatable: trireme_node_base::resources::Amounts,
    /// Names of the pods' control groups.
    pub groups: trireme_node_base::cgroups::GroupNames,
    /// Labels that the machine itself decides.
    pub labels: BTreeMap<String, String>,
    /// Optional features of the runtime.
    pub features: RuntimeFeatures,
    /// Host ids for pods with users of their own.
    pub user_ids: Range<u32>,
    /// Kernel settings that pods may change beside the safe ones.
    pub unsafe_sysctls: Vec<String>,
    /// Containers that name no seccomp profile get `RuntimeDefault` (KEP-2413).
    pub seccomp_default: bool,
}

impl NodeFacts {
    /// Returns the addresses of a pod: `own`, or the node's if the pod uses the host's network.
    pub fn addresses_of<'a>(&'a self, pod: &Pod, own: &'a [IpAddr]) -> &'a [IpAddr] {
        if trireme_node_base::pod_spec::spec_of(pod).host_network {
            &self.addresses
        } else {
            own
        }
    }

    /// Returns true if containers see mounts of the agent. The runtime of the tests has no containers.
    pub fn mounts_volumes(&self) -> bool {
        self.isolates_files() && self.runtime_name != "fake"
    }

    /// Returns true if containers have their own file system.
    pub fn isolates_files(&self) -> bool {
        self.runtime_name != "process"
    }
}

/// Known state of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageObservation {
    /// Present.
    Present,
    /// The last pull failed.
    Failed(Failure),
}

/// Known state of a pod's volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum VolumeObservation {
    /// Not prepared since the agent started.
    #[default]
    Unprepared,
    /// Match the objects.
    Ready,
    /// The last attempt failed.
    Failed(Failure),
}

/// A failed operation that is retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Reason in one word.
    pub reason: &'static str,
    /// Error message.
    pub message: String,
    /// Number of consecutive failures.
    pub count: u32,
    /// Earliest time of the next attempt.
    pub retry_at: Tick,
}

/// Observed state of a pod.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The pod's sandboxes in the runtime.
    pub sandboxes: Vec<SandboxInfo>,
    /// The pod's containers in the runtime.
    pub containers: Vec<ContainerInfo>,
    /// State that survives a restart of the agent.
    pub journal: PodJournal,
    /// State of the pod's images, by image reference.
    pub images: BTreeMap<String, ImageObservation>,
    /// State of the pod's volumes.
    pub volumes: VolumeObservation,
    /// Reason for which the pod must not start yet, such as a claim that another pod holds.
    pub hold: Option<String>,
    /// Id of a sandbox whose address is outside the node's ranges.
    pub stranded_sandbox: Option<String>,
    /// Last operation of each container, if it failed. The pod itself has an empty key.
    pub failures: BTreeMap<String, Failure>,
    /// Probe results by container id.
    pub probes: BTreeMap<String, probe::Verdict>,
    /// The node has decided to end the pod.
    pub ended_by_node: Option<EndedByNode>,
    /// Disk space is short, so what ended containers have left is removed.
    pub reclaims_space: bool,
    /// The node has many finished pods, so this one gives up its sandbox and containers. Its status and logs stay.
    pub drops_sandbox: bool,
    /// The node has not granted the resources that the object asks for.
    pub resize_refused: Option<resize::ResizeRefusal>,
    /// Parts of the pod on which an operation runs.
    pub busy: BTreeSet<Scope>,
    /// Previous status, for the times of its conditions.
    pub last_status: Option<PodStatus>,
}

impl Observed {
    /// Returns true while an operation may be starting a container that the runtime's list does not show as running yet.
    pub(crate) fn is_starting(&self) -> bool {
        self.busy.iter().any(|scope| matches!(scope, Scope::Container(_)))
    }

    /// Returns true if a container runs, or can still begin to run. The runtime may finish a start that was aborted, until the
    /// sandbox is stopped.
    pub(crate) fn could_run(&self) -> bool {
        let is_ready = |id: &str| {
            let mut sandboxes = self.sandboxes.iter();
            sandboxes.any(|sandbox| sandbox.id == id && sandbox.state == SandboxState::Ready)
        };
        let could_run = |info: &ContainerInfo| {
            trireme_runtime::may_run(info) || (info.state == ContainerState::Created && is_ready(&info.sandbox_id))
        };
        self.is_starting() || self.containers.iter().any(could_run)
    }
}

/// Input of the pod machine.
pub struct Input<'a> {
    /// Identity of the pod.
    pub identity: &'a PodIdentity,
    /// The object, or `None` if only the runtime or the journal knows the pod.
    pub pod: Option<&'a Pod>,
    /// Desired state.
    pub goal: Goal,
    /// Objects that the pod references, such as Secrets.
    pub references: &'a References,
    /// Properties of the pod's node.
    pub node: &'a NodeFacts,
    /// Observed state.
    pub observed: &'a Observed,
    /// Current time.
    pub now: Now,
}

/// Part of a pod that an operation works on. Operations on different containers and images run at the same time, so that a slow
/// one does not hold up the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The whole pod. Nothing else runs meanwhile.
    Pod,
    /// The volumes. Nothing else begins meanwhile.
    Volumes,
    /// CPU and memory of running containers.
    Resources,
    /// The named image.
    Image(String),
    /// The named container.
    Container(String),
}

/// An operation on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Create or update the pod's volumes.
    PrepareVolumes,
    /// Create a sandbox.
    RunSandbox(Box<SandboxConfig>),
    /// Pull an image if needed.
    EnsureImage {
        /// Image reference.
        image: String,
        /// Image pull policy.
        policy: PullPolicy,
    },
    /// Create and start a container.
    RunContainer {
        /// Sandbox id in the runtime.
        sandbox_id: String,
        /// Configuration of that sandbox.
        sandbox: Box<SandboxConfig>,
        /// Configuration of the new container.
        container: Box<ContainerConfig>,
    },
    /// Start a container that an earlier agent created but did not start. For one that runs already, only run its postStart hook.
    StartContainer {
        /// Container id in the runtime.
        container_id: String,
        /// True if the container is already running.
        is_running: bool,
    },
    /// Stop containers in parallel.
    StopContainers {
        /// Container ids in the runtime.
        container_ids: Vec<String>,
        /// Grace period before the containers are killed.
        grace: Duration,
    },
    /// Change CPU and memory of running containers.
    Resize(Vec<resize::Resized>),
    /// Release a sandbox's network.
    StopSandbox {
        /// Sandbox id in the runtime.
        sandbox_id: String,
    },
    /// Remove an ended container and its log.
    RemoveContainer {
        /// Container id in the runtime.
        container_id: String,
        /// Container name.
        name: String,
        /// Number of the container's run (CRI `attempt`).
        attempt: u32,
    },
    /// Remove a stopped sandbox.
    RemoveSandbox {
        /// Sandbox id in the runtime.
        sandbox_id: String,
    },
    /// Unmount the volumes of a finished pod, so that other nodes can have those of storage drivers, and other pods its memory and
    /// the disk space of its emptyDir volumes.
    ReleaseVolumes,
    /// Remove the pod's volumes and logs.
    RemoveData,
}

impl Operation {
    /// Returns the name for log entries.
    pub fn name(&self) -> &'static str {
        match self {
            Self::PrepareVolumes => "prepare_volumes",
            Self::RunSandbox(_) => "run_sandbox",
            Self::EnsureImage { .. } => "ensure_image",
            Self::RunContainer { .. } => "run_container",
            Self::StartContainer { .. } => "start_container",
            Self::StopContainers { .. } => "stop_containers",
            Self::Resize(_) => "resize",
            Self::StopSandbox { .. } => "stop_sandbox",
            Self::RemoveContainer { .. } => "remove_container",
            Self::RemoveSandbox { .. } => "remove_sandbox",
            Self::ReleaseVolumes => "release_volumes",
            Self::RemoveData => "remove_data",
        }
    }

    /// Returns the name by which a kubelet counts the operation. `None` for those without the runtime.
    pub fn name_of_kubelet(&self) -> Option<&'static str> {
        Some(match self {
            Self::RunSandbox(_) => "run_podsandbox",
            Self::RunContainer { .. } => "create_container",
            Self::StartContainer { .. } => "start_container",
            Self::StopContainers { .. } => "stop_container",
            Self::Resize(_) => "update_container",
            Self::StopSandbox { .. } => "stop_podsandbox",
            Self::RemoveContainer { .. } => "remove_container",
            Self::RemoveSandbox { .. } => "remove_podsandbox",
            // It does not always pull, so the pull is counted where it happens.
            Self::EnsureImage { .. } => return None,
            Self::PrepareVolumes | Self::ReleaseVolumes | Self::RemoveData => return None,
        })
    }

    /// Returns true if the runtime may list other sandboxes or containers afterwards.
    pub fn changes_inventory(&self) -> bool {
        match self {
            Self::RunSandbox(_)
            | Self::RunContainer { .. }
            | Self::StartContainer { .. }
            | Self::StopContainers { .. }
            | Self::Resize(_)
            | Self::StopSandbox { .. }
            | Self::RemoveContainer { .. }
            | Self::RemoveSandbox { .. }
            | Self::RemoveData => true,
            Self::PrepareVolumes | Self::EnsureImage { .. } | Self::ReleaseVolumes => false,
        }
    }

    /// True for what ends or removes, and makes nothing.
    pub fn is_ending(&self) -> bool {
        match self {
            Self::StopContainers { .. }
            | Self::StopSandbox { .. }
            | Self::RemoveContainer { .. }
            | Self::RemoveSandbox { .. }
            | Self::ReleaseVolumes
            | Self::RemoveData => true,
            Self::PrepareVolumes
            | Self::Resize(_)
            | Self::RunSandbox(_)
            | Self::EnsureImage { .. }
            | Self::RunContainer { .. }
            | Self::StartContainer { .. } => false,
        }
    }
}

/// Image pull policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// Before each start.
    Always,
    /// If it is missing.
    IfNotPresent,
    /// Never.
    Never,
}

/// Decision of the pod machine.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Next operation.
    pub operation: Option<Operation>,
    /// Journal to save before the operation, if it has changed.
    pub journal: PodJournal,
    /// Status to report, or `None` if the object is unknown.
    pub status: Option<PodStatus>,
    /// Nothing is left of the pod on this node.
    pub gone: bool,
    /// Time of the next call if nothing changes.
    pub wake_at: Option<Tick>,
}
