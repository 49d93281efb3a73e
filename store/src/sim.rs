//! Runs replicas in a simulation.
//!
//! A simulated replica runs on the current runtime, whose clock may stand still or jump. Its log and state are in
//! memory and lose what was not synced. Its election timeouts follow from the seed of the simulation.
//!
//! All servers of a simulation run on one thread. Blocking work runs inline. Everything else is the production code.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use trireme_engine::engine::SimulatedStorage;
use trireme_kv::{KvError, Op, Txn};
use trireme_mvcc::command::Command;

use crate::raft::{LogStore, Node, OpenError, PeerConnector, SimDisk, StoreConfig, Unsynced, on};
use crate::{LogOpenError, Store};

/// Length of a log segment in bytes: small, so that a log has several.
const LOG_FILE_BYTES: usize = 1 << 20;

/// Returns the duration of a disk sync.
pub type SyncTime = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Simulated machine: the disks of a server, which survive its process. Clones share them until one of them has ended.
#[derive(Clone)]
pub struct Machine {
    disk: Arc<SimDisk>,
    state: Arc<SimulatedStorage>,
    sync_time: SyncTime,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").finish_non_exhaustive()
    }
}

impl Machine {
    /// Creates a machine with empty disks. `flushes_by_itself` decides after each write of the state whether the
    /// database flushes on its own.
    pub fn new(sync_time: SyncTime, flushes_by_itself: impl FnMut() -> bool + Send + 'static) -> Self {
        Self {
            disk: SimDisk::with_files_of(LOG_FILE_BYTES),
            state: Arc::new(SimulatedStorage::new(flushes_by_itself)),
            sync_time,
        }
    }

    /// Handles a kill of the process: the system still writes what it was given. Call this when nothing of the server
    /// runs any more.
    pub fn after_kill(&mut self) {
        self.disk = self.disk.after(Unsynced::Kept);
    }

    /// Handles a loss of power: of the unsynced data, only some sectors survive, chosen by `seed`.
    pub fn after_power_loss(&mut self, seed: u64) {
        self.disk = self.disk.after(Unsynced::Torn(seed));
    }

    pub(crate) fn open_log(&self, tail_bytes: usize) -> Result<LogStore, LogOpenError> {
        LogStore::open_simulated(self.disk.clone(), tail_bytes, self.sync_time.clone())
    }

    pub(crate) fn state(&self) -> &Arc<SimulatedStorage> {
        &self.state
    }
}

/// Committed log entry, for comparison between servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Log index.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// Checksum of the entry.
    pub checksum: u32,
    /// Content.
    pub content: Content,
}

/// Content of a committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// Blank entry.
    Blank,
    /// Membership: ids and names of all members.
    Members(Vec<(u64, String)>),
    /// Transaction that is fenced by a term, with the values it may write.
    Fenced {
        /// Term.
        term: u64,
        /// Keys and values.
        puts: Vec<(Bytes, Bytes)>,
    },
    /// Any other command.
    Command,
}

impl Store {
    /// Like [`Store::open`], on a simulated machine and on the current runtime. The server ends with this runtime.
    pub async fn open_simulated(
        machine: &Machine,
        config: StoreConfig,
        connector: Arc<dyn PeerConnector>,
    ) -> Result<Self, OpenError> {
        let node = Node::start_simulated(machine, config, connector).await?;
        Ok(Self::of(node, tokio::runtime::Handle::current(), None))
    }

    /// Like [`Store::bootstrap_cluster`], on a simulated machine.
    pub async fn bootstrap_simulated(
        machine: &Machine,
        config: StoreConfig,
        connector: Arc<dyn PeerConnector>,
    ) -> Result<Self, OpenError> {
        let store = Self::open_simulated(machine, config, connector).await?;
        let node = store.node().clone();
        on(&store.consensus_runtime(), async move { node.bootstrap().await })
            .await
            .and_then(|done| done)?;
        Ok(store)
    }

    /// Returns the applied entries from index `from` on that this server still has.
    ///
    /// # Errors
    /// [`KvError::Stopped`] if the log cannot be read.
    pub fn committed(&self, from: u64) -> Result<Vec<Committed>, KvError> {
        let node = self.node();
        let stopped = |error: &dyn std::fmt::Display| KvError::Stopped(error.to_string());
        if node.engine.applied_position().is_none() {
            return Ok(Vec::new());
        }
        let entries = node.log.read(from..=node.applied_index(), usize::MAX);
        let mut committed = Vec::new();
        for entry in entries.map_err(|error| stopped(&error))? {
            let content = match &entry.payload {
                EntryPayload::Blank => Content::Blank,
                EntryPayload::Membership(membership) => {
                    Content::Members(membership.nodes().map(|(id, node)| (*id, node.name.clone())).collect())
                }
                EntryPayload::Normal(command) => {
                    content(Command::decode(command.0.clone()).map_err(|error| stopped(&error))?)
                }
            };
            committed.push(Committed {
                index: entry.log_id.index,
                term: entry.log_id.leader_id.term,
                checksum: crc32fast::hash(entry.record.as_deref().unwrap_or_default()),
                content,
            });
        }
        Ok(committed)
    }
}

fn content(command: Command) -> Content {
    match command {
        Command::Txn {
            txn,
            fence_term: Some(term),
        } => {
            let mut puts = Vec::new();
            collect_puts(&txn, &mut puts);
            Content::Fenced { term, puts }
        }
        _ => Content::Command,
    }
}

fn collect_puts(txn: &Txn, puts: &mut Vec<(Bytes, Bytes)>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Put { key, value, .. } => puts.push((key.clone(), value.clone())),
            Op::Txn(nested) => collect_puts(nested, puts),
            Op::Delete { .. } | Op::Range(_) => {}
        }
    }
}
