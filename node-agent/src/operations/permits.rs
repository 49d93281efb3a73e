//! Limits on concurrent operations over all pods. Slow kinds of work have their own limit, so that they do not delay
//! the rest.

use crate::limits;
use crate::pod::Operation;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio_util::task::AbortOnDropHandle;

/// Held while an operation runs. It counts for a limited time only, so that an operation that hangs does not hold up those of other
/// pods.
#[derive(Debug)]
pub(crate) struct Permit(#[expect(dead_code, reason = "it ends when it is dropped")] Option<AbortOnDropHandle<()>>);

/// Probes of one pod that wait for a permit. Only the first one waits among those of other pods, so pods take turns. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProbeQueue(Arc<Mutex<()>>);

/// The limits. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Permits {
    /// Creation of sandboxes, volumes and containers.
    starts: Arc<Semaphore>,
    /// Removals. The runtime can take long to remove a broken sandbox.
    removals: Arc<Semaphore>,
    pulls: Arc<Semaphore>,
    probes: Arc<Semaphore>,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            starts: Arc::new(Semaphore::new(limits::OPERATIONS_IN_PARALLEL_MAX)),
            removals: Arc::new(Semaphore::new(limits::REMOVALS_IN_PARALLEL_MAX)),
            pulls: Arc::new(Semaphore::new(limits::PULLS_IN_PARALLEL_MAX)),
            probes: Arc::new(Semaphore::new(limits::PROBES_IN_PARALLEL_MAX)),
        }
    }
}

impl Permits {
    /// Waits until the operation may start.
    pub(super) async fn for_operation(&self, operation: Option<&Operation>) -> Permit {
        let semaphore = match operation {
            // Stops mostly wait and must start at once. An existing image needs no pull and no permit.
            Some(Operation::StopContainers { .. } | Operation::EnsureImage { .. }) => return Permit(None),
            Some(operation) if operation.is_ending() => &self.removals,
            Some(_) | None => &self.starts,
        };
        take(semaphore, limits::OPERATION_PERMIT_PERIOD).await
    }

    /// Waits until an image may be pulled.
    pub(super) async fn for_pull(&self) -> Permit {
        take(&self.pulls, limits::PULL_PERMIT_PERIOD).await
    }

    /// Waits until a probe may run.
    pub(crate) async fn for_probe(&self, queue: &ProbeQueue) -> Permit {
        let _first = queue.0.lock().await;
        take(&self.probes, limits::PROBE_PERMIT_PERIOD).await
    }
}

async fn take(semaphore: &Arc<Semaphore>, period: Duration) -> Permit {
    let Ok(permit) = Arc::clone(semaphore).acquire_owned().await else {
        return Permit(None);
    };
    let held = tokio::spawn(async move {
        tokio::time::sleep(period).await;
        drop(permit);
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
}
