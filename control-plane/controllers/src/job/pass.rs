//! One reconcile of an unfinished Job.
//!
//! Each pod is counted exactly once, wherever the controller is interrupted:
//!
//! 1. The status lists the uid of an ended pod in `uncountedTerminatedPods`.
//! 2. The pod loses its finalizer. Until then it cannot vanish.
//! 3. The counter increases, and the uid leaves the list.
//!
//! One pass does the first two steps, in this order. The next one sees the pods without finalizer and does the third.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::limits::{UNCOUNTED_PODS, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{
        conditions, jobs, owners,
        pods::{is_bound, is_ready, status},
        times,
    },
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    batch::v1::{Job, JobStatus},
    core::v1::Pod,
    meta::v1::Time,
};
use trireme_world::{
    World,
    controller::{Context, EventRecord, EventType, Outcome, Write, within_size},
};

use super::{
    backoff, claim, delete,
    pods::{self, JobPod, is_indexed, replaces_only_failed},
    state::{State, size},
    template,
    verdict::{self, Verdict},
};
use crate::{
    names,
    ownership::{most_pods, obstacle, pod_events},
    replication::REPLICA_FAILURE,
};

const SUSPENDED: &str = "Suspended";

/// Reconciles a Job. `refusal` is the reason if the registry has just refused its pods.
pub(super) fn run(world: &World, job: &Job, context: &Context, refusal: Option<&str>) -> Outcome {
    let claims = claim::claims(world, job);
    let Some(spec) = job.spec.as_ref().filter(|_| claims.is_empty()) else {
        return Outcome {
            writes: claims,
            ..Outcome::default()
        };
    };
    let mut pass = Pass {
        state: State::of(world, job, spec),
        context,
        creates: Vec::new(),
        ownership: Vec::new(),
        deletes: Vec::new(),
        deleted: Vec::new(),
        refusal: None,
        outcome: Outcome::default(),
    };
    if owners::is_terminating(job) {
        pass.let_go();
        return pass.finish();
    }
    pass.start();
    match verdict::of(&pass.state, context.now) {
        Some(verdict) => pass.end(&verdict),
        None => {
            pass.refusal = refusal.map(str::to_owned);
            pass.go_on(
                world,
                refusal.is_none() && !world.is_namespace_closed(&metadata_of(job).namespace),
            );
            pass.outcome.requeue_at = times::earlier(pass.outcome.requeue_at, verdict::deadline(&pass.state));
        }
    }
    pass.finish()
}

struct Pass<'a> {
    state: State<'a>,
    context: &'a Context,
    creates: Vec<Write>,
    ownership: Vec<Write>,
    deletes: Vec<Write>,
    deleted: Vec<JobPod<'a>>,
    /// Reason why missing pods are not created.
    refusal: Option<String>,
    outcome: Outcome,
}

impl<'a> Pass<'a> {
    /// Counts what has ended of a Job that is being deleted, and lets all its pods go.
    fn let_go(&mut self) {
        let tracked = self.state.pods.iter().filter(|pod| pod.is_tracked());
        let tracked: Vec<JobPod<'_>> = tracked.take(UNCOUNTED_PODS).copied().collect();
        self.count(&tracked, false);
    }

    /// Sets the start time of a Job that starts or resumes.
    fn start(&mut self) {
        if self.state.spec.suspend == Some(true) {
            return;
        }
        let now = self.context.now;
        if jobs::true_condition(self.state.job, SUSPENDED).is_some() {
            let conditions = &mut self.state.status.conditions;
            conditions::set(conditions, SUSPENDED, "False", "JobResumed", "Job resumed", now);
            self.tell(EventType::Normal, "Resumed", "Job resumed");
        }
        self.state.status.start_time.get_or_insert(now);
    }

    /// Ends the remaining pods. Those of a failed Job count as failed. The Job finishes when no pod is left to end or to
    /// count.
    fn end(&mut self, verdict: &Verdict) {
        let now = self.context.now;
        let rest = self.state.pods.iter().filter(|pod| pod.is_tracked() || pod.is_active());
        let rest: Vec<JobPod<'_>> = rest.take(UNCOUNTED_PODS).copied().collect();
        let listed = self.state.status.uncounted_terminated_pods.get_or_insert_default();
        let is_counted = rest.is_empty() && listed.succeeded.is_empty() && listed.failed.is_empty();
        let is_over = is_counted && self.state.ending() == 0;
        let (reason, message) = (verdict.reason.as_str(), verdict.message.as_str());
        let conditions = &mut self.state.status.conditions;
        conditions::set(conditions, verdict.announcement(), "True", reason, message, now);
        if is_over {
            conditions::set(conditions, verdict.conclusion(), "True", reason, message, now);
            // It can complete while it is suspended.
            self.state.status.start_time.get_or_insert(now);
            if verdict.is_success {
                self.state.status.completion_time = Some(now);
                self.tell(EventType::Normal, "Completed", "Job completed");
            } else {
                self.tell(EventType::Warning, reason, message);
            }
        }
        self.count(&rest, !verdict.is_success);
        self.delete(rest.into_iter().filter(JobPod::is_active).collect());
    }

    /// Counts ended pods, and deletes surplus or creates missing ones.
    fn go_on(&mut self, world: &World, may_create: bool) {
        let to_replace = self.state.pods_to_replace();
        let waits = |pod: &JobPod<'_>| {
            let kept = pod.index.and_then(|index| to_replace.get(&index));
            kept.is_some_and(|kept| kept.uid() == pod.uid())
        };
        let ended = self.state.pods.iter().filter(|pod| {
            let has_ended = pod.has_succeeded() || pod.has_failed;
            pod.is_tracked() && has_ended && !waits(pod)
        });
        let ended: Vec<JobPod<'_>> = ended.take(UNCOUNTED_PODS).copied().collect();
        self.count(&ended, false);

        let active: Vec<JobPod<'_>> = self.state.active().collect();
        let wanted = self.wanted(active.len());
        let surplus = surplus(&active, wanted, is_indexed(self.state.spec));
        if self.state.spec.suspend == Some(true) {
            self.suspend();
        }
        if !surplus.is_empty() {
            // Without their finalizer, they do not count as failed.
            let tracked = surplus.iter().filter(|pod| pod.is_tracked());
            self.ownership
                .extend(within_size(tracked.map(|pod| pods::untracked(pod.pod))));
            self.delete(surplus);
            return;
        }
        // An interrupted pass can have taken the finalizer of a pod that is needed again.
        let untracked = active.iter().filter(|pod| !pod.is_tracked());
        self.ownership
            .extend(within_size(untracked.map(|pod| pods::tracked(pod.pod))));
        if may_create {
            self.create(world, wanted.saturating_sub(active.len()), &to_replace);
        }
    }

    /// Returns how many pods should run.
    fn wanted(&self, active: usize) -> usize {
        let spec = self.state.spec;
        let parallelism = spec.parallelism.unwrap_or(1);
        let wanted = match spec.completions {
            _ if spec.suspend == Some(true) => 0,
            Some(completions) => parallelism.min(completions - self.state.succeeded),
            // After the first success, the others end by themselves.
            None if self.state.succeeded > 0 => return active,
            None => parallelism,
        };
        usize::try_from(wanted).unwrap_or(0)
    }

    /// Reports the suspension. The start time is set again when the Job resumes, and the deadline counts from there.
    fn suspend(&mut self) {
        let now = self.context.now;
        self.state.status.start_time = None;
        let conditions = &mut self.state.status.conditions;
        if conditions::set(conditions, SUSPENDED, "True", "JobSuspended", "Job suspended", now) {
            self.tell(EventType::Normal, "Suspended", "Job suspended");
        }
    }

    /// Does the first two steps for some pods. `all_failed` counts pods as failed that still run.
    fn count(&mut self, batch: &[JobPod<'a>], all_failed: bool) {
        let mut listed = self.state.status.uncounted_terminated_pods.take().unwrap_or_default();
        let known: BTreeSet<String> = listed.succeeded.iter().chain(&listed.failed).cloned().collect();
        let tracked = batch.iter().filter(|pod| pod.is_tracked());
        let writes = tracked.clone().map(|pod| pods::untracked(pod.pod));
        self.ownership.extend(within_size(writes));
        for pod in tracked {
            if !pod.is_countable || known.contains(pod.uid()) {
                continue;
            }
            if pod.has_succeeded() {
                // The list of completed indexes has the others.
                if !is_indexed(self.state.spec) {
                    listed.succeeded.push(pod.uid().to_owned());
                }
            } else if (pod.has_failed || all_failed) && self.state.counts(pod) {
                listed.failed.push(pod.uid().to_owned());
            }
        }
        self.state.status.uncounted_terminated_pods = Some(listed);
    }

    fn delete(&mut self, pods: Vec<JobPod<'a>>) {
        if pods.is_empty() {
            return;
        }
        let names: Vec<String> = pods.iter().map(|pod| metadata_of(pod.pod).name.clone()).collect();
        let events = pod_events(self.state.job, "SuccessfulDelete", "Deleted", &names);
        self.outcome.events.extend(events);
        self.deletes.extend(pods.iter().map(|pod| delete(pod.pod)));
        self.deleted.extend(pods);
    }

    /// Creates up to `missing` pods, unless earlier failures delay them.
    fn create(&mut self, world: &World, missing: usize, to_replace: &BTreeMap<i32, JobPod<'a>>) {
        let waits = replaces_only_failed(self.state.spec);
        let ending = if waits { self.state.ending() } else { 0 };
        let missing = missing.saturating_sub(usize::try_from(ending).unwrap_or(0));
        if missing == 0 {
            return;
        }
        let template = self.state.spec.template.as_ref();
        if let Some((message, until)) = template.and_then(|template| obstacle(world, template, self.context.now)) {
            self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, Some(until));
            self.tell(EventType::Warning, "FailedCreate", &message);
            self.refusal = Some(message);
        } else {
            let most = template.map_or(WRITES_PER_RECONCILE, most_pods);
            let (places, delay) = self.places(missing.min(most), to_replace);
            self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, delay);
            self.create_at(world, &places, to_replace);
        }
    }

    /// Returns up to `missing` places where pods may start now: an index, or `None` without indexes. Also returns when
    /// others may start.
    fn places(&self, missing: usize, to_replace: &BTreeMap<i32, JobPod<'a>>) -> (Vec<Option<i32>>, Option<Time>) {
        let (spec, now) = (self.state.spec, self.context.now);
        if spec.backoff_limit_per_index.is_none() {
            let delay = backoff::of_job(&self.state, now);
            if delay.is_some() {
                return (Vec::new(), delay);
            }
        }
        if !is_indexed(spec) {
            return (vec![None; missing], None);
        }
        let mut delay = None;
        let may_start = |index: &i32| {
            let last = to_replace.get(index);
            let until = last.and_then(|last| backoff::of_index(last.pod, now));
            delay = times::earlier(delay, until);
            until.is_none()
        };
        let taken = self.state.taken_indexes();
        let open = taken.missing(spec.completions.unwrap_or(0)).filter(may_start);
        let places = open.take(missing).map(Some).collect();
        (places, delay)
    }

    /// Creates one pod for each place: an index, or `None` without indexes.
    fn create_at(&mut self, world: &World, places: &[Option<i32>], to_replace: &BTreeMap<i32, JobPod<'a>>) {
        let (job, spec) = (self.state.job, self.state.spec);
        let (Some(pod_template), false) = (&spec.template, places.is_empty()) else {
            return;
        };
        let namespace = metadata_of(job).namespace.as_str();
        let mut fresh: BTreeSet<String> = BTreeSet::new();
        for (number, index) in (0_u64..).zip(places) {
            let prefix = template::name_prefix(job, *index);
            let name = names::generate(&prefix, self.context.seed, number, |name| {
                fresh.contains(name) || world.get::<Pod>(&ObjectKey::new(namespace, name)).is_some()
            });
            fresh.insert(name.clone());
            let mut pod = template::pod(job, pod_template, name);
            if let Some(index) = *index {
                let replaced = to_replace.get(&index).map(|replaced| replaced.pod);
                template::set_index(&mut pod, job, spec, index, replaced);
            }
            self.creates.push(Write::Create(Box::new(pod)));
        }
        let names: Vec<String> = fresh.into_iter().collect();
        let events = pod_events(job, "SuccessfulCreate", "Created", &names);
        self.outcome.events.extend(events);
    }

    fn tell(&mut self, event_type: EventType, reason: &str, message: &str) {
        let event = EventRecord::about(self.state.job, event_type, reason, message);
        self.outcome.events.push(event);
    }

    /// Puts the writes in their order. New pods come first, so that a status never reports pods that were refused. Pods
    /// are deleted last, when they no longer count.
    fn finish(mut self) -> Outcome {
        let mut status = self.counted_status();
        let (known, now) = (&mut status.conditions, self.context.now);
        match &self.refusal {
            Some(why) => conditions::set(known, REPLICA_FAILURE, "True", "FailedCreate", why, now),
            None => conditions::remove(known, REPLICA_FAILURE),
        };
        let mut writes = self.creates;
        if self.state.job.status.as_ref() != Some(&status) {
            let mut job = self.state.job.clone();
            job.status = Some(status);
            writes.push(Write::UpdateStatus(Box::new(job)));
        }
        writes.append(&mut self.ownership);
        writes.append(&mut self.deletes);
        self.outcome.writes = writes;
        self.outcome
    }

    /// Returns the status with the numbers of pods as they will be after the writes.
    fn counted_status(&self) -> JobStatus {
        let active: Vec<JobPod<'_>> = self.state.active().collect();
        let ready = |pods: &[JobPod<'_>]| pods.iter().filter(|pod| is_ready(pod.pod)).count();
        // Pods that were never bound vanish at once.
        let ending = self.deleted.iter().filter(|pod| is_bound(pod.pod)).count();
        JobStatus {
            active: size(active.len() + self.creates.len() - self.deleted.len()),
            ready: Some(size(ready(&active) - ready(&self.deleted))),
            terminating: Some(self.state.ending() + size(ending)),
            ..self.state.status.clone()
        }
    }
}

/// Returns the pods to delete: those with the index of another pod or without a valid one, then as many as are too many.
/// Pods that an interrupted pass chose go first, then those that have come less far.
fn surplus<'a>(active: &[JobPod<'a>], wanted: usize, is_indexed: bool) -> Vec<JobPod<'a>> {
    let progress = |pod: &JobPod<'_>| {
        let phase = &status(pod.pod).phase;
        let created = metadata_of(pod.pod).creation_timestamp.map(times::order);
        let progress = (
            pod.is_tracked(),
            is_bound(pod.pod),
            phase == "Running",
            is_ready(pod.pod),
        );
        (progress, std::cmp::Reverse(created))
    };
    let mut sorted = active.to_vec();
    sorted.sort_by_cached_key(progress);
    let mut indexes = BTreeSet::new();
    // Of several pods with one index, the one that has come furthest stays.
    let (mut surplus, mut rest): (Vec<JobPod<'_>>, Vec<JobPod<'_>>) = sorted
        .into_iter()
        .rev()
        .partition(|pod| is_indexed && pod.index.is_none_or(|index| !indexes.insert(index)));
    while active.len() - surplus.len() > wanted {
        surplus.extend(rest.pop());
    }
    surplus.truncate(WRITES_PER_RECONCILE);
    surplus
}
