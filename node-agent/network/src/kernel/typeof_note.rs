//! Notes about types that `nft` stores with sets, so that it can list them again.
//!
//! The kernel does not look at them. The numbers are those of nft's own tables (`include/datatype.h`, `proto.h`, `expression.h`
//! there), which it keeps stable for stored rulesets.

use super::super::plan::table::{Family, Field, Set};

/// Number of bits of each type in the type of a concatenation.
const TYPE_BITS: u32 = 6;
const TYPE_INTEGER: u32 = 4;
const TYPE_IPV4: u32 = 7;
const TYPE_IPV6: u32 = 8;
const TYPE_PROTOCOL: u32 = 12;
const TYPE_PORT: u32 = 13;
const TYPE_MARK: u32 = 19;

const EXPRESSION_PAYLOAD: u32 = 7;
const EXPRESSION_META: u32 = 9;
const EXPRESSION_CONCATENATION: u32 = 13;
const EXPRESSION_RANDOM: u32 = 23;
const HEADER_TRANSPORT: u32 = 11;
const HEADER_IPV4: u32 = 12;
const HEADER_IPV6: u32 = 13;

const ORDER_NONE: u32 = 0;
const ORDER_HOST: u32 = 1;
const ORDER_NETWORK: u32 = 2;

/// The note about a set.
pub(super) struct SetNote<'a> {
    pub(super) family: Family,
    pub(super) set: &'a Set,
}

/// A comment of a table or a rule. A long one is cut: users choose the names in it.
pub(super) fn comment(text: &str) -> Vec<u8> {
    let text = &text[..text.floor_char_boundary(trireme_node_base::limits::FILTER_COMMENT_BYTES_MAX)];
    let mut bytes = Vec::new();
    put(&mut bytes, 0, &[text.as_bytes(), &[0]].concat());
    bytes
}

impl SetNote<'_> {
    /// The type of a key or value.
    pub(super) fn type_of(&self, fields: &[Field]) -> u32 {
        fields
            .iter()
            .fold(0, |all, field| all << TYPE_BITS | self.field_type(*field))
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_number(&mut bytes, 0, self.order(&self.set.key));
        if !self.set.value.is_empty() {
            put_number(&mut bytes, 1, self.order(&self.set.value));
        }
        put(&mut bytes, 3, &self.expression(&self.set.key));
        if !self.set.value.is_empty() {
            put(&mut bytes, 4, &self.expression(&self.set.value));
            put_number(&mut bytes, 6, 0);
        }
        bytes
    }

    fn field_type(&self, field: Field) -> u32 {
        match (field, self.family) {
            (Field::Source | Field::Destination, Family::V4) => TYPE_IPV4,
            (Field::Source | Field::Destination, Family::V6) => TYPE_IPV6,
            (Field::Protocol, _) => TYPE_PROTOCOL,
            (Field::Port, _) => TYPE_PORT,
            (Field::Mark, _) => TYPE_MARK,
            (Field::Random(_), _) => TYPE_INTEGER,
        }
    }

    fn order(&self, fields: &[Field]) -> u32 {
        match fields {
            [Field::Mark | Field::Random(_)] => ORDER_HOST,
            [_] => ORDER_NETWORK,
            _ => ORDER_NONE,
        }
    }

    /// The expression that yields such values.
    fn expression(&self, fields: &[Field]) -> Vec<u8> {
        if let [field] = fields {
            return self.field(*field);
        }
        let mut parts = Vec::new();
        for (index, field) in (0_u8..).zip(fields) {
            put(&mut parts, index, &self.field(*field));
        }
        expression(EXPRESSION_CONCATENATION, &parts)
    }

    fn field(&self, field: Field) -> Vec<u8> {
        let payload = |header, value| expression(EXPRESSION_PAYLOAD, &numbers(&[header, value]));
        match (field, self.family) {
            (Field::Source, Family::V4) => payload(HEADER_IPV4, 11),
            (Field::Destination, Family::V4) => payload(HEADER_IPV4, 12),
            (Field::Source, Family::V6) => payload(HEADER_IPV6, 8),
            (Field::Destination, Family::V6) => payload(HEADER_IPV6, 9),
            (Field::Port, _) => payload(HEADER_TRANSPORT, 2),
            (Field::Protocol, _) => expression(EXPRESSION_META, &numbers(&[16])),
            (Field::Mark, _) => expression(EXPRESSION_META, &numbers(&[3])),
            (Field::Random(limit), _) => expression(EXPRESSION_RANDOM, &numbers(&[1, limit, 0])),
        }
    }
}

fn expression(kind: u32, data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_number(&mut bytes, 0, kind);
    put(&mut bytes, 1, data);
    bytes
}

fn numbers(values: &[u32]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (index, value) in (0_u8..).zip(values) {
        put_number(&mut bytes, index, *value);
    }
    bytes
}

fn put_number(bytes: &mut Vec<u8>, kind: u8, value: u32) {
    put(bytes, kind, &value.to_ne_bytes());
}

/// Appends a value with its type and length, which has one byte.
fn put(bytes: &mut Vec<u8>, kind: u8, value: &[u8]) {
    let length = u8::try_from(value.len()).expect("notes are shorter than 256 bytes");
    bytes.extend([kind, length]);
    bytes.extend(value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::table::{FRONT, SetKind, Table};

    /// The note that nft 1.0.6 stores for
    /// `typeof ip daddr . meta l4proto . th dport . numgen random mod 3 : ip daddr . th dport`.
    #[test]
    fn notes_are_those_of_nft() {
        let mut table = Table::new(Family::V4, "t", "");
        let key: Vec<Field> = FRONT.into_iter().chain([Field::Random(3)]).collect();
        table.add_set("m", &key, &[Field::Destination, Field::Port], SetKind::Exact);
        let note = SetNote {
            family: Family::V4,
            set: &table.sets()["m"],
        };
        assert_eq!(
            (note.type_of(&key), note.type_of(&[Field::Destination, Field::Port])),
            (0x001c_c344, 0x1cd)
        );
        let expected = "000400000000010400000000036000040d00000001580014000407000000010c00040c0000000104\
            0c000000010e00040900000001060004100000000214000407000000010c00040b00000001040200\
            0000031a0004170000000112000401000000010403000000020400000000043400040d000000012c\
            0014000407000000010c00040c00000001040c0000000114000407000000010c00040b0000000104\
            02000000060400000000";
        assert_eq!(hex::encode(note.bytes()), expected);
    }

    #[test]
    fn the_longest_name_of_a_policy_fits_a_comment() {
        let note = comment(&format!("{}/{}", "n".repeat(63), "p".repeat(253)));
        assert_eq!(
            usize::from(note[1]),
            trireme_node_base::limits::FILTER_COMMENT_BYTES_MAX + 1
        );
    }
}
