//! Returns the documentation of a custom kind's fields, from the schema in its definition.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_base::status::ApiError;
use trireme_kinds::{custom::CustomKind, object::KindOps as _};
use trireme_proto::v1::{ExplainField, ExplainResponse};

/// Returns the documentation of the kind, or of the field at `path`, with `depth` levels of fields. `metadata` is that of
/// the metadata.
pub(super) fn explain(
    kind: &CustomKind,
    path: &[String],
    depth: usize,
    metadata: ExplainField,
) -> Result<ExplainResponse, ApiError> {
    let schema = kind.schema_json().unwrap_or_default();
    let mut response = ExplainResponse {
        kind: kind.info().kind.to_owned(),
        api_version: trireme_apimachinery::kind_info::api_version(kind.info()),
        description: description(&schema),
        r#type: kind.info().kind.to_owned(),
        fields: Vec::new(),
    };
    let mut at = &schema;
    for (index, name) in path.iter().enumerate() {
        at = values(at)
            .get("properties")
            .and_then(|fields| fields.get(name))
            .ok_or_else(|| {
                let walked = path[..=index].join(".");
                ApiError::not_found_other(format!("field \"{walked}\" does not exist in {}", kind.info().kind))
            })?;
        (response.description, response.r#type) = (description(at), type_name(at));
    }
    response.fields = fields(values(at), depth);
    if path.is_empty() {
        response.fields.retain(|field| field.name != metadata.name);
        response.fields.push(metadata);
        response.fields.sort_by(|one, other| one.name.cmp(&other.name));
    }
    Ok(response)
}

fn fields(schema: &Value, depth: usize) -> Vec<ExplainField> {
    if depth == 0 {
        return Vec::new();
    }
    let required = schema.get("required").and_then(Value::as_array);
    let required: BTreeSet<&str> = required.into_iter().flatten().filter_map(Value::as_str).collect();
    let properties = schema.get("properties").and_then(Value::as_object);
    let explained = properties.into_iter().flatten().map(|(name, field)| ExplainField {
        name: name.clone(),
        r#type: type_name(field),
        description: description(field),
        required: required.contains(name.as_str()),
        fields: fields(values(field), depth - 1),
    });
    explained.collect()
}

/// Returns the schema of a value, or of the values in a list or map.
fn values(schema: &Value) -> &Value {
    let inner = schema.get("items").or_else(|| schema.get("additionalProperties"));
    inner.filter(|inner| inner.is_object()).map_or(schema, values)
}

fn description(schema: &Value) -> String {
    let text = schema.get("description").and_then(Value::as_str);
    text.unwrap_or_default().to_owned()
}

fn type_name(schema: &Value) -> String {
    if let Some(items) = schema.get("items") {
        return format!("[]{}", type_name(items));
    }
    if let Some(values) = schema.get("additionalProperties").filter(|values| values.is_object()) {
        return format!("map[string]{}", type_name(values));
    }
    let name = schema.get("type").and_then(Value::as_str);
    name.unwrap_or("any").to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn types_are_those_of_the_values() {
        let list = json!({"type": "array", "items": {"type": "object", "properties": {"a": {"type": "string"}}}});
        let map = json!({"type": "object", "additionalProperties": list});
        assert_eq!(type_name(&map), "map[string][]object");
        let schema = json!({"properties": {"lists": map}, "required": ["lists"]});
        let found = fields(&schema, 2);
        assert!(found[0].required);
        assert_eq!(found[0].fields[0].name, "a");
    }
}
