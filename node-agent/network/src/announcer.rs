//! Answers on the node's link for addresses of load balancers.
//!
//! An announced address becomes one of the interface that has the node's own address, so the kernel answers ARP and NDP for it.
//! Unasked announcements tell the neighbours that it is here now. They are repeated, since one can be lost.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket};
use tokio::time::MissedTickBehavior;
use trireme_node_base::limits;

use super::machine::address_of;
use super::pods::{add_link_address, remove_link_address};
use super::state::{NetworkState, SharedNetwork};

/// Hardware address of an interface.
type HardwareAddress = [u8; 6];

const BROADCAST: HardwareAddress = [0xff; 6];
/// All nodes of the link, as a hardware address and as an IPv6 address.
const ALL_NODES: HardwareAddress = [0x33, 0x33, 0, 0, 0, 1];
const ALL_NODES_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ICMPV6: u8 = 58;

/// Announces what the servers want of the node until it is dropped. The addresses are noted in `file`, so that [`remove`]
/// finds them.
pub(super) async fn run(node: String, network: SharedNetwork, file: PathBuf) {
    network.reached(1).await;
    let mut announced = Announced::resume(file);
    let mut subscription = network.subscribe();
    let mut repeats = tokio::time::interval(limits::ANNOUNCEMENT_PERIOD);
    repeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_repeat = tokio::select! {
            _ = subscription.changed() => false,
            // A node that hears no server may have lost its addresses, and must not take them back from the next one.
            _ = repeats.tick() => network.is_current(),
        };
        let (own, wanted) = wanted(&network.read(), &node);
        if let Some(own) = own {
            announced.update(own, &wanted, is_repeat);
        }
    }
}

/// Removes the addresses that a stopped agent has left.
pub(super) fn remove(file: &Path) {
    drop(Announced::resume(file.to_owned()));
    let _ = std::fs::remove_file(file);
}

/// The node's own address, and those that it must announce.
fn wanted(state: &NetworkState, node: &str) -> (Option<IpAddr>, BTreeSet<IpAddr>) {
    let Some(node) = state.nodes.get(node) else {
        return (None, BTreeSet::new());
    };
    let parse = |text: &String| text.parse().ok();
    let announced = node.announced_addresses.iter().filter_map(parse);
    (node.addresses.iter().find_map(parse), announced.collect())
}

/// The addresses that this machine has for load balancers. They are removed when this is dropped, so an agent that stops leaves
/// them to another node. One that is killed finds them at its next start.
#[derive(Debug)]
struct Announced {
    file: PathBuf,
    addresses: BTreeSet<IpAddr>,
}

impl Announced {
    fn resume(file: PathBuf) -> Self {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        Self {
            addresses: text.lines().filter_map(|line| line.parse().ok()).collect(),
            file,
        }
    }

    fn update(&mut self, own: IpAddr, wanted: &BTreeSet<IpAddr>, is_repeat: bool) {
        let new: Vec<IpAddr> = wanted.difference(&self.addresses).copied().collect();
        let gone: Vec<IpAddr> = self.addresses.difference(wanted).copied().collect();
        // Noted first, so that none is forgotten.
        self.addresses.extend(&new);
        if !new.is_empty() {
            self.save();
        }
        for address in gone {
            match remove_link_address(address) {
                Ok(()) => {
                    tracing::info!(%address, "a load balancer's address has left this node");
                    self.addresses.remove(&address);
                }
                Err(error) => tracing::warn!(%address, %error, "cannot remove a load balancer's address; trying again"),
            }
            self.save();
        }
        let due = wanted.iter().filter(|address| is_repeat || new.contains(address));
        for address in due {
            // Another program may have removed the address, so it is added again, too.
            match add_link_address(own, *address).and_then(|()| announce(*address)) {
                Ok(()) if new.contains(address) => {
                    tracing::info!(%address, "this node has a load balancer's address now");
                }
                Ok(()) => {}
                Err(error) => {
                    tracing::warn!(%address, %error, "cannot announce a load balancer's address; trying again");
                }
            }
        }
    }

    fn save(&self) {
        let texts: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        if let Err(error) = std::fs::write(&self.file, texts.join("\n")) {
            tracing::warn!(file = %self.file.display(), %error, "cannot note the load balancers' addresses");
        }
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        for address in std::mem::take(&mut self.addresses) {
            if let Err(error) = remove_link_address(address) {
                tracing::warn!(%address, %error, "a load balancer's address remains on this machine");
            }
        }
    }
}

/// Tells the neighbours that an address of this machine is here.
fn announce(address: IpAddr) -> io::Result<()> {
    let missing = || io::Error::new(io::ErrorKind::NotFound, "no interface with a hardware address has it");
    let interfaces: Vec<InterfaceAddress> = getifaddrs()?.collect();
    let holder = interfaces
        .iter()
        .find(|interface| address_of(interface) == Some(address));
    let name = &holder.ok_or_else(missing)?.interface_name;
    let mut same = interfaces.iter().filter(|interface| interface.interface_name == *name);
    let link = same.find_map(|interface| interface.address.as_ref()?.as_link_addr());
    let link = link.ok_or_else(missing)?;
    let hardware = link.addr().ok_or_else(missing)?;
    let frame = match address {
        IpAddr::V4(address) => arp_announcement(hardware, address),
        IpAddr::V6(address) => neighbour_advertisement(hardware, address),
    };
    let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
    sendto(socket.as_raw_fd(), &frame, link, MsgFlags::empty())?;
    Ok(())
}

/// An ARP announcement (RFC 5227): a request of the address for itself.
fn arp_announcement(hardware: HardwareAddress, address: Ipv4Addr) -> Vec<u8> {
    let address = address.octets();
    // Ethernet and IPv4, with the lengths of their addresses; operation 1 is a request.
    let head = [0, 1, 8, 0, 6, 4, 0, 1];
    [
        &BROADCAST[..],
        &hardware,
        &[0x08, 0x06],
        &head,
        &hardware,
        &address,
        &[0; 6],
        &address,
    ]
    .concat()
}

/// An unsolicited neighbour advertisement (RFC 4861, section 7.2.6) that overrides what neighbours know.
fn neighbour_advertisement(hardware: HardwareAddress, address: Ipv6Addr) -> Vec<u8> {
    const TYPE: u8 = 136;
    const OVERRIDE: u8 = 0x20;
    let (source, destination) = (address.octets(), ALL_NODES_V6.octets());
    // The target's hardware address is option 2, one unit of 8 bytes long.
    let body = [&[OVERRIDE, 0, 0, 0][..], &source, &[2, 1], &hardware].concat();
    let length = u8::try_from(4 + body.len()).unwrap_or(u8::MAX);
    let pseudo_header = [&source[..], &destination, &[0, 0, 0, length, 0, 0, 0, ICMPV6]].concat();
    let checksum = checksum(&[&pseudo_header[..], &[TYPE, 0, 0, 0], &body].concat());
    [
        &ALL_NODES[..],
        &hardware,
        &[0x86, 0xdd],
        // Version 6, the length, the protocol, and the hop limit that proves a sender on the link.
        &[0x60, 0, 0, 0, 0, length, ICMPV6, 255],
        &source,
        &destination,
        &[TYPE, 0],
        &checksum.to_be_bytes(),
        &body,
    ]
    .concat()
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

    const HARDWARE: HardwareAddress = [2, 0, 0, 0, 0, 7];

    #[test]
    fn announcements_have_the_form_of_the_standards() {
        let frame = arp_announcement(HARDWARE, Ipv4Addr::new(192, 0, 2, 1));
        assert_eq!(frame.len(), 42);
        assert_eq!(frame[28..32], frame[38..42], "sender and target are the same");

        let frame = neighbour_advertisement(HARDWARE, "2001:db8::1".parse().unwrap());
        assert_eq!((frame.len(), frame[19]), (14 + 40 + 32, 32));
        let covered = [&frame[22..54], &[0, 0, 0, 32, 0, 0, 0, ICMPV6], &frame[54..]].concat();
        assert_eq!(checksum(&covered), 0, "a message with its checksum adds up to nothing");
    }

    #[test]
    fn a_stopped_agent_is_cleaned_up_after() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("addresses");
        std::fs::write(&file, "192.0.2.1\nx\n").unwrap();
        let resumed = Announced::resume(file.clone());
        assert_eq!(resumed.addresses, ["192.0.2.1".parse().unwrap()].into());
        drop(resumed);
        remove(&file);
        assert!(!file.exists());
    }
}
