//! File that names the program of the last upgrade: `selection.json` in the directory of the programs.
//!
//! The installed program reads it, and may be many releases older than its writer. Only add fields.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use trireme_client::programs::ProgramDirectory;
use trireme_proto::files::replace_file;
use trireme_proto::v1::Release;

/// The selected program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    pub(super) sha256: String,
    /// The line that the program prints for `__release`.
    pub(super) release: String,
    /// The [`stamp`] of the installed program at the time of the upgrade.
    pub(super) installed: String,
}

impl Selection {
    pub(super) fn read(programs: &ProgramDirectory) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path(programs)).ok()?).ok()
    }

    pub(super) fn write(&self, programs: &ProgramDirectory) -> io::Result<()> {
        replace_file(&path(programs), &serde_json::to_vec(self)?, 0o600)
    }

    /// Removes the selection. Its program stays until the next upgrade, because another process may run it.
    pub(super) fn remove(programs: &ProgramDirectory) {
        if let Err(error) = std::fs::remove_file(path(programs)) {
            tracing::warn!(%error, "cannot remove the selection of the last upgrade");
        }
    }

    /// Returns true if the installed program runs instead: it was installed after the upgrade, and is not older.
    pub(super) fn yields_to(&self, installed: &Release, stamp: &str) -> bool {
        let is_older = Release::from_line(&self.release).is_some_and(|selected| installed.is_older_than(&selected));
        stamp != self.installed && !is_older
    }
}

fn path(programs: &ProgramDirectory) -> PathBuf {
    programs.root().join("selection.json")
}

/// Returns a text that changes when the file is replaced: its size and its time.
pub(super) fn stamp(program: &Path) -> String {
    let metadata = program.metadata();
    metadata.map_or_else(|_| String::new(), |file| format!("{} {}", file.len(), file.mtime()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_package_that_is_not_older_takes_over() {
        let selection = Selection {
            sha256: String::new(),
            release: "0.2.1 1 2 x86_64".to_owned(),
            installed: "before".to_owned(),
        };
        for (installed, stamp, expected) in [
            ("0.1.0 1 1", "before", false),
            // The cluster went back from the installed release.
            ("0.3.0 2 3", "before", false),
            ("0.2.0 1 2", "after", false),
            ("0.2.1 1 2", "after", true),
            ("0.3.0 2 3", "after", true),
        ] {
            let release = Release::from_line(&format!("{installed} x86_64")).unwrap();
            assert_eq!(selection.yields_to(&release, stamp), expected, "{installed} {stamp}");
        }
    }
}
