//! Seals the keys of service account tokens with the cluster key.

use std::sync::Arc;

use trireme_kv::KvError;

use super::{ClusterKey, Recovery};
use crate::{CertificateAuthority, SealingSecrets};

/// Secrets for the keys of tokens.
pub struct TokenSecrets {
    /// Maintains the cluster's recovery record.
    pub recovery: Arc<Recovery>,
    /// Earlier versions sealed with the key of the authority.
    pub authority: Arc<CertificateAuthority>,
}

#[async_trait::async_trait]
impl SealingSecrets for TokenSecrets {
    fn all(&self) -> Vec<String> {
        let keys = self.recovery.cluster_keys().all();
        let texts = keys.iter().rev().map(ClusterKey::to_text);
        texts.chain([self.authority.key_pem().to_owned()]).collect()
    }

    async fn active(&self) -> Result<String, KvError> {
        Ok(self.recovery.active_cluster_key().await?.to_text())
    }

    fn require_complete(&self) -> Result<(), &'static str> {
        self.recovery.require_key()
    }
}
