//! Binds claims to volumes, and says in their phases how far that is.
//!
//! Keys are claims, and volumes, which have no namespace. A binding takes several writes: the volume names the claim, the
//! claim names the volume, and both get the phase `Bound`. The first write decides, because only one claim can make it.
//! Each pass adds what is missing, so a binding that was cut short is completed.
//!
//! Claims of a class with `WaitForFirstConsumer` get their volume or node from the scheduler.

mod claim;
mod volume;

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, pods, storage},
    object::ObjectKey,
    persistent_volume, persistent_volume_claim,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
    storage::v1::StorageClass,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome},
    storage::matching,
};

/// Controller of claims and volumes.
pub struct VolumeBinder;

impl Controller for VolumeBinder {
    fn name(&self) -> &'static str {
        "persistentvolume-binder-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Pod>() {
            // A pod that is bound by hand needs a volume on its node.
            if let Some(pod) = new.filter(|pod| pods::is_bound(pod) && !old.is_some_and(pods::is_bound)) {
                let claims = storage::claim_keys_of(pod);
                keys.extend(claims.filter(|key| world.get(key).is_some_and(|claim| !storage::is_bound(claim))));
            }
        } else if let Some((old, new)) = change.of::<PersistentVolumeClaim>() {
            keys.insert(change.key.clone());
            keys.extend(world.volumes_of_claim(&change.key).map(owners::key_of));
            let named = [old, new]
                .into_iter()
                .flatten()
                .map(|claim| &storage::claim_spec(claim).volume_name);
            let named = named.filter(|name| !name.is_empty());
            keys.extend(named.map(|name| ObjectKey::new("", name.as_str())));
        } else if let Some((old, new)) = change.of::<PersistentVolume>() {
            keys.insert(change.key.clone());
            keys.extend([old, new].into_iter().flatten().filter_map(storage::claim_key_of));
            let free = new.filter(|volume| storage::claim_key_of(volume).is_none());
            if let Some(volume) = free.filter(|volume| storage::volume_phase(volume) == "Available") {
                keys.extend(claims_for(world, volume));
            }
        } else if change.of::<StorageClass>().is_some() {
            let concerns = |claim: &&PersistentVolumeClaim| {
                let class = persistent_volume_claim::storage_class(claim);
                class.is_none_or(|class| class == change.key.name)
            };
            keys.extend(world.unbound_claims().filter(concerns).map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let claims = world.list::<PersistentVolumeClaim>("").map(owners::key_of);
        claims
            .chain(world.list::<PersistentVolume>("").map(owners::key_of))
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let outcome = if key.namespace.is_empty() {
            world.get(key).map(|found| volume::reconcile(world, found))
        } else {
            world.get(key).map(|found| claim::reconcile(world, found, context.now))
        };
        outcome.unwrap_or_default()
    }
}

/// Returns the unbound claims that a free volume may suit.
fn claims_for(world: &World, volume: &PersistentVolume) -> impl Iterator<Item = ObjectKey> {
    let (name, class) = (owners::key_of(volume).name, persistent_volume::storage_class(volume));
    let concerns = move |claim: &&PersistentVolumeClaim| match storage::claim_spec(claim).volume_name.as_str() {
        "" => matching::class_name(claim) == class && !matching::waits_for_pod(matching::class_of(world, claim)),
        wanted => wanted == name,
    };
    world.unbound_claims().filter(concerns).map(owners::key_of)
}

#[cfg(test)]
mod tests;
