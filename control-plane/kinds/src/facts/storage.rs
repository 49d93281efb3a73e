//! Facts about volumes, the claims that are bound to them, and the pods that use the claims.

use std::{borrow::Cow, collections::BTreeMap, sync::LazyLock};

use sha2::{Digest as _, Sha256};
use trireme_apimachinery::kind_info::api_version;
use trireme_proto::api::{
    core::v1::{
        CsiPersistentVolumeSource, ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec,
        PersistentVolumeSpec, Pod, Volume,
    },
    meta::v1::Quantity,
};

use super::{conditions, node_selectors, owners, pods};
use crate::{
    kind::{Kind, metadata_of},
    object::ObjectKey,
};

/// Annotation of a claim that was bound once. If its volume is missing, its data is lost.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotation of a claim or volume whose partner was chosen by the control plane and not by a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// Annotation of a volume with the name of the provisioner that made it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotation of a claim with the node for which the scheduler wants a volume.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Finalizer of a claim that a pod may use.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Finalizer of a volume that a claim may be bound to.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// Finalizer of a VolumeAttributesClass that claims or volumes may use.
pub const ATTRIBUTES_CLASS_PROTECTION: &str = "kubernetes.io/vac-protection";
/// Resource name of a volume's size.
const STORAGE: &str = "storage";
/// Value of annotations that only need to exist.
pub const YES: &str = "yes";

/// Annotation of a volume that is a directory made by the agent of this node.
pub const LOCAL_VOLUME_NODE: &str = "trireme.io/local-volume-node";
/// Finalizer of a volume whose directory exists. The node's agent removes the directory, and then this finalizer goes.
pub const LOCAL_VOLUME_DIRECTORY: &str = "trireme.io/local-volume-directory";

static NO_CLAIM_SPEC: LazyLock<PersistentVolumeClaimSpec> = LazyLock::new(PersistentVolumeClaimSpec::default);
static NO_VOLUME_SPEC: LazyLock<PersistentVolumeSpec> = LazyLock::new(PersistentVolumeSpec::default);

/// Use of a claim by a volume of a pod.
#[derive(Debug, Clone, PartialEq)]
pub struct ClaimUse<'a> {
    /// Name of the claim, which is in the pod's namespace.
    pub claim: Cow<'a, str>,
    /// The volume of the pod.
    pub volume: &'a Volume,
    /// True if the claim is made for the pod and deleted with it.
    pub is_ephemeral: bool,
}

/// Returns the claim's spec, or an empty one.
pub fn claim_spec(claim: &PersistentVolumeClaim) -> &PersistentVolumeClaimSpec {
    claim.spec.as_ref().unwrap_or(&NO_CLAIM_SPEC)
}

/// Returns the volume's spec, or an empty one.
pub fn volume_spec(volume: &PersistentVolume) -> &PersistentVolumeSpec {
    volume.spec.as_ref().unwrap_or(&NO_VOLUME_SPEC)
}

/// Returns the volume's phase; empty if it has none yet.
pub fn volume_phase(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().map_or("", |status| &status.phase)
}

/// Returns the driver's description of the volume, if a CSI driver provides it.
pub fn csi_source(volume: &PersistentVolume) -> Option<&CsiPersistentVolumeSource> {
    let source = volume_spec(volume).persistent_volume_source.as_ref()?;
    source.csi.as_deref()
}

/// Returns the CSI drivers that provide volumes for this pod only.
pub fn inline_drivers(pod: &Pod) -> impl Iterator<Item = &str> {
    let volumes = pods::spec(pod).volumes.iter();
    volumes.filter_map(|volume| Some(volume.volume_source.as_ref()?.csi.as_ref()?.driver.as_str()))
}

/// Beginning of each [`attachment_name`].
pub const ATTACHMENT_PREFIX: &str = "csi-";

/// Returns the name of the volume's attachment to a node. Volumes with one handle share it.
pub fn attachment_name(source: &CsiPersistentVolumeSource, node: &str) -> String {
    let identity = format!("{}{}{node}", source.volume_handle, source.driver);
    let digest: String = Sha256::digest(identity)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!("{ATTACHMENT_PREFIX}{digest}")
}

/// Returns the name by which the status of a node lists the volume.
pub fn name_on_node(source: &CsiPersistentVolumeSource) -> String {
    format!("kubernetes.io/csi/{}^{}", source.driver, source.volume_handle)
}

/// Returns the keys of the secrets that a CSI driver needs to mount the volume on a node.
pub fn secrets_on_node(source: &CsiPersistentVolumeSource) -> impl Iterator<Item = ObjectKey> + '_ {
    let references = [
        &source.node_stage_secret_ref,
        &source.node_publish_secret_ref,
        &source.node_expand_secret_ref,
    ];
    references
        .into_iter()
        .flatten()
        .map(|secret| ObjectKey::new(secret.namespace.as_str(), secret.name.as_str()))
}

/// Returns the claims that a pod uses.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = ClaimUse<'_>> {
    pods::spec(pod).volumes.iter().filter_map(move |volume| {
        let source = volume.volume_source.as_ref()?;
        if let Some(named) = &source.persistent_volume_claim {
            return Some(ClaimUse {
                claim: Cow::Borrowed(&named.claim_name),
                volume,
                is_ephemeral: false,
            });
        }
        source.ephemeral.as_ref().map(|_| ClaimUse {
            claim: Cow::Owned(format!("{}-{}", metadata_of(pod).name, volume.name)),
            volume,
            is_ephemeral: true,
        })
    })
}

/// Returns the keys of the claims that a pod uses.
pub fn claim_keys_of(pod: &Pod) -> impl Iterator<Item = ObjectKey> {
    let namespace = metadata_of(pod).namespace.as_str();
    claims_of(pod).map(move |claim| ObjectKey::new(namespace, claim.claim))
}

/// True if the node with this name and these labels satisfies the volume's node affinity.
pub fn allows_node(volume: &PersistentVolume, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let affinity = volume_spec(volume).node_affinity.as_ref();
    let required = affinity.and_then(|affinity| affinity.required.as_ref());
    required.is_none_or(|required| node_selectors::matches(required, name, labels))
}

/// True if the claim was made for this pod.
pub fn is_made_for(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    owners::is_controlled_by(metadata_of(claim), owners::uid_of(pod))
}

/// True if the claim is bound: it names its volume, and the binding was completed.
pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    !claim_spec(claim).volume_name.is_empty() && metadata_of(claim).annotations.contains_key(BIND_COMPLETED)
}

/// True if the claim was bound, and its volume is gone.
pub fn is_lost(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.phase == "Lost")
}

/// Returns the key of the claim that a volume is bound to or reserved for.
pub fn claim_key_of(volume: &PersistentVolume) -> Option<ObjectKey> {
    let reference = volume_spec(volume).claim_ref.as_ref()?;
    Some(ObjectKey::new(reference.namespace.as_str(), reference.name.as_str()))
}

/// True if the volume is bound to the claim or reserved for it. A user can reserve it by name, without a uid.
pub fn is_reserved_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (reference, meta) = (volume_spec(volume).claim_ref.as_ref(), metadata_of(claim));
    reference.is_some_and(|reference| {
        reference.name == meta.name
            && reference.namespace == meta.namespace
            && (reference.uid.is_empty() || reference.uid == meta.uid)
    })
}

/// True if the volume names the claim with its uid, and the claim names the volume.
pub fn are_bound(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let reference = volume_spec(volume).claim_ref.as_ref();
    is_reserved_for(volume, claim)
        && reference.is_some_and(|reference| !reference.uid.is_empty())
        && claim_spec(claim).volume_name == metadata_of(volume).name
}

/// Returns the volume with a complete reference to the claim, or `None` if it has one.
pub fn reserve(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<PersistentVolume> {
    let was_reserved = is_reserved_for(volume, claim);
    let reference = volume_spec(volume).claim_ref.as_ref();
    if was_reserved && reference.is_some_and(|reference| !reference.uid.is_empty()) {
        return None;
    }
    let mut changed = volume.clone();
    changed.spec.get_or_insert_default().claim_ref = Some(reference_to(claim));
    if !was_reserved {
        let annotations = &mut changed.metadata.get_or_insert_default().annotations;
        annotations.insert(BOUND_BY_CONTROLLER.into(), YES.into());
    }
    Some(changed)
}

/// Returns a reference to a claim.
pub fn reference_to(claim: &PersistentVolumeClaim) -> ObjectReference {
    let meta = metadata_of(claim);
    ObjectReference {
        api_version: api_version(&PersistentVolumeClaim::INFO),
        kind: PersistentVolumeClaim::INFO.kind.to_owned(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        ..ObjectReference::default()
    }
}

/// Gives a claim the size that its file system has reached, and ends the expansion.
pub fn finish_expansion(claim: &mut PersistentVolumeClaim, size: Quantity) {
    let status = claim.status.get_or_insert_default();
    for condition in ["Resizing", "FileSystemResizePending"] {
        conditions::remove(&mut status.conditions, condition);
    }
    status.allocated_resource_statuses.remove(STORAGE);
    status.capacity.insert(STORAGE.to_owned(), size);
}

/// True if the volume's data outlives the volume. The policy `Delete` concerns only data that a claim has released.
pub fn keeps_data(volume: &PersistentVolume) -> bool {
    volume_spec(volume).persistent_volume_reclaim_policy != "Delete" || volume_phase(volume) == "Available"
        // A renamed copy still names the directory of the original.
        || directory_owner(volume).is_some_and(|owner| owner != metadata_of(volume).name)
}

/// Returns the volume's path if that is a directory which was made for a claim.
pub fn local_directory(volume: &PersistentVolume) -> Option<&str> {
    let source = volume_spec(volume).persistent_volume_source.as_ref()?;
    let path = match &source.host_path {
        Some(host_path) => &host_path.path,
        None => &source.local.as_ref()?.path,
    };
    let path = path.trim_end_matches('/');
    path.rsplit_once('/')?.1.starts_with("pvc-").then_some(path)
}

/// Returns the name of the volume that a local directory was made for.
fn directory_owner(volume: &PersistentVolume) -> Option<&str> {
    let source = volume_spec(volume).persistent_volume_source.as_ref()?;
    let (_, directory) = source.host_path.as_ref()?.path.rsplit_once('/')?;
    Some(directory.split_once('_')?.0)
}

/// Returns the node whose agent must remove the volume's directory.
///
/// That is only so if the volume is deleted, no claim can use it any more, and its policy is not to keep the data.
pub fn node_to_remove_from(volume: &PersistentVolume) -> Option<&str> {
    let meta = metadata_of(volume);
    let has = |finalizer: &str| meta.finalizers.iter().any(|own| own == finalizer);
    let is_over = meta.deletion_timestamp.is_some()
        && has(LOCAL_VOLUME_DIRECTORY)
        && !has(VOLUME_PROTECTION)
        && volume_phase(volume) != "Bound"
        && !keeps_data(volume);
    let node = meta.annotations.get(LOCAL_VOLUME_NODE).filter(|_| is_over)?;
    Some(node)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::{api::meta::v1::Time, json::decode_value};

    use super::*;

    type Change = fn(&mut PersistentVolume);

    #[test]
    fn an_ephemeral_claim_is_named_after_pod_and_volume() {
        let pod: Pod = decode_value(&json!({
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"containers": [], "volumes": [
                {"name": "scratch", "emptyDir": {}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "db"}},
                {"name": "cache", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}},
            ]},
        }))
        .expect("a pod")
        .value;
        let keys: Vec<String> = claim_keys_of(&pod).map(|key| key.to_string()).collect();
        assert_eq!(keys, ["shop/db", "shop/web-cache"]);
    }

    #[test]
    fn a_directory_goes_only_when_nothing_can_need_it() {
        let mut volume: PersistentVolume = decode_value(&json!({
            "metadata": {
                "name": "pvc-1",
                "annotations": {LOCAL_VOLUME_NODE: "n1"},
                "finalizers": [LOCAL_VOLUME_DIRECTORY],
            },
            "spec": {"persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": "/my_data/pvc-1_shop_db"}},
            "status": {"phase": "Released"},
        }))
        .expect("a volume")
        .value;
        assert_eq!(node_to_remove_from(&volume), None, "it is not deleted");
        volume.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default());
        assert_eq!(node_to_remove_from(&volume), Some("n1"));
        let changes: [(&str, Change); 5] = [
            ("it is a copy", |volume| {
                volume.metadata.get_or_insert_default().name = "copy".into();
            }),
            ("no claim has released it", |volume| {
                volume.status.get_or_insert_default().phase = "Available".into();
            }),
            ("a claim uses it", |volume| {
                volume
                    .metadata
                    .get_or_insert_default()
                    .finalizers
                    .push(VOLUME_PROTECTION.into());
            }),
            ("a user wants to keep the data", |volume| {
                volume.spec.get_or_insert_default().persistent_volume_reclaim_policy = "Retain".into();
            }),
            ("it is bound", |volume| {
                volume.status.get_or_insert_default().phase = "Bound".into();
            }),
        ];
        for (why, change) in changes {
            let mut other = volume.clone();
            change(&mut other);
            assert_eq!(node_to_remove_from(&other), None, "{why}");
        }
    }
}
