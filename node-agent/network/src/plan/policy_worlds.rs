//! Random pods and network policies, with an independent judge of what they allow.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use trireme_proto::api::meta::v1::LabelSelector;
use trireme_proto::v1::{
    NetworkAddressBlock, NetworkPod, NetworkPodPort, NetworkPolicyPort, NetworkPolicyRule, NetworkPolicyRules,
};

use super::Protocol;
use super::cases::{A, B, C, D, OUTSIDE, POD_PORT, address, state};
use super::flow_review::FlowReview;
use super::pod_table::PodPlan;
use super::walk::{Packet, is_forwarded};
use crate::local::{LocalPod, LocalPods, LocalPort, ObjectState};
use crate::range::AddressRange;
use crate::state::{Changes, NetworkState};

/// The ports at which every pod answers; the first one has the name `http`.
pub(crate) const PORTS: [u16; 2] = [POD_PORT, POD_PORT + 1];
pub(crate) const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];
const LOCAL: [&str; 2] = [A, B];
const PODS: [&str; 4] = [A, B, C, D];

/// Pods and policies that a seed decides about.
pub(crate) struct World {
    pub(crate) state: NetworkState,
    pub(crate) pods: Arc<LocalPods>,
}

/// A small generator, so that a seed means the same for ever.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    fn some<T: Copy>(&mut self, values: &[T]) -> Vec<T> {
        values.iter().copied().filter(|_| self.below(2) == 0).collect()
    }
}

fn labels(pod: &str) -> BTreeMap<String, String> {
    let name = pod.replace('.', "-");
    [("app".to_owned(), name)].into()
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        random.below(2);
        let mut state = state([]);
        for pod in PODS {
            let ports = PROTOCOLS.map(|protocol| NetworkPodPort {
                name: "http".into(),
                protocol: format!("{protocol:?}").to_uppercase(),
                port: POD_PORT.into(),
            });
            let known = NetworkPod {
                namespace: "default".into(),
                name: pod.into(),
                addresses: vec![pod.into()],
                peer_sets: random.some(&[1, 2, 3]),
                ports: ports.into(),
            };
            state.pods.insert(("default".into(), pod.into()), known);
        }
        for number in 0..random.below(4) {
            let policy = policy(&mut random, number);
            state.policies.insert(("default".into(), policy.name.clone()), policy);
        }
        let local = LOCAL.map(|pod| (pod.to_owned(), Arc::new(local_pod(pod))));
        Self {
            state,
            pods: Arc::new(local.into()),
        }
    }

    /// The same pods and policies with IPv6 addresses.
    pub(crate) fn in_ipv6(self) -> Self {
        let pods = self.pods.iter().map(|(uid, pod)| {
            let mut pod = LocalPod::clone(pod);
            pod.addresses = pod.addresses.into_iter().map(super::cases::twin).collect();
            (uid.clone(), Arc::new(pod))
        });
        Self {
            pods: Arc::new(pods.collect()),
            state: super::cases::in_ipv6(self.state),
        }
    }

    /// True if the policies allow a connection, read as the documentation of Kubernetes describes them.
    pub(crate) fn allows(&self, from: &str, to: &str, protocol: Protocol, port: u16) -> bool {
        from == to
            || self.allows_end(true, from, to, protocol, port) && self.allows_end(false, from, to, protocol, port)
    }

    fn allows_end(&self, is_ingress: bool, from: &str, to: &str, protocol: Protocol, port: u16) -> bool {
        let (own, peer) = if is_ingress { (to, from) } else { (from, to) };
        if !LOCAL.contains(&own) {
            // The node of the other pod judges it.
            return true;
        }
        let selects = |policy: &&NetworkPolicyRules| {
            let wanted = &policy.pod_selector.as_ref().unwrap().match_labels;
            let is_selected = wanted.iter().all(|(key, value)| labels(own).get(key) == Some(value));
            is_selected
                && if is_ingress {
                    policy.isolates_ingress
                } else {
                    policy.isolates_egress
                }
        };
        let isolating: Vec<&NetworkPolicyRules> = self.state.policies.values().filter(selects).collect();
        let mut rules = isolating
            .iter()
            .flat_map(|policy| if is_ingress { &policy.ingress } else { &policy.egress });
        isolating.is_empty() || rules.any(|rule| self.has_peer(rule, peer) && has_port(rule, to, protocol, port))
    }

    fn has_peer(&self, rule: &NetworkPolicyRule, peer: &str) -> bool {
        let known = self.state.pods.get(&("default".into(), peer.into()));
        let contains = |text: &String| text.parse::<AddressRange>().unwrap().contains(address(peer));
        rule.any_peer
            || known.is_some_and(|pod| pod.peer_sets.iter().any(|set| rule.peer_sets.contains(set)))
            || rule
                .blocks
                .iter()
                .any(|block| contains(&block.cidr) && !block.except.iter().any(contains))
    }

    /// Every call between two ends of which one is a pod of this node.
    pub(crate) fn calls() -> impl Iterator<Item = (&'static str, &'static str, Protocol, u16)> {
        let ends = || PODS.into_iter().chain([OUTSIDE]);
        let pairs = ends().flat_map(move |from| ends().map(move |to| (from, to)));
        let pairs = pairs.filter(|(from, to)| LOCAL.contains(from) || LOCAL.contains(to));
        pairs.flat_map(|(from, to)| {
            PROTOCOLS
                .into_iter()
                .flat_map(move |protocol| PORTS.map(move |port| (from, to, protocol, port)))
        })
    }
}

fn has_port(rule: &NetworkPolicyRule, to: &str, protocol: Protocol, port: u16) -> bool {
    let is_pod = to != OUTSIDE;
    rule.ports.is_empty()
        || rule.ports.iter().any(|allowed| {
            let last = allowed.end_port.max(allowed.port);
            let is_number =
                allowed.name.is_empty() && (allowed.port == 0 || (allowed.port..=last).contains(&u32::from(port)));
            let is_name = allowed.name == "http" && is_pod && port == POD_PORT;
            Protocol::parse(&allowed.protocol) == Some(protocol) && (is_number || is_name)
        })
}

pub(crate) fn local_pod(pod: &str) -> LocalPod {
    let ports = PROTOCOLS.map(|protocol| LocalPort {
        name: "http".into(),
        protocol: format!("{protocol:?}").to_uppercase(),
        container_port: POD_PORT,
        ..LocalPort::default()
    });
    LocalPod {
        namespace: "default".into(),
        name: pod.into(),
        labels: labels(pod),
        addresses: vec![address(pod)],
        ports: ports.into(),
        object: ObjectState::Present,
    }
}

fn policy(random: &mut Random, number: usize) -> NetworkPolicyRules {
    let selected = [BTreeMap::new(), labels(A), labels(B)][random.below(3)].clone();
    let rules = |random: &mut Random| (0..random.below(3)).map(|_| rule(random)).collect::<Vec<_>>();
    let (ingress, egress) = (rules(random), rules(random));
    NetworkPolicyRules {
        namespace: "default".into(),
        name: format!("policy-{number}"),
        pod_selector: Some(LabelSelector {
            match_labels: selected,
            ..LabelSelector::default()
        }),
        isolates_ingress: random.below(3) > 0,
        isolates_egress: random.below(3) > 0,
        ingress,
        egress,
        is_truncated: false,
    }
}

fn rule(random: &mut Random) -> NetworkPolicyRule {
    let block = |cidr: &str, except: &[&str]| NetworkAddressBlock {
        cidr: cidr.into(),
        except: except.iter().map(|text| (*text).to_owned()).collect(),
    };
    let port = |protocol: &str, port: u16, end_port: u16, name: &str| NetworkPolicyPort {
        protocol: protocol.into(),
        port: port.into(),
        end_port: end_port.into(),
        name: name.into(),
    };
    let blocks = [
        block("10.200.0.0/16", &["10.200.1.2/32", "10.200.2.0/31"]),
        block("10.77.0.0/17", &[]),
        block("0.0.0.0/0", &["10.200.0.0/15"]),
    ];
    let ports = [
        port("TCP", PORTS[0], 0, ""),
        port("UDP", PORTS[0], PORTS[1], ""),
        port("TCP", 0, 0, "http"),
        port("UDP", 0, 0, ""),
        port("SCTP", PORTS[1], 0, ""),
    ];
    let any_peer = random.below(4) == 0;
    let mut chosen = |count: usize| -> Vec<usize> {
        let all: Vec<usize> = (0..count).collect();
        random.some(&all)
    };
    let (sets, chosen_blocks, chosen_ports) = (chosen(3), chosen(blocks.len()), chosen(ports.len()));
    let sets = sets.into_iter().map(|set| set as u64 + 1);
    NetworkPolicyRule {
        any_peer,
        peer_sets: if any_peer { Vec::new() } else { sets.collect() },
        blocks: chosen_blocks
            .into_iter()
            .filter(|_| !any_peer)
            .map(|index| blocks[index].clone())
            .collect(),
        ports: chosen_ports.into_iter().map(|index| ports[index].clone()).collect(),
    }
}

pub(crate) fn all_changes() -> Changes {
    Changes {
        all: true,
        ..Changes::default()
    }
}

fn plan_allows(plan: &PodPlan, from: &str, to: &str, protocol: Protocol, port: u16) -> bool {
    let packet = Packet {
        source: address(from),
        destination: SocketAddr::new(address(to), port),
        protocol,
        is_from_host: false,
    };
    is_forwarded(plan.tables().next().unwrap(), packet)
}

#[test]
fn random_policies_are_planned_as_they_read() {
    let mut changed = PodPlan::new("node");
    for seed in 0..400 {
        let world = World::new(seed);
        let mut fresh = PodPlan::new("node");
        fresh.update(&world.state, &all_changes(), &world.pods);
        changed.update(&world.state, &all_changes(), &world.pods);
        for (from, to, protocol, port) in World::calls() {
            let expected = world.allows(from, to, protocol, port);
            for plan in [&fresh, &changed] {
                assert_eq!(
                    plan_allows(plan, from, to, protocol, port),
                    expected,
                    "seed {seed}: {from} -> {to} {protocol:?} {port}\n{:#?}",
                    world.state.policies
                );
            }
        }
        let sizes = |plan: &PodPlan| -> Vec<(String, usize)> {
            let table = plan.tables().next().unwrap();
            let sets = table.sets().iter();
            sets.map(|(name, set)| (name.clone(), set.elements().count())).collect()
        };
        assert_eq!(sizes(&changed), sizes(&fresh), "seed {seed}: nothing is left over");
    }
}

#[test]
fn a_peer_that_leaves_its_set_loses_access() {
    let mut world = World::new(0);
    let deny_all_but = |set| NetworkPolicyRules {
        namespace: "default".into(),
        name: "only-friends".into(),
        pod_selector: Some(LabelSelector::default()),
        isolates_ingress: true,
        ingress: vec![NetworkPolicyRule {
            peer_sets: vec![set],
            ..NetworkPolicyRule::default()
        }],
        ..NetworkPolicyRules::default()
    };
    world.state.policies = [(("default".to_owned(), "only-friends".to_owned()), deny_all_but(9))].into();
    let key = ("default".to_owned(), C.to_owned());
    let mut plan = PodPlan::new("node");
    plan.update(&world.state, &all_changes(), &world.pods);
    plan.take_flow_changes();
    for is_member in [true, false] {
        let pod = world.state.pods.get_mut(&key).unwrap();
        pod.peer_sets = if is_member { vec![9] } else { vec![] };
        let changes = Changes {
            all: false,
            keys: [crate::state::Key::Pod(key.0.clone(), key.1.clone())].into(),
        };
        plan.update(&world.state, &changes, &world.pods);
        assert_eq!(plan_allows(&plan, C, A, Protocol::Tcp, 80), is_member);
        assert_eq!(
            plan.take_flow_changes().is_some(),
            !is_member,
            "flows that lost their permission are looked for"
        );
    }
}

#[test]
fn host_ports_answer_at_this_machines_addresses_only() {
    use super::walk::{Machine, Outcome};
    let with_port = |pod: &str, host_port, host_ip: Option<&str>| {
        let mut pod = local_pod(pod);
        pod.ports[0].host_port = host_port;
        pod.ports[0].host_ip = host_ip.map(address);
        Arc::new(pod)
    };
    let pods = [
        ("a".to_owned(), with_port(A, 443, None)),
        ("b".to_owned(), with_port(B, 444, Some("127.0.0.1"))),
        ("c".to_owned(), with_port(A, 445, Some(C))),
        ("d".to_owned(), with_port(A, 53, Some("10.96.0.10"))),
    ];
    let mut plan = PodPlan::new("node");
    plan.update(&state([]), &all_changes(), &Arc::new(pods.into()));
    let tables: Vec<_> = plan.tables().collect();
    let dns = "10.96.0.10";
    let node = super::cases::NODE;
    let mut machine = Machine::new([node, "127.0.0.1", dns].map(address));
    let mut call = |source: &str, to: &str, port| {
        let packet = Packet {
            source: address(source),
            destination: SocketAddr::new(address(to), port),
            protocol: Protocol::Tcp,
            is_from_host: source != OUTSIDE,
        };
        match machine.walk(&tables, packet) {
            Outcome::Passed {
                destination,
                is_masqueraded,
            } => (destination.ip(), destination.port(), is_masqueraded),
            other => panic!("{other:?}"),
        }
    };
    let reaches = |pod: &str, is_masqueraded| -> (IpAddr, u16, bool) { (address(pod), POD_PORT, is_masqueraded) };
    assert_eq!(call(OUTSIDE, node, 443), reaches(A, false));
    assert_eq!(call("127.0.0.1", "127.0.0.1", 443), reaches(A, true));
    assert_eq!(call("127.0.0.1", "127.0.0.1", 444), reaches(B, true));
    for (to, port) in [("10.96.0.1", 443), (dns, 443), (node, 444), (C, 445), (dns, 53)] {
        assert_eq!(call(node, to, port), (address(to), port, false), "not a host port");
    }
}

/// Returns the plan of a node whose only pod has a host port.
fn plan_with_host_port(port: u16) -> PodPlan {
    let mut pod = local_pod(A);
    pod.ports[0].host_port = port;
    let mut pods = PodPlan::new("node");
    pods.update(
        &state([]),
        &all_changes(),
        &Arc::new([("a".to_owned(), Arc::new(pod))].into()),
    );
    pods
}

/// A load balancer's address may be one of this machine.
#[test]
fn a_host_port_takes_nothing_from_a_service() {
    use super::cases::{NODE, PORT, endpoint, plan, service};
    use super::walk::{Machine, Outcome};
    let mut balanced = service([endpoint(B)]);
    balanced.load_balancer_ips = vec![NODE.into()];
    let services = plan(&state([balanced]));
    let pods = plan_with_host_port(PORT);
    let tables: Vec<_> = pods.tables().chain(services.tables()).collect();
    let packet = Packet {
        source: address(OUTSIDE),
        destination: SocketAddr::new(address(NODE), PORT),
        protocol: Protocol::Tcp,
        is_from_host: false,
    };
    let outcome = Machine::new([address(NODE)]).walk(&tables, packet);
    let reached = Outcome::Passed {
        destination: SocketAddr::new(address(B), POD_PORT),
        is_masqueraded: true,
    };
    assert_eq!(outcome, reached);
}

#[test]
fn a_host_port_does_not_answer_at_an_announced_address() {
    use super::cases::{BALANCER, NODE, PORT, plan, service};
    use super::walk::{Machine, Outcome};
    let mut unserved = service([]);
    unserved.load_balancer_ips = vec![BALANCER.into()];
    let mut announcing = state([unserved]);
    announcing.nodes.get_mut("here").unwrap().announced_addresses = vec![BALANCER.into()];
    let services = plan(&announcing);
    for port in [PORT, PORT + 1] {
        let pods = plan_with_host_port(port);
        let tables: Vec<_> = pods.tables().chain(services.tables()).collect();
        let packet = Packet {
            source: address(OUTSIDE),
            destination: SocketAddr::new(address(BALANCER), port),
            protocol: Protocol::Tcp,
            is_from_host: false,
        };
        let outcome = Machine::new([address(NODE), address(BALANCER)]).walk(&tables, packet);
        assert_eq!(outcome, Outcome::Refused, "{port}");
    }
}

/// The hashes of these two names begin with the same four bytes.
#[test]
fn a_policy_cannot_take_the_place_of_another_by_its_name() {
    let mut world = World::new(0);
    let policies = [("p36952", A, true), ("p161368", B, false)].map(|(name, pod, is_open)| {
        let anyone = NetworkPolicyRule {
            any_peer: true,
            ..NetworkPolicyRule::default()
        };
        let policy = NetworkPolicyRules {
            namespace: "default".into(),
            name: name.into(),
            pod_selector: Some(LabelSelector {
                match_labels: labels(pod),
                ..LabelSelector::default()
            }),
            isolates_egress: true,
            egress: is_open.then_some(anyone).into_iter().collect(),
            ..NetworkPolicyRules::default()
        };
        (("default".to_owned(), name.to_owned()), policy)
    });
    world.state.policies = policies.into();
    let mut plan = PodPlan::new("node");
    plan.update(&world.state, &all_changes(), &world.pods);
    let is_allowed = [A, B].map(|pod| {
        let packet = Packet {
            source: address(pod),
            destination: SocketAddr::new(address(C), POD_PORT),
            protocol: Protocol::Tcp,
            is_from_host: false,
        };
        is_forwarded(plan.tables().next().unwrap(), packet)
    });
    assert_eq!(is_allowed, [true, false]);
}

#[test]
fn a_rule_that_takes_too_much_room_allows_nothing_and_harms_no_other() {
    let to_ports = |peers: u64, ports: std::ops::Range<u32>| NetworkPolicyRule {
        peer_sets: (1..=peers).collect(),
        ports: ports
            .map(|port| NetworkPolicyPort {
                protocol: "TCP".into(),
                port,
                ..NetworkPolicyPort::default()
            })
            .collect(),
        ..NetworkPolicyRule::default()
    };
    let peers = u64::try_from(trireme_node_base::limits::POLICY_RULES_PER_NAMESPACE_MAX / 100 + 1).unwrap();
    let policy = NetworkPolicyRules {
        namespace: "default".into(),
        name: "large".into(),
        isolates_ingress: true,
        ingress: vec![to_ports(peers, 100..200), to_ports(1, 200..201)],
        ..NetworkPolicyRules::default()
    };
    let mut world = World::new(0);
    world.state.policies = [(("default".to_owned(), "large".to_owned()), policy)].into();
    for pod in world.state.pods.values_mut() {
        pod.peer_sets = vec![1];
    }
    let mut plan = PodPlan::new("test");
    plan.update(&world.state, &all_changes(), &world.pods);
    assert!(!plan_allows(&plan, C, A, Protocol::Tcp, 100));
    assert!(plan_allows(&plan, C, A, Protocol::Tcp, 200));
    assert_eq!(Vec::from_iter(plan.incomplete_policies()), ["default/large"]);
}

#[test]
fn the_policies_of_a_namespace_take_a_limited_number_of_sets() {
    let most = u64::try_from(trireme_node_base::limits::POLICY_SETS_PER_NAMESPACE_MAX).unwrap();
    for (peers, incomplete) in [(most, 0), (most + 1, 1)] {
        let policy = NetworkPolicyRules {
            namespace: "default".into(),
            name: "large".into(),
            isolates_ingress: true,
            ingress: vec![NetworkPolicyRule {
                peer_sets: (1..=peers).collect(),
                ..NetworkPolicyRule::default()
            }],
            ..NetworkPolicyRules::default()
        };
        let mut world = World::new(0);
        world.state.policies = [(("default".to_owned(), "large".to_owned()), policy)].into();
        let mut plan = PodPlan::new("test");
        plan.update(&world.state, &all_changes(), &world.pods);
        assert_eq!(plan.incomplete_policies().len(), incomplete);
    }
}

#[test]
fn the_inputs_of_a_plan_yield_the_same_tables_as_the_whole_state() {
    let (mut whole, mut part) = (PodPlan::new("test"), PodPlan::new("test"));
    for seed in 0..30 {
        let world = World::new(seed);
        whole.update(&world.state, &all_changes(), &world.pods);
        let inputs = part.inputs(&world.state, &all_changes(), &world.pods);
        part.update(&inputs, &all_changes(), &world.pods);
        assert!(whole.tables().eq(part.tables()), "seed {seed}");
    }
}

#[test]
fn a_pod_stays_isolated_without_its_object() {
    let open = state([]);
    let mut closed = state([]);
    let policy = NetworkPolicyRules {
        namespace: "default".into(),
        name: "deny".into(),
        pod_selector: Some(LabelSelector {
            match_labels: labels(A),
            ..LabelSelector::default()
        }),
        isolates_egress: true,
        ..NetworkPolicyRules::default()
    };
    closed.policies.insert(("default".into(), "deny".into()), policy);
    let mut plan = PodPlan::new("node");
    for (name, object, network, expected) in [
        (A, ObjectState::Present, &closed, false),
        (A, ObjectState::Present, &open, true),
        (A, ObjectState::Removed, &open, false),
        (B, ObjectState::Removed, &closed, true),
        (B, ObjectState::Unknown, &open, true),
        (B, ObjectState::Unknown, &closed, false),
        (A, ObjectState::Removed, &open, true),
    ] {
        let pod = LocalPod {
            object,
            ..local_pod(name)
        };
        let pods = LocalPods::from([(name.to_owned(), Arc::new(pod))]);
        plan.update(network, &all_changes(), &Arc::new(pods));
        let is_allowed = plan_allows(&plan, name, C, Protocol::Tcp, POD_PORT);
        assert_eq!(is_allowed, expected, "{name} {object:?}");
    }
}

#[test]
fn each_namespace_has_its_own_limit_for_the_review_of_connections() {
    let (mut network, mut pods) = (state([]), LocalPods::new());
    for (name, namespace) in [(A, "busy"), (B, "calm")] {
        let policy = NetworkPolicyRules {
            namespace: namespace.into(),
            name: "deny".into(),
            isolates_egress: true,
            isolates_ingress: true,
            ..NetworkPolicyRules::default()
        };
        network.policies.insert((namespace.into(), "deny".into()), policy);
        let pod = LocalPod {
            namespace: namespace.into(),
            ..local_pod(name)
        };
        pods.insert(name.to_owned(), Arc::new(pod));
    }
    let (mut plan, pods) = (PodPlan::new("node"), Arc::new(pods));
    plan.update(&network, &all_changes(), &pods);
    let mut review = FlowReview::new(&plan, &pods, 1);
    let ended = [
        (A, C, false),
        (A, C, false),
        (A, C, true),
        (B, C, true),
        (A, B, true),
        (A, B, true),
    ]
    .map(|(pod, to, is_open)| {
        let packet = Packet {
            source: address(pod),
            destination: SocketAddr::new(address(to), POD_PORT),
            protocol: Protocol::Tcp,
            is_from_host: false,
        };
        review.forbids(packet, is_open)
    });
    assert_eq!((ended, review.skipped), ([true, false, true, true, true, true], 2));
}

#[test]
fn a_rule_is_left_out_while_its_peers_have_too_many_pods() {
    use crate::state::Key;
    let (mut world, peer_sets) = (World::new(0), Vec::from_iter(0..1_000));
    let policy = NetworkPolicyRules {
        isolates_ingress: true,
        ingress: vec![NetworkPolicyRule {
            peer_sets: peer_sets.clone(),
            ..NetworkPolicyRule::default()
        }],
        ..NetworkPolicyRules::default()
    };
    world.state.policies = [(("default".into(), "wide".into()), policy)].into();
    let mut plan = PodPlan::new("test");
    plan.update(&world.state, &all_changes(), &world.pods);
    let count = 2 * trireme_node_base::limits::POLICY_MEMBERS_PER_NAMESPACE_MAX / peer_sets.len();
    for (peer_sets, incomplete) in [(vec![1], 0), (peer_sets, 1), (vec![1], 0)] {
        for name in (0..count).map(|number| number.to_string()) {
            let pod = world.state.pods.entry(("other".into(), name.clone())).or_default();
            pod.peer_sets.clone_from(&peer_sets);
            let keys = [Key::Pod("other".into(), name)].into();
            let changes = Changes { all: false, keys };
            plan.update(&plan.inputs(&world.state, &changes, &world.pods), &changes, &world.pods);
        }
        assert_eq!(plan.incomplete_policies().len(), incomplete);
    }
}
