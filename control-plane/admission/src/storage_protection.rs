//! Adds the finalizers that protect claims, volumes and their classes in use. Controllers remove them.

use trireme_kinds::{
    facts::storage::{ATTRIBUTES_CLASS_PROTECTION, CLAIM_PROTECTION, VOLUME_PROTECTION},
    object::Object,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    storage::v1::VolumeAttributesClass,
};

use super::{AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Adds the finalizers to new objects.
#[derive(Debug, Clone, Copy)]
pub struct StorageObjectInUseProtection;

impl AdmissionPlugin for StorageObjectInUseProtection {
    fn name(&self) -> &'static str {
        "StorageObjectInUseProtection"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, _lookup: &dyn AdmissionLookup) {
        let finalizer = if object.as_any().is::<PersistentVolumeClaim>() {
            CLAIM_PROTECTION
        } else if object.as_any().is::<PersistentVolume>() {
            VOLUME_PROTECTION
        } else if object.as_any().is::<VolumeAttributesClass>() {
            ATTRIBUTES_CLASS_PROTECTION
        } else {
            return;
        };
        let finalizers = &mut object.metadata_mut().finalizers;
        if request.operation == Operation::Create && !finalizers.iter().any(|own| own == finalizer) {
            finalizers.push(finalizer.to_owned());
        }
    }
}
