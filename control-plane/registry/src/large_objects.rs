//! Computes large writes and encodes large objects outside the runtime's worker threads.
//!
//! Decoding, patching, validating and encoding do not yield. A worker that does this for long can delay all connections, because
//! the idle workers may sleep and leave the sockets unpolled.

use std::{
    cell::Cell, future::poll_fn, num::NonZero, pin::Pin, sync::LazyLock, task::Poll, thread::available_parallelism,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::{JoinSet, block_in_place, yield_now},
};
use trireme_auth::{Identity, Permit};
use trireme_base::{limits, status::ApiError, threads::has_workers, worker_share::uncounted};
use trireme_kv::flow_control::Flow;

static PROCESSORS: LazyLock<Processors> =
    LazyLock::new(|| Processors::new(available_parallelism().map_or(1, NonZero::get)));

/// Admission control for work outside the worker threads.
struct Processors {
    /// One permit for each processor. A write holds it only while it computes, not while it waits for a webhook or the store.
    all: Semaphore,
    /// Places of each flow in the queue of `all`. A response is encoded after its request has returned its seats, so only these
    /// places keep one flow from filling the queue.
    places: Vec<Semaphore>,
}

impl Processors {
    fn new(count: usize) -> Self {
        Self {
            all: Semaphore::new(count),
            places: (0..limits::CALLER_COUNTERS).map(|_| Semaphore::new(count)).collect(),
        }
    }

    /// Waits for a place of `flow`, and then for a processor. The semaphores are never closed.
    async fn acquire(&self, flow: Flow) -> [Option<SemaphorePermit<'_>>; 2] {
        let place = self.places[flow.0 as usize % self.places.len()].acquire().await.ok();
        [self.all.acquire().await.ok(), place]
    }
}

/// Cost and cause of an encoding.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    /// Flows take turns at the processors.
    pub flow: Flow,
    /// True for a format that is slow for small objects, too.
    pub is_slow: bool,
}

impl Effort {
    /// Returns the effort of decoding a caller's body.
    pub fn of_caller(identity: &Identity) -> Self {
        Self {
            flow: identity.tenant_flow(),
            is_slow: false,
        }
    }

    /// Returns the effort of JSON or protobuf for a request.
    pub fn of(permit: &Permit) -> Self {
        Self {
            flow: permit.requester(0).flow,
            is_slow: false,
        }
    }

    /// Returns true if an object of this stored size is encoded without another thread.
    pub fn stays_on_worker(self, object_bytes: usize) -> bool {
        stays_on_worker(if self.is_slow { usize::MAX } else { object_bytes })
    }
}

tokio::task_local! {
    /// True if the body of the running write is large, or the object that it changes.
    static IS_LARGE: Cell<bool>;
}

/// Runs a write. While a large one computes, another thread takes over the tasks of its worker.
pub async fn run<F: Future>(body_bytes: usize, mut write: Pin<&mut F>) -> F::Output {
    let steps = async move {
        loop {
            let is_large = IS_LARGE.with(Cell::get);
            let polled = if is_large {
                let _permit = PROCESSORS.all.acquire().await;
                poll_fn(|context| Poll::Ready(uncounted(|| write.as_mut().poll(context)))).await
            } else {
                poll_fn(|context| Poll::Ready(write.as_mut().poll(context))).await
            };
            if let Poll::Ready(output) = polled {
                return output;
            }
            // The write has the task's waker.
            futures::pending!();
        }
    };
    let is_large = Cell::new(!stays_on_worker(body_bytes));
    IS_LARGE.scope(is_large, steps).await
}

/// Returns true if a write inside [`run`] keeps an object of this size while it waits for a processor.
pub(super) fn waits_with(object_bytes: usize) -> bool {
    !stays_on_worker(object_bytes) && IS_LARGE.try_with(Cell::get).is_ok()
}

/// Makes the running write a large one if it changes or reads large objects. Does nothing outside of [`run`].
pub(super) async fn note_changed(object_bytes: usize) {
    let became_large = !stays_on_worker(object_bytes) && IS_LARGE.try_with(|flag| !flag.replace(true)).unwrap_or(false);
    if became_large {
        yield_now().await;
    }
}

/// Encodes an object of this stored size, or decodes a body of this size.
///
/// # Errors
/// Those of `work`.
pub async fn encode<T: Send + 'static>(
    effort: Effort,
    object_bytes: usize,
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    if effort.stays_on_worker(object_bytes) {
        return work();
    }
    // A response that its client does not read is not polled, and would keep its permit. So a task of its own waits for the
    // permit. It is aborted with the set.
    let mut task = JoinSet::new();
    task.spawn(trireme_task::boxed(async move {
        let _permits = PROCESSORS.acquire(effort.flow).await;
        block_in_place(work)
    }));
    match task.join_next().await {
        Some(Ok(encoded)) => encoded,
        Some(Err(_)) | None => Err(ApiError::internal("the encoding of an object was interrupted")),
    }
}

/// Returns true if work on so many bytes needs no other thread.
fn stays_on_worker(bytes: usize) -> bool {
    bytes < limits::LARGE_OBJECT_BYTES || !has_workers()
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
            trireme_task::spawn(async move { resume.send(()).unwrap() });
            resumed.await.unwrap();
            report.send(()).unwrap();
            finished.recv().unwrap();
        };
        let writing = trireme_task::spawn(async move {
            let write = pin!(write);
            run(limits::LARGE_OBJECT_BYTES, write).await;
        });
        reported.await.unwrap();
        trireme_task::spawn(async move { finish.send(()).unwrap() });
        writing.await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_object_is_encoded() {
        for (is_slow, object_bytes) in [(false, limits::LARGE_OBJECT_BYTES), (true, 1)] {
            let (finish, finished) = std::sync::mpsc::channel();
            let (report, reported) = oneshot::channel();
            let effort = Effort { flow: Flow(1), is_slow };
            let encoding = trireme_task::spawn(encode(effort, object_bytes, move || {
                report.send(()).unwrap();
                Ok(finished.recv().unwrap())
            }));
            reported.await.unwrap();
            trireme_task::spawn(async move { finish.send(7_u8).unwrap() });
            assert_eq!(encoding.await.unwrap().unwrap(), 7_u8);
        }
    }

    #[tokio::test]
    async fn a_flow_does_not_wait_for_the_queue_of_another() {
        let processors = Processors::new(1);
        let running = processors.acquire(Flow(1)).await;
        let mut same = pin!(processors.acquire(Flow(1)));
        let mut other = pin!(processors.acquire(Flow(2)));
        assert!(futures::poll!(same.as_mut()).is_pending());
        assert!(futures::poll!(other.as_mut()).is_pending());
        drop(running);
        assert!(futures::poll!(same.as_mut()).is_pending());
        assert!(futures::poll!(other.as_mut()).is_ready());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_small_write_changes_a_large_object() {
        let (finish, finished) = std::sync::mpsc::channel();
        let (report, reported) = oneshot::channel();
        let write = async move {
            note_changed(limits::LARGE_OBJECT_BYTES).await;
            report.send(()).unwrap();
            finished.recv().unwrap();
        };
        let writing = trireme_task::spawn(async move {
            let write = pin!(write);
            run(0, write).await;
        });
        reported.await.unwrap();
        trireme_task::spawn(async move { finish.send(()).unwrap() });
        writing.await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_a_request_waits_with_its_large_object() {
        let sizes = [limits::LARGE_OBJECT_BYTES - 1, limits::LARGE_OBJECT_BYTES];
        assert_eq!(sizes.map(waits_with), [false, false]);
        let write = pin!(async { sizes.map(waits_with) });
        assert_eq!(run(0, write).await, [false, true]);
    }

    #[tokio::test]
    async fn a_runtime_with_one_thread_computes_in_place() {
        let write = pin!(async { 7 });
        assert_eq!(run(limits::LARGE_OBJECT_BYTES, write).await, 7);
    }
}
