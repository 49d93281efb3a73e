//! Metrics of consensus and of the replica.

use std::sync::Weak;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use trireme_kv::flow_control::LevelUsage;
use trireme_kv::limits;
use trireme_kv::metrics::{Collect, Counter, Gauge, Histogram, Page};
use trireme_mvcc::alarm::AlarmKind;

use super::node::Node;
use super::view::Role;

/// Bucket bounds for the size of batches, in commands.
const BATCH_BOUNDS: &[u64] = &[1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024];

/// Metrics of proposals.
#[derive(Debug)]
pub(crate) struct ProposalMetrics {
    /// Commands in flight.
    pub(crate) in_flight: Gauge,
    /// Commands that were rejected because of overload.
    pub(crate) refused: Counter,
    /// Commands per batch.
    pub(crate) batches: Histogram,
}

impl Default for ProposalMetrics {
    fn default() -> Self {
        Self {
            in_flight: Gauge::default(),
            refused: Counter::default(),
            batches: Histogram::of_numbers(BATCH_BOUNDS),
        }
    }
}

impl Collect for ProposalMetrics {
    fn collect(&self, page: &mut Page) {
        page.gauge_of(
            "trireme_store_proposals_in_flight",
            "Writes that this server has accepted and not answered yet.",
            &self.in_flight,
        );
        page.counter(
            "trireme_store_proposals_refused_total",
            "Writes that were refused because too much was under way.",
            &self.refused,
        );
        page.histogram(
            "trireme_store_proposal_batch_size",
            "Writes in each batch that went to the leader.",
            &self.batches,
        );
    }
}

/// Metrics of linearizable reads.
#[derive(Debug, Default)]
pub(crate) struct ReadMetrics {
    /// Read index rounds.
    pub(crate) rounds: Counter,
    /// Reads in these rounds.
    pub(crate) reads: Counter,
    /// Reads that wait for a round.
    pub(crate) waiting: Gauge,
}

impl Collect for ReadMetrics {
    fn collect(&self, page: &mut Page) {
        page.counter(
            "trireme_store_read_index_rounds_total",
            "Rounds in which this server asked how far it must have applied for linearizable reads.",
            &self.rounds,
        );
        page.counter(
            "trireme_store_read_index_reads_total",
            "Linearizable reads that shared these rounds.",
            &self.reads,
        );
        page.gauge_of(
            "trireme_store_read_index_waiting",
            "Linearizable reads that wait for a round.",
            &self.waiting,
        );
    }
}

/// Metrics of snapshot transfers.
#[derive(Debug, Default)]
pub(crate) struct SnapshotMetrics {
    /// Completed transfers.
    pub(crate) sent: Counter,
    /// Resumed transfers.
    pub(crate) resumed: Counter,
    /// Bytes sent.
    pub(crate) sent_bytes: Counter,
    /// Snapshots received and installed.
    pub(crate) received: Counter,
    /// Bytes received.
    pub(crate) received_bytes: Counter,
}

impl Collect for SnapshotMetrics {
    fn collect(&self, page: &mut Page) {
        page.counter(
            "trireme_store_snapshots_sent_total",
            "Snapshots that this server has brought over to another.",
            &self.sent,
        );
        page.counter(
            "trireme_store_snapshots_resumed_total",
            "Transfers of snapshots that broke off and went on where they were.",
            &self.resumed,
        );
        page.counter(
            "trireme_store_snapshot_sent_bytes_total",
            "Bytes of snapshots that this server has sent.",
            &self.sent_bytes,
        );
        page.counter(
            "trireme_store_snapshots_received_total",
            "Snapshots that this server has received and installed.",
            &self.received,
        );
        page.counter(
            "trireme_store_snapshot_received_bytes_total",
            "Bytes of snapshots that this server has received.",
            &self.received_bytes,
        );
    }
}

/// Metrics that are read from the replica when they are collected.
pub(crate) struct ReplicaMetrics(pub(crate) Weak<Node>);

impl Collect for ReplicaMetrics {
    fn collect(&self, page: &mut Page) {
        // The node owns the registry, so a missing node is shutting down.
        let Some(node) = self.0.upgrade() else { return };
        consensus(&node, page);
        latency(&node, page);
        state(&node, page);
        log(&node, page);
        flow_control(&node, page);
        trouble(&node, page);
    }
}

fn consensus(node: &Node, page: &mut Page) {
    let view = node.view();
    let metrics = node.raft.metrics();
    let (committed, last) = {
        let metrics = metrics.borrow_watched();
        (
            metrics.local_committed.map_or(0, |id| id.index),
            metrics.last_log_index.unwrap_or(0),
        )
    };
    let is = |yes: bool| f64::from(u8::from(yes));
    // Without a majority, the view keeps its last leader.
    let is_current = node.contact.borrow().is_some();
    page.gauge("trireme_store_raft_term", "The term of consensus.", view.term as f64);
    page.gauge(
        "trireme_store_raft_is_leader",
        "1 if this server leads and reaches a majority.",
        is(is_current && view.role == Role::Leader),
    );
    page.gauge(
        "trireme_store_raft_has_leader",
        "1 if a leader keeps this server up to date.",
        is(is_current && view.leader.is_some()),
    );
    page.counter(
        "trireme_store_raft_leader_changes_total",
        "Changes of the leader that this server saw, the first leader included.",
        &node.views.leader_changes,
    );
    page.gauge(
        "trireme_store_raft_members",
        "Servers of the cluster, learners included.",
        view.members.len() as f64,
    );
    page.gauge(
        "trireme_store_raft_last_index",
        "The last entry of the log here.",
        last as f64,
    );
    page.gauge(
        "trireme_store_raft_committed_index",
        "The last entry that this server knows to be committed.",
        committed as f64,
    );
    page.gauge(
        "trireme_store_raft_applied_index",
        "The last entry that is applied here.",
        node.applied_index() as f64,
    );
    page.gauge(
        "trireme_store_leases",
        "Leases whose time this server keeps; 0 unless it leads.",
        node.engine.leases().count() as f64,
    );
    let free: usize = node.proposals.iter().map(Semaphore::available_permits).sum();
    let taken = limits::PROPOSALS_IN_FLIGHT_BYTES / limits::PROPOSAL_MIN_BYTES - free;
    page.gauge(
        "trireme_store_proposals_in_flight_bytes",
        "Size of the writes in flight, as their limit counts it.",
        (taken * limits::PROPOSAL_MIN_BYTES) as f64,
    );
}

fn latency(node: &Node, page: &mut Page) {
    let members = node.view().members;
    let round_trips = members.iter().filter_map(|member| {
        let round_trip = node.heartbeats.round_trips(member.id)?.estimate();
        Some((member.name.as_str(), round_trip.as_secs_f64()))
    });
    page.gauges(
        "trireme_store_peer_round_trip_seconds",
        "Round-trip time to each server that answers heartbeats.",
        "peer",
        round_trips,
    );
    page.gauge(
        "trireme_store_slow_disk",
        "1 if most recent fsyncs of the log took 100 ms or more.",
        f64::from(u8::from(node.log.counters().recent_syncs().slow().is_some())),
    );
    page.gauge(
        "trireme_store_raft_election_timeout_seconds",
        "Time without a heartbeat after which this server gives up its leader.",
        node.leader_timeout().as_secs_f64(),
    );
}

fn state(node: &Node, page: &mut Page) {
    let (revision, compacted) = (node.engine.revision(), node.engine.compacted_revision());
    page.gauge(
        "trireme_store_revision",
        "The revision that this server stands at.",
        revision as f64,
    );
    page.gauge(
        "trireme_store_compacted_revision",
        "The oldest revision that can be read; 0 before the first compaction.",
        compacted as f64,
    );
    page.gauge(
        "trireme_store_history_age_seconds",
        "The age of the oldest change in the history, as far as this server has seen it.",
        node.history_age(Instant::now()).as_secs_f64(),
    );
    let used = match node.engine.state_usage() {
        Ok(used) => used,
        Err(error) => {
            // Another component handles the error of the storage. Unknown values are left out.
            tracing::warn!(%error, "cannot read the disk usage of the state");
            return;
        }
    };
    page.gauge(
        "trireme_store_live_keys",
        "Keys that live at the present revision.",
        used.live_keys as f64,
    );
    page.gauge(
        "trireme_store_live_bytes",
        "Their size with their values.",
        used.live_bytes as f64,
    );
    page.gauge(
        "trireme_store_history_revisions",
        "Revisions that can be read and watched from.",
        used.history_revisions as f64,
    );
    page.gauge(
        "trireme_store_history_bytes",
        "Estimated size of the history and the index, without live data.",
        used.history_bytes() as f64,
    );
    page.gauge(
        "trireme_store_unremoved_revisions",
        "Revisions that are compacted away but not removed from the disk yet.",
        used.unremoved_revisions as f64,
    );
    page.gauge(
        "trireme_store_database_bytes",
        "Size of the state's database on disk and in memory.",
        used.database_bytes as f64,
    );
}

fn log(node: &Node, page: &mut Page) {
    let counters = node.log.counters();
    let used = counters.read();
    page.gauge(
        "trireme_store_log_first_index",
        "The first entry that the log still has.",
        node.log.first_index() as f64,
    );
    let sending = node.outgoing.upgrade().and_then(|outgoing| outgoing.sending_index());
    page.gauge(
        "trireme_store_snapshot_sending_index",
        "The last entry in the snapshot that this server sends, or will as soon as a server is back; 0 if none. The log is not cut meanwhile.",
        sending.unwrap_or(0) as f64,
    );
    page.count(
        "trireme_store_log_written_bytes_total",
        "Bytes of entries that were appended to the log.",
        used.bytes,
    );
    page.count(
        "trireme_store_log_entries_total",
        "Entries that were appended to the log.",
        used.entries,
    );
    page.histogram(
        "trireme_store_log_sync_seconds",
        "Duration of each write of the log, with its sync.",
        &counters.sync_times,
    );
}

fn flow_control(node: &Node, page: &mut Page) {
    let flow_control = node.engine.flow_control().usage().by_level();
    let each = |of: fn(LevelUsage) -> u64| flow_control.map(|(level, usage)| (level.name(), of(usage)));
    let gauge = |of| each(of).map(|(level, value)| (level, value as f64));
    page.gauges(
        "trireme_store_lane_seats_in_use",
        "Requests that are worked on, by priority level.",
        "lane",
        gauge(|usage| usage.seats_in_use),
    );
    page.gauges(
        "trireme_store_lane_waiting",
        "Requests that wait for a seat, by priority level.",
        "lane",
        gauge(|usage| usage.waiting),
    );
    page.gauges(
        "trireme_store_lane_answer_bytes",
        "Answers that clients have not taken yet, by priority level.",
        "lane",
        gauge(|usage| usage.response_bytes),
    );
    page.counts(
        "trireme_store_lane_admitted_total",
        "Requests that were given a seat, by priority level; large ones count once a slice.",
        "lane",
        each(|usage| usage.admitted),
    );
    page.counts(
        "trireme_store_lane_refused_total",
        "Requests that were refused because their priority level was full, by priority level.",
        "lane",
        each(|usage| usage.refused),
    );
}

fn trouble(node: &Node, page: &mut Page) {
    let alarms = node.engine.alarms();
    let raised = |kind: AlarmKind| alarms.iter().filter(|alarm| alarm.kind == kind).count() as f64;
    page.gauges(
        "trireme_store_alarms",
        "Alarms that are raised in the cluster, by kind.",
        "kind",
        [
            ("NoSpace", raised(AlarmKind::NoSpace)),
            ("Corrupt", raised(AlarmKind::Corrupt)),
        ],
    );
    page.gauge(
        "trireme_store_quarantined",
        "1 if this server is quarantined because its data is damaged.",
        f64::from(u8::from(node.gate.cause().is_some())),
    );
    page.gauge(
        "trireme_store_space_left_bytes",
        "Free space on this server's disk.",
        node.space.borrow().free_bytes as f64,
    );
}
