//! Explains why a workload has fewer pods than it should, from the pods that it controls.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use trireme_apimachinery::{cron::Schedule, limits::EXPLAINED_NAMES_MAX};
use trireme_kinds::{
    facts::{conditions, owners, pods},
    human::duration_between,
    kind::metadata_of,
};
use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    autoscaling::v2::HorizontalPodAutoscaler,
    batch::v1::{CronJob, Job},
    core::v1::{Pod, ReplicationController},
    meta::v1::Time,
};
use trireme_schema::text::{counted, number};
use trireme_world::World;

use super::{
    Explanation,
    pods::{Group, groups},
    scheduling::Verdicts,
    text, title,
};

/// Numbers of a workload's pods.
#[derive(Default)]
struct Counts {
    wanted: i32,
    available: i32,
    /// Pods that a rolling update still has to replace.
    outdated: i32,
    /// Available pods of a Deployment's earlier revisions. The other numbers leave them out.
    old: i32,
    is_observed: bool,
}

impl Counts {
    /// `1 of 3 new pods is available, and 2 old ones still serve`
    fn describe(&self) -> String {
        let share = |noun| text::share(self.available, self.wanted, noun);
        match (self.old, self.outdated) {
            (0, 0) => format!("{} available", share("pod")),
            (0, 1) => format!("{} available, and 1 still has the previous revision", share("pod")),
            (0, old) => format!("{} available, and {old} still have the previous revision", share("pod")),
            (1, _) => format!("{} available, and 1 old one still serves", share("new pod")),
            (old, _) => format!("{} available, and {old} old ones still serve", share("new pod")),
        }
    }
}

/// Explains the pods of a workload.
fn of_pods<'w>(counts: &Counts, pods: impl Iterator<Item = &'w Pod>, verdicts: &Verdicts<'_>) -> Explanation {
    let wanted = counts.wanted;
    if !counts.is_observed {
        return Explanation::new("has changed, and its controller has not looked at it yet")
            .help("`trireme cluster status` shows whether a server leads");
    }
    if wanted == 0 {
        return Explanation::new("has no pods, because it is scaled to 0");
    }
    if counts.available >= wanted && counts.outdated <= 0 {
        return Explanation::new(format!("is complete: {}", counts.describe()));
    }
    let active: Vec<&Pod> = pods.filter(|pod| pods::is_active(pod)).collect();
    let groups = groups(active.iter().copied(), verdicts);
    let mut answer = Explanation::new(format!(
        "is not complete: {}{}",
        counts.describe(),
        groups.first().map_or(String::new(), |group| cause(group, true))
    ));
    if let Some(first) = groups.first() {
        answer.log.clone_from(&first.problem.log);
        answer.funnel.clone_from(&first.problem.funnel);
        answer.help = if first.problem.help.is_empty() {
            format!("trireme why pod/{}", first.names[0])
        } else {
            first.problem.help.clone()
        };
    }
    answer
        .facts
        .extend(groups.iter().skip(1).map(|group| cause(group, false)));
    let missing = usize::try_from(wanted).unwrap_or(0).saturating_sub(active.len());
    if missing > 0 {
        answer = answer.fact(match missing {
            1 => "1 pod does not exist yet".to_owned(),
            more => format!("{} pods do not exist yet", number(more)),
        });
    }
    if groups.is_empty() && missing == 0 && counts.available < wanted {
        answer = answer.fact("all pods are ready, but not yet for `minReadySeconds`");
    }
    answer
}

/// `2 pods (web-1 and web-2): image web:2 cannot be used`
fn cause(group: &Group, is_after_text: bool) -> String {
    let names = text::list(&group.names, EXPLAINED_NAMES_MAX);
    let pods = counted(group.names.len(), "pod");
    let start = if is_after_text { "; " } else { "" };
    format!("{start}{pods} ({names}): {}", group.problem.cause)
}

/// Adds a condition that is true and tells of a failure.
fn with_failure(mut answer: Explanation, failure: Option<(&str, &str)>) -> Explanation {
    if let Some((reason, message)) = failure {
        let because = text::because(reason, message);
        answer.facts.insert(0, format!("pods cannot be created{because}"));
    }
    answer
}

pub(super) fn of_deployment(world: &World, deployment: &Deployment, verdicts: &Verdicts<'_>) -> Explanation {
    let spec = deployment.spec.clone().unwrap_or_default();
    let status = deployment.status.clone().unwrap_or_default();
    let meta = metadata_of(deployment);
    let wanted = spec.replicas.unwrap_or(1);
    let mut sets: Vec<&ReplicaSet> = world.controlled_by::<ReplicaSet>(&meta.uid).collect();
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));
    let is_old = |set: &&&ReplicaSet| set.status.as_ref().is_some_and(|status| status.replicas > 0);
    let old: Vec<String> = sets.iter().skip(1).filter(is_old).map(|set| title(*set)).collect();
    // Pods of the newest revision tell why a rollout does not go on; without it, all do.
    let newest = sets.first().map(|set| owners::uid_of(*set)).unwrap_or_default();
    let newest_status = sets.first().and_then(|set| set.status.clone()).unwrap_or_default();
    let counts = Counts {
        wanted,
        available: newest_status.available_replicas,
        // Both statuses can be from different times.
        old: (status.available_replicas - newest_status.available_replicas).max(0),
        is_observed: status.observed_generation >= meta.generation,
        ..Counts::default()
    };
    let mut answer = of_pods(&counts, world.controlled_by::<Pod>(newest), verdicts);
    if !old.is_empty() {
        let old = text::list(&old, EXPLAINED_NAMES_MAX);
        answer = answer.fact(format!("pods of the previous revision still run: {old}"));
    }
    if spec.paused {
        answer = answer
            .fact("the rollout is paused")
            .help(format!("trireme rollout resume {}", title(deployment)));
    }
    let failure = conditions::find(&status.conditions, "ReplicaFailure").filter(|found| found.status == "True");
    let answer = with_failure(
        answer,
        failure.map(|found| (found.reason.as_str(), found.message.as_str())),
    );
    match conditions::find(&status.conditions, "Progressing").filter(|found| found.status == "False") {
        Some(stuck) => answer.fact(stuck.message.clone()),
        None => answer,
    }
}

/// The revision of a ReplicaSet, which its deployment counts.
fn revision(set: &ReplicaSet) -> i64 {
    let revision = metadata_of(set).annotations.get("deployment.kubernetes.io/revision");
    revision.and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(super) fn of_replica_set(world: &World, set: &ReplicaSet, verdicts: &Verdicts<'_>) -> Explanation {
    let status = set.status.clone().unwrap_or_default();
    let meta = metadata_of(set);
    let counts = Counts {
        wanted: set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1),
        available: status.available_replicas,
        is_observed: status.observed_generation >= meta.generation,
        ..Counts::default()
    };
    let answer = of_pods(&counts, world.controlled_by::<Pod>(&meta.uid), verdicts);
    let failure = conditions::find(&status.conditions, "ReplicaFailure").filter(|found| found.status == "True");
    with_failure(
        answer,
        failure.map(|found| (found.reason.as_str(), found.message.as_str())),
    )
}

pub(super) fn of_replication_controller(
    world: &World,
    controller: &ReplicationController,
    verdicts: &Verdicts<'_>,
) -> Explanation {
    let status = controller.status.clone().unwrap_or_default();
    let meta = metadata_of(controller);
    let counts = Counts {
        wanted: controller.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1),
        available: status.available_replicas,
        is_observed: status.observed_generation >= meta.generation,
        ..Counts::default()
    };
    let answer = of_pods(&counts, world.controlled_by::<Pod>(&meta.uid), verdicts);
    let failure = conditions::find(&status.conditions, "ReplicaFailure").filter(|found| found.status == "True");
    with_failure(
        answer,
        failure.map(|found| (found.reason.as_str(), found.message.as_str())),
    )
}

pub(super) fn of_stateful_set(world: &World, set: &StatefulSet, verdicts: &Verdicts<'_>) -> Explanation {
    let spec = set.spec.clone().unwrap_or_default();
    let status = set.status.clone().unwrap_or_default();
    let meta = metadata_of(set);
    let strategy = spec.update_strategy.clone().unwrap_or_default();
    let rolling = strategy.rolling_update.unwrap_or_default();
    // Pods below the partition keep their revision.
    let partition = (strategy.r#type == "RollingUpdate").then(|| rolling.partition.unwrap_or(0));
    let counts = Counts {
        wanted: spec.replicas.unwrap_or(1),
        available: status.available_replicas,
        outdated: partition.map_or(0, |partition| {
            (status.replicas - status.updated_replicas - partition).max(0)
        }),
        is_observed: status.observed_generation >= meta.generation,
        ..Counts::default()
    };
    let answer = of_pods(&counts, world.controlled_by::<Pod>(&meta.uid), verdicts);
    let is_incomplete = counts.is_observed && counts.available < counts.wanted;
    if is_incomplete && status.replicas < counts.wanted && spec.pod_management_policy != "Parallel" {
        return answer.fact("each pod is created only when the one before it is ready");
    }
    answer
}

pub(super) fn of_daemon_set(world: &World, set: &DaemonSet, verdicts: &Verdicts<'_>) -> Explanation {
    let status = set.status.clone().unwrap_or_default();
    let meta = metadata_of(set);
    let strategy = set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref());
    let counts = Counts {
        wanted: status.desired_number_scheduled,
        available: status.number_available,
        outdated: if strategy.is_some_and(|strategy| strategy.r#type == "RollingUpdate") {
            status.current_number_scheduled - status.updated_number_scheduled
        } else {
            0
        },
        is_observed: status.observed_generation >= meta.generation,
        ..Counts::default()
    };
    if counts.is_observed && counts.wanted == 0 {
        return Explanation::new("has no pods, because no node matches its node selector, affinity and tolerations");
    }
    of_pods(&counts, world.controlled_by::<Pod>(&meta.uid), verdicts)
}

pub(super) fn of_job(world: &World, job: &Job, verdicts: &Verdicts<'_>) -> Explanation {
    let spec = job.spec.clone().unwrap_or_default();
    let status = job.status.clone().unwrap_or_default();
    let meta = metadata_of(job);
    let condition = |name: &str| {
        let mut conditions = status.conditions.iter();
        conditions.find(|condition| condition.r#type == name && condition.status == "True")
    };
    let succeeded = status.succeeded;
    if condition("Complete").is_some() {
        return Explanation::new(format!(
            "is complete: {} succeeded",
            counted(usize::try_from(succeeded).unwrap_or(0), "pod")
        ));
    }
    let pods: Vec<&Pod> = world.controlled_by::<Pod>(&meta.uid).collect();
    let all = groups(pods.iter().copied(), verdicts);
    let mut answer = if let Some(failed) = condition("Failed").or_else(|| condition("FailureTarget")) {
        Explanation::new(format!("has failed{}", text::because(&failed.reason, &failed.message)))
    } else if spec.suspend == Some(true) {
        Explanation::new("is suspended").help(format!("set spec.suspend to false with `trireme edit {}`", title(job)))
    } else {
        let wanted = spec.completions.or(spec.parallelism).unwrap_or(1);
        Explanation::new(format!(
            "is not complete: {succeeded} of {} succeeded; running: {}, failed: {}",
            counted(usize::try_from(wanted).unwrap_or(0), "pod"),
            status.active,
            status.failed
        ))
    };
    answer.facts.extend(all.iter().map(|group| cause(group, false)));
    if let Some(first) = all.first() {
        answer.log.clone_from(&first.problem.log);
        answer.funnel.clone_from(&first.problem.funnel);
    }
    let failure = condition("ReplicaFailure");
    with_failure(
        answer,
        failure.map(|found| (found.reason.as_str(), found.message.as_str())),
    )
}

pub(super) fn of_cron_job(cron_job: &CronJob, now: Time) -> Explanation {
    let spec = cron_job.spec.clone().unwrap_or_default();
    let status = cron_job.status.clone().unwrap_or_default();
    let last = status.last_schedule_time.map_or_else(
        || "it has started no job yet".to_owned(),
        |last| format!("it started a job {} ago", duration_between(last, now)),
    );
    let answer = if spec.suspend == Some(true) {
        let help = format!("set spec.suspend to false with `trireme edit {}`", title(cron_job));
        Explanation::new(format!("is suspended; {last}")).help(help)
    } else if has_no_time(&spec.schedule, spec.time_zone.as_deref(), now) {
        Explanation::new(format!(
            "never starts a job: no day matches the schedule {:?}",
            spec.schedule
        ))
    } else {
        Explanation::new(format!("starts jobs by the schedule {:?}; {last}", spec.schedule))
    };
    let active: Vec<String> = status.active.iter().map(|job| format!("job/{}", job.name)).collect();
    if active.is_empty() {
        return answer;
    }
    let jobs = text::list(&active, EXPLAINED_NAMES_MAX);
    let answer = answer.fact(format!("not finished: {jobs}"));
    if spec.concurrency_policy == "Forbid" {
        return answer.fact("no further job starts before that, since `concurrencyPolicy` is Forbid");
    }
    answer
}

/// True if a schedule has no further time, such as one for 30 February.
fn has_no_time(schedule: &str, zone: Option<&str>, now: Time) -> bool {
    let zone = zone.and_then(|name| TimeZoneDatabase::bundled().get(name).ok());
    let zone = zone.unwrap_or(TimeZone::UTC);
    let schedule = schedule.parse::<Schedule>();
    schedule.is_ok_and(|schedule| schedule.next_after(now.seconds, &zone).is_none())
}

pub(super) fn of_autoscaler(autoscaler: &HorizontalPodAutoscaler) -> Explanation {
    let status = autoscaler.status.clone().unwrap_or_default();
    let find = |name: &str| conditions::find(&status.conditions, name);
    let mut needed = ["AbleToScale", "ScalingActive"].into_iter().filter_map(find);
    if let Some(failed) = needed.find(|condition| condition.status == "False") {
        return Explanation::new(format!(
            "does not scale{}",
            text::because(&failed.reason, &failed.message)
        ));
    }
    if find("ScalingActive").is_none() {
        return Explanation::new("has no metrics yet");
    }
    let (desired, current) = (status.desired_replicas, status.current_replicas);
    let mut answer = Explanation::new(format!("wants a size of {desired}, and its target has {current}"));
    let stabilized = find("AbleToScale").filter(|able| able.reason.ends_with("Stabilized"));
    let limited = find("ScalingLimited").filter(|limited| limited.status == "True");
    let limits = stabilized.into_iter().chain(limited);
    answer.facts.extend(limits.map(|limit| limit.message.clone()));
    answer
}
