//! Sets the default storage class for claims that name none.
//!
//! An empty class name means a volume without class. Such a claim stays unchanged.

use trireme_kinds::{object::Object, persistent_volume_claim::storage_class, storage_class::is_default};
use trireme_proto::api::{core::v1::PersistentVolumeClaim, meta::v1::ObjectMeta, storage::v1::StorageClass};

use super::{AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Sets the storage class.
#[derive(Debug, Clone, Copy)]
pub struct DefaultStorageClass;

impl AdmissionPlugin for DefaultStorageClass {
    fn name(&self) -> &'static str {
        "DefaultStorageClass"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        let claim = object
            .downcast_mut::<PersistentVolumeClaim>()
            .filter(|claim| request.operation == Operation::Create && storage_class(claim).is_none());
        if let Some(claim) = claim {
            claim.spec.get_or_insert_default().storage_class_name = lookup.default_storage_class();
        }
    }
}

/// Returns the default class: the newest of those marked as default, or the first by name if several are equally new.
pub fn default_of<'a>(classes: impl IntoIterator<Item = &'a StorageClass>) -> Option<&'a str> {
    let marked = classes.into_iter().filter(|class| is_default(class));
    newest(marked.filter_map(|class| class.metadata.as_ref()))
}

/// Returns the name of the newest object, or the first by name if several are equally new.
pub(super) fn newest<'a>(objects: impl Iterator<Item = &'a ObjectMeta>) -> Option<&'a str> {
    let described = objects.map(|meta| {
        let created = meta.creation_timestamp.as_ref().map_or(0, |time| time.seconds);
        (std::cmp::Reverse(created), meta.name.as_str())
    });
    described.min().map(|(_, name)| name)
}
