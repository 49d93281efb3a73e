//! Implementation of openraft's `RaftStateMachine` with the engine.
//!
//! A chunk of entries becomes one atomic batch, which also has the last log id and the membership as opaque bytes (I1).
//! The engine has no log of its own. After a crash it is at its last flush, and openraft replays from the Raft log. So
//! the log is purged only up to a flushed index: building a snapshot means flushing. The content of a snapshot is
//! created when it is sent.
//!
//! Every server ends a batch at certain log indexes, so that all have a state hash at the same indexes (I2).

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend};
use prost::Message;
use tokio::sync::watch;
use trireme_engine::engine::{Applied, AppliedPosition, Engine, EngineError, Entry};
use trireme_engine::faults::Failpoint;
use trireme_engine::watch::Hub;
use trireme_engine::{blocking as pool, faults};
use trireme_kv::limits;
use trireme_proto::peer::v1 as wire;

use super::outgoing::OutgoingSnapshots;
use super::snapshot::{PinnedExport, SnapshotData};
use super::types::{LogEntry, LogId, RaftMembership, Reply, SnapshotMeta, StoredMembership, TypeConfig, log_id};
use super::wire::{stored_membership_from_wire, stored_membership_to_wire};
use crate::integrity::Samples;
use crate::quarantine;

type StoreSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Maximum number of entries in one batch.
const CHUNK_ENTRIES: usize = 1_024;
/// Chunks up to this size in bytes and entries are applied inline if the disk is not behind. Others run on the blocking
/// pool.
const INLINE_BYTES: usize = 64 << 10;
const INLINE_ENTRIES: usize = 64;

/// Replicated state of this server.
#[derive(Debug)]
pub(crate) struct StateMachine {
    engine: Arc<Engine>,
    hub: Arc<Hub>,
    applied: watch::Sender<Option<LogId>>,
    membership: StoredMembership,
    /// Encoded `membership`, which is part of every batch.
    opaque: Bytes,
    samples: Arc<Mutex<Samples>>,
    /// Snapshots being sent, for resumed transfers.
    outgoing: Arc<OutgoingSnapshots>,
}

impl StateMachine {
    /// Creates the state machine at the position of `engine`. It records state hashes in `samples`.
    pub(crate) fn new(
        engine: Arc<Engine>,
        hub: Arc<Hub>,
        samples: Arc<Mutex<Samples>>,
    ) -> io::Result<(Self, watch::Receiver<Option<LogId>>)> {
        let position = engine.applied_position();
        let membership = match &position {
            Some(position) => decode_membership(&position.opaque)?,
            None => StoredMembership::default(),
        };
        let (applied, receiver) = watch::channel(position.as_ref().map(position_log_id));
        let opaque = encode_membership(&membership);
        Ok((
            Self {
                engine,
                hub,
                applied,
                membership,
                opaque,
                samples,
                outgoing: Arc::default(),
            },
            receiver,
        ))
    }

    /// Snapshots being sent. They end with this state machine, so other components hold them weakly.
    pub(crate) fn outgoing(&self) -> Weak<OutgoingSnapshots> {
        Arc::downgrade(&self.outgoing)
    }

    fn samples(&self) -> std::sync::MutexGuard<'_, Samples> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn applied_log_id(&self) -> Option<LogId> {
        *self.applied.borrow()
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied_log_id(),
            last_membership: self.membership.clone(),
        }
    }

    /// Planted bug: metadata from the last flush.
    fn flushed_meta(&self) -> io::Result<SnapshotMeta> {
        let Some(flushed) = self.engine.flushed_position() else {
            return Ok(self.meta());
        };
        Ok(SnapshotMeta {
            last_log_id: Some(position_log_id(&flushed)),
            last_membership: decode_membership(&flushed.opaque)?,
        })
    }

    /// Converts an entry of openraft for the engine.
    fn prepare(&mut self, entry: &LogEntry) -> Entry {
        let command = match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(command) => Some(command.0.clone()),
            EntryPayload::Membership(membership) => {
                pass_joint_configuration(membership);
                if membership.get_joint_config() != self.membership.membership().get_joint_config() {
                    // A majority of the new voters need not contain any server that was told of a renewal.
                    self.engine.leases().forget_renewals();
                }
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                self.opaque = encode_membership(&self.membership);
                None
            }
        };
        let position = AppliedPosition {
            term: entry.log_id.leader_id.term,
            index: entry.log_id.index,
            opaque: self.opaque.clone(),
        };
        Entry { position, command }
    }

    async fn apply_chunk(&mut self, chunk: &mut Chunk) -> io::Result<()> {
        let Chunk {
            entries,
            responders,
            bytes,
            last,
        } = std::mem::take(chunk);
        let Some(last) = last else { return Ok(()) };
        faults::point(Failpoint::ApplyBefore);
        let is_small = bytes <= INLINE_BYTES && entries.len() <= INLINE_ENTRIES;
        let applied = if is_small && !self.engine.is_behind() {
            self.engine.apply_chunk(entries).map_err(failed)?
        } else {
            let engine = self.engine.clone();
            blocking(move || engine.apply_chunk(entries).map_err(failed)).await?
        };
        faults::point(Failpoint::ApplyAfter);
        let (index, hash) = self.engine.state_hash();
        self.samples().push(index, hash);
        self.publish(applied, responders, last);
        Ok(())
    }

    /// Publishes the results: first to watchers, then to waits for an index, then to proposers. So a proposer can read
    /// and watch its own write.
    fn publish(&self, applied: Applied, responders: Vec<Option<ApplyResponder<TypeConfig>>>, last: LogId) {
        self.hub.publish(&applied);
        self.applied.send_replace(Some(last));
        assert_eq!(applied.outcomes.len(), responders.len(), "each entry has one outcome");
        for (outcome, responder) in applied.outcomes.into_iter().zip(responders) {
            if let Some(responder) = responder {
                responder.send(Reply { outcome: Some(outcome) });
            }
        }
    }
}

/// Entries of one batch.
#[derive(Default)]
struct Chunk {
    entries: Vec<Entry>,
    responders: Vec<Option<ApplyResponder<TypeConfig>>>,
    bytes: usize,
    last: Option<LogId>,
}

impl Chunk {
    fn push(&mut self, entry: Entry, responder: Option<ApplyResponder<TypeConfig>>, id: LogId) {
        self.bytes += entry.command.as_ref().map_or(0, Bytes::len);
        self.entries.push(entry);
        self.responders.push(responder);
        self.last = Some(id);
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= CHUNK_ENTRIES || self.bytes >= limits::APPLY_BATCH_BYTES
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Flush;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied_log_id(), self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut chunk = Chunk::default();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let prepared = self.prepare(&entry);
            chunk.push(prepared, responder, entry.log_id);
            if chunk.is_full() || Samples::is_agreed(entry.log_id.index) {
                self.apply_chunk(&mut chunk).await?;
            }
        }
        self.apply_chunk(&mut chunk).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Flush> {
        // openraft purges the log after a "snapshot". A server that is receiving one still needs the log.
        if !force && self.outgoing.holds_log() {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Flush {
        // Log id and membership are read between two batches. The following flush covers at least them.
        Flush {
            engine: self.engine.clone(),
            meta: self.meta(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let engine = self.engine.clone();
        let header = blocking(move || match snapshot {
            SnapshotData::Flushed => Err(io::Error::other("a flushed state cannot be installed")),
            SnapshotData::Live(export) => engine.install(&mut export.reader()?).map_err(io::Error::other),
            SnapshotData::Received(file) => engine.install(&mut file.open()?).map_err(io::Error::other),
        })
        .await?;
        let installed = header.position.as_ref().map(position_log_id);
        if installed != meta.last_log_id {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the snapshot is of {installed:?}, but was announced as of {:?}",
                    meta.last_log_id
                ),
            ));
        }
        self.membership = meta.last_membership.clone();
        self.opaque = encode_membership(&self.membership);
        faults::point(Failpoint::SnapshotInstalled);
        self.samples().clear();
        self.outgoing.clear();
        self.hub.reset();
        self.applied.send_replace(installed);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<StoreSnapshot>, io::Error> {
        if let Some((meta, export)) = self.outgoing.wanted() {
            return Ok(Some(Snapshot {
                meta,
                snapshot: SnapshotData::Live(export),
            }));
        }
        let meta = if self.engine.faults().announces_older_snapshot() {
            self.flushed_meta()?
        } else {
            self.meta()
        };
        if meta.last_log_id.is_none() {
            return Ok(None);
        }
        // After this returns, openraft treats the snapshot as persistent and may purge the log up to it.
        let engine = self.engine.clone();
        blocking(move || engine.flush().map_err(failed)).await?;
        let export = Arc::new(PinnedExport::start(self.engine.clone()).await?);
        self.outgoing.add(meta.clone(), export.clone());
        Ok(Some(Snapshot {
            meta,
            snapshot: SnapshotData::Live(export),
        }))
    }
}

/// Builds a "snapshot": makes the state at its creation durable.
#[derive(Debug)]
pub(crate) struct Flush {
    engine: Arc<Engine>,
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<TypeConfig> for Flush {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<StoreSnapshot, io::Error> {
        let engine = self.engine.clone();
        blocking(move || engine.flush().map_err(failed)).await?;
        let flushed = self.engine.flushed_position().as_ref().map(position_log_id);
        assert!(
            flushed >= self.meta.last_log_id,
            "a flush covers what was applied before it"
        );
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: SnapshotData::Flushed,
        })
    }
}

pub(super) fn position_log_id(position: &AppliedPosition) -> LogId {
    log_id(position.term, position.index)
}

/// Passes the failpoints for a committed joint configuration.
fn pass_joint_configuration(membership: &RaftMembership) {
    if let [old, new] = &membership.get_joint_config()[..] {
        faults::point(if new.len() > old.len() {
            Failpoint::MembershipJointAdding
        } else {
            Failpoint::MembershipJointRemoving
        });
    }
}

/// Includes all causes in the text, because openraft passes errors as text.
#[expect(clippy::needless_pass_by_value, reason = "it is used to map errors")]
fn failed(error: EngineError) -> io::Error {
    io::Error::other(quarantine::error_chain(&error))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    pool::run(work).await.map_err(io::Error::other)?
}

pub(super) fn encode_membership(stored: &StoredMembership) -> Bytes {
    stored_membership_to_wire(stored).encode_to_vec().into()
}

pub(super) fn decode_membership(opaque: &[u8]) -> io::Result<StoredMembership> {
    let message = wire::StoredMembership::decode(opaque).map_err(io::Error::other)?;
    stored_membership_from_wire(message).map_err(io::Error::other)
}
