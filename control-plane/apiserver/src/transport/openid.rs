//! Serves the documents with which other programs verify tokens of service accounts (`OpenID` Connect discovery).

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    response::{IntoResponse, Response},
    routing::get,
};
use http::header;
use serde_json::json;
use trireme_auth::Identity;
use trireme_base::status::ApiError;

use super::documents::refusal;
use crate::handlers::AccountTokens;

const CONFIGURATION: &str = "/.well-known/openid-configuration";
const KEYS: &str = "/openid/v1/jwks";
/// Time for which readers may keep a document. A new key signs only some seconds after its publication, and readers search again
/// for a key that they do not know.
const CACHE_CONTROL: &str = "public, max-age=3600";

pub(super) fn router(tokens: &Arc<AccountTokens>) -> Router {
    let mut router = Router::new();
    for path in [CONFIGURATION.to_owned(), format!("{CONFIGURATION}/")] {
        router = router.route(&path, get(configuration).with_state(tokens.clone()));
    }
    for path in [KEYS.to_owned(), format!("{KEYS}/")] {
        router = router.route(&path, get(keys).with_state(tokens.clone()));
    }
    router
}

async fn configuration(State(tokens): State<Arc<AccountTokens>>, request: Request) -> Response {
    let document = || {
        let issuer = tokens.issuer();
        Ok(json!({
            "issuer": issuer,
            "jwks_uri": format!("{issuer}{KEYS}"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        }))
    };
    let document = permitted(&request).and_then(|()| document());
    answer("application/json", document)
}

async fn keys(State(tokens): State<Arc<AccountTokens>>, request: Request) -> Response {
    let document = match permitted(&request) {
        Ok(()) => tokens.public_keys().await,
        Err(error) => Err(error),
    };
    answer("application/jwk-set+json", document)
}

fn permitted(request: &Request) -> Result<(), ApiError> {
    Identity::of(request.extensions())?.require_path("get", request.uri().path())
}

fn answer(content_type: &'static str, document: Result<serde_json::Value, ApiError>) -> Response {
    match document {
        Ok(document) => {
            let headers = [
                (header::CONTENT_TYPE, content_type),
                (header::CACHE_CONTROL, CACHE_CONTROL),
            ];
            (headers, document.to_string()).into_response()
        }
        Err(error) => refusal(&error),
    }
}
