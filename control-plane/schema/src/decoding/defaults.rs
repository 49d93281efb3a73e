//! Fills in the defaults of a schema.

use serde_json::{Map, Value};

use crate::{
    limits,
    node::{DefaultValue, Node},
};

/// Fills in the defaults of missing fields, and of fields that are null but not nullable.
///
/// There is a limit on their total size. An object with more is too large to be stored anyway.
pub(crate) fn apply(value: &mut Value, node: &Node) {
    let mut filler = DefaultSetter {
        room_bytes: limits::DEFAULTS_SIZE_BYTES,
        objects: 0,
    };
    filler.value(value, node);
}

struct DefaultSetter {
    /// Bytes that further defaults may have.
    room_bytes: usize,
    /// Objects with members that defaults have made.
    objects: usize,
}

impl DefaultSetter {
    fn value(&mut self, value: &mut Value, node: &Node) {
        if !node.contents.defaults {
            return;
        }
        match value {
            Value::Object(fields) => self.object(fields, node),
            Value::Array(items) => {
                if let Some(node) = &node.items {
                    items.iter_mut().for_each(|item| self.present(item, node));
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    fn object(&mut self, fields: &mut Map<String, Value>, node: &Node) {
        for (name, property) in &node.properties {
            if let Some(default) = &property.default
                && !fields.contains_key(&**name)
                && let Some(value) = self.copy(default)
            {
                self.objects += usize::from(fields.is_empty());
                fields.insert((**name).to_owned(), value);
            }
        }
        for (name, value) in fields {
            if let Some(node) = node.field(name) {
                self.present(value, node);
            }
        }
    }

    /// Fills in a value that is there, but may be null.
    fn present(&mut self, value: &mut Value, node: &Node) {
        if let Some(default) = &node.default
            && value.is_null()
            && !node.nullable
            && let Some(default) = self.copy(default)
        {
            *value = default;
        }
        self.value(value, node);
    }

    /// Returns `None` if the limit is reached.
    fn copy(&mut self, default: &DefaultValue) -> Option<Value> {
        if self.objects > limits::DEFAULTS_OBJECTS {
            return None;
        }
        self.room_bytes = self.room_bytes.checked_sub(default.size_bytes)?;
        self.objects += default.objects;
        Some(default.value.clone())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{building::build, props::Props};

    fn filled(schema: &Value, mut value: Value) -> Value {
        let node = build(Props::of(schema).expect("a schema"));
        apply(&mut value, &node);
        let once = value.clone();
        apply(&mut value, &node);
        assert_eq!(value, once, "filled again");
        value
    }

    #[test]
    fn missing_fields_get_their_defaults() {
        let text = |default: &str| json!({"type": "string", "default": default});
        let schema = json!({
            "type": "object",
            "properties": {
                "a": text("A"),
                "b": {"type": "object", "properties": {"c": text("C")}},
                "d": {"type": "object", "default": {}, "properties": {"e": text("E"), "f": {"type": "string"}}},
                "list": {"type": "array", "items": {"type": "object", "properties": {"g": text("G")}}},
                "map": {"type": "object", "additionalProperties": {"type": "object", "properties": {"h": text("H")}}},
            },
        });
        assert_eq!(filled(&schema, json!({})), json!({"a": "A", "d": {"e": "E"}}));
        let value =
            json!({"a": "x", "b": {}, "d": {"e": "y", "f": "z"}, "list": [{}, {"g": "x"}, 1], "map": {"k": {}}});
        let expected = json!({
            "a": "x", "b": {"c": "C"}, "d": {"e": "y", "f": "z"}, "list": [{"g": "G"}, {"g": "x"}, 1],
            "map": {"k": {"h": "H"}},
        });
        assert_eq!(filled(&schema, value), expected);
    }

    #[test]
    fn nulls_get_defaults_unless_they_are_allowed() {
        let schema = json!({
            "type": "object",
            "properties": {
                "a": {"type": "string", "default": "A"},
                "b": {"type": "string", "default": "B", "nullable": true},
                "list": {"type": "array", "items": {"type": "string", "default": "C"}},
                "map": {"type": "object", "additionalProperties": {"type": "string", "default": "D"}},
                "plain": {"type": "array", "items": {"type": "string"}},
            },
        });
        let value = json!({"a": null, "b": null, "list": [null], "map": {"x": null}, "plain": [null]});
        let expected = json!({"a": "A", "b": null, "list": ["C"], "map": {"x": "D"}, "plain": [null]});
        assert_eq!(filled(&schema, value), expected);
    }

    #[test]
    fn defaults_end_just_beyond_the_limit_of_objects() {
        let item = json!({"type": "object", "properties": {"a": {"type": "boolean", "default": true}}});
        let schema = json!({"type": "object", "properties": {"list": {"type": "array", "items": item}}});
        let most = limits::DEFAULTS_OBJECTS;
        let mut value = json!({"list": vec![json!({}); most + 2]});
        apply(&mut value, &build(Props::of(&schema).expect("a schema")));
        assert_eq!(value["list"][most], json!({"a": true}));
        assert_eq!(value["list"][most + 1], json!({}));
    }

    /// A default below a list is added to each item, so a small object could grow without bounds.
    #[test]
    fn defaults_have_a_limit() {
        let large = "x".repeat(1 << 20);
        let schema = json!({
            "type": "object",
            "properties": {
                "list": {"type": "array", "items": {"type": "object",
                    "properties": {"a": {"type": "string", "default": large}}}},
            },
        });
        let node = build(Props::of(&schema).expect("a schema"));
        let count = limits::DEFAULTS_SIZE_BYTES >> 20;
        let mut value = json!({"list": vec![json!({}); count]});
        apply(&mut value, &node);
        let filled = value["list"]
            .as_array()
            .expect("a list")
            .iter()
            .filter(|item| item["a"].is_string());
        assert_eq!(filled.count(), count - 1);
    }
}
