//! Command line options for fault injection, in development builds and in optimised builds with the feature `faults`.

use std::path::Path;

use trireme_engine::faults::{Planted, follow_failpoints};
use trireme_store::{Sizes, StoreConfig};

/// Faults to inject.
#[derive(Debug, Clone, Default)]
pub struct FaultOptions {
    /// Planted bug.
    pub planted: Option<Planted>,
    /// True if the file `DATA_DIR.failpoints` names the active failpoints.
    pub failpoints: bool,
    /// Log entries between snapshots. A small number makes snapshots frequent.
    pub snapshot_log_entries: Option<u64>,
}

impl FaultOptions {
    /// Activates the failpoints in the file, and follows its changes.
    pub(super) fn arm(&self, data_dir: &Path) -> std::io::Result<()> {
        if !self.failpoints {
            return Ok(());
        }
        let mut beside = data_dir.as_os_str().to_owned();
        beside.push(".failpoints");
        follow_failpoints(beside.into())
    }

    pub(super) fn choose(&self, store: &mut StoreConfig) {
        store.planted = self.planted;
        if let Some(entries) = self.snapshot_log_entries {
            store.sizes = Sizes {
                snapshot_log_entries: entries,
                log_keep_entries: entries / 10,
                snapshot_lag_entries: entries / 2,
                log_purge_batch_entries: 1,
                ..store.sizes
            };
        }
    }
}
