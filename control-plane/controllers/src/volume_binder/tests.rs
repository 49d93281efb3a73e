//! Tests claims and volumes from their creation to their end, together with the scheduler and the other controllers.

use serde_json::{Value, json};
use trireme_kinds::{
    facts::{
        conditions, pods, storage,
        storage::{BIND_COMPLETED, BOUND_BY_CONTROLLER, LOCAL_VOLUME_NODE, PROVISIONED_BY, SELECTED_NODE},
    },
    kind::{Kind, metadata_of},
    object::ObjectKey,
    testing::mk_pod,
};
use trireme_proto::{
    api::{
        core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
        storage::v1::{CsiDriver, CsiStorageCapacity, StorageClass},
    },
    json::decode_value,
};
use trireme_world::storage::local_path;

use super::claim::{BINDING_FAILURE, PRE_RESIZE_CAPACITY};
use crate::{garbage_collector::FOREGROUND, harness::Harness};

fn object<K: Kind>(json: &Value) -> K {
    decode_value(json).expect("an object").value
}

/// A claim for 5Gi in the namespace `default`, changed by a merge patch of its spec.
fn claim(name: &str, spec: &Value) -> PersistentVolumeClaim {
    let mut whole = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "5Gi"}},
        "storageClassName": "",
    });
    json_patch::merge(&mut whole, spec);
    object(&json!({"metadata": {"name": name, "namespace": "default"}, "spec": whole}))
}

fn local_claim(name: &str) -> PersistentVolumeClaim {
    claim(name, &json!({"storageClassName": local_path::CLASS}))
}

/// A volume of the host, changed by a merge patch of its spec.
fn volume(name: &str, size: &str, spec: &Value) -> PersistentVolume {
    let mut whole = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": size},
        "hostPath": {"path": "/data"},
    });
    json_patch::merge(&mut whole, spec);
    object(&json!({"metadata": {"name": name, "labels": {"disk": name}}, "spec": whole}))
}

fn pod(name: &str, claim: &str) -> Pod {
    let volume = object::<Pod>(&json!({"metadata": {}, "spec": {"containers": [], "volumes": [
        {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
    ]}}));
    let mut pod = mk_pod("default", name);
    pod.spec.as_mut().unwrap().volumes = volume.spec.unwrap().volumes;
    pod
}

fn node_of(harness: &Harness, pod: &str) -> String {
    pods::spec(harness.get("default", pod)).node_name.clone()
}

/// Phase of a claim, and its volume.
fn state_of(harness: &Harness, claim: &str) -> (String, String) {
    let claim = harness.get::<PersistentVolumeClaim>("default", claim);
    let phase = claim.status.clone().unwrap_or_default().phase;
    (phase, storage::claim_spec(claim).volume_name.clone())
}

fn with_local_path(nodes: usize, seed: u64) -> Harness {
    let mut harness = Harness::new(nodes, seed);
    harness.create(local_path::storage_class());
    harness
}

#[test]
fn a_class_that_chooses_a_directory_gets_no_volume_elsewhere() {
    for parameter in ["nodePath", "pathPattern"] {
        let mut harness = Harness::new(1, 1);
        let mut class = local_path::storage_class();
        class.parameters.insert(parameter.to_owned(), "/mnt/data".to_owned());
        harness.create(class);
        harness.create(local_claim("data"));
        harness.create(pod("web", "data"));
        harness.settle();
        assert!(harness.list::<PersistentVolume>().is_empty());
        assert!(harness.messages("ProvisioningFailed")[0].contains(parameter));
    }
}

#[test]
fn a_pod_gets_a_directory_of_its_node_and_finds_it_again() {
    let mut harness = with_local_path(3, 1);
    harness.create(local_claim("data"));
    harness.settle();
    assert_eq!(state_of(&harness, "data"), ("Pending".to_owned(), String::new()));
    let said = harness.messages("WaitForFirstConsumer");
    assert_eq!(said[0], "waiting for first consumer to be created before binding");

    harness.create(pod("first", "data"));
    harness.settle();
    let node = node_of(&harness, "first");
    assert_eq!(pods::status(harness.get("default", "first")).phase, "Running");
    let claim: PersistentVolumeClaim = harness.get::<PersistentVolumeClaim>("default", "data").clone();
    let name = format!("pvc-{}", metadata_of(&claim).uid);
    assert_eq!(state_of(&harness, "data"), ("Bound".to_owned(), name.clone()));
    let annotations = &metadata_of(&claim).annotations;
    assert_eq!(annotations.get(SELECTED_NODE), Some(&node));
    assert!(annotations.contains_key(BIND_COMPLETED) && annotations.contains_key(BOUND_BY_CONTROLLER));
    let volume = harness.get::<PersistentVolume>("", &name);
    assert_eq!(storage::volume_phase(volume), "Bound");
    assert_eq!(metadata_of(volume).annotations[PROVISIONED_BY], local_path::PROVISIONER);
    assert_eq!(metadata_of(volume).annotations[LOCAL_VOLUME_NODE], node);
    let source = storage::volume_spec(volume).persistent_volume_source.clone().unwrap();
    let path = source.host_path.unwrap().path;
    assert_eq!(path, format!("/var/lib/trireme/volumes/{name}_default_data"));

    // The next pod follows the data.
    harness.delete::<Pod>("default", "first", Some(0));
    harness.create(pod("second", "data"));
    harness.settle();
    assert_eq!(node_of(&harness, "second"), node);

    // A claim in use stays until its pod is gone. Then the volume goes, too.
    harness.delete::<PersistentVolumeClaim>("default", "data", None);
    harness.settle();
    assert_eq!(state_of(&harness, "data").0, "Bound");
    harness.delete::<Pod>("default", "second", Some(0));
    harness.settle();
    assert!(harness.list::<PersistentVolumeClaim>().is_empty());
    assert!(harness.list::<PersistentVolume>().is_empty());
}

#[test]
fn any_view_comes_to_one_volume_for_each_claim() {
    for seed in 0..25 {
        let mut harness = with_local_path(3, seed);
        harness.lags = seed % 2 == 0;
        harness.stumbles = seed % 3 == 0;
        for name in ["a", "b", "c", "d"] {
            harness.create(pod(name, name));
            harness.create(local_claim(name));
        }
        harness.settle();
        harness.stumbles = false;
        harness.full_pass();
        harness.settle();
        for name in ["a", "b", "c", "d"] {
            assert_eq!(state_of(&harness, name).0, "Bound", "seed {seed}");
            assert_eq!(
                pods::status(harness.get("default", name)).phase,
                "Running",
                "seed {seed}"
            );
        }
        let volumes = harness.list::<PersistentVolume>();
        assert!(volumes.len() == 4 && volumes.iter().all(|volume| storage::volume_phase(volume) == "Bound"));
        let revision = harness.store.revision();
        harness.full_pass();
        harness.settle();
        assert_eq!(harness.store.revision(), revision, "further passes write nothing");
    }
}

/// Case 36 of the workloads' cases, kubernetes#100485.
#[test]
fn a_claim_whose_node_is_gone_gets_another_one() {
    let mut harness = with_local_path(1, 1);
    let mut waiting = local_claim("data");
    let annotations = &mut waiting.metadata.as_mut().unwrap().annotations;
    annotations.insert(SELECTED_NODE.into(), "gone".into());
    harness.create(waiting);
    harness.create(pod("web", "data"));
    harness.settle();
    assert_eq!(node_of(&harness, "web"), "node-0");
}

/// kubernetes#89953.
#[test]
fn a_pod_bound_by_hand_gets_its_volume() {
    let mut harness = with_local_path(3, 1);
    harness.create(local_claim("data"));
    let mut pod = pod("web", "data");
    pod.spec.as_mut().unwrap().node_name = "node-2".into();
    harness.create(pod);
    harness.settle();
    assert_eq!(state_of(&harness, "data").0, "Bound");
    let volume = harness.list::<PersistentVolume>()[0];
    assert_eq!(metadata_of(volume).annotations[LOCAL_VOLUME_NODE], "node-2");
}

#[test]
fn what_local_path_cannot_make_is_said() {
    let mut harness = with_local_path(1, 1);
    let shared = json!({"storageClassName": local_path::CLASS, "accessModes": ["ReadWriteMany"]});
    harness.create(claim("shared", &shared));
    harness.create(pod("web", "shared"));
    harness.settle();
    assert_eq!(state_of(&harness, "shared").0, "Pending");
    assert!(harness.messages("ProvisioningFailed")[0].contains("ReadWriteOnce"));
    assert_eq!(
        harness.messages("FailedScheduling"),
        [
            "0/1 nodes are available: 1 node(s) didn't find available persistent volumes to bind. preemption: 0/1 nodes are \
          available: 1 Preemption is not helpful for scheduling."
        ]
    );
}

#[test]
fn a_claim_that_cannot_get_a_volume_says_so_once() {
    let failure = |harness: &Harness| {
        let status = harness
            .get::<PersistentVolumeClaim>("default", "data")
            .status
            .as_ref()?;
        conditions::find(&status.conditions, BINDING_FAILURE).map(|condition| condition.reason.clone())
    };
    let shared = json!({"storageClassName": local_path::CLASS, "accessModes": ["ReadWriteMany"]});
    for (spec, reason) in [
        (json!({}), "FailedBinding"),
        (json!({"volumeName": "late"}), "FailedBinding"),
        (json!({"storageClassName": "absent"}), "ProvisioningFailed"),
        (shared, "ProvisioningFailed"),
    ] {
        let mut harness = with_local_path(0, 1);
        harness.create(claim("data", &spec));
        harness.settle();
        let told = harness.get::<PersistentVolumeClaim>("default", "data").clone();
        harness.full_pass();
        harness.settle();
        assert_eq!(failure(&harness).as_deref(), Some(reason), "{spec}");
        assert_eq!(harness.messages(reason).len(), 1, "{spec}");
        assert_eq!(harness.get::<PersistentVolumeClaim>("default", "data"), &told);

        let reserved = json!({
            "claimRef": {"namespace": "default", "name": "data"},
            "accessModes": ["ReadWriteOnce", "ReadWriteMany"],
        });
        harness.create(volume("late", "5Gi", &reserved));
        harness.settle();
        assert_eq!(
            (state_of(&harness, "data").0.as_str(), failure(&harness)),
            ("Bound", None)
        );
    }
}

#[test]
fn a_claim_takes_the_smallest_volume_that_fits() {
    let mut harness = Harness::new(0, 1);
    for (name, size, spec) in [
        ("small", "1Gi", json!({})),
        ("large", "20Gi", json!({})),
        ("middle", "10Gi", json!({})),
        ("of-class", "6Gi", json!({"storageClassName": "fast"})),
        ("block", "6Gi", json!({"volumeMode": "Block"})),
        ("read-only", "6Gi", json!({"accessModes": ["ReadOnlyMany"]})),
    ] {
        harness.create(volume(name, size, &spec));
    }
    harness.settle();
    for (name, spec, expected) in [
        ("first", json!({}), "middle"),
        ("chosen", json!({"selector": {"matchLabels": {"disk": "small"}}}), ""),
        ("second", json!({}), "large"),
        ("third", json!({}), ""),
        ("of-class", json!({"storageClassName": "fast"}), "of-class"),
        ("block", json!({"volumeMode": "Block"}), "block"),
        ("named", json!({"volumeName": "small"}), ""),
        ("taken", json!({"volumeName": "large"}), "large"),
    ] {
        harness.create(claim(name, &spec));
        harness.settle();
        let (phase, volume) = state_of(&harness, name);
        let is_bound = !matches!(name, "named" | "taken") && !expected.is_empty();
        assert_eq!(phase, if is_bound { "Bound" } else { "Pending" }, "{name}");
        assert!(volume == expected || name == "named", "{name}: {volume}");
    }
    assert_eq!(
        harness.messages("VolumeMismatch"),
        ["Cannot bind to requested volume \"small\": requested PV is too small"]
    );
    let failed = harness.messages("FailedBinding");
    assert!(
        failed.contains(&"volume \"large\" already bound to a different claim."),
        "{failed:?}"
    );
    assert!(failed.contains(&"no persistent volumes available for this claim and no storage class is set"));

    // A claim that waited gets a volume that comes later.
    harness.create(volume("late", "5Gi", &json!({})));
    harness.settle();
    assert_eq!(state_of(&harness, "third").1, "late");
}

#[test]
fn a_volume_waits_for_the_claim_that_a_user_named() {
    let mut harness = Harness::new(0, 1);
    let reserved = json!({"claimRef": {"namespace": "default", "name": "data"}});
    harness.create(volume("reserved", "10Gi", &reserved));
    harness.settle();
    harness.create(claim("other", &json!({})));
    harness.settle();
    assert_eq!(state_of(&harness, "other").0, "Pending");
    harness.create(claim("data", &json!({})));
    harness.settle();
    assert_eq!(state_of(&harness, "data"), ("Bound".to_owned(), "reserved".to_owned()));
    let volume = harness.get::<PersistentVolume>("", "reserved");
    assert!(!metadata_of(volume).annotations.contains_key(BOUND_BY_CONTROLLER));
    assert!(!storage::volume_spec(volume).claim_ref.as_ref().unwrap().uid.is_empty());

    harness.change::<PersistentVolume>("", "reserved", |volume| {
        volume.spec.as_mut().unwrap().claim_ref.as_mut().unwrap().uid.clear();
    });
    harness.settle();
    assert_eq!(state_of(&harness, "data").0, "Bound");
    assert_eq!(storage::volume_phase(harness.get("", "reserved")), "Bound");
}

#[test]
fn a_released_volume_of_a_driver_waits_for_it() {
    let mut harness = Harness::new(0, 1);
    let spec = json!({
        "persistentVolumeReclaimPolicy": "Delete",
        "hostPath": null,
        "csi": {"driver": "disks.example.com", "volumeHandle": "1"},
        "claimRef": {"namespace": "default", "name": "gone", "uid": "1"},
    });
    harness.create(volume("disk", "5Gi", &spec));
    harness.settle();
    assert_eq!(storage::volume_phase(harness.get("", "disk")), "Released");
}

#[test]
fn released_volumes_are_kept_or_fail_and_lost_ones_are_missed() {
    let mut harness = Harness::new(0, 1);
    for (policy, expected) in [("Retain", "Released"), ("Delete", "Failed"), ("Recycle", "Failed")] {
        let name = policy.to_lowercase();
        harness.create(volume(&name, "5Gi", &json!({"persistentVolumeReclaimPolicy": policy})));
        harness.settle();
        harness.create(claim(&name, &json!({})));
        harness.settle();
        assert_eq!(state_of(&harness, &name).1, name);
        harness.delete::<PersistentVolumeClaim>("default", &name, None);
        harness.settle();
        assert_eq!(storage::volume_phase(harness.get("", &name)), expected, "{policy}");
    }
    harness.create(volume("lost", "5Gi", &json!({})));
    harness.create(claim("lost", &json!({})));
    harness.settle();
    harness.change::<PersistentVolume>("", "lost", |volume| {
        volume.metadata.as_mut().unwrap().finalizers.clear();
    });
    harness.delete::<PersistentVolume>("", "lost", None);
    harness.settle();
    assert_eq!(state_of(&harness, "lost").0, "Lost");
    assert_eq!(
        harness.messages("ClaimLost"),
        ["Bound claim has lost its PersistentVolume. Data on the volume is lost!"]
    );
    harness.create(volume("lost", "5Gi", &json!({})));
    harness.settle();
    assert_eq!(state_of(&harness, "lost").0, "Bound", "its volume was restored");
}

#[test]
fn volumes_made_by_hand_are_chosen_with_the_node() {
    let mut harness = Harness::new(2, 1);
    harness.create(object::<StorageClass>(&json!({
        "metadata": {"name": "disks"},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    })));
    for node in ["node-0", "node-1"] {
        let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
        ]}]}});
        let spec = json!({
            "hostPath": null, "local": {"path": "/disk"}, "storageClassName": "disks", "nodeAffinity": affinity,
        });
        harness.create(volume(node, "10Gi", &spec));
    }
    for name in ["a", "b", "c"] {
        harness.create(claim(name, &json!({"storageClassName": "disks"})));
        harness.create(pod(name, name));
    }
    harness.settle();
    let mut found: Vec<(String, String)> = ["a", "b", "c"]
        .iter()
        .map(|name| (node_of(&harness, name), state_of(&harness, name).1))
        .collect();
    found.sort();
    let expected = ["", "node-0", "node-1"].map(|node| (node.to_owned(), node.to_owned()));
    assert_eq!(found, expected, "each pod runs where its disk is, and one has none");
}

#[test]
fn a_claim_without_class_gets_the_default_one_when_there_is_one() {
    let mut harness = Harness::new(1, 1);
    harness.create(claim("data", &json!({"storageClassName": null})));
    harness.create(pod("web", "data"));
    harness.settle();
    assert_eq!(node_of(&harness, "web"), "");
    harness.create(local_path::storage_class());
    harness.settle();
    assert_eq!(node_of(&harness, "web"), "node-0");
}

#[test]
fn ephemeral_claims_live_as_long_as_their_pods() {
    let mut harness = with_local_path(1, 1);
    let with_cache = |name: &str| {
        let template = json!({"metadata": {"labels": {"kind": "cache"}}, "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
            "storageClassName": local_path::CLASS,
        }});
        let volumes = json!([{"name": "cache", "ephemeral": {"volumeClaimTemplate": template}}]);
        let volumes = object::<Pod>(&json!({"metadata": {}, "spec": {"containers": [], "volumes": volumes}}));
        let mut pod = mk_pod("default", name);
        pod.spec.as_mut().unwrap().volumes = volumes.spec.unwrap().volumes;
        pod
    };
    harness.create(local_claim("other-cache"));
    harness.create(with_cache("web"));
    harness.create(with_cache("other"));
    harness.settle();
    assert_eq!(state_of(&harness, "web-cache").0, "Bound");
    let claim = harness.get::<PersistentVolumeClaim>("default", "web-cache");
    assert_eq!(metadata_of(claim).labels["kind"], "cache");
    assert_eq!(node_of(&harness, "other"), "", "a claim of that name belongs to a user");
    assert!(harness.messages("FailedBinding")[0].contains("pod is not owner"));
    harness.delete::<Pod>("default", "web", Some(0));
    harness.settle();
    let left = harness.list::<PersistentVolumeClaim>();
    assert_eq!(left.len(), 1, "{left:?}");
    assert!(harness.list::<PersistentVolume>().is_empty());

    // A pod that is deleted in the foreground waits for its claim, which must not wait for the pod.
    let mut last = with_cache("last");
    last.metadata.as_mut().unwrap().finalizers.push(FOREGROUND.into());
    harness.create(last);
    harness.settle();
    assert_eq!(state_of(&harness, "last-cache").0, "Bound");
    harness.delete::<Pod>("default", "last", None);
    harness.settle();
    assert_eq!(harness.list::<Pod>().len(), 1);
    assert_eq!(harness.list::<PersistentVolumeClaim>().len(), 1);
}

#[test]
fn a_claim_for_one_pod_has_one_pod() {
    let mut harness = with_local_path(3, 1);
    harness.create(claim(
        "data",
        &json!({"storageClassName": local_path::CLASS, "accessModes": ["ReadWriteOncePod"]}),
    ));
    harness.create(pod("a", "data"));
    harness.create(pod("b", "data"));
    harness.settle();
    let bound = ["a", "b"].map(|name| !node_of(&harness, name).is_empty());
    assert_eq!(bound.iter().filter(|bound| **bound).count(), 1);
    let waiting = if bound[0] { "b" } else { "a" };
    let condition = pods::condition(harness.get("default", waiting), "PodScheduled").unwrap();
    assert!(
        condition.message.contains("ReadWriteOncePod access mode"),
        "{}",
        condition.message
    );
    harness.delete::<Pod>("default", if bound[0] { "a" } else { "b" }, Some(0));
    harness.settle();
    assert!(!node_of(&harness, waiting).is_empty());

    // A pod of higher priority takes the claim over: kubernetes/kubernetes#103132.
    let mut important = pod("important", "data");
    important.spec.as_mut().unwrap().priority = Some(1);
    harness.create(important);
    harness.settle();
    assert_eq!(harness.messages("Preempted").len(), 1);
    assert!(!node_of(&harness, "important").is_empty());
}

#[test]
fn a_missing_claim_is_named() {
    let mut harness = Harness::new(2, 1);
    harness.create(pod("web", "absent"));
    harness.settle();
    assert_eq!(
        harness.messages("FailedScheduling"),
        [
            "0/2 nodes are available: persistentvolumeclaim \"absent\" not found. preemption: 0/2 nodes are available: 2 \
          Preemption is not helpful for scheduling."
        ]
    );
}

/// The agent of an existing node removes the directory. A deleted node has taken it along.
#[test]
fn a_volume_waits_for_the_agent_that_removes_its_directory() {
    for is_deleted in [false, true] {
        let mut harness = with_local_path(1, 1);
        harness.change::<Node>("", "node-0", |node| {
            let annotations = &mut node.metadata.as_mut().unwrap().annotations;
            annotations.insert("trireme.io/volume-directory".into(), "/mnt/volumes".into());
        });
        harness.create(local_claim("data"));
        harness.create(pod("web", "data"));
        harness.settle();
        harness.delete::<Pod>("default", "web", Some(0));
        harness.delete::<PersistentVolumeClaim>("default", "data", None);
        harness.settle();
        let volume = harness.list::<PersistentVolume>()[0];
        assert_eq!(storage::node_to_remove_from(volume), Some("node-0"));
        assert_eq!(harness.store.volumes_to_remove("node-0").count(), 1);
        if is_deleted {
            harness.delete::<Node>("", "node-0", None);
            harness.settle();
        }
        assert_eq!(harness.list::<PersistentVolume>().is_empty(), is_deleted);
    }
}

#[test]
fn a_driver_that_reports_its_capacity_gets_no_claim_that_does_not_fit() {
    let mut harness = Harness::new(2, 1);
    harness.create(object::<CsiDriver>(
        &json!({"metadata": {"name": "disks.example.com"}, "spec": {"storageCapacity": true}}),
    ));
    harness.create(object::<StorageClass>(&json!({
        "metadata": {"name": "disks"}, "provisioner": "disks.example.com", "volumeBindingMode": "WaitForFirstConsumer",
    })));
    harness.create(claim("data", &json!({"storageClassName": "disks"})));
    harness.create(pod("web", "data"));
    harness.settle();
    let said = harness.messages("FailedScheduling");
    assert!(
        said[0].contains("2 node(s) did not have enough free storage"),
        "{said:?}"
    );
    for (node, capacity) in [("node-0", "4Gi"), ("node-1", "6Gi")] {
        harness.create(object::<CsiStorageCapacity>(&json!({
            "metadata": {"name": node, "namespace": "default"}, "storageClassName": "disks", "capacity": capacity,
            "nodeTopology": {"matchLabels": {"kubernetes.io/hostname": node}},
        })));
    }
    harness.pass_seconds(2);
    let claim = harness.get::<PersistentVolumeClaim>("default", "data");
    assert_eq!(metadata_of(claim).annotations[SELECTED_NODE], "node-1");
}

/// hashicorp/nomad#13017: a scheduler proposed a refused plan again and again, and placed nothing else.
#[test]
fn objects_that_take_no_write_hold_up_no_other_pod() {
    let mut harness = with_local_path(1, 1);
    harness.create(local_claim("a-claim"));
    harness.create(local_claim("data"));
    harness.settle();
    for name in ["a-claim", "b-pod"] {
        harness.full.insert(ObjectKey::new("default", name), 0);
    }
    harness.create(pod("a-pod", "a-claim"));
    harness.create(mk_pod("default", "b-pod"));
    harness.create(pod("web", "data"));
    harness.settle_within(1_000);
    harness.pass_seconds(60);
    assert_eq!(node_of(&harness, "web"), "node-0");
    assert_eq!(harness.full.values().collect::<Vec<_>>(), [&1, &1]);
    assert_eq!(
        harness.messages("FailedScheduling"),
        ["default/a-claim is too large", "default/b-pod is too large"]
    );

    harness.full.clear();
    harness.pass_seconds(300);
    assert_eq!([node_of(&harness, "a-pod"), node_of(&harness, "b-pod")], ["node-0"; 2]);
}

/// rancher/local-path-provisioner#352: a clone was empty, without any error.
#[test]
fn local_path_makes_no_empty_clone() {
    let mut harness = with_local_path(1, 1);
    let source = json!({"kind": "PersistentVolumeClaim", "name": "data"});
    harness.create(claim(
        "copy",
        &json!({"storageClassName": local_path::CLASS, "dataSource": source}),
    ));
    harness.create(pod("web", "copy"));
    harness.settle();
    assert_eq!(state_of(&harness, "copy").0, "Pending");
    assert!(harness.messages("ProvisioningFailed")[0].contains("dataSource"));
}

#[test]
fn a_reserved_volume_needs_the_access_modes() {
    let mut harness = Harness::new(0, 1);
    let reserved = json!({"claimRef": {"namespace": "default", "name": "data"}});
    harness.create(volume("reserved", "5Gi", &reserved));
    harness.create(claim("data", &json!({"accessModes": ["ReadWriteMany"]})));
    harness.settle();
    assert_eq!(state_of(&harness, "data").0, "Pending");
}

#[test]
fn a_forged_binding_gets_only_a_volume_that_fits() {
    for (class, phase) in [("slow", "Lost"), ("fast", "Bound")] {
        let mut harness = Harness::new(0, 1);
        harness.create(volume("disk", "5Gi", &json!({"storageClassName": "fast"})));
        let mut forged = claim("data", &json!({"storageClassName": class, "volumeName": "disk"}));
        let annotations = &mut forged.metadata.as_mut().unwrap().annotations;
        annotations.insert(BIND_COMPLETED.into(), "yes".into());
        harness.create(forged);
        harness.settle();
        assert_eq!(state_of(&harness, "data").0, phase);
    }
}

#[test]
fn a_lost_claim_takes_a_smaller_volume_back_and_reports_another_mismatch() {
    for (class, phase, warnings) in [("fast", "Bound", 0), ("slow", "Lost", 1)] {
        let mut harness = Harness::new(0, 1);
        let mut lost = claim("data", &json!({"storageClassName": "fast", "volumeName": "disk"}));
        let annotations = &mut lost.metadata.as_mut().unwrap().annotations;
        annotations.insert(BIND_COMPLETED.into(), "yes".into());
        harness.create(lost);
        harness.settle();
        assert_eq!(state_of(&harness, "data").0, "Lost");
        harness.create(volume("disk", "1Mi", &json!({"storageClassName": class})));
        harness.settle();
        assert_eq!(state_of(&harness, "data").0, phase);
        assert_eq!(harness.messages("VolumeMismatch").len(), warnings);
    }
}

#[test]
fn a_directory_stays_for_a_copy_of_its_volume() {
    for copies_first in [true, false] {
        let mut harness = with_local_path(1, 1);
        harness.change::<Node>("", "node-0", |node| {
            let annotations = &mut node.metadata.as_mut().unwrap().annotations;
            annotations.insert("trireme.io/volume-directory".into(), "/mnt/volumes".into());
        });
        harness.create(local_claim("data"));
        harness.create(pod("web", "data"));
        harness.settle();
        let mut copy = harness.list::<PersistentVolume>()[0].clone();
        copy.metadata.as_mut().unwrap().name = "copy".into();
        harness.delete::<Pod>("default", "web", Some(0));
        harness.delete::<PersistentVolumeClaim>("default", "data", None);
        if !copies_first {
            harness.settle();
        }
        harness.create(copy);
        assert_eq!(harness.store.volumes_to_remove("node-0").count(), 0);
        harness.settle();
        assert_eq!(harness.list::<PersistentVolume>().len(), 1);
        assert_eq!(storage::volume_phase(harness.get("", "copy")), "Released");
        assert!(!harness.messages("VolumeFailedDelete").is_empty());
    }
}

#[test]
fn a_new_claim_has_the_size_of_a_file_system_that_must_still_grow() {
    for (noted, expected) in [("6Gi", "6Gi"), ("invalid", "9Gi")] {
        let (mut harness, mut grown) = (Harness::new(1, 1), volume("grown", "9Gi", &json!({})));
        let annotations = &mut grown.metadata.get_or_insert_default().annotations;
        annotations.insert(PRE_RESIZE_CAPACITY.to_owned(), noted.to_owned());
        harness.create(grown);
        harness.create(claim("data", &json!({})));
        harness.settle();
        let bound = harness.get::<PersistentVolumeClaim>("default", "data");
        assert_eq!(bound.status.as_ref().unwrap().capacity["storage"].string, expected);
    }
}
