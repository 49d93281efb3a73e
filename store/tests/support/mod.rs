//! Runs several stores in one process, over loopback TCP, each with its own directory.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "shared by tests, which fail by panicking"
)]

pub mod proxy;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use trireme_kv::space::DiskSpaceLimits;
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Kv, KvError, Leadership, Op, RangeRequest, Revision,
    Txn, TxnResponse,
};
use trireme_store::{MemberNode, OpenError, PeerConnector, PlainConnector, Sizes, Store, StoreConfig, Timings};

/// Maximum time for a condition to become true. Only a failing test waits that long.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A running server.
pub struct Server {
    pub store: Arc<Store>,
    listener: JoinHandle<()>,
    stop: CancellationToken,
}

/// Test cluster: running servers, and addresses of the stopped ones.
pub struct Cluster {
    pub servers: BTreeMap<u64, Server>,
    addresses: BTreeMap<u64, SocketAddr>,
    setup: Setup,
    /// Connector of servers for which the setup names none.
    pub connector: Arc<dyn PeerConnector>,
    /// Last field, so that the directory is removed after all servers have ended. A server ends the process when its
    /// disk fails.
    pub directory: TempDir,
}

/// Connector of each server by its id.
pub type Network = Arc<dyn Fn(u64) -> Arc<dyn PeerConnector> + Send + Sync>;

/// Options of a cluster that differ from the defaults.
#[derive(Clone)]
pub struct Setup {
    pub sizes: Sizes,
    /// Changes every server's configuration before it starts.
    pub configure: Arc<dyn Fn(&mut StoreConfig) + Send + Sync>,
    /// Connectors of the servers.
    pub network: Option<Network>,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            sizes: Sizes::default(),
            configure: Arc::new(|_| {}),
            network: None,
        }
    }
}

impl Cluster {
    /// Starts a cluster of voters 1 to `count`.
    pub async fn start(count: u64) -> Self {
        Self::start_with(count, Sizes::default()).await
    }

    /// Creates a cluster without servers.
    pub fn empty() -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
            servers: BTreeMap::new(),
            addresses: BTreeMap::new(),
            setup: Setup::default(),
            connector: Arc::new(PlainConnector),
        }
    }

    /// Like [`start`](Self::start), with these sizes.
    pub async fn start_with(count: u64, sizes: Sizes) -> Self {
        let setup = Setup {
            sizes,
            ..Setup::default()
        };
        Self::start_as(count, setup).await
    }

    /// Like [`start`](Self::start), with these options.
    pub async fn start_as(count: u64, setup: Setup) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Self {
            directory,
            servers: BTreeMap::new(),
            addresses: BTreeMap::new(),
            setup,
            connector: Arc::new(PlainConnector),
        };
        let listener = cluster.bind(1).await;
        let store = Store::bootstrap_cluster(cluster.config(1), cluster.connector_of(1))
            .await
            .unwrap();
        cluster.host(1, store, listener);
        cluster.wait_for_leader().await;
        for _ in 1..count {
            let id = cluster.join().await;
            cluster.store(1).promote(id).await.unwrap();
        }
        cluster
            .wait("everyone knows all voters", |cluster| {
                cluster
                    .servers
                    .values()
                    .all(|server| server.store.members().iter().filter(|member| member.voter).count() as u64 == count)
            })
            .await;
        cluster
    }

    /// Adds a server as a learner.
    pub async fn join(&mut self) -> u64 {
        let through = self.servers.values().next().unwrap().store.clone();
        let id = through.allocate_server_id().await.unwrap();
        let listener = self.bind(id).await;
        let config = self.config(id);
        through.add_learner(id, config.node.clone()).await.unwrap();
        let store = Store::open(config, self.connector_of(id)).await.unwrap();
        self.host(id, store, listener);
        id
    }

    fn connector_of(&self, id: u64) -> Arc<dyn PeerConnector> {
        match &self.setup.network {
            Some(network) => network(id),
            None => self.connector.clone(),
        }
    }

    pub fn config(&self, id: u64) -> StoreConfig {
        let address = self.addresses.get(&id).map_or_else(String::new, ToString::to_string);
        let node = MemberNode {
            name: format!("server-{id}"),
            api_address: address.clone(),
            peer_address: address,
        };
        let mut config = StoreConfig::new(self.directory.path().join(id.to_string()), "test-cluster", id, node);
        config.timings = Timings {
            heartbeat_period_ms: 100,
            election_timeout_min_ms: 1_000,
            election_timeout_max_ms: 2_000,
        };
        config.sizes = self.setup.sizes;
        // Tests need no disk reserve.
        config.space = DiskSpaceLimits {
            reserve_bytes: 0,
            low_bytes: 0,
            critical_bytes: 0,
        };
        (self.setup.configure)(&mut config);
        config
    }

    async fn bind(&mut self, id: u64) -> TcpListener {
        let address = self
            .addresses
            .get(&id)
            .copied()
            .unwrap_or_else(|| "127.0.0.1:0".parse().unwrap());
        let listener = TcpListener::bind(address).await.unwrap();
        self.addresses.insert(id, listener.local_addr().unwrap());
        listener
    }

    fn host(&mut self, id: u64, store: Store, listener: TcpListener) {
        let stop = CancellationToken::new();
        let routes = store.peer_service();
        let stopped = stop.clone().cancelled_owned();
        // A listener belongs to the runtime that created it, but its calls run where the store decides.
        let listener = listener.into_std().unwrap();
        let listener = store.consensus_runtime().spawn(async move {
            let incoming = TcpListenerStream::new(TcpListener::from_std(listener).unwrap());
            let server = tonic::transport::Server::builder().add_routes(routes);
            tokio::select! {
                served = server.serve_with_incoming(incoming) => served.unwrap(),
                () = stopped => {}
            }
        });
        self.servers.insert(
            id,
            Server {
                store: Arc::new(store),
                listener,
                stop,
            },
        );
    }

    /// Shuts a server down.
    pub async fn stop(&mut self, id: u64) {
        let Server { store, listener, stop } = self.servers.remove(&id).unwrap();
        stop.cancel();
        let _ = listener.await;
        store.shutdown().await;
    }

    /// Ends a server at once, without sending its buffered messages. It cannot be restarted in this process.
    pub fn kill(&mut self, id: u64) {
        let Server {
            store,
            listener,
            stop: _,
        } = self.servers.remove(&id).unwrap();
        listener.abort();
        drop(Arc::into_inner(store).expect("the test holds no other handle"));
    }

    /// Restarts a stopped server with its data.
    pub async fn restart(&mut self, id: u64) {
        self.restart_as(id, |_| {}).await.unwrap();
    }

    /// Restarts a stopped server with a changed configuration.
    pub async fn restart_as(&mut self, id: u64, change: impl FnOnce(&mut StoreConfig)) -> Result<(), OpenError> {
        let listener = self.bind(id).await;
        let mut config = self.config(id);
        change(&mut config);
        let store = Store::open(config, self.connector_of(id)).await?;
        self.host(id, store, listener);
        Ok(())
    }

    /// Changes the configuration of every server that starts from now on.
    pub fn configure(&mut self, configure: Arc<dyn Fn(&mut StoreConfig) + Send + Sync>) {
        self.setup.configure = configure;
    }

    /// Gives a server the address of another cluster's server.
    pub fn take_place(&mut self, id: u64, other: &Self, place: u64) {
        self.addresses.insert(id, other.addresses[&place]);
    }

    /// Gives a stopped server a new address.
    pub fn move_elsewhere(&mut self, id: u64) {
        self.addresses.remove(&id);
    }

    /// Serves the peer API of a quarantined server in place of a server.
    pub async fn host_quarantined(&mut self, id: u64, cause: &str) -> JoinHandle<()> {
        let listener = self.bind(id).await;
        let routes = trireme_store::quarantined_peer_service(id, cause.to_owned());
        trireme_task::spawn(async move {
            let incoming = TcpListenerStream::new(listener);
            let server = tonic::transport::Server::builder().add_routes(routes);
            server.serve_with_incoming(incoming).await.unwrap();
        })
    }

    /// Adds a server that was created elsewhere, under the address in its configuration.
    pub async fn adopt(&mut self, id: u64) {
        self.restart(id).await;
    }

    pub fn store(&self, id: u64) -> Arc<Store> {
        self.servers[&id].store.clone()
    }

    /// Waits for a leader that may act. Returns its id.
    pub async fn wait_for_leader(&self) -> u64 {
        self.wait("a leader", |cluster| cluster.ready_leader().is_some()).await;
        self.ready_leader().expect("it was there a moment ago")
    }

    fn ready_leader(&self) -> Option<u64> {
        let ready: Vec<(u64, u64)> = self
            .servers
            .iter()
            .filter_map(|(id, server)| {
                server
                    .store
                    .leadership()
                    .borrow()
                    .map(|leadership| (leadership.term, *id))
            })
            .collect();
        ready.into_iter().max().map(|(_, id)| id)
    }

    /// Returns a running server that is not the leader.
    pub fn follower(&self, leader: u64) -> u64 {
        *self.servers.keys().find(|id| **id != leader).unwrap()
    }

    /// Waits until `condition` holds.
    pub async fn wait(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        while !condition(self) {
            assert!(tokio::time::Instant::now() < deadline, "{what}: {:#?}", self.statuses());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn statuses(&self) -> Vec<trireme_store::StoreStatus> {
        self.servers.values().map(|server| server.store.status()).collect()
    }

    /// Waits until all servers have applied the same entries, and checks that their states are equal (I2).
    pub async fn wait_until_equal(&self) {
        self.wait("all apply the same", |cluster| {
            let statuses = cluster.statuses();
            statuses.iter().all(|status| {
                status.applied_index == statuses[0].applied_index
                    && status.applied_index == status.last_log_index
                    && status.state_hash_index == status.applied_index
            })
        })
        .await;
        let statuses = self.statuses();
        for status in &statuses {
            assert_eq!(status.state_hash, statuses[0].state_hash, "{statuses:#?}");
            assert_eq!(status.applied_revision, statuses[0].applied_revision);
        }
    }
}

/// Transaction with one put.
pub fn put(key: &str, value: impl Into<String>) -> Txn {
    let put = Op::put(key.to_owned(), value.into());
    Txn {
        compares: vec![],
        success: vec![put],
        failure: vec![],
    }
}

/// Transaction that puts a key unless it exists.
pub fn create(key: &str, value: impl Into<String>) -> Txn {
    let absent = Compare {
        range: KeyRange::key(key.to_owned()),
        result: CompareResult::Equal,
        target: CompareTarget::ModRevision(0),
    };
    Txn {
        compares: vec![absent],
        ..put(key, value)
    }
}

/// Writes, and retries without a leader as long as the outcome is certain.
pub async fn write(store: &Store, txn: Txn) -> TxnResponse {
    write_fenced(store, txn, None).await.unwrap()
}

/// Writes, and repeats a write whose outcome is unknown. Only for transactions that may run twice.
pub async fn write_again(store: &Store, txn: Txn) -> TxnResponse {
    loop {
        match write_fenced(store, txn.clone(), None).await {
            Err(KvError::UnknownOutcome(_)) => {}
            other => return other.unwrap(),
        }
    }
}

pub async fn write_fenced(store: &Store, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        match store.txn(txn.clone(), fence).await {
            Err(KvError::Unavailable(_)) if tokio::time::Instant::now() < deadline => {}
            other => return other,
        }
    }
}

/// Reads one key.
pub async fn read(store: &Store, key: &str, consistency: Consistency) -> Option<String> {
    let request = RangeRequest::latest(KeyRange::key(key.to_owned()));
    let found = store.range(request, consistency).await.unwrap();
    found
        .kvs
        .first()
        .map(|kv| String::from_utf8(kv.value.to_vec()).unwrap())
}

/// Reads one key, linearizably.
pub async fn get(store: &Store, key: &str) -> Option<String> {
    read(store, key, Consistency::Linearizable).await
}

/// Counts the keys with a prefix, linearizably.
pub async fn count(store: &Store, prefix: &str) -> u64 {
    let request = RangeRequest {
        count_only: true,
        ..RangeRequest::latest(KeyRange::prefix(prefix.to_owned()))
    };
    store
        .range(request, Consistency::Linearizable)
        .await
        .unwrap()
        .count
        .unwrap()
}

/// The revision of the store.
pub fn revision(store: &Store) -> Revision {
    store.applied_revision()
}
