//! TCP load balancer of a local cluster. It gives `kubectl` and `helm`, which know one address, a server that is ready.
//!
//! TLS passes through, so the balancer needs no key. It is a process of its own, which outlives `up --detach` and every server.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use trireme_base::limits::TLS_HANDSHAKE_TIMEOUT;

use crate::local::layout::Layout;
use crate::local::plan::Plan;

/// Name of the process, its log and its command.
pub(crate) const NAME: &str = "balancer";

/// Timeout of the probe before each new connection, and period of the probes while connections are open.
const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// A server that takes longer for a probe is hung. Longer than [`PROBE_PERIOD`], because a mistake breaks open streams.
const HUNG_TIMEOUT: Duration = Duration::from_secs(5);

/// Internal arguments, set by `up`.
#[derive(Debug, Args)]
pub(crate) struct BalancerArgs {
    /// The cluster's data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

struct Balancer {
    backends: Vec<Backend>,
    /// Index of the backend that was last found ready. Starting there, only one connection waits for a hung server.
    current: AtomicUsize,
    /// Start and result of the last choice. Connections that arrived before it share it, so a flood causes few probes.
    choice: Mutex<(Instant, Option<usize>)>,
}

struct Backend {
    address: String,
    data_dir: PathBuf,
    /// Each open connection has a receiver, and closes when it changes.
    close: watch::Sender<()>,
}

/// Serves until the process is terminated.
pub(crate) async fn run(args: BalancerArgs) -> Result<()> {
    crate::open_files::raise_limit();
    let layout = Layout::new(&args.data_dir)?;
    let plan = Plan::read(&layout)?.context("there is no local cluster; run `trireme up`")?;
    let address = plan.balancer().context("a single server needs no load balancer")?;
    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}"))?;
    let backends = plan.servers.iter().map(|server| Backend {
        address: server.address(),
        data_dir: layout.server(&server.name),
        close: watch::Sender::new(()),
    });
    let balancer = Arc::new(Balancer {
        backends: backends.collect(),
        current: AtomicUsize::new(0),
        choice: Mutex::new((Instant::now(), None)),
    });
    trireme_task::spawn(Arc::clone(&balancer).close_hung());
    loop {
        match listener.accept().await {
            // The client sees an error as a closed connection.
            Ok((client, _)) => drop(trireme_task::spawn(Arc::clone(&balancer).forward(client))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(PROBE_PERIOD).await;
            }
        }
    }
}

impl Backend {
    /// Returns whether `/readyz` passes.
    async fn probe(&self) -> Result<bool> {
        Ok(crate::notify::probe(&self.address, &self.data_dir)
            .await?
            .0
            .is_success())
    }
}

impl Balancer {
    /// Returns the index of a ready server, or else of one that responds and can tell the client what is wrong.
    async fn choose(&self, limit: Duration) -> Option<usize> {
        let first = self.current.load(Ordering::Relaxed);
        let mut unready = None;
        for index in (first..self.backends.len()).chain(0..first) {
            let backend = &self.backends[index];
            match timeout(limit, backend.probe()).await {
                Ok(Ok(true)) => {
                    if self.current.swap(index, Ordering::Relaxed) != index {
                        tracing::info!(server = backend.address, "new connections go to another server");
                    }
                    return Some(index);
                }
                Ok(Ok(false)) => unready = unready.or(Some(index)),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        unready
    }

    async fn connect(&self) -> Option<(TcpStream, watch::Receiver<()>)> {
        // The second attempt is for an overloaded host, and for a server that died after its probe.
        for limit in [PROBE_PERIOD, HUNG_TIMEOUT] {
            let arrived = Instant::now();
            let mut choice = self.choice.lock().await;
            if choice.0 <= arrived {
                *choice = (Instant::now(), self.choose(limit).await);
            }
            let backend = choice.1.map(|index| &self.backends[index]);
            drop(choice);
            if let Some(backend) = backend
                && let Ok(server) = TcpStream::connect(&backend.address).await
            {
                return Some((server, backend.close.subscribe()));
            }
        }
        None
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) -> std::io::Result<()> {
        // A TLS client speaks first. A silent one costs no probe and no connection to a server.
        timeout(TLS_HANDSHAKE_TIMEOUT, client.readable()).await??;
        let Some((mut server, mut close)) = self.connect().await else {
            tracing::warn!("no server responds; run `trireme up`");
            return Ok(());
        };
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut client, &mut server) => copied.map(drop),
            _ = close.changed() => Ok(()),
        }
    }

    /// Closes the connections to hung servers, so that clients reconnect. One that refuses probes is left to drain.
    async fn close_hung(self: Arc<Self>) {
        loop {
            sleep(PROBE_PERIOD).await;
            for backend in &self.backends {
                if backend.close.receiver_count() > 0 && timeout(HUNG_TIMEOUT, backend.probe()).await.is_err() {
                    tracing::warn!(server = backend.address, "the server hangs; closing its connections");
                    backend.close.send_replace(());
                }
            }
        }
    }
}
