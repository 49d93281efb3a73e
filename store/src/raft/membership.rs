//! Membership changes: ids, learners, voters, removals, and transfers of leadership.
//!
//! Every server accepts a request, and the leader executes one at a time. An id is allocated once and never reused,
//! even after its server is removed, because the log still refers to it (I1).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::metrics::WaitError;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use trireme_engine::faults;
use trireme_engine::faults::Failpoint;
pub use trireme_kv::MembershipError;
use trireme_kv::{Compare, CompareResult, CompareTarget, KeyRange, KvError, Op, RangeRequest, Txn, limits};
use trireme_mvcc::command::Command;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::change_members_request::Change as WireChange;
use trireme_proto::peer::v1::change_members_response::Outcome as WireOutcome;

use super::node::Node;
use super::pool::Purpose;
use super::route::Route;
use super::state_machine::decode_membership;
use super::types::{MemberNode, TypeConfig};
use super::view::Member;
use super::{messages, wire};

/// Key of the last allocated server id.
pub const SERVER_ID_KEY: &[u8] = b"/trireme/last-server-id";

/// Prefix of the keys for ids that may become members. Such a key is created with the id and deleted before its server
/// is removed, so a removed server can never come back.
const GIVEN_ID_PREFIX: &str = "/trireme/server-ids/";

/// Membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// Allocate a server id.
    AllocateId,
    /// Add a learner.
    AddLearner(u64, MemberNode),
    /// Update the addresses of a member.
    Update(u64, MemberNode),
    /// Wait until a learner has caught up, then make it a voter.
    Promote(u64),
    /// Make a learner a voter if it has caught up.
    PromoteReady(u64),
    /// Remove a member.
    Remove(u64),
    /// Transfer the leadership to a voter.
    TransferLeadership(u64),
}

/// Leader task that completes a membership change of an earlier leader. A change of voters goes through a joint
/// configuration, and a leader that dies meanwhile leaves it behind.
pub(crate) async fn finish_changes(node: Arc<Node>, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(limits::MEMBERSHIP_CHECK_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let round = async {
            ticks.tick().await;
            if !node.is_joint() || node.views.leadership.borrow().is_none() {
                return;
            }
            // A running change on this server holds the lock and completes by itself.
            let _one_at_a_time = node.membership_change.lock().await;
            if !node.is_joint() {
                return;
            }
            let none = ChangeMembers::AddVoterIds(BTreeSet::new());
            match node.raft.change_membership(none, false).await {
                Ok(_) => tracing::info!("completed a membership change of an earlier leader"),
                Err(error) => tracing::debug!(%error, "cannot complete a membership change yet; retrying"),
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = round => {}
        }
    }
}

/// Error of the leader.
enum LeaderError {
    /// It is not the leader, or not ready. Retry.
    NotLeader(String),
    /// A retry cannot help.
    Refused(String),
    /// The change names this server, which is not a member.
    NotAMember(u64),
}

impl Node {
    /// Executes a change through the leader. Returns the server id that it concerns.
    pub(crate) async fn change_members(&self, change: Change) -> Result<u64, MembershipError> {
        let deadline = Instant::now() + self.timeout(limits::MEMBERSHIP_DEADLINE);
        let mut why = "no leader is known".to_owned();
        let removed = match change {
            Change::Remove(id) if self.view().member(id).is_some() => Some(id),
            _ => None,
        };
        let mut perhaps_removed = None;
        while Instant::now() < deadline {
            if let Some(stopped) = self.stopped() {
                return Err(MembershipError::Unavailable(stopped.to_string()));
            }
            let changed = match self.route_to_leader() {
                Some(route) if route.leader == self.config.server_id => {
                    tokio::time::timeout_at(deadline, self.change_as_leader(&change))
                        .await
                        .unwrap_or_else(|_| Err(LeaderError::NotLeader("timed out".into())))
                }
                Some(route) => self.ask_for_change(&route, &change, deadline).await,
                None => Err(LeaderError::NotLeader("no leader is known".into())),
            };
            match changed {
                Ok(id) => return Ok(id),
                Err(LeaderError::NotAMember(id)) if perhaps_removed == Some(id) => return Ok(id),
                Err(LeaderError::NotAMember(id)) => {
                    return Err(MembershipError::Refused(format!("server {id} is not a member")));
                }
                Err(LeaderError::Refused(reason)) => return Err(MembershipError::Refused(reason)),
                // The attempt can have succeeded: a leader that removes itself may stop before it responds.
                Err(LeaderError::NotLeader(reason)) => (why, perhaps_removed) = (reason, removed),
            }
            self.pause(limits::LEADER_RETRY_PAUSE).await;
        }
        Err(MembershipError::Unavailable(why))
    }

    async fn ask_for_change(&self, route: &Route, change: &Change, deadline: Instant) -> Result<u64, LeaderError> {
        let server = route.server;
        let mut pick = self
            .pool
            .get(server, &route.address, Purpose::Forward)
            .map_err(|error| LeaderError::NotLeader(error.to_string()))?;
        let request = proto::ChangeMembersRequest {
            pass_on: route.pass_on,
            ..change_to_wire(change)
        };
        let call = pick.client.change_members(request);
        match tokio::time::timeout_at(deadline, call).await {
            Ok(Ok(response)) => match response.into_inner().outcome {
                Some(WireOutcome::ServerId(id)) => Ok(id),
                Some(WireOutcome::Refused(reason)) => Err(LeaderError::Refused(reason)),
                Some(WireOutcome::NotAMember(id)) => Err(LeaderError::NotAMember(id)),
                Some(WireOutcome::NotLeader(no)) => {
                    self.routes.note_refusal(route);
                    Err(LeaderError::NotLeader(no.reason))
                }
                None => Err(LeaderError::NotLeader("the leader's response is empty".into())),
            },
            Ok(Err(status)) => {
                self.pool.discard(server, Purpose::Forward, &pick);
                self.routes.note_failure(route);
                Err(LeaderError::NotLeader(format!("server {server}: {}", status.message())))
            }
            Err(_) => Err(LeaderError::NotLeader(format!(
                "no response from server {server} in time"
            ))),
        }
    }

    /// Handles a request of another server, as the leader or, with `pass_on`, by relaying it to the leader.
    pub(crate) async fn change_for_peer(&self, change: Change, pass_on: bool) -> proto::ChangeMembersResponse {
        let deadline = Instant::now() + self.timeout(limits::MEMBERSHIP_DEADLINE);
        let changed = match self.route_of_another(pass_on) {
            Some(route) => self.ask_for_change(&route, &change, deadline).await,
            None => tokio::time::timeout_at(deadline, self.change_as_leader(&change))
                .await
                .unwrap_or_else(|_| Err(LeaderError::NotLeader("timed out".into()))),
        };
        let outcome = match changed {
            Ok(id) => WireOutcome::ServerId(id),
            Err(LeaderError::Refused(reason)) => WireOutcome::Refused(reason),
            Err(LeaderError::NotAMember(id)) => WireOutcome::NotAMember(id),
            Err(LeaderError::NotLeader(reason)) => {
                let leader_id = self.view().leader.unwrap_or(0);
                WireOutcome::NotLeader(proto::NotLeader { leader_id, reason })
            }
        };
        proto::ChangeMembersResponse { outcome: Some(outcome) }
    }

    /// Number of other members, from openraft directly, because the view may lag one change behind.
    fn members_beside(&self, id: u64) -> usize {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.filter(|(other, _)| **other != id).count()
    }

    fn is_joint(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().len() > 1
    }

    /// Returns true once the log has this server's removal. The view may not show it yet.
    fn is_leaving(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut nodes = metrics.membership_config.membership().nodes();
        !nodes.any(|(id, _)| *id == self.config.server_id)
    }

    async fn change_as_leader(&self, change: &Change) -> Result<u64, LeaderError> {
        let _one_at_a_time = self.membership_change.lock().await;
        let view = self.view();
        if view.leader != Some(self.config.server_id) {
            return Err(LeaderError::NotLeader("this server is not the leader".into()));
        }
        let refuse = |reason: String| Err(LeaderError::Refused(reason));
        match change {
            Change::AllocateId => self.allocate_id().await,
            Change::AddLearner(id, node) => {
                if let Some(reason) = too_much(self.members_beside(*id), node) {
                    return refuse(reason);
                }
                match view.member(*id) {
                    // The request was repeated.
                    Some(member) => self.update_member(member, node).await,
                    None if !self.may_join(*id).await? => refuse(format!(
                        "server id {id} was not given out for a new server, or its server was removed; a removed server \
                         joins again with an empty data directory, and gets a new id"
                    )),
                    None => {
                        let nodes = BTreeMap::from([(*id, node.clone())]);
                        let added = self.commit_change(*id, ChangeMembers::AddNodes(nodes)).await?;
                        faults::point(Failpoint::MembershipLearnerAdded);
                        Ok(added)
                    }
                }
            }
            Change::Update(id, node) => match (view.member(*id), too_much(self.members_beside(*id), node)) {
                (None, _) => Err(LeaderError::NotAMember(*id)),
                (Some(_), Some(reason)) => refuse(reason),
                (Some(member), None) => self.update_member(member, node).await,
            },
            Change::Promote(id) | Change::PromoteReady(id) => match view.member(*id) {
                None => Err(LeaderError::NotAMember(*id)),
                Some(member) if member.voter => Ok(*id),
                Some(_) => {
                    let patience = match change {
                        Change::PromoteReady(_) => Duration::ZERO,
                        _ => limits::MEMBERSHIP_DEADLINE,
                    };
                    self.wait_until_caught_up(*id, patience).await?;
                    self.commit_change(*id, ChangeMembers::AddVoterIds(BTreeSet::from([*id])))
                        .await
                }
            },
            Change::Remove(id) => {
                let voters = view.members.iter().filter(|member| member.voter).count();
                let removal = match view.member(*id) {
                    None => return Err(LeaderError::NotAMember(*id)),
                    Some(member) if member.voter && voters == 1 => {
                        return refuse(format!(
                            "server {id} is the only voter; removing it would destroy the cluster"
                        ));
                    }
                    Some(member) if member.voter => {
                        self.wait_until_rest_suffices(&view.members, *id).await?;
                        ChangeMembers::RemoveVoters(BTreeSet::from([*id]))
                    }
                    Some(_) => ChangeMembers::RemoveNodes(BTreeSet::from([*id])),
                };
                self.take_back_id(*id).await?;
                let removed = self.commit_change(*id, removal).await?;
                faults::point(Failpoint::MembershipRemoved);
                Ok(removed)
            }
            Change::TransferLeadership(to) => match view.member(*to) {
                Some(member) if member.voter => self.hand_over(*to).await,
                Some(_) => refuse(format!("server {to} is a learner; promote it before it can lead")),
                None => Err(LeaderError::NotAMember(*to)),
            },
        }
    }

    /// Updates the addresses of a member.
    async fn update_member(&self, member: &Member, node: &MemberNode) -> Result<u64, LeaderError> {
        let id = member.id;
        if member.name != node.name {
            return Err(LeaderError::Refused(format!(
                "server id {id} belongs to `{}`, not to `{}`",
                member.name, node.name
            )));
        }
        let nodes = BTreeMap::from([(id, node.clone())]);
        self.commit_change(id, ChangeMembers::SetNodes(nodes)).await
    }

    /// Rejects a removal that would leave too few reachable voters. Such a change could start but never finish.
    async fn wait_until_rest_suffices(&self, members: &[Member], removed: u64) -> Result<(), LeaderError> {
        let rest: Vec<&Member> = members
            .iter()
            .filter(|member| member.voter && member.id != removed)
            .collect();
        let deadline = Instant::now() + self.timeout(limits::VOTER_SILENCE_MAX);
        loop {
            // The voters are polled now, because one of them may have died since its last message.
            let asked = rest
                .iter()
                .map(async |member| (*member, self.takes_part_now(member).await));
            let answers = futures::future::join_all(asked).await;
            let silent: Vec<&str> = answers
                .iter()
                .filter(|(_, answers)| !answers)
                .map(|(member, _)| member.name.as_str())
                .collect();
            if (rest.len() - silent.len()) * 2 > rest.len() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(LeaderError::Refused(format!(
                    "without server {removed} the cluster would lose its quorum: {} does not answer or is behind; \
                     bring that one back or remove it first",
                    silent.join(", ")
                )));
            }
            self.pause(limits::LEADER_RETRY_PAUSE).await;
        }
    }

    async fn takes_part_now(&self, member: &Member) -> bool {
        if member.id == self.config.server_id {
            return true;
        }
        let condition = self.ask_condition(member).await;
        // A voter can answer and still take no entries, such as one whose disk hangs.
        condition.is_some_and(|condition| condition.quarantine.is_empty())
            && self.wait_until_caught_up(member.id, Duration::ZERO).await.is_ok()
    }

    async fn commit_change(&self, id: u64, change: ChangeMembers<u64, MemberNode>) -> Result<u64, LeaderError> {
        // A removed leader keeps its role for a moment. openraft accepts a change from it, against its own invariant.
        if self.is_leaving() {
            return Err(LeaderError::NotLeader("this server was removed".into()));
        }
        // `retain` is false so that a removed voter does not stay as a learner.
        match self.raft.change_membership(change, false).await {
            Ok(_) => Ok(id),
            Err(RaftError::APIError(error)) => Err(classify(&error)),
            Err(RaftError::Fatal(fatal)) => Err(LeaderError::NotLeader(format!("consensus has ended: {fatal}"))),
        }
    }

    /// Waits until the learner gets the whole log within one election timeout (Ongaro's dissertation, section 4.2.1). A voter that
    /// lags delays every commit, and a number of entries says nothing about their size. Makes at least one round.
    async fn wait_until_caught_up(&self, id: u64, patience: Duration) -> Result<(), LeaderError> {
        let deadline = Instant::now() + patience;
        loop {
            let end = self.raft.metrics().borrow_watched().last_log_index;
            let has_all = move |metrics: &openraft::RaftMetrics<TypeConfig>| {
                metrics.replication.as_ref().is_none_or(|replication| {
                    let matched = replication.get(&id).copied().flatten();
                    matched.is_some_and(|log_id| Some(log_id.index) >= end)
                })
            };
            let round = self.timeout(self.config.timings.election_timeout_min());
            let round = self.raft.wait(Some(round));
            match round.metrics(has_all, "a learner catches up").await {
                Ok(metrics) if metrics.replication.is_some() => return Ok(()),
                Ok(_) | Err(WaitError::ShuttingDown) => {
                    return Err(LeaderError::NotLeader("the leader changed".into()));
                }
                Err(WaitError::Timeout(..)) if Instant::now() < deadline => {}
                Err(WaitError::Timeout(..)) => {
                    return Err(LeaderError::Refused(format!(
                        "server {id} has not caught up with the log; is it running, and can this server reach it?"
                    )));
                }
            }
        }
    }

    async fn hand_over(&self, to: u64) -> Result<u64, LeaderError> {
        if to == self.config.server_id {
            return Ok(to);
        }
        match self.transfer_leadership(to).await.map_err(LeaderError::Refused)? {
            leader if leader == to => Ok(to),
            other => Err(LeaderError::Refused(format!(
                "server {other} has become the leader instead"
            ))),
        }
    }

    /// Increments the last allocated id in the store.
    async fn allocate_id(&self) -> Result<u64, LeaderError> {
        loop {
            let key = KeyRange::key(SERVER_ID_KEY);
            let unavailable = |error: KvError| LeaderError::NotLeader(error.to_string());
            self.linearizable().await.map_err(unavailable)?;
            let found = self
                .engine
                .read_range(RangeRequest::latest(key.clone()))
                .await
                .map_err(unavailable)?;
            let kept = found.kvs.first();
            let last = match kept.map(|kv| std::str::from_utf8(&kv.value).map(str::parse::<u64>)) {
                _ if self.config.faults().reuses_ids() => 0,
                None => 0,
                Some(Ok(Ok(last))) => last,
                Some(_) => {
                    return Err(LeaderError::Refused(
                        "the key /trireme/last-server-id has an invalid value".into(),
                    ));
                }
            };
            let in_use = self.view().members.iter().map(|member| member.id).max().unwrap_or(0);
            let id = last.max(in_use) + 1;
            let unchanged = Compare {
                range: key,
                result: CompareResult::Equal,
                target: CompareTarget::ModRevision(kept.map_or(0, |kv| kv.mod_revision)),
            };
            let txn = Txn {
                compares: vec![unchanged],
                success: vec![
                    Op::put(SERVER_ID_KEY, id.to_string()),
                    Op::put(given_id_key(id), Bytes::new()),
                ],
                failure: vec![],
            };
            match self.propose(Command::Txn { txn, fence_term: None }.encode()).await {
                Ok(Outcome::Txn(response)) if response.succeeded => {
                    faults::point(Failpoint::MembershipIdAllocated);
                    return Ok(id);
                }
                // Another request has incremented it meanwhile.
                Ok(Outcome::Txn(_)) => {}
                Ok(other) => {
                    return Err(LeaderError::Refused(format!(
                        "unexpected result while allocating a server id: {other:?}"
                    )));
                }
                // An id that may be allocated is never used.
                Err(error) => return Err(unavailable(error)),
            }
        }
    }
}

impl Node {
    /// Returns true if an id was allocated and its server not removed.
    async fn may_join(&self, id: u64) -> Result<bool, LeaderError> {
        let unavailable = |error: KvError| LeaderError::NotLeader(error.to_string());
        self.linearizable().await.map_err(unavailable)?;
        self.is_given(id).await.map_err(unavailable)
    }

    async fn is_given(&self, id: u64) -> Result<bool, KvError> {
        let request = RangeRequest::latest(KeyRange::key(given_id_key(id)));
        Ok(!self.engine.read_range(request).await?.kvs.is_empty())
    }

    /// Prevents an id from becoming a member again. This happens before its server is removed. If the leader dies in
    /// between, the member can still be removed, but a removed one cannot come back.
    async fn take_back_id(&self, id: u64) -> Result<(), LeaderError> {
        let delete = Op::Delete {
            range: KeyRange::key(given_id_key(id)),
            prev_kv: false,
        };
        let txn = Txn {
            success: vec![delete],
            ..Txn::default()
        };
        let command = Command::Txn { txn, fence_term: None }.encode();
        match self.propose(command).await {
            // This fails only while the servers' data differ. A server must be replaceable even then.
            Ok(_) => Ok(()),
            Err(error) => Err(LeaderError::NotLeader(error.to_string())),
        }
    }

    /// Returns true if a server was removed. Only a replica that has applied at least the other server's log can tell.
    pub(crate) async fn was_removed(&self, id: u64, last_index: u64) -> Result<bool, KvError> {
        let Some(position) = self.engine.applied_position() else {
            return Ok(false);
        };
        let membership = decode_membership(&position.opaque).map_err(|error| KvError::Stopped(error.to_string()))?;
        let is_member = membership.nodes().any(|(member, _)| *member == id);
        if is_member || position.index < last_index {
            return Ok(false);
        }
        let last = self
            .engine
            .read_range(RangeRequest::latest(KeyRange::key(SERVER_ID_KEY)))
            .await?;
        let last = last
            .kvs
            .first()
            .and_then(|kv| std::str::from_utf8(&kv.value).ok()?.parse::<u64>().ok());
        // An id that is still to join was allocated, or this replica has not seen it yet.
        Ok(last.is_some_and(|last| id <= last) && !self.is_given(id).await?)
    }
}

fn given_id_key(id: u64) -> Bytes {
    format!("{GIVEN_ID_PREFIX}{id}").into()
}

/// Checks that `node` fits into a cluster with `others`. The membership is part of every applied batch, and one that is
/// too large could not be applied.
fn too_much(others: usize, node: &MemberNode) -> Option<String> {
    let MemberNode {
        name,
        api_address,
        peer_address,
    } = node;
    let most = limits::MEMBER_TEXT_BYTES_MAX;
    let texts = [
        ("name", name),
        ("API address", api_address),
        ("peer address", peer_address),
    ];
    if let Some((what, text)) = texts.into_iter().find(|(_, text)| text.len() > most) {
        let bytes = text.len();
        return Some(format!(
            "the server's {what} has {bytes} bytes; at most {most} are allowed"
        ));
    }
    let most = limits::MEMBERS_MAX;
    (others >= most).then(|| format!("the cluster has {others} servers; more than {most} are not allowed"))
}

fn classify(error: &ClientWriteError<TypeConfig>) -> LeaderError {
    match error {
        ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
            LeaderError::NotLeader(messages::not_written(error))
        }
        // Another change is in progress, such as the creation of the cluster or another join. This one waits.
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
            LeaderError::NotLeader(messages::not_written(error))
        }
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            LeaderError::Refused(messages::not_written(error))
        }
    }
}

pub(super) fn change_to_wire(change: &Change) -> proto::ChangeMembersRequest {
    let change = match change {
        Change::AllocateId => WireChange::AllocateId(proto::Unit {}),
        Change::AddLearner(id, node) => WireChange::AddLearner(wire::node_to_wire(*id, node)),
        Change::Update(id, node) => WireChange::Update(wire::node_to_wire(*id, node)),
        Change::Promote(id) => WireChange::Promote(*id),
        Change::PromoteReady(id) => WireChange::PromoteReady(*id),
        Change::Remove(id) => WireChange::Remove(*id),
        Change::TransferLeadership(to) => WireChange::TransferLeadership(*to),
    };
    proto::ChangeMembersRequest {
        change: Some(change),
        pass_on: false,
    }
}

/// Decodes a request.
pub(crate) fn change_from_wire(request: proto::ChangeMembersRequest) -> Result<Change, wire::WireError> {
    Ok(match request.change.ok_or(wire::WireError::Missing("change"))? {
        WireChange::AllocateId(proto::Unit {}) => Change::AllocateId,
        WireChange::AddLearner(node) => {
            let (id, node) = wire::node_from_wire(node);
            Change::AddLearner(id, node)
        }
        WireChange::Update(node) => {
            let (id, node) = wire::node_from_wire(node);
            Change::Update(id, node)
        }
        WireChange::Promote(id) => Change::Promote(id),
        WireChange::PromoteReady(id) => Change::PromoteReady(id),
        WireChange::Remove(id) => Change::Remove(id),
        WireChange::TransferLeadership(to) => Change::TransferLeadership(to),
    })
}
