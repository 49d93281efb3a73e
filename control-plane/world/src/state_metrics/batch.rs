//! Metrics of Jobs and CronJobs.

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::batch::v1::{CronJob, Job};

use super::family::{Family, Samples, family};

pub(super) const JOBS: &[Family<Job>] = &[
    family("kube_job_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family("kube_job_owner", "Owners.", |object, out| {
        out.owners(metadata_of(object));
    }),
    family(
        "kube_job_spec_completions",
        "Number of pods that must succeed.",
        |object, out| {
            out.number(object.spec.as_ref().and_then(|spec| spec.completions));
        },
    ),
    family(
        "kube_job_status_active",
        "Number of pending and running pods.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.active));
        },
    ),
    family(
        "kube_job_status_succeeded",
        "Number of pods that succeeded.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.succeeded));
        },
    ),
    family(
        "kube_job_status_failed",
        "Number of pods that failed.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.failed));
        },
    ),
    family("kube_job_status_start_time", "Time of the start.", |object, out| {
        out.time(object.status.as_ref().and_then(|status| status.start_time));
    }),
    family(
        "kube_job_status_completion_time",
        "Time of the completion.",
        |object, out| {
            out.time(object.status.as_ref().and_then(|status| status.completion_time));
        },
    ),
    family(
        "kube_job_complete",
        "Status of the condition Complete.",
        |object, out| {
            condition(object, "Complete", out);
        },
    ),
    family("kube_job_failed", "Status of the condition Failed.", |object, out| {
        condition(object, "Failed", out);
    }),
];

pub(super) const CRON_JOBS: &[Family<CronJob>] = &[
    family("kube_cronjob_created", "Time of creation.", |object, out| {
        out.time(metadata_of(object).creation_timestamp);
    }),
    family("kube_cronjob_info", "Schedule and policy.", |object, out| {
        if let Some(spec) = &object.spec {
            let facts = [
                ("schedule", spec.schedule.as_str()),
                ("concurrency_policy", spec.concurrency_policy.as_str()),
            ];
            out.add(&facts, 1);
        }
    }),
    family(
        "kube_cronjob_spec_suspend",
        "1 if no Jobs are started.",
        |object, out| {
            out.number(object.spec.as_ref().and_then(|spec| spec.suspend));
        },
    ),
    family(
        "kube_cronjob_status_active",
        "Number of running Jobs.",
        |object, out| {
            out.number(object.status.as_ref().map(|status| status.active.len() as i64));
        },
    ),
    family(
        "kube_cronjob_status_last_schedule_time",
        "Time for which the last Job was started.",
        |object, out| {
            out.time(object.status.as_ref().and_then(|status| status.last_schedule_time));
        },
    ),
    family(
        "kube_cronjob_status_last_successful_time",
        "Time at which a Job last succeeded.",
        |object, out| {
            out.time(object.status.as_ref().and_then(|status| status.last_successful_time));
        },
    ),
];

fn condition(job: &Job, condition_type: &str, out: &mut Samples) {
    let mut conditions = job.status.iter().flat_map(|status| &status.conditions);
    if let Some(found) = conditions.find(|found| found.r#type == condition_type) {
        out.condition(&[], "condition", &found.status);
    }
}
