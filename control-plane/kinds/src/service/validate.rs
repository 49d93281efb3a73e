//! Validates services: ports, addresses, and fields that only some types have.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::{
    core::v1::{ServicePort, ServiceSpec},
    meta::v1::ObjectMeta,
};

use super::{EXTERNAL_NAME, HEADLESS, LOAD_BALANCER, addresses, is_external};
use crate::validation::{in_range, int_or_string, labels, names, one_of, report};

/// Older annotation with the networks from which a load balancer accepts clients.
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Annotations for routing by topology; the second name is older.
pub(super) const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
pub(super) const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
/// Error for fields that only load balancers have.
const ONLY_LOAD_BALANCER: &str = "may only be used when `type` is 'LoadBalancer'";

fn validate_range_count(count: usize, spec: &ServiceSpec, errors: &mut FieldErrors) {
    let most = limits::SOURCE_RANGE_ENTRIES / spec.ports.len().max(1);
    if count > most {
        errors.too_many(count, most);
    }
}

/// Validates the whole service except for its status.
pub(super) fn validate(meta: &ObjectMeta, spec: &ServiceSpec, errors: &mut FieldErrors) {
    if let (Some(mode), Some(hints)) = (
        meta.annotations.get(TOPOLOGY_MODE),
        meta.annotations.get(TOPOLOGY_HINTS),
    ) && mode != hints
    {
        at_annotation(TOPOLOGY_MODE, errors, |errors| {
            errors.invalid(
                mode,
                format_args!("must match annotations[{TOPOLOGY_HINTS}] when both are specified"),
            );
        });
    }
    errors.field("spec", |errors| {
        errors.field("type", |errors| {
            one_of(
                &spec.r#type,
                &["ClusterIP", EXTERNAL_NAME, LOAD_BALANCER, "NodePort"],
                errors,
            );
        });
        errors.field("ports", |errors| validate_ports(spec, errors));
        errors.field("selector", |errors| labels::labels(&spec.selector, errors));
        validate_affinity(spec, errors);
        addresses::validate(spec, errors);
        validate_policies(spec, errors);
        validate_balancer(spec, errors);
    });
    if spec.load_balancer_source_ranges.is_empty()
        && let Some(ranges) = meta.annotations.get(SOURCE_RANGES_ANNOTATION)
    {
        at_annotation(SOURCE_RANGES_ANNOTATION, errors, |errors| {
            if spec.r#type != LOAD_BALANCER {
                errors.forbidden(ONLY_LOAD_BALANCER);
            }
            let ranges = Some(ranges.trim()).filter(|ranges| !ranges.is_empty());
            let ranges = ranges.iter().flat_map(|ranges| ranges.split(',')).map(str::trim);
            validate_range_count(ranges.clone().count(), spec, errors);
            for range in ranges {
                report(range, names::cidr(range), errors);
            }
        });
    }
}

fn at_annotation(key: &str, errors: &mut FieldErrors, check: impl FnOnce(&mut FieldErrors)) {
    errors.field("metadata.annotations", |errors| errors.index(key, check));
}

fn validate_ports(spec: &ServiceSpec, errors: &mut FieldErrors) {
    if spec.ports.is_empty() && spec.cluster_ip != HEADLESS && spec.r#type != EXTERNAL_NAME {
        errors.required("");
    }
    let (mut port_names, mut numbers, mut node_ports) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (index, port) in spec.ports.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("name", |errors| match port.name.as_str() {
                "" if spec.ports.len() > 1 => errors.required(""),
                "" => {}
                name => {
                    report(name, names::dns_label(name), errors);
                    if !port_names.insert(name) {
                        errors.duplicate(name);
                    }
                }
            });
            validate_port(port, errors);
            if !numbers.insert((&port.protocol, port.port)) {
                errors.duplicate(format!("{}/{}", port.port, port.protocol));
            }
            errors.field("nodePort", |errors| match port.node_port {
                0 => {}
                _ if spec.r#type == "ClusterIP" => errors.forbidden("may not be used when `type` is 'ClusterIP'"),
                number => {
                    port_number(number, errors);
                    if !node_ports.insert((&port.protocol, number)) {
                        errors.duplicate(number);
                    }
                }
            });
        });
    }
}

fn validate_port(port: &ServicePort, errors: &mut FieldErrors) {
    errors.field("port", |errors| port_number(port.port, errors));
    errors.field("protocol", |errors| {
        one_of(&port.protocol, &["SCTP", "TCP", "UDP"], errors);
    });
    errors.field("targetPort", |errors| match int_or_string(port.target_port.as_ref()) {
        Ok(number) => port_number(number, errors),
        Err(name) => report(name, names::port_name(name), errors),
    });
    if let Some(protocol) = &port.app_protocol {
        errors.field("appProtocol", |errors| {
            report(protocol, names::qualified_name(protocol), errors);
        });
    }
}

fn port_number(number: i32, errors: &mut FieldErrors) {
    for complaint in names::port_number(number.into()) {
        errors.invalid(number, complaint);
    }
}

fn validate_affinity(spec: &ServiceSpec, errors: &mut FieldErrors) {
    errors.field("sessionAffinity", |errors| {
        one_of(&spec.session_affinity, &["ClientIP", "None"], errors);
    });
    let client = spec
        .session_affinity_config
        .as_ref()
        .and_then(|config| config.client_ip.as_ref());
    if let Some(seconds) = client.and_then(|client| client.timeout_seconds) {
        errors.field("sessionAffinityConfig.clientIP.timeoutSeconds", |errors| {
            in_range(seconds.into(), 1, limits::AFFINITY_TIMEOUT_SECONDS.into(), errors);
        });
    }
}

fn validate_policies(spec: &ServiceSpec, errors: &mut FieldErrors) {
    errors.field("externalTrafficPolicy", |errors| {
        match (is_external(spec), spec.external_traffic_policy.as_str()) {
            (true, policy) => one_of(policy, &["Cluster", "Local"], errors),
            (false, "") => {}
            (false, policy) => errors.invalid(policy, "may only be set for externally-accessible services"),
        }
    });
    if let Some(policy) = &spec.internal_traffic_policy {
        errors.field("internalTrafficPolicy", |errors| {
            one_of(policy, &["Cluster", "Local"], errors);
        });
    }
    if let Some(distribution) = &spec.traffic_distribution {
        errors.field("trafficDistribution", |errors| {
            one_of(
                distribution,
                &["PreferClose", "PreferSameZone", "PreferSameNode"],
                errors,
            );
        });
    }
}

/// Validates the fields that only load balancers have.
fn validate_balancer(spec: &ServiceSpec, errors: &mut FieldErrors) {
    let is_balancer = spec.r#type == LOAD_BALANCER;
    // In Kubernetes, this path begins with a capital letter too.
    errors.field("LoadBalancerSourceRanges", |errors| {
        if !is_balancer && !spec.load_balancer_source_ranges.is_empty() {
            errors.forbidden(ONLY_LOAD_BALANCER);
        }
        validate_range_count(spec.load_balancer_source_ranges.len(), spec, errors);
        for (index, range) in spec.load_balancer_source_ranges.iter().enumerate() {
            errors.index(index, |errors| report(range, names::cidr(range.trim()), errors));
        }
    });
    if !is_balancer && spec.allocate_load_balancer_node_ports.is_some() {
        errors.field("allocateLoadBalancerNodePorts", |errors| {
            errors.forbidden(ONLY_LOAD_BALANCER);
        });
    }
    if let Some(class) = &spec.load_balancer_class {
        errors.field("loadBalancerClass", |errors| {
            if is_balancer {
                report(class, names::qualified_name(class), errors);
            } else {
                errors.forbidden(ONLY_LOAD_BALANCER);
            }
        });
    }
    errors.field("healthCheckNodePort", |errors| match spec.health_check_node_port {
        0 => {}
        port if is_balancer && spec.external_traffic_policy == "Local" => port_number(port, errors),
        port => errors.invalid(
            port,
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'",
        ),
    });
}
