//! Tests I8: the loops converge to the same state from any stale view, without extra creates or deletes. Equal seeds
//! give equal runs.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trireme_kinds::{
    facts::{owners, pods},
    kind::{Kind, metadata_of},
    testing::{
        labels, mk_daemon_set, mk_deployment, mk_job, mk_meta, mk_namespace, mk_replica_set, mk_replication_controller,
        mk_selector, mk_service,
    },
};
use trireme_proto::{
    api::{
        apps::v1::Deployment,
        batch::v1::Job,
        core::v1::{Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota, Service},
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec},
        storage::v1::CsiDriver,
    },
    json::decode_value,
};

use crate::harness::Harness;

/// A cluster whose workloads are scaled and rolled out, with or without a lagging view.
fn busy(seed: u64, lags: bool, disturb: impl Fn(&mut Harness)) -> Harness {
    let mut harness = Harness::new(3, seed);
    harness.lags = lags;
    harness.create(mk_namespace("team"));
    for namespace in ["default", "team"] {
        harness.create(mk_deployment(namespace, "web", 4));
        harness.create(mk_service(namespace, "web"));
        harness.create(mk_replica_set(namespace, "bare", 3));
        harness.create(budget(namespace));
    }
    harness.create(mk_replication_controller("default", "old", 2));
    disturb(&mut harness);
    harness.settle();
    harness.change::<Deployment>("team", "web", |deployment| {
        deployment.spec.as_mut().unwrap().replicas = Some(6);
    });
    disturb(&mut harness);
    harness.settle();
    harness.change::<Deployment>("default", "web", |deployment| {
        let template = deployment.spec.as_mut().unwrap().template.as_mut().unwrap();
        template.spec.as_mut().unwrap().containers[0].image = "hello:2".into();
    });
    disturb(&mut harness);
    harness.settle();
    harness.pass_seconds(20);
    harness
}

/// A disruption budget for the pods of `web`.
fn budget(namespace: &str) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata: Some(mk_meta(namespace, "web")),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some("25%".into()),
            selector: Some(mk_selector("web")),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}

/// Result that must not depend on timing: pods of each image, pods ever created, and allowed disruptions.
fn end_of(harness: &Harness) -> (Vec<(String, String)>, usize, usize, Vec<i32>) {
    let mut list: Vec<(String, String)> = harness
        .active_pods()
        .iter()
        .map(|pod| {
            (
                metadata_of(*pod).namespace.clone(),
                pods::spec(pod).containers[0].image.clone(),
            )
        })
        .collect();
    list.sort();
    let budgets = harness.list::<PodDisruptionBudget>().into_iter();
    let allowed = budgets.map(|budget| budget.status.as_ref().unwrap().disruptions_allowed);
    (
        list,
        harness.created["pods"],
        harness.deleted["pods"],
        allowed.collect(),
    )
}

#[test]
fn any_view_comes_to_the_same_end() {
    let expected = end_of(&busy(0, false, |_| {}));
    // 4 + 3 in each namespace, 2 of the controller, 2 by scaling, 4 by the rollout.
    assert_eq!((expected.1, expected.2), (22, 4));
    // 25% of 4 and of 6, rounded up.
    assert_eq!(expected.3, [1, 2]);
    for seed in 1..25 {
        let harness = busy(seed, true, Harness::full_pass);
        assert_eq!(end_of(&harness), expected, "seed {seed}");
    }
}

#[test]
fn a_pass_cut_short_anywhere_comes_to_the_same_end() {
    let expected = end_of(&busy(0, false, |_| {}));
    for seed in 1..25 {
        let harness = busy(seed, seed % 2 == 0, |harness| harness.stumbles = true);
        assert_eq!(end_of(&harness), expected, "seed {seed}");
    }
}

fn add<K: Kind>(harness: &mut Harness, object: &Value) {
    harness.create(decode_value::<K>(object).expect("an object").value);
}

/// Adds a pod with one volume.
fn add_user(harness: &mut Harness, name: &str, volume: &Value) {
    let spec = json!({
        "nodeSelector": {"kubernetes.io/hostname": "node-1"},
        "containers": [{"name": "main", "image": "hello:1"}],
        "volumes": [volume],
    });
    add::<Pod>(
        harness,
        &json!({"metadata": {"name": name, "namespace": "team"}, "spec": spec}),
    );
}

/// A volume, the claim that gets it, and a claim that a pod makes and that gets none.
fn add_volumes(harness: &mut Harness) {
    let spec = |class: &str| {
        let resources = json!({"requests": {"storage": "1Gi"}});
        json!({"accessModes": ["ReadWriteOnce"], "resources": resources, "storageClassName": class})
    };
    let disk = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "csi": {"driver": "disks.example.com", "volumeHandle": "7"},
    });
    add::<CsiDriver>(harness, &json!({"metadata": {"name": "disks.example.com"}, "spec": {}}));
    add::<PersistentVolume>(harness, &json!({"metadata": {"name": "disk"}, "spec": disk}));
    let claim = json!({"metadata": {"name": "data", "namespace": "team"}, "spec": spec("")});
    add::<PersistentVolumeClaim>(harness, &claim);
    add_user(
        harness,
        "disk",
        &json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}}),
    );
    let template = json!({"volumeClaimTemplate": {"spec": spec("missing")}});
    add_user(harness, "scratch", &json!({"name": "data", "ephemeral": template}));
}

/// A cluster with what the other one lacks: a quota, written endpoints, volumes, a daemon and a Job that expires. A namespace
/// and a node go.
fn varied(seed: u64, lags: bool, disturb: impl Fn(&mut Harness)) -> Harness {
    let mut harness = Harness::new(3, seed);
    harness.lags = lags;
    harness.run_program(|pod| owners::controller_named::<Job>(metadata_of(pod)).map(|_| 0));
    for namespace in ["team", "leaving"] {
        harness.create(mk_namespace(namespace));
        harness.create(mk_service(namespace, "web"));
        let mut deployment = mk_deployment(namespace, "web", 3);
        let template = deployment.spec.as_mut().unwrap().template.as_mut().unwrap();
        template.spec.as_mut().unwrap().node_selector = labels(&[("kubernetes.io/hostname", "node-0")]);
        harness.create(deployment);
    }
    harness.create(mk_daemon_set("team", "agent"));
    let mut job = mk_job("team", "once", 2);
    job.spec.as_mut().unwrap().ttl_seconds_after_finished = Some(5);
    harness.create(job);
    let meta = json!({"name": "manual", "namespace": "team"});
    let subset = json!({"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]});
    add::<Service>(
        &mut harness,
        &json!({"metadata": meta, "spec": {"ports": [{"port": 80}]}}),
    );
    add::<Endpoints>(&mut harness, &json!({"metadata": meta, "subsets": [subset]}));
    add::<ResourceQuota>(
        &mut harness,
        &json!({"metadata": meta, "spec": {"hard": {"pods": "30"}}}),
    );
    add_volumes(&mut harness);
    disturb(&mut harness);
    harness.settle();
    harness.delete::<Namespace>("", "leaving", None);
    harness.delete::<Node>("", "node-2", None);
    disturb(&mut harness);
    harness.settle();
    harness.pass_seconds(60);
    harness
}

/// Numbers of objects by kind: those that are there, and those that loops created.
fn numbers(harness: &Harness) -> [BTreeMap<&'static str, usize>; 2] {
    let tables = harness.store.tables();
    let present = tables.map(|table| (table.info().plural, table.list("").count()));
    [
        present.filter(|(_, count)| *count > 0).collect(),
        harness.created.clone(),
    ]
}

#[test]
fn all_other_controllers_come_to_the_same_end_as_well() {
    let expected = numbers(&varied(0, false, |_| {}));
    let [present, created] = &expected;
    // 3 of the Deployment, 2 daemons and 2 with volumes.
    assert_eq!((present["pods"], present["volumeattachments"]), (7, 1));
    assert!(!present.contains_key("jobs"));
    // 3 of each Deployment, 3 daemons and 2 of the Job; and the claim of the pod.
    assert_eq!((created["pods"], created["persistentvolumeclaims"]), (11, 1));
    for seed in 1..13 {
        let late = varied(seed, true, Harness::full_pass);
        assert_eq!(numbers(&late), expected, "seed {seed}");
        let interrupted = varied(seed, seed % 2 == 0, |harness| harness.stumbles = true);
        assert_eq!(numbers(&interrupted), expected, "interrupted, seed {seed}");
    }
}

#[test]
fn further_passes_write_nothing() {
    let mut harness = busy(3, false, |_| {});
    let (revision, events) = (harness.store.revision(), harness.events.len());
    for _ in 0..3 {
        harness.full_pass();
        harness.settle();
    }
    assert_eq!(harness.store.revision(), revision);
    assert_eq!(harness.events.len(), events);
}

#[test]
fn the_same_seed_does_the_same() {
    let names = |harness: &Harness| -> Vec<String> {
        harness
            .list::<Pod>()
            .iter()
            .map(|pod| format!("{}/{}", pods::spec(pod).node_name, metadata_of(*pod).name))
            .collect()
    };
    let (one, other) = (busy(9, true, |_| {}), busy(9, true, |_| {}));
    assert_eq!(names(&one), names(&other));
    assert_eq!(one.events, other.events);
    assert_ne!(names(&one), names(&busy(10, true, |_| {})));
}
