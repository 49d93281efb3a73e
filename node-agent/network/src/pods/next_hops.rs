//! Keeps the next hops to other nodes, to the servers and to the outside in the table of neighbours.
//!
//! All network namespaces share that table, so a pod can fill it. Pinned entries do not count for its limit, and the kernel does not
//! collect them. It still resolves them, so a next hop can change its hardware address.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use super::netlink::{Kernel, NeighbourKind, PathKind};
use super::routes::OUTSIDE;
use crate::state::NetworkState;

/// Returns the addresses that the node must always reach.
pub(super) fn destinations(state: &NetworkState) -> BTreeSet<IpAddr> {
    let nodes = state.nodes.values().flat_map(|node| &node.addresses);
    let api = state.services.get(&("default".to_owned(), "kubernetes".to_owned()));
    let servers = api.into_iter().flat_map(|service| &service.endpoints);
    let all = nodes.chain(servers.map(|endpoint| &endpoint.address));
    all.filter_map(|text| text.parse::<IpAddr>().ok())
        .chain(OUTSIDE)
        .collect()
}

/// Next hops of the last update, each with the index of its interface.
#[derive(Debug, Default)]
pub(super) struct NextHops(BTreeSet<(u32, IpAddr)>);

impl NextHops {
    /// Pins the next hops to `destinations`, and releases the former ones. Continues after an entry has failed.
    pub(super) fn update(&mut self, destinations: &BTreeSet<IpAddr>) -> io::Result<()> {
        let mut kernel = Kernel::open()?;
        let mut wanted = BTreeSet::new();
        for address in destinations {
            let Some(path) = kernel.path(*address)? else { continue };
            let hop = match path.kind {
                PathKind::Local => None,
                PathKind::Direct => Some(*address),
                PathKind::Routed => path.gateway,
            };
            wanted.extend(hop.map(|hop| (path.interface, hop)));
        }
        let present = kernel.neighbour_kinds()?;
        let mut outcome = Ok(());
        for hop in wanted.union(&self.0) {
            let is_wanted = wanted.contains(hop);
            let differs = match present.get(hop) {
                None | Some(NeighbourKind::Ordinary) => is_wanted,
                Some(NeighbourKind::Pinned) => !is_wanted,
                Some(NeighbourKind::Static) => false,
            };
            if differs {
                outcome = outcome.and(kernel.pin_neighbour(hop.0, hop.1, is_wanted));
            }
        }
        self.0 = wanted;
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Lab;

    #[test]
    fn next_hops_are_pinned_and_static_entries_stay() {
        let Some(lab) = Lab::new() else { return };
        lab.node
            .command("ip neighbour add 10.77.0.50 dev eth0 lladdr 02:00:00:00:00:01");
        lab.node.run(|| {
            let mut hops = NextHops::default();
            for node in ["10.77.0.51", "10.77.0.52"] {
                let addresses = ["192.0.2.1", "10.77.0.50", node].map(|text| text.parse::<IpAddr>().unwrap());
                hops.update(&BTreeSet::from(addresses)).unwrap();
            }
        });
        let entry = |host: u8| lab.node.command(&format!("ip neighbour show 10.77.0.{host}"));
        let pinned = [2, 50, 51, 52].map(|host| entry(host).contains("extern_learn"));
        assert_eq!(pinned, [true, false, false, true]);
        assert!(entry(50).contains("PERMANENT"));
    }
}
