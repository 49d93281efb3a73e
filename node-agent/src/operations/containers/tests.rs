//! Tests of hooks and events with the in-memory runtime.

use super::*;
use crate::operations::{Permits, SaveTurn};
use prost::Message as _;
use std::path::{Path, PathBuf};
use trireme_network::state::SharedNetwork;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_base::paths::Layout;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_client::event_recorder::EventRecorder;
use trireme_pod::journal::JournalStore;
use trireme_pod::{NodeFacts, Operation, PullPolicy};
use trireme_proto::api::core::v1::{
    EnvVar, EnvVarSource, ExecAction, FileKeySelector, Lifecycle, LocalObjectReference, Pod, PodSpec, Secret,
    SleepAction, VolumeMount,
};
use trireme_proto::v1::network_entry::Value;
use trireme_proto::v1::{NetworkEntry, NetworkMessage, NetworkService, NetworkServicePort};
use trireme_runtime::fake::FakeRuntime;
use trireme_runtime::{ContainerState, Mount, Propagation, Runtime as _, Security};
use trireme_volume::tokens::Tokens;

struct Bench {
    runtime: Arc<FakeRuntime>,
    context: OperationContext,
    order: Order,
    _directory: tempfile::TempDir,
}

/// Creates a pod with one container whose hooks run these commands.
fn bench(post_start: Option<LifecycleHandler>, pre_stop: Option<LifecycleHandler>) -> Bench {
    let directory = tempfile::tempdir().unwrap();
    let layout = Layout::new(directory.path().to_owned());
    let container = Container {
        name: "web".to_owned(),
        image: "shop/web:1".to_owned(),
        lifecycle: Some(Box::new(Lifecycle {
            post_start,
            pre_stop,
            ..Lifecycle::default()
        })),
        ..Container::default()
    };
    let pod = Pod {
        spec: Some(PodSpec {
            containers: vec![container],
            ..PodSpec::default()
        }),
        ..Pod::default()
    };
    let node = NodeFacts {
        name: "n".to_owned(),
        addresses: Vec::new(),
        memory_bytes: 1,
        runtime_name: "fake".to_owned(),
        layout: layout.clone(),
        allocatable: trireme_node_base::resources::Amounts::new(),
        groups: trireme_node_base::cgroups::GroupNames::default(),
        labels: BTreeMap::new(),
        features: trireme_runtime::RuntimeFeatures::default(),
        user_ids: 0..0,
        unsafe_sysctls: Vec::new(),
        seccomp_default: false,
    };
    let plugins = trireme_volume::plugins::Plugins::open(&layout);
    let runtime = Arc::new(FakeRuntime::with_images(&["shop/web:1"]));
    let network = SharedNetwork::default();
    network.receive(NetworkMessage {
        revision: 1,
        ..NetworkMessage::default()
    });
    Bench {
        runtime: Arc::clone(&runtime),
        context: OperationContext {
            runtime,
            journals: JournalStore::open(&layout).unwrap(),
            layout,
            node: Arc::new(node),
            events: EventRecorder::default(),
            permits: Permits::default(),
            groups: None,
            pulls: crate::operations::Pulls::default(),
            sub_paths: trireme_volume::sub_path::SubPathWatch::default(),
            network,
            local_pods: trireme_network::local::SharedLocalPods::default(),
            policies: trireme_network::pod_filter::PolicyBarrier::default(),
            tokens: Tokens::new(None),
            plugins,
            counts: OperationCounts::default(),
        },
        order: Order {
            ended: Vec::new(),
            identity: PodIdentity::default(),
            journal: None,
            turn: SaveTurn::default(),
            operation: None,
            pod: Some(Arc::new(pod)),
            outdated: trireme_pod::resize::Grants::new(),
            references: tokio::sync::watch::channel(Arc::default()).1,
            pod_addresses: Vec::new(),
            targets: Targets::new(),
        },
        _directory: directory,
    }
}

fn command(words: &[&str]) -> Option<LifecycleHandler> {
    Some(LifecycleHandler {
        exec: Some(ExecAction {
            command: words.iter().map(|word| (*word).to_owned()).collect(),
        }),
        ..LifecycleHandler::default()
    })
}

fn sleep(seconds: i64) -> Option<LifecycleHandler> {
    Some(LifecycleHandler {
        sleep: Some(SleepAction { seconds }),
        ..LifecycleHandler::default()
    })
}

impl Bench {
    async fn operate(&self, operation: Operation, targets: Targets) -> Result<(), OrderFailure> {
        let order = Order {
            operation: Some(operation),
            targets,
            ..self.order.clone()
        };
        self.context.carry_out(order).await.result
    }

    async fn start(&self) -> Result<(), OrderFailure> {
        self.start_with(Security::default()).await
    }

    async fn start_with(&self, security: Security) -> Result<(), OrderFailure> {
        let runtime = &self.context.runtime;
        let sandbox_id = runtime.run_sandbox(&SandboxConfig::default()).await.unwrap();
        let policy = PullPolicy::IfNotPresent;
        let image = "shop/web:1".to_owned();
        self.operate(
            Operation::EnsureImage {
                image: image.clone(),
                policy,
            },
            Targets::new(),
        )
        .await?;
        let container = ContainerConfig {
            name: "web".to_owned(),
            image,
            security,
            ..ContainerConfig::default()
        };
        let operation = Operation::RunContainer {
            sandbox_id,
            sandbox: Box::default(),
            container: Box::new(container),
        };
        self.operate(operation, Targets::new()).await
    }

    async fn container(&self) -> (String, ContainerState, i32) {
        let inventory = self.context.runtime.inventory().await.unwrap();
        let found = &inventory.containers[0];
        (found.id.clone(), found.state, found.exit_code)
    }

    async fn stop(&self, grace: Duration, is_ending: bool) {
        let (id, ..) = self.container().await;
        let target = Target {
            name: "web".to_owned(),
            is_ending,
            ..Target::default()
        };
        let operation = Operation::StopContainers {
            container_ids: vec![id.clone()],
            grace,
        };
        self.operate(operation, Targets::from([(id, target)])).await.unwrap();
    }
}

#[tokio::test]
async fn a_start_is_told_and_its_hook_runs() {
    let bench = bench(command(&["warm-up"]), None);
    bench.start().await.unwrap();
    assert_eq!(bench.container().await.1, ContainerState::Running);
    assert_eq!(bench.context.events.reasons(), ["Pulled", "Created", "Started"]);
}

#[tokio::test]
async fn labels_that_are_not_applied_are_told() {
    for (level, is_told) in [("", false), ("s0:c1", true)] {
        let mut bench = bench(None, None);
        let spec = Arc::make_mut(bench.order.pod.as_mut().unwrap()).spec.as_mut().unwrap();
        let security = spec.security_context.get_or_insert_default();
        level.clone_into(&mut security.se_linux_options.get_or_insert_default().level);
        bench.start().await.unwrap();
        let told = bench.context.events.reasons();
        assert_eq!(told.iter().any(|reason| reason == "SecurityProfileNotApplied"), is_told);
    }
}

#[tokio::test]
async fn a_container_whose_first_hook_fails_is_ended() {
    let bench = bench(command(&["exit", "3"]), None);
    let failure = bench.start().await.unwrap_err();
    assert_eq!(failure.reason, "PostStartHookError");
    assert_eq!(failure.message, "PostStartHook failed: command exited with code 3");
    assert_eq!(bench.container().await.1, ContainerState::Exited);
    let told = bench.context.events.reasons();
    assert_eq!(told, ["Pulled", "Created", "Started", "FailedPostStartHook", "Killing"]);
}

#[tokio::test]
async fn the_last_hook_runs_after_a_failed_first_one() {
    let bench = bench(command(&["exit", "3"]), command(&["exit", "4"]));
    bench.start().await.unwrap_err();
    let told = bench.context.events.reasons().split_off(3);
    assert_eq!(told, ["FailedPostStartHook", "Killing", "FailedPreStopHook"]);
}

#[tokio::test]
async fn a_container_does_not_start_on_a_volume_that_is_not_mounted() {
    for source in [
        r#""nfs":{"server":"files","path":"/"}"#,
        r#""csi":{"driver":"disks.example.com"}"#,
    ] {
        let mut bench = bench(None, None);
        let app = r#"{"volumeMounts":[{"name":"data"}]}"#;
        let text = format!(r#"{{"spec":{{"containers":[{app}],"volumes":[{{"name":"data",{source}}}]}}}}"#);
        let pod: Pod = trireme_proto::json::decode(text.as_bytes()).unwrap().value;
        bench.order.identity.uid = "u1".to_owned();
        bench.order.pod = Some(Arc::new(pod));
        let layout = &bench.context.layout;
        let host_path = if source.contains("nfs") {
            layout.pod("u1").unwrap().join("volumes/data")
        } else {
            layout.kubelet().published("u1", "data", false).unwrap()
        };
        let mount = Mount {
            volume: "data".to_owned(),
            container_path: "/data".to_owned(),
            host_path,
            sub_path: PathBuf::new(),
            read_only: false,
            recursive_read_only: false,
            propagation: Propagation::None,
        };
        let container = ContainerConfig {
            mounts: vec![mount],
            ..ContainerConfig::default()
        };
        let refused = bench
            .context
            .require_mounts(&bench.order, &container)
            .await
            .unwrap_err();
        assert_eq!(refused.reason, VOLUME_NOT_MOUNTED, "{source}");
    }
}

#[tokio::test]
async fn a_start_checks_the_local_volumes_that_it_mounts() {
    let mut bench = bench(None, None);
    let disk = bench.context.layout.root().canonicalize().unwrap().join("disk");
    let pod = br#"{"spec":{"volumes":[{"name":"data","persistentVolumeClaim":{"claimName":"data"}}]}}"#;
    let pod: Pod = trireme_proto::json::decode(pod).unwrap().value;
    let bound = serde_json::json!({"spec": {"claimRef": {"name": "data"}, "local": {"path": disk}}});
    let bound = trireme_proto::json::decode_value(&bound).unwrap().value;
    let mut references = trireme_pod::References::default();
    references.volumes.insert("disk".to_owned(), bound);
    bench.order.references = tokio::sync::watch::channel(Arc::new(references)).1;
    bench.order.identity.uid = "u1".to_owned();
    bench.order.pod = Some(Arc::new(pod));
    let record = bench.context.layout.pod("u1").unwrap().join("disk-of-data");
    let refusal = async |volume: &str, propagation| {
        let mount = Mount {
            volume: volume.to_owned(),
            container_path: "/data".to_owned(),
            host_path: disk.clone(),
            sub_path: PathBuf::new(),
            read_only: false,
            recursive_read_only: false,
            propagation,
        };
        let container = ContainerConfig {
            mounts: vec![mount],
            ..ContainerConfig::default()
        };
        let checked = bench.context.require_mounts(&bench.order, &container).await;
        checked.err().map(|failure| failure.reason)
    };
    let (plain, shared) = (Propagation::None, Propagation::Bidirectional);
    assert_eq!(refusal("data", shared).await, Some(VOLUME_NOT_MOUNTED), "no path");
    std::fs::create_dir(&disk).unwrap();
    assert_eq!(refusal("data", plain).await, None, "the record cannot be written");

    std::fs::create_dir_all(&record).unwrap();
    let unreadable = refusal("data", plain).await;
    assert_eq!(unreadable, Some("CreateContainerConfigError"));
    std::fs::remove_dir(&record).unwrap();

    assert_eq!(refusal("other", plain).await, None);
    assert!(!record.exists());
    assert_eq!(refusal("data", plain).await, None);
    assert!(record.exists());

    // The record names a mount that is gone.
    std::fs::write(&record, disk.to_str().unwrap()).unwrap();
    assert_eq!(refusal("data", shared).await, Some(VOLUME_NOT_MOUNTED));
    assert_eq!(refusal("data", plain).await, Some(VOLUME_NOT_MOUNTED));
}

#[tokio::test]
async fn a_hook_can_run_again_in_its_container() {
    let bench = bench(command(&["exit", "3"]), None);
    let sandbox = SandboxConfig::default();
    let sandbox_id = bench.runtime.run_sandbox(&sandbox).await.unwrap();
    let config = ContainerConfig {
        name: "web".to_owned(),
        image: "shop/web:1".to_owned(),
        ..ContainerConfig::default()
    };
    let created = bench.runtime.create_container(&sandbox_id, &sandbox, &config);
    let container_id = created.await.unwrap();
    bench.runtime.start_container(&container_id).await.unwrap();
    let target = Target {
        name: "web".to_owned(),
        ..Target::default()
    };
    let targets = Targets::from([(container_id.clone(), target)]);
    let operation = Operation::StartContainer {
        container_id,
        is_running: true,
    };
    let failure = bench.operate(operation, targets).await.unwrap_err();
    assert_eq!(failure.reason, "PostStartHookError");
    assert_eq!(bench.context.events.reasons(), ["FailedPostStartHook", "Killing"]);
}

#[tokio::test]
async fn a_hook_that_takes_all_of_the_grace_period_leaves_a_little_of_it() {
    for (seconds, grace, told) in [(0, 30, 1), (1_000, 1, 2)] {
        let bench = bench(None, sleep(seconds));
        bench.start().await.unwrap();
        bench.stop(Duration::from_secs(grace), false).await;
        // It was stopped, not killed.
        let (_, state, exit_code) = bench.container().await;
        assert_eq!((state, exit_code), (ContainerState::Exited, 0));
        let about_end = bench.context.events.reasons().split_off(3);
        assert_eq!(about_end, ["Killing", "FailedPreStopHook"][..told]);
    }
}

#[tokio::test]
async fn a_kill_and_a_second_order_run_no_hook() {
    for (grace, is_ending, told) in [(0, false, 1), (30, true, 0)] {
        let bench = bench(None, sleep(1_000));
        bench.start().await.unwrap();
        let stopped = bench.stop(Duration::from_secs(grace), is_ending);
        tokio::time::timeout(Duration::from_secs(60), stopped).await.unwrap();
        let killings = bench.context.events.reasons();
        assert_eq!(killings.iter().filter(|reason| **reason == "Killing").count(), told);
        assert_eq!(bench.container().await.1, ContainerState::Exited);
    }
}

#[tokio::test(start_paused = true)]
async fn sidecars_end_after_the_containers_that_need_them() {
    let mut bench = bench(None, sleep(5));
    let sidecar = |name: &str| Container {
        name: name.to_owned(),
        restart_policy: Some("Always".to_owned()),
        ..Container::default()
    };
    let spec = Arc::make_mut(bench.order.pod.as_mut().unwrap()).spec.as_mut().unwrap();
    spec.init_containers = vec![sidecar("proxy"), sidecar("logs")];
    let runtime = Arc::clone(&bench.context.runtime);
    let sandbox = SandboxConfig::default();
    let sandbox_id = runtime.run_sandbox(&sandbox).await.unwrap();
    let mut targets = Targets::new();
    for name in ["proxy", "logs", "web"] {
        let config = ContainerConfig {
            name: name.to_owned(),
            image: "shop/web:1".to_owned(),
            ..ContainerConfig::default()
        };
        let id = runtime.create_container(&sandbox_id, &sandbox, &config).await.unwrap();
        runtime.start_container(&id).await.unwrap();
        let target = Target {
            name: name.to_owned(),
            ..Target::default()
        };
        targets.insert(id, target);
    }
    let operation = Operation::StopContainers {
        container_ids: targets.keys().cloned().collect(),
        grace: Duration::from_secs(30),
    };
    bench.operate(operation, targets).await.unwrap();
    let mut ended = runtime.inventory().await.unwrap().containers;
    ended.sort_by_key(|container| container.finished_at);
    let names: Vec<&str> = ended.iter().map(|container| container.name.as_str()).collect();
    assert_eq!(names, ["web", "logs", "proxy"]);
    assert!(ended.iter().all(|container| container.exit_code == 0), "{ended:?}");
}

#[tokio::test]
async fn command_lines_and_sub_paths_can_name_variables_of_services_and_files() {
    let mut bench = bench(None, None);
    (bench.order.identity.uid, bench.order.identity.namespace) = ("u1".to_owned(), "shop".to_owned());
    let volume = bench.context.layout.pod("u1").unwrap().join("volumes/shared");
    std::fs::create_dir_all(&volume).unwrap();
    std::fs::write(volume.join("env"), "PLACE='today'").unwrap();
    let service = NetworkService {
        name: "web".into(),
        cluster_ips: vec!["10.96.0.20".to_owned()],
        ports: vec![NetworkServicePort::default()],
        ..NetworkService::default()
    };
    let entry = NetworkEntry {
        key: "service/shop/web".to_owned(),
        value: Some(Value::Service(service)),
    };
    bench.context.network.receive(NetworkMessage {
        revision: 2,
        entries: vec![entry.encode_to_vec().into()],
        ..NetworkMessage::default()
    });
    let of_file = FileKeySelector {
        volume_name: "shared".to_owned(),
        path: "env".to_owned(),
        key: "PLACE".to_owned(),
        optional: None,
    };
    let spec = Arc::make_mut(bench.order.pod.as_mut().unwrap()).spec.as_mut().unwrap();
    let container = &mut spec.containers[0];
    container.args = vec!["--at=$(WEB_SERVICE_HOST)".to_owned()];
    container.env = vec![EnvVar {
        name: "PLACE".to_owned(),
        value_from: Some(
            EnvVarSource {
                file_key_ref: Some(of_file),
                ..EnvVarSource::default()
            }
            .into(),
        ),
        ..EnvVar::default()
    }];
    container.volume_mounts = vec![VolumeMount {
        name: "files".to_owned(),
        mount_path: "/files".to_owned(),
        sub_path_expr: "$(PLACE)/$(WEB_SERVICE_HOST)".to_owned(),
        ..VolumeMount::default()
    }];
    let mut config = ContainerConfig {
        name: "web".to_owned(),
        mounts: vec![Mount {
            volume: "files".to_owned(),
            container_path: "/files".to_owned(),
            host_path: PathBuf::new(),
            sub_path: PathBuf::from("$(PLACE)/$(WEB_SERVICE_HOST)"),
            read_only: false,
            recursive_read_only: false,
            propagation: Propagation::None,
        }],
        ..ContainerConfig::default()
    };
    let resolved = bench.context.resolve_variables(&bench.order, 0, &mut config).await;
    assert_eq!(resolved, Ok(()));
    assert_eq!(config.args, ["--at=10.96.0.20"]);
    assert_eq!(config.mounts[0].sub_path, Path::new("today/10.96.0.20"));
    assert!(config.env.contains(&("PLACE".to_owned(), "today".to_owned())));
}

#[tokio::test]
async fn an_image_that_is_not_there_is_told() {
    let bench = bench(None, None);
    let operation = Operation::EnsureImage {
        image: "shop/none:1".to_owned(),
        policy: PullPolicy::IfNotPresent,
    };
    let failure = bench.operate(operation, Targets::new()).await.unwrap_err();
    assert_eq!(failure.reason, "ErrImagePull");
    assert_eq!(bench.context.events.reasons(), ["Pulling", "Failed", "Failed"]);
}

#[tokio::test]
async fn a_check_for_an_image_is_not_counted_as_a_pull() {
    let bench = bench(None, None);
    let check = Operation::EnsureImage {
        image: "shop/web:1".to_owned(),
        policy: PullPolicy::IfNotPresent,
    };
    bench.operate(check, Targets::new()).await.unwrap();
    assert_eq!(bench.context.counts.of_operation("pull_image"), (0, 0));
    bench.operate(pull("shop/web:1"), Targets::new()).await.unwrap();
    bench.operate(pull("shop/none:1"), Targets::new()).await.unwrap_err();
    assert_eq!(bench.context.counts.of_operation("pull_image"), (2, 1));
}

fn pull(image: &str) -> Operation {
    Operation::EnsureImage {
        image: image.to_owned(),
        policy: PullPolicy::Always,
    }
}

#[tokio::test]
async fn slow_pulls_and_hooks_hold_up_no_other_start() {
    let bench = Arc::new(bench(sleep(1_000), None));
    bench.runtime.silence_registry_of("shop/slow:");
    // These tasks run until the test ends.
    let mut slow = tokio::task::JoinSet::new();
    for tag in 0..limits::PULLS_IN_PARALLEL_MAX.max(limits::OPERATIONS_IN_PARALLEL_MAX) {
        let bench = Arc::clone(&bench);
        slow.spawn(trireme_task::boxed(async move {
            bench.operate(pull(&format!("shop/slow:{tag}")), Targets::new()).await
        }));
    }
    let count = limits::OPERATIONS_IN_PARALLEL_MAX + 1;
    for _ in 0..count {
        let bench = Arc::clone(&bench);
        slow.spawn(trireme_task::boxed(async move { bench.start().await }));
    }
    let started = tokio::time::timeout(Duration::from_secs(60), all_run(&bench, count));
    started.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_pulls_hold_up_other_pulls_for_a_moment_only() {
    let bench = Arc::new(bench(None, None));
    bench.runtime.silence_registry_of("shop/slow:");
    let mut slow = tokio::task::JoinSet::new();
    for tag in 0..limits::PULLS_IN_PARALLEL_MAX {
        let bench = Arc::clone(&bench);
        slow.spawn(trireme_task::boxed(async move {
            bench.operate(pull(&format!("shop/slow:{tag}")), Targets::new()).await
        }));
    }
    while bench.runtime.pulled_as().len() < limits::PULLS_IN_PARALLEL_MAX {
        tokio::task::yield_now().await;
    }
    let other = bench.operate(pull("shop/web:1"), Targets::new());
    let pulled = tokio::time::timeout(limits::PULL_PERMIT_PERIOD * 2, other).await;
    pulled.expect("it is not held up").unwrap();
}

/// Waits until `count` containers run.
async fn all_run(bench: &Bench, count: usize) {
    loop {
        let inventory = bench.runtime.inventory().await.unwrap();
        let running = inventory
            .containers
            .iter()
            .filter(|found| found.state == ContainerState::Running);
        if running.count() == count {
            return;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_image_tells_whether_a_container_would_run_as_root() {
    let must_not_be_root = Security {
        run_as_non_root: true,
        ..Security::default()
    };
    for (user, refusal) in [
        ("", Some("image will run as root")),
        ("0:5", Some("image will run as root")),
        (
            "nobody",
            Some("image has non-numeric user (nobody), cannot verify user is non-root"),
        ),
        ("4294967296", Some("image has an invalid user id (4294967296)")),
        ("1000:0", None),
    ] {
        let bench = bench(None, None);
        bench.runtime.set_image_user(user);
        match (bench.start_with(must_not_be_root.clone()).await, refusal) {
            (Ok(()), None) => {}
            (Err(failure), Some(part)) => {
                assert_eq!(failure.reason, "CreateContainerConfigError");
                assert!(failure.message.contains(part), "{}", failure.message);
            }
            other => panic!("{user:?}: {other:?}"),
        }
        assert!(bench.start().await.is_ok(), "root is fine unless the pod forbids it");
    }
}

#[tokio::test]
async fn an_image_is_pulled_as_the_users_of_the_pull_secrets() {
    let mut bench = bench(None, None);
    let pod = Arc::make_mut(bench.order.pod.as_mut().unwrap()).spec.as_mut().unwrap();
    pod.image_pull_secrets = ["ours", "missing"]
        .map(|name| LocalObjectReference { name: name.to_owned() })
        .into();
    let config = br#"{"auths": {"reg.example/a": {"username": "a"}, "reg.example": {"username": "b"}}}"#;
    let secret = Secret {
        data: [(".dockerconfigjson".to_owned(), config.to_vec().into())].into(),
        ..Secret::default()
    };
    let mut references = trireme_pod::References::default();
    references
        .secrets
        .insert((String::new(), "ours".to_owned()), Arc::new(secret));
    bench.order.references = tokio::sync::watch::channel(Arc::new(references)).1;
    for image in ["reg.example/a/web:1", "other.example/web:1"] {
        bench.operate(pull(image), Targets::new()).await.unwrap_err();
    }
    let users = [Some("a".to_owned()), Some("b".to_owned()), None];
    assert_eq!(
        bench.runtime.pulled_as(),
        users,
        "each in turn, and nobody where there is no match"
    );
    assert!(
        bench
            .context
            .events
            .reasons()
            .contains(&"FailedToRetrieveImagePullSecret".to_owned())
    );
}

#[tokio::test]
async fn a_container_without_a_user_gets_that_of_the_image() {
    for (user, group, expected) in [
        ("", Some(5), (Some(0), Some(5), "")),
        ("7:8", Some(5), (Some(7), Some(5), "")),
        ("7:8", None, (Some(7), Some(8), "")),
        ("7", None, (Some(7), None, "")),
        ("7:staff", None, (None, None, "")),
        ("redis", Some(5), (None, Some(5), "redis")),
        ("redis", None, (None, None, "redis")),
    ] {
        let bench = bench(None, None);
        bench.runtime.set_image_user(user);
        let mut container = ContainerConfig {
            image: "shop/web:1".to_owned(),
            ..ContainerConfig::default()
        };
        container.security.run_as_group = group;
        bench.context.resolve_image(&bench.order, &mut container).await.unwrap();
        assert_eq!(container.image_id.as_deref(), Some("id-of-shop/web:1"));
        let security = container.security;
        assert_eq!(
            (security.run_as_user, security.run_as_group, &*security.run_as_user_name),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_pull_is_told_ever_more_rarely() {
    let bench = bench(None, None);
    bench.runtime.silence_registry_of("shop/slow:");
    let pulled = bench.operate(pull("shop/slow:1"), Targets::new());
    let outcome = tokio::time::timeout(limits::PULL_PROGRESS_DELAY * 7, pulled).await;
    assert!(outcome.is_err());
    assert_eq!(bench.context.events.reasons(), ["Pulling"; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_sleeps_no_longer_than_its_container_runs() {
    let bench = bench(None, sleep(600));
    bench.start().await.unwrap();
    bench.runtime.exit(&bench.container().await.0, 0);
    // The hook would fail after the grace period.
    bench.stop(Duration::from_secs(300), false).await;
    assert!(
        !bench
            .context
            .events
            .reasons()
            .iter()
            .any(|reason| *reason == "FailedPreStopHook")
    );
}

#[tokio::test]
async fn only_the_agents_own_hosts_file_is_written() {
    let mut bench = bench(None, None);
    bench.order.identity.uid = "uid-1".to_owned();
    let own = bench.context.layout.pod("uid-1").unwrap().join(hosts::FILE_NAME);
    let of_host = bench.context.layout.root().join("hosts");
    std::fs::write(&of_host, "of the host").unwrap();
    for path in [&of_host, &own] {
        let mount = Mount {
            volume: hosts::FILE_NAME.to_owned(),
            container_path: hosts::CONTAINER_PATH.to_owned(),
            host_path: path.clone(),
            sub_path: PathBuf::new(),
            read_only: true,
            recursive_read_only: false,
            propagation: Propagation::None,
        };
        let container = ContainerConfig {
            mounts: vec![mount],
            ..ContainerConfig::default()
        };
        bench.context.write_hosts_file(&bench.order, &container).unwrap();
    }
    assert_eq!(std::fs::read_to_string(of_host).unwrap(), "of the host");
    assert!(std::fs::read_to_string(own).unwrap().contains("localhost"));
}

#[tokio::test]
async fn a_private_image_looks_like_a_missing_one() {
    const IMAGE: &str = "shop/web:1";
    let bench = bench(None, None);
    // An unfinished pull with a Secret makes the image private.
    bench.context.pulls.records.begin(IMAGE).unwrap();
    for image in [IMAGE, "shop/absent:1"] {
        let ensured = bench.context.ensure_image(&bench.order, image, PullPolicy::Never);
        let expected = format!("Container image {image:?} is not present with pull policy of Never");
        assert_eq!(ensured.await.unwrap_err().message, expected);
    }
}

#[tokio::test]
async fn the_variables_of_an_image_count_as_the_containers_own() {
    let bench = bench(None, None);
    bench
        .runtime
        .set_image_words_bytes(limits::EXPANDED_WORDS_MAX_BYTES + 1);
    assert_eq!(bench.start().await.unwrap_err().reason, "CreateContainerConfigError");
}

#[tokio::test(start_paused = true)]
async fn a_request_for_a_token_needs_no_permit() {
    let mut bench = bench(None, None);
    let volume = r#"{"name":"api","projected":{"sources":[{"serviceAccountToken":{"path":"token"}}]}}"#;
    let text = format!(r#"{{"spec":{{"containers":[],"volumes":[{volume}]}}}}"#);
    let pod: Pod = trireme_proto::json::decode(text.as_bytes()).unwrap().value;
    bench.order.pod = Some(Arc::new(pod));
    let mut held = Vec::new();
    for _ in 0..limits::OPERATIONS_IN_PARALLEL_MAX {
        held.push(
            bench
                .context
                .permits
                .for_operation(&bench.order.identity.namespace, None)
                .await,
        );
    }
    let written = futures::FutureExt::now_or_never(bench.context.write_volumes(bench.order));
    assert!(written.unwrap().unwrap_err().message.contains("cannot get a token"));
    drop(held);
}
