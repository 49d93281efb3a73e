//! Rules for the Node objects that agents register, and for ownership of node names.
//!
//! In Kubernetes, the NodeRestriction plugin filters what a kubelet writes. Agents have no write access here: they send
//! a report, from which [`registered`] and [`refresh`] copy only the fields listed below.

mod drivers;
mod ranges;
mod resources;

use std::collections::{BTreeMap, BTreeSet};

pub use drivers::{DRIVER_NODE_IDS, csi_node, describe_drivers};
pub use ranges::{foreign_range, withhold_taken_ranges};
use trireme_apimachinery::{
    field_error::FieldErrors,
    limits::{ADDRESSES_PER_NODE, HOST_PORTS_PER_NODE, TAINTS_AT_REGISTRATION},
};
use trireme_kinds::{kind::metadata_of, node::INSTALLATION, validation::names};
use trireme_proto::api::{
    core::v1::{Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus, NodeSystemInfo, Taint},
    meta::v1::ObjectMeta,
};

/// Annotation with the device and inode of the agent's data directory, as the agent reports them.
pub const DATA_DIRECTORY: &str = "trireme.io/data-directory";

/// Annotation with the directory in which the agent keeps volumes of the class `local-path`, as the agent reports it.
pub const VOLUME_DIRECTORY: &str = "trireme.io/volume-directory";

/// Maximum length in bytes of the reported directory. Linux allows 4096 for a path, and the names of volumes follow.
const DIRECTORY_BYTES: usize = 3_840;

/// Annotation with the TCP ports on which programs of the machine listen, as the agent reports them: numbers with commas.
pub const HOST_PORTS: &str = "trireme.io/host-ports";
/// The same for UDP.
pub const HOST_UDP_PORTS: &str = "trireme.io/host-udp-ports";

/// Annotation with `true` if the node answers DNS queries in place of others, as the agent reports it.
pub const ANSWERS_DNS: &str = "trireme.io/answers-dns";

/// Annotation with the addresses of the type `InternalIP`, as the agent reports them, with commas.
const INTERNAL_ADDRESSES: &str = "trireme.io/internal-addresses";

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// Labels with facts about the machine. An agent may change them whenever it registers.
const MACHINE_LABELS: [&str; 4] = [
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
];
/// Other labels of Kubernetes' own domains that an agent may set when its Node is created, as kubelets may.
const REGISTRATION_LABELS: [&str; 6] = [
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
];
/// Domains in which kubelets may set any label.
const KUBELET_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// Domains whose labels belong to administrators, apart from those listed above.
const KUBERNETES_DOMAINS: [&str; 2] = ["kubernetes.io", "k8s.io"];

/// Makes the Node object of an agent that registers for the first time.
///
/// Labels that only administrators may set are reported in `errors`. The rest of the object must still be validated.
pub fn registered(name: &str, reported: &Node, installation: Option<&str>, errors: &mut FieldErrors) -> Node {
    let mut labels = metadata_of(reported).labels.clone();
    errors.field("metadata", |errors| {
        errors.field("labels", |errors| {
            for key in labels.keys().filter(|key| is_reserved(key)) {
                errors.forbidden(format_args!(
                    "a node may not set the label {key:?} on itself; set it with `trireme label node {name}`"
                ));
            }
        });
    });
    labels.insert(HOSTNAME_LABEL.to_owned(), name.to_owned());
    let reported_spec = reported.spec.clone().unwrap_or_default();
    if reported_spec.taints.len() > TAINTS_AT_REGISTRATION {
        errors.field("spec.taints", |errors| {
            errors.forbidden(format_args!(
                "a node may register with at most {TAINTS_AT_REGISTRATION} taints"
            ));
        });
    }
    // The leader notes when it first sees a taint.
    let taints = reported_spec.taints.into_iter().map(|taint| Taint {
        time_added: None,
        ..taint
    });
    let mut pod_cidrs = reported_spec.pod_cidrs;
    if pod_cidrs.is_empty() && !reported_spec.pod_cidr.is_empty() {
        pod_cidrs.push(reported_spec.pod_cidr);
    }
    Node {
        metadata: Some(ObjectMeta {
            name: name.to_owned(),
            labels,
            annotations: annotations(reported, installation),
            ..ObjectMeta::default()
        }),
        spec: Some(NodeSpec {
            pod_cidr: pod_cidrs.first().cloned().unwrap_or_default(),
            pod_cidrs,
            taints: taints.collect(),
            ..NodeSpec::default()
        }),
        status: Some(status(&NodeStatus::default(), reported)),
    }
}

/// Brings a stored Node up to date with what its agent reports: facts of the machine and the status. Everything else
/// belongs to administrators and controllers.
pub fn refresh(stored: &mut Node, reported: &Node, installation: Option<&str>) {
    let mut status = status(stored.status.as_ref().unwrap_or(&NodeStatus::default()), reported);
    resources::keep_advertised(&mut status, stored);
    stored.status = Some(status);
    let meta = stored.metadata.get_or_insert_default();
    // Earlier versions stored whatever label an agent sent. An invalid one makes every later write of the object fail.
    meta.labels
        .retain(|key, value| names::qualified_name(key).is_empty() && names::label_value(value).is_empty());
    let reported_labels = &metadata_of(reported).labels;
    for key in MACHINE_LABELS {
        if let Some(value) = reported_labels.get(key)
            && names::label_value(value).is_empty()
        {
            meta.labels.insert(key.to_owned(), value.clone());
        }
    }
    // An older version can follow a newer one.
    meta.annotations.remove(ANSWERS_DNS);
    meta.annotations.remove(resources::DEVICE_RESOURCES);
    meta.annotations.extend(annotations(reported, installation));
}

/// True if an agent of this installation may act as the node. A Node that an older version registered names no
/// installation, and belongs to the holder of a certificate for its name.
#[must_use]
pub fn belongs_to(node: &Node, installation: Option<&str>) -> bool {
    annotation(node, INSTALLATION).is_none_or(|owner| installation == Some(owner))
}

/// True if an agent of this installation has registered the node, and so gets its pods (I6). A certificate alone is not enough
/// for a Node that an administrator made: the join token may have been revoked since.
#[must_use]
pub fn is_registered_by(node: &Node, installation: Option<&str>) -> bool {
    belongs_to(node, installation) && !may_join(node, None)
}

/// True if a change deletes a node, or takes it from the installation that owned it.
#[must_use]
pub fn changes_owner(old: &Node, new: Option<&Node>) -> bool {
    new.is_none_or(|new| !belongs_to(new, annotation(old, INSTALLATION)))
}

/// True if a new certificate for the name of this Node may be given to an agent of this installation. That takes the
/// installation that owns the name, or a Node that an administrator made and no agent has used yet.
#[must_use]
pub fn may_join(node: &Node, installation: Option<&str>) -> bool {
    match annotation(node, INSTALLATION) {
        Some(owner) => installation == Some(owner),
        None => info(node).is_none_or(|info| info.kubelet_version.is_empty()),
    }
}

/// True if the node is alive in another place than the one that reports: its data directory was copied.
///
/// A restarted agent has the same data directory, and a rebooted machine the same machine id. A directory that moved to
/// another machine is accepted once the node counts as unreachable.
#[must_use]
pub fn runs_elsewhere(stored: &Node, reported: &Node) -> bool {
    let conditions = stored.status.iter().flat_map(|status| &status.conditions);
    let is_silent = conditions
        .into_iter()
        .any(|condition| condition.r#type == "Ready" && condition.status == "Unknown");
    let (Some(old), Some(new)) = (info(stored), info(reported)) else {
        return false;
    };
    let other_machine = differ(&old.machine_id, &new.machine_id) || differ(&old.system_uuid, &new.system_uuid);
    let directory = |node| annotation(node, DATA_DIRECTORY).unwrap_or_default().to_owned();
    let other_directory = old.boot_id == new.boot_id && differ(&directory(stored), &directory(reported));
    !is_silent && (other_machine || other_directory)
}

/// Returns the TCP ports on which programs of the machine itself listen, as far as the agent has reported them.
#[must_use]
pub fn host_ports(node: &Node) -> BTreeSet<u16> {
    listed_ports(node, HOST_PORTS)
}

/// Returns the same for UDP.
#[must_use]
pub fn host_udp_ports(node: &Node) -> BTreeSet<u16> {
    listed_ports(node, HOST_UDP_PORTS)
}

fn listed_ports(node: &Node, key: &str) -> BTreeSet<u16> {
    let listed = annotation(node, key).unwrap_or_default().split(',');
    listed
        .take(HOST_PORTS_PER_NODE)
        .filter_map(|port| port.parse().ok())
        .collect()
}

/// Returns true if the node answers DNS queries in place of others. Those of older versions do not.
#[must_use]
pub fn answers_dns(node: &Node) -> bool {
    annotation(node, ANSWERS_DNS) == Some("true")
}

/// Returns the addresses at which other nodes reach the node. A cloud's controller can leave only external ones in the status; those
/// that the agent has reported count then.
#[must_use]
pub fn internal_addresses(node: &Node) -> Vec<String> {
    let listed: Vec<String> = listed_internal_addresses(node).map(str::to_owned).collect();
    if !listed.is_empty() {
        return listed;
    }
    let reported = annotation(node, INTERNAL_ADDRESSES).unwrap_or_default().split(',');
    plain_addresses(reported).map(str::to_owned).collect()
}

fn listed_internal_addresses(node: &Node) -> impl Iterator<Item = &str> {
    let all = node.status.iter().flat_map(|status| &status.addresses);
    let internal = all.filter(|address| address.r#type == "InternalIP");
    internal.map(|address| address.address.as_str())
}

fn plain_addresses<'a>(texts: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    let texts = texts.take(ADDRESSES_PER_NODE);
    texts.filter(|text| text.parse::<std::net::IpAddr>().is_ok())
}

/// True if both are known and not the same.
fn differ(one: &str, other: &str) -> bool {
    !one.is_empty() && !other.is_empty() && one != other
}

fn info(node: &Node) -> Option<&NodeSystemInfo> {
    node.status.as_ref()?.node_info.as_ref()
}

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    let annotations = &node.metadata.as_ref()?.annotations;
    annotations.get(key).map(String::as_str)
}

fn annotations(reported: &Node, installation: Option<&str>) -> BTreeMap<String, String> {
    let directory = annotation(reported, DATA_DIRECTORY).filter(|value| names::label_value(value).is_empty());
    let volumes = annotation(reported, VOLUME_DIRECTORY).filter(|path| is_plain_path(path));
    let [ports, udp_ports] = [HOST_PORTS, HOST_UDP_PORTS].map(|key| {
        let texts: Vec<String> = listed_ports(reported, key).iter().map(ToString::to_string).collect();
        annotation(reported, key).map(|_| texts.join(","))
    });
    let dns = answers_dns(reported).then_some("true");
    let devices = resources::reported_names(reported);
    let addresses: Vec<&str> = plain_addresses(listed_internal_addresses(reported)).collect();
    let addresses = (!addresses.is_empty()).then(|| addresses.join(","));
    [
        (INSTALLATION, installation),
        (DATA_DIRECTORY, directory),
        (HOST_PORTS, ports.as_deref()),
        (HOST_UDP_PORTS, udp_ports.as_deref()),
        (ANSWERS_DNS, dns),
        (INTERNAL_ADDRESSES, addresses.as_deref()),
        (resources::DEVICE_RESOURCES, devices.as_deref()),
        (VOLUME_DIRECTORY, volumes),
    ]
    .into_iter()
    .filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())))
    .collect()
}

/// True for an absolute path that a volume may name.
fn is_plain_path(path: &str) -> bool {
    path.starts_with('/')
        && path.len() <= DIRECTORY_BYTES
        && !path.contains(char::is_control)
        && path.split('/').all(|part| part != "..")
}

/// Conditions that only the agent knows. The leader derives the others from heartbeats.
const AGENT_CONDITIONS: [&str; 3] = ["MemoryPressure", "DiskPressure", "PIDPressure"];

/// Returns the stored conditions with the agent's own. One that has not changed keeps the time of its last transition.
fn conditions(stored: &[NodeCondition], reported: &[NodeCondition]) -> Vec<NodeCondition> {
    let of_agent = AGENT_CONDITIONS.iter().filter_map(|name| {
        let condition = reported.iter().find(|condition| condition.r#type == *name)?;
        let is_same = |before: &&NodeCondition| before.r#type == *name && before.status == condition.status;
        let before = stored.iter().find(is_same);
        Some(before.unwrap_or(condition).clone())
    });
    let of_leader = stored
        .iter()
        .filter(|condition| !AGENT_CONDITIONS.contains(&condition.r#type.as_str()));
    of_agent.chain(of_leader.cloned()).collect()
}

/// The reported status. Most conditions come from the leader, which hears the heartbeats; attached volumes come from the
/// controller that attaches them. External addresses come from administrators, since all load balancers move to them.
fn status(stored: &NodeStatus, reported: &Node) -> NodeStatus {
    let reported_conditions = reported.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let is_external = |address: &&NodeAddress| address.r#type == "ExternalIP";
    let own = reported.status.iter().flat_map(|status| &status.addresses);
    let own = own.filter(|address| !is_external(address)).take(ADDRESSES_PER_NODE);
    NodeStatus {
        addresses: own
            .chain(stored.addresses.iter().filter(is_external))
            .cloned()
            .collect(),
        conditions: conditions(&stored.conditions, reported_conditions),
        volumes_attached: stored.volumes_attached.clone(),
        phase: stored.phase.clone(),
        ..reported.status.clone().unwrap_or_default()
    }
}

/// True for labels that only administrators may set.
fn is_reserved(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else {
        return false;
    };
    let is_within = |domains: &[&str]| {
        let parent = |outer: &&str| {
            domain
                .strip_suffix(*outer)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        domains.iter().any(parent)
    };
    let is_listed = key == HOSTNAME_LABEL || MACHINE_LABELS.contains(&key) || REGISTRATION_LABELS.contains(&key);
    is_within(&KUBERNETES_DOMAINS) && !is_listed && !is_within(&KUBELET_DOMAINS)
}

#[cfg(test)]
mod tests;
