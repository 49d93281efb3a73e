//! Tests that one reconcile makes few copies of a large template.

use serde_json::{Value, json};
use trireme_apimachinery::limits::COPIES_PER_RECONCILE_BYTES;
use trireme_kinds::{
    kind::Kind,
    object::ObjectKey,
    testing::{mk_daemon_set, mk_job, mk_replica_set, mk_service, mk_stateful_set},
};
use trireme_proto::{
    api::{
        core::v1::{Endpoints, PersistentVolumeClaim, Pod, PodTemplateSpec},
        discovery::v1::EndpointSlice,
        resource::v1::{ResourceClaim, ResourceClaimTemplate},
    },
    json::decode_value,
};
use trireme_world::controller::{Context, Controller, Write};

use crate::{
    daemon_set::DaemonSetController, endpoint_slice_mirroring::EndpointSliceMirroring, harness::Harness,
    job::JobController, replication::replica_set, resource_claim::ResourceClaimController,
    stateful_set::StatefulSetController,
};

/// Number of wanted objects.
const WANTED: i32 = 8;

fn decoded<K: Kind>(json: &Value) -> K {
    decode_value::<K>(json).expect("an object").value
}

/// Returns a text of which five copies are more than one reconcile makes.
fn large_text() -> String {
    "x".repeat(COPIES_PER_RECONCILE_BYTES / 5)
}

fn enlarge(template: &mut Option<PodTemplateSpec>) {
    let meta = template.get_or_insert_default().metadata.get_or_insert_default();
    meta.annotations.insert("note".into(), large_text());
}

/// Checks the number of objects of kind `K` that one reconcile makes for the object `web`.
#[track_caller]
fn check<K: Kind>(harness: &Harness, controller: &dyn Controller) {
    let context = Context {
        now: harness.now,
        seed: 1,
    };
    let outcome = controller.reconcile(&harness.store, &ObjectKey::new("default", "web"), &context);
    let is_copy = |write: &&Write| matches!(write, Write::Create(object) if object.info().kind == K::INFO.kind);
    let copies = outcome.writes.iter().filter(is_copy).count();
    assert!((4..=5).contains(&copies), "{copies} copies");
}

#[test]
fn pods_of_workloads() {
    let mut harness = Harness::with(Vec::new(), 1);
    for index in 0..WANTED {
        harness.add_node(&format!("node-{index}"));
    }
    let mut replicas = mk_replica_set("default", "web", WANTED);
    enlarge(&mut replicas.spec.get_or_insert_default().template);
    harness.create(replicas);
    check::<Pod>(&harness, &replica_set());

    let mut job = mk_job("default", "web", WANTED);
    enlarge(&mut job.spec.get_or_insert_default().template);
    harness.create(job);
    check::<Pod>(&harness, &JobController);

    let mut daemons = mk_daemon_set("default", "web");
    enlarge(&mut daemons.spec.get_or_insert_default().template);
    harness.create(daemons);
    check::<Pod>(&harness, &DaemonSetController);

    let mut set = mk_stateful_set("default", "web", WANTED);
    let spec = set.spec.get_or_insert_default();
    spec.pod_management_policy = "Parallel".into();
    enlarge(&mut spec.template);
    harness.create(set);
    check::<Pod>(&harness, &StatefulSetController);
}

#[test]
fn empty_messages_count_with_their_memory() {
    let mut template = PodTemplateSpec::default();
    let containers = &mut template.spec.get_or_insert_default().containers;
    containers.resize_with(10_000, Default::default);
    assert_eq!(crate::ownership::most_pods(&template), 1);
}

#[test]
fn claims_of_a_stateful_set() {
    let mut harness = Harness::with(Vec::new(), 1);
    let mut set = mk_stateful_set("default", "web", WANTED);
    let spec = set.spec.get_or_insert_default();
    spec.pod_management_policy = "Parallel".into();
    let claim = json!({"metadata": {"name": "data", "annotations": {"note": large_text()}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    spec.volume_claim_templates = vec![decoded(&claim)];
    harness.create(set);
    check::<PersistentVolumeClaim>(&harness, &StatefulSetController);
}

#[test]
fn claims_to_devices() {
    let mut harness = Harness::with(vec![Box::new(ResourceClaimController)], 1);
    let devices = json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]});
    harness.create(decoded::<ResourceClaimTemplate>(&json!({
        "metadata": {"namespace": "default", "name": "gpu"},
        "spec": {"metadata": {"annotations": {"note": large_text()}}, "spec": {"devices": devices}}})));
    let claim = |index: i32| json!({"name": format!("c{index}"), "resourceClaimTemplateName": "gpu"});
    let claims: Vec<Value> = (0..WANTED).map(claim).collect();
    harness.create(decoded::<Pod>(&json!({
        "metadata": {"namespace": "default", "name": "web"},
        "spec": {"containers": [{"name": "main", "image": "web:1"}], "resourceClaims": claims}})));
    check::<ResourceClaim>(&harness, &ResourceClaimController);
    harness.settle();
    assert_eq!(i32::try_from(harness.list::<ResourceClaim>().len()), Ok(WANTED));
}

#[test]
fn mirrored_slices() {
    let mut harness = Harness::with(vec![Box::new(EndpointSliceMirroring)], 1);
    let mut service = mk_service("default", "web");
    service.spec.get_or_insert_default().selector.clear();
    harness.create(service);
    let subset = |port: i32| json!({"addresses": [{"ip": format!("10.1.2.{port}")}], "ports": [{"port": port}]});
    let subsets: Vec<Value> = (1..=WANTED).map(subset).collect();
    harness.create(decoded::<Endpoints>(&json!({
        "metadata": {"namespace": "default", "name": "web", "annotations": {"note": large_text()}},
        "subsets": subsets})));
    check::<EndpointSlice>(&harness, &EndpointSliceMirroring);
    harness.settle();
    assert_eq!(i32::try_from(harness.list::<EndpointSlice>().len()), Ok(WANTED));
}
