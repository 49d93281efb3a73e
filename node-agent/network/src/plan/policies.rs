//! Decides which network policies isolate a pod, and writes their rules as chains.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::LazyLock;

use prost::Message;
use trireme_node_base::limits;
use trireme_proto::selector::LabelSelector;
use trireme_proto::v1::{NetworkAddressBlock, NetworkPod, NetworkPolicyPort, NetworkPolicyRule, NetworkPolicyRules};

use super::Protocol;
use super::services::Front;
use super::table::{Action, Bytes, BytesBuilder, FRONT, Family, Field, Match, Rule};
use crate::local::{LocalPod, LocalPort, ObjectState};
use crate::range::AddressRange;
use crate::state::NetworkState;

/// The direction of connections, seen from the isolated pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// Connections to the pod.
    Ingress,
    /// Connections from the pod.
    Egress,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Self; 2] = [Self::Ingress, Self::Egress];

    /// The start of names of chains and sets.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }

    /// The isolated pod's own address in a packet that opens a connection.
    pub const fn own(self) -> Field {
        match self {
            Self::Ingress => Field::Destination,
            Self::Egress => Field::Source,
        }
    }

    const fn is_isolated_by(self, policy: &NetworkPolicyRules) -> bool {
        match self {
            Self::Ingress => policy.isolates_ingress,
            Self::Egress => policy.isolates_egress,
        }
    }

    const fn peer(self) -> Field {
        match self {
            Self::Ingress => Field::Source,
            Self::Egress => Field::Destination,
        }
    }
}

/// Groups of pods that rules refer to; each one is a set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct References {
    /// Numbers of peer sets.
    pub(crate) peer_sets: BTreeSet<u64>,
    /// Named ports of destinations.
    pub(crate) ports: BTreeSet<(Protocol, String)>,
}

/// Name of the set with the addresses of a peer set.
pub(crate) fn peer_set_name(number: u64) -> String {
    format!("peers-{number}")
}

/// Name of the set with the destinations of a named port.
pub(crate) fn port_set_name(protocol: Protocol, name: &str) -> String {
    format!("ports-{}-{name}", protocol.number())
}

impl References {
    /// The elements that a pod adds to the sets of an address family.
    pub(crate) fn elements(&self, pod: &NetworkPod, family: Family) -> BTreeSet<(String, Bytes)> {
        let addresses = pod.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok());
        let mut elements = BTreeSet::new();
        for address in addresses.filter(|address| Family::of(*address) == family) {
            for number in pod.peer_sets.iter().filter(|number| self.peer_sets.contains(number)) {
                elements.insert((peer_set_name(*number), BytesBuilder::default().address(address).build()));
            }
            for port in &pod.ports {
                let Some(protocol) = Protocol::parse(&port.protocol) else {
                    continue;
                };
                let Ok(number) = u16::try_from(port.port) else { continue };
                if self.ports.contains(&(protocol, port.name.clone())) {
                    let front = Front {
                        address,
                        protocol,
                        port: number,
                    };
                    elements.insert((port_set_name(protocol, &port.name), front.bytes()));
                }
            }
        }
        elements
    }
}

/// The policies that isolate a pod in a direction, by their names. For a pod with unknown labels, all that may do so.
#[must_use]
pub fn isolating<'a>(state: &'a NetworkState, pod: &LocalPod, direction: Direction) -> Vec<&'a NetworkPolicyRules> {
    NamespacePolicies::of(state, &pod.namespace).isolating(pod, direction)
}

/// Stands for the policies whose selectors are not read. It allows nothing, which harms less than to let all in.
static UNREAD: LazyLock<NetworkPolicyRules> = LazyLock::new(|| NetworkPolicyRules {
    name: "(policies with too large selectors)".to_owned(),
    ..NetworkPolicyRules::default()
});

/// The policies of one namespace, with their parsed selectors.
#[derive(Default)]
pub(super) struct NamespacePolicies<'a> {
    read: Vec<(&'a NetworkPolicyRules, LabelSelector)>,
    /// The first policy of each direction whose selector is beyond a limit.
    unread: BTreeMap<Direction, &'a NetworkPolicyRules>,
}

impl<'a> NamespacePolicies<'a> {
    pub(super) fn of(state: &'a NetworkState, namespace: &str) -> Self {
        let policies = state.policies.range((namespace.to_owned(), String::new())..);
        let (mut found, mut bytes) = (Self::default(), 0);
        for (_, policy) in policies.take_while(|((own, _), _)| own == namespace) {
            let selector = policy.pod_selector.as_ref();
            if bytes <= limits::POLICY_SELECTORS_MAX_BYTES {
                let own_bytes = policy.name.len() + selector.map_or(0, Message::encoded_len);
                bytes += own_bytes.max(limits::POLICY_SELECTOR_MIN_BYTES);
            }
            if bytes <= limits::POLICY_SELECTORS_MAX_BYTES
                && let Ok(parsed) = selector.map(LabelSelector::try_from).transpose()
            {
                found.read.push((policy, parsed.unwrap_or_default()));
                continue;
            }
            for direction in Direction::ALL
                .into_iter()
                .filter(|direction| direction.is_isolated_by(policy))
            {
                found.unread.entry(direction).or_insert(policy);
            }
        }
        found
    }

    /// Returns the same as [`isolating`].
    pub(super) fn isolating(&self, pod: &LocalPod, direction: Direction) -> Vec<&'a NetworkPolicyRules> {
        let selecting = self.read.iter().filter(|(policy, selector)| {
            direction.is_isolated_by(policy) && (pod.object == ObjectState::Unknown || selector.matches(&pod.labels))
        });
        let unread = self.unread.contains_key(&direction).then(|| &*UNREAD);
        selecting.map(|(policy, _)| *policy).chain(unread).collect()
    }

    /// Names the first policies that were not read, as `NAMESPACE/NAME`.
    pub(super) fn incomplete(&self) -> impl Iterator<Item = String> {
        self.unread
            .values()
            .map(|policy| format!("{}/{}", policy.namespace, policy.name))
    }
}

/// Chains for the pods that the same policies isolate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PolicyChains {
    /// The rules for new connections. Connections that no rule accepts are dropped.
    pub(crate) rules: Vec<Rule>,
    /// Chains that the rules call, by name.
    pub(crate) blocks: Vec<(String, Vec<Rule>)>,
    /// Sets that the rules refer to.
    pub(crate) references: References,
    /// Policies of which a rule did not fit, as `NAMESPACE/NAME`. Such a rule allows nothing.
    pub(crate) incomplete: BTreeSet<String>,
}

/// The ports of a pod by name. Several containers can have a port of one name.
type NamedPorts<'a> = BTreeMap<&'a str, Vec<&'a LocalPort>>;

/// Sizes of the peer sets.
#[derive(Debug, Default)]
pub(super) struct PeerCounts {
    pods: usize,
    members: BTreeMap<u64, usize>,
}

impl PeerCounts {
    pub(super) fn of(state: &NetworkState) -> Rc<Self> {
        let mut members = BTreeMap::new();
        for number in state.pods.values().flat_map(|pod| &pod.peer_sets) {
            *members.entry(*number).or_default() += 1;
        }
        let pods = state.pods.len();
        Rc::new(Self { pods, members })
    }
}

/// The kernel's rules and sets that the policies of one namespace take.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    rules: usize,
    refused_items: usize,
    sets: BTreeSet<String>,
    peers: Rc<PeerCounts>,
    members: usize,
    /// True if a rule was refused for the number of its peers' pods.
    pub(super) has_refused_members: bool,
}

impl Usage {
    pub(super) fn new(peers: Rc<PeerCounts>) -> Self {
        Self {
            peers,
            ..Self::default()
        }
    }

    /// Counts a rule of a policy; returns false if it does not fit.
    fn admit(&mut self, rule: &NetworkPolicyRule, named: &NamedPorts<'_>, direction: Direction) -> bool {
        let rules = self.rules.saturating_add(size_of_rule(rule, named));
        if rules > limits::POLICY_RULES_PER_NAMESPACE_MAX {
            return false;
        }
        let ports = rule
            .ports
            .iter()
            .filter(|port| direction == Direction::Egress && !port.name.is_empty());
        let of_ports = ports.filter_map(|port| Some(port_set_name(Protocol::parse(&port.protocol)?, &port.name)));
        let sets = rule.peer_sets.iter().copied().map(peer_set_name).chain(of_ports);
        let new: BTreeSet<String> = sets.filter(|set| !self.sets.contains(set)).collect();
        if self.sets.len() + new.len() > limits::POLICY_SETS_PER_NAMESPACE_MAX {
            return false;
        }
        let added = rule
            .peer_sets
            .iter()
            .filter(|number| new.contains(&peer_set_name(**number)));
        let members = self.members + added.filter_map(|number| self.peers.members.get(number)).sum::<usize>();
        if members > limits::POLICY_MEMBERS_PER_NAMESPACE_MAX + limits::POLICY_MEMBERS_PER_POD * self.peers.pods {
            self.has_refused_members = true;
            return false;
        }
        (self.rules, self.members) = (rules, members);
        self.sets.extend(new);
        true
    }
}

/// Returns the number of the kernel's rules that a rule of a policy takes at most.
fn size_of_rule(rule: &NetworkPolicyRule, named: &NamedPorts<'_>) -> usize {
    let numbers = |port: &NetworkPolicyPort| named.get(port.name.as_str()).map_or(1, Vec::len);
    let ports: usize = rule.ports.iter().map(numbers).sum();
    let peers = rule.peer_sets.len() + rule.blocks.len();
    let excepting = rule.blocks.iter().filter(|block| !block.except.is_empty());
    let exceptions: usize = excepting.map(|block| block.except.len() + 1).sum();
    peers.max(1).saturating_mul(ports.max(1)).saturating_add(exceptions)
}

impl PolicyChains {
    /// The chains for a pod that these policies isolate in a direction. `name` starts the names of further chains.
    ///
    /// `usage` is that of the pod's namespace. Each peer takes one of the kernel's rules for each port, so a single
    /// policy could use up the node's memory.
    pub(crate) fn new(
        policies: &[&NetworkPolicyRules],
        (pod, direction, family): (&LocalPod, Direction, Family),
        name: &str,
        usage: &mut Usage,
    ) -> Self {
        let mut named = NamedPorts::new();
        for port in pod.ports.iter().filter(|port| !port.name.is_empty()) {
            named.entry(port.name.as_str()).or_default().push(port);
        }
        let mut chains = Self::default();
        for policy in policies {
            let rules = match direction {
                Direction::Ingress => &policy.ingress,
                Direction::Egress => &policy.egress,
            };
            let mut is_complete = !policy.is_truncated;
            for rule in rules {
                if usage.refused_items >= limits::POLICY_REFUSED_ITEMS_MAX {
                    is_complete = false;
                    break;
                }
                if usage.admit(rule, &named, direction) {
                    chains.allow(policy, rule, (&named, direction, family), name);
                } else {
                    usage.refused_items += 1 + rule.peer_sets.len() + rule.blocks.len() + rule.ports.len();
                    is_complete = false;
                }
            }
            if !is_complete {
                chains
                    .incomplete
                    .insert(format!("{}/{}", policy.namespace, policy.name));
            }
        }
        chains.rules.push(Rule::new([], Action::Drop));
        chains
    }

    fn allow(
        &mut self,
        policy: &NetworkPolicyRules,
        rule: &NetworkPolicyRule,
        (named, direction, family): (&NamedPorts<'_>, Direction, Family),
        name: &str,
    ) {
        let ports = self.ports(&rule.ports, named, direction);
        let comment = format!("{}/{}", policy.namespace, policy.name);
        let accept = |peer: &[Match]| {
            let rules = ports.iter().map(|port| {
                let matches: Vec<Match> = peer.iter().chain(port).cloned().collect();
                Rule::new(matches, Action::Accept).comment(comment.clone())
            });
            rules.collect::<Vec<_>>()
        };
        let mut rules = Vec::new();
        if rule.any_peer {
            rules.extend(accept(&[]));
        }
        for number in &rule.peer_sets {
            self.references.peer_sets.insert(*number);
            let is_peer = Match::In {
                key: vec![direction.peer()],
                set: peer_set_name(*number),
                is_negated: false,
            };
            rules.extend(accept(&[is_peer]));
        }
        for block in &rule.blocks {
            let Some((range, except)) = read_block(block, family) else {
                continue;
            };
            let within = |range| Match::Range {
                field: direction.peer(),
                range,
                is_negated: false,
            };
            if except.is_empty() {
                rules.extend(accept(&[within(range)]));
                continue;
            }
            // A chain of its own, since a rule takes few conditions.
            let chain = format!("{name}-{}", self.blocks.len());
            let excepted = except
                .into_iter()
                .map(|range| Rule::new([within(range)], Action::Return));
            self.blocks.push((chain.clone(), excepted.chain(accept(&[])).collect()));
            rules.push(Rule::new([within(range)], Action::Jump(chain)).comment(comment.clone()));
        }
        self.rules.extend(rules);
    }

    /// The conditions for ports, any of which suffices. Without any nothing is allowed.
    fn ports(&mut self, ports: &[NetworkPolicyPort], named: &NamedPorts<'_>, direction: Direction) -> Vec<Vec<Match>> {
        if ports.is_empty() {
            return vec![Vec::new()];
        }
        let mut conditions = Vec::new();
        for port in ports {
            let Some(protocol) = Protocol::parse(&port.protocol) else {
                continue;
            };
            let number = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
            let (first, last) = (number(port.port), number(port.end_port));
            if !port.name.is_empty() {
                match direction {
                    Direction::Ingress => {
                        let own = named.get(port.name.as_str()).into_iter().flatten();
                        let own = own.filter(|own| Protocol::parse(&own.protocol) == Some(protocol));
                        conditions.extend(own.map(|own| {
                            let number = own.container_port;
                            vec![Match::Protocol(protocol), Match::Ports(number, number)]
                        }));
                    }
                    Direction::Egress => {
                        self.references.ports.insert((protocol, port.name.clone()));
                        conditions.push(vec![Match::In {
                            key: FRONT.to_vec(),
                            set: port_set_name(protocol, &port.name),
                            is_negated: false,
                        }]);
                    }
                }
            } else if first == 0 {
                conditions.push(vec![Match::Protocol(protocol)]);
            } else {
                conditions.push(vec![Match::Protocol(protocol), Match::Ports(first, last.max(first))]);
            }
        }
        conditions
    }
}

/// Reads a block and what it leaves out; `None` if it is of another family.
fn read_block(block: &NetworkAddressBlock, family: Family) -> Option<(AddressRange, Vec<AddressRange>)> {
    let range: AddressRange = block.cidr.parse().ok()?;
    let except = crate::range::parse_all(&block.except);
    (Family::of(range.first()) == family).then_some((range, except))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_beyond_the_limit_of_selectors_isolates_its_namespace_and_allows_nothing() {
        let most = limits::POLICY_SELECTORS_MAX_BYTES / limits::POLICY_SELECTOR_MIN_BYTES;
        let mut state = NetworkState::default();
        for (namespace, count, expected) in [("a", most + 1, vec![&*UNREAD]), ("b", most, vec![])] {
            let mut policy = NetworkPolicyRules {
                isolates_ingress: true,
                ..NetworkPolicyRules::default()
            };
            let labels = &mut policy.pod_selector.get_or_insert_default().match_labels;
            labels.insert("app".to_owned(), "other".to_owned());
            let keys = (0..count).map(|number| (namespace.to_owned(), number.to_string()));
            state.policies.extend(keys.map(|key| (key, policy.clone())));
            let pod = LocalPod {
                namespace: namespace.to_owned(),
                ..LocalPod::default()
            };
            assert_eq!(isolating(&state, &pod, Direction::Ingress), expected);
            assert!(isolating(&state, &pod, Direction::Egress).is_empty());
        }
    }

    #[test]
    fn a_full_namespace_stops_trying_rules() {
        let policy = NetworkPolicyRules {
            ingress: vec![NetworkPolicyRule::default(); 2 * limits::POLICY_REFUSED_ITEMS_MAX],
            ..NetworkPolicyRules::default()
        };
        let mut usage = Usage {
            rules: limits::POLICY_RULES_PER_NAMESPACE_MAX,
            ..Usage::default()
        };
        let target = (&LocalPod::default(), Direction::Ingress, Family::V4);
        let chains = PolicyChains::new(&[&policy], target, "chain", &mut usage);
        assert_eq!(
            (chains.incomplete.len(), usage.refused_items),
            (1, limits::POLICY_REFUSED_ITEMS_MAX)
        );
    }
}
