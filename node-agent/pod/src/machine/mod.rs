//! Decides on the next operation of a pod.
//!
//! Order while a pod runs: volumes, sandbox, debug containers, init containers one by one, containers. Order while it stops: containers,
//! sandbox network, sandbox, files. A finished pod is only cleaned up (I4).

mod resizing;
mod step;

use std::collections::BTreeMap;
use std::time::Duration;

use step::Step;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::{all_containers, is_sidecar, spec_of};
use trireme_node_base::time::Tick;
use trireme_proto::api::core::v1::{Container, Pod};
use trireme_runtime::{ContainerInfo, ContainerState, SandboxInfo, SandboxState, may_run};

use super::containers::{Run, exit_code_of_init, newest_run, record_observations};
use super::env::Budget;
use super::restart::{AfterEnd, RestartPolicy, after_end};
use super::spec::{debug_containers, runtime_handler, sandbox_config};
use super::status::{self, Waiting};
use super::{Goal, Input, Observed, Operation, Plan, VolumeObservation, claims, resize, user_namespace};
use crate::journal::{Finish, PodJournal, Termination};
use crate::volumes::csi::{awaited_attachment, of_pod};
use crate::volumes::nfs::NfsMount;
use crate::volumes::{is_empty_dir, is_mount};

/// Decides what to do next about one pod.
pub fn plan(input: &Input<'_>) -> Plan {
    let mut machine = Machine::new(input);
    let mut operation = match (input.goal, input.pod) {
        (Goal::End { grace_seconds }, _) => machine.end(grace_seconds),
        (Goal::Run, Some(pod)) => machine.run(pod),
        (Goal::Run, None) => None,
    };
    let gone = matches!(input.goal, Goal::End { .. }) && operation.is_none();
    if let Some(failure) = input
        .observed
        .failures
        .get("")
        .filter(|failure| input.now.tick < failure.retry_at)
    {
        machine.wake(failure.retry_at);
        operation = None;
    }
    let status = input
        .pod
        .map(|pod| status::build(input, pod, &machine.journal, &machine.waiting));
    Plan {
        operation,
        journal: machine.journal,
        status,
        gone,
        wake_at: machine.wake_at,
    }
}

/// Returns the grace period of a pod in seconds, from its deletion or else from its specification.
pub fn grace_seconds(pod: Option<&Pod>) -> i64 {
    let of_deletion = pod.and_then(|pod| pod.metadata.as_ref()?.deletion_grace_period_seconds);
    let of_spec = pod.and_then(|pod| pod.spec.as_ref()?.termination_grace_period_seconds);
    of_deletion
        .or(of_spec)
        .unwrap_or(limits::TERMINATION_GRACE_DEFAULT_SECONDS)
        .clamp(0, limits::TERMINATION_GRACE_MAX_SECONDS)
}

/// Returns the time between SIGTERM and SIGKILL for a pod that wants `seconds`. A node that ends the pod allows less, also if the
/// pod is ending already.
pub fn allowed_grace(observed: &Observed, seconds: i64) -> Duration {
    let ends = observed.ended_by_node.iter().chain(&observed.journal.ended_by_node);
    let seconds = ends.filter_map(|ended| ended.grace_seconds).fold(seconds, i64::min);
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

struct Machine<'a> {
    input: &'a Input<'a>,
    journal: PodJournal,
    waiting: BTreeMap<String, Waiting>,
    wake_at: Option<Tick>,
    /// An earlier container is about to start for the first time. The later ones wait for it and for its postStart hook, because
    /// some programs need the one before them.
    is_start_pending: bool,
    /// An earlier container has asked for a new run in this plan.
    has_start: bool,
    /// Size limit that the variables and commands of all containers in this plan share.
    words: Budget,
}

impl<'a> Machine<'a> {
    fn new(input: &'a Input<'a>) -> Self {
        let mut journal = input.observed.journal.clone();
        journal.identity = input.identity.clone();
        record_observations(&mut journal, &input.observed.containers, input.now);
        Self {
            input,
            journal,
            waiting: BTreeMap::new(),
            wake_at: None,
            is_start_pending: false,
            has_start: false,
            words: Budget::of_words(),
        }
    }

    fn wake(&mut self, at: Tick) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn live_containers(&self) -> impl Iterator<Item = &'a ContainerInfo> {
        self.input
            .observed
            .containers
            .iter()
            .filter(|container| may_run(container))
    }

    fn ready_sandbox(&self) -> Option<&'a SandboxInfo> {
        let ready = self
            .input
            .observed
            .sandboxes
            .iter()
            .filter(|sandbox| sandbox.state == SandboxState::Ready);
        ready.max_by(|left, right| (left.attempt, &left.id).cmp(&(right.attempt, &right.id)))
    }

    // Ending.

    fn end(&mut self, grace_seconds: i64) -> Option<Operation> {
        // The journal may have been lost.
        self.journal.has_data |= !self.input.observed.sandboxes.is_empty();
        if let Some(stop) = self.terminate(grace_seconds) {
            return Some(stop);
        }
        if !self.input.observed.is_starting() {
            self.finish_ended();
        }
        self.dismantle()
    }

    /// Stops all containers of a pod. Returns `None` when this is done. The grace period starts with the first call.
    fn terminate(&mut self, grace_seconds: i64) -> Option<Operation> {
        self.live_containers().next()?;
        let grace = allowed_grace(self.input.observed, grace_seconds);
        let now = self.input.now.tick;
        let fresh = Termination {
            requested_at: now,
            kill_at: now.plus(grace),
        };
        let termination = self.journal.termination.get_or_insert(fresh);
        // A later deletion may shorten the grace period, but not extend it.
        termination.kill_at = termination.kill_at.min(termination.requested_at.plus(grace));
        let left = termination.kill_at.since(now);
        // The runtime does not know the state of these containers. After the grace period they are killed with their
        // sandbox.
        let are_untold = self
            .live_containers()
            .all(|container| matches!(container.state, ContainerState::Unknown | ContainerState::Lost));
        if are_untold && left.is_zero() {
            return None;
        }
        self.stop_all(left)
    }

    /// Stops started containers. A container that never started is removed with its sandbox.
    fn stop_all(&self, grace: Duration) -> Option<Operation> {
        let container_ids: Vec<String> = self.live_containers().map(|container| container.id.clone()).collect();
        (!container_ids.is_empty()).then_some(Operation::StopContainers { container_ids, grace })
    }

    /// All containers have ended because the pod was stopped.
    fn finish_ended(&mut self) {
        let Some(pod) = self.input.pod.filter(|_| self.journal.finished.is_none()) else {
            return;
        };
        let ended_well = |container: &Container| {
            let last = self
                .journal
                .containers
                .get(&container.name)
                .and_then(|entry| entry.last.as_ref());
            last.is_some_and(|end| end.exit_code == 0)
        };
        // The excerpt of a refused pod has no containers.
        let containers = &spec_of(pod).containers;
        let succeeded = !containers.is_empty() && containers.iter().all(ended_well);
        self.journal.finished = Some(Finish {
            succeeded,
            reason: String::new(),
            message: String::new(),
        });
    }

    fn dismantle(&self) -> Option<Operation> {
        let observed = self.input.observed;
        if let Some(sandbox) = self.ready_sandbox() {
            return Some(Operation::StopSandbox {
                sandbox_id: sandbox.id.clone(),
            });
        }
        // Removing a sandbox removes its containers. Only containers without a sandbox are removed separately.
        let is_stray = |container: &&ContainerInfo| {
            !observed
                .sandboxes
                .iter()
                .any(|sandbox| sandbox.id == container.sandbox_id)
        };
        if let Some(stray) = observed.containers.iter().find(is_stray) {
            return Some(remove(stray));
        }
        if let Some(sandbox) = observed.sandboxes.first() {
            return Some(Operation::RemoveSandbox {
                sandbox_id: sandbox.id.clone(),
            });
        }
        self.journal.has_data.then_some(Operation::RemoveData)
    }

    // Running.

    fn run(&mut self, pod: &Pod) -> Option<Operation> {
        self.journal.started_at.get_or_insert(self.input.now.wall);
        if self.journal.granted.is_empty() && self.input.node.isolates_files() {
            self.journal.granted = resize::wanted(spec_of(pod));
        }
        self.adopt_finish(pod);
        self.check_deadline(pod);
        self.check_node();
        if self.journal.finished.is_some() {
            return self.wind_down(pod);
        }
        // A restore can take a deletion back. The next one has its own grace period.
        self.journal.termination = None;
        self.end_interrupted_starts(pod);
        self.journal.has_data = true;
        let (node, mut volumes) = (self.input.node, spec_of(pod).volumes.iter());
        let is_export =
            |volume| NfsMount::of(self.input.references, &node.layout, self.input.identity, volume).is_some();
        let has_mounts = node.mounts_volumes() && volumes.any(|volume| is_mount(volume) || is_export(volume));
        self.journal.holds_volumes |= spec_of(pod).volumes.iter().any(is_empty_dir);
        self.journal.holds_volumes |= has_mounts || !of_pod(pod, self.input.identity, self.input.references).is_empty();
        claims::record(self.input, pod, &mut self.journal);
        if let Ok(handler) = runtime_handler(self.input, pod) {
            self.journal.runtime_handler = handler;
        }
        if let Some(step) = self.volume_images_step(pod) {
            return step;
        }
        if let Some(step) = self.volumes_step(pod) {
            return step;
        }
        let stranded = self.input.observed.stranded_sandbox.as_ref();
        let Some(sandbox) = self.ready_sandbox().filter(|sandbox| Some(&sandbox.id) != stranded) else {
            return self.replace_sandbox(pod);
        };
        if let Some(surplus) = self.surplus_sandbox(sandbox) {
            return Some(surplus);
        }
        self.run_containers(pod, sandbox)
    }

    /// Keeps a pod finished if the cluster knows it as finished, even if this node's journal was lost.
    fn adopt_finish(&mut self, pod: &Pod) {
        let Some(status) = pod.status.as_ref().filter(|_| self.journal.finished.is_none()) else {
            return;
        };
        if status.phase == "Succeeded" || status.phase == "Failed" {
            self.journal.finished = Some(Finish {
                succeeded: status.phase == "Succeeded",
                reason: status.reason.clone(),
                message: status.message.clone(),
            });
        }
    }

    fn check_deadline(&mut self, pod: &Pod) {
        let seconds = spec_of(pod)
            .active_deadline_seconds
            .and_then(|seconds| u64::try_from(seconds).ok());
        let (Some(seconds), Some(started_at), None) = (seconds, self.journal.started_at, &self.journal.finished) else {
            return;
        };
        let now = self.input.now;
        let active_since = *self.journal.active_since.get_or_insert_with(|| now.tick_of(started_at));
        let deadline = active_since.plus(Duration::from_secs(seconds));
        if now.tick < deadline {
            self.wake(deadline);
            return;
        }
        self.journal.finished = Some(Finish {
            succeeded: false,
            reason: "DeadlineExceeded".to_owned(),
            message: "Pod was active on the node longer than the specified deadline".to_owned(),
        });
    }

    /// Finishes a pod that the node has decided to end.
    fn check_node(&mut self) {
        if let (Some(ended), None) = (&self.input.observed.ended_by_node, &self.journal.finished) {
            let prefix = if ended.grace_seconds.is_none() {
                "Pod was rejected: "
            } else {
                ""
            };
            self.journal.finished = Some(Finish {
                succeeded: false,
                reason: ended.reason.clone(),
                message: format!("{prefix}{}", ended.message),
            });
            self.journal.ended_by_node = Some(ended.clone());
        }
    }

    /// Stops the running containers of a finished pod. Keeps ended containers for their logs, unless disk space is short.
    fn wind_down(&mut self, pod: &Pod) -> Option<Operation> {
        if let Some(stop) = self.terminate(grace_seconds(Some(pod))) {
            return Some(stop);
        }
        if self.input.observed.reclaims_space {
            return self.dismantle();
        }
        if let Some(sandbox) = self.ready_sandbox() {
            return Some(Operation::StopSandbox {
                sandbox_id: sandbox.id.clone(),
            });
        }
        let observed = self.input.observed;
        if let Some(sandbox) = observed.sandboxes.first().filter(|_| observed.drops_sandbox) {
            return Some(Operation::RemoveSandbox {
                sandbox_id: sandbox.id.clone(),
            });
        }
        self.journal.holds_volumes.then_some(Operation::ReleaseVolumes)
    }

    /// Returns `None` if the volumes are ready, else the operation that they need, if any.
    fn volumes_step(&mut self, pod: &Pod) -> Option<Option<Operation>> {
        if let Some(reason) = &self.input.observed.hold {
            self.wake(self.input.now.tick.plus(limits::RELIST_PERIOD));
            return self.wait_for_volumes(reason);
        }
        match &self.input.observed.volumes {
            VolumeObservation::Ready => None,
            VolumeObservation::Failed(failure) if self.input.now.tick < failure.retry_at => {
                self.wake(failure.retry_at);
                self.wait_for_volumes(&failure.message)
            }
            VolumeObservation::Unprepared | VolumeObservation::Failed(_) => {
                let awaited = awaited_attachment(pod, self.input.identity, self.input.references);
                let Some(message) = awaited else {
                    return Some(Some(Operation::PrepareVolumes));
                };
                self.wait_for_volumes(&message)
            }
        }
    }

    /// A volume that cannot be updated stops neither running containers nor their restart. The volumes are there, because a sandbox
    /// is made after them.
    fn wait_for_volumes(&mut self, message: &str) -> Option<Option<Operation>> {
        if self.ready_sandbox().is_some() || self.live_containers().next().is_some() {
            return None;
        }
        self.wait_all("ContainerCreating", message);
        Some(None)
    }

    fn wait_all(&mut self, reason: &'static str, message: &str) {
        let Some(pod) = self.input.pod else { return };
        for container in all_containers(spec_of(pod)) {
            self.waiting.insert(
                container.name.clone(),
                Waiting {
                    reason,
                    message: status::state_message(spec_of(pod), message),
                },
            );
        }
    }

    fn replace_sandbox(&mut self, pod: &Pod) -> Option<Operation> {
        // Containers without their sandbox are useless. Stop them before the sandbox is replaced.
        let grace = Duration::from_secs(u64::try_from(grace_seconds(Some(pod))).unwrap_or(0));
        if let Some(stop) = self.stop_all(grace) {
            for info in self.input.observed.containers.iter().filter(|info| may_run(info)) {
                self.note_interruption(info);
            }
            return Some(stop);
        }
        if let Some(stranded) = self.ready_sandbox() {
            return Some(Operation::StopSandbox {
                sandbox_id: stranded.id.clone(),
            });
        }
        // A finished pod does not stop a dead sandbox. The release of its volumes kills what the runtime has lost with it.
        self.journal.holds_volumes |= !self.input.observed.sandboxes.is_empty();
        if self.finish_if_done(pod) {
            return self.wind_down(pod);
        }
        if let Some((container, exit_code)) = self.failed_initializer(pod) {
            return self.fail_initialization(pod, container, exit_code);
        }
        if let Some(dead) = self.input.observed.sandboxes.first() {
            return Some(Operation::RemoveSandbox {
                sandbox_id: dead.id.clone(),
            });
        }
        if let Some(failure) = self.input.observed.failures.get("") {
            let message = failure.message.clone();
            self.wait_all("ContainerCreating", &message);
        }
        // Count nothing during the back-off of the last failure.
        if self
            .input
            .observed
            .failures
            .get("")
            .is_some_and(|failure| self.input.now.tick < failure.retry_at)
        {
            return None;
        }
        if let Err(problem) = runtime_handler(self.input, pod).and_then(|_| user_namespace::first_id(self.input, pod)) {
            self.wait_all("ContainerCreating", &problem.to_string());
            return None;
        }
        let attempt = self.journal.sandbox_attempts;
        self.journal.sandbox_attempts = attempt.saturating_add(1);
        self.journal.initialized = false;
        for container in &spec_of(pod).init_containers {
            if let Some(entry) = self.journal.containers.get_mut(&container.name) {
                entry.floor = entry.attempt.saturating_add(1);
            }
        }
        Some(Operation::RunSandbox(Box::new(sandbox_config(
            self.input, pod, attempt,
        ))))
    }

    /// Returns a surplus sandbox: an agent that died right after creating one may have left it.
    fn surplus_sandbox(&self, kept: &SandboxInfo) -> Option<Operation> {
        let surplus = self
            .input
            .observed
            .sandboxes
            .iter()
            .find(|sandbox| sandbox.id != kept.id)?;
        let sandbox_id = surplus.id.clone();
        Some(match surplus.state {
            SandboxState::Ready => Operation::StopSandbox { sandbox_id },
            SandboxState::NotReady => Operation::RemoveSandbox { sandbox_id },
        })
    }

    fn run_containers(&mut self, pod: &Pod, sandbox: &SandboxInfo) -> Option<Operation> {
        let spec = spec_of(pod);
        let policy = RestartPolicy::parse(&spec.restart_policy);
        if let Some(stop) = self.restart_all(pod) {
            return Some(stop);
        }
        let resized = self.resize(pod);
        let mut operation = resized.or_else(|| self.start_debuggers(pod, sandbox));
        for container in &spec.init_containers {
            let step = self.init_step(pod, sandbox, container, policy);
            match step {
                Step::Up if is_sidecar(container) && (self.journal.initialized || self.has_started(container)) => {}
                Step::Done { exit_code: 0 } => {}
                Step::Done { exit_code } => return self.fail_initialization(pod, container, exit_code),
                Step::Do(found) if self.journal.initialized => operation = operation.or(Some(found)),
                Step::Wait if self.journal.initialized => {}
                Step::Do(found) => return operation.or(Some(found)),
                Step::Up | Step::Wait => return operation,
            }
        }
        self.journal.initialized = true;
        self.is_start_pending = false;
        for container in &spec.containers {
            if let Step::Do(found) = self.container_step(pod, sandbox, container, policy) {
                operation = operation.or(Some(found));
            }
        }
        if self.finish_if_done(pod) {
            return self.wind_down(pod);
        }
        operation.or_else(|| self.remove_old_run())
    }

    /// Starts debug containers. They run as soon as the pod has a sandbox, and are never restarted.
    fn start_debuggers(&mut self, pod: &Pod, sandbox: &SandboxInfo) -> Option<Operation> {
        let mut operation = None;
        for container in debug_containers(spec_of(pod)) {
            if let Step::Do(found) = self.container_step(pod, sandbox, &container, RestartPolicy::Never) {
                operation = operation.or(Some(found));
            }
            // They do not wait for each other.
            self.is_start_pending = false;
        }
        operation
    }

    /// Returns true if a running container has no startup probe or the probe has succeeded. Containers after a sidecar
    /// wait for this.
    fn has_started(&self, container: &Container) -> bool {
        let entry = self.journal.containers.get(&container.name);
        let run = newest_run(entry, &self.input.observed.containers, &container.name);
        let Run::Running(info) = run else { return false };
        let verdict = self.input.observed.probes.get(&info.id);
        container.startup_probe.is_none() || verdict.is_some_and(|verdict| verdict.started)
    }

    /// Returns an init container that has failed and must not run again, with its exit code.
    fn failed_initializer<'p>(&self, pod: &'p Pod) -> Option<(&'p Container, i32)> {
        let spec = spec_of(pod);
        let policy = RestartPolicy::parse(&spec.restart_policy);
        let mut initializers = spec.init_containers.iter().filter(|container| !is_sidecar(container));
        initializers.find_map(|container| {
            let entry = self.journal.containers.get(&container.name)?;
            let Run::Ended(end) = newest_run(Some(entry), &self.input.observed.containers, &container.name) else {
                return None;
            };
            let exit_code = exit_code_of_init(end);
            let has_failed = end.attempt >= entry.floor && exit_code != 0;
            let rests = self.after_run(container, policy, (end.attempt, exit_code)) == AfterEnd::Rest;
            (has_failed && rests).then_some((container, exit_code))
        })
    }

    fn fail_initialization(&mut self, pod: &Pod, container: &Container, exit_code: i32) -> Option<Operation> {
        self.journal.finished = Some(Finish {
            succeeded: false,
            reason: String::new(),
            message: format!("init container {:?} ended with code {exit_code}", container.name),
        });
        self.wind_down(pod)
    }

    fn note_interruption(&mut self, info: &ContainerInfo) {
        if let Some(entry) = self.journal.containers.get_mut(&info.name) {
            entry.interrupted = Some(info.attempt);
        }
    }

    /// Decides what follows a run. An interrupted one has failed, also if its program ends well on SIGTERM.
    fn after_run(&self, container: &Container, policy: RestartPolicy, (attempt, exit_code): (u32, i32)) -> AfterEnd {
        let entry = self.journal.containers.get(&container.name);
        let is_interrupted = entry.is_some_and(|entry| entry.interrupted == Some(attempt));
        let policy = container.restart_policy.as_deref().map_or(policy, RestartPolicy::parse);
        if is_interrupted && policy != RestartPolicy::Never {
            return AfterEnd::Restart;
        }
        after_end(container, policy, exit_code)
    }

    /// Finishes the pod if none of its containers will run again. Returns true in that case.
    fn finish_if_done(&mut self, pod: &Pod) -> bool {
        let spec = spec_of(pod);
        let policy = RestartPolicy::parse(&spec.restart_policy);
        let mut succeeded = true;
        for container in &spec.containers {
            let entry = self.journal.containers.get(&container.name);
            let floor = entry.map_or(0, |entry| entry.floor);
            match newest_run(entry, &self.input.observed.containers, &container.name) {
                Run::Ended(end)
                    if end.attempt >= floor
                        && self.after_run(container, policy, (end.attempt, end.exit_code)) == AfterEnd::Rest =>
                {
                    succeeded &= end.exit_code == 0;
                }
                Run::Never | Run::Created(_) | Run::Running(_) | Run::Ended(_) => return false,
            }
        }
        self.journal.finished = Some(Finish {
            succeeded,
            reason: String::new(),
            message: String::new(),
        });
        true
    }

    /// Returns the removal of an old run. The latest two runs of each container are kept for their logs, or one if disk
    /// space is short.
    fn remove_old_run(&self) -> Option<Operation> {
        let spared = u32::from(!self.input.observed.reclaims_space);
        let is_old = |container: &&ContainerInfo| {
            let newest = self
                .journal
                .containers
                .get(&container.name)
                .map_or(0, |entry| entry.attempt);
            !may_run(container) && container.attempt.saturating_add(spared) < newest
        };
        self.input.observed.containers.iter().find(is_old).map(remove)
    }
}

fn remove(container: &ContainerInfo) -> Operation {
    Operation::RemoveContainer {
        container_id: container.id.clone(),
        name: container.name.clone(),
        attempt: container.attempt,
    }
}
