//! Computes a number of replicas from what the pods use. Pods that are not ready or not measured are assumed to use what
//! makes the change smaller.

use std::collections::BTreeMap;

use trireme_kinds::facts::{pods, times};
use trireme_proto::{
    api::{autoscaling::v2::MetricValueStatus, core::v1::Pod, meta::v1::Time},
    quantity::Amount,
};

use super::metrics::name_of;

/// Seconds after its start in which a pod's CPU usage counts only once it is ready: starting takes more than working.
const CPU_INITIALIZATION_SECONDS: i64 = 300;
/// Seconds after its start in which a pod becomes ready for the first time. One that became unready later was ready before.
const INITIAL_READINESS_SECONDS: i64 = 30;
const MILLIS_PER_SECOND: i64 = 1_000;
const PERCENT: i64 = 100;

/// Resource usage of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    /// Amount in thousandths of the resource's unit.
    pub(super) milli: i64,
    /// End of the window in milliseconds since 1970.
    pub(super) at_ms: i64,
    /// Length of the window.
    pub(super) window_ms: i64,
}

/// Target of a metric.
#[derive(Debug)]
pub(super) enum Goal {
    /// Average amount for each pod, in thousandths.
    Average(i64),
    /// Usage in percent of the requests.
    Utilization {
        percent: i32,
        /// By pod name, in thousandths.
        requests: BTreeMap<String, i64>,
    },
}

/// Deviations from the target that cause no change, as fractions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Tolerance {
    pub(super) up: f64,
    pub(super) down: f64,
}

/// Pods by whether their usage counts.
#[derive(Debug, Default)]
pub(super) struct PodGroups<'a> {
    /// Usage of the ready pods, in thousandths.
    ready: BTreeMap<&'a str, i64>,
    unready: Vec<&'a str>,
    /// Running pods whose usage is unknown.
    missing: Vec<&'a str>,
}

impl<'a> PodGroups<'a> {
    pub(super) fn new(pods: &[&'a Pod], samples: &BTreeMap<&str, Sample>, is_cpu: bool, now: Time) -> Self {
        let mut groups = Self::default();
        for pod in pods.iter().filter(|pod| pods::is_active(pod)) {
            let name = name_of(pod);
            match samples.get(name) {
                _ if pods::status(pod).phase == "Pending" => groups.unready.push(name),
                None => groups.missing.push(name),
                Some(sample) if is_cpu && is_starting(pod, sample, now) => groups.unready.push(name),
                Some(sample) => {
                    groups.ready.insert(name, sample.milli);
                }
            }
        }
        groups
    }
}

/// True if the pod's CPU usage may be that of its start.
fn is_starting(pod: &Pod, sample: &Sample, now: Time) -> bool {
    let status = pods::status(pod);
    let created_at = pod.metadata.as_ref().and_then(|meta| meta.creation_timestamp);
    let (Some(ready), Some(started_at)) = (pods::condition(pod, "Ready"), status.start_time.or(created_at)) else {
        return true;
    };
    let changed_at = ready.last_transition_time.unwrap_or(started_at);
    let is_unready = ready.status == "False";
    if times::seconds_between(started_at, now) < CPU_INITIALIZATION_SECONDS {
        let first_window_end_ms = changed_at.seconds * MILLIS_PER_SECOND + sample.window_ms;
        is_unready || sample.at_ms < first_window_end_ms
    } else {
        is_unready && times::seconds_between(started_at, changed_at) < INITIAL_READINESS_SECONDS
    }
}

impl Goal {
    /// Returns usage divided by its target, and the usage for the status. `None` without pods or requests.
    fn compare(&self, usage: &BTreeMap<&str, i64>) -> Option<(f64, MetricValueStatus)> {
        let total: i64 = usage.values().sum();
        let average = total.checked_div(i64::try_from(usage.len()).ok()?)?;
        let mut status = MetricValueStatus {
            average_value: Some(Amount::from_milli(average).into()),
            ..MetricValueStatus::default()
        };
        match self {
            Self::Average(target) => Some((average as f64 / *target as f64, status)),
            Self::Utilization { percent, requests } => {
                let requested: i64 = usage.keys().filter_map(|name| requests.get(*name)).sum();
                let used = total.saturating_mul(PERCENT).checked_div(requested)?;
                let used = i32::try_from(used).unwrap_or(i32::MAX);
                status.average_utilization = Some(used);
                Some((f64::from(used) / f64::from(*percent), status))
            }
        }
    }

    /// Returns the usage that a pod without known usage is assumed to have when the others need fewer replicas.
    fn full_usage(&self, pod: &str) -> i64 {
        match self {
            Self::Average(target) => *target,
            Self::Utilization { percent, requests } => {
                let request = requests.get(pod).copied().unwrap_or(0);
                request.saturating_mul(PERCENT.max((*percent).into())) / PERCENT
            }
        }
    }
}

impl Tolerance {
    pub(super) fn covers(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// Returns the number of replicas that brings the usage to its target, and the present usage. The error says why there is
/// none.
pub(super) fn replicas_for(
    goal: &Goal,
    groups: PodGroups<'_>,
    present: i32,
    tolerance: Tolerance,
) -> Result<(i32, MetricValueStatus), &'static str> {
    let PodGroups {
        ready: mut usage,
        unready,
        missing,
    } = groups;
    let no_usage = "did not receive metrics for targeted pods (pods might be unready)";
    let (ratio, status) = goal.compare(&usage).ok_or(no_usage)?;
    let counts_unready = !unready.is_empty() && ratio > 1.0;
    if !counts_unready && missing.is_empty() {
        return Ok((scaled(ratio, usage.len(), present, tolerance), status));
    }
    for pod in missing {
        if ratio < 1.0 {
            usage.insert(pod, goal.full_usage(pod));
        } else if ratio > 1.0 {
            usage.insert(pod, 0);
        }
    }
    if counts_unready {
        usage.extend(unready.into_iter().map(|pod| (pod, 0)));
    }
    let (guessed, _) = goal.compare(&usage).ok_or(no_usage)?;
    // The guesses must not turn the direction.
    let has_turned = (ratio < 1.0 && guessed > 1.0) || (ratio > 1.0 && guessed < 1.0);
    if has_turned {
        return Ok((present, status));
    }
    Ok((scaled(guessed, usage.len(), present, tolerance), status))
}

/// Returns the number of replicas for the usage of some pods, which can be more or fewer than `present` during a rollout.
/// Usage below its target never adds replicas, and usage above it never removes any.
pub(super) fn scaled(ratio: f64, pods: usize, present: i32, tolerance: Tolerance) -> i32 {
    // The conversion saturates.
    let wanted = (ratio * pods as f64).ceil() as i32;
    let contradicts = (ratio < 1.0 && wanted > present) || (ratio > 1.0 && wanted < present);
    if tolerance.covers(ratio) || contradicts {
        present
    } else {
        wanted
    }
}
