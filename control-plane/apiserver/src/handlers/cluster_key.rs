//! Replaces the cluster key and the recovery key.
//!
//! The new cluster key travels only in calls between servers, because the old one opens the store's log. Every server writes it to
//! its disk first. One write of the recovery record then puts it in use. A failure before that write leaves only an unused key.

use futures::future::join_all;
use trireme_base::{
    limits::{CLUSTER_KEY_SEND_TIMEOUT, CLUSTER_KEYS_MAX},
    status::ApiError,
};
use trireme_pki::encryption::{ClusterKey, RecoveryKey};
use trireme_proto::v1::{AddClusterKeyRequest, RotateClusterKeyRequest};
use trireme_store::Member;

use super::keys::KeysService;

impl KeysService {
    /// Puts the new keys in use, unless they are already.
    pub(crate) async fn replace_cluster_key(&self, request: &RotateClusterKeyRequest) -> Result<(), ApiError> {
        let new = request.new_key.parse::<RecoveryKey>();
        let new = new.map_err(|error| ApiError::bad_request(error.to_string()))?;
        if self.recovery.ensure().await? == new.id() {
            return Ok(());
        }
        self.require_all_servers().await?;
        let (members, key) = (self.control.members(), new.cluster_key());
        let sent = join_all(members.iter().map(|member| self.send_cluster_key(member, &key))).await;
        sent.into_iter().collect::<Result<(), _>>()?;
        // A server that is added after this linearizable read gets the key when it joins.
        self.recovery.ensure().await?;
        let has_key = |member: &Member| members.iter().any(|known| known.id == member.id);
        if !self.control.members().iter().all(has_key) {
            let why = "a server has joined meanwhile; run the command again";
            return Err(ApiError::conflict_other(why));
        }
        if !self.recovery.replace(&request.present_key_id, &new).await? {
            let why = "the cluster's keys have changed meanwhile; run the command again";
            return Err(ApiError::conflict_other(why));
        }
        tracing::info!(key = new.id(), "replaced the recovery key and the cluster key");
        Ok(())
    }

    async fn send_cluster_key(&self, member: &Member, key: &ClusterKey) -> Result<(), ApiError> {
        if member.id == self.control.status().id {
            return self.keep_cluster_key(key.clone()).await;
        }
        let mut client = self.peers.keys_client(member)?;
        let sent = client.add_cluster_key(AddClusterKeyRequest { key: key.to_text() });
        let why = match tokio::time::timeout(CLUSTER_KEY_SEND_TIMEOUT, sent).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "it does not answer".to_owned(),
        };
        Err(ApiError::conflict_other(format!(
            "server {} has not stored the new cluster key: {why}; the old keys stay in use, so run the command again",
            member.name
        )))
    }

    /// Writes a key into this server's files.
    pub(crate) async fn keep_cluster_key(&self, key: ClusterKey) -> Result<(), ApiError> {
        // A server that has lost its file must not write an incomplete one.
        self.recovery.ensure().await?;
        let (keys, directory) = (self.recovery.cluster_keys().clone(), self.pki_dir.clone());
        let added = trireme_task::spawn_blocking(move || keys.add(key, &directory)).await;
        let added = added.map_err(|error| ApiError::internal("cannot store the cluster key").context(error))?;
        if !added.map_err(|error| ApiError::internal(format!("cannot store the cluster key: {error}")))? {
            let why = format!("a cluster can have at most {CLUSTER_KEYS_MAX} cluster keys");
            return Err(ApiError::conflict_other(why));
        }
        Ok(())
    }
}
