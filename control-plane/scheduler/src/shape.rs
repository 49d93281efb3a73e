//! Shapes: properties of a pod that decide which nodes suit it, apart from other pods. Most pods of a cluster have one of a
//! few shapes.
//!
//! A shape has a verdict and a score for each node. A binding changes one node, so only that node is judged again. Shapes
//! are kept from pass to pass, in a limited number.

use std::collections::BTreeMap;

use prost::Message;
use trireme_apimachinery::limits::{SHAPES, SHAPES_BYTES};
use trireme_kinds::{
    facts::{owners, pods},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::PodSpec,
    resource::v1::{DeviceClass, ResourceClaim, ResourceSlice},
};
use trireme_world::{PodRequest, World, controller::copy_bytes};

use super::{
    class::Class,
    filters,
    images::NeededImage,
    nodes::Nodes,
    profile::Profile,
    reasons::{FilterReason, Reasons},
    scores::{self, SCALED},
};

/// Score of a node that does not suit.
pub(crate) const UNFIT: i32 = i32::MIN;

/// Properties that pods of one shape share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ShapeKey {
    request: PodRequest,
    rules: Vec<u8>,
    /// Number of the profile.
    profile: usize,
    images: Vec<NeededImage>,
    /// Number of containers, if it has such images. They count in proportion to it.
    containers: usize,
    claims: ClaimKey,
}

/// Part of a pod's shape that comes from its claims.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ClaimKey {
    /// Nothing, because it has none.
    None,
    /// Devices of the nodes must be free for claims like these.
    Devices(Vec<u8>),
    /// The pod shares its shape with no other.
    Pod(ObjectKey),
}

/// The shapes that pods had lately.
#[derive(Debug, Default)]
pub(super) struct Shapes {
    shapes: Vec<Shape>,
    places: BTreeMap<ShapeKey, usize>,
    /// Number of nodes judged in this pass.
    judged: usize,
    /// Number of lookups, to find the shape that was not used for longest.
    lookups: u64,
    /// Size of the pods and claims that added shapes since there were none.
    added_bytes: usize,
}

/// Nodes as pods of one shape see them.
#[derive(Debug)]
pub(super) struct Shape {
    key: ShapeKey,
    /// Number that no other shape has.
    serial: u64,
    last_lookup: u64,
    /// Number of changes of devices and claims that are taken into account.
    devices_seen: u64,
    /// Layout of the nodes that the lists below have.
    layout: u64,
    /// Number of changes of nodes that are taken into account.
    seen: usize,
    /// Reasons that exclude nodes, each list once. The first is empty and means that the node suits.
    verdicts: Vec<Vec<FilterReason>>,
    numbers: BTreeMap<Vec<FilterReason>, usize>,
    /// Number of nodes with each verdict.
    counts: Vec<usize>,
    /// Verdict of each node.
    verdict: Vec<usize>,
    /// Values of the scaled scores, each combination once.
    tiers: Vec<Tier>,
    /// Tier of each node.
    tier: Vec<usize>,
    /// Sum of the other scores of each node.
    base: Vec<i32>,
    /// Sum of all scores of each node, or [`UNFIT`].
    totals: Vec<i32>,
}

/// Nodes with the same values of the scaled scores.
#[derive(Debug)]
struct Tier {
    values: [i64; SCALED.len()],
    /// Number of nodes that suit.
    fit: usize,
    /// Weighted sum of the scores, scaled to the best node that suits.
    score: i32,
}

impl ShapeKey {
    fn of(class: &Class<'_>) -> Self {
        let spec = pods::spec(class.pod);
        Self {
            request: class.request().clone(),
            rules: node_rules(spec),
            profile: class.profile().number,
            images: class.images().to_vec(),
            containers: if class.images().is_empty() {
                0
            } else {
                spec.init_containers.len() + spec.containers.len()
            },
            claims: ClaimKey::of(class),
        }
    }
}

impl ClaimKey {
    fn of(class: &Class<'_>) -> Self {
        if !class.has_claims() {
            return Self::None;
        }
        let devices = class.devices.common_key().filter(|_| class.volumes.are_none());
        devices.map_or_else(|| Self::Pod(owners::key_of(class.pod)), Self::Devices)
    }
}

/// Returns the number of changes so far that can affect which devices are free.
fn device_changes(world: &World) -> u64 {
    world.change_count::<ResourceClaim>() + world.change_count::<ResourceSlice>() + world.change_count::<DeviceClass>()
}

/// Encodes the rules of a pod about nodes.
pub(super) fn node_rules(spec: &PodSpec) -> Vec<u8> {
    let mut rules = Vec::new();
    for (key, value) in &spec.node_selector {
        // Neither labels nor their values contain these characters.
        rules.extend([key.as_bytes(), b"=", value.as_bytes(), b","].concat());
    }
    rules.push(b';');
    let affinity = spec.affinity.as_ref();
    if let Some(affinity) = affinity.and_then(|affinity| affinity.node_affinity.as_ref()) {
        rules.extend(affinity.encode_length_delimited_to_vec());
    }
    rules.push(b';');
    for toleration in &spec.tolerations {
        rules.extend(toleration.encode_length_delimited_to_vec());
    }
    rules
}

impl Shapes {
    /// Returns the pod's shape, with all nodes judged.
    pub(super) fn of(&mut self, class: &Class<'_>, nodes: &Nodes) -> &Shape {
        let key = ShapeKey::of(class);
        self.lookups += 1;
        let place = match self.places.get(&key) {
            Some(place) => *place,
            None => self.add(key, copy_bytes(class.pod)),
        };
        let shape = &mut self.shapes[place];
        let is_outdated = match &shape.key.claims {
            ClaimKey::None => false,
            // Devices that other pods get in this pass change only their nodes.
            ClaimKey::Devices(_) => {
                let latest = device_changes(class.world);
                std::mem::replace(&mut shape.devices_seen, latest) != latest
            }
            // Claims, volumes and devices may have changed.
            ClaimKey::Pod(_) => true,
        };
        if is_outdated {
            shape.layout = 0;
        }
        shape.last_lookup = self.lookups;
        self.judged += shape.catch_up(class, nodes);
        if class.deadline.is_over() {
            // The next pod of this shape judges all nodes again.
            shape.layout = 0;
        }
        shape
    }

    /// Returns the number of nodes judged since the pass began.
    pub(super) fn judged(&self) -> usize {
        self.judged
    }

    /// Counts other work of the pass as this number of judged nodes.
    pub(super) fn charge(&mut self, nodes: usize) {
        self.judged += nodes;
    }

    /// Starts a pass.
    pub(super) fn begin_pass(&mut self) {
        self.judged = 0;
    }

    /// Returns the number of shapes.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.shapes.len()
    }

    /// Adds a shape, in place of the one that was not used for longest if there are too many.
    fn add(&mut self, key: ShapeKey, pod_bytes: usize) -> usize {
        if self.added_bytes >= SHAPES_BYTES {
            self.shapes.clear();
            self.places.clear();
            self.added_bytes = 0;
        }
        self.added_bytes += pod_bytes;
        if let ClaimKey::Devices(claims) = &key.claims {
            self.added_bytes += claims.len();
        }
        let shape = Shape::new(key.clone(), self.lookups);
        let oldest = || {
            let shapes = self.shapes.iter().enumerate();
            shapes
                .min_by_key(|(_, shape)| shape.last_lookup)
                .map(|(place, _)| place)
        };
        let place = match oldest().filter(|_| self.shapes.len() >= SHAPES) {
            Some(place) => {
                let replaced = std::mem::replace(&mut self.shapes[place], shape);
                self.places.remove(&replaced.key);
                place
            }
            None => {
                self.shapes.push(shape);
                self.shapes.len() - 1
            }
        };
        self.places.insert(key, place);
        place
    }
}

impl Shape {
    fn new(key: ShapeKey, serial: u64) -> Self {
        Self {
            key,
            serial,
            last_lookup: 0,
            devices_seen: 0,
            layout: 0,
            seen: 0,
            verdicts: Vec::new(),
            numbers: BTreeMap::new(),
            counts: Vec::new(),
            verdict: Vec::new(),
            tiers: Vec::new(),
            tier: Vec::new(),
            base: Vec::new(),
            totals: Vec::new(),
        }
    }

    /// Returns the score of each node, or [`UNFIT`].
    pub(super) fn totals(&self) -> &[i32] {
        &self.totals
    }

    /// Returns a number that no other shape has.
    pub(super) fn serial(&self) -> u64 {
        self.serial
    }

    /// Returns the reasons that exclude a node; none if it suits.
    pub(super) fn reasons_at(&self, place: usize) -> &[FilterReason] {
        &self.verdicts[self.verdict[place]]
    }

    /// Returns the number of nodes that only lack room.
    pub(super) fn helpable_count(&self) -> usize {
        let verdicts = self.verdicts.iter().zip(&self.counts);
        let helpable =
            verdicts.filter(|(reasons, _)| !reasons.is_empty() && reasons.iter().all(FilterReason::is_resolvable));
        helpable.map(|(_, count)| *count).sum()
    }

    /// Returns the number of nodes that suit.
    pub(super) fn fit_count(&self) -> usize {
        self.counts.first().copied().unwrap_or(0)
    }

    /// Returns the number of nodes that each reason excludes.
    pub(super) fn reasons(&self) -> Reasons {
        let mut reasons = Reasons::default();
        for (verdict, count) in self.verdicts.iter().zip(&self.counts) {
            for reason in verdict {
                reasons.add(reason, *count);
            }
        }
        reasons
    }

    /// Judges the nodes that changed since the last call, and returns their number. `class` is a pod of this shape.
    fn catch_up(&mut self, class: &Class<'_>, nodes: &Nodes) -> usize {
        let changed = nodes
            .changed_since(self.seen)
            .filter(|changed| self.layout == nodes.layout() && changed.len() < nodes.len().max(1));
        self.seen = nodes.change_count();
        if changed.is_some_and(<[usize]>::is_empty) {
            return 0;
        }
        match changed {
            Some(changed) => changed.iter().for_each(|place| self.judge(class, nodes, *place)),
            None => {
                self.clear(nodes);
                (0..nodes.len()).for_each(|place| self.judge(class, nodes, place));
            }
        }
        self.scale(class.profile());
        changed.map_or(nodes.len(), <[usize]>::len)
    }

    fn clear(&mut self, nodes: &Nodes) {
        self.layout = nodes.layout();
        // No node has the last verdict; judging a node replaces it.
        self.verdicts = vec![Vec::new(), Vec::new()];
        self.numbers = BTreeMap::from([(Vec::new(), 0)]);
        self.counts = vec![0, nodes.len()];
        self.verdict = vec![1; nodes.len()];
        self.tiers.clear();
        self.tier = vec![0; nodes.len()];
        self.base = vec![0; nodes.len()];
        self.totals = vec![UNFIT; nodes.len()];
    }

    /// Filters and scores one node.
    fn judge(&mut self, class: &Class<'_>, nodes: &Nodes, place: usize) {
        let node = nodes.at(place);
        let before = self.verdict[place];
        if before == 0 {
            self.tiers[self.tier[place]].fit -= 1;
        }
        let verdict = self.number_of(filters::check(class, &node));
        self.counts[before] -= 1;
        self.counts[verdict] += 1;
        self.verdict[place] = verdict;
        if verdict != 0 {
            self.totals[place] = UNFIT;
            return;
        }
        let values = SCALED.map(|score| score.score(class, &node));
        let tier = self.tiers.iter().position(|tier| tier.values == values);
        let tier = tier.unwrap_or_else(|| {
            self.tiers.push(Tier {
                values,
                fit: 0,
                score: 0,
            });
            self.tiers.len() - 1
        });
        self.tiers[tier].fit += 1;
        self.tier[place] = tier;
        self.base[place] = scores::sum(class, &node);
        self.totals[place] = self.base[place] + self.tiers[tier].score;
    }

    fn number_of(&mut self, verdict: Vec<FilterReason>) -> usize {
        if verdict.is_empty() {
            return 0;
        }
        if let Some(number) = self.numbers.get(&verdict) {
            return *number;
        }
        self.verdicts.push(verdict.clone());
        self.counts.push(0);
        self.numbers.insert(verdict, self.verdicts.len() - 1);
        self.verdicts.len() - 1
    }

    /// Scales the scores of the tiers to the best node that suits.
    fn scale(&mut self, profile: &Profile) {
        let mut highest = [0; SCALED.len()];
        for tier in self.tiers.iter().filter(|tier| tier.fit > 0) {
            for (highest, value) in highest.iter_mut().zip(tier.values) {
                *highest = value.max(*highest);
            }
        }
        let mut has_changed = false;
        for tier in &mut self.tiers {
            let score = scores::scaled_sum(&tier.values, &highest, &profile.weights.scaled);
            has_changed |= tier.score != score;
            tier.score = score;
        }
        if has_changed {
            for (place, total) in self.totals.iter_mut().enumerate().filter(|(_, total)| **total != UNFIT) {
                *total = self.base[place] + self.tiers[self.tier[place]].score;
            }
        }
    }
}
