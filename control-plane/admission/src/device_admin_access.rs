//! Refuses administrative access to devices in namespaces without its label. Other schedulers rely on this check.

use trireme_kinds::{facts::device_claims::ADMIN_ACCESS, object::Object};
use trireme_proto::api::resource::v1::{DeviceClaim, ResourceClaim, ResourceClaimTemplate};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};

/// Refuses such claims and their templates.
#[derive(Debug, Clone, Copy)]
pub(super) struct DeviceAdminAccess;

impl AdmissionPlugin for DeviceAdminAccess {
    fn name(&self) -> &'static str {
        "DeviceAdminAccess"
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let devices = devices_of(object).filter(|_| request.operation == Operation::Create);
        let is_wanted = devices
            .into_iter()
            .flat_map(|devices| &devices.requests)
            .filter_map(|wanted| wanted.exactly.as_ref())
            .any(|exactly| exactly.admin_access == Some(true));
        if !is_wanted || lookup.namespace_label(&request.key.namespace, ADMIN_ACCESS) == Some("true") {
            return Ok(());
        }
        let why =
            format!("admin access to devices requires the `{ADMIN_ACCESS}: true` label on the containing namespace");
        Err(AdmissionError::forbidden(request, why))
    }
}

fn devices_of(object: &dyn Object) -> Option<&DeviceClaim> {
    if let Some(claim) = object.downcast_ref::<ResourceClaim>() {
        return claim.spec.as_ref()?.devices.as_ref();
    }
    let template = object.downcast_ref::<ResourceClaimTemplate>()?;
    template.spec.as_ref()?.spec.as_ref()?.devices.as_ref()
}
