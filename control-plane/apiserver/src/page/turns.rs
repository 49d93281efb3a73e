//! Shares the computing of views among tenants: they take turns, however many requests each one has.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use trireme_base::{limits::PAGE_WAIT_MAX, status::ApiError};

/// Lets one computation run at a time.
///
/// A request passes the queue of its tenant, and then the shared queue. So the shared queue holds at most one request of each tenant.
pub(super) struct FairQueue {
    shared: Arc<Semaphore>,
    tenants: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl FairQueue {
    pub(super) fn new() -> Self {
        Self {
            shared: Arc::new(Semaphore::new(1)),
            tenants: Mutex::default(),
        }
    }

    /// Waits for the tenant's earlier requests. The caller holds the permit until its computation ends.
    pub(super) async fn pass_own(&self, tenant: &str) -> Result<OwnedSemaphorePermit, ApiError> {
        acquire(self.queue_of(tenant)).await
    }

    /// Waits for at most one computation of each other tenant.
    pub(super) async fn pass_shared(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        acquire(self.shared.clone()).await
    }

    fn queue_of(&self, tenant: &str) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = tenants.get(tenant).and_then(Weak::upgrade) {
            return queue;
        }
        tenants.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Semaphore::new(1));
        tenants.insert(tenant.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

async fn acquire(queue: Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ApiError> {
    let Ok(Ok(permit)) = timeout(PAGE_WAIT_MAX, queue.acquire_owned()).await else {
        let message = "too many requests: this server computes other views; retry in a moment";
        return Err(ApiError::too_many_requests(message, PAGE_WAIT_MAX));
    };
    Ok(permit)
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    async fn compute(queue: &FairQueue, tenant: &'static str, order: &Mutex<Vec<&'static str>>) {
        let _own = queue.pass_own(tenant).await.expect("the tenant's turn");
        let _shared = queue.pass_shared().await.expect("the shared turn");
        order.lock().expect("the lock").push(tenant);
        tokio::task::yield_now().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_one_request_of_another_tenant() {
        let (queue, order) = (FairQueue::new(), Mutex::new(Vec::new()));
        join_all(["ann", "ann", "ann", "bob"].map(|tenant| compute(&queue, tenant, &order))).await;
        assert_eq!(order.into_inner().expect("the order"), ["ann", "bob", "ann", "ann"]);

        let _own = queue.pass_own("eve").await.expect("the tenant's turn");
        assert_eq!(
            queue.tenants.lock().expect("the lock").len(),
            1,
            "idle tenants are forgotten"
        );
    }
}
