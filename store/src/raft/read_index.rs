//! Read index: the log index that this replica must have applied before it serves a linearizable read.
//!
//! It is the commit index of the leader, read after the request arrived and after a majority has confirmed the leader.
//! All reads that wait when a round starts share it; later reads share the next round. This relies on no clock (D5).

use std::pin::pin;
use std::sync::Arc;

use openraft::{LinearizerOption, ReadPolicy};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_kv::{KvError, limits};
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::read_index_response::Outcome;

use super::batch_delay::BatchDelay;
use super::messages;
use super::node::{Node, WaitError};
use super::pool::Purpose;
use super::route::Route;
use super::view::Role;

/// Read that waits for its read index, or renewal that waits until a majority knows it.
#[derive(Debug)]
pub(crate) struct ReadWaiter {
    answer: oneshot::Sender<Result<u64, KvError>>,
    /// Id of the renewed lease.
    renewing: Option<i64>,
}

/// Task that runs the rounds.
pub(crate) struct ReadIndexer {
    node: Arc<Node>,
    waiters: mpsc::UnboundedReceiver<ReadWaiter>,
}

impl ReadIndexer {
    pub(crate) fn new(node: Arc<Node>, waiters: mpsc::UnboundedReceiver<ReadWaiter>) -> Self {
        Self { node, waiters }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut sharing: Vec<ReadWaiter> = Vec::new();
        let mut earliest = Instant::now();
        loop {
            let next = async {
                tokio::time::sleep_until(earliest).await;
                self.waiters.recv_many(&mut sharing, usize::MAX).await
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                count = next => if count == 0 { return },
            }
            earliest = Instant::now() + BatchDelay::READS.after(sharing.len());
            self.node.read_metrics.rounds.add(1);
            self.node.read_metrics.reads.add(sharing.len() as u64);
            let renewing: Vec<i64> = sharing.iter().filter_map(|waiter| waiter.renewing).collect();
            // This server is one of the majority.
            self.node.engine.leases().renewing(&renewing);
            self.node.renewing.set(renewing);
            let result = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                result = self.node.find_read_index() => result,
            };
            self.node.renewing.set(Vec::new());
            for waiter in sharing.drain(..) {
                // The read may have been cancelled.
                let _ = waiter.answer.send(result.clone());
            }
        }
    }
}

impl Node {
    /// Waits until this replica may serve a linearizable read that starts now.
    pub async fn linearizable(&self) -> Result<(), KvError> {
        let faults = self.config.faults();
        if faults.reads_own_replica() && self.view().role == Role::Follower {
            return Ok(());
        }
        let deadline = Instant::now() + self.timeout(limits::READ_DEADLINE);
        let index = self.read_index().await?;
        match self.wait_applied_index(index, deadline).await {
            Ok(()) => Ok(()),
            Err(WaitError::Deadline) => Err(KvError::Unavailable("this server has not caught up".into())),
            Err(WaitError::Stopped) => Err(stopped()),
        }
    }

    /// Returns the read index for a read that starts now.
    pub(crate) async fn read_index(&self) -> Result<u64, KvError> {
        self.share_round(None).await
    }

    /// Like [`read_index`](Self::read_index). If this server is the leader, a majority then knows about the renewal of
    /// the lease `renewing`.
    pub(crate) async fn share_round(&self, renewing: Option<i64>) -> Result<u64, KvError> {
        let _counted = self.read_metrics.waiting.hold();
        let (answer, answered) = oneshot::channel();
        let waiter = ReadWaiter { answer, renewing };
        self.reads.send(waiter).map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }

    /// Runs one round, with retries while there is no leader.
    async fn find_read_index(&self) -> Result<u64, KvError> {
        let start = Instant::now();
        let mut why = "no leader is known".to_owned();
        while start.elapsed() < self.timeout(limits::READ_DEADLINE) {
            if let Some(stopped) = self.stopped() {
                return Err(stopped);
            }
            let asked = match self.route_to_leader() {
                Some(route) if route.leader == self.config.server_id => self.own_read_index().await,
                Some(route) => self.ask_read_index(&route).await,
                None => Err("no leader is known".into()),
            };
            match asked {
                Ok(index) => return Ok(index),
                Err(reason) => why = reason,
            }
            self.pause_for_leader(start).await;
        }
        Err(KvError::Unavailable(why))
    }

    /// As the leader: asks openraft, which asks a majority.
    pub(crate) async fn own_read_index(&self) -> Result<u64, String> {
        if self.config.faults().trusts_its_lease() && self.views.leadership.borrow().is_some() {
            return Ok(self.applied_index());
        }
        if !self.reaches_majority() {
            // The round would keep the followers that this server still reaches from electing another leader.
            return Err(messages::NO_MAJORITY.into());
        }
        let timeout = self.timeout(limits::READ_INDEX_TIMEOUT);
        let mut round = pin!(
            self.raft
                .get_read_linearizer(LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timeout))
        );
        let start = Instant::now();
        while start.elapsed() < timeout {
            match tokio::time::timeout(self.timeout(self.config.timings.heartbeat_period()), &mut round).await {
                Ok(Ok(linearizer)) => return Ok(linearizer.read_log_id().index()),
                Ok(Err(error)) => return Err(messages::no_read_index(&error)),
                // openraft does not repeat a message that was lost with its connection.
                Err(_) => self.send_empty_appends().await,
            }
        }
        Err("no majority confirmed the leader in time".into())
    }

    /// As a follower: asks the leader, but only while it leads.
    pub(crate) async fn ask_read_index(&self, route: &Route) -> Result<u64, String> {
        self.ask_padded(route, 0).await
    }

    /// Asks with a request that is `padding_bytes` larger than needed.
    pub(super) async fn ask_padded(&self, route: &Route, padding_bytes: usize) -> Result<u64, String> {
        let server = route.server;
        let mut pick = self
            .pool
            .get(server, &route.address, Purpose::Forward)
            .map_err(|error| error.to_string())?;
        let mut cluster = self.views.cluster.clone();
        let deposed = cluster.wait_for(|view| view.leader != Some(route.leader));
        let request = proto::ReadIndexRequest {
            pass_on: route.pass_on,
            padding: vec![0; padding_bytes].into(),
        };
        let answer = tokio::select! {
            answer = pick.client.read_index(request) => answer,
            _ = deposed => return Err("the leader changed".into()),
            () = tokio::time::sleep(self.timeout(limits::READ_INDEX_TIMEOUT)) => {
                self.routes.note_failure(route);
                return Err(format!("no response from server {server} in time"));
            }
        };
        match answer {
            Ok(response) => match response.into_inner().outcome {
                Some(Outcome::LogIndex(index)) => {
                    // A small request also passes a link that drops large packets.
                    if padding_bytes > 0 {
                        self.routes.note_success(route);
                    }
                    Ok(index)
                }
                Some(Outcome::NotLeader(proto::NotLeader { leader_id: _, reason })) => {
                    self.routes.note_refusal(route);
                    Err(reason)
                }
                None => Err("the leader's response is empty".into()),
            },
            Err(status) => {
                self.pool.discard(server, Purpose::Forward, &pick);
                self.routes.note_failure(route);
                Err(format!("cannot ask server {server}: {}", status.message()))
            }
        }
    }
}

fn stopped() -> KvError {
    KvError::Stopped("the store has been shut down".into())
}
