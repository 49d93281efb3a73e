//! Decides which endpoints answer at which addresses, as Kubernetes defines it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use trireme_proto::v1::{NetworkEndpoint, NetworkNode, NetworkService, NetworkServicePort};

use super::Protocol;
use super::table::{Bytes, BytesBuilder};
use crate::range;
use crate::range::AddressRange;

/// Port of DNS servers.
pub(crate) const DNS_PORT: u16 = 53;
/// Port of the DNS daemon's sockets. At 53, they would exclude a name server that listens on all addresses of the machine. Only
/// root can open this port, and clients of NFS and RPC use none below 512.
pub(crate) const DNS_SOCKET_PORT: u16 = 253;

/// An address at which a service or a pod answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Front {
    /// The address.
    pub address: IpAddr,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port.
    pub port: u16,
}

impl Front {
    /// The key of sets over `super::table::FRONT`.
    pub fn key(self) -> BytesBuilder {
        BytesBuilder::default()
            .address(self.address)
            .protocol(self.protocol)
            .port(self.port)
    }

    /// The same, as bytes.
    pub fn bytes(self) -> Bytes {
        self.key().build()
    }
}

/// Endpoints for the callers of a front.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// True for node ports and the addresses of load balancers, false for cluster IPs.
    pub is_external: bool,
    /// Endpoints for every caller; with external policy `Local` only for callers inside the cluster. In ascending order.
    pub endpoints: Vec<SocketAddr>,
    /// With external policy `Local`: endpoints for callers outside the cluster, whose address the endpoints see.
    pub outside: Option<Vec<SocketAddr>>,
    /// Some endpoint of the service works, perhaps one that this node must not use.
    pub is_served: bool,
    /// Time for which a client keeps its endpoint, in seconds; 0 without session affinity.
    pub affinity_seconds: u32,
    /// Clients that may call; empty means all.
    pub clients: Vec<AddressRange>,
    /// UDP only: every endpoint that serves. Flows to any other endpoint are ended.
    pub serving: Vec<SocketAddr>,
    /// A pod in the host's network listens at the front itself. Only `clients` counts, and only for callers outside the cluster.
    pub is_direct: bool,
}

/// The nodes that run on this machine, as services see them. There are several if a whole cluster runs on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalNodes {
    /// Name of the agent's own node.
    pub(crate) own_name: String,
    /// The nodes' names.
    pub(crate) names: BTreeSet<String>,
    /// The nodes' zones.
    pub(crate) zones: BTreeSet<String>,
    /// The nodes' primary addresses, at which node ports answer.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// Further addresses at which node ports answer.
    pub(crate) node_port_ips: BTreeSet<IpAddr>,
    /// All addresses of the nodes, and the external ones of the agent's own node.
    pub(crate) all_addresses: BTreeSet<IpAddr>,
    /// TCP ports of the machine's own programs, which services leave alone.
    pub(crate) host_ports: BTreeSet<u16>,
    /// Ranges of the nodes' pods.
    pub(crate) pod_cidrs: BTreeSet<AddressRange>,
    /// The agent's own node or its pods have loopback addresses, so endpoints of the other nodes may have them, too.
    pub(crate) shares_loopback: bool,
}

impl LocalNodes {
    /// Finds the nodes that are this machine: the agent's own one, and those that report only addresses which it reports.
    /// Further addresses of the machine tell nothing: it also has those of load balancers and of DNS. A node can report any
    /// address, so only the agent's own one tells the external addresses and the ports that are taken.
    pub(crate) fn find(nodes: &BTreeMap<String, NetworkNode>, own_name: &str, machine: &BTreeSet<IpAddr>) -> Self {
        let mut found = Self {
            own_name: own_name.to_owned(),
            names: [own_name.to_owned()].into(),
            ..Self::default()
        };
        let parse = |texts: &[String]| -> Vec<IpAddr> { texts.iter().filter_map(|text| text.parse().ok()).collect() };
        let own = nodes
            .get(own_name)
            .map(|node| parse(&node.addresses))
            .unwrap_or_default();
        // Every machine has loopback addresses. They tell something only in a local cluster, whose nodes all report one.
        let is_local_cluster = own.iter().any(IpAddr::is_loopback);
        let is_here = |address: &IpAddr| {
            machine.contains(address) && (own.contains(address) || (is_local_cluster && address.is_loopback()))
        };
        for node in nodes.values() {
            let addresses = parse(&node.addresses);
            if node.name == own_name {
                let ranges = range::parse_all(&node.pod_cidrs);
                found.shares_loopback = is_local_cluster || ranges.iter().any(|range| range.first().is_loopback());
                found.all_addresses.extend(parse(&node.external_addresses));
                let ports = node.host_ports.iter();
                found.host_ports = ports.filter_map(|port| u16::try_from(*port).ok()).collect();
            } else if addresses.is_empty() || !addresses.iter().all(is_here) {
                continue;
            }
            found.names.insert(node.name.clone());
            if !node.zone.is_empty() {
                found.zones.insert(node.zone.clone());
            }
            let primary = [IpAddr::is_ipv4, IpAddr::is_ipv6]
                .into_iter()
                .filter_map(|is_family| addresses.iter().copied().find(is_family));
            found.addresses.extend(primary);
            found.all_addresses.extend(&addresses);
            found.pod_cidrs.extend(range::parse_all(&node.pod_cidrs));
        }
        found
    }

    /// True for an endpoint on this machine. One of another node counts only if its address does not lead to another machine.
    fn has(&self, endpoint: &NetworkEndpoint) -> bool {
        let is_here = |address: IpAddr| {
            if address.is_loopback() && !self.shares_loopback {
                return false;
            }
            // Pods of the process runtime have loopback addresses outside 127.0.0.0/16.
            matches!(address, IpAddr::V4(ip) if ip.is_loopback() && ip.octets()[1] != 0)
                || self.addresses.contains(&address)
                || self.pod_cidrs.iter().any(|range| range.contains(address))
        };
        endpoint.node == self.own_name
            || (self.names.contains(&endpoint.node) && endpoint.address.parse::<IpAddr>().is_ok_and(is_here))
    }

    /// Returns the addresses at which this machine takes the traffic of a load balancer, in ascending order.
    fn balanced_addresses(&self, service: &NetworkService) -> BTreeSet<IpAddr> {
        let given = service.load_balancer_ips.iter().filter_map(|text| text.parse().ok());
        if !service.is_balanced_by_nodes {
            return given.collect();
        }
        let own = given.filter(|address| self.all_addresses.contains(address));
        // A router often translates an external address into the primary one.
        let with_primary = |own: IpAddr| {
            let primary = self.addresses.iter().copied();
            primary
                .filter(move |primary| primary.is_ipv4() == own.is_ipv4())
                .chain([own])
        };
        own.flat_map(with_primary).collect()
    }

    /// Number of ready endpoints on this machine, which load balancers ask for.
    pub(crate) fn count_ready(&self, service: &NetworkService) -> usize {
        let ready = |endpoint: &&NetworkEndpoint| endpoint.ready && self.has(endpoint);
        // An endpoint of both address families is listed twice.
        let names = service.endpoints.iter().filter(ready).map(|endpoint| {
            if endpoint.pod.is_empty() {
                &endpoint.address
            } else {
                &endpoint.pod
            }
        });
        names.collect::<BTreeSet<_>>().len()
    }
}

/// The fronts of a service on this machine, with what their callers get.
pub(crate) fn fronts(service: &NetworkService, local: &LocalNodes) -> Vec<(Front, Target)> {
    if !service.is_proxied || service.headless || service.cluster_ips.is_empty() {
        return Vec::new();
    }
    let balanced = local.balanced_addresses(service);
    let ports = service.ports.iter().enumerate();
    ports
        .flat_map(|(index, port)| fronts_of_port(service, local, &balanced, index, port))
        .collect()
}

/// Rounds a timeout of session affinity up to one of 256 values. Each value takes a chain that stays, and a rule that every new
/// connection passes.
fn round_affinity(seconds: u32) -> u32 {
    let step_seconds = match seconds {
        0..=60 => 1,
        61..=600 => 10,
        601..=3_600 => 60,
        _ => 900,
    };
    seconds.div_ceil(step_seconds).saturating_mul(step_seconds)
}

fn fronts_of_port(
    service: &NetworkService,
    local: &LocalNodes,
    balanced: &BTreeSet<IpAddr>,
    index: usize,
    port: &NetworkServicePort,
) -> Vec<(Front, Target)> {
    // Servers validate both.
    let (Some(protocol), Ok(number)) = (Protocol::parse(&port.protocol), u16::try_from(port.port)) else {
        return Vec::new();
    };
    let node_port = u16::try_from(port.node_port).unwrap_or(0);
    let mut fronts = Vec::new();
    for is_ipv4 in [true, false] {
        let choice = Choice::of(service, local, index, is_ipv4);
        let target = |is_external: bool, clients: &[AddressRange]| {
            let mut target = Target {
                is_external,
                is_served: !choice.everywhere.is_empty(),
                affinity_seconds: round_affinity(service.affinity_seconds),
                clients: clients.to_vec(),
                ..Target::default()
            };
            if protocol == Protocol::Udp {
                target.serving.clone_from(&choice.serving);
            }
            if is_external {
                target.endpoints.clone_from(&choice.cluster);
                target.outside = service.external_local.then(|| choice.local.clone());
            } else if service.internal_local {
                target.endpoints.clone_from(&choice.local);
            } else {
                target.endpoints.clone_from(&choice.cluster);
            }
            target
        };
        let of_family = |texts: &[String]| -> Vec<IpAddr> {
            let addresses = texts.iter().filter_map(|text| text.parse::<IpAddr>().ok());
            addresses.filter(|address| address.is_ipv4() == is_ipv4).collect()
        };
        let front = |address, port| Front {
            address,
            protocol,
            port,
        };
        let is_free = |front: &Front| {
            let is_host_port = protocol == Protocol::Tcp && local.host_ports.contains(&front.port);
            !is_host_port || !(local.addresses.contains(&front.address) || local.node_port_ips.contains(&front.address))
        };
        let cluster_ips = of_family(&service.cluster_ips);
        // Node ports exist in the service's families only.
        if node_port != 0 && !cluster_ips.is_empty() {
            let addresses = local.addresses.union(&local.node_port_ips);
            let addresses = addresses.filter(|address| address.is_ipv4() == is_ipv4);
            let of_nodes = addresses.map(|address| front(*address, node_port)).filter(is_free);
            fronts.extend(of_nodes.map(|front| (front, target(true, &[]))));
        }
        // The kernel refuses ranges that overlap.
        let clients = range::outermost(range::parse_all(&service.source_ranges));
        let of_balancer = balanced.iter().filter(|address| address.is_ipv4() == is_ipv4);
        for front in of_balancer.map(|address| front(*address, number)) {
            // The servers leave a node with a taken port in a load balancer only for a pod of the service's namespace.
            let is_direct = !is_free(&front);
            if !is_direct || !clients.is_empty() {
                fronts.push((
                    front,
                    Target {
                        is_direct,
                        ..target(true, &clients)
                    },
                ));
            }
        }
        let external = of_family(&service.external_ips).into_iter();
        fronts.extend(external.map(|address| (front(address, number), target(true, &[]))));
        let internal = cluster_ips.into_iter();
        fronts.extend(internal.map(|address| (front(address, number), target(false, &[]))));
    }
    fronts
}

/// Endpoints of one port and address family, by who may use them. All lists are in ascending order, without duplicates.
#[derive(Debug, Default)]
struct Choice {
    /// Those that policy `Cluster` and the topology hints leave for this machine.
    cluster: Vec<SocketAddr>,
    /// Those that policy `Local` leaves for this machine.
    local: Vec<SocketAddr>,
    /// Those that the service would use without policies and hints.
    everywhere: Vec<SocketAddr>,
    /// Every endpoint that takes packets, also beside better ones.
    serving: Vec<SocketAddr>,
}

impl Choice {
    fn of(service: &NetworkService, local: &LocalNodes, index: usize, is_ipv4: bool) -> Self {
        let usable = service.endpoints.iter().filter_map(|endpoint| {
            let address: IpAddr = endpoint.address.parse().ok()?;
            let port = u16::try_from(*endpoint.ports.get(index)?).ok()?;
            // The loopback address of another machine's pod would lead to this machine's own programs.
            let is_astray = address.is_loopback() && !endpoint.node.is_empty() && !local.has(endpoint);
            (address.is_ipv4() == is_ipv4 && port != 0 && !is_astray)
                .then(|| (endpoint, SocketAddr::new(address, port)))
        });
        let usable: Vec<(&NetworkEndpoint, SocketAddr)> = usable.collect();
        let pick = |condition: &dyn Fn(&NetworkEndpoint) -> bool| {
            let picked = usable.iter().filter(|(endpoint, _)| condition(endpoint));
            let picked: BTreeSet<SocketAddr> = picked.map(|(_, address)| *address).collect();
            picked.into_iter().collect::<Vec<_>>()
        };
        // Terminating endpoints that still serve are better than none.
        let with_fallback = |ready: Vec<SocketAddr>, is_near: &dyn Fn(&NetworkEndpoint) -> bool| {
            if ready.is_empty() {
                pick(&|endpoint| endpoint.serving && endpoint.terminating && is_near(endpoint))
            } else {
                ready
            }
        };
        let is_local = |endpoint: &NetworkEndpoint| local.has(endpoint);
        let is_hinted = hints(&usable, local);
        Self {
            cluster: with_fallback(pick(&|endpoint| endpoint.ready && is_hinted(endpoint)), &|_| true),
            local: with_fallback(pick(&|endpoint| endpoint.ready && is_local(endpoint)), &is_local),
            everywhere: with_fallback(pick(&|endpoint| endpoint.ready), &|_| true),
            serving: pick(&|endpoint| endpoint.ready || endpoint.serving),
        }
    }
}

/// The condition that topology hints put on endpoints. Hints count only if every ready endpoint has one and some endpoint is
/// meant for this machine; node hints come before zone hints.
fn hints<'a>(
    usable: &[(&NetworkEndpoint, SocketAddr)],
    local: &'a LocalNodes,
) -> impl Fn(&NetworkEndpoint) -> bool + 'a {
    let count = |hints: fn(&NetworkEndpoint) -> &Vec<String>, own: &BTreeSet<String>| {
        let mut ready = usable.iter().filter(|(endpoint, _)| endpoint.ready).peekable();
        let has_ready = ready.peek().is_some();
        let all_hinted = ready.clone().all(|(endpoint, _)| !hints(endpoint).is_empty());
        let any_own = ready.any(|(endpoint, _)| hints(endpoint).iter().any(|hint| own.contains(hint)));
        has_ready && all_hinted && any_own
    };
    let by_node = count(|endpoint| &endpoint.for_nodes, &local.names);
    let by_zone = !by_node && count(|endpoint| &endpoint.for_zones, &local.zones);
    move |endpoint| {
        if by_node {
            endpoint.for_nodes.iter().any(|node| local.names.contains(node))
        } else if by_zone {
            endpoint.for_zones.iter().any(|zone| local.zones.contains(zone))
        } else {
            true
        }
    }
}

#[cfg(test)]
#[test]
fn timeouts_of_affinity_have_few_values() {
    let values: BTreeSet<u32> = (1..=86_400).map(round_affinity).collect();
    assert_eq!(values.len(), 256);
    assert_eq!([0, 10, 125, 10_800].map(round_affinity), [0, 10, 130, 10_800]);
}

#[cfg(test)]
#[test]
fn a_node_takes_no_traffic_to_an_address_that_another_one_reports() {
    let node = |name: &str, internal: &str, external: &str| NetworkNode {
        name: name.into(),
        addresses: vec![internal.into()],
        external_addresses: vec![external.into()],
        ..NetworkNode::default()
    };
    let nodes = [
        node("own", "10.0.0.1", "192.0.2.1"),
        node("thief", "10.96.0.7", "192.0.2.2"),
    ];
    let nodes = nodes.into_iter().map(|node| (node.name.clone(), node)).collect();
    let local = LocalNodes::find(&nodes, "own", &BTreeSet::new());
    for (given, expected) in [
        (&["10.0.0.1", "10.96.0.7"][..], &["10.0.0.1"][..]),
        (&["192.0.2.1", "192.0.2.2"], &["10.0.0.1", "192.0.2.1"]),
        (&["10.96.0.7"], &[]),
    ] {
        let service = NetworkService {
            load_balancer_ips: given.iter().map(ToString::to_string).collect(),
            is_balanced_by_nodes: true,
            ..super::cases::service([])
        };
        let balanced = fronts(&service, &local).into_iter();
        let balanced = balanced.filter(|(front, target)| target.is_external && front.port == super::cases::PORT);
        let taken: Vec<String> = balanced.map(|(front, _)| front.address.to_string()).collect();
        assert_eq!(taken, expected, "{given:?}");
    }
}

#[cfg(test)]
#[test]
fn a_loopback_endpoint_counts_only_on_its_own_machine() {
    let local = LocalNodes::find(&BTreeMap::new(), "own", &BTreeSet::new());
    for (node, expected) in [("own", 1), ("", 1), ("thief", 0)] {
        let service = super::cases::service([NetworkEndpoint {
            node: node.into(),
            ..super::cases::endpoint("127.0.0.1")
        }]);
        assert_eq!(Choice::of(&service, &local, 0, true).cluster.len(), expected, "{node}");
    }
}

#[cfg(test)]
#[test]
fn only_a_local_cluster_shares_its_loopback_address() {
    let machine = BTreeSet::from(["127.0.0.1", "10.0.0.1"].map(|text| text.parse::<IpAddr>().unwrap()));
    for (own, other, expected) in [
        ("127.0.0.1", "127.0.0.1", true),
        ("10.0.0.1", "127.0.0.1", false),
        ("10.0.0.1", "10.0.0.1", false),
    ] {
        let nodes = [("own", own), ("other", other)].map(|(name, address)| {
            let node = NetworkNode {
                name: name.into(),
                addresses: vec![address.into()],
                ..NetworkNode::default()
            };
            (name.to_owned(), node)
        });
        let local = LocalNodes::find(&BTreeMap::from(nodes), "own", &machine);
        let endpoint = NetworkEndpoint {
            node: "other".into(),
            ..super::cases::endpoint("127.0.0.1")
        };
        assert_eq!(local.has(&endpoint), expected, "{own} {other}");
        assert_eq!(
            local.all_addresses.iter().any(IpAddr::is_loopback),
            expected,
            "{own} {other}"
        );
    }
}

#[cfg(test)]
#[test]
fn further_addresses_of_the_machine_do_not_make_a_node_local() {
    use super::cases::{BALANCER, NODE, address, state};
    const DNS: &str = "10.96.0.10";
    let machine = BTreeSet::from([NODE, BALANCER, DNS].map(address));
    for (reported, is_local) in [(BALANCER, false), (DNS, false), (NODE, true)] {
        let mut nodes = state([]).nodes;
        let thief = nodes.get_mut("there").unwrap();
        thief.addresses = vec![reported.into()];
        thief.external_addresses = vec![BALANCER.into()];
        let local = LocalNodes::find(&nodes, "here", &machine);
        assert_eq!(local.names.contains("there"), is_local, "{reported}");
        assert_eq!(local.all_addresses, BTreeSet::from([address(NODE)]), "{reported}");
    }
}

#[cfg(test)]
#[test]
fn loopback_pods_of_another_node_count_only_beside_own_ones() {
    use super::cases::{NODE, address, endpoint, state};
    for (own_range, expected) in [("10.200.1.0/24", false), ("127.2.0.0/24", true)] {
        let mut nodes = state([]).nodes;
        nodes.get_mut("here").unwrap().pod_cidrs = vec![own_range.into()];
        let other = nodes.get_mut("there").unwrap();
        other.addresses = vec![NODE.into()];
        other.pod_cidrs = vec!["127.1.0.0/24".into()];
        let local = LocalNodes::find(&nodes, "here", &BTreeSet::from([address(NODE)]));
        assert_eq!(local.has(&endpoint("127.1.0.2")), expected, "{own_range}");
    }
}
