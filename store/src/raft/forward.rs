//! Forwards commands from a follower to the leader.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use trireme_kv::flow_control::PriorityLevel;
use trireme_kv::request_id;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::propose_result::Outcome as Wire;

use super::node::Node;
use super::pool::Purpose;
use super::propose::ProposalOutcome;
use super::route::Route;

/// Sends commands to the leader, or to a server that relays them. An error applies to all commands.
pub(super) async fn call(
    node: &Node,
    route: &Route,
    commands: Vec<(PriorityLevel, Bytes)>,
    request_ids: &[Arc<str>],
    deadline: Instant,
) -> Result<Vec<ProposalOutcome>, ProposalOutcome> {
    let server = route.server;
    let mut pick = node
        .pool
        .get(server, &route.address, Purpose::Forward)
        .map_err(|error| {
            node.routes.note_failure(route);
            ProposalOutcome::NotAccepted(error.to_string())
        })?;
    let left = deadline.saturating_duration_since(Instant::now());
    let timeout_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    let (priority_levels, commands) = commands
        .into_iter()
        .map(|(level, command)| (level_to_wire(level), command))
        .unzip();
    let request = proto::ProposeRequest {
        commands,
        timeout_ms,
        priority_levels,
        pass_on: route.pass_on,
    };
    let mut request = tonic::Request::new(request);
    request_id::attach(request.metadata_mut(), request_ids);
    match tokio::time::timeout(left, pick.client.propose(request)).await {
        Ok(Ok(response)) => {
            let attempts: Vec<ProposalOutcome> = response
                .into_inner()
                .results
                .into_iter()
                .map(outcome_from_wire)
                .collect();
            if attempts
                .iter()
                .any(|attempt| matches!(attempt, ProposalOutcome::NotAccepted(_)))
            {
                node.routes.note_refusal(route);
            }
            Ok(attempts)
        }
        Ok(Err(status)) => {
            node.pool.discard(server, Purpose::Forward, &pick);
            node.routes.note_failure(route);
            Err(if never_sent(&status) {
                ProposalOutcome::NotAccepted(format!("cannot reach server {server}: {}", status.message()))
            } else {
                ProposalOutcome::Unknown(format!(
                    "the connection to server {server} failed after the write was sent: {}",
                    status.message()
                ))
            })
        }
        Err(_) => {
            node.pool.discard(server, Purpose::Forward, &pick);
            node.routes.note_failure(route);
            Err(ProposalOutcome::Unknown(format!(
                "no response from server {server} in time"
            )))
        }
    }
}

/// Relays commands of a server that cannot reach the leader. They are sent once.
pub(super) async fn pass_on(
    node: &Node,
    route: &Route,
    commands: Vec<(PriorityLevel, Bytes)>,
    deadline: Instant,
) -> Vec<ProposalOutcome> {
    let count = commands.len();
    let called = call(node, route, commands, &[], deadline);
    let passed = node.await_outcome(called, deadline).await;
    match passed.unwrap_or_else(|what| Err(ProposalOutcome::Unknown(what))) {
        Ok(attempts) => attempts,
        Err(fate) => (0..count).map(|_| fate.for_all()).collect(),
    }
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

/// Returns true if the request was never sent, because there was no connection.
pub(crate) fn never_sent(status: &tonic::Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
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
                pass_on: false,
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
