//! Transfer of snapshots between servers.
//!
//! No snapshot is ever completely in memory. The sender exports a consistent view on a thread that is only a few chunks
//! ahead of the network. The receiver writes to a file and installs it only when it is complete and its checksum
//! matches.
//!
//! A broken transfer resumes where it stopped: the sender keeps the view for a while, and the receiver keeps the file.
//! The transfer id identifies the view, so both parts of the file come from the same bytes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self as threads, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::{Buf, Bytes, BytesMut};
use tokio::sync::{mpsc, oneshot};
use trireme_engine::engine::{Engine, Pinned, SnapshotHeader};
use trireme_engine::faults::Failpoint;
use trireme_engine::{blocking as pool, faults};
use trireme_kv::limits;

use super::part_file::PartFile;

/// Number of pieces that the exporting thread may be ahead of the network.
const EXPORT_PIECES_AHEAD: usize = 4;
const PARTIAL_PREFIX: &str = "receiving-";

/// Content of a snapshot, as openraft passes it.
#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// The state is flushed up to the log id of the snapshot. There is nothing to transfer. openraft "builds" such a
    /// snapshot to learn how far it may purge the log.
    Flushed,
    /// Consistent view of this server's state, to be sent.
    Live(Arc<PinnedExport>),
    /// Complete and checked file from another server.
    Received(ReceivedSnapshot),
}

/// Consistent view that is exported on demand, to several servers at once if needed. Dropping it ends its thread.
#[derive(Debug)]
pub(crate) struct PinnedExport {
    id: String,
    header: SnapshotHeader,
    source: Source,
    /// Servers with a started transfer, and whether it is complete.
    targets: Mutex<BTreeMap<u64, bool>>,
}

/// Source of the bytes.
#[derive(Debug)]
enum Source {
    /// Thread that exports the view on demand.
    Thread {
        starts: threads::Sender<Start>,
        /// Dropped once the view is released.
        alive: Weak<()>,
    },
    /// Whole snapshot, in a simulation.
    Memory(Bytes),
}

impl Source {
    fn is_alive(&self) -> bool {
        match self {
            Self::Thread { starts: _, alive } => alive.strong_count() > 0,
            Self::Memory(_) => true,
        }
    }
}

/// Requests the bytes from an offset on.
#[derive(Debug)]
struct Start {
    offset: u64,
    pieces: mpsc::Sender<io::Result<Piece>>,
}

/// Piece of an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece {
    Chunk(Bytes),
    /// End of the export, with facts about the whole snapshot, including skipped bytes.
    End {
        /// Length in bytes.
        length: u64,
        crc32: u32,
    },
}

impl PinnedExport {
    /// Pins the current state. Later writes are not in the snapshot.
    pub(crate) async fn start(engine: Arc<Engine>) -> io::Result<Self> {
        if trireme_engine::simulation::is_simulated() {
            return Self::in_memory(&engine);
        }
        let (pinned_sender, pinned) = oneshot::channel();
        let (starts, start_receiver) = threads::channel();
        let life = Arc::new(());
        let alive = Arc::downgrade(&life);
        trireme_task::spawn_blocking(move || {
            let mut pinned_sender = Some(pinned_sender);
            let ended = engine.pinned(|view| {
                if let Some(sender) = pinned_sender.take()
                    && sender.send(Ok(view.header().clone())).is_ok()
                {
                    serve(view, &start_receiver);
                }
            });
            drop(life);
            if let (Err(error), Some(sender)) = (ended, pinned_sender) {
                // The caller may have been cancelled.
                let _ = sender.send(Err(io::Error::other(error)));
            }
        });
        let header = pinned
            .await
            .map_err(|_| io::Error::other("the export thread ended early"))??;
        faults::point(Failpoint::SnapshotPinned);
        Ok(Self {
            id: next_id(),
            header,
            source: Source::Thread { starts, alive },
            targets: Mutex::default(),
        })
    }

    /// Exports a small state to memory, without a thread.
    fn in_memory(engine: &Engine) -> io::Result<Self> {
        let mut whole = Vec::new();
        let header = engine
            .pinned(|view| view.export(&mut whole).map(|()| view.header().clone()))
            .and_then(|exported| exported)
            .map_err(io::Error::other)?;
        Ok(Self {
            id: next_id(),
            header,
            source: Source::Memory(whole.into()),
            targets: Mutex::default(),
        })
    }

    /// Unique id of the bytes.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Position and revision of the state.
    pub(crate) fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the bytes from `offset` on.
    ///
    /// # Errors
    /// The view was released.
    pub(crate) fn read_from(&self, offset: u64) -> io::Result<mpsc::Receiver<io::Result<Piece>>> {
        let starts = match &self.source {
            Source::Thread { starts, alive: _ } => starts,
            Source::Memory(whole) => return Ok(pieces_of(whole, offset)),
        };
        let (sender, pieces) = mpsc::channel(EXPORT_PIECES_AHEAD);
        let start = Start { offset, pieces: sender };
        starts
            .send(start)
            .map_err(|_| io::Error::other("the snapshot has expired"))?;
        Ok(pieces)
    }

    /// Records that the transfer to a server has started.
    pub(crate) fn set_begun(&self, target: u64) {
        self.targets().insert(target, false);
    }

    /// Records that the transfer to a server is complete.
    pub(crate) fn set_done(&self, target: u64) {
        self.targets().insert(target, true);
    }

    /// Returns true if a transfer is incomplete and can be resumed.
    pub(crate) fn is_wanted(&self) -> bool {
        self.source.is_alive() && self.targets().values().any(|done| !done)
    }

    /// Servers with a started transfer, and whether it is complete.
    pub(crate) fn targets(&self) -> MutexGuard<'_, BTreeMap<u64, bool>> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a blocking reader of the whole snapshot.
    pub(crate) fn reader(&self) -> io::Result<impl Read + use<>> {
        Ok(PieceReader {
            pieces: self.read_from(0)?,
            current: Bytes::new(),
        })
    }
}

/// Returns an id that no other export has, on any server and in any run.
fn next_id() -> String {
    static RUN: OnceLock<u64> = OnceLock::new();
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let run = RUN.get_or_init(|| RandomState::new().build_hasher().finish());
    format!("{run:016x}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Splits a snapshot in memory into pieces.
fn pieces_of(whole: &Bytes, offset: u64) -> mpsc::Receiver<io::Result<Piece>> {
    let end = Piece::End {
        length: whole.len() as u64,
        crc32: crc32fast::hash(whole),
    };
    let from = usize::try_from(offset).unwrap_or(usize::MAX).min(whole.len());
    let rest = whole.slice(from..);
    let chunks = rest
        .chunks(limits::SNAPSHOT_CHUNK_BYTES)
        .map(|chunk| Piece::Chunk(rest.slice_ref(chunk)));
    let pieces: Vec<Piece> = chunks.chain([end]).collect();
    let (sender, receiver) = mpsc::channel(pieces.len());
    for piece in pieces {
        sender.try_send(Ok(piece)).expect("there is room for all");
    }
    receiver
}

/// Exports the view for each request, until no request can come any more or the view has expired.
///
/// Each export has its own thread. An export whose reader is gone may notice it late, and the resumed transfer must not
/// wait for it.
fn serve(view: &Pinned<'_>, starts: &threads::Receiver<Start>) {
    let running = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        loop {
            match starts.recv_timeout(limits::SNAPSHOT_RESUME_TIMEOUT) {
                Ok(start) if start.pieces.is_closed() => {}
                Ok(start) => {
                    running.fetch_add(1, Ordering::Relaxed);
                    let running = &running;
                    scope.spawn(move || {
                        give(view, start);
                        running.fetch_sub(1, Ordering::Relaxed);
                    });
                }
                Err(RecvTimeoutError::Timeout) if running.load(Ordering::Relaxed) > 0 => {}
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return,
            }
        }
    });
}

fn give(view: &Pinned<'_>, Start { offset, pieces }: Start) {
    let mut writer = PieceWriter::new(offset, pieces.clone());
    let ended = match view.export(&mut writer) {
        Ok(()) => writer.end(),
        Err(error) => pieces
            .blocking_send(Err(io::Error::other(error)))
            .map_err(io::Error::other),
    };
    if ended.is_err() {
        tracing::debug!("the transfer of a snapshot was interrupted");
    }
}

/// Splits the bytes of an export into pieces, and skips the first ones.
struct PieceWriter {
    pieces: mpsc::Sender<io::Result<Piece>>,
    buffer: BytesMut,
    skip: u64,
    length: u64,
    hasher: crc32fast::Hasher,
}

impl PieceWriter {
    fn new(offset: u64, pieces: mpsc::Sender<io::Result<Piece>>) -> Self {
        Self {
            pieces,
            buffer: BytesMut::new(),
            skip: offset,
            length: 0,
            hasher: crc32fast::Hasher::new(),
        }
    }

    fn send(&self, piece: Piece) -> io::Result<()> {
        self.pieces
            .blocking_send(Ok(piece))
            .map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the reader of the snapshot is gone"))
    }

    fn end(mut self) -> io::Result<()> {
        self.flush()?;
        faults::point(Failpoint::SnapshotSending);
        self.send(Piece::End {
            length: self.length,
            crc32: self.hasher.clone().finalize(),
        })
    }
}

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pieces.is_closed() {
            // This is noticed even while the first bytes are skipped.
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.hasher.update(bytes);
        self.length += bytes.len() as u64;
        let left_out = usize::try_from(self.skip).unwrap_or(usize::MAX).min(bytes.len());
        self.skip -= left_out as u64;
        self.buffer.extend_from_slice(&bytes[left_out..]);
        while self.buffer.len() >= limits::SNAPSHOT_CHUNK_BYTES {
            let chunk = self.buffer.split_to(limits::SNAPSHOT_CHUNK_BYTES).freeze();
            self.send(Piece::Chunk(chunk))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = self.buffer.split().freeze();
        self.send(Piece::Chunk(chunk))
    }
}

struct PieceReader {
    pieces: mpsc::Receiver<io::Result<Piece>>,
    current: Bytes,
}

impl Read for PieceReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.pieces.blocking_recv() {
                Some(Ok(Piece::Chunk(chunk))) => self.current = chunk,
                Some(Ok(Piece::End { .. })) => return Ok(0),
                Some(Err(error)) => return Err(error),
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
        let count = self.current.len().min(out.len());
        self.current.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}

/// Received snapshot in a file. Dropping it removes the file.
#[derive(Debug)]
pub(crate) struct ReceivedSnapshot {
    path: PathBuf,
}

impl ReceivedSnapshot {
    pub(crate) fn open(&self) -> io::Result<impl Read + use<>> {
        Ok(io::BufReader::new(std::fs::File::open(&self.path)?))
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a received snapshot");
        }
    }
}

/// Snapshot being received. Dropping it before [`finish`](Self::finish) keeps the received part.
#[derive(Debug)]
pub(crate) struct Receiving {
    file: PartFile,
    path: PathBuf,
    length: u64,
    hasher: crc32fast::Hasher,
}

impl Receiving {
    /// Starts the transfer `id`, or resumes it if `offset` bytes are in `directory`. Removes the files of other
    /// transfers.
    ///
    /// # Errors
    /// `InvalidInput` if the directory has another number of bytes, or any error of the file system.
    pub(crate) async fn start(directory: &Path, id: &str, offset: u64) -> io::Result<Self> {
        let path = partial(directory, id)?;
        let (directory, kept) = (directory.to_owned(), path.clone());
        let hasher = blocking(move || {
            remove_partials(&directory, |other| *other != *kept)?;
            if offset == 0 {
                // The file is truncated below.
                return Ok(crc32fast::Hasher::new());
            }
            hash_of(&kept, offset)
        })
        .await?;
        let file = PartFile::open(&path, offset > 0).await?;
        Ok(Self {
            file,
            path,
            length: offset,
            hasher,
        })
    }

    pub(crate) async fn add(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.hasher.update(chunk);
        self.length += chunk.len() as u64;
        self.file.write_all(chunk).await
    }

    /// Keeps the received part for a later resumption.
    pub(crate) async fn pause(mut self) {
        // The sender sends missing bytes again.
        let _ = self.file.flush().await;
    }

    /// Checks length and checksum. Removes an invalid file.
    pub(crate) async fn finish(mut self, length: u64, crc32: u32) -> io::Result<ReceivedSnapshot> {
        let snapshot = ReceivedSnapshot {
            path: self.path.clone(),
        };
        self.file.flush().await?;
        let computed = self.hasher.finalize();
        if self.length != length || computed != crc32 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "received {} of {length} bytes with checksum {computed:08x}, expected {crc32:08x}",
                    self.length
                ),
            ));
        }
        Ok(snapshot)
    }
}

/// Returns how many bytes of the transfer `id` are in `directory`.
pub(crate) fn received_bytes(directory: &Path, id: &str) -> u64 {
    partial(directory, id)
        .and_then(std::fs::metadata)
        .map_or(0, |file| file.len())
}

pub(super) fn partial(directory: &Path, id: &str) -> io::Result<PathBuf> {
    // The id comes from another server and becomes a file name.
    let fits = !id.is_empty() && id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    if fits {
        Ok(directory.join(format!("{PARTIAL_PREFIX}{id}")))
    } else {
        Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "a transfer id may have only letters and digits",
        ))
    }
}

fn hash_of(path: &Path, length: u64) -> io::Result<crc32fast::Hasher> {
    let mut file = std::fs::File::open(path)?;
    if file.metadata()?.len() != length {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "this server has another number of bytes of it",
        ));
    }
    let mut hasher = crc32fast::Hasher::new();
    let mut buffer = vec![0; limits::SNAPSHOT_CHUNK_BYTES];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher),
            count => hasher.update(&buffer[..count]),
        }
    }
}

fn remove_partials(directory: &Path, unwanted: impl Fn(&Path) -> bool) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        // A directory is not ours: `lost+found`, or one of a backup tool.
        if unwanted(&path) && !path.is_dir() {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Creates `directory`. Received parts from an earlier run stay, so that their transfers can be resumed.
pub(crate) fn prepare(directory: &Path) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    remove_partials(directory, |path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !name.starts_with(PARTIAL_PREFIX)
    })
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    pool::run(work).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(directory: &Path) -> usize {
        std::fs::read_dir(directory).unwrap().count()
    }

    #[tokio::test]
    async fn an_incomplete_or_changed_snapshot_is_refused_and_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let crc = crc32fast::hash(b"onetwo");
        for (length, crc32, whole) in [(6, crc, true), (7, crc, false), (6, crc ^ 1, false)] {
            let mut receiving = Receiving::start(directory.path(), "a1", 0).await.unwrap();
            receiving.add(b"one").await.unwrap();
            receiving.add(b"two").await.unwrap();
            let finished = receiving.finish(length, crc32).await;
            assert_eq!(finished.is_ok(), whole);
            if let Ok(received) = finished {
                let mut content = String::new();
                received.open().unwrap().read_to_string(&mut content).unwrap();
                assert_eq!(content, "onetwo");
            }
            assert_eq!(files(directory.path()), 0);
        }
    }

    #[tokio::test]
    async fn a_transfer_goes_on_where_it_broke_off_also_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let mut receiving = Receiving::start(path, "a1", 0).await.unwrap();
        receiving.add(b"one").await.unwrap();
        receiving.pause().await;
        prepare(path).unwrap();
        assert_eq!(received_bytes(path, "a1"), 3);
        assert_eq!((received_bytes(path, "a2"), received_bytes(path, "../a1")), (0, 0));
        assert!(
            Receiving::start(path, "a1", 2).await.is_err(),
            "another offset would leave a hole"
        );

        let mut receiving = Receiving::start(path, "a1", 3).await.unwrap();
        receiving.add(b"two").await.unwrap();
        let crc = crc32fast::hash(b"onetwo");
        drop(receiving.finish(6, crc).await.unwrap());
        assert_eq!(files(path), 0);

        // A new transfer replaces the rest of the last one.
        Receiving::start(path, "a1", 0).await.unwrap().pause().await;
        Receiving::start(path, "b1", 0).await.unwrap().pause().await;
        assert_eq!(files(path), 1);
    }

    #[tokio::test]
    async fn a_pinned_view_gives_the_same_bytes_again() {
        let engine = Arc::new(Engine::in_memory());
        let export = PinnedExport::start(engine).await.unwrap();
        let mut whole = Vec::new();
        let mut pieces = export.read_from(0).unwrap();
        let mut end = None;
        while let Some(piece) = pieces.recv().await {
            match piece.unwrap() {
                Piece::Chunk(chunk) => whole.extend_from_slice(&chunk),
                found @ Piece::End { .. } => end = Some(found),
            }
        }
        let (length, crc32) = (whole.len() as u64, crc32fast::hash(&whole));
        assert_eq!(end, Some(Piece::End { length, crc32 }));
        assert!(!export.is_wanted(), "no transfer has begun");
        export.set_begun(2);
        // A slow or vanished reader blocks no other transfer.
        let stuck = export.read_from(0).unwrap();
        assert!(export.is_wanted());
        for offset in [1, length - 1, length] {
            let mut pieces = export.read_from(offset).unwrap();
            let mut rest = Vec::new();
            while let Some(piece) = pieces.recv().await {
                match piece.unwrap() {
                    Piece::Chunk(chunk) => rest.extend_from_slice(&chunk),
                    Piece::End { length: l, crc32: c } => assert_eq!((l, c), (length, crc32)),
                }
            }
            assert_eq!(rest, whole[usize::try_from(offset).unwrap()..]);
        }
        drop(stuck);
        export.set_begun(3);
        export.set_done(2);
        assert!(export.is_wanted(), "server 3 does not have it");
        export.set_done(3);
        assert!(!export.is_wanted());
    }

    #[test]
    fn a_foreign_directory_does_not_stop_the_start() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("lost+found")).unwrap();
        prepare(directory.path()).unwrap();
    }
}
