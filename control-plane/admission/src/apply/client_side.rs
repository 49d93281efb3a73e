//! Migrates objects from client-side apply to server-side apply.
//!
//! Client-side `kubectl apply` stores its configuration in an annotation and owns the fields through an update. When
//! `kubectl` then applies the same configuration through the server, that must not conflict with itself. So fields in
//! the annotation that still have their value may be changed. The annotation is kept up to date, which allows going
//! back.

use serde_json::{Map, Value};
use trireme_apimachinery::{
    fields::{field_set::FieldSet, path::PathElement, types::Type},
    json, limits,
};

use super::{
    compare::Comparison,
    extract::{check_config, fields_of},
    update::Change,
};

/// Manager of `kubectl apply --server-side`. Only it gets the migration.
pub const APPLIER: &str = "kubectl";
/// Manager of `kubectl apply` on the client side.
pub const CLIENT_SIDE_APPLIER: &str = "kubectl-client-side-apply";
/// Annotation with the configuration of the last apply.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Path of this annotation.
pub(super) const RECORD: [PathElement; 3] = [
    PathElement::known("metadata"),
    PathElement::known("annotations"),
    PathElement::known(LAST_APPLIED),
];

/// Returns the fields that client-side apply set and that have not changed since. Returns `None` without an annotation
/// in this version.
pub(super) fn applied_fields(change: &Change<'_>, live: &Value) -> Option<FieldSet> {
    let text = live.get("metadata")?.get("annotations")?.get(LAST_APPLIED)?.as_str()?;
    let last_applied = json::parse(text.as_bytes()).ok()?;
    if last_applied.get("apiVersion")?.as_str()? != change.api_version {
        return None;
    }
    let of_type = Type::root(change.types);
    check_config(of_type, last_applied.as_object()?).ok()?;
    let fields = fields_of(of_type, &last_applied);
    let changed = Comparison::of(of_type, &last_applied, live);
    Some(fields.difference(&changed.set()).difference(&changed.removed))
}

/// Updates the annotation if the object has one.
pub(super) fn follow(object: &mut Value, config: &Map<String, Value>) {
    let Some(annotations) = object
        .get_mut("metadata")
        .and_then(|meta| meta.get_mut("annotations"))
        .and_then(Value::as_object_mut)
    else {
        return;
    };
    let has_some = |value: &Value| value.as_str().is_some_and(|text| !text.is_empty());
    if !annotations.get(LAST_APPLIED).is_some_and(has_some) {
        return;
    }
    let mut config = Value::Object(config.clone());
    if let Some(own) = config
        .get_mut("metadata")
        .and_then(|meta| meta.get_mut("annotations"))
        .and_then(Value::as_object_mut)
    {
        own.remove(LAST_APPLIED);
    }
    // Client-side apply ends the text with a newline too.
    annotations.insert(LAST_APPLIED.to_owned(), format!("{config}\n").into());
    let size_bytes: usize = annotations
        .iter()
        .map(|(name, value)| name.len() + value.as_str().map_or(0, str::len))
        .sum();
    if size_bytes > limits::ANNOTATIONS_SIZE_BYTES {
        annotations.remove(LAST_APPLIED);
    }
}
