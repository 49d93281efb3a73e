//! Several values of one key, such as extra attributes of a user. A list of strings in JSON.
//!
//! Protobuf has no maps of lists, so each API group that needs one has a message for the list.

use serde::{Deserializer, Serializer};

use super::serde_by_json_value;
use crate::api::{authentication, authorization, certificates};
use crate::json::{Context, Field, JsonValue};

macro_rules! list_in_json {
    ($($message:ty),*) => {$(
        impl JsonValue for $message {
            fn read<'de, D: Deserializer<'de>>(deserializer: D, context: &mut Context) -> Result<Self, D::Error> {
                let mut items = Vec::new();
                items.slot().read(deserializer, context)?;
                Ok(Self { items })
            }

            fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(&self.items)
            }

            fn write_absent<S: Serializer>(serializer: S) -> Result<S::Ok, S::Error> {
                Self::default().write(serializer)
            }
        }

        serde_by_json_value!($message);
    )*};
}

list_in_json!(
    authentication::v1::ExtraValue,
    authorization::v1::ExtraValue,
    certificates::v1::ExtraValue
);
