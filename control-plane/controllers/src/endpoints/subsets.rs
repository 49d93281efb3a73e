//! Computes the subsets of Endpoints. Ports that the same pods offer share a subset.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{
    facts::{owners, pods},
    kind::{Kind, metadata_of},
};
use trireme_proto::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, ObjectReference, Pod, Service, ServiceSpec,
};
use trireme_world::World;

use crate::endpoint_slice::{
    endpoints::{protocol, targets, with_same_targets},
    pods_of,
};

/// Name, number, transport protocol and application protocol of a port.
type Port = (String, i32, String, Option<String>);
/// Address and uid of a pod.
type PodKey<'a> = (&'a str, &'a str);

/// A subset with positions in place of addresses. Before it is truncated, each pod can be in one subset for each port.
#[derive(Default)]
pub(super) struct Subset {
    pub(super) addresses: Vec<usize>,
    pub(super) not_ready_addresses: Vec<usize>,
    pub(super) ports: Vec<EndpointPort>,
}

/// Returns the subsets of a Service with at most so many addresses, and true if any address is left out.
pub(super) fn of(world: &World, service: &Service, most: usize) -> (Vec<EndpointSubset>, bool) {
    let spec = service.spec.clone().unwrap_or_default();
    let mut addresses: BTreeMap<PodKey<'_>, (EndpointAddress, bool)> = BTreeMap::new();
    let publishes = spec.publish_not_ready_addresses;
    let listed = pods_of(world, service)
        .filter(|pod| address_of(pod, &spec).is_some() && (publishes || !owners::is_terminating(*pod)));
    // Pods with the same targets, and for each port the places in this list that offer it.
    let mut members: Vec<Vec<PodKey<'_>>> = Vec::new();
    let mut by_port: BTreeMap<Option<Port>, BTreeSet<usize>> = BTreeMap::new();
    for (place, alike) in with_same_targets(&spec.ports, listed).into_iter().enumerate() {
        // A headless service can do without ports.
        if spec.ports.is_empty() && spec.cluster_ip == "None" {
            by_port.entry(None).or_default().insert(place);
        }
        for (port, number) in targets(&spec.ports, alike.first().copied()) {
            let protocol = protocol(port).to_owned();
            let port = (port.name.clone(), number, protocol, port.app_protocol.clone());
            by_port.entry(Some(port)).or_default().insert(place);
        }
        let mut keys = Vec::new();
        for pod in alike {
            let Some(ip) = address_of(pod, &spec) else { continue };
            let key = (ip, owners::uid_of(pod));
            addresses.insert(key, (address(pod, ip, service), publishes || pods::is_ready(pod)));
            keys.push(key);
        }
        members.push(keys);
    }
    let mut by_places: BTreeMap<BTreeSet<usize>, Vec<EndpointPort>> = BTreeMap::new();
    for (port, places) in by_port {
        by_places.entry(places).or_default().extend(port.map(endpoint_port));
    }
    let (keys, addresses): (Vec<_>, Vec<_>) = addresses.into_iter().unzip();
    let mut groups: BTreeMap<Vec<usize>, Vec<EndpointPort>> = BTreeMap::new();
    for (places, ports) in by_places {
        let own = places.iter().flat_map(|place| &members[*place]);
        let mut positions: Vec<usize> = own.filter_map(|key| keys.binary_search(key).ok()).collect();
        positions.sort_unstable();
        groups.insert(positions, ports);
    }
    let mut subsets = Vec::new();
    for (positions, ports) in groups {
        let (addresses, not_ready_addresses) = positions.into_iter().partition(|position| addresses[*position].1);
        subsets.push(Subset {
            addresses,
            not_ready_addresses,
            ports,
        });
    }
    let is_truncated = truncate(&mut subsets, most);
    let list = |positions: Vec<usize>| {
        positions
            .iter()
            .map(|position| addresses[*position].0.clone())
            .collect()
    };
    let filled = subsets.into_iter().map(|subset| EndpointSubset {
        addresses: list(subset.addresses),
        not_ready_addresses: list(subset.not_ready_addresses),
        ports: subset.ports,
    });
    (filled.collect(), is_truncated)
}

/// The pod's address in the first address family of the Service.
fn address_of<'a>(pod: &'a Pod, spec: &ServiceSpec) -> Option<&'a str> {
    let is_v6 = spec.ip_families.first().is_some_and(|family| family == "IPv6");
    let mut addresses = pods::addresses(pod).into_iter();
    addresses.find(|address| address.contains(':') == is_v6)
}

fn address(pod: &Pod, ip: &str, service: &Service) -> EndpointAddress {
    let spec = pods::spec(pod);
    let is_subdomain = spec.subdomain == metadata_of(service).name;
    EndpointAddress {
        ip: ip.to_owned(),
        hostname: if is_subdomain {
            spec.hostname.clone()
        } else {
            String::new()
        },
        node_name: pods::is_bound(pod).then(|| spec.node_name.clone()),
        target_ref: Some(ObjectReference {
            kind: Pod::INFO.kind.to_owned(),
            namespace: metadata_of(pod).namespace.clone(),
            name: metadata_of(pod).name.clone(),
            uid: metadata_of(pod).uid.clone(),
            ..ObjectReference::default()
        }),
    }
}

fn endpoint_port((name, port, protocol, app_protocol): Port) -> EndpointPort {
    EndpointPort {
        name,
        port,
        protocol,
        app_protocol,
    }
}

/// Cuts the subsets to a number of addresses in all, each by the same share. Ready addresses stay first. Returns whether any
/// address is left out.
pub(super) fn truncate(subsets: &mut Vec<Subset>, most: usize) -> bool {
    let ready: usize = subsets.iter().map(|subset| subset.addresses.len()).sum();
    let others: usize = subsets.iter().map(|subset| subset.not_ready_addresses.len()).sum();
    if ready + others <= most {
        return false;
    }
    let cuts_ready = ready > most;
    let (total, room) = if cuts_ready {
        (ready, most)
    } else {
        (others, most - ready)
    };
    let mut left = room;
    for subset in subsets.iter_mut() {
        let list = if cuts_ready {
            subset.not_ready_addresses.clear();
            &mut subset.addresses
        } else {
            &mut subset.not_ready_addresses
        };
        let share = (list.len() * room).div_ceil(total).min(left);
        list.truncate(share);
        left -= list.len();
    }
    subsets.retain(|subset| !subset.addresses.is_empty() || !subset.not_ready_addresses.is_empty());
    true
}
