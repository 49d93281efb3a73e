//! Reports pod statuses to the cluster: the latest of each pod, in batches, until they are acknowledged.

use super::SessionEvent;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, mpsc};
use trireme_node_base::limits;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_client::connection::{CallError, Cluster};
use trireme_node_client::reconnect;
use trireme_proto::api::core::v1::PodStatus;
use trireme_proto::v1::report_status_response::Outcome;
use trireme_proto::v1::{self};

/// Queue of statuses. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reporter {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    pending: Mutex<Pending>,
    changed: Notify,
}

/// Statuses by uid, with a sequence number, so that a late response does not drop a newer status.
#[derive(Debug, Default)]
struct Pending {
    next_order: u64,
    reports: BTreeMap<String, (u64, v1::PodStatusReport)>,
    /// Uids of the pods whose latest status is ready.
    ready: BTreeSet<String>,
    /// True if a pod's readiness changed since the last batch. Services wait for that.
    is_urgent: bool,
}

/// Returns the delay after `failures` consecutive failures to report something.
pub(crate) fn retry_delay(failures: u32) -> std::time::Duration {
    reconnect::delay(failures)
}

impl Reporter {
    /// Sets the latest status of a pod.
    pub(crate) fn set(&self, pod: &PodIdentity, status: &PodStatus, terminated: bool) {
        let report = v1::PodStatusReport {
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            status: status.encode_to_vec().into(),
            terminated,
        };
        let mut pending = self.pending();
        pending.next_order += 1;
        let order = pending.next_order;
        pending.reports.insert(pod.uid.clone(), (order, report));
        let mut conditions = status.conditions.iter();
        let has_changed = if conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True") {
            pending.ready.insert(pod.uid.clone())
        } else {
            pending.ready.remove(&pod.uid)
        };
        pending.is_urgent |= has_changed;
        drop(pending);
        self.shared.changed.notify_one();
    }

    /// Drops the status of a forgotten pod.
    pub(crate) fn forget(&self, uid: &str) {
        let mut pending = self.pending();
        pending.reports.remove(uid);
        pending.ready.remove(uid);
    }

    /// Returns true if all statuses are acknowledged.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending().reports.is_empty()
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        // No code panics while it holds this lock.
        self.shared.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a new status, and then briefly for those that belong with it. A change of readiness ends the wait.
    async fn collect(&self) {
        self.shared.changed.notified().await;
        let urgent = async {
            while !self.pending().is_urgent {
                self.shared.changed.notified().await;
            }
        };
        let _ = tokio::time::timeout(limits::STATUS_BATCH_PERIOD, urgent).await;
    }

    /// Returns up to `count` of the oldest reports.
    fn batch(&self, count: usize) -> Vec<(u64, v1::PodStatusReport)> {
        let mut pending = self.pending();
        pending.is_urgent = false;
        let mut all: Vec<(u64, v1::PodStatusReport)> = pending.reports.values().cloned().collect();
        drop(pending);
        all.sort_by_key(|(order, _)| *order);
        all.truncate(count);
        all
    }

    /// Removes acknowledged reports, unless a newer one has replaced them.
    fn answered(&self, batch: &[(u64, v1::PodStatusReport)]) {
        let mut pending = self.pending();
        for (order, report) in batch {
            let is_same = pending
                .reports
                .get(&report.uid)
                .is_some_and(|(current, _)| current == order);
            if is_same {
                pending.reports.remove(&report.uid);
            }
        }
    }

    /// Moves reports to the end of the queue.
    fn postpone(&self, batch: &[(u64, v1::PodStatusReport)]) {
        let mut pending = self.pending();
        for (_, report) in batch {
            pending.next_order += 1;
            let order = pending.next_order;
            if let Some((present, _)) = pending.reports.get_mut(&report.uid) {
                *present = order;
            }
        }
    }

    /// Sends reports while the agent runs. Servers accept or refuse a whole batch, so a refused batch is split until
    /// the invalid report is alone.
    pub(super) async fn run(self, cluster: Cluster, events: mpsc::Sender<SessionEvent>) {
        let mut failures = 0;
        let mut batch_size = limits::STATUS_BATCH_MAX;
        loop {
            let batch = self.batch(batch_size);
            if batch.is_empty() {
                self.collect().await;
                continue;
            }
            let pods = batch.iter().map(|(_, report)| report.clone()).collect();
            let request = v1::ReportStatusRequest {
                pods,
                ..v1::ReportStatusRequest::default()
            };
            match cluster.report(request).await {
                Ok(answer) => {
                    failures = 0;
                    batch_size = (batch_size * 2).min(limits::STATUS_BATCH_MAX);
                    self.answered(&batch);
                    announce_gone(&batch, &answer, &events).await;
                }
                Err(CallError::Status(status)) if is_refusal(&status) => {
                    if batch.len() > 1 {
                        batch_size = batch.len() / 2;
                        continue;
                    }
                    // Do not retry: the server would refuse it again.
                    let uid = batch.first().map(|(_, report)| report.uid.as_str());
                    tracing::error!(uid, message = status.message(), "the servers refuse a pod's status");
                    self.answered(&batch);
                }
                Err(error) => {
                    if matches!(&error, CallError::Status(status) if status.code() != tonic::Code::Unavailable) {
                        batch_size = (batch.len() / 2).max(1);
                    }
                    self.postpone(&batch);
                    let delay = reconnect::delay(failures);
                    failures += 1;
                    tracing::info!(
                        error = trireme_node_base::message::error_chain(&error),
                        "cannot report statuses"
                    );
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }
}

/// Returns true if the servers would refuse the same request again: it is invalid, or larger than they read.
fn is_refusal(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::InvalidArgument | tonic::Code::OutOfRange)
}

async fn announce_gone(
    batch: &[(u64, v1::PodStatusReport)],
    answer: &v1::ReportStatusResponse,
    events: &mpsc::Sender<SessionEvent>,
) {
    for ((_, report), outcome) in batch.iter().zip(&answer.outcomes) {
        match Outcome::try_from(*outcome) {
            Ok(Outcome::Gone) => {
                let _ = events
                    .send(SessionEvent::Gone {
                        uid: report.uid.clone(),
                    })
                    .await;
            }
            Ok(Outcome::NotYours | Outcome::Stale) => {
                tracing::warn!(
                    pod = report.name,
                    namespace = report.namespace,
                    outcome,
                    "a status was refused"
                );
            }
            Ok(Outcome::Stored) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str) -> PodIdentity {
        PodIdentity {
            namespace: "default".to_owned(),
            name: "p".to_owned(),
            uid: uid.to_owned(),
        }
    }

    fn status(phase: &str) -> PodStatus {
        PodStatus {
            phase: phase.to_owned(),
            ..PodStatus::default()
        }
    }

    #[test]
    fn only_the_latest_status_of_a_pod_is_kept() {
        let reporter = Reporter::default();
        reporter.set(&pod("a"), &status("Pending"), false);
        reporter.set(&pod("b"), &status("Pending"), false);
        reporter.set(&pod("a"), &status("Running"), false);
        let batch = reporter.batch(limits::STATUS_BATCH_MAX);
        let uids: Vec<&str> = batch.iter().map(|(_, report)| report.uid.as_str()).collect();
        assert_eq!(uids, ["b", "a"], "in the order in which they were set");
        assert_eq!(PodStatus::decode(batch[1].1.status.clone()).unwrap().phase, "Running");
    }

    #[tokio::test]
    async fn only_a_change_of_readiness_is_sent_without_delay() {
        let reporter = Reporter::default();
        for (ready, is_urgent) in [("False", false), ("True", true), ("True", false), ("False", true)] {
            let mut status = status("Running");
            status.conditions.push(trireme_proto::api::core::v1::PodCondition {
                r#type: "Ready".to_owned(),
                status: ready.to_owned(),
                ..Default::default()
            });
            reporter.set(&pod("a"), &status, false);
            let collected = futures::FutureExt::now_or_never(reporter.collect());
            assert_eq!(collected.is_some(), is_urgent, "{ready}");
            reporter.answered(&reporter.batch(1));
        }
    }

    #[test]
    fn an_answer_does_not_drop_a_newer_status() {
        let reporter = Reporter::default();
        reporter.set(&pod("a"), &status("Pending"), false);
        let sent = reporter.batch(limits::STATUS_BATCH_MAX);
        reporter.set(&pod("a"), &status("Running"), false);
        reporter.answered(&sent);
        assert_eq!(reporter.batch(limits::STATUS_BATCH_MAX).len(), 1);
        reporter.answered(&reporter.batch(limits::STATUS_BATCH_MAX));
        assert!(reporter.batch(limits::STATUS_BATCH_MAX).is_empty());
    }

    #[test]
    fn a_postponed_report_goes_behind_the_others() {
        let reporter = Reporter::default();
        reporter.set(&pod("a"), &status("Pending"), false);
        reporter.set(&pod("b"), &status("Pending"), false);
        reporter.postpone(&reporter.batch(1));
        assert_eq!(reporter.batch(1)[0].1.uid, "b");
        assert_eq!(reporter.batch(2).len(), 2);
    }

    #[test]
    fn batches_are_bounded() {
        let reporter = Reporter::default();
        for number in 0..=limits::STATUS_BATCH_MAX {
            reporter.set(&pod(&number.to_string()), &status("Running"), false);
        }
        assert_eq!(reporter.batch(limits::STATUS_BATCH_MAX).len(), limits::STATUS_BATCH_MAX);
    }

    #[test]
    fn a_status_that_is_too_large_is_not_sent_again() {
        use tonic::Code;
        for (code, expected) in [
            (Code::OutOfRange, true),
            (Code::InvalidArgument, true),
            (Code::ResourceExhausted, false),
            (Code::Unavailable, false),
        ] {
            assert_eq!(is_refusal(&tonic::Status::new(code, "")), expected, "{code:?}");
        }
    }
}
