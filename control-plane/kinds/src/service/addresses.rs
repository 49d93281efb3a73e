//! Validates a service's addresses: cluster IPs, external IPs and those of its load balancer.

use std::{collections::BTreeSet, net::IpAddr};

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{LoadBalancerStatus, Service, ServiceSpec};

use super::{EXTERNAL_NAME, HEADLESS, LOAD_BALANCER};
use crate::{
    endpoints::special_address,
    validation::{AsJson, names, one_of, report},
};

/// Maximum number of cluster IPs: one of each family.
const ADDRESSES: usize = 2;

/// Validates the addresses in the spec. The path is that of the spec.
pub(super) fn validate(spec: &ServiceSpec, errors: &mut FieldErrors) {
    if spec.r#type == EXTERNAL_NAME {
        external_name(spec, errors);
    } else {
        families(spec, errors);
        errors.field("clusterIPs", |errors| cluster_addresses(spec, errors));
    }
    errors.field("externalIPs", |errors| {
        for (index, address) in spec.external_ips.iter().enumerate() {
            errors.index(index, |errors| match address.parse() {
                Ok(ip) => special_address(ip, address, errors),
                Err(_) => report(address, names::ip_address(address), errors),
            });
        }
    });
}

/// Validates the addresses of the load balancer.
pub(super) fn validate_status(service: &Service, errors: &mut FieldErrors) {
    let default = LoadBalancerStatus::default();
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = &status.unwrap_or(&default).ingress;
    errors.field("status.loadBalancer.ingress", |errors| {
        let r#type = service.spec.as_ref().map_or("", |spec| &spec.r#type);
        if r#type != LOAD_BALANCER && !ingress.is_empty() {
            errors.forbidden("may only be used when `spec.type` is 'LoadBalancer'");
        }
        for (index, point) in ingress.iter().enumerate() {
            errors.index(index, |errors| {
                if !point.ip.is_empty() {
                    errors.field("ip", |errors| report(&point.ip, names::ip_address(&point.ip), errors));
                }
                errors.field("ipMode", |errors| match point.ip_mode.as_deref() {
                    None if !point.ip.is_empty() => errors.required("must be specified when `ip` is set"),
                    None => {}
                    Some(_) if point.ip.is_empty() => errors.forbidden("may not be specified when `ip` is not set"),
                    Some(mode) => one_of(mode, &["Proxy", "VIP"], errors),
                });
                errors.field("hostname", |errors| match point.hostname.as_str() {
                    "" => {}
                    name if name.parse::<IpAddr>().is_ok() => {
                        errors.invalid(name, "must be a DNS name, not an IP address");
                    }
                    name => report(name, names::dns_subdomain(name), errors),
                });
            });
        }
    });
}

/// A service of type `ExternalName` has no addresses.
fn external_name(spec: &ServiceSpec, errors: &mut FieldErrors) {
    for (field, given) in [
        (
            "clusterIPs",
            !spec.cluster_ips.is_empty() || !spec.cluster_ip.is_empty(),
        ),
        ("ipFamilies", !spec.ip_families.is_empty()),
        ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
    ] {
        if given {
            errors.field(field, |errors| {
                errors.forbidden("may not be set for ExternalName services");
            });
        }
    }
    errors.field("externalName", |errors| {
        match spec.external_name.strip_suffix('.').unwrap_or(&spec.external_name) {
            "" => errors.required(""),
            name => report(name, names::dns_subdomain(name), errors),
        }
    });
}

fn families(spec: &ServiceSpec, errors: &mut FieldErrors) {
    errors.field("ipFamilies", |errors| {
        let mut seen = BTreeSet::new();
        for (index, family) in spec.ip_families.iter().enumerate() {
            errors.index(index, |errors| {
                one_of(family, &["IPv4", "IPv6"], errors);
                if !seen.insert(family) {
                    errors.duplicate(family);
                }
            });
        }
    });
    if let Some(policy) = &spec.ip_family_policy {
        errors.field("ipFamilyPolicy", |errors| {
            one_of(policy, &["PreferDualStack", "RequireDualStack", "SingleStack"], errors);
            if policy == "SingleStack" && (spec.ip_families.len() > 1 || spec.cluster_ips.len() > 1) {
                errors.invalid(
                    policy,
                    "must be 'RequireDualStack' or 'PreferDualStack' for two IP families or cluster IPs",
                );
            }
        });
    }
}

fn cluster_addresses(spec: &ServiceSpec, errors: &mut FieldErrors) {
    let addresses = &spec.cluster_ips;
    if addresses.first() != Some(&spec.cluster_ip).filter(|address| !address.is_empty()) {
        errors.invalid(AsJson(addresses), "first value must match `clusterIP`");
    }
    if addresses.len() > ADDRESSES {
        errors.invalid(AsJson(addresses), "may only hold up to 2 values");
    }
    let mut families = BTreeSet::new();
    for (index, address) in addresses.iter().enumerate() {
        if index == 0 && address == HEADLESS {
            if addresses.len() > 1 {
                errors.invalid(AsJson(addresses), "'None' must be the first and only value");
            }
            if [LOAD_BALANCER, "NodePort"].contains(&spec.r#type.as_str()) {
                errors.index(index, |errors| {
                    errors.invalid(
                        HEADLESS,
                        format_args!("may not be set to 'None' for {} services", spec.r#type),
                    );
                });
            }
            continue;
        }
        let family = match address.parse::<IpAddr>() {
            Ok(IpAddr::V4(_)) => "IPv4",
            Ok(IpAddr::V6(_)) => "IPv6",
            Err(_) => {
                errors.index(index, |errors| report(address, names::ip_address(address), errors));
                continue;
            }
        };
        if !families.insert(family) {
            errors.invalid(AsJson(addresses), "may specify no more than one IP for each IP family");
        }
        if let Some(wanted) = spec.ip_families.get(index)
            && wanted != family
        {
            errors.index(index, |errors| {
                errors.invalid(
                    address,
                    format_args!("expected an {wanted} value as indicated by `ipFamilies[{index}]`"),
                );
            });
        }
    }
}
