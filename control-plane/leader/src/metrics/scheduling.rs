//! Metrics of the scheduler. A pass decides about many pods, and counts as one attempt for each of them.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use trireme_kinds::{facts::pods, object::ObjectKey};
use trireme_kv::metrics::{Histogram, Kind, Page};
use trireme_proto::{api::core::v1::Pod, prometheus::labels};
use trireme_scheduler::Decisions;
use trireme_world::{Change, World};

use super::{DURATION_BOUNDS_US, LeaderMetrics};

/// Number of attempts from which pods share one series, as in Kubernetes.
const ATTEMPTS_MAX: u32 = 15;

/// Names of the queues, in the order of the scheduler's lengths.
const QUEUES: [&str; 3] = ["active", "backoff", "unschedulable"];

#[derive(Debug, Default)]
pub(super) struct SchedulingMetrics(Mutex<Observed>);

#[derive(Debug, Default)]
struct Observed {
    /// Attempts by profile and result.
    attempts: BTreeMap<(String, &'static str), Durations>,
    algorithm: Durations,
    /// Time until pods were bound, by their number of attempts.
    pods: BTreeMap<u32, Durations>,
    queue_lengths: [usize; 3],
}

#[derive(Debug)]
struct Durations(Histogram);

impl Default for Durations {
    fn default() -> Self {
        Self(Histogram::of_durations(DURATION_BOUNDS_US))
    }
}

impl SchedulingMetrics {
    fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn collect(&self, page: &mut Page) {
        let observed = self.lock();
        let (mut totals, mut attempts, mut pods) = (Vec::new(), Vec::new(), Vec::new());
        for ((profile, result), durations) in &observed.attempts {
            let labels = labels(&[("profile", profile.as_str()), ("result", *result)]);
            totals.push((format!("{{{labels}}}"), durations.0.count() as f64));
            attempts.extend(durations.0.samples(&labels));
        }
        for (count, durations) in &observed.pods {
            let or_more = if *count == ATTEMPTS_MAX { "+" } else { "" };
            pods.extend(durations.0.samples(&format!("attempts=\"{count}{or_more}\"")));
        }
        let help = "Attempts to find a node for a pod.";
        page.add("scheduler_schedule_attempts_total", Kind::Counter, help, totals);
        let (name, help) = (
            "scheduler_scheduling_attempt_duration_seconds",
            "Duration of the attempt's pass, with its writes.",
        );
        page.add(name, Kind::Histogram, help, attempts);
        let help = "Share of one pod in the time that a pass took to decide.";
        page.histogram(
            "scheduler_scheduling_algorithm_duration_seconds",
            help,
            &observed.algorithm.0,
        );
        let help = "Time from the moment a pod could be scheduled until it was bound.";
        page.add(
            "scheduler_pod_scheduling_sli_duration_seconds",
            Kind::Histogram,
            help,
            pods,
        );
        let lengths = QUEUES
            .into_iter()
            .zip(observed.queue_lengths.map(|length| length as f64));
        page.gauges("scheduler_pending_pods", "Pods that wait for a node.", "queue", lengths);
    }
}

/// Decisions of one pass, as far as the metrics need them.
#[derive(Debug, Default)]
pub(crate) struct PassSummary {
    /// Number of pods by profile, and by whether they got a node.
    attempts: BTreeMap<(String, bool), u32>,
    decision: Duration,
}

/// Follows the pods of one leadership until they are bound.
pub(crate) struct SchedulingObserver<'a> {
    metrics: &'a SchedulingMetrics,
    /// Start of the leadership. Pods that were pending before count from then.
    start: Instant,
    /// Pending pods: since when they can be scheduled, and how often they were refused.
    pending: HashMap<ObjectKey, (Instant, u32)>,
}

impl<'a> SchedulingObserver<'a> {
    pub(crate) fn new(metrics: &'a LeaderMetrics, start: Instant) -> Self {
        Self {
            metrics: &metrics.scheduling,
            start,
            pending: HashMap::new(),
        }
    }

    /// Takes a change of the world into account.
    pub(crate) fn observe(&mut self, change: &Change) {
        let Some((old, new)) = change.of::<Pod>() else { return };
        match (old.is_some_and(can_be_scheduled), new.is_some_and(can_be_scheduled)) {
            (false, true) => {
                self.pending.insert(change.key.clone(), (Instant::now(), 0));
            }
            (true, false) => {
                let (since, refusals) = self.pending.remove(&change.key).unwrap_or((self.start, 0));
                if new.is_some_and(pods::is_bound) {
                    let mut observed = self.metrics.lock();
                    let durations = observed.pods.entry(refusals.saturating_add(1).min(ATTEMPTS_MAX));
                    durations.or_default().0.observe_duration(since.elapsed());
                }
            }
            (true, true) | (false, false) => {}
        }
    }

    pub(crate) fn set_queue_lengths(&self, lengths: [usize; 3]) {
        self.metrics.lock().queue_lengths = lengths;
    }

    /// Notes the decisions of a pass, which took `decision`.
    pub(crate) fn summarize(&mut self, world: &World, decisions: &Decisions, decision: Duration) -> PassSummary {
        let bound = decisions.bindings.iter().map(|binding| (&binding.pod, true));
        let refused = decisions.unschedulable.iter().map(|refusal| (&refusal.pod, false));
        let mut attempts: BTreeMap<(&str, bool), u32> = BTreeMap::new();
        for (key, has_node) in bound.chain(refused) {
            let Some(pod) = world.get::<Pod>(key) else { continue };
            *attempts
                .entry((pods::spec(pod).scheduler_name.as_str(), has_node))
                .or_default() += 1;
            if !has_node {
                let (_, refusals) = self.pending.entry(key.clone()).or_insert((self.start, 0));
                *refusals = refusals.saturating_add(1);
            }
        }
        let attempts = attempts.into_iter();
        PassSummary {
            attempts: attempts
                .map(|((profile, has_node), count)| ((profile.to_owned(), has_node), count))
                .collect(),
            decision,
        }
    }

    /// Counts the attempts of a pass that has ended.
    pub(crate) fn end_pass(&self, summary: PassSummary, duration: Duration, has_failed: bool) {
        let tried: u32 = summary.attempts.values().sum();
        let share = summary.decision / tried.max(1);
        let observed = &mut *self.metrics.lock();
        for ((profile, has_node), count) in summary.attempts {
            let result = match (has_node, has_failed) {
                (false, _) => "unschedulable",
                (true, false) => "scheduled",
                (true, true) => "error",
            };
            let durations = observed.attempts.entry((profile, result)).or_default();
            for _ in 0..count {
                durations.0.observe_duration(duration);
                observed.algorithm.0.observe_duration(share);
            }
        }
    }
}

fn can_be_scheduled(pod: &Pod) -> bool {
    !pods::is_bound(pod) && pods::is_active(pod) && pods::spec(pod).scheduling_gates.is_empty()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::testing::{at, mk_node, mk_pod};
    use trireme_scheduler::{Options, schedule};
    use trireme_world::Mutation;

    use super::*;
    use crate::metrics::assert_lines;

    #[tokio::test(start_paused = true)]
    async fn a_pod_is_followed_until_it_is_bound() {
        let (metrics, mut world) = (LeaderMetrics::default(), World::new());
        let mut observer = SchedulingObserver::new(&metrics, Instant::now());
        let options = Options {
            limit: 10,
            seed: 0,
            now: at(0),
        };
        let mut pod = mk_pod("default", "web");
        for mutation in [
            Mutation::Put(Arc::new(pod.clone())),
            Mutation::Put(Arc::new(mk_node("a"))),
        ] {
            observer.observe(&world.apply(mutation, 1).unwrap());
            let summary = observer.summarize(&world, &schedule(&world, &options), Duration::ZERO);
            observer.end_pass(summary, Duration::ZERO, false);
        }
        tokio::time::advance(Duration::from_secs(7)).await;
        pod.spec.get_or_insert_default().node_name = "a".to_owned();
        observer.observe(&world.apply(Mutation::Put(Arc::new(pod)), 2).unwrap());
        assert!(observer.pending.is_empty());
        let mut page = Page::default();
        metrics.collect_scheduler(&mut page);
        assert_lines(
            &page,
            &[
                "scheduler_schedule_attempts_total{profile=\"default-scheduler\",result=\"unschedulable\"} 1",
                "scheduler_schedule_attempts_total{profile=\"default-scheduler\",result=\"scheduled\"} 1",
                "scheduler_pod_scheduling_sli_duration_seconds_sum{attempts=\"2\"} 7",
            ],
        );
    }
}
