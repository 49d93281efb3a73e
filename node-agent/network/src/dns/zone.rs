//! Names of the cluster and what they stand for, as Kubernetes' DNS specification 1.1.0 has it. Pure.
//!
//! Programs also rely on two things that only `CoreDNS` defines: the names of services and endpoints have `SRV` records, and the
//! endpoints of services with a cluster IP have names, too.

use std::collections::HashSet;
use std::net::IpAddr;
use std::str::FromStr as _;

use trireme_proto::v1::{NetworkEndpoint, NetworkService};

use crate::state::NetworkState;

/// Version of the specification that the records follow, told at `dns-version`.
const SPECIFICATION: &str = "1.1.0";

/// Meaning of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// The name is no name of the cluster: other servers know it.
    Elsewhere,
    /// The cluster's state has not arrived yet.
    Unknown,
    /// There is no such name.
    Nothing,
    /// Records of all types that the name has; none of them may be of the wanted type.
    Records(Vec<Record>),
    /// The name stands for another one.
    Alias(String),
}

/// One record without its owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Record {
    /// `A` or `AAAA`.
    Address(IpAddr),
    /// `SRV`.
    Service { port: u16, target: String },
    /// `PTR`.
    Pointer(String),
    /// `TXT`.
    Text(&'static str),
    /// `SOA` of the cluster's domain.
    Authority,
    /// `NS` of the cluster's domain.
    NameServer,
    /// A record from another name server. Names in its data are not compressed.
    Foreign { rtype: u16, data: Vec<u8> },
}

/// Records that a client wants of a name of a service or an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// `A` and `AAAA`.
    Addresses,
    /// `A` or `AAAA`. Records of the other type take no room.
    Family { is_ipv6: bool },
    /// `SRV`.
    Ports,
}

/// Chooses the records that a look-up builds. A name can have far more than fit into a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection {
    /// Type of the records.
    pub(crate) wanted: Wanted,
    /// Number of records that may still be built. At 0, some may be left out.
    pub(crate) room: usize,
    /// Any number. It chooses the endpoint of a service with which the records begin.
    pub(crate) start: usize,
}

impl Selection {
    /// Selects all records of a type.
    pub(crate) const fn all(wanted: Wanted) -> Self {
        Self {
            wanted,
            room: usize::MAX,
            start: 0,
        }
    }

    /// Takes the records that have room, without repetitions: several slices can name one address, each with other ports.
    fn take(&mut self, records: impl Iterator<Item = Record>) -> Vec<Record> {
        let mut records: Vec<Record> = records.take(self.room).collect();
        self.room -= records.len();
        let mut known = HashSet::new();
        records.retain(|record| known.insert(record.clone()));
        records
    }

    fn take_addresses<'a>(&mut self, texts: impl Iterator<Item = &'a String>) -> Vec<Record> {
        let wanted = self.wanted;
        let texts = texts.filter(|text| match wanted {
            Wanted::Family { is_ipv6 } => text.contains(':') == is_ipv6,
            Wanted::Addresses | Wanted::Ports => true,
        });
        self.take(texts.filter_map(|text| text.parse().ok()).map(Record::Address))
    }
}

/// Looks up a name, given as labels in lower case, the most significant one last.
pub(crate) fn look_up(state: &NetworkState, labels: &[String], selection: &mut Selection) -> Found {
    if !state.is_complete() {
        return Found::Unknown;
    }
    if let Some(address) = reversed_address(labels) {
        return pointers(state, address, selection);
    }
    let domain: Vec<&str> = state.settings.cluster_domain.split('.').collect();
    let Some(at) = labels
        .len()
        .checked_sub(domain.len())
        .filter(|at| labels[*at..] == domain[..])
    else {
        return Found::Elsewhere;
    };
    let name: Vec<&str> = labels[..at].iter().map(String::as_str).collect();
    match name[..] {
        [] => Found::Records(vec![Record::Authority, Record::NameServer]),
        ["ns", "dns"] => Found::Records(selection.take_addresses(state.settings.dns_addresses.iter())),
        ["dns-version"] => Found::Records(vec![Record::Text(SPECIFICATION)]),
        ["svc" | "pod" | "dns"] => exists(),
        [namespace, "svc" | "pod"] if has_services(state, namespace) => exists(),
        [address, _, "pod"] => pod_address(address),
        [name, namespace, "svc"] => match service_of(state, namespace, name) {
            Some(service) => of_service(state, service, selection),
            None => Found::Nothing,
        },
        [first, name, namespace, "svc"] => match service_of(state, namespace, name) {
            Some(service) => below_service(state, service, first, selection),
            None => Found::Nothing,
        },
        [port, protocol, name, namespace, "svc"] => match service_of(state, namespace, name) {
            Some(service) => of_port(state, service, port, protocol, selection),
            None => Found::Nothing,
        },
        _ => Found::Nothing,
    }
}

/// Returns the addresses of the targets of `records`, which [`look_up`] has found for `labels`. Each comes with its target's name.
pub(crate) fn target_addresses(state: &NetworkState, labels: &[String], records: &[Record]) -> Vec<(String, IpAddr)> {
    let mut targets: HashSet<&str> = HashSet::new();
    for record in records {
        if let Record::Service { target, .. } = record {
            targets.insert(target.as_str());
        }
    }
    if targets.is_empty() {
        return Vec::new();
    }
    let domain_labels = state.settings.cluster_domain.split('.').count();
    let [.., name, namespace, _] = &labels[..labels.len().saturating_sub(domain_labels)] else {
        return Vec::new();
    };
    let Some(service) = service_of(state, namespace, name) else {
        return Vec::new();
    };
    let own_name = full_name(state, service);
    let of_ips = service.cluster_ips.iter().map(|address| (own_name.clone(), address));
    let of_pods = ready_endpoints(service, 0).map(|pod| (format!("{}.{own_name}", host_of(pod)), &pod.address));
    let wanted = of_ips
        .chain(of_pods)
        .filter(|(target, _)| targets.contains(target.as_str()));
    let mut found: Vec<(String, IpAddr)> = wanted
        .filter_map(|(target, address)| Some((target, address.parse::<IpAddr>().ok()?)))
        .collect();
    found.sort_unstable();
    found.dedup();
    found
}

/// A name without records of its own.
fn exists() -> Found {
    Found::Records(Vec::new())
}

fn has_services(state: &NetworkState, namespace: &str) -> bool {
    let first = (namespace.to_owned(), String::new());
    let next = state.services.range(first..).next();
    next.is_some_and(|((found, _), _)| found == namespace)
}

fn service_of<'a>(state: &'a NetworkState, namespace: &str, name: &str) -> Option<&'a NetworkService> {
    state.services.get(&(namespace.to_owned(), name.to_owned()))
}

fn of_service(state: &NetworkState, service: &NetworkService, selection: &mut Selection) -> Found {
    if !service.external_name.is_empty() {
        return Found::Alias(service.external_name.trim_end_matches('.').to_lowercase());
    }
    if service.headless {
        let endpoints = ready_endpoints(service, selection.start);
        return of_endpoints(state, service, endpoints, selection);
    }
    if selection.wanted != Wanted::Ports {
        return Found::Records(selection.take_addresses(service.cluster_ips.iter()));
    }
    let own_name = full_name(state, service);
    let records = service
        .ports
        .iter()
        .filter_map(|port| port_record(port.port, &own_name));
    Found::Records(selection.take(records))
}

/// Records of some endpoints of a service. Without an endpoint there is no such name.
fn of_endpoints<'a>(
    state: &NetworkState,
    service: &NetworkService,
    endpoints: impl Iterator<Item = &'a NetworkEndpoint>,
    selection: &mut Selection,
) -> Found {
    let mut endpoints = endpoints.peekable();
    if endpoints.peek().is_none() {
        return Found::Nothing;
    }
    if selection.wanted != Wanted::Ports {
        return Found::Records(selection.take_addresses(endpoints.map(|endpoint| &endpoint.address)));
    }
    let own_name = full_name(state, service);
    let records = endpoints.flat_map(|endpoint| {
        let target = format!("{}.{own_name}", host_of(endpoint));
        let ports = endpoint.ports.iter();
        ports.filter_map(move |port| port_record(*port, &target))
    });
    Found::Records(selection.take(records))
}

/// Returns `None` for the number 0, which stands for a port that an endpoint does not have.
fn port_record(number: u32, target: &str) -> Option<Record> {
    Some(Record::Service {
        port: u16::try_from(number).ok().filter(|port| *port != 0)?,
        target: target.to_owned(),
    })
}

/// `HOST.SERVICE` of an endpoint, or `_PROTOCOL.SERVICE`, which has names below it only.
fn below_service(state: &NetworkState, service: &NetworkService, label: &str, selection: &mut Selection) -> Found {
    if let Some(protocol) = label.strip_prefix('_') {
        let has_port = |port: &&trireme_proto::v1::NetworkServicePort| {
            !port.name.is_empty() && port.protocol.eq_ignore_ascii_case(protocol)
        };
        let found = service.ports.iter().find(has_port);
        return found.map_or(Found::Nothing, |_| exists());
    }
    let named = ready_endpoints(service, 0).filter(|endpoint| host_of(endpoint) == label);
    of_endpoints(state, service, named, selection)
}

/// `_PORT._PROTOCOL.SERVICE`.
fn of_port(
    state: &NetworkState,
    service: &NetworkService,
    port: &str,
    protocol: &str,
    selection: &mut Selection,
) -> Found {
    let (Some(name), Some(protocol)) = (port.strip_prefix('_'), protocol.strip_prefix('_')) else {
        return Found::Nothing;
    };
    let wanted = service
        .ports
        .iter()
        .position(|port| port.name == name && !name.is_empty() && port.protocol.eq_ignore_ascii_case(protocol));
    let Some(index) = wanted else {
        return Found::Nothing;
    };
    let own_name = full_name(state, service);
    if !service.headless {
        let port = u16::try_from(service.ports[index].port).unwrap_or_default();
        return Found::Records(vec![Record::Service { port, target: own_name }]);
    }
    let records = ready_endpoints(service, selection.start).filter_map(|endpoint| {
        port_record(
            *endpoint.ports.get(index)?,
            &format!("{}.{own_name}", host_of(endpoint)),
        )
    });
    found_unless_empty(selection.take(records))
}

fn found_unless_empty(records: Vec<Record>) -> Found {
    if records.is_empty() {
        Found::Nothing
    } else {
        Found::Records(records)
    }
}

/// See [`Selection::start`].
fn ready_endpoints(service: &NetworkService, start: usize) -> impl Iterator<Item = &NetworkEndpoint> {
    let (before, after) = service.endpoints.split_at(start % service.endpoints.len().max(1));
    after.iter().chain(before).filter(|endpoint| endpoint.ready)
}

/// The host name of an endpoint below its service: its own one, or its address with dashes.
fn host_of(endpoint: &NetworkEndpoint) -> String {
    if endpoint.hostname.is_empty() {
        // A host name cannot end with a dash.
        let end = if endpoint.address.ends_with(':') { "0" } else { "" };
        endpoint.address.replace(['.', ':'], "-") + end
    } else {
        endpoint.hostname.to_lowercase()
    }
}

fn full_name(state: &NetworkState, service: &NetworkService) -> String {
    let domain = &state.settings.cluster_domain;
    format!("{}.{}.svc.{domain}", service.name, service.namespace)
}

/// `10-1-2-3.NAMESPACE.pod` stands for the address that it spells. The specification no longer has these names, but people
/// use them.
fn pod_address(label: &str) -> Found {
    let v4 = label.replace('-', ".");
    let v6 = label.replace('-', ":");
    let address = IpAddr::from_str(&v4).or_else(|_| IpAddr::from_str(&v6));
    address.map_or(Found::Nothing, |address| Found::Records(vec![Record::Address(address)]))
}

/// The address that a name in `in-addr.arpa` or `ip6.arpa` is about.
fn reversed_address(labels: &[String]) -> Option<IpAddr> {
    let (digits, zone) = labels.split_at(labels.len().checked_sub(2)?);
    let digits = digits.iter().rev().map(String::as_str);
    match [zone[0].as_str(), zone[1].as_str()] {
        ["in-addr", "arpa"] => digits.collect::<Vec<_>>().join(".").parse().ok(),
        ["ip6", "arpa"] => {
            let nibbles: Vec<&str> = digits.collect();
            let groups: Vec<String> = nibbles.chunks(4).map(<[&str]>::concat).collect();
            groups.join(":").parse().ok().filter(|_| nibbles.len() == 32)
        }
        _ => None,
    }
}

/// Names of a cluster IP, or of the endpoints of headless services with an address. Addresses outside of the cluster's ranges
/// are known elsewhere.
fn pointers(state: &NetworkState, address: IpAddr, selection: &mut Selection) -> Found {
    let settings = &state.settings;
    let mut ranges = settings.service_cidrs.iter().chain(&settings.pod_cidrs);
    let is_ours = ranges.any(|range| range.parse().is_ok_and(|range: ipnet::IpNet| range.contains(&address)));
    if !is_ours {
        return Found::Elsewhere;
    }
    let text = address.to_string();
    let room = selection.room;
    let names_of = |service: &NetworkService, needs_hostname: bool| {
        let own_name = full_name(state, service);
        if !service.headless {
            return vec![own_name];
        }
        let own = ready_endpoints(service, 0).filter(|endpoint| endpoint.address == text);
        let named = own.filter(|endpoint| !needs_hostname || !endpoint.hostname.is_empty());
        let names = named.map(|endpoint| format!("{}.{own_name}", host_of(endpoint)));
        names.take(room).collect()
    };
    // Programs compare the result with a pod's own name, so a name that spells the address is only the last resort.
    for needs_hostname in [true, false] {
        let names = state
            .services_at(address)
            .flat_map(|service| names_of(service, needs_hostname));
        let records = selection.take(names.map(Record::Pointer));
        if !records.is_empty() {
            return Found::Records(records);
        }
    }
    Found::Nothing
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{NetworkServicePort, NetworkSettings};

    use super::*;

    fn port(name: &str, protocol: &str, port: u32) -> NetworkServicePort {
        NetworkServicePort {
            name: name.into(),
            protocol: protocol.into(),
            port,
            node_port: 0,
        }
    }

    fn endpoint(address: &str, hostname: &str, ready: bool) -> NetworkEndpoint {
        NetworkEndpoint {
            address: address.into(),
            hostname: hostname.into(),
            ports: vec![8080, 0],
            ready,
            ..NetworkEndpoint::default()
        }
    }

    #[test]
    fn only_records_that_have_room_are_built() {
        let mut state = state();
        for name in ["a", "b", "c", "d"] {
            let endpoints = ["10.128.0.50", "10.128.0.51", "10.128.0.52", "10.128.0.53", "fd00:1::5"];
            let service = NetworkService {
                namespace: "shop".into(),
                name: name.into(),
                headless: true,
                ports: vec![port("http", "TCP", 80)],
                endpoints: endpoints.map(|address| endpoint(address, "", true)).into(),
                ..NetworkService::default()
            };
            state.set_service(("shop".into(), name.into()), Some(service));
        }
        let with_room = |name: &str, wanted, start| {
            let labels: Vec<String> = name.split('.').map(str::to_owned).collect();
            let mut selection = Selection { wanted, room: 3, start };
            match look_up(&state, &labels, &mut selection) {
                Found::Records(records) => (records, selection.room),
                other => panic!("{name}: {other:?}"),
            }
        };
        let name = "a.shop.svc.cluster.local";
        for (name, wanted, count) in [
            (name, Wanted::Addresses, 3),
            (name, Wanted::Family { is_ipv6: false }, 3),
            (name, Wanted::Family { is_ipv6: true }, 1),
            (name, Wanted::Ports, 3),
            ("_http._tcp.a.shop.svc.cluster.local", Wanted::Ports, 3),
            ("50.0.128.10.in-addr.arpa", Wanted::Addresses, 3),
        ] {
            let (records, room) = with_room(name, wanted, 0);
            assert_eq!((records.len(), room), (count, 3 - count), "{name} {wanted:?}");
        }
        let (records, _) = with_room(name, Wanted::Addresses, 8);
        assert_eq!(records[0], Record::Address([10, 128, 0, 53].into()));
    }

    #[test]
    fn the_reverse_name_of_a_pod_is_that_with_its_host_name() {
        let mut state = state();
        let service = NetworkService {
            namespace: "shop".into(),
            name: "all".into(),
            headless: true,
            endpoints: vec![endpoint("10.128.0.5", "", true)],
            ..NetworkService::default()
        };
        state.set_service(("shop".into(), "all".into()), Some(service));
        assert_eq!(
            found(&state, "5.0.128.10.in-addr.arpa"),
            "db-0.db.shop.svc.cluster.local"
        );
    }

    #[test]
    fn an_address_loses_its_name_with_its_service() {
        let mut state = state();
        for name in ["web", "db"] {
            state.set_service(("shop".into(), name.into()), None);
        }
        assert_eq!(found(&state, "20.0.96.10.in-addr.arpa"), "!");
        assert!(state.named_addresses.is_empty());
    }

    #[test]
    fn the_targets_of_srv_records_have_addresses() {
        let state = state();
        let check = |name: &str, expected: &[&str]| {
            let labels: Vec<String> = name.split('.').map(str::to_owned).collect();
            let Found::Records(records) = look_up(&state, &labels, &mut Selection::all(Wanted::Ports)) else {
                panic!("{name} has no records");
            };
            let found = target_addresses(&state, &labels, &records);
            let lines: Vec<String> = found
                .iter()
                .map(|(target, address)| format!("{target} {address}"))
                .collect();
            assert_eq!(lines, expected, "{name}");
        };
        let web = [
            "web.shop.svc.cluster.local 10.96.0.20",
            "web.shop.svc.cluster.local fd00:2::20",
        ];
        check("_http._tcp.web.shop.svc.cluster.local", &web);
        let db = [
            "10-128-0-6.db.shop.svc.cluster.local 10.128.0.6",
            "db-0.db.shop.svc.cluster.local 10.128.0.5",
        ];
        check("db.shop.svc.cluster.local", &db);
        check("db-0.db.shop.svc.cluster.local", &db[1..]);
    }

    fn state() -> NetworkState {
        let service = |name: &str| NetworkService {
            namespace: "shop".into(),
            name: name.into(),
            ports: vec![port("http", "TCP", 80), port("", "UDP", 53)],
            ..NetworkService::default()
        };
        let services = [
            NetworkService {
                cluster_ips: vec!["10.96.0.20".into(), "fd00:2::20".into()],
                endpoints: vec![endpoint("10.128.0.9", "", true)],
                ..service("web")
            },
            NetworkService {
                headless: true,
                endpoints: vec![
                    endpoint("10.128.0.5", "db-0", true),
                    endpoint("10.128.0.6", "", true),
                    endpoint("10.128.0.7", "db-2", false),
                ],
                ..service("db")
            },
            NetworkService {
                headless: true,
                ..service("empty")
            },
            NetworkService {
                external_name: "Example.org.".into(),
                ..service("out")
            },
        ];
        let mut state = NetworkState {
            revision: 1,
            settings: NetworkSettings {
                cluster_domain: "cluster.local".into(),
                service_cidrs: vec!["10.96.0.0/12".into()],
                pod_cidrs: vec!["10.128.0.0/10".into()],
                ..NetworkSettings::default()
            },
            ..NetworkState::default()
        };
        for service in services {
            state.set_service(("shop".into(), service.name.clone()), Some(service));
        }
        state
    }

    /// The result in short: records with commas, `-` for a name without any, `!` for no such name, `>` before an alias.
    fn found(state: &NetworkState, name: &str) -> String {
        found_for(state, name, Wanted::Addresses)
    }

    fn found_for(state: &NetworkState, name: &str, wanted: Wanted) -> String {
        let labels: Vec<String> = name.split('.').map(str::to_owned).collect();
        match look_up(state, &labels, &mut Selection::all(wanted)) {
            Found::Elsewhere => "elsewhere".into(),
            Found::Unknown => "unknown".into(),
            Found::Nothing => "!".into(),
            Found::Alias(name) => format!(">{name}"),
            Found::Records(records) if records.is_empty() => "-".into(),
            Found::Records(records) => {
                let texts = records.iter().map(|record| match record {
                    Record::Address(address) => address.to_string(),
                    Record::Service { port, target } => format!("{port} {target}"),
                    Record::Pointer(name) => name.clone(),
                    Record::Text(text) => (*text).to_owned(),
                    Record::Authority => "SOA".to_owned(),
                    Record::NameServer => "NS".to_owned(),
                    Record::Foreign { .. } => panic!("{name} is in the cluster"),
                });
                texts.collect::<Vec<_>>().join(",")
            }
        }
    }

    #[test]
    fn names_of_the_specification() {
        let state = state();
        for (name, expected) in [
            ("dns-version.cluster.local", "1.1.0"),
            ("web.shop.svc.cluster.local", "10.96.0.20,fd00:2::20"),
            ("_http._tcp.web.shop.svc.cluster.local", "80 web.shop.svc.cluster.local"),
            ("_tcp.web.shop.svc.cluster.local", "-"),
            ("_udp.web.shop.svc.cluster.local", "!"),
            ("_http._udp.web.shop.svc.cluster.local", "!"),
            ("10-128-0-9.web.shop.svc.cluster.local", "10.128.0.9"),
            ("10-128-0-8.web.shop.svc.cluster.local", "!"),
            ("db.shop.svc.cluster.local", "10.128.0.5,10.128.0.6"),
            ("db-0.db.shop.svc.cluster.local", "10.128.0.5"),
            ("10-128-0-6.db.shop.svc.cluster.local", "10.128.0.6"),
            ("db-2.db.shop.svc.cluster.local", "!"),
            (
                "_http._tcp.db.shop.svc.cluster.local",
                "8080 db-0.db.shop.svc.cluster.local,8080 10-128-0-6.db.shop.svc.cluster.local",
            ),
            ("empty.shop.svc.cluster.local", "!"),
            ("out.shop.svc.cluster.local", ">example.org"),
            ("none.shop.svc.cluster.local", "!"),
            ("shop.svc.cluster.local", "-"),
            ("none.svc.cluster.local", "!"),
            ("cluster.local", "SOA,NS"),
            ("a.b.c.d.shop.svc.cluster.local", "!"),
            ("10-1-2-3.shop.pod.cluster.local", "10.1.2.3"),
            ("fd00--7.shop.pod.cluster.local", "fd00::7"),
            ("example.org", "elsewhere"),
            ("web.shop.svc.cluster.local.example.org", "elsewhere"),
            ("local", "elsewhere"),
            ("20.0.96.10.in-addr.arpa", "web.shop.svc.cluster.local"),
            ("5.0.128.10.in-addr.arpa", "db-0.db.shop.svc.cluster.local"),
            ("6.0.128.10.in-addr.arpa", "10-128-0-6.db.shop.svc.cluster.local"),
            ("7.0.128.10.in-addr.arpa", "!"),
            ("1.2.0.192.in-addr.arpa", "elsewhere"),
        ] {
            assert_eq!(found(&state, name), expected, "{name}");
        }
    }

    /// Members of a `StatefulSet` find each other in this way.
    #[test]
    fn names_of_services_and_endpoints_have_all_their_ports() {
        let state = state();
        for (name, expected) in [
            ("web", "80 web,53 web"),
            ("10-128-0-9.web", "8080 10-128-0-9.web"),
            ("db", "8080 db-0.db,8080 10-128-0-6.db"),
            ("db-0.db", "8080 db-0.db"),
            ("db-2.db", "!"),
            ("empty", "!"),
            ("out", ">example.org"),
        ] {
            let suffix = ".shop.svc.cluster.local";
            let found = found_for(&state, &format!("{name}{suffix}"), Wanted::Ports);
            assert_eq!(found.replace(suffix, ""), expected, "{name}");
        }
    }

    #[test]
    fn an_address_in_several_slices_has_one_record() {
        let mut state = state();
        let service = state.services.get_mut(&("shop".into(), "db".into())).unwrap();
        service.ports = vec![port("http", "TCP", 80), port("metrics", "TCP", 90)];
        let with_ports = |ports: [u32; 2]| NetworkEndpoint {
            ports: ports.into(),
            ..endpoint("10.128.0.5", "db-0", true)
        };
        service.endpoints = vec![with_ports([8080, 0]), with_ports([0, 9090]), with_ports([8080, 9091])];
        for (name, expected) in [
            ("db.shop.svc.cluster.local", "10.128.0.5"),
            ("db-0.db.shop.svc.cluster.local", "10.128.0.5"),
            (
                "_http._tcp.db.shop.svc.cluster.local",
                "8080 db-0.db.shop.svc.cluster.local",
            ),
            (
                "_metrics._tcp.db.shop.svc.cluster.local",
                "9090 db-0.db.shop.svc.cluster.local,9091 db-0.db.shop.svc.cluster.local",
            ),
            ("5.0.128.10.in-addr.arpa", "db-0.db.shop.svc.cluster.local"),
        ] {
            assert_eq!(found(&state, name), expected, "{name}");
        }
    }

    #[test]
    fn the_name_of_an_address_ends_with_a_digit() {
        let endpoint = NetworkEndpoint {
            address: "fd00:1::".into(),
            ..NetworkEndpoint::default()
        };
        assert_eq!(host_of(&endpoint), "fd00-1--0");
    }

    #[test]
    fn before_the_state_has_arrived_nothing_is_denied() {
        assert_eq!(found(&NetworkState::default(), "web.shop.svc.cluster.local"), "unknown");
    }
}
