//! Volumes that are directories on one node: the class `local-path` and the volumes for its claims.
//!
//! Class, provisioner and file names are those of Rancher's local-path provisioner, so manifests written for it work.
//! The size of a volume is not enforced, so a claim can grow at once.
//!
//! The agent of the node makes the directory before the first container that uses it, and removes it when the volume is
//! deleted. Two facts keep both sides in step:
//! - [`LOCAL_VOLUME_NODE`], an annotation, says which agent is responsible.
//! - [`LOCAL_VOLUME_DIRECTORY`], a finalizer, keeps the volume object until that agent reports that the directory is gone.
//!
//! So a node that is away for a month still removes its directories when it returns. An agent never concludes from a
//! missing object that data may go: a restored backup, or a volume deleted under the policy `Retain`, lacks objects too.

use std::collections::BTreeMap;

use trireme_admission::node_registration::VOLUME_DIRECTORY;
use trireme_kinds::{
    facts::{
        storage,
        storage::{LOCAL_VOLUME_DIRECTORY, LOCAL_VOLUME_NODE, PROVISIONED_BY, VOLUME_PROTECTION},
    },
    kind::metadata_of,
};
use trireme_proto::api::{
    core::v1::{
        HostPathVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
        PersistentVolumeClaim, PersistentVolumeSource, PersistentVolumeSpec, VolumeNodeAffinity,
    },
    meta::v1::ObjectMeta,
    storage::v1::StorageClass,
};

/// Name of the built-in class.
pub const CLASS: &str = "local-path";
/// Name of the provisioner.
pub const PROVISIONER: &str = "rancher.io/local-path";
/// Directory of volumes on nodes that report none. It is that of an agent with the default data directory.
const DEFAULT_DIRECTORY: &str = "/var/lib/trireme/volumes";
/// Maximum length of a file name in bytes.
const FILE_NAME_BYTES: usize = 255;
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// Access modes of storage that one node can reach.
const ACCESS_MODES: [&str; 2] = ["ReadWriteOnce", "ReadWriteOncePod"];
/// Parameters with which Rancher's provisioner chooses the directory. If they were ignored, data would land on another disk.
const PLACE_PARAMETERS: [&str; 2] = ["nodePath", "pathPattern"];

/// Returns the built-in class, which is the default one.
pub fn storage_class() -> StorageClass {
    let is_default = ("storageclass.kubernetes.io/is-default-class", "true");
    StorageClass {
        metadata: Some(ObjectMeta {
            name: CLASS.to_owned(),
            annotations: BTreeMap::from([(is_default.0.to_owned(), is_default.1.to_owned())]),
            ..ObjectMeta::default()
        }),
        provisioner: PROVISIONER.to_owned(),
        reclaim_policy: Some("Delete".to_owned()),
        allow_volume_expansion: Some(true),
        volume_binding_mode: Some("WaitForFirstConsumer".to_owned()),
        ..StorageClass::default()
    }
}

/// Returns why no volume can be made for a claim.
pub fn refusal(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<&'static str> {
    let spec = storage::claim_spec(claim);
    if !spec
        .access_modes
        .iter()
        .all(|mode| ACCESS_MODES.contains(&mode.as_str()))
    {
        Some("NodePath only supports ReadWriteOnce and ReadWriteOncePod access modes")
    } else if spec.volume_mode.as_deref() == Some("Block") {
        Some("NodePath only supports the volume mode Filesystem")
    } else if spec.selector.is_some() {
        Some("claim.Spec.Selector is not supported")
    } else if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        Some("dataSource is not supported; the volume would be empty")
    } else if PLACE_PARAMETERS.iter().any(|name| class.parameters.contains_key(*name)) {
        Some(
            "the parameters nodePath and pathPattern are not supported; mount the disk at the agent's directory of volumes",
        )
    } else if class.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer") {
        Some("configuration error, no node was specified; the class needs volumeBindingMode WaitForFirstConsumer")
    } else {
        None
    }
}

/// Makes the volume for a claim on a node.
pub fn volume(claim: &PersistentVolumeClaim, class: &StorageClass, node: &Node) -> PersistentVolume {
    let (meta, node_meta) = (metadata_of(claim), metadata_of(node));
    let name = format!("pvc-{}", meta.uid);
    let spec = storage::claim_spec(claim);
    let requests = spec.resources.as_ref().map(|resources| resources.requests.clone());
    let root = node_meta.annotations.get(VOLUME_DIRECTORY).map(String::as_str);
    let path = format!(
        "{}/{}",
        root.unwrap_or(DEFAULT_DIRECTORY),
        directory_name(&name, &meta.namespace, &meta.name)
    );
    PersistentVolume {
        metadata: Some(ObjectMeta {
            name,
            annotations: BTreeMap::from([
                (PROVISIONED_BY.to_owned(), PROVISIONER.to_owned()),
                (LOCAL_VOLUME_NODE.to_owned(), node_meta.name.clone()),
            ]),
            finalizers: vec![VOLUME_PROTECTION.to_owned(), LOCAL_VOLUME_DIRECTORY.to_owned()],
            ..ObjectMeta::default()
        }),
        spec: Some(PersistentVolumeSpec {
            capacity: requests.unwrap_or_default(),
            access_modes: spec.access_modes.clone(),
            claim_ref: Some(storage::reference_to(claim)),
            persistent_volume_reclaim_policy: class.reclaim_policy.clone().unwrap_or_else(|| "Delete".to_owned()),
            storage_class_name: metadata_of(class).name.clone(),
            volume_mode: Some("Filesystem".to_owned()),
            persistent_volume_source: Some(PersistentVolumeSource {
                host_path: Some(HostPathVolumeSource {
                    path,
                    r#type: Some("DirectoryOrCreate".to_owned()),
                }),
                ..PersistentVolumeSource::default()
            }),
            node_affinity: Some(affinity_to(node)),
            ..PersistentVolumeSpec::default()
        }),
        ..PersistentVolume::default()
    }
}

/// Returns the name of a volume's directory. The volume's name, which comes first, makes it unique.
fn directory_name(volume: &str, namespace: &str, claim: &str) -> String {
    let mut name = format!("{volume}_{namespace}_{claim}");
    // Names of objects are ASCII.
    name.truncate(FILE_NAME_BYTES);
    name
}

fn affinity_to(node: &Node) -> VolumeNodeAffinity {
    let meta = metadata_of(node);
    let requirement = |key: &str, value: &str| NodeSelectorRequirement {
        key: key.to_owned(),
        operator: "In".to_owned(),
        values: vec![value.to_owned()],
    };
    let term = match meta.labels.get(HOSTNAME_LABEL) {
        Some(hostname) => NodeSelectorTerm {
            match_expressions: vec![requirement(HOSTNAME_LABEL, hostname)],
            ..NodeSelectorTerm::default()
        },
        None => NodeSelectorTerm {
            match_fields: vec![requirement("metadata.name", &meta.name)],
            ..NodeSelectorTerm::default()
        },
    };
    VolumeNodeAffinity {
        required: Some(NodeSelector {
            node_selector_terms: vec![term],
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_directories_fit_into_the_file_system() {
        assert_eq!(directory_name("pvc-1", "shop", "data-db-0"), "pvc-1_shop_data-db-0");
        let long = directory_name("pvc-1", "shop", &"d".repeat(253));
        assert!(long.len() == FILE_NAME_BYTES && long.starts_with("pvc-1_shop_ddd"));
    }
}
