//! Converts a pod's object to the runtime's configurations of sandboxes and containers.

use super::env::{self, Budget, ConfigProblem, Context};
use super::{Input, PullPolicy, claims, dns, hosts, user_namespace};
use crate::admission::wants_strict_groups;
use crate::volumes::{Place, is_written_by_agent};
use prost::Message as _;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use trireme_node_base::convert::quantity_value;
use trireme_node_base::limits;
use trireme_node_base::paths::{join_component, join_relative};
use trireme_node_base::pod_spec::{all_containers, lasting_containers, spec_of};
use trireme_node_base::resources::{QosClass, oom_score};
use trireme_node_base::sysctls::with_dots;
use trireme_proto::api::core::v1::{
    Container, EphemeralContainer, ImageVolumeSource, Pod, PodSpec, Volume, VolumeMount, VolumeMountStatus,
};
use trireme_runtime::{
    ContainerConfig, ContainerState, Device, Mount, PortMapping, Propagation, Resources, SandboxConfig, Security,
    SecurityProfile, TerminationMessage,
};

/// Maximum length of a host name, in bytes.
const HOSTNAME_MAX_BYTES: usize = 63;
/// Annotation in which `kubectl apply` keeps a copy of the manifest.
const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Size that an annotation takes in a message beside its key and value, in bytes.
const ANNOTATION_FRAME_BYTES: usize = 8;
/// Directory of `Localhost` profiles. It is the kubelet's, because operators install them there.
const SECCOMP_DIRECTORY: &str = "/var/lib/kubelet/seccomp";

/// Returns the pod's debug containers as ordinary ones: both have the same fields, with the same numbers.
pub fn debug_containers(spec: &PodSpec) -> impl Iterator<Item = Container> {
    let commons = spec.ephemeral_containers.iter();
    let commons = commons.filter_map(|container| container.ephemeral_container_common.as_ref());
    commons.map(|common| Container::decode(common.encode_to_vec().as_slice()).unwrap_or_default())
}

/// Returns the running container whose processes a debug container shares, if it names one.
fn process_target(input: &Input<'_>, pod: &Pod, container: &Container) -> Result<Option<String>, ConfigProblem> {
    let is_named = |debugger: &&EphemeralContainer| {
        let common = debugger.ephemeral_container_common.as_ref();
        common.is_some_and(|common| common.name == container.name)
    };
    let debugger = spec_of(pod).ephemeral_containers.iter().find(is_named);
    let name = debugger.map_or("", |debugger| debugger.target_container_name.as_str());
    if name.is_empty() {
        return Ok(None);
    }
    let mut running = input.observed.containers.iter();
    let found = running.find(|info| info.name == name && info.state == ContainerState::Running);
    let missing = || ConfigProblem(format!("unable to find target container {name:?}"));
    found.map(|info| Some(info.id.clone())).ok_or_else(missing)
}

/// Returns the configuration of the pod's next sandbox.
pub(crate) fn sandbox_config(input: &Input<'_>, pod: &Pod, attempt: u32) -> SandboxConfig {
    let spec = spec_of(pod);
    let containers = all_containers(spec);
    let is_privileged = |container: &Container| {
        container
            .security_context
            .as_ref()
            .and_then(|security| security.privileged)
            .unwrap_or(false)
    };
    let sysctls = spec.security_context.iter().flat_map(|security| &security.sysctls);
    SandboxConfig {
        pod: input.identity.clone(),
        attempt,
        hostname: hostname(spec, &input.identity.name),
        host_network: spec.host_network,
        host_pid: spec.host_pid,
        host_ipc: spec.host_ipc,
        shared_pid: spec.share_process_namespace.unwrap_or(false),
        // The runtime reads this again for each container, so a debug container counts although it comes later.
        privileged: containers.clone().any(is_privileged)
            || debug_containers(spec).any(|debugger| is_privileged(&debugger)),
        // The identity is from the runtime's labels or from the API, so its parts are plain file names.
        log_directory: input.node.layout.logs().of_pod(input.identity).unwrap_or_default(),
        dns: dns::wanted(spec),
        ports: if spec.host_network {
            Vec::new()
        } else {
            lasting_containers(spec).flat_map(host_ports).collect()
        },
        annotations: sandbox_annotations(pod),
        sysctls: sysctls
            .map(|sysctl| (with_dots(&sysctl.name), sysctl.value.clone()))
            .collect(),
        cgroup_parent: input
            .node
            .groups
            .pod(&input.identity.uid, QosClass::of(spec))
            .as_parent(),
        runtime_handler: runtime_handler(input, pod).unwrap_or_default(),
        // The sandbox is not made before this has succeeded.
        user_ids: user_namespace::first_id(input, pod).unwrap_or_default(),
    }
}

/// Returns the smallest annotations that fit into the limit.
fn sandbox_annotations(pod: &Pod) -> BTreeMap<String, String> {
    let class = spec_of(pod).runtime_class_name.as_deref().unwrap_or_default();
    let max_bytes = if class.is_empty() {
        limits::SANDBOX_ANNOTATIONS_MAX_BYTES
    } else {
        limits::CLASS_ANNOTATIONS_MAX_BYTES
    };
    let all = pod.metadata.iter().flat_map(|meta| &meta.annotations);
    let mut all: Vec<(&String, &String)> = all.filter(|(key, _)| key.as_str() != LAST_APPLIED_ANNOTATION).collect();
    all.sort_by_key(|(key, value)| key.len() + value.len());
    let mut kept = BTreeMap::new();
    let mut size_bytes = 0;
    for (key, value) in all {
        size_bytes += ANNOTATION_FRAME_BYTES + key.len() + value.len();
        if size_bytes > max_bytes {
            break;
        }
        kept.insert(key.clone(), value.clone());
    }
    kept
}

/// Returns the most that the annotations of the pod's sandbox can take in the runtime's list, in bytes.
pub fn annotation_bytes(pod: &Pod) -> usize {
    let all = pod.metadata.iter().flat_map(|meta| &meta.annotations);
    all.map(|(key, value)| ANNOTATION_FRAME_BYTES + key.len() + value.len())
        .sum()
}

/// Returns the handler of the pod's runtime class; empty for a pod without one.
///
/// # Errors
/// Fails while the class does not exist. A sandbox keeps the handler with which it was made.
pub(crate) fn runtime_handler(input: &Input<'_>, pod: &Pod) -> Result<String, ConfigProblem> {
    let name = spec_of(pod).runtime_class_name.as_deref().unwrap_or_default();
    if name.is_empty() {
        return Ok(String::new());
    }
    let recorded = &input.observed.journal.runtime_handler;
    if !recorded.is_empty() && !input.observed.sandboxes.is_empty() {
        return Ok(recorded.clone());
    }
    let class = input.references.runtime_classes.get(name);
    class
        .map(|class| class.handler.clone())
        .ok_or_else(|| ConfigProblem(format!("RuntimeClass {name:?} not found")))
}

/// Returns the pod's host name.
pub(crate) fn hostname(spec: &PodSpec, pod_name: &str) -> String {
    if let Some(name) = spec.hostname_override.as_ref().filter(|name| !name.is_empty()) {
        return name.clone();
    }
    let name = if spec.hostname.is_empty() {
        pod_name
    } else {
        &spec.hostname
    };
    let end = name.len().min(HOSTNAME_MAX_BYTES);
    name.get(..end).unwrap_or(name).trim_end_matches(['-', '.']).to_owned()
}

fn host_ports(container: &Container) -> Vec<PortMapping> {
    let mapped = container.ports.iter().filter(|port| port.host_port > 0);
    mapped
        .filter_map(|port| {
            Some(PortMapping {
                protocol: if port.protocol.is_empty() {
                    "TCP".to_owned()
                } else {
                    port.protocol.clone()
                },
                container_port: u16::try_from(port.container_port).ok()?,
                host_port: u16::try_from(port.host_port).ok()?,
                host_ip: port.host_ip.clone(),
            })
        })
        .collect()
}

/// Environment and command line of a container.
#[derive(Debug)]
pub struct Words {
    /// Environment variables, as names and values.
    pub env: Vec<(String, String)>,
    /// The container's `command`.
    pub command: Vec<String>,
    /// The container's `args`.
    pub args: Vec<String>,
    /// The environment by name.
    known: BTreeMap<String, String>,
}

impl Words {
    /// Resolves all references.
    pub fn of(context: &Context<'_>, container: &Container, budget: &mut Budget) -> Result<Self, ConfigProblem> {
        let env = env::resolve(context, container, budget)?;
        let known: BTreeMap<String, String> = env.iter().cloned().collect();
        let command = env::expand_all(&container.command, &known, budget)?;
        // runc quotes the name in its error, and hangs if that does not fit into the container's pipe.
        if command
            .first()
            .is_some_and(|program| program.len() > limits::EXPANDED_PATH_MAX_BYTES)
        {
            return Err(ConfigProblem(
                "the first word of the command is too long for a path".to_owned(),
            ));
        }
        Ok(Self {
            command,
            args: env::expand_all(&container.args, &known, budget)?,
            env,
            known,
        })
    }

    /// Returns the part of the volume that the container sees.
    pub fn sub_path(&self, mount: &VolumeMount) -> Result<PathBuf, ConfigProblem> {
        valid_sub_path(mount, &env::expand_path(&mount.sub_path_expr, &self.known)?)
    }
}

/// Checks only the text. Links are checked when the directory is mounted.
fn valid_sub_path(mount: &VolumeMount, path: &str) -> Result<PathBuf, ConfigProblem> {
    join_relative(Path::new("/"), Path::new(path))
        .map_err(|error| ConfigProblem(format!("subPath of volume {:?}: {error}", mount.name)))?;
    Ok(PathBuf::from(path))
}

/// Returns the configuration of a container's next run.
pub(crate) fn container_config(
    input: &Input<'_>,
    pod: &Pod,
    container: &Container,
    attempt: u32,
    pod_addresses: &[IpAddr],
    budget: &mut Budget,
) -> Result<ContainerConfig, ConfigProblem> {
    let context = Context {
        pod,
        references: input.references,
        node: input.node,
        pod_addresses,
        at_start: None,
    };
    let words = Words::of(&context, container, budget)?;
    Ok(ContainerConfig {
        name: container.name.clone(),
        attempt,
        image: container.image.clone(),
        image_id: None,
        command: words.command,
        args: words.args,
        working_dir: container.working_dir.clone(),
        env: words.env,
        mounts: mounts(input, pod, container)?,
        devices: devices(input, pod, container)?,
        termination_message: termination_message(input, container, attempt)?,
        resources: resources(input, pod, container),
        security: security(input, pod, container)?,
        tty: container.tty,
        stdin: container.stdin,
        stdin_once: container.stdin_once,
        process_target: process_target(input, pod, container)?,
        ..ContainerConfig::default()
    })
}

/// Returns the absolute path of a mount in its container. With a relative one, the runtime would cover it with the image's volume.
pub fn mount_path(mount: &VolumeMount) -> String {
    let path = &mount.mount_path;
    format!("/{}", path.strip_prefix('/').unwrap_or(path))
}

fn mounts(input: &Input<'_>, pod: &Pod, container: &Container) -> Result<Vec<Mount>, ConfigProblem> {
    let (spec, handler) = (spec_of(pod), runtime_handler(input, pod)?);
    let features = input.node.features.handlers.get(&handler).copied().unwrap_or_default();
    let mut mounts = Vec::with_capacity(container.volume_mounts.len());
    for mount in &container.volume_mounts {
        let volume = spec.volumes.iter().find(|volume| volume.name == mount.name);
        let volume = volume.ok_or_else(|| ConfigProblem(format!("volume {:?} is not defined", mount.name)))?;
        // An expression is expanded when the container starts.
        let sub_path = match mount.sub_path_expr.as_str() {
            "" => valid_sub_path(mount, &mount.sub_path)?,
            expression => PathBuf::from(expression),
        };
        let wanted = Mount {
            volume: mount.name.clone(),
            container_path: mount_path(mount),
            host_path: volume_path(input, volume)?,
            sub_path,
            read_only: mount.read_only
                || is_never_written(volume)
                || claims::kept(input, volume).is_some_and(|kept| kept.is_read_only)
                || crate::volumes::is_read_only(input.references, pod, volume),
            recursive_read_only: is_recursive(mount, features.recursive_read_only)?,
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => Propagation::HostToContainer,
                Some("Bidirectional") => Propagation::Bidirectional,
                _ => Propagation::None,
            },
        };
        let logs = log_mounts(input, volume, &wanted);
        mounts.push(wanted);
        mounts.extend(logs);
    }
    let has_own_hosts = mounts.iter().any(|mount| mount.container_path == hosts::CONTAINER_PATH);
    if input.node.isolates_files() && !has_own_hosts {
        mounts.push(hosts_mount(input)?);
    }
    Ok(mounts)
}

/// Returns the mounts of the containers' logs for a log collector that mounts the host's `/var/log` as a whole.
fn log_mounts(input: &Input<'_>, volume: &Volume, whole: &Mount) -> Vec<Mount> {
    let source = volume.volume_source.as_ref();
    let host = source.and_then(|source| source.host_path.as_ref());
    let is_whole = input.node.isolates_files() && whole.sub_path.as_os_str().is_empty();
    let seen = host.filter(|_| is_whole).map(|host| {
        let logs = input.node.layout.logs();
        logs.seen_in(Path::new(&host.path))
    });
    let mount = |(name, host_path): (&str, PathBuf)| Mount {
        container_path: format!("{}/{name}", whole.container_path.trim_end_matches('/')),
        host_path,
        propagation: Propagation::None,
        ..whole.clone()
    };
    seen.into_iter().flatten().map(mount).collect()
}

/// Returns a container's mounts for its status. As with the kubelet, they follow from the spec.
pub(super) fn mount_statuses(input: &Input<'_>, container: &Container) -> Vec<VolumeMountStatus> {
    let handler = input.pod.and_then(|pod| runtime_handler(input, pod).ok());
    let features = handler.and_then(|handler| input.node.features.handlers.get(&handler));
    let is_supported = features.is_some_and(|features| features.recursive_read_only);
    let status = |mount: &VolumeMount| {
        let mode = if is_recursive(mount, is_supported) == Ok(true) {
            "Enabled"
        } else {
            "Disabled"
        };
        VolumeMountStatus {
            name: mount.name.clone(),
            mount_path: mount.mount_path.clone(),
            read_only: mount.read_only,
            recursive_read_only: mount.read_only.then(|| mode.to_owned()),
            volume_status: None,
        }
    };
    container.volume_mounts.iter().map(status).collect()
}

/// Returns true if everything below the mount is read-only, too.
fn is_recursive(mount: &VolumeMount, is_supported: bool) -> Result<bool, ConfigProblem> {
    match mount.recursive_read_only.as_deref() {
        Some("Enabled") if !is_supported => Err(ConfigProblem(format!(
            "volume {:?} requested recursive read-only mode, but it is not supported by the runtime",
            mount.name
        ))),
        Some("Enabled" | "IfPossible") => Ok(is_supported),
        _ => Ok(false),
    }
}

/// Returns the volumes that the container uses as block devices.
fn devices(input: &Input<'_>, pod: &Pod, container: &Container) -> Result<Vec<Device>, ConfigProblem> {
    if !container.volume_devices.is_empty() && !input.node.isolates_files() {
        let problem = "this node runs plain processes, which cannot have volumeDevices";
        return Err(ConfigProblem(problem.to_owned()));
    }
    let devices = container.volume_devices.iter().map(|device| {
        let volume = spec_of(pod).volumes.iter().find(|volume| volume.name == device.name);
        let volume = volume.ok_or_else(|| ConfigProblem(format!("volume {:?} is not defined", device.name)))?;
        let claim = crate::volumes::usable_claim(input.references, input.identity, volume)?;
        let place =
            claim.map(|claim| crate::volumes::place_of(input.references, &input.node.layout, input.identity, &claim));
        let Some(Place::Device(path)) = place.transpose()? else {
            return Err(ConfigProblem(format!(
                "volume {:?} is no block device, but is specified in volumeDevices",
                device.name
            )));
        };
        let is_read_only = crate::volumes::is_read_only(input.references, pod, volume);
        let permissions = if is_read_only { "r" } else { "rwm" };
        Ok(Device {
            container_path: device.device_path.clone(),
            host_path: path,
            permissions: permissions.to_owned(),
        })
    });
    devices.collect()
}

/// Returns the termination message file of a run, or `None` if a volume is mounted at its path.
fn termination_message(
    input: &Input<'_>,
    container: &Container,
    attempt: u32,
) -> Result<Option<TerminationMessage>, ConfigProblem> {
    let path = container.termination_message_path.as_str();
    let is_taken = container.volume_mounts.iter().any(|mount| mount_path(mount) == path);
    if path.is_empty() || is_taken || !input.node.isolates_files() {
        return Ok(None);
    }
    let file = input
        .node
        .layout
        .termination_file(&input.identity.uid, &container.name, attempt);
    Ok(Some(TerminationMessage {
        container_path: path.to_owned(),
        host_path: file.map_err(|error| ConfigProblem(error.to_string()))?,
        from_log: container.termination_message_policy == "FallbackToLogsOnError",
    }))
}

/// Returns the mount of the pod's hosts file, which all its containers share.
fn hosts_mount(input: &Input<'_>) -> Result<Mount, ConfigProblem> {
    let unsafe_name = |error: trireme_node_base::paths::UnsafePath| ConfigProblem(error.to_string());
    let pod = input.node.layout.pod(&input.identity.uid).map_err(unsafe_name)?;
    Ok(Mount {
        volume: hosts::FILE_NAME.to_owned(),
        container_path: hosts::CONTAINER_PATH.to_owned(),
        host_path: pod.join(hosts::FILE_NAME),
        sub_path: PathBuf::new(),
        read_only: false,
        recursive_read_only: false,
        propagation: Propagation::None,
    })
}

/// Returns a volume's path on the host.
fn volume_path(input: &Input<'_>, volume: &Volume) -> Result<PathBuf, ConfigProblem> {
    let source = volume.volume_source.as_ref();
    let unsafe_name = |error: trireme_node_base::paths::UnsafePath| ConfigProblem(error.to_string());
    let kubelet = input.node.layout.kubelet();
    if let Some(host) = source.and_then(|source| source.host_path.as_ref()) {
        return Ok(input.node.layout.on_host(Path::new(&host.path)));
    }
    if source.is_some_and(|source| source.csi.is_some()) {
        return kubelet
            .published(&input.identity.uid, &volume.name, false)
            .map_err(unsafe_name);
    }
    if let Some(kept) = claims::kept(input, volume) {
        return Ok(kept.path.clone());
    }
    if let Some(claim) = crate::volumes::usable_claim(input.references, input.identity, volume)? {
        return match crate::volumes::place_of(input.references, &input.node.layout, input.identity, &claim)? {
            Place::Device(_) => Err(ConfigProblem(format!(
                "volume {:?} has volumeMode Block, but is specified in volumeMounts",
                volume.name
            ))),
            place => Ok(place.path().to_owned()),
        };
    }
    let pod = input.node.layout.pod(&input.identity.uid).map_err(unsafe_name)?;
    join_component(&pod.join("volumes"), &volume.name).map_err(unsafe_name)
}

fn is_never_written(volume: &Volume) -> bool {
    let is_image = volume
        .volume_source
        .as_ref()
        .is_some_and(|source| source.image.is_some());
    is_image || is_written_by_agent(volume)
}

/// Returns the limits of a container.
pub(crate) fn resources(input: &Input<'_>, pod: &Pod, container: &Container) -> Resources {
    let requirements = container.resources.clone().unwrap_or_default();
    // Programs read the limits of their own control group, so a container without one gets the pod's.
    let of_pod = spec_of(pod).resources.as_ref().map(|own| &own.limits);
    let limit = |name: &str| requirements.limits.get(name).or_else(|| of_pod?.get(name));
    let cpu = |quantity| quantity_value(quantity).and_then(|value| i64::try_from(value).ok());
    let bytes = |quantity| quantity_value(quantity).and_then(|value| i64::try_from(value / 1_000).ok());
    Resources {
        cpu_request_millis: requirements.requests.get("cpu").and_then(cpu).unwrap_or(0),
        cpu_limit_millis: limit("cpu").and_then(cpu).unwrap_or(0),
        memory_limit_bytes: limit("memory").and_then(bytes).unwrap_or(0),
        oom_score_adjustment: oom_score(pod, container, input.node.memory_bytes),
    }
}

/// Returns the profile in the object's field `field`. `isolates` is true if the runtime can apply profiles.
fn security_profile(
    field: &str,
    (kind, localhost): (&str, Option<&str>),
    isolates: bool,
) -> Result<SecurityProfile, ConfigProblem> {
    let refused = |reason: &str| Err(ConfigProblem(format!("{field} {kind}: {reason}")));
    match kind {
        "Unconfined" => Ok(SecurityProfile::Unconfined),
        "RuntimeDefault" => Ok(SecurityProfile::RuntimeDefault),
        "Localhost" if !isolates => refused("this node runs plain processes, to which no profile can be applied"),
        "Localhost" => match localhost {
            Some(name) if !name.is_empty() => Ok(SecurityProfile::Localhost(name.into())),
            _ => refused("localhostProfile is not set"),
        },
        _ => refused("this type is not supported"),
    }
}

/// Adds the directory to the path of a seccomp profile.
fn with_path(profile: SecurityProfile) -> Result<SecurityProfile, ConfigProblem> {
    let SecurityProfile::Localhost(file) = profile else {
        return Ok(profile);
    };
    join_relative(Path::new(SECCOMP_DIRECTORY), &file)
        .map(SecurityProfile::Localhost)
        .map_err(|error| ConfigProblem(format!("seccompProfile Localhost: {error}")))
}

fn security(input: &Input<'_>, pod: &Pod, container: &Container) -> Result<Security, ConfigProblem> {
    let isolates = input.node.isolates_files();
    let of_pod = spec_of(pod).security_context.clone().unwrap_or_default();
    let own = container.security_context.clone().unwrap_or_default();
    let run_as_user = own.run_as_user.or(of_pod.run_as_user);
    let must_not_be_root = own.run_as_non_root.or(of_pod.run_as_non_root).unwrap_or(false);
    if must_not_be_root && run_as_user == Some(0) {
        return Err(ConfigProblem("container's runAsUser breaks non-root policy".to_owned()));
    }
    let privileged = own.privileged.unwrap_or(false);
    let seccomp = match own.seccomp_profile.or(of_pod.seccomp_profile) {
        Some(profile) if !privileged => {
            let wanted = (profile.r#type.as_str(), profile.localhost_profile.as_deref());
            with_path(security_profile("seccompProfile", wanted, isolates)?)?
        }
        None if !privileged && input.node.seccomp_default => SecurityProfile::RuntimeDefault,
        _ => SecurityProfile::Unconfined,
    };
    let app_armor = own.app_armor_profile.or(of_pod.app_armor_profile);
    let app_armor = app_armor.filter(|_| !privileged).map(|profile| {
        let wanted = (profile.r#type.as_str(), profile.localhost_profile.as_deref());
        security_profile("appArmorProfile", wanted, isolates)
    });
    let capabilities = own.capabilities.unwrap_or_default();
    let mut supplemental_groups = of_pod.supplemental_groups;
    supplemental_groups.extend(of_pod.fs_group);
    for group in claims::groups(input, pod) {
        if !supplemental_groups.contains(&group) {
            supplemental_groups.push(group);
        }
    }
    Ok(Security {
        privileged,
        read_only_root: own.read_only_root_filesystem.unwrap_or(false),
        run_as_user,
        run_as_user_name: String::new(),
        run_as_non_root: must_not_be_root,
        seccomp,
        app_armor: app_armor.transpose()?,
        run_as_group: own.run_as_group.or(of_pod.run_as_group),
        supplemental_groups,
        strict_groups: wants_strict_groups(spec_of(pod)),
        unmasked_proc: own.proc_mount.as_deref() == Some("Unmasked"),
        no_new_privileges: own.allow_privilege_escalation == Some(false),
        capabilities_add: capabilities.add,
        capabilities_drop: capabilities.drop,
    })
}

/// Returns the pull policy that an object sets for an image, or the image's default.
pub(crate) fn pull_policy(image: &str, policy: &str) -> PullPolicy {
    match policy {
        "Always" => PullPolicy::Always,
        "Never" => PullPolicy::Never,
        "" if trireme_image::is_latest(image) => PullPolicy::Always,
        _ => PullPolicy::IfNotPresent,
    }
}

/// Returns the names and images of the volumes that show the files of an image.
pub fn image_volumes(spec: &PodSpec) -> impl Iterator<Item = (&str, &ImageVolumeSource)> {
    spec.volumes.iter().filter_map(|volume| {
        let image = volume.volume_source.as_ref()?.image.as_deref()?;
        Some((volume.name.as_str(), image))
    })
}
