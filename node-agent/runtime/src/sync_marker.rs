//! Records on the disk which layers are synced while images are being unpacked.
//!
//! The marker is written before a pull or an import, and removed after its sync. A marker of an earlier boot means that every layer
//! that it does not list can have empty files. It lists layers and not images, because an interrupted pull leaves layers without an
//! image, and the next pull reuses them.

use super::{RuntimeError, durable};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Mutex, oneshot};
use trireme_node_base::paths::replace_file;
use trireme_proto::files::sync_directory;

/// Unpacked layers of a runtime.
#[async_trait]
pub(crate) trait Layers: std::fmt::Debug + Send + Sync {
    /// Returns the keys of the layers.
    async fn list(&self) -> Result<BTreeSet<String>, RuntimeError>;
    /// Writes all layers to the disk.
    async fn sync(&self) -> io::Result<()>;
}

/// Content of the marker's file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Content {
    pub(super) boot_id: String,
    /// Keys of the layers that are on the disk.
    pub(super) synced: BTreeSet<String>,
}

#[derive(Debug)]
struct State {
    /// Number of operations whose layers are not synced yet.
    unsynced: usize,
    content: Option<Content>,
}

/// The marker. All pulls and imports of a runtime share it.
#[derive(Debug)]
pub(super) struct SyncMarker {
    file: PathBuf,
    boot_id: String,
    layers: Arc<dyn Layers>,
    state: Mutex<State>,
}

impl SyncMarker {
    /// Reads the marker of an earlier agent. A damaged one counts as none.
    pub(super) fn open(file: PathBuf, boot_id: String, layers: Arc<dyn Layers>) -> Arc<Self> {
        let text = std::fs::read(&file).unwrap_or_default();
        let content = serde_json::from_slice(&text).ok();
        Arc::new(Self {
            file,
            boot_id,
            layers,
            state: Mutex::new(State { unsynced: 0, content }),
        })
    }

    /// Returns `None` if all layers are synced.
    pub(super) async fn content(&self) -> Option<Content> {
        self.state.lock().await.content.clone()
    }

    /// Runs `unpack` while the marker is on the disk, and syncs its layers. Returns its outcome and that of the sync.
    pub(super) async fn cover<T>(self: &Arc<Self>, unpack: impl Future<Output = T>) -> (T, Result<(), RuntimeError>) {
        let (beginning, begun) = oneshot::channel::<()>();
        let (unpacking, unpacked) = oneshot::channel::<()>();
        let marker = Arc::clone(self);
        // The task continues if the caller cancels the operation, or stops waiting for a slow disk.
        let synced = trireme_task::spawn(async move {
            marker.begin().await;
            drop(beginning);
            let _ = unpacked.await;
            marker.end().await
        });
        let _ = begun.await;
        let outcome = unpack.await;
        drop(unpacking);
        let synced = durable::await_sync(async { synced.await.map_err(io::Error::other)? }).await;
        (outcome, synced)
    }

    async fn begin(&self) {
        let mut state = self.state.lock().await;
        state.unsynced += 1;
        let listed = self.list().await;
        let synced = match (state.content.as_ref().map(|content| &content.synced), listed) {
            // A layer that was removed can be unpacked again under the same key.
            (Some(synced), Some(listed)) => synced.intersection(&listed).cloned().collect(),
            (Some(synced), None) => synced.clone(),
            (None, Some(listed)) if state.unsynced == 1 => listed,
            (None, _) => return,
        };
        self.save(&mut state, Some(synced)).await;
    }

    /// An operation whose sync fails stays counted, so the marker stays.
    async fn end(&self) -> io::Result<()> {
        let listed = self.list().await;
        let content = self.content().await;
        // Most failed pulls, and most pulls with the policy `Always`, unpack nothing.
        let is_synced = matches!((&listed, &content), (Some(listed), Some(known)) if listed.is_subset(&known.synced));
        if !is_synced {
            self.layers.sync().await?;
        }
        let mut state = self.state.lock().await;
        state.unsynced -= 1;
        if state.unsynced == 0 {
            self.save(&mut state, None).await;
        } else if let Some(mut synced) = listed {
            synced.extend(state.content.iter().flat_map(|content| &content.synced).cloned());
            self.save(&mut state, Some(synced)).await;
        }
        Ok(())
    }

    async fn list(&self) -> Option<BTreeSet<String>> {
        let listed = self.layers.list().await;
        if let Err(error) = &listed {
            tracing::warn!(error = error.one_line(), "cannot list the layers of images");
        }
        listed.ok()
    }

    /// A failure is only logged: pods whose images are on the node must also start on a full disk.
    async fn save(&self, state: &mut State, synced: Option<BTreeSet<String>>) {
        let content = synced.map(|synced| Content {
            boot_id: self.boot_id.clone(),
            synced,
        });
        if state.content == content {
            return;
        }
        state.content.clone_from(&content);
        let file = self.file.clone();
        let saved = trireme_task::spawn_blocking(move || match content {
            Some(content) => write(&file, &content),
            None => remove(&file),
        });
        if let Err(error) = saved.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!(file = %self.file.display(), %error, "cannot save the list of synced layers");
        }
    }
}

fn write(file: &Path, content: &Content) -> io::Result<()> {
    let written = replace_file(file, &serde_json::to_vec(content)?, 0o600);
    if written.is_err() {
        // The old content would make the next agent remove layers that are synced.
        remove(file)?;
    }
    written
}

fn remove(file: &Path) -> io::Result<()> {
    match std::fs::remove_file(file) {
        Ok(()) => file.parent().map_or(Ok(()), sync_directory),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use tokio::sync::Notify;

    #[derive(Debug, Default)]
    struct FakeLayers {
        keys: Mutex<BTreeSet<String>>,
        syncs: AtomicUsize,
        is_broken: AtomicBool,
        synced: Notify,
    }

    #[async_trait]
    impl Layers for FakeLayers {
        async fn list(&self) -> Result<BTreeSet<String>, RuntimeError> {
            Ok(self.keys.lock().await.clone())
        }

        async fn sync(&self) -> io::Result<()> {
            if self.is_broken.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.syncs.fetch_add(1, Ordering::SeqCst);
            self.synced.notify_one();
            Ok(())
        }
    }

    struct Bench {
        directory: tempfile::TempDir,
        layers: Arc<FakeLayers>,
    }

    impl Bench {
        async fn with_old_layer() -> Self {
            let bench = Self {
                directory: tempfile::tempdir().unwrap(),
                layers: Arc::default(),
            };
            bench.unpack("old").await;
            bench
        }

        fn open(&self) -> Arc<SyncMarker> {
            let layers = Arc::<FakeLayers>::clone(&self.layers);
            SyncMarker::open(self.directory.path().join("marker"), "boot".to_owned(), layers)
        }

        async fn unpack(&self, key: &str) {
            self.layers.keys.lock().await.insert(key.to_owned());
        }

        /// Returns the layers that an agent would keep after a loss of power, or "all".
        async fn kept(&self) -> String {
            match self.open().content().await {
                Some(content) => content.synced.into_iter().collect::<Vec<_>>().join(" "),
                None => "all".to_owned(),
            }
        }
    }

    #[tokio::test]
    async fn a_layer_is_kept_only_after_its_sync() {
        let bench = Bench::with_old_layer().await;
        let marker = bench.open();
        let slow = async {
            assert_eq!(bench.kept().await, "old");
            marker.cover(bench.unpack("fast")).await.1.unwrap();
            bench.unpack("slow").await;
            assert_eq!(bench.kept().await, "fast old");
        };
        marker.cover(slow).await.1.unwrap();
        assert_eq!(bench.kept().await, "all");
        marker.cover(ready(())).await.1.unwrap();
        assert_eq!(bench.layers.syncs.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn the_layers_of_a_cancelled_pull_are_synced() {
        let bench = Bench::with_old_layer().await;
        let (marker, cancel) = (bench.open(), Notify::new());
        let pull = async {
            bench.unpack("new").await;
            cancel.notify_one();
            pending::<()>().await;
        };
        tokio::select! {
            _ = marker.cover(pull) => {}
            () = cancel.notified() => {}
        }
        let synced = tokio::time::timeout(
            trireme_node_base::limits::IMAGE_SYNC_WAIT_MAX,
            bench.layers.synced.notified(),
        );
        synced.await.unwrap();
    }

    #[tokio::test]
    async fn the_next_agent_syncs_what_is_left() {
        let bench = Bench::with_old_layer().await;
        bench.layers.is_broken.store(true, Ordering::SeqCst);
        assert!(bench.open().cover(bench.unpack("new")).await.1.is_err());
        assert_eq!(bench.kept().await, "old");
        bench.layers.is_broken.store(false, Ordering::SeqCst);
        bench.open().cover(ready(())).await.1.unwrap();
        assert_eq!(bench.layers.syncs.load(Ordering::SeqCst), 1);
        assert_eq!(bench.kept().await, "all");
    }
}
