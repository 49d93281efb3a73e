//! Tests growing claims, together with the binder and the provisioner.

use serde_json::json;
use trireme_kinds::{
    facts::{conditions, storage},
    testing::{mk_pod, quantity},
};
use trireme_proto::{
    api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
    json::decode_value,
};
use trireme_world::storage::local_path;

use crate::harness::Harness;

/// A cluster with a bound claim of 1Gi.
fn cluster(seed: u64) -> Harness {
    let mut harness = Harness::new(2, seed);
    harness.create(local_path::storage_class());
    let claim = json!({"metadata": {"name": "data", "namespace": "default"}, "spec": {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": local_path::CLASS,
    }});
    harness.create(decode_value::<PersistentVolumeClaim>(&claim).expect("a claim").value);
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    let volumes = json!({"metadata": {}, "spec": {"containers": [], "volumes": volumes}});
    let mut pod = mk_pod("default", "web");
    pod.spec.get_or_insert_default().volumes = decode_value::<Pod>(&volumes)
        .expect("a pod")
        .value
        .spec
        .expect("a spec")
        .volumes;
    harness.create(pod);
    harness.settle();
    harness
}

fn request(harness: &mut Harness, size: &str) {
    harness.change::<PersistentVolumeClaim>("default", "data", |claim| {
        let resources = &mut claim.spec.get_or_insert_default().resources;
        resources
            .get_or_insert_default()
            .requests
            .insert("storage".to_owned(), quantity(size));
    });
    harness.settle();
}

fn sizes(harness: &Harness) -> [String; 2] {
    let status = harness.get::<PersistentVolumeClaim>("default", "data").status.clone();
    let volume = harness.list::<PersistentVolume>()[0];
    [
        storage::volume_spec(volume).capacity["storage"].to_string(),
        status.expect("a status").capacity["storage"].to_string(),
    ]
}

#[test]
fn a_local_volume_grows_with_its_claim() {
    for seed in 0..6 {
        let mut harness = cluster(seed);
        harness.lags = seed % 2 == 1;
        assert_eq!(sizes(&harness), ["1Gi", "1Gi"]);
        request(&mut harness, "3Gi");
        assert_eq!(sizes(&harness), ["3Gi", "3Gi"], "seed {seed}");
        let claim = harness.get::<PersistentVolumeClaim>("default", "data");
        let status = claim.status.clone().expect("a status");
        assert!(conditions::find(&status.conditions, "Resizing").is_none());
        assert!(status.allocated_resource_statuses.is_empty());
        assert_eq!(harness.messages("Resizing").len(), 1);
        assert_eq!(harness.messages("VolumeResizeSuccessful"), ["Resize volume succeeded"]);
    }
}

#[test]
fn other_volumes_are_left_to_their_drivers() {
    let mut harness = cluster(1);
    let name = harness.list::<PersistentVolume>()[0]
        .metadata
        .clone()
        .expect("metadata")
        .name;
    harness.change::<PersistentVolume>("", &name, |volume| {
        volume.metadata.get_or_insert_default().annotations.clear();
    });
    harness.settle();
    request(&mut harness, "3Gi");
    assert_eq!(sizes(&harness), ["1Gi", "1Gi"]);
    let told = harness.messages("ExternalExpanding");
    assert_eq!(told, ["waiting for an external controller to expand this PVC"]);
}
