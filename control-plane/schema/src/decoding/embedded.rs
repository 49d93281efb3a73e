//! Embedded resources: finds them, and prunes their metadata.

use std::fmt::Write as _;

use serde_json::Value;
use trireme_proto::{
    api::meta::v1::ObjectMeta,
    json::{decode_value, encode_value},
    limits::JSON_UNKNOWN_FIELDS_REPORTED_MAX,
};

use crate::{
    field_error::{FieldErrors, shown_path},
    node::Node,
    schema::ResourceCheck,
};

/// Calls `check` for each embedded resource in a value, with the path of the resource.
pub(crate) fn validate(value: &Value, node: &Node, check: ResourceCheck, errors: &mut FieldErrors) {
    if !node.contents.embedded {
        return;
    }
    match value {
        Value::Object(fields) => {
            if node.embedded {
                check(fields, errors);
            }
            for (name, value) in fields {
                if let Some(node) = node.property(name) {
                    errors.field(name, |errors| validate(value, node, check, errors));
                } else if let Some(node) = node.values() {
                    errors.index(name, |errors| validate(value, node, check, errors));
                }
            }
        }
        Value::Array(items) => {
            if let Some(node) = &node.items {
                for (index, item) in items.iter().enumerate() {
                    errors.index(index, |errors| validate(item, node, check, errors));
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Removes unknown fields from the metadata of embedded resources, and adds their paths to `unknown`. Metadata of a
/// wrong type stays, and is invalid.
pub(crate) fn prune_metadata(value: &mut Value, node: &Node, unknown: &mut Vec<String>) {
    prune_below(value, node, &mut String::new(), unknown);
}

fn prune_below(value: &mut Value, node: &Node, path: &mut String, unknown: &mut Vec<String>) {
    if !node.contents.embedded {
        return;
    }
    let length = path.len();
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                enter(path, name);
                if node.embedded && name == "metadata" {
                    if let Some(paths) = prune_one(value) {
                        let room = JSON_UNKNOWN_FIELDS_REPORTED_MAX.saturating_sub(unknown.len());
                        let shown = shown_path(path);
                        unknown.extend(paths.iter().take(room).map(|field| format!("{shown}.{field}")));
                    }
                } else if let Some(node) = node.field(name) {
                    prune_below(value, node, path, unknown);
                }
                path.truncate(length);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                if let Some(node) = &node.items {
                    // Writing to a string cannot fail.
                    let _ = write!(path, "[{index}]");
                    prune_below(item, node, path, unknown);
                    path.truncate(length);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the unknown fields of valid metadata.
fn prune_one(metadata: &mut Value) -> Option<Vec<String>> {
    let decoded = decode_value::<ObjectMeta>(metadata).ok()?;
    *metadata = encode_value(&decoded.value).ok()?;
    Some(decoded.unknown_fields)
}

fn enter(path: &mut String, name: &str) {
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(name);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{building::build, props::Props};

    fn node() -> Node {
        let pod = json!({
            "type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true,
        });
        let schema = json!({
            "type": "object",
            "properties": {
                "pods": {"type": "array", "items": pod},
                "map": {"type": "object", "additionalProperties": pod},
            },
        });
        build(Props::of(&schema).expect("a schema"))
    }

    #[test]
    fn resources_are_found_at_any_place() {
        let value = json!({"pods": [{"kind": "Pod"}, 5], "map": {"k": {}}});
        let mut errors = FieldErrors::default();
        validate(
            &value,
            &node(),
            |object, errors| errors.forbidden(object.len()),
            &mut errors,
        );
        let found: Vec<String> = errors.into_errors().iter().map(ToString::to_string).collect();
        assert_eq!(found, ["map[k]: Forbidden: 0", "pods[0]: Forbidden: 1"]);
    }

    #[test]
    fn metadata_keeps_known_fields_only() {
        let metadata = json!({"name": "a", "foo": 1, "creationTimestamp": null});
        let mut value = json!({"pods": [{"metadata": metadata, "spec": {"b": 1}}, {"metadata": {"labels": "x"}}]});
        let mut unknown = Vec::new();
        prune_metadata(&mut value, &node(), &mut unknown);
        assert_eq!(unknown, ["pods[0].metadata.foo"]);
        let expected = json!({"pods": [{"metadata": {"name": "a"}, "spec": {"b": 1}}, {"metadata": {"labels": "x"}}]});
        assert_eq!(value, expected);
    }

    #[test]
    fn unknown_fields_have_a_limit() {
        let pods = vec![json!({"metadata": {"foo": 1}}); 2 * JSON_UNKNOWN_FIELDS_REPORTED_MAX];
        let mut unknown = Vec::new();
        prune_metadata(&mut json!({ "pods": pods }), &node(), &mut unknown);
        assert_eq!(unknown.len(), JSON_UNKNOWN_FIELDS_REPORTED_MAX);
    }
}
