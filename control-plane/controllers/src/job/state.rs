//! The counted state of a Job: its status, and the pods that changed since.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::facts::{owners, pods::ended_at, times};
use trireme_proto::api::{
    batch::v1::{Job, JobSpec, JobStatus},
    core::v1::Pod,
};
use trireme_world::World;

use super::{
    backoff,
    failure_policy::{Effect, effect_of},
    indexes::IndexSet,
    pods::{JobPod, is_indexed, replaces_only_failed},
};

/// State of a Job at the start of a reconcile.
#[derive(Debug)]
pub(super) struct State<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    /// All pods of the Job, sorted by name.
    pub(super) pods: Vec<JobPod<'a>>,
    /// Status to write. Pods that lost their finalizer are in its counters.
    pub(super) status: JobStatus,
    /// Succeeded pods, or indexes, including those that are not in the status yet.
    pub(super) succeeded: i32,
    /// Failed pods, including those that are not in the status yet, without ignored failures.
    pub(super) failed: i32,
    /// Succeeded indexes.
    pub(super) completed_indexes: IndexSet,
    /// Failed indexes, if each index has a limit of its own.
    pub(super) failed_indexes: IndexSet,
}

impl<'a> State<'a> {
    /// Counts the pods of a Job.
    pub(super) fn of(world: &'a World, job: &'a Job, spec: &'a JobSpec) -> Self {
        let pods = world.controlled_by::<Pod>(owners::uid_of(job));
        let mut state = Self {
            job,
            spec,
            pods: pods.map(|pod| JobPod::of(pod, spec)).collect(),
            status: job.status.clone().unwrap_or_default(),
            succeeded: 0,
            failed: 0,
            completed_indexes: IndexSet::default(),
            failed_indexes: IndexSet::default(),
        };
        state.settle();
        state.count();
        if is_indexed(spec) {
            state.count_indexes();
        }
        state
    }

    /// Moves listed pods without a finalizer to the counters.
    fn settle(&mut self) {
        let tracked = self.pods.iter().filter(|pod| pod.is_tracked());
        let tracked: BTreeSet<&str> = tracked.map(JobPod::uid).collect();
        let listed = self.status.uncounted_terminated_pods.get_or_insert_default();
        for (uids, counter) in [
            (&mut listed.succeeded, &mut self.status.succeeded),
            (&mut listed.failed, &mut self.status.failed),
        ] {
            let before = uids.len();
            uids.retain(|uid| tracked.contains(uid.as_str()));
            *counter = counter.saturating_add(size(before - uids.len()));
        }
    }

    fn count(&mut self) {
        let listed = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        let known: BTreeSet<&str> = listed
            .succeeded
            .iter()
            .chain(&listed.failed)
            .map(String::as_str)
            .collect();
        let new = |pod: &&JobPod<'_>| pod.is_countable && !known.contains(pod.uid());
        let succeeded = self.pods.iter().filter(new).filter(|pod| pod.has_succeeded());
        let failed = self
            .pods
            .iter()
            .filter(new)
            .filter(|pod| pod.has_failed && self.counts(pod));
        let (succeeded, failed) = (size(succeeded.count()), size(failed.count()));
        self.succeeded = self.status.succeeded + size(listed.succeeded.len()) + succeeded;
        self.failed = self.status.failed + size(listed.failed.len()) + failed;
    }

    fn count_indexes(&mut self) {
        let completions = self.spec.completions.unwrap_or(0);
        let listed = self.status.uncounted_terminated_pods.clone().unwrap_or_default();
        let succeeded = self
            .pods
            .iter()
            .filter(|pod| pod.is_countable && pod.has_succeeded() && !listed.failed.iter().any(|uid| uid == pod.uid()));
        let new = IndexSet::of(succeeded.filter_map(|pod| pod.index));
        self.completed_indexes = IndexSet::parse(&self.status.completed_indexes, completions).union(&new);
        self.succeeded = self.completed_indexes.len();
        self.status.succeeded = self.succeeded;
        self.status.completed_indexes = self.completed_indexes.to_string();
        let Some(limit) = self.spec.backoff_limit_per_index else {
            return;
        };
        let failed = self.pods.iter().filter(|pod| {
            pod.is_countable
                && pod.has_failed
                && pod.index.is_some_and(|index| !self.completed_indexes.contains(index))
                && self.fails_index(pod, limit)
        });
        let new = IndexSet::of(failed.filter_map(|pod| pod.index));
        let known = self.status.failed_indexes.as_deref().unwrap_or_default();
        self.failed_indexes = IndexSet::parse(known, completions).union(&new);
        self.status.failed_indexes = Some(self.failed_indexes.to_string());
    }

    /// True if the failure of the pod ends its index.
    fn fails_index(&self, pod: &JobPod<'_>, limit: i32) -> bool {
        match effect_of(pod.pod, self.spec.pod_failure_policy.as_ref()) {
            Effect::FailIndex => true,
            Effect::Ignore => false,
            Effect::Count | Effect::FailJob(_) => backoff::counted_failures_before(pod.pod) >= limit,
        }
    }

    /// True if the failure of the pod counts against the limits.
    pub(super) fn counts(&self, pod: &JobPod<'_>) -> bool {
        effect_of(pod.pod, self.spec.pod_failure_policy.as_ref()) != Effect::Ignore
    }

    /// Returns the last failed pod of each index that needs another one. It keeps its finalizer until its replacement
    /// exists, because the replacement continues its count of failures.
    pub(super) fn pods_to_replace(&self) -> BTreeMap<i32, JobPod<'a>> {
        let mut last: BTreeMap<i32, JobPod<'a>> = BTreeMap::new();
        if self.spec.backoff_limit_per_index.is_none() {
            return last;
        }
        let active: BTreeSet<i32> = self.active().filter_map(|pod| pod.index).collect();
        let rank = |pod: &JobPod<'_>| (backoff::failures_before(pod.pod), ended_at(pod.pod).map(times::order));
        for pod in self.pods.iter().filter(|pod| pod.is_countable && pod.has_failed) {
            let Some(index) = pod.index else { continue };
            let is_over = self.completed_indexes.contains(index) || self.failed_indexes.contains(index);
            if is_over || active.contains(&index) {
                continue;
            }
            let newest = last.entry(index).or_insert(*pod);
            if rank(pod) >= rank(newest) {
                *newest = *pod;
            }
        }
        last
    }

    /// Returns the indexes that need no further pod now.
    pub(super) fn taken_indexes(&self) -> IndexSet {
        let waits = replaces_only_failed(self.spec);
        let pods = self.pods.iter();
        let running = pods.filter(|pod| pod.is_active() || (waits && pod.is_ending()));
        let running = IndexSet::of(running.filter_map(|pod| pod.index));
        self.completed_indexes.union(&self.failed_indexes).union(&running)
    }

    /// Returns the pods that are neither finished nor being deleted.
    pub(super) fn active(&self) -> impl Iterator<Item = JobPod<'a>> {
        self.pods.iter().copied().filter(JobPod::is_active)
    }

    /// Returns the number of pods that are being deleted and have not ended.
    pub(super) fn ending(&self) -> i32 {
        size(self.pods.iter().filter(|pod| pod.is_ending()).count())
    }
}

/// Converts a number of pods, which is far below the limit of the type.
pub(super) fn size(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
