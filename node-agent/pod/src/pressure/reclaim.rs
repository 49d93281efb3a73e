//! Delays an eviction while the node frees disk space, which may be enough, or cannot yet tell which pod uses it. Pure.

use std::collections::BTreeSet;
use std::time::Duration;
use trireme_node_base::limits;
use trireme_node_base::time::Tick;

/// Wait for the removal of unused images and of the files of ended pods.
#[derive(Debug, Default)]
pub struct ReclaimWait {
    until: Tick,
    /// Time from which the runtime's sizes of containers are newer than the shortage.
    sized_at: Tick,
    /// Number of running collections of images.
    collections: usize,
    /// Uids of the pods whose removal has outlasted a wait. They delay no further eviction.
    overdue: BTreeSet<String>,
    /// Images that the last collection had to keep for their containers.
    used_images: BTreeSet<String>,
    /// A collection has delayed the next eviction. Only one may, so that pods cannot put it off with changing images.
    has_collected_again: bool,
}

impl ReclaimWait {
    /// Starts the wait of a new shortage. The runtime's sizes of containers can be `size_delay` old.
    pub fn begin(&mut self, now: Tick, size_delay: Duration) {
        self.until = now.plus(limits::RECLAIM_WAIT);
        self.sized_at = now.plus(size_delay);
    }

    /// Notes the images that the first collection of a shortage must keep.
    pub fn note_used_images(&mut self, used: BTreeSet<String>) {
        (self.used_images, self.has_collected_again) = (used, false);
    }

    /// Returns true if images are to be collected before the next eviction, because some have lost their last container.
    pub fn collects_again(&mut self, used: BTreeSet<String>) -> bool {
        if self.has_collected_again || self.used_images.is_subset(&used) {
            return false;
        }
        (self.used_images, self.has_collected_again) = (used, true);
        true
    }

    /// Returns the time until the runtime's sizes of containers are newer than the shortage.
    pub fn until_sized(&self, now: Tick) -> Duration {
        self.sized_at.since(now)
    }

    /// Starts the wait after an eviction. `freeing` has the uids of the ended pods that had files before it.
    pub fn note_eviction(&mut self, freeing: BTreeSet<String>, now: Tick) {
        self.overdue = freeing;
        self.has_collected_again = false;
        self.until = now.plus(limits::RECLAIM_WAIT);
    }

    /// Records that a garbage collection has started.
    pub fn begin_collection(&mut self) {
        self.collections += 1;
    }

    /// Records that a garbage collection has finished.
    pub fn end_collection(&mut self) {
        self.collections = self.collections.saturating_sub(1);
    }

    /// Returns true while no pod may be evicted for disk space. `freeing` has the uids of the ended pods that have files.
    pub fn is_waiting(&self, freeing: &BTreeSet<String>, now: Tick) -> bool {
        let is_freeing = self.collections > 0 || !freeing.is_subset(&self.overdue);
        now < self.sized_at || (now < self.until && is_freeing)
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
        let (mut wait, start) = (ReclaimWait::default(), Tick::default());
        wait.begin(start, limits::LAYER_SIZE_DELAY);
        let now = start.plus(limits::LAYER_SIZE_DELAY);
        wait.begin_collection();
        assert!(wait.is_waiting(&uids(&[]), now));
        wait.end_collection();
        assert!(wait.is_waiting(&uids(&["finished"]), now));
        assert!(!wait.is_waiting(&uids(&[]), now));
    }

    #[test]
    fn the_first_eviction_waits_for_new_sizes_of_containers() {
        let (mut wait, start) = (ReclaimWait::default(), Tick::default());
        wait.begin(start, limits::LAYER_SIZE_DELAY);
        let sized_at = start.plus(wait.until_sized(start));
        assert!(wait.is_waiting(&uids(&[]), sized_at.minus(Duration::from_secs(1))));
        assert!(!wait.is_waiting(&uids(&[]), sized_at));
    }

    #[test]
    fn a_slow_removal_is_awaited_and_one_that_hangs_only_once() {
        let (mut wait, start) = (ReclaimWait::default(), Tick::default());
        let (hangs, end) = (uids(&["hangs"]), start.plus(limits::RECLAIM_WAIT));
        wait.begin(start, limits::LAYER_SIZE_DELAY);
        assert!(wait.is_waiting(&hangs, start.plus(limits::EVICTION_WAIT)));
        assert!(!wait.is_waiting(&hangs, end));
        wait.note_eviction(hangs.clone(), end);
        assert!(wait.is_waiting(&uids(&["hangs", "evicted"]), end));
        assert!(!wait.is_waiting(&hangs, end));
    }

    #[test]
    fn images_of_removed_containers_are_collected_once_before_each_eviction() {
        let mut wait = ReclaimWait::default();
        wait.note_used_images(uids(&["job", "web", "db"]));
        assert!(!wait.collects_again(uids(&["job", "web", "db"])));
        assert!(wait.collects_again(uids(&["web", "db"])));
        assert!(!wait.collects_again(uids(&["db"])));
        wait.note_eviction(uids(&[]), Tick::default());
        assert!(wait.collects_again(uids(&["db"])));
    }
}
