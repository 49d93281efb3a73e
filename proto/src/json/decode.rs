//! Reads and writes objects as JSON text and JSON values.

use serde::Deserialize;
use serde_json::Value;

use super::{Context, JsonMessage, Slot, View};
use crate::limits::JSON_DEPTH_MAX;

/// An object and its unknown fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded<T> {
    /// The object.
    pub value: T,
    /// Paths of unknown fields, such as `spec.containers[0].imagee`.
    pub unknown_fields: Vec<String>,
}

/// Error for JSON that does not match the type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}{message}", self.path, if self.path.is_empty() { "" } else { ": " })]
pub struct DecodeError {
    /// Path of the field, such as `spec.replicas`; empty for the whole.
    pub path: String,
    /// Found and expected value.
    pub message: String,
}

/// Reads an object from JSON text.
///
/// # Errors
/// Fails if the text is not JSON, nests deeper than [`JSON_DEPTH_MAX`], does not match the type, or has more than
/// [`MESSAGES_MAX`](crate::limits::MESSAGES_MAX) messages.
pub fn decode<T: JsonMessage>(text: &[u8]) -> Result<Decoded<T>, DecodeError> {
    let mut value = T::default();
    let unknown_fields = read_text(text, Slot::Message(&mut value))?;
    Ok(Decoded { value, unknown_fields })
}

// This and the like functions below are not generic, so that each format is compiled once, in this crate.
fn read_text(text: &[u8], slot: Slot<'_>) -> Result<Vec<String>, DecodeError> {
    check_depth(text)?;
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let mut context = Context::default();
    let result = slot
        .read(&mut deserializer, &mut context)
        .and_then(|()| deserializer.end());
    finish(result, context)
}

/// Reads an object from a JSON value.
///
/// # Errors
/// Fails if the value does not match the type, or has more than [`MESSAGES_MAX`](crate::limits::MESSAGES_MAX) messages.
pub fn decode_value<T: JsonMessage>(json: &Value) -> Result<Decoded<T>, DecodeError> {
    let mut value = T::default();
    let unknown_fields = read_value(json, Slot::Message(&mut value))?;
    Ok(Decoded { value, unknown_fields })
}

fn read_value(json: &Value, slot: Slot<'_>) -> Result<Vec<String>, DecodeError> {
    let mut context = Context::default();
    let result = slot.read(json, &mut context);
    finish(result, context)
}

/// Writes an object as JSON text, with `apiVersion` and `kind` if it is a kind.
///
/// # Errors
/// Fails if a time is outside RFC 3339's range of years.
pub fn encode<T: JsonMessage>(message: &T) -> Result<Vec<u8>, serde_json::Error> {
    write_text(View::Message(message))
}

fn write_text(view: View<'_>) -> Result<Vec<u8>, serde_json::Error> {
    serde_json::to_vec(&view)
}

/// Writes an object as a JSON value, with `apiVersion` and `kind` if it is a kind.
///
/// # Errors
/// Fails if a time is outside RFC 3339's range of years.
pub fn encode_value<T: JsonMessage>(message: &T) -> Result<Value, serde_json::Error> {
    write_value(View::Message(message))
}

fn write_value(view: View<'_>) -> Result<Value, serde_json::Error> {
    serde_json::to_value(view)
}

/// API version and kind in an object's JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TypeMeta {
    /// `group/version`, or only the version in the core group. Empty if missing.
    pub api_version: String,
    /// Kind. Empty if missing.
    pub kind: String,
}

impl TypeMeta {
    /// Reads only `apiVersion` and `kind` of an object.
    ///
    /// # Errors
    /// Fails if the text is not a JSON object, or these fields are not strings.
    pub fn peek(text: &[u8]) -> Result<Self, DecodeError> {
        check_depth(text)?;
        let result = serde_json::from_slice(text);
        result.map_err(|error| DecodeError {
            path: String::new(),
            message: error.to_string(),
        })
    }
}

fn finish(result: Result<(), serde_json::Error>, context: Context) -> Result<Vec<String>, DecodeError> {
    match result {
        Ok(()) => Ok(context.into_unknown_fields()),
        Err(error) => Err(DecodeError {
            path: context.path(),
            message: error.to_string(),
        }),
    }
}

/// Refuses deep nesting before the recursive parser runs. The parser reports invalid JSON.
pub(crate) fn check_depth(text: &[u8]) -> Result<(), DecodeError> {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if in_string => {
                bytes.next();
            }
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => depth += 1,
            b'}' | b']' if !in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > JSON_DEPTH_MAX {
            let message = format!("nests deeper than {JSON_DEPTH_MAX} levels");
            return Err(DecodeError {
                path: String::new(),
                message,
            });
        }
    }
    Ok(())
}
