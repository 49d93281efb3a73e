//! Serves the subresources `proxy` of pods, services and nodes: passes a request on, and returns the answer.
//!
//! Answers of web pages name paths of their own server. [`links`] makes them lead through this server again.

mod aggregated;
mod headers;
mod links;
mod node;
mod page;
mod permitted_body;

use axum::{body::Body, response::Response};
use http::{HeaderValue, Method, Request, StatusCode, Uri, header, request::Parts};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use trireme_auth::{Identity, Peer, PermissionEnd, RawRequest, RequestPermit, Slot, Verb};
use trireme_base::status::ApiError;
use trireme_registry::aggregation::exchange;

pub(in crate::transport) use self::aggregated::{api_server_for, pass_to_api_server};
use self::{links::Links, permitted_body::until};
use super::{RestService, path::ProxiedPath};
use crate::{
    handlers::{ProxyTarget, review_proxy, unreachable},
    transport::{handover::Handover, headers::text, unsent::BodyMemory},
};

impl RestService {
    /// Passes a request on to a pod or to the agent of a node.
    pub(super) async fn proxy(
        &self,
        identity: &Identity,
        parts: &Parts,
        path: &ProxiedPath<'_>,
        body: &mut Body,
    ) -> Result<Response, ApiError> {
        let raw = RawRequest {
            identity,
            verb: verb_of(&parts.method)?,
            resource: &path.resource,
            field_selector: "",
        };
        let revision = self.registry.applied_revision();
        let permit = if node::reads_metrics(&parts.method, path) {
            RequestPermit::authorize_node_metrics(&raw, revision).await?
        } else {
            RequestPermit::authorize_at(&raw, revision).await?
        };
        review_proxy(&self.registry, &permit, path.rest).await?;
        let mut target = ProxyTarget::find(&self.registry, permit.request()).await?;
        if let ProxyTarget::Pod(pod, _) = &mut target {
            pod.count_for(identity);
        }
        let is_upgrade = headers::upgrade(&parts.headers).is_some();
        // Relative links of a page need a path that ends with a slash.
        if path.rest.is_empty() && !is_upgrade && matches!(parts.method, Method::GET | Method::HEAD) {
            return redirect(parts);
        }
        let end = permit.end(self.environment().now());
        if let ProxyTarget::Agent(node) = &target
            && let Some(answer) = self.document_of_node(node, &permit, parts, path.rest).await
        {
            return Ok(answer?.map(|body| until(body, &end)));
        }
        let links = Links {
            prefix: path.prefix.to_owned(),
            own_hosts: [target.authority(), Some(headers::host(parts))]
                .into_iter()
                .flatten()
                .collect(),
        };
        let connection = target.connect(&*self.nodes, self.environment()).await?;
        let rest = if path.rest.is_empty() { "/" } else { path.rest };
        let request = passed_on(parts, rest, until(std::mem::take(body), &end))?;
        let mut response = exchange(connection, request).await.map_err(unreachable)?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let backend = hyper::upgrade::on(&mut response);
            return take_over(parts, backend, response.map(|_| Body::empty()), end, None);
        }
        response.extensions_mut().insert(BodyMemory::Relayed);
        headers::clean_response(response.headers_mut());
        headers::redirect_through(response.headers_mut(), &links);
        Ok(page::with_links(
            response.map(|body| until(Body::new(body), &end)),
            links,
        ))
    }
}

/// Returns the verb that a method needs.
fn verb_of(method: &Method) -> Result<Verb, ApiError> {
    Ok(match *method {
        Method::GET | Method::HEAD | Method::OPTIONS => Verb::Get,
        Method::POST => Verb::Create,
        Method::PUT => Verb::Update,
        Method::PATCH => Verb::Patch,
        Method::DELETE => Verb::Delete,
        _ => return Err(super::verb::not_allowed()),
    })
}

fn redirect(parts: &Parts) -> Result<Response, ApiError> {
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = HeaderValue::try_from(format!("{}/{query}", parts.uri.path()))
        .map_err(|_| ApiError::bad_request("the path cannot be redirected"))?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

/// Builds the request for the target.
fn passed_on(parts: &Parts, path: &str, body: Body) -> Result<Request<Body>, ApiError> {
    let target = match parts.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let uri: Uri = target
        .parse()
        .map_err(|_| ApiError::bad_request(format!("{target:?} is not a path")))?;
    let mut request = Request::new(body);
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = uri;
    let client = parts.extensions.get::<Peer>().map(Peer::address);
    *request.headers_mut() = headers::for_target(parts, client.map(|address| address.ip()));
    Ok(request)
}

/// Returns the target's answer that the protocol changes, and connects both sides afterwards. Keeps `slot` for that long.
fn take_over(
    parts: &Parts,
    backend: OnUpgrade,
    response: Response,
    end: PermissionEnd,
    slot: Option<Slot>,
) -> Result<Response, ApiError> {
    let extensions = &parts.extensions;
    let (Some(upgrade), Some(handover)) = (extensions.get::<OnUpgrade>(), extensions.get::<Handover>()) else {
        return Err(ApiError::bad_request("a change of the protocol needs HTTP/1.1"));
    };
    handover.serve(upgrade.clone(), end, |mut client| async move {
        // Without a backend there is nothing to carry.
        if let Ok(backend) = backend.await {
            let _ = tokio::io::copy_bidirectional(&mut client, &mut TokioIo::new(backend)).await;
        }
        drop(slot);
    });
    Ok(response)
}

/// Returns the media type of a message, without parameters.
fn media_type(headers: &http::HeaderMap) -> String {
    let kind = text(headers, header::CONTENT_TYPE);
    kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}
