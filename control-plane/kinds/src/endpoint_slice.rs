//! EndpointSlices: addresses of the pods behind a Service, in slices of limited size.

use std::{collections::BTreeSet, net::IpAddr};

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{
    discovery::v1::{Endpoint, EndpointPort, EndpointSlice},
    meta::v1::Time,
};

use super::{
    bump_generation,
    columns::{AGE, age, column},
    endpoints::{host_service, special_address},
    first_generation,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, one_of, report, unchanged},
};

/// Maximum number of ports and endpoints in a cell. Further ones are counted.
const SHOWN: usize = 3;

/// Returns the errors of a name.
type NameCheck = fn(&str) -> Vec<String>;

impl Kind for EndpointSlice {
    const INFO: KindInfo = KindInfo {
        group: "discovery.k8s.io",
        version: "v1",
        kind: "EndpointSlice",
        plural: "endpointslices",
        singular: "endpointslice",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[
            column("AddressType", "Type of the addresses in the slice."),
            column("Ports", "The ports of its endpoints."),
            column("Endpoints", "Its first addresses."),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        for endpoint in &mut self.endpoints {
            endpoint.conditions.get_or_insert_default();
        }
        for port in &mut self.ports {
            port.name.get_or_insert_default();
            port.protocol.get_or_insert_with(|| "TCP".into());
        }
    }

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        let changed = (&self.endpoints, &self.ports) != (&old.endpoints, &old.ports);
        bump_generation(&mut self.metadata, changed);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("addressType", |errors| {
            one_of(&self.address_type, &["FQDN", "IPv4", "IPv6"], errors);
        });
        errors.field("endpoints", |errors| {
            if self.endpoints.len() > limits::ENDPOINTS_PER_SLICE {
                return errors.too_many(self.endpoints.len(), limits::ENDPOINTS_PER_SLICE);
            }
            for (index, endpoint) in self.endpoints.iter().enumerate() {
                errors.index(index, |errors| validate_endpoint(endpoint, &self.address_type, errors));
            }
        });
        errors.field("ports", |errors| {
            if self.ports.len() > limits::ENDPOINT_PORTS_PER_SLICE {
                return errors.too_many(self.ports.len(), limits::ENDPOINT_PORTS_PER_SLICE);
            }
            let mut port_names = BTreeSet::new();
            for (index, port) in self.ports.iter().enumerate() {
                let taken = !port_names.insert(&port.name);
                errors.index(index, |errors| validate_port(port, taken, errors));
            }
        });
    }

    fn validate_sent(&self, errors: &mut FieldErrors) {
        for (index, endpoint) in self.endpoints.iter().enumerate() {
            for (place, address) in endpoint.addresses.iter().enumerate() {
                let field = format!("endpoints[{index}].addresses[{place}]");
                errors.field(&field, |errors| host_service(address, errors));
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("addressType", |errors| {
            unchanged(&self.address_type, &old.address_type, errors);
        });
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let is_new_domain = old.is_none() && self.address_type == "FQDN";
        let why = || "addressType: FQDN endpoints are deprecated".to_owned();
        is_new_domain.then(why).into_iter().collect()
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let ports: Vec<String> = self.ports.iter().map(port_cell).collect();
        let addresses: Vec<String> = self
            .endpoints
            .iter()
            .flat_map(|endpoint| endpoint.addresses.iter().cloned())
            .collect();
        vec![
            self.address_type.clone(),
            first_few(&ports),
            first_few(&addresses),
            age(metadata_of(self), now),
        ]
    }
}

fn validate_endpoint(endpoint: &Endpoint, address_type: &str, errors: &mut FieldErrors) {
    errors.field("addresses", |errors| {
        if endpoint.addresses.is_empty() {
            errors.required("must contain at least 1 address");
        }
        if endpoint.addresses.len() > limits::ADDRESSES_PER_ENDPOINT {
            return errors.too_many(endpoint.addresses.len(), limits::ADDRESSES_PER_ENDPOINT);
        }
        for (index, address) in endpoint.addresses.iter().enumerate() {
            errors.index(index, |errors| validate_address(address, address_type, errors));
        }
    });
    if let Some(name) = &endpoint.node_name {
        errors.field("nodeName", |errors| report(name, names::dns_subdomain(name), errors));
    }
    if let Some(name) = &endpoint.hostname {
        errors.field("hostname", |errors| report(name, names::dns_label(name), errors));
    }
    if let Some(hints) = &endpoint.hints {
        errors.field("hints.forZones", |errors| {
            validate_hints(
                hints.for_zones.iter().map(|zone| &zone.name),
                names::label_value,
                errors,
            );
        });
        errors.field("hints.forNodes", |errors| {
            validate_hints(
                hints.for_nodes.iter().map(|node| &node.name),
                names::dns_subdomain,
                errors,
            );
        });
    }
}

fn validate_address(address: &str, address_type: &str, errors: &mut FieldErrors) {
    match (address_type, address.parse::<IpAddr>()) {
        // Pods of the process runtime have loopback addresses.
        ("IPv4", Ok(IpAddr::V4(ip))) if ip.is_loopback() => {}
        ("IPv4", Ok(ip @ IpAddr::V4(_))) | ("IPv6", Ok(ip @ IpAddr::V6(_))) => special_address(ip, address, errors),
        ("IPv4", _) => errors.invalid(address, "must be an IPv4 address"),
        ("IPv6", _) => errors.invalid(address, "must be an IPv6 address"),
        ("FQDN", _) => {
            let domain = address.strip_suffix('.').unwrap_or(address);
            let complaints = names::dns_subdomain(domain);
            if complaints.is_empty() && !domain.contains('.') {
                errors.invalid(
                    address,
                    "should be a domain with at least two segments separated by dots",
                );
            }
            report(address, complaints, errors);
        }
        _ => {}
    }
}

/// Validates the names in endpoint hints: few, and without duplicates.
fn validate_hints<'a>(names: impl ExactSizeIterator<Item = &'a String>, rule: NameCheck, errors: &mut FieldErrors) {
    if names.len() > limits::HINTS_PER_ENDPOINT {
        return errors.too_many(names.len(), limits::HINTS_PER_ENDPOINT);
    }
    let mut seen = BTreeSet::new();
    for (index, name) in names.enumerate() {
        errors.index(index, |errors| {
            errors.field("name", |errors| {
                if !seen.insert(name) {
                    errors.duplicate(name);
                }
                report(name, rule(name), errors);
            });
        });
    }
}

fn validate_port(port: &EndpointPort, taken: bool, errors: &mut FieldErrors) {
    let name = port.name.as_deref().unwrap_or_default();
    errors.field("name", |errors| {
        if !name.is_empty() {
            report(name, names::dns_label(name), errors);
        }
        if taken {
            errors.duplicate(name);
        }
    });
    errors.field("protocol", |errors| {
        one_of(
            port.protocol.as_deref().unwrap_or_default(),
            &["SCTP", "TCP", "UDP"],
            errors,
        );
    });
    if let Some(protocol) = &port.app_protocol {
        errors.field("appProtocol", |errors| {
            report(protocol, names::qualified_name(protocol), errors);
        });
    }
}

fn port_cell(port: &EndpointPort) -> String {
    match (port.port, port.name.as_deref()) {
        (Some(number), _) => number.to_string(),
        (None, Some(name)) if !name.is_empty() => name.to_owned(),
        (None, _) => "*".into(),
    }
}

/// Returns the first items, and the number of the others.
fn first_few(items: &[String]) -> String {
    let shown = items[..items.len().min(SHOWN)].join(",");
    match items.len() {
        0 => "<unset>".into(),
        count if count > SHOWN => format!("{shown} + {} more...", count - SHOWN),
        _ => shown,
    }
}
