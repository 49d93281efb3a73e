//! Measures the disk usage of directories and file systems.

use crate::DiskUse;
use nix::sys::statvfs::statvfs;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Statx, StatxFlags};
use std::collections::BTreeSet;
use std::fs::{DirEntry, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use trireme_node_base::limits;

/// Block size in which file systems report the size of files, in bytes.
const BLOCK_BYTES: u64 = 512;

/// True if the scan reached the entry limit, so its result is a lower bound.
pub fn is_cut_short(scan: DiskUse) -> bool {
    scan.inodes >= limits::MEASURED_ENTRIES_MAX
}

/// Returns all that is in use on the file system of a path.
pub fn all_in_use(place: &Path) -> DiskUse {
    let system = FileSystem::at(place).unwrap_or_default();
    DiskUse {
        bytes: system.capacity_bytes.saturating_sub(system.available_bytes),
        inodes: system.inodes.saturating_sub(system.inodes_free),
    }
}

/// Lists a directory. It can have disappeared.
pub fn entries(directory: PathBuf) -> impl Iterator<Item = DirEntry> {
    std::fs::read_dir(directory).into_iter().flatten().flatten()
}

/// Returns the disk space of a directory and everything below it on the same file system. Does not follow links, and ignores
/// files that disappear.
///
/// Directories below [`limits::MEASURED_DEPTH_MAX`] could hide anything. Then all that the file system has in use counts.
pub fn used(place: &Path) -> DiskUse {
    let Ok(root) = place.symlink_metadata() else {
        return DiskUse::default();
    };
    // ext4 never shrinks a directory. Its first block is left out, so that a new volume is empty.
    let mut sum = DiskUse {
        bytes: of_file(root.blocks()).bytes.saturating_sub(root.blksize()),
        inodes: 0,
    };
    if add_below(place, (root.dev(), 0), &mut sum, &mut BTreeSet::new()) {
        sum
    } else {
        all_in_use(place)
    }
}

/// Adds the entries of a directory. Returns false if some are too deep. `linked` has the counted inodes with several names.
fn add_below(directory: &Path, (device, depth): (u64, usize), sum: &mut DiskUse, linked: &mut BTreeSet<u64>) -> bool {
    if depth > limits::MEASURED_DEPTH_MAX {
        return false;
    }
    let mut flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    flags.set(OFlags::NOFOLLOW, depth > 0);
    let Ok(opened) = rustix::fs::open(directory, flags, Mode::empty()).map(File::from) else {
        return true;
    };
    // This path stays short at every depth, and leads through no link that a container has made meanwhile.
    for entry in entries(format!("/proc/self/fd/{}", opened.as_raw_fd()).into()) {
        if is_cut_short(*sum) {
            break;
        }
        // The entry can be the mount point of a file system that does not respond.
        let flags = AtFlags::STATX_DONT_SYNC | AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
        let found = rustix::fs::statx(&opened, entry.file_name(), flags, StatxFlags::BASIC_STATS);
        let Some(file) = found.ok().filter(|file| device_of(file) == device) else {
            continue;
        };
        // A further name takes no blocks, but counts against the limit of a scan.
        let is_new = file.stx_nlink <= 1 || linked.insert(file.stx_ino);
        *sum = sum.plus(of_file(if is_new { file.stx_blocks } else { 0 }));
        if FileType::from_raw_mode(file.stx_mode.into()) == FileType::Directory
            && !add_below(&entry.path(), (device, depth + 1), sum, linked)
        {
            return false;
        }
    }
    true
}

/// Returns the id of the device that contains the file.
pub fn device_of(file: &Statx) -> u64 {
    rustix::fs::makedev(file.stx_dev_major, file.stx_dev_minor)
}

/// Returns the usage of one file with this many 512-byte blocks.
pub fn of_file(blocks: u64) -> DiskUse {
    DiskUse {
        bytes: blocks.saturating_mul(BLOCK_BYTES),
        inodes: 1,
    }
}

/// State of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileSystem {
    /// Total size.
    pub capacity_bytes: u64,
    /// Space available to unprivileged users.
    pub available_bytes: u64,
    /// 0 for a file system that creates inodes as needed.
    pub inodes: u64,
    /// Number of free inodes.
    pub inodes_free: u64,
}

impl FileSystem {
    /// Reads the file system that a path is on.
    pub fn at(path: &Path) -> Option<Self> {
        let found = statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Some(Self {
            capacity_bytes: bytes(found.blocks()),
            available_bytes: bytes(found.blocks_available()),
            inodes: found.files(),
            inodes_free: found.files_available(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_measured_but_not_what_links_name() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("deep");
        std::fs::create_dir(&place).unwrap();
        std::fs::write(place.join("data"), vec![7; 200 * 1024]).unwrap();
        std::os::unix::fs::symlink("/usr", place.join("link")).unwrap();
        let found = used(directory.path());
        assert_eq!(found.inodes, 3);
        assert!((200 * 1024..300 * 1024).contains(&found.bytes), "{found:?}");
        assert_eq!(used(&directory.path().join("absent")), DiskUse::default());
    }

    #[test]
    fn the_blocks_of_the_measured_directory_count() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(used(directory.path()), DiskUse::default());
        for number in 0..500 {
            File::create(directory.path().join(format!("{number:0200}"))).unwrap();
        }
        let root = directory.path().metadata().unwrap();
        assert!(used(directory.path()).bytes + root.blksize() >= root.blocks() * BLOCK_BYTES);
    }

    #[test]
    fn deep_directories_hide_nothing() {
        const SIZE: usize = 1 << 20;
        // The paths of the first are longer than the kernel accepts.
        for (name, depth) in [("d".repeat(200), 30), ("d".to_owned(), limits::MEASURED_DEPTH_MAX + 1)] {
            let directory = tempfile::tempdir().unwrap();
            let (top, next) = (directory.path().join(&name), directory.path().join("next"));
            std::fs::write(&top, vec![7; SIZE]).unwrap();
            for _ in 0..depth {
                std::fs::create_dir(&next).unwrap();
                std::fs::rename(&top, next.join(&name)).unwrap();
                std::fs::rename(&next, &top).unwrap();
            }
            assert!(used(directory.path()).bytes >= SIZE as u64, "{depth}");
        }
    }

    #[test]
    fn the_blocks_of_a_file_with_two_names_count_once() {
        const SIZE: usize = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("data");
        std::fs::write(&file, vec![7; SIZE]).unwrap();
        std::fs::hard_link(&file, directory.path().join("link")).unwrap();
        assert_eq!(used(directory.path()).bytes / SIZE as u64, 1);
    }
}
