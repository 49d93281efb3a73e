//! Tests the migration of objects that an older release stored in another form.

use bytes::Bytes;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::kind::Kind;
use trireme_kv::{Op, Txn};
use trireme_proto::api::apps::v1::Deployment;

use super::{updating::mk_deployment, *};
use crate::object_range;

/// Stores an object as it is.
pub(super) async fn put(harness: &Harness, info: &KindInfo, name: &str, value: Bytes) {
    let range = object_range(info, &in_default(name));
    let put = Txn {
        success: vec![Op::put(range.start, value)],
        ..Txn::default()
    };
    harness.kv.txn(put, None).await.expect("stored");
}

#[tokio::test]
async fn objects_get_the_present_form_once() {
    let harness = Harness::new().await;
    let new = harness.create(mk_deployment("new")).await.expect("created");
    put(&harness, &Deployment::INFO, "old", mk_deployment("old").to_protobuf()).await;
    let get = async |name| {
        harness
            .get("apps", "deployments", &in_default(name))
            .await
            .expect("there")
    };

    let migrated = harness.registry.migrate(&system(), &Deployment::INFO).await;
    let old = get("old").await;
    assert_eq!(migrated.expect("migrated"), old.revision());
    let spec = typed::<Deployment>(&old).spec.expect("present");
    assert_eq!(spec.progress_deadline_seconds, Some(600), "a default");
    assert_eq!(get("new").await.revision(), new.revision(), "it had this form");

    let again = harness.registry.migrate(&system(), &Deployment::INFO).await;
    assert_eq!(again.expect("nothing is left to do"), 0);
    assert_eq!(harness.revision(), old.revision());
}

#[tokio::test]
async fn an_unreadable_object_does_not_stop_the_others() {
    let harness = Harness::new().await;
    put(&harness, &Deployment::INFO, "broken", Bytes::from_static(b"\xff")).await;
    put(&harness, &Deployment::INFO, "old", mk_deployment("old").to_protobuf()).await;
    let before = harness.revision();
    let migrated = harness.registry.migrate(&system(), &Deployment::INFO).await;
    let error = migrated.expect_err("one is broken");
    assert_eq!(error.reason(), Reason::BadRequest, "another attempt is useless");
    assert!(error.message().contains("default/broken"), "{error}");
    assert_eq!(harness.revision(), before + 1);
}
