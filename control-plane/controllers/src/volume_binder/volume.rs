//! Sets the phase of a volume, and releases it when its claim is gone.

use trireme_kinds::{
    facts::{
        owners, storage,
        storage::{BOUND_BY_CONTROLLER, PROVISIONED_BY},
    },
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use trireme_world::{
    World,
    controller::{EventRecord, EventType, Outcome, Write},
    storage::matching,
};

/// Brings one volume a step forward.
pub(super) fn reconcile(world: &World, volume: &PersistentVolume) -> Outcome {
    let reference = storage::volume_spec(volume).claim_ref.as_ref();
    // A volume that a user reserved names a claim without uid. That claim's own pass binds it.
    let Some(reference) = reference.filter(|reference| !reference.uid.is_empty()) else {
        return set_phase(volume, "Available", "");
    };
    let key = ObjectKey::new(reference.namespace.as_str(), reference.name.as_str());
    if world.is_unreadable(&PersistentVolumeClaim::INFO, &key) {
        // The claim exists, and its data must stay.
        return Outcome::default();
    }
    let claim = world.get::<PersistentVolumeClaim>(&key);
    let Some(claim) = claim.filter(|claim| owners::uid_of(*claim) == reference.uid) else {
        return release(volume);
    };
    let (name, chosen) = (&metadata_of(volume).name, &storage::claim_spec(claim).volume_name);
    if chosen == name {
        set_phase(volume, "Bound", "")
    } else if chosen.is_empty() {
        tell_mismatch(volume, claim)
    } else if is_provisioned(volume) && policy(volume) == "Delete" {
        // It was made for this claim, which got another one.
        release(volume)
    } else {
        unbind(volume)
    }
}

fn policy(volume: &PersistentVolume) -> &str {
    &storage::volume_spec(volume).persistent_volume_reclaim_policy
}

fn is_provisioned(volume: &PersistentVolume) -> bool {
    metadata_of(volume).annotations.contains_key(PROVISIONED_BY)
}

/// Says that the claim is gone. The volume's provisioner deletes it if its policy is `Delete`.
fn release(volume: &PersistentVolume) -> Outcome {
    let phase = storage::volume_phase(volume);
    if phase == "Failed" {
        return Outcome::default();
    }
    if phase != "Released" {
        return set_phase(volume, "Released", "");
    }
    let name = &metadata_of(volume).name;
    let (reason, message) = match policy(volume) {
        // The provisioner of a CSI driver also deletes volumes that were made by hand.
        "Delete" if !is_provisioned(volume) && storage::csi_source(volume).is_none() => (
            "VolumeFailedDelete",
            format!("error getting deleter volume plugin for volume {name:?}: no deletable volume plugin matched"),
        ),
        "Recycle" => (
            "VolumeFailedRecycle",
            "No recycler plugin found for the volume!".to_owned(),
        ),
        _ => return Outcome::default(),
    };
    let mut outcome = set_phase(volume, "Failed", &message);
    let event = EventRecord::about(volume, EventType::Warning, reason, message);
    outcome.events.push(event);
    outcome
}

/// Frees a volume whose claim is bound to another one. A user's reservation stays.
fn unbind(volume: &PersistentVolume) -> Outcome {
    let mut changed = volume.clone();
    let annotations = &mut changed.metadata.get_or_insert_default().annotations;
    let was_chosen_by_us = annotations.remove(BOUND_BY_CONTROLLER).is_some();
    let reference = &mut changed.spec.get_or_insert_default().claim_ref;
    if was_chosen_by_us {
        *reference = None;
    } else if let Some(reference) = reference {
        reference.uid.clear();
        reference.resource_version.clear();
    }
    Outcome {
        writes: vec![Write::Update(Box::new(changed))],
        ..Outcome::default()
    }
}

/// The claim's own pass takes the volume, unless one is a file system and the other a block device.
fn tell_mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Outcome {
    let mut outcome = Outcome::default();
    if !matching::has_same_mode(volume, claim) {
        let (name, claim_name) = (&metadata_of(volume).name, &metadata_of(claim).name);
        let of_volume = format!(
            "Cannot bind PersistentVolume to requested PersistentVolumeClaim {claim_name:?} due to incompatible volumeMode."
        );
        let of_claim = format!(
            "Cannot bind PersistentVolume {name:?} to requested PersistentVolumeClaim due to incompatible volumeMode."
        );
        outcome.events = vec![
            EventRecord::about(volume, EventType::Warning, "VolumeMismatch", of_volume),
            EventRecord::about(claim, EventType::Warning, "VolumeMismatch", of_claim),
        ];
    }
    outcome
}

fn set_phase(volume: &PersistentVolume, phase: &str, message: &str) -> Outcome {
    let mut outcome = Outcome::default();
    if storage::volume_phase(volume) != phase {
        let mut changed = volume.clone();
        let status = changed.status.get_or_insert_default();
        phase.clone_into(&mut status.phase);
        message.clone_into(&mut status.message);
        outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
    }
    outcome
}
