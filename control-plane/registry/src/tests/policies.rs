//! Tests that admission policies refuse requests and change objects.

use serde_json::{Value, json};
use trireme_admission::Operation;
use trireme_auth::Authorizer;
use trireme_kinds::{
    Catalogue,
    testing::{custom_definition, labels, mk_owner, mk_replica_set},
};
use trireme_proto::api::{
    admissionregistration::v1::{
        MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicy,
        ValidatingAdmissionPolicyBinding,
    },
    apps::v1::ReplicaSet,
    core::v1::ConfigMap,
};
use trireme_world::controller::selection;

use super::{migrating::put, *};
use crate::DeleteOptions;

fn new_pods() -> Value {
    json!({"resourceRules": [
        {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}
    ]})
}

#[tokio::test]
async fn a_policy_refuses_pods_by_its_parameters() {
    let harness = Harness::new().await;
    let policy: ValidatingAdmissionPolicy = serde_json::from_value(json!({"metadata": {"name": "names"}, "spec": {
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConstraints": new_pods(),
        "validations": [{"expression": "object.metadata.name != params.data.reserved", "message": "this name is reserved"}],
    }}))
    .expect("a policy");
    let binding: ValidatingAdmissionPolicyBinding =
        serde_json::from_value(json!({"metadata": {"name": "all"}, "spec": {
            "policyName": "names",
            "validationActions": ["Deny"],
            "paramRef": {"name": "names", "parameterNotFoundAction": "Deny"},
        }}))
        .expect("a binding");
    harness.create(policy).await.expect("created");
    harness.create(binding).await.expect("created");
    let registry = harness.registry.clone();
    until(|| registry.waits_for_webhooks(&mk_pod("web"))).await;

    let denied = "denied request: ";
    let error = harness.create(mk_pod("web")).await.expect_err("refused");
    let why = "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction";
    assert!(error.message().ends_with(&format!("{denied}{why}")), "{error}");

    let names = ConfigMap {
        metadata: mk_meta("names"),
        data: [("reserved".to_owned(), "db".to_owned())].into(),
        ..ConfigMap::default()
    };
    harness.create(names).await.expect("created");
    harness.create(mk_pod("web")).await.expect("allowed");
    let error = harness.create(mk_pod("db")).await.expect_err("refused");
    assert_eq!(error.reason(), Reason::Denied);
    let words = "pods \"db\" is forbidden: ValidatingAdmissionPolicy 'names' with binding 'all' denied request: this name is \
                 reserved";
    assert_eq!(error.message(), words);
}

#[tokio::test]
async fn parameters_can_be_of_a_custom_kind() {
    let harness = Harness::new().await;
    let name = "limits.example.com";
    let definition = custom_definition(name, "Limit", &json!({}));
    let kinds = Catalogue::default().after(name, Some(&definition)).expect("a new kind");
    let limits = kinds.by_kind("example.com", "Limit").expect("served");
    let authorizer = Arc::<Authorizer>::default();
    authorizer.serve(&Arc::new(kinds));
    let params = json!({"metadata": {"name": "names", "namespace": "default"}, "spec": {"color": "db"}});
    let params = limits.from_json_value(params).expect("an object");
    put(&harness, limits.info(), "names", params.to_protobuf()).await;
    let policy: ValidatingAdmissionPolicy = serde_json::from_value(json!({"metadata": {"name": "names"}, "spec": {
        "paramKind": {"apiVersion": "example.com/v1", "kind": "Limit"},
        "matchConstraints": new_pods(),
        "validations": [{"expression": "object.metadata.name != params.spec.color", "message": "this name is reserved"}],
    }}))
    .expect("a policy");
    let binding: ValidatingAdmissionPolicyBinding =
        serde_json::from_value(json!({"metadata": {"name": "all"}, "spec": {
            "policyName": "names",
            "validationActions": ["Deny"],
            "paramRef": {"name": "names", "parameterNotFoundAction": "Deny"},
        }}))
        .expect("a binding");
    harness.create(policy).await.expect("created");
    harness.create(binding).await.expect("created");
    let registry = harness.registry.clone();
    until(|| registry.waits_for_webhooks(&mk_pod("web"))).await;

    let permit = system().authorized_by(authorizer);
    for (name, is_allowed) in [("web", true), ("db", false)] {
        let pod = Decoded::internal(Box::new(mk_pod(name)));
        let created = harness.registry.create(&permit, pod, false).await;
        assert_eq!(created.is_ok(), is_allowed, "{name}: {created:?}");
    }
}

#[tokio::test]
async fn a_policy_sees_the_names_in_the_path() {
    let harness = Harness::new().await;
    let mut rules = new_pods();
    rules["resourceRules"][0]["resources"] = json!(["pods", "pods/eviction"]);
    rules["resourceRules"][0]["resourceNames"] = json!(["db"]);
    rules["objectSelector"] = json!({"matchExpressions": [{"key": "exempt", "operator": "DoesNotExist"}]});
    let policy: ValidatingAdmissionPolicy = serde_json::from_value(json!({"metadata": {"name": "names"}, "spec": {
        "matchConstraints": rules,
        "failurePolicy": "Ignore",
        "validations": [{"expression": "object.metadata.namespace != 'default'"}],
    }}))
    .expect("a policy");
    let binding = json!({"metadata": {"name": "all"}, "spec": {"policyName": "names", "validationActions": ["Deny"]}});
    let binding: ValidatingAdmissionPolicyBinding = serde_json::from_value(binding).expect("a binding");
    harness.create(policy).await.expect("created");
    harness.create(binding).await.expect("created");
    let registry = harness.registry.clone();
    until(|| registry.waits_for_webhooks(&mk_pod("db"))).await;

    let permit = admin(Verb::Create, "pods", "default", "db");
    let unnamed = Decoded::internal(Box::new(mk_pod("")));
    assert_eq!(reason(registry.create(&permit, unnamed, false).await), Reason::Denied);

    let permit = admin(Verb::Create, "pods/eviction", "default", "db");
    for (eviction, refusal) in [
        (json!({}), Reason::Denied),
        (json!({"metadata": {"namespace": "other"}}), Reason::BadRequest),
    ] {
        let reviewed = registry.review_order(
            &permit,
            Operation::Create,
            ("policy", "v1", "Eviction"),
            eviction,
            false,
        );
        assert_eq!(reason(reviewed.await), refusal);
    }
}

/// Merges this expression's value into each new pod.
async fn change_new_pods(harness: &Harness, expression: &str) {
    let policy: MutatingAdmissionPolicy = serde_json::from_value(json!({"metadata": {"name": "labels"}, "spec": {
        "matchConstraints": new_pods(),
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}],
        "reinvocationPolicy": "Never",
    }}))
    .expect("a policy");
    let binding: MutatingAdmissionPolicyBinding =
        serde_json::from_value(json!({"metadata": {"name": "all"}, "spec": {"policyName": "labels"}}))
            .expect("a binding");
    harness.create(policy).await.expect("created");
    harness.create(binding).await.expect("created");
    let registry = harness.registry.clone();
    until(|| registry.waits_for_webhooks(&mk_pod("web"))).await;
}

#[tokio::test]
async fn a_policy_changes_pods() {
    let harness = Harness::new().await;
    let expression = "Object{metadata: Object.metadata{labels: {'name': object.metadata.name}}}";
    change_new_pods(&harness, expression).await;
    let pod = harness.create(mk_pod("web")).await.expect("created");
    let labels = &pod.object().expect("a pod").metadata().labels;
    assert_eq!(labels.get("name").map(String::as_str), Some("web"));
}

/// A ReplicaSet that does not find its new pods would make pods without end.
#[tokio::test]
async fn a_policy_cannot_hide_a_pod_from_its_owner() {
    let harness = Harness::new().await;
    let set = harness.create(mk_replica_set("default", "web", 1)).await;
    let set: ReplicaSet = typed(&set.expect("created"));
    let expression = "Object{metadata: Object.metadata{labels: {'app': object.metadata.name}}}";
    change_new_pods(&harness, expression).await;
    let pod = |name: &str| {
        let mut pod = mk_pod(name);
        let meta = pod.metadata.get_or_insert_default();
        meta.labels = labels(&[("app", "web")]);
        meta.owner_references = vec![mk_owner(&set)];
        pod
    };
    harness.create(pod("web")).await.expect("found by its label");
    let error = harness.create(pod("db")).await.expect_err("refused");
    let words = "pods \"db\" is forbidden: a webhook or policy changed it so that the selector of ReplicaSet \"web\" does \
                 not find it";
    assert_eq!(error.message(), words);
    assert_eq!(reason(harness.get_pod("db").await), Reason::NotFound);
}

/// Requires this expression of each creation and deletion of a pod.
async fn require_of_pods(harness: &Harness, expression: &str) {
    let mut rules = new_pods();
    rules["resourceRules"][0]["operations"] = json!(["CREATE", "DELETE"]);
    let policy: ValidatingAdmissionPolicy = serde_json::from_value(json!({"metadata": {"name": "pods"}, "spec": {
        "matchConstraints": rules,
        "validations": [{"expression": expression}],
    }}))
    .expect("a policy");
    let binding = json!({"metadata": {"name": "all"}, "spec": {"policyName": "pods", "validationActions": ["Deny"]}});
    let binding: ValidatingAdmissionPolicyBinding = serde_json::from_value(binding).expect("a binding");
    harness.create(policy).await.expect("created");
    harness.create(binding).await.expect("created");
    let registry = harness.registry.clone();
    until(|| registry.waits_for_webhooks(&mk_pod("web"))).await;
}

#[tokio::test]
async fn a_policy_keeps_an_object_from_the_garbage_collector() {
    let harness = Harness::new().await;
    harness.create(mk_pod("web")).await.expect("created");
    let expression = "request.userInfo.username != 'system:serviceaccount:kube-system:generic-garbage-collector'";
    require_of_pods(&harness, expression).await;
    let (registry, ops, key) = (&harness.registry, ops_of("", "pods"), in_default("web"));
    assert!(registry.deletion_waits_for_webhooks(selection::GARBAGE_COLLECTOR, ops.info(), &key));
    let permit = Permit::system(selection::GARBAGE_COLLECTOR, None);
    let deleted = registry.delete(&permit, ops, &key, &DeleteOptions::default()).await;
    assert_eq!(reason(deleted), Reason::Denied);
}

#[tokio::test]
async fn an_author_must_be_able_to_read_new_parameters() {
    let registry = Harness::new().await.registry;
    let policy = json!({"metadata": {"name": "keys"}, "spec": {"paramKind": {"apiVersion": "v1", "kind": "Secret"}}});
    let policy: ValidatingAdmissionPolicy = serde_json::from_value(policy).expect("a policy");
    let binding = json!({"metadata": {"name": "all"}, "spec": {"policyName": "keys", "paramRef": {"name": "key"}}});
    let binding: MutatingAdmissionPolicyBinding = serde_json::from_value(binding).expect("a binding");
    let reader = admin(Verb::Create, "events", "default", "");
    let other = request(Subject::Node("n1".to_owned()), Verb::Create, "events", "default", "");
    let objects: [&dyn Object; 2] = [&policy, &binding];
    for object in objects {
        for (permit, old, is_allowed) in [
            (&reader, None, true),
            (&other, None, false),
            (&other, Some(object), true),
        ] {
            let checked = registry.require_readable_params(permit, object, old).await;
            assert_eq!(checked.is_ok(), is_allowed, "{object:?}");
        }
    }
}

#[tokio::test]
async fn a_policy_sees_the_grace_period_of_a_deletion() {
    let harness = Harness::new().await;
    harness.create(mk_pod("web")).await.expect("created");
    require_of_pods(&harness, "request.options.gracePeriodSeconds > 0").await;
    let (permit, key) = (admin(Verb::Delete, "pods", "default", "web"), in_default("web"));
    for seconds in [0, 1] {
        let options = DeleteOptions {
            grace_period_seconds: Some(seconds),
            ..DeleteOptions::default()
        };
        let deleted = harness
            .registry
            .delete(&permit, ops_of("", "pods"), &key, &options)
            .await;
        assert_eq!(deleted.is_ok(), seconds > 0, "{deleted:?}");
    }
}

#[tokio::test]
async fn a_policy_sees_a_generated_name() {
    let harness = Harness::new().await;
    require_of_pods(&harness, "request.name == object.metadata.name").await;
    let mut pod = mk_pod("");
    pod.metadata.get_or_insert_default().generate_name = "web-".into();
    harness.create(pod).await.expect("allowed");
}

#[tokio::test]
async fn policies_see_mirror_pods_and_give_them_no_secret() {
    let harness = Harness::new().await;
    let patch = "[JSONPatch{op: 'add', path: '/spec/imagePullSecrets', value: [{'name': 'key'}]}]";
    let policy: MutatingAdmissionPolicy = serde_json::from_value(json!({"metadata": {"name": "pull"}, "spec": {
        "matchConstraints": new_pods(),
        "matchConditions": [{"name": "one", "expression": "object.metadata.name == 'changed'"}],
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}],
    }}))
    .expect("a policy");
    let binding = json!({"metadata": {"name": "all"}, "spec": {"policyName": "pull"}});
    let binding: MutatingAdmissionPolicyBinding = serde_json::from_value(binding).expect("a binding");
    harness.create(policy).await.expect("created");
    harness.create(binding).await.expect("created");
    harness
        .create(trireme_kinds::testing::mk_node("n1"))
        .await
        .expect("created");
    until(|| harness.registry.waits_for_webhooks(&mk_pod("web"))).await;

    let permit = request(Subject::Node("n1".to_owned()), Verb::Create, "pods", "default", "");
    for (name, refusal) in [("plain", None), ("changed", Some(Reason::Forbidden))] {
        let mut pod = mk_pod(name);
        pod.metadata.get_or_insert_default().annotations = labels(&[("kubernetes.io/config.mirror", "1")]);
        pod.spec.get_or_insert_default().node_name = "n1".to_owned();
        let created = harness
            .registry
            .create(&permit, Decoded::internal(Box::new(pod)), false)
            .await;
        assert_eq!(created.as_ref().err().map(ApiError::reason), refusal, "{created:?}");
    }
}
