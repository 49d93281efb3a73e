//! Second names of the store's metrics: those that dashboards and alerts for etcd select.

use super::page::{Kind, Page};

/// Name in etcd, type, and name of the metric with the same samples.
const SAME: [(&str, Kind, &str); 13] = [
    ("etcd_server_has_leader", Kind::Gauge, "trireme_store_raft_has_leader"),
    ("etcd_server_is_leader", Kind::Gauge, "trireme_store_raft_is_leader"),
    (
        "etcd_server_leader_changes_seen_total",
        Kind::Counter,
        "trireme_store_raft_leader_changes_total",
    ),
    (
        "etcd_server_proposals_committed_total",
        Kind::Gauge,
        "trireme_store_raft_committed_index",
    ),
    (
        "etcd_server_proposals_applied_total",
        Kind::Gauge,
        "trireme_store_raft_applied_index",
    ),
    (
        "etcd_server_proposals_pending",
        Kind::Gauge,
        "trireme_store_proposals_in_flight",
    ),
    (
        "etcd_server_proposals_failed_total",
        Kind::Counter,
        "trireme_store_proposals_refused_total",
    ),
    (
        "etcd_disk_wal_fsync_duration_seconds",
        Kind::Histogram,
        "trireme_store_log_sync_seconds",
    ),
    (
        "etcd_disk_wal_write_bytes_total",
        Kind::Counter,
        "trireme_store_log_written_bytes_total",
    ),
    (
        "etcd_mvcc_db_total_size_in_bytes",
        Kind::Gauge,
        "trireme_store_database_bytes",
    ),
    // RocksDB frees space by itself. A smaller value would fire the alert that asks for a defragmentation.
    (
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        Kind::Gauge,
        "trireme_store_database_bytes",
    ),
    ("etcd_debugging_mvcc_keys_total", Kind::Gauge, "trireme_store_live_keys"),
    (
        "etcd_debugging_mvcc_watcher_total",
        Kind::Gauge,
        "trireme_store_watchers",
    ),
];

impl Page {
    /// Adds etcd's names for the metrics of a store on this page.
    #[must_use]
    pub fn with_etcd_names(mut self) -> Self {
        for (name, kind, own) in SAME {
            if let Some(family) = self.families().iter().find(|family| family.name == own) {
                let (help, samples) = (family.help, family.samples.clone());
                self.add(name, kind, help, samples);
            }
        }
        let size = self.value("trireme_store_database_bytes");
        if let Some((size, left)) = size.zip(self.value("trireme_store_space_left_bytes")) {
            let help = "Size that the database can reach before the disk is full.";
            self.gauge("etcd_server_quota_backend_bytes", help, size + left);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_the_value_of_its_source() {
        let mut page = Page::default();
        page.gauge("trireme_store_database_bytes", "Size.", 100.0);
        page.gauge("trireme_store_space_left_bytes", "Space.", 900.0);
        let page = page.with_etcd_names();
        assert_eq!(page.value("etcd_mvcc_db_total_size_in_bytes"), Some(100.0));
        assert_eq!(page.value("etcd_server_quota_backend_bytes"), Some(1_000.0));
        assert_eq!(page.value("etcd_server_has_leader"), None);
    }

    #[test]
    fn each_name_and_source_is_in_the_document() {
        let document = include_str!("../../../../docs/METRICS.md");
        for (name, _, own) in SAME {
            assert!(document.contains(&format!("\n| `{own}` |")), "{own}");
            assert!(document.contains(&format!("`{name}`")), "{name}");
        }
    }
}
