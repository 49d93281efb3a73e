//! Starts the runtime, joins the cluster, and runs the event loop until the agent is stopped.
//!
//! Containers and containerd keep running when the agent stops. The next agent adopts them.

mod address;
mod driver;
mod hollow;
mod images;
mod logind;
mod pods;
mod reboot;
mod world;

use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use hollow::{HollowConfig, run_hollow};
pub use logind::LOGIND_CONFIGURATION;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::stat::Mode;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_image::provider::{CredentialProviders, ProviderError};
use trireme_image::pull_records::PullRecords;
use trireme_network::NetworkTasks;
use trireme_network::local::SharedLocalPods;
use trireme_network::pods::PodNetwork;
use trireme_network::state::SharedNetwork;
use trireme_node_base::cgroups::{GroupDriver, GroupNames, GroupSettings, Hierarchies, PodGroups, cpu_shares};
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_base::mounts::{unmount, unmount_below};
use trireme_node_base::paths::{Layout, make_private_directory, replace_file};
use trireme_node_base::time::wall_now;
use trireme_node_client::connection::{Cluster, Credentials, all_addresses, join_cluster};
use trireme_node_client::event_recorder::EventRecorder;
use trireme_node_client::identity::{IdentityStore, Validity};
use trireme_pod::journal::JournalStore;
use trireme_pod::pressure::PressurePolicy;
use trireme_pod::{NodeFacts, user_namespace};
use trireme_runtime::cni::PluginDirectories;
use trireme_runtime::containerd::{Containerd, ContainerdConfig, ContainerdError};
use trireme_runtime::cri::CriRuntime;
use trireme_runtime::process::ProcessRuntime;
use trireme_runtime::{Runtime, RuntimeError, RuntimeVersion};
use trireme_volume::plugins::Plugins;
use trireme_volume::sub_path::SubPathWatch;
use trireme_volume::tokens::Tokens;

use self::driver::EndPolicy;
use crate::config::{AgentConfig, RuntimeChoice};
use crate::node::{self, Shares};
use crate::operations::{OperationContext, Permits, Pulls, import_images};

/// OOM score adjustment of the agent, as the kubelet has it.
const OOM_SCORE: i32 = -999;

/// Errors that end the agent.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The data directory is not usable.
    #[error("cannot use the data directory {path}")]
    DataDirectory {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Another agent uses the same data directory.
    #[error("another agent is using the data directory {path}")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory was copied or moved while its pods ran. They would run twice.
    #[error(
        "pods still run from an earlier place of the data directory {path}; reboot the machine, or use the old --data-dir"
    )]
    Moved {
        /// The directory.
        path: PathBuf,
    },
    /// The agent's own containerd cannot be started.
    #[error("cannot start the container runtime")]
    Containerd(#[from] ContainerdError),
    /// The network plugin cannot be installed.
    #[error("the network plugin cannot be installed in {programs} and {configurations}")]
    Plugin {
        /// Directory of programs.
        programs: PathBuf,
        /// Directory of configurations.
        configurations: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The control groups of the node's pods cannot be removed.
    #[error("the control groups of the node's pods cannot be removed")]
    ControlGroups(#[source] std::io::Error),
    /// The network of the node's pods cannot be removed.
    #[error("the interfaces of the node's pods cannot be removed")]
    Interfaces(#[source] std::io::Error),
    /// The runtime cannot be used.
    #[error("cannot use the container runtime")]
    Runtime(#[from] RuntimeError),
    /// The configuration of credential providers is invalid.
    #[error("cannot use the credential providers")]
    CredentialProviders(#[from] ProviderError),
    /// There is neither a certificate nor a join token.
    #[error("this node has not joined a cluster yet; pass a join token and the address of a server")]
    NoToken,
    /// The certificate has expired, and there is no join token.
    #[error("this node's certificate has expired; pass a new join token")]
    Expired,
    /// The token is invalid, or the cluster refused the node.
    #[error("joining the cluster failed")]
    Join(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The stored certificate or the servers' addresses are invalid.
    #[error("the cluster's addresses or the node's certificate are invalid")]
    Client(#[from] trireme_client::ConfigError),
    /// The node's detected address has changed. The caller starts the program again.
    #[error("the node's address has changed to {0}; start the agent again")]
    AddressChanged(IpAddr),
}

/// Runs the agent until `shutdown` is cancelled. Containers keep running. When it returns, none of its tasks uses the
/// data directory any more.
///
/// # Errors
/// After it has joined, the agent ends only by `shutdown` or, if its program can restart, by [`AgentError::AddressChanged`].
/// It waits for an unreachable cluster or runtime.
pub async fn run(config: AgentConfig, shutdown: CancellationToken) -> Result<(), AgentError> {
    let work = start(&config);
    tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        () = config.switcher.leaving() => Ok(()),
        started = work => {
            let started = started?;
            let moved = new_address(started.detected, started.servers);
            tokio::select! {
                () = supervise(started.containerd) => Ok(()),
                () = connect_pods(started.pod_network, started.network, &started.events) => Ok(()),
                address = started.driver.run(shutdown, &config.switcher, moved) => match address {
                    Some(address) => Err(AgentError::AddressChanged(address)),
                    None => Ok(()),
                },
            }
        }
    }
}

async fn new_address(detected: Option<IpAddr>, servers: Vec<String>) -> IpAddr {
    match detected {
        Some(current) => address::changed(current, servers).await,
        None => std::future::pending().await,
    }
}

async fn connect_pods(pod_network: Option<PodNetwork>, network: SharedNetwork, events: &EventRecorder) {
    let warn = |message: String| {
        tracing::warn!(message, "pod network");
        events.tell_of_node(PodEvent::warning("PodNetworkDegraded", message));
    };
    match pod_network {
        Some(pod_network) => pod_network.run(network, warn).await,
        None => std::future::pending().await,
    }
}

/// Returns the host ids for pods with users of their own.
fn user_ids() -> Range<u32> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let found = user_namespace::ids_for_pods(&read("/etc/subuid"), &read("/etc/subgid"));
    found.unwrap_or_else(|problem| {
        tracing::warn!(problem, "pods cannot have users of their own");
        0..0
    })
}

async fn supervise(containerd: Option<Containerd>) {
    match containerd {
        Some(containerd) => containerd.supervise().await,
        None => std::future::pending().await,
    }
}

struct Started {
    driver: driver::Driver,
    containerd: Option<Containerd>,
    pod_network: Option<PodNetwork>,
    network: SharedNetwork,
    /// Service proxy, policies and DNS.
    _tasks: NetworkTasks,
    events: EventRecorder,
    /// The node's address, if the agent has detected it and can restart to take another one.
    detected: Option<IpAddr>,
    servers: Vec<String>,
    /// Held for as long as the agent runs.
    _lock: Flock<std::fs::File>,
}

async fn start(config: &AgentConfig) -> Result<Started, AgentError> {
    let unusable = |source| AgentError::DataDirectory {
        path: config.data_dir.clone(),
        source,
    };
    let layout = config.layout().map_err(unusable)?;
    let lock = open_data_directory(config, &layout)?;
    let store = IdentityStore::open(&layout).map_err(unusable)?;
    // Join first, to report an invalid token before anything is started.
    let credentials = credentials(config, &store).await?;
    if config.runtime != RuntimeChoice::Process {
        record_instance(config, &layout)?;
        protect_from_memory_shortage();
        // containerd inherits the mask. With a stricter one, other users than root cannot enter a container's root directory.
        nix::sys::stat::umask(Mode::S_IWGRP | Mode::S_IWOTH);
    }
    let (runtime, containerd) = start_runtime(config, &layout).await?;
    forget_service(&layout);
    let is_isolated = config.runtime != RuntimeChoice::Process;
    layout.logs().create(is_isolated).map_err(unusable)?;
    let plugins = Plugins::open(&layout);
    plugins.prepare(&layout, is_isolated).map_err(unusable)?;
    let version = runtime.version().await?;
    // An agent that was killed can leave some.
    trireme_node_base::paths::remove_tree(&layout.arriving_images()).map_err(unusable)?;
    import_operator_images(config, &layout, runtime.as_ref()).await;
    let cluster = Cluster::new(&credentials, Some(store), config.register_node)?;
    let cluster = cluster
        .with_switcher(Arc::clone(&config.switcher))
        .with_join_addresses(&config.servers);
    let capacity = node::measure(layout.root());
    let addresses = match &config.addresses[..] {
        [] => vec![node::own_address(&credentials.servers)],
        addresses => addresses.to_vec(),
    };
    let can_move = config.addresses.is_empty() && config.switcher.restarter().is_some();
    let detected = addresses.first().copied().filter(|_| can_move);
    let shares = Shares::of(config, &capacity);
    let names = GroupNames::new(&config.instance(), runtime.group_driver().await?);
    let facts = NodeFacts {
        name: config.node_name.clone(),
        addresses: addresses.clone(),
        memory_bytes: capacity.memory_bytes,
        runtime_name: version.name.clone(),
        layout: layout.clone(),
        allocatable: shares.allocatable.clone(),
        groups: names.clone(),
        labels: node::machine_labels(),
        features: runtime.features().await?,
        user_ids: user_ids(),
        unsafe_sysctls: config.unsafe_sysctls.clone(),
        seccomp_default: config.seccomp_default,
    };
    let groups = match config.runtime {
        RuntimeChoice::Process => None,
        RuntimeChoice::Containerd | RuntimeChoice::Cri { .. } => Some(prepare_groups(config, names, &shares).await),
    };
    let directory = node::directory_id(layout.root()).map_err(unusable)?;
    let mut object = node::object(
        config,
        (&addresses[..], directory),
        (&capacity, &layout.volumes()),
        (&version, &facts.features),
    );
    // Volumes that are still mounted must stay attached.
    object.status.get_or_insert_default().volumes_in_use = plugins.volumes.in_use().into_iter().collect();
    let images = runtime.images().await.unwrap_or_default();
    object.status.get_or_insert_default().images = images::listed(images);
    log_start(config, &version);
    let journals = JournalStore::open(&layout).map_err(unusable)?;
    let known = journals.load().map_err(unusable)?;
    layout.logs().adopt(known.values().map(|journal| &journal.identity));
    let (network, local_pods) = (SharedNetwork::default(), SharedLocalPods::default());
    let events = EventRecorder::default();
    let counts = OperationCounts::default();
    let (tasks, policies) = trireme_network::start(&config.network_config(), &network, &local_pods, &events, &counts);
    let pod_network = config.connects_pods().then(|| PodNetwork {
        node: config.node_name.clone(),
        instance: config.instance(),
        file: layout.pod_network(),
        runtime: Arc::clone(&runtime),
        owns_runtime: containerd.is_some(),
        tunnel: config.tunnel,
        stranded: tokio::sync::watch::Sender::default(),
    });
    let rebooted = reboot::event(layout.root(), &config.node_name, &trireme_node_base::time::boot_id());
    if let Some(event) = rebooted.map_err(unusable)? {
        events.tell_of_node(event);
    }
    let pressure = PressurePolicy {
        thresholds: config.eviction_hard.clone(),
        image_percents: config.image_percents,
    };
    let end = EndPolicy {
        grace: config.shutdown_grace,
        on_signal: config.ends_pods_on_stop,
    };
    let pulls = prepare_pulls(config, &layout, runtime.as_ref()).await?;
    let context = OperationContext {
        runtime,
        journals,
        layout,
        node: Arc::new(facts),
        events: events.clone(),
        permits: Permits::default(),
        groups,
        pulls,
        sub_paths: SubPathWatch::default(),
        network: network.clone(),
        local_pods,
        policies,
        tokens: Tokens::new(Some(cluster.clone())),
        plugins,
        counts,
    };
    let mut driver = driver::Driver::start(cluster, object, context, (known, pressure, end));
    driver.report_network(config);
    if let Some(pod_network) = &pod_network {
        driver.replace_stranded(pod_network.stranded.subscribe());
    }
    if let Some(source) = &config.static_pods {
        driver.run_static_pods(source.clone());
    }
    Ok(Started {
        driver,
        containerd,
        pod_network,
        network,
        _tasks: tasks,
        events,
        detected,
        servers: credentials.servers,
        _lock: lock,
    })
}

/// Makes the kernel end pods before the agent and the containerd that it starts. Without the privilege, nothing changes.
fn protect_from_memory_shortage() {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE.to_string()) {
        tracing::debug!(%error, "cannot lower the agent's OOM score");
    }
}

/// Returns the maximum number of processes of one pod. Without one, a pod that forks without end stops the whole machine.
fn pod_processes_max(config: &AgentConfig) -> Option<i64> {
    let of_machine = || share_of_processes(limits::POD_PROCESSES_DEFAULT_PERCENT);
    config.pod_processes_max.map(i64::from).or_else(of_machine)
}

fn share_of_processes(percent: i64) -> Option<i64> {
    Some(trireme_stats::processes()?.capacity * percent / 100)
}

/// Creates the control group of all pods, with what the machine has for them.
async fn prepare_groups(config: &AgentConfig, names: GroupNames, shares: &Shares) -> PodGroups {
    let groups = PodGroups::new(names, pod_processes_max(config));
    let usable = |name: &str| i64::try_from(shares.usable.get(name).copied().unwrap_or(0)).unwrap_or(i64::MAX);
    let all = GroupSettings {
        cpu_shares: cpu_shares(usable("cpu")),
        cpu_quota_micros: None,
        memory_bytes: Some(usable("memory") / 1_000),
        processes: share_of_processes(limits::ALL_PODS_PROCESSES_PERCENT),
    };
    if let Err(error) = groups.prepare(&all).await {
        // Pods that need their own groups fail with the same error.
        tracing::error!(%error, "cannot prepare the control group of all pods");
    }
    groups
}

/// File with the process id of the agent that has taken over all pods of its node.
fn service_mark(data_dir: &Path) -> PathBuf {
    data_dir.join("in-service")
}

/// Removes the mark when an agent starts or ends.
fn forget_service(layout: &Layout) {
    let _ = std::fs::remove_file(service_mark(layout.root()));
}

/// Writes the mark for [`is_in_service`].
fn mark_service(layout: &Layout) -> std::io::Result<()> {
    let text = std::process::id().to_string();
    replace_file(&service_mark(layout.root()), text.as_bytes(), 0o600)
}

/// Returns true if the agent with this process id has received the complete assignments of its node and reported its
/// pods.
#[must_use]
pub fn is_in_service(data_dir: &Path, process_id: u32) -> bool {
    let text = std::fs::read_to_string(service_mark(data_dir)).unwrap_or_default();
    text.trim().parse() == Ok(process_id)
}

fn log_start(config: &AgentConfig, version: &RuntimeVersion) {
    tracing::info!(
        node = config.node_name,
        runtime = version.name,
        runtime_version = version.version,
        "the agent is ready"
    );
}

fn open_data_directory(config: &AgentConfig, layout: &Layout) -> Result<Flock<std::fs::File>, AgentError> {
    let unusable = |source| AgentError::DataDirectory {
        path: config.data_dir.clone(),
        source,
    };
    // Paths of volumes are no secret, and their files are open to a container's users. A container runtime mounts them as root,
    // so only plain processes of other users need a way there.
    let mode = if config.runtime == RuntimeChoice::Process {
        0o711
    } else {
        0o700
    };
    let marks = trireme_node_base::paths::volume_marks(&layout.volumes());
    for directory in [layout.root().to_owned(), layout.pods(), layout.volumes(), marks] {
        make_private_directory(&directory).map_err(unusable)?;
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(&directory, permissions).map_err(unusable)?;
    }
    let file = std::fs::File::create(layout.root().join("lock")).map_err(unusable)?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| AgentError::InUse {
        path: config.data_dir.clone(),
    })
}

/// Records the agent's name on this machine. Fails if pods run under an earlier name, because this agent would not see them.
fn record_instance(config: &AgentConfig, layout: &Layout) -> Result<(), AgentError> {
    let has_pods = |instance: &str| {
        let groups =
            [GroupDriver::Cgroupfs, GroupDriver::Systemd].map(|driver| GroupNames::new(instance, driver).all_pods());
        groups
            .iter()
            .any(|group| !Hierarchies::of_machine().processes(&group.path()).is_empty())
    };
    match std::fs::read_to_string(layout.instance()) {
        Ok(earlier) if earlier == config.instance() => {}
        Ok(earlier) if has_pods(&earlier) => {
            return Err(AgentError::Moved {
                path: config.data_dir.clone(),
            });
        }
        // A node with a full disk must start, too.
        _ => drop(replace_file(&layout.instance(), config.instance().as_bytes(), 0o600)),
    }
    Ok(())
}

async fn credentials(config: &AgentConfig, store: &IdentityStore) -> Result<Credentials, AgentError> {
    let unusable = |source| AgentError::DataDirectory {
        path: config.data_dir.clone(),
        source,
    };
    if let Some(mut stored) = store.load().map_err(unusable)? {
        let has_ended = Validity::of(&stored.identity.cert_pem).is_none_or(|validity| validity.has_ended(wall_now()));
        if !has_ended {
            stored.servers = all_addresses(&stored.servers, &config.servers);
            return Ok(stored);
        }
        if config.token.is_none() {
            return Err(AgentError::Expired);
        }
    }
    let token = config.token.as_ref().ok_or(AgentError::NoToken)?;
    let installation = store.installation().map_err(unusable)?;
    let joined = join_cluster(&config.node_name, &installation, &config.servers, token).await;
    let joined = joined.map_err(|error| AgentError::Join(Box::new(error)))?;
    store.save(&joined).map_err(unusable)?;
    Ok(joined)
}

fn containerd_config(config: &AgentConfig, layout: &Layout) -> ContainerdConfig {
    ContainerdConfig {
        directory: layout.containerd(),
        run_directory: ContainerdConfig::default_run_directory(layout.root()),
        node: config.instance(),
        plugins: plugin_directories(config, layout),
    }
}

/// Directories in which the runtime looks for network plugins. Other programs install theirs only in the usual places.
fn plugin_directories(config: &AgentConfig, layout: &Layout) -> PluginDirectories {
    if config.runtime == RuntimeChoice::Containerd && config.connects_pods() {
        PluginDirectories::below(&layout.containerd())
    } else {
        let standard = PluginDirectories::standard();
        PluginDirectories {
            programs: config.cni_bin_dir.clone().unwrap_or(standard.programs),
            ..standard
        }
    }
}

fn install_plugin(config: &AgentConfig, layout: &Layout) -> Result<(), AgentError> {
    let directories = plugin_directories(config, layout);
    // The kernel's link to the running program means another one to each process that follows it.
    let program = std::fs::read_link(&config.shim.program).unwrap_or_else(|_| config.shim.program.clone());
    // The kernel adds this after a package has replaced the file. The new file is a plugin, too.
    let replaced = program.to_str().and_then(|path| path.strip_suffix(" (deleted)"));
    let program = replaced.map_or(program.as_path(), Path::new);
    PodNetwork::install(&directories, program, &config.instance(), &layout.pod_network()).map_err(|source| {
        AgentError::Plugin {
            programs: directories.programs,
            configurations: directories.configurations,
            source,
        }
    })
}

async fn start_runtime(
    config: &AgentConfig,
    layout: &Layout,
) -> Result<(Arc<dyn Runtime>, Option<Containerd>), AgentError> {
    if config.connects_pods() {
        install_plugin(config, layout)?;
    }
    Ok(match &config.runtime {
        RuntimeChoice::Containerd => {
            let containerd = Containerd::start(containerd_config(config, layout)).await?;
            (Arc::new(containerd.runtime().without_old_fifos()), Some(containerd))
        }
        RuntimeChoice::Cri { socket } => {
            let runtime = CriRuntime::new(socket, &config.instance(), layout.fifos(), layout.image_checks());
            let runtime = runtime.allowing_unchecked_images(config.allows_unchecked_images);
            (Arc::new(runtime.without_old_fifos()), None)
        }
        RuntimeChoice::Process => {
            let directory = layout.process_runtime();
            let runtime = ProcessRuntime::open(&directory, config.loopback_addresses(), config.shim.clone())?;
            (Arc::new(runtime), None)
        }
    })
}

/// Reads the credential providers, and who may use the node's images. Forgets images that are gone.
async fn prepare_pulls(config: &AgentConfig, layout: &Layout, runtime: &dyn Runtime) -> Result<Pulls, AgentError> {
    let providers = match &config.credential_providers {
        Some((file, directory)) => CredentialProviders::read(file, directory)?,
        None => CredentialProviders::default(),
    };
    let records = PullRecords::open(layout.pull_records());
    if let Ok(images) = runtime.images().await {
        records.repair(&images);
        records.retain(&images.into_iter().map(|image| image.id).collect());
    }
    let directories = [
        layout.kubelet().root(),
        trireme_node_base::kubelet_directory::STANDARD.as_ref(),
    ];
    Ok(Pulls::new(records, providers.with_docker_config(&directories)))
}

/// Imports the operator's image archives.
async fn import_operator_images(config: &AgentConfig, layout: &Layout, runtime: &dyn Runtime) {
    let records = PullRecords::open(layout.pull_records());
    if let Some(directory) = &config.image_dir {
        import_images(runtime, &records, directory).await;
    }
    let bundled = layout.root().join("images");
    if bundled.is_dir() {
        import_images(runtime, &records, &bundled).await;
    }
}

/// Stops all pods of this node, then its containerd and network. The agent must not be running.
/// Disks of others stay mounted in the data directory, so a deletion must skip them.
///
/// # Errors
/// Fails if something is still running afterwards.
pub async fn teardown(config: &AgentConfig) -> Result<(), AgentError> {
    let unusable = |source| AgentError::DataDirectory {
        path: config.data_dir.clone(),
        source,
    };
    let layout = config.layout().map_err(unusable)?;
    let _lock = open_data_directory(config, &layout)?;
    let (runtime, containerd) = start_runtime(config, &layout).await?;
    let removed = remove_sandboxes(&runtime).await;
    match containerd {
        // Continue if containerd cannot remove a sandbox: its processes are known and killed below.
        Some(containerd) => {
            containerd.stop().await?;
            containerd.kill_leftovers().await?;
            containerd.remove_run_directory();
        }
        None => {
            removed?;
            for place in trireme_volume::image::all_mounted(&layout) {
                runtime.release_image(&place).await?;
            }
        }
    }
    if matches!(config.runtime, RuntimeChoice::Cri { .. }) {
        let names = GroupNames::new(&config.instance(), runtime.group_driver().await?);
        PodGroups::new(names, None)
            .remove_all()
            .await
            .map_err(AgentError::ControlGroups)?;
    }
    trireme_runtime::daemon::remove_all(&config.instance()).await;
    trireme_network::remove(&config.network_config());
    if config.connects_pods() {
        PodNetwork::remove(&config.instance()).map_err(AgentError::Interfaces)?;
        if matches!(config.runtime, RuntimeChoice::Cri { .. }) {
            // A runtime that stays must not look for a plugin that goes.
            let _ = plugin_directories(config, &layout).uninstall();
        }
    }
    unmount_own(&layout).map_err(unusable)
}

/// Unmounts the directories in which the agent makes mounts. Other mounts in the data directory are the administrator's, and stay.
fn unmount_own(layout: &Layout) -> std::io::Result<()> {
    for directory in [layout.kubelet().root(), &layout.pods(), &layout.image_checks()] {
        unmount_below(directory)?;
        // The agent may have mounted the directory on itself to share it. That would prevent its deletion.
        if directory.parent() == Some(layout.root()) {
            unmount(directory)?;
        }
    }
    Ok(())
}

/// Removes all sandboxes in parallel. Continues after a failure.
async fn remove_sandboxes(runtime: &Arc<dyn Runtime>) -> Result<(), RuntimeError> {
    let mut removals = tokio::task::JoinSet::new();
    let permits = Arc::new(Semaphore::new(limits::OPERATIONS_IN_PARALLEL_MAX));
    let deadline = Instant::now() + limits::TEARDOWN_TIMEOUT;
    for sandbox in runtime.inventory().await?.sandboxes {
        let (runtime, permits) = (Arc::clone(runtime), Arc::clone(&permits));
        removals.spawn(trireme_task::boxed(async move {
            let _permit = permits.acquire().await.ok();
            let removal = runtime.remove_sandbox(&sandbox.id);
            let removed = match tokio::time::timeout_at(deadline, removal).await {
                Ok(removed) => removed,
                Err(_) => Err(RuntimeError::Failed {
                    operation: "removing a sandbox",
                    message: format!("no response after {} s", limits::TEARDOWN_TIMEOUT.as_secs()),
                }),
            };
            if let Err(error) = &removed {
                tracing::warn!(pod = %sandbox.pod, error = error.one_line(), "the container runtime cannot remove a pod");
            }
            removed
        }));
    }
    let removed = removals.join_all().await;
    removed.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_users_reach_volumes_only_for_plain_processes() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = AgentConfig::new("n", directory.path(), Vec::new());
        let layout = Layout::new(directory.path().to_owned());
        for (runtime, expected) in [(RuntimeChoice::Process, 0o711), (RuntimeChoice::Containerd, 0o700)] {
            config.runtime = runtime;
            let lock = open_data_directory(&config, &layout).unwrap();
            for path in [layout.root().to_owned(), layout.pods(), layout.volumes()] {
                let mode = std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap());
                assert_eq!(mode & 0o777, expected, "{}", path.display());
            }
            drop(lock);
        }
    }

    #[test]
    fn a_teardown_leaves_the_disks_of_others() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let script = "for place in containerd volumes other other/disk pods kubelet kubelet/a image-checks/a; do
            mkdir -p $place; mount -t tmpfs disk $place; mount --make-shared $place; done
            mkdir -p pods/uid/volume; mount --rbind other pods/uid/volume";
        let status = std::process::Command::new("sh")
            .args(["-ec", script])
            .current_dir(&root)
            .status();
        let unmounted = unmount_own(&Layout::new(root.clone()));
        let mut left = trireme_node_base::mounts::below(&root).unwrap();
        unmount_below(&root).unwrap();
        unmounted.unwrap();
        assert!(status.unwrap().success());
        left.sort();
        assert_eq!(
            left,
            ["containerd", "other", "other/disk", "volumes"].map(|name| root.join(name))
        );
    }

    #[test]
    fn no_pod_gets_all_process_ids() {
        let mut config = AgentConfig::new("n", "/data", Vec::new());
        assert!(pod_processes_max(&config).unwrap() < trireme_stats::processes().unwrap().capacity);
        config.pod_processes_max = Some(7);
        assert_eq!(pod_processes_max(&config), Some(7));
    }
}
