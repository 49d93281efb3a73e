//! TCP load balancer for tests: one address for all servers of a cluster.
//!
//! It forwards bytes without looking at them. When a server dies, its connections end and clients must reconnect.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use anyhow::Result;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::RwLock,
    task::JoinHandle,
};

/// A load balancer on loopback. Dropping it stops it.
pub(crate) struct Balancer {
    address: SocketAddr,
    servers: Arc<RwLock<Vec<String>>>,
    led_to: Arc<RwLock<BTreeSet<String>>>,
    accepting: JoinHandle<()>,
}

impl Balancer {
    /// Starts a load balancer. It uses the first of `servers` that accepts a connection.
    pub(crate) async fn start(servers: Vec<String>) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;
        let servers = Arc::new(RwLock::new(servers));
        let led_to = Arc::default();
        let accepting = trireme_task::spawn(accept(listener, Arc::clone(&servers), Arc::clone(&led_to)));
        Ok(Self {
            address,
            servers,
            led_to,
            accepting,
        })
    }

    /// Returns its address.
    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    /// Returns the number of servers that have received connections.
    pub(crate) async fn led_to(&self) -> usize {
        self.led_to.read().await.len()
    }

    /// Uses this server for new connections while it accepts them.
    pub(crate) async fn prefer(&self, server: &str) {
        self.servers.write().await.sort_by_key(|other| other != server);
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, servers: Arc<RwLock<Vec<String>>>, led_to: Arc<RwLock<BTreeSet<String>>>) {
    while let Ok((client, _)) = listener.accept().await {
        let servers = servers.read().await.clone();
        trireme_task::spawn(lead(client, servers, Arc::clone(&led_to)));
    }
}

/// Forwards one connection until either side closes it. Closes it if no server accepts it.
async fn lead(mut client: TcpStream, servers: Vec<String>, led_to: Arc<RwLock<BTreeSet<String>>>) {
    for server in servers {
        if let Ok(mut connection) = TcpStream::connect(&server).await {
            led_to.write().await.insert(server);
            // Clients handle errors.
            let _ = copy_bidirectional(&mut client, &mut connection).await;
            return;
        }
    }
}

#[tokio::test]
async fn the_next_server_takes_what_the_first_does_not() -> Result<()> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let absent = TcpListener::bind(("127.0.0.1", 0)).await?.local_addr()?.to_string();
    let present = TcpListener::bind(("127.0.0.1", 0)).await?;
    let balancer = Balancer::start(vec![present.local_addr()?.to_string(), absent.clone()]).await?;
    balancer.prefer(&absent).await;
    let mut client = TcpStream::connect(balancer.address()).await?;
    let (mut server, _) = present.accept().await?;
    server.write_all(b"hello").await?;
    drop(server);
    let mut text = String::new();
    client.read_to_string(&mut text).await?;
    assert_eq!(text, "hello");
    Ok(())
}
