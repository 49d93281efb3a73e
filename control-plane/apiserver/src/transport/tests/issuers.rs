//! Tests tokens of an external issuer, which runs in these tests.

use axum::{
    Router,
    routing::{get, post},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use http_body_util::BodyExt;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use serde_json::{Value, json};
use trireme_policy::token_issuers::AuthenticationSettings;

use super::{
    attackers::{Caller, create_default_roles},
    page::{session, sign_in},
    *,
};

/// Time within which a new key is found.
const PATIENCE: Duration = Duration::from_secs(20);

/// A key of the issuer.
struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Key {
    fn new(id: &'static str) -> Self {
        let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).expect("a key");
        Self { id, pair }
    }

    fn public(&self) -> Value {
        let point = self.pair.public_key().as_ref();
        let (x, y) = (
            URL_SAFE_NO_PAD.encode(&point[1..33]),
            URL_SAFE_NO_PAD.encode(&point[33..]),
        );
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.id, "x": x, "y": y})
    }

    fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({"alg": "ES256", "kid": self.id}), claims)
    }

    fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = parts.join(".");
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).expect("signed");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
    }
}

/// A server outside of the cluster, with a certificate authority of its own.
pub(super) struct Outside {
    pub(super) url: String,
    pub(super) ca_pem: String,
    tls: Arc<rustls::ServerConfig>,
    listener: BoundListener,
}

impl Outside {
    pub(super) async fn bind() -> Self {
        let environment = Environment::system();
        let authority = CertificateAuthority::create("outside", environment.timestamp()).expect("a CA");
        let own = issue(&authority, &environment, &Profile::server("outside", 1, []));
        let source = CertificateSource::new(&own.certificate_pem, &own.key_pem).expect("a certificate");
        let listener = BoundListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        Self {
            url: format!("https://localhost:{}", listener.address().port()),
            ca_pem: authority.certificate_pem().to_owned(),
            tls: server_config(source, authority.certificate_pem()).expect("TLS"),
            listener,
        }
    }

    pub(super) fn serve(self, router: Router, stop: &CancellationToken) {
        let served = self
            .listener
            .serve(self.tls, router, AllowedClients::Anyone, stop.clone());
        trireme_task::spawn(served);
    }
}

/// Answers as a token endpoint whose codes are the tokens themselves.
async fn redeem(form: String) -> String {
    let form = percent_encoding::percent_decode_str(&form).decode_utf8_lossy();
    let code = form.strip_prefix("grant_type=authorization_code&client_id=trireme&code=");
    match code.and_then(|code| code.strip_suffix("&code_verifier=proof&redirect_uri=https://localhost/ui/")) {
        Some(token) => json!({"id_token": token}).to_string(),
        None => json!({"error": "invalid_grant"}).to_string(),
    }
}

/// Starts an issuer with these keys. Returns its URL, and the file that makes a server trust it.
async fn issuer(keys: Arc<Mutex<Value>>, stop: &CancellationToken) -> (String, String) {
    let server = Outside::bind().await;
    let (url, ca_pem) = (server.url.clone(), server.ca_pem.clone());
    let description = json!({
        "issuer": url, "jwks_uri": format!("{url}/keys"),
        "authorization_endpoint": format!("{url}/login"), "token_endpoint": format!("{url}/token"),
    });
    let describe = move || std::future::ready(description.to_string());
    let show = move || std::future::ready(keys.lock().expect("no panic").to_string());
    let router = Router::new()
        .route("/.well-known/openid-configuration", get(describe))
        .route("/keys", get(show))
        .route("/token", post(redeem));
    server.serve(router, stop);
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [{
            "issuer": {"url": url, "audiences": ["trireme"], "certificateAuthority": ca_pem},
            "claimMappings": {
                "username": {"expression": "'login:' + claims.sub"}, "groups": {"claim": "groups", "prefix": ""},
            },
        }],
    });
    (url, file.to_string())
}

#[tokio::test]
async fn people_log_in_with_the_token_of_an_issuer() {
    let stop = CancellationToken::new();
    let (old, new) = (Key::new("old"), Key::new("new"));
    let keys = Arc::new(Mutex::new(json!({"keys": [old.public()]})));
    let (url, file) = issuer(keys.clone(), &stop).await;
    let settings = AuthenticationSettings::parse(&file).expect("a file");
    let config = AuthenticationConfig {
        settings,
        ..AuthenticationConfig::default()
    };
    let issuers = Authenticators::new(config).expect("issuers");
    let server = TestServer::start_with(AllowedClients::Anyone, Bounds::default(), issuers).await;
    create_default_roles(&server).await;
    let now = server.environment.timestamp().as_second();
    let claims = json!({"iss": url, "aud": "trireme", "sub": "ann", "groups": ["dev"], "exp": now + 600});
    let whoami = async |token: &str| {
        let path = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews";
        let (code, answer) = Caller::with_token(token).ask(&server, path, &json!({})).await;
        let user = &answer["status"]["userInfo"];
        (
            code,
            user["username"].as_str().unwrap_or_default().to_owned(),
            user["groups"].clone(),
        )
    };
    let ann = (201, "login:ann".to_owned(), json!(["dev", "system:authenticated"]));
    let token = old.sign(&claims);
    assert_eq!(whoami(&token).await, ann);
    for (name, value) in [
        ("aud", json!("other")),
        ("exp", json!(now - 1)),
        ("iss", json!("https://localhost:1")),
        ("sub", json!(7)),
    ] {
        let mut claims = claims.clone();
        claims[name] = value;
        assert_eq!(whoami(&old.sign(&claims)).await.0, 401, "{name}");
    }
    let critical = json!({"alg": "ES256", "kid": "old", "crit": ["binding"], "binding": "a"});
    assert_eq!(whoami(&old.sign_with(&critical, &claims)).await.0, 401);
    // A token cannot bring its own key.
    let with_key = json!({"alg": "ES256", "jwk": new.public()});
    assert_eq!(whoami(&new.sign_with(&with_key, &claims)).await.0, 401);
    // Another issuer cannot use the id of the key.
    assert_eq!(whoami(&Key::new("old").sign(&claims)).await.0, 401);
    assert_eq!(whoami(&format!("{token}A")).await.0, 401);

    *keys.lock().expect("no panic") = json!({"keys": [new.public()]});
    let token = new.sign(&claims);
    let found = async { while whoami(&token).await != ann {} };
    tokio::time::timeout(PATIENCE, found)
        .await
        .expect("the new key is found");
    stop.cancel();
}

#[tokio::test]
async fn a_watch_ends_when_its_issuer_is_removed() {
    let stop = CancellationToken::new();
    let key = Key::new("only");
    let (url, file) = issuer(Arc::new(Mutex::new(json!({"keys": [key.public()]}))), &stop).await;
    let issuers = Authenticators::new(AuthenticationConfig::default()).expect("no issuers");
    assert_eq!(issuers.replace(&file), Ok(true));
    let server = TestServer::start_with(AllowedClients::Anyone, Bounds::default(), issuers.clone()).await;
    let admin = Caller::certified(Profile::admin());
    let roles = "/apis/rbac.authorization.k8s.io/v1";
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["watch"]}]);
    let binding = json!({
        "metadata": {"name": "watcher"}, "subjects": [{"kind": "Group", "name": "dev"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "watcher"},
    });
    let role = |name: &str| json!({"metadata": {"name": name}, "rules": rules});
    for (resource, object) in [("clusterroles", role("watcher")), ("clusterrolebindings", binding)] {
        let (code, answer) = admin.ask(&server, &format!("POST {roles}/{resource}"), &object).await;
        assert_eq!(code, 201, "{answer}");
    }
    let now = server.environment.timestamp().as_second();
    let claims = json!({"iss": url, "aud": "trireme", "sub": "ann", "groups": ["dev"], "exp": now + 600});
    let ann = Caller::with_token(&key.sign(&claims));
    let watch = ann.send(&server, "GET /api/v1/configmaps?watch=1", &json!({})).await;
    assert_eq!(watch.status(), 200);

    let without = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"});
    assert_eq!(issuers.replace(&without.to_string()), Ok(true));
    // Changed roles make servers check their watches at once.
    let (code, _) = admin
        .ask(&server, &format!("POST {roles}/clusterroles"), &role("other"))
        .await;
    assert_eq!(code, 201);
    let rest = tokio::time::timeout(PATIENCE, watch.into_body().collect()).await;
    rest.expect("the watch ends").expect("without an error");
    assert_eq!(
        ann.ask(&server, "GET /api/v1/configmaps?watch=1", &json!({})).await.0,
        401
    );
    stop.cancel();
}

#[tokio::test]
async fn the_web_page_signs_in_with_a_code() {
    let (stop, key) = (CancellationToken::new(), Key::new("key"));
    let (url, file) = issuer(Arc::new(Mutex::new(json!({"keys": [key.public()]}))), &stop).await;
    let config = AuthenticationConfig {
        settings: AuthenticationSettings::parse(&file).expect("a file"),
        ..AuthenticationConfig::default()
    };
    let issuers = Authenticators::new(config).expect("issuers");
    let server = TestServer::start_with(AllowedClients::Anyone, Bounds::default(), issuers).await;
    assert_eq!(session(&server, "cookie: a=b").await, json!({"issuers": [url]}));
    let line = format!("GET /ui/api/issuer?issuer={url} x-trireme-page: {}", "A".repeat(43));
    let (_, login) = Caller::default().ask(&server, &line, &Value::Null).await;
    let endpoint = format!("{url}/login");
    let expected = json!({"authorizationEndpoint": endpoint, "clientId": "trireme", "scope": "openid profile email"});
    assert_eq!(login, expected);

    let end = server.environment.timestamp().as_second() + 3_600;
    let claims = json!({"iss": url, "aud": "trireme", "sub": "ann", "groups": [], "exp": end});
    let answer =
        json!({"issuer": url, "code": key.sign(&claims), "verifier": "proof", "redirectUri": "https://localhost/ui/"});
    let cookie = sign_in(&server, &answer).await.expect("signed in");
    assert_eq!(session(&server, &cookie).await["user"]["name"], "login:ann");
    for (name, value, code) in [
        ("verifier", json!("guess"), 401),
        ("code", json!(Key::new("key").sign(&claims)), 401),
        ("issuer", json!("https://localhost:1"), 400),
    ] {
        let mut answer = answer.clone();
        answer[name] = value;
        assert_eq!(sign_in(&server, &answer).await, Err(code), "{name}");
    }
    stop.cancel();
}
