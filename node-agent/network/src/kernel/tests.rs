//! The cases of the plan against a real kernel.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use trireme_node_base::limits::{NEXT_HOPS_PER_NAMESPACE_MAX, NEXT_HOPS_RESERVED_PER_NAMESPACE, NEXT_HOPS_SHARED_MAX};

use super::{Kernel, Monitor, end_flows, stopping_chains};
use crate::announcer::frames::checksum;
use crate::lab::{Call, Lab, Reply, caller_address, serve};
use crate::plan::cases::{A, B, C, D, Expected, NODE, OUTSIDE, address};
use crate::plan::pod_table::PodPlan;
use crate::plan::policy_worlds::{World, all_changes};
use crate::plan::service_table::{ServicePlan, port_probe};
use crate::plan::table::Table;
use crate::plan::{Protocol, cases};
use crate::state::NetworkState;

/// Table of the tests.
const TABLE_NAME: &str = "trireme-services-test";

/// Calls made for one expectation; enough that no endpoint is missed by chance.
const CALLS: usize = 24;

/// Writes the tables of a plan from within a node's namespace.
fn write(lab: &Lab, tables: Vec<Table>) -> Vec<Table> {
    lab.node.run(move || {
        let mut tables = tables;
        Kernel::open().unwrap().write(tables.iter_mut()).unwrap();
        tables
    })
}

/// Writes what changed of a plan and notes that it was written.
fn write_plan<'a>(lab: &Lab, tables: impl Iterator<Item = &'a mut Table>) {
    let tables: Vec<&mut Table> = tables.collect();
    let written = write(lab, tables.iter().map(|table| (**table).clone()).collect());
    for (table, written) in tables.into_iter().zip(written) {
        *table = written;
    }
}

/// Writes the tables with which pods reach themselves by a service.
fn write_pods(lab: &Lab) {
    for world in [World::new(0), World::new(0).in_ipv6()] {
        let mut pods = PodPlan::new(if world.state.settings.pod_cidrs[0].contains(':') {
            "node-6"
        } else {
            "node-4"
        })
        .guard_sources();
        pods.update(&cases::state([]), &all_changes(), &world.pods);
        write_plan(lab, pods.tables_mut());
    }
}

#[test]
fn services_work_as_planned() {
    check_services(|state| state, |address| address);
}

fn check_services(state_of: fn(NetworkState) -> NetworkState, address_of: fn(IpAddr) -> IpAddr) {
    let Some(lab) = Lab::new() else { return };
    write_pods(&lab);
    let mut plan = ServicePlan::new("here", TABLE_NAME);
    let machine = BTreeSet::from([address_of(address(NODE))]);
    for case in cases::all() {
        plan.update(&state_of(cases::state([case.service])), &all_changes(), &machine);
        write_plan(&lab, plan.tables_mut());
        for (caller, to, port, expected) in case.calls {
            let from = caller_address(caller);
            let call = Call {
                from,
                to: SocketAddr::new(address_of(address(to)), port),
                protocol: Protocol::Tcp,
            };
            let replies: BTreeSet<Reply> = lab.call(&[call; CALLS]).into_iter().collect();
            let (endpoints, is_masked) = match &expected {
                Expected::Reaches(endpoints) => (endpoints, false),
                Expected::Masked(endpoints) => (endpoints, true),
                Expected::Refused | Expected::Dropped => {
                    let expected = if expected == Expected::Refused {
                        Reply::Refused
                    } else {
                        Reply::Silence
                    };
                    let listing = lab.node.command("nft list ruleset");
                    assert_eq!(replies, [expected].into(), "{}: {call:?}\n{listing}", case.name);
                    continue;
                }
            };
            let found = replies.iter().map(|reply| match reply {
                Reply::From(endpoint, seen) => {
                    // A pod that reaches itself sees its node.
                    let is_masked = is_masked || *endpoint == address(from);
                    let is_own = from == NODE || (*seen != address(from)) == is_masked;
                    assert!(is_own, "{}: {call:?}: {endpoint} saw {seen}", case.name);
                    *endpoint
                }
                other => panic!("{}: {call:?}: {other:?}", case.name),
            });
            let found: BTreeSet<_> = found.collect();
            let expected = endpoints.iter().map(|endpoint| address(endpoint)).collect();
            assert_eq!(found, expected, "{}: {call:?}", case.name);
        }
    }
    let listing = lab.node.command("nft list ruleset");
    assert!(listing.contains("trireme-services"), "{listing}");
}

#[test]
fn source_ranges_do_not_drop_replies_to_the_node() {
    let Some(lab) = Lab::new() else { return };
    let mut service = cases::service([cases::endpoint(B)]);
    service.ports[0].protocol = "UDP".into();
    service.load_balancer_ips = vec![NODE.into()];
    service.source_ranges = vec!["10.9.0.0/16".into()];
    let mut plan = cases::plan(&cases::state([service]));
    write_plan(&lab, plan.tables_mut());
    let socket = lab.node.run(|| UdpSocket::bind((address(NODE), cases::PORT)).unwrap());
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let server = SocketAddr::new(address(OUTSIDE), cases::POD_PORT);
    socket.send_to(b"?", server).unwrap();
    assert_eq!(socket.recv_from(&mut [0; 64]).unwrap().1, server);
}

#[test]
fn sctp_services_reach_their_pods() {
    let Some(lab) = Lab::new() else { return };
    let mut service = cases::service([B, C].map(cases::endpoint));
    service.ports[0].protocol = "SCTP".into();
    let mut plan = cases::plan(&cases::state([service]));
    write_plan(&lab, plan.tables_mut());
    for (from, to, port) in [(A, cases::CLUSTER_IP, cases::PORT), (OUTSIDE, NODE, cases::NODE_PORT)] {
        let call = Call {
            from,
            to: SocketAddr::new(address(to), port),
            protocol: Protocol::Sctp,
        };
        let pods = lab.call(&[call; CALLS]).into_iter().map(|reply| match reply {
            Reply::From(pod, _) => pod,
            other => panic!("{call:?}: {other:?}"),
        });
        assert_eq!(pods.collect::<BTreeSet<_>>(), [B, C].map(address).into(), "{from}");
    }
    let over_tcp = Call {
        from: A,
        to: SocketAddr::new(address(cases::CLUSTER_IP), cases::PORT),
        protocol: Protocol::Tcp,
    };
    assert_eq!(lab.call(&[over_tcp]), [Reply::Refused], "TCP has ports of its own");
}

#[test]
fn clients_with_affinity_keep_their_endpoint() {
    let Some(lab) = Lab::new() else { return };
    let mut service = cases::service([A, B, C, D].map(cases::endpoint));
    service.affinity_seconds = 600;
    service.external_local = true;
    let mut plan = cases::plan(&cases::state([service.clone()]));
    write_plan(&lab, plan.tables_mut());
    write_pods(&lab);
    for (from, to, port) in [
        (A, cases::CLUSTER_IP, cases::PORT),
        (NODE, cases::CLUSTER_IP, cases::PORT),
        (OUTSIDE, NODE, cases::NODE_PORT),
    ] {
        let call = Call {
            from,
            to: SocketAddr::new(address(to), port),
            protocol: Protocol::Tcp,
        };
        let replies: BTreeSet<Reply> = (0..CALLS).flat_map(|_| lab.call(&[call])).collect();
        assert_eq!(replies.len(), 1, "{from}: {replies:?}");
        assert!(matches!(replies.first(), Some(Reply::From(..))), "{from}: {replies:?}");
    }
    // A client whose endpoint is gone keeps the next one.
    let call = Call {
        from: NODE,
        to: SocketAddr::new(address(cases::CLUSTER_IP), cases::PORT),
        protocol: Protocol::Tcp,
    };
    let Reply::From(gone, _) = lab.call(&[call]).remove(0) else {
        panic!("no endpoint answers");
    };
    service.endpoints.retain(|endpoint| address(&endpoint.address) != gone);
    plan.update(
        &cases::state([service]),
        &all_changes(),
        &BTreeSet::from([address(NODE)]),
    );
    write_plan(&lab, plan.tables_mut());
    let replies: BTreeSet<Reply> = (0..CALLS).flat_map(|_| lab.call(&[call])).collect();
    assert!(matches!(Vec::from_iter(&replies)[..], [Reply::From(..)]), "{replies:?}");
    lab.node.command("nft list ruleset");
}

/// A service of both families, with pods that have an address of each.
#[test]
fn a_service_has_addresses_of_both_families() {
    let Some(lab) = Lab::new() else { return };
    let mut state = cases::state([cases::service([cases::endpoint(B)])]);
    let twin = cases::in_ipv6(cases::state([cases::service([cases::endpoint(B)])]));
    state.settings.service_cidrs.extend(twin.settings.service_cidrs);
    state.settings.pod_cidrs.extend(twin.settings.pod_cidrs);
    for (own, twin) in state.services.values_mut().zip(twin.services.into_values()) {
        own.cluster_ips.extend(twin.cluster_ips);
        own.endpoints.extend(twin.endpoints);
    }
    let mut plan = cases::plan(&state);
    write_plan(&lab, plan.tables_mut());
    let front = address(cases::CLUSTER_IP);
    for to in [front, cases::twin(front)] {
        let call = Call {
            from: A,
            to: SocketAddr::new(to, cases::PORT),
            protocol: Protocol::Tcp,
        };
        assert_eq!(lab.call(&[call]), [Reply::From(address(B), address(A))], "{to}");
    }
}

/// No query over UDP is rejected while no daemon listens: clients would give up instead of retrying.
#[test]
fn dns_queries_find_a_server() {
    dns_queries_reach(53);
}

#[test]
fn dns_queries_find_a_server_that_leaves_port_53_to_others() {
    dns_queries_reach(crate::plan::services::DNS_SOCKET_PORT);
}

fn dns_queries_reach(socket_port: u16) {
    const DNS: &str = "10.96.0.10";
    let Some(lab) = Lab::new() else { return };
    let is_known = lab.node.run(|| Kernel::open().unwrap().takes(&port_probe()));
    assert!(is_known && lab.node.command("nft list tables").is_empty());
    let mut plan = ServicePlan::new("here", TABLE_NAME)
        .untrack_dns()
        .move_dns(socket_port != 53)
        .guard_tunnel(8472);
    plan.update(&cases::state([]), &all_changes(), &BTreeSet::from([address(NODE)]));
    write_plan(&lab, plan.tables_mut());
    lab.node.command(&format!("ip address add {DNS}/32 dev lo"));
    let to = SocketAddr::new(address(DNS), 53);
    let queries = |protocol| [A, NODE].map(|from| Call { from, to, protocol });
    assert_eq!(lab.call(&queries(Protocol::Udp)), [Reply::Silence, Reply::Silence]);

    lab.node.run(move || serve(SocketAddr::new(address(DNS), socket_port)));
    let responses = [A, DNS].map(|client| Reply::From(address(DNS), address(client)));
    for protocol in [Protocol::Udp, Protocol::Tcp] {
        assert_eq!(lab.call(&queries(protocol)), responses);
    }
}

/// A firewall that stops pods is found until it has a rule for them.
#[test]
fn foreign_firewalls_are_found() {
    let Some(lab) = Lab::new() else { return };
    let found = || {
        let ranges = ["10.200.0.0/16".parse().unwrap()];
        let found = lab.node.run(move || stopping_chains(&ranges).unwrap());
        let names = found.into_iter().map(|chain| (chain.name, chain.is_input));
        names
            .map(|(name, is_input)| if is_input { format!("{name}, input") } else { name })
            .collect::<Vec<_>>()
    };
    let mut plan = cases::plan(&cases::state([]));
    write_plan(&lab, plan.tables_mut());
    lab.node.command("nft add table inet harmless");
    lab.node
        .command("nft add chain inet harmless forward { type filter hook forward priority 0 ; policy accept ; }");
    lab.node
        .command("nft add rule inet harmless forward ct state invalid drop");
    assert!(found().is_empty());
    lab.node
        .command("nft add rule inet harmless forward counter reject with icmpx type admin-prohibited");
    assert_eq!(found(), ["inet harmless forward"], "it ends with a rule for everything");
    lab.node
        .command("nft insert rule inet harmless forward ip saddr 10.200.0.0/16 accept");
    assert!(found().is_empty());
    lab.node.command("nft add table ip strict");
    lab.node
        .command("nft add chain ip strict FORWARD { type filter hook forward priority 0 ; policy drop ; }");
    assert_eq!(found(), ["ip strict FORWARD"]);
    lab.node
        .command("nft insert rule ip strict FORWARD ip daddr 10.192.0.0/10 accept");
    assert!(found().is_empty(), "a wider range will do");
    // Pods ask this machine for names. A rule for forwarded packets does not help them.
    lab.node
        .command("nft add chain ip strict INPUT { type filter hook input priority 0 ; policy drop ; }");
    lab.node.command("nft add chain ip strict user");
    lab.node.command("nft add rule ip strict INPUT jump user");
    lab.node.command("nft add table ip6 strict");
    lab.node
        .command("nft add chain ip6 strict FORWARD { type filter hook forward priority 0 ; policy drop ; }");
    assert_eq!(found(), ["ip strict INPUT, input"], "and no pod has an IPv6 address");
    lab.node
        .command("nft add rule ip strict user ip saddr 10.200.0.0/16 accept");
    assert!(found().is_empty());
}

#[test]
fn random_policies_are_enforced_as_they_read() {
    check_random_policies(0..12, |world| world, |address| address);
}

fn check_random_policies(seeds: Range<u64>, world_of: fn(World) -> World, address_of: fn(IpAddr) -> IpAddr) {
    let Some(lab) = Lab::new() else { return };
    let mut plan = PodPlan::new("node");
    for seed in seeds {
        let world = World::new(seed);
        let planned = world_of(World::new(seed));
        plan.update(&planned.state, &all_changes(), &planned.pods);
        write_plan(&lab, plan.tables_mut());
        let known = World::calls().collect::<Vec<_>>();
        let calls: Vec<Call> = known
            .iter()
            .map(|(from, to, protocol, port)| Call {
                from,
                to: SocketAddr::new(address_of(address(to)), *port),
                protocol: *protocol,
            })
            .collect();
        for ((from, to, protocol, port), reply) in known.into_iter().zip(lab.call(&calls)) {
            let expected = if world.allows(from, to, protocol, port) {
                Reply::From(address(to), address(from))
            } else {
                Reply::Silence
            };
            assert_eq!(reply, expected, "seed {seed}: {from} -> {to} {protocol:?} {port}");
        }
    }
    lab.node.command("nft list ruleset");
}

/// Policies know pods by their addresses.
#[test]
fn forged_source_addresses_are_dropped() {
    let Some(lab) = Lab::new() else { return };
    write_pods(&lab);
    let families: [fn(IpAddr) -> IpAddr; 2] = [|address| address, cases::twin];
    for address_of in families {
        let to = SocketAddr::new(address_of(address(B)), 9);
        let receiver = lab.end(B).run(move || UdpSocket::bind(to).unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        for (sender, victim) in [(A, C), (OUTSIDE, A)] {
            let (own, forged) = (address_of(address(sender)), address_of(address(victim)));
            let end = lab.end(sender);
            let send_from = |source: IpAddr| {
                end.run(move || UdpSocket::bind((source, 0)).unwrap().send_to(b"?", to).unwrap());
            };
            let next_source = || receiver.recv_from(&mut [0]).unwrap().1.ip();
            // Neighbour discovery has the source address of the packet that causes it, so it must not be the forged one.
            send_from(own);
            assert_eq!(next_source(), own, "before forging");
            end.command(&format!("ip address add {forged} dev eth0 nodad"));
            send_from(forged);
            send_from(own);
            assert_eq!(next_source(), own, "after forging {forged}");
        }
    }
}

#[test]
fn link_local_source_addresses_of_pods_are_dropped() {
    let Some(lab) = Lab::new() else { return };
    write_pods(&lab);
    let (own, to) = (cases::twin(address(A)), SocketAddr::new(cases::twin(address(NODE)), 9));
    let receiver = lab.node.run(move || UdpSocket::bind(to).unwrap());
    receiver.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let pod = lab.end(A);
    pod.command("ip address add fe80::bad/64 dev eth0 nodad");
    for sources in [
        vec![own.to_string()],
        vec!["fe80::bad%eth0".to_owned(), own.to_string()],
    ] {
        pod.run(move || {
            for source in sources {
                UdpSocket::bind((source, 0)).unwrap().send_to(b"?", to).unwrap();
            }
        });
        assert_eq!(receiver.recv_from(&mut [0]).unwrap().1.ip(), own);
    }
}

#[test]
fn broadcasts_of_strangers_do_not_reach_the_tunnel() {
    const TUNNEL: u16 = 8472;
    const OTHER_NODE: &str = "10.77.0.2";
    let Some(lab) = Lab::new() else { return };
    let mut plan = ServicePlan::new("here", TABLE_NAME).guard_tunnel(TUNNEL);
    plan.update(&cases::state([]), &all_changes(), &BTreeSet::from([address(NODE)]));
    write_plan(&lab, plan.tables_mut());
    let receiver = lab.node.run(|| UdpSocket::bind(("0.0.0.0", TUNNEL)).unwrap());
    receiver.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    lab.elsewhere.run(|| {
        for (from, to) in [(OUTSIDE, "10.77.0.255"), (OTHER_NODE, NODE)] {
            let socket = UdpSocket::bind((from, 0)).unwrap();
            socket.set_broadcast(true).unwrap();
            socket.send_to(b"?", (to, TUNNEL)).unwrap();
        }
    });
    assert_eq!(receiver.recv_from(&mut [0]).unwrap().1.ip(), address(OTHER_NODE));
}

#[test]
fn flows_are_listed_and_ended() {
    let Some(lab) = Lab::new() else { return };
    let mut service = cases::service([cases::endpoint(B)]);
    service.ports[0].protocol = "UDP".into();
    let mut plan = cases::plan(&cases::state([service]));
    write_plan(&lab, plan.tables_mut());
    let front = SocketAddr::new(address(cases::CLUSTER_IP), cases::PORT);
    let call = Call {
        from: A,
        to: front,
        protocol: Protocol::Udp,
    };
    let over_tcp = Call {
        to: SocketAddr::new(address(B), cases::POD_PORT),
        protocol: Protocol::Tcp,
        ..call
    };
    let answer = Reply::From(address(B), address(A));
    assert_eq!(lab.call(&[over_tcp, call]), [answer.clone(), answer]);
    let end = move || {
        end_flows(Some(Protocol::Udp), |flow| {
            assert_eq!(flow.protocol, Protocol::Udp.number());
            let is_ours = flow.destination == front;
            assert!(!is_ours || flow.endpoint == SocketAddr::new(address(B), cases::POD_PORT));
            is_ours
        })
    };
    assert_eq!(lab.node.run(end).unwrap(), 1);
    assert_eq!(lab.node.run(end).unwrap(), 0, "the flow is gone");
}

#[test]
fn a_flush_by_another_program_is_noticed() {
    let Some(lab) = Lab::new() else { return };
    let mut plan = cases::plan(&cases::state([]));
    write_plan(&lab, plan.tables_mut());
    let (ready, is_ready) = std::sync::mpsc::channel();
    let (noticed, is_noticed) = std::sync::mpsc::channel();
    let watch = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let mut kernel = Kernel::open().unwrap();
            let mut monitor = Monitor::open([kernel.port()], [TABLE_NAME.to_owned()]).unwrap();
            // An own change, which must not count.
            plan.tables_mut().for_each(Table::forget_written);
            kernel.write(plan.tables_mut()).unwrap();
            ready.send(()).unwrap();
            monitor.disturbed().await.unwrap();
            noticed.send(kernel.write(plan.tables_mut()).unwrap()).unwrap();
        });
    };
    lab.node.run(move || std::thread::spawn(watch));
    is_ready.recv().unwrap();
    assert!(is_noticed.try_recv().is_err());
    lab.node.command("nft flush ruleset");
    let written = is_noticed.recv().unwrap();
    assert_eq!(written, None, "the plan itself did not change");
}

#[test]
fn a_change_writes_little_however_many_services_there_are() {
    const SERVICES: u32 = 2_000;
    const ELEMENTS_OF_A_CHANGE: usize = 10;
    let Some(lab) = Lab::new() else { return };
    let service = |number: u32, pods: &[&str]| {
        let mut service = cases::service(pods.iter().map(|pod| cases::endpoint(pod)));
        service.name = format!("service-{number}");
        service.cluster_ips = vec![std::net::Ipv4Addr::from_bits(0x0a60_0100 + number).to_string()];
        service.ports[0].node_port = 0;
        service
    };
    let mut state = cases::state((0..SERVICES).map(|number| service(number, &[A, C])));
    lab.node.run(move || {
        let mut plan = ServicePlan::new("here", TABLE_NAME);
        let mut kernel = Kernel::open().unwrap();
        let machine = BTreeSet::from([address(NODE)]);
        plan.update(&state, &all_changes(), &machine);
        let all = kernel.write(plan.tables_mut()).unwrap().unwrap();
        assert!(all.elements > SERVICES as usize, "{all:?}");
        let name = ("default".to_owned(), "service-0".to_owned());
        state.services.insert(name.clone(), service(0, &[A, B, C]));
        let changes = crate::state::Changes {
            all: false,
            keys: [crate::state::Key::Service(name.0, name.1)].into(),
        };
        plan.update(&state, &changes, &machine);
        let one = kernel.write(plan.tables_mut()).unwrap().unwrap();
        assert!((1..=ELEMENTS_OF_A_CHANGE).contains(&one.elements), "{one:?}");
    });
}

#[test]
fn a_pod_does_not_leave_from_the_port_of_the_tunnel() {
    const OTHER_NODE: (&str, u16) = ("10.77.0.2", 40_000);
    let Some(lab) = Lab::new() else { return };
    let mut plan = ServicePlan::new("here", TABLE_NAME).guard_tunnel(8472);
    plan.update(&cases::state([]), &all_changes(), &BTreeSet::from([address(NODE)]));
    write_plan(&lab, plan.tables_mut());
    // These rules take the place of the kernel's random choice.
    for command in [
        "add table ip luck",
        "add chain ip luck out { type nat hook postrouting priority 90 ; }",
        "add rule ip luck out udp sport 5000 masquerade to :8472",
        "add rule ip luck out udp sport 5001 masquerade to :8473",
    ] {
        lab.node.command(&format!("nft {command}"));
    }
    let receiver = lab.elsewhere.run(|| UdpSocket::bind(OTHER_NODE).unwrap());
    receiver.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    lab.end(A).run(|| {
        for port in [5000, 5001] {
            UdpSocket::bind((A, port)).unwrap().send_to(b"?", OTHER_NODE).unwrap();
        }
    });
    assert_eq!(receiver.recv_from(&mut [0]).unwrap().1.port(), 8473);
}

#[test]
fn a_scan_of_the_link_takes_only_its_namespaces_share_of_neighbours() {
    let Some(lab) = Lab::new() else { return };
    for (mut world, link) in [(World::new(0), "10.66.0.0/16"), (World::new(0).in_ipv6(), "fd66::/64")] {
        for (uid, pod) in Arc::make_mut(&mut world.pods) {
            Arc::make_mut(pod).namespace = uid.replace('.', "-");
        }
        let mut plan = PodPlan::new("node").guard_sources();
        plan.update(&world.state, &all_changes(), &world.pods);
        write_plan(&lab, plan.tables_mut());
        lab.node.command(&format!("ip route add {link} dev eth0"));
        let link: ipnet::IpNet = link.parse().unwrap();
        let own = world.pods[A].addresses[0];
        let family = if own.is_ipv4() { "ip" } else { "ip6" };
        // This chain counts in place of the table of neighbours, which the whole machine shares.
        for command in [
            format!("add table {family} link"),
            format!("add chain {family} link out {{ type filter hook postrouting priority 0 ; }}"),
            format!("add rule {family} link out {family} daddr {link} counter drop"),
        ] {
            lab.node.command(&format!("nft {command}"));
        }
        let reaches = |from, to| {
            let to = if own.is_ipv4() {
                address(to)
            } else {
                cases::twin(address(to))
            };
            let call = Call {
                from,
                to: SocketAddr::new(to, cases::POD_PORT),
                protocol: Protocol::Udp,
            };
            (0..CALLS).any(|_| matches!(lab.call(&[call])[..], [Reply::From(..)]))
        };
        assert!(reaches(A, C));
        lab.end(A).run(move || {
            let socket = UdpSocket::bind((own, 0)).unwrap();
            for host in link.hosts().take(NEXT_HOPS_PER_NAMESPACE_MAX as usize + 100) {
                socket.send_to(b"?", (host, 9)).unwrap();
            }
        });
        assert!(reaches(A, D) && reaches(B, OUTSIDE));
        let counted = lab.node.command(&format!("nft list table {family} link"));
        assert!(
            counted.contains(&format!("packets {NEXT_HOPS_PER_NAMESPACE_MAX} ")),
            "{counted}"
        );
        assert!(lab.node.command("nft list ruleset").contains("nexthop"));

        plan.update(&world.state, &all_changes(), &Arc::default());
        write_plan(&lab, plan.tables_mut());
        assert!(!lab.node.command("nft list ruleset").contains("next-hops-"));
    }
}

#[test]
fn a_namespace_has_only_its_reserve_while_others_use_the_shared_neighbours() {
    let Some(lab) = Lab::new() else { return };
    write_pods(&lab);
    let table = crate::plan::pod_table::table_name("node-4");
    let hosts = |link: &str, count: u32| link.parse::<ipnet::IpNet>().unwrap().hosts().take(count as usize);
    let of_others: Vec<String> = hosts("10.65.0.0/16", NEXT_HOPS_SHARED_MAX)
        .map(|host| host.to_string())
        .collect();
    for command in [
        &format!(
            "nft add element ip {table} shared-next-hops {{ {} }}",
            of_others.join(", ")
        ),
        "ip route add 10.66.0.0/16 dev eth0",
        "nft add table ip link",
        "nft add chain ip link out { type filter hook postrouting priority 0 ; }",
        "nft add rule ip link out ip daddr 10.66.0.0/16 counter drop",
    ] {
        lab.node.command(command);
    }
    lab.end(A).run(move || {
        let socket = UdpSocket::bind((A, 0)).unwrap();
        for host in hosts("10.66.0.0/16", 2 * NEXT_HOPS_RESERVED_PER_NAMESPACE) {
            socket.send_to(b"?", (host, 9)).unwrap();
        }
    });
    let counted = lab.node.command("nft list table ip link");
    assert!(
        counted.contains(&format!("packets {NEXT_HOPS_RESERVED_PER_NAMESPACE} ")),
        "{counted}"
    );
}

/// Tells a host that its echo reply to `target` was larger than 1,300 bytes.
fn send_too_big(host: IpAddr, target: IpAddr) {
    let message = match (host, target) {
        (IpAddr::V4(host), IpAddr::V4(target)) => {
            let headers = [3, 4, 0, 0, 0, 0, 5, 20, 0x45, 0, 5, 220, 0, 0, 0x40, 0, 64, 1, 0, 0];
            [&headers[..], &host.octets(), &target.octets(), &[0; 8]].concat()
        }
        (IpAddr::V6(host), IpAddr::V6(target)) => {
            let headers = [2, 0, 0, 0, 0, 0, 5, 20, 0x60, 0, 0, 0, 5, 180, 58, 64];
            [&headers[..], &host.octets(), &target.octets(), &[129], &[0; 7]].concat()
        }
        _ => panic!("{host} and {target} differ in their family"),
    };
    send_icmp(host, message);
}

fn send_icmp(host: IpAddr, mut message: Vec<u8>) {
    let (domain, protocol) = match host {
        IpAddr::V4(_) => (Domain::IPV4, socket2::Protocol::ICMPV4),
        IpAddr::V6(_) => (Domain::IPV6, socket2::Protocol::ICMPV6),
    };
    // For IPv6, the kernel replaces it.
    let sum = checksum(&message);
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let socket = Socket::new(domain, Type::RAW, Some(protocol)).unwrap();
    socket.send_to(&message, &SocketAddr::new(host, 0).into()).unwrap();
}

#[test]
fn a_pod_lowers_only_the_path_mtu_to_itself() {
    let Some(lab) = Lab::new() else { return };
    write_pods(&lab);
    let ends = [NODE, "10.77.0.2", B, A].map(address);
    for [node, other_node, other_pod, own] in [ends, ends.map(cases::twin)] {
        for target in [other_node, other_pod, own] {
            lab.end(A).run(move || send_too_big(node, target));
        }
        let is_lowered = |to: IpAddr| lab.node.command(&format!("ip route get {to}")).contains("mtu 1300");
        assert!((0..1_000).any(|_| is_lowered(own)), "{own}");
        assert!(!is_lowered(other_node) && !is_lowered(other_pod), "{node}");
    }
}

#[test]
fn a_masqueraded_pod_does_not_lower_the_path_mtu_between_nodes() {
    let ends = [NODE, "10.77.0.2", OUTSIDE, A].map(address);
    for (state, [node, other_node, outside, own], echo_request) in [
        (cases::state([]), ends, 8),
        (cases::in_ipv6(cases::state([])), ends.map(cases::twin), 128),
    ] {
        let Some(lab) = Lab::new() else { return };
        let mut plan = ServicePlan::new("here", TABLE_NAME).guard_tunnel(8472);
        plan.update(&state, &all_changes(), &BTreeSet::from([node]));
        write_plan(&lab, plan.tables_mut());
        assert!(lab.node.command("nft list ruleset").contains("snat,dnat"));
        let lowers = |host: IpAddr| {
            lab.end(A).run(move || {
                send_icmp(host, vec![echo_request, 0, 0, 0, 0, 0, 0, 0]);
                send_too_big(host, own);
            });
            lab.elsewhere
                .command(&format!("ip route get {node}"))
                .contains("mtu 1300")
        };
        assert!(!(0..CALLS).any(|_| lowers(other_node)), "{node}");
        // A pod with a tunnel of its own needs this.
        assert!((0..1_000).any(|_| lowers(outside)), "{node}");
    }
}
