//! Reads committed entries, for the log segments of backups.

use std::io;

use openraft::EntryPayload;
use trireme_engine::blocking;
use trireme_kv::limits;

use super::node::Node;
use crate::backup::CommittedEntry;

impl Node {
    /// Reads the first applied entries of `first..=last`. Returns none if the log no longer has `first`.
    pub(crate) async fn committed_entries(&self, first: u64, last: u64) -> io::Result<Vec<CommittedEntry>> {
        let (log, last) = (self.log.clone(), last.min(self.engine.state_hash().0));
        let read = blocking::run(move || log.read(first..last + 1, limits::APPLY_BATCH_BYTES));
        let entries = read.await.map_err(io::Error::other)??;
        if entries.first().is_none_or(|entry| entry.log_id.index != first) {
            return Ok(Vec::new());
        }
        let committed = entries.into_iter().map(|entry| CommittedEntry {
            term: entry.log_id.leader_id.term,
            index: entry.log_id.index,
            command: match entry.payload {
                EntryPayload::Normal(command) => Some(command.0),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            },
        });
        Ok(committed.collect())
    }
}
