//! Removes fields that a schema does not declare.

use std::fmt::Write as _;

use serde_json::{Map, Value};
use trireme_proto::limits::JSON_UNKNOWN_FIELDS_REPORTED_MAX;

use super::OBJECT_FIELDS;
use crate::{
    field_error::shown_path,
    node::{Additional, Node},
};

/// Removes unknown fields of an object, and returns their paths, sorted.
///
/// `apiVersion`, `kind` and `metadata` stay, in embedded resources too, and in `value` itself if it `is_resource`.
pub(crate) fn prune(value: &mut Value, node: &Node, is_resource: bool) -> Vec<String> {
    let mut pruner = Pruner::default();
    match value {
        Value::Object(fields) if is_resource => pruner.object(fields, node, node.preserves_unknown, true),
        _ => pruner.value(value, Some(node), node.preserves_unknown),
    }
    pruner.unknown.sort();
    pruner.unknown
}

#[derive(Default)]
struct Pruner {
    /// Path of the current value.
    path: String,
    unknown: Vec<String>,
}

impl Pruner {
    /// Prunes a value. Without a schema it loses all fields, unless unknown ones are preserved.
    fn value(&mut self, value: &mut Value, node: Option<&Node>, preserves: bool) {
        match (value, node) {
            (Value::Object(fields), Some(node)) => self.object(fields, node, preserves, node.embedded),
            (Value::Object(fields), None) if !preserves => {
                fields.keys().for_each(|name| self.report(name));
                fields.clear();
            }
            (Value::Array(items), node) if node.is_some() || !preserves => {
                let item_node = node.and_then(|node| node.items.as_deref());
                for (index, item) in items.iter_mut().enumerate() {
                    let length = self.path.len();
                    // Writing to a string cannot fail.
                    let _ = write!(self.path, "[{index}]");
                    // The items of a list are preserved with it, even if their own schema does not say so.
                    let preserves = preserves || item_node.is_some_and(|node| node.preserves_unknown);
                    self.value(item, item_node, preserves);
                    self.path.truncate(length);
                }
            }
            _ => {}
        }
    }

    fn object(&mut self, fields: &mut Map<String, Value>, node: &Node, preserves: bool, is_resource: bool) {
        fields.retain(|name, value| {
            if is_resource && OBJECT_FIELDS.contains(&name.as_str()) {
                return true;
            }
            let child = node.field(name);
            if child.is_none() && matches!(node.additional, Additional::Unspecified) {
                if !preserves {
                    self.report(name);
                }
                return preserves;
            }
            let length = self.path.len();
            self.enter(name);
            self.value(value, child, child.is_some_and(|child| child.preserves_unknown));
            self.path.truncate(length);
            true
        });
    }

    fn report(&mut self, name: &str) {
        if self.unknown.len() < JSON_UNKNOWN_FIELDS_REPORTED_MAX {
            let length = self.path.len();
            self.enter(name);
            self.unknown.push(shown_path(&self.path).to_owned());
            self.path.truncate(length);
        }
    }

    fn enter(&mut self, name: &str) {
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{building::build, props::Props};

    #[track_caller]
    fn check(schema: &Value, mut value: Value, expected: &Value, unknown: &[&str]) {
        let node = build(Props::of(schema).expect("a schema"));
        assert_eq!(prune(&mut value, &node, true), unknown);
        assert_eq!(&value, expected);
        assert_eq!(prune(&mut value, &node, true), [""; 0], "pruned again");
        assert_eq!(&value, expected);
    }

    #[test]
    fn undeclared_fields_are_removed() {
        let schema = json!({
            "type": "object",
            "properties": {
                "spec": {"type": "object", "properties": {"a": {"type": "string"}}},
                "list": {"type": "array", "items": {"type": "object", "properties": {"a": {"type": "string"}}}},
                "map": {
                    "type": "object",
                    "additionalProperties": {"type": "object", "properties": {"a": {"type": "string"}}},
                },
                "lists": {"type": "array", "items": {"type": "array", "items": {"type": "object"}}},
            },
        });
        let value = json!({
            "apiVersion": "example.com/v1", "kind": "Foo", "metadata": {"name": "x", "unknown": 1},
            "b": 1,
            "spec": {"a": "1", "b": {"c": 1}, "metadata": {}, "kind": "x"},
            "list": [{"a": "1", "b": 1}, {"b": 1}, 5],
            "map": {"x": {"a": "1", "b": 1}},
            "lists": [[{"b": 1}]],
        });
        let expected = json!({
            "apiVersion": "example.com/v1", "kind": "Foo", "metadata": {"name": "x", "unknown": 1},
            "spec": {"a": "1"},
            "list": [{"a": "1"}, {}, 5],
            "map": {"x": {"a": "1"}},
            "lists": [[{}]],
        });
        let unknown = [
            "b",
            "list[0].b",
            "list[1].b",
            "lists[0][0].b",
            "map.x.b",
            "spec.b",
            "spec.kind",
            "spec.metadata",
        ];
        check(&schema, value, &expected, &unknown);
    }

    #[test]
    fn unknown_fields_are_preserved_down_to_the_next_declared_one() {
        let schema = json!({
            "type": "object",
            "x-kubernetes-preserve-unknown-fields": true,
            "properties": {
                "pruned": {"type": "object", "properties": {"a": {"type": "string"}}},
                "kept": {
                    "type": "object",
                    "x-kubernetes-preserve-unknown-fields": true,
                    "properties": {"a": {"type": "object", "properties": {"b": {"type": "string"}}}},
                },
                "list": {
                    "type": "array",
                    "x-kubernetes-preserve-unknown-fields": true,
                    "items": {"type": "object", "properties": {"a": {"type": "object"}}},
                },
            },
        });
        let value = json!({
            "other": {"a": {"b": [{"c": 1}]}},
            "pruned": {"a": "1", "b": 1},
            "kept": {"x": {"y": 1}, "a": {"b": "1", "c": 1}},
            "list": [{"x": 1, "a": {"y": 1}}],
        });
        let expected = json!({
            "other": {"a": {"b": [{"c": 1}]}},
            "pruned": {"a": "1"},
            "kept": {"x": {"y": 1}, "a": {"b": "1"}},
            "list": [{"x": 1, "a": {}}],
        });
        check(&schema, value, &expected, &["kept.a.c", "list[0].a.y", "pruned.b"]);
    }

    #[test]
    fn maps_of_anything_keep_their_keys_only() {
        for additional in [true, false] {
            let schema = json!({
                "type": "object",
                "properties": {"map": {"type": "object", "additionalProperties": additional}},
            });
            let value = json!({"map": {"a": {"b": 1}, "c": 1, "d": [{"e": 1}]}});
            let expected = json!({"map": {"a": {}, "c": 1, "d": [{}]}});
            check(&schema, value, &expected, &["map.a.b", "map.d[0].e"]);
        }
    }

    #[test]
    fn embedded_resources_keep_their_metadata() {
        let schema = json!({
            "type": "object",
            "properties": {
                "pod": {
                    "type": "object",
                    "x-kubernetes-embedded-resource": true,
                    "properties": {"spec": {"type": "object"}, "metadata": {"type": "object"}},
                },
            },
        });
        let value = json!({"pod": {"kind": "Pod", "metadata": {"a": 1}, "spec": {"b": 1}, "status": {}}});
        let expected = json!({"pod": {"kind": "Pod", "metadata": {"a": 1}, "spec": {}}});
        check(&schema, value, &expected, &["pod.spec.b", "pod.status"]);
    }

    #[test]
    fn a_long_path_is_cut_off() {
        let schema = json!({"type": "object", "additionalProperties": {"type": "object"}});
        let long = "k".repeat(2 * crate::limits::ERROR_PATH_BYTES);
        let (value, expected) = (json!({ long.as_str(): {"a": 1} }), json!({ long.as_str(): {} }));
        check(&schema, value, &expected, &[&long[..crate::limits::ERROR_PATH_BYTES]]);
    }
}
