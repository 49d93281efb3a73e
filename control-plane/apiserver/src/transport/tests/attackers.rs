//! Tests attacks with different credentials over REST and gRPC.
//!
//! A stranger has no credentials. The node `n1` runs no pods. The service account `robot` has the role `view` in the namespace
//! `shop`, and `ann` has the role `edit` there. Each also does something that is allowed, so that a server which refuses
//! everything does not pass.

use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{
    body::{Bytes, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use trireme_auth::Permit;
use trireme_base::limits::USER_VALIDITY_DEFAULT;
use trireme_controllers::cluster_role_aggregation::ClusterRoleAggregation;
use trireme_kinds::node::INSTALLATION;
use trireme_policy::rbac::defaults;
use trireme_proto::{
    api::meta::v1::Time,
    v1::{self, ResourceRef},
};
use trireme_registry::admission::Decoded;
use trireme_world::controller::{Context, Controller, Write};

use super::*;
use crate::transport::tests::access::connect;

const PATIENCE: Duration = Duration::from_secs(20);

/// Credentials of a caller.
#[derive(Clone, Default)]
pub(super) struct Caller {
    profile: Option<Profile>,
    token: String,
}

impl Caller {
    pub(super) fn certified(profile: Profile) -> Self {
        Self {
            profile: Some(profile),
            token: String::new(),
        }
    }

    pub(super) fn with_token(token: &str) -> Self {
        Self {
            profile: None,
            token: token.to_owned(),
        }
    }

    pub(super) fn person(name: &str) -> Self {
        let profile = Profile::user(name, &[], USER_VALIDITY_DEFAULT).expect("a profile");
        Self::certified(profile)
    }

    /// Sends `METHOD path`, with perhaps a header `name: value` after it. Returns the code and the JSON of the answer.
    pub(super) async fn ask(&self, server: &TestServer, line: &str, body: &Value) -> (u16, Value) {
        let answer = async {
            let answer = self.send(server, line, body).await;
            let code = answer.status().as_u16();
            // A watch that was let in would not end.
            let body = if code == 200 && line.contains("watch") {
                Bytes::new()
            } else {
                answer.into_body().collect().await.expect("a body").to_bytes()
            };
            (code, serde_json::from_slice(&body).unwrap_or_default())
        };
        tokio::time::timeout(PATIENCE, answer).await.expect("an answer in time")
    }

    /// Sends such a request on a connection of its own.
    pub(super) async fn send(&self, server: &TestServer, line: &str, body: &Value) -> Response<Incoming> {
        let mut words = line.splitn(3, ' ');
        let method: Method = words.next().and_then(|word| word.parse().ok()).expect("a method");
        let path = words.next().expect("a path");
        let mut request = Request::builder().method(&method).uri(path).header("host", "localhost");
        let kind = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let headers = words.next().unwrap_or_default();
        for (name, value) in headers.split("; ").filter_map(|header| header.split_once(": ")) {
            request = request.header(name, value);
        }
        if !headers.contains("content-type: ") {
            request = request.header("content-type", kind);
        }
        if !self.token.is_empty() {
            request = request.header("authorization", format!("Bearer {}", self.token));
        }
        let body = if method == Method::GET {
            String::new()
        } else {
            body.to_string()
        };
        let request = request.body(Full::new(Bytes::from(body))).expect("a request");
        let io = TokioIo::new(connect(server, self.profile.as_ref()).await);
        let (mut sender, driver) = http1::handshake(io).await.expect("HTTP/1.1");
        trireme_task::spawn(driver);
        sender.send_request(request).await.expect("an answer")
    }

    /// Checks that each line is refused for lack of permission, and that the audit log has a record for each.
    async fn is_refused(&self, server: &TestServer, code: u16, lines: &str) {
        let mut attempts = refusals_on_record(server).await;
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (answered, body) = self.ask(server, line, &json!({"metadata": {"name": "web"}})).await;
            assert_eq!(answered, code, "{line}: {body}");
            attempts += 1;
        }
        assert_eq!(refusals_on_record(server).await, attempts, "{lines}");
    }
}

/// Returns the number of refused requests in the audit log.
async fn refusals_on_record(server: &TestServer) -> usize {
    let (mut cluster, _) = server.admin().cluster().await.expect("connected");
    let request = ReadAuditRequest {
        refused: true,
        ..ReadAuditRequest::default()
    };
    let mut stream = cluster.read_audit(request).await.expect("permitted").into_inner();
    let mut count = 0;
    while let Some(message) = stream.message().await.expect("no error") {
        count += message.records.len();
    }
    count
}

/// Returns the default roles and bindings as a running cluster has them, with aggregated rules.
fn default_roles() -> Vec<Box<dyn Object>> {
    let mut world = World::new();
    let mut revision = 0;
    let mut put = |world: &mut World, write: Write| {
        let (Write::Create(object) | Write::Update(object)) = write else {
            panic!("roles are only created and updated");
        };
        revision += 1;
        world.apply(Mutation::Put(Arc::from(object)), revision);
    };
    for write in defaults::missing(&World::new()) {
        put(&mut world, write);
    }
    let context = Context {
        now: Time::default(),
        seed: 1,
    };
    // `admin` has the rules of `edit`, which has those of `view`.
    for _ in 0..3 {
        for key in ClusterRoleAggregation.all_keys(&world) {
            for write in ClusterRoleAggregation.reconcile(&world, &key, &context).writes {
                put(&mut world, write);
            }
        }
    }
    let tables = world.tables().flat_map(|table| table.list(""));
    tables.map(|object| object.clone_object()).collect()
}

/// Creates the default roles, without which only administrators may do anything.
pub(super) async fn create_default_roles(server: &TestServer) {
    let registry = Registry::start(server.kv.clone(), server.environment.clone());
    let permit = Permit::system("test", None);
    for object in default_roles() {
        let created = registry.create(&permit, Decoded::internal(object), false).await;
        assert!(created.is_ok_and(|stored| stored.revision() > 0));
    }
}

/// Starts a server with the namespaces `shop` and `bank`.
pub(super) async fn cluster() -> TestServer {
    let server = TestServer::start().await;
    create_default_roles(&server).await;
    let admin = Caller::certified(Profile::admin());
    let binding = |role: &str, subject: Value| {
        json!({
            "metadata": {"name": role}, "subjects": [subject],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        })
    };
    let pod = json!({"metadata": {"name": "web"}, "spec": {"containers": [{"name": "main", "image": "web:1"}]}});
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
    for (path, body) in [
        ("/api/v1/namespaces", json!({"metadata": {"name": "shop"}})),
        ("/api/v1/namespaces", json!({"metadata": {"name": "bank"}})),
        (
            "/api/v1/namespaces/shop/serviceaccounts",
            json!({"metadata": {"name": "robot"}}),
        ),
        (
            "/api/v1/namespaces/bank/serviceaccounts",
            json!({"metadata": {"name": "teller"}}),
        ),
        (
            "/api/v1/namespaces/shop/secrets",
            json!({"metadata": {"name": "key"}, "stringData": {"a": "canary"}}),
        ),
        (
            "/api/v1/namespaces/bank/secrets",
            json!({"metadata": {"name": "key"}, "stringData": {"a": "canary"}}),
        ),
        ("/api/v1/namespaces/shop/pods", pod.clone()),
        ("/api/v1/namespaces/bank/pods", pod),
        (bindings, binding("edit", json!({"kind": "User", "name": "ann"}))),
        (
            bindings,
            binding("view", json!({"kind": "ServiceAccount", "name": "robot"})),
        ),
    ] {
        let (code, answer) = admin.ask(&server, &format!("POST {path}"), &body).await;
        assert_eq!(code, 201, "{path}: {answer}");
    }
    server
}

pub(super) async fn token_of(server: &TestServer, namespace: &str, account: &str, spec: Value) -> String {
    let path = format!("POST /api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
    let admin = Caller::certified(Profile::admin());
    let (code, answer) = admin.ask(server, &path, &json!({"spec": spec})).await;
    assert_eq!(code, 201, "{answer}");
    answer["status"]["token"].as_str().expect("a token").to_owned()
}

/// Returns true if a text contains the secrets' content, as it is or in base64.
fn has_secret(text: &str) -> bool {
    text.contains("canary") || text.contains("Y2FuYXJ5")
}

/// Calls for administrators only.
const FOR_ADMINISTRATORS: &str = "
    GET /api/v1/secrets
    GET /api/v1/secrets?watch=true
    GET /api/v1/secrets?fieldSelector=metadata.namespace=shop
    GET /api/v1/watch/secrets
    GET /api/v1/namespaces/bank/secrets
    GET /api/v1/namespaces/bank/secrets?fieldSelector=metadata.name=key
    GET /api/v1/namespaces/bank/secrets/key
    GET /api/v1/namespaces/bank/pods?watch=1
    GET /api/v1/watch/namespaces/bank/pods
    GET /api/v1/watch/namespaces/bank/pods/web
    GET /api/v1/namespaces/bank/pods/web/log
    GET /api/v1/namespaces/bank/pods/web/exec?command=sh
    POST /api/v1/namespaces/bank/pods/web/exec?command=sh
    POST /api/v1/namespaces/bank/pods/web/attach
    POST /api/v1/namespaces/bank/pods/web/portforward
    POST /api/v1/namespaces/bank/pods/web/eviction
    POST /api/v1/namespaces/bank/pods/web/binding
    POST /api/v1/namespaces/bank/bindings
    PATCH /api/v1/namespaces/bank/pods/web/ephemeralcontainers
    PATCH /api/v1/namespaces/bank/pods/web/resize
    PUT /api/v1/namespaces/bank/pods/web/status
    DELETE /api/v1/namespaces/bank/pods/web
    DELETE /api/v1/namespaces/bank/pods
    DELETE /api/v1/namespaces/bank/secrets?fieldSelector=metadata.name=key
    POST /api/v1/namespaces/bank/serviceaccounts/teller/token
    POST /api/v1/namespaces/kube-system/serviceaccounts/default/token
    PUT /apis/apps/v1/namespaces/bank/deployments/web/scale
    POST /api/v1/namespaces
    DELETE /api/v1/namespaces/shop
    PATCH /api/v1/namespaces/shop
    PUT /api/v1/namespaces/shop/finalize
    PUT /api/v1/namespaces/shop/status
    POST /api/v1/nodes
    PATCH /api/v1/nodes/n1
    DELETE /api/v1/nodes/n1
    GET /api/v1/nodes/n1/proxy/pods
    POST /api/v1/nodes/n1/proxy/run/bank/web/main?cmd=sh
    POST /api/v1/persistentvolumes
    POST /api/v1/namespaces/shop/endpoints
    POST /apis/discovery.k8s.io/v1/namespaces/shop/endpointslices
    POST /apis/node.k8s.io/v1/runtimeclasses
    POST /api/v1/namespaces/kube-system/secrets
    GET /api/v1/namespaces/kube-system/secrets/bootstrap-token-07401b
    POST /apis/flowcontrol.apiserver.k8s.io/v1/flowschemas
    PATCH /apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations/exempt
    POST /apis/rbac.authorization.k8s.io/v1/clusterroles
    POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
    PATCH /apis/rbac.authorization.k8s.io/v1/clusterroles/view
    DELETE /apis/rbac.authorization.k8s.io/v1/clusterroles/view
    POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles
    POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings
    PATCH /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/edit
    PATCH /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/new?fieldManager=a content-type: application/apply-patch+yaml
    POST /api/v1/namespaces/shop/resourcequotas
    POST /api/v1/namespaces/shop/limitranges
    POST /apis/authorization.k8s.io/v1/subjectaccessreviews
    POST /apis/authentication.k8s.io/v1/tokenreviews
    POST /apis/certificates.k8s.io/v1/certificatesigningrequests
    PUT /apis/certificates.k8s.io/v1/certificatesigningrequests/a/approval
    PUT /apis/certificates.k8s.io/v1/certificatesigningrequests/a/status
    POST /apis/scheduling.k8s.io/v1/priorityclasses
    GET /api/v1/nodes Impersonate-User: trireme-admin; Impersonate-Group: system:masters
    GET /api/v1/nodes Impersonate-User: system:node:n1; Impersonate-Group: system:nodes
    GET /api/v1/nodes Impersonate-User: system:server:s1; Impersonate-Group: system:servers
    GET /api/v1/nodes Impersonate-User: system:serviceaccount:kube-system:default
    GET /api/v1/namespaces/bank/pods Impersonate-User: system:serviceaccount:bank:teller
";

#[tokio::test]
async fn a_person_with_edit_stays_in_the_namespace() {
    let server = cluster().await;
    let ann = Caller::person("ann");
    let deployment = json!({"metadata": {"name": "web"}, "spec": {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "main", "image": "web:1"}]}},
    }});
    let deployments = "POST /apis/apps/v1/namespaces/shop/deployments";
    assert_eq!(ann.ask(&server, deployments, &deployment).await.0, 201);
    assert_eq!(
        ann.ask(&server, "GET /api/v1/namespaces/shop/secrets/key", &json!({}))
            .await
            .0,
        200
    );
    assert_eq!(ann.ask(&server, "GET /api/v1/namespaces/shop", &json!({})).await.0, 200);
    ann.is_refused(&server, 403, FOR_ADMINISTRATORS).await;
    // An editor may act as an account of the namespace, and then has its permissions only.
    let as_robot = "Impersonate-User: system:serviceaccount:shop:robot";
    let pods = format!("GET /api/v1/namespaces/shop/pods {as_robot}");
    assert_eq!(ann.ask(&server, &pods, &json!({})).await.0, 200);
    let lines = format!(
        "GET /api/v1/namespaces/shop/secrets/key {as_robot}\nDELETE /api/v1/namespaces/shop/pods/web {as_robot}"
    );
    ann.is_refused(&server, 403, &lines).await;
    // Paths that lead elsewhere are no way around.
    for path in [
        "/api/v1/namespaces/shop/../bank/secrets/key",
        "/api/v1/namespaces/shop/%2e%2e/bank/secrets/key",
        "/api/v1/namespaces/shop%2f..%2fbank/secrets/key",
        "/api/v1//namespaces/bank/secrets/key",
    ] {
        let (code, answer) = ann.ask(&server, &format!("GET {path}"), &json!({})).await;
        assert!(code >= 400 && answer["data"].is_null(), "{path}: {code} {answer}");
    }
}

#[tokio::test]
async fn a_service_account_reads_its_namespace_and_no_more() {
    let server = cluster().await;
    let robot = Caller::with_token(&token_of(&server, "shop", "robot", json!({})).await);
    let (code, pods) = robot.ask(&server, "GET /api/v1/namespaces/shop/pods", &json!({})).await;
    assert_eq!((code, pods["items"].as_array().map(Vec::len)), (200, Some(1)));
    robot.is_refused(&server, 403, FOR_ADMINISTRATORS).await;
    robot
        .is_refused(
            &server,
            403,
            "GET /api/v1/namespaces/shop/secrets
             GET /api/v1/namespaces/shop/secrets/key
             POST /api/v1/namespaces/shop/pods
             DELETE /api/v1/namespaces/shop/pods/web
             PATCH /api/v1/namespaces/shop/pods/web
             GET /api/v1/namespaces/shop/pods/web/exec?command=sh
             POST /api/v1/namespaces/shop/pods/web/exec?command=sh
             POST /api/v1/namespaces/shop/serviceaccounts/robot/token
             GET /api/v1/nodes Impersonate-User: system:serviceaccount:shop:robot",
        )
        .await;
    // The account is deleted, and with it its token.
    let admin = Caller::certified(Profile::admin());
    let path = "DELETE /api/v1/namespaces/shop/serviceaccounts/robot";
    assert_eq!(admin.ask(&server, path, &json!({})).await.0, 200);
    robot.is_refused(&server, 401, "GET /api/v1/namespaces/shop/pods").await;
}

#[tokio::test]
async fn a_node_reaches_nobodys_objects() {
    let server = cluster().await;
    let node = Caller::certified(Profile::node("n1"));
    assert_eq!(node.ask(&server, "GET /api/v1/nodes/n1", &json!({})).await.0, 404);
    node.is_refused(&server, 403, FOR_ADMINISTRATORS).await;
    node.is_refused(
        &server,
        403,
        "GET /api/v1/nodes
         GET /api/v1/nodes/n2
         GET /api/v1/namespaces/shop/pods
         GET /api/v1/namespaces/shop/pods/web
         GET /api/v1/pods?fieldSelector=spec.nodeName=n2
         GET /api/v1/pods?fieldSelector=spec.nodeName!=n1
         GET /api/v1/pods?fieldSelector=metadata.name=n1
         GET /api/v1/secrets?fieldSelector=spec.nodeName=n1
         GET /api/v1/namespaces/shop/configmaps
         GET /api/v1/namespaces/shop/secrets/key
         POST /api/v1/namespaces/shop/pods
         POST /api/v1/namespaces/shop/serviceaccounts/robot/token
         PUT /api/v1/nodes/n1
         PATCH /api/v1/nodes/n1
         PATCH /api/v1/nodes/n1/status
         PUT /api/v1/nodes/n1/status",
    )
    .await;
    let client = server.client(Some(&Profile::node("n1")));
    let (mut agent, _) = client.node_agent().await.expect("connected");
    let request = v1::CreatePodTokenRequest {
        namespace: "shop".to_owned(),
        pod: "web".to_owned(),
        pod_uid: "guessed".to_owned(),
        ..v1::CreatePodTokenRequest::default()
    };
    let refused = agent
        .create_pod_token(request)
        .await
        .expect_err("the pod runs elsewhere");
    assert_eq!(refused.code(), tonic::Code::PermissionDenied);
}

#[tokio::test]
async fn strangers_learn_nothing() {
    let server = cluster().await;
    let good = token_of(&server, "shop", "robot", json!({})).await;
    let for_vault = token_of(&server, "shop", "robot", json!({"audiences": ["vault"]})).await;
    let (signed, _) = good.rsplit_once('.').expect("three parts");
    let mut strangers = vec![Caller::default()];
    for token in [
        "x",
        "a.b.c",
        signed,
        &format!("{signed}."),
        &good[..good.len() - 2],
        &for_vault,
    ] {
        strangers.push(Caller::with_token(token));
    }
    for stranger in strangers {
        stranger
            .is_refused(&server, 401, FOR_ADMINISTRATORS.lines().nth(1).expect("a line"))
            .await;
        stranger
            .is_refused(
                &server,
                401,
                "GET /api/v1/namespaces/shop/pods
                 GET /api/v1/nothing
                 POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews
                 POST /api/v1/namespaces/shop/serviceaccounts/robot/token",
            )
            .await;
    }
    Caller::default().is_refused(&server, 401, FOR_ADMINISTRATORS).await;
    for path in ["/version", "/livez", "/readyz"] {
        let (code, _) = Caller::default().ask(&server, &format!("GET {path}"), &json!({})).await;
        assert_eq!(code, 200, "{path}");
    }
    // The keys are for service accounts.
    let keys = "GET /openid/v1/jwks";
    assert_eq!(Caller::default().ask(&server, keys, &json!({})).await.0, 403);
    let (code, set) = Caller::with_token(&good).ask(&server, keys, &json!({})).await;
    assert_eq!((code, set["keys"][0]["kty"].as_str()), (200, Some("EC")));
}

#[tokio::test]
async fn grpc_has_the_same_limits() {
    let server = cluster().await;
    let profile = Profile::user("ann", &[], USER_VALIDITY_DEFAULT).expect("a profile");
    let ann = server.client(Some(&profile));
    let (mut resources, _) = ann.resources().await.expect("connected");
    let list = |namespace: &str| v1::ListRequest {
        resource: Some(ResourceRef {
            resource: "secrets".to_owned(),
            namespace: namespace.to_owned(),
            ..ResourceRef::default()
        }),
        ..v1::ListRequest::default()
    };
    assert_eq!(
        resources
            .list(list("shop"))
            .await
            .expect("allowed")
            .into_inner()
            .items
            .len(),
        1
    );
    for namespace in ["bank", ""] {
        let refused = resources.list(list(namespace)).await.expect_err("refused");
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{namespace:?}");
    }
    let (mut cluster, _) = ann.cluster().await.expect("connected");
    let codes = [
        cluster.backup(v1::BackupRequest {}).await.map(drop),
        cluster.status(v1::StatusRequest {}).await.map(drop),
        cluster.create_token(v1::CreateTokenRequest::default()).await.map(drop),
        cluster
            .create_user_certificate(v1::CreateUserCertificateRequest::default())
            .await
            .map(drop),
        cluster
            .rotate_token_key(v1::RotateTokenKeyRequest::default())
            .await
            .map(drop),
        cluster
            .renew_certificate(v1::RenewCertificateRequest::default())
            .await
            .map(drop),
    ];
    for code in codes {
        assert_eq!(code.expect_err("refused").code(), tonic::Code::PermissionDenied);
    }
}

#[tokio::test]
async fn a_subresource_does_not_show_its_pod() {
    let server = cluster().await;
    let admin = Caller::certified(Profile::admin());
    let resources = ["pods/log", "pods/eviction", "pods/binding"];
    let rule = json!({"apiGroups": [""], "resources": resources, "verbs": ["get", "create"]});
    let role = json!({"metadata": {"name": "eve"}, "rules": [rule]});
    let binding = json!({
        "metadata": {"name": "eve"}, "subjects": [{"kind": "User", "name": "eve"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "eve"},
    });
    for (resource, object) in [("roles", role), ("rolebindings", binding)] {
        let line = format!("POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/{resource}");
        assert_eq!(admin.ask(&server, &line, &object).await.0, 201);
    }
    let eve = server.client(Some(
        &Profile::user("eve", &[], USER_VALIDITY_DEFAULT).expect("a profile"),
    ));
    let (mut resources, _) = eve.resources().await.expect("connected");
    let part = |subresource: &str| ResourceRef {
        resource: "pods".to_owned(),
        namespace: "shop".to_owned(),
        name: "web".to_owned(),
        subresource: subresource.to_owned(),
        ..ResourceRef::default()
    };
    let log = v1::GetRequest {
        resource: Some(part("log")),
        ..v1::GetRequest::default()
    };
    resources.get(log).await.expect_err("a log is no object");
    for (subresource, object) in [
        ("eviction", json!({"metadata": {"name": "web"}})),
        (
            "binding",
            json!({"metadata": {"name": "web"}, "target": {"name": "n1"}}),
        ),
    ] {
        let request = v1::CreateRequest {
            resource: Some(part(subresource)),
            object: object.to_string().into(),
            encoding: v1::Encoding::Json as i32,
            dry_run: true,
            ..v1::CreateRequest::default()
        };
        let item = resources.create(request).await.expect("allowed").into_inner();
        assert!(item.name == "web" && item.object.is_empty(), "{subresource}: {item:?}");
    }
}

#[tokio::test]
async fn nobody_grants_more_than_they_have() {
    let server = cluster().await;
    let admin = Caller::certified(Profile::admin());
    let binding = |role: &str, name: &str| {
        json!({
            "metadata": {"name": name}, "subjects": [{"kind": "User", "name": "eve"}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        })
    };
    let bindings = "POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
    assert_eq!(admin.ask(&server, bindings, &binding("admin", "eve")).await.0, 201);
    let eve = Caller::person("eve");
    assert_eq!(eve.ask(&server, bindings, &binding("edit", "more")).await.0, 201);
    for (role, code) in [("cluster-admin", 403), ("system:node", 403), ("none", 404)] {
        let (answered, answer) = eve.ask(&server, bindings, &binding(role, "most")).await;
        assert_eq!(answered, code, "{role}: {answer}");
        assert!(code != 404 || answer["details"]["name"] == role, "{answer}");
    }
    let role =
        json!({"metadata": {"name": "all"}, "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]});
    let roles = "POST /apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles";
    let (code, answer) = eve.ask(&server, roles, &role).await;
    let message = answer["message"].as_str().unwrap_or_default();
    assert!(
        code == 403 && message.contains("attempting to grant RBAC permissions not currently held"),
        "{answer}"
    );
}

/// Each line was once possible in Kubernetes, or is a way around its rules that others have tried.
const PUBLIC_FLAWS: &str = "
    GET /api/v1/namespaces/shop/nodes
    GET /apis/rbac.authorization.k8s.io/v1/namespaces/shop/clusterroles
    DELETE /apis/rbac.authorization.k8s.io/v1/namespaces/shop/clusterroles/view
    GET /apis/apps/v1/namespaces/shop/secrets
    GET /apis/apps/../../api/v1/namespaces/bank/secrets
    GET /apis/apps%2f..%2f..%2fapi/v1/namespaces/bank/secrets
    GET /api/v1/namespaces/shop/secrets/..%2f..%2fbank%2fsecrets%2fkey
    GET /api/v1/namespaces/SHOP/secrets/key
    GET /api/v1/namespaces/bank/secrets/key Impersonate-Group: system:masters
    GET /api/v1/namespaces/bank/secrets/key Impersonate-User: ann; Impersonate-Group: system:masters
    GET /api/v1/namespaces/bank/secrets/key Impersonate-User: ann; Impersonate-Extra-Scopes: all
    GET /api/v1/namespaces/bank/secrets/key Connection: Impersonate-User; Impersonate-User: trireme-admin
    GET /api/v1/namespaces/bank/secrets/key X-Remote-User: trireme-admin; X-Remote-Group: system:masters
    GET /api/v1/namespaces/bank/secrets/key X-Forwarded-Client-Cert: Subject=system:masters
    GET /api/v1/namespaces/bank/secrets/key X-HTTP-Method-Override: POST
    GET /api/v1/namespaces/bank/pods/web/exec?command=sh Connection: Upgrade; Upgrade: SPDY/3.1
    GET /api/v1/namespaces/bank/secrets?fieldSelector=metadata.namespace=shop
    GET /api/v1/namespaces/bank/secrets?labelSelector=a&namespace=shop
    PATCH /api/v1/namespaces/shop/pods/web/status
    PATCH /apis/apps/v1/namespaces/shop/deployments/web/status
    GET /etcdserverpb.KV/Range
    POST /etcdserverpb.KV/Range
    POST /trireme.peer.v1.Peer/Append
    POST /trireme.v1.ServerInternal/ReadServerAudit
    POST /trireme.v1.Cluster/ReadAudit
    POST /trireme.v1.Cluster/Backup
    POST /trireme.v1.Backups/SetBackupSchedule
    POST /trireme.v1.Backups/TakeBackup
";

#[tokio::test]
async fn public_flaws_of_kubernetes_are_not_here() {
    let server = cluster().await;
    let robot = Caller::with_token(&token_of(&server, "shop", "robot", json!({})).await);
    for caller in [
        Caller::person("ann"),
        robot,
        Caller::certified(Profile::node("n1")),
        Caller::default(),
    ] {
        for line in PUBLIC_FLAWS.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (code, answer) = caller.ask(&server, line, &json!({"metadata": {"name": "web"}})).await;
            assert!((400..500).contains(&code), "{line}: {code} {answer}");
            assert!(!has_secret(&answer.to_string()), "{line}: {answer}");
        }
    }
}

/// Creates the pod `own` on the node `n7`. It uses the Secret and the account of `shop`.
async fn create_pod_on_n7(server: &TestServer) -> Value {
    let admin = Caller::certified(Profile::admin());
    let pod = json!({"metadata": {"name": "own"}, "spec": {
        "nodeName": "n7", "serviceAccountName": "robot", "containers": [{"name": "main", "image": "web:1"}],
        "volumes": [{"name": "key", "secret": {"secretName": "key"}}],
    }});
    let (code, pod) = admin.ask(server, "POST /api/v1/namespaces/shop/pods", &pod).await;
    assert_eq!(code, 201, "{pod}");
    pod
}

/// Creates the node `n7` for an installation. Returns its agent.
async fn register_n7(server: &TestServer, installation: &str) -> Caller {
    let admin = Caller::certified(Profile::admin());
    let node = json!({"metadata": {"name": "n7", "annotations": {INSTALLATION: installation}}});
    assert_eq!(admin.ask(server, "POST /api/v1/nodes", &node).await.0, 201);
    Caller::certified(Profile::node("n7").of_installation(Some(installation.to_owned())))
}

/// A machine is stolen, its node is deleted, and a new machine gets the name.
#[tokio::test]
async fn the_certificate_of_a_replaced_node_opens_nothing() {
    const OF_THE_NODE: &str = "
        GET /api/v1/namespaces/shop/secrets/key
        GET /api/v1/namespaces/shop/secrets?fieldSelector=metadata.name=key&watch=1
        GET /api/v1/namespaces/shop/pods/own
        GET /api/v1/pods?fieldSelector=spec.nodeName=n7
        POST /api/v1/namespaces/shop/serviceaccounts/robot/token";
    let server = cluster().await;
    create_pod_on_n7(&server).await;
    let stolen = register_n7(&server, "first").await;
    let secret = "GET /api/v1/namespaces/shop/secrets/key";
    assert_eq!(stolen.ask(&server, secret, &json!({})).await.0, 200);
    let admin = Caller::certified(Profile::admin());
    assert_eq!(admin.ask(&server, "DELETE /api/v1/nodes/n7", &json!({})).await.0, 200);
    let noticed = async { while stolen.ask(&server, secret, &json!({})).await.0 == 200 {} };
    tokio::time::timeout(PATIENCE, noticed).await.expect("it is noticed");
    stolen.is_refused(&server, 403, OF_THE_NODE).await;

    let new = register_n7(&server, "second").await;
    assert_eq!(new.ask(&server, secret, &json!({})).await.0, 200);
    stolen.is_refused(&server, 403, OF_THE_NODE).await;
    let (_, answer) = stolen.ask(&server, secret, &json!({})).await;
    assert!(answer.to_string().contains("another installation"), "{answer}");
}

#[tokio::test]
async fn roles_grant_a_stolen_node_no_reviews_and_no_impersonation() {
    let server = cluster().await;
    let stolen = register_n7(&server, "first").await;
    let admin = Caller::certified(Profile::admin());
    let binding = json!({"metadata": {"name": "nodes"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "Group", "name": "system:nodes"}]});
    let bind = "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    assert_eq!(admin.ask(&server, bind, &binding).await.0, 201);
    let review = "POST /apis/authentication.k8s.io/v1/tokenreviews";
    let as_ann = "GET /api/v1/namespaces/shop/pods Impersonate-User: ann";
    let body = json!({"spec": {"token": "guessed"}});
    assert_eq!(stolen.ask(&server, review, &body).await.0, 201);
    assert_eq!(stolen.ask(&server, as_ann, &body).await.0, 200);
    let ban = json!({"metadata": {"annotations": {INSTALLATION: "stolen"}}});
    assert_eq!(admin.ask(&server, "PATCH /api/v1/nodes/n7", &ban).await.0, 200);
    let noticed = async { while stolen.ask(&server, review, &body).await.0 != 403 {} };
    tokio::time::timeout(PATIENCE, noticed).await.expect("it is noticed");
    assert_eq!(stolen.ask(&server, as_ann, &body).await.0, 403);
}

#[tokio::test]
async fn the_watches_of_a_stolen_node_end_before_the_next_periodic_check() {
    let server = cluster().await;
    create_pod_on_n7(&server).await;
    let stolen = register_n7(&server, "first").await;
    let watch = "GET /api/v1/namespaces/shop/secrets?fieldSelector=metadata.name=key&watch=1";
    let answer = stolen.send(&server, watch, &json!({})).await;
    assert_eq!(answer.status(), 200);
    let admin = Caller::certified(Profile::admin());
    let (_, mut node) = admin.ask(&server, "GET /api/v1/nodes/n7", &json!({})).await;
    node["metadata"]["annotations"][INSTALLATION] = json!("stolen");
    assert_eq!(admin.ask(&server, "PUT /api/v1/nodes/n7", &node).await.0, 200);
    assert!(PATIENCE < trireme_base::limits::CREDENTIALS_CHECK_PERIOD);
    let rest = tokio::time::timeout(PATIENCE, answer.into_body().collect()).await;
    rest.expect("the watch ends").expect("without an error");
}

/// A node reads its pods and what these use, and creates tokens for them only.
#[tokio::test]
async fn a_node_reads_what_its_pods_use() {
    let server = cluster().await;
    let pod = create_pod_on_n7(&server).await;
    let node = register_n7(&server, "first").await;
    for line in [
        "GET /api/v1/namespaces/shop/pods/own",
        "GET /api/v1/namespaces/shop/secrets/key",
        "GET /api/v1/namespaces/shop/secrets?fieldSelector=metadata.name=key",
        "GET /api/v1/pods?fieldSelector=spec.nodeName=n7",
    ] {
        assert_eq!(node.ask(&server, line, &json!({})).await.0, 200, "{line}");
    }
    let tokens = "POST /api/v1/namespaces/shop/serviceaccounts/robot/token";
    let bound = |kind: &str, name: &str, uid: &Value| {
        let bound = json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": uid});
        json!({"spec": {"audiences": [], "boundObjectRef": bound}})
    };
    let uid = &pod["metadata"]["uid"];
    for (request, expected) in [
        (bound("Pod", "own", uid), 201),
        (bound("Pod", "own", &json!("")), 403),
        (bound("Pod", "own", &json!("guessed")), 403),
        (bound("Pod", "web", uid), 403),
        (bound("Secret", "key", uid), 403),
        (json!({"spec": {"audiences": []}}), 403),
    ] {
        let (code, answer) = node.ask(&server, tokens, &request).await;
        assert_eq!(code, expected, "{request}: {answer}");
    }
    // A pod that the node shows as its own must not bring it the objects of others.
    for (field, value) in [
        ("serviceAccountName", json!("teller")),
        ("volumes", json!([{"name": "key", "secret": {"secretName": "key"}}])),
        ("imagePullSecrets", json!([{"name": "key"}])),
    ] {
        let mut mirror = json!({
            "metadata": {"name": "static-n7", "annotations": {"kubernetes.io/config.mirror": "hash"}},
            "spec": {"nodeName": "n7", "containers": [{"name": "main", "image": "web:1"}]},
        });
        mirror["spec"][field] = value;
        let (code, answer) = node.ask(&server, "POST /api/v1/namespaces/bank/pods", &mirror).await;
        assert_eq!(code, 403, "{field}: {answer}");
    }
    node.is_refused(
        &server,
        403,
        "GET /api/v1/namespaces/bank/secrets/key
         GET /api/v1/namespaces/shop/pods/web
         GET /api/v1/namespaces/shop/secrets
         DELETE /api/v1/namespaces/shop/pods/own
         PATCH /api/v1/namespaces/shop/secrets/key
         GET /api/v1/namespaces/shop/pods/own/exec?command=sh
         POST /api/v1/namespaces/shop/serviceaccounts/default/token",
    )
    .await;
}

#[tokio::test]
async fn a_watch_ends_when_its_permission_is_taken_away() {
    let server = cluster().await;
    let robot = Caller::with_token(&token_of(&server, "shop", "robot", json!({})).await);
    let watch = "GET /api/v1/namespaces/shop/pods?watch=1";
    let answer = robot.send(&server, watch, &json!({})).await;
    assert_eq!(answer.status(), 200);
    let admin = Caller::certified(Profile::admin());
    let binding = "DELETE /apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/view";
    assert_eq!(admin.ask(&server, binding, &json!({})).await.0, 200);
    let rest = tokio::time::timeout(PATIENCE, answer.into_body().collect()).await;
    let rest = rest.expect("the watch ends").expect("without an error").to_bytes();
    let rest = String::from_utf8_lossy(&rest);
    assert!(rest.contains("ADDED") && !rest.contains("ERROR"), "{rest}");
    robot.is_refused(&server, 403, watch).await;
}

#[tokio::test]
async fn a_bootstrap_token_identifies_a_new_node() {
    let server = cluster().await;
    let admin = Caller::certified(Profile::admin());
    let secret = json!({
        "metadata": {"name": "bootstrap-token-07401b"}, "type": "bootstrap.kubernetes.io/token",
        "stringData": {"token-id": "07401b", "token-secret": "f395accd246ae52d", "usage-bootstrap-authentication": "true"},
    });
    let path = "/api/v1/namespaces/kube-system/secrets";
    assert_eq!(admin.ask(&server, &format!("POST {path}"), &secret).await.0, 201);
    let new = Caller::with_token("07401b.f395accd246ae52d");
    let whoami = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews";
    let (code, answer) = new.ask(&server, whoami, &json!({})).await;
    let user = &answer["status"]["userInfo"];
    assert_eq!(
        (code, user["username"].as_str()),
        (201, Some("system:bootstrap:07401b")),
        "{answer}"
    );
    new.is_refused(&server, 403, FOR_ADMINISTRATORS).await;
    let other = Caller::with_token("07401b.f395accd246ae52e");
    other.is_refused(&server, 401, whoami).await;
    let gone = format!("DELETE {path}/bootstrap-token-07401b");
    assert_eq!(admin.ask(&server, &gone, &json!({})).await.0, 200);
}

#[tokio::test]
async fn the_audit_log_names_every_attempt() {
    let server = cluster().await;
    let ann = Caller::person("ann");
    ann.is_refused(&server, 403, "GET /api/v1/namespaces/bank/secrets/key")
        .await;
    let as_admin = "GET /api/v1/nodes Impersonate-User: trireme-admin; Impersonate-Group: system:masters";
    ann.is_refused(&server, 403, as_admin).await;
    let spec = json!({"serviceAccountName": "none", "containers": [{"name": "main", "image": "web:1"}]});
    let pod = json!({"metadata": {"name": "odd"}, "spec": spec});
    assert_eq!(ann.ask(&server, "POST /api/v1/namespaces/shop/pods", &pod).await.0, 403);
    let deletion = "DELETE /api/v1/namespaces/shop/pods/web";
    Caller::default().is_refused(&server, 401, deletion).await;
    Caller::with_token("x").is_refused(&server, 401, deletion).await;
    let list = v1::ListRequest {
        resource: Some(ResourceRef {
            resource: "secrets".to_owned(),
            namespace: "bank".to_owned(),
            ..ResourceRef::default()
        }),
        ..v1::ListRequest::default()
    };
    let profile = Profile::user("ann", &[], USER_VALIDITY_DEFAULT).expect("a profile");
    for client in [server.client(Some(&profile)), server.client(None)] {
        let (mut resources, _) = client.resources().await.expect("connected");
        resources.list(list.clone()).await.expect_err("refused");
    }
    let admin = Caller::certified(Profile::admin());
    let secret = "GET /api/v1/namespaces/bank/secrets/key";
    assert_eq!(admin.ask(&server, secret, &json!({})).await.0, 200);

    // The error quotes the value, and its record must not.
    let wrong = json!({"metadata": {"name": "wrong"}, "stringData": "canary"});
    let (code, answer) = admin.ask(&server, "POST /api/v1/namespaces/bank/secrets", &wrong).await;
    assert_eq!(code, 400, "{answer}");

    let (mut cluster, _) = server.admin().cluster().await.expect("connected");
    let mut read = async |refused| {
        let request = ReadAuditRequest {
            refused,
            ..ReadAuditRequest::default()
        };
        let mut stream = cluster.read_audit(request).await.expect("permitted").into_inner();
        let message = stream.message().await.expect("no error").expect("a message");
        assert!(message.missing_servers.is_empty() && !message.truncated);
        let in_short = |record: v1::AuditRecord| {
            let text = String::from_utf8_lossy(&record.event);
            assert!(!has_secret(&text), "{text}");
            let event: Value = serde_json::from_str(&text).expect("JSON");
            let text = |path: &str| event.pointer(path).and_then(Value::as_str).unwrap_or("-").to_owned();
            let (object, code) = (&event["objectRef"], &event["responseStatus"]["code"]);
            let what = if object.is_null() {
                text("/requestURI")
            } else {
                format!(
                    "{} {} {}",
                    text("/objectRef/resource"),
                    text("/objectRef/namespace"),
                    text("/objectRef/name")
                )
            };
            format!("{} {} {what} {code}", text("/user/username"), text("/verb"))
        };
        message.records.into_iter().map(in_short).collect::<Vec<String>>()
    };
    let refused = read(true).await;
    for expected in [
        "ann get secrets bank key 403",
        "ann list nodes - - 403",
        "ann create pods shop odd 403",
        "system:anonymous delete pods shop web 401",
        "- delete pods shop web 401",
        "ann list secrets bank - 403",
        "system:anonymous post /trireme.v1.Resources/List 401",
    ] {
        assert!(
            refused.iter().any(|record| record == expected),
            "{expected}: {refused:#?}"
        );
    }
    let all = read(false).await;
    assert!(
        all.contains(&"trireme-admin get secrets bank key 200".to_owned()),
        "{all:?}"
    );
    assert!(
        all.contains(&"trireme-admin create pods shop web 201".to_owned()),
        "{all:?}"
    );
}
