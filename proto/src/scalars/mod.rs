//! Messages whose JSON is not an object of their fields: times, durations, quantities, integers or percentages, lists of values,
//! and raw JSON.

mod any;
mod duration;
mod extra_value;
mod int_or_string;
mod json_schema;
mod quantity;
mod time;

pub use duration::InvalidDuration;
pub use int_or_string::{InvalidIntOrPercent, Rounding};
pub use json_schema::JsonSchema;
pub use quantity::Quantity;
pub use time::InvalidTime;

/// Implements serde's traits for a scalar with its [`crate::json::JsonValue`].
macro_rules! serde_by_json_value {
    ($scalar:ty) => {
        impl serde::Serialize for $scalar {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                crate::json::JsonValue::write(self, serializer)
            }
        }
        impl<'de> serde::Deserialize<'de> for $scalar {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut context = crate::json::Context::default();
                crate::json::JsonValue::read(deserializer, &mut context)
            }
        }
    };
}
use serde_by_json_value;
