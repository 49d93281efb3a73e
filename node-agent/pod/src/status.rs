//! Builds a pod's status.
//!
//! The phase only moves forward (I4): Pending, Running, then Succeeded or Failed.

use super::containers::{Run, delays_restart_of_all, exit_code_of_init, has_other_image, hidden_until, newest_run};
use super::restart::can_restart_all;
use super::spec::{debug_containers, mount_statuses};
use super::{Input, Observed, resize};
use crate::journal::{ContainerEnd, Finish, PodJournal};
use std::collections::BTreeMap;
use trireme_node_base::convert::{optional_time, time};
use trireme_node_base::limits;
use trireme_node_base::pod_spec::{is_sidecar, spec_of};
use trireme_node_base::resources::QosClass;
use trireme_proto::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, HostIp, Pod, PodCondition, PodIp, PodSpec, PodStatus, ResourceRequirements,
};
use trireme_runtime::{SandboxInfo, SandboxState};

/// Exit codes above this are signal numbers plus this value.
const SIGNAL_BASE: i32 = 128;
/// Highest signal number of Linux.
const SIGNAL_MAX: i32 = 64;

/// Reason why a container is waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// Returns the part of a message that fits into the state of one container. The servers refuse a status that is too large.
pub(crate) fn state_message(spec: &PodSpec, message: &str) -> String {
    let share_bytes = share_of_container(spec, limits::STATE_MESSAGES_MAX_BYTES);
    message[..message.floor_char_boundary(share_bytes.min(limits::MESSAGE_MAX_BYTES))].to_owned()
}

fn share_of_container(spec: &PodSpec, bytes: usize) -> usize {
    bytes / (spec.containers.len() + spec.init_containers.len() + spec.ephemeral_containers.len()).max(1)
}

/// Builds the status to report.
pub(crate) fn build(
    input: &Input<'_>,
    pod: &Pod,
    journal: &PodJournal,
    waiting: &BTreeMap<String, Waiting>,
) -> PodStatus {
    let spec = spec_of(pod);
    let builder = Builder {
        input,
        spec,
        journal,
        waiting,
    };
    let init_container_statuses: Vec<ContainerStatus> = spec
        .init_containers
        .iter()
        .map(|container| builder.container(container, true))
        .collect();
    let container_statuses: Vec<ContainerStatus> = spec
        .containers
        .iter()
        .map(|container| builder.container(container, false))
        .collect();
    let debuggers = debug_containers(spec).map(|container| ContainerStatus {
        ready: false,
        started: None,
        ..builder.container(&container, true)
    });
    let debuggers: Vec<ContainerStatus> = debuggers.collect();
    let sandbox = ready_sandbox(input.observed);
    let mut status = pod.status.clone().unwrap_or_default();
    status.phase = builder.phase(&container_statuses, &status.phase).to_owned();
    if let Some(finish) = builder.end() {
        status.reason.clone_from(&finish.reason);
        status.message.clone_from(&finish.message);
    }
    let addresses = sandbox
        .map(|sandbox| input.node.addresses_of(pod, &sandbox.addresses))
        .unwrap_or_default();
    status.host_ip = input
        .node
        .addresses
        .first()
        .map(ToString::to_string)
        .unwrap_or_default();
    status.host_ips = input
        .node
        .addresses
        .iter()
        .map(|address| HostIp {
            ip: address.to_string(),
        })
        .collect();
    // A finished pod keeps its last address. Another one must give it up: services and policies would follow it to the next pod.
    let is_finished = matches!(status.phase.as_str(), "Succeeded" | "Failed");
    let has_lost_address = !is_finished && !spec.host_network && sandbox.is_none() && !input.observed.could_run();
    if !addresses.is_empty() || has_lost_address {
        status.pod_ip = addresses.first().map(ToString::to_string).unwrap_or_default();
        status.pod_ips = addresses
            .iter()
            .map(|address| PodIp {
                ip: address.to_string(),
            })
            .collect();
    }
    status.observed_generation = pod.metadata.as_ref().map_or(0, |meta| meta.generation);
    status.start_time = journal.started_at.map(time);
    // The class never changes, and the excerpt of a refused pod has no resources.
    if status.qos_class.is_empty() {
        QosClass::of(spec).name().clone_into(&mut status.qos_class);
    }
    if let Some(granted) = spec
        .resources
        .clone()
        .filter(|_| journal.granted.contains_key(resize::POD))
    {
        status.allocated_resources.clone_from(&granted.requests);
        status.resources = Some(builder.present(resize::POD, granted));
    }
    status.conditions = builder.conditions(
        &status,
        &init_container_statuses,
        &container_statuses,
        sandbox.is_some(),
    );
    status.init_container_statuses = init_container_statuses;
    status.container_statuses = container_statuses;
    status.ephemeral_container_statuses = debuggers;
    let ended = journal.ended_by_node.as_ref();
    if ended.is_some_and(|ended| ended.grace_seconds.is_none()) {
        // A refused pod has no containers.
        status.init_container_statuses.clear();
        status.container_statuses.clear();
        status.ephemeral_container_statuses.clear();
    }
    status
}

fn ready_sandbox(observed: &Observed) -> Option<&SandboxInfo> {
    let ready = observed
        .sandboxes
        .iter()
        .filter(|sandbox| sandbox.state == SandboxState::Ready);
    ready.max_by_key(|sandbox| (sandbox.attempt, sandbox.id.clone()))
}

struct Builder<'a> {
    input: &'a Input<'a>,
    spec: &'a PodSpec,
    journal: &'a PodJournal,
    waiting: &'a BTreeMap<String, Waiting>,
}

impl Builder<'_> {
    /// Returns how the pod ended. A replacement may start as soon as this is reported, so all containers must have
    /// ended.
    fn end(&self) -> Option<&Finish> {
        let finish = self.journal.finished.as_ref()?;
        (!self.input.observed.could_run()).then_some(finish)
    }

    fn phase(&self, containers: &[ContainerStatus], before: &str) -> &'static str {
        match (before, self.end()) {
            // A terminal phase never changes.
            ("Succeeded", _) => return "Succeeded",
            ("Failed", _) => return "Failed",
            (_, Some(finish)) => return if finish.succeeded { "Succeeded" } else { "Failed" },
            (_, None) => {}
        }
        let has_started = |status: &ContainerStatus| {
            let state = status.state.as_ref();
            let is_waiting = state.is_none_or(|state| state.waiting.is_some());
            let had_a_run = status
                .last_state
                .as_ref()
                .is_some_and(|state| state.terminated.is_some());
            !is_waiting || had_a_run
        };
        let all_started = !containers.is_empty() && containers.iter().all(has_started);
        if all_started || before == "Running" {
            "Running"
        } else {
            "Pending"
        }
    }

    fn container(&self, container: &Container, is_init: bool) -> ContainerStatus {
        let entry = self.journal.containers.get(&container.name);
        let floor = entry.map_or(0, |entry| entry.floor);
        let mut status = ContainerStatus {
            name: container.name.clone(),
            image: container.image.clone(),
            restart_count: entry.map_or(0, |entry| i32::try_from(entry.attempt).unwrap_or(i32::MAX)),
            started: Some(false),
            volume_mounts: mount_statuses(self.input, container),
            ..ContainerStatus::default()
        };
        let mounts_bytes: usize = status.volume_mounts.iter().map(prost::Message::encoded_len).sum();
        if mounts_bytes > share_of_container(self.spec, limits::STATUS_MOUNTS_MAX_BYTES) {
            status.volume_mounts = Vec::new();
        }
        let last = entry.and_then(|entry| entry.last.as_ref());
        let previous = entry.and_then(|entry| entry.previous.as_ref());
        match newest_run(entry, &self.input.observed.containers, &container.name) {
            Run::Never => status.state = Some(self.waiting_state(container)),
            Run::Created(_) => {
                status.state = Some(self.waiting_state(container));
                status.last_state = last.map(|end| self.terminated_state(end));
            }
            Run::Running(info) if hidden_until(container, info, self.input.now).is_some() => {
                status.state = Some(self.waiting_state(container));
            }
            Run::Running(info) => {
                let verdict = self.input.observed.probes.get(&info.id);
                let has_startup = container.startup_probe.is_some();
                let has_readiness = container.readiness_probe.is_some();
                let awaits_hook = self.journal.awaits_hook(info);
                let is_started = !awaits_hook && (!has_startup || verdict.is_some_and(|verdict| verdict.started));
                let is_ready = is_started && (!has_readiness || verdict.is_some_and(|verdict| verdict.ready));
                status.started = Some(is_started);
                let is_lost = info.state == trireme_runtime::ContainerState::Lost;
                status.ready = is_ready && !is_lost && (!is_init || is_sidecar(container));
                status.container_id = self.full_id(&info.id);
                status.image_id.clone_from(&info.image_id);
                status.user = info.user.clone().map(|user| ContainerUser { linux: Some(user) });
                // Tools that update an image in place wait for its name in the status.
                if has_other_image(container, &info.image) {
                    status.image.clone_from(&info.image);
                }
                status.state = Some(ContainerState {
                    running: Some(ContainerStateRunning {
                        started_at: optional_time(info.started_at),
                    }),
                    ..ContainerState::default()
                });
                status.last_state = last.map(|end| self.terminated_state(end));
            }
            Run::Ended(end) => {
                status.container_id = self.full_id(&end.container_id);
                status.image_id.clone_from(&end.image_id);
                let runs_again = self.waiting.contains_key(&container.name) || end.attempt < floor;
                if runs_again && self.journal.finished.is_none() {
                    status.state = Some(self.waiting_state(container));
                    status.last_state = Some(self.terminated_state(end));
                } else {
                    status.ready = is_init && !is_sidecar(container) && exit_code_of_init(end) == 0;
                    status.state = Some(self.terminated_state(end));
                    status.last_state = previous.map(|end| self.terminated_state(end));
                }
            }
        }
        status.state.get_or_insert_default();
        status.last_state.get_or_insert_default();
        self.add_resources(container, &mut status);
        status
    }

    /// Adds what the node has granted to a container, and what the container has.
    fn add_resources(&self, container: &Container, status: &mut ContainerStatus) {
        if self.journal.granted.contains_key(&container.name) {
            let granted = container.resources.clone().unwrap_or_default();
            status.allocated_resources.clone_from(&granted.requests);
            status.resources = Some(self.present(&container.name, granted));
        }
    }

    /// Returns what a container has of what it was granted, or the pod itself.
    fn present(&self, name: &str, mut granted: ResourceRequirements) -> ResourceRequirements {
        if let Some(outdated) = self.journal.outdated.get(name) {
            outdated.has.put_into(&mut granted);
        }
        granted
    }

    fn full_id(&self, id: &str) -> String {
        if id.is_empty() {
            String::new()
        } else {
            format!("{}://{id}", self.input.node.runtime_name)
        }
    }

    fn waiting_state(&self, container: &Container) -> ContainerState {
        let (reason, message) = match self.waiting.get(&container.name) {
            Some(waiting) => (waiting.reason, state_message(self.spec, &waiting.message)),
            None if self.journal.initialized || self.spec.init_containers.is_empty() => {
                ("ContainerCreating", String::new())
            }
            None => ("PodInitializing", String::new()),
        };
        ContainerState {
            waiting: Some(ContainerStateWaiting {
                reason: reason.to_owned(),
                message,
            }),
            ..ContainerState::default()
        }
    }

    fn terminated_state(&self, end: &ContainerEnd) -> ContainerState {
        let terminated = ContainerStateTerminated {
            exit_code: end.exit_code,
            signal: if (SIGNAL_BASE..=SIGNAL_BASE + SIGNAL_MAX).contains(&end.exit_code) {
                end.exit_code - SIGNAL_BASE
            } else {
                0
            },
            reason: end.reason.clone(),
            message: state_message(self.spec, &end.message),
            started_at: optional_time(end.started_at),
            finished_at: optional_time(end.finished_at),
            container_id: self.full_id(&end.container_id),
        };
        ContainerState {
            terminated: Some(terminated),
            ..ContainerState::default()
        }
    }

    fn conditions(
        &self,
        status: &PodStatus,
        init: &[ContainerStatus],
        containers: &[ContainerStatus],
        has_sandbox: bool,
    ) -> Vec<PodCondition> {
        let unready = |statuses: &[ContainerStatus]| -> Vec<String> {
            statuses
                .iter()
                .filter(|status| !status.ready)
                .map(|status| status.name.clone())
                .collect()
        };
        // Reported before the phase changes, because a finished pod no longer serves.
        let finished = self.journal.finished.as_ref().map(|finish| finish.succeeded);
        let completed = if finished == Some(true) { "PodCompleted" } else { "" };
        let mut truths: Vec<(&str, bool, &str, String)> = Vec::new();
        truths.push(("PodReadyToStartContainers", has_sandbox, "", String::new()));
        let waiting_init = unready(init);
        let is_initialized = self.journal.initialized || waiting_init.is_empty() || finished == Some(true);
        truths.push(if is_initialized {
            ("Initialized", true, completed, String::new())
        } else {
            (
                "Initialized",
                false,
                "ContainersNotInitialized",
                incomplete("incomplete", &waiting_init),
            )
        });
        // Sidecars count too.
        let with_statuses = self.spec.init_containers.iter().zip(init);
        let mut waiting_main: Vec<String> = with_statuses
            .filter(|(container, status)| is_sidecar(container) && !status.ready)
            .map(|(container, _)| container.name.clone())
            .collect();
        waiting_main.extend(unready(containers));
        let is_ready = waiting_main.is_empty() && finished.is_none();
        let (reason, message) = match finished {
            Some(true) => (completed, String::new()),
            Some(false) => ("PodFailed", String::new()),
            None if is_ready => ("", String::new()),
            None => ("ContainersNotReady", incomplete("unready", &waiting_main)),
        };
        let gate = self.closed_gate(status);
        truths.push(match &gate {
            Some(gate) if is_ready => (
                "Ready",
                false,
                "ReadinessGatesNotReady",
                format!("condition {gate:?} is not True"),
            ),
            _ => ("Ready", is_ready, reason, message.clone()),
        });
        truths.push(("ContainersReady", is_ready, reason, message));
        truths.push(("PodScheduled", true, "", String::new()));
        let ended = self.journal.ended_by_node.as_ref().filter(|_| self.end().is_some());
        if let Some(ended) = ended.filter(|ended| ended.grace_seconds.is_some() && !ended.is_own_fault) {
            let (kind, reason) = ("DisruptionTarget", "TerminationByKubelet");
            truths.push((kind, true, reason, ended.message.clone()));
        }
        if finished.is_none() {
            truths.extend(self.resize_conditions());
        }
        truths.extend(self.restart_condition(finished));
        self.merge_conditions(status, truths)
    }

    /// Returns the conditions of a pod whose object asks for other resources than its containers have.
    fn resize_conditions(&self) -> Vec<(&'static str, bool, &'static str, String)> {
        let observed = self.input.observed;
        let refused = observed.resize_refused.as_ref();
        let pending = refused.map(|refused| (resize::PENDING, true, refused.reason, refused.message.clone()));
        let failure = observed.failures.get(resize::FAILURE_KEY);
        let (reason, message) = failure.map_or(("", String::new()), |failure| (resize::ERROR, failure.message.clone()));
        let is_changing = !self.journal.outdated.is_empty();
        let in_progress = is_changing.then_some((resize::IN_PROGRESS, true, reason, message));
        pending.into_iter().chain(in_progress).collect()
    }

    /// Returns the condition of a pod all of whose containers can restart together. It is true while the old ones end.
    fn restart_condition(&self, finished: Option<bool>) -> Option<(&'static str, bool, &'static str, String)> {
        let mut all = self.spec.init_containers.iter().chain(&self.spec.containers);
        if !all.any(can_restart_all) {
            return None;
        }
        let mut runs = self.input.observed.containers.iter();
        let is_restarting = runs.any(|info| delays_restart_of_all(self.journal, info));
        let reason = match finished {
            Some(true) => "PodCompleted",
            Some(false) => "PodFailed",
            None => "",
        };
        let is_restarting = is_restarting && finished.is_none();
        Some(("AllContainersRestarting", is_restarting, reason, String::new()))
    }

    /// Returns the first readiness gate whose condition is not True.
    fn closed_gate(&self, status: &PodStatus) -> Option<String> {
        let is_closed = |gate: &&str| {
            !status
                .conditions
                .iter()
                .any(|condition| condition.r#type == **gate && condition.status == "True")
        };
        let mut gates = self
            .spec
            .readiness_gates
            .iter()
            .map(|gate| gate.condition_type.as_str());
        gates.find(|gate| is_closed(gate)).map(str::to_owned)
    }

    /// Sets this agent's conditions and keeps all others. A condition keeps its transition time while its status is the
    /// same.
    fn merge_conditions(&self, status: &PodStatus, truths: Vec<(&str, bool, &str, String)>) -> Vec<PodCondition> {
        let before = self
            .input
            .observed
            .last_status
            .as_ref()
            .map_or(&status.conditions, |last| &last.conditions);
        let is_own = |condition: &PodCondition| {
            let kind = condition.r#type.as_str();
            // These two end with their reason.
            matches!(kind, resize::PENDING | resize::IN_PROGRESS) || truths.iter().any(|truth| truth.0 == kind)
        };
        let mut merged: Vec<PodCondition> = status
            .conditions
            .iter()
            .filter(|condition| !is_own(condition))
            .cloned()
            .collect();
        for (kind, truth, reason, message) in truths {
            let word = if truth { "True" } else { "False" };
            let same = before
                .iter()
                .find(|condition| condition.r#type == kind && condition.status == word);
            merged.push(PodCondition {
                r#type: kind.to_owned(),
                status: word.to_owned(),
                last_transition_time: same
                    .and_then(|condition| condition.last_transition_time)
                    .or_else(|| Some(time(self.input.now.wall))),
                reason: reason.to_owned(),
                message,
                observed_generation: status.observed_generation,
                ..PodCondition::default()
            });
        }
        merged
    }
}

fn incomplete(word: &str, names: &[String]) -> String {
    format!("containers with {word} status: [{}]", names.join(" "))
}
