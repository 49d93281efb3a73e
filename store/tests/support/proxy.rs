//! Simulates network failures: a proxy in front of each server counts bytes, holds them back, and cuts connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::transport::Channel;
use trireme_store::{ConnectError, PeerConnector, PlainConnector};

/// Connects to each server through its own proxy.
pub struct Proxies {
    runtime: Handle,
    routes: Mutex<BTreeMap<u64, Arc<Route>>>,
}

/// Proxy of one server.
pub struct Route {
    /// Address of the proxy.
    address: String,
    /// Address of the server.
    target: Mutex<String>,
    /// Bytes sent to the server on all connections.
    sent: AtomicU64,
    /// Number of connections cut.
    cut: AtomicU64,
    /// Rule for connections.
    rule: watch::Sender<Rule>,
    /// Number of connections that the rule holds.
    held: watch::Sender<u64>,
}

/// Rule for a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Forwards all bytes.
    Pass,
    /// Cuts a connection after `bytes`, until `times` connections were cut.
    CutAfter { bytes: u64, times: u64 },
    /// Holds a connection after `bytes`, until the rule changes.
    HoldAfter { bytes: u64 },
    /// Forwards all bytes, except on connections that are held already.
    LeaveHeld,
    /// Forwards all bytes to the server late, as a long link does.
    Delay(Duration),
}

impl Proxies {
    /// Creates the proxies. Requires a Tokio runtime.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            runtime: Handle::current(),
            routes: Mutex::default(),
        })
    }

    /// Proxy of a server that was connected to before.
    pub fn route(&self, id: u64) -> Arc<Route> {
        self.routes.lock().unwrap()[&id].clone()
    }

    fn route_to(&self, id: u64, address: &str) -> Arc<Route> {
        let mut routes = self.routes.lock().unwrap();
        let route = routes.entry(id).or_insert_with(|| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            let route = Arc::new(Route {
                address: listener.local_addr().unwrap().to_string(),
                target: Mutex::default(),
                sent: AtomicU64::new(0),
                cut: AtomicU64::new(0),
                rule: watch::Sender::new(Rule::Pass),
                held: watch::Sender::new(0),
            });
            self.runtime.spawn(trireme_task::boxed(accept(listener, route.clone())));
            route
        });
        *route.target.lock().unwrap() = address.to_owned();
        route.clone()
    }
}

impl PeerConnector for Proxies {
    fn connect(&self, server_id: u64, peer_address: &str) -> Result<Channel, ConnectError> {
        let route = self.route_to(server_id, peer_address);
        PlainConnector.connect(server_id, &route.address)
    }
}

impl Route {
    pub fn set(&self, rule: Rule) {
        self.rule.send_replace(rule);
    }

    /// Number of bytes sent to the server since the last call.
    pub fn take_sent(&self) -> u64 {
        self.sent.swap(0, Ordering::SeqCst)
    }

    /// Number of connections cut.
    pub fn cuts(&self) -> u64 {
        self.cut.load(Ordering::SeqCst)
    }

    /// Waits until a connection is held.
    pub async fn wait_until_held(&self) {
        let mut held = self.held.subscribe();
        tokio::time::timeout(super::PATIENCE, held.wait_for(|held| *held > 0))
            .await
            .expect("some connection carries that much")
            .unwrap();
    }
}

async fn accept(listener: std::net::TcpListener, route: Arc<Route>) {
    let listener = TcpListener::from_std(listener).unwrap();
    loop {
        let (client, _) = listener.accept().await.unwrap();
        let route = route.clone();
        // Connections break on purpose, so errors are ignored.
        trireme_task::spawn(async move { carry(client, &route).await });
    }
}

async fn carry(client: TcpStream, route: &Route) -> io::Result<()> {
    let target = route.target.lock().unwrap().clone();
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let back = async {
        tokio::io::copy(&mut from_server, &mut to_client).await?;
        Ok(())
    };
    let forth = async {
        let mut rule = route.rule.subscribe();
        let mut carried = 0;
        let mut buffer = vec![0; 16 << 10];
        loop {
            let count = from_client.read(&mut buffer).await?;
            if count == 0 {
                return Ok(());
            }
            let now = *rule.borrow();
            if let Rule::Delay(delay) = now {
                tokio::time::sleep(delay).await;
            }
            to_server.write_all(&buffer[..count]).await?;
            carried += count as u64;
            route.sent.fetch_add(count as u64, Ordering::SeqCst);
            obey(route, &mut rule, carried).await?;
        }
    };
    // The first direction that ends also ends the other.
    tokio::select! {
        ended = back => ended,
        ended = forth => ended,
    }
}

/// Applies the rule to a connection. An error means that it must be cut.
async fn obey(route: &Route, rule: &mut watch::Receiver<Rule>, carried: u64) -> io::Result<()> {
    loop {
        let now = *rule.borrow_and_update();
        match now {
            Rule::CutAfter { bytes, times } if carried >= bytes => {
                let more = |cut| (cut < times).then_some(cut + 1);
                if route.cut.fetch_update(Ordering::SeqCst, Ordering::SeqCst, more).is_ok() {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                return Ok(());
            }
            Rule::HoldAfter { bytes } if carried >= bytes => {
                let _held = Held::begin(route);
                let released = |rule: &Rule| !matches!(rule, Rule::HoldAfter { .. } | Rule::LeaveHeld);
                rule.wait_for(released).await.map_err(io::Error::other)?;
            }
            Rule::Pass | Rule::CutAfter { .. } | Rule::HoldAfter { .. } | Rule::LeaveHeld | Rule::Delay(_) => {
                return Ok(());
            }
        }
    }
}

/// Counts a held connection until it continues or ends.
struct Held<'a>(&'a Route);

impl<'a> Held<'a> {
    fn begin(route: &'a Route) -> Self {
        route.held.send_modify(|held| *held += 1);
        Self(route)
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.held.send_modify(|held| *held -= 1);
    }
}
