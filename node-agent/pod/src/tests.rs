//! Scripts for the pod machine. A simulated node executes its decisions, and the tests compare operations and statuses.
#![allow(clippy::unwrap_used, reason = "tests")]

mod claims;
mod image_volumes;
mod interrupted_starts;
mod resizing;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use trireme_node_base::paths::Layout;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Moment, Now, Tick};
use trireme_proto::api::core::v1::{
    AppArmorProfile, ConfigMap, ConfigMapEnvSource, Container, ContainerRestartRule, ContainerRestartRuleOnExitCodes,
    ContainerStatus, CsiVolumeSource, EnvFromSource, EnvVar, EnvVarSource, EphemeralContainer,
    EphemeralContainerCommon, Lifecycle, LifecycleHandler, LocalObjectReference, ObjectFieldSelector, Pod,
    PodSecurityContext, PodSpec, PodStatus, Probe, SeccompProfile, SecurityContext, Volume, VolumeMount, VolumeSource,
};
use trireme_proto::api::meta::v1::{ObjectMeta, Time};
use trireme_proto::api::node::v1::RuntimeClass;
use trireme_runtime::{
    ContainerInfo, ContainerState, HandlerFeatures, RuntimeFeatures, SandboxInfo, SandboxState, SecurityProfile,
};

use super::machine::plan;
use super::probe::Verdict;
use super::{
    Failure, Goal, ImageObservation, Input, NodeFacts, Observed, Operation, Plan, References, Scope, VolumeObservation,
};
use crate::journal::EndedByNode;

const START: i64 = 1_700_000_000;
/// Uptime of the machine, in seconds.
const UPTIME: u64 = 50_000;

/// A node with one pod and a runtime that executes every operation.
struct World {
    pod: Option<Pod>,
    identity: PodIdentity,
    goal: Goal,
    references: References,
    node: NodeFacts,
    observed: Observed,
    now: Now,
    next_id: u32,
}

fn mk_container(name: &str) -> Container {
    Container {
        name: name.to_owned(),
        image: "trireme.local/hello:1".to_owned(),
        ..Container::default()
    }
}

fn mk_pod(restart_policy: &str, containers: Vec<Container>) -> Pod {
    Pod {
        metadata: Some(ObjectMeta {
            name: "web".to_owned(),
            namespace: "default".to_owned(),
            uid: "uid-1".to_owned(),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            restart_policy: restart_policy.to_owned(),
            containers,
            ..PodSpec::default()
        }),
        ..Pod::default()
    }
}

impl World {
    fn new(pod: Pod) -> Self {
        let identity = PodIdentity {
            namespace: "default".to_owned(),
            name: "web".to_owned(),
            uid: "uid-1".to_owned(),
        };
        let node = NodeFacts {
            name: "node-1".to_owned(),
            addresses: vec![IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1))],
            memory_bytes: 1 << 30,
            runtime_name: "fake".to_owned(),
            layout: Layout::new(PathBuf::from("/data")),
            allocatable: [("cpu".to_owned(), 2_000), ("memory".to_owned(), 1_000 << 30)].into(),
            groups: trireme_node_base::cgroups::GroupNames::default(),
            labels: std::collections::BTreeMap::new(),
            features: RuntimeFeatures::default(),
            user_ids: 0..0,
            unsafe_sysctls: Vec::new(),
            seccomp_default: false,
        };
        Self {
            pod: Some(pod),
            identity,
            goal: Goal::Run,
            references: References::default(),
            node,
            observed: Observed::default(),
            now: Now {
                wall: Moment::from_seconds(START),
                tick: Tick::default().plus(Duration::from_secs(UPTIME)),
            },
            next_id: 0,
        }
    }

    fn plan(&self) -> Plan {
        plan(&Input {
            identity: &self.identity,
            pod: self.pod.as_ref(),
            goal: self.goal,
            references: &self.references,
            node: &self.node,
            observed: &self.observed,
            now: self.now,
        })
    }

    /// Makes one decision, executes it, and returns its short name.
    fn step(&mut self) -> String {
        let plan = self.plan();
        self.observed.journal.clone_from(&plan.journal);
        self.observed.last_status.clone_from(&plan.status);
        match plan.operation {
            Some(operation) => self.carry_out(operation),
            None if plan.gone => "gone".to_owned(),
            None => "nothing".to_owned(),
        }
    }

    /// Repeats steps until there is nothing to do. Returns the names of all steps.
    fn settle(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        for _ in 0..50 {
            let step = self.step();
            if step == "nothing" {
                return steps;
            }
            let is_gone = step == "gone";
            steps.push(step);
            if is_gone {
                return steps;
            }
        }
        panic!("the machine does not settle: {steps:?}");
    }

    fn carry_out(&mut self, operation: Operation) -> String {
        self.next_id += 1;
        match operation {
            Operation::PrepareVolumes => {
                self.observed.volumes = VolumeObservation::Ready;
                "volumes".to_owned()
            }
            Operation::RunSandbox(config) => {
                self.observed.sandboxes.push(SandboxInfo {
                    id: format!("s{}", self.next_id),
                    pod: config.pod,
                    attempt: config.attempt,
                    state: SandboxState::Ready,
                    created_at: self.now.wall,
                    addresses: vec![IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7))],
                });
                format!("sandbox {}", config.attempt)
            }
            Operation::EnsureImage { image, policy } => {
                self.observed.images.insert(image, ImageObservation::Present);
                format!("image {policy:?}")
            }
            Operation::RunContainer {
                sandbox_id, container, ..
            } => {
                self.observed.images.clear();
                self.observed.journal.pending_hooks.clear();
                self.observed.containers.push(ContainerInfo {
                    id: format!("c{}", self.next_id),
                    sandbox_id,
                    pod: self.identity.clone(),
                    name: container.name.clone(),
                    attempt: container.attempt,
                    state: ContainerState::Running,
                    image: container.image,
                    image_id: "sha256:1".to_owned(),
                    user: None,
                    created_at: self.now.wall,
                    started_at: self.now.wall,
                    finished_at: Moment::default(),
                    exit_code: 0,
                    reason: String::new(),
                    message: String::new(),
                });
                format!("run {} {}", container.name, container.attempt)
            }
            Operation::StartContainer { container_id, .. } => {
                self.observed.journal.pending_hooks.clear();
                let found = self
                    .observed
                    .containers
                    .iter_mut()
                    .find(|found| found.id == container_id)
                    .unwrap();
                found.state = ContainerState::Running;
                found.started_at = self.now.wall;
                format!("start {}", found.name)
            }
            Operation::StopContainers { container_ids, grace } => {
                let mut names = Vec::new();
                for id in container_ids {
                    let found = self
                        .observed
                        .containers
                        .iter_mut()
                        .find(|found| found.id == id)
                        .unwrap();
                    // As in containerd, a container that never started does not end.
                    if found.state != ContainerState::Created {
                        end(found, 0, self.now.wall);
                    }
                    names.push(found.name.clone());
                }
                format!("stop {} in {} s", names.join("+"), grace.as_secs())
            }
            Operation::Resize(changes) => {
                super::resize::record_change(&mut self.observed.journal, &changes);
                let names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
                format!("resize {}", names.join("+"))
            }
            Operation::StopSandbox { sandbox_id } => {
                let found = self
                    .observed
                    .sandboxes
                    .iter_mut()
                    .find(|found| found.id == sandbox_id)
                    .unwrap();
                found.state = SandboxState::NotReady;
                "stop sandbox".to_owned()
            }
            Operation::RemoveContainer {
                container_id,
                name,
                attempt,
            } => {
                self.observed.containers.retain(|found| found.id != container_id);
                format!("remove {name} {attempt}")
            }
            Operation::RemoveSandbox { sandbox_id } => {
                self.observed.sandboxes.retain(|found| found.id != sandbox_id);
                self.observed.containers.retain(|found| found.sandbox_id != sandbox_id);
                "remove sandbox".to_owned()
            }
            Operation::ReleaseVolumes => {
                self.observed.journal.holds_volumes = false;
                "release volumes".to_owned()
            }
            Operation::RemoveData => {
                self.observed.journal.has_data = false;
                self.observed.journal.holds_volumes = false;
                "remove data".to_owned()
            }
        }
    }

    /// Ends the latest run of a container.
    fn exit(&mut self, name: &str, exit_code: i32) {
        let now = self.now.wall;
        let found = self.observed.containers.iter_mut().filter(|found| found.name == name);
        end(found.max_by_key(|found| found.attempt).unwrap(), exit_code, now);
    }

    fn pass(&mut self, seconds: u64) {
        self.pass_until(self.now.tick.plus(Duration::from_secs(seconds)));
    }

    fn pass_until(&mut self, tick: Tick) {
        self.now.wall = self.now.wall.plus(tick.since(self.now.tick));
        self.now.tick = tick;
    }

    /// Changes the wall clock.
    fn set_clock(&mut self, change_seconds: i64) {
        self.now.wall = Moment::from_seconds(self.now.wall.seconds() + change_seconds);
    }

    fn status(&self) -> PodStatus {
        self.plan().status.unwrap()
    }

    /// Returns the phase, and the state, restarts and readiness of each container.
    fn summary(&self) -> String {
        let status = self.status();
        let mut words = vec![status.phase.clone()];
        for container in status.init_container_statuses.iter().chain(&status.container_statuses) {
            let state = container.state.as_ref().unwrap();
            let state = match (&state.waiting, &state.running, &state.terminated) {
                (Some(waiting), _, _) => waiting.reason.clone(),
                (_, Some(_), _) => "Running".to_owned(),
                (_, _, Some(terminated)) => format!("{}({})", terminated.reason, terminated.exit_code),
                _ => "?".to_owned(),
            };
            let ready = if container.ready { " ready" } else { "" };
            words.push(format!(
                "{}:{state} x{}{ready}",
                container.name, container.restart_count
            ));
        }
        words.join(", ")
    }

    fn condition(&self, kind: &str) -> String {
        let status = self.status();
        let condition = status
            .conditions
            .iter()
            .find(|condition| condition.r#type == kind)
            .unwrap();
        format!("{} {}", condition.status, condition.reason).trim().to_owned()
    }

    /// Changes the image of the first container's object.
    fn set_image(&mut self, image: &str) {
        let spec = self.pod.as_mut().unwrap().spec.as_mut().unwrap();
        spec.containers[0].image = image.to_owned();
    }

    fn delete(&mut self, grace_seconds: i64) {
        let meta = self.pod.as_mut().unwrap().metadata.as_mut().unwrap();
        meta.deletion_timestamp = Some(Time::default());
        self.goal = Goal::End { grace_seconds };
    }
}

fn end(found: &mut ContainerInfo, exit_code: i32, now: Moment) {
    found.state = ContainerState::Exited;
    found.exit_code = exit_code;
    found.finished_at = now;
}

#[test]
fn a_pod_starts_one_transition_at_a_time() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a"), mk_container("b")]));
    assert_eq!(
        world.summary(),
        "Pending, a:ContainerCreating x0, b:ContainerCreating x0"
    );
    assert_eq!(
        world.settle(),
        [
            "volumes",
            "sandbox 0",
            "image IfNotPresent",
            "run a 0",
            "image IfNotPresent",
            "run b 0"
        ]
    );
    assert_eq!(world.summary(), "Running, a:Running x0 ready, b:Running x0 ready");
    let status = world.status();
    assert_eq!(
        (status.pod_ip.as_str(), status.host_ip.as_str()),
        ("10.0.0.7", "192.0.2.1")
    );
    assert_eq!(status.start_time.unwrap().seconds, START);
    assert_eq!(status.qos_class, "BestEffort");
    for kind in [
        "PodReadyToStartContainers",
        "Initialized",
        "ContainersReady",
        "Ready",
        "PodScheduled",
    ] {
        assert_eq!(world.condition(kind), "True", "{kind}");
    }
}

#[test]
fn an_adopted_pod_is_left_alone() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    let before = world.observed.containers.clone();
    // A new agent knows only the runtime's list and the journal.
    let mut again = World::new(mk_pod("Always", vec![mk_container("a")]));
    again.observed.sandboxes = world.observed.sandboxes.clone();
    again.observed.containers = before.clone();
    again.observed.journal = world.observed.journal.clone();
    again.pass(60);
    assert_eq!(again.settle(), ["volumes"]);
    assert_eq!(again.observed.containers, before);
    assert_eq!(
        again.status().start_time.unwrap().seconds,
        START,
        "the start time is the journal's"
    );
}

#[test]
fn restarts_back_off_and_are_counted() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.exit("a", 1);
    assert_eq!(
        world.settle(),
        ["image IfNotPresent", "run a 1"],
        "the first restart is immediate"
    );
    let mut waits = Vec::new();
    for _ in 0..4 {
        world.exit("a", 1);
        world.step();
        let wake_at = world.plan().wake_at.unwrap();
        waits.push(wake_at.since(world.now.tick).as_secs());
        assert!(
            world.summary().starts_with("Running, a:CrashLoopBackOff"),
            "{}",
            world.summary()
        );
        world.pass_until(wake_at);
        assert!(world.settle().iter().any(|step| step.starts_with("run a")));
    }
    assert_eq!(waits, [10, 20, 40, 80]);
    assert_eq!(world.summary(), "Running, a:Running x5 ready");
    let status = world.status();
    let last = status.container_statuses[0]
        .last_state
        .clone()
        .unwrap()
        .terminated
        .unwrap();
    assert_eq!((last.exit_code, last.reason.as_str()), (1, "Error"));
    let kept: Vec<u32> = world
        .observed
        .containers
        .iter()
        .map(|container| container.attempt)
        .collect();
    assert_eq!(kept, [4, 5], "the newest run and the one before it are kept");
}

#[test]
fn back_off_survives_a_restart_of_the_agent() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    for _ in 0..3 {
        world.exit("a", 1);
        world.step();
        if let Some(wake_at) = world.plan().wake_at {
            world.pass_until(wake_at);
        }
        world.settle();
    }
    world.exit("a", 1);
    let text = serde_json::to_string(&world.plan().journal).unwrap();
    world.observed.journal = serde_json::from_str(&text).unwrap();
    world.step();
    assert_eq!(world.plan().wake_at.unwrap().since(world.now.tick).as_secs(), 40);
}

#[test]
fn ten_minutes_of_running_forgive() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.exit("a", 1);
    world.settle();
    world.pass(600);
    world.exit("a", 1);
    assert_eq!(world.settle()[..2], ["image IfNotPresent", "run a 2"]);
}

#[test]
fn completion_by_restart_policy() {
    for (policy, codes, expected) in [
        ("Never", [0, 0], "Succeeded, a:Completed(0) x0, b:Completed(0) x0"),
        ("Never", [0, 3], "Failed, a:Completed(0) x0, b:Error(3) x0"),
        ("OnFailure", [0, 0], "Succeeded, a:Completed(0) x0, b:Completed(0) x0"),
    ] {
        let mut world = World::new(mk_pod(policy, vec![mk_container("a"), mk_container("b")]));
        world.settle();
        world.exit("a", codes[0]);
        assert!(world.settle().is_empty(), "the other container still runs");
        assert!(world.summary().starts_with("Running"), "{}", world.summary());
        world.exit("b", codes[1]);
        assert_eq!(world.settle(), ["stop sandbox"], "{policy}");
        assert_eq!(world.summary(), expected);
        world.pass(10_000);
        assert!(world.settle().is_empty(), "a finished pod does not start again");
    }
}

#[test]
fn on_failure_restarts_only_failures() {
    let mut world = World::new(mk_pod("OnFailure", vec![mk_container("a")]));
    world.settle();
    world.exit("a", 1);
    assert_eq!(world.settle(), ["image IfNotPresent", "run a 1"]);
    world.exit("a", 0);
    world.settle();
    assert_eq!(world.summary(), "Succeeded, a:Completed(0) x1");
    assert_eq!(world.condition("Ready"), "False PodCompleted");
}

#[test]
fn a_pod_that_the_cluster_knows_as_finished_does_not_start() {
    let mut pod = mk_pod("Never", vec![mk_container("a")]);
    pod.status = Some(PodStatus {
        phase: "Succeeded".to_owned(),
        ..PodStatus::default()
    });
    let mut world = World::new(pod);
    assert!(world.settle().is_empty(), "even though the journal was lost");
    assert!(world.status().phase == "Succeeded");
}

/// Other nodes can have a volume only when this one no longer uses it.
#[test]
fn a_finished_pod_gives_its_volumes_back() {
    let mut pod = mk_pod("Never", vec![mk_container("main")]);
    pod.spec.as_mut().unwrap().containers[0].volume_mounts = vec![VolumeMount {
        name: "data".to_owned(),
        mount_path: "/data".to_owned(),
        ..VolumeMount::default()
    }];
    let source = VolumeSource {
        csi: Some(Box::new(CsiVolumeSource {
            driver: "disks.example.com".to_owned(),
            ..CsiVolumeSource::default()
        })),
        ..VolumeSource::default()
    };
    pod.spec.as_mut().unwrap().volumes = vec![Volume {
        name: "data".to_owned(),
        volume_source: Some(source),
    }];
    let mut world = World::new(pod);
    let started = ["volumes", "sandbox 0", "image IfNotPresent", "run main 0"];
    assert_eq!(world.settle(), started);
    world.exit("main", 0);
    assert_eq!(world.settle(), ["stop sandbox", "release volumes"]);
    assert!(world.settle().is_empty());
}

#[test]
fn a_finished_pod_gives_the_room_of_its_volumes_back() {
    for medium in ["Memory", ""] {
        let mut source = VolumeSource::default();
        source.empty_dir.get_or_insert_default().medium = medium.to_owned();
        let mut pod = mk_pod("Never", vec![mk_container("main")]);
        pod.spec.as_mut().unwrap().volumes = vec![Volume {
            name: "cache".to_owned(),
            volume_source: Some(source),
        }];
        let mut world = World::new(pod);
        world.node.runtime_name = "containerd".to_owned();
        world.settle();
        world.exit("main", 0);
        assert_eq!(world.settle(), ["stop sandbox", "release volumes"]);
    }
}

#[test]
fn a_container_restarts_while_a_volume_cannot_be_updated() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("main")]));
    let failed = |world: &World| {
        VolumeObservation::Failed(Failure {
            reason: "FailedMount",
            message: "configmap \"web\" not found".to_owned(),
            count: 1,
            retry_at: world.now.tick.plus(Duration::from_secs(60)),
        })
    };
    world.observed.volumes = failed(&world);
    assert!(world.settle().is_empty(), "the first start needs the volumes");
    assert_eq!(world.summary(), "Pending, main:ContainerCreating x0");
    world.pass(60);
    assert_eq!(
        world.settle(),
        ["volumes", "sandbox 0", "image IfNotPresent", "run main 0"]
    );
    world.observed.volumes = failed(&world);
    world.exit("main", 1);
    assert_eq!(world.settle(), ["image IfNotPresent", "run main 1"]);
    assert_eq!(world.summary(), "Running, main:Running x1 ready");
}

#[test]
fn init_containers_run_in_order_before_the_others() {
    let mut pod = mk_pod("Always", vec![mk_container("main")]);
    pod.spec.as_mut().unwrap().init_containers = vec![mk_container("i1"), mk_container("i2")];
    let mut world = World::new(pod);
    assert_eq!(
        world.settle(),
        ["volumes", "sandbox 0", "image IfNotPresent", "run i1 0"]
    );
    assert_eq!(
        world.summary(),
        "Pending, i1:Running x0, i2:PodInitializing x0, main:PodInitializing x0"
    );
    assert_eq!(world.condition("Initialized"), "False ContainersNotInitialized");
    world.exit("i1", 1);
    assert_eq!(
        world.settle(),
        ["image IfNotPresent", "run i1 1"],
        "a failure is tried again"
    );
    world.exit("i1", 0);
    assert_eq!(world.settle(), ["image IfNotPresent", "run i2 0"]);
    world.exit("i2", 0);
    assert_eq!(world.settle(), ["image IfNotPresent", "run main 0"]);
    assert_eq!(
        world.summary(),
        "Running, i1:Completed(0) x1 ready, i2:Completed(0) x0 ready, main:Running x0 ready"
    );
    world.exit("main", 1);
    assert_eq!(
        world.settle(),
        ["image IfNotPresent", "run main 1"],
        "init containers do not run again"
    );
}

#[test]
fn a_failed_init_container_ends_a_pod_that_never_restarts() {
    let mut pod = mk_pod("Never", vec![mk_container("main")]);
    pod.spec.as_mut().unwrap().init_containers = vec![mk_container("i1")];
    let mut world = World::new(pod);
    world.settle();
    world.exit("i1", 2);
    assert_eq!(world.settle(), ["stop sandbox"]);
    assert_eq!(world.status().phase, "Failed");
}

#[test]
fn an_init_container_that_lacked_memory_has_failed_whatever_it_says() {
    for (policy, steps, phase) in [
        ("Never", &["stop sandbox"][..], "Failed"),
        ("OnFailure", &["image IfNotPresent", "run i1 1"], "Pending"),
    ] {
        let mut pod = mk_pod(policy, vec![mk_container("main")]);
        pod.spec.as_mut().unwrap().init_containers = vec![mk_container("i1")];
        let mut world = World::new(pod);
        world.settle();
        world.exit("i1", 0);
        world.observed.containers[0].reason = "OOMKilled".to_owned();
        assert_eq!(world.settle(), steps, "{policy}");
        assert_eq!(world.status().phase, phase);
    }
}

#[test]
fn a_start_hook_runs_again_if_its_agent_ended_first() {
    let mut container = mk_container("a");
    container.lifecycle = Some(Box::new(Lifecycle {
        post_start: Some(LifecycleHandler::default()),
        ..Lifecycle::default()
    }));
    let mut world = World::new(mk_pod("Always", vec![container, mk_container("b")]));
    for _ in 0..3 {
        world.step();
    }
    let saved = world.plan().journal;
    assert_eq!(world.step(), "run a 0");
    world.observed.journal = saved;
    assert!(!world.status().container_statuses[0].ready, "its hook has not ended");
    assert_eq!(world.settle(), ["start a", "image IfNotPresent", "run b 0"]);
    assert!(world.status().container_statuses[0].ready);
}

#[test]
fn a_sidecar_runs_beside_the_others_and_ends_with_them() {
    let mut pod = mk_pod("Never", vec![mk_container("main")]);
    let sidecar = Container {
        restart_policy: Some("Always".to_owned()),
        ..mk_container("side")
    };
    pod.spec.as_mut().unwrap().init_containers = vec![sidecar];
    let mut world = World::new(pod);
    let steps = world.settle();
    assert_eq!(steps[3..], ["run side 0", "image IfNotPresent", "run main 0"]);
    world.exit("side", 1);
    assert_eq!(world.settle(), ["image IfNotPresent", "run side 1"]);
    world.exit("main", 0);
    assert_eq!(world.settle(), ["stop side in 30 s", "stop sandbox"]);
    assert_eq!(world.status().phase, "Succeeded");
}

#[test]
fn what_comes_after_a_sidecar_waits_for_its_startup_probe() {
    let mut pod = mk_pod("Always", vec![mk_container("main")]);
    let sidecar = Container {
        restart_policy: Some("Always".to_owned()),
        startup_probe: Some(Box::new(Probe::default())),
        ..mk_container("side")
    };
    pod.spec.as_mut().unwrap().init_containers = vec![sidecar];
    let mut world = World::new(pod);
    assert_eq!(world.settle()[3..], ["run side 0"]);
    assert_eq!(world.summary(), "Pending, side:Running x0, main:PodInitializing x0");
    assert_eq!(world.condition("Initialized"), "False ContainersNotInitialized");
    let started = Verdict {
        ready: true,
        started: true,
        must_restart: false,
    };
    let id = world.observed.containers[0].id.clone();
    world.observed.probes.insert(id, started);
    assert_eq!(world.settle(), ["image IfNotPresent", "run main 0"]);
    world.exit("side", 1);
    assert_eq!(world.settle(), ["image IfNotPresent", "run side 1"]);
    world.exit("main", 1);
    assert_eq!(
        world.settle(),
        ["image IfNotPresent", "run main 1"],
        "a pod that was initialized does not wait again"
    );
}

#[test]
fn a_pod_is_ready_when_its_sidecars_are() {
    for policy in ["Always", "Never"] {
        let mut pod = mk_pod(policy, vec![mk_container("main")]);
        let sidecar = Container {
            restart_policy: Some("Always".to_owned()),
            readiness_probe: Some(Box::new(Probe::default())),
            ..mk_container("side")
        };
        pod.spec.as_mut().unwrap().init_containers = vec![sidecar];
        let mut world = World::new(pod);
        world.settle();
        assert_eq!(world.summary(), "Running, side:Running x0, main:Running x0 ready");
        assert_eq!(world.condition("Ready"), "False ContainersNotReady");
        let ready = Verdict {
            ready: true,
            started: true,
            must_restart: false,
        };
        let id = world.observed.containers[0].id.clone();
        world.observed.probes.insert(id, ready);
        assert_eq!(world.condition("Ready"), "True");
        world.exit("side", 0);
        assert_eq!(world.condition("Ready"), "False ContainersNotReady", "{policy}");
    }
}

#[test]
fn deletion_stops_gracefully_and_leaves_nothing() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a"), mk_container("b")]));
    world.settle();
    world.delete(7);
    assert_eq!(
        world.settle(),
        [
            "stop a+b in 7 s",
            "stop sandbox",
            "remove sandbox",
            "remove data",
            "gone"
        ]
    );
    assert_eq!(world.status().phase, "Succeeded");
}

#[test]
fn a_grace_period_can_last_a_year() {
    for (days, expected) in [(7, 7), (1_000, 366)] {
        let mut pod = mk_pod("Always", vec![mk_container("a")]);
        pod.spec.as_mut().unwrap().termination_grace_period_seconds = Some(days * 86_400);
        assert_eq!(super::machine::grace_seconds(Some(&pod)), expected * 86_400);
    }
}

#[test]
fn the_grace_period_runs_from_the_first_order_and_only_shortens() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.delete(30);
    let first = world.plan();
    world.observed.journal = first.journal;
    world.pass(10);
    let grace = |world: &World| match world.plan().operation {
        Some(Operation::StopContainers { grace, .. }) => grace.as_secs(),
        other => panic!("{other:?}"),
    };
    assert_eq!(grace(&world), 20, "an agent that was restarted goes on where it was");
    world.delete(15);
    assert_eq!(grace(&world), 5);
    world.delete(300);
    assert_eq!(grace(&world), 20, "longer than the first order is not possible");
    world.pass(60);
    assert_eq!(grace(&world), 0);
}

#[test]
fn what_only_the_runtime_knows_is_removed_when_it_is_unwanted() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.pod = None;
    world.observed.journal = crate::journal::PodJournal::default();
    assert_eq!(
        world.step(),
        "nothing",
        "before the cluster has spoken nothing is ended"
    );
    world.goal = Goal::End { grace_seconds: 30 };
    assert_eq!(
        world.settle(),
        [
            "stop a in 30 s",
            "stop sandbox",
            "remove sandbox",
            "remove data",
            "gone"
        ]
    );
    assert!(world.plan().status.is_none(), "there is no object to report on");
}

#[test]
fn a_pod_that_never_started_is_removed_at_once() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.delete(30);
    assert_eq!(world.settle(), ["gone"]);
    assert_eq!(world.status().phase, "Failed");
}

#[test]
fn a_dead_sandbox_is_replaced() {
    let mut pod = mk_pod("Always", vec![mk_container("main")]);
    pod.spec.as_mut().unwrap().init_containers = vec![mk_container("init")];
    let mut world = World::new(pod);
    world.settle();
    world.exit("init", 0);
    world.settle();
    world.observed.sandboxes[0].state = SandboxState::NotReady;
    world.exit("main", 137);
    assert_eq!(
        world.settle(),
        ["remove sandbox", "sandbox 1", "image IfNotPresent", "run init 1"],
        "the new sandbox is initialized again"
    );
    world.exit("init", 0);
    assert_eq!(world.settle(), ["image IfNotPresent", "run main 1"]);
    assert_eq!(
        world.summary(),
        "Running, init:Completed(0) x1 ready, main:Running x1 ready"
    );
}

#[test]
fn a_stranded_sandbox_is_replaced_after_the_grace_period() {
    let mut world = World::new(mk_pod("OnFailure", vec![mk_container("a")]));
    world.settle();
    world.observed.stranded_sandbox = Some(world.observed.sandboxes[0].id.clone());
    let stop = world.plan().operation;
    assert!(matches!(stop, Some(Operation::StopContainers { grace, .. }) if grace.as_secs() == 30));
    assert_eq!(world.settle()[1..4], ["stop sandbox", "remove sandbox", "sandbox 1"]);
    assert_eq!(world.summary(), "Running, a:Running x1 ready");
}

#[test]
fn a_surplus_sandbox_of_a_crashed_agent_is_removed() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    let mut surplus = world.observed.sandboxes[0].clone();
    surplus.id = "s-older".to_owned();
    world.observed.sandboxes.insert(0, surplus);
    assert_eq!(world.settle(), ["stop sandbox", "remove sandbox"]);
    assert_eq!(world.observed.sandboxes.len(), 1);
    assert_eq!(world.summary(), "Running, a:Running x0 ready");
}

#[test]
fn a_container_that_was_made_but_not_started_is_started() {
    assert_eq!(made_but_not_started("Always").settle(), ["start a"]);
}

/// Creates a pod whose agent died between creating and starting the container.
fn made_but_not_started(restart_policy: &str) -> World {
    let mut world = World::new(mk_pod(restart_policy, vec![mk_container("a")]));
    while world.step() != "run a 0" {}
    world.observed.containers[0].state = ContainerState::Created;
    world
}

#[test]
fn a_container_that_was_never_started_does_not_hold_up_the_end() {
    let mut world = made_but_not_started("Always");
    world.delete(30);
    assert_eq!(
        world.settle(),
        ["stop sandbox", "remove sandbox", "remove data", "gone"]
    );
}

#[test]
fn a_container_that_was_never_started_runs_after_its_sandbox_was_lost() {
    let mut world = made_but_not_started("OnFailure");
    world.observed.journal = world.plan().journal;
    world.observed.sandboxes[0].state = SandboxState::NotReady;
    assert_eq!(
        world.settle(),
        ["remove sandbox", "sandbox 1", "image IfNotPresent", "run a 0"]
    );
    assert_eq!(world.summary(), "Running, a:Running x0 ready");
}

#[test]
fn a_container_has_the_grace_period_of_the_probe_that_failed() {
    let probe = |seconds| {
        Some(Box::new(Probe {
            termination_grace_period_seconds: Some(seconds),
            ..Probe::default()
        }))
    };
    for (started, of_liveness, expected) in [
        (false, 9, "stop a in 5 s"),
        (true, 9, "stop a in 9 s"),
        (true, i64::MAX, "stop a in 31622400 s"),
    ] {
        let mut world = World::new(mk_pod(
            "Always",
            vec![Container {
                startup_probe: probe(5),
                liveness_probe: probe(of_liveness),
                ..mk_container("a")
            }],
        ));
        world.settle();
        let verdict = Verdict {
            ready: false,
            started,
            must_restart: true,
        };
        let id = world.observed.containers[0].id.clone();
        world.observed.probes.insert(id, verdict);
        assert_eq!(world.step(), expected);
    }
}

#[test]
fn a_missing_reference_waits_and_says_so() {
    let mut container = mk_container("a");
    let name = Some(LocalObjectReference {
        name: "settings".to_owned(),
    });
    container.env_from = vec![EnvFromSource {
        config_map_ref: Some(ConfigMapEnvSource {
            local_object_reference: name,
            optional: None,
        }),
        ..EnvFromSource::default()
    }];
    let later = Container {
        image: "shop/later:1".to_owned(),
        ..mk_container("b")
    };
    let mut world = World::new(mk_pod("Always", vec![container, later]));
    world.settle();
    let status = world.status();
    assert!(status.container_statuses[1].ready);
    let waiting = status.container_statuses[0].state.clone().unwrap().waiting.unwrap();
    assert_eq!(waiting.reason, "CreateContainerConfigError");
    assert_eq!(waiting.message, "configmap \"settings\" not found");
    let map = ConfigMap {
        data: [("COLOUR".to_owned(), "red".to_owned())].into(),
        ..ConfigMap::default()
    };
    world
        .references
        .config_maps
        .insert(("default".to_owned(), "settings".to_owned()), map.into());
    match world.plan().operation {
        Some(Operation::RunContainer { container, .. }) => {
            assert_eq!(container.env, [("COLOUR".to_owned(), "red".to_owned())]);
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn fields_and_variables_are_resolved() {
    let field = |name: &str, path: &str| EnvVar {
        name: name.to_owned(),
        value_from: Some(
            EnvVarSource {
                field_ref: Some(ObjectFieldSelector {
                    field_path: path.to_owned(),
                    ..ObjectFieldSelector::default()
                }),
                ..EnvVarSource::default()
            }
            .into(),
        ),
        ..EnvVar::default()
    };
    let container = Container {
        env: vec![
            field("POD_NAME", "metadata.name"),
            field("POD_IP", "status.podIP"),
            field("NODE", "spec.nodeName"),
            EnvVar {
                name: "URL".to_owned(),
                value: "http://$(POD_IP)/$(OTHER)".to_owned(),
                ..EnvVar::default()
            },
        ],
        args: vec!["--name=$(POD_NAME)".to_owned(), "$$(POD_NAME)".to_owned()],
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Always", vec![container]));
    for _ in 0..3 {
        world.step();
    }
    match world.plan().operation {
        Some(Operation::RunContainer { container, .. }) => {
            assert_eq!(container.args, ["--name=web", "$(POD_NAME)"]);
            let values: Vec<&str> = container.env.iter().map(|(_, value)| value.as_str()).collect();
            assert_eq!(values, ["web", "10.0.0.7", "node-1", "http://10.0.0.7/$(OTHER)"]);
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_variable_takes_the_place_of_an_earlier_one() {
    let variable = |name: &str, value: &str| EnvVar {
        name: name.to_owned(),
        value: value.to_owned(),
        ..EnvVar::default()
    };
    let name = Some(LocalObjectReference {
        name: "settings".to_owned(),
    });
    let container = Container {
        env_from: vec![EnvFromSource {
            config_map_ref: Some(ConfigMapEnvSource {
                local_object_reference: name,
                optional: None,
            }),
            ..EnvFromSource::default()
        }],
        env: vec![variable("MODE", "$(MODE)-2"), variable("MODE", "$(MODE)-3")],
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Always", vec![container]));
    let map = ConfigMap {
        data: [
            ("MODE".to_owned(), "1".to_owned()),
            ("OTHER".to_owned(), "x".to_owned()),
        ]
        .into(),
        ..ConfigMap::default()
    };
    let key = ("default".to_owned(), "settings".to_owned());
    world.references.config_maps.insert(key, map.into());
    for _ in 0..3 {
        world.step();
    }
    match world.plan().operation {
        Some(Operation::RunContainer { container, .. }) => {
            let expected = [("OTHER", "x"), ("MODE", "1-2-3")];
            assert_eq!(
                container.env,
                expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
            );
        }
        other => panic!("{other:?}"),
    }
}

fn failure(world: &World, reason: &'static str, count: u32) -> Failure {
    Failure {
        reason,
        message: "no".to_owned(),
        count,
        retry_at: world.now.tick.plus(Duration::from_secs(10)),
    }
}

#[test]
fn a_failed_pull_backs_off() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.step();
    world.step();
    let image = "trireme.local/hello:1".to_owned();
    world.observed.images.insert(
        image.clone(),
        ImageObservation::Failed(failure(&world, "ErrImagePull", 1)),
    );
    assert_eq!(world.summary(), "Pending, a:ErrImagePull x0");
    world
        .observed
        .images
        .insert(image, ImageObservation::Failed(failure(&world, "ErrImagePull", 2)));
    assert_eq!(world.summary(), "Pending, a:ImagePullBackOff x0");
    assert_eq!(world.step(), "nothing");
    assert_eq!(world.plan().wake_at.unwrap().since(world.now.tick).as_secs(), 10);
    world.pass(10);
    assert_eq!(world.step(), "image IfNotPresent");
}

#[test]
fn a_container_that_cannot_be_made_does_not_hold_up_the_others() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a"), mk_container("b")]));
    world.step();
    world.step();
    let failed = failure(&world, "CreateContainerError", 1);
    world.observed.failures.insert("a".to_owned(), failed);
    assert_eq!(world.settle(), ["image IfNotPresent", "run b 0"]);
    assert_eq!(
        world.summary(),
        "Pending, a:CreateContainerError x0, b:Running x0 ready"
    );
}

#[test]
fn a_failed_sandbox_holds_the_pod_and_is_not_counted() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.step();
    let failed = failure(&world, "FailedCreatePodSandBox", 1);
    world.observed.failures.insert(String::new(), failed);
    for _ in 0..3 {
        assert_eq!(world.step(), "nothing");
    }
    assert_eq!(world.observed.journal.sandbox_attempts, 0);
    let status = world.status();
    assert_eq!(
        status.container_statuses[0]
            .state
            .clone()
            .unwrap()
            .waiting
            .unwrap()
            .message,
        "no"
    );
    world.pass(10);
    assert_eq!(world.step(), "sandbox 0");
}

#[test]
fn probes_decide_readiness_and_restarts() {
    let probe = || Some(Box::new(Probe::default()));
    let container = Container {
        readiness_probe: probe(),
        liveness_probe: probe(),
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Always", vec![container]));
    world.settle();
    assert_eq!(
        world.summary(),
        "Running, a:Running x0",
        "not ready before a probe said so"
    );
    assert_eq!(world.condition("Ready"), "False ContainersNotReady");
    let id = world.observed.containers[0].id.clone();
    let ready = Verdict {
        ready: true,
        started: true,
        must_restart: false,
    };
    world.observed.probes.insert(id.clone(), ready);
    assert_eq!(world.summary(), "Running, a:Running x0 ready");
    world.observed.probes.insert(
        id,
        Verdict {
            must_restart: true,
            ..ready
        },
    );
    assert_eq!(world.settle(), ["stop a in 30 s", "image IfNotPresent", "run a 1"]);
}

#[test]
fn an_interrupted_container_has_not_succeeded_although_it_ends_well() {
    let causes: [fn(&mut Observed); 2] = [
        |observed| {
            let id = observed.containers[0].id.clone();
            observed.probes.entry(id).or_default().must_restart = true;
        },
        |observed| observed.sandboxes[0].state = SandboxState::NotReady,
    ];
    for cause in causes {
        let mut world = World::new(mk_pod("OnFailure", vec![mk_container("a")]));
        world.settle();
        cause(&mut world.observed);
        world.settle();
        assert_eq!(world.summary(), "Running, a:Running x1 ready");
        world.exit("a", 0);
        world.settle();
        assert_eq!(world.status().phase, "Succeeded");
    }
}

#[test]
fn an_active_deadline_ends_the_pod() {
    let mut pod = mk_pod("Always", vec![mk_container("a")]);
    pod.spec.as_mut().unwrap().active_deadline_seconds = Some(60);
    let mut world = World::new(pod);
    world.settle();
    assert_eq!(world.plan().wake_at, Some(world.now.tick.plus(Duration::from_secs(60))));
    world.pass(60);
    let status = world.status();
    assert_eq!(
        (status.phase.as_str(), status.reason.as_str()),
        ("Running", ""),
        "its container still runs"
    );
    assert_eq!(world.condition("Ready"), "False PodFailed");
    assert_eq!(world.settle(), ["stop a in 30 s", "stop sandbox"]);
    let status = world.status();
    assert_eq!(
        (status.phase.as_str(), status.reason.as_str()),
        ("Failed", "DeadlineExceeded")
    );
}

#[test]
fn a_terminal_phase_follows_the_end_of_the_last_container() {
    let sidecar = Container {
        restart_policy: Some("Always".to_owned()),
        ..mk_container("side")
    };
    type Change = fn(&mut World);
    let cases: [(&str, Change, &str); 4] = [
        (
            "eviction",
            |world| world.observed.ended_by_node = Some(EndedByNode::evicted("too much".to_owned(), 1)),
            "Failed",
        ),
        ("deadline", |world| world.pass(60), "Failed"),
        ("main container done", |world| world.exit("main", 0), "Succeeded"),
        ("deletion", |world| world.delete(30), "Succeeded"),
    ];
    for (cause, change, expected) in cases {
        let mut pod = mk_pod("Never", vec![mk_container("main")]);
        let spec = pod.spec.as_mut().unwrap();
        spec.init_containers = vec![sidecar.clone()];
        spec.active_deadline_seconds = Some(60);
        let mut world = World::new(pod);
        world.settle();
        change(&mut world);
        while world
            .observed
            .containers
            .iter()
            .any(|found| found.state == ContainerState::Running)
        {
            assert_eq!(world.status().phase, "Running", "{cause}");
            world.step();
        }
        assert_eq!(world.status().phase, expected, "{cause}");
    }
}

#[test]
fn a_refused_pod_has_failed_without_a_start() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.observed.ended_by_node = Some(EndedByNode::refused("OutOfcpu", "too small".to_owned()));
    assert!(world.settle().is_empty());
    let status = world.status();
    assert_eq!((status.phase.as_str(), status.reason.as_str()), ("Failed", "OutOfcpu"));
    assert_eq!(status.message, "Pod was rejected: too small");
    // `kubectl get` would show a waiting container instead of the reason.
    assert!(status.container_statuses.is_empty());
}

#[test]
fn an_evicted_pod_ends_quickly_and_says_who_ended_it() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.observed.ended_by_node = Some(EndedByNode::evicted("too much".to_owned(), 1));
    assert_eq!(world.settle(), ["stop a in 1 s", "stop sandbox"]);
    let target = world.condition("DisruptionTarget");
    assert_eq!(target, "True TerminationByKubelet");
    assert_eq!(world.status().reason, "Evicted");
}

/// A Job that ignores disruptions would otherwise run such a pod for ever.
#[test]
fn a_pod_above_its_own_limit_is_not_disrupted() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.observed.ended_by_node = Some(EndedByNode::over_limit("too much".to_owned(), 1));
    world.settle();
    let status = world.status();
    assert_eq!((status.phase.as_str(), status.reason.as_str()), ("Failed", "Evicted"));
    assert!(status.conditions.iter().all(|found| found.r#type != "DisruptionTarget"));
}

#[test]
fn an_eviction_shortens_the_grace_period_of_a_deleted_pod() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.delete(3_600);
    world.observed.journal = world.plan().journal;
    world.observed.ended_by_node = Some(EndedByNode::evicted("too much".to_owned(), 1));
    assert_eq!(world.step(), "stop a in 1 s");
}

#[test]
fn a_phase_that_the_cluster_knows_as_terminal_is_kept_while_containers_end() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.pod.as_mut().unwrap().status = Some(PodStatus {
        phase: "Failed".to_owned(),
        ..PodStatus::default()
    });
    assert_eq!(world.status().phase, "Failed");
    assert_eq!(world.settle(), ["stop a in 30 s", "stop sandbox"]);
}

#[test]
fn a_container_that_the_runtime_cannot_describe_ends_with_its_sandbox() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.observed.containers[0].state = ContainerState::Unknown;
    world.delete(30);
    let operation = world.plan().operation;
    assert!(
        matches!(operation, Some(Operation::StopContainers { .. })),
        "{operation:?}"
    );
    world.observed.journal = world.plan().journal;
    world.pass(30);
    let operation = world.plan().operation;
    assert!(
        matches!(operation, Some(Operation::StopSandbox { .. })),
        "{operation:?}"
    );
}

#[test]
fn a_container_that_the_runtime_has_lost_is_stopped_and_runs_again() {
    let mut world = World::new(mk_pod("OnFailure", vec![mk_container("a")]));
    world.settle();
    world.observed.containers[0].state = ContainerState::Unknown;
    assert_eq!(world.step(), "nothing", "one failed call must not stop a container");
    world.observed.containers[0].state = ContainerState::Lost;
    assert!(!world.status().container_statuses[0].ready);
    assert_eq!(world.step(), "stop a in 30 s");
    assert_eq!(world.settle().last().unwrap(), "run a 1");
}

#[test]
fn no_wait_depends_on_the_wall_clock() {
    for change in [-3_600, 3_600] {
        let container = mk_container("a");
        let mut pod = mk_pod("Always", vec![container]);
        pod.spec.as_mut().unwrap().active_deadline_seconds = Some(10_000);
        let mut world = World::new(pod);
        world.settle();
        world.exit("a", 1);
        world.settle();
        world.exit("a", 1);
        world.step();
        world.set_clock(change);
        let wake_at = world.plan().wake_at.unwrap();
        assert_eq!(
            wake_at.since(world.now.tick).as_secs(),
            10,
            "back-off, clock set by {change} s"
        );
        world.pass(10);
        assert!(world.settle().iter().any(|step| step == "run a 2"));
        // Ten minutes of running reset the back-off, whatever the wall clock says.
        world.set_clock(change);
        world.pass(600);
        world.exit("a", 1);
        assert!(world.settle().iter().any(|step| step == "run a 3"));
        world.delete(30);
        world.observed.journal = world.plan().journal;
        world.set_clock(change);
        world.pass(10);
        match world.plan().operation {
            Some(Operation::StopContainers { grace, .. }) => assert_eq!(grace.as_secs(), 20),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_back_off_from_before_the_machines_start_ends_though_the_clock_went_back() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    for _ in 0..2 {
        world.exit("a", 1);
        world.settle();
    }
    let entry = world.observed.journal.containers.get_mut("a").unwrap();
    entry.ended_at = None;
    world.set_clock(-3_600);
    world.step();
    world.pass(10);
    assert!(world.settle().iter().any(|step| step == "run a 2"));
}

#[test]
fn a_changed_image_restarts_its_container_alone() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a"), mk_container("b")]));
    world.settle();
    world.set_image("trireme.local/hello:2");
    assert_eq!(world.settle(), ["stop a in 30 s", "image IfNotPresent", "run a 1"]);
    assert_eq!(world.summary(), "Running, a:Running x1 ready, b:Running x0 ready");
}

#[test]
fn a_status_names_the_image_that_runs() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    let old = world.status().container_statuses[0].image.clone();
    world.set_image("trireme.local/hello:2");
    assert_eq!(world.step(), "stop a in 30 s");
    assert_eq!(
        world.observed.last_status.as_ref().unwrap().container_statuses[0].image,
        old
    );
    world.settle();
    assert_eq!(world.status().container_statuses[0].image, "trireme.local/hello:2");
}

#[test]
fn a_container_runs_again_with_another_image_whatever_its_policy() {
    for policy in ["Never", "OnFailure"] {
        let mut world = World::new(mk_pod(policy, vec![mk_container("a")]));
        world.settle();
        world.set_image("trireme.local/hello:2");
        assert_eq!(
            world.settle(),
            ["stop a in 30 s", "image IfNotPresent", "run a 1"],
            "{policy}"
        );
        assert_eq!(world.summary(), "Running, a:Running x1 ready");
        world.exit("a", 0);
        world.settle();
        assert_eq!(world.status().phase, "Succeeded");
        world.set_image("trireme.local/hello:3");
        assert_eq!(world.step(), "nothing", "what has finished stays so");
    }
}

#[test]
fn another_image_does_not_wait_for_the_back_off_of_the_last_one() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    for _ in 0..2 {
        world.exit("a", 1);
        world.settle();
    }
    assert_eq!(world.summary(), "Running, a:CrashLoopBackOff x1");
    world.set_image("trireme.local/hello:2");
    assert_eq!(world.settle(), ["image IfNotPresent", "run a 2", "remove a 0"]);
    world.exit("a", 1);
    assert_eq!(
        world.settle()[..2],
        ["image IfNotPresent", "run a 3"],
        "its first restart is immediate"
    );
}

#[test]
fn a_container_that_vanished_counts_as_ended() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.observed.containers.clear();
    assert_eq!(world.settle(), ["image IfNotPresent", "run a 1"]);
    let status = world.status();
    let last = status.container_statuses[0]
        .last_state
        .clone()
        .unwrap()
        .terminated
        .unwrap();
    assert_eq!((last.exit_code, last.reason.as_str()), (137, "ContainerStatusUnknown"));
}

#[test]
fn conditions_keep_their_time_while_nothing_changes() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    let time = |world: &World| {
        let status = world.status();
        let ready = status
            .conditions
            .iter()
            .find(|condition| condition.r#type == "Ready")
            .unwrap()
            .clone();
        ready.last_transition_time.unwrap().seconds
    };
    world.pass(100);
    assert_eq!(time(&world), START);
    world.pass(5);
    world.exit("a", 1);
    assert_eq!(time(&world), START + 105, "a change of truth takes the present time");
}

#[test]
fn deciding_twice_gives_the_same() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    for _ in 0..6 {
        let (first, second) = (world.plan(), world.plan());
        assert_eq!((first.operation, first.status), (second.operation, second.status));
        world.step();
    }
}

#[test]
fn the_seccomp_profile_is_the_containers_or_the_pods() {
    let profile = |kind: &str, file: Option<&str>| {
        Some(SeccompProfile {
            r#type: kind.to_owned(),
            localhost_profile: file.map(str::to_owned),
        })
    };
    let file = PathBuf::from("/var/lib/kubelet/seccomp/a/b.json");
    for (of_pod, own, runtime, expected) in [
        (None, None, "containerd", Ok(SecurityProfile::Unconfined)),
        (
            profile("RuntimeDefault", None),
            None,
            "containerd",
            Ok(SecurityProfile::RuntimeDefault),
        ),
        (
            profile("RuntimeDefault", None),
            profile("Unconfined", None),
            "containerd",
            Ok(SecurityProfile::Unconfined),
        ),
        (
            None,
            profile("Localhost", Some("a/b.json")),
            "containerd",
            Ok(SecurityProfile::Localhost(file)),
        ),
        (
            None,
            profile("Localhost", Some("../x")),
            "containerd",
            Err("not a safe relative path"),
        ),
        (
            None,
            profile("Localhost", None),
            "containerd",
            Err("localhostProfile is not set"),
        ),
        (
            None,
            profile("Localhost", Some("a/b.json")),
            "process",
            Err("plain processes"),
        ),
        (None, profile("Newer", None), "containerd", Err("not supported")),
    ] {
        let container = Container {
            security_context: Some(Box::new(SecurityContext {
                seccomp_profile: own,
                ..SecurityContext::default()
            })),
            ..mk_container("a")
        };
        let mut pod = mk_pod("Always", vec![container]);
        pod.spec.as_mut().unwrap().security_context = Some(PodSecurityContext {
            seccomp_profile: of_pod,
            ..PodSecurityContext::default()
        });
        let mut world = World::new(pod);
        world.node.runtime_name = runtime.to_owned();
        for _ in 0..3 {
            world.step();
        }
        match (world.plan().operation, expected) {
            (Some(Operation::RunContainer { container, .. }), Ok(expected)) => {
                assert_eq!(container.security.seccomp, expected);
            }
            (None, Err(part)) => {
                let status = world.status();
                let waiting = status.container_statuses[0].state.clone().unwrap().waiting.unwrap();
                assert_eq!(waiting.reason, "CreateContainerConfigError");
                assert!(waiting.message.contains(part), "{}", waiting.message);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_pod_can_have_users_of_its_own() {
    let mut pod = mk_pod("Always", vec![mk_container("a")]);
    pod.spec.as_mut().unwrap().host_users = Some(false);
    let mut world = World::new(pod);
    let features = HandlerFeatures {
        user_namespaces: true,
        ..HandlerFeatures::default()
    };
    world.node.features.handlers.insert(String::new(), features);
    assert_eq!(world.settle(), ["volumes"], "it has no ids yet");
    assert!(
        world.status().container_statuses[0]
            .state
            .clone()
            .unwrap()
            .waiting
            .unwrap()
            .message
            .contains("no user ids left")
    );
    world.observed.journal.user_ids = Some(131_072);
    let Some(Operation::RunSandbox(config)) = world.plan().operation else {
        panic!("{:?}", world.plan().operation);
    };
    assert_eq!(config.user_ids, Some(131_072));
    assert_eq!(world.settle(), ["sandbox 0", "image IfNotPresent", "run a 0"]);
}

#[test]
fn a_relative_mount_path_begins_at_the_root() {
    let mut container = mk_container("a");
    container.volume_mounts = vec![VolumeMount {
        name: "data".to_owned(),
        mount_path: "var/lib/mysql".to_owned(),
        ..VolumeMount::default()
    }];
    let mut pod = mk_pod("Always", vec![container]);
    pod.spec.as_mut().unwrap().volumes = vec![Volume {
        name: "data".to_owned(),
        ..Volume::default()
    }];
    let mut world = World::new(pod);
    for _ in 0..3 {
        world.step();
    }
    let Some(Operation::RunContainer { container, .. }) = world.plan().operation else {
        panic!("no start");
    };
    assert_eq!(container.mounts[0].container_path, "/var/lib/mysql");
}

#[test]
fn mounts_are_read_only_all_the_way_down_if_the_runtime_can() {
    for (asked, is_supported, expected) in [
        (None, true, Ok(false)),
        (Some("Disabled"), true, Ok(false)),
        (Some("IfPossible"), true, Ok(true)),
        (Some("IfPossible"), false, Ok(false)),
        (Some("Enabled"), true, Ok(true)),
        (Some("Enabled"), false, Err("requested recursive read-only mode")),
    ] {
        let mut container = mk_container("a");
        container.volume_mounts = vec![VolumeMount {
            name: "data".to_owned(),
            mount_path: "/data".to_owned(),
            read_only: true,
            recursive_read_only: asked.map(str::to_owned),
            ..VolumeMount::default()
        }];
        let mut pod = mk_pod("Always", vec![container]);
        pod.spec.as_mut().unwrap().volumes = vec![Volume {
            name: "data".to_owned(),
            ..Volume::default()
        }];
        let mut world = World::new(pod);
        let features = HandlerFeatures {
            recursive_read_only: is_supported,
            ..HandlerFeatures::default()
        };
        world.node.features.handlers.insert(String::new(), features);
        for _ in 0..3 {
            world.step();
        }
        match (world.plan().operation, expected) {
            (Some(Operation::RunContainer { container, .. }), Ok(expected)) => {
                assert_eq!(container.mounts[0].recursive_read_only, expected, "{asked:?}");
                let shown = world.status().container_statuses[0].volume_mounts[0].clone();
                let mode = if expected { "Enabled" } else { "Disabled" };
                assert_eq!(shown.recursive_read_only.as_deref(), Some(mode));
            }
            (None, Err(part)) => {
                let status = world.status();
                let waiting = status.container_statuses[0].state.clone().unwrap().waiting.unwrap();
                assert!(waiting.message.contains(part), "{}", waiting.message);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn large_mounts_are_left_out_of_the_status() {
    let limit = trireme_node_base::limits::STATUS_MOUNTS_MAX_BYTES;
    for (bytes, shown) in [(limit / 2, 1), (limit, 0)] {
        let mut container = mk_container("a");
        container.volume_mounts = vec![VolumeMount {
            mount_path: "/".repeat(bytes),
            ..VolumeMount::default()
        }];
        let status = World::new(mk_pod("Always", vec![container])).plan().status.unwrap();
        assert_eq!(status.container_statuses[0].volume_mounts.len(), shown);
    }
}

#[test]
fn the_default_seccomp_profile_applies_where_a_container_names_none() {
    let unconfined = serde_json::json!({"seccompProfile": {"type": "Unconfined"}});
    for (context, expected) in [
        (serde_json::json!({}), SecurityProfile::RuntimeDefault),
        (serde_json::json!({"privileged": true}), SecurityProfile::Unconfined),
        (unconfined, SecurityProfile::Unconfined),
    ] {
        let mut container = mk_container("a");
        container.security_context = Some(Box::new(trireme_proto::json::decode_value(&context).unwrap().value));
        let mut world = World::new(mk_pod("Always", vec![container]));
        world.node.seccomp_default = true;
        while world.step() != "image IfNotPresent" {}
        let Some(Operation::RunContainer { container, .. }) = world.plan().operation else {
            panic!("the container does not start with {context}");
        };
        assert_eq!(container.security.seccomp, expected, "{context}");
    }
}

#[test]
fn isolation_that_cannot_be_given_is_refused() {
    let app_armor = |kind: &str, name: Option<&str>| {
        Some(AppArmorProfile {
            r#type: kind.to_owned(),
            localhost_profile: name.map(str::to_owned),
        })
    };
    let loaded = SecurityProfile::Localhost(PathBuf::from("web"));
    for (profile, host_users, expected) in [
        (None, None, Ok(None)),
        (
            app_armor("RuntimeDefault", None),
            Some(true),
            Ok(Some(SecurityProfile::RuntimeDefault)),
        ),
        (app_armor("Localhost", Some("web")), None, Ok(Some(loaded))),
        (app_armor("Localhost", None), None, Err("localhostProfile is not set")),
        (
            None,
            Some(false),
            Err("can't set `spec.hostUsers: false`, runtime does not support user namespaces"),
        ),
    ] {
        let mut pod = mk_pod("Always", vec![mk_container("a")]);
        let spec = pod.spec.as_mut().unwrap();
        spec.host_users = host_users;
        spec.security_context = Some(PodSecurityContext {
            app_armor_profile: profile,
            ..PodSecurityContext::default()
        });
        let mut world = World::new(pod);
        for _ in 0..3 {
            world.step();
        }
        match (world.plan().operation, expected) {
            (Some(Operation::RunContainer { container, .. }), Ok(expected)) => {
                assert_eq!(container.security.app_armor, expected);
            }
            (None, Err(part)) => {
                let status = world.status();
                let waiting = status.container_statuses[0].state.clone().unwrap().waiting.unwrap();
                assert!(waiting.message.contains(part), "{}", waiting.message);
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Conformance: "Ephemeral Containers will start an ephemeral container in an existing pod".
#[test]
fn a_debug_container_is_started_in_an_existing_pod_and_never_again() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    let debugger = |name: &str, target: &str| EphemeralContainer {
        ephemeral_container_common: Some(EphemeralContainerCommon {
            name: name.to_owned(),
            image: "tools:1".to_owned(),
            stdin: true,
            ..EphemeralContainerCommon::default()
        }),
        target_container_name: target.to_owned(),
    };
    let spec = world.pod.as_mut().unwrap().spec.as_mut().unwrap();
    spec.ephemeral_containers = vec![debugger("shell", "a"), debugger("lost", "b")];
    assert_eq!(world.step(), "image IfNotPresent");
    let Some(Operation::RunContainer { container, .. }) = world.plan().operation else {
        panic!("{:?}", world.plan().operation);
    };
    assert_eq!(
        (container.process_target.as_deref(), container.stdin),
        (Some("c4"), true)
    );
    world.settle();
    // A container with standard input is shown a moment after its start.
    world.pass(1);
    let states = || -> Vec<ContainerStatus> { world.status().ephemeral_container_statuses };
    assert!(states()[0].state.as_ref().unwrap().running.is_some() && !states()[0].ready);
    let waiting = states()[1].state.clone().unwrap().waiting.unwrap();
    assert_eq!(waiting.message, "unable to find target container \"b\"");
    assert_eq!(world.summary(), "Running, a:Running x0 ready");
    world.exit("shell", 1);
    assert_eq!(world.settle(), Vec::<String>::new());
    assert_eq!(world.summary(), "Running, a:Running x0 ready");
}

/// `kubectl debug --profile sysadmin`. containerd refuses the container unless the request calls the sandbox privileged.
#[test]
fn a_privileged_debug_container_is_started_in_an_unprivileged_pod() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    let spec = world.pod.as_mut().unwrap().spec.as_mut().unwrap();
    spec.ephemeral_containers = vec![EphemeralContainer {
        ephemeral_container_common: Some(EphemeralContainerCommon {
            name: "shell".to_owned(),
            image: "tools:1".to_owned(),
            security_context: Some(Box::new(SecurityContext {
                privileged: Some(true),
                ..SecurityContext::default()
            })),
            ..EphemeralContainerCommon::default()
        }),
        ..EphemeralContainer::default()
    }];
    assert_eq!(world.step(), "image IfNotPresent");
    let Some(Operation::RunContainer { sandbox, container, .. }) = world.plan().operation else {
        panic!("{:?}", world.plan().operation);
    };
    assert!(sandbox.privileged && container.security.privileged);
}

#[test]
fn a_debug_container_does_not_wait_for_init_containers() {
    let mut pod = mk_pod("Always", vec![mk_container("a")]);
    let spec = pod.spec.as_mut().unwrap();
    spec.init_containers = vec![mk_container("init")];
    spec.ephemeral_containers = vec![EphemeralContainer {
        ephemeral_container_common: Some(EphemeralContainerCommon {
            name: "shell".to_owned(),
            ..EphemeralContainerCommon::default()
        }),
        ..EphemeralContainer::default()
    }];
    let mut world = World::new(pod);
    let steps = world.settle();
    assert!(
        steps.contains(&"run shell 0".to_owned()) && steps.contains(&"run init 0".to_owned()),
        "{steps:?}"
    );
}

#[test]
fn a_pod_waits_for_its_runtime_class() {
    let mut pod = mk_pod("Always", vec![mk_container("a")]);
    pod.spec.as_mut().unwrap().runtime_class_name = Some("sandboxed".to_owned());
    let mut world = World::new(pod);
    assert_eq!(world.settle(), ["volumes"]);
    let waiting = world.status().container_statuses[0]
        .state
        .clone()
        .unwrap()
        .waiting
        .unwrap();
    assert_eq!(waiting.message, "RuntimeClass \"sandboxed\" not found");
    let class = RuntimeClass {
        handler: "gvisor".to_owned(),
        ..RuntimeClass::default()
    };
    world.references.runtime_classes.insert("sandboxed".to_owned(), class);
    let Some(Operation::RunSandbox(config)) = world.plan().operation else {
        panic!("{:?}", world.plan().operation);
    };
    assert_eq!(config.runtime_handler, "gvisor");
    // A container restarts without the class. A new sandbox needs it.
    world.settle();
    world.references.runtime_classes.clear();
    world.exit("a", 1);
    world.step();
    let Some(Operation::RunContainer { sandbox, .. }) = world.plan().operation else {
        panic!("{}", world.summary());
    };
    assert_eq!(sandbox.runtime_handler, "gvisor");
    world.observed.sandboxes.clear();
    assert!(world.plan().operation.is_none());
}

#[test]
fn a_sandbox_has_the_small_annotations_of_its_pod() {
    let mut pod = mk_pod("Always", vec![mk_container("a")]);
    let limit = "kubernetes.io/egress-bandwidth";
    for key in [limit, "kubectl.kubernetes.io/last-applied-configuration"] {
        let annotations = &mut pod.metadata.as_mut().unwrap().annotations;
        annotations.insert(key.to_owned(), "1M".to_owned());
    }
    let large = "x".repeat(trireme_node_base::limits::SANDBOX_ANNOTATIONS_MAX_BYTES);
    pod.metadata.as_mut().unwrap().annotations.insert("a".to_owned(), large);
    let mut world = World::new(pod);
    assert_eq!(world.step(), "volumes");
    let Some(Operation::RunSandbox(config)) = world.plan().operation else {
        panic!("{:?}", world.plan().operation);
    };
    assert_eq!(config.annotations.keys().collect::<Vec<_>>(), [limit]);
}

#[test]
fn a_container_has_a_restart_policy_of_its_own() {
    let again = Container {
        restart_policy: Some("OnFailure".to_owned()),
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Never", vec![again, mk_container("b")]));
    world.settle();
    world.exit("a", 1);
    world.exit("b", 1);
    assert_eq!(world.settle(), ["image IfNotPresent", "run a 1"]);
    assert_eq!(world.summary(), "Running, a:Running x1 ready, b:Error(1) x0");
    world.exit("a", 0);
    assert_eq!(world.settle(), ["stop sandbox"]);
    assert!(world.summary().starts_with("Failed"), "{}", world.summary());
}

#[test]
fn a_rule_can_restart_the_whole_pod() {
    let trigger = Container {
        restart_policy_rules: vec![ContainerRestartRule {
            action: "RestartAllContainers".to_owned(),
            exit_codes: Some(ContainerRestartRuleOnExitCodes {
                operator: "In".to_owned(),
                values: vec![42],
            }),
        }],
        ..mk_container("a")
    };
    let mut pod = mk_pod("Never", vec![trigger, mk_container("b")]);
    pod.spec.as_mut().unwrap().init_containers = vec![mk_container("init")];
    let mut world = World::new(pod);
    world.settle();
    world.exit("init", 0);
    world.settle();
    let condition = "AllContainersRestarting";
    assert_eq!(world.condition(condition), "False");
    world.exit("a", 42);
    assert_eq!(world.condition(condition), "True", "while the others end");
    // The agent ends between the journal and the stop.
    world.observed.journal = world.plan().journal;
    assert_eq!(world.settle(), ["stop b in 0 s", "image IfNotPresent", "run init 1"]);
    assert_eq!(world.condition(condition), "False");
    world.exit("init", 0);
    let steps = world.settle();
    assert!(
        steps.contains(&"run a 1".to_owned()) && steps.contains(&"run b 1".to_owned()),
        "{steps:?}"
    );
    assert!(world.summary().starts_with("Running"), "{}", world.summary());
}

#[test]
fn an_operation_on_one_container_does_not_hold_up_another() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a"), mk_container("b")]));
    world.settle();
    // The hook of `a` takes long, and `b` ends meanwhile.
    world.observed.busy = [Scope::Container("a".to_owned())].into();
    world.exit("a", 1);
    world.exit("b", 1);
    assert_eq!(world.settle(), ["image IfNotPresent", "run b 1"]);
    world.observed.busy.clear();
    assert_eq!(world.settle(), ["image IfNotPresent", "run a 1"]);
}

#[test]
fn containers_start_in_order_while_their_images_are_pulled_together() {
    let other = Container {
        image: "shop/other:1".to_owned(),
        ..mk_container("b")
    };
    let mut world = World::new(mk_pod("Always", vec![mk_container("a"), other, mk_container("c")]));
    world.step();
    world.step();
    let image = "trireme.local/hello:1".to_owned();
    world.observed.busy = [Scope::Image(image.clone())].into();
    assert_eq!(world.settle(), ["image IfNotPresent"], "that of b");
    assert!(world.observed.containers.is_empty(), "b waits for a");
    world.observed.images.insert(image, ImageObservation::Present);
    world.observed.busy = [Scope::Container("a".to_owned())].into();
    assert_eq!(world.settle(), Vec::<String>::new(), "all wait for the hook of a");
    world.observed.busy.clear();
    assert_eq!(world.step(), "run a 0");
    world.observed.busy = [Scope::Container("a".to_owned())].into();
    let steps = world.settle();
    let only_pulls = steps.iter().all(|step| step.starts_with("image"));
    assert!(only_pulls, "the hook runs while the container does: {steps:?}");
    world.observed.busy.clear();
    let steps = world.settle();
    let runs: Vec<&String> = steps.iter().filter(|step| step.starts_with("run")).collect();
    assert_eq!(runs, ["run b 0", "run c 0"]);
}

#[test]
fn variables_that_multiply_a_value_are_refused() {
    let variable = |name: String, value: String| EnvVar {
        name,
        value,
        ..EnvVar::default()
    };
    let large = variable(
        "A".to_owned(),
        "x".repeat(trireme_node_base::limits::EXPANDED_WORDS_MAX_BYTES / 16),
    );
    let copies = (0..16).map(|number| variable(format!("B{number}"), "$(A)".to_owned()));
    let container = Container {
        env: std::iter::once(large).chain(copies).collect(),
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Always", vec![container]));
    for _ in 0..3 {
        world.step();
    }
    let status = world.plan().status.unwrap().container_statuses.remove(0);
    let message = status.state.unwrap().waiting.unwrap().message;
    assert_eq!(message, "the variables and commands are larger than 8 MiB together");
}

#[test]
fn a_container_without_a_limit_is_told_that_of_its_pod() {
    use trireme_proto::api::core::v1::{ResourceFieldSelector, ResourceRequirements};
    use trireme_proto::api::meta::v1::Quantity;

    let limited = |amount: &str| ResourceRequirements {
        limits: [(
            "memory".to_owned(),
            Quantity {
                string: amount.to_owned(),
            },
        )]
        .into(),
        ..ResourceRequirements::default()
    };
    let mut world = World::new(mk_pod("Always", Vec::new()));
    world.node.allocatable.insert("memory".to_owned(), 9_000);
    let selector = ResourceFieldSelector {
        resource: "limits.memory".to_owned(),
        ..ResourceFieldSelector::default()
    };
    for (own, of_pod, expected) in [("3", "5", "3"), ("0", "5", "5"), ("0", "0", "9")] {
        let container = Container {
            resources: Some(limited(own)),
            ..mk_container("a")
        };
        let mut pod = mk_pod("Always", Vec::new());
        pod.spec.as_mut().unwrap().resources = Some(limited(of_pod));
        let context = super::env::Context {
            pod: &pod,
            references: &world.references,
            node: &world.node,
            pod_addresses: &[],
            at_start: None,
        };
        let value = super::env::resource_value(&context, Some(&container), &selector);
        assert_eq!(value.unwrap(), expected, "{own} {of_pod}");
    }
}

#[test]
fn a_finished_pod_keeps_its_status_without_its_sandbox() {
    let mut world = World::new(mk_pod("Never", vec![mk_container("a")]));
    world.settle();
    world.exit("a", 0);
    assert_eq!(world.settle(), ["stop sandbox"]);
    let before = world.summary();
    world.observed.drops_sandbox = true;
    assert_eq!(world.settle(), ["remove sandbox"]);
    assert_eq!(world.summary(), before);
}

#[test]
fn a_program_with_an_impossible_name_is_refused() {
    let container = Container {
        command: vec!["x".repeat(trireme_node_base::limits::EXPANDED_PATH_MAX_BYTES + 1)],
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Always", vec![container]));
    world.settle();
    assert_eq!(world.summary(), "Pending, a:CreateContainerConfigError x0");
}

#[test]
fn containers_share_the_room_for_messages() {
    let message = "ü".repeat(trireme_node_base::limits::STATE_MESSAGES_MAX_BYTES);
    for (count, expected) in [(1, 16_384), (1_000, 130)] {
        let spec = mk_pod("Always", vec![mk_container("a"); count]).spec.unwrap();
        assert_eq!(super::status::state_message(&spec, &message).len(), expected);
    }
}

#[test]
fn a_pod_whose_deletion_is_taken_back_forgets_its_grace_period() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("app")]));
    let past = Tick::default();
    world.observed.journal.termination = Some(crate::journal::Termination {
        requested_at: past,
        kill_at: past,
    });
    assert_eq!(world.plan().journal.termination, None);
}

#[test]
fn a_held_pod_waits() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("app")]));
    world.observed.hold = Some("data".to_owned());
    assert_eq!(world.step(), "nothing");
    assert!(world.plan().wake_at.is_some());
    world.observed.hold = None;
    assert_eq!(world.step(), "volumes");
}

#[test]
fn no_pod_counts_as_ended_while_a_container_starts() {
    let causes: [fn(&mut World); 2] = [
        |world| world.goal = Goal::End { grace_seconds: 30 },
        |world| world.observed.ended_by_node = Some(EndedByNode::evicted(String::new(), 1)),
    ];
    for cause in causes {
        let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
        world.settle();
        let started = world.observed.containers.remove(0);
        world.observed.busy = [Scope::Container("a".to_owned())].into();
        cause(&mut world);
        assert_eq!(world.plan().status.unwrap().phase, "Running");
        // The start was aborted, but the runtime may finish it.
        world.observed.busy.clear();
        world.observed.containers.push(ContainerInfo {
            state: ContainerState::Created,
            ..started
        });
        assert_eq!(world.plan().status.unwrap().phase, "Running");
        world.settle();
        assert_eq!(world.status().phase, "Failed");
    }
}

#[test]
fn a_pod_gives_up_the_address_of_a_lost_sandbox() {
    let mut world = World::new(mk_pod("Always", vec![mk_container("a")]));
    world.settle();
    world.pod.as_mut().unwrap().status = Some(world.status());
    // The machine has restarted.
    world.exit("a", 255);
    world.observed.sandboxes[0].state = SandboxState::NotReady;
    let status = world.status();
    assert_eq!((status.phase.as_str(), status.pod_ip.as_str()), ("Running", ""));
    assert_eq!(status.pod_ips, []);
    world.pod.as_mut().unwrap().spec.as_mut().unwrap().restart_policy = "Never".to_owned();
    let status = world.status();
    assert_eq!((status.phase.as_str(), status.pod_ip.as_str()), ("Failed", "10.0.0.7"));
}

#[test]
fn a_short_command_of_kubectl_run_is_never_shown_as_running() {
    let container = Container {
        stdin: true,
        ..mk_container("a")
    };
    let mut world = World::new(mk_pod("Never", vec![container]));
    world.settle();
    assert_eq!(world.status().phase, "Pending");
    let shown_at = world.now.tick.plus(trireme_node_base::limits::ATTACHED_START_DELAY);
    assert_eq!(world.plan().wake_at, Some(shown_at));
    world.pass(1);
    assert_eq!(world.status().phase, "Running");
}

#[test]
fn an_init_container_that_a_reboot_cuts_off_follows_the_restart_policy() {
    for (policy, phase, runs_again) in [("Never", "Failed", false), ("OnFailure", "Pending", true)] {
        let mut pod = mk_pod(policy, vec![mk_container("main")]);
        pod.spec.as_mut().unwrap().init_containers = vec![mk_container("migrate")];
        let mut world = World::new(pod);
        world.settle();
        world.exit("migrate", 255);
        world.observed.sandboxes[0].state = SandboxState::NotReady;
        let steps = world.settle();
        assert_eq!(steps.contains(&"run migrate 1".to_owned()), runs_again, "{steps:?}");
        assert_eq!(world.status().phase, phase);
    }
}
