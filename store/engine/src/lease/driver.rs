//! Executes the lessor's decisions on the leader: revocations, checkpoints and renewals.
//!
//! A deposed leader cannot revoke or renew a lease. A majority confirms the leadership between the expiry of a lease and its
//! revocation, and before a renewal is acknowledged. All commands name the term (I5).

use async_trait::async_trait;
use futures::StreamExt;
use tokio::time::Instant;
use trireme_kv::{KvError, limits};
use trireme_mvcc::command::Command;
use trireme_mvcc::outcome::{Outcome, Refusal};

use super::keeper::Keeper;
use super::lessor::{Due, Renewal};
use crate::faults::{self, Failpoint};

/// Store that keeps the leases, replicated or not.
#[async_trait]
pub trait Host: Send + Sync {
    /// Returns the shared lessor.
    fn keeper(&self) -> &Keeper;

    /// Confirms with a majority that this server led in `term` at a time after the call, and tells it that `renewing` is being
    /// renewed.
    async fn confirm(&self, term: u64, renewing: Option<i64>) -> Result<(), KvError>;

    /// Proposes a command and returns its result.
    async fn propose(&self, command: Command) -> Result<Outcome, KvError>;
}

/// Does the work that is due in `term`. The caller drops it when this server does not lead any more.
pub async fn run(host: &impl Host, term: u64) {
    loop {
        let mut changed = host.keeper().subscribe();
        let now = Instant::now();
        let found = host.keeper().with(term, |lessor| {
            lessor.due(now, limits::LEASE_REVOKES_AT_ONCE, limits::LEASE_CHECKPOINTS_AT_ONCE)
        });
        let Due {
            expired,
            checkpoints,
            next,
        } = found.unwrap_or_default();
        if expired.is_empty() && checkpoints.is_empty() {
            let due = async {
                match next {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = due => {}
                // The sender lives as long as the host.
                _ = changed.changed() => {}
            }
            continue;
        }
        checkpoint(host, term, checkpoints).await;
        revoke(host, term, expired).await;
        // Leaves time for other work, even if many leases have expired.
        tokio::time::sleep_until(now + limits::LEASE_PACE).await;
    }
}

/// Stores the remaining time of leases.
async fn checkpoint(host: &impl Host, term: u64, entries: Vec<(i64, i64)>) {
    if entries.is_empty() {
        return;
    }
    let ids: Vec<i64> = entries.iter().map(|(id, _)| *id).collect();
    let fence_term = Some(term);
    if let Err(error) = host.propose(Command::LeaseCheckpoint { entries, fence_term }).await {
        tracing::debug!(%error, "could not store the remaining time of leases");
    }
    let now = Instant::now();
    host.keeper().with(term, |lessor| {
        ids.iter().for_each(|id| lessor.checkpoint_ended(*id, now));
    });
    host.keeper().notify();
}

/// Revokes expired leases.
async fn revoke(host: &impl Host, term: u64, expired: Vec<i64>) {
    if expired.is_empty() {
        return;
    }
    let confirmed = host.confirm(term, None).await;
    if let Err(error) = &confirmed {
        tracing::debug!(%error, "cannot revoke expired leases: no majority confirms that this server leads");
    }
    let one = async |id| {
        let ended = match &confirmed {
            Ok(()) => revoke_one(host, term, id).await,
            Err(_) => false,
        };
        host.keeper().with(term, |lessor| {
            if ended {
                lessor.revocation_ended(id);
            } else {
                lessor.retry(id, Instant::now() + limits::LEASE_RETRY_PAUSE);
            }
        });
    };
    futures::stream::iter(expired)
        .for_each_concurrent(limits::LEASE_REVOKES_IN_FLIGHT, one)
        .await;
    host.keeper().notify();
}

/// Revokes a lease. Returns true if it is certainly gone.
async fn revoke_one(host: &impl Host, term: u64, id: i64) -> bool {
    faults::point(Failpoint::LeaseRevoking);
    let fence_term = Some(term);
    match host.propose(Command::LeaseRevoke { id, fence_term }).await {
        Ok(Outcome::LeaseRevoked { .. } | Outcome::Refused(Refusal::LeaseNotFound { .. })) => true,
        Ok(other) => {
            tracing::debug!(id, ?other, "an expired lease was not revoked");
            false
        }
        Err(error) => {
            tracing::debug!(id, %error, "an expired lease could not be revoked");
            false
        }
    }
}

/// Reason why the leader's work was not done here, or not for certain. Callers may repeat the call.
#[derive(Debug)]
pub struct NotDone(pub String);

/// Renews a lease on the leader. Returns its time in seconds, or `None` if there is no such lease.
pub async fn keep_alive(host: &impl Host, id: i64) -> Result<Option<i64>, NotDone> {
    loop {
        let mut changed = host.keeper().subscribe();
        let exists = host.keeper().contains(id);
        let term = confirmed(host, exists.then_some(id)).await?;
        let renewal = host.keeper().with(term, |lessor| lessor.renew(id, Instant::now()));
        match renewal.ok_or_else(deposed)? {
            // It was granted meanwhile.
            renewal if !exists && renewal != Renewal::Unknown => {}
            Renewal::Unknown => return Ok(None),
            Renewal::Renewed(ttl_s) => return Ok(Some(ttl_s)),
            Renewal::Busy => changed.changed().await.map_err(|_| deposed())?,
            Renewal::Checkpointed => clear(host, term, id).await?,
        }
    }
}

/// Clears the checkpoint of a lease. From then on, every new leader gives it its whole time.
async fn clear(host: &impl Host, term: u64, id: i64) -> Result<(), NotDone> {
    let command = Command::LeaseCheckpoint {
        entries: vec![(id, 0)],
        fence_term: Some(term),
    };
    match host.propose(command).await {
        Ok(Outcome::LeaseCheckpointed) => Ok(()),
        Ok(other) => Err(NotDone(format!(
            "unexpected reply to a checkpoint of a lease: {other:?}"
        ))),
        Err(error) => Err(NotDone(error.to_string())),
    }
}

/// Returns a lease's whole time and its remaining time, in seconds, on the leader; `None` if there is no such lease.
pub async fn remaining(host: &impl Host, id: i64) -> Result<Option<(i64, i64)>, NotDone> {
    let term = confirmed(host, None).await?;
    host.keeper()
        .with(term, |lessor| lessor.remaining(id, Instant::now()))
        .ok_or_else(deposed)
}

async fn confirmed(host: &impl Host, renewing: Option<i64>) -> Result<u64, NotDone> {
    let not_leader = || NotDone("this server does not lead, or has only just begun to".into());
    let term = host.keeper().term().ok_or_else(not_leader)?;
    match host.confirm(term, renewing).await {
        Ok(()) => Ok(term),
        Err(error) => Err(NotDone(error.to_string())),
    }
}

fn deposed() -> NotDone {
    NotDone("this server does not lead any more".into())
}
