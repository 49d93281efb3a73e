//! Metrics that other API servers report.

use serde_json::{Value, json};
use trireme_apimachinery::limits::{AUTOSCALER_METRICS, METRIC_QUERIES_BYTES, METRIC_QUERY_OVERHEAD_BYTES};
use trireme_kinds::kind::metadata_of;
use trireme_world::MetricValue;

use super::{autoscaler, cluster, condition, size};
use crate::{autoscaling::queries, harness::Harness};

/// Seconds between two responses.
const PERIOD_SECONDS: i64 = 5;

/// Answers all queries: there are this many jobs, which the pods share.
fn run(harness: &mut Harness, seconds: i64, jobs: i64) {
    for _ in 0..seconds / PERIOD_SECONDS {
        let pods: Vec<String> = harness
            .active_pods()
            .into_iter()
            .map(|pod| metadata_of(pod).name.clone())
            .collect();
        for query in queries(&harness.view) {
            let value = |object: &String, parts: usize| MetricValue {
                object: object.clone(),
                milli: jobs * 1_000 / parts as i64,
            };
            let response = if query.path.contains("/pods/*/") {
                pods.iter().map(|pod| value(pod, pods.len())).collect()
            } else {
                vec![value(&String::new(), 1)]
            };
            harness.view.served_metrics.set(query, Ok(response));
        }
        harness.pass_seconds(PERIOD_SECONDS);
    }
}

fn metrics(metric: &Value) -> Value {
    json!({"metrics": [metric]})
}

fn external(target: &Value) -> Value {
    metrics(&json!({"type": "External", "external": {"metric": {"name": "jobs"}, "target": target}}))
}

#[test]
fn the_size_follows_metrics_of_pods_objects_and_other_systems() {
    let (metric, part) = (
        json!({"name": "jobs"}),
        json!({"type": "AverageValue", "averageValue": "5"}),
    );
    let described = json!({"apiVersion": "v1", "kind": "Service", "name": "web"});
    let total = |value: &str| external(&json!({"type": "Value", "value": value}));
    for (spec, expected) in [
        (
            metrics(&json!({"type": "Pods", "pods": {"metric": metric, "target": part}})),
            8,
        ),
        (
            metrics(
                &json!({"type": "Object", "object": {"metric": metric, "target": part, "describedObject": described}}),
            ),
            8,
        ),
        (external(&part), 8),
        // A total that does not sink asks for the most, and one within the tolerance for nothing.
        (total("20"), 10),
        (total("42"), 2),
        (total("80"), 1),
    ] {
        let mut harness = cluster(2, spec.clone(), 1);
        run(&mut harness, 420, 40);
        assert_eq!(size(&harness), expected, "{spec}");
        assert_eq!(
            condition(&harness, "web", "ScalingActive").0,
            "ValidMetricFound",
            "{spec}"
        );
    }
}

#[test]
fn queries_have_the_paths_of_kubernetes() {
    let selected = json!({"name": "jobs", "selector": {"matchLabels": {"queue": "a"}}});
    let target = json!({"type": "Value", "value": "5"});
    let of_object = |api_version: &str, kind: &str| {
        let described = json!({"apiVersion": api_version, "kind": kind, "name": "web"});
        json!({"type": "Object", "object": {"metric": selected, "target": target, "describedObject": described}})
    };
    let custom = "custom.metrics.k8s.io";
    for (metric, expected) in [
        (
            json!({"type": "Pods", "pods": {
                "metric": {"name": "jobs"}, "target": {"type": "AverageValue", "averageValue": "5"},
            }}),
            format!("{custom} namespaces/default/pods/*/jobs labelSelector=app=web"),
        ),
        (
            of_object("networking.k8s.io/v1", "Ingress"),
            format!("{custom} namespaces/default/ingresses.networking.k8s.io/web/jobs metricLabelSelector=queue=a"),
        ),
        (
            of_object("v1", "Namespace"),
            format!("{custom} namespaces/default/metrics/jobs metricLabelSelector=queue=a"),
        ),
        (
            json!({"type": "External", "external": {"metric": selected, "target": target}}),
            "external.metrics.k8s.io namespaces/default/jobs labelSelector=queue=a".to_owned(),
        ),
    ] {
        let harness = cluster(1, metrics(&metric), 1);
        let queries = queries(&harness.store).into_iter().map(|query| {
            let parameters = query.parameters.iter().map(|(name, value)| format!(" {name}={value}"));
            format!("{} {}{}", query.group, query.path, parameters.collect::<String>())
        });
        assert_eq!(queries.collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn the_queries_of_a_namespace_are_limited() {
    let mut harness = cluster(1, json!({}), 1);
    let most = METRIC_QUERIES_BYTES / METRIC_QUERY_OVERHEAD_BYTES;
    for owner in 0..=most / AUTOSCALER_METRICS {
        let target = json!({"type": "AverageValue", "averageValue": "5"});
        let metric = |number| json!({"type": "Pods", "pods": {"metric": {"name": format!("m-{owner}-{number}")}, "target": target}});
        let all: Vec<Value> = (0..AUTOSCALER_METRICS).map(metric).collect();
        harness.create(autoscaler(&format!("a-{owner}"), json!({"metrics": all})));
    }
    assert!((most / 2..most).contains(&queries(&harness.store).len()));
}

#[test]
fn the_type_selects_the_target_of_an_object_metric() {
    for (kind, expected) in [("Value", 2), ("AverageValue", 8)] {
        let source = json!({
            "metric": {"name": "jobs"},
            "describedObject": {"apiVersion": "v1", "kind": "Service", "name": "web"},
            "target": {"type": kind, "value": "40", "averageValue": "5"},
        });
        let mut harness = cluster(2, metrics(&json!({"type": "Object", "object": source})), 1);
        run(&mut harness, 420, 40);
        assert_eq!(size(&harness), expected, "{kind}");
    }
}
