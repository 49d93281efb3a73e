//! Connections from programs that name the socket's path as the host of their requests.
//!
//! gRPC's libraries for C++ and Python do so, and older ones for Go. Such a name is not valid in HTTP, and our HTTP library
//! refuses the request. So the names are replaced before the library sees them.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;
use tokio_stream::{Stream, StreamExt as _};

const BUFFER_BYTES: usize = 64 << 10;
/// Bytes that begin each connection of HTTP/2.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
/// Largest content of a frame if the server allows no more.
const FRAME_BYTES_MAX: usize = 16 << 10;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
const AUTHORITY: &[u8] = b":authority";
/// Number of the header `:authority` in the table that all connections share.
const AUTHORITY_INDEX: usize = 1;

/// Returns the connections to a socket.
pub(super) fn connections(listener: UnixListener) -> impl Stream<Item = io::Result<DuplexStream>> {
    UnixListenerStream::new(listener).map(|accepted| accepted.map(with_valid_hosts))
}

fn with_valid_hosts(client: UnixStream) -> DuplexStream {
    let (server, own) = tokio::io::duplex(BUFFER_BYTES);
    trireme_task::spawn(async move {
        let (requests, mut answers) = client.into_split();
        let (mut from_server, to_server) = tokio::io::split(own);
        let answered = async {
            tokio::io::copy(&mut from_server, &mut answers).await?;
            answers.shutdown().await
        };
        // An error ends the connection, and both sides see that.
        let _ = tokio::try_join!(forward(requests, to_server), answered);
    });
    server
}

/// A part of a connection of HTTP/2.
struct Frame {
    kind: u8,
    flags: u8,
    stream: [u8; 4],
    content: Vec<u8>,
}

impl Frame {
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Self>> {
        let mut header = [0; FRAME_HEADER_BYTES];
        match from.read_exact(&mut header).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        };
        let [a, b, c, kind, flags, stream @ ..] = header;
        let length = usize::try_from(u32::from_be_bytes([0, a, b, c])).unwrap_or(usize::MAX);
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a frame has {length} bytes")));
        }
        let mut content = vec![0; length];
        from.read_exact(&mut content).await?;
        Ok(Some(Self {
            kind,
            flags,
            stream,
            content,
        }))
    }

    async fn write(&self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let length = u32::try_from(self.content.len()).ok();
        let length = length.filter(|_| self.content.len() <= FRAME_BYTES_MAX);
        let [_, a, b, c] = length
            .ok_or_else(|| io::Error::other("the headers of a request are too long"))?
            .to_be_bytes();
        let [d, e, f, g] = self.stream;
        to.write_all(&[a, b, c, self.kind, self.flags, d, e, f, g]).await?;
        to.write_all(&self.content).await
    }
}

/// Forwards a client's requests with valid names of hosts.
async fn forward(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let mut preface = [0; PREFACE_BYTES];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    while let Some(mut frame) = Frame::read(&mut from).await? {
        if frame.kind == HEADERS {
            let (priority, mut block) =
                parts(&frame).ok_or_else(|| io::Error::other("a frame has too much padding"))?;
            while frame.flags & END_HEADERS == 0 {
                let next = Frame::read(&mut from).await?;
                let next = next.filter(|next| next.kind == CONTINUATION && block.len() <= FRAME_BYTES_MAX);
                let next = next.ok_or_else(|| io::Error::other("the headers of a request do not end"))?;
                block.extend(next.content);
                frame.flags |= next.flags & END_HEADERS;
            }
            frame.flags &= !PADDED;
            frame.content = priority;
            frame.content.extend(with_valid_host(&block).unwrap_or(block));
        }
        frame.write(&mut to).await?;
    }
    to.shutdown().await
}

/// Returns the priority and the headers of a frame, without padding.
fn parts(frame: &Frame) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut content = frame.content.as_slice();
    if frame.flags & PADDED != 0 {
        let padding = take_byte(&mut content)?;
        content = content.get(..content.len().checked_sub(usize::from(padding))?)?;
    }
    let priority = if frame.flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
    let (priority, block) = content.split_at_checked(priority)?;
    Some((priority.to_vec(), block.to_vec()))
}

/// Replaces the name of the host in encoded headers (RFC 7541). Returns `None` if they are malformed.
///
/// The new name has as many characters, so both sides still agree on the size of the table with earlier headers.
fn with_valid_host(block: &[u8]) -> Option<Vec<u8>> {
    let mut mended = Vec::with_capacity(block.len());
    let mut rest = block;
    while let Some(&first) = rest.first() {
        let field = rest;
        // Only the last two kinds have a value.
        let (index_bits, has_value) = match first {
            0x80.. => (7, false),
            0x20..0x40 => (5, false),
            0x40..0x80 => (6, true),
            0..0x20 => (4, true),
        };
        let index = take_number(&mut rest, index_bits)?;
        let is_host = match index {
            0 if has_value => take_text(&mut rest)?.0 == AUTHORITY,
            index => has_value && index == AUTHORITY_INDEX,
        };
        mended.extend_from_slice(&field[..field.len() - rest.len()]);
        if !has_value {
            continue;
        }
        let value = rest;
        let (text, is_compressed) = take_text(&mut rest)?;
        if is_host {
            let length = if is_compressed { characters(text) } else { text.len() };
            put_plain_text(&mut mended, &vec![b'x'; length.max(1)]);
        } else {
            mended.extend_from_slice(&value[..value.len() - rest.len()]);
        }
    }
    Some(mended)
}

fn take_byte(from: &mut &[u8]) -> Option<u8> {
    let (&first, rest) = from.split_first()?;
    *from = rest;
    Some(first)
}

/// Reads a number that begins in the last bits of a byte.
fn take_number(from: &mut &[u8], bits: u32) -> Option<usize> {
    let most = (1_usize << bits) - 1;
    let mut number = usize::from(take_byte(from)?) & most;
    if number < most {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = take_byte(from)?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Reads a text as it is encoded. The second value is true if it is compressed.
fn take_text<'a>(from: &mut &'a [u8]) -> Option<(&'a [u8], bool)> {
    let is_compressed = from.first()? & 0x80 != 0;
    let length = take_number(from, 7)?;
    let (text, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some((text, is_compressed))
}

fn put_plain_text(to: &mut Vec<u8>, text: &[u8]) {
    let most = 0x7f;
    let mut length = text.len();
    if length < most {
        to.extend(u8::try_from(length));
    } else {
        to.push(0x7f);
        length -= most;
        while length > most {
            to.extend(u8::try_from(length & most).map(|part| part | 0x80));
            length >>= 7;
        }
        to.extend(u8::try_from(length));
    }
    to.extend_from_slice(text);
}

/// Counts the characters of a compressed text. All codes of one length follow each other, so their numbers tell where one ends.
fn characters(compressed: &[u8]) -> usize {
    /// Numbers of codes with 1, 2, 3 ... bits.
    const CODES: [u32; 30] = [
        0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19, 29, 0, 3,
    ];
    let mut found = 0;
    let (mut code, mut first, mut bits) = (0_u32, 0_u32, 0);
    for byte in compressed {
        for position in (0..8).rev() {
            code = (code << 1) | u32::from((byte >> position) & 1);
            first <<= 1;
            let codes = CODES.get(bits).copied().unwrap_or(0);
            bits += 1;
            if code.wrapping_sub(first) < codes {
                found += 1;
                (code, first, bits) = (0, 0, 0);
            } else {
                first = first.wrapping_add(codes);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first request in the examples of the specification, whose host is `www.example.com`.
    const COMPRESSED: &str = "828684418cf1e3c2e5f23a6ba0ab90f4ff";
    const PLAIN: &str = "828684410f7777772e6578616d706c652e636f6d";

    #[test]
    fn the_host_is_replaced_by_a_valid_one_of_the_same_length() {
        let host = "78".repeat("www.example.com".len());
        for request in [COMPRESSED, PLAIN] {
            let mended = with_valid_host(&hex::decode(request).unwrap()).unwrap();
            assert_eq!(hex::encode(mended), format!("828684410f{host}"));
        }
        let (name, other) = (hex::encode(":authority"), "4004782d6964022f61");
        let mended = with_valid_host(&hex::decode(format!("400a{name}022f61{other}")).unwrap()).unwrap();
        assert_eq!(hex::encode(mended), format!("400a{name}027878{other}"));
        assert_eq!(with_valid_host(&[0x41, 0x7f]), None);
    }

    #[test]
    fn long_names_keep_their_length() {
        for length in [1, 126, 127, 128, 254, 255, 300, 5000] {
            let mut encoded = Vec::new();
            put_plain_text(&mut encoded, &vec![b'x'; length]);
            let mut rest = encoded.as_slice();
            assert_eq!(take_text(&mut rest).unwrap(), (&vec![b'x'; length][..], false));
            assert!(rest.is_empty());
        }
    }

    #[tokio::test]
    async fn a_request_in_several_frames_arrives_in_one() {
        let block = hex::decode(PLAIN).unwrap();
        let (begin, end) = block.split_at(6);
        let frame = |kind, flags, content: Vec<u8>| Frame {
            kind,
            flags,
            stream: [0, 0, 0, 1],
            content,
        };
        let padded = [&[2][..], &[9; PRIORITY_BYTES], begin, &[0, 0]].concat();
        let mut sent = vec![b'p'; PREFACE_BYTES];
        let frames = [
            frame(HEADERS, PADDED | PRIORITY | 1, padded),
            frame(CONTINUATION, END_HEADERS, end.to_vec()),
            frame(0, 1, b"data".to_vec()),
        ];
        for frame in &frames {
            frame.write(&mut sent).await.unwrap();
        }
        let mut arrived = Vec::new();
        forward(sent.as_slice(), &mut arrived).await.unwrap();
        let mut arrived = &arrived[PREFACE_BYTES..];
        let headers = Frame::read(&mut arrived).await.unwrap().unwrap();
        assert_eq!((headers.kind, headers.flags), (HEADERS, PRIORITY | END_HEADERS | 1));
        let expected = [&[9; PRIORITY_BYTES][..], &with_valid_host(&block).unwrap()].concat();
        assert_eq!(headers.content, expected);
        assert_eq!(Frame::read(&mut arrived).await.unwrap().unwrap().content, b"data");
        assert!(Frame::read(&mut arrived).await.unwrap().is_none());
    }
}
