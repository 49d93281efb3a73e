//! Estimates the memory that an encoded message takes when it is decoded.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::schema::{JsonForm, MessageSchema, Shape};

/// Memory for each field that a decoded message has room for, in bytes.
const FIELD_BYTES: usize = 24;
/// Memory for a value that is present, beside its content, in bytes.
const VALUE_BYTES: usize = 32;
/// Memory for a map that is not empty, in bytes.
const MAP_BYTES: usize = 512;
/// Memory for an entry of a map and for its index entry, in bytes.
pub const MAP_ENTRY_BYTES: usize = 128;
/// Maximum inspected nesting of messages.
const DEPTH_MAX: usize = 32;

/// Returns the memory that a decoded message takes beside its content.
pub fn structure_bytes(schema: &MessageSchema, encoded: &[u8]) -> usize {
    bytes_within(schema, encoded, DEPTH_MAX)
}

fn bytes_within(schema: &MessageSchema, mut encoded: &[u8], depth: usize) -> usize {
    let mut bytes = schema.fields.len() * FIELD_BYTES;
    let mut previous = 0;
    while let Some((number, content)) = take_field(&mut encoded) {
        bytes += VALUE_BYTES;
        let is_first = std::mem::replace(&mut previous, number) != number;
        let Some(field) = schema.fields.iter().find(|field| field.number == number) else {
            continue;
        };
        if field.shape == Shape::Map {
            bytes += MAP_ENTRY_BYTES + if is_first { MAP_BYTES } else { 0 };
        } else if let Some(inner) = field.message()
            && inner.form == JsonForm::Object
            && depth > 0
        {
            let least = if field.shape == Shape::List {
                inner.size_bytes
            } else {
                0
            };
            bytes += bytes_within(inner, content, depth - 1).max(least);
        }
    }
    bytes
}

/// Takes the first field of a message. Returns its number, and its content if it has a length. `None` at invalid bytes.
pub fn take_field<'a>(encoded: &mut &'a [u8]) -> Option<(u32, &'a [u8])> {
    if encoded.is_empty() {
        return None;
    }
    let (number, wire_type) = decode_key(encoded).ok()?;
    let length = if wire_type == WireType::LengthDelimited {
        usize::try_from(decode_varint(encoded).ok()?).ok()?
    } else {
        skip_field(wire_type, number, encoded, DecodeContext::default()).ok()?;
        0
    };
    let (content, rest) = encoded.split_at_checked(length)?;
    *encoded = rest;
    Some((number, content))
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::api::core::v1::{Pod, Volume};

    #[test]
    fn an_empty_item_counts_with_the_size_of_its_type() {
        let mut pod = Pod::default();
        pod.spec.get_or_insert_default().volumes = vec![Volume::default(); 100];
        let schema = crate::schema::kind("", "v1", "Pod").unwrap();
        assert!(structure_bytes(schema, &pod.encode_to_vec()) >= 100 * size_of::<Volume>());
    }
}
