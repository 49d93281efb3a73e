//! Functions of templates: Go's own, and `exists` and `base64decode` of `kubectl`.

use std::cmp::Ordering;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use trireme_schema::text::shown;

/// Names of all functions.
pub(super) const NAMES: [&str; 20] = [
    "and",
    "base64decode",
    "eq",
    "exists",
    "ge",
    "gt",
    "html",
    "index",
    "js",
    "le",
    "len",
    "lt",
    "ne",
    "not",
    "or",
    "print",
    "printf",
    "println",
    "slice",
    "urlquery",
];

/// Widest field of `printf`, in characters.
const WIDTH_MAX: usize = 1_000;

/// Returns false for empty and missing values, zero and `false`.
pub(super) fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}

/// Formats a value as an action prints it.
pub(super) fn printed(value: &Value) -> String {
    match value {
        Value::Null => "<no value>".to_owned(),
        value => shown(value),
    }
}

/// Calls a function other than `and` and `or`.
pub(super) fn call(name: &str, arguments: &[Value]) -> Result<Value, String> {
    let text = || arguments.iter().map(printed).collect::<String>();
    Ok(match (name, arguments) {
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            json!(
                others
                    .iter()
                    .any(|other| compare(first, other) == Some(Ordering::Equal))
            )
        }
        ("ne", [a, b]) => json!(compare(a, b) != Some(Ordering::Equal)),
        ("lt", [a, b]) => json!(ordering(a, b)?.is_lt()),
        ("le", [a, b]) => json!(ordering(a, b)?.is_le()),
        ("gt", [a, b]) => json!(ordering(a, b)?.is_gt()),
        ("ge", [a, b]) => json!(ordering(a, b)?.is_ge()),
        ("not", [value]) => json!(!is_true(value)),
        ("len", [Value::String(text)]) => json!(text.len()),
        ("len", [Value::Array(items)]) => json!(items.len()),
        ("len", [Value::Object(map)]) => json!(map.len()),
        ("index", [value, keys @ ..]) => keys.iter().try_fold(value.clone(), |value, key| index(&value, key))?,
        ("slice", [value, ends @ ..]) if ends.len() < 3 => slice(value, ends)?,
        ("exists", [value, keys @ ..]) => {
            let found = keys.iter().try_fold(value.clone(), |value, key| index(&value, key));
            json!(found.is_ok_and(|found| !found.is_null()))
        }
        ("base64decode", [Value::String(text)]) => {
            let bytes = STANDARD
                .decode(text)
                .map_err(|error| format!("base64 decode: {error}"))?;
            Value::from(String::from_utf8_lossy(&bytes).into_owned())
        }
        ("print", _) => Value::from(print(arguments)),
        ("println", _) => {
            let words: Vec<String> = arguments.iter().map(printed).collect();
            Value::from(format!("{}\n", words.join(" ")))
        }
        ("printf", [Value::String(format), values @ ..]) => Value::from(printf(format, values)),
        ("html", _) => Value::from(escape(&text(), &HTML)),
        ("js", _) => Value::from(escape(&text(), &JAVASCRIPT)),
        ("urlquery", _) => Value::from(url_encoded(&text())),
        _ => {
            let given = arguments.iter().map(printed).collect::<Vec<_>>().join(", ");
            return Err(format!("{name} does not take these arguments: {given}"));
        }
    })
}

/// Joins values with spaces between those that are no strings, as Go's `Sprint`.
fn print(values: &[Value]) -> String {
    let mut out = String::new();
    for (position, value) in values.iter().enumerate() {
        if position > 0 && !value.is_string() && !values[position - 1].is_string() {
            out.push(' ');
        }
        out.push_str(&printed(value));
    }
    out
}

fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a.as_f64()?.partial_cmp(&b.as_f64()?),
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (a, b) => (a == b).then_some(Ordering::Equal),
    }
}

fn ordering(a: &Value, b: &Value) -> Result<Ordering, String> {
    let is_ordered = |value: &Value| value.is_number() || value.is_string();
    compare(a, b)
        .filter(|_| is_ordered(a))
        .ok_or_else(|| format!("{} and {} cannot be compared", printed(a), printed(b)))
}

fn index(value: &Value, key: &Value) -> Result<Value, String> {
    match (value, key) {
        (Value::Object(map), Value::String(key)) => Ok(map.get(key).cloned().unwrap_or_default()),
        (Value::Array(items), Value::Number(_)) => {
            let position = position(key).filter(|position| *position < items.len());
            let position = position.ok_or_else(|| format!("index out of range: {}", printed(key)))?;
            Ok(items[position].clone())
        }
        _ => Err(format!("can't index {} with {}", printed(value), printed(key))),
    }
}

fn position(number: &Value) -> Option<usize> {
    let number = number
        .as_f64()
        .filter(|number| *number >= 0.0 && number.fract() == 0.0)?;
    Some(number as usize)
}

fn slice(value: &Value, ends: &[Value]) -> Result<Value, String> {
    let wrong = || format!("slice out of range of {}", printed(value));
    let length = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.len(),
        _ => return Err(wrong()),
    };
    let start = ends.first().map_or(Some(0), position).ok_or_else(wrong)?;
    let end = ends.get(1).map_or(Some(length), position).ok_or_else(wrong)?;
    match value {
        Value::String(text) => text.get(start..end).map(Value::from).ok_or_else(wrong),
        Value::Array(items) => items.get(start..end).map(Value::from).ok_or_else(wrong),
        _ => Err(wrong()),
    }
}

/// Formats values with Go's verbs, such as `%s`, `%-10d` and `%.2f`.
fn printf(format: &str, values: &[Value]) -> String {
    let mut out = String::new();
    let mut values = values.iter();
    let mut rest = format;
    while let Some(start) = rest.find('%') {
        out.push_str(&rest[..start]);
        rest = &rest[start + 1..];
        let length = rest.find(|c: char| !matches!(c, '0'..='9' | '.' | '-' | '+' | '#' | ' '));
        let (flags, verb) = rest.split_at(length.unwrap_or(rest.len()));
        let Some(verb) = verb.chars().next() else {
            out.push_str("%!(NOVERB)");
            return out;
        };
        rest = &rest[flags.len() + verb.len_utf8()..];
        if verb == '%' {
            out.push('%');
            continue;
        }
        match values.next() {
            Some(value) => out.push_str(&padded(&formatted(verb, flags, value), flags)),
            None => out.push_str(&format!("%!{verb}(MISSING)")),
        }
    }
    out.push_str(rest);
    out
}

fn formatted(verb: char, flags: &str, value: &Value) -> String {
    let precision = flags
        .split_once('.')
        .map(|(_, digits)| digits.parse::<usize>().unwrap_or(0));
    match (verb, value) {
        ('f' | 'F', Value::Number(number)) => {
            format!(
                "{:.*}",
                precision.unwrap_or(6).min(WIDTH_MAX),
                number.as_f64().unwrap_or_default()
            )
        }
        ('x', Value::String(text)) => text.bytes().map(|byte| format!("{byte:02x}")).collect(),
        ('q', value) => format!("{:?}", printed(value)),
        (_, value) => {
            let text = printed(value);
            match precision {
                Some(length) => text.chars().take(length).collect(),
                None => text,
            }
        }
    }
}

/// Fills a text up to the width that the flags name.
fn padded(text: &str, flags: &str) -> String {
    let width = flags.split('.').next().unwrap_or_default();
    let is_left = width.contains('-');
    let digits = width.trim_start_matches(['-', '+', '#', ' ']);
    let zeros = digits.starts_with('0') && !is_left;
    let width = digits.parse().unwrap_or(0).min(WIDTH_MAX);
    match (is_left, zeros) {
        (true, _) => format!("{text:<width$}"),
        (false, true) => format!("{text:0>width$}"),
        (false, false) => format!("{text:>width$}"),
    }
}

const HTML: [(char, &str); 5] = [
    ('"', "&#34;"),
    ('\'', "&#39;"),
    ('&', "&amp;"),
    ('<', "&lt;"),
    ('>', "&gt;"),
];

const JAVASCRIPT: [(char, &str); 7] = [
    ('\\', "\\\\"),
    ('\'', "\\'"),
    ('"', "\\\""),
    ('<', "\\u003C"),
    ('>', "\\u003E"),
    ('&', "\\u0026"),
    ('=', "\\u003D"),
];

fn escape(text: &str, escapes: &[(char, &str)]) -> String {
    let mut out = String::new();
    for character in text.chars() {
        match escapes.iter().find(|(escaped, _)| *escaped == character) {
            Some((_, escape)) => out.push_str(escape),
            None => out.push(character),
        }
    }
    out
}

fn url_encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => char::from(byte).to_string(),
        b' ' => "+".to_owned(),
        other => format!("%{other:02X}"),
    };
    text.bytes().map(encode).collect()
}
