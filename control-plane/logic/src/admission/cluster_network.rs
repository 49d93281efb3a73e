//! Protects the ConfigMap with the settings of the cluster's network. Without readable ones, the cluster would use the default
//! ranges instead of those that its pods and services have.

use trireme_proto::api::core::v1::ConfigMap;

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};
use crate::{
    network_settings::{NAME, NAMESPACE, NetworkSettings},
    object::Object,
};

/// Permits no other change of the settings than that of `externalIPs`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClusterNetwork;

/// Returns the object if it holds the settings.
fn settings_map<'a>(request: &AdmissionRequest, object: &'a dyn Object) -> Option<&'a ConfigMap> {
    let is_named = (&*request.key.namespace, &*request.key.name) == (NAMESPACE, NAME);
    object.downcast_ref::<ConfigMap>().filter(|_| is_named)
}

impl AdmissionPlugin for ClusterNetwork {
    fn name(&self) -> &'static str {
        "ClusterNetwork"
    }

    fn validate(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        _lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let Some(map) = settings_map(request, object) else {
            return Ok(());
        };
        match request.operation {
            // Earlier versions made it immutable. Such a one can only be replaced.
            Operation::Delete if map.immutable == Some(true) => Ok(()),
            Operation::Delete => Err(AdmissionError::forbidden(request, "the cluster needs these settings")),
            Operation::Create | Operation::Update | Operation::Connect => NetworkSettings::parse(&map.data)
                .map(drop)
                .map_err(|error| AdmissionError::forbidden(request, error)),
        }
    }

    fn validate_change(
        &self,
        request: &AdmissionRequest,
        object: &dyn Object,
        old: &dyn Object,
        _lookup: &dyn AdmissionLookup,
    ) -> Result<(), AdmissionError> {
        let fixed = |object: &dyn Object| {
            let mut settings = NetworkSettings::parse(&settings_map(request, object)?.data).ok()?;
            settings.external_ips = false;
            Some(settings)
        };
        if fixed(old).is_none_or(|old| Some(old) == fixed(object)) {
            return Ok(());
        }
        let why = "only externalIPs can change; a ServiceCIDR adds a range of cluster IPs";
        Err(AdmissionError::forbidden(request, why))
    }
}
