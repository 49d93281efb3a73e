//! Snapshots being sent, and the part of the log that their receivers still need.
//!
//! After a snapshot, the receiver continues with the log. If the log were purged meanwhile, the receiver would need
//! another snapshot, and under steady writes this would never end. So the log is kept until the receiver has caught up,
//! within limits for time and size.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;
use trireme_kv::limits;

use super::snapshot::PinnedExport;
use super::types::SnapshotMeta;

/// Snapshots being sent.
#[derive(Debug, Default)]
pub(crate) struct OutgoingSnapshots {
    sent: Mutex<Vec<Sent>>,
}

#[derive(Debug)]
struct Sent {
    meta: SnapshotMeta,
    export: Arc<PinnedExport>,
    since: Instant,
    /// Total size of the log at the first review, in bytes.
    log_bytes: Option<u64>,
}

/// Facts about the log for a [`review`](OutgoingSnapshots::review).
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogStatus<'a> {
    /// Last replicated index of each other server; `None` if this server does not lead.
    pub(crate) matched: Option<&'a BTreeMap<u64, u64>>,
    /// Index of the last log entry.
    pub(crate) last_index: u64,
    /// Total bytes appended to the log.
    pub(crate) log_bytes: u64,
    /// Bytes that may be appended while the log is kept.
    pub(crate) log_bytes_max: u64,
}

impl OutgoingSnapshots {
    /// Returns a snapshot with an unfinished transfer, which can be resumed.
    pub(crate) fn wanted(&self) -> Option<(SnapshotMeta, Arc<PinnedExport>)> {
        let sent = self.lock();
        let found = sent.iter().find(|sent| sent.export.is_wanted())?;
        Some((found.meta.clone(), found.export.clone()))
    }

    /// Last entry of the newest snapshot with an unfinished transfer, even to an unreachable server.
    pub(crate) fn sending_index(&self) -> Option<u64> {
        let sent = self.lock();
        let wanted = sent.iter().filter(|sent| sent.export.is_wanted());
        wanted.map(|sent| sent.meta.last_log_id.map_or(0, |id| id.index)).max()
    }

    /// Adds a snapshot that is about to be sent.
    pub(crate) fn add(&self, meta: SnapshotMeta, export: Arc<PinnedExport>) {
        self.lock().push(Sent {
            meta,
            export,
            since: Instant::now(),
            log_bytes: None,
        });
    }

    /// Returns true if the log must be kept.
    pub(crate) fn holds_log(&self) -> bool {
        !self.lock().is_empty()
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    /// Removes snapshots that need not be kept any more. Called periodically.
    pub(crate) fn review(&self, status: LogStatus<'_>, now: Instant) {
        self.lock().retain_mut(|sent| {
            if let Some(matched) = status.matched {
                // A server that was removed meanwhile never finishes its transfer.
                let mut targets = sent.export.targets();
                targets.retain(|target, _| matched.contains_key(target));
            }
            let begun_at = *sent.log_bytes.get_or_insert(status.log_bytes);
            let grown = status.log_bytes.saturating_sub(begun_at);
            let age = now.saturating_duration_since(sent.since);
            if age >= limits::SNAPSHOT_TIMEOUT || grown >= status.log_bytes_max {
                return false;
            }
            let young = age < limits::SNAPSHOT_BEGIN_TIMEOUT;
            is_needed(&sent.export.targets(), status, young) || sent.export.is_wanted()
        });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Sent>> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if a server that has received the snapshot still needs the log behind it.
fn is_needed(targets: &BTreeMap<u64, bool>, status: LogStatus<'_>, young: bool) -> bool {
    let Some(matched) = status.matched else {
        // The current leader sends what is needed.
        return false;
    };
    if targets.is_empty() {
        // The transfer has not started.
        return young;
    }
    targets.iter().filter(|(_, done)| **done).any(|(target, _)| {
        matched
            .get(target)
            .is_some_and(|index| index + limits::CAUGHT_UP_LAG_ENTRIES < status.last_index)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trireme_engine::engine::Engine;

    use super::super::types::{StoredMembership, log_id};
    use super::*;

    fn check(targets: &[(u64, bool)], matched: Option<&[(u64, u64)]>, young: bool) -> bool {
        let matched: Option<BTreeMap<u64, u64>> = matched.map(|matched| matched.iter().copied().collect());
        let status = LogStatus {
            matched: matched.as_ref(),
            last_index: 100_000,
            log_bytes: 0,
            log_bytes_max: 1,
        };
        is_needed(&targets.iter().copied().collect(), status, young)
    }

    #[test]
    fn the_log_is_needed_until_every_receiver_has_caught_up() {
        let behind = 100_000 - limits::CAUGHT_UP_LAG_ENTRIES - 1;
        assert!(check(&[], Some(&[]), true), "the follower may still request it");
        assert!(
            !check(&[], Some(&[]), false),
            "the follower has not requested it in time"
        );
        assert!(check(&[(2, true)], Some(&[(2, behind)]), false));
        assert!(
            !check(&[(2, true)], Some(&[(2, behind + 1)]), false),
            "it has caught up"
        );
        assert!(check(&[(2, true), (3, true)], Some(&[(2, 100_000), (3, 5)]), false));
        assert!(!check(&[(2, true)], Some(&[(3, 5)]), false), "it is no member any more");
        assert!(!check(&[(2, true)], None, false), "another server leads");
    }

    #[tokio::test]
    async fn what_is_held_is_bounded_in_time_and_size() {
        let matched = BTreeMap::from([(2, 1)]);
        let status = |log_bytes: u64| LogStatus {
            matched: Some(&matched),
            last_index: 100_000,
            log_bytes,
            log_bytes_max: 50,
        };
        let outgoing = OutgoingSnapshots::default();
        let begin = async || {
            let export = Arc::new(PinnedExport::start(Arc::new(Engine::in_memory())).await.unwrap());
            let meta = SnapshotMeta {
                last_log_id: Some(log_id(3, 70)),
                last_membership: StoredMembership::default(),
            };
            outgoing.add(meta, export.clone());
            assert_eq!(outgoing.sending_index(), None, "it has yet to begin");
            export.set_begun(2);
            export
        };
        let now = Instant::now();
        let export = begin().await;
        assert_eq!(outgoing.sending_index(), Some(70));
        outgoing.review(status(1_000), now);
        assert!(outgoing.holds_log() && outgoing.wanted().is_some());
        outgoing.review(status(1_049), now);
        assert!(outgoing.holds_log());
        outgoing.review(status(1_050), now);
        assert!(!outgoing.holds_log(), "the log has grown too much");
        drop(export);

        begin().await.set_begun(3);
        outgoing.review(status(0), now);
        assert!(outgoing.holds_log(), "server 2 is still to receive it");
        let removed = LogStatus {
            matched: Some(&BTreeMap::new()),
            ..status(0)
        };
        outgoing.review(removed, now + limits::SNAPSHOT_BEGIN_TIMEOUT * 2);
        assert!(!outgoing.holds_log(), "both receivers were removed");

        begin().await.set_done(2);
        assert_eq!(outgoing.sending_index(), None, "it has come over");
        let late = Instant::now() + limits::SNAPSHOT_TIMEOUT;
        outgoing.review(status(0), late - Duration::from_secs(1));
        assert!(outgoing.holds_log());
        outgoing.review(status(0), late);
        assert!(!outgoing.holds_log(), "it has taken too long");
    }
}
