//! Keeps a deleted volume for as long as a claim is bound to it, by the finalizer `kubernetes.io/pv-protection`.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, storage, storage::VOLUME_PROTECTION},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller of the volumes' finalizers.
pub(crate) struct VolumeProtection;

impl Controller for VolumeProtection {
    fn name(&self) -> &'static str {
        "persistentvolume-protection-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<PersistentVolume>().is_some() {
            keys.insert(change.key.clone());
        } else if change.of::<PersistentVolumeClaim>().is_some() && change.new.is_none() {
            keys.extend(world.volumes_of_claim(&change.key).map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<PersistentVolume>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let Some(volume) = world.get::<PersistentVolume>(key) else {
            return Outcome::default();
        };
        let is_kept = !owners::is_terminating(volume) || is_used(world, volume);
        let changed = with_finalizer(volume, VOLUME_PROTECTION, is_kept);
        Outcome {
            writes: changed
                .map(|changed| Write::UpdateMetadata(Box::new(changed)))
                .into_iter()
                .collect(),
            ..Outcome::default()
        }
    }
}

/// True if the phase says so, or a claim names the volume already.
fn is_used(world: &World, volume: &PersistentVolume) -> bool {
    let has_claim = storage::claim_key_of(volume).is_some_and(|key| {
        let claim = world.get::<PersistentVolumeClaim>(&key);
        world.is_unreadable(&PersistentVolumeClaim::INFO, &key)
            || claim.is_some_and(|claim| storage::are_bound(volume, claim))
    });
    storage::volume_phase(volume) == "Bound" || has_claim
}

/// Returns the object with or without a finalizer, or `None` if it needs no change. An object that is being deleted gets
/// no new one, because the API does not allow that.
pub(super) fn with_finalizer<K: Kind>(object: &K, finalizer: &str, is_wanted: bool) -> Option<K> {
    let meta = metadata_of(object);
    let has = meta.finalizers.iter().any(|own| own == finalizer);
    if has == is_wanted || (is_wanted && meta.deletion_timestamp.is_some()) {
        return None;
    }
    let mut changed = object.clone();
    let finalizers = &mut changed.metadata_or_default().finalizers;
    if is_wanted {
        finalizers.push(finalizer.to_owned());
    } else {
        finalizers.retain(|own| own != finalizer);
    }
    Some(changed)
}
