//! Pod machine: decides on the next operation of a pod from its wanted and observed state.
//!
//! [`machine::plan`] is called after every change of a pod. It returns at most one operation, the pod's status, the
//! journal to save before the operation, and the time of the next call without a change. It is pure: no clock, no I/O.

mod claims;
pub(crate) mod containers;
pub(crate) mod dns;
pub(crate) mod env;
pub(crate) mod env_file;
pub(crate) mod hosts;
pub(crate) mod machine;
pub(crate) mod probe;
pub(crate) mod resize;
pub(crate) mod resources;
pub(crate) mod restart;
pub(crate) mod service_env;
pub(crate) mod spec;
pub(crate) mod status;
#[cfg(test)]
mod tests;
pub(crate) mod user_namespace;

use crate::journal::{EndedByNode, PodJournal};
use crate::runtime::{
    ContainerConfig, ContainerInfo, ContainerState, PodIdentity, RuntimeFeatures, SandboxConfig, SandboxInfo,
    SandboxState,
};
use crate::time::{Now, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use trireme_proto::WITHHELD_ANNOTATION;
use trireme_proto::api::certificates::v1beta1::ClusterTrustBundle;
use trireme_proto::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, PodStatus, Secret};
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::api::node::v1::RuntimeClass;
use trireme_proto::api::resource::v1::ResourceClaim;
use trireme_proto::api::storage::v1::{CsiDriver, VolumeAttachment};

/// Reason of a start that failed while the runtime created the container. The container can exist, but has not run.
pub(crate) const CREATE_CONTAINER_ERROR: &str = "CreateContainerError";

/// Wanted state of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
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
pub(crate) struct References {
    /// By namespace and name. These and the secrets are shared, because each change of the assignments copies the references.
    pub(crate) config_maps: BTreeMap<(String, String), Arc<ConfigMap>>,
    /// By namespace and name.
    pub(crate) secrets: BTreeMap<(String, String), Arc<Secret>>,
    /// Volumes that claims of the pods are bound to, by name.
    pub(crate) volumes: BTreeMap<String, PersistentVolume>,
    /// By name.
    pub(crate) runtime_classes: BTreeMap<String, RuntimeClass>,
    /// Claims of ephemeral volumes, and those whose volumes belong to storage drivers, by namespace and name.
    pub(crate) claims: BTreeMap<(String, String), PersistentVolumeClaim>,
    /// By name.
    pub(crate) drivers: BTreeMap<String, CsiDriver>,
    /// Attachments of volumes to this node, by name.
    pub(crate) attachments: BTreeMap<String, VolumeAttachment>,
    /// Claims to devices, by namespace and name.
    pub(crate) device_claims: BTreeMap<(String, String), ResourceClaim>,
    /// Certificates of authorities, by name.
    pub(crate) trust_bundles: BTreeMap<String, ClusterTrustBundle>,
}

impl References {
    /// Returns a ConfigMap, if it exists. Fails if the servers withhold its content.
    pub(crate) fn config_map(&self, namespace: &str, name: &str) -> Result<Option<&ConfigMap>, env::ConfigProblem> {
        let found = self.config_maps.get(&(namespace.to_owned(), name.to_owned()));
        require_content(found.and_then(|map| map.metadata.as_ref()))?;
        Ok(found.map(Arc::as_ref))
    }

    /// Returns a Secret, if it exists. Fails if the servers withhold its content.
    pub(crate) fn secret(&self, namespace: &str, name: &str) -> Result<Option<&Secret>, env::ConfigProblem> {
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
pub(crate) struct NodeFacts {
    pub(crate) name: String,
    pub(crate) addresses: Vec<IpAddr>,
    /// Memory of the machine.
    pub(crate) memory_bytes: i64,
    /// Scheme of container ids, such as `containerd`.
    pub(crate) runtime_name: String,
    pub(crate) layout: crate::paths::Layout,
    /// Amounts that pods can request.
    pub(crate) allocatable: resources::Amounts,
    /// Names of the pods' control groups.
    pub(crate) groups: crate::cgroups::GroupNames,
    /// Labels that the machine itself decides.
    pub(crate) labels: BTreeMap<String, String>,
    /// Optional features of the runtime.
    pub(crate) features: RuntimeFeatures,
    /// Host ids for pods with users of their own.
    pub(crate) user_ids: Range<u32>,
    /// Kernel settings that pods may change beside the safe ones.
    pub(crate) unsafe_sysctls: Vec<String>,
    /// Containers that name no seccomp profile get `RuntimeDefault` (KEP-2413).
    pub(crate) seccomp_default: bool,
}

impl NodeFacts {
    /// Returns the addresses of a pod: `own`, or the node's if the pod uses the host's network.
    pub(crate) fn addresses_of<'a>(&'a self, pod: &Pod, own: &'a [IpAddr]) -> &'a [IpAddr] {
        if spec::spec_of(pod).host_network {
            &self.addresses
        } else {
            own
        }
    }

    /// Returns true if containers see mounts of the agent. The runtime of the tests has no containers.
    pub(crate) fn mounts_volumes(&self) -> bool {
        self.isolates_files() && self.runtime_name != "fake"
    }

    /// Returns true if containers have their own file system.
    pub(crate) fn isolates_files(&self) -> bool {
        self.runtime_name != "process"
    }
}

/// Known state of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ImageObservation {
    /// Present.
    Present,
    /// The last pull failed.
    Failed(Failure),
}

/// Known state of a pod's volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum VolumeObservation {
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
pub(crate) struct Failure {
    /// Reason in one word.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Number of consecutive failures.
    pub(crate) count: u32,
    pub(crate) retry_at: Tick,
}

/// Observed state of a pod.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    pub(crate) sandboxes: Vec<SandboxInfo>,
    pub(crate) containers: Vec<ContainerInfo>,
    pub(crate) journal: PodJournal,
    pub(crate) images: BTreeMap<String, ImageObservation>,
    pub(crate) volumes: VolumeObservation,
    /// Reason for which the pod must not start yet, such as a claim that another pod holds.
    pub(crate) hold: Option<String>,
    /// Id of a sandbox whose address is outside the node's ranges.
    pub(crate) stranded_sandbox: Option<String>,
    /// Last operation of each container, if it failed. The pod itself has an empty key.
    pub(crate) failures: BTreeMap<String, Failure>,
    /// Probe results by container id.
    pub(crate) probes: BTreeMap<String, probe::Verdict>,
    /// The node has decided to end the pod.
    pub(crate) ended_by_node: Option<EndedByNode>,
    /// Disk space is short, so what ended containers have left is removed.
    pub(crate) reclaims_space: bool,
    /// The node has many finished pods, so this one gives up its sandbox and containers. Its status and logs stay.
    pub(crate) drops_sandbox: bool,
    /// The node has not granted the resources that the object asks for.
    pub(crate) resize_refused: Option<resize::ResizeRefusal>,
    /// Parts of the pod on which an operation runs.
    pub(crate) busy: BTreeSet<Scope>,
    /// Previous status, for the times of its conditions.
    pub(crate) last_status: Option<PodStatus>,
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
            containers::may_run(info) || (info.state == ContainerState::Created && is_ready(&info.sandbox_id))
        };
        self.is_starting() || self.containers.iter().any(could_run)
    }
}

/// Input of the pod machine.
pub(crate) struct Input<'a> {
    pub(crate) identity: &'a PodIdentity,
    /// The object, or `None` if only the runtime or the journal knows the pod.
    pub(crate) pod: Option<&'a Pod>,
    pub(crate) goal: Goal,
    pub(crate) references: &'a References,
    pub(crate) node: &'a NodeFacts,
    pub(crate) observed: &'a Observed,
    pub(crate) now: Now,
}

/// Part of a pod that an operation works on. Operations on different containers and images run at the same time, so that a slow
/// one does not hold up the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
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
pub(crate) enum Operation {
    /// Create or update the pod's volumes.
    PrepareVolumes,
    /// Create a sandbox.
    RunSandbox(Box<SandboxConfig>),
    /// Pull an image if needed.
    EnsureImage { image: String, policy: PullPolicy },
    /// Create and start a container.
    RunContainer {
        sandbox_id: String,
        sandbox: Box<SandboxConfig>,
        container: Box<ContainerConfig>,
    },
    /// Start a container that an earlier agent created but did not start. For one that runs already, only run its postStart hook.
    StartContainer { container_id: String, is_running: bool },
    /// Stop containers in parallel.
    StopContainers {
        container_ids: Vec<String>,
        grace: Duration,
    },
    /// Change CPU and memory of running containers.
    Resize(Vec<resize::Resized>),
    /// Release a sandbox's network.
    StopSandbox { sandbox_id: String },
    /// Remove an ended container and its log.
    RemoveContainer {
        container_id: String,
        name: String,
        attempt: u32,
    },
    /// Remove a stopped sandbox.
    RemoveSandbox { sandbox_id: String },
    /// Unmount the volumes of a finished pod, so that other nodes can have those of storage drivers, and other pods its memory and
    /// the disk space of its emptyDir volumes.
    ReleaseVolumes,
    /// Remove the pod's volumes and logs.
    RemoveData,
}

impl Operation {
    /// Returns the name for log entries.
    pub(crate) fn name(&self) -> &'static str {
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
    pub(crate) fn name_of_kubelet(&self) -> Option<&'static str> {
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
    pub(crate) fn changes_inventory(&self) -> bool {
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
    pub(crate) fn is_ending(&self) -> bool {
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
pub(crate) enum PullPolicy {
    /// Before each start.
    Always,
    /// If it is missing.
    IfNotPresent,
    /// Never.
    Never,
}

/// Decision of the pod machine.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// Next operation.
    pub(crate) operation: Option<Operation>,
    /// Journal to save before the operation, if it has changed.
    pub(crate) journal: PodJournal,
    /// Status to report, or `None` if the object is unknown.
    pub(crate) status: Option<PodStatus>,
    /// Nothing is left of the pod on this node.
    pub(crate) gone: bool,
    /// Time of the next call if nothing changes.
    pub(crate) wake_at: Option<Tick>,
}
