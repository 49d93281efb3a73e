//! Quarantine: a server with untrusted data takes no part in the cluster.
//!
//! It gives no vote, acknowledges no write and serves no read, because its data may contradict what it has promised
//! (I1, I2). Its process keeps running and reports the reason. A mark file preserves the quarantine across restarts.
//! Replace the server; do not repair it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use trireme_engine::faults;
use trireme_engine::faults::Failpoint;
use trireme_proto::files;

const FILE: &str = "QUARANTINED.json";
const FILE_NEW: &str = "QUARANTINED.json.new";

/// Content of the mark file.
#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    cause: String,
}

/// Reads why the server in `directory` is quarantined, if it is. An unreadable mark counts as a quarantine.
///
/// # Errors
/// Any error of the file system except a missing file.
pub(crate) fn read(directory: &Path) -> io::Result<Option<String>> {
    match fs::read(directory.join(FILE)) {
        Ok(bytes) => Ok(Some(match serde_json::from_slice::<Mark>(&bytes) {
            Ok(mark) => mark.cause,
            Err(error) => format!("it was quarantined before, but {FILE} cannot be read: {error}"),
        })),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes the mark durably. An existing mark keeps its cause.
pub(crate) fn mark(directory: &Path, cause: &str) -> io::Result<()> {
    if read(directory)?.is_some() {
        return Ok(());
    }
    let mark = serde_json::to_vec_pretty(&Mark {
        cause: cause.to_owned(),
    })?;
    let new = directory.join(FILE_NEW);
    files::write_synced(&new, &mark, 0o644)?;
    faults::point(Failpoint::QuarantineMarking);
    files::rename_synced(&new, &directory.join(FILE))
}

/// Returns true if an error of the storage means damaged data, not an unreachable or full disk. Lower layers pass their
/// errors as text, so this matches on text.
pub(crate) fn is_damage(failure: &str) -> bool {
    // These come from RocksDB, the state machine and the log.
    ["Corruption:", "is corrupt", "checksum mismatch", "is damaged"]
        .iter()
        .any(|sign| failure.contains(sign))
}

/// Formats an error with all its causes in one line.
pub(crate) fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Quarantine state of the running server.
#[derive(Debug)]
pub(crate) struct Gate {
    directory: PathBuf,
    cause: watch::Sender<Option<String>>,
}

impl Gate {
    /// Creates the state for the server in `directory`, not quarantined.
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            cause: watch::Sender::new(None),
        }
    }

    /// Reason for the quarantine, if there is one.
    pub(crate) fn cause(&self) -> Option<String> {
        self.cause.borrow().clone()
    }

    /// Quarantines the server until its next start, for causes that a restart may resolve. Returns false if it was
    /// quarantined already.
    pub(crate) fn close_for_now(&self, cause: &str) -> bool {
        let closed = self.cause.send_if_modified(|present| {
            let open = present.is_none();
            if open {
                *present = Some(cause.to_owned());
            }
            open
        });
        if closed {
            tracing::error!(cause, "this server is quarantined and takes no part in the cluster");
        }
        closed
    }

    /// Quarantines the server for good. Returns false if it was quarantined already.
    pub(crate) fn close(&self, cause: &str) -> bool {
        let closed = self.close_for_now(cause);
        if closed && let Err(error) = mark(&self.directory, cause) {
            // This process is quarantined all the same. The next start finds the damage again.
            tracing::error!(%error, "cannot write the quarantine mark");
        }
        closed
    }

    /// Waits until the server is quarantined. Returns the cause.
    pub(crate) async fn closed(&self) -> String {
        let mut changes = self.cause.subscribe();
        loop {
            let cause = changes.borrow_and_update().clone();
            if let Some(cause) = cause {
                return cause;
            }
            if changes.changed().await.is_err() {
                unreachable!("the sender is this gate's own");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_stays_and_keeps_its_first_cause() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()).unwrap(), None);
        let gate = Gate::new(directory.path().to_owned());
        assert_eq!(gate.cause(), None);
        assert!(gate.close("entry 7: checksum mismatch"));
        assert!(!gate.close("another"));
        let other = tempfile::tempdir().unwrap();
        assert!(Gate::new(other.path().to_owned()).close_for_now("not marked"));
        assert_eq!(read(other.path()).unwrap(), None);
        assert_eq!(gate.cause().unwrap(), "entry 7: checksum mismatch");
        mark(directory.path(), "a third").unwrap();
        assert_eq!(read(directory.path()).unwrap().unwrap(), "entry 7: checksum mismatch");
    }

    #[test]
    fn a_damaged_mark_is_still_a_mark() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), "{").unwrap();
        assert!(read(directory.path()).unwrap().unwrap().contains("quarantined before"));
    }

    #[test]
    fn damage_is_told_from_a_disk_that_cannot_be_used() {
        for (failure, damage) in [
            (
                "storage failed while reading a key: Corruption: block checksum mismatch",
                true,
            ),
            ("storage is corrupt: the state record is malformed", true),
            (
                "log entry 7: checksum mismatch: 00000001 is stored, 00000002 is right",
                true,
            ),
            ("the Raft log in /x is damaged (entry 4 is missing)", true),
            ("IO error: No space left on device: While appending to file", false),
            ("Input/output error", false),
        ] {
            assert_eq!(is_damage(failure), damage, "{failure}");
        }
    }
}
