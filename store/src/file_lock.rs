//! Exclusive locks of files and directories.

use std::fs::{File, TryLockError};
use std::sync::mpsc;

use trireme_kv::limits;

/// Locks a file until it is closed. Blocks for up to [`limits::LOG_LOCK_WAIT`], because a killed process keeps its lock
/// until its pending disk operations are done.
///
/// # Errors
/// [`TryLockError::WouldBlock`] if another process keeps the lock.
pub fn lock_in_time(file: File) -> Result<File, TryLockError> {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {}
        locked => return locked.map(|()| file),
    }
    let (answer, answered) = mpsc::channel();
    // The system call has no timeout, so another thread waits. If it gets the lock too late, it releases it.
    std::thread::Builder::new()
        .name("file-lock".to_owned())
        .spawn(move || drop(answer.send(file.lock().map(|()| file))))
        .map_err(TryLockError::Error)?;
    match answered.recv_timeout(limits::LOG_LOCK_WAIT) {
        Ok(locked) => locked.map_err(TryLockError::Error),
        Err(_) => Err(TryLockError::WouldBlock),
    }
}
