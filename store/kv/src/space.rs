//! Free disk space, and a reserve for recovery from a full disk.
//!
//! When free space is low, the cluster raises an alarm and rejects new data. Deletions, compactions and clearing the
//! alarm still need some space, mainly for the log. The reserve provides it: a file that is created while there is
//! space, and deleted when the disk is full.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits;

const FILE: &str = "RESERVE";

/// Thresholds for free disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpaceLimits {
    /// Size of the reserve in bytes; 0 for none.
    pub reserve_bytes: u64,
    /// Below this, in bytes, new data is rejected.
    pub low_bytes: u64,
    /// Below this, in bytes, the reserve is released.
    pub critical_bytes: u64,
}

impl Default for DiskSpaceLimits {
    fn default() -> Self {
        Self {
            reserve_bytes: limits::SPACE_RESERVE_BYTES,
            low_bytes: limits::SPACE_LOW_BYTES,
            critical_bytes: limits::SPACE_CRITICAL_BYTES,
        }
    }
}

/// Free space on a server's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// Free bytes.
    pub free_bytes: u64,
    /// True if new data is rejected.
    pub low: bool,
}

/// Lets a server report a full disk, for a drill. The disk and its reserve are not touched.
#[derive(Debug, Default)]
pub struct FullDiskSimulation {
    /// Number of guards that exist.
    guards: AtomicUsize,
}

/// Keeps a simulated disk full until it is dropped.
#[derive(Debug)]
pub struct FullDiskGuard(Arc<FullDiskSimulation>);

impl FullDiskSimulation {
    /// Simulates a full disk until the guard is dropped.
    pub fn begin(self: &Arc<Self>) -> FullDiskGuard {
        self.guards.fetch_add(1, Ordering::Relaxed);
        FullDiskGuard(self.clone())
    }

    /// Returns the free space that the server reports.
    pub fn apply(&self, measured: DiskSpace) -> DiskSpace {
        if self.guards.load(Ordering::Relaxed) == 0 {
            return measured;
        }
        DiskSpace {
            free_bytes: 0,
            low: true,
        }
    }
}

impl Drop for FullDiskGuard {
    fn drop(&mut self) {
        self.0.guards.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Checks the disk of one directory and manages its reserve.
#[derive(Debug)]
pub struct Reserve {
    directory: PathBuf,
    limits: DiskSpaceLimits,
    low: bool,
}

impl Reserve {
    /// Creates the reserve for the disk of `directory`.
    pub fn new(directory: &Path, limits: DiskSpaceLimits) -> Self {
        Self {
            directory: directory.to_owned(),
            limits,
            low: false,
        }
    }

    /// Checks the free space, and releases or creates the reserve. Blocking.
    pub fn check(&mut self) -> io::Result<DiskSpace> {
        let mut free_bytes = free_bytes(&self.directory)?;
        let path = self.directory.join(FILE);
        let there = fs::metadata(&path).is_ok_and(|file| file.len() == self.limits.reserve_bytes);
        match plan(free_bytes, there, self.limits) {
            Plan::Nothing => {}
            Plan::Release => {
                fs::remove_file(&path)?;
                tracing::warn!(free_bytes, "the disk is full; released the reserve");
                free_bytes = self::free_bytes(&self.directory)?;
            }
            Plan::Reserve => {
                // Another process may have taken the space meanwhile. The next check tries again.
                if let Err(error) = reserve(&path, self.limits.reserve_bytes) {
                    tracing::warn!(%error, "cannot create the disk reserve; the next check tries again");
                    remove(&path)?;
                }
            }
        }
        let enough = self.limits.low_bytes.saturating_mul(limits::SPACE_ENOUGH_FACTOR);
        self.low = free_bytes < if self.low { enough } else { self.limits.low_bytes };
        Ok(DiskSpace {
            free_bytes,
            low: self.low,
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Nothing,
    Release,
    Reserve,
}

fn plan(free_bytes: u64, there: bool, limits: DiskSpaceLimits) -> Plan {
    let DiskSpaceLimits {
        reserve_bytes,
        low_bytes,
        critical_bytes,
    } = limits;
    if there && free_bytes < critical_bytes {
        Plan::Release
    } else if !there && reserve_bytes > 0 && free_bytes >= reserve_bytes.saturating_add(low_bytes) {
        Plan::Reserve
    } else {
        Plan::Nothing
    }
}

fn free_bytes(directory: &Path) -> io::Result<u64> {
    let status = nix::sys::statvfs::statvfs(directory)?;
    // Blocks reserved for root do not count.
    Ok(status.blocks_available().saturating_mul(status.fragment_size()))
}

fn reserve(path: &Path, bytes: u64) -> io::Result<()> {
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(path)?;
    let bytes = i64::try_from(bytes).map_err(io::Error::other)?;
    // The blocks must be allocated. A sparse file would reserve nothing.
    nix::fcntl::posix_fallocate(&file, 0, bytes)?;
    file.sync_all()
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: DiskSpaceLimits = DiskSpaceLimits {
        reserve_bytes: 100,
        low_bytes: 50,
        critical_bytes: 20,
    };

    #[test]
    fn the_reserve_goes_when_nothing_else_is_left_and_comes_back_with_room() {
        for (free, there, expected) in [
            (1_000, false, Plan::Reserve),
            (150, false, Plan::Reserve),
            (149, false, Plan::Nothing),
            (1_000, true, Plan::Nothing),
            (20, true, Plan::Nothing),
            (19, true, Plan::Release),
            (19, false, Plan::Nothing),
        ] {
            assert_eq!(plan(free, there, LIMITS), expected, "{free} {there}");
        }
    }

    #[test]
    fn it_is_really_allocated_and_given_free() {
        use std::os::unix::fs::MetadataExt;
        let directory = tempfile::tempdir().unwrap();
        let limits = DiskSpaceLimits {
            reserve_bytes: 1 << 20,
            low_bytes: 0,
            critical_bytes: 0,
        };
        let space = Reserve::new(directory.path(), limits).check().unwrap();
        assert!(space.free_bytes > 0 && !space.low);
        let file = fs::metadata(directory.path().join(FILE)).unwrap();
        assert!(file.len() == 1 << 20 && file.blocks() * 512 >= 1 << 20);

        let full = DiskSpaceLimits {
            low_bytes: u64::MAX,
            critical_bytes: u64::MAX,
            ..limits
        };
        let space = Reserve::new(directory.path(), full).check().unwrap();
        assert!(space.low);
        assert!(!directory.path().join(FILE).exists());
    }

    #[test]
    fn it_is_low_until_there_is_clearly_enough() {
        let directory = tempfile::tempdir().unwrap();
        let free = free_bytes(directory.path()).unwrap();
        let of = |low_bytes| DiskSpaceLimits {
            reserve_bytes: 0,
            low_bytes,
            critical_bytes: 0,
        };
        let mut reserve = Reserve::new(directory.path(), of(free * 4));
        assert!(reserve.check().unwrap().low);
        // This free space does not end the alarm, but would not have raised it either.
        reserve.limits = of(free / 4 * 3);
        assert!(reserve.check().unwrap().low);
        assert!(!Reserve::new(directory.path(), of(free / 4 * 3)).check().unwrap().low);
        reserve.limits = of(free / 4);
        assert!(!reserve.check().unwrap().low);
    }
}
