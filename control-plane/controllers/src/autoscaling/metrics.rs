//! Computes the size that one metric calls for.

use std::collections::BTreeMap;

use trireme_kinds::{facts::pods, kind::metadata_of};
use trireme_proto::{
    api::{
        autoscaling::v2::{
            ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
            ResourceMetricStatus,
        },
        core::v1::Pod,
        meta::v1::Time,
    },
    selector::LabelSelector,
};
use trireme_world::World;

use super::replicas::{Goal, PodGroups, Sample, Tolerance, replicas_for};

const CPU: &str = "cpu";
const NANOS_PER_MILLI: u64 = 1_000_000;
const MILLIS_PER_UNIT: u64 = 1_000;

/// The workload that is measured.
pub(super) struct Subject<'a> {
    pub(super) world: &'a World,
    pub(super) namespace: &'a str,
    /// Selector of the pods.
    pub(super) selector: &'a LabelSelector,
    pub(super) pods: &'a [&'a Pod],
    /// Desired number of replicas.
    pub(super) replicas: i32,
    pub(super) tolerance: Tolerance,
    pub(super) now: Time,
}

/// Size that a metric calls for.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// Name of the metric, for users.
    pub(super) cause: String,
    pub(super) status: MetricStatus,
}

/// Reason why a metric gives no size.
#[derive(Debug)]
pub(super) struct Failure {
    /// Reason in CamelCase.
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// True if the metric may be reported soon.
    pub(super) may_pass: bool,
}

/// Returns the size that a metric calls for.
pub(super) fn propose(metric: &MetricSpec, subject: &Subject<'_>) -> Result<Proposal, Failure> {
    match metric.r#type.as_str() {
        "Resource" => {
            let source = metric.resource.clone().unwrap_or_default();
            let measured = subject.resource(&source.name, None, &source.target.unwrap_or_default())?;
            Ok(measured.into_proposal(|current| MetricStatus {
                r#type: metric.r#type.clone(),
                resource: Some(ResourceMetricStatus {
                    name: source.name.clone(),
                    current: Some(current),
                }),
                ..MetricStatus::default()
            }))
        }
        "ContainerResource" => {
            let source = metric.container_resource.clone().unwrap_or_default();
            let target = source.target.unwrap_or_default();
            let measured = subject.resource(&source.name, Some(&source.container), &target)?;
            Ok(measured.into_proposal(|current| MetricStatus {
                r#type: metric.r#type.clone(),
                container_resource: Some(ContainerResourceMetricStatus {
                    name: source.name.clone(),
                    container: source.container.clone(),
                    current: Some(current),
                }),
                ..MetricStatus::default()
            }))
        }
        "Object" => {
            let proposal = subject.by_object_metric(&metric.object.clone().unwrap_or_default());
            proposal.map_err(|message| not_served("FailedGetObjectMetric", message))
        }
        "Pods" => {
            let proposal = subject.by_pods_metric(&metric.pods.clone().unwrap_or_default());
            proposal.map_err(|message| not_served("FailedGetPodsMetric", message))
        }
        "External" => {
            let proposal = subject.by_external_metric(&metric.external.clone().unwrap_or_default());
            proposal.map_err(|message| not_served("FailedGetExternalMetric", message))
        }
        other => Err(Failure {
            reason: "InvalidMetricSourceType",
            message: format!("unknown metric source type {other:?}"),
            may_pass: false,
        }),
    }
}

/// Returns the failure of a metric of another API server, which a new leader asks soon.
fn not_served(reason: &'static str, message: String) -> Failure {
    Failure {
        reason,
        message,
        may_pass: true,
    }
}

/// Result for a resource.
struct Measured {
    replicas: i32,
    cause: String,
    current: MetricValueStatus,
}

impl Measured {
    fn into_proposal(self, status: impl FnOnce(MetricValueStatus) -> MetricStatus) -> Proposal {
        Proposal {
            replicas: self.replicas,
            cause: self.cause,
            status: status(self.current),
        }
    }
}

impl Subject<'_> {
    /// Compares the usage of a resource with its target, for whole pods or for one container of each.
    fn resource(&self, name: &str, container: Option<&str>, target: &MetricTarget) -> Result<Measured, Failure> {
        let (reason, what) = if container.is_some() {
            ("FailedGetContainerResourceMetric", "container resource")
        } else {
            ("FailedGetResourceMetric", "resource")
        };
        let failure = |message: String, may_pass| Failure {
            reason,
            message: format!("failed to get {name} utilization: {message}"),
            may_pass,
        };
        let samples: BTreeMap<&str, Sample> = self
            .pods
            .iter()
            .filter_map(|pod| Some((name_of(pod), self.sample(pod, name, container)?)))
            .collect();
        if samples.is_empty() {
            let message =
                format!("unable to get metrics for resource {name}: no metrics returned from resource metrics API");
            return Err(failure(message, true));
        }
        let (goal, cause) = if let Some(average) = &target.average_value {
            let target = average.amount().unwrap_or_default().milli_value();
            (Goal::Average(target), format!("{name} resource"))
        } else if let Some(percent) = target.average_utilization {
            let requests = self
                .requests(name, container)
                .map_err(|message| failure(message, false))?;
            let cause = format!("{name} {what} utilization (percentage of request)");
            (Goal::Utilization { percent, requests }, cause)
        } else {
            let message = "invalid resource metric source: neither an average utilization target nor an average value \
                           target was set";
            return Err(failure(message.to_owned(), false));
        };
        let groups = PodGroups::new(self.pods, &samples, name == CPU, self.now);
        let (replicas, current) = replicas_for(&goal, groups, self.replicas, self.tolerance)
            .map_err(|message| failure(message.to_owned(), true))?;
        Ok(Measured {
            replicas,
            cause,
            current,
        })
    }

    /// Returns what a pod, or one of its containers, uses. `None` if its node did not report it.
    fn sample(&self, pod: &Pod, resource: &str, container: Option<&str>) -> Option<Sample> {
        let reported = self.world.reported_usage.pod(pod)?;
        let mut sum: Option<Sample> = None;
        for usage in &reported.containers {
            if container.is_some_and(|name| name != usage.name) {
                continue;
            }
            let usage = usage.usage.as_ref()?;
            let amount = match resource {
                CPU => usage.cpu_nanocores.div_ceil(NANOS_PER_MILLI),
                "memory" => usage.memory_bytes.saturating_mul(MILLIS_PER_UNIT),
                _ => return None,
            };
            let sum = sum.get_or_insert(Sample {
                milli: 0,
                at_ms: usage.measured_at_ms,
                window_ms: 0,
            });
            sum.milli = sum.milli.saturating_add(i64::try_from(amount).unwrap_or(i64::MAX));
            sum.window_ms = sum.window_ms.max(usage.window_ms.into());
        }
        sum
    }

    /// Returns the requests of all pods in thousandths, by name. The error names a container without one.
    fn requests(&self, resource: &str, container: Option<&str>) -> Result<BTreeMap<String, i64>, String> {
        let mut requests = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| pods::is_active(pod)) {
            let whole = pods::spec(pod).resources.as_ref().filter(|_| container.is_none());
            if let Some(request) = whole.and_then(|whole| whole.requests.get(resource)) {
                let milli = request.amount().unwrap_or_default().milli_value();
                requests.insert(name_of(pod).to_owned(), milli);
                continue;
            }
            let mut measured = pods::lasting_containers(pods::spec(pod))
                .filter(|found| container.is_none_or(|name| name == found.name))
                .peekable();
            if let (None, Some(name)) = (measured.peek(), container) {
                return Err(format!("container {name} not found in Pod {}", name_of(pod)));
            }
            let mut sum = 0_i64;
            for container in measured {
                let request = container.resources.as_ref().and_then(|own| own.requests.get(resource));
                let request = request.ok_or_else(|| {
                    format!(
                        "missing request for {resource} in container {} of Pod {}",
                        container.name,
                        name_of(pod)
                    )
                })?;
                sum = sum.saturating_add(request.amount().unwrap_or_default().milli_value());
            }
            requests.insert(name_of(pod).to_owned(), sum);
        }
        Ok(requests)
    }
}

pub(super) fn name_of(pod: &Pod) -> &str {
    &metadata_of(pod).name
}
