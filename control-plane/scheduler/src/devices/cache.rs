//! The devices of the cluster, and those that suit recent requests. The scheduler keeps them from pass to pass.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;
use trireme_apimachinery::{
    deadline::Deadline,
    limits::{DEVICE_CRITERIA, DEVICE_CRITERIA_BYTES},
};
use trireme_proto::api::resource::v1::{ExactDeviceRequest, ResourceSlice};
use trireme_world::World;

use super::{
    demand::{Suitable, search},
    inventory::Inventory,
};

/// Devices with the results of searches among them.
#[derive(Debug, Default)]
pub(crate) struct DeviceCache {
    /// Number of the latest change of a slice that the inventory shows.
    shown: u64,
    inventory: Arc<Inventory>,
    /// Devices that suit requests, by their encoded criteria.
    suitable: BTreeMap<Vec<u8>, Suitable>,
}

impl DeviceCache {
    /// Returns all devices. Reads them again if a slice has changed.
    pub(crate) fn inventory(&mut self, world: &World) -> &Arc<Inventory> {
        let latest = world.change_count::<ResourceSlice>();
        if self.shown != latest {
            *self = Self {
                shown: latest,
                inventory: Arc::new(Inventory::of(world)),
                suitable: BTreeMap::new(),
            };
        }
        &self.inventory
    }

    /// Returns the devices that meet the criteria of a request. Most claims have the same, because they come from one template.
    pub(super) fn suitable(&mut self, world: &World, criteria: &ExactDeviceRequest, deadline: Deadline) -> Suitable {
        let inventory = Arc::clone(self.inventory(world));
        let key = criteria.encode_to_vec();
        if let Some(known) = self.suitable.get(&key) {
            return known.clone();
        }
        let kept_bytes: usize = self.suitable.keys().map(Vec::len).sum();
        if self.suitable.len() >= DEVICE_CRITERIA || kept_bytes >= DEVICE_CRITERIA_BYTES {
            self.suitable.clear();
        }
        let found = search(criteria, &inventory, deadline);
        if !deadline.is_over() {
            self.suitable.insert(key, found.clone());
        }
        found
    }

    /// Returns the number of searches that are kept.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.suitable.len()
    }
}
