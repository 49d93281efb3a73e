//! Decides what one container of a running pod needs next.

use super::{Machine, grace_seconds};
use crate::containers::{
    KILLED_EXIT_CODE, Run, delays_restart_of_all, exit_code_of_init, has_other_image, hidden_until, newest_run,
    next_attempt, record_interrupted_start,
};
use crate::journal::ContainerEnd;
use crate::restart::{AfterEnd, RestartPolicy, after_end, can_restart_all, next_start, restart_delay};
use crate::spec::{container_config, image_volumes, pull_policy, sandbox_config};
use crate::status::Waiting;
use crate::{CREATE_CONTAINER_ERROR, ImageObservation, Operation, PullPolicy, Scope, VolumeObservation, resize};
use std::time::Duration;
use trireme_node_base::limits::TERMINATION_GRACE_MAX_SECONDS;
use trireme_node_base::pod_spec::{all_containers, is_sidecar, spec_of};
use trireme_proto::api::core::v1::{Container, Pod};
use trireme_runtime::{ContainerInfo, ContainerState, SandboxInfo};

/// Result for one container.
pub(super) enum Step {
    /// Execute an operation.
    Do(Operation),
    /// Running.
    Up,
    /// Waiting.
    Wait,
    /// Ended for good.
    Done { exit_code: i32 },
}

fn exit_code_of(pod: &Pod, container: &Container, end: &ContainerEnd) -> i32 {
    let mut init = spec_of(pod).init_containers.iter();
    let is_init = !is_sidecar(container) && init.any(|init| init.name == container.name);
    if is_init { exit_code_of_init(end) } else { end.exit_code }
}

impl Machine<'_> {
    /// Ends each created container whose start was interrupted and that must not run twice. If containerd dies just after a start, it
    /// lists the container as only created, although its program has run.
    pub(super) fn end_interrupted_starts(&mut self, pod: &Pod) {
        // The shim of a plain process refuses a second start.
        if !self.input.node.isolates_files() {
            return;
        }
        let (spec, observed) = (spec_of(pod), self.input.observed);
        let policy = RestartPolicy::parse(&spec.restart_policy);
        let created = observed
            .containers
            .iter()
            .filter(|info| info.state == ContainerState::Created);
        for name in created.map(|info| &info.name) {
            let failure = observed.failures.get(name);
            let is_unsent = failure.is_some_and(|failure| failure.reason == CREATE_CONTAINER_ERROR);
            // Debug containers are not among these, and never restart.
            let may_repeat = all_containers(spec)
                .filter(|container| container.name == *name)
                .any(|container| after_end(container, policy, KILLED_EXIT_CODE) == AfterEnd::Restart);
            if is_unsent || may_repeat || self.is_busy(&Scope::Container(name.clone())) {
                continue;
            }
            if let Run::Created(info) = newest_run(self.journal.containers.get(name), &observed.containers, name) {
                let info = info.clone();
                record_interrupted_start(&mut self.journal, &info, self.input.now);
            }
        }
    }

    pub(super) fn init_step(
        &mut self,
        pod: &Pod,
        sandbox: &SandboxInfo,
        container: &Container,
        policy: RestartPolicy,
    ) -> Step {
        if is_sidecar(container) {
            return self.container_step(pod, sandbox, container, RestartPolicy::Always);
        }
        if self.journal.initialized {
            return Step::Done { exit_code: 0 };
        }
        // An init container is repeated until it succeeds, unless the pod never restarts.
        let policy = if policy == RestartPolicy::Never {
            policy
        } else {
            RestartPolicy::OnFailure
        };
        self.container_step(pod, sandbox, container, policy)
    }

    pub(super) fn container_step(
        &mut self,
        pod: &Pod,
        sandbox: &SandboxInfo,
        container: &Container,
        policy: RestartPolicy,
    ) -> Step {
        if self.is_busy(&Scope::Container(container.name.clone())) {
            // The last failure stays visible.
            self.is_held(container);
            self.is_start_pending |= self.is_first_run(sandbox, container);
            return Step::Wait;
        }
        let entry = self.journal.containers.get(&container.name).cloned();
        let floor = entry.as_ref().map_or(0, |entry| entry.floor);
        let run = newest_run(entry.as_ref(), &self.input.observed.containers, &container.name);
        if let Run::Ended(end) = run
            && has_other_image(container, &end.image)
            && let Some(entry) = self.journal.containers.get_mut(&container.name)
        {
            // The back-off belonged to the old image.
            entry.short_runs = 0;
        }
        match run {
            // The agent ended before the hook did, or the call that started the container was cut off.
            Run::Running(info) if self.journal.awaits_hook(info) && !self.is_held(container) => {
                self.is_start_pending |= self.is_first_run(sandbox, container);
                Step::Do(Operation::StartContainer {
                    container_id: info.id.clone(),
                    is_running: true,
                })
            }
            Run::Running(info) => self.running_step(pod, container, info),
            Run::Created(info) if self.is_held(container) => {
                tracing::trace!(container = info.name, "waits to be started");
                Step::Wait
            }
            Run::Created(info) => Step::Do(Operation::StartContainer {
                container_id: info.id.clone(),
                is_running: false,
            }),
            Run::Ended(end) if end.attempt >= floor => {
                let exit_code = exit_code_of(pod, container, end);
                match self.after_run(container, policy, (end.attempt, exit_code)) {
                    AfterEnd::Rest => Step::Done { exit_code },
                    AfterEnd::Restart if self.is_backing_off(container) => Step::Wait,
                    AfterEnd::Restart => self.start_step(pod, sandbox, container),
                    AfterEnd::RestartAll => Step::Wait,
                }
            }
            Run::Never | Run::Ended(_) => self.start_step(pod, sandbox, container),
        }
    }

    fn running_step(&mut self, pod: &Pod, container: &Container, info: &ContainerInfo) -> Step {
        if let Some(until) = hidden_until(container, info, self.input.now) {
            self.wake(until);
        }
        let verdict = self.input.observed.probes.get(&info.id);
        let failed = verdict.filter(|verdict| verdict.must_restart);
        let failed_probe = failed.and_then(|verdict| {
            if verdict.started {
                container.liveness_probe.as_ref()
            } else {
                container.startup_probe.as_ref()
            }
        });
        let resized = resize::must_restart(&self.journal, container, info);
        let replaced = has_other_image(container, &info.image) || resized;
        // A lost container gets no probes, and the runtime does not report its end.
        if failed.is_none() && !replaced && info.state != ContainerState::Lost {
            return Step::Up;
        }
        if replaced && let Some(entry) = self.journal.containers.get_mut(&container.name) {
            // Start it again whatever the restart policy says, because the container did not end on its own.
            entry.floor = info.attempt.saturating_add(1);
        }
        self.note_interruption(info);
        let of_probe = failed_probe.and_then(|probe| probe.termination_grace_period_seconds);
        let seconds = of_probe.unwrap_or_else(|| grace_seconds(Some(pod)));
        let seconds = seconds.min(TERMINATION_GRACE_MAX_SECONDS);
        let grace = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        Step::Do(Operation::StopContainers {
            container_ids: vec![info.id.clone()],
            grace,
        })
    }

    /// Makes all containers run again in the same sandbox if a rule asks for that (KEP-5532). Returns the stop of the earlier runs
    /// until they have ended. They get no grace period.
    pub(super) fn restart_all(&mut self, pod: &Pod) -> Option<Operation> {
        let spec = spec_of(pod);
        let all = || spec.init_containers.iter().chain(&spec.containers);
        if !all().any(can_restart_all) {
            return None;
        }
        // A run that is being created has no number in the journal yet.
        if all().any(|container| self.asks_to_restart_all(pod, container))
            && !all().any(|container| self.is_busy(&Scope::Container(container.name.clone())))
        {
            self.journal.initialized = false;
            for container in all() {
                if let Some(entry) = self.journal.containers.get_mut(&container.name) {
                    entry.floor = entry.attempt.saturating_add(1);
                }
            }
        }
        let container_ids: Vec<String> = self
            .live_containers()
            .filter(|info| delays_restart_of_all(&self.journal, info))
            .map(|info| info.id.clone())
            .collect();
        (!container_ids.is_empty()).then_some(Operation::StopContainers {
            container_ids,
            grace: Duration::ZERO,
        })
    }

    fn asks_to_restart_all(&mut self, pod: &Pod, container: &Container) -> bool {
        let Some(entry) = self.journal.containers.get(&container.name) else {
            return false;
        };
        let Run::Ended(end) = newest_run(Some(entry), &self.input.observed.containers, &container.name) else {
            return false;
        };
        let run = (end.attempt, exit_code_of(pod, container, end));
        end.attempt >= entry.floor
            && self.after_run(container, RestartPolicy::Never, run) == AfterEnd::RestartAll
            && !self.is_backing_off(container)
    }

    /// Returns true while a container that ended must wait for its next start.
    fn is_backing_off(&mut self, container: &Container) -> bool {
        let Some(entry) = self.journal.containers.get(&container.name) else {
            return false;
        };
        let (start_at, delay) = (next_start(entry), restart_delay(entry.short_runs));
        match start_at.filter(|start_at| self.input.now.tick < *start_at) {
            Some(start_at) => self.wake(start_at),
            None => return false,
        }
        let message = format!(
            "back-off {} s restarting container {} of pod {}",
            delay.as_secs(),
            container.name,
            self.input.identity
        );
        self.waiting.insert(
            container.name.clone(),
            Waiting {
                reason: "CrashLoopBackOff",
                message,
            },
        );
        true
    }

    fn start_step(&mut self, pod: &Pod, sandbox: &SandboxInfo, container: &Container) -> Step {
        if self.is_held(container) {
            return Step::Wait;
        }
        let is_first = self.is_first_run(sandbox, container);
        let policy = pull_policy(&container.image, &container.image_pull_policy);
        if let Some((step, waiting)) = self.image_step(&container.image, policy) {
            self.waiting
                .extend(waiting.map(|waiting| (container.name.clone(), waiting)));
            // A container whose image cannot be pulled does not keep the later ones waiting.
            let is_pulled = matches!(step, Step::Do(_)) || self.is_busy(&Scope::Image(container.image.clone()));
            self.is_start_pending |= is_first && is_pulled;
            return step;
        }
        if is_first && std::mem::replace(&mut self.is_start_pending, true) {
            return Step::Wait;
        }
        let addresses = self.input.node.addresses_of(pod, &sandbox.addresses);
        let attempt = next_attempt(&self.journal, &container.name);
        match container_config(self.input, pod, container, attempt, addresses, &mut self.words) {
            Ok(config) => {
                let hooks = container.lifecycle.as_ref();
                if hooks.is_some_and(|hooks| hooks.post_start.is_some()) {
                    self.journal.pending_hooks.insert(container.name.clone(), attempt);
                }
                // A plan has one operation, and describing the sandbox takes a look at every container.
                if std::mem::replace(&mut self.has_start, true) {
                    return Step::Wait;
                }
                Step::Do(Operation::RunContainer {
                    sandbox_id: sandbox.id.clone(),
                    sandbox: Box::new(sandbox_config(self.input, pod, sandbox.attempt)),
                    container: Box::new(config),
                })
            }
            Err(problem) => {
                // The later containers do not wait: one of them may provide what is missing.
                self.is_start_pending &= !is_first;
                let waiting = Waiting {
                    reason: "CreateContainerConfigError",
                    message: problem.to_string(),
                };
                self.waiting.insert(container.name.clone(), waiting);
                Step::Wait
            }
        }
    }

    /// Returns true if no run of the container has ended in this sandbox.
    fn is_first_run(&self, sandbox: &SandboxInfo, container: &Container) -> bool {
        let mut runs = self.input.observed.containers.iter();
        !runs.any(|info| {
            info.name == container.name && info.sandbox_id == sandbox.id && info.state == ContainerState::Exited
        })
    }

    fn is_busy(&self, scope: &Scope) -> bool {
        self.input.observed.busy.contains(scope)
    }

    /// Returns true during the back-off after a failed operation on this container.
    fn is_held(&mut self, container: &Container) -> bool {
        let Some(failure) = self.input.observed.failures.get(&container.name) else {
            return false;
        };
        let waiting = Waiting {
            reason: failure.reason,
            message: failure.message.clone(),
        };
        let (retry_at, is_held) = (failure.retry_at, self.input.now.tick < failure.retry_at);
        self.waiting.insert(container.name.clone(), waiting);
        if is_held {
            self.wake(retry_at);
        }
        is_held
    }

    /// Returns `None` if the images of the pod's volumes are present, else the operation that they need, if any. Once a container was
    /// made, the volumes keep the files that they have.
    pub(super) fn volume_images_step(&mut self, pod: &Pod) -> Option<Option<Operation>> {
        let observed = self.input.observed;
        if observed.volumes == VolumeObservation::Ready || !observed.containers.is_empty() {
            return None;
        }
        let mut is_complete = true;
        for (_, source) in image_volumes(spec_of(pod)) {
            let policy = pull_policy(&source.reference, &source.pull_policy);
            let Some((step, waiting)) = self.image_step(&source.reference, policy) else {
                continue;
            };
            if let Some(waiting) = waiting {
                self.wait_all(waiting.reason, &waiting.message);
            }
            if let Step::Do(operation) = step {
                return Some(Some(operation));
            }
            is_complete = false;
        }
        (!is_complete).then_some(None)
    }

    /// Returns `None` if the image is present, else the next step, and why its users wait after a failure.
    fn image_step(&mut self, image: &str, policy: PullPolicy) -> Option<(Step, Option<Waiting>)> {
        let mut waiting = None;
        match self.input.observed.images.get(image) {
            Some(ImageObservation::Present) => return None,
            Some(ImageObservation::Failed(failure)) => {
                let reason = match failure.reason {
                    "ErrImagePull" if failure.count > 1 => "ImagePullBackOff",
                    reason => reason,
                };
                waiting = Some(Waiting {
                    reason,
                    message: failure.message.clone(),
                });
                if self.input.now.tick < failure.retry_at {
                    self.wake(failure.retry_at);
                    return Some((Step::Wait, waiting));
                }
            }
            None => {}
        }
        if self.is_busy(&Scope::Image(image.to_owned())) {
            return Some((Step::Wait, waiting));
        }
        let image = image.to_owned();
        Some((Step::Do(Operation::EnsureImage { image, policy }), waiting))
    }
}
