//! A world that begins on a store with much in it, or on one that cannot answer at first.

use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use trireme_engine::local::LocalKv;
use trireme_kinds::object::ObjectKey;
use trireme_kv::{HashKv, Leadership, Op, RangeRequest, RangeResponse, Txn, TxnResponse, Watcher};
use trireme_proto::api::{core::v1::ConfigMap, meta::v1::ObjectMeta};

use super::*;

/// A store whose answers hold little, and of which the first reads fail.
struct Narrow {
    inner: LocalKv,
    answer_bytes_max: usize,
    failures_left: AtomicUsize,
}

#[async_trait]
impl Kv for Narrow {
    /// As the store does it: an answer beyond the bound is cut if the reader said that it reads on, else refused.
    async fn range(&self, mut request: RangeRequest, consistency: Consistency) -> Result<RangeResponse, KvError> {
        let fails = |left: usize| left.checked_sub(1);
        if self
            .failures_left
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, fails)
            .is_ok()
        {
            return Err(KvError::Unavailable("not now".to_owned()));
        }
        let is_paged = request.bytes_max > 0;
        if is_paged {
            request.bytes_max = request.bytes_max.min(self.answer_bytes_max);
        }
        let answer = self.inner.range(request, consistency).await?;
        let bytes: usize = answer.kvs.iter().map(KeyValue::bytes).sum();
        if !is_paged && bytes > self.answer_bytes_max {
            return Err(KvError::Invalid("the answer would be too large".to_owned()));
        }
        Ok(answer)
    }

    async fn txn(&self, txn: Txn, fence: Option<Leadership>) -> Result<TxnResponse, KvError> {
        self.inner.txn(txn, fence).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watcher>, KvError> {
        self.inner.watch(request).await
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
}

/// A store with this many settings of 1 KiB each, whose answers hold ten of them.
async fn mk_store(settings: usize, failures: usize) -> Arc<Narrow> {
    let inner = LocalKv::new();
    for index in 0..settings {
        let name = format!("settings-{index:03}");
        let settings = ConfigMap {
            metadata: Some(ObjectMeta {
                name: name.clone(),
                namespace: "shop".to_owned(),
                ..ObjectMeta::default()
            }),
            data: [("text".to_owned(), "x".repeat(1 << 10))].into(),
            ..ConfigMap::default()
        };
        let key = trireme_kinds::storage_key(&ConfigMap::INFO, &ObjectKey::new("shop", name));
        let txn = Txn {
            success: vec![Op::put(key, settings.to_protobuf())],
            ..Txn::default()
        };
        inner.txn(txn, None).await.expect("stored");
    }
    Arc::new(Narrow {
        inner,
        answer_bytes_max: 10 << 10,
        failures_left: AtomicUsize::new(failures),
    })
}

async fn shown(kv: Arc<Narrow>) -> usize {
    let world = WorldCache::new();
    let following = trireme_task::spawn(world.clone().follow(kv.clone()));
    tokio::select! {
        waited = world.wait_for(kv.applied_revision()) => waited.expect("the world is there"),
        ended = following => panic!("following ended: {ended:?}"),
    }
    world.read(|world| world.tables().flat_map(|table| table.list("shop")).count())
}

#[tokio::test]
async fn a_world_larger_than_one_answer_is_read_in_parts() {
    assert_eq!(shown(mk_store(100, 0).await).await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_answer_yet_is_asked_again() {
    assert_eq!(shown(mk_store(3, 2).await).await, 3);
}
