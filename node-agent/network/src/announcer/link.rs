//! Sends and receives ARP and NDP frames on one interface. Needs `CAP_NET_RAW`.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsRawFd as _;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, bind, setsockopt, sockopt::RcvBufForce};
use socket2::{Domain, SockFilter, Socket, Type};

use super::election::Heard;
use super::frames::{self, Mac};

/// Frames read from a socket per tick, so that a flood cannot delay renewals.
const FRAMES_MAX: usize = 4096;
/// Receive buffer for that many frames.
const BUFFER_BYTES: usize = FRAMES_MAX * 512;

/// Classic BPF that passes only neighbor advertisements. Opcodes: load byte, jump if equal, return.
const ADVERTISEMENTS: [SockFilter; 6] = [
    SockFilter::new(0x30, 0, 0, 20),
    SockFilter::new(0x15, 0, 3, frames::ICMPV6 as u32),
    SockFilter::new(0x30, 0, 0, 54),
    SockFilter::new(0x15, 0, 1, frames::ADVERTISEMENT as u32),
    SockFilter::new(0x06, 0, 0, u32::MAX),
    SockFilter::new(0x06, 0, 0, 0),
];

/// Packet sockets on an interface.
pub(super) struct Link {
    interface: LinkAddr,
    mac: Mac,
    link_local: Option<Ipv6Addr>,
    /// MAC addresses of this host. Its other interfaces on the link reply to ARP, too.
    own: BTreeSet<Mac>,
    /// For ARP and for NDP.
    sockets: [Socket; 2],
}

impl Link {
    /// Opens the interface with this index. Keeps the sockets of `previous` if it is the same one.
    pub(super) fn open(index: u32, previous: Option<Self>) -> io::Result<Self> {
        let entries: Vec<InterfaceAddress> = getifaddrs()?.collect();
        let links = || {
            entries
                .iter()
                .filter_map(|entry| Some((entry, *entry.address.as_ref()?.as_link_addr()?)))
        };
        let found = links().find(|(entry, link)| {
            u32::try_from(link.ifindex()) == Ok(index) && entry.flags.contains(InterfaceFlags::IFF_RUNNING)
        });
        let found = found.and_then(|(_, link)| Some((link, link.addr()?)));
        let (interface, mac) = found.ok_or_else(|| io::Error::other("the interface is down or has no MAC address"))?;
        let mut ipv6 = entries
            .iter()
            .filter_map(|entry| entry.address.as_ref()?.as_sockaddr_in6());
        Ok(Self {
            interface,
            mac,
            link_local: ipv6.find_map(|address| (address.scope_id() == index).then(|| address.ip())),
            own: links().filter_map(|(_, link)| link.addr()).collect(),
            sockets: match previous {
                Some(previous) if previous.interface == interface => previous.sockets,
                _ => [listen(&interface, frames::ARP)?, listen(&interface, frames::IPV6)?],
            },
        })
    }

    pub(super) fn announce(&self, address: IpAddr) -> io::Result<()> {
        self.send(address, &frames::announcement(self.mac, address))
    }

    pub(super) fn probe(&self, address: IpAddr) -> io::Result<()> {
        self.send(address, &frames::probe(self.mac, self.link_local, address))
    }

    fn send(&self, address: IpAddr, frame: &[u8]) -> io::Result<()> {
        self.sockets[usize::from(address.is_ipv6())].send(frame).map(drop)
    }

    /// Returns the addresses that other hosts have claimed since the last call. Does not block.
    pub(super) fn receive(&self) -> impl Iterator<Item = (Mac, IpAddr, Heard)> {
        self.sockets
            .iter()
            .flat_map(drain)
            .filter(|(mac, ..)| !self.own.contains(mac))
    }
}

fn drain(mut socket: &Socket) -> impl Iterator<Item = (Mac, IpAddr, Heard)> {
    let next = move || {
        let mut frame = [0; 128];
        let length = socket.read(&mut frame).ok()?;
        Some(frames::parse(&frame[..length]))
    };
    std::iter::from_fn(next).take(FRAMES_MAX).flatten()
}

fn listen(interface: &LinkAddr, ether_type: u16) -> io::Result<Socket> {
    let protocol = i32::from(ether_type.to_be()).into();
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
    if ether_type == frames::IPV6 {
        socket.attach_filter(&ADVERTISEMENTS)?;
    }
    bind(socket.as_raw_fd(), interface)?;
    // Until now it has also received from pods.
    drain(&socket).for_each(drop);
    // Denied in a user namespace. The default suffices for about 200 addresses.
    let _ = setsockopt(&socket, RcvBufForce, &BUFFER_BYTES);
    Ok(socket)
}
