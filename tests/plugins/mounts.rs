//! Bind mounts that can be repeated.

use std::{io, path::Path};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

/// Returns true if something is mounted at the path.
///
/// # Errors
/// Fails if the kernel's table cannot be read.
pub fn is_mounted(path: &Path) -> io::Result<bool> {
    let table = std::fs::read_to_string("/proc/self/mountinfo")?;
    let wanted = path.display().to_string();
    Ok(table.lines().any(|line| line.split(' ').nth(4) == Some(&wanted)))
}

/// Mounts `source` at `target`, unless something is mounted there.
pub fn bind(source: &Path, target: &Path, is_read_only: bool) -> io::Result<()> {
    if is_mounted(target)? {
        return Ok(());
    }
    let none = None::<&str>;
    mount(Some(source), target, none, MsFlags::MS_BIND, none)?;
    if is_read_only {
        let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
        mount(none, target, none, flags, none)?;
    }
    Ok(())
}

/// Unmounts whatever is at the path.
pub fn unmount(path: &Path) -> io::Result<()> {
    while is_mounted(path)? {
        umount2(path, MntFlags::empty())?;
    }
    Ok(())
}
