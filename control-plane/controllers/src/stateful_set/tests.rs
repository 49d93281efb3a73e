//! Tests StatefulSets, among them the cases of the workloads contract.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{FAILED_MEMBER_SECONDS, FIRST_READINESS_SECONDS};
use trireme_kinds::{
    facts::{conditions, owners, pods},
    kind::metadata_of,
    testing::{labels, mk_pod, mk_stateful_set, resources},
};
use trireme_proto::api::{
    apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec, StatefulSetStatus},
    core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, Pod, VolumeResourceRequirements},
    meta::v1::ObjectMeta,
};

use super::StatefulSetController;
use crate::{
    garbage_collector::GarbageCollector,
    harness::{FAILING, Harness, NEVER_READY},
    revisions::POD_REVISION,
};

/// A cluster with a set `web`, which `change` has changed.
fn cluster(seed: u64, replicas: i32, change: impl FnOnce(&mut StatefulSetSpec)) -> Harness {
    let mut harness = Harness::new(2, seed);
    harness.settle();
    let mut set = mk_stateful_set("default", "web", replicas);
    change(set.spec.as_mut().unwrap());
    harness.create(set);
    harness.settle();
    harness
}

fn change(harness: &mut Harness, change: impl FnOnce(&mut StatefulSetSpec)) {
    harness.change::<StatefulSet>("default", "web", |set| change(set.spec.as_mut().unwrap()));
    harness.settle();
}

fn set_image(spec: &mut StatefulSetSpec, image: &str) {
    let template = spec.template.as_mut().unwrap();
    template.spec.as_mut().unwrap().containers[0].image = image.into();
}

fn set_partition(spec: &mut StatefulSetSpec, partition: i32) {
    let strategy = spec.update_strategy.get_or_insert_default();
    strategy.r#type = "RollingUpdate".into();
    strategy.rolling_update.get_or_insert_default().partition = Some(partition);
}

fn parallel(spec: &mut StatefulSetSpec) {
    spec.pod_management_policy = "Parallel".into();
}

/// The images of the active pods, by ordinal.
fn images(harness: &Harness) -> Vec<(String, String)> {
    let image = |pod: &&Pod| {
        (
            metadata_of(*pod).name.clone(),
            pods::spec(pod).containers[0].image.clone(),
        )
    };
    harness.active_pods().iter().map(image).collect()
}

fn names(harness: &Harness) -> Vec<&str> {
    let active = harness.active_pods().into_iter();
    active.map(|pod| metadata_of(pod).name.as_str()).collect()
}

fn status(harness: &Harness) -> StatefulSetStatus {
    harness.get::<StatefulSet>("default", "web").status.clone().unwrap()
}

fn set_ready(harness: &mut Harness, pod: &str, ready: bool) {
    let mut pod = harness.get::<Pod>("default", pod).clone();
    let now = harness.now;
    let status = pod.status.as_mut().unwrap();
    conditions::set(&mut status.conditions, "Ready", conditions::text(ready), "", "", now);
    harness.put(Box::new(pod));
    harness.settle();
}

#[test]
fn pods_have_a_stable_identity() {
    let harness = cluster(1, 3, |_| {});
    assert_eq!(names(&harness), ["web-0", "web-1", "web-2"]);
    let pod = harness.get::<Pod>("default", "web-1");
    let (meta, spec, status) = (metadata_of(pod), pods::spec(pod), status(&harness));
    assert_eq!((spec.hostname.as_str(), spec.subdomain.as_str()), ("web-1", "web"));
    let expected = [
        ("app", "web"),
        ("apps.kubernetes.io/pod-index", "1"),
        ("controller-revision-hash", status.update_revision.as_str()),
        ("statefulset.kubernetes.io/pod-name", "web-1"),
    ];
    assert_eq!(meta.labels, labels(&expected));
    assert_eq!(
        (status.replicas, status.ready_replicas, status.available_replicas),
        (3, 3, 3)
    );
    assert_eq!((status.current_replicas, status.updated_replicas), (3, 3));
    assert_eq!(
        (status.observed_generation, &status.current_revision),
        (1, &status.update_revision)
    );
    assert_eq!(
        harness.messages("SuccessfulCreate")[0],
        "create Pod web-0 in StatefulSet web successful"
    );
}

/// Case 14 of the contract.
/// Conformance: StatefulSet scaling should happen in predictable order and halt if any pod is unhealthy.
#[test]
fn an_ordered_set_halts_both_ways_while_a_pod_is_unready() {
    let mut harness = cluster(2, 2, |_| {});
    set_ready(&mut harness, "web-0", false);
    change(&mut harness, |spec| spec.replicas = Some(3));
    assert_eq!(names(&harness), ["web-0", "web-1"]);
    set_ready(&mut harness, "web-0", true);
    assert_eq!(names(&harness), ["web-0", "web-1", "web-2"]);
    set_ready(&mut harness, "web-0", false);
    change(&mut harness, |spec| spec.replicas = Some(1));
    assert_eq!(harness.active_pods().len(), 3);
    set_ready(&mut harness, "web-0", true);
    assert_eq!(names(&harness), ["web-0"]);
    let deleted = harness.messages("SuccessfulDelete");
    assert!(
        deleted[0].contains("web-2") && deleted[1].contains("web-1"),
        "{deleted:?}"
    );
}

/// Case 15 of the contract.
/// Conformance: StatefulSet burst scaling should run to completion even with unhealthy pods.
#[test]
fn a_parallel_set_scales_with_unready_pods() {
    let mut harness = cluster(3, 2, parallel);
    set_ready(&mut harness, "web-0", false);
    change(&mut harness, |spec| spec.replicas = Some(5));
    assert_eq!(harness.active_pods().len(), 5);
    set_ready(&mut harness, "web-4", false);
    change(&mut harness, |spec| spec.replicas = Some(1));
    assert_eq!(names(&harness), ["web-0"]);
}

/// Case 16 of the contract.
/// Conformance: StatefulSet should perform canary updates and phased rolling updates of template modifications.
#[test]
fn a_partition_limits_an_update() {
    let mut harness = cluster(4, 3, |spec| set_partition(spec, 2));
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    let of = |harness: &Harness| images(harness).into_iter().map(|(_, image)| image).collect::<Vec<_>>();
    assert_eq!(of(&harness), ["hello:1", "hello:1", "hello:2"]);
    let canary = status(&harness);
    assert_eq!((canary.current_replicas, canary.updated_replicas), (2, 1));
    // A pod below the partition comes back with the current revision.
    harness.delete::<Pod>("default", "web-0", None);
    harness.settle();
    assert_eq!(of(&harness), ["hello:1", "hello:1", "hello:2"]);
    change(&mut harness, |spec| set_partition(spec, 0));
    assert_eq!(of(&harness), ["hello:2"; 3]);
    assert_eq!(status(&harness).current_revision, canary.update_revision);
}

/// Case 17 of the contract.
/// Conformance: StatefulSet should recreate evicted statefulset.
#[test]
fn a_failed_pod_is_made_again() {
    let mut harness = cluster(5, 1, |spec| set_image(spec, FAILING));
    assert_eq!(harness.created["pods"], 1);
    harness.pass_seconds(3 * FAILED_MEMBER_SECONDS);
    assert_eq!(harness.created["pods"], 4, "it does not fail in a hot loop");
    change(&mut harness, |spec| set_image(spec, "hello:1"));
    harness.pass_seconds(FAILED_MEMBER_SECONDS);
    assert_eq!(status(&harness).ready_replicas, 1);
}

/// Case 18 of the contract.
#[test]
fn a_bad_revision_heals_alone() {
    for policy in ["OrderedReady", "Parallel"] {
        let mut harness = cluster(6, 3, |spec| spec.pod_management_policy = policy.into());
        change(&mut harness, |spec| set_image(spec, NEVER_READY));
        assert_eq!(status(&harness).ready_replicas, 2, "{policy}");
        change(&mut harness, |spec| set_image(spec, "hello:3"));
        assert_eq!(status(&harness).ready_replicas, 3, "{policy}");
        assert!(images(&harness).iter().all(|(_, image)| image == "hello:3"), "{policy}");
        // The broken pod, and the three that were updated.
        assert_eq!(harness.deleted["pods"], 4, "{policy}");
    }
}

#[test]
fn on_delete_leaves_the_update_to_the_user() {
    let mut harness = cluster(7, 2, |spec| {
        let strategy = spec.update_strategy.get_or_insert_default();
        strategy.r#type = "OnDelete".into();
        strategy.rolling_update = None;
    });
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    harness.delete::<Pod>("default", "web-0", None);
    harness.settle();
    let expected = [("web-0", "hello:2"), ("web-1", "hello:1")];
    assert_eq!(
        images(&harness),
        expected.map(|(pod, image)| (pod.into(), image.into()))
    );
    assert_ne!(status(&harness).current_revision, status(&harness).update_revision);
    // The update is complete with the last pod: kubernetes/kubernetes#73492.
    harness.delete::<Pod>("default", "web-1", None);
    harness.settle();
    assert_eq!(status(&harness).current_revision, status(&harness).update_revision);
}

#[test]
fn an_update_replaces_as_many_at_once_as_it_may() {
    let mut harness = cluster(8, 5, |spec| {
        parallel(spec);
        set_partition(spec, 0);
        let strategy = spec.update_strategy.as_mut().unwrap();
        strategy.rolling_update.as_mut().unwrap().max_unavailable = Some(2.into());
    });
    harness.always(|world| {
        let running = world.list::<Pod>("").filter(|pod| pods::is_ready(pod)).count();
        assert!(running >= 3, "{running} pods are ready");
    });
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    assert!(images(&harness).iter().all(|(_, image)| image == "hello:2"));
    assert_eq!(harness.deleted["pods"], 5);
}

#[test]
fn a_parallel_set_updates_pods_that_became_unready() {
    for (image, deleted) in [("hello:2", 3), (NEVER_READY, 1)] {
        let mut harness = cluster(21, 3, parallel);
        harness.pass_seconds(FIRST_READINESS_SECONDS + 1);
        set_ready(&mut harness, "web-0", false);
        set_ready(&mut harness, "web-1", false);
        change(&mut harness, |spec| set_image(spec, image));
        assert_eq!(harness.deleted["pods"], deleted, "{image}");
    }
}

#[test]
fn ordinals_can_start_later() {
    let mut harness = cluster(9, 2, |spec| spec.ordinals.get_or_insert_default().start = 5);
    assert_eq!(names(&harness), ["web-5", "web-6"]);
    change(&mut harness, |spec| spec.ordinals.get_or_insert_default().start = 6);
    assert_eq!(names(&harness), ["web-6", "web-7"]);
}

#[test]
fn a_foreign_pod_with_the_name_is_reported_and_stays() {
    let mut harness = Harness::new(1, 10);
    harness.create(mk_pod("default", "web-0"));
    harness.create(mk_stateful_set("default", "web", 1));
    harness.settle();
    let pod = harness.get::<Pod>("default", "web-0");
    assert!(owners::controller_of(metadata_of(pod)).is_none());
    assert!(harness.messages("FailedCreate")[0].contains("already exists"));
    harness.delete::<Pod>("default", "web-0", None);
    harness.settle();
    assert_eq!(status(&harness).ready_replicas, 1);
}

#[test]
fn available_only_after_the_minimal_time() {
    let mut harness = cluster(11, 2, |spec| spec.min_ready_seconds = 10);
    harness.pass_seconds(9);
    assert_eq!(names(&harness), ["web-0"]);
    harness.pass_seconds(1);
    assert_eq!(names(&harness), ["web-0", "web-1"]);
    assert_eq!(status(&harness).available_replicas, 1);
    harness.pass_seconds(10);
    assert_eq!(status(&harness).available_replicas, 2);
}

/// A set of two pods with a claim each, without a scheduler: binding would need volumes.
fn with_claims(seed: u64, when_deleted: &str, when_scaled: &str) -> Harness {
    let controllers = vec![
        Box::new(StatefulSetController) as Box<dyn trireme_world::controller::Controller>,
        Box::new(GarbageCollector),
    ];
    let mut harness = Harness::with(controllers, seed);
    harness.add_node("node-0");
    let mut set = mk_stateful_set("default", "web", 2);
    let spec = set.spec.as_mut().unwrap();
    let policy = spec.persistent_volume_claim_retention_policy.get_or_insert_default();
    policy.when_deleted = when_deleted.into();
    policy.when_scaled = when_scaled.into();
    let claim = PersistentVolumeClaimSpec {
        access_modes: vec!["ReadWriteOnce".into()],
        resources: Some(VolumeResourceRequirements {
            requests: resources(&[("storage", "1Gi")]),
            ..VolumeResourceRequirements::default()
        }),
        ..PersistentVolumeClaimSpec::default()
    };
    spec.volume_claim_templates = vec![PersistentVolumeClaim {
        metadata: Some(ObjectMeta {
            name: "data".into(),
            ..ObjectMeta::default()
        }),
        spec: Some(claim),
        status: None,
    }];
    harness.create(set);
    run_pods(&mut harness);
    harness
}

/// Binds all pods to the node until nothing changes any more.
fn run_pods(harness: &mut Harness) {
    loop {
        harness.settle();
        let unbound = harness
            .active_pods()
            .into_iter()
            .find(|pod| !pods::is_bound(pod))
            .cloned();
        let Some(mut pod) = unbound else { return };
        pod.spec.as_mut().unwrap().node_name = "node-0".into();
        harness.put(Box::new(pod));
    }
}

fn claims(harness: &Harness) -> Vec<&str> {
    let claims = harness.list::<PersistentVolumeClaim>().into_iter();
    claims.map(|claim| metadata_of(claim).name.as_str()).collect()
}

#[test]
fn claims_outlive_their_pods() {
    let mut harness = with_claims(12, "Retain", "Retain");
    assert_eq!(claims(&harness), ["data-web-0", "data-web-1"]);
    let volume = &pods::spec(harness.get::<Pod>("default", "web-1")).volumes[0];
    let source = volume.volume_source.as_ref().unwrap();
    assert_eq!(volume.name, "data");
    assert_eq!(
        source.persistent_volume_claim.as_ref().unwrap().claim_name,
        "data-web-1"
    );
    let uid = |harness: &Harness| {
        let claim = harness.get::<PersistentVolumeClaim>("default", "data-web-1");
        owners::uid_of(claim).to_owned()
    };
    let before = uid(&harness);
    for replicas in [0, 2] {
        harness.change::<StatefulSet>("default", "web", |set| {
            set.spec.as_mut().unwrap().replicas = Some(replicas);
        });
        run_pods(&mut harness);
        assert_eq!(claims(&harness), ["data-web-0", "data-web-1"]);
    }
    assert_eq!(uid(&harness), before);
    harness.delete::<StatefulSet>("default", "web", None);
    harness.settle();
    assert!(harness.active_pods().is_empty());
    assert_eq!(claims(&harness).len(), 2);
}

#[test]
fn a_scale_down_that_is_taken_back_keeps_the_claims() {
    let mut harness = with_claims(15, "Retain", "Delete");
    let hold = |harness: &mut Harness, name: &str, finalizers: &[&str]| {
        harness.change::<Pod>("default", name, |pod| {
            pod.metadata.as_mut().unwrap().finalizers = finalizers.iter().map(|name| (*name).to_owned()).collect();
        });
    };
    let owners_after = |harness: &mut Harness, replicas| {
        harness.change::<StatefulSet>("default", "web", |set| {
            set.spec.as_mut().unwrap().replicas = Some(replicas);
        });
        harness.settle();
        let claim = harness.get::<PersistentVolumeClaim>("default", "data-web-1");
        metadata_of(claim).owner_references.len()
    };
    for name in ["web-0", "web-1"] {
        hold(&mut harness, name, &["example.com/hold"]);
    }
    assert_eq!(owners_after(&mut harness, 1), 1);
    // The set is ordered, and waits for this pod.
    harness.delete::<Pod>("default", "web-0", None);
    assert_eq!(owners_after(&mut harness, 2), 0);
}

/// Case 19 of the contract.
#[test]
fn claims_go_with_the_set_if_the_policy_says_so() {
    let mut harness = with_claims(13, "Delete", "Retain");
    harness.change::<StatefulSet>("default", "web", |set| set.spec.as_mut().unwrap().replicas = Some(1));
    run_pods(&mut harness);
    assert_eq!(claims(&harness).len(), 2);
    harness.delete::<StatefulSet>("default", "web", None);
    harness.settle();
    assert!(claims(&harness).is_empty());
}

#[test]
fn a_change_to_retain_saves_the_claims_without_a_pod() {
    let mut harness = with_claims(13, "Delete", "Retain");
    change(&mut harness, |spec| spec.replicas = Some(0));
    change(&mut harness, |spec| {
        let policy = spec.persistent_volume_claim_retention_policy.as_mut().unwrap();
        policy.when_deleted = "Retain".into();
    });
    harness.delete::<StatefulSet>("default", "web", None);
    harness.settle();
    assert_eq!(claims(&harness), ["data-web-0", "data-web-1"]);
}

#[test]
fn claims_go_with_surplus_pods_if_the_policy_says_so() {
    let mut harness = with_claims(14, "Retain", "Delete");
    let scale = |harness: &mut Harness, replicas| {
        harness.change::<StatefulSet>("default", "web", |set| {
            set.spec.as_mut().unwrap().replicas = Some(replicas);
        });
        run_pods(harness);
    };
    scale(&mut harness, 1);
    assert_eq!(claims(&harness), ["data-web-0"]);
    // The garbage collector has not deleted the claim yet, so the new pod waits for its own.
    scale(&mut harness, 2);
    assert_eq!(claims(&harness), ["data-web-0", "data-web-1"]);
    // A replaced pod keeps its claim.
    harness.delete::<Pod>("default", "web-1", None);
    run_pods(&mut harness);
    assert_eq!(harness.created["persistentvolumeclaims"], 3);
    harness.delete::<StatefulSet>("default", "web", None);
    harness.settle();
    assert_eq!(claims(&harness).len(), 2);
}

#[test]
fn the_claim_of_a_terminating_pod_goes_if_the_set_shrinks() {
    let mut harness = with_claims(14, "Retain", "Delete");
    harness.change::<Pod>("default", "web-1", |pod| {
        pod.metadata
            .as_mut()
            .unwrap()
            .finalizers
            .push("example.com/hold".into());
    });
    harness.delete::<Pod>("default", "web-1", None);
    harness.change::<StatefulSet>("default", "web", |set| set.spec.as_mut().unwrap().replicas = Some(1));
    harness.settle();
    harness.change::<Pod>("default", "web-1", |pod| {
        pod.metadata.as_mut().unwrap().finalizers.clear();
    });
    run_pods(&mut harness);
    assert_eq!(claims(&harness), ["data-web-0"]);
}

#[test]
fn claims_get_the_existing_owners_of_their_template() {
    let harness = with_claims(13, "Delete", "Retain");
    let mut set = harness.get::<StatefulSet>("default", "web").clone();
    let existing = owners::controller_reference(harness.get::<Pod>("default", "web-0"));
    let mut deleted = existing.clone();
    deleted.uid.push('0');
    let own = owners::controller_reference(&set);
    for (given, expected) in [(existing.clone(), existing), (deleted, own)] {
        let template = &mut set.spec.as_mut().unwrap().volume_claim_templates[0];
        template.metadata.as_mut().unwrap().owner_references = vec![given];
        let made = super::claims::missing(&harness.store, &set, 2);
        assert_eq!(metadata_of(&made[0]).owner_references, [expected]);
    }
}

#[test]
fn a_missing_claim_of_a_pending_pod_is_made_again() {
    let mut harness = with_claims(15, "Retain", "Retain");
    let mut pod = harness.get::<Pod>("default", "web-1").clone();
    pod.status.as_mut().unwrap().phase = "Pending".into();
    pod.spec.as_mut().unwrap().node_name = "lost".into();
    harness.put(Box::new(pod));
    harness.delete::<PersistentVolumeClaim>("default", "data-web-1", None);
    harness.settle();
    assert_eq!(claims(&harness), ["data-web-0", "data-web-1"]);
}

fn revisions(harness: &Harness) -> Vec<(i64, &str)> {
    let list = harness.list::<ControllerRevision>().into_iter();
    let mut list: Vec<(i64, &str)> = list
        .map(|revision| (revision.revision, metadata_of(revision).name.as_str()))
        .collect();
    list.sort_unstable();
    list
}

/// Conformance: StatefulSet should perform rolling updates and roll backs of template modifications.
#[test]
fn a_rollback_raises_the_old_revision() {
    let mut harness = cluster(16, 1, |_| {});
    let first = revisions(&harness)[0].1.to_owned();
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    let second = revisions(&harness)[1].1.to_owned();
    change(&mut harness, |spec| set_image(spec, "hello:1"));
    assert_eq!(revisions(&harness), [(2, second.as_str()), (3, first.as_str())]);
    assert_eq!(status(&harness).current_revision, first);
    let revision = harness.get::<ControllerRevision>("default", &first);
    assert_eq!(
        metadata_of(revision).labels["app"],
        "web",
        "kubectl lists them by the selector"
    );
    let data = String::from_utf8(revision.data.as_ref().unwrap().raw.to_vec()).unwrap();
    assert!(
        data.starts_with(r#"{"spec":{"template":{"$patch":"replace","#),
        "{data}"
    );
}

#[test]
fn old_revisions_are_deleted_beyond_the_limit() {
    let mut harness = cluster(17, 1, |spec| spec.revision_history_limit = Some(2));
    for version in 2..7 {
        change(&mut harness, |spec| set_image(spec, &format!("hello:{version}")));
    }
    let numbers: Vec<i64> = revisions(&harness).iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, [4, 5, 6]);
}

#[test]
fn a_taken_name_of_a_revision_is_avoided() {
    let mut harness = cluster(18, 1, |_| {});
    let name = revisions(&harness)[0].1.to_owned();
    let mut other = harness.get::<ControllerRevision>("default", &name).clone();
    harness.delete::<StatefulSet>("default", "web", None);
    harness.settle();
    assert!(revisions(&harness).is_empty());
    let meta = other.metadata.as_mut().unwrap();
    meta.owner_references.clear();
    meta.labels.clear();
    harness.create(other);
    harness.create(mk_stateful_set("default", "web", 1));
    harness.settle();
    assert_eq!(status(&harness).collision_count, Some(1));
    assert_eq!((status(&harness).ready_replicas, revisions(&harness).len()), (1, 2));
}

/// Users do that to change fields that cannot be changed.
#[test]
fn a_set_made_again_takes_over_its_pods() {
    let mut harness = cluster(19, 2, |_| {});
    let old = harness.get::<StatefulSet>("default", "web").clone();
    let orphans = harness.list::<Pod>().into_iter().cloned().collect::<Vec<_>>();
    for mut pod in orphans {
        pod.metadata.as_mut().unwrap().owner_references.clear();
        harness.put(Box::new(pod));
    }
    let name = revisions(&harness)[0].1.to_owned();
    let mut revision = harness.get::<ControllerRevision>("default", &name).clone();
    revision.metadata.as_mut().unwrap().owner_references.clear();
    harness.put(Box::new(revision));
    harness.delete::<StatefulSet>("default", "web", None);
    harness.create(mk_stateful_set("default", "web", 2));
    harness.settle();
    let new = harness.get::<StatefulSet>("default", "web");
    assert_ne!(owners::uid_of(new), owners::uid_of(&old));
    assert_eq!((harness.created["pods"], status(&harness).updated_replicas), (2, 2));
    assert_eq!(revisions(&harness), [(1, name.as_str())]);
}

/// Scales and updates two sets, with or without disturbances.
fn busy(seed: u64, lags: bool, disturb: impl Fn(&mut Harness)) -> Harness {
    let mut harness = Harness::new(3, seed);
    harness.lags = lags;
    harness.create(mk_stateful_set("default", "web", 3));
    let mut other = mk_stateful_set("default", "wide", 4);
    parallel(other.spec.as_mut().unwrap());
    harness.create(other);
    disturb(&mut harness);
    harness.settle();
    for (name, replicas, image) in [
        ("web", 5, "hello:1"),
        ("wide", 2, "hello:1"),
        ("web", 5, "hello:2"),
        ("wide", 2, "hello:2"),
        ("web", 2, "hello:2"),
        ("wide", 2, "hello:1"),
    ] {
        harness.change::<StatefulSet>("default", name, |set| {
            let spec = set.spec.as_mut().unwrap();
            spec.replicas = Some(replicas);
            set_image(spec, image);
        });
        disturb(&mut harness);
        harness.settle();
    }
    harness
}

/// Pods with their images, counts of writes, numbers of the revisions, and labels of those in use.
type End = (Vec<(String, String)>, [usize; 3], Vec<i64>, BTreeSet<String>);

/// Returns what must not depend on timing.
fn end_of(harness: &Harness) -> End {
    let counts = [
        harness.created["pods"],
        harness.deleted["pods"],
        harness.created["controllerrevisions"],
    ];
    let numbers = revisions(harness).iter().map(|(number, _)| *number).collect();
    let used = harness.active_pods().into_iter();
    let used = used.map(|pod| metadata_of(pod).labels[POD_REVISION].clone());
    (images(harness), counts, numbers, used.collect())
}

#[test]
fn disturbances_change_nothing() {
    let expected = end_of(&busy(0, false, |_| {}));
    // 3 + 4 pods, 2 by scaling, 5 + 2 + 2 by updates; 2 + 3 by scaling down.
    assert_eq!(expected.1, [18, 14, 4]);
    for seed in 1..13 {
        assert_eq!(end_of(&busy(seed, true, Harness::full_pass)), expected, "seed {seed}");
        let interrupted = busy(seed, seed % 2 == 0, |harness| harness.stumbles = true);
        assert_eq!(end_of(&interrupted), expected, "interrupted, seed {seed}");
    }
}

/// kubernetes/kubernetes#112010 and #140858: a quota left the status behind, and kept surplus pods.
#[test]
fn refused_pods_stop_neither_the_status_nor_deletes() {
    let mut harness = cluster(20, 0, parallel);
    harness.pod_quota = 2;
    change(&mut harness, |spec| spec.replicas = Some(5));
    harness.pass_seconds(10);
    let status = status(&harness);
    assert_eq!((status.observed_generation, status.ready_replicas), (2, 2));
    change(&mut harness, |spec| spec.ordinals.get_or_insert_default().start = 7);
    harness.pass_seconds(300);
    assert_eq!(names(&harness), ["web-7", "web-8"]);
}

#[test]
fn a_pod_gets_its_labels_for_name_and_index_back() {
    let mut harness = cluster(1, 2, |_| {});
    let mut pod = harness.get::<Pod>("default", "web-1").clone();
    let before = metadata_of(&pod).clone();
    pod.metadata
        .as_mut()
        .unwrap()
        .labels
        .retain(|key, _| !key.contains("/pod-"));
    harness.put(Box::new(pod));
    harness.settle();
    let after = metadata_of(harness.get::<Pod>("default", "web-1"));
    assert_eq!((&after.uid, &after.labels), (&before.uid, &before.labels));
}
