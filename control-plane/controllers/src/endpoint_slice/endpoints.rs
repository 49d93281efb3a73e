//! Computes the endpoints of a Service, grouped by address family and ports. Named target ports can differ between
//! pods.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::limits::SERVICE_PORT_COPIES;
use trireme_kinds::{
    facts::{owners, pods},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, ObjectReference, Pod, Service, ServicePort},
    discovery::v1::{Endpoint, EndpointConditions, EndpointHints, EndpointPort, ForNode, ForZone},
    meta::v1::IntOrString,
};
use trireme_world::World;

use super::{pods_of, topology::is_automatic};

/// Node label with the zone.
const ZONE: &str = "topology.kubernetes.io/zone";

/// Properties that all endpoints of a slice share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    /// `IPv4` or `IPv6`.
    pub(crate) address_type: String,
    /// The ports.
    pub(crate) ports: Vec<Port>,
}

/// A port of a group: an `EndpointPort` with an order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    name: Option<String>,
    protocol: Option<String>,
    port: Option<i32>,
    app_protocol: Option<String>,
}

/// Endpoints of each group, by pod uid.
pub(super) type Wanted = BTreeMap<Group, BTreeMap<String, Endpoint>>;

/// The endpoints that a service should have. There is always a group for each address family, so that there is always a
/// slice.
pub(super) fn wanted(world: &World, service: &Service) -> Wanted {
    let mut wanted = Wanted::new();
    let list = service.spec.as_ref().map_or(&[][..], |spec| &spec.ports);
    let listed = pods_of(world, service)
        .filter(|pod| !pods::addresses(pod).is_empty() && (publishes_always(service) || has_node(world, pod)));
    for alike in with_same_targets(list, listed) {
        let mut by_type: BTreeMap<&str, BTreeMap<String, Endpoint>> = BTreeMap::new();
        for pod in alike.iter().copied() {
            for address in pods::addresses(pod) {
                let address_type = if address.contains(':') { "IPv6" } else { "IPv4" };
                if takes_family(service, address_type) {
                    let endpoint = endpoint(world, service, pod, address);
                    let endpoints = by_type.entry(address_type).or_default();
                    endpoints.entry(owners::uid_of(pod).to_owned()).or_insert(endpoint);
                }
            }
        }
        for (address_type, endpoints) in by_type {
            let group = Group {
                address_type: address_type.to_owned(),
                ports: ports(list, alike.first().copied()),
            };
            wanted.entry(group).or_default().extend(endpoints);
        }
    }
    let families = service.spec.as_ref().map_or(&[][..], |spec| &spec.ip_families);
    let families = if families.is_empty() {
        &["IPv4".to_owned()]
    } else {
        families
    };
    for family in families {
        if !wanted.keys().any(|group| group.address_type == *family) {
            let group = Group {
                address_type: family.clone(),
                ports: ports(list, None),
            };
            wanted.insert(group, BTreeMap::new());
        }
    }
    wanted
}

/// True unless the pod's node was deleted. Its pods are removed only when it is certain that they have ended, but their
/// endpoints go at once, as in Kubernetes.
pub(crate) fn has_node(world: &World, pod: &Pod) -> bool {
    let key = ObjectKey::new("", pods::spec(pod).node_name.as_str());
    !pods::is_bound(pod) || world.get::<Node>(&key).is_some() || world.is_unreadable(&Node::INFO, &key)
}

/// True if clients want the Service's pods in every state.
fn publishes_always(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.publish_not_ready_addresses)
}

/// True if the change of a pod cannot change an endpoint.
pub(crate) fn looks_same(old: &Pod, new: &Pod) -> bool {
    let view = |pod: &Pod| (pods::is_ready(pod), pods::is_finished(pod), owners::is_terminating(pod));
    view(old) == view(new)
        && pods::addresses(old) == pods::addresses(new)
        && metadata_of(old).labels == metadata_of(new).labels
        && owners::uid_of(old) == owners::uid_of(new)
        && pods::spec(old).node_name == pods::spec(new).node_name
}

/// Returns the zone of a node if it has one.
pub(super) fn zone_of(node: &Node) -> Option<&String> {
    metadata_of(node).labels.get(ZONE).filter(|zone| !zone.is_empty())
}

fn takes_family(service: &Service, address_type: &str) -> bool {
    let families = service.spec.as_ref().map_or(&[][..], |spec| &spec.ip_families);
    families.is_empty() || families.iter().any(|family| family == address_type)
}

fn endpoint(world: &World, service: &Service, pod: &Pod, address: &str) -> Endpoint {
    let spec = pods::spec(pod);
    let serving = pods::is_ready(pod);
    let terminating = owners::is_terminating(pod);
    let node = world.get::<Node>(&ObjectKey::new("", spec.node_name.as_str()));
    let zone = node.and_then(zone_of).cloned();
    let is_ready = publishes_always(service) || (serving && !terminating);
    let is_subdomain = !spec.hostname.is_empty() && spec.subdomain == metadata_of(service).name;
    Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(is_ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: is_subdomain.then(|| spec.hostname.clone()),
        target_ref: Some(ObjectReference {
            kind: Pod::INFO.kind.to_owned(),
            namespace: metadata_of(pod).namespace.clone(),
            name: metadata_of(pod).name.clone(),
            uid: metadata_of(pod).uid.clone(),
            ..ObjectReference::default()
        }),
        node_name: pods::is_bound(pod).then(|| spec.node_name.clone()),
        hints: hints(service, &spec.node_name, zone.as_ref()).filter(|_| is_ready),
        zone,
        ..Endpoint::default()
    }
}

/// Returns the zone and node whose clients should use an endpoint, as `trafficDistribution` asks for it.
fn hints(service: &Service, node: &str, zone: Option<&String>) -> Option<EndpointHints> {
    if is_automatic(service) {
        return None;
    }
    let distribution = service.spec.as_ref()?.traffic_distribution.as_deref()?;
    let (for_zones, for_nodes) = match distribution {
        "PreferClose" | "PreferSameZone" => (true, false),
        "PreferSameNode" => (true, true),
        _ => return None,
    };
    let hints = EndpointHints {
        for_zones: zone
            .filter(|_| for_zones)
            .map(|name| ForZone { name: name.clone() })
            .into_iter()
            .collect(),
        for_nodes: (for_nodes && !node.is_empty())
            .then(|| ForNode { name: node.to_owned() })
            .into_iter()
            .collect(),
    };
    (hints != EndpointHints::default()).then_some(hints)
}

/// The ports of a service as a pod offers them. A port whose name the pod does not know is left out.
fn ports(list: &[ServicePort], pod: Option<&Pod>) -> Vec<Port> {
    let ports = targets(list, pod).into_iter().map(|(port, number)| Port {
        name: Some(port.name.clone()),
        protocol: Some(protocol(port).to_owned()),
        port: Some(number),
        app_protocol: port.app_protocol.clone(),
    });
    ports.collect()
}

pub(crate) fn protocol(port: &ServicePort) -> &str {
    if port.protocol.is_empty() {
        "TCP"
    } else {
        &port.protocol
    }
}

/// Port numbers of a pod by name and protocol.
type NamedPorts<'a> = BTreeMap<(&'a str, &'a str), i32>;

fn named_ports(pod: &Pod) -> NamedPorts<'_> {
    let mut named = NamedPorts::new();
    let offered = pods::lasting_containers(pods::spec(pod)).flat_map(|container| &container.ports);
    for port in offered.filter(|port| !port.name.is_empty()) {
        let key = (port.name.as_str(), port.protocol.as_str());
        named.entry(key).or_insert(port.container_port);
    }
    named
}

/// Groups pods that have the same [`targets`], so that ports are not copied for each pod. Leaves out the groups beyond
/// [`SERVICE_PORT_COPIES`].
pub(crate) fn with_same_targets<'a>(ports: &[ServicePort], listed: impl Iterator<Item = &'a Pod>) -> Vec<Vec<&'a Pod>> {
    let names: BTreeSet<&str> = ports
        .iter()
        .filter_map(|port| port.target_port.as_ref()?.as_str())
        .collect();
    let mut groups: BTreeMap<NamedPorts<'a>, Vec<&'a Pod>> = BTreeMap::new();
    for pod in listed {
        let mut named = named_ports(pod);
        named.retain(|(name, _), _| names.contains(*name));
        groups.entry(named).or_default().push(pod);
    }
    let most = SERVICE_PORT_COPIES / ports.len().max(1) + 1;
    groups.into_values().take(most).collect()
}

/// Returns the ports that have a target, each with its number. Without a pod, only targets that are numbers count.
pub(crate) fn targets<'a>(ports: &'a [ServicePort], pod: Option<&Pod>) -> Vec<(&'a ServicePort, i32)> {
    let named = pod.map(named_ports).unwrap_or_default();
    let found = ports.iter().filter_map(|port| Some((port, target(port, &named)?)));
    found.collect()
}

fn target(port: &ServicePort, named: &NamedPorts<'_>) -> Option<i32> {
    let target = port.target_port.as_ref();
    match target.and_then(IntOrString::as_str).filter(|name| !name.is_empty()) {
        None => Some(
            target
                .and_then(IntOrString::as_int)
                .filter(|number| *number != 0)
                .unwrap_or(port.port),
        ),
        Some(name) => {
            let found = named.get(&(name, protocol(port)));
            found.or_else(|| named.get(&(name, ""))).copied()
        }
    }
}

impl Port {
    /// A port of these properties.
    pub(crate) fn new(name: &str, protocol: &str, port: i32, app_protocol: Option<String>) -> Self {
        Self {
            name: Some(name.to_owned()),
            protocol: Some(protocol.to_owned()),
            port: Some(port),
            app_protocol,
        }
    }

    pub(crate) fn of(port: &EndpointPort) -> Self {
        Self {
            name: port.name.clone(),
            protocol: port.protocol.clone(),
            port: port.port,
            app_protocol: port.app_protocol.clone(),
        }
    }

    pub(crate) fn into_endpoint_port(self) -> EndpointPort {
        EndpointPort {
            name: self.name,
            protocol: self.protocol,
            port: self.port,
            app_protocol: self.app_protocol,
        }
    }
}
