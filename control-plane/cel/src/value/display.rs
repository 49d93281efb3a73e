//! Texts of values, as Go writes them.

use std::fmt::{self, Write};

use trireme_proto::api::meta::v1::Duration;

use super::{Library, Value};
use crate::limits::SHOWN_ITEMS;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Returns a floating-point number in its shortest form, with an exponent if it is large or small.
pub(crate) fn double_text(number: f64) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("the exponent is a number");
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}

/// Returns a length of time in seconds: `90.5s`.
pub(crate) fn duration_text(nanos: i64) -> String {
    let seconds = (nanos / NANOS_PER_SECOND) as f64 + (nanos % NANOS_PER_SECOND) as f64 / NANOS_PER_SECOND as f64;
    format!("{seconds}s")
}

/// Returns a text in quotation marks, with escape sequences for control characters.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            _ if character.is_ascii_control() => {
                let _ = write!(quoted, "\\x{:02x}", u32::from(character));
            }
            _ => quoted.push(character),
        }
    }
    quoted.push('"');
    quoted
}

impl fmt::Display for Value<'_> {
    /// Writes the form that error messages use.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut room = SHOWN_ITEMS;
        self.show(f, &mut room)
    }
}

impl Value<'_> {
    /// Writes the value, with at most `room` items of lists and maps.
    fn show(&self, f: &mut fmt::Formatter<'_>, room: &mut usize) -> fmt::Result {
        match self {
            Self::Null => f.write_str("NULL_VALUE"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Uint(number) => write!(f, "{number}"),
            Self::Double(number) => f.write_str(&double_text(*number)),
            Self::String(text) | Self::Type(text) => f.write_str(text),
            Self::Bytes(bytes) => {
                let bytes: Vec<String> = bytes.iter().map(u8::to_string).collect();
                write!(f, "[{}]", bytes.join(" "))
            }
            Self::Duration(nanos) => write!(f, "{}", Duration { duration: *nanos }),
            Self::Timestamp(time) => write!(f, "{time}"),
            Self::List(list) => {
                f.write_str("[")?;
                for (index, item) in list.iter().flatten().enumerate() {
                    f.write_str(if index == 0 { "" } else { ", " })?;
                    if *room == 0 {
                        f.write_str("...")?;
                        break;
                    }
                    *room -= 1;
                    item.show(f, room)?;
                }
                f.write_str("]")
            }
            Self::Map(map) => {
                f.write_str("{")?;
                for (index, key) in map.keys().iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { ", " })?;
                    if *room == 0 {
                        f.write_str("...")?;
                        break;
                    }
                    *room -= 1;
                    key.show(f, room)?;
                    if let Some(Ok(value)) = map.get(key) {
                        f.write_str(": ")?;
                        value.show(f, room)?;
                    }
                }
                f.write_str("}")
            }
            Self::Optional(None) => f.write_str("optional.none()"),
            Self::Optional(Some(value)) => {
                f.write_str("optional(")?;
                value.show(f, room)?;
                f.write_str(")")
            }
            Self::Library(Library::Quantity(amount)) => write!(f, "{amount}"),
            Self::Library(Library::Url(url)) => write!(f, "{url}"),
            Self::Library(Library::Semver(version)) => write!(f, "{version}"),
            Self::Library(Library::Ip(address)) => write!(f, "{address}"),
            Self::Library(Library::Cidr(address, bits)) => write!(f, "{address}/{bits}"),
            Self::Library(other) => f.write_str(other.library_type().name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_form_of_go() {
        for (number, text) in [
            (0.0, "0"),
            (1.0, "1"),
            (-2.5, "-2.5"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (123_456.5, "123456.5"),
            (1_500_000.0, "1.5e+06"),
            (f64::INFINITY, "+Inf"),
        ] {
            assert_eq!(double_text(number), text);
        }
    }

    #[test]
    fn few_items_are_shown() {
        let double = |value: Value<'static>| Value::list(vec![value.clone(), value]);
        assert_eq!(double(Value::Int(1)).to_string(), "[1, 1]");
        let huge = (0..20).fold(Value::Int(1), |value, _| double(value));
        assert!(huge.to_string().len() < 16 * SHOWN_ITEMS);
    }

    #[test]
    fn durations_are_seconds() {
        assert_eq!(duration_text(3_600 * NANOS_PER_SECOND), "3600s");
        assert_eq!(duration_text(-1_500_000_000), "-1.5s");
    }
}
