//! Permissions for signers: who may approve requests for certificates, sign them, and vouch for a signer's authorities.

use trireme_auth::Permit;
use trireme_base::status::ApiError;
use trireme_kinds::{cluster_trust_bundle::signer_of, object::Object};
use trireme_policy::rbac::{Access, is_only_released};
use trireme_proto::api::certificates::{v1::CertificateSigningRequest, v1beta1::ClusterTrustBundle};

/// Refuses to approve or sign a certificate if the client may not do so for its signer. `verb` is `approve` or `sign`.
pub(super) fn refuse_request(permit: &Permit, object: &dyn Object, verb: &str) -> Result<(), ApiError> {
    let request = object.downcast_ref::<CertificateSigningRequest>();
    let signer = request.and_then(|request| request.spec.as_ref());
    let signer = signer.map_or("", |spec| &spec.signer_name);
    if may(permit, verb, signer) {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} requests with signerName \"{signer}\"");
    Err(ApiError::forbidden_object(object.info(), &object.metadata().name, why))
}

/// Refuses a new or changed trust bundle if the client may not attest for its signer. Objects of other kinds pass.
pub(super) fn refuse_bundle(permit: &Permit, object: &dyn Object, old: Option<&dyn Object>) -> Result<(), ApiError> {
    let bundle = object.downcast_ref::<ClusterTrustBundle>();
    let signer = bundle.map_or("", signer_of);
    if signer.is_empty() || old.is_some_and(|old| is_only_released(object, old)) || may(permit, "attest", signer) {
        return Ok(());
    }
    let why = format!("user not permitted to attest for signerName \"{signer}\"");
    Err(ApiError::forbidden_object(object.info(), &object.metadata().name, why))
}

/// Returns true if the client has the permission for the signer, or for all signers of its domain.
fn may(permit: &Permit, verb: &str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    let may = |name: &str| {
        permit.identity().may(Access {
            verb,
            group: "certificates.k8s.io",
            resource: "signers",
            name,
            ..Access::default()
        })
    };
    permit.request_info().is_none() || may(signer) || may(&format!("{domain}/*"))
}
