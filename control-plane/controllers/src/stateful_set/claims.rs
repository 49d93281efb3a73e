//! Storage of a StatefulSet's pods: one claim for each pod and claim template.
//!
//! Claims outlive their pods, unless the retention policy says otherwise. Then a claim is owned by the set, or by a pod
//! that is being removed, and the garbage collector deletes it with its owner.

use trireme_kinds::{
    facts::owners,
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, Volume, VolumeSource},
    meta::v1::{ObjectMeta, OwnerReference},
};
use trireme_world::{
    World,
    controller::{Write, within_size},
};

use super::identity::{pod_name, set_and_ordinal};
use crate::{garbage_collector, ownership};

const DELETE: &str = "Delete";

/// Returns the claim templates of a set.
fn templates(set: &StatefulSet) -> &[PersistentVolumeClaim] {
    set.spec.as_ref().map_or(&[], |spec| &spec.volume_claim_templates)
}

fn claim_name(template: &PersistentVolumeClaim, set: &StatefulSet, ordinal: i64) -> String {
    format!("{}-{}", metadata_of(template).name, pod_name(set, ordinal))
}

/// True if a claim has a name of the set.
pub(super) fn is_claim_of(set: &StatefulSet, claim: &str) -> bool {
    let Some((start, _)) = set_and_ordinal(claim) else {
        return false;
    };
    let rest = start
        .strip_suffix(metadata_of(set).name.as_str())
        .and_then(|rest| rest.strip_suffix('-'));
    rest.is_some_and(|rest| templates(set).iter().any(|template| metadata_of(template).name == rest))
}

/// Adds the pod's claims to its volumes. They replace volumes of the same name.
pub(super) fn mount(set: &StatefulSet, ordinal: i64, volumes: &mut Vec<Volume>) {
    for template in templates(set) {
        let name = metadata_of(template).name.as_str();
        volumes.retain(|volume| volume.name != name);
        let source = PersistentVolumeClaimVolumeSource {
            claim_name: claim_name(template, set, ordinal),
            read_only: false,
        };
        volumes.push(Volume {
            name: name.to_owned(),
            volume_source: Some(VolumeSource {
                persistent_volume_claim: Some(source),
                ..VolumeSource::default()
            }),
        });
    }
}

/// True if a claim of a missing pod is being deleted, or will be because it belongs to an earlier pod of that name. A
/// new pod must not start with it.
pub(super) fn are_leaving(world: &World, set: &StatefulSet, ordinal: i64) -> bool {
    let pod = pod_name(set, ordinal);
    let is_of_pod = |owner: &OwnerReference| owner.kind == Pod::INFO.kind && owner.name == pod;
    templates(set).iter().any(|template| {
        let claim = world.get::<PersistentVolumeClaim>(&key(set, claim_name(template, set, ordinal)));
        claim.is_some_and(|claim| {
            owners::is_terminating(claim) || metadata_of(claim).owner_references.iter().any(is_of_pod)
        })
    })
}

/// Returns the missing claims of a pod.
pub(super) fn missing(world: &World, set: &StatefulSet, ordinal: i64) -> Vec<PersistentVolumeClaim> {
    let is_missing = |name: &String| {
        let key = key(set, name.clone());
        world.get::<PersistentVolumeClaim>(&key).is_none() && !world.is_unreadable(&PersistentVolumeClaim::INFO, &key)
    };
    templates(set)
        .iter()
        .map(|template| (template, claim_name(template, set, ordinal)))
        .filter(|(_, name)| is_missing(name))
        .map(|(template, name)| {
            let from = metadata_of(template);
            let mut labels = from.labels.clone();
            let selector = set.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            labels.extend(
                selector
                    .map(|selector| selector.match_labels.clone())
                    .unwrap_or_default(),
            );
            PersistentVolumeClaim {
                metadata: Some(ObjectMeta {
                    name,
                    namespace: metadata_of(set).namespace.clone(),
                    labels,
                    annotations: from.annotations.clone(),
                    finalizers: from.finalizers.clone(),
                    owner_references: first_owners(world, set, from),
                    ..ObjectMeta::default()
                }),
                spec: template.spec.clone(),
                status: None,
            }
        })
        .collect()
}

/// Returns the owners of a new claim. Operators name their own object in the template, so that the claims go with it.
fn first_owners(world: &World, set: &StatefulSet, template: &ObjectMeta) -> Vec<OwnerReference> {
    let mut references = template.owner_references.clone();
    // A claim with a deleted owner would be collected and made again without end.
    references.retain(|reference| garbage_collector::keeps(reference, set, world));
    if !references.iter().any(|reference| reference.controller == Some(true)) {
        references.extend(owner(set, None));
    }
    references
}

/// Returns the updates that give the claims of a pod the owner that the retention policy asks for. `is_removed` is true
/// if the set no longer needs the pod. Claims that another controller owns stay as they are.
pub(super) fn own(world: &World, set: &StatefulSet, pod: &Pod, ordinal: i64, is_removed: bool) -> Vec<Write> {
    let wanted = owner(set, is_removed.then_some(pod));
    let ours = [owners::uid_of(set), owners::uid_of(pod)];
    let writes = templates(set).iter().filter_map(|template| {
        let claim = world.get::<PersistentVolumeClaim>(&key(set, claim_name(template, set, ordinal)))?;
        let mut references = metadata_of(claim).owner_references.clone();
        references.retain(|reference| !ours.contains(&reference.uid.as_str()));
        if references.iter().any(|reference| reference.controller == Some(true)) {
            return None;
        }
        references.extend(wanted.clone());
        (references != metadata_of(claim).owner_references).then(|| {
            let mut claim = claim.clone();
            claim.metadata.get_or_insert_default().owner_references = references;
            Write::UpdateMetadata(Box::new(claim))
        })
    });
    within_size(writes).collect()
}

/// Returns the updates that release the claims without a pod, if the policy retains them. An earlier policy can have made the set their
/// owner.
pub(super) fn release_unused(world: &World, set: &StatefulSet, has_pod: impl Fn(i64) -> bool) -> Vec<Write> {
    if owner(set, None).is_some() {
        return Vec::new();
    }
    let owned = world.controlled_by::<PersistentVolumeClaim>(owners::uid_of(set));
    let unused = owned.filter(|claim| {
        let name = &metadata_of(*claim).name;
        is_claim_of(set, name) && set_and_ordinal(name).is_some_and(|(_, ordinal)| !has_pod(ordinal))
    });
    within_size(unused.map(|claim| ownership::release(set, claim))).collect()
}

/// Returns the owner of a pod's claims. `removed` is the pod if the set no longer needs it.
fn owner(set: &StatefulSet, removed: Option<&Pod>) -> Option<OwnerReference> {
    let policy = set
        .spec
        .as_ref()
        .and_then(|spec| spec.persistent_volume_claim_retention_policy.as_ref())?;
    match removed {
        Some(pod) if policy.when_scaled == DELETE => Some(owners::controller_reference(pod)),
        _ => (policy.when_deleted == DELETE).then(|| owners::controller_reference(set)),
    }
}

fn key(set: &StatefulSet, name: String) -> ObjectKey {
    ObjectKey::new(metadata_of(set).namespace.as_str(), name)
}
