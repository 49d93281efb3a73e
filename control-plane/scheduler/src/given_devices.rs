//! Claims to devices that a pass changes. The world shows the result before the next pass.

use std::collections::BTreeMap;

use trireme_kinds::{facts::device_claims, object::ObjectKey};
use trireme_proto::api::resource::v1::{AllocationResult, ResourceClaim};
use trireme_world::{DeviceUsage, World};

use super::claim_steps::ClaimStep;

/// Devices that pods of this pass get by their claims.
#[derive(Debug, Default)]
pub struct GivenDevices {
    /// Devices that were free before.
    usage: DeviceUsage,
    /// Devices of each claim that changes, also of those that had them before.
    claims: BTreeMap<ObjectKey, AllocationResult>,
}

impl GivenDevices {
    /// Notes the steps of a pod.
    pub(super) fn add(&mut self, world: &World, steps: &[ClaimStep]) {
        for (claim, allocation) in allocations_of(steps) {
            if had_none(world, claim) {
                self.usage.add(allocation);
            }
            self.claims.insert(claim.clone(), allocation.clone());
        }
    }

    /// Takes the steps of a pod back.
    pub(super) fn remove(&mut self, world: &World, steps: &[ClaimStep]) {
        for (claim, allocation) in allocations_of(steps) {
            if had_none(world, claim) {
                self.usage.remove(allocation);
            }
            self.claims.remove(claim);
        }
    }

    /// Returns the devices that were free before this pass.
    pub(crate) fn usage(&self) -> &DeviceUsage {
        &self.usage
    }

    /// Returns the devices of a claim that this pass changes for another pod.
    pub(crate) fn of_claim(&self, claim: &ObjectKey) -> Option<&AllocationResult> {
        self.claims.get(claim)
    }
}

fn allocations_of(steps: &[ClaimStep]) -> impl Iterator<Item = (&ObjectKey, &AllocationResult)> {
    steps.iter().filter_map(|step| match step {
        ClaimStep::Allocate { claim, status } => Some((claim, status.allocation.as_ref()?)),
        ClaimStep::Reserve { .. } | ClaimStep::Select { .. } => None,
    })
}

fn had_none(world: &World, claim: &ObjectKey) -> bool {
    let claim = world.get::<ResourceClaim>(claim);
    claim.is_some_and(|claim| device_claims::status(claim).allocation.is_none())
}
