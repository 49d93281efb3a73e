//! Routes of the API port and the peer port.
//!
//! Only the path of a request decides its permissions, never a header. gRPC services are behind the table of roles.
//! Documents and REST check permissions. Probes and `/version` are open to everyone.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    handler::Handler,
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use http::{HeaderMap, StatusCode, Uri, header};
use tonic::service::Routes;
use trireme_auth::{Caller, Identity};
use trireme_base::{environment::VERSION, status::ApiError};
use trireme_proto::release::{KUBERNETES_MINOR, kubernetes_version};

use super::{
    authentication::authenticate,
    documents, openid, profile,
    request_span::trace_request,
    rest::{self, Probe, RestService},
};
use crate::handlers::AccountTokens;

/// Returns an error with the reason if this server cannot serve requests.
pub type Readiness = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Prefix of gRPC's content types.
const GRPC: &str = "application/grpc";

/// Creates the router of the API port: the given services, reflection, health, probes, `/version`, discovery, OpenAPI
/// and REST.
///
/// # Panics
/// If the program's own descriptors are invalid.
pub fn api_router(services: Routes, readiness: &Readiness, rest: Arc<RestService>) -> Router {
    let environment = rest.environment().clone();
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(trireme_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let broken = "the program's own descriptors are sound";
    let (_, health) = tonic_health::server::health_reporter();
    let services = services
        .add_service(health)
        .add_service(reflection().build_v1().expect(broken))
        .add_service(reflection().build_v1alpha().expect(broken));
    let mut router = behind_roles(services)
        .route("/version", get(version))
        .route("/version/", get(version))
        .merge(documents::router(rest.aggregated().clone()))
        .merge(profile::router())
        .merge(openid::router(rest.tokens()));
    for (which, path) in [
        (Probe::Health, "/healthz"),
        (Probe::Live, "/livez"),
        (Probe::Ready, "/readyz"),
    ] {
        let readiness = readiness.clone();
        let answer = move |uri: Uri| std::future::ready(rest::probe(which, &uri, &readiness));
        router = router
            .route(path, get(answer.clone()))
            .route(&format!("{path}/{{check}}"), get(answer));
    }
    let tokens = rest.tokens().clone();
    identified(router.fallback_service(no_route.with_state(rest)), tokens)
        .layer(middleware::from_fn_with_state(environment, trace_request))
}

/// Identifies the callers of a router by certificate or token.
pub fn identified(router: Router, tokens: Arc<AccountTokens>) -> Router {
    router.layer(middleware::from_fn_with_state(tokens, authenticate))
}

/// Serves REST, and answers calls of unknown gRPC services.
async fn no_route(rest: State<Arc<RestService>>, mut request: Request) -> Response {
    if is_grpc(request.headers()) {
        return match check_role(&mut request) {
            Ok(()) => tonic::Status::unimplemented("").into_http::<Body>(),
            Err(error) => refuse(&request, error),
        };
    }
    rest::serve(rest, request).await
}

/// Creates the router of a quarantined server: the given services, `/livez`, and a failing health check. All other
/// requests get an error that sends clients to another server.
pub async fn quarantined_router(services: Routes, cause: &str) -> Router {
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter
        .set_service_status("", tonic_health::ServingStatus::NotServing)
        .await;
    let why: Arc<str> = format!("this server is quarantined: {cause}").into();
    let failing = |which| {
        let why = why.clone();
        get(move |uri: Uri| std::future::ready(rest::failing_probe(which, &uri, &why)))
    };
    let (health_probe, ready_probe) = (failing(Probe::Health), failing(Probe::Ready));
    let refused = move |request: Request| {
        let error = ApiError::unavailable(&*why);
        async move {
            if is_grpc(request.headers()) {
                refuse(&request, error)
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, error.message().to_owned()).into_response()
            }
        }
    };
    behind_roles(services.add_service(health))
        .route("/healthz", health_probe)
        .route("/livez", get(alive))
        .route("/readyz", ready_probe)
        .route("/version", get(version))
        .route("/version/", get(version))
        .fallback(refused)
}

/// Creates the router of the peer port, which has only the given services.
pub fn peer_router(services: Routes) -> Router {
    behind_roles(services)
}

/// Puts gRPC services behind the table of roles.
fn behind_roles(services: Routes) -> Router {
    services
        .into_axum_router()
        .layer(middleware::from_fn(check_call_of_service))
}

/// Checks the caller's role, and then the content type.
///
/// Browsers can send other content types across origins without asking, so these are refused.
async fn check_call_of_service(mut request: Request, next: Next) -> Response {
    match check_role(&mut request) {
        Err(error) => refuse(&request, error),
        Ok(()) if is_grpc(request.headers()) => next.run(request).await,
        Ok(()) => refuse(&request, ApiError::unsupported_media_type(&[GRPC])),
    }
}

/// Checks the role of a call's caller, and attaches the caller to the request.
fn check_role(request: &mut Request) -> Result<(), ApiError> {
    let caller = Caller::authorize(Identity::of(request.extensions())?, request.uri().path())?;
    request.extensions_mut().insert(caller);
    Ok(())
}

/// Converts an error to the caller's protocol: a gRPC status, or a `Status` object.
pub(super) fn refuse(request: &Request, error: ApiError) -> Response {
    refusal(is_grpc(request.headers()), error)
}

pub(super) fn refusal(is_grpc: bool, error: ApiError) -> Response {
    if is_grpc {
        tonic::Status::from(error).into_http::<Body>()
    } else {
        documents::refusal(&error)
    }
}

pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes()))
}

async fn alive() -> &'static str {
    "ok"
}

async fn version() -> Response {
    let body = serde_json::json!({
        "major": "1",
        "minor": KUBERNETES_MINOR,
        "gitVersion": kubernetes_version(VERSION),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

#[cfg(test)]
mod tests {
    use tower::ServiceExt;
    use trireme_auth::Peer;
    use trireme_pki::Subject;

    use super::*;

    async fn ask(router: &Router, path: &str, grpc: bool) -> Response {
        let mut request = Request::builder().uri(path).body(Body::empty()).expect("a request");
        if grpc {
            let kind = header::HeaderValue::from_static("application/grpc");
            request.headers_mut().insert(header::CONTENT_TYPE, kind);
        }
        request.extensions_mut().insert(Peer::for_tests(Some(Subject::Admin)));
        router.clone().oneshot(request).await.expect("a router never fails")
    }

    #[tokio::test]
    async fn a_quarantined_server_lives_but_serves_nothing() {
        let router = quarantined_router(Routes::default(), "its log is damaged").await;
        for (path, code) in [
            ("/livez", 200),
            ("/readyz", 500),
            ("/healthz", 500),
            ("/api/v1/pods", 503),
        ] {
            assert_eq!(ask(&router, path, false).await.status(), code, "{path}");
        }
        // 14 is "unavailable", which sends clients to another server.
        let refused = ask(&router, "/trireme.v1.Resources/List", true).await;
        assert_eq!(refused.headers()["grpc-status"], "14");
        let why = refused.headers()["grpc-message"].to_str().expect("text");
        assert!(why.contains("quarantined") && why.contains("damaged"), "{why}");
    }
}
