//! Tests that watches, logs, streams into pods and proxied requests end with the permission or the token that opened them.

use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::timeout};
use tokio_rustls::client::TlsStream;
use trireme_base::limits::{SLOW_BODY, USER_VALIDITY_DEFAULT, scaled::POD_STREAMS};
use trireme_proto::v1::{ImageAction, ImageOperation, RotateTokenKeyRequest, StreamTarget};

use super::{
    access::connect,
    attackers::{Caller, cluster, token_of},
    *,
};

const PATIENCE: Duration = Duration::from_secs(20);
const POD: &str = "/api/v1/namespaces/shop/pods/busy";
const WATCH: &str = "GET /api/v1/namespaces/shop/pods?watch=1";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
const WEBSOCKET: &str = "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const SPDY: &str = "connection: Upgrade\r\nupgrade: SPDY/3.1\r\n";

fn ann() -> Profile {
    Profile::user("ann", &[], USER_VALIDITY_DEFAULT).expect("a profile")
}

async fn as_admin(server: &TestServer, line: &str, body: &Value) {
    let (code, answer) = Caller::certified(Profile::admin()).ask(server, line, body).await;
    assert!(code < 300, "{line}: {answer}");
}

/// Takes the role `edit` from `ann`.
async fn unbind_ann(server: &TestServer) {
    as_admin(server, &format!("DELETE {BINDINGS}/edit"), &json!({})).await;
}

/// Sends a request of `ann` about the pod, and checks the code. Returns the connection after the response's headers.
async fn open(server: &TestServer, target: &str, headers: &str, code: u16) -> TlsStream<TcpStream> {
    open_path(server, &format!("{POD}{target}"), headers, code).await
}

async fn open_path(server: &TestServer, target: &str, headers: &str, code: u16) -> TlsStream<TcpStream> {
    let mut stream = connect(server, Some(&ann())).await;
    let request = format!("GET {target} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    expect_head(&mut stream, target, code).await;
    stream
}

pub(super) async fn expect_head(stream: &mut TlsStream<TcpStream>, target: &str, code: u16) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a response"));
    }
    let head = String::from_utf8_lossy(&head);
    assert!(head.starts_with(&format!("HTTP/1.1 {code} ")), "{target}: {head}");
}

/// Serves the beginning of a response to one client, and never its end. Returns the port.
async fn serve_endlessly(response: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    trireme_task::spawn(async move {
        let (mut connection, _) = listener.accept().await.expect("a client");
        connection.read_u8().await.expect("a request");
        connection.write_all(response.as_bytes()).await.expect("sent");
        while connection.read_u8().await.is_ok() {}
    });
    port
}

#[tokio::test]
async fn streams_end_with_their_permission() {
    let server = cluster().await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": ENDLESS, "image": "web:1"}]});
    let pod = json!({"metadata": {"name": "busy"}, "spec": spec});
    as_admin(&server, "POST /api/v1/namespaces/shop/pods", &pod).await;
    let download = serve_endlessly("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n").await;
    let tunnel = serve_endlessly("HTTP/1.1 101 OK\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\r\n").await;
    let (download, tunnel) = (format!(":{download}/proxy/"), format!(":{tunnel}/proxy/"));
    let mut connections = Vec::new();
    for (target, headers, code) in [
        ("/exec?command=sh&stdin=1&stdout=1", WEBSOCKET, 101),
        ("/attach?stdin=1&stdout=1", WEBSOCKET, 101),
        ("/portforward?ports=80", WEBSOCKET, 101),
        ("/portforward", SPDY, 101),
        ("/log?follow=1", WEBSOCKET, 101),
        ("/log?follow=1", "", 200),
        (download.as_str(), "", 200),
        (tunnel.as_str(), SPDY, 101),
    ] {
        connections.push((target, open(&server, target, headers, code).await));
    }
    let client = server.client(Some(&ann()));
    let (mut resources, _) = client.resources().await.expect("connected");
    let target = Frame::Target(StreamTarget {
        namespace: "shop".to_owned(),
        pod: "busy".to_owned(),
        action: Some(Action::Port(PortAction { port: 80 })),
    });
    let (input, queue) = mpsc::channel(1);
    input.send(StreamFrame { frame: Some(target) }).await.expect("sent");
    let opened = resources.open_stream(ReceiverStream::new(queue)).await;
    let frames = opened.expect("permitted").into_inner();

    unbind_ann(&server).await;
    for (target, mut connection) in connections {
        let mut rest = Vec::new();
        let ended = timeout(PATIENCE, connection.read_to_end(&mut rest)).await;
        assert!(ended.is_ok(), "{target} goes on");
        let rest = String::from_utf8_lossy(&rest);
        assert!(!target.starts_with("/exec") || rest.contains("forbidden"), "{rest}");
    }
    let frames = timeout(PATIENCE, frames.collect::<Vec<_>>()).await.expect("an end");
    assert!(format!("{frames:?}").contains("forbidden"), "{frames:?}");
}

#[tokio::test]
async fn a_log_through_the_node_ends_with_its_permission() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let server = cluster().await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": ENDLESS, "image": "web:1"}]});
    let pod = json!({"metadata": {"name": "busy"}, "spec": spec});
    as_admin(&server, "POST /api/v1/namespaces/shop/pods", &pod).await;
    as_admin(&server, "POST /api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await;
    let rule = json!({"apiGroups": [""], "resources": ["nodes/proxy"], "verbs": ["get"]});
    let role = json!({"metadata": {"name": "logs"}, "rules": [rule]});
    as_admin(&server, &format!("POST {RBAC}/clusterroles"), &role).await;
    let binding = json!({"metadata": {"name": "logs"}, "roleRef": {"kind": "ClusterRole", "name": "logs"},
        "subjects": [{"kind": "User", "name": "ann"}]});
    as_admin(&server, &format!("POST {RBAC}/clusterrolebindings"), &binding).await;
    let path = format!("/api/v1/nodes/n1/proxy/containerLogs/shop/busy/{ENDLESS}?follow=1");
    let mut connection = open_path(&server, &path, "", 200).await;
    as_admin(&server, &format!("DELETE {RBAC}/clusterrolebindings/logs"), &json!({})).await;
    assert!(timeout(PATIENCE, connection.read_to_end(&mut Vec::new())).await.is_ok());
}

#[tokio::test]
async fn a_surplus_command_is_refused_before_it_runs() {
    let server = cluster().await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": ENDLESS, "image": "web:1"}]});
    let pod = json!({"metadata": {"name": "busy"}, "spec": spec});
    as_admin(&server, "POST /api/v1/namespaces/shop/pods", &pod).await;
    let mut idle = Vec::new();
    for _ in 0..POD_STREAMS.each.now() {
        idle.push(open(&server, "/portforward", SPDY, 101).await);
    }
    // The command is missing, so an attempt to run it would give 400.
    open(&server, "/exec?stdout=1", WEBSOCKET, 429).await;
    drop(idle);
}

#[tokio::test]
async fn a_watch_as_another_user_ends_with_the_permission_to_impersonate() {
    let server = cluster().await;
    let binding = json!({
        "metadata": {"name": "robot"},
        "roleRef": {"kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "shop", "name": "robot"}],
    });
    as_admin(
        &server,
        &format!("POST {}", BINDINGS.replace("shop", "default")),
        &binding,
    )
    .await;
    // The revoked role is in another namespace than the watch.
    let line = "GET /api/v1/namespaces/default/pods?watch=1 Impersonate-User: system:serviceaccount:shop:robot";
    let watch = Caller::person("ann").send(&server, line, &json!({})).await;
    assert_eq!(watch.status(), 200);
    unbind_ann(&server).await;
    let ended = timeout(PATIENCE, watch.into_body().collect()).await;
    assert!(ended.is_ok(), "the watch goes on");
}

/// Revokes all keys of tokens, and waits until the caller is refused.
async fn revoke_key_of(server: &TestServer, caller: &Caller) {
    let (mut cluster, _) = server.admin().cluster().await.expect("connected");
    let request = RotateTokenKeyRequest { revoke_older: true };
    cluster.rotate_token_key(request).await.expect("rotated");
    await_refusal(server, caller).await;
}

async fn await_refusal(server: &TestServer, caller: &Caller) {
    let refused = async { while caller.ask(server, &format!("GET {POD}"), &json!({})).await.0 != 401 {} };
    timeout(PATIENCE, refused).await.expect("the token is revoked");
}

/// Sends the head of a request whose body is `{}`. Returns when the server waits for the body.
async fn withhold(server: &TestServer, token: &str, line: &str, media_type: &str) -> TlsStream<TcpStream> {
    let mut stream = connect(server, None).await;
    let head = format!(
        "{line} HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\nauthorization: Bearer {token}\r\n\
         content-type: application/{media_type}\r\ncontent-length: 2\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.expect("sent");
    expect_head(&mut stream, line, 100).await;
    stream
}

#[tokio::test]
async fn a_revoked_token_does_not_get_its_successor() {
    const ACCOUNTS: &str = "/api/v1/namespaces/shop/serviceaccounts";
    const SECRETS: &str = "/api/v1/namespaces/shop/secrets";
    const CONFIG_MAPS: &str = "/api/v1/namespaces/shop/configmaps";
    let named = |name: &str| json!({"metadata": {"name": name}});
    for by_key in [true, false] {
        let server = cluster().await;
        let binding = json!({"metadata": {"name": "thief"}, "roleRef": {"kind": "ClusterRole", "name": "edit"},
            "subjects": [{"kind": "ServiceAccount", "name": "robot"}]});
        as_admin(&server, &format!("POST {BINDINGS}"), &binding).await;
        let token = token_of(&server, "shop", "robot", json!({})).await;
        as_admin(&server, &format!("POST {CONFIG_MAPS}"), &named("kept")).await;
        let thief = Caller::with_token(&token);
        let watch = thief.send(&server, &format!("GET {SECRETS}?watch=1"), &json!({})).await;
        assert_eq!(watch.status(), 200);
        let withheld = [
            withhold(&server, &token, &format!("POST {ACCOUNTS}/robot/token"), "json").await,
            withhold(&server, &token, &format!("DELETE {CONFIG_MAPS}/kept"), "json").await,
            withhold(&server, &token, &format!("DELETE {CONFIG_MAPS}"), "json").await,
            withhold(
                &server,
                &token,
                &format!("PATCH {SECRETS}/successor"),
                "merge-patch+json",
            )
            .await,
        ];
        if by_key {
            revoke_key_of(&server, &thief).await;
        } else {
            as_admin(&server, &format!("DELETE {ACCOUNTS}/robot"), &json!({})).await;
            as_admin(&server, &format!("POST {ACCOUNTS}"), &named("robot")).await;
            await_refusal(&server, &thief).await;
        }
        as_admin(&server, &format!("POST {SECRETS}"), &named("successor")).await;
        for mut stream in withheld {
            stream.write_all(b"{}").await.expect("sent");
            expect_head(&mut stream, "the body", 401).await;
        }
        as_admin(&server, &format!("GET {CONFIG_MAPS}/kept"), &json!({})).await;
        let events = timeout(PATIENCE, watch.into_body().collect())
            .await
            .expect("the watch ends");
        assert!(!String::from_utf8_lossy(&events.expect("events").to_bytes()).contains("successor"));
    }
}

#[tokio::test]
async fn a_watch_ends_with_the_key_of_its_token() {
    let server = cluster().await;
    let robot = Caller::with_token(&token_of(&server, "shop", "robot", json!({})).await);
    let watch = robot.send(&server, WATCH, &json!({})).await;
    assert_eq!(watch.status(), 200);
    revoke_key_of(&server, &robot).await;
    let ended = timeout(PATIENCE, watch.into_body().collect()).await;
    assert!(ended.is_ok(), "the watch goes on");
}

#[tokio::test]
async fn images_need_the_proxy_of_a_node_and_policies_see_each_proxy() {
    let server = cluster().await;
    let create = async |group: &str, plural: &str, mut object: Value| {
        object["metadata"] = json!({"name": "test"});
        as_admin(&server, &format!("POST /apis/{group}.k8s.io/v1/{plural}"), &object).await;
    };
    let import = async |profile: Profile| {
        let action = ImageAction {
            node: "n1".to_owned(),
            operation: ImageOperation::Import.into(),
            ..ImageAction::default()
        };
        let target = StreamTarget {
            action: Some(Action::Image(action)),
            ..StreamTarget::default()
        };
        let frames = tokio_stream::once(StreamFrame {
            frame: Some(Frame::Target(target)),
        });
        let (mut resources, _) = server.client(Some(&profile)).resources().await.expect("connected");
        resources.open_stream(frames).await.expect_err("refused").to_string()
    };
    let rule = json!({"apiGroups": [""], "resources": ["nodes"], "verbs": ["*"]});
    create("rbac.authorization", "clusterroles", json!({"rules": [rule]})).await;
    let binding =
        json!({"roleRef": {"kind": "ClusterRole", "name": "test"}, "subjects": [{"kind": "User", "name": "ann"}]});
    create("rbac.authorization", "clusterrolebindings", binding).await;
    let refusal = import(ann()).await;
    assert!(refusal.contains("nodes/proxy"), "{refusal}");

    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CONNECT"], "resources": ["*/proxy"]});
    let validation = json!({"expression": "object.path != '/images'", "message": "closed path"});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    create(
        "admissionregistration",
        "validatingadmissionpolicies",
        json!({"spec": policy}),
    )
    .await;
    let binding = json!({"spec": {"policyName": "test", "validationActions": ["Deny"]}});
    create("admissionregistration", "validatingadmissionpolicybindings", binding).await;
    let (caller, line) = (Caller::certified(ann()), format!("GET {POD}/proxy/%69mages"));
    let denied = async {
        while !caller
            .ask(&server, &line, &json!({}))
            .await
            .1
            .to_string()
            .contains("closed path")
        {}
    };
    timeout(PATIENCE, denied).await.expect("the policy applies");
    let refusal = import(Profile::admin()).await;
    assert!(refusal.contains("closed path"), "{refusal}");
}

#[tokio::test]
async fn a_withheld_body_does_not_keep_its_permission() {
    let server = cluster().await;
    let mut stream = connect(&server, Some(&ann())).await;
    let head = "DELETE /api/v1/namespaces/shop/secrets/key HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\n\
                content-type: application/json\r\ncontent-length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("sent");
    expect_head(&mut stream, "the head", 100).await;
    unbind_ann(&server).await;
    tokio::time::pause();
    tokio::time::advance(SLOW_BODY).await;
    tokio::time::resume();
    stream.write_all(b"{}").await.expect("sent");
    expect_head(&mut stream, "the body", 403).await;
}
