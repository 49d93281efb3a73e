//! The [`Runtime`] trait, which runs containers, its types, and its implementations: CRI, process and fake.
//!
//! A runtime executes calls and lists its containers; it makes no decisions. Everything it creates has labels with the
//! pod, the container and the attempt, so that a new agent finds the containers of an earlier one. All implementations
//! pass the same conformance suite (`node-agent/tests/runtime.rs`).

pub mod cni;
pub mod containerd;
pub mod cri;
pub mod daemon;
pub mod disk_usage;
mod durable;
pub mod fake;
mod leftovers;
pub mod pod_cidr;
pub mod process;
mod stream;
mod sync_marker;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
pub use stream::{Frame, StreamEnds, StreamRun, StreamTo, carry};
use trireme_image::{ImageInfo, RegistryCredentials};
use trireme_node_base::cgroups::GroupDriver;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::Moment;
use trireme_proto::api::core::v1::LinuxContainerUser;

/// Label: the pod's name.
pub(crate) const LABEL_POD_NAME: &str = "io.kubernetes.pod.name";
/// Label: the pod's namespace.
pub(crate) const LABEL_POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
/// Label: the pod's uid.
pub(crate) const LABEL_POD_UID: &str = "io.kubernetes.pod.uid";
/// Label: the container's name.
pub(crate) const LABEL_CONTAINER_NAME: &str = "io.kubernetes.container.name";
/// Label: the node of the agent that created this, so that two agents can share one runtime.
pub(crate) const LABEL_NODE: &str = "trireme.io/node";

/// DNS configuration of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsConfig {
    /// Add the other settings to the host's. The agent merges both and clears this flag before it creates a sandbox.
    pub extends_host: bool,
    /// The cluster's name servers take the place of the host's, if the node has them.
    pub prefers_cluster: bool,
    /// Addresses of name servers.
    pub servers: Vec<String>,
    /// Search domains.
    pub searches: Vec<String>,
    /// Resolver options.
    pub options: Vec<String>,
}

/// A host port that is forwarded to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortMapping {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// Port in the pod.
    pub container_port: u16,
    /// Port on the host.
    pub host_port: u16,
    /// Host address; empty for all.
    pub host_ip: String,
}

/// Configuration of a sandbox: the namespaces that a pod's containers share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxConfig {
    /// Pod that it belongs to.
    pub pod: PodIdentity,
    /// Number of the pod's sandbox, from 0.
    pub attempt: u32,
    /// Host name inside.
    pub hostname: String,
    /// Use the host's network namespace.
    pub host_network: bool,
    /// Use the host's process ids.
    pub host_pid: bool,
    /// Use the host's inter-process communication.
    pub host_ipc: bool,
    /// Containers of the pod see each other's processes.
    pub shared_pid: bool,
    /// Any container of the pod is privileged.
    pub privileged: bool,
    /// Directory of the containers' log files.
    pub log_directory: PathBuf,
    /// Name resolution.
    pub dns: DnsConfig,
    /// Host ports.
    pub ports: Vec<PortMapping>,
    /// The pod's annotations. Network plugins and runtimes with virtual machines read some.
    pub annotations: BTreeMap<String, String>,
    /// Kernel settings.
    pub sysctls: BTreeMap<String, String>,
    /// Control group of the pod, for runtimes that have some. If it is empty, containers are in the agent's.
    pub cgroup_parent: String,
    /// The runtime's configuration for the pod's runtime class; empty for the default.
    pub runtime_handler: String,
    /// Host id of the pod's root. Its other users follow. `None` if the pod has the host's users.
    pub user_ids: Option<u32>,
}

/// A file or directory of the host inside a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// Name of the volume.
    pub volume: String,
    /// Path in the container.
    pub container_path: String,
    /// Path on the host.
    pub host_path: PathBuf,
    /// Path below `host_path` that is not resolved yet. Empty when it is passed to a runtime.
    pub sub_path: PathBuf,
    /// Mount read-only.
    pub read_only: bool,
    /// Mounts below it are read-only, too.
    pub recursive_read_only: bool,
    /// Direction in which later mounts below it are seen.
    pub propagation: Propagation,
}

/// A device file of the host in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Device {
    /// Path in the container.
    pub container_path: String,
    /// Path on the host.
    pub host_path: PathBuf,
    /// Any of `r` (read), `w` (write) and `m` (make device files).
    pub permissions: String,
}

/// Direction in which mounts below a volume are seen after a container was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Neither side sees those of the other.
    #[default]
    None,
    /// The container sees those of the host.
    HostToContainer,
    /// Both see them.
    Bidirectional,
}

/// Resource limits of a container. Zero means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// CPU share under contention, in thousandths of one processor.
    pub cpu_request_millis: i64,
    /// CPU limit, in thousandths of one processor.
    pub cpu_limit_millis: i64,
    /// Memory limit, in bytes.
    pub memory_limit_bytes: i64,
    /// OOM score adjustment (-1000 to 1000).
    pub oom_score_adjustment: i64,
}

/// Security settings of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// All of the host's devices and capabilities.
    pub privileged: bool,
    /// The root file system cannot be written.
    pub read_only_root: bool,
    /// User id; the image's own if unset.
    pub run_as_user: Option<i64>,
    /// Name of the user in the image, instead of an id; may be empty.
    pub run_as_user_name: String,
    /// The user must not be root.
    pub run_as_non_root: bool,
    /// Group id; the image's own if unset.
    pub run_as_group: Option<i64>,
    /// Further group ids.
    pub supplemental_groups: Vec<i64>,
    /// The groups of the image's user do not count.
    pub strict_groups: bool,
    /// All files of `/proc` are visible, and can be written as far as the user may.
    pub unmasked_proc: bool,
    /// Programs cannot gain privileges.
    pub no_new_privileges: bool,
    /// Seccomp profile.
    pub seccomp: SecurityProfile,
    /// AppArmor's profile; without one the runtime's own applies where the host has AppArmor.
    pub app_armor: Option<SecurityProfile>,
    /// Capabilities added to the default set.
    pub capabilities_add: Vec<String>,
    /// Capabilities taken from the default set.
    pub capabilities_drop: Vec<String>,
}

/// Termination message file of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TerminationMessage {
    /// Path in the container.
    pub container_path: String,
    /// Path on the host.
    pub host_path: PathBuf,
    /// After a failure, use the end of the log instead of an empty message.
    pub from_log: bool,
}

/// Seccomp or AppArmor profile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SecurityProfile {
    /// No profile.
    #[default]
    Unconfined,
    /// Default profile of the runtime.
    RuntimeDefault,
    /// Profile of the host: a file for seccomp, the name of a loaded profile for AppArmor.
    Localhost(PathBuf),
}

/// Configuration of a container with all references resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerConfig {
    /// The container's name in the pod.
    pub name: String,
    /// Number of the run, from 0. Equals the restart count.
    pub attempt: u32,
    /// The image's name.
    pub image: String,
    /// Id of the image that the agent has checked. A CRI runtime runs this one, even if a pull has moved the name since.
    pub image_id: Option<String>,
    /// Replaces the image's entry point unless empty.
    pub command: Vec<String>,
    /// Replaces the image's arguments unless empty.
    pub args: Vec<String>,
    /// Replaces the image's working directory unless empty.
    pub working_dir: String,
    /// Environment, in order; later entries win.
    pub env: Vec<(String, String)>,
    /// Volumes.
    pub mounts: Vec<Mount>,
    /// Device files. Plain processes have all devices of their user anyway.
    pub devices: Vec<Device>,
    /// Devices that the runtime knows by name (CDI).
    pub cdi_devices: Vec<String>,
    /// Annotations for the runtime.
    pub annotations: BTreeMap<String, String>,
    /// Termination message file, for runtimes with isolated file systems.
    pub termination_message: Option<TerminationMessage>,
    /// Resource limits.
    pub resources: Resources,
    /// Security settings.
    pub security: Security,
    /// Allocate a terminal.
    pub tty: bool,
    /// Keep standard input open.
    pub stdin: bool,
    /// Close it when the first client has gone.
    pub stdin_once: bool,
    /// Id of the container whose processes this one sees; unset for its own.
    pub process_target: Option<String>,
}

/// State of a sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SandboxState {
    /// Can run containers.
    Ready,
    /// Stopped or failed.
    NotReady,
}

/// A sandbox in the runtime's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxInfo {
    /// The runtime's id.
    pub id: String,
    /// Pod that it belongs to.
    pub pod: PodIdentity,
    /// See [`SandboxConfig::attempt`].
    pub attempt: u32,
    /// State.
    pub state: SandboxState,
    /// Creation time.
    pub created_at: Moment,
    /// Addresses. Empty with the host's network, and when the sandbox and all its containers have ended.
    pub addresses: Vec<IpAddr>,
}

/// State of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// Created but not started.
    Created,
    /// Started.
    Running,
    /// Ended.
    Exited,
    /// The runtime has not described the container. A later list may do so.
    Unknown,
    /// The runtime reports that it does not know the state. The container may run, and only a stop ends this state.
    Lost,
}

/// A container in the runtime's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerInfo {
    /// The runtime's id, without a scheme.
    pub id: String,
    /// Id of its sandbox.
    pub sandbox_id: String,
    /// Pod that it belongs to.
    pub pod: PodIdentity,
    /// The container's name in the pod.
    pub name: String,
    /// See [`ContainerConfig::attempt`].
    pub attempt: u32,
    /// State.
    pub state: ContainerState,
    /// Name of the image as requested.
    pub image: String,
    /// The image's content id.
    pub image_id: String,
    /// User of its first process, if the runtime reports it.
    pub user: Option<LinuxContainerUser>,
    /// Creation time.
    pub created_at: Moment,
    /// Start time; unset before.
    pub started_at: Moment,
    /// End time; unset before.
    pub finished_at: Moment,
    /// Exit code; 128 + n after signal n.
    pub exit_code: i32,
    /// Reason for its end in one word, such as `Completed`, `Error`, `OOMKilled`.
    pub reason: String,
    /// Message about its end.
    pub message: String,
}

/// All sandboxes and containers of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Sandboxes, in no particular order.
    pub sandboxes: Vec<SandboxInfo>,
    /// Containers, in no particular order.
    pub containers: Vec<ContainerInfo>,
}

/// Space that files take on a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Size of all blocks.
    pub bytes: u64,
    /// Number of files and directories.
    pub inodes: u64,
}

impl DiskUse {
    /// Returns the sum of both.
    pub fn plus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            inodes: self.inodes.saturating_add(other.inodes),
        }
    }
}

/// Parts of an image's configuration that a list of images lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageDetails {
    /// Size of its own variables and command as JSON, in bytes.
    pub words_bytes: usize,
    /// `user[:group]`; empty if it is unset or unknown.
    pub user: String,
}

/// Result of a command in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecOutcome {
    /// Exit code.
    pub exit_code: i32,
    /// Standard output and error, up to a limit.
    pub output: Vec<u8>,
}

/// Name and version of a runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeVersion {
    /// Such as `containerd`; also the scheme of container ids.
    pub name: String,
    /// Its version.
    pub version: String,
}

impl RuntimeVersion {
    /// Returns true for a containerd without a fix. `fixed` has the first version with it of each branch. An unreadable version
    /// counts as old.
    fn lacks_containerd_fix(&self, fixed: &[[u32; 3]]) -> bool {
        let parts = self
            .version
            .trim_start_matches('v')
            .split(|c: char| !c.is_ascii_digit());
        let numbers: Vec<u32> = parts.take(3).map_while(|part| part.parse().ok()).collect();
        let own = <[u32; 3]>::try_from(numbers).unwrap_or_default();
        let of_branch = fixed.iter().find(|first| first[..2] == own[..2]);
        self.name == "containerd" && of_branch.or(fixed.iter().max()).is_some_and(|first| own < *first)
    }
}

/// Optional features of a runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuntimeFeatures {
    /// Those of each handler. The default one has an empty name.
    pub handlers: BTreeMap<String, HandlerFeatures>,
    /// Containers can have exactly the supplemental groups that a pod names, without those of the image.
    pub strict_groups: bool,
}

/// Features of a runtime handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandlerFeatures {
    /// Mounts can be read-only with everything that is mounted below them.
    pub recursive_read_only: bool,
    /// Users of a pod can have other ids on the host.
    pub user_namespaces: bool,
}

/// Error of a runtime call.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The runtime does not respond.
    #[error("the container runtime is not reachable: {message}")]
    Unreachable {
        /// Error message.
        message: String,
    },
    /// The image, sandbox or container does not exist.
    #[error("{what} does not exist")]
    NotFound {
        /// Requested item.
        what: String,
    },
    /// An image pull failed.
    #[error("cannot pull image {image:?}: {message}")]
    Pull {
        /// The image's name.
        image: String,
        /// Error message.
        message: String,
    },
    /// The operation did not end in time.
    #[error("{operation} took too long: {message}")]
    TimedOut {
        /// Operation that was cut off.
        operation: &'static str,
        /// Error message.
        message: String,
    },
    /// The runtime refused the call, or failed.
    #[error("{operation} failed: {message}")]
    Failed {
        /// Operation that failed.
        operation: &'static str,
        /// Error message.
        message: String,
    },
    /// A file operation of the runtime failed.
    #[error("{operation} failed")]
    Io {
        /// Operation that failed.
        operation: &'static str,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// An image archive is invalid.
    #[error("cannot import the image archive")]
    Image(#[from] trireme_image::ImageError),
}

impl RuntimeError {
    /// Formats the error with all causes in one line, for statuses and logs.
    pub fn one_line(&self) -> String {
        trireme_node_base::message::error_chain(self)
    }
}

/// Returns about the size of a text in Go's JSON, in which a runtime keeps and copies it.
pub fn json_bytes(text: &str) -> usize {
    let sizes = text.chars().map(|letter| match letter {
        '"' | '\\' | '\n' | '\r' | '\t' => 2,
        _ if letter.is_control() || matches!(letter, '<' | '>' | '&' | '\u{2028}' | '\u{2029}') => 6,
        _ => letter.len_utf8(),
    });
    sizes.sum::<usize>() + 2
}

fn not_offered(operation: &'static str) -> RuntimeError {
    RuntimeError::Failed {
        operation,
        message: "the node's container runtime does not offer it".to_owned(),
    }
}

/// Runs containers on this machine.
///
/// Stopping or removing an item that does not exist succeeds, so every call can be repeated.
#[async_trait]
pub trait Runtime: Send + Sync + 'static {
    /// Returns name and version.
    async fn version(&self) -> Result<RuntimeVersion, RuntimeError>;
    /// Succeeds if the runtime can run pods.
    async fn check_ready(&self) -> Result<(), RuntimeError>;
    /// Returns the program that manages the control groups of the runtime's containers.
    async fn group_driver(&self) -> Result<GroupDriver, RuntimeError> {
        Ok(GroupDriver::Cgroupfs)
    }
    /// Returns the optional features.
    async fn features(&self) -> Result<RuntimeFeatures, RuntimeError> {
        Ok(RuntimeFeatures::default())
    }
    /// Lists all sandboxes and containers with this node's label.
    async fn inventory(&self) -> Result<Inventory, RuntimeError>;

    /// Creates a sandbox and its network. Returns its id.
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String, RuntimeError>;
    /// Stops all containers of a sandbox and releases its network.
    async fn stop_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError>;
    /// Removes a sandbox and its containers.
    async fn remove_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError>;

    /// Finds an image by name.
    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError>;
    /// Reads an image's configuration. A runtime that runs plain processes need not tell it.
    async fn image_details(&self, _image: &str) -> Result<ImageDetails, RuntimeError> {
        Ok(ImageDetails::default())
    }
    /// Pulls an image, with the given credentials if there are any.
    async fn pull_image(&self, image: &str, credentials: Option<&RegistryCredentials>) -> Result<(), RuntimeError>;
    /// Returns a directory on the file system of the images.
    async fn image_directory(&self) -> Result<Option<PathBuf>, RuntimeError> {
        Ok(None)
    }
    /// Returns the size of the changes that each container has made to its image's files, by container id.
    async fn writable_layers(&self) -> Result<BTreeMap<String, DiskUse>, RuntimeError> {
        Ok(BTreeMap::new())
    }
    /// Returns the time until [`Self::writable_layers`] shows a change.
    fn layer_size_delay(&self) -> Duration {
        Duration::ZERO
    }
    /// Returns the bytes received of each layer that is being pulled, for all images. Empty if the runtime does not tell.
    async fn downloads(&self) -> Vec<u64> {
        Vec::new()
    }
    /// Imports an image archive (OCI layout in a tar file). Returns the names of its images.
    async fn import_image(&self, archive: &Path) -> Result<Vec<String>, RuntimeError>;

    /// Lists all images.
    async fn images(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        Err(not_offered("listing images"))
    }
    /// Removes an image with all its names.
    async fn remove_image(&self, _image: &str) -> Result<(), RuntimeError> {
        Err(not_offered("removing an image"))
    }
    /// Writes an image to an archive.
    async fn export_image(&self, _image: &str, _archive: &Path) -> Result<(), RuntimeError> {
        Err(not_offered("exporting an image"))
    }

    /// Shows the files of an image at `place`, whose parent directory exists. They cannot be written, except by plain processes.
    async fn mount_image(&self, _image: &str, _place: &Path) -> Result<(), RuntimeError> {
        Err(not_offered("mounting an image as a volume"))
    }
    /// Gives up what the runtime keeps for an image at `place`.
    async fn release_image(&self, _place: &Path) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Creates a container and returns its id. `sandbox` is the configuration of its sandbox.
    async fn create_container(
        &self,
        sandbox_id: &str,
        sandbox: &SandboxConfig,
        config: &ContainerConfig,
    ) -> Result<String, RuntimeError>;
    /// Starts a container. If it cannot be started, it is listed as exited.
    async fn start_container(&self, container_id: &str) -> Result<(), RuntimeError>;
    /// Changes the resources of a running container.
    async fn update_container(&self, _container_id: &str, _resources: &Resources) -> Result<(), RuntimeError> {
        Err(not_offered("changing the resources of a container"))
    }
    /// Stops a container, and kills it after `grace`. Returns when it has ended.
    async fn stop_container(&self, container_id: &str, grace: Duration) -> Result<(), RuntimeError>;
    /// Removes a container. Kills it if it is running.
    async fn remove_container(&self, container_id: &str) -> Result<(), RuntimeError>;
    /// Returns the id of a running container's first process. `None` if the runtime names none.
    async fn main_process(&self, container_id: &str) -> Result<Option<i32>, RuntimeError>;
    /// Returns true if a started container has ended or is gone.
    async fn has_ended(&self, container_id: &str) -> Result<bool, RuntimeError> {
        let containers = self.inventory().await?.containers;
        let found = containers.iter().find(|info| info.id == container_id);
        Ok(found.is_none_or(|info| info.state == ContainerState::Exited))
    }
    /// Runs a command in a running container. It can go on after `timeout`, until the container ends.
    async fn exec(
        &self,
        container_id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutcome, RuntimeError>;
    /// Runs the command of a probe. Returns `None` after `timeout`. Time in which the command waits for its turn does not count.
    async fn probe(
        &self,
        container_id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Option<Result<ExecOutcome, RuntimeError>> {
        let run = self.exec(container_id, command, timeout);
        tokio::time::timeout(timeout, run).await.ok()
    }
    /// Opens a stream between a user and a running container, or a port of a pod.
    async fn open_stream(&self, to: &StreamTo, ends: StreamEnds) -> Result<StreamRun, RuntimeError>;
    /// Opens a new log file after a rotation. A runtime that rotates logs itself does nothing.
    async fn reopen_log(&self, container_id: &str) -> Result<(), RuntimeError>;
}

/// Returns true if a container runs, or if the runtime does not know.
pub fn may_run(container: &ContainerInfo) -> bool {
    match container.state {
        ContainerState::Running | ContainerState::Unknown | ContainerState::Lost => true,
        ContainerState::Created | ContainerState::Exited => false,
    }
}
