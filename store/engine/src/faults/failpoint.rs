//! Failpoints: places in the code at which a test can crash the server.
//!
//! An armed failpoint counts its passages down. At zero the process aborts, without flushing, closing or reporting
//! anything. Failpoints are armed for the process through a file, so a running server can be told.

/// Place in the code at which the process can crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failpoint {
    /// The log is about to write a batch.
    LogBeforeWrite,
    /// The log has written a batch and not synced it.
    LogAfterWrite,
    /// The log has synced a batch and reported nothing.
    LogAfterSync,
    /// The log has created a new, empty segment.
    LogSegmentChange,
    /// The log has persisted a purge and not yet deleted the files.
    LogPurged,
    /// A vote is about to be written.
    VoteBeforePersist,
    /// A vote is durable and not yet sent.
    VoteAfterPersist,
    /// Committed entries are about to be applied.
    ApplyBefore,
    /// Entries are applied, and nothing is reported.
    ApplyAfter,
    /// The state is about to be flushed.
    FlushBefore,
    /// The state is flushed, and the log is not yet purged.
    FlushAfter,
    /// A snapshot to be sent is pinned.
    SnapshotPinned,
    /// Part of a snapshot was sent.
    SnapshotSending,
    /// A complete snapshot was received.
    SnapshotReceived,
    /// A received snapshot is imported beside the current state.
    SnapshotInstalling,
    /// The imported state is the current one, and consensus does not know yet.
    SnapshotInstalled,
    /// A compaction is applied, and nothing is removed yet.
    CompactionMarked,
    /// Some compacted versions are removed.
    CompactionRemoving,
    /// A learner is added, and the requester has no answer yet.
    MembershipLearnerAdded,
    /// A voter is being added: joint configuration.
    MembershipJointAdding,
    /// A voter is being removed: joint configuration.
    MembershipJointRemoving,
    /// A server id is allocated and not yet returned.
    MembershipIdAllocated,
    /// A member is removed, and the requester has no answer yet.
    MembershipRemoved,
    /// Events are ready to be sent to a watcher.
    WatchBeforeSend,
    /// Part of the history was read for a watcher that is behind.
    WatchCatchingUp,
    /// The quarantine mark is written to its temporary file.
    QuarantineMarking,
    /// A lease has expired and is about to be revoked.
    LeaseRevoking,
}

#[cfg(not(any(debug_assertions, feature = "faults")))]
pub use off::point;
#[cfg(any(debug_assertions, feature = "faults"))]
pub use on::follow;
#[cfg(any(debug_assertions, feature = "faults"))]
pub use on::point;

#[cfg(not(any(debug_assertions, feature = "faults")))]
mod off {
    use super::Failpoint;

    /// Does nothing: this build has no fault injection.
    #[inline(always)]
    pub const fn point(_at: Failpoint) {}
}

#[cfg(any(debug_assertions, feature = "faults"))]
mod on {
    use std::io;
    use std::path::{Path, PathBuf};
    use std::str::FromStr;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use super::Failpoint;

    /// Interval between two checks of the file.
    const LOOK_PERIOD: Duration = Duration::from_millis(20);

    /// Passages left until each failpoint crashes; 0 for never.
    static ARMED: [AtomicU32; Failpoint::ALL.len()] = [const { AtomicU32::new(0) }; Failpoint::ALL.len()];

    impl Failpoint {
        /// All failpoints.
        pub const ALL: [Self; 27] = [
            Self::LogBeforeWrite,
            Self::LogAfterWrite,
            Self::LogAfterSync,
            Self::LogSegmentChange,
            Self::LogPurged,
            Self::VoteBeforePersist,
            Self::VoteAfterPersist,
            Self::ApplyBefore,
            Self::ApplyAfter,
            Self::FlushBefore,
            Self::FlushAfter,
            Self::SnapshotPinned,
            Self::SnapshotSending,
            Self::SnapshotReceived,
            Self::SnapshotInstalling,
            Self::SnapshotInstalled,
            Self::CompactionMarked,
            Self::CompactionRemoving,
            Self::MembershipLearnerAdded,
            Self::MembershipJointAdding,
            Self::MembershipJointRemoving,
            Self::MembershipIdAllocated,
            Self::MembershipRemoved,
            Self::WatchBeforeSend,
            Self::WatchCatchingUp,
            Self::QuarantineMarking,
            Self::LeaseRevoking,
        ];

        /// Name in the file and in the crash message.
        pub fn name(self) -> String {
            let mut name = String::new();
            for letter in format!("{self:?}").chars() {
                if letter.is_ascii_uppercase() && !name.is_empty() {
                    name.push('-');
                }
                name.push(letter.to_ascii_lowercase());
            }
            name
        }

        /// Message of a process that crashes at this failpoint.
        pub fn last_words(self) -> String {
            format!("trireme: crashes at the failpoint {}", self.name())
        }

        fn armed(self) -> &'static AtomicU32 {
            &ARMED[self as usize]
        }
    }

    impl FromStr for Failpoint {
        type Err = String;

        fn from_str(name: &str) -> Result<Self, String> {
            let found = Self::ALL.into_iter().find(|point| point.name() == name);
            found.ok_or_else(|| format!("unknown failpoint `{name}`"))
        }
    }

    /// Passes a failpoint. The process aborts here if it is armed and its count is used up.
    pub fn point(at: Failpoint) {
        if at.armed().load(Ordering::Relaxed) == 0 {
            return;
        }
        let left = at
            .armed()
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if left == Ok(1) {
            eprintln!("{}", at.last_words());
            std::process::abort();
        }
    }

    /// Arms the failpoints listed in the file `path`, now and whenever it changes. Each line has the name of a
    /// failpoint and, optionally, the number of the passage at which it crashes. Without the file none is armed.
    ///
    /// # Errors
    /// The file is invalid, or the watching thread cannot start.
    pub fn follow(path: PathBuf) -> io::Result<()> {
        let mut known = read(&path)?;
        arm(&known)?;
        let look = move || {
            loop {
                pause();
                match read(&path) {
                    Ok(found) if found != known => {
                        if let Err(error) = arm(&found) {
                            eprintln!("trireme: {}: {error}", path.display());
                        }
                        known = found;
                    }
                    Ok(_) => {}
                    Err(error) => eprintln!("trireme: {}: {error}", path.display()),
                }
            }
        };
        std::thread::Builder::new().name("failpoints".into()).spawn(look)?;
        Ok(())
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "a thread of its own, which has nothing else to do"
    )]
    fn pause() {
        std::thread::sleep(LOOK_PERIOD);
    }

    fn read(path: &Path) -> io::Result<String> {
        match std::fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            other => other,
        }
    }

    fn arm(text: &str) -> io::Result<()> {
        let points = parse(text).map_err(io::Error::other)?;
        for point in Failpoint::ALL {
            let passages = points
                .iter()
                .find(|(armed, _)| *armed == point)
                .map_or(0, |(_, passages)| *passages);
            point.armed().store(passages, Ordering::Relaxed);
        }
        Ok(())
    }

    fn parse(text: &str) -> Result<Vec<(Failpoint, u32)>, String> {
        let one = |line: &str| {
            let (name, passages) = line.split_once(' ').unwrap_or((line, "1"));
            let passages = passages.parse().map_err(|error| format!("`{line}`: {error}"))?;
            Ok((name.parse()?, passages))
        };
        text.lines().filter(|line| !line.is_empty()).map(one).collect()
    }
}
