//! Requests to the kernel about interfaces, addresses, routes and neighbours. The calls block, but never for long.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, BorrowedFd};

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage,
    NetlinkPayload,
};
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, InfoVxlan, LinkAttribute, LinkExtentMask, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteMetric, RouteProtocol, RouteScope,
    RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::protocols::NETLINK_ROUTE;
use netlink_sys::{Socket, SocketAddr};
use nix::errno::Errno;
use tokio::io::unix::AsyncFd;

use crate::range::AddressRange;

/// Marks the routes that agents make, so that they are told from those of other programs.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(84);
/// The metric that the kernel gives IPv6 routes without one.
const IPV6_METRIC_DEFAULT: u32 = 1024;
/// The kernel's answers when nothing leads to an address.
const UNREACHABLE: [Errno; 6] = [
    Errno::ENETUNREACH,
    Errno::EHOSTUNREACH,
    Errno::EACCES,
    Errno::EINVAL,
    // IPv6 is switched off.
    Errno::EAFNOSUPPORT,
    Errno::EOPNOTSUPP,
];
/// Groups that hear of changed routes (`enum rtnetlink_groups`), of IPv4 and IPv6.
const ROUTE_GROUPS: [u32; 2] = [7, 11];
/// Length of a message's header.
const HEADER_BYTES: usize = 16;
/// Messages begin at multiples of this.
const ALIGNMENT_BYTES: usize = 4;

/// Index of the interface, address and hardware address.
pub(super) type PermanentNeighbour = (u32, IpAddr, [u8; 6]);

/// A connection to the kernel. It stays with the network namespace that its thread was in when it was opened.
pub(crate) struct Kernel {
    socket: Socket,
    sequence: u32,
}

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) name: String,
    /// Free text that programs attach to an interface.
    pub(super) alias: String,
    pub(super) hardware_address: Vec<u8>,
    /// Largest packet in bytes.
    pub(super) mtu: u32,
    /// Index of the bridge or bond that the interface belongs to.
    pub(super) controller: Option<u32>,
    /// The host's address and the port of a VXLAN interface.
    pub(super) tunnel: Option<(IpAddr, u16)>,
}

/// An address of an interface.
pub(crate) struct AssignedAddress {
    /// Index of the interface.
    pub(crate) interface: u32,
    pub(crate) address: IpAddr,
    /// It is a deprecated /32 or /128, as [`Kernel::renew_virtual_address`] assigns them.
    pub(crate) is_virtual: bool,
}

/// Way from the host to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) kind: PathKind,
    /// Index of the interface.
    pub(crate) interface: u32,
    /// The router.
    pub(super) gateway: Option<IpAddr>,
    /// Largest packet on the way, as far as the host knows, in bytes.
    pub(super) mtu: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathKind {
    /// The address is one of the host's own.
    Local,
    /// The address is on the interface's link.
    Direct,
    /// A router leads to the address.
    Routed,
}

/// A VXLAN interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tunnel {
    pub(super) id: u32,
    /// UDP port of all ends.
    pub(super) port: u16,
    /// The host's address at its end.
    pub(super) local: IpAddr,
    pub(super) hardware_address: [u8; 6],
    /// Largest packet in the tunnel, in bytes.
    pub(super) mtu: u32,
}

/// A route that an agent makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) destination: AddressRange,
    /// Index of the interface; 0 for unused addresses, so that calls to them fail at once.
    pub(super) interface: u32,
    /// The next hop, which is taken to be on the interface's link; `None` if the destination itself is on the link.
    pub(super) gateway: Option<IpAddr>,
    /// Of several routes to one destination, the kernel takes the one with the lowest metric.
    pub(super) metric: u32,
}

/// Lifetime of an entry in the table of neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NeighbourKind {
    /// The kernel resolves and collects it.
    Ordinary,
    /// The kernel resolves it, but does not collect it.
    Pinned,
    /// The kernel does not resolve it.
    Static,
}

/// Treatment of an existing entry by a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    /// It fails with `EEXIST`.
    Refuse,
    /// It is replaced.
    Replace,
}

impl Kernel {
    /// Connects to the network namespace of this thread.
    pub(crate) fn open() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self { socket, sequence: 0 })
    }

    /// Sends one request and reads its whole answer.
    fn request(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<Vec<RouteNetlinkMessage>> {
        self.sequence += 1;
        let mut header = NetlinkHeader::default();
        header.sequence_number = self.sequence;
        header.flags = NLM_F_REQUEST | flags;
        let mut packet = NetlinkMessage::new(header, NetlinkPayload::from(message));
        packet.finalize();
        let mut bytes = vec![0; packet.buffer_len()];
        packet.serialize(&mut bytes);
        self.socket.send(&bytes, 0)?;
        let mut answer = Vec::new();
        loop {
            let (datagram, _) = self.socket.recv_from_full()?;
            let mut rest = datagram.as_slice();
            while let Some((message, following)) = split_message(rest) {
                rest = following;
                // The crate cannot read every attribute that newer kernels send. Such an item is not one of ours.
                let Ok(message) = NetlinkMessage::<RouteNetlinkMessage>::deserialize(message) else {
                    continue;
                };
                let (header, payload) = message.into_parts();
                if header.sequence_number != self.sequence {
                    continue;
                }
                match payload {
                    NetlinkPayload::Done(_) => return Ok(answer),
                    NetlinkPayload::Error(error) => {
                        return match error.code {
                            None => Ok(answer),
                            Some(code) => Err(io::Error::from_raw_os_error(code.get().abs())),
                        };
                    }
                    NetlinkPayload::InnerMessage(message) => answer.push(message),
                    _ => {}
                }
            }
        }
    }

    fn change(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        self.request(message, NLM_F_ACK | flags).map(|_| ())
    }

    /// All interfaces.
    pub(super) fn interfaces(&mut self) -> io::Result<Vec<Interface>> {
        let mut message = LinkMessage::default();
        let mask = vec![LinkExtentMask::SkipStats];
        message.attributes.push(LinkAttribute::ExtMask(mask));
        let answer = self.request(RouteNetlinkMessage::GetLink(message), NLM_F_DUMP)?;
        Ok(answer.into_iter().filter_map(interface).collect())
    }

    /// The interface with this name, if there is one.
    pub(super) fn interface(&mut self, name: &str) -> io::Result<Option<Interface>> {
        let mut message = LinkMessage::default();
        message.attributes.push(LinkAttribute::IfName(name.to_owned()));
        match self.request(RouteNetlinkMessage::GetLink(message), NLM_F_ACK) {
            Ok(answer) => Ok(answer.into_iter().find_map(interface)),
            Err(error) if is(&error, Errno::ENODEV) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Makes the two connected interfaces of a pod: `name` here and `peer` in the network namespace `namespace`.
    pub(super) fn add_pair(
        &mut self,
        (name, hardware_address): (&str, [u8; 6]),
        (peer, namespace): (&str, BorrowedFd<'_>),
        mtu: u32,
    ) -> io::Result<()> {
        let mut other = LinkMessage::default();
        other.attributes = vec![
            LinkAttribute::IfName(peer.to_owned()),
            LinkAttribute::Mtu(mtu),
            LinkAttribute::NetNsFd(namespace.as_raw_fd()),
        ];
        let mut message = LinkMessage::default();
        message.attributes = vec![
            LinkAttribute::IfName(name.to_owned()),
            LinkAttribute::Mtu(mtu),
            LinkAttribute::Address(hardware_address.to_vec()),
            LinkAttribute::Group(crate::POD_INTERFACE_GROUP),
            LinkAttribute::LinkInfo(vec![
                LinkInfo::Kind(InfoKind::Veth),
                LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(other))),
            ]),
        ];
        self.change(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL)
    }

    /// Removes an interface with its addresses and routes. One that is gone is fine.
    pub(super) fn remove_interface(&mut self, index: u32) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = index;
        match self.change(RouteNetlinkMessage::DelLink(message), 0) {
            Err(error) if !is(&error, Errno::ENODEV) => Err(error),
            _ => Ok(()),
        }
    }

    /// Lets an interface send and receive.
    pub(super) fn enable_interface(&mut self, index: u32) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = index;
        message.header.flags = LinkFlags::Up;
        message.header.change_mask = LinkFlags::Up;
        self.change(RouteNetlinkMessage::SetLink(message), 0)
    }

    /// Switches ARP and neighbour discovery off. This removes the interface's neighbours.
    pub(super) fn disable_arp(&mut self, index: u32) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = index;
        message.header.flags = LinkFlags::Noarp;
        message.header.change_mask = LinkFlags::Noarp;
        self.change(RouteNetlinkMessage::SetLink(message), 0)
    }

    /// Returns the other interface of a pair, from its network namespace.
    pub(super) fn peer_of(&mut self, index: u32) -> io::Result<Option<Interface>> {
        let (mut own, mut peer) = (LinkMessage::default(), LinkMessage::default());
        own.header.index = index;
        let Some(RouteNetlinkMessage::NewLink(own)) = self.request(RouteNetlinkMessage::GetLink(own), NLM_F_ACK)?.pop()
        else {
            return Ok(None);
        };
        for attribute in own.attributes {
            match attribute {
                LinkAttribute::Link(index) => peer.header.index = index,
                LinkAttribute::LinkNetNsId(id) => peer.attributes.push(LinkAttribute::IfNetnsId(id)),
                _ => {}
            }
        }
        let answer = self.request(RouteNetlinkMessage::GetLink(peer), NLM_F_ACK)?;
        Ok(answer.into_iter().find_map(interface))
    }

    /// Replaces an interface's alias.
    pub(super) fn set_alias(&mut self, index: u32, alias: &str) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = index;
        message.attributes.push(LinkAttribute::IfAlias(alias.to_owned()));
        self.change(RouteNetlinkMessage::SetLink(message), 0)
    }

    /// Gives an interface an address without a network around it. One that it has already is fine.
    pub(super) fn add_address(&mut self, index: u32, address: IpAddr) -> io::Result<()> {
        let message = single_address(index, address);
        match self.change(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL) {
            Err(error) if !is(&error, Errno::EEXIST) => Err(error),
            _ => Ok(()),
        }
    }

    /// Assigns a virtual address, or restarts its lifetime; `u32::MAX` seconds never end.
    pub(crate) fn renew_virtual_address(
        &mut self,
        index: u32,
        address: IpAddr,
        lifetime_seconds: u32,
    ) -> io::Result<()> {
        let mut message = single_address(index, address);
        // The preferred lifetime is 0, so IPv6 does not choose it as a source. IPv4 chooses the address of the subnet anyway.
        let mut lifetimes = CacheInfo::default();
        lifetimes.ifa_valid = lifetime_seconds;
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        if address.is_ipv6() {
            // The route to it would outlive the address.
            message.attributes.push(AddressAttribute::Flags(
                AddressFlags::Nodad | AddressFlags::Noprefixroute,
            ));
        }
        self.change(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE)
    }

    /// Takes an address from an interface. One that it does not have is fine.
    pub(crate) fn remove_address(&mut self, index: u32, address: IpAddr) -> io::Result<()> {
        match self.change(RouteNetlinkMessage::DelAddress(single_address(index, address)), 0) {
            Err(error) if !is(&error, Errno::EADDRNOTAVAIL) => Err(error),
            _ => Ok(()),
        }
    }

    /// The addresses of all interfaces, with the interfaces' indexes.
    pub(crate) fn addresses(&mut self) -> io::Result<Vec<(u32, IpAddr)>> {
        let assigned = self.assigned_addresses()?.into_iter();
        Ok(assigned.map(|local| (local.interface, local.address)).collect())
    }

    /// Like [`Kernel::addresses`], with more detail.
    pub(crate) fn assigned_addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
        let answer = self.request(RouteNetlinkMessage::GetAddress(AddressMessage::default()), NLM_F_DUMP)?;
        let addresses = answer.into_iter().filter_map(|message| {
            let RouteNetlinkMessage::NewAddress(message) = message else {
                return None;
            };
            let (mut local, mut peer) = (None, None);
            for attribute in &message.attributes {
                match attribute {
                    AddressAttribute::Local(address) => local = Some(*address),
                    AddressAttribute::Address(address) => peer = Some(*address),
                    _ => {}
                }
            }
            // Only IPv4 tells both.
            let (header, address) = (message.header, local.or(peer)?);
            let is_single = header.prefix_len == AddressRange::single(address).prefix();
            Some(AssignedAddress {
                interface: header.index,
                address,
                is_virtual: is_single && header.flags.contains(AddressHeaderFlags::Deprecated),
            })
        });
        Ok(addresses.collect())
    }

    /// Adds a route to the main table.
    pub(super) fn add_route(&mut self, route: &Route, existing: Existing) -> io::Result<()> {
        let flags = match existing {
            Existing::Refuse => NLM_F_EXCL,
            Existing::Replace => NLM_F_REPLACE,
        };
        self.change(
            RouteNetlinkMessage::NewRoute(route_message(route)),
            NLM_F_CREATE | flags,
        )
    }

    /// Removes a route. One that is gone is fine.
    pub(super) fn remove_route(&mut self, route: &Route) -> io::Result<()> {
        or_gone(self.change(RouteNetlinkMessage::DelRoute(route_message(route)), 0))
    }

    /// Returns the way from the host to an address; `None` if there is none. Nothing is sent.
    pub(crate) fn path(&mut self, address: IpAddr) -> io::Result<Option<Path>> {
        let mut message = RouteMessage::default();
        message.header.address_family = family(address);
        message.header.destination_prefix_length = AddressRange::single(address).prefix();
        message.attributes.push(RouteAttribute::Destination(address.into()));
        let answer = match self.request(RouteNetlinkMessage::GetRoute(message), NLM_F_ACK) {
            Ok(answer) => answer,
            Err(error) if UNREACHABLE.iter().any(|code| is(&error, *code)) => return Ok(None),
            Err(error) => return Err(error),
        };
        let Some(RouteNetlinkMessage::NewRoute(route)) = answer.into_iter().next() else {
            return Ok(None);
        };
        let (mut interface, mut kind, mut gateway, mut mtu) = (0, PathKind::Direct, None, None);
        for attribute in route.attributes {
            match attribute {
                RouteAttribute::Oif(index) => interface = index,
                RouteAttribute::Gateway(address) => {
                    kind = PathKind::Routed;
                    gateway = plain_address(&address);
                }
                RouteAttribute::Via(_) => kind = PathKind::Routed,
                RouteAttribute::Metrics(metrics) => {
                    mtu = metrics.into_iter().find_map(|metric| match metric {
                        RouteMetric::Mtu(mtu) => Some(mtu),
                        _ => None,
                    });
                }
                _ => {}
            }
        }
        match route.header.kind {
            RouteType::Local => kind = PathKind::Local,
            RouteType::Unicast => {}
            _ => return Ok(None),
        }
        let mut link = LinkMessage::default();
        link.header.index = interface;
        let answer = self.request(RouteNetlinkMessage::GetLink(link), NLM_F_ACK)?;
        let link = answer.into_iter().find_map(self::interface).unwrap_or_default();
        Ok(Some(Path {
            kind,
            interface,
            gateway,
            mtu: mtu.unwrap_or(u32::MAX).min(link.mtu),
        }))
    }

    /// Makes a VXLAN interface that learns no addresses by itself.
    pub(super) fn add_tunnel(&mut self, name: &str, tunnel: &Tunnel) -> io::Result<()> {
        let local = match tunnel.local {
            IpAddr::V4(address) => InfoVxlan::Local(address),
            IpAddr::V6(address) => InfoVxlan::Local6(address),
        };
        let data = vec![
            InfoVxlan::Id(tunnel.id),
            local,
            InfoVxlan::Port(tunnel.port),
            InfoVxlan::Learning(false),
        ];
        let mut message = LinkMessage::default();
        message.attributes = vec![
            LinkAttribute::IfName(name.to_owned()),
            LinkAttribute::Mtu(tunnel.mtu),
            LinkAttribute::Address(tunnel.hardware_address.to_vec()),
            LinkAttribute::LinkInfo(vec![
                LinkInfo::Kind(InfoKind::Vxlan),
                LinkInfo::Data(InfoData::Vxlan(data)),
            ]),
        ];
        self.change(RouteNetlinkMessage::NewLink(message), NLM_F_CREATE | NLM_F_EXCL)
    }

    /// Changes the largest packet of an interface.
    pub(super) fn set_mtu(&mut self, index: u32, mtu: u32) -> io::Result<()> {
        let mut message = LinkMessage::default();
        message.header.index = index;
        message.attributes.push(LinkAttribute::Mtu(mtu));
        self.change(RouteNetlinkMessage::SetLink(message), 0)
    }

    /// Tells the kernel the hardware address of a next hop.
    pub(super) fn add_neighbour(&mut self, interface: u32, address: IpAddr, hardware: [u8; 6]) -> io::Result<()> {
        let message = neighbour(interface, family(address), address, hardware);
        self.change(RouteNetlinkMessage::NewNeighbour(message), NLM_F_CREATE | NLM_F_REPLACE)
    }

    /// Makes a neighbour pinned or ordinary, also a permanent one. Before Linux 5.15, an existing entry does not change.
    pub(super) fn pin_neighbour(&mut self, interface: u32, address: IpAddr, is_pinned: bool) -> io::Result<()> {
        let mut message = NeighbourMessage::default();
        message.header.family = family(address);
        message.header.ifindex = interface;
        message.header.flags = NeighbourFlags::Use;
        message.header.flags.set(NeighbourFlags::ExtLearned, is_pinned);
        message.attributes = vec![NeighbourAttribute::Destination(address.into())];
        self.change(RouteNetlinkMessage::NewNeighbour(message), NLM_F_CREATE)
    }

    /// Returns all neighbours, by the index of their interface and their address.
    pub(super) fn neighbour_kinds(&mut self) -> io::Result<BTreeMap<(u32, IpAddr), NeighbourKind>> {
        let all = RouteNetlinkMessage::GetNeighbour(NeighbourMessage::default());
        Ok(self
            .request(all, NLM_F_DUMP)?
            .into_iter()
            .filter_map(neighbour_kind)
            .collect())
    }

    /// Removes a neighbour. One that is gone is fine.
    pub(super) fn remove_neighbour(&mut self, interface: u32, address: IpAddr, hardware: [u8; 6]) -> io::Result<()> {
        let message = neighbour(interface, family(address), address, hardware);
        or_gone(self.change(RouteNetlinkMessage::DelNeighbour(message), 0))
    }

    /// Tells a tunnel to which host it sends frames for a hardware address.
    pub(super) fn add_forwarding(&mut self, tunnel: u32, hardware: [u8; 6], remote: IpAddr) -> io::Result<()> {
        let message = neighbour(tunnel, AddressFamily::Bridge, remote, hardware);
        self.change(RouteNetlinkMessage::NewNeighbour(message), NLM_F_CREATE | NLM_F_REPLACE)
    }

    /// Removes a tunnel's entry for a hardware address. One that is gone is fine.
    pub(super) fn remove_forwarding(&mut self, tunnel: u32, hardware: [u8; 6], remote: IpAddr) -> io::Result<()> {
        let message = neighbour(tunnel, AddressFamily::Bridge, remote, hardware);
        or_gone(self.change(RouteNetlinkMessage::DelNeighbour(message), 0))
    }

    /// The neighbours of an interface (or, for a tunnel, the hosts to which it sends frames) that stay until they are removed.
    pub(super) fn neighbours(&mut self, interface: u32, of_tunnel: bool) -> io::Result<Vec<(IpAddr, [u8; 6])>> {
        let all = self.permanent_neighbours(of_tunnel)?.into_iter();
        let own = all.filter(|(index, ..)| *index == interface);
        Ok(own.map(|(_, address, hardware)| (address, hardware)).collect())
    }

    /// Returns the same for all interfaces.
    pub(super) fn permanent_neighbours(&mut self, of_tunnel: bool) -> io::Result<BTreeSet<PermanentNeighbour>> {
        let families: &[AddressFamily] = if of_tunnel {
            &[AddressFamily::Bridge]
        } else {
            &[AddressFamily::Inet, AddressFamily::Inet6]
        };
        let mut found = BTreeSet::new();
        for family in families {
            let mut message = NeighbourMessage::default();
            message.header.family = *family;
            let answer = self.request(RouteNetlinkMessage::GetNeighbour(message), NLM_F_DUMP)?;
            found.extend(answer.into_iter().filter_map(permanent_neighbour));
        }
        Ok(found)
    }

    /// The routes that agents made.
    pub(super) fn routes(&mut self) -> io::Result<Vec<Route>> {
        let mut routes = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut message = RouteMessage::default();
            message.header.address_family = family;
            let answer = self.request(RouteNetlinkMessage::GetRoute(message), NLM_F_DUMP)?;
            routes.extend(answer.into_iter().filter_map(own_route));
        }
        Ok(routes)
    }
}

/// Tells when ways to other nodes may be gone, in the network namespace in which it was opened.
pub(super) struct RouteWatch {
    socket: AsyncFd<Socket>,
}

/// A change of the host's routes by something else than this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouteChange {
    /// A route of an agent is gone.
    Removed(Route),
    /// The host has a link to a network again, or for the first time. A link that goes down takes the routes along that use
    /// it, and the kernel does not tell of those for IPv4.
    Connected,
}

impl RouteWatch {
    pub(super) fn open() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        for group in ROUTE_GROUPS {
            socket.add_membership(group)?;
        }
        socket.set_non_blocking(true)?;
        let socket = trireme_node_base::descriptor::awaitable(socket)?;
        Ok(Self { socket })
    }

    /// Waits for changes, and returns those that concern ways to other nodes.
    pub(super) async fn changed(&mut self) -> io::Result<Vec<RouteChange>> {
        loop {
            let mut ready = self.socket.readable().await?;
            let datagram = match ready.try_io(|socket| socket.get_ref().recv_from_full()) {
                Ok(Ok((datagram, _))) => datagram,
                // Notifications were lost.
                Ok(Err(error)) if is(&error, Errno::ENOBUFS) => return Ok(vec![RouteChange::Connected]),
                Ok(Err(error)) => return Err(error),
                Err(_) => continue,
            };
            let mut rest = datagram.as_slice();
            let mut changes = Vec::new();
            while let Some((message, following)) = split_message(rest) {
                rest = following;
                if let Ok(message) = NetlinkMessage::<RouteNetlinkMessage>::deserialize(message)
                    && let NetlinkPayload::InnerMessage(message) = message.into_parts().1
                {
                    changes.extend(route_change(message));
                }
            }
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }
}

fn route_change(message: RouteNetlinkMessage) -> Option<RouteChange> {
    match &message {
        RouteNetlinkMessage::DelRoute(_) => own_route(message).map(RouteChange::Removed),
        RouteNetlinkMessage::NewRoute(route) => {
            let header = &route.header;
            let is_of_kernel = header.protocol == RouteProtocol::Kernel
                && header.table == RouteHeader::RT_TABLE_MAIN
                && header.kind == RouteType::Unicast;
            // The interfaces of pods have routes to single addresses, and to the addresses of their own link.
            let is_to_network = |attribute: &RouteAttribute| match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(_)) => true,
                RouteAttribute::Destination(RouteAddress::Inet6(address)) => {
                    let single = AddressRange::single((*address).into()).prefix();
                    header.destination_prefix_length < single && !address.is_unicast_link_local()
                }
                _ => false,
            };
            (is_of_kernel && route.attributes.iter().any(is_to_network)).then_some(RouteChange::Connected)
        }
        _ => None,
    }
}

/// Accepts an error that says that there is nothing to remove.
fn or_gone(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error)
            if ![Errno::ENOENT, Errno::ESRCH, Errno::ENODEV]
                .iter()
                .any(|code| is(&error, *code)) =>
        {
            Err(error)
        }
        _ => Ok(()),
    }
}

fn neighbour(interface: u32, family: AddressFamily, address: IpAddr, hardware: [u8; 6]) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = family;
    message.header.ifindex = interface;
    message.header.state = NeighbourState::Permanent;
    if family == AddressFamily::Bridge {
        message.header.flags = NeighbourFlags::Own;
    }
    message.attributes = vec![
        NeighbourAttribute::Destination(address.into()),
        NeighbourAttribute::LinkLayerAddress(hardware.to_vec()),
    ];
    message
}

fn neighbour_kind(message: RouteNetlinkMessage) -> Option<((u32, IpAddr), NeighbourKind)> {
    let RouteNetlinkMessage::NewNeighbour(message) = message else {
        return None;
    };
    let address = message.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => Some(IpAddr::V4(*found)),
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(found)) => Some(IpAddr::V6(*found)),
        _ => None,
    })?;
    let kind = match message.header.state {
        NeighbourState::Permanent | NeighbourState::Noarp => NeighbourKind::Static,
        _ if message.header.flags.contains(NeighbourFlags::ExtLearned) => NeighbourKind::Pinned,
        _ => NeighbourKind::Ordinary,
    };
    Some(((message.header.ifindex, address), kind))
}

fn permanent_neighbour(message: RouteNetlinkMessage) -> Option<PermanentNeighbour> {
    let RouteNetlinkMessage::NewNeighbour(message) = message else {
        return None;
    };
    if message.header.state != NeighbourState::Permanent {
        return None;
    }
    let (mut address, mut hardware) = (None, None);
    for attribute in message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => address = Some(found.into()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(found)) => address = Some(found.into()),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                let ipv4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
                address = ipv4
                    .or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from))
                    .ok();
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => hardware = <[u8; 6]>::try_from(bytes).ok(),
            _ => {}
        }
    }
    Some((message.header.ifindex, address?, hardware?))
}

/// Describes an address without a network around it.
fn single_address(index: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address);
    message.header.prefix_len = AddressRange::single(address).prefix();
    message.header.scope = AddressScope::Universe;
    message.header.index = index;
    if address.is_ipv6() {
        // The control plane makes sure that no other node has it; the search for duplicates takes a second.
        message.header.flags = AddressHeaderFlags::Nodad;
    }
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}

/// True if the kernel refused a request with this code.
pub(super) fn is(error: &io::Error, code: Errno) -> bool {
    error.raw_os_error() == Some(code as i32)
}

/// Splits the first message off a datagram.
fn split_message(datagram: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = datagram.first_chunk::<4>()?;
    let length = usize::try_from(u32::from_ne_bytes(*length)).ok()?;
    if length < HEADER_BYTES {
        return None;
    }
    let message = datagram.get(..length)?;
    let following = datagram.get(length.next_multiple_of(ALIGNMENT_BYTES)..);
    Some((message, following.unwrap_or_default()))
}

fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}

fn interface(message: RouteNetlinkMessage) -> Option<Interface> {
    let RouteNetlinkMessage::NewLink(message) = message else {
        return None;
    };
    let mut interface = Interface {
        index: message.header.index,
        ..Interface::default()
    };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => interface.name = name,
            LinkAttribute::IfAlias(alias) => interface.alias = alias,
            LinkAttribute::Address(address) => interface.hardware_address = address,
            LinkAttribute::Mtu(mtu) => interface.mtu = mtu,
            LinkAttribute::Controller(index) => interface.controller = Some(index),
            LinkAttribute::LinkInfo(infos) => interface.tunnel = infos.into_iter().find_map(tunnel),
            _ => {}
        }
    }
    Some(interface)
}

/// The host's address and the port of a VXLAN interface.
fn tunnel(info: LinkInfo) -> Option<(IpAddr, u16)> {
    let LinkInfo::Data(InfoData::Vxlan(data)) = info else {
        return None;
    };
    let (mut local, mut port) = (None, None);
    for item in data {
        match item {
            InfoVxlan::Local(address) => local = Some(address.into()),
            InfoVxlan::Local6(address) => local = Some(address.into()),
            InfoVxlan::Port(number) => port = Some(number),
            _ => {}
        }
    }
    Some((local?, port?))
}

fn route_message(route: &Route) -> RouteMessage {
    let first = route.destination.first();
    let mut message = RouteMessage::default();
    message.header.address_family = family(first);
    message.header.destination_prefix_length = route.destination.prefix();
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.protocol = PROTOCOL;
    message.header.kind = RouteType::Unicast;
    if route.destination.prefix() > 0 {
        message.attributes.push(RouteAttribute::Destination(first.into()));
    }
    if route.metric > 0 {
        message.attributes.push(RouteAttribute::Priority(route.metric));
    }
    if route.interface == 0 {
        message.header.kind = RouteType::Unreachable;
        return message;
    }
    message.attributes.push(RouteAttribute::Oif(route.interface));
    match route.gateway {
        Some(gateway) => {
            message.header.flags = RouteFlags::Onlink;
            message.attributes.push(RouteAttribute::Gateway(gateway.into()));
        }
        None => message.header.scope = RouteScope::Link,
    }
    message
}

fn own_route(message: RouteNetlinkMessage) -> Option<Route> {
    let (RouteNetlinkMessage::NewRoute(message) | RouteNetlinkMessage::DelRoute(message)) = message else {
        return None;
    };
    let header = &message.header;
    if header.protocol != PROTOCOL || header.table != RouteHeader::RT_TABLE_MAIN {
        return None;
    }
    let (mut destination, mut interface, mut gateway, mut metric) = (None, None, None, 0);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = plain_address(address),
            RouteAttribute::Gateway(address) => gateway = plain_address(address),
            RouteAttribute::Oif(index) => interface = Some(*index),
            RouteAttribute::Priority(priority) if *priority != IPV6_METRIC_DEFAULT => metric = *priority,
            _ => {}
        }
    }
    if header.kind == RouteType::Unreachable {
        // IPv6 names the loopback interface here, IPv4 none.
        interface = Some(0);
    }
    Some(Route {
        destination: AddressRange::new(destination?, header.destination_prefix_length)?,
        interface: interface?,
        gateway,
        metric,
    })
}

fn plain_address(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some((*address).into()),
        RouteAddress::Inet6(address) => Some((*address).into()),
        _ => None,
    }
}
