//! Reads the kernel's table of mounts, and unmounts everything below a directory. This must happen before the directory is
//! deleted, because the deletion would otherwise reach files of the host.

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

const MOUNTINFO: &str = "/proc/self/mountinfo";
/// Index of the path in a line of `/proc/self/mountinfo`.
const MOUNTINFO_PATH: usize = 4;

/// Unmounts everything below `directory`, latest mounts first.
///
/// # Errors
/// Fails if something is still mounted. Do not delete the directory then.
pub fn unmount_below(directory: &Path) -> io::Result<()> {
    let directory = match directory.canonicalize() {
        Ok(directory) => directory,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let is_wanted = |path: &PathBuf| is_below(path, &directory);
    let mut table = std::fs::read(MOUNTINFO)?;
    while detach_shared_layer(&table, &directory) {
        table = std::fs::read(MOUNTINFO)?;
    }
    let mut outcome = Ok(());
    for path in mount_points(&table).into_iter().filter(is_wanted).rev() {
        outcome = detach(&path).map_err(|error| (path, error)).and(outcome);
    }
    match (below(&directory)?.first(), outcome) {
        (None, _) => Ok(()),
        (Some(_), Err((path, error))) => {
            let message = format!("cannot unmount {}: {error}", path.display());
            Err(io::Error::new(io::Error::from(error).kind(), message))
        }
        (Some(path), Ok(())) => {
            let message = format!("{} was mounted in the meantime", path.display());
            Err(io::Error::new(io::ErrorKind::ResourceBusy, message))
        }
    }
}

fn is_below(path: &Path, directory: &Path) -> bool {
    path.starts_with(directory) && path != directory
}

/// Detaches one layer of the mounts that `directory` shares with the host: only the top of a stack of mounts can be made private.
/// Returns true if it has detached any.
fn detach_shared_layer(mountinfo: &[u8], directory: &Path) -> bool {
    let shared: BTreeSet<PathBuf> = shared_with_host(mountinfo, directory).into_iter().collect();
    let mut detached: Option<&Path> = None;
    for path in &shared {
        if detached.is_none_or(|parent| !path.starts_with(parent)) {
            // A mount further up can cover it.
            let mut places = path.ancestors().take_while(|place| is_below(place, directory));
            detached = places.find(|place| detach_alone(place).is_ok()).or(detached);
        }
    }
    detached.is_some()
}

/// Removes a mount, and those within it, from its directory. Processes that use it keep it.
fn detach(path: &Path) -> nix::Result<()> {
    umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)
}

/// Does the same, but leaves the peers of the mounts within it. They can be disks of the host.
pub fn detach_alone(path: &Path) -> nix::Result<()> {
    // This can fail on a stale network share, which must still go.
    let _ = make_private(path);
    detach(path)
}

/// Returns the mounts that have others within them, and a peer that does not belong to `directory`. An unmount within such a mount
/// also happens in the peer: after a pod's `mount --rbind /mnt`, it would take the host's disks away.
///
/// A peer with the directory's name in its path is a copy in another view of that directory. Unmounts must reach it.
fn shared_with_host(mountinfo: &[u8], directory: &Path) -> Vec<PathBuf> {
    let (mut parents, mut host_groups, mut own) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for line in mountinfo.split(|byte| *byte == b'\n') {
        let mut fields = line.split(|byte| *byte == b' ');
        let id = fields.next();
        parents.insert(fields.next());
        let (Some(path), Some(group)) = (mount_point(line), peer_group(line)) else {
            continue;
        };
        if path.iter().any(|part| Some(part) == directory.file_name()) {
            own.push((id, group, path));
        } else {
            host_groups.insert(group);
        }
    }
    own.retain(|(id, group, _)| parents.contains(id) && host_groups.contains(group));
    own.into_iter().map(|(_, _, path)| path).collect()
}

/// Returns the field `shared:N` in a line of the table.
fn peer_group(line: &[u8]) -> Option<&[u8]> {
    // Optional fields follow the path and the options, and end with a dash.
    let fields = line.split(|byte| *byte == b' ').skip(MOUNTINFO_PATH + 2);
    fields
        .take_while(|field| *field != b"-")
        .find(|field| field.starts_with(b"shared:"))
}

/// Ends the propagation from and to a mount, and those within it.
pub fn make_private(path: &Path) -> io::Result<()> {
    let none = None::<&str>;
    Ok(mount(none, path, none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none)?)
}

/// Returns true if something is mounted at this very path.
pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    // The file system at the path may not respond any more, so only its parent is looked at.
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(true);
    };
    let path = match parent.canonicalize() {
        Ok(parent) => parent.join(name),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    Ok(mount_points(&std::fs::read(MOUNTINFO)?).contains(&path))
}

/// Returns the nearest mount point at or above a path without links.
pub fn holder_of(path: &Path) -> io::Result<PathBuf> {
    let table = std::fs::read(MOUNTINFO)?;
    Ok(holder_line(&table, path).and_then(mount_point).unwrap_or_default())
}

/// Returns the table's line for the nearest mount at or above a path.
fn holder_line<'a>(mountinfo: &'a [u8], path: &Path) -> Option<&'a [u8]> {
    let holders = mountinfo.split(|byte| *byte == b'\n').filter_map(|line| {
        let point = mount_point(line)?;
        path.starts_with(&point).then(|| (point.components().count(), line))
    });
    // Of two mounts at one place, the later one is visible.
    holders.max_by_key(|(depth, _)| *depth).map(|(_, line)| line)
}

/// Returns true if a directory is on another file system than its parent.
pub fn has_own_device(directory: &Path) -> io::Result<bool> {
    let device = |path: &Path| path.metadata().map(|found| std::os::unix::fs::MetadataExt::dev(&found));
    Ok(device(directory)? != device(directory.parent().unwrap_or(directory))?)
}

/// Lets containers share mounts below a directory with the machine, in both directions.
pub fn make_shared(directory: &Path) -> io::Result<()> {
    if is_shared(&std::fs::read(MOUNTINFO)?, &directory.canonicalize()?) {
        return Ok(());
    }
    let none = None::<&str>;
    mount(
        Some(directory),
        directory,
        none,
        MsFlags::MS_BIND | MsFlags::MS_REC,
        none,
    )?;
    Ok(mount(
        none,
        directory,
        none,
        MsFlags::MS_SHARED | MsFlags::MS_REC,
        none,
    )?)
}

/// Returns true if the mount that a path is on is shared, by the text of `/proc/self/mountinfo`.
fn is_shared(mountinfo: &[u8], path: &Path) -> bool {
    holder_line(mountinfo, path).and_then(peer_group).is_some()
}

/// Removes what is mounted at this path.
pub fn unmount(path: &Path) -> io::Result<()> {
    while is_mount_point(path)? {
        detach(path)?;
    }
    Ok(())
}

/// Returns the places below a directory where something is mounted, in the order of mounting. The path must have no symbolic
/// links.
///
/// # Errors
/// Fails if the kernel's table cannot be read.
pub fn below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = mount_points(&std::fs::read(MOUNTINFO)?);
    paths.retain(|path| is_below(path, directory));
    Ok(paths)
}

/// Returns the paths in the text of `/proc/self/mountinfo`, in the order of mounting.
fn mount_points(mountinfo: &[u8]) -> Vec<PathBuf> {
    mountinfo.split(|byte| *byte == b'\n').filter_map(mount_point).collect()
}

/// Reads the table of mounts line by line.
pub fn lines() -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
    let table = io::BufReader::new(std::fs::File::open(MOUNTINFO)?);
    Ok(io::BufRead::split(table, b'\n'))
}

/// Returns the path in a line of the table.
pub fn mount_point(line: &[u8]) -> Option<PathBuf> {
    let path = line.split(|byte| *byte == b' ').nth(MOUNTINFO_PATH)?;
    Some(PathBuf::from(std::ffi::OsString::from_vec(unescape(path))))
}

/// Decodes octal escapes: the kernel writes spaces, line breaks and backslashes as `\` and three digits.
fn unescape(text: &[u8]) -> Vec<u8> {
    let mut result = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, after)) = rest.split_first() {
        let code = after.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        match code.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(code) if *first == b'\\' => {
                result.push(code);
                rest = &after[3..];
            }
            _ => {
                result.push(*first);
                rest = after;
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_read() {
        let text =
            b"36 35 98:0 / /mnt/a rw - ext4 /dev/sda rw\n37 35 98:0 /x /mnt/b\\040c\\134 rw - ext4 /dev/sda rw\n";
        assert_eq!(
            mount_points(text),
            [PathBuf::from("/mnt/a"), PathBuf::from("/mnt/b c\\")]
        );
    }

    #[test]
    fn the_nearest_mount_decides_whether_it_is_shared() {
        let text =
            b"1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 8:2 / /data rw,noatime shared:7 master:1 - ext4 /dev/sdb rw\n\
            3 2 8:2 / /data/private rw - ext4 /dev/sdb rw\n";
        for (path, expected) in [
            ("/srv", false),
            ("/data/kubelet", true),
            ("/data/private/x", false),
            ("/database", false),
        ] {
            assert_eq!(is_shared(text, Path::new(path)), expected, "{path}");
        }
    }

    #[test]
    fn a_directory_without_mounts_has_nothing_to_unmount() {
        let directory = tempfile::tempdir().unwrap();
        unmount_below(directory.path()).unwrap();
        unmount_below(&directory.path().join("absent")).unwrap();
    }

    #[test]
    fn the_host_keeps_a_disk_that_a_pod_has_mounted_in_its_volume() {
        if !trireme_require::root() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let script = "mkdir -p host/disk uid/volume; mount --bind host host; mount --make-shared host
            mount -t tmpfs disk host/disk; for start in 1 2; do mount --rbind host uid/volume
            mkdir -p uid/a; mount -t tmpfs cover uid/a; mkdir uid/a/x; mount --rbind host uid/a/x; done";
        let status = std::process::Command::new("sh")
            .args(["-ec", script])
            .current_dir(&root)
            .status();
        let unmounted = unmount_below(&root.path().join("uid"));
        let has_disk = is_mount_point(&root.path().join("host/disk"));
        unmount_below(root.path()).unwrap();
        unmounted.unwrap();
        assert!(status.unwrap().success() && has_disk.unwrap());
    }

    #[test]
    fn unmounts_reach_another_view_of_the_directory() {
        let text = b"2 1 0:2 / /data/uid/a rw shared:2 -\n3 2 0:3 / /data/uid/a/b rw shared:3 -\n\
            4 1 0:2 / /view/uid/a rw shared:2 -\n";
        assert!(shared_with_host(text, Path::new("/data/uid")).is_empty());
    }
}
