//! DNS configuration of a pod: the host's, and what the pod adds.

use std::net::IpAddr;
use trireme_proto::api::core::v1::PodSpec;
use trireme_runtime::DnsConfig;

/// The host's resolver configuration.
pub const HOST_FILE: &str = "/etc/resolv.conf";
/// Name servers used by systemd-resolved, which itself listens on a loopback address.
pub const UPSTREAM_FILE: &str = "/run/systemd/resolve/resolv.conf";
/// Maximum number of name servers, as in Kubernetes.
const SERVERS_MAX: usize = 3;
/// Maximum number of search domains, as in Kubernetes.
const SEARCHES_MAX: usize = 32;
/// DNS policy without the host's configuration.
const NONE: &str = "None";

/// The cluster's name resolution for the pods of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterDns {
    /// Addresses that answer for the cluster's names.
    pub servers: Vec<String>,
    /// DNS domain of the cluster.
    pub domain: String,
    /// Namespace whose services have short names.
    pub namespace: String,
}

/// Name servers in the text of a `resolv.conf`. An address that holds for one link names its interface, as in `fe80::1%eth0`.
pub fn name_servers(text: &str) -> Vec<String> {
    parse(text).servers
}

/// Returns the DNS configuration in the object.
pub(crate) fn wanted(spec: &PodSpec) -> DnsConfig {
    let config = spec.dns_config.clone().unwrap_or_default();
    let options = config.options.into_iter();
    DnsConfig {
        extends_host: spec.dns_policy != NONE,
        prefers_cluster: match spec.dns_policy.as_str() {
            "ClusterFirst" | "" => !spec.host_network,
            policy => policy == "ClusterFirstWithHostNet",
        },
        servers: config.nameservers,
        searches: config.searches,
        options: options
            .map(|option| match option.value.as_deref().unwrap_or_default() {
                "" => option.name,
                value => format!("{}:{value}", option.name),
            })
            .collect(),
    }
}

/// Content of a sandbox's `resolv.conf`, given the texts of [`HOST_FILE`] and [`UPSTREAM_FILE`], and the cluster's name
/// resolution if this node has it.
pub fn resolve(
    wanted: DnsConfig,
    host_network: bool,
    (host, upstream): (&str, &str),
    cluster: Option<&ClusterDns>,
) -> DnsConfig {
    if !wanted.extends_host {
        return wanted;
    }
    let mut dns = parse(host);
    if let Some(cluster) = cluster.filter(|_| wanted.prefers_cluster) {
        let ClusterDns {
            servers,
            domain,
            namespace,
        } = cluster;
        let mut searches = vec![
            format!("{namespace}.svc.{domain}"),
            format!("svc.{domain}"),
            domain.clone(),
        ];
        // A search of the root would ask for every short name there (k3s#6132).
        dns.searches.retain(|search| search != ".");
        add_new(&mut searches, dns.searches);
        dns = DnsConfig {
            servers: servers.clone(),
            searches,
            options: vec!["ndots:5".to_owned()],
            ..DnsConfig::default()
        };
        return merge(dns, wanted);
    }
    // A pod with a network of its own cannot reach the host's loopback addresses.
    if !host_network && dns.servers.iter().all(|server| is_loopback(server)) {
        let upstream = parse(upstream);
        if upstream.servers.iter().any(|server| !is_loopback(server)) {
            dns = upstream;
        }
    }
    merge(dns, wanted)
}

/// Adds what the object says; of an option that both name, the object's value counts.
fn merge(mut dns: DnsConfig, wanted: DnsConfig) -> DnsConfig {
    add_new(&mut dns.servers, wanted.servers);
    add_new(&mut dns.searches, wanted.searches);
    let name = |option: &str| option.split(':').next().unwrap_or_default().to_owned();
    dns.options
        .retain(|option| wanted.options.iter().all(|other| name(other) != name(option)));
    dns.options.extend(wanted.options);
    // The C library reads no more.
    dns.servers.truncate(SERVERS_MAX);
    dns.searches.truncate(SEARCHES_MAX);
    dns
}

fn add_new(list: &mut Vec<String>, more: Vec<String>) {
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

fn is_loopback(server: &str) -> bool {
    server.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Parses a `resolv.conf`. The last `search` line counts.
fn parse(text: &str) -> DnsConfig {
    let mut dns = DnsConfig::default();
    for line in text.lines() {
        let mut words = line.split_whitespace().map(str::to_owned);
        match words.next().as_deref() {
            Some("nameserver") => dns.servers.extend(words.next()),
            Some("search") => dns.searches = words.collect(),
            Some("options") => dns.options.extend(words),
            _ => {}
        }
    }
    dns
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::{PodDnsConfig, PodDnsConfigOption};

    const PLAIN: &str = "# a comment\nsearch example.org\nnameserver 192.0.2.53\noptions ndots:1 edns0\n";
    const STUB: &str = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n";
    const BEHIND_STUB: &str = "nameserver 192.0.2.7\nnameserver 192.0.2.8\nsearch example.org\n";

    fn spec(policy: &str, servers: &[&str], ndots: Option<&str>) -> PodSpec {
        let options = ndots.map(|ndots| PodDnsConfigOption {
            name: "ndots".to_owned(),
            value: Some(ndots.to_owned()),
        });
        PodSpec {
            dns_policy: policy.to_owned(),
            dns_config: Some(PodDnsConfig {
                nameservers: servers.iter().map(|server| (*server).to_owned()).collect(),
                options: options.into_iter().collect(),
                ..PodDnsConfig::default()
            }),
            ..PodSpec::default()
        }
    }

    fn check(spec: &PodSpec, host_network: bool, host: &str, servers: &[&str], options: &[&str]) {
        let dns = resolve(wanted(spec), host_network, (host, BEHIND_STUB), None);
        assert_eq!((dns.servers, dns.options), (to_owned(servers), to_owned(options)));
    }

    fn to_owned(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn an_object_adds_to_what_the_host_has() {
        let plain = ["192.0.2.53"];
        check(&PodSpec::default(), false, PLAIN, &plain, &["ndots:1", "edns0"]);
        check(
            &spec("Default", &[], Some("2")),
            false,
            PLAIN,
            &plain,
            &["edns0", "ndots:2"],
        );
        let both = ["192.0.2.53", "192.0.2.1"];
        let more = spec("ClusterFirst", &["192.0.2.1", "192.0.2.53"], None);
        check(&more, false, PLAIN, &both, &["ndots:1", "edns0"]);
        check(
            &spec("None", &["192.0.2.1"], Some("2")),
            false,
            PLAIN,
            &["192.0.2.1"],
            &["ndots:2"],
        );
    }

    #[test]
    fn the_clusters_names_come_first() {
        let cluster = ClusterDns {
            servers: vec!["10.96.0.10".into()],
            domain: "cluster.local".into(),
            namespace: "shop".into(),
        };
        let dns = |spec: &PodSpec| resolve(wanted(spec), spec.host_network, (STUB, BEHIND_STUB), Some(&cluster));
        let usual = dns(&spec("ClusterFirst", &["192.0.2.1"], Some("2")));
        assert_eq!(usual.servers, ["10.96.0.10", "192.0.2.1"]);
        assert_eq!(
            usual.searches,
            ["shop.svc.cluster.local", "svc.cluster.local", "cluster.local"]
        );
        assert_eq!(usual.options, ["ndots:2"]);
        let on_host = |policy: &str| PodSpec {
            host_network: true,
            ..spec(policy, &[], None)
        };
        for (spec, expected) in [
            (spec("Default", &[], None), "192.0.2.7"),
            (on_host("ClusterFirst"), "127.0.0.53"),
            (on_host("ClusterFirstWithHostNet"), "10.96.0.10"),
        ] {
            assert_eq!(dns(&spec).servers[0], expected, "{}", spec.dns_policy);
        }
    }

    #[test]
    fn a_resolver_on_the_hosts_loopback_address_is_passed_over() {
        let behind = ["192.0.2.7", "192.0.2.8"];
        check(&PodSpec::default(), false, STUB, &behind, &[]);
        check(&PodSpec::default(), true, STUB, &["127.0.0.53"], &["edns0", "trust-ad"]);
    }
}
