//! Ownership type of a field: one owner for the whole value, or an owner for each part.
//!
//! Defaults are those of Kubernetes: messages and maps are owned in parts, and lists as a whole, unless the schema says
//! otherwise.

use std::fmt;

use serde_json::Value;
use trireme_proto::schema::{self, FieldSchema, JsonForm, ListType, MessageSchema, Shape, ValueType};
use trireme_schema::{Node, Ownership};

use super::path::{Name, PathElement, Scalar};
use crate::kind_info::KindInfo;

/// Ownership types of the fields of a kind's objects.
#[derive(Debug, Clone, Copy, Default)]
pub enum FieldTypes {
    /// The whole object has one owner.
    #[default]
    Whole,
    /// Types of a message's fields.
    Message(&'static MessageSchema),
    /// Types of a custom kind's fields, by the schema of its objects.
    Custom(Node<'static>, &'static KindInfo),
}

impl From<Option<&'static MessageSchema>> for FieldTypes {
    fn from(schema: Option<&'static MessageSchema>) -> Self {
        schema.map_or(Self::Whole, Self::Message)
    }
}

impl FieldTypes {
    /// Returns the message type, unless the kind is custom.
    pub fn message(self) -> Option<&'static MessageSchema> {
        match self {
            Self::Message(message) => Some(message),
            Self::Whole | Self::Custom(..) => None,
        }
    }
}

/// Granularity at which a value is owned.
#[derive(Debug, Clone, Copy)]
pub enum Type {
    /// As a whole: a scalar, or an atomic value.
    Leaf,
    /// For each field.
    Struct(Fields),
    /// For each key.
    Map(Values),
    /// For each item of a list of unique scalars.
    Set,
    /// For each item, identified by key fields.
    Keyed {
        /// Names of the key fields.
        keys: Keys,
        /// Fields of the items.
        item: Fields,
    },
}

/// Fields of an object.
#[derive(Debug, Clone, Copy)]
pub enum Fields {
    /// Fields of a message.
    Message(&'static MessageSchema),
    /// Fields of a whole custom object: metadata, and those of a schema.
    CustomObject(Node<'static>),
    /// Fields of a schema.
    Schema(Node<'static>),
}

/// Values of a map.
#[derive(Debug, Clone, Copy)]
pub enum Values {
    /// Items of a message's field.
    Field(&'static FieldSchema),
    /// Items of a map in a schema.
    Schema(Node<'static>),
    /// Any: objects are maps of such values, and all other values have one owner.
    Any,
}

/// Names of the fields that identify the items of a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// Names in a message's field.
    OfField(&'static [&'static str]),
    /// Names in a schema.
    OfSchema(&'static [String]),
}

impl Keys {
    /// No names.
    pub const NONE: Self = Self::OfField(&[]);

    /// Returns the names.
    pub fn iter(self) -> impl Iterator<Item = &'static str> {
        let (of_field, of_schema): (&[&str], &[String]) = match self {
            Self::OfField(keys) => (keys, &[]),
            Self::OfSchema(keys) => (&[], keys),
        };
        of_field.iter().copied().chain(of_schema.iter().map(String::as_str))
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

/// Reason why a list item cannot be identified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnnamedItem {
    /// The list has key fields, but the item is not an object.
    #[error("associative list with keys may not have non-map elements")]
    NotAnObject,
    /// The item omits all of these key fields, and none has a default.
    #[error(
        "associative list with keys has an element that omits all key fields {0:?} (and doesn't have default values for any key fields)"
    )]
    NoKeys(Keys),
    /// The list is a set, but the item is not a scalar.
    #[error("associative list without keys has an element that is no scalar")]
    NotAScalar,
}

/// A field within its parent object.
pub struct Field {
    /// Field name.
    pub name: Name,
    /// Ownership type of the field's value.
    pub of_type: Type,
    /// The field is written even without a value.
    pub always: bool,
}

impl Fields {
    /// Returns a declared field.
    pub fn find(self, name: &str) -> Option<Field> {
        match self {
            Self::Message(message) => message.field(name).map(Field::of),
            Self::CustomObject(_) if name == "metadata" => Some(Field {
                name: Name::Borrowed("metadata"),
                of_type: Type::metadata(),
                always: true,
            }),
            Self::CustomObject(_) if matches!(name, "apiVersion" | "kind") => None,
            Self::CustomObject(node) | Self::Schema(node) => node.is_declared(name).then(|| Field {
                name: name.to_owned().into(),
                of_type: node.field(name).map_or(Type::Leaf, Type::of_node),
                always: false,
            }),
        }
    }

    /// Returns the type of a field that is not declared. Those that a schema preserves can have parts.
    fn undeclared(self, name: &str) -> Type {
        match self {
            Self::Message(_) => Type::Leaf,
            Self::CustomObject(node) | Self::Schema(node) => node.field(name).map_or(Type::Leaf, Type::of_node),
        }
    }

    /// True if there can be a field of this name.
    pub(crate) fn permits(self, name: &str) -> bool {
        match self {
            Self::Message(message) => message.field(name).is_some(),
            Self::CustomObject(_) if matches!(name, "apiVersion" | "kind") => false,
            Self::CustomObject(node) | Self::Schema(node) => self.find(name).is_some() || node.field(name).is_some(),
        }
    }

    fn is_atomic(self) -> bool {
        match self {
            Self::Message(message) => message.atomic,
            Self::CustomObject(_) => false,
            Self::Schema(node) => matches!(node.ownership(), Ownership::Leaf),
        }
    }

    /// Returns the default value of a key field.
    fn default_of(self, key: &str) -> Option<Scalar> {
        match self {
            // The option `default_value` cannot be empty.
            Self::Message(message) if message.name == "LocalObjectReference" => Some(Scalar::Text("".into())),
            Self::Message(message) => {
                let default = message.field(key).and_then(|field| field.default_value);
                default.map(|text| Scalar::Text(text.into()))
            }
            Self::CustomObject(node) | Self::Schema(node) => Scalar::of(node.field(key)?.default_value()?),
        }
    }
}

impl Field {
    /// Returns the field of a message.
    pub fn of(field: &'static FieldSchema) -> Self {
        Self {
            name: field.json_name.into(),
            of_type: Type::of_field(field),
            always: field.always,
        }
    }
}

impl Values {
    /// Returns the ownership type of the value under `key`.
    pub fn type_of(self, key: &str) -> Type {
        match self {
            Self::Field(field) => Type::of_value(field),
            Self::Schema(node) => node.field(key).map_or(Type::Leaf, Type::of_node),
            Self::Any => Type::Map(self),
        }
    }
}

impl Type {
    /// Returns the type of a whole object.
    pub fn root(types: impl Into<FieldTypes>) -> Self {
        match types.into() {
            FieldTypes::Whole => Self::Leaf,
            FieldTypes::Message(message) => Self::Struct(Fields::Message(message)),
            FieldTypes::Custom(node, _) => Self::Struct(Fields::CustomObject(node)),
        }
    }

    /// Returns the type of a field.
    pub(crate) fn of_field(field: &'static FieldSchema) -> Self {
        match (field.shape, field.list_type, field.message()) {
            _ if field.atomic => Self::Leaf,
            (Shape::Single, _, _) => Self::of_value(field),
            (Shape::Map, _, _) => Self::Map(Values::Field(field)),
            (Shape::List, ListType::Set, _) => Self::Set,
            (Shape::List, ListType::Map, Some(item)) => Self::Keyed {
                keys: Keys::OfField(field.list_map_keys),
                item: Fields::Message(item),
            },
            (Shape::List, ListType::Map | ListType::Atomic | ListType::Unspecified, _) => Self::Leaf,
        }
    }

    /// Returns the type of a field's values.
    pub fn of_value(field: &'static FieldSchema) -> Self {
        match field.value {
            ValueType::Message(message) if message.form == JsonForm::Object && (!message.atomic || field.granular) => {
                Self::Struct(Fields::Message(message))
            }
            ValueType::Message(_) | ValueType::Scalar(_) => Self::Leaf,
        }
    }

    /// Returns the type of an object's metadata.
    fn metadata() -> Self {
        let message = schema::message("kubernetes.meta.v1.ObjectMeta");
        message.map_or(Self::Leaf, |message| Self::Struct(Fields::Message(message)))
    }

    /// Returns the type of a value in a custom object.
    fn of_node(node: Node<'static>) -> Self {
        match (node.ownership(), node.item()) {
            (Ownership::Struct, _) => Self::Struct(Fields::Schema(node)),
            (Ownership::Map, _) => Self::Map(Values::Schema(node)),
            (Ownership::Set, _) => Self::Set,
            (Ownership::Keyed { keys }, Some(item)) => Self::Keyed {
                keys: Keys::OfSchema(keys),
                item: Fields::Schema(item),
            },
            (Ownership::Deduced, _) => Self::Map(Values::Any),
            (Ownership::Metadata, _) => Self::metadata(),
            (Ownership::Leaf | Ownership::Keyed { .. }, _) => Self::Leaf,
        }
    }

    /// Returns the name and type of a child. Fields outside the schema are owned as a whole.
    pub fn child(self, name: &str) -> (Name, Self) {
        match self {
            Self::Struct(fields) => match fields.find(name) {
                Some(field) => (field.name, field.of_type),
                None => (name.to_owned().into(), fields.undeclared(name)),
            },
            Self::Map(values) => (name.to_owned().into(), values.type_of(name)),
            Self::Leaf | Self::Set | Self::Keyed { .. } => (name.to_owned().into(), Self::Leaf),
        }
    }

    /// Returns the type of the list's items.
    pub fn item(self) -> Self {
        match self {
            Self::Keyed { item, .. } if !item.is_atomic() => Self::Struct(item),
            Self::Keyed { .. } | Self::Leaf | Self::Struct(_) | Self::Map(_) | Self::Set => Self::Leaf,
        }
    }

    /// True if the element is a field of the schema. Such a field is added and removed together with what is below it.
    pub fn is_field(self, element: &PathElement) -> bool {
        matches!((self, element), (Self::Struct(fields), PathElement::Field(name)) if fields.find(name).is_some())
    }

    /// True if there can be no such child, because the schema declares all fields and not this one.
    pub fn forbids(self, name: &str) -> bool {
        matches!(self, Self::Struct(fields) if !fields.permits(name))
    }

    /// Returns the type below an element.
    pub fn below(self, element: &PathElement) -> Self {
        match element {
            PathElement::Field(name) => self.child(name).1,
            PathElement::Key(_) => self.item(),
            PathElement::Value(_) | PathElement::Index(_) => Self::Leaf,
        }
    }

    /// Returns the element that identifies a list item.
    pub fn name_item(self, item: &Value) -> Result<PathElement, UnnamedItem> {
        match self {
            Self::Keyed { keys, item: types } => {
                let fields = item.as_object().ok_or(UnnamedItem::NotAnObject)?;
                name_by_keys(keys, types, |key| fields.get(key).and_then(Scalar::of))
            }
            Self::Leaf | Self::Struct(_) | Self::Map(_) | Self::Set => match Scalar::of(item) {
                None | Some(Scalar::Null) => Err(UnnamedItem::NotAScalar),
                Some(value) => Ok(PathElement::Value(value)),
            },
        }
    }
}

/// Returns the element for the given key fields. A missing key takes its default, or is left out.
pub(crate) fn name_by_keys(
    keys: Keys,
    item: Fields,
    mut value_of: impl FnMut(&str) -> Option<Scalar>,
) -> Result<PathElement, UnnamedItem> {
    let mut fields: Vec<(Name, Scalar)> = Vec::new();
    for key in keys.iter() {
        let value = value_of(key).or_else(|| item.default_of(key));
        fields.extend(value.map(|value| (key.into(), value)));
    }
    if fields.is_empty() {
        return Err(UnnamedItem::NoKeys(keys));
    }
    fields.sort_by(|(one, _), (two, _)| one.cmp(two));
    Ok(PathElement::Key(fields))
}

/// True for null, missing and empty values. They are compared as a whole.
pub fn is_void(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::Array(items)) => items.is_empty(),
        Some(Value::Object(fields)) => fields.is_empty(),
        Some(Value::Bool(_) | Value::Number(_) | Value::String(_)) => false,
    }
}
