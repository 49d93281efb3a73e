//! Latest resource usage of each node, in memory.
//!
//! It travels like heartbeats: the server that a node is connected to receives its reports and forwards them to the
//! leader. They are never written to the store. A new leader gets the known reports again from every server.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use prost::Message as _;
use tokio::time::{Instant, MissedTickBehavior};
use trireme_base::limits::{
    USAGE_BATCH_NODES, USAGE_FORWARD_PERIOD, USAGE_FORWARD_TIMEOUT, USAGE_KEPT, USAGE_REPORT_MAX_BYTES,
    USAGE_REPORT_PODS_MAX,
};
use trireme_proto::v1::{ForwardUsageRequest, NodeUsageReport, PodUsage, ReadUsageRequest, UsageReport};
use trireme_world::ReportedUsage;

use crate::peers::ServerPeers;

/// Latest reports that this server knows.
#[derive(Debug, Default)]
pub struct UsageReports {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    latest: ReportedUsage,
    /// Time of receipt of each report.
    received_at: BTreeMap<String, Instant>,
    /// Nodes with a session on this server.
    local: BTreeSet<String>,
    /// Local nodes whose latest report the leader does not have.
    to_forward: BTreeSet<String>,
    /// Id of the leader that has all others.
    forwarded_to: Option<u64>,
}

impl State {
    fn set(&mut self, node: &str, report: UsageReport, received_at: Instant) {
        self.latest.set(node, report);
        self.received_at.insert(node.to_owned(), received_at);
    }

    /// Removes reports of nodes that have been silent for long.
    fn drop_old(&mut self, now: Instant) {
        let is_old = |received_at: &Instant| now.saturating_duration_since(*received_at) >= USAGE_KEPT;
        let old: Vec<String> = self
            .received_at
            .iter()
            .filter(|(_, received_at)| is_old(received_at))
            .map(|(node, _)| node.clone())
            .collect();
        for node in old {
            self.latest.forget(&node);
            self.received_at.remove(&node);
            self.local.remove(&node);
            self.to_forward.remove(&node);
        }
    }

    fn report_of(&self, node: &str, now: Instant, is_wanted: impl Fn(&PodUsage) -> bool) -> Option<NodeUsageReport> {
        let age = now.saturating_duration_since(*self.received_at.get(node)?);
        let report = self.latest.node(node)?;
        Some(NodeUsageReport {
            node: node.to_owned(),
            usage: Some(UsageReport {
                node: report.node,
                pods: report.pods.iter().filter(|pod| is_wanted(pod)).cloned().collect(),
            }),
            age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
        })
    }
}

impl UsageReports {
    /// Records a report from a local session.
    pub fn record(&self, node: &str, mut report: UsageReport, now: Instant) {
        report.pods.truncate(USAGE_REPORT_PODS_MAX);
        let mut room = USAGE_REPORT_MAX_BYTES;
        // A pod with thousands of containers does not hide the pods after it.
        report.pods.retain_mut(|pod| {
            pod.containers.shrink_to_fit();
            // An empty container takes far more memory than its encoding.
            let rest = room.checked_sub(pod.encoded_len().max(size_of_val(pod.containers.as_slice())));
            room = rest.unwrap_or(room);
            rest.is_some()
        });
        report.pods.shrink_to_fit();
        let mut state = self.lock();
        state.set(node, report, now);
        state.local.insert(node.to_owned());
        state.to_forward.insert(node.to_owned());
    }

    /// Records a batch from another server. Reports older than the known ones are dropped.
    pub fn merge(&self, batch: Vec<NodeUsageReport>, now: Instant) {
        let mut state = self.lock();
        for item in batch {
            // `None` if the time is before the start of this machine's clock.
            let Some(received_at) = now.checked_sub(Duration::from_millis(item.age_ms.into())) else {
                continue;
            };
            let known = state.received_at.get(&item.node);
            if known.is_none_or(|known| *known < received_at) {
                state.set(&item.node, item.usage.unwrap_or_default(), received_at);
            }
        }
    }

    /// Returns all reports within [`USAGE_KEPT`].
    pub fn latest(&self, now: Instant) -> ReportedUsage {
        let mut state = self.lock();
        state.drop_old(now);
        state.latest.clone()
    }

    /// Returns the requested reports for another server.
    pub fn select(&self, request: &ReadUsageRequest, now: Instant) -> Vec<NodeUsageReport> {
        let mut state = self.lock();
        state.drop_old(now);
        let nodes: Vec<&String> = if request.node.is_empty() {
            state.received_at.keys().collect()
        } else {
            vec![&request.node]
        };
        let is_wanted = |pod: &PodUsage| {
            !request.without_pods && (request.namespace.is_empty() || request.namespace == pod.namespace)
        };
        let reports = nodes
            .into_iter()
            .filter_map(|node| state.report_of(node, now, is_wanted));
        reports.collect()
    }

    /// Takes some reports to forward. A new leader gets all local ones.
    fn take_batch(&self, leader: Option<u64>, now: Instant) -> Vec<NodeUsageReport> {
        let mut state = self.lock();
        state.drop_old(now);
        if state.forwarded_to != leader {
            state.forwarded_to = leader;
            state.to_forward = state.local.clone();
        }
        let nodes: Vec<String> = state.to_forward.iter().take(USAGE_BATCH_NODES).cloned().collect();
        for node in &nodes {
            state.to_forward.remove(node);
        }
        nodes
            .iter()
            .filter_map(|node| state.report_of(node, now, |_| true))
            .collect()
    }

    /// Returns a batch that could not be forwarded.
    fn put_back(&self, batch: &[NodeUsageReport]) {
        let mut state = self.lock();
        state.to_forward.extend(batch.iter().map(|report| report.node.clone()));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the reports")
    }
}

/// Forwards the reports of connected nodes to the leader. Runs until it is dropped.
pub async fn forward(reports: Arc<UsageReports>, peers: Arc<ServerPeers>) {
    let mut ticks = tokio::time::interval(USAGE_FORWARD_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        loop {
            let batch = reports.take_batch(peers.leader_id(), Instant::now());
            if batch.is_empty() || peers.leads() {
                break;
            }
            let request = ForwardUsageRequest { reports: batch.clone() };
            let forwarded = tokio::time::timeout(USAGE_FORWARD_TIMEOUT, peers.forward_usage(request)).await;
            if !matches!(forwarded, Ok(Ok(()))) {
                tracing::debug!("cannot forward resource usage to the leader; retrying");
                reports.put_back(&batch);
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::ResourceUsage;

    use super::*;

    fn report(cpu_nanocores: u64) -> UsageReport {
        let pod = |namespace: &str| PodUsage {
            uid: format!("uid-{namespace}"),
            namespace: namespace.to_owned(),
            ..PodUsage::default()
        };
        UsageReport {
            node: Some(ResourceUsage {
                cpu_nanocores,
                ..ResourceUsage::default()
            }),
            pods: vec![pod("shop"), pod("bank")],
        }
    }

    fn names(batch: &[NodeUsageReport]) -> Vec<&str> {
        batch.iter().map(|report| report.node.as_str()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_gets_what_the_last_one_had() {
        let reports = UsageReports::default();
        let now = Instant::now();
        for node in ["a", "b"] {
            reports.record(node, report(1), now);
        }
        assert_eq!(names(&reports.take_batch(Some(1), now)), ["a", "b"]);
        assert!(reports.take_batch(Some(1), now).is_empty());
        reports.record("b", report(2), now);
        let batch = reports.take_batch(Some(1), now);
        assert_eq!(names(&batch), ["b"]);
        reports.put_back(&batch);
        assert_eq!(names(&reports.take_batch(Some(1), now)), ["b"], "sent again");
        assert_eq!(names(&reports.take_batch(Some(2), now)), ["a", "b"]);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_bounded() {
        let reports = UsageReports::default();
        let now = Instant::now();
        for node in 0..=USAGE_BATCH_NODES {
            reports.record(&format!("n{node}"), UsageReport::default(), now);
        }
        assert_eq!(reports.take_batch(None, now).len(), USAGE_BATCH_NODES);
        assert_eq!(reports.take_batch(None, now).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_report_counts_until_it_is_old() {
        let reports = UsageReports::default();
        tokio::time::advance(USAGE_KEPT).await;
        let item = |cpu, age_ms| NodeUsageReport {
            node: "a".to_owned(),
            usage: Some(report(cpu)),
            age_ms,
        };
        let now = Instant::now();
        reports.merge(vec![item(1, 100), item(2, 50), item(3, 200)], now);
        let cpu = |usage: &ReportedUsage| {
            usage
                .node("a")
                .and_then(|report| report.node)
                .map(|node| node.cpu_nanocores)
        };
        assert_eq!(cpu(&reports.latest(now)), Some(2));
        tokio::time::advance(USAGE_KEPT).await;
        assert_eq!(cpu(&reports.latest(Instant::now())), None);
    }

    #[tokio::test(start_paused = true)]
    async fn another_server_gets_what_it_asks_for() {
        let reports = UsageReports::default();
        let now = Instant::now();
        for node in ["a", "b"] {
            reports.record(node, report(1), now);
        }
        for (node, without_pods, namespace, expected) in [
            ("", false, "", "a2 b2"),
            ("", false, "shop", "a1 b1"),
            ("b", false, "", "b2"),
            ("b", true, "", "b0"),
            ("c", false, "", ""),
        ] {
            let request = ReadUsageRequest {
                node: node.to_owned(),
                without_pods,
                namespace: namespace.to_owned(),
            };
            let selected = reports.select(&request, now);
            let found = selected.iter().map(|report| {
                format!(
                    "{}{}",
                    report.node,
                    report.usage.as_ref().map_or(0, |usage| usage.pods.len())
                )
            });
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{request:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reports_are_bounded() {
        let reports = UsageReports::default();
        let now = Instant::now();
        let mut large = report(1);
        large.pods[0].name = "x".repeat(USAGE_REPORT_MAX_BYTES);
        large.pods.resize(2 * USAGE_REPORT_PODS_MAX, PodUsage::default());
        large.pods[1]
            .containers
            .resize_with(USAGE_REPORT_MAX_BYTES / 8, Default::default);
        reports.record("a", large, now);
        let batch = reports.take_batch(None, now);
        let kept = batch[0].usage.as_ref().expect("a report");
        assert_eq!(kept.pods.len(), USAGE_REPORT_PODS_MAX - 2);
        assert!(kept.pods.iter().all(|pod| pod.name.is_empty()));
    }
}
