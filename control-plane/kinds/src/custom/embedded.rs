//! Validates objects within custom objects, such as templates of pods.

use serde_json::{Map, Value};
use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::{api::meta::v1::ObjectMeta, json::decode_value};

use crate::validation::{metadata, names};

/// Description of an object in a namespace, for the validation of metadata.
static NAMESPACED: KindInfo = embedded(true);
/// Description of a cluster-scoped object.
static CLUSTER_SCOPED: KindInfo = embedded(false);

const fn embedded(namespaced: bool) -> KindInfo {
    KindInfo {
        group: "",
        version: "",
        kind: "",
        plural: "",
        singular: "",
        short_names: &[],
        categories: &[],
        namespaced,
        subresources: &[],
        columns: &[],
        selectable_fields: &[],
        name_rule: NameRule::PathSegment,
    }
}

/// Validates type and metadata of one object. The path is that of the object.
pub(crate) fn validate_one(object: &Map<String, Value>, errors: &mut FieldErrors) {
    let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default();
    errors.field("apiVersion", |errors| match text("apiVersion") {
        "" => errors.required("must not be empty"),
        version if version.matches('/').count() > 1 => {
            errors.invalid(version, format_args!("unexpected GroupVersion string: {version}"));
        }
        _ => {}
    });
    errors.field("kind", |errors| match text("kind") {
        "" => errors.required("must not be empty"),
        kind => {
            let complaints = names::dns_1035_label(&kind.to_lowercase());
            if !complaints.is_empty() {
                let complaints = complaints.join(",");
                errors.invalid(
                    kind,
                    format_args!("may have mixed case, but should otherwise match: {complaints}"),
                );
            }
        }
    });
    let Some(given) = object.get("metadata") else { return };
    match decode_value::<ObjectMeta>(given) {
        Ok(decoded) => {
            let mut given = decoded.value;
            if given.name.is_empty() {
                // The controller that makes the object names it.
                "name".clone_into(&mut given.name);
            }
            let info = if given.namespace.is_empty() {
                &CLUSTER_SCOPED
            } else {
                &NAMESPACED
            };
            metadata::validate(info, &given, errors);
        }
        Err(error) => errors.field("metadata", |errors| errors.invalid_unshown(error)),
    }
}
