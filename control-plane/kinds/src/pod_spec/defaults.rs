//! Sets the defaults of a pod spec. Idempotent.
//!
//! Messages that JSON always contains, even empty ones, are always set. So a spec that a client reads and sends back
//! equals the stored one.

use trireme_apimachinery::limits;
use trireme_proto::api::{
    core::v1::{
        Affinity, Container, DownwardApiVolumeFile, EmptyDirVolumeSource, HttpGetAction, LifecycleHandler,
        ObjectFieldSelector, PodSpec, Probe, ProbeHandler, ResourceFieldSelector, TcpSocketAction, Volume,
        VolumeProjection, VolumeSource,
    },
    meta::v1::Quantity,
};

use super::{ephemeral, images::default_pull_policy};
use crate::{
    persistent_volume::source as drivers, persistent_volume_claim, pod::resources::containers_request,
    validation::quantities,
};

/// Default file mode of secrets, configuration and similar volumes: rw-r--r--.
const DEFAULT_FILE_MODE: i32 = 0o644;
/// Default lifetime of a projected token in seconds.
const DEFAULT_TOKEN_EXPIRATION_SECONDS: i64 = 3600;

/// Sets defaults that pods and templates share.
pub(crate) fn set_defaults(spec: &mut PodSpec) {
    default_text(&mut spec.dns_policy, "ClusterFirst");
    default_text(&mut spec.restart_policy, "Always");
    default_text(&mut spec.scheduler_name, "default-scheduler");
    spec.security_context.get_or_insert_default();
    spec.termination_grace_period_seconds
        .get_or_insert(limits::DEFAULT_TERMINATION_GRACE_PERIOD_SECONDS);
    // The older field mirrors the newer one.
    if spec.service_account_name.is_empty() {
        spec.service_account_name.clone_from(&spec.service_account);
    }
    spec.service_account.clone_from(&spec.service_account_name);
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        container_defaults(container);
    }
    for container in &mut spec.ephemeral_containers {
        let common = container.ephemeral_container_common.get_or_insert_default();
        let mut container = ephemeral::as_container(std::mem::take(common));
        container_defaults(&mut container);
        *common = ephemeral::as_ephemeral(container);
    }
    quantities::round_up(&mut spec.overhead);
    for volume in &mut spec.volumes {
        volume_defaults(volume);
    }
    if let Some(affinity) = &mut spec.affinity {
        affinity_defaults(affinity);
    }
}

/// Sets defaults only for pods. A change of these does not affect template hashes.
pub(crate) fn set_pod_defaults(spec: &mut PodSpec) {
    spec.enable_service_links.get_or_insert(true);
    if spec.host_network {
        default_host_ports(spec);
    }
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        let Some(resources) = &mut container.resources else {
            continue;
        };
        for (name, limit) in &resources.limits {
            resources.requests.entry(name.clone()).or_insert_with(|| limit.clone());
        }
    }
    default_pod_requests(spec);
}

/// Sets the requests of a pod with pod-level limits: the sum of its containers' requests, or else the limits.
fn default_pod_requests(spec: &mut PodSpec) {
    if spec
        .resources
        .as_ref()
        .is_none_or(|resources| resources.limits.is_empty())
    {
        return;
    }
    let of_containers = containers_request(spec);
    let resources = spec.resources.get_or_insert_default();
    for name in ["cpu", "memory"] {
        if let Some(sum) = of_containers.get(name) {
            let sum = Quantity {
                string: sum.to_string(),
            };
            resources.requests.entry(name.into()).or_insert(sum);
        }
    }
    for (name, limit) in &resources.limits {
        resources.requests.entry(name.clone()).or_insert_with(|| limit.clone());
    }
}

fn container_defaults(container: &mut Container) {
    let resources = container.resources.get_or_insert_default();
    quantities::round_up(&mut resources.limits);
    quantities::round_up(&mut resources.requests);
    if container.image_pull_policy.is_empty() {
        container.image_pull_policy = default_pull_policy(&container.image).into();
    }
    default_text(&mut container.termination_message_path, "/dev/termination-log");
    default_text(&mut container.termination_message_policy, "File");
    for port in &mut container.ports {
        default_text(&mut port.protocol, "TCP");
    }
    for variable in &mut container.env {
        let Some(from) = &mut variable.value_from else { continue };
        from.field_ref.iter_mut().for_each(field_ref_defaults);
        from.resource_field_ref.iter_mut().for_each(resource_ref_defaults);
    }
    let probes = [
        &mut container.liveness_probe,
        &mut container.readiness_probe,
        &mut container.startup_probe,
    ];
    for probe in probes.into_iter().flatten() {
        probe_defaults(probe);
    }
    if let Some(lifecycle) = &mut container.lifecycle {
        for handler in [&mut lifecycle.post_start, &mut lifecycle.pre_stop]
            .into_iter()
            .flatten()
        {
            let LifecycleHandler {
                http_get, tcp_socket, ..
            } = handler;
            http_get.iter_mut().for_each(http_get_defaults);
            tcp_socket.iter_mut().for_each(tcp_socket_defaults);
        }
    }
}

fn probe_defaults(probe: &mut Probe) {
    for (value, default) in [
        (&mut probe.timeout_seconds, 1),
        (&mut probe.period_seconds, 10),
        (&mut probe.success_threshold, 1),
        (&mut probe.failure_threshold, 3),
    ] {
        if *value == 0 {
            *value = default;
        }
    }
    if let Some(ProbeHandler {
        http_get,
        tcp_socket,
        grpc,
        ..
    }) = &mut probe.handler
    {
        http_get.iter_mut().for_each(http_get_defaults);
        tcp_socket.iter_mut().for_each(tcp_socket_defaults);
        if let Some(grpc) = grpc {
            grpc.service.get_or_insert_default();
        }
    }
}

fn http_get_defaults(action: &mut HttpGetAction) {
    default_text(&mut action.path, "/");
    default_text(&mut action.scheme, "HTTP");
    action.port.get_or_insert_default();
}

fn tcp_socket_defaults(action: &mut TcpSocketAction) {
    action.port.get_or_insert_default();
}

fn affinity_defaults(affinity: &mut Affinity) {
    for term in affinity
        .node_affinity
        .iter_mut()
        .flat_map(|nodes| &mut nodes.preferred_during_scheduling_ignored_during_execution)
    {
        term.preference.get_or_insert_default();
    }
    let near = affinity
        .pod_affinity
        .iter_mut()
        .flat_map(|pods| &mut pods.preferred_during_scheduling_ignored_during_execution);
    let apart = affinity
        .pod_anti_affinity
        .iter_mut()
        .flat_map(|pods| &mut pods.preferred_during_scheduling_ignored_during_execution);
    for term in near.chain(apart) {
        term.pod_affinity_term.get_or_insert_default();
    }
}

/// A missing divisor is written as zero and means one.
fn resource_ref_defaults(selector: &mut ResourceFieldSelector) {
    default_text(&mut selector.divisor.get_or_insert_default().string, "0");
}

fn field_ref_defaults(field: &mut ObjectFieldSelector) {
    default_text(&mut field.api_version, "v1");
}

/// On the host's network, the host port equals the container port.
fn default_host_ports(spec: &mut PodSpec) {
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        for port in &mut container.ports {
            if port.host_port == 0 {
                port.host_port = port.container_port;
            }
        }
    }
}

fn volume_defaults(volume: &mut Volume) {
    let source = volume.volume_source.get_or_insert_default();
    if *source == VolumeSource::default() {
        source.empty_dir = Some(EmptyDirVolumeSource::default());
    }
    if let Some(secret) = &mut source.secret {
        secret.default_mode.get_or_insert(DEFAULT_FILE_MODE);
    }
    if let Some(config_map) = &mut source.config_map {
        config_map.default_mode.get_or_insert(DEFAULT_FILE_MODE);
    }
    if let Some(downward) = &mut source.downward_api {
        downward.default_mode.get_or_insert(DEFAULT_FILE_MODE);
        downward.items.iter_mut().for_each(downward_file_defaults);
    }
    if let Some(host_path) = &mut source.host_path {
        host_path.r#type.get_or_insert_default();
    }
    if let Some(projected) = &mut source.projected {
        projected.default_mode.get_or_insert(DEFAULT_FILE_MODE);
        projected.sources.iter_mut().for_each(projection_defaults);
    }
    if let Some(claim) = source
        .ephemeral
        .as_mut()
        .and_then(|ephemeral| ephemeral.volume_claim_template.as_mut())
    {
        claim.metadata.get_or_insert_default();
        persistent_volume_claim::spec_defaults(claim.spec.get_or_insert_default());
    }
    driver_defaults(source);
    if let Some(image) = &mut source.image
        && image.pull_policy.is_empty()
    {
        image.pull_policy = default_pull_policy(&image.reference).into();
    }
}

fn driver_defaults(source: &mut VolumeSource) {
    if let Some(iscsi) = &mut source.iscsi {
        drivers::iscsi_defaults(&mut iscsi.iscsi_interface);
    }
    if let Some(rbd) = &mut source.rbd {
        drivers::rbd_defaults([&mut rbd.pool, &mut rbd.user, &mut rbd.keyring]);
    }
    if let Some(scale_io) = &mut source.scale_io {
        drivers::scale_io_defaults([&mut scale_io.storage_mode, &mut scale_io.fs_type]);
    }
    if let Some(disk) = &mut source.azure_disk {
        drivers::azure_disk_defaults(disk);
    }
}

fn projection_defaults(projection: &mut VolumeProjection) {
    if let Some(token) = &mut projection.service_account_token {
        token.expiration_seconds.get_or_insert(DEFAULT_TOKEN_EXPIRATION_SECONDS);
    }
    if let Some(downward) = &mut projection.downward_api {
        downward.items.iter_mut().for_each(downward_file_defaults);
    }
}

fn downward_file_defaults(file: &mut DownwardApiVolumeFile) {
    file.field_ref.iter_mut().for_each(field_ref_defaults);
    file.resource_field_ref.iter_mut().for_each(resource_ref_defaults);
}

fn default_text(value: &mut String, default: &str) {
    if value.is_empty() {
        *value = default.into();
    }
}
