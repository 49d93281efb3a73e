//! Tests autoscaling of a Deployment whose pods report their usage.

mod loops;
mod served;
mod states;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trireme_kinds::{
    facts::{conditions, owners, pods, times},
    kind::{Kind as _, metadata_of},
    object::ObjectKey,
    testing::{at, mk_deployment, mk_pod, resources},
};
use trireme_proto::{
    api::{
        apps::v1::{Deployment, ReplicaSet},
        autoscaling::v2::HorizontalPodAutoscaler,
        core::v1::{Container, Pod, ResourceRequirements},
        meta::v1::Time,
    },
    json::decode_value,
    v1::{ContainerUsage, PodUsage, ResourceUsage, UsageReport},
};
use trireme_world::{
    ReportedUsage,
    controller::{Action, Context, Controller as _, Refusal, Write},
};

use super::{
    AutoscalingController,
    metrics::name_of,
    replicas::{Goal, PodGroups, Sample, Tolerance, replicas_for},
};
use crate::harness::Harness;

/// Seconds between two reports of a node.
const REPORT_SECONDS: i64 = 5;
const NANOS_PER_MILLI: u64 = 1_000_000;

/// Usage of a pod in thousandths of a processor, by container. Arguments are its age in seconds and the number of pods.
type Load = fn(i64, u64) -> Vec<(&'static str, u64)>;

fn idle(_: i64, _: u64) -> Vec<(&'static str, u64)> {
    vec![("main", 0)]
}

/// 400m, shared by all pods.
fn busy(_: i64, pods: u64) -> Vec<(&'static str, u64)> {
    vec![("main", 400 / pods)]
}

pub(crate) fn autoscaler(name: &str, spec: Value) -> HorizontalPodAutoscaler {
    let mut whole = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "maxReplicas": 10,
        "metrics": [{"type": "Resource", "resource": {
            "name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50},
        }}],
    }});
    if let Value::Object(fields) = spec {
        for (field, value) in fields {
            whole["spec"][field] = value;
        }
    }
    decode_value(&whole).expect("an autoscaler").value
}

fn request(container: &mut Container) {
    container.resources = Some(ResourceRequirements {
        requests: resources(&[("cpu", "100m")]),
        ..ResourceRequirements::default()
    });
}

fn containers(deployment: &mut Deployment) -> &mut Vec<Container> {
    let template = deployment.spec.as_mut().and_then(|spec| spec.template.as_mut());
    &mut template
        .and_then(|template| template.spec.as_mut())
        .expect("a template")
        .containers
}

/// A cluster with the Deployment `web`, whose pods request 100m, and an autoscaler of the same name.
pub(crate) fn cluster(replicas: i32, spec: Value, seed: u64) -> Harness {
    let mut harness = Harness::new(3, seed);
    let mut deployment = mk_deployment("default", "web", replicas);
    request(&mut containers(&mut deployment)[0]);
    harness.create(deployment);
    harness.settle();
    harness.create(autoscaler("web", spec));
    harness
}

fn report(harness: &mut Harness, load: Load) {
    let mut reports: BTreeMap<String, UsageReport> = BTreeMap::new();
    let running: Vec<&Pod> = harness
        .active_pods()
        .into_iter()
        .filter(|pod| pods::status(pod).phase == "Running")
        .collect();
    for pod in &running {
        let created_at = metadata_of(*pod).creation_timestamp.unwrap_or_default();
        let age = times::seconds_between(created_at, harness.now);
        let usage = |cpu_milli: u64| ResourceUsage {
            cpu_nanocores: cpu_milli * NANOS_PER_MILLI,
            memory_bytes: 1 << 20,
            measured_at_ms: harness.now.seconds * 1_000,
            window_ms: 10_000,
        };
        let containers = load(age, running.len() as u64)
            .into_iter()
            .map(|(name, cpu_milli)| ContainerUsage {
                name: name.to_owned(),
                usage: Some(usage(cpu_milli)),
            });
        let report = reports.entry(pods::spec(pod).node_name.clone()).or_default();
        report.pods.push(PodUsage {
            uid: owners::uid_of(*pod).to_owned(),
            containers: containers.collect(),
            ..PodUsage::default()
        });
    }
    harness.view.reported_usage = ReportedUsage::default();
    for (node, report) in reports {
        harness.view.reported_usage.set(&node, report);
    }
}

fn run(harness: &mut Harness, seconds: i64, load: Load) {
    for _ in 0..seconds / REPORT_SECONDS {
        report(harness, load);
        harness.pass_seconds(REPORT_SECONDS);
    }
}

fn size(harness: &Harness) -> i32 {
    let deployment = harness.get::<Deployment>("default", "web");
    deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1)
}

/// Returns reason and message of a condition.
fn condition(harness: &Harness, name: &str, condition: &str) -> (String, String) {
    let autoscaler = harness.get::<HorizontalPodAutoscaler>("default", name);
    let conditions = autoscaler.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let found = conditions::find(conditions, condition);
    found
        .map(|found| (found.reason.clone(), found.message.clone()))
        .unwrap_or_default()
}

#[test]
fn a_deployment_grows_under_load_and_shrinks_after_it() {
    for seed in 0..4 {
        let mut harness = cluster(2, json!({}), seed);
        harness.lags = seed % 2 == 1;
        harness.stumbles = seed >= 2;
        run(&mut harness, 120, busy);
        assert_eq!(size(&harness), 8, "seed {seed}: 400m at 50 % of 100m");
        assert_eq!(condition(&harness, "web", "ScalingActive").0, "ValidMetricFound");
        let told = harness.messages("SuccessfulRescale");
        let reason = "reason: cpu resource utilization (percentage of request) above target";
        assert!(
            told[0].starts_with("New size: ") && told[0].ends_with(reason),
            "{told:?}"
        );

        run(&mut harness, 240, idle);
        assert_eq!(size(&harness), 8, "the highest size of the last 300 s holds");
        assert_eq!(condition(&harness, "web", "AbleToScale").0, "ScaleDownStabilized");
        run(&mut harness, 120, idle);
        assert_eq!(size(&harness), 1);
        let status = harness.get::<HorizontalPodAutoscaler>("default", "web").status.clone();
        let status = status.expect("a status");
        assert_eq!((status.current_replicas, status.desired_replicas), (1, 1));
        assert_eq!(
            harness.messages("SuccessfulRescale").last(),
            Some(&"New size: 1; reason: All metrics below target")
        );
    }
}

#[test]
fn idle_app_busy_sidecar() {
    let load: Load = |_, _| vec![("main", 10), ("proxy", 900)];
    let of_container = json!({"metrics": [{"type": "ContainerResource", "containerResource": {
        "container": "main", "name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50},
    }}]});
    for (spec, expected) in [(of_container, 2), (json!({}), 10)] {
        let mut harness = cluster(2, spec, 1);
        harness.change::<Deployment>("default", "web", |deployment| {
            let mut proxy = containers(deployment)[0].clone();
            proxy.name = "proxy".to_owned();
            containers(deployment).push(proxy);
        });
        run(&mut harness, 120, load);
        assert_eq!(size(&harness), expected);
    }
}

#[test]
fn pods_per_minute() {
    let policy = json!([{"type": "Pods", "value": 1, "periodSeconds": 60}]);
    let mut harness = cluster(2, json!({"behavior": {"scaleUp": {"policies": policy}}}), 1);
    let mut sizes = Vec::new();
    for _ in 0..4 {
        run(&mut harness, 60, busy);
        sizes.push(size(&harness));
    }
    let is_slow = sizes.windows(2).all(|pair| pair[1] - pair[0] <= 1);
    assert!(is_slow && sizes[0] <= 3 && sizes[3] >= 5, "{sizes:?}");
    assert_eq!(condition(&harness, "web", "ScalingLimited").0, "ScaleUpLimit");
}

#[test]
fn new_leader_in_a_lull() {
    let mut harness = cluster(2, json!({}), 1);
    run(&mut harness, 120, busy);
    run(&mut harness, 30, idle);
    harness.new_leader();
    run(&mut harness, 280, idle);
    assert_eq!(size(&harness), 8, "the window starts with the present size");
    run(&mut harness, 60, idle);
    assert_eq!(size(&harness), 1);
}

#[test]
fn rollout_with_a_peak_at_the_start() {
    let load: Load = |age, _| vec![("main", if age < 10 { 1_000 } else { 50 })];
    let mut harness = cluster(4, json!({}), 1);
    run(&mut harness, 60, load);
    harness.change::<Deployment>("default", "web", |deployment| {
        containers(deployment)[0].image = "hello:2".to_owned();
    });
    run(&mut harness, 120, load);
    assert_eq!(harness.messages("SuccessfulRescale"), Vec::<&str>::new());
    assert_eq!((size(&harness), harness.list::<ReplicaSet>().len()), (4, 2));
}

fn lower_first(text: &str) -> String {
    text[..1].to_lowercase() + &text[1..]
}

#[test]
fn what_is_missing_is_told_once() {
    let metric = |kind: &str, source: Value| json!({"metrics": [{"type": kind, (lower_first(kind)): source}]});
    let average = json!({"type": "AverageValue", "averageValue": "5"});
    let value = json!({"type": "Value", "value": "5"});
    let object = json!({"kind": "Service", "name": "web"});
    let unserved =
        "unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered";
    for (spec, name, reason, words) in [
        (
            json!({}),
            "ScalingActive",
            "FailedGetResourceMetric",
            "no metrics returned",
        ),
        (
            metric("Pods", json!({"metric": {"name": "jobs"}, "target": average})),
            "ScalingActive",
            "FailedGetPodsMetric",
            unserved,
        ),
        (
            metric("External", json!({"metric": {"name": "jobs"}, "target": average})),
            "ScalingActive",
            "FailedGetExternalMetric",
            "unable to get external metric default/jobs: unable to fetch metrics from external metrics API",
        ),
        (
            metric(
                "Object",
                json!({"metric": {"name": "jobs"}, "target": value, "describedObject": object}),
            ),
            "ScalingActive",
            "FailedGetObjectMetric",
            unserved,
        ),
        (
            metric(
                "ContainerResource",
                json!({"container": "main", "name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}),
            ),
            "ScalingActive",
            "FailedGetContainerResourceMetric",
            "no metrics returned",
        ),
        (
            json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "gone"}}),
            "AbleToScale",
            "FailedGetScale",
            "deployments.apps \"gone\" not found",
        ),
        (
            json!({"scaleTargetRef": {"kind": "Ship", "name": "web"}}),
            "AbleToScale",
            "FailedGetScale",
            "no matches for kind \"Ship\"",
        ),
    ] {
        let mut harness = cluster(2, spec, 1);
        harness.pass_seconds(300);
        let (found, message) = condition(&harness, "web", name);
        assert_eq!(found, reason, "{message}");
        assert!(message.contains(words), "{message}");
        assert_eq!((harness.messages(reason).len(), size(&harness)), (1, 2), "{reason}");
    }
}

#[test]
fn a_refused_size_is_told_with_all_conditions() {
    let mut harness = cluster(2, json!({}), 1);
    harness.pass_seconds(20);
    report(&mut harness, busy);
    let refusal = Refusal {
        action: Action::Update,
        info: &Deployment::INFO,
        namespace: "default".into(),
        name: "web".to_owned(),
        message: "denied".to_owned(),
    };
    let context = Context {
        now: harness.now,
        seed: 1,
    };
    let outcome =
        AutoscalingController.on_refusal(&harness.view, &ObjectKey::new("default", "web"), &refusal, &context);
    let [Write::UpdateStatus(written)] = outcome.writes.as_slice() else {
        panic!("a status")
    };
    let status = written
        .downcast_ref::<HorizontalPodAutoscaler>()
        .unwrap()
        .status
        .clone();
    let reasons = status.unwrap().conditions.into_iter().map(|condition| condition.reason);
    assert_eq!(
        reasons.collect::<Vec<_>>(),
        ["FailedUpdateScale", "ValidMetricFound", "ScaleUpLimit"]
    );
    let reason = "cpu resource utilization (percentage of request) above target";
    let event = format!("New size: 6; reason: {reason}; error: denied");
    assert_eq!((outcome.events.len(), &outcome.events[0].message), (1, &event));
}

#[test]
fn a_status_has_no_metrics_that_were_not_read() {
    let mut harness = cluster(2, json!({}), 1);
    run(&mut harness, 60, busy);
    let metrics = |harness: &Harness| {
        let autoscaler = harness.get::<HorizontalPodAutoscaler>("default", "web");
        autoscaler
            .status
            .as_ref()
            .map_or(0, |status| status.current_metrics.len())
    };
    assert_eq!(metrics(&harness), 1);
    harness.change::<Deployment>("default", "web", |deployment| {
        deployment.spec.as_mut().unwrap().replicas = Some(0);
    });
    run(&mut harness, 30, busy);
    assert_eq!(condition(&harness, "web", "ScalingActive").0, "ScalingDisabled");
    assert_eq!(metrics(&harness), 0);
}

#[test]
fn an_unreadable_metric_forbids_shrinking_only() {
    let metrics = json!({"metrics": [
        {"type": "Pods", "pods": {"metric": {"name": "jobs"}, "target": {"type": "AverageValue", "averageValue": "5"}}},
        {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "50m"}}},
    ]});
    let mut harness = cluster(2, metrics, 1);
    run(&mut harness, 120, busy);
    assert_eq!(size(&harness), 8);
    run(&mut harness, 600, idle);
    assert_eq!(size(&harness), 8);
    assert_eq!(condition(&harness, "web", "ScalingActive").0, "FailedGetPodsMetric");
}

#[test]
fn two_autoscalers_over_the_same_pods_both_stop() {
    let mut harness = cluster(2, json!({}), 1);
    harness.create(autoscaler("other", json!({"minReplicas": 1})));
    run(&mut harness, 120, busy);
    for name in ["web", "other"] {
        let (reason, message) = condition(&harness, name, "ScalingActive");
        assert_eq!(reason, "AmbiguousSelector");
        assert!(
            message.ends_with("multiple HPAs: default/other, default/web"),
            "{message}"
        );
    }
    assert_eq!(size(&harness), 2);
}

#[test]
fn the_range_holds_without_metrics_and_zero_turns_it_off() {
    for (replicas, expected) in [(0, 0), (1, 3), (4, 4), (7, 5)] {
        let mut harness = cluster(replicas, json!({"minReplicas": 3, "maxReplicas": 5}), 1);
        harness.pass_seconds(60);
        assert_eq!(size(&harness), expected, "from {replicas}");
    }
    let mut harness = cluster(0, json!({}), 1);
    harness.settle();
    assert_eq!(condition(&harness, "web", "ScalingActive").0, "ScalingDisabled");
}

/// Pods by name: `r` is ready, `p` pending, `d` deleted, `m` not measured, `u` not ready since its start.
fn group(names: &[&str], usage: i64) -> Vec<(Pod, Option<Sample>)> {
    let make = |name: &&str| {
        let mut pod = mk_pod("shop", name);
        let kind = &name[..1];
        if kind == "d" {
            pod.metadata.get_or_insert_default().deletion_timestamp = Some(at(0));
        }
        let status = pod.status.get_or_insert_default();
        status.phase = if kind == "p" { "Pending" } else { "Running" }.to_owned();
        let ready = conditions::text(kind != "u");
        conditions::set(&mut status.conditions, "Ready", ready, "", "", at(5));
        let sample = Sample {
            milli: usage,
            at_ms: at(1_000).seconds * 1_000,
            window_ms: 10_000,
        };
        (pod, Some(sample).filter(|_| !matches!(kind, "p" | "m")))
    };
    names.iter().map(make).collect()
}

#[test]
fn unready_and_missing_pods_make_changes_smaller() {
    let now: Time = at(1_000);
    // Usage of each measured pod, with a target of 100, and the number of replicas.
    for (names, usage, present, expected) in [
        (&["r1", "r2"][..], 200, 2, 4),
        (&["r1", "r2"], 108, 2, 2),
        (&["r1", "r2", "r3", "r4"], 50, 4, 2),
        // Growing: the others use nothing.
        (&["r1", "p1"], 300, 2, 3),
        (&["r1", "r2", "m1"], 200, 3, 4),
        (&["r1", "u1"], 300, 2, 3),
        (&["r1", "p1", "p2"], 150, 3, 3),
        // Shrinking: one without usage uses its target, and the unready are left out.
        (&["r1", "r2", "m1", "m2"], 50, 4, 3),
        (&["r1", "r2", "r3", "p1"], 20, 4, 1),
        // Deleted pods do not count.
        (&["r1", "d1"], 200, 1, 2),
        // During a rollout there are more pods than replicas, or fewer.
        (&["r1", "r2", "r3", "r4", "r5"], 85, 4, 4),
        (&["r1", "r2"], 120, 4, 4),
    ] {
        let pods = group(names, usage);
        let samples: BTreeMap<&str, Sample> = pods
            .iter()
            .filter_map(|(pod, sample)| Some((name_of(pod), (*sample)?)))
            .collect();
        let pods: Vec<&Pod> = pods.iter().map(|(pod, _)| pod).collect();
        let tolerance = Tolerance { up: 0.1, down: 0.1 };
        let groups = PodGroups::new(&pods, &samples, true, now);
        let (replicas, _) = replicas_for(&Goal::Average(100), groups, present, tolerance).expect("has usage");
        assert_eq!(replicas, expected, "{names:?} use {usage}");
    }
    let nobody = PodGroups::new(&[], &BTreeMap::new(), true, now);
    let tolerance = Tolerance { up: 0.1, down: 0.1 };
    assert!(replicas_for(&Goal::Average(100), nobody, 1, tolerance).is_err());
}

#[test]
fn the_request_of_a_whole_pod_counts() {
    let mut harness = cluster(2, json!({}), 1);
    harness.change::<Deployment>("default", "web", |deployment| {
        let template = deployment.spec.as_mut().unwrap().template.as_mut().unwrap();
        let spec = template.spec.as_mut().unwrap();
        spec.resources = spec.containers[0].resources.take();
    });
    harness.settle();
    run(&mut harness, 120, busy);
    assert_eq!(size(&harness), 8);
}
