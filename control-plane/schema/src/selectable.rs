//! Fields by which custom resources can be selected: `selectableFields`.

use std::collections::HashSet;

use serde_json::{Map, Value};

use crate::{field_error::FieldErrors, field_path, limits, node::ValueType, props::Props, schema::Schema, text};

/// Selectable fields of a version.
#[derive(Debug, Clone)]
pub struct SelectableFields(Vec<String>);

impl SelectableFields {
    /// Compiles the fields of a version.
    ///
    /// The path of `errors` must be that of the list.
    pub fn compile(fields: &[Value], schema: &Schema, errors: &mut FieldErrors) -> Self {
        let mut seen = HashSet::new();
        let mut compiled = Vec::new();
        for (index, field) in fields.iter().filter_map(Props::of).enumerate() {
            let path = field.text("jsonPath");
            errors.index(index, |errors| {
                errors.field("jsonPath", |errors| check(path, schema, &mut seen, errors));
            });
            compiled.push(path.trim_start_matches('.').to_owned());
        }
        if seen.len() > limits::SELECTABLE_FIELDS {
            errors.too_many(seen.len(), limits::SELECTABLE_FIELDS);
        }
        Self(compiled)
    }

    /// Returns the names that selectors use, such as `spec.color`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Returns the value of a selectable field, or `None` for another name. A missing value is empty.
    pub fn value(&self, name: &str, object: &Map<String, Value>) -> Option<String> {
        self.names().find(|known| *known == name)?;
        let mut steps = name.split('.');
        let root = object.get(steps.next()?);
        let found = root.and_then(|root| steps.try_fold(root, |value, step| value.get(step)));
        let found = found.filter(|value| !value.is_null());
        Some(found.map_or_else(String::new, text::shown))
    }
}

fn check(path: &str, schema: &Schema, seen: &mut HashSet<String>, errors: &mut FieldErrors) {
    if path.is_empty() {
        return errors.required("");
    }
    let found = match field_path::resolve(path, schema.root_node(), false) {
        Ok(found) => found,
        Err(why) => return errors.invalid(path, format_args!("is an invalid path: {why}")),
    };
    if found.root == "metadata" {
        errors.invalid(path, "must not point to fields in metadata");
    }
    let is_scalar = matches!(
        found.node.value_type,
        Some(ValueType::String | ValueType::Boolean | ValueType::Integer)
    );
    if !is_scalar {
        let why = "must point to a field of type string, boolean or integer. Enum string fields and strings with \
                   formats are allowed.";
        errors.invalid(path, why);
    }
    if !seen.insert(found.text) {
        errors.duplicate(path);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schema() -> Schema {
        let schema = json!({
            "type": "object",
            "properties": {
                "metadata": {"type": "object", "properties": {"name": {"type": "string"}}},
                "spec": {
                    "type": "object",
                    "properties": {
                        "color": {"type": "string"}, "size": {"type": "integer"}, "on": {"type": "boolean"},
                        "list": {"type": "array", "items": {"type": "string"}},
                    },
                },
            },
        });
        Schema::load(&schema)
    }

    fn fields(paths: &[&str]) -> Vec<Value> {
        paths.iter().map(|path| json!({"jsonPath": path})).collect()
    }

    #[test]
    fn values_are_texts() {
        let mut errors = FieldErrors::default();
        let fields = fields(&[".spec.color", ".spec.size", ".spec.on"]);
        let fields = SelectableFields::compile(&fields, &schema(), &mut errors);
        assert_eq!(errors.into_errors(), []);
        assert!(fields.names().eq(["spec.color", "spec.size", "spec.on"]));
        let object = json!({"spec": {"color": "red", "size": 5}});
        let object = object.as_object().expect("an object");
        let texts: Vec<String> = fields.names().filter_map(|name| fields.value(name, object)).collect();
        assert_eq!(texts, ["red", "5", ""]);
        assert_eq!(fields.value("spec", object), None);
    }

    #[test]
    fn errors_are_those_of_kubernetes() {
        let paths = [
            "",
            ".spec.other",
            ".metadata.name",
            ".spec.list",
            ".spec.color",
            ".spec.color",
            ".spec.list[0]",
        ];
        let mut errors = FieldErrors::default();
        errors.field("selectableFields", |errors| {
            SelectableFields::compile(&fields(&paths), &schema(), errors)
        });
        let errors: Vec<String> = errors.into_errors().iter().map(ToString::to_string).collect();
        let expected = [
            "selectableFields[0].jsonPath: Required value",
            "selectableFields[1].jsonPath: Invalid value: \".spec.other\": is an invalid path: does not refer to a \
             valid field",
            "selectableFields[2].jsonPath: Invalid value: \".metadata.name\": must not point to fields in metadata",
            "selectableFields[3].jsonPath: Invalid value: \".spec.list\": must point to a field of type string, \
             boolean or integer. Enum string fields and strings with formats are allowed.",
            "selectableFields[5].jsonPath: Duplicate value: \".spec.color\"",
            "selectableFields[6].jsonPath: Invalid value: \".spec.list[0]\": is an invalid path: array notation is \
             not allowed",
        ];
        assert_eq!(errors, expected);
    }

    #[test]
    fn there_is_a_most_of_fields() {
        let properties: Map<_, _> = (0..9).map(|i| (format!("f{i}"), json!({"type": "string"}))).collect();
        let schema = Schema::load(&json!({"type": "object", "properties": properties}));
        for (count, expected) in [(8, 0), (9, 1)] {
            let paths: Vec<Value> = (0..count).map(|i| json!({"jsonPath": format!(".f{i}")})).collect();
            let mut errors = FieldErrors::default();
            SelectableFields::compile(&paths, &schema, &mut errors);
            assert_eq!(errors.into_errors().len(), expected, "{count}");
        }
    }
}
