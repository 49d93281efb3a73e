//! Quantities in messages: a canonical string, also in JSON. [`crate::quantity`] parses it.

use std::fmt;
use std::hash::{Hash, Hasher};

use serde::de::Visitor;
use serde::{Deserializer, Serializer};

use super::serde_by_json_value;
use crate::json::{Context, JsonValue};
use crate::quantity::{Amount, InvalidQuantity};

/// An amount of a resource, such as `500m`, `2` or `1Gi`; a string in JSON.
///
/// Quantities with the same amount are equal, as in Kubernetes. So a client that writes `1Gi` back as `1073741824` changes nothing.
/// Only an unset one differs from `0`.
#[derive(Clone, prost::Message)]
pub struct Quantity {
    /// The amount in its canonical form.
    #[prost(string, tag = "1")]
    pub string: String,
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        let is_set = !self.string.is_empty() && !other.string.is_empty();
        self.string == other.string || (is_set && self.amount().is_ok_and(|amount| other.amount() == Ok(amount)))
    }
}

impl Eq for Quantity {}

impl Hash for Quantity {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.amount().ok().map(|amount| amount.value()).hash(state);
    }
}

impl Quantity {
    /// Returns the amount. An empty string, as in an unset message, is zero.
    ///
    /// # Errors
    /// Fails if the string is not a quantity, which is possible only for external protobuf.
    pub fn amount(&self) -> Result<Amount, InvalidQuantity> {
        if self.string.is_empty() {
            return Ok(Amount::ZERO);
        }
        self.string.parse()
    }
}

impl From<Amount> for Quantity {
    fn from(amount: Amount) -> Self {
        Self {
            string: amount.to_string(),
        }
    }
}

impl std::str::FromStr for Quantity {
    type Err = InvalidQuantity;

    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        text.parse::<Amount>().map(Self::from)
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.string.is_empty() { "0" } else { &self.string })
    }
}

impl JsonValue for Quantity {
    fn read<'de, D: Deserializer<'de>>(deserializer: D, _: &mut Context) -> Result<Self, D::Error> {
        deserializer.deserialize_any(QuantityVisitor)
    }

    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }

    /// As in Kubernetes, the zero value is "0".
    fn write_absent<S: Serializer>(serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Self::default())
    }
}

serde_by_json_value!(Quantity);

struct QuantityVisitor;

impl QuantityVisitor {
    fn parse<E: serde::de::Error>(text: &str) -> Result<Quantity, E> {
        text.trim().parse().map_err(E::custom)
    }
}

impl Visitor<'_> for QuantityVisitor {
    type Value = Quantity;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a quantity such as 2, `500m` or `1Gi`")
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Quantity, E> {
        Self::parse(&value.to_string())
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Quantity, E> {
        Self::parse(&value.to_string())
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Quantity, E> {
        Self::parse(&value.to_string())
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Quantity, E> {
        Self::parse(text)
    }
}

#[cfg(test)]
#[test]
fn quantities_are_compared_by_their_amounts() {
    let quantity = |text: &str| Quantity {
        string: text.to_owned(),
    };
    for (one, other, are_equal) in [
        ("1Gi", "1073741824", true),
        ("1k", "1e3", true),
        ("1Gi", "1G", false),
        ("", "0", false),
        ("much", "much", true),
        ("much", "more", false),
    ] {
        assert_eq!(quantity(one) == quantity(other), are_equal, "{one} {other}");
    }
}
