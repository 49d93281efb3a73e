//! Classifies a pod's volumes, and resolves PVCs to their PersistentVolumes and host paths.

pub mod csi;
pub mod nfs;

use crate::References;
use crate::env::ConfigProblem;
use crate::volumes::nfs::NfsMount;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::paths::{Layout, join_component};
use trireme_node_base::pod_spec::{PodIdentity, all_containers};
use trireme_proto::api::core::v1::{
    HostPathVolumeSource, PersistentVolume, PersistentVolumeSource, Pod, PodSpec, Volume, VolumeSource,
};

/// True for Secret volumes and projected volumes.
pub fn can_hold_secrets(source: &VolumeSource) -> bool {
    source.secret.is_some() || source.projected.is_some()
}

/// Returns the names of the volumes that containers mount or use as devices.
pub fn used_volumes(spec: &PodSpec) -> BTreeSet<&str> {
    let debuggers = spec
        .ephemeral_containers
        .iter()
        .filter_map(|container| container.ephemeral_container_common.as_ref());
    let lists = all_containers(spec).map(|container| (&container.volume_mounts, &container.volume_devices));
    let mut names = BTreeSet::new();
    for (mounts, devices) in lists.chain(debuggers.map(|common| (&common.volume_mounts, &common.volume_devices))) {
        names.extend(mounts.iter().map(|mount| mount.name.as_str()));
        names.extend(devices.iter().map(|device| device.name.as_str()));
    }
    names
}

/// Returns true for a volume that is a mount in its pod's directory: one in memory, or an image.
pub(crate) fn is_mount(volume: &Volume) -> bool {
    let of_source = volume.volume_source.as_ref();
    crate::pressure::storage::is_in_memory(volume)
        || of_source.is_some_and(|source| can_hold_secrets(source) || source.image.is_some())
}

/// Returns true for an emptyDir volume.
pub fn is_empty_dir(volume: &Volume) -> bool {
    volume
        .volume_source
        .as_ref()
        .is_some_and(|source| source.empty_dir.is_some())
}

/// Returns true for a volume whose files the agent writes.
pub fn is_written_by_agent(volume: &Volume) -> bool {
    volume.volume_source.as_ref().is_some_and(|source| {
        source.config_map.is_some()
            || source.secret.is_some()
            || source.downward_api.is_some()
            || source.projected.is_some()
    })
}

/// Annotation of a volume whose directory this agent makes and removes.
pub const LOCAL_VOLUME_NODE: &str = "trireme.io/local-volume-node";

/// Place of a persistent volume on the node.
#[derive(Clone, Debug, PartialEq)]
pub enum Place {
    /// A directory that the agent makes.
    Own(PathBuf),
    /// A directory of the host for persistent volumes.
    Local(PathBuf),
    /// Any other path of the host.
    Host(HostPathVolumeSource),
    /// A directory where a storage driver mounts it.
    Driver(PathBuf),
    /// A directory where the agent mounts an NFS export.
    Nfs(NfsMount),
    /// A block device.
    Device(PathBuf),
}

impl Place {
    /// Returns the path on the host.
    pub fn path(&self) -> &Path {
        match self {
            Self::Own(path) | Self::Local(path) | Self::Driver(path) | Self::Device(path) => path,
            Self::Nfs(mount) => &mount.path,
            Self::Host(host) => Path::new(&host.path),
        }
    }
}

/// Returns the name of the claim that a volume of a pod refers to; `None` for volumes of other types.
/// [`usable_claim`] also checks that the pod may use it.
pub fn claim_name(pod: &str, volume: &Volume) -> Option<String> {
    let source = volume.volume_source.as_ref()?;
    match (&source.persistent_volume_claim, &source.ephemeral) {
        (Some(claim), _) => Some(claim.claim_name.clone()),
        (None, Some(_)) => Some(format!("{pod}-{}", volume.name)),
        (None, None) => None,
    }
}

/// Returns the name of the claim that a volume of a pod uses; `None` for volumes of other types. Fails if the volume is
/// ephemeral and the pod is not the claim's controller. The node can have that claim's volume for another pod.
pub fn usable_claim(
    references: &References,
    pod: &PodIdentity,
    volume: &Volume,
) -> Result<Option<String>, ConfigProblem> {
    let Some(name) = claim_name(&pod.name, volume) else {
        return Ok(None);
    };
    let source = volume.volume_source.as_ref();
    let is_ephemeral = source.is_some_and(|source| source.ephemeral.is_some());
    // Servers of an earlier version send only the claims of storage drivers, so a missing claim is no reason to refuse.
    let claim = references.claims.get(&(pod.namespace.clone(), name.clone()));
    let is_foreign = claim.is_some_and(|claim| {
        let mut owners = claim.metadata.iter().flat_map(|meta| &meta.owner_references);
        !owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.uid)
    });
    if is_ephemeral && is_foreign {
        return Err(ConfigProblem(format!(
            "PVC {0}/{name} was not created for pod {0}/{1} (pod is not owner)",
            pod.namespace, pod.name
        )));
    }
    Ok(Some(name))
}

/// Returns true if the pod may not write to the volume: it names its claim as `readOnly`, or the mount options have `ro`.
pub fn is_read_only(references: &References, pod: &Pod, volume: &Volume) -> bool {
    let claim = volume
        .volume_source
        .as_ref()
        .and_then(|source| source.persistent_volume_claim.as_ref());
    claim.is_some_and(|claim| claim.read_only) || is_mounted_read_only(references, pod, volume)
}

fn is_mounted_read_only(references: &References, pod: &Pod, volume: &Volume) -> bool {
    let Some(meta) = &pod.metadata else { return false };
    let bound = claim_name(&meta.name, volume).and_then(|claim| bound_volume(references, &meta.namespace, &claim));
    let options = bound
        .into_iter()
        .flat_map(|bound| &bound.spec)
        .flat_map(|spec| &spec.mount_options);
    options.flat_map(|list| list.split(',')).any(|option| option == "ro")
}

/// Returns the volume that a claim is bound to.
pub fn bound_volume<'a>(references: &'a References, namespace: &str, claim: &str) -> Option<&'a PersistentVolume> {
    let is_bound = |volume: &&PersistentVolume| {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        reference.is_some_and(|reference| reference.namespace == namespace && reference.name == claim)
    };
    references.volumes.values().find(is_bound)
}

/// Returns the place of a claim's volume.
pub fn place_of(
    references: &References,
    layout: &Layout,
    pod: &PodIdentity,
    claim: &str,
) -> Result<Place, ConfigProblem> {
    let refused = |why: &str| ConfigProblem(format!("persistentvolumeclaim {claim:?}: {why}"));
    let volume = bound_volume(references, &pod.namespace, claim);
    let volume = volume
        .ok_or_else(|| refused("it does not exist, or is not bound to a volume whose nodeAffinity allows this node"))?;
    let spec = volume.spec.clone().unwrap_or_default();
    let is_block = spec.volume_mode.as_deref() == Some("Block");
    let source = spec.persistent_volume_source.unwrap_or_default();
    if source.csi.is_some() {
        let name = volume.metadata.as_ref().map_or("", |meta| &meta.name);
        let place = layout.kubelet().published(&pod.uid, name, is_block);
        let place = place.map_err(|error| refused(&error.to_string()))?;
        return Ok(if is_block {
            Place::Device(place)
        } else {
            Place::Driver(place)
        });
    }
    if is_block {
        let device = source.local.map(|local| Place::Device(local.path.into()));
        return device.ok_or_else(|| refused("only local volumes and those of storage drivers can be block devices"));
    }
    if is_own(volume) {
        let path = own_directory(layout, volume).map_err(|error| refused(&error.to_string()))?;
        return Ok(Place::Own(path));
    }
    match source {
        PersistentVolumeSource {
            host_path: Some(host), ..
        } => Ok(Place::Host(host)),
        PersistentVolumeSource { local: Some(local), .. } => Ok(Place::Local(local.path.into())),
        PersistentVolumeSource { nfs: Some(nfs), .. } => {
            // No volume of a pod has this character in its name.
            let mount = NfsMount::new(nfs, spec.mount_options, layout, &pod.uid, &format!("~{claim}"));
            mount.map(Place::Nfs).ok_or_else(|| refused("its name is no file name"))
        }
        _ => Err(refused("volumes of this type are not supported")),
    }
}

/// True if a node agent creates and removes the PersistentVolume's directory.
pub fn is_own(volume: &PersistentVolume) -> bool {
    let meta = volume.metadata.as_ref();
    meta.is_some_and(|meta| meta.annotations.contains_key(LOCAL_VOLUME_NODE))
}

/// Returns the agent's directory for a volume. It is always directly below the directory of volumes.
pub fn own_directory(layout: &Layout, volume: &PersistentVolume) -> io::Result<PathBuf> {
    let source = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.persistent_volume_source.as_ref());
    let path = source
        .and_then(|source| source.host_path.as_ref())
        .map_or("", |host| &host.path);
    let name = path.rsplit('/').next().unwrap_or_default();
    join_component(&layout.volumes(), name).map_err(io::Error::other)
}
