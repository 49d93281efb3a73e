//! etcd's API, version 3, over this server's replica.
//!
//! It serves the same keys and revisions as the API server. `convert` validates and converts the requests; the store
//! does the rest. The host must admit only administrators, because etcd's users and roles are not supported.

mod auth;
mod cluster;
mod convert;
mod election;
mod encoded_response;
mod errors;
mod fast_path;
pub mod fuzz;
mod kv;
mod lease;
mod limits;
mod lock;
mod maintenance;
mod priority;
mod session;
mod watch;
mod watch_wire;

use std::sync::Arc;

pub use cluster::ETCD_CLIENT_URL_PREFIX;
pub use fast_path::{FastPath, FastPathBody, FastPathKv, ReplayedBody};
use futures::future::BoxFuture;
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, Routes};
use trireme_engine::watch::Hub;
use trireme_kv::flow_control::FlowControl;
use trireme_kv::{Kv, Revision};
use trireme_proto::etcd::election::election_server::ElectionServer;
use trireme_proto::etcd::lock::lock_server::LockServer;
use trireme_proto::etcd::server as pb;
use trireme_proto::etcd::server::cluster_server::ClusterServer;
use trireme_proto::etcd::server::kv_server::KvServer;
use trireme_proto::etcd::server::lease_server::LeaseServer;
use trireme_proto::etcd::server::maintenance_server::MaintenanceServer;
use trireme_store::Store;

/// Version of etcd whose API is served. Some clients choose features by it.
pub const ETCD_VERSION: &str = "3.6.5";

/// Metadata of clients that want to be served only while there is a leader.
const NEEDS_LEADER: (&str, &str) = ("hasleader", "true");

/// State shared by the services.
pub(crate) struct Etcd {
    store: Arc<Store>,
    cluster_id: u64,
}

/// Creates the services. Must be called within the tokio runtime that hosts them.
pub fn routes(store: Arc<Store>) -> (Routes, FastPathKv) {
    let etcd = Arc::new(Etcd {
        cluster_id: cluster_number(&store.node().config.cluster_id),
        store,
    });
    let guard = LeaderGuard(etcd.clone());
    let kv = KvServer::new(kv::KvService(etcd.clone())).max_decoding_message_size(limits::MESSAGE_BYTES);
    let kv = encoded_response::EncodedResponses(kv);
    let watch = watch_wire::WatchServer(etcd.clone());
    let lease = LeaseServer::new(lease::LeaseService(etcd.clone()));
    let cluster = ClusterServer::new(cluster::ClusterService(etcd.clone()));
    let maintenance = MaintenanceServer::new(maintenance::MaintenanceService(etcd.clone()));
    let lock = LockServer::new(lock::LockService(etcd.clone()));
    let election = ElectionServer::new(election::ElectionService(etcd.clone()));
    let routes = Routes::new(InterceptedService::new(kv, guard.clone()))
        .add_service(InterceptedService::new(watch, guard.clone()))
        .add_service(InterceptedService::new(lease, guard.clone()))
        .add_service(InterceptedService::new(cluster, guard.clone()))
        .add_service(InterceptedService::new(maintenance, guard.clone()))
        .add_service(InterceptedService::new(lock, guard.clone()))
        .add_service(InterceptedService::new(election, guard))
        .add_service(auth::AuthServer);
    (routes, FastPathKv::new(etcd))
}

impl Etcd {
    /// Creates a response header with a revision.
    fn header(&self, revision: Revision) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.store.server_id(),
            revision,
            raft_term: self.store.node().views.cluster.borrow().term,
        }
    }

    /// Creates a response header with the current revision.
    fn header_now(&self) -> pb::ResponseHeader {
        self.header(self.revision())
    }

    /// Revision that this server's watchers have reached or will reach at once.
    fn revision(&self) -> Revision {
        self.hub().applied_revision().max(self.store.applied_revision())
    }

    fn hub(&self) -> &Arc<Hub> {
        &self.store.node().hub
    }

    fn flow_control(&self) -> &Arc<FlowControl> {
        self.store.node().engine.flow_control()
    }

    fn has_leader(&self) -> bool {
        self.store.is_current() && self.store.node().leader().is_some()
    }

    /// Completes once there has been no leader for too long.
    fn leader_lost(&self) -> BoxFuture<'static, ()> {
        let mut contact = self.store.node().contact.subscribe();
        Box::pin(async move {
            // An error means that the store has stopped.
            let _ = contact.wait_for(Option::is_none).await;
        })
    }

    /// Returns true if a client wants to be served only while there is a leader.
    fn needs_leader(&self, metadata: &MetadataMap) -> bool {
        let (name, wanted) = NEEDS_LEADER;
        metadata.get(name).is_some_and(|value| value == wanted)
    }
}

/// Derives a stable, non-zero number from the cluster id.
fn cluster_number(cluster_id: &str) -> u64 {
    // FNV-1a is sufficient to distinguish clusters.
    let hash = cluster_id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    hash.max(1)
}

/// Rejects requests that need a leader while there is none.
#[derive(Clone)]
struct LeaderGuard(Arc<Etcd>);

impl Interceptor for LeaderGuard {
    fn call(&mut self, request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        if self.0.needs_leader(request.metadata()) && !self.0.has_leader() {
            return Err(errors::NO_LEADER.into());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_have_different_numbers() {
        assert_ne!(cluster_number("blue"), cluster_number("red"));
        assert_eq!(cluster_number("blue"), cluster_number("blue"));
        assert_ne!(cluster_number(""), 0);
    }
}
