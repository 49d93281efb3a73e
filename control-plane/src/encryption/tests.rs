//! Rotation, damaged keys and the recovery record, on the real state machine in memory.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use trireme_store::{
    LocalKv,
    kv::{Consistency, KeyRange, Kv, KvError, Op, RangeRequest, Txn, WatchRequest},
};

use super::{testing::cluster_key, *};
use crate::{
    environment::{Environment, testing::manual},
    pki::{Authorities, CertificateAuthority},
};

const PLACE: &str = "/registry/core/secrets/shop/db";

/// A server with its own view of the keys.
struct Server {
    kv: Arc<EncryptedKv>,
    keys: Arc<DataKeys>,
}

impl Server {
    fn start(store: &Arc<LocalKv>, cluster_key: ClusterKey, environment: &Environment) -> Self {
        let keys = DataKeys::start(store.clone(), cluster_key, environment.clone());
        let kv = EncryptedKv::new(store.clone(), keys.clone());
        Self { kv, keys }
    }

    async fn put(&self, value: &'static str) -> Result<(), KvError> {
        put(&*self.kv, PLACE, value).await
    }

    async fn get(&self) -> Bytes {
        get(&*self.kv, PLACE).await
    }
}

async fn put(kv: &dyn Kv, key: &'static str, value: impl Into<Bytes>) -> Result<(), KvError> {
    let txn = Txn {
        success: vec![Op::put(key, value)],
        ..Txn::default()
    };
    kv.txn(txn, None).await.map(drop)
}

async fn get(kv: &dyn Kv, key: &'static str) -> Bytes {
    let request = RangeRequest::latest(KeyRange::key(key));
    let found = kv.range(request, Consistency::Linearizable).await.expect("read");
    found.kvs.into_iter().next().expect("there").value
}

async fn key_of(store: &LocalKv) -> String {
    key_id_of(&get(store, PLACE).await).expect("encrypted").to_owned()
}

#[tokio::test]
async fn after_a_rotation_nothing_uses_the_old_key() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    let (one, two) = (
        Server::start(&store, cluster_key(), &environment),
        Server::start(&store, cluster_key(), &environment),
    );
    let leadership = store.leadership();
    assert!(one.keys.encrypt_all(leadership).await.expect("nothing to do").is_none());
    // A cluster of an older version has plain Secrets.
    put(&*store, PLACE, "plain").await.expect("written");
    assert_eq!(one.get().await, "plain");
    let uses = one.keys.uses().await.expect("counted");
    assert_eq!((uses.keys.len(), uses.unencrypted), (0, 1));
    one.keys.encrypt_all(leadership).await.expect("encrypted");
    let first = key_of(&store).await;
    let begin = store.applied_revision();
    assert_eq!((one.get().await, two.get().await), ("plain".into(), "plain".into()));

    let second = one.keys.rotate().await.expect("rotated");
    assert_eq!(key_of(&store).await, first);
    let done = one
        .keys
        .encrypt_all(leadership)
        .await
        .expect("encrypted")
        .expect("a key");
    assert_eq!(key_of(&store).await, second);
    assert_eq!(two.get().await, "plain");
    // The other server may not know the new key yet when it writes.
    one.keys.rotate().await.expect("rotated");
    two.put("new").await.expect("written");
    let third = key_of(&store).await;
    assert!(third != first && third != second);
    let uses = two.keys.uses().await.expect("counted");
    let counts: Vec<_> = uses.keys.iter().map(|key| (key.id.as_str(), key.secrets)).collect();
    assert_eq!(counts, [(first.as_str(), 0), (second.as_str(), 0), (third.as_str(), 1)]);

    // The keys stay as long as the history needs them.
    let range = KeyRange::prefix("/registry/");
    let request = |start_revision| WatchRequest {
        range: range.clone(),
        start_revision,
    };
    let mut watcher = two.kv.watch(request(begin)).await.expect("a watcher");
    one.keys.remove_old(&done, leadership).await.expect("nothing to do");
    assert_eq!(one.keys.uses().await.expect("counted").keys.len(), 3);
    let done = one
        .keys
        .encrypt_all(leadership)
        .await
        .expect("encrypted")
        .expect("a key");
    put(&*store, "/elsewhere", "x").await.expect("written");
    store.compact(store.applied_revision()).await.expect("compacted");
    one.keys.remove_old(&done, leadership).await.expect("removed");
    let left = one.keys.uses().await.expect("counted").keys;
    assert_eq!(left.iter().map(|key| &key.id).collect::<Vec<_>>(), [&third]);
    // Events of earlier revisions, if they are still in memory, remain readable.
    if let Ok(batch) = watcher.next().await {
        for event in &batch.events {
            assert_eq!(key_id_of(&event.kv.value), None, "{event:?}");
        }
    }
}

#[tokio::test]
async fn a_foreign_or_damaged_key_is_refused_with_the_cause() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    let server = Server::start(&store, cluster_key(), &environment);
    server.put("secret").await.expect("written");
    let id = key_of(&store).await;

    let other_key = ClusterKey::parse(&"08".repeat(32)).expect("a key");
    let stranger = Server::start(&store, other_key, &environment);
    assert_eq!(
        key_id_of(&stranger.get().await),
        Some(id.as_str()),
        "it stays encrypted"
    );
    let refused = stranger.put("other").await.expect_err("refused");
    assert!(refused.to_string().contains(&id), "{refused}");
    assert_eq!(server.get().await, "secret");
    let delete = Txn {
        success: vec![Op::Delete {
            range: KeyRange::key("/registry/core/secrets/shop/other"),
            prev_kv: false,
        }],
        failure: vec![Op::Range(RangeRequest::latest(KeyRange::key(PLACE)))],
        ..Txn::default()
    };
    stranger.kv.txn(delete, None).await.expect("a deletion needs no key");
    let uses = stranger.keys.uses().await.expect("counted");
    assert!(!uses.keys[0].is_usable);

    // A new key makes writes possible again, and the old value stays as it is.
    stranger.keys.rotate().await.expect("rotated");
    let done = stranger.keys.encrypt_all(store.leadership()).await.expect("encrypted");
    assert_eq!(done.expect("a key").unreadable, 1);
    stranger.put("other").await.expect("written");
    assert_eq!(stranger.get().await, "other");
}

#[tokio::test]
async fn the_leader_encrypts_without_being_asked() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    put(&*store, PLACE, "plain").await.expect("written");
    let server = Server::start(&store, cluster_key(), &environment);
    let authority = CertificateAuthority::create("c1", environment.timestamp()).expect("CA");
    let authorities = Authorities::new(&Arc::new(authority), None).expect("authorities");
    let recovery = Recovery::new(store.clone(), authorities, cluster_key(), environment);
    let (_leads, leadership) = tokio::sync::watch::channel(Some(store.leadership()));
    tokio::spawn(run(server.keys.clone(), Arc::new(recovery), leadership));
    let encrypted = async {
        while key_id_of(&get(&*store, PLACE).await).is_none() {
            tokio::task::yield_now().await;
        }
    };
    let deadline = Duration::from_secs(30);
    tokio::time::timeout(deadline, encrypted).await.expect("in time");
    assert_eq!(server.get().await, "plain");
}

#[tokio::test]
async fn only_the_right_recovery_key_opens_a_backup() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    let create = |name: &str| Arc::new(CertificateAuthority::create(name, environment.timestamp()).expect("CA"));
    let authority = create("c1");
    let start = |authority: &Arc<CertificateAuthority>, cluster_key| {
        let authorities = Authorities::new(authority, None).expect("authorities");
        Recovery::new(store.clone(), authorities, cluster_key, environment.clone())
    };
    let recovery = start(&authority, cluster_key());
    let id = recovery.ensure().await.expect("created");
    assert_eq!(recovery.unfetched().await.expect("read"), Some(id.clone()));
    let key = recovery.fetch().await.expect("fetched");
    assert_eq!((key.id(), recovery.unfetched().await.expect("read")), (id, None));

    let text = key.to_string();
    let parsed: RecoveryKey = text.parse().expect("a key");
    let record = || async { RecoveryRecord::read(get(&*store, RECOVERY_RECORD).await) };
    let (opened, opened_key) = record().await.open(&parsed).expect("opened");
    assert_eq!(opened.digest(), authority.digest());
    assert_eq!(opened.key_pem(), authority.key_pem());
    assert!(opened_key == cluster_key());
    for wrong in [
        "",
        "x",
        &text[..text.len() - 1],
        &text.replace("-recovery-", "-"),
        &text.replace('a', "b"),
    ] {
        assert!(wrong.parse::<RecoveryKey>().is_err(), "{wrong}");
    }

    // A new authority is sealed with the same key, and a cluster with other keys needs a new one.
    let (second, other_key) = (create("c2"), ClusterKey::parse(&"08".repeat(32)).expect("a key"));
    assert_eq!(start(&second, cluster_key()).fetch().await.expect("fetched"), key);
    assert_eq!(record().await.open(&key).expect("opened").0.digest(), second.digest());
    let without_key = start(&second, other_key.clone()).ensure().await;
    assert!(without_key.is_err() && record().await.open(&key).is_ok());
    let newest = start(&create("c3"), other_key).fetch().await.expect("fetched");
    assert_ne!(newest, key);
    let refused = record().await.open(&key).expect_err("refused").to_string();
    assert!(
        refused.contains(&newest.id()) && refused.contains(&key.id()),
        "{refused}"
    );
}
