//! Peer sets: the pods that rules of network policies name by selectors.
//!
//! Every distinct pair of selectors is one numbered set, shared by all rules that use it. Agents receive for each pod the
//! numbers of its sets, so a new pod anywhere costs one small item and no agent evaluates selectors of peers.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use sha2::{Digest, Sha256};
use trireme_proto::api::{
    core::v1::{Namespace, Pod},
    meta::v1::LabelSelector,
    networking::v1::{NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPeer},
};

use crate::{
    facts::selectors,
    kind::metadata_of,
    limits::{CLUSTER_PEERS_BYTES, NAMESPACE_PEERS_BYTES, PEER_MIN_BYTES, REPEATED_PEERS_BYTES},
    object::ObjectKey,
    validation::int_or_string,
    world::World,
};

/// All peer sets in use, by number.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct PeerSets(BTreeMap<u64, PeerSelector>);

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

    fn selects(&self, namespace: Option<&Namespace>, pod: &Pod) -> bool {
        let meta = metadata_of(pod);
        let is_in_namespace = match &self.namespaces {
            Namespaces::One(name) => *name == meta.namespace,
            Namespaces::Matching(selector) => {
                namespace.is_some_and(|namespace| selectors::matches(selector, &metadata_of(namespace).labels))
            }
        };
        is_in_namespace && selectors::matches(&self.pods, &meta.labels)
    }
}

/// True if a rule has a port's name for destinations that no selector describes.
fn names_port_of_any_pod(rule: &NetworkPolicyEgressRule) -> bool {
    let is_unselected = rule.to.is_empty() || rule.to.iter().any(|peer| peer.ip_block.is_some());
    is_unselected && rule.ports.iter().any(|item| int_or_string(item.port.as_ref()).is_err())
}

impl PeerSets {
    /// The sets that the policies of the world use. A set beyond the limits of its namespace is left out, so it allows nothing.
    #[must_use]
    pub(crate) fn of(world: &World) -> Self {
        let mut sets = BTreeMap::new();
        let mut used: BTreeMap<&str, (usize, usize, usize)> = BTreeMap::new();
        for policy in world.list::<NetworkPolicy>("") {
            let Some(spec) = &policy.spec else { continue };
            let incoming = spec.ingress.iter().flat_map(|rule| &rule.from);
            let outgoing = spec.egress.iter().flat_map(|rule| &rule.to);
            let namespace = metadata_of(policy).namespace.as_str();
            let (own_bytes, cluster_bytes, all_bytes) = used.entry(namespace).or_default();
            for peer in incoming.chain(outgoing).filter(|peer| peer.ip_block.is_none()) {
                let peer_bytes = peer.encoded_len().max(PEER_MIN_BYTES);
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
                    && sets.insert(selector.number(), selector).is_none()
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
                sets.insert(all.number(), all);
            }
        }
        Self(sets)
    }

    /// True if there is none, so that agents need no pods.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if a set depends on the labels of namespaces.
    #[must_use]
    pub(crate) fn use_namespace_labels(&self) -> bool {
        let uses = |selector: &PeerSelector| matches!(selector.namespaces, Namespaces::Matching(_));
        self.0.values().any(uses)
    }

    /// Numbers of the sets that a pod is in.
    #[must_use]
    pub(crate) fn containing(&self, world: &World, pod: &Pod) -> BTreeSet<u64> {
        let namespace = world.get::<Namespace>(&ObjectKey::new("", metadata_of(pod).namespace.as_str()));
        let sets = self.0.iter().filter(|(_, selector)| selector.selects(namespace, pod));
        sets.map(|(number, _)| *number).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::world::Mutation;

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
            assert_eq!(PeerSets::of(&world).0.len(), sets);
        }
    }
}
