//! Deletes data directories, but nothing that is mounted in them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use trireme_cli_runtime::output::warn;
use trireme_node_base::mounts::below as mounts_below;

/// Deletes an entry of a data directory, and tells if something is mounted there.
pub(crate) fn delete_data(path: &Path) -> io::Result<()> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else {
        return Ok(());
    };
    // The kernel's table has no symbolic links.
    let parent = parent.canonicalize()?;
    let place = parent.join(name);
    delete(&place, &mounts_below(&parent)?)?;
    if place.exists() {
        warn(format!(
            "{} stays, because another file system is mounted there",
            path.display()
        ));
    }
    Ok(())
}

/// Deletes a file or a tree. Mounted directories stay with their content, and so do the directories above them.
fn delete(path: &Path, mounts: &[PathBuf]) -> io::Result<()> {
    if mounts.iter().any(|mount| mount == path) {
        return Ok(());
    }
    let is_directory = match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        found => found?.is_dir(),
    };
    if !is_directory {
        return std::fs::remove_file(path);
    }
    if !mounts.iter().any(|mount| mount.starts_with(path)) {
        return std::fs::remove_dir_all(path);
    }
    for entry in std::fs::read_dir(path)? {
        delete(&entry?.path(), mounts)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn mounted_directories_stay() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for file in ["pods/a/disk/photo", "pods/a/file", "pods/b/file", "home/letter"] {
            let file = root.join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "x").unwrap();
        }
        symlink(root.join("home"), root.join("pods/b/link")).unwrap();
        delete(&root.join("pods"), &[root.join("pods/a/disk")]).unwrap();
        assert!(root.join("pods/a/disk/photo").exists());
        assert!(!root.join("pods/a/file").exists() && !root.join("pods/b").exists());
        assert!(root.join("home/letter").exists(), "links are not followed");
        delete(&root.join("pods"), &[]).unwrap();
        delete(&root.join("pods"), &[]).unwrap();
        assert_eq!(fs::read_dir(root).unwrap().count(), 1);
    }
}
