//! Rules of the level `baseline`, in the order of Kubernetes.

use trireme_proto::api::core::v1::{SeLinuxOptions, SeccompProfile};

use super::{PodView, Violation, counted, quoted};

/// Capabilities that containers have by default.
const CAPABILITIES: &[&str] = &[
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Allowed kernel parameters, with the minor version that allowed them.
const SYSCTLS: &[(&str, u32)] = &[
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

/// Allowed types of `SELinux`, with the minor version that allowed them.
const SE_LINUX_TYPES: &[(&str, u32)] = &[
    ("", 0),
    ("container_t", 0),
    ("container_init_t", 0),
    ("container_kvm_t", 0),
    ("container_engine_t", 31),
];

/// Prefix of the annotations that set `AppArmor` profiles in older pods.
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Returns the broken rules. With `is_restricted`, leaves out those that the level `restricted` replaces by stricter ones.
pub(super) fn check(pod: &PodView<'_>, is_restricted: bool) -> Vec<Violation> {
    // In Kubernetes, stricter rules replace these from the version on in which they came.
    let is_replaced = |since: u32| is_restricted && pod.version >= since;
    // The stricter rules about capabilities and seccomp leave out pods for Windows, so these stay for them.
    let is_replaced_for_linux = |since: u32| is_replaced(since) && pod.is_linux();
    let found = [
        app_armor(pod),
        (!is_replaced_for_linux(22)).then(|| capabilities(pod)).flatten(),
        host_namespaces(pod),
        (!is_replaced(0)).then(|| host_paths(pod)).flatten(),
        host_ports(pod),
        (pod.version >= 34).then(|| probe_hosts(pod)).flatten(),
        privileged(pod),
        proc_mount(pod, is_restricted),
        se_linux(pod),
        (!is_replaced_for_linux(19)).then(|| seccomp(pod)).flatten(),
        sysctls(pod),
        host_process(pod),
    ];
    found.into_iter().flatten().collect()
}

fn app_armor(pod: &PodView<'_>) -> Option<Violation> {
    let mut details = Vec::new();
    let security = pod.spec.security_context.as_ref();
    let is_unconfined = |kind: &str| !matches!(kind, "" | "RuntimeDefault" | "Localhost");
    let of_pod = security.and_then(|security| security.app_armor_profile.as_ref());
    if let Some(profile) = of_pod.filter(|profile| is_unconfined(&profile.r#type)) {
        details.push(format!(
            "pod must not set AppArmor profile type to {:?}",
            profile.r#type
        ));
    }
    let is_bad = |container: &super::ContainerView<'_>| {
        let profile = container
            .security
            .and_then(|security| security.app_armor_profile.as_ref());
        profile.is_some_and(|profile| is_unconfined(&profile.r#type))
    };
    if let Some(names) = pod.named(is_bad) {
        details.push(format!("{names} must not set AppArmor profile type to \"Unconfined\""));
    }
    for (name, value) in pod.annotations.into_iter().flatten() {
        let is_allowed = value.is_empty() || value == "runtime/default" || value.starts_with("localhost/");
        if name.starts_with(APP_ARMOR) && !is_allowed {
            details.push(format!(
                "annotation must not set AppArmor profile type to \"{name}={value}\""
            ));
        }
    }
    let plural = if details.len() == 1 { "" } else { "s" };
    (!details.is_empty()).then(|| Violation::new(format!("forbidden AppArmor profile{plural}"), details.join(", ")))
}

fn capabilities(pod: &PodView<'_>) -> Option<Violation> {
    let mut forbidden: Vec<&str> = Vec::new();
    let mut names = Vec::new();
    for container in &pod.containers {
        let added = container.security.and_then(|security| security.capabilities.as_ref());
        let added = added.map_or(&[][..], |capabilities| &capabilities.add);
        let bad: Vec<&str> = added
            .iter()
            .map(String::as_str)
            .filter(|name| !CAPABILITIES.contains(name))
            .collect();
        if !bad.is_empty() {
            names.push(container.name);
            forbidden.extend(bad);
        }
    }
    forbidden.sort_unstable();
    forbidden.dedup();
    let detail = || {
        let names = counted("container", &names);
        format!(
            "{names} must not include {} in securityContext.capabilities.add",
            quoted(&forbidden)
        )
    };
    (!names.is_empty()).then(|| Violation::new("non-default capabilities", detail()))
}

fn host_namespaces(pod: &PodView<'_>) -> Option<Violation> {
    let all = [
        ("hostNetwork=true", pod.spec.host_network),
        ("hostPID=true", pod.spec.host_pid),
        ("hostIPC=true", pod.spec.host_ipc),
    ];
    let set = all.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name);
    let set = set.collect::<Vec<_>>().join(", ");
    (!set.is_empty()).then(|| Violation::new("host namespaces", set))
}

fn host_paths(pod: &PodView<'_>) -> Option<Violation> {
    let volumes = pod.spec.volumes.iter().filter(|volume| {
        let source = volume.volume_source.as_ref();
        source.is_some_and(|source| source.host_path.is_some())
    });
    let names: Vec<&str> = volumes.map(|volume| volume.name.as_str()).collect();
    (!names.is_empty()).then(|| Violation::new("hostPath volumes", counted("volume", &names)))
}

fn host_ports(pod: &PodView<'_>) -> Option<Violation> {
    let names = pod.named(|container| container.ports.iter().any(|port| port.host_port != 0))?;
    let ports = pod.containers.iter().flat_map(|container| container.ports);
    let mut ports: Vec<i32> = ports.map(|port| port.host_port).filter(|port| *port != 0).collect();
    ports.sort_unstable();
    ports.dedup();
    let noun = if ports.len() == 1 { "hostPort" } else { "hostPorts" };
    let verb = if names.starts_with("containers") { "use" } else { "uses" };
    let ports: Vec<String> = ports.iter().map(ToString::to_string).collect();
    Some(Violation::new(
        "hostPort",
        format!("{names} {verb} {noun} {}", ports.join(", ")),
    ))
}

fn probe_hosts(pod: &PodView<'_>) -> Option<Violation> {
    let names = pod.named(|container| {
        let of_probes = container
            .probes
            .iter()
            .flatten()
            .filter_map(|probe| probe.handler.as_ref());
        let of_probes = of_probes.flat_map(|handler| {
            let http = handler.http_get.as_ref().map(|action| action.host.as_str());
            http.into_iter()
                .chain(handler.tcp_socket.as_ref().map(|action| action.host.as_str()))
        });
        let hooks = container
            .lifecycle
            .into_iter()
            .flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]);
        let of_hooks = hooks.flatten().flat_map(|handler| {
            let http = handler.http_get.as_ref().map(|action| action.host.as_str());
            http.into_iter()
                .chain(handler.tcp_socket.as_ref().map(|action| action.host.as_str()))
        });
        of_probes.chain(of_hooks).any(|host| !host.is_empty())
    })?;
    let detail = format!("{names} must not set a host in probes or lifecycle hooks");
    Some(Violation::new("probe or lifecycle host", detail))
}

fn privileged(pod: &PodView<'_>) -> Option<Violation> {
    let is_bad = |security: &trireme_proto::api::core::v1::SecurityContext| security.privileged == Some(true);
    let names = pod.named(|container| container.security.is_some_and(is_bad))?;
    let detail = format!("{names} must not set securityContext.privileged=true");
    Some(Violation::new("privileged", detail))
}

fn proc_mount(pod: &PodView<'_>, is_restricted: bool) -> Option<Violation> {
    // A user namespace makes it harmless enough for `baseline`.
    if !is_restricted && pod.version >= 35 && pod.spec.host_users == Some(false) {
        return None;
    }
    let kind = |container: &super::ContainerView<'_>| {
        let kind = container.security.and_then(|security| security.proc_mount.clone());
        kind.filter(|kind| kind != "Default")
    };
    let names = pod.named(|container| kind(container).is_some())?;
    let mut kinds: Vec<String> = pod.containers.iter().filter_map(kind).collect();
    kinds.sort();
    kinds.dedup();
    let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();
    let detail = format!("{names} must not set securityContext.procMount to {}", quoted(&kinds));
    Some(Violation::new("procMount", detail))
}

fn se_linux(pod: &PodView<'_>) -> Option<Violation> {
    let is_allowed = |kind: &str| {
        let mut types = SE_LINUX_TYPES.iter();
        types.any(|(allowed, since)| *allowed == kind && *since <= pod.version)
    };
    let is_bad =
        |options: &SeLinuxOptions| !is_allowed(&options.r#type) || !options.user.is_empty() || !options.role.is_empty();
    let of_pod = pod.spec.security_context.as_ref();
    let of_pod = of_pod.and_then(|security| security.se_linux_options.as_ref());
    let names = pod.named(|container| {
        let options = container
            .security
            .and_then(|security| security.se_linux_options.as_ref());
        options.is_some_and(is_bad)
    });
    let setters = of_pod.filter(|options| is_bad(options)).map(|_| "pod".to_owned());
    let setters: Vec<String> = setters.into_iter().chain(names).collect();
    let detail = || format!("{} set forbidden securityContext.seLinuxOptions", setters.join(" and "));
    (!setters.is_empty()).then(|| Violation::new("seLinuxOptions", detail()))
}

/// Returns true for a profile that is set and gives no protection.
pub(super) fn is_unconfined(profile: &SeccompProfile) -> bool {
    !matches!(profile.r#type.as_str(), "RuntimeDefault" | "Localhost")
}

/// Returns who sets a forbidden seccomp profile.
pub(super) fn bad_seccomp(pod: &PodView<'_>) -> Vec<String> {
    let of_pod = pod.spec.security_context.as_ref();
    let of_pod = of_pod.and_then(|security| security.seccomp_profile.as_ref());
    let of_pod = of_pod
        .filter(|profile| is_unconfined(profile))
        .map(|_| "pod".to_owned());
    let names = pod.named(|container| {
        let profile = container
            .security
            .and_then(|security| security.seccomp_profile.as_ref());
        profile.is_some_and(is_unconfined)
    });
    let setters = of_pod.into_iter().chain(names);
    let detail = |setter| format!("{setter} must not set securityContext.seccompProfile.type to \"Unconfined\"");
    setters.map(detail).collect()
}

fn seccomp(pod: &PodView<'_>) -> Option<Violation> {
    let details = bad_seccomp(pod);
    (!details.is_empty()).then(|| Violation::new("seccompProfile", details.join(", ")))
}

fn sysctls(pod: &PodView<'_>) -> Option<Violation> {
    let set = pod.spec.security_context.as_ref();
    let set = set.map_or(&[][..], |security| &security.sysctls);
    let is_allowed = |name: &str| {
        let mut allowed = SYSCTLS.iter();
        allowed.any(|(allowed, since)| *allowed == name && *since <= pod.version)
    };
    let forbidden = set
        .iter()
        .map(|sysctl| sysctl.name.as_str())
        .filter(|name| !is_allowed(name));
    let forbidden = forbidden.collect::<Vec<_>>().join(", ");
    (!forbidden.is_empty()).then(|| Violation::new("forbidden sysctls", forbidden))
}

fn host_process(pod: &PodView<'_>) -> Option<Violation> {
    let of_pod = pod.spec.security_context.as_ref();
    let of_pod = of_pod.and_then(|security| security.windows_options.as_ref());
    let of_pod = of_pod
        .filter(|options| options.host_process == Some(true))
        .map(|_| "pod".to_owned());
    let names = pod.named(|container| {
        let options = container
            .security
            .and_then(|security| security.windows_options.as_ref());
        options.is_some_and(|options| options.host_process == Some(true))
    });
    let setters: Vec<String> = of_pod.into_iter().chain(names).collect();
    let detail = || {
        format!(
            "{} must not set securityContext.windowsOptions.hostProcess=true",
            setters.join(" and ")
        )
    };
    (!setters.is_empty()).then(|| Violation::new("hostProcess", detail()))
}
