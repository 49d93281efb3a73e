//! openraft's network: appends, heartbeats, votes and snapshots to the other servers.
//!
//! Each call has a deadline. Each error is reported as "unreachable", which makes openraft back off. Nothing is retried
//! here, because only openraft knows what is still worth sending.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use trireme_engine::faults::Faults;
use trireme_kv::limits;
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::append_response::Outcome;
use trireme_proto::peer::v1::install_snapshot_request::Part;

use super::appends::{AppendPipeline, AppendResult, AppendTransport, Call};
use super::heartbeat::Heartbeats;
use super::metrics::SnapshotMetrics;
use super::pool::{PeerPool, PooledClient, Purpose};
use super::renewals::RenewingLeases;
use super::snapshot::{Piece, SnapshotData};
use super::types::{MemberNode, TypeConfig, Vote};
use super::wire::{self, WireError};
use super::{planted, record};

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Timeout for a vote. It is long, because a late vote is as good as an early one, and the voter's disk may not have
/// been measured yet.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a [`Network`] for each follower.
pub(crate) struct NetworkFactory {
    pub(crate) own_id: u64,
    pub(crate) pool: Arc<PeerPool>,
    pub(crate) snapshot_metrics: Arc<SnapshotMetrics>,
    pub(crate) faults: Faults,
    pub(crate) renewing: Arc<RenewingLeases>,
    pub(crate) heartbeats: Arc<Heartbeats>,
}

impl NetworkFactory {
    fn network(&self, target: u64, node: &MemberNode, purpose: Purpose) -> Network {
        Network {
            peer: Peer {
                own_id: self.own_id,
                target,
                address: node.peer_address.clone(),
                pool: self.pool.clone(),
                renewing: self.renewing.clone(),
                heartbeats: self.heartbeats.clone(),
            },
            purpose,
            snapshot_metrics: self.snapshot_metrics.clone(),
            early: planted::EarlyAcknowledger::new(self.faults),
            faults: self.faults,
            skipped_index: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> Network {
        self.network(target, node, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> Network {
        self.network(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &MemberNode) -> Network {
        self.network(target, node, Purpose::Snapshot)
    }
}

/// Network to one server.
pub(crate) struct Network {
    peer: Peer,
    /// Connection for appends. Entries and heartbeats use different ones.
    purpose: Purpose,
    snapshot_metrics: Arc<SnapshotMetrics>,
    early: planted::EarlyAcknowledger,
    faults: Faults,
    /// Position of the last probe that was answered without sending it.
    skipped_index: Option<u64>,
}

/// Remote server.
#[derive(Clone)]
pub(crate) struct Peer {
    own_id: u64,
    target: u64,
    address: String,
    pool: Arc<PeerPool>,
    renewing: Arc<RenewingLeases>,
    heartbeats: Arc<Heartbeats>,
}

/// Error of a call.
pub(super) enum CallError {
    Timeout(Duration),
    Failed(String),
}

impl Peer {
    /// Returns the connection for a purpose.
    pub(super) fn pick(&self, purpose: Purpose) -> Result<PooledClient, CallError> {
        self.pool
            .get(self.target, &self.address, purpose)
            .map_err(|error| CallError::Failed(error.to_string()))
    }

    /// Closes a connection after an error.
    pub(super) fn discard(&self, purpose: Purpose, pick: &PooledClient) {
        self.pool.discard(self.target, purpose, pick);
    }

    /// Makes a call within `timeout`, and closes the connection after an error.
    async fn call<T, F, Fut>(&mut self, purpose: Purpose, timeout: Duration, call: F) -> Result<T, CallError>
    where
        F: FnOnce(proto::peer_client::PeerClient<Channel>) -> Fut,
        Fut: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let pick = &self.pick(purpose)?;
        match tokio::time::timeout(timeout, call(pick.client.clone())).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                self.discard(purpose, pick);
                Err(CallError::Failed(status.to_string()))
            }
            Err(_) => {
                // Heartbeats tell better whether their connection works.
                if purpose != Purpose::Heartbeat {
                    self.discard(purpose, pick);
                }
                Err(CallError::Timeout(timeout))
            }
        }
    }

    fn timeout(&self, base: Duration) -> Duration {
        self.heartbeats.latency().timeout(base)
    }

    pub(super) fn rpc_error(&self, action: RPCTypes, error: CallError) -> RPCError<TypeConfig> {
        match error {
            CallError::Timeout(timeout) => RPCError::Timeout(Timeout {
                action,
                id: self.own_id,
                target: self.target,
                timeout,
            }),
            CallError::Failed(what) => RPCError::Unreachable(Unreachable::from_string(what)),
        }
    }

    /// Asks how much of a snapshot the server has from an earlier transfer.
    async fn received_bytes(&mut self, transfer_id: &str, timeout: Duration) -> Result<u64, CallError> {
        let transfer_id = transfer_id.to_owned();
        let asked = self.call(Purpose::Snapshot, timeout, |mut client| async move {
            client
                .snapshot_progress(proto::SnapshotProgressRequest { transfer_id })
                .await
        });
        asked.await.map(|progress| progress.received_bytes)
    }

    /// Sends entries or a heartbeat.
    pub(crate) async fn append(
        &mut self,
        purpose: Purpose,
        mut request: proto::AppendRequest,
        timeout: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        request.renewals = self.renewing.to_wire();
        let response = self
            .call(
                purpose,
                timeout,
                |mut client| async move { client.append(request).await },
            )
            .await
            .map_err(|error| self.rpc_error(RPCTypes::AppendEntries, error))?;
        append_response(response).map_err(|error| malformed(&error))
    }
}

/// Transport of the append pipeline to one server.
struct FollowerTransport<'n> {
    peer: &'n mut Peer,
    /// Connection, once open.
    pick: Option<PooledClient>,
}

impl<'n> FollowerTransport<'n> {
    fn to(peer: &'n mut Peer) -> Self {
        Self { peer, pick: None }
    }
}

impl AppendTransport for FollowerTransport<'_> {
    fn open(&mut self) -> Result<Call, CallError> {
        let (messages, mut queued) = mpsc::channel(limits::APPENDS_IN_FLIGHT);
        let renewing = self.peer.renewing.clone();
        let queued =
            stream::poll_fn(move |context| queued.poll_recv(context)).map(move |message: proto::AppendRequest| {
                proto::AppendRequest {
                    renewals: renewing.to_wire(),
                    ..message
                }
            });
        let mut client = self.pick.insert(self.peer.pick(Purpose::Append)?).client.clone();
        // The first request does not wait for the response headers, which would cost a round trip.
        let call = async move { client.appends(queued).await.map(tonic::Response::into_inner) };
        let answers = stream::once(call).try_flatten();
        Ok(Call {
            messages,
            answers: answers.boxed(),
        })
    }

    fn failed(&mut self, error: CallError) -> RPCError<TypeConfig> {
        if let Some(pick) = &self.pick {
            self.peer.discard(Purpose::Append, pick);
        }
        self.peer.rpc_error(RPCTypes::AppendEntries, error)
    }
}

pub(super) fn malformed(error: &WireError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

pub(super) fn append_response(response: proto::AppendResponse) -> Result<AppendEntriesResponse<TypeConfig>, WireError> {
    Ok(match response.outcome.ok_or(WireError::Missing("outcome"))? {
        Outcome::Success(proto::Unit {}) => AppendEntriesResponse::Success,
        Outcome::PartialSuccess(partial) => {
            AppendEntriesResponse::PartialSuccess(partial.matching.map(wire::log_id_from_wire))
        }
        Outcome::Conflict(proto::Unit {}) => AppendEntriesResponse::Conflict,
        Outcome::HigherVote(vote) => AppendEntriesResponse::HigherVote(wire::vote_from_wire(Some(vote))?),
    })
}

pub(super) fn append_request(rpc: AppendEntriesRequest<TypeConfig>) -> proto::AppendRequest {
    proto::AppendRequest {
        vote: Some(wire::vote_to_wire(&rpc.vote)),
        previous: rpc.prev_log_id.map(wire::log_id_to_wire),
        leader_commit: rpc.leader_commit.map(wire::log_id_to_wire),
        entries: rpc
            .entries
            .into_iter()
            .map(|mut entry| record::seal(&mut entry))
            .collect(),
        // They are added when it is sent.
        renewals: None,
    }
}

pub(super) fn vote_request(rpc: &VoteRequest<TypeConfig>) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: Some(wire::vote_to_wire(&rpc.vote)),
        last_log_id: rpc.last_log_id.map(wire::log_id_to_wire),
        leadership_transfer: rpc.leadership_transfer,
    }
}

pub(super) fn vote_response(response: proto::VoteResponse) -> Result<VoteResponse<TypeConfig>, WireError> {
    Ok(VoteResponse::new(
        wire::vote_from_wire(response.vote)?,
        response.last_log_id.map(wire::log_id_from_wire),
        response.granted,
    ))
}

impl Network {
    /// Returns true if the follower is known to have the entry before the probe `request`, and more.
    ///
    /// A new leader finds the end of each follower's log by binary search, which would take a dozen round trips. A probe
    /// that is answered here acknowledges none of its entries, so openraft does not count it as a confirmation of the leader.
    fn skips_probe(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let matching = self
            .peer
            .heartbeats
            .matching_index(self.peer.target, request.vote.leader_id.term);
        let previous = request.prev_log_id.map(|id| id.index);
        let skips = !request.entries.is_empty() && self.skipped_index < previous && previous < matching;
        if skips {
            self.skipped_index = previous;
        }
        skips
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let timeout = self.peer.timeout(limits::APPEND_TIMEOUT);
        let mut request = append_request(rpc);
        if let Some(answer) = self.early.take(&self.peer, self.purpose, &mut request) {
            return Ok(answer);
        }
        let answer = self.peer.append(self.purpose, request, timeout).await;
        self.early.observe(&answer);
        answer
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // Heartbeats are single appends. The planted bug handles each append by itself.
        if self.purpose != Purpose::Append || self.early.is_at_work() {
            return stream_append_sequential(self, input, option);
        }
        let answers = async move {
            let mut input = input.fuse();
            let first = input.next().await;
            if let Some(probe) = first.as_ref().filter(|request| self.skips_probe(request)) {
                return stream::iter([Ok(Ok(probe.prev_log_id))]).boxed();
            }
            let timeout = self.peer.timeout(limits::APPEND_TIMEOUT);
            let requests = stream::iter(first).chain(input);
            AppendPipeline::new(FollowerTransport::to(&mut self.peer), requests, timeout)
                .answers()
                .boxed()
        };
        Box::pin(std::future::ready(Ok(stream::once(answers).flatten().boxed())))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = vote_request(&rpc);
        let timeout = self
            .faults
            .fixed_vote_timeout()
            .unwrap_or(self.peer.timeout(VOTE_TIMEOUT));
        let response = self
            .peer
            .call(Purpose::Heartbeat, timeout, |mut client| async move {
                client.vote(request).await
            })
            .await
            .map_err(|error| self.peer.rpc_error(RPCTypes::Vote, error))?;
        vote_response(response).map_err(|error| malformed(&error))
    }

    // The default implementation grants every pre-vote, which would disable pre-votes.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = vote_request(&rpc);
        let timeout = self.peer.timeout(limits::APPEND_TIMEOUT);
        let response = self
            .peer
            .call(Purpose::Heartbeat, timeout, |mut client| async move {
                client.pre_vote(request).await
            })
            .await
            .map_err(|error| self.peer.rpc_error(RPCTypes::Vote, error))?;
        let mut response = vote_response(response).map_err(|error| malformed(&error))?;
        // With the flag, openraft takes a rejection for a message of the old leader, which restarts the election timeout.
        response.vote.committed = false;
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Live(export) = snapshot.snapshot else {
            let what = "this server has no live snapshot to send";
            return Err(StreamingError::Unreachable(Unreachable::from_string(what)));
        };
        export.set_begun(self.peer.target);
        // Without a response, openraft tries again. A start at offset 0 would discard all that the server has received.
        let timeout = self.peer.timeout(limits::APPEND_TIMEOUT);
        let received = self.peer.received_bytes(export.id(), timeout).await;
        let offset = received.map_err(|error| self.peer.rpc_error(RPCTypes::InstallSnapshot, error))?;
        if offset > 0 {
            tracing::info!(target = self.peer.target, offset, "resuming the transfer of a snapshot");
            self.snapshot_metrics.resumed.add(1);
        }
        let pieces = export
            .read_from(offset)
            .map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))?;
        let header = proto::SnapshotHeader {
            vote: Some(wire::vote_to_wire(&vote)),
            last_log_id: snapshot.meta.last_log_id.map(wire::log_id_to_wire),
            membership: Some(wire::stored_membership_to_wire(&snapshot.meta.last_membership)),
            transfer_id: export.id().to_owned(),
            offset,
        };
        let parts = snapshot_parts(header, pieces, self.snapshot_metrics.clone());
        let send = self
            .peer
            .call(Purpose::Snapshot, option.soft_ttl(), |mut client| async move {
                client.install_snapshot(parts).await
            });
        let sent = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = send => sent,
        };
        let response = sent.map_err(|error| self.peer.rpc_error(RPCTypes::InstallSnapshot, error))?;
        export.set_done(self.peer.target);
        self.snapshot_metrics.sent.add(1);
        let vote = wire::vote_from_wire(response.vote).map_err(|error| malformed(&error))?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let timeout = self.peer.timeout(VOTE_TIMEOUT);
        let request = proto::TransferLeaderRequest {
            from_leader: Some(wire::vote_to_wire(rpc.from_leader())),
            to: *rpc.to_node_id(),
            last_log_id: rpc.last_log_id().copied().map(wire::log_id_to_wire),
        };
        let response = self
            .peer
            .call(Purpose::Heartbeat, timeout, |mut client| async move {
                client.transfer_leader(request).await
            })
            .await
            .map_err(|error| self.peer.rpc_error(RPCTypes::TransferLeader, error))?;
        if response.refusal.is_empty() {
            return Ok(Ok(()));
        }
        tracing::info!(
            target = self.peer.target,
            refusal = response.refusal,
            "the target did not take over the leadership"
        );
        let expected = rpc.last_log_id().copied();
        Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
    }
}

/// Messages of a snapshot. If the export fails, they end without a trailer, so the receiver knows that the snapshot is
/// incomplete.
fn snapshot_parts(
    header: proto::SnapshotHeader,
    pieces: mpsc::Receiver<io::Result<Piece>>,
    metrics: Arc<SnapshotMetrics>,
) -> impl Stream<Item = proto::InstallSnapshotRequest> + Send + 'static {
    let part = |part| proto::InstallSnapshotRequest { part: Some(part) };
    let rest = stream::unfold(Some((pieces, metrics)), move |rest| async move {
        let (mut pieces, metrics) = rest?;
        match pieces.recv().await {
            Some(Ok(Piece::Chunk(chunk))) => {
                metrics.sent_bytes.add(chunk.len() as u64);
                Some((part(Part::Chunk(chunk)), Some((pieces, metrics))))
            }
            Some(Ok(Piece::End { length, crc32 })) => {
                Some((part(Part::Trailer(proto::SnapshotTrailer { length, crc32 })), None))
            }
            Some(Err(error)) => {
                tracing::error!(%error, "cannot export a snapshot");
                None
            }
            None => None,
        }
    });
    stream::once(async move { part(Part::Header(header)) }).chain(rest)
}
