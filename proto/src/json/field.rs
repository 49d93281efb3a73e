//! Type-erased access to the fields of messages.
//!
//! serde's traits are generic, so a visitor for each of 500 messages would be compiled again for each format. Instead, messages
//! expose their fields as [`View`] and [`Slot`], and one reader and one writer per format walk those.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use serde::{Deserializer, Serialize, Serializer};

use super::message::{Fields, ListVisitor, MapVisitor, MessageVisitor, write_map, write_message};
use super::{Context, JsonValue};
use crate::JsonSchema;
use crate::api::meta::v1::{Duration, FieldsV1, IntOrString, MicroTime, Quantity, RawExtension, Time};
use crate::api::{authentication, authorization, certificates};

/// The type of a message's field.
pub trait Field {
    /// Returns the value, for writing it as JSON.
    fn view(&self) -> View<'_>;

    /// Returns where the value is read into. An unset optional value becomes set.
    fn slot(&mut self) -> Slot<'_>;

    /// Returns what is written for an unset value that must not be omitted.
    fn absent() -> View<'static>
    where
        Self: Sized,
    {
        View::EmptyObject
    }

    /// Returns true if a plain field with this value is omitted.
    fn is_omitted(&self) -> bool {
        false
    }

    /// Returns true if an optional field with this value is omitted although it is set.
    fn is_omitted_if_optional(&self) -> bool {
        false
    }
}

/// A repeated field.
pub trait List {
    /// Returns the number of items.
    fn count(&self) -> usize;
    /// Returns an item. Panics unless `index` is below [`Self::count`].
    fn item(&self, index: usize) -> View<'_>;
    /// Appends a default item and returns it.
    fn push_default(&mut self) -> &mut dyn Field;
}

/// A map field.
pub trait Map {
    /// Calls `write` for each entry, in key order.
    fn write_entries(&self, write: &mut dyn FnMut(&str, View<'_>));
    /// Inserts a default value and returns it; `None` if the key exists.
    fn insert_default(&mut self, key: &str) -> Option<&mut dyn Field>;
}

/// Defines [`View`] and [`Slot`] with a variant for each [`JsonValue`].
macro_rules! scalars {
    ($($variant:ident($type:ty),)*) => {
        /// A value to write. A scalar is `None` if it is unset.
        #[derive(Clone, Copy)]
        pub enum View<'a> {
            Message(&'a dyn Fields),
            List(&'a dyn List),
            Map(&'a dyn Map),
            EmptyObject,
            $($variant(Option<&'a $type>),)*
        }

        /// A default value to read into.
        pub enum Slot<'a> {
            Message(&'a mut dyn Fields),
            List(&'a mut dyn List),
            Map(&'a mut dyn Map),
            $($variant(&'a mut $type),)*
        }

        impl Serialize for View<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                match *self {
                    Self::Message(message) => write_message(message, serializer),
                    Self::List(list) => serializer.collect_seq((0..list.count()).map(|index| list.item(index))),
                    Self::Map(map) => write_map(serializer, None, &|write| map.write_entries(write)),
                    Self::EmptyObject => write_map(serializer, None, &|_| {}),
                    $(
                        Self::$variant(Some(value)) => value.write(serializer),
                        Self::$variant(None) => <$type>::write_absent(serializer),
                    )*
                }
            }
        }

        impl Slot<'_> {
            pub(crate) fn read<'de, D: Deserializer<'de>>(self, from: D, context: &mut Context) -> Result<(), D::Error> {
                match self {
                    Self::Message(message) => from.deserialize_map(MessageVisitor { message, context }),
                    Self::List(list) => from.deserialize_seq(ListVisitor { list, context }),
                    Self::Map(map) => from.deserialize_map(MapVisitor { map, context }),
                    $(Self::$variant(slot) => JsonValue::read(from, context).map(|value| *slot = value),)*
                }
            }
        }

        $(impl Field for $type {
            fn view(&self) -> View<'_> {
                View::$variant(Some(self))
            }

            fn slot(&mut self) -> Slot<'_> {
                Slot::$variant(self)
            }

            fn absent() -> View<'static> {
                View::$variant(None)
            }

            #[inline]
            fn is_omitted(&self) -> bool {
                JsonValue::is_empty(self)
            }

            fn is_omitted_if_optional(&self) -> bool {
                JsonValue::is_null(self)
            }
        })*
    };
}

scalars! {
    String(String),
    Bool(bool),
    Int32(i32),
    Int64(i64),
    Double(f64),
    Bytes(Bytes),
    Duration(Duration),
    FieldsV1(FieldsV1),
    IntOrString(IntOrString),
    JsonSchema(JsonSchema),
    MicroTime(MicroTime),
    Quantity(Quantity),
    RawExtension(RawExtension),
    Time(Time),
    AuthenticationExtra(authentication::v1::ExtraValue),
    AuthorizationExtra(authorization::v1::ExtraValue),
    CertificatesExtra(certificates::v1::ExtraValue),
}

impl<T: Field + Default> Field for Option<T> {
    fn view(&self) -> View<'_> {
        match self {
            Some(value) => value.view(),
            None => T::absent(),
        }
    }

    fn slot(&mut self) -> Slot<'_> {
        self.insert(T::default()).slot()
    }

    fn is_omitted(&self) -> bool {
        !matches!(self, Some(value) if !value.is_omitted_if_optional())
    }
}

impl<T: Field> Field for Box<T> {
    fn view(&self) -> View<'_> {
        T::view(self)
    }

    fn slot(&mut self) -> Slot<'_> {
        T::slot(self)
    }

    fn absent() -> View<'static> {
        T::absent()
    }
}

impl<T: Field + Default> Field for Vec<T> {
    fn view(&self) -> View<'_> {
        View::List(self)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::List(self)
    }

    fn is_omitted(&self) -> bool {
        self.is_empty()
    }
}

impl<T: Field + Default> List for Vec<T> {
    fn count(&self) -> usize {
        self.len()
    }

    fn item(&self, index: usize) -> View<'_> {
        self[index].view()
    }

    fn push_default(&mut self) -> &mut dyn Field {
        self.push_mut(T::default())
    }
}

impl<T: Field + Default> Field for BTreeMap<String, T> {
    fn view(&self) -> View<'_> {
        View::Map(self)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::Map(self)
    }

    fn is_omitted(&self) -> bool {
        self.is_empty()
    }
}

impl<T: Field + Default> Map for BTreeMap<String, T> {
    fn write_entries(&self, write: &mut dyn FnMut(&str, View<'_>)) {
        for (key, value) in self {
            write(key, value.view());
        }
    }

    fn insert_default(&mut self, key: &str) -> Option<&mut dyn Field> {
        match self.entry(key.to_owned()) {
            Entry::Vacant(entry) => Some(entry.insert(T::default())),
            Entry::Occupied(_) => None,
        }
    }
}
