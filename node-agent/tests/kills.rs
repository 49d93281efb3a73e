//! The agent, containerd and shims are killed at each step of a pod's start and end. Nothing leaks, nothing runs twice, and the pod's
//! neighbour does not notice.
use crate::agent::{Agent, is_ready, pod, reported};
use crate::faults::{command_of, is_gone, processes_of, runtime_processes};
use crate::resources::on_containerd;
use crate::support::eventually;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::fmt::from_fn;
use std::process::Stdio;
use trireme_node_agent::AgentConfig;
use trireme_node_base::mounts::below as mounts_below;
use trireme_runtime::containerd::ContainerdConfig;

/// Program that is killed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    Agent,
    Containerd,
    /// Those of the pod, not of its neighbour.
    Shims,
}

/// True if the pod with a uid has come to a step.
type Reached = fn(&AgentConfig, &str) -> bool;

/// Steps of a pod's start, and as many of its end.
const STEPS: [(&str, Reached, Reached); 3] = [
    (
        "logs",
        |config, uid| config.data_dir.join(format!("logs/pods/default_logs_{uid}")).exists(),
        |_, _| true,
    ),
    (
        "sandbox",
        |_, uid| !processes_of(uid).is_empty(),
        |_, uid| count_programs(uid) == 0,
    ),
    (
        "program",
        |_, uid| count_programs(uid) > 0,
        |_, uid| processes_of(uid).is_empty(),
    ),
];

/// Counts the programs of a pod, without the process that holds its namespaces.
fn count_programs(uid: &str) -> usize {
    let processes = processes_of(uid).into_iter();
    processes.filter(|id| command_of(*id).starts_with("/hello")).count()
}

fn is_shim(command: &str) -> bool {
    command.contains("containerd-shim")
}

/// Returns what the pods of a node have on the machine: mounts, network namespaces, addresses and shims. `range` begins the addresses.
fn traces(config: &AgentConfig, range: &str) -> BTreeSet<String> {
    let run_directory = ContainerdConfig::default_run_directory(&config.data_dir);
    let places = [run_directory, config.data_dir.join("pods")];
    let mounts = places.iter().flat_map(|place| mounts_below(place).unwrap());
    let interfaces = std::fs::read_dir("/sys/class/net").unwrap().flatten();
    let aliases = interfaces.filter_map(|entry| std::fs::read_to_string(entry.path().join("ifalias")).ok());
    let commands = runtime_processes(config).into_iter().map(command_of);
    let mounts = mounts.map(|path| path.display().to_string());
    mounts
        .chain(aliases.filter(|alias| alias.contains(&format!(" {range}."))))
        .chain(commands.filter(|command| is_shim(command)))
        .collect()
}

impl Victim {
    /// Kills the program, and starts the agent again. `before` are the traces of the neighbour.
    async fn kill(self, agent: Agent, config: &AgentConfig, before: &BTreeSet<String>) -> Agent {
        let is_victim = |command: &str| match self {
            Self::Agent => false,
            Self::Containerd => command.starts_with("containerd --config"),
            Self::Shims => is_shim(command) && !before.contains(command),
        };
        for process in runtime_processes(config) {
            if is_victim(&command_of(process)) {
                let _ = kill(Pid::from_raw(process), Signal::SIGKILL);
            }
        }
        if self != Self::Agent {
            return agent;
        }
        agent.kill().await;
        Agent::start(config)
    }
}

async fn kill_at_each_step(victim: Victim) {
    on_containerd(move |cluster, config| async move {
        let mut agent = Agent::start(&config);
        cluster.put_pod(&pod("neighbour", "Always", &[]));
        let neighbour = reported(&cluster, "uid-neighbour", is_ready).await;
        let (range, _) = neighbour.pod_ip.rsplit_once('.').unwrap();
        let before = traces(&config, range);
        assert!(before.iter().any(|trace| trace.contains(&neighbour.pod_ip)), "{before:?}");
        cluster.forget_statuses();
        for (name, has_come, has_ended) in STEPS {
            let uid = format!("uid-{name}");
            cluster.put_pod(&pod(name, "Always", &[]));
            eventually(format!("the pod has its {name}"), || async {
                has_come(&config, &uid).then_some(())
            })
            .await;
            let earlier = processes_of(&uid);
            agent = victim.kill(agent, &config, &before).await;
            let mut most = 0;
            eventually(
                format!("the pod runs, although {victim:?} was killed at its {name}"),
                || {
                    let count = count_programs(&uid);
                    most = most.max(count);
                    // Without its shim, the pod must start anew.
                    let is_new = victim != Victim::Shims || processes_of(&uid).is_disjoint(&earlier);
                    let status = cluster.status(&uid).filter(is_ready);
                    async move { status.filter(|_| is_new && count == 1) }
                },
            )
            .await;
            assert_eq!(
                most, 1,
                "the program ran twice after {victim:?} was killed at its {name}"
            );

            cluster.delete_pod(&uid, 1);
            eventually(format!("the pod of {name} ends"), || async {
                has_ended(&config, &uid).then_some(())
            })
            .await;
            agent = victim.kill(agent, &config, &before).await;
            let left = from_fn(|formatter| {
                let (is_known, is_gone) = (cluster.has_pod(&uid), is_gone(&config, &uid));
                let now = traces(&config, range);
                let changes: Vec<_> = now.symmetric_difference(&before).collect();
                write!(
                    formatter,
                    "nothing is left of the pod of {name}; the cluster has it: {is_known}, its files and groups are gone: {is_gone}, \
                    changed: {changes:?}"
                )
            });
            eventually(left, || async {
                let is_gone = !cluster.has_pod(&uid) && is_gone(&config, &uid);
                (is_gone && traces(&config, range) == before).then_some(())
            })
            .await;
        }
        assert!(!cluster.was_unready("uid-neighbour"));
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_starts_and_ends_although_its_agent_is_killed() {
    kill_at_each_step(Victim::Agent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_starts_and_ends_although_containerd_is_killed() {
    kill_at_each_step(Victim::Containerd).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_starts_and_ends_although_its_shims_are_killed() {
    kill_at_each_step(Victim::Shims).await;
}

/// containerd leaks a shim only in a short race, so shells with the command line of a shim stand in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_shim_without_bundle_and_containers_is_killed() {
    on_containerd(|cluster, config| async move {
        let agent = Agent::start(&config);
        cluster.put_pod(&pod("neighbour", "Always", &[]));
        reported(&cluster, "uid-neighbour", is_ready).await;
        cluster.forget_statuses();
        let mut commands = runtime_processes(&config).into_iter().map(command_of);
        let real = commands.find(|command| is_shim(command)).unwrap();
        let value_of = |flag| real.split(' ').skip_while(|word| *word != flag).nth(1).unwrap();
        let start_shim = |sandbox: &str| {
            let bundle = tempfile::tempdir().unwrap();
            let mut shell = tokio::process::Command::new("sh");
            shell.arg0("containerd-shim").current_dir(&bundle);
            shell.args(["-c", "read line", "-id", sandbox, "-address", value_of("-address")]);
            (shell.stdin(Stdio::piped()).spawn().unwrap(), bundle)
        };
        let (mut starting, _bundle) = start_shim("starting");
        let (mut used, bundle) = start_shim(value_of("-id"));
        bundle.close().unwrap();
        // The second search begins after the first has dealt with all shims.
        for _ in 0..2 {
            let (mut leaked, bundle) = start_shim("leaked");
            bundle.close().unwrap();
            eventually("the leaked shim is killed", || {
                std::future::ready(leaked.try_wait().unwrap())
            })
            .await;
        }
        assert_eq!([starting.try_wait().unwrap(), used.try_wait().unwrap()], [None, None]);
        assert!(!cluster.was_unready("uid-neighbour"));
        agent.stop().await;
    })
    .await;
}
