//! Rules about a pod's neighbours: topology spread, affinity and anti-affinity between pods.
//!
//! They depend on where other pods run, so they are kept for one pass only, for each group of pods with the same labels and
//! rules. All nodes are numbered by topology domain, so judging them for a pod takes a few additions each.

mod affinity;
mod buckets;
mod peers;
mod spread;
mod terms;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use prost::Message;
use trireme_apimachinery::deadline::Deadline;
use trireme_kinds::{
    facts::{
        pods,
        scheduling::{depends_on_other_pods, has_affinity_terms, pod_affinity},
    },
    kind::metadata_of,
};
use trireme_proto::api::{core::v1::Pod, meta::v1::LabelSelector};
use trireme_world::World;

use self::{
    affinity::Affinity,
    buckets::Buckets,
    peers::{Peers, Services, spread_owner},
    spread::Spread,
    terms::RunningTerms,
};
use super::{
    nodes::Nodes,
    profile::Profile,
    reasons::FilterReason,
    scores::BEST,
    shape::{UNFIT, node_rules},
};

static NO_SELECTOR: LazyLock<LabelSelector> = LazyLock::new(LabelSelector::default);

/// Rules of all groups during a pass.
#[derive(Debug)]
pub(super) struct Neighbours<'w> {
    world: &'w World,
    services: Services<'w>,
    running: RunningTerms<'w>,
    groups: Vec<Group<'w>>,
    numbers: BTreeMap<GroupKey<'w>, usize>,
    /// Pods that were assigned in this pass, with their places and 1; or -1 if that was taken back.
    assigned: Vec<(&'w Pod, usize, i64)>,
    /// End of the present attempt. A group that is made after it is incomplete, and the pass ends.
    pub(super) deadline: Deadline,
}

/// Properties that the pods of a group share.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey<'w> {
    namespace: &'w str,
    /// Labels, if other pods or services can depend on them.
    labels: Option<&'w BTreeMap<String, String>>,
    /// Controller whose pods are spread by default.
    owner: Option<&'w str>,
    rules: Vec<u8>,
    /// Number of the profile.
    profile: usize,
}

/// Rules of similar pods.
#[derive(Debug)]
struct Group<'w> {
    profile: Arc<Profile>,
    spreads: Vec<Spread<'w>>,
    /// True if nodes that lack the label of a soft constraint get the lowest score. Default constraints do not need all.
    needs_all_labels: bool,
    affinity: Affinity<'w>,
    /// Nodes by their default score. Made when it is needed.
    buckets: Option<Buckets>,
    /// Number of assigned pods that are counted.
    seen: usize,
}

impl<'w> Neighbours<'w> {
    pub(super) fn new(world: &'w World, nodes: &mut Nodes) -> Self {
        Self {
            world,
            services: Services::new(world),
            running: RunningTerms::of(world, nodes),
            groups: Vec::new(),
            numbers: BTreeMap::new(),
            assigned: Vec::new(),
            deadline: Deadline::default(),
        }
    }

    /// Returns the number of the pod's group, with all assigned pods counted. Returns `None` if other pods do not matter
    /// to it.
    pub(super) fn group_of(&mut self, pod: &'w Pod, profile: &Arc<Profile>, nodes: &mut Nodes) -> Option<usize> {
        let meta = metadata_of(pod);
        let has_rules = depends_on_other_pods(pod);
        let is_spread_by_default =
            pods::spec(pod).topology_spread_constraints.is_empty() && profile.spreads_by_default();
        let owner = spread_owner(meta).filter(|_| is_spread_by_default);
        let selected = if is_spread_by_default && owner.is_none() {
            self.services.labels_of(pod)
        } else {
            BTreeMap::new()
        };
        let has_terms_to_match = !self.running.all().is_empty();
        if !has_rules && !has_terms_to_match && owner.is_none() && selected.is_empty() {
            return None;
        }
        let key = GroupKey {
            namespace: &meta.namespace,
            labels: (has_rules || has_terms_to_match || !selected.is_empty()).then_some(&meta.labels),
            owner,
            rules: if has_rules { rules_of(pod) } else { Vec::new() },
            profile: profile.number,
        };
        let number = match self.numbers.get(&key) {
            Some(number) => *number,
            None => {
                self.numbers.insert(key, self.groups.len());
                let peers = match owner {
                    Some(uid) => Some(Peers::Controlled(uid)),
                    None => (!selected.is_empty()).then(|| Peers::Labelled {
                        namespace: &meta.namespace,
                        labels: selected,
                        selector: &NO_SELECTOR,
                    }),
                };
                let group = Group::new(self.world, pod, profile, peers.as_ref(), nodes, self.deadline);
                self.groups.push(group);
                self.groups.len() - 1
            }
        };
        self.groups[number].catch_up(&self.assigned, &self.running, nodes);
        Some(number).filter(|number| !self.groups[*number].is_indifferent())
    }

    /// Records that a pod was assigned to a node.
    pub(super) fn assign(&mut self, pod: &'w Pod, place: usize, nodes: &mut Nodes) {
        self.change(pod, place, nodes, 1);
    }

    /// Takes back that a pod was assigned to a node in this pass.
    pub(super) fn release(&mut self, pod: &'w Pod, place: usize, nodes: &mut Nodes) {
        self.change(pod, place, nodes, -1);
    }

    fn change(&mut self, pod: &'w Pod, place: usize, nodes: &mut Nodes, amount: i64) {
        self.assigned.push((pod, place, amount));
        if has_affinity_terms(pod) {
            self.running.add(pod, place, nodes, amount);
        }
    }

    /// Puts a running pod back on its node for one group, or takes it away if `amount` is -1.
    pub(super) fn shift(&mut self, group: usize, pod: &'w Pod, place: usize, nodes: &mut Nodes, amount: i64) {
        let group = &mut self.groups[group];
        for spread in &mut group.spreads {
            spread.note(metadata_of(pod), place, nodes, amount);
            spread.set_limit();
        }
        group.affinity.note(pod, place, nodes, amount);
        group.buckets = None;
        if has_affinity_terms(pod) {
            self.running.add(pod, place, nodes, amount);
        }
    }

    /// True if a group's rules can exclude a node.
    pub(super) fn is_hard(&self, group: usize) -> bool {
        self.groups[group].is_hard()
    }

    /// Returns the reason why a group's rules exclude a node, if they do.
    pub(super) fn check(&self, group: usize, place: usize, nodes: &Nodes) -> Option<FilterReason> {
        let group = &self.groups[group];
        let mut hard = group.spreads.iter().filter(|spread| spread.is_hard());
        hard.find_map(|spread| spread.check(place, nodes))
            .or_else(|| group.affinity.check(place, nodes, &self.running))
    }

    /// Returns the best node for a pod of a group, or `None` if its rules exclude all. `totals` has the scores of the nodes
    /// for the pod's shape. Among equals it prefers `next` and those after it.
    pub(super) fn choose(&mut self, group: usize, totals: &[i32], next: usize, nodes: &Nodes) -> Option<usize> {
        if self.groups[group].is_spread_by_default_alone() {
            return self.groups[group].choose(totals, next, nodes);
        }
        self.compare_all(group, totals, next, nodes)
    }

    fn compare_all(&self, group: usize, totals: &[i32], next: usize, nodes: &Nodes) -> Option<usize> {
        let scores = self.scores(group, totals, nodes);
        let highest = scores.iter().map(|(_, total)| *total).max()?;
        let mut equal = scores.iter().filter(|(_, total)| *total == highest);
        let first = equal.clone().next();
        let chosen = equal.find(|(place, _)| *place >= next).or(first);
        chosen.map(|(place, _)| *place)
    }

    /// Returns the nodes that a group may use, with their scores.
    fn scores(&self, group: usize, totals: &[i32], nodes: &Nodes) -> Vec<(usize, i32)> {
        let is_hard = self.groups[group].is_hard();
        let fit = totals.iter().enumerate().filter(|(_, total)| **total != UNFIT);
        let allowed = fit.filter(|(place, _)| !is_hard || self.check(group, *place, nodes).is_none());
        let mut scores: Vec<(usize, i32)> = allowed.map(|(place, total)| (place, *total)).collect();
        let Group {
            profile,
            spreads,
            needs_all_labels,
            ..
        } = &self.groups[group];
        let weight = profile.weights.topology_spread;
        if weight > 0 && spreads.iter().any(|spread| !spread.is_hard()) {
            let places: Vec<usize> = scores.iter().map(|(place, _)| *place).collect();
            let spread = spread::scores(spreads, *needs_all_labels, &places, scores.len(), nodes);
            for ((_, total), score) in scores.iter_mut().zip(spread) {
                *total += weight * score;
            }
        }
        self.add_affinity(group, &mut scores, nodes);
        scores
    }

    /// Adds the score for preferred affinity, scaled between the worst and the best node.
    fn add_affinity(&self, group: usize, scores: &mut [(usize, i32)], nodes: &Nodes) {
        let Group { affinity, profile, .. } = &self.groups[group];
        let weight = profile.weights.inter_pod_affinity;
        if weight == 0 || affinity.is_indifferent() {
            return;
        }
        let preference = |(place, _): &(usize, i32)| affinity.preference(*place, nodes, &self.running);
        let preferences: Vec<i64> = scores.iter().map(preference).collect();
        let lowest = preferences.iter().copied().min().unwrap_or(0);
        let range = preferences.iter().copied().max().unwrap_or(0) - lowest;
        if range == 0 {
            return;
        }
        for ((_, total), preference) in scores.iter_mut().zip(preferences) {
            let scaled = i64::from(BEST) * (preference - lowest) / range;
            *total += weight * i32::try_from(scaled).unwrap_or(BEST);
        }
    }
}

impl<'w> Group<'w> {
    fn new(
        world: &'w World,
        pod: &'w Pod,
        profile: &Arc<Profile>,
        peers: Option<&Peers<'w>>,
        nodes: &mut Nodes,
        deadline: Deadline,
    ) -> Self {
        Self {
            profile: Arc::clone(profile),
            spreads: match (peers, &profile.spread) {
                (Some(peers), Some(constraints)) => Spread::of_profile(world, pod, constraints, peers, nodes),
                (Some(peers), None) => Spread::default_of(world, peers, nodes),
                (None, _) => Spread::of(world, pod, nodes),
            },
            needs_all_labels: peers.is_none() || profile.spread.is_some(),
            affinity: Affinity::of(world, pod, nodes, deadline),
            buckets: None,
            seen: 0,
        }
    }

    fn catch_up(&mut self, assigned: &[(&'w Pod, usize, i64)], running: &RunningTerms<'w>, nodes: &Nodes) {
        for (pod, place, amount) in &assigned[self.seen..] {
            for spread in &mut self.spreads {
                spread.note(metadata_of(*pod), *place, nodes, *amount);
            }
            self.affinity.note(pod, *place, nodes, *amount);
            if let Some(buckets) = &mut self.buckets {
                buckets.update(*place, &self.spreads, nodes);
            }
        }
        if self.seen < assigned.len() {
            self.spreads.iter_mut().for_each(Spread::set_limit);
        }
        self.seen = assigned.len();
        self.affinity.compare(running);
    }

    /// True if the rules can exclude a node.
    fn is_hard(&self) -> bool {
        self.affinity.is_hard() || self.spreads.iter().any(Spread::is_hard)
    }

    /// True if the rules make no difference between nodes.
    fn is_indifferent(&self) -> bool {
        !self.is_hard() && self.affinity.is_indifferent() && self.spreads.iter().all(Spread::is_indifferent)
    }

    /// True if the default constraints are the only rules.
    fn is_spread_by_default_alone(&self) -> bool {
        !self.needs_all_labels && !self.is_hard() && self.affinity.is_indifferent()
    }

    /// Returns the best node by the default constraints.
    fn choose(&mut self, totals: &[i32], next: usize, nodes: &Nodes) -> Option<usize> {
        let buckets = self.buckets.get_or_insert_with(|| Buckets::new(&self.spreads, nodes));
        let weight = self.profile.weights.topology_spread;
        buckets.best(&self.spreads, weight, totals, next, nodes)
    }
}

/// Encodes the rules of a pod about its neighbours, with all that decides which nodes they count.
fn rules_of(pod: &Pod) -> Vec<u8> {
    let spec = pods::spec(pod);
    let mut rules = Vec::new();
    for constraint in &spec.topology_spread_constraints {
        rules.extend(constraint.encode_length_delimited_to_vec());
    }
    if !rules.is_empty() {
        rules.extend(node_rules(spec));
    }
    rules.push(b';');
    let (near, away) = pod_affinity(pod);
    rules.extend(near.map(Message::encode_length_delimited_to_vec).unwrap_or_default());
    rules.push(b';');
    rules.extend(away.map(Message::encode_length_delimited_to_vec).unwrap_or_default());
    rules
}

#[cfg(test)]
mod tests {
    use trireme_apimachinery::hash::mix;
    use trireme_kinds::testing::{mk_node, mk_owner, mk_pod, mk_replica_set};
    use trireme_world::Mutation;

    use super::*;

    const NODES: usize = 12;

    /// A cluster in zones, with pods of one ReplicaSet. The first has no node.
    fn cluster(seed: u64) -> World {
        let mut world = World::new();
        let random = |index: usize, choices: u64| mix(seed * 1_000 + index as u64) % choices;
        for index in 0..NODES {
            let mut node = mk_node(&format!("node-{index:02}"));
            let labels = &mut node.metadata.as_mut().unwrap().labels;
            match random(index, 4) {
                0 => {}
                zone => drop(labels.insert("topology.kubernetes.io/zone".into(), zone.to_string())),
            }
            world.apply(Mutation::Put(Arc::new(node)), 1);
        }
        for index in 0..10 {
            let mut pod = mk_pod("default", &format!("web-{index}"));
            let owner = mk_owner(&mk_replica_set("default", "web", 10));
            pod.metadata.as_mut().unwrap().owner_references.push(owner);
            if index > 0 {
                pod.spec.as_mut().unwrap().node_name = format!("node-{:02}", random(100 + index, 6));
            }
            world.apply(Mutation::Put(Arc::new(pod)), 1);
        }
        world
    }

    #[test]
    fn buckets_lead_to_the_same_node_as_a_comparison_of_all() {
        for seed in 0..200 {
            let world = cluster(seed);
            let mut nodes = Nodes::default();
            nodes.refresh(&world);
            let mut neighbours = Neighbours::new(&world, &mut nodes);
            let pod = world.pending_pods().next().unwrap();
            let profile = Arc::new(Profile::standard().clone());
            for round in 0..5 {
                let group = neighbours.group_of(pod, &profile, &mut nodes).unwrap();
                let total = |place: usize| match mix(seed + 100 * round + place as u64) % 5 {
                    0 => UNFIT,
                    total => 100 * i32::try_from(total).unwrap(),
                };
                let totals: Vec<i32> = (0..NODES).map(total).collect();
                let next = usize::try_from(mix(seed) % NODES as u64).unwrap();
                let chosen = neighbours.choose(group, &totals, next, &nodes);
                assert_eq!(
                    chosen,
                    neighbours.compare_all(group, &totals, next, &nodes),
                    "seed {seed}"
                );
                neighbours.assign(pod, chosen.unwrap(), &mut nodes);
            }
        }
    }
}
