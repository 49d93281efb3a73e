//! Creates and deletes pods to match the number of replicas, for ReplicaSets and ReplicationControllers.
//!
//! One pass adopts and releases pods, then creates missing or deletes surplus ones, then writes the status. It keeps no
//! record of earlier passes, because the world shows its own writes before the next call (I8).

mod backoff;
mod claim;
mod replica_set;
mod replicas;
mod replication_controller;
mod victims;

use std::{collections::BTreeSet, marker::PhantomData};

use trireme_apimachinery::limits::WRITES_PER_RECONCILE;
use trireme_kinds::{
    facts::{owners, pods, pods::Availability, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    apps::v1::ReplicaSet,
    core::v1::{Pod, PodTemplateSpec, ReplicationController},
    meta::v1::Time,
};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, Write},
};

pub(crate) use self::replicas::{Counts, REPLICA_FAILURE, Replicas};
use self::{claim::Claim, victims::victims};
use super::{
    names,
    ownership::{most_pods, obstacle, pod_events, pod_from_template},
};

/// Controller of one kind of owner.
pub struct Replication<K> {
    name: &'static str,
    owner: PhantomData<fn() -> K>,
}

/// Returns the controller of ReplicaSets.
pub fn replica_set() -> Replication<ReplicaSet> {
    Replication {
        name: "replicaset-controller",
        owner: PhantomData,
    }
}

/// Returns the controller of ReplicationControllers.
pub fn replication_controller() -> Replication<ReplicationController> {
    Replication {
        name: "replication-controller",
        owner: PhantomData,
    }
}

impl<K: Replicas> Controller for Replication<K> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<K>().is_some() {
            keys.insert(change.key.clone());
        }
        let Some((old, new)) = change.of::<Pod>() else { return };
        for pod in [old, new].into_iter().flatten() {
            keys.extend(owners::controller_key::<K>(metadata_of(pod)));
        }
        // A pod without a controller affects every owner that could adopt it.
        let Some(pod) = new.filter(|pod| owners::controller_of(metadata_of(*pod)).is_none()) else {
            return;
        };
        for owner in world.list::<K>(&change.key.namespace) {
            if owner.selects(&metadata_of(pod).labels) {
                keys.insert(owners::key_of(owner));
            }
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<K>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(owner) = world.get::<K>(key) else {
            return Outcome::default();
        };
        let mut pass = Pass {
            world,
            owner,
            context,
            outcome: Outcome::default(),
        };
        let closed = is_closed(world, owner);
        let claim = claim::claim(world, owner, closed, &mut pass.outcome);
        if !closed {
            pass.scale(&claim);
        }
        pass.report(&claim);
        pass.outcome
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let (Some(owner), true) = (world.get::<K>(key), refusal.info.kind == Pod::INFO.kind) else {
            return outcome;
        };
        let (reason, doing) = match refusal.action {
            Action::Create => ("FailedCreate", "creating"),
            Action::Delete => ("FailedDelete", "deleting"),
            Action::Update => return outcome,
        };
        let message = refusal.message_about(&name_prefix(owner));
        let mut changed = owner.clone();
        // The refusal ended the pass before it wrote the status, so the counts are written here.
        let claim = claim::claim(world, owner, is_closed(world, owner), &mut Outcome::default());
        changed.set_counts(&counts_of(owner, &claim, context.now).0);
        if changed.set_failure(Some((reason, &message)), context.now) || changed.counts() != owner.counts() {
            outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        }
        let message = format!("Error {doing}: {message}");
        outcome
            .events
            .push(EventRecord::about(owner, EventType::Warning, reason, message));
        outcome
    }
}

/// True if the owner or its namespace is being deleted.
fn is_closed<K: Kind>(world: &World, owner: &K) -> bool {
    owners::is_terminating(owner) || world.is_namespace_closed(&metadata_of(owner).namespace)
}

/// Returns the name prefix for an owner's pods.
fn name_prefix<K: Kind>(owner: &K) -> String {
    format!("{}-", metadata_of(owner).name)
}

/// State of one reconcile.
struct Pass<'a, K> {
    world: &'a World,
    owner: &'a K,
    context: &'a Context,
    outcome: Outcome,
}

impl<K: Replicas> Pass<'_, K> {
    /// Creates or deletes pods, up to the limit for one pass.
    fn scale(&mut self, claim: &Claim<'_>) {
        let wanted = usize::try_from(self.owner.replicas()).unwrap_or(0);
        let have = claim.active.len();
        if have < wanted {
            if let Some(until) = backoff::wait_until(&claim.failed, self.context.now) {
                self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, Some(until));
            } else if let Some(template) = self.owner.template() {
                match obstacle(self.world, template, self.context.now) {
                    Some((message, until)) => self.wait(message, until),
                    None => self.create(template, (wanted - have).min(most_pods(template))),
                }
            }
        } else if have > wanted {
            let count = (have - wanted).min(WRITES_PER_RECONCILE);
            let victims = victims(&claim.active, &self.siblings(), count);
            self.delete(victims);
        }
    }

    /// Waits until pods can stay on the node that the template names.
    fn wait(&mut self, message: String, until: Time) {
        self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, Some(until));
        self.outcome.events.push(EventRecord::about(
            self.owner,
            EventType::Warning,
            "FailedCreate",
            message,
        ));
    }

    /// Returns the active pods of other owners with the same controller. During a rolling update these are the pods of
    /// the other template.
    fn siblings(&self) -> Vec<&Pod> {
        let Some(controller) = owners::controller_of(metadata_of(self.owner)) else {
            return Vec::new();
        };
        let family = self.world.controlled_by::<K>(&controller.uid);
        family
            .filter(|owner| owners::uid_of(*owner) != owners::uid_of(self.owner))
            .flat_map(|owner| self.world.controlled_by::<Pod>(owners::uid_of(owner)))
            .filter(|pod| pods::is_active(pod))
            .collect()
    }

    fn create(&mut self, template: &PodTemplateSpec, count: usize) {
        let meta = metadata_of(self.owner);
        let prefix = name_prefix(self.owner);
        let mut fresh = BTreeSet::new();
        for index in 0..count {
            let name = names::generate(&prefix, self.context.seed, index as u64, |name| {
                fresh.contains(name)
                    || self
                        .world
                        .get::<Pod>(&ObjectKey::new(meta.namespace.as_str(), name))
                        .is_some()
            });
            fresh.insert(name.clone());
            let pod = pod_from_template(self.owner, template, &prefix, name);
            self.outcome.writes.push(Write::Create(Box::new(pod)));
        }
        let names: Vec<String> = fresh.into_iter().collect();
        let events = pod_events(self.owner, "SuccessfulCreate", "Created", &names);
        self.outcome.events.extend(events);
    }

    fn delete(&mut self, pods: Vec<&Pod>) {
        let names: Vec<String> = pods.iter().map(|pod| metadata_of(*pod).name.clone()).collect();
        self.outcome.writes.extend(pods.into_iter().map(Write::delete));
        let events = pod_events(self.owner, "SuccessfulDelete", "Deleted", &names);
        self.outcome.events.extend(events);
    }

    /// Writes the status if it changed.
    fn report(&mut self, claim: &Claim<'_>) {
        let (counts, next_available) = counts_of(self.owner, claim, self.context.now);
        self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, next_available);
        // With the desired number of pods, an earlier failure to create or delete them is over.
        let has_recovered = self.owner.has_failure() && counts.replicas == self.owner.replicas();
        if counts != self.owner.counts() || has_recovered {
            let mut owner = self.owner.clone();
            owner.set_counts(&counts);
            if has_recovered {
                owner.set_failure(None, self.context.now);
            }
            self.outcome.writes.push(Write::UpdateStatus(Box::new(owner)));
        }
    }
}

/// Returns the counts for an owner's status, and the time at which the next pod becomes available.
fn counts_of<K: Replicas>(owner: &K, claim: &Claim<'_>, now: Time) -> (Counts, Option<Time>) {
    let template_labels = owner.template().and_then(|template| template.metadata.as_ref());
    let mut counts = Counts {
        replicas: count(claim.active.len()),
        terminating: count(claim.terminating),
        observed_generation: metadata_of(owner).generation,
        ..Counts::default()
    };
    let mut next_available = None;
    for pod in &claim.active {
        let labels = &metadata_of(*pod).labels;
        let full =
            template_labels.is_none_or(|meta| meta.labels.iter().all(|(name, value)| labels.get(name) == Some(value)));
        counts.fully_labeled += i32::from(full);
        counts.ready += i32::from(pods::is_ready(pod));
        match pods::availability(pod, owner.min_ready_seconds(), now) {
            Availability::NotReady => {}
            Availability::Available => counts.available += 1,
            Availability::From(time) => next_available = times::earlier(next_available, Some(time)),
        }
    }
    (counts, next_available)
}

fn count(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests;
