//! Directory of the log, as a trait with two implementations: real files, and a simulated disk for tests.
//!
//! The trait states what the log relies on. A file has its full length from the start, so that a sync never changes
//! metadata of the file system. Written data is durable only after [`DiskFile::sync`]. Creating and renaming are
//! durable when they return.

use std::fmt::Debug;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trireme_kv::limits;
use trireme_proto::files;

use crate::lock_in_time;

/// Flat directory of files.
pub(crate) trait Disk: Debug + Send + Sync + 'static {
    /// Names of all files.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a file of `len` zero bytes, durably.
    fn create(&self, name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file durably, and replaces a file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file durably.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// Open file of fixed length.
pub(crate) trait DiskFile: Debug + Send + Sync + 'static {
    /// Length in bytes.
    fn len(&self) -> u64;

    /// Reads from `offset` on until `buffer` is full. Fails with `UnexpectedEof` if the file is shorter.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes `bytes` at `offset`. They are durable after [`sync`](Self::sync).
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes all writes durable. After an error, the state of all unsynced writes is unknown.
    fn sync(&self) -> io::Result<()>;
}

/// Directory of the file system, locked by this process.
#[derive(Debug)]
pub(crate) struct FileDisk {
    path: PathBuf,
    /// Holds the lock while it is open.
    _lock: File,
}

pub(super) const LOCK_NAME: &str = "LOCK";

impl FileDisk {
    /// Creates and locks the directory. Waits a little for a process that is ending.
    pub(crate) fn take(path: &Path) -> Result<Self, TryLockError> {
        std::fs::create_dir_all(path).map_err(TryLockError::Error)?;
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join(LOCK_NAME))
            .map_err(TryLockError::Error)?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock_in_time(lock)?,
        })
    }

    fn sync_directory(&self) -> io::Result<()> {
        files::sync_directory(&self.path)
    }
}

impl Disk for FileDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        file_names(&self.path)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        let len = file.metadata()?.len();
        Ok(Arc::new(RealFile { file, len }))
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new()
            .create(true)
            .truncate(true)
            .read(true)
            .write(true)
            .open(self.path.join(name))?;
        // The zeros must be written. With preallocated blocks only, each first sync of a block would also write
        // metadata of the file system.
        fill(&file, &self.path.join(name), len)?;
        file.sync_all()?;
        self.sync_directory()?;
        Ok(Arc::new(RealFile { file, len }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        files::rename_synced(&self.path.join(from), &self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))?;
        self.sync_directory()
    }
}

/// Returns the names of all files in a log's directory except the lock.
pub(super) fn file_names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        if let Ok(name) = entry?.file_name().into_string()
            && name != LOCK_NAME
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// Fills a new file with zeros. It bypasses the page cache if the file system allows it.
fn fill(file: &File, path: &Path, len: u64) -> io::Result<()> {
    let room = vec![0; limits::LOG_ZERO_FILL_BYTES + limits::LOG_PAGE_BYTES];
    let start = room
        .as_ptr()
        .align_offset(limits::LOG_PAGE_BYTES)
        .min(limits::LOG_PAGE_BYTES);
    let zeros = &room[start..][..limits::LOG_ZERO_FILL_BYTES];
    let direct = OpenOptions::new()
        .write(true)
        .custom_flags(nix::fcntl::OFlag::O_DIRECT.bits())
        .open(path);
    match direct.and_then(|direct| write_zeros(&direct, zeros, len)) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => write_zeros(file, zeros, len),
        written => written,
    }
}

fn write_zeros(file: &File, zeros: &[u8], len: u64) -> io::Result<()> {
    let mut at = 0;
    while at < len {
        let piece = zeros.len().min(usize::try_from(len - at).unwrap_or(usize::MAX));
        file.write_all_at(&zeros[..piece], at)?;
        at += piece as u64;
    }
    Ok(())
}

#[derive(Debug)]
struct RealFile {
    file: File,
    len: u64,
}

impl DiskFile for RealFile {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_directory_is_taken_from_one_who_is_ending() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let held = FileDisk::take(path).unwrap();
        std::thread::scope(|scope| {
            let (begun, begins) = mpsc::channel();
            let taking = scope.spawn(move || {
                begun.send(()).unwrap();
                FileDisk::take(path)
            });
            begins.recv().unwrap();
            drop(held);
            taking.join().unwrap().unwrap();
        });
    }

    #[test]
    fn a_new_file_is_all_zeros_whatever_its_length() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::take(directory.path()).unwrap();
        let piece = limits::LOG_ZERO_FILL_BYTES as u64;
        for len in [0, 1, piece, piece + limits::LOG_PAGE_BYTES as u64, 2 * piece + 1] {
            std::fs::write(directory.path().join("file"), b"former").unwrap();
            let file = disk.create("file", len).unwrap();
            assert_eq!(file.len(), len);
            let bytes = std::fs::read(directory.path().join("file")).unwrap();
            assert_eq!(bytes, vec![0; len as usize]);
            if len > 8 {
                file.write_at(b"written", 1).unwrap();
                let mut read = [0; 9];
                file.read_at(&mut read, 0).unwrap();
                assert_eq!(&read, b"\0written\0");
            }
        }
    }
}
