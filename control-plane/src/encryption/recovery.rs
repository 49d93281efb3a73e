//! Recovery key: opens the certificate authority and the cluster key in a backup.
//!
//! The store contains both, sealed with the recovery key, and so does every backup. Administrators fetch the recovery key and
//! keep it apart from the backups.

use std::{fmt, str::FromStr, sync::Arc};

use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};
use trireme_store::kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Kv, KvError, Op, RangeRequest, Revision, Txn,
};

use super::{
    ClusterKey,
    sealing::{self, KEY_BYTES},
};
use crate::{
    environment::Environment,
    limits::RECOVERY_RECORD_ATTEMPTS_MAX,
    pki::{Authorities, CertificateAuthority, PkiError},
};

/// Key of the record in the store.
pub const RECOVERY_RECORD: &str = "/trireme/recovery";

/// Beginning of a recovery key's text.
const TEXT_PREFIX: &str = "trireme-recovery-";
/// Size of a recovery key's id in bytes.
const ID_BYTES: usize = 4;

/// Key that opens backups.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey([u8; KEY_BYTES]);

/// Error about a recovery key.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The text is not a complete recovery key.
    #[error("this is not a recovery key; it begins with {TEXT_PREFIX} and has {} characters", TEXT_PREFIX.len() + 2 * (ID_BYTES + KEY_BYTES) + 1)]
    Malformed,
    /// The backup needs another key.
    #[error("the backup needs the recovery key {needed}, and this is {given}")]
    OtherKey {
        /// Id of the needed key.
        needed: String,
        /// Id of the given key.
        given: String,
    },
    /// The record is damaged.
    #[error("the certificate authority in the backup is damaged")]
    Damaged,
    /// The certificate authority in the record is invalid.
    #[error(transparent)]
    Authority(#[from] PkiError),
}

/// The record: the cluster's secrets, sealed with the recovery key, and this key, sealed with the cluster key.
#[derive(Clone, PartialEq, Message)]
pub struct RecoveryRecord {
    /// Id of the recovery key.
    #[prost(string, tag = "1")]
    pub key_id: String,
    #[prost(bytes = "vec", tag = "2")]
    sealed_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    sealed_secrets: Vec<u8>,
    /// Digest of the certificate authority in the record.
    #[prost(string, tag = "4")]
    authority: String,
    /// Time at which an administrator first fetched the key, in seconds since 1970; 0 if none has.
    #[prost(int64, tag = "5")]
    fetched_at_seconds: i64,
}

/// Secrets that a backup needs beside the store's state.
#[derive(Clone, PartialEq, Message)]
struct ClusterSecrets {
    #[prost(string, tag = "1")]
    ca_certificate_pem: String,
    #[prost(string, tag = "2")]
    ca_key_pem: String,
    #[prost(string, tag = "3")]
    cluster_key: String,
}

/// Maintains the record of a cluster.
pub struct Recovery {
    kv: Arc<dyn Kv>,
    authorities: Arc<Authorities>,
    cluster_key: ClusterKey,
    environment: Environment,
}

impl RecoveryKey {
    /// Returns the id, by which backups name the key.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(&Sha256::digest(self.0)[..ID_BYTES])
    }
}

impl fmt::Display for RecoveryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{TEXT_PREFIX}{}-{}", self.id(), hex::encode(self.0))
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RecoveryKey({})", self.id())
    }
}

impl FromStr for RecoveryKey {
    type Err = RecoveryError;

    fn from_str(text: &str) -> Result<Self, RecoveryError> {
        let parts = text
            .trim()
            .strip_prefix(TEXT_PREFIX)
            .and_then(|rest| rest.split_once('-'));
        let (id, digits) = parts.ok_or(RecoveryError::Malformed)?;
        let mut key = [0; KEY_BYTES];
        hex::decode_to_slice(digits, &mut key).map_err(|_| RecoveryError::Malformed)?;
        // The id is a checksum, too.
        Some(Self(key))
            .filter(|key| key.id() == id)
            .ok_or(RecoveryError::Malformed)
    }
}

impl RecoveryRecord {
    /// Decodes the record of a backup. A damaged one cannot be opened.
    #[must_use]
    pub fn read(value: Bytes) -> Self {
        Self::decode(value).unwrap_or_default()
    }

    /// Returns true if the record was made with this cluster key.
    #[must_use]
    pub fn is_of(&self, cluster_key: &ClusterKey) -> bool {
        cluster_key.open(RECOVERY_RECORD, &self.sealed_key).is_some()
    }

    /// Opens the certificate authority and the cluster key.
    ///
    /// # Errors
    /// [`RecoveryError`] if the key is not the right one, or if the record is damaged.
    pub fn open(&self, key: &RecoveryKey) -> Result<(CertificateAuthority, ClusterKey), RecoveryError> {
        if self.key_id != key.id() {
            return Err(RecoveryError::OtherKey {
                needed: self.key_id.clone(),
                given: key.id(),
            });
        }
        let sealed = sealing::open(
            &sealing::cipher(&key.0),
            RECOVERY_RECORD.as_bytes(),
            &self.sealed_secrets,
        );
        let secrets = sealed.and_then(|secrets| ClusterSecrets::decode(&secrets[..]).ok());
        let secrets = secrets.ok_or(RecoveryError::Damaged)?;
        let authority = CertificateAuthority::from_pem(&secrets.ca_certificate_pem, &secrets.ca_key_pem)?;
        let cluster_key = ClusterKey::parse(&secrets.cluster_key).ok_or(RecoveryError::Damaged)?;
        Ok((authority, cluster_key))
    }
}

impl Recovery {
    /// Creates the maintainer for a cluster with these authorities and this key.
    #[must_use]
    pub fn new(
        kv: Arc<dyn Kv>,
        authorities: Arc<Authorities>,
        cluster_key: ClusterKey,
        environment: Environment,
    ) -> Self {
        Self {
            kv,
            authorities,
            cluster_key,
            environment,
        }
    }

    /// Returns the key that seals keys in the store. Joining servers receive it.
    #[must_use]
    pub fn cluster_key(&self) -> &ClusterKey {
        &self.cluster_key
    }

    /// Returns the id of the recovery key. Creates the record if there is none, or if the authority was replaced.
    pub async fn ensure(&self) -> Result<String, KvError> {
        Ok(self.present(false).await?.id())
    }

    /// Returns the complete record and the key that opens it. The key does not count as fetched.
    pub(crate) async fn record_and_key(&self) -> Result<(RecoveryRecord, RecoveryKey), KvError> {
        let key = self.present(false).await?;
        let (record, _) = self.read(Consistency::Linearizable).await?;
        Ok((record.unwrap_or_default(), key))
    }

    /// Returns the recovery key for an administrator, who then has fetched it.
    pub async fn fetch(&self) -> Result<RecoveryKey, KvError> {
        self.present(true).await
    }

    /// Returns the id of the recovery key if no administrator has fetched it yet.
    pub async fn unfetched(&self) -> Result<Option<String>, KvError> {
        let (record, _) = self.read(Consistency::Serializable).await?;
        let unfetched = record.filter(|record| record.fetched_at_seconds == 0);
        Ok(unfetched.map(|record| record.key_id))
    }

    /// Returns the recovery key, after its record is complete.
    async fn present(&self, is_fetched: bool) -> Result<RecoveryKey, KvError> {
        let authority = self.authorities.issuer();
        for _ in 0..RECOVERY_RECORD_ATTEMPTS_MAX {
            let (stored, revision) = self.read(Consistency::Linearizable).await?;
            let known = stored.as_ref().and_then(|record| self.key_in(record));
            // After a restore without the old keys, the authority is new, too.
            let is_own = |record: &RecoveryRecord| record.authority == authority.digest().to_string();
            // A server without the file derives a key. A record with that one is the wrong one.
            let is_right = |record: &RecoveryRecord| is_own(record) && !record.is_of(&ClusterKey::of(&authority));
            if known.is_none() && stored.as_ref().is_some_and(is_right) {
                let why =
                    "this server has not the cluster's key; copy pki/cluster.key from another server, and restart it";
                return Err(KvError::Encryption(why.to_owned()));
            }
            let fetched_before = match (&stored, &known) {
                (Some(record), Some(_)) => record.fetched_at_seconds,
                _ => 0,
            };
            let key = known.unwrap_or_else(|| RecoveryKey(self.environment.bytes()));
            let fetched_at_seconds = match fetched_before {
                0 if is_fetched => self.environment.timestamp().as_second(),
                before => before,
            };
            let is_complete = stored.is_some_and(|record| {
                record.key_id == key.id() && is_own(&record) && record.fetched_at_seconds == fetched_at_seconds
            });
            if is_complete {
                return Ok(key);
            }
            let record = self.record(&authority, &key, fetched_at_seconds);
            let unchanged = Compare {
                range: KeyRange::key(RECOVERY_RECORD),
                result: CompareResult::Equal,
                target: CompareTarget::ModRevision(revision),
            };
            let txn = Txn {
                compares: vec![unchanged],
                success: vec![Op::put(RECOVERY_RECORD, record.encode_to_vec())],
                failure: Vec::new(),
            };
            if self.kv.txn(txn, None).await?.succeeded {
                return Ok(key);
            }
        }
        Err(KvError::Encryption(
            "the recovery key was changed several times at once; try again".to_owned(),
        ))
    }

    /// Returns the key that a record names; `None` if it was sealed with another cluster key.
    fn key_in(&self, record: &RecoveryRecord) -> Option<RecoveryKey> {
        let key = self.cluster_key.open(RECOVERY_RECORD, &record.sealed_key)?;
        Some(RecoveryKey(key.try_into().ok()?)).filter(|key| key.id() == record.key_id)
    }

    fn record(&self, authority: &CertificateAuthority, key: &RecoveryKey, fetched_at_seconds: i64) -> RecoveryRecord {
        let secrets = ClusterSecrets {
            ca_certificate_pem: authority.certificate_pem().to_owned(),
            ca_key_pem: authority.key_pem().to_owned(),
            cluster_key: self.cluster_key.to_text(),
        };
        let (cipher, nonce) = (sealing::cipher(&key.0), self.environment.bytes());
        RecoveryRecord {
            key_id: key.id(),
            sealed_key: self.cluster_key.seal(RECOVERY_RECORD, &key.0, self.environment.bytes()),
            sealed_secrets: sealing::seal(
                &cipher,
                RECOVERY_RECORD.as_bytes(),
                nonce,
                &[],
                &secrets.encode_to_vec(),
            ),
            authority: authority.digest().to_string(),
            fetched_at_seconds,
        }
    }

    async fn read(&self, consistency: Consistency) -> Result<(Option<RecoveryRecord>, Revision), KvError> {
        let request = RangeRequest::latest(KeyRange::key(RECOVERY_RECORD));
        let response = self.kv.range(request, consistency).await?;
        Ok(match response.kvs.into_iter().next() {
            Some(kv) => (Some(RecoveryRecord::read(kv.value)), kv.mod_revision),
            None => (None, 0),
        })
    }
}

impl fmt::Debug for Recovery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Recovery")
    }
}
