//! Atomic replacement of files, for all packages. No other module of this package performs I/O.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Replaces a file atomically and durably.
///
/// A reader sees the old content or the new one. Once this has returned, the new content survives a loss of power.
///
/// # Errors
/// Any error of the file system. Unless only the last sync failed, the file has its old content.
pub fn replace_file(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    with_temporary(path, |temporary| {
        write_synced(temporary, content, mode)?;
        rename_synced(temporary, path)
    })
}

/// Replaces a file atomically, but does not wait for the disk. For files that are made again after a crash.
///
/// # Errors
/// Any error of the file system. The file has its old content.
pub fn replace_file_unsynced(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    with_temporary(path, |temporary| {
        create(temporary, mode)?.write_all(content)?;
        fs::rename(temporary, path)
    })
}

/// Runs `replace` with a temporary name beside `path`. Removes that file after a failure, such as a full disk.
fn with_temporary(path: &Path, replace: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let temporary = temporary_path(path)?;
    let replaced = replace(&temporary);
    if replaced.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    replaced
}

/// Writes a new file and waits until its content is on disk. A file of that name is removed first, so the new one has `mode`.
pub fn write_synced(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = create(path, mode)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Renames a file or directory and waits until the new name is on disk. Both names must be in the same directory.
pub fn rename_synced(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory(parent(to))
}

/// Waits until the names in a directory are on disk.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // `create_new` follows no link that another user may have put there.
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
}

/// Name beside `path`. It differs between processes, so that two of them can replace the same file.
fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let mut temporary = name.to_owned();
    temporary.push(format!(".{}.new", std::process::id()));
    Ok(path.with_file_name(temporary))
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_replaced_file_has_the_new_content_and_mode() {
        let directory = std::env::temp_dir().join(format!("trireme-files-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("file");
        for (content, mode) in [("one", 0o644), ("two", 0o600)] {
            replace_file(&path, content.as_bytes(), mode).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
        }
        replace_file_unsynced(&path, b"three", 0o600).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "three");
        let occupied = directory.join("directory");
        fs::create_dir(&occupied).unwrap();
        assert!(replace_file(&occupied, b"", 0o600).is_err());
        assert!(replace_file_unsynced(&occupied, b"", 0o600).is_err());
        assert_eq!(
            fs::read_dir(&directory).unwrap().count(),
            2,
            "no temporary file is left"
        );
        assert!(replace_file(Path::new("/"), b"", 0o600).is_err());
        fs::remove_dir_all(&directory).unwrap();
    }
}
