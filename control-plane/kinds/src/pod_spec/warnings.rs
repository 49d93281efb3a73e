//! Warnings about pods: settings that are valid, but probably wrong or without effect.
//!
//! The messages are those of Kubernetes.

use std::collections::{BTreeMap, BTreeSet};

use trireme_proto::{
    api::{
        core::v1::{PodSpec, SecurityContext},
        meta::v1::{ObjectMeta, Quantity},
    },
    quantity::Amount,
};

use super::annotations::{APP_ARMOR_OF_CONTAINER, SECCOMP_OF_CONTAINER, SECCOMP_OF_POD};
use crate::validation::quantities::amount;

mod containers;
mod scheduling;
mod volumes;

pub(crate) use self::{
    scheduling::{node_term, old_label},
    volumes::{claim, old_systems},
};

/// Returns the warnings for a pod or template. `path` is that of the object with metadata and spec; empty for a pod.
pub(crate) fn warnings(path: &str, meta: &ObjectMeta, spec: &PodSpec) -> Vec<String> {
    let mut found = Vec::new();
    annotations(
        &format!("{path}metadata.annotations"),
        &meta.annotations,
        spec,
        &mut found,
    );
    let path = format!("{path}spec");
    scheduling::warn(&path, spec, &mut found);
    for (index, volume) in spec.volumes.iter().enumerate() {
        volumes::warn(&format!("{path}.volumes[{index}]"), volume, &mut found);
    }
    twice(
        &format!("{path}.hostAliases"),
        "ip",
        spec.host_aliases.iter().map(|alias| &alias.ip),
        &mut found,
    );
    for (index, secret) in spec.image_pull_secrets.iter().enumerate() {
        if secret.name.is_empty() {
            found.push(format!(
                "{path}.imagePullSecrets[{index}].name: invalid empty name \"\""
            ));
        }
    }
    twice(
        &format!("{path}.imagePullSecrets"),
        "name",
        spec.image_pull_secrets.iter().map(|secret| &secret.name),
        &mut found,
    );
    if spec.termination_grace_period_seconds.is_some_and(|seconds| seconds < 0) {
        found.push(format!(
            "{path}.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
        ));
    }
    for (field, list) in [
        ("initContainers", &spec.init_containers),
        ("containers", &spec.containers),
    ] {
        for (index, container) in list.iter().enumerate() {
            containers::warn(&format!("{path}.{field}[{index}]"), container, &mut found);
        }
    }
    containers::ports(&path, spec, &mut found);
    parts("overhead", &path, &spec.overhead, &mut found);
    found
}

/// A deprecated annotation counts only if the field that replaces it is missing.
fn annotations(path: &str, annotations: &BTreeMap<String, String>, spec: &PodSpec, found: &mut Vec<String>) {
    let containers = spec.init_containers.iter().chain(&spec.containers);
    let contexts: BTreeMap<&str, &SecurityContext> = containers
        .filter_map(|container| Some((container.name.as_str(), container.security_context.as_deref()?)))
        .collect();
    let of_pod = spec.security_context.clone().unwrap_or_default();
    for key in annotations.keys() {
        let why = if key == "scheduler.alpha.kubernetes.io/critical-pod" {
            "non-functional in v1.16+; use the \"priorityClassName\" field instead"
        } else if key == "security.alpha.kubernetes.io/sysctls" || key == "security.alpha.kubernetes.io/unsafe-sysctls"
        {
            "non-functional in v1.11+; use the \"sysctls\" field instead"
        } else if let Some(container) = key.strip_prefix(APP_ARMOR_OF_CONTAINER) {
            let context = contexts.get(container);
            if of_pod.app_armor_profile.is_some() || context.is_some_and(|context| context.app_armor_profile.is_some())
            {
                continue;
            }
            "deprecated since v1.30; use the \"appArmorProfile\" field instead"
        } else if key == SECCOMP_OF_POD || key.starts_with(SECCOMP_OF_CONTAINER) {
            let has_field = match key.strip_prefix(SECCOMP_OF_CONTAINER) {
                None => of_pod.seccomp_profile.is_some(),
                Some(container) => contexts
                    .get(container)
                    .is_some_and(|context| context.seccomp_profile.is_some()),
            };
            if has_field {
                continue;
            }
            "non-functional in v1.27+; use the \"seccompProfile\" field instead"
        } else {
            continue;
        };
        found.push(format!("{path}[{key}]: {why}"));
    }
}

/// Warns about duplicate values.
fn twice<'a>(path: &str, field: &str, values: impl Iterator<Item = &'a String>, found: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    for (index, value) in values.enumerate() {
        if !value.is_empty() && !seen.insert(value) {
            found.push(format!("{path}[{index}].{field}: duplicate {field} {value:?}"));
        }
    }
}

/// Warns about fractions of bytes. They come from `m` instead of `M`.
fn parts(field: &str, path: &str, list: &BTreeMap<String, Quantity>, found: &mut Vec<String>) {
    for name in ["ephemeral-storage", "memory", "storage"] {
        let Some(quantity) = list.get(name) else { continue };
        let exact = amount(quantity);
        if Amount::from_units(exact.value(), exact.format()) != exact {
            found.push(format!(
                "{path}.{field}[{name}]: fractional byte value {:?} is invalid, must be an integer",
                quantity.string
            ));
        }
    }
}
