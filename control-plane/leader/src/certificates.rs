//! Turns the controllers' decisions about certificate requests into writes. Only this side has the authority's key, and knows
//! the permissions of all users.

use std::time::Duration;

use trireme_auth::Authorizer;
use trireme_base::environment::Environment;
use trireme_controllers::certificate_signing::failure;
use trireme_pki::CertificateAuthority;
use trireme_policy::rbac::Access;
use trireme_proto::api::{authentication::v1::UserInfo, certificates::v1::CertificateSigningRequest};
use trireme_world::controller::{CertificateOrder, Write};

/// Returns the write for a decision; `None` if the request may not be approved yet.
pub(super) fn carry_out(
    order: CertificateOrder,
    authorizer: &Authorizer,
    authority: &CertificateAuthority,
    environment: &Environment,
) -> Option<Write> {
    match order {
        CertificateOrder::Approve { username, groups, ways } => {
            let author = UserInfo {
                username,
                groups,
                ..UserInfo::default()
            };
            let may = |part: &str| {
                let access = Access {
                    verb: "create",
                    group: "certificates.k8s.io",
                    resource: "certificatesigningrequests",
                    subresource: part,
                    ..Access::default()
                };
                authorizer.may(&author, access)
            };
            let approved = ways.into_iter().find(|(part, _)| may(part));
            approved.map(|(_, request)| Write::Update(Box::new(request)))
        }
        CertificateOrder::Sign {
            request,
            validity_seconds,
        } => Some(sign(*request, validity_seconds, authority, environment)),
    }
}

fn sign(
    mut request: CertificateSigningRequest,
    validity_seconds: i32,
    authority: &CertificateAuthority,
    environment: &Environment,
) -> Write {
    let validity = Duration::from_secs(u64::try_from(validity_seconds).unwrap_or_default());
    let spec = request.spec.clone().unwrap_or_default();
    let (serial, now) = (environment.bytes(), environment.timestamp());
    match authority.issue_requested(&spec.request, &spec.usages, validity, serial, now) {
        Ok(certificate) => {
            request.status.get_or_insert_default().certificate = certificate.into();
            Write::UpdateStatus(Box::new(request))
        }
        Err(error) => failure(&request, &error.to_string(), environment.now()),
    }
}
