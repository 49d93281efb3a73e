//! Starts and supervises the agent's own containerd.
//!
//! containerd runs in its own session, so it survives the agent. The next agent finds its socket and adopts it. If
//! containerd exits, its containers continue under their shims, and the agent starts it again.

use super::cri::CriRuntime;
use super::cri::snapshots::Snapshots;
use super::leftovers::{self, Leftovers};
use super::sync_marker::SyncMarker;
use super::{Inventory, Runtime, RuntimeError};
use crate::cni::PluginDirectories;
use nix::sys::signal::{Signal, kill};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use nix::unistd::Pid;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::Instant;
use trireme_image::{PAUSE_IMAGE, write_pause_image};
use trireme_node_base::cgroups::{Hierarchies, agent_group};
use trireme_node_base::limits;
use trireme_node_base::paths::{find_program, make_private_directory, replace_file};
use trireme_node_base::time::boot_id;

const POLL_PERIOD: Duration = Duration::from_millis(20);
/// Block size in which file systems report the size of files, in bytes.
const BLOCK_BYTES: u64 = 512;
/// Bit of `CAP_SYS_RESOURCE` in the kernel's capability sets.
const CAP_SYS_RESOURCE: u32 = 24;
/// Directory with the run directories of all agents of the machine.
pub(crate) const RUN_DIRECTORIES: &str = "/run/trireme";
const PID_FILE: &str = "containerd.pid";
const SYNC_MARKER_FILE: &str = "synced-layers.json";
/// Directory of the bundles of containers and sandboxes in containerd's state.
const BUNDLES: &str = "io.containerd.runtime.v2.task/k8s.io";
/// Directory of the pods' network namespaces in containerd's state.
const NETWORK_NAMESPACES: &str = "io.containerd.grpc.v1.cri/netns";
/// Directories in containerd's state with the pods' shared memory and pipes.
const PRIVATE_STATE: [&str; 2] = ["io.containerd.grpc.v1.cri", "io.containerd.sandbox.controller.v1.shim"];
/// OCI runtimes, in order of preference.
const OCI_RUNTIMES: [&str; 2] = ["runc", "crun"];

/// Name of the runtime of pods without a RuntimeClass.
const DEFAULT_HANDLER: &str = "oci";
/// containerd's type of runtimes that have the command line of runc.
const OCI_TYPE: &str = "io.containerd.runc.v2";
/// Programs that a RuntimeClass can name as its handler, if they are installed: the handler's name, the program, and containerd's type
/// of the runtime.
const HANDLERS: [(&str, &str, &str); 4] = [
    ("runc", "runc", OCI_TYPE),
    ("crun", "crun", OCI_TYPE),
    ("nvidia", "nvidia-container-runtime", OCI_TYPE),
    ("runsc", "runsc", "io.containerd.runsc.v1"),
];
/// Directory with mirrors and certificates of registries, in a subdirectory for each registry.
const REGISTRY_DIRECTORY: &str = "/etc/containerd/certs.d";

/// An installed runtime.
struct Handler {
    name: &'static str,
    program: PathBuf,
    kind: &'static str,
}

impl Handler {
    fn find(&(name, program, kind): &(&'static str, &'static str, &'static str)) -> Option<Self> {
        Some(Self {
            name,
            program: find_program(program)?,
            kind,
        })
    }

    /// Returns its part of containerd's configuration. gVisor's shim finds its program by itself.
    fn configuration(&self) -> String {
        let table = format!(
            "plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.{}",
            self.name
        );
        let options = if self.kind == OCI_TYPE {
            let program = self.program.display().to_string();
            format!("[{table}.options]\nBinaryName = {program:?}\nSystemdCgroup = false\n\n")
        } else {
            String::new()
        };
        format!("[{table}]\nruntime_type = \"{}\"\n\n{options}", self.kind)
    }
}

/// Configuration of the agent's containerd.
#[derive(Clone, Debug)]
pub struct ContainerdConfig {
    /// Directory of its configuration and images. Survives a reboot.
    pub directory: PathBuf,
    /// Directory of its socket and state. The path must be short. Lost at a reboot.
    pub run_directory: PathBuf,
    /// The agent's name on this machine, which names its containers.
    pub node: String,
    /// Directories in which it looks for network plugins.
    pub plugins: PluginDirectories,
}

/// Errors of the agent's containerd.
#[derive(Debug, thiserror::Error)]
pub enum ContainerdError {
    /// A program is not installed.
    #[error("{program} is not installed; install {package}")]
    Missing {
        /// Name of the program.
        program: &'static str,
        /// Debian package with the program.
        package: &'static str,
    },
    /// The agent does not run as root.
    #[error("starting containerd needs root; run the agent as root, or use the process runtime")]
    NotRoot,
    /// The kernel refuses overlayfs as the upper layer of another one.
    #[error(
        "{0} is on overlayfs, where containerd cannot start containers; pass a --data-dir on another file system, such as a volume"
    )]
    OnOverlay(PathBuf),
    /// A file could not be written.
    #[error("cannot write {path}")]
    Write {
        /// Path of the file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// containerd could not be started.
    #[error("cannot start containerd")]
    Spawn(#[source] std::io::Error),
    /// containerd exited, or its socket did not respond.
    #[error("containerd did not start: {detail}")]
    NotUp {
        /// End of its log.
        detail: String,
    },
    /// containerd crashed while it read its database.
    #[error(
        "containerd's database is damaged ({detail}); restart the machine, remove {root} and start the agent; \
        it fetches the images again, and volumes keep their data"
    )]
    Damaged {
        /// Cause of the crash, from its log.
        detail: String,
        /// Directory of its database and images.
        root: PathBuf,
    },
    /// The pause image, which every pod needs, could not be imported.
    #[error("cannot import image {PAUSE_IMAGE} into containerd")]
    PauseImage(#[source] RuntimeError),
    /// Containers or shims are still running after SIGKILL.
    #[error("{count} processes of pods are still running after SIGKILL")]
    NotDown {
        /// Number of processes.
        count: usize,
    },
}

/// The agent's running containerd.
#[derive(Debug)]
pub struct Containerd {
    config: ContainerdConfig,
    marker: Arc<SyncMarker>,
}

impl ContainerdConfig {
    /// Path of the socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.run_directory.join("containerd.sock")
    }

    /// Directory of containerd's database and images.
    fn root(&self) -> PathBuf {
        self.directory.join("root")
    }

    /// Directory of what containerd must not find again after a reboot.
    fn state(&self) -> PathBuf {
        self.run_directory.join("state")
    }

    /// Default run directory for an agent with this data directory.
    #[must_use]
    pub fn default_run_directory(data_directory: &Path) -> PathBuf {
        let name = hex::encode(&trireme_node_base::digest::hash(&data_directory.display().to_string())[..6]);
        Path::new(RUN_DIRECTORIES).join(name)
    }
}

impl Containerd {
    fn new(config: ContainerdConfig) -> Self {
        let layers = Arc::new(Snapshots {
            socket: config.socket(),
            root: config.root(),
        });
        let marker = SyncMarker::open(config.directory.join(SYNC_MARKER_FILE), boot_id(), layers);
        Self { config, marker }
    }

    /// Checks that everything is installed, writes the configuration, starts containerd if it is not running, repairs images
    /// after a loss of power, and imports the pause image.
    pub async fn start(config: ContainerdConfig) -> Result<Self, ContainerdError> {
        if !nix::unistd::geteuid().is_root() {
            return Err(ContainerdError::NotRoot);
        }
        let system = config.root().ancestors().find_map(|path| statfs(path).ok());
        if system.is_some_and(|system| system.filesystem_type() == OVERLAYFS_SUPER_MAGIC) {
            return Err(ContainerdError::OnOverlay(config.directory));
        }
        let configuration = configuration(&config)?;
        let path = configuration_file(&config);
        let is_same = std::fs::read_to_string(&path).is_ok_and(|present| present == configuration);
        let containerd = Self::new(config);
        containerd.record_running()?;
        if is_same && containerd.can_adopt().await {
            tracing::info!(socket = %containerd.config.socket().display(), "adopted the running containerd");
        } else {
            if !is_same {
                // Stop first: a running containerd always has the configuration that is written there.
                containerd.stop().await?;
                replace_file(&path, configuration.as_bytes(), 0o600)
                    .map_err(|source| ContainerdError::Write { path, source })?;
            }
            containerd.spawn().await?;
        }
        // Pods of the other images can run without the repair.
        if let Err(error) = Box::pin(containerd.runtime().repair_images()).await {
            tracing::error!(
                error = error.one_line(),
                "cannot repair the images that were not synced"
            );
        }
        containerd.import_pause_image().await?;
        Ok(containerd)
    }

    /// Imports the pause image if it is missing.
    async fn import_pause_image(&self) -> Result<(), ContainerdError> {
        let runtime = self.runtime();
        let found = runtime.image(PAUSE_IMAGE).await.map_err(ContainerdError::PauseImage)?;
        if found.is_some() {
            return Ok(());
        }
        let archive = self.config.directory.join("pause.tar");
        write_pause_image(&archive).map_err(|source| ContainerdError::Write {
            path: archive.clone(),
            source,
        })?;
        let imported = runtime.import_image(&archive).await;
        imported.map(drop).map_err(ContainerdError::PauseImage)
    }

    /// Returns a client for this node's pods.
    #[must_use]
    pub fn runtime(&self) -> CriRuntime {
        // In memory, so that a full disk stops no command.
        let fifos = self.config.run_directory.join("fifos");
        let checks = self.config.run_directory.join("image-checks");
        CriRuntime::new(&self.config.socket(), &self.config.node, fifos, checks)
            .with_own_containerd(Arc::clone(&self.marker), self.config.state().join(BUNDLES))
    }

    /// Keeps containerd running, and cleans up after it. Runs until it is dropped.
    pub async fn supervise(&self) {
        tokio::join!(self.keep_running(), self.kill_leaked_shims());
    }

    /// Kills shims that containerd has forgotten. It leaves one if the start of a sandbox is cancelled at the wrong moment.
    async fn kill_leaked_shims(&self) {
        loop {
            tokio::time::sleep(limits::LEAKED_SHIMS_PERIOD).await;
            let socket = self.config.socket();
            let search = trireme_task::spawn_blocking(move || leftovers::shims_without_bundle(&socket));
            let shims = search.await.unwrap_or_default();
            // Containers can outlive the bundle of their sandbox.
            if !shims.is_empty()
                && let Ok(inventory) = self.runtime().inventory().await
            {
                let socket = self.config.socket();
                let _ = trireme_task::spawn_blocking(move || leftovers::kill_unused_shims(&shims, &inventory, &socket))
                    .await;
            }
        }
    }

    /// Starts containerd again whenever it does not respond, and rotates its log.
    async fn keep_running(&self) {
        loop {
            tokio::time::sleep(limits::CONTAINERD_PROBE_PERIOD).await;
            if let Err(error) = rotate_log(&self.log_file(), limits::LOG_FILE_MAX_BYTES).await {
                tracing::warn!(%error, "cannot rotate containerd's log");
            }
            if self.answers().await {
                continue;
            }
            tracing::warn!("containerd does not respond; starting it again");
            if let Err(error) = self.spawn().await {
                tracing::error!(
                    error = trireme_node_base::message::error_chain(&error),
                    "cannot start containerd again"
                );
            }
        }
    }

    /// Stops containerd, and kills it if it hangs. Running containers continue under their shims.
    ///
    /// # Errors
    /// Fails if it does not exit in time.
    pub async fn stop(&self) -> Result<(), ContainerdError> {
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            let deadline = Instant::now() + limits::CONTAINERD_STOP_TIMEOUT;
            if let Some(pid) = self.recorded_pid() {
                let _ = kill(pid, signal);
            }
            while self.recorded_pid().is_some() && Instant::now() < deadline {
                tokio::time::sleep(POLL_PERIOD).await;
            }
        }
        match self.recorded_pid() {
            None => Ok(()),
            Some(_) => Err(ContainerdError::NotUp {
                detail: "it is still running after SIGKILL".to_owned(),
            }),
        }
    }

    /// Kills the containers and shims that a stopped containerd has left.
    ///
    /// # Errors
    /// Fails if processes are still running afterwards.
    pub async fn kill_leftovers(&self) -> Result<(), ContainerdError> {
        let group = agent_group(&self.config.node);
        let deadline = Instant::now() + limits::CONTAINERD_STOP_TIMEOUT;
        loop {
            let count = leftovers::kill_all(&group, &self.config.socket());
            if count == 0 {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(ContainerdError::NotDown { count });
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    /// Removes the socket, the state and the empty control groups of a stopped containerd.
    pub fn remove_run_directory(&self) {
        // Pods that containerd could not remove have namespaces and file systems mounted there.
        let removed = trireme_node_base::mounts::unmount_below(&self.config.run_directory)
            .and_then(|()| trireme_node_base::paths::remove_tree(&self.config.run_directory));
        if let Err(error) = removed {
            let directory = self.config.run_directory.display();
            tracing::warn!(%directory, %error, "cannot remove containerd's run directory");
        }
        Hierarchies::of_machine().remove_empty(Path::new(&agent_group(&self.config.node)));
    }

    /// Returns true if a containerd runs. Its socket does not tell: that is also open while it starts, and while it dies.
    async fn can_adopt(&self) -> bool {
        let deadline = Instant::now() + limits::CONTAINERD_START_TIMEOUT;
        while self.answers().await {
            match tokio::time::timeout(limits::CONTAINERD_START_TIMEOUT, self.runtime().image(PAUSE_IMAGE)).await {
                Ok(Err(_)) if Instant::now() < deadline => tokio::time::sleep(POLL_PERIOD).await,
                // One that needs longer to read its state would never finish if each agent replaced it.
                answered => return answered.is_ok(),
            }
        }
        false
    }

    async fn answers(&self) -> bool {
        UnixStream::connect(self.config.socket()).await.is_ok()
    }

    fn pid_file(&self) -> PathBuf {
        self.config.run_directory.join(PID_FILE)
    }

    fn log_file(&self) -> PathBuf {
        self.config.directory.join("containerd.log")
    }

    /// Returns the process in the pid file if it is this agent's containerd.
    fn recorded_pid(&self) -> Option<Pid> {
        let pid: i32 = std::fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        // The command line of an exited process is empty, and another process does not name this configuration file.
        let path = configuration_file(&self.config).display().to_string();
        leftovers::has_word(pid, &path).then(|| Pid::from_raw(pid))
    }

    fn record(&self, pid: i32) -> Result<(), ContainerdError> {
        let path = self.pid_file();
        replace_file(&path, pid.to_string().as_bytes(), 0o600).map_err(|source| ContainerdError::Write { path, source })
    }

    /// Records a containerd that an agent has started just before it was killed. Without the pid file, no agent could stop it.
    fn record_running(&self) -> Result<(), ContainerdError> {
        if self.recorded_pid().is_some() {
            return Ok(());
        }
        let end = format!("containerd\0--config\0{}\0", configuration_file(&self.config).display());
        let is_own = |pid: &i32| leftovers::command_line(*pid).ends_with(end.as_bytes());
        leftovers::processes()
            .find(is_own)
            .map_or(Ok(()), |pid| self.record(pid))
    }

    async fn spawn(&self) -> Result<(), ContainerdError> {
        let _ = self.stop().await;
        let socket = self.config.socket();
        let leftovers = Leftovers::find(&socket, &self.config.state().join(NETWORK_NAMESPACES));
        let log_path = self.log_file();
        let log = open_log(&log_path).map_err(|source| ContainerdError::Write {
            path: log_path.clone(),
            source,
        })?;
        let errors = log.try_clone().map_err(|source| ContainerdError::Write {
            path: log_path.clone(),
            source,
        })?;
        // `setsid` starts a new session, so that nothing that stops the agent stops containerd.
        let mut child = tokio::process::Command::new("setsid")
            .arg("containerd")
            .arg("--config")
            .arg(configuration_file(&self.config))
            // Only the agent tells systemd whether its service is ready.
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .map_err(ContainerdError::Spawn)?;
        // The child is not a process group leader, so `setsid` does not fork and the child's id is containerd's.
        if let Some(pid) = child.id() {
            self.record(pid.cast_signed())?;
        }
        let inventory = self.await_service(&mut child).await?;
        let group = agent_group(&self.config.node);
        let tidy = move || {
            leftovers::kill_forgotten(&group, &inventory);
            leftovers.remove_unused(&inventory, &socket);
        };
        let _ = trireme_task::spawn_blocking(tidy).await;
        // The parent must wait for the child to avoid a zombie.
        trireme_task::spawn(async move { child.wait().await });
        Ok(())
    }

    /// Waits until containerd accepts calls, and returns its first list. It opens its socket earlier, while it still reads its state.
    async fn await_service(&self, child: &mut tokio::process::Child) -> Result<Inventory, ContainerdError> {
        let deadline = Instant::now() + limits::CONTAINERD_START_TIMEOUT;
        let runtime = self.runtime();
        loop {
            if self.answers().await
                && let Ok(inventory) = runtime.inventory().await
            {
                return Ok(inventory);
            }
            let ended = child.try_wait().ok().flatten().is_some_and(|status| !status.success());
            if ended || Instant::now() >= deadline {
                let log = std::fs::read(self.log_file()).unwrap_or_default();
                return Err(start_error(&String::from_utf8_lossy(&log), self.config.root()));
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }
}

/// Opens containerd's log. What it has written before stays, because that tells why it ended.
fn open_log(path: &Path) -> std::io::Result<std::fs::File> {
    std::fs::File::options().create(true).append(true).open(path)
}

/// Moves the content of a log to `NAME.1` if it takes `size_max` bytes. containerd cannot open another file, so its own is emptied.
async fn rotate_log(path: &Path, size_max: u64) -> std::io::Result<()> {
    // A containerd that an earlier release started does not append, and leaves a hole at the start of the emptied file.
    let metadata = std::fs::metadata(path);
    if !metadata.is_ok_and(|found| found.blocks() * BLOCK_BYTES >= size_max) {
        return Ok(());
    }
    let copied = tokio::fs::copy(path, path.with_extension("log.1")).await;
    // Also if the disk has no room for the copy.
    open_log(path)?.set_len(0)?;
    copied.map(drop)
}

/// Explains a failed start by the last run in containerd's log. Go writes the cause of a crash before the stack trace.
fn start_error(log: &str, root: PathBuf) -> ContainerdError {
    let run = log.rsplit("starting containerd").next().unwrap_or_default();
    let is_crash = |line: &&str| line.starts_with("panic: ") || line.starts_with("fatal error: ");
    let crash = run.lines().find(is_crash);
    let detail = crash.or(run.lines().last()).unwrap_or("it wrote no log").to_owned();
    // The first goroutine of the trace is the one that crashed.
    let crashed = run.split("\ngoroutine ").nth(1);
    if crash.is_some() && crashed.is_some_and(|trace| trace.contains("go.etcd.io/bbolt")) {
        return ContainerdError::Damaged { detail, root };
    }
    ContainerdError::NotUp { detail }
}

fn configuration_file(config: &ContainerdConfig) -> PathBuf {
    config.directory.join("config.toml")
}

/// Returns true if everything that containerd needs is installed.
#[must_use]
pub fn is_installed() -> bool {
    find_program("containerd").is_some() && OCI_RUNTIMES.iter().any(|name| find_program(name).is_some())
}

/// Checks that everything is installed and makes the directories; gives containerd's configuration.
fn configuration(config: &ContainerdConfig) -> Result<String, ContainerdError> {
    if find_program("containerd").is_none() {
        return Err(ContainerdError::Missing {
            program: "containerd",
            package: "containerd",
        });
    }
    let oci_runtime = OCI_RUNTIMES
        .iter()
        .find_map(|name| find_program(name))
        .ok_or(ContainerdError::Missing {
            program: "runc",
            package: "runc",
        })?;
    for directory in [&config.directory, &config.run_directory] {
        make_private_directory(directory).map_err(|source| ContainerdError::Write {
            path: directory.clone(),
            source,
        })?;
    }
    make_passable(&config.run_directory, Path::new(RUN_DIRECTORIES)).map_err(|source| ContainerdError::Write {
        path: config.run_directory.clone(),
        source,
    })?;
    close_state(&config.state()).map_err(|source| ContainerdError::Write {
        path: config.state(),
        source,
    })?;
    let mut handlers = vec![Handler {
        name: DEFAULT_HANDLER,
        program: oci_runtime,
        kind: OCI_TYPE,
    }];
    handlers.extend(HANDLERS.iter().filter_map(Handler::find));
    Ok(daemon_configuration(config, &handlers) + &proxy_note(|name| std::env::var(name).ok()))
}

/// Returns a comment that changes with the proxy's variables. containerd outlives the agent, and reads them only when it starts.
fn proxy_note(variable: impl Fn(&str) -> Option<String>) -> String {
    let values = [
        "HTTP_PROXY",
        "HTTPS_PROXY",
        "NO_PROXY",
        "http_proxy",
        "https_proxy",
        "no_proxy",
    ]
    .map(variable);
    if values.iter().all(Option::is_none) {
        return String::new();
    }
    // A proxy's address can contain a password.
    format!(
        "# Digest of the proxy's variables: {}\n",
        hex::encode(trireme_node_base::digest::hash(&format!("{values:?}")))
    )
}

/// Lets all users pass through a run directory, and through `shared` if that is its parent. The root of a pod with users of its own is
/// no root of the machine, and must reach the pod's root file system there.
fn make_passable(run_directory: &Path, shared: &Path) -> std::io::Result<()> {
    let parent = run_directory.parent().filter(|parent| *parent == shared);
    for directory in parent.into_iter().chain([run_directory]) {
        let mode = std::fs::metadata(directory)?.mode() | 0o011;
        std::fs::set_permissions(directory, std::fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Keeps other users from the pods' files in containerd's state, which old versions leave open (CVE-2024-25621).
fn close_state(state: &Path) -> std::io::Result<()> {
    for directory in PRIVATE_STATE.map(|name| state.join(name)) {
        make_private_directory(&directory)?;
        std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o700))?;
    }
    std::fs::set_permissions(state, std::fs::Permissions::from_mode(0o711))
}

fn daemon_configuration(config: &ContainerdConfig, handlers: &[Handler]) -> String {
    let quoted = |path: &Path| format!("{:?}", path.display().to_string());
    let answer_bytes = limits::RUNTIME_ANSWER_MAX_BYTES;
    format!(
        r#"# Written by the Trireme agent at each start.
version = 2
root = {root}
state = {state}
# The restart monitor obeys the labels of an image, and runs a program that they name on the node (CVE-2026-53488). Version 2.0 renamed it.
disabled_plugins = ["io.containerd.internal.v1.restart", "io.containerd.monitor.container.v1.restart", "io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.zfs"]

[grpc]
address = {socket}
max_send_message_size = {answer_bytes}

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = {restrict}
# Device plugins can name devices of the container device interface. Versions before 1.7 ignore this.
enable_cdi = true
# Users other than root may open ports below 1024 and ping, in a pod's own network. This is the default from version 2.0 on.
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
# A command that leaves a process in the background keeps its output open. Versions before 1.7 wait for that.
drain_exec_sync_io_timeout = "{drain}s"
# Below /run/netns, a later `ip netns add` would hide the namespaces of running pods.
netns_mounts_under_state_dir = true
disable_tcp_service = true
stream_server_address = "127.0.0.1"
stream_server_port = "0"

[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "overlayfs"
default_runtime_name = "{DEFAULT_HANDLER}"

{handlers}[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "{REGISTRY_DIRECTORY}"

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = {plugins}
conf_dir = {network_directory}
"#,
        root = quoted(&config.root()),
        state = quoted(&config.state()),
        socket = quoted(&config.socket()),
        restrict = !may_lower_oom_score(),
        drain = limits::COMMAND_DRAIN_TIMEOUT.as_secs(),
        handlers = handlers.iter().map(Handler::configuration).collect::<String>(),
        plugins = quoted(&config.plugins.programs),
        network_directory = quoted(&config.plugins.configurations),
    )
}

/// Returns true if the agent may lower OOM scores. Root in a container or a small virtual machine may lack this
/// privilege.
fn may_lower_oom_score() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let bits = effective
        .and_then(|text| u64::from_str_radix(text.trim(), 16).ok())
        .unwrap_or(0);
    bits & (1 << CAP_SYS_RESOURCE) != 0
}

impl From<ContainerdError> for RuntimeError {
    fn from(error: ContainerdError) -> Self {
        Self::Unreachable {
            message: trireme_node_base::message::error_chain(&error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> ContainerdConfig {
        ContainerdConfig {
            directory: PathBuf::from("/data/containerd"),
            run_directory: PathBuf::from("/run/trireme/x"),
            node: "node-1".to_owned(),
            plugins: PluginDirectories::standard(),
        }
    }

    #[test]
    fn installed_runtimes_can_be_named_by_runtime_classes() {
        let handler = |name, kind| Handler {
            name,
            program: PathBuf::from("/usr/bin").join(name),
            kind,
        };
        let handlers = [handler("crun", OCI_TYPE), handler("runsc", "io.containerd.runsc.v1")];
        let text = daemon_configuration(&config(), &handlers);
        for part in [
            "runtimes.crun]\nruntime_type = \"io.containerd.runc.v2\"",
            "runtimes.crun.options]\nBinaryName = \"/usr/bin/crun\"",
            "runtimes.runsc]\nruntime_type = \"io.containerd.runsc.v1\"\n\n[plugins",
            r#"disabled_plugins = ["io.containerd.internal.v1.restart", "io.containerd.monitor.container.v1.restart", "#,
            "drain_exec_sync_io_timeout = \"5s\"",
            "\nenable_unprivileged_ports = true\nenable_unprivileged_icmp = true\n",
        ] {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
    }

    #[test]
    fn a_failed_start_names_its_cause() {
        let start = "level=info msg=\"starting containerd\"\n";
        let database = "\ngoroutine 43 [running]:\ngo.etcd.io/bbolt.(*freelist).read()\n";
        let damaged = format!("{start}panic: invalid freelist page\n{database}");
        for (log, expected) in [
            (String::new(), "containerd did not start: it wrote no log"),
            (
                damaged.clone(),
                "containerd's database is damaged (panic: invalid freelist page); restart the machine, remove /data ",
            ),
            (
                format!("{damaged}{start}no space\n"),
                "containerd did not start: no space",
            ),
            (
                format!("{start}panic: nil map\n\ngoroutine 1 [running]:\nmain.main()\n{database}"),
                "containerd did not start: panic: nil map",
            ),
        ] {
            let text = start_error(&log, "/data".into()).to_string();
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[tokio::test]
    async fn a_large_log_is_emptied_while_it_is_written() {
        use std::io::Write as _;
        const SIZE: usize = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("containerd.log");
        let mut log = open_log(&path).unwrap();
        for content in [vec![b'x'; SIZE], b"next".to_vec()] {
            log.write_all(&content).unwrap();
            rotate_log(&path, SIZE as u64).await.unwrap();
        }
        assert_eq!(std::fs::read(&path).unwrap(), b"next");
        let earlier = std::fs::read(directory.path().join("containerd.log.1")).unwrap();
        assert_eq!(earlier.len(), SIZE);
    }

    #[test]
    fn pods_with_users_of_their_own_reach_the_run_directory() {
        let directory = tempfile::tempdir().unwrap();
        let (shared, own) = (directory.path().join("all"), directory.path().join("all/own"));
        make_private_directory(&own).unwrap();
        let modes = || [&shared, &own].map(|path| std::fs::metadata(path).unwrap().mode() & 0o777);
        make_passable(&own, Path::new("/elsewhere")).unwrap();
        assert_eq!(modes(), [0o700, 0o711]);
        make_passable(&own, &shared).unwrap();
        assert_eq!(modes(), [0o711, 0o711]);
    }

    #[test]
    fn other_users_do_not_reach_the_shared_memory_of_pods() {
        let state = tempfile::tempdir().unwrap();
        let [present, missing] = PRIVATE_STATE.map(|name| state.path().join(name));
        std::fs::create_dir(&present).unwrap();
        close_state(state.path()).unwrap();
        let modes = [state.path(), &present, &missing].map(|path| path.metadata().unwrap().mode() & 0o777);
        assert_eq!(modes, [0o711, 0o700, 0o700]);
    }

    #[test]
    fn the_socket_path_fits_the_kernels_bound() {
        let long = PathBuf::from(format!("/{}", "d".repeat(300)));
        let run_directory = ContainerdConfig::default_run_directory(&long);
        let socket = ContainerdConfig {
            run_directory,
            ..config()
        }
        .socket();
        assert!(socket.display().to_string().len() < 100);
    }

    #[test]
    fn a_containerd_without_a_pid_file_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let config = ContainerdConfig {
            directory: directory.path().to_owned(),
            run_directory: directory.path().to_owned(),
            ..config()
        };
        let containerd = Containerd::new(config);
        containerd.record_running().unwrap();
        assert_eq!(containerd.recorded_pid(), None);
        // The shell has the arguments of containerd, and runs until its input ends.
        let mut child = std::process::Command::new("sh")
            .args(["-c", "echo; read line", "containerd", "--config"])
            .arg(configuration_file(&containerd.config))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        containerd.record_running().unwrap();
        let found = containerd.recorded_pid();
        child.wait().unwrap();
        assert_eq!(found, Some(Pid::from_raw(child.id().cast_signed())));
    }

    #[test]
    fn another_proxy_changes_the_configuration() {
        let note = |address: &str| proxy_note(|name| (name == "HTTPS_PROXY").then(|| address.to_owned()));
        assert_ne!(note("http://one"), note("http://two"));
        assert_eq!(proxy_note(|_| None), "");
    }
}
