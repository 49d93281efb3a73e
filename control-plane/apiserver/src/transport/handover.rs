//! Hands a connection from the HTTP server to the handler of a request that changes the protocol.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use trireme_auth::PermissionEnd;
use trireme_base::limits::PERMISSION_END_GRACE;

/// Connection after its handover.
pub(super) type Taken = TokioIo<Upgraded>;

/// The listener attaches this to each request of a connection. Clones are of the same connection.
#[derive(Debug, Clone)]
pub(super) struct Handover(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    is_taken: AtomicBool,
    /// The HTTP server does not use the connection any more.
    released: CancellationToken,
    /// The handler does not use it any more.
    ended: CancellationToken,
    shutdown: CancellationToken,
}

impl Handover {
    /// Creates the handover of one connection. `shutdown` ends its session.
    pub(super) fn new(shutdown: CancellationToken) -> Self {
        Self(Arc::new(Shared {
            is_taken: AtomicBool::new(false),
            released: CancellationToken::new(),
            ended: CancellationToken::new(),
            shutdown,
        }))
    }

    /// Serves a session on the connection once the response is sent, in a task of its own, until `end` at the latest.
    pub(super) fn serve<F>(
        &self,
        upgrade: OnUpgrade,
        end: PermissionEnd,
        session: impl FnOnce(Taken) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let shared = self.0.clone();
        shared.is_taken.store(true, Ordering::Release);
        let ended = shared.ended.clone().drop_guard();
        let work = async move {
            let _ended = ended;
            // Without a connection there is no client to tell.
            let Ok(upgraded) = upgrade.await else { return };
            shared.released.cancelled().await;
            let served = async move {
                let mut connection = TokioIo::new(upgraded);
                // The end of the response may not be sent yet.
                if connection.flush().await.is_ok() {
                    session(connection).await;
                }
            };
            let refused = async {
                let error = end.reached().await;
                tokio::time::sleep(PERMISSION_END_GRACE).await;
                error
            };
            tokio::select! {
                error = refused => tracing::info!(%error, "closed connection: the permission has ended"),
                () = served => {}
                () = shared.shutdown.cancelled() => {}
            }
        };
        trireme_task::spawn(work.in_current_span());
    }

    /// Returns true if a handler waits for the connection.
    pub(super) fn is_taken(&self) -> bool {
        self.0.is_taken.load(Ordering::Acquire)
    }

    /// Gives the connection to its handler, and waits until the session has ended.
    pub(super) async fn release(&self) {
        self.0.released.cancel();
        self.0.ended.cancelled().await;
    }
}
