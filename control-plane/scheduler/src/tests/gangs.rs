//! Tests that the pods of a PodGroup are placed together.

use serde_json::{Value, json};
use trireme_apimachinery::limits::{GROUP_DOMAINS, GROUP_ROOM_MS};
use trireme_controllers::harness::Harness;
use trireme_kinds::{
    facts::storage,
    object::ObjectKey,
    testing::{mk_job, mk_meta},
};
use trireme_proto::{
    api::{
        batch::v1::Job,
        core::v1::{PersistentVolume, PersistentVolumeClaim, PodSchedulingGroup},
        scheduling::v1alpha2::{
            GangSchedulingPolicy, PodGroup, PodGroupSchedulingConstraints, PodGroupSchedulingPolicy, PodGroupSpec,
            TopologyConstraint,
        },
        storage::v1::StorageClass,
    },
    json::decode_value,
};
use trireme_world::storage::local_path;

use super::*;

fn group(name: &str, min_count: i32) -> PodGroup {
    PodGroup {
        metadata: Some(mk_meta("default", name)),
        spec: Some(PodGroupSpec {
            scheduling_policy: Some(PodGroupSchedulingPolicy {
                gang: Some(GangSchedulingPolicy { min_count }),
                ..PodGroupSchedulingPolicy::default()
            }),
            ..PodGroupSpec::default()
        }),
        ..PodGroup::default()
    }
}

/// A group whose pods must run on nodes with the same value of a label.
fn together(name: &str, min_count: i32, key: &str) -> PodGroup {
    let mut group = group(name, min_count);
    group.spec.as_mut().unwrap().scheduling_constraints = Some(PodGroupSchedulingConstraints {
        topology: vec![TopologyConstraint { key: key.into() }],
    });
    group
}

fn member(name: &str, group: &str, cpu: &str, priority: i32) -> Pod {
    let mut pod = mk_pod_with_requests("default", name, &[("cpu", cpu)]);
    let spec = pod.spec.as_mut().unwrap();
    spec.priority = Some(priority);
    spec.scheduling_group = Some(PodSchedulingGroup {
        pod_group_name: Some(group.into()),
    });
    pod
}

fn members(group: &str, count: usize, cpu: &str) -> Vec<Box<dyn trireme_kinds::object::Object>> {
    let member = |index| boxed(member(&format!("{group}-{index}"), group, cpu, 0));
    (0..count).map(member).collect()
}

/// Returns the number of bound pods by group.
fn sizes(decisions: &Decisions) -> BTreeMap<&str, usize> {
    let mut sizes = BTreeMap::new();
    for binding in &decisions.bindings {
        let (group, _) = binding.pod.name.split_once('-').unwrap();
        *sizes.entry(group).or_default() += 1;
    }
    sizes
}

/// Half-placed groups blocked each other in other schedulers: kubernetes-sigs/scheduler-plugins#114.
#[test]
fn of_two_groups_one_is_placed_whole() {
    let mut objects = vec![node("x", |_| {}), node("y", |_| {})];
    objects.extend([boxed(group("a", 4)), boxed(group("b", 4))]);
    objects.extend(members("a", 4, "1500m"));
    objects.extend(members("b", 4, "1500m"));
    let decisions = schedule(&world(objects), &options());
    assert_eq!(sizes(&decisions), BTreeMap::from([("a", 4)]));
    assert_eq!(decisions.unschedulable.len(), 4);
    assert_eq!(
        decisions.unschedulable[0].message,
        "0/2 nodes are available: 2 Insufficient cpu, pod group \"b\" does not fit as a whole."
    );
    let messages: Vec<&str> = decisions.groups.iter().map(|report| report.message.as_str()).collect();
    assert_eq!(messages, ["", "0 of 4 pods fit"]);
}

#[test]
fn a_group_waits_until_it_is_complete() {
    let mut objects = vec![node("x", |_| {}), boxed(group("a", 3))];
    objects.extend(members("a", 2, "1"));
    let mut world = world(objects);
    let mut scheduler = Scheduler::default();
    let decisions = scheduler.pass(&world, &options(), 0);
    assert!(decisions.bindings.is_empty());
    assert_eq!(
        decisions.unschedulable[0].message,
        "0/1 nodes are available: pod group \"a\" is not complete."
    );
    let events = decisions.outcome(&world, &options()).events;
    assert!(
        events
            .iter()
            .any(|event| event.kind == "PodGroup" && event.reason == "FailedScheduling")
    );
    let third = member("a-2", "a", "1", 0);
    let change = world.apply(Mutation::Put(Arc::new(third)), 10).unwrap();
    scheduler.observe(&change);
    assert_eq!(
        sizes(&scheduler.pass(&world, &options(), 1)),
        BTreeMap::from([("a", 3)])
    );
}

#[test]
fn pods_wait_for_their_group_object() {
    let mut objects = vec![node("x", |_| {})];
    objects.extend(members("a", 1, "1"));
    let mut world = world(objects);
    let mut scheduler = Scheduler::default();
    let decisions = scheduler.pass(&world, &options(), 0);
    assert_eq!(
        decisions.unschedulable[0].message,
        "0/1 nodes are available: pod group \"a\" does not exist."
    );
    let change = world.apply(Mutation::Put(Arc::new(group("a", 1))), 10).unwrap();
    scheduler.observe(&change);
    assert_eq!(scheduler.pass(&world, &options(), 60_000).bindings.len(), 1);
}

#[test]
fn more_pods_than_needed_come_when_there_is_room() {
    let mut objects = vec![node("x", |_| {}), boxed(group("a", 2))];
    objects.extend(members("a", 4, "1500m"));
    let decisions = schedule(&world(objects), &options());
    assert_eq!(sizes(&decisions), BTreeMap::from([("a", 2)]));
    assert_eq!(decisions.unschedulable.len(), 2);
}

#[test]
fn other_pods_end_only_for_a_whole_group() {
    let running = |name: &str, node: &str, priority| {
        let mut pod = mk_pod_with_requests("default", name, &[("cpu", "4")]);
        let spec = pod.spec.as_mut().unwrap();
        (spec.node_name, spec.priority) = (node.into(), Some(priority));
        boxed(pod)
    };
    for (priority_on_y, victims) in [(0, 2), (100, 0)] {
        let mut objects = vec![node("x", |_| {}), node("y", |_| {}), boxed(group("a", 2))];
        objects.extend([running("low", "x", 0), running("other", "y", priority_on_y)]);
        objects.extend(["a-0", "a-1"].map(|name| boxed(member(name, "a", "3", 10))));
        let decisions = schedule(&world(objects), &options());
        assert!(decisions.bindings.is_empty());
        assert_eq!(decisions.preemptions.len(), victims);
        let nominated = decisions
            .unschedulable
            .iter()
            .filter(|pod| !pod.nominated_node.is_empty());
        assert_eq!(nominated.count(), victims);
    }
}

#[test]
fn room_is_kept_for_a_limited_time() {
    let mut stuck = mk_pod_with_requests("default", "low", &[("cpu", "4")]);
    stuck.spec.as_mut().unwrap().node_name = "x".into();
    let objects = vec![
        node("x", |_| {}),
        boxed(group("a", 1)),
        boxed(stuck),
        boxed(member("a-0", "a", "3", 10)),
    ];
    let world = world(objects);
    let mut scheduler = Scheduler::default();
    let mut nominated = |now_ms| {
        scheduler.retry();
        let decisions = scheduler.pass(&world, &options(), now_ms);
        decisions.unschedulable[0].nominated_node.clone()
    };
    assert_eq!(nominated(0), "x");
    assert_eq!(nominated(GROUP_ROOM_MS - 1), "x");
    assert_eq!(nominated(2 * GROUP_ROOM_MS), "");
    assert_eq!(nominated(3 * GROUP_ROOM_MS), "x", "a new attempt");
}

#[test]
fn a_group_stays_in_one_rack() {
    let racked = |name: &str, rack: &str| {
        let rack = rack.to_owned();
        node(name, |node| {
            let labels = &mut node.metadata.as_mut().unwrap().labels;
            labels.insert("rack".into(), rack);
        })
    };
    let nodes = || vec![racked("a", "1"), racked("b", "2"), racked("c", "2"), node("d", |_| {})];
    let mut objects = nodes();
    objects.push(boxed(together("a", 2, "rack")));
    objects.extend(members("a", 2, "3"));
    let decisions = schedule(&world(objects), &options());
    assert_eq!(bound(&decisions), BTreeMap::from([("a-0", "b"), ("a-1", "c")]));
    let mut objects = nodes();
    objects.push(boxed(together("a", 3, "rack")));
    objects.extend(members("a", 3, "3"));
    let decisions = schedule(&world(objects), &options());
    assert!(decisions.bindings.is_empty());
    assert_eq!(decisions.groups[0].message, "2 of 3 pods fit");
}

#[test]
fn a_limited_number_of_domains_is_tried() {
    // The first domains have the most room, but not the pods' label.
    let mut objects: Vec<Box<dyn trireme_kinds::object::Object>> = (0..=GROUP_DOMAINS)
        .map(|index| {
            node(&format!("n{index:03}"), |node| {
                if index == GROUP_DOMAINS {
                    node.status.as_mut().unwrap().allocatable = resources(&[("cpu", "1"), ("pods", "9")]);
                    let labels = &mut node.metadata.as_mut().unwrap().labels;
                    labels.insert("disk".into(), "ssd".into());
                }
            })
        })
        .collect();
    objects.push(boxed(together("a", 1, "kubernetes.io/hostname")));
    let mut picky = member("a-0", "a", "100m", 0);
    picky.spec.as_mut().unwrap().node_selector = labels(&[("disk", "ssd")]);
    objects.push(boxed(picky));
    assert!(schedule(&world(objects), &options()).bindings.is_empty());
}

#[test]
fn a_group_replaces_others_in_a_cluster() {
    for lags in [false, true] {
        let mut harness = Harness::new(2, 11);
        harness.lags = lags;
        harness.settle();
        for index in 0..2 {
            harness.create(mk_pod_with_requests(
                "default",
                &format!("low-{index}"),
                &[("cpu", "3")],
            ));
        }
        harness.settle();
        harness.create(group("a", 2));
        for index in 0..2 {
            harness.create(member(&format!("a-{index}"), "a", "3", 10));
        }
        harness.settle();
        harness.pass_seconds(20);
        for index in 0..2 {
            assert!(pods::is_bound(harness.get("default", &format!("a-{index}"))));
        }
        let group = harness.store.get::<PodGroup>(&ObjectKey::new("default", "a")).unwrap();
        assert_eq!(group.status.as_ref().unwrap().conditions[0].status, "True");
        assert_eq!(harness.deleted["pods"], 2);
    }
}

#[test]
fn a_group_that_is_no_longer_complete_gives_its_nodes_up() {
    let running = |name: &str, node: &str| {
        let mut pod = mk_pod_with_requests("default", name, &[("cpu", "4")]);
        pod.spec.as_mut().unwrap().node_name = node.into();
        boxed(pod)
    };
    let mut objects = vec![node("x", |_| {}), node("y", |_| {}), boxed(group("a", 2))];
    objects.extend([running("low", "x"), running("other", "y")]);
    objects.extend(["a-0", "a-1"].map(|name| boxed(member(name, "a", "3", 10))));
    let mut world = world(objects);
    let mut scheduler = Scheduler::default();
    assert_eq!(scheduler.pass(&world, &options(), 0).preemptions.len(), 2);
    let gone = Mutation::Remove {
        info: &Pod::INFO,
        key: ObjectKey::new("default", "a-1"),
    };
    scheduler.observe(&world.apply(gone, 100).unwrap());
    let decisions = scheduler.pass(&world, &options(), GROUP_ROOM_MS / 2);
    let refused = &decisions.unschedulable[0];
    assert_eq!(
        (refused.pod.name.as_str(), refused.nominated_node.as_str()),
        ("a-0", "")
    );
}

/// The pods of a Job that are left at its end are fewer than its group.
#[test]
fn pods_that_have_succeeded_count_as_present() {
    let mut objects = vec![node("x", |_| {}), boxed(group("a", 3))];
    for name in ["a-0", "a-1"] {
        let mut done = member(name, "a", "1", 0);
        done.status.as_mut().unwrap().phase = "Succeeded".into();
        objects.push(boxed(done));
    }
    objects.push(boxed(member("a-2", "a", "1", 0)));
    assert_eq!(
        sizes(&schedule(&world(objects), &options())),
        BTreeMap::from([("a", 1)])
    );
}

fn decoded<K: Kind>(json: &Value) -> K {
    decode_value(json).expect("an object").value
}

fn claim(name: &str, class: &str) -> PersistentVolumeClaim {
    decoded(&json!({"metadata": {"name": name, "namespace": "default"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": class,
    }}))
}

fn with_claim(mut pod: Pod, claim: &str) -> Pod {
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}});
    let with: Pod = decoded(&json!({"metadata": {}, "spec": {"containers": [], "volumes": [volume]}}));
    pod.spec.as_mut().unwrap().volumes = with.spec.unwrap().volumes;
    pod
}

#[test]
fn a_group_starts_when_the_claims_of_all_its_pods_are_bound() {
    for seed in 0..8 {
        let mut harness = Harness::new(2, seed);
        harness.lags = seed % 2 == 1;
        harness.create(local_path::storage_class());
        harness.create(group("a", 3));
        for (name, claim_name) in [("a-0", ""), ("a-1", "one"), ("a-2", "two")] {
            let pod = member(name, "a", "1", 0);
            if claim_name.is_empty() {
                harness.create(pod);
            } else {
                harness.create(claim(claim_name, local_path::CLASS));
                harness.create(with_claim(pod, claim_name));
            }
        }
        harness.always(|world| {
            let waits = world
                .list::<PersistentVolumeClaim>("")
                .any(|claim| !storage::is_bound(claim));
            assert!(!waits || world.list::<Pod>("").all(|pod| !pods::is_bound(pod)));
        });
        harness.settle();
        assert!(harness.active_pods().into_iter().all(pods::is_bound), "seed {seed}");
    }
}

/// Two pods with a claim each, and one volume on each of these nodes.
fn with_volumes(nodes: &[&str]) -> Decisions {
    let mut harness = Harness::new(2, 1);
    harness.create(decoded::<StorageClass>(&json!({"metadata": {"name": "disks"},
        "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"})));
    for (index, node) in nodes.iter().enumerate() {
        let rule = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
        harness.create(decoded::<PersistentVolume>(
            &json!({"metadata": {"name": format!("disk-{index}")}, "spec": {
                "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "storageClassName": "disks",
                "local": {"path": "/disk"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}},
            }}),
        ));
    }
    for name in ["one", "two"] {
        harness.create(claim(name, "disks"));
    }
    harness.settle();
    harness.create(group("a", 2));
    for (name, claim) in [("a-0", "one"), ("a-1", "two")] {
        harness.create(with_claim(member(name, "a", "1", 0), claim));
    }
    schedule(&harness.store, &options())
}

#[test]
fn volumes_for_a_part_of_a_group_are_left_to_others() {
    let decisions = with_volumes(&["node-0"]);
    assert!(decisions.waiting.is_empty() && decisions.claim_steps.is_empty());
    assert_eq!(decisions.groups[0].message, "1 of 2 pods fit");
    for nodes in [["node-0", "node-0"], ["node-0", "node-1"]] {
        let decisions = with_volumes(&nodes);
        assert_eq!(
            (decisions.waiting.len(), decisions.claim_steps.len()),
            (2, 2),
            "{nodes:?}"
        );
        assert!(decisions.bindings.is_empty());
    }
}

#[test]
fn a_binding_that_fails_is_made_up_for() {
    for seed in 0..20 {
        let mut harness = Harness::new(2, seed);
        harness.settle();
        harness.stumbles = true;
        harness.create(group("a", 4));
        for index in 0..4 {
            harness.create(member(&format!("a-{index}"), "a", "1500m", 0));
        }
        harness.settle();
        assert!(harness.active_pods().into_iter().all(pods::is_bound), "seed {seed}");
    }
}

#[test]
fn a_quota_that_stops_some_pods_stops_the_group() {
    let mut harness = Harness::new(2, 1);
    harness.settle();
    harness.pod_quota = 3;
    harness.create(group("a", 4));
    let mut job: Job = mk_job("default", "train", 4);
    let template = job.spec.as_mut().unwrap().template.as_mut().unwrap();
    template.spec.as_mut().unwrap().scheduling_group = Some(PodSchedulingGroup {
        pod_group_name: Some("a".into()),
    });
    harness.create(job);
    harness.settle();
    harness.pass_seconds(60);
    let active = harness.active_pods();
    assert!(active.len() == 3 && !active.into_iter().any(pods::is_bound));
    harness.pod_quota = usize::MAX;
    harness.pass_seconds(600);
    let active = harness.active_pods();
    assert!(active.len() == 4 && active.into_iter().all(pods::is_bound));
}
