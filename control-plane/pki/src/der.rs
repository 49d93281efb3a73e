//! Writes ASN.1 in DER: a tag, the length and the content of each element.

/// Tag of an INTEGER.
pub(super) const INTEGER: u8 = 0x02;
/// Tag of a BIT STRING.
pub(super) const BIT_STRING: u8 = 0x03;
/// Tag of an OCTET STRING.
pub(super) const OCTET_STRING: u8 = 0x04;
/// Tag of an OBJECT IDENTIFIER.
pub(super) const OBJECT_ID: u8 = 0x06;
/// Tag of a UTCTime.
pub(super) const UTC_TIME: u8 = 0x17;
/// Tag of a GeneralizedTime.
pub(super) const GENERALIZED_TIME: u8 = 0x18;
/// Tag of a SEQUENCE.
const SEQUENCE: u8 = 0x30;
/// Lengths from this one on are written with their own length.
const LONG_LENGTH: usize = 0x80;

/// The value `true`, with its tag.
pub(super) const TRUE: [u8; 3] = [0x01, 0x01, 0xff];

/// Returns an element with this content.
pub(super) fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut written = vec![tag];
    let length = content.len();
    if let Ok(short) = u8::try_from(length)
        && length < LONG_LENGTH
    {
        written.push(short);
    } else {
        let bytes = length.to_be_bytes();
        let significant = &bytes[bytes.iter().position(|byte| *byte != 0).unwrap_or(0)..];
        // A length has at most eight bytes.
        written.push(0x80 | significant.len() as u8);
        written.extend(significant);
    }
    written.extend(content);
    written
}

/// Returns a sequence of elements.
pub(super) fn sequence(elements: &[&[u8]]) -> Vec<u8> {
    element(SEQUENCE, &elements.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_as_short_as_possible() {
        for (length, expected) in [
            (0, &[0x04, 0x00][..]),
            (127, &[0x04, 0x7f]),
            (128, &[0x04, 0x81, 0x80]),
            (255, &[0x04, 0x81, 0xff]),
            (256, &[0x04, 0x82, 0x01, 0x00]),
        ] {
            let written = element(OCTET_STRING, &vec![0; length]);
            assert_eq!(&written[..expected.len()], expected, "{length}");
            assert_eq!(written.len(), expected.len() + length);
        }
    }
}
