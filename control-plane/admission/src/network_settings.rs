//! Address ranges and names that hold for the whole cluster.
//!
//! They are fixed when the cluster is made and stored in a ConfigMap, so that every server and every restored backup
//! agrees about them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use trireme_proto::api::networking::v1::ServiceCidr;

/// Namespace of the ConfigMap with the settings.
pub const NAMESPACE: &str = "kube-system";
/// Name of the ConfigMap with the settings.
pub const NAME: &str = "cluster-network";
/// Name of the ConfigMap with the addresses for load balancers.
pub const POOL_NAME: &str = "load-balancer-addresses";
/// Key of those addresses.
pub const POOL_KEY: &str = "addresses";

/// Place of the DNS server's address in the service range. Kubernetes' installers use the tenth address by custom.
const DNS_OFFSET: usize = 10;
/// Shortest prefix of a node's pod range for IPv4.
const NODE_PREFIX_V4: u8 = 24;
/// Shortest prefix of a node's pod range for IPv6.
const NODE_PREFIX_V6: u8 = 64;

/// The settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkSettings {
    /// DNS domain of the cluster.
    pub cluster_domain: String,
    /// Ranges from which nodes get their pod ranges; one or two, of different address families.
    pub pod_cidrs: Vec<IpNet>,
    /// Ranges of cluster IPs; one or two, of different address families. The first one's family is the default.
    pub service_cidrs: Vec<IpNet>,
    /// Ranges of ServiceCIDR objects, which replace `service_cidrs` for new cluster IPs; empty if there is no such object.
    service_ranges: Vec<IpNet>,
    /// Ports that services of type `NodePort` and `LoadBalancer` get.
    pub node_ports: RangeInclusive<u16>,
    /// True if services may take traffic for `spec.externalIPs`. Off by default, because it lets every author of
    /// a service take over any address (CVE-2020-8554).
    pub external_ips: bool,
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {value:?} {problem}")]
pub struct SettingError {
    /// The setting's key in the ConfigMap.
    pub key: &'static str,
    /// The given value.
    pub value: String,
    /// Why it cannot be used, and what can.
    pub problem: &'static str,
}

impl Default for NetworkSettings {
    fn default() -> Self {
        let net = |text: &str| text.parse().expect("a constant range");
        Self {
            cluster_domain: "cluster.local".to_owned(),
            // 16,384 nodes with 254 pods each.
            pod_cidrs: vec![net("10.128.0.0/10")],
            service_cidrs: vec![net("10.96.0.0/12")],
            service_ranges: Vec::new(),
            node_ports: 30_000..=32_767,
            external_ips: false,
        }
    }
}

impl NetworkSettings {
    /// Sets the ranges from which services get their cluster IPs. Those of the settings come first.
    #[must_use]
    pub fn with_service_ranges(mut self, ranges: impl IntoIterator<Item = IpNet>) -> Self {
        let ranges: BTreeSet<IpNet> = ranges.into_iter().collect();
        let (own, others): (Vec<IpNet>, Vec<IpNet>) =
            ranges.into_iter().partition(|range| self.service_cidrs.contains(range));
        let own = self.service_cidrs.iter().filter(|range| own.contains(range)).copied();
        self.service_ranges = own.chain(others).collect();
        self
    }

    /// Ranges from which services get their cluster IPs.
    #[must_use]
    pub fn service_ranges(&self) -> &[IpNet] {
        if self.service_ranges.is_empty() {
            &self.service_cidrs
        } else {
            &self.service_ranges
        }
    }

    /// Reads the data of the ConfigMap. A missing key has its default value.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn parse(data: &BTreeMap<String, String>) -> Result<Self, SettingError> {
        let mut settings = Self::default();
        if let Some(text) = data.get("clusterDomain") {
            if !trireme_kinds::validation::names::dns_subdomain(text).is_empty() {
                return Err(refused(
                    "clusterDomain",
                    text,
                    "is not a DNS domain such as cluster.local",
                ));
            }
            settings.cluster_domain.clone_from(text);
        }
        if let Some(text) = data.get("podCIDRs") {
            settings.pod_cidrs = ranges("podCIDRs", text)?;
            let has_room = |range: &IpNet| range.prefix_len() <= node_prefix(range);
            if !settings.pod_cidrs.iter().all(has_room) {
                let problem =
                    "has no room for one node: an IPv4 range needs a prefix of at most 24, an IPv6 range of at most 64";
                return Err(refused("podCIDRs", text, problem));
            }
        }
        if let Some(text) = data.get("serviceCIDRs") {
            settings.service_cidrs = ranges("serviceCIDRs", text)?;
            let has_room = |range: &IpNet| range.max_prefix_len() - range.prefix_len() >= 4;
            if !settings.service_cidrs.iter().all(has_room) {
                let problem = "is too small: a service range needs at least 16 addresses";
                return Err(refused("serviceCIDRs", text, problem));
            }
        }
        if let Some(text) = data.get("nodePortRange") {
            let problem = "is not a range of ports such as 30000-32767";
            let bounds = text.split_once('-').and_then(|(first, last)| {
                let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
                (0 < first && first <= last).then_some(first..=last)
            });
            settings.node_ports = bounds.ok_or_else(|| refused("nodePortRange", text, problem))?;
        }
        if let Some(text) = data.get("externalIPs") {
            settings.external_ips = text
                .parse()
                .map_err(|_| refused("externalIPs", text, "is neither true nor false"))?;
        }
        let overlaps = |pods: &IpNet| settings.service_cidrs.iter().any(|services| overlap(pods, services));
        if settings.pod_cidrs.iter().any(overlaps) {
            let text = join(&settings.service_cidrs);
            return Err(refused(
                "serviceCIDRs",
                &text,
                "overlaps the pods' range; choose another one",
            ));
        }
        Ok(settings)
    }

    /// The data of the ConfigMap that holds these settings.
    #[must_use]
    pub fn to_data(&self) -> BTreeMap<String, String> {
        let ports = format!("{}-{}", self.node_ports.start(), self.node_ports.end());
        [
            ("clusterDomain", self.cluster_domain.clone()),
            ("podCIDRs", join(&self.pod_cidrs)),
            ("serviceCIDRs", join(&self.service_cidrs)),
            ("nodePortRange", ports),
            ("externalIPs", self.external_ips.to_string()),
        ]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
    }

    /// Addresses at which every node answers DNS queries: one in each service range.
    #[must_use]
    pub fn dns_addresses(&self) -> Vec<IpAddr> {
        let tenth = |range: &IpNet| address_at(range, DNS_OFFSET as u128);
        self.service_cidrs.iter().filter_map(tenth).collect()
    }

    /// Names and addresses by which pods reach the API servers, for the servers' certificates.
    #[must_use]
    pub fn api_names(&self) -> Vec<String> {
        let full = format!("kubernetes.default.svc.{}", self.cluster_domain);
        let names = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", &full].map(str::to_owned);
        let addresses = self.api_addresses();
        names
            .into_iter()
            .chain(addresses.iter().map(ToString::to_string))
            .collect()
    }

    /// Cluster IPs of the `kubernetes` service in the default namespace: the first address of each range.
    #[must_use]
    pub fn api_addresses(&self) -> Vec<IpAddr> {
        self.service_cidrs
            .iter()
            .filter_map(|range| address_at(range, 1))
            .collect()
    }
}

/// The ranges of a ServiceCIDR object.
pub fn ranges_of(object: &ServiceCidr) -> impl Iterator<Item = IpNet> {
    let ranges = object.spec.iter().flat_map(|spec| &spec.cidrs);
    ranges.filter_map(|range| range.parse().ok())
}

/// Prefix length of a node's pod range within a range of the cluster.
#[must_use]
pub fn node_prefix(range: &IpNet) -> u8 {
    match range {
        IpNet::V4(_) => NODE_PREFIX_V4,
        IpNet::V6(_) => NODE_PREFIX_V6,
    }
}

/// The address at an offset from the start of a range; `None` beyond its end.
#[must_use]
pub fn address_at(range: &IpNet, offset: u128) -> Option<IpAddr> {
    let address = match range {
        IpNet::V4(range) => {
            let offset = u32::try_from(offset).ok()?;
            IpAddr::V4(u32::from(range.network()).checked_add(offset)?.into())
        }
        IpNet::V6(range) => IpAddr::V6(u128::from(range.network()).checked_add(offset)?.into()),
    };
    range.contains(&address).then_some(address)
}

/// True if two ranges have an address in common.
#[must_use]
pub fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

fn ranges(key: &'static str, text: &str) -> Result<Vec<IpNet>, SettingError> {
    let problem = "is not one address range such as 10.96.0.0/12, or one of IPv4 and one of IPv6 with a comma between";
    let parsed: Result<Vec<IpNet>, _> = text.split(',').map(|range| range.trim().parse()).collect();
    let ranges: Vec<IpNet> = parsed.map_err(|_| refused(key, text, problem))?;
    let is_usable = match ranges.as_slice() {
        [_] => true,
        [one, other] => one.addr().is_ipv4() != other.addr().is_ipv4(),
        _ => false,
    };
    if is_usable {
        Ok(ranges.iter().map(IpNet::trunc).collect())
    } else {
        Err(refused(key, text, problem))
    }
}

fn refused(key: &'static str, value: &str, problem: &'static str) -> SettingError {
    SettingError {
        key,
        value: value.to_owned(),
        problem,
    }
}

fn join(ranges: &[IpNet]) -> String {
    let texts: Vec<String> = ranges.iter().map(ToString::to_string).collect();
    texts.join(",")
}

/// Reads the pool of load balancers: ranges such as `192.168.1.240-192.168.1.250` and `192.168.2.0/28`, with commas or white space
/// between. The error is the first part that is no range.
pub fn parse_pool(text: &str) -> Result<Vec<RangeInclusive<IpAddr>>, &str> {
    let parts = text.split(',').flat_map(str::split_whitespace);
    parts.map(|part| parse_pool_range(part).ok_or(part)).collect()
}

fn parse_pool_range(text: &str) -> Option<RangeInclusive<IpAddr>> {
    if let Some((first, last)) = text.split_once('-') {
        let (first, last): (IpAddr, IpAddr) = (first.parse().ok()?, last.parse().ok()?);
        return (first <= last && first.is_ipv4() == last.is_ipv4()).then_some(first..=last);
    }
    if let Ok(range) = text.parse::<IpNet>() {
        return Some(range.network()..=range.broadcast());
    }
    let address: IpAddr = text.parse().ok()?;
    Some(address..=address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<NetworkSettings, String> {
        let data = pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        NetworkSettings::parse(&data.collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn settings_survive_their_config_map() {
        let settings = parse(&[
            ("clusterDomain", "example.org"),
            ("podCIDRs", "10.0.0.0/16, fd00:1::/48"),
            ("serviceCIDRs", "10.1.0.0/16,fd00:2::/112"),
            ("nodePortRange", "20000-20100"),
            ("externalIPs", "true"),
        ])
        .unwrap();
        assert_eq!(NetworkSettings::parse(&settings.to_data()), Ok(settings.clone()));
        let texts = |addresses: Vec<IpAddr>| addresses.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(texts(settings.api_addresses()), ["10.1.0.1", "fd00:2::1"]);
        assert_eq!(texts(settings.dns_addresses()), ["10.1.0.10", "fd00:2::a"]);
        assert_eq!(parse(&[]), Ok(NetworkSettings::default()));
    }

    #[test]
    fn further_ranges_come_after_those_of_the_settings() {
        let settings = parse(&[("serviceCIDRs", "fd00:2::/112,10.1.0.0/16")]).unwrap();
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        assert_eq!(settings.service_ranges(), settings.service_cidrs);
        let (one, other, new) = (net("10.1.0.0/16"), net("fd00:2::/112"), net("10.0.0.0/24"));
        let settings = settings.with_service_ranges([new, one, other, one]);
        assert_eq!(settings.service_ranges(), [other, one, new]);
        assert_eq!(settings.with_service_ranges([new]).service_ranges(), [new]);
    }

    #[test]
    fn pods_know_the_servers_by_the_names_of_their_service() {
        let settings = parse(&[("clusterDomain", "example.org"), ("serviceCIDRs", "10.1.0.0/16")]).unwrap();
        let names = settings.api_names();
        assert!(
            names.contains(&"kubernetes.default.svc.example.org".to_owned()),
            "{names:?}"
        );
        assert!(names.contains(&"10.1.0.1".to_owned()), "{names:?}");
    }

    #[test]
    fn unusable_settings_are_named() {
        for (key, value, complaint) in [
            ("clusterDomain", "a b", "is not a DNS domain"),
            ("podCIDRs", "10.0.0.0", "is not one address range"),
            ("podCIDRs", "10.0.0.0/16,10.1.0.0/16", "is not one address range"),
            ("podCIDRs", "10.0.0.0/25", "has no room"),
            ("serviceCIDRs", "10.1.0.0/30", "is too small"),
            ("serviceCIDRs", "10.128.0.0/16", "overlaps"),
            ("nodePortRange", "0-10", "is not a range of ports"),
            ("nodePortRange", "30", "is not a range of ports"),
            ("externalIPs", "yes", "is neither"),
        ] {
            let error = parse(&[(key, value)]).unwrap_err();
            assert!(
                error.starts_with(key) && error.contains(complaint),
                "{key} {value}: {error}"
            );
        }
    }
}
