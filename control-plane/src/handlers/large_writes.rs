//! Computes large writes outside the runtime's worker threads.
//!
//! Decoding, patching and validating do not yield. A worker that does this for long can delay all connections, because
//! the idle workers may sleep and leave the sockets unpolled.

use std::{future::poll_fn, num::NonZero, pin::Pin, sync::LazyLock, task::Poll, thread::available_parallelism};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Semaphore,
    task::block_in_place,
};

use crate::limits;

/// One permit for each processor. A write holds it only while it computes, not while it waits for a webhook or the store.
static PROCESSORS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, NonZero::get)));

/// Runs a write. While a large one computes, another thread takes over the tasks of its worker.
pub(super) async fn run<F: Future>(body_bytes: usize, mut write: Pin<&mut F>) -> F::Output {
    // A simulation has only one thread.
    if body_bytes < limits::LARGE_WRITE_BYTES || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return write.await;
    }
    loop {
        let permit = PROCESSORS.acquire().await;
        let polled = poll_fn(|context| Poll::Ready(block_in_place(|| write.as_mut().poll(context)))).await;
        drop(permit);
        if let Poll::Ready(output) = polled {
            return output;
        }
        // The write has the task's waker.
        futures::pending!();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_write_computes() {
        let (resume, resumed) = oneshot::channel();
        let (finish, finished) = std::sync::mpsc::channel();
        let (report, reported) = oneshot::channel();
        let write = async move {
            tokio::spawn(async move { resume.send(()).unwrap() });
            resumed.await.unwrap();
            report.send(()).unwrap();
            finished.recv().unwrap();
        };
        let writing = tokio::spawn(async move {
            let write = pin!(write);
            run(limits::LARGE_WRITE_BYTES, write).await;
        });
        reported.await.unwrap();
        tokio::spawn(async move { finish.send(()).unwrap() });
        writing.await.unwrap();
    }

    #[tokio::test]
    async fn a_runtime_with_one_thread_computes_in_place() {
        let write = pin!(async { 7 });
        assert_eq!(run(limits::LARGE_WRITE_BYTES, write).await, 7);
    }
}
