//! Tracks the share of each offered device that claims use.

use std::collections::{BTreeMap, HashMap};

use trireme_kinds::{facts::device_claims, validation::quantities::amount};
use trireme_proto::{
    api::resource::v1::{AllocationResult, DeviceRequestAllocationResult, ResourceClaim},
    quantity::Amount,
};

use super::Change;

/// Devices that claims have, by their [id](device_id).
#[derive(Debug, Clone, Default)]
pub struct DeviceUsage(HashMap<String, InUse>);

/// Use of one device.
#[derive(Debug, Clone, Default)]
struct InUse {
    /// Number of times that claims have the device. Some can be shared.
    count: usize,
    /// Amounts that claims have of a shared device, by capacity.
    shares: BTreeMap<String, Amount>,
}

/// Returns the id of a device, which is unique in the cluster. Names of drivers and devices have no slashes.
pub fn device_id(driver: &str, pool: &str, device: &str) -> String {
    format!("{driver}/{pool}/{device}")
}

impl DeviceUsage {
    /// Applies the change of one object.
    pub(super) fn update(&mut self, change: &Change) {
        let Some((old, new)) = change.of::<ResourceClaim>() else {
            return;
        };
        let (old, new) = (allocation_of(old), allocation_of(new));
        if old != new {
            old.into_iter().for_each(|old| self.remove(old));
            new.into_iter().for_each(|new| self.add(new));
        }
    }

    /// Adds the devices of a claim.
    pub fn add(&mut self, allocation: &AllocationResult) {
        results_of(allocation).for_each(|result| self.add_device(result));
    }

    /// Removes the devices of a claim.
    pub fn remove(&mut self, allocation: &AllocationResult) {
        results_of(allocation).for_each(|result| self.remove_device(result));
    }

    /// Adds one device.
    pub fn add_device(&mut self, result: &DeviceRequestAllocationResult) {
        let used = self.0.entry(id_of(result)).or_default();
        used.count += 1;
        for (name, quantity) in &result.consumed_capacity {
            *used.shares.entry(name.clone()).or_default() += amount(quantity);
        }
    }

    /// Removes one device.
    pub fn remove_device(&mut self, result: &DeviceRequestAllocationResult) {
        let id = id_of(result);
        let Some(used) = self.0.get_mut(&id) else { return };
        if used.count <= 1 {
            self.0.remove(&id);
            return;
        }
        used.count -= 1;
        for (name, quantity) in &result.consumed_capacity {
            if let Some(share) = used.shares.get_mut(name) {
                *share -= amount(quantity);
            }
        }
    }

    /// True if a claim has the device.
    pub fn has(&self, device: &str) -> bool {
        self.0.contains_key(device)
    }

    /// Returns what claims use of a capacity of a shared device.
    pub fn share(&self, device: &str, capacity: &str) -> Amount {
        let shares = self.0.get(device).map(|used| &used.shares);
        shares
            .and_then(|shares| shares.get(capacity))
            .copied()
            .unwrap_or_default()
    }
}

fn allocation_of(claim: Option<&ResourceClaim>) -> Option<&AllocationResult> {
    device_claims::status(claim?).allocation.as_ref()
}

/// Returns the devices that a claim takes from others. Those for administration stay free.
fn results_of(allocation: &AllocationResult) -> impl Iterator<Item = &DeviceRequestAllocationResult> {
    let results = allocation.devices.iter().flat_map(|devices| &devices.results);
    results.filter(|result| result.admin_access != Some(true))
}

fn id_of(result: &DeviceRequestAllocationResult) -> String {
    device_id(&result.driver, &result.pool, &result.device)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use trireme_kinds::{kind::Kind, object::ObjectKey};
    use trireme_proto::json::decode_value;

    use super::*;
    use crate::{Mutation, World};

    /// A claim with a part of the network card `nic`.
    fn claim(name: &str, bandwidth: &str) -> Arc<ResourceClaim> {
        let device = json!({
            "driver": "d", "pool": "p", "device": "nic", "request": "r",
            "consumedCapacity": {"bandwidth": bandwidth},
        });
        let claim = json!({
            "metadata": {"name": name, "namespace": "default"},
            "status": {"allocation": {"devices": {"results": [device]}}},
        });
        Arc::new(decode_value(&claim).expect("a claim").value)
    }

    #[test]
    fn a_shared_device_is_in_use_until_its_last_claim_is_gone() {
        let mut world = World::new();
        let nic = device_id("d", "p", "nic");
        let used = |world: &World| {
            let usage = world.device_usage();
            usage.has(&nic).then(|| usage.share(&nic, "bandwidth").value())
        };
        assert_eq!(used(&world), None);
        for (name, bandwidth, expected) in [("a", "2", 2), ("b", "5", 7), ("a", "1", 6)] {
            world.apply(Mutation::Put(claim(name, bandwidth)), 1);
            assert_eq!(used(&world), Some(expected), "{name}");
        }
        for (name, expected) in [("a", Some(5)), ("b", None)] {
            let key = ObjectKey::new("default", name);
            let info = &ResourceClaim::INFO;
            world.apply(Mutation::Remove { info, key }, 2);
            assert_eq!(used(&world), expected, "{name}");
        }
    }
}
