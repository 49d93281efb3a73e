//! Counts the responses that wait in a connection for their client (invariant I9).
//!
//! A client that keeps its windows closed can make each stream hold a response. Large results have reservations of their own, but
//! errors and many small responses would fill the memory, too. HTTP/2 drops a body before it has sent the data, so the data itself
//! holds the slot.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Response, Version};
use hyper::body::{Body as _, Frame, SizeHint};

use super::{allowance::Allowance, body::BodySender};
use crate::{
    auth::{Budget, Slot},
    limits,
};

/// Unsent responses of one connection.
#[derive(Debug, Clone)]
pub(super) struct UnsentResponses {
    /// Room that the connection has whatever others do.
    own: Arc<Budget>,
    allowance: Allowance,
}

impl UnsentResponses {
    pub(super) fn new(allowance: Allowance) -> Self {
        let own = Budget::new(limits::CONNECTION_UNSENT_RESPONSES);
        Self { own, allowance }
    }

    /// Counts a response. Closes the connection if the caller has too many, because a refusal would be one more.
    pub(super) fn count(
        self,
        response: Response<Body>,
        version: Version,
        sender: Option<&BodySender>,
    ) -> Response<Body> {
        let of_caller = |bytes| self.allowance.take(bytes, sender);
        let slot = match unreserved_bytes(&response) {
            bytes if bytes > limits::UNSENT_RESPONSE_BYTES => of_caller(bytes),
            // HTTP/1.1 has one response at a time.
            _ if version != Version::HTTP_2 => None,
            _ => self.own.slot().or_else(|| of_caller(limits::UNSENT_RESPONSE_BYTES)),
        };
        match slot {
            Some(slot) => held_until_sent(response, slot),
            None => response,
        }
    }
}

/// Returns the size of the parts that no handler reserves: the body of an error, and the headers, in which gRPC has its errors.
fn unreserved_bytes(response: &Response<Body>) -> usize {
    let is_error = response.status().is_client_error() || response.status().is_server_error();
    let body = if is_error {
        response.body().size_hint().lower()
    } else {
        0
    };
    let headers: usize = response.headers().values().map(HeaderValue::len).sum();
    headers.saturating_add(usize::try_from(body).unwrap_or(usize::MAX))
}

/// Keeps `slot` until the response is sent, or until its body waits for more data. A stream has limits of its own.
fn held_until_sent(mut response: Response<Body>, slot: Slot) -> Response<Body> {
    let slot = Arc::new(slot);
    if !response.body().is_end_stream() {
        let slot = Some(slot);
        return response.map(|body| Body::new(UnsentBody { body, slot }));
    }
    if let Some(value) = response.headers_mut().values_mut().next()
        && let Ok(mut holding) = HeaderValue::from_maybe_shared(slot.held_by(value.clone()))
    {
        // The table of HPACK would keep any other value.
        holding.set_sensitive(true);
        *value = holding;
    }
    response
}

struct UnsentBody {
    body: Body,
    /// `None` once the body had to wait.
    slot: Option<Arc<Slot>>,
}

impl hyper::body::Body for UnsentBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        match (polled, &self.slot) {
            (Poll::Ready(Some(Ok(frame))), Some(slot)) => {
                Poll::Ready(Some(Ok(frame.map_data(|data| Arc::clone(slot).held_by(data)))))
            }
            (polled, _) => {
                self.slot = None;
                polled
            }
        }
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
    use futures::{FutureExt, stream};
    use http::header::CONTENT_TYPE;
    use http_body_util::BodyExt;
    use tokio_util::sync::CancellationToken;

    use super::*;

    fn counted(body: Body) -> (Arc<Budget>, Response<Body>) {
        let budget = Budget::new(1);
        let response = Response::builder().header(CONTENT_TYPE, "text/plain").body(body);
        let response = held_until_sent(response.expect("a response"), budget.slot().expect("room"));
        (budget, response)
    }

    #[test]
    fn a_caller_with_too_many_unsent_responses_loses_its_connection() {
        let stalled = CancellationToken::new();
        let caller = Budget::new(limits::UNSENT_RESPONSE_BYTES);
        let connection = UnsentResponses::new(Allowance::new(Some(caller), stalled.clone()));
        let respond = |_| {
            connection
                .clone()
                .count(Response::new(Body::from("ok")), Version::HTTP_2, None)
        };
        let _unsent: Vec<_> = (0..=limits::CONNECTION_UNSENT_RESPONSES).map(respond).collect();
        assert!(!stalled.is_cancelled());
        drop(respond(0));
        assert!(stalled.is_cancelled());
    }

    #[test]
    fn a_large_error_counts_with_its_size() {
        const SIZE: usize = 8 * limits::UNSENT_RESPONSE_BYTES;
        let of_rest: fn() -> _ = || Response::builder().status(422).body(Body::from(vec![b'x'; SIZE]));
        let of_grpc: fn() -> _ = || {
            Response::builder()
                .header("grpc-message", "x".repeat(SIZE))
                .body(Body::empty())
        };
        for (error, version) in [
            (of_rest, Version::HTTP_11),
            (of_rest, Version::HTTP_2),
            (of_grpc, Version::HTTP_2),
        ] {
            let stalled = CancellationToken::new();
            let connection = UnsentResponses::new(Allowance::new(Some(Budget::new(SIZE)), stalled.clone()));
            let respond = || connection.clone().count(error().expect("a response"), version, None);
            drop(respond());
            let _unsent = respond();
            assert!(!stalled.is_cancelled(), "{version:?}");
            drop(respond());
            assert!(stalled.is_cancelled(), "{version:?}");
        }
    }

    #[tokio::test]
    async fn data_counts_after_its_body_is_dropped() {
        let (budget, response) = counted(Body::from("ok"));
        let frame = response.into_body().frame().await;
        assert!(budget.slot().is_none());
        drop(frame);
        assert!(budget.slot().is_some());
    }

    #[test]
    fn a_response_without_a_body_counts_until_its_headers_are_dropped() {
        let (budget, response) = counted(Body::empty());
        let (head, body) = response.into_parts();
        drop(body);
        assert_eq!(head.headers[CONTENT_TYPE], "text/plain");
        assert!(budget.slot().is_none());
        drop(head);
        assert!(budget.slot().is_some());
    }

    #[test]
    fn a_stream_that_waits_does_not_count() {
        let (budget, response) = counted(Body::from_stream(stream::pending::<Result<Bytes, axum::Error>>()));
        let mut body = response.into_body();
        assert!(budget.slot().is_none());
        assert!(body.frame().now_or_never().is_none());
        assert!(budget.slot().is_some());
    }
}
