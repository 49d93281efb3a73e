//! State of each pod between two decisions.

use crate::operations::{
    IMAGE_INSPECT_ERROR, OrderFailure, OrderOutcome, ProbeQueue, SaveTurn, Target, Targets, VOLUME_NOT_MOUNTED,
    retry_delay,
};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::task::AbortHandle;
use trireme_node_base::events::statuses;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::{PodIdentity, all_containers, spec_of};
use trireme_node_base::time::{Now, Tick};
use trireme_pod::journal::PodJournal;
use trireme_pod::machine::{allowed_grace, grace_seconds};
use trireme_pod::probe::{ProbeKind, ProbeState};
use trireme_pod::resize::Grants;
use trireme_pod::volumes::used_volumes;
use trireme_pod::{Failure, Goal, ImageObservation, Observed, Operation, Scope, VolumeObservation, resize};
use trireme_proto::api::core::v1::{Container, Pod, PodStatus};
use trireme_runtime::{ContainerInfo, ContainerState, SandboxState, may_run};

/// One pod of this node.
#[derive(Debug, Default)]
pub(in crate::agent) struct PodState {
    pub(in crate::agent) identity: PodIdentity,
    /// Latest version of the object, with the resources that the node has granted.
    pub(in crate::agent) pod: Option<Arc<Pod>>,
    /// Resources that the object asks for, if the node has not granted them.
    pub(in crate::agent) wants: Option<Grants>,
    /// The cluster has assigned it to this node.
    pub(in crate::agent) is_assigned: bool,
    pub(in crate::agent) observed: Observed,
    /// Journal on disk.
    pub(in crate::agent) saved_journal: Option<PodJournal>,
    /// Running operations.
    pub(in crate::agent) busy: BTreeMap<Scope, Busy>,
    /// Order in which its journals are saved.
    pub(in crate::agent) saves: SaveTurn,
    /// Decisions need a runtime list with a higher number than this.
    pub(in crate::agent) stale_until: u64,
    pub(in crate::agent) is_dirty: bool,
    pub(in crate::agent) wake_at: Option<Tick>,
    /// The last decision was slow, so the next one waits until this time.
    pub(in crate::agent) rests_until: Option<Tick>,
    /// By container id.
    pub(in crate::agent) probes: BTreeMap<String, ProbeState>,
    /// Running probes, by container id.
    pub(in crate::agent) probing: BTreeSet<(String, ProbeKind)>,
    pub(in crate::agent) probe_queue: ProbeQueue,
    pub(in crate::agent) reported: Option<(PodStatus, bool)>,
    /// Uid of the mirror pod that shows this static pod.
    pub(in crate::agent) mirror: Option<String>,
    /// This static pod is being removed. If its manifest is there, it then starts afresh.
    pub(in crate::agent) is_retiring: bool,
    /// Its node was deleted while the agent got no assignments.
    has_lost_node: bool,
    /// The object's containers with probes, by name. Each round of the event loop reads them, and they can be large.
    probed: BTreeMap<String, Arc<Container>>,
    /// Containers whose stop has started.
    ending: BTreeSet<String>,
    /// The volumes are being prepared, but something that they show has changed since.
    are_volumes_outdated: bool,
}

/// A running operation.
#[derive(Debug)]
pub(in crate::agent) struct Busy {
    pub(in crate::agent) operation: Option<Operation>,
    pub(in crate::agent) journal: PodJournal,
    /// Distinguishes it from earlier ones on the same part.
    pub(in crate::agent) turn: SaveTurn,
    pub(in crate::agent) abort: AbortHandle,
    /// For a stop: the time of the kill.
    pub(in crate::agent) kill_at: Option<Tick>,
}

impl Busy {
    /// Returns true for the start of a container that mounts a part of a volume.
    fn mounts_sub_paths(&self) -> bool {
        let Some(Operation::RunContainer { container, .. }) = &self.operation else {
            return false;
        };
        let mut mounts = container.mounts.iter();
        mounts.any(|mount| !mount.sub_path.as_os_str().is_empty())
    }
}

impl PodState {
    /// Has the status reported again if the cluster's differs from the last report. The cluster marks pods of a silent node as not
    /// ready, and a restore brings back old addresses. Only the node can correct this.
    pub(in crate::agent) fn compare_report(&mut self, stored: &Pod) {
        let stored = stored.status.as_ref().map(status_facts);
        let differs = |(reported, _): &mut (PodStatus, bool)| Some(status_facts(reported)) != stored;
        self.is_dirty |= self.reported.take_if(differs).is_some();
    }

    pub(in crate::agent) fn new(identity: PodIdentity) -> Self {
        Self {
            identity,
            is_dirty: true,
            ..Self::default()
        }
    }

    /// Takes a new version of the object. Its resources count when the node has granted them.
    pub(in crate::agent) fn take_object(&mut self, pod: impl Into<Arc<Pod>>) {
        let mut pod: Arc<Pod> = pod.into();
        let granted = &self.observed.journal.granted;
        let wants = resize::wanted(spec_of(&pod));
        let is_other = resize::differ(granted, &wants);
        if is_other {
            resize::put(granted, Arc::make_mut(&mut pod).spec.get_or_insert_default());
        } else {
            self.observed.resize_refused = None;
        }
        self.wants = is_other.then_some(wants);
        let has_probe = |container: &&Container| {
            container.liveness_probe.is_some()
                || container.readiness_probe.is_some()
                || container.startup_probe.is_some()
        };
        let spec = spec_of(&pod);
        let probed = all_containers(spec).filter(has_probe);
        let probed = probed.map(|container| (container.name.clone(), Arc::new(container.clone())));
        self.probed = probed.collect();
        let have_changed = self.pod.as_deref().is_some_and(|before| {
            shown_fields(before) != shown_fields(&pod) || used_volumes(spec_of(before)) != used_volumes(spec_of(&pod))
        });
        self.pod = Some(pod);
        if have_changed {
            self.refresh_volumes();
        }
    }

    /// Has the volumes prepared again, because something that they show may have changed. Unchanged files are only compared.
    pub(in crate::agent) fn refresh_volumes(&mut self) {
        let mut operations = self.busy.values().filter_map(|busy| busy.operation.as_ref());
        self.are_volumes_outdated = operations.any(|operation| matches!(operation, Operation::PrepareVolumes));
        self.observed.volumes = VolumeObservation::Unprepared;
        self.is_dirty = true;
    }

    /// Gives the pod what its object asks for. The pod machine changes its containers.
    pub(in crate::agent) fn grant(&mut self, grants: Grants) {
        if let Some(pod) = self.pod.as_mut().map(Arc::make_mut) {
            resize::put(&grants, pod.spec.get_or_insert_default());
        }
        resize::grant(&mut self.observed.journal, &self.observed.containers, grants);
        self.wants = None;
        self.observed.resize_refused = None;
        self.observed.failures.remove(resize::FAILURE_KEY);
        self.refresh_volumes();
    }

    /// Returns the name by which the cluster knows the pod. `None` for a static pod without a mirror pod.
    pub(in crate::agent) fn identity_in_cluster(&self) -> Option<PodIdentity> {
        let mut identity = self.identity.clone();
        if self.observed.journal.is_static {
            identity.uid.clone_from(self.mirror.as_ref()?);
        }
        Some(identity)
    }

    /// Creation time of the object, in seconds since 1970.
    pub(in crate::agent) fn created_at(&self) -> i64 {
        let meta = self.pod.as_deref().and_then(|pod| pod.metadata.as_ref());
        let created = meta.and_then(|meta| meta.creation_timestamp.as_ref());
        created.map_or(0, |created| created.seconds)
    }

    fn phase(&self) -> &str {
        let known = self.observed.last_status.as_ref();
        known.map_or("", |status| &status.phase)
    }

    /// Returns true for a pod that no agent has started yet.
    pub(in crate::agent) fn awaits_admission(&self) -> bool {
        let observed = &self.observed;
        let has_begun = observed.journal.started_at.is_some()
            || !observed.sandboxes.is_empty()
            || !observed.containers.is_empty()
            || observed.ended_by_node.is_some();
        self.is_assigned && !self.is_deleted() && !has_begun && matches!(self.phase(), "" | "Pending")
    }

    /// Returns true for a pod that the node has accepted and that has not ended.
    pub(in crate::agent) fn takes_room(&self) -> bool {
        self.is_assigned && !self.is_over() && !self.awaits_admission() && self.observed.ended_by_node.is_none()
    }

    /// Returns true for a pod that the node measures and can evict. A pod that is deleted by force still runs for a while.
    pub(in crate::agent) fn is_evictable(&self) -> bool {
        let runs = self.observed.containers.iter().any(may_run);
        self.takes_room() || (runs && self.observed.ended_by_node.is_none())
    }

    /// Returns true for an ended or evicted pod whose files will go during a shortage of disk space.
    pub(in crate::agent) fn frees_space(&self) -> bool {
        let failures = self.observed.failures.get("").map_or(0, |failure| failure.count);
        self.observed.journal.has_data && !self.is_evictable() && failures < limits::RECLAIM_FAILURES_MAX
    }

    /// Returns true until the pod's containers have ended and its status says so. The runtime can show their end before the
    /// operation that stops them returns.
    pub(in crate::agent) fn delays_shutdown(&self) -> bool {
        self.is_assigned && (!self.is_over() || self.observed.containers.iter().any(may_run))
    }

    fn is_over(&self) -> bool {
        matches!(self.phase(), "Succeeded" | "Failed")
    }

    fn is_deleted(&self) -> bool {
        let meta = self.pod.as_deref().and_then(|pod| pod.metadata.as_ref());
        meta.is_some_and(|meta| meta.deletion_timestamp.is_some())
    }

    /// Returns true if the pod's containers are stopped for good.
    pub(in crate::agent) fn is_ending(&self) -> bool {
        self.is_deleted() || self.observed.journal.finished.is_some()
    }

    /// Ends a pod of a deleted node, unless the assignments have told it to end soon. Returns true if that is new.
    pub(in crate::agent) fn lose_node(&mut self) -> bool {
        let is_told = self.is_deleted() && grace_seconds(self.pod.as_deref()) <= limits::DELETED_NODE_TOLD_SECONDS;
        let is_new = !is_told && !self.observed.journal.is_static && !self.has_lost_node;
        self.has_lost_node |= is_new;
        self.is_dirty |= is_new;
        is_new
    }

    pub(in crate::agent) fn goal(&self, is_world_complete: bool) -> Goal {
        match (self.is_assigned, is_world_complete) {
            _ if self.has_lost_node => Goal::End {
                grace_seconds: limits::DELETED_NODE_GRACE_SECONDS,
            },
            (true, _) if !self.is_deleted() => Goal::Run,
            // Stop nothing before the first complete assignment set. Manifests are known from the start.
            (false, false) if !self.observed.journal.is_static => Goal::Run,
            (false, true) if !self.observed.journal.is_static => Goal::End {
                grace_seconds: grace_seconds(self.pod.as_deref()).min(limits::REMOVED_GRACE_MAX_SECONDS),
            },
            _ => Goal::End {
                grace_seconds: grace_seconds(self.pod.as_deref()),
            },
        }
    }

    /// Aborts the operations that would delay the pod's end, whatever its cause: an image pull, a container start with its hook,
    /// and a stop with a longer grace period than now allowed. Returns true if there were any.
    pub(in crate::agent) fn abort_before_end(&mut self, is_world_complete: bool, now: Tick) -> bool {
        let observed = &self.observed;
        let is_over = observed.ended_by_node.is_some() || observed.journal.finished.is_some();
        let seconds = match self.goal(is_world_complete) {
            Goal::End { grace_seconds } => grace_seconds,
            Goal::Run if is_over => grace_seconds(self.pod.as_deref()),
            Goal::Run => return false,
        };
        let began = observed.journal.termination.map_or(now, |end| end.requested_at);
        let kill_at = began.plus(allowed_grace(observed, seconds));
        let specs = self.pod.iter().map(|pod| spec_of(pod));
        let has_start_hook = specs
            .flat_map(all_containers)
            .filter_map(|container| container.lifecycle.as_ref())
            .any(|hooks| hooks.post_start.is_some());
        let count = self.busy.len();
        self.busy.retain(|_, busy| {
            let is_in_the_way = match busy.operation {
                Some(Operation::EnsureImage { .. }) => true,
                // The hook can take long.
                Some(Operation::RunContainer { .. } | Operation::StartContainer { .. }) => has_start_hook,
                // A stop that is not yet the pod's end concerns only some containers. All are stopped together next.
                Some(Operation::StopContainers { .. }) => busy.kill_at.is_none_or(|planned| planned > kill_at),
                _ => false,
            };
            if is_in_the_way {
                busy.abort.abort();
            }
            !is_in_the_way
        });
        self.busy.len() < count
    }

    /// Returns true if a container waits for its next start, so that its status shows run `attempt` as the last state.
    pub(in crate::agent) fn waits_after(&self, name: &str, attempt: u32) -> bool {
        let mut all = self.observed.last_status.iter().flat_map(statuses);
        all.any(|status| {
            let is_waiting = status.state.as_ref().is_some_and(|state| state.waiting.is_some());
            let has_run = status
                .last_state
                .as_ref()
                .is_some_and(|state| state.terminated.is_some());
            status.name == name && u32::try_from(status.restart_count) == Ok(attempt) && is_waiting && has_run
        })
    }

    /// Returns true if the runtime list with number `inventory` is new enough to decide on this pod.
    pub(in crate::agent) fn is_ready_to_plan(&self, inventory: u64) -> bool {
        // A stop can last the whole grace period. No operation begins meanwhile, but the status must follow the containers.
        let is_closed = self.busy.iter().any(|(scope, busy)| {
            let is_stop = matches!(busy.operation, Some(Operation::StopContainers { .. }));
            matches!(scope, Scope::Pod | Scope::Volumes) && !is_stop
        });
        self.is_dirty && !is_closed && inventory > self.stale_until && self.rests_until.is_none()
    }

    /// Lets the pod rest if its decision was slow. All pods share one event loop, and a pod can have thousands of containers.
    pub(in crate::agent) fn note_decision(&mut self, began: Tick, ended: Tick) {
        let duration = ended.since(began);
        let rest = (duration * limits::DECISION_REST_FACTOR).min(limits::DECISION_REST_MAX);
        self.rests_until = (duration >= limits::DECISION_SLOW).then(|| ended.plus(rest));
    }

    /// Ends the waits whose time has come.
    pub(in crate::agent) fn wake_if_due(&mut self, now: Tick) {
        self.is_dirty |= self.wake_at.take_if(|at| *at <= now).is_some();
        self.rests_until = self.rests_until.filter(|until| now < *until);
    }

    /// Returns the part of the pod that an operation works on. Saving the journal alone concerns the whole pod.
    pub(in crate::agent) fn scope_of(&self, operation: Option<&Operation>) -> Scope {
        let named = |id: &String| {
            let mut containers = self.observed.containers.iter();
            let found = containers.find(|info| info.id == *id);
            found.map_or(Scope::Pod, |info| Scope::Container(info.name.clone()))
        };
        match operation {
            Some(Operation::PrepareVolumes) => Scope::Volumes,
            Some(Operation::Resize(_)) => Scope::Resources,
            Some(Operation::EnsureImage { image, .. }) => Scope::Image(image.clone()),
            Some(Operation::RunContainer { container, .. }) => Scope::Container(container.name.clone()),
            Some(Operation::StartContainer { container_id, .. }) => named(container_id),
            Some(Operation::StopContainers { container_ids, .. }) => match container_ids.as_slice() {
                [only] => named(only),
                _ => Scope::Pod,
            },
            _ => Scope::Pod,
        }
    }

    /// Returns true if an operation on this part can begin beside the running ones.
    pub(in crate::agent) fn may_begin(&self, scope: &Scope) -> bool {
        let is_running = |scope: &Scope| self.busy.contains_key(scope);
        let of_kind = self
            .busy
            .keys()
            .filter(|busy| discriminant(*busy) == discriminant(scope));
        let is_full = of_kind.count() >= limits::OPERATIONS_PER_POD_MAX;
        match scope {
            Scope::Pod => self.busy.is_empty(),
            // An update removes the old files, and a runtime cannot mount a removed file.
            Scope::Volumes if self.busy.values().any(Busy::mounts_sub_paths) => false,
            scope => !is_full && !is_running(&Scope::Pod) && !is_running(&Scope::Volumes) && !is_running(scope),
        }
    }

    /// Returns the containers and sandboxes that the runtime lists as ended.
    pub(in crate::agent) fn ended_ids(&self) -> Vec<String> {
        let (containers, sandboxes) = (self.observed.containers.iter(), self.observed.sandboxes.iter());
        let containers = containers
            .filter(|info| info.state == ContainerState::Exited)
            .map(|info| &info.id);
        let sandboxes = sandboxes
            .filter(|info| info.state == SandboxState::NotReady)
            .map(|info| &info.id);
        containers.chain(sandboxes).cloned().collect()
    }

    /// Returns the containers that an operation may stop.
    pub(in crate::agent) fn targets(&self) -> Targets {
        let target = |info: &ContainerInfo| {
            let verdict = self.observed.probes.get(&info.id).copied();
            let failed = verdict.filter(|verdict| verdict.must_restart);
            let target = Target {
                name: info.name.clone(),
                failed_probe: failed.map(|verdict| if verdict.started { "liveness" } else { "startup" }),
                is_resized: !self.is_ending() && self.restarts_for_resources(info),
                is_ending: self.ending.contains(&info.id),
            };
            (info.id.clone(), target)
        };
        self.observed.containers.iter().map(target).collect()
    }

    /// Returns false while a container starts that no list shows yet. A resize would miss it, and it would keep its old resources.
    pub(in crate::agent) fn knows_its_runs(&self, list_taken: u64) -> bool {
        let is_unseen = |scope: &Scope| matches!(scope, Scope::Container(name) if resize::present_run(&self.observed.containers, name).is_none());
        list_taken > self.stale_until && !self.busy.keys().any(is_unseen)
    }

    fn restarts_for_resources(&self, info: &ContainerInfo) -> bool {
        let spec = self.pod.iter().map(|pod| spec_of(pod));
        let mut containers = spec.flat_map(all_containers);
        let container = containers.find(|container| container.name == info.name);
        container.is_some_and(|container| resize::must_restart(&self.observed.journal, container, info))
    }

    /// Records that these containers are being stopped. Forgets removed ones.
    pub(in crate::agent) fn note_ending(&mut self, container_ids: &[String]) {
        let containers = &self.observed.containers;
        self.ending.retain(|id| containers.iter().any(|info| info.id == *id));
        self.ending.extend(container_ids.iter().cloned());
    }

    /// Applies the result of an operation.
    pub(in crate::agent) fn finish(&mut self, busy: &Busy, outcome: OrderOutcome, now: Tick) {
        if outcome.journal_saved && busy.turn.is_newest() {
            self.saved_journal = Some(busy.journal.clone());
        }
        match outcome.result {
            Ok(()) => self.succeeded(busy.operation.as_ref()),
            Err(failure) => self.failed(busy.operation.as_ref(), failure, now),
        }
        self.is_dirty = true;
    }

    fn succeeded(&mut self, operation: Option<&Operation>) {
        let key = self.failure_key(operation);
        self.observed.failures.remove(&key);
        if let Some(Operation::RunContainer { .. } | Operation::StartContainer { .. }) = operation {
            self.observed.journal.pending_hooks.remove(&key);
        }
        match operation {
            Some(Operation::PrepareVolumes) if std::mem::take(&mut self.are_volumes_outdated) => {
                self.observed.volumes = VolumeObservation::Unprepared;
            }
            Some(Operation::PrepareVolumes) => self.observed.volumes = VolumeObservation::Ready,
            Some(Operation::EnsureImage { image, .. }) => {
                self.observed.images.insert(image.clone(), ImageObservation::Present);
            }
            // The next start checks the image again, as the pull policy requires.
            Some(Operation::RunContainer { container, .. }) => {
                self.observed.images.remove(&container.image);
            }
            Some(Operation::ReleaseVolumes) => self.observed.journal.holds_volumes = false,
            Some(Operation::RemoveData) => {
                self.observed.journal.has_data = false;
                self.observed.journal.holds_volumes = false;
            }
            Some(Operation::Resize(changed)) => resize::record_change(&mut self.observed.journal, changed),
            _ => {}
        }
    }

    fn failed(&mut self, operation: Option<&Operation>, failure: OrderFailure, now: Tick) {
        tracing::warn!(pod = %self.identity, reason = failure.reason, message = failure.message, "an operation failed");
        if failure.reason == VOLUME_NOT_MOUNTED {
            self.refresh_volumes();
        }
        let key = self.failure_key(operation);
        let before = match operation {
            Some(Operation::EnsureImage { image, .. }) => match self.observed.images.get(image) {
                Some(ImageObservation::Failed(before)) => before.count,
                _ => 0,
            },
            Some(Operation::PrepareVolumes) => match &self.observed.volumes {
                VolumeObservation::Failed(before) => before.count,
                _ => 0,
            },
            _ => self.observed.failures.get(&key).map_or(0, |before| before.count),
        };
        let count = before.saturating_add(1);
        let failure = Failure {
            reason: failure.reason,
            message: failure.message,
            count,
            retry_at: now.plus(retry_delay(operation, count)),
        };
        match operation {
            Some(Operation::EnsureImage { image, .. }) => {
                self.observed
                    .images
                    .insert(image.clone(), ImageObservation::Failed(failure));
            }
            Some(Operation::PrepareVolumes) => self.observed.volumes = VolumeObservation::Failed(failure),
            // The image was unused while the container waited, and may have been removed.
            Some(Operation::RunContainer { container, .. }) if failure.reason == IMAGE_INSPECT_ERROR => {
                self.observed.images.remove(&container.image);
                self.observed.failures.insert(key, failure);
            }
            _ => {
                self.observed.failures.insert(key, failure);
            }
        }
    }

    /// Key of the back-off: one per container, so that a failing container does not delay the others.
    fn failure_key(&self, operation: Option<&Operation>) -> String {
        match operation {
            Some(Operation::RunContainer { container, .. }) => container.name.clone(),
            Some(Operation::Resize(_)) => resize::FAILURE_KEY.to_owned(),
            Some(Operation::StartContainer { container_id, .. }) => {
                let found = self
                    .observed
                    .containers
                    .iter()
                    .find(|container| container.id == *container_id);
                found.map(|container| container.name.clone()).unwrap_or_default()
            }
            _ => String::new(),
        }
    }

    /// Returns the pod's address for probes: the host's if the pod uses the host's network, else its own. If the
    /// runtime does not report it, the last reported address is used.
    pub(in crate::agent) fn probe_address(&self, host: Option<IpAddr>) -> Option<IpAddr> {
        let mut sandboxes = self.observed.sandboxes.iter();
        let ready = sandboxes.find(|sandbox| sandbox.state == SandboxState::Ready)?;
        if self.pod.as_deref().is_some_and(|pod| spec_of(pod).host_network) {
            return host;
        }
        let reported = || self.observed.last_status.as_ref()?.pod_ip.parse().ok();
        ready.addresses.first().copied().or_else(reported)
    }

    /// Starts the probes of containers that are new to this agent. A container that an earlier agent probed keeps its
    /// last reported readiness, so that a restart of the agent takes no pod out of service.
    pub(in crate::agent) fn adopt_probes(&mut self, now: Now) {
        for (id, _, container) in self.probed_containers(now) {
            if self.probes.contains_key(&id) {
                continue;
            }
            let of_container = self.observed.last_status.iter().flat_map(statuses).find(|told| {
                let own_id = told.container_id.split_once("://").map(|(_, id)| id);
                own_id == Some(&id)
            });
            let state = of_container.map_or(ProbeState::default(), |told| {
                ProbeState::adopted(&container, told, now.tick, rand::random())
            });
            self.observed.probes.insert(id.clone(), state.verdict(&container));
            self.probes.insert(id, state);
        }
    }

    /// Returns the running containers with probes: id, start time and object. As with the kubelet, probes wait for `postStart`.
    pub(in crate::agent) fn probed_containers(&self, now: Now) -> Vec<(String, Tick, Arc<Container>)> {
        if !self.is_assigned {
            return Vec::new();
        }
        let running = self
            .observed
            .containers
            .iter()
            .filter(|container| container.state == ContainerState::Running);
        running
            .filter(|info| !self.observed.journal.awaits_hook(info))
            .filter_map(|info| {
                let container = self.probed.get(&info.name)?;
                Some((info.id.clone(), self.started_at(info, now), Arc::clone(container)))
            })
            .collect()
    }
}

impl PodState {
    fn started_at(&self, info: &ContainerInfo, now: Now) -> Tick {
        let entry = self.observed.journal.containers.get(&info.name);
        let noted = entry
            .and_then(|entry| entry.running)
            .filter(|start| start.attempt == info.attempt);
        noted.map_or_else(|| now.tick_of(info.started_at), |start| start.at)
    }
}

/// Returns the status of a pod's `Ready` condition.
pub(in crate::agent) fn readiness(status: &PodStatus) -> Option<&str> {
    let ready = status.conditions.iter().find(|condition| condition.r#type == "Ready")?;
    Some(&ready.status)
}

/// Parts of a status that only the node knows, and that servers store as they are reported.
#[derive(PartialEq)]
struct StatusFacts<'a> {
    phase: &'a str,
    readiness: Option<&'a str>,
    addresses: [&'a str; 2],
    /// Id, number of restarts and readiness of each container.
    containers: Vec<(&'a str, i32, bool)>,
}

fn status_facts(status: &PodStatus) -> StatusFacts<'_> {
    let containers = statuses(status).map(|one| (one.container_id.as_str(), one.restart_count, one.ready));
    StatusFacts {
        phase: &status.phase,
        readiness: readiness(status),
        addresses: [&status.pod_ip, &status.host_ip],
        containers: containers.collect(),
    }
}

/// Returns a pod's labels and annotations, which files in its volumes can show.
fn shown_fields(pod: &Pod) -> Option<[&BTreeMap<String, String>; 2]> {
    pod.metadata.as_ref().map(|meta| [&meta.labels, &meta.annotations])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use trireme_node_base::time::Moment;
    use trireme_pod::journal::{EndedByNode, Finish};
    use trireme_proto::api::core::v1::{ContainerStatus, Lifecycle, LifecycleHandler, PodSpec, Probe};
    use trireme_proto::api::meta::v1::ObjectMeta;
    use trireme_runtime::{ContainerConfig, Mount, Propagation};

    /// Returns a pod with a running container that an earlier agent has reported as started and ready.
    fn adopted(container: &Container, id: &str) -> PodState {
        let mut state = PodState::new(PodIdentity::default());
        state.is_assigned = true;
        state.take_object(Pod {
            spec: Some(PodSpec {
                containers: vec![container.clone()],
                ..PodSpec::default()
            }),
            ..Pod::default()
        });
        let told = ContainerStatus {
            container_id: "containerd://old".to_owned(),
            started: Some(true),
            ready: true,
            ..ContainerStatus::default()
        };
        state.observed.last_status = Some(PodStatus {
            container_statuses: vec![told],
            ..PodStatus::default()
        });
        state.observed.containers = vec![ContainerInfo {
            id: id.to_owned(),
            sandbox_id: String::new(),
            pod: PodIdentity::default(),
            name: container.name.clone(),
            attempt: 0,
            state: ContainerState::Running,
            image: String::new(),
            image_id: String::new(),
            user: None,
            created_at: Moment::default(),
            started_at: Moment::default(),
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        }];
        state.adopt_probes(Now::read());
        state
    }

    #[test]
    fn probes_wait_for_the_start_hook_of_their_run() {
        let container = Container {
            liveness_probe: Some(Box::default()),
            ..Container::default()
        };
        let mut state = adopted(&container, "new");
        for (attempt, count) in [(0, 0), (1, 1)] {
            state.observed.journal.pending_hooks.insert(String::new(), attempt);
            assert_eq!(state.probed_containers(Now::read()).len(), count);
        }
    }

    #[test]
    fn the_first_probes_of_a_new_agent_are_spread_over_their_period() {
        const TENTH: Duration = Duration::from_secs(6);
        let probe = Probe {
            period_seconds: 60,
            ..Probe::default()
        };
        let container = Container {
            readiness_probe: Some(Box::new(probe)),
            ..Container::default()
        };
        let before = Now::read().tick;
        let mut tenths = BTreeMap::new();
        for _ in 0..100 {
            let state = adopted(&container, "old");
            let (at, _) = state.probes["old"].due(&container, before, false).next().unwrap();
            *tenths.entry(at.since(before).as_secs() / TENTH.as_secs()).or_insert(0) += 1;
        }
        // Of ten expected ones in each tenth, more than 40 never happen.
        assert!(tenths.values().all(|count| *count <= 40), "{tenths:?}");
    }

    /// Conformance: "Downward API volume should update labels on modification".
    #[tokio::test]
    async fn volumes_are_written_again_when_the_pods_labels_change() {
        let pod = |color: &str, phase: &str| Pod {
            metadata: Some(ObjectMeta {
                labels: BTreeMap::from([("color".to_owned(), color.to_owned())]),
                ..ObjectMeta::default()
            }),
            status: Some(PodStatus {
                phase: phase.to_owned(),
                ..PodStatus::default()
            }),
            ..Pod::default()
        };
        let prepare = Some(&Operation::PrepareVolumes);
        let mut state = PodState::new(PodIdentity::default());
        state.take_object(pod("red", ""));
        state.succeeded(prepare);
        state.take_object(pod("red", "Running"));
        assert_eq!(state.observed.volumes, VolumeObservation::Ready);
        state.take_object(pod("green", "Running"));
        assert_eq!(state.observed.volumes, VolumeObservation::Unprepared);
        // The labels change once more while the volumes are written.
        let busy = Busy {
            operation: prepare.cloned(),
            journal: PodJournal::default(),
            turn: SaveTurn::default(),
            abort: trireme_task::spawn(async {}).abort_handle(),
            kill_at: None,
        };
        state.busy.insert(Scope::Volumes, busy);
        state.take_object(pod("blue", "Running"));
        state.busy.clear();
        state.succeeded(prepare);
        assert_eq!(state.observed.volumes, VolumeObservation::Unprepared);
        state.succeeded(prepare);
        assert_eq!(state.observed.volumes, VolumeObservation::Ready);
    }

    /// kubernetes/kubernetes#127602
    #[tokio::test]
    async fn volumes_are_not_updated_while_a_container_mounts_one_of_their_files() {
        for (sub_path, may_update) in [("", true), ("app.conf", false)] {
            let mount = Mount {
                volume: "config".to_owned(),
                container_path: "/config".to_owned(),
                host_path: "/volumes/config".into(),
                sub_path: sub_path.into(),
                read_only: true,
                recursive_read_only: false,
                propagation: Propagation::None,
            };
            let start = Operation::RunContainer {
                sandbox_id: String::new(),
                sandbox: Box::default(),
                container: Box::new(ContainerConfig {
                    mounts: vec![mount],
                    ..ContainerConfig::default()
                }),
            };
            let busy = Busy {
                operation: Some(start),
                journal: PodJournal::default(),
                turn: SaveTurn::default(),
                abort: trireme_task::spawn(async {}).abort_handle(),
                kill_at: None,
            };
            let mut state = PodState::new(PodIdentity::default());
            state.busy.insert(Scope::Container("main".to_owned()), busy);
            assert_eq!(state.may_begin(&Scope::Volumes), may_update, "{sub_path:?}");
        }
    }

    #[tokio::test]
    async fn a_resize_waits_until_a_list_shows_a_started_container() {
        let mut state = PodState::new(PodIdentity::default());
        assert!(!state.knows_its_runs(0) && state.knows_its_runs(1));
        let start = Busy {
            operation: None,
            journal: PodJournal::default(),
            turn: SaveTurn::default(),
            abort: trireme_task::spawn(async {}).abort_handle(),
            kill_at: None,
        };
        state.busy.insert(Scope::Container("main".to_owned()), start);
        assert!(!state.knows_its_runs(1));
    }

    #[test]
    fn a_container_of_an_earlier_agent_stays_ready() {
        let probe = || Some(Box::new(Probe::default()));
        let container = Container {
            name: "web".to_owned(),
            startup_probe: probe(),
            readiness_probe: probe(),
            ..Container::default()
        };
        for (id, is_kept) in [("old", true), ("new", false)] {
            let state = adopted(&container, id);
            let verdict = state.observed.probes[id];
            assert_eq!((verdict.started, verdict.ready), (is_kept, is_kept), "{id}");
        }
    }

    #[tokio::test]
    async fn the_hook_of_a_sidecar_delays_no_kind_of_end() {
        let sidecar = Container {
            lifecycle: Some(Box::new(Lifecycle {
                post_start: Some(LifecycleHandler::default()),
                ..Lifecycle::default()
            })),
            ..Container::default()
        };
        let causes: [fn(&mut PodState); 3] = [
            |state| state.is_assigned = false,
            |state| state.observed.ended_by_node = Some(EndedByNode::evicted(String::new(), 1)),
            |state| {
                state.observed.journal.finished = Some(Finish {
                    succeeded: false,
                    reason: "DeadlineExceeded".to_owned(),
                    message: String::new(),
                });
            },
        ];
        for cause in causes {
            let mut state = adopted(&Container::default(), "c");
            Arc::make_mut(state.pod.as_mut().unwrap())
                .spec
                .as_mut()
                .unwrap()
                .init_containers = vec![sidecar.clone()];
            let busy = Busy {
                operation: Some(Operation::StartContainer {
                    container_id: "c".to_owned(),
                    is_running: true,
                }),
                journal: PodJournal::default(),
                turn: SaveTurn::default(),
                abort: trireme_task::spawn(async {}).abort_handle(),
                kill_at: None,
            };
            state.busy.insert(Scope::Container(String::new()), busy);
            assert!(!state.abort_before_end(true, Tick::default()));
            cause(&mut state);
            assert!(state.abort_before_end(true, Tick::default()));
            assert!(state.busy.is_empty());
        }
    }

    #[test]
    fn a_pod_that_is_deleted_by_force_ends_soon_and_can_be_evicted() {
        let mut state = adopted(&Container::default(), "c");
        let spec = Arc::make_mut(state.pod.as_mut().unwrap()).spec.as_mut().unwrap();
        spec.termination_grace_period_seconds = Some(3_600);
        state.is_assigned = false;
        let grace_seconds = limits::REMOVED_GRACE_MAX_SECONDS;
        assert_eq!(state.goal(true), Goal::End { grace_seconds });
        assert!(state.is_evictable());
        state.observed.journal.is_static = true;
        assert_eq!(state.goal(true), Goal::End { grace_seconds: 3_600 });
        state.observed.containers[0].state = ContainerState::Exited;
        assert!(!state.is_evictable());
    }

    #[test]
    fn a_finished_pod_frees_space_until_its_files_are_gone_or_their_removal_keeps_failing() {
        let mut state = adopted(&Container::default(), "c");
        state.observed.journal.has_data = true;
        assert!(!state.frees_space());
        state.observed.containers[0].state = ContainerState::Exited;
        state.observed.last_status.as_mut().unwrap().phase = "Succeeded".to_owned();
        for _ in 0..limits::RECLAIM_FAILURES_MAX {
            assert!(state.frees_space());
            let failure = OrderFailure {
                reason: "RemoveDataError",
                message: String::new(),
            };
            state.failed(Some(&Operation::RemoveData), failure, Tick::default());
        }
        assert!(!state.frees_space());
        state.succeeded(Some(&Operation::RemoveData));
        assert!(!state.frees_space());
    }

    #[test]
    fn a_shutdown_waits_for_the_last_status_of_a_pod() {
        let mut state = adopted(&Container::default(), "c");
        state.observed.last_status.as_mut().unwrap().phase = "Running".to_owned();
        state.observed.containers[0].state = ContainerState::Exited;
        assert!(state.delays_shutdown(), "the cluster would keep the pod as running");
        state.observed.last_status.as_mut().unwrap().phase = "Failed".to_owned();
        assert!(!state.delays_shutdown());
        state.observed.containers[0].state = ContainerState::Running;
        assert!(state.delays_shutdown());
    }

    #[test]
    fn during_a_back_off_the_previous_run_is_the_latest() {
        let mut state = adopted(&Container::default(), "c");
        assert!(!state.waits_after("", 0));
        let status = &mut state.observed.last_status.as_mut().unwrap().container_statuses[0];
        status.state.get_or_insert_default().waiting.get_or_insert_default();
        status
            .last_state
            .get_or_insert_default()
            .terminated
            .get_or_insert_default();
        assert!(state.waits_after("", 0));
        assert!(!state.waits_after("", 1), "the next run has begun meanwhile");
    }

    #[tokio::test]
    async fn a_pod_works_on_few_images_at_a_time() {
        let mut state = PodState::new(PodIdentity::default());
        for number in 0..limits::OPERATIONS_PER_POD_MAX {
            let scope = Scope::Image(number.to_string());
            assert!(state.may_begin(&scope));
            let busy = Busy {
                operation: None,
                journal: PodJournal::default(),
                turn: SaveTurn::default(),
                abort: trireme_task::spawn(async {}).abort_handle(),
                kill_at: None,
            };
            state.busy.insert(scope, busy);
        }
        assert!(!state.may_begin(&Scope::Image("next".to_owned())));
        assert!(state.may_begin(&Scope::Container("main".to_owned())));
    }

    #[tokio::test]
    async fn a_pod_has_a_new_status_while_its_containers_stop() {
        let stop = Operation::StopContainers {
            container_ids: vec!["web".to_owned(), "proxy".to_owned()],
            grace: Duration::from_secs(30),
        };
        for (operation, is_planned) in [(stop, true), (Operation::RemoveData, false)] {
            let mut state = PodState::new(PodIdentity::default());
            let scope = state.scope_of(Some(&operation));
            let busy = Busy {
                operation: Some(operation),
                journal: PodJournal::default(),
                turn: SaveTurn::default(),
                abort: trireme_task::spawn(async {}).abort_handle(),
                kill_at: None,
            };
            state.busy.insert(scope, busy);
            assert_eq!(state.is_ready_to_plan(1), is_planned);
            assert!(!state.may_begin(&Scope::Pod) && !state.may_begin(&Scope::Container("web".to_owned())));
        }
    }

    #[test]
    fn a_pod_rests_after_a_slow_decision() {
        let at = |millis: u64| Tick::default().plus(Duration::from_millis(millis));
        let mut state = PodState::new(PodIdentity::default());
        state.note_decision(at(0), at(1));
        assert!(state.is_ready_to_plan(1));
        for (ended, rested) in [(100, 500), (60_000, 65_000)] {
            state.note_decision(at(0), at(ended));
            state.wake_if_due(at(rested - 1));
            assert!(!state.is_ready_to_plan(1));
            state.wake_if_due(at(rested));
            assert!(state.is_ready_to_plan(1));
        }
    }

    #[test]
    fn a_removed_image_is_pulled_again() {
        let run = Operation::RunContainer {
            sandbox_id: String::new(),
            sandbox: Box::default(),
            container: Box::default(),
        };
        let mut state = PodState::default();
        state.observed.images.insert(String::new(), ImageObservation::Present);
        let failure = OrderFailure {
            reason: IMAGE_INSPECT_ERROR,
            message: String::new(),
        };
        state.failed(Some(&run), failure, Tick::default());
        assert!(state.observed.images.is_empty());
    }

    #[test]
    fn a_status_from_a_backup_is_corrected() {
        type Change = fn(&mut PodStatus);
        let reported = PodStatus {
            pod_ip: "10.128.1.5".to_owned(),
            container_statuses: vec![ContainerStatus::default()],
            ..PodStatus::default()
        };
        let changes: [(Change, bool); 3] = [
            (|status| status.nominated_node_name = "n2".to_owned(), false),
            (|status| status.pod_ip = "10.128.1.10".to_owned(), true),
            (|status| status.container_statuses[0].restart_count = 1, true),
        ];
        for (change, is_corrected) in changes {
            let mut state = PodState {
                reported: Some((reported.clone(), false)),
                ..PodState::default()
            };
            let mut stored = Pod::default();
            change(stored.status.insert(reported.clone()));
            state.compare_report(&stored);
            assert_eq!((state.reported.is_none(), state.is_dirty), (is_corrected, is_corrected));
        }
    }

    #[test]
    fn the_pods_of_a_deleted_node_end_without_assignments() {
        let ending = |grace_seconds| Goal::End { grace_seconds };
        let deleted = |seconds: i64| {
            let meta =
                serde_json::json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": seconds});
            let object = trireme_proto::json::decode_value::<Pod>(&serde_json::json!({"metadata": meta}));
            let mut state = PodState::default();
            state.take_object(object.unwrap().value);
            state.is_assigned = true;
            state
        };
        let (short, told) = (limits::DELETED_NODE_GRACE_SECONDS, limits::DELETED_NODE_TOLD_SECONDS);
        assert_eq!(PodState::default().goal(false), Goal::Run);
        for (mut state, expected) in [
            (PodState::default(), short),
            (deleted(told), told),
            (deleted(30), short),
        ] {
            state.lose_node();
            assert_eq!(state.goal(false), ending(expected));
        }
        let mut of_manifest = PodState::default();
        of_manifest.observed.journal.is_static = true;
        assert!(!of_manifest.lose_node());
    }
}
