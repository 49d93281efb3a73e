//! Access to the store that encrypts the values of Secrets, and decrypts them again.

use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use tokio::sync::watch;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::limits::ENCRYPTED_WRITE_ATTEMPTS_MAX;
use trireme_kv::{
    Consistency, Event, Freshness, HashKv, KeyRange, KeyValue, Kv, KvError, Leadership, Op, OpResponse, RangeRequest,
    RangeResponse, Revision, TopicFilter, Txn, TxnResponse, WatchBatch, WatchRequest, Watcher,
    flow_control::{FlowControl, PriorityLevel, Requester},
};

use super::{
    DataKeys,
    data_key::{DataKey, key_id_of},
    data_keys::is_newest,
};

/// Prefix of the keys whose values are encrypted.
pub const SECRETS: &str = "/registry/core/secrets/";

static SECRETS_RANGE: LazyLock<KeyRange> = LazyLock::new(|| KeyRange::prefix(SECRETS));

/// Returns true if the objects of a kind are encrypted.
#[must_use]
pub fn is_encrypted_kind(info: &KindInfo) -> bool {
    info.group.is_empty() && info.plural == "secrets"
}

/// A store whose users see plain values.
pub struct EncryptedKv {
    inner: Arc<dyn Kv>,
    keys: Arc<DataKeys>,
}

impl EncryptedKv {
    /// Wraps `inner`, whose data keys are `keys`.
    #[must_use]
    pub fn new(inner: Arc<dyn Kv>, keys: Arc<DataKeys>) -> Arc<Self> {
        Arc::new(Self { inner, keys })
    }

    async fn execute(
        &self,
        level: Option<PriorityLevel>,
        txn: Txn,
        fence: Option<Leadership>,
    ) -> Result<TxnResponse, KvError> {
        match level {
            Some(level) => self.inner.txn_in(level, txn, fence).await,
            None => self.inner.txn(txn, fence).await,
        }
    }

    /// Executes a transaction, and encrypts what it writes.
    async fn write(
        &self,
        level: Option<PriorityLevel>,
        txn: Txn,
        fence: Option<Leadership>,
    ) -> Result<TxnResponse, KvError> {
        if !txn.success.iter().chain(&txn.failure).any(concerns_secrets) {
            return self.execute(level, txn, fence).await;
        }
        let mut response = self.write_encrypted(level, txn, fence).await?;
        let mut values = Vec::new();
        collect_values(&mut response, &mut values);
        // The response can come from another server that is ahead of this one.
        decrypt(&self.keys, values, Consistency::Linearizable).await?;
        Ok(response)
    }

    /// The key must still be the newest one when the transaction is applied. So, after a rotation, no value is encrypted with
    /// an older key.
    async fn write_encrypted(
        &self,
        level: Option<PriorityLevel>,
        txn: Txn,
        fence: Option<Leadership>,
    ) -> Result<TxnResponse, KvError> {
        if !txn.success.iter().chain(&txn.failure).any(writes_secret) {
            return self.execute(level, txn, fence).await;
        }
        for _ in 0..ENCRYPTED_WRITE_ATTEMPTS_MAX {
            let (key, listed) = self.keys.active().await?;
            let guarded = Txn {
                compares: vec![is_newest(&listed)],
                success: vec![Op::Txn(Box::new(self.encrypted(&txn, &key)))],
                failure: Vec::new(),
            };
            let TxnResponse {
                succeeded,
                mut responses,
                revision,
            } = self.execute(level, guarded, fence).await?;
            if succeeded {
                return match responses.pop() {
                    Some(OpResponse::Txn(response)) => Ok(TxnResponse { revision, ..response }),
                    other => Err(KvError::Stopped(format!(
                        "unexpected result of a transaction: {other:?}"
                    ))),
                };
            }
            self.keys.read(Consistency::Linearizable).await?;
        }
        Err(KvError::Encryption(
            "the encryption key was replaced several times during a write; try again".to_owned(),
        ))
    }

    fn encrypted(&self, txn: &Txn, key: &DataKey) -> Txn {
        let encrypt = |ops: &[Op]| ops.iter().map(|op| self.encrypted_op(op, key)).collect();
        Txn {
            compares: txn.compares.clone(),
            success: encrypt(&txn.success),
            failure: encrypt(&txn.failure),
        }
    }

    fn encrypted_op(&self, op: &Op, key: &DataKey) -> Op {
        let mut op = op.clone();
        match &mut op {
            Op::Put { key: place, value, .. } if is_secret(place) => {
                *value = key.encrypt(place, value, self.keys.environment.bytes());
            }
            Op::Txn(nested) => **nested = self.encrypted(nested, key),
            Op::Put { .. } | Op::Delete { .. } | Op::Range(_) => {}
        }
        op
    }

    fn decrypted(&self, range: &KeyRange, watcher: Box<dyn Watcher>) -> Box<dyn Watcher> {
        if !overlaps_secrets(range) {
            return watcher;
        }
        Box::new(DecryptingWatcher {
            inner: watcher,
            keys: self.keys.clone(),
            received: None,
        })
    }
}

fn is_secret(key: &[u8]) -> bool {
    key.starts_with(SECRETS.as_bytes())
}

fn overlaps_secrets(range: &KeyRange) -> bool {
    let Some(end) = &range.end else {
        return is_secret(&range.start);
    };
    let secrets_end = SECRETS_RANGE.end.as_ref().expect("a prefix is a range");
    range.start < *secrets_end && (end.is_empty() || *end > SECRETS_RANGE.start)
}

/// Returns true if an operation stores a Secret.
fn writes_secret(op: &Op) -> bool {
    match op {
        Op::Put { key, .. } => is_secret(key),
        Op::Txn(nested) => nested.success.iter().chain(&nested.failure).any(writes_secret),
        Op::Delete { .. } | Op::Range(_) => false,
    }
}

/// Returns true if an operation writes Secrets or returns their values.
fn concerns_secrets(op: &Op) -> bool {
    match op {
        Op::Put { key, .. } => is_secret(key),
        Op::Delete { range, prev_kv } => *prev_kv && overlaps_secrets(range),
        Op::Range(request) => overlaps_secrets(&request.range),
        Op::Txn(nested) => nested.success.iter().chain(&nested.failure).any(concerns_secrets),
    }
}

fn collect_values<'r>(response: &'r mut TxnResponse, values: &mut Vec<&'r mut KeyValue>) {
    for response in &mut response.responses {
        match response {
            OpResponse::Put(previous) => values.extend(previous),
            OpResponse::Delete { prev_kvs, .. } => values.extend(prev_kvs),
            OpResponse::Range(range) => values.extend(&mut range.kvs),
            OpResponse::Txn(nested) => collect_values(nested, values),
        }
    }
}

/// Decrypts values in place. `consistency` is that of the search for unknown keys.
async fn decrypt(keys: &DataKeys, values: Vec<&mut KeyValue>, consistency: Consistency) -> Result<(), KvError> {
    let unknown = keys.unknown(values.iter().map(|kv| &kv.value));
    if !unknown.is_empty() {
        keys.search(unknown, consistency).await?;
    }
    let ring = keys.current();
    for kv in values {
        ring.decrypt(kv);
    }
    Ok(())
}

#[async_trait]
impl Kv for EncryptedKv {
    async fn range(&self, request: RangeRequest, consistency: Consistency) -> Result<RangeResponse, KvError> {
        let has_secrets = overlaps_secrets(&request.range);
        let mut response = self.inner.range(request, consistency).await?;
        if has_secrets {
            let values = response.kvs.iter_mut().collect();
            decrypt(&self.keys, values, Consistency::Serializable).await?;
        }
        Ok(response)
    }

    async fn txn(&self, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        self.write(None, txn, fence).await
    }

    async fn txn_in(&self, level: PriorityLevel, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        self.write(Some(level), txn, fence).await
    }

    async fn count_in(&self, requester: Requester, range: KeyRange, revision: Revision) -> Result<u64, KvError> {
        self.inner.count_in(requester, range, revision).await
    }

    fn flow_control(&self) -> Option<&Arc<FlowControl>> {
        self.inner.flow_control()
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watcher>, KvError> {
        let range = request.range.clone();
        Ok(self.decrypted(&range, self.inner.watch(request).await?))
    }

    async fn watch_topic(&self, request: WatchRequest, filter: TopicFilter) -> Result<Box<dyn Watcher>, KvError> {
        let range = request.range.clone();
        Ok(self.decrypted(&range, self.inner.watch_topic(request, filter).await?))
    }

    async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        self.inner.compact(revision).await
    }

    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, KvError> {
        self.inner.hash_kv(revision).await
    }

    fn applied_revision(&self) -> Revision {
        self.inner.applied_revision()
    }

    async fn wait_applied(&self, revision: Revision) -> Result<(), KvError> {
        self.inner.wait_applied(revision).await
    }

    fn contact(&self) -> Option<watch::Receiver<Option<Freshness>>> {
        self.inner.contact()
    }
}

/// A watcher whose range contains Secrets.
struct DecryptingWatcher {
    inner: Box<dyn Watcher>,
    keys: Arc<DataKeys>,
    /// Batch that is being decrypted. It stays here if the caller drops the future.
    received: Option<WatchBatch>,
}

#[async_trait]
impl Watcher for DecryptingWatcher {
    async fn next(&mut self) -> Result<WatchBatch, KvError> {
        if self.received.is_none() {
            self.received = Some(self.inner.next().await?);
        }
        let events = self.received.iter().flat_map(|batch| &batch.events);
        let unknown = self
            .keys
            .unknown(events.flat_map(|event| states(event)).map(|kv| &kv.value));
        if !unknown.is_empty() {
            self.keys.search(unknown, Consistency::Serializable).await?;
        }
        let mut batch = self.received.take().expect("a batch was received above");
        let ring = self.keys.current();
        for event in &mut batch.events {
            if states(event).any(|kv| key_id_of(&kv.value).is_some()) {
                let event = Arc::make_mut(event);
                ring.decrypt(&mut event.kv);
                event.prev_kv.iter_mut().for_each(|kv| ring.decrypt(kv));
            }
        }
        Ok(batch)
    }
}

fn states(event: &Event) -> impl Iterator<Item = &KeyValue> {
    event.prev_kv.iter().chain([&event.kv])
}
