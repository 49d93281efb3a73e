//! Converts between the agent's runtime types and CRI messages.

use super::super::{
    ContainerConfig, ContainerInfo, ContainerState, Device, DiskUse, HandlerFeatures, LABEL_CONTAINER_NAME, LABEL_NODE,
    LABEL_POD_NAME, LABEL_POD_NAMESPACE, LABEL_POD_UID, PortMapping, Propagation, Resources, RuntimeFeatures,
    SandboxConfig, SandboxInfo, SandboxState, Security, SecurityProfile,
};
use super::termination;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;
use trireme_node_base::cgroups::{
    CPU_PERIOD_MICROS, GroupDriver, GroupVersion, Hierarchies, agent_group, cpu_quota_micros, cpu_shares,
};
use trireme_node_base::limits::{IDS_PER_POD, STATUS_GROUPS_MAX};
use trireme_node_base::paths::log_file_name;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::Moment;
use trireme_proto::api::core::v1::LinuxContainerUser;
use trireme_proto::cri::v1 as cri;

/// Annotation with the image name from the pod. The runtime may list another name of the image.
const ANNOTATION_IMAGE: &str = "trireme.io/image";
/// Annotation with the number of a container's run, by the kubelet's name. The number that is part of the runtime's own name can be
/// higher, see [`rename`].
const ANNOTATION_ATTEMPT: &str = "io.kubernetes.container.restartCount";
/// Label that hands a container to containerd's restart monitor. From an image, it can run a program on the node (CVE-2026-53488).
const LABEL_RESTART: &str = "containerd.io/restart.status";
/// Distance between the numbers that one run can have in the runtime's names.
const RENAME_STEP: u32 = 1 << 20;
/// Kernel files hidden from unprivileged containers, because they expose information about the host.
const MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    // Counters of the processor's energy use let a container infer the keys of other programs.
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// Kernel files that are read-only for unprivileged containers, because they change the host.
const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// User and group of the pause process, as in Kubernetes' pause image. A container that shares its user and sees it can read its
/// `/proc`, which has no masks.
const PAUSE_ID: i64 = 65_535;

/// Exit code of a container if the runtime does not report it.
const UNTOLD_EXIT_CODE: i32 = 137;

pub(super) fn image_spec(image: &str) -> cri::ImageSpec {
    cri::ImageSpec {
        image: image.to_owned(),
        ..Default::default()
    }
}

/// Returns a container's id, and the size of what it has written to its root file system.
pub(super) fn writable_layer(stats: cri::ContainerStats) -> Option<(String, DiskUse)> {
    let layer = stats.writable_layer?;
    let used = DiskUse {
        bytes: layer.used_bytes.map_or(0, |used| used.value),
        inodes: layer.inodes_used.map_or(0, |used| used.value),
    };
    Some((stats.attributes?.id, used))
}

fn labels(pod: &PodIdentity, node: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        (LABEL_POD_NAME.to_owned(), pod.name.clone()),
        (LABEL_POD_NAMESPACE.to_owned(), pod.namespace.clone()),
        (LABEL_POD_UID.to_owned(), pod.uid.clone()),
        (LABEL_NODE.to_owned(), node.to_owned()),
    ])
}

fn identity(labels: &BTreeMap<String, String>) -> PodIdentity {
    let label = |key: &str| labels.get(key).cloned().unwrap_or_default();
    PodIdentity {
        namespace: label(LABEL_POD_NAMESPACE),
        name: label(LABEL_POD_NAME),
        uid: label(LABEL_POD_UID),
    }
}

fn namespaces(config: &SandboxConfig, of_container: bool) -> cri::NamespaceOption {
    let shared = |host: bool| {
        if host {
            cri::NamespaceMode::Node
        } else {
            cri::NamespaceMode::Pod
        }
    };
    let pid = if config.host_pid {
        cri::NamespaceMode::Node
    } else if config.shared_pid || !of_container {
        cri::NamespaceMode::Pod
    } else {
        cri::NamespaceMode::Container
    };
    let ids = id_mappings(config);
    cri::NamespaceOption {
        network: shared(config.host_network).into(),
        pid: pid.into(),
        ipc: shared(config.host_ipc).into(),
        userns_options: (!ids.is_empty()).then(|| cri::UserNamespace {
            mode: cri::NamespaceMode::Pod.into(),
            uids: ids.clone(),
            gids: ids,
        }),
        ..Default::default()
    }
}

/// Returns the host's ids of a pod's users and groups; nothing if they are the same.
fn id_mappings(config: &SandboxConfig) -> Vec<cri::IdMapping> {
    let mapping = config.user_ids.map(|first| cri::IdMapping {
        host_id: first,
        container_id: 0,
        length: IDS_PER_POD,
    });
    mapping.into_iter().collect()
}

/// Returns the namespaces of a container.
fn of_container(sandbox: &SandboxConfig, config: &ContainerConfig) -> cri::NamespaceOption {
    let own = namespaces(sandbox, true);
    match &config.process_target {
        // All containers of such a pod see the same processes anyway.
        Some(target) if !sandbox.host_pid && !sandbox.shared_pid => cri::NamespaceOption {
            pid: cri::NamespaceMode::Target.into(),
            target_id: target.clone(),
            ..own
        },
        _ => own,
    }
}

fn security_profile(profile: &SecurityProfile) -> cri::SecurityProfile {
    use cri::security_profile::ProfileType;
    let (profile_type, localhost_ref) = match profile {
        SecurityProfile::Unconfined => (ProfileType::Unconfined, String::new()),
        SecurityProfile::RuntimeDefault => (ProfileType::RuntimeDefault, String::new()),
        SecurityProfile::Localhost(path) => (ProfileType::Localhost, path.display().to_string()),
    };
    cri::SecurityProfile {
        profile_type: profile_type.into(),
        localhost_ref,
    }
}

pub(super) fn sandbox_config(config: &SandboxConfig, node: &str) -> cri::PodSandboxConfig {
    let security = cri::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(config, false)),
        privileged: config.privileged,
        // Only the pause program runs there.
        run_as_user: Some(cri::Int64Value { value: PAUSE_ID }),
        run_as_group: Some(cri::Int64Value { value: PAUSE_ID }),
        seccomp: Some(security_profile(&SecurityProfile::RuntimeDefault)),
        ..Default::default()
    };
    let has_dns = !(config.dns.servers.is_empty() && config.dns.searches.is_empty() && config.dns.options.is_empty());
    cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: config.pod.name.clone(),
            uid: config.pod.uid.clone(),
            namespace: config.pod.namespace.clone(),
            attempt: config.attempt,
        }),
        // With the host's network, the pod keeps the host's name.
        hostname: if config.host_network {
            String::new()
        } else {
            config.hostname.clone()
        },
        log_directory: config.log_directory.display().to_string(),
        dns_config: has_dns.then(|| cri::DnsConfig {
            servers: config.dns.servers.clone(),
            searches: config.dns.searches.clone(),
            options: config.dns.options.clone(),
        }),
        port_mappings: config.ports.iter().map(port_mapping).collect(),
        labels: labels(&config.pod, node),
        annotations: config.annotations.clone(),
        linux: Some(cri::LinuxPodSandboxConfig {
            cgroup_parent: cgroup_parent(config, node),
            security_context: Some(security),
            sysctls: config.sysctls.clone(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns the control group of the pod, or the agent's own.
fn cgroup_parent(config: &SandboxConfig, node: &str) -> String {
    if config.cgroup_parent.is_empty() {
        format!("/{}", agent_group(node))
    } else {
        config.cgroup_parent.clone()
    }
}

fn port_mapping(port: &PortMapping) -> cri::PortMapping {
    let protocol = match port.protocol.as_str() {
        "UDP" => cri::Protocol::Udp,
        "SCTP" => cri::Protocol::Sctp,
        _ => cri::Protocol::Tcp,
    };
    cri::PortMapping {
        protocol: protocol.into(),
        container_port: port.container_port.into(),
        host_port: port.host_port.into(),
        host_ip: port.host_ip.clone(),
    }
}

pub(super) fn container_config(sandbox: &SandboxConfig, config: &ContainerConfig, node: &str) -> cri::ContainerConfig {
    let mut labels = labels(&sandbox.pod, node);
    labels.insert(LABEL_CONTAINER_NAME.to_owned(), config.name.clone());
    // This replaces the image's label, and containerd drops empty ones.
    labels.insert(LABEL_RESTART.to_owned(), String::new());
    let (env, cdi_devices) = (config.env.iter(), config.cdi_devices.iter());
    // Files on the volumes keep their owners, as the pod sees them.
    let ids = id_mappings(sandbox);
    let mounts = config.mounts.iter().map(|mount| cri::Mount {
        container_path: mount.container_path.clone(),
        host_path: mount.host_path.display().to_string(),
        readonly: mount.read_only,
        recursive_read_only: mount.recursive_read_only,
        propagation: propagation(mount.propagation).into(),
        uid_mappings: ids.clone(),
        gid_mappings: ids.clone(),
        ..Default::default()
    });
    let message = config.termination_message.as_ref();
    let message_mount = message.map(|message| cri::Mount {
        container_path: message.container_path.clone(),
        host_path: message.host_path.display().to_string(),
        uid_mappings: ids.clone(),
        gid_mappings: ids.clone(),
        ..Default::default()
    });
    let mut annotations = config.annotations.clone();
    annotations.extend(message.map(termination::annotations).unwrap_or_default());
    annotations.insert(ANNOTATION_IMAGE.to_owned(), config.image.clone());
    annotations.insert(ANNOTATION_ATTEMPT.to_owned(), config.attempt.to_string());
    cri::ContainerConfig {
        metadata: Some(cri::ContainerMetadata {
            name: config.name.clone(),
            attempt: config.attempt,
        }),
        image: Some(image_spec(config.image_id.as_ref().unwrap_or(&config.image))),
        command: config.command.clone(),
        args: config.args.clone(),
        working_dir: config.working_dir.clone(),
        envs: env
            .map(|(key, value)| cri::KeyValue {
                key: key.clone(),
                value: value.clone().into_bytes().into(),
            })
            .collect(),
        mounts: mounts.chain(message_mount).collect(),
        devices: config.devices.iter().map(device).collect(),
        cdi_devices: cdi_devices.map(|name| cri::CdiDevice { name: name.clone() }).collect(),
        labels,
        annotations,
        log_path: format!("{}/{}", config.name, log_file_name(config.attempt)),
        stdin: config.stdin,
        stdin_once: config.stdin_once,
        tty: config.tty,
        linux: Some(cri::LinuxContainerConfig {
            resources: Some(resources(&config.resources)),
            security_context: Some(security(of_container(sandbox, config), &config.security)),
        }),
        ..Default::default()
    }
}

fn device(device: &Device) -> cri::Device {
    cri::Device {
        container_path: device.container_path.clone(),
        host_path: device.host_path.display().to_string(),
        permissions: device.permissions.clone(),
    }
}

fn propagation(propagation: Propagation) -> cri::MountPropagation {
    match propagation {
        Propagation::None => cri::MountPropagation::PropagationPrivate,
        Propagation::HostToContainer => cri::MountPropagation::PropagationHostToContainer,
        Propagation::Bidirectional => cri::MountPropagation::PropagationBidirectional,
    }
}

/// Settings of cgroup v2. If memory runs out, the kernel ends the whole container: one that lost a process may hang.
/// No container swaps, as with the kubelet's `NoSwap`.
fn unified_settings() -> BTreeMap<String, String> {
    static SETTINGS: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
        let (hierarchies, mut settings) = (Hierarchies::of_machine(), BTreeMap::new());
        if hierarchies.version() == GroupVersion::V2 {
            settings.insert("memory.oom.group".to_owned(), "1".to_owned());
            // The runtime fails if the kernel lacks the file. The top group never has it.
            let mut groups = std::fs::read_dir(trireme_node_base::cgroups::ROOT)
                .into_iter()
                .flatten()
                .flatten();
            if groups.any(|group| group.path().join("memory.swap.max").exists()) {
                settings.insert("memory.swap.max".to_owned(), "0".to_owned());
            }
        }
        settings
    });
    SETTINGS.clone()
}

pub(super) fn resources(resources: &Resources) -> cri::LinuxContainerResources {
    cri::LinuxContainerResources {
        cpu_period: CPU_PERIOD_MICROS,
        cpu_quota: cpu_quota_micros(resources.cpu_limit_millis),
        cpu_shares: cpu_shares(resources.cpu_request_millis),
        memory_limit_in_bytes: resources.memory_limit_bytes,
        oom_score_adj: resources.oom_score_adjustment,
        unified: unified_settings(),
        ..Default::default()
    }
}

fn security(namespaces: cri::NamespaceOption, security: &Security) -> cri::LinuxContainerSecurityContext {
    let texts = |paths: &[&str]| paths.iter().map(|path| (*path).to_owned()).collect();
    let number = |value: i64| cri::Int64Value { value };
    let groups_policy = if security.strict_groups {
        cri::SupplementalGroupsPolicy::Strict
    } else {
        cri::SupplementalGroupsPolicy::Merge
    };
    let sees_all = security.privileged || security.unmasked_proc;
    cri::LinuxContainerSecurityContext {
        capabilities: Some(cri::Capability {
            add_capabilities: security.capabilities_add.clone(),
            drop_capabilities: security.capabilities_drop.clone(),
            ..Default::default()
        }),
        privileged: security.privileged,
        namespace_options: Some(namespaces),
        run_as_user: security.run_as_user.map(number),
        run_as_username: security.run_as_user_name.clone(),
        run_as_group: security.run_as_group.map(number),
        readonly_rootfs: security.read_only_root,
        supplemental_groups: security.supplemental_groups.clone(),
        supplemental_groups_policy: groups_policy.into(),
        no_new_privs: security.no_new_privileges,
        masked_paths: if sees_all { Vec::new() } else { texts(&MASKED_PATHS) },
        readonly_paths: if sees_all { Vec::new() } else { texts(&READ_ONLY_PATHS) },
        seccomp: Some(security_profile(&security.seccomp)),
        apparmor: security.app_armor.as_ref().map(security_profile),
        ..Default::default()
    }
}

pub(super) fn sandbox_state(state: i32) -> SandboxState {
    if state == i32::from(cri::PodSandboxState::SandboxReady) {
        SandboxState::Ready
    } else {
        SandboxState::NotReady
    }
}

pub(super) fn sandbox_addresses(status: Option<&cri::PodSandboxStatus>) -> Vec<IpAddr> {
    let network = status.and_then(|status| status.network.as_ref());
    let texts = network.into_iter().flat_map(|network| {
        std::iter::once(&network.ip).chain(network.additional_ips.iter().map(|address| &address.ip))
    });
    texts.filter_map(|text| text.parse().ok()).collect()
}

/// Describes a sandbox without its addresses, which only its status has.
pub(super) fn sandbox_info(listed: cri::PodSandbox) -> SandboxInfo {
    SandboxInfo {
        pod: identity(&listed.labels),
        attempt: listed.metadata.map_or(0, |metadata| metadata.attempt),
        state: sandbox_state(listed.state),
        created_at: Moment::from_nanos(listed.created_at),
        addresses: Vec::new(),
        id: listed.id,
    }
}

/// Returns the process id in a verbose status. containerd and CRI-O both describe the container as JSON under `info`.
pub(super) fn main_process(details: &BTreeMap<String, String>) -> Option<i32> {
    #[derive(serde::Deserialize)]
    struct Info {
        pid: i32,
    }
    let info: Info = serde_json::from_str(details.get("info")?).ok()?;
    // 0 is a container without a process.
    (info.pid > 0).then_some(info.pid)
}

/// Gives a container another name in the runtime. containerd keeps the name of a container whose creation was cut off, although it
/// does not list it.
pub(super) fn rename(config: &mut cri::ContainerConfig) {
    if let Some(metadata) = &mut config.metadata {
        metadata.attempt = metadata.attempt.saturating_add(RENAME_STEP);
    }
}

/// Creates a status for a container that the runtime lists but cannot describe. It ends with its sandbox; until then it
/// may be running.
pub(super) fn status_without_details(listed: &cri::Container, may_run: bool) -> cri::ContainerStatus {
    let status = cri::ContainerStatus {
        created_at: listed.created_at,
        image_ref: listed.image_ref.clone(),
        ..Default::default()
    };
    if may_run {
        return cri::ContainerStatus {
            state: cri::ContainerState::ContainerUnknown.into(),
            ..status
        };
    }
    cri::ContainerStatus {
        state: cri::ContainerState::ContainerExited.into(),
        exit_code: UNTOLD_EXIT_CODE,
        reason: "ContainerStatusUnknown".to_owned(),
        message: "the runtime does not report how the container ended".to_owned(),
        ..status
    }
}

/// Returns `None` for a user with too many groups. A part of the list would mislead.
fn container_user(user: cri::ContainerUser) -> Option<LinuxContainerUser> {
    let user = user
        .linux
        .filter(|user| user.supplemental_groups.len() <= STATUS_GROUPS_MAX)?;
    Some(LinuxContainerUser {
        uid: user.uid,
        gid: user.gid,
        supplemental_groups: user.supplemental_groups,
    })
}

pub(super) fn container_info(listed: cri::Container, status: cri::ContainerStatus) -> ContainerInfo {
    let metadata = listed.metadata.unwrap_or_default();
    let listed_image = listed.image.map(|image| image.image).unwrap_or_default();
    let attempt = listed.annotations.get(ANNOTATION_ATTEMPT);
    let attempt = attempt.and_then(|text| text.parse().ok());
    ContainerInfo {
        id: listed.id,
        sandbox_id: listed.pod_sandbox_id,
        pod: identity(&listed.labels),
        name: metadata.name,
        attempt: attempt.unwrap_or(metadata.attempt),
        state: match cri::ContainerState::try_from(status.state) {
            Ok(cri::ContainerState::ContainerCreated) => ContainerState::Created,
            Ok(cri::ContainerState::ContainerRunning) => ContainerState::Running,
            Ok(cri::ContainerState::ContainerExited) => ContainerState::Exited,
            // `status_without_details` also has this state, but the runtime's list then has another one.
            Ok(cri::ContainerState::ContainerUnknown) if listed.state == status.state => ContainerState::Lost,
            Ok(cri::ContainerState::ContainerUnknown) | Err(_) => ContainerState::Unknown,
        },
        image: listed
            .annotations
            .get(ANNOTATION_IMAGE)
            .cloned()
            .unwrap_or(listed_image),
        image_id: status.image_ref,
        user: status.user.and_then(container_user),
        created_at: Moment::from_nanos(status.created_at),
        started_at: Moment::from_nanos(status.started_at),
        finished_at: Moment::from_nanos(status.finished_at),
        exit_code: status.exit_code,
        reason: status.reason,
        message: status.message,
    }
}

/// Returns the optional features in a status. Older runtimes name none.
pub(super) fn features(status: &cri::StatusResponse) -> RuntimeFeatures {
    let handlers = status.runtime_handlers.iter().map(|handler| {
        let features = handler.features.unwrap_or_default();
        let features = HandlerFeatures {
            recursive_read_only: features.recursive_read_only_mounts,
            user_namespaces: features.user_namespaces,
        };
        (handler.name.clone(), features)
    });
    RuntimeFeatures {
        handlers: handlers.collect(),
        strict_groups: status
            .features
            .is_some_and(|features| features.supplemental_groups_policy),
    }
}

/// Returns containerd's directory for the temporary files of pods, from a verbose status.
pub(super) fn state_directory(status: &cri::StatusResponse) -> Option<std::path::PathBuf> {
    let config: serde_json::Value = serde_json::from_str(status.info.get("config")?).ok()?;
    config["stateDir"].as_str().map(Into::into)
}

/// Returns the driver of control groups in a verbose status. containerd describes its configuration as JSON. CRI-O does not,
/// and uses systemd unless it is told otherwise.
pub(super) fn group_driver(status: &cri::StatusResponse) -> GroupDriver {
    #[derive(Default, serde::Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Containerd {
        default_runtime_name: String,
        runtimes: BTreeMap<String, Handler>,
    }
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Handler {
        options: Option<Options>,
    }
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Options {
        #[serde(rename = "SystemdCgroup")]
        systemd_cgroup: bool,
    }
    #[derive(serde::Deserialize)]
    struct Config {
        containerd: Containerd,
    }
    let config = status
        .info
        .get("config")
        .and_then(|text| serde_json::from_str(text).ok());
    let Some(Config { containerd }) = config else {
        return GroupDriver::Systemd;
    };
    let handler = containerd.runtimes.get(&containerd.default_runtime_name);
    let options = handler.and_then(|handler| handler.options.as_ref());
    if options.is_some_and(|options| options.systemd_cgroup) {
        GroupDriver::Systemd
    } else {
        GroupDriver::Cgroupfs
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::Mount;
    use super::*;
    use std::path::PathBuf;

    #[test]
    fn a_container_runs_the_image_that_was_checked() {
        let container = ContainerConfig {
            image: "shop/web:1".to_owned(),
            image_id: Some("sha256:1f".to_owned()),
            ..ContainerConfig::default()
        };
        let config = container_config(&SandboxConfig::default(), &container, "node");
        assert_eq!(config.image, Some(image_spec("sha256:1f")));
        assert_eq!(config.annotations[ANNOTATION_IMAGE], "shop/web:1");
    }

    #[test]
    fn a_debug_container_sees_the_processes_of_its_target() {
        let config = ContainerConfig {
            process_target: Some("c1".to_owned()),
            ..ContainerConfig::default()
        };
        let options = |sandbox: &SandboxConfig, config: &ContainerConfig| of_container(sandbox, config);
        let targeted = options(&SandboxConfig::default(), &config);
        assert_eq!(
            (targeted.pid(), targeted.target_id.as_str()),
            (cri::NamespaceMode::Target, "c1")
        );
        let shared = SandboxConfig {
            shared_pid: true,
            ..SandboxConfig::default()
        };
        assert_eq!(options(&shared, &config).pid(), cri::NamespaceMode::Pod);
        let alone = options(&SandboxConfig::default(), &ContainerConfig::default());
        assert_eq!(alone.pid(), cri::NamespaceMode::Container);
    }

    #[test]
    fn a_pod_with_its_own_users_has_them_in_every_container_and_volume() {
        let config = ContainerConfig {
            mounts: vec![Mount {
                volume: "data".to_owned(),
                container_path: "/data".to_owned(),
                host_path: "/srv".into(),
                sub_path: PathBuf::new(),
                read_only: true,
                recursive_read_only: true,
                propagation: Propagation::None,
            }],
            ..ContainerConfig::default()
        };
        for user_ids in [None, Some(131_072)] {
            let sandbox = SandboxConfig {
                user_ids,
                ..SandboxConfig::default()
            };
            let expected: Vec<cri::IdMapping> = user_ids
                .into_iter()
                .map(|host_id| cri::IdMapping {
                    host_id,
                    container_id: 0,
                    length: 65_536,
                })
                .collect();
            let ids_of = |options: Option<cri::NamespaceOption>| {
                options
                    .and_then(|options| options.userns_options)
                    .map(|users| users.uids)
                    .unwrap_or_default()
            };
            let of_sandbox = sandbox_config(&sandbox, "n")
                .linux
                .and_then(|linux| linux.security_context);
            assert_eq!(
                ids_of(of_sandbox.and_then(|security| security.namespace_options)),
                expected
            );
            let container = container_config(&sandbox, &config, "n");
            assert_eq!(container.mounts[0].uid_mappings, expected);
            assert!(container.mounts[0].recursive_read_only);
            let of_container = container.linux.and_then(|linux| linux.security_context);
            assert_eq!(
                ids_of(of_container.and_then(|security| security.namespace_options)),
                expected
            );
        }
    }

    #[test]
    fn a_container_is_lost_only_if_the_runtime_lists_it_as_unknown() {
        for (state, expected) in [
            (cri::ContainerState::ContainerUnknown, ContainerState::Lost),
            (cri::ContainerState::ContainerRunning, ContainerState::Unknown),
        ] {
            let listed = cri::Container {
                state: state.into(),
                ..Default::default()
            };
            let status = status_without_details(&listed, true);
            assert_eq!(container_info(listed, status).state, expected);
        }
    }

    #[test]
    fn features_are_those_of_each_handler() {
        let handler = |name: &str, user_namespaces| cri::RuntimeHandler {
            name: name.to_owned(),
            features: Some(cri::RuntimeHandlerFeatures {
                user_namespaces,
                ..Default::default()
            }),
        };
        let status = cri::StatusResponse {
            runtime_handlers: vec![handler("", true), handler("gvisor", false)],
            ..Default::default()
        };
        let found = features(&status);
        assert!(found.handlers[""].user_namespaces && !found.handlers["gvisor"].user_namespaces);
        assert_eq!(features(&cri::StatusResponse::default()), RuntimeFeatures::default());
    }

    #[test]
    fn the_runtime_tells_its_driver_of_control_groups() {
        let config = |systemd: bool| {
            let config = serde_json::json!({"containerd": {
                "defaultRuntimeName": "runc",
                "runtimes": {
                    "runc": {"runtimeType": "io.containerd.runc.v2", "options": {"SystemdCgroup": systemd}},
                    "other": {"options": null},
                },
            }});
            Some(("config".to_owned(), config.to_string()))
        };
        for (info, driver) in [
            (config(true), GroupDriver::Systemd),
            (config(false), GroupDriver::Cgroupfs),
            (None, GroupDriver::Systemd),
        ] {
            let status = cri::StatusResponse {
                info: info.into_iter().collect(),
                ..cri::StatusResponse::default()
            };
            assert_eq!(group_driver(&status), driver);
        }
    }

    #[test]
    fn an_image_cannot_call_the_restart_monitor() {
        let config = container_config(&SandboxConfig::default(), &ContainerConfig::default(), "node");
        assert_eq!(config.labels[LABEL_RESTART], "");
    }

    #[test]
    fn the_pause_process_is_not_root() {
        let linux = sandbox_config(&SandboxConfig::default(), "node").linux.unwrap();
        let user = linux.security_context.unwrap().run_as_user.unwrap();
        assert!((1..i64::from(IDS_PER_POD)).contains(&user.value));
    }

    #[test]
    fn a_user_is_reported_unless_it_has_too_many_groups() {
        for (count, expected) in [(STATUS_GROUPS_MAX, true), (STATUS_GROUPS_MAX + 1, false)] {
            let mut status = cri::ContainerStatus::default();
            status
                .user
                .get_or_insert_default()
                .linux
                .get_or_insert_default()
                .supplemental_groups = vec![7; count];
            assert_eq!(
                container_info(cri::Container::default(), status).user.is_some(),
                expected
            );
        }
    }
}
