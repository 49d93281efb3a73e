//! Calls about the cluster itself: joining, certificates, members and alarms.
//!
//! Any server handles them. [`ClusterControl`] forwards changes that only the leader can make.

pub(crate) mod alarms;
pub(crate) mod audit;
mod control;
mod health;
mod join;
mod members;

use std::sync::Arc;

pub(crate) use control::ClusterControl;
pub(crate) use members::local_status;

use crate::{
    audit::AuditLog,
    backups::BackupRecords,
    encryption::Recovery,
    environment::Environment,
    peers::StatusSource,
    pki::{Authorities, IssuedCertificates, TokenError, TokenKeys, TokenStore},
    registry::{Registry, world_cache::WorldCache},
    status::ApiError,
};

/// State that the cluster calls need.
pub(crate) struct ClusterService {
    /// Id of the cluster.
    pub(crate) cluster_id: String,
    /// Members, alarms and backups.
    pub(crate) control: Arc<dyn ClusterControl>,
    /// Status of the other servers.
    pub(crate) peers: Arc<dyn StatusSource>,
    /// Sign certificates.
    pub(crate) authorities: Arc<Authorities>,
    /// Join tokens.
    pub(crate) tokens: TokenStore,
    /// Keys of service account tokens.
    pub(crate) token_keys: Arc<TokenKeys>,
    /// Recovery key of backups.
    pub(crate) recovery: Arc<Recovery>,
    /// Schedule of backups, and the servers' reports about them.
    pub(crate) backups: Arc<BackupRecords>,
    /// Record of people's certificates.
    pub(crate) issued: Arc<IssuedCertificates>,
    /// Stored nodes.
    pub(crate) registry: Arc<Registry>,
    /// This server's view of the cluster.
    pub(crate) world: Arc<WorldCache>,
    /// Audit records of this server.
    pub(crate) audit: Arc<AuditLog>,
    /// Clock and random source.
    pub(crate) environment: Environment,
}

impl From<TokenError> for ApiError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Store(error) => error.into(),
            TokenError::Wish(why) => Self::bad_request(why),
            TokenError::NoSuchId(_) => Self::not_found_other(error.to_string()),
            TokenError::WrongRole { .. } => Self::forbidden(error.to_string()),
            TokenError::WrongCluster { .. }
            | TokenError::Unknown { .. }
            | TokenError::Expired { .. }
            | TokenError::Revoked { .. } => Self::unauthorized(error.to_string()),
        }
    }
}
