//! Tests requests that are proxied to pods, services and nodes.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const SERVICES: &str = "/api/v1/namespaces/default/services";

/// Answers one HTTP request on a stream to a port. `name` is in the answer.
pub(in crate::transport::tests) async fn serve_http(
    name: String,
    mut input: mpsc::Receiver<StreamFrame>,
    output: mpsc::Sender<Frame>,
) {
    let mut request = String::new();
    let mut more = async || match input.recv().await.and_then(|frame| frame.frame) {
        Some(Frame::Data(data)) => Some(String::from_utf8_lossy(&data.data).into_owned()),
        _ => None,
    };
    while !request.contains("\r\n\r\n") {
        let Some(text) = more().await else { return };
        request.push_str(&text);
    }
    let (head, mut body) = request
        .split_once("\r\n\r\n")
        .map(|(head, body)| (head.to_owned(), body.to_owned()))
        .expect("a head");
    let say = async |text: String| {
        for piece in text.as_bytes().chunks(trireme_base::limits::STREAM_PIECE_MAX_BYTES) {
            let data = StreamData {
                channel: StreamChannel::Stdout.into(),
                data: piece.to_vec().into(),
            };
            let _ = output.send(Frame::Data(data)).await;
        }
    };
    let target = head.split(' ').nth(1).expect("a target").to_owned();
    match target.as_str() {
        "/chat" => {
            say("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: chat\r\n\r\nwelcome\n".to_owned())
                .await;
            while let Some(text) = more().await {
                say(text).await;
            }
        }
        "/away" => {
            let headers = "Location: http://10.0.0.5:8080/login\r\nAccess-Control-Allow-Origin: *\r\nKeep-Alive: 5";
            say(format!("HTTP/1.1 302 Found\r\n{headers}\r\nContent-Length: 0\r\n\r\n")).await;
        }
        "/page" => {
            let page = "<a href=\"/x\">x</a>";
            let headers = format!("Content-Type: text/html\r\nContent-Length: {}", page.len());
            say(format!("HTTP/1.1 200 OK\r\n{headers}\r\n\r\n{page}")).await;
        }
        _ => {
            let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
            let length: usize = length.map_or(0, |length| length.parse().expect("a number"));
            while body.len() < length {
                body.push_str(&more().await.expect("the rest"));
            }
            let text = format!("{name}\n{head}\n\n{body}");
            say(format!(
                "HTTP/1.1 200 OK\r\nX-From: pod\r\nSet-Cookie: own=2\r\nConnection: close\r\n\r\n{text}"
            ))
            .await;
        }
    }
    let _ = output.send(Frame::Outcome(StreamOutcome::default())).await;
}

/// A server with the pod `web` on the node `n1`, and a service with a ready and a foreign address.
pub(in crate::transport::tests) async fn server_with_service() -> TestServer {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    admin.post("/api/v1/nodes", &node).await.good();
    let mut bound = pod("web");
    bound["spec"]["nodeName"] = json!("n1");
    bound["spec"]["containers"][0]["ports"] = json!([{"containerPort": 8080}]);
    let mut made = admin.post(PODS, &bound).await.good().json();
    let uid = made["metadata"]["uid"].clone();
    made["status"] = json!({"podIP": "10.0.0.5", "podIPs": [{"ip": "10.0.0.5"}]});
    let status = format!("{PODS}/web/status");
    admin.send(Method::PUT, &status, JSON, made.to_string()).await.good();
    for name in ["web", "idle"] {
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"ports": [{"name": "http", "port": 80}]}});
        admin.post(SERVICES, &service).await.good();
    }
    let target = |ip: &str, uid: &Value| json!({"ip": ip, "targetRef": {"kind": "Pod", "namespace": "default", "name": "web", "uid": uid}});
    let endpoints = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "web"}, "subsets": [{
        "addresses": [target("10.0.0.5", &uid), target("10.0.0.6", &uid), target("10.0.0.5", &json!("other")), {"ip": "192.0.2.1"}],
        "ports": [{"name": "http", "port": 9000}],
    }]});
    let place = "/api/v1/namespaces/default/endpoints";
    admin.post(place, &endpoints).await.good();
    server
}

#[tokio::test]
async fn requests_reach_a_pod_by_every_name() {
    let server = server_with_service().await;
    let admin = Http::admin(&server);
    for (target, expected) in [
        (
            format!("{PODS}/web/proxy/a%20b/?x=1&y"),
            "port 8080\nGET /a%20b/?x=1&y HTTP/1.1",
        ),
        (format!("{PODS}/web:81/proxy/"), "port 81\nGET / HTTP/1.1"),
        (
            format!("{PODS}/https:web:443/proxy/x"),
            "port 443 with TLS\nGET /x HTTP/1.1",
        ),
        (format!("{SERVICES}/web:http/proxy/x"), "port 9000\nGET /x HTTP/1.1"),
        (format!("{SERVICES}/http:web:80/proxy/x"), "port 9000\nGET /x HTTP/1.1"),
        (
            "/api/v1/nodes/n1/proxy/healthz".to_owned(),
            "agent\nGET /healthz HTTP/1.1",
        ),
        (
            "/api/v1/nodes/n1:10250/proxy/healthz".to_owned(),
            "agent\nGET /healthz HTTP/1.1",
        ),
    ] {
        let reply = admin.get(&target).await.good();
        assert!(reply.text().starts_with(expected), "{target}: {}", reply.text());
        assert_eq!((reply.header("x-from"), reply.header("connection")), ("pod", ""));
    }
}

#[tokio::test]
async fn a_pod_receives_the_whole_request_over_both_versions_of_http() {
    let server = server_with_service().await;
    for version in [Version::HTTP_11, Version::HTTP_2] {
        let admin = Http {
            version,
            ..Http::admin(&server)
        };
        let headers = [("x-color", "red"), ("authorization", "Basic c2VjcmV0")];
        let body = "0123456789".repeat(100_000);
        let target = format!("{PODS}/web/proxy/upload");
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            let reply = admin.ask(method.clone(), &target, &headers, body.clone()).await.good();
            let text = reply.text();
            let (head, received) = text.split_once("\n\n").expect("a head and a body");
            assert!(head.contains(&format!("{method} /upload HTTP/1.1")), "{head}");
            assert!(
                head.contains("\nX-Color: red") && head.contains("\nHost: localhost"),
                "{head}"
            );
            assert!(!head.to_lowercase().contains("authorization"), "{head}");
            assert!(received == body, "{} bytes", received.len());
        }
    }
}

#[tokio::test]
async fn links_lead_through_the_proxy() {
    let server = server_with_service().await;
    let admin = Http::admin(&server);
    let proxy = format!("{PODS}/web/proxy");
    let moved = admin.get(&format!("{proxy}?x=1")).await;
    assert_eq!(
        (moved.code, moved.header("location")),
        (301, format!("{proxy}/?x=1").as_str())
    );
    let away = admin.get(&format!("{proxy}/away")).await;
    assert_eq!(
        (away.code, away.header("location")),
        (302, format!("{proxy}/login").as_str())
    );
    assert_eq!(away.header("access-control-allow-origin"), "");
    let page = admin.get(&format!("{proxy}/page")).await.good();
    assert_eq!(page.text(), format!("<a href=\"{proxy}/x\">x</a>"));
}

#[tokio::test]
async fn a_pod_can_change_the_protocol() {
    let server = server_with_service().await;
    let mut stream = connect(&server, &Profile::admin()).await;
    let request = format!(
        "GET {PODS}/web/proxy/chat HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: chat\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut received = String::new();
    let mut until = async |end: &str| {
        while !received.ends_with(end) {
            received.push(char::from(stream.read_u8().await.expect("more")));
        }
        if end == "welcome\n" {
            stream.write_all(b"hi\n").await.expect("sent");
        }
        received.clone()
    };
    let both = async { (until("welcome\n").await, until("hi\n").await) };
    let (head, _) = tokio::time::timeout(PATIENCE, both).await.expect("an answer in time");
    assert!(
        head.starts_with("HTTP/1.1 101 ") && head.to_lowercase().contains("upgrade: chat"),
        "{head}"
    );
}

#[tokio::test]
async fn what_cannot_be_reached_is_an_error() {
    let server = server_with_service().await;
    let admin = Http::admin(&server);
    for (target, code, reason, words) in [
        (
            format!("{PODS}/none/proxy/"),
            404,
            "NotFound",
            "pods \"none\" not found",
        ),
        (
            format!("{PODS}/ftp:web:21/proxy/"),
            400,
            "BadRequest",
            "invalid pod request",
        ),
        (
            format!("{PODS}/web:0/proxy/"),
            503,
            "ServiceUnavailable",
            "port 0 is not between",
        ),
        (
            format!("{PODS}/web:1/proxy/"),
            503,
            "ServiceUnavailable",
            "error trying to reach service: connection refused",
        ),
        (
            format!("{SERVICES}/idle:http/proxy/"),
            503,
            "ServiceUnavailable",
            "no endpoints available for service \"idle:http\"",
        ),
        (
            format!("{SERVICES}/web:81/proxy/"),
            503,
            "ServiceUnavailable",
            "no service port 81 found",
        ),
        (
            "/api/v1/nodes/n1:22/proxy/".to_owned(),
            400,
            "BadRequest",
            "only its agent answers",
        ),
        (
            "/api/v1/nodes/n2/proxy/".to_owned(),
            404,
            "NotFound",
            "nodes \"n2\" not found",
        ),
    ] {
        let refused = admin.get(&target).await;
        let code = StatusCode::from_u16(code).expect("a code");
        assert_status(&refused, code, reason, words);
    }
    let node = Http {
        profile: Profile::node("n1"),
        ..Http::admin(&server)
    };
    let refused = node.get(&format!("{PODS}/web/proxy/")).await;
    assert_status(
        &refused,
        StatusCode::FORBIDDEN,
        "Forbidden",
        "cannot get resource \"pods/proxy\"",
    );
}

#[tokio::test]
async fn a_node_tells_its_pods_and_their_logs() {
    let server = server_with_service().await;
    let admin = Http::admin(&server);
    admin.post(PODS, &pod("elsewhere")).await.good();
    let node = "/api/v1/nodes/n1/proxy";
    let pods = admin.get(&format!("{node}/pods")).await.good().json();
    assert_eq!(
        (&pods["kind"], pods["items"].as_array().map(Vec::len)),
        (&json!("PodList"), Some(1))
    );
    assert_eq!(pods["items"][0]["metadata"]["name"], "web");
    let log = admin
        .get(&format!("{node}/containerLogs/default/web/main"))
        .await
        .good();
    assert_eq!(log.text(), "main on n1\nbye\n");
    assert_eq!(
        admin
            .get(&format!("{node}/containerLogs/default/elsewhere/main"))
            .await
            .code,
        400
    );
}

#[tokio::test]
async fn lists_count_with_the_size_of_their_encoding() {
    let server = server_with_service().await;
    let admin = Http::admin(&server);
    // JSON needs six bytes for each of these characters.
    let note = "\u{1}".repeat(200_000);
    let mut large = pod("large");
    large["metadata"]["annotations"] = json!({"note": note});
    large["spec"]["nodeName"] = json!("n1");
    admin.post(PODS, &large).await.good();
    let targets = [PODS, "/api/v1/nodes/n1/proxy/pods"];
    for target in targets {
        let pods = admin.get(target).await.good().json();
        assert_eq!(pods["items"][0]["metadata"]["annotations"]["note"], note);
    }
    let flow_control = server.kv.flow_control().expect("this store has flow control");
    flow_control.limit_responses([25 << 20, 1 << 20, 25 << 20]);
    for target in targets {
        assert_eq!(admin.get(target).await.code, 429, "{target}");
    }
}

#[tokio::test]
async fn a_slice_leads_only_to_the_pod_that_it_names() {
    let server = server_with_service().await;
    let admin = Http::admin(&server);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    let reference = json!({"namespace": "default", "name": "web"});
    for (reference, expected) in [(Value::Null, "no endpoints"), (reference, "port 9001")] {
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"generateName": "idle-", "labels": {"kubernetes.io/service-name": "idle"}},
            "ports": [{"name": "http", "port": 9001}], "endpoints": [{"addresses": ["10.0.0.5"], "targetRef": reference}]});
        admin.post(slices, &slice).await.good();
        // A list with a selector waits for the world.
        admin.get(&format!("{slices}?labelSelector=a%3Db")).await.good();
        let text = admin.get(&format!("{SERVICES}/idle:http/proxy/")).await.text();
        assert!(text.contains(expected), "{text}");
    }
}
