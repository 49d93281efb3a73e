//! Tests who may see what on the web page, and that other sites and pods cannot use a browser's credentials.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};
use trireme_base::limits::{MAP_OPEN_MAX, PAGE_STREAMS_PER_USER_MAX, SIGN_IN_MAX_BYTES};

use super::{
    attackers::{Caller, cluster, token_of},
    rest::proxy::server_with_service,
    *,
};

const PATIENCE: Duration = Duration::from_secs(60);
const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const OTHER_KEY: &str = "BAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const BROWSER: &str = "user-agent: Mozilla/5.0";
const PODS: &str = "/api/v1/namespaces/shop/pods";

/// An open stream.
struct Frames {
    body: Incoming,
    rest: Vec<u8>,
}

impl Frames {
    async fn open(server: &TestServer, caller: &Caller, query: &str) -> Self {
        let line = format!("GET /ui/api/stream?{query}");
        let response = caller.send(server, &line, &Value::Null).await;
        assert_eq!(response.status(), 200, "{query}");
        Self {
            body: response.into_body(),
            rest: Vec::new(),
        }
    }

    /// Returns the first frame that meets a condition.
    async fn until(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let search = async {
            loop {
                while let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = self.rest.drain(..=end).collect();
                    let frame: Value = serde_json::from_slice(&line).expect("JSON");
                    if is_wanted(&frame) {
                        return frame;
                    }
                }
                let piece = self.body.frame().await.expect("more frames").expect("no error");
                self.rest.extend(piece.into_data().unwrap_or_default());
            }
        };
        tokio::time::timeout(PATIENCE, search).await.expect("the frame in time")
    }

    async fn part(&mut self, name: &str) -> Value {
        self.until(|frame| frame.get(name).is_some()).await[name].clone()
    }
}

async fn change(server: &TestServer, line: &str, body: &Value) {
    let (code, answer) = Caller::certified(Profile::admin()).ask(server, line, body).await;
    assert!(code < 300, "{line}: {answer}");
}

/// Starts a server that also has a node. Returns when its world shows all objects.
async fn cluster_with_node() -> TestServer {
    let server = cluster().await;
    change(
        &server,
        "POST /api/v1/nodes",
        &json!({"metadata": {"name": "node-one"}}),
    )
    .await;
    let mut frames = Frames::open(&server, &Caller::certified(Profile::admin()), "overview=true").await;
    frames.until(|frame| frame["nodes"]["set"][0][0] == "node-one").await;
    server
}

async fn robot(server: &TestServer) -> Caller {
    Caller::with_token(&token_of(server, "shop", "robot", json!({})).await)
}

/// Signs in as the page does. Returns the header with the cookie.
pub(super) async fn sign_in(server: &TestServer, body: &Value) -> Result<String, u16> {
    let line = format!("POST /ui/api/session x-trireme-page: {KEY}");
    let response = Caller::default().send(server, &line, body).await;
    let cookie = response.headers().get("set-cookie").ok_or(response.status().as_u16())?;
    let (pair, attributes) = cookie.to_str().expect("text").split_once(';').expect("attributes");
    assert!(
        attributes.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{attributes}"
    );
    Ok(format!("cookie: {pair}"))
}

/// Returns the session that a cookie has.
pub(super) async fn session(server: &TestServer, cookie: &str) -> Value {
    let line = format!("GET /ui/api/session {cookie}; x-trireme-page: {KEY}");
    let (code, session) = Caller::default().ask(server, &line, &Value::Null).await;
    assert_eq!(code, 200, "{session}");
    session
}

#[tokio::test]
async fn an_administrator_sees_everything() {
    let server = cluster_with_node().await;
    let admin = Caller::certified(Profile::admin());
    let mut frames = Frames::open(&server, &admin, "overview=true&find=key").await;
    let first = frames.until(|_| true).await;
    assert_eq!(first["found"]["total"], 2, "{first}");
    assert!(first["changes"].to_string().contains("/secrets/bank/key"), "{first}");
    assert!(!first.to_string().contains("canary") && !first.to_string().contains("Y2FuYXJ5"));
    assert_eq!(frames.part("cluster").await["servers"][0]["role"], "Leader");

    change(&server, "DELETE /api/v1/namespaces/bank/secrets/key", &json!({})).await;
    let later = frames.until(|frame| frame["found"]["total"] == 1).await;
    assert!(
        later.get("namespaces").is_none(),
        "unchanged parts are not sent again: {later}"
    );

    let (_, why) = admin
        .ask(&server, "GET /ui/api/why?object=/pods/shop/web", &Value::Null)
        .await;
    assert_eq!(why["funnel"]["nodes"], 1, "{why}");
}

#[tokio::test]
async fn a_viewer_of_one_namespace_sees_nothing_else_and_only_while_it_may() {
    let server = cluster_with_node().await;
    let robot = robot(&server).await;
    let mut frames = Frames::open(&server, &robot, "overview=true&find=e").await;
    let first = frames.until(|_| true).await;
    assert_eq!(
        (&first["namespaces"], first.get("nodes")),
        (&json!(["shop"]), Some(&Value::Null))
    );
    assert_eq!(first["overview"]["troubled"][0]["id"], "/pods/shop/web");
    let counts = first["overview"]["pods"].as_object().expect("counts");
    assert_eq!(counts.values().filter_map(Value::as_u64).sum::<u64>(), 1);
    assert_eq!(frames.part("cluster").await, Value::Null);

    let mut of_map = Frames::open(&server, &robot, "map=/namespaces//shop").await;
    let map = of_map.part("map").await;
    assert!(map.to_string().contains("/pods/shop/web"), "{map}");
    let (code, why) = robot
        .ask(&server, "GET /ui/api/why?object=/pods/shop/web", &Value::Null)
        .await;
    assert_eq!(
        (code, &why["unseen"], why.get("funnel")),
        (200, &json!(["nodes"]), None),
        "{why}"
    );
    for seen in [first, map, why].map(|seen| seen.to_string()) {
        for hidden in ["bank", "node-one", "secrets", "rolebindings", "kube-system"] {
            assert!(!seen.contains(hidden), "{hidden} in {seen}");
        }
    }
    let mut foreign = Frames::open(&server, &robot, "namespace=bank&find=").await;
    assert_eq!(foreign.part("found").await["total"], 0);
    assert_eq!(foreign.part("end").await["code"], 403);
    for path in [
        "stream?map=/pods/bank/web",
        "stream?map=/namespaces//bank",
        "stream?map=/secrets/shop/key",
        "why?object=/pods/bank/web",
        "why?object=/nodes//node-one",
        "connection?namespace=bank&pod=web",
    ] {
        let response = robot.send(&server, &format!("GET /ui/api/{path}"), &Value::Null).await;
        assert_eq!(response.status(), 403, "{path}");
    }

    let binding = "DELETE /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/view";
    change(&server, binding, &json!({})).await;
    assert_eq!(frames.part("end").await["code"], 403);
    assert_eq!(of_map.part("end").await["code"], 403);
}

#[tokio::test]
async fn strangers_nodes_and_pods_get_only_the_files() {
    let server = cluster_with_node().await;
    let node = Caller::certified(Profile::node("node-one"));
    for (caller, code) in [(Caller::default(), 401), (node, 403)] {
        for path in ["stream", "why?object=/nodes//node-one", "connection"] {
            let response = caller.send(&server, &format!("GET /ui/api/{path}"), &Value::Null).await;
            assert_eq!(response.status(), code, "{path}");
        }
        let response = caller.send(&server, "GET /ui/", &Value::Null).await;
        let policy = response.headers()["content-security-policy"].to_str().expect("text");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
    }
    let pod = Caller::with_token(&token_of(&server, "bank", "teller", json!({})).await);
    let mut frames = Frames::open(&server, &pod, "overview=true&find=e").await;
    let first = frames.until(|_| true).await;
    for part in [&first["namespaces"], &first["changes"], &first["found"]["objects"]] {
        assert_eq!(*part, json!([]), "{first}");
    }
    assert_eq!(frames.part("end").await["code"], 403);
}

#[tokio::test]
async fn streams_and_open_groups_are_limited() {
    let server = cluster_with_node().await;
    let robot = robot(&server).await;
    let line = format!("GET /ui/api/stream?{}", "open=a&".repeat(MAP_OPEN_MAX + 1));
    assert_eq!(robot.send(&server, &line, &Value::Null).await.status(), 400);
    let mut open = Vec::new();
    for _ in 0..PAGE_STREAMS_PER_USER_MAX {
        open.push(Frames::open(&server, &robot, "").await);
    }
    let one_more = async || robot.send(&server, "GET /ui/api/stream", &Value::Null).await.status();
    assert_eq!(one_more().await, 429);
    drop(open);
    let admitted = async {
        while one_more().await != 200 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, admitted)
        .await
        .expect("a closed stream makes room");
}

#[tokio::test]
async fn a_session_needs_the_cookie_the_key_and_the_own_origin() {
    let server = cluster_with_node().await;
    let token = token_of(&server, "shop", "robot", json!({})).await;
    assert_eq!(sign_in(&server, &json!({"token": "wrong"})).await, Err(401));
    let large = json!({"token": token, "other": "x".repeat(SIGN_IN_MAX_BYTES)});
    assert_eq!(sign_in(&server, &large).await, Err(413));
    let body = json!({"token": token});
    let cookie = sign_in(&server, &body).await.expect("signed in");
    assert!(!cookie.contains(&token));
    assert_eq!(session(&server, &cookie).await["user"]["by"], "cookie");

    let key = format!("x-trireme-page: {KEY}");
    let socket = format!("sec-websocket-protocol: chat, page-key.trireme.io.{KEY}; {BROWSER}");
    for (line, expected) in [
        (format!("GET {PODS} {cookie}; {key}"), 200),
        (format!("GET {PODS} {cookie}; {socket}; origin: https://localhost"), 200),
        (
            format!("GET {PODS} {cookie}; {socket}; origin: https://localhost:30443"),
            403,
        ),
        (format!("GET {PODS} {cookie}; {key}; sec-fetch-site: same-site"), 403),
        (format!("GET {PODS} {cookie}"), 401),
        (format!("GET {PODS} {key}"), 401),
        (format!("GET {PODS} {cookie}; x-trireme-page: {OTHER_KEY}"), 401),
        (format!("DELETE {PODS}/web {cookie}; {key}"), 403),
        ("POST /ui/api/session".to_owned(), 403),
        (format!("POST /ui/api/session {key}; sec-fetch-site: cross-site"), 403),
        (format!("DELETE /ui/api/session {cookie}"), 403),
    ] {
        let (code, answer) = Caller::default().ask(&server, &line, &body).await;
        assert_eq!(code, expected, "{line}: {answer}");
    }
    let line = format!("DELETE /ui/api/session {cookie}; {key}");
    let response = Caller::default().send(&server, &line, &Value::Null).await;
    let cleared = response.headers()["set-cookie"].to_str().expect("text");
    assert!(cleared.starts_with("__Host-trireme-0=; Max-Age=0;"), "{cleared}");
}

#[tokio::test]
async fn neither_sites_nor_pods_use_a_browser_with_a_certificate() {
    let server = server_with_service().await;
    let admin = Caller::certified(Profile::admin());
    let pod = "/api/v1/namespaces/default/pods/web";
    for line in [
        format!("POST {pod}/proxy/ sec-fetch-site: cross-site; content-type: text/plain"),
        format!("GET {pod}/exec?command=sh {BROWSER}; origin: https://attacker.example"),
        format!("GET {pod}/proxy/ {BROWSER}; origin: null; authorization: Bearer any"),
        format!("GET {pod}/proxy/a.js sec-fetch-site: same-origin; sec-fetch-dest: script"),
    ] {
        assert_eq!(admin.ask(&server, &line, &json!({})).await.0, 403, "{line}");
    }
    let line = format!(
        "GET {pod}/proxy/ {BROWSER}; cookie: __Host-trireme-0=sealed; cookie: own=1; x-trireme-page: {KEY}; \
         sec-websocket-protocol: chat, page-key.trireme.io.{KEY}"
    );
    let (parts, body) = admin.send(&server, &line, &Value::Null).await.into_parts();
    assert_eq!(
        parts.headers["content-security-policy"],
        "sandbox; frame-ancestors 'none'"
    );
    assert!(!parts.headers.contains_key("set-cookie"));
    // The pod answers with the request that it has got.
    let echo = body.collect().await.expect("a body").to_bytes();
    let echo = String::from_utf8_lossy(&echo);
    assert!(
        echo.contains("own=1") && !echo.contains("sealed") && !echo.contains(KEY),
        "{echo}"
    );

    let response = admin.send(&server, &format!("GET {pod}/proxy/"), &Value::Null).await;
    assert!(
        response.headers().contains_key("set-cookie"),
        "other clients get the pod's cookies"
    );
}
