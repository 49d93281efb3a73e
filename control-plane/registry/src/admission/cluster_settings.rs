//! Refuses unknown names and invalid values in the ConfigMap with the cluster's settings.

use trireme_base::{
    settings::{ClusterSettings, NAME, NAMESPACE},
    status::ApiError,
};
use trireme_kinds::object::Object;
use trireme_proto::api::core::v1::ConfigMap;

/// Checks `object` if it is that ConfigMap. An entry that `old` has, too, may stay: a newer version may have written it.
pub(super) fn refuse_invalid(object: &dyn Object, old: Option<&dyn Object>) -> Result<(), ApiError> {
    let meta = object.metadata();
    if meta.name != NAME || meta.namespace != NAMESPACE {
        return Ok(());
    }
    let errors = |object: &dyn Object| match object.downcast_ref::<ConfigMap>() {
        Some(map) => ClusterSettings::read(&map.data).1,
        None => Vec::new(),
    };
    let standing = old.map(errors).unwrap_or_default();
    match errors(object).into_iter().find(|error| !standing.contains(error)) {
        Some(error) => Err(ApiError::bad_request(format!("ConfigMap {NAME:?}: {error}"))),
        None => Ok(()),
    }
}
