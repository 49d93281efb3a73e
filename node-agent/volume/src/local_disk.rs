//! Detects that the disk of a `local` volume is not mounted any more. Its empty mount point looks like a volume without data.
//!
//! A file in the pod's directory names the mount point that held the volume. It outlasts a reboot, after which a disk can come late and
//! with another device number.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};
use trireme_node_base::mounts::holder_of;
use trireme_node_base::paths::{join_component, replace_file};

const RECORD_MODE: u32 = 0o600;

/// Returns false if the mount that held `directory` at an earlier check is gone. Otherwise records the present one.
///
/// If the pod itself can mount there (`is_bidirectional`), the first record stays: a sidecar with FUSE must not wait for its own mount.
pub fn check_and_record(
    pod_directory: &Path,
    volume: &str,
    directory: &Path,
    is_bidirectional: bool,
) -> io::Result<bool> {
    let record = join_component(pod_directory, &format!("disk-of-{volume}")).map_err(io::Error::other)?;
    let earlier = match std::fs::read(&record) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => PathBuf::new(),
        read => PathBuf::from(OsString::from_vec(read?)),
    };
    let directory = directory.canonicalize()?;
    let present = holder_of(&directory)?;
    if directory.starts_with(&earlier) && !present.starts_with(&earlier) {
        return Ok(false);
    }
    let is_kept = present == earlier || (is_bidirectional && !earlier.as_os_str().is_empty());
    // The volume is usable, also if the node's own disk is full.
    if !is_kept && let Err(error) = replace_file(&record, present.as_os_str().as_bytes(), RECORD_MODE) {
        tracing::warn!(record = %record.display(), %error, "cannot record the disk of a local volume");
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MsFlags, mount, umount};

    #[test]
    fn a_volume_waits_until_any_disk_is_back() {
        if !trireme_require::root() {
            return;
        }
        let (pod, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let is_usable = || check_and_record(pod.path(), "data", disk.path(), false).ok();
        assert_eq!(is_usable(), Some(true), "it never had a disk of its own");
        for flags in [MsFlags::empty(), MsFlags::MS_BIND] {
            mount(Some(pod.path()), disk.path(), Some("tmpfs"), flags, None::<&str>).unwrap();
            let with_disk = is_usable();
            umount(disk.path()).unwrap();
            assert_eq!((with_disk, is_usable()), (Some(true), Some(false)));
        }
    }

    #[test]
    fn a_pod_that_can_mount_waits_only_for_its_first_disk() {
        if !trireme_require::root() {
            return;
        }
        let (pod, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let is_usable = |volume| check_and_record(pod.path(), volume, disk.path(), true).ok();
        assert_eq!(is_usable("earlier"), Some(true));
        mount(
            Some("tmpfs"),
            disk.path(),
            Some("tmpfs"),
            MsFlags::empty(),
            None::<&str>,
        )
        .unwrap();
        let with_disk = ["earlier", "later"].map(is_usable);
        umount(disk.path()).unwrap();
        assert_eq!(with_disk, [Some(true); 2]);
        assert_eq!(["earlier", "later"].map(is_usable), [Some(true), Some(false)]);
    }
}
