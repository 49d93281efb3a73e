//! Merges an applied configuration into the existing object.
//!
//! Fields of the configuration replace those of the object, and all others stay. Lists with identifiable items keep the
//! items of both sides in the configuration's order. Items that only the object has stay in front of the item that
//! followed them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use trireme_apimachinery::fields::{
    path::PathElement,
    types::{Type, is_void},
};

/// Merges two values. The configuration's lists must have no duplicate items.
pub(super) fn merge(of_type: Type, present: &Value, config: &Value) -> Value {
    if is_void(Some(present)) && is_void(Some(config)) {
        return config.clone();
    }
    match (of_type, present, config) {
        (Type::Struct(_) | Type::Map(_), Value::Object(present), Value::Object(config)) => {
            Value::Object(merge_fields(of_type, present, config))
        }
        (Type::Set | Type::Keyed { .. }, Value::Array(present), Value::Array(config)) => {
            Value::Array(merge_items(of_type, present, config))
        }
        // Null has no effect on a value that is owned in parts.
        (Type::Struct(_) | Type::Map(_), Value::Object(_), Value::Null)
        | (Type::Set | Type::Keyed { .. }, Value::Array(_), Value::Null) => present.clone(),
        _ => config.clone(),
    }
}

fn merge_fields(of_type: Type, present: &Map<String, Value>, config: &Map<String, Value>) -> Map<String, Value> {
    let kept = present.iter().filter(|(name, _)| !config.contains_key(name.as_str()));
    let mut merged: Map<String, Value> = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    for (name, value) in config {
        let value = match present.get(name) {
            Some(present) => merge(of_type.child(name).1, present, value),
            None => value.clone(),
        };
        merged.insert(name.clone(), value);
    }
    merged
}

/// Merges the items of two lists in order.
struct Merging<'a> {
    of_type: Type,
    /// Items of the object by name, or `None` for a duplicate name, which would be ambiguous.
    present: BTreeMap<&'a PathElement, Option<&'a Value>>,
    /// Names of the configuration's items.
    wanted: BTreeSet<&'a PathElement>,
    merged: Vec<Value>,
}

impl Merging<'_> {
    /// Adds an item of the configuration, merged with the object's item.
    fn take(&mut self, name: &PathElement, config: &Value) {
        let item = match self.present.get(name) {
            Some(Some(present)) => merge(self.of_type.item(), present, config),
            Some(None) | None => config.clone(),
        };
        self.merged.push(item);
    }
}

fn merge_items(of_type: Type, present: &[Value], config: &[Value]) -> Vec<Value> {
    let named = |items| -> Vec<(PathElement, &Value)> {
        let items: std::slice::Iter<'_, Value> = items;
        items
            .filter_map(|item| Some((of_type.name_item(item).ok()?, item)))
            .collect()
    };
    let (present, config) = (named(present.iter()), named(config.iter()));
    let mut present_by_name: BTreeMap<&PathElement, Option<&Value>> = BTreeMap::new();
    for (name, item) in &present {
        present_by_name
            .entry(name)
            .and_modify(|item| *item = None)
            .or_insert(Some(item));
    }
    let mut shared = config
        .iter()
        .map(|(name, _)| name)
        .filter(|name| present_by_name.contains_key(name))
        .collect::<Vec<_>>()
        .into_iter()
        .peekable();
    let mut merging = Merging {
        of_type,
        wanted: config.iter().map(|(name, _)| name).collect(),
        present: present_by_name.clone(),
        merged: Vec::with_capacity(present.len().max(config.len())),
    };
    let mut taken: BTreeSet<&PathElement> = BTreeSet::new();
    let mut present = present.iter().peekable();
    let mut config = config.iter().peekable();
    loop {
        match (present.peek().copied(), config.peek().copied()) {
            (None, None) => return merging.merged,
            // An item that only the object has stays in front of the items that followed it.
            (Some((name, item)), _) if !merging.wanted.contains(name) => {
                merging.merged.push((*item).clone());
                present.next();
            }
            // An item of both sides, at another position in the configuration.
            (Some((name, _)), Some((wanted, _)))
                if name != wanted && shared.peek().is_some_and(|next| *next != name) =>
            {
                present.next();
            }
            (Some((name, _)), wanted) => {
                let is_wanted_now = wanted.is_some_and(|(wanted, _)| wanted == name);
                if is_wanted_now || taken.contains(name) {
                    present.next();
                }
                if let Some((wanted, item)) = wanted {
                    merging.take(wanted, item);
                    taken.insert(wanted);
                    shared.next_if_eq(&wanted);
                    config.next();
                }
            }
            (None, Some((wanted, item))) => {
                merging.take(wanted, item);
                config.next();
            }
        }
    }
}
