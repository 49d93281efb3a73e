//! Collects commands into batches and replicates each batch.
//!
//! A batch starts with all waiting commands. A small batch starts at once. After a large one the next batch waits a
//! little, and it also waits while the maximum number of batches is in flight. Commands of the priority levels
//! `system`, `users` and `bulk` go in this order, and each level has a share of the batch. The commands of a batch
//! share one sync of the leader's log, one message to the leader, and one wait for this server's replica.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_kv::flow_control::PriorityLevel;
use trireme_kv::limits;

use super::batch_delay::BatchDelay;
use super::forward;
use super::node::{Node, WaitError};
use super::propose::ProposalOutcome;

/// Command that waits for its batch.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    /// Id of the API request that caused it, if requests are traced.
    pub(crate) request_id: Option<Arc<str>>,
    /// Time at which the caller gives up.
    pub(crate) deadline: Instant,
    /// Receives the outcome.
    pub(crate) answer: oneshot::Sender<ProposalOutcome>,
}

/// Task that builds the batches.
pub(crate) struct Batcher {
    node: Arc<Node>,
    queues: [mpsc::Receiver<Proposal>; 3],
    in_flight: Arc<Semaphore>,
}

/// Creates the queues, one for each priority level.
pub(crate) fn queues() -> ([mpsc::Sender<Proposal>; 3], [mpsc::Receiver<Proposal>; 3]) {
    let [system, users, bulk] = PriorityLevel::ALL.map(|_| mpsc::channel(limits::PROPOSAL_QUEUE_COMMANDS));
    ([system.0, users.0, bulk.0], [system.1, users.1, bulk.1])
}

impl Batcher {
    pub(crate) fn new(node: Arc<Node>, queues: [mpsc::Receiver<Proposal>; 3]) -> Self {
        Self {
            node,
            queues,
            in_flight: Arc::new(Semaphore::new(limits::PROPOSAL_BATCHES_IN_FLIGHT)),
        }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut earliest = Instant::now();
        loop {
            let next = async {
                tokio::time::sleep_until(earliest).await;
                let permit = self.in_flight.clone().acquire_owned().await.ok()?;
                let [system, users, bulk] = &mut self.queues;
                let first = tokio::select! {
                    biased;
                    first = system.recv() => (PriorityLevel::System, first?),
                    first = users.recv() => (PriorityLevel::Users, first?),
                    first = bulk.recv() => (PriorityLevel::Bulk, first?),
                };
                Some((permit, first))
            };
            let (permit, (level, first)) = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                next = next => match next {
                    Some(next) => next,
                    None => return,
                },
            };
            let queues = &mut self.queues;
            let take = |level: PriorityLevel| queues[level.index()].try_recv().ok();
            let batch = fill((level, first), |proposal| proposal.command.len(), take);
            earliest = Instant::now() + BatchDelay::PROPOSALS.after(batch.len());
            self.node.proposal_metrics.batches.observe(batch.len() as u64);
            trireme_task::spawn(replicate_batch(self.node.clone(), batch, permit));
        }
    }
}

/// Selects the commands of a batch. Each priority level first gets its share, then the rest is filled in the order of
/// the levels. `first` is always included.
fn fill<P>(
    first: (PriorityLevel, P),
    bytes_of: impl Fn(&P) -> usize,
    mut take: impl FnMut(PriorityLevel) -> Option<P>,
) -> Vec<(PriorityLevel, P)> {
    const WHOLE: usize = limits::PROPOSAL_BATCH_COMMANDS;
    let shares = PriorityLevel::ALL.into_iter().zip(limits::PROPOSAL_BATCH_SHARES);
    let rest = PriorityLevel::ALL.into_iter().map(|level| (level, WHOLE));
    let mut bytes = 0;
    let mut batch = vec![first];
    for (level, commands) in shares.chain(rest) {
        // A share applies to the number of commands and to their bytes.
        let bytes_max = limits::PROPOSAL_BATCH_BYTES / WHOLE * commands;
        while batch.len() < commands && bytes < bytes_max {
            let Some(proposal) = take(level) else { break };
            bytes += bytes_of(&proposal);
            batch.push((level, proposal));
        }
    }
    batch
}

async fn replicate_batch(node: Arc<Node>, batch: Vec<(PriorityLevel, Proposal)>, permit: OwnedSemaphorePermit) {
    let mut deadline = Instant::now();
    let mut commands = Vec::with_capacity(batch.len());
    let mut answers = Vec::with_capacity(batch.len());
    let mut request_ids = Vec::new();
    for (level, proposal) in batch {
        deadline = deadline.max(proposal.deadline);
        commands.push((level, proposal.command));
        answers.push(proposal.answer);
        request_ids.extend(proposal.request_id);
    }
    let stop = node.stop_token().clone();
    let attempts = tokio::select! {
        attempts = attempts(&node, commands, &request_ids, deadline, permit) => attempts,
        () = stop.cancelled() => Err(ProposalOutcome::Unknown("this server is stopping".into())),
    };
    match attempts {
        Ok(attempts) if attempts.len() == answers.len() => {
            for (attempt, answer) in attempts.into_iter().zip(answers) {
                // The caller may have given up.
                let _ = answer.send(attempt);
            }
        }
        Ok(_) => share(
            answers,
            &ProposalOutcome::Unknown("the leader's response has the wrong number of outcomes".into()),
        ),
        Err(fate) => share(answers, &fate),
    }
}

/// Sends the same outcome to all commands of a batch.
fn share(answers: Vec<oneshot::Sender<ProposalOutcome>>, fate: &ProposalOutcome) {
    for answer in answers {
        let _ = answer.send(fate.for_all());
    }
}

/// Sends a batch to the leader, then waits until this server has applied it. So a caller can read its own write here.
async fn attempts(
    node: &Node,
    commands: Vec<(PriorityLevel, Bytes)>,
    request_ids: &[Arc<str>],
    deadline: Instant,
    permit: OwnedSemaphorePermit,
) -> Result<Vec<ProposalOutcome>, ProposalOutcome> {
    let Some(mut route) = node.route_to_leader() else {
        return Err(ProposalOutcome::NotAccepted("no leader is known".into()));
    };
    let mut attempts = if route.leader == node.config.server_id {
        let commands = commands.into_iter().map(|(_, command)| command).collect();
        node.propose_all(commands, None, deadline).await
    } else {
        forward::propose(node, &mut route, commands, request_ids, deadline).await?
    };
    // Consensus has finished this batch. The next one may start while this one waits for the replica.
    drop(permit);
    let reached = attempts.iter().filter_map(|attempt| match attempt {
        ProposalOutcome::Applied { log_index, .. } => Some(*log_index),
        ProposalOutcome::NotAccepted(_) | ProposalOutcome::Unknown(_) | ProposalOutcome::Overloaded => None,
    });
    let Some(last) = reached.max() else {
        return Ok(attempts);
    };
    let patience = if route.pass_on {
        deadline.min(Instant::now() + node.timeout(limits::RELAY_CATCH_UP))
    } else {
        deadline
    };
    if let Err(error) = node.wait_applied_index(last, patience).await {
        if route.pass_on && matches!(error, WaitError::Deadline) {
            // The outcome is certain. The leader cannot reach this server, and its readers use other servers.
            return Ok(attempts);
        }
        let what = match error {
            WaitError::Deadline => {
                format!("the write was applied at log index {last} or before, but this server has not caught up")
            }
            WaitError::Stopped => "this server stopped while the write was in progress".into(),
        };
        for attempt in &mut attempts {
            if matches!(attempt, ProposalOutcome::Applied { .. }) {
                *attempt = ProposalOutcome::Unknown(what.clone());
            }
        }
    }
    Ok(attempts)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Fills a batch from queues with these numbers of commands, and checks how many of each level it has.
    fn check(waiting: [usize; 3], bytes: usize, expected: [usize; 3]) {
        let mut queues = waiting.map(|count| VecDeque::from(vec![bytes; count]));
        let first = PriorityLevel::ALL
            .into_iter()
            .find_map(|level| Some((level, queues[level.index()].pop_front()?)));
        let batch = fill(
            first.unwrap(),
            |bytes| *bytes,
            |level| queues[level.index()].pop_front(),
        );
        let count = |level| batch.iter().filter(|(of, _)| *of == level).count();
        assert_eq!(PriorityLevel::ALL.map(count), expected, "{waiting:?} of {bytes} bytes");
        assert!(batch.is_sorted_by_key(|(level, _)| *level) || batch.len() == limits::PROPOSAL_BATCH_COMMANDS);
    }

    #[test]
    fn every_priority_level_has_a_share_of_a_batch() {
        const MANY: usize = 5_000;
        // A single level can fill the whole batch.
        check([3, 0, 0], 10, [3, 0, 0]);
        check([MANY, 0, 0], 10, [1_024, 0, 0]);
        check([0, MANY, 0], 10, [0, 1_024, 0]);
        check([0, 0, MANY], 10, [0, 0, 1_024]);
        // With all levels busy, each gets its share.
        check([MANY, MANY, MANY], 10, [512, 384, 128]);
        check([1, MANY, MANY], 10, [1, 895, 128]);
        check([MANY, 0, MANY], 10, [512, 0, 512]);
        check([MANY, 5, 0], 10, [1_019, 5, 0]);
        // The shares apply to bytes, too. The first command of a batch does not count, and a command that starts below
        // the limit is included.
        check([MANY, MANY, MANY], 64 << 10, [9, 6, 2]);
    }
}
