//! Removes what pods have left that neither the cluster nor the runtime knows any more.

use super::Driver;
use std::collections::BTreeSet;
use tokio::time::Instant;
use trireme_node_base::limits;

impl Driver {
    /// Removes control groups and mounted volumes of unknown pods. They are left if the agent's journal was lost.
    pub(super) fn remove_leftovers_if_due(&mut self) {
        // Before the first list and the first assignments, known pods look unknown.
        if Instant::now() < self.tidy_at || !self.world.is_complete || self.list_taken == 0 {
            return;
        }
        self.tidy_at = Instant::now() + limits::CONTROL_GROUP_CHECK_PERIOD;
        // No pod can begin between this look and the list of known pods, because both are in one step of the loop.
        let known: BTreeSet<String> = self.pods.keys().cloned().collect();
        self.release_unknown_volumes(&known);
        let Some(groups) = self.context.groups.clone() else {
            return;
        };
        let unknown = groups.unknown(&known);
        if !unknown.is_empty() {
            self.tasks
                .spawn(trireme_task::boxed(async move { groups.remove_unknown(unknown).await }));
        }
    }
}
