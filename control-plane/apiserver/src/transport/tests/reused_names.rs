//! Tests that the tenant of a namespace reads nothing of a deleted namespace with the same name.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use http_body_util::BodyExt;
use serde_json::json;
use trireme_base::limits::USER_VALIDITY_DEFAULT;
use trireme_proto::v1::{HistoryRequest, ResourceRef};

use super::{
    attackers::{Caller, cluster},
    *,
};

const BANK: &str = "/api/v1/namespaces/bank";

#[tokio::test]
async fn a_new_tenant_reads_no_secret_of_the_former_one() {
    let server = cluster().await;
    let named = |name: &str| json!({"metadata": {"name": name}});
    let binding = json!({"metadata": {"name": "edit"}, "roleRef": {"kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "User", "name": "ann"}]});
    let mut revisions = Vec::new();
    for (line, body) in [
        (format!("GET {BANK}/secrets"), json!({})),
        (format!("DELETE {BANK}/secrets/key"), json!({})),
        (format!("DELETE {BANK}"), json!({})),
        (format!("PUT {BANK}/finalize"), named("bank")),
        ("POST /api/v1/namespaces".to_owned(), named("bank")),
        (
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/bank/rolebindings".to_owned(),
            binding,
        ),
        (format!("POST {BANK}/secrets"), named("key")),
    ] {
        let (code, response) = Caller::certified(Profile::admin()).ask(&server, &line, &body).await;
        assert!(code < 300, "{line}: {response}");
        revisions.push(
            response["metadata"]["resourceVersion"]
                .as_str()
                .and_then(|text| text.parse::<i64>().ok()),
        );
    }
    let [former, created] = [0, 4].map(|step| revisions[step].expect("a revision"));
    let ann = || Profile::user("ann", &[], USER_VALIDITY_DEFAULT).expect("a profile");

    for (profile, revision, is_refused) in [
        (ann(), former, true),
        (ann(), created, false),
        (Profile::admin(), former, false),
    ] {
        let caller = Caller::certified(profile);
        let token = json!({"v": "meta.k8s.io/v1", "rv": revision, "start": "a"});
        for query in [
            format!("resourceVersion={revision}&resourceVersionMatch=Exact"),
            format!("limit=5&continue={}", URL_SAFE_NO_PAD.encode(token.to_string())),
            format!("watch=1&resourceVersion={revision}"),
        ] {
            let response = caller
                .send(&server, &format!("GET {BANK}/secrets?{query}"), &json!({}))
                .await;
            let first = response.into_body().frame().await.expect("a body").expect("a frame");
            let text = String::from_utf8_lossy(first.data_ref().expect("data"));
            let expected = if is_refused {
                "too old resource version"
            } else {
                r#""kind":"Secret"#
            };
            assert!(text.contains(expected), "{query}: {text}");
        }
    }

    // `deputy` may list as `auditor` only in this namespace.
    let rule = |verb: &str, group: &str, resource: &str| json!({"verbs": [verb], "apiGroups": [group], "resources": [resource]});
    for (user, scope, rule) in [
        ("auditor", "cluster", rule("list", "", "secrets")),
        (
            "deputy",
            "cluster",
            rule("impersonate:user-info", "authentication.k8s.io", "users"),
        ),
        (
            "deputy",
            "namespaces/bank/",
            rule("impersonate-on:user-info:list", "", "secrets"),
        ),
    ] {
        let kind = if scope == "cluster" { "ClusterRole" } else { "Role" };
        let object = json!({"metadata": {"name": user}, "rules": [rule], "roleRef": {"kind": kind, "name": user},
            "subjects": [{"kind": "User", "name": user}]});
        for resource in ["roles", "rolebindings"] {
            let line = format!("POST /apis/rbac.authorization.k8s.io/v1/{scope}{resource}");
            assert_eq!(
                Caller::certified(Profile::admin()).ask(&server, &line, &object).await.0,
                201
            );
        }
    }
    let line =
        format!("GET {BANK}/secrets?resourceVersion={former}&resourceVersionMatch=Exact Impersonate-User: auditor");
    let permitted = async {
        loop {
            match Caller::person("deputy").ask(&server, &line, &json!({})).await.0 {
                403 => {}
                code => return code,
            }
        }
    };
    assert_eq!(tokio::time::timeout(Duration::from_secs(20), permitted).await, Ok(410));

    for (profile, versions) in [(ann(), 1), (Profile::admin(), 3)] {
        let resource = ResourceRef {
            resource: "secrets".to_owned(),
            namespace: "bank".to_owned(),
            name: "key".to_owned(),
            ..ResourceRef::default()
        };
        let request = HistoryRequest {
            resource: Some(resource),
            ..HistoryRequest::default()
        };
        let (mut resources, _) = server.client(Some(&profile)).resources().await.expect("connected");
        let history = resources.history(request).await.expect("permitted").into_inner();
        assert_eq!(history.versions.len(), versions);
    }

    // The tenant's binding stays if its namespace is finalized by force.
    for (line, body) in [
        (format!("DELETE {BANK}"), json!({})),
        (format!("PUT {BANK}/finalize"), named("bank")),
    ] {
        assert_eq!(
            Caller::certified(Profile::admin()).ask(&server, &line, &body).await.0,
            200
        );
    }
    let line = format!("GET {BANK}/secrets?resourceVersion={former}&resourceVersionMatch=Exact");
    assert_eq!(Caller::certified(ann()).ask(&server, &line, &json!({})).await.0, 410);
}
