//! Validates volumes of pods.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::core::v1::{
    CsiVolumeSource, EphemeralVolumeSource, GitRepoVolumeSource, HostPathVolumeSource, ImageVolumeSource,
    LocalObjectReference, Volume, VolumeSource,
};

use super::{
    drivers,
    mounts::has_backstep,
    place::Owner,
    projected::{self, downward_files, files},
};
use crate::{
    persistent_volume, persistent_volume_claim,
    validation::{labels, metadata, names, one_of, quantities, report},
    volumes as storage,
};

/// Validates volumes. The path is that of the list. `pod` is the pod's name, if it has one already.
pub(super) fn volumes(volumes: &[Volume], pod: &str, owner: Owner, errors: &mut FieldErrors) {
    // Each claim's name repeats the pod's. A name above the limit is an error already, also if it is cut here.
    let pod = &pod[..pod.floor_char_boundary(limits::DNS_SUBDOMAIN_BYTES)];
    let claim_of = |volume: &Volume| format!("{pod}-{}", volume.name);
    let is_ephemeral = |volume: &&Volume| {
        volume
            .volume_source
            .as_ref()
            .is_some_and(|source| source.ephemeral.is_some())
    };
    let made_for_pod: BTreeSet<String> = volumes
        .iter()
        .filter(is_ephemeral)
        .filter(|_| !pod.is_empty())
        .map(claim_of)
        .collect();
    let mut seen = BTreeSet::new();
    for (index, volume) in volumes.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("name", |errors| match volume.name.as_str() {
                "" => errors.required(""),
                name => {
                    report(name, names::dns_label(name), errors);
                    if !seen.insert(name) {
                        errors.duplicate(name);
                    }
                    if is_ephemeral(&volume) && !pod.is_empty() {
                        report(name, names::dns_subdomain(&claim_of(volume)), errors);
                    }
                }
            });
            let Some(source) = &volume.volume_source else {
                return errors.required("must specify a volume type");
            };
            volume_source(source, owner, errors);
            let claim = source.persistent_volume_claim.as_ref().map(|claim| &claim.claim_name);
            if let Some(claim) = claim.filter(|claim| made_for_pod.contains(*claim)) {
                errors.field("persistentVolumeClaim.claimName", |errors| {
                    errors.invalid(
                        claim,
                        "must not reference a PVC that gets created for an ephemeral volume",
                    );
                });
            }
        });
    }
}

/// Validates a path on the node. The path is that of the source.
pub(crate) fn host_path(host_path: &HostPathVolumeSource, errors: &mut FieldErrors) {
    errors.field("path", |errors| match host_path.path.as_str() {
        "" => errors.required(""),
        path if has_backstep(path) => errors.invalid(path, "must not contain '..'"),
        _ => {}
    });
    errors.field("type", |errors| {
        let types = [
            "",
            "DirectoryOrCreate",
            "Directory",
            "FileOrCreate",
            "File",
            "Socket",
            "CharDevice",
            "BlockDevice",
        ];
        let given = host_path.r#type.as_deref().unwrap_or_default();
        if !types.contains(&given) {
            errors.not_supported(given, &types[1..]);
        }
    });
}

/// Validates the source. There must be exactly one. The path is that of the volume.
fn volume_source(source: &VolumeSource, owner: Owner, errors: &mut FieldErrors) {
    let persistent = drivers::as_persistent(source);
    let mut given = own_sources(source);
    given.extend(persistent_volume::source::given(&persistent));
    if given.is_empty() {
        errors.required("must specify a volume type");
    }
    for field in given.iter().skip(1) {
        errors.field(field, |errors| {
            errors.forbidden("may not specify more than 1 volume type");
        });
    }
    if let [field] = given[..] {
        errors.field(field, |errors| {
            own_source(source, owner, errors);
            persistent_volume::source::validate_one(&persistent, errors);
        });
    }
}

/// Returns the sources that only pods have, by field name.
fn own_sources(source: &VolumeSource) -> Vec<&'static str> {
    let all = [
        ("emptyDir", source.empty_dir.is_some()),
        ("gitRepo", source.git_repo.is_some()),
        ("secret", source.secret.is_some()),
        ("persistentVolumeClaim", source.persistent_volume_claim.is_some()),
        ("downwardAPI", source.downward_api.is_some()),
        ("configMap", source.config_map.is_some()),
        ("projected", source.projected.is_some()),
        ("csi", source.csi.is_some()),
        ("ephemeral", source.ephemeral.is_some()),
        ("image", source.image.is_some()),
    ];
    let given = all.into_iter().filter(|(_, given)| *given);
    given.map(|(field, _)| field).collect()
}

/// Validates a source that only pods have. The path is that of the source.
fn own_source(source: &VolumeSource, owner: Owner, errors: &mut FieldErrors) {
    let directory = source.empty_dir.as_ref();
    if let Some(limit) = directory.and_then(|directory| directory.size_limit.as_ref()) {
        errors.field("sizeLimit", |errors| quantities::not_negative(limit, errors));
    }
    if let Some(repository) = &source.git_repo {
        git_repository(repository, errors);
    }
    if let Some(secret) = &source.secret {
        if secret.secret_name.is_empty() {
            errors.field("secretName", |errors| errors.required(""));
        }
        files(&secret.items, secret.default_mode, errors);
    }
    if let Some(config_map) = &source.config_map {
        named(config_map.local_object_reference.as_ref(), errors);
        files(&config_map.items, config_map.default_mode, errors);
    }
    if let Some(downward) = &source.downward_api {
        files(&[], downward.default_mode, errors);
        downward_files(&downward.items, errors);
    }
    if let Some(claim) = &source.persistent_volume_claim
        && claim.claim_name.is_empty()
    {
        errors.field("claimName", |errors| errors.required(""));
    }
    if let Some(projected) = &source.projected {
        files(&[], projected.default_mode, errors);
        errors.field("sources", |errors| projected::sources(&projected.sources, errors));
    }
    if let Some(csi) = &source.csi {
        csi_volume(csi, errors);
    }
    if let Some(ephemeral) = &source.ephemeral {
        ephemeral_volume(ephemeral, errors);
    }
    if let Some(image) = &source.image {
        image_volume(image, owner, errors);
    }
}

fn git_repository(repository: &GitRepoVolumeSource, errors: &mut FieldErrors) {
    if repository.repository.is_empty() {
        errors.field("repository", |errors| errors.required(""));
    }
    errors.field("directory", |errors| {
        if repository.directory.starts_with('/') {
            errors.invalid(&repository.directory, "must be a relative path");
        }
        if has_backstep(&repository.directory) {
            errors.invalid(&repository.directory, "must not contain '..'");
        }
    });
}

fn csi_volume(csi: &CsiVolumeSource, errors: &mut FieldErrors) {
    errors.field("driver", |errors| storage::driver_name(&csi.driver, errors));
    if let Some(secret) = &csi.node_publish_secret_ref {
        errors.field("nodePublishSecretRef", |errors| {
            errors.field("name", |errors| match secret.name.as_str() {
                "" => errors.required(""),
                name => report(name, names::dns_subdomain(name), errors),
            });
        });
    }
}

/// The claim gets its name from the pod, so its template may only have labels and annotations.
fn ephemeral_volume(ephemeral: &EphemeralVolumeSource, errors: &mut FieldErrors) {
    errors.field("volumeClaimTemplate", |errors| {
        let Some(template) = &ephemeral.volume_claim_template else {
            return errors.required("");
        };
        let mut meta = template.metadata.clone().unwrap_or_default();
        let (labels, annotations) = (std::mem::take(&mut meta.labels), std::mem::take(&mut meta.annotations));
        errors.field("metadata", |errors| {
            errors.field("labels", |errors| labels::labels(&labels, errors));
            errors.field("annotations", |errors| metadata::annotations(&annotations, errors));
            if meta != Default::default() {
                errors.forbidden("only labels and annotations may be set");
            }
        });
        let spec = template.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| persistent_volume_claim::validate_spec(&spec, errors));
    });
}

fn image_volume(image: &ImageVolumeSource, owner: Owner, errors: &mut FieldErrors) {
    errors.field("reference", |errors| match image.reference.as_str() {
        // The creator of the pod may set it.
        "" if owner == Owner::Pod => errors.required(""),
        reference if reference.trim() != reference && owner == Owner::Pod => {
            errors.invalid(reference, "must not have leading or trailing whitespace");
        }
        _ => {}
    });
    errors.field("pullPolicy", |errors| {
        one_of(&image.pull_policy, &["Always", "IfNotPresent", "Never"], errors);
    });
}

fn named(reference: Option<&LocalObjectReference>, errors: &mut FieldErrors) {
    if reference.is_none_or(|reference| reference.name.is_empty()) {
        errors.field("name", |errors| errors.required(""));
    }
}
