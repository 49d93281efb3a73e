//! Refuses stale reads, ends watches and distrusts permits while this server's replica receives no updates.
//!
//! Clients then switch to another server. The limit is longer than an election.

use futures::future::BoxFuture;
use tokio::sync::watch;
use trireme_store::kv::Kv;

use super::{ReadFrom, latest_revision};
use crate::{
    auth::{Permit, Role},
    status::ApiError,
};

/// True while the leader updates this replica; `None` if it is the only one.
#[derive(Clone)]
pub(crate) struct Contact(Option<watch::Receiver<bool>>);

impl Contact {
    pub(super) fn of(kv: &dyn Kv) -> Self {
        Self(kv.contact())
    }

    /// Refuses a read that would accept stale data while the replica is not updated. Linearizable reads check this
    /// themselves.
    pub(super) fn check(&self, from: ReadFrom) -> Result<(), ApiError> {
        match from {
            ReadFrom::Latest => Ok(()),
            ReadFrom::Anything | ReadFrom::NotOlderThan(_) | ReadFrom::Exactly(_) => self.check_current(),
        }
    }

    /// Refuses requests that depend on new changes while the replica is not updated.
    pub(super) fn check_current(&self) -> Result<(), ApiError> {
        let is_current = self.0.as_ref().is_none_or(|contact| *contact.borrow());
        if is_current { Ok(()) } else { Err(outdated()) }
    }

    /// Checks a permit again if an outdated replica has granted it. A write can still reach the leader from such a server, which
    /// may have missed a revocation.
    ///
    /// A current replica returns at once. An outdated one waits for a leader like a write, and then until it has caught up.
    pub(crate) async fn confirm(kv: &dyn Kv, permit: &Permit) -> Result<(), ApiError> {
        let is_revocable = match permit.identity().role() {
            Role::Admin | Role::Server | Role::System => false,
            Role::Node | Role::User | Role::Anonymous => true,
        };
        if !is_revocable || kv.current_since().is_some() {
            return Ok(());
        }
        let revision = latest_revision(kv).await?;
        // The box keeps this rare step out of the future of each write.
        Box::pin(permit.confirm_at(revision)).await
    }

    /// Returns when the replica is no longer updated.
    pub(super) fn lost(&self) -> BoxFuture<'static, ApiError> {
        let contact = self.0.clone();
        Box::pin(async move {
            match contact {
                Some(mut contact) => {
                    // An error means that the store has stopped.
                    let _ = contact.wait_for(|is_current| !is_current).await;
                    outdated()
                }
                None => std::future::pending().await,
            }
        })
    }
}

fn outdated() -> ApiError {
    ApiError::unavailable("this server has no contact with the leader, and its state may be old; use another server")
}
