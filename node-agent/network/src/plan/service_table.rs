//! The tables that send packets for services to their endpoints.
//!
//! Every front (cluster IP, node port, address of a load balancer) is a key of flat maps, one map for each number of
//! endpoints that some service has. So no service needs a chain or a rule of its own, and a change costs a few elements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use trireme_proto::v1::NetworkSettings;

use super::Protocol;
use super::services::{DNS_PORT, DNS_SOCKET_PORT, Front, LocalNodes, Target, fronts};
use super::table::{
    Action, Base, BaseKind, Bytes, BytesBuilder, FRONT, Family, Field, Hook, Match, Rule, SetKind, Table,
    endpoint_bytes,
};
use crate::range;
use crate::range::AddressRange;
use crate::state::{Changes, Key, NetworkState};

/// Begins the names of the tables of services.
const TABLE_PREFIX: &str = "trireme-services-";

/// Name of the table of one cluster's services. Clusters that share a machine have different ranges of cluster IPs, so each
/// has a table of its own, named after the DNS addresses in its ranges.
pub(crate) fn table_name(dns_addresses: &[String]) -> String {
    let name: Vec<String> = dns_addresses.iter().map(|address| address.replace(':', "_")).collect();
    format!("{TABLE_PREFIX}{}", name.join("-"))
}
/// Packets with this mark get this machine's address as their source. `kube-proxy` uses the same bit.
const MASQUERADE_MARK: u32 = 0x4000;
/// Clients with session affinity that a machine remembers.
const CLIENTS_MAX: u32 = 1 << 18;
/// Bits of the mark that name an endpoint while a client with session affinity gets one.
const ENDPOINT_MARK_SHIFT: u32 = 16;
const ENDPOINT_MARK_COUNT: u32 = (1 << 14) - 1;

/// Before and after the usual chains, so that firewalls and the tracking of connections see port 53.
const PRIORITY_FROM_DNS_SOCKET: i32 = -350;
const PRIORITY_TO_DNS_SOCKET: i32 = 350;
const PRIORITY_GUARD: i32 = -300;
const PRIORITY_CLIENTS: i32 = -110;
const PRIORITY_REDIRECT: i32 = -100;
const PRIORITY_REFUSE: i32 = -90;
const PRIORITY_UNDELIVERED: i32 = 0;
const PRIORITY_MASQUERADE: i32 = 100;

/// Namespace and name of a service.
type Owner = Arc<(String, String)>;

/// A table that only those kernels take which let this process change ports.
pub(crate) fn port_probe() -> Table {
    let rule = Rule::new([], Action::SetPort(DNS_SOCKET_PORT));
    let mut table = Table::new(Family::V4, "trireme-probe", "Trireme tries what the kernel knows");
    table.set_chain("probe", None, vec![rule]);
    table
}

/// The wanted service tables of one machine, kept up to date by [`ServicePlan::update`].
#[derive(Debug)]
pub(crate) struct ServicePlan {
    node: String,
    untracks_dns: bool,
    moves_dns: bool,
    tunnel_port: Option<u16>,
    settings: NetworkSettings,
    local: LocalNodes,
    /// The services that claim a front, in the order of their names. The first one gets it.
    claims: BTreeMap<Front, Vec<(Owner, Arc<Target>)>>,
    owned: BTreeMap<Owner, Vec<Front>>,
    tables: [FamilyTable; 2],
    /// UDP fronts that changed since [`ServicePlan::take_changed_udp`].
    changed_udp: BTreeSet<Front>,
}

/// The table of one address family, with what decides about its rules.
#[derive(Debug)]
struct FamilyTable {
    table: Table,
    shape: Shape,
    /// The shape that the table's chains have.
    written: Option<Shape>,
}

/// Facts that decide which rules exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shape {
    service_cidrs: Vec<AddressRange>,
    /// Those of them in which neither this machine nor another node has an address.
    closed_cidrs: Vec<AddressRange>,
    pod_cidrs: Vec<AddressRange>,
    local_pod_cidrs: Vec<AddressRange>,
    dns_addresses: Vec<IpAddr>,
    /// Pods' DNS queries over UDP bypass conntrack.
    untracks_dns: bool,
    /// The DNS daemon listens at [`DNS_SOCKET_PORT`].
    moves_dns: bool,
    /// UDP port of the tunnel between nodes; `None` if the cluster has no other machine.
    tunnel_port: Option<u16>,
    /// For callers inside the cluster, then for those outside: numbers of endpoints, and the same with session affinity.
    scopes: [ScopeShape; 2],
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ScopeShape {
    counts: BTreeSet<u32>,
    sticky_counts: BTreeSet<u32>,
    affinity_seconds: BTreeSet<u32>,
}

/// Callers for which a family of maps is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Every caller, or only those inside the cluster if the front has maps for the others.
    Inside,
    /// Callers outside the cluster, whose address endpoints see.
    Outside,
}

impl Scope {
    const ALL: [Self; 2] = [Self::Inside, Self::Outside];

    fn name(self, name: &str) -> String {
        match self {
            Self::Inside => name.to_owned(),
            Self::Outside => format!("outside-{name}"),
        }
    }
}

impl ServicePlan {
    /// An empty plan for the machine of this node, to be written as this table.
    pub(crate) fn new(node: &str, table: &str) -> Self {
        Self {
            node: node.to_owned(),
            untracks_dns: false,
            moves_dns: false,
            tunnel_port: None,
            settings: NetworkSettings::default(),
            local: LocalNodes::default(),
            claims: BTreeMap::new(),
            owned: BTreeMap::new(),
            tables: [Family::V4, Family::V6].map(|family| FamilyTable::new(family, table)),
            changed_udp: BTreeSet::new(),
        }
    }

    /// Lets pods' DNS queries over UDP bypass conntrack. Only for the built-in CNI plugin: others may depend on conntrack.
    pub(crate) fn untrack_dns(mut self) -> Self {
        self.untracks_dns = true;
        self
    }

    /// Sets if DNS queries go to [`DNS_SOCKET_PORT`]. That needs a kernel that takes [`port_probe`].
    pub(crate) fn move_dns(self, moves_dns: bool) -> Self {
        Self { moves_dns, ..self }
    }

    /// Lets node ports answer at these addresses, too.
    pub(crate) fn with_node_port_ips(mut self, addresses: &[IpAddr]) -> Self {
        self.local.node_port_ips = addresses.iter().copied().collect();
        self
    }

    /// Keeps everything but nodes away from the tunnel at this UDP port.
    pub(crate) fn guard_tunnel(mut self, port: u16) -> Self {
        self.tunnel_port = Some(port);
        self
    }

    /// The wanted tables, for tests.
    #[cfg(test)]
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Table> {
        let used = self.tables.iter().filter(|family| family.is_used());
        used.map(|family| &family.table)
    }

    /// The wanted tables. There is none for an address family that the cluster does not use: the kernel may lack it.
    pub(crate) fn tables_mut(&mut self) -> impl Iterator<Item = &mut Table> {
        let used = self.tables.iter_mut().filter(|family| family.is_used());
        used.map(|family| &mut family.table)
    }

    /// The nodes that run on this machine.
    pub(crate) fn local(&self) -> &LocalNodes {
        &self.local
    }

    /// Takes the UDP fronts that changed, each with the endpoints that flows may keep.
    pub(crate) fn take_changed_udp(&mut self) -> BTreeMap<Front, Vec<SocketAddr>> {
        let serving = |front: Front| {
            let target = self.claims.get(&front).and_then(|claims| claims.first());
            (
                front,
                target.map(|(_, target)| target.serving.clone()).unwrap_or_default(),
            )
        };
        std::mem::take(&mut self.changed_udp).into_iter().map(serving).collect()
    }

    /// True if the changes alter the fronts of every service, as new addresses of this machine do.
    pub(crate) fn needs_all(&self, state: &NetworkState, changes: &Changes, machine: &BTreeSet<IpAddr>) -> bool {
        changes
            .keys
            .iter()
            .any(|key| matches!(key, Key::Settings | Key::Node(_)))
            && (self.settings != state.settings || self.local != self.find_local(state, machine))
    }

    fn find_local(&self, state: &NetworkState, machine: &BTreeSet<IpAddr>) -> LocalNodes {
        LocalNodes {
            node_port_ips: self.local.node_port_ips.clone(),
            ..LocalNodes::find(&state.nodes, &self.node, machine)
        }
    }

    /// Brings the plan to a newer state. `machine` holds the addresses of this machine.
    pub(crate) fn update(&mut self, state: &NetworkState, changes: &Changes, machine: &BTreeSet<IpAddr>) {
        let concerns_all = |key: &Key| matches!(key, Key::Settings | Key::Node(_));
        let mut is_complete = changes.all;
        if changes.all || changes.keys.iter().any(concerns_all) {
            let local = self.find_local(state, machine);
            if self.local != local || self.settings != state.settings {
                (self.local, self.settings) = (local, state.settings.clone());
                is_complete = true;
                self.update_ranges();
            }
            let nodes = state.nodes.values();
            let nodes = nodes.flat_map(|node| node.addresses.iter().chain(&node.external_addresses));
            let nodes: BTreeSet<IpAddr> = nodes.filter_map(|text| text.parse().ok()).collect();
            self.close_ranges(&(machine | &nodes));
            self.update_tunnel(&nodes, machine);
            self.update_announced(state);
        }
        if is_complete {
            let known = self
                .owned
                .keys()
                .filter(|owner| !state.services.contains_key(&***owner));
            let gone: Vec<Owner> = known.cloned().collect();
            for owner in gone {
                self.set_fronts(&owner, BTreeMap::new());
            }
            for name in state.services.keys() {
                self.update_service(state, name);
            }
        } else {
            for key in &changes.keys {
                if let Key::Service(namespace, name) = key {
                    self.update_service(state, &(namespace.clone(), name.clone()));
                }
            }
        }
        for family in &mut self.tables {
            family.write_chains();
        }
    }

    fn update_ranges(&mut self) {
        let pod_cidrs = range::parse_all(&self.settings.pod_cidrs);
        let service_cidrs = range::parse_all(&self.settings.service_cidrs);
        let dns_addresses: Vec<IpAddr> = self
            .settings
            .dns_addresses
            .iter()
            .filter_map(|text| text.parse().ok())
            .collect();
        for FamilyTable { table, shape, .. } in &mut self.tables {
            let family = table.family;
            let of_family = |ranges: &[AddressRange]| -> Vec<AddressRange> {
                let ranges = ranges.iter().filter(|range| Family::of(range.first()) == family);
                ranges.copied().collect()
            };
            shape.service_cidrs = of_family(&service_cidrs);
            shape.pod_cidrs = of_family(&pod_cidrs);
            let local: Vec<AddressRange> = self.local.pod_cidrs.iter().copied().collect();
            shape.local_pod_cidrs = of_family(&local);
            if shape.local_pod_cidrs.is_empty() {
                // Another network plugin chooses the addresses. Pods of other nodes never come here with a service's address.
                shape.local_pod_cidrs.clone_from(&shape.pod_cidrs);
            }
            let addresses = dns_addresses.iter().filter(|address| Family::of(**address) == family);
            shape.dns_addresses = addresses.copied().collect();
            shape.moves_dns = self.moves_dns && !shape.dns_addresses.is_empty();
            shape.untracks_dns = self.untracks_dns && !shape.dns_addresses.is_empty();
        }
    }

    fn dns_addresses(&self) -> Vec<IpAddr> {
        let addresses = self.tables.iter().flat_map(|family| &family.shape.dns_addresses);
        addresses.copied().collect()
    }

    /// Notes the addresses that this machine has, or may take over, for load balancers only.
    fn update_announced(&mut self, state: &NetworkState) {
        let own = self.local.names.iter().filter_map(|name| state.nodes.get(name));
        let texts = own.flat_map(|node| node.announced_addresses.iter().chain(node.standby_addresses.keys()));
        let announced: BTreeSet<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
        let announced = &announced - &self.local.all_addresses;
        for family in &mut self.tables {
            fill_addresses(&mut family.table, "announced", &announced);
        }
    }

    /// `nodes` are the addresses of all nodes.
    fn update_tunnel(&mut self, nodes: &BTreeSet<IpAddr>, machine: &BTreeSet<IpAddr>) {
        // A cluster on one machine has no tunnel, and leaves the port to other programs.
        let is_spread = nodes.iter().any(|node| !node.is_loopback() && !machine.contains(node));
        for FamilyTable { table, shape, .. } in &mut self.tables {
            let mut own = self.local.addresses.iter();
            let has_family = own.any(|address| Family::of(*address) == table.family);
            shape.tunnel_port = self.tunnel_port.filter(|_| is_spread && has_family);
            fill_addresses(table, "nodes", nodes);
        }
    }

    /// Finds the ranges in which every address is a service's. A cluster can be in the network of its machines by mistake; that
    /// must not cut them off.
    fn close_ranges(&mut self, machines: &BTreeSet<IpAddr>) {
        for FamilyTable { shape, .. } in &mut self.tables {
            let is_own = |range: &AddressRange, address: &IpAddr| {
                range.contains(*address) && !shape.dns_addresses.contains(address)
            };
            let is_closed = |range: &&AddressRange| !machines.iter().any(|address| is_own(range, address));
            shape.closed_cidrs = shape.service_cidrs.iter().filter(is_closed).copied().collect();
        }
    }

    fn update_service(&mut self, state: &NetworkState, name: &(String, String)) {
        let owner = match self.owned.get_key_value(name) {
            Some((owner, _)) => Arc::clone(owner),
            None => Arc::new(name.clone()),
        };
        let service = state.services.get(name);
        let wanted = service.map(|service| fronts(service, &self.local)).unwrap_or_default();
        let own_dns = self.dns_addresses();
        // The DNS daemon answers at the DNS addresses.
        let wanted = wanted
            .into_iter()
            .filter(|(front, _)| !own_dns.contains(&front.address))
            .map(|(front, target)| (front, Arc::new(target)));
        self.set_fronts(&owner, wanted.collect());
    }

    /// Replaces the fronts that a service claims.
    fn set_fronts(&mut self, owner: &Owner, wanted: BTreeMap<Front, Arc<Target>>) {
        let old = self.owned.remove(owner).unwrap_or_default();
        for front in old {
            if !wanted.contains_key(&front) {
                self.set_claim(owner, front, None);
            }
        }
        if !wanted.is_empty() {
            self.owned.insert(Arc::clone(owner), wanted.keys().copied().collect());
        }
        for (front, target) in wanted {
            self.set_claim(owner, front, Some(target));
        }
    }

    fn set_claim(&mut self, owner: &Owner, front: Front, target: Option<Arc<Target>>) {
        let claims = self.claims.entry(front).or_default();
        let before = claims.first().map(|(_, target)| Arc::clone(target));
        let place = claims.binary_search_by(|(claimant, _)| claimant.cmp(owner));
        match (place, target) {
            (Ok(place), Some(target)) => claims[place].1 = target,
            (Ok(place), None) => {
                claims.remove(place);
            }
            (Err(place), Some(target)) => claims.insert(place, (Arc::clone(owner), target)),
            (Err(_), None) => {}
        }
        let after = claims.first().map(|(_, target)| Arc::clone(target));
        if claims.is_empty() {
            self.claims.remove(&front);
        }
        if before == after {
            return;
        }
        if front.protocol == Protocol::Udp {
            self.changed_udp.insert(front);
        }
        let is_cluster_ip = |target: &Option<Arc<Target>>| target.as_ref().is_some_and(|target| !target.is_external);
        if is_cluster_ip(&before) != is_cluster_ip(&after) {
            self.update_cluster_ip(front.address);
        }
        let family = &mut self.tables[usize::from(front.address.is_ipv6())];
        if let Some(before) = before {
            for (set, key, _) in elements(front, &before) {
                family.table.remove(&set, &key);
            }
        }
        if let Some(after) = after {
            family.add_sets(&after);
            for (set, key, value) in elements(front, &after) {
                family.table.put(&set, key, value);
            }
        }
    }

    /// A cluster IP is known as long as one port of it is.
    fn update_cluster_ip(&mut self, address: IpAddr) {
        let at = |protocol, port| Front {
            address,
            protocol,
            port,
        };
        let mut fronts = self.claims.range(at(Protocol::Tcp, 0)..=at(Protocol::Sctp, u16::MAX));
        let is_known = fronts.any(|(_, claims)| claims.first().is_some_and(|(_, target)| !target.is_external));
        let table = &mut self.tables[usize::from(address.is_ipv6())].table;
        let key = BytesBuilder::default().address(address).build();
        if is_known {
            table.put("cluster-ips", key, Bytes::default());
        } else {
            table.remove("cluster-ips", &key);
        }
    }
}

/// Elements that make up a front, each with its set.
fn elements(front: Front, target: &Target) -> Vec<(String, Bytes, Bytes)> {
    let mut elements = Vec::with_capacity(2 + target.endpoints.len());
    let mut put = |set: &str, key: Bytes| elements.push((set.to_owned(), key, Bytes::default()));
    if !target.clients.is_empty() {
        put("restricted", front.bytes());
        let of_family = |range: &&AddressRange| range.first().is_ipv4() == front.address.is_ipv4();
        for range in target.clients.iter().filter(of_family) {
            let first = front.key().address(range.first()).build();
            let last = front.key().address(range.last()).build();
            put("clients", [first, last].concat().into());
        }
    }
    if target.is_direct {
        put("direct", front.bytes());
        return elements;
    }
    if target.is_external {
        put("external", front.bytes());
    }
    if !target.is_served {
        put("refused", front.bytes());
    } else if target.endpoints.is_empty() {
        put("dropped", front.bytes());
    }
    if target.outside.is_some() && target.is_served {
        put("local-only", front.bytes());
    }
    add_endpoints(&mut elements, front, target, Scope::Inside, &target.endpoints);
    if let Some(outside) = &target.outside {
        add_endpoints(&mut elements, front, target, Scope::Outside, outside);
    }
    elements
}

fn add_endpoints(
    elements: &mut Vec<(String, Bytes, Bytes)>,
    front: Front,
    target: &Target,
    scope: Scope,
    endpoints: &[SocketAddr],
) {
    let count = endpoints.len();
    if count == 0 {
        return;
    }
    let slot = |number: usize| front.key().number(u32::try_from(number).unwrap_or(u32::MAX)).build();
    if target.affinity_seconds == 0 {
        let map = scope.name(&format!("endpoints-{count}"));
        let all = endpoints.iter().enumerate();
        elements.extend(all.map(|(number, endpoint)| (map.clone(), slot(number), endpoint_bytes(*endpoint))));
        return;
    }
    elements.push((
        scope.name(&format!("sticky-{}s", target.affinity_seconds)),
        front.bytes(),
        Bytes::default(),
    ));
    let choices = scope.name(&format!("sticky-{count}"));
    let map = scope.name("sticky-endpoints");
    let mut taken = BTreeSet::new();
    for (number, endpoint) in endpoints.iter().enumerate() {
        let bytes = endpoint_bytes(*endpoint);
        let mark = endpoint_mark(&bytes, &mut taken);
        elements.push((
            choices.clone(),
            slot(number),
            BytesBuilder::default().number(mark).build(),
        ));
        for mark in [mark, mark | MASQUERADE_MARK] {
            elements.push((map.clone(), front.key().number(mark).build(), bytes.clone()));
        }
    }
}

/// The mark that stands for an endpoint of a front. It depends on the endpoint alone, unless two of one front collide, so a
/// client keeps its endpoint while others come and go.
fn endpoint_mark(endpoint: &[u8], taken: &mut BTreeSet<u32>) -> u32 {
    // FNV-1a: stable across versions, which the standard library's hashes are not.
    let hash = endpoint.iter().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    let mut number = hash % ENDPOINT_MARK_COUNT;
    // A front with more endpoints than there are numbers gives some of them the same one.
    for _ in 0..ENDPOINT_MARK_COUNT {
        if taken.insert(number) {
            break;
        }
        number = (number + 1) % ENDPOINT_MARK_COUNT;
    }
    (number + 1) << ENDPOINT_MARK_SHIFT
}

impl FamilyTable {
    fn new(family: Family, name: &str) -> Self {
        let mut table = Table::new(family, name, "Trireme sends packets for services to their endpoints");
        for set in ["cluster-ips", "announced"] {
            table.add_set(set, &[Field::Destination], &[], SetKind::Exact);
        }
        table.add_set("nodes", &[Field::Source], &[], SetKind::Exact);
        for set in ["external", "refused", "dropped", "local-only", "restricted", "direct"] {
            table.add_set(set, &FRONT, &[], SetKind::Exact);
        }
        table.add_set("clients", &front_and(Field::Source), &[], SetKind::Ranges);
        Self {
            table,
            shape: Shape::default(),
            written: None,
        }
    }

    fn is_used(&self) -> bool {
        self.table.is_written() || self.shape != Shape::default()
    }

    /// Adds the maps that a target's elements need.
    fn add_sets(&mut self, target: &Target) {
        let lists = [Some(&target.endpoints), target.outside.as_ref()];
        for ((scope, list), shape) in Scope::ALL.into_iter().zip(lists).zip(&mut self.shape.scopes) {
            let count = list.map_or(0, Vec::len);
            let Ok(count) = u32::try_from(count) else { continue };
            if count == 0 {
                continue;
            }
            let slot = front_and(Field::Random(count));
            let endpoint = [Field::Destination, Field::Port];
            if target.affinity_seconds == 0 {
                if shape.counts.insert(count) {
                    let name = scope.name(&format!("endpoints-{count}"));
                    self.table.add_set(&name, &slot, &endpoint, SetKind::Exact);
                }
                continue;
            }
            if shape.affinity_seconds.insert(target.affinity_seconds) {
                let name = scope.name(&format!("sticky-{}s", target.affinity_seconds));
                self.table.add_set(&name, &FRONT, &[], SetKind::Exact);
                let kind = SetKind::Dynamic { size_max: CLIENTS_MAX };
                let client = client_key();
                self.table.add_set("sticky-clients", &client, &[Field::Mark], kind);
                let key = front_and(Field::Mark);
                let name = scope.name("sticky-endpoints");
                self.table.add_set(&name, &key, &endpoint, SetKind::Exact);
            }
            if shape.sticky_counts.insert(count) {
                let name = scope.name(&format!("sticky-{count}"));
                self.table.add_set(&name, &slot, &[Field::Mark], SetKind::Exact);
            }
        }
    }

    /// Brings the chains to the shape.
    fn write_chains(&mut self) {
        if self.written.as_ref() == Some(&self.shape) {
            return;
        }
        let shape = self.shape.clone();
        self.written = Some(shape.clone());
        let base = |kind, hook, priority| Some(Base { kind, hook, priority });
        let (filter, nat) = (BaseKind::Filter, BaseKind::Nat);
        let table = &mut self.table;
        if table.family == Family::V4 {
            table.set_chain(
                "guard",
                base(filter, Hook::Prerouting, PRIORITY_GUARD),
                loopback_rules(),
            );
        }
        for (name, hook) in [
            ("clients-prerouting", Hook::Prerouting),
            ("clients-output", Hook::Output),
        ] {
            table.set_chain(name, base(filter, hook, PRIORITY_CLIENTS), client_rules(&shape));
        }
        table.set_chain("services", None, endpoint_rules(&shape, Scope::Inside));
        table.set_chain("outside-services", None, endpoint_rules(&shape, Scope::Outside));
        table.set_chain("from-elsewhere", None, elsewhere_rules(&shape));
        for (scope, shape_of_scope) in Scope::ALL.into_iter().zip(&shape.scopes) {
            for seconds in &shape_of_scope.affinity_seconds {
                let name = scope.name(&format!("affinity-{seconds}s"));
                table.set_chain(&name, None, affinity_rules(shape_of_scope, scope, *seconds));
            }
        }
        let is_local = shape.local_pod_cidrs.iter().map(|range| from(*range));
        let mut mark_rules: Vec<Rule> = is_local
            .clone()
            .map(|condition| Rule::new([condition], Action::Return))
            .collect();
        mark_rules.push(Rule::new([], mark_masquerade()));
        table.set_chain("mark-unless-pod", None, mark_rules);
        write_dns_chains(table, &shape);
        let mut arriving: Vec<Rule> = is_local
            .map(|condition| Rule::new([condition], Action::Goto("services".into())).comment("pods of this machine"))
            .collect();
        let other_pods = shape.pod_cidrs.iter().map(|range| {
            Rule::new([from(*range)], Action::Goto("from-elsewhere".into())).comment("pods of other machines")
        });
        arriving.extend(other_pods);
        arriving.push(
            Rule::new([front_in("local-only")], Action::Goto("outside-services".into()))
                .comment("external policy Local: endpoints see the caller"),
        );
        arriving.push(Rule::new([], Action::Goto("from-elsewhere".into())));
        table.set_chain("prerouting", base(nat, Hook::Prerouting, PRIORITY_REDIRECT), arriving);
        let leaving = vec![Rule::new([], Action::Goto("from-elsewhere".into()))];
        table.set_chain("output", base(nat, Hook::Output, PRIORITY_REDIRECT), leaving);
        for (name, hook) in [("refuse-prerouting", Hook::Prerouting), ("refuse-output", Hook::Output)] {
            let rules = [tunnel_rules(&shape, hook), refuse_rules(&shape, hook)].concat();
            table.set_chain(name, base(filter, hook, PRIORITY_REFUSE), rules);
        }
        write_tunnel_chains(table, &shape);
        let undelivered = shape.dns_addresses.iter().map(|address| {
            let rule = Rule::new([Match::Undelivered(*address)], Action::Drop);
            rule.comment("while the DNS daemon restarts, clients must ask again, not give up")
        });
        table.set_chain(
            "dns-output",
            base(filter, Hook::Output, PRIORITY_UNDELIVERED),
            undelivered.collect(),
        );
        let masquerade = vec![
            // The mark must not reach packets that carry this one through a tunnel.
            Rule::new(
                [],
                Action::Mark {
                    and: !MASQUERADE_MARK,
                    or: 0,
                },
            ),
            Rule::new([], Action::Masquerade),
        ];
        table.set_chain("masquerade-services", None, masquerade);
        table.set_chain(
            "postrouting",
            base(nat, Hook::Postrouting, PRIORITY_MASQUERADE),
            leave_rules(&shape, table.family),
        );
    }
}

/// Makes the addresses of the table's family the only elements of a set.
fn fill_addresses(table: &mut Table, set: &str, addresses: &BTreeSet<IpAddr>) {
    let own = addresses.iter().filter(|address| Family::of(**address) == table.family);
    let elements = own.map(|address| (BytesBuilder::default().address(*address).build(), Bytes::default()));
    let elements: BTreeMap<Bytes, Bytes> = elements.collect();
    table.fill(set, &elements);
}

fn front_and(last: Field) -> Vec<Field> {
    FRONT.into_iter().chain([last]).collect()
}

fn client_key() -> Vec<Field> {
    [Field::Source].into_iter().chain(FRONT).collect()
}

fn from(range: AddressRange) -> Match {
    Match::Range {
        field: Field::Source,
        range,
        is_negated: false,
    }
}

fn to(range: AddressRange, is_negated: bool) -> Match {
    Match::Range {
        field: Field::Destination,
        range,
        is_negated,
    }
}

fn front_in(set: &str) -> Match {
    Match::In {
        key: FRONT.to_vec(),
        set: set.to_owned(),
        is_negated: false,
    }
}

fn address_in(field: Field, set: &str) -> Match {
    Match::In {
        key: vec![field],
        set: set.to_owned(),
        is_negated: false,
    }
}

const fn mark_masquerade() -> Action {
    Action::Mark {
        and: u32::MAX,
        or: MASQUERADE_MARK,
    }
}

/// Drops packets of others to and from loopback addresses. Programs trust such addresses.
fn loopback_rules() -> Vec<Rule> {
    let loopback = AddressRange::single(Ipv4Addr::LOCALHOST.into()).widen(8);
    let rules = [to(loopback, false), from(loopback)].map(|end| {
        let rule = Rule::new([Match::NotFromLoopback, end], Action::Drop);
        rule.comment("route_localnet must not open this machine's loopback addresses to others")
    });
    rules.into()
}

/// Drops callers that the source ranges of a load balancer exclude. Refuses what no service takes at an announced address.
fn client_rules(shape: &Shape) -> Vec<Rule> {
    let is_stranger = Match::In {
        key: front_and(Field::Source),
        set: "clients".to_owned(),
        is_negated: true,
    };
    // The node and its pods also open connections from the address and the ports of a load balancer.
    let mut rules = vec![Rule::new([Match::KnownConnection], Action::Return)];
    let insiders = shape.pod_cidrs.iter().copied().map(from);
    rules.extend(insiders.chain([address_in(Field::Source, "nodes")]).map(|insider| {
        Rule::new([front_in("direct"), insider], Action::Return).comment("the front is also the service's endpoint")
    }));
    rules.push(
        Rule::new([front_in("restricted"), is_stranger], Action::Drop).comment("not in loadBalancerSourceRanges"),
    );
    // Programs of the machine and host ports answer at all its addresses. ICMP passes, since IPv6 finds neighbours by it.
    let is_other_port = Match::In {
        key: FRONT.to_vec(),
        set: "external".to_owned(),
        is_negated: true,
    };
    for (protocol, action) in [
        (Protocol::Tcp, Action::Reset),
        (Protocol::Udp, Action::Reject),
        (Protocol::Sctp, Action::Reject),
    ] {
        for (front, comment) in [
            (is_other_port.clone(), "not a port of this load balancer"),
            (front_in("refused"), "no endpoint"),
        ] {
            let matches = [
                Match::Protocol(protocol),
                address_in(Field::Destination, "announced"),
                front,
            ];
            rules.push(Rule::new(matches, action.clone()).comment(comment));
        }
    }
    rules
}

/// Writes the chains that bring DNS queries to the daemon.
fn write_dns_chains(table: &mut Table, shape: &Shape) {
    let base = |hook, priority| {
        Some(Base {
            kind: BaseKind::Filter,
            hook,
            priority,
        })
    };
    let servers = shape.dns_addresses.iter().copied().map(AddressRange::single);
    let (mut to_socket, mut from_socket) = (Vec::new(), Vec::new());
    for server in servers.filter(|_| shape.moves_dns) {
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            let query = [
                to(server, false),
                Match::Protocol(protocol),
                Match::Ports(DNS_PORT, DNS_PORT),
            ];
            to_socket.push(Rule::new(query, Action::SetPort(DNS_SOCKET_PORT)));
            let answer = [
                from(server),
                Match::Protocol(protocol),
                Match::SourcePort(DNS_SOCKET_PORT),
            ];
            from_socket.push(Rule::new(answer, Action::SetSourcePort(DNS_PORT)));
        }
    }
    if shape.moves_dns {
        table.set_chain("to-dns-socket", base(Hook::Input, PRIORITY_TO_DNS_SOCKET), to_socket);
        table.set_chain(
            "from-dns-socket",
            base(Hook::Output, PRIORITY_FROM_DNS_SOCKET),
            from_socket,
        );
    }
    if shape.untracks_dns {
        for (name, hook) in [("queries", Hook::Prerouting), ("answers", Hook::Output)] {
            table.set_chain(name, base(hook, PRIORITY_GUARD), untracked_rules(shape, hook));
        }
    }
}

/// Leaves DNS queries alone.
fn dns_rules(shape: &Shape) -> Vec<Rule> {
    let addresses = shape.dns_addresses.iter();
    let rule = |address: &IpAddr| Rule::new([to(AddressRange::single(*address), false)], Action::Return);
    addresses
        .map(|address| rule(address).comment("this node answers DNS queries"))
        .collect()
}

/// Keeps DNS queries out of the conntrack table. There are so many that they would displace connections.
fn untracked_rules(shape: &Shape, hook: Hook) -> Vec<Rule> {
    let mut rules = Vec::new();
    for server in shape.dns_addresses.iter().copied().map(AddressRange::single) {
        for pods in &shape.local_pod_cidrs {
            let is_udp = Match::Protocol(Protocol::Udp);
            let matches = match hook {
                Hook::Prerouting => vec![from(*pods), to(server, false), is_udp],
                _ => vec![from(server), to(*pods, false), is_udp],
            };
            rules.push(Rule::new(matches, Action::Untrack));
        }
    }
    rules
}

/// Callers whose address would keep the answer from coming back this way.
fn elsewhere_rules(shape: &Shape) -> Vec<Rule> {
    let mut rules = dns_rules(shape);
    let ranges = shape.service_cidrs.iter();
    rules.extend(ranges.map(|range| Rule::new([to(*range, false)], mark_masquerade())));
    rules.push(Rule::new([front_in("external")], mark_masquerade()));
    rules.push(Rule::new([], Action::Goto("services".into())));
    rules
}

/// Sends connections to the endpoints of a scope.
fn endpoint_rules(shape: &Shape, scope: Scope) -> Vec<Rule> {
    let shape = &shape.scopes[usize::from(scope == Scope::Outside)];
    let affinities = shape.affinity_seconds.iter().map(|seconds| {
        let fronts = front_in(&scope.name(&format!("sticky-{seconds}s")));
        Rule::new([fronts], Action::Goto(scope.name(&format!("affinity-{seconds}s"))))
    });
    let counts = shape.counts.iter().map(|count| {
        let redirect = Action::Redirect {
            key: front_and(Field::Random(*count)),
            map: scope.name(&format!("endpoints-{count}")),
        };
        Rule::new([], redirect)
    });
    let mut rules: Vec<Rule> = affinities.chain(counts).collect();
    if scope == Scope::Outside {
        rules.push(Rule::new([], Action::Drop).comment("external policy Local: no endpoint on this node"));
    }
    rules
}

/// Gives a client the endpoint that it had, or a new one. The mark carries the endpoint's number meanwhile.
fn affinity_rules(shape: &ScopeShape, scope: Scope, seconds: u32) -> Vec<Rule> {
    let remember = || Action::Remember {
        key: client_key(),
        map: "sticky-clients".to_owned(),
        seconds,
    };
    let mut redirect = Vec::new();
    if scope == Scope::Inside {
        redirect.push(Rule::new([], Action::Jump("mark-unless-pod".into())));
    }
    let to_marked = Action::Redirect {
        key: front_and(Field::Mark),
        map: scope.name("sticky-endpoints"),
    };
    redirect.push(Rule::new([], to_marked));

    let mut rules = vec![Rule::new([], Action::Mark { and: 0, or: 0 })];
    let known = Action::MarkFrom {
        key: client_key(),
        map: "sticky-clients".to_owned(),
    };
    rules.push(Rule::new([], known));
    rules.push(Rule::new([Match::AnyMark], remember()));
    rules.extend(redirect.iter().cloned());
    // The client is new, or its endpoint is gone.
    let forget = Action::Forget {
        key: client_key(),
        map: "sticky-clients".to_owned(),
    };
    rules.push(Rule::new([], forget));
    rules.extend(shape.sticky_counts.iter().map(|count| {
        let choose = Action::MarkFrom {
            key: front_and(Field::Random(*count)),
            map: scope.name(&format!("sticky-{count}")),
        };
        Rule::new([], choose)
    }));
    rules.push(Rule::new([], remember()));
    rules.extend(redirect);
    rules
}

/// Refuses connections at once.
fn refuse(condition: &Match, comment: &'static str) -> [Rule; 2] {
    let is_tcp = Match::Protocol(Protocol::Tcp);
    [
        Rule::new([is_tcp, condition.clone()], Action::Reset).comment(comment),
        Rule::new([condition.clone()], Action::Reject).comment(comment),
    ]
}

/// Drops arriving packets for the tunnel unless a node sent them. The packets in them can have any source address.
/// Also keeps pods from lowering the path MTU between nodes, which decides that of the tunnel and of new pods.
fn tunnel_rules(shape: &Shape, hook: Hook) -> Vec<Rule> {
    let Some(port) = shape.tunnel_port.filter(|_| hook == Hook::Prerouting) else {
        return Vec::new();
    };
    let is_stranger = Match::In {
        key: vec![Field::Source],
        set: "nodes".to_owned(),
        is_negated: true,
    };
    // Packets of services, and those that leave the pods' range, would go on with this node's address.
    let mut senders = vec![vec![is_stranger, Match::ToThisMachine], vec![Match::Redirected]];
    let leaving = shape.pod_cidrs.iter();
    senders.extend(leaving.map(|pods| vec![from(*pods), to(*pods, true)]));
    let rules = senders.into_iter().map(|sender| {
        let matches = [vec![Match::Protocol(Protocol::Udp), Match::Ports(port, port)], sender].concat();
        Rule::new(matches, Action::Drop).comment("only nodes use the tunnel")
    });
    let errors = shape.pod_cidrs.iter().map(|pods| {
        let to_node = address_in(Field::Destination, "nodes");
        Rule::new([Match::TooBig, from(*pods), to_node, Match::Translated], Action::Drop)
            .comment("pods do not lower the path MTU between nodes")
    });
    rules.chain(errors).collect()
}

/// Writes the chains that guard the tunnel's port. Its socket also gets broadcasts and multicasts, which [`tunnel_rules`] let pass.
fn write_tunnel_chains(table: &mut Table, shape: &Shape) {
    let Some(port) = shape.tunnel_port else {
        table.remove_chain("tunnel-input");
        table.remove_chain("tunnel-output");
        return;
    };
    let is_stranger = Match::In {
        key: vec![Field::Source],
        set: "nodes".to_owned(),
        is_negated: true,
    };
    let matches = [Match::Protocol(Protocol::Udp), Match::Ports(port, port), is_stranger];
    let rule = Rule::new(matches, Action::Drop).comment("only nodes use the tunnel");
    let base = Base {
        kind: BaseKind::Filter,
        hook: Hook::Input,
        priority: PRIORITY_REFUSE,
    };
    table.set_chain("tunnel-input", Some(base), vec![rule]);

    // Masquerading can choose the tunnel's port. The kernel would then pass another node's tunnel packets to the caller, as replies.
    let to_node = address_in(Field::Destination, "nodes");
    let rules = [Match::FromPod, Match::Redirected].map(|origin| {
        let matches = [
            Match::Protocol(Protocol::Udp),
            Match::SourcePort(port),
            origin,
            to_node.clone(),
        ];
        Rule::new(matches, Action::Drop).comment("only nodes use the tunnel")
    });
    let base = Base {
        hook: Hook::Postrouting,
        priority: PRIORITY_MASQUERADE + 1,
        ..base
    };
    table.set_chain("tunnel-output", Some(base), rules.into());
}

/// Ends packets for services that were not redirected, and those of connections to former pods.
fn refuse_rules(shape: &Shape, hook: Hook) -> Vec<Rule> {
    let done = [Match::KnownConnection, Match::Redirected];
    let mut rules: Vec<Rule> = done.map(|condition| Rule::new([condition], Action::Return)).into();
    rules.extend(dns_rules(shape));
    // After a loss of power, callers still have connections to former pods. They would ignore ICMP, and wait for 15 minutes.
    // The kernel refuses this lookup of routes for packets that the machine sends.
    let local_pods = shape.local_pod_cidrs.iter().filter(|_| hook == Hook::Prerouting);
    rules.extend(local_pods.map(|pods| {
        let matches = [to(*pods, false), Match::MidStream, Match::Unreachable];
        Rule::new(matches, Action::Reset).comment("connections to a pod that is gone")
    }));
    rules.extend(refuse(&front_in("refused"), "no endpoint"));
    rules.push(Rule::new([front_in("dropped")], Action::Drop).comment("no endpoint on this node"));
    rules.extend(refuse(
        &address_in(Field::Destination, "cluster-ips"),
        "not a port of this service",
    ));
    let ranges = shape.closed_cidrs.iter();
    rules.extend(ranges.map(|range| Rule::new([to(*range, false)], Action::Drop).comment("no such service")));
    rules
}

/// Gives packets this machine's address where the answer could not come back otherwise.
fn leave_rules(shape: &Shape, family: Family) -> Vec<Rule> {
    let mut rules = vec![Rule::new(
        [Match::Marked(MASQUERADE_MARK)],
        Action::Goto("masquerade-services".into()),
    )];
    if shape.pod_cidrs.is_empty() {
        return rules;
    }
    let multicast = match family {
        Family::V4 => "224.0.0.0/4",
        Family::V6 => "ff00::/8",
    };
    let inside = shape.pod_cidrs.iter().copied().chain(multicast.parse().ok());
    let inside: Vec<Match> = inside.map(|range| to(range, true)).collect();
    for range in &shape.local_pod_cidrs {
        let matches: Vec<Match> = [from(*range)].into_iter().chain(inside.iter().cloned()).collect();
        rules.push(Rule::new(matches, Action::Masquerade).comment("pods that leave the cluster"));
    }
    rules
}
