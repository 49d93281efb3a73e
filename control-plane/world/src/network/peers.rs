//! Peer sets: the pods that rules of network policies name by selectors.
//!
//! Every distinct pair of selectors is one numbered set, shared by all rules that use it. Agents receive for each pod the
//! numbers of its sets, so a new pod anywhere costs one small item and no agent evaluates selectors of peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use prost::Message;
use sha2::{Digest, Sha256};
use trireme_apimachinery::limits::{
    CLUSTER_PEERS_BYTES, NAMESPACE_PEERS_BYTES, PEER_MIN_BYTES, PEER_TERM_BYTES, POD_NAMESPACE_PEERS,
    REPEATED_PEERS_BYTES,
};
use trireme_kinds::{kind::metadata_of, object::ObjectKey, validation::int_or_string};
use trireme_proto::api::{
    core::v1::{Namespace, Pod},
    meta::v1::LabelSelector,
    networking::v1::{NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPeer},
};

use super::selector_index::SelectorIndex;
use crate::World;

/// All peer sets in use, by the namespace of their pods and by number. The empty name has those with a namespace selector.
#[derive(Debug, Default)]
pub(crate) struct PeerSets(BTreeMap<String, Scope>);

/// Selects pods across namespaces.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PeerSelector {
    namespaces: Namespaces,
    pods: LabelSelector,
}

#[derive(Clone, Debug, PartialEq)]
enum Namespaces {
    /// The policy's own one.
    One(String),
    /// Pods with these labels.
    Matching(LabelSelector),
}

impl PeerSelector {
    /// The selector of a rule's peer in a policy of `namespace`; `None` for an address block.
    #[must_use]
    pub(crate) fn of(peer: &NetworkPolicyPeer, namespace: &str) -> Option<Self> {
        if peer.ip_block.is_some() {
            return None;
        }
        let namespaces = match &peer.namespace_selector {
            None => Namespaces::One(namespace.to_owned()),
            Some(selector) => Namespaces::Matching(selector.clone()),
        };
        Some(Self {
            namespaces,
            pods: peer.pod_selector.clone().unwrap_or_default(),
        })
    }

    /// The number of the set: a digest of the selectors, so that all servers agree about it.
    #[must_use]
    pub(crate) fn number(&self) -> u64 {
        let mut digest = Sha256::new();
        match &self.namespaces {
            Namespaces::One(name) => digest.update([b"n", name.as_bytes()].concat()),
            Namespaces::Matching(selector) => digest.update([b"s", selector.encode_to_vec().as_slice()].concat()),
        }
        // No name and no encoded selector holds this byte at its end and goes on like a selector.
        digest.update([0]);
        digest.update(self.pods.encode_to_vec());
        let digest: [u8; 32] = digest.finalize().into();
        let (first, _) = digest.split_at(8);
        first.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte))
    }
}

/// The peer sets of one namespace, or those with a namespace selector.
#[derive(Debug, Default)]
struct Scope {
    sets: BTreeMap<u64, PeerSelector>,
    /// Indexes of the namespace selectors and of the pod selectors. They are made for the first pod.
    indexes: Arc<OnceLock<[SelectorIndex; 2]>>,
}

impl Scope {
    fn containing(&self, namespace_labels: &BTreeMap<String, String>, pod: &Pod) -> impl Iterator<Item = u64> {
        let [namespaces, pods] = self.indexes.get_or_init(|| {
            let all = LabelSelector::default();
            let namespaces = self.sets.values().map(|set| match &set.namespaces {
                Namespaces::One(_) => &all,
                Namespaces::Matching(selector) => selector,
            });
            [
                SelectorIndex::of(namespaces),
                SelectorIndex::of(self.sets.values().map(|set| &set.pods)),
            ]
        });
        let matches = namespaces
            .matches(namespace_labels)
            .zip(pods.matches(&metadata_of(pod).labels));
        let sets = self.sets.keys().zip(matches);
        sets.filter_map(|(number, matches)| (matches == (true, true)).then_some(*number))
    }
}

/// True if a rule has a port's name for destinations that no selector describes.
fn names_port_of_any_pod(rule: &NetworkPolicyEgressRule) -> bool {
    let is_unselected = rule.to.is_empty() || rule.to.iter().any(|peer| peer.ip_block.is_some());
    is_unselected && rule.ports.iter().any(|item| int_or_string(item.port.as_ref()).is_err())
}

/// Returns the size that counts towards the limits of a namespace. It stands for the time of a comparison with one pod.
fn counted_bytes(peer: &NetworkPolicyPeer) -> usize {
    let selectors = peer.pod_selector.iter().chain(&peer.namespace_selector);
    let terms: usize = selectors
        .map(|selector| selector.match_labels.len() + selector.match_expressions.len())
        .sum();
    peer.encoded_len().max(terms * PEER_TERM_BYTES).max(PEER_MIN_BYTES)
}

impl PeerSets {
    /// The sets that the policies of the world use. A set beyond the limits of its namespace is left out, so it allows nothing.
    #[must_use]
    pub(crate) fn of(world: &World) -> Self {
        let mut sets = Self::default();
        let mut used: BTreeMap<&str, (usize, usize, usize)> = BTreeMap::new();
        for policy in world.list::<NetworkPolicy>("") {
            let Some(spec) = &policy.spec else { continue };
            let incoming = spec.ingress.iter().flat_map(|rule| &rule.from);
            let outgoing = spec.egress.iter().flat_map(|rule| &rule.to);
            let namespace = metadata_of(policy).namespace.as_str();
            let (own_bytes, cluster_bytes, all_bytes) = used.entry(namespace).or_default();
            for peer in incoming.chain(outgoing).filter(|peer| peer.ip_block.is_none()) {
                let peer_bytes = counted_bytes(peer);
                *all_bytes += peer_bytes;
                if *all_bytes > REPEATED_PEERS_BYTES {
                    break;
                }
                let (used_bytes, most_bytes) = if peer.namespace_selector.is_some() {
                    (&mut *cluster_bytes, CLUSTER_PEERS_BYTES)
                } else {
                    (&mut *own_bytes, NAMESPACE_PEERS_BYTES)
                };
                let with_peer_bytes = *used_bytes + peer_bytes;
                if with_peer_bytes <= most_bytes
                    && let Some(selector) = PeerSelector::of(peer, namespace)
                    && sets.insert(selector)
                {
                    *used_bytes = with_peer_bytes;
                }
            }
            if spec.egress.iter().any(names_port_of_any_pod) {
                // No rule refers to this set, but agents learn the ports of a pod only if it is in one.
                let all = PeerSelector {
                    namespaces: Namespaces::Matching(LabelSelector::default()),
                    pods: LabelSelector::default(),
                };
                sets.insert(all);
            }
        }
        sets
    }

    /// Adds a set. Returns true if it is new.
    fn insert(&mut self, selector: PeerSelector) -> bool {
        let scope = match &selector.namespaces {
            Namespaces::One(name) => name.clone(),
            Namespaces::Matching(_) => String::new(),
        };
        self.0
            .entry(scope)
            .or_default()
            .sets
            .insert(selector.number(), selector)
            .is_none()
    }

    /// Takes over the indexes of the scopes that have the same sets in `earlier`.
    pub(crate) fn with_indexes_of(mut self, earlier: &Self) -> Self {
        for (name, scope) in &mut self.0 {
            if let Some(known) = earlier
                .0
                .get(name)
                .filter(|known| known.sets.keys().eq(scope.sets.keys()))
            {
                scope.indexes = Arc::clone(&known.indexes);
            }
        }
        self
    }

    /// Returns the sets that `other` does not have.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let (mut rest, known) = (Self::default(), other.numbers());
        for (name, scope) in &self.0 {
            for (number, selector) in scope.sets.iter().filter(|(number, _)| !known.contains(number)) {
                rest.0
                    .entry(name.clone())
                    .or_default()
                    .sets
                    .insert(*number, selector.clone());
            }
        }
        rest
    }

    pub(crate) fn numbers(&self) -> BTreeSet<u64> {
        self.0.values().flat_map(|scope| scope.sets.keys()).copied().collect()
    }

    /// True if there is none, so that agents need no pods.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if a set depends on the labels of namespaces.
    #[must_use]
    pub(crate) fn use_namespace_labels(&self) -> bool {
        self.0.contains_key("")
    }

    /// Numbers of the sets that a pod is in.
    #[must_use]
    pub(crate) fn containing(&self, world: &World, pod: &Pod) -> BTreeSet<u64> {
        let namespace = world.get::<Namespace>(&ObjectKey::new("", metadata_of(pod).namespace.as_str()));
        let mut numbers = Vec::new();
        if let Some((scope, namespace)) = self.0.get("").zip(namespace) {
            numbers.extend(scope.containing(&metadata_of(namespace).labels, pod));
        }
        if let Some(scope) = self.0.get(&metadata_of(pod).namespace) {
            numbers.extend(scope.containing(&BTreeMap::new(), pod).take(POD_NAMESPACE_PEERS));
        }
        numbers.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Mutation;

    #[test]
    fn repeated_peers_count_for_their_namespace() {
        let most = REPEATED_PEERS_BYTES / PEER_MIN_BYTES;
        let mut world = World::new();
        for (namespace, repeats, sets) in [("a", most, 1), ("b", most - 1, 3)] {
            let mut peers = vec![json!({"podSelector": {}}); repeats];
            peers.push(json!({"podSelector": {"matchLabels": {"app": "last"}}}));
            let policy =
                json!({"metadata": {"namespace": namespace, "name": "many"}, "spec": {"ingress": [{"from": peers}]}});
            let policy: NetworkPolicy = serde_json::from_value(policy).unwrap();
            world.apply(Mutation::Put(Arc::new(policy)), world.revision() + 1);
            assert_eq!(PeerSets::of(&world).numbers().len(), sets);
        }
    }

    #[test]
    fn the_terms_of_peers_are_limited() {
        let most = CLUSTER_PEERS_BYTES / PEER_TERM_BYTES;
        for count in [most, most + 1] {
            let terms = vec![json!({"key": "a", "operator": "Exists"}); count];
            let rule = json!({"from": [{"namespaceSelector": {"matchExpressions": terms}}]});
            let policy = json!({"metadata": {"namespace": "a", "name": "long"}, "spec": {"ingress": [rule]}});
            let mut world = World::new();
            world.apply(
                Mutation::Put(Arc::new(serde_json::from_value::<NetworkPolicy>(policy).unwrap())),
                1,
            );
            assert_eq!(PeerSets::of(&world).is_empty(), count > most);
        }
    }

    #[test]
    fn a_pod_is_in_a_limited_number_of_its_namespaces_sets() {
        let mut sets = PeerSets::default();
        for key in 0..=POD_NAMESPACE_PEERS {
            let peer =
                json!({"podSelector": {"matchExpressions": [{"key": key.to_string(), "operator": "DoesNotExist"}]}});
            sets.insert(PeerSelector::of(&serde_json::from_value(peer).unwrap(), "a").unwrap());
        }
        let pod = serde_json::from_value(json!({"metadata": {"namespace": "a"}})).unwrap();
        assert_eq!(sets.containing(&World::new(), &pod).len(), POD_NAMESPACE_PEERS);
    }
}
