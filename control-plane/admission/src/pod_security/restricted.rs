//! Rules that the level `restricted` adds, in the order of Kubernetes.

use trireme_proto::api::core::v1::{SecurityContext, Volume};

use super::{ContainerView, PodView, Violation, baseline::bad_seccomp, counted, quoted};

/// Allowed types of volumes.
const VOLUMES: &[&str] = &[
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// Returns the broken rules.
pub(super) fn check(pod: &PodView<'_>) -> Vec<Violation> {
    let is_linux = pod.is_linux();
    let found = [
        (is_linux && pod.version >= 8).then(|| escalation(pod)).flatten(),
        (is_linux && pod.version >= 22).then(|| capabilities(pod)).flatten(),
        volumes(pod),
        non_root(pod),
        (pod.version >= 23).then(|| root_user(pod)).flatten(),
        (is_linux && pod.version >= 19).then(|| seccomp(pod)).flatten(),
    ];
    found.into_iter().flatten().collect()
}

fn escalation(pod: &PodView<'_>) -> Option<Violation> {
    let is_good = |security: &SecurityContext| security.allow_privilege_escalation == Some(false);
    let names = pod.named(|container| !container.security.is_some_and(is_good))?;
    let detail = format!("{names} must set securityContext.allowPrivilegeEscalation=false");
    Some(Violation::new("allowPrivilegeEscalation != false", detail))
}

fn capabilities(pod: &PodView<'_>) -> Option<Violation> {
    let of = |container: &ContainerView<'_>| {
        let capabilities = container.security.and_then(|security| security.capabilities.clone());
        capabilities.unwrap_or_default()
    };
    let drops_all = |container: &ContainerView<'_>| of(container).drop.iter().any(|name| name == "ALL");
    let forbidden = |container: &ContainerView<'_>| {
        let mut added = of(container).add;
        added.retain(|name| name != "NET_BIND_SERVICE");
        added
    };
    let mut details = Vec::new();
    if let Some(names) = pod.named(|container| !drops_all(container)) {
        details.push(format!("{names} must set securityContext.capabilities.drop=[\"ALL\"]"));
    }
    if let Some(names) = pod.named(|container| !forbidden(container).is_empty()) {
        let mut added: Vec<String> = pod.containers.iter().flat_map(forbidden).collect();
        added.sort();
        added.dedup();
        let added: Vec<&str> = added.iter().map(String::as_str).collect();
        let added = quoted(&added);
        details.push(format!(
            "{names} must not include {added} in securityContext.capabilities.add"
        ));
    }
    (!details.is_empty()).then(|| Violation::new("unrestricted capabilities", details.join("; ")))
}

/// Returns the type of a volume, which is the name of its only field in JSON.
fn type_of(volume: &Volume) -> String {
    let source = serde_json::to_value(&volume.volume_source).unwrap_or_default();
    let first = source.as_object().and_then(|source| source.keys().next().cloned());
    // Kubernetes makes an emptyDir of a volume without source.
    first.unwrap_or_else(|| "emptyDir".to_owned())
}

fn volumes(pod: &PodView<'_>) -> Option<Violation> {
    let all = pod
        .spec
        .volumes
        .iter()
        .map(|volume| (volume.name.as_str(), type_of(volume)));
    let bad: Vec<(&str, String)> = all.filter(|(_, kind)| !VOLUMES.contains(&kind.as_str())).collect();
    let names: Vec<&str> = bad.iter().map(|(name, _)| *name).collect();
    let mut kinds: Vec<&str> = bad.iter().map(|(_, kind)| kind.as_str()).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let detail = || {
        let verb = if names.len() == 1 { "uses" } else { "use" };
        format!(
            "{} {verb} {}",
            counted("volume", &names),
            counted("restricted volume type", &kinds)
        )
    };
    (!bad.is_empty()).then(|| Violation::new("restricted volume types", detail()))
}

/// Returns true if a user namespace makes root in the pod harmless.
fn has_own_users(pod: &PodView<'_>) -> bool {
    pod.version >= 35 && pod.spec.host_users == Some(false)
}

fn non_root(pod: &PodView<'_>) -> Option<Violation> {
    if has_own_users(pod) {
        return None;
    }
    let of_pod = pod
        .spec
        .security_context
        .as_ref()
        .and_then(|security| security.run_as_non_root);
    let of = |container: &ContainerView<'_>| container.security.and_then(|security| security.run_as_non_root);
    let mut details = Vec::new();
    if of_pod == Some(false) {
        details.push("pod must not set securityContext.runAsNonRoot=false".to_owned());
    }
    if let Some(names) = pod.named(|container| of(container) == Some(false)) {
        details.push(format!("{names} must not set securityContext.runAsNonRoot=false"));
    }
    if details.is_empty() && of_pod != Some(true) {
        let names = pod.named(|container| of(container).is_none());
        details.extend(names.map(|names| format!("pod or {names} must set securityContext.runAsNonRoot=true")));
    }
    (!details.is_empty()).then(|| Violation::new("runAsNonRoot != true", details.join(", ")))
}

fn root_user(pod: &PodView<'_>) -> Option<Violation> {
    if has_own_users(pod) {
        return None;
    }
    let of_pod = pod
        .spec
        .security_context
        .as_ref()
        .and_then(|security| security.run_as_user);
    let is_root = |security: &SecurityContext| security.run_as_user == Some(0);
    let names = pod.named(|container| container.security.is_some_and(is_root));
    let setters = (of_pod == Some(0)).then(|| "pod".to_owned()).into_iter().chain(names);
    let details: Vec<String> = setters
        .map(|setter| format!("{setter} must not set runAsUser=0"))
        .collect();
    (!details.is_empty()).then(|| Violation::new("runAsUser=0", details.join(", ")))
}

fn seccomp(pod: &PodView<'_>) -> Option<Violation> {
    let mut details = bad_seccomp(pod);
    let of_pod = pod
        .spec
        .security_context
        .as_ref()
        .and_then(|security| security.seccomp_profile.as_ref());
    if details.is_empty() && of_pod.is_none() {
        let has_profile = |security: &SecurityContext| security.seccomp_profile.is_some();
        let names = pod.named(|container| !container.security.is_some_and(has_profile));
        details.extend(names.map(|names| {
            format!(
                "pod or {names} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\""
            )
        }));
    }
    (!details.is_empty()).then(|| Violation::new("seccompProfile", details.join(", ")))
}
