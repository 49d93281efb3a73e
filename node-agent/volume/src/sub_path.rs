//! Resolves and mounts parts of volumes (`subPath`) for one container.
//!
//! A container can replace a directory with a link at any time, so a checked path may lead out of the volume when it is
//! used. Therefore each path is opened step by step from the volume's root, and the opened directory is bind-mounted.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat, readlinkat};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, fchmod, fstat, mkdirat};
use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Notify;
use trireme_node_base::limits::{MOUNT_LINE_MAX_BYTES, SUB_PATH_CHECK_PERIOD};
use trireme_node_base::mounts;
use trireme_node_base::mounts::unmount_below;
use trireme_node_base::paths::{join_component, join_relative, make_private_directory};
use trireme_runtime::{ContainerConfig, Mount};

/// Maximum number of links followed for one path.
const LINKS_MAX: u32 = 40;
/// Maximum number of directories within each other. Each needs an open file.
const DEPTH_MAX: usize = 128;
/// Directory of these mounts, beside the pod's volumes.
const MOUNTS: &str = "volume-subpaths";

/// Watches the parts of volumes that are mounted on the host. Clones share it.
///
/// A pod can move such a part to a very long path, and runc starts no container while the host's table of mounts has a line of
/// more than 64 KiB. So the parts are [released](release) after the container's start, or as soon as a line is too long. The watch
/// reads the table itself, because a start can stall, be aborted, or end with its agent.
#[derive(Clone, Debug, Default)]
pub struct SubPathWatch(Arc<Notify>);

impl SubPathWatch {
    /// Wakes the watch after parts were mounted.
    pub fn wake(&self) {
        self.0.notify_one();
    }

    /// Watches the directory of all pods until it is dropped. It rests while no part is mounted.
    pub async fn run(self, pods: PathBuf) {
        loop {
            let pods = pods.clone();
            let checked = trireme_task::spawn_blocking(move || release_long(&pods.canonicalize()?, mounts::lines()?));
            match checked.await {
                Ok(Ok(false)) => self.0.notified().await,
                Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => self.0.notified().await,
                _ => tokio::time::sleep(SUB_PATH_CHECK_PERIOD).await,
            }
        }
    }
}

/// Releases the parts of each container that has too long a line in the table of mounts. Returns true if the table has any part.
fn release_long(pods: &Path, lines: impl Iterator<Item = io::Result<Vec<u8>>>) -> io::Result<bool> {
    let mut has_parts = false;
    for line in lines {
        let line = line?;
        let place = mounts::mount_point(&line).unwrap_or_default();
        let below = place.strip_prefix(pods).ok().and_then(Path::to_str);
        let names: Vec<&str> = below.unwrap_or_default().split('/').collect();
        let [uid, MOUNTS, _volume, container, _index] = names[..] else {
            continue;
        };
        has_parts = true;
        if line.len() > MOUNT_LINE_MAX_BYTES
            && let Err(error) = release(&pods.join(uid), container)
        {
            tracing::debug!(uid, container, %error, "cannot unmount a subPath with too long a path");
        }
    }
    Ok(has_parts)
}

/// Resolves the `subPath` mounts of a container. `pod_directory` is the pod's directory. Without isolation, nothing is
/// mounted: the container can reach all files of its user anyway.
pub fn resolve(container: &mut ContainerConfig, pod_directory: &Path, is_isolated: bool) -> io::Result<()> {
    let name = container.name.clone();
    for (index, mount) in container.mounts.iter_mut().enumerate() {
        let sub_path = std::mem::take(&mut mount.sub_path);
        if sub_path.as_os_str().is_empty() {
            continue;
        }
        let part = open_beneath(&mount.host_path, &sub_path)?;
        mount.host_path = if is_isolated {
            let place = place_of(pod_directory, mount, &name, index)?;
            if is_too_deep(&part) {
                return Err(io::Error::other(format!("{} has too long a path", sub_path.display())));
            }
            bind(&part, &place)?;
            place
        } else {
            // The files of a volume move when they change, but this path stays.
            mount.host_path.join(sub_path)
        };
    }
    Ok(())
}

/// Returns true if the path of an opened part is longer than `PATH_MAX`.
fn is_too_deep(part: &OwnedFd) -> bool {
    nix::fcntl::readlink(&descriptor_path(part)) == Err(Errno::ENAMETOOLONG)
}

/// Removes the host's mounts for a container. A running container has its own copies. The places go too, so that a late start
/// fails instead of mounting empty directories.
pub fn release(pod_directory: &Path, container: &str) -> io::Result<()> {
    for volume in entries(&pod_directory.join(MOUNTS))? {
        for place in entries(&join_component(&volume, container).map_err(io::Error::other)?)? {
            detach(&place);
            if place.is_dir() {
                std::fs::remove_dir(&place)?;
            } else {
                std::fs::remove_file(&place)?;
            }
        }
    }
    Ok(())
}

/// Lists a directory that may be missing.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn detach(place: &Path) {
    while mounts::detach_alone(place).is_ok() {}
}

/// Unmounts the parts of volumes that a pod's containers had.
pub(crate) fn unmount(pod_directory: &Path) -> io::Result<()> {
    unmount_below(&pod_directory.join(MOUNTS))
}

fn place_of(pod_directory: &Path, mount: &Mount, container: &str, index: usize) -> io::Result<PathBuf> {
    let volume = join_component(&pod_directory.join(MOUNTS), &mount.volume).map_err(io::Error::other)?;
    let directory = join_component(&volume, container).map_err(io::Error::other)?;
    make_private_directory(&directory)?;
    Ok(directory.join(index.to_string()))
}

/// Opens a path in a volume. Follows links within the volume and refuses others. Creates missing directories, with the mode of the volume:
/// so they belong to the pod's group if the volume does.
fn open_beneath(root: &Path, relative: &Path) -> io::Result<OwnedFd> {
    join_relative(root, relative).map_err(io::Error::other)?;
    let refused = |reason: &str| io::Error::other(format!("{} {reason}", relative.display()));
    let root = open(
        root,
        OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?;
    let mode = Mode::from_bits_truncate(fstat(&root)?.st_mode);
    // Keep all parent directories open, so that `..` leads back to the right one even if a directory is moved.
    let mut opened = vec![root];
    let mut pending = parts(relative);
    let mut links = 0;
    while let Some(part) = pending.pop_front() {
        if part == ".." {
            opened.pop();
            if opened.is_empty() {
                return Err(refused("leads out of the volume"));
            }
            continue;
        }
        if opened.len() > DEPTH_MAX {
            return Err(refused(&format!(
                "has more than {DEPTH_MAX} directories within each other"
            )));
        }
        let Some(parent) = opened.last() else { break };
        let next = open_or_make(parent, &part, mode)?;
        // An empty path reads the opened link itself.
        match readlinkat(&next, "") {
            Ok(target) => {
                links += 1;
                if links > LINKS_MAX {
                    return Err(refused("has too many links"));
                }
                let target = Path::new(&target);
                if target.is_absolute() {
                    return Err(refused("has a link with an absolute path"));
                }
                for part in parts(target).into_iter().rev() {
                    pending.push_front(part);
                }
            }
            // It is not a link.
            Err(Errno::EINVAL | Errno::ENOENT) => opened.push(next),
            Err(error) => return Err(error.into()),
        }
    }
    opened.pop().ok_or_else(|| refused("is empty"))
}

fn parts(path: &Path) -> VecDeque<OsString> {
    let named = path.components().filter_map(|component| match component {
        Component::Normal(part) => Some(part.to_owned()),
        Component::ParentDir => Some(OsString::from("..")),
        Component::CurDir | Component::RootDir | Component::Prefix(_) => None,
    });
    named.collect()
}

fn open_or_make(parent: &OwnedFd, name: &OsStr, mode: Mode) -> io::Result<OwnedFd> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    match openat(parent, name, flags | OFlag::O_PATH, Mode::empty()) {
        Err(Errno::ENOENT) => {}
        opened => return Ok(opened?),
    }
    match mkdirat(parent, name, mode) {
        Ok(()) | Err(Errno::EEXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let made = openat(
        parent,
        name,
        flags | OFlag::O_RDONLY | OFlag::O_DIRECTORY,
        Mode::empty(),
    )?;
    // The umask may have reduced the mode.
    fchmod(&made, mode)?;
    Ok(made)
}

fn descriptor_path(descriptor: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", descriptor.as_raw_fd()))
}

/// Mounts the opened directory at `place`. Replaces the mount of an earlier run.
fn bind(part: &OwnedFd, place: &Path) -> io::Result<()> {
    detach(place);
    let source = descriptor_path(part);
    if std::fs::metadata(&source)?.is_dir() {
        if place.is_file() {
            std::fs::remove_file(place)?;
        }
        make_private_directory(place)?;
    } else {
        if place.is_dir() {
            std::fs::remove_dir(place)?;
        }
        File::create(place)?;
    }
    Ok(mount(
        Some(&source),
        place,
        None::<&str>,
        MsFlags::MS_BIND,
        None::<&str>,
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
    use std::sync::atomic::{AtomicBool, Ordering};
    use trireme_node_base::paths::Layout;
    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_runtime::Propagation;

    /// Creates a volume, and a directory of the host beside it.
    fn volume() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let (root, outside) = (directory.path().join("volume"), directory.path().join("host"));
        std::fs::create_dir(&root).unwrap();
        std::fs::create_dir(&outside).unwrap();
        std::fs::write(outside.join("secret"), "of the host").unwrap();
        (directory, root, outside)
    }

    fn path_of(root: &Path, relative: &str) -> io::Result<PathBuf> {
        std::fs::read_link(descriptor_path(&open_beneath(root, Path::new(relative))?))
    }

    #[test]
    fn links_are_followed_within_the_volume_only() {
        let (_directory, root, outside) = volume();
        std::fs::create_dir(root.join("..data")).unwrap();
        std::fs::write(root.join("..data/key"), "value").unwrap();
        symlink("..data/key", root.join("key")).unwrap();
        symlink("../host", root.join("relative")).unwrap();
        symlink(&outside, root.join("absolute")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        assert_eq!(path_of(&root, "key").unwrap(), root.join("..data/key"));
        assert_eq!(path_of(&root, "a/b").unwrap(), root.join("a/b"), "it is made");
        for bad in [
            "relative",
            "relative/secret",
            "absolute/secret",
            "loop",
            "../host",
            "/etc",
        ] {
            assert!(path_of(&root, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_path_has_a_limited_depth_also_through_links() {
        let (_directory, root, _) = volume();
        symlink("a/".repeat(DEPTH_MAX), root.join("deep")).unwrap();
        assert!(path_of(&root, "deep").is_ok());
        assert!(path_of(&root, "deep/a").is_err());
    }

    #[test]
    fn a_part_that_is_moved_to_a_long_path_is_noticed() {
        let (_directory, root, _) = volume();
        let part = open_beneath(&root, Path::new("part")).unwrap();
        assert!(!is_too_deep(&part));
        let deep = open_beneath(&root, Path::new(&format!("{}/", "d".repeat(255)).repeat(16))).unwrap();
        std::fs::rename(root.join("part"), descriptor_path(&deep).join("part")).unwrap();
        assert!(is_too_deep(&part));
    }

    #[test]
    fn a_part_with_too_long_a_line_is_released_without_its_start() {
        let pods = tempfile::tempdir().unwrap();
        let place = |name: &str| pods.path().join("uid").join(MOUNTS).join("files").join(name).join("0");
        let line = |place: &Path, bytes: usize| {
            std::fs::create_dir_all(place).unwrap();
            let (root, place) = ("d".repeat(bytes), place.display());
            format!("9 1 8:1 /{root} {place} rw - ext4 /dev/sda1 rw").into_bytes()
        };
        let check = |lines: Vec<Vec<u8>>| release_long(pods.path(), lines.into_iter().map(Ok)).unwrap();
        let volume = pods.path().join("uid/volumes/files");
        assert!(!check(vec![line(&volume, MOUNT_LINE_MAX_BYTES)]));
        let (short, long) = (place("short"), place("long"));
        assert!(check(vec![line(&short, 1), line(&long, MOUNT_LINE_MAX_BYTES)]));
        assert!(volume.exists() && short.exists() && !long.exists());
    }

    #[test]
    fn a_new_directory_has_the_mode_of_its_volume() {
        let (_directory, root, _) = volume();
        for mode in [0o2770, 0o755] {
            std::fs::set_permissions(&root, Permissions::from_mode(mode)).unwrap();
            let made = path_of(&root, &format!("{mode:o}/deep")).unwrap();
            assert_eq!(std::fs::metadata(made).unwrap().mode() & 0o7777, mode);
        }
    }

    #[test]
    fn a_container_that_swaps_a_directory_for_a_link_gets_nothing_of_the_host() {
        let (_directory, root, outside) = volume();
        let (place, aside) = (root.join("data"), root.join("aside"));
        std::fs::create_dir(&place).unwrap();
        symlink("../host", root.join("link")).unwrap();
        let of_host = std::fs::metadata(&outside).unwrap().ino();
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    // Either call can fail if the other thread has created the directory again.
                    let _ = std::fs::rename(&place, &aside);
                    let _ = std::fs::rename(root.join("link"), &place);
                    let _ = std::fs::rename(&place, root.join("link"));
                    let _ = std::fs::rename(&aside, &place);
                }
            });
            for _ in 0..20_000 {
                if let Ok(part) = open_beneath(&root, Path::new("data")) {
                    assert_ne!(std::fs::metadata(descriptor_path(&part)).unwrap().ino(), of_host);
                }
            }
            is_done.store(true, Ordering::Relaxed);
        });
    }

    #[test]
    fn what_was_opened_is_mounted_and_survives_the_pods_removal() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().join("data"));
        let identity = PodIdentity {
            uid: "uid".to_owned(),
            ..PodIdentity::default()
        };
        let host = directory.path().join("host");
        std::fs::create_dir_all(host.join("part")).unwrap();
        std::fs::write(host.join("part/file"), "kept").unwrap();
        let pod = layout.pod("uid").unwrap();
        let mount_of = |sub_path: &str| Mount {
            recursive_read_only: false,
            volume: "files".to_owned(),
            container_path: "/data".to_owned(),
            host_path: host.clone(),
            sub_path: PathBuf::from(sub_path),
            read_only: false,
            propagation: Propagation::None,
        };
        let mut container = ContainerConfig {
            name: "main".to_owned(),
            mounts: vec![mount_of("part"), mount_of("part/file")],
            ..ContainerConfig::default()
        };
        let again = container.clone();
        resolve(&mut container, &pod, true).unwrap();
        // The container replaces the directory with a link after it was resolved.
        std::fs::rename(host.join("part"), host.join("moved")).unwrap();
        symlink("/etc", host.join("part")).unwrap();
        let paths: Vec<&Path> = container.mounts.iter().map(|mount| mount.host_path.as_path()).collect();
        assert!(paths.iter().all(|path| path.starts_with(&pod)), "{paths:?}");
        assert_eq!(std::fs::read_to_string(paths[0].join("file")).unwrap(), "kept");
        assert_eq!(std::fs::read_to_string(paths[1]).unwrap(), "kept");
        assert!(resolve(&mut again.clone(), &pod, true).is_err(), "the link leads out");

        let mut other = ContainerConfig {
            name: "other".to_owned(),
            mounts: vec![mount_of("moved"), mount_of("moved/file")],
            ..ContainerConfig::default()
        };
        resolve(&mut other, &pod, true).unwrap();
        release(&pod, "other").unwrap();
        assert!(other.mounts.iter().all(|mount| !mount.host_path.exists()));
        assert_eq!(mounts::below(&pod).unwrap(), paths);

        super::super::remove(&layout, &identity).unwrap();
        assert!(!pod.exists());
        assert_eq!(std::fs::read_to_string(host.join("moved/file")).unwrap(), "kept");
    }
}
