//! Routes of the web page under `/ui/`: its files, its sessions and its views. `page/src/api/protocol.ts` describes them.

pub(super) mod cookie;
mod files;
mod session;
mod views;

use std::sync::Arc;

use axum::{
    Router,
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use http::{header, request::Parts};
use serde_json::Value;
use trireme_base::status::ApiError;

use self::session::Sessions;
use super::{
    rest::{self, Query},
    routes::identified,
};
use crate::{handlers::AccountTokens, page::PageService};

/// Returns the routes of the web UI.
pub fn page_router(page: Arc<PageService>, tokens: Arc<AccountTokens>) -> Router {
    let sessions = Arc::new(Sessions {
        tokens: tokens.clone(),
        environment: page.registry().environment().clone(),
    });
    let views = Router::new()
        .route("/ui/api/stream", get(views::stream))
        .route("/ui/api/why", get(views::why))
        .route("/ui/api/connection", get(views::connection))
        .with_state(page);
    let of_session = get(session::show).post(session::sign_in).delete(session::sign_out);
    Router::new()
        .route("/ui", get(|| std::future::ready(Redirect::temporary("/ui/"))))
        .route("/ui/", get(files::serve))
        .route("/ui/{*name}", get(files::serve))
        .route("/ui/api/session", of_session)
        .route("/ui/api/issuer", get(session::issuer))
        .with_state(sessions)
        .merge(identified(views, tokens))
}

fn query_of(parts: &Parts) -> Result<Query, ApiError> {
    Query::parse(parts.uri.query().unwrap_or_default())
}

fn json_response(parts: &Parts, answer: Result<Value, ApiError>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    match answer {
        Ok(value) => (headers, value.to_string()).into_response(),
        Err(error) => rest::failure(parts, &error),
    }
}
