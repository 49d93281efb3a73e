//! Tests the profiles: their choice by pods, and the scores that only some of them use.

use trireme_admission::network_settings::NAMESPACE;
use trireme_kinds::{
    facts::scheduling::ROUND_ROBIN,
    testing::{mk_meta, mk_service},
};
use trireme_proto::api::core::v1::{ConfigMap, ContainerImage};

use super::*;
use crate::profile::NAME;

/// The ConfigMap with one profile.
fn configuration(profile: &str) -> ConfigMap {
    let text = format!("kind: KubeSchedulerConfiguration\nprofiles:\n- {profile}\n");
    ConfigMap {
        metadata: Some(mk_meta(NAMESPACE, NAME)),
        data: BTreeMap::from([("config.yaml".to_owned(), text)]),
        ..ConfigMap::default()
    }
}

fn by(scheduler: &str, name: &str, cpu: &str) -> Box<dyn trireme_kinds::object::Object> {
    pod(name, |pod| {
        pod.spec.as_mut().unwrap().scheduler_name = scheduler.into();
        requests(pod, &[("cpu", cpu), ("memory", "1Gi")]);
    })
}

fn nodes_of(decisions: &Decisions) -> Vec<&str> {
    decisions.bindings.iter().map(|binding| binding.node.as_str()).collect()
}

#[test]
fn a_profile_can_fill_nodes_one_after_the_other() {
    let strategies = [
        ("LeastAllocated", ["b", "b", "a"]),
        ("MostAllocated", ["a", "a", "a"]),
        (
            "RequestedToCapacityRatio, requestedToCapacityRatio: {shape: [{utilization: 0, score: 10}, {utilization: 100, score: 0}]}",
            ["b", "b", "a"],
        ),
        (
            "RequestedToCapacityRatio, requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 100, score: 10}]}",
            ["a", "a", "a"],
        ),
    ];
    for (strategy, expected) in strategies {
        let profile = format!(
            "{{schedulerName: mine, plugins: {{score: {{disabled: [{{name: NodeResourcesBalancedAllocation}}]}}}}, \
             pluginConfig: [{{name: NodeResourcesFit, args: {{scoringStrategy: {{type: {strategy}}}}}}}]}}"
        );
        let mut objects = vec![node("a", |_| {}), node("b", |_| {}), boxed(configuration(&profile))];
        objects.push(pod("there", |pod| {
            requests(pod, &[("cpu", "1"), ("memory", "2Gi")]);
            pod.spec.as_mut().unwrap().node_name = "a".into();
        }));
        objects.extend(["p1", "p2", "p3"].map(|name| by("mine", name, "500m")));
        let decisions = schedule(&world(objects), &options());
        assert_eq!(nodes_of(&decisions), expected, "{strategy}");
    }
}

#[test]
fn nodes_take_turns_also_from_pass_to_pass() {
    let mut objects = vec![node("a", |_| {}), node("b", |_| {}), node("c", |_| {})];
    objects.push(pod("there", |pod| {
        requests(pod, &[("cpu", "3")]);
        pod.spec.as_mut().unwrap().node_name = "b".into();
    }));
    let mut world = world(objects);
    let mut scheduler = Scheduler::default();
    let mut chosen = Vec::new();
    for index in 0..6 {
        let new = by(ROUND_ROBIN, &format!("p{index}"), "100m");
        let change = world.apply(Mutation::Put(Arc::from(new)), 10 + index).unwrap();
        scheduler.observe(&change);
        let options = Options {
            seed: 7 * index.unsigned_abs(),
            ..options()
        };
        let decisions = scheduler.pass(&world, &options, 0);
        chosen.push(decisions.bindings[0].node.clone());
        let mut bound = world.get::<Pod>(&decisions.bindings[0].pod).unwrap().clone();
        bound.spec.as_mut().unwrap().node_name = decisions.bindings[0].node.clone();
        let change = world.apply(Mutation::Put(Arc::new(bound)), 10 + index).unwrap();
        scheduler.observe(&change);
    }
    assert_eq!(chosen, ["a", "b", "c", "a", "b", "c"]);
}

#[test]
fn a_new_profile_serves_the_pods_that_wait_for_it() {
    let mut world = world([node("a", |_| {}), by("mine", "p", "1")]);
    let mut scheduler = Scheduler::default();
    assert!(scheduler.pass(&world, &options(), 0).bindings.is_empty());
    assert_eq!(scheduler.next_pass_ms(), None, "the pod is left to another scheduler");
    let map = configuration("schedulerName: mine");
    let change = world.apply(Mutation::Put(Arc::new(map)), 9).unwrap();
    scheduler.observe(&change);
    assert_eq!(scheduler.next_pass_ms(), Some(0));
    assert_eq!(scheduler.pass(&world, &options(), 0).bindings.len(), 1);
}

#[test]
fn a_wrong_configuration_is_reported_and_harms_no_other_pod() {
    let objects = [
        node("a", |_| {}),
        boxed(configuration("schedulerName: 7")),
        by("", "p", "1"),
    ];
    let world = world(objects);
    let mut scheduler = Scheduler::default();
    let decisions = scheduler.pass(&world, &options(), 0);
    assert_eq!(decisions.bindings.len(), 1);
    let events = decisions.outcome(&world, &options()).events;
    let about = events
        .iter()
        .find(|event| event.reason == "InvalidConfiguration")
        .unwrap();
    assert_eq!(about.key.name, NAME);
    assert!(about.message.contains("profiles[0]"), "{}", about.message);
    assert!(
        scheduler.pass(&world, &options(), 0).problem.is_none(),
        "it is told once"
    );
}

#[test]
fn default_constraints_can_exclude_nodes() {
    let profile = "{schedulerName: mine, pluginConfig: [{name: PodTopologySpread, args: {defaultingType: List, \
                   defaultConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, \
                   whenUnsatisfiable: DoNotSchedule}]}}]}";
    let mut objects = vec![node("a", |_| {}), node("b", |_| {}), boxed(configuration(profile))];
    objects.push(boxed(mk_service("default", "web")));
    objects.push(pod("big", |pod| {
        requests(pod, &[("cpu", "4")]);
        pod.spec.as_mut().unwrap().node_name = "b".into();
    }));
    objects.extend(["p1", "p2"].map(|name| {
        pod(name, |pod| {
            pod.metadata.as_mut().unwrap().labels = labels(&[("app", "web")]);
            pod.spec.as_mut().unwrap().scheduler_name = "mine".into();
            requests(pod, &[("cpu", "1")]);
        })
    }));
    let decisions = schedule(&world(objects), &options());
    assert_eq!(bound(&decisions), BTreeMap::from([("p1", "a")]));
    assert_eq!(
        why(&decisions.unschedulable[0]),
        "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match pod topology spread constraints."
    );
}

#[test]
fn a_pod_goes_where_its_image_is() {
    let with = |name: &str, image: &str, mib: i64| {
        let image = ContainerImage {
            names: vec![image.to_owned()],
            size_bytes: mib << 20,
        };
        node(name, |node| node.status.as_mut().unwrap().images.push(image))
    };
    let wants = |image: &str| {
        pod("p", |pod| {
            pod.spec.as_mut().unwrap().containers[0].image = image.into();
        })
    };
    for (mib, image, expected) in [
        (900, "docker.io/library/db:latest", "c"),
        (900, "docker.io/library/db", "c"),
        (900, "db", "c"),
        (900, "docker.io/library/web", "a"),
        // A third of the nodes have it, so it counts as a third of its size, which is too small.
        (60, "docker.io/library/db:latest", "a"),
    ] {
        let objects = [
            node("a", |_| {}),
            node("b", |_| {}),
            with("c", "docker.io/library/db:latest", mib),
            wants(image),
        ];
        let decisions = schedule(&world(objects), &options());
        assert_eq!(nodes_of(&decisions), [expected], "{image} of {mib} MiB");
    }
}
