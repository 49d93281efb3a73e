//! Deletes old ReplicaSets beyond the revision history limit.

use trireme_apimachinery::limits::DEFAULT_REVISION_HISTORY;
use trireme_kinds::kind::metadata_of;

use super::plan::Plan;

impl Plan<'_> {
    /// Marks the oldest empty ReplicaSets beyond the limit for deletion, once the rollout is complete.
    pub(super) fn clean_up(&mut self) {
        if !self.is_complete() {
            return;
        }
        let keep = usize::try_from(self.spec().revision_history_limit.unwrap_or(DEFAULT_REVISION_HISTORY)).unwrap_or(0);
        let old = self.old();
        let surplus = old.len().saturating_sub(keep);
        let mut empty: Vec<usize> = old
            .into_iter()
            .filter(|place| {
                let plan = &self.sets[*place];
                let status = plan.set.status.clone().unwrap_or_default();
                let observed = status.observed_generation >= metadata_of(&plan.set).generation;
                plan.replicas() == 0 && plan.active == 0 && status.replicas == 0 && observed
            })
            .collect();
        empty.sort_by_key(|place| self.sets[*place].revision());
        for place in empty.into_iter().take(surplus) {
            self.sets[place].doomed = true;
        }
    }
}
