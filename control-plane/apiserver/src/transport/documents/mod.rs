//! Serves the documents that describe the API: discovery and OpenAPI.
//!
//! `trireme_openapi::discovery` and `trireme_openapi` define their content. A document is generated at its first
//! request, compressed and cached until the served kinds change.

mod accept;
mod discovery;
mod openapi;
mod stored;

use std::sync::Arc;

use axum::{
    Router,
    extract::Request,
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use http::{StatusCode, header};
use trireme_auth::Identity;
use trireme_base::status::ApiError;
use trireme_kinds::Catalogue;
use trireme_proto::api::meta::v1::Status;
use trireme_registry::aggregation::AggregatedServers;

/// Creates the routes: `/`, `/api`, `/apis`, those of groups and versions, and `/openapi`.
pub(crate) fn router(aggregated: Arc<AggregatedServers>) -> Router {
    discovery::router(aggregated)
        .merge(openapi::router())
        .route_layer(middleware::from_fn(check_identity))
}

/// Admits callers with the permission for the path, which all authenticated ones have by default.
async fn check_identity(request: Request, next: Next) -> Response {
    let verb = request.method().as_str().to_ascii_lowercase();
    let permitted =
        Identity::of(request.extensions()).and_then(|identity| identity.require_path(&verb, request.uri().path()));
    match permitted {
        Ok(()) => next.run(request).await,
        Err(error) => refusal(&error),
    }
}

/// Returns the kinds that the server serves now.
fn served_by(request: &Request) -> Arc<Catalogue> {
    let identity = Identity::of(request.extensions());
    identity
        .map(|identity| identity.authorizer().kinds())
        .unwrap_or_default()
}

/// Returns an error as a `Status` object.
pub(super) fn refusal(error: &ApiError) -> Response {
    let status = StatusCode::from_u16(error.reason().http_code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = status_answer(status, &error.to_status());
    response.extensions_mut().insert(error.clone());
    response
}

/// Returns the error for a client that accepts no offered format.
fn not_acceptable(offered: &[&str]) -> Response {
    let status = Status {
        status: "Failure".to_owned(),
        message: format!("only the following media types are accepted: {}", offered.join(", ")),
        reason: "NotAcceptable".to_owned(),
        code: i32::from(StatusCode::NOT_ACCEPTABLE.as_u16()),
        ..Status::default()
    };
    status_answer(StatusCode::NOT_ACCEPTABLE, &status)
}

fn status_answer(code: StatusCode, status: &Status) -> Response {
    let body = as_line(trireme_proto::json::encode(status).unwrap_or_default());
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Ends JSON with a newline, as Kubernetes does. Some clients read all responses by lines, and drop an unfinished one.
fn as_line(mut json: Vec<u8>) -> Vec<u8> {
    json.push(b'\n');
    json
}

#[cfg(test)]
mod tests;
