//! Heartbeats between all servers. They detect failures and measure latency.
//!
//! openraft's own heartbeat is an empty append, whose response waits for the follower's disk. These never wait for a
//! disk or for an earlier response, so neither a slow disk nor a long link looks like a dead leader. They affect only
//! when elections start and requests time out, never safety (D5).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};
use trireme_proto::peer::v1 as proto;

use super::latency::{HUNG, Latency, LatencyWindow};
use super::log::LogStore;
use super::node::Node;
use super::pool::{PooledClient, Purpose, causes};
use super::route::Route;
use super::view::Member;
use super::wire;

/// Heartbeat periods between two heartbeats of a server that does not lead.
const FOLLOWER_PERIODS: u32 = 5;
/// Time without a response after which the connection is replaced.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// First pause before a new connection. It doubles up to the heartbeat period.
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(2);

/// What this server knows about the others from heartbeats.
pub(crate) struct Heartbeats {
    log: LogStore,
    links: Mutex<BTreeMap<u64, Link>>,
    /// Each value makes the leader send a heartbeat with this `leader_term`.
    pub(super) leader_tick: watch::Sender<u64>,
    /// Notified when a server's process is found to have ended.
    pub(super) died: Notify,
}

/// State of the heartbeats with one server.
#[derive(Debug, Default)]
struct Link {
    /// Last response on the open call.
    response: Option<proto::HeartbeatResponse>,
    responded_at: Option<Instant>,
    round_trips: LatencyWindow,
    /// Time of the last attempt to connect, if it was refused.
    refused_at: Option<Instant>,
    /// Each open call from that server holds a clone.
    incoming: Arc<()>,
    /// Term and time of its last heartbeat as a leader.
    led: Option<(u64, Instant)>,
}

impl Heartbeats {
    pub(crate) fn new(log: LogStore) -> Self {
        Self {
            log,
            links: Mutex::default(),
            leader_tick: watch::Sender::new(0),
            died: Notify::new(),
        }
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<u64, Link>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn link<T>(&self, id: u64, access: impl FnOnce(&mut Link) -> T) -> T {
        access(self.links().entry(id).or_default())
    }

    pub(crate) fn latency(&self) -> Latency {
        let mut latency = Latency {
            round_trip: Duration::ZERO,
            sync: self.log.counters().recent_syncs().estimate(),
        };
        for link in self.links().values() {
            if let Some(response) = &link.response {
                latency.round_trip = latency.round_trip.max(link.round_trips.estimate());
                latency.sync = latency.sync.max(Duration::from_micros(response.sync_us));
            }
        }
        latency
    }

    /// Recent round trips to a server; `None` if it does not respond.
    pub(super) fn round_trips(&self, id: u64) -> Option<LatencyWindow> {
        self.link(id, |link| link.response.map(|_| link.round_trips.clone()))
    }

    /// Time of the last heartbeat from a leader of `term` or a later one.
    pub(super) fn leader_heard(&self, term: u64) -> Option<Instant> {
        let links = self.links();
        let claims = links.values().filter_map(|link| link.led);
        claims.filter(|(led, _)| *led >= term).map(|(_, at)| at).max()
    }

    /// Returns true if a server has closed its calls, and has refused a connection after `since`.
    pub(super) fn is_dead(&self, id: u64, since: Instant) -> bool {
        self.link(id, |link| {
            Arc::strong_count(&link.incoming) == 1 && link.refused_at > Some(since)
        })
    }

    /// Ids of the servers that have responded within `timeout` and can take entries.
    pub(super) fn responding(&self, timeout: Duration) -> BTreeSet<u64> {
        let responds = |link: &Link| {
            link.refused_at.is_none()
                && link
                    .response
                    .is_none_or(|response| Duration::from_micros(response.sync_us) < HUNG)
                && link.responded_at.is_some_and(|at| at.elapsed() < timeout)
        };
        let links = self.links();
        links
            .iter()
            .filter(|(_, link)| responds(link))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns true if the servers of a route honour [`proto::BatchId`], which came with these heartbeats.
    pub(super) fn deduplicates(&self, route: &Route) -> bool {
        self.link(route.leader, |link| {
            link.led.is_some_and(|(term, _)| term == route.term)
        }) && (!route.pass_on || self.link(route.server, |link| link.response.is_some()))
    }

    /// Index up to which a server's log is known to be durable and equal to that of the leader of `term`.
    pub(super) fn matching_index(&self, id: u64, term: u64) -> Option<u64> {
        let response = self.link(id, |link| link.response)?;
        // A leader has every entry that was committed up to its term (Raft paper, section 5.4).
        (response.vote?.term <= term).then_some(response.durable_commit_index)
    }
}

/// Exchanges heartbeats with each member, until `stop` or a quarantine.
pub(crate) async fn run(node: Arc<Node>, stop: CancellationToken) {
    let mut members = node.views.members.clone();
    let mut tasks = BTreeMap::new();
    loop {
        let current = members.borrow_and_update().clone();
        tasks.retain(|id, _| {
            let stays = current.iter().any(|member| member.id == *id);
            if !stays {
                node.heartbeats.link(*id, |link| link.response = None);
            }
            stays
        });
        for member in current.iter().filter(|member| member.id != node.config.server_id) {
            let spawn = || AbortOnDropHandle::new(trireme_task::spawn(keep_connected(node.clone(), member.clone())));
            tasks.entry(member.id).or_insert_with(spawn);
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = node.gate.closed() => return,
            changed = members.changed() => if changed.is_err() { return },
        }
    }
}

async fn keep_connected(node: Arc<Node>, member: Member) {
    let mut pause = RECONNECT_PAUSE_MIN;
    loop {
        if let Ok(mut pick) = node.pool.get(member.id, &member.peer_address, Purpose::Heartbeat) {
            let Err(status) = exchange(&node, &member, &mut pick).await;
            let is_refused = causes(&status)
                .filter_map(|cause| cause.downcast_ref::<io::Error>())
                .any(|error| error.kind() == io::ErrorKind::ConnectionRefused);
            let is_earlier_version = status.code() == Code::Unimplemented;
            node.heartbeats.link(member.id, |link| {
                if link.response.take().is_some() {
                    pause = RECONNECT_PAUSE_MIN;
                }
                link.refused_at = is_refused.then(Instant::now);
                if is_earlier_version {
                    link.responded_at = Some(Instant::now());
                }
            });
            if !is_earlier_version {
                node.pool.discard(member.id, Purpose::Heartbeat, &pick);
            } else if node.reaches_majority() {
                node.send_empty_appends().await;
            }
            if is_refused {
                node.heartbeats.died.notify_one();
            }
        }
        tokio::time::sleep(pause).await;
        pause = node.config.timings.heartbeat_period().min(2 * pause);
    }
}

/// Sends heartbeats over one call until it fails.
async fn exchange(node: &Node, member: &Member, pick: &mut PooledClient) -> Result<Infallible, Status> {
    let silent = || Status::deadline_exceeded("no response to heartbeats");
    // The queue is bounded by the heartbeats of one `RESPONSE_TIMEOUT`.
    let (requests, mut queued) = mpsc::unbounded_channel();
    let call = pick
        .client
        .heartbeats(stream::poll_fn(move |context| queued.poll_recv(context)));
    let call = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
    let mut responses = call.map_err(|_| silent())??.into_inner();
    // The connections for after a failover are opened ahead, which saves two round trips each.
    for purpose in [Purpose::Append, Purpose::Forward] {
        if let Ok(mut idle) = node.pool.get(member.id, &member.peer_address, purpose) {
            let connect = async move { idle.client.condition(proto::ConditionRequest {}).await };
            trireme_task::spawn(tokio::time::timeout(RESPONSE_TIMEOUT, connect));
        }
    }
    let mut leader_tick = node.heartbeats.leader_tick.subscribe();
    let mut in_flight: VecDeque<(Instant, u64)> = VecDeque::new();
    let (mut due, mut sampled_at) = (Instant::now(), Instant::now());
    loop {
        let leader_term = tokio::select! {
            biased;
            response = responses.message() => {
                let (response, (sent_at, applied_index)) = response?.zip(in_flight.pop_front()).ok_or_else(silent)?;
                let now = Instant::now();
                node.heartbeats.link(member.id, |link| {
                    // One sample per round trip, as in RFC 6298, so that a pause counts once.
                    if sent_at >= sampled_at {
                        link.round_trips.record(now - sent_at);
                        sampled_at = now;
                    }
                    (link.response, link.responded_at) = (Some(response), Some(now));
                    link.refused_at = None;
                });
                let vote = node.wire_vote();
                let is_ahead = response.vote.map(|vote| vote.term) > vote.map(|vote| vote.term);
                let is_behind = response.vote != vote || response.applied_index < applied_index;
                // Without a majority, appends would keep the followers from electing another leader.
                if is_ahead || is_behind && node.reaches_majority() {
                    node.send_empty_appends().await;
                }
                continue;
            }
            _ = leader_tick.changed() => *leader_tick.borrow_and_update(),
            () = tokio::time::sleep_until(due) => 0,
        };
        let now = Instant::now();
        if in_flight
            .front()
            .is_some_and(|(sent_at, _)| now - *sent_at > RESPONSE_TIMEOUT)
        {
            return Err(silent());
        }
        let server_id = node.config.server_id;
        requests
            .send(proto::HeartbeatRequest { server_id, leader_term })
            .map_err(|_| silent())?;
        in_flight.push_back((now, node.applied_index()));
        due = now
            + node
                .config
                .timings
                .election_timeout_min()
                .min(node.config.timings.heartbeat_period() * FOLLOWER_PERIODS);
    }
}

impl Node {
    /// Extends a timeout for fast hardware by the measured round-trip and fsync times.
    pub(crate) fn timeout(&self, base: Duration) -> Duration {
        self.heartbeats.latency().timeout(base)
    }

    /// Lets openraft tell the followers its term and commit position, and learn theirs. Does nothing unless it leads.
    pub(super) async fn send_empty_appends(&self) {
        // The observer reports the end of consensus.
        let _ = self.raft.trigger().heartbeat().await;
    }

    fn wire_vote(&self) -> Option<proto::BallotVote> {
        self.log.vote().as_ref().map(wire::vote_to_wire)
    }

    /// Answers the heartbeats of another server.
    pub(crate) fn handle_heartbeats<S>(
        self: Arc<Self>,
        requests: S,
    ) -> impl Stream<Item = Result<proto::HeartbeatResponse, Status>> + Send + use<S>
    where
        S: Stream<Item = Result<proto::HeartbeatRequest, Status>> + Send + 'static,
    {
        let mut open = None;
        let stopped = self.stop_token().clone().cancelled_owned();
        requests.take_until(stopped).map(move |request| {
            self.takes_part()?;
            let proto::HeartbeatRequest { server_id, leader_term } = request?;
            self.heartbeats.link(server_id, |link| {
                open.get_or_insert_with(|| link.incoming.clone());
                if leader_term > 0 {
                    link.led = Some((leader_term, Instant::now()));
                }
            });
            let sync = self.log.counters().recent_syncs().estimate();
            // Read before the vote, so that it was not committed in a later term.
            let durable_commit_index = self.log.durable_commit_index();
            Ok(proto::HeartbeatResponse {
                vote: self.wire_vote(),
                applied_index: self.applied_index(),
                durable_commit_index,
                sync_us: u64::try_from(sync.as_micros()).unwrap_or(u64::MAX),
            })
        })
    }

    /// Describes this server's disk and its links, if they are slow.
    pub(crate) fn latency_warnings(&self) -> Vec<String> {
        let disk = self.log.counters().recent_syncs().slow();
        let disk = disk.map(|sync| format!("slow disk (fsync takes {} ms)", sync.as_millis()));
        let members = self.view().members;
        let links = members.iter().filter_map(|member| {
            let round_trip_ms = self.heartbeats.round_trips(member.id)?.slow()?.as_millis();
            Some(format!(
                "slow link to {} (round trip of {round_trip_ms} ms)",
                member.name
            ))
        });
        disk.into_iter().chain(links).collect()
    }
}

/// Logs a slow disk or link, at most once a minute, until `stop`.
pub(crate) async fn warn_of_latency(node: Arc<Node>, stop: CancellationToken) {
    let mut pause_s = 1;
    while stop
        .run_until_cancelled(tokio::time::sleep(Duration::from_secs(pause_s)))
        .await
        .is_some()
    {
        let warnings = node.latency_warnings();
        pause_s = if warnings.is_empty() { 1 } else { 60 };
        for warning in warnings {
            tracing::warn!("{warning}: writes and failovers take longer; timeouts adapt");
        }
    }
}
