//! Replaces the certificate authority when an administrator asks for it, and tells how far that is.

use futures::future::join_all;
use trireme_base::{limits, status::ApiError};
use trireme_cluster::peers::StatusSource;
use trireme_kinds::kind::metadata_of;
use trireme_kv::Consistency;
use trireme_pki::{CertificateAuthority, Rotation, RotationStep, encryption::RecordedRotation};
use trireme_proto::{
    api::core::v1::Node,
    v1::{AuthorityAction, Certificate, RotateAuthorityResponse, ServerStatusRequest},
};
use trireme_store::Member;

use super::{
    certificates::{AUTHORITY, HeldCertificates, NODE},
    cluster::ClusterControl,
    keys::KeysService,
};

/// Last step that a server has told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerStep {
    /// Name of the server.
    pub server: String,
    /// Number of the step, and digest of its newest authority; `None` if it does not answer or cannot replace its authority.
    told: Option<(u32, String)>,
}

impl ServerStep {
    /// Returns true if the server has taken the present step of a replacement.
    #[must_use]
    pub fn has_taken(&self, rotation: &Rotation) -> bool {
        let Some((step, newest)) = &self.told else { return false };
        let is_far_enough = match rotation.step {
            // Afterwards, there is no replacement any more.
            RotationStep::Done => *step == 0,
            present => *step >= present.number(),
        };
        is_far_enough && *newest == rotation.new.digest().to_string()
    }
}

/// Asks all servers which step they have taken.
pub async fn server_steps(
    held: &HeldCertificates,
    control: &dyn ClusterControl,
    peers: &dyn StatusSource,
) -> Vec<ServerStep> {
    let own = control.status().id;
    let members = control.members();
    let asked = members.iter().map(|member| {
        let own_step = (member.id == own).then(|| held.authority_step());
        step_of(member, own_step, peers)
    });
    join_all(asked).await
}

async fn step_of(member: &Member, own_step: Option<(u32, String)>, peers: &dyn StatusSource) -> ServerStep {
    let told = if own_step.is_some() {
        own_step
    } else {
        let asked = peers.status_of(member, ServerStatusRequest::default());
        let status = tokio::time::timeout(limits::SERVER_STATUS_TIMEOUT, asked).await;
        let status = status.ok().and_then(Result::ok);
        status.map(|status| (status.authority_step, status.authority))
    };
    ServerStep {
        server: member.name.clone(),
        told: told.filter(|(_, newest)| !newest.is_empty()),
    }
}

impl KeysService {
    /// Carries out an action. Returns the state after it.
    pub(crate) async fn replace_authority(&self, action: AuthorityAction) -> Result<RotateAuthorityResponse, ApiError> {
        let recorded = self.rotations.read(Consistency::Linearizable).await?;
        let own = self.authorities.issuer().digest();
        // A restored backup can have a replacement of other authorities.
        let present = recorded.as_ref().filter(|recorded| recorded.rotation.concerns(own));
        match (action, present) {
            (AuthorityAction::Begin, None) => self.begin_rotation(recorded.as_ref()).await?,
            (AuthorityAction::Finish | AuthorityAction::Force, Some(present)) if !present.may_finish => {
                self.allow_finish(present, action == AuthorityAction::Force).await?;
            }
            (AuthorityAction::Finish | AuthorityAction::Force, None) => {
                return Err(ApiError::conflict_other(
                    "the certificate authority is not being replaced: the last replacement is complete, or none has begun; \
                     `trireme cluster rotate-ca` begins a new one",
                ));
            }
            (AuthorityAction::Show | AuthorityAction::Begin, _)
            | (AuthorityAction::Finish | AuthorityAction::Force, Some(_)) => {}
        }
        self.rotation_progress().await
    }

    /// Fails unless every server answers.
    pub(super) async fn require_all_servers(&self) -> Result<(), ApiError> {
        let steps = server_steps(&self.held, &*self.control, &*self.peers).await;
        let unable = steps.into_iter().filter(|step| step.told.is_none());
        let unable: Vec<String> = unable.map(|step| step.server).collect();
        if !unable.is_empty() {
            return Err(ApiError::conflict_other(format!(
                "all servers must take part, and these do not answer or have an older version: {}; update them, or remove \
                 them with `trireme cluster remove`",
                unable.join(", ")
            )));
        }
        Ok(())
    }

    async fn begin_rotation(&self, stale: Option<&RecordedRotation>) -> Result<(), ApiError> {
        self.require_all_servers().await?;
        let next = CertificateAuthority::create_next(&self.cluster_id, self.environment.timestamp())?;
        let old = self.authorities.issuer();
        // If another administrator was faster, that replacement counts.
        if self.rotations.begin(old, next.into(), stale).await? {
            tracing::info!("began to replace the certificate authority");
        }
        Ok(())
    }

    async fn allow_finish(&self, present: &RecordedRotation, is_forced: bool) -> Result<(), ApiError> {
        if present.rotation.step < RotationStep::Issue {
            return Err(ApiError::conflict_other(
                "not all servers trust the new certificate authority yet; see `trireme cluster rotate-ca`",
            ));
        }
        let behind = self.nodes_of_old_authority(&present.rotation).await?;
        if !behind.is_empty() && !is_forced {
            return Err(ApiError::conflict_other(format!(
                "these nodes have no certificate of the new authority yet: {}; start their agents, or pass --force: then they \
                 must join again with a token",
                behind.join(", ")
            )));
        }
        if self.rotations.allow_finish(present).await? {
            tracing::info!("dropping the old certificate authority");
            return Ok(());
        }
        Err(ApiError::conflict_other(
            "the replacement of the certificate authority has just changed; try again",
        ))
    }

    /// Returns the nodes that have no session with a certificate of the new authority.
    async fn nodes_of_old_authority(&self, rotation: &Rotation) -> Result<Vec<String>, ApiError> {
        let new = rotation.new.name();
        let renewed = self.certificates().await?.into_iter();
        let renewed: Vec<String> = renewed
            .filter(|certificate| certificate.kind == NODE && certificate.issuer == new)
            .map(|certificate| certificate.holder)
            .collect();
        Ok(self.world.read(|world| {
            let names = world.list::<Node>("").map(|node| metadata_of(node).name.clone());
            names.filter(|name| !renewed.contains(name)).collect()
        }))
    }

    async fn rotation_progress(&self) -> Result<RotateAuthorityResponse, ApiError> {
        let recorded = self.rotations.read(Consistency::Linearizable).await?;
        let own = self.authorities.issuer().digest();
        let Some(RecordedRotation { rotation, .. }) = recorded.filter(|recorded| recorded.rotation.concerns(own))
        else {
            return Ok(RotateAuthorityResponse {
                certificate_authorities: self.authorities.present().trusted_pem.clone(),
                ..RotateAuthorityResponse::default()
            });
        };
        let steps = server_steps(&self.held, &*self.control, &*self.peers).await;
        let behind = steps.into_iter().filter(|step| !step.has_taken(&rotation));
        let old = rotation.old.name();
        // Older versions did not record who signed a certificate.
        let is_old = |certificate: &Certificate| {
            let is_unknown = certificate.issuer.is_empty() && certificate.error.is_empty();
            certificate.kind != AUTHORITY && (certificate.issuer == old || is_unknown)
        };
        Ok(RotateAuthorityResponse {
            step: rotation.step.number(),
            waiting_for: behind.map(|step| step.server).collect(),
            old_certificates: self.certificates().await?.into_iter().filter(is_old).collect(),
            certificate_authorities: self.authorities.present().trusted_pem.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_base::environment::testing::manual;

    use super::*;

    #[test]
    fn a_step_is_taken_with_the_same_authority_only() {
        let (_, environment) = manual();
        let create = |name: &str| Arc::new(CertificateAuthority::create(name, environment.timestamp()).expect("CA"));
        let (old, new) = (create("a"), create("b"));
        let newest = new.digest().to_string();
        let rotation = |step| Rotation {
            step,
            old: old.clone(),
            new: new.clone(),
        };
        let taken = |step, told: Option<(u32, &str)>| {
            let told = told.map(|(step, newest)| (step, newest.to_owned()));
            let server = "s".to_owned();
            ServerStep { server, told }.has_taken(&rotation(step))
        };
        assert!(taken(RotationStep::Issue, Some((2, &newest))));
        assert!(!taken(RotationStep::Issue, Some((1, &newest))));
        assert!(!taken(RotationStep::Issue, Some((2, &old.digest().to_string()))));
        assert!(!taken(RotationStep::Trust, None));
        assert!(!taken(RotationStep::Done, Some((3, &newest))));
        assert!(taken(RotationStep::Done, Some((0, &newest))));
        assert!(!taken(RotationStep::Done, Some((0, &old.digest().to_string()))));
    }
}
