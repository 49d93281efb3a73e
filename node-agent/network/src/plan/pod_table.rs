//! The tables for one agent's pods: host ports, and network policies.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use trireme_node_base::limits;

use super::Protocol;
use super::pod_guards::{guard_icmp_errors, limit_next_hops};
use super::policies::{
    Direction, NamespacePolicies, PeerCounts, PolicyChains, References, Usage, peer_set_name, port_set_name,
};
use super::services::Front;
use super::table::{
    Action, Base, BaseKind, Bytes, BytesBuilder, FRONT, Family, Field, Hook, Match, Rule, SetKind, Table,
    endpoint_bytes,
};
use crate::local::{LocalPod, LocalPods, ObjectState};
use crate::range;
use crate::range::AddressRange;
use crate::state::{Changes, Key, NetworkState};

/// Before the kernel tracks connections, so that a forged packet is part of none.
const PRIORITY_SOURCES: i32 = -310;
/// After the services, so that a pod's host port never takes a service's connections.
const PRIORITY_REDIRECT: i32 = -99;
const PRIORITY_EGRESS: i32 = 0;
const PRIORITY_INGRESS: i32 = 1;
const PRIORITY_MASQUERADE: i32 = 100;
/// Bytes of the hash in the name of a table.
const TABLE_HASH_BYTES: usize = 4;
/// Bytes of the hash in the name of a chain for policies. Pods whose chains have one name share their rules, so a user must not
/// find a policy's name that yields the hash of another.
const PROFILE_HASH_BYTES: usize = 12;

/// Name of the tables of an agent.
pub(crate) fn table_name(instance: &str) -> String {
    format!("trireme-pods-{}", short_hash(instance, TABLE_HASH_BYTES))
}

fn short_hash(text: &str, bytes: usize) -> String {
    hex::encode(&trireme_node_base::digest::hash(text)[..bytes])
}

/// The wanted tables of one agent's pods, kept up to date by [`PodPlan::update`].
#[derive(Debug)]
pub(crate) struct PodPlan {
    pods: Arc<LocalPods>,
    families: [FamilyPlan; 2],
    /// Some connection that was allowed may not be any more.
    is_narrowed: bool,
    /// Members of peer sets that changed since the policies were written.
    unchecked_members: usize,
    /// See [`PodPlan::guard_sources`].
    guards_sources: bool,
}

/// Host ports, each with the pod's address and port. The unspecified address stands for every address of the machine.
type HostPorts = BTreeMap<SocketAddr, SocketAddr>;

/// Changes that concern connections which exist already.
#[derive(Debug, Default)]
pub(crate) struct FlowChanges {
    /// Policies or their peers changed, so that some connections may be forbidden now.
    pub(crate) is_narrowed: bool,
    /// UDP host ports that lead elsewhere than before, with the pods that they led to.
    pub(crate) moved: BTreeMap<SocketAddr, BTreeSet<SocketAddr>>,
}

#[derive(Debug)]
struct FamilyPlan {
    table: Table,
    udp_host_ports: HostPorts,
    /// See [`FlowChanges::moved`].
    moved: BTreeMap<SocketAddr, BTreeSet<SocketAddr>>,
    references: References,
    /// Elements that each known pod adds to the sets of peers.
    added: BTreeMap<(String, String), BTreeSet<(String, Bytes)>>,
    /// Number of pods that add an element: an address is used again before its old pod is forgotten.
    counts: BTreeMap<(String, Bytes), u32>,
    /// Chains and sets of policies.
    chains: BTreeSet<String>,
    sets: BTreeSet<String>,
    /// See [`PolicyChains::incomplete`].
    incomplete: BTreeSet<String>,
    /// True if a refused rule may fit once pods leave its peers.
    has_refused_members: bool,
    /// Addresses of the present pods that a policy has isolated at some time.
    once_isolated: BTreeSet<(IpAddr, Direction)>,
}

impl PodPlan {
    /// An empty plan for the agent of this name on the machine.
    pub(crate) fn new(instance: &str) -> Self {
        let name = table_name(instance);
        Self {
            pods: Arc::default(),
            families: [Family::V4, Family::V6].map(|family| FamilyPlan::new(family, &name)),
            is_narrowed: false,
            unchecked_members: 0,
            guards_sources: false,
        }
    }

    /// Drops packets that a pod sends from another address than its own, and those that others send from a pod's address. This
    /// needs Trireme's plugin: with another one, a pod's packets can arrive at an interface that does not lead back to it.
    /// It also enables the chains of `pod_guards`, which rely on these addresses.
    pub(crate) fn guard_sources(mut self) -> Self {
        self.guards_sources = true;
        let base = Base {
            kind: BaseKind::Filter,
            hook: Hook::Prerouting,
            priority: PRIORITY_SOURCES,
        };
        let has_address_of_pod = Match::In {
            key: vec![Field::Source, Field::Source],
            set: "same-pod".to_owned(),
            is_negated: false,
        };
        let rules = [Match::FromPod, has_address_of_pod].map(|sender| {
            Rule::new([sender, Match::NoWayBack], Action::Drop).comment("policies know pods by their addresses")
        });
        for family in &mut self.families {
            let mut rules = rules.to_vec();
            if family.table.family == Family::V6 {
                // Every interface leads back to all of these addresses.
                let link_local = Match::Range {
                    field: Field::Source,
                    range: AddressRange::single(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into()).widen(10),
                    is_negated: false,
                };
                let rule = Rule::new([Match::FromPod, link_local], Action::Drop);
                rules.push(rule.comment("replies would fill the table of neighbours"));
            } else {
                // The kernel looks up no route for a broadcast from one of these addresses.
                let unspecified = Match::Range {
                    field: Field::Source,
                    range: AddressRange::single(Ipv4Addr::UNSPECIFIED.into()).widen(8),
                    is_negated: false,
                };
                let rule = Rule::new([Match::FromPod, unspecified], Action::Drop);
                rules.push(rule.comment("policies know pods by their addresses"));
            }
            family.table.set_chain("sources", Some(base), rules);
        }
        self
    }

    /// The wanted tables. There is none for IPv6 if no pod uses it: the kernel may lack it.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Table> {
        let used = self.families.iter().filter(|family| family.is_used());
        used.map(|family| &family.table)
    }

    /// The same, for the kernel's writer.
    pub(crate) fn tables_mut(&mut self) -> impl Iterator<Item = &mut Table> {
        let used = self.families.iter_mut().filter(|family| family.is_used());
        used.map(|family| &mut family.table)
    }

    /// The policies that have a rule for which there is no room, as `NAMESPACE/NAME`.
    pub(crate) fn incomplete_policies(&self) -> BTreeSet<String> {
        let families = self.families.iter();
        families.flat_map(|family| &family.incomplete).cloned().collect()
    }

    /// Takes what changed for existing connections since the last call; `None` if nothing did.
    pub(crate) fn take_flow_changes(&mut self) -> Option<FlowChanges> {
        let has_policies = self.families.iter().any(|family| !family.chains.is_empty());
        let is_narrowed = std::mem::take(&mut self.is_narrowed) && has_policies;
        let moved: BTreeMap<_, _> = self
            .families
            .iter_mut()
            .flat_map(|family| std::mem::take(&mut family.moved))
            .collect();
        (is_narrowed || !moved.is_empty()).then_some(FlowChanges { is_narrowed, moved })
    }

    /// The pod's address and port that a UDP host port leads to.
    pub(crate) fn udp_host_port(&self, front: SocketAddr) -> Option<SocketAddr> {
        let ports = &self.families[usize::from(front.is_ipv6())].udp_host_ports;
        ports.get(&front).or_else(|| ports.get(&at_any_address(front))).copied()
    }

    fn is_anew(&self, state: &NetworkState, changes: &Changes, pods: &Arc<LocalPods>) -> bool {
        let concerns_policies = |key: &Key| match key {
            Key::Pod(..) => self.families.iter().any(|family| family.has_refused_members),
            _ => matches!(key, Key::Policy(..) | Key::Settings),
        };
        changes.all
            || !Arc::ptr_eq(&self.pods, pods)
            || changes.keys.iter().any(concerns_policies)
            || self.unchecked_members_after(state, changes) > limits::POLICY_UNCHECKED_MEMBERS_MAX
    }

    fn unchecked_members_after(&self, state: &NetworkState, changes: &Changes) -> usize {
        let changed = changes.keys.iter().filter_map(|key| match key {
            Key::Pod(namespace, name) => state.pods.get(&(namespace.clone(), name.clone())),
            _ => None,
        });
        let is_used = |number: &&u64| {
            self.families
                .iter()
                .any(|family| family.references.peer_sets.contains(number))
        };
        self.unchecked_members + changed.flat_map(|pod| &pod.peer_sets).filter(is_used).count()
    }

    /// Copies the part of the state that [`PodPlan::update`] reads, so that it need not hold the state's lock.
    pub(crate) fn inputs(&self, state: &NetworkState, changes: &Changes, pods: &Arc<LocalPods>) -> NetworkState {
        let mut inputs = NetworkState {
            revision: state.revision,
            settings: state.settings.clone(),
            ..NetworkState::default()
        };
        if self.is_anew(state, changes, pods) {
            let namespaces: BTreeSet<&String> = pods.values().map(|pod| &pod.namespace).collect();
            for (name, policy) in &state.policies {
                if namespaces.contains(&name.0) {
                    inputs.policies.insert(name.clone(), policy.clone());
                }
            }
            if !inputs.policies.is_empty() {
                inputs.pods.clone_from(&state.pods);
            }
            return inputs;
        }
        for key in &changes.keys {
            if let Key::Pod(namespace, name) = key
                && let Some((name, pod)) = state.pods.get_key_value(&(namespace.clone(), name.clone()))
            {
                inputs.pods.insert(name.clone(), pod.clone());
            }
        }
        inputs
    }

    /// Brings the plan to a newer state.
    pub(crate) fn update(&mut self, state: &NetworkState, changes: &Changes, pods: &Arc<LocalPods>) {
        let is_anew = self.is_anew(state, changes, pods);
        self.unchecked_members = if is_anew {
            0
        } else {
            self.unchecked_members_after(state, changes)
        };
        self.pods = Arc::clone(pods);
        for family in &mut self.families {
            if is_anew {
                family.write_host_ports(state, pods);
                if self.guards_sources {
                    let own: Vec<_> = pods_of(pods, family.table.family).collect();
                    guard_icmp_errors(&mut family.table, &own);
                    limit_next_hops(&mut family.table, &own, &range::parse_all(&state.settings.pod_cidrs));
                }
                self.is_narrowed |= family.write_policies(state, pods);
            }
            if changes.all {
                self.is_narrowed |= family.add_all_members(state);
                continue;
            }
            for key in &changes.keys {
                if let Key::Pod(namespace, name) = key {
                    let name = (namespace.clone(), name.clone());
                    self.is_narrowed |= family.set_members(state, &name);
                }
            }
        }
    }
}

/// The key of `HostPorts` for a port at every address of the machine.
pub(crate) fn at_any_address(front: SocketAddr) -> SocketAddr {
    let any = match front.ip() {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(any, front.port())
}

fn pods_of(pods: &LocalPods, family: Family) -> impl Iterator<Item = (&LocalPod, IpAddr)> {
    pods.values().filter_map(move |pod| {
        let mut addresses = pod.addresses.iter().copied();
        Some((&**pod, addresses.find(|address| Family::of(*address) == family)?))
    })
}

/// The cluster's DNS addresses of a family.
fn dns_addresses(state: &NetworkState, family: Family) -> impl Iterator<Item = IpAddr> {
    let addresses = state.settings.dns_addresses.iter();
    let addresses = addresses.filter_map(|text| text.parse::<IpAddr>().ok());
    addresses.filter(move |address| Family::of(*address) == family)
}

/// Membership of an address in a set.
fn is_in(field: Field, set: &str) -> Match {
    Match::In {
        key: vec![field],
        set: set.to_owned(),
        is_negated: false,
    }
}

fn is_itself() -> Match {
    Match::In {
        key: vec![Field::Source, Field::Destination],
        set: "same-pod".to_owned(),
        is_negated: false,
    }
}

impl FamilyPlan {
    fn new(family: Family, name: &str) -> Self {
        let mut table = Table::new(
            family,
            name,
            "Trireme: host ports and network policies of one agent's pods",
        );
        let endpoint = [Field::Destination, Field::Port];
        table.add_set("same-pod", &[Field::Source, Field::Destination], &[], SetKind::Exact);
        table.add_set("host-ports", &FRONT, &endpoint, SetKind::Exact);
        let of_any_address = [Field::Protocol, Field::Port];
        table.add_set("host-ports-any", &of_any_address, &endpoint, SetKind::Exact);
        Self {
            table,
            udp_host_ports: HostPorts::new(),
            moved: BTreeMap::new(),
            references: References::default(),
            added: BTreeMap::new(),
            counts: BTreeMap::new(),
            chains: BTreeSet::new(),
            sets: BTreeSet::new(),
            incomplete: BTreeSet::new(),
            has_refused_members: false,
            once_isolated: BTreeSet::new(),
        }
    }

    fn is_used(&self) -> bool {
        let same_pod = self.table.sets()["same-pod"].elements().next();
        self.table.family == Family::V4 || self.table.is_written() || same_pod.is_some()
    }

    fn write_host_ports(&mut self, state: &NetworkState, pods: &LocalPods) {
        let family = self.table.family;
        let (mut same, mut exact, mut any) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut udp = HostPorts::new();
        for (pod, address) in pods_of(pods, family) {
            let itself = BytesBuilder::default().address(address).address(address);
            same.insert(itself.build(), Bytes::default());
            for port in pod.ports.iter().filter(|port| port.host_port != 0) {
                let Some(protocol) = Protocol::parse(&port.protocol) else {
                    continue;
                };
                let target = SocketAddr::new(address, port.container_port);
                let endpoint = endpoint_bytes(target);
                let host_ip = port.host_ip.filter(|address| !address.is_unspecified());
                if protocol == Protocol::Udp && host_ip.is_none_or(|host| Family::of(host) == family) {
                    let front = SocketAddr::new(host_ip.unwrap_or(address), port.host_port);
                    let front = host_ip.map_or_else(|| at_any_address(front), |_| front);
                    udp.insert(front, target);
                }
                match host_ip {
                    Some(host) if Family::of(host) == family => {
                        let front = Front {
                            address: host,
                            protocol,
                            port: port.host_port,
                        };
                        exact.insert(front.bytes(), endpoint);
                    }
                    Some(_) => {}
                    None => {
                        let key = BytesBuilder::default().protocol(protocol).port(port.host_port);
                        any.insert(key.build(), endpoint);
                    }
                }
            }
        }
        self.table.fill("same-pod", &same);
        self.table.fill("host-ports", &exact);
        self.table.fill("host-ports-any", &any);
        self.set_udp_host_ports(udp);

        let endpoint_of = |key: &[Field], map: &str| Action::Redirect {
            key: key.to_vec(),
            map: map.to_owned(),
        };
        // A pod can name any address as its `hostIP`, also that of another pod or of a machine outside.
        let mut is_own = vec![Match::ToThisMachine];
        is_own.extend(dns_addresses(state, family).map(|address| Match::Range {
            field: Field::Destination,
            range: AddressRange::single(address),
            is_negated: true,
        }));
        let rules = vec![
            Rule::new(is_own.clone(), endpoint_of(&FRONT, "host-ports")),
            Rule::new(is_own, endpoint_of(&[Field::Protocol, Field::Port], "host-ports-any")),
        ];
        let base = |hook, priority| {
            Some(Base {
                kind: BaseKind::Nat,
                hook,
                priority,
            })
        };
        for (name, hook) in [("prerouting", Hook::Prerouting), ("output", Hook::Output)] {
            self.table.set_chain(name, base(hook, PRIORITY_REDIRECT), rules.clone());
        }
        let mut leaving =
            vec![Rule::new([is_itself()], Action::Masquerade).comment("a pod that reaches itself by a service")];
        if family == Family::V4 {
            let loopback = Match::Range {
                field: Field::Source,
                range: AddressRange::single(Ipv4Addr::LOCALHOST.into()).widen(8),
                is_negated: false,
            };
            let rule = Rule::new([loopback, Match::Redirected], Action::Masquerade);
            leaving.push(rule.comment("pods cannot answer to loopback addresses"));
        }
        self.table
            .set_chain("postrouting", base(Hook::Postrouting, PRIORITY_MASQUERADE), leaving);
    }

    fn set_udp_host_ports(&mut self, wanted: HostPorts) {
        let known = std::mem::replace(&mut self.udp_host_ports, wanted);
        let fronts: BTreeSet<&SocketAddr> = known.keys().chain(self.udp_host_ports.keys()).collect();
        for front in fronts {
            let before = known.get(front);
            if before != self.udp_host_ports.get(front) {
                self.moved.entry(*front).or_default().extend(before);
            }
        }
    }

    /// Writes the chains of all policies that isolate pods; returns whether rules or isolated pods changed.
    fn write_policies(&mut self, state: &NetworkState, pods: &LocalPods) -> bool {
        let family = self.table.family;
        let mut references = References::default();
        let mut namespaces: BTreeMap<&str, (NamespacePolicies<'_>, Usage)> = BTreeMap::new();
        let peers = LazyCell::new(|| PeerCounts::of(state));
        self.incomplete.clear();
        let present: BTreeSet<IpAddr> = pods_of(pods, family).map(|(_, address)| address).collect();
        self.once_isolated.retain(|(address, _)| present.contains(address));
        let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
        let mut members: BTreeMap<(Direction, String), BTreeMap<Bytes, Bytes>> = BTreeMap::new();
        for (pod, address) in pods_of(pods, family) {
            let read = || {
                (
                    NamespacePolicies::of(state, &pod.namespace),
                    Usage::new(Rc::clone(&peers)),
                )
            };
            let (of_namespace, usage) = namespaces.entry(&pod.namespace).or_insert_with(read);
            self.incomplete.extend(of_namespace.incomplete());
            for direction in Direction::ALL {
                let mut policies = of_namespace.isolating(pod, direction);
                if !policies.is_empty() {
                    self.once_isolated.insert((address, direction));
                }
                // The policies of a removed pod can go with its namespace (CVE-2024-7598). Nothing is allowed then.
                let stays_isolated =
                    pod.object != ObjectState::Present && self.once_isolated.contains(&(address, direction));
                if policies.is_empty() && !stays_isolated {
                    continue;
                }
                if pod.object == ObjectState::Unknown {
                    // Their rules may be meant for other pods.
                    policies.clear();
                }
                let name = profile_name(pod, direction, &policies);
                let key = BytesBuilder::default().address(address).build();
                let known = members.entry((direction, name.clone())).or_default();
                known.insert(key, Bytes::default());
                if chains.contains_key(&name) {
                    continue;
                }
                let written = PolicyChains::new(&policies, (pod, direction, family), &name, usage);
                self.incomplete.extend(written.incomplete);
                references.peer_sets.extend(written.references.peer_sets);
                references.ports.extend(written.references.ports);
                chains.extend(written.blocks);
                chains.insert(name, written.rules);
            }
        }
        self.has_refused_members = namespaces.values().any(|(_, usage)| usage.has_refused_members);
        let mut sets: BTreeSet<String> = members.keys().map(|(_, name)| name.clone()).collect();
        let mut is_changed = false;
        for ((direction, name), pods) in &members {
            self.table.add_set(name, &[direction.own()], &[], SetKind::Exact);
            is_changed |= !self.table.sets()[name].elements().eq(pods.iter());
            self.table.fill(name, pods);
        }
        for number in &references.peer_sets {
            let name = peer_set_name(*number);
            self.table.add_set(&name, &[Field::Source], &[], SetKind::Exact);
            sets.insert(name);
        }
        for (protocol, port) in &references.ports {
            let name = port_set_name(*protocol, port);
            self.table.add_set(&name, &FRONT, &[], SetKind::Exact);
            sets.insert(name);
        }
        for direction in Direction::ALL {
            let profiles = |of: Direction| members.keys().filter(move |(direction, _)| *direction == of);
            let own: Vec<&String> = profiles(direction).map(|(_, name)| name).collect();
            let others = Direction::ALL.into_iter().find(|other| *other != direction);
            let others = others.into_iter().flat_map(profiles);
            let others: Vec<&String> = others.map(|(_, name)| name).collect();
            self.write_direction(direction, &own, &others);
        }
        for (name, rules) in &chains {
            let is_same = self.table.chains().get(name).is_some_and(|chain| chain.rules == *rules);
            is_changed |= !is_same;
            self.table.set_chain(name, None, rules.clone());
        }
        for name in &self.chains {
            if !chains.contains_key(name) {
                self.table.remove_chain(name);
            }
        }
        self.chains = chains.into_keys().collect();
        for name in self.sets.difference(&sets) {
            self.table.remove_set(name);
        }
        if !self.sets.is_subset(&sets) {
            self.counts.retain(|(set, _), _| sets.contains(set));
        }
        self.sets = sets;
        if self.references != references {
            self.references = references;
            is_changed |= self.add_all_members(state);
        }
        is_changed
    }

    /// Writes the chain that the kernel calls for connections in a direction.
    fn write_direction(&mut self, direction: Direction, own: &[&String], others: &[&String]) {
        let priority = match direction {
            Direction::Egress => PRIORITY_EGRESS,
            Direction::Ingress => PRIORITY_INGRESS,
        };
        let base = Base {
            kind: BaseKind::Filter,
            hook: Hook::Forward,
            priority,
        };
        if own.is_empty() && others.is_empty() {
            self.table.remove_chain(direction.name());
            return;
        }
        let mut rules = vec![
            Rule::new([Match::KnownConnection], Action::Accept),
            Rule::new([is_itself()], Action::Accept),
        ];
        // The far end of a connection that a policy has ended goes on sending. That must not open it again.
        rules.extend(others.iter().map(|name| {
            let matches = [is_in(direction.own(), name), Match::MidStream];
            Rule::new(matches, Action::Drop).comment("connections that a policy has ended")
        }));
        let isolated = own.iter();
        rules.extend(isolated.map(|name| {
            let is_isolated = is_in(direction.own(), name);
            Rule::new([is_isolated], Action::Goto((*name).clone()))
        }));
        self.table.set_chain(direction.name(), Some(base), rules);
    }

    /// Brings the sets of peers to the state of all pods; returns whether some pod left a set.
    fn add_all_members(&mut self, state: &NetworkState) -> bool {
        let known: BTreeSet<(String, String)> = self.added.keys().chain(state.pods.keys()).cloned().collect();
        let mut has_left = false;
        for name in known {
            has_left |= self.set_members(state, &name);
        }
        has_left
    }

    /// Brings the sets of peers to one pod's state; returns whether the pod left a set.
    fn set_members(&mut self, state: &NetworkState, name: &(String, String)) -> bool {
        let pod = state.pods.get(name);
        let wanted = pod.map(|pod| self.references.elements(pod, self.table.family));
        let wanted = wanted.unwrap_or_default();
        let old = self.added.remove(name).unwrap_or_default();
        let mut has_left = false;
        for element in old.difference(&wanted) {
            let count = self.counts.get_mut(element);
            let Some(count) = count else { continue };
            *count -= 1;
            if *count == 0 {
                has_left = true;
                self.counts.remove(element);
                self.table.remove(&element.0, &element.1);
            }
        }
        for element in wanted.difference(&old) {
            *self.counts.entry(element.clone()).or_default() += 1;
            self.table.put(&element.0, element.1.clone(), Bytes::default());
        }
        if !wanted.is_empty() {
            self.added.insert(name.clone(), wanted);
        }
        has_left
    }
}

/// Name for the chain of all pods that the same policies isolate in the same way.
fn profile_name(pod: &LocalPod, direction: Direction, policies: &[&trireme_proto::v1::NetworkPolicyRules]) -> String {
    use std::fmt::Write as _;
    let mut text = String::new();
    for policy in policies {
        let _ = writeln!(text, "{}/{}", policy.namespace, policy.name);
    }
    // Rules name ports of the isolated pod.
    if direction == Direction::Ingress {
        for port in pod.ports.iter().filter(|port| !port.name.is_empty()) {
            let _ = writeln!(text, "{} {} {}", port.name, port.protocol, port.container_port);
        }
    }
    format!("{}-{}", direction.name(), short_hash(&text, PROFILE_HASH_BYTES))
}
