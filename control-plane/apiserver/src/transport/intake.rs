//! Limits the header blocks that an HTTP/2 connection decodes before a request can count them (invariant I9).
//!
//! The HTTP/2 library decodes all input that it can read before it passes on the first request. It also keeps unfinished heads, and
//! trailers that no handler reads, and the buffers of indexed pseudo-headers. Its other buffers keep the largest size that they had.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use trireme_auth::Slot;
use trireme_base::limits;

use super::{
    allowance::Allowance,
    authority::{FRAME_HEADER_BYTES, HEADERS, PADDED, PREFACE, PRIORITY},
    backlog::Backlog,
    body::BodySender,
    connections::CountedConnection,
    header_table::HeaderTable,
    heads::QueuedRequests,
};

const DATA: u8 = 0;
const PUSH_PROMISE: u8 = 5;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
/// Size of the stream dependency and the weight in a HEADERS frame, in bytes.
const PRIORITY_BYTES: usize = 5;

fn malformed() -> io::Error {
    io::Error::other("a header block is malformed; check the client's HTTP/2 library")
}

fn stream_id(bytes: [u8; 4]) -> u32 {
    // The first bit is reserved.
    u32::from_be_bytes(bytes) & (u32::MAX >> 1)
}

/// Removes the padding and the priority from the payload of a HEADERS frame. Returns `None` if the library would not decode it.
fn strip(payload: &mut Vec<u8>, flags: u8, stream: u32) -> Option<()> {
    if flags & PADDED != 0 {
        let end = payload.len().checked_sub(usize::from(*payload.first()?))?;
        *payload = payload.get(1..end)?.to_vec();
    }
    if flags & PRIORITY != 0 {
        let [dependency @ .., _] = *payload.first_chunk::<PRIORITY_BYTES>()?;
        if stream_id(dependency) == stream {
            return None;
        }
        payload.drain(..PRIORITY_BYTES);
    }
    Some(())
}

/// Follows the frames of a connection's input. Pure.
#[derive(Debug, Default)]
struct FrameScanner {
    /// Number of received bytes of the preface.
    preface_bytes: usize,
    is_http1: bool,
    header: [u8; FRAME_HEADER_BYTES],
    header_bytes: usize,
    /// Bytes of the current frame that have not arrived.
    missing: usize,
    newest_stream: u32,
    /// True from the first frame of a header block with several frames to the end of its last.
    is_in_block: bool,
    /// The received part of the current header block.
    block: Vec<u8>,
    /// True until the current frame ends, if it belongs to a header block.
    has_headers: bool,
    table: HeaderTable,
    /// Estimated memory of the streams and data frames that have begun in the current poll, in bytes.
    queued_bytes: usize,
    /// Number of data frames that the backlog has not counted yet.
    new_frames: usize,
    largest_block_bytes: usize,
    /// True once a header block had several frames.
    had_split_block: bool,
}

impl FrameScanner {
    fn is_http2(&self) -> bool {
        self.preface_bytes == PREFACE.len()
    }

    fn scan(&mut self, bytes: &[u8]) -> io::Result<()> {
        let expected = &PREFACE[self.preface_bytes..];
        let (preface, mut bytes) = bytes.split_at(bytes.len().min(expected.len()));
        self.is_http1 |= !expected.starts_with(preface);
        if self.is_http1 {
            return Ok(());
        }
        self.preface_bytes += preface.len();
        loop {
            let (payload, rest) = bytes.split_at(self.missing.min(bytes.len()));
            self.missing -= payload.len();
            if self.has_headers {
                self.block.extend_from_slice(payload);
                self.largest_block_bytes = self.largest_block_bytes.max(self.block.len());
                if self.missing == 0 {
                    self.end_headers_frame().ok_or_else(malformed)?;
                }
            }
            let Some((byte, rest)) = rest.split_first() else {
                return Ok(());
            };
            bytes = rest;
            self.header[self.header_bytes] = *byte;
            self.header_bytes = (self.header_bytes + 1) % FRAME_HEADER_BYTES;
            if self.header_bytes == 0 {
                self.begin_frame()?;
            }
        }
    }

    fn begin_frame(&mut self) -> io::Result<()> {
        let [high, middle, low, kind, flags, stream @ ..] = self.header;
        self.missing = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        if kind == PUSH_PROMISE || self.is_in_block != (kind == CONTINUATION) {
            return Err(malformed());
        }
        self.has_headers = matches!(kind, HEADERS | CONTINUATION);
        if !self.has_headers {
            self.table.skip_frame(FRAME_HEADER_BYTES + self.missing);
        }
        if kind == DATA {
            self.queued_bytes += limits::KEPT_FRAME_BYTES;
            self.new_frames += 1;
        }
        if kind == HEADERS {
            self.queued_bytes += limits::KEPT_STREAM_BYTES;
            self.is_in_block = flags & END_HEADERS == 0;
            self.had_split_block |= self.is_in_block;
            let stream = stream_id(stream);
            if stream <= self.newest_stream && (self.missing > limits::TRAILERS_MAX_BYTES || self.is_in_block) {
                return Err(io::Error::other(format!(
                    "the trailers of a request have more than {} bytes; send them as headers",
                    limits::TRAILERS_MAX_BYTES
                )));
            }
            self.newest_stream = self.newest_stream.max(stream);
        }
        Ok(())
    }

    fn end_headers_frame(&mut self) -> Option<()> {
        let [_, _, _, kind, flags, stream @ ..] = self.header;
        self.has_headers = false;
        if kind == HEADERS {
            strip(&mut self.block, flags, stream_id(stream))?;
        }
        if flags & END_HEADERS != 0 {
            self.is_in_block = false;
            self.table.follow(&std::mem::take(&mut self.block))?;
        }
        Some(())
    }
}

/// Bytes that a connection has read in its current poll. The HTTP/2 library passes on all decoded requests before a poll ends.
#[derive(Debug, Clone, Default)]
pub(super) struct PollBytes(Arc<AtomicUsize>);

impl PollBytes {
    /// Runs a connection, and starts the count anew for each poll.
    pub(super) async fn run<C: Future<Output = T>, T>(&self, mut connection: Pin<&mut C>) -> T {
        poll_fn(|context| {
            self.0.store(0, Ordering::Relaxed);
            connection.as_mut().poll(context)
        })
        .await
    }
}

/// Limits on the input of one connection.
pub(super) struct Intake {
    frames: FrameScanner,
    read: PollBytes,
    queue: Arc<QueuedRequests>,
    allowance: Allowance,
    /// The caller of a connection without a certificate.
    sender: Option<BodySender>,
    connection: CountedConnection,
    backlog: Arc<Backlog>,
    /// Unread data of calls that wait for a user. Only its frames count, as growth.
    paced_backlog: Arc<Backlog>,
    /// Largest estimated memory of streams and waiting frames so far, in bytes.
    peak_queued_bytes: usize,
    /// Number of steps of [`limits::CONNECTION_GROWTH_STEP_BYTES`] that the connection counts.
    growth_steps: usize,
    unfinished_head: Option<Slot>,
    /// One for each [`limits::HEADER_TABLE_STEP_BYTES`] that the HPACK table keeps.
    table_steps: Vec<Slot>,
}

impl Intake {
    pub(super) fn new(
        read: PollBytes,
        queue: Arc<QueuedRequests>,
        allowance: Allowance,
        sender: Option<BodySender>,
        connection: CountedConnection,
    ) -> Self {
        Self {
            frames: FrameScanner::default(),
            read,
            queue,
            backlog: Backlog::new(allowance.clone()),
            paced_backlog: Backlog::new(allowance.clone()),
            allowance,
            sender,
            connection,
            peak_queued_bytes: 0,
            growth_steps: 0,
            unfinished_head: None,
            table_steps: Vec::new(),
        }
    }

    fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        if !self.frames.is_http2() {
            return Poll::Ready(());
        }
        if self.read.0.load(Ordering::Relaxed) >= limits::POLL_READ_BYTES {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.queue.poll_room(context)
    }

    /// Returns the connection's unread request data.
    pub(super) fn backlog(&self) -> Arc<Backlog> {
        Arc::clone(&self.backlog)
    }

    /// Returns the unread data of the calls that wait for a user.
    pub(super) fn paced_backlog(&self) -> Arc<Backlog> {
        Arc::clone(&self.paced_backlog)
    }

    fn receive(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.backlog.receive(bytes.len());
        if self.read.0.fetch_add(bytes.len(), Ordering::Relaxed) == 0 {
            self.frames.queued_bytes = 0;
        }
        self.frames.scan(bytes)?;
        self.count_growth()?;
        // Without a certificate, an unfinished head counts as growth. It can hold a token, so strangers must not block it.
        if !self.frames.is_in_block || self.sender.is_some() {
            self.unfinished_head = None;
        } else if self.unfinished_head.is_none() {
            self.unfinished_head = Some(self.count(limits::UNFINISHED_HEAD_BYTES)?);
        }
        let steps = self.frames.table.kept_bytes() / limits::HEADER_TABLE_STEP_BYTES;
        self.table_steps.truncate(steps);
        while self.table_steps.len() < steps {
            let step = self.count(limits::HEADER_TABLE_STEP_BYTES)?;
            self.table_steps.push(step);
        }
        Ok(())
    }

    /// Counts the library's buffers that never shrink.
    fn count_growth(&mut self) -> io::Result<()> {
        let open_bytes = self.connection.activity().open() as usize * limits::KEPT_STREAM_BYTES;
        let new_frames = std::mem::take(&mut self.frames.new_frames);
        let waiting_frames = self.backlog.receive_frames(new_frames);
        if waiting_frames > limits::WAITING_FRAMES_MAX {
            return Err(io::Error::other(format!(
                "more than {} data frames wait for their handlers; send larger ones",
                limits::WAITING_FRAMES_MAX
            )));
        }
        let waiting_frames = waiting_frames.max(self.paced_backlog.receive_frames(new_frames));
        let queued_bytes = self.frames.queued_bytes.max(waiting_frames * limits::KEPT_FRAME_BYTES);
        self.peak_queued_bytes = self.peak_queued_bytes.max(open_bytes + queued_bytes);
        let mut bytes = self.peak_queued_bytes + self.frames.largest_block_bytes * limits::KEPT_BYTES_A_BLOCK_BYTE;
        if self.frames.had_split_block {
            bytes += limits::UNFINISHED_HEAD_BYTES;
        }
        let steps = bytes / limits::CONNECTION_GROWTH_STEP_BYTES;
        if steps > self.growth_steps {
            let added = steps - self.growth_steps;
            self.growth_steps = steps;
            self.connection.grow(added * limits::CONNECTION_GROWTH_STEP_BYTES);
        }
        Ok(())
    }

    fn count(&self, bytes: usize) -> io::Result<Slot> {
        let slot = self.allowance.take(bytes, self.sender.as_ref());
        slot.ok_or_else(|| io::Error::other("the caller's headers hold too much memory; use fewer connections"))
    }
}

/// A stream whose input has the limits of an [`Intake`].
pub(super) struct LimitedStream<S> {
    pub(super) inner: S,
    /// `None` for a trusted client.
    pub(super) intake: Option<Intake>,
}

impl<S: AsyncRead + Unpin> AsyncRead for LimitedStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { inner, intake } = self.get_mut();
        let Some(intake) = intake else {
            return Pin::new(inner).poll_read(context, buffer);
        };
        ready!(intake.poll_room(context));
        let before = buffer.filled().len();
        ready!(Pin::new(inner).poll_read(context, buffer))?;
        let outcome = intake.receive(&buffer.filled()[before..]);
        if outcome.is_err() {
            buffer.set_filled(before);
        }
        Poll::Ready(outcome)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LimitedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::io::AsyncReadExt;
    use tokio_util::sync::CancellationToken;
    use trireme_auth::Budget;

    use super::*;
    use crate::transport::connections::PortConnections;

    /// Returns a connection that is displaced when it grows.
    fn connection() -> CountedConnection {
        PortConnections::new(limits::CONNECTION_BYTES).add([192_u8, 0, 2, 1].into())
    }

    /// Returns a frame of stream 1.
    pub(in crate::transport) fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let [_, high, middle, low] = u32::try_from(payload.len()).expect("it fits").to_be_bytes();
        let mut frame = vec![high, middle, low, kind, flags, 0, 0, 0, 1];
        frame.extend_from_slice(payload);
        frame
    }

    fn limited<'a>(inner: &'a [u8], read: &PollBytes, queue: &Arc<QueuedRequests>) -> LimitedStream<&'a [u8]> {
        let allowance = Allowance::new(None, CancellationToken::new());
        let intake = Some(Intake::new(
            read.clone(),
            Arc::clone(queue),
            allowance,
            None,
            connection(),
        ));
        LimitedStream { inner, intake }
    }

    #[test]
    fn blocks_and_trailers_are_found_in_pieces_of_any_size() {
        let (first, last) = (
            frame(HEADERS, 0, &[0x82; 99]),
            frame(CONTINUATION, END_HEADERS, &[0x82; 99]),
        );
        let trailers = |bytes: usize| frame(HEADERS, END_HEADERS, &vec![0x82; bytes]);
        for size in [1, 7, 1_000] {
            let mut frames = FrameScanner::default();
            let mut is_in_block = |bytes: &[u8]| {
                let outcome = bytes.chunks(size).try_for_each(|piece| frames.scan(piece));
                outcome.ok().map(|()| frames.is_in_block)
            };
            assert_eq!(
                is_in_block(&[PREFACE, first.as_slice(), &last[..50]].concat()),
                Some(true)
            );
            assert_eq!(is_in_block(&last[50..]), Some(false));
            assert_eq!(is_in_block(&trailers(limits::TRAILERS_MAX_BYTES)), Some(false));
            assert_eq!(is_in_block(&trailers(limits::TRAILERS_MAX_BYTES + 1)), None);
        }
    }

    #[test]
    fn the_buffers_of_indexed_paths_count_until_the_connection_ends() {
        let budget = Budget::new(limits::HEADER_TABLE_STEP_BYTES);
        let allowance = Allowance::new(Some(Arc::clone(&budget)), CancellationToken::new());
        let mut intake = Intake::new(PollBytes::default(), Arc::default(), allowance, None, connection());
        intake.receive(PREFACE).expect("a preface");
        // The path has a priority and one byte of padding.
        let path = frame(
            HEADERS,
            END_HEADERS | PADDED | PRIORITY,
            b"\x01\x00\x00\x00\x00\x10\x44\x01/\x00",
        );
        let round = [frame(0, 0, &vec![0; 16_000]), path].concat();
        for _ in 0..4 {
            intake.receive(&round).expect("it fits");
        }
        assert!(intake.receive(&round).is_err());
        assert!(budget.slot().is_none());
        drop(intake);
        assert!(budget.slot().is_some());
    }

    #[test]
    fn a_connection_grows_with_its_peaks_and_not_with_its_traffic() {
        let (head, data) = (frame(HEADERS, END_HEADERS, &[0x82]), frame(DATA, 0, &[0]));
        // Input of each poll, number of polls, number of open requests, and the outcome.
        for (input, polls, open, grows) in [
            ([head.as_slice(), data.as_slice()].concat(), 1_000, 10, false),
            (head.clone(), 1, 64, true),
            (head.repeat(64), 1, 0, true),
            (data.repeat(256), 1, 0, true),
            (frame(HEADERS, END_HEADERS, &vec![0x82; 16 << 10]), 1, 0, true),
            (frame(HEADERS, 0, &[0x82]), 1, 0, true),
        ] {
            let (read, counted) = (PollBytes::default(), connection());
            let _requests: Vec<_> = (0..open).map(|_| counted.activity().begin()).collect();
            let allowance = Allowance::new(Some(Budget::new(usize::MAX)), CancellationToken::new());
            let mut intake = Intake::new(read.clone(), Arc::default(), allowance, None, counted.clone());
            intake.receive(PREFACE).expect("a preface");
            for _ in 0..polls {
                read.0.store(0, Ordering::Relaxed);
                intake.receive(&input).expect("valid frames");
            }
            assert_eq!(counted.displaced().now_or_never().is_some(), grows);
        }
    }

    #[test]
    fn a_connection_grows_with_frames_that_wait_over_many_polls() {
        let (read, counted) = (PollBytes::default(), connection());
        let allowance = Allowance::new(Some(Budget::new(usize::MAX)), CancellationToken::new());
        let mut intake = Intake::new(read.clone(), Arc::default(), allowance, None, counted.clone());
        intake.receive(PREFACE).expect("a preface");
        let _unread = intake.backlog().count("x".into(), None);
        for _ in 0..limits::CONNECTION_GROWTH_STEP_BYTES / limits::KEPT_FRAME_BYTES {
            assert!(counted.displaced().now_or_never().is_none());
            read.0.store(0, Ordering::Relaxed);
            intake.receive(&frame(DATA, 0, &[0])).expect("a valid frame");
        }
        assert!(counted.displaced().now_or_never().is_some());
    }

    #[test]
    fn too_many_waiting_frames_close_a_connection_unless_they_wait_for_a_user() {
        for is_paced in [false, true] {
            let (read, counted) = (PollBytes::default(), connection());
            let allowance = Allowance::new(Some(Budget::new(usize::MAX)), CancellationToken::new());
            let mut intake = Intake::new(read.clone(), Arc::default(), allowance, None, counted.clone());
            intake.receive(PREFACE).expect("a preface");
            let backlog = if is_paced {
                intake.paced_backlog()
            } else {
                intake.backlog()
            };
            let _unread = backlog.count("x".into(), None);
            for _ in 0..limits::WAITING_FRAMES_MAX {
                read.0.store(0, Ordering::Relaxed);
                intake.receive(&frame(DATA, 0, &[0])).expect("it fits");
            }
            assert!(counted.displaced().now_or_never().is_some());
            assert_eq!(intake.receive(&frame(DATA, 0, &[0])).is_ok(), is_paced);
        }
    }

    #[test]
    fn blocks_that_the_library_may_skip_are_refused() {
        for frames in [
            frame(HEADERS, END_HEADERS | PRIORITY, &[0, 0, 0, 1, 16, 0x82]),
            frame(PUSH_PROMISE, END_HEADERS, &[0, 0, 0, 2, 0x82]),
            [frame(HEADERS, 0, &[0x82]), frame(HEADERS, END_HEADERS, &[0x82])].concat(),
        ] {
            let input = [PREFACE, frames.as_slice()].concat();
            assert!(FrameScanner::default().scan(&input).is_err());
        }
    }

    #[test]
    fn only_http2_reads_a_limited_amount_in_one_poll() {
        for (start, expected) in [(PREFACE, 1), (b"GET /".as_slice(), 3)] {
            let mut input = start.to_vec();
            input.resize(3 * limits::POLL_READ_BYTES, 0);
            let read = PollBytes::default();
            let mut stream = limited(&input, &read, &Arc::default());
            let (mut piece, mut pieces) = (vec![0; limits::POLL_READ_BYTES], 0);
            while let Some(Ok(1..)) = stream.read(&mut piece).now_or_never() {
                pieces += 1;
            }
            assert_eq!(pieces, expected);
            let next = pin!(stream.read(&mut piece));
            assert!(read.run(next).now_or_never().is_some());
        }
    }

    #[tokio::test]
    async fn reading_waits_until_queued_requests_have_started() {
        let queue = Arc::<QueuedRequests>::default();
        let mut stream = limited(PREFACE, &PollBytes::default(), &queue);
        assert_eq!(stream.read(&mut [0; 99]).await.expect("read"), PREFACE.len());
        let queued = queue.add(limits::scaled::QUEUED_REQUESTS_BYTES.at(u64::MAX));
        let mut reader = trireme_task::spawn(async move { stream.read(&mut [0; 99]).await.is_ok() });
        tokio::task::yield_now().await;
        assert!((&mut reader).now_or_never().is_none());
        drop(queued);
        assert!(reader.await.expect("no panic"));
    }
}
