//! Refuses stale reads, ends watches and distrusts permits while this server's replica receives no updates.
//!
//! Clients then switch to another server. The limit is longer than an election.
//!
//! No Secret that is written after a revocation goes to the revoked caller: each read passes [`Contact::confirm_secret`].

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicI64, Ordering},
};

use futures::future::BoxFuture;
use tokio::{sync::watch, time::timeout};
use trireme_auth::Permit;
use trireme_base::{limits::REVOCATIONS_WAIT, status::ApiError};
use trireme_kv::{Freshness, Kv, Revision};
use trireme_pki::TokenKeys;

use super::{ReadFrom, latest_revision, world_cache::WorldCache};

/// Contact of this server's replica with the leader.
pub struct Contact {
    kv: Arc<dyn Kv>,
    /// `None` for an unreplicated store.
    freshness: Option<watch::Receiver<Option<Freshness>>>,
    /// State that credentials and permissions depend on. It follows the replica in tasks of its own.
    caches: OnceLock<(Arc<WorldCache>, Arc<TokenKeys>)>,
    /// Revision that the caches have reached after a time without contact.
    caught_up: AtomicI64,
}

impl Contact {
    pub(super) fn of(kv: Arc<dyn Kv>) -> Arc<Self> {
        Arc::new(Self {
            freshness: kv.contact(),
            kv,
            caches: OnceLock::new(),
            caught_up: AtomicI64::new(0),
        })
    }

    /// Sets the caches that [`catch_up`](Self::catch_up) waits for. Only the first call has an effect.
    pub fn set_caches(&self, world: Arc<WorldCache>, keys: Arc<TokenKeys>) {
        let _ = self.caches.set((world, keys));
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
        let is_current = self.freshness.as_ref().is_none_or(|last| last.borrow().is_some());
        if is_current { Ok(()) } else { Err(outdated()) }
    }

    /// Waits until this server knows the revocations that it has missed without contact.
    ///
    /// A current server returns at once. An outdated one waits for a leader like a write.
    pub async fn catch_up(&self) -> Result<(), ApiError> {
        let Some(freshness) = &self.freshness else {
            return Ok(());
        };
        let since = freshness.borrow().and_then(Freshness::since);
        if since.is_some_and(|since| since <= self.caught_up.load(Ordering::Acquire)) {
            return Ok(());
        }
        // The box keeps this rare step out of the future of each request.
        Box::pin(self.reach(since)).await
    }

    /// Waits until the caches show a revision; `None` for the latest one.
    async fn reach(&self, revision: Option<Revision>) -> Result<(), ApiError> {
        let revision = match revision {
            Some(revision) => revision,
            None => latest_revision(&*self.kv).await?,
        };
        if let Some((world, keys)) = self.caches.get() {
            // The world announces a revision only after its authorizer shows it.
            world.wait_for(revision).await?;
            keys.reach(revision).await?;
        }
        self.caught_up.fetch_max(revision, Ordering::Release);
        Ok(())
    }

    /// Checks a permit again if this server has missed changes since it identified the caller. One of them can be a revocation.
    ///
    /// Call it after a wait for the caller, before a write, and after a read.
    pub async fn confirm(&self, permit: &Permit) -> Result<(), ApiError> {
        let identity = permit.identity();
        if !identity.role().is_revocable() {
            return Ok(());
        }
        self.catch_up().await?;
        if identity.identified_at() < self.caught_up.load(Ordering::Acquire) {
            permit.confirm()?;
        } else if permit.guards_secrets() {
            identity.credentials().require_valid()?;
        } else {
            identity.credentials().require_key()?;
        }
        Ok(())
    }

    /// Checks a permit for Secrets against all revocations up to `written_at`, the revision of the newest Secret that was read.
    ///
    /// The replica shows a Secret before the caches show the revocation that precedes it. This asks no other server.
    pub(crate) async fn confirm_secret(&self, permit: &Permit, written_at: Revision) -> Result<(), ApiError> {
        if !permit.guards_secrets() {
            return Ok(());
        }
        if let Some((world, keys)) = self.caches.get() {
            let known = async {
                world.wait_for(written_at).await?;
                keys.signal_revocations(written_at).await.map_err(ApiError::from)
            };
            let late = |_| ApiError::unavailable("this server does not know the latest revocations yet; try again");
            Box::pin(timeout(REVOCATIONS_WAIT, known)).await.map_err(late)??;
        }
        let identity = permit.identity();
        if identity.identified_at() < written_at {
            permit.confirm()
        } else {
            identity.credentials().require_valid()
        }
    }

    /// Fails if the replica has been outdated at any time after `revision`. Unlike [`lost`](Self::lost), it notices a pause at once.
    pub(super) fn check_current_since(&self, revision: Revision) -> Result<(), ApiError> {
        let Some(freshness) = &self.freshness else {
            return Ok(());
        };
        match freshness.borrow().and_then(Freshness::since) {
            Some(since) if since <= revision => Ok(()),
            _ => Err(outdated()),
        }
    }

    /// Returns when the replica is no longer updated.
    pub(super) fn lost(&self) -> BoxFuture<'static, ApiError> {
        let contact = self.freshness.clone();
        Box::pin(async move {
            match contact {
                Some(mut contact) => {
                    // An error means that the store has stopped.
                    let _ = contact.wait_for(Option::is_none).await;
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
