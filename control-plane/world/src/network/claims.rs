//! Values that at most one object of the cluster may have: cluster IPs, node ports and the nodes' pod ranges.
//!
//! Each value that an object has is a claim: a key of the store that the object's own transaction writes if it is absent,
//! and deletes with the object. So no value is given out twice or leaked, whichever servers write at the same time, and a
//! backup holds both or neither. [`complete`] gives an object the values that it lacks.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use trireme_admission::network_settings::{NetworkSettings, overlap, ranges_of};
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_kinds::{
    facts::owners::key_of,
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    core::v1::{Node, Service, ServiceSpec},
    networking::v1::{IpAddress, ServiceCidr},
};

use super::{allocation, load_balancing::granted_ports};
use crate::World;

/// Prefix of the claims' keys.
pub const PREFIX: &str = "/claims/";
/// `clusterIP` of a service without one.
const NO_CLUSTER_IP: &str = "None";
/// Label of IPAddresses with the program that writes them.
pub const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
/// The control plane, in that label: the address belongs to a service, which has the claim.
pub const MANAGER: &str = "ipallocator.k8s.io";

/// A value that at most one object has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// The cluster IP of a service.
    ClusterIp(IpAddr),
    /// A port at every node's addresses, of all protocols.
    NodePort(u16),
    /// The pod range of a node.
    PodRange(IpNet),
}

impl Claim {
    /// The claim's key in the store.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Self::ClusterIp(address) => format!("{PREFIX}cluster-ips/{address}"),
            Self::NodePort(port) => format!("{PREFIX}node-ports/{port}"),
            Self::PodRange(range) => format!("{PREFIX}pod-ranges/{range}"),
        }
    }

    /// The claim of a key.
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let (kind, value) = key.strip_prefix(PREFIX)?.split_once('/')?;
        Some(match kind {
            "cluster-ips" => Self::ClusterIp(value.parse().ok()?),
            "node-ports" => Self::NodePort(value.parse().ok()?),
            "pod-ranges" => Self::PodRange(value.parse().ok()?),
            _ => return None,
        })
    }
}

/// True if objects of this kind can have claims, or ranges for them.
#[must_use]
pub fn may_claim(info: &KindInfo) -> bool {
    let kinds = [&Service::INFO, &Node::INFO, &IpAddress::INFO, &ServiceCidr::INFO];
    kinds
        .iter()
        .any(|kind| (kind.group, kind.kind) == (info.group, info.kind))
}

/// The values that an object has.
#[must_use]
pub fn claims_of(object: &dyn Object) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    if let Some(spec) = object
        .downcast_ref::<Service>()
        .and_then(|service| service.spec.as_ref())
    {
        if has_cluster_ip(spec) {
            let addresses = spec.cluster_ips.iter().chain([&spec.cluster_ip]);
            claims.extend(
                addresses
                    .filter_map(|address| address.parse().ok())
                    .map(Claim::ClusterIp),
            );
        }
        claims.extend(node_ports(spec).map(Claim::NodePort));
    }
    if let Some(spec) = object.downcast_ref::<Node>().and_then(|node| node.spec.as_ref()) {
        claims.extend(
            spec.pod_cidrs
                .iter()
                .filter_map(|range| range.parse().ok())
                .map(Claim::PodRange),
        );
    }
    if let Some(address) = object.downcast_ref::<IpAddress>() {
        let meta = metadata_of(address);
        let is_of_service = meta.labels.get(MANAGED_BY).is_some_and(|manager| manager == MANAGER);
        let reserved = meta.name.parse().ok().filter(|_| !is_of_service);
        claims.extend(reserved.map(Claim::ClusterIp));
    }
    claims
}

/// Gives an object the values that it lacks.
///
/// `taken` holds the claims of all other objects, as far as they are known; `old` is the object before, whose values need
/// no check. Unavailable values are reported in `errors`, in the words of Kubernetes.
pub fn complete(
    object: &mut dyn Object,
    old: Option<&dyn Object>,
    (settings, taken, seed): (&NetworkSettings, &BTreeSet<Claim>, u64),
    errors: &mut FieldErrors,
) {
    let kept = old.map(claims_of).unwrap_or_default();
    let cluster = Cluster {
        settings,
        taken,
        kept: &kept,
        seed,
    };
    if let Some(service) = object.downcast_mut::<Service>() {
        if let Some(spec) = &mut service.spec {
            errors.field("spec", |errors| {
                cluster.complete_addresses(spec, errors);
                cluster.complete_ports(spec, errors);
            });
        }
    } else if let Some(node) = object.downcast_mut::<Node>() {
        let spec = node.spec.get_or_insert_default();
        errors.field("spec", |errors| {
            cluster.complete_pod_ranges(&mut spec.pod_cidrs, errors);
        });
        spec.pod_cidr = spec.pod_cidrs.first().cloned().unwrap_or_default();
    } else if let Some(new) = object.downcast_ref::<ServiceCidr>() {
        let old = old.and_then(|old| old.downcast_ref::<ServiceCidr>());
        let known: Vec<IpNet> = old.into_iter().flat_map(ranges_of).collect();
        for range in ranges_of(new).filter(|range| !known.contains(range)) {
            if let Some(pods) = settings.pod_cidrs.iter().find(|pods| overlap(pods, &range)) {
                let why = format!("overlaps the pods' range {pods}; choose another one");
                errors.field("spec.cidrs", |errors| errors.invalid(range.to_string().as_str(), &why));
            }
        }
    } else if object.downcast_ref::<IpAddress>().is_some()
        && claims_of(&*object).iter().any(|own| cluster.is_taken(own))
    {
        errors.field("metadata.name", |errors| {
            errors.invalid(&object.metadata().name, "the address belongs to a service");
        });
    }
}

/// Returns the node ports that would take a port from the load balancer of another service than `own`.
#[must_use]
pub fn balanced_ports(world: &World, own: &ObjectKey) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    for service in world.list::<Service>("") {
        let ports = granted_ports(service);
        if !ports.is_empty() && key_of(service) != *own {
            claims.extend(ports.into_iter().map(|(number, _)| Claim::NodePort(number)));
        }
    }
    claims
}

/// The last pod range that a node has in each range of the cluster.
#[must_use]
pub fn last_pod_ranges(world: &World, settings: &NetworkSettings) -> BTreeSet<Claim> {
    let last = settings
        .pod_cidrs
        .iter()
        .filter_map(|range| world.last_pod_range(range));
    last.map(Claim::PodRange).collect()
}

/// Gives a node without pod ranges those after the last ones that are `taken`. Returns false and changes nothing if a range of
/// the cluster has no room there: [`complete`] then finds the gaps.
pub fn give_next_pod_ranges<'a>(
    node: &mut Node,
    settings: &NetworkSettings,
    taken: impl IntoIterator<Item = &'a Claim>,
) -> bool {
    let taken = pod_ranges(taken);
    let next = |range| Some(allocation::next_pod_range(range, &taken)?.to_string());
    let Some(ranges) = settings.pod_cidrs.iter().map(next).collect() else {
        return false;
    };
    let spec = node.spec.get_or_insert_default();
    spec.pod_cidrs = ranges;
    spec.pod_cidr = spec.pod_cidrs.first().cloned().unwrap_or_default();
    true
}

fn pod_ranges<'a>(claims: impl IntoIterator<Item = &'a Claim>) -> Vec<IpNet> {
    let ranges = claims.into_iter().filter_map(|claim| match claim {
        Claim::PodRange(range) => Some(*range),
        Claim::ClusterIp(_) | Claim::NodePort(_) => None,
    });
    ranges.collect()
}

struct Cluster<'a> {
    settings: &'a NetworkSettings,
    taken: &'a BTreeSet<Claim>,
    kept: &'a BTreeSet<Claim>,
    seed: u64,
}

impl Cluster<'_> {
    fn is_taken(&self, claim: &Claim) -> bool {
        self.taken.contains(claim) && !self.kept.contains(claim)
    }

    fn complete_addresses(&self, spec: &mut ServiceSpec, errors: &mut FieldErrors) {
        if !has_cluster_ip(spec) {
            // The families of a headless service choose its endpoints.
            if spec.cluster_ip == NO_CLUSTER_IP && !spec.selector.is_empty() {
                self.choose_families(spec);
            }
            return;
        }
        if spec.cluster_ips.is_empty() && !spec.cluster_ip.is_empty() {
            spec.cluster_ips.push(spec.cluster_ip.clone());
        }
        self.choose_families(spec);
        for (index, address) in spec.cluster_ips.iter().enumerate() {
            errors.field("clusterIPs", |errors| {
                errors.index(index, |errors| self.check_address(address, errors));
            });
        }
        for (index, family) in spec.ip_families.iter().enumerate().skip(spec.cluster_ips.len()) {
            let ranges = self.settings.service_ranges().iter();
            let ranges: Vec<&IpNet> = ranges.filter(|range| family_of(range) == family).collect();
            if ranges.is_empty() {
                errors.field("ipFamilies", |errors| {
                    errors.index(index, |errors| errors.invalid(family, "not configured on this cluster"));
                });
                return;
            }
            let reserved = self.settings.dns_addresses();
            let is_taken = |address| reserved.contains(&address) || self.is_taken(&Claim::ClusterIp(address));
            let seed = self.seed.wrapping_add(index as u64);
            let mut found = ranges
                .iter()
                .filter_map(|range| allocation::address(range, seed, is_taken));
            match found.next() {
                Some(address) => spec.cluster_ips.push(address.to_string()),
                None => errors.field("clusterIPs", |errors| {
                    let ranges = joined(ranges.iter().copied());
                    errors.invalid_unshown(format_args!("failed to allocate an IP: range {ranges} is full"));
                }),
            }
        }
        spec.cluster_ip = spec.cluster_ips.first().cloned().unwrap_or_default();
    }

    /// Families follow the policy and what the cluster has. The first one never changes once there is an address.
    fn choose_families(&self, spec: &mut ServiceSpec) {
        let configured: Vec<&str> = self.settings.service_ranges().iter().map(family_of).collect();
        let has_address = spec.cluster_ips.iter().any(|address| address != NO_CLUSTER_IP);
        let is_untouched = !has_address && spec.ip_families == ["IPv4"];
        if let (true, Some(first)) = (is_untouched && !configured.contains(&"IPv4"), configured.first()) {
            spec.ip_families = vec![(*first).to_owned()];
        }
        let wants_both = matches!(
            spec.ip_family_policy.as_deref(),
            Some("PreferDualStack" | "RequireDualStack")
        );
        if wants_both && spec.ip_families.len() == 1 {
            let other = if spec.ip_families[0] == "IPv4" { "IPv6" } else { "IPv4" };
            if configured.contains(&other) || spec.ip_family_policy.as_deref() == Some("RequireDualStack") {
                spec.ip_families.push(other.to_owned());
            }
        }
    }

    fn check_address(&self, text: &str, errors: &mut FieldErrors) {
        let Ok(address) = text.parse::<IpAddr>() else { return };
        let claim = Claim::ClusterIp(address);
        if self.kept.contains(&claim) {
            return;
        }
        let ranges = self.settings.service_ranges();
        if !ranges.iter().any(|range| range.contains(&address)) {
            let valid = joined(ranges);
            errors.invalid(
                text,
                format_args!(
                    "failed to allocate IP {text}: the provided IP ({text}) is not in the valid range. The range of valid IPs is {valid}"
                ),
            );
        } else if self.is_taken(&claim) {
            errors.invalid(
                text,
                format_args!("failed to allocate IP {text}: provided IP is already allocated"),
            );
        }
    }

    fn complete_ports(&self, spec: &mut ServiceSpec, errors: &mut FieldErrors) {
        let wants_ports = match spec.r#type.as_str() {
            "NodePort" => true,
            "LoadBalancer" => spec.allocate_load_balancer_node_ports != Some(false),
            _ => false,
        };
        for (index, port) in spec.ports.iter().enumerate() {
            errors.field("ports", |errors| {
                errors.index(index, |errors| {
                    errors.field("nodePort", |errors| self.check_port(port.node_port, errors));
                });
            });
        }
        let mut own: BTreeSet<u16> = node_ports(spec).collect();
        let mut pick = |errors: &mut FieldErrors| {
            let range = &self.settings.node_ports;
            let is_taken = |port| own.contains(&port) || self.is_taken(&Claim::NodePort(port));
            let found = allocation::node_port(range, self.seed.wrapping_add(own.len() as u64), is_taken);
            if found.is_none() {
                let (first, last) = (range.start(), range.end());
                errors.invalid_unshown(format_args!(
                    "failed to allocate a nodePort: range {first}-{last} is full"
                ));
            }
            own.extend(found);
            i32::from(found.unwrap_or_default())
        };
        if wants_ports {
            for index in 0..spec.ports.len() {
                if spec.ports[index].node_port == 0 {
                    // The same port of another protocol shares the node port.
                    let number = spec.ports[index].port;
                    let mut others = spec
                        .ports
                        .iter()
                        .filter(|other| other.port == number && other.node_port != 0);
                    let shared = others.next().map(|other| other.node_port);
                    errors.field("ports", |errors| {
                        errors.index(index, |errors| {
                            errors.field("nodePort", |errors| {
                                spec.ports[index].node_port = shared.unwrap_or_else(|| pick(errors));
                            });
                        });
                    });
                }
            }
        }
        if spec.r#type == "LoadBalancer" && spec.external_traffic_policy == "Local" {
            errors.field("healthCheckNodePort", |errors| match spec.health_check_node_port {
                0 => spec.health_check_node_port = pick(errors),
                number => self.check_port(number, errors),
            });
        }
    }

    fn check_port(&self, number: i32, errors: &mut FieldErrors) {
        let Ok(port) = u16::try_from(number) else { return };
        let claim = Claim::NodePort(port);
        if port == 0 || self.kept.contains(&claim) {
            return;
        }
        let range = &self.settings.node_ports;
        if !range.contains(&port) {
            let (first, last) = (range.start(), range.end());
            errors.invalid(
                port,
                format_args!("provided port is not in the valid range. The range of valid ports is {first}-{last}"),
            );
        } else if self.is_taken(&claim) {
            errors.invalid(port, "provided port is already allocated");
        }
    }

    /// A node keeps the ranges that it asks for if they are free, and gets one of each family that it lacks.
    fn complete_pod_ranges(&self, ranges: &mut Vec<String>, errors: &mut FieldErrors) {
        let taken = pod_ranges(self.taken.difference(self.kept));
        ranges.retain(|text| {
            let range: Result<IpNet, _> = text.parse();
            range.is_ok_and(|range| !taken.iter().any(|taken| overlap(taken, &range)))
        });
        for cluster_range in &self.settings.pod_cidrs {
            let is_same_family = |text: &String| {
                let range: Option<IpNet> = text.parse().ok();
                range.is_some_and(|range| family_of(&range) == family_of(cluster_range))
            };
            if ranges.iter().any(is_same_family) {
                continue;
            }
            match allocation::pod_range(cluster_range, &taken) {
                Some(range) => ranges.push(range.to_string()),
                None => errors.field("podCIDRs", |errors| {
                    errors.invalid_unshown(format_args!("failed to allocate a pod range: {cluster_range} is full"));
                }),
            }
        }
    }
}

fn has_cluster_ip(spec: &ServiceSpec) -> bool {
    spec.r#type != "ExternalName" && spec.cluster_ip != NO_CLUSTER_IP
}

fn node_ports(spec: &ServiceSpec) -> impl Iterator<Item = u16> {
    let ports = spec
        .ports
        .iter()
        .map(|port| port.node_port)
        .chain([spec.health_check_node_port]);
    ports
        .filter_map(|port| u16::try_from(port).ok())
        .filter(|port| *port != 0)
}

fn joined<'a>(ranges: impl IntoIterator<Item = &'a IpNet>) -> String {
    let texts: Vec<String> = ranges.into_iter().map(ToString::to_string).collect();
    texts.join(",")
}

fn family_of(range: &IpNet) -> &'static str {
    match range {
        IpNet::V4(_) => "IPv4",
        IpNet::V6(_) => "IPv6",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_proto::json::decode_value;

    use super::*;

    fn service(spec: &Value) -> Service {
        let mut service: Service = decode_value(&json!({"metadata": {"name": "web"}, "spec": spec}))
            .expect("a service")
            .value;
        Kind::set_defaults(&mut service);
        service
    }

    fn completed(spec: &Value, old: Option<&Service>, taken: &BTreeSet<Claim>) -> Result<ServiceSpec, Vec<String>> {
        let (mut service, mut errors) = (service(spec), FieldErrors::default());
        let old = old.map(|old| old as &dyn Object);
        complete(&mut service, old, (&NetworkSettings::default(), taken, 5), &mut errors);
        let errors = errors.into_errors();
        if errors.is_empty() {
            Ok(service.spec.expect("a spec"))
        } else {
            Err(errors
                .iter()
                .map(|error| format!("{}: {}", error.field, error.message))
                .collect())
        }
    }

    #[test]
    fn services_get_what_their_type_needs() {
        let none = BTreeSet::new();
        let ports =
            json!([{"name": "a", "port": 53, "protocol": "UDP"}, {"name": "b", "port": 53}, {"name": "c", "port": 80}]);
        for (kind, node_ports, has_address) in [
            ("ClusterIP", 0, true),
            ("NodePort", 2, true),
            ("LoadBalancer", 2, true),
            ("ExternalName", 0, false),
        ] {
            let spec = completed(
                &json!({"type": kind, "ports": ports, "externalName": "a.b"}),
                None,
                &none,
            )
            .unwrap();
            let given: BTreeSet<i32> = spec
                .ports
                .iter()
                .map(|port| port.node_port)
                .filter(|port| *port != 0)
                .collect();
            assert_eq!(
                (given.len(), !spec.cluster_ip.is_empty()),
                (node_ports, has_address),
                "{kind}"
            );
        }
        let headless = completed(&json!({"clusterIP": "None", "ports": ports}), None, &none).unwrap();
        assert_eq!(headless.cluster_ip, "None");
        let local = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": ports,
            "allocateLoadBalancerNodePorts": false});
        let local = completed(&local, None, &none).unwrap();
        assert!(local.health_check_node_port != 0 && local.ports[0].node_port == 0);
    }

    #[test]
    fn what_is_taken_is_refused_and_what_one_has_is_kept() {
        let wanted = json!({"type": "NodePort", "clusterIP": "10.96.0.7", "ports": [{"port": 80, "nodePort": 30080}]});
        let taken = BTreeSet::from([Claim::ClusterIp("10.96.0.7".parse().unwrap()), Claim::NodePort(30080)]);
        let errors = completed(&wanted, None, &taken).unwrap_err();
        assert_eq!(errors.len(), 2);
        assert!(
            errors[0].starts_with("spec.clusterIPs[0]") && errors[0].contains("already allocated"),
            "{errors:?}"
        );
        assert!(
            errors[1].starts_with("spec.ports[0].nodePort") && errors[1].contains("already allocated"),
            "{errors:?}"
        );
        assert!(completed(&wanted, Some(&service(&wanted)), &taken).is_ok());

        let outside = json!({"type": "NodePort", "clusterIP": "192.0.2.1", "ports": [{"port": 80, "nodePort": 80}]});
        let errors = completed(&outside, None, &BTreeSet::new()).unwrap_err();
        assert!(
            errors[0].contains("10.96.0.0/12") && errors[1].contains("30000-32767"),
            "{errors:?}"
        );
    }

    #[test]
    fn a_full_range_is_followed_by_the_next() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let settings = NetworkSettings::default().with_service_ranges([net("10.0.0.0/28"), net("10.0.1.0/28")]);
        let mut taken = BTreeSet::new();
        for index in 0..=28 {
            let (mut service, mut errors) = (service(&json!({"ports": [{"port": 80}]})), FieldErrors::default());
            complete(&mut service, None, (&settings, &taken, index), &mut errors);
            assert_eq!(errors.is_empty(), index < 28, "{index}");
            taken.extend(claims_of(&service));
        }
        assert_eq!(taken.len(), 28);
    }

    #[test]
    fn an_address_can_be_reserved() {
        let mut address: IpAddress = decode_value(&json!({"metadata": {"name": "10.96.0.7"}}))
            .expect("an address")
            .value;
        let claims = claims_of(&address);
        assert_eq!(claims, [Claim::ClusterIp("10.96.0.7".parse().unwrap())].into());
        let mut refused = |taken: &BTreeSet<Claim>| {
            let mut errors = FieldErrors::default();
            complete(&mut address, None, (&NetworkSettings::default(), taken, 1), &mut errors);
            !errors.is_empty()
        };
        assert!(refused(&claims) && !refused(&BTreeSet::new()));
        let labels = &mut address.metadata.as_mut().unwrap().labels;
        labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
        assert!(claims_of(&address).is_empty(), "the service has the claim");
    }

    #[test]
    fn nodes_get_ranges_of_their_own() {
        let mut taken = BTreeSet::new();
        for (wish, expected) in [
            (vec![], "10.128.0.0/24"),
            (vec![], "10.128.1.0/24"),
            (vec!["10.128.1.0/25"], "10.128.2.0/24"),
            (vec!["10.130.0.0/24"], "10.130.0.0/24"),
        ] {
            let mut node: Node = decode_value(&json!({"metadata": {"name": "n"}, "spec": {"podCIDRs": wish}}))
                .expect("a node")
                .value;
            let mut errors = FieldErrors::default();
            complete(&mut node, None, (&NetworkSettings::default(), &taken, 1), &mut errors);
            assert!(errors.is_empty());
            assert_eq!(node.spec.as_ref().unwrap().pod_cidrs, [expected]);
            taken.extend(claims_of(&node));
        }
        assert!(taken.iter().all(|claim| Claim::parse(&claim.key()) == Some(*claim)));
    }

    #[test]
    fn a_range_of_services_keeps_out_of_that_of_pods() {
        for (range, is_valid) in [("10.0.0.0/24", true), ("10.128.1.0/24", false), ("0.0.0.0/0", false)] {
            let mut object: ServiceCidr = decode_value(&json!({"spec": {"cidrs": [range]}}))
                .expect("a range")
                .value;
            let mut errors = FieldErrors::default();
            complete(
                &mut object,
                None,
                (&NetworkSettings::default(), &BTreeSet::new(), 1),
                &mut errors,
            );
            assert_eq!(errors.is_empty(), is_valid, "{range}");
        }
    }

    #[test]
    fn a_headless_service_has_the_families_of_the_cluster() {
        for (ranges, policy, expected) in [
            (&["fd00::/112"][..], "SingleStack", &["IPv6"][..]),
            (&["10.0.0.0/24", "fd00::/112"], "PreferDualStack", &["IPv4", "IPv6"]),
        ] {
            let settings =
                NetworkSettings::default().with_service_ranges(ranges.iter().map(|range| range.parse().unwrap()));
            let mut service = service(&json!({"clusterIP": "None", "selector": {"a": "b"}, "ipFamilyPolicy": policy}));
            complete(
                &mut service,
                None,
                (&settings, &BTreeSet::new(), 1),
                &mut FieldErrors::default(),
            );
            assert_eq!(service.spec.unwrap().ip_families, expected);
        }
    }
}
