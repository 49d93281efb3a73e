//! Delays an eviction while the node frees disk space. That space may be enough. Pure.

use crate::limits;
use crate::time::Tick;
use std::collections::BTreeSet;

/// Wait for the removal of unused images and of the files of ended pods.
#[derive(Debug, Default)]
pub(crate) struct ReclaimWait {
    until: Tick,
    /// Number of running collections of images.
    collections: usize,
    /// Uids of the pods whose removal has outlasted a wait. They delay no further eviction.
    overdue: BTreeSet<String>,
}

impl ReclaimWait {
    /// Starts the wait of a new shortage.
    pub(crate) fn begin(&mut self, now: Tick) {
        self.until = now.plus(limits::RECLAIM_WAIT);
    }

    /// Starts the wait after an eviction. `freeing` has the uids of the ended pods that had files before it.
    pub(crate) fn note_eviction(&mut self, freeing: BTreeSet<String>, now: Tick) {
        self.overdue = freeing;
        self.begin(now);
    }

    pub(crate) fn begin_collection(&mut self) {
        self.collections += 1;
    }

    pub(crate) fn end_collection(&mut self) {
        self.collections = self.collections.saturating_sub(1);
    }

    /// Returns true while no pod may be evicted for disk space. `freeing` has the uids of the ended pods that have files.
    pub(crate) fn is_waiting(&self, freeing: &BTreeSet<String>, now: Tick) -> bool {
        now < self.until && (self.collections > 0 || !freeing.is_subset(&self.overdue))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uids(uids: &[&str]) -> BTreeSet<String> {
        uids.iter().map(|uid| (*uid).to_owned()).collect()
    }

    #[test]
    fn the_first_eviction_waits_for_images_and_for_finished_pods() {
        let (mut wait, now) = (ReclaimWait::default(), Tick::default());
        wait.begin(now);
        wait.begin_collection();
        assert!(wait.is_waiting(&uids(&[]), now));
        wait.end_collection();
        assert!(wait.is_waiting(&uids(&["finished"]), now));
        assert!(!wait.is_waiting(&uids(&[]), now));
    }

    #[test]
    fn a_slow_removal_is_awaited_and_one_that_hangs_only_once() {
        let (mut wait, start) = (ReclaimWait::default(), Tick::default());
        let (hangs, end) = (uids(&["hangs"]), start.plus(limits::RECLAIM_WAIT));
        wait.begin(start);
        assert!(wait.is_waiting(&hangs, start.plus(limits::EVICTION_WAIT)));
        assert!(!wait.is_waiting(&hangs, end));
        wait.note_eviction(hangs.clone(), end);
        assert!(wait.is_waiting(&uids(&["hangs", "evicted"]), end));
        assert!(!wait.is_waiting(&hangs, end));
    }
}
