//! Faults at every step of a pod's life, on a real container runtime: nothing leaks, nothing runs twice, and no data is lost.
use crate::agent::{
    Agent, config, containerd_is_available, is_ready, local_volume, main_container, pod, reported, with_claim,
};
use crate::resources::{groups, on_containerd, with_cache};
use crate::support::cluster::TestCluster;
use crate::support::eventually;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::path::Path;
use trireme_network::pods::{NodeNetwork, PodNetwork};
use trireme_node_agent::{AgentConfig, RuntimeChoice, teardown};
use trireme_node_base::mounts::below as mounts_below;
use trireme_proto::api::core::v1::{Container, ExecAction, Pod, Probe, ProbeHandler};
use trireme_proto::v1::AssignedKind;
use trireme_runtime::Runtime as _;
use trireme_runtime::cni::PluginDirectories;
use trireme_runtime::containerd::{Containerd, ContainerdConfig};

/// Returns the processes in the pod's control group.
pub(crate) fn processes_of(uid: &str) -> BTreeSet<i32> {
    let containers = groups(&format!("pod{uid}"))
        .into_iter()
        .filter_map(|group| std::fs::read_dir(group).ok());
    let files = containers
        .flatten()
        .flatten()
        .map(|entry| entry.path().join("cgroup.procs"));
    let lists = files.filter_map(|file| std::fs::read_to_string(file).ok());
    lists
        .flat_map(|list| list.lines().filter_map(|line| line.parse().ok()).collect::<Vec<i32>>())
        .collect()
}

pub(crate) fn command_of(process: i32) -> String {
    let line = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).replace('\0', " ")
}

/// Returns true if the agent has nothing of a pod.
pub(crate) fn is_gone(config: &AgentConfig, uid: &str) -> bool {
    let directory = config.data_dir.join("pods").join(uid);
    let journal = config.data_dir.join("journal").join(format!("{uid}.json"));
    !directory.exists() && !journal.exists() && groups(&format!("pod{uid}")).is_empty()
}

fn has_entries(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

/// True if the pod with a uid has come to a step of its start.
type Reached = Box<dyn Fn(&str) -> bool + Send + Sync>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_leaves_nothing_whenever_its_agent_is_killed() {
    on_containerd(|cluster, config| async move {
        cluster.put_volume(AssignedKind::PersistentVolume, &local_volume(&config));
        let (data_dir, data) = (
            config.data_dir.clone(),
            config.data_dir.join("volumes/pvc-1_default_data/kept"),
        );
        let pods = data_dir.join("pods");
        // Steps of a pod's start, in order.
        let steps: [(&str, Reached); 5] = [
            (
                "journal",
                Box::new({
                    let data_dir = data_dir.clone();
                    move |uid| data_dir.join(format!("journal/{uid}.json")).exists()
                }),
            ),
            (
                "volumes",
                Box::new(move |uid| has_entries(&pods.join(uid).join("volumes"))),
            ),
            ("group", Box::new(|uid| !groups(&format!("pod{uid}")).is_empty())),
            (
                "logs",
                Box::new(move |uid| data_dir.join(format!("logs/pods/default_logs_{uid}")).exists()),
            ),
            ("process", Box::new(|uid| !processes_of(uid).is_empty())),
        ];
        for (name, is_reached) in steps {
            let uid = format!("uid-{name}");
            let agent = Agent::start(&config);
            cluster.put_pod(&with_cache(with_claim(pod(name, "Always", &[]))));
            eventually(format!("the pod has its {name}"), || async {
                is_reached(&uid).then_some(())
            })
            .await;
            agent.kill().await;
            if !data.exists() {
                std::fs::create_dir_all(data.parent().unwrap()).unwrap();
                std::fs::write(&data, "data").unwrap();
            }
            cluster.remove_pod(&uid);
            let agent = Agent::start(&config);
            eventually(format!("nothing is left after {name}"), || async {
                is_gone(&config, &uid).then_some(())
            })
            .await;
            assert!(mounts_below(&config.data_dir.join("pods")).unwrap().is_empty());
            assert_eq!(std::fs::read_to_string(&data).unwrap(), "data");
            agent.stop().await;
        }
    })
    .await;
}

/// Makes a directory appear at another place, too.
fn bind(directory: &Path, place: &Path) {
    let none = None::<&str>;
    mount(Some(directory), place, none, MsFlags::MS_BIND, none).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_the_host_that_cannot_be_unmounted_keeps_its_files() {
    if !trireme_require::root() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new().await;
    let _server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Process);
    let host = directory.path().join("host");
    std::fs::create_dir_all(host.join("attempt")).unwrap();
    std::fs::write(host.join("file"), "data").unwrap();
    let agent = Agent::start(&config);
    cluster.put_pod(&with_cache(pod("busy", "Always", &[])));
    reported(&cluster, "uid-busy", is_ready).await;

    // The second mount hides the first one, which can then not be unmounted.
    let own = config.data_dir.join("pods/uid-busy").canonicalize().unwrap();
    bind(&host, &own.join("volumes/cache"));
    bind(&host, &own);
    cluster.remove_pod("uid-busy");
    // The agent removes this mount in each attempt, so the second time shows that the first attempt is over.
    let attempt = own.join("attempt");
    for number in 1..=2 {
        bind(&host, &attempt);
        eventually(format!("attempt {number} to remove the pod's files"), || async {
            (!mounts_below(&own).unwrap().contains(&attempt)).then_some(())
        })
        .await;
    }
    assert_eq!(std::fs::read_to_string(host.join("file")).unwrap(), "data");

    umount2(&own, MntFlags::MNT_DETACH).unwrap();
    eventually("the pod's own files are removed", || async {
        (!own.exists()).then_some(())
    })
    .await;
    assert_eq!(std::fs::read_to_string(host.join("file")).unwrap(), "data");
    agent.stop().await;
    teardown(&config).await.unwrap();
}

/// Adds a liveness probe that runs a command.
fn with_check(mut pod: Pod, command: &[&str], failures: i32) -> Pod {
    let exec = ExecAction {
        command: command.iter().map(|word| (*word).to_owned()).collect(),
    };
    pod.spec.as_mut().unwrap().containers[0].liveness_probe = Some(Box::new(Probe {
        handler: Some(ProbeHandler {
            exec: Some(exec),
            ..ProbeHandler::default()
        }),
        period_seconds: 1,
        timeout_seconds: 1,
        failure_threshold: failures,
        ..Probe::default()
    }));
    pod
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_that_leaves_a_process_fails_in_time_and_does_not_pile_up() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        let check = ["/hello", "leave", "sleep", "3600"];
        cluster.put_pod(&with_check(pod("leaves", "Always", &[]), &check, 4));
        let mut most = 0;
        let restarted = |status: &_| main_container(status).restart_count > 0;
        eventually("the container is restarted", || {
            let left = processes_of("uid-leaves")
                .into_iter()
                .filter(|id| command_of(*id).contains("sleep 3600"));
            most = most.max(left.count());
            async { cluster.status("uid-leaves").filter(restarted) }
        })
        .await;
        assert!(
            (1..=2).contains(&most),
            "{most} processes of the probe ran at the same time"
        );
        cluster.remove_pod("uid-leaves");
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_that_blocks_runc_does_not_keep_its_container() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        let program = "a".repeat(200_000);
        let mut blocks = with_check(pod("blocks", "Never", &[]), &[&program], 1);
        blocks.spec.as_mut().unwrap().termination_grace_period_seconds = Some(1);
        cluster.put_pod(&blocks);
        reported(&cluster, "uid-blocks", |status| {
            status.phase == "Failed" || status.phase == "Succeeded"
        })
        .await;
        cluster.remove_pod("uid-blocks");
        eventually("the pod is gone", || async {
            is_gone(&config, "uid-blocks").then_some(())
        })
        .await;
        agent.stop().await;
    })
    .await;
}

/// Returns the processes of containerd and of its shims.
pub(crate) fn runtime_processes(config: &AgentConfig) -> Vec<i32> {
    let run_directory = ContainerdConfig::default_run_directory(&config.data_dir);
    let names = [&run_directory, &config.data_dir].map(|path| path.display().to_string());
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let of_runtime = all.filter(|id| {
        let command = command_of(*id);
        command.contains("containerd") && names.iter().any(|name| command.contains(name))
    });
    of_runtime.collect()
}

/// Ends all processes of the node but its agent, and removes what is in memory, as a restart of the machine does.
fn power_off(config: &AgentConfig, uids: &[&str]) {
    let run_directory = ContainerdConfig::default_run_directory(&config.data_dir);
    let of_runtime = runtime_processes(config);
    // Containers go on without their shims, so both are found first.
    let of_pods = uids.iter().flat_map(|uid| processes_of(uid));
    let processes: BTreeSet<i32> = of_runtime.into_iter().chain(of_pods).collect();
    for process in processes {
        let _ = kill(Pid::from_raw(process), Signal::SIGKILL);
    }
    for place in [&run_directory, &config.data_dir] {
        for mounted in mounts_below(place).unwrap().into_iter().rev() {
            let _ = umount2(&mounted, MntFlags::MNT_DETACH);
        }
    }
    std::fs::remove_dir_all(run_directory).unwrap();
    let present = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let journals = std::fs::read_dir(config.data_dir.join("journal")).unwrap().flatten();
    for file in journals
        .map(|entry| entry.path())
        .chain([config.data_dir.join("boot-id")])
    {
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, text.replace(present.trim(), "earlier")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_come_back_with_their_data_after_the_machine_was_restarted() {
    on_containerd(|cluster, config| async move {
        cluster.put_volume(AssignedKind::PersistentVolume, &local_volume(&config));
        let agent = Agent::start(&config);
        let mut web = with_claim(pod("web", "Always", &[]));
        let spec = web.spec.as_mut().unwrap();
        spec.init_containers = vec![Container {
            name: "init".to_owned(),
            args: ["write", "/data/file", "kept"].map(str::to_owned).to_vec(),
            ..spec.containers[0].clone()
        }];
        cluster.put_pod(&web);
        let before = reported(&cluster, "uid-web", is_ready).await;
        // The thread that saves a journal outlives this kind of kill.
        eventually("the journal has the start", || async {
            let text = std::fs::read(config.data_dir.join("journal/uid-web.json")).ok()?;
            let journal: serde_json::Value = serde_json::from_slice(&text).ok()?;
            journal["containers"]["main"]["running"].is_object().then_some(())
        })
        .await;
        agent.kill().await;
        power_off(&config, &["uid-web"]);
        cluster.forget_statuses();

        let agent = Agent::start(&config);
        let after = reported(&cluster, "uid-web", |status| {
            is_ready(status) && main_container(status).restart_count > 0
        })
        .await;
        assert_eq!(main_container(&after).restart_count, 1);
        let init = |status: &trireme_proto::api::core::v1::PodStatus| status.init_container_statuses[0].clone();
        assert_ne!(
            init(&after).container_id,
            init(&before).container_id,
            "init containers run again"
        );
        let file = config.data_dir.join("volumes/pvc-1_default_data/file");
        assert_eq!(std::fs::read_to_string(file).unwrap(), "kept");
        cluster.remove_pod("uid-web");
        eventually("nothing is left", || async {
            is_gone(&config, "uid-web").then_some(())
        })
        .await;
        agent.stop().await;
    })
    .await;
}

/// A containerd without a network plugin, which an agent uses by its socket.
struct Bare {
    containerd: Containerd,
    plugins: PluginDirectories,
    node: String,
}

impl Bare {
    async fn start(directory: &Path) -> Self {
        let node = format!("bare-{}", std::process::id());
        let plugins = PluginDirectories::below(directory);
        for place in [&plugins.programs, &plugins.configurations] {
            std::fs::create_dir_all(place).unwrap();
        }
        let containerd = Containerd::start(ContainerdConfig {
            directory: directory.join("containerd"),
            run_directory: directory.join("run"),
            plugins: plugins.clone(),
            node: node.clone(),
        });
        Self {
            containerd: containerd.await.unwrap(),
            plugins,
            node,
        }
    }

    /// Does what the DaemonSet of a network plugin does.
    fn install_network(&self, directory: &Path) {
        let network = NodeNetwork {
            ranges: vec![format!("10.202.{}.0/24", std::process::id() % 256).parse().unwrap()],
            mtu: 1500,
            ..NodeNetwork::default()
        };
        let file = directory.join("network.json");
        network.write(&file).unwrap();
        let program = Path::new(env!("CARGO_BIN_EXE_trireme-shim"));
        PodNetwork::install(&self.plugins, program, &self.node, &file).unwrap();
    }

    async fn stop(self) {
        for sandbox in self.containerd.runtime().inventory().await.unwrap().sandboxes {
            self.containerd.runtime().remove_sandbox(&sandbox.id).await.unwrap();
        }
        self.containerd.stop().await.unwrap();
        self.containerd.kill_leftovers().await.unwrap();
        self.containerd.remove_run_directory();
        PodNetwork::remove(&self.node).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_network_plugin_can_come_with_a_pod() {
    if !containerd_is_available() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let bare = Bare::start(directory.path()).await;
    let socket = directory.path().join("run/containerd.sock");
    let cluster = TestCluster::new().await;
    let server = cluster.serve().await;
    let config = config(directory.path(), &cluster, RuntimeChoice::Cri { socket });
    let steps = trireme_task::spawn({
        let (cluster, config, directory) = (cluster.clone(), config.clone(), directory.path().to_owned());
        async move {
            let agent = Agent::start(&config);
            let mut installer = pod("installer", "Always", &["pause"]);
            installer.spec.as_mut().unwrap().host_network = true;
            cluster.put_pod(&installer);
            cluster.put_pod(&pod("web", "Always", &[]));
            reported(&cluster, "uid-installer", is_ready).await;
            eventually("the node says that it has no network", || async {
                let last = cluster.heartbeats().pop();
                last.filter(|last| !last.ready && last.message.contains("NetworkReady"))
            })
            .await;
            assert!(!cluster.status("uid-web").is_some_and(|status| is_ready(&status)));
            bare.install_network(&directory);
            eventually("the node is ready", || async {
                cluster
                    .heartbeats()
                    .last()
                    .filter(|heartbeat| heartbeat.ready)
                    .map(drop)
            })
            .await;
            reported(&cluster, "uid-web", is_ready).await;
            agent.stop().await;
            bare
        }
    });
    let outcome = steps.await;
    teardown(&config).await.unwrap();
    outcome.unwrap().stop().await;
    drop(server);
}
