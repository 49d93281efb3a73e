//! Forwards commands from a follower to the leader.
//!
//! A batch is bound to the leader's term. During that term it is sent again until a response arrives, also through
//! another server, because the leader [deduplicates](super::sessions) it. After that term, this server's own log shows
//! which of its commands were certainly not committed.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use tokio::time::Instant;
use trireme_kv::flow_control::PriorityLevel;
use trireme_kv::{limits, request_id};
use trireme_mvcc::outcome::Outcome;
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::propose_result::Outcome as Wire;

use super::appends::transfer_time;
use super::node::Node;
use super::pool::{Purpose, causes};
use super::propose::ProposalOutcome;
use super::route::Route;

/// Time without a response after which a batch is sent again. It doubles each time.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// Gets commands committed by the leader of `route`, which is then the route that was used last. An error applies to
/// all commands.
pub(super) async fn propose(
    node: &Node,
    route: &mut Route,
    commands: Vec<(PriorityLevel, Bytes)>,
    request_ids: &[Arc<str>],
    deadline: Instant,
) -> Result<Vec<ProposalOutcome>, ProposalOutcome> {
    let (term, leader, first_index) = (route.term, route.leader, node.applied_index() + 1);
    let batch = node.session.begin(term);
    let (priority_levels, commands) = commands
        .into_iter()
        .map(|(level, command)| (level_to_wire(level), command))
        .unzip();
    let request = proto::ProposeRequest {
        commands,
        timeout_ms: u64::try_from((deadline - Instant::now()).as_millis()).unwrap_or(u64::MAX),
        priority_levels,
        pass_on: false,
        id: Some(batch.id),
    };
    let response = if node.heartbeats.deduplicates(route) {
        tokio::select! {
            biased;
            response = call_until_answered(node, route, &request, request_ids) => response?,
            outcomes = outcomes_after_term(node, (term, leader), first_index, &request.commands) => return outcomes,
            () = tokio::time::sleep_until(deadline) => return Err(ProposalOutcome::Unknown("no response from the leader in time".into())),
        }
    } else {
        let called = call(node, route, request, request_ids, deadline);
        node.await_outcome(called, deadline)
            .await
            .map_err(ProposalOutcome::Unknown)??
    };
    Ok(response.results.into_iter().map(outcome_from_wire).collect())
}

/// Sends a batch until its outcome is certain. Never returns if the term ends before that.
async fn call_until_answered(
    node: &Node,
    route: &mut Route,
    request: &proto::ProposeRequest,
    request_ids: &[Arc<str>],
) -> Result<proto::ProposeResponse, ProposalOutcome> {
    let mut timeout = RESEND_AFTER + transfer_time(&request.commands);
    let mut is_first = true;
    loop {
        let deadline = Instant::now() + node.timeout(timeout);
        match call(node, route, request.clone(), request_ids, deadline).await {
            Ok(response) if is_final(&response) || is_first && is_rejection(&response) => return Ok(response),
            Err(unsent @ ProposalOutcome::NotAccepted(_)) if is_first => return Err(unsent),
            Ok(_) | Err(_) => is_first = false,
        }
        if Instant::now() >= deadline {
            timeout *= 2;
        }
        *route = loop {
            tokio::time::sleep(limits::LEADER_RETRY_PAUSE).await;
            match node.route_to_leader() {
                Some(next) if next.term == route.term && node.heartbeats.deduplicates(&next) => break next,
                Some(_) | None => {}
            }
        };
    }
}

/// A server that was rolled back to an earlier version applies commands without deduplication.
fn is_final(response: &proto::ProposeResponse) -> bool {
    let mut results = response.results.iter();
    response.deduplicated || results.any(|result| matches!(result.outcome, Some(Wire::Applied(_))))
}

fn is_rejection(response: &proto::ProposeResponse) -> bool {
    let mut results = response.results.iter();
    results.all(|result| matches!(result.outcome, Some(Wire::NotLeader(_))))
}

/// Waits until an entry of a later term is applied, after which no entry of `term` can be committed, and looks for the
/// commands in the log from `first_index` on.
async fn outcomes_after_term(
    node: &Node,
    (term, leader): (u64, u64),
    first_index: u64,
    commands: &[Bytes],
) -> Result<Vec<ProposalOutcome>, ProposalOutcome> {
    let unknown = || ProposalOutcome::Unknown("the leader changed while the write was in progress".into());
    // The view changes far less often than the applied position.
    let (mut cluster, mut applied) = (node.views.cluster.clone(), node.applied.clone());
    cluster.wait_for(|view| view.term > term).await.map_err(|_| unknown())?;
    let ended = applied.wait_for(|id| id.is_some_and(|id| id.leader_id.term > term));
    let end = ended.await.map_err(|_| unknown())?.map_or(0, |id| id.index);
    let mut absent: BTreeSet<&[u8]> = commands.iter().map(|command| &command[..]).collect();
    let mut next = first_index;
    while next < end && !absent.is_empty() {
        let entries = node
            .log
            .read_apart(next, end, limits::APPLY_BATCH_BYTES)
            .await
            .unwrap_or_default();
        if entries.first().is_none_or(|entry| entry.log_id.index != next) {
            // A snapshot has replaced them.
            absent.clear();
        }
        next += entries.len() as u64;
        for entry in entries {
            if let EntryPayload::Normal(command) = entry.payload {
                absent.remove(&command.0[..]);
            }
        }
    }
    // An equal command in the log can be another client's, so only the old leader knows the outcome. If it has
    // transferred the leadership, its response is on the way.
    if commands.iter().any(|command| !absent.contains(&command[..])) && node.responds(leader) {
        tokio::time::sleep(node.timeout(limits::LEADER_CHANGE_GRACE)).await;
    }
    let outcome = |command: &Bytes| match absent.contains(&command[..]) {
        true => ProposalOutcome::NotAccepted("the leader changed".into()),
        false => unknown(),
    };
    Ok(commands.iter().map(outcome).collect())
}

/// Sends a batch once, and records the result in the routes.
async fn call(
    node: &Node,
    route: &Route,
    request: proto::ProposeRequest,
    request_ids: &[Arc<str>],
    deadline: Instant,
) -> Result<proto::ProposeResponse, ProposalOutcome> {
    let Route { server, pass_on, .. } = *route;
    let mut pick = node
        .pool
        .get(server, &route.address, Purpose::Forward)
        .map_err(|error| {
            node.routes.note_failure(route);
            ProposalOutcome::NotAccepted(error.to_string())
        })?;
    let mut request = tonic::Request::new(proto::ProposeRequest { pass_on, ..request });
    request_id::attach(request.metadata_mut(), request_ids);
    let failure = match tokio::time::timeout_at(deadline, pick.client.propose(request)).await {
        Ok(Ok(response)) => {
            if is_rejection(response.get_ref()) {
                node.routes.note_refusal(route);
            }
            return Ok(response.into_inner());
        }
        Ok(Err(status)) if causes(&status).any(<dyn Error>::is::<tonic::ConnectError>) => {
            ProposalOutcome::NotAccepted(format!("cannot reach server {server}: {}", status.message()))
        }
        Ok(Err(status)) => ProposalOutcome::Unknown(format!(
            "the connection to server {server} failed after the write was sent: {}",
            status.message()
        )),
        Err(_) => ProposalOutcome::Unknown(format!("no response from server {server} in time")),
    };
    node.pool.discard(server, Purpose::Forward, &pick);
    node.routes.note_failure(route);
    Err(failure)
}

/// Relays a batch of a server that cannot reach the leader. It is sent once.
pub(super) async fn relay(
    node: &Node,
    route: &Route,
    request: proto::ProposeRequest,
    deadline: Instant,
) -> proto::ProposeResponse {
    let count = request.commands.len();
    let relayed = if request.id.is_some_and(|id| id.term != route.term) {
        // The leader of another term may run a version that ignores the id.
        Err(ProposalOutcome::NotAccepted("the leader changed".into()))
    } else {
        let called = node
            .await_outcome(call(node, route, request, &[], deadline), deadline)
            .await;
        called.unwrap_or_else(|what| Err(ProposalOutcome::Unknown(what)))
    };
    relayed.unwrap_or_else(|fate| response(node, (0..count).map(|_| fate.for_all()), false))
}

/// Encodes the outcomes of a batch for its sender.
pub(super) fn response(
    node: &Node,
    outcomes: impl IntoIterator<Item = ProposalOutcome>,
    deduplicated: bool,
) -> proto::ProposeResponse {
    let leader = node.view().leader.unwrap_or(0);
    let results = outcomes
        .into_iter()
        .map(|outcome| outcome_to_wire(outcome, leader))
        .collect();
    proto::ProposeResponse { results, deduplicated }
}

fn level_to_wire(level: PriorityLevel) -> i32 {
    match level {
        PriorityLevel::System => proto::ProposalLevel::System,
        PriorityLevel::Users => proto::ProposalLevel::Users,
        PriorityLevel::Bulk => proto::ProposalLevel::Bulk,
    }
    .into()
}

/// Reads the commands with their priority levels. The level defaults to `users`.
pub(crate) fn commands_from_wire(request: proto::ProposeRequest) -> Vec<(PriorityLevel, Bytes)> {
    let levels = request
        .priority_levels
        .into_iter()
        .map(|level| match proto::ProposalLevel::try_from(level) {
            Ok(proto::ProposalLevel::System) => PriorityLevel::System,
            Ok(proto::ProposalLevel::Bulk) => PriorityLevel::Bulk,
            Ok(proto::ProposalLevel::Unspecified | proto::ProposalLevel::Users) | Err(_) => PriorityLevel::Users,
        });
    levels
        .chain(std::iter::repeat(PriorityLevel::Users))
        .zip(request.commands)
        .collect()
}

pub(super) fn outcome_from_wire(result: proto::ProposeResult) -> ProposalOutcome {
    match result.outcome {
        Some(Wire::Applied(proto::Applied { log_index, result })) => match Outcome::decode(result) {
            Ok(outcome) => ProposalOutcome::Applied { log_index, outcome },
            Err(error) => ProposalOutcome::Unknown(format!("cannot decode the leader's response: {error}")),
        },
        Some(Wire::NotLeader(proto::NotLeader { leader_id: _, reason })) => ProposalOutcome::NotAccepted(reason),
        Some(Wire::Unknown(why)) => ProposalOutcome::Unknown(why),
        Some(Wire::Overloaded(proto::Unit {})) => ProposalOutcome::Overloaded,
        None => ProposalOutcome::Unknown("the leader's response is empty".into()),
    }
}

/// Encodes an outcome for the follower.
pub(crate) fn outcome_to_wire(attempt: ProposalOutcome, leader_id: u64) -> proto::ProposeResult {
    let outcome = match attempt {
        ProposalOutcome::Applied { log_index, outcome } => Wire::Applied(proto::Applied {
            log_index,
            result: outcome.encode(),
        }),
        ProposalOutcome::NotAccepted(reason) => Wire::NotLeader(proto::NotLeader { leader_id, reason }),
        ProposalOutcome::Unknown(why) => Wire::Unknown(why),
        ProposalOutcome::Overloaded => Wire::Overloaded(proto::Unit {}),
    };
    proto::ProposeResult { outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_levels_survive_the_wire_and_default_to_users() {
        let check = |priority_levels: Vec<i32>, expected: [PriorityLevel; 3]| {
            let request = proto::ProposeRequest {
                commands: ["a", "b", "c"].map(Bytes::from).to_vec(),
                timeout_ms: 1,
                priority_levels,
                ..Default::default()
            };
            let read = commands_from_wire(request);
            assert_eq!(read.iter().map(|(level, _)| *level).collect::<Vec<_>>(), expected);
            assert_eq!(read[2].1, "c");
        };
        check(PriorityLevel::ALL.map(level_to_wire).to_vec(), PriorityLevel::ALL);
        check(vec![], [PriorityLevel::Users; 3]);
        check(
            vec![level_to_wire(PriorityLevel::Bulk), 99],
            [PriorityLevel::Bulk, PriorityLevel::Users, PriorityLevel::Users],
        );
    }
}
