//! Metrics of watches.

use crate::metrics::{Counter, Gauge};

/// Counters and gauges of watches.
#[derive(Debug, Default)]
pub struct WatchMetrics {
    /// Number of watchers.
    pub watchers: Gauge,
    /// Bytes of events that wait for their clients to read.
    pub queued_bytes: Gauge,
    /// Events sent to clients, counted once per client.
    pub sent: Counter,
    /// Events that were encoded. One encoding serves all clients.
    pub encoded: Counter,
    /// Reads of the history on disk.
    pub history_reads: Counter,
}
