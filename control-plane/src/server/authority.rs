//! Replaces the cluster's certificate authority without an outage.
//!
//! The store holds the step of the replacement. Every server follows it. The leader begins the next step when all servers have taken
//! the present one. Each part can be repeated, so a crash at any moment does no harm.

use std::{path::PathBuf, sync::Arc};

use tokio::task::JoinSet;
use trireme_apiserver::handlers::{HeldCertificates, server_steps};
use trireme_base::{limits::AUTHORITY_CHECK_PERIOD, status::ApiError};
use trireme_cluster::peers::ServerPeers;
use trireme_kv::{Consistency, Leadership};
use trireme_pki::{
    Authorities, CertificateAuthority, PkiError, Rotation, RotationStep, TlsError, TokenKeys,
    encryption::{AuthorityRotations, ClusterKeys, Recovery},
};
use trireme_store::Store;

use super::{Server, ServerError, directory::ServerDirectory};

/// Error of a step.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Starts the tasks.
pub(super) fn spawn(tasks: &mut JoinSet<Result<(), ServerError>>, server_dir: &ServerDirectory, server: &Server) {
    let follower = Follower {
        directory: server_dir.pki_dir(),
        rotations: server.rotations.clone(),
        authorities: server.authorities.clone(),
        authority: server_dir.authority.clone(),
        rotation: server_dir.rotation.clone(),
        cluster_keys: server_dir.cluster_keys.clone(),
    };
    tasks.spawn(trireme_task::boxed(follower.run()));
    let driver = Driver {
        store: server.store.clone(),
        peers: server.peers.clone(),
        held: server.held_certificates.clone(),
        rotations: server.rotations.clone(),
        authorities: server.authorities.clone(),
        token_keys: server.token_keys.clone(),
        recovery: server.recovery.clone(),
    };
    tasks.spawn(trireme_task::boxed(driver.run()));
}

/// Takes the steps on this server.
struct Follower {
    /// Directory of the authority.
    directory: PathBuf,
    rotations: Arc<AuthorityRotations>,
    authorities: Arc<Authorities>,
    /// The authority in the directory.
    authority: Arc<CertificateAuthority>,
    /// The replacement in the directory.
    rotation: Option<Rotation>,
    cluster_keys: ClusterKeys,
}

impl Follower {
    async fn run(mut self) -> Result<(), ServerError> {
        loop {
            match self.look().await {
                Ok(()) => {}
                // The store says so itself.
                Err(StepError::Api(error)) => {
                    tracing::debug!(%error, "cannot read the certificate authority's replacement");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot take the next step to replace the certificate authority; trying again");
                }
            }
            tokio::time::sleep(AUTHORITY_CHECK_PERIOD).await;
        }
    }

    async fn look(&mut self) -> Result<(), StepError> {
        let recorded = self.rotations.read(Consistency::Serializable).await;
        let Some(recorded) = recorded.map_err(ApiError::from)? else {
            return Ok(());
        };
        self.follow(recorded.rotation).await
    }

    /// Takes a step that this server's replica shows, unless it is over.
    async fn follow(&mut self, next: Rotation) -> Result<(), StepError> {
        if !next.concerns(self.authority.digest()) {
            return Ok(());
        }
        // After a restart, the replica can be behind the directory.
        let is_taken = match &self.rotation {
            Some(present) => next.step <= present.step && next.new.digest() == present.new.digest(),
            None => next.step == RotationStep::Done && next.new.digest() == self.authority.digest(),
        };
        if is_taken {
            return Ok(());
        }
        // A replica that replays the log shows finished replacements. Their steps would bring the dropped authority back.
        if next.new.digest() == self.authority.digest() {
            let latest = self.rotations.read(Consistency::Linearizable).await;
            let latest = latest.map_err(ApiError::from)?.map(|latest| latest.rotation);
            if !latest.is_some_and(|latest| latest.step == next.step && latest.new.digest() == next.new.digest()) {
                return Ok(());
            }
        }
        self.take(next)
    }

    fn take(&mut self, next: Rotation) -> Result<(), StepError> {
        // The first key can be derived from the old authority only.
        self.cluster_keys.save(&self.directory, &next.new)?;
        next.save(&self.directory)?;
        tracing::info!(step = ?next.step, authority = %next.new.digest(), "replacing the certificate authority");
        if next.step == RotationStep::Done {
            self.authority = next.new;
            self.rotation = None;
        } else {
            self.rotation = Some(next);
        }
        self.authorities.follow(&self.authority, self.rotation.as_ref())?;
        Ok(())
    }
}

/// Begins the steps while this server leads.
struct Driver {
    store: Arc<Store>,
    peers: Arc<ServerPeers>,
    held: Arc<HeldCertificates>,
    rotations: Arc<AuthorityRotations>,
    authorities: Arc<Authorities>,
    token_keys: Arc<TokenKeys>,
    recovery: Arc<Recovery>,
}

impl Driver {
    async fn run(self) -> Result<(), ServerError> {
        let leadership = self.store.leadership();
        loop {
            tokio::time::sleep(AUTHORITY_CHECK_PERIOD).await;
            let present = *leadership.borrow();
            if let Some(present) = present
                && let Err(error) = self.advance(present).await
            {
                tracing::warn!(%error, "cannot continue to replace the certificate authority; trying again");
            }
        }
    }

    async fn advance(&self, leadership: Leadership) -> Result<(), ApiError> {
        let Some(recorded) = self.rotations.read(Consistency::Serializable).await? else {
            return Ok(());
        };
        let rotation = &recorded.rotation;
        let own = self.authorities.issuer().digest();
        if !rotation.concerns(own) || (rotation.step == RotationStep::Issue && !recorded.may_finish) {
            return Ok(());
        }
        let steps = server_steps(&self.held, &*self.store, &*self.peers).await;
        if !steps.iter().all(|step| step.has_taken(rotation)) {
            return Ok(());
        }
        let next = match rotation.step {
            RotationStep::Trust => {
                // Servers of the next authority cannot open keys that the old one seals.
                let sealed = self.token_keys.seal_again().await;
                sealed.map_err(|error| ApiError::internal("cannot seal the keys of tokens").context(error))?;
                RotationStep::Issue
            }
            RotationStep::Issue => {
                // From now on, backups are restored with the new one.
                self.recovery.ensure().await?;
                RotationStep::Present
            }
            RotationStep::Present => RotationStep::Done,
            RotationStep::Done => {
                tracing::info!(authority = %own, "the certificate authority was replaced");
                return Ok(self.rotations.end(&recorded, leadership).await?);
            }
        };
        Ok(self.rotations.advance(&recorded, next, leadership).await?)
    }
}

#[cfg(test)]
mod tests {
    use trireme_base::environment::testing::manual;
    use trireme_engine::local::LocalKv;
    use trireme_pki::encryption::testing::cluster_keys;

    use super::*;

    #[tokio::test]
    async fn a_finished_replacement_in_the_log_is_not_followed() {
        let (directory, (_, environment)) = (tempfile::tempdir().expect("directory"), manual());
        let create = |name: &str| Arc::new(CertificateAuthority::create(name, environment.timestamp()).expect("CA"));
        let (old, new) = (create("a"), create("b"));
        let rotations = AuthorityRotations::new(Arc::new(LocalKv::new()), cluster_keys(), environment.clone());
        let mut follower = Follower {
            directory: directory.path().to_owned(),
            rotations: Arc::new(rotations),
            authorities: Authorities::new(&new, None).expect("authorities"),
            authority: new.clone(),
            rotation: None,
            cluster_keys: cluster_keys(),
        };
        let replayed = Rotation {
            step: RotationStep::Issue,
            old: old.clone(),
            new: new.clone(),
        };
        follower.follow(replayed).await.expect("ignored");
        assert!(!follower.authorities.present().trusts(old.digest()));

        // A restored server goes on with a replacement that is under way.
        assert!(follower.rotations.begin(old.clone(), new, None).await.expect("begun"));
        follower.look().await.expect("followed");
        assert!(follower.authorities.present().trusts(old.digest()));
    }
}
