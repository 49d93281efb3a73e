//! Converts protobuf to the form of Kubernetes' Go clients, which write empty messages for all struct fields that are
//! not pointers.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field};
use trireme_proto::schema::{FieldSchema, JsonForm, MessageSchema, Shape};

/// Field number of the value in a map entry.
const MAP_VALUE: u32 = 2;

/// Returns the message as a Go client writes it after reading it.
///
/// # Panics
/// If the bytes are not such a message.
pub fn as_go_writes(message: &MessageSchema, mut bytes: &[u8]) -> Vec<u8> {
    let (mut written, mut seen) = (Vec::new(), Vec::new());
    while !bytes.is_empty() {
        let start = bytes;
        let (number, wire_type) = decode_key(&mut bytes).expect("a key");
        seen.push(number);
        let field = message.fields.iter().find(|field| field.number == number);
        let inner = field.and_then(|field| Some((field, object_of(field)?)));
        let Some((field, inner)) = inner.filter(|_| wire_type == WireType::LengthDelimited) else {
            skip_field(wire_type, number, &mut bytes, DecodeContext::default()).expect("a field");
            written.extend_from_slice(&start[..start.len() - bytes.len()]);
            continue;
        };
        let content = take(&mut bytes);
        if field.shape == Shape::Map {
            put(&mut written, number, &entry(inner, content));
        } else {
            put(&mut written, number, &as_go_writes(inner, content));
        }
    }
    for field in message
        .fields
        .iter()
        .filter(|field| field.by_value && !seen.contains(&field.number))
    {
        let empty = match field.message().map(|inner| inner.form) {
            // The number and text are written too.
            Some(JsonForm::IntOrString) => vec![0x08, 0x00, 0x10, 0x00, 0x1a, 0x00],
            Some(JsonForm::Object) => object_of(field)
                .map(|inner| as_go_writes(inner, b""))
                .unwrap_or_default(),
            _ => Vec::new(),
        };
        put(&mut written, field.number, &empty);
    }
    written
}

/// Converts the entry of a map with message values.
fn entry(value: &MessageSchema, mut bytes: &[u8]) -> Vec<u8> {
    let mut written = Vec::new();
    while !bytes.is_empty() {
        let (number, _) = decode_key(&mut bytes).expect("a key");
        let content = take(&mut bytes);
        if number == MAP_VALUE {
            put(&mut written, number, &as_go_writes(value, content));
        } else {
            put(&mut written, number, content);
        }
    }
    written
}

fn object_of(field: &FieldSchema) -> Option<&'static MessageSchema> {
    field.message().filter(|message| message.form == JsonForm::Object)
}

/// Reads a length-delimited field.
fn take<'b>(bytes: &mut &'b [u8]) -> &'b [u8] {
    let length = usize::try_from(decode_varint(bytes).expect("a length")).expect("a length in memory");
    let (content, rest) = bytes.split_at(length);
    *bytes = rest;
    content
}

fn put(written: &mut Vec<u8>, number: u32, content: &[u8]) {
    encode_key(number, WireType::LengthDelimited, written);
    encode_varint(content.len() as u64, written);
    written.extend_from_slice(content);
}
