//! Runtime that uses the Container Runtime Interface (CRI) of containerd or CRI-O over its Unix socket.
//!
//! This file makes the calls, and `messages` converts. Details of ended containers are read once and cached, so that
//! listing a hundred pods takes two calls.

mod attaches;
mod command_room;
mod commands;
mod messages;
mod piped;
mod pulled;
mod slots;
pub(super) mod snapshots;
mod streaming;
mod termination;
mod user_files;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use commands::Commands;
use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use hyper_util::rt::TokioIo;
use slots::{Slot, Slots};
use tokio::net::UnixStream;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};
use trireme_image::{ImageInfo, ImageUser, RegistryCredentials};
use trireme_node_base::cgroups::GroupDriver;
use trireme_node_base::convert::quantity_value;
use trireme_node_base::limits;
use trireme_node_base::per_namespace::PerNamespace;
use trireme_node_base::resources::MILLI_PER_UNIT;
use trireme_proto::api::meta::v1::Quantity;
use trireme_proto::cri::tasks::tasks_client::TasksClient;
use trireme_proto::cri::v1 as cri;
use trireme_proto::cri::v1::image_service_client::ImageServiceClient;
use trireme_proto::cri::v1::runtime_service_client::RuntimeServiceClient;
use user_files::UserFiles;

use super::sync_marker::SyncMarker;
use super::{
    ContainerConfig, ContainerInfo, DiskUse, ExecOutcome, Inventory, LABEL_NODE, LABEL_POD_NAMESPACE, Resources,
    Runtime, RuntimeError, RuntimeFeatures, RuntimeVersion, SandboxConfig, SandboxInfo, SandboxState, StreamEnds,
    StreamRun, StreamTo, durable, leftovers,
};
use crate::may_run;

/// containerd's namespace of CRI containers.
const CONTAINERD_NAMESPACE: &str = "k8s.io";

/// Label that makes containerd keep a snapshot.
const KEEP_LABEL: &str = "containerd.io/gc.root=trireme";

/// Part of containerd's error for a name that another container has.
const RESERVED: &str = "is reserved for \"";
/// Maximum number of names that are tried for one container.
const NAMES_MAX: u32 = 8;

/// Parts of the errors for a response that is too large: the runtime's, and this client's.
const TOO_LARGE: [&str; 2] = ["message larger than max", "message length too large"];

/// Client of a CRI runtime.
pub struct CriRuntime {
    socket: PathBuf,
    node: String,
    runtime: RuntimeServiceClient<Channel>,
    images: ImageServiceClient<Channel>,
    tasks: TasksClient<Channel>,
    /// Directory for the FIFOs of commands that are starting.
    fifos: PathBuf,
    /// Details by container and sandbox id. Only unchangeable ones are cached.
    known: Mutex<Known>,
    commands: Commands,
    /// Slots for commands whose output the runtime buffers.
    buffered: Slots,
    /// Slots for attaches, with a runtime that does not free them.
    attached: Slots,
    /// Slots for verbose statuses of containers.
    described: Slots,
    /// Bytes that are left for the commands of users.
    command_room: PerNamespace<tokio::sync::Semaphore>,
    user_files: Arc<UserFiles>,
    allows_unchecked_images: bool,
    /// `None` for a runtime that the agent has not started: its layers can belong to other programs.
    own: Option<OwnContainerd>,
}

/// Files of a containerd that the agent has started.
struct OwnContainerd {
    marker: Arc<SyncMarker>,
    /// Directory of containerd's bundles.
    bundles: PathBuf,
}

#[derive(Default)]
struct Known {
    containers: BTreeMap<String, (i32, cri::ContainerStatus)>,
    /// Sizes of the verbose statuses of containers.
    description_bytes: BTreeMap<String, usize>,
    /// Addresses of sandboxes.
    sandboxes: BTreeMap<String, Vec<IpAddr>>,
    /// Items whose status the runtime could not provide, with the time of the next attempt.
    unanswered: BTreeMap<String, Instant>,
}

/// Response to a request for the details of one listed item.
enum Details<T> {
    Found(T),
    /// The item was removed after it was listed.
    Removed,
    /// The runtime failed for this item. It is listed without details.
    Unanswered,
}

impl std::fmt::Debug for CriRuntime {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("CriRuntime")
            .field("socket", &self.socket)
            .finish_non_exhaustive()
    }
}

impl CriRuntime {
    /// Creates a client of the runtime at `socket`. It sees only items with the label of `node`. It connects when first
    /// used, and again after the runtime was restarted. The runtime must see the directory `fifos` at the same path.
    /// Images are mounted below `checks` before their first use.
    #[must_use]
    pub fn new(socket: &Path, node: &str, fifos: PathBuf, checks: PathBuf) -> Self {
        let path = socket.to_owned();
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        // The connector uses the socket and ignores this address.
        let channel = Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector);
        Self {
            socket: socket.to_owned(),
            node: node.to_owned(),
            runtime: RuntimeServiceClient::new(channel.clone())
                .max_decoding_message_size(limits::RUNTIME_ANSWER_MAX_BYTES),
            tasks: TasksClient::new(channel.clone()),
            images: ImageServiceClient::new(channel).max_decoding_message_size(limits::RUNTIME_ANSWER_MAX_BYTES),
            fifos,
            known: Mutex::new(Known::default()),
            commands: Commands::default(),
            buffered: Slots::new(limits::BUFFERED_COMMANDS_PER_NAMESPACE_MAX),
            attached: Slots::new(limits::ATTACHES_PER_NAMESPACE_MAX),
            described: Slots::new(limits::VERBOSE_STATUSES_PER_NAMESPACE_MAX),
            command_room: PerNamespace::default(),
            user_files: UserFiles::new(socket.to_owned(), checks),
            allows_unchecked_images: false,
            own: None,
        }
    }

    /// Makes pulls and imports record which layers are synced, and removals unmount what containerd leaves in `bundles`.
    pub(super) fn with_own_containerd(mut self, marker: Arc<SyncMarker>, bundles: PathBuf) -> Self {
        self.own = Some(OwnContainerd { marker, bundles });
        self
    }

    /// Unmounts the root file systems of removed containers and sandboxes.
    async fn unmount_roots(&self, ids: Vec<String>) {
        let Some(own) = &self.own else { return };
        let bundles = own.bundles.clone();
        // An unmount can wait for the disk.
        let _ = trireme_task::spawn_blocking(move || leftovers::unmount_roots(&bundles, &ids)).await;
    }

    fn known(&self) -> std::sync::MutexGuard<'_, Known> {
        // A panic cannot leave the cache inconsistent.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the namespace of a listed container. Those without details share the empty name.
    fn namespace_of(&self, container_id: &str) -> String {
        let known = self.known();
        let found = known.containers.get(container_id);
        let namespace = found.and_then(|(_, status)| status.labels.get(LABEL_POD_NAMESPACE));
        namespace.cloned().unwrap_or_default()
    }

    /// Runs a command with `ExecSync`. Only this call kills it at its timeout, but containerd buffers up to 32 MiB of its output.
    async fn exec_buffered(
        &self,
        container_id: &str,
        command: &[String],
        timeout: Duration,
        slot: Slot,
    ) -> Result<ExecOutcome, RuntimeError> {
        let request = cri::ExecSyncRequest {
            container_id: container_id.to_owned(),
            cmd: command.to_vec(),
            timeout: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX).max(1),
        };
        let mut runtime = self.runtime.clone();
        let run = async move {
            // The runtime keeps the output until it answers, even if the caller has given up.
            let _slot = slot;
            call_within("running a command", limits::COMMAND_TIMEOUT, runtime.exec_sync(request)).await
        };
        let answer = self
            .commands
            .run((container_id.to_owned(), command.to_vec()), run)
            .await?;
        let output = answer.stdout.iter().chain(answer.stderr.iter());
        Ok(ExecOutcome {
            exit_code: answer.exit_code,
            output: output.take(limits::COMMAND_OUTPUT_MAX_BYTES).copied().collect(),
        })
    }

    fn selector(&self) -> BTreeMap<String, String> {
        BTreeMap::from([(LABEL_NODE.to_owned(), self.node.clone())])
    }

    /// Reads the details of one item. Only an unreachable runtime is an error: one broken item must not hide the
    /// others.
    async fn details<T>(
        &self,
        id: &str,
        operation: &'static str,
        answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<Details<T>, RuntimeError> {
        let ask_at = self.known().unanswered.get(id).copied();
        if ask_at.is_some_and(|ask_at| Instant::now() < ask_at) {
            return Ok(Details::Unanswered);
        }
        match call_within(operation, limits::DETAILS_CALL_TIMEOUT, answer).await {
            Ok(answer) => {
                self.known().unanswered.remove(id);
                Ok(Details::Found(answer))
            }
            Err(RuntimeError::NotFound { .. }) => Ok(Details::Removed),
            Err(error @ RuntimeError::Unreachable { .. }) => Err(error),
            Err(error) => {
                tracing::warn!(
                    id,
                    error = error.one_line(),
                    "the runtime does not report the state of an item"
                );
                let ask_at = Instant::now() + limits::DETAILS_RETRY_PERIOD;
                self.known().unanswered.insert(id.to_owned(), ask_at);
                Ok(Details::Unanswered)
            }
        }
    }

    async fn sandbox_info(&self, listed: cri::PodSandbox) -> Result<Option<SandboxInfo>, RuntimeError> {
        let info = messages::sandbox_info(listed);
        if info.state == SandboxState::NotReady {
            return Ok(Some(info));
        }
        let addresses = self.sandbox_addresses(&info.id).await?;
        Ok(addresses.map(|addresses| SandboxInfo { addresses, ..info }))
    }

    /// Returns `None` if the sandbox is gone.
    async fn sandbox_addresses(&self, id: &str) -> Result<Option<Vec<IpAddr>>, RuntimeError> {
        let known = self.known().sandboxes.get(id).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let request = cri::PodSandboxStatusRequest {
            pod_sandbox_id: id.to_owned(),
            verbose: false,
        };
        let mut runtime = self.runtime.clone();
        let asked = runtime.pod_sandbox_status(request);
        match self.details(id, "reading a sandbox", asked).await? {
            Details::Found(answer) => {
                let addresses = messages::sandbox_addresses(answer.status.as_ref());
                self.known().sandboxes.insert(id.to_owned(), addresses.clone());
                Ok(Some(addresses))
            }
            Details::Removed => Ok(None),
            Details::Unanswered => Ok(Some(Vec::new())),
        }
    }

    /// `sandboxes` is the list read just before.
    async fn container_info(
        &self,
        listed: cri::Container,
        sandboxes: &[SandboxInfo],
    ) -> Result<Option<ContainerInfo>, RuntimeError> {
        let known = self.known().containers.get(&listed.id).cloned();
        if let Some((state, status)) = known
            && state == listed.state
        {
            return Ok(Some(messages::container_info(listed, status)));
        }
        let request = cri::ContainerStatusRequest {
            container_id: listed.id.clone(),
            verbose: false,
        };
        let mut runtime = self.runtime.clone();
        let asked = runtime.container_status(request);
        let mut status = match self.details(&listed.id, "reading a container", asked).await? {
            Details::Found(answer) => answer.status.unwrap_or_default(),
            Details::Removed => return Ok(None),
            Details::Unanswered => {
                let sandbox = sandboxes.iter().find(|sandbox| sandbox.id == listed.pod_sandbox_id);
                let may_run = sandbox.is_some_and(|sandbox| sandbox.state == SandboxState::Ready);
                let status = messages::status_without_details(&listed, may_run);
                return Ok(Some(messages::container_info(listed, status)));
            }
        };
        // Each list copies the status, and a pod can make these parts large.
        status.mounts = Vec::new();
        status.message = trireme_node_base::message::shortened(status.message);
        if status.state == i32::from(cri::ContainerState::ContainerExited) {
            status.message = termination::message(&listed.annotations, &status).await;
        }
        self.known()
            .containers
            .insert(listed.id.clone(), (status.state, status.clone()));
        Ok(Some(messages::container_info(listed, status)))
    }

    fn forget_missing(&self, sandboxes: &[SandboxInfo], containers: &[ContainerInfo]) {
        let mut listed: BTreeSet<&String> = sandboxes.iter().map(|sandbox| &sandbox.id).collect();
        listed.extend(containers.iter().map(|container| &container.id));
        let mut known = self.known();
        known.sandboxes.retain(|id, _| listed.contains(id));
        known.containers.retain(|id, _| listed.contains(id));
        known.description_bytes.retain(|id, _| listed.contains(id));
        known.unanswered.retain(|id, _| listed.contains(id));
    }

    /// Lists the sandboxes in a state, or all.
    async fn list_sandboxes(&self, state: Option<cri::PodSandboxState>) -> Result<Vec<cri::PodSandbox>, RuntimeError> {
        let filter = cri::PodSandboxFilter {
            state: state.map(|state| cri::PodSandboxStateValue { state: state.into() }),
            label_selector: self.selector(),
            ..Default::default()
        };
        let request = cri::ListPodSandboxRequest { filter: Some(filter) };
        let listed = call("listing sandboxes", self.runtime.clone().list_pod_sandbox(request)).await?;
        Ok(listed.items)
    }

    /// Lists all sandboxes; by their state if they are too many for one response.
    async fn all_sandboxes(&self) -> Result<Vec<cri::PodSandbox>, RuntimeError> {
        match self.list_sandboxes(None).await {
            Err(error) if is_too_large(&error) => {}
            listed => return listed,
        }
        // In this order, one that stops meanwhile is not missed.
        let mut by_id = BTreeMap::new();
        for state in [
            cri::PodSandboxState::SandboxReady,
            cri::PodSandboxState::SandboxNotready,
        ] {
            for sandbox in self.list_sandboxes(Some(state)).await? {
                by_id.insert(sandbox.id.clone(), sandbox);
            }
        }
        Ok(by_id.into_values().collect())
    }

    /// Lists the containers of a sandbox; all for an empty id.
    async fn list_containers(&self, sandbox_id: &str) -> Result<Vec<cri::Container>, RuntimeError> {
        let filter = cri::ContainerFilter {
            pod_sandbox_id: sandbox_id.to_owned(),
            label_selector: self.selector(),
            ..Default::default()
        };
        let request = cri::ListContainersRequest { filter: Some(filter) };
        let listed = call("listing containers", self.runtime.clone().list_containers(request)).await?;
        Ok(listed.containers)
    }

    /// Measures the writable layers of a sandbox's containers; all for an empty id.
    async fn layers_of(&self, sandbox_id: &str, timeout: Duration) -> Result<BTreeMap<String, DiskUse>, RuntimeError> {
        let filter = cri::ContainerStatsFilter {
            pod_sandbox_id: sandbox_id.to_owned(),
            label_selector: self.selector(),
            ..Default::default()
        };
        let request = cri::ListContainerStatsRequest { filter: Some(filter) };
        let mut runtime = self.runtime.clone();
        let answer = call_within("measuring containers", timeout, runtime.list_container_stats(request)).await?;
        Ok(answer.stats.into_iter().filter_map(messages::writable_layer).collect())
    }

    /// Lists all containers; by their sandbox if they are too many for one response.
    async fn all_containers(&self, sandboxes: &[SandboxInfo]) -> Result<Vec<cri::Container>, RuntimeError> {
        match self.list_containers("").await {
            Err(error) if is_too_large(&error) => {}
            listed => return listed,
        }
        let mut all = Vec::new();
        for sandbox in sandboxes {
            all.extend(self.list_containers(&sandbox.id).await?);
        }
        Ok(all)
    }
}

fn is_too_large(error: &RuntimeError) -> bool {
    matches!(error, RuntimeError::Failed { message, .. } if TOO_LARGE.iter().any(|part| message.contains(*part)))
}

impl CriRuntime {
    /// Waits for a stop. If the runtime takes much longer than `grace`, kills the process itself, which makes the runtime
    /// go on.
    async fn or_kill<T>(
        &self,
        id: &str,
        stopped: impl Future<Output = Result<T, RuntimeError>>,
        grace: Duration,
        process: impl Future<Output = Result<Option<i32>, RuntimeError>>,
    ) -> Result<(), RuntimeError> {
        let mut stopped = std::pin::pin!(stopped);
        let limit = grace.saturating_add(limits::STOP_OVERRUN_MAX);
        if let Ok(outcome) = tokio::time::timeout(limit, &mut stopped).await {
            return or_gone(outcome);
        }
        let (id, socket) = (id.to_owned(), self.socket.clone());
        let _ = trireme_task::spawn_blocking(move || leftovers::kill_execs(&id, &socket)).await;
        if let Ok(Some(process)) = process.await {
            tracing::warn!(process, "killing a container that the runtime does not end");
            leftovers::kill_container(process, &self.socket).await;
        }
        or_gone(stopped.await)
    }

    /// Returns the runtime's own description of a container.
    async fn container_details(&self, container_id: &str) -> Result<BTreeMap<String, String>, RuntimeError> {
        let request = cri::ContainerStatusRequest {
            container_id: container_id.to_owned(),
            verbose: true,
        };
        let mut runtime = self.runtime.clone();
        let namespace = self.namespace_of(container_id);
        // The wait has its own limit: the runtime goes on with a call that is given up.
        let slot = tokio::time::timeout(limits::DETAILS_CALL_TIMEOUT, self.described.wait(&namespace)).await;
        let _slot = slot.map_err(|_| RuntimeError::TimedOut {
            operation: "reading a container",
            message: "too many requests of its namespace are waiting; try again".to_owned(),
        })?;
        let asked = runtime.container_status(request);
        let answer = call_within("reading a container", limits::DETAILS_CALL_TIMEOUT, asked).await?;
        Ok(answer.info)
    }

    /// Returns the id of the process that holds a sandbox's namespaces.
    async fn sandbox_process(&self, sandbox_id: &str) -> Result<Option<i32>, RuntimeError> {
        let request = cri::PodSandboxStatusRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
            verbose: true,
        };
        let mut runtime = self.runtime.clone();
        let asked = runtime.pod_sandbox_status(request);
        let answer = call_within("reading a sandbox", limits::DETAILS_CALL_TIMEOUT, asked).await?;
        Ok(messages::main_process(&answer.info))
    }

    /// Runs a pull or an import, and writes its layers to the disk. `unpack` returns false if it has unpacked nothing.
    /// The inner result is that of the sync.
    async fn unpack_and_sync(
        &self,
        unpack: impl Future<Output = Result<bool, RuntimeError>>,
    ) -> Result<Result<(), RuntimeError>, RuntimeError> {
        if let Some(own) = &self.own {
            let (unpacked, synced) = own.marker.cover(unpack).await;
            return unpacked.map(|_| synced);
        }
        let is_new = unpack.await?;
        Ok(if is_new { self.sync_images().await } else { Ok(()) })
    }

    /// Writes the unpacked layers to the disk, if the runtime tells where they are.
    async fn sync_images(&self) -> Result<(), RuntimeError> {
        match self.image_directory().await? {
            Some(directory) => durable::sync_images(directory).await,
            None => Ok(()),
        }
    }

    /// Runs containerd's tool `ctr`: the CRI has no calls for archives, for the files of images, and for the progress of pulls.
    async fn containerd_tool(&self, operation: &'static str, arguments: &[&OsStr]) -> Result<(), RuntimeError> {
        run_tool(&self.socket, operation, arguments).await.map(drop)
    }

    /// Renames an image. An older image loses the new name.
    async fn rename_image(&self, old: &str, new: &str) -> Result<(), RuntimeError> {
        const OPERATION: &str = "renaming an image";
        let tag = ["images", "tag", "--force", "--", old, new].map(OsStr::new);
        self.containerd_tool(OPERATION, &tag).await?;
        self.containerd_tool(OPERATION, &["images", "rm", "--", old].map(OsStr::new))
            .await
    }

    async fn present_image(&self, image: &str) -> Result<ImageInfo, RuntimeError> {
        self.image(image).await?.ok_or_else(|| RuntimeError::NotFound {
            what: format!("image {image:?}"),
        })
    }

    async fn remove_snapshot(&self, key: &OsStr) -> Result<(), RuntimeError> {
        let arguments = [OsStr::new("snapshots"), OsStr::new("rm"), key];
        match self.containerd_tool("removing a snapshot", &arguments).await {
            Err(RuntimeError::Failed { message, .. }) if message.contains("not found") => Ok(()),
            other => other,
        }
    }
}

/// Runs `ctr` and returns its output.
async fn run_tool(socket: &Path, operation: &'static str, arguments: &[&OsStr]) -> Result<Vec<u8>, RuntimeError> {
    let failed = |message: String| RuntimeError::Failed { operation, message };
    let output = tokio::process::Command::new("ctr")
        .arg("--address")
        .arg(socket)
        .args(["--namespace", CONTAINERD_NAMESPACE])
        .args(arguments)
        .stdin(std::process::Stdio::null())
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(limits::IMAGE_ARCHIVE_TIMEOUT, output).await {
        Ok(Ok(output)) if output.status.success() => Ok(output.stdout),
        Ok(Ok(output)) => Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
        Ok(Err(error)) => Err(failed(format!("cannot run containerd's tool ctr: {error}"))),
        Err(_) => Err(failed("ctr did not finish in time".to_owned())),
    }
}

/// Mounts a snapshot of an image. containerd does not record an image under its id if it was imported under a used name.
async fn mount_snapshot(
    socket: &Path,
    operation: &'static str,
    image: &ImageInfo,
    place: &Path,
) -> Result<(), RuntimeError> {
    let mut arguments = [
        OsStr::new("images"),
        OsStr::new("mount"),
        OsStr::new(&image.id),
        place.as_os_str(),
    ];
    let unrecorded = format!("ctr: image {:?}: not found", image.id);
    let name = image.digests.first().or(image.names.first());
    match (run_tool(socket, operation, &arguments).await, name) {
        (Err(RuntimeError::Failed { message, .. }), Some(name)) if message.ends_with(&unrecorded) => {
            arguments[2] = OsStr::new(name);
            run_tool(socket, operation, &arguments).await.map(drop)
        }
        (mounted, _) => mounted.map(drop),
    }
}

/// Reads the sizes in the table of `ctr content active`. Its lines are like `layer-sha256:1f 12.5MB 4 seconds`.
fn downloaded_bytes(table: &str) -> Vec<u64> {
    let bytes = |line: &str| {
        let size = line.strip_prefix("layer-")?.split_whitespace().nth(1)?;
        let string = size.strip_suffix('B')?.to_owned();
        u64::try_from(quantity_value(&Quantity { string })? / MILLI_PER_UNIT).ok()
    };
    table.lines().filter_map(bytes).collect()
}

fn image_info(image: cri::Image) -> ImageInfo {
    ImageInfo {
        id: image.id,
        names: image.repo_tags,
        user: match image.uid {
            Some(uid) => ImageUser::Id(uid.value),
            None => ImageUser::parse(&image.username),
        },
        digests: image.repo_digests,
        size_bytes: image.size,
        is_pinned: image.pinned,
    }
}

/// Waits for one call with a timeout, and converts its error.
async fn call<T>(
    operation: &'static str,
    answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, RuntimeError> {
    call_within(operation, limits::RUNTIME_CALL_TIMEOUT, answer).await
}

async fn call_within<T>(
    operation: &'static str,
    timeout: Duration,
    answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, RuntimeError> {
    match tokio::time::timeout(timeout, answer).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(match status.code() {
            tonic::Code::NotFound => RuntimeError::NotFound {
                what: status.message().to_owned(),
            },
            tonic::Code::Unavailable => RuntimeError::Unreachable {
                message: status.message().to_owned(),
            },
            tonic::Code::DeadlineExceeded => RuntimeError::TimedOut {
                operation,
                message: status.message().to_owned(),
            },
            _ => RuntimeError::Failed {
                operation,
                message: status.message().to_owned(),
            },
        }),
        Err(_) => Err(RuntimeError::TimedOut {
            operation,
            message: format!("no response after {} s", timeout.as_secs()),
        }),
    }
}

/// Treats "not found" as success of a stop or removal.
fn or_gone<T>(outcome: Result<T, RuntimeError>) -> Result<(), RuntimeError> {
    match outcome {
        Ok(_) | Err(RuntimeError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

#[async_trait]
impl Runtime for CriRuntime {
    async fn version(&self) -> Result<RuntimeVersion, RuntimeError> {
        let request = cri::VersionRequest {
            version: "v1".to_owned(),
        };
        let answer = call("reading the version", self.runtime.clone().version(request)).await?;
        Ok(RuntimeVersion {
            name: answer.runtime_name,
            version: answer.runtime_version,
        })
    }

    async fn check_ready(&self) -> Result<(), RuntimeError> {
        let request = cri::StatusRequest { verbose: false };
        let answer = call("reading the status", self.runtime.clone().status(request)).await?;
        let conditions = answer.status.unwrap_or_default().conditions;
        match conditions.into_iter().find(|condition| !condition.status) {
            None => Ok(()),
            Some(condition) => Err(RuntimeError::Failed {
                operation: "checking the runtime",
                message: format!(
                    "{} is false: {} {}",
                    condition.r#type, condition.reason, condition.message
                ),
            }),
        }
    }

    async fn group_driver(&self) -> Result<GroupDriver, RuntimeError> {
        let request = cri::StatusRequest { verbose: true };
        let answer = call("reading the configuration", self.runtime.clone().status(request)).await?;
        Ok(messages::group_driver(&answer))
    }

    async fn features(&self) -> Result<RuntimeFeatures, RuntimeError> {
        let request = cri::StatusRequest { verbose: false };
        let answer = call("reading the features", self.runtime.clone().status(request)).await?;
        Ok(messages::features(&answer))
    }

    async fn inventory(&self) -> Result<Inventory, RuntimeError> {
        let listed = self.all_sandboxes().await?;
        // Read details in parallel, so that several failing items cost only one timeout.
        let asked = listed.into_iter().map(|sandbox| self.sandbox_info(sandbox));
        let mut sandboxes: Vec<SandboxInfo> = try_join_all(asked).await?.into_iter().flatten().collect();
        let asked = self.all_containers(&sandboxes).await?.into_iter();
        let asked = asked.map(|container| self.container_info(container, &sandboxes));
        let containers: Vec<ContainerInfo> = try_join_all(asked).await?.into_iter().flatten().collect();
        // Containers keep their network when the sandbox's own process dies.
        for sandbox in &mut sandboxes {
            let is_used = sandbox.state == SandboxState::NotReady
                && containers
                    .iter()
                    .any(|run| may_run(run) && run.sandbox_id == sandbox.id);
            if is_used {
                sandbox.addresses = self.sandbox_addresses(&sandbox.id).await?.unwrap_or_default();
            }
        }
        self.forget_missing(&sandboxes, &containers);
        Ok(Inventory { sandboxes, containers })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String, RuntimeError> {
        make_directory(&config.log_directory)?;
        let request = cri::RunPodSandboxRequest {
            config: Some(messages::sandbox_config(config, &self.node)),
            runtime_handler: config.runtime_handler.clone(),
        };
        let answer = call("making a sandbox", self.runtime.clone().run_pod_sandbox(request)).await?;
        Ok(answer.pod_sandbox_id)
    }

    async fn stop_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError> {
        let request = cri::StopPodSandboxRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
        };
        let mut runtime = self.runtime.clone();
        let stopped = call("stopping a sandbox", runtime.stop_pod_sandbox(request));
        self.or_kill(sandbox_id, stopped, Duration::ZERO, self.sandbox_process(sandbox_id))
            .await
    }

    async fn remove_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError> {
        // Some runtimes refuse to remove a running sandbox, so always stop it first.
        self.stop_sandbox(sandbox_id).await?;
        // A failed list must not keep the sandbox.
        let containers = self.list_containers(sandbox_id).await.unwrap_or_default();
        let mut ids: Vec<String> = containers.into_iter().map(|container| container.id).collect();
        ids.push(sandbox_id.to_owned());
        let request = cri::RemovePodSandboxRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
        };
        or_gone(call("removing a sandbox", self.runtime.clone().remove_pod_sandbox(request)).await)?;
        self.unmount_roots(ids).await;
        Ok(())
    }

    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        let request = cri::ImageStatusRequest {
            image: Some(messages::image_spec(image)),
            verbose: false,
        };
        let answer = call("looking up an image", self.images.clone().image_status(request)).await?;
        Ok(answer.image.map(image_info))
    }

    async fn image_details(&self, image: &str) -> Result<super::ImageDetails, RuntimeError> {
        let request = cri::ImageStatusRequest {
            image: Some(messages::image_spec(image)),
            verbose: true,
        };
        let answer = call("looking up an image", self.images.clone().image_status(request)).await?;
        Ok(pulled::details(&answer))
    }

    async fn images(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        let request = cri::ListImagesRequest::default();
        let answer = call("listing images", self.images.clone().list_images(request)).await?;
        Ok(answer.images.into_iter().map(image_info).collect())
    }

    async fn remove_image(&self, image: &str) -> Result<(), RuntimeError> {
        let request = cri::RemoveImageRequest {
            image: Some(messages::image_spec(image)),
        };
        or_gone(call("removing an image", self.images.clone().remove_image(request)).await)
    }

    async fn export_image(&self, image: &str, archive: &Path) -> Result<(), RuntimeError> {
        let name = trireme_image::runtime_name(image)?;
        let arguments = ["images", "export"].map(OsStr::new);
        let arguments = [&arguments[..], &[archive.as_os_str(), OsStr::new(&name)]].concat();
        self.containerd_tool("exporting an image", &arguments).await
    }

    async fn image_directory(&self) -> Result<Option<PathBuf>, RuntimeError> {
        let request = cri::ImageFsInfoRequest::default();
        let answer = call("finding the images", self.images.clone().image_fs_info(request)).await?;
        let mut places = answer.image_filesystems.into_iter().filter_map(|found| found.fs_id);
        Ok(places.next().map(|found| PathBuf::from(found.mountpoint)))
    }

    fn layer_size_delay(&self) -> Duration {
        limits::LAYER_SIZE_DELAY
    }

    async fn writable_layers(&self) -> Result<BTreeMap<String, DiskUse>, RuntimeError> {
        match self.layers_of("", limits::LAYERS_CALL_TIMEOUT).await {
            // One shim that hangs delays the whole list.
            Err(RuntimeError::TimedOut { .. }) => {}
            Err(error) if is_too_large(&error) => {}
            measured => return measured,
        }
        let sandboxes = self.all_sandboxes().await?;
        let asked = sandboxes
            .iter()
            .map(|sandbox| self.layers_of(&sandbox.id, limits::DETAILS_CALL_TIMEOUT));
        Ok(join_all(asked).await.into_iter().flatten().flatten().collect())
    }

    async fn pull_image(&self, image: &str, credentials: Option<&RegistryCredentials>) -> Result<(), RuntimeError> {
        let request = cri::PullImageRequest {
            image: Some(messages::image_spec(image)),
            auth: credentials.map(|credentials| cri::AuthConfig {
                username: credentials.username.clone(),
                password: credentials.password.clone(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let pull = async {
            let present = self.image(image).await.ok().flatten();
            let mut images = self.images.clone();
            let pulled = images.pull_image(request);
            let answer = tokio::select! {
                answer = call_within("pulling an image", limits::IMAGE_PULL_TIMEOUT, pulled) => answer?,
                error = pulled::stall(|| self.downloads()) => return Err(error),
            };
            pulled::check(images, self.socket.clone(), image, answer.image_ref.clone()).await?;
            // With the policy `Always`, most pulls unpack nothing.
            Ok::<_, RuntimeError>(present.is_none_or(|present| present.id != answer.image_ref))
        };
        let pulled = self.unpack_and_sync(Box::pin(pull)).await;
        let synced = pulled.map_err(|error| RuntimeError::Pull {
            image: image.to_owned(),
            // The runtime's own words, as in Kubernetes.
            message: match error {
                RuntimeError::NotFound { what: message }
                | RuntimeError::Failed { message, .. }
                | RuntimeError::Unreachable { message } => message,
                other => other.to_string(),
            },
        })?;
        // The pull must not fail now: the image is listed, and the caller has yet to record whose credentials pulled it.
        if let Err(error) = synced {
            tracing::error!(image, error = error.one_line(), "cannot sync a pulled image");
        }
        Ok(())
    }

    async fn downloads(&self) -> Vec<u64> {
        let arguments = ["content", "active"].map(OsStr::new);
        let listed = run_tool(&self.socket, "listing downloads", &arguments).await;
        downloaded_bytes(&String::from_utf8_lossy(&listed.unwrap_or_default()))
    }

    async fn import_image(&self, archive: &Path) -> Result<Vec<String>, RuntimeError> {
        let (path, parsed) = (archive.to_owned(), archive.to_owned());
        let images = trireme_task::spawn_blocking(move || trireme_image::Archive::open(&parsed)?.images());
        let images = images.await.map_err(|error| RuntimeError::Failed {
            operation: "importing an image",
            message: error.to_string(),
        })??;
        // Existing images stay. `ctr` also unpacks the layers, so the sync covers them.
        let arguments = [OsStr::new("images"), OsStr::new("import"), path.as_os_str()];
        let import = async {
            let imported = self.containerd_tool("importing an image", &arguments).await;
            imported.map(|()| true)
        };
        self.unpack_and_sync(Box::pin(import)).await??;
        let renamed = images
            .iter()
            .filter_map(|image| image.short_name.as_ref().zip(image.names.first()));
        for (short, full) in renamed.collect::<BTreeMap<_, _>>() {
            self.rename_image(short, full).await?;
        }
        Ok(images.into_iter().flat_map(|image| image.names).collect())
    }

    /// Mounts a snapshot of the image, so that this also works with versions of containerd that have no image volumes.
    async fn mount_image(&self, image: &str, place: &Path) -> Result<(), RuntimeError> {
        const OPERATION: &str = "mounting an image as a volume";
        trireme_node_base::paths::make_private_directory(place).map_err(|source| RuntimeError::Io {
            operation: OPERATION,
            source,
        })?;
        mount_snapshot(&self.socket, OPERATION, &self.present_image(image).await?, place).await?;
        // containerd would remove the snapshot after a day.
        let label = [
            OsStr::new("snapshots"),
            OsStr::new("label"),
            place.as_os_str(),
            OsStr::new(KEEP_LABEL),
        ];
        self.containerd_tool(OPERATION, &label).await
    }

    async fn release_image(&self, place: &Path) -> Result<(), RuntimeError> {
        self.remove_snapshot(place.as_os_str()).await
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        sandbox: &SandboxConfig,
        config: &ContainerConfig,
    ) -> Result<String, RuntimeError> {
        if let Some(image_id) = &config.image_id {
            self.check_user_files(image_id).await?;
        }
        make_directory(&sandbox.log_directory.join(&config.name))?;
        if let Some(message) = &config.termination_message {
            termination::make_file(message).map_err(|source| RuntimeError::Io {
                operation: "creating the file of a termination message",
                source,
            })?;
        }
        let mut wanted = messages::container_config(sandbox, config, &self.node);
        let mut names = 1;
        loop {
            let request = cri::CreateContainerRequest {
                pod_sandbox_id: sandbox_id.to_owned(),
                config: Some(wanted.clone()),
                sandbox_config: Some(messages::sandbox_config(sandbox, &self.node)),
            };
            match call("creating a container", self.runtime.clone().create_container(request)).await {
                Err(RuntimeError::Failed { message, .. }) if message.contains(RESERVED) && names < NAMES_MAX => {
                    tracing::warn!(
                        container = config.name,
                        message,
                        "creating a container under another name"
                    );
                    messages::rename(&mut wanted);
                    names += 1;
                }
                answer => return answer.map(|answer| answer.container_id),
            }
        }
    }

    async fn start_container(&self, container_id: &str) -> Result<(), RuntimeError> {
        let request = cri::StartContainerRequest {
            container_id: container_id.to_owned(),
        };
        call("starting a container", self.runtime.clone().start_container(request))
            .await
            .map(|_| ())
    }

    async fn update_container(&self, container_id: &str, resources: &Resources) -> Result<(), RuntimeError> {
        let request = cri::UpdateContainerResourcesRequest {
            container_id: container_id.to_owned(),
            linux: Some(messages::resources(resources)),
            ..Default::default()
        };
        let mut runtime = self.runtime.clone();
        let updated = runtime.update_container_resources(request);
        call("changing the resources of a container", updated).await.map(|_| ())
    }

    async fn stop_container(&self, container_id: &str, grace: Duration) -> Result<(), RuntimeError> {
        // Round up to whole seconds, so that a grace period below one second is not lost.
        let timeout = i64::try_from(grace.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX);
        let request = cri::StopContainerRequest {
            container_id: container_id.to_owned(),
            timeout,
        };
        let patience = grace.saturating_add(limits::RUNTIME_CALL_TIMEOUT);
        let mut runtime = self.runtime.clone();
        let stopped = call_within("stopping a container", patience, runtime.stop_container(request));
        self.or_kill(container_id, stopped, grace, self.main_process(container_id))
            .await
    }

    async fn remove_container(&self, container_id: &str) -> Result<(), RuntimeError> {
        self.stop_container(container_id, Duration::ZERO).await?;
        let request = cri::RemoveContainerRequest {
            container_id: container_id.to_owned(),
        };
        or_gone(call("removing a container", self.runtime.clone().remove_container(request)).await)?;
        self.unmount_roots(vec![container_id.to_owned()]).await;
        Ok(())
    }

    async fn main_process(&self, container_id: &str) -> Result<Option<i32>, RuntimeError> {
        Ok(messages::main_process(&self.container_details(container_id).await?))
    }

    async fn has_ended(&self, container_id: &str) -> Result<bool, RuntimeError> {
        let request = cri::ContainerStatusRequest {
            container_id: container_id.to_owned(),
            verbose: false,
        };
        let mut runtime = self.runtime.clone();
        let asked = runtime.container_status(request);
        match call_within("reading a container", limits::DETAILS_CALL_TIMEOUT, asked).await {
            Ok(answer) => {
                Ok(answer.status.unwrap_or_default().state == i32::from(cri::ContainerState::ContainerExited))
            }
            Err(RuntimeError::NotFound { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    async fn exec(
        &self,
        container_id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutcome, RuntimeError> {
        match streaming::start_command(self.runtime.clone(), container_id, command).await {
            Ok(run) => {
                self.commands
                    .run((container_id.to_owned(), command.to_vec()), run)
                    .await
            }
            // The command has not started. A streaming server with TLS, for example, is out of the agent's reach.
            Err(error) => {
                let slot = self.buffered.wait(&self.namespace_of(container_id)).await;
                self.exec_buffered(container_id, command, timeout, slot.ok_or(error)?)
                    .await
            }
        }
    }

    async fn probe(
        &self,
        container_id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Option<Result<ExecOutcome, RuntimeError>> {
        let slot = self.buffered.wait(&self.namespace_of(container_id)).await;
        let run = match slot {
            Some(slot) => self.exec_buffered(container_id, command, timeout, slot).boxed(),
            // A probe that is not killed at its timeout is better than none.
            None => self.exec(container_id, command, timeout),
        };
        tokio::time::timeout(timeout, run).await.ok()
    }

    async fn open_stream(&self, to: &StreamTo, ends: StreamEnds) -> Result<StreamRun, RuntimeError> {
        self.connect(to, ends).await
    }

    async fn reopen_log(&self, container_id: &str) -> Result<(), RuntimeError> {
        let request = cri::ReopenContainerLogRequest {
            container_id: container_id.to_owned(),
        };
        or_gone(call("reopening a log", self.runtime.clone().reopen_container_log(request)).await)
    }
}

fn make_directory(path: &Path) -> Result<(), RuntimeError> {
    trireme_node_base::paths::make_private_directory(path).map_err(|source| RuntimeError::Io {
        operation: "creating a log directory",
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downloads_are_read() {
        let table = "REF\tSIZE\tAGE\nlayer-sha256:1\t12.5MB\t4 seconds\nlayer-sha256:2\t0B\t1 second\n";
        assert_eq!(downloaded_bytes(table), [12_500_000, 0]);
    }

    #[test]
    fn a_list_that_is_too_large_is_recognized() {
        let failed = |message: &str| RuntimeError::Failed {
            operation: "listing sandboxes",
            message: message.to_owned(),
        };
        assert!(is_too_large(&failed(
            "grpc: trying to send message larger than max (17769423 vs. 16777216)"
        )));
        assert!(!is_too_large(&failed("transport error")));
    }
}
