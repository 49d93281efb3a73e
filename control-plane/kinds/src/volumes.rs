//! Validation and cells that kinds about storage share: access modes, classes, sizes, driver names.

use std::collections::BTreeMap;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::meta::v1::{ObjectMeta, Quantity};

use crate::validation::{names, quantities, report};

/// Older annotation with the class of a volume or claim.
pub(super) const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// Resource name of a volume's size.
pub(crate) const STORAGE: &str = "storage";
/// Cell for an unset value.
pub(super) const UNSET: &str = "<unset>";
/// Volume modes.
pub(crate) const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];

/// Access modes, with their abbreviations for tables.
const ACCESS_MODES: &[(&str, &str)] = &[
    ("ReadWriteOnce", "RWO"),
    ("ReadOnlyMany", "ROX"),
    ("ReadWriteMany", "RWX"),
    (ONE_POD, "RWOP"),
];
/// Access mode that excludes all others.
const ONE_POD: &str = "ReadWriteOncePod";

/// Returns the class from the older annotation, or else from the field.
pub(super) fn class<'a>(meta: &'a ObjectMeta, field: Option<&'a String>) -> Option<&'a str> {
    meta.annotations.get(CLASS_ANNOTATION).or(field).map(String::as_str)
}

/// Warns about the older annotation.
pub(super) fn class_warnings(meta: &ObjectMeta) -> Vec<String> {
    let is_old = meta.annotations.contains_key(CLASS_ANNOTATION);
    let why = || {
        format!(
            "metadata.annotations[{CLASS_ANNOTATION}]: deprecated since v1.8; use \"storageClassName\" attribute instead"
        )
    };
    is_old.then(why).into_iter().collect()
}

/// Formats access modes, such as `RWO,ROX`.
pub(super) fn access_modes_cell(modes: &[String]) -> String {
    let short: Vec<&str> = ACCESS_MODES
        .iter()
        .filter(|(mode, _)| modes.iter().any(|given| given == mode))
        .map(|(_, short)| *short)
        .collect();
    short.join(",")
}

/// Formats a size.
pub(super) fn size_cell(resources: &BTreeMap<String, Quantity>) -> String {
    resources.get(STORAGE).map_or_else(|| "0".into(), ToString::to_string)
}

/// Validates access modes. The path is that of the list. `when_empty` is the error for an empty one.
pub(super) fn access_modes(modes: &[String], when_empty: &str, errors: &mut FieldErrors) {
    if modes.is_empty() {
        errors.required(when_empty);
    }
    let known = |mode: &&String| ACCESS_MODES.iter().any(|(known, _)| known == mode);
    for mode in modes.iter().filter(|mode| !known(mode)) {
        errors.not_supported(
            mode,
            &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"],
        );
    }
    let of_one_pod = modes.iter().any(|mode| mode == ONE_POD);
    if of_one_pod && modes.iter().any(|mode| known(&mode) && mode != ONE_POD) {
        errors.forbidden("may not use ReadWriteOncePod with other access modes");
    }
}

/// Validates a size, which must be positive.
pub(super) fn size(quantity: &Quantity, errors: &mut FieldErrors) {
    match quantity.amount() {
        Err(error) => errors.invalid(&quantity.string, error),
        Ok(amount) if amount.is_zero() || amount.is_negative() => {
            errors.invalid(&quantity.string, "must be greater than zero");
        }
        Ok(_) => {}
    }
}

/// Validates the name of a class. The path is that of the field.
pub(super) fn class_name(name: &str, errors: &mut FieldErrors) {
    report(name, names::dns_subdomain(name), errors);
}

/// Validates the name of a CSI driver, which is a domain in any case. The path is that of the field.
pub(super) fn driver_name(name: &str, errors: &mut FieldErrors) {
    if name.is_empty() {
        errors.required("");
    }
    if name.len() > limits::CSI_DRIVER_NAME_BYTES {
        errors.too_long(limits::CSI_DRIVER_NAME_BYTES);
    }
    report(name, names::dns_subdomain(&name.to_lowercase()), errors);
}

/// Validates the sizes in a status. The path is that of the map.
pub(super) fn reported_sizes(sizes: &BTreeMap<String, Quantity>, errors: &mut FieldErrors) {
    for (name, quantity) in sizes {
        if quantities::amount(quantity).is_negative() {
            errors.index(name, |errors| {
                errors.invalid(&quantity.string, "must be a valid resource quantity");
            });
        }
    }
}
