//! Applies Kubernetes' strategic merge patches.
//!
//! Objects are merged field by field, and `null` deletes. Lists of objects with a merge key are merged item by item,
//! and other lists are replaced. Directives in the patch delete, replace, retain and sort. The kind's schema defines
//! merge keys. Fields outside the schema follow the rules for unknown fields: objects are merged, lists replaced.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use trireme_proto::schema::MessageSchema;

use super::PatchError;
use crate::{
    json, limits,
    patch::schema_lookup::{FieldRule, ListRule, field_rule},
};

/// Directive in an object or list item: `replace`, `delete` or `merge`.
const DIRECTIVE: &str = "$patch";
/// Directive in an object: the only fields to keep.
const RETAIN_KEYS: &str = "$retainKeys";
/// Prefix of a list field's name: scalars to delete from the list.
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList/";
/// Prefix of a list field's name: order of its items.
const ELEMENT_ORDER: &str = "$setElementOrder/";

type Schema = Option<&'static MessageSchema>;
type Fields = Map<String, Value>;

/// Directive of an object or list item.
enum Directive {
    Merge,
    Replace,
    Delete,
}

/// Applies a patch to an object.
pub(super) fn apply(schema: Schema, current: &Value, patch: &Fields) -> Result<Value, PatchError> {
    let current = current.as_object().cloned().unwrap_or_default();
    merge_objects(schema, current, patch, &mut 0).map(Value::Object)
}

/// Merges two objects. `reread` counts the bytes for [`limits::PATCH_REREAD_BYTES`].
fn merge_objects(
    schema: Schema,
    mut current: Fields,
    patch: &Fields,
    reread: &mut usize,
) -> Result<Fields, PatchError> {
    match directive(patch)? {
        Directive::Merge => {}
        Directive::Replace => return Ok(without_directives(patch)),
        Directive::Delete => return Ok(Fields::new()),
    }
    retain_keys(&mut current, patch)?;
    for name in list_fields_with_directives(patch) {
        if let Some(merged) = merge_directed_list(schema, current.remove(name), patch, name, reread)? {
            current.insert(name.to_owned(), merged);
        }
    }
    for (name, value) in patch {
        let directed = patch.contains_key(&format!("{DELETE_FROM_LIST}{name}"))
            || patch.contains_key(&format!("{ELEMENT_ORDER}{name}"));
        if is_directive(name) || (directed && !value.is_object()) {
            continue;
        }
        if value.is_null() {
            current.remove(name);
            continue;
        }
        let merged = merge_values(&field_rule(schema, name), current.remove(name), value, reread)?;
        current.insert(name.clone(), merged);
    }
    Ok(current)
}

/// Merges two values. If the object has no value of this type, the patch is merged into an empty one, so that applying
/// it again has no effect.
fn merge_values(
    rule: &FieldRule,
    current: Option<Value>,
    patch: &Value,
    reread: &mut usize,
) -> Result<Value, PatchError> {
    match patch {
        Value::Object(patch) => {
            let current = match current {
                Some(Value::Object(current)) if !rule.replace => current,
                _ => Fields::new(),
            };
            merge_objects(rule.message, current, patch, reread).map(Value::Object)
        }
        Value::Array(patch) => match &rule.list {
            ListRule::Replace => Ok(replacement(patch)),
            ListRule::Set | ListRule::ByKey { .. } => {
                let current = match current {
                    Some(Value::Array(current)) => current,
                    _ => Vec::new(),
                };
                merge_lists(rule, current, patch, None, reread)
            }
        },
        scalar => Ok(scalar.clone()),
    }
}

/// Returns the list fields that directives with a prefix refer to.
fn list_fields_with_directives(patch: &Fields) -> BTreeSet<&str> {
    patch
        .keys()
        .filter_map(|name| {
            name.strip_prefix(DELETE_FROM_LIST)
                .or_else(|| name.strip_prefix(ELEMENT_ORDER))
        })
        .collect()
}

/// Merges a list with its directives: scalars to delete, and the order. Returns `None` if neither object nor patch has
/// the list, because directives alone do not create one.
fn merge_directed_list(
    schema: Schema,
    current: Option<Value>,
    patch: &Fields,
    name: &str,
    reread: &mut usize,
) -> Result<Option<Value>, PatchError> {
    let rule = field_rule(schema, name);
    let deleted = list_at(patch, &format!("{DELETE_FROM_LIST}{name}"))?;
    let order = list_at(patch, &format!("{ELEMENT_ORDER}{name}"))?;
    let items = list_at(patch, name)?.map_or(&[][..], Vec::as_slice);
    let mut current = match current {
        None if !patch.contains_key(name) => return Ok(None),
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    };
    if let Some(deleted) = deleted {
        let deleted: BTreeSet<String> = deleted.iter().map(Value::to_string).collect();
        current.retain(|item| !deleted.contains(&item.to_string()));
    }
    let merged = match (&rule.list, patch.get(name)) {
        (_, Some(Value::Null)) => Value::Array(Vec::new()),
        (ListRule::Replace, Some(_)) => replacement(items),
        (ListRule::Replace, None) => Value::Array(current),
        (ListRule::Set | ListRule::ByKey { .. }, _) => {
            merge_lists(&rule, current, items, order.map(Vec::as_slice), reread)?
        }
    };
    Ok(Some(merged))
}

/// Merges lists item by item, and sorts the result by `order`, or else by the patch. Items that only the object has
/// keep their position among their neighbours.
fn merge_lists(
    rule: &FieldRule,
    current: Vec<Value>,
    patch: &[Value],
    order: Option<&[Value]>,
    reread: &mut usize,
) -> Result<Value, PatchError> {
    let key = |item: &Value| item_key(rule, item);
    let mut items = keyed(current, &key)?;
    let before = places_of(&items);

    let directives = patch.iter().map(item_directive).collect::<Result<Vec<_>, _>>()?;
    if directives
        .iter()
        .any(|directive| matches!(directive, Directive::Replace))
    {
        items.clear();
    }
    let mut kept: Vec<(String, &Value)> = Vec::new();
    let mut deleted = BTreeSet::new();
    for (item, directive) in patch.iter().zip(directives) {
        match directive {
            Directive::Delete => {
                deleted.insert(key(item)?);
            }
            Directive::Merge => kept.push((key(item)?, item)),
            // Only a marker without an item.
            Directive::Replace => {}
        }
    }
    items.retain(|(key, _)| !deleted.contains(key));
    merge_kept(rule, &mut items, &kept, reread)?;

    let patch_order = match order {
        Some(order) => order.iter().map(key).collect::<Result<Vec<_>, _>>()?,
        None => kept.iter().map(|(key, _)| key.clone()).collect(),
    };
    if order.is_some_and(|order| !order.is_empty()) {
        must_be_ordered(&kept, &patch_order)?;
    }
    Ok(Value::Array(in_order(items, &patch_order, &before)))
}

/// Merges the items of a patch into a list, one after the other. New items are appended.
fn merge_kept(
    rule: &FieldRule,
    items: &mut Vec<(String, Value)>,
    kept: &[(String, &Value)],
    reread: &mut usize,
) -> Result<(), PatchError> {
    let (mut unchanged, mut changed) = (Places::default(), Places::default());
    for (place, (key, item)) in items.iter().enumerate() {
        unchanged.insert(key, further_keys(rule, item), place);
    }
    for (key, patch) in kept {
        let further = further_keys(rule, patch);
        let place = place_for(key, further.as_deref(), &unchanged, &changed).unwrap_or_else(|| {
            items.push((key.clone(), Value::Null));
            items.len() - 1
        });
        let item = &mut items[place].1;
        let is_repeated = changed.contains(key, place);
        if !is_repeated {
            unchanged.remove(key, further_keys(rule, item), place);
        } else if reads_list(rule.message, patch) {
            *reread += json::value_size(item);
            if *reread > limits::PATCH_REREAD_BYTES {
                return Err(malformed(format_args!("too many items of a list have the key {key}")));
            }
        }
        let present = std::mem::take(item);
        *item = merge_items(rule, present, patch, reread)?;
        if !is_repeated {
            changed.insert(key, further_keys(rule, item), place);
        }
    }
    Ok(())
}

/// Finds the indexes of list items by merge key and [`further_keys`]. `None` stands for any further keys.
#[derive(Default)]
struct Places(BTreeSet<(String, Option<String>, usize)>);

impl Places {
    fn insert(&mut self, key: &str, further: Option<String>, place: usize) {
        if further.is_some() {
            self.0.insert((key.to_owned(), further, place));
        }
        self.0.insert((key.to_owned(), None, place));
    }

    fn remove(&mut self, key: &str, further: Option<String>, place: usize) {
        if further.is_some() {
            self.0.remove(&(key.to_owned(), further, place));
        }
        self.0.remove(&(key.to_owned(), None, place));
    }

    fn contains(&self, key: &str, place: usize) -> bool {
        self.0.contains(&(key.to_owned(), None, place))
    }

    fn first(&self, key: &str, further: Option<&str>) -> Option<usize> {
        let entry = |place: usize| (key.to_owned(), further.map(str::to_owned), place);
        let mut found = self.0.range(entry(0)..=entry(usize::MAX));
        found.next().map(|(_, _, place)| *place)
    }
}

/// Returns the keys that an item has besides its merge key, as text. Returns `None` for a list with only one key.
fn further_keys(rule: &FieldRule, item: &Value) -> Option<String> {
    match &rule.list {
        ListRule::ByKey { merge_key, all_keys } if all_keys.len() > 1 => {
            let names = all_keys.iter().copied().filter(|name| name != merge_key);
            let given = names.filter_map(|name| item.get(name).map(|value| format!("{name}={value},")));
            Some(given.collect())
        }
        _ => None,
    }
}

/// Returns the index of the item that a patch item changes, or `None` for a new item.
///
/// Several items can have the same merge key and differ in other keys. The choice is an item with equal values for all
/// keys, else an item that the patch has not changed yet, because keys can change too, else an item without
/// contradicting keys.
fn place_for(key: &str, further: Option<&str>, unchanged: &Places, changed: &Places) -> Option<usize> {
    if further.is_none() {
        return changed.first(key, None).or_else(|| unchanged.first(key, None));
    }
    unchanged
        .first(key, further)
        .or_else(|| unchanged.first(key, None))
        .or_else(|| changed.first(key, further.filter(|text| !text.is_empty())))
}

/// True if merging a patch reads a whole list of the object. The cost of all other patches depends only on their size.
fn reads_list(schema: Schema, patch: &Value) -> bool {
    patch.as_object().is_some_and(|fields| {
        !list_fields_with_directives(fields).is_empty()
            || fields.iter().any(|(name, value)| {
                let rule = field_rule(schema, name);
                !matches!(rule.list, ListRule::Replace) || reads_list(rule.message, value)
            })
    })
}

/// Merges one list item.
fn merge_items(rule: &FieldRule, current: Value, patch: &Value, reread: &mut usize) -> Result<Value, PatchError> {
    match patch {
        Value::Object(patch) => {
            let current = match current {
                Value::Object(current) => current,
                _ => Fields::new(),
            };
            merge_objects(rule.message, current, patch, reread).map(Value::Object)
        }
        scalar => Ok(scalar.clone()),
    }
}

/// Sorts the items named by `patch_order`. The others stay in front of the named item that followed them.
fn in_order(items: Vec<(String, Value)>, patch_order: &[String], before: &BTreeMap<String, usize>) -> Vec<Value> {
    let mut rank: BTreeMap<&str, usize> = BTreeMap::new();
    for (position, key) in patch_order.iter().enumerate() {
        rank.entry(key).or_insert(position);
    }
    let (mut named, others): (Vec<_>, Vec<_>) = items.into_iter().partition(|(key, _)| rank.contains_key(key.as_str()));
    named.sort_by_key(|(key, _)| rank[key.as_str()]);
    let mut others = others.into_iter().peekable();
    let mut ordered = Vec::new();
    for (key, item) in named {
        let place = before.get(&key);
        while let Some((_, other)) = others.next_if(|(other, _)| match (before.get(other), place) {
            (Some(other), Some(place)) => other < place,
            _ => false,
        }) {
            ordered.push(other);
        }
        ordered.push(item);
    }
    ordered.extend(others.map(|(_, item)| item));
    ordered
}

/// Returns items with their keys. Duplicate scalars are removed. Duplicate objects stay, because some lists allow two
/// items with the same key, such as a TCP and a UDP port.
fn keyed(
    items: Vec<Value>,
    key: &impl Fn(&Value) -> Result<String, PatchError>,
) -> Result<Vec<(String, Value)>, PatchError> {
    let mut seen = BTreeSet::new();
    let mut keyed = Vec::with_capacity(items.len());
    for item in items {
        let key = key(&item)?;
        if seen.insert(key.clone()) || item.is_object() {
            keyed.push((key, item));
        }
    }
    Ok(keyed)
}

/// Returns the first index of each key.
fn places_of(items: &[(String, Value)]) -> BTreeMap<String, usize> {
    let mut places = BTreeMap::new();
    for (place, (key, _)) in items.iter().enumerate() {
        places.entry(key.clone()).or_insert(place);
    }
    places
}

/// Returns the key of a list item.
fn item_key(rule: &FieldRule, item: &Value) -> Result<String, PatchError> {
    match (&rule.list, item) {
        (ListRule::ByKey { merge_key, .. }, Value::Object(fields)) => match fields.get(*merge_key) {
            Some(value) => Ok(value.to_string()),
            None => Err(malformed(format_args!(
                "an item of a list has no {merge_key:?}: {item}"
            ))),
        },
        (ListRule::ByKey { merge_key, .. }, _) => Err(malformed(format_args!(
            "items of a list with the key {merge_key:?} must be objects, not {item}"
        ))),
        (ListRule::Set | ListRule::Replace, Value::Object(_) | Value::Array(_)) => Err(malformed(format_args!(
            "items of a list of scalars must be scalars, not {item}"
        ))),
        (ListRule::Set | ListRule::Replace, _) => Ok(item.to_string()),
    }
}

/// Checks that the items of a patch are in the order that the patch requests.
fn must_be_ordered(items: &[(String, &Value)], order: &[String]) -> Result<(), PatchError> {
    let mut order = order.iter();
    for (key, _) in items {
        if !order.any(|ordered| ordered == key) {
            return Err(malformed(format_args!(
                "the list and its {ELEMENT_ORDER} do not agree about {key}"
            )));
        }
    }
    Ok(())
}

/// Removes the fields that the patch does not retain.
fn retain_keys(current: &mut Fields, patch: &Fields) -> Result<(), PatchError> {
    let Some(retained) = list_at(patch, RETAIN_KEYS)? else {
        return Ok(());
    };
    let retained: BTreeSet<&str> = retained.iter().filter_map(Value::as_str).collect();
    for (name, value) in patch {
        if !is_directive(name) && !value.is_null() && !retained.contains(name.as_str()) {
            return Err(malformed(format_args!(
                "{name:?} is set but not among its {RETAIN_KEYS}"
            )));
        }
    }
    current.retain(|name, _| retained.contains(name.as_str()));
    Ok(())
}

fn item_directive(item: &Value) -> Result<Directive, PatchError> {
    item.as_object().map_or(Ok(Directive::Merge), directive)
}

fn directive(patch: &Fields) -> Result<Directive, PatchError> {
    match patch.get(DIRECTIVE).map(Value::as_str) {
        None | Some(Some("merge")) => Ok(Directive::Merge),
        Some(Some("replace")) => Ok(Directive::Replace),
        Some(Some("delete")) => Ok(Directive::Delete),
        Some(_) => Err(malformed(format_args!(
            "unknown {DIRECTIVE} directive {}",
            patch[DIRECTIVE]
        ))),
    }
}

fn list_at<'a>(patch: &'a Fields, name: &str) -> Result<Option<&'a Vec<Value>>, PatchError> {
    match patch.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Array(items)) => Ok(Some(items)),
        Some(_) => Err(malformed(format_args!("{name:?} must be a list"))),
    }
}

/// Returns a list that replaces another, without items that are only directives.
fn replacement(items: &[Value]) -> Value {
    let is_item = |item: &&Value| matches!(item_directive(item), Ok(Directive::Merge) | Err(_));
    Value::Array(items.iter().filter(is_item).map(plain).collect())
}

/// Returns the fields of a patch as a new object, without directives and nulls.
fn without_directives(patch: &Fields) -> Fields {
    patch
        .iter()
        .filter(|(name, value)| !is_directive(name) && !value.is_null())
        .map(|(name, value)| (name.clone(), plain(value)))
        .collect()
}

/// Returns a value of a patch without directives.
fn plain(value: &Value) -> Value {
    match value {
        Value::Object(fields) if matches!(directive(fields), Ok(Directive::Delete)) => Value::Object(Fields::new()),
        Value::Object(fields) => Value::Object(without_directives(fields)),
        Value::Array(items) => replacement(items),
        scalar => scalar.clone(),
    }
}

fn is_directive(name: &str) -> bool {
    name == DIRECTIVE || name == RETAIN_KEYS || name.starts_with(DELETE_FROM_LIST) || name.starts_with(ELEMENT_ORDER)
}

fn malformed(why: std::fmt::Arguments<'_>) -> PatchError {
    PatchError::Malformed(why.to_string())
}

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
