//! Lists the certificates of the cluster with their expiry.

use std::{path::PathBuf, sync::Arc};

use futures::future::join_all;
use trireme_base::{limits, status::ApiError};
use trireme_client::Kubeconfig;
use trireme_cluster::{nodes::sessions::NodeSessions, peers::StatusSource};
use trireme_pki::{Authorities, CertificateDetails, CertificateSource, details_of, details_of_pem};
use trireme_proto::{
    api::certificates::v1::CertificateSigningRequest,
    v1::{Certificate, ServerStatusRequest},
};
use trireme_store::Member;

use super::keys::KeysService;

pub(super) const AUTHORITY: &str = "authority";
pub(super) const SERVER: &str = "server";
const ADMINISTRATOR: &str = "administrator";
pub(super) const NODE: &str = "node";
const USER: &str = "user";
/// Kinds in the order of the list.
const KINDS: [&str; 5] = [AUTHORITY, SERVER, ADMINISTRATOR, NODE, USER];

/// Certificates that this server has, and those of the nodes that are connected to it.
pub struct HeldCertificates {
    /// Name of this server.
    pub server: String,
    /// Certificate that this server presents to clients.
    pub certificate: Arc<CertificateSource>,
    /// Kubeconfig with an administrator's certificate.
    pub admin_kubeconfig: PathBuf,
    /// Connected nodes.
    pub sessions: Arc<NodeSessions>,
    /// Authorities that this server trusts.
    pub authorities: Arc<Authorities>,
}

impl HeldCertificates {
    /// Describes the certificates of this server, its administrator and its connected nodes.
    #[must_use]
    pub fn list(&self) -> Vec<Certificate> {
        let own = details_of(&self.certificate.certificate());
        let mut held = vec![described(SERVER, &self.server, own)];
        // The file can be deleted.
        if let Ok(kubeconfig) = Kubeconfig::read(&self.admin_kubeconfig)
            && let Ok(access) =
                kubeconfig.access(None, self.admin_kubeconfig.parent().unwrap_or(&self.admin_kubeconfig))
            && let Some(identity) = access.config.identity
        {
            held.push(described(
                ADMINISTRATOR,
                "admin.kubeconfig",
                details_of_pem(&identity.cert_pem),
            ));
        }
        let nodes = self.sessions.certificates().into_iter();
        held.extend(nodes.map(|(node, (expires_at_seconds, issuer))| Certificate {
            kind: NODE.to_owned(),
            holder: node,
            expires_at_seconds,
            issuer,
            ..Certificate::default()
        }));
        for certificate in &mut held {
            certificate.server.clone_from(&self.server);
        }
        held
    }

    /// Returns the step that this server has taken in a replacement of the authority, and the digest of its newest authority.
    /// The step is 0 if there is no replacement.
    #[must_use]
    pub(crate) fn authority_step(&self) -> (u32, String) {
        match self.authorities.taken(self.certificate.authority().as_ref()) {
            Some((step, newest)) => (step.number(), newest.to_string()),
            None => (0, self.authorities.issuer().digest().to_string()),
        }
    }
}

impl KeysService {
    /// Returns all certificates, ordered by kind and holder.
    pub async fn certificates(&self) -> Result<Vec<Certificate>, ApiError> {
        let authorities = self.authorities.present();
        let authorities = authorities.all();
        let mut all: Vec<Certificate> = authorities
            .iter()
            .map(|authority| described(AUTHORITY, &authority.name(), details_of(authority.certificate_der())))
            .collect();
        all.extend(self.held.list());
        let own = self.control.status().id;
        let members = self.control.members();
        let others = members.iter().filter(|member| member.id != own);
        all.extend(
            join_all(others.map(|member| self.certificates_of(member)))
                .await
                .concat(),
        );
        let issued = self.issued.list().await?.into_iter();
        all.extend(issued.map(|certificate| {
            let kind = if certificate.is_admin { ADMINISTRATOR } else { USER };
            Certificate {
                kind: kind.to_owned(),
                holder: certificate.holder,
                expires_at_seconds: certificate.expires_at_seconds,
                issuer: certificate.issuer,
                ..Certificate::default()
            }
        }));
        all.extend(self.world.read(|world| {
            let requests = world.list::<CertificateSigningRequest>("");
            requests.filter_map(of_request).collect::<Vec<_>>()
        }));
        let rank = |certificate: &Certificate| KINDS.iter().position(|kind| *kind == certificate.kind);
        all.sort_by_cached_key(|certificate| {
            let (holder, server) = (certificate.holder.clone(), certificate.server.clone());
            (rank(certificate), holder, server)
        });
        Ok(all)
    }

    async fn certificates_of(&self, member: &Member) -> Vec<Certificate> {
        let request = ServerStatusRequest {
            with_certificates: true,
        };
        let asked = self.peers.status_of(member, request);
        let error = match tokio::time::timeout(limits::SERVER_STATUS_TIMEOUT, asked).await {
            Ok(Ok(status)) => return status.certificates,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {} ms", limits::SERVER_STATUS_TIMEOUT.as_millis()),
        };
        vec![Certificate {
            kind: SERVER.to_owned(),
            holder: member.name.clone(),
            server: member.name.clone(),
            error,
            ..Certificate::default()
        }]
    }
}

fn described(kind: &str, holder: &str, details: Option<CertificateDetails>) -> Certificate {
    let (details, error) = match details {
        Some(details) => (details, String::new()),
        None => (CertificateDetails::default(), "the certificate is damaged".to_owned()),
    };
    Certificate {
        kind: kind.to_owned(),
        holder: holder.to_owned(),
        names: details.names,
        expires_at_seconds: details.expires_at_seconds,
        issuer: details.issuer,
        error,
        ..Certificate::default()
    }
}

/// Describes the certificate that was signed for a request of the Kubernetes API.
fn of_request(request: &CertificateSigningRequest) -> Option<Certificate> {
    let certificate = &request.status.as_ref()?.certificate;
    let details = details_of_pem(std::str::from_utf8(certificate).ok()?)?;
    let name = request.metadata.as_ref().map_or("", |metadata| &metadata.name);
    let holder = format!("{} (request {name})", details.holder);
    Some(described(USER, &holder, Some(details)))
}
