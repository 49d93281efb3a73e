//! Builds the index of live keys in the background after a state was opened.

use std::sync::Arc;
use std::thread::JoinHandle;

use trireme_mvcc::index::IndexBuild;
use trireme_mvcc::read_cache::ReadCache;
use trireme_mvcc::storage::{Storage, StorageError};

use super::backend::Backend;

/// Running or finished build. Dropping it cancels the build and waits for its thread, because no thread may use the
/// database when the process ends.
#[derive(Debug)]
pub(super) struct IndexBuilder {
    read_cache: Arc<ReadCache>,
    build: IndexBuild,
    thread: Option<JoinHandle<()>>,
}

impl IndexBuilder {
    /// Starts the build. In memory it runs at once, so that simulations are deterministic.
    pub(super) fn start(storage: &Arc<Backend>, read_cache: &Arc<ReadCache>) -> Result<Self, StorageError> {
        let build = read_cache.index.current_build();
        let mut index_builder = Self {
            read_cache: Arc::clone(read_cache),
            build,
            thread: None,
        };
        if !storage.is_on_disk() {
            read_cache.index.build(build, &storage.snapshot())?;
            return Ok(index_builder);
        }
        let (storage, read_cache) = (Arc::clone(storage), Arc::clone(read_cache));
        let fill = move || match read_cache.index.build(build, &storage.snapshot()) {
            Ok(true) => tracing::debug!("built the index of keys"),
            Ok(false) => {}
            // Reads meet the same error and end the process.
            Err(error) => tracing::error!(%error, "cannot build the index of keys"),
        };
        match std::thread::Builder::new().name("key-index".to_owned()).spawn(fill) {
            Ok(thread) => index_builder.thread = Some(thread),
            Err(error) => {
                tracing::warn!(%error, "cannot start the thread that builds the index of keys; reads will be slower");
            }
        }
        Ok(index_builder)
    }
}

impl Drop for IndexBuilder {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        if !thread.is_finished() {
            self.read_cache.index.cancel_build(self.build);
        }
        if thread.join().is_err() {
            tracing::error!("the build of the index of keys panicked");
        }
    }
}
