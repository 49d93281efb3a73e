//! Tests CronJobs together with the controllers of Jobs and of garbage.

use trireme_kinds::testing::{at, mk_job, mk_meta};
use trireme_proto::api::{
    batch::v1::JobTemplateSpec,
    meta::v1::{FieldsV1, ManagedFieldsEntry},
};

use super::*;
use crate::harness::Harness;

/// Seconds from the start of a harness to the next full minute. It starts 20 s after one.
const TO_MINUTE: i64 = 40;

/// Creates the CronJob `tick`, which starts a Job every minute.
fn create(harness: &mut Harness, change: impl FnOnce(&mut CronJobSpec)) {
    let mut template = mk_job("default", "tick", 1).spec.expect("a Job has a spec").template;
    template.as_mut().unwrap().metadata.as_mut().unwrap().labels.clear();
    let job = trireme_proto::api::batch::v1::JobSpec {
        template,
        ..trireme_proto::api::batch::v1::JobSpec::default()
    };
    let mut spec = CronJobSpec {
        schedule: "* * * * *".into(),
        job_template: Some(JobTemplateSpec {
            spec: Some(job),
            ..JobTemplateSpec::default()
        }),
        ..CronJobSpec::default()
    };
    change(&mut spec);
    harness.create(CronJob {
        metadata: Some(mk_meta("default", "tick")),
        spec: Some(spec),
        ..CronJob::default()
    });
}

fn status(harness: &Harness) -> CronJobStatus {
    harness.get::<CronJob>("default", "tick").status.clone().unwrap()
}

/// Names of the Jobs that are not finished.
fn running(harness: &Harness) -> Vec<String> {
    let jobs = harness.list::<Job>().into_iter().filter(|job| !jobs::is_finished(job));
    jobs.map(|job| metadata_of(job).name.clone()).collect()
}

fn created(harness: &Harness) -> usize {
    harness.created.get("jobs").copied().unwrap_or(0)
}

/// Conformance: CronJob should schedule multiple jobs concurrently.
#[test]
fn starts_a_job_at_each_time() {
    let mut harness = Harness::new(1, 1);
    create(&mut harness, |_| {});
    harness.pass_seconds(TO_MINUTE - 1);
    assert_eq!(created(&harness), 0);
    harness.pass_seconds(1);
    let minute = at(TO_MINUTE).seconds / 60;
    assert_eq!(running(&harness), [format!("tick-{minute}")]);
    harness.pass_seconds(60);
    assert_eq!(
        running(&harness),
        [format!("tick-{minute}"), format!("tick-{}", minute + 1)]
    );
    let status = status(&harness);
    assert_eq!(
        (status.active.len(), status.last_schedule_time),
        (2, Some(at(TO_MINUTE + 60)))
    );
    assert_eq!(status.last_successful_time, None);
    let job = harness.get::<Job>("default", &format!("tick-{minute}"));
    assert_eq!(metadata_of(job).annotations[SCHEDULED_TIME], "2023-11-14T22:14:00Z");
}

/// Conformance: CronJob should not schedule new jobs when ForbidConcurrent, and should replace jobs when
/// ReplaceConcurrent.
#[test]
fn policies_for_jobs_that_take_longer() {
    for (policy, count, event) in [("Forbid", 1, "JobAlreadyActive"), ("Replace", 3, "SuccessfulDelete")] {
        let mut harness = Harness::new(1, 2);
        create(&mut harness, |spec| spec.concurrency_policy = policy.into());
        harness.pass_seconds(TO_MINUTE + 120);
        assert_eq!((running(&harness).len(), created(&harness)), (1, count), "{policy}");
        assert!(!harness.messages(event).is_empty(), "{policy}");
        let minute = at(TO_MINUTE).seconds / 60 + i64::try_from(count).unwrap() - 1;
        assert_eq!(running(&harness), [format!("tick-{minute}")]);
        // When the old Job ends, the missed run starts.
        harness.run_program(|_| Some(0));
        harness.settle();
        assert_eq!(created(&harness), if policy == "Forbid" { 2 } else { 3 });
    }
}

/// E2e: CronJob should delete successful and failed finished jobs above the history limits.
#[test]
fn only_some_finished_jobs_are_kept() {
    for (exit_code, kept) in [(0, 3), (1, 1)] {
        let mut harness = Harness::new(1, 3);
        harness.run_program(move |_| Some(exit_code));
        create(&mut harness, |spec| {
            let job = spec.job_template.as_mut().unwrap().spec.as_mut().unwrap();
            job.backoff_limit = Some(0);
        });
        harness.pass_seconds(TO_MINUTE + 5 * 60);
        assert_eq!((created(&harness), harness.list::<Job>().len()), (6, kept));
        let last = (exit_code == 0).then(|| at(TO_MINUTE + 300));
        assert_eq!(
            (status(&harness).active.len(), status(&harness).last_successful_time),
            (0, last)
        );
    }
}

/// Conformance: CronJob should not schedule jobs when suspended. E2e: CronJob should be able to schedule after more than
/// 100 missed schedule.
#[test]
fn after_many_missed_times_one_job_starts() {
    let mut harness = Harness::new(1, 4);
    create(&mut harness, |spec| spec.suspend = Some(true));
    harness.pass_seconds(TO_MINUTE + 101 * 60);
    assert_eq!(created(&harness), 0);
    harness.change::<CronJob>("default", "tick", |cron| {
        cron.spec.as_mut().unwrap().suspend = Some(false);
    });
    harness.settle();
    assert_eq!(
        (created(&harness), harness.messages("TooManyMissedTimes").len()),
        (1, 1)
    );
    assert_eq!(status(&harness).last_schedule_time, Some(at(TO_MINUTE + 101 * 60)));
}

#[test]
fn a_run_that_would_be_too_late_is_missed() {
    let mut harness = Harness::new(1, 5);
    create(&mut harness, |spec| {
        spec.schedule = "0 * * * *".into();
        (spec.suspend, spec.starting_deadline_seconds) = (Some(true), Some(10));
    });
    // The next full hour is 46 minutes and 40 seconds away.
    harness.pass_seconds(46 * 60 + 40 + 11);
    harness.change::<CronJob>("default", "tick", |cron| {
        cron.spec.as_mut().unwrap().suspend = Some(false);
    });
    harness.settle();
    assert_eq!(created(&harness), 0);
    let message = "Missed scheduled time to start a job: Tue, 14 Nov 2023 23:00:00 +0000";
    assert_eq!(harness.messages("MissSchedule"), [message]);
}

/// A changed schedule does not run for a time before the change.
#[test]
fn a_new_schedule_has_no_past() {
    let mut harness = Harness::new(1, 6);
    create(&mut harness, |spec| spec.schedule = "0 0 1 1 *".into());
    harness.pass_seconds(300);
    let now = harness.now;
    harness.change::<CronJob>("default", "tick", |cron| {
        cron.spec.as_mut().unwrap().schedule = "15 22 * * *".into();
        let raw = br#"{"f:spec":{"f:schedule":{}}}"#.to_vec().into();
        cron.metadata.as_mut().unwrap().managed_fields = vec![ManagedFieldsEntry {
            time: Some(now),
            fields_v1: Some(FieldsV1 { raw }),
            ..ManagedFieldsEntry::default()
        }];
    });
    harness.pass_seconds(60);
    assert_eq!(created(&harness), 0);
}

/// Neither does a schedule in another time zone: kubernetes/kubernetes#63371.
#[test]
fn a_new_time_zone_has_no_past() {
    let mut harness = Harness::with(vec![Box::new(CronJobController)], 6);
    create(&mut harness, |spec| spec.schedule = "15 23 * * *".into());
    harness.pass_seconds(300);
    let now = harness.now;
    harness.change::<CronJob>("default", "tick", |cron| {
        // It is 23:18 there.
        cron.spec.as_mut().unwrap().time_zone = Some("Europe/Berlin".into());
        let raw = br#"{"f:spec":{"f:timeZone":{}}}"#.to_vec().into();
        cron.metadata.as_mut().unwrap().managed_fields = vec![ManagedFieldsEntry {
            time: Some(now),
            fields_v1: Some(FieldsV1 { raw }),
            ..ManagedFieldsEntry::default()
        }];
    });
    harness.settle();
    assert_eq!(created(&harness), 0);
}

#[test]
fn what_cannot_run_is_reported() {
    for (schedule, zone, event) in [
        ("0 0 30 2 *", None, "InvalidSchedule"),
        ("often", None, "UnparseableSchedule"),
        ("* * * * *", Some("Europe/Atlantis"), "UnknownTimeZone"),
    ] {
        let mut harness = Harness::with(vec![Box::new(CronJobController)], 7);
        create(&mut harness, |_| {});
        // Validation refuses most of these, but an older release may have stored them.
        let mut cron = harness.get::<CronJob>("default", "tick").clone();
        let spec = cron.spec.as_mut().unwrap();
        (spec.schedule, spec.time_zone) = (schedule.into(), zone.map(str::to_owned));
        harness.put(Box::new(cron));
        harness.pass_seconds(TO_MINUTE + 5);
        assert_eq!((created(&harness), harness.messages(event).len()), (0, 1), "{schedule}");
    }
}

#[test]
fn interrupted_passes_start_no_further_jobs() {
    let run = |seed, disturbed: bool| {
        let mut harness = Harness::new(1, seed);
        harness.run_program(|_| Some(0));
        (harness.lags, harness.stumbles) = (disturbed && seed % 2 == 0, disturbed);
        create(&mut harness, |spec| spec.concurrency_policy = "Replace".into());
        harness.pass_seconds(TO_MINUTE + 5 * 60);
        let kept = harness
            .list::<Job>()
            .into_iter()
            .map(|job| metadata_of(job).name.clone());
        (kept.collect::<Vec<_>>(), status(&harness).last_schedule_time)
    };
    let expected = run(0, false);
    for seed in 1..8 {
        assert_eq!(run(seed, true), expected, "seed {seed}");
    }
}

#[test]
fn a_reconcile_does_not_move_an_interval() {
    let mut harness = Harness::with(vec![Box::new(CronJobController)], 7);
    create(&mut harness, |spec| {
        (spec.schedule, spec.starting_deadline_seconds) = ("@every 10m".into(), Some(10));
    });
    harness.pass_seconds(120);
    harness.change::<CronJob>("default", "tick", |cron| {
        cron.spec.as_mut().unwrap().failed_jobs_history_limit = Some(5);
    });
    harness.pass_seconds(28 * 60);
    assert_eq!(created(&harness), 3);
}

#[test]
fn the_status_follows_the_jobs_while_a_new_one_is_refused() {
    let mut harness = Harness::new(1, 1);
    create(&mut harness, |_| {});
    harness.pass_seconds(TO_MINUTE);
    let name = running(&harness).remove(0);
    harness.delete::<Job>("default", &name, None);
    let key = ObjectKey::new("default", "tick");
    let refusal = Refusal::new((Action::Create, &Job::INFO, key.clone()), "exceeded quota".into());
    let context = Context {
        now: at(TO_MINUTE + 60),
        seed: 0,
    };
    let outcome = CronJobController.on_refusal(&harness.store, &key, &refusal, &context);
    let [Write::UpdateStatus(written)] = outcome.writes.as_slice() else {
        panic!("{:?}", outcome.writes)
    };
    let status = written.downcast_ref::<CronJob>().unwrap().status.clone().unwrap();
    assert_eq!(
        (status.active.len(), status.last_schedule_time),
        (0, Some(at(TO_MINUTE)))
    );
}
