//! Refuses requests for client certificates of groups with all permissions. Nothing could restrict their holders later.

use trireme_kinds::{
    facts::certificates::{CLIENT_SIGNER, RequestedIdentity, unrestricted_group, unrestricted_message},
    object::Object,
};
use trireme_proto::api::certificates::v1::CertificateSigningRequest;

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Refuses such requests.
#[derive(Debug, Clone, Copy)]
pub struct CertificateSubjectRestriction;

impl AdmissionPlugin for CertificateSubjectRestriction {
    fn name(&self) -> &'static str {
        "CertificateSubjectRestriction"
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        _lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let asked = object
            .downcast_ref::<CertificateSigningRequest>()
            .filter(|_| request.operation == Operation::Create)
            .and_then(|asked| asked.spec.as_ref())
            .filter(|spec| spec.signer_name == CLIENT_SIGNER);
        let Some(identity) = asked.and_then(|spec| RequestedIdentity::parse(&spec.request).ok()) else {
            return Ok(());
        };
        match unrestricted_group(&identity) {
            Some(group) => Err(AdmissionError::forbidden(
                request,
                unrestricted_message(CLIENT_SIGNER, group),
            )),
            None => Ok(()),
        }
    }
}
