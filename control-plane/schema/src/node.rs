//! Compiled schema: one node for each place of a value.
//!
//! Nodes below `allOf`, `anyOf`, `oneOf` and `not` have the same type. They only constrain, so most of their fields are
//! empty.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use regex::Regex;
use serde_json::Value;

use crate::{formats::Format, rules::Rules};

/// Schema of one place.
#[derive(Debug, Default)]
pub(crate) struct Node {
    /// `None` for values of any type, and with `int_or_string`.
    pub(crate) value_type: Option<ValueType>,
    pub(crate) int_or_string: bool,
    pub(crate) nullable: bool,
    /// Fields without a schema are kept.
    pub(crate) preserves_unknown: bool,
    /// The value is an object with `apiVersion`, `kind` and `metadata`.
    pub(crate) embedded: bool,
    /// The map has one owner in server-side apply.
    pub(crate) atomic: bool,
    pub(crate) list_type: ListType,
    /// Fields that identify an item of a list of type `Map`.
    pub(crate) list_map_keys: Vec<String>,
    /// Sorted by name.
    pub(crate) properties: Vec<(Box<str>, Node)>,
    pub(crate) additional: Additional,
    pub(crate) items: Option<Box<Node>>,
    pub(crate) default: Option<Box<DefaultValue>>,
    pub(crate) constraints: Option<Box<Constraints>>,
    pub(crate) rules: Option<Box<Rules>>,
    pub(crate) contents: Contents,
}

/// JSON type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueType {
    Array,
    Boolean,
    Integer,
    Number,
    Object,
    String,
}

/// Fields of an object that are not among its properties.
#[derive(Debug, Default)]
pub(crate) enum Additional {
    /// The schema says nothing about them.
    #[default]
    Unspecified,
    Allowed,
    Forbidden,
    /// Values of a map.
    Schema(Box<Node>),
}

/// Identity of a list's items.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ListType {
    #[default]
    Atomic,
    Set,
    Map,
}

/// A default.
#[derive(Debug)]
pub(crate) struct DefaultValue {
    pub(crate) value: Value,
    /// Approximate size in memory.
    pub(crate) size_bytes: usize,
    /// Number of its objects that are not empty.
    pub(crate) objects: usize,
}

/// Things that a node or a node below it has. Functions that look for one of them skip nodes without it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contents {
    pub(crate) defaults: bool,
    pub(crate) embedded: bool,
    /// Lists of type `Set` or `Map`.
    pub(crate) associative_lists: bool,
    pub(crate) rules: bool,
}

/// Constraints on a value, and combinations of further schemas.
#[derive(Debug, Default)]
pub(crate) struct Constraints {
    pub(crate) format: Option<Format>,
    pub(crate) pattern: Option<Arc<Pattern>>,
    pub(crate) multiple_of: Option<f64>,
    pub(crate) maximum: Option<Bound>,
    pub(crate) minimum: Option<Bound>,
    pub(crate) max_length: Option<i64>,
    pub(crate) min_length: Option<i64>,
    pub(crate) max_items: Option<i64>,
    pub(crate) min_items: Option<i64>,
    pub(crate) max_properties: Option<i64>,
    pub(crate) min_properties: Option<i64>,
    pub(crate) allowed_values: Vec<Value>,
    pub(crate) required: Vec<Box<str>>,
    pub(crate) all_of: Vec<Node>,
    pub(crate) any_of: Vec<Node>,
    pub(crate) one_of: Vec<Node>,
    pub(crate) not: Option<Box<Node>>,
}

/// End of a range of numbers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Bound {
    pub(crate) value: f64,
    pub(crate) exclusive: bool,
}

/// A regular expression in Go's syntax. It is compiled when it is needed, since a large schema has hundreds.
pub(crate) struct Pattern {
    pub(crate) source: Box<str>,
    regex: OnceLock<Result<Regex, String>>,
}

impl Pattern {
    pub(crate) fn new(source: &str) -> Self {
        Self {
            source: source.into(),
            regex: OnceLock::new(),
        }
    }

    /// Returns the compiled expression, or Go's error message.
    pub(crate) fn regex(&self) -> Result<&Regex, &str> {
        let compiled = self.regex.get_or_init(|| trireme_cel::re2::compile(&self.source));
        compiled.as_ref().map_err(String::as_str)
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.source, formatter)
    }
}

impl ValueType {
    /// All types, sorted by name.
    pub(crate) const ALL: [Self; 6] = [
        Self::Array,
        Self::Boolean,
        Self::Integer,
        Self::Number,
        Self::Object,
        Self::String,
    ];

    /// Returns the name in schemas.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Array => "array",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Object => "object",
            Self::String => "string",
        }
    }

    /// Finds a type by its name in schemas.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Returns the type of a value; `None` for null. Integers are those that fit into 64 bits with a sign.
    pub(crate) fn of(value: &Value) -> Option<Self> {
        Some(match value {
            Value::Null => return None,
            Value::Bool(_) => Self::Boolean,
            Value::Number(number) if number.is_i64() => Self::Integer,
            Value::Number(_) => Self::Number,
            Value::String(_) => Self::String,
            Value::Array(_) => Self::Array,
            Value::Object(_) => Self::Object,
        })
    }
}

impl Additional {
    /// True if any field is allowed.
    pub(crate) fn is_map(&self) -> bool {
        matches!(self, Self::Allowed | Self::Schema(_))
    }
}

impl Node {
    /// Returns the schema of a declared property.
    pub(crate) fn property(&self, name: &str) -> Option<&Self> {
        let position = self
            .properties
            .binary_search_by(|(known, _)| (**known).cmp(name))
            .ok()?;
        Some(&self.properties[position].1)
    }

    /// Returns the schema of a field: that of the property, or that of all values of a map.
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        self.property(name).or(match &self.additional {
            Additional::Schema(values) => Some(values),
            Additional::Unspecified | Additional::Allowed | Additional::Forbidden => None,
        })
    }

    /// Returns the schema of the values of a map.
    pub(crate) fn values(&self) -> Option<&Self> {
        match &self.additional {
            Additional::Schema(values) => Some(values),
            Additional::Unspecified | Additional::Allowed | Additional::Forbidden => None,
        }
    }

    /// Returns the nodes directly below this one, without those that only constrain.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        let properties = self.properties.iter().map(|(_, node)| node);
        properties.chain(self.values()).chain(self.items.as_deref())
    }

    /// Returns the type in errors of rules; empty if there is none.
    pub(crate) fn type_name(&self) -> &'static str {
        self.value_type.map_or("", ValueType::name)
    }
}
