//! Response bodies that hold a reservation until the client has read them.
//!
//! HTTP/2 buffers everything it is given until the client reads it, and does not count that. So a body hands over small
//! pieces. The connection of a client that reads nothing for too long is closed, because a few such clients could
//! otherwise block all others.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::http::{Extensions, Response};

use super::ResponseReservation;
use crate::limits;

/// Response extension that carries the reservation to the body; `None` if the body holds it itself.
#[derive(Debug, Clone)]
struct Reservation(#[expect(dead_code, reason = "it is held, not looked at")] Option<Arc<ResponseReservation>>);

/// Attaches a reservation to a response. A [`ReservedBody`] frees it once the last piece is sent.
pub fn attach_reservation<T>(response: &mut tonic::Response<T>, reservation: ResponseReservation) {
    attach_extension(response.extensions_mut(), reservation);
}

/// Attaches a reservation to a plain HTTP response.
pub fn attach_reservation_http<B>(response: &mut Response<B>, reservation: ResponseReservation) {
    attach_extension(response.extensions_mut(), reservation);
}

/// Marks a response whose body holds its own reservation, so that its connection is closed if the client stops reading.
pub fn close_if_stalled<B>(response: &mut Response<B>) {
    response.extensions_mut().insert(Reservation(None));
}

fn attach_extension(extensions: &mut Extensions, reservation: ResponseReservation) {
    reservation.complete();
    if reservation.is_reserved() {
        extensions.insert(Reservation(Some(Arc::new(reservation))));
    }
}

/// Returns true if a reservation is attached to the response.
pub fn has_reservation<B>(response: &Response<B>) -> bool {
    response.extensions().get::<Reservation>().is_some()
}

/// Wraps the body so that it holds the attached reservation, if there is one. Cancels `stalled` if the client reads
/// nothing for [`limits::RESPONSE_STALL_TIMEOUT`], or up to twice as long. Must be called within a tokio runtime.
pub fn into_reserved<B>(mut response: Response<B>, stalled: &CancellationToken) -> Response<ReservedBody<B>> {
    let room = response.extensions_mut().remove::<Reservation>();
    let taken = Arc::<AtomicU64>::default();
    let guard = room.is_some().then(|| {
        let guard = trireme_task::spawn(watch(Arc::clone(&taken), stalled.clone()));
        AbortOnDropHandle::new(guard)
    });
    response.map(|inner| ReservedBody {
        inner,
        rest: Bytes::new(),
        room: room.zip(guard).map(Arc::new),
        taken,
    })
}

/// Cancels `stalled` once no piece was read between two checks.
async fn watch(taken: Arc<AtomicU64>, stalled: CancellationToken) {
    let mut before = taken.load(Ordering::Relaxed);
    loop {
        tokio::time::sleep(limits::RESPONSE_STALL_TIMEOUT).await;
        let now = taken.load(Ordering::Relaxed);
        if now == before {
            return stalled.cancel();
        }
        before = now;
    }
}

/// Reservation, and the task that detects a stalled client.
type SharedRoom = Arc<(Reservation, AbortOnDropHandle<()>)>;

/// A piece that keeps the reservation. HTTP/2 drops a body before it has sent the last piece, which holds the whole buffer.
struct Piece {
    data: Bytes,
    _room: Option<SharedRoom>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Body that is handed over in pieces and holds a reservation.
#[derive(Debug)]
pub struct ReservedBody<B> {
    inner: B,
    /// Rest of the last frame.
    rest: Bytes,
    room: Option<SharedRoom>,
    /// Number of pieces handed over.
    taken: Arc<AtomicU64>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for ReservedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = &mut *self;
        if this.rest.is_empty() {
            let frame = match ready!(Pin::new(&mut this.inner).poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                other => {
                    this.room = None;
                    return Poll::Ready(other);
                }
            };
            match frame.into_data() {
                Ok(data) => this.rest = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        this.taken.fetch_add(1, Ordering::Relaxed);
        let length = this.rest.len().min(limits::RESPONSE_PIECE_BYTES);
        let piece = Piece {
            data: this.rest.split_to(length),
            _room: this.room.clone(),
        };
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use super::*;
    use crate::flow_control::{Flow, FlowControl, FlowControlLimits, PriorityLevel};
    use futures::FutureExt;

    /// Body whose frames are all available.
    struct Frames(VecDeque<Bytes>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|data| Ok(Frame::data(data))))
        }
    }

    fn held(flow_control: &Arc<FlowControl>, frames: VecDeque<Bytes>) -> Response<Frames> {
        let mut reservation = flow_control.reserve_response(Flow(1));
        let bytes = frames.iter().map(Bytes::len).sum();
        reservation.reserve(PriorityLevel::Users, bytes).expect("there is room");
        let mut response = tonic::Response::new(());
        attach_reservation(&mut response, reservation);
        let mut http = Response::new(Frames(frames));
        *http.extensions_mut() = std::mem::take(response.extensions_mut());
        http
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_nothing_is_cut_off_and_a_slow_one_is_not() {
        let flow_control = FlowControl::new(FlowControlLimits::of_processors(1));
        let frames: VecDeque<Bytes> = vec![Bytes::from(vec![7; limits::RESPONSE_PIECE_BYTES]); 8].into();
        let (slow, still) = (CancellationToken::new(), CancellationToken::new());
        let mut slow_body = into_reserved(held(&flow_control, frames.clone()), &slow).into_body();
        let still_body = into_reserved(held(&flow_control, frames), &still).into_body();
        for _ in 0..4 {
            tokio::time::sleep(limits::RESPONSE_STALL_TIMEOUT / 2).await;
            let frame = std::future::poll_fn(|cx| Pin::new(&mut slow_body).poll_frame(cx)).await;
            assert!(frame.is_some());
        }
        assert!(still.is_cancelled() && !slow.is_cancelled());
        // A closed connection drops its bodies.
        drop((slow_body, still_body));
        assert_eq!(flow_control.usage().users.response_bytes, 0);
        tokio::time::sleep(3 * limits::RESPONSE_STALL_TIMEOUT).await;
        assert!(!slow.is_cancelled(), "the check ends with the body");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_of_a_body_that_has_its_own_room_is_cut_off_too() {
        let frames: VecDeque<Bytes> = vec![Bytes::from_static(b"piece"); 3].into();
        let mut response = Response::new(Frames(frames));
        assert!(!has_reservation(&response));
        close_if_stalled(&mut response);
        assert!(has_reservation(&response));
        let stalled = CancellationToken::new();
        let mut body = into_reserved(response, &stalled).into_body();
        let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        assert!(frame.is_some());
        tokio::time::sleep(limits::RESPONSE_STALL_TIMEOUT / 2).await;
        assert!(!stalled.is_cancelled());
        tokio::time::sleep(2 * limits::RESPONSE_STALL_TIMEOUT).await;
        assert!(stalled.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unsent_last_piece_keeps_the_room_and_the_check_for_a_stall() {
        let flow_control = FlowControl::new(FlowControlLimits::of_processors(1));
        let (bytes, stalled) = (limits::RESPONSE_PIECE_BYTES, CancellationToken::new());
        let http = held(&flow_control, [Bytes::from(vec![7; bytes])].into());
        let mut body = into_reserved(http, &stalled).into_body();
        let last = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        drop(body);
        assert_eq!(flow_control.usage().users.response_bytes, bytes as u64);
        tokio::time::sleep(3 * limits::RESPONSE_STALL_TIMEOUT).await;
        assert!(stalled.is_cancelled());
        drop(last);
        assert_eq!(flow_control.usage().users.response_bytes, 0);
    }

    #[tokio::test]
    async fn room_is_held_until_everything_is_handed_over_in_pieces() {
        let flow_control = FlowControl::new(FlowControlLimits::of_processors(1));
        let bytes = 2 * limits::RESPONSE_PIECE_BYTES + 1;
        let http = held(
            &flow_control,
            [Bytes::from(vec![7; bytes]), Bytes::from_static(b"end")].into(),
        );
        let mut body = into_reserved(http, &CancellationToken::new()).into_body();
        let mut lengths = Vec::new();
        loop {
            let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).now_or_never();
            let Some(frame) = frame.expect("it never waits") else {
                break;
            };
            assert_eq!(flow_control.usage().users.response_bytes, bytes as u64 + 3);
            lengths.push(frame.expect("no failure").into_data().expect("data").len());
        }
        assert_eq!(
            lengths,
            [limits::RESPONSE_PIECE_BYTES, limits::RESPONSE_PIECE_BYTES, 1, 3]
        );
        assert_eq!(flow_control.usage().users.response_bytes, 0);
    }
}
