//! Deduplication of forwarded batches, so that a follower can send one again (Ongaro's dissertation, section 6.3).
//!
//! A batch may be proposed in one term only, so the sessions need to be only in the memory of that term's leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use openraft::AsyncRuntime as _;
use rand::RngExt as _;
use trireme_proto::peer::v1::{BatchId, ProposeResponse};

use super::propose::ProposalOutcome;
use super::runtime::Runtime;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Numbers the batches that this server forwards.
pub(super) struct ClientSession {
    id: u64,
    /// The last number, and those of the pending batches.
    sequences: Mutex<(u64, BTreeSet<u64>)>,
}

/// Batch whose response the leader keeps until this is dropped.
pub(super) struct PendingBatch<'s> {
    session: &'s ClientSession,
    pub(super) id: BatchId,
}

impl ClientSession {
    pub(super) fn new() -> Self {
        Self {
            id: Runtime::thread_rng().random(),
            sequences: Mutex::default(),
        }
    }

    pub(super) fn begin(&self, term: u64) -> PendingBatch<'_> {
        let (last, pending) = &mut *lock(&self.sequences);
        *last += 1;
        pending.insert(*last);
        let id = BatchId {
            term,
            session: self.id,
            sequence: *last,
            oldest_pending: *pending.first().unwrap_or(last),
        };
        PendingBatch { session: self, id }
    }
}

impl Drop for PendingBatch<'_> {
    fn drop(&mut self) {
        lock(&self.session.sequences).1.remove(&self.id.sequence);
    }
}

/// The last term that this server has led, with its sessions by id.
#[derive(Default)]
pub(super) struct LeaderSessions(Mutex<(u64, BTreeMap<u64, Session>)>);

type Response = Shared<BoxFuture<'static, Option<ProposeResponse>>>;

#[derive(Default)]
struct Session {
    oldest_pending: u64,
    responses: BTreeMap<u64, Response>,
}

impl LeaderSessions {
    /// Runs `propose` to its end if the batch is new, and returns the response of its only run. `leads` tells whether this
    /// server leads the batch's term.
    pub(super) async fn once(
        &self,
        id: BatchId,
        leads: bool,
        propose: impl Future<Output = ProposeResponse> + Send + 'static,
    ) -> Result<ProposeResponse, ProposalOutcome> {
        let response = {
            let (term, sessions) = &mut *lock(&self.0);
            if leads && id.term > *term {
                (*term, *sessions) = (id.term, BTreeMap::new());
            }
            if id.term != *term {
                return Err(ProposalOutcome::NotAccepted("this server is not the leader".into()));
            }
            let session = sessions.entry(id.session).or_default();
            session.oldest_pending = session.oldest_pending.max(id.oldest_pending);
            session.responses = session.responses.split_off(&session.oldest_pending);
            if id.sequence < session.oldest_pending {
                return Err(ProposalOutcome::NotAccepted("the sender no longer waits for it".into()));
            }
            let start = || trireme_task::spawn(propose).map(Result::ok).boxed().shared();
            session.responses.entry(id.sequence).or_insert_with(start).clone()
        };
        response
            .await
            .ok_or_else(|| ProposalOutcome::Unknown("the leader is stopping".into()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_batch_is_proposed_at_most_once_however_late_a_copy_arrives() {
        let (client, leader, runs) = (
            ClientSession::new(),
            LeaderSessions::default(),
            Arc::new(AtomicU32::new(0)),
        );
        let send = async |id, leads| {
            let counted = runs.clone();
            let propose = async move {
                counted.fetch_add(1, Ordering::Relaxed);
                ProposeResponse::default()
            };
            (
                leader.once(id, leads, propose).await.is_ok(),
                runs.load(Ordering::Relaxed),
            )
        };
        let (first, second) = (client.begin(3), client.begin(3));
        assert_eq!(
            send(first.id, false).await,
            (false, 0),
            "a restarted leader knows nothing"
        );
        assert_eq!(send(second.id, true).await, (true, 1));
        assert_eq!(send(first.id, true).await, (true, 2));
        assert_eq!(send(first.id, false).await, (true, 2), "a deposed leader still knows");
        let late = first.id;
        drop(first);
        assert_eq!(send(client.begin(3).id, true).await, (true, 3));
        assert_eq!(send(late, true).await, (false, 3));
        assert_eq!(send(second.id, true).await, (true, 3));
        assert_eq!(send(client.begin(5).id, true).await, (true, 4));
        assert_eq!(send(second.id, true).await, (false, 4));
    }
}
