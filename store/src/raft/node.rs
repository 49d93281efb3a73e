//! One replica: consensus, log, state, connections, and their background tasks.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use openraft::Raft;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use trireme_engine::blocking;
use trireme_engine::engine::{Engine, EngineOptions};
use trireme_engine::watch::Hub;
use trireme_kv::metrics::{ProcessMetrics, Registry};
use trireme_kv::retention::Retention;
use trireme_kv::space::{DiskSpace, FullDiskSimulation};
use trireme_kv::{Freshness, KvError, limits};

use super::batch::{self, Batcher, Proposal};
use super::config::StoreConfig;
use super::election::{self, Election};
use super::heartbeat::{self, Heartbeats};
use super::identity::{Identity, IdentityError};
use super::integrity_monitor::{self, IntegrityMonitor};
use super::log::{LogOpenError, LogStore};
use super::maintenance::{MaintenanceTask, reclaim_space};
use super::metrics::{ProposalMetrics, ReadMetrics, ReplicaMetrics, SnapshotMetrics};
use super::network::NetworkFactory;
use super::outgoing::OutgoingSnapshots;
use super::pool::{PeerConnector, PeerPool};
use super::progress::ProgressClock;
use super::read_index::{ReadIndexer, ReadWaiter};
use super::renewals::RenewingLeases;
use super::retention::HistoryClock;
use super::route::Routes;
use super::sessions::{ClientSession, LeaderSessions};
use super::snapshot_slot::SnapshotSlot;
use super::state_machine::StateMachine;
use super::types::{LogId, MemberNode, TypeConfig};
use super::view::{ClusterView, Observer, Views};
use super::{announce, contact, lease, membership, progress, snapshot, verify};
use crate::integrity::Samples;
use crate::quarantine::{self, Gate};

/// Error while opening a store.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory belongs to another server.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogOpenError),
    /// The state cannot be opened.
    #[error("cannot open the state in {path}")]
    State {
        /// Directory.
        path: String,
        /// Cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The configured sizes are inconsistent.
    #[error("the configured sizes are inconsistent")]
    Config(#[source] Box<openraft::ConfigError>),
    /// A thread or directory could not be created.
    #[error("cannot {doing}")]
    Io {
        /// Operation that failed.
        doing: &'static str,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
    /// The server is quarantined and must not vote or serve. Host
    /// [`quarantined_peer_service`](crate::quarantined_peer_service) instead.
    #[error("this server is quarantined: {cause}")]
    Quarantined {
        /// Cause.
        cause: String,
    },
    /// Consensus did not start.
    #[error("consensus did not start: {0}")]
    Start(String),
}

pub(super) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// Running replica. All its tasks run on the consensus runtime.
pub struct Node {
    pub config: StoreConfig,
    pub(crate) raft: RaftHandle,
    pub(crate) log: LogStore,
    pub engine: Arc<Engine>,
    pub hub: Arc<Hub>,
    pub(crate) pool: Arc<PeerPool>,
    pub views: Views,
    pub(crate) applied: watch::Receiver<Option<LogId>>,
    /// Queues of the batcher, by priority level.
    pub(crate) batches: [mpsc::Sender<Proposal>; 3],
    pub(crate) reads: mpsc::UnboundedSender<ReadWaiter>,
    pub(crate) renewing: Arc<RenewingLeases>,
    /// Permits for commands in flight, by priority level. Each permit stands for [`limits::PROPOSAL_MIN_BYTES`].
    pub(crate) proposals: [Semaphore; 3],
    pub(crate) heartbeats: Arc<Heartbeats>,
    pub(super) election: Mutex<Election>,
    /// Batches that this server forwards.
    pub(super) session: ClientSession,
    /// Batches that were forwarded to this server.
    pub(super) sessions: LeaderSessions,
    /// Routes to the leader.
    pub(crate) routes: Routes,
    /// `None` unless this replica is up to date.
    pub contact: watch::Sender<Option<Freshness>>,
    /// Only one membership change runs at a time.
    pub(crate) membership_change: tokio::sync::Mutex<()>,
    /// Only one snapshot is received at a time.
    pub(crate) snapshot_slot: SnapshotSlot,
    /// Snapshots being sent.
    pub(crate) outgoing: Weak<OutgoingSnapshots>,
    /// Quarantine state.
    pub(crate) gate: Arc<Gate>,
    /// Recorded state hashes.
    pub(crate) samples: Arc<Mutex<Samples>>,
    /// Free disk space.
    pub space: watch::Sender<DiskSpace>,
    /// Free space of the server that has the least. Only the leader measures it.
    pub(crate) fullest_disk: watch::Sender<DiskSpace>,
    pub(crate) full_disk: Arc<FullDiskSimulation>,
    /// Age of the history.
    pub history: Mutex<HistoryClock>,
    /// Retention that replaces the configured one.
    pub(crate) retention: Mutex<Option<Retention>>,
    /// Index up to which the log is in the segments of backups; `u64::MAX` if this server writes none.
    pub(crate) archived_index: AtomicU64,
    /// Time of the last progress.
    pub(crate) progress: ProgressClock,
    pub(crate) proposal_metrics: Arc<ProposalMetrics>,
    pub(crate) read_metrics: Arc<ReadMetrics>,
    pub(crate) snapshot_metrics: Arc<SnapshotMetrics>,
    /// Metrics of this replica.
    pub metrics: Registry,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// Log and state, opened before consensus starts.
struct Disk {
    log: LogStore,
    engine: Arc<Engine>,
    /// True if the disk can become full.
    is_finite: bool,
}

/// Checks that the directory belongs to this server and is not quarantined.
fn claim(config: &StoreConfig) -> Result<(), OpenError> {
    Identity::new(&config.cluster_id, config.server_id).claim(&config.data_dir, &config.log_dir())?;
    let marked = quarantine::read(&config.data_dir).map_err(|source| OpenError::Io {
        doing: "read the quarantine mark",
        source,
    })?;
    match marked {
        Some(cause) => Err(OpenError::Quarantined { cause }),
        None => Ok(()),
    }
}

fn open_disk(config: &StoreConfig) -> Result<Disk, OpenError> {
    claim(config)?;
    let log = LogStore::open(&config.log_dir(), config.sizes.log_tail_cache_bytes)?.with_faults(config.faults());
    // The open log holds the lock of the directory. Only now no other process uses it.
    prepare_snapshots(config)?;
    let state_dir = config.state_dir();
    let engine = Engine::open(&state_dir, EngineOptions::default()).map_err(|error| OpenError::State {
        path: state_dir.display().to_string(),
        source: error.into(),
    })?;
    Ok(Disk {
        log,
        engine: Arc::new(engine.with_faults(config.faults())),
        is_finite: true,
    })
}

fn raft_config(config: &StoreConfig) -> Result<openraft::Config, OpenError> {
    config.raft_config().map_err(|error| OpenError::Config(Box::new(error)))
}

fn prepare_snapshots(config: &StoreConfig) -> Result<(), OpenError> {
    snapshot::prepare(&config.snapshots_dir()).map_err(|source| OpenError::Io {
        doing: "prepare the directory of received snapshots",
        source,
    })
}

/// Log and state are on the simulated machine. Files that are written once and synced are in the real directory.
fn open_simulated(config: &StoreConfig, machine: &crate::sim::Machine) -> Result<Disk, OpenError> {
    claim(config)?;
    prepare_snapshots(config)?;
    let engine = Engine::open_simulated(machine.state()).map_err(|error| OpenError::State {
        path: "the simulated machine".into(),
        source: error.into(),
    })?;
    let log = machine.open_log(config.sizes.log_tail_cache_bytes)?;
    Ok(Disk {
        log: log.with_faults(config.faults()),
        engine: Arc::new(engine.with_faults(config.faults())),
        is_finite: false,
    })
}

impl Node {
    /// Opens and starts the replica. Must run on the consensus runtime.
    pub async fn start(config: StoreConfig, connector: Arc<dyn PeerConnector>) -> Result<Arc<Self>, OpenError> {
        let raft_config = raft_config(&config)?;
        let for_disk = config.clone();
        let opened = blocking::run(move || open_disk(&for_disk))
            .await
            .map_err(|error| OpenError::Start(error.to_string()))?;
        let disk = opened.map_err(|error| quarantine_if_damaged(&config, error))?;
        Self::start_on(disk, raft_config, config, connector).await
    }

    /// Starts the replica on a simulated machine and the current runtime.
    pub(crate) async fn start_simulated(
        machine: &crate::sim::Machine,
        config: StoreConfig,
        connector: Arc<dyn PeerConnector>,
    ) -> Result<Arc<Self>, OpenError> {
        let raft_config = raft_config(&config)?;
        let disk = open_simulated(&config, machine).map_err(|error| quarantine_if_damaged(&config, error))?;
        Self::start_on(disk, raft_config, config, connector).await
    }

    async fn start_on(
        disk: Disk,
        raft_config: openraft::Config,
        config: StoreConfig,
        connector: Arc<dyn PeerConnector>,
    ) -> Result<Arc<Self>, OpenError> {
        let Disk {
            mut log,
            engine,
            is_finite,
        } = disk;
        verify::agree(&mut log, engine.applied_position().as_ref())
            .await
            .map_err(|cause| quarantined(&config, cause))?;
        let gate = Arc::new(Gate::new(config.data_dir.clone()));
        let samples: Arc<Mutex<Samples>> = Arc::default();
        let hub = Hub::new(engine.clone());
        let pool = Arc::new(PeerPool::new(connector));
        let snapshot_metrics: Arc<SnapshotMetrics> = Arc::default();
        let renewing: Arc<RenewingLeases> = Arc::default();
        let heartbeats = Arc::new(Heartbeats::new(log.clone()));
        let factory = NetworkFactory {
            heartbeats: heartbeats.clone(),
            own_id: config.server_id,
            pool: pool.clone(),
            snapshot_metrics: snapshot_metrics.clone(),
            faults: config.faults(),
            renewing: renewing.clone(),
        };
        let (machine, applied) =
            StateMachine::new(engine.clone(), hub.clone(), samples.clone()).map_err(|source| OpenError::Io {
                doing: "read the position of the state",
                source,
            })?;
        let outgoing = machine.outgoing();
        let raft = RaftHandle::new(config.server_id, Arc::new(raft_config), factory, log.clone(), machine)
            .await
            .map_err(|error| OpenError::Start(error.to_string()))?;

        let (observer, views) = Observer::new(gate.clone(), raft.metrics(), applied.clone());
        let (batches, proposals) = batch::queues();
        let (reads, read_waiters) = mpsc::unbounded_channel();
        let node = Arc::new(Self {
            election: Mutex::new(Election::new(config.timings, log.vote())),
            heartbeats,
            session: ClientSession::new(),
            sessions: LeaderSessions::default(),
            config,
            raft,
            log,
            engine,
            hub,
            pool,
            views,
            applied,
            batches,
            reads,
            renewing,
            proposals: limits::PROPOSALS_IN_FLIGHT_BYTES_BY_LEVEL
                .map(|bytes| Semaphore::new(bytes / limits::PROPOSAL_MIN_BYTES)),
            routes: Routes::default(),
            contact: watch::Sender::new(None),
            membership_change: tokio::sync::Mutex::default(),
            snapshot_slot: SnapshotSlot::default(),
            outgoing,
            gate,
            samples,
            space: watch::Sender::default(),
            fullest_disk: watch::Sender::default(),
            full_disk: Arc::default(),
            history: Mutex::default(),
            retention: Mutex::default(),
            archived_index: AtomicU64::new(u64::MAX),
            progress: ProgressClock::default(),
            proposal_metrics: Arc::default(),
            read_metrics: Arc::default(),
            snapshot_metrics,
            metrics: Registry::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        node.register_metrics();
        node.spawn(observer.run(node.stop.clone()));
        node.spawn(heartbeat::run(node.clone(), node.stop.clone()));
        node.spawn(heartbeat::warn_of_latency(node.clone(), node.stop.clone()));
        node.spawn(election::run(node.clone()));
        node.spawn(Batcher::new(node.clone(), proposals).run(node.stop.clone()));
        node.spawn(ReadIndexer::new(node.clone(), read_waiters).run(node.stop.clone()));
        node.spawn(MaintenanceTask::new(node.clone()).run(node.stop.clone()));
        node.spawn(lease::run(node.clone(), node.stop.clone()));
        node.spawn(IntegrityMonitor::new(node.clone()).run(node.stop.clone()));
        if is_finite {
            node.spawn(integrity_monitor::watch_space(node.clone(), node.stop.clone()));
            node.spawn(reclaim_space(node.clone(), node.stop.clone()));
        }
        node.spawn(leave_when_quarantined(node.clone(), node.stop.clone()));
        node.spawn(membership::finish_changes(node.clone(), node.stop.clone()));
        node.spawn(progress::run(node.clone(), node.stop.clone()));
        node.spawn(contact::run(node.clone(), node.stop.clone()));
        node.spawn(announce::run(node.clone(), node.stop.clone()));
        node.spawn(announce::follow_members(node.clone(), node.stop.clone()));
        Ok(node)
    }

    /// Makes this server the only member of a new cluster. Returns false if it is a member already.
    pub(crate) async fn bootstrap(&self) -> Result<bool, OpenError> {
        let failed = |error: String| OpenError::Start(error);
        if self
            .raft
            .is_initialized()
            .await
            .map_err(|error| failed(error.to_string()))?
        {
            return Ok(false);
        }
        let members: BTreeMap<u64, MemberNode> = BTreeMap::from([(self.config.server_id, self.config.node.clone())]);
        self.raft
            .initialize(members)
            .await
            .map(|()| true)
            .map_err(|error| failed(error.to_string()))
    }

    fn register_metrics(self: &Arc<Self>) {
        self.metrics.register(Arc::new(ReplicaMetrics(Arc::downgrade(self))));
        self.metrics.register(self.proposal_metrics.clone());
        self.metrics.register(self.read_metrics.clone());
        self.metrics.register(self.hub.clone());
        self.metrics.register(self.snapshot_metrics.clone());
        self.metrics.register(Arc::new(ProcessMetrics));
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(trireme_task::boxed(task));
    }

    /// Current view of the cluster.
    pub(crate) fn view(&self) -> ClusterView {
        self.views.cluster.borrow().clone()
    }

    /// Id and peer address of the leader, if known.
    pub fn leader(&self) -> Option<(u64, String)> {
        let view = self.views.cluster.borrow();
        let member = view.member(view.leader?)?;
        Some((member.id, member.peer_address.clone()))
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.applied.borrow().map_or(0, |id| id.index)
    }

    /// Waits until this replica has applied the log up to `index`.
    pub(crate) async fn wait_applied_index(&self, index: u64, deadline: Instant) -> Result<(), WaitError> {
        if self.applied_index() >= index {
            return Ok(());
        }
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|id| id.is_some_and(|id| id.index >= index));
        tokio::select! {
            biased;
            reached = reached => reached.map(|_| ()).map_err(|_| WaitError::Stopped),
            () = self.stop.cancelled() => Err(WaitError::Stopped),
            () = tokio::time::sleep_until(deadline) => Err(WaitError::Deadline),
        }
    }

    /// Waits for a change of the cluster view, but no longer than `pause`.
    pub(crate) async fn pause(&self, pause: Duration) {
        let mut cluster = self.views.cluster.clone();
        cluster.mark_unchanged();
        tokio::select! {
            Ok(()) = cluster.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }

    /// Pauses a request that began at `start` and has found no leader. A leadership transfer takes milliseconds, so the
    /// first pauses are short.
    pub(crate) async fn pause_for_leader(&self, start: Instant) {
        let pause = Duration::from_millis(1) + start.elapsed() / 8;
        self.pause(pause.min(limits::LEADER_RETRY_PAUSE)).await;
    }

    /// Error for requests after consensus has ended, if it has.
    pub(crate) fn stopped(&self) -> Option<KvError> {
        self.views.cluster.borrow().stopped.clone().map(KvError::Stopped)
    }

    /// Stops tasks, consensus, state and log, in this order. A second call does nothing.
    pub(crate) async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        let stopping = async {
            self.tasks.wait().await;
            self.raft.shutdown().await
        };
        match tokio::time::timeout(limits::SHUTDOWN_DEADLINE, stopping).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "consensus ended with an error"),
            Err(_) => tracing::warn!("consensus did not stop in time"),
        }
        let engine = self.engine.clone();
        let flushed = blocking::run(move || {
            if let Err(error) = engine.flush() {
                // Nothing is lost, because the log has all entries.
                tracing::warn!(%error, "cannot flush the state at shutdown");
            }
        });
        if let Err(error) = flushed.await {
            tracing::warn!(%error, "the flush of the state at shutdown was cancelled");
        }
        self.log.end().await;
    }

    /// Token that stops all tasks of this replica.
    pub(crate) fn stop_token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Waits for `work`, but no longer than `deadline`, and only for a grace period after a change of leader, because
    /// then no response will come.
    pub(crate) async fn await_outcome<T>(&self, work: impl Future<Output = T>, deadline: Instant) -> Result<T, String> {
        let mut cluster = self.views.cluster.clone();
        let (term, leader) = {
            let view = cluster.borrow_and_update();
            (view.term, view.leader)
        };
        let leader_changed = async {
            let changed = |view: &ClusterView| view.stopped.is_some() || view.term != term || view.leader != leader;
            // An error means that the store is gone.
            let _ = cluster.wait_for(changed).await;
            tokio::time::sleep(self.timeout(limits::LEADER_CHANGE_GRACE)).await;
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = leader_changed => Err("the leader changed while the write was in progress".into()),
            () = tokio::time::sleep_until(deadline) => Err("no response in time".into()),
        }
    }
}

/// Quarantines the server if its data is damaged.
fn quarantine_if_damaged(config: &StoreConfig, error: OpenError) -> OpenError {
    let cause = match &error {
        OpenError::Log(LogOpenError::Quarantined { what, .. }) => format!("its log is damaged: {what}"),
        OpenError::State { .. } if quarantine::is_damage(&quarantine::error_chain(&error)) => {
            quarantine::error_chain(&error)
        }
        _ => return error,
    };
    quarantined(config, cause)
}

fn quarantined(config: &StoreConfig, cause: String) -> OpenError {
    tracing::error!(cause, "this server is quarantined and takes no part in the cluster");
    if let Err(error) = quarantine::mark(&config.data_dir, &cause) {
        // The next start finds the damage again.
        tracing::error!(%error, "cannot write the quarantine mark");
    }
    OpenError::Quarantined { cause }
}

/// Stops consensus and all watches once this server is quarantined.
async fn leave_when_quarantined(node: Arc<Node>, stop: CancellationToken) {
    tokio::select! {
        biased;
        () = stop.cancelled() => return,
        _ = node.gate.closed() => {}
    }
    node.hub.close();
    if let Err(error) = node.raft.shutdown().await {
        tracing::warn!(%error, "consensus ended with an error");
    }
}

/// Reason why a wait for an index ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitError {
    /// The deadline has passed.
    Deadline,
    /// The store stopped.
    Stopped,
}

/// Creates the consensus runtime. It has its own threads, so that no large request delays a heartbeat (D8).
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, OpenError> {
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads((processors / 2).clamp(1, limits::CONSENSUS_THREADS_MAX))
        .thread_name("raft-worker")
        .enable_all()
        .build()
        .map_err(|source| OpenError::Io {
            doing: "start the consensus threads",
            source,
        })
}

/// Runs `future` on the consensus runtime from anywhere.
pub(crate) async fn on<T: Send + 'static>(
    handle: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T, OpenError> {
    handle
        .spawn(trireme_task::boxed(future))
        .await
        .map_err(|error| OpenError::Start(error.to_string()))
}
