//! Builds and parses the Ethernet frames of ARP (RFC 5227) and NDP (RFC 4861). Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::election::Heard;

/// MAC address.
pub(super) type Mac = [u8; 6];

/// EtherTypes.
pub(super) const ARP: u16 = 0x0806;
pub(super) const IPV6: u16 = 0x86dd;
pub(super) const ICMPV6: u8 = 58;
/// ICMPv6 types.
const SOLICITATION: u8 = 135;
pub(super) const ADVERTISEMENT: u8 = 136;
/// Hop limit that proves a sender on the link.
const ON_LINK: u8 = 255;
/// Flags of a neighbor advertisement.
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;

/// Returns a gratuitous ARP request or an unsolicited neighbor advertisement.
pub(super) fn announcement(mac: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_request(mac, address, address),
        IpAddr::V6(address) => {
            // Option 2 is the target's MAC address.
            let body = [&[OVERRIDE, 0, 0, 0][..], &address.octets(), &[2, 1], &mac].concat();
            let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
            icmpv6(mac, address, all_nodes, ADVERTISEMENT, &body)
        }
    }
}

/// Returns an ARP probe, or a neighbor solicitation from `link_local`.
pub(super) fn probe(mac: Mac, link_local: Option<Ipv6Addr>, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp_request(mac, Ipv4Addr::UNSPECIFIED, address),
        IpAddr::V6(address) => {
            // Option 1 is the sender's MAC address.
            let body = [&[0; 4][..], &address.octets(), &[1, 1], &mac].concat();
            let [.., high, low] = address.segments();
            let solicited_node = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low);
            // The reply to an unspecified source would look like an announcement. EUI-64: RFC 4291, appendix A.
            let [a, b, c, d, e, f] = mac;
            let eui64 = [0xfe, 0x80, 0, 0, 0, 0, 0, 0, a ^ 2, b, c, 0xff, 0xfe, d, e, f];
            icmpv6(
                mac,
                link_local.unwrap_or(eui64.into()),
                solicited_node,
                SOLICITATION,
                &body,
            )
        }
    }
}

/// Returns the sender of a frame and the address that it claims.
pub(super) fn parse(frame: &[u8]) -> Option<(Mac, IpAddr, Heard)> {
    let (address, is_announcement) = match u16::from_be_bytes(field(frame, 12)?) {
        ARP => {
            let sender: [u8; 4] = field(frame, 28)?;
            // Some hosts send replies in the form of a gratuitous request.
            (
                sender.into(),
                field(frame, 20)? == [0, 1] && field(frame, 38)? == sender,
            )
        }
        IPV6 if field(frame, 20)? == [ICMPV6, ON_LINK] && field(frame, 54)? == [ADVERTISEMENT] => {
            (field::<16>(frame, 62)?.into(), frame.get(58)? & SOLICITED == 0)
        }
        _ => return None,
    };
    let heard = if is_announcement {
        Heard::Announcement
    } else {
        Heard::Reply
    };
    Some((field(frame, 6)?, address, heard))
}

fn field<const BYTES: usize>(frame: &[u8], offset: usize) -> Option<[u8; BYTES]> {
    frame.get(offset..)?.first_chunk().copied()
}

fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &mac, &ARP.to_be_bytes()].concat();
    // Ethernet and IPv4, with the lengths of their addresses; operation 1 is a request.
    let head = [0, 1, 8, 0, 6, 4, 0, 1];
    [&ethernet[..], &head, &mac, &sender.octets(), &[0; 6], &target.octets()].concat()
}

fn icmpv6(mac: Mac, source: Ipv6Addr, group: Ipv6Addr, kind: u8, body: &[u8]) -> Vec<u8> {
    let ethernet = [&[0x33, 0x33], &group.octets()[12..], &mac, &IPV6.to_be_bytes()].concat();
    let addresses = [source.octets(), group.octets()].concat();
    let length = u8::try_from(4 + body.len()).unwrap_or(u8::MAX);
    let covered = [&addresses[..], &[0, 0, 0, length, 0, 0, 0, ICMPV6, kind, 0], body].concat();
    let (head, sum) = (
        [0x60, 0, 0, 0, 0, length, ICMPV6, ON_LINK],
        checksum(&covered).to_be_bytes(),
    );
    [&ethernet[..], &head, &addresses, &[kind, 0], &sum, body].concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .chunks_exact(2)
        .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]])));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum >> 16) + (sum & 0xffff);
    }
    !u16::try_from(sum).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_announcement_claims_an_address() {
        let mac = [2, 0, 0, 0, 0, 7];
        for (address, needed_bytes) in [("192.0.2.1", 42), ("2001:db8::1", 78)] {
            let address: IpAddr = address.parse().unwrap();
            let frame = announcement(mac, address);
            assert_eq!(parse(&frame), Some((mac, address, Heard::Announcement)));
            assert!((0..needed_bytes).all(|length| parse(&frame[..length]).is_none()));
            assert!(parse(&probe(mac, None, address)).is_none_or(|(_, claimed, _)| claimed != address));
        }
    }
}
