//! Classifies resource names: where they are allowed, and whether amounts can be fractional or overcommitted.
//!
//! In Kubernetes, native resources have no domain or one of Kubernetes' own, and all others are extended.

use trireme_apimachinery::field_error::FieldErrors;

use super::{names, report};

/// Prefix of huge pages. The page size follows.
pub(crate) const HUGE_PAGES_PREFIX: &str = "hugepages-";
/// Prefix of requests in quotas.
const REQUESTS_PREFIX: &str = "requests.";

/// Container resources without a domain, besides huge pages.
const OF_CONTAINERS: &[&str] = &["cpu", "ephemeral-storage", "memory"];
/// Resources that count objects.
const COUNTED: &[&str] = &[
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];
/// Sums over pods or claims, only for quotas.
const SUMS: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
];

/// True for huge pages of any size.
pub fn is_huge_pages(name: &str) -> bool {
    name.starts_with(HUGE_PAGES_PREFIX)
}

/// True for resources that a node can overcommit.
pub(crate) fn overcommits(name: &str) -> bool {
    is_native(name) && !is_huge_pages(name)
}

/// True for resources with whole amounts only: objects and devices.
pub(crate) fn is_whole(name: &str) -> bool {
    COUNTED.contains(&name) || is_extended(name)
}

/// True for resources without a domain that a quota can limit.
pub(crate) fn is_quota_resource(name: &str) -> bool {
    let base = name.strip_prefix(REQUESTS_PREFIX).unwrap_or(name);
    OF_CONTAINERS.contains(&name) || COUNTED.contains(&name) || SUMS.contains(&name) || is_huge_pages(base)
}

/// Validates any resource name.
pub(crate) fn resource(name: &str, errors: &mut FieldErrors) {
    let complaints = names::qualified_name(name);
    if complaints.is_empty() && !name.contains('/') && name != "storage" && !is_quota_resource(name) {
        errors.invalid(name, "must be a standard resource type or fully qualified");
    }
    report(name, complaints, errors);
}

/// Validates the name of a container resource.
pub(crate) fn container_resource(name: &str, errors: &mut FieldErrors) {
    resource(name, errors);
    if !name.contains('/') {
        if !OF_CONTAINERS.contains(&name) && !is_huge_pages(name) {
            errors.invalid(name, "must be a standard resource for containers");
        }
    } else if !is_native(name) && !is_extended(name) {
        errors.invalid(name, "doesn't follow extended resource name standard");
    }
}

/// Validates the name of a resource in a quota.
pub(crate) fn quota_resource(name: &str, errors: &mut FieldErrors) {
    resource(name, errors);
    if !name.contains('/') && !is_quota_resource(name) {
        errors.invalid(name, "must be a standard resource for quota");
    }
}

fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Quotas can limit extended resources, so their names must be valid with the prefix too.
pub fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with(REQUESTS_PREFIX)
        && names::qualified_name(&format!("{REQUESTS_PREFIX}{name}")).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_its_places() {
        let good = |check: fn(&str, &mut FieldErrors), name: &str| {
            let mut errors = FieldErrors::default();
            check(name, &mut errors);
            errors.is_empty()
        };
        // Columns: name; allowed for containers, for quotas; whole, overcommitted.
        for (name, container, quota, whole, overcommitted) in [
            ("cpu", true, true, false, true),
            ("storage", false, false, false, true),
            ("hugepages-2Mi", true, true, false, false),
            ("requests.hugepages-2Mi", false, true, false, true),
            ("pods", false, true, true, true),
            ("gpu", false, false, false, true),
            ("example.com/gpu", true, true, true, false),
            ("requests.example.com/gpu", false, true, false, false),
            ("kubernetes.io/batch-cpu", true, true, false, true),
            ("count/deployments.apps", true, true, true, false),
        ] {
            let found = (
                good(container_resource, name),
                good(quota_resource, name),
                is_whole(name),
                overcommits(name),
            );
            assert_eq!(found, (container, quota, whole, overcommitted), "{name}");
        }
    }
}
