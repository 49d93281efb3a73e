//! Tests that Secrets are plain for clients and encrypted in the store.

use bytes::Bytes;
use trireme_base::limits;
use trireme_kv::{Consistency, KeyRange, Op, RangeRequest, Txn};
use trireme_pki::encryption::{OVERHEAD_BYTES, key_id_of};
use trireme_proto::api::core::v1::Secret;

use super::*;
use crate::{WatchChange, WatchRequest, stored::encode};

const PLACE: &str = "/registry/core/secrets/default/db";

fn secret(password: &'static str) -> Secret {
    Secret {
        metadata: mk_meta("db"),
        data: [("password".to_owned(), password.into())].into(),
        ..Secret::default()
    }
}

async fn stored_value(harness: &Harness) -> Bytes {
    let request = RangeRequest::latest(KeyRange::key(PLACE));
    let found = harness.kv.range(request, Consistency::Serializable).await;
    found.expect("read").kvs.pop().expect("there").value
}

#[tokio::test]
async fn clients_see_what_the_store_hides() {
    let harness = Harness::new().await;
    let created = harness.create(secret("open sesame")).await.expect("created");
    let value = stored_value(&harness).await;
    assert!(key_id_of(&value).is_some(), "{value:?}");
    assert!(!value.windows(6).any(|bytes| bytes == b"sesame"), "{value:?}");

    let (permit, secrets) = (system(), ops_of("", "secrets"));
    let read = harness.get("", "secrets", &in_default("db")).await.expect("there");
    assert_eq!(
        read.to_protobuf().expect("readable"),
        created.to_protobuf().expect("readable")
    );
    let page = harness.registry.list(&permit, secrets, &everything()).await;
    assert_eq!(typed::<Secret>(&page.expect("listed").items[0]), typed(&created));
    let watched = WatchRequest {
        namespace: "default".to_owned(),
        name: String::new(),
        selection: Selection::everything(),
        start: created.revision() - 1,
        bookmarks: false,
    };
    let mut watch = harness
        .registry
        .watch(&permit, secrets, watched)
        .await
        .expect("a watch");
    let WatchChange::Added(told) = watch.next().await.expect("a change") else {
        panic!("the first change is a creation")
    };
    assert_eq!(typed::<Secret>(&told), typed(&created));
}

/// Each encryption of a value differs, but writing back what was read changes nothing (I10).
#[tokio::test]
async fn an_unchanged_secret_is_not_written_again() {
    let harness = Harness::new().await;
    let created = harness.create(secret("open sesame")).await.expect("created");
    let before = stored_value(&harness).await;
    let same = Decoded::internal(Box::new(typed::<Secret>(&created)));
    let updated = harness.registry.update(&system(), same, false).await.expect("updated");
    assert_eq!(updated.stored.revision(), created.revision());
    assert_eq!(stored_value(&harness).await, before);
}

#[tokio::test]
async fn a_damaged_secret_is_refused_with_the_cause() {
    let harness = Harness::new().await;
    harness.create(secret("open sesame")).await.expect("created");
    harness.create(mk_config_map("other")).await.expect("created");
    let mut value = stored_value(&harness).await.to_vec();
    *value.last_mut().expect("not empty") ^= 1;
    let damage = Txn {
        success: vec![Op::put(PLACE, value)],
        ..Txn::default()
    };
    harness.kv.txn(damage, None).await.expect("written");
    let read = harness.get("", "secrets", &in_default("db")).await.expect("there");
    for outcome in [
        read.to_protobuf().map(drop),
        read.to_json().map(drop),
        read.object().map(drop),
    ] {
        let error = outcome.expect_err("refused");
        assert!(error.message().contains("cannot be decrypted"), "{error}");
    }
    let other = harness.get("", "configmaps", &in_default("other")).await;
    other.expect("there").to_json().expect("readable");
}

#[test]
fn an_encrypted_secret_fits_into_the_store() {
    let mut large = secret("x");
    let mut encoded = |bytes: usize| {
        large.data.insert("more".to_owned(), vec![7; bytes].into());
        encode(&mut large)
    };
    let beside = encoded(1_000_000).expect("small enough").len() - 1_000_000;
    let most = limits::OBJECT_MAX_BYTES - limits::DELETION_RESERVE_BYTES - OVERHEAD_BYTES;
    assert_eq!(encoded(most - beside).expect("at the limit").len(), most);
    assert_eq!(reason(encoded(most - beside + 1)), Reason::RequestEntityTooLarge);
}
