//! Gives volumes to the group of a pod (`fsGroup`).
//!
//! A container can replace a directory with a link at any time, so each entry is opened from its opened directory, and links are
//! left alone. Nothing outside of the volume changes.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::Mode;
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Added to the mode of files that the group may only read.
pub(super) const READABLE: u32 = 0o440;
/// Added to the mode of files that the group may write.
const WRITABLE: u32 = 0o660;
/// Added to the mode of directories: new files in them belong to the group, too.
pub(super) const OF_DIRECTORY: u32 = 0o2110;
const MODE_BITS: u32 = 0o7777;
/// Maximum number of directories within each other. Each needs open files while it is read.
const DEPTH_MAX: usize = 100;
/// Errors of files whose group or mode cannot change.
const UNCHANGEABLE: [ErrorKind; 3] = [
    ErrorKind::PermissionDenied,
    ErrorKind::ReadOnlyFilesystem,
    ErrorKind::Unsupported,
];
const FLAGS: OFlag = OFlag::O_PATH.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// Returns true if the volume's root belongs to the group already.
pub(super) fn is_given(volume: &Path, group: u32) -> io::Result<bool> {
    let metadata = std::fs::metadata(volume)?;
    let wanted = WRITABLE | OF_DIRECTORY;
    Ok(metadata.gid() == group && metadata.mode() & wanted == wanted)
}

/// Gives the volume and everything in it to the group. The root changes last, so [`is_given`] is false after an interruption.
pub(super) fn give(volume: &Path, group: u32) -> io::Result<()> {
    // An administrator can name a link as the volume. Containers cannot replace it.
    let root = open(volume, FLAGS.difference(OFlag::O_NOFOLLOW), Mode::empty())?;
    give_opened(&root, group, 0)
}

fn give_opened(entry: &OwnedFd, group: u32, depth: usize) -> io::Result<()> {
    if depth > DEPTH_MAX {
        let message = format!("the volume has more than {DEPTH_MAX} directories within each other");
        return Err(io::Error::other(message));
    }
    let place = place_of(entry);
    // The opened file itself, whatever has its name now.
    let metadata = std::fs::metadata(&place)?;
    if metadata.file_type().is_symlink() {
        return Ok(());
    }
    let added = if metadata.is_dir() {
        give_children(entry, group, depth)?;
        WRITABLE | OF_DIRECTORY
    } else {
        WRITABLE
    };
    let mode = std::fs::Permissions::from_mode((metadata.mode() & MODE_BITS) | added);
    let given = std::os::unix::fs::chown(&place, None, Some(group));
    match given.and_then(|()| std::fs::set_permissions(&place, mode)) {
        // As in Kubernetes, a snapshot, an immutable file or a file system without owners does not stop the pod.
        Err(error) if UNCHANGEABLE.contains(&error.kind()) => Ok(()),
        outcome => outcome,
    }
}

fn give_children(directory: &OwnedFd, group: u32, depth: usize) -> io::Result<()> {
    for name in std::fs::read_dir(place_of(directory))? {
        match openat(directory, name?.file_name().as_os_str(), FLAGS, Mode::empty()) {
            Ok(opened) => give_opened(&opened, group, depth + 1)?,
            // It was removed in the meantime.
            Err(Errno::ENOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn place_of(opened: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gets_the_volume_and_nothing_that_links_lead_to() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let (volume, outside) = (directory.path().join("volume"), directory.path().join("outside"));
        std::fs::create_dir_all(volume.join("deep")).unwrap();
        std::fs::write(volume.join("deep/file"), "x").unwrap();
        std::fs::write(&outside, "x").unwrap();
        std::os::unix::fs::symlink(&outside, volume.join("link")).unwrap();
        std::fs::set_permissions(volume.join("deep/file"), std::fs::Permissions::from_mode(0o600)).unwrap();
        assert!(!is_given(&volume, 1_001).unwrap());
        give(&volume, 1_001).unwrap();
        assert!(is_given(&volume, 1_001).unwrap());
        let metadata = |path: &Path| path.symlink_metadata().unwrap();
        let file = metadata(&volume.join("deep/file"));
        assert_eq!((file.gid(), file.mode() & MODE_BITS), (1_001, 0o660));
        let deep = metadata(&volume.join("deep"));
        assert_eq!((deep.gid(), deep.mode() & MODE_BITS), (1_001, 0o2775));
        assert_ne!(metadata(&outside).gid(), 1_001);
    }

    #[test]
    fn a_volume_behind_a_link_is_given_despite_a_read_only_part() {
        use nix::mount::{MsFlags, mount};
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let (link, snapshot) = (directory.path().join("link"), directory.path().join("volume/snapshot"));
        std::fs::create_dir_all(&snapshot).unwrap();
        std::os::unix::fs::symlink("volume", &link).unwrap();
        mount(
            Some("tmpfs"),
            &snapshot,
            Some("tmpfs"),
            MsFlags::MS_RDONLY,
            None::<&str>,
        )
        .unwrap();
        let given = give(&link, 1_001);
        trireme_node_base::mounts::unmount_below(directory.path()).unwrap();
        given.unwrap();
        assert!(is_given(&link, 1_001).unwrap());
    }

    #[test]
    fn a_volume_that_is_given_in_part_does_not_count_as_given() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path();
        let group = std::fs::metadata(volume).unwrap().gid();
        std::fs::create_dir_all(volume.join("a/".repeat(DEPTH_MAX + 1))).unwrap();
        assert!(give(volume, group).is_err());
        assert!(!is_given(volume, group).unwrap());
    }
}
