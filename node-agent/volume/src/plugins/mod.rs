//! Plugins of the node: storage drivers that mount volumes, device plugins, and drivers of claimed devices.
//!
//! Plugins usually run in pods, so they come and go while other pods run. `registry` finds their sockets, `csi` calls storage
//! drivers, `devices` calls device plugins, and `claims` calls drivers of claimed devices. Each change wakes the event loop, which decides on the pods again.

pub(crate) mod claims;
mod connections;
pub mod csi;
pub mod devices;
mod pod_resources;
mod registry;
mod socket;

use std::sync::Arc;

use claims::Claims;
use csi::CsiVolumes;
use devices::Devices;
pub use pod_resources::KnownPod;
use tokio::sync::watch;
use trireme_node_base::mounts::{below, make_shared};
use trireme_node_base::paths::Layout;

/// Counts changes. Clones share the count.
#[derive(Clone, Debug)]
struct Changes(Arc<watch::Sender<u64>>);

impl Default for Changes {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl Changes {
    fn note(&self) {
        self.0.send_modify(|count| *count = count.wrapping_add(1));
    }
}

/// All plugins. Clones share them.
#[derive(Clone, Debug)]
pub struct Plugins {
    /// CSI drivers.
    pub volumes: CsiVolumes,
    /// Device plugins.
    pub devices: Devices,
    /// DRA drivers.
    pub claims: Claims,
    changes: Changes,
    pods: Arc<watch::Sender<Vec<KnownPod>>>,
}

impl Plugins {
    /// Reads what earlier agents have left.
    pub fn open(layout: &Layout) -> Self {
        let changes = Changes::default();
        Self {
            volumes: CsiVolumes::open(layout, changes.clone()),
            devices: Devices::open(layout.kubelet(), changes.clone()),
            claims: Claims::open(layout.kubelet(), changes.clone()),
            changes,
            pods: Arc::new(watch::Sender::new(Vec::new())),
        }
    }

    /// Makes the directories for plugins, and shares the mounts below those of pods. `is_isolated` is true if pods have their own mounts.
    pub fn prepare(&self, layout: &Layout, is_isolated: bool) -> std::io::Result<()> {
        let directory = layout.kubelet();
        directory.create()?;
        if is_isolated {
            directory.close_volumes()?;
        }
        if is_isolated && let Err(error) = make_shared(directory.root()) {
            // Only storage drivers in pods need this.
            tracing::warn!(directory = %directory.root().display(), %error, "mounts of storage drivers in pods stay in these pods");
        }
        let pods = layout.pods();
        // The new mount would hide those of running pods, which could then not be unmounted.
        if is_isolated
            && below(&pods.canonicalize()?)?.is_empty()
            && let Err(error) = make_shared(&pods)
        {
            tracing::warn!(directory = %pods.display(), %error, "emptyDir volumes cannot be mounted as Bidirectional");
        }
        Ok(())
    }

    /// Returns a receiver for changes of the plugins and of their volumes and devices.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.0.subscribe()
    }

    /// Sets the node's pods, with the names of their containers, for programs that monitor devices.
    pub fn set_pods(&self, pods: Vec<KnownPod>) {
        self.pods.send_if_modified(|present| {
            let is_changed = *present != pods;
            *present = pods;
            is_changed
        });
    }

    /// Serves plugins while the agent runs.
    pub async fn run(self) {
        tokio::join!(
            registry::run(self.volumes.clone(), self.devices.clone(), self.claims.clone()),
            self.devices.run(),
            pod_resources::run(self.devices.clone(), self.pods.subscribe()),
        );
    }
}
