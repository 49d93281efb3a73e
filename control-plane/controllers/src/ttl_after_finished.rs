//! Deletes finished Jobs after their `ttlSecondsAfterFinished`, together with their pods.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{jobs, owners, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{batch::v1::Job, meta::v1::Time};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

use super::garbage_collector::FOREGROUND;

/// Controller that deletes such Jobs.
pub(crate) struct TtlAfterFinished;

impl Controller for TtlAfterFinished {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((_, Some(job))) = change.of::<Job>()
            && expires_at(job).is_some()
        {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let expiring = world.list::<Job>("").filter(|job| expires_at(job).is_some());
        expiring.map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let job = world.get::<Job>(key);
        let Some((job, end)) = job.and_then(|job| Some((job, expires_at(job)?))) else {
            return Outcome::default();
        };
        if times::is_after(end, context.now) {
            return Outcome {
                requeue_at: Some(end),
                ..Outcome::default()
            };
        }
        // The finalizer makes the Job wait until its pods are deleted.
        let mut held = job.clone();
        let finalizers = &mut held.metadata.get_or_insert_default().finalizers;
        let is_held = finalizers.iter().any(|finalizer| finalizer == FOREGROUND);
        finalizers.push(FOREGROUND.to_owned());
        let hold = (!is_held).then(|| Write::UpdateMetadata(Box::new(held)));
        let delete = Write::delete_any_version(job);
        Outcome {
            writes: hold.into_iter().chain([delete]).collect(),
            ..Outcome::default()
        }
    }
}

/// Returns the time at which a finished Job is deleted, or `None` if it is kept or being deleted.
fn expires_at(job: &Job) -> Option<Time> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let finished = jobs::end_of(job)?.last_transition_time?;
    let is_deleted = metadata_of(job).deletion_timestamp.is_some();
    (!is_deleted).then(|| times::plus_seconds(finished, i64::from(seconds)))
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_job;
    use trireme_proto::api::core::v1::Pod;

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn finished_jobs_go_with_their_pods() {
        let mut harness = Harness::new(1, 1);
        harness.run_program(|pod| (metadata_of(pod).name.starts_with("done")).then_some(0));
        for (name, seconds) in [("done-late", Some(30)), ("done-never", None), ("running", Some(0))] {
            let mut job = mk_job("default", name, 1);
            job.spec.as_mut().expect("present").ttl_seconds_after_finished = seconds;
            harness.create(job);
        }
        harness.settle();
        harness.pass_seconds(29);
        assert_eq!((harness.list::<Job>().len(), harness.list::<Pod>().len()), (3, 3));
        harness.pass_seconds(1);
        let left = harness
            .list::<Job>()
            .into_iter()
            .map(|job| metadata_of(job).name.as_str());
        assert_eq!(left.collect::<Vec<_>>(), ["done-never", "running"]);
        assert_eq!(harness.list::<Pod>().len(), 2);
    }
}
