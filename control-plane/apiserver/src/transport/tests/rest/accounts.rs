//! Kubernetes' conformance specs of [sig-auth] about the API alone. No controller runs here.

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use trireme_base::limits::REVIEW_AUDIENCES_MAX;

use super::*;
use crate::transport::tests::attackers::{Caller, cluster, token_of};

const MERGE: &str = "application/merge-patch+json";
const ROBOT: &str = "system:serviceaccount:shop:robot";

/// Returns the names of the objects in a list.
async fn names(admin: &Http<'_>, target: &str) -> Vec<String> {
    let list = admin.get(target).await.good().json();
    let items = list["items"].as_array().into_iter().flatten();
    let name = |item: &Value| item["metadata"]["name"].as_str().map(str::to_owned);
    items.filter_map(name).collect()
}

/// - Conformance: ServiceAccounts should run through the lifecycle of a ServiceAccount.
/// - Conformance: ServiceAccounts should update a ServiceAccount.
#[tokio::test]
async fn an_account_is_created_changed_and_deleted() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    let all = "/api/v1/namespaces/default/serviceaccounts";
    let one = format!("{all}/robot");
    let account = json!({"metadata": {"name": "robot", "labels": {"team": "red"}}});
    admin.post(all, &account).await.good();
    let mut watch = watches::Frames::open(&admin, &format!("{all}?watch=1&labelSelector=team"), JSON).await;
    assert_eq!(watch.next().await.expect("an event")["type"], "ADDED");

    let patch = r#"{"automountServiceAccountToken":false}"#;
    let mut changed = admin.send(Method::PATCH, &one, MERGE, patch).await.good().json();
    assert_eq!(changed["automountServiceAccountToken"], false);
    assert_eq!(watch.next().await.expect("an event")["type"], "MODIFIED");
    changed["automountServiceAccountToken"] = json!(true);
    let updated = admin.send(Method::PUT, &one, JSON, changed.to_string()).await.good();
    assert_eq!(updated.json()["automountServiceAccountToken"], true);

    let everywhere = "/api/v1/serviceaccounts?labelSelector=team";
    assert_eq!(names(&admin, everywhere).await, ["robot"]);
    admin.delete(&format!("{all}?labelSelector=team")).await.good();
    assert!(names(&admin, everywhere).await.is_empty());
}

/// - Conformance: ServiceAccounts should create a serviceAccountToken and ensure a successful TokenReview.
/// - Conformance: ServiceAccounts ServiceAccountIssuerDiscovery should support OIDC discovery of service account issuer.
#[tokio::test]
async fn a_token_passes_a_review_and_the_published_keys() {
    let server = cluster().await;
    let token = token_of(&server, "shop", "robot", json!({})).await;
    let (reviews, review) = (
        "/apis/authentication.k8s.io/v1/tokenreviews",
        json!({"spec": {"token": token}}),
    );
    let status = &Http::admin(&server).post(reviews, &review).await.good().json()["status"];
    assert_eq!(status["authenticated"], true, "{status}");
    assert_eq!(status["user"]["username"], ROBOT);
    let credential = &status["user"]["extra"]["authentication.kubernetes.io/credential-id"][0];
    assert!(credential.as_str().is_some_and(|id| id.starts_with("JTI=")), "{status}");

    let robot = Caller::with_token(&token);
    let (_, issuer) = robot
        .ask(&server, "GET /.well-known/openid-configuration", &json!({}))
        .await;
    let decoded = |text: Option<&str>| URL_SAFE_NO_PAD.decode(text.expect("a text")).expect("base64");
    let claims: Value = serde_json::from_slice(&decoded(token.split('.').nth(1))).expect("JSON");
    assert_eq!((&claims["iss"], &claims["sub"]), (&issuer["issuer"], &json!(ROBOT)));
    let keys = issuer["jwks_uri"].as_str().expect("an address");
    let path = keys
        .strip_prefix(issuer["issuer"].as_str().expect("an issuer"))
        .expect("below the issuer");
    let (_, keys) = robot.ask(&server, &format!("GET {path}"), &json!({})).await;
    let coordinate = |name: &str| decoded(keys["keys"][0][name].as_str());
    let point = [vec![4], coordinate("x"), coordinate("y")].concat();
    let (signed, signature) = token.rsplit_once('.').expect("three parts");
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
    assert!(key.verify(signed.as_bytes(), &decoded(Some(signature))).is_ok());
}

/// Conformance: SubjectReview should support SubjectReview API operations.
#[tokio::test]
async fn reviews_say_what_requests_do() {
    let server = cluster().await;
    let admin = Http::admin(&server);
    for (resource, is_allowed) in [("configmaps", true), ("secrets", false)] {
        let access = json!({"namespace": "shop", "verb": "list", "resource": resource, "version": "v1"});
        let review = json!({"spec": {"user": ROBOT, "resourceAttributes": access}});
        let path = format!("/api/v1/namespaces/shop/{resource}");
        let answer = admin.ask(Method::GET, &path, &[("impersonate-user", ROBOT)], "").await;
        assert_eq!(answer.code, if is_allowed { 200 } else { 403 }, "{resource}");
        for reviews in ["subjectaccessreviews", "namespaces/shop/localsubjectaccessreviews"] {
            let target = format!("/apis/authorization.k8s.io/v1/{reviews}");
            let answer = admin.post(&target, &review).await.good().json();
            assert_eq!(answer["status"]["allowed"], is_allowed, "{reviews} {resource}");
        }
    }
}

/// Conformance: Certificates API should support CSR API operations.
#[tokio::test]
async fn a_certificate_request_is_changed_approved_and_signed() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    let all = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let key = rcgen::KeyPair::generate().expect("a key");
    let request = rcgen::CertificateParams::default().serialize_request(&key);
    let request = STANDARD.encode(request.and_then(|request| request.pem()).expect("a request"));
    for name in ["a", "b"] {
        let spec =
            json!({"request": request, "signerName": "example.com/own", "usages": ["server auth"], "username": "eve"});
        let created = admin
            .post(all, &json!({"metadata": {"name": name}, "spec": spec}))
            .await;
        assert_eq!(created.good().json()["spec"]["username"], "trireme-admin");
    }
    let selected = format!("{all}?fieldSelector=spec.signerName%3Dexample.com/own");
    assert_eq!(names(&admin, &selected).await, ["a", "b"]);
    let mut watch = watches::Frames::open(&admin, &format!("{selected}&watch=1"), JSON).await;
    assert_eq!(watch.next().await.expect("an event")["type"], "ADDED");

    let certificate = STANDARD.encode(server.authority.certificate_pem());
    let approved = json!({"conditions": [{"type": "Approved", "status": "True", "reason": "Test"}]});
    for (part, status) in [
        ("", json!({})),
        ("/approval", approved),
        ("/status", json!({"certificate": certificate})),
    ] {
        let target = format!("{all}/a{part}");
        let patch = json!({"metadata": {"annotations": {"patched": part}}, "status": status});
        admin
            .send(Method::PATCH, &target, MERGE, patch.to_string())
            .await
            .good();
        let mut read = admin.get(&target).await.good().json();
        assert_eq!(read["metadata"]["annotations"]["patched"], part);
        read["metadata"]["annotations"]["updated"] = json!(part);
        let updated = admin.send(Method::PUT, &target, JSON, read.to_string()).await.good();
        assert_eq!(updated.json()["metadata"]["annotations"]["updated"], part);
    }
    let status = &admin.get(&format!("{all}/a")).await.good().json()["status"];
    assert_eq!(status["conditions"][0]["type"], "Approved");
    assert_eq!(status["certificate"], certificate);

    admin.delete(&format!("{all}/a")).await.good();
    assert_eq!(names(&admin, &selected).await, ["b"]);
    admin.delete(&selected).await.good();
    assert!(names(&admin, &selected).await.is_empty());
}

#[tokio::test]
async fn the_audiences_of_a_review_are_limited() {
    let (server, line) = (cluster().await, "POST /apis/authentication.k8s.io/v1/tokenreviews");
    for (count, code) in [(REVIEW_AUDIENCES_MAX, 201), (REVIEW_AUDIENCES_MAX + 1, 400)] {
        let review = json!({"spec": {"token": "x", "audiences": vec!["a"; count]}});
        assert_eq!(
            Caller::certified(Profile::admin()).ask(&server, line, &review).await.0,
            code
        );
    }
}

#[tokio::test]
async fn a_token_is_refused_for_an_earlier_account_of_the_name() {
    let server = cluster().await;
    let (admin, account) = (Http::admin(&server), "/api/v1/namespaces/shop/serviceaccounts/robot");
    let own = admin.get(account).await.good().json()["metadata"]["uid"].clone();
    for (uid, code) in [(own, 201), (json!("earlier"), 409)] {
        let request = json!({"metadata": {"uid": uid}, "spec": {}});
        assert_eq!(admin.post(&format!("{account}/token"), &request).await.code, code);
    }
}

#[tokio::test]
async fn the_deletion_of_a_collection_ends_at_its_limit() {
    let server = TestServer::start().await;
    let (admin, all) = (Http::admin(&server), "/api/v1/namespaces/default/serviceaccounts");
    for name in ["a", "b", "c"] {
        admin.post(all, &json!({"metadata": {"name": name}})).await.good();
    }
    let deleted = admin.delete(&format!("{all}?limit=2")).await.good().json();
    assert_eq!(deleted["items"].as_array().map(Vec::len), Some(2));
    assert_eq!(names(&admin, all).await, ["c"]);
}
