//! API addresses of all servers, which agents and joining servers receive.

use tokio::sync::watch;

/// A list of addresses that can be watched.
#[derive(Debug)]
pub struct ServerList {
    addresses: watch::Sender<Vec<String>>,
}

impl ServerList {
    /// Creates a list with this server's address.
    pub fn new(own_address: String) -> Self {
        Self {
            addresses: watch::Sender::new(vec![own_address]),
        }
    }

    /// Replaces the list. Watchers are notified only if it changed.
    pub fn set(&self, addresses: Vec<String>) {
        self.addresses.send_if_modified(|present| {
            let changed = *present != addresses;
            *present = addresses;
            changed
        });
    }

    /// Returns the current list.
    pub fn get(&self) -> Vec<String> {
        self.addresses.borrow().clone()
    }

    /// Returns a receiver for changes.
    pub fn subscribe(&self) -> watch::Receiver<Vec<String>> {
        self.addresses.subscribe()
    }
}
