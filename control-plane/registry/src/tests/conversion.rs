//! Tests that the leader's loops do not wait for the webhook that converts custom objects, and the scale of such objects.

use serde_json::{Value, json};
use trireme_kinds::{
    custom::{CustomKind, requested},
    object::KindOps,
    testing::custom_definition,
};

use super::{migrating::put, *};
use crate::DeleteOptions;

/// Returns the storage version and an older version of a kind whose webhook does not answer.
fn versions() -> (&'static CustomKind, &'static CustomKind) {
    let version = |name: &str, field: &str| {
        let spec = json!({"type": "object", "properties": {field: {"type": "string"}}});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
        json!({"name": name, "served": true, "storage": name == "v2", "schema": schema})
    };
    let webhook = json!({"clientConfig": {"url": "https://127.0.0.1:1/"}, "conversionReviewVersions": ["v1"]});
    let changes = json!({"spec": {
        "versions": [version("v1", "old"), version("v2", "new")],
        "conversion": {"strategy": "Webhook", "webhook": webhook},
    }});
    let stored = requested(&custom_definition("gates.example.com", "Gate", &changes)).stored();
    (stored, stored.in_version("v1").expect("a version"))
}

async fn read(harness: &Harness, kind: &'static CustomKind) -> Result<Value, ApiError> {
    let read = harness
        .registry
        .get(&system(), kind, &in_default("a"), ReadFrom::Latest)
        .await?;
    Ok(serde_json::from_slice(&read.to_json()?).expect("JSON"))
}

#[tokio::test]
async fn loops_change_and_delete_objects_in_the_version_in_which_they_are_stored() {
    let harness = Harness::new().await;
    let (newer, older) = versions();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "1"});
    let gate = json!({
        "metadata": {"name": "a", "namespace": "default", "uid": "7", "ownerReferences": [owner]}, "spec": {"old": "x"},
    });
    let gate = older.from_json_value(gate).expect("an object");
    put(&harness, older.info(), "a", gate.to_protobuf()).await;
    let error = read(&harness, newer).await.expect_err("the webhook is dead");
    assert_eq!(error.reason(), Reason::WebhookFailed);
    assert!(error.message().contains("example.com/v1, Kind=Gate"), "{error}");

    // The garbage collector knows the object by the version that the world shows.
    let mut orphan = gate.clone_object();
    orphan.metadata_mut().owner_references.clear();
    let changed = harness.registry.update_metadata(&system(), &*orphan).await;
    changed.expect("changed");
    let read = read(&harness, older).await.expect("it is of this version");
    assert_eq!(
        (&read["metadata"]["ownerReferences"], &read["spec"]),
        (&Value::Null, &json!({"old": "x"}))
    );
    let deleted = harness
        .registry
        .delete(&system(), newer, &in_default("a"), &DeleteOptions::default())
        .await;
    assert!(deleted.expect("deleted").gone);
}

#[tokio::test]
async fn a_custom_object_without_replicas_can_be_scaled() {
    let harness = Harness::new().await;
    let spec = json!({"type": "object", "properties": {"size": {"type": "integer"}}});
    let version = json!({"name": "v1", "served": true, "storage": true,
        "subresources": {"scale": {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}},
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}});
    let changes = json!({"spec": {"versions": [version]}});
    let kind = requested(&custom_definition("pools.example.com", "Pool", &changes)).stored();
    let pool = kind.from_json_value(json!({"metadata": {"name": "a", "namespace": "default", "uid": "7"}}));
    put(&harness, kind.info(), "a", pool.expect("an object").to_protobuf()).await;
    let (permit, key) = (system(), in_default("a"));
    for (patch, expected) in [("{}", None), (r#"{"spec":{"replicas":3}}"#, Some(3))] {
        let patch = updating::patch_request(trireme_apimachinery::patch::PatchType::Merge, patch);
        let scaled = harness.registry.patch_scale(&permit, kind, &key, &patch).await;
        let replicas = scaled
            .ok()
            .and_then(|((scale, _), _)| scale.spec)
            .map(|spec| spec.replicas);
        assert_eq!(replicas, expected);
    }
    assert_eq!(read(&harness, kind).await.expect("stored")["spec"]["size"], 3);
}
