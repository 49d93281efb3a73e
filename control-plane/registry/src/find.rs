//! Lists few objects among many: an index returns their names, and each object is read by itself.

use std::{collections::BTreeSet, sync::Arc};

use trireme_admission::network_settings::NetworkSettings;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::{limits, status::ApiError};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_kv::{Consistency, KeyRange, KeyValue, KvError, RangeRequest, RangeResponse, Revision};
use trireme_proto::api::core::v1::EndpointAddress;
use trireme_world::network::claims::Claim;

use super::{ReadFrom, Registry, Selection};

/// Index of objects by label and field.
#[async_trait::async_trait]
pub trait Finder: Send + Sync {
    /// Returns the keys of all selected objects of a kind, and perhaps of a few others, at `revision` or later. `None`
    /// if there can be more than `most`, or if the index does not reach the revision soon. The range must then be read.
    async fn find(
        &self,
        info: &KindInfo,
        namespace: &str,
        selection: &Selection,
        revision: Revision,
        most: usize,
    ) -> Option<Found>;

    /// Returns the last pod range that a node has in each range of the cluster, at `revision` or later. `None` if the
    /// index does not tell soon.
    async fn last_pod_ranges(&self, _settings: &NetworkSettings, _revision: Revision) -> Option<BTreeSet<Claim>> {
        None
    }

    /// Returns the node ports that would take a port from the load balancer of another service than `own`.
    fn balanced_ports(&self, _own: &ObjectKey) -> BTreeSet<Claim> {
        BTreeSet::new()
    }

    /// Returns some ready addresses in a service's EndpointSlices, each with the number of the named port.
    fn addresses_in_slices(&self, _service: &ObjectKey, _port: &str, _seed: u64) -> Vec<(EndpointAddress, i32)> {
        Vec::new()
    }

    /// Returns the estimated memory of a namespace's objects in bytes. The empty namespace has the cluster-scoped ones.
    fn footprint_bytes(&self, _namespace: &str) -> usize {
        0
    }

    /// Returns the number of mirror pods that are bound to a node.
    fn mirror_pod_count(&self, _node: &str) -> usize {
        0
    }
}

/// Result of an index lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Revision of the index.
    pub revision: Revision,
    /// Keys, in any order.
    pub keys: Vec<ObjectKey>,
}

impl Registry {
    /// Sets the index for lists. Only the first call has an effect.
    pub fn find_by(&self, finder: Arc<dyn Finder>) {
        // A second index would have the same content.
        let _ = self.finder.set(finder);
    }

    /// Returns some ready addresses in a service's EndpointSlices, each with the number of the named port.
    pub fn addresses_in_slices(&self, service: &ObjectKey, port: &str) -> Vec<(EndpointAddress, i32)> {
        let (finder, seed) = (self.finder.get(), self.environment.seed());
        finder.map_or_else(Vec::new, |finder| finder.addresses_in_slices(service, port, seed))
    }

    /// Returns the selected objects of a range, and perhaps a few others, as a range read would. `None` if the range
    /// must be read.
    pub(super) async fn find_selected(
        &self,
        ops: &'static dyn KindOps,
        namespace: &str,
        selection: &Selection,
        from: ReadFrom,
        limit: usize,
    ) -> Result<Option<RangeResponse>, ApiError> {
        let Some(finder) = self.finder.get() else {
            return Ok(None);
        };
        let most = match limit {
            0 => limits::FOUND_MAX_ITEMS,
            limit => limit.min(limits::FOUND_MAX_ITEMS),
        };
        let not_older = match from {
            ReadFrom::Latest => self.latest_revision(ops).await?,
            ReadFrom::NotOlderThan(revision) => revision,
            // Any revision is good enough, except that of an empty index.
            ReadFrom::Anything => 1,
            ReadFrom::Exactly(_) => return Ok(None),
        };
        let info = ops.stored().info();
        let Some(found) = finder.find(info, namespace, selection, not_older, most).await else {
            return Ok(None);
        };
        let mut keys: Vec<String> = found
            .keys
            .iter()
            .map(|key| trireme_kinds::storage_key(info, key))
            .collect();
        keys.sort_unstable();
        let mut kvs = Vec::new();
        let mut bytes = 0;
        for key in keys {
            if bytes > limits::FOUND_MAX_BYTES {
                return Ok(None);
            }
            let request = RangeRequest {
                revision: found.revision,
                ..RangeRequest::latest(KeyRange::key(key))
            };
            match self.bounded_range(request, Consistency::Serializable).await {
                Ok(answer) => {
                    bytes += answer.kvs.iter().map(KeyValue::bytes).sum::<usize>();
                    kvs.extend(answer.kvs);
                }
                // The revision was compacted meanwhile, so read the range at its current revision.
                Err(KvError::Compacted { .. }) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(RangeResponse {
            kvs,
            revision: found.revision,
            ..RangeResponse::default()
        }))
    }
}
