//! Computes the views of the web page from this server's world. `page/src/api/protocol.ts` defines their JSON.
//!
//! A view holds the world only to copy references to the objects that its viewer may list (`snapshot`). All other work happens
//! on a blocking thread, so the scheduler does not wait for it. Nothing runs while no page is open.

mod frames;
mod map;
mod nodes;
mod overview;
mod servers;
mod snapshot;
mod stream;
mod summary;
#[cfg(test)]
mod tests;
mod turns;
mod why;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use trireme_auth::{Viewer, tenant_of};
use trireme_base::status::ApiError;
use trireme_cluster::nodes::ResourceMetrics;
use trireme_registry::{RecentChanges, Registry, world_cache::WorldCache};

use self::turns::FairQueue;
pub use self::why::{ConnectionExplainer, ConnectionOutcome, ConnectionPath, MayList, PathEndpoint};
pub(crate) use self::{frames::StreamQuery, why::ConnectionQuery};
use crate::handlers::cluster::ClusterService;

/// Returns true if this server has the cluster's present state.
pub type IsCurrent = Box<dyn Fn() -> bool + Send + Sync>;

/// State of the web page's views.
pub struct PageService {
    registry: Arc<Registry>,
    world: Arc<WorldCache>,
    recent: Arc<RecentChanges>,
    cluster: Arc<ClusterService>,
    metrics: Arc<dyn ResourceMetrics>,
    is_current: IsCurrent,
    explain_connection: Option<ConnectionExplainer>,
    /// Lets one frame be computed at a time.
    frame_turn: FairQueue,
    /// Lets one explanation be computed at a time. It can take as long as a pass of the scheduler.
    explanation_turn: FairQueue,
    /// Number of open streams of each tenant.
    streams: Mutex<BTreeMap<String, usize>>,
    /// The last status of the servers, and its time. All streams share it.
    status: tokio::sync::Mutex<Option<(Instant, serde_json::Value)>>,
    /// The last use of the nodes. All streams share it.
    usage: watch::Sender<Arc<nodes::Usage>>,
    usage_read_at: Mutex<Option<Instant>>,
}

impl PageService {
    /// Creates the service. The world records recent changes from now on.
    pub fn new(
        cluster: Arc<ClusterService>,
        metrics: Arc<dyn ResourceMetrics>,
        is_current: IsCurrent,
        explain_connection: Option<ConnectionExplainer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            registry: cluster.registry.clone(),
            world: cluster.world.clone(),
            recent: cluster.world.recent_changes(&cluster.environment),
            cluster,
            metrics,
            is_current,
            explain_connection,
            frame_turn: FairQueue::new(),
            explanation_turn: FairQueue::new(),
            streams: Mutex::default(),
            status: tokio::sync::Mutex::default(),
            usage: watch::Sender::default(),
            usage_read_at: Mutex::default(),
        })
    }

    /// Returns this server's registry.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Runs `work` on a blocking thread, in its turn and with a seat of the bulk level. Returns the time that it took, too.
    async fn compute<T: Send + 'static>(
        &self,
        queue: &FairQueue,
        viewer: &Viewer,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, Duration), ApiError> {
        let tenant = tenant_of(viewer.identity().user(), viewer.sees_servers());
        let own = queue.pass_own(&tenant).await?;
        // A tenant whose own lists delay its seat must not hold the shared turn meanwhile.
        let seat = self.registry.acquire_bulk_seat(viewer.flow()).await?;
        let shared = queue.pass_shared().await?;
        let done = trireme_task::spawn_blocking(move || {
            // The work goes on if the client leaves.
            let _held = (shared, seat, own);
            let began = Instant::now();
            (work(), began.elapsed())
        });
        done.await
            .map_err(|error| ApiError::internal("a view cannot be computed").context(error))
    }
}
