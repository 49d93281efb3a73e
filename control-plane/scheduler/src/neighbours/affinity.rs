//! Affinity and anti-affinity between the pods of one group and all others, counted by topology domain.
//!
//! A required affinity needs a matching pod in the node's domain, and a required anti-affinity needs that there is none.
//! The anti-affinity of running pods excludes new ones too. A domain is a value of the term's topology label.

use trireme_apimachinery::deadline::Deadline;
use trireme_kinds::{facts::pods, kind::metadata_of};
use trireme_proto::{
    api::core::v1::{Pod, PodAffinityTerm},
    selector::LabelSelector,
};
use trireme_world::World;

use super::terms::{Domains, Effect, RunningTerms, Terms, is_about, is_local};
use crate::{nodes::Nodes, reasons::FilterReason};

/// Affinity of a group during a pass.
#[derive(Debug)]
pub(super) struct Affinity<'w> {
    world: &'w World,
    pod: &'w Pod,
    terms: Terms<'w>,
    /// Topologies of the required terms.
    near: Vec<usize>,
    away: Vec<usize>,
    /// Topologies of the preferred terms.
    preferred: Vec<usize>,
    /// True if the pods match their own required terms.
    wants_itself: bool,
    /// Pods that match all required affinity terms, by the domain of each term.
    wanted: Domains,
    /// Number of pods that match all required affinity terms.
    wanted_count: i64,
    /// Pods that match a required anti-affinity term.
    avoided: Domains,
    /// Sums of the weights of preferred terms.
    liked: Domains,
    /// Terms of running pods that keep the group out, by their number.
    keeping_out: Vec<usize>,
    /// Terms of running pods that attract or repel the group, with their weights.
    attracting: Vec<(usize, i64)>,
    /// Number of terms of running pods that were compared with the group.
    compared: usize,
}

impl<'w> Affinity<'w> {
    /// Counts the existing pods for the group of `pod`.
    pub(super) fn of(world: &'w World, pod: &'w Pod, nodes: &mut Nodes, deadline: Deadline) -> Self {
        let terms = Terms::of(pod);
        let mut topology = |term: &PodAffinityTerm| nodes.topology(&term.topology_key);
        let mut affinity = Self {
            world,
            pod,
            near: terms.near.iter().map(&mut topology).collect(),
            away: terms.away.iter().map(&mut topology).collect(),
            preferred: terms.preferred.iter().map(|(_, term)| topology(term)).collect(),
            wants_itself: terms.near.iter().all(|term| is_about(world, pod, term, pod)),
            terms,
            wanted: Domains::default(),
            wanted_count: 0,
            avoided: Domains::default(),
            liked: Domains::default(),
            keeping_out: Vec::new(),
            attracting: Vec::new(),
            compared: 0,
        };
        affinity.count_running(nodes, deadline);
        affinity
    }

    /// Counts the running pods that match a term.
    fn count_running(&mut self, nodes: &Nodes, deadline: Deadline) {
        let (world, namespace) = (self.world, metadata_of(self.pod).namespace.as_str());
        // A pod must match all required terms, so those that match the first one include it.
        let near = self.terms.near.first().into_iter();
        let preferred = self.terms.preferred.iter().map(|(_, term)| *term);
        let terms: Vec<&'w PodAffinityTerm> = near.chain(self.terms.away).chain(preferred).collect();
        let mut found: Vec<&'w Pod> = Vec::new();
        for term in terms.into_iter().take_while(|_| !deadline.is_over()) {
            let namespace = if is_local(term) { namespace } else { "" };
            if let Some(selector) = &term.label_selector {
                let labels = LabelSelector::from_map(&selector.match_labels);
                found.extend(world.perhaps_selected::<Pod>(namespace, &labels));
            }
            // Several terms can find the same pod.
            found.sort_by_key(|pod| std::ptr::from_ref::<Pod>(pod).addr());
            found.dedup_by(|one, other| std::ptr::eq(*one, *other));
        }
        let running = found.into_iter().filter(|pod| !pods::is_finished(pod));
        for pod in running.take_while(|_| !deadline.is_over()) {
            if let Some(place) = nodes.place(&pods::spec(pod).node_name) {
                self.note(pod, place, nodes, 1);
            }
        }
    }

    /// Adds a pod to a node, or removes it if `amount` is -1.
    pub(super) fn note(&mut self, other: &Pod, place: usize, nodes: &Nodes, amount: i64) {
        let concerns = |term: &PodAffinityTerm| is_about(self.world, self.pod, term, other);
        let has_domain = self
            .near
            .iter()
            .any(|topology| nodes.domain(*topology, place).is_some());
        if has_domain && self.terms.near.iter().all(concerns) {
            self.wanted_count += amount;
            for topology in &self.near {
                self.wanted.add(*topology, place, nodes, amount);
            }
        }
        for (term, topology) in self.terms.away.iter().zip(&self.away) {
            if concerns(term) {
                self.avoided.add(*topology, place, nodes, amount);
            }
        }
        for ((weight, term), topology) in self.terms.preferred.iter().zip(&self.preferred) {
            if concerns(term) {
                self.liked.add(*topology, place, nodes, amount * weight);
            }
        }
    }

    /// Compares the terms of running pods that are new since the last call.
    pub(super) fn compare(&mut self, running: &RunningTerms<'w>) {
        for (number, running) in running.all().iter().enumerate().skip(self.compared) {
            if is_about(self.world, running.pod, running.term, self.pod) {
                match running.effect {
                    Effect::KeepsOut => self.keeping_out.push(number),
                    Effect::Attracts(weight) => self.attracting.push((number, weight)),
                }
            }
        }
        self.compared = running.all().len();
    }

    /// True if a node can be excluded.
    pub(super) fn is_hard(&self) -> bool {
        !self.near.is_empty() || !self.away.is_empty() || !self.keeping_out.is_empty()
    }

    /// True if no node is preferred to another.
    pub(super) fn is_indifferent(&self) -> bool {
        self.liked.is_zero() && self.attracting.is_empty()
    }

    /// Returns the reason that excludes a node, if there is one.
    pub(super) fn check(&self, place: usize, nodes: &Nodes, running: &RunningTerms<'w>) -> Option<FilterReason> {
        let keeps_out = |number: &usize| running.all()[*number].count_at(place, nodes) > 0;
        if !self.is_near_what_it_wants(place, nodes) {
            Some(FilterReason::PodAffinity)
        } else if self.avoided.all_at(place, nodes).any(|count| count > 0) {
            Some(FilterReason::PodAntiAffinity)
        } else if self.keeping_out.iter().any(keeps_out) {
            Some(FilterReason::ExistingPodAntiAffinity)
        } else {
            None
        }
    }

    /// True if the node's domains contain a match for every required affinity term. If no pod in the cluster matches
    /// and the pod matches its own terms, it may go anywhere, so that the first pod of a group can start.
    fn is_near_what_it_wants(&self, place: usize, nodes: &Nodes) -> bool {
        let mut is_in_all_topologies = true;
        let mut is_near = true;
        for topology in &self.near {
            let count = self.wanted.at(*topology, place, nodes);
            is_in_all_topologies &= count.is_some();
            is_near &= count.is_some_and(|count| count > 0);
        }
        is_near || (is_in_all_topologies && self.wants_itself && self.wanted_count == 0)
    }

    /// Returns the sum of preferences for the node, in both directions.
    pub(super) fn preference(&self, place: usize, nodes: &Nodes, running: &RunningTerms<'w>) -> i64 {
        let theirs = self.attracting.iter();
        let theirs = theirs.map(|(number, weight)| weight * running.all()[*number].count_at(place, nodes));
        self.liked.all_at(place, nodes).sum::<i64>() + theirs.sum::<i64>()
    }
}
