//! Notices that the node's detected address is no longer valid.
//!
//! Routes, packet filters and pods depend on the address, so the agent starts again to take a new one.

use crate::node;
use std::net::{IpAddr, TcpStream, ToSocketAddrs as _};
use trireme_network::{announcer::real_address, machine};
use trireme_node_base::limits;

/// Returns the address that replaces `current`. Never returns while the machine has `current`, if a server was reached from there.
pub(super) async fn changed(current: IpAddr, servers: Vec<String>) -> IpAddr {
    let mut watch = AddressWatch::new(current);
    loop {
        tokio::time::sleep(limits::NODE_ADDRESS_CHECK_PERIOD).await;
        let Ok(assigned) = trireme_task::spawn_blocking(machine::addresses).await else {
            continue;
        };
        // The list is empty if it cannot be read.
        if !watch.observe(assigned.is_empty() || assigned.contains(&current)) {
            continue;
        }
        let servers = servers.clone();
        let find = move || {
            let found = node::own_address(&servers);
            let is_useful = (found == current && !current.is_loopback()) || can_replace(current, found);
            (is_useful && reaches_server(found, &servers)).then_some(found)
        };
        match trireme_task::spawn_blocking(find).await {
            Ok(Some(found)) if found == current => watch.is_confirmed = true,
            Ok(Some(found)) => return found,
            Ok(None) | Err(_) => {}
        }
    }
}

/// Decides when the node needs another address. No I/O, no clock.
#[derive(Debug)]
struct AddressWatch {
    current: IpAddr,
    /// Number of consecutive checks in which the machine did not have the address.
    misses: u32,
    /// A server has accepted a connection from the address. An agent that starts before its VPN takes that of the default route.
    is_confirmed: bool,
}

impl AddressWatch {
    fn new(current: IpAddr) -> Self {
        Self {
            current,
            misses: 0,
            is_confirmed: false,
        }
    }

    /// Takes the result of one check. Returns true if the agent should look for another address.
    fn observe(&mut self, is_assigned: bool) -> bool {
        self.misses = if is_assigned { 0 } else { self.misses.saturating_add(1) };
        // An agent that starts without a route to the servers takes loopback.
        self.current.is_loopback() || !self.is_confirmed || self.misses >= limits::NODE_ADDRESS_MISSES_MAX
    }
}

/// Returns true if `found` is a lasting replacement. A machine that has lost its address often keeps a link-local one, or one of
/// the other family.
fn can_replace(current: IpAddr, found: IpAddr) -> bool {
    let is_link_local = match found {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let keeps_family = current.is_loopback() || current.is_ipv4() == found.is_ipv4();
    found != current && !found.is_loopback() && !is_link_local && keeps_family
}

/// Returns true if a server accepts a connection from `address`. A route proves nothing: while a VPN is down, the default route
/// covers its servers.
fn reaches_server(address: IpAddr, servers: &[String]) -> bool {
    servers
        .iter()
        .filter_map(|server| server.to_socket_addrs().ok())
        .flatten()
        .filter_map(|server| TcpStream::connect_timeout(&server, limits::NODE_ADDRESS_CONNECT_TIMEOUT).ok())
        .any(|stream| {
            stream
                .local_addr()
                .is_ok_and(|local| real_address(local.ip()) == address)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn only_a_lasting_loss_gives_up_an_address() {
        let mut watch = AddressWatch::new(ip("192.0.2.1"));
        assert!(watch.observe(true), "no server was reached from it yet");
        watch.is_confirmed = true;
        for _ in 0..2 {
            assert!(!watch.observe(true));
            for _ in 1..limits::NODE_ADDRESS_MISSES_MAX {
                assert!(!watch.observe(false));
            }
        }
        assert!(watch.observe(false));
        assert!(!watch.observe(true));
    }

    #[test]
    fn loopback_is_given_up_at_once() {
        assert!(AddressWatch::new(ip("127.0.0.1")).observe(true));
    }

    #[test]
    fn a_replacement_is_routable_and_of_the_same_family() {
        for (current, found, expected) in [
            ("127.0.0.1", "192.0.2.1", true),
            ("127.0.0.1", "2001:db8::1", true),
            ("127.0.0.1", "::1", false),
            ("192.0.2.1", "192.0.2.2", true),
            ("192.0.2.1", "192.0.2.1", false),
            ("192.0.2.1", "127.0.0.1", false),
            ("192.0.2.1", "169.254.0.1", false),
            ("192.0.2.1", "2001:db8::1", false),
            ("2001:db8::1", "fe80::1", false),
        ] {
            assert_eq!(can_replace(ip(current), ip(found)), expected, "{current} {found}");
        }
    }

    #[test]
    fn a_server_must_accept_the_new_address() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let servers = ["127.0.0.1:0".to_owned(), listener.local_addr().unwrap().to_string()];
        assert!(reaches_server(ip("127.0.0.1"), &servers));
        assert!(!reaches_server(ip("192.0.2.1"), &servers));
        assert!(!reaches_server(ip("127.0.0.1"), &servers[..1]));
    }
}
