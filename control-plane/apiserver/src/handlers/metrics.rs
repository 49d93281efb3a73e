//! Reads objects of `metrics.k8s.io`, which are not stored.

use trireme_auth::{RequestPermit, Verb};
use trireme_base::status::ApiError;
use trireme_cluster::nodes::ResourceMetrics;
use trireme_registry::{Registry, Selection, Stored};

/// Revision of objects that are not stored.
const NO_REVISION: i64 = 0;

/// Returns the selected objects of a list, or the one of a get.
///
/// # Errors
/// `NotFound` if the one object does not exist or was not measured yet; those of the source.
pub(crate) async fn read_metrics(
    registry: &Registry,
    source: &dyn ResourceMetrics,
    permit: &RequestPermit,
    selection: &Selection,
) -> Result<Vec<Stored>, ApiError> {
    let request = permit.request();
    let (ops, key) = (request.ops(), request.key());
    let _seat = registry.acquire_seat(permit, 0).await?;
    let mut selected = Vec::new();
    for object in source.metrics(ops.info(), key).await? {
        let stored = Stored::made_up(object, ops, NO_REVISION);
        if selection.matches(&stored)? {
            selected.push(stored);
        }
    }
    if selected.is_empty() && request.verb() == Verb::Get {
        let info = ops.info();
        return Err(ApiError::not_found_other(format!(
            "{}.{} \"{key}\" not found",
            info.singular, info.group
        )));
    }
    Ok(selected)
}
