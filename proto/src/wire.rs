//! Inspects encoded messages with their schema before they are decoded (I9).

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::api::meta::v1::{IntOrString, MicroTime, Quantity, RawExtension, Time};
use crate::json::{check_depth, is_canonical};
use crate::limits::{MESSAGES_MAX, RAW_JSON_VALUES_MAX};
use crate::schema::{FieldSchema, JsonForm, MessageSchema, Shape, json_schema};

/// Field number of the value in a map entry.
const MAP_VALUE: u32 = 2;

/// Field number of the second alternative, in a message that has a JSON schema or something else.
const SECOND_ALTERNATIVE: u32 = 2;

/// Maximum inspected nesting. The decoder refuses more.
const DEPTH_MAX: usize = 100;

/// Reason why a message must not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// It contains too many others.
    #[error("there are more than {MESSAGES_MAX} objects in it")]
    TooManyMessages,
    /// Its raw JSON contains too many values.
    #[error("its embedded JSON has more than {RAW_JSON_VALUES_MAX} values")]
    TooMuchJson,
    /// A value of this type has no JSON form, or clients cannot read it.
    #[error("it has an invalid value of the type {0}")]
    Value(&'static str),
}

/// Refuses a message that contains more than [`MESSAGES_MAX`] others, or a value that JSON cannot express, such as a time
/// in the year 10,000. One stored object with such a value would break all lists of its kind. The decoder reports
/// invalid bytes.
///
/// # Errors
/// The first reason found.
pub fn check_messages(schema: &'static MessageSchema, bytes: &[u8]) -> Result<(), InvalidMessage> {
    let mut inspector = Inspector::default();
    // The decoder also stops at the first invalid byte.
    let _ = inspector.message(schema, bytes, DEPTH_MAX);
    inspector.refusal.map_or(Ok(()), Err)
}

/// Walks through a message. Its methods return `None` at invalid bytes and after a refusal.
#[derive(Default)]
struct Inspector {
    messages: usize,
    raw_values: usize,
    raw_objects: usize,
    refusal: Option<InvalidMessage>,
}

impl Inspector {
    fn require(&mut self, holds: bool, refusal: InvalidMessage) -> Option<()> {
        if !holds {
            self.refusal = self.refusal.or(Some(refusal));
        }
        holds.then_some(())
    }

    /// Inspects a message whose JSON is an object of its fields.
    fn message(&mut self, schema: &'static MessageSchema, mut bytes: &[u8], depth: usize) -> Option<()> {
        self.messages += 1;
        self.require(self.messages <= MESSAGES_MAX, InvalidMessage::TooManyMessages)?;
        let depth = depth.checked_sub(1)?;
        while !bytes.is_empty() {
            let WireField { number, content, .. } = WireField::take(&mut bytes)?;
            if let Some(value) = content
                && let Some(field) = field_of(schema, number)
                && let Some(inner) = field.message()
            {
                if field.shape == Shape::Map {
                    self.values(inner, value, depth, |number| number == MAP_VALUE)?;
                } else {
                    self.value(inner, value, depth)?;
                }
            }
        }
        Some(())
    }

    /// Inspects the fields for which `has_type` holds as messages of one type.
    fn values(
        &mut self,
        schema: &'static MessageSchema,
        mut bytes: &[u8],
        depth: usize,
        has_type: fn(u32) -> bool,
    ) -> Option<()> {
        while !bytes.is_empty() {
            let WireField { number, content, .. } = WireField::take(&mut bytes)?;
            if let Some(value) = content.filter(|_| has_type(number)) {
                self.value(schema, value, depth)?;
            }
        }
        Some(())
    }

    /// Inspects a message of any form.
    fn value(&mut self, schema: &'static MessageSchema, bytes: &[u8], depth: usize) -> Option<()> {
        let is_valid = match schema.form {
            // The decoder does not look into JSON schemas, so it would go on after invalid bytes in one.
            JsonForm::Object if std::ptr::eq(schema, json_schema()) => self.message(schema, bytes, depth).is_some(),
            JsonForm::Object => return self.message(schema, bytes, depth),
            JsonForm::SchemaOrList => return self.values(json_schema(), bytes, depth, |_| true),
            JsonForm::SchemaOrBool => {
                return self.values(json_schema(), bytes, depth, |number| number == SECOND_ALTERNATIVE);
            }
            JsonForm::SchemaOrNames => {
                return self.values(json_schema(), bytes, depth, |number| number != SECOND_ALTERNATIVE);
            }
            JsonForm::DateTime if schema.name == "Time" => Time::decode(bytes).ok()?.to_rfc3339().is_ok(),
            JsonForm::DateTime => MicroTime::decode(bytes).ok()?.to_rfc3339().is_ok(),
            JsonForm::Quantity => Quantity::decode(bytes).ok()?.amount().is_ok(),
            // The types are integer and string.
            JsonForm::IntOrString => matches!(IntOrString::decode(bytes).ok()?.r#type, 0 | 1),
            JsonForm::Any => {
                // All messages with this JSON form have the same fields.
                let raw = RawExtension::decode(bytes).ok()?.raw;
                self.raw_values += raw.iter().filter(|byte| matches!(**byte, b'{' | b'[' | b',')).count();
                self.require(self.raw_values <= RAW_JSON_VALUES_MAX, InvalidMessage::TooMuchJson)?;
                self.raw_objects += raw.windows(2).filter(|pair| pair[0] == b'{' && pair[1] != b'}').count();
                self.require(self.raw_objects <= MESSAGES_MAX, InvalidMessage::TooManyMessages)?;
                let parses = || check_depth(&raw).is_ok() && serde_json::from_slice::<serde_json::Value>(&raw).is_ok();
                raw.is_empty() || is_canonical(&raw) || parses()
            }
            JsonForm::Duration | JsonForm::Strings => true,
        };
        self.require(is_valid, InvalidMessage::Value(schema.name))
    }
}

/// Finds a field by its number.
pub(crate) fn field_of(schema: &MessageSchema, number: u32) -> Option<&'static FieldSchema> {
    let place = usize::from(*schema.places.get(number as usize)?);
    schema.fields.get(place.checked_sub(1)?)
}

/// Returns the message type of a field's values, if they are objects in JSON.
pub(crate) fn object_of(field: &FieldSchema) -> Option<&'static MessageSchema> {
    field.message().filter(|message| message.form == JsonForm::Object)
}

/// An encoded field of a message.
pub(crate) struct WireField<'b> {
    pub(crate) number: u32,
    /// The whole field with its tag.
    pub(crate) raw: &'b [u8],
    /// Content of a length-delimited field.
    pub(crate) content: Option<&'b [u8]>,
}

impl<'b> WireField<'b> {
    /// Takes the first field from `bytes`.
    pub(crate) fn take(bytes: &mut &'b [u8]) -> Option<Self> {
        let start = *bytes;
        let (number, wire_type) = decode_key(bytes).ok()?;
        let content = if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
            let (content, rest) = bytes.split_at_checked(length)?;
            *bytes = rest;
            Some(content)
        } else {
            skip_field(wire_type, number, bytes, DecodeContext::default()).ok()?;
            None
        };
        let raw = &start[..start.len() - bytes.len()];
        Some(Self { number, raw, content })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::InvalidMessage::TooManyMessages;
    use super::*;
    use crate::api::core::v1::{Container, Pod, PodSpec};
    use crate::json;
    use crate::schema;

    /// Creates a pod with the given number of messages, including itself and its spec.
    fn pod(messages: usize) -> Pod {
        let spec = PodSpec {
            containers: vec![Container::default(); messages - 2],
            ..PodSpec::default()
        };
        Pod {
            spec: Some(spec),
            ..Pod::default()
        }
    }

    fn text(messages: usize) -> String {
        let containers = vec!["{}"; messages - 2].join(",");
        format!(r#"{{"spec":{{"containers":[{containers}]}}}}"#)
    }

    fn check(bytes: &[u8]) -> Result<(), InvalidMessage> {
        check_messages(schema::kind("", "v1", "Pod").unwrap(), bytes)
    }

    #[test]
    fn the_bound_is_met_exactly_in_both_forms() {
        let (most, more) = (pod(MESSAGES_MAX), pod(MESSAGES_MAX + 1));
        assert_eq!(check(&most.encode_to_vec()), Ok(()));
        assert_eq!(check(&more.encode_to_vec()), Err(TooManyMessages));
        assert_eq!(json::decode::<Pod>(text(MESSAGES_MAX).as_bytes()).unwrap().value, most);
        let error = json::decode::<Pod>(text(MESSAGES_MAX + 1).as_bytes()).unwrap_err();
        assert!(error.message.starts_with(&TooManyMessages.to_string()), "{error}");
        assert_eq!(error.path, format!("spec.containers[{}]", MESSAGES_MAX - 2));
    }

    #[test]
    fn what_is_unknown_hides_nothing() {
        let many = pod(MESSAGES_MAX + 1).encode_to_vec();
        // Field 900: a group with a number in it, a number, eight bytes, four bytes, some text.
        let group = [0xa3, 0x38, 0x08, 0x01, 0xa4, 0x38];
        let others = [
            0xa0, 0x38, 0x07, 0xa1, 0x38, 1, 2, 3, 4, 5, 6, 7, 8, 0xa5, 0x38, 1, 2, 3, 4, 0xa2, 0x38, 1, b'x',
        ];
        assert_eq!(check(&[&group[..], &others, &many].concat()), Err(TooManyMessages));
        assert!(Pod::decode([&group[..], &others].concat().as_slice()).is_ok());
    }

    /// Puts a value into nested fields. The outermost one comes first.
    fn below(numbers: &[u32], value: Vec<u8>) -> Vec<u8> {
        numbers.iter().rev().fold(value, |value, number| {
            let mut outer = Vec::new();
            prost::encoding::bytes::encode(*number, &value, &mut outer);
            outer
        })
    }

    /// Returns the field numbers for a path of JSON names.
    fn numbers(mut message: &'static MessageSchema, path: &str) -> Vec<u32> {
        let mut numbers = Vec::new();
        for name in path.split('.') {
            let field = message.field(name).unwrap();
            numbers.push(field.number);
            numbers.extend((field.shape == Shape::Map).then_some(MAP_VALUE));
            message = field.message().unwrap();
        }
        numbers
    }

    #[test]
    fn values_without_json_are_refused() {
        let of_pod = schema::kind("", "v1", "Pod").unwrap();
        let one = |path: &str, value: Vec<u8>| check(&below(&numbers(of_pod, path), value));
        let time = |seconds: i64| one("status.startTime", Time::from_unix_seconds(seconds).encode_to_vec());
        assert_eq!(time(0), Ok(()));
        assert_eq!(time(1 << 40), Err(InvalidMessage::Value("Time")));
        let quantity = |text: &str| one("spec.overhead", Quantity { string: text.into() }.encode_to_vec());
        assert_eq!(quantity("1Gi"), Ok(()));
        assert_eq!(quantity("lots"), Err(InvalidMessage::Value("Quantity")));
        let raw = |text: &str| one("metadata.managedFields.fieldsV1", below(&[1], text.as_bytes().to_vec()));
        assert_eq!(raw(r#"{ "f:a": {} }"#), Ok(()));
        assert_eq!(raw("{"), Err(InvalidMessage::Value("FieldsV1")));
        let nested = |depth: usize| raw(&("[".repeat(depth) + &"]".repeat(depth)));
        assert_eq!(nested(crate::limits::JSON_DEPTH_MAX), Ok(()));
        assert_eq!(
            nested(crate::limits::JSON_DEPTH_MAX + 1),
            Err(InvalidMessage::Value("FieldsV1"))
        );
        let zeros = format!("[{}0]", "0,".repeat(RAW_JSON_VALUES_MAX));
        assert_eq!(raw(&zeros), Err(InvalidMessage::TooMuchJson));
        let objects = format!("[{}0]", r#"{"":0},"#.repeat(MESSAGES_MAX + 1));
        assert_eq!(raw(&objects), Err(TooManyMessages));
        let many = "{".repeat(RAW_JSON_VALUES_MAX + 1);
        assert_eq!(raw(&many), Err(InvalidMessage::TooMuchJson));
    }

    #[test]
    fn json_schemas_are_counted_everywhere() {
        let items = below(&[SECOND_ALTERNATIVE], Vec::new()).repeat(MESSAGES_MAX);
        let many = below(&numbers(json_schema(), "items"), items);
        assert_eq!(check_messages(json_schema(), &many), Err(TooManyMessages));
        let broken = below(&numbers(json_schema(), "not"), vec![0xff]);
        assert_eq!(
            check_messages(json_schema(), &broken),
            Err(InvalidMessage::Value("JSONSchemaProps"))
        );
    }

    #[test]
    fn what_is_no_message_is_left_to_the_decoder() {
        for bytes in [
            &b""[..],
            b"\xff",
            b"\x12\xff\xff\xff\xff\x0f",
            b"\x12\x05\x0a",
            b"\x12\x80",
        ] {
            assert_eq!(check(bytes), Ok(()), "{bytes:?}");
        }
    }
}
