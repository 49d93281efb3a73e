//! Limits on concurrent operations over all pods. Slow kinds of work have their own limit, so that they do not delay
//! the rest.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedSemaphorePermit, RwLock, RwLockReadGuard, Semaphore};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use trireme_node_base::limits;
use trireme_node_base::per_namespace::PerNamespace;
use trireme_pod::Operation;

/// Delays the agent's stop while it is held.
pub(super) type Uninterrupted<'a> = RwLockReadGuard<'a, ()>;

/// Held while an operation runs. It counts for a limited time only, so that an operation that hangs does not hold up those of other
/// pods.
#[derive(Debug)]
pub(crate) struct Permit(#[expect(dead_code, reason = "it ends when it is dropped")] Option<AbortOnDropHandle<()>>);

/// Probes of one pod that wait for a permit. Only the first one waits among those of other pods, so pods take turns. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProbeQueue(Arc<Mutex<()>>);

/// A limit for each namespace, and a higher one for all together. So operations of one namespace that hang leave room for others.
#[derive(Clone, Debug)]
struct SharedLimit {
    per_namespace: usize,
    namespaces: Arc<PerNamespace<Semaphore>>,
    all: Arc<Semaphore>,
}

impl SharedLimit {
    fn new(per_namespace: usize) -> Self {
        Self {
            per_namespace,
            namespaces: Arc::default(),
            all: Arc::new(Semaphore::new(per_namespace + limits::PERMITS_FOR_OTHERS)),
        }
    }

    async fn take(&self, namespace: &str, period: Duration) -> Permit {
        let fresh = || Semaphore::new(self.per_namespace);
        let own = self.namespaces.get_or_make(namespace, fresh).acquire_owned().await;
        take(&self.all, own.ok(), period).await
    }
}

/// The limits. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Permits {
    /// Creation of sandboxes, volumes and containers.
    starts: SharedLimit,
    /// Removals. The runtime can take long to remove a broken sandbox.
    removals: SharedLimit,
    pulls: SharedLimit,
    probes: Arc<Semaphore>,
    computations: Arc<PerNamespace<Mutex<()>>>,
    /// Each call that must not be interrupted holds it for reading. An agent that stops takes it for writing.
    uninterrupted: Arc<RwLock<()>>,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            starts: SharedLimit::new(limits::OPERATIONS_IN_PARALLEL_MAX),
            removals: SharedLimit::new(limits::REMOVALS_IN_PARALLEL_MAX),
            pulls: SharedLimit::new(limits::PULLS_IN_PARALLEL_MAX),
            probes: Arc::new(Semaphore::new(limits::PROBES_IN_PARALLEL_MAX)),
            computations: Arc::default(),
            uninterrupted: Arc::default(),
        }
    }
}

impl Permits {
    /// Waits until the operation may start.
    pub(super) async fn for_operation(&self, namespace: &str, operation: Option<&Operation>) -> Permit {
        let limit = match operation {
            // Stops mostly wait and must start at once. An existing image needs no pull and no permit.
            Some(Operation::StopContainers { .. } | Operation::EnsureImage { .. }) => return Permit(None),
            Some(operation) if operation.is_ending() => &self.removals,
            Some(_) | None => &self.starts,
        };
        limit.take(namespace, limits::OPERATION_PERMIT_PERIOD).await
    }

    /// Runs work whose cost a tenant chooses, away from the threads that send heartbeats. Each namespace gets one
    /// thread. The work keeps its turn if its operation is aborted, because it cannot be stopped.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        namespace: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let turn = self
            .computations
            .get_or_make(namespace, Mutex::default)
            .lock_owned()
            .await;
        trireme_task::spawn_blocking(move || {
            let _turn = turn;
            work()
        })
        .await
    }

    /// Waits until an image may be pulled.
    pub(super) async fn for_pull(&self, namespace: &str) -> Permit {
        self.pulls.take(namespace, limits::PULL_PERMIT_PERIOD).await
    }

    /// Returns a guard for which [`Permits::drain`] waits. It covers a container's creation and start: a pod that never restarts fails
    /// if they are interrupted.
    pub(super) async fn uninterrupted(&self) -> Uninterrupted<'_> {
        self.uninterrupted.read().await
    }

    /// Waits up to [`limits::START_DRAIN_TIMEOUT`] until all such guards are dropped. If they are, no further one is given out.
    pub(crate) async fn drain(&self) {
        if let Ok(closed) = tokio::time::timeout(limits::START_DRAIN_TIMEOUT, self.uninterrupted.write()).await {
            #[expect(clippy::mem_forget, reason = "the lock stays taken until the agent has gone")]
            std::mem::forget(closed);
        }
    }

    /// Waits until a probe may run.
    pub(crate) async fn for_probe(&self, queue: &ProbeQueue) -> Permit {
        let _first = queue.0.lock().await;
        take(&self.probes, None, limits::PROBE_PERMIT_PERIOD).await
    }
}

/// Takes a permit. `with` is given back at the same time.
async fn take(semaphore: &Arc<Semaphore>, with: Option<OwnedSemaphorePermit>, period: Duration) -> Permit {
    let Ok(permit) = Arc::clone(semaphore).acquire_owned().await else {
        return Permit(None);
    };
    let held = trireme_task::spawn(async move {
        tokio::time::sleep(period).await;
        drop((permit, with));
    });
    Permit(Some(AbortOnDropHandle::new(held)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt as _;
    use futures::stream::FuturesUnordered;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_stop_waits_for_a_start_for_a_limited_time() {
        let limit = limits::START_DRAIN_TIMEOUT;
        for (start_takes, stop_takes, is_closed) in [(limit / 2, limit / 2, true), (limit * 2, limit, false)] {
            let (permits, began) = (Permits::default(), Instant::now());
            let start = async {
                let _guard = permits.uninterrupted().await;
                tokio::time::sleep(start_takes).await;
            };
            let stop = async {
                permits.drain().await;
                began.elapsed()
            };
            assert_eq!(futures::future::join(start, stop).await.1, stop_takes);
            let next = tokio::time::timeout(limit, permits.uninterrupted());
            assert_eq!(next.await.is_err(), is_closed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn probes_that_hang_delay_others_for_a_moment_only() {
        let (permits, queue) = (Permits::default(), ProbeQueue::default());
        let mut hanging = Vec::new();
        for _ in 0..limits::PROBES_IN_PARALLEL_MAX {
            hanging.push(permits.for_probe(&queue).await);
        }
        let began = Instant::now();
        let next = permits.for_probe(&queue).await;
        assert_eq!(began.elapsed(), limits::PROBE_PERMIT_PERIOD);
        drop((hanging, next));
        for _ in 0..2 * limits::PROBES_IN_PARALLEL_MAX {
            drop(permits.for_probe(&queue).await);
        }
        assert_eq!(
            began.elapsed(),
            limits::PROBE_PERMIT_PERIOD,
            "ended probes delay nobody"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_does_not_wait_for_all_probes_of_another_pod() {
        let (permits, large, small) = (Permits::default(), ProbeQueue::default(), ProbeQueue::default());
        let hanging = (0..3 * limits::PROBES_IN_PARALLEL_MAX).map(|_| permits.for_probe(&large));
        let mut hanging: FuturesUnordered<_> = hanging.collect();
        let mut held = Vec::new();
        // The timeout passes when all that have no permit are waiting.
        while let Ok(Some(permit)) = tokio::time::timeout(limits::PROBE_PERMIT_PERIOD / 2, hanging.next()).await {
            held.push(permit);
        }
        assert_eq!(held.len(), limits::PROBES_IN_PARALLEL_MAX);
        held.clear();
        // The others are no longer polled, so they keep every permit that they get.
        let next = tokio::time::timeout(limits::PROBE_PERMIT_PERIOD, permits.for_probe(&small));
        assert!(next.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn starts_that_hang_delay_only_their_namespace() {
        let (permits, began) = (Permits::default(), Instant::now());
        let mut hanging = Vec::new();
        for _ in 0..limits::OPERATIONS_IN_PARALLEL_MAX {
            hanging.push(permits.for_operation("slow", None).await);
        }
        drop(permits.for_operation("other", None).await);
        assert_eq!(began.elapsed(), Duration::ZERO);
        drop(permits.for_operation("slow", None).await);
        assert_eq!(began.elapsed(), limits::OPERATION_PERMIT_PERIOD);
        drop(hanging);
    }

    #[tokio::test]
    async fn an_abandoned_computation_holds_up_only_its_own_namespace() {
        use futures::FutureExt as _;
        let permits = Permits::default();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(permits.compute("busy", move || ended.recv()).now_or_never().is_none());
        assert!(
            permits
                .computations
                .get_or_make("busy", Mutex::default)
                .try_lock()
                .is_err()
        );
        permits.compute("calm", || ()).await.unwrap();
        drop(end);
        permits.compute("busy", || ()).await.unwrap();
    }
}
