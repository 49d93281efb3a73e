//! Rejects new objects in namespaces that are missing or being deleted, and the deletion of permanent namespaces.

use trireme_kinds::{is_same, kind::Kind as _, object::Object};
use trireme_proto::api::core::v1::Namespace;

use super::{
    AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionReason, AdmissionRequest, NamespacePhase, Operation,
};

/// Namespaces that the cluster needs. They cannot be deleted.
pub const PERMANENT_NAMESPACES: &[&str] = &["default", "kube-system", "kube-public"];

/// Checks the phase of namespaces.
#[derive(Debug, Clone, Copy)]
pub struct NamespaceLifecycle;

impl AdmissionPlugin for NamespaceLifecycle {
    fn name(&self) -> &'static str {
        "NamespaceLifecycle"
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        _object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let namespace = request.key.namespace.as_str();
        match request.operation {
            Operation::Delete
                if is_same(request.info, &Namespace::INFO)
                    && PERMANENT_NAMESPACES.contains(&request.key.name.as_str()) =>
            {
                Err(AdmissionError::forbidden(request, "this namespace may not be deleted"))
            }
            Operation::Create if request.info.namespaced => match lookup.namespace(namespace) {
                Some(NamespacePhase::Active) => Ok(()),
                Some(NamespacePhase::Terminating) => Err(AdmissionError {
                    reason: AdmissionReason::NamespaceTerminating,
                    ..AdmissionError::forbidden(
                        request,
                        format_args!(
                            "unable to create new content in namespace {namespace} because it is being terminated"
                        ),
                    )
                }),
                None => Err(AdmissionError {
                    reason: AdmissionReason::NotFound,
                    message: format!("namespaces {namespace:?} not found"),
                }),
            },
            Operation::Create | Operation::Update | Operation::Delete | Operation::Connect => Ok(()),
        }
    }
}
