//! Spreads matching pods evenly over the values of a node label.
//!
//! `DoNotSchedule` constraints exclude nodes, and `ScheduleAnyway` constraints only affect the score. By default, as in
//! Kubernetes, only domains of nodes that match the pod's node selector and affinity count. `minDomains`,
//! `matchLabelKeys` and both node inclusion policies are supported.
//!
//! The pods of a service or of a controller that has no constraints are spread softly over hosts and zones.

use std::{cell::OnceCell, collections::BTreeMap};

use trireme_kinds::{
    facts::{pods, tolerations},
    kind::metadata_of,
};
use trireme_proto::api::{
    core::v1::{Pod, TopologySpreadConstraint},
    meta::v1::ObjectMeta,
};
use trireme_world::World;

use super::peers::Peers;
use crate::{filters::node_affinity::suits, node_state::NodeState, nodes::Nodes, reasons::FilterReason, scores::BEST};

/// Label with a node's name.
const HOST_LABEL: &str = "kubernetes.io/hostname";
/// Labels of the default constraints with their maximum skew. Values of Kubernetes.
const DEFAULT_CONSTRAINTS: [(&str, i32); 2] = [(HOST_LABEL, 3), ("topology.kubernetes.io/zone", 5)];

/// State of a constraint during a pass.
#[derive(Debug)]
pub(super) struct Spread<'w> {
    /// Pods that count; `None` if there can be none.
    peers: Option<Peers<'w>>,
    topology: usize,
    max_skew: i64,
    min_domains: usize,
    is_hard: bool,
    is_by_host: bool,
    /// 1 if a new pod counts itself, else 0.
    own: i64,
    /// Number of pods in each domain. The last domains are missing if they have none.
    counts: Vec<i64>,
    /// True for each domain with a node that counts; only of hard constraints.
    domains: Vec<bool>,
    /// True for each node that does not count; empty if all do.
    is_excluded: Vec<bool>,
    /// Highest number of pods in a domain that can take one more; only of hard constraints.
    limit: i64,
}

/// Result of comparing a node with a pod's node affinity and tolerations.
#[derive(Debug, Clone, Copy)]
struct Fit {
    suits: bool,
    is_repelled: bool,
}

impl<'w> Spread<'w> {
    /// Returns the constraints of a pod, with the existing pods counted.
    pub(super) fn of(world: &'w World, pod: &'w Pod, nodes: &mut Nodes) -> Vec<Self> {
        let constraints = &pods::spec(pod).topology_spread_constraints;
        let spreads = constraints.iter().map(|constraint| {
            let peers = peers_of(pod, constraint);
            let own = peers
                .as_ref()
                .is_some_and(|peers| peers.match_labels(&metadata_of(pod).labels));
            Self::new(peers, i64::from(own), constraint, nodes)
        });
        let spreads = spreads.collect();
        Self::counted(world, pod, constraints, spreads, nodes)
    }

    /// Returns constraints of a profile for a pod without its own.
    pub(super) fn of_profile(
        world: &'w World,
        pod: &Pod,
        constraints: &[TopologySpreadConstraint],
        peers: &Peers<'w>,
        nodes: &mut Nodes,
    ) -> Vec<Self> {
        let spreads = constraints
            .iter()
            .map(|constraint| Self::new(Some(peers.clone()), 1, constraint, nodes));
        let spreads = spreads.collect();
        Self::counted(world, pod, constraints, spreads, nodes)
    }

    /// Counts the existing pods on all nodes that take part.
    fn counted(
        world: &'w World,
        pod: &Pod,
        constraints: &[TopologySpreadConstraint],
        mut spreads: Vec<Self>,
        nodes: &Nodes,
    ) -> Vec<Self> {
        let hard = spreads.iter().filter(|spread| spread.is_hard);
        let topologies: Vec<usize> = hard.map(|spread| spread.topology).collect();
        let fits = OnceCell::new();
        for (spread, constraint) in spreads.iter_mut().zip(constraints) {
            spread.exclude_nodes(pod, constraint, &topologies, &fits, nodes);
            spread.count(world, nodes);
        }
        spreads
    }

    /// Returns the soft constraints of Kubernetes for pods without their own.
    pub(super) fn default_of(world: &'w World, peers: &Peers<'w>, nodes: &mut Nodes) -> Vec<Self> {
        let running = peers.running(world);
        let spread = |(key, max_skew): (&str, i32)| {
            let mut spread = Self {
                peers: Some(peers.clone()),
                topology: nodes.topology(key),
                max_skew: i64::from(max_skew),
                min_domains: 1,
                is_hard: false,
                is_by_host: key == HOST_LABEL,
                own: 1,
                counts: Vec::new(),
                domains: Vec::new(),
                is_excluded: Vec::new(),
                limit: 0,
            };
            spread.add_all(&running, nodes);
            spread
        };
        DEFAULT_CONSTRAINTS.map(spread).into()
    }

    /// `own` is 1 if a new pod counts itself.
    fn new(peers: Option<Peers<'w>>, own: i64, constraint: &TopologySpreadConstraint, nodes: &mut Nodes) -> Self {
        Self {
            peers,
            topology: nodes.topology(&constraint.topology_key),
            max_skew: i64::from(constraint.max_skew),
            min_domains: usize::try_from(constraint.min_domains.unwrap_or(1)).unwrap_or(1),
            is_hard: constraint.when_unsatisfiable != "ScheduleAnyway",
            is_by_host: constraint.topology_key == HOST_LABEL,
            own,
            counts: Vec::new(),
            domains: Vec::new(),
            is_excluded: Vec::new(),
            limit: 0,
        }
    }

    /// Excludes nodes by the constraint's policies, and those that lack the label of a hard constraint. `fits` is shared by
    /// all constraints of the pod.
    fn exclude_nodes(
        &mut self,
        pod: &Pod,
        constraint: &TopologySpreadConstraint,
        topologies: &[usize],
        fits: &OnceCell<Vec<Fit>>,
        nodes: &Nodes,
    ) {
        let spec = pods::spec(pod);
        let affinity = spec.affinity.as_ref();
        let is_choosy =
            !spec.node_selector.is_empty() || affinity.is_some_and(|affinity| affinity.node_affinity.is_some());
        let by_affinity = is_choosy && constraint.node_affinity_policy.as_deref() != Some("Ignore");
        let by_taints = constraint.node_taints_policy.as_deref() == Some("Honor");
        let fit_of = |node: NodeState<'_>| Fit {
            suits: suits(pod, &node),
            is_repelled: is_repelled(pod, &node),
        };
        let fit_at = |place: usize| fits.get_or_init(|| nodes.iter().map(fit_of).collect())[place];
        let is_excluded = |place: usize| {
            let lacks_label = self.is_hard
                && topologies
                    .iter()
                    .any(|topology| nodes.domain(*topology, place).is_none());
            lacks_label || (by_affinity && !fit_at(place).suits) || (by_taints && fit_at(place).is_repelled)
        };
        if by_affinity || by_taints || topologies.len() > 1 {
            self.is_excluded = (0..nodes.len()).map(is_excluded).collect();
        }
        if self.is_hard {
            for place in 0..nodes.len() {
                if let Some(domain) = nodes.domain(self.topology, place).filter(|_| self.counts_at(place)) {
                    if self.domains.len() <= domain {
                        self.domains.resize(domain + 1, false);
                    }
                    self.domains[domain] = true;
                }
            }
        }
    }

    fn count(&mut self, world: &'w World, nodes: &Nodes) {
        let running = self
            .peers
            .as_ref()
            .map(|peers| peers.running(world))
            .unwrap_or_default();
        self.add_all(&running, nodes);
        self.set_limit();
    }

    fn add_all(&mut self, running: &[&Pod], nodes: &Nodes) {
        for pod in running {
            if let Some(place) = nodes.place(&pods::spec(pod).node_name) {
                self.add(place, nodes, 1);
            }
        }
    }

    fn add(&mut self, place: usize, nodes: &Nodes, amount: i64) {
        if let Some(domain) = nodes.domain(self.topology, place).filter(|_| self.counts_at(place)) {
            if self.counts.len() <= domain {
                self.counts.resize(domain + 1, 0);
            }
            self.counts[domain] += amount;
        }
    }

    fn counts_at(&self, place: usize) -> bool {
        !self.is_excluded.get(place).copied().unwrap_or(false)
    }

    /// Adds a pod to a node, or removes it if `amount` is -1. Call [`set_limit`](Self::set_limit) afterwards.
    pub(super) fn note(&mut self, meta: &ObjectMeta, place: usize, nodes: &Nodes, amount: i64) {
        if self.peers.as_ref().is_some_and(|peers| peers.contain(meta)) {
            self.add(place, nodes, amount);
        }
    }

    /// Computes the limit of a hard constraint from the counts.
    pub(super) fn set_limit(&mut self) {
        if !self.is_hard {
            return;
        }
        let counted = self.domains.iter().enumerate().filter(|(_, counts)| **counts);
        let (mut number, mut least) = (0, i64::MAX);
        for (domain, _) in counted {
            number += 1;
            least = least.min(self.count_of(domain));
        }
        if number == 0 || number < self.min_domains {
            least = 0;
        }
        self.limit = self.max_skew + least - self.own;
    }

    fn count_of(&self, domain: usize) -> i64 {
        self.counts.get(domain).copied().unwrap_or(0)
    }

    /// True if the constraint excludes nodes.
    pub(super) fn is_hard(&self) -> bool {
        self.is_hard
    }

    /// True if the constraint prefers no node to another.
    pub(super) fn is_indifferent(&self) -> bool {
        !self.is_hard && self.counts.iter().all(|count| *count == 0)
    }

    /// Returns the reason why a hard constraint excludes the node, if it does.
    pub(super) fn check(&self, place: usize, nodes: &Nodes) -> Option<FilterReason> {
        match nodes.domain(self.topology, place) {
            None => Some(FilterReason::TopologyLabelMissing),
            Some(domain) if self.count_of(domain) > self.limit => Some(FilterReason::TopologySpread),
            Some(_) => None,
        }
    }

    /// Returns the number of pods in the node's domain, or `None` if the node has no such label.
    pub(super) fn count_at(&self, place: usize, nodes: &Nodes) -> Option<i64> {
        Some(self.count_of(nodes.domain(self.topology, place)?))
    }

    /// Returns the node's domain, if it has the label, and the number of domains.
    pub(super) fn domain_at(&self, place: usize, nodes: &Nodes) -> (Option<usize>, usize) {
        (nodes.domain(self.topology, place), nodes.domain_count(self.topology))
    }

    /// Returns the factor for the counts of a soft constraint. Topologies with more domains have lower counts and so a
    /// larger factor. `places` have a node of each domain, and `fit` is the number of nodes.
    fn factor(&self, places: &[usize], fit: usize, nodes: &Nodes) -> f64 {
        let size = if self.is_by_host {
            fit
        } else {
            // Nodes without the label form a domain, too.
            let mut is_there = vec![false; nodes.domain_count(self.topology) + 1];
            for place in places {
                is_there[nodes.domain(self.topology, *place).map_or(0, |domain| domain + 1)] = true;
            }
            is_there.into_iter().filter(|is_there| *is_there).count()
        };
        (size as f64 + 2.0).ln()
    }

    /// Returns the cost of a node by a soft constraint, or `None` if it has no such label.
    fn cost(&self, place: usize, nodes: &Nodes, factor: f64) -> Option<f64> {
        let count = self.count_at(place, nodes)?;
        Some(count as f64 * factor + (self.max_skew - 1) as f64)
    }
}

/// Returns the score of each place by the soft constraints: higher for domains with fewer pods. `fit` is the number of nodes
/// that suit; `places` can be fewer if they stand for others. If a node lacks a label and `needs_all_labels` is true, it gets
/// the lowest score and does not count.
pub(super) fn scores(
    spreads: &[Spread<'_>],
    needs_all_labels: bool,
    places: &[usize],
    fit: usize,
    nodes: &Nodes,
) -> Vec<i32> {
    let soft: Vec<&Spread<'_>> = spreads.iter().filter(|spread| !spread.is_hard).collect();
    let has_labels = |place: &usize| {
        soft.iter()
            .all(|spread| nodes.domain(spread.topology, *place).is_some())
    };
    let counted: Vec<usize> = if needs_all_labels {
        places.iter().copied().filter(has_labels).collect()
    } else {
        places.to_vec()
    };
    let fit = fit - (places.len() - counted.len());
    let factor = |spread| (spread, Spread::factor(spread, &counted, fit, nodes));
    let soft: Vec<(&Spread<'_>, f64)> = soft.iter().copied().map(factor).collect();
    let cost = |place: usize| -> Option<f64> {
        let mut sum = 0.0;
        for (spread, factor) in &soft {
            match spread.cost(place, nodes, *factor) {
                Some(cost) => sum += cost,
                None if needs_all_labels => return None,
                None => {}
            }
        }
        Some(sum.round())
    };
    let costs: Vec<Option<f64>> = places.iter().copied().map(cost).collect();
    let lowest = costs.iter().flatten().copied().fold(f64::INFINITY, f64::min);
    let highest = costs.iter().flatten().copied().fold(0.0, f64::max);
    let score = |cost: Option<f64>| match cost {
        None => 0,
        Some(_) if highest == 0.0 => BEST,
        Some(cost) => (f64::from(BEST) * (highest + lowest - cost) / highest) as i32,
    };
    costs.into_iter().map(score).collect()
}

/// Returns the pods that a pod's own constraint counts. A missing selector matches nothing.
fn peers_of<'w>(pod: &'w Pod, constraint: &'w TopologySpreadConstraint) -> Option<Peers<'w>> {
    let meta = metadata_of(pod);
    let keys = constraint.match_label_keys.iter();
    let labels: BTreeMap<String, String> = keys
        .filter_map(|key| Some((key.clone(), meta.labels.get(key)?.clone())))
        .collect();
    constraint.label_selector.as_ref().map(|selector| Peers::Labelled {
        namespace: &meta.namespace,
        labels,
        selector,
    })
}

fn is_repelled(pod: &Pod, node: &NodeState<'_>) -> bool {
    let mut hard = node
        .taints
        .iter()
        .filter(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute"));
    hard.any(|taint| !tolerations::any_tolerates(&pods::spec(pod).tolerations, taint))
}
