//! The rules of Kubernetes for services, as calls with their expected outcome. The pure plan and the kernel are both judged by
//! them.
//!
//! The machine is node `here`, with the pods [`A`] and [`B`]. The pods [`C`] and [`D`] are on node `there`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use trireme_proto::v1::{NetworkEndpoint, NetworkNode, NetworkService, NetworkServicePort, NetworkSettings};

use super::Protocol;
use super::service_table::ServicePlan;
use super::services::LocalNodes;
use super::walk::{Machine, Outcome, Packet};
use crate::state::{Changes, NetworkState};

pub(crate) const NODE: &str = "10.77.0.1";
pub(crate) const OUTSIDE: &str = "10.77.0.9";
pub(crate) const A: &str = "10.200.1.2";
pub(crate) const B: &str = "10.200.1.3";
pub(crate) const C: &str = "10.200.2.2";
pub(crate) const D: &str = "10.200.2.3";
pub(crate) const CLUSTER_IP: &str = "10.96.0.7";
pub(crate) const BALANCER: &str = "10.88.0.7";
/// The port at which every pod answers.
pub(crate) const POD_PORT: u16 = 8080;
pub(crate) const PORT: u16 = 80;
pub(crate) const NODE_PORT: u16 = 30080;

/// The upper half of the IPv6 addresses that stand for IPv4 addresses in tests.
const TWIN_PREFIX: u128 = 0xfd00 << 112;

/// The IPv6 address that stands for an IPv4 address: `fd00::a0b:c0d` for 10.11.12.13.
pub(crate) fn twin(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => Ipv6Addr::from_bits(TWIN_PREFIX | u128::from(address.to_bits())).into(),
        IpAddr::V6(_) => address,
    }
}

/// Undoes [`twin`].
pub(crate) fn untwin(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) => Ipv4Addr::from_bits(u32::try_from(address.to_bits() ^ TWIN_PREFIX).unwrap()).into(),
        IpAddr::V4(_) => address,
    }
}

/// [`twin`] of an address or a range; any other text stays.
pub(crate) fn twin_text(text: &str) -> String {
    if let Ok(address) = text.parse::<IpAddr>() {
        return twin(address).to_string();
    }
    // The address of an interface keeps its host part.
    match text.parse::<ipnet::Ipv4Net>() {
        Ok(range) => format!("{}/{}", twin(range.addr().into()), range.prefix_len() + 96),
        Err(_) => text.to_owned(),
    }
}

/// The same network with IPv6 addresses.
pub(crate) fn in_ipv6(mut state: NetworkState) -> NetworkState {
    let mut texts: Vec<&mut String> = Vec::new();
    let settings = &mut state.settings;
    texts.extend(&mut settings.pod_cidrs);
    texts.extend(&mut settings.service_cidrs);
    texts.extend(&mut settings.dns_addresses);
    for node in state.nodes.values_mut() {
        texts.extend(node.addresses.iter_mut().chain(&mut node.pod_cidrs));
    }
    for service in state.services.values_mut() {
        texts.extend(&mut service.cluster_ips);
        texts.extend(&mut service.external_ips);
        texts.extend(&mut service.load_balancer_ips);
        texts.extend(&mut service.source_ranges);
        texts.extend(service.endpoints.iter_mut().map(|endpoint| &mut endpoint.address));
    }
    for pod in state.pods.values_mut() {
        texts.extend(&mut pod.addresses);
    }
    for policy in state.policies.values_mut() {
        let rules = policy.ingress.iter_mut().chain(&mut policy.egress);
        for block in rules.flat_map(|rule| &mut rule.blocks) {
            texts.push(&mut block.cidr);
            texts.extend(&mut block.except);
        }
    }
    for text in texts {
        *text = twin_text(text);
    }
    state
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// Pod [`A`].
    Pod,
    /// A process on the node itself.
    Node,
    /// A machine outside the cluster.
    Outside,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    /// Each of these pods answers some calls. They see the caller's address.
    Reaches(&'static [&'static str]),
    /// The same, but they see the node's address.
    Masked(&'static [&'static str]),
    Refused,
    Dropped,
}

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) service: NetworkService,
    pub(crate) calls: Vec<(Caller, &'static str, u16, Expected)>,
}

pub(crate) fn state(services: impl IntoIterator<Item = NetworkService>) -> NetworkState {
    let node = |name: &str, address: &str, range: &str, zone: &str| {
        let node = NetworkNode {
            name: name.into(),
            addresses: vec![address.into()],
            pod_cidrs: vec![range.into()],
            zone: zone.into(),
            ..NetworkNode::default()
        };
        (name.to_owned(), node)
    };
    let services = services.into_iter();
    NetworkState {
        revision: 1,
        settings: NetworkSettings {
            cluster_domain: "cluster.local".into(),
            pod_cidrs: vec!["10.200.0.0/16".into()],
            service_cidrs: vec!["10.96.0.0/16".into()],
            dns_addresses: vec!["10.96.0.10".into()],
        },
        nodes: [
            node("here", NODE, "10.200.1.0/24", "near"),
            node("there", "10.77.0.2", "10.200.2.0/24", "far"),
        ]
        .into(),
        services: services
            .map(|service| ((service.namespace.clone(), service.name.clone()), service))
            .collect(),
        ..NetworkState::default()
    }
}

pub(crate) fn endpoint(address: &str) -> NetworkEndpoint {
    let is_here = address.starts_with("10.200.1.");
    NetworkEndpoint {
        address: address.into(),
        ports: vec![POD_PORT.into()],
        ready: true,
        serving: true,
        node: if is_here { "here" } else { "there" }.into(),
        zone: if is_here { "near" } else { "far" }.into(),
        ..NetworkEndpoint::default()
    }
}

fn terminating(address: &str) -> NetworkEndpoint {
    NetworkEndpoint {
        ready: false,
        terminating: true,
        ..endpoint(address)
    }
}

fn hinted(address: &str, nodes: &[&str], zones: &[&str]) -> NetworkEndpoint {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    NetworkEndpoint {
        for_nodes: owned(nodes),
        for_zones: owned(zones),
        ..endpoint(address)
    }
}

pub(crate) fn service(endpoints: impl IntoIterator<Item = NetworkEndpoint>) -> NetworkService {
    NetworkService {
        namespace: "default".into(),
        name: "web".into(),
        cluster_ips: vec![CLUSTER_IP.into()],
        is_proxied: true,
        ports: vec![NetworkServicePort {
            protocol: "TCP".into(),
            port: PORT.into(),
            node_port: NODE_PORT.into(),
            ..NetworkServicePort::default()
        }],
        endpoints: endpoints.into_iter().collect(),
        ..NetworkService::default()
    }
}

/// Changes a service.
fn with(mut service: NetworkService, change: impl FnOnce(&mut NetworkService)) -> NetworkService {
    change(&mut service);
    service
}

pub(crate) fn all() -> Vec<Case> {
    use Caller::{Node, Outside, Pod};
    use Expected::{Dropped, Masked, Reaches, Refused};
    let everywhere = || [A, C].map(endpoint);
    vec![
        Case {
            name: "policy Cluster uses ready endpoints everywhere",
            service: service([endpoint(B), endpoint(C), terminating(D)]),
            calls: vec![
                (Pod, CLUSTER_IP, PORT, Reaches(&[B, C])),
                (Node, CLUSTER_IP, PORT, Masked(&[B, C])),
                (Outside, CLUSTER_IP, PORT, Masked(&[B, C])),
                (Node, NODE, NODE_PORT, Masked(&[B, C])),
                (Pod, NODE, NODE_PORT, Reaches(&[B, C])),
                (Outside, NODE, NODE_PORT, Masked(&[B, C])),
            ],
        },
        Case {
            name: "terminating endpoints serve if no other does",
            service: service([terminating(B), terminating(C)]),
            calls: vec![(Pod, CLUSTER_IP, PORT, Reaches(&[B, C]))],
        },
        Case {
            name: "a pod reaches itself by its service",
            service: service([endpoint(A)]),
            calls: vec![(Pod, CLUSTER_IP, PORT, Masked(&[A]))],
        },
        Case {
            name: "nobody serves: refused",
            service: with(service([]), |service| service.load_balancer_ips = vec![BALANCER.into()]),
            calls: vec![
                (Pod, CLUSTER_IP, PORT, Refused),
                (Node, CLUSTER_IP, PORT, Refused),
                (Outside, NODE, NODE_PORT, Refused),
                (Outside, BALANCER, PORT, Refused),
            ],
        },
        Case {
            name: "another port is refused, another address dropped",
            service: service([endpoint(B)]),
            calls: vec![
                (Pod, CLUSTER_IP, 81, Refused),
                (Node, CLUSTER_IP, 81, Refused),
                (Pod, "10.96.0.8", PORT, Dropped),
            ],
        },
        Case {
            name: "internal policy Local uses this node's endpoints",
            service: with(service([endpoint(B), endpoint(C)]), |service| {
                service.internal_local = true;
            }),
            calls: vec![
                (Pod, CLUSTER_IP, PORT, Reaches(&[B])),
                (Outside, NODE, NODE_PORT, Masked(&[B, C])),
            ],
        },
        Case {
            name: "internal policy Local drops without an endpoint on this node",
            service: with(service([endpoint(C)]), |service| service.internal_local = true),
            calls: vec![
                (Pod, CLUSTER_IP, PORT, Dropped),
                (Outside, NODE, NODE_PORT, Masked(&[C])),
            ],
        },
        Case {
            name: "external policy Local keeps the caller's address",
            service: with(service([endpoint(B), endpoint(C)]), |service| {
                service.external_local = true;
                service.load_balancer_ips = vec![BALANCER.into()];
            }),
            calls: vec![
                (Outside, NODE, NODE_PORT, Reaches(&[B])),
                (Outside, BALANCER, PORT, Reaches(&[B])),
                (Pod, BALANCER, PORT, Reaches(&[B, C])),
                (Node, BALANCER, PORT, Masked(&[B, C])),
                (Pod, CLUSTER_IP, PORT, Reaches(&[B, C])),
            ],
        },
        Case {
            name: "external policy Local drops without an endpoint on this node",
            service: with(service([endpoint(C)]), |service| service.external_local = true),
            calls: vec![
                (Outside, NODE, NODE_PORT, Dropped),
                (Node, NODE, NODE_PORT, Masked(&[C])),
                (Outside, CLUSTER_IP, PORT, Masked(&[C])),
            ],
        },
        Case {
            name: "external policy Local falls back to terminating endpoints of this node",
            service: with(service([terminating(B), endpoint(C)]), |service| {
                service.external_local = true;
            }),
            calls: vec![(Outside, NODE, NODE_PORT, Reaches(&[B]))],
        },
        Case {
            name: "node hints come first",
            service: service([hinted(B, &["here"], &["far"]), hinted(C, &["there"], &["near"])]),
            calls: vec![(Pod, CLUSTER_IP, PORT, Reaches(&[B]))],
        },
        Case {
            name: "zone hints come next",
            service: service([hinted(B, &["there"], &["far"]), hinted(C, &["there"], &["near"])]),
            calls: vec![(Pod, CLUSTER_IP, PORT, Reaches(&[C]))],
        },
        Case {
            name: "hints count only if every endpoint has one",
            service: service([hinted(B, &["here"], &["near"]), endpoint(C)]),
            calls: vec![(Pod, CLUSTER_IP, PORT, Reaches(&[B, C]))],
        },
        Case {
            name: "source ranges hold for load balancers only",
            service: with(service(everywhere()), |service| {
                service.load_balancer_ips = vec![BALANCER.into()];
                service.source_ranges = ["10.200.1.0/24", "10.200.1.0/28", "10.9.0.0/16"]
                    .map(str::to_owned)
                    .into();
            }),
            calls: vec![
                (Pod, BALANCER, PORT, Reaches(&[A, C])),
                (Outside, BALANCER, PORT, Dropped),
                (Outside, NODE, NODE_PORT, Masked(&[A, C])),
            ],
        },
        Case {
            name: "services of another proxy are left alone",
            service: with(service([endpoint(B)]), |service| service.is_proxied = false),
            calls: vec![(Pod, CLUSTER_IP, PORT, Dropped)],
        },
        Case {
            name: "external addresses answer",
            service: with(service([endpoint(B)]), |service| {
                service.external_ips = vec![BALANCER.into()];
            }),
            calls: vec![
                (Outside, BALANCER, PORT, Masked(&[B])),
                (Pod, BALANCER, PORT, Reaches(&[B])),
            ],
        },
    ]
}

pub(crate) fn plan(state: &NetworkState) -> ServicePlan {
    let mut plan = ServicePlan::new("here", "trireme-services-test");
    let all = Changes {
        all: true,
        ..Changes::default()
    };
    plan.update(state, &all, &BTreeSet::from([address(NODE)]));
    plan
}

pub(crate) fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(crate) fn source(caller: Caller) -> IpAddr {
    address(match caller {
        Caller::Pod => A,
        Caller::Node => NODE,
        Caller::Outside => OUTSIDE,
    })
}

/// Returns the results of a call, for each random choice.
fn outcomes(plan: &ServicePlan, caller: Caller, destination: SocketAddr, protocol: Protocol) -> BTreeSet<String> {
    let tables: Vec<_> = plan.tables().collect();
    let packet = Packet {
        source: source(caller),
        destination,
        protocol,
        is_from_host: caller == Caller::Node,
    };
    let outcome = |choice: u32| {
        let mut machine = Machine::new([address(NODE), address("127.0.0.1")]);
        machine.random = Box::new(move |limit| choice % limit);
        format!("{:?}", machine.walk(&tables, packet))
    };
    (0..12).map(outcome).collect()
}

pub(crate) fn expected_outcomes(expected: &Expected) -> BTreeSet<String> {
    let passed = |pods: &[&str], is_masqueraded| -> BTreeSet<String> {
        let pods = pods.iter().map(|pod| Outcome::Passed {
            destination: SocketAddr::new(address(pod), POD_PORT),
            is_masqueraded,
        });
        pods.map(|outcome| format!("{outcome:?}")).collect()
    };
    match expected {
        Expected::Reaches(pods) => passed(pods, false),
        Expected::Masked(pods) => passed(pods, true),
        Expected::Refused => [format!("{:?}", Outcome::Refused)].into(),
        Expected::Dropped => [format!("{:?}", Outcome::Dropped)].into(),
    }
}

#[test]
fn services_follow_the_rules_of_kubernetes() {
    for case in all() {
        let plan = plan(&state([case.service]));
        for (caller, to, port, expected) in case.calls {
            // The agent's own table lets pods reach themselves.
            if source(caller) == address(A) && expected == Expected::Masked(&[A]) {
                continue;
            }
            let found = outcomes(&plan, caller, SocketAddr::new(address(to), port), Protocol::Tcp);
            assert_eq!(
                found,
                expected_outcomes(&expected),
                "{}: {caller:?} calls {to}:{port}",
                case.name
            );
        }
    }
}

/// One port number can lead to different ports for TCP and UDP, and each goes by itself.
#[test]
fn protocols_are_served_apart() {
    let both = [("TCP", Protocol::Tcp), ("UDP", Protocol::Udp)];
    for kept in [&both[..], &both[..1], &both[1..]] {
        let mut service = service([endpoint(B)]);
        let port = service.ports.remove(0);
        service.ports = kept
            .iter()
            .map(|(name, _)| NetworkServicePort {
                protocol: (*name).into(),
                ..port.clone()
            })
            .collect();
        service.endpoints[0].ports = vec![POD_PORT.into(); kept.len()];
        let plan = plan(&state([service]));
        for known in both {
            let is_served = kept.contains(&known);
            let expected = if is_served {
                Expected::Reaches(&[B])
            } else {
                Expected::Refused
            };
            let found = outcomes(&plan, Caller::Pod, SocketAddr::new(address(CLUSTER_IP), PORT), known.1);
            assert_eq!(found, expected_outcomes(&expected), "{known:?} of {kept:?}");
        }
    }
}

#[test]
fn another_node_gains_little_by_reporting_this_machines_address() {
    let mut nodes = state([]).nodes;
    let machine = BTreeSet::from([address(NODE)]);
    let alone = LocalNodes::find(&nodes, "here", &machine);
    nodes.get_mut("there").unwrap().addresses.push(NODE.into());
    assert_eq!(LocalNodes::find(&nodes, "here", &machine), alone);

    let other = nodes.get_mut("there").unwrap();
    other.addresses = vec![NODE.into()];
    other.host_ports = vec![NODE_PORT.into()];
    let shared = LocalNodes::find(&nodes, "here", &machine);
    let count = |at: &str| shared.count_ready(&service([endpoint(at)]));
    assert_eq!([count(C), count(NODE)], [1, 1], "agents can share a machine");
    assert_eq!(count(OUTSIDE), 0);
    assert!(shared.host_ports.is_empty());
}

#[test]
fn a_range_of_services_does_not_cut_off_another_node() {
    let mut state = state([]);
    state.settings.service_cidrs.push("10.77.0.2/31".into());
    let to = SocketAddr::new(address("10.77.0.2"), 22);
    let found = outcomes(&plan(&state), Caller::Node, to, Protocol::Tcp);
    assert!(found.iter().all(|outcome| outcome.starts_with("Passed")), "{found:?}");
}

#[test]
fn a_cluster_in_the_machines_own_network_does_not_cut_it_off() {
    let to = SocketAddr::new(address(OUTSIDE), 22);
    for (range, expected) in [
        ("10.96.0.0/16", "Passed"),
        ("10.77.0.0/16", "Passed"),
        ("10.77.0.8/29", "Dropped"),
    ] {
        let mut state = state([]);
        state.settings.service_cidrs = vec![range.into()];
        let found = outcomes(&plan(&state), Caller::Node, to, Protocol::Tcp);
        assert!(
            found.iter().all(|outcome| outcome.starts_with(expected)),
            "{range}: {found:?}"
        );
    }
}

#[test]
fn changes_yield_the_same_tables_as_a_fresh_start() {
    let mut changed = plan(&state([]));
    changed.tables_mut().for_each(super::table::Table::mark_written);
    for case in all() {
        let state = state([case.service]);
        let key = crate::state::Key::Service("default".into(), "web".into());
        let changes = Changes {
            all: false,
            keys: [key].into(),
        };
        changed.update(&state, &changes, &BTreeSet::from([address(NODE)]));
        let fresh = plan(&state);
        for (changed, fresh) in changed.tables().zip(fresh.tables()) {
            for (name, set) in fresh.sets() {
                let found: Vec<_> = changed.sets()[name].elements().collect();
                assert_eq!(found, set.elements().collect::<Vec<_>>(), "{}: {name}", case.name);
            }
            let elements = |table: &super::table::Table| -> usize {
                table.sets().values().map(|set| set.elements().count()).sum()
            };
            assert_eq!(
                elements(changed),
                elements(fresh),
                "{}: nothing is left over",
                case.name
            );
        }
    }
}

#[test]
fn a_client_with_affinity_keeps_its_endpoint_while_it_lives() {
    let sticky = |pods: &[&str]| {
        let service = service(pods.iter().map(|pod| endpoint(pod)));
        with(service, |service| service.affinity_seconds = 10_800)
    };
    let mut machine = Machine::new([address(NODE)]);
    let mut call = |pods: &[&str], choice: u32| {
        let plan = plan(&state([sticky(pods)]));
        let tables: Vec<_> = plan.tables().collect();
        machine.random = Box::new(move |limit| choice % limit);
        let packet = Packet {
            source: address(OUTSIDE),
            destination: SocketAddr::new(address(CLUSTER_IP), PORT),
            protocol: Protocol::Tcp,
            is_from_host: false,
        };
        match machine.walk(&tables, packet) {
            Outcome::Passed {
                destination,
                is_masqueraded: true,
            } => destination.ip().to_string(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(call(&[A, B, C], 2), C);
    assert_eq!(call(&[A, B, C], 0), C, "the client is known");
    assert_eq!(call(&[B, C, D], 0), C, "others come and go");
    assert_eq!(call(&[A, B], 1), B, "its endpoint is gone");
    assert_eq!(call(&[A, B, C], 2), B);
}

#[test]
fn others_cannot_pass_for_the_machine_itself() {
    let plan = plan(&state([]));
    let packet = Packet {
        source: address("127.0.0.2"),
        destination: SocketAddr::new(address(NODE), 123),
        protocol: Protocol::Udp,
        is_from_host: false,
    };
    let tables: Vec<_> = plan.tables().collect();
    assert_eq!(Machine::new([address(NODE)]).walk(&tables, packet), Outcome::Dropped);
}

/// Packets in the tunnel can have any source address, which would get them around policies.
#[test]
fn only_nodes_use_the_tunnel() {
    const TUNNEL: u16 = 8472;
    const OTHER_NODE: &str = "10.77.0.2";
    let mut service = service([endpoint(OTHER_NODE)]);
    service.ports[0].protocol = "UDP".into();
    service.endpoints[0].ports = vec![TUNNEL.into()];
    let mut state = state([service]);
    let passes = |state: &NetworkState, from: &str, to: &str, port: u16| {
        let mut plan = ServicePlan::new("here", "test").guard_tunnel(TUNNEL);
        plan.update(state, &super::policy_worlds::all_changes(), &[address(NODE)].into());
        let packet = Packet {
            source: address(from),
            destination: SocketAddr::new(address(to), port),
            protocol: Protocol::Udp,
            is_from_host: false,
        };
        let tables: Vec<_> = plan.tables().collect();
        Machine::new([address(NODE)]).walk(&tables, packet) != Outcome::Dropped
    };
    for (from, to, port, expected) in [
        (OTHER_NODE, NODE, TUNNEL, true),
        (A, C, TUNNEL, true),
        (OUTSIDE, NODE, TUNNEL, false),
        (A, NODE, TUNNEL, false),
        (A, OTHER_NODE, TUNNEL, false),
        (A, CLUSTER_IP, PORT, false),
        (OTHER_NODE, NODE, NODE_PORT, false),
    ] {
        assert_eq!(passes(&state, from, to, port), expected, "{from} -> {to}:{port}");
    }
    state.nodes.remove("there");
    assert!(passes(&state, OUTSIDE, NODE, TUNNEL), "one machine has no tunnel");
}

#[test]
fn the_address_of_a_load_balancer_does_not_lead_to_programs_of_the_node() {
    let balanced = with(service([endpoint(B)]), |service| {
        service.load_balancer_ips = vec![BALANCER.into()];
    });
    let mut state = state([balanced]);
    state.nodes.get_mut("here").unwrap().announced_addresses = vec![BALANCER.into(), NODE.into()];
    state.nodes.get_mut("here").unwrap().standby_addresses = [("10.88.0.77".into(), 1)].into();
    let thief = NetworkNode {
        name: "thief".into(),
        addresses: vec![BALANCER.into()],
        ..NetworkNode::default()
    };
    state.nodes.insert(thief.name.clone(), thief);
    for (to, port, expected) in [
        (BALANCER, PORT, "Passed"),
        (BALANCER, 22, "Refused"),
        ("10.88.0.77", 22, "Refused"),
        (NODE, 22, "Passed"),
    ] {
        let to = SocketAddr::new(address(to), port);
        let found = outcomes(&plan(&state), Caller::Outside, to, Protocol::Tcp);
        assert!(
            found.iter().all(|outcome| outcome.starts_with(expected)),
            "{to}: {found:?}"
        );
    }
}

#[test]
fn source_ranges_hold_for_a_pod_in_the_hosts_network() {
    let balanced = with(service([endpoint(NODE)]), |service| {
        service.load_balancer_ips = vec![NODE.into()];
        service.source_ranges = vec!["192.0.2.0/24".into()];
    });
    let mut state = state([balanced]);
    state.nodes.get_mut("here").unwrap().host_ports = vec![PORT.into()];
    let (plan, destination) = (plan(&state), SocketAddr::new(address(NODE), PORT));
    let tables: Vec<_> = plan.tables().collect();
    for (from, passes) in [("192.0.2.1", true), (OUTSIDE, false), ("10.77.0.2", true), (A, true)] {
        let packet = Packet {
            source: address(from),
            destination,
            protocol: Protocol::Tcp,
            is_from_host: false,
        };
        let outcome = Machine::new([address(NODE)]).walk(&tables, packet);
        let is_unchanged = matches!(outcome, Outcome::Passed { destination: to, .. } if to == destination);
        assert_eq!((is_unchanged, outcome == Outcome::Dropped), (passes, !passes), "{from}");
    }
}
