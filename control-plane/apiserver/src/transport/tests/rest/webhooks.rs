//! Tests admission webhooks: real HTTPS servers, which run in these tests.

use axum::{
    Router,
    body::Body,
    extract::{Request as Received, State},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use trireme_base::limits::WEBHOOK_RESPONSE_MAX_BYTES;

use super::{https::HttpsServer, *};

const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1";

/// A webhook. The path of a request selects its response.
struct Hook {
    server: HttpsServer,
    reviews: Reviews,
}

/// Requests that a webhook got.
type Reviews = Arc<Mutex<Vec<Value>>>;

impl Hook {
    async fn start() -> Self {
        let reviews = Reviews::default();
        let router = Router::new().fallback(answer).with_state(reviews.clone());
        let server = HttpsServer::start(router).await;
        Self { server, reviews }
    }

    /// The address of a path.
    fn client(&self, path: &str) -> Value {
        self.server.client(path)
    }

    /// The last request for a path.
    fn last(&self, path: &str) -> Value {
        let reviews = self.reviews.lock().expect("no panic");
        let last = reviews.iter().rev().find(|review| review["path"] == path);
        last.expect("a request")["review"]["request"].clone()
    }
}

async fn answer(State(reviews): State<Reviews>, request: Received) -> Response {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.expect("a body").to_bytes();
    let review: Value = serde_json::from_slice(&body).expect("JSON");
    let uid = review["request"]["uid"].clone();
    let patch = |value: Value| STANDARD.encode(value.to_string());
    let response = match path.as_str() {
        "/slow" => std::future::pending().await,
        "/redirect" => return (StatusCode::FOUND, [("location", "https://localhost:1/")]).into_response(),
        "/broken" => return (StatusCode::INTERNAL_SERVER_ERROR, "out of order").into_response(),
        "/large" => return Body::from(vec![b' '; WEBHOOK_RESPONSE_MAX_BYTES + 1]).into_response(),
        "/deny" => json!({"allowed": false, "status": {"code": 409, "reason": "Busy", "message": "not now"}}),
        "/label" => json!({"allowed": true, "patchType": "JSONPatch",
            "patch": patch(json!([{"op": "add", "path": "/metadata/labels", "value": {"hooked": "yes"}}]))}),
        _ => json!({"allowed": true, "warnings": ["be careful"], "auditAnnotations": {"seen": "yes"}}),
    };
    reviews
        .lock()
        .expect("no panic")
        .push(json!({"path": path, "review": review}));
    let mut response = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    response["response"]["uid"] = uid;
    Body::from(response.to_string()).into_response()
}

/// A configuration with one webhook for everything, with changes.
#[expect(clippy::needless_pass_by_value, reason = "callers write JSON in place")]
fn configuration(kind: &str, name: &str, client: Value, changes: Value) -> Value {
    let mut hook = json!({
        "name": format!("{name}.example.com"), "clientConfig": client, "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["*"]}],
    });
    for (field, value) in changes.as_object().expect("fields") {
        hook[field] = value.clone();
    }
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": format!("{kind}WebhookConfiguration"),
        "metadata": {"name": name}, "webhooks": [hook],
    })
}

async fn configure(admin: &Http<'_>, configuration: &Value) {
    let plural = match configuration["kind"].as_str() {
        Some("MutatingWebhookConfiguration") => "mutatingwebhookconfigurations",
        _ => "validatingwebhookconfigurations",
    };
    admin
        .post(&format!("{CONFIGURATIONS}/{plural}"), configuration)
        .await
        .good();
}

/// Creates an object without storing it, until the answer has this code and these words. Webhooks apply soon after they are
/// configured.
async fn tried(admin: &Http<'_>, code: u16, words: &str) -> Reply {
    let mut last = String::new();
    let trying = async {
        loop {
            let reply = admin
                .post(&format!("{MAPS}?dryRun=All"), &config_map("tried", "x"))
                .await;
            if reply.code == code && reply.text().contains(words) {
                return reply;
            }
            last = reply.text();
        }
    };
    let reply = tokio::time::timeout(PATIENCE, trying).await;
    reply.unwrap_or_else(|_| panic!("{code} {words}: {last}"))
}

#[tokio::test]
async fn webhooks_change_and_refuse_objects() {
    let (server, hook) = (TestServer::start().await, Hook::start().await);
    let admin = Http::admin(&server);
    // A deletion has nothing to label.
    let writes = json!({"rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["CREATE", "UPDATE"]}]});
    configure(
        &admin,
        &configuration("Mutating", "label", hook.client("/label"), writes),
    )
    .await;
    tried(&admin, 201, "hooked").await;
    let warning = json!({"rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}]});
    configure(
        &admin,
        &configuration("Validating", "warn", hook.client("/warn"), warning),
    )
    .await;
    let warned = async { while !tried(&admin, 201, "").await.header("warning").contains("be careful") {} };
    tokio::time::timeout(PATIENCE, warned).await.expect("a warning");

    let path = format!("{MAPS}?fieldManager=me");
    let made = admin.post(&path, &config_map("settings", "x")).await.good().json();
    assert_eq!(made["metadata"]["labels"], json!({"hooked": "yes"}));
    let owners = made["metadata"]["managedFields"].to_string();
    assert!(owners.contains("f:note") && !owners.contains("f:hooked"), "{owners}");
    let seen = hook.last("/label");
    assert_eq!(
        (
            &seen["operation"],
            &seen["name"],
            &seen["namespace"],
            &seen["dryRun"],
            &seen["oldObject"]
        ),
        (
            &json!("CREATE"),
            &json!("settings"),
            &json!("default"),
            &json!(false),
            &Value::Null
        )
    );
    assert_eq!(seen["kind"], json!({"group": "", "version": "v1", "kind": "ConfigMap"}));
    assert_eq!(
        seen["resource"],
        json!({"group": "", "version": "v1", "resource": "configmaps"})
    );
    assert_eq!(seen["object"]["data"], json!({"note": "x"}));
    assert_eq!(seen["object"]["metadata"]["uid"], Value::Null, "it gets one later");
    assert_eq!(seen["options"]["fieldManager"], "me");
    assert_eq!(hook.last("/warn")["object"]["metadata"]["uid"], made["metadata"]["uid"]);

    let change = json!({"rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["UPDATE", "DELETE"]}]});
    configure(
        &admin,
        &configuration("Validating", "deny", hook.client("/deny"), change),
    )
    .await;
    let settings = format!("{MAPS}/settings");
    let denied = async {
        loop {
            let reply = admin
                .send(
                    Method::PATCH,
                    &settings,
                    "application/merge-patch+json",
                    r#"{"data":{"note":"y"}}"#,
                )
                .await;
            if reply.code != 200 {
                return reply;
            }
        }
    };
    let denied = tokio::time::timeout(PATIENCE, denied).await.expect("it applies");
    let words = "admission webhook \"deny.example.com\" denied the request: not now";
    assert_status(&denied, StatusCode::CONFLICT, "Busy", words);
    assert_status(&admin.delete(&settings).await, StatusCode::CONFLICT, "Busy", words);
    let seen = hook.last("/deny");
    assert_eq!((&seen["operation"], &seen["object"]), (&json!("DELETE"), &Value::Null));
    assert_eq!(seen["oldObject"]["metadata"]["uid"], made["metadata"]["uid"]);
    // No webhook can keep its own configuration from being repaired.
    let own = format!("{CONFIGURATIONS}/validatingwebhookconfigurations/deny");
    admin.delete(&own).await.good();
    let deleted = async { while admin.delete(&settings).await.code != 200 {} };
    tokio::time::timeout(PATIENCE, deleted).await.expect("it may go");
}

#[tokio::test]
async fn a_webhook_that_does_not_answer_decides_by_its_policy() {
    let (server, hook) = (TestServer::start().await, Hook::start().await);
    let admin = Http::admin(&server);
    let failed = "Internal error occurred: failed calling webhook \\\"x.example.com\\\": failed to call webhook: ";
    let nowhere = json!({"url": "https://127.0.0.1:1/"});
    for (client, policy, code, words) in [
        (hook.client("/slow"), "Fail", 500, "context deadline exceeded"),
        (hook.client("/slow"), "Ignore", 201, ""),
        (hook.client("/redirect"), "Fail", 500, "which is not followed"),
        (
            hook.client("/broken"),
            "Fail",
            500,
            "an error on the server (\\\"out of order\\\")",
        ),
        (hook.client("/large"), "Fail", 500, "length limit exceeded"),
        (nowhere.clone(), "Fail", 500, "dial tcp 127.0.0.1:1"),
        (nowhere, "Ignore", 201, ""),
    ] {
        let changes = json!({"timeoutSeconds": 1, "failurePolicy": policy});
        configure(&admin, &configuration("Validating", "x", client, changes)).await;
        let reply = tried(&admin, code, words).await;
        assert!(code == 201 || reply.text().contains(failed), "{}", reply.text());
        let own = format!("{CONFIGURATIONS}/validatingwebhookconfigurations/x");
        admin.delete(&own).await.good();
        tried(&admin, 201, "").await;
    }
}

#[tokio::test]
async fn a_new_ca_bundle_counts_at_once() {
    let (server, hook, other) = (TestServer::start().await, Hook::start().await, Hook::start().await);
    let admin = Http::admin(&server);
    let mut client = hook.client("/label");
    client["caBundle"] = json!(other.server.ca_bundle);
    let mut configuration = configuration("Mutating", "x", client, json!({}));
    configure(&admin, &configuration).await;
    tried(&admin, 500, "x509: certificate signed by unknown authority").await;
    configuration["webhooks"][0]["clientConfig"]["caBundle"] = json!(hook.server.ca_bundle);
    let own = format!("{CONFIGURATIONS}/mutatingwebhookconfigurations/x");
    admin
        .send(Method::PUT, &own, JSON, configuration.to_string())
        .await
        .good();
    tried(&admin, 201, "hooked").await;
}

#[tokio::test]
async fn a_webhook_can_be_a_service_whose_pod_only_its_node_reaches() {
    let (server, hook) = (proxy::server_with_service().await, Hook::start().await);
    let admin = Http::admin(&server);
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "hook"},
        "spec": {"ports": [{"name": "https", "port": 443}]}});
    admin.post("/api/v1/namespaces/default/services", &service).await.good();
    let pod = admin.get(&format!("{PODS}/web")).await.good().json();
    let target = json!({"kind": "Pod", "namespace": "default", "name": "web", "uid": pod["metadata"]["uid"]});
    let endpoints = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "hook"}, "subsets": [{
        "addresses": [{"ip": "10.0.0.5", "targetRef": target}], "ports": [{"name": "https", "port": hook.server.port}],
    }]});
    let service = json!({"namespace": "default", "name": "hook", "path": "/label"});
    let client = json!({"service": service, "caBundle": hook.server.ca_bundle});
    let rule = json!({"apiGroups": [""], "apiVersions": ["*"], "resources": ["configmaps"], "operations": ["CREATE"]});
    let configuration = configuration("Mutating", "x", client, json!({"rules": [rule]}));
    configure(&admin, &configuration).await;
    tried(&admin, 500, "no endpoints available for service \\\"hook\\\"").await;
    let place = "/api/v1/namespaces/default/endpoints";
    admin.post(place, &endpoints).await.good();
    tried(&admin, 201, "hooked").await;
}

#[tokio::test]
async fn a_webhook_gets_only_requests_that_meet_its_conditions() {
    let (server, hook) = (TestServer::start().await, Hook::start().await);
    let admin = Http::admin(&server);
    let configurations = format!("{CONFIGURATIONS}/validatingwebhookconfigurations");
    let with = |expression: &str| {
        let conditions = json!({"matchConditions": [{"name": "x", "expression": expression}]});
        configuration("Validating", "x", hook.client("/deny"), conditions)
    };
    let refused = admin.post(&configurations, &with("unknown == 1")).await;
    let words = "matchConditions[0].expression: Invalid value: \\\"unknown == 1\\\": compilation failed";
    assert!(
        refused.code == 422 && refused.text().contains(words),
        "{}",
        refused.text()
    );
    let broken = "configmaps \\\"tried\\\" is forbidden: expression 'object.spec.x == 1' resulted in error";
    for (expression, code, words) in [
        ("request.dryRun && object.data.note == 'x'", 409, "not now"),
        ("object.data.note == 'y'", 201, ""),
        ("object.spec.x == 1", 403, broken),
    ] {
        configure(&admin, &with(expression)).await;
        tried(&admin, code, words).await;
        admin.delete(&format!("{configurations}/x")).await.good();
        tried(&admin, 201, "").await;
    }
}
