//! Leases of a replicated store: the leader runs the driver, and followers send it their requests.
//!
//! Renewals and reads of the remaining time can be repeated safely. They are, until a leader answers or a deadline passes.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};
use trireme_engine::lease::driver::{Host, NotDone};
use trireme_engine::lease::{Keeper, driver};
use trireme_kv::{KvError, Leadership, limits};
use trireme_mvcc::command::Command;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::peer::v1 as proto;
use trireme_proto::peer::v1::lease_response::Outcome as Wire;

use super::node::Node;
use super::pool::Purpose;
use super::route::Route;

/// Request to the leader about a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseQuestion {
    /// Starts the lease's whole time again.
    KeepAlive,
    /// Reads the remaining time.
    TimeToLive,
}

/// Times of a lease, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseTime {
    /// Whole time.
    pub(crate) granted_ttl_s: i64,
    /// Remaining time.
    pub(crate) remaining_ttl_s: i64,
}

#[async_trait]
impl Host for Node {
    fn keeper(&self) -> &Keeper {
        self.engine.leases()
    }

    async fn confirm(&self, term: u64, renewing: Option<i64>) -> Result<(), KvError> {
        // Reads share the round, which goes to the present leader. If another server leads, this one has learned its term from
        // the round.
        self.share_round(renewing).await?;
        let view = self.view();
        if view.term == term && view.leader == Some(self.config.server_id) {
            Ok(())
        } else {
            Err(KvError::Unavailable("this server does not lead any more".into()))
        }
    }

    async fn propose(&self, command: Command) -> Result<Outcome, KvError> {
        Node::propose(self, command.check_and_encode()?).await
    }
}

/// Runs the driver whenever this server leads, until `stop`.
pub(crate) async fn run(node: Arc<Node>, stop: CancellationToken) {
    let mut leadership = node.views.leadership.clone();
    loop {
        let current = *leadership.borrow_and_update();
        let work = async {
            match current {
                Some(Leadership { term }) => lead(&node, term).await,
                None => std::future::pending().await,
            }
        };
        let goes_on = tokio::select! {
            biased;
            () = stop.cancelled() => false,
            changed = leadership.changed() => changed.is_ok(),
            () = work => false,
        };
        if let Some(Leadership { term }) = current {
            node.engine.leases().end(term);
        }
        if !goes_on {
            return;
        }
    }
}

/// Loads the leases and runs the driver. The caller drops it when this server does not lead any more.
async fn lead(node: &Arc<Node>, term: u64) {
    let keeper = node.engine.leases();
    keeper.begin(term);
    let renewals = node.ask_known_renewals(term).await;
    if renewals.is_none() {
        tracing::warn!(
            "no majority returned the renewals of leases in time; each renewed lease gets all of its time again"
        );
    }
    loop {
        match node.engine.read_leases().await {
            Ok(leases) => {
                keeper.load(term, &leases, renewals.as_deref());
                break;
            }
            // Other code handles disk failures: it ends the process or quarantines this server.
            Err(error) => tracing::warn!(%error, "the leases could not be read"),
        }
        tokio::time::sleep(limits::LEASE_RETRY_PAUSE).await;
    }
    driver::run(&**node, term).await;
}

impl Node {
    /// Sends the leader a request about a lease; `None` if there is no such lease. Must run on the consensus runtime.
    pub(crate) async fn ask_about_lease(&self, id: i64, question: LeaseQuestion) -> Result<Option<LeaseTime>, KvError> {
        let start = Instant::now();
        let mut why = "no leader is known".to_owned();
        while start.elapsed() < self.timeout(limits::READ_DEADLINE) {
            if let Some(stopped) = self.stopped() {
                return Err(stopped);
            }
            let asked = match self.route_to_leader() {
                Some(route) if route.leader == self.config.server_id => self.answer_here(id, question).await,
                Some(route) => self.ask_there(&route, id, question).await,
                None => Err("no leader is known".into()),
            };
            match asked {
                Ok(answer) => return Ok(answer),
                Err(reason) => why = reason,
            }
            self.pause(limits::LEADER_RETRY_PAUSE).await;
        }
        Err(KvError::Unavailable(why))
    }

    /// Handles a request as the leader.
    async fn answer_here(&self, id: i64, question: LeaseQuestion) -> Result<Option<LeaseTime>, String> {
        let answer = async {
            match question {
                LeaseQuestion::KeepAlive => {
                    let renewed = driver::keep_alive(self, id).await?;
                    Ok(renewed.map(|ttl_s| LeaseTime {
                        granted_ttl_s: ttl_s,
                        remaining_ttl_s: ttl_s,
                    }))
                }
                LeaseQuestion::TimeToLive => {
                    let remaining = driver::remaining(self, id).await?;
                    Ok(remaining.map(|(granted_ttl_s, remaining_ttl_s)| LeaseTime {
                        granted_ttl_s,
                        remaining_ttl_s,
                    }))
                }
            }
        };
        match tokio::time::timeout(self.timeout(limits::READ_DEADLINE), answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(NotDone(reason))) => Err(reason),
            Err(_) => Err("the lease's revocation is under way, and does not end".into()),
        }
    }

    /// Sends a request to the leader, and gives up when the leader changes.
    async fn ask_there(&self, route: &Route, id: i64, question: LeaseQuestion) -> Result<Option<LeaseTime>, String> {
        let server = route.server;
        let mut pick = self
            .pool
            .get(server, &route.address, Purpose::Forward)
            .map_err(|error| error.to_string())?;
        let request = proto::LeaseRequest {
            id,
            pass_on: route.pass_on,
        };
        let answer = async {
            match question {
                LeaseQuestion::KeepAlive => pick.client.keep_lease_alive(request).await,
                LeaseQuestion::TimeToLive => pick.client.lease_time_to_live(request).await,
            }
        };
        let mut cluster = self.views.cluster.clone();
        let deposed = cluster.wait_for(|view| view.leader != Some(route.leader));
        let answer = tokio::select! {
            answer = answer => answer.map(Response::into_inner),
            _ = deposed => return Err("the leader changed".into()),
            () = tokio::time::sleep(self.timeout(limits::READ_DEADLINE)) => {
                return Err(format!("server {server} did not answer in time"));
            }
        };
        match answer {
            Ok(answer) => {
                if matches!(answer.outcome, Some(Wire::NotLeader(_))) {
                    self.routes.note_refusal(route);
                }
                from_wire(answer)
            }
            Err(status) => {
                self.pool.discard(server, Purpose::Forward, &pick);
                self.routes.note_failure(route);
                Err(format!("server {server} cannot be asked: {}", status.message()))
            }
        }
    }

    /// Handles a request of another server: as the leader, or, with `pass_on`, by forwarding it to the leader.
    pub(crate) async fn handle_lease(
        &self,
        request: proto::LeaseRequest,
        question: LeaseQuestion,
    ) -> Result<proto::LeaseResponse, Status> {
        let view = self.view();
        let answer = if let Some(route) = self.route_of_another(request.pass_on) {
            self.ask_there(&route, request.id, question).await
        } else if view.leader == Some(self.config.server_id) {
            self.answer_here(request.id, question).await
        } else {
            Err("this server does not lead".into())
        };
        let outcome = match answer {
            Ok(Some(LeaseTime {
                granted_ttl_s,
                remaining_ttl_s,
            })) => Wire::Time(proto::LeaseTime {
                granted_ttl_s,
                remaining_ttl_s,
            }),
            Ok(None) => Wire::NotFound(proto::Unit {}),
            Err(reason) => Wire::NotLeader(proto::NotLeader {
                leader_id: view.leader.unwrap_or(0),
                reason,
            }),
        };
        Ok(proto::LeaseResponse { outcome: Some(outcome) })
    }
}

pub(super) fn from_wire(response: proto::LeaseResponse) -> Result<Option<LeaseTime>, String> {
    match response.outcome {
        Some(Wire::Time(proto::LeaseTime {
            granted_ttl_s,
            remaining_ttl_s,
        })) => Ok(Some(LeaseTime {
            granted_ttl_s,
            remaining_ttl_s,
        })),
        Some(Wire::NotFound(proto::Unit {})) => Ok(None),
        Some(Wire::NotLeader(proto::NotLeader { leader_id: _, reason })) => Err(reason),
        None => Err("the leader's answer is empty".into()),
    }
}
