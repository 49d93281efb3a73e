//! Format of each value type in Kubernetes JSON.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use bytes::Bytes;
use serde::de::Visitor;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Context;

/// Standard base64. Like Go, it ignores the unused bits of the last character.
pub(crate) const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Floats below this number, 2 to the 53, are written as integers if they are whole. Greater ones are not exact.
const WHOLE_FLOAT_MAX: f64 = 9_007_199_254_740_992.0;

/// A scalar: a value that is neither a list, a map nor an object of fields.
pub trait JsonValue: Sized + Default {
    /// Reads the value.
    ///
    /// # Errors
    /// Fails if it has another type. The message says what was expected.
    fn read<'de, D: Deserializer<'de>>(deserializer: D, context: &mut Context) -> Result<Self, D::Error>;

    /// Writes the value.
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    /// Writes an absent value that must not be omitted.
    fn write_absent<S: Serializer>(serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_map(Some(0))?.end()
    }

    /// Returns true if a plain field with this value is omitted.
    fn is_empty(&self) -> bool {
        false
    }

    /// Returns true if an optional field with this value is omitted although it is set.
    fn is_null(&self) -> bool {
        false
    }
}

/// Values with the same format in serde.
macro_rules! plain {
    ($($type:ty: $empty:expr;)*) => {$(
        impl JsonValue for $type {
            fn read<'de, D: Deserializer<'de>>(
                deserializer: D,
                _: &mut Context,
            ) -> Result<Self, D::Error> {
                <$type>::deserialize(deserializer)
            }

            fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.serialize(serializer)
            }

            fn is_empty(&self) -> bool {
                $empty(self)
            }
        }
    )*};
}

plain! {
    String: String::is_empty;
    bool: |value: &bool| !*value;
    i32: |value: &i32| *value == 0;
    i64: |value: &i64| *value == 0;
}

impl JsonValue for f64 {
    fn read<'de, D: Deserializer<'de>>(deserializer: D, _: &mut Context) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }

    /// Writes no fraction if there is none, as Go does.
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.fract() == 0.0 && self.abs() < WHOLE_FLOAT_MAX {
            #[expect(clippy::cast_possible_truncation, reason = "it is whole and not too great")]
            return serializer.serialize_i64(*self as i64);
        }
        serializer.serialize_f64(*self)
    }

    fn is_empty(&self) -> bool {
        *self == 0.0
    }
}

impl JsonValue for Bytes {
    fn read<'de, D: Deserializer<'de>>(deserializer: D, _: &mut Context) -> Result<Self, D::Error> {
        let text = deserializer.deserialize_str(Base64Visitor)?;
        Ok(Self::from(text))
    }

    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(self))
    }

    fn is_empty(&self) -> bool {
        Bytes::is_empty(self)
    }
}

struct Base64Visitor;

impl Visitor<'_> for Base64Visitor {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a base64 string")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Vec<u8>, E> {
        // Some clients break long lines. Kubernetes' decoder skips the line breaks.
        let joined: String = text.chars().filter(|c| !matches!(c, '\n' | '\r')).collect();
        BASE64
            .decode(joined)
            .map_err(|error| E::custom(format_args!("expected base64: {error}")))
    }
}

/// Adapter from `JsonValue` to serde's `Serialize`.
pub(super) struct Written<'a, T>(pub(super) &'a T);

impl<T: JsonValue> Serialize for Written<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.write(serializer)
    }
}
