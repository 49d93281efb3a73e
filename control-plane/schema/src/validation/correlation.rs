//! Finds the old version of each part of a changed object.
//!
//! An invalid part may stay if it did not change, and transition rules compare both versions. Items of a list
//! correspond only if keys identify them.

use std::collections::HashMap;

use serde_json::Value;

use crate::{
    node::{ListType, Node},
    text,
};

/// Old version of a value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Old<'a> {
    pub(crate) value: &'a Value,
    node: &'a Node,
}

/// Old items of a list by their keys.
#[derive(Debug, Default)]
pub(crate) struct OldItems<'a> {
    /// Items that were not taken yet, the first one last.
    by_key: HashMap<String, Vec<Old<'a>>>,
    keys: &'a [String],
}

impl<'a> Old<'a> {
    /// Begins with the old version of the whole.
    pub(crate) fn new(value: &'a Value, node: &'a Node) -> Self {
        Self { value, node }
    }

    /// Returns the old value of a field with a schema.
    pub(crate) fn field(self, name: &str) -> Option<Self> {
        Some(Self::new(self.value.get(name)?, self.node.field(name)?))
    }

    /// Returns the old items, if keys identify them.
    pub(crate) fn items(self) -> OldItems<'a> {
        let (Value::Array(items), Some(node), ListType::Map) = (self.value, &self.node.items, self.node.list_type)
        else {
            return OldItems::default();
        };
        let keys = &self.node.list_map_keys;
        let mut by_key: HashMap<String, Vec<Self>> = HashMap::with_capacity(items.len());
        for item in items.iter().rev() {
            if let Some(key) = key_of(item, keys) {
                by_key.entry(key).or_default().push(Self::new(item, node));
            }
        }
        OldItems { by_key, keys }
    }

    /// True if the value is the same as before. Lists with keys may have another order. As in Kubernetes, an object
    /// with fields that have no schema counts as changed.
    pub(crate) fn equals(self, new: &Value) -> bool {
        match (self.value, new) {
            (Value::Object(old), Value::Object(fields)) => {
                let is_same = |(name, new): (&String, &Value)| self.field(name).is_some_and(|old| old.equals(new));
                old.len() == fields.len() && fields.iter().all(is_same)
            }
            (Value::Array(old), Value::Array(items)) if self.node.list_type == ListType::Map => {
                let mut old_items = self.items();
                old.len() == items.len()
                    && items
                        .iter()
                        .all(|item| old_items.take(item).is_some_and(|old| old.equals(item)))
            }
            (old, new) => old == new,
        }
    }
}

impl<'a> OldItems<'a> {
    /// Removes and returns the old version of an item. Items with the same key correspond in their order. If they shared
    /// one old item, each of many small duplicates would cost as much as that item is large.
    pub(crate) fn take(&mut self, item: &Value) -> Option<Old<'a>> {
        if self.by_key.is_empty() {
            return None;
        }
        self.by_key.get_mut(&key_of(item, self.keys)?)?.pop()
    }
}

/// Returns the values of an item's keys as text. All must be there and be scalars.
fn key_of(item: &Value, keys: &[String]) -> Option<String> {
    let mut text = String::new();
    for key in keys {
        let value = item.get(key)?;
        if value.is_null() || value.is_array() || value.is_object() {
            return None;
        }
        // Quotes keep texts apart from numbers, and zero bytes keep the keys apart.
        text.push_str(&text::in_error(value));
        text.push('\0');
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{building::build, props::Props};

    fn node() -> Node {
        let item = json!({
            "type": "object",
            "properties": {"name": {"type": "string"}, "port": {"type": "integer"}, "note": {"type": "string"}},
        });
        let schema = json!({
            "type": "object",
            "properties": {
                "map": {
                    "type": "array", "items": item,
                    "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name", "port"],
                },
                "atomic": {"type": "array", "items": item},
                "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            },
        });
        build(Props::of(&schema).expect("a schema"))
    }

    #[test]
    fn items_correspond_by_their_keys() {
        let node = node();
        let list = json!([{"name": "a", "port": 1, "note": "x"}, {"name": "a"}, {"name": "b", "port": 1}, 5]);
        let value = json!({"map": list, "atomic": list});
        let old = Old::new(&value, &node);
        let mut items = old.field("map").expect("a list").items();
        for other in [
            json!({"name": "a"}),
            json!({"name": "a", "port": "1"}),
            json!({"name": "c", "port": 1}),
            json!(5),
        ] {
            assert!(items.take(&other).is_none(), "{other}");
        }
        let same_keys = json!({"name": "a", "port": 1});
        assert_eq!(items.take(&same_keys).map(|old| old.value), Some(&list[0]));
        assert!(items.take(&same_keys).is_none(), "an old item has one new version");
        assert!(old.field("atomic").expect("a list").items().take(&list[0]).is_none());
    }

    #[test]
    fn the_order_of_a_map_is_no_change() {
        let node = node();
        let items = [json!({"name": "a", "port": 1}), json!({"name": "b", "port": 1})];
        let [one, two] = &items;
        for (old, new, is_same) in [
            (json!({"map": [one, two]}), json!({"map": [two, one]}), true),
            (json!({"map": [one, two]}), json!({"map": [one]}), false),
            (json!({"map": [one]}), json!({"map": [two]}), false),
            (json!({"atomic": [one, two]}), json!({"atomic": [one, two]}), true),
            (json!({"atomic": [one, two]}), json!({"atomic": [two, one]}), false),
            (json!({"any": {}}), json!({"any": {}}), true),
            (json!({"any": {"a": 1}}), json!({"any": {"a": 1}}), false),
        ] {
            assert_eq!(Old::new(&old, &node).equals(&new), is_same, "{old} {new}");
        }
    }
}
