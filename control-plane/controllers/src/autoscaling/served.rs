//! Sizes by metrics that other API servers report: of the pods, of another object, or from outside the cluster.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use trireme_apimachinery::limits::{METRIC_QUERIES_BYTES, METRIC_QUERY_OVERHEAD_BYTES};
use trireme_kinds::{
    facts::pods,
    kind::{Kind, metadata_of},
};
use trireme_proto::{
    api::{
        autoscaling::v2::{
            CrossVersionObjectReference, ExternalMetricSource, ExternalMetricStatus, HorizontalPodAutoscaler,
            MetricIdentifier, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricSource,
            ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
        },
        core::v1::{Namespace, Pod},
    },
    quantity::Amount,
    selector::LabelSelector,
};
use trireme_world::{MetricQuery, MetricValue, World};

use super::{
    metrics::{Proposal, Subject},
    replicas::{Goal, PodGroups, Sample, replicas_for, scaled},
    target::Target,
};

const CUSTOM: &str = "custom.metrics.k8s.io";
const EXTERNAL: &str = "external.metrics.k8s.io";

/// Returns the queries whose responses the autoscalers need in the world's `served_metrics`. Those beyond
/// [`METRIC_QUERIES_BYTES`] of a namespace are left out.
pub fn queries(world: &World) -> BTreeSet<MetricQuery> {
    let mut queries = BTreeSet::new();
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for autoscaler in world.list::<HorizontalPodAutoscaler>("") {
        let namespace = &metadata_of(autoscaler).namespace;
        let Some(spec) = &autoscaler.spec else { continue };
        let bytes = sizes.entry(namespace).or_default();
        if *bytes > METRIC_QUERIES_BYTES {
            continue;
        }
        let reference = spec.scale_target_ref.clone().unwrap_or_default();
        let selector = LazyCell::new(|| Target::find(world, namespace, &reference)?.selector());
        let of_metric = |metric: &MetricSpec| {
            let query = match (&metric.pods, &metric.object, &metric.external) {
                (Some(source), _, _) => of_pods(namespace, selector.as_ref().ok()?, source.metric.as_ref()),
                (_, Some(source), _) => {
                    let described = source.described_object.clone().unwrap_or_default();
                    of_object(world, namespace, &described, source.metric.as_ref())
                }
                (_, _, Some(source)) => of_external(namespace, source.metric.as_ref()),
                (None, None, None) => return None,
            };
            query.ok()
        };
        queries.extend(spec.metrics.iter().filter_map(of_metric).take_while(|query| {
            let texts = query.parameters.values().chain([&query.path]);
            *bytes += METRIC_QUERY_OVERHEAD_BYTES + texts.map(String::len).sum::<usize>();
            *bytes <= METRIC_QUERIES_BYTES
        }));
    }
    queries
}

/// Returns the query for a metric of each pod.
fn of_pods(
    namespace: &str,
    selector: &LabelSelector,
    metric: Option<&MetricIdentifier>,
) -> Result<MetricQuery, String> {
    let parameters = [
        ("labelSelector", selector.to_string()),
        ("metricLabelSelector", selector_of(metric)?),
    ];
    Ok(query(
        CUSTOM,
        format!("namespaces/{namespace}/pods/*/{}", name_of(metric)),
        parameters,
    ))
}

/// Returns the query for a metric of one object.
fn of_object(
    world: &World,
    namespace: &str,
    described: &CrossVersionObjectReference,
    metric: Option<&MetricIdentifier>,
) -> Result<MetricQuery, String> {
    let (kind, name) = (&described.kind, &described.name);
    let group = described.api_version.split_once('/').map_or("", |(group, _)| group);
    let path = if group.is_empty() && *kind == Namespace::INFO.kind {
        format!("namespaces/{namespace}/metrics/{}", name_of(metric))
    } else {
        let ops = world.kinds().by_kind(group, kind);
        let ops = ops.ok_or_else(|| format!("unable to map kind {kind} to resource: no matches in group {group:?}"))?;
        let plural = ops.stored().info().plural;
        let separator = if group.is_empty() { "" } else { "." };
        let resource = format!("{plural}{separator}{group}");
        format!("namespaces/{namespace}/{resource}/{name}/{}", name_of(metric))
    };
    Ok(query(CUSTOM, path, [("metricLabelSelector", selector_of(metric)?)]))
}

/// Returns the query for a metric from outside the cluster.
fn of_external(namespace: &str, metric: Option<&MetricIdentifier>) -> Result<MetricQuery, String> {
    let path = format!("namespaces/{namespace}/{}", name_of(metric));
    Ok(query(EXTERNAL, path, [("labelSelector", selector_of(metric)?)]))
}

fn query<const N: usize>(group: &'static str, path: String, parameters: [(&'static str, String); N]) -> MetricQuery {
    let given = parameters.into_iter().filter(|(_, value)| !value.is_empty());
    MetricQuery {
        group,
        path,
        parameters: given.collect(),
    }
}

fn name_of(metric: Option<&MetricIdentifier>) -> &str {
    metric.map_or("", |metric| &metric.name)
}

/// Returns the selector of a metric's series as text; empty for all.
fn selector_of(metric: Option<&MetricIdentifier>) -> Result<String, String> {
    let selector = metric.and_then(|metric| metric.selector.as_ref());
    let selector = selector.map(LabelSelector::try_from).transpose();
    let selector = selector.map_err(|error| error.to_string())?;
    Ok(selector.map(|selector| selector.to_string()).unwrap_or_default())
}

impl Subject<'_> {
    /// Compares the average of a metric of the pods with its target.
    pub(super) fn by_pods_metric(&self, source: &PodsMetricSource) -> Result<Proposal, String> {
        let metric = source.metric.as_ref();
        let name = name_of(metric);
        let values = of_pods(self.namespace, self.selector, metric).and_then(|query| self.served(&query));
        let values = values.map_err(|why| format!("unable to get metric {name}: {why}"))?;
        let samples = values.iter().map(|value| {
            let sample = Sample {
                milli: value.milli,
                at_ms: 0,
                window_ms: 0,
            };
            (value.object.as_str(), sample)
        });
        let samples: BTreeMap<&str, Sample> = samples.collect();
        let target = source.target.as_ref().and_then(|target| target.average_value.as_ref());
        let target = target.ok_or("invalid pods metric source: no average value target was set")?;
        let goal = Goal::Average(target.amount().unwrap_or_default().milli_value());
        let groups = PodGroups::new(self.pods, &samples, false, self.now);
        let (replicas, current) = replicas_for(&goal, groups, self.replicas, self.tolerance)?;
        Ok(Proposal {
            replicas,
            cause: format!("pods metric {name}"),
            status: MetricStatus {
                r#type: "Pods".to_owned(),
                pods: Some(PodsMetricStatus {
                    metric: source.metric.clone(),
                    current: Some(current),
                }),
                ..MetricStatus::default()
            },
        })
    }

    /// Compares a metric of another object with its target.
    pub(super) fn by_object_metric(&self, source: &ObjectMetricSource) -> Result<Proposal, String> {
        let metric = source.metric.as_ref();
        let described = source.described_object.clone().unwrap_or_default();
        let CrossVersionObjectReference { kind, name, .. } = &described;
        let values = of_object(self.world, self.namespace, &described, metric).and_then(|query| self.served(&query));
        let total = values.and_then(|values| match values {
            [value] => Ok(value.milli),
            _ => Err(format!(
                "the custom metrics API server returned {} results instead of one",
                values.len()
            )),
        });
        let total = total.map_err(|why| {
            let namespace = self.namespace;
            format!(
                "unable to get metric {} on {kind} {namespace}/{name}: {why}",
                name_of(metric)
            )
        })?;
        // As in Kubernetes, the type selects the target only for this source.
        let mut target = source.target.clone().unwrap_or_default();
        target.value = target.value.filter(|_| target.r#type == "Value");
        target.average_value = target.average_value.filter(|_| target.r#type == "AverageValue");
        let (replicas, current) = self.for_total(total, &target, "object")?;
        Ok(Proposal {
            replicas,
            cause: format!("{kind} metric {}", name_of(metric)),
            status: MetricStatus {
                r#type: "Object".to_owned(),
                object: Some(ObjectMetricStatus {
                    metric: source.metric.clone(),
                    current: Some(current),
                    described_object: source.described_object.clone(),
                }),
                ..MetricStatus::default()
            },
        })
    }

    /// Compares the sum of a metric from outside the cluster with its target.
    pub(super) fn by_external_metric(&self, source: &ExternalMetricSource) -> Result<Proposal, String> {
        let metric = source.metric.as_ref();
        let (namespace, name) = (self.namespace, name_of(metric));
        let values = of_external(namespace, metric).and_then(|query| self.served(&query));
        let values = values.map_err(|why| format!("unable to get external metric {namespace}/{name}: {why}"))?;
        let total = values.iter().fold(0_i64, |sum, value| sum.saturating_add(value.milli));
        let target = source.target.clone().unwrap_or_default();
        let (replicas, current) = self.for_total(total, &target, "external")?;
        Ok(Proposal {
            replicas,
            cause: format!("external metric {name}"),
            status: MetricStatus {
                r#type: "External".to_owned(),
                external: Some(ExternalMetricStatus {
                    metric: source.metric.clone(),
                    current: Some(current),
                }),
                ..MetricStatus::default()
            },
        })
    }

    /// Returns the response of the server that reports a metric. The messages are those of Kubernetes.
    fn served(&self, query: &MetricQuery) -> Result<&[MetricValue], String> {
        let api = if query.group == EXTERNAL { "external" } else { "custom" };
        let response = match self.world.served_metrics.get(query) {
            Some(Ok(values)) if values.is_empty() => {
                return Err(format!("no metrics returned from {api} metrics API"));
            }
            Some(response) => response.as_deref().map_err(String::clone),
            None => Err(format!("no {api} metrics API ({}) registered", query.group)),
        };
        response.map_err(|why| format!("unable to fetch metrics from {api} metrics API: {why}"))
    }

    /// Returns the number of replicas for an amount that all pods share, in thousandths, and the amount for the status.
    ///
    /// The target is a total or the part of each pod. For the latter, Kubernetes counts the pods that exist. Here the desired
    /// ones count, so that a size which was just decided is not taken back before its pods exist.
    fn for_total(&self, total: i64, target: &MetricTarget, kind: &str) -> Result<(i32, MetricValueStatus), String> {
        let milli = |amount: i64| Some(Amount::from_milli(amount).into());
        if let Some(average) = &target.average_value {
            let part = average.amount().unwrap_or_default().milli_value();
            let wanted = total as f64 / part as f64;
            let pods = self.replicas.max(1);
            let is_met = self.replicas > 0 && self.tolerance.covers(wanted / f64::from(pods));
            let status = MetricValueStatus {
                average_value: milli((total as f64 / f64::from(pods)).ceil() as i64),
                ..MetricValueStatus::default()
            };
            // The conversion saturates.
            return Ok((if is_met { self.replicas } else { wanted.ceil() as i32 }, status));
        }
        let Some(value) = &target.value else {
            return Err(format!(
                "invalid {kind} metric source: neither a value target nor an average value target was set"
            ));
        };
        let ratio = total as f64 / value.amount().unwrap_or_default().milli_value() as f64;
        let status = MetricValueStatus {
            value: milli(total),
            ..MetricValueStatus::default()
        };
        if self.replicas == 0 {
            return Ok((ratio.ceil() as i32, status));
        }
        if self.pods.is_empty() {
            return Err(
                "unable to calculate ready pods: no pods returned by selector while calculating replica count".into(),
            );
        }
        let is_ready = |pod: &&&Pod| pods::status(pod).phase == "Running" && pods::is_ready(pod);
        let ready = self.pods.iter().filter(is_ready).count();
        Ok((scaled(ratio, ready, self.replicas, self.tolerance), status))
    }
}
