//! Volumes that outlive their pods: finds the volume of a claim, and removes the directories of deleted volumes.
//!
//! The servers send a volume only if a claim of one of the node's pods is bound to it. A volume with the annotation
//! `LOCAL_VOLUME_NODE` is a directory below the agent's data directory. The last part of its path names it there, so it
//! is found even if the data directory was moved.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::mounts::{has_own_device, unmount_below};
use trireme_node_base::paths::{Layout, remove_tree};
use trireme_pod::volumes::{is_own, own_directory};
use trireme_proto::api::core::v1::PersistentVolume;

/// Name of the entry in a volume's mark that says that a disk of its own was mounted there.
const OWN_DISK: &str = "own-disk";
/// Name of the entry that says the same of the directory of all volumes.
const COMMON_DISK: &str = "common-disk";

/// Returns the mark of a volume that has had a directory.
fn mark_of(directory: &Path) -> PathBuf {
    let marks = trireme_node_base::paths::volume_marks(directory.parent().unwrap_or(directory));
    marks.join(directory.file_name().unwrap_or_default())
}

/// Returns true if the volume has had its directory before.
///
/// # Errors
/// Fails if the volume has lost its directory or its disk. A database would otherwise start empty.
pub fn is_made(directory: &Path) -> io::Result<bool> {
    let is_made = mark_of(directory).exists();
    if is_made && !directory.try_exists()? {
        return Err(io::Error::other(format!(
            "{} is missing; mount its disk, or create the directory to start without data",
            directory.display()
        )));
    }
    let disk_mark = mark_of(directory).join(OWN_DISK);
    if disk_mark.exists() && !has_own_device(directory)? && std::fs::read_dir(directory)?.next().is_none() {
        return Err(io::Error::other(format!(
            "the disk at {} is not mounted; mount it, or remove {} to start without data",
            directory.display(),
            disk_mark.display()
        )));
    }
    Ok(is_made)
}

/// Makes the directory of a new volume. All users can write to it, until the pod sets another mode. Fails like [`is_made`].
pub(super) fn make(directory: &Path) -> io::Result<()> {
    // Data that a pod has synced must not lose its directory with the machine's power.
    if !is_made(directory)?
        && super::make_open_directory(directory)?
        && let Some(parent) = directory.parent()
    {
        File::open(parent)?.sync_all()?;
    }
    let mut mark = mark_of(directory);
    if has_own_device(directory)? {
        mark.push(OWN_DISK);
    } else if directory.parent().map_or(Ok(false), has_own_device)? {
        mark.push(COMMON_DISK);
    }
    std::fs::create_dir_all(mark)
}

/// Fails while a disk with the volume's data is not mounted. The volume would count as removed although its data stays.
fn require_disk(directory: &Path) -> io::Result<()> {
    // An administrator has copied the data back.
    if std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(());
    }
    for (place, name) in directory.ancestors().zip([OWN_DISK, COMMON_DISK]) {
        let mark = mark_of(directory).join(name);
        if mark.exists() && !has_own_device(place).unwrap_or(false) {
            return Err(io::Error::other(format!(
                "the disk at {} is not mounted; mount it, or remove {} to leave the data on it",
                place.display(),
                mark.display()
            )));
        }
    }
    Ok(())
}

/// Removes the directory of a deleted volume with all data. Deletes nothing below a mount.
pub fn remove(layout: &Layout, volume: &PersistentVolume) -> io::Result<()> {
    if !is_own(volume) {
        return Err(io::Error::other("the volume is not a directory of this agent"));
    }
    let directory = own_directory(layout, volume)?;
    if !directory.is_symlink() {
        require_disk(&directory)?;
    }
    remove_tree(&mark_of(&directory))?;
    // An administrator has moved the data to another disk. That stays mounted, with the data.
    if directory.is_symlink() {
        return std::fs::remove_file(directory);
    }
    unmount_below(&directory)?;
    remove_tree(&directory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OPEN_DIRECTORY_MODE;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;
    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_pod::References;
    use trireme_pod::env::ConfigProblem;
    use trireme_pod::volumes::{LOCAL_VOLUME_NODE, is_read_only, place_of, usable_claim};
    use trireme_proto::api::core::v1::{HostPathVolumeSource, PersistentVolumeSource, Pod, Volume};
    use trireme_proto::api::core::v1::{
        LocalVolumeSource, ObjectReference, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource,
        PersistentVolumeSpec, VolumeSource,
    };
    use trireme_proto::api::meta::v1::{ObjectMeta, OwnerReference};

    fn mk_volume(name: &str, claim: &str, source: PersistentVolumeSource) -> PersistentVolume {
        PersistentVolume {
            metadata: Some(ObjectMeta {
                name: name.to_owned(),
                ..ObjectMeta::default()
            }),
            spec: Some(PersistentVolumeSpec {
                claim_ref: Some(ObjectReference {
                    namespace: "default".to_owned(),
                    name: claim.to_owned(),
                    ..ObjectReference::default()
                }),
                persistent_volume_source: Some(source),
                ..PersistentVolumeSpec::default()
            }),
            ..PersistentVolume::default()
        }
    }

    fn host(path: &str) -> PersistentVolumeSource {
        PersistentVolumeSource {
            host_path: Some(HostPathVolumeSource {
                path: path.to_owned(),
                ..HostPathVolumeSource::default()
            }),
            ..PersistentVolumeSource::default()
        }
    }

    fn own(path: &str) -> PersistentVolume {
        let mut volume = mk_volume("own", "own", host(path));
        let annotations = &mut volume.metadata.get_or_insert_default().annotations;
        annotations.insert(LOCAL_VOLUME_NODE.to_owned(), "n1".to_owned());
        volume
    }

    #[test]
    fn the_mount_option_ro_is_found() {
        let mut pod = Pod::default();
        pod.metadata.get_or_insert_default().namespace = "default".to_owned();
        let mut volume = Volume::default();
        volume.volume_source.get_or_insert_default().persistent_volume_claim =
            Some(PersistentVolumeClaimVolumeSource {
                claim_name: "data".to_owned(),
                read_only: false,
            });
        for (options, expected) in [("noexec,ro", true), ("errors=remount-ro", false)] {
            let mut bound = mk_volume("disk", "data", host("/srv"));
            bound.spec.get_or_insert_default().mount_options = vec![options.to_owned()];
            let references = References {
                volumes: [("disk".to_owned(), bound)].into(),
                ..References::default()
            };
            assert_eq!(is_read_only(&references, &pod, &volume), expected, "{options}");
        }
    }

    #[test]
    fn each_type_has_its_place() {
        let local = PersistentVolumeSource {
            local: Some(LocalVolumeSource {
                path: "/mnt/disk".to_owned(),
                ..LocalVolumeSource::default()
            }),
            ..PersistentVolumeSource::default()
        };
        let volumes = [
            mk_volume("host", "host", host("/srv/data")),
            mk_volume("local", "local", local),
            mk_volume("other", "other", PersistentVolumeSource::default()),
            own("/moved/volumes/pvc-1_default_own"),
        ];
        let references = References {
            volumes: volumes
                .map(|volume| (volume.metadata.clone().unwrap().name, volume))
                .into(),
            ..References::default()
        };
        let layout = Layout::new(PathBuf::from("/data"));
        let pod = PodIdentity {
            namespace: "default".to_owned(),
            ..PodIdentity::default()
        };
        let path_of = |claim: &str| place_of(&references, &layout, &pod, claim).map(|place| place.path().to_owned());
        assert_eq!(path_of("host"), Ok(PathBuf::from("/srv/data")));
        assert_eq!(path_of("local"), Ok(PathBuf::from("/mnt/disk")));
        assert_eq!(path_of("own"), Ok(PathBuf::from("/data/volumes/pvc-1_default_own")));
        assert!(path_of("other").unwrap_err().0.contains("not supported"));
        assert!(path_of("absent").unwrap_err().0.contains("not bound"));
        let elsewhere = PodIdentity::default();
        assert!(
            place_of(&references, &layout, &elsewhere, "own").is_err(),
            "another namespace"
        );
    }

    #[test]
    fn an_ephemeral_volume_needs_a_claim_that_the_pod_controls() {
        let pod = PodIdentity {
            namespace: "default".to_owned(),
            name: "web".to_owned(),
            uid: "own".to_owned(),
        };
        let volume = |source: VolumeSource| Volume {
            name: "data".to_owned(),
            volume_source: Some(source),
        };
        let ephemeral = volume(VolumeSource {
            ephemeral: Some(Box::default()),
            ..VolumeSource::default()
        });
        let named = volume(VolumeSource {
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: "web-data".to_owned(),
                read_only: false,
            }),
            ..VolumeSource::default()
        });
        let usable = Ok(Some("web-data".to_owned()));
        let message = "PVC default/web-data was not created for pod default/web (pod is not owner)";
        let refused = Err(ConfigProblem(message.to_owned()));
        let mut references = References::default();
        assert_eq!(usable_claim(&references, &pod, &ephemeral), usable, "no claim was sent");
        for (owner, expected) in [
            (Some(("own", true)), &usable),
            (Some(("own", false)), &refused),
            (Some(("other", true)), &refused),
            (None, &refused),
        ] {
            let reference = owner.map(|(uid, is_controller)| OwnerReference {
                uid: uid.to_owned(),
                controller: Some(is_controller),
                ..OwnerReference::default()
            });
            let claim = PersistentVolumeClaim {
                metadata: Some(ObjectMeta {
                    owner_references: reference.into_iter().collect(),
                    ..ObjectMeta::default()
                }),
                ..PersistentVolumeClaim::default()
            };
            let key = ("default".to_owned(), "web-data".to_owned());
            references.claims.insert(key, claim);
            assert_eq!(&usable_claim(&references, &pod, &ephemeral), expected, "{owner:?}");
            assert_eq!(usable_claim(&references, &pod, &named), usable, "{owner:?}");
        }
    }

    #[test]
    fn a_new_directory_is_open_and_keeps_the_mode_that_a_pod_sets() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("volumes/pvc-1");
        std::fs::create_dir(volume.parent().unwrap()).unwrap();
        let mode = || std::fs::metadata(&volume).unwrap().permissions().mode() & 0o7777;
        make(&volume).unwrap();
        assert_eq!(mode(), OPEN_DIRECTORY_MODE);
        // An agent died before it could open the directory.
        std::fs::remove_dir(mark_of(&volume)).unwrap();
        for (left, expected) in [(0, OPEN_DIRECTORY_MODE), (0o700, 0o700), (0, 0)] {
            std::fs::set_permissions(&volume, Permissions::from_mode(left)).unwrap();
            make(&volume).unwrap();
            assert_eq!(mode(), expected);
        }
    }

    #[test]
    fn only_directories_of_volumes_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().join("data"));
        let kept = directory.path().join("kept");
        for path in [&kept, &layout.volumes().join("pvc-1")] {
            std::fs::create_dir_all(path).unwrap();
            std::fs::write(path.join("file"), "data").unwrap();
        }
        for bad in ["", "/", "/data/..", "/data/volumes/"] {
            assert!(remove(&layout, &own(bad)).is_err(), "{bad:?}");
        }
        assert!(remove(&layout, &mk_volume("a", "a", host(kept.to_str().unwrap()))).is_err());
        std::os::unix::fs::symlink(&kept, layout.volumes().join("moved")).unwrap();
        remove(&layout, &own("/moved")).unwrap();
        // The path says where the directory was when the volume was made.
        remove(&layout, &own(kept.to_str().unwrap())).unwrap();
        assert!(kept.join("file").exists() && layout.volumes().join("pvc-1/file").exists());
        remove(&layout, &own("/elsewhere/pvc-1")).unwrap();
        remove(&layout, &own("/elsewhere/pvc-1")).unwrap();
        assert_eq!(std::fs::read_dir(layout.volumes()).unwrap().count(), 0);
    }

    #[test]
    fn a_lost_directory_is_not_replaced_until_its_volume_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().join("data"));
        std::fs::create_dir_all(layout.volumes()).unwrap();
        let volume = layout.volumes().join("pvc-1");
        make(&volume).unwrap();
        std::fs::remove_dir(&volume).unwrap();
        assert!(make(&volume).unwrap_err().to_string().contains("is missing"));
        remove(&layout, &own("/data/volumes/pvc-1")).unwrap();
        make(&volume).unwrap();
    }

    #[test]
    fn a_volume_does_not_start_without_its_disk() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let volume = Layout::new(directory.path().to_owned()).volumes().join("pvc-1");
        std::fs::create_dir_all(&volume).unwrap();
        let (kind, flags) = (Some("tmpfs"), nix::mount::MsFlags::empty());
        nix::mount::mount(kind, &volume, kind, flags, None::<&str>).unwrap();
        let made = make(&volume);
        trireme_node_base::mounts::unmount(&volume).unwrap();
        made.unwrap();
        assert!(make(&volume).unwrap_err().to_string().contains("is not mounted"));
        // An administrator has copied the data back.
        std::fs::write(volume.join("table"), "rows").unwrap();
        make(&volume).unwrap();
    }

    #[test]
    fn a_volume_is_not_removed_without_its_disk() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let volume = layout.volumes().join("pvc-1");
        for (place, mark) in [(&volume, OWN_DISK), (&layout.volumes(), COMMON_DISK)] {
            std::fs::create_dir_all(place).unwrap();
            let (kind, flags) = (Some("tmpfs"), nix::mount::MsFlags::empty());
            nix::mount::mount(kind, place, kind, flags, None::<&str>).unwrap();
            let with_disk = make(&volume).and_then(|()| require_disk(&volume));
            trireme_node_base::mounts::unmount(place).unwrap();
            with_disk.unwrap();
            let error = remove(&layout, &own("/pvc-1")).unwrap_err();
            assert!(error.to_string().contains("is not mounted"));
            std::fs::remove_dir(mark_of(&volume).join(mark)).unwrap();
            remove(&layout, &own("/pvc-1")).unwrap();
        }
    }
}
