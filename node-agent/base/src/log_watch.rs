//! Tells when a log may have grown, so that a followed log arrives at once.

use crate::limits;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Bytes of notes that are read at once. Their content does not matter.
const NOTES_BYTES: usize = 4096;

static WATCHES: Semaphore = Semaphore::const_new(limits::LOG_WATCHES_MAX);

/// Watch over the directory of a log file.
#[derive(Debug)]
pub struct LogWatch {
    /// Notes of the kernel; `None` if it gives none, because a user can have only some watches.
    notes: Option<AsyncFd<OwnedFd>>,
    _permit: Option<SemaphorePermit<'static>>,
}

impl LogWatch {
    /// Watches the directory, and so also the files that take the place of this one.
    pub fn of(path: &Path) -> Self {
        let permit = WATCHES.try_acquire().ok();
        let notes = path.parent().filter(|_| permit.is_some()).map(watch).transpose();
        let notes = notes.inspect_err(|error| tracing::debug!(%error, "a followed log is read periodically"));
        Self {
            notes: notes.ok().flatten(),
            _permit: permit,
        }
    }

    /// Waits until something was written since the last call, for `limits::LOG_FOLLOW_PERIOD` at most.
    pub async fn changed(&self) {
        let noted = async {
            match &self.notes {
                Some(notes) => drain(notes).await,
                None => std::future::pending().await,
            }
        };
        let _ = tokio::time::timeout(limits::LOG_FOLLOW_PERIOD, noted).await;
    }
}

fn watch(directory: &Path) -> io::Result<AsyncFd<OwnedFd>> {
    let notes = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
    inotify::add_watch(&notes, directory, WatchFlags::MODIFY | WatchFlags::CREATE)?;
    crate::descriptor::awaitable(notes)
}

/// Waits for notes, and reads all that are there.
async fn drain(notes: &AsyncFd<OwnedFd>) {
    while let Ok(mut ready) = notes.readable().await {
        let mut buffer = [0_u8; NOTES_BYTES];
        match ready.try_io(|notes| Ok(rustix::io::read(notes.get_ref(), &mut buffer)?)) {
            // Others may follow, but one is enough to look at the log.
            Ok(Ok(count)) if count == NOTES_BYTES => {}
            Ok(Ok(_)) => return,
            Ok(Err(_)) => std::future::pending().await,
            // There was none after all.
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::io::Write as _;

    #[tokio::test]
    async fn written_lines_and_new_files_are_noted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let mut file = std::fs::File::create(&path).unwrap();
        let notes = LogWatch::of(&path).notes.unwrap();
        file.write_all(b"line\n").unwrap();
        drain(&notes).await;
        assert!(drain(&notes).now_or_never().is_none(), "nothing was written since");
        std::fs::rename(&path, directory.path().join("0.log.1")).unwrap();
        std::fs::File::create(&path).unwrap();
        drain(&notes).await;

        let _others: Vec<_> = (0..limits::LOG_WATCHES_MAX).map(|_| LogWatch::of(&path)).collect();
        assert!(LogWatch::of(&path).notes.is_none(), "a further log is polled");
    }
}
