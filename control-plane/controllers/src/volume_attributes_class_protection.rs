//! Keeps a deleted VolumeAttributesClass for as long as a claim or volume uses it, by the finalizer
//! `kubernetes.io/vac-protection`.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, storage, storage::ATTRIBUTES_CLASS_PROTECTION},
    object::ObjectKey,
    persistent_volume_claim::attributes_classes,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    storage::v1::VolumeAttributesClass,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

use super::volume_protection::with_finalizer;

/// Controller of the classes' finalizers.
pub(crate) struct VolumeAttributesClassProtection;

impl Controller for VolumeAttributesClassProtection {
    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<VolumeAttributesClass>().is_some() {
            keys.insert(change.key.clone());
            return;
        }
        let released: Vec<&str> = if let Some((Some(old), _)) = change.of::<PersistentVolumeClaim>() {
            attributes_classes(old).collect()
        } else if let Some((Some(old), _)) = change.of::<PersistentVolume>() {
            class_of_volume(old).into_iter().collect()
        } else {
            return;
        };
        // A class that is not being deleted keeps its finalizer in any case.
        let is_ending = |key: &ObjectKey| {
            let class = world.get::<VolumeAttributesClass>(key);
            class.is_some_and(owners::is_terminating)
        };
        keys.extend(
            released
                .into_iter()
                .map(|name| ObjectKey::new("", name))
                .filter(is_ending),
        );
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<VolumeAttributesClass>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let Some(class) = world.get::<VolumeAttributesClass>(key) else {
            return Outcome::default();
        };
        let is_kept = !owners::is_terminating(class) || is_used(world, &key.name);
        let changed = with_finalizer(class, ATTRIBUTES_CLASS_PROTECTION, is_kept);
        Outcome {
            writes: changed
                .map(|changed| Write::UpdateMetadata(Box::new(changed)))
                .into_iter()
                .collect(),
            ..Outcome::default()
        }
    }
}

fn is_used(world: &World, class: &str) -> bool {
    let mut claims = world.list::<PersistentVolumeClaim>("");
    let mut volumes = world.list::<PersistentVolume>("");
    claims.any(|claim| attributes_classes(claim).any(|own| own == class))
        || volumes.any(|volume| class_of_volume(volume) == Some(class))
}

fn class_of_volume(volume: &PersistentVolume) -> Option<&str> {
    storage::volume_spec(volume).volume_attributes_class_name.as_deref()
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_meta;

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn a_class_in_use_stays() {
        let mut harness = Harness::with(vec![Box::new(VolumeAttributesClassProtection)], 1);
        let metadata = Some(mk_meta("", "gold"));
        harness.put(Box::new(VolumeAttributesClass {
            metadata,
            ..VolumeAttributesClass::default()
        }));
        let mut claim = PersistentVolumeClaim {
            metadata: Some(mk_meta("default", "data")),
            ..PersistentVolumeClaim::default()
        };
        claim.spec.get_or_insert_default().volume_attributes_class_name = Some("gold".to_owned());
        harness.put(Box::new(claim));
        harness.settle();
        harness.delete::<VolumeAttributesClass>("", "gold", None);
        harness.settle();
        assert_eq!(harness.list::<VolumeAttributesClass>().len(), 1);
        harness.delete::<PersistentVolumeClaim>("default", "data", None);
        harness.settle();
        assert!(harness.list::<VolumeAttributesClass>().is_empty());
    }
}
