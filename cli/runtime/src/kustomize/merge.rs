//! Merges strategic merge patches as `kustomize` does: in lists with keys, the items of the patch come first.

use serde_json::{Map, Value};
use trireme_proto::schema::{FieldSchema, MessageSchema, Shape, ValueType};

/// Directive of a map or list item.
const DIRECTIVE: &str = "$patch";

type Schema = Option<&'static MessageSchema>;

/// Merges a patch into an object. Returns `None` if the patch deletes it.
pub(super) fn merge(schema: Schema, object: Value, patch: &Value) -> Option<Value> {
    match patch {
        Value::Null => None,
        Value::Object(fields) => match fields.get(DIRECTIVE).and_then(Value::as_str) {
            Some("delete") => None,
            Some("replace") => Some(plain(patch)),
            _ => Some(Value::Object(merge_maps(schema, object, fields))),
        },
        other => Some(plain(other)),
    }
}

fn merge_maps(schema: Schema, object: Value, patch: &Map<String, Value>) -> Map<String, Value> {
    let mut merged = match object {
        Value::Object(map) => map,
        _ => Map::new(),
    };
    for (name, new) in patch.iter().filter(|(name, _)| *name != DIRECTIVE) {
        let field = schema.and_then(|schema| schema.field(name));
        let inner = match field.map(|field| field.value) {
            Some(ValueType::Message(message)) => Some(message),
            _ => None,
        };
        let old = merged.remove(name);
        let value = match (new, field) {
            (Value::Array(items), Some(field)) if field.shape == Shape::List => merge_list(field, inner, old, items),
            // The values of a map have no common schema with the map itself.
            (Value::Object(_), Some(field)) if field.shape == Shape::Map => merge(None, old.unwrap_or_default(), new),
            _ => merge(inner, old.unwrap_or_default(), new),
        };
        if let Some(value) = value {
            merged.insert(name.clone(), value);
        }
    }
    merged
}

fn merge_list(field: &FieldSchema, inner: Schema, old: Option<Value>, patch: &[Value]) -> Option<Value> {
    let replaces = patch
        .iter()
        .any(|item| item.get(DIRECTIVE).is_some_and(|directive| directive == "replace"));
    let old = match old {
        Some(Value::Array(items)) if !replaces => items,
        _ => Vec::new(),
    };
    let is_marker = |item: &Value| {
        item.as_object()
            .is_some_and(|map| map.len() == 1 && map.contains_key(DIRECTIVE))
    };
    let patch = patch.iter().filter(|item| !is_marker(item));
    let keys = match field.merge_key {
        Some(_) if field.list_map_keys.len() > 1 => field.list_map_keys.to_vec(),
        Some(key) => vec![key],
        None if field.merge => Vec::new(),
        None => return Some(patch.map(plain).collect()),
    };
    if keys.is_empty() {
        let mut merged: Vec<Value> = patch.map(plain).collect();
        merged.extend(
            old.into_iter()
                .filter(|item| !merged.contains(item))
                .collect::<Vec<_>>(),
        );
        return Some(Value::Array(merged));
    }
    let mut old: Vec<Option<Value>> = old.into_iter().map(Some).collect();
    let (mut changed, mut new) = (Vec::new(), Vec::new());
    for item in patch {
        let position = place_of(&keys, &old, item);
        let present = position.and_then(|position| old[position].take());
        let is_new = present.is_none();
        let Some(merged) = merge(inner, present.unwrap_or_default(), item) else {
            continue;
        };
        match position {
            // An item with several keys keeps its place.
            Some(position) if keys.len() > 1 => old[position] = Some(merged),
            _ if is_new && keys.len() > 1 => new.push(merged),
            _ => changed.push(merged),
        }
    }
    Some(
        new.into_iter()
            .chain(changed)
            .chain(old.into_iter().flatten())
            .collect(),
    )
}

/// Returns the position of the item that a patch item changes. A key that one of them lacks can have any value.
fn place_of(keys: &[&str], old: &[Option<Value>], item: &Value) -> Option<usize> {
    let find = |is_same: &dyn Fn(&Value, &str) -> bool| {
        old.iter().position(|old| {
            let old = old.as_ref();
            old.is_some_and(|old| keys.iter().all(|key| is_same(old, key)))
        })
    };
    let exact = find(&|old, key| old.get(key) == item.get(key));
    exact.or_else(|| {
        let first = keys.first()?;
        item.get(first)?;
        find(&|old, key| match (old.get(key), item.get(key)) {
            (Some(old), Some(new)) => old == new,
            _ => key != *first,
        })
    })
}

/// Returns a value of a patch without directives and nulls.
fn plain(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let fields = map
                .iter()
                .filter(|(name, value)| *name != DIRECTIVE && !value.is_null());
            Value::Object(fields.map(|(name, value)| (name.clone(), plain(value))).collect())
        }
        Value::Array(items) => items.iter().map(plain).collect(),
        scalar => scalar.clone(),
    }
}
