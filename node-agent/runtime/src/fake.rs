//! In-memory runtime for tests and simulation. Its containers run until they are stopped.
//!
//! It passes the same conformance suite as the other runtimes. A container's arguments define what it does, like those
//! of the `hello` program: `exit N` ends at once with code N, everything else runs until it is stopped.

use super::stream::Frame;
use super::{
    ContainerConfig, ContainerInfo, ContainerState, ExecOutcome, ImageDetails, Inventory, Resources, Runtime,
    RuntimeError, RuntimeVersion, SandboxConfig, SandboxInfo, SandboxState, StreamEnds, StreamRun, StreamTo, stream,
};
use async_trait::async_trait;
use futures::FutureExt as _;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use trireme_image::{ImageInfo, ImageUser, RegistryCredentials};
use trireme_node_base::time::{Moment, wall_now};
use trireme_proto::v1::StreamChannel;

/// Exit code after SIGKILL.
pub const KILLED_EXIT_CODE: i32 = 137;

/// In-memory runtime.
#[derive(Debug, Default)]
pub struct FakeRuntime {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next_id: u32,
    images: BTreeSet<String>,
    sandboxes: BTreeMap<String, SandboxInfo>,
    containers: BTreeMap<String, FakeContainer>,
    failing: Option<String>,
    /// User setting of every image.
    user: String,
    /// Pulls of this image never finish.
    silent_image: String,
    /// Pulls of this registry user fail.
    refused_user: Option<String>,
    /// Size of every image's own variables, in bytes.
    image_words_bytes: usize,
    /// Registry users of the pulls so far.
    pulled_as: Vec<Option<String>>,
}

#[derive(Clone, Debug)]
struct FakeContainer {
    info: ContainerInfo,
    words: Vec<String>,
}

impl FakeRuntime {
    /// Creates a runtime with these images.
    #[must_use]
    pub fn with_images(images: &[&str]) -> Self {
        let runtime = Self::default();
        runtime.state().images = images.iter().map(|image| (*image).to_owned()).collect();
        runtime
    }

    /// Ends a running container with an exit code.
    pub fn exit(&self, container_id: &str, exit_code: i32) {
        if let Some(container) = self.state().containers.get_mut(container_id) {
            end(&mut container.info, exit_code);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn healthy(&self) -> Result<MutexGuard<'_, State>, RuntimeError> {
        let state = self.state();
        match &state.failing {
            Some(message) => Err(RuntimeError::Unreachable {
                message: message.clone(),
            }),
            None => Ok(state),
        }
    }
}

impl FakeRuntime {
    /// Makes the pulls of a registry user fail.
    pub fn refuse_user(&self, user: &str) {
        self.state().refused_user = Some(user.to_owned());
    }

    /// Sets the size of every image's own variables.
    pub fn set_image_words_bytes(&self, bytes: usize) {
        self.state().image_words_bytes = bytes;
    }

    /// Makes every call fail with this message until it is set to `None`.
    pub fn set_failing(&self, message: Option<&str>) {
        self.state().failing = message.map(str::to_owned);
    }

    /// Makes every image run as this user.
    pub fn set_image_user(&self, user: &str) {
        user.clone_into(&mut self.state().user);
    }

    /// Makes pulls of images whose names begin like this wait forever.
    pub fn silence_registry_of(&self, image: &str) {
        image.clone_into(&mut self.state().silent_image);
    }

    /// Returns the registry users of the pulls so far; `None` for an anonymous pull.
    pub fn pulled_as(&self) -> Vec<Option<String>> {
        self.state().pulled_as.clone()
    }
}

/// Returns the code with which a container ends at once, if its command line contains `exit N`.
pub fn requested_exit<'a>(mut words: impl Iterator<Item = &'a String>) -> Option<i32> {
    words.find(|word| *word == "exit")?;
    words.next().map(|code| code.parse().unwrap_or(2))
}

/// Marks a running container as ended.
pub fn end(info: &mut ContainerInfo, exit_code: i32) {
    if info.state != ContainerState::Exited {
        info.state = ContainerState::Exited;
        info.exit_code = exit_code;
        info.reason = if exit_code == 0 { "Completed" } else { "Error" }.to_owned();
        info.finished_at = wall_now();
    }
}

impl State {
    fn fresh_id(&mut self, kind: &str) -> String {
        self.next_id += 1;
        format!("{kind}-{}", self.next_id)
    }
}

#[async_trait]
impl Runtime for FakeRuntime {
    async fn version(&self) -> Result<RuntimeVersion, RuntimeError> {
        Ok(RuntimeVersion {
            name: "fake".to_owned(),
            version: "1".to_owned(),
        })
    }

    async fn check_ready(&self) -> Result<(), RuntimeError> {
        self.healthy().map(|_| ())
    }

    async fn inventory(&self) -> Result<Inventory, RuntimeError> {
        let state = self.healthy()?;
        Ok(Inventory {
            sandboxes: state.sandboxes.values().cloned().collect(),
            containers: state
                .containers
                .values()
                .map(|container| container.info.clone())
                .collect(),
        })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String, RuntimeError> {
        let mut state = self.healthy()?;
        let id = state.fresh_id("sandbox");
        let address = IpAddr::V4(Ipv4Addr::from_bits(
            Ipv4Addr::new(10, 0, 0, 0).to_bits() + state.next_id,
        ));
        let info = SandboxInfo {
            id: id.clone(),
            pod: config.pod.clone(),
            attempt: config.attempt,
            state: SandboxState::Ready,
            created_at: wall_now(),
            addresses: if config.host_network { Vec::new() } else { vec![address] },
        };
        state.sandboxes.insert(id.clone(), info);
        Ok(id)
    }

    async fn stop_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError> {
        let mut state = self.healthy()?;
        for container in state.containers.values_mut() {
            if container.info.sandbox_id == sandbox_id && container.info.state == ContainerState::Running {
                end(&mut container.info, KILLED_EXIT_CODE);
            }
        }
        if let Some(sandbox) = state.sandboxes.get_mut(sandbox_id) {
            sandbox.state = SandboxState::NotReady;
            sandbox.addresses.clear();
        }
        Ok(())
    }

    async fn remove_sandbox(&self, sandbox_id: &str) -> Result<(), RuntimeError> {
        let mut state = self.healthy()?;
        state
            .containers
            .retain(|_, container| container.info.sandbox_id != sandbox_id);
        state.sandboxes.remove(sandbox_id);
        Ok(())
    }

    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        let state = self.healthy()?;
        Ok(state.images.contains(image).then(|| ImageInfo {
            id: format!("id-of-{image}"),
            names: vec![image.to_owned()],
            user: ImageUser::parse(&state.user),
            digests: Vec::new(),
            size_bytes: 0,
            is_pinned: false,
        }))
    }

    async fn images(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        let state = self.healthy()?;
        let info = |image: &String| ImageInfo {
            id: format!("id-of-{image}"),
            names: vec![image.clone()],
            user: ImageUser::parse(&state.user),
            digests: Vec::new(),
            size_bytes: 0,
            is_pinned: false,
        };
        Ok(state.images.iter().map(info).collect())
    }

    async fn remove_image(&self, image: &str) -> Result<(), RuntimeError> {
        self.healthy()?.images.remove(image);
        Ok(())
    }

    async fn pull_image(&self, image: &str, credentials: Option<&RegistryCredentials>) -> Result<(), RuntimeError> {
        let is_silent = {
            let mut state = self.healthy()?;
            let user = credentials.map(|credentials| credentials.username.clone());
            if user.is_some() && user == state.refused_user {
                return Err(RuntimeError::Pull {
                    image: image.to_owned(),
                    message: "unauthorized".to_owned(),
                });
            }
            state.pulled_as.push(user);
            !state.silent_image.is_empty() && image.starts_with(&state.silent_image)
        };
        if is_silent {
            std::future::pending::<()>().await;
        }
        // Other pods can join meanwhile.
        tokio::task::yield_now().await;
        self.image(image).await?.map(|_| ()).ok_or_else(|| RuntimeError::Pull {
            image: image.to_owned(),
            message: "no such image".to_owned(),
        })
    }

    async fn image_details(&self, _image: &str) -> Result<ImageDetails, RuntimeError> {
        let state = self.healthy()?;
        Ok(ImageDetails {
            words_bytes: state.image_words_bytes,
            user: state.user.clone(),
        })
    }

    async fn import_image(&self, archive: &Path) -> Result<Vec<String>, RuntimeError> {
        let images = trireme_image::Archive::open(archive)?.images()?;
        let names: Vec<String> = images.into_iter().flat_map(|image| image.names).collect();
        self.healthy()?.images.extend(names.iter().cloned());
        Ok(names)
    }

    async fn mount_image(&self, image: &str, place: &Path) -> Result<(), RuntimeError> {
        let found = self.image(image).await?;
        found.ok_or_else(|| RuntimeError::NotFound {
            what: format!("image {image}"),
        })?;
        std::fs::create_dir_all(place).map_err(|source| RuntimeError::Io {
            operation: "mounting an image",
            source,
        })
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        sandbox: &SandboxConfig,
        config: &ContainerConfig,
    ) -> Result<String, RuntimeError> {
        let mut state = self.healthy()?;
        let is_ready = state
            .sandboxes
            .get(sandbox_id)
            .is_some_and(|sandbox| sandbox.state == SandboxState::Ready);
        if !is_ready {
            return Err(RuntimeError::NotFound {
                what: format!("sandbox {sandbox_id}"),
            });
        }
        if !state.images.contains(&config.image) {
            return Err(RuntimeError::NotFound {
                what: format!("image {}", config.image),
            });
        }
        let id = state.fresh_id("container");
        let info = ContainerInfo {
            id: id.clone(),
            sandbox_id: sandbox_id.to_owned(),
            pod: sandbox.pod.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            state: ContainerState::Created,
            image: config.image.clone(),
            image_id: format!("id-of-{}", config.image),
            user: None,
            created_at: wall_now(),
            started_at: Moment::default(),
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        };
        let words = config.command.iter().chain(&config.args).cloned().collect();
        state.containers.insert(id.clone(), FakeContainer { info, words });
        Ok(id)
    }

    async fn start_container(&self, container_id: &str) -> Result<(), RuntimeError> {
        let mut state = self.healthy()?;
        let container = state
            .containers
            .get_mut(container_id)
            .ok_or_else(|| RuntimeError::NotFound {
                what: format!("container {container_id}"),
            })?;
        if container.info.state != ContainerState::Created {
            return Ok(());
        }
        container.info.state = ContainerState::Running;
        container.info.started_at = wall_now();
        if let Some(code) = requested_exit(container.words.iter()) {
            end(&mut container.info, code);
        }
        Ok(())
    }

    async fn update_container(&self, _container_id: &str, _resources: &Resources) -> Result<(), RuntimeError> {
        self.healthy().map(drop)
    }

    async fn stop_container(&self, container_id: &str, grace: Duration) -> Result<(), RuntimeError> {
        let mut state = self.healthy()?;
        if let Some(container) = state.containers.get_mut(container_id)
            && container.info.state == ContainerState::Running
        {
            // It exits normally, unless the grace period is zero.
            end(&mut container.info, if grace.is_zero() { KILLED_EXIT_CODE } else { 0 });
        }
        Ok(())
    }

    async fn remove_container(&self, container_id: &str) -> Result<(), RuntimeError> {
        self.healthy()?.containers.remove(container_id);
        Ok(())
    }

    async fn main_process(&self, _container_id: &str) -> Result<Option<i32>, RuntimeError> {
        self.healthy().map(|_| None)
    }

    async fn exec(
        &self,
        container_id: &str,
        command: &[String],
        _timeout: Duration,
    ) -> Result<ExecOutcome, RuntimeError> {
        let state = self.healthy()?;
        let is_running = state
            .containers
            .get(container_id)
            .is_some_and(|container| container.info.state == ContainerState::Running);
        if !is_running {
            return Err(RuntimeError::NotFound {
                what: format!("running container {container_id}"),
            });
        }
        Ok(ExecOutcome {
            exit_code: requested_exit(command.iter()).unwrap_or(0),
            output: Vec::new(),
        })
    }

    /// Returns what the user sends.
    async fn open_stream(&self, to: &StreamTo, ends: StreamEnds) -> Result<StreamRun, RuntimeError> {
        let state = self.healthy()?;
        let (id, is_there) = match to {
            StreamTo::Command { container_id, .. } | StreamTo::Container { container_id, .. } => {
                (container_id, state.containers.contains_key(container_id))
            }
            StreamTo::Port { sandbox_id, .. } => (sandbox_id, state.sandboxes.contains_key(sandbox_id)),
        };
        if !is_there {
            return Err(RuntimeError::NotFound { what: id.clone() });
        }
        let StreamEnds { mut input, output } = ends;
        let run = async move {
            while let Some(Frame::Data(sent)) = input.recv().await {
                let _ = output.send(stream::data(StreamChannel::Stdout, sent.data)).await;
            }
            stream::exited(0)
        };
        Ok(run.boxed())
    }

    async fn reopen_log(&self, _container_id: &str) -> Result<(), RuntimeError> {
        self.healthy().map(|_| ())
    }
}
