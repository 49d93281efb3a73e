//! The whole agent against a stand-in for the cluster: joining, running, restarting, being cut off.
use crate::support::cluster::TestCluster;
use crate::support::eventually;
use nix::mount::{MsFlags, mount};
use std::fmt::from_fn;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trireme_image::pack::HELLO_IMAGE;
use trireme_node_agent::{AgentConfig, AgentError, RuntimeChoice, teardown};
use trireme_proto::api::core::v1::{
    Container, ContainerStatus, HostPathVolumeSource, HttpGetAction, ObjectReference, PersistentVolume,
    PersistentVolumeClaimVolumeSource, PersistentVolumeSource, PersistentVolumeSpec, Pod, PodSpec, PodStatus, Probe,
    ProbeHandler, Volume, VolumeMount, VolumeSource,
};
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::v1::stream_frame::Frame;
use trireme_proto::v1::{self, AssignedKind};
use trireme_runtime::containerd::{ContainerdConfig, is_installed};
use trireme_runtime::process::ShimCommand;

/// Port on which the hello image serves.
const HELLO_PORT: i32 = 8080;

/// An agent that runs until it is stopped.
pub(crate) struct Agent {
    shutdown: CancellationToken,
    task: JoinHandle<Result<(), AgentError>>,
}

impl Agent {
    pub(crate) fn start(config: &AgentConfig) -> Self {
        let shutdown = CancellationToken::new();
        let task = trireme_task::spawn(trireme_node_agent::run(config.clone(), shutdown.clone()));
        Self { shutdown, task }
    }

    /// Ends the agent at whatever it does, as SIGKILL would.
    pub(crate) async fn kill(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }

    pub(crate) async fn stop(mut self) {
        self.shutdown.cancel();
        (&mut self.task).await.unwrap().unwrap();
    }
}

impl Drop for Agent {
    /// A test that fails must not leave its agent running.
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

pub(crate) fn config(directory: &Path, cluster: &TestCluster, runtime: RuntimeChoice) -> AgentConfig {
    crate::support::pack_hello(directory);
    let name = format!(
        "node-{}",
        directory.file_name().unwrap().to_str().unwrap().trim_start_matches('.')
    );
    let mut config = AgentConfig::new(
        name.to_lowercase(),
        directory.join("data"),
        vec![cluster.address.to_string()],
    );
    config.token = Some(cluster.token());
    config.runtime = runtime;
    config.image_dir = Some(directory.to_owned());
    // Tests must not depend on how full the machine's disk is.
    config.eviction_hard = "memory.available<100Mi".parse().unwrap();
    config.shim = ShimCommand {
        program: env!("CARGO_BIN_EXE_trireme-shim").into(),
        arguments: Vec::new(),
    };
    config
}

pub(crate) fn pod(name: &str, restart_policy: &str, arguments: &[&str]) -> Pod {
    let container = Container {
        name: "main".to_owned(),
        image: HELLO_IMAGE.to_owned(),
        args: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
        ..Container::default()
    };
    Pod {
        metadata: Some(ObjectMeta {
            namespace: "default".to_owned(),
            name: name.to_owned(),
            uid: format!("uid-{name}"),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            containers: vec![container],
            restart_policy: restart_policy.to_owned(),
            ..PodSpec::default()
        }),
        ..Pod::default()
    }
}

/// Adds a startup probe and a readiness probe.
fn with_probes(mut pod: Pod) -> Pod {
    let http_get = HttpGetAction {
        port: Some(HELLO_PORT.into()),
        ..HttpGetAction::default()
    };
    let probe = Probe {
        handler: Some(ProbeHandler {
            http_get: Some(http_get),
            ..ProbeHandler::default()
        }),
        period_seconds: 1,
        ..Probe::default()
    };
    let container = &mut pod.spec.as_mut().unwrap().containers[0];
    container.startup_probe = Some(Box::new(probe.clone()));
    container.readiness_probe = Some(Box::new(probe));
    pod
}

pub(crate) async fn reported(cluster: &TestCluster, uid: &str, wanted: impl Fn(&PodStatus) -> bool) -> PodStatus {
    let last = from_fn(|formatter| write!(formatter, "the wanted status of {uid}; last: {:?}", cluster.status(uid)));
    eventually(last, || async { cluster.status(uid).filter(|status| wanted(status)) }).await
}

pub(crate) fn main_container(status: &PodStatus) -> &ContainerStatus {
    &status.container_statuses[0]
}

pub(crate) fn is_ready(status: &PodStatus) -> bool {
    status.phase == "Running" && main_container(status).ready
}

pub(crate) fn started_at(status: &PodStatus) -> (String, i64) {
    let container = main_container(status);
    let running = container.state.as_ref().unwrap().running.as_ref().unwrap();
    (
        container.container_id.clone(),
        running.started_at.as_ref().unwrap().seconds,
    )
}

pub(crate) async fn log_of(
    cluster: &TestCluster,
    request_id: &str,
    uid: &str,
    logs: v1::LogsRequest,
) -> (String, String) {
    cluster
        .fetch_logs(
            request_id,
            uid,
            v1::LogsRequest {
                container: "main".to_owned(),
                ..logs
            },
        )
        .await;
    let ended = format!("{request_id} ended");
    eventually("the log arrives", || async {
        cluster.log(&ended)?;
        cluster.log(request_id)
    })
    .await
}

/// Runs a command in a pod's container. Returns what the agent sends.
async fn run_command(cluster: &TestCluster, uid: &str, command: &[&str]) -> Vec<Frame> {
    let exec = v1::ExecAction {
        container: "main".to_owned(),
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        streams: Some(v1::StandardStreams {
            stdout: true,
            ..Default::default()
        }),
    };
    let request = v1::StreamRequest {
        request_id: format!("stream-{uid}"),
        pod_uid: uid.to_owned(),
        target: Some(v1::StreamTarget {
            action: Some(v1::stream_target::Action::Exec(exec)),
            ..Default::default()
        }),
        ..Default::default()
    };
    let (_to_agent, mut from_agent) = cluster.open_stream(request).await;
    let mut frames = Vec::new();
    while let Some(frame) = from_agent.recv().await {
        frames.extend(frame.frame);
        let has_ended = matches!(frames.last(), Some(Frame::Outcome(_)));
        if has_ended {
            break;
        }
    }
    frames
}

/// The journey of a pod on one runtime: run, read its log, survive the agent, survive the cluster, end.
async fn journey(runtime: RuntimeChoice) {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let server = cluster.serve().await;
    let config = config(directory.path(), &cluster, runtime);
    let agent = Agent::start(&config);
    let outcome = trireme_task::spawn(journey_steps(cluster.clone(), config.clone(), agent, server)).await;
    eventually("everything is taken down", || async { teardown(&config).await.ok() }).await;
    outcome.unwrap();
}

async fn journey_steps(
    cluster: TestCluster,
    config: AgentConfig,
    agent: Agent,
    server: crate::support::cluster::Running,
) {
    let node = eventually("the node registers", || async { cluster.node() }).await;
    assert_eq!(node.metadata.unwrap().name, config.node_name);
    eventually("heartbeats say that it is ready", || async {
        cluster.heartbeats().last().filter(|heartbeat| heartbeat.ready).cloned()
    })
    .await;

    // Two replicas with the same port, and a log.
    cluster.put_pod(&pod("web-1", "Always", &[]));
    cluster.put_pod(&with_probes(pod("web-2", "Always", &[])));
    let first = reported(&cluster, "uid-web-1", is_ready).await;
    let second = reported(&cluster, "uid-web-2", is_ready).await;
    assert_ne!(first.pod_ip, second.pod_ip);
    let requests = AtomicUsize::new(0);
    let (log, error) = eventually("the server says where it serves", || async {
        let id = format!("log-{}", requests.fetch_add(1, Ordering::Relaxed));
        let (log, error) = log_of(&cluster, &id, "uid-web-1", v1::LogsRequest::default()).await;
        log.contains("hello: serving on").then_some((log, error))
    })
    .await;
    assert_eq!((log.lines().count(), error.as_str()), (1, ""));
    // A user follows a log for each pod of a full node.
    for number in 0..config.pods_max {
        let logs = v1::LogsRequest {
            container: "main".to_owned(),
            follow: true,
            ..Default::default()
        };
        cluster.fetch_logs(&format!("follow-{number}"), "uid-web-2", logs).await;
    }
    eventually("each followed log has begun", || async {
        let mut logs = (0..config.pods_max).map(|number| cluster.log(&format!("follow-{number}")));
        logs.all(|log| log.is_some_and(|(_, error)| error.is_empty()))
            .then_some(())
    })
    .await;
    let (_, error) = log_of(
        &cluster,
        "prev",
        "uid-web-1",
        v1::LogsRequest {
            previous: true,
            ..Default::default()
        },
    )
    .await;
    assert!(error.contains("no previous run"), "{error}");

    let frames = run_command(&cluster, "uid-web-1", &["/hello", "exit", "4"]).await;
    let [Frame::Answer(answer), Frame::Outcome(outcome)] = frames.as_slice() else {
        panic!("{frames:?}");
    };
    assert_eq!((answer.error.as_str(), outcome.exit_code), ("", 4));
    let frames = run_command(&cluster, "uid-web-9", &["/hello"]).await;
    let [Frame::Answer(answer)] = frames.as_slice() else {
        panic!("{frames:?}");
    };
    assert_eq!(answer.error, "the pod is not on this node");

    // The agent restarts: the same containers, with the same start times and counts.
    let before = (started_at(&first), started_at(&second));
    agent.stop().await;
    cluster.forget_statuses();
    let heartbeats = cluster.heartbeats().len();
    let agent = Agent::start(&config);
    let first = reported(&cluster, "uid-web-1", is_ready).await;
    let second = reported(&cluster, "uid-web-2", is_ready).await;
    assert_eq!((started_at(&first), started_at(&second)), before);
    assert!(!cluster.was_unready("uid-web-2"), "its probes keep their results");
    assert_eq!(main_container(&first).restart_count, 0);
    assert!(
        cluster.heartbeats()[heartbeats..]
            .iter()
            .all(|heartbeat| heartbeat.ready),
        "the node stays ready"
    );

    // The cluster goes away and comes back: nothing is ended, and the agent finds it again.
    server.kill().await;
    cluster.forget_statuses();
    let heartbeats = cluster.heartbeats().len();
    let server = cluster.serve().await;
    eventually("the agent comes back", || async {
        (cluster.heartbeats().len() > heartbeats).then_some(())
    })
    .await;

    // A pod that fails is restarted and counted, and its earlier log can be read.
    cluster.put_pod(&pod("crash", "Always", &["exit", "3"]));
    let status = reported(&cluster, "uid-crash", |status| {
        main_container(status).restart_count >= 1 && has_reason(status, "CrashLoopBackOff")
    })
    .await;
    let last = main_container(&status).last_state.clone().unwrap().terminated.unwrap();
    assert_eq!((last.exit_code, last.reason.as_str()), (3, "Error"));
    cluster.put_pod(&pod("job", "Never", &["exit", "0"]));
    reported(&cluster, "uid-job", |status| status.phase == "Succeeded").await;

    // Graceful deletion, and removal without waiting.
    cluster.delete_pod("uid-web-1", 10);
    eventually("the pod is reported as ended", || async {
        (!cluster.has_pod("uid-web-1")).then_some(())
    })
    .await;
    for uid in ["uid-web-2", "uid-crash", "uid-job"] {
        cluster.remove_pod(uid);
    }
    eventually("nothing is left", || async {
        let journals = std::fs::read_dir(config.data_dir.join("journal")).unwrap().count();
        let pods = std::fs::read_dir(config.data_dir.join("pods")).unwrap().count();
        (journals + pods == 0).then_some(())
    })
    .await;
    agent.stop().await;
    drop(server);
}

fn has_reason(status: &PodStatus, reason: &str) -> bool {
    let waiting = main_container(status)
        .state
        .as_ref()
        .and_then(|state| state.waiting.as_ref());
    waiting.is_some_and(|waiting| waiting.reason == reason)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pods_journey_as_a_process() {
    journey(RuntimeChoice::Process).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pods_journey_in_containerd() {
    if containerd_is_available() {
        journey(RuntimeChoice::Containerd).await;
    }
}

pub(crate) fn containerd_is_available() -> bool {
    trireme_require::root() && trireme_require::has(is_installed(), "containerd and runc")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_that_is_refused_does_not_keep_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    cluster.refuse_status("uid-bad");
    for name in ["bad", "one", "two"] {
        cluster.put_pod(&pod(name, "Always", &[]));
    }
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    for uid in ["uid-one", "uid-two"] {
        reported(&cluster, uid, is_ready).await;
    }
    agent.stop().await;
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_would_fill_the_agents_memory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let mut large = pod("large", "Always", &[]);
    large.spec.as_mut().unwrap().volumes = vec![Volume::default(); (50 << 20) / size_of::<Volume>()];
    cluster.put_pod(&large);
    cluster.put_pod(&pod("small", "Always", &[]));
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    reported(&cluster, "uid-large", |status| status.reason == "PodsTooLarge").await;
    reported(&cluster, "uid-small", is_ready).await;
    agent.stop().await;
    teardown(&config).await.unwrap();
}

/// A directory of the agent that is bound to the claim `data`.
pub(crate) fn local_volume(config: &AgentConfig) -> PersistentVolume {
    let annotation = ("trireme.io/local-volume-node".to_owned(), config.node_name.clone());
    PersistentVolume {
        metadata: Some(ObjectMeta {
            name: "pvc-1".to_owned(),
            uid: "uid-pvc-1".to_owned(),
            annotations: [annotation].into(),
            ..ObjectMeta::default()
        }),
        spec: Some(PersistentVolumeSpec {
            claim_ref: Some(ObjectReference {
                namespace: "default".to_owned(),
                name: "data".to_owned(),
                ..ObjectReference::default()
            }),
            persistent_volume_source: Some(PersistentVolumeSource {
                host_path: Some(HostPathVolumeSource {
                    path: "/var/lib/trireme/volumes/pvc-1_default_data".to_owned(),
                    ..HostPathVolumeSource::default()
                }),
                ..PersistentVolumeSource::default()
            }),
            ..PersistentVolumeSpec::default()
        }),
        ..PersistentVolume::default()
    }
}

/// Mounts the volume of the claim `data` at `/data`.
pub(crate) fn with_claim(mut pod: Pod) -> Pod {
    let spec = pod.spec.as_mut().unwrap();
    let claim = PersistentVolumeClaimVolumeSource {
        claim_name: "data".to_owned(),
        ..PersistentVolumeClaimVolumeSource::default()
    };
    spec.volumes = vec![Volume {
        name: "storage".to_owned(),
        volume_source: Some(VolumeSource {
            persistent_volume_claim: Some(claim),
            ..VolumeSource::default()
        }),
    }];
    spec.containers[0].volume_mounts = vec![VolumeMount {
        name: "storage".to_owned(),
        mount_path: "/data".to_owned(),
        ..VolumeMount::default()
    }];
    pod
}

/// A pod waits for its volume; the data survives the pod, and goes when the volume is deleted.
async fn volume_journey(runtime: RuntimeChoice) {
    let is_containerd = runtime == RuntimeChoice::Containerd;
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, runtime);
    let agent = Agent::start(&config);
    cluster.put_pod(&with_claim(pod("first", "Always", &[])));
    reported(&cluster, "uid-first", |status| {
        let waiting = main_container(status)
            .state
            .as_ref()
            .and_then(|state| state.waiting.as_ref());
        waiting.is_some_and(|waiting| waiting.message.contains("not bound"))
    })
    .await;
    cluster.put_volume(AssignedKind::PersistentVolume, &local_volume(&config));
    reported(&cluster, "uid-first", is_ready).await;
    let volume = config.data_dir.join("volumes/pvc-1_default_data");
    std::fs::write(volume.join("greeting"), "still here\n").unwrap();

    cluster.remove_pod("uid-first");
    cluster.put_pod(&with_claim(pod("second", "Never", &["cat", "/data/greeting"])));
    reported(&cluster, "uid-second", |status| {
        matches!(status.phase.as_str(), "Succeeded" | "Failed")
    })
    .await;
    if is_containerd {
        let (log, _) = log_of(&cluster, "data", "uid-second", v1::LogsRequest::default()).await;
        assert!(log.contains("still here"), "{log}");
    }
    assert!(volume.join("greeting").exists());

    // The pod's object is gone before its container, so its volume waits for the container.
    cluster.remove_pod("uid-second");
    cluster.put_volume(AssignedKind::RemovedVolume, &local_volume(&config));
    eventually("the directory is removed and reported", || async {
        (!cluster.has_volume("pvc-1")).then_some(())
    })
    .await;
    assert!(!volume.exists());
    agent.stop().await;
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_keeps_its_data_for_processes() {
    volume_journey(RuntimeChoice::Process).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_keeps_its_data_for_containers() {
    if containerd_is_available() {
        volume_journey(RuntimeChoice::Containerd).await;
    }
}

/// A user has removed the finalizer of a claim that is in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_volume_keeps_its_data_while_a_pod_runs() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    cluster.put_volume(AssignedKind::PersistentVolume, &local_volume(&config));
    cluster.put_pod(&with_claim(pod("database", "Always", &[])));
    reported(&cluster, "uid-database", is_ready).await;
    cluster.put_volume(AssignedKind::RemovedVolume, &local_volume(&config));
    // The agent gets the changes in order.
    cluster.put_pod(&pod("later", "Always", &[]));
    reported(&cluster, "uid-later", is_ready).await;
    let volume = config.data_dir.join("volumes/pvc-1_default_data");
    let was_kept = volume.exists();
    cluster.remove_pod("uid-database");
    eventually("the directory is removed", || async {
        (!volume.exists()).then_some(())
    })
    .await;
    agent.stop().await;
    teardown(&config).await.unwrap();
    assert!(was_kept);
}

/// Hides the network namespaces of the pods that run, as `ip netns add` does with those below `/run/netns`.
fn hide_namespaces(config: &AgentConfig) {
    let run_directory = ContainerdConfig::default_run_directory(&config.data_dir);
    let namespaces = run_directory.join("state/io.containerd.grpc.v1.cri/netns");
    assert!(std::fs::read_dir(&namespaces).unwrap().count() > 0);
    mount(
        Some(&namespaces),
        &namespaces,
        None::<&str>,
        MsFlags::MS_BIND,
        None::<&str>,
    )
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_sandbox_takes_neither_the_node_down_nor_keeps_it_up() {
    if !containerd_is_available() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Containerd);
    let agent = Agent::start(&config);
    let steps = trireme_task::spawn(broken_sandbox_steps(cluster.clone(), config.clone(), agent));
    let outcome = steps.await;
    teardown(&config).await.unwrap();
    let run_directory = ContainerdConfig::default_run_directory(&config.data_dir);
    assert!(!run_directory.exists(), "something of the runtime is left");
    let socket = run_directory.join("containerd.sock").display().to_string();
    let is_ours = |entry: std::io::Result<std::fs::DirEntry>| {
        let command = std::fs::read(entry.unwrap().path().join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&command).contains(&socket)
    };
    assert!(!std::fs::read_dir("/proc").unwrap().any(is_ours), "a shim is left");
    drop(server);
    outcome.unwrap();
}

async fn broken_sandbox_steps(cluster: TestCluster, config: AgentConfig, agent: Agent) {
    cluster.put_pod(&pod("broken", "Always", &[]));
    let before = reported(&cluster, "uid-broken", is_ready).await;
    hide_namespaces(&config);
    // A new agent has to ask for everything anew.
    agent.stop().await;
    cluster.forget_statuses();
    let agent = Agent::start(&config);
    cluster.put_pod(&pod("web", "Always", &[]));
    reported(&cluster, "uid-web", is_ready).await;
    let after = reported(&cluster, "uid-broken", is_ready).await;
    assert_eq!(started_at(&after), started_at(&before), "it runs on");
    // A heartbeat from before the first list says nothing about the runtime.
    let heartbeats = cluster.heartbeats().len();
    let next = eventually("the next heartbeat", || async {
        cluster.heartbeats().get(heartbeats).cloned()
    })
    .await;
    assert!(next.ready, "{}", next.message);
    agent.stop().await;
}

/// Containers of an earlier agent are ended only once the cluster has sent the node's pods.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_containers_wait_for_the_clusters_word() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    cluster.put_pod(&pod("web", "Always", &[]));
    reported(&cluster, "uid-web", is_ready).await;
    agent.stop().await;

    cluster.withhold_assignments(true);
    cluster.remove_pod("uid-web");
    let heartbeats = cluster.heartbeats().len();
    let agent = Agent::start(&config);
    eventually(
        "the agent is in session and has listed its runtime several times",
        || async {
            let fresh = cluster.heartbeats().split_off(heartbeats);
            (fresh.iter().filter(|heartbeat| heartbeat.ready).count() > 10).then_some(())
        },
    )
    .await;
    let containers = config.data_dir.join("process/containers");
    let is_running = || {
        std::fs::read_dir(&containers)
            .unwrap()
            .any(|entry| !entry.unwrap().path().join("exit.json").exists())
    };
    assert!(is_running(), "a container was ended before the cluster had spoken");
    cluster.withhold_assignments(false);
    eventually("the unwanted container is removed", || async {
        (!is_running()).then_some(())
    })
    .await;
    agent.stop().await;
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_stateful_pods_wait_after_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let mut member = pod("member", "Always", &[]);
    "members".clone_into(&mut member.spec.as_mut().unwrap().subdomain);
    cluster.put_pod(&member);
    cluster.put_pod(&pod("web", "Always", &[]));
    cluster.hold_after_restore(u32::MAX);
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    let again = config.clone();
    let steps = async move {
        reported(&cluster, "uid-web", is_ready).await;
        reported(&cluster, "uid-member", |status| {
            let waiting = main_container(status)
                .state
                .as_ref()
                .and_then(|state| state.waiting.as_ref());
            waiting.is_some_and(|waiting| waiting.message.contains("the cluster was restored"))
        })
        .await;
        cluster.hold_after_restore(1);
        agent.stop().await;
        let agent = Agent::start(&again);
        reported(&cluster, "uid-member", is_ready).await;
        agent.stop().await;
    };
    let outcome = trireme_task::spawn(steps).await;
    eventually("everything is taken down", || async { teardown(&config).await.ok() }).await;
    outcome.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_clear() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let good = config(directory.path(), &cluster, RuntimeChoice::Process);
    let outcome = |config: AgentConfig| async move {
        let error = trireme_node_agent::run(config, CancellationToken::new())
            .await
            .unwrap_err();
        let source = std::error::Error::source(&error)
            .map(ToString::to_string)
            .unwrap_or_default();
        format!("{error}: {source}")
    };
    let no_token = outcome(AgentConfig {
        token: None,
        ..good.clone()
    })
    .await;
    assert!(no_token.contains("pass a join token"), "{no_token}");
    let nonsense = outcome(AgentConfig {
        token: Some("nonsense".to_owned()),
        ..good.clone()
    })
    .await;
    assert!(nonsense.contains("token"), "{nonsense}");
    let wrong = good.token.clone().unwrap().replace("openSesame", "closed");
    let wrong = outcome(AgentConfig {
        token: Some(wrong),
        ..good.clone()
    })
    .await;
    assert!(wrong.contains("joining the cluster failed"), "{wrong}");

    let agent = Agent::start(&good);
    eventually("the node registers", || async { cluster.node() }).await;
    let in_use = outcome(good.clone()).await;
    assert!(in_use.contains("another agent is using"), "{in_use}");
    agent.stop().await;
}
