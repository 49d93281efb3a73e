//! Content of a pod's hosts file: its own name and address, and the aliases in the object.

use super::spec::hostname;
use std::net::IpAddr;
use trireme_node_base::pod_spec::spec_of;
use trireme_proto::api::core::v1::Pod;

/// Name of the file in the pod's directory.
pub const FILE_NAME: &str = "etc-hosts";
/// Path in the container.
pub const CONTAINER_PATH: &str = "/etc/hosts";
/// Domain of a cluster that has not told its own.
const DOMAIN_DEFAULT: &str = "cluster.local";
/// Longest host name that the kernel accepts, in bytes.
const KERNEL_NAME_MAX_BYTES: usize = 64;
/// First lines of the file. Programs recognize a managed file by them.
const MANAGED: &str = "# Kubernetes-managed hosts file.";
const OF_HOST: &str = "# Kubernetes-managed hosts file (host network).";
const LOCAL_ENTRIES: &str = "127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// Returns the content. For a pod on the host's network, it is the host's file (`of_host`) and the aliases.
pub fn content(pod: &Pod, addresses: &[IpAddr], domain: &str, of_host: &str) -> String {
    let spec = spec_of(pod);
    let mut text = if spec.host_network {
        let end = if of_host.ends_with('\n') { "" } else { "\n" };
        format!("{OF_HOST}\n{of_host}{end}")
    } else {
        format!("{MANAGED}\n{LOCAL_ENTRIES}{}", own_entries(pod, addresses, domain))
    };
    if !spec.host_aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for alias in &spec.host_aliases {
        text.push_str(&format!("{}\t{}\n", alias.ip, alias.hostnames.join("\t")));
    }
    text
}

/// Returns the pod's short name, and its name in the cluster's `domain` if it has a subdomain.
fn names(pod: &Pod, domain: &str) -> (String, Option<String>) {
    let (spec, meta) = (spec_of(pod), pod.metadata.clone().unwrap_or_default());
    let name = hostname(spec, &meta.name);
    let domain = if domain.is_empty() { DOMAIN_DEFAULT } else { domain };
    let full =
        (!spec.subdomain.is_empty()).then(|| format!("{name}.{}.{}.svc.{domain}", spec.subdomain, meta.namespace));
    (name, full)
}

/// Returns the host name of a pod that wants its full name as such, and has one.
pub fn full_hostname(pod: &Pod, domain: &str) -> Result<Option<String>, String> {
    let is_wanted = spec_of(pod).set_hostname_as_fqdn == Some(true);
    match names(pod, domain).1.filter(|_| is_wanted) {
        Some(name) if name.len() > KERNEL_NAME_MAX_BYTES => Err(format!(
            "FQDN {name} is too long ({KERNEL_NAME_MAX_BYTES} characters is the max, {} characters requested)",
            name.len()
        )),
        name => Ok(name),
    }
}

/// Returns the lines with the pod's own names.
fn own_entries(pod: &Pod, addresses: &[IpAddr], domain: &str) -> String {
    let names = match names(pod, domain) {
        (name, Some(full)) => format!("{full}\t{name}"),
        (name, None) => name,
    };
    addresses
        .iter()
        .map(|address| format!("{address}\t{names}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::{HostAlias, PodSpec};
    use trireme_proto::api::meta::v1::ObjectMeta;

    fn check(change: impl FnOnce(&mut PodSpec), expected: &str) {
        let mut pod = Pod {
            metadata: Some(ObjectMeta {
                name: "web-0".to_owned(),
                namespace: "shop".to_owned(),
                ..ObjectMeta::default()
            }),
            ..Pod::default()
        };
        change(pod.spec.get_or_insert_default());
        let text = content(&pod, &["10.1.2.3".parse().unwrap()], "", "127.0.0.1\thost");
        let (_, text) = text.split_once('\n').unwrap();
        assert_eq!(text, expected);
    }

    #[test]
    fn a_pod_knows_itself_and_its_aliases() {
        check(|_| {}, &format!("{LOCAL_ENTRIES}10.1.2.3\tweb-0\n"));
        check(
            |spec| {
                spec.hostname = "one".to_owned();
                spec.subdomain = "web".to_owned();
                spec.host_aliases.push(HostAlias {
                    ip: "10.9.9.9".to_owned(),
                    hostnames: vec!["db".to_owned(), "db.old".to_owned()],
                });
            },
            &format!(
                "{LOCAL_ENTRIES}10.1.2.3\tone.web.shop.svc.cluster.local\tone\n\n\
                 # Entries added by HostAliases.\n10.9.9.9\tdb\tdb.old\n"
            ),
        );
        check(|spec| spec.host_network = true, "127.0.0.1\thost\n");
    }

    #[test]
    fn the_full_name_is_in_the_clusters_domain() {
        let mut pod = Pod::default();
        pod.metadata.get_or_insert_default().namespace = "shop".to_owned();
        let spec = pod.spec.get_or_insert_default();
        (spec.hostname, spec.subdomain) = ("one".to_owned(), "web".to_owned());
        assert_eq!(full_hostname(&pod, "example"), Ok(None));
        pod.spec.get_or_insert_default().set_hostname_as_fqdn = Some(true);
        assert_eq!(
            full_hostname(&pod, "example").unwrap().unwrap(),
            "one.web.shop.svc.example"
        );
        assert!(full_hostname(&pod, &"x".repeat(KERNEL_NAME_MAX_BYTES)).is_err());
        let text = content(&pod, &["10.1.2.3".parse().unwrap()], "example", "");
        assert!(text.ends_with("\tone.web.shop.svc.example\tone\n"), "{text}");
    }
}
