//! [`Engine`]: one server's replica of the state. It runs the state machine on a storage and decides what is durable
//! when.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::{Semaphore, watch};
use trireme_kv::flow_control::{FlowControl, FlowControlLimits};
use trireme_mvcc::alarm::Alarm;
use trireme_mvcc::hash::StateHash;
use trireme_mvcc::limits::{READ_CACHE_BYTES, SNAPSHOT_FRAME_BYTES};
use trireme_mvcc::machine::{self, Applied, AppliedPosition, StateMachine};
use trireme_mvcc::meta::State;
use trireme_mvcc::read_cache::ReadCache;
use trireme_mvcc::snapshot::{Exporter, Importer, SnapshotHeader};
use trireme_mvcc::storage::{Storage, WriteBatch};
use trireme_mvcc::types::Revision;
use trireme_mvcc::version::ClusterVersion;
use trireme_proto::release;

use super::backend::Backend;
use super::counts::Counts;
use super::error::EngineError;
use super::index_builder::IndexBuilder;
use super::limits::{BLOCK_CACHE_BYTES, BLOCKING_READS, WRITE_BUFFER_BYTES};
use super::rocks::RocksStorage;
use super::simulated::SimulatedStorage;
use super::state_directory::StateDirectory;
use super::version;
use crate::engine::Command;
use crate::faults::{self, Failpoint, Faults};
use crate::lease::Keeper;

/// Options of an engine on disk.
#[derive(Debug, Clone)]
pub struct EngineOptions {
    /// Size of the block cache in bytes.
    pub block_cache_bytes: usize,
    /// Size of the write buffer in bytes.
    pub write_buffer_bytes: usize,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: BLOCK_CACHE_BYTES,
            write_buffer_bytes: WRITE_BUFFER_BYTES,
        }
    }
}

/// Committed entry of the Raft log.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Position in the log.
    pub position: AppliedPosition,
    /// Encoded [`Command`]; `None` for entries that only the Raft layer uses.
    pub command: Option<Bytes>,
}

/// Replica of the state on one server.
#[derive(Debug)]
pub struct Engine {
    /// State machine. Locked while a chunk is applied.
    machine: Mutex<StateMachine<Backend>>,
    /// Storage for reads.
    storage: ArcSwap<Backend>,
    read_cache: Arc<ReadCache>,
    index_builder: Mutex<IndexBuilder>,
    /// State after the last applied chunk.
    state: ArcSwap<State>,
    /// State of flushes and installations. One of them runs at a time.
    persistence: Mutex<Persistence>,
    /// Only one removal of compacted versions runs at a time.
    compaction: Mutex<()>,
    pub(super) unflushed_bytes: AtomicUsize,
    /// Size of the versions that were removed since [`Engine::merge_data`], in bytes.
    pub(super) removed_bytes: AtomicUsize,
    /// The change index was merged up to this revision.
    pub(super) events_merged: AtomicI64,
    pub(super) counts: Counts,
    pub(super) blocking_reads: Arc<Semaphore>,
    flow_control: Arc<FlowControl>,
    /// Receives each applied lease change first.
    leases: Keeper,
    failure: watch::Sender<Option<String>>,
    faults: Faults,
}

#[derive(Debug)]
struct Persistence {
    location: Location,
    flushed: Option<AppliedPosition>,
}

/// Location of the state.
#[derive(Debug)]
enum Location {
    Disk(StateDirectory, EngineOptions),
    /// In memory. A simulated server also has a storage that survives its restart.
    Memory(Option<Arc<SimulatedStorage>>),
}

impl Engine {
    /// Opens or creates the state in `dir`. It is as of the last flush.
    ///
    /// # Errors
    /// [`EngineError`]: the directory is damaged, belongs to something else, or cannot be opened.
    pub fn open(dir: &Path, options: EngineOptions) -> Result<Self, EngineError> {
        let (directory, state_dir) = StateDirectory::open(dir)?;
        let storage = RocksStorage::open(state_dir.path(), &options)?;
        Self::start(Backend::rocks(storage, state_dir), Location::Disk(directory, options))
    }

    /// Creates a state in memory, for tests.
    pub fn in_memory() -> Self {
        Self::start(Backend::memory(), Location::Memory(None)).expect("an empty memory cannot be corrupt")
    }

    /// Opens the state of a simulated server.
    pub fn open_simulated(simulated: &Arc<SimulatedStorage>) -> Result<Self, EngineError> {
        Self::start(
            Backend::simulated(simulated.clone()),
            Location::Memory(Some(simulated.clone())),
        )
    }

    fn start(backend: Backend, location: Location) -> Result<Self, EngineError> {
        version::check_state(release::own(), &backend)?;
        let storage = Arc::new(backend);
        let read_cache = Arc::new(ReadCache::new(READ_CACHE_BYTES));
        let machine = StateMachine::open_with(Arc::clone(&storage), Arc::clone(&read_cache))?;
        let index_builder = IndexBuilder::start(&storage, &read_cache)?;
        let state = machine.state().clone();
        // Everything in it was read from disk, so it is durable.
        let flushed = state.position.clone();
        let compacted = state.compacted;
        // In memory, the limits do not depend on the machine, so that simulations are deterministic.
        let limits = match &location {
            Location::Disk(..) => FlowControlLimits::of_machine(),
            Location::Memory(_) => FlowControlLimits::of_processors(1),
        };
        Ok(Self {
            machine: Mutex::new(machine),
            storage: ArcSwap::new(storage),
            read_cache,
            index_builder: Mutex::new(index_builder),
            state: ArcSwap::from_pointee(state),
            persistence: Mutex::new(Persistence { location, flushed }),
            compaction: Mutex::new(()),
            unflushed_bytes: AtomicUsize::new(0),
            removed_bytes: AtomicUsize::new(0),
            events_merged: AtomicI64::new(compacted),
            counts: Counts::default(),
            blocking_reads: Arc::new(Semaphore::new(BLOCKING_READS)),
            flow_control: FlowControl::new(limits),
            leases: Keeper::default(),
            failure: watch::Sender::new(None),
            faults: Faults::default(),
        })
    }

    /// Sets the planted faults.
    pub fn with_faults(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }

    /// Returns the faults injected into this replica.
    pub fn faults(&self) -> Faults {
        self.faults
    }

    /// Applies committed entries in order, as one atomic batch. Must not run concurrently.
    ///
    /// # Errors
    /// [`EngineError`], fatal. Nothing of the chunk was applied.
    pub fn apply_chunk(&self, entries: impl IntoIterator<Item = Entry>) -> Result<Applied, EngineError> {
        let entries = entries.into_iter().map(decode).collect::<Result<Vec<_>, _>>()?;
        version::check_entries(release::own(), self.cluster_version().number, &entries)?;
        let compacted = self.compacted_revision();
        let mut machine = lock(&self.machine);
        let before = self.faults.stores_position_apart().then(|| machine.state().clone());
        let applied = machine.apply(entries)?;
        if let Some(before) = before {
            self.store_position_of(&before, machine.state())?;
        }
        self.unflushed_bytes.fetch_add(applied.written_bytes, Ordering::Relaxed);
        self.state.store(Arc::new(machine.state().clone()));
        self.leases.applied(&applied.lease_changes);
        if applied.compacted > compacted {
            faults::point(Failpoint::CompactionMarked);
        }
        Ok(applied)
    }

    /// Returns true if the next write may have to wait for flushes or compactions.
    pub fn is_behind(&self) -> bool {
        self.storage().is_behind()
    }

    /// Planted bug: stores the position of an earlier state with the data of a later one. The next chunk corrects it,
    /// unless the process ends before.
    fn store_position_of(&self, earlier: &State, later: &State) -> Result<(), EngineError> {
        let mut batch = WriteBatch::default();
        let stored = State {
            position: earlier.position.clone(),
            ..later.clone()
        };
        stored.store(&mut batch);
        Ok(self.storage().write(batch)?)
    }

    /// Flow control for this replica.
    pub fn flow_control(&self) -> &Arc<FlowControl> {
        &self.flow_control
    }

    /// Expiry of leases, active on the leader.
    pub fn leases(&self) -> &Keeper {
        &self.leases
    }

    /// Position of the last applied entry.
    pub fn applied_position(&self) -> Option<AppliedPosition> {
        self.state.load().position.clone()
    }

    /// Current revision of this replica.
    pub fn revision(&self) -> Revision {
        self.state.load().revision
    }

    /// Oldest readable revision; 0 if nothing was compacted.
    pub fn compacted_revision(&self) -> Revision {
        self.state.load().compacted
    }

    /// Cluster version after the last applied chunk.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.state.load().version
    }

    /// Active alarms.
    pub fn alarms(&self) -> Vec<Alarm> {
        self.state.load().alarms.iter().collect()
    }

    /// Continues the state in another log: see [`StateMachine::move_to`]. Durable when it returns. Blocking.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal.
    pub fn move_to(&self, position: AppliedPosition, revisions: Revision) -> Result<(), EngineError> {
        {
            let mut machine = lock(&self.machine);
            machine.move_to(position, revisions)?;
            self.state.store(Arc::new(machine.state().clone()));
        }
        // The position has changed, so the flush writes it.
        self.flush()
    }

    /// Hash over all applied entries, with the index of the last one.
    pub fn state_hash(&self) -> (u64, StateHash) {
        let state = self.state.load();
        (state.position.as_ref().map_or(0, |position| position.index), state.hash)
    }

    /// Makes everything durable that was applied before the call. Blocking.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal.
    pub fn flush(&self) -> Result<(), EngineError> {
        let mut persistence = lock(&self.persistence);
        let position = self.applied_position();
        let bytes = self.unflushed_bytes.load(Ordering::Relaxed);
        if bytes == 0 && position == persistence.flushed {
            return Ok(());
        }
        faults::point(Failpoint::FlushBefore);
        self.storage.load_full().flush()?;
        faults::point(Failpoint::FlushAfter);
        self.unflushed_bytes.fetch_sub(bytes, Ordering::Relaxed);
        persistence.flushed = position;
        Ok(())
    }

    /// Last entry that is certainly durable. The Raft log may be purged up to it.
    pub fn flushed_position(&self) -> Option<AppliedPosition> {
        lock(&self.persistence).flushed.clone()
    }

    /// Bytes applied since the last flush.
    pub fn unflushed_bytes(&self) -> usize {
        self.unflushed_bytes.load(Ordering::Relaxed)
    }

    /// Writes a snapshot of the current state. Blocking, while writes continue.
    ///
    /// # Errors
    /// [`EngineError::Storage`], fatal; [`EngineError::Stream`].
    pub fn export(&self, writer: &mut impl Write) -> Result<SnapshotHeader, EngineError> {
        let storage = self.storage.load_full();
        let snapshot = storage.snapshot();
        let mut exporter = Exporter::new(&snapshot)?;
        while let Some(chunk) = exporter.next_chunk()? {
            writer.write_all(&chunk).map_err(EngineError::Stream)?;
        }
        writer.flush().map_err(EngineError::Stream)?;
        Ok(exporter.header().clone())
    }

    /// Replaces the state with a snapshot. The switch is atomic for readers and for crashes. Blocking.
    ///
    /// # Errors
    /// After [`EngineError::Snapshot`] and [`EngineError::Stream`] the state is unchanged. Other errors are fatal.
    pub fn install(&self, reader: &mut impl Read) -> Result<SnapshotHeader, EngineError> {
        let mut persistence = lock(&self.persistence);
        let backend = match &persistence.location {
            Location::Memory(_) => Backend::memory(),
            Location::Disk(directory, options) => {
                let dir = directory.next_generation()?;
                let storage = RocksStorage::open(dir.path(), options)?;
                Backend::rocks(storage, dir)
            }
        };
        let header = match import(&backend, reader) {
            Ok(header) => header,
            Err(error) => {
                backend.retire();
                return Err(error);
            }
        };
        self.swap(&mut persistence, backend)?;
        self.leases.forget();
        Ok(header)
    }

    fn swap(&self, persistence: &mut Persistence, mut backend: Backend) -> Result<(), EngineError> {
        if let Location::Memory(Some(simulated)) = &persistence.location {
            backend.keep_in(simulated.clone());
        }
        let storage = Arc::new(backend);
        let mut machine = lock(&self.machine);
        let opened = StateMachine::open_with(Arc::clone(&storage), Arc::clone(&self.read_cache))?;
        *lock(&self.index_builder) = IndexBuilder::start(&storage, &self.read_cache)?;
        faults::point(Failpoint::SnapshotInstalling);
        if let Location::Disk(directory, _) = &mut persistence.location {
            directory.switch_to_next()?;
        }
        *machine = opened;
        let state = machine.state().clone();
        persistence.flushed = state.position.clone();
        self.unflushed_bytes.store(0, Ordering::Relaxed);
        self.state.store(Arc::new(state));
        self.storage.swap(storage).retire();
        self.counts.clear();
        Ok(())
    }

    /// Waits until a read fails because of the storage, and returns the error. The process must end then.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        match failure.wait_for(Option::is_some).await {
            Ok(failure) => failure.clone().unwrap_or_default(),
            Err(_) => "the engine is gone".into(),
        }
    }

    pub(super) fn report_failure(&self, error: &(dyn std::error::Error + 'static)) {
        let chain = std::iter::successors(Some(error), |error| error.source());
        let text = chain.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        self.failure.send_if_modified(|failure| failure.replace(text).is_none());
    }

    pub(super) fn lock_compaction(&self) -> MutexGuard<'_, ()> {
        lock(&self.compaction)
    }

    /// State after the last applied chunk.
    pub(super) fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    pub(super) fn read_cache(&self) -> &ReadCache {
        &self.read_cache
    }

    pub(super) fn storage(&self) -> Arc<Backend> {
        self.storage.load_full()
    }
}

fn decode(entry: Entry) -> Result<machine::Entry, EngineError> {
    let Entry { position, command } = entry;
    let command = command.map(Command::decode).transpose();
    match command {
        Ok(command) => Ok(machine::Entry { position, command }),
        Err(source) => Err(EngineError::Undecodable {
            index: position.index,
            source,
        }),
    }
}

fn import(backend: &Backend, reader: &mut impl Read) -> Result<SnapshotHeader, EngineError> {
    let header = import_into(backend, reader)?;
    version::check_state(release::own(), backend)?;
    backend.flush()?;
    Ok(header)
}

/// Imports a snapshot into an empty storage.
pub fn import_into<S: Storage>(storage: &S, reader: &mut impl Read) -> Result<SnapshotHeader, EngineError> {
    let mut importer = Importer::new(storage)?;
    let mut buffer = vec![0; SNAPSHOT_FRAME_BYTES];
    loop {
        match reader.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => importer.push(&buffer[..count])?,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(EngineError::Stream(error)),
        }
    }
    Ok(importer.finish()?)
}

/// Ignores poisoning. A panic ends the process elsewhere, and its cause must stay visible.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
