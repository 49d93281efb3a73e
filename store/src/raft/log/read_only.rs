//! Opens the log of a stopped server without changing its files.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trireme_kv::limits;

use super::super::types::{LogId, Vote};
use super::disk::{Disk, DiskFile, LOCK_NAME, file_names};
use super::{LogOpenError, LogStore};

/// Directory of a log that discards writes. Recovery writes when it repairs a torn end, and the writer when it marks
/// the last batch.
#[derive(Debug)]
pub(crate) struct ReadOnlyDisk {
    path: PathBuf,
    /// Lock that prevents a server from starting in the directory.
    _lock: File,
}

/// Positions and vote of a log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogExtent {
    /// Index of the first remaining entry.
    pub(crate) first_index: u64,
    /// Last entry.
    pub(crate) last: Option<LogId>,
    /// Last entry that the server knew to be committed.
    pub(crate) committed: Option<LogId>,
    /// Last vote.
    pub(crate) vote: Option<Vote>,
}

impl ReadOnlyDisk {
    /// Opens and locks the log directory `path`.
    ///
    /// # Errors
    /// [`LogOpenError`]: a server uses it, or it is unreadable.
    pub(crate) fn take(path: &Path) -> Result<Self, LogOpenError> {
        let shown = path.display().to_string();
        let failed = |source| LogOpenError::Io {
            path: shown.clone(),
            doing: "take the lock".into(),
            source,
        };
        let lock = File::open(path.join(LOCK_NAME)).map_err(failed)?;
        match lock.try_lock_shared() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(LogOpenError::InUse { path: shown }),
            Err(TryLockError::Error(source)) => Err(failed(source)),
        }
    }
}

impl LogStore {
    /// Opens a log for reading.
    ///
    /// # Errors
    /// [`LogOpenError`]: it is unreadable or damaged.
    pub(crate) fn open_read_only(disk: Arc<ReadOnlyDisk>) -> Result<Self, LogOpenError> {
        let path = disk.path.display().to_string();
        Self::open_on(disk, &path, limits::LOG_TAIL_CACHE_BYTES)
    }

    /// Returns the positions and vote of the log.
    pub(crate) fn extent(&self) -> LogExtent {
        let view = self.view();
        LogExtent {
            first_index: view.first,
            last: view.last,
            committed: view.committed,
            vote: view.vote,
        }
    }
}

impl Disk for ReadOnlyDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        file_names(&self.path)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = File::open(self.path.join(name))?;
        let len = file.metadata()?.len();
        Ok(Arc::new(ReadOnlyFile { file: Some(file), len }))
    }

    fn create(&self, _name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(ReadOnlyFile { file: None, len }))
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
struct ReadOnlyFile {
    /// `None` if it was not there: it reads as zeros.
    file: Option<File>,
    len: u64,
}

impl DiskFile for ReadOnlyFile {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.file {
            Some(file) => file.read_exact_at(buffer, offset),
            None => {
                buffer.fill(0);
                Ok(())
            }
        }
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
