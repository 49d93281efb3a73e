//! Tests claims for storage: their class and their share of quotas.

use std::collections::BTreeMap;

use trireme_kinds::facts::storage::LOCAL_VOLUME_DIRECTORY;
use trireme_proto::{
    api::{
        core::v1::{
            LimitRange, LimitRangeItem, LimitRangeSpec, Node, PersistentVolume, PersistentVolumeClaim,
            PersistentVolumeClaimSpec, ResourceQuota, ResourceQuotaSpec, ResourceQuotaStatus,
            VolumeResourceRequirements,
        },
        meta::v1::Quantity,
        storage::v1::StorageClass,
    },
    v1::ExpandedClaim,
};
use trireme_world::storage::local_path;

use super::*;
use crate::DeleteOptions;

fn storage(name: &str, size: &str) -> BTreeMap<String, Quantity> {
    let quantity = Quantity {
        string: size.to_owned(),
    };
    BTreeMap::from([(name.to_owned(), quantity)])
}

fn mk_claim(name: &str) -> PersistentVolumeClaim {
    let spec = PersistentVolumeClaimSpec {
        access_modes: vec!["ReadWriteOnce".to_owned()],
        resources: Some(VolumeResourceRequirements {
            requests: storage("storage", "10Gi"),
            ..VolumeResourceRequirements::default()
        }),
        ..PersistentVolumeClaimSpec::default()
    };
    PersistentVolumeClaim {
        metadata: mk_meta(name),
        spec: Some(spec),
        ..PersistentVolumeClaim::default()
    }
}

async fn class_of_new_claim(registry: &Registry, name: &str) -> Option<String> {
    let claim = Decoded::internal(Box::new(mk_claim(name)));
    let stored = registry.create(&system(), claim, false).await.expect("created");
    typed::<PersistentVolumeClaim>(&stored)
        .spec
        .expect("present")
        .storage_class_name
}

/// Waits until new claims get this class.
async fn await_default_class(registry: &Registry, class: &str) {
    let heard = async {
        for attempt in 0.. {
            let name = format!("{class}-{attempt}");
            if class_of_new_claim(registry, &name).await.as_deref() == Some(class) {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, heard)
        .await
        .expect("the class is heard of");
}

#[tokio::test]
async fn claims_get_the_default_class() {
    let harness = Harness::new().await;
    await_default_class(&harness.registry, "local-path").await;
    let mut class = StorageClass {
        metadata: mk_meta("fast"),
        provisioner: "disks.example.com".to_owned(),
        ..StorageClass::default()
    };
    let annotations = &mut class.metadata.get_or_insert_default().annotations;
    annotations.insert(
        "storageclass.kubernetes.io/is-default-class".to_owned(),
        "true".to_owned(),
    );
    harness.create(class).await.expect("created");

    // A server that starts now asks the store until it has read the class.
    let other = harness.another_server();
    assert_eq!(class_of_new_claim(&other, "elsewhere").await.as_deref(), Some("fast"));
    // A running server learns of the change.
    await_default_class(&harness.registry, "fast").await;
}

#[tokio::test]
async fn a_local_volume_goes_when_its_own_node_has_removed_the_directory() {
    let harness = Harness::new().await;
    let claim: PersistentVolumeClaim = typed(&harness.create(mk_claim("data")).await.expect("created"));
    let node = Node {
        metadata: mk_meta("n1"),
        ..Node::default()
    };
    let volume = local_path::volume(&claim, &local_path::storage_class(), &node);
    let mut volume: PersistentVolume = typed(&harness.create(volume).await.expect("created"));
    let meta = volume.metadata.clone().unwrap_or_default();
    let (ops, key) = (ops_of("", "persistentvolumes"), ObjectKey::new("", meta.name.as_str()));
    let release = async |node: &str, uid: &str| {
        let released = harness
            .registry
            .release_volume(&node_permit(node), &key.name, uid)
            .await;
        released.expect("an old report is no error");
        harness.get("", "persistentvolumes", &key).await.is_err()
    };
    assert!(!release("n1", &meta.uid).await, "it is not deleted");
    let (permit, options) = (system(), DeleteOptions::default());
    let deleted = harness.registry.delete(&permit, ops, &key, &options).await;
    deleted.expect("marked");
    assert!(!release("n1", &meta.uid).await, "a claim may use it");
    volume.metadata = Some(ObjectMeta {
        finalizers: vec![LOCAL_VOLUME_DIRECTORY.to_owned()],
        resource_version: String::new(),
        ..meta.clone()
    });
    let unprotected = harness.registry.update_metadata(&system(), &volume).await;
    unprotected.expect("its protection is removed");
    assert!(!release("n2", &meta.uid).await, "another node has no say");
    assert!(!release("n1", "another").await, "nor has the uid of an earlier volume");
    assert!(release("n1", &meta.uid).await);
    assert!(release("n1", &meta.uid).await, "a report can come twice");
}

#[tokio::test]
async fn a_claim_gets_the_size_of_its_file_system() {
    let harness = Harness::new().await;
    let claim: PersistentVolumeClaim = typed(&harness.create(mk_claim("data")).await.expect("created"));
    let uid = claim.metadata.unwrap_or_default().uid;
    for (uid, expected) in [("another", None), (uid.as_str(), Some("20Gi"))] {
        let expanded = ExpandedClaim {
            namespace: "default".to_owned(),
            name: "data".to_owned(),
            uid: uid.to_owned(),
            capacity: "20Gi".to_owned(),
        };
        let finished = harness.registry.finish_expansion(&node_permit("n1"), &expanded).await;
        finished.expect("an old report is no error");
        let stored = harness.get("", "persistentvolumeclaims", &in_default("data")).await;
        let stored: PersistentVolumeClaim = typed(&stored.expect("there"));
        let capacity = stored.status.unwrap_or_default().capacity;
        let size = capacity.get("storage").map(ToString::to_string);
        assert_eq!(size.as_deref(), expected);
    }
}

/// A quota on storage that the quota controller has summed up.
async fn quota_of_storage(harness: &Harness, hard: &str) {
    let quota = ResourceQuota {
        metadata: mk_meta("disk"),
        spec: Some(ResourceQuotaSpec {
            hard: storage("requests.storage", hard),
            ..ResourceQuotaSpec::default()
        }),
        ..ResourceQuota::default()
    };
    let mut quota: ResourceQuota = typed(&harness.create(quota).await.expect("created"));
    quota.status = Some(ResourceQuotaStatus {
        hard: storage("requests.storage", hard),
        used: storage("requests.storage", "0"),
    });
    let decoded = Decoded::internal(Box::new(quota));
    let summed_up = harness.registry.update_status(&system(), decoded, false).await;
    summed_up.expect("summed up");
}

async fn used_storage(harness: &Harness) -> String {
    let stored = harness
        .get("", "resourcequotas", &in_default("disk"))
        .await
        .expect("there");
    let status = typed::<ResourceQuota>(&stored).status.expect("present");
    status.used["requests.storage"].string.clone()
}

#[tokio::test]
async fn growing_claims_are_charged() {
    let harness = Harness::new().await;
    quota_of_storage(&harness, "15Gi").await;
    let mut claim: PersistentVolumeClaim = typed(&harness.create(mk_claim("data")).await.expect("created"));
    assert_eq!(used_storage(&harness).await, "10Gi");
    assert_eq!(reason(harness.create(mk_claim("more")).await), Reason::Forbidden);

    claim.status.get_or_insert_default().phase = "Bound".to_owned();
    let bound = Decoded::internal(Box::new(claim));
    let changed = harness
        .registry
        .update_status(&system(), bound, false)
        .await
        .expect("bound");
    let permit = system();
    let grow = |size: &str| {
        let mut claim: PersistentVolumeClaim = typed(&changed.stored);
        claim.metadata.get_or_insert_default().resource_version.clear();
        let resources = claim.spec.get_or_insert_default().resources.get_or_insert_default();
        resources.requests = storage("storage", size);
        harness
            .registry
            .update(&permit, Decoded::internal(Box::new(claim)), false)
    };
    grow("14Gi").await.expect("there is room");
    assert_eq!(used_storage(&harness).await, "14Gi");
    assert_eq!(reason(grow("20Gi").await), Reason::Forbidden);
    assert_eq!(used_storage(&harness).await, "14Gi");
}

/// A bound claim of 10Gi, changed by an administrator to this size.
async fn grow(harness: &Harness, claim: &PersistentVolumeClaim, size: &str) -> Result<(), ApiError> {
    let mut larger = claim.clone();
    let resources = &mut larger.spec.get_or_insert_default().resources;
    resources.get_or_insert_default().requests = storage("storage", size);
    let permit = admin(Verb::Update, "persistentvolumeclaims", "default", "data");
    let larger = Decoded::internal(Box::new(larger));
    harness.registry.update(&permit, larger, true).await.map(drop)
}

#[tokio::test]
async fn a_bound_claim_grows_if_its_class_and_the_bounds_allow_it() {
    let harness = Harness::new().await;
    let mut claim = mk_claim("data");
    claim.spec.get_or_insert_default().storage_class_name = Some("disks".to_owned());
    let mut claim: PersistentVolumeClaim = typed(&harness.create(claim).await.expect("created"));
    let status = claim.status.get_or_insert_default();
    "Bound".clone_into(&mut status.phase);
    let bound = Decoded::internal(Box::new(claim));
    let changed = harness.registry.update_status(&system(), bound, false).await;
    let claim: PersistentVolumeClaim = typed(&changed.expect("bound").stored);

    let refused = grow(&harness, &claim, "20Gi")
        .await
        .expect_err("there is no such class");
    assert_eq!(refused.reason(), Reason::Forbidden);
    assert!(refused.message().contains("must support resize"), "{refused}");
    let class = StorageClass {
        metadata: mk_meta("disks"),
        provisioner: "disks.example.com".to_owned(),
        allow_volume_expansion: Some(true),
        ..StorageClass::default()
    };
    harness.create(class).await.expect("created");
    grow(&harness, &claim, "20Gi").await.expect("allowed at once");

    let item = LimitRangeItem {
        r#type: "PersistentVolumeClaim".to_owned(),
        max: storage("storage", "15Gi"),
        ..LimitRangeItem::default()
    };
    let bounds = LimitRange {
        metadata: mk_meta("bounds"),
        spec: Some(LimitRangeSpec { limits: vec![item] }),
    };
    harness.create(bounds).await.expect("created");
    let refused = grow(&harness, &claim, "20Gi").await.expect_err("too large");
    assert!(refused.message().contains("maximum storage usage"), "{refused}");
    grow(&harness, &claim, "15Gi").await.expect("within the bounds");
}
