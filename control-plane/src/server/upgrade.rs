//! Starts this server's part in upgrades.

use std::sync::Arc;

use tokio::task::JoinSet;
use trireme_client::Switcher;
use trireme_cluster::upgrade::Upgrader;
use trireme_kv::metrics::Page;
use trireme_proto::release;
use trireme_store::Store;

use super::{Server, ServerError, directory::ServerDirectory};

/// Starts the task. Returns its state, which also serves the calls about upgrades.
pub(super) fn spawn(
    tasks: &mut JoinSet<Result<(), ServerError>>,
    server_dir: &ServerDirectory,
    server: &Server,
    switcher: Arc<Switcher>,
) -> Arc<Upgrader> {
    let upgrader = Arc::new(Upgrader {
        cluster_id: server_dir.identity.cluster_id.clone(),
        store: server.store.clone(),
        peers: server.peers.clone(),
        sessions: server.sessions.clone(),
        world: server.world.clone(),
        switcher,
        readiness: server.readiness(),
        environment: server.registry.environment().clone(),
        fetching: tokio::sync::Mutex::default(),
    });
    let task = upgrader.clone().run();
    tasks.spawn(trireme_task::boxed(async move { match task.await {} }));
    upgrader
}

/// Adds the cluster version to the metrics.
pub(super) fn collect(store: &Store, page: &mut Page) {
    page.gauge(
        "trireme_cluster_version",
        "Cluster version, which selects formats and behaviour.",
        f64::from(store.cluster_version()),
    );
    page.gauge(
        "trireme_server_max_version",
        "Newest cluster version that this server supports.",
        f64::from(release::own().newest_cluster_version),
    );
}
