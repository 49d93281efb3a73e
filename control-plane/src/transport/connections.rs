//! Limits the connections that one caller can have on a port (invariant I9).
//!
//! A new connection counts for its address. Each address has some slots of its own, and all share further ones. When the caller is
//! identified, the connection moves to the slots of its role, if one is free. Only new connections are refused.

use std::{
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    auth::{Budget, CallerBudgets, Identity, Role, Slot},
    limits::NODE_CONNECTIONS,
};

/// Slots of one port.
#[derive(Debug)]
pub(super) struct ConnectionSlots {
    addresses: CallerBudgets,
    /// For addresses whose own slots are taken.
    shared: Arc<Budget>,
    nodes: CallerBudgets,
    users: Arc<Budget>,
}

/// A connection. It counts until its last clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct CountedConnection {
    port: Arc<ConnectionSlots>,
    counted: Arc<Mutex<Counted>>,
}

#[derive(Debug)]
enum Counted {
    ForAddress { _slot: Slot },
    ForRole { _slot: Slot },
    Exempt,
}

impl ConnectionSlots {
    pub(super) fn new(each: usize, shared: usize) -> Arc<Self> {
        Arc::new(Self {
            addresses: CallerBudgets::new(each, None),
            shared: Budget::new(shared),
            nodes: CallerBudgets::new(NODE_CONNECTIONS, None),
            users: Budget::new(shared),
        })
    }

    /// Counts a new connection. Returns `None` if its address has too many.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<CountedConnection> {
        let own = self.addresses.of(origin_of(address));
        let slot = own.slot().or_else(|| self.shared.slot())?;
        Some(CountedConnection {
            port: Arc::clone(self),
            counted: Arc::new(Mutex::new(Counted::ForAddress { _slot: slot })),
        })
    }
}

impl CountedConnection {
    /// Stops counting the connection.
    pub(super) fn exempt(&self) {
        *self.counted.lock().unwrap_or_else(PoisonError::into_inner) = Counted::Exempt;
    }

    /// Stops counting the connection for its address, if there is room for the caller.
    pub(super) fn identify(&self, identity: &Identity) {
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        if !matches!(*counted, Counted::ForAddress { .. }) {
            return;
        }
        let slot = match identity.role() {
            Role::Admin | Role::Server | Role::System => {
                *counted = Counted::Exempt;
                return;
            }
            Role::Node => self.port.nodes.of(identity.name()).slot(),
            Role::User => self.port.users.slot(),
            Role::Anonymous => None,
        };
        if let Some(slot) = slot {
            *counted = Counted::ForRole { _slot: slot };
        }
    }
}

/// Returns the address under which a client is counted. One machine can use all addresses of an IPv6 network with 64 bits.
pub(super) fn origin_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{auth::Peer, pki::Subject};

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn one_address_leaves_room_for_others() {
        let (port, own) = (ConnectionSlots::new(2, 3), address("192.0.2.1"));
        let mut open: Vec<_> = (0..10).filter_map(|_| port.admit(own)).collect();
        assert_eq!(open.len(), 5);
        // Some of these addresses share a counter.
        assert!((0..100_u8).any(|last| port.admit(IpAddr::from([198, 51, 100, last])).is_some()));
        open.pop();
        assert!(port.admit(own).is_some());
    }

    #[test]
    fn identified_connections_count_for_their_role_while_it_has_room() {
        let user = Subject::User {
            name: "ann".into(),
            groups: Vec::new(),
        };
        for (subject, most) in [
            (None, 5),
            (Some(Subject::Node("n1".into())), NODE_CONNECTIONS + 5),
            (Some(user), 8),
            (Some(Subject::Admin), 2 * NODE_CONNECTIONS),
        ] {
            let (port, peer) = (ConnectionSlots::new(2, 3), Peer::for_tests(subject));
            let mut open = Vec::new();
            for connection in (0..2 * NODE_CONNECTIONS).filter_map(|_| port.admit(address("192.0.2.1"))) {
                connection.identify(peer.identity().expect("known"));
                open.push(connection);
            }
            assert_eq!(open.len(), most);
        }
    }

    #[test]
    fn an_ipv6_network_is_one_origin() {
        assert_eq!(origin_of(address("2001:db8:0:1:2:3:4:5")), address("2001:db8:0:1::"));
        assert_eq!(origin_of(address("::ffff:192.0.2.1")), address("192.0.2.1"));
    }
}
