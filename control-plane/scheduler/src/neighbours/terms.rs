//! Affinity terms of the pods that run already. Replicas have the same terms, so each is kept once, with the number of its
//! pods in each topology domain.
//!
//! Every pass reads them, so each namespace has a limit. A term beyond it decides only where its own pod goes.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use trireme_apimachinery::limits::{
    FOREIGN_TERM_FACTOR, FREE_TERMS_BYTES, READ_TERMS_BYTES, RUNNING_TERMS_BYTES, TERM_MIN_BYTES,
};
use trireme_kinds::{
    facts::{pods, scheduling::pod_affinity, selectors},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{Namespace, Pod, PodAffinityTerm};
use trireme_world::World;

use crate::nodes::Nodes;

/// Score weight of a required affinity of an existing pod to the new one, as in Kubernetes.
const REQUIRED_AFFINITY_WEIGHT: i64 = 1;

/// Affinity terms of a pod.
#[derive(Debug, Default)]
pub(super) struct Terms<'w> {
    /// Required terms.
    pub(super) near: &'w [PodAffinityTerm],
    /// Required terms of anti-affinity.
    pub(super) away: &'w [PodAffinityTerm],
    /// Preferred terms with their weights; negative for anti-affinity.
    pub(super) preferred: Vec<(i64, &'w PodAffinityTerm)>,
}

/// Numbers by topology and domain.
#[derive(Debug, Default)]
pub(super) struct Domains(Vec<(usize, Vec<i64>)>);

/// The terms of all running pods.
#[derive(Debug)]
pub(super) struct RunningTerms<'w> {
    terms: Vec<RunningTerm<'w>>,
    numbers: BTreeMap<TermKey<'w>, usize>,
    /// Counted bytes of the distinct terms, by namespace.
    kept_bytes: BTreeMap<&'w str, usize>,
    /// Namespaces and names of the pods whose terms were not read.
    unread: BTreeSet<(&'w str, &'w str)>,
    /// The last added pod with its terms. The next one is often its replica.
    last: Option<(&'w Pod, Vec<usize>)>,
}

/// A term that some running pods have.
#[derive(Debug)]
pub(super) struct RunningTerm<'w> {
    /// One of the pods.
    pub(super) pod: &'w Pod,
    pub(super) term: &'w PodAffinityTerm,
    /// Effect on pods that match it.
    pub(super) effect: Effect,
    topology: usize,
    counts: Vec<i64>,
}

/// Effect of a running pod's term on pods that match it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// Keeps them out of its domain.
    KeepsOut,
    /// Attracts them by this weight; repels them if it is negative.
    Attracts(i64),
}

/// Properties by which equal terms are found.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TermKey<'w> {
    effect: Effect,
    namespace: &'w str,
    /// Own values of the labels that the term compares.
    values: Vec<Option<&'w str>>,
    term: Vec<u8>,
}

impl<'w> Terms<'w> {
    pub(super) fn of(pod: &'w Pod) -> Self {
        let (near, away) = pod_affinity(pod);
        let liked = near.map_or(&[][..], |near| {
            &near.preferred_during_scheduling_ignored_during_execution
        });
        let disliked = away.map_or(&[][..], |away| {
            &away.preferred_during_scheduling_ignored_during_execution
        });
        let mut preferred = Vec::with_capacity(liked.len() + disliked.len());
        for (sign, weighted) in [(1, liked), (-1, disliked)] {
            for weighted in weighted {
                if let Some(term) = &weighted.pod_affinity_term {
                    preferred.push((sign * i64::from(weighted.weight), term));
                }
            }
        }
        Self {
            near: near.map_or(&[], |near| &near.required_during_scheduling_ignored_during_execution),
            away: away.map_or(&[], |away| &away.required_during_scheduling_ignored_during_execution),
            preferred,
        }
    }

    /// Returns all terms with their effects on other pods.
    fn effects(self) -> impl Iterator<Item = (Effect, &'w PodAffinityTerm)> {
        let away = self.away.iter().map(|term| (Effect::KeepsOut, term));
        let near = self
            .near
            .iter()
            .map(|term| (Effect::Attracts(REQUIRED_AFFINITY_WEIGHT), term));
        let preferred = self
            .preferred
            .into_iter()
            .map(|(weight, term)| (Effect::Attracts(weight), term));
        away.chain(near).chain(preferred)
    }
}

impl Domains {
    /// Adds an amount to the node's domain. Does nothing if the node has no such label.
    pub(super) fn add(&mut self, topology: usize, place: usize, nodes: &Nodes, amount: i64) {
        let Some(domain) = nodes.domain(topology, place) else {
            return;
        };
        let known = self.0.iter().position(|(known, _)| *known == topology);
        let known = known.unwrap_or_else(|| {
            self.0.push((topology, Vec::new()));
            self.0.len() - 1
        });
        add(&mut self.0[known].1, domain, amount);
    }

    /// Returns the number of the node's domain in one topology, or `None` if the node has no such label.
    pub(super) fn at(&self, topology: usize, place: usize, nodes: &Nodes) -> Option<i64> {
        let domain = nodes.domain(topology, place)?;
        let counts = self.0.iter().find(|(known, _)| *known == topology);
        Some(counts.and_then(|(_, counts)| counts.get(domain).copied()).unwrap_or(0))
    }

    /// Returns the numbers of all domains of the node.
    pub(super) fn all_at<'a>(&'a self, place: usize, nodes: &'a Nodes) -> impl Iterator<Item = i64> + 'a {
        self.0.iter().filter_map(move |(topology, counts)| {
            let domain = nodes.domain(*topology, place)?;
            counts.get(domain).copied()
        })
    }

    /// True if every number is 0.
    pub(super) fn is_zero(&self) -> bool {
        self.0.iter().all(|(_, counts)| counts.iter().all(|count| *count == 0))
    }
}

impl<'w> RunningTerms<'w> {
    /// Collects the terms of all pods that run on a node.
    pub(super) fn of(world: &'w World, nodes: &mut Nodes) -> Self {
        let mut terms = Self {
            terms: Vec::new(),
            numbers: BTreeMap::new(),
            kept_bytes: BTreeMap::new(),
            unread: BTreeSet::new(),
            last: None,
        };
        let mut charges: BTreeMap<&str, usize> = BTreeMap::new();
        for pod in world.pods_with_affinity() {
            let meta = metadata_of(pod);
            let charge = charges.entry(meta.namespace.as_str()).or_default();
            if *charge > READ_TERMS_BYTES {
                terms.unread.insert((meta.namespace.as_str(), meta.name.as_str()));
            } else if let Some(place) = nodes.place(&pods::spec(pod).node_name) {
                let bytes: usize = Terms::of(pod).effects().map(|(_, term)| counted_bytes(term)).sum();
                *charge += bytes.saturating_sub(FREE_TERMS_BYTES);
                terms.add(pod, place, nodes, 1);
            }
        }
        terms
    }

    /// Adds the terms of a pod that runs on a node, or removes them if `amount` is -1.
    pub(super) fn add(&mut self, pod: &'w Pod, place: usize, nodes: &mut Nodes, amount: i64) {
        let meta = metadata_of(pod);
        if self.unread.contains(&(meta.namespace.as_str(), meta.name.as_str())) {
            return;
        }
        let numbers = match self.last.take() {
            Some((last, numbers)) if is_replica(last, pod) => numbers,
            _ => self.numbers_of(pod, nodes),
        };
        for number in &numbers {
            let term = &mut self.terms[*number];
            if let Some(domain) = nodes.domain(term.topology, place) {
                add(&mut term.counts, domain, amount);
            }
        }
        self.last = Some((pod, numbers));
    }

    /// Returns all terms. The list only grows.
    pub(super) fn all(&self) -> &[RunningTerm<'w>] {
        &self.terms
    }

    fn numbers_of(&mut self, pod: &'w Pod, nodes: &mut Nodes) -> Vec<usize> {
        let all = Terms::of(pod).effects();
        all.filter_map(|(effect, term)| self.number_of(pod, effect, term, nodes))
            .collect()
    }

    /// Returns the number of a term, or `None` if its namespace has no room for it.
    fn number_of(
        &mut self,
        pod: &'w Pod,
        effect: Effect,
        term: &'w PodAffinityTerm,
        nodes: &mut Nodes,
    ) -> Option<usize> {
        let meta = metadata_of(pod);
        let compared = term.match_label_keys.iter().chain(&term.mismatch_label_keys);
        let key = TermKey {
            effect,
            namespace: &meta.namespace,
            values: compared.map(|key| meta.labels.get(key).map(String::as_str)).collect(),
            term: term.encode_to_vec(),
        };
        if let Some(number) = self.numbers.get(&key) {
            return Some(*number);
        }
        let factor = if is_local(term) { 1 } else { FOREIGN_TERM_FACTOR };
        let kept = self.kept_bytes.entry(key.namespace).or_default();
        let total = *kept + factor * counted_bytes(term);
        if total > RUNNING_TERMS_BYTES {
            return None;
        }
        *kept = total;
        let number = self.terms.len();
        self.numbers.insert(key, number);
        self.terms.push(RunningTerm {
            pod,
            term,
            effect,
            topology: nodes.topology(&term.topology_key),
            counts: Vec::new(),
        });
        Some(number)
    }
}

impl RunningTerm<'_> {
    /// Returns the number of pods with this term in the node's domain.
    pub(super) fn count_at(&self, place: usize, nodes: &Nodes) -> i64 {
        let domain = nodes.domain(self.topology, place);
        domain.and_then(|domain| self.counts.get(domain).copied()).unwrap_or(0)
    }
}

fn add(counts: &mut Vec<i64>, domain: usize, amount: i64) {
    if counts.len() <= domain {
        counts.resize(domain + 1, 0);
    }
    counts[domain] += amount;
}

fn counted_bytes(term: &PodAffinityTerm) -> usize {
    term.encoded_len().max(TERM_MIN_BYTES)
}

/// True if the term covers only the namespace of its pod.
pub(super) fn is_local(term: &PodAffinityTerm) -> bool {
    term.namespaces.is_empty() && term.namespace_selector.is_none()
}

/// True if two pods surely have the same terms.
fn is_replica(one: &Pod, other: &Pod) -> bool {
    let (meta, other_meta) = (metadata_of(one), metadata_of(other));
    meta.namespace == other_meta.namespace
        && meta.labels == other_meta.labels
        && pod_affinity(one) == pod_affinity(other)
}

/// True if `owner`'s term matches `candidate`.
pub(super) fn is_about(world: &World, owner: &Pod, term: &PodAffinityTerm, candidate: &Pod) -> bool {
    let (owner, candidate) = (metadata_of(owner), metadata_of(candidate));
    let Some(selector) = &term.label_selector else {
        return false;
    };
    if is_local(term) && owner.namespace != candidate.namespace {
        // Long selectors of one namespace cost the others nothing.
        return false;
    }
    let value_of = |key: &String| (owner.labels.get(key), candidate.labels.get(key));
    // Keys that the owner lacks have no effect.
    let same = |key: &String| matches!(value_of(key), (own, other) if own.is_none() || own == other);
    let different = |key: &String| matches!(value_of(key), (own, other) if own.is_none() || own != other);
    selectors::matches(selector, &candidate.labels)
        && term.match_label_keys.iter().all(same)
        && term.mismatch_label_keys.iter().all(different)
        && is_in_scope(world, &owner.namespace, term, &candidate.namespace)
}

/// True if the term covers the namespace. Without namespaces it covers only its own.
fn is_in_scope(world: &World, own: &str, term: &PodAffinityTerm, namespace: &str) -> bool {
    let Some(selector) = &term.namespace_selector else {
        return if term.namespaces.is_empty() {
            namespace == own
        } else {
            term.namespaces.iter().any(|name| name == namespace)
        };
    };
    term.namespaces.iter().any(|name| name == namespace)
        || selectors::is_empty(selector)
        || world
            .get::<Namespace>(&ObjectKey::new("", namespace))
            .is_some_and(|found| selectors::matches(selector, &metadata_of(found).labels))
}
