//! Removes fields from an object.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use trireme_apimachinery::fields::{
    field_set::{FieldSet, Node},
    path::PathElement,
    types::Type,
};

/// Returns the value without the fields of a set. A value with nothing left becomes null.
pub(super) fn remove(of_type: Type, value: &Value, unwanted: &FieldSet) -> Value {
    match (of_type, value) {
        (Type::Struct(_) | Type::Map(_), Value::Object(fields)) => {
            let kept: Map<String, Value> = fields
                .iter()
                .filter_map(|(name, value)| {
                    let (known_name, field_type) = of_type.child(name);
                    let node = unwanted.node(&PathElement::Field(known_name));
                    Some((name.clone(), remove_below(field_type, value, node)?))
                })
                .collect();
            if kept.is_empty() {
                Value::Null
            } else {
                Value::Object(kept)
            }
        }
        (Type::Set | Type::Keyed { .. }, Value::Array(items)) => {
            let kept: Vec<Value> = items
                .iter()
                .filter_map(|item| {
                    let name = of_type.name_item(item).ok();
                    remove_below(of_type.item(), item, name.and_then(|name| unwanted.node(&name)))
                })
                .collect();
            if kept.is_empty() {
                Value::Null
            } else {
                Value::Array(kept)
            }
        }
        _ => value.clone(),
    }
}

/// Returns `None` if the value itself is removed.
fn remove_below(of_type: Type, value: &Value, unwanted: Option<&Node>) -> Option<Value> {
    match unwanted {
        None => Some(value.clone()),
        Some(node) if node.member => None,
        Some(node) => Some(remove(of_type, value, &node.children)),
    }
}

/// Restores the maps that [`remove`] has made null, where the configuration asks for an empty one.
pub(super) fn restore_empty_maps(of_type: Type, value: &mut Value, config: &Map<String, Value>) {
    if value.is_null() && config.is_empty() {
        *value = Value::Object(Map::new());
    }
    for (name, wanted) in config {
        let field_type = of_type.child(name).1;
        match (field_type, value.get_mut(name), wanted) {
            (Type::Struct(_) | Type::Map(_), Some(field), Value::Object(wanted)) => {
                restore_empty_maps(field_type, field, wanted);
            }
            (Type::Keyed { .. }, Some(Value::Array(items)), Value::Array(wanted)) => {
                let by_name: BTreeMap<_, _> = wanted
                    .iter()
                    .filter_map(|item| Some((field_type.name_item(item).ok()?, item.as_object()?)))
                    .collect();
                for item in items {
                    if let Some(wanted) = field_type.name_item(item).ok().and_then(|name| by_name.get(&name)) {
                        restore_empty_maps(field_type.item(), item, wanted);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Adds to the set each message field that contains a member. It is removed too if all its content is.
pub(super) fn with_fields_above(of_type: Type, set: &FieldSet) -> FieldSet {
    let nodes = set.nodes().iter().map(|(element, node)| {
        let member = node.member || (!node.children.is_empty() && of_type.is_field(element));
        let children = with_fields_above(of_type.below(element), &node.children);
        (element.clone(), Node { member, children })
    });
    FieldSet::from_nodes(nodes.collect())
}
