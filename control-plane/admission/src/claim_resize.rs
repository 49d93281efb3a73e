//! Refuses a larger size for claims whose volumes cannot grow.

use trireme_kinds::{
    object::Object,
    persistent_volume_claim::{requested_size, storage_class},
    validation::quantities,
};
use trireme_proto::api::{
    core::v1::{PersistentVolumeClaim, PersistentVolumeClaimStatus},
    meta::v1::Quantity,
};

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest};

/// Checks the sizes of claims.
#[derive(Debug, Clone, Copy)]
pub struct PersistentVolumeClaimResize;

impl AdmissionPlugin for PersistentVolumeClaimResize {
    fn name(&self) -> &'static str {
        "PersistentVolumeClaimResize"
    }

    fn validate_change(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        old: &dyn Object,
        lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let claims = (object.downcast_ref(), old.downcast_ref());
        let (Some(claim), Some(old)): (Option<&PersistentVolumeClaim>, Option<&PersistentVolumeClaim>) = claims else {
            return Ok(());
        };
        let size = |claim| requested_size(claim).map(|size: &Quantity| quantities::amount(size));
        if size(claim) <= size(old) {
            return Ok(());
        }
        let is_bound = |status: &PersistentVolumeClaimStatus| status.phase == "Bound";
        if !old.status.as_ref().is_some_and(is_bound) {
            let why = "Only bound persistent volume claims can be expanded";
            return Err(AdmissionError::forbidden(request, why));
        }
        let class = storage_class(claim).filter(|class| !class.is_empty() && storage_class(old) == Some(class));
        if class.is_some_and(|class| lookup.can_expand(class)) {
            return Ok(());
        }
        let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support \
                   resize";
        Err(AdmissionError::forbidden(request, why))
    }
}
