//! Defaults and validation of volume sources.

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{
    AzureDiskVolumeSource, CsiPersistentVolumeSource, FcVolumeSource, FlockerVolumeSource, NfsVolumeSource,
    PersistentVolumeSource, SecretReference, StorageOsPersistentVolumeSource,
};

use super::iscsi;
use crate::{
    pod_spec,
    validation::{in_range, names, report},
    volumes,
};

/// Sets the defaults of a source.
pub(super) fn set_defaults(source: &mut PersistentVolumeSource) {
    if let Some(host_path) = &mut source.host_path {
        host_path.r#type.get_or_insert_default();
    }
    if let Some(iscsi) = &mut source.iscsi {
        iscsi_defaults(&mut iscsi.iscsi_interface);
    }
    if let Some(rbd) = &mut source.rbd {
        rbd_defaults([&mut rbd.pool, &mut rbd.user, &mut rbd.keyring]);
    }
    if let Some(scale_io) = &mut source.scale_io {
        scale_io_defaults([&mut scale_io.storage_mode, &mut scale_io.fs_type]);
    }
    if let Some(disk) = &mut source.azure_disk {
        azure_disk_defaults(disk);
    }
}

/// Sets the default interface of an iSCSI disk.
pub(crate) fn iscsi_defaults(interface: &mut String) {
    default_texts([interface], ["default"]);
}

/// Sets the default pool, user and keyring of a Ceph block device.
pub(crate) fn rbd_defaults(fields: [&mut String; 3]) {
    default_texts(fields, ["rbd", "admin", "/etc/ceph/keyring"]);
}

/// Sets the default storage mode and file system of a ScaleIO volume.
pub(crate) fn scale_io_defaults(fields: [&mut String; 2]) {
    default_texts(fields, ["ThinProvisioned", "xfs"]);
}

/// Sets the defaults of an Azure disk.
pub(crate) fn azure_disk_defaults(disk: &mut AzureDiskVolumeSource) {
    disk.caching_mode.get_or_insert_with(|| "ReadWrite".into());
    disk.kind.get_or_insert_with(|| "Shared".into());
    disk.fs_type.get_or_insert_with(|| "ext4".into());
    disk.read_only.get_or_insert(false);
}

fn default_texts<const N: usize>(values: [&mut String; N], defaults: [&str; N]) {
    for (value, default) in values.into_iter().zip(defaults) {
        if value.is_empty() {
            *value = default.into();
        }
    }
}

/// Validates the source. There must be exactly one. The path is that of the volume's spec.
pub(super) fn validate(source: &PersistentVolumeSource, errors: &mut FieldErrors) {
    let given = given(source);
    if given.is_empty() {
        errors.required("must specify a volume type");
    }
    for field in given.iter().skip(1) {
        errors.field(field, |errors| {
            errors.forbidden("may not specify more than 1 volume type");
        });
    }
    if let [field] = given[..] {
        errors.field(field, |errors| validate_one(source, errors));
    }
}

/// Returns all sources that are set, with their field names.
pub(crate) fn given(source: &PersistentVolumeSource) -> Vec<&'static str> {
    let all = [
        ("hostPath", source.host_path.is_some()),
        ("gcePersistentDisk", source.gce_persistent_disk.is_some()),
        ("awsElasticBlockStore", source.aws_elastic_block_store.is_some()),
        ("glusterfs", source.glusterfs.is_some()),
        ("flocker", source.flocker.is_some()),
        ("nfs", source.nfs.is_some()),
        ("rbd", source.rbd.is_some()),
        ("quobyte", source.quobyte.is_some()),
        ("cephfs", source.cephfs.is_some()),
        ("iscsi", source.iscsi.is_some()),
        ("cinder", source.cinder.is_some()),
        ("fc", source.fc.is_some()),
        ("flexVolume", source.flex_volume.is_some()),
        ("azureFile", source.azure_file.is_some()),
        ("vsphereVolume", source.vsphere_volume.is_some()),
        ("photonPersistentDisk", source.photon_persistent_disk.is_some()),
        ("portworxVolume", source.portworx_volume.is_some()),
        ("azureDisk", source.azure_disk.is_some()),
        ("scaleIO", source.scale_io.is_some()),
        ("local", source.local.is_some()),
        ("storageos", source.storageos.is_some()),
        ("csi", source.csi.is_some()),
    ];
    all.into_iter()
        .filter(|(_, given)| *given)
        .map(|(field, _)| field)
        .collect()
}

/// Validates one source. The path is that of the source.
pub(crate) fn validate_one(source: &PersistentVolumeSource, errors: &mut FieldErrors) {
    if let Some(host_path) = &source.host_path {
        pod_spec::validate_host_path(host_path, errors);
    }
    if let Some(nfs) = &source.nfs {
        validate_nfs(nfs, errors);
    }
    if let Some(local) = &source.local {
        errors.field("path", |errors| match local.path.as_str() {
            "" => errors.required(""),
            path if path.split('/').any(|segment| segment == "..") => errors.invalid(path, "must not contain '..'"),
            _ => {}
        });
    }
    if let Some(csi) = &source.csi {
        validate_csi(csi, errors);
    }
    if let Some(iscsi) = &source.iscsi {
        iscsi::validate(iscsi, errors);
    }
    if let Some(fc) = &source.fc {
        validate_fc(fc, errors);
    }
    if let Some(storageos) = &source.storageos {
        validate_storageos(storageos, errors);
    }
    if let Some(flocker) = &source.flocker {
        validate_flocker(flocker, errors);
    }
    validate_clouds(source, errors);
    validate_networks(source, errors);
}

/// Validates cloud disks.
fn validate_clouds(source: &PersistentVolumeSource, errors: &mut FieldErrors) {
    if let Some(disk) = &source.gce_persistent_disk {
        required(&[("pdName", disk.pd_name.is_empty())], errors);
        errors.field("partition", |errors| in_range(disk.partition.into(), 0, 255, errors));
    }
    if let Some(disk) = &source.aws_elastic_block_store {
        required(&[("volumeID", disk.volume_id.is_empty())], errors);
        errors.field("partition", |errors| in_range(disk.partition.into(), 0, 255, errors));
    }
    if let Some(cinder) = &source.cinder {
        required(&[("volumeID", cinder.volume_id.is_empty())], errors);
        named_secret(cinder.secret_ref.as_ref(), errors);
    }
    if let Some(share) = &source.azure_file {
        required(
            &[
                ("secretName", share.secret_name.is_empty()),
                ("shareName", share.share_name.is_empty()),
                ("secretNamespace", share.secret_namespace.as_deref() == Some("")),
            ],
            errors,
        );
    }
    if let Some(disk) = &source.azure_disk {
        required(
            &[
                ("diskName", disk.disk_name.is_empty()),
                ("diskURI", disk.disk_uri.is_empty()),
            ],
            errors,
        );
        let modes = ["None", "ReadOnly", "ReadWrite"];
        if let Some(mode) = disk.caching_mode.as_deref().filter(|mode| !modes.contains(mode)) {
            errors.field("cachingMode", |errors| errors.not_supported(mode, &modes));
        }
        let kinds = ["Dedicated", "Managed", "Shared"];
        let Some(kind) = disk.kind.as_deref() else { return };
        if !kinds.contains(&kind) {
            errors.field("kind", |errors| errors.not_supported(kind, &kinds));
        }
        // Managed disks are resources, and others are files.
        let place = if kind == "Managed" {
            "/subscriptions/"
        } else {
            "https://"
        };
        if !disk.disk_uri.is_empty() && !disk.disk_uri.starts_with(place) {
            errors.field("diskURI", |errors| errors.not_supported(&disk.disk_uri, &[place]));
        }
    }
    if let Some(disk) = &source.vsphere_volume {
        required(&[("volumePath", disk.volume_path.is_empty())], errors);
    }
    if let Some(disk) = &source.photon_persistent_disk {
        required(&[("pdID", disk.pd_id.is_empty())], errors);
    }
}

/// Validates network storage with few settings.
fn validate_networks(source: &PersistentVolumeSource, errors: &mut FieldErrors) {
    if let Some(gluster) = &source.glusterfs {
        required(
            &[
                ("endpoints", gluster.endpoints.is_empty()),
                ("path", gluster.path.is_empty()),
            ],
            errors,
        );
        if gluster.endpoints_namespace.as_deref() == Some("") {
            errors.field("endpointsNamespace", |errors| {
                errors.invalid("", "if the endpointnamespace is set, it must be a valid namespace name");
            });
        }
    }
    if let Some(rbd) = &source.rbd {
        required(
            &[("monitors", rbd.monitors.is_empty()), ("image", rbd.image.is_empty())],
            errors,
        );
    }
    if let Some(ceph) = &source.cephfs {
        required(&[("monitors", ceph.monitors.is_empty())], errors);
    }
    if let Some(quobyte) = &source.quobyte {
        required(
            &[
                ("registry", quobyte.registry.is_empty()),
                ("volume", quobyte.volume.is_empty()),
            ],
            errors,
        );
    }
    if let Some(flex) = &source.flex_volume {
        required(&[("driver", flex.driver.is_empty())], errors);
        errors.field("options", |errors| {
            for key in flex.options.keys().filter(|key| is_reserved(key)) {
                errors.index(key, |errors| {
                    errors.invalid(key, "kubernetes.io and k8s.io namespaces are reserved");
                });
            }
        });
    }
    if let Some(portworx) = &source.portworx_volume {
        required(&[("volumeID", portworx.volume_id.is_empty())], errors);
    }
    if let Some(scale_io) = &source.scale_io {
        required(
            &[
                ("gateway", scale_io.gateway.is_empty()),
                ("system", scale_io.system.is_empty()),
                ("volumeName", scale_io.volume_name.is_empty()),
            ],
            errors,
        );
    }
}

fn validate_nfs(nfs: &NfsVolumeSource, errors: &mut FieldErrors) {
    required(
        &[("server", nfs.server.is_empty()), ("path", nfs.path.is_empty())],
        errors,
    );
    if !nfs.path.starts_with('/') {
        errors.field("path", |errors| errors.invalid(&nfs.path, "must be an absolute path"));
    }
}

fn validate_csi(csi: &CsiPersistentVolumeSource, errors: &mut FieldErrors) {
    errors.field("driver", |errors| volumes::driver_name(&csi.driver, errors));
    required(&[("volumeHandle", csi.volume_handle.is_empty())], errors);
    for (field, secret) in [
        ("controllerPublishSecretRef", &csi.controller_publish_secret_ref),
        ("controllerExpandSecretRef", &csi.controller_expand_secret_ref),
        ("nodePublishSecretRef", &csi.node_publish_secret_ref),
        ("nodeExpandSecretRef", &csi.node_expand_secret_ref),
    ] {
        let Some(secret) = secret else { continue };
        errors.field(field, |errors| {
            errors.field("name", |errors| match secret.name.as_str() {
                "" => errors.required(""),
                name => report(name, names::dns_subdomain(name), errors),
            });
            errors.field("namespace", |errors| match secret.namespace.as_str() {
                "" => errors.required(""),
                namespace => report(namespace, names::dns_label(namespace), errors),
            });
        });
    }
}

/// True for options that the kubelet sets itself.
fn is_reserved(option: &str) -> bool {
    let domain = option.split_once('/').map_or(option, |(domain, _)| domain);
    let domain = format!(".{}", domain.to_lowercase());
    domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io")
}

fn validate_fc(fc: &FcVolumeSource, errors: &mut FieldErrors) {
    let why = "must specify either targetWWNs or wwids, but not both";
    errors.field("targetWWNs", |errors| {
        match (fc.target_wwns.is_empty(), fc.wwids.is_empty()) {
            (true, true) => errors.required(why),
            (false, false) => errors.invalid(&fc.target_wwns, why),
            _ => {}
        }
    });
    if fc.target_wwns.is_empty() {
        return;
    }
    errors.field("lun", |errors| match fc.lun {
        None => errors.required("lun is required if targetWWNs is specified"),
        Some(lun) => in_range(lun.into(), 0, 255, errors),
    });
}

fn validate_storageos(storageos: &StorageOsPersistentVolumeSource, errors: &mut FieldErrors) {
    errors.field("volumeName", |errors| match storageos.volume_name.as_str() {
        "" => errors.required(""),
        name => report(name, names::dns_label(name), errors),
    });
    if !storageos.volume_namespace.is_empty() {
        errors.field("volumeNamespace", |errors| {
            report(
                &storageos.volume_namespace,
                names::dns_label(&storageos.volume_namespace),
                errors,
            );
        });
    }
    if let Some(secret) = &storageos.secret_ref {
        errors.field("secretRef", |errors| {
            required(
                &[
                    ("name", secret.name.is_empty()),
                    ("namespace", secret.namespace.is_empty()),
                ],
                errors,
            );
        });
    }
}

fn validate_flocker(flocker: &FlockerVolumeSource, errors: &mut FieldErrors) {
    match (flocker.dataset_name.is_empty(), flocker.dataset_uuid.is_empty()) {
        (true, true) => errors.required("one of datasetName and datasetUUID is required"),
        (false, false) => errors.invalid(
            "resource",
            "datasetName and datasetUUID can not be specified simultaneously",
        ),
        _ => {}
    }
    if flocker.dataset_name.contains('/') {
        errors.field("datasetName", |errors| {
            errors.invalid(&flocker.dataset_name, "must not contain '/'");
        });
    }
}

fn named_secret(secret: Option<&SecretReference>, errors: &mut FieldErrors) {
    let Some(secret) = secret else { return };
    errors.field("secretRef", |errors| {
        required(
            &[
                ("name", secret.name.is_empty()),
                ("namespace", secret.namespace.is_empty()),
            ],
            errors,
        );
    });
}

/// Reports missing fields.
pub(super) fn required(fields: &[(&str, bool)], errors: &mut FieldErrors) {
    for (field, _) in fields.iter().filter(|(_, is_missing)| *is_missing) {
        errors.field(field, |errors| errors.required(""));
    }
}
