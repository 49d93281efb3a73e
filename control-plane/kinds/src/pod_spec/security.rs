//! Validates security contexts of pods and containers.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::core::v1::{
    AppArmorProfile, PodSecurityContext, PodSpec, SeccompProfile, SecurityContext, Sysctl,
    WindowsSecurityContextOptions,
};

use super::{mounts::has_backstep, place::Place};
use crate::validation::{in_range, names, one_of, report};

/// Kernel settings with a separate value in each pod, unless it uses the host's IPC namespace.
const OF_COMMUNICATION: &[&str] = &["fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"];
/// Prefix of kernel settings with a separate value in each pod, unless it uses the host's network.
const OF_NETWORK: &str = "net.";

/// Validates the security context of a pod. The path is that of the pod's spec.
pub(super) fn of_pod(spec: &PodSpec, errors: &mut FieldErrors) {
    if spec.share_process_namespace == Some(true) && spec.host_pid {
        errors.field("shareProcessNamespace", |errors| {
            errors.invalid(true, "ShareProcessNamespace and HostPID cannot both be enabled");
        });
    }
    if spec.host_users == Some(false) {
        for (field, shared) in [
            ("hostNetwork", spec.host_network),
            ("hostPID", spec.host_pid),
            ("hostIPC", spec.host_ipc),
        ] {
            if shared {
                errors.field(field, |errors| errors.forbidden("when `hostUsers` is false"));
            }
        }
    }
    if let Some(context) = &spec.security_context {
        errors.field("securityContext", |errors| pod_context(context, spec, errors));
    }
}

/// Validates the security context of a container. The path is that of the context.
pub(super) fn of_container(context: &SecurityContext, place: &Place<'_>, errors: &mut FieldErrors) {
    ids(
        &[("runAsUser", context.run_as_user), ("runAsGroup", context.run_as_group)],
        errors,
    );
    if let Some(mount) = &context.proc_mount {
        errors.field("procMount", |errors| {
            one_of(mount, &["Default", "Unmasked"], errors);
            if mount == "Unmasked" && place.spec.host_users != Some(false) {
                errors.invalid(mount, "`hostUsers` must be false to use `Unmasked`");
            }
        });
    }
    profiles(
        context.seccomp_profile.as_ref(),
        context.app_armor_profile.as_ref(),
        errors,
    );
    windows(context.windows_options.as_ref(), place.os(), errors);
    if context.allow_privilege_escalation == Some(false) {
        let mut added = context.capabilities.iter().flat_map(|capabilities| &capabilities.add);
        let is_admin = added.any(|name| name == "CAP_SYS_ADMIN");
        errors.field("allowPrivilegeEscalation", |errors| {
            if context.privileged == Some(true) {
                errors.invalid(
                    false,
                    "cannot set `allowPrivilegeEscalation` to false and `privileged` to true",
                );
            }
            if is_admin {
                errors.invalid(
                    false,
                    "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN",
                );
            }
        });
    }
}

fn pod_context(context: &PodSecurityContext, spec: &PodSpec, errors: &mut FieldErrors) {
    ids(
        &[
            ("runAsUser", context.run_as_user),
            ("runAsGroup", context.run_as_group),
            ("fsGroup", context.fs_group),
        ],
        errors,
    );
    errors.field("supplementalGroups", |errors| {
        for (index, id) in context.supplemental_groups.iter().enumerate() {
            errors.index(index, |errors| in_range(*id, 0, i64::from(i32::MAX), errors));
        }
    });
    for (field, value, supported) in [
        (
            "fsGroupChangePolicy",
            &context.fs_group_change_policy,
            ["Always", "OnRootMismatch"],
        ),
        (
            "supplementalGroupsPolicy",
            &context.supplemental_groups_policy,
            ["Merge", "Strict"],
        ),
        (
            "seLinuxChangePolicy",
            &context.se_linux_change_policy,
            ["MountOption", "Recursive"],
        ),
    ] {
        if let Some(value) = value {
            errors.field(field, |errors| one_of(value, &supported, errors));
        }
    }
    errors.field("sysctls", |errors| sysctls(&context.sysctls, spec, errors));
    profiles(
        context.seccomp_profile.as_ref(),
        context.app_armor_profile.as_ref(),
        errors,
    );
    windows(
        context.windows_options.as_ref(),
        spec.os.as_ref().map(|os| os.name.as_str()),
        errors,
    );
}

fn ids(ids: &[(&str, Option<i64>)], errors: &mut FieldErrors) {
    for (field, id) in ids {
        if let Some(id) = id {
            errors.field(field, |errors| in_range(*id, 0, i64::from(i32::MAX), errors));
        }
    }
}

fn sysctls(sysctls: &[Sysctl], spec: &PodSpec, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, sysctl) in sysctls.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("name", |errors| match sysctl.name.as_str() {
                "" => errors.required(""),
                name => {
                    report(name, names::sysctl_name(name), errors);
                    if !seen.insert(name) {
                        errors.duplicate(name);
                    }
                    let name = name.replace('/', ".");
                    if spec.host_network && name.starts_with(OF_NETWORK) {
                        errors.invalid(&name, "sysctl not allowed with host net enabled");
                    }
                    if spec.host_ipc && OF_COMMUNICATION.iter().any(|prefix| name.starts_with(prefix)) {
                        errors.invalid(&name, "sysctl not allowed with host ipc enabled");
                    }
                }
            });
        });
    }
}

/// Validates seccomp and AppArmor profiles.
fn profiles(seccomp: Option<&SeccompProfile>, app_armor: Option<&AppArmorProfile>, errors: &mut FieldErrors) {
    if let Some(profile) = seccomp {
        errors.field("seccompProfile", |errors| {
            let path = profile.localhost_profile.as_deref();
            profile_of(&profile.r#type, path, "seccomp", errors);
            if let Some(path) = path.filter(|_| profile.r#type == "Localhost") {
                errors.field("localhostProfile", |errors| {
                    if path.starts_with('/') {
                        errors.invalid(path, "must be a relative path");
                    }
                    if has_backstep(path) {
                        errors.invalid(path, "must not contain '..'");
                    }
                });
            }
        });
    }
    if let Some(profile) = app_armor {
        errors.field("appArmorProfile", |errors| {
            let path = profile.localhost_profile.as_deref();
            profile_of(&profile.r#type, path, "AppArmor", errors);
            if let Some(path) = path.filter(|_| profile.r#type == "Localhost") {
                errors.field("localhostProfile", |errors| {
                    if path.trim() != path {
                        errors.invalid(path, "must not be padded with whitespace");
                    } else if path.is_empty() {
                        errors.required("must be set when AppArmor type is Localhost");
                    }
                    if path.len() > limits::PROFILE_NAME_BYTES {
                        errors.too_long(limits::PROFILE_NAME_BYTES);
                    }
                });
            }
        });
    }
}

fn profile_of(r#type: &str, path: Option<&str>, system: &str, errors: &mut FieldErrors) {
    errors.field("type", |errors| {
        one_of(r#type, &["Localhost", "RuntimeDefault", "Unconfined"], errors);
    });
    errors.field("localhostProfile", |errors| match (r#type, path) {
        ("Localhost", None) => errors.required(format_args!("must be set when {system} type is Localhost")),
        ("Localhost", Some(_)) | (_, None) => {}
        (_, Some(path)) => errors.invalid(path, format_args!("can only be set when {system} type is Localhost")),
    });
}

fn windows(options: Option<&WindowsSecurityContextOptions>, os: Option<&str>, errors: &mut FieldErrors) {
    let Some(options) = options else { return };
    errors.field("windowsOptions", |errors| {
        if os == Some("linux") {
            errors.forbidden("windows options cannot be set for a linux pod");
        }
        if let Some(name) = &options.gmsa_credential_spec_name {
            errors.field("gmsaCredentialSpecName", |errors| {
                report(name, names::dns_subdomain(name), errors);
            });
        }
    });
}
