//! Serves the discovery documents: `/`, `/api`, `/apis`, and one path for each group and version.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use axum::{
    Router,
    extract::{Path, Request, State},
    response::{IntoResponse, Response},
    routing::get,
};
use bytes::Bytes;
use http::{HeaderValue, header, uri::Authority};
use prost::Message;
use serde::Serialize;
use trireme_auth::{Identity, PermissionEnd};
use trireme_base::status::ApiError;
use trireme_kinds::Catalogue;
use trireme_openapi::discovery::{
    AggregatedVersion, ApiGroupList, ExternalVersion, Group, Typed, add_to_aggregated, add_to_groups, add_to_paths,
    aggregated, api_group, api_group_list, api_resource_list, api_versions, groups, root_paths,
};
use trireme_registry::aggregation::AggregatedServers;

use super::{
    accept::{Form, choose},
    as_line, not_acceptable, refusal, served_by,
    stored::Stored,
};
use crate::transport::rest::{api_server_for, pass_to_api_server};

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Formats of the unaggregated documents. JSON is also valid YAML.
const OLDER: &[Form] = &[Form::plain(JSON), Form::plain(YAML), Form::plain(PROTOBUF)];

/// Formats of `/api` and `/apis`.
const FORMS: &[Form] = &[
    Form::plain(JSON),
    Form::plain(YAML),
    Form::plain(PROTOBUF),
    aggregated_form(JSON, "v2"),
    aggregated_form(JSON, "v2beta1"),
    aggregated_form(PROTOBUF, "v2"),
    aggregated_form(PROTOBUF, "v2beta1"),
];

/// Clients may cache aggregated documents, and revalidate them by `ETag`.
const CACHE: &str = "public";

const fn aggregated_form(media_type: &'static str, aggregated: &'static str) -> Form {
    Form { media_type, aggregated }
}

/// An unaggregated document.
struct Older {
    json: Bytes,
    protobuf: Bytes,
}

impl Older {
    fn new<T: Message + Serialize>(document: &Typed<T>) -> Self {
        Self {
            json: as_line(document.to_json()).into(),
            protobuf: document.to_protobuf().into(),
        }
    }

    fn answer(&self, media_type: &'static str) -> Response {
        let body = if media_type == PROTOBUF {
            &self.protobuf
        } else {
            &self.json
        };
        with_type(body.clone(), media_type)
    }
}

/// The aggregated document of a path. Each format is made at its first request.
struct Aggregated(Vec<(Form, &'static str, OnceLock<Stored>)>);

impl Aggregated {
    fn new() -> Self {
        let mut all = Vec::new();
        for version in AggregatedVersion::ALL {
            let (json_type, protobuf_type) = match version {
                AggregatedVersion::V2 => (
                    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
                    "application/vnd.kubernetes.protobuf;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
                ),
                AggregatedVersion::V2Beta1 => (
                    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
                    "application/vnd.kubernetes.protobuf;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
                ),
            };
            all.push((aggregated_form(JSON, version.name()), json_type, OnceLock::new()));
            all.push((
                aggregated_form(PROTOBUF, version.name()),
                protobuf_type,
                OnceLock::new(),
            ));
        }
        Self(all)
    }

    fn answer(&self, form: Form, documents: &Documents, core: bool, request: &Request) -> Option<Response> {
        let (_, content_type, stored) = self.0.iter().find(|(of, ..)| *of == form)?;
        let stored = stored.get_or_init(|| {
            let mut versions = AggregatedVersion::ALL.into_iter();
            let version = versions.find(|version| version.name() == form.aggregated);
            let mut document = aggregated(&documents.groups, core, version.unwrap_or(AggregatedVersion::V2));
            if !core {
                add_to_aggregated(&mut document.body, &documents.external);
            }
            Stored::new(&if form.media_type == PROTOBUF {
                document.to_protobuf()
            } else {
                as_line(document.to_json())
            })
        });
        Some(stored.answer(request.headers(), content_type, CACHE))
    }
}

/// The documents for one catalogue, and for what the aggregated API servers listed.
struct Documents {
    kinds: Arc<Catalogue>,
    external: Arc<Vec<ExternalVersion>>,
    groups: Vec<Group>,
    core: Aggregated,
    named: Aggregated,
}

impl Documents {
    fn new(kinds: Arc<Catalogue>, external: Arc<Vec<ExternalVersion>>) -> Self {
        Self {
            groups: groups(&kinds.served()),
            kinds,
            external,
            core: Aggregated::new(),
            named: Aggregated::new(),
        }
    }

    fn group_list(&self) -> Typed<ApiGroupList> {
        let mut list = api_group_list(&self.groups);
        add_to_groups(&mut list.body, &self.kinds);
        list
    }
}

/// Latest documents that a client asked for.
#[derive(Clone)]
struct Latest {
    documents: Arc<Mutex<Option<Arc<Documents>>>>,
    servers: Arc<AggregatedServers>,
}

impl Latest {
    /// Returns the documents for the kinds that are served now.
    fn of(&self, request: &Request) -> Arc<Documents> {
        let (kinds, external) = (served_by(request), self.servers.versions());
        let mut latest = self.documents.lock().unwrap_or_else(PoisonError::into_inner);
        match &*latest {
            Some(documents) if Arc::ptr_eq(&documents.kinds, &kinds) && Arc::ptr_eq(&documents.external, &external) => {
                documents.clone()
            }
            _ => latest.insert(Arc::new(Documents::new(kinds, external))).clone(),
        }
    }
}

pub(super) fn router(servers: Arc<AggregatedServers>) -> Router {
    Router::new()
        .route("/", get(root))
        .route("/api", get(core_group))
        .route("/api/", get(core_group))
        .route("/api/{version}", get(core_version))
        .route("/api/{version}/", get(core_version))
        .route("/apis", get(named_groups))
        .route("/apis/", get(named_groups))
        .route("/apis/{group}", get(group))
        .route("/apis/{group}/", get(group))
        .route("/apis/{group}/{version}", get(version))
        .route("/apis/{group}/{version}/", get(version))
        .with_state(Latest {
            documents: Arc::default(),
            servers,
        })
}

async fn root(State(latest): State<Latest>, request: Request) -> Response {
    let documents = latest.of(&request);
    let mut paths = root_paths(&documents.groups);
    add_to_paths(&mut paths, &documents.kinds);
    with_type(serde_json::to_vec_pretty(&paths).unwrap_or_default().into(), JSON)
}

async fn core_group(State(latest): State<Latest>, request: Request) -> Response {
    let documents = latest.of(&request);
    negotiated(&request, &documents.core, &documents, true).unwrap_or_else(|form| {
        let document = api_versions(&documents.groups, &server_address(&request));
        Older::new(&document).answer(form.media_type)
    })
}

async fn named_groups(State(latest): State<Latest>, request: Request) -> Response {
    let documents = latest.of(&request);
    negotiated(&request, &documents.named, &documents, false)
        .unwrap_or_else(|form| Older::new(&documents.group_list()).answer(form.media_type))
}

async fn group(State(latest): State<Latest>, Path(name): Path<String>, request: Request) -> Response {
    let group = api_group(latest.of(&request).group_list().body, &name);
    older(&request, group.map(|group| Older::new(&group)))
}

async fn core_version(State(latest): State<Latest>, Path(name): Path<String>, request: Request) -> Response {
    resource_list(&latest, &request, "", &name)
}

async fn version(
    State(latest): State<Latest>,
    Path((group, name)): Path<(String, String)>,
    request: Request,
) -> Response {
    let identity = Identity::of(request.extensions()).ok();
    let api = identity.and_then(|identity| api_server_for(identity, request.uri().path()));
    let Some(api) = api else {
        return resource_list(&latest, &request, &group, &name);
    };
    let (parts, body) = request.into_parts();
    let answer = pass_to_api_server(&latest.servers, &api, &parts, body, PermissionEnd::never()).await;
    answer.unwrap_or_else(|error| refusal(&error))
}

fn resource_list(latest: &Latest, request: &Request, group: &str, name: &str) -> Response {
    let documents = latest.of(request);
    let mut versions = documents.groups.iter().flat_map(|group| &group.versions);
    let found = versions.find(|version| (version.group, version.name) == (group, name));
    older(request, found.map(|version| Older::new(&api_resource_list(version))))
}

/// Returns an unaggregated document in the format that the client wants.
fn older(request: &Request, document: Option<Older>) -> Response {
    let Some(document) = document else {
        return refusal(&ApiError::not_found_other(
            "the server could not find the requested resource",
        ));
    };
    match choose(request.headers(), OLDER) {
        Some(form) => document.answer(form.media_type),
        None => not_acceptable(&[JSON, YAML, PROTOBUF]),
    }
}

/// Returns the aggregated response, or the format if the client wants the unaggregated document.
fn negotiated(request: &Request, newer: &Aggregated, documents: &Documents, core: bool) -> Result<Response, Form> {
    let Some(form) = choose(request.headers(), FORMS) else {
        return Ok(not_acceptable(&[JSON, YAML, PROTOBUF]));
    };
    newer.answer(*form, documents, core, request).ok_or(*form)
}

/// Returns the address that the client used for this server.
fn server_address(request: &Request) -> String {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = request.uri().authority().cloned().or(host);
    authority.map(|authority| authority.to_string()).unwrap_or_default()
}

fn with_type(body: Bytes, media_type: &'static str) -> Response {
    let mut response = body.into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    response
}
