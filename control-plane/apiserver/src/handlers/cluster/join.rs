//! Admits servers and nodes that present a join token, and renews certificates. The identity in a certificate is
//! decided here.

use std::{collections::BTreeMap, time::Duration};

use trireme_auth::{Identity, Role};
use trireme_base::{
    limits,
    limits::{USER_VALIDITY_DEFAULT, USER_VALIDITY_MAX},
    settings::ClusterSettings,
    status::ApiError,
};
use trireme_client::local_agent::installation_id;
use trireme_client::token::{Token, TokenRole};
use trireme_kinds::validation::names;
use trireme_kv::Consistency;
use trireme_pki::{
    CertificateAuthority, GROUP_ADMINS, IssuedCertificate, Profile, Subject, certificate_expiry, details_of_pem,
};
use trireme_proto::{
    SETTINGS_DIFFER, release,
    v1::{CreateUserCertificateRequest, JoinRequest, JoinResponse},
};
use trireme_store::{Member, MemberNode};

use super::ClusterService;

impl ClusterService {
    /// Accepts a server or node that presents a valid token.
    pub(crate) async fn accept_join(&self, request: JoinRequest) -> Result<JoinResponse, ApiError> {
        let token: Token = request
            .token
            .parse()
            .map_err(|error| ApiError::unauthorized(format!("{error}")))?;
        // Verify the token before reading or changing anything else.
        self.tokens.verify(&token, token.role).await?;
        check_name(&request.name)?;
        if request.subject_alt_names.len() > limits::SUBJECT_ALT_NAMES_MAX {
            let limit = limits::SUBJECT_ALT_NAMES_MAX;
            return Err(ApiError::bad_request(format!(
                "at most {limit} extra names may stand in a certificate"
            )));
        }
        match token.role {
            TokenRole::Node => self.join_node(&request, &token.id).await,
            TokenRole::Server => self.join_server(request).await,
        }
    }

    /// Issues a certificate for a node name that no other agent installation has registered. Two new agents can both
    /// receive one; the name then belongs to the first that registers.
    async fn join_node(&self, request: &JoinRequest, token_id: &str) -> Result<JoinResponse, ApiError> {
        let served = release::own().serves_agent(&release::or_first(request.release.as_ref()));
        served.map_err(|why| ApiError::conflict_other(format!("this agent {why}")))?;
        let installation = installation_id(&request.installation);
        let profile = Profile::node(request.name.as_str()).of_installation(installation.clone());
        // Issue the certificate first, so that a failure leaves no record behind.
        let certificate_pem = self.issue(&profile, &request.csr_pem)?;
        let most = limits::scaled::nodes_max();
        self.registry
            .enrol_node(&request.name, installation.as_deref(), token_id, most)
            .await?;
        Ok(JoinResponse {
            certificate_pem,
            ca_certificate_pem: self.authorities.present().trusted_pem.clone(),
            ..self.welcome()
        })
    }

    async fn join_server(&self, request: JoinRequest) -> Result<JoinResponse, ApiError> {
        let supported = release::or_first(request.release.as_ref()).supports(self.control.cluster_version());
        supported.map_err(|error| ApiError::conflict_other(error.to_string()))?;
        let node = MemberNode {
            name: request.name,
            api_address: request.api_address,
            peer_address: request.peer_address,
        };
        for (what, address) in [("API", &node.api_address), ("peer", &node.peer_address)] {
            check_address(what, address)?;
        }
        self.require_same_settings(&request.settings).await?;
        if !request.replaces.is_empty() {
            self.remove_dead(&request.replaces).await?;
        }
        self.make_way(&node).await?;
        let id = self.control.allocate_server_id().await?;
        let mut alt_names = request.subject_alt_names;
        alt_names.extend([node.name.clone(), node.api_address.clone(), node.peer_address.clone()]);
        // Issue the certificate first, so that a failure leaves no member behind.
        let profile = Profile::server(node.name.as_str(), id, alt_names);
        // It learns of a replacement of this authority from the store.
        let authority = self.authorities.present().presented.clone();
        let certificate_pem = self.issue_by(&authority, &profile, &request.csr_pem)?;
        self.control.add_learner(id, node).await?;
        Ok(JoinResponse {
            certificate_pem,
            ca_certificate_pem: authority.certificate_pem().to_owned(),
            ca_key_pem: authority.key_pem().to_owned(),
            cluster_key: self.recovery.cluster_keys().to_text(),
            server_id: id,
            ..self.welcome()
        })
    }

    /// Refuses a server whose flags contradict the cluster's settings. A server without such flags takes the cluster's.
    async fn require_same_settings(&self, flags: &BTreeMap<String, String>) -> Result<(), ApiError> {
        if flags.is_empty() {
            return Ok(());
        }
        let (own, errors) = ClusterSettings::read(flags);
        let (stored, _) = self.registry.cluster_settings(Consistency::Linearizable).await?;
        let mut problems = own.differences(&stored.unwrap_or_default());
        problems.extend(errors.first().map(ToString::to_string));
        if problems.is_empty() {
            return Ok(());
        }
        Err(ApiError::conflict_other(format!(
            "{SETTINGS_DIFFER}: {}; leave them out, or change the cluster's with `trireme cluster settings`",
            problems.join(", ")
        )))
    }

    /// Removes the server that the new one replaces. If it is no longer a member, an earlier attempt removed it.
    async fn remove_dead(&self, dead: &str) -> Result<(), ApiError> {
        let members = self.control.members();
        let found = members
            .iter()
            .find(|member| member.name == dead || member.id.to_string() == dead);
        let Some(member) = found else { return Ok(()) };
        let own = member.id == self.control.status().id;
        let alive = own
            || self
                .ask(member)
                .await
                .1
                .is_ok_and(|answer| answer.quarantine.is_empty());
        if alive {
            return Err(ApiError::conflict_other(format!(
                "server \"{}\" is alive, so its place cannot be taken; stop it first, or remove it with \
                 `trireme cluster remove {}`",
                member.name, member.name
            )));
        }
        self.control.remove(member.id).await
    }

    /// Removes leftovers of an earlier attempt of the same server: a learner with the same name and address, or one
    /// that only announced its address. Refuses a name or an address that belongs to another server.
    async fn make_way(&self, node: &MemberNode) -> Result<(), ApiError> {
        for member in self.control.members() {
            let (same_name, same_place) = (member.name == node.name, member.peer_address == node.peer_address);
            let same = same_name || member.name.is_empty();
            if same && same_place && !member.voter {
                self.control.remove(member.id).await?;
            } else if same_name || same_place {
                return Err(taken(&member, node));
            }
        }
        Ok(())
    }

    fn welcome(&self) -> JoinResponse {
        JoinResponse {
            servers: self
                .control
                .members()
                .into_iter()
                .map(|member| member.api_address)
                .collect(),
            cluster_id: self.cluster_id.clone(),
            ..JoinResponse::default()
        }
    }

    /// Issues a new certificate for the caller's identity.
    pub(crate) async fn renew(&self, identity: &Identity, csr_pem: &str) -> Result<String, ApiError> {
        let profile = match identity.role() {
            // The certificate of a person ends with its time.
            Role::Admin if identity.name() == Subject::Admin.common_name() => Profile::admin(),
            Role::Node => {
                self.registry.require_registered_node(identity).await?;
                Profile::node(identity.name()).of_installation(identity.installation().map(str::to_owned))
            }
            Role::Server => {
                let members = self.control.members();
                let member = members
                    .iter()
                    .find(|member| member.name == identity.name())
                    .ok_or_else(|| {
                        ApiError::forbidden(format!(
                            "server \"{}\" is no member of this cluster any more",
                            identity.name()
                        ))
                    })?;
                let names = [
                    member.name.clone(),
                    member.api_address.clone(),
                    member.peer_address.clone(),
                ];
                Profile::server(identity.name(), member.id, names)
            }
            Role::Admin | Role::User => {
                return Err(ApiError::forbidden(
                    "the certificate of a person is not renewed; ask an administrator for a new one (`trireme auth kubeconfig`)",
                ));
            }
            Role::Anonymous | Role::System => {
                return Err(ApiError::unauthorized("only the holder of a certificate can renew it"));
            }
        };
        let authorities = self.authorities.present();
        let authority = match identity.role() {
            Role::Server => &authorities.presented,
            _ => &authorities.issuer,
        };
        let certificate = self.issue_by(authority, &profile, csr_pem)?;
        if identity.role() == Role::Admin {
            self.record(identity.user(), &certificate, true).await?;
        }
        Ok(certificate)
    }

    /// Records a person's certificate, so that it appears in the list of certificates.
    async fn record(&self, holder: &str, certificate_pem: &str, is_admin: bool) -> Result<(), ApiError> {
        let (_, end) = certificate_expiry(certificate_pem)?;
        let certificate = IssuedCertificate {
            holder: holder.to_owned(),
            expires_at_seconds: end.as_second(),
            is_admin,
            issuer: details_of_pem(certificate_pem).unwrap_or_default().issuer,
        };
        Ok(self.issued.add(&certificate).await?)
    }

    /// Issues a certificate for a person. Returns it with the time of its expiry, in seconds since 1970.
    pub(crate) async fn certify_user(&self, request: &CreateUserCertificateRequest) -> Result<(String, i64), ApiError> {
        let validity = match request.ttl_seconds {
            0 => USER_VALIDITY_DEFAULT,
            seconds => Duration::from_secs(seconds),
        };
        if validity > USER_VALIDITY_MAX {
            let days = USER_VALIDITY_MAX.as_secs() / 86_400;
            return Err(ApiError::bad_request(format!(
                "a person's certificate cannot be revoked, so it may be valid for at most {days} days"
            )));
        }
        let profile = Profile::user(&request.user, &request.groups, validity)?;
        let certificate = self.issue(&profile, &request.csr_pem)?;
        let (_, end) = certificate_expiry(&certificate)?;
        let is_admin = request.groups.iter().any(|group| group == GROUP_ADMINS);
        self.record(&request.user, &certificate, is_admin).await?;
        tracing::info!(user = request.user, groups = ?request.groups, expires = %end, "issued a person's certificate");
        Ok((certificate, end.as_second()))
    }

    fn issue(&self, profile: &Profile, csr_pem: &str) -> Result<String, ApiError> {
        self.issue_by(&self.authorities.issuer(), profile, csr_pem)
    }

    fn issue_by(&self, authority: &CertificateAuthority, profile: &Profile, csr_pem: &str) -> Result<String, ApiError> {
        let (serial, now) = (self.environment.bytes(), self.environment.timestamp());
        Ok(authority.issue(profile, csr_pem, serial, now)?)
    }
}

fn taken(member: &Member, node: &MemberNode) -> ApiError {
    let what = if member.name == node.name {
        "name"
    } else {
        "peer address"
    };
    ApiError::conflict_other(format!(
        "the {what} of server \"{}\" belongs to server {} (\"{}\", {}); choose another, or remove that one with \
         `trireme cluster remove {}`",
        node.name, member.id, member.name, member.peer_address, member.id
    ))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let complaints = names::dns_subdomain(name);
    match complaints.first() {
        None => Ok(()),
        Some(complaint) => Err(ApiError::bad_request(format!(
            "the name {name:?} cannot be used: {complaint}"
        ))),
    }
}

fn check_address(what: &str, address: &str) -> Result<(), ApiError> {
    let port = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .map(|(_, port)| port);
    if port.is_some_and(|port| port.parse::<u16>().is_ok_and(|port| port > 0)) {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "the {what} address {address:?} must read host:port"
    )))
}
