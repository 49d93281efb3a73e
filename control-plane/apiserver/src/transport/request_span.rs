//! Gives each request an identifier and a span, which is also its entry in the access log.
//!
//! The identifier is the header `Audit-Id`, as in Kubernetes: taken from the request if it has one, and sent in the response.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    body::Body,
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::body::{Frame, SizeHint};
use trireme_auth::RequestNotes;
use trireme_base::{
    environment::Environment,
    limits,
    trace::{OpenSpan, TimedSpan, are_requests_traced, sample_request},
};
use trireme_kv::request_id;

const AUDIT_ID: HeaderName = HeaderName::from_static(request_id::HEADER);

/// Runs a request in its own span, and returns its identifier in the response.
pub(super) async fn trace_request(State(environment): State<Environment>, request: Request, next: Next) -> Response {
    let id = match request.extensions().get::<Arc<RequestNotes>>() {
        Some(notes) => notes.id().clone(),
        None => id_of(request.headers(), &environment),
    };
    let sampled = sample_request(request.headers());
    let mut response = if sampled.is_some() || are_requests_traced() {
        in_span(id.to_str().unwrap_or_default(), sampled, request, next).await
    } else {
        next.run(request).await
    };
    response.headers_mut().insert(AUDIT_ID, id);
    response
}

async fn in_span(id: &str, sampled: Option<Arc<OpenSpan>>, request: Request, next: Next) -> Response {
    let span = TimedSpan::request(id, request.method(), request.uri().path(), sampled);
    let served = request_id::scope(Arc::from(id), next.run(request));
    let response = span.run(served).await;
    span.set("code", response.status().as_u16());
    // A gRPC call that fails has the code 200, too.
    let grpc_status = response.headers().get("grpc-status");
    if let Some(status) = grpc_status.and_then(|status| status.to_str().ok()?.parse::<u16>().ok()) {
        span.set("grpc_status", status);
    }
    response.map(|body| Body::new(TracedBody { body, span }))
}

/// Returns the identifier that the client chose, if it can be logged as it is, else a new one.
pub(super) fn id_of(headers: &HeaderMap, environment: &Environment) -> HeaderValue {
    let sent = headers.get(&AUDIT_ID).filter(|id| {
        let bytes = id.as_bytes();
        (1..=limits::AUDIT_ID_MAX_BYTES).contains(&bytes.len()) && bytes.iter().all(u8::is_ascii_graphic)
    });
    sent.cloned()
        .unwrap_or_else(|| HeaderValue::try_from(environment.uid()).expect("a UUID is a valid header"))
}

/// The body of a response. The span of its request ends with it.
struct TracedBody {
    body: Body,
    span: TimedSpan,
}

impl hyper::body::Body for TracedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        let _entered = this.span.span().enter();
        Pin::new(&mut this.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use axum::{Router, middleware};
    use tower::ServiceExt;

    use super::*;

    async fn answered(id: Option<&str>) -> String {
        let router = Router::new()
            .fallback(|| async { "served" })
            .layer(middleware::from_fn_with_state(Environment::system(), trace_request));
        let mut request = Request::new(Body::empty());
        if let Some(id) = id {
            let id = HeaderValue::from_bytes(id.as_bytes()).expect("a valid header");
            request.headers_mut().insert(AUDIT_ID, id);
        }
        let response = router.oneshot(request).await.expect("a router never fails");
        response.headers()[AUDIT_ID].to_str().expect("text").to_owned()
    }

    #[tokio::test]
    async fn a_response_names_its_request() {
        assert_eq!(answered(Some("deploy-7")).await, "deploy-7");
        let new = answered(None).await;
        assert_eq!(new.len(), 36, "{new}");
        assert_ne!(new, answered(None).await);
        for unusable in ["", "two words", &"x".repeat(limits::AUDIT_ID_MAX_BYTES + 1)] {
            assert_eq!(answered(Some(unusable)).await.len(), 36, "{unusable:?}");
        }
    }
}
