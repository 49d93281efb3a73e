//! Rotation, damaged keys and the recovery record, on the real state machine in memory.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use trireme_base::{
    environment::{Environment, testing::manual},
    limits::{CLUSTER_KEYS_MAX, SEALED_HEADER_MAX_BYTES},
};
use trireme_engine::local::LocalKv;
use trireme_kv::{Consistency, KeyRange, Kv, KvError, Op, RangeRequest, Txn, WatchRequest};

use super::{testing::cluster_keys, *};
use crate::{Authorities, CertificateAuthority, SealingSecrets};

const PLACE: &str = "/registry/core/secrets/shop/db";

/// A server with its own view of the keys.
struct Server {
    kv: Arc<EncryptedKv>,
    keys: Arc<DataKeys>,
}

impl Server {
    fn start(store: &Arc<LocalKv>, cluster_keys: ClusterKeys, environment: &Environment) -> Self {
        let keys = DataKeys::start(store.clone(), cluster_keys, environment.clone());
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
        Server::start(&store, cluster_keys(), &environment),
        Server::start(&store, cluster_keys(), &environment),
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
    let server = Server::start(&store, cluster_keys(), &environment);
    server.put("secret").await.expect("written");
    let id = key_of(&store).await;

    let other_key = ClusterKeys::parse(&"08".repeat(32)).expect("a key");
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
    let server = Server::start(&store, cluster_keys(), &environment);
    let authority = CertificateAuthority::create("c1", environment.timestamp()).expect("CA");
    let authorities = Authorities::new(&Arc::new(authority), None).expect("authorities");
    let recovery = Recovery::new(store.clone(), authorities, cluster_keys(), environment);
    let (_leads, leadership) = tokio::sync::watch::channel(Some(store.leadership()));
    trireme_task::spawn(run(server.keys.clone(), Arc::new(recovery), leadership));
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
    let start = |authority: &Arc<CertificateAuthority>, cluster_keys| {
        let authorities = Authorities::new(authority, None).expect("authorities");
        Recovery::new(store.clone(), authorities, cluster_keys, environment.clone())
    };
    let recovery = start(&authority, cluster_keys());
    let id = recovery.ensure().await.expect("created");
    assert_eq!(recovery.unfetched().await.expect("read"), Some(id.clone()));
    let key = recovery.fetch().await.expect("fetched");
    assert_eq!(
        (key.newest().id(), recovery.unfetched().await.expect("read")),
        (id, None)
    );

    let text = key.to_string();
    let parsed: RecoveryKeys = text.parse().expect("a key");
    let record = || async { RecoveryRecord::read(get(&*store, RECOVERY_RECORD).await) };
    let (opened, opened_key) = record().await.open(&parsed).expect("opened");
    assert_eq!(opened.digest(), authority.digest());
    assert_eq!(opened.key_pem(), authority.key_pem());
    assert_eq!(opened_key.all(), cluster_keys().all());
    for wrong in [
        "",
        "x",
        &text[..text.len() - 1],
        &text.replace("-recovery-", "-"),
        &text.replace('a', "b"),
    ] {
        assert!(wrong.parse::<RecoveryKeys>().is_err(), "{wrong}");
    }

    // A new authority is sealed with the same key, and a cluster with other keys needs a new one.
    let (second, other_key) = (create("c2"), ClusterKeys::parse(&"08".repeat(32)).expect("a key"));
    assert_eq!(start(&second, cluster_keys()).fetch().await.expect("fetched"), key);
    assert_eq!(record().await.open(&key).expect("opened").0.digest(), second.digest());
    let without_key = start(&second, other_key.clone()).ensure().await;
    assert!(without_key.is_err() && record().await.open(&key).is_ok());
    let newest = start(&create("c3"), other_key).fetch().await.expect("fetched");
    assert_ne!(newest, key);
    let refused = record().await.open(&key).expect_err("refused").to_string();
    assert!(
        refused.contains(&newest.newest().id()) && refused.contains(&key.newest().id()),
        "{refused}"
    );
}

fn recovery_with(store: &Arc<LocalKv>, keys: ClusterKeys, environment: &Environment) -> Arc<Recovery> {
    let authorities = Authorities::new(&new_authority(environment), None).expect("authorities");
    Arc::new(Recovery::new(store.clone(), authorities, keys, environment.clone()))
}

fn new_authority(environment: &Environment) -> Arc<CertificateAuthority> {
    Arc::new(CertificateAuthority::create("c", environment.timestamp()).expect("CA"))
}

#[tokio::test]
async fn a_replaced_cluster_key_opens_nothing_that_is_sealed_later() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    let new = RecoveryKey::random(&environment);
    let (stolen, keys) = (cluster_keys(), cluster_keys().with([new.cluster_key()].into_iter()));
    let recovery = recovery_with(&store, keys.clone(), &environment);
    let server = Server::start(&store, keys.clone(), &environment);
    server.put("before").await.expect("written");
    let (old_record, old) = recovery.record_and_keys().await.expect("read");
    let in_record = old_record.open(&old).expect("opened").1;
    assert_eq!(in_record.all(), stolen.all(), "the old record lacks the next key");
    assert_eq!(recovery.active_cluster_key().await.expect("read"), stolen.first());

    assert!(!recovery.replace("another", &new).await.expect("asked"));
    assert!(recovery.replace(&old.newest().id(), &new).await.expect("asked"));
    assert!(!recovery.replace(&new.id(), old.newest()).await.expect("asked"));
    let (record, all) = recovery.record_and_keys().await.expect("read");
    assert!(!record.is_of(&stolen) && record.open(&old).is_err() && old_record.open(&all).is_ok());
    let restored = record.open(&new.clone().into()).expect("opened").1;
    assert_eq!(Server::start(&store, restored, &environment).get().await, "before");

    server.keys.rotate().await.expect("rotated");
    server.put("after").await.expect("written");
    let thief = Server::start(&store, stolen.clone(), &environment);
    assert_ne!(thief.get().await, "after");
    assert!(thief.keys.rotate().await.is_err(), "the old key seals no more");
    let without_key = recovery_with(&store, stolen.clone(), &environment);
    assert!(without_key.ensure().await.is_err(), "the record stays");

    let authority = new_authority(&environment);
    let [ours, theirs] = [keys, stolen].map(|keys| AuthorityRotations::new(store.clone(), keys, environment.clone()));
    let begun = ours.begin(authority.clone(), new_authority(&environment), None).await;
    assert!(begun.expect("begun") && theirs.read(Consistency::Linearizable).await.is_err());
    let for_tokens = TokenSecrets { recovery, authority };
    assert_eq!(for_tokens.active().await.expect("read"), new.cluster_key().to_text());
}

#[tokio::test]
async fn a_record_with_the_most_keys_fits_into_a_backup() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    let later: Vec<_> = (1..CLUSTER_KEYS_MAX)
        .map(|_| RecoveryKey::random(&environment))
        .collect();
    let keys = cluster_keys().with(later.iter().map(RecoveryKey::cluster_key));
    let recovery = recovery_with(&store, keys, &environment);
    let mut id = recovery.ensure().await.expect("created");
    for key in &later {
        assert!(recovery.replace(&id, key).await.expect("asked"));
        id = key.id();
    }
    let (record, _) = recovery.record_and_keys().await.expect("read");
    assert!(record.encoded_len() + 1024 < SEALED_HEADER_MAX_BYTES);
}

#[tokio::test]
async fn a_server_notices_that_it_lacks_the_cluster_key() {
    let (store, (_, environment)) = (Arc::new(LocalKv::new()), manual());
    let new = RecoveryKey::random(&environment);
    let keys = [cluster_keys().with([new.cluster_key()].into_iter()), cluster_keys()];
    let [complete, lacking] = keys.map(|keys| recovery_with(&store, keys, &environment));
    for recovery in [complete.clone(), lacking.clone()] {
        trireme_task::spawn(async move { recovery.follow().await });
    }
    let id = complete.ensure().await.expect("created");
    tokio::task::yield_now().await;
    assert_eq!(lacking.require_key(), Ok(()));

    assert!(complete.replace(&id, &new).await.expect("asked"));
    let noticed = async {
        while lacking.require_key().is_ok() {
            tokio::task::yield_now().await;
        }
    };
    let deadline = Duration::from_secs(30);
    tokio::time::timeout(deadline, noticed).await.expect("noticed");
    assert_eq!(complete.require_key(), Ok(()));
}
