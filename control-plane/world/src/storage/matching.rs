//! Finds volumes for claims, by Kubernetes' rules.

use trireme_kinds::{
    facts::{owners, selectors, storage},
    kind::metadata_of,
    object::ObjectKey,
    persistent_volume, persistent_volume_claim,
    validation::quantities,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    meta::v1::Quantity,
    storage::v1::StorageClass,
};

use crate::World;

/// Provisioner of classes whose volumes are only made by hand.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// Resource name of a volume's size.
const STORAGE: &str = "storage";

/// Returns the name of a claim's class; empty for none.
pub fn class_name(claim: &PersistentVolumeClaim) -> &str {
    persistent_volume_claim::storage_class(claim).unwrap_or_default()
}

/// Returns a claim's class, if it has one that exists.
pub fn class_of<'w>(world: &'w World, claim: &PersistentVolumeClaim) -> Option<&'w StorageClass> {
    world.get(&ObjectKey::new("", class_name(claim)))
}

/// True if the scheduler chooses the node or the volume of the claim, together with the node of its first pod.
pub fn waits_for_pod(class: Option<&StorageClass>) -> bool {
    class.is_some_and(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"))
}

/// Returns why a volume cannot be bound to a claim that names it.
pub fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    let (offered, asked) = (storage::volume_spec(volume), storage::claim_spec(claim));
    let (attributes_offered, attributes_asked) = (
        offered.volume_attributes_class_name.as_deref().unwrap_or_default(),
        asked.volume_attributes_class_name.as_deref().unwrap_or_default(),
    );
    let why = if owners::is_terminating(volume) {
        return Some(format!(
            "the volume is marked for deletion {:?}",
            metadata_of(volume).name
        ));
    } else if !is_large_enough(volume, claim) {
        "requested PV is too small"
    } else if persistent_volume::storage_class(volume) != class_name(claim) {
        "storageClassName does not match"
    } else if attributes_offered != attributes_asked {
        "volumeAttributesClassName does not match"
    } else if !has_same_mode(volume, claim) {
        "incompatible volumeMode"
    } else if !has_access_modes(volume, claim) {
        "incompatible accessMode"
    } else {
        return None;
    };
    Some(why.to_owned())
}

/// True if both are file systems, or both are block devices.
pub fn has_same_mode(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let modes = [
        storage::volume_spec(volume).volume_mode.as_deref(),
        storage::claim_spec(claim).volume_mode.as_deref(),
    ];
    let [offered, asked] = modes.map(|mode| mode.unwrap_or("Filesystem"));
    offered == asked
}

fn has_access_modes(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (offered, asked) = (storage::volume_spec(volume), storage::claim_spec(claim));
    asked
        .access_modes
        .iter()
        .all(|mode| offered.access_modes.contains(mode))
}

fn is_large_enough(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let resources = storage::claim_spec(claim).resources.as_ref();
    let asked = resources.and_then(|resources| resources.requests.get(STORAGE));
    asked.is_none_or(|asked| capacity(volume).is_some_and(|offered| quantities::compare(offered, asked).is_ge()))
}

fn capacity(volume: &PersistentVolume) -> Option<&Quantity> {
    storage::volume_spec(volume).capacity.get(STORAGE)
}

/// Returns the volume that names the claim, if it can hold it. Users reserve volumes by name, and provisioners make them
/// with the whole reference.
pub fn reserved_volume<'w>(world: &'w World, claim: &PersistentVolumeClaim) -> Option<&'w PersistentVolume> {
    let key = owners::key_of(claim);
    let mut volumes = world.volumes_of_claim(&key);
    volumes.find(|volume| {
        storage::is_reserved_for(volume, claim)
            && !owners::is_terminating(*volume)
            && is_large_enough(volume, claim)
            && has_same_mode(volume, claim)
            && has_access_modes(volume, claim)
    })
}

/// Returns the free volumes that fit the claim, the smallest first.
pub fn free_volumes_for<'w>(world: &'w World, claim: &PersistentVolumeClaim) -> Vec<&'w PersistentVolume> {
    let selector = storage::claim_spec(claim).selector.as_ref();
    let fits = |volume: &&PersistentVolume| {
        storage::volume_phase(volume) == "Available"
            && selector.is_none_or(|selector| selectors::matches(selector, &metadata_of(*volume).labels))
            && mismatch(volume, claim).is_none()
    };
    let mut fitting: Vec<&PersistentVolume> = world.free_volumes().filter(fits).collect();
    // The sort is stable, so equal volumes stay sorted by name.
    fitting.sort_by_key(|volume| capacity(volume).map(quantities::amount));
    fitting
}
