//! Enlarges the volumes of claims that request more than they have.
//!
//! Volumes of the class `local-path` have no size of their own, so new numbers are enough. All others are left to an external
//! controller, such as the `external-resizer` of a CSI driver.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{conditions, owners, storage, storage::LOCAL_VOLUME_NODE},
    kind::metadata_of,
    object::ObjectKey,
    persistent_volume_claim::requested_size,
    validation::quantities,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    meta::v1::Quantity,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
};

/// Condition of a claim whose volume grows.
const RESIZING: &str = "Resizing";
/// Resource name of a volume's size.
const STORAGE: &str = "storage";

/// Controller of growing claims.
pub(crate) struct VolumeExpander;

impl Controller for VolumeExpander {
    fn name(&self) -> &'static str {
        "persistentvolume-expander-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((_, Some(volume))) = change.of::<PersistentVolume>() {
            let claim = storage::claim_key_of(volume).filter(|_| is_local(volume));
            keys.extend(claim.filter(|key| world.get(key).is_some_and(is_resizing)));
            return;
        }
        let Some((old, Some(new))) = change.of::<PersistentVolumeClaim>() else {
            return;
        };
        // The progress of an external controller is not news.
        let has_changed = old.is_none_or(|old| {
            requested_size(old) != requested_size(new)
                || is_resizing(old) != is_resizing(new)
                || !storage::is_bound(old)
        });
        if has_changed && grows_to(new).is_some() {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let claims = world.list::<PersistentVolumeClaim>("");
        claims
            .filter(|claim| grows_to(claim).is_some())
            .map(owners::key_of)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let claim = world.get::<PersistentVolumeClaim>(key);
        let Some((claim, size)) = claim.and_then(|claim| Some((claim, grows_to(claim)?))) else {
            return Outcome::default();
        };
        match world.volume_of(claim) {
            Some(volume) if is_local(volume) => enlarge(volume, claim, size, context),
            Some(_) => {
                let message = "waiting for an external controller to expand this PVC";
                told(claim, "ExternalExpanding", message)
            }
            None => Outcome::default(),
        }
    }
}

/// Returns the size that a bound claim requests, if its volume is smaller.
fn grows_to(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    let requested = requested_size(claim).filter(|_| storage::is_bound(claim) && !owners::is_terminating(claim))?;
    let present = claim.status.as_ref()?.capacity.get(STORAGE)?;
    quantities::compare(requested, present).is_gt().then_some(requested)
}

fn is_local(volume: &PersistentVolume) -> bool {
    metadata_of(volume).annotations.contains_key(LOCAL_VOLUME_NODE)
}

fn is_resizing(claim: &PersistentVolumeClaim) -> bool {
    let status = claim.status.as_ref();
    status.is_some_and(|status| conditions::find(&status.conditions, RESIZING).is_some())
}

/// Brings a local volume a step towards its new size: the claim says that it grows, the volume grows, and the claim has the
/// new size.
fn enlarge(volume: &PersistentVolume, claim: &PersistentVolumeClaim, size: &Quantity, context: &Context) -> Outcome {
    let name = &metadata_of(volume).name;
    let mut changed = claim.clone();
    let status = changed.status.get_or_insert_default();
    if !is_resizing(claim) {
        conditions::set(&mut status.conditions, RESIZING, "True", "", "", context.now);
        status.allocated_resources.insert(STORAGE.to_owned(), size.clone());
        let state = "ControllerResizeInProgress".to_owned();
        status.allocated_resource_statuses.insert(STORAGE.to_owned(), state);
        let mut outcome = told(claim, RESIZING, &format!("resizing volume {name}"));
        outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        return outcome;
    }
    let has_size = storage::volume_spec(volume).capacity.get(STORAGE);
    if has_size.is_none_or(|has| quantities::compare(has, size).is_lt()) {
        let mut volume = volume.clone();
        let capacity = &mut volume.spec.get_or_insert_default().capacity;
        capacity.insert(STORAGE.to_owned(), size.clone());
        return Outcome {
            writes: vec![Write::Update(Box::new(volume))],
            ..Outcome::default()
        };
    }
    conditions::remove(&mut status.conditions, RESIZING);
    status.allocated_resource_statuses.remove(STORAGE);
    status.allocated_resources.insert(STORAGE.to_owned(), size.clone());
    status.capacity.insert(STORAGE.to_owned(), size.clone());
    let mut outcome = told(claim, "VolumeResizeSuccessful", "Resize volume succeeded");
    outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
    outcome
}

fn told(claim: &PersistentVolumeClaim, reason: &str, message: &str) -> Outcome {
    Outcome {
        events: vec![EventRecord::about(claim, EventType::Normal, reason, message)],
        ..Outcome::default()
    }
}

#[cfg(test)]
mod tests;
