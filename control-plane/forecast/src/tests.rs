//! Tests forecasts, also against what a cluster really does.

use std::sync::Arc;

use trireme_controllers::harness::Harness;
use trireme_kinds::{
    kind::Kind,
    testing::{at, mk_daemon_set, mk_deployment, mk_job, mk_meta, mk_pod_with_requests, mk_stateful_set, resources},
};
use trireme_proto::api::{
    apps::v1::Deployment,
    core::v1::{ResourceQuota, ResourceQuotaSpec},
    scheduling::v1::PriorityClass,
};
use trireme_world::Mutation;

use super::*;

/// Returns a copy of the harness's objects.
fn copy(harness: &Harness) -> World {
    let mut world = World::new();
    for object in harness.store.tables().flat_map(|table| table.list("")) {
        world.apply(Mutation::Put(Arc::clone(object)), 1);
    }
    world
}

fn boxed(object: impl Kind) -> Box<dyn Object> {
    Box::new(object)
}

fn after(harness: &Harness, changed: Vec<Box<dyn Object>>) -> Forecast {
    forecast(copy(harness), changed, harness.now)
}

/// Returns count, workload and node of each group.
fn told(groups: &[PodCount]) -> Vec<(usize, String, &str)> {
    let mut told: Vec<_> = groups
        .iter()
        .map(|group| {
            let workload = format!("{}/{}", group.workload.singular, group.workload.key.name);
            (group.count, workload, group.node.as_str())
        })
        .collect();
    told.sort();
    told
}

fn cluster(nodes: usize) -> Harness {
    let mut harness = Harness::new(nodes, 3);
    harness.settle();
    harness
}

/// Sets what each pod of a Deployment asks for.
fn asking(cpu: &str, mut deployment: Deployment) -> Box<dyn Object> {
    let template = deployment.spec.as_mut().unwrap().template.as_mut().unwrap();
    let container = &mut template.spec.as_mut().unwrap().containers[0];
    container.resources.get_or_insert_default().requests = resources(&[("cpu", cpu)]);
    Box::new(deployment)
}

#[test]
fn every_workload_has_its_pods() {
    let harness = cluster(2);
    let web = |count| (count, "deployment/web".to_owned());
    for (object, expected) in [
        (
            boxed(mk_deployment("default", "web", 4)),
            vec![(web(2), "node-0"), (web(2), "node-1")],
        ),
        (
            boxed(mk_stateful_set("default", "db", 2)),
            vec![
                ((1, "statefulset/db".to_owned()), "node-0"),
                ((1, "statefulset/db".to_owned()), "node-1"),
            ],
        ),
        (
            boxed(mk_daemon_set("default", "log")),
            vec![
                ((1, "daemonset/log".to_owned()), "node-0"),
                ((1, "daemonset/log".to_owned()), "node-1"),
            ],
        ),
        (
            boxed(mk_job("default", "sum", 2)),
            vec![
                ((1, "job/sum".to_owned()), "node-0"),
                ((1, "job/sum".to_owned()), "node-1"),
            ],
        ),
    ] {
        let forecast = after(&harness, vec![object]);
        let expected = expected.into_iter().map(|((count, name), node)| (count, name, node));
        assert_eq!(told(&forecast.started), expected.collect::<Vec<_>>());
        assert!(!forecast.is_cut_off && forecast.ended.is_empty());
    }
    let alone = after(&harness, vec![Box::new(mk_pod_with_requests("default", "alone", &[]))]);
    assert_eq!(alone.started.len(), 1);
    assert_eq!(alone.started[0].workload.singular, "pod");
}

#[test]
fn pods_without_a_node_have_the_reason_with_numbers() {
    let forecast = after(&cluster(2), vec![asking("3", mk_deployment("new", "web", 3))]);
    let pending = forecast.started.iter().find(|group| group.node.is_empty()).unwrap();
    assert_eq!(pending.count, 1);
    assert_eq!(pending.why_pending, "of 2 nodes 2 lack cpu (largest free 1 of 3 asked)");
}

#[test]
fn a_rollout_ends_the_old_pods() {
    let mut harness = cluster(2);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    let mut changed = harness.get::<Deployment>("default", "web").clone();
    let spec = changed.spec.as_mut().unwrap();
    spec.replicas = Some(6);
    spec.min_ready_seconds = 3_600;
    let template = spec.template.as_mut().unwrap();
    template.spec.as_mut().unwrap().containers[0].image = "hello:2".into();
    let forecast = after(&harness, vec![Box::new(changed)]);
    let sum = |groups: &[PodCount]| groups.iter().map(|group| group.count).sum::<usize>();
    assert_eq!((sum(&forecast.started), sum(&forecast.ended)), (6, 4));
    let unchanged = harness.get::<Deployment>("default", "web");
    assert_eq!(
        after(&harness, vec![Box::new(unchanged.clone())]),
        Forecast::default(),
        "nothing changes"
    );
}

#[test]
fn pods_of_lower_priority_make_room() {
    let mut harness = cluster(1);
    harness.create(mk_pod_with_requests("default", "batch", &[("cpu", "3")]));
    harness.settle();
    let class = PriorityClass {
        metadata: Some(mk_meta("", "high")),
        value: 1_000,
        ..PriorityClass::default()
    };
    let mut web = mk_deployment("default", "web", 1);
    let template = web.spec.as_mut().unwrap().template.as_mut().unwrap();
    template.spec.as_mut().unwrap().priority_class_name = "high".into();
    let forecast = after(&harness, vec![Box::new(class), asking("2", web)]);
    assert_eq!(told(&forecast.started), [(1, "deployment/web".to_owned(), "node-0")]);
    let [displaced] = &forecast.displaced[..] else {
        panic!("{forecast:?}");
    };
    assert_eq!(
        (displaced.pod.name.as_str(), displaced.displaced_by.key.name.as_str()),
        ("batch", "web")
    );
    assert!(forecast.ended.is_empty());
}

#[test]
fn quotas_count() {
    let mut harness = cluster(1);
    harness.create(ResourceQuota {
        metadata: Some(mk_meta("default", "few")),
        spec: Some(ResourceQuotaSpec {
            hard: resources(&[("pods", "2")]),
            ..ResourceQuotaSpec::default()
        }),
        ..ResourceQuota::default()
    });
    harness.settle();
    let forecast = after(&harness, vec![Box::new(mk_deployment("default", "web", 5))]);
    assert_eq!(told(&forecast.started), [(2, "deployment/web".to_owned(), "node-0")]);
    let refusals: Vec<&String> = forecast.refusals.values().collect();
    assert_eq!(
        refusals,
        ["exceeded quota: few, requested: pods=1, used: pods=2, limited: pods=2"]
    );
}

#[test]
fn the_number_of_steps_is_limited() {
    let web = || vec![boxed(mk_deployment("default", "web", 1))];
    let harness = cluster(1);
    assert!(forecast_within(1, copy(&harness), web(), at(0)).is_cut_off);
    assert!(!forecast_within(FORECAST_STEPS, copy(&harness), web(), at(0)).is_cut_off);
}

#[test]
fn owners_in_a_circle_have_a_workload() {
    let mut world = World::new();
    for (name, owner) in [("a", "b"), ("b", "a")] {
        let mut pod = mk_pod_with_requests("default", name, &[]);
        let owner = mk_pod_with_requests("default", owner, &[]);
        let references = &mut pod.metadata.as_mut().unwrap().owner_references;
        references.push(owners::controller_reference(&owner));
        world.apply(Mutation::Put(Arc::new(pod)), 1);
    }
    let pod = world.get::<Pod>(&ObjectKey::new("default", "a")).unwrap();
    assert_eq!(Workload::of(&world, pod).key.name, "a");
}

/// The forecast follows the same rules as the cluster, so it knows how many pods there will be.
#[test]
fn a_forecast_comes_true() {
    for (replicas, cpu) in [(1, "1"), (5, "2"), (7, "3"), (12, "1"), (20, "500m")] {
        let mut harness = cluster(3);
        harness.create(mk_deployment("default", "old", 3));
        harness.settle();
        let object = asking(cpu, mk_deployment("default", "web", replicas));
        let forecast = after(&harness, vec![object.clone_object()]);
        let deployment: &Deployment = object.downcast_ref().unwrap();
        harness.create(deployment.clone());
        harness.settle();
        let pods = harness.active_pods();
        let is_new = |pod: &&&Pod| metadata_of(**pod).name.starts_with("web-");
        let bound = pods.iter().filter(is_new).filter(|pod| pods::is_bound(pod)).count();
        let predicted = forecast.started.iter().filter(|group| !group.node.is_empty());
        assert_eq!(
            predicted.map(|group| group.count).sum::<usize>(),
            bound,
            "{replicas} of {cpu}"
        );
    }
}
