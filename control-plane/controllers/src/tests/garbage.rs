//! Tests the garbage collector.

use trireme_apimachinery::limits::OWNER_CIRCLE_OBJECTS;
use trireme_kinds::{
    kind::{Kind, metadata_of},
    object::ObjectKey,
    testing::{mk_deployment, mk_namespace},
};
use trireme_proto::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::{ConfigMap, Pod},
    meta::v1::{ObjectMeta, OwnerReference},
    scheduling::v1::PriorityClass,
};
use trireme_world::{
    Mutation,
    controller::{Context, Controller},
};

use crate::{
    garbage_collector::{FOREGROUND, GarbageCollector, ORPHAN},
    harness::Harness,
};

fn reference(api_version: &str, kind: &str, name: &str, uid: &str) -> OwnerReference {
    OwnerReference {
        api_version: api_version.into(),
        kind: kind.into(),
        name: name.into(),
        uid: uid.into(),
        ..OwnerReference::default()
    }
}

fn config(name: &str, owners: Vec<OwnerReference>) -> ConfigMap {
    let metadata = ObjectMeta {
        namespace: "default".into(),
        name: name.into(),
        owner_references: owners,
        ..ObjectMeta::default()
    };
    ConfigMap {
        metadata: Some(metadata),
        ..ConfigMap::default()
    }
}

fn uid(harness: &Harness, name: &str) -> String {
    metadata_of(harness.get::<ConfigMap>("default", name)).uid.clone()
}

fn names(harness: &Harness) -> Vec<String> {
    harness
        .list::<ConfigMap>()
        .iter()
        .map(|object| metadata_of(*object).name.clone())
        .collect()
}

#[test]
fn deleting_a_deployment_takes_sets_and_pods_along() {
    let mut harness = Harness::new(2, 1);
    harness.create(mk_deployment("default", "web", 3));
    harness.settle();
    harness.delete::<Deployment>("default", "web", None);
    harness.settle();
    assert!(harness.list::<ReplicaSet>().is_empty() && harness.list::<Pod>().is_empty());
    assert_eq!(harness.created["pods"], 3, "none was made again on the way");
}

#[test]
fn a_dependent_that_was_given_another_owner_meanwhile_stays() {
    // With a lagging view, the collector can run between the changes of owner and dependent.
    for seed in 0..40 {
        let mut harness = Harness::with(vec![Box::new(GarbageCollector)], seed);
        harness.create(config("old", vec![]));
        harness.create(config("new", vec![]));
        let old = reference("v1", "ConfigMap", "old", &uid(&harness, "old"));
        let new = reference("v1", "ConfigMap", "new", &uid(&harness, "new"));
        harness.create(config("dependent", vec![old]));
        harness.settle();
        harness.lags = true;
        harness.delete::<ConfigMap>("default", "old", None);
        harness.change::<ConfigMap>("default", "dependent", |object| {
            object.metadata.as_mut().unwrap().owner_references = vec![new];
        });
        harness.settle();
        assert_eq!(names(&harness), ["dependent", "new"], "seed {seed}");
    }
}

#[test]
fn only_dependents_whose_owners_are_known_to_be_gone_are_deleted() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 2);
    harness.create(config("owner", vec![]));
    harness.create(config("second", vec![]));
    let first = reference("v1", "ConfigMap", "owner", &uid(&harness, "owner"));
    let second = reference("v1", "ConfigMap", "second", &uid(&harness, "second"));
    let foreign = reference("example.com/v1", "Widget", "w", "uid-of-a-widget");
    harness.create(config("a-one-owner", vec![first.clone()]));
    harness.create(config("b-two-owners", vec![first.clone(), second.clone()]));
    harness.create(config("c-unknown-kind", vec![first.clone(), foreign.clone()]));
    harness.create(config("d-only-unknown", vec![foreign]));
    harness.create(config(
        "e-never-existed",
        vec![reference("v1", "ConfigMap", "x", "no-such-uid")],
    ));
    harness.settle();
    assert_eq!(
        names(&harness),
        [
            "a-one-owner",
            "b-two-owners",
            "c-unknown-kind",
            "d-only-unknown",
            "owner",
            "second"
        ]
    );
    harness.delete::<ConfigMap>("default", "owner", None);
    harness.settle();
    assert_eq!(
        names(&harness),
        ["b-two-owners", "c-unknown-kind", "d-only-unknown", "second"]
    );
    let owners = &metadata_of(harness.get::<ConfigMap>("default", "b-two-owners")).owner_references;
    assert_eq!(owners.as_slice(), [second]);
}

#[test]
fn a_reference_outlives_its_version() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 2);
    harness.create(mk_deployment("default", "web", 0));
    let owner = metadata_of(harness.get::<Deployment>("default", "web")).uid.clone();
    let old = reference("apps/v1beta2", "Deployment", "web", &owner);
    harness.create(config("dependent", vec![old]));
    harness.settle();
    assert_eq!(names(&harness), ["dependent"]);
    harness.delete::<Deployment>("default", "web", None);
    harness.settle();
    assert!(names(&harness).is_empty());
}

#[test]
fn foreground_waits_for_the_whole_tree() {
    let mut harness = Harness::new(1, 3);
    harness.create(mk_deployment("default", "web", 2));
    harness.settle();
    harness.change::<Deployment>("default", "web", |deployment| {
        deployment.metadata.as_mut().unwrap().finalizers.push(FOREGROUND.into());
    });
    harness.delete::<Deployment>("default", "web", None);
    harness.always(|world| {
        let (deployments, sets) = (world.count::<Deployment>(), world.count::<ReplicaSet>());
        let pods = world.count::<Pod>();
        assert!(
            deployments >= sets.min(1) && sets >= pods.min(1),
            "{deployments} {sets} {pods}"
        );
    });
    harness.settle();
    assert_eq!(
        harness.store.count::<Deployment>() + harness.store.count::<ReplicaSet>(),
        0
    );
    assert!(harness.list::<Pod>().is_empty());
}

#[test]
fn orphans_stay_and_lose_their_reference() {
    let mut harness = Harness::new(1, 4);
    harness.create(mk_deployment("default", "web", 2));
    harness.settle();
    harness.change::<Deployment>("default", "web", |deployment| {
        deployment.metadata.as_mut().unwrap().finalizers.push(ORPHAN.into());
    });
    harness.delete::<Deployment>("default", "web", None);
    harness.settle();
    assert!(harness.list::<Deployment>().is_empty());
    let sets = harness.list::<ReplicaSet>();
    assert_eq!(sets.len(), 1);
    assert!(metadata_of(sets[0]).owner_references.is_empty());
    assert_eq!(harness.active_pods().len(), 2);
}

#[test]
fn what_cannot_be_read_is_never_taken_for_gone() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 5);
    harness.view.apply(
        Mutation::Unreadable {
            info: &ConfigMap::INFO,
            key: ObjectKey::new("default", "x"),
        },
        0,
    );
    harness.create(config("kept", vec![reference("v1", "ConfigMap", "x", "uid-of-x")]));
    harness.create(config("not-kept", vec![reference("v1", "ConfigMap", "y", "uid-of-y")]));
    harness.settle();
    harness.full_pass();
    harness.settle();
    assert_eq!(names(&harness), ["kept"]);
}

fn priority_class(name: &str, owners: Vec<OwnerReference>) -> PriorityClass {
    PriorityClass {
        metadata: Some(ObjectMeta {
            name: name.into(),
            owner_references: owners,
            ..ObjectMeta::default()
        }),
        value: 1,
        ..PriorityClass::default()
    }
}

#[test]
fn a_cluster_scoped_object_is_never_deleted_for_a_namespaced_owner() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 6);
    harness.create(config("owner", vec![]));
    let there = reference("v1", "ConfigMap", "owner", &uid(&harness, "owner"));
    let never_was = reference("v1", "ConfigMap", "x", "no-such-uid");
    let gone_cluster_scoped = reference("v1", "Namespace", "x", "no-such-namespace");
    harness.create(priority_class("a", vec![there]));
    harness.create(priority_class("b", vec![never_was]));
    harness.create(priority_class("c", vec![gone_cluster_scoped]));
    harness.settle();
    harness.delete::<ConfigMap>("default", "owner", None);
    harness.settle();
    harness.full_pass();
    harness.settle();
    let classes = harness.list::<PriorityClass>();
    let names: Vec<&str> = classes.iter().map(|class| metadata_of(*class).name.as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    let event = "ownerRef [v1/ConfigMap, namespace: , name: x, uid: no-such-uid] does not exist in namespace \"\"";
    assert!(harness.messages("OwnerRefInvalidNamespace").contains(&event));
}

#[test]
fn a_reference_means_the_object_of_its_kind_and_name_in_the_same_namespace() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 7);
    harness.create(mk_namespace("other"));
    harness.create(config("owner", vec![]));
    let uid = uid(&harness, "owner");
    let mut elsewhere = config("elsewhere", vec![reference("v1", "ConfigMap", "owner", &uid)]);
    elsewhere.metadata.get_or_insert_default().namespace = "other".into();
    harness.create(elsewhere);
    harness.create(config("kept", vec![reference("v1", "ConfigMap", "owner", &uid)]));
    harness.create(config("other-kind", vec![reference("v1", "Secret", "owner", &uid)]));
    harness.create(config("other-name", vec![reference("v1", "ConfigMap", "kept", &uid)]));
    harness.settle();
    assert_eq!(names(&harness), ["kept", "owner"]);
    assert_eq!(harness.messages("OwnerRefInvalidNamespace").len(), 1);
}

#[test]
fn owners_of_each_other_do_not_wait_for_each_other() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 8);
    harness.create(config("a", vec![]));
    harness.create(config("b", vec![]));
    for (owner, dependent) in [("a", "b"), ("b", "a")] {
        let owner = OwnerReference {
            block_owner_deletion: Some(true),
            ..reference("v1", "ConfigMap", owner, &uid(&harness, owner))
        };
        harness.change::<ConfigMap>("default", dependent, |object| {
            object.metadata.get_or_insert_default().owner_references = vec![owner];
        });
    }
    harness.change::<ConfigMap>("default", "a", |object| {
        object
            .metadata
            .get_or_insert_default()
            .finalizers
            .push(FOREGROUND.into());
    });
    harness.delete::<ConfigMap>("default", "a", None);
    harness.settle();
    assert!(names(&harness).is_empty());
}

#[test]
fn a_circle_of_owners_is_reported_once_and_left_alone() {
    for (size, events) in [(1, 1), (2, 1), (OWNER_CIRCLE_OBJECTS, 1), (OWNER_CIRCLE_OBJECTS + 1, 0)] {
        let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 9);
        let circle: Vec<String> = (0..size).map(|index| format!("c{index}")).collect();
        for name in &circle {
            harness.create(config(name, vec![]));
        }
        for (dependent, owner) in circle.iter().zip(circle.iter().cycle().skip(1)) {
            let owner = reference("v1", "ConfigMap", owner, &uid(&harness, owner));
            harness.change::<ConfigMap>("default", dependent, |object| {
                object.metadata.get_or_insert_default().owner_references = vec![owner];
            });
        }
        let revision = harness.store.revision();
        harness.settle();
        assert_eq!(harness.messages("OwnerRefCircle").len(), events, "{size} objects");
        assert_eq!(harness.store.revision(), revision);
    }
}

#[test]
fn the_work_for_a_dependent_is_queued_in_its_namespace() {
    let mut harness = Harness::with(Vec::new(), 10);
    harness.create(config("dependent", vec![reference("v1", "ConfigMap", "x", "gone")]));
    let keys = GarbageCollector.all_keys(&harness.store);
    assert_eq!(Vec::from_iter(keys), [ObjectKey::new("default", "gone")]);
    let context = Context {
        now: harness.now,
        seed: 1,
    };
    for (namespace, writes) in [("default", 1), ("other", 0), ("", 1)] {
        let outcome = GarbageCollector.reconcile(&harness.store, &ObjectKey::new(namespace, "gone"), &context);
        assert_eq!(outcome.writes.len(), writes, "{namespace}");
    }
}

#[test]
fn foreground_deletes_dependents_that_do_not_block() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 11);
    let mut owner = config("owner", vec![]);
    owner.metadata.as_mut().unwrap().finalizers = vec![FOREGROUND.into(), "example.com/wait".into()];
    harness.create(owner);
    let owner = reference("v1", "ConfigMap", "owner", &uid(&harness, "owner"));
    harness.create(config("dependent", vec![owner]));
    harness.delete::<ConfigMap>("default", "owner", None);
    harness.settle();
    assert_eq!(names(&harness), ["owner"]);
    let owner = metadata_of(harness.get::<ConfigMap>("default", "owner"));
    assert_eq!(owner.finalizers, ["example.com/wait"]);
}

#[test]
fn foreground_deletes_a_dependent_that_does_not_block_and_has_dependents() {
    let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 12);
    let mut owner = config("owner", vec![]);
    owner.metadata.as_mut().unwrap().finalizers = vec![FOREGROUND.into(), "example.com/wait".into()];
    harness.create(owner);
    for (owner, dependent) in [("owner", "child"), ("child", "grandchild")] {
        let owner = reference("v1", "ConfigMap", owner, &uid(&harness, owner));
        harness.create(config(dependent, vec![owner]));
    }
    harness.delete::<ConfigMap>("default", "owner", None);
    harness.settle();
    assert_eq!(names(&harness), ["owner"]);
}

#[test]
fn a_dependent_that_takes_no_write_keeps_no_other() {
    for finalizers in [vec![], vec![FOREGROUND.to_owned()]] {
        let mut harness = Harness::with(vec![Box::new(GarbageCollector)], 13);
        let mut owner = config("owner", vec![]);
        owner.metadata.as_mut().unwrap().finalizers = finalizers;
        harness.create(owner);
        let owner = OwnerReference {
            block_owner_deletion: Some(true),
            ..reference("v1", "ConfigMap", "owner", &uid(&harness, "owner"))
        };
        let other = reference("example.com/v1", "Unknown", "other", "other");
        harness.create(config("a", vec![owner.clone(), other]));
        harness.create(config("b", vec![owner]));
        harness.full.insert(ObjectKey::new("default", "a"), 0);
        harness.delete::<ConfigMap>("default", "owner", None);
        harness.settle();
        assert!(!names(&harness).contains(&"b".to_owned()));
    }
}
