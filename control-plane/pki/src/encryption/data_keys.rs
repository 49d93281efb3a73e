//! Data keys in the store, kept up to date on every server.
//!
//! The newest key encrypts, all decrypt. A value enters the log only after its key, so each replica that has the value can also
//! read the key.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError, RwLock, Weak},
};

use bytes::Bytes;
use prost::Message;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use trireme_base::{
    environment::Environment,
    limits::{DATA_KEY_RETRY_PAUSE, MISSING_DATA_KEYS_MAX},
};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, KeyValue, Kv, KvError, Op, RangePages, Revision, Txn,
    WatchRequest, Watcher,
};

use super::{
    ClusterKeys,
    data_key::{DataKey, KEY_ID_BYTES, key_id_of},
    encrypted_kv::SECRETS,
    sealing::KEY_BYTES,
};

/// Prefix of the data keys in the store.
pub const DATA_KEYS_PREFIX: &str = "/trireme/encryption-keys/";

/// A key as stored.
#[derive(Clone, PartialEq, Message)]
struct StoredKey {
    /// The key, sealed with the cluster key.
    #[prost(bytes = "vec", tag = "1")]
    sealed: Vec<u8>,
    #[prost(int64, tag = "2")]
    created_at_seconds: i64,
}

/// Use of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyUse {
    /// Id of the key.
    pub id: String,
    /// Time of its creation, in seconds since 1970; 0 if the key is missing.
    pub created_at_seconds: i64,
    /// Number of Secrets that it encrypts.
    pub secrets: u64,
    /// False if the key is missing or damaged.
    pub is_usable: bool,
}

/// Use of all keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyUses {
    /// The keys, oldest first. The last one encrypts.
    pub keys: Vec<KeyUse>,
    /// Number of Secrets that are not encrypted.
    pub unencrypted: u64,
}

/// A key in the store.
#[derive(Debug, Clone)]
pub(super) struct Listed {
    pub(super) id: String,
    /// Revision in which it was created.
    pub(super) revision: Revision,
    created_at_seconds: i64,
}

/// All keys, as of one revision.
#[derive(Default)]
pub(super) struct KeyRing {
    revision: Revision,
    /// The keys in the store, oldest first.
    pub(super) listed: Vec<Listed>,
    /// Usable keys by id. Removed ones stay while this server runs, because a watch can still deliver values of their time.
    usable: BTreeMap<String, Arc<DataKey>>,
}

/// The keys, which follow the store.
pub struct DataKeys {
    pub(super) kv: Arc<dyn Kv>,
    pub(super) environment: Environment,
    cluster_keys: ClusterKeys,
    ring: RwLock<Arc<KeyRing>>,
    /// Ids in values for which the store has no usable key. They are not searched again until the keys change.
    missing: Mutex<BTreeSet<String>>,
    /// Revision of the newest key.
    newest: watch::Sender<Revision>,
    _stop: DropGuard,
}

impl DataKeys {
    /// Starts to follow the keys in `kv`, until the returned value is dropped. Must be called within a tokio runtime.
    #[must_use]
    pub fn start(kv: Arc<dyn Kv>, cluster_keys: ClusterKeys, environment: Environment) -> Arc<Self> {
        let stop = CancellationToken::new();
        let keys = Arc::new(Self {
            kv,
            environment,
            cluster_keys,
            ring: RwLock::default(),
            missing: Mutex::default(),
            newest: watch::Sender::new(0),
            _stop: stop.clone().drop_guard(),
        });
        let followed = Arc::downgrade(&keys);
        trireme_task::spawn(async move { stop.run_until_cancelled(follow(followed)).await });
        keys
    }

    /// Returns a receiver for the revision of the newest key.
    pub(super) fn newest(&self) -> watch::Receiver<Revision> {
        self.newest.subscribe()
    }

    /// Encrypts with a new key from now on, and returns its id.
    pub async fn rotate(&self) -> Result<String, KvError> {
        let id = self.create(false).await?;
        self.read(Consistency::Linearizable).await?;
        Ok(id)
    }

    /// Counts the Secrets of each key.
    pub async fn uses(&self) -> Result<KeyUses, KvError> {
        self.read(Consistency::Linearizable).await?;
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        let mut unencrypted = 0;
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(SECRETS), Consistency::Serializable);
        while let Some(page) = pages.next().await? {
            for kv in &page {
                match key_id_of(&kv.value) {
                    Some(id) => *counts.entry(id.to_owned()).or_default() += 1,
                    None => unencrypted += 1,
                }
            }
        }
        let ring = self.current();
        let listed = ring.listed.iter().map(|key| KeyUse {
            id: key.id.clone(),
            created_at_seconds: key.created_at_seconds,
            secrets: counts.remove(&key.id).unwrap_or_default(),
            is_usable: ring.usable.contains_key(&key.id),
        });
        let listed: Vec<KeyUse> = listed.collect();
        let missing = counts.into_iter().map(|(id, secrets)| KeyUse {
            id,
            created_at_seconds: 0,
            secrets,
            is_usable: false,
        });
        Ok(KeyUses {
            keys: missing.chain(listed).collect(),
            unencrypted,
        })
    }

    /// Returns the key that encrypts, and the revision in which it was created. Creates the first key.
    pub(super) async fn active(&self) -> Result<(Arc<DataKey>, Listed), KvError> {
        if self.current().listed.is_empty() {
            self.read(Consistency::Linearizable).await?;
        }
        if self.current().listed.is_empty() {
            // If another server is faster, its key is read instead.
            self.create(true).await?;
            self.read(Consistency::Linearizable).await?;
        }
        let ring = self.current();
        let newest = ring.listed.last();
        let newest = newest.ok_or_else(|| KvError::Encryption("there is no encryption key; try again".to_owned()))?;
        match ring.usable.get(&newest.id) {
            Some(key) => Ok((key.clone(), newest.clone())),
            None => Err(KvError::Encryption(format!(
                "Secrets cannot be written, because their encryption key {} is damaged or belongs to another cluster; create a \
                 new one with `trireme cluster rotate-keys`",
                newest.id
            ))),
        }
    }

    /// Stores a new key, and returns its id. With `only_first`, does nothing if there is a key.
    async fn create(&self, only_first: bool) -> Result<String, KvError> {
        let id = hex::encode(self.environment.bytes::<KEY_ID_BYTES>());
        let secret: [u8; KEY_BYTES] = self.environment.bytes();
        let cluster_key = self.cluster_keys.active(&*self.kv).await?;
        let stored = StoredKey {
            sealed: cluster_key.seal(&id, &secret, self.environment.bytes()),
            created_at_seconds: self.environment.timestamp().as_second(),
        };
        let key = Bytes::from(format!("{DATA_KEYS_PREFIX}{id}"));
        let taken = if only_first {
            KeyRange::prefix(DATA_KEYS_PREFIX)
        } else {
            KeyRange::key(key.clone())
        };
        let none_exists = Compare {
            range: taken,
            result: CompareResult::Equal,
            target: CompareTarget::ModRevision(0),
        };
        let txn = Txn {
            compares: vec![none_exists],
            success: vec![Op::put(key, stored.encode_to_vec())],
            failure: Vec::new(),
        };
        if self.kv.txn(txn, None).await?.succeeded || only_first {
            Ok(id)
        } else {
            let taken = format!("the random id {id} of a new encryption key is taken; try again");
            Err(KvError::Encryption(taken))
        }
    }

    pub(super) fn current(&self) -> Arc<KeyRing> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the ids of keys that decrypt these values and are not known here yet.
    pub(super) fn unknown<'v>(&self, values: impl Iterator<Item = &'v Bytes>) -> BTreeSet<String> {
        let ring = self.current();
        let ids = values.filter_map(|value| key_id_of(value));
        let mut unknown: BTreeSet<String> = ids
            .filter(|id| !ring.usable.contains_key(*id))
            .map(str::to_owned)
            .collect();
        if !unknown.is_empty() {
            let missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
            unknown.retain(|id| !missing.contains(id));
        }
        unknown
    }

    /// Reads the keys again, to find these ones.
    pub(super) async fn search(&self, unknown: BTreeSet<String>, consistency: Consistency) -> Result<(), KvError> {
        self.read(consistency).await?;
        let ring = self.current();
        let mut missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        if missing.len() > MISSING_DATA_KEYS_MAX {
            missing.clear();
        }
        for id in unknown {
            if !ring.usable.contains_key(&id) {
                tracing::error!(
                    key = id,
                    "an encryption key is missing or damaged; its Secrets cannot be read"
                );
                missing.insert(id);
            }
        }
        Ok(())
    }

    /// Reads all keys.
    pub(super) async fn read(&self, consistency: Consistency) -> Result<Revision, KvError> {
        let mut usable = self.current().usable.clone();
        let mut listed = Vec::new();
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(DATA_KEYS_PREFIX), consistency);
        while let Some(page) = pages.next().await? {
            for kv in &page {
                let Some(id) = id_of(kv) else { continue };
                let stored = StoredKey::decode(kv.value.clone()).unwrap_or_default();
                if !usable.contains_key(id)
                    && let Some(key) = stored.open(id, &self.cluster_keys)
                {
                    usable.insert(id.to_owned(), Arc::new(key));
                }
                listed.push(Listed {
                    id: id.to_owned(),
                    revision: kv.create_revision,
                    created_at_seconds: stored.created_at_seconds,
                });
            }
        }
        listed.sort_by_key(|key| key.revision);
        let revision = pages.revision();
        let newest = listed.last().map_or(0, |key| key.revision);
        {
            let mut ring = self.ring.write().unwrap_or_else(PoisonError::into_inner);
            // A slower reader must not bring back an older state.
            if revision < ring.revision {
                return Ok(revision);
            }
            *ring = Arc::new(KeyRing {
                revision,
                listed,
                usable,
            });
        }
        let is_new = self.newest.send_if_modified(|known| {
            let is_new = *known != newest;
            *known = newest;
            is_new
        });
        if is_new {
            self.missing.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
        Ok(revision)
    }

    /// Reads all keys. Returns a watcher for the next change.
    async fn read_and_watch(&self) -> Result<Box<dyn Watcher>, KvError> {
        let revision = self.read(Consistency::Serializable).await?;
        let request = WatchRequest {
            range: KeyRange::prefix(DATA_KEYS_PREFIX),
            start_revision: revision + 1,
        };
        self.kv.watch(request).await
    }
}

impl std::fmt::Debug for DataKeys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("DataKeys")
    }
}

impl StoredKey {
    fn open(&self, id: &str, cluster_keys: &ClusterKeys) -> Option<DataKey> {
        let secret = cluster_keys.open(id, &self.sealed)?;
        Some(DataKey::new(id, secret.as_slice().try_into().ok()?))
    }
}

/// The data keys of a state that no server runs, such as that of a backup.
#[derive(Default)]
pub struct StoredKeys(KeyRing);

impl StoredKeys {
    /// Adds a key from below [`DATA_KEYS_PREFIX`], unless it is damaged.
    pub fn add(&mut self, kv: &KeyValue, cluster_keys: &ClusterKeys) {
        let stored = StoredKey::decode(kv.value.clone()).unwrap_or_default();
        if let Some(id) = id_of(kv)
            && let Some(key) = stored.open(id, cluster_keys)
        {
            self.0.usable.insert(id.to_owned(), Arc::new(key));
        }
    }

    /// Decrypts a value in place. A value that cannot be decrypted stays as it is.
    pub fn decrypt(&self, kv: &mut KeyValue) {
        self.0.decrypt(kv);
    }
}

impl KeyRing {
    /// Decrypts a value in place. A value that cannot be decrypted stays as it is, so that its readers refuse it.
    pub(super) fn decrypt(&self, kv: &mut KeyValue) {
        let key = key_id_of(&kv.value).and_then(|id| self.usable.get(id));
        if let Some(plain) = key.and_then(|key| key.decrypt(&kv.key, &kv.value)) {
            kv.value = plain;
        }
    }
}

/// Returns the condition that `key` is the newest one, so that nothing is encrypted with an older one after a rotation.
pub(super) fn is_newest(key: &Listed) -> Compare {
    Compare {
        range: KeyRange::prefix(DATA_KEYS_PREFIX),
        result: CompareResult::Less,
        target: CompareTarget::CreateRevision(key.revision + 1),
    }
}

/// Reads the keys again after each change.
async fn follow(keys: Weak<DataKeys>) {
    while let Some(keys) = keys.upgrade() {
        let watcher = keys.read_and_watch().await;
        drop(keys);
        let ended = match watcher {
            Ok(watcher) => changed(watcher).await,
            Err(error) => Err(error),
        };
        if ended.is_err() {
            tokio::time::sleep(DATA_KEY_RETRY_PAUSE).await;
        }
    }
}

/// Waits for a change. Empty batches only report progress.
pub(super) async fn changed(mut watcher: Box<dyn Watcher>) -> Result<(), KvError> {
    while watcher.next().await?.events.is_empty() {}
    Ok(())
}

fn id_of(kv: &KeyValue) -> Option<&str> {
    std::str::from_utf8(kv.key.strip_prefix(DATA_KEYS_PREFIX.as_bytes())?).ok()
}
