//! Writes private files atomically and durably.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
};

use trireme_proto::files::replace_file;

use super::PkiError;

const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// Reads a text file.
///
/// # Errors
/// [`PkiError::File`].
pub fn read_text(path: &Path) -> Result<String, PkiError> {
    fs::read_to_string(path).map_err(|source| PkiError::File {
        action: "read",
        path: path.to_owned(),
        source,
    })
}

/// Creates a directory and its parents, accessible to their owner only.
///
/// # Errors
/// [`PkiError::File`].
pub fn create_private_directory(path: &Path) -> Result<(), PkiError> {
    let failed = |source| PkiError::File {
        action: "create directory",
        path: path.to_owned(),
        source,
    };
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(path)
        .map_err(failed)?;
    fs::set_permissions(path, fs::Permissions::from_mode(DIRECTORY_MODE)).map_err(failed)
}

/// Replaces a file atomically, with mode 0600. Writes and syncs a temporary file, renames it, and syncs the directory.
/// After a crash, the file has the old content or the new.
///
/// # Errors
/// [`PkiError::File`].
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), PkiError> {
    let failed = |source| PkiError::File {
        action: "write",
        path: path.to_owned(),
        source,
    };
    replace_file(path, content, FILE_MODE).map_err(failed)
}

/// Removes a file, and syncs its directory. A missing one is fine.
///
/// # Errors
/// [`PkiError::File`].
pub(crate) fn remove(path: &Path) -> Result<(), PkiError> {
    let failed = |source| PkiError::File {
        action: "remove",
        path: path.to_owned(),
        source,
    };
    match fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        removed => removed.map_err(failed)?,
    }
    let Some(directory) = path.parent() else { return Ok(()) };
    fs::File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_private_and_replaced() {
        let directory = tempfile::tempdir().expect("directory");
        let place = directory.path().join("a").join("b");
        create_private_directory(&place).expect("created");
        let path = place.join("secret");
        for content in ["one", "two"] {
            write_private(&path, content.as_bytes()).expect("written");
            assert_eq!(read_text(&path).expect("read"), content);
        }
        let mode = |path: &Path| fs::metadata(path).expect("exists").permissions().mode() & 0o777;
        assert_eq!(mode(&path), FILE_MODE);
        assert_eq!(mode(&place), DIRECTORY_MODE);
        assert_eq!(
            fs::read_dir(&place).expect("listed").count(),
            1,
            "nothing is left beside it"
        );
    }

    #[test]
    fn failures_name_the_file() {
        let error = read_text(Path::new("/nonexistent/x")).expect_err("fails");
        assert_eq!(error.to_string(), "cannot read /nonexistent/x");
    }
}
