//! Tests the conversion of custom objects by a webhook: a real HTTPS server, which runs in these tests.

use axum::{
    Router,
    body::Body,
    extract::Request as Received,
    response::{IntoResponse, Response},
};

use super::{https::HttpsServer, watches::Frames};

use super::*;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/gates.example.com";
const OLDER: &str = "/apis/example.com/v1/namespaces/default/gates";
const NEWER: &str = "/apis/example.com/v2/namespaces/default/gates";
const MERGE: &str = "application/merge-patch+json";

/// Converts gates: version 1 has an address in one field, version 2 in two.
async fn convert(request: Received) -> Response {
    let body = request.into_body().collect().await.expect("a body").to_bytes();
    let review: Value = serde_json::from_slice(&body).expect("JSON");
    let desired = review["request"]["desiredAPIVersion"].clone();
    let mut objects = review["request"]["objects"].clone();
    for object in objects.as_array_mut().expect("objects") {
        let spec = &object["spec"];
        object["spec"] = if desired == "example.com/v2" {
            let address = spec["address"].as_str().expect("an address");
            let (host, port) = address.split_once(':').expect("a port");
            json!({"host": host, "port": port})
        } else {
            let text = |field: &str| spec[field].as_str().expect("text").to_owned();
            json!({"address": format!("{}:{}", text("host"), text("port"))})
        };
        object["apiVersion"] = desired.clone();
        object["metadata"]["annotations"]["converted"] = json!("yes");
    }
    let response =
        json!({"uid": review["request"]["uid"], "result": {"status": "Success"}, "convertedObjects": objects});
    let review = json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response});
    Body::from(review.to_string()).into_response()
}

fn version(name: &str, storage: bool, fields: &[&str]) -> Value {
    let fields: serde_json::Map<String, Value> = fields
        .iter()
        .map(|field| ((*field).to_owned(), json!({"type": "string"})))
        .collect();
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
    json!({"name": name, "served": true, "storage": storage, "deprecated": !storage, "schema": {"openAPIV3Schema": schema},
        "selectableFields": [{"jsonPath": format!(".spec.{}", if storage { "host" } else { "address" })}]})
}

/// Defines gates, whose objects `client` converts. The leader's part in it is played by the test.
async fn define(admin: &Http<'_>, client: Value) {
    let versions = [
        version("v1", false, &["address"]),
        version("v2", true, &["host", "port"]),
    ];
    let webhook = json!({"clientConfig": client, "conversionReviewVersions": ["v1"]});
    define_versions(admin, &versions, &json!({"strategy": "Webhook", "webhook": webhook})).await;
}

async fn define_versions(admin: &Http<'_>, versions: &[Value], conversion: &Value) {
    let names = json!({"plural": "gates", "singular": "gate", "kind": "Gate", "listKind": "GateList"});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "gates.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": names,
            "versions": versions, "conversion": conversion,
        },
    });
    admin.post(DEFINITIONS, &definition).await.good();
    let condition = |name: &str| json!({"type": name, "status": "True", "reason": "Test", "message": ""});
    let status = json!({"status": {
        "acceptedNames": names, "conditions": [condition("NamesAccepted"), condition("Established")],
    }});
    admin
        .send(
            Method::PATCH,
            &format!("{DEFINITION}/status"),
            MERGE,
            status.to_string(),
        )
        .await
        .good();
    let served = async { while admin.get(NEWER).await.code != 200 {} };
    tokio::time::timeout(PATIENCE, served).await.expect("it is served");
}

fn older(name: &str, address: &str) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Gate", "metadata": {"name": name}, "spec": {"address": address}})
}

fn newer(name: &str, host: &str) -> Value {
    json!({"apiVersion": "example.com/v2", "kind": "Gate", "metadata": {"name": name}, "spec": {"host": host, "port": "80"}})
}

#[tokio::test]
async fn every_version_shows_all_objects() {
    let (server, converter) = (
        TestServer::start().await,
        HttpsServer::start(Router::new().fallback(convert)).await,
    );
    let admin = Http::admin(&server);
    define(&admin, converter.client("/convert")).await;
    let mut watch = Frames::open(&admin, &format!("{OLDER}?watch=1"), JSON).await;
    let made = admin.post(OLDER, &older("a", "web:80")).await.good();
    assert!(made.header("warning").contains("v1 Gate is deprecated"), "{made:?}");
    let made = made.json();
    assert_eq!(
        (&made["apiVersion"], &made["spec"]),
        (&json!("example.com/v1"), &json!({"address": "web:80"}))
    );
    admin.post(NEWER, &newer("b", "db")).await.good();

    let read = admin.get(&format!("{NEWER}/a")).await.good().json();
    assert_eq!(read["spec"], json!({"host": "web", "port": "80"}));
    assert_eq!(read["metadata"]["uid"], made["metadata"]["uid"]);
    assert_eq!(
        read["metadata"]["annotations"],
        json!({"converted": "yes"}),
        "a webhook may change annotations"
    );
    for (path, field, values) in [(OLDER, "address", ["web:80", "db:80"]), (NEWER, "host", ["web", "db"])] {
        let list = admin.get(path).await.good().json();
        let found: Vec<_> = list["items"]
            .as_array()
            .expect("items")
            .iter()
            .map(|item| &item["spec"][field])
            .collect();
        assert_eq!(found, values, "{path}");
        let selected = admin
            .get(&format!("{path}?fieldSelector=spec.{field}%3D{}", values[1]))
            .await
            .good()
            .json();
        assert_eq!(selected["items"][0]["metadata"]["name"], "b", "{selected}");
        assert_eq!(selected["items"].as_array().map(Vec::len), Some(1));
    }

    let patch = json!({"spec": {"address": "web:81"}}).to_string();
    let patched = admin
        .send(Method::PATCH, &format!("{OLDER}/a"), MERGE, patch)
        .await
        .good()
        .json();
    assert_eq!(
        (&patched["spec"]["address"], &patched["metadata"]["generation"]),
        (&json!("web:81"), &json!(2))
    );
    assert_eq!(
        admin.get(&format!("{NEWER}/a")).await.good().json()["spec"]["port"],
        "81"
    );
    admin.delete(&format!("{NEWER}/a")).await.good();
    for (kind, address) in [
        ("ADDED", "web:80"),
        ("ADDED", "db:80"),
        ("MODIFIED", "web:81"),
        ("DELETED", "web:81"),
    ] {
        let event = watch.next().await.expect("an event");
        let object = &event["object"];
        assert_eq!(
            (&event["type"], &object["spec"]["address"]),
            (&json!(kind), &json!(address))
        );
        assert_eq!(object["apiVersion"], "example.com/v1");
    }
}

#[tokio::test]
async fn a_dead_webhook_harms_only_other_versions_than_the_stored_one() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    define(&admin, json!({"url": "https://127.0.0.1:1/convert"})).await;
    let mut gate = newer("a", "web");
    gate["metadata"]["finalizers"] = json!(["example.com/test"]);
    admin.post(NEWER, &gate).await.good();
    admin.post(NEWER, &newer("b", "web")).await.good();
    let words =
        "conversion webhook for example.com/v2, Kind=Gate failed: Post \"https://127.0.0.1:1/convert?timeout=30s\"";
    for refused in [admin.get(&format!("{OLDER}/a")).await, admin.get(OLDER).await] {
        assert_status(&refused, StatusCode::INTERNAL_SERVER_ERROR, "InternalError", words);
    }
    let refused = admin.post(OLDER, &older("c", "web:80")).await;
    let words = "conversion webhook for example.com/v1, Kind=Gate failed";
    assert_status(&refused, StatusCode::INTERNAL_SERVER_ERROR, "InternalError", words);

    admin.get(NEWER).await.good();
    // Deletions do not need the webhook, whatever version they name.
    let held = admin.delete(&format!("{OLDER}/a")).await.good().json();
    assert!(held["metadata"]["deletionTimestamp"].is_string(), "{held}");
    let gone = admin.delete(&format!("{OLDER}/b")).await.good().json();
    assert_eq!(gone["status"], "Success");
    let patch = json!({"metadata": {"finalizers": null}}).to_string();
    admin
        .send(Method::PATCH, &format!("{NEWER}/a"), MERGE, patch)
        .await
        .good();
    assert_eq!(admin.get(&format!("{NEWER}/a")).await.code, 404);
}

/// Waits until the condition about the webhook has a status, or is absent. Returns it.
async fn availability(admin: &Http<'_>, status: Option<&str>) -> Value {
    let reached = async {
        loop {
            let definition = admin.get(DEFINITION).await.good().json();
            let conditions = definition["status"]["conditions"].as_array().expect("conditions");
            let find = |name: &str| conditions.iter().find(|condition| condition["type"] == name);
            assert_eq!(find("Established").expect("it stays")["status"], "True");
            let found = find("ConversionWebhookAvailable").cloned().unwrap_or_default();
            if found["status"].as_str() == status {
                return found;
            }
        }
    };
    let reached = tokio::time::timeout(PATIENCE, reached).await;
    reached.unwrap_or_else(|_| panic!("the condition did not become {status:?}"))
}

#[tokio::test]
async fn a_condition_and_one_event_name_a_dead_webhook() {
    let is_alive = Arc::new(AtomicBool::new(false));
    let switch = is_alive.clone();
    let router = Router::new().fallback(move |request: Received| {
        let answers = switch.load(Ordering::SeqCst);
        async move {
            let converted = convert(request).await;
            if answers {
                converted
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "starting").into_response()
            }
        }
    });
    let (server, converter) = (TestServer::start().await, HttpsServer::start(router).await);
    let admin = Http::admin(&server);
    define(&admin, converter.client("/convert")).await;
    admin.post(NEWER, &newer("a", "web")).await.good();

    for _ in 0..5 {
        assert_eq!(admin.get(OLDER).await.code, 500);
    }
    let failed = availability(&admin, Some("False")).await;
    let message = failed["message"].as_str().expect("a message");
    let url = format!("https://localhost:{}/convert", converter.port);
    assert!(message.contains(&url) && message.contains("starting"), "{message}");
    assert_eq!(admin.get(OLDER).await.code, 500);

    is_alive.store(true, Ordering::SeqCst);
    admin.get(OLDER).await.good();
    availability(&admin, Some("True")).await;
    // One task writes all of it, so the event was stored before the condition turned.
    let events = admin.get("/api/v1/namespaces/default/events").await.good().json();
    assert_eq!(events["items"].as_array().map(Vec::len), Some(1), "{events}");
    let event = &events["items"][0];
    assert_eq!(event["involvedObject"]["name"], "gates.example.com");
    assert_eq!(
        (&event["type"], &event["message"]),
        (&json!("Warning"), &failed["message"])
    );

    let patch = json!({"spec": {"conversion": {"strategy": "None", "webhook": null}}}).to_string();
    admin.send(Method::PATCH, DEFINITION, MERGE, patch).await.good();
    availability(&admin, None).await;
}

/// Programs that migrate objects write each one back as they read it.
#[tokio::test]
async fn objects_in_an_older_version_are_stored_anew_with_their_next_write() {
    let (server, converter) = (
        TestServer::start().await,
        HttpsServer::start(Router::new().fallback(convert)).await,
    );
    let admin = Http::admin(&server);
    define(&admin, converter.client("/convert")).await;
    let gate = admin.post(NEWER, &newer("a", "web")).await.good().json();
    let mut definition = admin.get(DEFINITION).await.good().json();
    for version in definition["spec"]["versions"].as_array_mut().expect("versions") {
        version["storage"] = json!(version["name"] == "v1");
    }
    let changed = admin
        .send(Method::PUT, DEFINITION, JSON, definition.to_string())
        .await
        .good()
        .json();
    assert_eq!(changed["status"]["storedVersions"], json!(["v2", "v1"]));
    let revision = |gate: &Value| gate["metadata"]["resourceVersion"].as_str().map(str::to_owned);
    let written = async {
        loop {
            // The server learns soon of the new definition.
            let again = admin
                .send(Method::PUT, &format!("{NEWER}/a"), JSON, gate.to_string())
                .await
                .good()
                .json();
            if revision(&again) != revision(&gate) {
                return again;
            }
        }
    };
    let written = tokio::time::timeout(PATIENCE, written)
        .await
        .expect("it is stored anew");
    assert_eq!(written["spec"], gate["spec"]);
    let again = admin
        .send(Method::PUT, &format!("{NEWER}/a"), JSON, written.to_string())
        .await
        .good()
        .json();
    assert_eq!(revision(&again), revision(&written), "nothing is left to do");
    let older = admin.get(&format!("{OLDER}/a")).await.good().json();
    assert_eq!(older["spec"], json!({"address": "web:80"}));
}

#[tokio::test]
async fn a_status_keeps_the_fields_that_its_version_lacks() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    let mut versions = [
        version("v1", false, &["address"]),
        version("v2", true, &["host", "port"]),
    ];
    for version in &mut versions {
        version["subresources"] = json!({"status": {}});
        version["schema"]["openAPIV3Schema"]["properties"]["status"] =
            json!({"type": "object", "properties": {"open": {"type": "boolean"}}});
    }
    define_versions(&admin, &versions, &json!({"strategy": "None"})).await;
    let gate = admin.post(NEWER, &newer("a", "web")).await.good().json();
    let (path, patch) = (format!("{OLDER}/a/status"), json!({"status": {"open": true}}));
    admin.send(Method::PATCH, &path, MERGE, patch.to_string()).await.good();
    let read = admin.get(&format!("{NEWER}/a")).await.good().json();
    assert_eq!((&read["spec"], &read["status"]), (&gate["spec"], &patch["status"]));
}
