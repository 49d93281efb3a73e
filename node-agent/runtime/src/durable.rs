//! Writes unpacked images to the disk.
//!
//! containerd syncs its database, but not the files of layers. After a loss of power it would list an image whose files are empty,
//! and use those layers again for each later pull or import.

use super::RuntimeError;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use trireme_node_base::limits;

/// Syncs the file system that has the directory of images. Waits at most [`limits::IMAGE_SYNC_WAIT_MAX`].
pub(super) async fn sync_images(directory: PathBuf) -> Result<(), RuntimeError> {
    await_sync(sync_on_thread(directory)).await
}

pub(super) async fn sync_on_thread(directory: PathBuf) -> io::Result<()> {
    let synced = trireme_task::spawn_blocking(move || sync_file_system(&directory));
    synced.await.map_err(io::Error::other)?
}

pub(super) fn sync_file_system(directory: &Path) -> io::Result<()> {
    match File::open(directory) {
        Ok(opened) => rustix::fs::syncfs(opened).map_err(io::Error::from),
        // The directory of a runtime that the agent has not started can be out of its reach.
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "cannot open the directory of images to sync it");
            Ok(())
        }
    }
}

/// A slow sync is no error: it continues on its thread, and it also waits for the writes of all other programs.
pub(super) async fn await_sync(synced: impl Future<Output = io::Result<()>>) -> Result<(), RuntimeError> {
    let Ok(outcome) = tokio::time::timeout(limits::IMAGE_SYNC_WAIT_MAX, synced).await else {
        tracing::warn!("the disk is slow; using an image before its sync has ended");
        return Ok(());
    };
    outcome.map_err(|source| RuntimeError::Io {
        operation: "writing an image to the disk",
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test(start_paused = true)]
    async fn a_slow_sync_delays_an_image_for_a_limited_time() {
        let began = tokio::time::Instant::now();
        await_sync(pending()).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), limits::IMAGE_SYNC_WAIT_MAX.as_secs());
    }

    #[tokio::test]
    async fn a_failed_sync_is_an_error() {
        let outcome = await_sync(ready(Err(io::ErrorKind::StorageFull.into()))).await;
        assert!(matches!(outcome, Err(RuntimeError::Io { .. })));
    }

    #[test]
    fn a_directory_out_of_reach_is_no_error() {
        let directory = tempfile::tempdir().unwrap();
        sync_file_system(&directory.path().join("missing")).unwrap();
    }
}
