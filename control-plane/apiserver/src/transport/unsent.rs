//! Counts the responses that wait in a connection for their client (invariant I9).
//!
//! A client that keeps its windows closed can make each stream hold a response. So each response counts with its size, unless its
//! handler declares a [`BodyMemory`]. HTTP drops a body before it has sent the data, so the data itself holds the slot. The limits of a
//! stream end with its body, so the data that is unsent then counts here.

use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Response, Version};
use hyper::body::{Body as _, Frame, SizeHint};
use trireme_auth::{Budget, Slot};
use trireme_base::limits;

use super::{allowance::Allowance, body::BodySender};

/// Response extension for a body whose size is not the memory that it adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyMemory {
    /// The body has a reservation, or all responses share it.
    Covered,
    /// The body comes in pieces from another server.
    Relayed,
}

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
        let memory = response.extensions().get::<BodyMemory>().copied();
        let whole = response.body().size_hint().exact().filter(|_| memory.is_none());
        // The errors of gRPC are headers.
        let headers: usize = response.headers().values().map(HeaderValue::len).sum();
        let bytes = headers.saturating_add(usize::try_from(whole.unwrap_or(0)).unwrap_or(usize::MAX));
        let slot = self.slot(bytes, version, sender);
        let is_stream = whole.is_none() && memory != Some(BodyMemory::Covered);
        let tail = is_stream.then(|| Tail {
            connection: self,
            version,
            sender: sender.cloned(),
            bytes: AtomicUsize::new(0),
            slot: OnceLock::new(),
        });
        held_until_sent(response, slot, tail)
    }

    fn slot(&self, bytes: usize, version: Version, sender: Option<&BodySender>) -> Option<Slot> {
        let of_caller = |bytes| self.allowance.take(bytes, sender);
        if bytes > limits::UNSENT_RESPONSE_BYTES {
            of_caller(bytes)
        } else if version == Version::HTTP_2 {
            self.own.slot().or_else(|| of_caller(limits::UNSENT_RESPONSE_BYTES))
        } else {
            // HTTP/1.1 has one response at a time.
            None
        }
    }
}

/// Data that a stream has handed over, and that the connection has not sent.
struct Tail {
    connection: UnsentResponses,
    version: Version,
    sender: Option<BodySender>,
    bytes: AtomicUsize,
    /// Counts the data once the body is dropped.
    slot: OnceLock<Option<Slot>>,
}

/// Data of one frame.
struct Piece {
    data: Bytes,
    tail: Option<Arc<Tail>>,
    _slot: Option<Arc<Slot>>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        if let Some(tail) = &self.tail {
            tail.bytes.fetch_sub(self.data.len(), Ordering::Relaxed);
        }
    }
}

/// Keeps `slot` until the response is sent, or until its body waits for more data. A stream has limits of its own.
fn held_until_sent(mut response: Response<Body>, slot: Option<Slot>, tail: Option<Tail>) -> Response<Body> {
    let slot = slot.map(Arc::new);
    if !response.body().is_end_stream() {
        let tail = tail.map(Arc::new);
        return response.map(|body| Body::new(UnsentBody { body, slot, tail }));
    }
    if let Some(slot) = slot
        && let Some(value) = response.headers_mut().values_mut().next()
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
    tail: Option<Arc<Tail>>,
}

impl UnsentBody {
    fn piece(&self, data: Bytes) -> Bytes {
        if let Some(tail) = &self.tail {
            tail.bytes.fetch_add(data.len(), Ordering::Relaxed);
        }
        Bytes::from_owner(Piece {
            data,
            tail: self.tail.clone(),
            _slot: self.slot.clone(),
        })
    }
}

impl Drop for UnsentBody {
    fn drop(&mut self) {
        let Some(tail) = &self.tail else { return };
        let counted = self.slot.as_ref().map_or(0, |_| limits::UNSENT_RESPONSE_BYTES);
        let bytes = tail.bytes.load(Ordering::Relaxed);
        if bytes > counted {
            tail.slot
                .get_or_init(|| tail.connection.slot(bytes, tail.version, tail.sender.as_ref()));
        }
    }
}

impl hyper::body::Body for UnsentBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if polled.is_pending() {
            self.slot = None;
        }
        polled.map_ok(|frame| frame.map_data(|data| self.piece(data)))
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
        let response = held_until_sent(response.expect("a response"), budget.slot(), None);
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
    fn a_large_response_counts_with_its_size() {
        const SIZE: usize = 8 * limits::UNSENT_RESPONSE_BYTES;
        let of_rest: fn() -> _ = || Response::builder().body(Body::from(vec![b'x'; SIZE]));
        let of_grpc: fn() -> _ = || {
            Response::builder()
                .header("grpc-message", "x".repeat(SIZE))
                .body(Body::empty())
        };
        for (response, version) in [
            (of_rest, Version::HTTP_11),
            (of_rest, Version::HTTP_2),
            (of_grpc, Version::HTTP_2),
        ] {
            let stalled = CancellationToken::new();
            let connection = UnsentResponses::new(Allowance::new(Some(Budget::new(SIZE)), stalled.clone()));
            let respond = || connection.clone().count(response().expect("a response"), version, None);
            drop(respond());
            let _unsent = respond();
            assert!(!stalled.is_cancelled(), "{version:?}");
            drop(respond());
            assert!(stalled.is_cancelled(), "{version:?}");
        }
    }

    #[tokio::test]
    async fn the_unsent_end_of_a_stream_counts_unless_it_is_covered() {
        const SIZE: usize = 8 * limits::UNSENT_RESPONSE_BYTES;
        let streamed = Body::from_stream(stream::iter([Ok::<_, axum::Error>(vec![0; SIZE])]));
        for (body, memory, counts) in [
            (streamed, None, true),
            (Body::from(vec![0; SIZE]), Some(BodyMemory::Relayed), true),
            (Body::from(vec![0; SIZE]), Some(BodyMemory::Covered), false),
        ] {
            let caller = Budget::new(SIZE);
            let connection = UnsentResponses::new(Allowance::new(Some(caller.clone()), CancellationToken::new()));
            let mut response = Response::new(body);
            if let Some(memory) = memory {
                response.extensions_mut().insert(memory);
            }
            let mut body = connection.count(response, Version::HTTP_2, None).into_body();
            let frame = body.frame().await;
            assert!(caller.slot().is_some(), "{memory:?}");
            drop(body);
            assert_eq!(caller.slot().is_none(), counts, "{memory:?}");
            drop(frame);
            assert!(caller.slot().is_some(), "{memory:?}");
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
