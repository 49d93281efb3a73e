//! Decides how the pods of other nodes are reached. Pure.
//!
//! A node on the same link is itself the next hop for its range. Packets to other nodes travel in VXLAN: there is one
//! tunnel interface, and for each node a route, a neighbour and a forwarding entry. The tunnel's hardware address is derived
//! from the node's address, so nodes need not tell each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::netlink::{Path, PathKind, Route};
use crate::range::AddressRange;

/// Bytes that VXLAN adds to a packet: an Ethernet header, and headers of VXLAN, UDP and IP.
const TUNNEL_IPV4_BYTES: u32 = 50;
const TUNNEL_IPV6_BYTES: u32 = 70;
/// Begins the hardware addresses of tunnel interfaces. They are locally administered.
const HARDWARE_PREFIX: [u8; 2] = [0x02, b'V'];

/// Something that the kernel must have, in the order in which it is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    /// Frames to this hardware address are sent to this node.
    Forwarding {
        hardware_address: [u8; 6],
        remote: IpAddr,
    },
    /// This next hop in the tunnel has this hardware address.
    Neighbour {
        address: IpAddr,
        hardware_address: [u8; 6],
    },
    Route(Route),
}

/// Another node as it is seen from here.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) ranges: Vec<AddressRange>,
    /// Addresses that can be reached, the preferred one first.
    pub(super) paths: Vec<(IpAddr, Path)>,
}

/// Way to one node's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerPlan {
    /// Ranges with the interface and the node's address on its link.
    direct: Vec<(AddressRange, u32, IpAddr)>,
    /// Ranges that are reached through the tunnel, and the node's address at its end.
    tunnelled: Vec<(AddressRange, IpAddr)>,
    /// Largest packet on the way, in bytes; `None` if pods on the node need no way to it.
    mtu: Option<u32>,
    /// Ranges that cannot be reached.
    unreachable: Vec<AddressRange>,
}

impl PeerPlan {
    /// `own` is this node's address at its end of the tunnel. With `tunnels_always` direct routes are not used.
    pub(super) fn new(peer: &Peer, own: IpAddr, tunnels_always: bool) -> Self {
        let mut plan = Self::default();
        if peer.paths.iter().any(|(_, path)| path.kind == PathKind::Local) {
            // An agent on this machine: its pods have routes here already.
            return plan;
        }
        for range in &peer.ranges {
            let is_ipv4 = range.first().is_ipv4();
            let mut paths = peer.paths.iter();
            let direct = paths.find(|(address, path)| {
                address.is_ipv4() == is_ipv4 && path.kind == PathKind::Direct && !tunnels_always
            });
            if let Some((address, path)) = direct {
                plan.direct.push((*range, path.interface, *address));
                plan.limit_mtu(path.mtu);
                continue;
            }
            let mut paths = peer.paths.iter();
            match paths.find(|(address, _)| address.is_ipv4() == own.is_ipv4()) {
                Some((address, path)) => {
                    plan.tunnelled.push((*range, *address));
                    plan.limit_mtu(path.mtu.saturating_sub(overhead(own)));
                }
                None => plan.unreachable.push(*range),
            }
        }
        plan
    }

    fn limit_mtu(&mut self, mtu: u32) {
        self.mtu = Some(self.mtu.map_or(mtu, |known| known.min(mtu)));
    }

    pub(super) fn mtu(&self) -> Option<u32> {
        self.mtu
    }

    pub(super) fn needs_tunnel(&self) -> bool {
        !self.tunnelled.is_empty()
    }

    /// True if the address is in a range that is reached through the tunnel.
    pub(super) fn tunnels_to(&self, address: IpAddr) -> bool {
        self.tunnelled.iter().any(|(range, _)| range.contains(address))
    }

    pub(super) fn unreachable(&self) -> &[AddressRange] {
        &self.unreachable
    }

    /// Adds what the kernel must have. `tunnel` is the index of the tunnel's interface.
    pub(super) fn extend(&self, entries: &mut BTreeSet<Entry>, tunnel: u32, metric: u32) {
        for (range, interface, gateway) in &self.direct {
            entries.insert(Entry::Route(Route {
                destination: *range,
                interface: *interface,
                gateway: Some(*gateway),
                metric,
            }));
        }
        for (range, remote) in &self.tunnelled {
            let hardware_address = tunnel_hardware_address(*remote);
            let gateway = range.first();
            entries.extend([
                Entry::Forwarding {
                    hardware_address,
                    remote: *remote,
                },
                Entry::Neighbour {
                    address: gateway,
                    hardware_address,
                },
                Entry::Route(Route {
                    destination: *range,
                    interface: tunnel,
                    gateway: Some(gateway),
                    metric,
                }),
            ]);
        }
    }
}

/// Removes the forwarding entries of nodes whose tunnels have the same hardware address; returns the nodes' addresses. A node can
/// search for an IPv6 address that yields the hardware address of another node, and would get that node's packets.
pub(super) fn remove_ambiguous(entries: &mut BTreeSet<Entry>) -> Vec<IpAddr> {
    let mut remotes: BTreeMap<[u8; 6], Vec<IpAddr>> = BTreeMap::new();
    for entry in &*entries {
        if let Entry::Forwarding {
            hardware_address,
            remote,
        } = entry
        {
            remotes.entry(*hardware_address).or_default().push(*remote);
        }
    }
    let ambiguous: Vec<IpAddr> = remotes.into_values().filter(|same| same.len() > 1).flatten().collect();
    entries.retain(|entry| !matches!(entry, Entry::Forwarding { remote, .. } if ambiguous.contains(remote)));
    ambiguous
}

/// Bytes that the tunnel adds to a packet between nodes with addresses of this family.
pub(super) fn overhead(own: IpAddr) -> u32 {
    if own.is_ipv4() {
        TUNNEL_IPV4_BYTES
    } else {
        TUNNEL_IPV6_BYTES
    }
}

/// The hardware address of the tunnel's interface on the node with this address.
pub(super) fn tunnel_hardware_address(node: IpAddr) -> [u8; 6] {
    let [first, second] = HARDWARE_PREFIX;
    let [a, b, c, d] = match node {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = trireme_node_base::digest::hash(&address.to_string());
            [a, b, c, d]
        }
    };
    [first, second, a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "192.168.1.1";

    fn path(kind: PathKind, mtu: u32) -> Path {
        Path {
            kind,
            interface: 2,
            gateway: None,
            mtu,
        }
    }

    fn plan(paths: &[(&str, Path)], ranges: &[&str], own: &str, tunnels_always: bool) -> PeerPlan {
        let peer = Peer {
            ranges: ranges.iter().map(|range| range.parse().unwrap()).collect(),
            paths: paths
                .iter()
                .map(|(address, path)| (address.parse().unwrap(), *path))
                .collect(),
        };
        PeerPlan::new(&peer, own.parse().unwrap(), tunnels_always)
    }

    #[test]
    fn a_node_on_the_link_is_the_next_hop() {
        let near = [("192.168.1.2", path(PathKind::Direct, 1500))];
        let plan = plan(&near, &["10.1.2.0/24"], OWN, false);
        assert_eq!((plan.mtu(), plan.needs_tunnel()), (Some(1500), false));
        let mut entries = BTreeSet::new();
        plan.extend(&mut entries, 9, 7);
        let route = Route {
            destination: "10.1.2.0/24".parse().unwrap(),
            interface: 2,
            gateway: Some("192.168.1.2".parse().unwrap()),
            metric: 7,
        };
        assert_eq!(entries, [Entry::Route(route)].into());
    }

    #[test]
    fn the_tunnel_leads_behind_routers() {
        let far = [("172.16.0.2", path(PathKind::Routed, 1400))];
        let near = [("192.168.1.2", path(PathKind::Direct, 1400))];
        for (paths, always) in [(&far, false), (&near, true)] {
            let plan = plan(paths, &["10.1.2.0/24"], OWN, always);
            assert_eq!((plan.mtu(), plan.needs_tunnel()), (Some(1350), true));
            let mut entries = BTreeSet::new();
            plan.extend(&mut entries, 9, 7);
            assert_eq!(entries.len(), 3);
            assert!(matches!(entries.last(), Some(Entry::Route(route)) if route.interface == 9));
        }
    }

    #[test]
    fn each_family_takes_its_own_way() {
        let near = [("192.168.1.2", path(PathKind::Direct, 1500))];
        let ranges = ["10.1.2.0/24", "fd00:2::/64"];
        let dual = plan(&near, &ranges, OWN, false);
        assert_eq!(
            (dual.mtu(), dual.needs_tunnel()),
            (Some(1450), true),
            "IPv6 goes through the tunnel"
        );
        let other = plan(&near, &["fd00:2::/64"], "fd01::1", false);
        assert_eq!(other.unreachable().len(), 1, "the tunnel's ends need one family");
    }

    #[test]
    fn no_node_gets_the_frames_for_a_hardware_address_that_two_have() {
        let remotes: [IpAddr; 3] = ["fd01::1", "fd01::2", "fd01::3"].map(|text| text.parse().unwrap());
        let entry = |byte: u8, remote: IpAddr| Entry::Forwarding {
            hardware_address: [byte; 6],
            remote,
        };
        let mut entries = BTreeSet::from([entry(1, remotes[0]), entry(1, remotes[1]), entry(2, remotes[2])]);
        assert_eq!(remove_ambiguous(&mut entries), [remotes[0], remotes[1]]);
        assert_eq!(entries, BTreeSet::from([entry(2, remotes[2])]));
    }

    #[test]
    fn pods_of_this_machine_need_no_way() {
        let here = [("127.0.0.1", path(PathKind::Local, 65_536))];
        assert_eq!(plan(&here, &["10.1.2.0/24"], "127.0.0.1", true), PeerPlan::default());
    }
}
