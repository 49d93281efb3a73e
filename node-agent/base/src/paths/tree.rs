//! Removes directories of containers, which can have put anything there.

use rustix::fs::{AtFlags, Dir, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Depth from which directories are moved up before they are removed, so that no container can make the agent run out of memory or
/// of open files.
const DEPTH_MAX: usize = 64;

/// Removes a directory and everything in it. A missing directory is fine.
///
/// # Errors
/// Fails if something is mounted there, because that may be a directory of the host. The mounted files stay untouched.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::from(io::ErrorKind::InvalidInput));
    };
    let parent = if parent.as_os_str().is_empty() {
        Path::new(".")
    } else {
        parent
    };
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = match rustix::fs::open(parent, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    let name = CString::new(name.as_bytes())?;
    let root = match open_child(parent.as_fd(), &name) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened.map_err(|error| explain(error, path))?,
    };
    let mut tree = Tree { root: &root, moved: 0 };
    tree.empty(&root, 0).map_err(|error| explain(error, path))?;
    Ok(unlink(parent.as_fd(), &name, AtFlags::REMOVEDIR)?)
}

fn explain(error: Errno, path: &Path) -> io::Error {
    if error == Errno::XDEV {
        let message = format!("something is mounted in {}", path.display());
        return io::Error::new(io::ErrorKind::ResourceBusy, message);
    }
    error.into()
}

struct Tree<'a> {
    root: &'a OwnedFd,
    /// Number of directories that were moved up.
    moved: u64,
}

impl Tree<'_> {
    /// Removes the entries of a directory while it reads them, because their names can take gigabytes.
    fn empty(&mut self, directory: &OwnedFd, depth: usize) -> Result<(), Errno> {
        // A pass can miss entries, such as the directories that it has moved up.
        let mut had_entries = true;
        while std::mem::take(&mut had_entries) {
            for entry in Dir::read_from(directory)? {
                let entry = entry?;
                if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
                    had_entries = true;
                    self.remove(directory.as_fd(), entry.file_name(), depth + 1)?;
                }
            }
        }
        Ok(())
    }

    fn remove(&mut self, parent: BorrowedFd<'_>, name: &CStr, depth: usize) -> Result<(), Errno> {
        let own = match open_child(parent, name) {
            Ok(own) => own,
            Err(Errno::NOENT) => return Ok(()),
            Err(Errno::NOTDIR | Errno::LOOP) => return unlink(parent, name, AtFlags::empty()),
            Err(error) => return Err(error),
        };
        if depth > DEPTH_MAX {
            return self.move_up(parent, name);
        }
        self.empty(&own, depth)?;
        unlink(parent, name, AtFlags::REMOVEDIR)
    }

    fn move_up(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> Result<(), Errno> {
        loop {
            self.moved += 1;
            let free = format!("moved-{}", self.moved);
            match rustix::fs::renameat(parent, name, self.root, free) {
                // A container has chosen the same name.
                Err(Errno::EXIST | Errno::NOTEMPTY | Errno::NOTDIR) => {}
                other => return other,
            }
        }
    }
}

/// Removes a file or an empty directory. Something else may have done so meanwhile.
fn unlink(parent: BorrowedFd<'_>, name: &CStr, flags: AtFlags) -> Result<(), Errno> {
    match rustix::fs::unlinkat(parent, name, flags) {
        Err(Errno::NOENT) => Ok(()),
        other => other,
    }
}

/// Opens a directory that is no link and on which nothing is mounted.
fn open_child(parent: BorrowedFd<'_>, name: &CStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_XDEV) {
        // Kernels before 5.6, and old containers, which refuse unknown calls. The file systems tell mounts apart, except for one of
        // the same file system.
        Err(Errno::NOSYS | Errno::PERM) => {
            let own = rustix::fs::openat(parent, name, flags, Mode::empty())?;
            let is_same = rustix::fs::fstat(&own)?.st_dev == rustix::fs::fstat(parent)?.st_dev;
            if is_same { Ok(own) } else { Err(Errno::XDEV) }
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn everything_but_the_targets_of_links_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let (tree, kept) = (directory.path().join("tree"), directory.path().join("kept"));
        std::fs::create_dir_all(tree.join("a/b")).unwrap();
        std::fs::create_dir(&kept).unwrap();
        std::fs::write(tree.join("a/b/file"), "x").unwrap();
        std::fs::write(kept.join("file"), "x").unwrap();
        symlink(&kept, tree.join("a/link")).unwrap();
        remove(&tree).unwrap();
        remove(&tree).unwrap();
        remove(&tree.join("below")).unwrap();
        assert!(!tree.exists() && kept.join("file").exists());
    }

    #[test]
    fn a_deep_tree_takes_neither_memory_nor_open_files() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path().join("tree");
        std::fs::create_dir(&tree).unwrap();
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut place = rustix::fs::open(&tree, flags, Mode::empty()).unwrap();
        for _ in 0..5_000 {
            rustix::fs::mkdirat(&place, "moved-1", Mode::RWXU).unwrap();
            place = rustix::fs::openat(&place, "moved-1", flags, Mode::empty()).unwrap();
        }
        remove(&tree).unwrap();
        assert!(!tree.exists());
    }

    #[test]
    fn what_is_mounted_in_a_tree_stays() {
        if !trireme_require::root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let (tree, host) = (directory.path().join("tree"), directory.path().join("host"));
        std::fs::create_dir_all(tree.join("volume")).unwrap();
        std::fs::create_dir(&host).unwrap();
        std::fs::write(host.join("data"), "of the host").unwrap();
        let (none, flags) = (None::<&str>, nix::mount::MsFlags::MS_BIND);
        nix::mount::mount(Some(&host), &tree.join("volume"), none, flags, none).unwrap();
        let error = remove(&tree).unwrap_err();
        nix::mount::umount(&tree.join("volume")).unwrap();
        assert!(error.to_string().contains("something is mounted in"), "{error}");
        assert!(host.join("data").exists());
        remove(&tree).unwrap();
        assert!(!tree.exists() && host.join("data").exists());
    }

    #[test]
    fn a_directory_that_takes_many_reads_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path().join("tree");
        std::fs::create_dir_all(tree.join("wide")).unwrap();
        for number in 0..1_000 {
            std::fs::write(tree.join(format!("wide/{number:0250}")), []).unwrap();
        }
        remove(&tree).unwrap();
        assert!(!tree.exists());
    }
}
