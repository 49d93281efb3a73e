//! The devices of the cluster, and the amounts that some of them share.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use trireme_kinds::{facts::node_selectors, kind::Kind, object::Object, validation::quantities::amount};
use trireme_proto::{
    api::{
        core::v1::NodeSelector,
        meta::v1::Quantity,
        resource::v1::{Device, ResourceSlice, ResourceSliceSpec},
    },
    quantity::Amount,
};
use trireme_world::{DeviceUsage, World, device_id};

static NO_SPEC: LazyLock<ResourceSliceSpec> = LazyLock::new(ResourceSliceSpec::default);

/// All devices whose pools are complete.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// Slices that list the devices.
    slices: Vec<Arc<dyn Object>>,
    entries: Vec<Entry>,
    /// Places of the devices that only one node reaches, by its name.
    local: BTreeMap<String, Vec<usize>>,
    /// Places of all other devices.
    others: Vec<usize>,
    counters: Vec<Counter>,
}

/// A device. Its index is its place.
#[derive(Debug)]
struct Entry {
    id: String,
    /// Index of its slice.
    slice: usize,
    /// Index in the slice.
    device: usize,
    /// Counters of which it takes something, with the amounts.
    takes: Vec<(usize, Amount)>,
}

/// An amount that devices of a pool share.
#[derive(Debug, Default)]
struct Counter {
    all: Amount,
    /// True if only one node reaches these devices.
    is_local: bool,
    /// Places of the devices that take something of it, with the amounts.
    takers: Vec<(usize, Amount)>,
}

/// A device, with the slice that lists it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offer<'a> {
    pub(super) id: &'a str,
    pub(super) slice: &'a ResourceSliceSpec,
    pub(super) device: &'a Device,
}

fn spec_of(slice: &Arc<dyn Object>) -> &ResourceSliceSpec {
    let slice = slice.downcast_ref::<ResourceSlice>();
    slice.and_then(|slice| slice.spec.as_ref()).unwrap_or(&NO_SPEC)
}

fn pool_of(slice: &ResourceSliceSpec) -> &str {
    slice.pool.as_ref().map_or("", |pool| &pool.name)
}

impl Inventory {
    /// Reads the devices of the cluster. Of a pool, only the slices of the newest generation count, and only if there are all.
    pub(super) fn of(world: &World) -> Self {
        let mut pools: BTreeMap<(&str, &str), Vec<&Arc<dyn Object>>> = BTreeMap::new();
        for slice in world.list_objects(&ResourceSlice::INFO, "") {
            let spec = spec_of(slice);
            pools.entry((&spec.driver, pool_of(spec))).or_default().push(slice);
        }
        let mut inventory = Self::default();
        for slices in pools.into_values() {
            inventory.add_pool(slices);
        }
        inventory
    }

    fn add_pool(&mut self, mut slices: Vec<&Arc<dyn Object>>) {
        let generation = |slice: &Arc<dyn Object>| spec_of(slice).pool.as_ref().map_or(0, |pool| pool.generation);
        let newest = slices.iter().map(|slice| generation(slice)).max();
        slices.retain(|slice| Some(generation(slice)) == newest);
        let pool = slices.first().and_then(|slice| spec_of(slice).pool.as_ref());
        if pool.is_none_or(|pool| usize::try_from(pool.resource_slice_count) != Ok(slices.len())) {
            return;
        }
        let first = self.counters.len();
        let mut numbers: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for set in slices.iter().flat_map(|slice| &spec_of(slice).shared_counters) {
            for (name, counter) in &set.counters {
                numbers.insert((&set.name, name), self.counters.len());
                self.counters.push(Counter {
                    all: amount_of(counter.value.as_ref()),
                    ..Counter::default()
                });
            }
        }
        for slice in &slices {
            self.slices.push(Arc::clone(slice));
            for device in 0..spec_of(slice).devices.len() {
                self.add_device(slice, device, &mut numbers);
            }
        }
        for number in first..self.counters.len() {
            let takers = self.counters[number].takers.iter();
            let mut nodes = takers.map(|(place, _)| self.offer(*place).only_node());
            let node = nodes.next().flatten();
            let is_local = node.is_some() && nodes.all(|other| other == node);
            self.counters[number].is_local = is_local;
        }
    }

    /// Adds a device of the last slice. `counters` are those of its pool, by set and name.
    fn add_device<'a>(
        &mut self,
        slice: &'a Arc<dyn Object>,
        index: usize,
        counters: &mut BTreeMap<(&'a str, &'a str), usize>,
    ) {
        let (spec, place) = (spec_of(slice), self.entries.len());
        let device = &spec.devices[index];
        let mut takes = Vec::new();
        for set in &device.consumes_counters {
            for (name, counter) in &set.counters {
                // A counter that the pool does not have is empty.
                let number = *counters.entry((&set.counter_set, name)).or_insert_with(|| {
                    self.counters.push(Counter::default());
                    self.counters.len() - 1
                });
                let amount = amount_of(counter.value.as_ref());
                self.counters[number].takers.push((place, amount));
                takes.push((number, amount));
            }
        }
        self.entries.push(Entry {
            id: device_id(&spec.driver, pool_of(spec), &device.name),
            slice: self.slices.len() - 1,
            device: index,
            takes,
        });
        match self.offer(place).only_node().map(ToOwned::to_owned) {
            Some(node) => self.local.entry(node).or_default().push(place),
            None => self.others.push(place),
        }
    }

    /// Returns the device at a place.
    pub(super) fn offer(&self, place: usize) -> Offer<'_> {
        let entry = &self.entries[place];
        let slice = spec_of(&self.slices[entry.slice]);
        Offer {
            id: &entry.id,
            slice,
            device: &slice.devices[entry.device],
        }
    }

    /// True if only one node reaches the device, and no device of another node changes what is left for it.
    pub(super) fn is_local(&self, place: usize) -> bool {
        let mut takes = self.entries[place].takes.iter();
        self.offer(place).only_node().is_some() && takes.all(|(counter, _)| self.counters[*counter].is_local)
    }

    /// Returns all devices by place.
    pub(super) fn offers(&self) -> impl Iterator<Item = Offer<'_>> {
        (0..self.entries.len()).map(|place| self.offer(place))
    }

    /// Returns the places of the devices that containers on the node can use, in order.
    pub(super) fn reached_from(&self, node: &str, labels: &BTreeMap<String, String>) -> Vec<usize> {
        let local = self.local.get(node).into_iter().flatten();
        let others = self.others.iter();
        let others = others.filter(|place| self.offer(**place).reaches(node, labels));
        let mut places: Vec<usize> = local.chain(others).copied().collect();
        places.sort_unstable();
        places
    }

    /// True if these usages together leave enough of the shared amounts for a device. All claims of a device together take them
    /// once.
    pub(super) fn has_counters(&self, usages: &[&DeviceUsage], place: usize) -> bool {
        let is_used = |place: usize| usages.iter().any(|usage| usage.has(&self.entries[place].id));
        self.entries[place].takes.iter().all(|(counter, amount)| {
            let Counter { all, takers, .. } = &self.counters[*counter];
            let used = takers.iter().filter(|(taker, _)| is_used(*taker));
            used.fold(*amount, |sum, (_, taken)| sum + *taken) <= *all
        })
    }
}

impl<'a> Offer<'a> {
    /// Returns the name of the device's pool.
    pub(super) fn pool(&self) -> &'a str {
        pool_of(self.slice)
    }

    /// True if containers on the node can use the device.
    fn reaches(&self, node: &str, labels: &BTreeMap<String, String>) -> bool {
        let (name, selector, is_everywhere) = self.nodes();
        is_everywhere
            || name == Some(node)
            || selector.is_some_and(|selector| node_selectors::matches(selector, node, labels))
    }

    /// Returns the name or the selector of the nodes that reach the device, and true if all nodes do.
    pub(super) fn nodes(&self) -> (Option<&'a str>, Option<&'a NodeSelector>, bool) {
        let (slice, device) = (self.slice, self.device);
        let (name, selector, is_everywhere) = if slice.per_device_node_selection == Some(true) {
            (&device.node_name, &device.node_selector, device.all_nodes)
        } else {
            (&slice.node_name, &slice.node_selector, slice.all_nodes)
        };
        (name.as_deref(), selector.as_ref(), is_everywhere == Some(true))
    }

    /// Returns the name of the node if only one reaches the device.
    fn only_node(&self) -> Option<&'a str> {
        let (name, selector, is_everywhere) = self.nodes();
        name.filter(|_| selector.is_none() && !is_everywhere)
    }

    /// True if several claims can share the device.
    pub(super) fn is_shared(&self) -> bool {
        self.device.allow_multiple_allocations == Some(true)
    }
}

fn amount_of(quantity: Option<&Quantity>) -> Amount {
    quantity.map(amount).unwrap_or_default()
}
