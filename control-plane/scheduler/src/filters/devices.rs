//! Excludes nodes without the devices that a pod claims, and chooses devices for its claims.
//!
//! As with volumes, the pass chooses a node and proposes steps: each claim gets devices there, and the pod becomes one of its users.
//! The pod is bound when the world shows this.

use std::collections::BTreeMap;

use trireme_apimachinery::{
    deadline::Deadline,
    limits::{CLAIM_USERS, SCHEDULING_RULES_BYTES},
};
use trireme_kinds::{
    facts::{device_claims, owners},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::Pod,
    resource::v1::{AllocationResult, ResourceClaim, ResourceClaimStatus},
};
use trireme_world::{DeviceUsage, World};

use super::Filter;
use crate::{
    claim_steps::ClaimStep,
    class::Class,
    devices::{Demand, DeviceCache, allocate},
    node_selector,
    node_state::NodeState,
    reasons::FilterReason,
};

/// Devices of the pod's claims.
pub(crate) struct DynamicResources;

/// Claims of a pod to devices.
#[derive(Debug)]
pub(crate) struct PodDevices<'w> {
    /// Reason why the pod cannot get any node.
    problem: Option<String>,
    /// Claims that have devices.
    allocated: Vec<&'w AllocationResult>,
    /// Claims that the pod may not use yet, with their present status.
    open: Vec<(ObjectKey, &'w ResourceClaimStatus)>,
    /// Claims without devices.
    demands: Vec<Demand<'w>>,
    /// True if another pod can use one of the claims.
    are_common: bool,
    /// Devices that claims have.
    in_use: &'w DeviceUsage,
}

impl<'w> PodDevices<'w> {
    /// Returns the claims of a pod.
    pub(crate) fn of(world: &'w World, pod: &Pod, cache: &mut DeviceCache, deadline: Deadline) -> Self {
        let mut devices = Self {
            problem: None,
            allocated: Vec::new(),
            open: Vec::new(),
            demands: Vec::new(),
            are_common: false,
            in_use: world.device_usage(),
        };
        for used in device_claims::claims_of(pod).take_while(|_| !deadline.is_over()) {
            if let Err(problem) = devices.add(world, pod, &used, cache, deadline) {
                devices.problem = Some(problem);
                break;
            }
        }
        devices
    }

    fn add(
        &mut self,
        world: &'w World,
        pod: &Pod,
        used: &device_claims::ClaimUse<'_>,
        cache: &mut DeviceCache,
        deadline: Deadline,
    ) -> Result<(), String> {
        let Some(name) = used.claim else {
            // A template can need no claim.
            let waiting = format!("pod claim {}: waiting for the claim to be created", used.name);
            return if used.is_settled { Ok(()) } else { Err(waiting) };
        };
        let pod_key = owners::key_of(pod);
        let key = ObjectKey::new(pod_key.namespace.as_str(), name);
        if self.open.iter().any(|(open, _)| *open == key) {
            // The pod has two names for the same claim.
            return Ok(());
        }
        let claim: &ResourceClaim = world
            .get(&key)
            .ok_or_else(|| format!("resourceclaim {name:?} not found"))?;
        if owners::is_terminating(claim) {
            return Err(format!("resourceclaim {name:?} is being deleted"));
        }
        if used.template.is_some() && !device_claims::is_made_for(claim, pod) {
            return Err(format!(
                "ResourceClaim {key} was not created for pod {pod_key} (pod is not owner)"
            ));
        }
        self.are_common |= used.template.is_none();
        let status = device_claims::status(claim);
        let is_reserved = device_claims::is_reserved_for(claim, pod);
        if !is_reserved && status.reserved_for.len() >= CLAIM_USERS {
            return Err(format!("resourceclaim {name:?} has too many users"));
        }
        match &status.allocation {
            Some(allocation) => self.allocated.push(allocation),
            None => self.demands.push(Demand::of(world, cache, claim, deadline)?),
        }
        if !is_reserved || status.allocation.is_none() {
            self.open.push((key, status));
        }
        Ok(())
    }

    /// True if the pod has no claims to devices.
    pub(crate) fn are_none(&self) -> bool {
        self.problem.is_none() && self.allocated.is_empty() && self.open.is_empty()
    }

    /// Returns what decides which nodes have devices for the pod, if that is the same for all pods with such claims.
    pub(crate) fn common_key(&self) -> Option<Vec<u8>> {
        if self.problem.is_some() || self.are_common || !self.allocated.is_empty() || self.demands.is_empty() {
            return None;
        }
        let keys: Option<Vec<Vec<u8>>> = self.demands.iter().map(Demand::local_key).collect();
        // The key outlasts the claims.
        keys.map(|keys| keys.concat())
            .filter(|key| key.len() <= SCHEDULING_RULES_BYTES)
    }

    /// True if the pod can be bound as soon as it has a node.
    pub(crate) fn are_allocated(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns the devices that each claim without devices gets on a node. `None` if one gets none. Those that get devices by
    /// another pod of this pass are left out.
    fn on(&self, node: &NodeState<'_>, deadline: Deadline) -> Option<BTreeMap<&ObjectKey, AllocationResult>> {
        let mut own = DeviceUsage::default();
        let mut found = BTreeMap::new();
        for demand in &self.demands {
            if let Some(given) = node.given_devices.of_claim(&demand.claim) {
                if !reaches(node, given) {
                    return None;
                }
                continue;
            }
            let others = [self.in_use, node.given_devices.usage(), &own];
            let allocation = allocate(demand, others, (node.name, node.labels), deadline)?;
            own.add(&allocation);
            found.insert(&demand.claim, allocation);
        }
        Some(found)
    }

    /// Returns the steps after which the pod can use its claims on the node, or `None` if it cannot.
    pub(crate) fn steps(&self, pod: &Pod, node: &NodeState<'_>) -> Option<Vec<ClaimStep>> {
        // The filter has made this search in time. No pod of a group may fail here.
        let mut allocations = self.on(node, Deadline::default())?;
        // Another pod of this pass changes the other claims. The next pass adds this pod to their users.
        let open = self
            .open
            .iter()
            .filter(|(key, _)| node.given_devices.of_claim(key).is_none());
        let steps = open.map(|(key, status)| {
            let mut status = (*status).clone();
            status.allocation = allocations.remove(key).or(status.allocation);
            let user = device_claims::reference_to(pod);
            if status.reserved_for.iter().all(|other| other.uid != user.uid) {
                status.reserved_for.push(user);
            }
            ClaimStep::Allocate {
                claim: key.clone(),
                status: Box::new(status),
            }
        });
        Some(steps.collect())
    }
}

/// True if the node can use the devices of a claim.
fn reaches(node: &NodeState<'_>, allocation: &AllocationResult) -> bool {
    let selector = allocation.node_selector.as_ref();
    selector.is_none_or(|selector| node_selector::matches(selector, node))
}

impl Filter for DynamicResources {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        let devices = &class.devices;
        if let Some(message) = &devices.problem {
            let message = message.clone();
            reasons.push(FilterReason::Claims { message });
            return;
        }
        if !devices.allocated.iter().all(|allocation| reaches(node, allocation)) {
            reasons.push(FilterReason::DevicesElsewhere);
        } else if !devices.demands.is_empty() && devices.on(node, class.deadline).is_none() {
            reasons.push(FilterReason::NoDevices);
        }
    }
}
