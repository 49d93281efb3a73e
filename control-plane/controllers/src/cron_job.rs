//! Creates the Jobs of CronJobs at their times, and deletes old ones.
//!
//! The name of a Job follows from its time, so a second create of the same run does nothing. Only the newest missed time
//! runs.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};
use trireme_apimachinery::{
    cron::Schedule,
    kind_info::api_version,
    limits::{CLOCK_DIFFERENCE_SECONDS, MISSED_TIMES, WRITES_PER_RECONCILE},
};
use trireme_kinds::{
    facts::{jobs, owners, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job},
    core::v1::ObjectReference,
    meta::v1::{ObjectMeta, Time},
};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, Write},
};

/// Annotation of a Job with the time for which it was created. Jobs that users create from the template do not have it.
const SCHEDULED_TIME: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Controller of CronJobs.
pub(crate) struct CronJobController;

impl Controller for CronJobController {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<CronJob>().is_some() {
            keys.insert(change.key.clone());
        }
        let Some((old, new)) = change.of::<Job>() else { return };
        for job in [old, new].into_iter().flatten() {
            keys.extend(owners::controller_key::<CronJob>(metadata_of(job)));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<CronJob>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(cron) = world.get::<CronJob>(key) else {
            return Outcome::default();
        };
        let spec = cron.spec.clone().unwrap_or_default();
        let mut pass = Pass::new(world, cron, context.now);
        pass.follow_jobs();
        pass.delete_old_jobs(&spec);
        let is_closed = owners::is_terminating(cron) || world.is_namespace_closed(&key.namespace);
        if !is_closed && spec.suspend != Some(true) {
            pass.run(world, &spec);
        }
        pass.finish()
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let (reason, doing) = match refusal.action {
            Action::Create => ("FailedCreate", "Error creating job"),
            Action::Delete => ("FailedDelete", "Deleted job"),
            Action::Update => return Outcome::default(),
        };
        let Some(cron) = world.get::<CronJob>(key) else {
            return Outcome::default();
        };
        // The time of the last run stays, so that the refused one is tried again.
        let mut pass = Pass::new(world, cron, context.now);
        pass.follow_jobs();
        pass.tell(EventType::Warning, reason, format!("{doing}: {}", refusal.message));
        pass.finish()
    }
}

/// State of one reconcile.
struct Pass<'a> {
    cron: &'a CronJob,
    jobs: Vec<&'a Job>,
    status: CronJobStatus,
    now: Time,
    outcome: Outcome,
}

impl<'a> Pass<'a> {
    fn new(world: &'a World, cron: &'a CronJob, now: Time) -> Self {
        Self {
            cron,
            jobs: world.controlled_by::<Job>(owners::uid_of(cron)).collect(),
            status: cron.status.clone().unwrap_or_default(),
            now,
            outcome: Outcome::default(),
        }
    }

    /// Updates the running Jobs and the last success in the status.
    fn follow_jobs(&mut self) {
        let known = std::mem::take(&mut self.status.active);
        let by_uid: BTreeMap<&str, &Job> = self.jobs.iter().map(|&job| (owners::uid_of(job), job)).collect();
        for reference in &known {
            match by_uid.get(reference.uid.as_str()) {
                Some(job) => {
                    if let Some(end) = jobs::end_of(job) {
                        let message = format!("Saw completed job: {}, condition: {}", reference.name, end.r#type);
                        self.tell(EventType::Normal, "SawCompletedJob", message);
                    }
                }
                None => {
                    let message = format!("Active job went missing: {}", reference.name);
                    self.tell(EventType::Normal, "MissingJob", message);
                }
            }
        }
        let known: BTreeMap<&str, &ObjectReference> = known.iter().map(|one| (one.uid.as_str(), one)).collect();
        let running = self.jobs.iter().filter(|job| is_running(job));
        let references = running.map(|job| {
            let before = known.get(owners::uid_of(*job)).copied();
            before.cloned().unwrap_or_else(|| reference_to(job))
        });
        self.status.active = references.collect();
        let successes = self.jobs.iter().filter_map(|job| job.status.as_ref()?.completion_time);
        self.status.last_successful_time = successes.fold(self.status.last_successful_time, |last, time| {
            times::later(last, Some(time))
        });
    }

    /// Deletes the oldest finished Jobs above the limits.
    fn delete_old_jobs(&mut self, spec: &CronJobSpec) {
        for (condition, limit) in [
            ("Complete", spec.successful_jobs_history_limit),
            ("Failed", spec.failed_jobs_history_limit),
        ] {
            let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else {
                continue;
            };
            let ended = self.jobs.iter().copied().filter(|job| {
                let end = jobs::end_of(job);
                end.is_some_and(|end| end.r#type == condition) && !owners::is_terminating(*job)
            });
            let mut ended: Vec<&Job> = ended.collect();
            ended.sort_by_key(|job| {
                let start = job.status.as_ref().and_then(|status| status.start_time);
                (start.map(times::order), metadata_of(*job).name.as_str())
            });
            let surplus = ended.len().saturating_sub(limit).min(WRITES_PER_RECONCILE);
            for job in &ended[..surplus] {
                self.delete(job);
            }
        }
    }

    /// Starts the newest missed run, and requests another reconcile for the next one.
    fn run(&mut self, world: &World, spec: &CronJobSpec) {
        let Some((schedule, zone)) = self.schedule(spec) else {
            return;
        };
        let now = self.now.seconds;
        let since = self.last_run(&schedule);
        let scheduled = schedule.last_between(since, now, &zone);
        // An interval counts from its last time, not from now.
        let Some(next) = schedule.next_after(scheduled.unwrap_or(since), &zone) else {
            let message = format!("invalid schedule: {} : it has no time in the next years", spec.schedule);
            return self.tell(EventType::Warning, "InvalidSchedule", message);
        };
        self.requeue_at(next);
        let Some(scheduled) = scheduled else { return };
        if spec
            .starting_deadline_seconds
            .is_some_and(|seconds| scheduled.saturating_add(seconds) < now)
        {
            let missed = Timestamp::from_second(scheduled).unwrap_or_default();
            let missed = missed.strftime("%a, %d %b %Y %H:%M:%S %z");
            let message = format!("Missed scheduled time to start a job: {missed}");
            return self.tell(EventType::Warning, "MissSchedule", message);
        }
        let key = ObjectKey::new(
            metadata_of(self.cron).namespace.as_str(),
            format!("{}-{}", metadata_of(self.cron).name, scheduled.div_euclid(60)),
        );
        if world.get::<Job>(&key).is_some() {
            // An interrupted pass created it.
            self.status.last_schedule_time = Some(time(scheduled));
            return;
        }
        let missed = std::iter::successors(schedule.next_after(since, &zone), |time| {
            schedule.next_after(*time, &zone)
        });
        if missed.take_while(|time| *time <= now).nth(MISSED_TIMES).is_some() {
            let message =
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.tell(EventType::Warning, "TooManyMissedTimes", message);
        }
        if !self.has_room(spec) {
            return;
        }
        let message = format!("Created job {}", key.name);
        self.tell(EventType::Normal, "SuccessfulCreate", message);
        let job = job_from_template(self.cron, spec, key, text_of(scheduled, &zone));
        self.outcome.writes.push(Write::Create(Box::new(job)));
        self.status.last_schedule_time = Some(time(scheduled));
    }

    /// Applies the concurrency policy. Returns true if a Job may start now.
    fn has_room(&mut self, spec: &CronJobSpec) -> bool {
        match spec.concurrency_policy.as_str() {
            "Forbid" if !self.status.active.is_empty() => {
                let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
                self.tell(EventType::Normal, "JobAlreadyActive", message);
                false
            }
            // The new Job starts in the next pass, when the old ones are deleted.
            "Replace" => {
                let running = self.jobs.iter().copied().filter(|job| is_running(job));
                let running: Vec<&Job> = running.filter(|job| !owners::is_terminating(*job)).collect();
                for job in &running {
                    self.delete(job);
                }
                running.is_empty()
            }
            _ => true,
        }
    }

    /// Returns the schedule and its time zone, or reports why there is none. Without a time zone, it is in UTC.
    fn schedule(&mut self, spec: &CronJobSpec) -> Option<(Schedule, TimeZone)> {
        let zone = match &spec.time_zone {
            Some(name) => TimeZoneDatabase::bundled().get(name),
            None => Ok(TimeZone::UTC),
        };
        let zone = match zone {
            Ok(zone) => zone,
            Err(error) => {
                let name = spec.time_zone.as_deref().unwrap_or_default();
                let message = format!("invalid timeZone: {name:?}: {error}");
                self.tell(EventType::Warning, "UnknownTimeZone", message);
                return None;
            }
        };
        match spec.schedule.parse() {
            Ok(schedule) => Some((schedule, zone)),
            Err(error) => {
                let message = format!("unparseable schedule: {:?} : {error}", spec.schedule);
                self.tell(EventType::Warning, "UnparseableSchedule", message);
                None
            }
        }
    }

    /// Returns the time after which runs are missing: the last run or the last change of the schedule. A time in the
    /// future was recorded before the clock was set back.
    fn last_run(&self, schedule: &Schedule) -> i64 {
        let meta = metadata_of(self.cron);
        let latest = self.now.seconds.saturating_add(CLOCK_DIFFERENCE_SECONDS);
        // The time is that of any change by the schedule's manager. Frequent ones must not restart an interval.
        let counts = |time: &Time| time.seconds <= latest && matches!(schedule, Schedule::At(_));
        let changed = meta.managed_fields.iter().filter_map(|entry| entry.time).filter(counts);
        let last = self.status.last_schedule_time.or(meta.creation_timestamp);
        let last = changed.fold(last, |last, time| times::later(last, Some(time)));
        let last = last.unwrap_or(self.now).seconds;
        if last > latest {
            return self.now.seconds - CLOCK_DIFFERENCE_SECONDS;
        }
        last
    }

    fn requeue_at(&mut self, seconds: i64) {
        self.outcome.requeue_at = times::earlier(self.outcome.requeue_at, Some(time(seconds)));
    }

    fn delete(&mut self, job: &Job) {
        self.outcome.writes.push(Write::delete_any_version(job));
        let message = format!("Deleted job {}", metadata_of(job).name);
        self.tell(EventType::Normal, "SuccessfulDelete", message);
    }

    fn tell(&mut self, event_type: EventType, reason: &str, message: impl Into<String>) {
        let event = EventRecord::about(self.cron, event_type, reason, message);
        self.outcome.events.push(event);
    }

    fn finish(mut self) -> Outcome {
        if self.cron.status.as_ref() != Some(&self.status) {
            let mut cron = self.cron.clone();
            // The world has only an excerpt of these.
            cron.metadata.get_or_insert_default().managed_fields.clear();
            cron.status = Some(self.status);
            self.outcome.writes.push(Write::UpdateStatus(Box::new(cron)));
        }
        self.outcome
    }
}

/// True if this controller created the Job and it is not finished.
fn is_running(job: &Job) -> bool {
    metadata_of(job).annotations.contains_key(SCHEDULED_TIME) && !jobs::is_finished(job)
}

fn reference_to(job: &Job) -> ObjectReference {
    let meta = metadata_of(job);
    ObjectReference {
        kind: Job::INFO.kind.to_owned(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        api_version: api_version(&Job::INFO),
        resource_version: meta.resource_version.clone(),
        ..ObjectReference::default()
    }
}

fn job_from_template(cron: &CronJob, spec: &CronJobSpec, key: ObjectKey, scheduled: String) -> Job {
    let template = spec.job_template.clone().unwrap_or_default();
    let given = template.metadata.unwrap_or_default();
    let mut annotations = given.annotations;
    annotations.insert(SCHEDULED_TIME.to_owned(), scheduled);
    let metadata = ObjectMeta {
        namespace: key.namespace,
        name: key.name,
        labels: given.labels,
        annotations,
        owner_references: vec![owners::controller_reference(cron)],
        ..ObjectMeta::default()
    };
    Job {
        metadata: Some(metadata),
        spec: template.spec,
        ..Job::default()
    }
}

fn time(seconds: i64) -> Time {
    Time { seconds, nanos: 0 }
}

/// Returns a time as RFC 3339, with the offset of a time zone.
fn text_of(seconds: i64, zone: &TimeZone) -> String {
    let Ok(timestamp) = Timestamp::from_second(seconds) else {
        return String::new();
    };
    if *zone == TimeZone::UTC {
        return timestamp.to_string();
    }
    timestamp.display_with_offset(zone.to_offset(timestamp)).to_string()
}

#[cfg(test)]
mod tests;
