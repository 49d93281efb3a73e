//! Recovery record: the certificate authority and the cluster keys, for a restore.
//!
//! The store contains both, sealed with the recovery key, and so does every backup. Administrators fetch the recovery key and
//! keep it apart from the backups. The cluster key that seals the record is the one in use.

use std::{
    convert::Infallible,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use prost::Message;
use trireme_base::{
    environment::Environment,
    limits::{DATA_KEY_RETRY_PAUSE, RECOVERY_RECORD_ATTEMPTS_MAX},
};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Kv, KvError, Op, RangeRequest, Revision, Txn,
    WatchRequest,
};

use super::{
    ClusterKey, ClusterKeys, RecoveryKey, RecoveryKeys,
    data_keys::changed,
    sealing::{self, KEY_BYTES, SEAL_BYTES},
};
use crate::{Authorities, CertificateAuthority, PkiError};

/// Key of the record in the store.
pub const RECOVERY_RECORD: &str = "/trireme/recovery";

const MISSING_KEY: &str = "this server lacks the cluster key; copy pki/cluster.key from another server, and restart it";

/// Error about a recovery key.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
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

/// The record: the cluster's secrets, sealed with the recovery key, and all recovery keys, sealed with the cluster key.
#[derive(Clone, PartialEq, Message)]
pub struct RecoveryRecord {
    /// Id of the recovery key.
    #[prost(string, tag = "1")]
    pub key_id: String,
    #[prost(bytes = "vec", tag = "2")]
    sealed_keys: Vec<u8>,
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
    cluster_keys: String,
}

/// Maintains the record of a cluster.
pub struct Recovery {
    kv: Arc<dyn Kv>,
    authorities: Arc<Authorities>,
    cluster_keys: ClusterKeys,
    environment: Environment,
    lacks_key: AtomicBool,
}

impl RecoveryRecord {
    /// Decodes the record of a backup. A damaged one cannot be opened.
    #[must_use]
    pub fn read(value: Bytes) -> Self {
        Self::decode(value).unwrap_or_default()
    }

    /// Returns true if the record was made with one of these keys.
    #[must_use]
    pub fn is_of(&self, cluster_keys: &ClusterKeys) -> bool {
        cluster_keys.open(RECOVERY_RECORD, &self.sealed_keys).is_some()
    }

    /// Returns true if the cluster has replaced its first keys.
    pub fn has_replaced_keys(&self) -> bool {
        self.sealed_keys.len() > SEAL_BYTES + KEY_BYTES
    }

    /// Opens the certificate authority and the cluster keys.
    ///
    /// # Errors
    /// [`RecoveryError`] if the key is not the right one, or if the record is damaged.
    pub fn open(&self, keys: &RecoveryKeys) -> Result<(CertificateAuthority, ClusterKeys), RecoveryError> {
        let Some(key) = keys.all().iter().find(|key| key.id() == self.key_id) else {
            return Err(RecoveryError::OtherKey {
                needed: self.key_id.clone(),
                given: keys.newest().id(),
            });
        };
        let sealed = sealing::open(
            &sealing::cipher(&key.0),
            RECOVERY_RECORD.as_bytes(),
            &self.sealed_secrets,
        );
        let secrets = sealed.and_then(|secrets| ClusterSecrets::decode(&secrets[..]).ok());
        let secrets = secrets.ok_or(RecoveryError::Damaged)?;
        let authority = CertificateAuthority::from_pem(&secrets.ca_certificate_pem, &secrets.ca_key_pem)?;
        let cluster_keys = ClusterKeys::parse(&secrets.cluster_keys).ok_or(RecoveryError::Damaged)?;
        Ok((authority, cluster_keys))
    }
}

impl ClusterKeys {
    /// Returns the key in use. The read is linearizable, so no server seals with a key that was replaced before the call.
    pub async fn active(&self, kv: &dyn Kv) -> Result<ClusterKey, KvError> {
        let (record, _) = read_record(kv, Consistency::Linearizable).await?;
        self.key_of(&record.unwrap_or_default())
    }

    /// Returns the key that is in use with a record.
    pub fn key_of(&self, record: &RecoveryRecord) -> Result<ClusterKey, KvError> {
        if !record.has_replaced_keys() {
            return Ok(self.first());
        }
        let opens = |key: &ClusterKey| key.open(RECOVERY_RECORD, &record.sealed_keys).is_some();
        self.all().into_iter().rfind(opens).ok_or_else(missing_key)
    }
}

impl Recovery {
    /// Creates the maintainer for a cluster with these authorities and this key.
    #[must_use]
    pub fn new(
        kv: Arc<dyn Kv>,
        authorities: Arc<Authorities>,
        cluster_keys: ClusterKeys,
        environment: Environment,
    ) -> Self {
        Self {
            kv,
            authorities,
            cluster_keys,
            environment,
            lacks_key: AtomicBool::new(false),
        }
    }

    /// Fails with the remedy if [`follow`](Self::follow) has found that this server lacks the cluster key in use.
    pub fn require_key(&self) -> Result<(), &'static str> {
        if self.lacks_key.load(Ordering::Relaxed) {
            return Err(MISSING_KEY);
        }
        Ok(())
    }

    /// Checks this server's keys after each change of the record.
    pub async fn follow(&self) -> Infallible {
        loop {
            if self.check_and_wait().await.is_err() {
                tokio::time::sleep(DATA_KEY_RETRY_PAUSE).await;
            }
        }
    }

    async fn check_and_wait(&self) -> Result<(), KvError> {
        let (range, start_revision) = (KeyRange::key(RECOVERY_RECORD), self.kv.applied_revision() + 1);
        let (record, _) = read_record(&*self.kv, Consistency::Serializable).await?;
        let lacks_key = record.is_some_and(|record| self.lacks_key_of(&record, &self.authorities.issuer()));
        if !self.lacks_key.swap(lacks_key, Ordering::Relaxed) && lacks_key {
            tracing::error!("{MISSING_KEY}");
        }
        changed(self.kv.watch(WatchRequest { range, start_revision }).await?).await
    }

    /// Returns true if this server cannot open a record that must not be replaced.
    fn lacks_key_of(&self, record: &RecoveryRecord, authority: &CertificateAuthority) -> bool {
        // After a restore without the old keys, the authority is new, too.
        let is_own = record.authority == authority.digest().to_string();
        // A server without the file derives a key. A record with that one is the wrong one.
        let is_right = || record.has_replaced_keys() || (is_own && !record.is_of(&ClusterKeys::of(authority)));
        self.keys_in(record).is_none() && is_right()
    }

    /// Returns the keys that open keys in the store. Joining servers receive them.
    #[must_use]
    pub fn cluster_keys(&self) -> &ClusterKeys {
        &self.cluster_keys
    }

    /// Returns the cluster key in use.
    pub async fn active_cluster_key(&self) -> Result<ClusterKey, KvError> {
        self.cluster_keys.active(&*self.kv).await
    }

    /// Returns the id of the recovery key. Creates the record if there is none, or if the authority was replaced.
    pub async fn ensure(&self) -> Result<String, KvError> {
        Ok(self.present(false).await?.1.newest().id())
    }

    /// Returns the complete record and the keys that open it. They do not count as fetched.
    pub async fn record_and_keys(&self) -> Result<(RecoveryRecord, RecoveryKeys), KvError> {
        self.present(false).await
    }

    /// Returns the recovery keys for an administrator, who then has fetched them.
    pub async fn fetch(&self) -> Result<RecoveryKeys, KvError> {
        Ok(self.present(true).await?.1)
    }

    /// Returns the id of the recovery key if no administrator has fetched it yet.
    pub async fn unfetched(&self) -> Result<Option<String>, KvError> {
        let (record, _) = read_record(&*self.kv, Consistency::Serializable).await?;
        let unfetched = record.filter(|record| record.fetched_at_seconds == 0);
        Ok(unfetched.map(|record| record.key_id))
    }

    /// Puts a recovery key and its cluster key in use. All servers must have that cluster key. Returns false if `present_id` does
    /// not name the key in use, or if the cluster has used the new one before.
    pub async fn replace(&self, present_id: &str, new: &RecoveryKey) -> Result<bool, KvError> {
        let (stored, revision) = read_record(&*self.kv, Consistency::Linearizable).await?;
        let mut keys = self.keys_in(&stored.unwrap_or_default()).ok_or_else(missing_key)?;
        if keys.newest().id() != present_id || keys.all().contains(new) {
            return Ok(false);
        }
        keys.add(new.clone());
        let now = self.environment.timestamp().as_second();
        let record = self.record(&self.authorities.issuer(), &keys, now);
        self.write(&record, revision).await
    }

    /// Returns the record and the recovery keys, after the record is complete.
    async fn present(&self, is_fetched: bool) -> Result<(RecoveryRecord, RecoveryKeys), KvError> {
        let authority = self.authorities.issuer();
        for _ in 0..RECOVERY_RECORD_ATTEMPTS_MAX {
            let (stored, revision) = read_record(&*self.kv, Consistency::Linearizable).await?;
            let stored = stored.unwrap_or_default();
            if self.lacks_key_of(&stored, &authority) {
                return Err(missing_key());
            }
            let known = self.keys_in(&stored);
            let is_own = stored.authority == authority.digest().to_string();
            let fetched_before = if known.is_some() { stored.fetched_at_seconds } else { 0 };
            let keys = known.unwrap_or_else(|| RecoveryKey::random(&self.environment).into());
            let fetched_at_seconds = match fetched_before {
                0 if is_fetched => self.environment.timestamp().as_second(),
                before => before,
            };
            if stored.key_id == keys.newest().id() && is_own && stored.fetched_at_seconds == fetched_at_seconds {
                return Ok((stored, keys));
            }
            let record = self.record(&authority, &keys, fetched_at_seconds);
            if self.write(&record, revision).await? {
                return Ok((record, keys));
            }
        }
        Err(KvError::Encryption(
            "the recovery key was changed several times at once; try again".to_owned(),
        ))
    }

    /// Returns the recovery keys in a record; `None` if it was sealed with an unknown cluster key.
    fn keys_in(&self, record: &RecoveryRecord) -> Option<RecoveryKeys> {
        let keys = self.cluster_keys.open(RECOVERY_RECORD, &record.sealed_keys)?;
        RecoveryKeys::from_bytes(&keys).filter(|keys| keys.newest().id() == record.key_id)
    }

    fn record(&self, authority: &CertificateAuthority, keys: &RecoveryKeys, fetched_at_seconds: i64) -> RecoveryRecord {
        // This server can have the next key already. The present one must not open it.
        let later = keys.all().iter().skip(1).map(RecoveryKey::cluster_key);
        let used = ClusterKeys::from(self.cluster_keys.first()).with(later);
        let secrets = ClusterSecrets {
            ca_certificate_pem: authority.certificate_pem().to_owned(),
            ca_key_pem: authority.key_pem().to_owned(),
            cluster_keys: used.to_text(),
        };
        let (cipher, nonce) = (sealing::cipher(&keys.newest().0), self.environment.bytes());
        RecoveryRecord {
            key_id: keys.newest().id(),
            sealed_keys: used
                .last()
                .seal(RECOVERY_RECORD, &keys.to_bytes(), self.environment.bytes()),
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

    /// Writes the record. Returns false if the stored one is no longer that of `revision`.
    async fn write(&self, record: &RecoveryRecord, revision: Revision) -> Result<bool, KvError> {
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
        Ok(self.kv.txn(txn, None).await?.succeeded)
    }
}

async fn read_record(kv: &dyn Kv, consistency: Consistency) -> Result<(Option<RecoveryRecord>, Revision), KvError> {
    let request = RangeRequest::latest(KeyRange::key(RECOVERY_RECORD));
    let response = kv.range(request, consistency).await?;
    Ok(match response.kvs.into_iter().next() {
        Some(kv) => (Some(RecoveryRecord::read(kv.value)), kv.mod_revision),
        None => (None, 0),
    })
}

fn missing_key() -> KvError {
    KvError::Encryption(MISSING_KEY.to_owned())
}

impl fmt::Debug for Recovery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Recovery")
    }
}
