//! Three in-process stores with etcd's API, tested by the clients and checks of the linearizability test.

use std::sync::Arc;

use anyhow::Result;
use tokio::{net::TcpListener, task::AbortHandle};
use tokio_stream::wrappers::TcpListenerStream;
use trireme_engine::faults::Planted;
use trireme_proto::etcd::server::{CompactionRequest, kv_client::KvClient};
use trireme_tests::{
    harness::wait_until,
    linear::{
        driver::{Shared, Target},
        work::Work,
    },
};

use crate::planted::{
    Findings,
    cuts::Cuts,
    support::{Cluster, PATIENCE, Setup},
};

const CLIENTS: usize = 12;
/// Minimum number of responses in a run.
const ANSWERS: u64 = 600;
/// Number of compactions under load.
const COMPACTIONS: usize = 20;
const ANSWERS_BETWEEN_COMPACTIONS: u64 = 60;

/// Stores with etcd's API.
pub(crate) struct Stage {
    cluster: Cluster,
    cuts: Cuts,
    listeners: Vec<AbortHandle>,
    targets: Vec<Target>,
}

impl Stage {
    async fn start(planted: Option<Planted>) -> Result<Self> {
        let cuts = Cuts::default();
        let network = cuts.clone();
        let setup = Setup {
            configure: Arc::new(move |config| config.planted = planted),
            network: Some(Arc::new(move |own| network.connector(own))),
            ..Setup::default()
        };
        let mut stage = Self {
            cluster: Cluster::start_as(3, setup).await,
            cuts,
            listeners: Vec::new(),
            targets: Vec::new(),
        };
        for server in stage.cluster.servers.values() {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            stage.targets.push(Target {
                url: format!("http://{}", listener.local_addr()?),
                namespace: None,
            });
            let router = tonic::transport::Server::builder().add_routes(trireme_etcd::routes(server.store.clone()).0);
            let serving = trireme_task::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
            stage.listeners.push(serving.abort_handle());
        }
        Ok(stage)
    }

    /// Runs clients and watchers during an action, and checks their history.
    async fn observe(&self, seed: u64, done: impl AsyncFnOnce(&Self, &Shared) -> Result<()>) -> Result<Findings> {
        let work = Work::begin(self.targets.clone(), seed, 0..CLIENTS).await?;
        let shared = work.shared().clone();
        done(self, &shared).await?;
        let record = work.finish(Vec::new()).await?;
        Ok(record.judge().findings)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.listeners.iter().for_each(AbortHandle::abort);
    }
}

/// Runs only load.
pub(crate) async fn loaded(planted: Option<Planted>, seed: u64) -> Result<Findings> {
    let stage = Stage::start(planted).await?;
    stage
        .observe(seed, async |_, shared| answers(shared, ANSWERS).await)
        .await
}

/// Cuts the leader off, waits until the others continue without it, and reconnects it.
pub(crate) async fn leader_cut_off(planted: Option<Planted>, seed: u64) -> Result<Findings> {
    let stage = Stage::start(planted).await?;
    let cut_off = async |stage: &Stage, shared: &Shared| {
        answers(shared, ANSWERS).await?;
        let leader = stage.cluster.wait_for_leader().await;
        stage.cuts.cut_off(leader);
        stage
            .cluster
            .wait("another leader", |cluster| {
                let mut others = cluster.servers.iter().filter(|(id, _)| **id != leader);
                others.any(|(_, server)| server.store.leadership().borrow().is_some())
            })
            .await;
        answers(shared, ANSWERS).await?;
        stage.cuts.heal();
        answers(shared, ANSWERS).await
    };
    stage.observe(seed, cut_off).await
}

/// Compacts up to the latest revision repeatedly.
pub(crate) async fn compacted(planted: Option<Planted>, seed: u64) -> Result<Findings> {
    let stage = Stage::start(planted).await?;
    let compact = async |_: &Stage, shared: &Shared| {
        for _ in 0..COMPACTIONS {
            answers(shared, ANSWERS_BETWEEN_COMPACTIONS).await?;
            let revision = shared.newest();
            shared.compacted_at(revision);
            let request = CompactionRequest {
                revision,
                physical: false,
            };
            KvClient::new(shared.connect(0).await?).compact(request).await?;
        }
        Ok(())
    };
    stage.observe(seed, compact).await
}

/// Waits for the given number of further responses.
async fn answers(shared: &Shared, more: u64) -> Result<()> {
    let target = shared.answered() + more;
    wait_until("responses to requests", PATIENCE, || async {
        Ok(shared.answered() >= target)
    })
    .await
}
