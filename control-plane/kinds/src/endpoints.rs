//! Endpoints: addresses of the pods behind a Service. EndpointSlices replace them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints},
    meta::v1::Time,
};

use super::columns::{AGE, NONE, age, column};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, one_of, report},
};

/// Maximum number of addresses in a cell. Further ones are counted.
const SHOWN: usize = 3;

const LOOPBACK: &str = "may not be in the loopback range (127.0.0.0/8, ::1/128)";

/// Deprecation warning of the kind.
pub(super) const DEPRECATION: &str = "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

impl Kind for Endpoints {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Endpoints",
        plural: "endpoints",
        singular: "endpoints",
        short_names: &["ep"],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[column("Endpoints", "The first addresses that take traffic."), AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        for port in self.subsets.iter_mut().flat_map(|subset| &mut subset.ports) {
            if port.protocol.is_empty() {
                port.protocol = "TCP".into();
            }
        }
    }

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("subsets", |errors| {
            for (index, subset) in self.subsets.iter().enumerate() {
                errors.index(index, |errors| validate_subset(subset, errors));
            }
        });
    }

    fn validate_sent(&self, errors: &mut FieldErrors) {
        for (index, subset) in self.subsets.iter().enumerate() {
            for (list, addresses) in lists(subset) {
                for (place, address) in addresses.iter().enumerate() {
                    let field = format!("subsets[{index}].{list}[{place}].ip");
                    errors.field(&field, |errors| host_service(&address.ip, errors));
                }
            }
        }
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![addresses_cell(&self.subsets), age(metadata_of(self), now)]
    }
}

/// The two lists of addresses, each with its field.
fn lists(subset: &EndpointSubset) -> [(&'static str, &[EndpointAddress]); 2] {
    [
        ("addresses", &subset.addresses),
        ("notReadyAddresses", &subset.not_ready_addresses),
    ]
}

fn validate_subset(subset: &EndpointSubset, errors: &mut FieldErrors) {
    if subset.addresses.is_empty() && subset.not_ready_addresses.is_empty() {
        errors.required("must specify `addresses` or `notReadyAddresses`");
    }
    for (field, list) in lists(subset) {
        errors.field(field, |errors| {
            for (index, address) in list.iter().enumerate() {
                errors.index(index, |errors| validate_address(address, errors));
            }
        });
    }
    errors.field("ports", |errors| {
        for (index, port) in subset.ports.iter().enumerate() {
            errors.index(index, |errors| validate_port(port, subset.ports.len() > 1, errors));
        }
    });
}

fn validate_address(address: &EndpointAddress, errors: &mut FieldErrors) {
    errors.field("ip", |errors| match address.ip.parse::<IpAddr>() {
        // Pods of the process runtime have loopback addresses.
        Ok(IpAddr::V4(ip)) if ip.is_loopback() => {}
        Ok(ip) => special_address(ip, &address.ip, errors),
        Err(_) => report(&address.ip, names::ip_address(&address.ip), errors),
    });
    if !address.hostname.is_empty() {
        errors.field("hostname", |errors| {
            report(&address.hostname, names::dns_label(&address.hostname), errors);
        });
    }
    if let Some(name) = &address.node_name {
        errors.field("nodeName", |errors| report(name, names::dns_subdomain(name), errors));
    }
}

/// Rejects the loopback addresses of a node's own services. As endpoints, they would open services that trust every
/// caller on their machine. Pods of the process runtime have other loopback addresses.
pub(super) fn host_service(address: &str, errors: &mut FieldErrors) {
    let ip: Option<Ipv4Addr> = address.parse().ok();
    if ip.is_some_and(|ip| ip.octets()[..2] == [127, 0]) {
        errors.invalid(address, LOOPBACK);
    }
}

/// Rejects addresses that have another meaning on each machine.
pub(crate) fn special_address(ip: IpAddr, text: &str, errors: &mut FieldErrors) {
    let ip = ip.to_canonical();
    let (link_local, link_local_multicast) = match ip {
        IpAddr::V4(ip) => (ip.is_link_local(), is_link_local_multicast(ip)),
        IpAddr::V6(ip) => (ip.is_unicast_link_local(), is_link_local_multicast_v6(ip)),
    };
    if ip.is_unspecified() {
        errors.invalid(text, "may not be unspecified (0.0.0.0 or ::)");
    }
    if ip.is_loopback() {
        errors.invalid(text, LOOPBACK);
    }
    if link_local {
        errors.invalid(text, "may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    }
    if link_local_multicast {
        errors.invalid(
            text,
            "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)",
        );
    }
}

fn is_link_local_multicast(ip: Ipv4Addr) -> bool {
    ip.octets()[..3] == [224, 0, 0]
}

fn is_link_local_multicast_v6(ip: Ipv6Addr) -> bool {
    ip.is_multicast() && ip.segments()[0] & 0x000f == 2
}

fn validate_port(port: &EndpointPort, needs_name: bool, errors: &mut FieldErrors) {
    errors.field("name", |errors| match port.name.as_str() {
        "" if needs_name => errors.required(""),
        "" => {}
        name => report(name, names::dns_label(name), errors),
    });
    errors.field("port", |errors| {
        for complaint in names::port_number(port.port.into()) {
            errors.invalid(port.port, complaint);
        }
    });
    errors.field("protocol", |errors| {
        one_of(&port.protocol, &["SCTP", "TCP", "UDP"], errors);
    });
    if let Some(protocol) = &port.app_protocol {
        errors.field("appProtocol", |errors| {
            report(protocol, names::qualified_name(protocol), errors);
        });
    }
}

/// Returns the first addresses with their ports, and the number of the others.
fn addresses_cell(subsets: &[EndpointSubset]) -> String {
    if subsets.is_empty() {
        return NONE.into();
    }
    // Each address counts once for each port, so only the first are formatted.
    let mut first: Vec<String> = Vec::new();
    let mut count: usize = 0;
    for subset in subsets {
        count += subset.addresses.len() * subset.ports.len().max(1);
        let ips = subset.addresses.iter().map(|address| &address.ip);
        if subset.ports.is_empty() {
            let room = SHOWN - first.len();
            first.extend(ips.clone().take(room).cloned());
        }
        for port in &subset.ports {
            let room = SHOWN - first.len();
            first.extend(ips.clone().take(room).map(|ip| match ip.contains(':') {
                true => format!("[{ip}]:{}", port.port),
                false => format!("{ip}:{}", port.port),
            }));
        }
    }
    let shown = first.join(",");
    match count {
        count if count > SHOWN => format!("{shown} + {} more...", count - SHOWN),
        _ => shown,
    }
}
