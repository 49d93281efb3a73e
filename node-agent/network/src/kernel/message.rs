//! Netlink messages: a writer of nested attributes, and a reader.

/// Length of a message's header, and of the netfilter header after it.
const HEADER_LENGTH: usize = 16;
const NETFILTER_HEADER_LENGTH: usize = 4;
const ATTRIBUTE_HEADER_LENGTH: usize = 4;
/// Marks attributes that hold attributes.
const NESTED: u16 = 1 << 15;
/// The bits of an attribute's type that are flags.
const TYPE_MASK: u16 = 0x3fff;

/// The message asks for something.
pub(super) const REQUEST: u16 = 0x1;
/// The message wants an answer even if all is well.
pub(super) const ACKNOWLEDGE: u16 = 0x4;
/// The message asks for everything of a kind.
pub(super) const DUMP: u16 = 0x300;
/// The object is made if it does not exist.
pub(super) const CREATE: u16 = 0x400;
/// The object goes behind the existing ones.
pub(super) const APPEND: u16 = 0x800;

/// Messages for one `send`.
#[derive(Debug, Default)]
pub(super) struct Messages {
    buffer: Vec<u8>,
    count: u32,
}

impl Messages {
    /// Appends a message with the attributes that `fill` writes. Its sequence number is its position.
    pub(super) fn add(&mut self, kind: u16, flags: u16, family: u8, fill: impl FnOnce(&mut Attributes<'_>)) {
        self.add_with_resource(kind, flags, (family, 0), fill);
    }

    /// The same, with the second field of the netfilter header.
    pub(super) fn add_with_resource(
        &mut self,
        kind: u16,
        flags: u16,
        (family, resource): (u8, u16),
        fill: impl FnOnce(&mut Attributes<'_>),
    ) {
        let start = self.buffer.len();
        self.buffer.extend([0; 4]);
        self.buffer.extend(kind.to_ne_bytes());
        self.buffer.extend((flags | REQUEST).to_ne_bytes());
        self.buffer.extend(self.count.to_ne_bytes());
        self.buffer.extend([0; 4]);
        self.buffer.extend([family, 0]);
        self.buffer.extend(resource.to_be_bytes());
        fill(&mut Attributes(&mut self.buffer));
        let length = u32::try_from(self.buffer.len() - start).unwrap_or(u32::MAX);
        self.buffer[start..start + 4].copy_from_slice(&length.to_ne_bytes());
        self.count += 1;
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    pub(super) fn count(&self) -> u32 {
        self.count
    }
}

/// Writes attributes.
pub(super) struct Attributes<'a>(&'a mut Vec<u8>);

impl Attributes<'_> {
    pub(super) fn bytes(&mut self, kind: u16, value: &[u8]) {
        let length = u16::try_from(ATTRIBUTE_HEADER_LENGTH + value.len()).expect("attributes are at most 64 KiB long");
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.pad();
    }

    /// Writes a text with the zero byte that ends it.
    pub(super) fn text(&mut self, kind: u16, value: &str) {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat());
    }

    pub(super) fn number(&mut self, kind: u16, value: u32) {
        self.bytes(kind, &value.to_be_bytes());
    }

    pub(super) fn nest(&mut self, kind: u16, fill: impl FnOnce(&mut Attributes<'_>)) {
        let start = self.0.len();
        self.0.extend([0; 2]);
        self.0.extend((kind | NESTED).to_ne_bytes());
        fill(&mut Attributes(self.0));
        let length = u16::try_from(self.0.len() - start).expect("attributes are at most 64 KiB long");
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
    }

    /// Writes an attribute as it was received.
    pub(super) fn raw(&mut self, kind: u16, value: &[u8], is_nested: bool) {
        self.bytes(if is_nested { kind | NESTED } else { kind }, value);
    }

    /// Number of bytes written so far, with everything before this attribute.
    pub(super) fn position(&self) -> usize {
        self.0.len()
    }

    fn pad(&mut self) {
        self.0.resize(self.0.len().next_multiple_of(4), 0);
    }
}

/// A received message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received<'a> {
    pub(super) kind: u16,
    pub(super) sequence: u32,
    /// The port of the socket that caused the message.
    pub(super) port: u32,
    /// Everything behind the message's header.
    pub(super) payload: &'a [u8],
}

impl<'a> Received<'a> {
    /// Splits what one `recv` returned.
    pub(super) fn split(buffer: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut rest = buffer;
        std::iter::from_fn(move || {
            let header = rest.get(..HEADER_LENGTH)?;
            let length = usize::try_from(read_number(&header[..4])).ok()?;
            let payload = rest.get(HEADER_LENGTH..length)?;
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            Some(Self {
                kind: u16::from_ne_bytes([header[4], header[5]]),
                sequence: read_number(&header[8..12]),
                port: read_number(&header[12..]),
                payload,
            })
        })
    }

    /// The message's attributes, if it has a netfilter header.
    pub(super) fn attributes(self) -> impl Iterator<Item = (u16, &'a [u8])> {
        attributes(self.payload.get(NETFILTER_HEADER_LENGTH..).unwrap_or_default())
    }
}

/// Splits a nested attribute into its type and value.
pub(super) fn attributes(buffer: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    let mut rest = buffer;
    std::iter::from_fn(move || {
        let header = rest.get(..ATTRIBUTE_HEADER_LENGTH)?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let kind = u16::from_ne_bytes([header[2], header[3]]) & TYPE_MASK;
        let value = rest.get(ATTRIBUTE_HEADER_LENGTH..length)?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// The value of the first attribute of a type.
pub(super) fn attribute(buffer: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(buffer).find_map(|(found, value)| (found == kind).then_some(value))
}

/// Reads a number in the machine's byte order.
pub(super) fn read_number(bytes: &[u8]) -> u32 {
    bytes.try_into().map_or(0, u32::from_ne_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_written() {
        let mut messages = Messages::default();
        messages.add(7, CREATE, 2, |message| {
            message.text(1, "abc");
            message.nest(2, |inner| inner.number(3, 5));
        });
        messages.add(8, 0, 2, |_| {});
        let read: Vec<Received<'_>> = Received::split(messages.bytes()).collect();
        assert_eq!((read.len(), read[0].kind, read[1].sequence), (2, 7, 1));
        let all: Vec<(u16, &[u8])> = read[0].attributes().collect();
        assert_eq!(all[0], (1, &b"abc\0"[..]));
        assert_eq!(attribute(all[1].1, 3), Some(&[0, 0, 0, 5][..]));
        let cut = &messages.bytes()[..messages.bytes().len() - 1];
        assert_eq!(Received::split(cut).count(), 1, "a message that is cut off is left out");
    }
}
