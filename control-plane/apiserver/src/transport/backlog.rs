//! Counts the memory of request data that waits in an HTTP/2 connection for its handler (invariant I9).
//!
//! Flow control counts only the data, but a waiting frame of one byte keeps a whole buffer of the connection. So everything counts
//! that the connection has received since the oldest frame that may still wait.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll, Wake, Waker},
};

use axum::body::Body;
use bytes::Bytes;
use futures::task::AtomicWaker;
use hyper::body::{Body as _, Frame, SizeHint};
use trireme_auth::Slot;
use trireme_base::limits;

use super::{allowance::Allowance, body::BodySender};

/// Most data that can wait for one handler, in bytes.
const WINDOW_BYTES: usize = limits::STREAM_WINDOW_BYTES as usize;

/// Unread request data of one connection.
pub(super) struct Backlog {
    state: Mutex<State>,
    allowance: Allowance,
}

#[derive(Default)]
struct State {
    /// Bytes that the connection has received.
    received: usize,
    /// Number of data frames that it has received.
    frames: usize,
    /// Number of the last [`Mark`].
    serial: u64,
    /// Values of `received` and `frames`, and caller of each mark, by its number.
    marks: BTreeMap<u64, (usize, usize, Option<BodySender>)>,
    /// One for each [`WINDOW_BYTES`] since the oldest mark, after the first.
    steps: Vec<Slot>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Backlog {
    pub(super) fn new(allowance: Allowance) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { state, allowance })
    }

    /// Counts bytes that the connection has received. Closes it if they do not fit.
    pub(super) fn receive(&self, bytes: usize) {
        let mut state = lock(&self.state);
        state.received += bytes;
        self.charge(&mut state);
    }

    /// Counts data frames that the connection has received. Returns the number of frames that may still wait.
    pub(super) fn receive_frames(&self, frames: usize) -> usize {
        let mut state = lock(&self.state);
        state.frames += frames;
        let oldest = state.marks.values().next();
        oldest.map_or(0, |(_, since, _)| state.frames - since)
    }

    fn charge(&self, state: &mut State) {
        let Some((since, _, sender)) = state.marks.values().next() else {
            state.steps.clear();
            return;
        };
        let needed = ((state.received - since) / WINDOW_BYTES).saturating_sub(1);
        state.steps.truncate(needed);
        while state.steps.len() < needed {
            let Some(step) = self.allowance.take(WINDOW_BYTES, sender.as_ref()) else {
                return;
            };
            state.steps.push(step);
        }
    }

    /// Returns a body whose unread data counts.
    pub(super) fn count(self: Arc<Self>, body: Body, sender: Option<BodySender>) -> Body {
        if body.is_end_stream() {
            return body;
        }
        let reader = Arc::new(Reader {
            backlog: self,
            sender,
            marks: Mutex::default(),
            handler: AtomicWaker::new(),
        });
        reader.mark_first();
        Body::new(CountedBody {
            body,
            arrival: Waker::from(Arc::new(Arrival(Arc::downgrade(&reader)))),
            reader,
            since_mark: 0,
        })
    }
}

/// A position in the connection's input from which data may wait.
struct Mark(Arc<Backlog>, u64);

impl Drop for Mark {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.marks.remove(&self.1);
        self.0.charge(&mut state);
    }
}

/// State of one request's body.
struct Reader {
    backlog: Arc<Backlog>,
    sender: Option<BodySender>,
    /// Empty while the handler has read everything.
    marks: Mutex<VecDeque<Mark>>,
    handler: AtomicWaker,
}

impl Reader {
    fn mark(&self) -> Mark {
        let mut state = lock(&self.backlog.state);
        state.serial += 1;
        let (serial, received, frames) = (state.serial, state.received, state.frames);
        state.marks.insert(serial, (received, frames, self.sender.clone()));
        Mark(Arc::clone(&self.backlog), serial)
    }

    fn mark_first(&self) {
        let mut marks = lock(&self.marks);
        if marks.is_empty() {
            marks.push_back(self.mark());
        }
    }
}

/// Notes that data has arrived, also if the handler does not come back for it. HTTP/2 can keep a waker longer than its body lives.
struct Arrival(Weak<Reader>);

impl Wake for Arrival {
    fn wake(self: Arc<Self>) {
        if let Some(reader) = self.0.upgrade() {
            reader.mark_first();
            reader.handler.wake();
        }
    }
}

struct CountedBody {
    body: Body,
    reader: Arc<Reader>,
    arrival: Waker,
    /// Bytes that were read since the newest mark.
    since_mark: usize,
}

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        this.reader.handler.register(context.waker());
        // Taken first, because data can arrive right after the poll.
        let mut marks = std::mem::take(&mut *lock(&this.reader.marks));
        let polled = Pin::new(&mut this.body).poll_frame(&mut Context::from_waker(&this.arrival));
        match &polled {
            Poll::Ready(Some(Ok(frame))) if !this.body.is_end_stream() => {
                this.since_mark += frame.data_ref().map_or(0, Bytes::len);
                if marks.is_empty() || this.since_mark >= WINDOW_BYTES {
                    this.since_mark = 0;
                    marks.push_back(this.reader.mark());
                }
                // A whole window was read between the newest two, so nothing older waits.
                if marks.len() > 2 {
                    marks.pop_front();
                }
                *lock(&this.reader.marks) = marks;
            }
            _ => this.since_mark = 0,
        }
        polled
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
    use futures::{
        FutureExt,
        channel::mpsc::{UnboundedSender, unbounded},
    };
    use http_body_util::BodyExt;
    use tokio_util::sync::CancellationToken;
    use trireme_auth::Budget;

    use super::*;

    type Client = UnboundedSender<Result<Bytes, axum::Error>>;

    /// Returns a connection with room for two steps, and a body whose handler has read everything.
    fn connection(stalled: &CancellationToken) -> (Arc<Backlog>, Client, Body) {
        let backlog = Backlog::new(Allowance::new(Some(Budget::new(2 * WINDOW_BYTES)), stalled.clone()));
        let (client, frames): (Client, _) = unbounded();
        let mut body = Arc::clone(&backlog).count(Body::from_stream(frames), None);
        assert!(body.frame().now_or_never().is_none());
        (backlog, client, body)
    }

    #[test]
    fn everything_after_an_unread_byte_counts() {
        let stalled = CancellationToken::new();
        let (backlog, client, _body) = connection(&stalled);
        backlog.receive(9 * WINDOW_BYTES);
        client.unbounded_send(Ok(Bytes::from("x"))).expect("an open body");
        backlog.receive(3 * WINDOW_BYTES);
        assert!(!stalled.is_cancelled());
        backlog.receive(WINDOW_BYTES);
        assert!(stalled.is_cancelled());
    }

    #[test]
    fn a_handler_that_is_always_behind_can_read_any_amount() {
        let stalled = CancellationToken::new();
        let (backlog, client, mut body) = connection(&stalled);
        let piece = Bytes::from(vec![0; WINDOW_BYTES / 2]);
        for _ in 0..40 {
            client.unbounded_send(Ok(piece.clone())).expect("an open body");
            backlog.receive(piece.len());
            assert!(body.frame().now_or_never().is_some());
        }
        drop(body);
        backlog.receive(9 * WINDOW_BYTES);
        assert!(!stalled.is_cancelled());
    }
}
