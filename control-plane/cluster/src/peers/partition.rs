//! Cuts this server off from the other servers, for a drill.
//!
//! Connections between servers carry no data while the partition lasts, and report no error, as with a pulled cable. The state is in
//! this process only, so no restart and no failure of the administrator's command can leave a partition behind.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Switch that stops all connections between this server and the others.
#[derive(Debug, Default)]
pub struct Partition {
    is_active: AtomicBool,
    /// Tasks that wait for the end.
    waiting: Mutex<Vec<Waker>>,
}

/// An active partition. It ends when this value is dropped.
#[derive(Debug)]
pub struct PartitionGuard(Arc<Partition>);

impl Partition {
    /// Cuts this server off from the others until the guard is dropped.
    pub fn begin(self: &Arc<Self>) -> PartitionGuard {
        self.is_active.store(true, Ordering::SeqCst);
        PartitionGuard(self.clone())
    }

    fn poll_inactive(&self, context: &Context<'_>) -> Poll<()> {
        if !self.is_active.load(Ordering::Relaxed) {
            return Poll::Ready(());
        }
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        // The partition may have ended before the lock was taken.
        if !self.is_active.load(Ordering::SeqCst) {
            return Poll::Ready(());
        }
        if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            waiting.push(context.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for PartitionGuard {
    fn drop(&mut self) {
        self.0.is_active.store(false, Ordering::SeqCst);
        let waiting = std::mem::take(&mut *self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// A connection that a [`Partition`] can stop.
#[derive(Debug)]
pub struct PartitionedStream<S> {
    stream: S,
    /// `None` if the other end is not a server.
    partition: Option<Arc<Partition>>,
}

impl<S: Unpin> PartitionedStream<S> {
    /// Wraps a stream. `partition` is `None` if the other end is not a server.
    pub fn new(stream: S, partition: Option<Arc<Partition>>) -> Self {
        Self { stream, partition }
    }

    fn poll_stream(&mut self, context: &Context<'_>) -> Poll<Pin<&mut S>> {
        if let Some(partition) = &self.partition {
            ready!(partition.poll_inactive(context));
        }
        Poll::Ready(Pin::new(&mut self.stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PartitionedStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_stream(context)).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PartitionedStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_stream(context)).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_stream(context)).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_stream(context)).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_stream(context)).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn no_data_passes_until_the_partition_ends() {
        let partition = Arc::new(Partition::default());
        let (near, mut far) = tokio::io::duplex(16);
        let mut near = PartitionedStream::new(near, Some(partition.clone()));
        far.write_u8(7).await.expect("written");

        let guard = partition.begin();
        assert!(near.write_u8(1).now_or_never().is_none());
        assert!(near.read_u8().now_or_never().is_none());
        let reader = trireme_task::spawn(async move { near.read_u8().await });
        tokio::task::yield_now().await;
        assert!(!reader.is_finished());

        drop(guard);
        assert_eq!(reader.await.expect("no panic").expect("read"), 7);
    }
}
