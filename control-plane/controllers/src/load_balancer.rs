//! Load balancers without a cloud: the nodes' own addresses become the addresses of the service, and the service proxy of
//! every node takes the traffic.
//!
//! Services with a `loadBalancerClass` other than [`CLASS`](trireme_world::network::load_balancing::CLASS) belong to another program. The nodes' external addresses are
//! used if any node has one, else the internal ones, as in k3s. If the cluster has a pool of addresses, services without a class
//! get theirs from it.
//!
//! A node on which a program of its own listens on a port of the service, such as 22, takes no part. Events tell of it, also
//! for node ports. The same holds for the host port of another namespace's pod. A port that a pod of the service's namespace declares
//! in the host's network is no conflict.
//!
//! A port of the nodes belongs to one service; another load balancer that wants it gets no address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use trireme_admission::{
    network_settings::{NAMESPACE, POOL_NAME},
    node_registration::{host_ports, host_udp_ports},
};
use trireme_apimachinery::limits::{EVENTS_PER_RECONCILE, LOAD_BALANCER_ADDRESSES_PER_NODE};
use trireme_kinds::{
    facts::{endpoint_slices::SERVICE_NAME, owners, pods},
    kind::metadata_of,
    object::ObjectKey,
    validation::names,
};
use trireme_proto::api::{
    core::v1::{ConfigMap, LoadBalancerIngress, LoadBalancerStatus, Node, Pod, PortStatus, Service, ServicePort},
    discovery::v1::EndpointSlice,
};
use trireme_world::{
    Change, HostPort, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
    network::{
        claims::{Claim, claims_of},
        load_balancing::{
            AddressPool, SETTINGS_NAME, addresses_from_pool, age, concerned_by, granted_ports, is_local, is_ours,
            is_usable, nodes_with_endpoints, usable_nodes, wish_of,
        },
        shared_claims::holder_of,
    },
};

/// Maximum number of nodes that one event names.
const NODES_NAMED: usize = 3;

/// The controller.
pub(crate) struct LoadBalancerController;

impl Controller for LoadBalancerController {
    fn name(&self) -> &'static str {
        "service-load-balancer-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Service>() {
            keys.insert(change.key.clone());
            keys.extend(concerned_by(world, old, new));
            keys.extend(sharing_ports(world, old, new));
        } else if let Some((old, new)) = change.of::<EndpointSlice>() {
            for slice in [old, new].into_iter().flatten() {
                if let Some(name) = metadata_of(slice).labels.get(SERVICE_NAME) {
                    let key = ObjectKey::new(change.key.namespace.as_str(), name.as_str());
                    // Only with this policy it matters which nodes have endpoints.
                    if world.get::<Service>(&key).is_some_and(is_local) {
                        keys.insert(key);
                    }
                }
            }
        } else if let Some((old, new)) = change.of::<Pod>() {
            let of = |pod: Option<&Pod>| pod.map(host_port_numbers).unwrap_or_default();
            keys.extend(wanting(world, &(&of(old) ^ &of(new))));
        } else if let Some((old, new)) = change.of::<Node>()
            && old.map(properties) != new.map(properties)
        {
            keys.extend(self.all_keys(world));
        } else if change.of::<ConfigMap>().is_some()
            && matches!(
                (&*change.key.namespace, &*change.key.name),
                (NAMESPACE, POOL_NAME | SETTINGS_NAME)
            )
        {
            keys.extend(self.all_keys(world));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let ours = |service: &&Service| is_ours(service) || !node_ports(service).is_empty();
        world.list::<Service>("").filter(ours).map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let Some(service) = world.get::<Service>(key) else {
            return Outcome::default();
        };
        if owners::is_terminating(service) {
            // A finalizer can keep the service for long, and its owner can still change its ports.
            let mut changed = service.clone();
            let status = changed.status.get_or_insert_default();
            let given = std::mem::take(&mut status.load_balancer.get_or_insert_default().ingress);
            let write = (is_ours(service) && !given.is_empty()).then(|| Write::UpdateStatus(Box::new(changed)));
            return Outcome {
                writes: write.into_iter().collect(),
                ..Outcome::default()
            };
        }
        let pool = AddressPool::of(world).filter(|_| is_ours(service) && !has_class(service));
        // A service with addresses of its own shares only node ports with the nodes.
        let taken = if pool.is_some() {
            TakenPorts::new()
        } else {
            taken_balanced_ports(world, service)
        };
        let mut events = conflicts(world, service, &taken);
        if !is_ours(service) {
            return Outcome {
                events,
                ..Outcome::default()
            };
        }
        let addresses = match &pool {
            Some(pool) => {
                let chosen = addresses_from_pool(world, service, pool);
                if chosen.is_empty() {
                    let message = format!("the pool {NAMESPACE}/{POOL_NAME} has no free address; add some to it");
                    events.push(EventRecord::about(
                        service,
                        EventType::Warning,
                        "AllocationFailed",
                        message,
                    ));
                }
                events.extend(unmet_wish(service, &chosen));
                chosen.iter().map(ToString::to_string).collect()
            }
            None => match rival(world, service) {
                Some((port, other)) => {
                    let message = format!(
                        "port {port} of the nodes belongs to the service {other}; choose another port, or give load balancers \
                         addresses of their own in {NAMESPACE}/{POOL_NAME}"
                    );
                    events.push(EventRecord::about(service, EventType::Warning, "PortInUse", message));
                    BTreeSet::new()
                }
                None => {
                    let with_endpoints = is_local(service).then(|| nodes_with_endpoints(world, service));
                    let addresses = node_addresses(world, service, &taken, with_endpoints.as_ref());
                    // Without an address it would lose its ports to a service that waits, whenever its only pod restarts.
                    if addresses.is_empty() && !granted_ports(service).is_empty() {
                        node_addresses(world, service, &taken, None)
                    } else {
                        addresses
                    }
                }
            },
        };
        let mut wanted: Vec<LoadBalancerIngress> = addresses
            .into_iter()
            .map(|ip| LoadBalancerIngress {
                ip,
                ip_mode: Some("VIP".to_owned()),
                ..LoadBalancerIngress::default()
            })
            .collect();
        if let Some(first) = wanted.first_mut().filter(|_| pool.is_none()) {
            let listed = balanced_ports(service)
                .into_iter()
                .map(|(number, protocol)| PortStatus {
                    port: number.into(),
                    protocol: protocol.to_owned(),
                    error: None,
                });
            first.ports = listed.collect();
        }
        let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        if status.map_or(&[][..], |status| &status.ingress) == wanted {
            return Outcome {
                events,
                ..Outcome::default()
            };
        }
        let mut changed = service.clone();
        changed.status.get_or_insert_default().load_balancer = Some(LoadBalancerStatus { ingress: wanted });
        Outcome {
            writes: vec![Write::UpdateStatus(Box::new(changed))],
            events,
            ..Outcome::default()
        }
    }
}

/// Returns an event if the service has not got its `loadBalancerIP` from the pool.
fn unmet_wish(service: &Service, chosen: &[IpAddr]) -> Option<EventRecord> {
    let wish = wish_of(service)?;
    (!chosen.contains(&wish)).then(|| {
        let message = format!(
            "the loadBalancerIP {wish} is taken, or not in the pool {NAMESPACE}/{POOL_NAME}; services cannot share an address, so \
             put all its ports into one service"
        );
        EventRecord::about(service, EventType::Warning, "AddressUnavailable", message)
    })
}

fn has_class(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.load_balancer_class.is_some())
}

/// Returns a port of the load balancer that another service has at the nodes' addresses, with that service: as its node port,
/// or as a load balancer. One that has the port keeps it. Otherwise the older one gets it.
fn rival(world: &World, service: &Service) -> Option<(u16, ObjectKey)> {
    let (own, ports) = (owners::key_of(service), balanced_ports(service));
    let by_node_port = ports.iter().find_map(|(number, _)| {
        let holder = owners::key_of(holder_of(world, &Claim::NodePort(*number))?);
        (holder != own).then_some((*number, holder))
    });
    by_node_port.or_else(|| {
        let has_pool = AddressPool::of(world).is_some();
        let others = world.list::<Service>("").filter(|other| !has_pool || has_class(other));
        let held = granted_ports(service);
        others.filter(|other| is_ours(other)).find_map(|other| {
            let of_other = granted_ports(other);
            let comes_first =
                |port: &Port<'_>| (!of_other.contains(port), age(other)) < (!held.contains(port), age(service));
            let (number, _) = balanced_ports(other)
                .into_iter()
                .find(|port| ports.contains(port) && comes_first(port))?;
            Some((number, owners::key_of(other)))
        })
    })
}

/// Returns the load balancers that want a port which a service has taken or given up.
fn sharing_ports(world: &World, old: Option<&Service>, new: Option<&Service>) -> BTreeSet<ObjectKey> {
    let taken = |service: Option<&Service>| -> BTreeSet<(u16, String)> {
        let balanced = service.into_iter().flat_map(balanced_ports);
        let claims = service.into_iter().flat_map(|service| claims_of(service));
        let node_ports = claims.filter_map(|claim| match claim {
            Claim::NodePort(number) => Some((number, String::new())),
            Claim::ClusterIp(_) | Claim::PodRange(_) => None,
        });
        balanced
            .map(|(number, protocol)| (number, protocol.to_owned()))
            .chain(node_ports)
            .collect()
    };
    let mut changed: BTreeSet<u16> = (&taken(old) ^ &taken(new))
        .into_iter()
        .map(|(number, _)| number)
        .collect();
    let [before, after] = [old, new].map(|service| service.map(granted_ports).unwrap_or_default());
    changed.extend(before.symmetric_difference(&after).map(|(number, _)| *number));
    wanting(world, &changed)
}

/// Returns the load balancers that want one of these ports.
fn wanting(world: &World, changed: &BTreeSet<u16>) -> BTreeSet<ObjectKey> {
    if changed.is_empty() {
        return BTreeSet::new();
    }
    let wants = |service: &&Service| {
        balanced_ports(service)
            .iter()
            .any(|(number, _)| changed.contains(number))
    };
    world.list::<Service>("").filter(wants).map(owners::key_of).collect()
}

/// A port's number and protocol.
type Port<'a> = (u16, &'a str);

/// The service's ports at the addresses of the load balancer; none after its deletion.
fn balanced_ports(service: &Service) -> BTreeSet<Port<'_>> {
    let spec = service
        .spec
        .as_ref()
        .filter(|_| is_ours(service) && !owners::is_terminating(service));
    let ports = spec.into_iter().flat_map(|spec| &spec.ports);
    ports.filter_map(|port| with_protocol(port.port, port)).collect()
}

/// The service's TCP ports at the nodes' addresses.
fn node_ports(service: &Service) -> BTreeSet<Port<'_>> {
    let ports = service.spec.iter().flat_map(|spec| &spec.ports);
    let ports = ports.filter_map(|port| with_protocol(port.node_port, port));
    ports.filter(|(_, protocol)| *protocol == "TCP").collect()
}

fn with_protocol(number: i32, port: &ServicePort) -> Option<Port<'_>> {
    let protocol = if port.protocol.is_empty() {
        "TCP"
    } else {
        port.protocol.as_str()
    };
    Some((u16::try_from(number).ok().filter(|number| *number != 0)?, protocol))
}

/// Returns the ports of the node's own programs.
fn ports_of_node<'a>(node: &Node) -> BTreeSet<Port<'a>> {
    let tcp = host_ports(node).into_iter().map(|number| (number, "TCP"));
    let udp = host_udp_ports(node).into_iter().map(|number| (number, "UDP"));
    tcp.chain(udp).collect()
}

/// Returns the numbers of the ports that a pod has on its node.
fn host_port_numbers(pod: &Pod) -> BTreeSet<u16> {
    if !pods::is_bound(pod) || pods::is_finished(pod) {
        return BTreeSet::new();
    }
    let ports = HostPort::all_of(pod).into_iter();
    ports.filter_map(|held| u16::try_from(held.port).ok()).collect()
}

/// Returns those of `ports` that the chosen pods have on a node.
fn ports_of_pods<'a>(
    world: &World,
    node: &Node,
    ports: &BTreeSet<Port<'a>>,
    is_chosen: impl Fn(&Pod) -> bool,
) -> BTreeSet<Port<'a>> {
    let name = metadata_of(node).name.as_str();
    let wanted = |held: &HostPort| {
        let number = u16::try_from(held.port).ok()?;
        let mut same = ports
            .range::<Port<'a>, _>((number, "")..)
            .take_while(|port| port.0 == number);
        same.find(|port| port.1 == held.protocol).copied()
    };
    let usage = world.node_usage(name);
    if !usage.is_some_and(|usage| usage.host_ports().any(|held| wanted(held).is_some())) {
        return BTreeSet::new();
    }
    let mut taken = BTreeSet::new();
    for pod in world.pods_on_node(name) {
        if is_chosen(pod) && !pods::is_finished(pod) {
            taken.extend(HostPort::all_of(pod).iter().filter_map(wanted));
        }
    }
    taken
}

/// Ports that a service wants, each with the names of the nodes on which it is taken.
type TakenPorts<'a> = BTreeMap<Port<'a>, Vec<&'a str>>;

/// Finds the nodes on which one of `ports` is taken. `held` returns the ports that are taken on a node.
fn taken_ports<'a>(
    world: &'a World,
    ports: &BTreeSet<Port<'a>>,
    held: impl Fn(&Node) -> BTreeSet<Port<'a>>,
) -> TakenPorts<'a> {
    let mut taken = TakenPorts::new();
    if ports.is_empty() {
        return taken;
    }
    for node in world.list::<Node>("") {
        for port in held(node).intersection(ports) {
            taken.entry(*port).or_default().push(metadata_of(node).name.as_str());
        }
    }
    taken
}

/// Finds the nodes on which a program, or a pod of another namespace, has a port of the load balancer.
fn taken_balanced_ports<'a>(world: &'a World, service: &'a Service) -> TakenPorts<'a> {
    let ports = balanced_ports(service);
    let is_own = |pod: &Pod| metadata_of(pod).namespace == metadata_of(service).namespace;
    taken_ports(world, &ports, |node| {
        // The node takes a pod in its network for one of its programs.
        let of_own_pods = ports_of_pods(world, node, &ports, |pod| is_own(pod) && pods::spec(pod).host_network);
        let mut held = &ports_of_node(node) - &of_own_pods;
        // Services come first in the kernel, so the load balancer would take the connections of these pods.
        held.extend(ports_of_pods(world, node, &ports, |pod| !is_own(pod)));
        held
    })
}

/// Events about the load balancer's taken ports, and about node ports on which programs of the nodes listen.
fn conflicts<'a>(world: &'a World, service: &'a Service, balanced: &TakenPorts<'a>) -> Vec<EventRecord> {
    let mut events = Vec::new();
    let of_nodes = taken_ports(world, &node_ports(service), ports_of_node);
    for (what, taken) in [("port", balanced), ("node port", &of_nodes)] {
        for ((port, _), names) in taken.iter().take(EVENTS_PER_RECONCILE) {
            let more = match names.len().saturating_sub(NODES_NAMED) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let named = names[..names.len().min(NODES_NAMED)].join(", ");
            let message = format!(
                "{what} {port} belongs to a program of the node on {named}{more}, so the service does not get it there; \
                 choose another port, or stop that program"
            );
            events.push(EventRecord::about(service, EventType::Warning, "PortInUse", message));
        }
    }
    events
}

/// Addresses of the nodes that take the service's traffic, sorted. `among` limits the nodes by name.
fn node_addresses(
    world: &World,
    service: &Service,
    taken: &TakenPorts<'_>,
    among: Option<&BTreeSet<String>>,
) -> BTreeSet<String> {
    let left_out: BTreeSet<&str> = taken.values().flatten().copied().collect();
    let takes_part = |node: &&Node| {
        let name = &metadata_of(*node).name;
        among.is_none_or(|nodes| nodes.contains(name)) && !left_out.contains(name.as_str())
    };
    let nodes = usable_nodes(world).into_iter();
    let all: Vec<(Vec<String>, Vec<String>)> = nodes.filter(takes_part).map(addresses).collect();
    let families = service.spec.as_ref().map_or(&[][..], |spec| &spec.ip_families);
    let has_family = |address: &&String| {
        let family = if address.contains(':') { "IPv6" } else { "IPv4" };
        families.is_empty() || families.iter().any(|wanted| wanted == family)
    };
    let external = all.iter().flat_map(|(external, _)| external).filter(has_family);
    let internal = all.iter().flat_map(|(_, internal)| internal).filter(has_family);
    // The nodes of a local cluster have only loopback addresses.
    let has_routable = external
        .clone()
        .chain(internal.clone())
        .any(|address| is_routable(address));
    let is_chosen = |address: &&String| !has_routable || is_routable(address);
    let external: BTreeSet<String> = external.filter(is_chosen).cloned().collect();
    if external.is_empty() {
        internal.filter(is_chosen).cloned().collect()
    } else {
        external
    }
}

/// Returns false for loopback and link-local addresses.
fn is_routable(address: &str) -> bool {
    address.parse().is_ok_and(|address| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    })
}

/// Returns the properties of a node that load balancers depend on.
fn properties(node: &Node) -> (bool, [Vec<String>; 2], [BTreeSet<u16>; 2]) {
    (
        is_usable(node),
        addresses(node).into(),
        [host_ports(node), host_udp_ports(node)],
    )
}

/// External and internal addresses of a node.
fn addresses(node: &Node) -> (Vec<String>, Vec<String>) {
    let of_type = |wanted: &str| {
        let all = node.status.iter().flat_map(|status| &status.addresses);
        // A node can report any text, and one invalid address gets a service's whole status refused.
        let found = all.filter(|address| address.r#type == wanted && names::ip_address(&address.address).is_empty());
        let is_unicast = |ip: IpAddr| !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST;
        found
            .filter(|address| address.address.parse().is_ok_and(is_unicast))
            .take(LOAD_BALANCER_ADDRESSES_PER_NODE)
            .map(|address| address.address.clone())
            .collect()
    };
    (of_type("ExternalIP"), of_type("InternalIP"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::{
        kind::Kind,
        testing::{mk_meta, mk_namespace, mk_service},
    };
    use trireme_proto::json::decode_value;
    use trireme_world::Mutation;

    use super::*;
    use crate::harness::Harness;

    fn put<K: Kind>(world: &mut World, object: &Value) {
        let object: K = decode_value(object).expect("an object").value;
        let revision = world.revision() + 1;
        world.apply(Mutation::Put(std::sync::Arc::new(object)), revision);
    }

    fn node(name: &str, external: Option<&str>, ready: &str) -> Value {
        let mut addresses = vec![json!({"type": "InternalIP", "address": format!("10.0.0.{}", name.len())})];
        addresses.extend(external.map(|address| json!({"type": "ExternalIP", "address": address})));
        json!({"metadata": {"name": name}, "status": {"addresses": addresses,
            "conditions": [{"type": "Ready", "status": ready}]}})
    }

    fn given(world: &World) -> Option<Vec<String>> {
        let context = Context {
            now: trireme_kinds::testing::at(0),
            seed: 1,
        };
        let outcome = LoadBalancerController.reconcile(world, &ObjectKey::new("shop", "web"), &context);
        let Some(Write::UpdateStatus(object)) = outcome.writes.into_iter().next() else {
            return None;
        };
        let status = object.downcast_ref::<Service>()?.status.clone()?;
        Some(
            status
                .load_balancer?
                .ingress
                .into_iter()
                .map(|ingress| ingress.ip)
                .collect(),
        )
    }

    #[test]
    fn the_address_of_another_program_stays() {
        for (owned, class, is_replaced) in [
            ("f:ingress", None, false),
            ("f:ingress", Some(trireme_world::network::load_balancing::CLASS), true),
            ("f:conditions", None, true),
        ] {
            let mut world = World::new();
            put::<Node>(&mut world, &node("a", None, "True"));
            let owner =
                json!({"manager": "controller", "subresource": "status", "fieldsV1": {"f:status": {owned: {}}}});
            let service = json!({"metadata": {"namespace": "shop", "name": "web", "managedFields": [owner]},
                "spec": {"type": "LoadBalancer", "loadBalancerClass": class, "ports": [{"port": 80}]},
                "status": {"loadBalancer": {"ingress": [{"ip": "192.168.1.240"}]}}});
            let mut service: Service = decode_value(&service).expect("a service").value;
            trireme_world::take_excerpt(&mut service);
            world.apply(Mutation::Put(std::sync::Arc::new(service)), world.revision() + 1);
            assert_eq!(given(&world).is_some(), is_replaced, "{owned} {class:?}");
        }
    }

    #[test]
    fn only_the_first_conflicts_are_told() {
        let mut world = World::new();
        let taken: Vec<String> = (1..=64).map(|port| port.to_string()).collect();
        let mut node = node("a", None, "True");
        node["metadata"]["annotations"] = json!({trireme_admission::node_registration::HOST_PORTS: taken.join(",")});
        put::<Node>(&mut world, &node);
        let ports: Vec<Value> = (1..=100).map(|port| json!({"port": port})).collect();
        let service = json!({"metadata": {"name": "web"}, "spec": {"type": "LoadBalancer", "ports": ports}});
        let service: Service = decode_value(&service).expect("a service").value;
        let taken = taken_balanced_ports(&world, &service);
        assert_eq!(conflicts(&world, &service, &taken).len(), EVENTS_PER_RECONCILE);
    }

    #[test]
    fn a_node_keeps_the_ports_of_its_own_programs() {
        let mut world = World::new();
        let service = |kind: &str, port: i32, protocol: &str| {
            json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"type": kind,
                "ports": [{"port": port, "protocol": protocol, "nodePort": 30_000 + port}]}})
        };
        for (name, ports) in [("a", "22,80"), ("bb", "22,30090")] {
            let mut node = node(name, None, "True");
            node["metadata"]["annotations"] = json!({trireme_admission::node_registration::HOST_PORTS: ports,
                trireme_admission::node_registration::HOST_UDP_PORTS: "53"});
            put::<Node>(&mut world, &node);
        }
        for (kind, port, protocol, addresses, expected) in [
            ("LoadBalancer", 443, "TCP", &["10.0.0.1", "10.0.0.2"][..], None),
            (
                "LoadBalancer",
                80,
                "TCP",
                &["10.0.0.2"],
                Some("port 80 belongs to a program of the node on a,"),
            ),
            ("LoadBalancer", 80, "UDP", &["10.0.0.1", "10.0.0.2"], None),
            (
                "LoadBalancer",
                53,
                "UDP",
                &[],
                Some("port 53 belongs to a program of the node on a, bb,"),
            ),
            (
                "LoadBalancer",
                22,
                "TCP",
                &[],
                Some("port 22 belongs to a program of the node on a, bb,"),
            ),
            (
                "NodePort",
                90,
                "TCP",
                &[],
                Some("node port 30090 belongs to a program of the node on bb,"),
            ),
        ] {
            put::<Service>(&mut world, &service(kind, port, protocol));
            let given = given(&world).unwrap_or_default();
            assert_eq!(given, addresses, "{kind} {port}");
            let context = Context {
                now: trireme_kinds::testing::at(0),
                seed: 1,
            };
            let outcome = LoadBalancerController.reconcile(&world, &ObjectKey::new("shop", "web"), &context);
            let messages: Vec<&str> = outcome.events.iter().map(|event| event.message.as_str()).collect();
            assert_eq!(messages.len(), usize::from(expected.is_some()), "{messages:?}");
            assert!(
                messages.iter().all(|message| message.starts_with(expected.unwrap())),
                "{messages:?}"
            );
        }
    }

    #[test]
    fn addresses_come_from_a_pool_if_there_is_one() {
        let mut world = World::new();
        put::<Node>(&mut world, &node("a", None, "True"));
        let map = |addresses: &str| json!({"metadata": {"namespace": NAMESPACE, "name": POOL_NAME}, "data": {"addresses": addresses}});
        put::<ConfigMap>(&mut world, &map("192.0.2.7"));
        let service = |class: Value| {
            json!({"metadata": {"namespace": "shop", "name": "web"},
                "spec": {"type": "LoadBalancer", "loadBalancerClass": class}})
        };
        put::<Service>(&mut world, &service(Value::Null));
        assert_eq!(given(&world).unwrap(), ["192.0.2.7"]);
        put::<ConfigMap>(&mut world, &map("10.0.0.1-10.0.0.9"));
        assert_eq!(given(&world).unwrap(), ["10.0.0.2"], "a node has the first one");
        put::<Service>(
            &mut world,
            &service(trireme_world::network::load_balancing::CLASS.into()),
        );
        assert_eq!(given(&world).unwrap(), ["10.0.0.1"]);
    }

    #[test]
    fn an_address_that_the_pool_cannot_give_is_reported() {
        let mut world = World::new();
        let pool = json!({"metadata": {"namespace": NAMESPACE, "name": POOL_NAME}, "data": {"addresses": "192.0.2.7"}});
        put::<ConfigMap>(&mut world, &pool);
        let context = Context {
            now: trireme_kinds::testing::at(0),
            seed: 1,
        };
        for (wish, events) in [("192.0.2.7", 0), ("192.0.2.8", 1)] {
            let service = json!({"metadata": {"namespace": "shop", "name": "web"},
                "spec": {"type": "LoadBalancer", "loadBalancerIP": wish}});
            put::<Service>(&mut world, &service);
            let outcome = LoadBalancerController.reconcile(&world, &ObjectKey::new("shop", "web"), &context);
            assert_eq!(outcome.events.len(), events, "{wish}");
        }
    }

    /// Addresses of the services `a`, `b` and `c`, sorted.
    fn all_given(harness: &Harness) -> Vec<String> {
        let services = harness.list::<Service>().into_iter();
        let status = services.filter_map(|service| service.status.clone()?.load_balancer);
        let ingress = status.flat_map(|status| status.ingress);
        let mut given: Vec<String> = ingress.map(|ingress| ingress.ip).collect();
        given.sort();
        given
    }

    #[test]
    fn waiting_services_get_addresses_as_soon_as_there_are_some() {
        for seed in 0..10 {
            let mut harness = Harness::with(vec![Box::new(LoadBalancerController)], seed);
            harness.lags = true;
            harness.create(mk_namespace(NAMESPACE));
            let pool = |last: usize| BTreeMap::from([("addresses".to_owned(), format!("192.0.2.1-192.0.2.{last}"))]);
            harness.create(ConfigMap {
                metadata: Some(mk_meta(NAMESPACE, POOL_NAME)),
                data: pool(1),
                ..ConfigMap::default()
            });
            for name in ["a", "b", "c"] {
                let mut service = mk_service("default", name);
                service.spec.as_mut().unwrap().r#type = "LoadBalancer".into();
                harness.create(service);
            }
            harness.settle();
            assert_eq!(all_given(&harness), ["192.0.2.1"]);
            harness.change::<ConfigMap>(NAMESPACE, POOL_NAME, |map| map.data = pool(2));
            harness.settle();
            assert_eq!(all_given(&harness), ["192.0.2.1", "192.0.2.2"], "the pool has grown");
            let services = harness.list::<Service>().into_iter();
            let mut holders = services.filter(|service| load_balancer_has_address(service));
            let holder = owners::key_of(holders.next().unwrap()).name;
            harness.change::<Service>("default", &holder, |service| {
                service.spec.as_mut().unwrap().r#type = "ClusterIP".into();
            });
            assert!(
                !load_balancer_has_address(harness.get("default", &holder)),
                "its type changed"
            );
            harness.settle();
            assert_eq!(
                all_given(&harness),
                ["192.0.2.1", "192.0.2.2"],
                "the address is given on"
            );
        }
    }

    #[test]
    fn a_port_of_the_nodes_belongs_to_one_service() {
        let mut harness = Harness::with(vec![Box::new(LoadBalancerController)], 1);
        let ready: Node = decode_value(&node("a", None, "True")).expect("a node").value;
        harness.put(Box::new(ready));
        for (name, port, node_port) in [("old", 80, 30_080), ("new", 80, 30_081), ("near", 30_080, 30_082)] {
            let mut service = mk_service("default", name);
            let spec = service.spec.as_mut().unwrap();
            spec.r#type = "LoadBalancer".into();
            spec.ports = vec![ServicePort {
                port,
                node_port,
                ..ServicePort::default()
            }];
            harness.create(service);
            harness.settle();
            harness.pass_seconds(1);
        }
        let has_address = |harness: &Harness, name: &str| load_balancer_has_address(harness.get("default", name));
        assert_eq!(
            ["old", "new", "near"].map(|name| has_address(&harness, name)),
            [true, false, false]
        );
        harness.delete::<Service>("default", "old", None);
        harness.settle();
        assert!(has_address(&harness, "new") && has_address(&harness, "near"));
    }

    #[test]
    fn a_pod_keeps_its_host_port_from_other_namespaces() {
        let mut world = World::new();
        put::<Service>(
            &mut world,
            &json!({"metadata": {"namespace": "shop", "name": "web"},
            "spec": {"type": "LoadBalancer", "ports": [{"port": 443}]}}),
        );
        for (name, namespace, protocol) in [("a", "edge", "TCP"), ("bb", "shop", "TCP"), ("ccc", "edge", "UDP")] {
            put::<Node>(&mut world, &node(name, None, "True"));
            let port = json!({"containerPort": 8443, "hostPort": 443, "protocol": protocol});
            put::<Pod>(
                &mut world,
                &json!({"metadata": {"namespace": namespace, "name": name},
                "spec": {"nodeName": name, "containers": [{"name": "main", "ports": [port]}]}}),
            );
        }
        assert_eq!(given(&world).unwrap(), ["10.0.0.2", "10.0.0.3"]);
    }

    #[test]
    fn its_own_pod_in_the_hosts_network_takes_no_port_from_a_service() {
        let mut world = World::new();
        put::<Service>(
            &mut world,
            &json!({"metadata": {"namespace": "shop", "name": "web"},
            "spec": {"type": "LoadBalancer", "ports": [{"port": 8123}]}}),
        );
        for (name, namespace, host_network) in [("a", "shop", true), ("bb", "shop", false), ("ccc", "edge", true)] {
            let mut listening = node(name, None, "True");
            listening["metadata"]["annotations"] = json!({trireme_admission::node_registration::HOST_PORTS: "8123"});
            put::<Node>(&mut world, &listening);
            let container = json!({"name": "main", "ports": [{"containerPort": 8123, "hostPort": 8123}]});
            put::<Pod>(
                &mut world,
                &json!({"metadata": {"namespace": namespace, "name": name},
                "spec": {"nodeName": name, "hostNetwork": host_network, "containers": [container]}}),
            );
        }
        assert_eq!(given(&world).unwrap(), ["10.0.0.1"]);
    }

    #[test]
    fn an_older_service_does_not_take_a_port_that_is_in_use() {
        let mut harness = Harness::with(vec![Box::new(LoadBalancerController)], 1);
        let ready: Node = decode_value(&node("a", None, "True")).expect("a node").value;
        harness.put(Box::new(ready));
        for (name, port) in [("old", 81), ("shop", 80)] {
            let mut service = mk_service("default", name);
            let spec = service.spec.as_mut().unwrap();
            spec.r#type = "LoadBalancer".into();
            spec.ports = vec![ServicePort {
                port,
                node_port: 30_000 + port,
                ..ServicePort::default()
            }];
            harness.create(service);
            harness.settle();
            harness.pass_seconds(1);
        }
        harness.change::<Service>("default", "old", |service| {
            service.spec.as_mut().unwrap().ports[0].port = 80;
        });
        harness.settle();
        assert_eq!(
            ["old", "shop"].map(|name| load_balancer_has_address(harness.get("default", name))),
            [false, true]
        );
    }

    #[test]
    fn a_port_is_kept_without_endpoints_but_not_after_a_deletion() {
        let mut world = World::new();
        put::<Node>(&mut world, &node("a", None, "True"));
        let mut service = json!({"metadata": {"namespace": "shop", "name": "web"},
            "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 443}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.9", "ports": [{"port": 443, "protocol": "TCP"}]}]}}});
        put::<Service>(&mut world, &service);
        assert_eq!(given(&world).unwrap(), ["10.0.0.1"]);
        service["metadata"]["deletionTimestamp"] = json!("2026-01-02T03:04:05Z");
        put::<Service>(&mut world, &service);
        assert_eq!(given(&world), Some(Vec::new()));
    }

    fn load_balancer_has_address(service: &Service) -> bool {
        let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        status.is_some_and(|status| !status.ingress.is_empty())
    }

    #[test]
    fn the_nodes_addresses_are_the_load_balancers() {
        let mut world = World::new();
        let service = |policy: &str, class: Value| {
            json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"type": "LoadBalancer",
                "externalTrafficPolicy": policy, "loadBalancerClass": class, "ipFamilies": ["IPv4"]}})
        };
        put::<Service>(&mut world, &service("Cluster", Value::Null));
        assert_eq!(given(&world), None, "there is no node yet");
        put::<Node>(&mut world, &node("a", None, "True"));
        put::<Node>(&mut world, &node("bb", None, "True"));
        put::<Node>(&mut world, &node("ccc", None, "False"));
        assert_eq!(given(&world).unwrap(), ["10.0.0.1", "10.0.0.2"]);
        for (name, ready, expected) in [
            ("a", "Unknown", &["10.0.0.2"][..]),
            // No node can be heard.
            ("bb", "Unknown", &["10.0.0.1", "10.0.0.2", "10.0.0.3"]),
            ("a", "True", &["10.0.0.1"]),
            ("bb", "True", &["10.0.0.1", "10.0.0.2"]),
        ] {
            put::<Node>(&mut world, &node(name, None, ready));
            assert_eq!(given(&world).unwrap(), expected, "{name}: {ready}");
        }
        put::<EndpointSlice>(
            &mut world,
            &json!({"metadata": {"namespace": "shop", "name": "web-1", "labels": {SERVICE_NAME: "web"}},
                "endpoints": [{"addresses": ["10.1.0.1"], "nodeName": "bb"}]}),
        );
        put::<Service>(&mut world, &service("Local", Value::Null));
        assert_eq!(given(&world).unwrap(), ["10.0.0.2"]);
        put::<Node>(&mut world, &node("bb", Some("192.0.2.1"), "True"));
        assert_eq!(given(&world).unwrap(), ["192.0.2.1"]);
        put::<Service>(&mut world, &service("Local", "example.org/cloud".into()));
        assert_eq!(given(&world), None, "another program serves this class");
    }

    #[test]
    fn loopback_and_link_local_addresses_count_only_without_others() {
        for address in ["127.0.0.1", "169.254.169.254", "::1", "fe80::1"] {
            let mut world = World::new();
            let service = json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"type": "LoadBalancer"}});
            put::<Service>(&mut world, &service);
            let mut local = node("a", None, "True");
            local["status"]["addresses"][0]["address"] = address.into();
            put::<Node>(&mut world, &local);
            assert_eq!(given(&world).unwrap(), [address]);
            put::<Node>(&mut world, &node("bb", None, "True"));
            assert_eq!(given(&world).unwrap(), ["10.0.0.2"]);
        }
    }

    #[test]
    fn invalid_and_surplus_addresses_of_nodes_are_left_out() {
        let reported = ["junk", "0.0.0.0", "ff02::1", "255.255.255.255", "10.0.0.1"]
            .repeat(LOAD_BALANCER_ADDRESSES_PER_NODE + 1)
            .into_iter();
        let reported: Value = reported
            .map(|address| json!({"type": "InternalIP", "address": address}))
            .collect();
        let node: Node = decode_value(&json!({"status": {"addresses": reported}}))
            .expect("a node")
            .value;
        assert_eq!(addresses(&node).1, ["10.0.0.1"; LOAD_BALANCER_ADDRESSES_PER_NODE]);
    }
}
