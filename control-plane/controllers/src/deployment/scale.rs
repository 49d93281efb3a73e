//! Distributes a changed size over the ReplicaSets of an unfinished rollout, in proportion.

use trireme_kinds::kind::metadata_of;

use super::plan::{DESIRED_REPLICAS, MAX_REPLICAS, Plan};

impl Plan<'_> {
    /// True if the Deployment's size changed since its ReplicaSets were last scaled.
    pub(super) fn is_scaling(&self) -> bool {
        let replicas = self.replicas();
        self.sets.iter().filter(|plan| plan.replicas() > 0).any(|plan| {
            let annotations = &metadata_of(&plan.set).annotations;
            let desired = annotations
                .get(DESIRED_REPLICAS)
                .and_then(|number| number.parse::<i32>().ok());
            desired.is_some_and(|desired| desired != replicas)
        })
    }

    /// Scales the ReplicaSets to the new size.
    pub(super) fn follow_size(&mut self) {
        let wanted = self.replicas();
        if let Some(place) = self.only_active() {
            self.resize(place, wanted);
            return;
        }
        let saturated = self.current.is_some_and(|place| {
            let current = &self.sets[place];
            let desired = metadata_of(&current.set)
                .annotations
                .get(DESIRED_REPLICAS)
                .and_then(|text| text.parse().ok());
            current.replicas() == wanted && current.available >= wanted && desired == Some(wanted)
        });
        if saturated {
            for place in self.old() {
                self.resize(place, 0);
            }
        } else if !self.recreates() && self.is_scaling() {
            // A paused rollout stays as it is, though more pods may exist.
            self.share();
        }
    }

    /// Returns the only ReplicaSet with replicas. If none has any, returns the current or newest one.
    fn only_active(&self) -> Option<usize> {
        let mut active = (0..self.sets.len()).filter(|place| self.sets[*place].replicas() > 0);
        match (active.next(), active.next()) {
            (Some(place), None) => Some(place),
            (None, _) => self.current.or_else(|| self.sets.len().checked_sub(1)),
            (Some(_), Some(_)) => None,
        }
    }

    /// Distributes the difference in proportion to the sizes. The largest ReplicaSet takes the rounding error.
    fn share(&mut self) {
        let wanted = self.replicas();
        let allowed = if wanted > 0 { wanted + self.max_surge() } else { 0 };
        let total: i32 = self.sets.iter().map(super::plan::SetPlan::replicas).sum();
        let difference = allowed - total;
        let mut places: Vec<usize> = (0..self.sets.len())
            .filter(|place| self.sets[*place].replicas() > 0)
            .collect();
        // Largest first. Among equals, the newest first when growing, and the oldest first when shrinking.
        places.sort_by_key(|place| {
            let age = if difference > 0 { usize::MAX - place } else { *place };
            (std::cmp::Reverse(self.sets[*place].replicas()), age)
        });
        let mut left = difference;
        let mut sizes: Vec<(usize, i32)> = Vec::new();
        for place in places {
            let share = self.proportion(place, allowed);
            let step = if difference > 0 {
                share.clamp(0, left.max(0))
            } else {
                share.clamp(left.min(0), 0)
            };
            left -= step;
            sizes.push((place, self.sets[place].replicas() + step));
        }
        for (place, mut size) in sizes {
            if left != 0 {
                let step = left.max(-size);
                size += step;
                left -= step;
            }
            self.resize(place, size);
        }
    }

    /// Returns the change of a ReplicaSet that keeps its share of the total.
    fn proportion(&self, place: usize, allowed: i32) -> i32 {
        let plan = &self.sets[place];
        let before = metadata_of(&plan.set)
            .annotations
            .get(MAX_REPLICAS)
            .and_then(|text| text.parse::<i64>().ok());
        let before = before
            .filter(|before| *before > 0)
            .unwrap_or_else(|| i64::from(allowed.max(1)));
        let size = i64::from(plan.replicas());
        // Rounds to the nearest integer.
        let scaled = (size * i64::from(allowed) + before / 2) / before;
        i32::try_from(scaled - size).unwrap_or(0)
    }
}
