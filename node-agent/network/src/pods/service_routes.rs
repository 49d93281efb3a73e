//! Routes to the cluster's services on hosts without a default route. Pure.
//!
//! The kernel refuses packets of the host's own programs for which there is no route, before the service proxy can give them
//! a pod's address. After that they are routed again. So the first route decides only on their source address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use trireme_proto::v1::NetworkNode;

use super::netlink::{Interface, Route};
use super::peers::Entry;
use super::routes::ranges;
use crate::range::AddressRange;

/// The host's interfaces.
pub(super) struct Links<'a> {
    pub(super) interfaces: &'a [Interface],
    /// Addresses with the indexes of their interfaces.
    pub(super) addresses: &'a [(u32, IpAddr)],
    /// Index of the tunnel's interface.
    pub(super) tunnel: Option<u32>,
}

impl Links<'_> {
    /// Routes to these ranges of cluster IPs. `own` is the host's node.
    pub(super) fn ways_to(
        &self,
        services: impl Iterator<Item = AddressRange>,
        own: &NetworkNode,
        metric: u32,
    ) -> BTreeSet<Entry> {
        let routes = services.filter_map(|destination| {
            let interface = self.link_of(own, destination.first().is_ipv4())?;
            Some(Entry::Route(Route {
                destination,
                interface,
                gateway: None,
                metric,
            }))
        });
        routes.collect()
    }

    /// The interface with an address that pods can answer: the node's own one, or else that of the tunnel. Without both, there
    /// are only pods of this machine, which can answer any.
    fn link_of(&self, own: &NetworkNode, is_ipv4: bool) -> Option<u32> {
        let parsed = own.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok());
        let mut own_addresses = parsed.filter(|address| address.is_ipv4() == is_ipv4);
        let link = own_addresses.find_map(|own| self.addresses.iter().find(|(_, address)| *address == own));
        let has_range = ranges(own).iter().any(|range| range.first().is_ipv4() == is_ipv4);
        let loopback = || self.interfaces.iter().find(|interface| interface.name == "lo");
        link.map(|(index, _)| *index)
            .or(self.tunnel.filter(|_| has_range))
            .or_else(|| loopback().map(|interface| interface.index))
    }
}

#[cfg(test)]
#[test]
fn the_link_has_an_address_of_the_family() {
    let interface = |index: u32, name: &str| Interface {
        index,
        name: name.to_owned(),
        ..Interface::default()
    };
    let interfaces = [interface(1, "lo"), interface(2, "eth0")];
    let address = |text: &str| text.parse::<IpAddr>().unwrap();
    let addresses = [
        (1, address("::1")),
        (2, address("192.168.1.1")),
        (2, address("fd01::1")),
    ];
    let services: AddressRange = "fd00:2::/112".parse().unwrap();
    for (own, tunnel, expected) in [
        ("192.168.1.1 fd01::1", Some(9), 2),
        ("192.168.1.1", Some(9), 9),
        ("192.168.1.1", None, 1),
    ] {
        let links = Links {
            interfaces: &interfaces,
            addresses: &addresses,
            tunnel,
        };
        let own = NetworkNode {
            addresses: own.split(' ').map(str::to_owned).collect(),
            pod_cidrs: vec!["fd00:1::/64".to_owned()],
            ..NetworkNode::default()
        };
        let route = Route {
            destination: services,
            interface: expected,
            gateway: None,
            metric: 7,
        };
        let found = links.ways_to(std::iter::once(services), &own, 7);
        assert_eq!(found, [Entry::Route(route)].into(), "{own:?}");
    }
}
