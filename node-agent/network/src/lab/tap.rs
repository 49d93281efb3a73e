//! TCP segments that a program cannot send by itself, over raw sockets.

use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use crate::announcer::frames::checksum;

const IP_HEADER_BYTES: usize = 20;
/// Flags of segments with data.
const PUSH_AND_ACKNOWLEDGE: u8 = 0x18;

/// Hears the segments to one address of the namespace in which it was opened.
pub(crate) struct Tap {
    socket: Socket,
    own: Ipv4Addr,
}

/// A segment with data.
struct Segment {
    sender: SocketAddrV4,
    /// Sequence number of the sender's next byte.
    next: u32,
    /// Sequence number of the byte that the sender waits for.
    awaited: u32,
}

impl Tap {
    pub(super) fn open(own: Ipv4Addr, patience: Duration) -> Self {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP)).unwrap();
        socket.bind(&SocketAddr::from((own, 0)).into()).unwrap();
        socket.set_read_timeout(Some(patience)).unwrap();
        Self { socket, own }
    }

    /// Sends a client that has sent data to `port` a segment far beyond what it takes now, in the name of its server.
    pub(crate) fn send_beyond_window(&self, port: u16) {
        const DISTANCE: u32 = 100_000_000;
        const DATA: &[u8] = b"??";
        let client = self.next_segment(port);
        let head = [
            &port.to_be_bytes()[..],
            &client.sender.port().to_be_bytes(),
            &client.awaited.wrapping_add(DISTANCE).to_be_bytes(),
            &client.next.to_be_bytes(),
            // The header has five words.
            &[5 << 4, PUSH_AND_ACKNOWLEDGE],
            &u16::MAX.to_be_bytes(),
        ]
        .concat();
        let with_checksum = |sum: u16| [&head[..], &sum.to_be_bytes(), &[0; 2], DATA].concat();
        let length = u8::try_from(with_checksum(0).len()).unwrap();
        let addresses = [self.own.octets(), client.sender.ip().octets()].concat();
        let sum = checksum(&[&addresses[..], &[0, 6, 0, length], &with_checksum(0)].concat());
        let receiver = SocketAddr::from((*client.sender.ip(), 0));
        self.socket.send_to(&with_checksum(sum), &receiver.into()).unwrap();
    }

    fn next_segment(&self, port: u16) -> Segment {
        let mut packet = [0; 256];
        loop {
            let length = (&self.socket).read(&mut packet).unwrap();
            let (ip, segment) = packet[..length].split_at(IP_HEADER_BYTES);
            let short = |at: usize| u16::from_be_bytes([segment[at], segment[at + 1]]);
            let number = |at: usize| u32::from_be_bytes(segment[at..at + 4].try_into().unwrap());
            let data = segment.len() - usize::from(segment[12] >> 4) * 4;
            if short(2) == port && data > 0 {
                return Segment {
                    sender: SocketAddrV4::new(Ipv4Addr::new(ip[12], ip[13], ip[14], ip[15]), short(0)),
                    next: number(4).wrapping_add(u32::try_from(data).unwrap()),
                    awaited: number(8),
                };
            }
        }
    }
}
