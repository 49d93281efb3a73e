//! Passes requests for the groups of aggregated API servers on to these.

use std::sync::Arc;

use axum::{body::Body, response::Response};
use http::{Method, StatusCode, header, request::Parts};
use trireme_auth::{Identity, PermissionEnd, RawRequest, Verb, authorize_external};
use trireme_base::status::ApiError;
use trireme_kinds::AggregatedApi;
use trireme_registry::aggregation::AggregatedServers;

use super::{headers, passed_on, permitted_body::until, take_over, verb_of};
use crate::{
    handlers::{admit_stream_of, unreachable},
    transport::{
        held_body::HeldBody,
        rest::{RestService, path::Place, query::Query},
        unsent::BodyMemory,
    },
};

/// Returns the aggregated API server for a path; `None` if this server answers itself.
pub(in crate::transport) fn api_server_for(identity: &Identity, path: &str) -> Option<Arc<AggregatedApi>> {
    let mut parts = path.strip_prefix("/apis/")?.split('/');
    let (group, version) = (parts.next()?, parts.next()?);
    identity.authorizer().kinds().aggregated_at(group, version).cloned()
}

impl RestService {
    /// Passes on a request for a resource of an aggregated API server.
    pub(in crate::transport::rest) async fn pass_on(
        &self,
        identity: &Identity,
        api: &AggregatedApi,
        parts: &Parts,
        body: &mut Body,
    ) -> Result<Response, ApiError> {
        let not_found = || ApiError::not_found_other("the server could not find the requested resource");
        let place = Place::parse_external(parts.uri.path()).ok_or_else(not_found)?;
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let raw = RawRequest {
            identity,
            verb: verb_at(&parts.method, &place, &query)?,
            resource: &place.resource,
            field_selector: query.get("fieldSelector"),
        };
        let end = authorize_external(&raw, self.registry.applied_revision(), self.environment().now()).await?;
        pass_to_api_server(&self.aggregated, api, parts, std::mem::take(body), end).await
    }
}

/// Returns the verb of a request. The other server decides which it has.
fn verb_at(method: &Method, place: &Place, query: &Query) -> Result<Verb, ApiError> {
    let is_range = place.resource.name.is_empty();
    let is_watch = place.is_watch || (is_range && query.boolean("watch").unwrap_or(false));
    Ok(match verb_of(method)? {
        Verb::Get if is_watch => Verb::Watch,
        Verb::Get if is_range => Verb::List,
        Verb::Delete if is_range => Verb::DeleteCollection,
        verb => verb,
    })
}

/// Passes an authorized request on to an aggregated API server, and returns the response.
pub(in crate::transport) async fn pass_to_api_server(
    servers: &AggregatedServers,
    api: &AggregatedApi,
    parts: &Parts,
    body: Body,
    end: PermissionEnd,
) -> Result<Response, ApiError> {
    let identity = Identity::of(&parts.extensions)?;
    if !api.is_available {
        return Err(ApiError::unavailable(format!(
            "the API server for {} is not available",
            api.api_version()
        )));
    }
    // Each request has a stream into a pod, and every account may ask for discovery.
    let slot = admit_stream_of(identity)?;
    let request = passed_on(parts, parts.uri.path(), until(body, &end))?;
    let mut response = servers
        .send(api, identity.user_info(), request)
        .await
        .map_err(unreachable)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let backend = hyper::upgrade::on(&mut response);
        return take_over(parts, backend, response.map(|_| Body::empty()), end, Some(slot));
    }
    if response.status().is_redirection() && response.headers().contains_key(header::LOCATION) {
        // The client would send its credentials there.
        let why = "the backend attempted to redirect this request, which is not permitted";
        let mut refused = Response::new(Body::from(why));
        *refused.status_mut() = StatusCode::BAD_GATEWAY;
        return Ok(refused);
    }
    headers::clean_response(response.headers_mut());
    response.extensions_mut().insert(BodyMemory::Relayed);
    Ok(response.map(|body| until(Body::new(HeldBody::new(Body::new(body), slot)), &end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_the_verbs_of_kubernetes() {
        for (method, target, expected) in [
            ("GET", "/apis/a.b/v1/fish", Verb::List),
            ("GET", "/apis/a.b/v1/fish?watch=1", Verb::Watch),
            ("GET", "/apis/a.b/v1/fish/a?watch=1", Verb::Get),
            ("GET", "/apis/a.b/v1/watch/fish/a", Verb::Watch),
            ("HEAD", "/apis/a.b/v1/fish/a", Verb::Get),
            ("POST", "/apis/a.b/v1/fish", Verb::Create),
            ("DELETE", "/apis/a.b/v1/fish", Verb::DeleteCollection),
            ("DELETE", "/apis/a.b/v1/fish/a", Verb::Delete),
        ] {
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let place = Place::parse_external(path).expect("a place");
            let query = Query::parse(query).expect("a query");
            let method: Method = method.parse().expect("a method");
            assert_eq!(
                verb_at(&method, &place, &query).expect("a verb"),
                expected,
                "{method} {target}"
            );
        }
    }
}
