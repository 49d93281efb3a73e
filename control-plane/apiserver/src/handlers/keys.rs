//! Calls about the keys that protect stored data, and about certificates.

use std::{path::PathBuf, sync::Arc};

use trireme_base::{environment::Environment, status::ApiError};
use trireme_cluster::peers::ServerPeers;
use trireme_pki::{
    Authorities, IssuedCertificates,
    encryption::{AuthorityRotations, DataKeys, KeyUse, Recovery},
};
use trireme_proto::v1::{EncryptionKey, ListEncryptionKeysResponse};
use trireme_registry::world_cache::WorldCache;

use super::{certificates::HeldCertificates, cluster::ClusterControl};

/// State that these calls need.
pub struct KeysService {
    /// Directory with this server's keys.
    pub pki_dir: PathBuf,
    /// Keys that encrypt Secrets.
    pub data_keys: Arc<DataKeys>,
    /// Recovery key.
    pub recovery: Arc<Recovery>,
    /// Certificate authority, and a second one while it is replaced.
    pub authorities: Arc<Authorities>,
    /// The replacement of the authority.
    pub rotations: Arc<AuthorityRotations>,
    /// Certificates of this server and its nodes.
    pub held: Arc<HeldCertificates>,
    /// Certificates of people.
    pub issued: Arc<IssuedCertificates>,
    /// Members of the cluster.
    pub control: Arc<dyn ClusterControl>,
    /// The other servers.
    pub peers: Arc<ServerPeers>,
    /// This server's view of the cluster.
    pub world: Arc<WorldCache>,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Clock and random source.
    pub environment: Environment,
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
