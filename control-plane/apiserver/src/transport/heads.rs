//! Counts the memory of decoded request heads (invariant I9).
//!
//! One byte of HPACK can become a header that takes 100 bytes. A head counts for the port until its task has started, and a large
//! one counts for its caller from then on.

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{StatusCode, Uri, Version, request::Parts};
use hyper::body::Body as _;
use trireme_base::{limits, limits::scaled::QUEUED_REQUESTS_BYTES};

use super::{allowance::Allowance, body::BodySender, held_body::HeldBody};

/// Returns the estimated memory of a head, in bytes.
pub(super) fn head_bytes(head: &Parts) -> usize {
    let headers = head.headers.iter();
    let header_bytes: usize = headers.map(|(name, value)| name.as_str().len() + value.len()).sum();
    let path_bytes = head.uri.path_and_query().map_or(0, |path| path.as_str().len());
    let host_bytes = head.uri.authority().map_or(0, |host| host.as_str().len());
    let sent_bytes = header_bytes + path_bytes + host_bytes + head.method.as_str().len();
    sent_bytes * limits::HEAD_BYTES_A_BYTE + head.headers.len() * limits::HEADER_ENTRY_BYTES
}

/// Returns a copy of a URI. The original keeps the whole buffer that it arrived in.
fn copy_of(uri: &Uri) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    if let Some(host) = &mut parts.authority {
        *host = host.as_str().parse().ok()?;
    }
    if let Some(path) = &mut parts.path_and_query {
        *path = path.as_str().parse().ok()?;
    }
    Uri::from_parts(parts).ok()
}

/// HTTP/2 requests whose tasks have not started. No client can delay their start, so connections wait for room and refuse nothing.
#[derive(Debug, Default)]
pub(super) struct QueuedRequests {
    bytes: AtomicUsize,
    readers: Mutex<Vec<Waker>>,
}

/// One of the [`QueuedRequests`], with its size in bytes.
pub(super) struct Queued(Arc<QueuedRequests>, usize);

impl QueuedRequests {
    pub(super) fn add(self: &Arc<Self>, bytes: usize) -> Queued {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Queued(Arc::clone(self), bytes)
    }

    /// Waits until a connection may read more requests.
    pub(super) fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        let is_full = || self.bytes.load(Ordering::Relaxed) >= QUEUED_REQUESTS_BYTES.now();
        if is_full() {
            let mut readers = self.readers.lock().unwrap_or_else(PoisonError::into_inner);
            // The request that makes room takes the lock afterwards.
            if is_full() {
                readers.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let Self(queue, bytes) = self;
        let before = queue.bytes.fetch_sub(*bytes, Ordering::Relaxed);
        let falls_below = |limit: usize| before >= limit && before - *bytes < limit;
        // The limit can rise while connections wait. They go on at its floor at the latest.
        if falls_below(QUEUED_REQUESTS_BYTES.now()) || falls_below(QUEUED_REQUESTS_BYTES.at(0)) {
            let readers = std::mem::take(&mut *queue.readers.lock().unwrap_or_else(PoisonError::into_inner));
            readers.into_iter().for_each(Waker::wake);
        }
    }
}

/// The head of one request.
pub(super) struct CountedHead {
    /// `None` for HTTP/1.1, where a client that does not read can delay the start.
    queued: Option<Queued>,
    /// Size beyond [`limits::ORDINARY_HEAD_BYTES`].
    excess_bytes: usize,
    allowance: Allowance,
    sender: Option<BodySender>,
}

impl CountedHead {
    /// Counts a head that has just been decoded, and separates it from the buffers of its connection.
    pub(super) fn new(head: &mut Parts, queue: &Arc<QueuedRequests>, allowance: Allowance) -> Self {
        let (bytes, is_http2) = (head_bytes(head), head.version == Version::HTTP_2);
        if is_http2 && let Some(uri) = copy_of(&head.uri) {
            head.uri = uri;
        }
        Self {
            queued: is_http2.then(|| queue.add(limits::OPEN_REQUEST_BYTES + bytes)),
            excess_bytes: bytes.saturating_sub(limits::ORDINARY_HEAD_BYTES),
            allowance,
            sender: head.extensions.get::<BodySender>().cloned(),
        }
    }

    /// Runs the handler. A large head counts while the handler waits, and while its response is a stream. Closes the connection if
    /// the head does not fit, because the handler may have had an effect already.
    pub(super) async fn serve<F>(mut self, mut handler: Pin<&mut F>) -> Result<Response, Infallible>
    where
        F: Future<Output = Result<Response, Infallible>>,
    {
        let is_large = self.excess_bytes > 0;
        let count = || self.allowance.take(self.excess_bytes, self.sender.as_ref());
        let closing = || StatusCode::SERVICE_UNAVAILABLE.into_response();
        let mut waiting = None;
        let response = poll_fn(|context| {
            // The first poll identifies the caller, unless the check of its token has to wait.
            let polled = handler.as_mut().poll(context);
            drop(self.queued.take());
            if is_large && polled.is_pending() && waiting.is_none() {
                waiting = count();
                if waiting.is_none() {
                    return Poll::Ready(Ok(closing()));
                }
            }
            polled
        })
        .await?;
        drop(waiting);
        if !is_large || response.body().size_hint().exact().is_some() {
            return Ok(response);
        }
        Ok(match count() {
            Some(slot) => response.map(|body| Body::new(HeldBody::new(body, slot))),
            None => closing(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, pin::pin};

    use bytes::Bytes;
    use futures::{FutureExt, stream};
    use tokio_util::sync::CancellationToken;
    use trireme_auth::Budget;

    use super::*;

    #[test]
    fn a_copied_uri_is_equal_and_has_its_own_memory() {
        for text in ["https://localhost:6443/api/v1/pods?watch=1", "/healthz"] {
            let uri = Uri::from_static(text);
            let copy = copy_of(&uri).expect("a copy");
            assert_eq!(copy, uri);
            assert_ne!(copy.path().as_ptr(), uri.path().as_ptr());
        }
    }

    #[test]
    fn a_large_head_counts_until_its_stream_ends() {
        let (budget, stalled) = (Budget::new(limits::ORDINARY_HEAD_BYTES), CancellationToken::new());
        let watch = |headers: usize| {
            let request = (0..headers).fold(http::Request::builder(), |request, _| request.header("a", ""));
            let (mut head, ()) = request.body(()).expect("a request").into_parts();
            let allowance = Allowance::new(Some(Arc::clone(&budget)), stalled.clone());
            let events = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
            let handler = pin!(ready(Ok(Response::new(events))));
            let counted = CountedHead::new(&mut head, &Arc::default(), allowance);
            counted.serve(handler).now_or_never().expect("a response")
        };
        let large = 7 * limits::ORDINARY_HEAD_BYTES / limits::HEADER_ENTRY_BYTES / 4;
        drop(watch(large));
        let _open = [watch(large), watch(20), watch(20)];
        assert!(!stalled.is_cancelled());
        drop(watch(large));
        assert!(stalled.is_cancelled());
    }
}
