//! Metrics of nodes.

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::core::v1::Node;

use super::family::{Family, Samples, family};

/// Beginning of the labels that give a node a role.
const ROLE_PREFIX: &str = "node-role.kubernetes.io/";

pub(super) const NODES: &[Family<Node>] = &[
    family("kube_node_info", "Versions and addresses.", info),
    family("kube_node_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family("kube_node_role", "Roles.", |object, out| {
        let names = metadata_of(object).labels.keys();
        for role in names.filter_map(|name| name.strip_prefix(ROLE_PREFIX)) {
            out.add(&[("role", role)], 1);
        }
    }),
    family("kube_node_spec_taint", "Taints.", |object, out| {
        for taint in object.spec.iter().flat_map(|spec| &spec.taints) {
            let facts = [
                ("key", taint.key.as_str()),
                ("value", taint.value.as_str()),
                ("effect", taint.effect.as_str()),
            ];
            out.add(&facts, 1);
        }
    }),
    family(
        "kube_node_spec_unschedulable",
        "1 if the node is cordoned.",
        |object, out| {
            out.add(&[], object.spec.as_ref().is_some_and(|spec| spec.unschedulable));
        },
    ),
    family(
        "kube_node_status_capacity",
        "Resources of the machine.",
        |object, out| {
            if let Some(status) = &object.status {
                out.resources(&[], &status.capacity);
            }
        },
    ),
    family("kube_node_status_allocatable", "Resources for pods.", |object, out| {
        if let Some(status) = &object.status {
            out.resources(&[], &status.allocatable);
        }
    }),
    family(
        "kube_node_status_condition",
        "Status of each condition.",
        |object, out| {
            for condition in object.status.iter().flat_map(|status| &status.conditions) {
                out.condition(&[("condition", condition.r#type.as_str())], "status", &condition.status);
            }
        },
    ),
];

fn info(node: &Node, out: &mut Samples) {
    let mut facts = Vec::new();
    if let Some(system) = node.status.as_ref().and_then(|status| status.node_info.as_ref()) {
        facts.extend([
            ("kernel_version", system.kernel_version.as_str()),
            ("os_image", system.os_image.as_str()),
            ("container_runtime_version", system.container_runtime_version.as_str()),
            ("kubelet_version", system.kubelet_version.as_str()),
            ("system_uuid", system.system_uuid.as_str()),
        ]);
    }
    if let Some(spec) = &node.spec {
        facts.extend([
            ("provider_id", spec.provider_id.as_str()),
            ("pod_cidr", spec.pod_cidr.as_str()),
        ]);
    }
    let mut addresses = node.status.iter().flat_map(|status| &status.addresses);
    if let Some(internal) = addresses.find(|address| address.r#type == "InternalIP") {
        facts.push(("internal_ip", internal.address.as_str()));
    }
    out.add(&facts, 1);
}
