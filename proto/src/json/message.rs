//! Reads and writes messages as JSON objects, with the generated lists of fields.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serializer};

use super::Context;
use super::field::{Field, List, Map, View};
use crate::limits::MESSAGES_MAX;

/// A message whose JSON is an object of its fields.
pub trait JsonMessage: Fields + Default {}

impl<T: Fields + Default> JsonMessage for T {}

/// Names in a message's JSON.
pub struct Names {
    /// The message's name, without its package.
    pub message: &'static str,
    /// `apiVersion` and `kind`, if it is a kind.
    pub kind: Option<(&'static str, &'static str)>,
    /// Its fields, with those of inlined messages. At most 128.
    pub fields: &'static [&'static str],
}

/// The fields of a message. Implemented by generated code.
pub trait Fields {
    /// Returns the names.
    fn names(&self) -> &'static Names;
    /// Calls `write` for each field that is not omitted.
    fn write_fields(&self, write: &mut dyn FnMut(&str, View<'_>));
    /// Returns the field whose name has this index.
    fn field_mut(&mut self, index: usize) -> &mut dyn Field;
}

pub(super) fn write_message<S: Serializer>(message: &dyn Fields, serializer: S) -> Result<S::Ok, S::Error> {
    write_map(serializer, message.names().kind, &|write| message.write_fields(write))
}

type WriteEntry<'a> = &'a mut dyn FnMut(&str, View<'_>);

/// Writes an object, with `apiVersion` and `kind` first if it has them.
pub(super) fn write_map<S: Serializer>(
    serializer: S,
    kind: Option<(&str, &str)>,
    entries: &dyn Fn(WriteEntry<'_>),
) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(None)?;
    if let Some((api_version, kind)) = kind {
        map.serialize_entry("apiVersion", api_version)?;
        map.serialize_entry("kind", kind)?;
    }
    let mut result = Ok(());
    entries(&mut |name, value| {
        if result.is_ok() {
            result = map.serialize_entry(name, &value);
        }
    });
    result?;
    map.end()
}

/// Reads a message. Fails if a field has the wrong type or occurs twice, or if there are more than [`MESSAGES_MAX`] messages. The
/// context then has the path.
pub(super) struct MessageVisitor<'a> {
    pub(super) message: &'a mut dyn Fields,
    pub(super) context: &'a mut Context,
}

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object ({})", self.message.names().message)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        if !self.context.begin_message() {
            return Err(A::Error::custom(format_args!(
                "there are more than {MESSAGES_MAX} objects in it"
            )));
        }
        let names = self.message.names();
        let mut seen: u128 = 0;
        while let Some(Key(key)) = map.next_key::<Key<'de>>()? {
            if let Some(index) = names.fields.iter().position(|name| *name == key) {
                let name = names.fields[index];
                self.context.enter_field(name);
                if seen & (1 << index) != 0 {
                    return Err(A::Error::duplicate_field(name));
                }
                seen |= 1 << index;
                map.next_value_seed(Nullable(self.message.field_mut(index), self.context))?;
                self.context.leave();
            } else if names.kind.is_some() && (key == "apiVersion" || key == "kind") {
                self.context
                    .enter_field(if key == "kind" { "kind" } else { "apiVersion" });
                map.next_value::<Option<String>>()?;
                self.context.leave();
            } else {
                self.context.unknown_field(&key);
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// An object's key, borrowed from the input if possible.
struct Key<'de>(Cow<'de, str>);

impl<'de> Deserialize<'de> for Key<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(KeyVisitor)
    }
}

struct KeyVisitor;

impl<'de> Visitor<'de> for KeyVisitor {
    type Value = Key<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Key<'de>, E> {
        Ok(Key(Cow::Borrowed(name)))
    }

    fn visit_str<E>(self, name: &str) -> Result<Key<'de>, E> {
        Ok(Key(Cow::Owned(name.to_owned())))
    }

    fn visit_string<E>(self, name: String) -> Result<Key<'de>, E> {
        Ok(Key(Cow::Owned(name)))
    }
}

pub(super) struct ListVisitor<'a> {
    pub(super) list: &'a mut dyn List,
    pub(super) context: &'a mut Context,
}

impl<'de> Visitor<'de> for ListVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        loop {
            self.context.enter_index(self.list.count());
            let item = items.next_element_seed(&mut self)?;
            self.context.leave();
            if item.is_none() {
                return Ok(());
            }
        }
    }
}

/// Reads one more item.
impl<'de> DeserializeSeed<'de> for &mut ListVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        Nullable(self.list.push_default(), self.context).deserialize(deserializer)
    }
}

pub(super) struct MapVisitor<'a> {
    pub(super) map: &'a mut dyn Map,
    pub(super) context: &'a mut Context,
}

impl<'de> Visitor<'de> for MapVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(Key(key)) = entries.next_key()? {
            let depth = self.context.depth();
            let result = match self.map.insert_default(&key) {
                Some(value) => entries.next_value_seed(Nullable(value, self.context)),
                None => Err(A::Error::custom("duplicate key")),
            };
            result.inspect_err(|_| self.context.insert_key(depth, key.into_owned()))?;
        }
        Ok(())
    }
}

/// Reads into a field that has its default value. `null` leaves it so.
struct Nullable<'a>(&'a mut dyn Field, &'a mut Context);

impl<'de> DeserializeSeed<'de> for Nullable<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Nullable<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value or null")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.0.slot().read(deserializer, self.1)
    }
}

/// Implements [`Field`] and serde's traits for a generated message.
macro_rules! impl_serde {
    ($message:ident) => {
        impl json::Field for $message {
            fn view(&self) -> json::View<'_> {
                json::View::Message(self)
            }

            fn slot(&mut self) -> json::Slot<'_> {
                json::Slot::Message(self)
            }
        }
        impl serde::Serialize for $message {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&self.view(), serializer)
            }
        }
        impl<'de> serde::Deserialize<'de> for $message {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut message = Self::default();
                message.slot().read(deserializer, &mut json::Context::default())?;
                Ok(message)
            }
        }
    };
}
pub(crate) use impl_serde;
