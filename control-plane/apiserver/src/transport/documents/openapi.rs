//! Serves `/openapi/v2` and `/openapi/v3`.
//!
//! A blocking thread generates a document at its first request, because that can take a tenth of a second. Only the
//! compressed form is kept.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Router,
    extract::State,
    response::{IntoResponse, Response},
    routing::get,
};
use http::{HeaderValue, StatusCode, header, request::Parts};
use prost::Message;
use serde_json::{Value, json};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};
use trireme_auth::Identity;
use trireme_base::{environment::VERSION, limits::OPENAPI_PERIOD, status::ApiError};
use trireme_kinds::Catalogue;
use trireme_openapi::{
    About,
    discovery::{Group, groups},
    gnostic, v2_document, v3_document, v3_paths,
};

use super::{
    accept::{Form, choose},
    not_acceptable, refusal,
    stored::Stored,
};

const ABOUT: About<'static> = About {
    title: "Trireme",
    version: VERSION,
};

const JSON: &str = "application/json";

/// Names of version 2's protobuf format in old and new clients. Responses use the second, because the first is not a
/// valid media type.
const V2_PROTOBUF: [&str; 2] = [
    "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
    "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
];

const V2_FORMS: &[Form] = &[
    Form::plain(JSON),
    Form::plain(V2_PROTOBUF[0]),
    Form::plain(V2_PROTOBUF[1]),
];

const V3_FORMS: &[Form] = &[Form::plain(JSON)];

/// Clients must revalidate the document.
const CACHE: &str = "no-cache, private";

/// A document whose URL contains its hash never changes. Caches accept at most one year, in seconds.
const CACHE_FOREVER: &str = "public, immutable, max-age=31536000";

/// OpenAPI version 2.
struct V2 {
    json: Stored,
    protobuf: Stored,
}

/// OpenAPI version 3.
struct V3 {
    /// Index of the documents.
    index: Stored,
    /// Documents by path.
    documents: BTreeMap<String, Described>,
}

/// A document of version 3.
#[derive(Clone)]
struct Described {
    document: Arc<Stored>,
    /// Addresses of the kinds that it describes. Each change of a custom kind makes a new one.
    kinds: Vec<usize>,
}

impl V2 {
    fn build(served: &Catalogue, _before: Option<&Self>) -> Self {
        let document = v2_document(&groups(&served.served()), ABOUT);
        Self {
            protobuf: Stored::new(&gnostic::document(&document).encode_to_vec()),
            json: stored(&document),
        }
    }
}

impl V3 {
    /// Builds the documents whose kinds have changed.
    fn build(served: &Catalogue, before: Option<&Self>) -> Self {
        let groups = groups(&served.served());
        let of_path = |path: String| {
            let kinds = kinds_at(&groups, &path);
            let known = before.and_then(|before| before.documents.get(&path));
            if let Some(known) = known.filter(|known| known.kinds == kinds) {
                return Some((path, known.clone()));
            }
            let document = Arc::new(stored(&v3_document(&groups, &path, ABOUT)?));
            Some((path, Described { document, kinds }))
        };
        let documents: BTreeMap<_, _> = v3_paths(&groups).into_iter().filter_map(of_path).collect();
        let paths: serde_json::Map<String, Value> = documents
            .iter()
            .map(|(path, known)| (path.clone(), json!({"serverRelativeURL": url(path, &known.document)})))
            .collect();
        Self {
            index: stored(&json!({"paths": paths})),
            documents,
        }
    }
}

fn kinds_at(groups: &[Group], path: &str) -> Vec<usize> {
    let mut versions = groups.iter().flat_map(|group| &group.versions);
    let version = versions.find(|version| version.path().trim_start_matches('/') == path);
    let kinds = version.into_iter().flat_map(|version| &version.kinds);
    kinds.map(|ops| std::ptr::from_ref(ops.info()).addr()).collect()
}

/// Documents for the kinds that a server serves.
struct DocumentCache<T>(Mutex<Option<Made<T>>>);

struct Made<T> {
    kinds: Arc<Catalogue>,
    documents: Arc<T>,
    /// Time after which they may be made again.
    next: Instant,
}

impl<T: Send + Sync + 'static> DocumentCache<T> {
    fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(None)))
    }

    /// Returns the documents for the present kinds. They are made again if the kinds have changed, but not more often than
    /// once in [`OPENAPI_PERIOD`]. A blocking thread makes them, because that takes tens of milliseconds.
    async fn get(&self, parts: &Parts, build: fn(&Catalogue, Option<&T>) -> T) -> Result<Arc<T>, ApiError> {
        let identity = Identity::of(&parts.extensions)?;
        let mut held = self.0.lock().await;
        let mut before = None;
        if let Some(made) = &*held {
            if Arc::ptr_eq(&made.kinds, &identity.authorizer().kinds()) {
                return Ok(made.documents.clone());
            }
            sleep_until(made.next).await;
            before = Some(made.documents.clone());
        }
        let kinds = identity.authorizer().kinds();
        let served = kinds.clone();
        let built = trireme_task::spawn_blocking(move || build(&served, before.as_deref())).await;
        let stopping = |error| ApiError::unavailable("this server is stopping").context(error);
        let documents = Arc::new(built.map_err(stopping)?);
        *held = Some(Made {
            kinds,
            documents: documents.clone(),
            next: Instant::now() + OPENAPI_PERIOD,
        });
        Ok(documents)
    }
}

pub(super) fn router() -> Router {
    let version_2 = get(version_2).with_state(DocumentCache::new());
    let v3 = DocumentCache::new();
    let index = get(index).with_state(v3.clone());
    Router::new()
        .route("/openapi/v2", version_2)
        .route("/openapi/v3", index.clone())
        .route("/openapi/v3/", index)
        .route("/openapi/v3/{*path}", get(version_3).with_state(v3))
}

async fn version_2(State(kept): State<Arc<DocumentCache<V2>>>, request: Parts) -> Response {
    let Some(form) = choose(&request.headers, V2_FORMS) else {
        return not_acceptable(&V2_FORMS.iter().map(|form| form.media_type).collect::<Vec<_>>());
    };
    match kept.get(&request, V2::build).await {
        Ok(v2) if form.media_type == JSON => v2.json.answer(&request.headers, JSON, CACHE),
        Ok(v2) => v2.protobuf.answer(&request.headers, V2_PROTOBUF[1], CACHE),
        Err(error) => refusal(&error),
    }
}

async fn index(State(kept): State<Arc<DocumentCache<V3>>>, request: Parts) -> Response {
    match kept.get(&request, V3::build).await {
        Ok(v3) => v3.index.answer(&request.headers, JSON, CACHE),
        Err(error) => refusal(&error),
    }
}

async fn version_3(State(kept): State<Arc<DocumentCache<V3>>>, request: Parts) -> Response {
    let path = request.uri.path().trim_start_matches("/openapi/v3/");
    let v3 = match kept.get(&request, V3::build).await {
        Ok(v3) => v3,
        Err(error) => return refusal(&error),
    };
    let Some(Described { document, .. }) = v3.documents.get(path) else {
        return refusal(&ApiError::not_found_other(
            "the server could not find the requested resource",
        ));
    };
    if choose(&request.headers, V3_FORMS).is_none() {
        return not_acceptable(&[JSON]);
    }
    match hash(request.uri.query()) {
        None => document.answer(&request.headers, JSON, CACHE),
        Some(hash) if hash == document.hash() => document.answer(&request.headers, JSON, CACHE_FOREVER),
        Some(_) => moved(&url(path, document)),
    }
}

/// Returns the hash in a query.
fn hash(query: Option<&str>) -> Option<&str> {
    let mut parameters = query?.split('&');
    parameters
        .find_map(|parameter| parameter.strip_prefix("hash="))
        .filter(|hash| !hash.is_empty())
}

/// Redirects a client with an old hash to the current document.
fn moved(to: &str) -> Response {
    let mut response = StatusCode::MOVED_PERMANENTLY.into_response();
    if let Ok(to) = HeaderValue::from_str(to) {
        response.headers_mut().insert(header::LOCATION, to);
    }
    response
}

fn url(path: &str, document: &Stored) -> String {
    format!("/openapi/v3/{path}?hash={}", document.hash())
}

fn stored(document: &Value) -> Stored {
    Stored::new(document.to_string().as_bytes())
}
