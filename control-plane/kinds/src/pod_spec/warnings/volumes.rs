//! Warnings about volumes: deprecated storage systems, and conflicting files.

use trireme_apimachinery::limits;
use trireme_proto::api::core::v1::{
    LocalObjectReference, PersistentVolumeClaimSpec, Volume, VolumeProjection, VolumeSource,
};

use super::{
    super::{drivers, projected::paths_of},
    parts,
};
use crate::persistent_volume::source::given;

/// Deprecated storage systems by field name, with the version of the deprecation.
const OLD_SYSTEMS: &[(&str, &str)] = &[
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
];

/// Warns about deprecated storage systems. `path` is that of the object with the fields.
pub(crate) fn old_systems(path: &str, fields: &[&str], found: &mut Vec<String>) {
    for (field, why) in OLD_SYSTEMS.iter().filter(|(field, _)| fields.contains(field)) {
        found.push(format!("{path}.{field}: {why}"));
    }
}

/// Warns about a claim for fractions of bytes. `path` is that of its spec.
pub(crate) fn claim(path: &str, spec: &PersistentVolumeClaimSpec, found: &mut Vec<String>) {
    if let Some(resources) = &spec.resources {
        parts("resources.requests", path, &resources.requests, found);
        parts("resources.limits", path, &resources.limits, found);
    }
}

/// Warns about a pod's volume. `path` is that of the volume.
pub(super) fn warn(path: &str, volume: &Volume, found: &mut Vec<String>) {
    let Some(source) = &volume.volume_source else { return };
    let mut fields = given(&drivers::as_persistent(source));
    fields.extend(source.git_repo.as_ref().map(|_| "gitRepo"));
    old_systems(path, &fields, found);
    let template = source
        .ephemeral
        .as_ref()
        .and_then(|volume| volume.volume_claim_template.as_ref());
    if let Some(spec) = template.and_then(|template| template.spec.as_ref()) {
        claim(&format!("{path}.ephemeral.volumeClaimTemplate.spec"), spec, found);
    }
    let projections = source.projected.iter().flat_map(|projected| &projected.sources);
    let name = shown(&volume.name);
    for _ in projections.filter(|projection| **projection == VolumeProjection::default()) {
        found.push(format!("volume {name:?} (Projected) has no sources provided"));
    }
    overlaps(name, source, found);
}

/// Warns about files with equal paths, and about files that another path uses as a directory.
fn overlaps(volume: &str, source: &VolumeSource, found: &mut Vec<String>) {
    let (what, mut files) = files_of(source);
    // In this order, a directory comes directly before its content.
    files.sort_by(|(one, _), (other, _)| one.split('/').cmp(other.split('/')));
    let mut last: Option<&(String, String)> = None;
    for file in &files {
        let folder = last.filter(|(folder, _)| {
            let rest = file.0.strip_prefix(folder.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        });
        match folder {
            Some(folder) => found.push(format!(
                "volume {volume:?} ({what}): overlapping paths: {} with {}",
                described(file),
                described(folder)
            )),
            None => last = Some(file),
        }
    }
}

/// Returns the type of a volume and its files: the path of each, and its source if there are several.
fn files_of(source: &VolumeSource) -> (String, Vec<(String, String)>) {
    let file = |path: &str, from: &str| (path.trim_end_matches('/').to_owned(), from.to_owned());
    let (what, files): (_, Vec<_>) = if let Some(config_map) = &source.config_map {
        let paths = config_map.items.iter().map(|item| file(&item.path, ""));
        (
            named("ConfigMap", config_map.local_object_reference.as_ref()),
            paths.collect(),
        )
    } else if let Some(secret) = &source.secret {
        let paths = secret.items.iter().map(|item| file(&item.path, ""));
        (format!("Secret {:?}", shown(&secret.secret_name)), paths.collect())
    } else if let Some(downward) = &source.downward_api {
        let paths = downward.items.iter().map(|item| file(&item.path, ""));
        ("DownwardAPI".to_owned(), paths.collect())
    } else {
        let projections = source.projected.iter().flat_map(|projected| &projected.sources);
        let files = projections.flat_map(|projection| {
            let from = origin(projection);
            paths_of(projection).into_iter().map(move |path| file(path, &from))
        });
        ("Projected".to_owned(), files.collect())
    };
    (what, files.into_iter().filter(|(path, _)| !path.is_empty()).collect())
}

fn origin(projection: &VolumeProjection) -> String {
    if let Some(config_map) = &projection.config_map {
        named("ConfigMap", config_map.local_object_reference.as_ref())
    } else if let Some(secret) = &projection.secret {
        named("Secret", secret.local_object_reference.as_ref())
    } else if let Some(bundle) = &projection.cluster_trust_bundle {
        let name = bundle.name.as_ref().or(bundle.signer_name.as_ref());
        format!("ClusterTrustBundle {:?}", shown(name.map_or("", String::as_str)))
    } else if projection.downward_api.is_some() {
        "DownwardAPI".to_owned()
    } else if projection.pod_certificate.is_some() {
        "PodCertificate".to_owned()
    } else {
        "ServiceAccountToken".to_owned()
    }
}

fn named(kind: &str, reference: Option<&LocalObjectReference>) -> String {
    format!("{kind} {:?}", reference.map_or("", |reference| shown(&reference.name)))
}

/// Cuts off a name that is too long for an object. Validation accepts it, and the text of each file repeats it.
fn shown(name: &str) -> &str {
    &name[..name.floor_char_boundary(limits::DNS_SUBDOMAIN_BYTES)]
}

fn described((path, from): &(String, String)) -> String {
    if from.is_empty() {
        format!("{path:?}")
    } else {
        format!("{path:?} ({from})")
    }
}
