//! Tests the work that must continue while a webhook does not answer.

use serde_json::json;
use trireme_admission::Operation;
use trireme_auth::Subresource;
use trireme_kinds::testing::mk_deployment;
use trireme_proto::api::{
    admissionregistration::v1::ValidatingWebhookConfiguration,
    autoscaling::v1::Scale,
    coordination::v1::Lease,
    core::v1::{Node, Secret},
    resource::v1::ResourceClaim,
};

use super::*;
use crate::DeleteOptions;

/// Returns a registry with a webhook for everything, without a server for it.
async fn harness_with_dead_webhook() -> Harness {
    let harness = Harness::new().await;
    let configuration: ValidatingWebhookConfiguration = serde_json::from_value(json!({
        "metadata": {"name": "dead"},
        "webhooks": [{
            "name": "dead.example.com", "clientConfig": {"url": "https://127.0.0.1:1/"}, "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"]}],
        }],
    }))
    .expect("a configuration");
    harness.create(configuration).await.expect("created");
    let registry = harness.registry.clone();
    until(|| registry.waits_for_webhooks(&mk_pod("web"))).await;
    harness
}

#[tokio::test]
async fn the_house_goes_on_with_a_dead_webhook() {
    let harness = harness_with_dead_webhook().await;
    let lease = Lease {
        metadata: mk_meta("leader"),
        ..Lease::default()
    };
    harness.create(lease).await.expect("a lease");
    let node = Node {
        metadata: Some(ObjectMeta {
            name: "n1".to_owned(),
            ..ObjectMeta::default()
        }),
        ..Node::default()
    };
    harness.create(node).await.expect("a node");
    let secret = Secret {
        metadata: mk_meta("key"),
        ..Secret::default()
    };
    let secret = harness.create(secret).await.expect("a secret");
    let deleted = harness
        .registry
        .delete(
            &Permit::system(trireme_world::controller::selection::GARBAGE_COLLECTOR, None),
            ops_of("", "secrets"),
            secret.key(),
            &DeleteOptions::default(),
        )
        .await;
    assert!(deleted.expect("garbage is collected").gone);

    // Objects that the leader's loops make for users are subject to the users' rules.
    let error = harness.create(mk_pod("web")).await.expect_err("refused");
    assert_eq!(error.reason(), Reason::WebhookFailed);
    let words = "Internal error occurred: failed calling webhook \"dead.example.com\": failed to call webhook: Post";
    assert!(error.message().starts_with(words), "{error}");
    let claim = ResourceClaim {
        metadata: mk_meta("gpu"),
        ..ResourceClaim::default()
    };
    assert!(harness.registry.waits_for_webhooks(&claim));
}

#[tokio::test]
async fn requests_of_users_wait_for_webhooks_and_those_of_servers_do_not() {
    let harness = harness_with_dead_webhook().await;
    let waits = async |subject: Subject| {
        let permit = request(subject, Verb::Create, "events", "default", "");
        let (events, key) = ((ops_of("", "events"), Subresource::None), in_default("web.1"));
        let reviewer = harness
            .registry
            .reviewer(&permit, Operation::Create, events, &key, false);
        reviewer.await.expect("no error").is_some()
    };
    assert!(waits(Subject::Admin).await);
    assert!(!waits(Subject::Server("s1".to_owned())).await);
    assert!(!waits(Subject::Node("n1".to_owned())).await);
}

#[tokio::test]
async fn an_autoscaler_waits_for_webhooks() {
    let harness = harness_with_dead_webhook().await;
    harness
        .create(mk_deployment("default", "web", 1))
        .await
        .expect("created");
    let (registry, ops, key) = (&harness.registry, ops_of("apps", "deployments"), in_default("web"));
    assert!(registry.scale_waits_for_webhooks(ops.info(), &key));
    let scaled = registry
        .update_scale(&system(), ops, &key, &Scale::default(), false)
        .await;
    assert_eq!(reason(scaled), Reason::WebhookFailed);
}
