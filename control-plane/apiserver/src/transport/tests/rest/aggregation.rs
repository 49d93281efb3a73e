//! Tests aggregated API servers: a real HTTPS server, which runs in these tests.

use std::convert::Infallible;

use axum::{
    Router,
    body::Body,
    extract::Request as Received,
    response::{IntoResponse, Response},
};
use trireme_auth::Peer;
use trireme_base::limits::scaled::POD_STREAMS;

use super::{https::HttpsServer, watches::Frames, *};

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1.fish.example.com";
const API: &str = "/apis/fish.example.com/v1";
const MERGE: &str = "application/merge-patch+json";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// Serves fish. An answer repeats what the server got.
async fn serve_fish(request: Received) -> Response {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    if path == API {
        let fish =
            json!({"name": "fish", "singularName": "fish", "namespaced": true, "kind": "Fish", "verbs": ["get"]});
        let list = json!({"kind": "APIResourceList", "groupVersion": "fish.example.com/v1", "resources": [fish]});
        return Body::from(list.to_string()).into_response();
    }
    if path.ends_with("/moved") {
        return (StatusCode::FOUND, [("location", "https://example.com/")]).into_response();
    }
    if parts.uri.query() == Some("watch=1") {
        let event = json!({"type": "ADDED", "object": {"metadata": {"name": "nemo"}}});
        let first = futures::stream::iter([Ok::<_, Infallible>(format!("{event}\n"))]);
        return Body::from_stream(first.chain(futures::stream::pending())).into_response();
    }
    let headers = |name: &str| -> Vec<String> {
        let values = parts.headers.get_all(name).iter();
        values.map(|value| value.to_str().expect("text").to_owned()).collect()
    };
    let peer = parts.extensions.get::<Peer>().expect("the listener adds it");
    let answer = json!({
        "target": parts.uri.to_string(), "method": parts.method.as_str(),
        "user": headers("x-remote-user"), "groups": headers("x-remote-group"),
        "issuer": peer.certificate_issuer(),
        "body": String::from_utf8_lossy(&body.collect().await.expect("a body").to_bytes()),
    });
    (StatusCode::CREATED, answer.to_string()).into_response()
}

/// Registers a server. The leader's part in it is played by the test.
async fn register(admin: &Http<'_>, fish: &HttpsServer) {
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "hook"},
        "spec": {"type": "ExternalName", "externalName": "localhost"}});
    admin.post("/api/v1/namespaces/default/services", &service).await.good();
    let service = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": "v1.fish.example.com"},
        "spec": {
            "group": "fish.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": {"namespace": "default", "name": "hook", "port": fish.port}, "caBundle": fish.ca_bundle,
        },
    });
    admin.post(SERVICES, &service).await.good();
}

/// Tells whether the server answers, and waits until requests notice it.
async fn tell(admin: &Http<'_>, status: &str) {
    let condition = json!({"type": "Available", "status": status});
    let change = json!({"status": {"conditions": [condition]}}).to_string();
    let place = format!("{SERVICE}/status");
    admin.send(Method::PATCH, &place, MERGE, change).await.good();
    let expected = if status == "True" { 200 } else { 503 };
    let noticed = async { while admin.get(API).await.code != expected {} };
    tokio::time::timeout(PATIENCE, noticed).await.expect("it is noticed");
}

async fn watches_have_a_limit_and_end_with_their_permission(admin: &Http<'_>, ann: &Http<'_>) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rule = json!({"apiGroups": ["fish.example.com"], "resources": ["fish"], "verbs": ["watch"]});
    let role = json!({"metadata": {"name": "fish"}, "rules": [rule]});
    let binding = json!({
        "metadata": {"name": "fish"}, "subjects": [{"kind": "User", "name": "ann"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "fish"},
    });
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        admin.post(&format!("{rbac}/{resource}"), &object).await.good();
    }
    let watch = ann.open(Method::GET, &format!("{API}/fish?watch=1"), &[], "").await;
    assert_eq!(watch.status(), StatusCode::OK);
    let mut more = Vec::new();
    for _ in 1..POD_STREAMS.each.now() {
        more.push(ann.open(Method::GET, &format!("{API}/fish?watch=1"), &[], "").await);
    }
    let surplus = ann.open(Method::GET, &format!("{API}/fish?watch=1"), &[], "").await;
    assert_eq!(surplus.status(), 429, "open requests count as streams");
    assert_eq!(admin.get(API).await.code, 200);
    admin.delete(&format!("{rbac}/clusterrolebindings/fish")).await.good();
    let ended = tokio::time::timeout(PATIENCE, watch.into_body().collect()).await;
    assert!(ended.is_ok(), "the watch goes on");
}

#[tokio::test]
async fn requests_reach_the_server_of_their_group_with_the_callers_name() {
    let server = TestServer::start().await;
    let authority = server.authority.certificate_pem();
    let fish = HttpsServer::start_for(Router::new().fallback(serve_fish), Some(authority)).await;
    let admin = Http::admin(&server);
    register(&admin, &fish).await;
    tell(&admin, "True").await;

    let target = format!("{API}/namespaces/default/fish?dryRun=All");
    let headers = [("x-remote-user", "eve"), ("content-type", JSON)];
    let answer = admin.ask(Method::POST, &target, &headers, "{}").await;
    assert_eq!(answer.code, 201);
    let answer = answer.json();
    assert_eq!(answer["target"], target);
    assert_eq!((&answer["method"], &answer["body"]), (&json!("POST"), &json!("{}")));
    assert_eq!(answer["user"], json!(["trireme-admin"]));
    assert_eq!(answer["groups"], json!(["system:masters", "system:authenticated"]));
    assert_eq!(answer["issuer"], server.authority.name());

    let mut watch = Frames::open(&admin, &format!("{API}/fish?watch=1"), JSON).await;
    assert_eq!(watch.next().await.expect("an event")["type"], "ADDED");
    assert_eq!(admin.get(&format!("{API}/fish/moved")).await.code, 502);

    let user = Http {
        profile: Profile::user("ann", &[], Duration::from_secs(60)).expect("a user"),
        ..Http::admin(&server)
    };
    let refused = user.get(&format!("{API}/namespaces/default/fish/nemo")).await;
    let words = "fish.fish.example.com \"nemo\" is forbidden: User \"ann\" cannot get resource \"fish\" in API group \
                 \"fish.example.com\" in the namespace \"default\"";
    assert_status(&refused, StatusCode::FORBIDDEN, "Forbidden", words);
    watches_have_a_limit_and_end_with_their_permission(&admin, &user).await;

    let (mut cluster, _) = server.admin().cluster().await.expect("connected");
    let request = ReadAuditRequest {
        resource: "fish.fish.example.com".to_owned(),
        verbs: vec!["create".to_owned()],
        ..ReadAuditRequest::default()
    };
    let mut records = cluster.read_audit(request).await.expect("permitted").into_inner();
    let records = records.message().await.expect("no error").expect("a message").records;
    assert_eq!(records.len(), 1, "the audit log names the write");
}

#[tokio::test]
async fn discovery_includes_the_groups_of_other_servers_even_of_dead_ones() {
    let server = TestServer::start().await;
    let authority = server.authority.certificate_pem();
    let fish = HttpsServer::start_for(Router::new().fallback(serve_fish), Some(authority)).await;
    let admin = Http::admin(&server);
    register(&admin, &fish).await;
    tell(&admin, "True").await;
    let version = async |freshness: &str| {
        let found = async {
            loop {
                let list = admin.get_as("/apis", AGGREGATED).await.good().json();
                let mut groups = list["items"].as_array().expect("groups").iter();
                let group = groups.find(|group| group["metadata"]["name"] == "fish.example.com");
                let version = group.map(|group| group["versions"][0].clone()).unwrap_or_default();
                if version["freshness"] == freshness {
                    return version;
                }
            }
        };
        tokio::time::timeout(PATIENCE, found).await.expect("it is listed")
    };
    assert_eq!(version("Current").await["resources"][0]["resource"], "fish");
    let group = admin.get("/apis/fish.example.com").await.good().json();
    assert_eq!(group["preferredVersion"]["groupVersion"], "fish.example.com/v1");
    let list = admin.get(API).await.good().json();
    assert_eq!(list["resources"][0]["kind"], "Fish");

    drop(fish);
    let refused = async {
        loop {
            let answer = admin.get(&format!("{API}/fish")).await;
            if answer.code == 503 {
                return answer;
            }
        }
    };
    let refused = tokio::time::timeout(PATIENCE, refused).await.expect("the server stops");
    let words = "error trying to reach service";
    assert_status(&refused, StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", words);
    tell(&admin, "False").await;
    let stale = version("Stale").await;
    assert_eq!(stale["resources"][0]["resource"], "fish", "its latest list stays");
    admin.delete(SERVICE).await.good();
    let gone = async { while admin.get("/apis/fish.example.com").await.code != 404 {} };
    tokio::time::timeout(PATIENCE, gone).await.expect("the group is gone");
}
