//! Chooses devices for a claim on one node.

use std::collections::BTreeMap;

use trireme_apimachinery::{
    deadline::Deadline,
    expressions::devices::qualified,
    limits::{DEVICE_TRIALS, DEVICES_PER_CLAIM},
};
use trireme_kinds::{facts::node_selectors::NAME_FIELD, validation::quantities::amount};
use trireme_proto::{
    api::{
        core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm},
        meta::v1::Quantity,
        resource::v1::{
            AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceAttribute, DeviceConstraint,
            DeviceRequestAllocationResult,
        },
    },
    quantity::Amount,
};
use trireme_world::DeviceUsage;

use super::{
    demand::{Demand, Wanted},
    inventory::{Inventory, Offer},
};

/// Name and labels of a node.
type Node<'a> = (&'a str, &'a BTreeMap<String, String>);

/// Search for the devices of one claim. Each request takes the first devices that leave enough for the next ones.
struct Search<'a, 'w> {
    inventory: &'a Inventory,
    demand: &'a Demand<'w>,
    node: Node<'a>,
    /// Places of the devices that the node reaches, in order.
    reached: Vec<usize>,
    /// Devices that other claims have.
    others: [&'a DeviceUsage; 3],
    chosen: Vec<Chosen<'a, 'w>>,
    /// The chosen devices, except those for administration.
    own: DeviceUsage,
    trials: usize,
    deadline: Deadline,
}

/// A device that was chosen for a request.
struct Chosen<'a, 'w> {
    wanted: &'a Wanted<'w>,
    offer: Offer<'a>,
    result: DeviceRequestAllocationResult,
}

/// Returns the devices that a claim gets on a node, or `None` if it cannot have them there. `others` have the devices of other
/// claims.
pub(crate) fn allocate(
    demand: &Demand<'_>,
    others: [&DeviceUsage; 3],
    node: Node<'_>,
    deadline: Deadline,
) -> Option<AllocationResult> {
    let mut search = Search {
        inventory: &demand.inventory,
        demand,
        node,
        reached: demand.inventory.reached_from(node.0, node.1),
        others,
        chosen: Vec::new(),
        own: DeviceUsage::default(),
        trials: 0,
        deadline,
    };
    search.meet(0).then(|| search.finish())
}

impl<'a, 'w> Search<'a, 'w> {
    /// Chooses devices for the requests from this one on. Without success, nothing remains chosen.
    fn meet(&mut self, request: usize) -> bool {
        let demand = self.demand;
        let Some(alternatives) = demand.requests.get(request) else {
            return true;
        };
        alternatives.iter().any(|wanted| match wanted.count {
            _ if self.deadline.is_over() => false,
            Some(count) => self.choose_some(request, wanted, count, 0),
            None => self.choose_all(request, wanted),
        })
    }

    /// Chooses this many devices among those that the node reaches, from an index on, and then those of the next requests.
    fn choose_some(&mut self, request: usize, wanted: &'a Wanted<'w>, count: usize, from: usize) -> bool {
        if count == 0 {
            return self.meet(request + 1);
        }
        for index in from..self.reached.len() {
            let place = self.reached[index];
            if !wanted.has_candidate(place) || !self.choose(wanted, place) {
                continue;
            }
            if self.choose_some(request, wanted, count - 1, index + 1) {
                return true;
            }
            self.truncate(self.chosen.len() - 1);
        }
        false
    }

    /// Chooses all candidates that the node reaches, and then those of the next requests.
    fn choose_all(&mut self, request: usize, wanted: &'a Wanted<'w>) -> bool {
        let reached = self.reached.iter().copied();
        let places: Vec<usize> = reached.filter(|place| wanted.has_candidate(*place)).collect();
        let before = self.chosen.len();
        let are_chosen = places.into_iter().all(|place| self.choose(wanted, place));
        if are_chosen && self.chosen.len() > before && self.meet(request + 1) {
            return true;
        }
        self.truncate(before);
        false
    }

    /// Chooses a device if it is free and keeps the claim's constraints.
    fn choose(&mut self, wanted: &'a Wanted<'w>, place: usize) -> bool {
        self.trials += 1;
        if self.trials > DEVICE_TRIALS || self.chosen.len() >= DEVICES_PER_CLAIM || self.deadline.is_over() {
            return false;
        }
        let offer = self.inventory.offer(place);
        let result = self.is_free(wanted, place, offer).then(|| self.result(wanted, offer));
        let Some(result) = result.flatten() else { return false };
        if !wanted.is_admin {
            self.own.add_device(&result);
        }
        self.chosen.push(Chosen { wanted, offer, result });
        let are_kept = self
            .demand
            .spec
            .constraints
            .iter()
            .all(|constraint| self.keeps(constraint));
        if !are_kept {
            self.truncate(self.chosen.len() - 1);
        }
        are_kept
    }

    /// Keeps only the first chosen devices.
    fn truncate(&mut self, count: usize) {
        for dropped in self.chosen.drain(count..).filter(|chosen| !chosen.wanted.is_admin) {
            self.own.remove_device(&dropped.result);
        }
    }

    /// Returns the devices in use, with the chosen ones.
    fn usages(&self) -> [&DeviceUsage; 4] {
        let [first, second, third] = self.others;
        [first, second, third, &self.own]
    }

    fn is_free(&self, wanted: &Wanted<'_>, place: usize, offer: Offer<'_>) -> bool {
        if wanted.is_admin {
            return self.chosen.iter().all(|chosen| chosen.offer.id != offer.id);
        }
        if self.usages().iter().any(|usage| usage.has(offer.id)) {
            // The first claim of a device takes its counters, so the next ones only need it to be shared.
            offer.is_shared()
        } else {
            self.inventory.has_counters(&self.usages(), place)
        }
    }

    /// Returns the entry for a device. `None` if a shared device has too little left.
    fn result(&self, wanted: &Wanted<'_>, offer: Offer<'_>) -> Option<DeviceRequestAllocationResult> {
        let mut result = DeviceRequestAllocationResult {
            request: wanted.name.clone(),
            driver: offer.slice.driver.clone(),
            pool: offer.pool().to_owned(),
            device: offer.device.name.clone(),
            admin_access: wanted.is_admin.then_some(true),
            tolerations: wanted.tolerations.to_vec(),
            ..DeviceRequestAllocationResult::default()
        };
        if !offer.is_shared() || wanted.is_admin {
            return Some(result);
        }
        for (name, taken) in wanted.consumption(offer)? {
            let capacity = offer.device.capacity.get(&name);
            let all = capacity.and_then(|capacity| capacity.value.as_ref());
            let shares = self.usages().map(|usage| usage.share(offer.id, &name));
            let used = shares.into_iter().fold(Amount::default(), |sum, share| sum + share);
            if used + taken > all.map(amount).unwrap_or_default() {
                return None;
            }
            let string = taken.to_string();
            result.consumed_capacity.insert(name, Quantity { string });
        }
        result.share_id = Some(self.share_id());
        Some(result)
    }

    /// Returns an id that no other share has: that of the claim, changed by the number of the device in it.
    fn share_id(&self) -> String {
        let (head, tail) = self.demand.uid.rsplit_once('-').unwrap_or(("", &self.demand.uid));
        let tail = u64::from_str_radix(tail, 16).unwrap_or(0) ^ (self.chosen.len() as u64 + 1);
        format!("{head}-{tail:012x}")
    }

    /// True if the chosen devices keep a constraint.
    fn keeps(&self, constraint: &DeviceConstraint) -> bool {
        let is_named = |chosen: &&Chosen<'_, '_>| {
            let name = chosen.wanted.name.as_str();
            let main = name.split('/').next().unwrap_or(name);
            constraint.requests.is_empty() || constraint.requests.iter().any(|named| named == name || named == main)
        };
        let named: Vec<Offer<'_>> = self.chosen.iter().filter(is_named).map(|chosen| chosen.offer).collect();
        let Some((last, others)) = named.split_last() else {
            return true;
        };
        if let Some(attribute) = &constraint.match_attribute {
            let value = attribute_of(*last, attribute);
            return value.is_some() && others.iter().all(|other| attribute_of(*other, attribute) == value);
        }
        if let Some(attribute) = &constraint.distinct_attribute {
            let value = attribute_of(*last, attribute);
            return value.is_some() && others.iter().all(|other| attribute_of(*other, attribute) != value);
        }
        true
    }

    fn finish(self) -> AllocationResult {
        let node_selector = self.node_selector();
        let names: Vec<&str> = self.chosen.iter().map(|chosen| chosen.wanted.name.as_str()).collect();
        let mut config = Vec::new();
        for (place, chosen) in self.chosen.iter().enumerate() {
            if !names[..place].contains(&chosen.wanted.name.as_str()) {
                config.extend(chosen.wanted.config.iter().cloned());
            }
        }
        let of_claim = self.demand.spec.config.iter();
        config.extend(of_claim.map(|config| DeviceAllocationConfiguration {
            source: "FromClaim".into(),
            requests: config.requests.clone(),
            device_configuration: config.device_configuration.clone(),
        }));
        AllocationResult {
            devices: Some(DeviceAllocationResult {
                results: self.chosen.into_iter().map(|chosen| chosen.result).collect(),
                config,
            }),
            node_selector,
            allocation_timestamp: None,
        }
    }

    /// Returns the nodes that reach all chosen devices, or `None` for every node.
    fn node_selector(&self) -> Option<NodeSelector> {
        let mut term = NodeSelectorTerm::default();
        for Chosen { offer, .. } in &self.chosen {
            let (name, selector, _) = offer.nodes();
            if name.is_some() || offer.device.binds_to_node == Some(true) {
                let requirement = NodeSelectorRequirement {
                    key: NAME_FIELD.into(),
                    operator: "In".into(),
                    values: vec![self.node.0.to_owned()],
                };
                return Some(NodeSelector {
                    node_selector_terms: vec![NodeSelectorTerm {
                        match_fields: vec![requirement],
                        ..NodeSelectorTerm::default()
                    }],
                });
            }
            // A slice has one term.
            for part in selector.into_iter().flat_map(|selector| &selector.node_selector_terms) {
                let added = part
                    .match_expressions
                    .iter()
                    .filter(|rule| !term.match_expressions.contains(rule));
                let added: Vec<NodeSelectorRequirement> = added.cloned().collect();
                term.match_expressions.extend(added);
                let added = part
                    .match_fields
                    .iter()
                    .filter(|rule| !term.match_fields.contains(rule));
                let added: Vec<NodeSelectorRequirement> = added.cloned().collect();
                term.match_fields.extend(added);
            }
        }
        (term != NodeSelectorTerm::default()).then(|| NodeSelector {
            node_selector_terms: vec![term],
        })
    }
}

/// Returns an attribute by its name with a domain.
fn attribute_of<'w>(offer: Offer<'w>, name: &str) -> Option<&'w DeviceAttribute> {
    let driver = offer.slice.driver.as_str();
    let attributes = &offer.device.attributes;
    let mut matching = attributes
        .iter()
        .filter(|(own, _)| qualified(driver, own) == qualified(driver, name));
    matching.next().map(|(_, attribute)| attribute)
}
