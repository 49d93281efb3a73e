//! Pods that claim devices.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::{Value, json};
use trireme_kinds::{
    kind::Kind,
    object::{Object, ObjectKey},
    testing::{at, mk_node, mk_owner, mk_pod},
};
use trireme_proto::{
    api::{
        core::v1::{Node, Pod, PodResourceClaimStatus},
        resource::v1::{DeviceClass, ResourceClaim, ResourceSlice},
    },
    json::decode_value,
};
use trireme_world::{Mutation, World, controller::Write};

use crate::{Decisions, Options, Scheduler, schedule};

fn put(world: &mut World, object: Arc<dyn Object>) {
    let revision = world.revision() + 1;
    world.apply(Mutation::Put(object), revision);
}

fn decoded<K: Kind>(json: &Value) -> Arc<dyn Object> {
    Arc::new(decode_value::<K>(json).expect("an object").value)
}

/// Two nodes, of which the second has one device, and a claim to it.
fn world() -> World {
    let mut world = World::new();
    for name in ["n1", "n2"] {
        let node: Node = mk_node(name);
        put(&mut world, Arc::new(node));
    }
    let slice = json!({"metadata": {"name": "n2"}, "spec": {
        "driver": "gpu.example.com", "nodeName": "n2", "devices": [{"name": "a"}],
        "pool": {"name": "n2", "generation": 1, "resourceSliceCount": 1},
    }});
    put(&mut world, decoded::<ResourceSlice>(&slice));
    put(
        &mut world,
        decoded::<DeviceClass>(&json!({"metadata": {"name": "gpu"}, "spec": {}})),
    );
    let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu"}});
    for name in ["one", "two"] {
        let claim = json!({
            "metadata": {"name": name, "namespace": "default", "uid": name},
            "spec": {"devices": {"requests": [request]}},
        });
        put(&mut world, decoded::<ResourceClaim>(&claim));
    }
    world
}

fn claimant(name: &str, claim: &str) -> Pod {
    let mut pod = mk_pod("default", name);
    let claims =
        decode_value::<Pod>(&json!({"spec": {"resourceClaims": [{"name": "gpu", "resourceClaimName": claim}]}}));
    let claims = claims.expect("a pod").value.spec.unwrap_or_default().resource_claims;
    pod.spec.get_or_insert_default().resource_claims = claims;
    pod
}

fn options() -> Options {
    Options {
        limit: 100,
        seed: 0,
        now: at(0),
    }
}

#[test]
fn a_pod_gets_its_devices_and_then_its_node() {
    let mut world = world();
    put(&mut world, Arc::new(claimant("first", "one")));
    put(&mut world, Arc::new(claimant("second", "two")));
    let decisions = schedule(&world, &options());
    assert!(decisions.bindings.is_empty());
    assert_eq!(decisions.waiting.len(), 1, "there is one device");
    let first = decisions.waiting[0].clone();
    assert_eq!(first.node, "n2");
    for write in decisions.outcome(&world, &options()).writes {
        if let Write::UpdateStatus(object) = write {
            put(&mut world, Arc::from(object));
        }
    }
    let decisions = schedule(&world, &options());
    assert_eq!(decisions.bindings, [first]);
    let refused = decisions.unschedulable.first().expect("the device is taken");
    assert!(
        refused.message.contains("2 cannot allocate all claims"),
        "{}",
        refused.message
    );
}

#[test]
fn a_claim_with_devices_can_have_more_users() {
    let mut world = world();
    put(&mut world, Arc::new(claimant("first", "one")));
    put(&mut world, Arc::new(claimant("second", "one")));
    for _ in 0..2 {
        for write in schedule(&world, &options()).outcome(&world, &options()).writes {
            if let Write::UpdateStatus(object) = write {
                put(&mut world, Arc::from(object));
            }
        }
    }
    let decisions = schedule(&world, &options());
    assert_eq!(decisions.bindings.len(), 2);
    assert!(decisions.bindings.iter().all(|binding| binding.node == "n2"));
}

#[test]
fn a_claim_with_two_names_in_a_pod_needs_one_device() {
    let mut world = world();
    let mut pod = claimant("p", "one");
    let claims = &mut pod.spec.get_or_insert_default().resource_claims;
    let mut second = claims[0].clone();
    second.name = "same".into();
    claims.push(second);
    put(&mut world, Arc::new(pod));
    let decisions = schedule(&world, &options());
    assert_eq!((decisions.waiting.len(), decisions.claim_steps.len()), (1, 1));
}

#[test]
fn pods_of_one_claim_go_where_its_devices_are() {
    let mut world = world();
    for name in ["first", "second"] {
        put(&mut world, Arc::new(claimant(name, "one")));
    }
    let decisions = schedule(&world, &options());
    let nodes: Vec<&str> = decisions.waiting.iter().map(|waiting| waiting.node.as_str()).collect();
    assert_eq!((nodes, decisions.claim_steps.len()), (vec!["n2", "n2"], 1));
}

/// Nodes are judged once for all pods of a template, though each pod has a claim of its own.
#[test]
fn pods_of_one_template_share_a_shape() {
    let (mut world, mut scheduler) = (world(), Scheduler::default());
    let slice = json!({"metadata": {"name": "n1"}, "spec": {
        "driver": "gpu.example.com", "nodeName": "n1", "devices": [{"name": "a"}],
        "pool": {"name": "n1", "generation": 1, "resourceSliceCount": 1},
    }});
    put(&mut world, decoded::<ResourceSlice>(&slice));
    for name in ["one", "two", "three"] {
        let mut pod = claimant(name, "");
        let used = &mut pod.spec.get_or_insert_default().resource_claims[0];
        used.resource_claim_name = None;
        used.resource_claim_template_name = Some("one-gpu".into());
        pod.status.get_or_insert_default().resource_claim_statuses = vec![PodResourceClaimStatus {
            name: "gpu".into(),
            resource_claim_name: Some(name.into()),
        }];
        let claim = world.get::<ResourceClaim>(&ObjectKey::new("default", "one"));
        let mut claim = claim.expect("it exists").clone();
        let meta = claim.metadata.get_or_insert_default();
        meta.name = name.into();
        meta.uid = name.into();
        meta.owner_references = vec![mk_owner(&pod)];
        put(&mut world, Arc::new(claim));
        put(&mut world, Arc::new(pod));
    }
    let nodes = |decisions: &Decisions| {
        let waiting = decisions.waiting.iter().map(|waiting| waiting.node.clone());
        waiting.collect::<BTreeSet<String>>()
    };
    let first = scheduler.pass(&world, &options(), 0);
    assert_eq!(nodes(&first), BTreeSet::from(["n1".to_owned(), "n2".to_owned()]));
    assert_eq!((first.unschedulable.len(), scheduler.shapes.len()), (1, 1));

    let mut apply = |world: &mut World, mutation: Mutation| {
        let change = world.apply(mutation, 100).expect("a change");
        scheduler.observe(&change);
    };
    for write in first.outcome(&world, &options()).writes {
        if let Write::UpdateStatus(object) = write {
            apply(&mut world, Mutation::Put(Arc::from(object)));
        }
    }
    let gone = &first.waiting[0];
    for info in [&Pod::INFO, &ResourceClaim::INFO] {
        let key = gone.pod.clone();
        apply(&mut world, Mutation::Remove { info, key });
    }
    let second = scheduler.pass(&world, &options(), 20_000);
    assert_eq!((second.bindings.len(), second.waiting.len()), (1, 1));
    assert_eq!(second.waiting[0].node, gone.node, "its device is free");
}

#[test]
fn a_claim_that_is_missing_is_named() {
    let mut world = world();
    put(&mut world, Arc::new(claimant("p", "absent")));
    let decisions = schedule(&world, &options());
    let message = &decisions.unschedulable[0].message;
    assert!(message.contains("resourceclaim \"absent\" not found"), "{message}");
}

/// The scheduler usually sees a pod before the claim of its template is made.
#[test]
fn a_pod_is_tried_again_when_its_status_names_its_claim() {
    let (mut world, mut scheduler) = (world(), Scheduler::default());
    let put = |world: &mut World, scheduler: &mut Scheduler, object: Arc<dyn Object>| {
        let revision = world.revision() + 1;
        let change = world.apply(Mutation::Put(object), revision).expect("a change");
        scheduler.observe(&change);
    };
    let mut pod = claimant("p", "");
    let used = &mut pod.spec.get_or_insert_default().resource_claims[0];
    used.resource_claim_name = None;
    used.resource_claim_template_name = Some("one-gpu".into());
    put(&mut world, &mut scheduler, Arc::new(pod.clone()));
    assert_eq!(scheduler.pass(&world, &options(), 0).unschedulable.len(), 1);

    let claim = world.get::<ResourceClaim>(&ObjectKey::new("default", "one"));
    let mut claim = claim.expect("it exists").clone();
    claim.metadata.get_or_insert_default().owner_references = vec![mk_owner(&pod)];
    put(&mut world, &mut scheduler, Arc::new(claim));
    assert_eq!(scheduler.pass(&world, &options(), 10_000).unschedulable.len(), 1);

    pod.status.get_or_insert_default().resource_claim_statuses = vec![PodResourceClaimStatus {
        name: "gpu".into(),
        resource_claim_name: Some("one".into()),
    }];
    put(&mut world, &mut scheduler, Arc::new(pod));
    assert_eq!(scheduler.pass(&world, &options(), 20_000).waiting.len(), 1);
}

#[test]
fn the_room_of_a_pod_that_waits_for_its_claim_is_taken_last() {
    // Each node is the preferred one once.
    for seed in 0..2 {
        let (mut world, mut scheduler) = (world(), Scheduler::default());
        let mut waiting = claimant("waiting", "one");
        super::requests(&mut waiting, &[("cpu", "3")]);
        put(&mut world, Arc::new(waiting));
        assert_eq!(scheduler.pass(&world, &options(), 0).waiting[0].node, "n2");
        for name in ["a", "b"] {
            let mut pod = mk_pod("default", name);
            super::requests(&mut pod, &[("cpu", "3")]);
            pod.spec.get_or_insert_default().priority = Some(10);
            let revision = world.revision() + 1;
            scheduler.observe(&world.apply(Mutation::Put(Arc::new(pod)), revision).unwrap());
        }
        let bindings = scheduler.pass(&world, &Options { seed, ..options() }, 0).bindings;
        let nodes: Vec<&str> = bindings.iter().map(|binding| binding.node.as_str()).collect();
        assert_eq!(nodes, ["n1", "n2"], "seed {seed}");
    }
}
