//! Claims the API's virtual IP for this server (ADR 0095). The leader holds it, and the other ready servers stand by.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    future::pending,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use trireme_apiserver::transport::{BoundListener, ListenError, Readiness};
use trireme_kv::Consistency;
use trireme_registry::Registry;
use trireme_store::Store;

/// Period of readiness checks and of the leader's quorum checks.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// Time in which the announcer removes an address that is no longer claimed.
const RELEASE_DELAY: Duration = Duration::from_millis(250);
/// Time that a stopping server gives its successor to take the address.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between attempts to listen on an address that is being assigned.
const BIND_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A server's claim to the virtual IP.
#[derive(Debug, Clone, Copy)]
pub struct VirtualIpClaim {
    /// The virtual IP.
    pub address: IpAddr,
    /// Position in the order of succession: 0 for the leader, `None` while the server is not ready.
    pub rank: Option<u32>,
    /// When a quorum last confirmed this server's leadership.
    pub confirmed: Option<Instant>,
}

/// Connects a server to the announcer, which assigns the address to the host.
#[derive(Debug, Clone, Default)]
pub struct VirtualIpChannels {
    /// Written by the server; `None` without a virtual IP.
    pub claim: watch::Sender<Option<VirtualIpClaim>>,
    /// Written by the announcer: the addresses that it holds.
    pub held: watch::Sender<BTreeSet<IpAddr>>,
}

impl VirtualIpChannels {
    /// Waits until the new leader has taken the address. Until then, a closed port would refuse its clients.
    pub(super) async fn moved(&self) {
        let _ = timeout(MOVE_TIMEOUT, self.held.subscribe().wait_for(BTreeSet::is_empty)).await;
    }

    /// Gives up the address, so that it need not expire. The [`Claimant`] must have ended.
    pub(super) async fn release(&self) {
        let was_held = !self.held.borrow().is_empty();
        self.claim.send_replace(None);
        if was_held {
            sleep(RELEASE_DELAY).await;
        }
    }
}

/// Keeps the claim up to date.
pub(super) struct Claimant {
    pub(super) setting: watch::Receiver<Option<IpAddr>>,
    pub(super) claim: watch::Sender<Option<VirtualIpClaim>>,
    pub(super) store: Arc<Store>,
    pub(super) registry: Arc<Registry>,
    pub(super) readiness: Readiness,
}

impl Claimant {
    pub(super) async fn run(self) -> Infallible {
        let confirmations = watch::Sender::new(None);
        tokio::select! {
            never = self.confirm(&confirmations) => never,
            never = self.publish(confirmations.subscribe()) => never,
        }
    }

    /// A partitioned leader learns late that it is deposed, but its linearizable reads stop at once.
    async fn confirm(&self, confirmations: &watch::Sender<Option<Instant>>) -> Infallible {
        let mut leadership = self.store.leadership();
        loop {
            let is_needed = leadership.borrow_and_update().is_some() && self.setting.borrow().is_some();
            let round = async {
                if is_needed && self.registry.cluster_settings(Consistency::Linearizable).await.is_ok() {
                    confirmations.send_replace(Some(Instant::now()));
                }
                sleep(CHECK_PERIOD).await;
            };
            tokio::select! {
                () = round => {}
                Ok(()) = leadership.changed() => { confirmations.send_replace(None); }
            }
        }
    }

    async fn publish(&self, mut confirmations: watch::Receiver<Option<Instant>>) -> Infallible {
        let (store, mut is_ready) = (&self.store, false);
        loop {
            let (address, confirmed) = (*self.setting.borrow(), *confirmations.borrow_and_update());
            let claim = address.map(|address| {
                // Requests wait for the end of an election, so the holder keeps the address meanwhile.
                is_ready = (self.readiness)().is_ok() || (is_ready && store.leader().is_none() && store.is_current());
                VirtualIpClaim {
                    address,
                    rank: self.rank().filter(|_| is_ready),
                    confirmed,
                }
            });
            self.claim
                .send_if_modified(|last| std::mem::replace(last, claim).or(claim).is_some());
            let _ = timeout(CHECK_PERIOD, confirmations.changed()).await;
        }
    }

    fn rank(&self) -> Option<u32> {
        if self.store.leadership().borrow().is_some() {
            return Some(0);
        }
        let index = self
            .store
            .members()
            .iter()
            .position(|member| member.id == self.store.server_id())?;
        u32::try_from(index + 1).ok()
    }
}

/// Serves the API at the virtual IP while this server holds it, unless the listener at `main` does so: `0.0.0.0` does not
/// cover an IPv6 address.
pub(super) async fn listen<Served: Future<Output = ()>>(
    main: SocketAddr,
    mut held: watch::Receiver<BTreeSet<IpAddr>>,
    stop: CancellationToken,
    serve: impl Fn(BoundListener, CancellationToken) -> Served,
) -> Infallible {
    let is_uncovered = |address: &IpAddr| !main.ip().is_unspecified() || (main.is_ipv4() && address.is_ipv6());
    loop {
        let address = held.borrow_and_update().first().copied().filter(is_uncovered);
        let serving = async {
            let mut last_error = None;
            while let Some(address) = address.filter(|_| !stop.is_cancelled()) {
                match BoundListener::bind((address, main.port()).into()).await {
                    Ok(listener) => serve(listener, stop.clone()).await,
                    Err(error @ ListenError::InUse { .. }) if last_error.is_none() => {
                        tracing::warn!(%error, "cannot serve the virtual IP; retrying");
                        last_error = Some(error);
                    }
                    Err(_) => sleep(BIND_RETRY_DELAY).await,
                }
            }
            pending::<()>().await;
        };
        tokio::select! {
            () = serving => {}
            Ok(()) = held.changed() => {}
        }
    }
}
