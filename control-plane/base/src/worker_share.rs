//! Limits the time that one tenant computes on the worker threads (I9).
//!
//! A worker cannot interrupt a request, and the size of a request does not always show its cost. So each step between two waits is
//! measured. The steps of a tenant that exceeds its share run on other threads, a few at a time, where the kernel can interrupt them.

use std::{
    cell::Cell,
    future::poll_fn,
    hash::{BuildHasher as _, RandomState},
    num::NonZero,
    pin::Pin,
    sync::LazyLock,
    task::Poll,
    thread::available_parallelism,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::{sync::Semaphore, task::block_in_place, time::Instant};
use trireme_kv::flow_control::Flow;

use crate::{
    limits::{CALLER_COUNTERS, WORKER_COST_FACTOR, WORKER_DEBT_FREE, WORKER_DEBT_MAX, WORKER_STEP_FREE},
    threads::has_workers,
};

static SHARES: LazyLock<Vec<WorkerShare>> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, NonZero::get);
    (0..CALLER_COUNTERS).map(|_| WorkerShare::new(processors)).collect()
});

thread_local! {
    /// Processor time that this thread has spent in [`uncounted`].
    static UNCOUNTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Accounts for the steps of a flow by the generic cell rate algorithm.
pub struct WorkerShare {
    /// Time at which the earlier steps are paid for.
    paid_at: Mutex<Option<Instant>>,
    threads: Semaphore,
}

impl WorkerShare {
    fn new(threads: usize) -> Self {
        Self {
            paid_at: Mutex::default(),
            threads: Semaphore::new(threads),
        }
    }

    /// Returns the quota of a flow. Flows are hashed to a fixed number of quotas, so two can collide.
    pub fn of(flow: Flow) -> &'static Self {
        // A tenant could otherwise choose a name that has the share of its victim.
        static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        &SHARES[KEY.hash_one(flow.0) as usize % SHARES.len()]
    }

    /// Runs `work` within this share. The task must go on polling, because a granted thread is lost to the flow until then.
    pub async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        if !has_workers() {
            return work.await;
        }
        loop {
            let thread = if self.is_exceeded() {
                self.threads.acquire().await.ok()
            } else {
                None
            };
            let step = poll_fn(|context| {
                let (began, counted, uncounted) = (Instant::now(), counted_time(), UNCOUNTED.get());
                let mut poll = || work.as_mut().poll(context);
                let polled = if thread.is_some() { block_in_place(poll) } else { poll() };
                let computed = counted_time().saturating_sub(counted);
                // On a busy machine, a step holds its worker for much longer than it computes.
                let is_held = computed > WORKER_STEP_FREE && UNCOUNTED.get() == uncounted;
                self.charge(if is_held { began.elapsed() } else { computed });
                Poll::Ready(polled)
            });
            if let Poll::Ready(output) = step.await {
                return output;
            }
            drop(thread);
            // The work has the task's waker.
            futures::pending!();
        }
    }

    fn is_exceeded(&self) -> bool {
        self.paid_at
            .lock()
            .is_some_and(|paid_at| paid_at > Instant::now() + WORKER_DEBT_FREE)
    }

    fn charge(&self, time: Duration) {
        if time > WORKER_STEP_FREE {
            let (mut paid_at, now) = (self.paid_at.lock(), Instant::now());
            let debt = paid_at.map_or(Duration::ZERO, |paid_at| paid_at - now) + time * WORKER_COST_FACTOR;
            *paid_at = Some(now + debt.min(WORKER_DEBT_MAX));
        }
    }
}

/// Hands the worker's tasks to another thread, and computes without a charge. The caller limits the number of these computations.
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let began = counted_time();
    let result = block_in_place(work);
    UNCOUNTED.set(UNCOUNTED.get() + counted_time().saturating_sub(began));
    result
}

/// Returns this thread's processor time. Unlike the wall clock, it does not advance while other programs run.
fn counted_time() -> Duration {
    let time = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    time.saturating_sub(UNCOUNTED.get())
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::Arc};

    use tokio::sync::oneshot;

    use super::*;

    fn compute(time: Duration) {
        let end = counted_time() + time;
        while counted_time() < end {}
    }

    #[tokio::test(start_paused = true)]
    async fn only_long_steps_exceed_the_share_and_only_for_a_while() {
        let share = WorkerShare::new(1);
        (0..10_000).for_each(|_| share.charge(WORKER_STEP_FREE));
        share.charge(WORKER_DEBT_FREE / WORKER_COST_FACTOR);
        assert!(!share.is_exceeded());
        share.charge(WORKER_STEP_FREE * 2);
        assert!(share.is_exceeded());
        share.charge(WORKER_DEBT_MAX);
        tokio::time::advance(WORKER_DEBT_MAX).await;
        assert!(!share.is_exceeded());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_long_step_is_charged() {
        let share = WorkerShare::new(1);
        share.run(pin!(async { compute(WORKER_STEP_FREE * 2) })).await;
        assert!(share.paid_at.lock().is_some());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_flow_beyond_its_share_computes() {
        let share = Arc::new(WorkerShare::new(1));
        *share.paid_at.lock() = Some(Instant::now() + Duration::from_secs(3_600));
        let (finish, finished) = std::sync::mpsc::channel();
        let (report, reported) = oneshot::channel();
        let step = async move {
            report.send(()).unwrap();
            finished.recv_timeout(Duration::from_secs(60)).unwrap();
        };
        let of_task = share.clone();
        let running = trireme_task::spawn(async move { of_task.run(pin!(step)).await });
        reported.await.unwrap();
        assert!(futures::poll!(pin!(share.run(pin!(async {})))).is_pending());
        trireme_task::spawn(async move { finish.send(()).unwrap() });
        running.await.unwrap();
    }
}
