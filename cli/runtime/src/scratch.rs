//! Temporary directories for data that other users of the machine must not read.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;

/// Makes a directory that only this user can enter. It is removed when it is dropped.
pub fn directory(prefix: &str) -> std::io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(prefix).permissions(private).tempdir()
}
