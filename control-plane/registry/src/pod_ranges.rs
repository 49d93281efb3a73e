//! Proposes pod ranges for new nodes at a cost that does not grow with the cluster. The node's transaction decides.
//!
//! Ranges are given out in order. Nodes that join at the same time would all try the same one, so a server skips those that
//! its other requests are trying.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use trireme_base::{limits, status::ApiError};
use trireme_kinds::object::Object;
use trireme_proto::api::core::v1::Node;
use trireme_world::network::{claims, claims::Claim};

use super::{Registry, latest_revision};

/// Ranges that requests to this server are trying to store.
#[derive(Debug, Default)]
pub(super) struct OfferedRanges(Mutex<BTreeSet<Claim>>);

/// Keeps ranges from other requests until it is dropped.
pub(super) struct Offer<'a> {
    all: &'a OfferedRanges,
    own: BTreeSet<Claim>,
}

impl Registry {
    /// Gives the next ranges to a new node that asks for none. Returns `None` for other objects, and if all claims must be
    /// read to find free ranges.
    pub(super) async fn offer_pod_ranges(&self, object: &mut dyn Object) -> Result<Option<Offer<'_>>, ApiError> {
        let node = object.downcast_mut::<Node>();
        let node = node.filter(|node| node.spec.as_ref().is_none_or(|spec| spec.pod_cidrs.is_empty()));
        let (Some(node), Some(finder)) = (node, self.finder.get()) else {
            return Ok(None);
        };
        // A range of another size has another key, so the transaction would not notice an overlap with it.
        let revision = latest_revision(&*self.kv).await?;
        let settings = self.network_settings().await?;
        let Some(last) = finder.last_pod_ranges(&settings, revision).await else {
            return Ok(None);
        };
        let all = &self.offered_ranges;
        let mut offered = all.lock();
        if !claims::give_next_pod_ranges(node, &settings, last.iter().chain(offered.iter())) {
            return Ok(None);
        }
        let own = claims::claims_of(&*node);
        offered.extend(&own);
        Ok(Some(Offer { all, own }))
    }
}

/// Refuses a new node that asks for a wide pod range. A few such nodes would fill the cluster's range.
pub(super) fn require_narrow_pod_ranges(node: &Node) -> Result<(), ApiError> {
    for range in node.spec.iter().flat_map(|spec| &spec.pod_cidrs) {
        let min_bits = if range.contains(':') {
            limits::NODE_POD_PREFIX_V6_MIN_BITS
        } else {
            limits::NODE_POD_PREFIX_V4_MIN_BITS
        };
        // Validation refuses text that is not a range.
        let bits = range.rsplit_once('/').and_then(|(_, bits)| bits.parse::<u8>().ok());
        if bits.is_some_and(|bits| bits < min_bits) {
            return Err(ApiError::forbidden(format!(
                "the pod range {range} is wider than /{min_bits}; pass a smaller --pod-cidr, or let an administrator create \
                 the node with this spec.podCIDR"
            )));
        }
    }
    Ok(())
}

impl OfferedRanges {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<Claim>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.all.lock().retain(|claim| !self.own.contains(claim));
    }
}
