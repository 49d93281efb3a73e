//! The Kubernetes API over REST.
//!
//! This module translates between HTTP and [`handlers`](crate::handlers): paths, parameters and media types of
//! requests; lists, tables, watch frames and `Status` objects of responses.

mod answer;
mod body;
mod envelope;
mod form;
pub(crate) mod fuzz;
mod health;
mod list;
mod logs;
mod negotiate;
mod path;
mod pretty;
mod proxy;
mod query;
mod streams;
mod table;
mod verb;
mod watch;
mod writes;
mod yaml;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use http::{Method, StatusCode, Uri, header, request::Parts};
use trireme_auth::{
    FieldManager, Identity, RawRequest, RequestInfo, RequestNotes, RequestPermit, Role, Subresource, Verb,
    permit::no_credentials,
};
use trireme_base::{
    environment::Environment,
    status::{ApiError, Reason},
};
use trireme_cluster::nodes::{NodeAccess, ResourceMetrics};
use trireme_kinds::Catalogue;
use trireme_proto::v1::ResourceRef;
use trireme_registry::{ListRequest, ReadFrom, Registry, Selection, aggregation::AggregatedServers};

use self::{
    answer::ResponseOptions,
    form::{Form, Include, Shown},
    list::Listing,
    negotiate::{Accepted, AnswerOf, Format},
    path::Place,
    query::{ListOptions, WatchOptions},
};
pub(super) use self::{
    answer::{accepts_gzip, failure},
    body::read_within as read_body,
    health::{Probe, failing_probe, probe},
    path::ProxiedPath,
    proxy::{api_server_for, pass_to_api_server},
    query::Query,
};
use crate::{
    handlers::{AccountTokens, read_metrics, verbs, verbs::Outcome},
    transport::headers::text,
};

/// State of the REST interface.
pub struct RestService {
    registry: Arc<Registry>,
    nodes: Arc<dyn NodeAccess>,
    metrics: Arc<dyn ResourceMetrics>,
    tokens: Arc<AccountTokens>,
    aggregated: Arc<AggregatedServers>,
}

/// An authorized request.
struct Asked<'a> {
    parts: &'a Parts,
    query: Query,
    permit: RequestPermit,
    response_options: ResponseOptions,
}

impl RestService {
    /// Creates the interface.
    #[must_use]
    pub fn new(
        registry: Arc<Registry>,
        nodes: Arc<dyn NodeAccess>,
        metrics: Arc<dyn ResourceMetrics>,
        tokens: Arc<AccountTokens>,
        aggregated: Arc<AggregatedServers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            registry,
            nodes,
            metrics,
            tokens,
            aggregated,
        })
    }

    /// Returns the tokens of service accounts.
    pub(super) fn tokens(&self) -> &Arc<AccountTokens> {
        &self.tokens
    }

    /// Returns the aggregated API servers.
    pub(super) fn aggregated(&self) -> &Arc<AggregatedServers> {
        &self.aggregated
    }

    /// Returns the clock and the random source.
    pub(super) fn environment(&self) -> &Environment {
        self.registry.environment()
    }

    async fn answer(&self, parts: &Parts, body: &mut axum::body::Body) -> Result<Response, ApiError> {
        let identity = Identity::of(&parts.extensions)?;
        if let Some(path) = ProxiedPath::parse(parts.uri.path()) {
            return self.proxy(identity, parts, &path, body).await;
        }
        if let Some(api) = api_server_for(identity, parts.uri.path()) {
            return self.pass_on(identity, &api, parts, body).await;
        }
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let not_found = || ApiError::not_found_other("the server could not find the requested resource");
        let place = Place::parse(parts.uri.path()).ok_or_else(not_found)?;
        let response_options = ResponseOptions::of(parts, &query);
        if is_bindings(&place.resource) {
            return self.bind_named(identity, parts, &query, place.resource, body).await;
        }
        let ResourceRef {
            group,
            version,
            resource,
            namespace,
            name,
            subresource: _,
        } = &place.resource;
        if let Some(review) = trireme_kinds::review_by_resource(group, version, resource).filter(|_| name.is_empty()) {
            return self.review(identity, parts, &query, (review, namespace), body).await;
        }
        let revision = self.registry.revision_for(identity, &place.resource).await;
        let served = identity.authorizer().kinds_for(&place.resource, revision).await;
        let verb = verb::verb_of(&parts.method, &place, &query, &served)?;
        let raw = RawRequest {
            identity,
            verb,
            resource: &place.resource,
            field_selector: query.get("fieldSelector"),
        };
        let permit = RequestPermit::authorize_at(&raw, revision).await?;
        let user_agent = text(&parts.headers, header::USER_AGENT);
        let permit = match FieldManager::of_request(query.get("fieldManager"), &user_agent) {
            Ok(manager) => permit.managed_by(manager),
            // The parser of write options reports the error.
            Err(_) => permit,
        };
        let asked = Asked {
            parts,
            query,
            permit,
            response_options,
        };
        if asked.permit.request().subresource().is_stream() {
            return self.connect(&asked).await;
        }
        if asked.permit.request().subresource() == Subresource::Token {
            return self.create_token(&asked, body).await;
        }
        let answer = match verb {
            Verb::Get | Verb::List if trireme_kinds::is_metrics(asked.permit.request().kind()) => {
                self.metrics(&asked).await
            }
            Verb::Get => self.get(&asked).await,
            Verb::List => self.list(&asked).await,
            Verb::Watch => self.watch(&asked).await,
            Verb::Create => self.create(&asked, body).await,
            Verb::Update => self.update(&asked, body).await,
            Verb::Patch => self.patch(&asked, body).await,
            Verb::Delete => self.delete(&asked, body).await,
            Verb::DeleteCollection => self.delete_collection(&asked, body).await,
        };
        let is_write = matches!(verb, Verb::Create | Verb::Update | Verb::Patch);
        // Warnings of writes include the deprecation already.
        match trireme_kinds::deprecation(asked.permit.request().kind()).filter(|_| !is_write) {
            Some(why) => answer.map(|mut response| {
                answer::warn(&mut response, &[why.to_owned()]);
                response
            }),
            None => answer,
        }
    }

    async fn get(&self, asked: &Asked<'_>) -> Result<Response, ApiError> {
        if asked.permit.request().subresource() == Subresource::Log {
            return self.log(asked).await;
        }
        let form = self.form(asked, AnswerOf::One)?;
        let from = ReadFrom::parse(asked.query.get("resourceVersion"))?;
        let outcome = verbs::get(&self.registry, &asked.permit, from).await?;
        self.shown(asked, &form, StatusCode::OK, outcome).await
    }

    async fn log(&self, asked: &Asked<'_>) -> Result<Response, ApiError> {
        let (key, container) = (asked.permit.request().key(), asked.query.get("container"));
        let pieces = logs::log_pieces(
            &self.registry,
            &*self.nodes,
            &asked.permit,
            (key, container),
            &asked.query,
        );
        match streams::websocket_offer(&asked.parts.headers) {
            Some(offer) => streams::send_log(asked, &offer, pieces.await?, asked.permit.end(self.environment().now())),
            None => Ok(logs::log_answer(pieces.await?)),
        }
    }

    async fn list(&self, asked: &Asked<'_>) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::Range)?;
        let request = list_request(asked, ListOptions::of_list(&asked.query)?)?;
        let ops = asked.permit.request().ops();
        let list = self.registry.list_in_slices(&asked.permit, ops, &request)?;
        self.listing(asked, form).of_stored(list).await
    }

    fn listing<'a>(&'a self, asked: &'a Asked<'_>, form: Form) -> Listing<'a> {
        Listing {
            registry: &self.registry,
            permit: &asked.permit,
            info: asked.permit.request().kind(),
            form,
            options: asked.response_options,
        }
    }

    /// Serves objects of `metrics.k8s.io`.
    async fn metrics(&self, asked: &Asked<'_>) -> Result<Response, ApiError> {
        let is_list = asked.permit.request().verb() == Verb::List;
        let form = self.form(asked, if is_list { AnswerOf::Range } else { AnswerOf::One })?;
        let selection = list_request(asked, ListOptions::selectors(&asked.query))?.selection;
        let found = read_metrics(&self.registry, &*self.metrics, &asked.permit, &selection).await?;
        if is_list {
            return self.listing(asked, form).of_unstored(found).await;
        }
        let object = found.into_iter().next();
        let outcome = Outcome::Object(object.ok_or_else(|| ApiError::internal("a get found nothing"))?);
        self.shown(asked, &form, StatusCode::OK, outcome).await
    }

    async fn watch(&self, asked: &Asked<'_>) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::Events)?;
        let format = form.accepted.format;
        let options = WatchOptions::parse(&asked.query)?;
        let (kind, wanted) = (asked.permit.request().kind(), ListOptions::selectors(&asked.query));
        let selection = Selection::parse_for_watch(kind, &wanted.label_selector, &wanted.field_selector)?;
        let pieces = watch::pieces(&self.registry, &asked.permit, selection, &options, form).await?;
        match streams::websocket_offer(&asked.parts.headers) {
            Some(offer) => streams::send_events(
                asked,
                &offer,
                format,
                pieces,
                asked.permit.end(self.environment().now()),
            ),
            None => Ok(answer::events(format, pieces)),
        }
    }

    fn form(&self, asked: &Asked<'_>, of: AnswerOf) -> Result<Form, ApiError> {
        let request = asked.permit.request();
        let negotiate = if request.kind().is_custom() && request.subresource() != Subresource::Scale {
            Accepted::negotiate_custom
        } else {
            Accepted::negotiate
        };
        Ok(Form {
            accepted: negotiate(&text(&asked.parts.headers, header::ACCEPT), of)?,
            include: Include::parse(&asked.query)?,
            environment: self.environment().clone(),
        })
    }

    /// Builds a response with one object, and its memory reservation.
    async fn shown(
        &self,
        asked: &Asked<'_>,
        form: &Form,
        code: StatusCode,
        outcome: Outcome,
    ) -> Result<Response, ApiError> {
        let effort = form.effort(&asked.permit);
        let (form, options) = (form.clone(), asked.response_options);
        let encode = move |outcome: &Outcome| {
            let body = form.whole(Shown::from(outcome), true)?;
            options.whole(code, form.accepted.format, body)
        };
        let mut response = verbs::encode_outcome(&self.registry, &asked.permit, effort, outcome, encode).await?;
        // Indentation can make an object many times larger.
        let bytes = hyper::body::Body::size_hint(response.body()).lower() as usize;
        let room = self.registry.room(&asked.permit, bytes)?;
        if let Some(room) = room {
            trireme_kv::flow_control::attach_reservation_http(&mut response, room);
        }
        Ok(response)
    }
}

/// Serves all requests that are not gRPC and have no other route.
pub(super) async fn serve(State(rest): State<Arc<RestService>>, request: Request) -> Response {
    let (parts, mut body) = request.into_parts();
    let answer = rest.answer(&parts, &mut body).await;
    let answer = answer.map_err(|error| hide_from_strangers(&parts, error));
    body::discard(body);
    let mut response = answer.unwrap_or_else(|error| failure(&parts, &error));
    if let Some(notes) = parts.extensions.get::<Arc<RequestNotes>>() {
        // Warnings of webhooks that refused the request, or were asked about a deletion.
        answer::warn(&mut response, &notes.take_warnings());
    }
    response
}

/// Returns the request for a resource that a method and a path make. Nothing of it is permitted.
pub(super) fn request_of(method: &Method, uri: &Uri, served: &Catalogue) -> Option<RequestInfo> {
    let place = match ProxiedPath::parse(uri.path()) {
        Some(path) => Place {
            resource: path.resource,
            is_watch: false,
        },
        None => Place::parse(uri.path())?,
    };
    let ResourceRef {
        group,
        version,
        resource,
        namespace,
        name,
        ..
    } = &place.resource;
    if let Some(review) = trireme_kinds::review_by_resource(group, version, resource).filter(|_| name.is_empty()) {
        return Some(RequestInfo::of_review(review, namespace));
    }
    let query = Query::parse(uri.query().unwrap_or_default()).ok()?;
    let verb = verb::verb_of(method, &place, &query, served).ok()?;
    RequestInfo::of(verb, &place.resource, served).ok()
}

/// Replaces errors for callers without credentials. They learn neither which paths exist nor what is stored.
fn hide_from_strangers(parts: &Parts, error: ApiError) -> ApiError {
    let is_stranger = Identity::of(&parts.extensions).is_ok_and(|identity| identity.role() == Role::Anonymous);
    let is_harmless = matches!(error.reason(), Reason::Unauthorized | Reason::ServiceUnavailable);
    if is_stranger && !is_harmless {
        return no_credentials();
    }
    error
}

/// Answers a request with an error.
pub(super) fn refuse(request: Request, error: &ApiError) -> Response {
    let (parts, body) = request.into_parts();
    body::discard(body);
    failure(&parts, error)
}

fn list_request(asked: &Asked<'_>, options: ListOptions) -> Result<ListRequest, ApiError> {
    let info = asked.permit.request();
    Ok(ListRequest {
        namespace: info.key().namespace.clone(),
        selection: Selection::parse(info.kind(), &options.label_selector, &options.field_selector)?,
        limit: options.limit,
        continue_token: options.continue_token,
        from: options.from,
    })
}

/// Returns true for the old way to bind a pod: creating a `Binding` with the pod's name.
fn is_bindings(resource: &ResourceRef) -> bool {
    let ResourceRef {
        group,
        version,
        resource,
        name,
        ..
    } = resource;
    (group.as_str(), version.as_str(), resource.as_str(), name.as_str()) == ("", "v1", "bindings", "")
        && trireme_kinds::by_resource("", "v1", "bindings").is_none()
}

/// Returns the format of the request's body.
fn body_format(parts: &Parts) -> Result<Format, ApiError> {
    let coding = text(&parts.headers, header::CONTENT_ENCODING);
    if !matches!(coding.as_str(), "" | "identity") {
        return Err(ApiError::unsupported_media_type(&["identity"]));
    }
    Format::of_body(&text(&parts.headers, header::CONTENT_TYPE))
}

fn require_post(method: &Method) -> Result<(), ApiError> {
    if *method == Method::POST {
        Ok(())
    } else {
        Err(verb::not_allowed())
    }
}

/// Removes an envelope.
#[cfg(test)]
pub(super) fn unwrapped_for_tests(body: &[u8]) -> bytes::Bytes {
    envelope::unwrap(&bytes::Bytes::copy_from_slice(body))
        .expect("an envelope")
        .raw
}

/// Decodes a protobuf stream to the type, kind and bytes of each event.
#[cfg(test)]
pub(super) fn events_for_tests(stream: &[u8]) -> Vec<(String, String, bytes::Bytes)> {
    envelope::testing::events(stream)
}
