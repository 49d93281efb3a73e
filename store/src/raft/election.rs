//! Starts elections, answers pre-votes, and transfers the leadership.
//!
//! openraft's timers are fixed at its start and double as RPC timeouts, so they are off, and this task drives it.
//! Votes, terms and commits stay with openraft: a wrong decision here can only cause or delay an election (D5).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::{AsyncRuntime as _, Instant as _};
use rand::RngExt as _;
use tokio::time::Instant;
use trireme_kv::limits;

use super::config::Timings;
use super::election_timer::{ElectionTimer, Situation, leader_timeout};
use super::node::Node;
use super::renewals::is_majority;
use super::runtime::Runtime;
use super::types::{TypeConfig, Vote};

/// Id that no server has.
const NOBODY: u64 = 0;

/// State of this server's part in elections.
#[derive(Debug)]
pub(crate) struct Election {
    timer: ElectionTimer,
    /// The start of this server, also as openraft's type, which has no conversion.
    started_at: (Instant, InstantOf<TypeConfig>),
    /// Term and deadline of a leadership transfer. openraft cannot cancel one, so after the deadline the leader resigns.
    transfer: Option<(u64, Instant)>,
}

impl Election {
    pub(super) fn new(timings: Timings, vote: Option<Vote>) -> Self {
        let started_at = Instant::now();
        Self {
            timer: ElectionTimer::new(timings, vote.map_or(0, |vote| vote.leader_id.term), started_at),
            started_at: (started_at, InstantOf::<TypeConfig>::now()),
            transfer: None,
        }
    }
}

/// The part of openraft's state that elections depend on.
struct RaftState {
    vote: Vote,
    /// Time of the vote, or of the leader's last append.
    touched_at: Option<InstantOf<TypeConfig>>,
    leads: bool,
    is_candidate: bool,
    /// Voters of the effective and of the committed membership.
    voters: BTreeSet<u64>,
}

fn jitter() -> f64 {
    Runtime::thread_rng().random()
}

/// Runs until the view or consensus has ended, which the observer reports.
pub(crate) async fn run(node: Arc<Node>) {
    let _ = drive(&node).await;
}

async fn drive(node: &Node) -> Result<Infallible, Fatal<TypeConfig>> {
    let (own, period) = (node.config.server_id, node.config.timings.heartbeat_period());
    let mut cluster = node.views.cluster.clone();
    let mut was_late = false;
    loop {
        cluster.mark_unchanged();
        // This waits while openraft does, so a leader that is stuck sends no heartbeats.
        let state = node.raft_state().await?;
        let term = state.vote.leader_id.term;
        if state.vote.committed {
            node.election().timer.note_leader(term);
        }
        let mut next_at = Instant::now() + period;
        match (state.leads, state.voters.contains(&own)) {
            (true, true) => {
                let claimed = if node.keeps_leading(term) { term } else { 0 };
                node.heartbeats.leader_tick.send_replace(claimed);
            }
            (true, false) => node.leave_leadership(state.vote).await?,
            (false, true) if state.voters.len() == 1 && !state.is_candidate => node.raft.trigger().elect(false).await?,
            (false, true) => next_at = next_at.min(node.campaign_if_due(&state).await?),
            (false, false) => {}
        }
        next_at = next_at.max(Instant::now());
        tokio::select! {
            biased;
            changed = cluster.changed() => changed.map_err(|_| Fatal::Stopped)?,
            () = node.heartbeats.died.notified(), if !state.leads => {}
            () = tokio::time::sleep_until(next_at) => {}
        }
        // Not twice in a row, or a server that is always late would never campaign.
        was_late = !was_late && next_at.elapsed() > period;
        if was_late {
            node.election().timer.resume(Instant::now());
        }
    }
}

impl Node {
    fn election(&self) -> MutexGuard<'_, Election> {
        self.election.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn raft_state(&self) -> Result<RaftState, Fatal<TypeConfig>> {
        let read = self.raft.with_raft_state(|state| {
            let memberships = &state.membership_state;
            RaftState {
                vote: *state.vote_ref(),
                touched_at: state.vote_last_modified(),
                is_candidate: state.server_state.is_candidate(),
                leads: state.server_state.is_leader(),
                voters: memberships
                    .effective()
                    .voter_ids()
                    .chain(memberships.committed().voter_ids())
                    .collect(),
            }
        });
        read.await
    }

    fn situation(&self, state: &RaftState) -> Situation {
        let (term, chosen) = (state.vote.leader_id.term, state.vote.leader_id.voted_for);
        let (start, raft_start) = self.election().started_at;
        let touched_at = state
            .touched_at
            .map_or(start, |at| start + at.saturating_duration_since(raft_start));
        let heard = touched_at.max(self.heartbeats.leader_heard(term).unwrap_or(start));
        let before = state.voters.range(..self.config.server_id).filter(|id| **id != chosen);
        Situation {
            now: Instant::now(),
            term,
            has_leader: state.vote.committed,
            heard,
            is_dead: self.heartbeats.is_dead(chosen, heard),
            rank: u32::try_from(before.count()).unwrap_or(u32::MAX),
            latency: self.heartbeats.latency(),
        }
    }

    /// Starts a pre-vote if it is time. Returns when to look again.
    async fn campaign_if_due(&self, state: &RaftState) -> Result<Instant, Fatal<TypeConfig>> {
        let situation = self.situation(state);
        let (is_due, next_at) = self.election().timer.poll(&situation, jitter());
        if is_due {
            tracing::debug!(?situation, "starting a pre-vote");
            // openraft does not campaign while it trusts a leader. A transfer to nobody ends that trust and does nothing else.
            let distrust = TransferLeaderRequest::new(state.vote, NOBODY, None);
            let _ = self.raft.handle_transfer_leader(distrust).await?;
            self.raft.trigger().elect(true).await?;
        }
        Ok(next_at)
    }

    /// Tells a candidate whether this server would vote for it.
    pub(super) async fn pre_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Fatal<TypeConfig>> {
        let state = self.raft_state().await?;
        let last_log_id = self.log.last_log_id();
        let log = request.last_log_id.cmp(&last_log_id);
        let id = request.vote.leader_id.voted_for.cmp(&self.config.server_id);
        let granted = request.vote >= state.vote
            && if state.leads {
                log.is_ge() && !self.keeps_leading(state.vote.leader_id.term)
            } else {
                let situation = self.situation(&state);
                self.election().timer.grants(&situation, log, id, jitter())
            };
        Ok(VoteResponse::new(state.vote, last_log_id, granted))
    }

    /// Time without a heartbeat after which a follower gives up its leader.
    pub(super) fn leader_timeout(&self) -> Duration {
        leader_timeout(self.config.timings, self.heartbeats.latency())
    }

    /// Returns true if a majority answers this server's heartbeats (CheckQuorum: Ongaro's dissertation, section 6.2).
    /// A server whose disk hangs leaves the lead to the others, if they can do without it.
    pub(crate) fn reaches_majority(&self) -> bool {
        let mut servers = self.heartbeats.responding(2 * self.leader_timeout());
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        let yields = self.log.counters().recent_syncs().hung().is_some() && is_majority(configs, &servers);
        servers.insert(self.config.server_id);
        !yields && is_majority(configs, &servers)
    }

    /// Returns false if this leader must let the others elect another one.
    fn keeps_leading(&self, term: u64) -> bool {
        let transfer = self.election().transfer;
        let has_resigned = transfer.is_some_and(|(of, deadline)| of == term && Instant::now() >= deadline);
        !has_resigned && self.reaches_majority()
    }

    pub(super) fn responds(&self, id: u64) -> bool {
        self.heartbeats.responding(self.leader_timeout()).contains(&id)
    }

    /// The responding voter with the longest log; `None` unless this server leads.
    fn successor(&self) -> Option<u64> {
        let matched = self.raft.metrics().borrow_watched().replication.clone()?;
        let members = self.view().members;
        let voters = members.iter().filter(|member| member.voter).map(|member| member.id);
        voters.filter(|id| self.responds(*id)).max_by_key(|id| matched.get(id))
    }

    /// Asks the voter `to` to take over (Ongaro's dissertation, section 3.10), and returns the next leader.
    pub(super) async fn transfer_leadership(&self, to: u64) -> Result<u64, String> {
        let start = Instant::now();
        // A server that has just started gets the time to connect.
        while !self.responds(to) {
            if start.elapsed() > self.timeout(limits::APPEND_TIMEOUT) {
                return Err(format!("server {to} does not respond"));
            }
            self.pause(limits::LEADER_RETRY_PAUSE).await;
        }
        let term = self.view().term;
        let resigns_at = Instant::now() + self.timeout(self.config.timings.heartbeat_period());
        self.election().transfer = Some((term, resigns_at));
        self.raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|error| error.to_string())?;
        loop {
            let view = self.view();
            if let Some(leader) = view.leader.filter(|_| view.term > term) {
                return Ok(leader);
            }
            if view.stopped.is_some() || !self.reaches_majority() || start.elapsed() > self.timeout(limits::LEADER_WAIT)
            {
                return Err(format!("server {to} did not become the leader in time"));
            }
            self.pause(limits::LEADER_RETRY_PAUSE).await;
        }
    }

    /// Transfers the leadership to the best successor, if this server leads.
    pub(crate) async fn step_down(&self) {
        let Some(to) = self.successor() else {
            return;
        };
        match self.transfer_leadership(to).await {
            Ok(leader) => tracing::info!(leader, "transferred the leadership"),
            Err(error) => tracing::info!(error, "cannot transfer the leadership"),
        }
    }

    /// Ends the leadership of a server whose removal is committed. It will not hear of its successor.
    async fn leave_leadership(&self, vote: Vote) -> Result<(), Fatal<TypeConfig>> {
        if let Some(to) = self.successor() {
            self.raft.trigger().transfer_leader(to).await?;
        }
        // The writes in flight are committed meanwhile.
        tokio::time::sleep(self.timeout(self.config.timings.heartbeat_period())).await;
        self.raft.trigger().refresh_server_state(Some(vote), None).await
    }
}
