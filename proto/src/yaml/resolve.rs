//! Resolves scalars to strings, numbers, booleans or null.

use base64::Engine as _;
use serde_json::{Number, Value};

use crate::json::BASE64;

/// Limit above which a float without fraction is not converted to an integer. From here on, JSON uses an exponent.
const WHOLE_FLOAT_MAX: f64 = 1e18;

/// Types of a scalar's tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tag {
    /// `!!null`.
    Null,
    /// `!!bool`.
    Bool,
    /// `!!int`.
    Int,
    /// `!!float`.
    Float,
    /// `!!binary`: base64 of a text.
    Binary,
    /// `!!str`, `!!timestamp` and all non-standard tags.
    Text,
}

impl Tag {
    /// Finds a tag by its name after `tag:yaml.org,2002:`.
    pub(super) fn named(name: &str) -> Self {
        match name {
            "null" => Self::Null,
            "bool" => Self::Bool,
            "int" => Self::Int,
            "float" => Self::Float,
            "binary" => Self::Binary,
            _ => Self::Text,
        }
    }
}

/// Resolves an unquoted scalar.
///
/// # Errors
/// Fails if JSON cannot represent the number.
pub(super) fn plain(text: &str) -> Result<Value, String> {
    if let Some(word) = word(text) {
        return Ok(word);
    }
    if matches!(
        text,
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "-.inf" | "-.Inf" | "-.INF"
    ) || matches!(text, ".nan" | ".NaN" | ".NAN")
    {
        return Err(format!("JSON has no number {text}"));
    }
    Ok(number(text).map_or_else(|| Value::from(text), Value::Number))
}

/// Resolves a scalar with a tag.
///
/// # Errors
/// Fails if the text does not match the tag's type.
pub(super) fn tagged(text: &str, tag: Tag) -> Result<Value, String> {
    if tag == Tag::Text {
        return Ok(Value::from(text));
    }
    if tag == Tag::Binary {
        let bytes = BASE64
            .decode(text.replace(['\r', '\n'], ""))
            .map_err(|_| "!!binary value contains invalid base64 data")?;
        return Ok(Value::from(String::from_utf8_lossy(&bytes)));
    }
    let value = plain(text)?;
    let fits = match &value {
        Value::Null => tag == Tag::Null,
        Value::Bool(_) => tag == Tag::Bool,
        Value::Number(number) => tag == Tag::Float || tag == Tag::Int && !is_fraction(text, number),
        Value::String(_) | Value::Array(_) | Value::Object(_) => false,
    };
    if fits {
        Ok(value)
    } else {
        Err(format!("{text:?} is not of the type that its tag names"))
    }
}

/// Returns true if a number is written as a float, even if it has no fraction, as `5.0`.
fn is_fraction(text: &str, number: &Number) -> bool {
    number.is_f64() || !text.starts_with("0x") && text.contains(['.', 'e', 'E'])
}

/// Resolves special words such as `true`, `null` and `.inf`.
fn word(text: &str) -> Option<Value> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Value::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => Value::Bool(false),
        _ => return None,
    })
}

/// Returns true for words that are booleans only in YAML 1.1.
pub(super) fn is_old_boolean(text: &str) -> bool {
    matches!(word(text), Some(Value::Bool(_))) && !matches!(text.to_ascii_lowercase().as_str(), "true" | "false")
}

/// Parses a number: `5`, `0x1F`, `0o17` and `017`, `0b101`, `1_000`, `1.5e3`.
fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }
    let digits = text.replace('_', "");
    whole(&digits).or_else(|| fraction(&digits))
}

/// Parses an integer. A leading `0` makes it octal.
fn whole(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let lower = unsigned.to_ascii_lowercase();
    let based = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let found = based
        .iter()
        .find_map(|(prefix, radix)| Some((lower.strip_prefix(prefix)?, *radix)));
    let (digits, radix) = found.filter(|(digits, _)| !digits.is_empty()).unwrap_or((&lower, 10));
    if !digits.starts_with(|c: char| c.is_digit(radix)) {
        return None;
    }
    let magnitude = u64::from_str_radix(digits, radix).ok()?;
    if text.starts_with('-') {
        return 0_i64.checked_sub_unsigned(magnitude).map(Number::from);
    }
    Some(Number::from(magnitude))
}

/// Parses a number with a decimal point or an exponent, or an integer above 64 bits.
fn fraction(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent.strip_prefix(['+', '-']).unwrap_or(exponent))),
        None => (unsigned, None),
    };
    let (before, after) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all_digits = |text: &str| text.chars().all(|c| c.is_ascii_digit());
    let has_digits = !(before.is_empty() && after.is_empty()) && exponent.is_none_or(|digits| !digits.is_empty());
    if !has_digits
        || ![before, after, exponent.unwrap_or("")]
            .iter()
            .all(|part| all_digits(part))
    {
        return None;
    }
    let value: f64 = text.parse().ok().filter(|value: &f64| value.is_finite())?;
    // In Kubernetes' JSON, `5.0` becomes 5, so that it fits into an integer field.
    if value.fract() == 0.0 && value.abs() < WHOLE_FLOAT_MAX {
        // It has no fraction and is in range.
        return Some(Number::from(value as i64));
    }
    Number::from_f64(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_ignores_line_breaks_and_unused_bits() {
        assert_eq!(tagged("QUFB\nQR==\n", Tag::Binary), Ok(Value::from("AAAA")));
    }
}
