//! Takes one backup and verifies it.
//!
//! The verification does what a restore does. It opens the file with the recovery key, restores it aside, and decrypts every
//! Secret. It also applies the log entries that followed, which must lead to the state hash of the running server.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use futures::StreamExt;
use tokio_util::sync::CancellationToken;
use trireme_base::limits::SEALED_FRAME_BYTES;
use trireme_pki::encryption::{ClusterKeys, RecoveryKeys, RecoveryRecord, SealedFile, SealedWriter};
use trireme_registry::latest_revision;
use trireme_store::{AsideState, Backup, CommittedEntry, RestoreError};

use super::{
    BackupKeeper, BackupProblem, ProblemKind, blocking,
    directory::{self, BACKUP_PART, GuardedFile, VERIFYING},
    file::{Content, KeptFile},
    keeper::Step,
    objects::unreadable_secrets,
    problem::with_causes,
};

/// Inputs of a verification.
struct Verification {
    path: PathBuf,
    scratch: PathBuf,
    keys: RecoveryKeys,
    floor_bytes: u64,
    /// Entries between the backup and `expected`.
    entries: Vec<CommittedEntry>,
    /// Index and state hash of the running server.
    expected: (u64, String),
    stop: CancellationToken,
}

impl BackupKeeper {
    /// Takes a backup. One that lacks only the room for its verification is kept, although this fails.
    pub(super) async fn take(&self, on_step: &(dyn Fn(&str) + Sync)) -> Result<KeptFile, BackupProblem> {
        let (part, scratch) = (self.directory.join(BACKUP_PART), self.directory.join(VERIFYING));
        let taken = self.write_and_verify(&part, &scratch, on_step).await;
        let removed = blocking(move || directory::remove(&part).and_then(|()| directory::remove(&scratch))).await;
        let file = taken?;
        removed.map(|()| file)
    }

    async fn write_and_verify(
        &self,
        part: &Path,
        scratch: &Path,
        on_step: &(dyn Fn(&str) + Sync),
    ) -> Result<KeptFile, BackupProblem> {
        on_step("writing");
        // This read is linearizable, so the backup has all acknowledged writes.
        self.recovery.ensure().await?;
        let backup = self.store.backup().await?;
        // The keys must not be older than the state.
        let (record, keys) = self.recovery.record_and_keys().await?;
        let mut file = KeptFile {
            cluster: self.cluster.clone(),
            time_ms: self.now_ms(),
            server: self.store.server_id(),
            index: backup.header.applied_index,
            content: Content::Unverified,
            bytes: 0,
        };
        self.state().base = Some(file.clone());
        let (entries, expected) = self.entries_after(file.index).await?;
        let floor_bytes = self.floor_bytes();
        file.bytes = self.write_backup(backup, record, part, floor_bytes).await?;

        on_step("verifying");
        let stop = CancellationToken::new();
        let _stop_with_server = stop.clone().drop_guard();
        let verification = Verification {
            path: part.to_owned(),
            scratch: scratch.to_owned(),
            keys,
            floor_bytes,
            entries,
            expected,
            stop,
        };
        let verified = blocking(move || verification.run()).await;
        match &verified {
            Ok(unreadable) => {
                file.content = Content::Verified;
                self.note(Step::Secrets, (*unreadable > 0).then(|| lost_secrets(*unreadable)));
            }
            Err(problem) if problem.kind == ProblemKind::Disk => {}
            Err(problem) => return Err(problem.clone()),
        }
        let (part, named) = (part.to_owned(), file.clone());
        blocking(move || directory::publish(&part, &named)).await?;
        verified.map(|_| file)
    }

    /// Returns the entries after `index` that this server has applied, and the state hash after them.
    async fn entries_after(&self, index: u64) -> Result<(Vec<CommittedEntry>, (u64, String)), BackupProblem> {
        latest_revision(&*self.store).await?;
        let status = self.store.status();
        let mut entries = Vec::new();
        let mut next = index + 1;
        while next <= status.state_hash_index {
            let page = self.entries(next, status.state_hash_index).await?;
            next += page.len() as u64;
            entries.extend(page);
        }
        Ok((entries, (status.state_hash_index, status.state_hash)))
    }

    /// Returns the first entries of `first..=last`, at least one.
    pub(super) async fn entries(&self, first: u64, last: u64) -> Result<Vec<CommittedEntry>, BackupProblem> {
        let entries = self.store.committed_entries(first, last).await?;
        if entries.is_empty() {
            return Err(BackupProblem::of_store(format!("the log no longer has entry {first}")));
        }
        Ok(entries)
    }

    async fn write_backup(
        &self,
        mut backup: Backup,
        record: RecoveryRecord,
        path: &Path,
        floor_bytes: u64,
    ) -> Result<u64, BackupProblem> {
        let mut output = self.create(path, Some(record), floor_bytes).await?;
        while let Some(chunk) = backup.stream.next().await {
            let chunk = chunk?;
            output = output.write(move |writer| writer.write_all(&chunk)).await?;
        }
        output.finish().await
    }

    /// Creates a sealed file. Its content must be older than this call, or a replaced key could open it.
    pub(super) async fn create(
        &self,
        path: &Path,
        record: Option<RecoveryRecord>,
        floor_bytes: u64,
    ) -> Result<SealedOutput, BackupProblem> {
        let key = match &record {
            Some(record) => self.recovery.cluster_keys().key_of(record)?,
            None => self.recovery.active_cluster_key().await?,
        };
        let (path, salt) = (path.to_owned(), self.environment.bytes());
        blocking(move || {
            let file = GuardedFile::create(&path, floor_bytes);
            match file.and_then(|file| SealedWriter::new(file, &key, record, salt)) {
                Ok(writer) => Ok(SealedOutput { path, writer }),
                Err(error) => Err(BackupProblem::of_file("write", &path, &error)),
            }
        })
        .await
    }
}

/// A sealed file that is written on the blocking pool, piece by piece.
pub(super) struct SealedOutput {
    path: PathBuf,
    writer: SealedWriter<GuardedFile>,
}

impl SealedOutput {
    pub(super) async fn write(
        mut self,
        write: impl FnOnce(&mut SealedWriter<GuardedFile>) -> io::Result<()> + Send + 'static,
    ) -> Result<Self, BackupProblem> {
        blocking(move || match write(&mut self.writer) {
            Ok(()) => Ok(self),
            Err(error) => Err(BackupProblem::of_file("write", &self.path, &error)),
        })
        .await
    }

    /// Completes and syncs the file, and returns its size.
    pub(super) async fn finish(self) -> Result<u64, BackupProblem> {
        let Self { path, writer } = self;
        blocking(move || {
            let synced = writer.finish().and_then(GuardedFile::sync);
            synced.map_err(|error| BackupProblem::of_file("write", &path, &error))
        })
        .await
    }
}

/// Opens a file; `None` if it is not sealed. Blocking.
pub(super) fn open_sealed(path: &Path) -> Result<Option<SealedFile<File>>, BackupProblem> {
    let opened = File::open(path).and_then(SealedFile::open);
    opened.map_err(|error| BackupProblem::of_file("read", path, &error))
}

/// Writes the content of the sealed file at `path` to `plain`, and returns its size. Blocking.
pub(super) fn unseal_to(
    (sealed, path): (SealedFile<File>, &Path),
    keys: &ClusterKeys,
    (plain, floor_bytes): (&Path, u64),
    stop: &CancellationToken,
) -> Result<u64, BackupProblem> {
    let unwritable = |error: io::Error| BackupProblem::of_file("write", plain, &error);
    let mut output = GuardedFile::create(plain, floor_bytes).map_err(unwritable)?;
    let (mut input, mut buffer, mut bytes) = (sealed.unseal(keys), vec![0; SEALED_FRAME_BYTES], 0);
    while !stop.is_cancelled() {
        let count = input.read(&mut buffer);
        let count = count.map_err(|error| BackupProblem::of_file("read", path, &error))?;
        if count == 0 {
            return Ok(bytes);
        }
        output.write_all(&buffer[..count]).map_err(unwritable)?;
        bytes += count as u64;
    }
    Err(BackupProblem::of_store("this server is stopping"))
}

impl Verification {
    /// Returns the number of Secrets that cannot be decrypted. Blocking.
    fn run(self) -> Result<usize, BackupProblem> {
        self.restore().map_err(|problem| match problem.kind {
            ProblemKind::Damaged => BackupProblem::new(
                ProblemKind::Damaged,
                format!("a new backup failed its verification and was deleted: {problem}"),
                "check this server's disk and memory; if it happens again, use `trireme cluster replace`",
            ),
            _ => BackupProblem {
                cause: format!("a new backup cannot be verified: {problem}"),
                ..problem
            },
        })
    }

    fn restore(self) -> Result<usize, BackupProblem> {
        let Self {
            path,
            scratch,
            keys,
            floor_bytes,
            entries,
            expected,
            stop,
        } = self;
        let damaged = |why: &str| BackupProblem::damaged(&path, why);
        let failed = |error: RestoreError| match error {
            RestoreError::Backup(_) => damaged(&with_causes(&error)),
            RestoreError::NotEmpty { .. } | RestoreError::Write(_) => {
                BackupProblem::of_file("restore into", &scratch, &io::Error::other(with_causes(&error)))
            }
        };
        let sealed = open_sealed(&path)?.ok_or_else(|| damaged("it is not sealed"))?;
        let opened = sealed.record.clone().unwrap_or_default().open(&keys);
        let (_, cluster_keys) = opened.map_err(|error| damaged(&error.to_string()))?;
        directory::remove(&scratch)?;
        let plain = scratch.join("plain");
        let bytes = unseal_to((sealed, &path), &cluster_keys, (&plain, floor_bytes), &stop)?;
        let room = directory::ensure_room(&scratch, bytes, floor_bytes);
        room.map_err(|error| BackupProblem::of_file("restore into", &scratch, &error))?;
        let mut state = AsideState::open(&plain, &scratch.join("store"), &stop).map_err(failed)?;
        let unreadable = unreadable_secrets(&state, &cluster_keys).map_err(|error| damaged(&error.to_string()))?;
        state.apply(entries).map_err(failed)?;
        if state.state_hash() != expected {
            return Err(damaged("its state hash differs from that of the server"));
        }
        Ok(unreadable)
    }
}

fn lost_secrets(count: usize) -> BackupProblem {
    BackupProblem::new(
        ProblemKind::Damaged,
        format!("{count} Secrets in the newest backup cannot be decrypted"),
        "`trireme get secrets -A` shows if the cluster can read them; delete them, or get them from an older backup",
    )
}
