//! File system for one server, in a file. It can be filled, frozen, and lose its power.
//!
//! For a power loss, ext4 is shut down without writing its journal, which it supports for such tests. Unsynced data is
//! lost, in the page cache and in the journal. Mounting it again replays the synced part.

use std::{
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use nix::{errno::Errno, fcntl::posix_fallocate};

use super::tool::run;
use crate::harness::wait_until;

/// Size of the file system. The file is sparse.
const SIZE_BYTES: u64 = 768 << 20;
/// Maximum size of one write while the file system is filled.
const FILL_PIECE_MAX_BYTES: i64 = 64 << 20;
/// Timeout for other processes to drop their copies of a mount.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// Perl script for `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`, because no tool of the base system supports
/// it.
const SHUT_DOWN: &str = r#"open(my $f, "<", shift) or die "open: $!"; my $flags = pack("L", 2); ioctl($f, 0x8004587d, $flags) or die "ioctl: $!";"#;

/// A mounted file system. Dropping this unmounts it.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
    ballast: PathBuf,
    frozen: bool,
}

impl Disk {
    /// Creates and mounts a file system below a directory.
    pub fn make(folder: &Path, name: &str) -> Result<Self> {
        let (image, mount) = (folder.join(format!("{name}.img")), folder.join(name));
        File::create(&image)?.set_len(SIZE_BYTES)?;
        std::fs::create_dir_all(&mount)?;
        run(&["mkfs.ext4", "-q", "-F", "-m", "0", &image.display().to_string()])?;
        let disk = Self {
            ballast: mount.join("ballast"),
            image,
            mount,
            frozen: false,
        };
        disk.attach()?;
        Ok(disk)
    }

    fn attach(&self) -> Result<()> {
        let (image, mount) = (self.image.display().to_string(), self.mount.display().to_string());
        run(&["mount", "-o", "loop", &image, &mount]).map(drop)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Fills the file system completely.
    pub fn fill(&mut self) -> Result<()> {
        let file = File::create(&self.ballast)?;
        let (mut end, mut piece) = (0, FILL_PIECE_MAX_BYTES);
        while piece > 0 {
            match posix_fallocate(&file, end, piece) {
                Ok(()) => end += piece,
                Err(Errno::ENOSPC) => piece /= 2,
                Err(error) => return Err(error).context("taking all room"),
            }
        }
        // Buffered writes of other processes then fail.
        let _ = file.sync_all();
        Ok(())
    }

    /// Frees the space.
    pub fn relieve(&mut self) -> Result<()> {
        std::fs::remove_file(&self.ballast).context("giving room back")
    }

    /// Freezes the file system repeatedly, for `hold` in total.
    pub async fn stutter(&mut self, hold: Duration, still: Duration, gap: Duration) -> Result<()> {
        let mount = self.mount.display().to_string();
        let until = tokio::time::Instant::now() + hold;
        while tokio::time::Instant::now() < until {
            run(&["fsfreeze", "--freeze", &mount])?;
            self.frozen = true;
            tokio::time::sleep(still).await;
            run(&["fsfreeze", "--unfreeze", &mount])?;
            self.frozen = false;
            tokio::time::sleep(gap).await;
        }
        Ok(())
    }

    /// Drops all unsynced data. Every access fails from now on.
    pub fn power_off(&mut self) -> Result<()> {
        run(&["perl", "-e", SHUT_DOWN, &self.mount.display().to_string()]).map(drop)
    }

    /// Mounts it again after the power loss. No process may be using it.
    ///
    /// A container that is starting has a copy of all mounts for a moment. Until it drops them, `mount` would return the
    /// file system that has lost its power.
    pub async fn power_on(&mut self) -> Result<()> {
        run(&["umount", &self.mount.display().to_string()])?;
        let image = self.image.display().to_string();
        wait_until("the last user of the disk to end", RELEASE_TIMEOUT, || {
            let devices = run(&["losetup", "--associated", &image]);
            std::future::ready(devices.map(|devices| devices.is_empty()))
        })
        .await?;
        self.attach()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let mount = self.mount.display().to_string();
        if self.frozen {
            // A frozen file system cannot be unmounted.
            let _ = run(&["fsfreeze", "--unfreeze", &mount]);
        }
        if let Err(error) = run(&["umount", &mount]) {
            eprintln!("{error:#}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_was_not_synced_is_gone_when_the_power_is() {
        if !trireme_require::root() {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let mut disk = Disk::make(folder.path(), "disk").unwrap();
        let (kept, lost) = (disk.path().join("kept"), disk.path().join("lost"));
        std::fs::write(&kept, "kept").unwrap();
        File::open(&kept).unwrap().sync_all().unwrap();
        File::open(disk.path()).unwrap().sync_all().unwrap();
        std::fs::write(&lost, "lost").unwrap();
        disk.power_off().unwrap();
        assert!(std::fs::write(disk.path().join("late"), "late").is_err());
        disk.power_on().await.unwrap();
        assert!(kept.exists() && !lost.exists());
        disk.fill().unwrap();
        assert!(std::fs::write(&lost, vec![1; 1 << 16]).is_err(), "it is full");
        disk.relieve().unwrap();
        std::fs::write(&lost, vec![1; 1 << 16]).unwrap();
    }
}
