//! Runtime that runs pods as plain processes, for machines without root.
//!
//! There is no isolation. A container is a process group with its own environment, working directory and log, started
//! from its image's unpacked files. For pods this means:
//! - All pods share the host's network. Each gets its own loopback address in `TRIREME_POD_IP`; a program that binds it
//!   does not collide with other pods.
//! - A volume mounted at `/etc/app` is at `$TRIREME_VOLUMES/etc/app`.
//! - CPU and memory limits are not enforced.
//!
//! Commands run under a shim (see `shim`), so they outlive the agent. The next agent finds them by their records on
//! disk (see `records`).

mod images;
mod launch;
pub(crate) mod liveness;
mod log_writer;
mod loopback;
mod records;
mod shim;
mod streams;
mod terminal;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use images::ImageStore;
use nix::sys::signal::Signal;
use records::{
    CONTAINER_FILE, ContainerRecord, EXIT_FILE, ExitRecord, RUNNING_FILE, RunningRecord, SANDBOX_FILE, SandboxRecord,
};
pub use shim::shim_main;
use tokio::time::Instant;
use trireme_image::{ImageInfo, RegistryCredentials};
use trireme_node_base::time::{Moment, boot_id, wall_now};
use trireme_node_base::{limits, paths};

use super::{
    ContainerConfig, ContainerInfo, ContainerState, ExecOutcome, Inventory, Runtime, RuntimeError, RuntimeVersion,
    SandboxConfig, SandboxInfo, SandboxState, StreamEnds, StreamRun, StreamTo,
};
use crate::pod_cidr::PodCidr;

/// Polling period for processes that start or stop.
const POLL_PERIOD: Duration = Duration::from_millis(10);
/// Timeout for a shim to write the exit code after its command has ended.
const EXIT_RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a process group to disappear after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Exit code of a container that ended unobserved.
const LOST_EXIT_CODE: i32 = 137;

/// Command that starts a shim: a program that calls [`shim_main`].
#[derive(Clone, Debug)]
pub struct ShimCommand {
    /// The program.
    pub program: PathBuf,
    /// Arguments in front of the container's directory.
    pub arguments: Vec<OsString>,
}

impl Default for ShimCommand {
    /// Uses this program with the argument `shim`. The kernel's link to it stays valid if the file is replaced by a
    /// newer version.
    fn default() -> Self {
        Self {
            program: PathBuf::from("/proc/self/exe"),
            arguments: vec![OsString::from("shim")],
        }
    }
}

/// Runtime of plain processes.
#[derive(Debug)]
pub struct ProcessRuntime {
    sandboxes: PathBuf,
    containers: PathBuf,
    images: ImageStore,
    shim: ShimCommand,
    addresses: PodCidr,
    /// Serializes the choice of a free address.
    allocation: tokio::sync::Mutex<()>,
    /// Ids with unreadable records. Each is logged once.
    unreadable: Mutex<BTreeSet<String>>,
}

impl ProcessRuntime {
    /// Opens the runtime's directory, which may contain containers of an earlier agent.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn open(directory: &Path, addresses: PodCidr, shim: ShimCommand) -> Result<Self, RuntimeError> {
        let runtime = Self {
            sandboxes: directory.join("sandboxes"),
            containers: directory.join("containers"),
            images: ImageStore::open(directory)?,
            shim,
            addresses,
            allocation: tokio::sync::Mutex::new(()),
            unreadable: Mutex::default(),
        };
        for directory in [&runtime.sandboxes, &runtime.containers] {
            paths::make_private_directory(directory).map_err(io("creating the runtime's directory"))?;
        }
        Ok(runtime)
    }

    fn sandbox(&self, id: &str) -> Result<Option<SandboxRecord>, RuntimeError> {
        records::read(&records::directory_of(&self.sandboxes, id)?, SANDBOX_FILE)
    }

    fn container(&self, id: &str) -> Result<(PathBuf, ContainerRecord), RuntimeError> {
        let directory = records::directory_of(&self.containers, id)?;
        let record = records::read(&directory, CONTAINER_FILE)?;
        let record = record.ok_or_else(|| RuntimeError::NotFound {
            what: format!("container {id}"),
        })?;
        Ok((directory, record))
    }

    fn list_sandboxes(&self) -> Result<Vec<SandboxInfo>, RuntimeError> {
        let present = boot_id();
        let mut sandboxes = Vec::new();
        for id in records::list_ids(&self.sandboxes)? {
            let Some(record) = self.or_unlisted(&id, self.sandbox(&id)) else {
                continue;
            };
            let ready = !record.stopped && record.boot_id == present;
            sandboxes.push(SandboxInfo {
                id,
                pod: record.pod,
                attempt: record.attempt,
                state: if ready {
                    SandboxState::Ready
                } else {
                    SandboxState::NotReady
                },
                created_at: record.created_at,
                addresses: record.address.filter(|_| ready).into_iter().collect(),
            });
        }
        Ok(sandboxes)
    }

    fn list_containers(&self) -> Result<Vec<ContainerInfo>, RuntimeError> {
        let mut containers = Vec::new();
        for id in records::list_ids(&self.containers)? {
            let found = self.or_unlisted(&id, self.describe_if_there(&id));
            containers.extend(found);
        }
        Ok(containers)
    }

    /// Returns `None` without a record. Removing a container deletes its record first, so the rest is garbage.
    fn describe_if_there(&self, id: &str) -> Result<Option<ContainerInfo>, RuntimeError> {
        let directory = records::directory_of(&self.containers, id)?;
        match records::read::<ContainerRecord>(&directory, CONTAINER_FILE)? {
            Some(record) => describe(id.to_owned(), &directory, record).map(Some),
            None => Ok(None),
        }
    }

    /// Leaves out an item with damaged records, so that it does not hide the others.
    fn or_unlisted<T>(&self, id: &str, read: Result<Option<T>, RuntimeError>) -> Option<T> {
        read.unwrap_or_else(|error| {
            // A panic cannot leave the set inconsistent.
            let mut unreadable = self.unreadable.lock().unwrap_or_else(PoisonError::into_inner);
            if unreadable.insert(id.to_owned()) {
                tracing::warn!(id, error = error.one_line(), "not listed: its records cannot be read");
            }
            None
        })
    }

    fn containers_of(&self, sandbox_id: &str) -> Result<Vec<ContainerInfo>, RuntimeError> {
        let mut containers = self.list_containers()?;
        containers.retain(|container| container.sandbox_id == sandbox_id);
        Ok(containers)
    }

    fn free_address(&self) -> Result<IpAddr, RuntimeError> {
        let taken: BTreeSet<IpAddr> = self
            .list_sandboxes()?
            .into_iter()
            .flat_map(|sandbox| sandbox.addresses)
            .collect();
        let mut free = self.addresses.pod_addresses().map(IpAddr::V4);
        free.find(|address| !taken.contains(address))
            .ok_or_else(|| RuntimeError::Failed {
                operation: "choosing a pod address",
                message: format!("all addresses of {} are taken", self.addresses),
            })
    }

    async fn end_process(&self, directory: &Path, grace: Duration) -> Result<(), RuntimeError> {
        let Some(running) = records::read::<RunningRecord>(directory, RUNNING_FILE)? else {
            return Ok(());
        };
        let ended = || !running.process.is_alive();
        // Without a grace period, send only SIGKILL: the program must not exit in its own way.
        if !grace.is_zero() {
            running.process.signal_group(Signal::SIGTERM);
        }
        if grace.is_zero() || !wait_for(grace, ended).await {
            running.process.signal_group(Signal::SIGKILL);
            if !wait_for(KILL_TIMEOUT, ended).await {
                return Err(RuntimeError::Failed {
                    operation: "stopping a container",
                    message: "the process is still running after SIGKILL".to_owned(),
                });
            }
        }
        let exit_file = directory.join(EXIT_FILE);
        wait_for(EXIT_RECORD_TIMEOUT, || exit_file.exists() || !running.shim.is_alive()).await;
        Ok(())
    }
}

/// Waits until the condition holds. Returns false after the timeout.
async fn wait_for(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    loop {
        if condition() {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn io(operation: &'static str) -> impl FnOnce(std::io::Error) -> RuntimeError {
    move |source| RuntimeError::Io { operation, source }
}

/// Returns a container's state, from its records and processes.
fn describe(id: String, directory: &Path, record: ContainerRecord) -> Result<ContainerInfo, RuntimeError> {
    let running: Option<RunningRecord> = records::read(directory, RUNNING_FILE)?;
    let mut exit: Option<ExitRecord> = records::read(directory, EXIT_FILE)?;
    let alive = running
        .as_ref()
        .is_some_and(|running| running.process.is_alive() || running.shim.is_alive());
    if exit.is_none() && running.is_some() && !alive {
        // The shim may have written the record in the meantime.
        exit = records::read(directory, EXIT_FILE)?;
        if exit.is_none() {
            exit = Some(record_loss(directory)?);
        }
    }
    let state = match (&exit, &running) {
        (Some(_), _) => ContainerState::Exited,
        (None, Some(_)) => ContainerState::Running,
        (None, None) => ContainerState::Created,
    };
    let started_at = running.map_or(Moment::default(), |running| running.started_at);
    let exit = exit.unwrap_or(ExitRecord {
        exit_code: 0,
        finished_at: Moment::default(),
        reason: String::new(),
        message: String::new(),
    });
    Ok(ContainerInfo {
        id,
        sandbox_id: record.sandbox_id,
        pod: record.pod,
        name: record.name,
        attempt: record.attempt,
        state,
        image: record.image,
        image_id: record.image_id,
        user: None,
        created_at: record.created_at,
        started_at,
        finished_at: exit.finished_at,
        exit_code: exit.exit_code,
        reason: exit.reason,
        message: exit.message,
    })
}

/// Records that a container ended unobserved: its shim was killed, or the machine went down.
fn record_loss(directory: &Path) -> Result<ExitRecord, RuntimeError> {
    let exit = ExitRecord {
        exit_code: LOST_EXIT_CODE,
        finished_at: wall_now(),
        reason: "ContainerStatusUnknown".to_owned(),
        message: "the container ended unobserved".to_owned(),
    };
    records::write(directory, EXIT_FILE, &exit)?;
    Ok(exit)
}

fn fresh_id() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

/// Runs work with files on a thread of its own.
async fn blocking<T: Send + 'static>(
    operation: &'static str,
    work: impl FnOnce() -> Result<T, RuntimeError> + Send + 'static,
) -> Result<T, RuntimeError> {
    let done = trireme_task::spawn_blocking(work).await;
    done.map_err(|error| RuntimeError::Failed {
        operation,
        message: error.to_string(),
    })?
}

#[async_trait]
impl Runtime for ProcessRuntime {
    async fn version(&self) -> Result<RuntimeVersion, RuntimeError> {
        Ok(RuntimeVersion {
            name: "process".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }

    async fn check_ready(&self) -> Result<(), RuntimeError> {
        records::list_ids(&self.sandboxes).map(|_| ())
    }

    async fn inventory(&self) -> Result<Inventory, RuntimeError> {
        Ok(Inventory {
            sandboxes: self.list_sandboxes()?,
            containers: self.list_containers()?,
        })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String, RuntimeError> {
        if !config.runtime_handler.is_empty() {
            return Err(RuntimeError::Failed {
                operation: "making a sandbox",
                message: format!("plain processes have no runtime handler {:?}", config.runtime_handler),
            });
        }
        let _allocation = self.allocation.lock().await;
        let id = fresh_id();
        let directory = records::directory_of(&self.sandboxes, &id)?;
        let address = if config.host_network {
            None
        } else {
            Some(self.free_address()?)
        };
        paths::make_private_directory(&directory).map_err(io("making a sandbox"))?;
        let record = SandboxRecord {
            pod: config.pod.clone(),
            attempt: config.attempt,
            created_at: wall_now(),
            address,
            stopped: false,
            boot_id: boot_id(),
        };
        records::write(&directory, SANDBOX_FILE, &record)?;
        Ok(id)
    }

    async fn stop_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError> {
        let Some(mut record) = self.sandbox(sandbox_id)? else {
            return Ok(());
        };
        let mut outcome = Ok(());
        for container in self.containers_of(sandbox_id)? {
            outcome = self.stop_container(&container.id, Duration::ZERO).await.and(outcome);
        }
        outcome?;
        record.stopped = true;
        records::write(
            &records::directory_of(&self.sandboxes, sandbox_id)?,
            SANDBOX_FILE,
            &record,
        )
    }

    async fn remove_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError> {
        self.stop_sandbox(sandbox_id).await?;
        let mut outcome = Ok(());
        for container in self.containers_of(sandbox_id)? {
            outcome = self.remove_container(&container.id).await.and(outcome);
        }
        outcome?;
        let directory = records::directory_of(&self.sandboxes, sandbox_id)?;
        paths::remove_tree(&directory).map_err(io("removing a sandbox"))
    }

    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        self.images.info(image)
    }

    async fn images(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        let store = self.images.clone();
        blocking("listing images", move || store.list()).await
    }

    async fn remove_image(&self, image: &str) -> Result<(), RuntimeError> {
        let (store, image) = (self.images.clone(), image.to_owned());
        blocking("removing an image", move || store.remove(&image)).await
    }

    async fn pull_image(&self, image: &str, _credentials: Option<&RegistryCredentials>) -> Result<(), RuntimeError> {
        // This runtime has no registry: an image was imported or does not exist.
        let found = self.images.info(image)?;
        found.map(|_| ()).ok_or_else(|| RuntimeError::Pull {
            image: image.to_owned(),
            message: "this node runs plain processes and pulls no images; bring the image with `trireme image import`"
                .to_owned(),
        })
    }

    async fn import_image(&self, archive: &Path) -> Result<Vec<String>, RuntimeError> {
        let (store, archive) = (self.images.clone(), archive.to_owned());
        blocking("importing an image", move || store.import(&archive)).await
    }

    async fn mount_image(&self, image: &str, place: &Path) -> Result<(), RuntimeError> {
        let found = self.images.find(image)?.ok_or_else(|| RuntimeError::NotFound {
            what: format!("image {image}"),
        })?;
        match std::fs::remove_file(place) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("linking an image")(error)),
            _ => std::os::unix::fs::symlink(found.root, place).map_err(io("linking an image")),
        }
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        sandbox: &SandboxConfig,
        config: &ContainerConfig,
    ) -> Result<String, RuntimeError> {
        let record = self
            .sandbox(sandbox_id)?
            .filter(|record| !record.stopped)
            .ok_or_else(|| RuntimeError::NotFound {
                what: format!("sandbox {sandbox_id}"),
            })?;
        let image = self.images.find(&config.image)?.ok_or_else(|| RuntimeError::NotFound {
            what: format!("image {}", config.image),
        })?;
        let id = fresh_id();
        let directory = records::directory_of(&self.containers, &id)?;
        paths::make_private_directory(&directory).map_err(io("making a container"))?;
        let prepared = launch::prepare(sandbox_id, record.address, &directory, sandbox, config, &image);
        let written = prepared.and_then(|record| records::write(&directory, CONTAINER_FILE, &record));
        if let Err(error) = written {
            let _ = paths::remove_tree(&directory);
            return Err(error);
        }
        Ok(id)
    }

    async fn start_container(&self, container_id: &str) -> Result<(), RuntimeError> {
        let (directory, _) = self.container(container_id)?;
        if directory.join(RUNNING_FILE).exists() || directory.join(EXIT_FILE).exists() {
            return Ok(());
        }
        let mut shim = tokio::process::Command::new(&self.shim.program)
            .arg0("trireme")
            .args(&self.shim.arguments)
            .arg(&directory)
            .stdin(std::process::Stdio::null())
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null())
            .spawn()
            .map_err(io("starting a shim"))?;
        let (running, exit) = (directory.join(RUNNING_FILE), directory.join(EXIT_FILE));
        let started = wait_for(limits::SHIM_START_TIMEOUT, || running.exists() || exit.exists()).await;
        // The parent must wait for the child to avoid a zombie.
        trireme_task::spawn(async move { shim.wait().await });
        if started {
            Ok(())
        } else {
            Err(RuntimeError::Failed {
                operation: "starting a container",
                message: "the shim did not report in time".to_owned(),
            })
        }
    }

    async fn stop_container(&self, container_id: &str, grace: Duration) -> Result<(), RuntimeError> {
        let directory = records::directory_of(&self.containers, container_id)?;
        if directory.join(EXIT_FILE).exists() {
            return Ok(());
        }
        self.end_process(&directory, grace).await
    }

    async fn remove_container(&self, container_id: &str) -> Result<(), RuntimeError> {
        self.stop_container(container_id, Duration::ZERO).await?;
        let directory = records::directory_of(&self.containers, container_id)?;
        match std::fs::remove_file(directory.join(CONTAINER_FILE)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(io("removing a container")(error));
            }
            _ => {}
        }
        paths::remove_tree(&directory).map_err(io("removing a container"))
    }

    async fn main_process(&self, container_id: &str) -> Result<Option<i32>, RuntimeError> {
        let directory = records::directory_of(&self.containers, container_id)?;
        let running: Option<RunningRecord> = records::read(&directory, RUNNING_FILE)?;
        Ok(running
            .filter(|running| running.process.is_alive())
            .map(|running| running.process.pid))
    }

    async fn exec(
        &self,
        container_id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutcome, RuntimeError> {
        let (_, record) = self.container(container_id)?;
        launch::exec(&self.images, &record, command, timeout).await
    }

    async fn open_stream(&self, to: &StreamTo, ends: StreamEnds) -> Result<StreamRun, RuntimeError> {
        self.connect(to, ends).await
    }

    async fn reopen_log(&self, _container_id: &str) -> Result<(), RuntimeError> {
        Ok(())
    }
}
