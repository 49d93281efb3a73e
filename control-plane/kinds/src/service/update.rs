//! Prepares updates of services.
//!
//! Allocated values stay if the client omits them. Fields that the new type does not have are removed if the client
//! left them unchanged, and rejected by validation if it changed them.

use std::collections::{BTreeMap, BTreeSet};

use trireme_proto::api::core::v1::{LoadBalancerStatus, Service, ServiceSpec};

use super::is_external;

/// Prepares `new` to replace `old`.
pub(super) fn prepare(new: &mut Service, old: &Service) {
    new.status.clone_from(&old.status);
    let (Some(spec), Some(old)) = (&mut new.spec, &old.spec) else {
        return;
    };
    keep_given_out(spec, old);
    keep_families(spec, old);
    drop_fields_of_old_type(spec, old);
    if !is_balanced(spec)
        && let Some(status) = &mut new.status
    {
        // Remove the addresses of a load balancer that is no longer needed.
        status.load_balancer = Some(LoadBalancerStatus::default());
    }
}

/// Copies allocated addresses and node ports that the client omitted.
fn keep_given_out(new: &mut ServiceSpec, old: &ServiceSpec) {
    if has_cluster_ip(old) && has_cluster_ip(new) {
        if new.cluster_ip.is_empty() {
            new.cluster_ip.clone_from(&old.cluster_ip);
        }
        // The default is a list with only the first address.
        let is_omitted = new.cluster_ips.is_empty()
            || (new.cluster_ips.len() == 1
                && new.ip_family_policy.as_deref() != Some("SingleStack")
                && new.cluster_ips[0] == new.cluster_ip);
        if is_omitted && new.cluster_ip == old.cluster_ip {
            new.cluster_ips.clone_from(&old.cluster_ips);
        }
    }
    let declines_ports = is_balanced(new) && new.allocate_load_balancer_node_ports == Some(false);
    if has_node_ports(old) && has_node_ports(new) && !declines_ports {
        let named = node_ports(new);
        let before: BTreeMap<&str, i32> = old.ports.iter().map(|port| (&*port.name, port.node_port)).collect();
        for port in new.ports.iter_mut().filter(|port| port.node_port == 0) {
            let number = before.get(&*port.name).copied().unwrap_or_default();
            if !named.contains(&number) {
                port.node_port = number;
            }
        }
    }
    if has_health_check(old) && has_health_check(new) && new.health_check_node_port == 0 {
        new.health_check_node_port = old.health_check_node_port;
    }
}

/// Lets the families follow addresses that stay. If the service is to have a single family now, the second address is released.
fn keep_families(new: &mut ServiceSpec, old: &ServiceSpec) {
    if !has_cluster_ip(old) || !has_cluster_ip(new) {
        return;
    }
    let has_same_addresses = new.cluster_ips == old.cluster_ips;
    if has_same_addresses && new.ip_families == ["IPv4"] {
        // The default, if the client omitted them.
        new.ip_families.clone_from(&old.ip_families);
    }
    if new.ip_family_policy.as_deref() == Some("SingleStack") {
        if new.ip_families == old.ip_families {
            new.ip_families.truncate(1);
        }
        if has_same_addresses {
            new.cluster_ips.truncate(1);
        }
    }
}

fn drop_fields_of_old_type(new: &mut ServiceSpec, old: &ServiceSpec) {
    if has_cluster_ip(old) && !has_cluster_ip(new) {
        // Clients from before dual stack clear only `clusterIP`.
        if new.cluster_ips == old.cluster_ips && (new.cluster_ip.is_empty() || new.cluster_ip == old.cluster_ip) {
            new.cluster_ip.clear();
            new.cluster_ips.clear();
        }
        if new.ip_families == old.ip_families {
            new.ip_families.clear();
        }
        drop_same(&mut new.ip_family_policy, &old.ip_family_policy);
        drop_same(&mut new.internal_traffic_policy, &old.internal_traffic_policy);
    }
    if has_node_ports(old) && !has_node_ports(new) && node_ports(new).is_subset(&node_ports(old)) {
        new.ports.iter_mut().for_each(|port| port.node_port = 0);
    }
    if has_health_check(old) && !has_health_check(new) && new.health_check_node_port == old.health_check_node_port {
        new.health_check_node_port = 0;
    }
    if is_balanced(old) && !is_balanced(new) {
        drop_same(
            &mut new.allocate_load_balancer_node_ports,
            &old.allocate_load_balancer_node_ports,
        );
        drop_same(&mut new.load_balancer_class, &old.load_balancer_class);
    }
    if is_external(old) && !is_external(new) && new.external_traffic_policy == old.external_traffic_policy {
        new.external_traffic_policy.clear();
    }
}

fn drop_same<T: PartialEq>(new: &mut Option<T>, old: &Option<T>) {
    if new == old {
        *new = None;
    }
}

fn has_cluster_ip(spec: &ServiceSpec) -> bool {
    spec.r#type != "ExternalName"
}

fn has_node_ports(spec: &ServiceSpec) -> bool {
    matches!(spec.r#type.as_str(), "NodePort" | "LoadBalancer")
}

fn is_balanced(spec: &ServiceSpec) -> bool {
    spec.r#type == "LoadBalancer"
}

/// True if a load balancer checks on each node whether it has a pod of the service.
fn has_health_check(spec: &ServiceSpec) -> bool {
    is_balanced(spec) && spec.external_traffic_policy == "Local"
}

fn node_ports(spec: &ServiceSpec) -> BTreeSet<i32> {
    let numbers = spec.ports.iter().map(|port| port.node_port);
    numbers.filter(|number| *number != 0).collect()
}
