//! Compares two versions of an object field by field.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use trireme_apimachinery::fields::{
    field_set::{FieldSet, Node},
    path::PathElement,
    types::{Type, is_void},
};

/// Differences between two versions. The three sets are disjoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Fields only in the new version.
    pub added: FieldSet,
    /// Fields in both versions with different values.
    pub modified: FieldSet,
    /// Fields only in the old version.
    pub removed: FieldSet,
}

/// Changes at and below one element.
#[derive(Default)]
struct Change {
    added: Node,
    modified: Node,
    removed: Node,
}

/// Collects the changes below one value.
#[derive(Default)]
struct Changes {
    added: Vec<(PathElement, Node)>,
    modified: Vec<(PathElement, Node)>,
    removed: Vec<(PathElement, Node)>,
}

impl Comparison {
    /// Compares two objects of the same type.
    pub(super) fn of(of_type: Type, old: &Value, new: &Value) -> Self {
        let change = compare(of_type, Some(old), Some(new));
        Self {
            added: change.added.children,
            modified: change.modified.children,
            removed: change.removed.children,
        }
    }

    /// True if there are no differences.
    pub fn is_same(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }

    /// Applies `filter` to each of the sets.
    #[must_use]
    pub(super) fn filtered(self, filter: impl Fn(FieldSet) -> FieldSet) -> Self {
        Self {
            added: filter(self.added),
            modified: filter(self.modified),
            removed: filter(self.removed),
        }
    }

    /// Returns the fields with a new value.
    #[must_use]
    pub(super) fn set(&self) -> FieldSet {
        self.added.union(&self.modified)
    }
}

impl Changes {
    fn push(&mut self, element: &PathElement, change: Change) {
        let Change {
            added,
            modified,
            removed,
        } = change;
        for (list, node) in [
            (&mut self.added, added),
            (&mut self.modified, modified),
            (&mut self.removed, removed),
        ] {
            if !node.is_empty() {
                list.push((element.clone(), node));
            }
        }
    }

    fn into_change(self) -> Change {
        let node = |nodes| Node {
            member: false,
            children: FieldSet::from_nodes(nodes),
        };
        Change {
            added: node(self.added),
            modified: node(self.modified),
            removed: node(self.removed),
        }
    }
}

/// At least one of the values must be present.
fn compare(of_type: Type, old: Option<&Value>, new: Option<&Value>) -> Change {
    if (old.is_some() && old == new) || (old.is_none() && is_nothing(of_type, new)) {
        return Change::default();
    }
    if (is_void(old) && is_void(new)) || !is_in_parts(of_type, old) || !is_in_parts(of_type, new) {
        return compare_whole(old, new);
    }
    let mut change = match of_type {
        Type::Set | Type::Keyed { .. } => compare_items(of_type, items_of(old), items_of(new)),
        Type::Struct(_) | Type::Map(_) | Type::Leaf => compare_fields(of_type, fields_of(old), fields_of(new)),
    };
    change.added.member = old.is_none();
    change.removed.member = new.is_none();
    change
}

/// True if the value is an object or list as its type expects. Null fits every type.
fn is_in_parts(of_type: Type, value: Option<&Value>) -> bool {
    match (of_type, value) {
        (Type::Leaf, _) => false,
        (_, None | Some(Value::Null)) => true,
        (Type::Struct(_) | Type::Map(_), Some(value)) => value.is_object(),
        (Type::Set | Type::Keyed { .. }, Some(value)) => value.is_array(),
    }
}

/// True for a missing value and for an empty list or map. A stored object has neither.
fn is_nothing(of_type: Type, value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::Array(items)) => items.is_empty(),
        Some(Value::Object(fields)) => fields.is_empty() && matches!(of_type, Type::Map(_)),
        Some(Value::Bool(_) | Value::Number(_) | Value::String(_)) => false,
    }
}

/// Compares two different values as a whole.
fn compare_whole(old: Option<&Value>, new: Option<&Value>) -> Change {
    let mut change = Change::default();
    match (old, new) {
        (None, _) => change.added = Node::leaf(),
        (_, None) => change.removed = Node::leaf(),
        (Some(_), Some(_)) => change.modified = Node::leaf(),
    }
    change
}

fn fields_of(value: Option<&Value>) -> Option<&Map<String, Value>> {
    value.and_then(Value::as_object)
}

fn items_of(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn compare_fields(of_type: Type, old: Option<&Map<String, Value>>, new: Option<&Map<String, Value>>) -> Change {
    let mut changes = Changes::default();
    let mut compare_field = |name: &str, old: Option<&Value>, new: Option<&Value>| {
        let (name, field_type) = of_type.child(name);
        changes.push(&PathElement::Field(name), compare(field_type, old, new));
    };
    for (name, value) in old.into_iter().flatten() {
        compare_field(name, Some(value), new.and_then(|new| new.get(name)));
    }
    for (name, value) in new.into_iter().flatten() {
        if old.is_none_or(|old| !old.contains_key(name)) {
            compare_field(name, None, Some(value));
        }
    }
    changes.into_change()
}

/// Items of both versions by name. Items without a name are left out; no valid object has them.
type ItemsByName<'a> = BTreeMap<PathElement, (Vec<&'a Value>, Vec<&'a Value>)>;

fn compare_items(of_type: Type, old: &[Value], new: &[Value]) -> Change {
    let mut items = ItemsByName::new();
    for item in old {
        if let Ok(name) = of_type.name_item(item) {
            items.entry(name).or_default().0.push(item);
        }
    }
    for item in new {
        if let Ok(name) = of_type.name_item(item) {
            items.entry(name).or_default().1.push(item);
        }
    }
    let item_type = of_type.item();
    let mut changes = Changes::default();
    for (name, (old, new)) in items {
        let change = match (old.as_slice(), new.as_slice()) {
            // Items with the same name are compared as one value.
            ([_, _, ..], [_, _, ..]) if old == new => continue,
            ([_, _, ..], [_, _, ..]) => Change {
                modified: Node::leaf(),
                ..Change::default()
            },
            ([_, _, ..], new) => {
                let mut change = new
                    .first()
                    .map_or_else(Change::default, |new| compare(item_type, None, Some(new)));
                change.removed.member = true;
                change.added.member = false;
                change
            }
            (old, [_, _, ..]) => {
                let mut change = old
                    .first()
                    .map_or_else(Change::default, |old| compare(item_type, Some(old), None));
                change.added.member = true;
                change.removed.member = false;
                change
            }
            (old, new) => compare(item_type, old.first().copied(), new.first().copied()),
        };
        changes.push(&name, change);
    }
    changes.into_change()
}
