//! The nodes that the scheduler chooses from, in rows that are kept from pass to pass.
//!
//! A pass first reads the nodes that changed since the last one, so its cost does not depend on the size of the cluster.
//! Bindings change the rows at once. The next pass reads these nodes again, whether the bindings were written or not.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{Arc, LazyLock},
};

use trireme_apimachinery::limits::TOPOLOGIES;
use trireme_kinds::{
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::api::core::v1::{Node, NodeSpec, NodeStatus, Pod};
use trireme_world::{NodeUsage, PodRequest, Resources, World};

use super::{
    given_devices::GivenDevices,
    images::{Images, NeededImage, images_of},
    node_state::NodeState,
};

/// Changes of rows that are kept besides one for each row. Readers that are further behind judge all rows again.
const SPARE_CHANGES: usize = 10_000;
/// Domain of a node without the topology's label.
const NO_DOMAIN: usize = usize::MAX;

static NO_SPEC: LazyLock<NodeSpec> = LazyLock::new(NodeSpec::default);
static NO_STATUS: LazyLock<NodeStatus> = LazyLock::new(NodeStatus::default);

/// All nodes, sorted by name. A node's index is its place.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    rows: Vec<Row>,
    places: HashMap<Box<str>, usize>,
    images: Images,
    topologies: Vec<Topology>,
    /// Keys of the labels that any node has, or had since all were read.
    label_keys: HashSet<String>,
    /// Number of the latest change of a node in the world that the rows show.
    shown: u64,
    /// Places that differ from the world, because a pass assigned pods to them.
    assumed: Vec<usize>,
    /// Devices that the pass has given to claims.
    given_devices: GivenDevices,
    /// Number of times that nodes got other places.
    layout: u64,
    /// Places of changed rows, in order.
    changes: Vec<usize>,
    /// Number of earlier changes, which are no longer kept.
    dropped_changes: usize,
}

#[derive(Debug)]
struct Row {
    node: Arc<dyn Object>,
    allocatable: Resources,
    usage: NodeUsage,
}

/// The values of one node label, numbered. Nodes with the same value form a domain.
#[derive(Debug)]
struct Topology {
    key: String,
    /// Domain of each node.
    domains: Vec<usize>,
    numbers: BTreeMap<String, usize>,
}

impl Nodes {
    /// Reads what changed in the world.
    pub(super) fn refresh(&mut self, world: &World) {
        let changed: Option<Vec<&str>> = world.changed_nodes(self.shown).map(Iterator::collect);
        self.shown = world.latest_node_change();
        let assumed = std::mem::take(&mut self.assumed);
        self.given_devices = GivenDevices::default();
        let exists = |name: &str| world.get_object(&Node::INFO, &ObjectKey::new("", name)).is_some();
        let keeps_places = |name: &&str| exists(name) == self.places.contains_key(*name);
        match changed {
            Some(changed) if changed.iter().all(keeps_places) => {
                let places = changed.iter().filter_map(|name| self.place(name));
                for place in places.chain(assumed).collect::<BTreeSet<usize>>() {
                    self.read(world, place);
                }
            }
            _ => self.read_all(world),
        }
        if self.topologies.len() > TOPOLOGIES {
            self.topologies.clear();
        }
        let surplus = self.changes.len().saturating_sub(self.rows.len() + SPARE_CHANGES);
        self.changes.drain(..surplus);
        self.dropped_changes += surplus;
    }

    fn read_all(&mut self, world: &World) {
        let nodes = world.list_objects(&Node::INFO, "");
        self.rows = nodes.map(|node| Row::new(world, Arc::clone(node))).collect();
        let names = self.rows.iter().enumerate();
        self.places = names.map(|(place, row)| (row.name().into(), place)).collect();
        self.images.clear();
        self.label_keys.clear();
        for row in &self.rows {
            self.images.add(as_node(&*row.node));
            row.add_label_keys(&mut self.label_keys);
        }
        self.topologies.clear();
        self.dropped_changes += self.changes.len();
        self.changes.clear();
        self.layout += 1;
    }

    fn read(&mut self, world: &World, place: usize) {
        let row = &mut self.rows[place];
        let key = ObjectKey::new("", row.name());
        let Some(node) = world.get_object(&Node::INFO, &key) else {
            return;
        };
        if Arc::ptr_eq(node, &row.node) {
            row.usage = usage_of(world, row.name());
        } else {
            let before = std::mem::replace(row, Row::new(world, Arc::clone(node)));
            row.add_label_keys(&mut self.label_keys);
            let is_same = |key: &String| before.node.metadata().labels.get(key) == row.node.metadata().labels.get(key);
            self.topologies.retain(|topology| is_same(&topology.key));
            let (before, after) = (as_node(&*before.node), as_node(&*row.node));
            if images_of(before) != images_of(after) {
                self.images.remove(before);
                self.images.add(after);
            }
        }
        self.changes.push(place);
    }

    /// Returns the images of a pod that make a difference between nodes.
    pub(super) fn images_needed_by(&self, pod: &Pod) -> Vec<NeededImage> {
        self.images.needed_by(pod, self.rows.len())
    }

    /// Returns the number of nodes.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the place of a node.
    pub(super) fn place(&self, name: &str) -> Option<usize> {
        self.places.get(name).copied()
    }

    /// Returns the node at a place.
    pub(super) fn at(&self, place: usize) -> NodeState<'_> {
        self.rows[place].state(&self.given_devices)
    }

    /// Returns all nodes by place.
    pub(super) fn iter(&self) -> impl Iterator<Item = NodeState<'_>> {
        self.rows.iter().map(|row| row.state(&self.given_devices))
    }

    /// Assigns a pod to a node for the rest of the pass.
    pub(super) fn assume(&mut self, place: usize, request: &PodRequest) {
        self.rows[place].usage.add(request);
        self.assumed.push(place);
        self.changes.push(place);
    }

    /// Takes back that a pod was assigned to a node in this pass.
    pub(super) fn release(&mut self, place: usize, request: &PodRequest) {
        self.rows[place].usage.remove(request);
        self.assumed.push(place);
        self.changes.push(place);
    }

    /// Returns the devices that the pass has given to claims.
    pub(super) fn given_devices(&mut self) -> &mut GivenDevices {
        &mut self.given_devices
    }

    /// Returns a number that differs if nodes have other places.
    pub(super) fn layout(&self) -> u64 {
        self.layout
    }

    /// Returns the number of changes so far.
    pub(super) fn change_count(&self) -> usize {
        self.dropped_changes + self.changes.len()
    }

    /// Returns the places that changed after the first `count` changes, or `None` if they are no longer known.
    pub(super) fn changed_since(&self, count: usize) -> Option<&[usize]> {
        self.changes.get(count.checked_sub(self.dropped_changes)?..)
    }

    /// Returns the number of a label's topology, for [`domain`](Self::domain). It is valid for one pass.
    pub(super) fn topology(&mut self, key: &str) -> usize {
        // Pods can name any number of labels. Those that no node has share one topology.
        let key = if self.label_keys.contains(key) { key } else { "" };
        if let Some(known) = self.topologies.iter().position(|topology| topology.key == key) {
            return known;
        }
        let mut numbers = BTreeMap::new();
        let domains = self.rows.iter().map(|row| number(&mut numbers, key, row)).collect();
        self.topologies.push(Topology {
            key: key.to_owned(),
            domains,
            numbers,
        });
        self.topologies.len() - 1
    }

    /// Returns the number of domains of a topology.
    pub(super) fn domain_count(&self, topology: usize) -> usize {
        self.topologies[topology].numbers.len()
    }

    /// Returns the domain of a node, or `None` if it has no such label.
    pub(super) fn domain(&self, topology: usize, place: usize) -> Option<usize> {
        Some(self.topologies[topology].domains[place]).filter(|domain| *domain != NO_DOMAIN)
    }
}

impl Row {
    fn new(world: &World, node: Arc<dyn Object>) -> Self {
        let object = as_node(&*node);
        let allocatable = object.status.as_ref().map_or_else(Resources::default, |status| {
            Resources::from_list(if status.allocatable.is_empty() {
                &status.capacity
            } else {
                &status.allocatable
            })
        });
        let usage = usage_of(world, &metadata_of(object).name);
        Self {
            node,
            allocatable,
            usage,
        }
    }

    fn name(&self) -> &str {
        &self.node.metadata().name
    }

    fn add_label_keys(&self, keys: &mut HashSet<String>) {
        for key in self.node.metadata().labels.keys() {
            if !keys.contains(key) {
                keys.insert(key.clone());
            }
        }
    }

    fn state<'a>(&'a self, given_devices: &'a GivenDevices) -> NodeState<'a> {
        let node = as_node(&*self.node);
        let (spec, status) = (
            node.spec.as_ref().unwrap_or(&NO_SPEC),
            node.status.as_ref().unwrap_or(&NO_STATUS),
        );
        let meta = metadata_of(node);
        let ready = status.conditions.iter().find(|condition| condition.r#type == "Ready");
        NodeState {
            name: &meta.name,
            labels: &meta.labels,
            taints: &spec.taints,
            unschedulable: spec.unschedulable,
            ready: ready.map_or("", |condition| &condition.status),
            images: &status.images,
            allocatable: &self.allocatable,
            usage: &self.usage,
            absent: &[],
            given_devices,
        }
    }
}

fn as_node(object: &dyn Object) -> &Node {
    object.downcast_ref().expect("the world lists only nodes as nodes")
}

fn usage_of(world: &World, node: &str) -> NodeUsage {
    world.node_usage(node).cloned().unwrap_or_default()
}

/// Returns the domain of a node. A new value gets the next number.
fn number(numbers: &mut BTreeMap<String, usize>, key: &str, row: &Row) -> usize {
    let Some(value) = row.node.metadata().labels.get(key) else {
        return NO_DOMAIN;
    };
    if let Some(number) = numbers.get(value) {
        return *number;
    }
    let next = numbers.len();
    numbers.insert(value.clone(), next);
    next
}
