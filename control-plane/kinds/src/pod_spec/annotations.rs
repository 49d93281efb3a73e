//! Annotations with a meaning for pods: their validation, and the fields that they stand for.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{AppArmorProfile, PodSpec};

use super::mounts::has_backstep;
use crate::facts::pods::MIRROR;

/// Annotation that ranks pods for scale-down.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// Older annotations for seccomp profiles, of the pod and of single containers.
pub(crate) const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
pub(crate) const SECCOMP_OF_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
/// Prefix of older annotations for AppArmor profiles of containers.
pub(crate) const APP_ARMOR_OF_CONTAINER: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Validates the annotations of a pod or template. The path is that of the map.
pub(super) fn validate(annotations: &BTreeMap<String, String>, spec: &PodSpec, errors: &mut FieldErrors) {
    if annotations.is_empty() {
        return;
    }
    let containers = containers(spec);
    for (key, value) in annotations {
        errors.index(key, |errors| match key.as_str() {
            MIRROR if spec.node_name.is_empty() => {
                errors.invalid(value, "must set spec.nodeName if mirror pod annotation is set");
            }
            DELETION_COST if !is_cost(value) => errors.invalid(value, "must be a 32bit integer"),
            key if (key == SECCOMP_OF_POD || key.starts_with(SECCOMP_OF_CONTAINER)) && !is_seccomp(value) => {
                errors.invalid(value, "must be a valid seccomp profile");
            }
            key => {
                let Some(container) = key.strip_prefix(APP_ARMOR_OF_CONTAINER) else {
                    return;
                };
                if !containers.contains(container) {
                    errors.invalid(container, "container not found");
                }
                if !matches!(value.as_str(), "" | "runtime/default" | "unconfined") && !value.starts_with("localhost/")
                {
                    errors.invalid(value, "invalid AppArmor profile name");
                }
            }
        });
    }
}

/// Refuses changes of annotations that decide how a node treats the pod. The path is that of the map.
///
/// A node starts no containers for a mirror pod, so a running pod must not become one.
pub(crate) fn validate_changes(
    new: &BTreeMap<String, String>,
    old: &BTreeMap<String, String>,
    errors: &mut FieldErrors,
) {
    let kind = |key: &str| match key {
        MIRROR => Some("mirror pod annotation"),
        key if key.starts_with(APP_ARMOR_OF_CONTAINER) => Some("AppArmor annotations"),
        _ => None,
    };
    for (key, value) in old {
        if let Some(kind) = kind(key).filter(|_| new.get(key) != Some(value)) {
            errors.index(key, |errors| {
                errors.forbidden(format_args!("may not remove or update {kind}"));
            });
        }
    }
    for key in new.keys().filter(|key| !old.contains_key(*key)) {
        if let Some(kind) = kind(key) {
            errors.index(key, |errors| errors.forbidden(format_args!("may not add {kind}")));
        }
    }
}

/// Gives containers without an AppArmor profile the one that an annotation names. Nodes read only the field.
pub(crate) fn copy_app_armor(annotations: &BTreeMap<String, String>, spec: &mut PodSpec) {
    if annotations.is_empty() || spec.os.as_ref().is_some_and(|os| os.name == "windows") {
        return;
    }
    // Validation comes later. Thousands of containers with one name must not each get a copy of a long annotation.
    let mut seen = BTreeSet::new();
    let containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
    for container in containers.filter(|container| seen.insert(container.name.clone())) {
        let named = annotations.get(&format!("{APP_ARMOR_OF_CONTAINER}{}", container.name));
        if let Some(profile) = named.map(String::as_str).and_then(app_armor_profile) {
            let context = container.security_context.get_or_insert_default();
            context.app_armor_profile.get_or_insert(profile);
        }
    }
}

/// Returns the profile that the value of an annotation names.
fn app_armor_profile(value: &str) -> Option<AppArmorProfile> {
    let (r#type, name) = match value {
        "runtime/default" => ("RuntimeDefault", None),
        "unconfined" => ("Unconfined", None),
        other => ("Localhost", Some(other.strip_prefix("localhost/")?)),
    };
    Some(AppArmorProfile {
        r#type: r#type.to_owned(),
        localhost_profile: name.map(str::to_owned),
    })
}

/// True for a number without plus sign and leading zeros.
fn is_cost(value: &str) -> bool {
    value.parse::<i32>().is_ok() && (value == "0" || !value.starts_with(['+', '0']))
}

fn is_seccomp(value: &str) -> bool {
    match value.strip_prefix("localhost/") {
        Some(path) => !path.starts_with('/') && !has_backstep(path),
        None => ["docker/default", "runtime/default", "unconfined"].contains(&value),
    }
}

/// Returns the names of all containers.
fn containers(spec: &PodSpec) -> BTreeSet<&str> {
    let ephemeral = spec.ephemeral_containers.iter();
    let ephemeral = ephemeral.filter_map(|container| container.ephemeral_container_common.as_ref());
    let all = spec.containers.iter().chain(&spec.init_containers);
    all.map(|container| container.name.as_str())
        .chain(ephemeral.map(|container| container.name.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::Container;

    use super::*;
    use crate::testing::labels;

    #[test]
    fn a_profile_is_copied_once_for_each_name() {
        let container = Container {
            name: "main".into(),
            ..Container::default()
        };
        let mut spec = PodSpec {
            containers: vec![container; 2],
            ..PodSpec::default()
        };
        let key = format!("{APP_ARMOR_OF_CONTAINER}main");
        copy_app_armor(&labels(&[(key.as_str(), "localhost/own")]), &mut spec);
        assert!(spec.containers[0].security_context.is_some());
        assert!(spec.containers[1].security_context.is_none());
    }

    #[test]
    fn annotations_for_nodes_stay_as_they_were() {
        const PROFILE: &str = "container.apparmor.security.beta.kubernetes.io/main";
        for (old, new, expected) in [
            (&[][..], &[("note", "1")][..], ""),
            (&[(MIRROR, "a")], &[(MIRROR, "a"), ("note", "1")], ""),
            (&[("note", "1")], &[], ""),
            (&[], &[(MIRROR, "a")], "may not add mirror pod annotation"),
            (
                &[(MIRROR, "a")],
                &[(MIRROR, "b")],
                "may not remove or update mirror pod annotation",
            ),
            (&[(MIRROR, "a")], &[], "may not remove or update mirror pod annotation"),
            (&[], &[(PROFILE, "unconfined")], "may not add AppArmor annotations"),
            (
                &[(PROFILE, "runtime/default")],
                &[],
                "may not remove or update AppArmor annotations",
            ),
        ] {
            let mut errors = FieldErrors::default();
            validate_changes(&labels(new), &labels(old), &mut errors);
            let found: Vec<String> = errors.into_errors().iter().map(ToString::to_string).collect();
            let is_expected = match expected {
                "" => found.is_empty(),
                expected => found.len() == 1 && found[0].ends_with(expected),
            };
            assert!(is_expected, "{old:?} {new:?}: {found:?}");
        }
    }
}
