//! Validates volume mounts and block devices of a container.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::core::v1::{Container, PodSpec, VolumeDevice, VolumeMount};

use super::place::Place;
use crate::validation::one_of;

/// Paths and volume names of one type.
struct Places<'a> {
    volumes: BTreeSet<&'a str>,
    paths: BTreeSet<&'a str>,
}

impl<'a> Places<'a> {
    fn new(places: impl Iterator<Item = (&'a String, &'a String)>) -> Self {
        let (volumes, paths) = places.map(|(name, path)| (name.as_str(), path.as_str())).unzip();
        Self { volumes, paths }
    }
}

/// Validates the number of mounts that a node may have to make for the pod. The path is that of the volumes.
pub(super) fn validate_total(spec: &PodSpec, errors: &mut FieldErrors) {
    let containers = spec.containers.iter().chain(&spec.init_containers);
    let parts = containers
        .flat_map(|container| &container.volume_mounts)
        .filter(|mount| !mount.sub_path.is_empty() || !mount.sub_path_expr.is_empty());
    let (count, most) = (spec.volumes.len() + parts.count(), limits::POD_MOUNTS);
    if count > most {
        errors.forbidden(format_args!(
            "{count} volumes and subPath mounts: must have at most {most} together"
        ));
    }
}

/// Validates mounts and devices. The path is that of the container.
pub(super) fn validate(container: &Container, place: &Place<'_>, errors: &mut FieldErrors) {
    let folders = container.volume_mounts.iter().map(|one| (&one.name, &one.mount_path));
    let devices = container.volume_devices.iter().map(|one| (&one.name, &one.device_path));
    let (folders, devices) = (Places::new(folders), Places::new(devices));
    let context = container.security_context.as_ref();
    let is_privileged = context.and_then(|context| context.privileged) == Some(true);
    errors.field("volumeMounts", |errors| {
        if container.volume_mounts.len() > limits::POD_MOUNTS {
            errors.too_many(container.volume_mounts.len(), limits::POD_MOUNTS);
        }
        let mut paths = BTreeSet::new();
        for (index, one) in container.volume_mounts.iter().enumerate() {
            errors.index(index, |errors| {
                mount(one, &devices, place, errors);
                propagation(one, is_privileged, errors);
                if !one.mount_path.is_empty() && !paths.insert(&one.mount_path) {
                    errors.field("mountPath", |errors| errors.invalid(&one.mount_path, "must be unique"));
                }
            });
        }
    });
    errors.field("volumeDevices", |errors| {
        let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
        for (index, one) in container.volume_devices.iter().enumerate() {
            errors.index(index, |errors| {
                device(one, &folders, place, errors);
                if !one.name.is_empty() && !names.insert(&one.name) {
                    errors.field("name", |errors| errors.invalid(&one.name, "must be unique"));
                }
                if !one.device_path.is_empty() && !paths.insert(&one.device_path) {
                    errors.field("devicePath", |errors| {
                        errors.invalid(&one.device_path, "must be unique");
                    });
                }
            });
        }
    });
}

fn mount(mount: &VolumeMount, devices: &Places<'_>, place: &Place<'_>, errors: &mut FieldErrors) {
    errors.field("name", |errors| match mount.name.as_str() {
        "" => errors.required(""),
        name if !place.volumes.contains_key(name) => errors.not_found(name),
        name if devices.volumes.contains(name) => {
            errors.invalid(name, "must not already exist in volumeDevices");
        }
        _ => {}
    });
    errors.field("mountPath", |errors| match mount.mount_path.as_str() {
        "" => errors.required(""),
        path if devices.paths.contains(path) => {
            errors.invalid(path, "must not already exist as a path in volumeDevices");
        }
        _ => {}
    });
    for (field, path) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
        if path.starts_with('/') {
            errors.field(field, |errors| errors.invalid(path, "must be a relative path"));
        }
        if has_backstep(path) {
            errors.field(field, |errors| errors.invalid(path, "must not contain '..'"));
        }
    }
    if !mount.sub_path.is_empty() && !mount.sub_path_expr.is_empty() {
        errors.field("subPathExpr", |errors| {
            errors.invalid(&mount.sub_path_expr, "subPathExpr and subPath are mutually exclusive");
        });
    }
}

/// Validates mount propagation and recursive read-only mounts.
fn propagation(mount: &VolumeMount, is_privileged: bool, errors: &mut FieldErrors) {
    let propagation = mount.mount_propagation.as_deref();
    if let Some(propagation) = propagation {
        errors.field("mountPropagation", |errors| {
            one_of(propagation, &["Bidirectional", "HostToContainer", "None"], errors);
            if propagation == "Bidirectional" && !is_privileged {
                errors.forbidden("Bidirectional mount propagation is available only to privileged containers");
            }
        });
    }
    if let Some(recursive) = &mount.recursive_read_only {
        errors.field("recursiveReadOnly", |errors| {
            one_of(recursive, &["Disabled", "Enabled", "IfPossible"], errors);
            if recursive == "Disabled" {
                return;
            }
            if !mount.read_only {
                errors.forbidden("may only be specified when readOnly is true");
            }
            if !matches!(propagation, None | Some("None")) {
                errors.forbidden("may only be specified when mountPropagation is None or not specified");
            }
        });
    }
}

fn device(device: &VolumeDevice, folders: &Places<'_>, place: &Place<'_>, errors: &mut FieldErrors) {
    errors.field("name", |errors| match device.name.as_str() {
        "" => errors.required(""),
        name => {
            match place.volumes.get(name) {
                None => errors.not_found(name),
                Some(volume) if volume.persistent_volume_claim.is_none() && volume.ephemeral.is_none() => errors
                    .invalid(
                        name,
                        "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode",
                    ),
                Some(_) => {}
            }
            if folders.volumes.contains(name) {
                errors.invalid(name, "must not already exist in volumeMounts");
            }
        }
    });
    errors.field("devicePath", |errors| match device.device_path.as_str() {
        "" => errors.required(""),
        path => {
            if has_backstep(path) {
                errors.invalid(path, "can not contain backsteps ('..')");
            }
            if folders.paths.contains(path) {
                errors.invalid(path, "must not already exist as a path in volumeMounts");
            }
        }
    });
}

/// True if the path contains `..`.
pub(super) fn has_backstep(path: &str) -> bool {
    path.split('/').any(|segment| segment == "..")
}
