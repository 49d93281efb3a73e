//! Compares the indexes with a search through all objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trireme_admission::usage_of;
use trireme_kinds::{
    facts::{owners, pods},
    kind::{Kind, metadata_of},
    object::ObjectKey,
    testing::{labels, mk_owner, mk_pod_with_requests, mk_replica_set, mk_service, resources},
};
use trireme_proto::{
    api::{
        apps::v1::ReplicaSet,
        core::v1::{
            ContainerPort, ContainerStatus, Pod, PodCondition, PodStatus, ResourceRequirements,
            TopologySpreadConstraint,
        },
    },
    selector::{FieldSelector, LabelSelector},
};

use super::{HostPort, Mutation, NodeUsage, PodRequest, World};

/// A pod with random values in all indexed fields.
fn random_pod(name: &str, random: u64, owners: &[ReplicaSet]) -> Pod {
    let mut pod = mk_pod_with_requests("default", name, &[("cpu", ["100m", "1", "0"][(random % 3) as usize])]);
    let meta = pod.metadata.as_mut().unwrap();
    meta.uid = format!("{name}-{}", random % 2);
    if let Some(owner) = owners.get((random / 7 % 4) as usize) {
        meta.owner_references = vec![mk_owner(owner)];
    }
    if let Some(tier) = ["a", "b", "c"].get((random / 13 % 4) as usize) {
        meta.labels.insert("tier".to_owned(), (*tier).to_owned());
    }
    pod.spec.as_mut().unwrap().node_name = ["", "node-0", "node-1"][(random / 31 % 3) as usize].into();
    pod.spec.as_mut().unwrap().scheduler_name = ["", "other"][(random / 17 % 2) as usize].into();
    if (random / 19).is_multiple_of(2) {
        let spread = TopologySpreadConstraint::default();
        pod.spec.as_mut().unwrap().topology_spread_constraints = vec![spread];
    }
    pod.status.as_mut().unwrap().phase = ["Pending", "Running", "Failed"][(random / 101 % 3) as usize].into();
    let port = ContainerPort {
        host_port: (random / 307 % 3) as i32,
        container_port: 80,
        ..ContainerPort::default()
    };
    pod.spec.as_mut().unwrap().containers[0].ports.push(port);
    // The node reports what a container has while it is resized.
    let name = pod.spec.as_ref().unwrap().containers[0].name.clone();
    pod.status.as_mut().unwrap().container_statuses = vec![ContainerStatus {
        name,
        allocated_resources: resources(&[("cpu", ["1", "2", "3"][(random / 401 % 3) as usize])]),
        ..ContainerStatus::default()
    }];
    pod
}

fn check(world: &World, owners: &[ReplicaSet]) {
    let all: Vec<&Pod> = world.list("").collect();
    let keys = |filter: &dyn Fn(&Pod) -> bool| -> BTreeSet<ObjectKey> {
        all.iter()
            .filter(|pod| filter(pod))
            .map(|pod| owners::key_of(*pod))
            .collect()
    };
    let pending: BTreeSet<ObjectKey> = world.pending_pods().map(owners::key_of).collect();
    assert_eq!(pending, keys(&|pod| !pods::is_bound(pod) && !pods::is_finished(pod)));
    for node in ["node-0", "node-1"] {
        let on_node: BTreeSet<ObjectKey> = world.pods_on_node(node).map(owners::key_of).collect();
        assert_eq!(on_node, keys(&|pod| pods::spec(pod).node_name == node));
        let mut usage = NodeUsage::default();
        let running = all
            .iter()
            .filter(|pod| pods::spec(pod).node_name == node && !pods::is_finished(pod));
        running.for_each(|pod| usage.add(&PodRequest::of(pod)));
        assert_eq!(world.node_usage(node).cloned().unwrap_or_default(), usage);
    }
    for owner in owners {
        let uid = owners::uid_of(owner);
        let controlled: BTreeSet<ObjectKey> = world.controlled_by::<Pod>(uid).map(owners::key_of).collect();
        assert_eq!(
            controlled,
            keys(&|pod| owners::controller_of(metadata_of(pod)).is_some_and(|owner| owner.uid == uid))
        );
        assert_eq!(world.owned_by(uid).count(), controlled.len());
    }
    for (labels, fields) in [
        ("tier=a", ""),
        ("tier in (a,c)", ""),
        ("tier=none", ""),
        ("", "spec.nodeName=node-0"),
    ] {
        let (labels, fields): (LabelSelector, FieldSelector) = (labels.parse().unwrap(), fields.parse().unwrap());
        let found = |most| world.candidates(&Pod::INFO, "default", &labels, &fields, most);
        let meant = keys(&|pod| {
            labels.matches(&metadata_of(pod).labels) && fields.matches(|_| pods::spec(pod).node_name.as_str())
        });
        let most = meant.len();
        assert_eq!(found(most).map(BTreeSet::from_iter), Some(meant));
        if most > 0 {
            assert_eq!(found(most - 1), None, "they are more than what is wanted at most");
        }
    }
    let free: BTreeSet<ObjectKey> = world.without_controller::<Pod>("default").map(owners::key_of).collect();
    assert_eq!(free, keys(&|pod| owners::controller_of(metadata_of(pod)).is_none()));
    for pod in all {
        assert_eq!(world.by_uid(owners::uid_of(pod)).unwrap().key(), owners::key_of(pod));
    }
}

#[test]
fn indexes_follow_every_change() {
    for seed in 0..8_u64 {
        let sets: Vec<ReplicaSet> = ["a", "b", "c"].map(|name| mk_replica_set("default", name, 1)).into();
        let mut world = World::new();
        for step in 0..300 {
            let random = trireme_apimachinery::hash::mix(seed << 32 | step);
            let name = format!("pod-{}", random % 10);
            let mutation = if random.is_multiple_of(5) {
                Mutation::Remove {
                    info: &Pod::INFO,
                    key: ObjectKey::new("default", name),
                }
            } else {
                Mutation::Put(Arc::new(random_pod(&name, random / 10, &sets)))
            };
            world.apply(mutation, i64::try_from(step).unwrap());
            check(&world, &sets);
        }
    }
}

#[test]
fn candidates_are_of_one_namespace_and_of_the_requirement_that_leaves_the_fewest() {
    let mut world = World::new();
    for (revision, (namespace, name)) in (1..).zip([("a", "x"), ("a", "y"), ("a-b", "x"), ("b", "x")]) {
        let mut pod = mk_pod_with_requests(namespace, name, &[]);
        pod.metadata.as_mut().unwrap().labels = labels(&[("app", "web"), ("name", name)]);
        world.apply(Mutation::Put(Arc::new(pod)), revision);
    }
    let found = |namespace: &str, labels: &str, most| {
        let labels = labels.parse().unwrap();
        let found = world.candidates(&Pod::INFO, namespace, &labels, &FieldSelector::default(), most);
        found.map(|keys| keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
    };
    assert_eq!(found("a", "app=web", 2).as_deref(), Some("a/x a/y"));
    assert_eq!(found("", "app=web", 3), None);
    assert_eq!(found("", "app=web,name=y", 3).as_deref(), Some("a/y"));
    assert_eq!(found("", "name=none", 0).as_deref(), Some(""));
    let tells = |labels: &str| World::tells(&Pod::INFO, &labels.parse().unwrap(), &FieldSelector::default());
    for untold in ["", "app", "app!=web", "app notin (web)"] {
        assert_eq!((tells(untold), found("", untold, 9)), (false, None), "{untold}");
    }
    assert!(tells("app=web,name!=y"));
}

#[test]
fn services_and_their_pods_find_each_other() {
    let mut world = World::new();
    let mut revision = 0;
    let mut put = |world: &mut World, mutation| {
        revision += 1;
        world.apply(mutation, revision);
    };
    for (name, pairs) in [
        ("web", &[("app", "web"), ("tier", "front")][..]),
        ("db", &[("app", "db")]),
    ] {
        let mut pod = mk_pod_with_requests("a", name, &[]);
        pod.metadata.as_mut().unwrap().labels = labels(pairs);
        put(&mut world, Mutation::Put(Arc::new(pod)));
        for namespace in ["a", "b"] {
            let mut service = mk_service(namespace, name);
            service.spec.get_or_insert_default().selector = labels(pairs);
            put(&mut world, Mutation::Put(Arc::new(service)));
        }
    }
    let pods = |world: &World, wanted: &[(&str, &str)]| -> Vec<String> {
        let found = world.with_labels::<Pod>("a", wanted);
        found.into_iter().map(|pod| metadata_of(pod).name.clone()).collect()
    };
    assert_eq!(pods(&world, &[("app", "web"), ("tier", "front")]), ["web"]);
    assert!(pods(&world, &[("app", "web"), ("tier", "back")]).is_empty() && pods(&world, &[]).is_empty());
    let services = |world: &World, own: &[(&str, &str)]| -> Vec<String> {
        let found = world.services_selecting("a", &labels(own));
        found
            .into_iter()
            .map(|service| owners::key_of(service).to_string())
            .collect()
    };
    let own = [("app", "web"), ("tier", "front"), ("x", "y")];
    assert_eq!(services(&world, &own), ["a/web"]);
    let mut changed = mk_service("a", "web");
    changed.spec.get_or_insert_default().selector = labels(&[("app", "db")]);
    put(&mut world, Mutation::Put(Arc::new(changed)));
    assert!(services(&world, &own).is_empty());
    assert_eq!(services(&world, &[("app", "db")]), ["a/db", "a/web"]);
}

#[test]
fn removing_what_is_not_there_is_no_change() {
    let mut world = World::new();
    let key = ObjectKey::new("default", "none");
    assert!(world.apply(Mutation::Remove { info: &Pod::INFO, key }, 7).is_none());
    assert_eq!(world.revision(), 7);
}

#[test]
fn lists_keep_to_their_namespace() {
    let mut world = World::new();
    for (revision, namespace) in (1..).zip(["a", "a-b", "ab", "b"]) {
        world.apply(
            Mutation::Put(Arc::new(mk_pod_with_requests(namespace, "x", &[]))),
            revision,
        );
    }
    for (namespace, expected) in [("", 4), ("a", 1), ("a-b", 1), ("c", 0)] {
        assert_eq!(
            world.list::<Pod>(namespace).count(),
            expected,
            "namespace {namespace:?}"
        );
    }
}

#[test]
fn a_pod_asks_for_its_largest_step() {
    let container = |name: &str, cpu: &str, always: bool| {
        let mut pod = mk_pod_with_requests("default", name, &[("cpu", cpu)]);
        let mut container = pod.spec.as_mut().unwrap().containers.remove(0);
        container.restart_policy = always.then(|| "Always".to_owned());
        container
    };
    for (init, running, overhead, expected) in [
        (vec![], vec!["500m", "250m"], "0", 750),
        (vec![("2", false)], vec!["500m"], "0", 2_000),
        (vec![("100m", true), ("1", false)], vec!["500m"], "0", 1_100),
        (vec![("100m", true), ("200m", false)], vec!["500m"], "50m", 650),
    ] {
        let mut pod = mk_pod_with_requests("default", "x", &[]);
        let spec = pod.spec.as_mut().unwrap();
        spec.containers = running.iter().map(|cpu| container("c", cpu, false)).collect();
        spec.init_containers = init.iter().map(|(cpu, always)| container("i", cpu, *always)).collect();
        spec.overhead = resources(&[("cpu", overhead)]);
        let request = PodRequest::of(&pod);
        assert_eq!(request.resources.milli_cpu, expected, "{init:?} {running:?}");
        assert_eq!(request.resources.pods, 1);
    }
    let bare = PodRequest::of(&mk_pod_with_requests("default", "x", &[]));
    assert_eq!((bare.resources.milli_cpu, bare.scored_milli_cpu), (0, 100));
}

#[test]
fn an_init_container_adds_its_devices_to_those_of_earlier_sidecars() {
    let mut pod = mk_pod_with_requests("default", "x", &[]);
    let spec = pod.spec.as_mut().unwrap();
    let mut sidecar = spec.containers[0].clone();
    let mut step = sidecar.clone();
    sidecar.restart_policy = Some("Always".into());
    sidecar.resources.get_or_insert_default().requests = resources(&[("a.io/x", "1"), ("a.io/y", "4")]);
    step.resources.get_or_insert_default().requests = resources(&[("a.io/x", "2")]);
    spec.init_containers = vec![sidecar, step];
    let extended = PodRequest::of(&pod).resources.extended;
    assert_eq!((extended["a.io/x"], extended["a.io/y"]), (3, 4));
}

#[test]
fn a_pod_that_is_resized_needs_the_larger_amount() {
    for (asks, has, reason, expected) in [
        ("2", "1", "", 2_000),
        ("1", "2", "", 2_000),
        ("2", "1", "Deferred", 2_000),
        ("9", "1", "Infeasible", 1_000),
    ] {
        let mut pod = mk_pod_with_requests("default", "x", &[("cpu", asks)]);
        let name = pod.spec.as_ref().unwrap().containers[0].name.clone();
        let requests = || resources(&[("cpu", has)]);
        pod.status = Some(PodStatus {
            container_statuses: vec![ContainerStatus {
                name,
                allocated_resources: requests(),
                resources: Some(ResourceRequirements {
                    requests: requests(),
                    ..ResourceRequirements::default()
                }),
                ..ContainerStatus::default()
            }],
            conditions: vec![PodCondition {
                r#type: "PodResizePending".into(),
                reason: reason.into(),
                ..PodCondition::default()
            }],
            observed_generation: pod.metadata.as_ref().unwrap().generation,
            ..PodStatus::default()
        });
        let mut whole = pod.clone();
        let (spec, status) = (whole.spec.as_mut().unwrap(), whole.status.as_mut().unwrap());
        spec.resources = spec.containers[0].resources.take();
        let reported = status.container_statuses.remove(0);
        (status.allocated_resources, status.resources) = (reported.allocated_resources, reported.resources);
        for (level, pod) in [("container", pod), ("pod", whole)] {
            let case = format!("{level} {asks} {has} {reason}");
            assert_eq!(PodRequest::of(&pod).resources.milli_cpu, expected, "{case}");
            let charged = usage_of(&pod).amounts["requests.cpu"];
            assert_eq!(charged.milli_value(), expected, "{case}");
        }
    }
}

#[test]
fn host_ports_conflict_by_address() {
    let port = |ip: &str, protocol: &str| HostPort {
        port: 80,
        protocol: protocol.into(),
        ip: ip.into(),
    };
    for (one, other, expected) in [
        (port("", "TCP"), port("", "TCP"), true),
        (port("", "TCP"), port("", "UDP"), false),
        (port("10.0.0.1", "TCP"), port("10.0.0.2", "TCP"), false),
        (port("10.0.0.1", "TCP"), port("0.0.0.0", "TCP"), true),
    ] {
        assert_eq!(one.conflicts(&other), expected, "{one:?} {other:?}");
    }
    let kept = labels(&[("a", "b")]);
    assert_eq!(kept, BTreeMap::from([("a".to_owned(), "b".to_owned())]));
}

#[test]
fn huge_requests_leave_the_sums_of_a_node_intact() {
    let request = |amount| {
        let requests = [("cpu", amount), ("memory", amount), ("example.com/card", amount)];
        PodRequest::of(&mk_pod_with_requests("default", "web", &requests))
    };
    let (mut usage, huge) = (NodeUsage::default(), request("7Ei"));
    usage.add(&request("1"));
    let before = usage.clone();
    (0..3).for_each(|_| usage.add(&huge));
    assert_eq!(
        usage.resources.memory_bytes,
        1 + 3 * trireme_apimachinery::limits::COUNTED_REQUEST_MAX
    );
    (0..3).for_each(|_| usage.remove(&huge));
    assert_eq!(usage, before);
}

#[test]
fn the_world_finds_an_object_by_labels_that_it_does_not_keep() {
    use serde_json::json;
    use trireme_kinds::{
        custom_resource_definition::{accepted_names, spec_of},
        object::KindOps,
    };

    let definition = trireme_kinds::testing::custom_definition("widgets.example.com", "Widget", &json!({}));
    let kind = trireme_kinds::custom::intern(spec_of(&definition), accepted_names(&definition)).stored();
    let mut world = World::new();
    for (revision, (color, other)) in (1..).zip([("red", "blue"), ("blue", "red")]) {
        let metadata =
            json!({"name": "one", "namespace": "shop", "labels": {"color": color}, "annotations": {"note": "long"}});
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata});
        let mut object = kind.from_json_value(widget).expect("an object");
        crate::take_excerpt(&mut *object);
        assert!(object.metadata().labels.is_empty() && object.metadata().annotations.is_empty());
        let info = object.info();
        world.apply(Mutation::Put(object.into()), revision);
        let count = |color: &str| {
            let labels = format!("color={color}").parse().expect("a selector");
            let found = world.candidates(info, "shop", &labels, &Default::default(), 1);
            found.expect("at most one").len()
        };
        assert_eq!((count(color), count(other)), (1, 0));
    }
}
