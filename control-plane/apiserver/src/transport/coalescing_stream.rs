//! Combines the small writes of a connection into large ones.
//!
//! HTTP/2 flushes every frame, which would cost a TLS record and a system call for each event of each watch. This
//! stream buffers frames, up to a limit, until the connection has nothing more to write. If other responses are open on
//! the connection, their tasks run first. That takes no time on an idle machine, and combines more the busier the
//! machine is.

use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker, ready},
};

use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use trireme_base::limits;

/// The stream that the HTTP connection writes to. Flushing it sends nothing; [`Sender::drive`] does. After
/// [`Sender::release`], flushing sends.
pub(super) struct CoalescingStream<S>(Arc<Mutex<CoalescingBuffer<S>>>);

/// Sends the buffered data.
pub(super) struct Sender<S>(Arc<Mutex<CoalescingBuffer<S>>>);

struct CoalescingBuffer<S> {
    inner: S,
    written: Vec<u8>,
    /// Number of sent bytes.
    sent: usize,
    /// True if something was written since the last send.
    is_unsent: bool,
    /// True if the HTTP connection has handed the stream over.
    is_released: bool,
}

/// State of a yield to other tasks. While it lasts, events of the connection need not wake the task, because it polls
/// everything afterwards.
#[derive(Default)]
struct YieldGate {
    lasts: AtomicBool,
    task: AtomicWaker,
}

/// Wakes the task for the connection.
struct ConnectionWaker(Arc<YieldGate>);

/// Ends the yield.
struct GateWaker(Arc<YieldGate>);

/// Creates both ends for a stream.
pub(super) fn coalesce<S>(inner: S) -> (CoalescingStream<S>, Sender<S>) {
    let buffer = Arc::new(Mutex::new(CoalescingBuffer {
        inner,
        written: Vec::new(),
        sent: 0,
        is_unsent: false,
        is_released: false,
    }));
    (CoalescingStream(Arc::clone(&buffer)), Sender(buffer))
}

impl<S: AsyncWrite + Unpin> Sender<S> {
    /// Runs the connection to its end, and sends what it writes. If `others_write` returns true, it yields before
    /// sending, so that other responses can add data.
    pub(super) async fn drive<C, E>(&self, connection: C, others_write: impl Fn() -> bool) -> Result<(), E>
    where
        C: Future<Output = Result<(), E>>,
        E: From<io::Error>,
    {
        let mut connection = pin!(connection);
        let gate = Arc::<YieldGate>::default();
        let connection_waker = Waker::from(Arc::new(ConnectionWaker(Arc::clone(&gate))));
        let gate_waker = Waker::from(Arc::new(GateWaker(Arc::clone(&gate))));
        let mut was_given = false;
        poll_fn(move |task| {
            gate.task.register(task.waker());
            if gate.lasts.load(Ordering::Acquire) {
                return Poll::Pending;
            }
            let is_after = std::mem::take(&mut was_given);
            let context = &mut Context::from_waker(&connection_waker);
            let outcome = connection.as_mut().poll(context);
            let mut buffer = lock(&self.0);
            if !buffer.is_unsent {
                return outcome;
            }
            if outcome.is_pending() && !is_after && others_write() {
                was_given = true;
                gate.give(&gate_waker);
                return Poll::Pending;
            }
            match (outcome, buffer.poll_send(context)) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error.into())),
                (outcome, _) => outcome,
            }
        })
        .await
    }

    /// Leaves sending to the stream itself, for a connection that changes its protocol.
    pub(super) fn release(&self) {
        lock(&self.0).is_released = true;
    }
}

impl<S: AsyncWrite + Unpin> CoalescingBuffer<S> {
    /// Sends all buffered data.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.written.len() {
            let sent = ready!(Pin::new(&mut self.inner).poll_write(context, &self.written[self.sent..]))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += sent;
        }
        // Idle connections keep no buffer.
        give_back(std::mem::take(&mut self.written));
        self.sent = 0;
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        self.is_unsent = false;
        Poll::Ready(Ok(()))
    }

    /// Returns the free space in the buffer. Sends data first if there is none.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.written.len() >= limits::COALESCED_BYTES {
            ready!(self.poll_send(context))?;
        }
        if self.written.capacity() == 0 {
            self.written = take_room();
        }
        self.is_unsent = true;
        Poll::Ready(Ok(limits::COALESCED_BYTES - self.written.len()))
    }
}

impl YieldGate {
    /// Yields until the runtime has polled the other ready tasks.
    fn give(&self, end: &Waker) {
        self.lasts.store(true, Ordering::Release);
        // The runtime wakes the waker that polled `yield_now`, even if the future is dropped.
        let yielded = pin!(tokio::task::yield_now());
        let _ = yielded.poll(&mut Context::from_waker(end));
    }
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // This is a write, so either this call sees the end of the yield, or the end sees the event.
        if !self.0.lasts.fetch_and(true, Ordering::AcqRel) {
            self.0.task.wake();
        }
    }
}

impl Wake for GateWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.lasts.swap(false, Ordering::AcqRel);
        self.0.task.wake();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        all: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = lock(&self.0);
        let room = ready!(buffer.poll_room(context))?;
        let mut left = room;
        for bytes in all {
            let taken = bytes.len().min(left);
            buffer.written.extend_from_slice(&bytes[..taken]);
            left -= taken;
        }
        Poll::Ready(Ok(room - left))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = lock(&self.0);
        if buffer.is_released {
            buffer.poll_send(context)
        } else {
            Poll::Ready(Ok(()))
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = lock(&self.0);
        ready!(buffer.poll_send(context))?;
        Pin::new(&mut buffer.inner).poll_shutdown(context)
    }
}

thread_local! {
    /// Unused buffers. Most connections send before the next one of the same thread writes, so a few buffers are
    /// enough.
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer.
fn take_room() -> Vec<u8> {
    let spare = SPARE.with_borrow_mut(Vec::pop);
    spare.unwrap_or_else(|| Vec::with_capacity(limits::COALESCED_BYTES))
}

fn give_back(mut room: Vec<u8>) {
    room.clear();
    SPARE.with_borrow_mut(|spare| {
        if room.capacity() > 0 && spare.len() < limits::COALESCING_BUFFERS_SPARE {
            spare.push(room);
        }
    });
}

/// One task owns both ends, or one of them is not used any more, so the lock is never contended.
fn lock<S>(buffer: &Mutex<CoalescingBuffer<S>>) -> MutexGuard<'_, CoalescingBuffer<S>> {
    buffer.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A peer that counts what it is sent; with `takes` unset, it takes nothing.
    #[derive(Default)]
    struct Peer {
        writes: Vec<Vec<u8>>,
        takes: bool,
    }

    impl Peer {
        fn taking() -> Self {
            Self {
                takes: true,
                ..Self::default()
            }
        }
    }

    impl AsyncWrite for Peer {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            if !self.takes {
                return Poll::Pending;
            }
            self.writes.push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn a_thread_keeps_little_room() {
        let rooms: Vec<_> = (0..=limits::COALESCING_BUFFERS_SPARE).map(|_| take_room()).collect();
        rooms.into_iter().for_each(give_back);
        assert_eq!(SPARE.with_borrow(Vec::len), limits::COALESCING_BUFFERS_SPARE);
        let room = take_room();
        assert!(room.is_empty() && room.capacity() >= limits::COALESCED_BYTES);
    }

    /// A connection that writes and flushes a frame whenever it is polled, and never ends.
    async fn frames(mut stream: CoalescingStream<Peer>) -> io::Result<()> {
        loop {
            stream.write_all(b"frame ").await?;
            stream.flush().await?;
            let mut is_woken = false;
            poll_fn(|_| {
                if std::mem::replace(&mut is_woken, true) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
        }
    }

    fn writes(sender: &Sender<Peer>) -> Vec<String> {
        let writes = lock(&sender.0).inner.writes.clone();
        writes
            .iter()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
            .collect()
    }

    #[tokio::test]
    async fn the_only_answer_is_sent_at_once() {
        let (stream, sender) = coalesce(Peer::taking());
        let mut connection = pin!(frames(stream));
        let mut driven = pin!(sender.drive(connection.as_mut(), || false));
        assert!(futures::poll!(driven.as_mut()).is_pending());
        assert_eq!(writes(&sender), ["frame "]);
        assert!(futures::poll!(driven.as_mut()).is_pending());
        assert_eq!(writes(&sender), ["frame ", "frame "]);
    }

    #[tokio::test]
    async fn what_several_write_is_sent_together_after_a_turn() {
        let (stream, sender) = coalesce(Peer::taking());
        let mut connection = pin!(frames(stream));
        let mut driven = pin!(sender.drive(connection.as_mut(), || true));
        for _ in 0..3 {
            assert!(futures::poll!(driven.as_mut()).is_pending());
            assert!(writes(&sender).is_empty(), "the others have their turn");
        }
        // The runtime comes back to it by itself.
        let sent = poll_fn(|context| {
            let _ = driven.as_mut().poll(context);
            if writes(&sender).is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        });
        tokio::time::timeout(std::time::Duration::from_secs(10), sent)
            .await
            .expect("sent");
        assert_eq!(writes(&sender), ["frame frame "], "one turn, one call");
    }

    #[tokio::test]
    async fn a_peer_that_takes_nothing_stops_the_connection_at_the_bound() {
        let (mut stream, sender) = coalesce(Peer::default());
        let mut writing = pin!(async {
            loop {
                stream.write_all(&[7; 1_000]).await.expect("it waits");
            }
        });
        assert!(futures::poll!(writing.as_mut()).is_pending());
        assert_eq!(lock(&sender.0).written.len(), limits::COALESCED_BYTES);
    }

    #[tokio::test]
    async fn nothing_is_lost_and_the_end_comes_last() {
        let (inner, mut peer) = tokio::io::duplex(777);
        let (mut stream, sender) = coalesce(inner);
        let sent: Vec<u8> = (0..300_000_u32)
            .map(|number| number as u8 ^ (number >> 8) as u8)
            .collect();
        let written = sent.clone();
        let mut connection = Box::pin(async move {
            let mut rest = written.as_slice();
            let mut length = 1;
            while !rest.is_empty() {
                let (piece, behind) = rest.split_at(length.min(rest.len()));
                stream.write_all(piece).await?;
                stream.flush().await?;
                if length % 3 == 0 {
                    tokio::task::yield_now().await;
                }
                (rest, length) = (behind, length * 7 % 10_007);
            }
            stream.shutdown().await
        });
        let mut received = Vec::new();
        let (outcome, read) = tokio::join!(
            sender.drive(connection.as_mut(), || true),
            peer.read_to_end(&mut received)
        );
        outcome.expect("written");
        read.expect("read");
        assert!(received == sent, "{} bytes of {}", received.len(), sent.len());
    }
}
