//! Working copies of one pass, and the writes that result from them.

use std::collections::BTreeMap;

use trireme_apimachinery::limits::{PLANNED_SETS_BYTES, ROLLOUT_RECHECK_SECONDS};
use trireme_kinds::{
    deployment::REVISION,
    facts::{owners, pods, pods::Availability, selectors, times},
    kind::metadata_of,
};
use trireme_proto::{
    Rounding,
    api::{
        apps::v1::{Deployment, DeploymentSpec, DeploymentStatus, ReplicaSet, ReplicaSetSpec},
        core::v1::Pod,
        meta::v1::Time,
    },
};
use trireme_world::{
    World,
    controller::{Context, EventRecord, EventType, Outcome, Write, content_and_structure_bytes},
};

use crate::replication::Replicas;

/// Annotation with the earlier revision numbers of a ReplicaSet that became current again.
pub(super) const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Annotation with the Deployment's size when the ReplicaSet was last scaled.
pub(super) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
/// Annotation with the Deployment's size plus surge when the ReplicaSet was last scaled.
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";

/// State of one pass over a Deployment.
pub(super) struct Plan<'a> {
    pub(super) world: &'a World,
    pub(super) context: &'a Context,
    original: &'a Deployment,
    /// Working copy of the Deployment.
    pub(super) deployment: Deployment,
    /// Working copies of its ReplicaSets, oldest first.
    pub(super) sets: Vec<SetPlan<'a>>,
    /// Index in `sets` of the ReplicaSet with the current template.
    pub(super) current: Option<usize>,
    pub(super) outcome: Outcome,
}

/// Working copy of one ReplicaSet.
pub(super) struct SetPlan<'a> {
    original: Option<&'a ReplicaSet>,
    pub(super) set: ReplicaSet,
    /// Number of pods that are neither finished nor being deleted.
    pub(super) active: i32,
    /// Number of these that are available.
    pub(super) available: i32,
    /// True if the ReplicaSet is to be deleted.
    pub(super) doomed: bool,
}

/// True if the Deployment's selector matches the labels. An empty selector matches nothing.
pub(crate) fn selects(deployment: &Deployment, labels: &BTreeMap<String, String>) -> bool {
    let selector = deployment.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selectors::selects(selector, labels)
}

/// Returns the ReplicaSets with replicas and then those with the highest revisions, up to [`PLANNED_SETS_BYTES`]. A pass copies each of them.
fn newest<'a>(sets: impl Iterator<Item = &'a ReplicaSet>) -> impl Iterator<Item = &'a ReplicaSet> {
    let mut sets: Vec<&ReplicaSet> = sets.collect();
    sets.sort_by_key(|&set| {
        let has_replicas = set.spec.as_ref().is_some_and(|spec| spec.replicas != Some(0));
        (
            has_replicas,
            revision_of(set),
            metadata_of(set).creation_timestamp.map(times::order),
        )
    });
    let mut size_bytes = 0;
    sets.into_iter().rev().take_while(move |&set| {
        let has_room = size_bytes < PLANNED_SETS_BYTES;
        let (content, structure) = content_and_structure_bytes(set);
        size_bytes += content + structure;
        has_room
    })
}

fn revision_of(set: &ReplicaSet) -> i64 {
    let number = metadata_of(set).annotations.get(REVISION);
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

impl<'a> Plan<'a> {
    /// Copies the Deployment and its ReplicaSets.
    pub(super) fn new(world: &'a World, deployment: &'a Deployment, context: &'a Context) -> Self {
        let mut plan = Self {
            world,
            context,
            original: deployment,
            deployment: deployment.clone(),
            sets: Vec::new(),
            current: None,
            outcome: Outcome::default(),
        };
        plan.deployment.spec.get_or_insert_with(DeploymentSpec::default);
        plan.deployment.status.get_or_insert_with(DeploymentStatus::default);
        let owned = world.controlled_by::<ReplicaSet>(owners::uid_of(deployment));
        let sets: Vec<_> = newest(owned)
            .map(|set| SetPlan::existing(world, set, context.now))
            .collect();
        plan.sets = sets;
        plan.sort();
        plan
    }

    /// Adopts matching ReplicaSets without a controller, and releases those that no longer match.
    pub(super) fn claim(&mut self) {
        for plan in &mut self.sets {
            let meta = metadata_of(&plan.set);
            if meta.deletion_timestamp.is_none() && !selects(&self.deployment, &meta.labels) {
                let uid = owners::uid_of(self.original);
                plan.meta().owner_references.retain(|reference| reference.uid != uid);
            }
        }
        let (released, sets) = std::mem::take(&mut self.sets)
            .into_iter()
            .partition(|plan| owners::controller_of(metadata_of(&plan.set)).is_none());
        self.sets = sets;
        for plan in Vec::from_iter(released) {
            plan.write(&mut self.outcome);
        }
        let (world, original) = (self.world, self.original);
        let orphans = world
            .without_controller::<ReplicaSet>(&metadata_of(original).namespace)
            .filter(|&set| !owners::is_terminating(set) && selects(original, &metadata_of(set).labels));
        for set in newest(orphans) {
            let mut plan = SetPlan::existing(world, set, self.context.now);
            plan.meta()
                .owner_references
                .push(owners::controller_reference(original));
            self.sets.push(plan);
        }
        // Ignore ReplicaSets that are being deleted.
        self.sets.retain(|plan| !owners::is_terminating(&plan.set));
        self.sort();
    }

    fn sort(&mut self) {
        self.sets.sort_by_cached_key(|plan| {
            let meta = metadata_of(&plan.set);
            (meta.creation_timestamp.map(times::order), meta.name.clone())
        });
    }

    /// Returns the Deployment's spec.
    pub(super) fn spec(&self) -> &DeploymentSpec {
        self.deployment.spec.as_ref().expect("Plan::new fills it in")
    }

    /// Returns the working copy of the status.
    pub(super) fn status(&mut self) -> &mut DeploymentStatus {
        self.deployment.status.as_mut().expect("Plan::new fills it in")
    }

    /// Returns the stored status.
    pub(super) fn stored_status(&self) -> DeploymentStatus {
        self.original.status.clone().unwrap_or_default()
    }

    /// Returns the desired number of pods.
    pub(super) fn replicas(&self) -> i32 {
        self.spec().replicas.unwrap_or(1)
    }

    /// True if the rollout is paused.
    pub(super) fn paused(&self) -> bool {
        self.spec().paused
    }

    /// True if all old pods must end before new ones start.
    pub(super) fn recreates(&self) -> bool {
        self.spec()
            .strategy
            .as_ref()
            .is_some_and(|strategy| strategy.r#type == "Recreate")
    }

    /// Returns how many pods may exist beyond the desired number.
    pub(super) fn max_surge(&self) -> i32 {
        let surge = if self.recreates() { 0 } else { self.bounds().0 };
        // The sum with the desired number must not overflow. A rollout never uses more than that number anyway.
        match surge.checked_add(self.replicas()) {
            Some(_) => surge,
            None => self.replicas().min(i32::MAX - self.replicas()),
        }
    }

    /// Returns how many of the desired pods may be unavailable.
    pub(super) fn max_unavailable(&self) -> i32 {
        if self.recreates() {
            0
        } else {
            self.bounds().1.min(self.replicas())
        }
    }

    /// Returns surge and unavailability as counts. If both were 0, no step would be possible, so one pod may then be
    /// unavailable.
    fn bounds(&self) -> (i32, i32) {
        let rolling = self
            .spec()
            .strategy
            .as_ref()
            .and_then(|strategy| strategy.rolling_update.as_ref());
        let surge = rolling.and_then(|rolling| rolling.max_surge.as_ref());
        let unavailable = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
        let surge = super::rollout::resolve(surge, self.replicas(), Rounding::Up);
        let unavailable = super::rollout::resolve(unavailable, self.replicas(), Rounding::Down);
        if surge == 0 && unavailable == 0 {
            (0, 1)
        } else {
            (surge, unavailable)
        }
    }

    /// Adds a ReplicaSet to create, and returns its index.
    pub(super) fn add(&mut self, set: ReplicaSet) -> usize {
        self.sets.push(SetPlan {
            original: None,
            set,
            active: 0,
            available: 0,
            doomed: false,
        });
        self.sets.len() - 1
    }

    /// Returns the indexes of ReplicaSets with old templates, oldest first.
    pub(super) fn old(&self) -> Vec<usize> {
        (0..self.sets.len())
            .filter(|place| Some(*place) != self.current)
            .collect()
    }

    /// Scales a ReplicaSet and emits an event.
    pub(super) fn resize(&mut self, place: usize, replicas: i32) {
        let before = self.sets[place].replicas();
        if before == replicas {
            return;
        }
        self.sets[place].spec().replicas = Some(replicas);
        self.tell_size(place, before);
    }

    /// Emits the event of a changed size.
    pub(super) fn tell_size(&mut self, place: usize, before: i32) {
        let after = self.sets[place].replicas();
        let direction = if after > before { "up" } else { "down" };
        let message = format!(
            "Scaled {direction} replica set {} from {before} to {after}",
            metadata_of(&self.sets[place].set).name
        );
        self.outcome.events.push(EventRecord::about(
            self.original,
            EventType::Normal,
            "ScalingReplicaSet",
            message,
        ));
    }

    /// Records the Deployment's size in the annotations of all ReplicaSets with pods.
    pub(super) fn annotate_sizes(&mut self) {
        let desired = self.replicas().to_string();
        let most = (self.replicas() + self.max_surge()).to_string();
        for plan in &mut self.sets {
            if plan.replicas() > 0 {
                let annotations = &mut plan.meta().annotations;
                annotations.insert(DESIRED_REPLICAS.to_owned(), desired.clone());
                annotations.insert(MAX_REPLICAS.to_owned(), most.clone());
            }
        }
    }

    /// Returns the writes: ReplicaSets first, then the Deployment. If its metadata and status both changed, the status
    /// waits for the next pass, which the first write triggers.
    pub(super) fn finish(mut self) -> Outcome {
        if self.sets.iter().any(|plan| plan.active != plan.replicas()) {
            let recheck = times::plus_seconds(self.context.now, ROLLOUT_RECHECK_SECONDS);
            self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, Some(recheck));
        }
        for plan in self.sets {
            plan.write(&mut self.outcome);
        }
        if self.deployment.metadata != self.original.metadata {
            self.outcome.writes.push(Write::Update(Box::new(self.deployment)));
        } else if self.deployment.status.clone().unwrap_or_default() != self.original.status.clone().unwrap_or_default()
        {
            self.outcome.writes.push(Write::UpdateStatus(Box::new(self.deployment)));
        }
        self.outcome
    }
}

impl<'a> SetPlan<'a> {
    fn existing(world: &World, set: &'a ReplicaSet, now: Time) -> Self {
        let mut plan = Self {
            original: Some(set),
            set: set.clone(),
            active: 0,
            available: 0,
            doomed: false,
        };
        // An old ReplicaSet keeps its own value. A greater one of the Deployment would count serving pods as unhealthy.
        let min_ready_seconds = set.min_ready_seconds();
        for pod in world
            .controlled_by::<Pod>(owners::uid_of(set))
            .filter(|pod| pods::is_active(pod))
        {
            plan.active += 1;
            let availability = pods::availability(pod, min_ready_seconds, now);
            plan.available += i32::from(availability == Availability::Available);
        }
        plan
    }

    /// Returns the desired size.
    pub(super) fn replicas(&self) -> i32 {
        self.set.replicas()
    }

    /// Returns the pods that exist or will exist. After a lowered size, the surplus pods still exist for a while.
    pub(super) fn footprint(&self) -> i32 {
        self.replicas().max(self.active)
    }

    /// Returns the available pods that remain at the desired size.
    pub(super) fn kept_available(&self) -> i32 {
        self.replicas().min(self.available)
    }

    /// Returns the working copy of the spec.
    pub(super) fn spec(&mut self) -> &mut ReplicaSetSpec {
        self.set.spec.get_or_insert_with(ReplicaSetSpec::default)
    }

    /// Returns the working copy of the metadata.
    pub(super) fn meta(&mut self) -> &mut trireme_proto::api::meta::v1::ObjectMeta {
        self.set.metadata.get_or_insert_with(Default::default)
    }

    /// Returns the revision number; 0 if there is none.
    pub(super) fn revision(&self) -> i64 {
        revision_of(&self.set)
    }

    fn write(self, outcome: &mut Outcome) {
        let Some(original) = self.original else {
            outcome.writes.push(Write::Create(Box::new(self.set)));
            return;
        };
        if self.doomed {
            outcome.writes.push(Write::delete(original));
        } else if self.set != *original {
            outcome.writes.push(Write::Update(Box::new(self.set)));
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_replica_set;

    use super::*;

    #[test]
    fn a_pass_copies_only_the_newest_of_large_sets() {
        let mut sets = ["9", "10", "8"].map(|revision| {
            let mut set = mk_replica_set("default", revision, 0);
            let annotations = &mut set.metadata.get_or_insert_default().annotations;
            annotations.insert(REVISION.into(), revision.into());
            annotations.insert("note".into(), "x".repeat(PLANNED_SETS_BYTES / 2));
            set
        });
        assert_eq!(newest(sets.iter()).map(revision_of).collect::<Vec<_>>(), [10, 9]);
        sets[2].spec.get_or_insert_default().replicas = Some(1);
        assert_eq!(newest(sets.iter()).map(revision_of).collect::<Vec<_>>(), [8, 10]);
    }
}
