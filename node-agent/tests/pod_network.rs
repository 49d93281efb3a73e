//! The pod network in real network namespaces: one for each node and each pod.
use crate::support;
use crate::support::host::{Agent, Host, Pod, transfer};
use crate::support::namespace::Namespace;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpStream, UdpSocket};
use std::path::Path;
use tokio::time::Instant;
use trireme_network::pods::{NodeNetwork, PodNetwork};
use trireme_network::state::SharedNetwork;
use trireme_proto::v1;
use trireme_proto::v1::network_entry::Value as Item;

#[test]
fn pods_of_one_node_reach_each_other() {
    if !trireme_require::root() {
        return;
    }
    let host = Host::new(&["10.1.2.0/24", "fd00:1:2::/64"]);
    let (one, two) = (Pod::new("one"), Pod::new("two"));
    let (first, second) = (host.add(&one), host.add(&two));
    assert_eq!((first.len(), second.len()), (2, 2));
    for (from, to) in first.iter().zip(&second) {
        let source = transfer(&one.namespace, &two.namespace, *to);
        assert_eq!(source, *from, "the source address is kept");
        transfer(&one.namespace, &one.namespace, *from);
        transfer(&host.namespace, &one.namespace, *from);
    }
    assert!(one.namespace.command("ip link show eth0").contains("mtu 1400"));
    let grouped = host.namespace.command("ip -o link show group 29810");
    assert_eq!(grouped.lines().count(), 2, "the packet filter knows pods by this group");
    let settings = host.namespace.command("sysctl -a --pattern veth.*route_localnet");
    assert_eq!(settings.matches("= 1").count(), 2, "{settings}");
    // A host that forwards would otherwise lose the default route that a router tells it.
    let accepts = "cat /proc/sys/net/ipv6/conf/default/accept_ra";
    assert_eq!(host.namespace.command(accepts).trim(), "2");
}

#[test]
fn a_pod_cannot_fill_the_table_of_neighbours() {
    if !trireme_require::root() {
        return;
    }
    let (host, pod) = (Host::new(&["10.1.2.0/24"]), Pod::new("one"));
    let own = host.add(&pod)[0];
    // These commands stand in for options of sockets, and for a raw socket.
    pod.namespace.command("ip route add 10.9.0.0/24 dev eth0");
    pod.namespace.command("ip address add fe80::1/64 dev eth0 nodad");
    let send = |from: &'static str, to: &'static str| {
        let _ = pod
            .namespace
            .run(move || UdpSocket::bind((from, 0)).unwrap().send_to(b"", (to, 9)));
    };
    send("0.0.0.0", "10.9.0.1");
    send("::", "fe80::2%eth0");
    // The kernel frees such entries when the table is full, and no received packet changes them.
    let neighbours = pod.namespace.command("ip neighbour show nud noarp");
    assert!(
        neighbours.contains("10.9.0.1 ") && neighbours.contains("fe80::2 "),
        "{neighbours}"
    );

    pod.namespace.command("ip address add 10.1.3.9 dev eth0");
    pod.namespace.command("ip neighbour del 10.1.2.1 dev eth0");
    pod.namespace.command("ip link set eth0 arp on");
    send("10.1.3.9", "10.1.2.1");
    pod.namespace.command("ip route add 10.8.0.0/24 dev eth0");
    host.namespace.command("ip address add 10.8.0.1/24 dev lo");
    send("0.0.0.0", "10.8.0.2");
    transfer(&host.namespace, &pod.namespace, own);
    let neighbours = host.namespace.command("ip -4 neighbour");
    assert_eq!(neighbours.lines().count(), 1, "{neighbours}");
    assert!(neighbours.contains("PERMANENT"), "{neighbours}");
    let of_loopback = pod.namespace.command("ip neighbour show 10.8.0.2");
    assert!(!of_loopback.contains("lladdr"), "{of_loopback}");
}

#[test]
fn verbs_follow_the_specification() {
    if !trireme_require::root() {
        return;
    }
    let host = Host::new(&[]);
    let pod = Pod::new("one");
    assert_eq!(host.verb("ADD", &pod), Err(11), "there is no range yet");
    assert_eq!(host.verb("STATUS", &pod), Err(50));
    assert_eq!(host.verb("DEL", &pod), Ok(Value::Null), "a failed ADD is cleaned up");
    host.set_ranges(&["10.1.2.0/30"]);
    assert_eq!(host.verb("STATUS", &pod), Ok(Value::Null));
    assert_eq!(host.add(&pod), ["10.1.2.2".parse::<IpAddr>().unwrap()]);
    let settings = host.namespace.command("sysctl -a --pattern veth.*disable_ipv6");
    assert_eq!(
        settings.matches("= 1").count(),
        1,
        "the pod can pose as a router: {settings}"
    );
    assert_eq!(host.verb("ADD", &pod), Err(100), "the pod has the interface already");
    assert_eq!(host.verb("CHECK", &pod), Ok(Value::Null));

    let other = Pod::new("two");
    assert_eq!(host.verb("ADD", &other), Err(11), "the range is used up");
    assert_eq!(host.interfaces().len(), 1);
    host.namespace.command("ip route del 10.1.2.2");
    assert_eq!(host.verb("CHECK", &pod), Err(100));
    assert_eq!(
        host.verb("ADD", &other),
        Err(11),
        "the address is taken, even without its route"
    );

    let gone = Path::new("");
    for _ in 0..2 {
        assert_eq!(
            host.call("DEL", "one", gone, &host.configuration("0.4.0")),
            Ok(Value::Null)
        );
    }
    assert_eq!(host.add(&other), ["10.1.2.2".parse::<IpAddr>().unwrap()]);
    let mut configuration = host.configuration("1.1.0");
    configuration["cni.dev/valid-attachments"] = json!([{ "containerID": "two", "ifname": "eth0" }]);
    assert_eq!(host.call("GC", "", gone, &configuration), Ok(Value::Null));
    assert_eq!(host.interfaces().len(), 1);
    configuration["cni.dev/valid-attachments"] = json!([]);
    assert_eq!(host.call("GC", "", gone, &configuration), Ok(Value::Null));
    assert!(host.interfaces().is_empty());
}

#[test]
fn pods_that_start_together_get_different_addresses() {
    if !trireme_require::root() {
        return;
    }
    let host = Host::new(&["10.1.2.0/28"]);
    let pods: Vec<Pod> = (0..13).map(|number| Pod::new(&format!("pod-{number}"))).collect();
    let addresses: BTreeSet<IpAddr> = std::thread::scope(|scope| {
        let adding: Vec<_> = pods.iter().map(|pod| scope.spawn(|| host.add(pod)[0])).collect();
        adding.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(addresses.len(), 13, "every address of the range is used");
}

/// The plugin is killed at many points of its work. When the sandboxes are gone, so is everything that it made.
#[test]
fn no_address_leaks_when_the_plugin_is_killed() {
    if !trireme_require::root() {
        return;
    }
    let host = Host::new(&["10.1.2.0/30"]);
    let began = Instant::now();
    let pod = Pod::new("measured");
    host.add(&pod);
    host.verb("DEL", &pod).unwrap();
    let whole = began.elapsed();
    for step in 0..40 {
        let pod = Pod::new(&format!("killed-{step}"));
        let mut plugin = host.start("ADD", &pod.id, &pod.namespace.path(), &host.configuration("1.1.0"));
        let started = Instant::now();
        while started.elapsed() < whole * step / 40 {
            std::thread::yield_now();
        }
        plugin.kill().unwrap();
        plugin.wait().unwrap();
        drop(pod);
        // The kernel takes a namespace down in the background.
        wait("no interface is left", || host.interfaces().is_empty());
    }
    assert_eq!(host.add(&Pod::new("last")).len(), 1);
}

/// Waits until `condition` holds.
fn wait(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + support::DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::yield_now();
    }
}

/// Tells an agent of nodes: name, addresses, pod ranges. One without a range is gone.
fn tell(network: &SharedNetwork, revision: i64, nodes: &[(&str, &str, &str)]) {
    use prost::Message as _;
    let settings = v1::NetworkSettings {
        service_cidrs: ["10.96.0.0/16", "fd00:9::/112"].map(str::to_owned).into(),
        ..v1::NetworkSettings::default()
    };
    let settings = v1::NetworkEntry {
        key: "settings".to_owned(),
        value: Some(Item::Settings(settings)),
    };
    let entries = nodes.iter().map(|(name, address, range)| {
        let node = v1::NetworkNode {
            name: (*name).to_owned(),
            addresses: address.split(' ').map(str::to_owned).collect(),
            pod_cidrs: range.split(' ').map(str::to_owned).collect(),
            ..v1::NetworkNode::default()
        };
        let entry = v1::NetworkEntry {
            key: format!("node/{name}"),
            value: (!range.is_empty()).then_some(Item::Node(node)),
        };
        entry.encode_to_vec().into()
    });
    network.receive(v1::NetworkMessage {
        complete: revision == 1,
        revision,
        entries: entries.chain([settings.encode_to_vec().into()]).collect(),
        more: false,
    });
}

/// Plugs a host into a router (or switch) by an interface with this address; gives the name of the router's interface.
fn plug(host: &Namespace, router: &Namespace, (name, address): (&str, &str), mtu: u32) -> String {
    let port = format!("to-{name}");
    let target = router.process();
    host.command(&format!(
        "ip link add eth0 mtu {mtu} type veth peer name {port} mtu {mtu} netns {target}"
    ));
    host.command(&format!("ip address add {address} dev eth0"));
    host.command("ip link set eth0 up");
    router.command(&format!("ip link set {port} up"));
    port
}

/// Two nodes on one link, and a third one behind a router.
#[test]
fn pods_of_different_nodes_reach_each_other() {
    if !trireme_require::root() {
        return;
    }
    let names = ["near", "next", "far"];
    let addresses = ["192.168.1.1 fd01::1", "192.168.1.2 fd01::2", "192.168.2.1"];
    let ranges = [
        "10.1.1.0/24 fd00:1::/64",
        "10.1.2.0/24 fd00:2::/64",
        "10.1.3.0/24 fd00:3::/64",
    ];
    let hosts = names.map(|_| Host::new(&[]));
    let router = Namespace::new();
    router.command("sysctl -qw net.ipv4.ip_forward=1");
    router.command("ip link add switch type bridge");
    router.command("ip link set switch up");
    for (index, name) in names.iter().enumerate() {
        let address = format!("192.168.{}/24", ["1.1", "1.2", "2.1"][index]);
        let port = plug(&hosts[index].namespace, &router, (name, &address), 1400);
        if index < 2 {
            let address = format!("ip address add fd01::{}/64 dev eth0 nodad", index + 1);
            hosts[index].namespace.command(&address);
            router.command(&format!("ip link set {port} master switch"));
            hosts[index].namespace.command("ip route add default via 192.168.1.254");
        } else {
            router.command(&format!("ip address add 192.168.2.254/24 dev {port}"));
            hosts[index].namespace.command("ip route add default via 192.168.2.254");
        }
    }
    router.command("ip address add 192.168.1.254/24 dev switch");

    let networks = names.map(|_| SharedNetwork::default());
    let nodes: Vec<_> = (0..3)
        .map(|index| (names[index], addresses[index], ranges[index]))
        .collect();
    std::thread::scope(|scope| {
        let agents: Vec<Agent<'_>> = (0..3)
            .map(|index| Agent::start(scope, &hosts[index], &networks[index], names[index]))
            .collect();
        for network in &networks {
            tell(network, 1, &nodes);
        }
        let mtu = |index: usize| NodeNetwork::read(&hosts[index].file()).unwrap().unwrap().mtu;
        wait("every node has its ranges", || (0..3).all(|index| mtu(index) == 1350));
        let pods = names.map(Pod::new);
        let pod_addresses: Vec<Vec<IpAddr>> = (0..3).map(|index| hosts[index].add(&pods[index])).collect();
        for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            for (target, expected) in pod_addresses[to].iter().zip(&pod_addresses[from]) {
                let source = transfer(&pods[from].namespace, &pods[to].namespace, *target);
                assert_eq!(source, *expected, "the source address is kept");
            }
            transfer(&hosts[from].namespace, &pods[to].namespace, pod_addresses[to][0]);
        }
        let near = &hosts[0].namespace;
        assert!(
            near.command("ip route get 10.1.2.9")
                .contains("via 192.168.1.2 dev eth0")
        );
        assert!(near.command("ip route get 10.1.3.9").contains("dev trireme-vxlan"));
        assert!(near.command("ip route get fd00:2::9").contains("via fd01::2 dev eth0"));
        // Programs of a host without a default route reach services, too.
        for (host, link) in [(near, "dev eth0"), (&hosts[2].namespace, "dev trireme-vxlan")] {
            assert!(host.command("ip -6 route show fd00:9::/112").contains(link), "{link}");
            assert_eq!(
                host.command("ip route show 10.96.0.0/16"),
                "",
                "the default route leads there"
            );
        }
        // Packets to a pod that is gone neither leave the cluster nor disappear.
        for gone in ["10.1.2.9:80", "[fd00:2::9]:80", "10.1.3.9:80"] {
            let refused = pods[0]
                .namespace
                .run(|| TcpStream::connect_timeout(&gone.parse().unwrap(), support::DEADLINE).unwrap_err());
            let is_told = matches!(
                refused.kind(),
                ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
            );
            assert!(is_told, "{gone}: {refused}");
        }

        near.command("ip link set trireme-vxlan address 8e:8f:a1:00:00:01");
        lost_routes_come_back(near);
        wait("the tunnel has its own hardware address again", || {
            !near.command("ip link").contains("8e:8f:a1:00:00:01")
                && near.command("ip route show 10.1.3.0/24").contains("dev trireme-vxlan")
        });

        let forwarding = "bridge fdb show dev trireme-vxlan";
        assert!(near.command(forwarding).contains("dst 192.168.2.1"));
        near.command("ip neighbour flush nud permanent");
        wait("the entries of the pod and the tunnel are back", || {
            let entries = near.command("ip neighbour show nud permanent");
            entries.contains("veth") && entries.contains("trireme-vxlan")
        });
        tell(&networks[0], 2, &[("far", "", "")]);
        wait("the way to a node that is gone is removed", || {
            !near.command(forwarding).contains("192.168.2.1") && !near.command("ip route").contains("10.1.3.0/24")
        });
        // The node behind the router comes back with the range that this one had, which has another now.
        let moved = [
            ("near", addresses[0], "10.1.4.0/24"),
            ("far", addresses[2], "10.1.1.0/24"),
        ];
        tell(&networks[0], 3, &moved);
        wait("the range is where the node is", || {
            near.command("ip route show 10.1.1.0/24").contains("dev trireme-vxlan")
                && !near.command("ip address show dev trireme-vxlan").contains("10.1.1.0")
        });
        tell(&networks[0], 4, &[("near", addresses[0], "10.1.5.0/24")]);
        wait("the tunnel has lost the address of a range that no node has", || {
            let shown = near.command("ip address show dev trireme-vxlan");
            shown.contains("10.1.5.0") && !shown.contains("10.1.4.0")
        });
        drop(agents);
        near.run(|| PodNetwork::remove("node")).unwrap();
        assert!(!near.command("ip link").contains("trireme-vxlan"));
        assert!(!near.command("ip route").contains("10.1."));
    });
}

/// Network managers remove routes that they do not know, and the kernel those of a link that goes down.
fn lost_routes_come_back(host: &Namespace) {
    let routes = ["10.1.2.0/24 via 192.168.1.2", "fd00:2::/64 via fd01::2"];
    let are_there = || {
        let known = host.command("ip route") + &host.command("ip -6 route");
        routes.iter().all(|route| known.contains(route))
    };
    host.command("ip route del 10.1.2.0/24");
    wait("a removed route is back", are_there);
    host.command("ip link set eth0 down");
    assert!(!are_there());
    host.command("ip link set eth0 up");
    host.command("ip address add fd01::1/64 dev eth0 nodad");
    host.command("ip route add default via 192.168.1.254");
    wait("the routes of a link are back", are_there);
    host.command("sysctl -qw net.ipv4.ip_forward=0");
    host.command("ip link set trireme-vxlan down");
    wait("the tunnel and forwarding are back", || {
        host.command("ip route").contains("trireme-vxlan")
            && host.command("sysctl -n net.ipv4.ip_forward").trim() == "1"
    });
}

/// A restore can give a node another range while pods start with addresses of the former one.
#[test]
fn a_sandbox_with_an_address_of_a_former_range_is_found() {
    if !trireme_require::root() {
        return;
    }
    let (host, router) = (Host::new(&["10.1.2.0/24"]), Namespace::new());
    plug(&host.namespace, &router, ("host", "192.168.1.1/24"), 1500);
    let (former, present) = (Pod::new("former"), Pod::new("present"));
    host.add(&former);
    host.set_ranges(&["10.1.3.0/24"]);
    host.add(&present);
    let are_stranded = |ids: &[&str]| host.stranded.borrow().iter().eq(ids);
    let network = SharedNetwork::default();
    std::thread::scope(|scope| {
        let _agent = Agent::start(scope, &host, &network, "node");
        tell(&network, 1, &[("node", "192.168.1.1", "10.1.3.0/24")]);
        wait("the sandbox of the former range is found", || are_stranded(&["former"]));
        tell(&network, 2, &[("node", "192.168.1.1", "10.1.2.0/24")]);
        wait("a change of the range is followed", || are_stranded(&["present"]));
    });
}

/// A range that holds the host's own address must not be used.
#[test]
fn a_range_of_the_hosts_own_network_is_refused() {
    if !trireme_require::root() {
        return;
    }
    let (host, router) = (Host::new(&[]), Namespace::new());
    plug(&host.namespace, &router, ("host", "10.1.2.77/16"), 1500);
    let network = SharedNetwork::default();
    std::thread::scope(|scope| {
        let _agent = Agent::start(scope, &host, &network, "node");
        tell(&network, 1, &[("node", "10.1.2.77", "10.1.2.0/24")]);
        let problem = || NodeNetwork::read(&host.file()).unwrap().unwrap().problem;
        wait("the problem is told", || {
            problem().is_some_and(|problem| problem.contains("10.1.2.77"))
        });
        assert_eq!(host.verb("ADD", &Pod::new("one")), Err(11));
        // As flannel's tunnel has it.
        host.namespace.command("ip address add 10.1.3.0/32 dev eth0");
        tell(&network, 2, &[("node", "10.1.2.77", "10.1.3.0/24")]);
        wait("another range is taken", || problem().is_none());
        assert_eq!(host.add(&Pod::new("two")).len(), 1);
    });
}
