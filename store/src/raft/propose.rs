//! Replicates a command: it joins a batch, which this server proposes if it leads, else sends to the leader.
//!
//! A command that may have been accepted is never proposed again, because hidden retries duplicate writes. Only a command
//! that was certainly not accepted is retried, until a time limit.

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::sync::oneshot;
use tokio::time::Instant;
use trireme_kv::flow_control::{OverloadReason, PriorityLevel};
use trireme_kv::{KvError, limits, request_id};
use trireme_mvcc::command::Command;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::release;

use super::batch::Proposal;
use super::messages;
use super::node::Node;
use super::types::{Command as Proposed, CommittedLeaderId, TypeConfig};

/// Outcome of a command at one server.
#[derive(Debug)]
pub(crate) enum ProposalOutcome {
    /// The command was applied.
    Applied {
        log_index: u64,
        /// Result of the state machine.
        outcome: Outcome,
    },
    /// The command was certainly not accepted.
    NotAccepted(String),
    /// The command may have been accepted.
    Unknown(String),
    /// The command was rejected because of overload.
    Overloaded,
}

impl ProposalOutcome {
    /// The same outcome for another command of the batch, none of which was applied.
    pub(super) fn for_all(&self) -> Self {
        match self {
            Self::NotAccepted(why) => Self::NotAccepted(why.clone()),
            Self::Unknown(why) => Self::Unknown(why.clone()),
            Self::Overloaded | Self::Applied { .. } => Self::Overloaded,
        }
    }
}

impl Node {
    /// Replicates an encoded command of the cluster itself, and waits until it is applied on this server.
    pub(crate) async fn propose(&self, command: Bytes) -> Result<Outcome, KvError> {
        self.propose_in(PriorityLevel::System, command).await
    }

    /// Replicates an encoded command with a priority level, and waits until it is applied on this server.
    pub(crate) async fn propose_in(&self, level: PriorityLevel, command: Bytes) -> Result<Outcome, KvError> {
        let _counted = self.proposal_metrics.in_flight.hold();
        let overloaded = || {
            self.proposal_metrics.refused.add(1);
            KvError::Overloaded(self.engine.flow_control().refuse(level, OverloadReason::ProposalBytes))
        };
        let Ok(_permit) = self.proposals[level.index()].try_acquire_many(units([&command])) else {
            return Err(overloaded());
        };
        let start = Instant::now();
        loop {
            let deadline = start + self.timeout(limits::PROPOSAL_DEADLINE);
            if let Some(stopped) = self.stopped() {
                return Err(stopped);
            }
            let attempt = self.attempt(level, command.clone(), deadline).await;
            match attempt {
                ProposalOutcome::Applied { outcome, .. } => return Ok(outcome),
                ProposalOutcome::Unknown(what) => return Err(KvError::UnknownOutcome(what)),
                ProposalOutcome::Overloaded => return Err(overloaded()),
                ProposalOutcome::NotAccepted(why) if start.elapsed() >= self.timeout(limits::LEADER_WAIT) => {
                    return Err(KvError::Unavailable(why));
                }
                ProposalOutcome::NotAccepted(_) => self.pause_for_leader(start).await,
            }
        }
    }

    /// Adds a command to the next batch.
    async fn attempt(&self, level: PriorityLevel, command: Bytes, deadline: Instant) -> ProposalOutcome {
        let (answer, answered) = oneshot::channel();
        let proposal = Proposal {
            command,
            request_id: request_id::current(),
            deadline,
            answer,
        };
        if self.batches[level.index()].send(proposal).await.is_err() {
            return ProposalOutcome::NotAccepted("this server is stopping".into());
        }
        answered
            .await
            .unwrap_or_else(|_| ProposalOutcome::Unknown("this server stopped while the write was in progress".into()))
    }

    /// Proposes forwarded commands as the leader. Skips invalid commands and priority levels
    /// without capacity.
    pub(crate) async fn propose_forwarded(
        &self,
        commands: Vec<(PriorityLevel, Bytes)>,
        term: Option<u64>,
        deadline: Instant,
    ) -> Vec<ProposalOutcome> {
        let room = PriorityLevel::ALL.map(|level| {
            let of_level = commands.iter().filter(|(of, _)| *of == level);
            let units = units(of_level.map(|(_, command)| command));
            self.proposals[level.index()].try_acquire_many(units).ok()
        });
        let refuse = |(level, command): &(PriorityLevel, Bytes)| match &room[level.index()] {
            None => Some(ProposalOutcome::Overloaded),
            Some(_) => check(command).err().map(ProposalOutcome::NotAccepted),
        };
        let mut refusals: Vec<Option<ProposalOutcome>> = commands.iter().map(refuse).collect();
        let accepted = commands
            .into_iter()
            .zip(&refusals)
            .filter(|(_, refusal)| refusal.is_none());
        let accepted: Vec<Bytes> = accepted.map(|((_, command), _)| command).collect();
        let mut answers = Vec::new();
        if !accepted.is_empty() {
            answers = self.propose_all(accepted, term, deadline).await;
        }
        let mut answers = answers.into_iter();
        let answer = |refusal: &mut Option<ProposalOutcome>| {
            refusal
                .take()
                .or_else(|| answers.next())
                .unwrap_or_else(|| ProposalOutcome::Unknown("consensus gave no result".into()))
        };
        refusals.iter_mut().map(answer).collect()
    }

    /// Proposes commands as the leader; with a `term`, only as the leader of that term.
    pub(crate) async fn propose_all(
        &self,
        commands: Vec<Bytes>,
        term: Option<u64>,
        deadline: Instant,
    ) -> Vec<ProposalOutcome> {
        let count = commands.len();
        if !self.reaches_majority() {
            return (0..count)
                .map(|_| ProposalOutcome::NotAccepted(messages::NO_MAJORITY.into()))
                .collect();
        }
        let term = CommittedLeaderId::new(term.unwrap_or_else(|| self.view().term));
        let mut answers = Vec::with_capacity(count);
        // openraft appends all writes that it finds in its queue together, so this task must not yield in between.
        tokio::task::unconstrained(async {
            for command in commands {
                let (responder, answer) = ProgressResponder::complete_only();
                // An error drops the responder.
                let _ = self
                    .raft
                    .write(Proposed(command))
                    .with_leader(term)
                    .responder(responder)
                    .await;
                answers.push(answer);
            }
        })
        .await;
        let mut attempts = Vec::with_capacity(count);
        let all = async {
            for answer in answers {
                attempts.push(match answer.await {
                    Ok(Ok(response)) => applied(response.log_id.index, response.data.outcome),
                    Ok(Err(error)) => refused(&error),
                    Err(_) => ProposalOutcome::Unknown("consensus has ended".into()),
                });
            }
        };
        if let Err(what) = self.await_outcome(all, deadline).await {
            attempts.resize_with(count, || ProposalOutcome::Unknown(what.clone()));
        }
        attempts
    }
}

/// Validates a command of another server. A command that cannot be decoded could never be applied: every server would
/// stop at it, after each restart again (I9).
pub(super) fn check(command: &Bytes) -> Result<(), String> {
    let refused = |why: &dyn std::fmt::Display| format!("the leader rejected the command: {why}");
    let command = Command::decode(command.clone()).map_err(|error| refused(&error))?;
    if let Command::RaiseVersion { to } = &command {
        release::own().supports(*to).map_err(|error| refused(&error))?;
    }
    command.check().map_err(|error| refused(&error))
}

/// Size of commands in units of [`limits::PROPOSAL_MIN_BYTES`].
fn units<'a>(commands: impl IntoIterator<Item = &'a Bytes>) -> u32 {
    let units: usize = commands
        .into_iter()
        .map(|command| command.len() / limits::PROPOSAL_MIN_BYTES + 1)
        .sum();
    u32::try_from(units).unwrap_or(u32::MAX)
}

fn applied(log_index: u64, outcome: Option<Outcome>) -> ProposalOutcome {
    match outcome {
        Some(outcome) => ProposalOutcome::Applied { log_index, outcome },
        None => ProposalOutcome::Unknown("the state machine gave no result".into()),
    }
}

/// Converts an error of openraft. It distinguishes an entry that was never appended from one that was discarded here
/// and may still be committed by another leader.
fn refused(error: &ClientWriteError<TypeConfig>) -> ProposalOutcome {
    match error {
        ClientWriteError::ForwardToLeader(forward) => {
            ProposalOutcome::NotAccepted(messages::not_leading(forward.reason).to_owned())
        }
        ClientWriteError::LogEntryDiscarded(_) => ProposalOutcome::Unknown("the leader changed".into()),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposalOutcome::NotAccepted(messages::not_written(error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_count_by_their_size_but_never_for_nothing() {
        let sized = |length: usize| Bytes::from(vec![0; length]);
        let unit = limits::PROPOSAL_MIN_BYTES;
        assert_eq!(units([&sized(0)]), 1);
        assert_eq!(units(&[sized(1), sized(unit - 1)]), 2);
        assert_eq!(units([&sized(10 * unit)]), 11);
        // An idle leader accepts the largest message of a follower.
        let most = units([&sized(limits::PROPOSAL_BATCH_BYTES + limits::COMMAND_BYTES)]);
        for bytes in limits::PROPOSALS_IN_FLIGHT_BYTES_BY_LEVEL {
            assert!((most as usize) < bytes / unit);
        }
    }
}
