//! Lists tracked connections, and ends those that the kernel still sends to a place that they must not reach.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::errno::Errno;

use super::super::plan::Protocol;
use super::KernelError;
use super::message::{ACKNOWLEDGE, DUMP, Messages, attribute, attributes};
use super::socket::Socket;

/// The connection tracking subsystem, in the upper byte of a message's type.
const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;

const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const ID: u16 = 12;
const FILTER: u16 = 25;

/// A connection that the kernel tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flow {
    /// Number of the transport protocol.
    pub(crate) protocol: u8,
    /// Address of the caller.
    pub(crate) source: SocketAddr,
    /// The address and port that the caller uses.
    pub(crate) destination: SocketAddr,
    /// The address and port that answers.
    pub(crate) endpoint: SocketAddr,
    pub(crate) state: FlowState,
}

/// Stage of a tracked connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowState {
    /// The caller has not responded to a reply: the kernel's flag `ASSURED` is not set.
    Unconfirmed,
    Open,
    /// Both ends have closed a TCP connection, or one has reset it.
    Closed,
}

/// Hands each connection that has ports to `take`, and keeps none in memory.
pub(crate) fn list_flows(mut take: impl FnMut(&Flow)) -> Result<(), KernelError> {
    let is_stale = |flow: &Flow| {
        take(flow);
        false
    };
    end_flows(None, is_stale).map(drop)
}

/// Ends the connections that `is_stale` chooses among those of a protocol, or among all; returns their number.
pub(crate) fn end_flows(
    protocol: Option<Protocol>,
    mut is_stale: impl FnMut(&Flow) -> bool,
) -> Result<usize, KernelError> {
    let failed = |error: Errno| KernelError::Socket(error.into());
    let mut socket = Socket::open(0)?;
    let mut stale = Vec::new();
    for list in listings(protocol) {
        let listed = socket.request(&list, |message| {
            let family = message.payload.first().copied().unwrap_or(0);
            let body = message.payload.get(4..).unwrap_or_default();
            if let Some(flow) = read_flow(body)
                && is_stale(&flow)
            {
                let parts = attributes(body).filter(|(kind, _)| [ORIGINAL, ID].contains(kind));
                stale.push((
                    family,
                    parts.map(|(kind, value)| (kind, value.to_vec())).collect::<Vec<_>>(),
                ));
            }
        });
        listed.map_err(failed)?;
    }
    let mut ended = 0;
    for (family, parts) in &stale {
        let mut delete = Messages::default();
        delete.add(DELETE, ACKNOWLEDGE, *family, |message| {
            for (kind, value) in parts {
                message.raw(*kind, value, *kind == ORIGINAL);
            }
        });
        match socket.request_once(&delete) {
            Ok(()) => ended += 1,
            // It has ended by itself.
            Err(Errno::ENOENT) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Ok(ended)
}

/// Asks for connections. The kernel leaves out those of other protocols, since a busy machine has very many.
fn listings(protocol: Option<Protocol>) -> Vec<Messages> {
    const BY_PROTOCOL: u32 = 1 << 3;
    // Family 0 stands for both, but not for a filter.
    let families: &[u8] = if protocol.is_some() { &[2, 10] } else { &[0] };
    let lists = families.iter().map(|family| {
        let mut list = Messages::default();
        list.add(GET, DUMP, *family, |message| {
            if let Some(protocol) = protocol {
                message.nest(ORIGINAL, |tuple| {
                    tuple.nest(2, |ports| ports.bytes(1, &[protocol.number()]));
                });
                message.nest(FILTER, |filter| filter.bytes(1, &BY_PROTOCOL.to_ne_bytes()));
            }
        });
        list
    });
    lists.collect()
}

fn read_flow(body: &[u8]) -> Option<Flow> {
    let (protocol, source, destination) = read_tuple(attribute(body, ORIGINAL)?)?;
    let (_, endpoint, _) = read_tuple(attribute(body, REPLY)?)?;
    Some(Flow {
        protocol,
        source,
        destination,
        endpoint,
        state: read_state(body),
    })
}

fn read_state(body: &[u8]) -> FlowState {
    const ASSURED: u8 = 1 << 2;
    const TCP_LAST_ACK: u8 = 6;
    const TCP_CLOSE: u8 = 8;
    let low_bits = attribute(body, STATUS).and_then(<[u8]>::last);
    if low_bits.is_none_or(|bits| bits & ASSURED == 0) {
        return FlowState::Unconfirmed;
    }
    match attribute(body, PROTOCOL_INFO).and_then(|info| attribute(attribute(info, 1)?, 1)) {
        Some([TCP_LAST_ACK..=TCP_CLOSE]) => FlowState::Closed,
        _ => FlowState::Open,
    }
}

/// Reads one direction: protocol, source, destination.
fn read_tuple(tuple: &[u8]) -> Option<(u8, SocketAddr, SocketAddr)> {
    let (addresses, ports) = (attribute(tuple, 1)?, attribute(tuple, 2)?);
    let address = |v4, v6| {
        let address = attribute(addresses, v4).or_else(|| attribute(addresses, v6))?;
        match address.len() {
            4 => Some(IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(address).ok()?))),
            _ => Some(IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(address).ok()?))),
        }
    };
    let port = |kind| Some(u16::from_be_bytes(attribute(ports, kind)?.try_into().ok()?));
    let source = SocketAddr::new(address(1, 3)?, port(2)?);
    let destination = SocketAddr::new(address(2, 4)?, port(3)?);
    Some((*attribute(ports, 1)?.first()?, source, destination))
}
