//! Routes of the port for etcd's API: its gRPC services, and the HTTP paths that etcd's users probe.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use http::{StatusCode, Version, header};
use serde_json::json;
use tonic::service::Routes;
use trireme_auth::{Identity, Peer, Role};
use trireme_etcd::{ETCD_VERSION, FastPathKv};

use super::Readiness;

/// Clients that may use etcd's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdCallers {
    /// All clients that reach the port. Only for a loopback address.
    Anyone,
    /// Administrators, identified by their certificate.
    Admins,
}

/// Fast path for the most frequent calls, in front of the router.
#[derive(Clone)]
pub struct EtcdDirect {
    /// Answers the calls.
    pub direct: FastPathKv,
    /// Clients that may use it.
    pub callers: EtcdCallers,
}

impl EtcdDirect {
    /// Returns the fast path for a connection, if its client may use it.
    pub(super) fn for_peer(&self, peer: &Peer) -> Option<FastPathKv> {
        let is_served = match self.callers {
            EtcdCallers::Anyone => true,
            EtcdCallers::Admins => peer.identity().is_ok_and(|identity| identity.role() == Role::Admin),
        };
        is_served.then(|| self.direct.clone())
    }
}

/// Creates the router of the port: the given services, reflection, health, `/health`, `/livez`, `/readyz` and
/// `/version`.
///
/// # Panics
/// If the program's own descriptors are invalid.
pub fn etcd_router(services: Routes, readiness: Readiness, callers: EtcdCallers) -> Router {
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(trireme_proto::ETCD_FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let broken = "the program's own descriptors are sound";
    let (_, health) = tonic_health::server::health_reporter();
    let services = services
        .add_service(health)
        .add_service(reflection().build_v1().expect(broken))
        .add_service(reflection().build_v1alpha().expect(broken))
        .into_axum_router();
    let services = match callers {
        EtcdCallers::Anyone => services,
        EtcdCallers::Admins => services.layer(middleware::from_fn(check_admin)),
    };
    let services = services.layer(middleware::from_fn(check_grpc));
    let readiness = Arc::new(readiness);
    services
        .route("/health", get(health_of).with_state(readiness.clone()))
        .route("/livez", get(|| async { "ok" }))
        .route("/readyz", get(ready).with_state(readiness))
        .route("/version", get(version))
}

/// Refuses requests that are not gRPC. A web page could otherwise make a browser send a simple POST over HTTP/1.1 to a
/// local port, whose body the services would read as a message.
async fn check_grpc(request: Request, next: Next) -> Response {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    let is_grpc = content_type.is_some_and(|value| is_grpc(value.as_bytes()));
    if is_grpc && request.version() == Version::HTTP_2 {
        return next.run(request).await;
    }
    let why = "etcd's API is served as gRPC over HTTP/2 only; use etcdctl or a client library\n";
    (StatusCode::UNSUPPORTED_MEDIA_TYPE, why).into_response()
}

/// Returns true for `application/grpc` with or without format and parameters, but not for `application/grpc-web`.
fn is_grpc(content_type: &[u8]) -> bool {
    let rest = content_type.strip_prefix(b"application/grpc");
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Refuses all callers except administrators.
async fn check_admin(request: Request, next: Next) -> Response {
    let identity = Identity::of(request.extensions());
    match identity.ok().map(Identity::role) {
        Some(Role::Admin) => next.run(request).await,
        None | Some(Role::Anonymous) => {
            tonic::Status::unauthenticated("etcdserver: an administrator's client certificate is needed")
                .into_http::<Body>()
        }
        Some(Role::Server | Role::Node | Role::User | Role::System) => {
            tonic::Status::permission_denied("etcdserver: permission denied").into_http::<Body>()
        }
    }
}

async fn health_of(State(readiness): State<Arc<Readiness>>) -> Response {
    match readiness() {
        Ok(()) => as_json(StatusCode::OK, &json!({"health": "true", "reason": ""})),
        Err(why) => as_json(
            StatusCode::SERVICE_UNAVAILABLE,
            &json!({"health": "false", "reason": why}),
        ),
    }
}

fn as_json(status: StatusCode, body: &serde_json::Value) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

async fn ready(State(readiness): State<Arc<Readiness>>) -> Response {
    match readiness() {
        Ok(()) => "ok".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}")).into_response(),
    }
}

async fn version() -> Response {
    as_json(
        StatusCode::OK,
        &json!({"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION}),
    )
}

#[cfg(test)]
mod tests {
    use http::Method;
    use tower::ServiceExt;
    use trireme_pki::Subject;

    use super::*;

    #[tokio::test]
    async fn only_administrators_are_served() {
        let person = Subject::User {
            name: "ann".into(),
            groups: vec!["devs".into()],
        };
        for (subject, refusal) in [
            (Some(Subject::Admin), None),
            (Some(Subject::Server("s1".into())), Some("7")),
            (Some(Subject::Node("n1".into())), Some("7")),
            (Some(person), Some("7")),
            (None, Some("16")),
        ] {
            let readiness: Readiness = Arc::new(|| Ok(()));
            let router = etcd_router(Routes::default(), readiness, EtcdCallers::Admins);
            let request = http::Request::post("http://127.0.0.1:2379/grpc.health.v1.Health/Check")
                .version(Version::HTTP_2)
                .header(header::CONTENT_TYPE, "application/grpc")
                .header("impersonate-user", "trireme-admin")
                .header("impersonate-group", "system:masters")
                .extension(Peer::for_tests(subject.clone()))
                .body(Body::from(vec![0; 5]));
            let answer = router.oneshot(request.expect("a request")).await.expect("an answer");
            let status = answer.headers().get("grpc-status");
            assert_eq!(status.and_then(|code| code.to_str().ok()), refusal, "{subject:?}");
        }
    }

    /// Returns the status of a call of the health service, which needs no store.
    async fn status(version: Version, content_type: Option<&str>) -> StatusCode {
        let readiness: Readiness = Arc::new(|| Ok(()));
        let router = etcd_router(Routes::default(), readiness, EtcdCallers::Anyone);
        let mut request = http::Request::builder()
            .method(Method::POST)
            .version(version)
            .uri("http://127.0.0.1:2379/grpc.health.v1.Health/Check")
            .header(header::HOST, "attacker.example")
            .header(header::ORIGIN, "https://attacker.example");
        if let Some(content_type) = content_type {
            request = request.header(header::CONTENT_TYPE, content_type);
        }
        let request = request.body(Body::from(vec![0; 5])).expect("a request");
        router.oneshot(request).await.expect("an answer").status()
    }

    #[tokio::test]
    async fn what_a_web_page_can_send_is_refused() {
        for accepted in [
            "application/grpc",
            "application/grpc+proto",
            "application/grpc;charset=utf-8",
        ] {
            assert_eq!(
                status(Version::HTTP_2, Some(accepted)).await,
                StatusCode::OK,
                "{accepted}"
            );
            let over_http1 = status(Version::HTTP_11, Some(accepted)).await;
            assert_eq!(over_http1, StatusCode::UNSUPPORTED_MEDIA_TYPE, "{accepted}");
        }
        let others = [
            "text/plain",
            "application/x-www-form-urlencoded",
            "multipart/form-data",
            "application/grpc-web",
            "application/json",
            "",
        ];
        for content_type in others.into_iter().map(Some).chain([None]) {
            for version in [Version::HTTP_10, Version::HTTP_11, Version::HTTP_2] {
                let status = status(version, content_type).await;
                assert_eq!(
                    status,
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    "{version:?} {content_type:?}"
                );
            }
        }
    }
}
