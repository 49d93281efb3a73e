//! A server's directory of backups. It shares its disk with the store, so every write leaves room for the store.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use trireme_base::limits::{BACKUP_DISK_SHARE, BACKUP_EVICTION_FREE_BYTES};
use trireme_pki::encryption::SealedFile;
use trireme_proto::{
    files,
    v1::{BackupPlace, BackupSchedule},
};

use super::{BackupProblem, file::KeptFile, plan};

/// A backup that is being written.
pub(super) const BACKUP_PART: &str = "backup.part";
/// A log segment that is being written.
pub(super) const LOG_PART: &str = "log.part";
/// Directory in which a backup is restored aside.
pub(super) const VERIFYING: &str = "verifying";

/// Size and free space of a disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Disk {
    total_bytes: u64,
    free_bytes: u64,
}

impl Disk {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let status = nix::sys::statvfs::statvfs(path)?;
        Ok(Self {
            total_bytes: status.blocks().saturating_mul(status.fragment_size()),
            free_bytes: status.blocks_available().saturating_mul(status.fragment_size()),
        })
    }

    /// Returns the bytes that backups of this size must give up.
    pub(super) fn excess(self, used_bytes: u64) -> u64 {
        let over_share = used_bytes.saturating_sub(self.total_bytes / BACKUP_DISK_SHARE);
        over_share.max(BACKUP_EVICTION_FREE_BYTES.saturating_sub(self.free_bytes))
    }
}

/// Fails unless the disk of `path` has `floor_bytes` free after a write of `bytes`.
pub(super) fn ensure_room(path: &Path, bytes: u64, floor_bytes: u64) -> io::Result<()> {
    if Disk::of(path)?.free_bytes >= floor_bytes.saturating_add(bytes) {
        return Ok(());
    }
    let why = format!("the disk must keep {} MiB free for the store", floor_bytes >> 20);
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}

/// A new file, readable by its owner only, that stops growing before its disk is full.
pub(super) struct GuardedFile {
    file: File,
    path: PathBuf,
    floor_bytes: u64,
}

impl GuardedFile {
    /// Creates or replaces the file, and creates its directory.
    pub(super) fn create(path: &Path, floor_bytes: u64) -> io::Result<Self> {
        if let Some(directory) = path.parent().filter(|directory| !directory.is_dir()) {
            fs::create_dir_all(directory)?;
            fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
        }
        let mut options = OpenOptions::new();
        options.create(true).truncate(true).write(true).mode(0o600);
        Ok(Self {
            file: options.open(path)?,
            path: path.to_owned(),
            floor_bytes,
        })
    }

    /// Waits until the content is on disk, and returns its size.
    pub(super) fn sync(self) -> io::Result<u64> {
        self.file.sync_all()?;
        Ok(self.file.metadata()?.len())
    }
}

impl Write for GuardedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        ensure_room(&self.path, bytes.len() as u64, self.floor_bytes)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Lists the backups and log segments of all clusters in a directory, which need not exist.
pub(super) fn list(directory: &Path) -> Result<Vec<KeptFile>, BackupProblem> {
    let failed = |error: io::Error| BackupProblem::of_file("list", directory, &error);
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        // The retention may delete a file meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        found.extend(KeptFile::parse(&entry.file_name().to_string_lossy(), metadata.len()));
    }
    Ok(found)
}

/// Describes the files of one cluster. An incomplete backup is neither verified nor the start of a restorable time. Blocking.
pub(super) fn describe(directory: &Path, files: &[KeptFile]) -> BackupPlace {
    let is_usable = |file: &KeptFile| !file.is_backup() || !is_incomplete(&directory.join(file.name()));
    let (usable, incomplete): (Vec<KeptFile>, Vec<KeptFile>) = files.iter().cloned().partition(is_usable);
    let mut place = plan::describe(directory.display().to_string(), &usable);
    place.backups = plan::listed(files);
    for backup in &mut place.backups {
        backup.verified &= incomplete.iter().all(|file| file.name() != backup.name);
    }
    place
}

/// Returns true unless a file is sealed and has its full length. A file that cannot be opened counts as complete.
fn is_incomplete(path: &Path) -> bool {
    let checked = match File::open(path).and_then(SealedFile::open) {
        Ok(Some(sealed)) => sealed.check_length(),
        Ok(None) => return true,
        Err(error) => Err(error),
    };
    checked.is_err_and(|error| error.kind() == io::ErrorKind::InvalidData)
}

/// Gives a complete and synced file its name.
pub(super) fn publish(part: &Path, file: &KeptFile) -> Result<(), BackupProblem> {
    let path = part.with_file_name(file.name());
    files::rename_synced(part, &path).map_err(|error| BackupProblem::of_file("create", &path, &error))
}

/// Removes a file or a directory, which need not exist.
pub(super) fn remove(path: &Path) -> Result<(), BackupProblem> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(BackupProblem::of_file("remove", path, &error)),
        _ => Ok(()),
    }
}

/// Deletes the cluster's expired files, and old files for which the disk has no room. Returns the files that are left.
pub(super) fn prune(
    directory: &Path,
    cluster: &str,
    schedule: &BackupSchedule,
) -> Result<Vec<KeptFile>, BackupProblem> {
    let mut own = list(directory)?;
    own.retain(|file| file.cluster == cluster);
    for file in plan::expired(&own, schedule) {
        remove(&directory.join(file.name()))?;
    }
    let all = list(directory)?;
    if all.is_empty() {
        return Ok(all);
    }
    let disk = Disk::of(directory).map_err(|error| BackupProblem::of_file("measure", directory, &error))?;
    // A cluster's newest backup does not count. A large one would leave no room for the log.
    let newest = plan::newest_of_each(plan::backups(&all));
    let newest_bytes: u64 = newest.iter().map(|file| file.bytes).sum();
    let used_bytes = all.iter().map(|file| file.bytes).sum::<u64>() - newest_bytes;
    let evicted = plan::evicted(&all, cluster, disk.excess(used_bytes));
    if evicted.is_empty() {
        return Ok(all);
    }
    tracing::warn!(files = evicted.len(), "deleting old backups to keep room on the disk");
    for file in evicted {
        remove(&directory.join(file.name()))?;
    }
    list(directory)
}

#[cfg(test)]
mod tests {
    use trireme_pki::encryption::{ClusterKey, SealedWriter};

    use super::*;
    use crate::backups::{ProblemKind, schedule::default_schedule};

    #[test]
    fn a_file_leaves_room_for_the_store() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backups").join(BACKUP_PART);
        GuardedFile::create(&path, 0).unwrap().write_all(b"data").unwrap();
        let mut file = GuardedFile::create(&path, u64::MAX).unwrap();
        let problem = BackupProblem::of_file("write", &path, &file.write_all(b"data").unwrap_err());
        assert_eq!((problem.kind, file.sync().unwrap()), (ProblemKind::Disk, 0));
        assert!(problem.remedy.contains("make room"), "{problem:?}");
    }

    #[test]
    fn backups_give_way_to_the_store() {
        let excess = |free_bytes, used_bytes| {
            let total_bytes = 100 * BACKUP_DISK_SHARE;
            let disk = Disk {
                total_bytes,
                free_bytes,
            };
            disk.excess(used_bytes)
        };
        assert_eq!(excess(BACKUP_EVICTION_FREE_BYTES, 100), 0);
        assert_eq!(excess(BACKUP_EVICTION_FREE_BYTES, 101), 1);
        assert_eq!(excess(BACKUP_EVICTION_FREE_BYTES - 5, 100), 5);
    }

    #[test]
    fn the_retention_touches_only_files_of_this_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let names = [
            "ours-20261226T060000.000Z-s2-1.backup",
            "ours-20261226T070000.000Z-s3-2.backup",
            "theirs-20261226T050000.000Z-s2-1.backup",
            "monday.backup",
        ];
        for name in names {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let schedule = BackupSchedule {
            keep_last: 1,
            ..default_schedule()
        };
        prune(directory.path(), "ours", &schedule).unwrap();
        let left = names.map(|name| directory.path().join(name).exists());
        assert_eq!(left, [false, true, true, true]);
    }

    #[test]
    fn a_truncated_backup_is_not_verified() {
        let directory = tempfile::tempdir().unwrap();
        let key = ClusterKey::parse(&"1".repeat(64)).unwrap();
        let writer = SealedWriter::new(Vec::<u8>::new(), &key, None, [7; 32]).unwrap();
        let whole = writer.finish().unwrap();
        fs::write(directory.path().join("c-20261226T060100.000Z-s2-2-5.log"), &whole).unwrap();
        for (length, expected) in [(whole.len(), true), (whole.len() - 1, false), (0, false)] {
            let path = directory.path().join("c-20261226T060000.000Z-s2-1.backup");
            fs::write(path, &whole[..length]).unwrap();
            let place = describe(directory.path(), &list(directory.path()).unwrap());
            assert_eq!(place.backups[0].verified, expected, "{length}");
            assert_eq!(place.restorable_until_ms > 0, expected, "{length}");
        }
    }
}
