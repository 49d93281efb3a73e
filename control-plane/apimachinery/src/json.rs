//! Parses JSON from clients within limits (invariant I9).
//!
//! All JSON of clients passes through [`parse`], so that one limit on nesting applies everywhere.

mod duplicates;

use serde_json::Value;

pub use self::duplicates::parse_last_wins;
use crate::limits;

/// Memory of a parsed object, in bytes. Its first member allocates room for eleven.
const OBJECT_BYTES: usize = 640;
/// Memory of a parsed list, in bytes. Its first item allocates room for four.
const LIST_BYTES: usize = 128;
/// Memory of a further member or item, in bytes.
const VALUE_BYTES: usize = 64;

/// Reason why a text was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// The text is not JSON.
    #[error("invalid JSON: {0}")]
    Syntax(#[source] serde_json::Error),
    /// Objects and lists are nested too deeply.
    #[error("JSON nests deeper than {} levels", limits::JSON_DEPTH)]
    TooDeep,
    /// There are too many values.
    #[error("JSON has more than {} values", limits::JSON_VALUES)]
    TooMany,
    /// There are too many objects with members.
    #[error("JSON has more than {} objects", limits::OBJECT_MESSAGES)]
    TooManyObjects,
}

/// Upper bounds on the size of a parsed text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// Nesting depth of objects and lists; 0 for a scalar.
    pub depth: usize,
    /// Maximum number of scalars, lists and objects.
    pub values: usize,
    /// Number of objects that are not empty.
    pub objects: usize,
}

/// Parses JSON text.
pub fn parse(text: &[u8]) -> Result<Value, ParseError> {
    check(text)?;
    serde_json::from_slice(text).map_err(ParseError::Syntax)
}

/// Checks a text against the limits. This happens before parsing, so that hostile text uses neither stack nor memory.
pub fn check(text: &[u8]) -> Result<(), ParseError> {
    let extent = extent(text);
    if extent.depth > limits::JSON_DEPTH {
        Err(ParseError::TooDeep)
    } else if extent.values > limits::JSON_VALUES {
        Err(ParseError::TooMany)
    } else if extent.objects > limits::OBJECT_MESSAGES {
        Err(ParseError::TooManyObjects)
    } else {
        Ok(())
    }
}

/// Measures a text, which need not be valid JSON.
pub fn extent(text: &[u8]) -> Extent {
    let (mut depth, mut deepest) = (0_usize, 0);
    // A value follows each comma, and each opening bracket unless it closes at once.
    let mut values = 1;
    let (mut objects, mut awaits_member) = (0, false);
    let (mut in_string, mut escaped) = (false, false);
    for byte in text {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => {
                depth += 1;
                deepest = deepest.max(depth);
                values += 1;
                awaits_member = *byte == b'{';
            }
            b':' if !in_string => objects += usize::from(std::mem::take(&mut awaits_member)),
            b',' if !in_string => values += 1,
            b'}' | b']' if !in_string => {
                depth = depth.saturating_sub(1);
                awaits_member = false;
            }
            _ => {}
        }
    }
    Extent {
        depth: deepest,
        values,
        objects,
    }
}

/// Returns the nesting depth of a value; 0 for a scalar. Recursion ends just past the limit.
pub fn value_depth(value: &Value) -> usize {
    measure(value, limits::JSON_DEPTH + 1)
}

fn measure(value: &Value, room: usize) -> usize {
    if room == 0 {
        return 0;
    }
    match value {
        Value::Array(items) => 1 + items.iter().map(|item| measure(item, room - 1)).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(|item| measure(item, room - 1)).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// Estimates the size of a value as text in bytes. The estimate is cheap, and at least half of the true size for long
/// values.
pub fn value_size(value: &Value) -> usize {
    match value {
        Value::Array(items) => 2 + items.iter().map(|item| 1 + value_size(item)).sum::<usize>(),
        Value::Object(fields) => {
            2 + fields
                .iter()
                .map(|(name, item)| name.len() + 4 + value_size(item))
                .sum::<usize>()
        }
        Value::String(text) => text.len() + 2,
        Value::Null | Value::Bool(_) => 4,
        Value::Number(_) => 8,
    }
}

/// Estimates the memory that the JSON in some bytes takes beside its text when it is parsed. Strings count too, because
/// some contain JSON that the server parses.
pub fn overhead_bytes(text: &[u8]) -> usize {
    let overhead = text.iter().map(|byte| match byte {
        b'{' => OBJECT_BYTES,
        b'[' => LIST_BYTES,
        b',' => VALUE_BYTES,
        _ => 0,
    });
    overhead.sum()
}

/// Estimates the memory that a value takes beside its text.
pub(crate) fn value_overhead_bytes(value: &Value) -> usize {
    let of_part = |part: &Value| VALUE_BYTES + value_overhead_bytes(part);
    match value {
        Value::Array(items) => items.iter().map(of_part).sum(),
        Value::Object(fields) => OBJECT_BYTES + fields.values().map(of_part).sum::<usize>(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(levels: usize) -> Vec<u8> {
        format!("{}{}", "[".repeat(levels), "]".repeat(levels)).into_bytes()
    }

    #[test]
    fn depth_limit_is_met_exactly() {
        let value = parse(&nested(limits::JSON_DEPTH)).expect("at the limit");
        assert_eq!(value_depth(&value), limits::JSON_DEPTH);
        assert!(matches!(
            parse(&nested(limits::JSON_DEPTH + 1)),
            Err(ParseError::TooDeep)
        ));
        assert!(matches!(parse(&nested(1_000_000)), Err(ParseError::TooDeep)));
    }

    #[test]
    fn limit_of_values_is_met_exactly() {
        let list = |items: usize| format!("[{}]", vec!["0"; items].join(","));
        // The list and what may come before its first item count too.
        let most = limits::JSON_VALUES - 1;
        assert!(parse(list(most).as_bytes()).is_ok());
        assert!(matches!(parse(list(most + 1).as_bytes()), Err(ParseError::TooMany)));
        // Known attack on the memory of parsers: as many small maps as fit.
        let small = format!("[{}{{}}]", "{\"\":0},".repeat(1_000_000 / 7));
        assert!(matches!(parse(small.as_bytes()), Err(ParseError::TooMany)));
    }

    #[test]
    fn brackets_in_strings_do_not_nest() {
        assert_eq!(
            extent(br#"{"a":"[[\"[,[","b":[1]}"#),
            Extent {
                depth: 2,
                values: 4,
                objects: 1
            }
        );
    }

    #[test]
    fn sizes_are_near_the_text() {
        let value = json!({"name": "web", "list": [1, 2, 3], "none": null});
        let text = value.to_string().len();
        assert!(value_size(&value) >= text && value_size(&value) < 2 * text);
    }

    #[test]
    fn limit_of_objects_is_met_exactly() {
        let list = |items: usize| format!("[{}]", vec![r#"{"a":{ }}"#; items].join(","));
        assert!(check(list(limits::OBJECT_MESSAGES).as_bytes()).is_ok());
        let more = list(limits::OBJECT_MESSAGES + 1);
        assert!(matches!(check(more.as_bytes()), Err(ParseError::TooManyObjects)));
    }
}
