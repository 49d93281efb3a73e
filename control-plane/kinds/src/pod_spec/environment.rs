//! Validates environment variables, and references to fields and resources of the pod.

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{
    EnvFromSource, EnvVar, EnvVarSource, FileKeySelector, LocalObjectReference, ObjectFieldSelector,
    ResourceFieldSelector,
};

use super::{place::Place, projected::relative_path};
use crate::validation::{names, report, resource_names};

/// Pod fields that environment variables can refer to.
const FIELD_PATHS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
/// Container resources that can be referred to, besides huge pages.
const RESOURCES: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
/// Allowed divisors for CPU. Other resources have their own.
const CPU_DIVISORS: &[&str] = &["1m", "1"];
const DIVISORS: &[&str] = &[
    "1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei",
];

/// Validates variables. The path is that of the list.
pub(super) fn variables(variables: &[EnvVar], place: &Place<'_>, errors: &mut FieldErrors) {
    for (index, variable) in variables.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("name", |errors| match variable.name.as_str() {
                "" => errors.required(""),
                name => report(name, names::env_name(name), errors),
            });
            let Some(source) = &variable.value_from else { return };
            errors.field("valueFrom", |errors| {
                if !variable.value.is_empty() {
                    errors.invalid("", "may not be specified when `value` is not empty");
                }
                value_from(source, place, errors);
            });
        });
    }
}

/// Validates `envFrom` sources. The path is that of the list.
pub(super) fn sources(sources: &[EnvFromSource], errors: &mut FieldErrors) {
    for (index, source) in sources.iter().enumerate() {
        errors.index(index, |errors| {
            if !source.prefix.is_empty() {
                errors.field("prefix", |errors| {
                    report(&source.prefix, names::env_name(&source.prefix), errors);
                });
            }
            let given = [source.config_map_ref.is_some(), source.secret_ref.is_some()];
            exactly_one(&given, "must specify one of: `configMapRef` or `secretRef`", errors);
            if let Some(from) = &source.config_map_ref {
                errors.field("configMapRef", |errors| {
                    reference(from.local_object_reference.as_ref(), errors);
                });
            }
            if let Some(from) = &source.secret_ref {
                errors.field("secretRef", |errors| {
                    reference(from.local_object_reference.as_ref(), errors);
                });
            }
        });
    }
}

/// Validates a reference to a pod field. `fields` are the allowed ones, besides single labels and annotations.
pub(super) fn field_selector(field: &ObjectFieldSelector, fields: &[&str], errors: &mut FieldErrors) {
    errors.field("fieldPath", |errors| {
        let path = field.field_path.as_str();
        let subscripted = path.strip_suffix("']").and_then(|path| path.split_once("['"));
        match subscripted {
            Some(("metadata.labels", key)) => report(key, names::qualified_name(key), errors),
            Some(("metadata.annotations", key)) => report(key, names::qualified_name(&key.to_lowercase()), errors),
            Some((path, _)) => errors.invalid(path, "does not support subscript"),
            None if path.is_empty() => errors.required(""),
            None if fields.contains(&path) => {}
            None => errors.not_supported(path, fields),
        }
    });
}

/// Validates a reference to a container resource. `outside` of a container, it must name one.
pub(super) fn resource_selector(selector: &ResourceFieldSelector, outside: bool, errors: &mut FieldErrors) {
    if outside && selector.container_name.is_empty() {
        errors.field("containerName", |errors| errors.required(""));
    }
    let name = selector.resource.as_str();
    let base = name.strip_prefix("limits.").or_else(|| name.strip_prefix("requests."));
    errors.field("resource", |errors| {
        if name.is_empty() {
            errors.required("");
        } else if !RESOURCES.contains(&name) && !base.is_some_and(resource_names::is_huge_pages) {
            errors.not_supported(name, RESOURCES);
        }
    });
    let divisor = selector.divisor.as_ref().filter(|divisor| !divisor.string.is_empty());
    let Some(divisor) = divisor else { return };
    let allowed = if base == Some("cpu") { CPU_DIVISORS } else { DIVISORS };
    errors.field("divisor", |errors| match divisor.amount() {
        Err(error) => errors.invalid(&divisor.string, error),
        Ok(amount) if amount.is_zero() || allowed.contains(&amount.to_string().as_str()) => {}
        Ok(_) => errors.invalid(
            &divisor.string,
            format_args!("only divisor's values {} are supported with {name}", allowed.join(", ")),
        ),
    });
}

fn value_from(source: &EnvVarSource, place: &Place<'_>, errors: &mut FieldErrors) {
    let given = [
        source.field_ref.is_some(),
        source.resource_field_ref.is_some(),
        source.config_map_key_ref.is_some(),
        source.secret_key_ref.is_some(),
        source.file_key_ref.is_some(),
    ];
    exactly_one(
        &given,
        "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        errors,
    );
    if let Some(field) = &source.field_ref {
        errors.field("fieldRef", |errors| field_selector(field, FIELD_PATHS, errors));
    }
    if let Some(selector) = &source.resource_field_ref {
        errors.field("resourceFieldRef", |errors| resource_selector(selector, false, errors));
    }
    if let Some(from) = &source.config_map_key_ref {
        errors.field("configMapKeyRef", |errors| {
            reference(from.local_object_reference.as_ref(), errors);
            key(&from.key, errors);
        });
    }
    if let Some(from) = &source.secret_key_ref {
        errors.field("secretKeyRef", |errors| {
            reference(from.local_object_reference.as_ref(), errors);
            key(&from.key, errors);
        });
    }
    if let Some(from) = &source.file_key_ref {
        errors.field("fileKeyRef", |errors| file_key(from, place, errors));
    }
}

fn reference(reference: Option<&LocalObjectReference>, errors: &mut FieldErrors) {
    errors.field("name", |errors| {
        match reference.map_or("", |reference| reference.name.as_str()) {
            "" => errors.required(""),
            name => report(name, names::dns_subdomain(name), errors),
        }
    });
}

fn key(key: &str, errors: &mut FieldErrors) {
    errors.field("key", |errors| match key {
        "" => errors.required(""),
        key => report(key, names::data_key(key), errors),
    });
}

/// Validates a variable from a file in one of the pod's volumes.
fn file_key(from: &FileKeySelector, place: &Place<'_>, errors: &mut FieldErrors) {
    errors.field("key", |errors| match from.key.as_str() {
        "" => errors.required(""),
        key => report(key, names::env_name(key), errors),
    });
    errors.field("volumeName", |errors| {
        match (from.volume_name.as_str(), place.volumes.get(from.volume_name.as_str())) {
            ("", _) => errors.required(""),
            (name, None) => errors.not_found(name),
            (name, Some(volume)) if volume.empty_dir.is_none() => {
                errors.invalid(name, "must be the name of an emptyDir volume");
            }
            _ => {}
        }
    });
    errors.field("path", |errors| relative_path(&from.path, errors));
}

fn exactly_one(given: &[bool], none: &str, errors: &mut FieldErrors) {
    match given.iter().filter(|given| **given).count() {
        0 => errors.invalid("", none),
        1 => {}
        _ => errors.invalid("", "may not have more than one field specified at a time"),
    }
}
