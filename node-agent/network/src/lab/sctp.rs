//! The first two messages of an SCTP association (RFC 9260), over raw sockets: test machines have no SCTP of their own.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

const PROTOCOL_NUMBER: i32 = 132;
const INIT: u8 = 1;
const INIT_ACK: u8 = 2;
/// Tag that callers choose for the packets to them.
const TAG: u32 = 7;
const IP_HEADER_BYTES: usize = 20;
/// Bytes of a message before the text that it carries here.
const HEADER_BYTES: usize = 32;

struct Message {
    source: Ipv4Addr,
    ports: (u16, u16),
    kind: u8,
    text: Vec<u8>,
}

/// Answers with `own` and the caller's address.
pub(super) fn serve(own: Ipv4Addr, port: u16) {
    let socket = open(own).unwrap();
    std::thread::spawn(move || {
        while let Ok(message) = receive(&socket) {
            if (message.ports.1, message.kind) == (port, INIT) {
                let text = format!("{own} {}", message.source);
                let answer = compose((port, message.ports.0), INIT_ACK, &text);
                let _ = socket.send_to(&answer, &SocketAddr::from((message.source, 0)).into());
            }
        }
    });
}

/// Returns the answer of a server.
pub(super) fn ask(own: Ipv4Addr, server: SocketAddr, patience: Duration) -> io::Result<String> {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(20_000);
    let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
    let socket = open(own)?;
    socket.set_read_timeout(Some(patience))?;
    let question = compose((port, server.port()), INIT, "");
    socket.send_to(&question, &SocketAddr::new(server.ip(), 0).into())?;
    loop {
        let message = receive(&socket)?;
        if (message.ports, message.kind) == ((server.port(), port), INIT_ACK) && message.source == server.ip() {
            let text = String::from_utf8_lossy(&message.text);
            return Ok(text.trim_end_matches('\0').to_owned());
        }
    }
}

fn open(own: Ipv4Addr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(PROTOCOL_NUMBER)))?;
    socket.bind(&SocketAddr::from((own, 0)).into())?;
    Ok(socket)
}

fn receive(socket: &Socket) -> io::Result<Message> {
    let mut packet = [0; 256];
    loop {
        let length = (&*socket).read(&mut packet)?;
        let (ip, message) = packet[..length].split_at(IP_HEADER_BYTES.min(length));
        if message.len() >= HEADER_BYTES {
            return Ok(Message {
                source: Ipv4Addr::new(ip[12], ip[13], ip[14], ip[15]),
                ports: (
                    u16::from_be_bytes([message[0], message[1]]),
                    u16::from_be_bytes([message[2], message[3]]),
                ),
                kind: message[12],
                text: message[HEADER_BYTES..].to_vec(),
            });
        }
    }
}

fn compose((source, destination): (u16, u16), kind: u8, text: &str) -> Vec<u8> {
    let mut text = text.as_bytes().to_vec();
    text.resize(text.len().next_multiple_of(4), 0);
    // The caller does not know the server's tag yet.
    let tag = if kind == INIT { 0 } else { TAG };
    let head = [
        &source.to_be_bytes()[..],
        &destination.to_be_bytes(),
        &tag.to_be_bytes(),
    ]
    .concat();
    let length = u16::try_from(HEADER_BYTES - 12 + text.len()).unwrap();
    // After the tag: the size of the receive window, the numbers of streams, and the first sequence number.
    let window = [0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1];
    let body = [
        &[kind, 0][..],
        &length.to_be_bytes(),
        &TAG.to_be_bytes(),
        &window,
        &text,
    ]
    .concat();
    let checksum = checksum(&[&head[..], &[0; 4], &body].concat());
    [&head[..], &checksum.to_le_bytes(), &body].concat()
}

/// CRC32c.
fn checksum(bytes: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    !bytes.iter().fold(u32::MAX, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| (sum >> 1) ^ (POLYNOMIAL * (sum & 1)))
    })
}
