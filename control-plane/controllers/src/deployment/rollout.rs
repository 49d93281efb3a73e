//! Moves replicas from the old templates to the current one.
//!
//! Two bounds hold at every step: at most `replicas + maxSurge` pods exist, and at least `replicas - maxUnavailable`
//! are available. They are checked against the pods that exist, not against a status.

use trireme_kinds::{
    facts::{owners, pods},
    kind::metadata_of,
};
use trireme_proto::{
    Rounding,
    api::{apps::v1::ReplicaSet, core::v1::Pod, meta::v1::IntOrString},
};

use super::plan::Plan;
use crate::replication::Replicas;

/// Converts a bound to a count. A percentage is of `replicas`, rounded up or down. The default is 25%.
pub(super) fn resolve(bound: Option<&IntOrString>, replicas: i32, rounding: Rounding) -> i32 {
    let default = IntOrString::from("25%");
    // Validation rejects invalid percentages. If one is stored anyway, it allows no step.
    bound
        .unwrap_or(&default)
        .resolve(replicas, rounding)
        .unwrap_or(0)
        .max(0)
}

impl Plan<'_> {
    /// Performs one step of a rolling update.
    pub(super) fn roll(&mut self) {
        self.sync_revision();
        if self.current.is_none() {
            // It can be refused, so the old ones shrink only when it exists.
            self.create_current(self.room().min(self.replicas()));
            return;
        }
        self.grow_current();
        self.shrink_unhealthy();
        self.shrink_old();
    }

    /// Returns how many pods may be added.
    fn room(&self) -> i32 {
        let footprint: i32 = self.sets.iter().map(super::plan::SetPlan::footprint).sum();
        (self.replicas().saturating_add(self.max_surge()) - footprint).max(0)
    }

    fn grow_current(&mut self) {
        let Some(place) = self.current else { return };
        let (size, wanted) = (self.sets[place].replicas(), self.replicas());
        if size > wanted {
            self.resize(place, wanted);
        } else if size < wanted {
            self.resize(place, size + self.room().min(wanted - size));
        }
    }

    /// Removes unavailable pods of old templates. While the new pods are unavailable too, as many pods as desired stay,
    /// because the old ones may recover.
    fn shrink_unhealthy(&mut self) {
        let total: i32 = self.sets.iter().map(super::plan::SetPlan::replicas).sum();
        let new_unavailable = self.current.map_or(0, |place| {
            let current = &self.sets[place];
            current.replicas() - current.kept_available()
        });
        let mut spare = total - (self.replicas() - self.max_unavailable()) - new_unavailable;
        for place in self.old() {
            let plan = &self.sets[place];
            let step = (plan.replicas() - plan.kept_available()).min(spare);
            if step > 0 {
                spare -= step;
                let size = plan.replicas() - step;
                self.resize(place, size);
            }
        }
    }

    /// Removes pods of old templates as long as enough available ones remain.
    fn shrink_old(&mut self) {
        let available: i32 = self.sets.iter().map(super::plan::SetPlan::kept_available).sum();
        let mut spare = available - (self.replicas() - self.max_unavailable());
        for place in self.old() {
            let size = self.sets[place].replicas();
            let step = size.min(spare);
            if step > 0 {
                spare -= step;
                self.resize(place, size - step);
            }
        }
    }

    /// Performs one step of the strategy Recreate: first remove all old pods, then create new ones.
    pub(super) fn recreate(&mut self) {
        self.sync_revision();
        for place in self.old() {
            self.resize(place, 0);
        }
        if self.old_pods_left() || self.old_pods_may_come() {
            return;
        }
        let wanted = self.replicas();
        match self.current {
            Some(place) => self.resize(place, wanted),
            None => self.create_current(wanted),
        }
    }

    /// True if an old ReplicaSet has not yet seen its size 0. A pod that it is creating is not in the world yet.
    fn old_pods_may_come(&self) -> bool {
        let stored = |place: usize| self.world.get::<ReplicaSet>(&owners::key_of(&self.sets[place].set));
        let mut old = self.old().into_iter().filter_map(stored);
        old.any(|set| set.replicas() > 0 || set.counts().observed_generation < metadata_of(set).generation)
    }

    /// True if a pod of an old or terminating ReplicaSet has not ended yet, even if it is being deleted.
    fn old_pods_left(&self) -> bool {
        let owned = self.world.controlled_by::<ReplicaSet>(owners::uid_of(&self.deployment));
        let terminating = owned.filter(|set| owners::is_terminating(*set));
        let old = self.old().into_iter().map(|place| &self.sets[place].set);
        old.chain(terminating).any(|set| {
            let uid = owners::uid_of(set);
            self.world.controlled_by::<Pod>(uid).any(|pod| !pods::is_finished(pod))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_resolved_as_documented() {
        use Rounding::{Down, Up};
        let text = |text: &str| Some(IntOrString::from(text));
        for (bound, replicas, rounding, expected) in [
            (None, 10, Up, 3),
            (None, 10, Down, 2),
            (Some(IntOrString::from(2)), 10, Up, 2),
            (Some(IntOrString::from(-2)), 10, Up, 0),
            (text("30%"), 5, Up, 2),
            (text("30%"), 5, Down, 1),
            (text("100%"), 7, Down, 7),
            (text("0%"), 7, Up, 0),
            (text("nonsense"), 7, Up, 0),
        ] {
            assert_eq!(
                resolve(bound.as_ref(), replicas, rounding),
                expected,
                "{bound:?} of {replicas}"
            );
        }
    }
}
