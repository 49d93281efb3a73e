//! Runs the pods of Jobs until enough have succeeded or too many have failed.
//!
//! `pass` tells how each pod is counted exactly once. A key is a Job. A key that starts with `POD` is a pod that has
//! the finalizer of a Job that will not count it: the Job is finished or deleted.

mod backoff;
mod claim;
mod failure_policy;
mod indexes;
mod pass;
mod pods;
mod state;
mod template;
mod verdict;

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{jobs, owners},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{batch::v1::Job, core::v1::Pod};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, Write},
};

/// Prefix of the keys of pods. Names of objects contain no slash.
const POD: &str = "pod/";

/// Controller of Jobs.
pub struct JobController;

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Job>() {
            keys.insert(change.key.clone());
            if new.is_none_or(jobs::is_finished) || old.map(owners::uid_of) != new.map(owners::uid_of) {
                for job in [old, new].into_iter().flatten() {
                    let pods = world.controlled_by::<Pod>(owners::uid_of(job));
                    keys.extend(pods.filter(|pod| claim::is_left_over(world, pod)).map(key_of_pod));
                }
            }
        }
        let Some((old, new)) = change.of::<Pod>() else { return };
        for pod in [old, new].into_iter().flatten() {
            keys.extend(owners::controller_key::<Job>(metadata_of(pod)));
        }
        if let Some(pod) = new {
            keys.extend(claim::adopter(world, pod).map(owners::key_of));
            if claim::is_left_over(world, pod) {
                keys.insert(key_of_pod(pod));
            }
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let unfinished = world.list::<Job>("").filter(|job| !jobs::is_finished(job));
        // The search for an adopter can be costly, so the pod's reconcile does it.
        let is_orphan = |pod: &Pod| jobs::is_tracked(pod) && owners::controller_of(metadata_of(pod)).is_none();
        let left_over = world
            .list::<Pod>("")
            .filter(|pod| is_orphan(pod) || claim::is_left_over(world, pod));
        unfinished
            .map(owners::key_of)
            .chain(left_over.map(key_of_pod))
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        if let Some(pod) = key.name.strip_prefix(POD) {
            let pod = world.get::<Pod>(&ObjectKey::new(key.namespace.as_str(), pod));
            let left_over = pod.filter(|pod| claim::is_left_over(world, pod));
            return Outcome {
                writes: left_over.map(pods::untracked).into_iter().collect(),
                ..Outcome::default()
            };
        }
        match unfinished(world, key) {
            Some(job) => pass::run(world, job, context, None),
            None => Outcome::default(),
        }
    }

    /// Counts pods and checks the Job's limits although it gets no new pods.
    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let (Some(job), true) = (unfinished(world, key), refusal.info.kind == Pod::INFO.kind) else {
            return Outcome::default();
        };
        let (reason, doing) = match refusal.action {
            Action::Create => ("FailedCreate", "creating"),
            Action::Delete => ("FailedDelete", "deleting"),
            Action::Update => return Outcome::default(),
        };
        let message = refusal.message_about(&format!("{}-", metadata_of(job).name));
        let message = format!("Error {doing}: {message}");
        let mut outcome = if refusal.action == Action::Create {
            pass::run(world, job, context, Some(&message))
        } else {
            Outcome::default()
        };
        outcome
            .events
            .push(EventRecord::about(job, EventType::Warning, reason, message));
        outcome
    }
}

fn key_of_pod(pod: &Pod) -> ObjectKey {
    let meta = metadata_of(pod);
    ObjectKey::new(meta.namespace.as_str(), format!("{POD}{}", meta.name))
}

/// Returns the Job if this controller has to do something for it.
fn unfinished<'a>(world: &'a World, key: &ObjectKey) -> Option<&'a Job> {
    world
        .get::<Job>(key)
        .filter(|job| jobs::is_managed_here(job) && !jobs::is_finished(job))
}

/// Deletes a pod in any version: its finalizer may just have been removed.
fn delete(pod: &Pod) -> Write {
    Write::delete_any_version(pod)
}

#[cfg(test)]
mod tests;
