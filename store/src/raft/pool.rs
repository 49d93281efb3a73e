//! Connections to the other servers, one for each purpose.
//!
//! Each purpose has its own connection (D8). So heartbeats do not wait behind log entries, nor entries behind a
//! snapshot. After an error a connection is closed at once and opened again, because a dead connection makes a healthy
//! server look unreachable.
//!
//! A [`PeerConnector`] opens the connections and authenticates the servers.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use trireme_kv::limits;
use trireme_proto::peer::v1::peer_client::PeerClient;

/// Error while preparing a connection. An unreachable server does not cause it; that shows on first use.
#[derive(Debug, thiserror::Error)]
#[error("cannot prepare a connection to server {server_id} at {address}: {reason}")]
pub struct ConnectError {
    /// Server id.
    pub server_id: u64,
    /// Peer address.
    pub address: String,
    /// Reason.
    pub reason: String,
}

/// Opens connections to other servers.
pub trait PeerConnector: Send + Sync + 'static {
    /// Returns a new channel to server `server_id` at `peer_address` (`host:port`). It connects on first use, and must
    /// verify the id of the server. Called on the consensus runtime, once for each purpose.
    ///
    /// # Errors
    /// [`ConnectError`] if the address or the credentials are invalid.
    fn connect(&self, server_id: u64, peer_address: &str) -> Result<Channel, ConnectError>;

    /// Returns a new channel to any server with the same certificate authority at `peer_address`. Not for consensus
    /// messages.
    ///
    /// # Errors
    /// [`ConnectError`], also if this is not supported.
    fn connect_to_any(&self, peer_address: &str) -> Result<Channel, ConnectError> {
        Err(ConnectError {
            server_id: 0,
            address: peer_address.to_owned(),
            reason: "this connector supports only known servers".into(),
        })
    }
}

/// Connector without TLS or authentication, for tests and benchmarks on the loopback interface.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlainConnector;

impl PeerConnector for PlainConnector {
    fn connect(&self, server_id: u64, peer_address: &str) -> Result<Channel, ConnectError> {
        let endpoint = Endpoint::from_shared(format!("http://{peer_address}")).map_err(|error| ConnectError {
            server_id,
            address: peer_address.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(tune(endpoint).connect_lazy())
    }

    fn connect_to_any(&self, peer_address: &str) -> Result<Channel, ConnectError> {
        self.connect(0, peer_address)
    }
}

/// Sets the options that every connection between servers needs.
pub fn tune(endpoint: Endpoint) -> Endpoint {
    endpoint
        // It includes the TLS handshake, and nothing has been measured yet.
        .connect_timeout(Duration::from_secs(3))
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5))
        .keep_alive_while_idle(true)
        .initial_connection_window_size(8 << 20)
        .initial_stream_window_size(4 << 20)
}

/// The errors that have caused a call to fail, outermost first.
pub(super) fn causes(status: &tonic::Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

/// Purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Log entries.
    Append,
    /// Heartbeats and elections.
    Heartbeat,
    /// Snapshots.
    Snapshot,
    /// Forwarded requests to the leader: proposals, read indexes, membership changes.
    Forward,
}

struct Pooled {
    address: String,
    client: PeerClient<Channel>,
    generation: u64,
}

/// Client from the pool.
pub(crate) struct PooledClient {
    pub(crate) client: PeerClient<Channel>,
    generation: u64,
}

/// Connections of this server.
pub(crate) struct PeerPool {
    connector: Arc<dyn PeerConnector>,
    pooled: Mutex<Pools>,
}

#[derive(Default)]
struct Pools {
    clients: BTreeMap<(u64, Purpose), Pooled>,
    /// Current addresses of the members. openraft keeps using the address that it started with.
    addresses: BTreeMap<u64, String>,
    generation: u64,
}

impl fmt::Debug for PeerPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerPool").finish_non_exhaustive()
    }
}

impl PeerPool {
    pub(crate) fn new(connector: Arc<dyn PeerConnector>) -> Self {
        Self {
            connector,
            pooled: Mutex::default(),
        }
    }

    /// Sets the addresses of the members. They take precedence over the addresses of callers.
    pub(crate) fn set_addresses(&self, addresses: BTreeMap<u64, String>) {
        self.pooled.lock().unwrap_or_else(PoisonError::into_inner).addresses = addresses;
    }

    /// Returns the client for `purpose` to server `id`, and connects if needed. `address` is used if the member's
    /// address is unknown.
    pub(crate) fn get(&self, id: u64, address: &str, purpose: Purpose) -> Result<PooledClient, ConnectError> {
        let mut pools = self.pooled.lock().unwrap_or_else(PoisonError::into_inner);
        let moved = pools.addresses.get(&id).cloned();
        let address = moved.as_deref().unwrap_or(address);
        if let Some(pooled) = pools.clients.get(&(id, purpose))
            && pooled.address == address
        {
            return Ok(PooledClient {
                client: pooled.client.clone(),
                generation: pooled.generation,
            });
        }
        let channel = self.connector.connect(id, address)?;
        let client = PeerClient::new(channel)
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES);
        pools.generation += 1;
        let generation = pools.generation;
        let pooled = Pooled {
            address: address.to_owned(),
            client: client.clone(),
            generation,
        };
        pools.clients.insert((id, purpose), pooled);
        Ok(PooledClient { client, generation })
    }

    /// Returns a new client for the server at `address`, outside the pool.
    pub(crate) fn any_at(&self, address: &str) -> Result<PeerClient<Channel>, ConnectError> {
        self.connector.connect_to_any(address).map(PeerClient::new)
    }

    /// Closes the connection of `pick`, unless it was replaced already.
    pub(crate) fn discard(&self, id: u64, purpose: Purpose, pick: &PooledClient) {
        let mut pools = self.pooled.lock().unwrap_or_else(PoisonError::into_inner);
        if pools
            .clients
            .get(&(id, purpose))
            .is_some_and(|pooled| pooled.generation == pick.generation)
        {
            pools.clients.remove(&(id, purpose));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_is_shared_until_it_fails_or_the_address_changes() {
        let pool = PeerPool::new(Arc::new(PlainConnector));
        let first = pool.get(1, "127.0.0.1:1", Purpose::Append).unwrap();
        let again = pool.get(1, "127.0.0.1:1", Purpose::Append).unwrap();
        assert_eq!(first.generation, again.generation);
        let other = pool.get(1, "127.0.0.1:1", Purpose::Heartbeat).unwrap();
        assert_ne!(first.generation, other.generation);
        let moved = pool.get(1, "127.0.0.1:2", Purpose::Append).unwrap();
        assert_ne!(first.generation, moved.generation);
        pool.discard(1, Purpose::Append, &first);
        let kept = pool.get(1, "127.0.0.1:2", Purpose::Append).unwrap();
        assert_eq!(moved.generation, kept.generation, "only the failed connection goes");
        pool.discard(1, Purpose::Append, &kept);
        assert_ne!(
            pool.get(1, "127.0.0.1:2", Purpose::Append).unwrap().generation,
            kept.generation
        );
        assert!(pool.get(1, "not an address", Purpose::Append).is_err());

        // A caller with the old address gets the new one.
        pool.set_addresses(BTreeMap::from([(1, "127.0.0.1:3".to_owned())]));
        let old = pool.get(1, "127.0.0.1:2", Purpose::Heartbeat).unwrap();
        let new = pool.get(1, "127.0.0.1:3", Purpose::Heartbeat).unwrap();
        assert_eq!(old.generation, new.generation);
    }
}
