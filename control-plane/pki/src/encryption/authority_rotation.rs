//! State of a replacement of the certificate authority, in the store.
//!
//! It contains both authorities. Their private keys are sealed with the cluster key, so only servers can read them.

use std::sync::Arc;

use prost::Message;
use trireme_base::environment::Environment;
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Kv, KvError, Leadership, Op, RangeRequest, Revision,
    Txn,
};

use super::{ClusterKey, ClusterKeys};
use crate::{CertificateAuthority, Rotation, RotationStep};

/// Key of the record in the store.
pub const AUTHORITY_ROTATION: &str = "/trireme/authority-rotation";

/// The record.
#[derive(Clone, PartialEq, Message)]
struct StoredRotation {
    /// Number of the step.
    #[prost(uint32, tag = "1")]
    step: u32,
    #[prost(message, optional, tag = "2")]
    old: Option<StoredAuthority>,
    #[prost(message, optional, tag = "3")]
    new: Option<StoredAuthority>,
    /// An administrator has allowed that the old authority is dropped.
    #[prost(bool, tag = "4")]
    may_finish: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StoredAuthority {
    #[prost(string, tag = "1")]
    certificate_pem: String,
    /// The private key, PEM, sealed with the cluster key.
    #[prost(bytes = "vec", tag = "2")]
    sealed_key: Vec<u8>,
}

/// A replacement, as the store has it.
#[derive(Debug, Clone)]
pub struct RecordedRotation {
    /// The replacement.
    pub rotation: Rotation,
    /// An administrator has allowed that the old authority is dropped.
    pub may_finish: bool,
    revision: Revision,
}

/// Reads and changes the record.
pub struct AuthorityRotations {
    kv: Arc<dyn Kv>,
    cluster_keys: ClusterKeys,
    environment: Environment,
}

impl AuthorityRotations {
    /// Uses the record in `kv`.
    #[must_use]
    pub fn new(kv: Arc<dyn Kv>, cluster_keys: ClusterKeys, environment: Environment) -> Self {
        Self {
            kv,
            cluster_keys,
            environment,
        }
    }

    /// Returns the replacement that is under way.
    ///
    /// # Errors
    /// Those of the store, and [`KvError::Encryption`] for a damaged record.
    pub async fn read(&self, consistency: Consistency) -> Result<Option<RecordedRotation>, KvError> {
        let request = RangeRequest::latest(KeyRange::key(AUTHORITY_ROTATION));
        let response = self.kv.range(request, consistency).await?;
        let Some(kv) = response.kvs.into_iter().next() else {
            return Ok(None);
        };
        let damaged = || KvError::Encryption("the replacement of the certificate authority is damaged".to_owned());
        let stored = StoredRotation::decode(kv.value).map_err(|_| damaged())?;
        let open = |authority: &Option<StoredAuthority>| {
            let StoredAuthority {
                certificate_pem,
                sealed_key,
            } = authority.as_ref()?;
            let key = self.cluster_keys.open(AUTHORITY_ROTATION, sealed_key)?;
            let key = String::from_utf8(key).ok()?;
            CertificateAuthority::from_pem(certificate_pem, &key).ok().map(Arc::new)
        };
        let rotation = Rotation {
            step: RotationStep::of_number(stored.step).ok_or_else(damaged)?,
            old: open(&stored.old).ok_or_else(damaged)?,
            new: open(&stored.new).ok_or_else(damaged)?,
        };
        Ok(Some(RecordedRotation {
            rotation,
            may_finish: stored.may_finish,
            revision: kv.mod_revision,
        }))
    }

    /// Begins a replacement. Returns false if another one was begun in the meantime; `present` is the one to overwrite.
    pub async fn begin(
        &self,
        old: Arc<CertificateAuthority>,
        new: Arc<CertificateAuthority>,
        present: Option<&RecordedRotation>,
    ) -> Result<bool, KvError> {
        let rotation = Rotation {
            step: RotationStep::Trust,
            old,
            new,
        };
        let revision = present.map_or(0, |present| present.revision);
        self.replace(revision, Some((&rotation, false)), None).await
    }

    /// Allows that the old authority is dropped. Returns false if the record was changed in the meantime.
    pub async fn allow_finish(&self, present: &RecordedRotation) -> Result<bool, KvError> {
        self.replace(present.revision, Some((&present.rotation, true)), None)
            .await
    }

    /// Begins the next step. Does nothing if the record was changed in the meantime.
    pub async fn advance(
        &self,
        present: &RecordedRotation,
        step: RotationStep,
        leadership: Leadership,
    ) -> Result<(), KvError> {
        let rotation = Rotation {
            step,
            ..present.rotation.clone()
        };
        let next = Some((&rotation, present.may_finish));
        self.replace(present.revision, next, Some(leadership)).await.map(drop)
    }

    /// Removes the record. Does nothing if it was changed in the meantime.
    pub async fn end(&self, present: &RecordedRotation, leadership: Leadership) -> Result<(), KvError> {
        self.replace(present.revision, None, Some(leadership)).await.map(drop)
    }

    /// Writes the record if it is still that of `revision`.
    async fn replace(
        &self,
        revision: Revision,
        next: Option<(&Rotation, bool)>,
        fence: Option<Leadership>,
    ) -> Result<bool, KvError> {
        let unchanged = Compare {
            range: KeyRange::key(AUTHORITY_ROTATION),
            result: CompareResult::Equal,
            target: CompareTarget::ModRevision(revision),
        };
        let change = match next {
            Some((rotation, may_finish)) => {
                let cluster_key = self.cluster_keys.active(&*self.kv).await?;
                let stored = StoredRotation {
                    step: rotation.step.number(),
                    old: Some(self.sealed(&rotation.old, &cluster_key)),
                    new: Some(self.sealed(&rotation.new, &cluster_key)),
                    may_finish,
                };
                Op::put(AUTHORITY_ROTATION, stored.encode_to_vec())
            }
            None => Op::Delete {
                range: KeyRange::key(AUTHORITY_ROTATION),
                prev_kv: false,
            },
        };
        let txn = Txn {
            compares: vec![unchanged],
            success: vec![change],
            failure: Vec::new(),
        };
        Ok(self.kv.txn(txn, fence).await?.succeeded)
    }

    fn sealed(&self, authority: &CertificateAuthority, cluster_key: &ClusterKey) -> StoredAuthority {
        let key = authority.key_pem().as_bytes();
        StoredAuthority {
            certificate_pem: authority.certificate_pem().to_owned(),
            sealed_key: cluster_key.seal(AUTHORITY_ROTATION, key, self.environment.bytes()),
        }
    }
}

impl std::fmt::Debug for AuthorityRotations {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("AuthorityRotations")
    }
}

#[cfg(test)]
mod tests {
    use trireme_base::environment::testing::manual;
    use trireme_engine::local::LocalKv;

    use super::*;
    use crate::encryption::testing::cluster_keys;

    #[tokio::test]
    async fn the_record_is_changed_step_by_step_and_hides_the_keys() {
        let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
        let create = |name: &str| Arc::new(CertificateAuthority::create(name, environment.timestamp()).expect("CA"));
        let (old, new) = (create("a"), create("b"));
        let rotations = AuthorityRotations::new(store.clone(), cluster_keys(), environment.clone());
        let read = async || rotations.read(Consistency::Linearizable).await.expect("read");
        assert!(read().await.is_none());
        assert!(rotations.begin(old.clone(), new.clone(), None).await.expect("begun"));
        let again = rotations.begin(old.clone(), create("c"), None).await;
        assert!(!again.expect("asked"), "only one is under way");

        let first = read().await.expect("there");
        assert_eq!(first.rotation.step, RotationStep::Trust);
        assert_eq!(first.rotation.new.key_pem(), new.key_pem());
        let leadership = store.leadership();
        rotations
            .advance(&first, RotationStep::Issue, leadership)
            .await
            .expect("advanced");
        assert!(!rotations.allow_finish(&first).await.expect("asked"), "it has changed");
        let second = read().await.expect("there");
        assert!(rotations.allow_finish(&second).await.expect("allowed"));
        let third = read().await.expect("there");
        assert_eq!((third.rotation.step, third.may_finish), (RotationStep::Issue, true));

        let request = RangeRequest::latest(KeyRange::key(AUTHORITY_ROTATION));
        let stored = store.range(request, Consistency::Serializable).await.expect("read");
        let text = String::from_utf8_lossy(&stored.kvs[0].value).into_owned();
        assert!(text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY"));
        rotations.end(&third, leadership).await.expect("ended");
        assert!(read().await.is_none());
    }
}
