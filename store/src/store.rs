//! [`Store`]: handle to this server's replica. It implements [`Kv`] and [`Leases`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tonic::service::Routes;
use trireme_engine::engine::sliced::encode_nothing;
use trireme_engine::engine::{EngineError, StateUsage};
use trireme_kv::flow_control::{FlowControl, FlowControlUsage, PriorityLevel, Requester, seat_per_item};
use trireme_kv::metrics::Page;
use trireme_kv::space::{DiskSpace, FullDiskGuard};
use trireme_kv::{
    Consistency, Freshness, HashKv, KeyRange, Kv, KvError, Leadership, LeaseGranted, LeaseStatus, Leases, RangeRequest,
    RangeResponse, Revision, TopicFilter, Txn, TxnResponse, WatchRequest, Watcher, limits,
};
use trireme_mvcc::alarm::{Alarm, AlarmKind};
use trireme_mvcc::command::Command;
use trireme_mvcc::hash::StateHash;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::release;

use crate::backup::{self, Backup, BackupHeader, BackupMember, CommittedEntry};
use crate::raft::log::LogUsage;
use crate::raft::{
    self, Change, LeaseQuestion, LeaseTime, Member, MemberNode, MembershipError, Node, OpenError, PeerConnector,
    PinnedExport, Role, StoreConfig,
};
use crate::server;

/// This server's replica of the store.
///
/// Consensus runs on its own runtime, which the handle owns. Host [`peer_service`](Self::peer_service) on
/// [`consensus_runtime`](Self::consensus_runtime). All other methods work on any tokio runtime.
///
/// Call [`shutdown`](Self::shutdown) to stop the store. Dropping it is like killing the process and loses nothing. Do
/// not drop it on the consensus runtime, because it waits for the end of that runtime.
pub struct Store {
    node: Arc<Node>,
    handle: Handle,
    runtime: Mutex<Option<Runtime>>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("server_id", &self.node.config.server_id)
            .finish_non_exhaustive()
    }
}

/// Status of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreStatus {
    /// Raft id of this server.
    pub id: u64,
    /// Raft role.
    pub role: Role,
    /// Raft term.
    pub term: u64,
    /// Raft id of the leader, if known.
    pub leader_id: Option<u64>,
    /// Index of the first log entry that it still has.
    pub first_log_index: u64,
    /// Index of its last log entry.
    pub last_log_index: u64,
    /// Index of the last applied log entry.
    pub applied_index: u64,
    /// Current revision.
    pub applied_revision: Revision,
    /// Index that `state_hash` belongs to. `applied_index` may be higher.
    pub state_hash_index: u64,
    /// Hash over all entries up to `state_hash_index`, in hexadecimal. It is equal on all servers (I2).
    pub state_hash: String,
    /// Time since it last applied an entry or received a part of a snapshot.
    pub idle: Duration,
    /// Load of its priority levels.
    pub flow_control: FlowControlUsage,
    /// Describes its disk and its links to other servers, if an fsync or a round trip takes 100 ms or more.
    pub latency_warnings: Vec<String>,
}

impl Store {
    /// Opens the replica in `config.data_dir` and starts consensus. A member continues; a server that was added as a
    /// learner waits for the leader.
    ///
    /// # Errors
    /// [`OpenError`]: the directory belongs to another server, is damaged, or is in use.
    pub async fn open(config: StoreConfig, connector: Arc<dyn PeerConnector>) -> Result<Self, OpenError> {
        let runtime = raft::runtime()?;
        let handle = runtime.handle().clone();
        match raft::on(&handle, Node::start(config, connector))
            .await
            .and_then(|started| started)
        {
            Ok(node) => Ok(Self::of(node, handle, Some(runtime))),
            Err(error) => {
                end_threads(runtime).await;
                Err(error)
            }
        }
    }

    /// Creates a handle to `node`, which runs on `handle`. `runtime` is the runtime of `handle` if the store owns it.
    pub(crate) fn of(node: Arc<Node>, handle: Handle, runtime: Option<Runtime>) -> Self {
        Self {
            node,
            handle,
            runtime: Mutex::new(runtime),
        }
    }

    /// Opens the replica of the first server. A new one becomes a cluster of one, with the newest cluster version.
    pub async fn bootstrap_cluster(config: StoreConfig, connector: Arc<dyn PeerConnector>) -> Result<Self, OpenError> {
        let store = Self::open(config, connector).await?;
        let node = store.node.clone();
        let is_new = raft::on(&store.handle, async move { node.bootstrap().await })
            .await
            .and_then(|done| done)?;
        if is_new {
            let raised = store.raise_cluster_version(release::own().newest_cluster_version).await;
            raised.map_err(|error| OpenError::Start(error.to_string()))?;
        }
        Ok(store)
    }

    /// gRPC service for the other servers. Host it on [`consensus_runtime`](Self::consensus_runtime), and admit only
    /// servers of this cluster.
    pub fn peer_service(&self) -> Routes {
        server::routes(self.node.clone())
    }

    /// Returns this server's Raft node.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Runtime of consensus.
    pub fn consensus_runtime(&self) -> Handle {
        self.handle.clone()
    }

    /// Raft id of this server.
    pub fn server_id(&self) -> u64 {
        self.node.config.server_id
    }

    /// Status of this replica.
    pub fn status(&self) -> StoreStatus {
        let view = self.node.view();
        let (state_hash_index, hash) = self.node.engine.state_hash();
        StoreStatus {
            id: self.server_id(),
            role: view.role,
            term: view.term,
            leader_id: view.leader,
            first_log_index: self.node.log.first_index(),
            last_log_index: self.node.log.last_index(),
            applied_index: self.node.applied_index(),
            applied_revision: self.node.engine.revision(),
            state_hash_index,
            state_hash: hash.iter().map(|byte| format!("{byte:02x}")).collect(),
            idle: self.node.progress.idle(),
            flow_control: self.flow_control_usage(),
            latency_warnings: self.node.latency_warnings(),
        }
    }

    /// Disk usage of the state.
    ///
    /// # Errors
    /// [`KvError::Stopped`] if the storage failed.
    pub fn state_usage(&self) -> Result<StateUsage, KvError> {
        let found = self.node.engine.state_usage();
        found.map_err(|error| KvError::Stopped(error.to_string()))
    }

    /// Removes all compacted versions now, instead of step by step. It still pauses for other work.
    ///
    /// # Errors
    /// [`KvError::Stopped`] if the storage failed.
    pub async fn remove_compacted(&self) -> Result<(), KvError> {
        let failed = |error: EngineError| KvError::Stopped(error.to_string());
        while self.node.engine.remove_compacted().await.map_err(failed)? {}
        Ok(())
    }

    /// Load of the priority levels.
    pub fn flow_control_usage(&self) -> FlowControlUsage {
        self.node.engine.flow_control().usage()
    }

    /// Total cost of the log since the store was opened.
    pub fn log_usage(&self) -> LogUsage {
        self.node.log.counters().read()
    }

    /// Current metrics of this replica and of the process. Must be called within a tokio runtime.
    pub async fn metrics(&self) -> Page {
        let node = self.node.clone();
        let made = trireme_task::spawn_blocking(move || node.metrics.page()).await;
        // This fails only if the runtime ends.
        made.unwrap_or_default()
    }

    /// Members as this server knows them, ordered by id.
    pub fn members(&self) -> Vec<Member> {
        self.node.view().members.to_vec()
    }

    /// Receives the members, now and after each change.
    pub fn members_watch(&self) -> watch::Receiver<Arc<Vec<Member>>> {
        self.node.views.members.clone()
    }

    /// Current leader, if known.
    pub fn leader(&self) -> Option<Member> {
        let view = self.node.view();
        view.member(view.leader?).cloned()
    }

    /// Waits up to [`limits::LEADER_WAIT`] for a leader.
    ///
    /// # Errors
    /// [`KvError::Unavailable`], [`KvError::Stopped`].
    pub async fn wait_for_leader(&self) -> Result<Member, KvError> {
        let mut cluster = self.node.views.cluster.clone();
        let found = cluster
            .wait_for(|view| view.stopped.is_some() || view.leader.is_some_and(|leader| view.member(leader).is_some()));
        match tokio::time::timeout(self.node.timeout(limits::LEADER_WAIT), found).await {
            Ok(Ok(view)) => view
                .leader
                .and_then(|leader| view.member(leader).cloned())
                .ok_or_else(|| KvError::Stopped(view.stopped.clone().unwrap_or_default())),
            Ok(Err(_)) => Err(KvError::Stopped("the store has been shut down".into())),
            Err(_) => Err(KvError::Unavailable("no server has become the leader in time".into())),
        }
    }

    /// Waits until consensus has ended on this server, and returns the reason. Unless [`shutdown`](Self::shutdown) was
    /// called, the process should end with this reason and be restarted.
    pub async fn stopped(&self) -> String {
        let mut cluster = self.node.views.cluster.clone();
        match cluster.wait_for(|view| view.stopped.is_some()).await {
            Ok(view) => view.stopped.clone().unwrap_or_default(),
            Err(_) => "consensus has ended".into(),
        }
    }

    /// Changes the retention of the history, from the next compaction on.
    pub fn set_retention(&self, retention: trireme_kv::retention::Retention) {
        let held = self.node.retention.lock();
        *held.unwrap_or_else(PoisonError::into_inner) = Some(retention);
    }

    /// Returns true if this replica is up to date. False before it has heard from a leader, while it is cut off from
    /// the others, and after it was removed.
    pub fn is_current(&self) -> bool {
        self.node.contact.borrow().is_some()
    }

    /// Reason for the quarantine of this server, if it is quarantined. It then takes no part in the cluster, even after
    /// a restart: see [`quarantined_peer_service`](crate::quarantined_peer_service).
    pub fn quarantined(&self) -> Option<String> {
        self.node.gate.cause()
    }

    /// Cluster version, as far as this server knows. It only rises, and all servers support it. So it is safe to write whatever
    /// this version has introduced.
    pub fn cluster_version(&self) -> u32 {
        self.node.engine.cluster_version().number
    }

    /// Raises the cluster version, unless it is that high already. The caller must have checked that all servers support it.
    ///
    /// # Errors
    /// [`KvError::Invalid`] if this server does not support it; those of [`Kv::txn`].
    pub async fn raise_cluster_version(&self, to: u32) -> Result<(), KvError> {
        if to <= self.cluster_version() {
            return Ok(());
        }
        let supported = release::own().supports(to);
        supported.map_err(|error| KvError::Invalid(error.to_string()))?;
        match self.node.propose(Command::RaiseVersion { to }.encode()).await? {
            Outcome::Version(_) => Ok(()),
            _ => Err(unexpected_outcome()),
        }
    }

    /// Recent state hashes by log index. Servers have equal hashes at equal indexes (I2).
    pub fn state_hashes(&self) -> BTreeMap<u64, StateHash> {
        let mut hashes = self.node.samples.lock().unwrap_or_else(PoisonError::into_inner).all();
        hashes.extend([self.node.engine.state_hash()]);
        hashes
    }

    /// Active alarms, as far as this server knows.
    pub fn alarms(&self) -> Vec<Alarm> {
        self.node.engine.alarms()
    }

    /// Raises an alarm. Returns false if it was active already.
    pub async fn set_alarm(&self, alarm: Alarm) -> Result<bool, KvError> {
        self.node.raise_alarm(alarm).await
    }

    /// Clears an alarm. Returns whether it was active. If its cause persists, it is raised again.
    pub async fn clear_alarm(&self, kind: AlarmKind, member: u64) -> Result<bool, KvError> {
        self.node.clear_alarm(kind, member).await
    }

    /// Streams a backup of the current state of this replica. Writes continue. A replica that lags behind gives an
    /// older state; a linearizable [`Kv::range`] before the call prevents that.
    pub async fn backup(&self) -> Result<Backup, KvError> {
        if let Some(cause) = self.quarantined() {
            return Err(KvError::Stopped(format!("it is quarantined: {cause}")));
        }
        let failed = |error: String| KvError::Stopped(format!("cannot create the backup: {error}"));
        let engine = self.node.engine.clone();
        let estimated_bytes = engine.estimated_bytes();
        let export = raft::on(&self.handle, PinnedExport::start(engine))
            .await
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))?;
        let pieces = export.read_from(0).map_err(|error| failed(error.to_string()))?;
        let members = self.members().into_iter().map(|member| BackupMember {
            id: member.id,
            name: member.name,
        });
        let at = export.header();
        let index = at.position.as_ref().map_or(0, |position| position.index);
        let header = BackupHeader::new(&self.node.config.cluster_id, at.revision, index, members.collect());
        Ok(Backup {
            stream: seat_per_item(self.node.engine.flow_control(), backup::stream(&header, pieces)),
            header,
            estimated_bytes,
        })
    }

    /// Reads the first applied entries of `first..=last`, a few megabytes. Returns none if the log no longer has `first`.
    ///
    /// # Errors
    /// [`KvError::Stopped`] if the log cannot be read.
    pub async fn committed_entries(&self, first: u64, last: u64) -> Result<Vec<CommittedEntry>, KvError> {
        let read = self.node.committed_entries(first, last).await;
        read.map_err(|error| KvError::Stopped(format!("cannot read the log: {error}")))
    }

    /// Asks to keep the log behind `index` a little longer; `None` withdraws the request. The log's size stays bounded.
    pub fn keep_log_after(&self, index: Option<u64>) {
        let index = index.unwrap_or(u64::MAX);
        self.node.archived_index.store(index, Ordering::Relaxed);
    }

    /// Free space on this server's disk.
    pub fn space(&self) -> DiskSpace {
        *self.node.space.borrow()
    }

    /// Lets this server report a full disk until the result is dropped. The cluster raises its alarm as for a real one.
    pub fn simulate_full_disk(&self) -> FullDiskGuard {
        self.node.full_disk.begin()
    }

    /// Leadership of this server. It is `Some` once the server leads and has applied an entry of its own term, hence
    /// all acknowledged writes. Controllers run while it is `Some`, and pass it with their writes.
    pub fn leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.node.views.leadership.clone()
    }

    /// Allocates a server id that was never used before.
    pub async fn allocate_server_id(&self) -> Result<u64, MembershipError> {
        self.change(Change::AllocateId).await
    }

    /// Adds server `id`, which was allocated before, as a learner. Repeating the call is safe.
    ///
    /// # Errors
    /// [`MembershipError`]. A server that was removed is rejected for good.
    pub async fn add_learner(&self, id: u64, node: MemberNode) -> Result<(), MembershipError> {
        self.change(Change::AddLearner(id, node)).await.map(drop)
    }

    /// Updates the addresses of the member `id`.
    pub async fn update_member(&self, id: u64, node: MemberNode) -> Result<(), MembershipError> {
        self.change(Change::Update(id, node)).await.map(drop)
    }

    /// Waits until the learner `id` has caught up, then makes it a voter. Does nothing for a voter.
    pub async fn promote(&self, id: u64) -> Result<(), MembershipError> {
        self.change(Change::Promote(id)).await.map(drop)
    }

    /// Makes the learner `id` a voter if it has caught up. Does nothing for a voter.
    ///
    /// # Errors
    /// [`MembershipError::Refused`] if it has not caught up.
    pub async fn promote_ready(&self, id: u64) -> Result<(), MembershipError> {
        self.change(Change::PromoteReady(id)).await.map(drop)
    }

    /// Removes the member `id` for good. This id must not be used again.
    pub async fn remove(&self, id: u64) -> Result<(), MembershipError> {
        self.change(Change::Remove(id)).await.map(drop)
    }

    /// Transfers the leadership to the voter `to`.
    pub async fn transfer_leadership(&self, to: u64) -> Result<(), MembershipError> {
        self.change(Change::TransferLeadership(to)).await.map(drop)
    }

    /// Transfers the leadership to the voter with the longest log and waits for it, if this server leads. Call it before
    /// [`shutdown`](Self::shutdown), so that the others need no election. A failure is logged.
    pub async fn step_down(&self) {
        self.node.step_down().await;
    }

    /// Returns true if a majority of the voters has answered this server's heartbeats within two election timeouts. It
    /// depends on a clock, so safety must not depend on it.
    pub fn reaches_majority(&self) -> bool {
        self.node.reaches_majority()
    }

    /// Stops the replica: rejects new requests, flushes the state and closes the log. Acknowledged writes survive
    /// without this call, too.
    pub async fn shutdown(&self) {
        let node = self.node.clone();
        if raft::on(&self.handle, async move { node.shutdown().await })
            .await
            .is_err()
        {
            // An earlier call has stopped everything.
            return;
        }
        let runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(runtime) = runtime {
            end_threads(runtime).await;
        }
    }

    /// Runs a membership change on the consensus runtime to its end, even if the caller's future is dropped.
    async fn change(&self, change: Change) -> Result<u64, MembershipError> {
        let node = self.node.clone();
        raft::on(&self.handle, async move { node.change_members(change).await })
            .await
            .unwrap_or_else(|error| Err(MembershipError::Unavailable(error.to_string())))
    }

    /// Runs a read-only transaction on this replica, without a log entry.
    pub async fn read_txn(&self, txn: Txn, consistency: Consistency) -> Result<TxnResponse, KvError> {
        self.read_barrier(consistency).await?;
        self.node.engine.read_txn(txn).await
    }

    /// Waits until this replica satisfies `consistency`.
    pub async fn read_barrier(&self, consistency: Consistency) -> Result<(), KvError> {
        // A quarantined replica must not serve any read.
        if let Some(cause) = self.quarantined() {
            return Err(KvError::Stopped(format!("it is quarantined: {cause}")));
        }
        match consistency {
            Consistency::Linearizable => self.node.linearizable().await,
            Consistency::Serializable => Ok(()),
            Consistency::AtLeast(revision) => {
                let waited = self.node.hub.wait_applied(revision);
                tokio::time::timeout(self.node.timeout(limits::READ_DEADLINE), waited)
                    .await
                    .unwrap_or_else(|_| {
                        Err(KvError::FutureRevision {
                            requested: revision,
                            current: self.applied_revision(),
                        })
                    })
            }
        }
    }
}

/// Waits up to [`limits::SHUTDOWN_DEADLINE`] for the consensus threads.
async fn end_threads(runtime: Runtime) {
    // A runtime must not be dropped in async code.
    let ended = trireme_task::spawn_blocking(move || runtime.shutdown_timeout(limits::SHUTDOWN_DEADLINE));
    if let Err(error) = ended.await {
        tracing::warn!(%error, "the consensus threads did not stop cleanly");
    }
}

impl Drop for Store {
    /// Stops consensus and waits up to [`limits::SHUTDOWN_DEADLINE`] for its threads.
    ///
    /// If a thread used the database while the process exits, it would find the database's globals destroyed and abort
    /// the process.
    fn drop(&mut self) {
        self.node.stop_token().cancel();
        let runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(runtime) = runtime else { return };
        // A separate thread waits, because this one may run tasks.
        let ended = std::thread::spawn(move || runtime.shutdown_timeout(limits::SHUTDOWN_DEADLINE)).join();
        if ended.is_err() {
            tracing::warn!("the consensus threads did not stop cleanly");
        }
    }
}

#[async_trait]
impl Kv for Store {
    async fn range(&self, request: RangeRequest, consistency: Consistency) -> Result<RangeResponse, KvError> {
        self.read_barrier(consistency).await?;
        self.node.engine.read_range(request).await
    }

    async fn txn(&self, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        // Only controllers of the cluster write under a leadership.
        let level = if fence.is_some() {
            PriorityLevel::System
        } else {
            PriorityLevel::Users
        };
        self.txn_in(level, txn, fence).await
    }

    async fn txn_in(&self, level: PriorityLevel, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        // Only the log can tell whether a leadership is still valid.
        if fence.is_none() && txn.is_read_only() {
            return self.read_txn(txn, Consistency::Linearizable).await;
        }
        let command = Command::Txn {
            txn,
            fence_term: fence.map(|leadership| leadership.term),
        };
        match self.node.propose_in(level, command.check_and_encode()?).await? {
            Outcome::Txn(response) => Ok(response),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(unexpected_outcome()),
        }
    }

    async fn count_in(&self, requester: Requester, range: KeyRange, revision: Revision) -> Result<u64, KvError> {
        self.read_barrier(Consistency::Serializable).await?;
        let request = RangeRequest {
            revision,
            count_only: true,
            ..RangeRequest::latest(range)
        };
        let (counted, _) = self.node.engine.read_sliced(requester, request, encode_nothing).await?;
        Ok(counted.count.unwrap_or(0))
    }

    fn flow_control(&self) -> Option<&Arc<FlowControl>> {
        Some(self.node.engine.flow_control())
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watcher>, KvError> {
        self.node.hub.watch(request)
    }

    async fn watch_topic(&self, request: WatchRequest, filter: TopicFilter) -> Result<Box<dyn Watcher>, KvError> {
        self.node.hub.watch_topic(request, filter)
    }

    async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        match self
            .node
            .propose(Command::Compact { revision }.check_and_encode()?)
            .await?
        {
            Outcome::Compacted => Ok(()),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(unexpected_outcome()),
        }
    }

    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, KvError> {
        self.node.engine.read_hash_kv(revision).await
    }

    fn applied_revision(&self) -> Revision {
        self.node.engine.revision()
    }

    async fn wait_applied(&self, revision: Revision) -> Result<(), KvError> {
        self.node.hub.wait_applied(revision).await
    }

    fn contact(&self) -> Option<watch::Receiver<Option<Freshness>>> {
        Some(self.node.contact.subscribe())
    }
}

#[async_trait]
impl Leases for Store {
    async fn grant(&self, id: i64, ttl_s: i64) -> Result<LeaseGranted, KvError> {
        let ttl_s = ttl_s.max(limits::LEASE_TTL_MIN_S);
        let command = Command::LeaseGrant { id, ttl_s };
        match self
            .node
            .propose_in(PriorityLevel::Users, command.check_and_encode()?)
            .await?
        {
            Outcome::LeaseGranted { id, ttl_s, revision } => Ok(LeaseGranted { id, ttl_s, revision }),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(unexpected_outcome()),
        }
    }

    async fn revoke(&self, id: i64) -> Result<Revision, KvError> {
        if id == 0 {
            return Err(KvError::LeaseNotFound { id });
        }
        let command = Command::LeaseRevoke { id, fence_term: None };
        match self
            .node
            .propose_in(PriorityLevel::Users, command.check_and_encode()?)
            .await?
        {
            Outcome::LeaseRevoked { revision } => Ok(revision),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(unexpected_outcome()),
        }
    }

    async fn keep_alive(&self, id: i64) -> Result<Option<i64>, KvError> {
        let time = self.ask_about_lease(id, LeaseQuestion::KeepAlive).await?;
        Ok(time.map(|time| time.granted_ttl_s))
    }

    async fn time_to_live(&self, id: i64, keys: bool) -> Result<Option<LeaseStatus>, KvError> {
        let Some(time) = self.ask_about_lease(id, LeaseQuestion::TimeToLive).await? else {
            return Ok(None);
        };
        let keys = if keys {
            self.read_barrier(Consistency::Linearizable).await?;
            self.node.engine.read_attached_keys(id).await?
        } else {
            Vec::new()
        };
        Ok(Some(LeaseStatus {
            granted_ttl_s: time.granted_ttl_s,
            remaining_ttl_s: time.remaining_ttl_s,
            keys,
        }))
    }

    async fn leases(&self) -> Result<Vec<i64>, KvError> {
        self.read_barrier(Consistency::Linearizable).await?;
        let leases = self.node.engine.read_leases().await?;
        Ok(leases.into_iter().map(|(id, _)| id).collect())
    }
}

impl Store {
    async fn ask_about_lease(&self, id: i64, question: LeaseQuestion) -> Result<Option<LeaseTime>, KvError> {
        let node = self.node.clone();
        raft::on(&self.handle, async move { node.ask_about_lease(id, question).await })
            .await
            .unwrap_or_else(|error| Err(KvError::Stopped(error.to_string())))
    }
}

/// Error for a result that does not fit the command. It means a bug or an incompatible version.
fn unexpected_outcome() -> KvError {
    KvError::UnknownOutcome("the result of the state machine does not fit the command".into())
}
