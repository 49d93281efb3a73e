//! Tests attachments together with the scheduler and the other controllers. The test plays the driver's attacher.

use serde_json::{Value, json};
use trireme_apimachinery::limits::{FORCED_DETACH_SECONDS, TWIN_VOLUME_RECHECK_SECONDS};
use trireme_kinds::{
    facts::{owners, pods},
    kind::{Kind, metadata_of},
    testing::mk_pod,
};
use trireme_proto::{
    api::{
        core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
        storage::v1::{CsiDriver, VolumeAttachment},
    },
    json::decode_value,
};

use super::node_of;
use crate::harness::Harness;

fn object<K: Kind>(json: &Value) -> K {
    decode_value(json).expect("an object").value
}

/// A cluster of two nodes, with a bound claim `data` for a disk.
fn cluster(driver: &Value, access_mode: &str) -> Harness {
    let mut harness = Harness::new(2, 1);
    harness.create(object::<CsiDriver>(
        &json!({"metadata": {"name": "disks.example.com"}, "spec": driver}),
    ));
    add_volume(&mut harness, "disk", "data", access_mode);
    harness
}

/// Adds a volume for the disk, and its claim.
fn add_volume(harness: &mut Harness, name: &str, claim: &str, access_mode: &str) {
    harness.create(object::<PersistentVolume>(
        &json!({"metadata": {"name": name}, "spec": {
            "accessModes": [access_mode],
            "capacity": {"storage": "1Gi"},
            "csi": {"driver": "disks.example.com", "volumeHandle": "7"},
        }}),
    ));
    harness.create(object::<PersistentVolumeClaim>(
        &json!({"metadata": {"name": claim, "namespace": "default"}, "spec": {
            "accessModes": [access_mode],
            "resources": {"requests": {"storage": "1Gi"}},
            "storageClassName": "",
        }}),
    ));
    harness.settle();
}

/// Creates a pod that uses the claim on a node.
fn run_on(harness: &mut Harness, name: &str, node: &str) {
    run_with_claim(harness, name, node, "data");
}

fn run_with_claim(harness: &mut Harness, name: &str, node: &str, claim: &str) {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
    let volumes = object::<Pod>(&json!({"metadata": {}, "spec": {"containers": [], "volumes": volumes}}));
    let mut pod = mk_pod("default", name);
    let spec = pod.spec.get_or_insert_default();
    spec.volumes = volumes.spec.expect("a spec").volumes;
    spec.node_selector
        .insert("kubernetes.io/hostname".to_owned(), node.to_owned());
    harness.create(pod);
    attend(harness);
}

/// Lets the attacher do its work.
fn attend(harness: &mut Harness) {
    harness.settle();
    let attachments: Vec<VolumeAttachment> = harness.list::<VolumeAttachment>().into_iter().cloned().collect();
    for mut attachment in attachments {
        let name = metadata_of(&attachment).name.clone();
        if owners::is_terminating(&attachment) {
            harness.change::<VolumeAttachment>("", &name, |attachment| {
                attachment.metadata.get_or_insert_default().finalizers.clear();
            });
        } else {
            let finalizers = &mut attachment.metadata.get_or_insert_default().finalizers;
            *finalizers = vec!["external-attacher/disks-example-com".to_owned()];
            attachment.status.get_or_insert_default().attached = true;
            harness.put(Box::new(attachment));
        }
    }
    harness.settle();
}

fn attached_to(harness: &Harness) -> Vec<&str> {
    harness.list::<VolumeAttachment>().into_iter().map(node_of).collect()
}

fn listed_on(harness: &Harness, node: &str) -> Vec<String> {
    let node = harness.get::<Node>("", node);
    let attached = node.status.iter().flat_map(|status| &status.volumes_attached);
    attached.map(|volume| volume.name.clone()).collect()
}

#[test]
fn a_disk_follows_its_pod() {
    let mut harness = cluster(&json!({}), "ReadWriteOnce");
    assert_eq!(attached_to(&harness), [""; 0], "no pod uses it");
    run_on(&mut harness, "first", "node-0");
    assert_eq!(attached_to(&harness), ["node-0"]);
    let attachment = harness.list::<VolumeAttachment>()[0];
    // `printf 7disks.example.comnode-0 | sha256sum`, the name that a kubelet computes.
    let name = "csi-38d9a62a9d61425519e4bd19380177531cdc23b56aeb36dcc8ad1da26934d936";
    assert_eq!(metadata_of(attachment).name, name);
    assert_eq!(listed_on(&harness, "node-0"), ["kubernetes.io/csi/disks.example.com^7"]);
    let told = harness.messages("SuccessfulAttachVolume");
    assert_eq!(told, ["AttachVolume.Attach succeeded for volume \"disk\""]);

    run_on(&mut harness, "second", "node-1");
    assert_eq!(attached_to(&harness), ["node-0"], "one node at a time");
    let told = harness.messages("FailedAttachVolume");
    let message = "Multi-Attach error for volume \"disk\" Volume is already used by pod(s) first";
    assert_eq!(told.first(), Some(&message));

    harness.delete::<Pod>("default", "first", Some(0));
    attend(&mut harness);
    attend(&mut harness);
    assert_eq!(attached_to(&harness), ["node-1"]);
    assert_eq!(listed_on(&harness, "node-0"), [""; 0]);
}

#[test]
fn shared_disks_are_attached_everywhere_and_some_drivers_attach_nothing() {
    for (driver, mode, expected) in [
        (json!({}), "ReadWriteMany", vec!["node-0", "node-1"]),
        (json!({"attachRequired": false}), "ReadWriteMany", Vec::new()),
    ] {
        let mut harness = cluster(&driver, mode);
        run_on(&mut harness, "first", "node-0");
        run_on(&mut harness, "second", "node-1");
        let mut found = attached_to(&harness);
        found.sort_unstable();
        assert_eq!(found, expected, "{driver}");
    }
}

#[test]
fn a_node_that_still_uses_a_disk_keeps_it() {
    let mut harness = cluster(&json!({}), "ReadWriteOnce");
    run_on(&mut harness, "first", "node-0");
    let set_in_use = |harness: &mut Harness, volumes: Vec<String>| {
        let mut node = harness.get::<Node>("", "node-0").clone();
        node.status.get_or_insert_default().volumes_in_use = volumes;
        harness.put(Box::new(node));
        attend(harness);
    };
    set_in_use(&mut harness, vec!["kubernetes.io/csi/disks.example.com^7".to_owned()]);
    harness.delete::<Pod>("default", "first", Some(0));
    attend(&mut harness);
    harness.pass_seconds(FORCED_DETACH_SECONDS + 1);
    assert_eq!(attached_to(&harness), ["node-0"], "a healthy node is never forced");
    set_in_use(&mut harness, Vec::new());
    assert_eq!(attached_to(&harness), [""; 0]);
}

#[test]
fn a_silent_node_loses_its_disk_after_six_minutes() {
    let mut harness = cluster(&json!({}), "ReadWriteOnce");
    run_on(&mut harness, "first", "node-0");
    let mut node = harness.get::<Node>("", "node-0").clone();
    node.status.get_or_insert_default().volumes_in_use = vec!["kubernetes.io/csi/disks.example.com^7".to_owned()];
    harness.put(Box::new(node));
    harness.alive.remove("node-0");
    harness.pass_seconds(100);
    assert!(!pods::is_finished(harness.get("default", "first")));
    // An administrator says that the pod is gone.
    let key = owners::key_of(harness.get::<Pod>("default", "first"));
    harness.forget_pod(&key);
    attend(&mut harness);
    harness.pass_seconds(FORCED_DETACH_SECONDS - 1);
    attend(&mut harness);
    assert_eq!(attached_to(&harness), ["node-0"]);
    harness.pass_seconds(2);
    attend(&mut harness);
    assert_eq!(attached_to(&harness), [""; 0]);
}

#[test]
fn a_silent_node_does_not_keep_a_disk_that_it_has_unmounted() {
    let mut harness = cluster(&json!({}), "ReadWriteOnce");
    run_on(&mut harness, "first", "node-0");
    harness.alive.remove("node-0");
    harness.pass_seconds(100);
    harness.forget_pod(&owners::key_of(harness.get::<Pod>("default", "first")));
    attend(&mut harness);
    assert_eq!(attached_to(&harness), [""; 0]);
}

#[test]
fn two_volumes_of_one_disk_are_not_attached_to_two_nodes() {
    let mut harness = cluster(&json!({}), "ReadWriteOnce");
    add_volume(&mut harness, "copy", "restored", "ReadWriteOnce");
    run_on(&mut harness, "first", "node-0");
    run_with_claim(&mut harness, "second", "node-1", "restored");
    assert_eq!(attached_to(&harness), ["node-0"]);
    harness.delete::<Pod>("default", "first", Some(0));
    attend(&mut harness);
    harness.pass_seconds(TWIN_VOLUME_RECHECK_SECONDS);
    attend(&mut harness);
    assert_eq!(attached_to(&harness), ["node-1"]);
}

#[test]
fn two_volumes_of_one_disk_share_their_attachment_to_a_node() {
    let mut harness = cluster(&json!({}), "ReadWriteMany");
    add_volume(&mut harness, "copy", "restored", "ReadWriteMany");
    run_on(&mut harness, "first", "node-0");
    run_with_claim(&mut harness, "second", "node-0", "restored");
    let shared = harness.list::<VolumeAttachment>()[0].clone();
    for (pod, expected) in [("first", vec![&shared]), ("second", Vec::new())] {
        harness.delete::<Pod>("default", pod, Some(0));
        harness.settle();
        harness.pass_seconds(TWIN_VOLUME_RECHECK_SECONDS);
        let mut left = harness.list::<VolumeAttachment>();
        left.retain(|attachment| !owners::is_terminating(*attachment));
        assert_eq!(left, expected, "without {pod}");
    }
}
