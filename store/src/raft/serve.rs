//! Handlers for requests of other servers.
//!
//! The gRPC service in `server/` only passes messages to them.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::errors::Fatal;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Status;
use trireme_engine::faults::Failpoint;
use trireme_engine::{blocking, faults};
use trireme_kv::limits;
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::append_response::Outcome;
use trireme_proto::peer::v1::install_snapshot_request::Part;

use super::identity::Identity;
use super::membership::change_from_wire;
use super::node::Node;
use super::received::checked;
use super::snapshot::{self, Receiving, SnapshotData};
use super::types::{SnapshotMeta, TypeConfig};
use super::view::Role;
use super::wire::{self, WireError};
use super::{forward, record};

/// Error of a quarantined server for all requests except the one for its condition.
pub(crate) fn quarantined(cause: &str) -> Status {
    Status::unavailable(format!("this server is quarantined: {cause}"))
}

/// Error after consensus has ended. The peer treats this server as unreachable.
fn ended(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("consensus has ended: {error}"))
}

/// Responses to a stream of appends.
struct AppendResponses {
    node: Arc<Node>,
    answers: BoxStream<'static, Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>>,
    /// Error of an invalid request, sent after the responses to all earlier ones.
    refused: oneshot::Receiver<Status>,
}

impl AppendResponses {
    /// Next response; `None` after the last.
    async fn next(&mut self) -> Option<Result<proto::AppendResponse, Status>> {
        let Some(answer) = self.answers.next().await else {
            return (&mut self.refused).await.ok().map(Err);
        };
        // A server that was quarantined meanwhile must not acknowledge anything.
        let counts = self.node.takes_part();
        Some(counts.and_then(|()| Ok(append_response(&answer.map_err(ended)?.into()))))
    }
}

impl Node {
    /// Fails once this server is quarantined: it must not vote or acknowledge.
    pub(super) fn takes_part(&self) -> Result<(), Status> {
        self.gate.cause().map_or(Ok(()), |cause| Err(quarantined(&cause)))
    }

    /// Handles entries or a heartbeat.
    ///
    /// A heartbeat names the last entry that this server has acknowledged to its sender. A server without that entry goes
    /// into quarantine, because its vote could elect a leader that lacks acknowledged writes (I1).
    pub(crate) async fn handle_append(&self, request: proto::AppendRequest) -> Result<proto::AppendResponse, Status> {
        self.takes_part()?;
        self.record_renewals(&request);
        let rpc = append_request(request)?;
        let acknowledged = rpc.prev_log_id.filter(|_| rpc.entries.is_empty());
        let response = self.raft.append_entries(rpc).await.map_err(ended)?;
        if let (Some(lost), AppendEntriesResponse::Conflict) = (acknowledged, &response) {
            self.quarantine(&format!(
                "its log lacks entry {}, which it has acknowledged; its data is an older copy, or its disk has lost writes",
                lost.index
            ));
        }
        self.takes_part()?;
        Ok(append_response(&response))
    }

    /// Handles a stream of appends. Each goes to openraft at once, so that appends that arrive during a sync share the
    /// next one. Responses keep the order, and each is sent once its entries are durable.
    pub(crate) fn handle_appends<S>(
        self: &Arc<Self>,
        messages: S,
    ) -> Result<impl Stream<Item = Result<proto::AppendResponse, Status>> + Send + use<S>, Status>
    where
        S: Stream<Item = Result<proto::AppendRequest, Status>> + Send + Unpin + 'static,
    {
        self.takes_part()?;
        let node = self.clone();
        let (refuse, refused) = oneshot::channel();
        let requests = stream::unfold((messages, refuse), move |(mut messages, refuse)| {
            let node = node.clone();
            async move {
                let message = messages.next().await?;
                let request = node
                    .takes_part()
                    .and(message)
                    .inspect(|message| node.record_renewals(message))
                    .and_then(|message| Ok(append_request(message)?));
                match request {
                    Ok(request) => Some((request, (messages, refuse))),
                    Err(status) => {
                        // The stream may have ended with an earlier error.
                        let _ = refuse.send(status);
                        None
                    }
                }
            }
        });
        let answers = self.raft.stream_append(requests).boxed();
        let responses = AppendResponses {
            node: self.clone(),
            answers,
            refused,
        };
        Ok(stream::unfold(Some(responses), |responses| async move {
            let mut responses = responses?;
            let answer = responses.next().await?;
            let goes_on = answer.as_ref().is_ok_and(is_success);
            Some((answer, goes_on.then_some(responses)))
        }))
    }

    /// Handles a vote request.
    pub(crate) async fn handle_vote(&self, request: proto::VoteRequest) -> Result<proto::VoteResponse, Status> {
        self.takes_part()?;
        let mut rpc = vote_request(request)?;
        // The pre-vote protects a working leader. This flag only makes openraft ignore its own timer for that.
        rpc.leadership_transfer = true;
        self.raft
            .vote(rpc)
            .await
            .map(|response| vote_response(&response))
            .map_err(ended)
    }

    /// Handles a pre-vote request.
    pub(crate) async fn handle_pre_vote(&self, request: proto::VoteRequest) -> Result<proto::VoteResponse, Status> {
        self.takes_part()?;
        let rpc = vote_request(request)?;
        self.pre_vote(&rpc)
            .await
            .map(|response| vote_response(&response))
            .map_err(ended)
    }

    /// Takes over the leadership if this server is the target.
    pub(crate) async fn handle_transfer(
        &self,
        request: proto::TransferLeaderRequest,
    ) -> Result<proto::TransferLeaderResponse, Status> {
        self.takes_part()?;
        let rpc = transfer_request(request)?;
        let taken = self.raft.handle_transfer_leader(rpc).await.map_err(ended)?;
        Ok(proto::TransferLeaderResponse {
            refusal: taken.err().map_or_else(String::new, |error| error.to_string()),
        })
    }

    /// Handles forwarded commands, as the leader or, with `pass_on`, by relaying them to the leader.
    pub(crate) async fn handle_propose(self: &Arc<Self>, request: proto::ProposeRequest) -> proto::ProposeResponse {
        let timeout = std::time::Duration::from_millis(request.timeout_ms).min(self.timeout(limits::PROPOSAL_DEADLINE));
        let deadline = Instant::now() + timeout;
        if let Some(route) = self.route_of_another(request.pass_on) {
            return forward::relay(self, &route, request, deadline).await;
        }
        let (node, id, count) = (self.clone(), request.id, request.commands.len());
        let propose = async move {
            let commands = forward::commands_from_wire(request);
            let outcomes = node.propose_forwarded(commands, id.map(|id| id.term), deadline).await;
            forward::response(&node, outcomes, id.is_some())
        };
        let Some(id) = id else { return propose.await };
        // A server leads a term during one run only, so it knows every batch that was proposed in it.
        let view = self.view();
        let leads = view.role == Role::Leader && view.term == id.term;
        let response = self.sessions.once(id, leads, propose).await;
        response.unwrap_or_else(|fate| forward::response(self, (0..count).map(|_| fate.for_all()), false))
    }

    /// Returns a read index, as the leader or, with `pass_on`, by asking the leader.
    pub(crate) async fn handle_read_index(&self, request: proto::ReadIndexRequest) -> proto::ReadIndexResponse {
        use proto::read_index_response::Outcome;
        let view = self.view();
        let not_leader = |reason: String| {
            Outcome::NotLeader(proto::NotLeader {
                leader_id: view.leader.unwrap_or(0),
                reason,
            })
        };
        let outcome = if let Some(route) = self.route_of_another(request.pass_on) {
            self.ask_read_index(&route)
                .await
                .map_or_else(not_leader, Outcome::LogIndex)
        } else if view.leader == Some(self.config.server_id) {
            // Reads of this server and of other followers share the round.
            match self.read_index().await {
                Ok(index) => Outcome::LogIndex(index),
                Err(error) => not_leader(error.to_string()),
            }
        } else {
            not_leader("this server is not the leader".into())
        };
        proto::ReadIndexResponse { outcome: Some(outcome) }
    }

    /// Handles a membership change, as the leader or by relaying it.
    pub(crate) async fn handle_change(
        &self,
        request: proto::ChangeMembersRequest,
    ) -> Result<proto::ChangeMembersResponse, Status> {
        let pass_on = request.pass_on;
        Ok(self.change_for_peer(change_from_wire(request)?, pass_on).await)
    }

    /// Tells whether a server is still a member.
    pub(crate) async fn handle_belongs(
        &self,
        request: proto::BelongsRequest,
    ) -> Result<proto::BelongsResponse, Status> {
        self.takes_part()?;
        let proto::BelongsRequest {
            server_id,
            last_index,
            cluster_id,
        } = request;
        let belonging = if cluster_id == self.config.cluster_id {
            let removed = self.was_removed(server_id, last_index).await;
            let removed = removed.map_err(|error| Status::unavailable(error.to_string()))?;
            removed.then_some(proto::Belonging::Removed)
        } else {
            let directory = self.config.data_dir.clone();
            let identity = blocking::run(move || Identity::read(&directory)).await;
            let identity = identity.map_err(|error| Status::unavailable(error.to_string()))?;
            let identity = identity.map_err(|error| Status::unavailable(error.to_string()))?;
            let is_replaced = identity.is_some_and(|identity| identity.replaces.contains(&cluster_id));
            is_replaced.then_some(proto::Belonging::ClusterReplaced)
        };
        Ok(proto::BelongsResponse {
            belonging: belonging.unwrap_or_default().into(),
        })
    }

    /// Reports the condition of this replica.
    pub(crate) fn handle_condition(&self) -> proto::ConditionResponse {
        self.condition()
    }

    /// Compares the state hash of this replica with the expected one, and quarantines this server if they differ.
    pub(crate) fn handle_quarantine(&self, request: &proto::QuarantineRequest) -> proto::QuarantineResponse {
        let own = self.samples().get(&request.index).copied();
        if let Some(own) = own
            && own[..] != request.expected[..]
        {
            self.quarantine(&super::integrity_monitor::difference(request.index));
        }
        proto::QuarantineResponse {
            quarantined: self.gate.cause().is_some(),
        }
    }

    /// Reports how much of a snapshot was received.
    pub(crate) fn handle_snapshot_progress(
        &self,
        request: &proto::SnapshotProgressRequest,
    ) -> proto::SnapshotProgressResponse {
        proto::SnapshotProgressResponse {
            received_bytes: snapshot::received_bytes(&self.config.snapshots_dir(), &request.transfer_id),
        }
    }

    /// Receives and installs a snapshot.
    pub(crate) async fn handle_snapshot<S>(&self, mut parts: S) -> Result<proto::InstallSnapshotResponse, Status>
    where
        S: Stream<Item = Result<proto::InstallSnapshotRequest, Status>> + Send + Unpin,
    {
        self.takes_part()?;
        let Part::Header(header) = next_part(&mut parts).await? else {
            return Err(Status::invalid_argument("a snapshot must start with its header"));
        };
        let vote = wire::vote_from_wire(header.vote)?;
        let own_vote = self
            .raft
            .with_raft_state(|state| *state.vote_ref())
            .await
            .map_err(ended)?;
        if own_vote > vote {
            // The sender is no longer the leader, so the transfer is pointless.
            return Ok(proto::InstallSnapshotResponse {
                vote: Some(wire::vote_to_wire(&own_vote)),
            });
        }
        let meta = SnapshotMeta {
            last_log_id: header.last_log_id.map(wire::log_id_from_wire),
            last_membership: wire::stored_membership_from_wire(
                header.membership.ok_or(WireError::Missing("membership"))?,
            )?,
        };
        let slot = self
            .snapshot_slot
            .take(limits::SNAPSHOT_IDLE_TIMEOUT)
            .await
            .ok_or_else(|| Status::resource_exhausted("another snapshot is being installed"))?;
        let io = |error: std::io::Error| Status::internal(format!("cannot receive the snapshot: {error}"));
        let directory = self.config.snapshots_dir();
        let mut receiving = Receiving::start(&directory, &header.transfer_id, header.offset)
            .await
            .map_err(|error| match error.kind() {
                std::io::ErrorKind::InvalidInput => Status::failed_precondition(error.to_string()),
                _ => io(error),
            })?;
        let trailer = loop {
            let next = tokio::select! {
                biased;
                () = slot.displaced() => Err(Status::aborted("a newer transfer has replaced this one")),
                next = next_part(&mut parts) => next,
            };
            match next {
                Ok(Part::Chunk(chunk)) => {
                    receiving.add(&chunk).await.map_err(io)?;
                    self.snapshot_metrics.received_bytes.add(chunk.len() as u64);
                    self.progress.note();
                }
                Ok(Part::Trailer(trailer)) => break trailer,
                Ok(Part::Header(_)) => return Err(Status::invalid_argument("a snapshot must have one header")),
                Err(broken) => {
                    // The received part stays, so that the transfer can be resumed.
                    receiving.pause().await;
                    return Err(broken);
                }
            }
        };
        let received = receiving.finish(trailer.length, trailer.crc32).await.map_err(io)?;
        let received = checked(received, meta.last_log_id).await.map_err(|error| {
            tracing::error!(%error, "rejected a snapshot from the leader");
            io(error)
        })?;
        tracing::info!(bytes = trailer.length, last = ?meta.last_log_id, "received a snapshot");
        faults::point(Failpoint::SnapshotReceived);
        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotData::Received(received),
        };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(ended)?;
        self.snapshot_metrics.received.add(1);
        Ok(proto::InstallSnapshotResponse {
            vote: Some(wire::vote_to_wire(&response.vote)),
        })
    }
}

async fn next_part<S>(parts: &mut S) -> Result<Part, Status>
where
    S: Stream<Item = Result<proto::InstallSnapshotRequest, Status>> + Send + Unpin,
{
    let next = tokio::time::timeout(limits::SNAPSHOT_IDLE_TIMEOUT, parts.next())
        .await
        .map_err(|_| Status::deadline_exceeded("the sender of the snapshot made no progress in time"))?;
    let part = next
        .ok_or_else(|| Status::data_loss("the snapshot ends before its trailer"))??
        .part;
    part.ok_or_else(|| Status::invalid_argument("a part of the snapshot is empty"))
}

fn append_response(response: &AppendEntriesResponse<TypeConfig>) -> proto::AppendResponse {
    let outcome = match response {
        AppendEntriesResponse::Success => Outcome::Success(proto::Unit {}),
        AppendEntriesResponse::PartialSuccess(matching) => Outcome::PartialSuccess(proto::PartialSuccess {
            matching: (*matching).map(wire::log_id_to_wire),
        }),
        AppendEntriesResponse::Conflict => Outcome::Conflict(proto::Unit {}),
        AppendEntriesResponse::HigherVote(vote) => Outcome::HigherVote(wire::vote_to_wire(vote)),
    };
    proto::AppendResponse { outcome: Some(outcome) }
}

fn is_success(response: &proto::AppendResponse) -> bool {
    matches!(response.outcome, Some(Outcome::Success(proto::Unit {})))
}

pub(super) fn append_request(request: proto::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, WireError> {
    Ok(AppendEntriesRequest {
        vote: wire::vote_from_wire(request.vote)?,
        prev_log_id: request.previous.map(wire::log_id_from_wire),
        leader_commit: request.leader_commit.map(wire::log_id_from_wire),
        entries: request
            .entries
            .into_iter()
            .map(|entry| record::open(entry).map_err(WireError::from))
            .collect::<Result<_, _>>()?,
    })
}

/// Decodes a request for openraft.
pub(super) fn transfer_request(
    request: proto::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, Status> {
    let from = wire::vote_from_wire(request.from_leader)?;
    let last_log_id = request.last_log_id.map(wire::log_id_from_wire);
    Ok(TransferLeaderRequest::new(from, request.to, last_log_id))
}

pub(super) fn vote_request(request: proto::VoteRequest) -> Result<VoteRequest<TypeConfig>, WireError> {
    let mut rpc = VoteRequest::new(
        wire::vote_from_wire(request.vote)?,
        request.last_log_id.map(wire::log_id_from_wire),
    );
    rpc.leadership_transfer = request.leadership_transfer;
    Ok(rpc)
}

pub(super) fn vote_response(response: &VoteResponse<TypeConfig>) -> proto::VoteResponse {
    proto::VoteResponse {
        vote: Some(wire::vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.map(wire::log_id_to_wire),
    }
}
