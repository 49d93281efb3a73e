//! Replaces the layers of the agent's containerd that were not synced before a loss of power.
//!
//! containerd keeps each unpacked layer as a committed snapshot. It syncs the archives of layers, so it can unpack them again.

use super::{CriRuntime, run_tool};
use crate::sync_marker::Layers;
use crate::{Runtime as _, RuntimeError, SandboxState, durable};
use async_trait::async_trait;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use trireme_node_base::time::boot_id;

/// Snapshots of a containerd.
#[derive(Debug)]
pub(crate) struct Snapshots {
    pub(crate) socket: PathBuf,
    /// Directory of containerd's database and images.
    pub(crate) root: PathBuf,
}

struct Snapshot {
    /// Empty for the lowest layer.
    parent: String,
    /// False for the snapshot of a container, of an image volume, or of a layer that is being unpacked.
    is_layer: bool,
}

#[async_trait]
impl Layers for Snapshots {
    async fn list(&self) -> Result<BTreeSet<String>, RuntimeError> {
        let mut snapshots = list_snapshots(&self.socket).await?;
        snapshots.retain(|_, snapshot| snapshot.is_layer);
        Ok(snapshots.into_keys().collect())
    }

    async fn sync(&self) -> std::io::Result<()> {
        durable::sync_on_thread(self.root.clone()).await
    }
}

impl CriRuntime {
    /// Finishes the pulls and imports that an earlier agent has not synced. Call it before any other use of images.
    pub(crate) async fn repair_images(&self) -> Result<(), RuntimeError> {
        let Some(own) = &self.own else { return Ok(()) };
        let Some(left) = own.marker.content().await else {
            return Ok(());
        };
        // Within one boot, the kernel still has the content of the files.
        if left.boot_id != boot_id() {
            self.remove_unsynced(&left.synced).await?;
        }
        let (unpacked, synced) = own.marker.cover(self.unpack_again()).await;
        unpacked.and(synced)
    }

    async fn remove_unsynced(&self, synced: &BTreeSet<String>) -> Result<(), RuntimeError> {
        // An earlier release ignores the marker, and can have started pods since the boot.
        let sandboxes = self.inventory().await?.sandboxes;
        if sandboxes.iter().any(|sandbox| sandbox.state == SandboxState::Ready) {
            return Ok(());
        }
        let snapshots = list_snapshots(&self.socket).await?;
        for key in unsynced(&snapshots, synced) {
            tracing::warn!(key, "removing a snapshot that was not synced before the reboot");
            self.remove_snapshot(OsStr::new(key)).await?;
        }
        Ok(())
    }

    /// Unpacks the images that lack layers. Removes an image if that fails, so that it is pulled or imported again.
    async fn unpack_again(&self) -> Result<(), RuntimeError> {
        let arguments = ["images", "check"].map(OsStr::new);
        let table = run_tool(&self.socket, "checking images", &arguments).await?;
        let table = String::from_utf8_lossy(&table).into_owned();
        for (digest, image) in not_unpacked(&table) {
            let arguments = ["snapshots", "unpack", digest].map(OsStr::new);
            match self.containerd_tool("unpacking an image", &arguments).await {
                Ok(()) => tracing::info!(image, "unpacked an image again"),
                Err(error) => {
                    tracing::warn!(
                        image,
                        error = error.one_line(),
                        "removing an image that cannot be unpacked"
                    );
                    self.remove_image(image).await?;
                }
            }
        }
        Ok(())
    }
}

async fn list_snapshots(socket: &Path) -> Result<BTreeMap<String, Snapshot>, RuntimeError> {
    const OPERATION: &str = "listing snapshots";
    let arguments = ["snapshots", "list"].map(OsStr::new);
    let table = run_tool(socket, OPERATION, &arguments).await?;
    read_snapshots(&String::from_utf8_lossy(&table)).ok_or_else(|| RuntimeError::Failed {
        operation: OPERATION,
        message: "the output of ctr lacks the columns PARENT and KIND".to_owned(),
    })
}

/// Reads the table of `ctr snapshots list` by the positions of its columns, because a key can contain spaces.
fn read_snapshots(table: &str) -> Option<BTreeMap<String, Snapshot>> {
    let mut lines = table.lines();
    let header = lines.next()?;
    let (parent, kind) = (header.find("PARENT")?, header.find("KIND")?);
    let row = |line: &str| {
        let cell = |from: usize, to: usize| line.chars().take(to).skip(from).collect::<String>().trim().to_owned();
        let snapshot = Snapshot {
            parent: cell(parent, kind),
            is_layer: cell(kind, usize::MAX).starts_with("Committed"),
        };
        (cell(0, parent), snapshot)
    };
    Some(lines.map(row).collect())
}

/// Returns the layers that are not in `synced`, and the snapshots on top of them. Children come before their parents.
fn unsynced<'a>(snapshots: &'a BTreeMap<String, Snapshot>, synced: &BTreeSet<String>) -> Vec<&'a str> {
    let mut found = Vec::new();
    for key in snapshots.keys() {
        let (mut depth, mut is_unsynced, mut next) = (0_usize, false, key);
        while let Some(snapshot) = snapshots.get(next) {
            depth += 1;
            is_unsynced |= snapshot.is_layer && !synced.contains(next);
            next = &snapshot.parent;
        }
        if is_unsynced {
            found.push((Reverse(depth), key.as_str()));
        }
    }
    found.sort_unstable();
    found.into_iter().map(|(_, key)| key).collect()
}

/// Reads the table of `ctr images check`. Returns one name for each digest whose last column, `UNPACKED`, is false.
fn not_unpacked(table: &str) -> BTreeMap<&str, &str> {
    let mut images = BTreeMap::new();
    for line in table.lines() {
        let cells: Vec<&str> = line.split_whitespace().collect();
        if let [name, _, digest, .., "false"] = cells[..] {
            images.insert(digest, name);
        }
    }
    images
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsynced_layers_are_removed_from_the_top_and_synced_ones_stay() {
        let table = [
            "KEY                PARENT   KIND      ",
            "/däta dir/volume   sha256:c View      ",
            "new-container      sha256:c Active    ",
            "old-container      sha256:a Active    ",
            "extract-1 sha256:e          Active    ",
            "sha256:a                    Committed ",
            "sha256:b           sha256:a Committed ",
            "sha256:c           sha256:b Committed ",
            "sha256:d                    Committed ",
        ];
        let snapshots = read_snapshots(&table.join("\n")).unwrap();
        assert_eq!(
            unsynced(&snapshots, &BTreeSet::from(["sha256:a".to_owned()])),
            ["/däta dir/volume", "new-container", "sha256:c", "sha256:b", "sha256:d"]
        );
        assert!(read_snapshots("KEY PARENT KIND \n").unwrap().is_empty());
        assert!(read_snapshots("").is_none());
    }

    #[test]
    fn only_images_that_lack_layers_are_unpacked_again() {
        let table = "REF TYPE DIGEST STATUS SIZE UNPACKED \n\
            sha256:26 manifest sha256:6a complete (4/4) 30.3 KiB/30.3 KiB false\n\
            a.b/new:1 manifest sha256:6a complete (4/4) 30.3 KiB/30.3 KiB false\n\
            a.b/old:1 manifest sha256:1a incomplete (1/2) 0.2 KiB/10.2 KiB true\n";
        assert_eq!(not_unpacked(table), BTreeMap::from([("sha256:6a", "a.b/new:1")]));
    }
}
