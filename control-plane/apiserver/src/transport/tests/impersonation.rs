//! Tests constrained impersonation (KEP-5284). `ann` has the role `edit` in `shop`, and `robot` has `view`.

use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::{
    attackers::{Caller, cluster},
    *,
};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const PODS: &str = "/api/v1/namespaces/shop/pods";
const AS_ANN: &str = "Impersonate-User: ann";

/// Gives the user `deputy` one rule in all namespaces.
async fn grant(server: &TestServer, name: &str, rule: Value) {
    let admin = Caller::certified(Profile::admin());
    let role = json!({"metadata": {"name": name}, "rules": [rule]});
    let binding = json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "User", "name": "deputy"}]});
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let (code, answer) = admin.ask(server, &format!("POST {RBAC}/{resource}"), &object).await;
        assert_eq!(code, 201, "{answer}");
    }
    // Permissions for headers are not awaited, but those of a review are.
    let (verb, reviews) = (
        &rule["verbs"][0],
        "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
    );
    let access = json!({"verb": verb, "group": rule["apiGroups"][0], "resource": rule["resources"][0],
        "name": rule["resourceNames"][0]});
    let (deputy, review) = (
        Caller::person("deputy"),
        json!({"spec": {"resourceAttributes": access}}),
    );
    let granted = async { while deputy.ask(server, reviews, &review).await.1["status"]["allowed"] != true {} };
    tokio::time::timeout(Duration::from_secs(20), granted)
        .await
        .expect("granted");
}

async fn may_name(server: &TestServer, mode: &str, resource: &str, names: &[&str]) {
    let rule = json!({"apiGroups": ["authentication.k8s.io"], "resources": [resource], "resourceNames": names,
        "verbs": [format!("impersonate:{mode}")]});
    grant(server, &format!("name-{resource}"), rule).await;
}

async fn may_act(server: &TestServer, mode: &str, verb: &str, resource: &str) {
    let rule = json!({"apiGroups": [""], "resources": [resource], "verbs": [format!("impersonate-on:{mode}:{verb}")]});
    grant(server, &format!("{mode}-{verb}-{resource}"), rule).await;
}

async fn ask(server: &TestServer, line: &str) -> (u16, Value) {
    Caller::person("deputy").ask(server, line, &json!({})).await
}

#[tokio::test]
async fn a_deputy_needs_the_user_the_action_and_the_users_permission() {
    let server = cluster().await;
    may_act(&server, "user-info", "list", "pods").await;
    assert_eq!(ask(&server, &format!("GET {PODS} {AS_ANN}")).await.0, 403);
    may_name(&server, "user-info", "users", &["ann"]).await;
    may_name(&server, "user-info", "groups", &[]).await;
    for (line, code) in [
        (format!("GET {PODS} {AS_ANN}"), 200),
        (format!("GET {PODS} {AS_ANN}; Impersonate-Group: devs"), 200),
        (format!("GET {PODS}"), 403),
        (format!("GET {PODS} Impersonate-User: bob"), 403),
        (format!("GET {PODS} {AS_ANN}; Impersonate-Group: system:masters"), 403),
        (format!("GET {PODS} {AS_ANN}; Impersonate-Uid: 1"), 403),
        (
            format!("GET {PODS} Impersonate-User: system:serviceaccount:shop:robot"),
            403,
        ),
        (format!("GET /api/v1/namespaces/bank/pods {AS_ANN}"), 403),
        (format!("GET /api/v1/namespaces/shop/secrets {AS_ANN}"), 403),
        (format!("GET {PODS}/web {AS_ANN}"), 403),
        (format!("GET {PODS}?watch=1 {AS_ANN}"), 403),
        (format!("GET /apis {AS_ANN}"), 403),
        (
            format!("POST /apis/authentication.k8s.io/v1/selfsubjectreviews {AS_ANN}"),
            403,
        ),
    ] {
        let (answered, body) = ask(&server, &line).await;
        assert_eq!(answered, code, "{line}: {body}");
    }
    let (code, refusal) = ask(&server, &format!("DELETE {PODS}/web {AS_ANN}")).await;
    let message = refusal["message"].as_str().unwrap_or_default();
    assert_eq!(code, 403);
    assert!(
        message.contains(r#"User "deputy" cannot impersonate-on:user-info:delete resource "pods""#),
        "{message}"
    );
}

#[tokio::test]
async fn a_node_gets_its_group_and_no_more_than_the_action() {
    let server = cluster().await;
    may_name(&server, "arbitrary-node", "nodes", &["n1"]).await;
    may_act(&server, "user-info", "list", "pods").await;
    let list = |node| format!("GET {PODS}?fieldSelector=spec.nodeName%3D{node} Impersonate-User: system:node:{node}");
    assert_eq!(ask(&server, &list("n1")).await.0, 403);
    may_act(&server, "arbitrary-node", "list", "pods").await;
    assert_eq!(ask(&server, &list("n1")).await.0, 200);
    assert_eq!(ask(&server, &list("n2")).await.0, 403);
}

#[tokio::test]
async fn a_watch_ends_with_the_permission_for_its_action() {
    let server = cluster().await;
    may_name(&server, "user-info", "users", &["ann"]).await;
    may_act(&server, "user-info", "watch", "pods").await;
    let line = format!("GET {PODS}?watch=1 {AS_ANN}");
    let watch = Caller::person("deputy").send(&server, &line, &json!({})).await;
    assert_eq!(watch.status(), 200);
    let revoke = format!("DELETE {RBAC}/clusterrolebindings/user-info-watch-pods");
    Caller::certified(Profile::admin())
        .ask(&server, &revoke, &json!({}))
        .await;
    let ended = tokio::time::timeout(Duration::from_secs(20), watch.into_body().collect()).await;
    assert!(ended.is_ok(), "the watch goes on");
}
