//! Protects the ConfigMap with the settings of the cluster's network. Without readable ones, the cluster would use the default
//! ranges instead of those that its pods and services have. Likewise, all load balancers would lose their addresses with an
//! unreadable pool.

use trireme_apimachinery::limits;
use trireme_kinds::object::Object;
use trireme_proto::api::core::v1::ConfigMap;

use super::{AdmissionError, AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation};
use crate::network_settings::{NAME, NAMESPACE, NetworkSettings, POOL_KEY, POOL_NAME, parse_pool};

/// Permits no other change of the settings than that of `externalIPs`.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClusterNetwork;

/// Returns the object if it is the cluster's ConfigMap of this name.
fn named_map<'a>(request: &AdmissionRequest, object: &'a dyn Object, name: &str) -> Option<&'a ConfigMap> {
    let is_named = (&*request.key.namespace, &*request.key.name) == (NAMESPACE, name);
    object.downcast_ref::<ConfigMap>().filter(|_| is_named)
}

/// Returns the reason why a pool cannot be read.
fn problem_of_pool(map: &ConfigMap) -> Option<String> {
    let Some(text) = map.data.get(POOL_KEY) else {
        return Some(format!(
            "the key {POOL_KEY:?} is missing; delete the ConfigMap to have no pool"
        ));
    };
    let part = parse_pool(text).err()?;
    let part = &part[..part.floor_char_boundary(limits::FIELD_PATH_BYTES)];
    Some(format!(
        "{part:?} is no range of addresses; write 192.168.1.240-192.168.1.250 or 192.168.2.0/28"
    ))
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
        let pool = named_map(request, object, POOL_NAME).filter(|_| request.operation != Operation::Delete);
        if let Some(problem) = pool.and_then(problem_of_pool) {
            return Err(AdmissionError::forbidden(request, problem));
        }
        let Some(map) = named_map(request, object, NAME) else {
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
            let mut settings = NetworkSettings::parse(&named_map(request, object, NAME)?.data).ok()?;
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
