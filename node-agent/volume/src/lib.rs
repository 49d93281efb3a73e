//! Creates volumes as directories below the agent's data directory. The runtime mounts them.
//!
//! `content` computes a volume's files, and this file writes them. Every path from an object is joined component by
//! component, so nothing is written outside the pod's own directory. Host paths and persistent volumes are the only
//! exceptions. Volumes of storage drivers are mounted before, by `plugins::csi`.
//!
//! `plugins` has the kubelet plugin APIs: CSI, device plugins and DRA.

mod atomic;
mod content;
pub mod image;
pub mod kubelet_view;
pub mod local_disk;
mod memory;
pub mod nested;
mod ownership;
pub mod persistent;
pub mod plugins;
pub mod sub_path;
pub mod tokens;

use std::fs::FileType;
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;

use content::Content;
use tokens::PodTokens;
use trireme_node_base::limits;
use trireme_node_base::mounts::unmount_below;
use trireme_node_base::paths::{
    Layout, create_shared, join_component, make_private_directory, open_shared, remove_tree,
};
use trireme_node_base::pod_spec::{PodIdentity, spec_of};
use trireme_pod::env::{Budget, Context};
use trireme_pod::volumes::{Place, is_empty_dir, used_volumes};
use trireme_pod::{NodeFacts, References};
use trireme_proto::api::core::v1::{HostPathVolumeSource, Pod, Volume};

/// All users in the pod can write to a new volume, as with Kubernetes' emptyDir and Rancher's local-path provisioner.
const OPEN_DIRECTORY_MODE: u32 = 0o777;
const HOST_DIRECTORY_MODE: u32 = 0o755;
const HOSTS_FILE_MODE: u32 = 0o644;
/// Directory in a pod's directory with the names of the volumes that its group has received.
const GIVEN: &str = "given-volumes";

/// Error while creating a volume, for the pod's status.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The object is invalid, or names an object that does not exist.
    #[error("volume {volume:?}: {detail}")]
    Content {
        /// Volume name.
        volume: String,
        /// What is invalid or missing.
        detail: String,
    },
    /// A file operation failed.
    #[error("cannot write volume {volume:?}")]
    Io {
        /// Volume name.
        volume: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Sources of the content of a pod's volumes.
pub struct Sources<'a> {
    /// The Pod object.
    pub pod: &'a Pod,
    /// Properties of the pod's node.
    pub node: &'a NodeFacts,
    /// IP addresses of the pod.
    pub pod_addresses: &'a [IpAddr],
    /// Returns the current objects that pods name.
    pub references: &'a dyn Fn() -> Arc<References>,
}

/// Creates or updates all volumes of a pod. Idempotent.
pub fn prepare(sources: &Sources<'_>, tokens: &PodTokens, layout: &Layout, uid: &str) -> Result<(), VolumeError> {
    let failed = |source| VolumeError::Io {
        volume: "all".to_owned(),
        source,
    };
    let pod_directory = layout.pod(uid).map_err(|error| failed(io::Error::other(error)))?;
    let volumes = pod_directory.join("volumes");
    make_private_directory(&volumes).map_err(failed)?;
    // Containers of other users need to reach their volumes.
    for directory in [&pod_directory, &volumes] {
        set_mode(directory, 0o711).map_err(failed)?;
    }
    let mut budget = Budget::new("the files of the pod's volumes", limits::VOLUME_FILES_MAX_BYTES);
    let mut in_memory = memory::budget_of(sources.pod);
    // Update the other volumes even if one fails.
    let mut outcome = Ok(());
    let mounted = used_volumes(spec_of(sources.pod));
    for volume in &spec_of(sources.pod).volumes {
        match prepare_one(sources, tokens, &pod_directory, volume, &mut budget, &mut in_memory) {
            // As with the kubelet, no container waits for a volume that none mounts.
            Err(VolumeError::Content { .. }) if may_be_missing(volume) && !mounted.contains(volume.name.as_str()) => {}
            prepared => outcome = outcome.and(prepared),
        }
    }
    outcome
}

/// Returns true if the volume may be missing while no container uses it. A later debug container checks its claims when it starts.
fn may_be_missing(volume: &Volume) -> bool {
    let source = volume.volume_source.as_ref();
    source.is_some_and(|source| {
        trireme_pod::volumes::can_hold_secrets(source)
            || source.config_map.is_some()
            || source.host_path.is_some()
            || source.persistent_volume_claim.is_some()
            || source.ephemeral.is_some()
    })
}

/// Returns the place of a volume's claim. `None` without a usable claim.
pub fn claimed_place(references: &References, layout: &Layout, pod: &PodIdentity, volume: &Volume) -> Option<Place> {
    let claim = trireme_pod::volumes::usable_claim(references, pod, volume).ok()??;
    trireme_pod::volumes::place_of(references, layout, pod, &claim).ok()
}

/// Returns true if the host lacks the path of a claim. The container would get an empty directory.
pub fn is_missing(place: &Place) -> bool {
    match place {
        Place::Local(directory) => !directory.is_dir(),
        Place::Host(host) => check_host_path(host).is_err(),
        Place::Own(_) | Place::Driver(_) | Place::Nfs(_) | Place::Device(_) => false,
    }
}

fn prepare_one(
    sources: &Sources<'_>,
    tokens: &PodTokens,
    pod_directory: &Path,
    volume: &Volume,
    budget: &mut Budget,
    in_memory: &mut Budget,
) -> Result<(), VolumeError> {
    let refused = |detail: String| VolumeError::Content {
        volume: volume.name.clone(),
        detail,
    };
    let references = (sources.references)();
    let context = &Context {
        pod: sources.pod,
        references: &references,
        node: sources.node,
        pod_addresses: sources.pod_addresses,
        at_start: None,
    };
    let content = content::of(context, tokens, volume, budget).map_err(|problem| refused(problem.0))?;
    let place =
        join_component(&pod_directory.join("volumes"), &volume.name).map_err(|error| refused(error.to_string()))?;
    let io_failed = |source| VolumeError::Io {
        volume: volume.name.clone(),
        source,
    };
    let is_mounted = context.node.mounts_volumes();
    if let Some(file_system) = memory::file_system_of(context, volume).filter(|_| is_mounted) {
        if let Content::Files(files) = &content {
            let sizes = files.iter().map(|(path, file)| content::space_of(path, &file.content));
            in_memory.spend(sizes.sum()).map_err(|problem| refused(problem.0))?;
        }
        make_in_memory((pod_directory, &volume.name), &place, file_system).map_err(io_failed)?;
    }
    let group = group_of_volume(context.references, context.pod, volume).filter(|_| is_mounted);
    // The work on files can take minutes, and would keep replaced ConfigMaps and Secrets in memory.
    drop(references);
    let given = |path: &Path| match group {
        Some(_) => give_once(sources.pod, (pod_directory, &volume.name), path).map_err(io_failed),
        None => Ok(()),
    };
    match content {
        Content::Empty => {
            make_open_directory(&place).map_err(io_failed)?;
            given(&place)
        }
        Content::Persistent(Place::Own(directory)) => {
            persistent::make(&directory).map_err(io_failed)?;
            given(&directory)
        }
        Content::Persistent(Place::Local(directory)) => {
            check_path(&directory.to_string_lossy(), "Directory").map_err(refused)?;
            given(&directory)
        }
        // As in Kubernetes, paths of the host keep their owner.
        Content::Persistent(Place::Host(host)) | Content::Host(host) => check_host_path(&host).map_err(refused),
        // It is mounted already.
        Content::Persistent(Place::Driver(_) | Place::Nfs(_)) => Ok(()),
        Content::Persistent(Place::Device(path)) => check_path(&path.to_string_lossy(), "BlockDevice").map_err(refused),
        Content::Files(files) => atomic::write(&place, &files, group).map_err(io_failed),
        Content::Image => Ok(()),
    }
}

/// Mounts a volume in memory, unless it is mounted. A reboot takes the volume and its group away, but not the mark of [`give_once`].
fn make_in_memory(
    (pod_directory, volume): (&Path, &str),
    place: &Path,
    file_system: memory::FileSystem,
) -> io::Result<()> {
    if !memory::is_made(place) {
        let mark = join_component(&pod_directory.join(GIVEN), volume).map_err(io::Error::other)?;
        if mark.exists() {
            std::fs::remove_file(mark)?;
        }
    }
    memory::make(place, file_system)
}

/// Returns the group that owns the pod's volumes.
pub(crate) fn group_of(pod: &Pod) -> Option<u32> {
    let security = spec_of(pod).security_context.as_ref()?;
    u32::try_from(security.fs_group?).ok()
}

/// Returns the group that owns one volume. As in Kubernetes, the files of a read-only claim keep their group and mode.
fn group_of_volume(references: &References, pod: &Pod, volume: &Volume) -> Option<u32> {
    group_of(pod).filter(|_| !trireme_pod::volumes::is_read_only(references, pod, volume))
}

/// Gives a volume to the pod's group, if it has one. Does so once in the pod's life, because this reads the whole volume.
pub(crate) fn give_once(pod: &Pod, (pod_directory, volume): (&Path, &str), path: &Path) -> io::Result<()> {
    let Some(group) = group_of(pod) else { return Ok(()) };
    let marks = pod_directory.join(GIVEN);
    let mark = join_component(&marks, volume).map_err(io::Error::other)?;
    if mark.exists() {
        return Ok(());
    }
    let security = spec_of(pod).security_context.as_ref();
    let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
    if policy != Some("OnRootMismatch") || !ownership::is_given(path, group)? {
        ownership::give(path, group)?;
    }
    make_private_directory(&marks)?;
    std::fs::write(mark, [])
}

/// Unmounts everything in the directory of a finished pod, and removes the emptyDir volumes among `volumes`.
pub fn release(layout: &Layout, uid: &str, volumes: &[Volume]) -> io::Result<()> {
    let directory = layout.pod(uid).map_err(io::Error::other)?;
    unmount_below(&directory)?;
    kubelet_view::hide(layout, uid)?;
    for volume in volumes.iter().filter(|volume| is_empty_dir(volume)) {
        remove_tree(&join_component(&directory.join("volumes"), &volume.name).map_err(io::Error::other)?)?;
    }
    Ok(())
}

/// Removes a pod's volumes and logs. Deletes nothing below a mount, because that may be a directory of the host.
pub fn remove(layout: &Layout, pod: &PodIdentity) -> io::Result<()> {
    let directory = layout.pod(&pod.uid).map_err(io::Error::other)?;
    let removed = release(layout, &pod.uid, &[]).and_then(|()| remove_tree(&directory));
    removed.and(layout.logs().remove(pod))
}

/// Makes a directory to which all users can write. Returns false if it was complete already: it keeps the mode that a pod has set.
fn make_open_directory(path: &Path) -> io::Result<bool> {
    // Linux applies the process's mask to the mode of a new directory, so a second call opens it. An agent that dies in
    // between leaves a directory without any permission, which the next agent opens.
    match std::fs::DirBuilder::new().mode(0o0).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // The directory can inherit the setgid bit from its parent.
    if std::fs::metadata(path)?.permissions().mode() & OPEN_DIRECTORY_MODE != 0 {
        return Ok(false);
    }
    set_mode(path, OPEN_DIRECTORY_MODE).map(|()| true)
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}

/// Returns true if a file has this content. A container can make the file as large as it likes, so the rest is not read.
pub fn holds(path: &Path, content: &[u8]) -> bool {
    let mut present = Vec::new();
    let enough = u64::try_from(content.len() + 1).unwrap_or(u64::MAX);
    let read = open_shared(path).and_then(|file| file.take(enough).read_to_end(&mut present));
    read.is_ok() && present == content
}

/// Replaces the content of a file in place, so that a container that has the file mounted sees the new content.
pub fn write_in_place(path: &Path, content: &[u8]) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        make_private_directory(parent)?;
    }
    create_shared(path)?.write_all(content)?;
    set_mode(path, HOSTS_FILE_MODE)
}

fn check_host_path(host: &HostPathVolumeSource) -> Result<(), String> {
    check_path(&host.path, host.r#type.as_deref().unwrap_or_default())
}

fn check_path(name: &str, kind: &str) -> Result<(), String> {
    let path = Path::new(name);
    let explain = |error: io::Error| format!("{name}: {error}");
    let is = |test: fn(&FileType) -> bool| path.metadata().is_ok_and(|found| test(&found.file_type()));
    match kind {
        "" => Ok(()),
        "DirectoryOrCreate" if !path.exists() => std::fs::create_dir_all(path)
            .and_then(|()| set_mode(path, HOST_DIRECTORY_MODE))
            .map_err(explain),
        "FileOrCreate" if !path.exists() => std::fs::File::create(path).map(|_| ()).map_err(explain),
        "Directory" | "DirectoryOrCreate" if path.is_dir() => Ok(()),
        "File" | "FileOrCreate" if path.is_file() => Ok(()),
        "Socket" if is(FileType::is_socket) => Ok(()),
        "CharDevice" if is(FileType::is_char_device) => Ok(()),
        "BlockDevice" if is(FileType::is_block_device) => Ok(()),
        kind if path.exists() => Err(format!("{name} is not of the type {kind}")),
        _ => Err(format!("{name} does not exist")),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use trireme_proto::api::core::v1::{PersistentVolumeClaimVolumeSource, PodSecurityContext, PodSpec, VolumeSource};

    use super::*;

    #[test]
    fn a_read_only_claim_keeps_its_group() {
        let pod = Pod {
            spec: Some(PodSpec {
                security_context: Some(PodSecurityContext {
                    fs_group: Some(7),
                    ..Default::default()
                }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let claim = |read_only: bool| Volume {
            name: "data".to_owned(),
            volume_source: Some(VolumeSource {
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: "shared".to_owned(),
                    read_only,
                }),
                ..Default::default()
            }),
        };
        assert_eq!(group_of_volume(&References::default(), &pod, &claim(false)), Some(7));
        assert_eq!(group_of_volume(&References::default(), &pod, &claim(true)), None);
    }

    #[test]
    fn a_finished_pod_loses_its_empty_directories() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let place = layout.pod("uid").unwrap().join("volumes/cache");
        std::fs::create_dir_all(place.join("full")).unwrap();
        let mut cache = Volume {
            name: "cache".to_owned(),
            ..Volume::default()
        };
        cache
            .volume_source
            .get_or_insert_default()
            .empty_dir
            .get_or_insert_default();
        for _ in 0..2 {
            release(&layout, "uid", std::slice::from_ref(&cache)).unwrap();
            assert!(!place.exists());
        }
    }

    #[test]
    fn a_file_without_end_is_compared() {
        assert!(!holds(Path::new("/dev/zero"), &[0; 8]));
        assert!(holds(Path::new("/dev/null"), &[]));
    }

    #[test]
    fn a_path_of_the_host_must_have_its_type() {
        assert_eq!(check_path("/dev/null", "CharDevice"), Ok(()));
        for kind in ["Socket", "CharDevice", "BlockDevice", "File"] {
            assert_eq!(check_path("/", kind), Err(format!("/ is not of the type {kind}")));
        }
    }

    #[test]
    fn a_directory_that_an_agent_has_not_opened_is_opened() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("cache");
        std::fs::DirBuilder::new().mode(0o0).create(&place).unwrap();
        assert!(make_open_directory(&place).unwrap());
        assert_eq!(place.metadata().unwrap().permissions().mode() & 0o7777, 0o777);
        assert!(!make_open_directory(&place).unwrap());
    }

    #[test]
    fn a_volume_in_memory_is_given_again_after_a_reboot() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let pod = directory.path();
        let (place, mark) = (pod.join("cache"), pod.join(GIVEN).join("cache"));
        make_private_directory(&pod.join(GIVEN)).unwrap();
        let keeps_mark = || {
            std::fs::write(&mark, []).unwrap();
            make_in_memory((pod, "cache"), &place, memory::FileSystem::Tmpfs(1 << 20)).unwrap();
            mark.exists()
        };
        let kept = [keeps_mark(), keeps_mark()];
        unmount_below(pod).unwrap();
        assert_eq!(kept, [false, true]);
    }

    #[test]
    fn a_claim_without_its_directory_stops_only_containers_that_use_it() {
        let volume = serde_json::json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
        let volume: Volume = trireme_proto::json::decode_value(&volume).unwrap().value;
        assert!(may_be_missing(&volume));
        for (path, expected) in [("/", false), ("/dev/null/disk", true)] {
            let bound = serde_json::json!({"spec": {"claimRef": {"name": "data"}, "local": {"path": path}}});
            let mut references = References::default();
            references.volumes.insert(
                "disk".to_owned(),
                trireme_proto::json::decode_value(&bound).unwrap().value,
            );
            let place = claimed_place(
                &references,
                &Layout::new(PathBuf::new()),
                &PodIdentity::default(),
                &volume,
            );
            assert_eq!(is_missing(&place.unwrap()), expected);
        }
    }
}
