//! Tests who may open WebSockets, for which browsers send their token in a subprotocol.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::json;

use super::{
    attackers::{Caller, cluster, token_of},
    *,
};

const UPGRADE: &str = "connection: Upgrade; upgrade: websocket; sec-websocket-version: 13; \
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==";

#[tokio::test]
async fn a_browser_sends_its_token_in_a_subprotocol() {
    let server = cluster().await;
    let token = token_of(&server, "shop", "robot", json!({})).await;
    let stranger = Caller::default();
    let (good, wrong) = (URL_SAFE_NO_PAD.encode(&token), URL_SAFE_NO_PAD.encode("wrong"));
    let prefix = "base64url.bearer.authorization.k8s.io.";
    for (protocols, expected) in [
        (format!("{prefix}{good}, v5.channel.k8s.io"), 200),
        (format!("{prefix}{wrong}, v5.channel.k8s.io"), 401),
        (format!("{prefix}{good}"), 401),
        ("v5.channel.k8s.io".to_owned(), 401),
    ] {
        let line = format!("GET /api/v1/namespaces/shop/pods/web {UPGRADE}; sec-websocket-protocol: {protocols}");
        let (code, answer) = stranger.ask(&server, &line, &json!({})).await;
        assert_eq!(code, expected, "{protocols}: {answer}");
    }
}

#[tokio::test]
async fn who_may_only_read_runs_no_commands() {
    let server = cluster().await;
    let admin = Caller::certified(Profile::admin());
    for (name, verbs) in [("reader", json!(["get"])), ("operator", json!(["get", "create"]))] {
        let rules = json!([{"apiGroups": [""], "resources": ["pods/exec", "pods/portforward"], "verbs": verbs}]);
        let role = json!({"metadata": {"name": name}, "rules": rules});
        let binding = json!({
            "metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name},
        });
        for (resource, object) in [("roles", role), ("rolebindings", binding)] {
            let path = format!("POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/{resource}");
            let (code, answer) = admin.ask(&server, &path, &object).await;
            assert_eq!(code, 201, "{answer}");
        }
    }
    for target in ["exec?command=sh", "portforward?ports=80"] {
        let line = format!("GET /api/v1/namespaces/shop/pods/web/{target} {UPGRADE}");
        // The pod runs on no node, which only who may open the stream learns.
        for (name, expected) in [("reader", 403), ("operator", 400)] {
            let (code, answer) = Caller::person(name).ask(&server, &line, &json!({})).await;
            assert_eq!(code, expected, "{name} {target}: {answer}");
        }
    }
}
