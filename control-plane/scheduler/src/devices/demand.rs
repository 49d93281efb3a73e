//! A claim, with the devices that suit it.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use prost::Message;
use trireme_apimachinery::{
    deadline::Deadline,
    expressions::devices::{DeviceSelector, DeviceValue, qualified},
};
use trireme_cel::Budget;
use trireme_kinds::{
    facts::{device_claims::ADMIN_ACCESS, owners, tolerations},
    kind::metadata_of,
    object::ObjectKey,
    validation::quantities::amount,
};
use trireme_proto::{
    api::{
        core::v1::Namespace,
        resource::v1::{
            CapacityRequirements, Device, DeviceAllocationConfiguration, DeviceClaim, DeviceClass, DeviceRequest,
            DeviceSelector as SelectorField, DeviceTaint, DeviceToleration, ExactDeviceRequest, ResourceClaim,
        },
    },
    quantity::Amount,
};
use trireme_world::World;

use super::{
    cache::DeviceCache,
    inventory::{Inventory, Offer},
};

static NO_DEVICES: LazyLock<DeviceClaim> = LazyLock::new(DeviceClaim::default);

/// A claim that has no devices yet.
#[derive(Debug)]
pub(crate) struct Demand<'w> {
    pub(crate) claim: ObjectKey,
    /// All devices.
    pub(super) inventory: Arc<Inventory>,
    pub(super) uid: String,
    /// Alternatives of each request.
    pub(super) requests: Vec<Vec<Wanted<'w>>>,
    /// Requests and constraints of the claim.
    pub(super) spec: &'w DeviceClaim,
}

/// One alternative of a request.
#[derive(Debug)]
pub(super) struct Wanted<'w> {
    /// Name of the request, with that of the alternative after a slash.
    pub(super) name: String,
    /// Number of devices. `None` for all that suit.
    pub(super) count: Option<usize>,
    pub(super) is_admin: bool,
    pub(super) tolerations: &'w [DeviceToleration],
    candidates: Candidates,
    /// Settings of the class for drivers.
    pub(super) config: Vec<DeviceAllocationConfiguration>,
    capacity: Option<&'w CapacityRequirements>,
}

/// Devices that suit a request.
#[derive(Debug, Clone)]
pub(super) struct Candidates {
    /// Places in the inventory, in order.
    places: Arc<[usize]>,
    /// True if what is left of each depends only on the claims of its node.
    are_local: bool,
}

/// The devices that suit a request, or the reason why none does.
pub(super) type Suitable = Result<Candidates, String>;

/// Fields that requests and their alternatives have in common.
struct Fields<'w> {
    name: String,
    class: &'w str,
    selectors: &'w [SelectorField],
    mode: &'w str,
    count: i64,
    is_admin: bool,
    tolerations: &'w [DeviceToleration],
    capacity: Option<&'w CapacityRequirements>,
}

impl<'w> Demand<'w> {
    /// Finds the devices that suit a claim.
    ///
    /// # Errors
    /// Returns the reason why the claim can have no devices on any node.
    pub(crate) fn of(
        world: &'w World,
        cache: &mut DeviceCache,
        claim: &'w ResourceClaim,
        deadline: Deadline,
    ) -> Result<Self, String> {
        let devices = claim.spec.as_ref().and_then(|spec| spec.devices.as_ref());
        let devices = devices.unwrap_or(&NO_DEVICES);
        let key = owners::key_of(claim);
        let may_administer = world
            .get::<Namespace>(&ObjectKey::new("", key.namespace.as_str()))
            .is_some_and(|namespace| {
                metadata_of(namespace)
                    .labels
                    .get(ADMIN_ACCESS)
                    .is_some_and(|value| value == "true")
            });
        let mut requests = Vec::new();
        for request in &devices.requests {
            let mut alternatives = Vec::new();
            for fields in alternatives_of(request) {
                if fields.is_admin && !may_administer {
                    return Err(format!(
                        "resourceclaim {key}: admin access needs the label {ADMIN_ACCESS}=true of the namespace"
                    ));
                }
                let wanted = fields.find(world, cache, deadline);
                alternatives.push(wanted.map_err(|problem| format!("resourceclaim {key}: {problem}"))?);
            }
            requests.push(alternatives);
        }
        Ok(Self {
            claim: key,
            inventory: Arc::clone(cache.inventory(world)),
            uid: owners::uid_of(claim).to_owned(),
            requests,
            spec: devices,
        })
    }

    /// Returns the encoded claim if each node has devices of its own for it. Then equal claims suit the same nodes, and
    /// devices that one of them gets change only their node.
    pub(crate) fn local_key(&self) -> Option<Vec<u8>> {
        let mut all = self.requests.iter().flatten();
        all.all(|wanted| wanted.candidates.are_local)
            .then(|| self.spec.encode_length_delimited_to_vec())
    }
}

fn alternatives_of(request: &DeviceRequest) -> Vec<Fields<'_>> {
    if let Some(exactly) = &request.exactly {
        return vec![Fields {
            name: request.name.clone(),
            class: &exactly.device_class_name,
            selectors: &exactly.selectors,
            mode: &exactly.allocation_mode,
            count: exactly.count,
            is_admin: exactly.admin_access == Some(true),
            tolerations: &exactly.tolerations,
            capacity: exactly.capacity.as_ref(),
        }];
    }
    let alternatives = request.first_available.iter().map(|alternative| Fields {
        name: format!("{}/{}", request.name, alternative.name),
        class: &alternative.device_class_name,
        selectors: &alternative.selectors,
        mode: &alternative.allocation_mode,
        count: alternative.count,
        is_admin: false,
        tolerations: &alternative.tolerations,
        capacity: alternative.capacity.as_ref(),
    });
    alternatives.collect()
}

impl<'w> Fields<'w> {
    fn find(self, world: &'w World, cache: &mut DeviceCache, deadline: Deadline) -> Result<Wanted<'w>, String> {
        let class: &DeviceClass = world
            .get(&ObjectKey::new("", self.class))
            .ok_or_else(|| format!("request {}: device class {} does not exist", self.name, self.class))?;
        let of_class = class.spec.as_ref();
        let selectors = of_class.map_or(&[][..], |spec| &spec.selectors).iter();
        let criteria = ExactDeviceRequest {
            selectors: selectors.chain(self.selectors).cloned().collect(),
            tolerations: self.tolerations.to_vec(),
            capacity: self.capacity.cloned(),
            ..ExactDeviceRequest::default()
        };
        let candidates = cache.suitable(world, &criteria, deadline);
        Ok(Wanted {
            candidates: candidates.map_err(|problem| format!("request {}: {problem}", self.name))?,
            count: (self.mode != "All").then(|| usize::try_from(self.count.max(1)).unwrap_or(usize::MAX)),
            is_admin: self.is_admin,
            tolerations: self.tolerations,
            config: of_class
                .iter()
                .flat_map(|spec| &spec.config)
                .map(|config| DeviceAllocationConfiguration {
                    source: "FromClass".into(),
                    requests: vec![self.name.clone()],
                    device_configuration: config.device_configuration.clone(),
                })
                .collect(),
            capacity: self.capacity,
            name: self.name,
        })
    }
}

/// Finds the devices that meet the criteria of a request. Its number of devices has no effect.
pub(super) fn search(criteria: &ExactDeviceRequest, inventory: &Inventory, deadline: Deadline) -> Suitable {
    let expressions = criteria.selectors.iter().filter_map(|selector| selector.cel.as_ref());
    let selectors: Result<Vec<DeviceSelector>, String> = expressions
        .map(|cel| DeviceSelector::compile(&cel.expression))
        .collect();
    let selectors = selectors?;
    let (mut found, mut problem) = (Vec::new(), None);
    for (place, offer) in inventory.offers().enumerate() {
        if deadline.is_over() {
            return Err("the search for devices takes too long".to_owned());
        }
        let device = DeviceValue::new(&offer.slice.driver, offer.device);
        let mut budget = Budget::for_device();
        // An expression can lack a value for the devices of one driver and select those of another.
        let is_selected = selectors.iter().try_fold(true, |all, selector| {
            Ok::<bool, String>(all && selector.selects(&device, &mut budget)?)
        });
        match is_selected {
            Ok(true) if suits(criteria, offer) => found.push(place),
            Ok(_) => {}
            Err(error) => problem = Some(error),
        }
    }
    match problem.filter(|_| found.is_empty()) {
        Some(problem) => Err(problem),
        None => Ok(Candidates {
            are_local: found.iter().all(|place| inventory.is_local(*place)),
            places: found.into(),
        }),
    }
}

/// True if the device itself allows the request, regardless of other claims.
fn suits(criteria: &ExactDeviceRequest, offer: Offer<'_>) -> bool {
    let is_tolerated = |taint| tolerates(&criteria.tolerations, taint);
    // The scheduler does not wait for conditions of devices.
    offer.device.binding_conditions.is_empty()
        && offer.device.taints.iter().all(is_tolerated)
        && consumption(criteria.capacity.as_ref(), offer).is_some()
}

fn tolerates(tolerations: &[DeviceToleration], taint: &DeviceTaint) -> bool {
    let is_harmless = !matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
    let taint = tolerations::device_taint(taint);
    is_harmless || tolerations::any_tolerates(&tolerations::device_tolerations(tolerations), &taint)
}

/// Returns what a request takes of the device's capacities, or `None` if the device has too little.
fn consumption(requested: Option<&CapacityRequirements>, offer: Offer<'_>) -> Option<BTreeMap<String, Amount>> {
    let driver = offer.slice.driver.as_str();
    let asked = |name: &str| {
        let requests = requested.iter().flat_map(|capacity| &capacity.requests);
        let mut matching = requests.filter(|(asked, _)| qualified(driver, asked) == qualified(driver, name));
        matching.next().map(|(_, quantity)| amount(quantity))
    };
    let capacities = &offer.device.capacity;
    let known = capacities.keys().filter(|name| asked(name).is_some()).count();
    if known < requested.map_or(0, |capacity| capacity.requests.len()) {
        return None;
    }
    let taken = capacities.iter().map(|(name, capacity)| {
        let all = capacity.value.as_ref().map(amount).unwrap_or_default();
        let taken = share_of(offer.device, name, asked(name), all)?;
        (taken <= all).then(|| (name.clone(), taken))
    });
    taken.collect()
}

impl Wanted<'_> {
    /// True if the device at this place of the inventory suits.
    pub(super) fn has_candidate(&self, place: usize) -> bool {
        self.candidates.places.binary_search(&place).is_ok()
    }

    /// Returns what the request takes of the device's capacities, or `None` if the device has too little.
    pub(super) fn consumption(&self, offer: Offer<'_>) -> Option<BTreeMap<String, Amount>> {
        consumption(self.capacity, offer)
    }
}

/// Returns the amount that a share of a device has for a request, or `None` if it cannot have that much.
fn share_of(device: &Device, name: &str, asked: Option<Amount>, all: Amount) -> Option<Amount> {
    let policy = device
        .capacity
        .get(name)
        .and_then(|capacity| capacity.request_policy.as_ref());
    let Some(policy) = policy else {
        return Some(asked.unwrap_or(all));
    };
    let asked = asked.or_else(|| policy.default.as_ref().map(amount)).unwrap_or(all);
    if !policy.valid_values.is_empty() {
        let mut values = policy.valid_values.iter().map(amount);
        return values.find(|value| *value >= asked);
    }
    let Some(range) = &policy.valid_range else {
        return Some(asked);
    };
    let least = range.min.as_ref().map(amount).unwrap_or_default();
    let mut given = asked.max(least);
    if let Some(step) = range.step.as_ref().map(amount) {
        let size = step.value().max(1);
        let rest = (given - least).value() % size;
        if rest > 0 {
            given += Amount::from_units(size - rest, step.format());
        }
    }
    let most = range.max.as_ref().map(amount);
    most.is_none_or(|most| given <= most).then_some(given)
}
