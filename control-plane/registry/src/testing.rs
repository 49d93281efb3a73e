//! Permits and a lagging replica, for the tests of this crate and of the API server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use tokio::sync::watch;
use trireme_auth::{Peer, Permit};
use trireme_kv::{
    Consistency, Freshness, HashKv, Kv, KvError, Leadership, RangeRequest, RangeResponse, Revision, Txn, TxnResponse,
    WatchBatch, WatchRequest, Watcher,
};
use trireme_pki::Subject;

/// A replica that stays at a revision until a linearizable read brings it up to date. Its watchers stay behind.
pub(crate) struct LaggingKv {
    pub(crate) inner: Arc<dyn Kv>,
    /// 0 for no lag.
    pub(crate) frozen_at: Arc<AtomicI64>,
    /// `None` unless a leader updates the replica.
    pub(crate) contact: watch::Sender<Option<Freshness>>,
}

pub(crate) fn current_since(revision: Revision) -> Freshness {
    Freshness::lasting(Duration::from_hours(1)).after(None, revision)
}

/// Returns a replica that was without contact until the next write.
pub fn returning_replica(inner: Arc<dyn Kv>) -> Arc<dyn Kv> {
    Arc::new(LaggingKv {
        contact: watch::Sender::new(Some(current_since(inner.applied_revision() + 1))),
        frozen_at: Arc::default(),
        inner,
    })
}

/// A watcher that gets no events while its replica lags.
pub struct LaggingWatcher {
    inner: Box<dyn Watcher>,
    frozen_at: Arc<AtomicI64>,
}

#[async_trait::async_trait]
impl Watcher for LaggingWatcher {
    async fn next(&mut self) -> Result<WatchBatch, KvError> {
        let batch = self.inner.next().await?;
        if self.frozen_at.load(Ordering::SeqCst) == 0 {
            return Ok(batch);
        }
        std::future::pending().await
    }
}

#[async_trait::async_trait]
impl Kv for LaggingKv {
    async fn range(&self, mut request: RangeRequest, consistency: Consistency) -> Result<RangeResponse, KvError> {
        let frozen_at = self.frozen_at.load(Ordering::SeqCst);
        if consistency == Consistency::Serializable && request.revision == 0 {
            request.revision = frozen_at;
        }
        let answer = self.inner.range(request, consistency).await?;
        if consistency == Consistency::Linearizable && frozen_at != 0 {
            self.frozen_at.store(answer.revision, Ordering::SeqCst);
        }
        Ok(answer)
    }

    async fn txn(&self, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        self.inner.txn(txn, fence).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watcher>, KvError> {
        Ok(Box::new(LaggingWatcher {
            inner: self.inner.watch(request).await?,
            frozen_at: self.frozen_at.clone(),
        }))
    }

    async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        self.inner.compact(revision).await
    }

    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, KvError> {
        self.inner.hash_kv(revision).await
    }

    fn applied_revision(&self) -> Revision {
        self.inner.applied_revision()
    }

    async fn wait_applied(&self, revision: Revision) -> Result<(), KvError> {
        self.inner.wait_applied(revision).await
    }

    fn contact(&self) -> Option<watch::Receiver<Option<Freshness>>> {
        Some(self.contact.subscribe())
    }
}

/// Returns an unfenced system permit.
pub fn system() -> Permit {
    Permit::system("test", None)
}

/// Returns the permit of the node with this name.
pub fn node_permit(name: &str) -> Permit {
    let peer = Peer::for_tests(Some(Subject::Node(name.to_owned())));
    Permit::node(peer.identity().expect("a node").clone()).expect("a node")
}
