//! Limits of pods on a real container runtime, and pods for which the node has no room.
use crate::agent::{
    Agent, config, containerd_is_available, is_ready, log_of, main_container, pod, reported, started_at,
};
use crate::faults::{command_of, runtime_processes};
use crate::support::cluster::TestCluster;
use crate::support::eventually;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use trireme_node_agent::{AgentConfig, AgentError, RuntimeChoice, teardown};
use trireme_proto::api::core::v1::{
    ContainerResizePolicy, EmptyDirVolumeSource, ImageVolumeSource, Pod, PodStatus, ResourceRequirements, Volume,
    VolumeMount, VolumeSource,
};
use trireme_proto::api::meta::v1::Quantity;
use trireme_proto::v1::LogsRequest;

const CONTROL_GROUPS: &str = "/sys/fs/cgroup";
/// Hierarchy, agent, all pods, class, pod.
const GROUP_DEPTH: usize = 5;

/// Gives the first container a request and a limit.
fn with_resources(mut pod: Pod, request: (&str, &str), limit: Option<(&str, &str)>) -> Pod {
    let quantity = |(name, text): (&str, &str)| {
        let quantity = Quantity {
            string: text.to_owned(),
        };
        (name.to_owned(), quantity)
    };
    pod.spec.as_mut().unwrap().containers[0].resources = Some(ResourceRequirements {
        requests: [quantity(request)].into(),
        limits: limit.map(quantity).into_iter().collect(),
        ..ResourceRequirements::default()
    });
    pod
}

/// Returns the directories of the control group with this name, one for each hierarchy.
pub(crate) fn groups(name: &str) -> Vec<PathBuf> {
    fn search(directory: &Path, name: &str, depth: usize, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                continue;
            }
            if entry.file_name() == *name {
                found.push(entry.path());
            } else if depth > 0 {
                search(&entry.path(), name, depth - 1, found);
            }
        }
    }
    let mut found = Vec::new();
    search(Path::new(CONTROL_GROUPS), name, GROUP_DEPTH, &mut found);
    found
}

/// Returns the content of a file that one of these directories has.
fn setting(directories: &[PathBuf], names: [&str; 2]) -> String {
    let mut files = directories
        .iter()
        .flat_map(|directory| names.map(|name| directory.join(name)));
    let text = files.find_map(|file| std::fs::read_to_string(file).ok());
    text.unwrap().trim().to_owned()
}

/// Runs steps against an agent with containerd, and takes everything down.
pub(crate) async fn on_containerd<F: Future<Output = ()> + Send + 'static>(
    steps: impl FnOnce(TestCluster, AgentConfig) -> F + Send + 'static,
) {
    if !containerd_is_available() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Containerd);
    let outcome = trireme_task::spawn(steps(cluster, config.clone())).await;
    eventually("everything is taken down", || async { teardown(&config).await.ok() }).await;
    outcome.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pods_control_group_has_its_limits_and_leaves_nothing() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        let limited = with_resources(pod("limited", "Always", &[]), ("cpu", "500m"), Some(("memory", "64Mi")));
        cluster.put_pod(&limited);
        reported(&cluster, "uid-limited", is_ready).await;
        let directories = groups("poduid-limited");
        assert!(
            directories
                .iter()
                .all(|place| place.to_string_lossy().contains("/kubepods/burstable/"))
        );
        let memory = setting(&directories, ["memory.limit_in_bytes", "memory.max"]);
        assert_eq!(memory, (64 << 20).to_string());
        let weight = setting(&directories, ["cpu.shares", "cpu.weight"]);
        assert!(["512", "20"].contains(&weight.as_str()), "{weight}");

        // A crash can leave a group that no journal names.
        agent.stop().await;
        let stray = directories[0].with_file_name("podstray");
        std::fs::create_dir(&stray).unwrap();
        let agent = Agent::start(&config);
        eventually("the unknown pod's group is removed", || async {
            (!stray.exists()).then_some(())
        })
        .await;
        assert!(!groups("poduid-limited").is_empty(), "the running pod keeps its own");

        cluster.remove_pod("uid-limited");
        eventually("nothing of the pod is left", || async {
            groups("poduid-limited").is_empty().then_some(())
        })
        .await;
        agent.stop().await;
    })
    .await;
}

/// Returns the process that started those of a control group.
fn parent_of_processes(group: &Path) -> Option<i32> {
    let containers = std::fs::read_dir(group).ok()?.flatten();
    let mut processes = containers.filter_map(|entry| std::fs::read_to_string(entry.path().join("cgroup.procs")).ok());
    let process = processes.find_map(|ids| ids.lines().next().map(str::to_owned))?;
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    parent.trim().parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_outlasts_a_containerd_that_hangs_and_ends_though_its_shim_hangs() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("stuck", "Always", &[]));
        let before = reported(&cluster, "uid-stuck", is_ready).await;
        let mut processes = runtime_processes(&config).into_iter();
        let containerd = processes.find(|id| command_of(*id).starts_with("containerd --config"));
        let containerd = Pid::from_raw(containerd.unwrap());
        kill(containerd, Signal::SIGSTOP).unwrap();
        cluster.put_pod(&pod("late", "Always", &[]));
        let heartbeats = cluster.heartbeats().len();
        eventually("the agent goes on with its heartbeats", || async {
            (cluster.heartbeats().len() > heartbeats + 5).then_some(())
        })
        .await;
        kill(containerd, Signal::SIGCONT).unwrap();
        reported(&cluster, "uid-late", is_ready).await;
        let after = reported(&cluster, "uid-stuck", is_ready).await;
        assert_eq!(started_at(&after), started_at(&before));

        let shim = parent_of_processes(&groups("poduid-stuck")[0]).unwrap();
        kill(Pid::from_raw(shim), Signal::SIGSTOP).unwrap();

        cluster.delete_pod("uid-stuck", 1);
        let shim = Path::new("/proc").join(shim.to_string());
        eventually("the shim is gone", || async { (!shim.exists()).then_some(()) }).await;
        eventually("the pod is gone", || async {
            (!cluster.has_pod("uid-stuck")).then_some(())
        })
        .await;
        assert!(groups("poduid-stuck").is_empty());
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_that_the_runtime_has_forgotten_does_not_run_twice() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("lost", "Always", &[]));
        let (id, _) = started_at(&reported(&cluster, "uid-lost", is_ready).await);
        let id = id.trim_start_matches("containerd://");
        let processes = groups(id)[0].join("cgroup.procs");
        let is_running = || std::fs::read(&processes).is_ok_and(|ids| !ids.is_empty());
        agent.stop().await;
        std::fs::remove_dir_all(Path::new("/run/containerd/runc/k8s.io").join(id)).unwrap();
        for process in runtime_processes(&config) {
            let _ = kill(Pid::from_raw(process), Signal::SIGKILL);
        }
        // Its socket can still be open afterwards.
        eventually("the runtime has ended", || async {
            runtime_processes(&config).is_empty().then_some(())
        })
        .await;
        assert!(is_running());

        let agent = Agent::start(&config);
        let is_replaced = |status: &PodStatus| is_ready(status) && main_container(status).restart_count > 0;
        reported(&cluster, "uid-lost", is_replaced).await;
        assert!(!is_running());
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_does_not_run_twice_after_the_loss_of_its_state_and_its_shim() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        for (name, policy) in [("orphan", "Always"), ("orphan-job", "Never")] {
            let uid = format!("uid-{name}");
            cluster.put_pod(&pod(name, policy, &[]));
            let (id, _) = started_at(&reported(&cluster, &uid, is_ready).await);
            let id = id.trim_start_matches("containerd://");
            let shim = parent_of_processes(&groups(&format!("pod{uid}"))[0]).unwrap();
            std::fs::remove_dir_all(Path::new("/run/containerd/runc/k8s.io").join(id)).unwrap();
            kill(Pid::from_raw(shim), Signal::SIGKILL).unwrap();
            if policy == "Always" {
                reported(&cluster, &uid, |status| {
                    is_ready(status) && main_container(status).restart_count > 0
                })
                .await;
                assert!(groups(id).is_empty());
            }
            eventually("the lost container is killed", || async {
                groups(id).is_empty().then_some(())
            })
            .await;
        }
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_ends_although_it_has_frozen_its_processes() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("frozen", "Always", &[]));
        let (id, _) = started_at(&reported(&cluster, "uid-frozen", is_ready).await);
        let all = groups(id.trim_start_matches("containerd://"));
        let of_v1 = all.iter().find(|group| group.join("freezer.state").exists());
        let (group, file, state) = of_v1.map_or((&all[0], "cgroup.freeze", "1"), |group| {
            (group, "freezer.state", "FROZEN")
        });
        let own = group.join("own");
        std::fs::create_dir(&own).unwrap();
        std::fs::write(
            own.join("cgroup.procs"),
            std::fs::read(group.join("cgroup.procs")).unwrap(),
        )
        .unwrap();
        std::fs::write(own.join(file), state).unwrap();
        cluster.delete_pod("uid-frozen", 1);
        eventually("the pod is gone", || async {
            (!cluster.has_pod("uid-frozen")).then_some(())
        })
        .await;
        agent.stop().await;
    })
    .await;
}

/// Gives the first container this request and limit of memory.
fn with_memory(pod: Pod, memory: &str) -> Pod {
    with_resources(pod, ("memory", memory), Some(("memory", memory)))
}

/// Returns the memory limit that the main container has, and the reason of the condition while it is changed.
fn resized(status: &PodStatus) -> (String, Option<String>) {
    let resources = main_container(status).resources.clone().unwrap_or_default();
    let limit = resources.limits.get("memory").map(|limit| limit.string.clone());
    let mut conditions = status.conditions.iter();
    let condition = conditions.find(|condition| condition.r#type == "PodResizeInProgress");
    (
        limit.unwrap_or_default(),
        condition.map(|condition| condition.reason.clone()),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_container_gets_other_limits_but_none_below_its_use() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        let web = || pod("web", "Always", &[]);
        cluster.put_pod(&with_memory(web(), "64Mi"));
        let before = reported(&cluster, "uid-web", is_ready).await;
        let has = |limit: &'static str| move |status: &PodStatus| resized(status) == (limit.to_owned(), None);
        let (container, _) = started_at(&before);
        let container = container.trim_start_matches("containerd://").to_owned();
        let limits = || {
            let names = ["memory.limit_in_bytes", "memory.max"];
            ["poduid-web", &container].map(|group| setting(&groups(group), names).parse::<u64>().unwrap() >> 20)
        };
        for (memory, mebibytes) in [("128Mi", 128), ("32Mi", 32)] {
            cluster.put_pod(&with_memory(web(), memory));
            reported(&cluster, "uid-web", has(memory)).await;
            assert_eq!(limits(), [mebibytes, mebibytes]);
        }
        cluster.put_pod(&with_memory(web(), "100Ki"));
        let is_refused = |status: &PodStatus| resized(status) == ("32Mi".to_owned(), Some("Error".to_owned()));
        reported(&cluster, "uid-web", is_refused).await;
        assert_eq!(limits(), [32, 32]);
        cluster.put_pod(&with_memory(web(), "1Pi"));
        let is_infeasible = |status: &PodStatus| {
            let mut conditions = status.conditions.iter();
            conditions.any(|condition| condition.r#type == "PodResizePending" && condition.reason == "Infeasible")
        };
        reported(&cluster, "uid-web", is_infeasible).await;
        cluster.put_pod(&with_memory(web(), "32Mi"));
        let after = reported(&cluster, "uid-web", has("32Mi")).await;
        assert_eq!(started_at(&after), started_at(&before));
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_take_too_much_memory_or_fork_too_often_fail_and_neighbours_live() {
    on_containerd(|cluster, mut config| async move {
        config.pod_processes_max = Some(40);
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("neighbour", "Always", &[]));
        let before = reported(&cluster, "uid-neighbour", is_ready).await;
        let hungry = pod("hungry", "Never", &["child", "fill", "256"]);
        cluster.put_pod(&with_resources(hungry, ("memory", "32Mi"), Some(("memory", "32Mi"))));
        let status = reported(&cluster, "uid-hungry", |status| status.phase == "Failed").await;
        let end = main_container(&status).state.clone().unwrap().terminated.unwrap();
        assert_eq!((end.reason.as_str(), end.exit_code), ("OOMKilled", 137));
        // Each process starts the next one.
        let chain = [&["child"; 40][..], &["exit", "0"][..]].concat();
        cluster.put_pod(&pod("forks", "Never", &chain));
        reported(&cluster, "uid-forks", |status| status.phase == "Failed").await;
        let (log, _) = log_of(&cluster, "forks", "uid-forks", LogsRequest::default()).await;
        assert!(log.contains("cannot run a child"), "{log}");
        let after = reported(&cluster, "uid-neighbour", is_ready).await;
        assert_eq!(started_at(&after), started_at(&before));
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pod_with_most_processes_is_evicted_when_all_pods_reach_their_limit() {
    on_containerd(|cluster, mut config| async move {
        config.eviction_hard = "pid.available<10%".parse().unwrap();
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("modest", "Always", &[]));
        cluster.put_pod(&pod("greedy", "Always", &[&["child"; 40][..], &["pause"]].concat()));
        let before = reported(&cluster, "uid-modest", is_ready).await;
        reported(&cluster, "uid-greedy", is_ready).await;
        let mut directories = groups("poduid-greedy").into_iter();
        let greedy = directories.find(|group| group.join("pids.max").exists()).unwrap();
        let number = |file: &str| {
            std::fs::read_to_string(greedy.join(file))
                .unwrap()
                .trim()
                .parse::<u32>()
                .unwrap()
        };
        eventually("all children run", || async {
            (number("pids.current") > 41).then_some(())
        })
        .await;
        assert!(
            number("../../pids.max") < 2 * number("pids.max"),
            "two pods cannot take all"
        );
        // A lower limit stands in for thousands of processes.
        std::fs::write(greedy.join("../../pids.max"), "40").unwrap();
        let status = reported(&cluster, "uid-greedy", |status| status.reason == "Evicted").await;
        assert!(status.message.contains("low on resource: pids"), "{}", status.message);
        let after = reported(&cluster, "uid-modest", is_ready).await;
        assert_eq!(started_at(&after), started_at(&before));
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_without_room_fails_and_a_running_pod_is_not_judged_again() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let mut config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    let small = with_resources(pod("small", "Always", &[]), ("memory", "1Mi"), None);
    cluster.put_pod(&small);
    let before = reported(&cluster, "uid-small", is_ready).await;
    cluster.put_pod(&with_resources(pod("large", "Always", &[]), ("memory", "1Pi"), None));
    let refused = reported(&cluster, "uid-large", |status| status.phase == "Failed").await;
    assert_eq!(refused.reason, "OutOfmemory");

    // Now the node has room for no pod at all.
    agent.stop().await;
    config.pods_max = 0;
    cluster.forget_statuses();
    let agent = Agent::start(&config);
    let after = reported(&cluster, "uid-small", is_ready).await;
    assert_eq!(started_at(&after), started_at(&before));
    cluster.put_pod(&pod("late", "Always", &[]));
    let refused = reported(&cluster, "uid-late", |status| status.phase == "Failed").await;
    assert_eq!(refused.reason, "OutOfpods");
    agent.stop().await;
    teardown(&config).await.unwrap();
}

/// A file system of its own for an agent's data.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(place: PathBuf, mebibytes: u32) -> Self {
        std::fs::create_dir_all(&place).unwrap();
        let size = format!("size={mebibytes}m");
        let (source, kind) = (Some("tmpfs"), Some("tmpfs"));
        nix::mount::mount(source, &place, kind, nix::mount::MsFlags::empty(), Some(size.as_str())).unwrap();
        Self(place)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

/// Gives a pod a directory that ends with it.
pub(crate) fn with_cache(mut pod: Pod) -> Pod {
    let source = VolumeSource {
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..VolumeSource::default()
    };
    pod.spec.as_mut().unwrap().volumes.push(Volume {
        name: "cache".to_owned(),
        volume_source: Some(source),
    });
    pod
}

fn node_condition(cluster: &TestCluster, kind: &str) -> String {
    let status = cluster.node().and_then(|node| node.status).unwrap_or_default();
    let found = status.conditions.into_iter().find(|condition| condition.r#type == kind);
    found.map(|condition| condition.status).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_ends_the_pod_that_uses_most() {
    if !trireme_require::root() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let mut config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let _disk = SmallDisk::mount(config.data_dir.clone(), 200);
    config.eviction_hard = "nodefs.available<50%".parse().unwrap();
    let agent = Agent::start(&config);
    cluster.put_pod(&with_cache(pod("greedy", "Always", &[])));
    cluster.put_pod(&with_cache(pod("modest", "Always", &[])));
    reported(&cluster, "uid-greedy", is_ready).await;
    let before = reported(&cluster, "uid-modest", is_ready).await;
    assert_eq!(node_condition(&cluster, "DiskPressure"), "False");

    let cache = config.data_dir.join("pods/uid-greedy/volumes/cache");
    std::fs::write(cache.join("data"), vec![1; 110 << 20]).unwrap();
    let evicted = reported(&cluster, "uid-greedy", |status| status.phase == "Failed").await;
    assert_eq!(evicted.reason, "Evicted");
    assert!(
        evicted
            .message
            .starts_with("The node was low on resource: ephemeral-storage."),
        "{evicted:?}"
    );
    eventually("the cluster knows of the shortage", || async {
        (node_condition(&cluster, "DiskPressure") == "True").then_some(())
    })
    .await;
    eventually("the pod's files are removed", || async {
        (!cache.exists()).then_some(())
    })
    .await;
    cluster.put_pod(&pod("late", "Always", &[]));
    let refused = reported(&cluster, "uid-late", |status| status.phase == "Failed").await;
    assert_eq!(
        refused.message,
        "Pod was rejected: The node had condition: [DiskPressure]. "
    );
    let after = reported(&cluster, "uid-modest", is_ready).await;
    assert_eq!(started_at(&after), started_at(&before));
    agent.stop().await;
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shortage_of_memory_ends_pods_above_their_request_first() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let mut config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let agent = Agent::start(&config);
    let mut critical = pod("critical", "Always", &[]);
    critical.spec.as_mut().unwrap().priority = Some(2_000_000_000);
    cluster.put_pod(&critical);
    cluster.put_pod(&pod("plain", "Always", &[]));
    cluster.put_pod(&with_resources(pod("frugal", "Always", &[]), ("memory", "100Mi"), None));
    for uid in ["uid-critical", "uid-plain", "uid-frugal"] {
        reported(&cluster, uid, is_ready).await;
    }

    // For the next agent, memory is always short.
    agent.stop().await;
    config.eviction_hard = "memory.available<100%".parse().unwrap();
    let agent = Agent::start(&config);
    let evicted = reported(&cluster, "uid-plain", |status| status.phase == "Failed").await;
    assert_eq!(evicted.reason, "Evicted");
    assert!(
        is_ready(&cluster.status("uid-frugal").unwrap()),
        "it uses less than it requested"
    );
    reported(&cluster, "uid-frugal", |status| status.phase == "Failed").await;
    assert!(is_ready(&cluster.status("uid-critical").unwrap()));
    agent.stop().await;
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_end_with_an_agent_that_takes_them_along() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let mut config = config(directory.path(), &cluster, RuntimeChoice::Process);
    config.shutdown_grace.total = Duration::from_secs(15);
    config.ends_pods_on_stop = true;
    let agent = Agent::start(&config);
    cluster.put_pod(&pod("web", "Always", &[]));
    reported(&cluster, "uid-web", is_ready).await;
    agent.stop().await;
    let status = cluster.status("uid-web").unwrap();
    assert_eq!(
        (status.phase.as_str(), status.reason.as_str()),
        ("Failed", "Terminated")
    );
    assert!(!cluster.heartbeats().last().unwrap().ready);
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_pod_that_has_ended_with_the_machine_starts_again() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let mut config = config(directory.path(), &cluster, RuntimeChoice::Process);
    config.shutdown_grace.total = Duration::from_secs(15);
    config.ends_pods_on_stop = true;
    let path = directory.path().join("web.yaml");
    std::fs::write(&path, "").unwrap();
    let read = |_: &str| Ok(pod("web", "Always", &[]));
    config.static_pods = Some(trireme_node_agent::StaticPods { path, read });
    let journal = || {
        let file = std::fs::read_dir(config.data_dir.join("journal")).ok()?.next()?.ok()?;
        serde_json::from_slice::<serde_json::Value>(&std::fs::read(file.path()).ok()?).ok()
    };
    for _ in 0..2 {
        let agent = Agent::start(&config);
        eventually("the pod runs", || async {
            journal()
                .filter(|journal| journal["finished"].is_null() && journal["containers"]["main"]["running"].is_object())
        })
        .await;
        agent.stop().await;
        assert_eq!(journal().unwrap()["finished"]["reason"], "Terminated");
    }
    teardown(&config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_shows_the_files_of_an_image_and_leaves_nothing() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        let mut reader = pod("reader", "Always", &[]);
        let spec = reader.spec.as_mut().unwrap();
        let image = spec.containers[0].image.clone();
        spec.containers[0].volume_mounts = vec![VolumeMount {
            name: "data".to_owned(),
            mount_path: "/data".to_owned(),
            ..VolumeMount::default()
        }];
        spec.volumes = vec![Volume {
            name: "data".to_owned(),
            volume_source: Some(VolumeSource {
                image: Some(Box::new(ImageVolumeSource {
                    reference: image,
                    ..ImageVolumeSource::default()
                })),
                ..VolumeSource::default()
            }),
        }];
        cluster.put_pod(&reader);
        let before = reported(&cluster, "uid-reader", is_ready).await;
        let place = config.data_dir.join("pods/uid-reader/volumes/data");
        assert!(std::fs::read_dir(&place).unwrap().count() > 0);
        assert!(
            std::fs::write(place.join("new"), "x").is_err(),
            "an image does not change"
        );
        // Another agent finds it mounted.
        agent.stop().await;
        cluster.forget_statuses();
        let agent = Agent::start(&config);
        let after = reported(&cluster, "uid-reader", is_ready).await;
        assert_eq!(started_at(&after), started_at(&before));
        cluster.remove_pod("uid-reader");
        eventually("nothing of the pod is left", || async {
            (!config.data_dir.join("pods/uid-reader").exists()).then_some(())
        })
        .await;
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_cannot_move_while_its_pods_run() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("web", "Always", &[]));
        reported(&cluster, "uid-web", is_ready).await;
        agent.stop().await;
        let mut moved = config.clone();
        moved.data_dir.set_file_name("moved");
        std::os::unix::fs::symlink(&config.data_dir, &moved.data_dir).unwrap();
        let run = trireme_node_agent::run(moved, CancellationToken::new());
        let outcome = tokio::time::timeout(crate::support::DEADLINE, run).await;
        assert!(matches!(outcome, Ok(Err(AgentError::Moved { .. }))), "{outcome:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_that_restarts_for_a_resize_changes_the_limit_of_its_pod() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        for (generation, mebibytes) in (1..).zip([64_u64, 128, 32]) {
            let memory = format!("{mebibytes}Mi");
            let mut web = with_memory(pod("web", "Always", &[]), &memory);
            web.metadata.as_mut().unwrap().generation = generation;
            web.spec.as_mut().unwrap().containers[0].resize_policy = vec![ContainerResizePolicy {
                resource_name: "memory".to_owned(),
                restart_policy: "RestartContainer".to_owned(),
            }];
            cluster.put_pod(&web);
            let is_done = |status: &PodStatus| is_ready(status) && resized(status) == (memory.clone(), None);
            reported(&cluster, "uid-web", is_done).await;
            let limit = setting(&groups("poduid-web"), ["memory.limit_in_bytes", "memory.max"]);
            assert_eq!(limit, (mebibytes << 20).to_string());
        }
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_mounted_volume_must_exist() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        let with_volume = |name: &str, mounts: usize| {
            let mut pod = pod(name, "Always", &[]);
            let spec = pod.spec.as_mut().unwrap();
            let volume = serde_json::json!({"name": "key", "secret": {"secretName": "absent"}});
            spec.volumes = vec![serde_json::from_value(volume).unwrap()];
            let mount = serde_json::json!({"name": "key", "mountPath": "/key"});
            spec.containers[0].volume_mounts = vec![serde_json::from_value(mount).unwrap(); mounts];
            pod
        };
        cluster.put_pod(&with_volume("unused", 0));
        cluster.put_pod(&with_volume("mounted", 1));
        reported(&cluster, "uid-unused", is_ready).await;
        let waits = |status: &PodStatus| {
            let state = status.container_statuses.first().and_then(|one| one.state.as_ref());
            let waiting = state.and_then(|state| state.waiting.as_ref());
            waiting.is_some_and(|waiting| waiting.message.contains("absent"))
        };
        reported(&cluster, "uid-mounted", waits).await;
        agent.stop().await;
    })
    .await;
}
