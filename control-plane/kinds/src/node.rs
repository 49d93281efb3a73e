//! Nodes: the machines that run pods.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    core::v1::{Node, NodeStatus, Taint},
    meta::v1::Time,
};

use super::{
    bump_generation,
    columns::{AGE, NONE, UNKNOWN, age, column, wide},
    first_generation,
};
use crate::{
    human::joined_or,
    kind::{Kind, metadata_of},
    validation::{AsJson, names, one_of, quantities, report, resource_names::is_extended},
};

/// Annotation with the id of the agent installation that owns the node's name. The registry sets it from the agent's
/// certificate.
pub const INSTALLATION: &str = "trireme.io/installation";

/// Prefix of role labels.
const ROLE_LABEL_PREFIX: &str = "node-role.kubernetes.io/";
/// Older role label.
const ROLE_LABEL: &str = "kubernetes.io/role";

/// Makes the allocatable amount of an extended resource follow its capacity, if a write changes only the capacity. In
/// Kubernetes the kubelet does that, so nodes without an agent stay as they are written.
fn follow_capacity(node: &mut Node, old: &Node) {
    if !old
        .metadata
        .as_ref()
        .is_some_and(|meta| meta.annotations.contains_key(INSTALLATION))
    {
        return;
    }
    let (Some(status), Some(before)) = (node.status.as_mut(), old.status.as_ref()) else {
        return;
    };
    let names = status.capacity.keys().chain(before.capacity.keys());
    let names: BTreeSet<String> = names.filter(|name| is_extended(name)).cloned().collect();
    for name in names {
        let capacity = status.capacity.get(&name);
        if capacity == before.capacity.get(&name) || status.allocatable.get(&name) != before.allocatable.get(&name) {
            continue;
        }
        if let Some(amount) = capacity {
            status.allocatable.insert(name, amount.clone());
        } else {
            status.allocatable.remove(&name);
        }
    }
}

impl Kind for Node {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Node",
        plural: "nodes",
        singular: "node",
        short_names: &["no"],
        categories: &[],
        namespaced: false,
        subresources: &["status", "proxy"],
        columns: &[
            column("Status", "Readiness of the node, and its availability for new pods."),
            column("Roles", "The node's roles, from its labels."),
            AGE,
            column("Version", "The version of the node's agent."),
            wide("Internal-IP", "The node's address inside the cluster."),
            wide("External-IP", "The node's address for others."),
            wide("OS-Image", "The node's operating system."),
            wide("Kernel-Version", "The node's kernel."),
            wide("Container-Runtime", "Container runtime of the node."),
        ],
        selectable_fields: &["spec.unschedulable"],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        // The older field has the first network. Clients that know only this field may have changed it.
        if !spec.pod_cidr.is_empty() && spec.pod_cidrs.first() != Some(&spec.pod_cidr) {
            spec.pod_cidrs = vec![spec.pod_cidr.clone()];
        }
        spec.pod_cidr = spec.pod_cidrs.first().cloned().unwrap_or_default();
        let status = self.status.get_or_insert_default();
        quantities::round_up(&mut status.capacity);
        quantities::round_up(&mut status.allocatable);
        if status.allocatable.is_empty() {
            status.allocatable.clone_from(&status.capacity);
        }
        status
            .daemon_endpoints
            .get_or_insert_default()
            .kubelet_endpoint
            .get_or_insert_default();
        status.node_info.get_or_insert_default();
    }

    // A node's agent sends the status when it registers, so a new node keeps it.
    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
        bump_generation(&mut self.metadata, self.spec != old.spec);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
        follow_capacity(self, old);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            errors.field("taints", |errors| validate_taints(&spec.taints, errors));
            errors.field("podCIDRs", |errors| {
                for (index, network) in spec.pod_cidrs.iter().enumerate() {
                    errors.index(index, |errors| report(network, names::cidr(network), errors));
                }
                let of_second_family = spec.pod_cidrs.iter().filter(|network| network.contains(':')).count();
                if spec.pod_cidrs.len() > 1 && (spec.pod_cidrs.len(), of_second_family) != (2, 1) {
                    errors.invalid(
                        AsJson(&spec.pod_cidrs),
                        "may specify no more than one CIDR for each IP family",
                    );
                }
            });
        });
        let status = self.status.clone().unwrap_or_default();
        errors.field("status", |errors| validate_status(&status, errors));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (
            self.spec.clone().unwrap_or_default(),
            old.spec.clone().unwrap_or_default(),
        );
        if !old.pod_cidrs.is_empty() && new.pod_cidrs != old.pod_cidrs {
            errors.field("spec.podCIDRs", |errors| {
                errors.forbidden("node updates may not change podCIDR except from \"\" to valid");
            });
        }
        if !old.provider_id.is_empty() && new.provider_id != old.provider_id {
            errors.field("spec.providerID", |errors| {
                errors.invalid_unshown(if new.provider_id.is_empty() {
                    "field cannot be cleared once set"
                } else {
                    "field cannot be modified once set"
                });
            });
        }
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors) {
        let status = self.status.clone().unwrap_or_default();
        errors.field("status", |errors| validate_status(&status, errors));
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let status = self.status.clone().unwrap_or_default();
        let info = status.node_info.clone().unwrap_or_default();
        let address = |kind: &str| {
            let found = status.addresses.iter().find(|address| address.r#type == kind);
            found.map_or(NONE, |address| &address.address).to_owned()
        };
        let or_unknown = |text: &str| {
            if text.is_empty() {
                UNKNOWN.to_owned()
            } else {
                text.to_owned()
            }
        };
        vec![
            condition_cell(self, &status),
            roles_cell(self),
            age(metadata_of(self), now),
            info.kubelet_version.clone(),
            address("InternalIP"),
            address("ExternalIP"),
            or_unknown(&info.os_image),
            or_unknown(&info.kernel_version),
            or_unknown(&info.container_runtime_version),
        ]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        (path == "spec.unschedulable").then(|| is_unschedulable(self).to_string())
    }
}

fn is_unschedulable(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable)
}

fn condition_cell(node: &Node, status: &NodeStatus) -> String {
    let ready = status.conditions.iter().find(|condition| condition.r#type == "Ready");
    let mut text = match ready.map(|ready| ready.status.as_str()) {
        Some("True") => "Ready".to_owned(),
        Some(_) => "NotReady".to_owned(),
        None => "Unknown".to_owned(),
    };
    if is_unschedulable(node) {
        text.push_str(",SchedulingDisabled");
    }
    text
}

fn roles_cell(node: &Node) -> String {
    let labels = &metadata_of(node).labels;
    let mut roles: Vec<&str> = labels
        .iter()
        .filter_map(|(key, value)| match key.strip_prefix(ROLE_LABEL_PREFIX) {
            Some(role) => Some(role),
            None if key == ROLE_LABEL => Some(value.as_str()),
            None => None,
        })
        .filter(|role| !role.is_empty())
        .collect();
    roles.sort_unstable();
    roles.dedup();
    joined_or(roles, NONE)
}

fn validate_taints(taints: &[Taint], errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, taint) in taints.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("key", |errors| {
                report(&taint.key, names::qualified_name(&taint.key), errors);
            });
            errors.field("value", |errors| {
                report(&taint.value, names::label_value(&taint.value), errors);
            });
            errors.field("effect", |errors| {
                one_of(&taint.effect, &["NoSchedule", "PreferNoSchedule", "NoExecute"], errors);
            });
            if !seen.insert((&taint.key, &taint.effect)) {
                errors.duplicate(format!("{}:{}", taint.key, taint.effect));
            }
        });
    }
}

fn validate_status(status: &NodeStatus, errors: &mut FieldErrors) {
    errors.field("addresses", |errors| {
        let mut seen = BTreeSet::new();
        for (index, address) in status.addresses.iter().enumerate() {
            if !seen.insert((&address.r#type, &address.address)) {
                errors.index(index, |errors| errors.duplicate(AsJson(address)));
            }
        }
    });
    for (field, list) in [("capacity", &status.capacity), ("allocatable", &status.allocatable)] {
        errors.field(field, |errors| quantities::list(list, errors));
    }
}
