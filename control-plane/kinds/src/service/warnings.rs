//! Warnings about services: settings that are deprecated or without effect.

use trireme_proto::api::{core::v1::ServiceSpec, meta::v1::ObjectMeta};

use super::{
    EXTERNAL_NAME, HEADLESS,
    validate::{TOPOLOGY_HINTS, TOPOLOGY_MODE},
};

/// Returns the warnings for a stored service.
pub(super) fn warnings(meta: &ObjectMeta, spec: &ServiceSpec) -> Vec<String> {
    let mut found = Vec::new();
    if meta.deletion_timestamp.is_some() {
        return found;
    }
    if meta.annotations.contains_key(TOPOLOGY_HINTS) {
        found.push(format!(
            "metadata.annotations[{TOPOLOGY_HINTS}]: annotation {TOPOLOGY_HINTS} is deprecated, please use \
             {TOPOLOGY_MODE} instead"
        ));
    }
    let is_name = spec.r#type == EXTERNAL_NAME;
    if spec.cluster_ip == HEADLESS {
        for (field, is_set) in [
            ("loadBalancerIP", !spec.load_balancer_ip.is_empty()),
            ("externalIPs", !spec.external_ips.is_empty()),
            ("sessionAffinity", spec.session_affinity != "None"),
        ] {
            if is_set {
                found.push(format!("spec.{field} is ignored for headless services"));
            }
        }
    }
    if is_name && !spec.external_ips.is_empty() {
        found.push("spec.externalIPs is ignored when spec.type is \"ExternalName\"".into());
    }
    if !is_name && !spec.external_name.is_empty() {
        found.push("spec.externalName is ignored when spec.type is not \"ExternalName\"".into());
    }
    found
}
