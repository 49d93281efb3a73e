//! Calls about the keys that protect stored data, and about certificates.

use std::{path::PathBuf, sync::Arc};

use trireme_proto::v1::{EncryptionKey, ListEncryptionKeysResponse};

use super::{certificates::HeldCertificates, cluster::ClusterControl};
use crate::{
    encryption::{AuthorityRotations, DataKeys, KeyUse, Recovery},
    environment::Environment,
    peers::ServerPeers,
    pki::{Authorities, IssuedCertificates},
    registry::world_cache::WorldCache,
    status::ApiError,
};

/// State that these calls need.
pub(crate) struct KeysService {
    /// Directory with this server's keys.
    pub(crate) pki_dir: PathBuf,
    /// Keys that encrypt Secrets.
    pub(crate) data_keys: Arc<DataKeys>,
    /// Recovery key.
    pub(crate) recovery: Arc<Recovery>,
    /// Certificate authority, and a second one while it is replaced.
    pub(crate) authorities: Arc<Authorities>,
    /// The replacement of the authority.
    pub(crate) rotations: Arc<AuthorityRotations>,
    /// Certificates of this server and its nodes.
    pub(crate) held: Arc<HeldCertificates>,
    /// Certificates of people.
    pub(crate) issued: Arc<IssuedCertificates>,
    /// Members of the cluster.
    pub(crate) control: Arc<dyn ClusterControl>,
    /// The other servers.
    pub(crate) peers: Arc<ServerPeers>,
    /// This server's view of the cluster.
    pub(crate) world: Arc<WorldCache>,
    /// Id of the cluster.
    pub(crate) cluster_id: String,
    /// Clock and random source.
    pub(crate) environment: Environment,
}

impl KeysService {
    /// Returns the encryption keys with their use.
    pub(crate) async fn encryption_keys(&self) -> Result<ListEncryptionKeysResponse, ApiError> {
        let uses = self.data_keys.uses().await?;
        let keys = uses.keys.into_iter().map(|key| {
            let KeyUse {
                id,
                created_at_seconds,
                secrets,
                is_usable,
            } = key;
            EncryptionKey {
                id,
                created_at_seconds,
                secrets,
                usable: is_usable,
            }
        });
        Ok(ListEncryptionKeysResponse {
            keys: keys.collect(),
            unencrypted_secrets: uses.unencrypted,
        })
    }
}
