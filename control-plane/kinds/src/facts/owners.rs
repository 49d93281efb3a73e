//! Facts about an object's metadata: its key, its uid and its owners.

use trireme_apimachinery::kind_info::api_version;
use trireme_proto::api::meta::v1::{ObjectMeta, OwnerReference};

use crate::{
    kind::{Kind, metadata_of},
    object::ObjectKey,
};

/// Label on the pods and ReplicaSets of a Deployment. Its value identifies the pod template.
pub const POD_TEMPLATE_HASH: &str = "pod-template-hash";

/// Returns the key of an object.
pub fn key_of<K: Kind>(object: &K) -> ObjectKey {
    let meta = metadata_of(object);
    ObjectKey::new(meta.namespace.as_str(), meta.name.as_str())
}

/// Returns the uid of an object.
pub fn uid_of<K: Kind>(object: &K) -> &str {
    &metadata_of(object).uid
}

/// Returns the owner reference of the object's controller.
pub fn controller_of(meta: &ObjectMeta) -> Option<&OwnerReference> {
    meta.owner_references
        .iter()
        .find(|owner| owner.controller == Some(true))
}

/// True if the object's controller has this uid.
pub fn is_controlled_by(meta: &ObjectMeta, uid: &str) -> bool {
    controller_of(meta).is_some_and(|owner| owner.uid == uid)
}

/// Returns the owner reference of the object's controller if that is a `K`.
pub fn controller_named<K: Kind>(meta: &ObjectMeta) -> Option<&OwnerReference> {
    controller_of(meta).filter(|owner| owner.kind == K::INFO.kind && owner.api_version == api_version(&K::INFO))
}

/// Returns the key of the object's controller if that is a `K`.
pub fn controller_key<K: Kind>(meta: &ObjectMeta) -> Option<ObjectKey> {
    let owner = controller_named::<K>(meta)?;
    Some(ObjectKey::new(meta.namespace.as_str(), owner.name.as_str()))
}

/// Returns an owner reference that makes `owner` the controller.
pub fn controller_reference<K: Kind>(owner: &K) -> OwnerReference {
    let meta = metadata_of(owner);
    OwnerReference {
        api_version: api_version(&K::INFO),
        kind: K::INFO.kind.to_owned(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// True if the object is being deleted.
pub fn is_terminating<K: Kind>(object: &K) -> bool {
    metadata_of(object).deletion_timestamp.is_some()
}
