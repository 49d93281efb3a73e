//! Tests a webhook that knows tokens, which runs in these tests.

use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use serde_json::{Value, json};
use trireme_client::Kubeconfig;
use trireme_pki::TokenWebhookConfig;
use trireme_policy::token_webhook::TokenReviewVersion;

use super::{
    attackers::{Caller, create_default_roles},
    issuers::Outside,
    *,
};

/// Tokens that the webhook was asked about. The first question gets no answer.
type Asked = Arc<Mutex<Vec<String>>>;

async fn review(State(asked): State<Asked>, headers: HeaderMap, review: String) -> (StatusCode, String) {
    assert_eq!(headers["authorization"], "Bearer api-server");
    let review: Value = serde_json::from_str(&review).expect("JSON");
    let token = review["spec"]["token"].as_str().expect("a token").to_owned();
    let mut asked = asked.lock().expect("no panic");
    asked.push(token.clone());
    if asked.len() == 1 {
        return (StatusCode::INTERNAL_SERVER_ERROR, String::new());
    }
    let status = match token.strip_prefix("token-of-") {
        Some(name) => json!({
            "authenticated": true,
            "user": {"username": name, "groups": ["dev"]},
            "audiences": review["spec"]["audiences"],
        }),
        None => json!({"authenticated": false}),
    };
    let answer = json!({"apiVersion": review["apiVersion"], "kind": "TokenReview", "status": status});
    (StatusCode::OK, answer.to_string())
}

async fn config(asked: &Asked, stop: &CancellationToken) -> AuthenticationConfig {
    let server = Outside::bind().await;
    let kubeconfig = json!({
        "clusters": [{"name": "hook", "cluster": {
            "server": format!("{}/authenticate", server.url), "certificate-authority": "ca.crt",
        }}],
        "users": [{"name": "api", "user": {"token": "api-server"}}],
        "contexts": [{"name": "hook", "context": {"cluster": "hook", "user": "api"}}],
        "current-context": "hook",
    });
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("ca.crt"), &server.ca_pem).expect("written");
    let kubeconfig = Kubeconfig::parse(&kubeconfig.to_string()).expect("a kubeconfig");
    let endpoint = kubeconfig.endpoint(directory.path()).expect("an endpoint");
    server.serve(
        Router::new()
            .route("/authenticate", post(review))
            .with_state(asked.clone()),
        stop,
    );
    let webhook = TokenWebhookConfig::new(endpoint, TokenReviewVersion::V1, Duration::from_secs(120));
    AuthenticationConfig {
        webhook: Some(webhook.expect("a webhook")),
        ..AuthenticationConfig::default()
    }
}

#[tokio::test]
async fn a_webhook_is_asked_once_about_each_token_that_nobody_else_knows() {
    let (stop, asked) = (CancellationToken::new(), Asked::default());
    let authenticators = Authenticators::new(config(&asked, &stop).await).expect("a webhook");
    let server = TestServer::start_with(AllowedClients::Anyone, Bounds::default(), authenticators).await;
    create_default_roles(&server).await;
    let whoami = async |token: &str| {
        let path = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews";
        let (code, answer) = Caller::with_token(token).ask(&server, path, &json!({})).await;
        (code, answer["status"]["userInfo"].clone())
    };
    let ann = json!({"username": "ann", "groups": ["dev", "system:authenticated"]});
    for _ in 0..3 {
        assert_eq!(whoami("token-of-ann").await, (201, ann.clone()));
        assert_eq!(whoami("unknown").await.0, 401);
        // It has the form of a bootstrap token.
        assert_eq!(whoami("abcdef.0123456789abcdef").await.0, 401);
    }
    let expected = ["token-of-ann", "token-of-ann", "unknown", "abcdef.0123456789abcdef"];
    assert_eq!(*asked.lock().expect("no panic"), expected);

    let admin = Caller::certified(Profile::admin());
    let review = async |audiences: &Value| {
        let review = json!({"spec": {"token": "token-of-ann", "audiences": audiences}});
        let path = "POST /apis/authentication.k8s.io/v1/tokenreviews";
        admin.ask(&server, path, &review).await.1["status"].clone()
    };
    let status = review(&json!(["vault"])).await;
    assert_eq!(
        status,
        json!({"authenticated": true, "user": ann, "audiences": ["vault"]})
    );
    stop.cancel();
}
