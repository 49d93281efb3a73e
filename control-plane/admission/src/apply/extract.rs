//! Determines the fields of an applied configuration.

use serde_json::{Map, Value};
use trireme_apimachinery::fields::{
    field_set::{FieldSet, Node, distinct_items},
    path::{Name, PathElement},
    types::{Type, UnnamedItem},
};

/// The configuration cannot be merged into any object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {why}")]
pub struct InvalidConfig {
    /// Path of the field, such as `.spec.replicas`.
    pub path: String,
    /// Message of Kubernetes.
    pub why: String,
}

/// Returns the fields of a value.
pub(super) fn fields_of(of_type: Type, value: &Value) -> FieldSet {
    match (of_type, value) {
        (Type::Struct(_) | Type::Map(_), Value::Object(fields)) => FieldSet::from_nodes(
            fields
                .iter()
                .map(|(name, value)| field_node(of_type, name, value))
                .collect(),
        ),
        (Type::Set | Type::Keyed { .. }, Value::Array(items)) => item_nodes(of_type, items),
        _ => FieldSet::default(),
    }
}

/// A message field exists as long as it has content. So the set contains only scalars, atomic values, empty values and
/// map entries.
fn field_node(parent: Type, name: &str, value: &Value) -> (PathElement, Node) {
    let (known_name, of_type) = parent.child(name);
    let is_in_parts = match (of_type, value) {
        (Type::Struct(_) | Type::Map(_), Value::Object(fields)) => !fields.is_empty(),
        (Type::Set | Type::Keyed { .. }, Value::Array(_)) => true,
        _ => false,
    };
    let is_known = parent.is_field(&PathElement::Field(known_name.clone()));
    let node = Node {
        member: !is_in_parts || !is_known,
        children: fields_of(of_type, value),
    };
    (PathElement::Field(known_name), node)
}

/// Returns each item with its fields. Of duplicate items it returns only their name.
fn item_nodes(of_type: Type, items: &[Value]) -> FieldSet {
    let mut nodes: Vec<(PathElement, Node)> = Vec::with_capacity(items.len());
    for item in items {
        // An item without a name has no owner.
        let Ok(element) = of_type.name_item(item) else { continue };
        let children = fields_of(of_type.item(), item);
        nodes.push((element, Node { member: true, children }));
    }
    distinct_items(nodes)
}

/// Checks that the schema has every field of a configuration, and that all list items can be identified. Decoding
/// checks the types of values later.
///
/// # Errors
/// Returns the first invalid field.
pub(super) fn check_config(of_type: Type, config: &Map<String, Value>) -> Result<(), InvalidConfig> {
    for (name, value) in config {
        if !matches!(name.as_str(), "apiVersion" | "kind") {
            check_field(of_type, name, value)?;
        }
    }
    Ok(())
}

fn check_field(parent: Type, name: &str, value: &Value) -> Result<(), InvalidConfig> {
    let is_forbidden = parent.forbids(name);
    let (name, of_type): (Name, Type) = parent.child(name);
    let element = PathElement::Field(name);
    if is_forbidden {
        return Err(InvalidConfig {
            path: element.to_string(),
            why: "field not declared in schema".to_owned(),
        });
    }
    check_value(of_type, value).map_err(|error| error.below(&element))
}

fn check_value(of_type: Type, value: &Value) -> Result<(), InvalidConfig> {
    match (of_type, value) {
        (Type::Struct(_) | Type::Map(_), Value::Object(fields)) => fields
            .iter()
            .try_for_each(|(name, value)| check_field(of_type, name, value)),
        (Type::Set | Type::Keyed { .. }, Value::Array(items)) => check_items(of_type, items),
        _ => Ok(()),
    }
}

fn check_items(of_type: Type, items: &[Value]) -> Result<(), InvalidConfig> {
    let at = |why: String| InvalidConfig {
        path: String::new(),
        why,
    };
    let mut names = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        let name = of_type
            .name_item(item)
            .map_err(|why: UnnamedItem| at(format!("element {index}: {why}")))?;
        check_value(of_type.item(), item).map_err(|error| error.below(&name))?;
        names.push(name);
    }
    names.sort();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(at(format!("duplicate entries for key {}", pair[0]))),
        None => Ok(()),
    }
}

impl InvalidConfig {
    fn below(mut self, element: &PathElement) -> Self {
        self.path.insert_str(0, &element.to_string());
        self
    }
}
