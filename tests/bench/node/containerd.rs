//! Pods that are started by plain calls to a node's containerd: what the agent's own times are compared with.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use tokio::{sync::Semaphore, task::JoinSet, time::Instant};
use tonic::transport::{Channel, Endpoint};
use trireme_proto::cri::v1::{
    ContainerConfig, ContainerMetadata, CreateContainerRequest, ExecSyncRequest, ImageSpec, LinuxPodSandboxConfig,
    LinuxSandboxSecurityContext, PodSandboxConfig, PodSandboxMetadata, RemovePodSandboxRequest, RunPodSandboxRequest,
    SecurityProfile, StartContainerRequest, StopPodSandboxRequest, runtime_service_client::RuntimeServiceClient,
    security_profile::ProfileType,
};
use trireme_tests::harness::Cluster;

use super::IMAGE;

/// Pods that start at the same time. More make containerd slower.
const PARALLEL: usize = 8;
/// Seconds after which containerd ends a command.
const COMMAND_SECONDS: i64 = 30;

/// The containerd of a node.
#[derive(Clone)]
pub(super) struct Containerd {
    runtime: RuntimeServiceClient<Channel>,
    logs: PathBuf,
}

impl Containerd {
    /// Connects to the containerd that an agent has started.
    pub(super) async fn of_node(cluster: &Cluster, node: &str) -> Result<Self> {
        let directory = cluster.agent_dir(node);
        let path = directory.join("containerd/config.toml");
        let configuration = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        let mut lines = configuration.lines();
        let address = lines
            .find_map(|line| line.strip_prefix("address = "))
            .context("no address")?;
        let endpoint = Endpoint::try_from(format!("unix://{}", address.trim_matches('"')))?;
        Ok(Self {
            runtime: RuntimeServiceClient::new(endpoint.connect().await?),
            logs: directory.join("bench-logs"),
        })
    }

    /// Starts a pod with one container. Returns the sandbox's id.
    async fn start(mut self, name: String) -> Result<String> {
        let directory = self.logs.join(&name);
        std::fs::create_dir_all(&directory)?;
        let sandbox = PodSandboxConfig {
            metadata: Some(PodSandboxMetadata {
                name: name.clone(),
                uid: name.clone(),
                namespace: "bench".to_owned(),
                attempt: 0,
            }),
            hostname: name,
            log_directory: directory.display().to_string(),
            linux: Some(LinuxPodSandboxConfig {
                security_context: Some(LinuxSandboxSecurityContext {
                    // The agent and the kubelet give each sandbox this profile, and runc compiles it each time.
                    seccomp: Some(SecurityProfile {
                        profile_type: ProfileType::RuntimeDefault.into(),
                        ..SecurityProfile::default()
                    }),
                    ..LinuxSandboxSecurityContext::default()
                }),
                ..LinuxPodSandboxConfig::default()
            }),
            ..PodSandboxConfig::default()
        };
        let request = RunPodSandboxRequest {
            config: Some(sandbox.clone()),
            ..RunPodSandboxRequest::default()
        };
        let id = self.runtime.run_pod_sandbox(request).await?.into_inner().pod_sandbox_id;
        let container = ContainerConfig {
            metadata: Some(ContainerMetadata {
                name: "main".to_owned(),
                attempt: 0,
            }),
            image: Some(ImageSpec {
                image: IMAGE.to_owned(),
                ..ImageSpec::default()
            }),
            args: vec!["pause".to_owned()],
            log_path: "0.log".to_owned(),
            ..ContainerConfig::default()
        };
        let request = CreateContainerRequest {
            pod_sandbox_id: id.clone(),
            config: Some(container),
            sandbox_config: Some(sandbox),
        };
        let container_id = self.runtime.create_container(request).await?.into_inner().container_id;
        self.runtime
            .start_container(StartContainerRequest { container_id })
            .await?;
        Ok(id)
    }

    /// Measures the start of this many pods at once, and removes them.
    pub(super) async fn measure(&self, name: &str, count: usize) -> Result<Duration> {
        let permits = Arc::new(Semaphore::new(PARALLEL));
        let began = Instant::now();
        let mut starts = JoinSet::new();
        for number in 0..count {
            let (containerd, permits) = (self.clone(), Arc::clone(&permits));
            let name = format!("{name}-{number}");
            starts.spawn(trireme_task::boxed(async move {
                let _permit = permits.acquire_owned().await?;
                containerd.start(name).await
            }));
        }
        let started: Vec<Result<String>> = starts.join_all().await;
        let took = began.elapsed();
        let mut removals = JoinSet::new();
        for sandbox in started {
            let (mut runtime, pod_sandbox_id) = (self.runtime.clone(), sandbox?);
            removals.spawn(trireme_task::boxed(async move {
                let request = StopPodSandboxRequest {
                    pod_sandbox_id: pod_sandbox_id.clone(),
                };
                runtime.stop_pod_sandbox(request).await?;
                runtime
                    .remove_pod_sandbox(RemovePodSandboxRequest { pod_sandbox_id })
                    .await?;
                anyhow::Ok(())
            }));
        }
        removals.join_all().await.into_iter().collect::<Result<()>>()?;
        Ok(took)
    }

    /// Measures a command in a container.
    pub(super) async fn exec(&self, container_id: &str, command: &[&str]) -> Result<Duration> {
        let began = Instant::now();
        let request = ExecSyncRequest {
            container_id: container_id.to_owned(),
            cmd: command.iter().map(|word| (*word).to_owned()).collect(),
            timeout: COMMAND_SECONDS,
        };
        self.runtime.clone().exec_sync(request).await?;
        Ok(began.elapsed())
    }
}
