//! Validates what the versions of a kind say about its objects: schemas, columns, scale and selectable fields.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::{
    JsonSchema,
    api::apiextensions::v1::{CustomResourceDefinitionSpec, CustomResourceDefinitionVersion},
};
use trireme_schema::{Columns, Options, ScalePaths, Schema, SelectableFields};

use crate::custom::embedded;

/// Validates all versions. Faults that `old` already has may stay. The path is that of the spec.
pub(super) fn validate(
    spec: &CustomResourceDefinitionSpec,
    old: Option<&CustomResourceDefinitionSpec>,
    errors: &mut FieldErrors,
) {
    let stored = old.map(json_of);
    let part = |version: &CustomResourceDefinitionVersion| version.schema.clone();
    each(spec, ("validation", "schema"), part, errors, |version, errors| {
        let options = Options {
            status: has_status(version),
            stored: stored.as_ref(),
            check_resource: embedded::validate_one,
        };
        if let Some(schema) = schema_of(version) {
            errors.field("openAPIV3Schema", |errors| {
                Schema::compile(&json_of(schema), &options, errors);
            });
        }
    });
    let part = |version: &CustomResourceDefinitionVersion| version.subresources.clone();
    each(
        spec,
        ("subresources", "subresources"),
        part,
        errors,
        |version, errors| {
            let scale = version.subresources.as_ref().and_then(|parts| parts.scale.as_ref());
            if let Some(scale) = scale {
                errors.field("scale", |errors| {
                    ScalePaths::compile(&json_of(scale), errors);
                });
            }
        },
    );
    let columns = "additionalPrinterColumns";
    let part = |version: &CustomResourceDefinitionVersion| version.additional_printer_columns.clone();
    each(spec, (columns, columns), part, errors, |version, errors| {
        Columns::compile(&list_of(&version.additional_printer_columns), errors);
    });
    let fields = "selectableFields";
    let part = |version: &CustomResourceDefinitionVersion| version.selectable_fields.clone();
    each(spec, (fields, fields), part, errors, |version, errors| {
        if let Some(schema) = schema_of(version).filter(|_| !version.selectable_fields.is_empty()) {
            let schema = Schema::load(&json_of(schema));
            SelectableFields::compile(&list_of(&version.selectable_fields), &schema, errors);
        }
    });
}

/// Returns warnings about all schemas, without those that `old` causes too.
pub(super) fn warnings(spec: &CustomResourceDefinitionSpec, old: Option<&CustomResourceDefinitionSpec>) -> Vec<String> {
    let of = |spec: &CustomResourceDefinitionSpec| -> BTreeSet<String> {
        let schemas = spec.versions.iter().filter_map(schema_of);
        schemas
            .flat_map(|schema| trireme_schema::warnings(&json_of(schema)))
            .collect()
    };
    let known = old.map(of).unwrap_or_default();
    of(spec).difference(&known).cloned().collect()
}

/// Checks one part of each version. A part that all versions have alike is checked once, and Kubernetes reports it with
/// the first of the two names, as a part of the spec.
fn each<T: PartialEq>(
    spec: &CustomResourceDefinitionSpec,
    (common, own): (&str, &str),
    part: impl Fn(&CustomResourceDefinitionVersion) -> T,
    errors: &mut FieldErrors,
    mut check: impl FnMut(&CustomResourceDefinitionVersion, &mut FieldErrors),
) {
    let Some((first, others)) = spec.versions.split_first() else {
        return;
    };
    let part_of_first = part(first);
    if others.iter().all(|other| part(other) == part_of_first) {
        errors.field(common, |errors| check(first, errors));
        return;
    }
    for (index, version) in spec.versions.iter().enumerate() {
        errors.field("versions", |errors| {
            errors.index(index, |errors| errors.field(own, |errors| check(version, errors)));
        });
    }
}

/// Returns the schema of a version.
pub(crate) fn schema_of(version: &CustomResourceDefinitionVersion) -> Option<&JsonSchema> {
    version.schema.as_ref()?.open_apiv3_schema.as_ref()
}

/// True if the status is a subresource.
pub(crate) fn has_status(version: &CustomResourceDefinitionVersion) -> bool {
    let parts = version.subresources.as_ref();
    parts.is_some_and(|parts| parts.status.is_some())
}

/// Returns the JSON of a part of a definition; `null` if it has none, which only a broken store can cause.
pub(crate) fn json_of(part: &impl Serialize) -> Value {
    serde_json::to_value(part).unwrap_or_default()
}

/// Returns the JSON of each item.
pub(crate) fn list_of<T: Serialize>(items: &[T]) -> Vec<Value> {
    items.iter().map(json_of).collect()
}
