//! Tests the network tasks of a node together: from the servers' messages to packets.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use prost::Message as _;
use tokio::time::Instant;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_client::event_recorder::EventRecorder;
use trireme_proto::api::meta::v1::LabelSelector;
use trireme_proto::v1::network_entry::Value;
use trireme_proto::v1::{NetworkAddressBlock, NetworkEntry, NetworkMessage, NetworkPolicyRule, NetworkPolicyRules};

use super::lab::{Call, GATEWAY, Lab, PATIENCE, Reply, serve};
use super::local::SharedLocalPods;
use super::machine::MachineLock;
use super::plan::Protocol;
use super::plan::cases::{self, A, B, C, CLUSTER_IP, NODE, OUTSIDE, PORT, address};
use super::plan::policy_worlds::local_pod;
use super::pod_filter::PodFilter;
use super::state::{NetworkState, SharedNetwork};
use super::{announcer, service_proxy};

/// Time limit of each condition.
const DEADLINE: Duration = Duration::from_secs(20);

fn message(state: NetworkState) -> NetworkMessage {
    let named = |kind: &str, (namespace, name): (String, String)| format!("{kind}/{namespace}/{name}");
    let mut entries = vec![("settings".to_owned(), Value::Settings(state.settings))];
    let nodes = state.nodes.into_iter();
    entries.extend(nodes.map(|(name, node)| (format!("node/{name}"), Value::Node(node))));
    let services = state.services.into_iter();
    entries.extend(services.map(|(name, service)| (named("service", name), Value::Service(service))));
    let policies = state.policies.into_iter();
    entries.extend(policies.map(|(name, policy)| (named("policy", name), Value::Policy(policy))));
    let encode = |(key, value)| {
        NetworkEntry {
            key,
            value: Some(value),
        }
        .encode_to_vec()
        .into()
    };
    NetworkMessage {
        complete: true,
        revision: state.revision,
        entries: entries.into_iter().map(encode).collect(),
        more: false,
    }
}

/// File for what only the removal of an agent reads.
const UNNOTED: &str = "/dev/null";

/// Repeats a call until it ends as expected.
fn await_reply(lab: &Lab, call: Call, expected: &Reply) {
    await_reply_like(lab, call, |reply| reply == expected);
}

fn await_reply_like(lab: &Lab, call: Call, is_expected: impl Fn(&Reply) -> bool) {
    let began = Instant::now();
    loop {
        let reply = lab.call(&[call]).remove(0);
        if is_expected(&reply) {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{call:?}: {reply:?}");
    }
}

#[test]
fn a_node_serves_services_and_isolates_pods() {
    let Some(lab) = Lab::new() else { return };
    let (network, pods) = (SharedNetwork::default(), SharedLocalPods::default());
    let (filter, barrier) = PodFilter::new("node".into(), network.clone(), pods.clone(), EventRecorder::default());
    let proxied = network.clone();
    let runtime = lab.runtime();
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        proxied,
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    runtime.spawn(trireme_task::boxed(filter.run()));

    let mut state = cases::state([cases::service([cases::endpoint(B)])]);
    network.receive(message(cases::state([cases::service([cases::endpoint(B)])])));
    let call = Call {
        from: A,
        to: SocketAddr::new(address(CLUSTER_IP), PORT),
        protocol: Protocol::Tcp,
    };
    let answered = Reply::From(address(B), address(A));
    await_reply(&lab, call, &answered);
    lab.node.command("nft flush ruleset");
    await_reply(&lab, call, &answered);

    // A pod whose policy is known to the servers does not start before the policy stands.
    let deny = NetworkPolicyRules {
        namespace: "default".into(),
        name: "deny".into(),
        pod_selector: Some(LabelSelector::default()),
        isolates_ingress: true,
        ..NetworkPolicyRules::default()
    };
    state.policies.insert(("default".into(), "deny".into()), deny);
    state.revision = 7;
    pods.mark_complete();
    let started = runtime.spawn(trireme_task::boxed(
        async move { barrier.wait("b", &[address(B)], 7).await },
    ));
    pods.replace([("b".to_owned(), local_pod(B))].into());
    network.receive(message(state));
    runtime.block_on(started).unwrap().unwrap();
    assert_eq!(lab.call(&[call]), [Reply::Silence]);
    let from_elsewhere = Call {
        from: C,
        to: SocketAddr::new(address(B), cases::POD_PORT),
        protocol: Protocol::Udp,
    };
    assert_eq!(lab.call(&[from_elsewhere]), [Reply::Silence]);
    runtime.shutdown_background();
}

#[test]
fn node_ports_answer_at_an_address_that_the_machine_gets_later() {
    const FLOATING: &str = "10.77.0.50";
    let Some(lab) = Lab::new() else { return };
    let (network, runtime) = (SharedNetwork::default(), lab.runtime());
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        vec![address(FLOATING)],
        network.clone(),
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    network.receive(message(cases::state([cases::service([cases::endpoint(B)])])));
    let call = |to: &str| Call {
        from: OUTSIDE,
        to: SocketAddr::new(address(to), cases::NODE_PORT),
        protocol: Protocol::Tcp,
    };
    let is_served = |reply: &Reply| matches!(reply, Reply::From(pod, _) if *pod == address(B));
    await_reply_like(&lab, call(NODE), is_served);
    lab.node.command(&format!("ip address add {FLOATING}/32 dev lo"));
    await_reply_like(&lab, call(FLOATING), is_served);
    lab.node.command("ip address add 10.77.0.51/32 dev lo");
    assert_eq!(lab.call(&[call("10.77.0.51")]), [Reply::Refused]);
    runtime.shutdown_background();
}

/// A new policy ends the connections that it forbids. Those of the node with its pods go on, and those that it allows.
#[test]
fn a_policy_ends_what_it_forbids_and_nothing_else() {
    const ECHO: u16 = 7;
    const NODE_SERVICE: &str = "10.96.0.8";
    let Some(lab) = Lab::new() else { return };
    let (network, pods) = (SharedNetwork::default(), SharedLocalPods::default());
    let (filter, barrier) = PodFilter::new("node".into(), network.clone(), pods.clone(), EventRecorder::default());
    let runtime = lab.runtime();
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        network.clone(),
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    runtime.spawn(trireme_task::boxed(filter.run()));
    let service = |name: &str, address: &str, endpoint: &str| {
        let mut service = cases::service([cases::endpoint(endpoint)]);
        service.name = name.into();
        service.cluster_ips = vec![address.into()];
        service.endpoints[0].ports = vec![ECHO.into()];
        service.ports[0].node_port = 0;
        service
    };
    let state = || cases::state([service("web", CLUSTER_IP, B), service("node", NODE_SERVICE, NODE)]);
    let rules = |name: &str, pod: &str, is_ingress: bool| NetworkPolicyRules {
        namespace: "default".into(),
        name: name.into(),
        pod_selector: Some(LabelSelector {
            match_labels: local_pod(pod).labels,
            ..LabelSelector::default()
        }),
        isolates_ingress: is_ingress,
        isolates_egress: !is_ingress,
        egress: vec![NetworkPolicyRule {
            blocks: vec![NetworkAddressBlock {
                cidr: "10.200.2.0/24".into(),
                ..NetworkAddressBlock::default()
            }],
            ..NetworkPolicyRule::default()
        }],
        ..NetworkPolicyRules::default()
    };
    for own in [A, B, C, NODE] {
        lab.echo(SocketAddr::new(address(own), ECHO));
    }
    pods.mark_complete();
    pods.replace([("a".to_owned(), local_pod(A)), ("b".to_owned(), local_pod(B))].into());
    network.receive(message(state()));
    let probe = Call {
        from: A,
        to: SocketAddr::new(address(CLUSTER_IP), ECHO),
        protocol: Protocol::Tcp,
    };
    // The rules are there when the service refuses other ports.
    await_reply(&lab, probe, &Reply::Refused);
    let connect = |from, to: &str, port| {
        let to = SocketAddr::new(address(to), port);
        let protocol = Protocol::Tcp;
        ((from, to), lab.connect(Call { from, to, protocol }))
    };
    let mut forbidden = vec![
        connect(A, CLUSTER_IP, PORT),
        connect(A, B, ECHO),
        connect(C, B, ECHO),
        connect(B, A, ECHO),
    ];
    let mut allowed = vec![
        connect(NODE, CLUSTER_IP, PORT),
        connect(NODE, B, ECHO),
        connect(A, NODE_SERVICE, PORT),
        connect(A, C, ECHO),
        connect(C, A, ECHO),
        connect(B, C, ECHO),
    ];
    for (name, connection) in forbidden.iter_mut().chain(&mut allowed) {
        assert!(connection.is_answered(DEADLINE), "{name:?}");
    }

    let mut narrowed = state();
    narrowed.revision = 2;
    let policies = [
        rules("nobody-calls-b", B, true),
        rules("a-calls-the-other-node", A, false),
        rules("b-calls-the-other-node", B, false),
    ];
    narrowed.policies = policies
        .map(|policy| ((policy.namespace.clone(), policy.name.clone()), policy))
        .into();
    network.receive(message(narrowed));
    runtime.block_on(barrier.wait("b", &[address(B)], 2)).unwrap();
    for (name, connection) in &mut forbidden {
        assert!(!connection.is_answered(PATIENCE), "{name:?} goes on");
    }
    for (name, connection) in &mut allowed {
        assert!(connection.is_answered(DEADLINE), "{name:?} was ended");
    }
    runtime.shutdown_background();
}

/// Sends from one socket until a pod answers.
fn await_answer(sender: &UdpSocket, pod: &str) {
    let began = Instant::now();
    let mut answer = [0; 64];
    loop {
        // Without an endpoint, the sender is refused.
        let _ = sender.send(b"?");
        if let Ok(length) = sender.recv(&mut answer)
            && answer[..length].starts_with(format!("{pod} ").as_bytes())
        {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{pod} is not reached");
    }
}

/// A program that sends over UDP without a pause reaches the pods that the service has now, also after it had none.
#[test]
fn udp_senders_follow_a_service() {
    let Some(lab) = Lab::new() else { return };
    let network = SharedNetwork::default();
    let runtime = lab.runtime();
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        network.clone(),
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    let with = |pods: &[&str]| {
        let mut service = cases::service(pods.iter().map(|pod| cases::endpoint(pod)));
        service.ports[0].protocol = "UDP".into();
        message(cases::state([service]))
    };
    let call = Call {
        from: A,
        to: SocketAddr::new(address(CLUSTER_IP), PORT),
        protocol: Protocol::Udp,
    };
    let sender = lab.sender(call);
    for pod in [B, C] {
        network.receive(with(&[pod]));
        await_answer(&sender, pod);
        network.receive(with(&[]));
        await_reply(&lab, call, &Reply::Refused);
    }
    runtime.shutdown_background();
}

/// An agent that starts again keeps connections, and applies the changes since its end.
#[test]
fn connections_outlive_the_agent() {
    const ECHO: u16 = 7;
    const SIGN: &str = "10.96.0.9";
    let Some(lab) = Lab::new() else { return };
    let state = |pod: &str| {
        let mut lasting = cases::service([cases::endpoint(pod)]);
        lasting.endpoints[0].ports = vec![ECHO.into()];
        let mut datagrams = cases::service([B, C].map(cases::endpoint));
        datagrams.name = "datagrams".into();
        datagrams.cluster_ips = vec!["10.96.0.8".into()];
        datagrams.ports[0].protocol = "UDP".into();
        datagrams.ports[0].node_port = 0;
        // Tells which state is in force.
        let mut sign = cases::service([cases::endpoint(pod)]);
        sign.name = "sign".into();
        sign.cluster_ips = vec![SIGN.into()];
        sign.ports[0].node_port = 0;
        message(cases::state([lasting, datagrams, sign]))
    };
    let call = |to: &str, protocol| Call {
        from: A,
        to: SocketAddr::new(address(to), PORT),
        protocol,
    };
    lab.echo(SocketAddr::new(address(B), ECHO));
    let agent = |pod: &str| {
        let (network, runtime) = (SharedNetwork::default(), lab.runtime());
        runtime.spawn(trireme_task::boxed(service_proxy::run(
            "here".into(),
            Vec::new(),
            network.clone(),
            UNNOTED.into(),
            None,
            None,
            OperationCounts::default(),
        )));
        network.receive(state(pod));
        runtime
    };
    let first = agent(B);
    await_reply(&lab, call(SIGN, Protocol::Tcp), &Reply::From(address(B), address(A)));
    let mut connection = lab.connect(call(CLUSTER_IP, Protocol::Tcp));
    assert!(connection.is_answered(DEADLINE));
    let sender = lab.sender(call("10.96.0.8", Protocol::Udp));
    let chosen = || {
        let mut answer = [0; 64];
        sender.set_read_timeout(Some(DEADLINE)).unwrap();
        sender.send(b"?").unwrap();
        let length = sender.recv(&mut answer).unwrap();
        String::from_utf8_lossy(&answer[..length]).into_owned()
    };
    let before = chosen();
    first.shutdown_background();

    let second = agent(C);
    await_reply(&lab, call(SIGN, Protocol::Tcp), &Reply::From(address(C), address(A)));
    assert!(connection.is_answered(DEADLINE), "the old connection goes on");
    assert_eq!(chosen(), before, "UDP keeps its endpoint, too");
    second.shutdown_background();
}

#[test]
fn a_node_resets_connections_only_to_pods_that_it_has_lost() {
    const ECHO: u16 = 7;
    let Some(lab) = Lab::new() else { return };
    // The node has no tables yet and tracks none of these, as after a loss of power.
    let [mut to_pod, mut to_node, mut to_lost] = [A, GATEWAY, B].map(|server| {
        let to = SocketAddr::new(address(server), ECHO);
        lab.echo(to);
        let (from, protocol) = (C, Protocol::Tcp);
        lab.connect(Call { from, to, protocol })
    });
    lab.node.command("ip link delete pod1");
    lab.node.command("ip route add unreachable 10.200.1.0/24");
    let (network, runtime) = (SharedNetwork::default(), lab.runtime());
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        network.clone(),
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    network.receive(message(cases::state([cases::service([cases::endpoint(C)])])));
    let call = Call {
        from: A,
        to: SocketAddr::new(address(CLUSTER_IP), PORT),
        protocol: Protocol::Tcp,
    };
    await_reply(&lab, call, &Reply::From(address(C), address(A)));
    assert!(to_lost.is_reset(DEADLINE));
    assert!(to_pod.is_answered(DEADLINE) && to_node.is_answered(DEADLINE));
    runtime.shutdown_background();
}

/// The kernel does not change the address of a segment that is outside of the receiver's window, unless it is told to. The client
/// would take it for one of a stranger, and reset the connection of its own server.
#[test]
fn a_segment_outside_of_the_window_resets_nothing() {
    const ECHO: u16 = 7;
    let Some(lab) = Lab::new() else { return };
    let (network, runtime) = (SharedNetwork::default(), lab.runtime());
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        network.clone(),
        UNNOTED.into(),
        Some(EventRecorder::default()),
        None,
        OperationCounts::default(),
    )));
    lab.echo(SocketAddr::new(address(C), ECHO));
    let mut service = cases::service([cases::endpoint(C)]);
    service.endpoints[0].ports = vec![ECHO.into()];
    network.receive(message(cases::state([service])));
    // The kernel is set up after the first tables.
    let setting = "cat /proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal";
    let began = Instant::now();
    while lab.node.command(setting).trim() != "1" {
        assert!(began.elapsed() < DEADLINE);
    }
    let tap = lab.tap(C, DEADLINE);
    let mut connection = lab.connect(Call {
        from: A,
        to: SocketAddr::new(address(CLUSTER_IP), PORT),
        protocol: Protocol::Tcp,
    });
    assert!(connection.is_answered(DEADLINE));
    tap.send_beyond_window(ECHO);
    assert!(connection.is_answered(DEADLINE), "the connection was reset");
    runtime.shutdown_background();
}

/// A program that sends over UDP without a pause reaches the pod that has the host port now.
#[test]
fn udp_senders_follow_a_host_port() {
    const HOST_PORT: u16 = 5353;
    let Some(lab) = Lab::new() else { return };
    let (network, pods) = (SharedNetwork::default(), SharedLocalPods::default());
    let (filter, _barrier) = PodFilter::new("node".into(), network.clone(), pods.clone(), EventRecorder::default());
    let runtime = lab.runtime();
    runtime.spawn(trireme_task::boxed(filter.run()));
    pods.mark_complete();
    network.receive(message(cases::state([])));
    let sender = lab.sender(Call {
        from: OUTSIDE,
        to: SocketAddr::new(address(NODE), HOST_PORT),
        protocol: Protocol::Udp,
    });
    // The port is closed, which the sender is told; it goes on all the same.
    let _ = (sender.send(b"?"), sender.send(b"?"));
    for pod in [A, B] {
        let mut with_port = local_pod(pod);
        with_port.ports[1].host_port = HOST_PORT;
        pods.replace([(pod.to_owned(), with_port)].into());
        await_answer(&sender, pod);
    }
    // Another program flushes the host ports.
    lab.node.command("nft flush ruleset");
    await_answer(&sender, B);
    runtime.shutdown_background();
}

/// The API servers of a cluster on one machine have loopback addresses.
#[test]
fn pods_reach_servers_at_loopback_addresses() {
    const LOOPBACK: &str = "127.0.0.1";
    let Some(lab) = Lab::new() else { return };
    let network = SharedNetwork::default();
    let runtime = lab.runtime();
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        network.clone(),
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    lab.node
        .run(|| serve(SocketAddr::new(address(LOOPBACK), cases::POD_PORT)));
    // The endpoint of a server names no node.
    let mut server = cases::endpoint(LOOPBACK);
    server.node.clear();
    network.receive(message(cases::state([cases::service([server])])));
    let call = Call {
        from: A,
        to: SocketAddr::new(address(CLUSTER_IP), PORT),
        protocol: Protocol::Tcp,
    };
    await_reply(&lab, call, &Reply::From(address(LOOPBACK), address(A)));
    runtime.shutdown_background();
}

#[test]
fn a_node_answers_for_the_addresses_that_it_announces() {
    const ANNOUNCED: &str = "10.77.0.50";
    let Some(lab) = Lab::new() else { return };
    let directory = tempfile::tempdir().unwrap();
    let network = SharedNetwork::default();
    let runtime = lab.runtime();
    runtime.spawn(trireme_task::boxed(service_proxy::run(
        "here".into(),
        Vec::new(),
        network.clone(),
        UNNOTED.into(),
        None,
        None,
        OperationCounts::default(),
    )));
    let file = directory.path().join("announced");
    runtime.spawn(trireme_task::boxed(announcer::load_balancers::run(
        "here".into(),
        network.clone(),
        file,
    )));
    let mut service = cases::service([cases::endpoint(B)]);
    service.load_balancer_ips = vec![ANNOUNCED.into()];
    let state = |is_announced: bool| {
        let mut state = cases::state([service.clone()]);
        let node = state.nodes.get_mut("here").unwrap();
        node.announced_addresses = Some(ANNOUNCED.to_owned())
            .filter(|_| is_announced)
            .into_iter()
            .collect();
        message(state)
    };
    let call = Call {
        from: OUTSIDE,
        to: SocketAddr::new(address(ANNOUNCED), PORT),
        protocol: Protocol::Tcp,
    };
    // Another machine had the address before.
    lab.elsewhere.command(&format!(
        "ip neigh replace {ANNOUNCED} lladdr 02:00:00:00:00:99 dev eth0 nud reachable"
    ));
    network.receive(state(true));
    await_reply_like(
        &lab,
        call,
        |reply| matches!(reply, Reply::From(from, _) if *from == address(B)),
    );
    network.receive(state(false));
    let began = Instant::now();
    while lab.node.command("ip -o addr").contains(ANNOUNCED) {
        assert!(began.elapsed() < DEADLINE);
    }
    runtime.shutdown_background();
}

#[test]
fn the_agents_of_a_machine_take_over_from_each_other() {
    let Some(lab) = Lab::new() else { return };
    lab.node.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let first = MachineLock::acquire("test").await.unwrap();
            assert!(MachineLock::try_acquire("test").unwrap().is_none());
            let (second, ()) = tokio::join!(MachineLock::acquire("test"), async move {
                drop(first);
            });
            second.unwrap();
        });
    });
}

#[test]
fn the_only_node_keeps_its_addresses_until_it_is_removed() {
    const ANNOUNCED: &str = "10.77.0.50";
    let Some(lab) = Lab::new() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (file, network, runtime) = (
        directory.path().join("announced"),
        SharedNetwork::default(),
        lab.runtime(),
    );
    // An earlier version was killed.
    std::fs::write(&file, format!("{ANNOUNCED}\n10.77.0.51")).unwrap();
    for left in [ANNOUNCED, "10.77.0.51"] {
        lab.node.command(&format!("ip addr add {left}/32 dev eth0"));
    }
    let mut state = cases::state([]);
    state.nodes.retain(|name, _| name == "here");
    state.nodes.get_mut("here").unwrap().announced_addresses = vec![ANNOUNCED.into()];
    network.receive(message(state));
    runtime.spawn(trireme_task::boxed(announcer::load_balancers::run(
        "here".into(),
        network,
        file.clone(),
    )));
    let (began, shown) = (Instant::now(), || lab.node.command("ip -o addr show to 10.77.0.50/31"));
    while !shown().contains("deprecated") {
        assert!(began.elapsed() < DEADLINE);
    }
    drop(runtime);
    assert!(
        shown().lines().count() == 1 && shown().contains("valid_lft forever"),
        "{}",
        shown()
    );
    lab.node.run(move || announcer::load_balancers::remove(&file));
    assert_eq!(shown(), "");
}

/// The address moves to other nodes, and connections from it would break.
#[test]
fn a_node_does_not_call_from_the_address_of_a_load_balancer() {
    let Some(lab) = Lab::new() else { return };
    let [own, announced, other] = [NODE, "10.77.0.8", OUTSIDE].map(|text| cases::twin(address(text)));
    lab.node.run(move || {
        let mut kernel = super::pods::netlink::Kernel::open().unwrap();
        let index = kernel.path(announced).unwrap().unwrap().interface;
        kernel.renew_virtual_address(index, announced, u32::MAX).unwrap();
        assert_eq!(announcer::real_address(announced), own);
    });
    let way = lab.node.command(&format!("ip route get {other}"));
    assert!(way.contains(&format!("src {own} ")), "{way}");
}

#[test]
fn ports_of_the_machines_programs_are_found_by_protocol() {
    let Some(lab) = Lab::new() else { return };
    let found = lab.node.run(|| {
        let _server = std::net::TcpListener::bind("0.0.0.0:22").unwrap();
        let _sockets = ["0.0.0.0:53", "127.0.0.1:123", "0.0.0.0:51820"].map(|own| UdpSocket::bind(own).unwrap());
        let mut scanner = super::PortScanner::default();
        [Protocol::Tcp, Protocol::Udp].map(|protocol| Vec::from_iter(scanner.scan(&[address(NODE)], protocol)))
    });
    assert_eq!(found, [vec![22], vec![53, 51_820]]);
}
