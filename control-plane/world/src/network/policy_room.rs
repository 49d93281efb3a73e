//! Limits the memory that the network policies of one namespace take in each agent (I9).

use std::collections::BTreeMap;

use prost::Message;
use trireme_apimachinery::limits::{NETWORK_POLICY_ITEMS, NETWORK_POLICY_SELECTORS_BYTES};
use trireme_kinds::{facts::owners::key_of, kind::metadata_of, object::ObjectKey};
use trireme_proto::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};

use crate::World;

/// The part of a policy that agents do not get. The policy then allows nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Omission {
    Rules,
    /// The policy isolates all pods of its namespace.
    RulesAndSelector,
}

/// The policies that are beyond the limits of their namespaces, in the order of their names.
#[derive(Debug, Default)]
pub(crate) struct Omissions(BTreeMap<ObjectKey, Omission>);

impl Omissions {
    pub(crate) fn of(world: &World) -> Self {
        let mut omissions = BTreeMap::new();
        let mut used: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for policy in world.list::<NetworkPolicy>("") {
            let (meta, Some(spec)) = (metadata_of(policy), &policy.spec) else {
                continue;
            };
            let (items, selector_bytes) = used.entry(&meta.namespace).or_default();
            if *items <= NETWORK_POLICY_ITEMS {
                *items += count_items(spec);
            }
            if *selector_bytes <= NETWORK_POLICY_SELECTORS_BYTES {
                *selector_bytes += spec.pod_selector.as_ref().map_or(0, Message::encoded_len);
            }
            let omission = if *selector_bytes > NETWORK_POLICY_SELECTORS_BYTES {
                Omission::RulesAndSelector
            } else if *items > NETWORK_POLICY_ITEMS {
                Omission::Rules
            } else {
                continue;
            };
            omissions.insert(key_of(policy), omission);
        }
        Self(omissions)
    }

    pub(crate) fn get(&self, policy: &ObjectKey) -> Option<Omission> {
        self.0.get(policy).copied()
    }

    /// Returns the policies whose omission is another one in `other`.
    pub(crate) fn differing<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a ObjectKey> {
        let all = self.0.keys().chain(other.0.keys());
        all.filter(|policy| self.get(policy) != other.get(policy))
    }
}

fn count_items(spec: &NetworkPolicySpec) -> usize {
    let incoming = spec.ingress.iter().map(|rule| (&rule.from, &rule.ports));
    let outgoing = spec.egress.iter().map(|rule| (&rule.to, &rule.ports));
    let of_rules = incoming.chain(outgoing).map(|(peers, ports)| {
        let blocks = peers.iter().filter_map(|peer| peer.ip_block.as_ref());
        1 + peers.len() + ports.len() + blocks.map(|block| block.except.len()).sum::<usize>()
    });
    of_rules.sum()
}
