//! Serves etcd's API on a listener of its own, and announces its address to the other servers.

use std::{net::SocketAddr, sync::Arc};

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trireme_apiserver::transport::{
    BoundListener, EtcdCallers, EtcdDirect, MetricsReaders, audited, etcd_router, metrics_router,
};
use trireme_base::limits::ETCD_ANNOUNCE_RETRY;
use trireme_etcd::ETCD_CLIENT_URL_PREFIX;
use trireme_kv::{Consistency, KeyRange, Kv, KvError, Op, RangeRequest, Txn};

use super::{Server, ServerError};

/// Listener for etcd's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EtcdListen {
    /// Address.
    pub address: SocketAddr,
    /// Without TLS and authentication; only for a loopback address.
    pub insecure: bool,
}

/// An open listener that is not served yet.
pub(super) struct EtcdListener {
    listener: BoundListener,
    insecure: bool,
}

impl EtcdListen {
    /// Opens the port, if configured.
    pub(super) async fn bind(wish: Option<Self>) -> Result<Option<EtcdListener>, ServerError> {
        let Some(Self { address, insecure }) = wish else {
            return Ok(None);
        };
        if insecure && !address.ip().is_loopback() {
            return Err(ServerError::EtcdExposed { address });
        }
        let listener = BoundListener::bind(address).await?;
        Ok(Some(EtcdListener { listener, insecure }))
    }
}

/// Parts of the server that the listener needs.
pub(super) struct Host<'a> {
    pub(super) server: &'a Server,
    pub(super) advertise_host: &'a str,
    pub(super) tls: Arc<rustls::ServerConfig>,
}

impl Host<'_> {
    /// Serves the listener, and announces its address. Without a listener, removes an earlier announcement.
    pub(super) fn spawn(
        self,
        tasks: &mut JoinSet<Result<(), ServerError>>,
        listener: Option<EtcdListener>,
        shutdown: CancellationToken,
    ) {
        let store = &self.server.store;
        let url = listener.as_ref().map(|listener| self.url(listener));
        tasks.spawn(trireme_task::boxed(announce(
            self.server.kv.clone(),
            store.server_id(),
            url,
        )));
        let Some(EtcdListener { listener, insecure }) = listener else {
            return;
        };
        let (callers, readers) = if insecure {
            (EtcdCallers::Anyone, MetricsReaders::Anyone)
        } else {
            (EtcdCallers::Admins, MetricsReaders::Permitted)
        };
        let (services, direct) = trireme_etcd::routes(store.clone());
        let router = etcd_router(services, self.server.readiness(), callers).merge(metrics_router(
            "/metrics",
            self.server.store_metrics(),
            readers,
        ));
        let router = audited(router, self.server.recorder());
        tracing::info!(address = %listener.address(), insecure, "serving etcd's API");
        let listener = listener.following(self.server.authorities.roots().clone());
        tasks.spawn(trireme_task::boxed(async move {
            let tls = (!insecure).then_some(self.tls);
            listener
                .serve_etcd(tls, router, EtcdDirect { direct, callers }, shutdown)
                .await;
            Ok(())
        }));
    }

    fn url(&self, EtcdListener { listener, insecure }: &EtcdListener) -> String {
        let address = listener.address();
        if *insecure {
            return format!("http://{address}");
        }
        let host = self.advertise_host;
        if host.contains(':') {
            format!("https://[{host}]:{}", address.port())
        } else {
            format!("https://{host}:{}", address.port())
        }
    }
}

/// Stores the URL of this server's etcd API, which all servers report to etcd's clients.
async fn announce(kv: Arc<dyn Kv>, server_id: u64, url: Option<String>) -> Result<(), ServerError> {
    while let Err(error) = announce_once(&*kv, server_id, url.as_deref()).await {
        tracing::debug!(%error, "cannot announce the address of etcd's API; retrying");
        tokio::time::sleep(ETCD_ANNOUNCE_RETRY).await;
    }
    std::future::pending().await
}

async fn announce_once(kv: &dyn Kv, server_id: u64, url: Option<&str>) -> Result<(), KvError> {
    let key = [ETCD_CLIENT_URL_PREFIX, server_id.to_string().as_bytes()].concat();
    let range = KeyRange::key(key.clone());
    let told = kv
        .range(RangeRequest::latest(range.clone()), Consistency::Linearizable)
        .await?;
    let told = told.kvs.first().map(|kv| kv.value.clone());
    if told.as_deref() == url.map(str::as_bytes) {
        return Ok(());
    }
    let op = match url {
        Some(url) => Op::put(key, url.to_owned()),
        None => Op::Delete { range, prev_kv: false },
    };
    let txn = Txn {
        success: vec![op],
        ..Txn::default()
    };
    kv.txn(txn, None).await.map(drop)
}

#[cfg(test)]
mod tests {
    use trireme_engine::local::LocalKv;

    use super::*;

    #[tokio::test]
    async fn the_address_is_told_and_taken_back() {
        let kv = LocalKv::new();
        let told = async || {
            let all = RangeRequest::latest(KeyRange::prefix(ETCD_CLIENT_URL_PREFIX));
            let response = kv.range(all, Consistency::Serializable).await.expect("a range");
            (
                response.kvs.iter().map(|kv| kv.value.clone()).collect::<Vec<_>>(),
                response.revision,
            )
        };
        announce_once(&kv, 3, None).await.expect("nothing to do");
        assert_eq!(told().await, (vec![], 1));
        for _ in 0..2 {
            announce_once(&kv, 3, Some("http://a:1")).await.expect("told");
            assert_eq!(told().await, (vec!["http://a:1".into()], 2));
        }
        announce_once(&kv, 3, None).await.expect("taken back");
        assert_eq!(told().await, (vec![], 3));
    }

    #[tokio::test]
    async fn nobody_is_exposed() {
        let listen = |address: &str, insecure| EtcdListen {
            address: address.parse().expect("an address"),
            insecure,
        };
        for address in ["0.0.0.0:0", "[::]:0", "192.0.2.1:0"] {
            let refused = EtcdListen::bind(Some(listen(address, true))).await;
            assert!(matches!(refused, Err(ServerError::EtcdExposed { .. })), "{address}");
        }
        assert!(EtcdListen::bind(Some(listen("127.0.0.1:0", true))).await.is_ok());
        assert!(EtcdListen::bind(None).await.is_ok_and(|listener| listener.is_none()));
    }
}
