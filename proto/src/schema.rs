//! Schema table of all Kubernetes messages and fields, for `explain`, strategic merge patches and required fields. The
//! table is generated; its types are defined here.

use std::collections::HashMap;
use std::sync::LazyLock;

/// A message.
#[derive(Debug)]
pub struct MessageSchema {
    /// Name with package, such as `kubernetes.core.v1.Pod`.
    pub full_name: &'static str,
    /// Name without package.
    pub name: &'static str,
    /// Comment in the `.proto` file.
    pub doc: &'static str,
    /// Kind, if the message is one.
    pub kind: Option<Kind>,
    /// JSON form.
    pub form: JsonForm,
    /// Server-side apply always treats it as one value.
    pub atomic: bool,
    /// Fields, in the order of the `.proto` file. Empty unless `form` is an object.
    pub fields: &'static [FieldSchema],
    /// Index of each field by its number, plus one; 0 for unused numbers.
    pub places: &'static [u8],
    /// Bit mask of the fields that are always written. There are at most 64.
    pub always: u64,
    /// Size of its type in bytes. It has room for all single messages below it, also if they are absent.
    pub size_bytes: usize,
}

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    /// API group; empty for core.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// Kind.
    pub kind: &'static str,
}

/// A field.
#[derive(Debug)]
pub struct FieldSchema {
    /// JSON name. For an inlined field, its name in the `.proto` file.
    pub json_name: &'static str,
    /// Number in protobuf.
    pub number: u32,
    /// Comment in the `.proto` file.
    pub doc: &'static str,
    /// Cardinality.
    pub shape: Shape,
    /// Type of each value.
    pub value: ValueType,
    /// The fields of its message are inlined in JSON.
    pub inline: bool,
    /// An empty message means the same as an absent one, and Kubernetes' clients always write it.
    pub by_value: bool,
    /// A single value that can be absent. For other scalars, an empty one means the same as none.
    pub optional: bool,
    /// Written to JSON even if it is unset or empty.
    pub always: bool,
    /// An object without it is refused.
    pub required: bool,
    /// The field by which a strategic merge patch matches the items of the list. JSON name.
    pub merge_key: Option<&'static str>,
    /// A strategic merge patch merges the list instead of replacing it.
    pub merge: bool,
    /// A strategic merge patch removes fields that it does not name.
    pub retain_keys: bool,
    /// A strategic merge patch replaces the message instead of merging it.
    pub replace: bool,
    /// Unit of ownership in the list, in server-side apply.
    pub list_type: ListType,
    /// The fields that identify an item of a list of type `Map`. JSON names.
    pub list_map_keys: &'static [&'static str],
    /// Server-side apply treats the map or message as one value.
    pub atomic: bool,
    /// Server-side apply owns the message's fields one by one, although the message is atomic elsewhere.
    pub granular: bool,
    /// Default value of a scalar that is a key of a list of type `Map`.
    pub default_value: Option<&'static str>,
}

/// Cardinality of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// At most one.
    Single,
    /// A list.
    List,
    /// A map from strings.
    Map,
}

/// Type of a field's values.
#[derive(Clone, Copy, Debug)]
pub enum ValueType {
    /// A scalar.
    Scalar(Scalar),
    /// A message.
    Message(&'static MessageSchema),
}

/// A scalar type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    /// `true` or `false`.
    Bool,
    /// A 64-bit float.
    Double,
    /// 32 bits, signed.
    Int32,
    /// 64 bits, signed.
    Int64,
    /// Text.
    String,
    /// Base64 in JSON.
    Bytes,
}

/// JSON form of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonForm {
    /// An object of its fields.
    Object,
    /// An RFC 3339 time.
    DateTime,
    /// A length of time, such as `15s`.
    Duration,
    /// A quantity, such as `100m`.
    Quantity,
    /// An integer, or a string such as `25%`.
    IntOrString,
    /// Any JSON.
    Any,
    /// A list of strings.
    Strings,
    /// A JSON schema or a list of them.
    SchemaOrList,
    /// A JSON schema, `true` or `false`.
    SchemaOrBool,
    /// A JSON schema or a list of strings.
    SchemaOrNames,
}

/// The unit of ownership in a list, in server-side apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListType {
    /// Unspecified, which means `Atomic`.
    Unspecified,
    /// The whole list.
    Atomic,
    /// Each scalar.
    Set,
    /// Each item, identified by keys.
    Map,
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));

/// Finds a message by its full name, such as `kubernetes.core.v1.PodSpec`.
pub fn message(full_name: &str) -> Option<&'static MessageSchema> {
    let index = MESSAGES
        .binary_search_by_key(&full_name, |message| message.full_name)
        .ok()?;
    Some(MESSAGES[index])
}

/// Finds the message of a kind.
pub fn kind(group: &str, version: &str, kind: &str) -> Option<&'static MessageSchema> {
    /// Kinds by group, version and name. Used for every written object.
    static KINDS: LazyLock<HashMap<(&str, &str, &str), &MessageSchema>> = LazyLock::new(|| {
        let named = |message: &&'static MessageSchema| {
            let kind = message.kind?;
            Some(((kind.group, kind.version, kind.kind), *message))
        };
        MESSAGES.iter().filter_map(named).collect()
    });
    KINDS.get(&(group, version, kind)).copied()
}

/// Returns the message of JSON schemas with Kubernetes' extensions.
pub fn json_schema() -> &'static MessageSchema {
    &KUBERNETES_APIEXTENSIONS_V1_JSONSCHEMAPROPS
}

/// Returns all messages, sorted by full name.
pub fn messages() -> &'static [&'static MessageSchema] {
    MESSAGES
}

impl MessageSchema {
    /// Returns the fields in JSON, including those of inlined messages.
    pub fn json_fields(&self) -> Vec<&'static FieldSchema> {
        let mut fields = Vec::new();
        for field in self.fields {
            match field.value {
                ValueType::Message(inlined) if field.inline => fields.extend(inlined.json_fields()),
                ValueType::Message(_) | ValueType::Scalar(_) => fields.push(field),
            }
        }
        fields
    }

    /// Finds a field by its JSON name, also in inlined messages.
    pub fn field(&self, json_name: &str) -> Option<&'static FieldSchema> {
        self.fields.iter().find_map(|field| match field.value {
            ValueType::Message(inlined) if field.inline => inlined.field(json_name),
            ValueType::Message(_) | ValueType::Scalar(_) => (field.json_name == json_name).then_some(field),
        })
    }
}

impl FieldSchema {
    /// Returns a readable type, such as `string`, `[]Container` or `map[string]Quantity`.
    pub fn type_name(&self) -> String {
        let value = match self.value {
            ValueType::Scalar(Scalar::Bool) => "boolean",
            ValueType::Scalar(Scalar::Double) => "number",
            ValueType::Scalar(Scalar::Int32 | Scalar::Int64) => "integer",
            ValueType::Scalar(Scalar::String) => "string",
            ValueType::Scalar(Scalar::Bytes) => "bytes",
            ValueType::Message(message) => message.name,
        };
        match self.shape {
            Shape::Single => value.to_owned(),
            Shape::List => format!("[]{value}"),
            Shape::Map => format!("map[string]{value}"),
        }
    }

    /// Returns the message type of the field's values, if they are messages.
    pub fn message(&self) -> Option<&'static MessageSchema> {
        match self.value {
            ValueType::Message(message) => Some(message),
            ValueType::Scalar(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn kinds_and_fields_are_found() {
        let pod = kind("", "v1", "Pod").unwrap();
        assert_eq!(pod.full_name, "kubernetes.core.v1.Pod");
        let spec = pod.field("spec").unwrap().message().unwrap();
        let containers = spec.field("containers").unwrap();
        assert_eq!(containers.type_name(), "[]Container");
        assert_eq!((containers.merge_key, containers.required), (Some("name"), true));
        let volume = spec.field("volumes").unwrap();
        assert!(volume.merge && volume.retain_keys);
        assert_eq!(
            volume.message().unwrap().field("emptyDir").unwrap().json_name,
            "emptyDir"
        );
        let selector = message("kubernetes.meta.v1.LabelSelector").unwrap();
        assert!(selector.atomic && !pod.atomic);
        let port = message("kubernetes.core.v1.ContainerPort").unwrap();
        assert_eq!(port.field("protocol").unwrap().default_value, Some("TCP"));
        assert!(kind("apps", "v1", "Pod").is_none() && message("Pod").is_none());
    }

    #[test]
    fn places_are_those_of_the_fields() {
        for message in messages() {
            let mut found = 0;
            for (number, place) in message.places.iter().enumerate().filter(|(_, place)| **place > 0) {
                let place = usize::from(*place) - 1;
                let field = &message.fields[place];
                let name = (message.full_name, field.json_name);
                assert_eq!(field.number as usize, number, "{name:?}");
                let is_always = message.always >> place & 1 == 1;
                assert_eq!(is_always, field.always && !field.inline, "{name:?}");
                found += 1;
            }
            assert_eq!(found, message.fields.len(), "{}", message.full_name);
        }
    }

    #[test]
    fn everything_is_documented() {
        for message in messages() {
            assert!(!message.doc.is_empty(), "{}", message.full_name);
            for field in message.fields {
                assert!(!field.doc.is_empty(), "{}.{}", message.full_name, field.json_name);
            }
        }
    }
}
