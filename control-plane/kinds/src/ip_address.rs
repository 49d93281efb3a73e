//! IPAddresses: addresses that services and others have. The object's name is the address.
//!
//! IPAddresses of cluster IPs follow the services' own claims (see `network::claims`). Others
//! reserve an address, so that no service gets it.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    meta::v1::Time,
    networking::v1::{IpAddress, ParentReference},
};

use super::columns::{AGE, NONE, age, column};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, report, unchanged},
};

impl Kind for IpAddress {
    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "IPAddress",
        plural: "ipaddresses",
        singular: "ipaddress",
        short_names: &["ip"],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[column("ParentRef", "The object that has the address."), AGE],
        selectable_fields: &[],
        name_rule: NameRule::IpAddress,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("spec.parentRef", |errors| match parent(self) {
            Some(parent) => validate_parent(parent, errors),
            None => errors.required(""),
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec.parentRef", |errors| {
            unchanged(&parent(self), &parent(old), errors);
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let parent = parent(self).map_or_else(|| NONE.to_owned(), parent_cell);
        vec![parent, age(metadata_of(self), now)]
    }
}

fn parent(address: &IpAddress) -> Option<&ParentReference> {
    address.spec.as_ref()?.parent_ref.as_ref()
}

fn validate_parent(parent: &ParentReference, errors: &mut FieldErrors) {
    if !parent.group.is_empty() {
        errors.field("group", |errors| {
            report(&parent.group, names::dns_subdomain(&parent.group), errors);
        });
    }
    for (field, value) in [("resource", &parent.resource), ("name", &parent.name)] {
        errors.field(field, |errors| match value.as_str() {
            "" => errors.required(""),
            value => report(value, names::path_segment(value), errors),
        });
    }
    errors.field("namespace", |errors| {
        report(&parent.namespace, names::path_segment(&parent.namespace), errors);
    });
}

/// Returns the parent as `RESOURCE.GROUP/NAMESPACE/NAME`, without empty parts.
fn parent_cell(parent: &ParentReference) -> String {
    let mut cell = parent.resource.to_lowercase();
    if !parent.group.is_empty() {
        cell = format!("{cell}.{}", parent.group.to_lowercase());
    }
    for part in [&parent.namespace, &parent.name] {
        if !part.is_empty() {
            cell = format!("{cell}/{part}");
        }
    }
    cell
}
