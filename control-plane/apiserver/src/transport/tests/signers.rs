//! Tests who may write the trust bundles of a signer.

use serde_json::{Value, json};

use super::{
    attackers::{Caller, create_default_roles},
    *,
};

const BUNDLES: &str = "/apis/certificates.k8s.io/v1beta1/clustertrustbundles";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Gives a user these rules in all namespaces.
pub(super) async fn grant(server: &TestServer, name: &str, rules: &Value) {
    let admin = Caller::certified(Profile::admin());
    let role = json!({"metadata": {"name": name}, "rules": rules});
    let binding = json!({
        "metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
    });
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let (code, answer) = admin.ask(server, &format!("POST {ROLES}/{resource}"), &object).await;
        assert_eq!(code, 201, "{answer}");
    }
}

#[tokio::test]
async fn trust_bundles_of_a_signer_need_its_permission() {
    let server = TestServer::start().await;
    create_default_roles(&server).await;
    let writes = json!({
        "apiGroups": ["certificates.k8s.io"], "resources": ["clustertrustbundles"], "verbs": ["create", "get", "patch"],
    });
    let attests = json!({
        "apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": ["example.com/*"],
        "verbs": ["attest"],
    });
    for (name, rules) in [("ann", json!([writes, attests])), ("bob", json!([writes]))] {
        grant(&server, name, &rules).await;
    }
    let bundle = |name: &str, signer: &str| {
        let spec = json!({"signerName": signer, "trustBundle": server.authority.certificate_pem()});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let (ann, bob) = (Caller::person("ann"), Caller::person("bob"));
    let own = "kubernetes.io:kube-apiserver-serving:forged";
    for (caller, name, signer, expected) in [
        (&ann, "example.com:a:1", "example.com/a", 201),
        (&ann, own, "kubernetes.io/kube-apiserver-serving", 403),
        (&bob, "example.com:a:2", "example.com/a", 403),
        (&bob, "plain", "", 201),
    ] {
        let (code, answer) = caller
            .ask(&server, &format!("POST {BUNDLES}"), &bundle(name, signer))
            .await;
        assert_eq!(code, expected, "{name}: {answer}");
    }
    let patch = async |caller: &Caller, change: &Value| {
        let path = format!("PATCH {BUNDLES}/example.com:a:1");
        caller.ask(&server, &path, &json!({"metadata": change})).await.0
    };
    let labels = json!({"labels": {"stage": "live"}});
    assert_eq!(patch(&bob, &labels).await, 403);
    assert_eq!(patch(&ann, &labels).await, 200);
    // The garbage collector and others must be able to release the object.
    assert_eq!(patch(&bob, &json!({"finalizers": ["example.com/hold"]})).await, 200);
}
