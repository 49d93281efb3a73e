//! Accepts WebSockets, and limits the memory of their messages (invariant I9).
//!
//! A message is held as a whole, and the buffer keeps its size afterwards. So a WebSocket counts with its largest message, as far as
//! that has arrived, until it is closed.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures::{
    StreamExt,
    stream::{SplitSink, SplitStream},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        protocol::{Role, WebSocketConfig},
    },
};
use trireme_auth::{Budget, Slot};
use trireme_base::limits::{WEBSOCKET_STEP_BYTES, WEBSOCKET_UNSENT_MAX_BYTES};

/// Size of a WebSocket's buffers, in bytes.
const BUFFER_BYTES: usize = 32 << 10;
/// Size of the head of a client's ping or pong, in bytes.
const CONTROL_HEAD_BYTES: usize = 6;

/// A connection that fails if its unfinished message does not fit into the caller's budget.
pub(super) struct Metered<C> {
    connection: C,
    /// Bytes that were read since the last message.
    unfinished: Arc<AtomicUsize>,
    budget: Arc<Budget>,
    /// One for each [`WEBSOCKET_STEP_BYTES`] after the first.
    steps: Vec<Slot>,
    /// Bytes of the present write that wait for their flush.
    unflushed: usize,
}

/// Messages of a client.
pub(super) struct Messages<C> {
    stream: SplitStream<WebSocketStream<Metered<C>>>,
    unfinished: Arc<AtomicUsize>,
}

/// Accepts a WebSocket on a connection whose request was answered. Large messages count against `budget`.
pub(super) async fn websocket<C: AsyncRead + AsyncWrite + Unpin>(
    connection: C,
    message_max_bytes: usize,
    budget: Arc<Budget>,
) -> (SplitSink<WebSocketStream<Metered<C>>, Message>, Messages<C>) {
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_write_buffer_size(WEBSOCKET_UNSENT_MAX_BYTES)
        .max_message_size(Some(message_max_bytes))
        .max_frame_size(Some(message_max_bytes));
    let unfinished = Arc::new(AtomicUsize::new(0));
    let metered = Metered {
        connection,
        unfinished: Arc::clone(&unfinished),
        budget,
        steps: Vec::new(),
        unflushed: 0,
    };
    let socket = WebSocketStream::from_raw_socket(metered, Role::Server, Some(config)).await;
    let (sink, stream) = socket.split();
    (sink, Messages { stream, unfinished })
}

impl<C: AsyncRead + AsyncWrite + Unpin> Messages<C> {
    /// Returns the next message; `None` at the end and after an error.
    pub(super) async fn receive(&mut self) -> Option<Message> {
        let message = self.stream.next().await?.ok()?;
        // Pings and pongs can come between the parts of a message.
        let rest = if message.is_ping() || message.is_pong() {
            let unfinished = self.unfinished.load(Ordering::Relaxed);
            unfinished.saturating_sub(CONTROL_HEAD_BYTES + message.len())
        } else {
            0
        };
        self.unfinished.store(rest, Ordering::Relaxed);
        Some(message)
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Metered<C> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.steps.len() < this.unfinished.load(Ordering::Relaxed) / WEBSOCKET_STEP_BYTES {
            let Some(step) = this.budget.slot_of(WEBSOCKET_STEP_BYTES) else {
                tracing::info!("closed connection: too many large WebSocket messages");
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            };
            this.steps.push(step);
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
        let bytes = buffer.filled().len() - before;
        this.unfinished.fetch_add(bytes, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Metered<C> {
    /// Flushes, too: the library does not flush its answer to a client's close. It repeats a pending write with the same start.
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.unflushed == 0 {
            this.unflushed = ready!(Pin::new(&mut this.connection).poll_write(context, bytes))?;
        }
        ready!(Pin::new(&mut this.connection).poll_flush(context))?;
        Poll::Ready(Ok(std::mem::take(&mut this.unflushed)))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::SinkExt;

    use super::*;

    #[tokio::test]
    async fn the_largest_message_counts_until_the_socket_is_closed() {
        let budget = Budget::new(WEBSOCKET_STEP_BYTES);
        let (near, far) = tokio::io::duplex(16 * WEBSOCKET_STEP_BYTES);
        let mut client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
        let (sink, mut messages) = websocket(far, 16 * WEBSOCKET_STEP_BYTES, Arc::clone(&budget)).await;
        for (halves, fits) in [(3, true), (3, true), (1, true), (5, false)] {
            let data = vec![0_u8; halves * WEBSOCKET_STEP_BYTES / 2];
            client.send(Message::binary(data)).await.expect("sent");
            assert_eq!(messages.receive().await.is_some(), fits);
            assert!(budget.slot().is_none());
        }
        drop((sink, messages));
        assert!(budget.slot().is_some());
    }

    #[tokio::test]
    async fn a_close_is_answered_through_a_buffer() {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let mut client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
        let (sink, mut messages) = websocket(tokio::io::BufWriter::new(far), BUFFER_BYTES, Budget::new(1)).await;
        client.send(Message::Close(None)).await.expect("sent");
        while messages.receive().await.is_some() {}
        drop((sink, messages));
        assert!(client.next().await.expect("open").expect("an answer").is_close());
    }
}
