//! Objects of the network that every cluster has: the service `kubernetes`, which leads to the API servers, the service
//! `kube-dns`, at whose address every node answers DNS queries, and the ServiceCIDR of their addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use trireme_admission::network_settings::NetworkSettings;
use trireme_kinds::{
    facts::{
        endpoint_slices::{MANAGED_BY, SERVICE_NAME, SKIP_MIRROR},
        owners,
    },
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{
        ConfigMap, EndpointAddress, EndpointPort as SubsetPort, EndpointSubset, Endpoints, Namespace, Service,
        ServicePort, ServiceSpec,
    },
    discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice},
    meta::v1::{ObjectMeta, Time},
    networking::v1::{ServiceCidr, ServiceCidrSpec},
};

use crate::{World, controller::Write};

/// Name of the service of the API servers, in the namespace `default`.
const API_SERVICE: &str = "kubernetes";
const API_NAMESPACE: &str = "default";
const API_PORT_NAME: &str = "https";
const API_PORT: i32 = 443;
/// Port that API servers listen on by default.
const API_TARGET_PORT: i32 = 6443;
/// Manager of the API servers' slices, in their label.
const MANAGER: &str = "api-servers.trireme.io";
/// Label of the service that the agents' own DNS server answers for.
const PROXY_LABEL: &str = "service.kubernetes.io/service-proxy-name";

/// Name of the ServiceCIDR with the ranges of the settings.
const DEFAULT_RANGES: &str = "kubernetes";

/// Seconds after which a cluster without network settings has the defaults: its first server, which would store others, was an
/// older version.
const SETTINGS_GRACE_SECONDS: i64 = 60;

/// True once the cluster's network settings are known, on which the addresses of the services depend.
#[must_use]
pub fn can_begin(world: &World, now: Time) -> bool {
    let has_settings = world
        .get::<ConfigMap>(&ObjectKey::new(
            trireme_admission::network_settings::NAMESPACE,
            trireme_admission::network_settings::NAME,
        ))
        .is_some();
    let first = world.get::<Namespace>(&ObjectKey::new("", API_NAMESPACE));
    let created = first.and_then(|namespace| metadata_of(namespace).creation_timestamp);
    has_settings || created.is_some_and(|created| now.seconds - created.seconds > SETTINGS_GRACE_SECONDS)
}

/// Writes that bring the well-known services and the endpoints of the API up to date. `servers` are the addresses of the API
/// servers that answer.
#[must_use]
pub fn writes(world: &World, settings: &NetworkSettings, servers: &BTreeSet<SocketAddr>) -> Vec<Write> {
    let mut writes = Vec::new();
    for service in [api_service(settings), dns_service(settings)] {
        let meta = metadata_of(&service);
        let key = ObjectKey::new(meta.namespace.as_str(), meta.name.as_str());
        if world.get::<Service>(&key).is_none() && !world.is_unreadable(&Service::INFO, &key) {
            writes.push(Write::Create(Box::new(service)));
        }
    }
    let ranges_key = ObjectKey::new("", DEFAULT_RANGES);
    if world.get::<ServiceCidr>(&ranges_key).is_none() && !world.is_unreadable(&ServiceCidr::INFO, &ranges_key) {
        writes.push(Write::Create(Box::new(default_ranges(settings))));
    }
    let servers = reachable(servers);
    writes.extend(slice_writes(world, &servers));
    writes.extend(endpoints_write(world, &servers));
    writes
}

/// Returns the servers that the Endpoints of `kubernetes` list.
#[must_use]
pub fn listed_servers(world: &World) -> BTreeSet<SocketAddr> {
    let mut servers = BTreeSet::new();
    let Some(endpoints) = world.get::<Endpoints>(&ObjectKey::new(API_NAMESPACE, API_SERVICE)) else {
        return servers;
    };
    for subset in &endpoints.subsets {
        for port in subset.ports.iter().filter_map(|port| u16::try_from(port.port).ok()) {
            let addresses = subset.addresses.iter().filter_map(|address| address.ip.parse().ok());
            servers.extend(addresses.map(|ip| SocketAddr::new(ip, port)));
        }
    }
    servers
}

/// The servers that pods can reach. If all servers listen on loopback addresses, so do all nodes run on their machine, and the
/// service proxy leads there.
fn reachable(servers: &BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
    let others: BTreeSet<SocketAddr> = servers
        .iter()
        .copied()
        .filter(|server| !server.ip().is_loopback())
        .collect();
    if others.is_empty() { servers.clone() } else { others }
}

/// Old clients look for the servers in Endpoints.
fn endpoints_write(world: &World, servers: &BTreeSet<SocketAddr>) -> Option<Write> {
    let mut by_port: BTreeMap<u16, Vec<EndpointAddress>> = BTreeMap::new();
    for server in servers {
        by_port.entry(server.port()).or_default().push(EndpointAddress {
            ip: server.ip().to_string(),
            ..EndpointAddress::default()
        });
    }
    let subset = |(port, addresses): (u16, Vec<EndpointAddress>)| EndpointSubset {
        addresses,
        ports: vec![SubsetPort {
            name: API_PORT_NAME.to_owned(),
            port: port.into(),
            protocol: "TCP".to_owned(),
            ..SubsetPort::default()
        }],
        ..EndpointSubset::default()
    };
    let subsets: Vec<EndpointSubset> = by_port.into_iter().map(subset).collect();
    let key = ObjectKey::new(API_NAMESPACE, API_SERVICE);
    match world.get::<Endpoints>(&key) {
        Some(present) if present.subsets == subsets || owners::is_terminating(present) => None,
        Some(present) => Some(Write::Update(Box::new(Endpoints {
            subsets,
            ..present.clone()
        }))),
        None => Some(Write::Create(Box::new(Endpoints {
            metadata: Some(ObjectMeta {
                name: API_SERVICE.to_owned(),
                namespace: API_NAMESPACE.to_owned(),
                // The slices exist already.
                labels: labels(&[(SKIP_MIRROR, "true")]),
                ..ObjectMeta::default()
            }),
            subsets,
        }))),
    }
}

fn default_ranges(settings: &NetworkSettings) -> ServiceCidr {
    ServiceCidr {
        metadata: Some(ObjectMeta {
            name: DEFAULT_RANGES.to_owned(),
            ..ObjectMeta::default()
        }),
        spec: Some(ServiceCidrSpec {
            cidrs: settings.service_cidrs.iter().map(ToString::to_string).collect(),
        }),
        ..ServiceCidr::default()
    }
}

fn slice_writes(world: &World, servers: &BTreeSet<SocketAddr>) -> Vec<Write> {
    let (mut writes, mut removals) = (Vec::new(), Vec::new());
    let mut wanted: BTreeMap<String, EndpointSlice> = slices(servers)
        .into_iter()
        .map(|slice| (metadata_of(&slice).name.clone(), slice))
        .collect();
    for present in world.list::<EndpointSlice>(API_NAMESPACE) {
        let meta = metadata_of(present);
        if meta.labels.get(MANAGED_BY).is_none_or(|manager| manager != MANAGER) {
            continue;
        }
        match wanted.remove(&meta.name) {
            Some(slice) if (&slice.endpoints, &slice.ports) == (&present.endpoints, &present.ports) => {}
            Some(slice) if slice.address_type == present.address_type => {
                let mut changed = present.clone();
                changed.endpoints = slice.endpoints;
                changed.ports = slice.ports;
                writes.push(Write::Update(Box::new(changed)));
            }
            // The type of addresses cannot change, so the next round creates such a slice again.
            Some(_) | None => removals.push(Write::delete_any_version(present)),
        }
    }
    writes.extend(wanted.into_values().map(|slice| Write::Create(Box::new(slice))));
    writes.extend(removals);
    writes
}

/// One slice for each address family and port, since the endpoints of a slice share their ports. The first has the name of the
/// service, which clients expect from Kubernetes.
fn slices(servers: &BTreeSet<SocketAddr>) -> Vec<EndpointSlice> {
    let mut groups: BTreeMap<(&str, u16), Vec<String>> = BTreeMap::new();
    for server in servers {
        let family = if server.is_ipv4() { "IPv4" } else { "IPv6" };
        groups
            .entry((family, server.port()))
            .or_default()
            .push(server.ip().to_string());
    }
    let slice = |(index, ((family, port), addresses)): (usize, ((&str, u16), Vec<String>))| EndpointSlice {
        metadata: Some(ObjectMeta {
            name: match index {
                0 => API_SERVICE.to_owned(),
                _ => format!("{API_SERVICE}-{}-{port}", family.to_lowercase()),
            },
            namespace: API_NAMESPACE.to_owned(),
            labels: labels(&[(SERVICE_NAME, API_SERVICE), (MANAGED_BY, MANAGER)]),
            ..ObjectMeta::default()
        }),
        address_type: family.to_owned(),
        endpoints: addresses.into_iter().map(endpoint).collect(),
        ports: vec![EndpointPort {
            name: Some(API_PORT_NAME.to_owned()),
            protocol: Some("TCP".to_owned()),
            port: Some(port.into()),
            ..EndpointPort::default()
        }],
    };
    groups.into_iter().enumerate().map(slice).collect()
}

fn endpoint(address: String) -> Endpoint {
    Endpoint {
        addresses: vec![address],
        conditions: Some(EndpointConditions {
            ready: Some(true),
            ..EndpointConditions::default()
        }),
        ..Endpoint::default()
    }
}

fn api_service(settings: &NetworkSettings) -> Service {
    let addresses = settings.api_addresses().iter().map(ToString::to_string).collect();
    let ports = vec![port(API_PORT_NAME, "TCP", API_PORT, API_TARGET_PORT)];
    let labels = labels(&[("component", "apiserver"), ("provider", "kubernetes")]);
    service((API_NAMESPACE, API_SERVICE), labels, addresses, ports)
}

fn dns_service(settings: &NetworkSettings) -> Service {
    let addresses = settings.dns_addresses().iter().map(ToString::to_string).collect();
    let ports = vec![port("dns", "UDP", 53, 53), port("dns-tcp", "TCP", 53, 53)];
    let labels = labels(&[("k8s-app", "kube-dns"), (PROXY_LABEL, "trireme-dns")]);
    service(("kube-system", "kube-dns"), labels, addresses, ports)
}

fn service(
    (namespace, name): (&str, &str),
    labels: BTreeMap<String, String>,
    addresses: Vec<String>,
    ports: Vec<ServicePort>,
) -> Service {
    let is_dual = addresses.len() > 1;
    let family = |address: &String| if address.contains(':') { "IPv6" } else { "IPv4" }.to_owned();
    Service {
        metadata: Some(ObjectMeta {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            labels,
            ..ObjectMeta::default()
        }),
        spec: Some(ServiceSpec {
            cluster_ip: addresses.first().cloned().unwrap_or_default(),
            ip_families: addresses.iter().map(family).collect(),
            ip_family_policy: Some(if is_dual { "PreferDualStack" } else { "SingleStack" }.to_owned()),
            cluster_ips: addresses,
            ports,
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn port(name: &str, protocol: &str, number: i32, target: i32) -> ServicePort {
    ServicePort {
        name: name.to_owned(),
        protocol: protocol.to_owned(),
        port: number,
        target_port: Some(target.into()),
        ..ServicePort::default()
    }
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    owned.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Mutation;

    fn apply(world: &mut World, writes: Vec<Write>) -> (usize, usize, usize) {
        let mut counts = (0, 0, 0);
        for write in writes {
            let revision = world.revision() + 1;
            let mutation = match write {
                Write::Create(object) => {
                    counts.0 += 1;
                    Mutation::Put(Arc::from(object))
                }
                Write::Update(object) => {
                    counts.1 += 1;
                    Mutation::Put(Arc::from(object))
                }
                Write::Delete { info, key, .. } => {
                    counts.2 += 1;
                    Mutation::Remove { info, key }
                }
                other => panic!("{other:?}"),
            };
            world.apply(mutation, revision);
        }
        counts
    }

    #[test]
    fn the_endpoints_are_the_servers_that_answer() {
        let (mut world, settings) = (World::new(), NetworkSettings::default());
        let mut step = |servers: &[&str]| {
            let servers = servers.iter().map(|server| server.parse().unwrap()).collect();
            let writes = writes(&world, &settings, &servers);
            apply(&mut world, writes)
        };
        // Two services, their range, and one slice and the Endpoints of the servers.
        assert_eq!(step(&["192.0.2.1:6443", "192.0.2.2:6443", "127.0.0.1:6443"]), (5, 0, 0));
        assert_eq!(step(&["192.0.2.2:6443", "192.0.2.1:6443"]), (0, 0, 0));
        assert_eq!(step(&["192.0.2.1:6443"]), (0, 2, 0));
        assert_eq!(step(&["192.0.2.1:6443", "192.0.2.3:7443"]), (1, 1, 0));
        assert_eq!(step(&["192.0.2.1:6443"]), (0, 1, 1));
        assert_eq!(step(&["[2001:db8::1]:6443"]), (0, 1, 1));
        assert_eq!(step(&["[2001:db8::1]:6443"]), (1, 0, 0));
        let name = ObjectKey::new(API_NAMESPACE, API_SERVICE);
        assert_eq!(world.get::<EndpointSlice>(&name).unwrap().address_type, "IPv6");
    }

    #[test]
    fn servers_of_one_machine_have_loopback_addresses() {
        let (mut world, settings) = (World::new(), NetworkSettings::default());
        let servers = ["127.0.0.1:7018", "127.0.0.1:7019"].map(|server| server.parse().unwrap());
        let first = writes(&world, &settings, &servers.into());
        apply(&mut world, first);
        let ports: Vec<Option<i32>> = world
            .list::<EndpointSlice>(API_NAMESPACE)
            .map(|slice| slice.ports[0].port)
            .collect();
        assert_eq!(ports, [Some(7018), Some(7019)]);
        let endpoints = world
            .get::<Endpoints>(&ObjectKey::new(API_NAMESPACE, API_SERVICE))
            .unwrap();
        assert_eq!(endpoints.subsets.len(), 2);
    }
}
