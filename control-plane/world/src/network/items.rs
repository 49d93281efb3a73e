//! The items of the network state, each made from the world by one pure function.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use prost::Message as _;
use trireme_admission::{
    network_settings::{NAME, NAMESPACE, NetworkSettings},
    node_registration::{answers_dns, host_ports, internal_addresses},
};
use trireme_apimachinery::limits::{PEER_NAMED_PORTS, TARGET_PORT_BYTES, TARGETS_MAX_BYTES};
use trireme_kinds::{
    facts::{
        endpoint_slices::{HEADLESS, SERVICE_NAME},
        owners::key_of,
        pods,
    },
    kind::metadata_of,
    object::ObjectKey,
    validation::int_or_string,
};
use trireme_proto::{
    api::{
        core::v1::{ConfigMap, Namespace, Node, Pod, Service, ServicePort, ServiceSpec},
        discovery::v1::{Endpoint, EndpointSlice},
        networking::v1::{
            NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
            NetworkPolicySpec, ServiceCidr,
        },
    },
    v1::{
        NetworkAddressBlock, NetworkEndpoint, NetworkNode, NetworkPod, NetworkPodPort, NetworkPolicyRule,
        NetworkPolicyRules, NetworkService, NetworkServicePort, NetworkSettings as SettingsItem, network_entry::Value,
    },
};

use super::{
    claims::Claim,
    load_balancing,
    peers::{PeerSelector, PeerSets},
    policy_room::{Omission, Omissions},
    shared_claims::{lost_claims, sharing_with},
};
use crate::{Change, World};

/// Label of nodes with the zone that they are in.
const ZONE: &str = "topology.kubernetes.io/zone";
/// Label of services that another program serves.
const SERVICE_PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";
/// Older form of `spec.loadBalancerSourceRanges`.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// `clusterIP` of a service without one.
const NO_CLUSTER_IP: &str = "None";

/// Names an item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ItemKey {
    /// The settings of the cluster.
    Settings,
    /// A node, by name.
    Node(String),
    /// A service.
    Service(ObjectKey),
    /// A network policy.
    Policy(ObjectKey),
    /// A pod that policies name as a peer.
    Pod(ObjectKey),
}

impl fmt::Display for ItemKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings => formatter.write_str("settings"),
            Self::Node(name) => write!(formatter, "node/{name}"),
            Self::Service(key) => write!(formatter, "service/{key}"),
            Self::Policy(key) => write!(formatter, "policy/{key}"),
            Self::Pod(key) => write!(formatter, "pod/{key}"),
        }
    }
}

/// Adds the items that a change concerns. Changes of policies also concern the peer sets, which the caller compares.
pub(crate) fn keys_for(change: &Change, world: &World, sets: &PeerSets, keys: &mut BTreeSet<ItemKey>) {
    let key = || change.key.clone();
    if load_balancing::concerns_announcements(change, world) {
        let names = world.list::<Node>("").map(|node| metadata_of(node).name.clone());
        keys.extend(names.map(ItemKey::Node));
    }
    if let Some((old, new)) = change.of::<Service>() {
        keys.insert(ItemKey::Service(key()));
        // An address may belong to another service now.
        let sharing = [old, new].into_iter().flatten();
        let sharing = sharing.flat_map(|service| sharing_with(world, service));
        keys.extend(sharing.map(ItemKey::Service));
    } else if let Some((old, new)) = change.of::<EndpointSlice>() {
        for slice in [old, new].into_iter().flatten() {
            if let Some(service) = metadata_of(slice).labels.get(SERVICE_NAME) {
                let namespace = change.key.namespace.as_str();
                keys.insert(ItemKey::Service(ObjectKey::new(namespace, service.as_str())));
            }
        }
    } else if change.of::<Node>().is_some() {
        keys.insert(ItemKey::Node(change.key.name.clone()));
    } else if change.of::<NetworkPolicy>().is_some() {
        keys.insert(ItemKey::Policy(key()));
    } else if change.of::<Pod>().is_some() {
        if !sets.is_empty() {
            keys.insert(ItemKey::Pod(key()));
        }
    } else if let Some((old, new)) = change.of::<Namespace>() {
        let labels = |namespace: Option<&Namespace>| namespace.map(|namespace| metadata_of(namespace).labels.clone());
        if sets.use_namespace_labels() && labels(old) != labels(new) {
            let pods = world.list::<Pod>(&change.key.name);
            keys.extend(pods.map(|pod| ItemKey::Pod(key_of(pod))));
        }
    } else if change.of::<ServiceCidr>().is_some() {
        keys.insert(ItemKey::Settings);
    } else if change.of::<ConfigMap>().is_some() && (&*change.key.namespace, &*change.key.name) == (NAMESPACE, NAME) {
        keys.insert(ItemKey::Settings);
        // The permission for external IPs changes the services.
        keys.extend(
            world
                .list::<Service>("")
                .map(|service| ItemKey::Service(key_of(service))),
        );
    }
}

/// Every item that there may be.
#[must_use]
pub(crate) fn all_keys(world: &World, sets: &PeerSets) -> BTreeSet<ItemKey> {
    let mut keys = BTreeSet::from([ItemKey::Settings]);
    keys.extend(
        world
            .list::<Node>("")
            .map(|node| ItemKey::Node(metadata_of(node).name.clone())),
    );
    keys.extend(
        world
            .list::<Service>("")
            .map(|service| ItemKey::Service(key_of(service))),
    );
    let policies = world.list::<NetworkPolicy>("");
    keys.extend(policies.map(|policy| ItemKey::Policy(key_of(policy))));
    if !sets.is_empty() {
        keys.extend(world.list::<Pod>("").map(|pod| ItemKey::Pod(key_of(pod))));
    }
    keys
}

/// The value of an item; `None` if there is no such item.
#[must_use]
pub(crate) fn value(
    world: &World,
    sets: &PeerSets,
    omissions: &Omissions,
    settings: &NetworkSettings,
    key: &ItemKey,
) -> Option<Value> {
    match key {
        ItemKey::Settings => Some(Value::Settings(settings_item(settings))),
        ItemKey::Node(name) => world
            .get::<Node>(&ObjectKey::new("", name.as_str()))
            .map(|found| Value::Node(node(world, found))),
        ItemKey::Service(key) => {
            let found = world.get::<Service>(key)?;
            Some(Value::Service(service(world, settings, found)))
        }
        ItemKey::Policy(key) => world
            .get::<NetworkPolicy>(key)
            .map(|found| Value::Policy(policy(found, omissions.get(key)))),
        ItemKey::Pod(key) => pod(world, sets, world.get::<Pod>(key)?).map(Value::Pod),
    }
}

fn settings_item(settings: &NetworkSettings) -> SettingsItem {
    let texts = |ranges: &[ipnet::IpNet]| ranges.iter().map(ToString::to_string).collect();
    SettingsItem {
        cluster_domain: settings.cluster_domain.clone(),
        pod_cidrs: texts(&settings.pod_cidrs),
        service_cidrs: texts(settings.service_ranges()),
        dns_addresses: settings.dns_addresses().iter().map(ToString::to_string).collect(),
    }
}

fn node(world: &World, node: &Node) -> NetworkNode {
    let meta = metadata_of(node);
    let all = node.status.iter().flat_map(|status| &status.addresses);
    let external = all.filter(|address| address.r#type == "ExternalIP");
    let spec = node.spec.as_ref();
    let ranks = load_balancing::ranks_of(world, &meta.name).into_iter();
    let (announced, standby): (Vec<_>, Vec<_>) = ranks
        .map(|(address, rank)| (address.to_string(), rank))
        .partition(|(_, rank)| *rank == 0);
    NetworkNode {
        name: meta.name.clone(),
        addresses: internal_addresses(node),
        external_addresses: external.map(|address| address.address.clone()).collect(),
        pod_cidrs: spec.map(|spec| spec.pod_cidrs.clone()).unwrap_or_default(),
        zone: meta.labels.get(ZONE).cloned().unwrap_or_default(),
        announced_addresses: announced.into_iter().map(|(address, _)| address).collect(),
        standby_addresses: standby.into_iter().collect(),
        host_ports: host_ports(node).into_iter().map(u32::from).collect(),
        answers_dns: answers_dns(node) && crate::unready_since(node).is_none(),
    }
}

fn service(world: &World, settings: &NetworkSettings, service: &Service) -> NetworkService {
    let (meta, mut spec) = (metadata_of(service), service.spec.clone().unwrap_or_default());
    let granted = load_balancing::granted_ports(service);
    if !granted.is_empty() {
        // A new port can belong to another service, so it waits for the controller.
        spec.ports.retain(|item| {
            u16::try_from(item.port).is_ok_and(|number| granted.contains(&(number, protocol(&item.protocol).as_str())))
        });
    }
    let is_external_name = spec.r#type == "ExternalName";
    let lost = lost_claims(world, service);
    let affinity = spec
        .session_affinity_config
        .as_ref()
        .and_then(|config| config.client_ip.as_ref());
    let affinity_seconds = affinity.and_then(|client| client.timeout_seconds).unwrap_or_default();
    NetworkService {
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        cluster_ips: if is_external_name {
            Vec::new()
        } else {
            cluster_ips(&spec, &lost)
        },
        headless: spec.cluster_ip == NO_CLUSTER_IP,
        external_name: if is_external_name {
            spec.external_name.clone()
        } else {
            String::new()
        },
        external_ips: if settings.external_ips {
            spec.external_ips.clone()
        } else {
            Vec::new()
        },
        load_balancer_ips: load_balancer_ips(service, &spec),
        is_balanced_by_nodes: !granted.is_empty(),
        source_ranges: source_ranges(service, &spec),
        internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
        external_local: spec.external_traffic_policy == "Local",
        affinity_seconds: if spec.session_affinity == "ClientIP" {
            u32::try_from(affinity_seconds).unwrap_or_default()
        } else {
            0
        },
        health_check_port: node_port(spec.health_check_node_port, &lost),
        is_proxied: !meta.labels.contains_key(SERVICE_PROXY_NAME) && !meta.labels.contains_key(HEADLESS),
        ports: service_ports(&spec, &lost),
        endpoints: if is_external_name {
            Vec::new()
        } else {
            endpoints(world, service, &spec.ports).0
        },
    }
}

/// The service's cluster IPs, but for those that belong to an older one.
fn cluster_ips(spec: &ServiceSpec, lost: &BTreeSet<Claim>) -> Vec<String> {
    let all = if spec.cluster_ips.is_empty() {
        std::slice::from_ref(&spec.cluster_ip)
    } else {
        &spec.cluster_ips
    };
    let is_lost = |address: IpAddr| lost.contains(&Claim::ClusterIp(address));
    let is_own =
        |text: &&String| !text.is_empty() && *text != NO_CLUSTER_IP && !text.parse::<IpAddr>().is_ok_and(is_lost);
    all.iter().filter(is_own).cloned().collect()
}

/// A port at the nodes' addresses; 0 if there is none, or if it belongs to an older service.
fn node_port(number: i32, lost: &BTreeSet<Claim>) -> u32 {
    let number = u16::try_from(number).unwrap_or_default();
    let is_lost = lost.contains(&Claim::NodePort(number));
    if is_lost { 0 } else { number.into() }
}

fn service_ports(spec: &ServiceSpec, lost: &BTreeSet<Claim>) -> Vec<NetworkServicePort> {
    let is_on_nodes = matches!(spec.r#type.as_str(), "NodePort" | "LoadBalancer");
    let ports = spec.ports.iter().map(|item| NetworkServicePort {
        name: item.name.clone(),
        protocol: protocol(&item.protocol),
        port: port(item.port),
        node_port: if is_on_nodes {
            node_port(item.node_port, lost)
        } else {
            0
        },
    });
    ports.collect()
}

fn load_balancer_ips(service: &Service, spec: &ServiceSpec) -> Vec<String> {
    if spec.r#type != "LoadBalancer" {
        return Vec::new();
    }
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = status.iter().flat_map(|status| &status.ingress);
    let is_taken_by_nodes =
        ingress.filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy") && !ingress.ip.is_empty());
    is_taken_by_nodes.map(|ingress| ingress.ip.clone()).collect()
}

fn source_ranges(service: &Service, spec: &ServiceSpec) -> Vec<String> {
    if !spec.load_balancer_source_ranges.is_empty() {
        let ranges = spec.load_balancer_source_ranges.iter();
        return ranges.map(|range| range.trim().to_owned()).collect();
    }
    let annotation = metadata_of(service).annotations.get(SOURCE_RANGES);
    let ranges = annotation.iter().flat_map(|ranges| ranges.split(',')).map(str::trim);
    ranges.filter(|range| !range.is_empty()).map(str::to_owned).collect()
}

/// Returns the number of targets that nodes get of a service, if it has more than that.
pub fn truncated_at(world: &World, service: &Service) -> Option<usize> {
    let spec = service.spec.as_ref().filter(|spec| spec.r#type != "ExternalName")?;
    let meta = metadata_of(service);
    let mut estimate_bytes = 0_usize;
    for slice in world.with_labels::<EndpointSlice>(&meta.namespace, &[(SERVICE_NAME, &meta.name)]) {
        estimate_bytes += slice.encoded_len() + slice.endpoints.len() * spec.ports.len() * TARGET_PORT_BYTES;
    }
    // Nearly all services are far from the limit, and their targets need not be built.
    if estimate_bytes <= TARGETS_MAX_BYTES / 2 {
        return None;
    }
    let (targets, is_truncated) = endpoints(world, service, &spec.ports);
    is_truncated.then_some(targets.len())
}

/// Targets of a service from all of its slices, without duplicates and without those beyond [`TARGETS_MAX_BYTES`]. The flag is true
/// if there are such.
fn endpoints(world: &World, service: &Service, ports: &[ServicePort]) -> (Vec<NetworkEndpoint>, bool) {
    let meta = metadata_of(service);
    let (mut endpoints, mut seen, mut size_bytes) = (Vec::new(), BTreeSet::new(), 0_usize);
    for slice in world.with_labels::<EndpointSlice>(&meta.namespace, &[(SERVICE_NAME, &meta.name)]) {
        if slice.address_type == "FQDN" {
            continue;
        }
        let numbers = numbers_in(slice, ports);
        for found in slice.endpoints.iter().filter_map(|endpoint| target(endpoint, &numbers)) {
            if !seen.insert(found.encode_to_vec()) {
                continue;
            }
            size_bytes += found.encoded_len() + numbers.len() * TARGET_PORT_BYTES;
            if size_bytes > TARGETS_MAX_BYTES {
                return (endpoints, true);
            }
            endpoints.push(found);
        }
    }
    (endpoints, false)
}

/// The numbers that the targets of a slice have for the ports of the service; 0 for a port that they do not have.
fn numbers_in(slice: &EndpointSlice, ports: &[ServicePort]) -> Vec<u32> {
    let mut numbers = BTreeMap::new();
    for offered in &slice.ports {
        let name = offered.name.as_deref().unwrap_or_default();
        let key = (name, protocol(offered.protocol.as_deref().unwrap_or_default()));
        numbers.entry(key).or_insert(port(offered.port.unwrap_or_default()));
    }
    let mut found = Vec::with_capacity(ports.len());
    for wanted in ports {
        let key = (wanted.name.as_str(), protocol(&wanted.protocol));
        found.push(numbers.get(&key).copied().unwrap_or_default());
    }
    found
}

fn target(endpoint: &Endpoint, numbers: &[u32]) -> Option<NetworkEndpoint> {
    let conditions = endpoint.conditions.unwrap_or_default();
    let ready = conditions.ready.unwrap_or(true);
    let hints = endpoint.hints.clone().unwrap_or_default();
    let pod = endpoint.target_ref.as_ref().filter(|target| target.kind == "Pod");
    Some(NetworkEndpoint {
        address: endpoint.addresses.first()?.clone(),
        ports: numbers.to_vec(),
        ready,
        serving: conditions.serving.unwrap_or(ready),
        terminating: conditions.terminating.unwrap_or(false),
        node: endpoint.node_name.clone().unwrap_or_default(),
        zone: endpoint.zone.clone().unwrap_or_default(),
        hostname: endpoint.hostname.clone().unwrap_or_default(),
        for_zones: hints.for_zones.into_iter().map(|zone| zone.name).collect(),
        for_nodes: hints.for_nodes.into_iter().map(|node| node.name).collect(),
        pod: pod.map(|pod| pod.name.clone()).unwrap_or_default(),
    })
}

fn policy(policy: &NetworkPolicy, omission: Option<Omission>) -> NetworkPolicyRules {
    let empty = NetworkPolicySpec::default();
    let (meta, spec) = (metadata_of(policy), policy.spec.as_ref().unwrap_or(&empty));
    let (ingress, egress, selector): (&[_], &[_], _) = match omission {
        None => (&spec.ingress, &spec.egress, &spec.pod_selector),
        Some(Omission::Rules) => (&[], &[], &spec.pod_selector),
        Some(Omission::RulesAndSelector) => (&[], &[], &None),
    };
    let isolates = |direction: &str| spec.policy_types.iter().any(|named| named == direction);
    let incoming = |item: &NetworkPolicyIngressRule| rule(&item.from, &item.ports, &meta.namespace);
    let outgoing = |item: &NetworkPolicyEgressRule| rule(&item.to, &item.ports, &meta.namespace);
    NetworkPolicyRules {
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        pod_selector: selector.clone(),
        isolates_ingress: isolates("Ingress") || spec.policy_types.is_empty(),
        isolates_egress: isolates("Egress") || (spec.policy_types.is_empty() && !spec.egress.is_empty()),
        ingress: ingress.iter().map(incoming).collect(),
        egress: egress.iter().map(outgoing).collect(),
        is_truncated: omission.is_some(),
    }
}

fn rule(peers: &[NetworkPolicyPeer], ports: &[NetworkPolicyPort], namespace: &str) -> NetworkPolicyRule {
    let sets: BTreeSet<u64> = peers
        .iter()
        .filter_map(|peer| PeerSelector::of(peer, namespace))
        .map(|selector| selector.number())
        .collect();
    let blocks = peers.iter().filter_map(|peer| peer.ip_block.as_ref());
    NetworkPolicyRule {
        any_peer: peers.is_empty(),
        peer_sets: sets.into_iter().collect(),
        blocks: blocks
            .map(|block| NetworkAddressBlock {
                cidr: block.cidr.clone(),
                except: block.except.clone(),
            })
            .collect(),
        ports: ports.iter().map(policy_port).collect(),
    }
}

fn policy_port(item: &NetworkPolicyPort) -> trireme_proto::v1::NetworkPolicyPort {
    let (number, name) = match int_or_string(item.port.as_ref()) {
        Ok(number) => (port(number), String::new()),
        Err(name) => (0, name.to_owned()),
    };
    trireme_proto::v1::NetworkPolicyPort {
        protocol: protocol(item.protocol.as_deref().unwrap_or_default()),
        port: number,
        end_port: port(item.end_port.unwrap_or_default()),
        name,
    }
}

/// A pod that is in a peer set and has an address. Pods of the host's network count as their node, not as peers.
pub(super) fn pod(world: &World, sets: &PeerSets, pod: &Pod) -> Option<NetworkPod> {
    let addresses: Vec<String> = pods::addresses(pod).into_iter().map(str::to_owned).collect();
    if addresses.is_empty() || pods::is_finished(pod) || pods::spec(pod).host_network {
        return None;
    }
    let peer_sets = sets.containing(world, pod);
    if peer_sets.is_empty() {
        return None;
    }
    let meta = metadata_of(pod);
    let named = |item: &&trireme_proto::api::core::v1::ContainerPort| !item.name.is_empty();
    let ports = pods::lasting_containers(pods::spec(pod)).flat_map(|container| &container.ports);
    Some(NetworkPod {
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        addresses,
        peer_sets: peer_sets.into_iter().collect(),
        ports: ports
            .filter(named)
            .take(PEER_NAMED_PORTS)
            .map(|item| NetworkPodPort {
                name: item.name.clone(),
                protocol: protocol(&item.protocol),
                port: port(item.container_port),
            })
            .collect(),
    })
}

fn protocol(named: &str) -> String {
    if named.is_empty() { "TCP" } else { named }.to_owned()
}

fn port(number: i32) -> u32 {
    u32::try_from(number).unwrap_or_default()
}
