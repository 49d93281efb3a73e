//! Decides between a service and an ordinary user of the machine that want the same port. The first one keeps it.
//!
//! A user could otherwise take the clients of a service, or a tenant those of a user's program. A file keeps the order over restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use trireme_node_base::limits;
use trireme_node_base::paths::replace_file;

use super::plan::Protocol;
use super::state::NetworkState;

/// Ids of system accounts, and those that systemd assigns for `DynamicUser`.
const SYSTEM_USERS: [RangeInclusive<u32>; 2] = [0..=999, 61_184..=65_519];
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// A port with the user that listens on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Listener {
    pub(super) port: u16,
    pub(super) user: u32,
}

impl Listener {
    /// True if the socket needs no administrator.
    pub(super) fn is_unprivileged(self) -> bool {
        self.port >= UNPRIVILEGED_PORT_MIN && !SYSTEM_USERS.iter().any(|users| users.contains(&self.user))
    }
}

/// Number of the protocol, port and user.
type Claim = (u8, u16, u32);

/// The ports that ordinary users had before any service.
#[derive(Clone, Debug, Default)]
pub struct UserPorts {
    file: PathBuf,
    /// Content of the file. Without one the order is unknown, and all present listeners keep their ports.
    saved: Option<BTreeSet<Claim>>,
    /// Each claim has the number of scans that have missed it in a row.
    claims: BTreeMap<Claim, u32>,
    /// Ports of services; `None` until the servers have told them.
    of_services: Option<BTreeSet<(Protocol, u32)>>,
}

impl UserPorts {
    pub fn load(file: PathBuf) -> Self {
        let bytes = std::fs::read(&file).unwrap_or_default();
        let saved: Option<BTreeSet<Claim>> = serde_json::from_slice(&bytes).ok();
        Self {
            file,
            claims: saved.iter().flatten().map(|claim| (*claim, 0)).collect(),
            saved,
            of_services: None,
        }
    }

    /// Writes the file if the claims have changed.
    pub fn save(&mut self) -> std::io::Result<()> {
        let claims: BTreeSet<Claim> = self.claims.keys().copied().collect();
        // The order is known from now on, also if the disk is full.
        let is_first = self.saved.is_none();
        let saved = self.saved.get_or_insert_default();
        if is_first || *saved != claims {
            replace_file(&self.file, &serde_json::to_vec(&claims)?, 0o600)?;
            *saved = claims;
        }
        Ok(())
    }

    /// Notes the ports that services have on any node: this one leaves a load balancer while it is not ready, or has no pod of it.
    pub fn set_services(&mut self, state: &NetworkState, own_addresses: &[IpAddr]) {
        let is_own = |text: &str| {
            text.parse::<IpAddr>()
                .is_ok_and(|address| own_addresses.contains(&address))
        };
        let mut ports = BTreeSet::new();
        for service in state.services.values() {
            for (index, port) in service.ports.iter().enumerate() {
                let Some(protocol) = Protocol::parse(&port.protocol) else {
                    continue;
                };
                ports.insert((protocol, port.node_port));
                // A pod of the service can listen on the port itself, in the host's network.
                let mut at_port = service
                    .endpoints
                    .iter()
                    .filter(|endpoint| endpoint.ports.get(index) == Some(&port.port));
                if service.is_balanced_by_nodes && !at_port.any(|endpoint| is_own(&endpoint.address)) {
                    ports.insert((protocol, port.port));
                }
            }
        }
        self.of_services = state.is_complete().then_some(ports);
    }

    /// True if services must leave the port to this listener.
    pub(super) fn permits(&self, protocol: Protocol, listener: Listener) -> bool {
        let Listener { port, user } = listener;
        !listener.is_unprivileged()
            || self.saved.is_none()
            || self.claims.contains_key(&(protocol.number(), port, user))
            || self
                .of_services
                .as_ref()
                .is_some_and(|taken| !taken.contains(&(protocol, port.into())))
    }

    /// Records the listeners that one scan reports.
    pub(super) fn record(&mut self, protocol: Protocol, listeners: &[Listener]) {
        self.claims.retain(|(number, ..), missed| {
            *missed += u32::from(*number == protocol.number());
            *missed <= limits::USER_PORT_MISSED_SCANS_MAX
        });
        for listener in listeners.iter().filter(|listener| listener.is_unprivileged()) {
            self.claims.insert((protocol.number(), listener.port, listener.user), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::cases;
    use crate::plan::cases::{A, NODE, POD_PORT};

    const USER: Listener = Listener {
        port: POD_PORT,
        user: 1000,
    };

    fn add_load_balancer(ports: &mut UserPorts, endpoint: &str) {
        let mut service = cases::service([cases::endpoint(endpoint)]);
        service.ports[0].port = POD_PORT.into();
        service.is_balanced_by_nodes = true;
        ports.set_services(&cases::state([service]), &[cases::address(NODE)]);
    }

    fn restarted_after(listeners: &[Listener]) -> UserPorts {
        let directory = tempfile::tempdir().unwrap();
        let mut ports = UserPorts::load(directory.path().join("ports"));
        assert!(ports.permits(Protocol::Tcp, USER), "older than the node");
        ports.record(Protocol::Tcp, listeners);
        ports.save().unwrap();
        UserPorts::load(ports.file)
    }

    #[test]
    fn a_user_cannot_take_the_port_of_a_load_balancer() {
        let mut ports = restarted_after(&[]);
        ports.set_services(&NetworkState::default(), &[]);
        assert!(!ports.permits(Protocol::Tcp, USER), "services are unknown");
        add_load_balancer(&mut ports, A);
        assert!(!ports.permits(Protocol::Tcp, USER));
        assert!(ports.permits(Protocol::Udp, USER));
        assert!(ports.permits(Protocol::Tcp, Listener { user: 999, ..USER }));
        add_load_balancer(&mut ports, NODE);
        assert!(ports.permits(Protocol::Tcp, USER), "the service's own pod");
    }

    #[test]
    fn a_user_keeps_an_earlier_port_over_restarts() {
        let mut ports = restarted_after(&[USER]);
        add_load_balancer(&mut ports, A);
        assert!(!ports.permits(Protocol::Tcp, Listener { user: 1001, ..USER }));
        for _ in 0..=limits::USER_PORT_MISSED_SCANS_MAX {
            assert!(ports.permits(Protocol::Tcp, USER));
            ports.record(Protocol::Tcp, &[]);
            ports.record(Protocol::Udp, &[]);
        }
        assert!(!ports.permits(Protocol::Tcp, USER));
    }
}
