//! Calls about the cluster itself: joining, certificates, members and alarms.
//!
//! Any server handles them. `ClusterControl` forwards changes that only the leader can make.

pub(crate) mod alarms;
pub(crate) mod audit;
mod control;
mod health;
mod join;
mod members;

use std::sync::Arc;

pub(crate) use control::ClusterControl;
pub(crate) use members::local_status;
use trireme_auth::audit::AuditLog;
use trireme_base::environment::Environment;
use trireme_cluster::{backups::BackupRecords, peers::StatusSource};
use trireme_pki::{Authorities, IssuedCertificates, TokenKeys, TokenStore, encryption::Recovery};
use trireme_registry::{Registry, world_cache::WorldCache};

/// State that the cluster calls need.
pub struct ClusterService {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Members, alarms and backups.
    pub control: Arc<dyn ClusterControl>,
    /// Status of the other servers.
    pub peers: Arc<dyn StatusSource>,
    /// Sign certificates.
    pub authorities: Arc<Authorities>,
    /// Join tokens.
    pub tokens: TokenStore,
    /// Keys of service account tokens.
    pub token_keys: Arc<TokenKeys>,
    /// Recovery key of backups.
    pub recovery: Arc<Recovery>,
    /// Schedule of backups, and the servers' reports about them.
    pub backups: Arc<BackupRecords>,
    /// Record of people's certificates.
    pub issued: Arc<IssuedCertificates>,
    /// Stored nodes.
    pub registry: Arc<Registry>,
    /// This server's view of the cluster.
    pub world: Arc<WorldCache>,
    /// Audit records of this server.
    pub audit: Arc<AuditLog>,
    /// Clock and random source.
    pub environment: Environment,
}
