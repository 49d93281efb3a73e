//! Builds the nodes of a schema from its JSON.

use std::{collections::HashMap, sync::Arc};

use serde_json::Value;

use crate::{
    formats::Format,
    node::{Additional, Bound, Constraints, Contents, DefaultValue, ListType, Node, Pattern, ValueType},
    props::Props,
};

/// Patterns by their source. Many fields have the same one.
#[derive(Default)]
pub(crate) struct Patterns<'a>(HashMap<&'a str, Arc<Pattern>>);

impl<'a> Patterns<'a> {
    /// Returns the shared pattern.
    pub(crate) fn get(&mut self, source: &'a str) -> &Arc<Pattern> {
        self.0.entry(source).or_insert_with(|| Arc::new(Pattern::new(source)))
    }
}

/// Counts the objects that are not empty.
fn objects_in(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(objects_in).sum(),
        Value::Object(fields) => usize::from(!fields.is_empty()) + fields.values().map(objects_in).sum::<usize>(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// Builds the root of a schema, without its rules.
#[cfg(test)]
pub(crate) fn build(props: Props<'_>) -> Node {
    build_with(props, &mut Patterns::default())
}

/// Builds the root of a schema, without its rules.
pub(crate) fn build_with<'a>(props: Props<'a>, patterns: &mut Patterns<'a>) -> Node {
    Builder { patterns }.node(props)
}

struct Builder<'a, 'p> {
    patterns: &'p mut Patterns<'a>,
}

impl<'a> Builder<'a, '_> {
    fn node(&mut self, props: Props<'a>) -> Node {
        let mut properties: Vec<(Box<str>, Node)> = props
            .properties()
            .map(|(name, property)| (name.into(), self.node(property)))
            .collect();
        properties.sort_unstable_by(|(one, _), (two, _)| one.cmp(two));
        let mut node = Node {
            value_type: ValueType::named(props.value_type()),
            int_or_string: props.flag("x-kubernetes-int-or-string"),
            nullable: props.flag("nullable"),
            preserves_unknown: props.flag("x-kubernetes-preserve-unknown-fields"),
            embedded: props.flag("x-kubernetes-embedded-resource"),
            atomic: props.text("x-kubernetes-map-type") == "atomic",
            list_type: match props.text("x-kubernetes-list-type") {
                "set" => ListType::Set,
                "map" => ListType::Map,
                _ => ListType::Atomic,
            },
            list_map_keys: props.texts("x-kubernetes-list-map-keys").map(str::to_owned).collect(),
            properties,
            additional: match props.value("additionalProperties") {
                None => Additional::Unspecified,
                Some(Value::Bool(false)) => Additional::Forbidden,
                Some(value) => Props::of(value).map_or(Additional::Allowed, |values| {
                    Additional::Schema(Box::new(self.node(values)))
                }),
            },
            items: props.schema("items").map(|items| Box::new(self.node(items))),
            default: props.value("default").map(|value| {
                Box::new(DefaultValue {
                    value: value.clone(),
                    size_bytes: size_of_value(value),
                    objects: objects_in(value),
                })
            }),
            constraints: self.constraints(props),
            rules: None,
            contents: Contents::default(),
        };
        node.contents = contents_of(&node);
        node
    }

    fn nodes(&mut self, props: Props<'a>, name: &str) -> Vec<Node> {
        props.schemas(name).map(|schema| self.node(schema)).collect()
    }

    /// Returns `None` if there are no constraints, as for most nodes.
    fn constraints(&mut self, props: Props<'a>) -> Option<Box<Constraints>> {
        const CONSTRAINTS: [&str; 17] = [
            "allOf",
            "anyOf",
            "enum",
            "format",
            "maxItems",
            "maxLength",
            "maxProperties",
            "maximum",
            "minItems",
            "minLength",
            "minProperties",
            "minimum",
            "multipleOf",
            "not",
            "oneOf",
            "pattern",
            "required",
        ];
        if !props.fields().any(|(name, _)| CONSTRAINTS.binary_search(&name).is_ok()) {
            return None;
        }
        let bound = |value: &str, exclusive: &str| {
            Some(Bound {
                value: props.number(value)?,
                exclusive: props.flag(exclusive),
            })
        };
        let pattern = Some(props.text("pattern")).filter(|pattern| !pattern.is_empty());
        Some(Box::new(Constraints {
            format: Format::of(props),
            pattern: pattern.map(|source| Arc::clone(self.patterns.get(source))),
            multiple_of: props.number("multipleOf"),
            maximum: bound("maximum", "exclusiveMaximum"),
            minimum: bound("minimum", "exclusiveMinimum"),
            max_length: props.integer("maxLength"),
            min_length: props.integer("minLength"),
            max_items: props.integer("maxItems"),
            min_items: props.integer("minItems"),
            max_properties: props.integer("maxProperties"),
            min_properties: props.integer("minProperties"),
            allowed_values: props.list("enum").to_vec(),
            required: props.texts("required").map(Into::into).collect(),
            all_of: self.nodes(props, "allOf"),
            any_of: self.nodes(props, "anyOf"),
            one_of: self.nodes(props, "oneOf"),
            not: props.schema("not").map(|not| Box::new(self.node(not))),
        }))
    }
}

/// Returns what a node has, given that the nodes below it know what they have.
fn contents_of(node: &Node) -> Contents {
    let own = Contents {
        defaults: node.default.is_some(),
        embedded: node.embedded,
        associative_lists: node.list_type != ListType::Atomic,
        rules: false,
    };
    node.children().fold(own, |all, child| Contents {
        defaults: all.defaults || child.contents.defaults,
        embedded: all.embedded || child.contents.embedded,
        associative_lists: all.associative_lists || child.contents.associative_lists,
        rules: all.rules || child.contents.rules,
    })
}

/// Estimates the memory of a value.
fn size_of_value(value: &Value) -> usize {
    let inside: usize = match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size_of_value).sum(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| name.len() + size_of_value(value))
            .sum(),
    };
    size_of::<Value>() + inside
}
