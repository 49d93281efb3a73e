//! Event loop of the agent. Starts only a few operations per pod at a time.
//!
//! After each event it does the same: list the runtime if due, decide on changed pods, run due probes, publish the
//! running containers. The loop never waits for the runtime or the cluster; tasks do the work and report back as
//! events.

mod admitting;
mod deciding;
mod ending;
mod exits;
mod holding;
mod listing;
mod logging;
mod network;
mod plugins;
mod pressure;
mod probing;
mod resizing;
mod slots;
mod static_pods;
mod streaming;
mod tidying;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub(in crate::agent) use ending::EndPolicy;
use ending::Ending;
use holding::RestoreHold;
use listing::RuntimeReadiness;
use pressure::{Relief, Survey};
use slots::StreamSlots;
use static_pods::Static;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_client::Switcher;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Now, Tick};
use trireme_node_client::connection::Cluster;
use trireme_pod::journal::{EndedByNode, PodJournal};
use trireme_pod::pressure::{Condition, PressurePolicy};
use trireme_pod::probe::{ProbeKind, ProbeState};
use trireme_pod::{Operation, Scope};
use trireme_proto::api::core::v1::{Container, Node, Pod};
use trireme_proto::api::storage::v1::CsiNode;
use trireme_proto::v1::StatefulPods;
use trireme_runtime::{Inventory, RuntimeError};
use trireme_stats::Measurement;
use trireme_stats::disk::PodFiles;
use trireme_stats::measurer::Measurer;
use trireme_stats::monitor::Monitor;

use super::images::keep_listed;
use super::logind::ShutdownLock;
use super::pods::PodState;
use super::world::World;
use crate::documents::Documents;
use crate::operations::{OperationContext, OrderOutcome, UNEXPECTED_ADMISSION_ERROR};
use crate::prober::{Pass, Problem};
use crate::session::reporter::Reporter;
use crate::session::{self, Health, NodeReports, RunningContainers, SessionEvent};
use crate::static_pods::{Manifests, is_mirror, of_cluster};

/// Capacity of the event queue.
const EVENT_QUEUE: usize = 1024;
/// Period of the runtime's readiness check.
const READINESS_PERIOD: Duration = Duration::from_secs(5);
/// Period of the check for large log files.
const LOG_ROTATION_PERIOD: Duration = Duration::from_secs(10);

/// Events from the driver's tasks.
#[derive(Debug)]
enum Event {
    /// An operation ended.
    Done {
        uid: String,
        scope: Scope,
        /// Number of the operation's turn.
        turn: u64,
        outcome: OrderOutcome,
    },
    /// The runtime was listed.
    Listed {
        number: u64,
        /// Outcome of the readiness check, if there was one.
        readiness: Option<Result<(), RuntimeError>>,
        outcome: Result<Inventory, RuntimeError>,
    },
    /// The first process of a container has ended.
    Exited,
    /// The node's resources were measured.
    Measured(Survey),
    /// Plugins, their volumes or their devices have changed.
    PluginsChanged,
    /// Everything without use was removed from the disk.
    Collected,
    /// The manifests of static pods have changed.
    Manifests(Manifests),
    /// A mirror pod was changed, or could not be.
    MirrorChanged((String, String)),
    /// The machine's shutdown waits for the agent.
    Locked(ShutdownLock),
    /// The machine is being switched off.
    MachineEnds,
    /// The machine's shutdown was cancelled.
    MachineStays,
    /// A probe ended.
    Probed {
        uid: String,
        container_id: String,
        name: String,
        kind: ProbeKind,
        /// The error says why the probe did not pass.
        outcome: Result<Pass, Problem>,
    },
}

/// State of the event loop.
pub(in crate::agent) struct Driver {
    cluster: Cluster,
    context: OperationContext,
    world: World,
    /// By uid.
    pods: BTreeMap<String, PodState>,
    session_events: mpsc::Receiver<SessionEvent>,
    events: mpsc::Receiver<Event>,
    own_events: mpsc::Sender<Event>,
    session: JoinSet<()>,
    documents: Documents,
    tasks: JoinSet<()>,
    log_slots: StreamSlots,
    stream_slots: StreamSlots,
    health: watch::Sender<Health>,
    running: watch::Sender<RunningContainers>,
    reporter: Reporter,
    /// Number of the latest list that was started, and of the latest that was processed.
    list_begun: u64,
    list_taken: u64,
    is_listing: bool,
    list_at: Instant,
    exit_watches: exits::ExitWatches,
    readiness_at: Instant,
    readiness: RuntimeReadiness,
    rotation_at: Instant,
    /// Locked while rotated logs are compressed.
    compression: Arc<tokio::sync::Mutex<()>>,
    /// Time of the next measurement of the node's resources, and whether one is running.
    measure_at: Instant,
    is_measuring: bool,
    relief: Relief,
    ending: Ending,
    /// Use of memory and processors by the containers.
    measurements: watch::Receiver<Measurement>,
    /// Places of the pods' files.
    pod_files: watch::Sender<Arc<Vec<PodFiles>>>,
    /// The node as the cluster should know it.
    node: watch::Sender<Node>,
    /// Its storage drivers.
    drivers: watch::Sender<Option<CsiNode>>,
    /// Devices or volumes may have changed since the node was described.
    is_node_stale: bool,
    /// Time at which volumes are mounted again whose drivers want that.
    republish_at: Instant,
    /// Resources that the node lacks.
    conditions: BTreeSet<Condition>,
    /// Time of the next search for leftovers of unknown pods.
    tidy_at: Instant,
    /// The agent has taken over its pods and has said so.
    is_in_service: bool,
    /// Pods may have changed since they were published to the network.
    are_local_pods_stale: bool,
    /// Ids of the sandboxes with an address outside the node's ranges.
    stranded: watch::Receiver<BTreeSet<String>>,
    /// Removals of deleted volumes that have started, by name.
    volume_removals: BTreeMap<String, AbortHandle>,
    /// Set while stateful pods do not start, because the cluster was restored.
    restore_hold: Option<RestoreHold>,
    stateful_pods: watch::Sender<Option<StatefulPods>>,
    static_pods: Static,
}

impl Driver {
    /// Starts the session and loads the journals of earlier agents.
    pub(in crate::agent) fn start(
        cluster: Cluster,
        node: Node,
        context: OperationContext,
        (journals, pressure, end): (BTreeMap<String, PodJournal>, PressurePolicy, EndPolicy),
    ) -> Self {
        let (session_sender, session_events) = mpsc::channel(EVENT_QUEUE);
        let (own_events, events) = mpsc::channel(EVENT_QUEUE);
        // The runtime has just answered. The first heartbeat can precede the first list, and must not take the node out of service.
        let (health, health_receiver) = watch::channel(Health {
            ready: true,
            message: String::new(),
        });
        let (usage, usage_receiver) = watch::channel(None);
        let (measurements, measurements_receiver) = watch::channel(Measurement::default());
        let (node, node_receiver) = watch::channel(node);
        let (drivers, drivers_receiver) = watch::channel(None);
        let (running, _) = watch::channel(RunningContainers::default());
        let reporter = Reporter::default();
        let told = (&reporter, &context.events, &context.network);
        let (own_node, own_health) = (node_receiver.clone(), health_receiver.clone());
        let stateful_pods = watch::Sender::new(None);
        let reports = NodeReports {
            node: node_receiver,
            drivers: drivers_receiver,
            health: health_receiver,
            usage: usage_receiver,
            stateful_pods: stateful_pods.subscribe(),
        };
        let (pod_files, files) = watch::channel(Arc::default());
        let monitor = Monitor {
            node: context.node.name.clone(),
            runtime: Arc::clone(&context.runtime),
            measurements: measurements_receiver.clone(),
            files,
            drivers: context.plugins.volumes.clone(),
            nodefs: context.layout.root().to_owned(),
            claims: Measurer::default(),
            disks: Measurer::default(),
            operations: context.counts.clone(),
        };
        let documents = Documents {
            node: own_node,
            health: own_health,
            monitor,
        };
        let mut session = session::start(&cluster, reports, told, &session_sender);
        session.spawn(trireme_task::boxed(context.plugins.clone().run()));
        session.spawn(trireme_task::boxed(
            context.sub_paths.clone().run(context.layout.pods()),
        ));
        session.spawn(trireme_task::boxed(trireme_stats::run(
            Arc::clone(&context.runtime),
            (usage, measurements),
        )));
        session.spawn(trireme_task::boxed(keep_listed(
            Arc::clone(&context.runtime),
            node.clone(),
        )));
        let now = Instant::now();
        let mut driver = Self {
            cluster,
            context,
            world: World::default(),
            pods: BTreeMap::new(),
            session_events,
            events,
            own_events,
            session,
            documents,
            tasks: JoinSet::new(),
            log_slots: StreamSlots::new(limits::LOG_STREAMS_MAX),
            stream_slots: StreamSlots::new(limits::STREAMS_MAX),
            health,
            running,
            reporter,
            list_begun: 0,
            list_taken: 0,
            is_listing: false,
            list_at: now,
            exit_watches: BTreeMap::new(),
            readiness_at: now,
            readiness: RuntimeReadiness::default(),
            rotation_at: now + LOG_ROTATION_PERIOD,
            compression: Arc::default(),
            measure_at: now,
            is_measuring: false,
            relief: Relief::new(pressure),
            ending: Ending::new(end),
            measurements: measurements_receiver,
            pod_files,
            node,
            drivers,
            is_node_stale: true,
            republish_at: now + limits::REPUBLISH_PERIOD,
            conditions: BTreeSet::new(),
            tidy_at: now,
            is_in_service: false,
            are_local_pods_stale: false,
            stranded: watch::Sender::default().subscribe(),
            volume_removals: BTreeMap::new(),
            restore_hold: None,
            stateful_pods,
            static_pods: Static::default(),
        };
        for (uid, journal) in journals {
            let state = driver
                .pods
                .entry(uid)
                .or_insert_with(|| PodState::new(journal.identity.clone()));
            // A static pod that has ended with the machine starts again with it.
            state.is_retiring = journal.is_static && journal.ended_by_node.is_some();
            state.saved_journal = Some(journal.clone());
            state.observed.journal = journal;
        }
        driver
    }

    /// Runs until `shutdown` is cancelled, another program takes over or `moved` gives the node's new address. Then it aborts
    /// running operations, and returns that address.
    pub(in crate::agent) async fn run(
        mut self,
        shutdown: CancellationToken,
        switcher: &Switcher,
        moved: impl Future<Output = IpAddr>,
    ) -> Option<IpAddr> {
        tokio::pin!(moved);
        let mut new_address = None;
        self.watch_machine();
        self.watch_plugins();
        loop {
            self.list_if_due();
            self.rotate_logs_if_due();
            self.measure_if_due();
            self.start_static_pods();
            self.mirror_static_pods();
            // Pods are known to the network before their containers start.
            self.publish_local_pods_if_due();
            self.describe_node_if_due();
            self.free_devices();
            self.advance_restore_hold();
            self.decide_all();
            self.remove_volumes();
            self.remove_leftovers_if_due();
            self.probe_all();
            self.mark_service_if_due();
            if self.advance_end() {
                break;
            }
            let wake_at = self.next_wake();
            // No branch comes first: the events of a busy pod must not keep new assignments waiting.
            tokio::select! {
                () = shutdown.cancelled(), if !self.ending.is_signalled() => if self.on_signal() {
                    break;
                },
                // Unlike a signal, this never ends the pods.
                () = switcher.leaving() => break,
                // A restart must not interrupt the end of the pods.
                address = &mut moved, if !self.ending.has_begun() => {
                    new_address = Some(address);
                    break;
                }
                Some(event) = self.events.recv() => self.on_events(event),
                Some(event) = self.session_events.recv() => self.on_session_event(event),
                // Remove finished tasks from the set.
                Some(_) = self.tasks.join_next() => {}
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
        self.context.permits.drain().await;
        // An aborted task runs until its next await. Wait for it, because it works on files that the next agent will
        // use.
        self.session.shutdown().await;
        self.tasks.shutdown().await;
        new_address
    }

    /// Handles an event and those that wait behind it. With a round for each, they would wait long if rounds are slow.
    fn on_events(&mut self, first: Event) {
        self.on_event(first);
        for _ in 0..self.events.len() {
            if let Ok(event) = self.events.try_recv() {
                self.on_event(event);
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Done {
                uid,
                scope,
                turn,
                outcome,
            } => {
                let refusal = outcome.result.as_ref().err();
                let refusal = refusal.filter(|failure| failure.reason == UNEXPECTED_ADMISSION_ERROR);
                let refusal = refusal.map(|failure| failure.message.clone());
                if let Some(state) = self.pods.get_mut(&uid)
                    && state.busy.get(&scope).is_some_and(|busy| busy.turn.number() == turn)
                    && let Some(busy) = state.busy.remove(&scope)
                {
                    // Lists started earlier may not show the result.
                    if busy.operation.as_ref().is_some_and(Operation::changes_inventory) {
                        self.list_at = Instant::now();
                        state.stale_until = self.list_begun;
                    }
                    state.finish(&busy, outcome, Now::read().tick);
                    if let Some(message) = refusal {
                        self.end_by_node(&uid, EndedByNode::refused(UNEXPECTED_ADMISSION_ERROR, message));
                    }
                }
            }
            Event::Listed {
                number,
                readiness,
                outcome,
            } => self.on_listed(number, readiness, outcome),
            Event::Exited => self.list_at = Instant::now(),
            Event::Measured(survey) => self.on_measured(&survey),
            Event::PluginsChanged => self.on_plugins_changed(),
            Event::Collected => self.on_collected(),
            Event::Manifests(found) => self.take_manifests(found),
            Event::MirrorChanged(name) => self.on_mirror_changed(&name),
            Event::Locked(lock) => self.hold_machine(lock),
            Event::MachineEnds => self.begin_end(),
            Event::MachineStays => self.cancel_end(),
            Event::Probed {
                uid,
                container_id,
                name,
                kind,
                outcome,
            } => {
                self.on_probed(&uid, &container_id, &name, kind, &outcome);
            }
        }
    }

    fn on_session_event(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Assignments(mut change) => {
                self.are_local_pods_stale = true;
                self.is_node_stale = true;
                self.static_pods.is_stale = true;
                if change.complete {
                    self.follow_restore(&change);
                }
                let refused = std::mem::take(&mut change.refused_pods);
                let touched = self.world.apply(change);
                for uid in &touched.pods {
                    self.take_object(uid);
                }
                for uid in &refused {
                    self.end_for_size(uid);
                }
                for state in self.pods.values_mut() {
                    if touched.namespaces.contains(&state.identity.namespace) {
                        state.refresh_volumes();
                    }
                }
                if self.world.is_complete {
                    self.pods
                        .values_mut()
                        .filter(|state| !state.is_assigned)
                        .for_each(|state| state.is_dirty = true);
                }
            }
            SessionEvent::FetchLogs { server, command } => self.send_log(server, command),
            SessionEvent::OpenStream { server, request } => self.open_stream(server, request),
            SessionEvent::NodeDeleted => {
                for uid in self.pods.keys().cloned().collect::<Vec<_>>() {
                    if self.pods.get_mut(&uid).is_some_and(PodState::lose_node) {
                        self.hasten_end(&uid);
                    }
                }
            }
            SessionEvent::Gone { uid } => {
                // Only the assignments decide whether the pod is still wanted.
                if let Some(state) = self.pods.get_mut(&uid) {
                    state.is_dirty = true;
                }
            }
        }
    }

    /// Updates one pod's state from the assignments.
    fn take_object(&mut self, uid: &str) {
        if self.world.pods.get(uid).is_some_and(|pod| is_mirror(pod)) {
            return;
        }
        let Some(pod) = self.world.pods.get(uid) else {
            if let Some(state) = self.pods.get_mut(uid) {
                state.is_assigned = false;
                state.is_dirty = true;
            }
            self.hasten_end(uid);
            return;
        };
        let identity = identity_of(pod);
        let state = self
            .pods
            .entry(uid.to_owned())
            .or_insert_with(|| PodState::new(identity.clone()));
        if state.observed.last_status.is_none() {
            state.observed.last_status = pod.status.clone();
        }
        state.identity = identity;
        state.compare_report(pod);
        state.take_object(of_cluster(pod));
        state.is_assigned = true;
        state.is_dirty = true;
        self.hasten_end(uid);
    }

    /// Aborts operations that would delay the end of a pod. Returns true if there were any. The next decision stops the pod.
    fn hasten_end(&mut self, uid: &str) -> bool {
        let Some(state) = self.pods.get_mut(uid) else {
            return false;
        };
        let has_aborted = state.abort_before_end(self.world.is_complete, Now::read().tick);
        if has_aborted {
            // The journal may not have been saved, so save it again.
            state.saved_journal = None;
            state.stale_until = self.list_begun;
            state.is_dirty = true;
            self.list_at = Instant::now();
        }
        has_aborted
    }

    /// Writes the mark for [`is_in_service`](super::is_in_service) once the agent runs containers, has the complete
    /// assignments, and has reported every pod.
    fn mark_service_if_due(&mut self) {
        let all_told = || {
            let told = |state: &&PodState| state.is_assigned && !state.observed.journal.is_static;
            let mut wanted = self.pods.values().filter(told);
            wanted.all(|state| state.reported.is_some()) && self.reporter.is_idle()
        };
        let is_ready = self.list_taken > 0 && self.health.borrow().ready;
        if self.is_in_service || !self.world.is_complete || !is_ready || !all_told() {
            return;
        }
        match super::mark_service(&self.context.layout) {
            Ok(()) => self.is_in_service = true,
            // Tried again after the next list.
            Err(error) => tracing::warn!(%error, "cannot write the mark of being in service"),
        }
    }

    fn next_wake(&self) -> Instant {
        let now = Now::read();
        let wakes = self
            .pods
            .values()
            .flat_map(|state| state.wake_at.into_iter().chain(state.rests_until));
        let probes = self.pods.values().flat_map(|state| {
            let next = |(id, started_at, container): (String, Tick, Arc<Container>)| {
                let probes = state.probes.get(&id).copied().unwrap_or_else(ProbeState::default);
                let due = probes.due(&container, started_at, state.is_ending());
                due.filter(|(_, kind)| !state.probing.contains(&(id.clone(), *kind)))
                    .map(|(at, _)| at)
                    .min()
            };
            state
                .probed_containers(now)
                .into_iter()
                .filter_map(next)
                .collect::<Vec<_>>()
        });
        let first = wakes.chain(probes).min();
        let by_pods = first.map(|at| Instant::now() + at.since(now.tick));
        let by_list = if self.is_listing { None } else { Some(self.list_at) };
        let by_measure = if self.is_measuring { None } else { Some(self.measure_at) };
        [by_pods, by_list, by_measure, Some(self.rotation_at)]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(self.rotation_at)
    }
}

pub(in crate::agent) fn identity_of(pod: &Pod) -> PodIdentity {
    let meta = pod.metadata.as_ref();
    PodIdentity {
        namespace: meta.map(|meta| meta.namespace.clone()).unwrap_or_default(),
        name: meta.map(|meta| meta.name.clone()).unwrap_or_default(),
        uid: meta.map(|meta| meta.uid.clone()).unwrap_or_default(),
    }
}
