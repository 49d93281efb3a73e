//! Decides whether a Job has succeeded or failed. The checks run in Kubernetes' order, and the first one decides.

use trireme_kinds::facts::{jobs, pods, times};
use trireme_proto::api::{
    batch::v1::{JobCondition, SuccessPolicyRule},
    meta::v1::Time,
};

use super::{
    failure_policy::{Effect, effect_of},
    indexes::IndexSet,
    pods::is_indexed,
    state::State,
};

/// End of a Job that is decided, though some pods may still run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) is_success: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Verdict {
    /// Returns the type of the condition that announces the end.
    pub(super) fn announcement(&self) -> &'static str {
        if self.is_success {
            "SuccessCriteriaMet"
        } else {
            "FailureTarget"
        }
    }

    /// Returns the type of the condition that completes it.
    pub(super) fn conclusion(&self) -> &'static str {
        if self.is_success { "Complete" } else { "Failed" }
    }

    fn announced(is_success: bool, condition: &JobCondition) -> Self {
        Self {
            is_success,
            reason: condition.reason.clone(),
            message: condition.message.clone(),
        }
    }
}

fn success(reason: &str, message: impl Into<String>) -> Option<Verdict> {
    Some(Verdict {
        is_success: true,
        reason: reason.to_owned(),
        message: message.into(),
    })
}

fn failure(reason: &str, message: impl Into<String>) -> Option<Verdict> {
    Some(Verdict {
        is_success: false,
        reason: reason.to_owned(),
        message: message.into(),
    })
}

/// Returns the end of a Job, or `None` if it goes on.
pub(super) fn of(state: &State<'_>, now: Time) -> Option<Verdict> {
    announced(state)
        .or_else(|| failed_by_policy(state))
        .or_else(|| past_limits(state, now))
        .or_else(|| failed_indexes(state))
        .or_else(|| succeeded_by_policy(state))
        .or_else(|| completed(state))
}

/// Returns the time at which a Job's deadline ends, if it has one and runs.
pub(super) fn deadline(state: &State<'_>) -> Option<Time> {
    let seconds = state.spec.active_deadline_seconds?;
    let is_suspended = state.spec.suspend == Some(true);
    let start = state.status.start_time.filter(|_| !is_suspended)?;
    Some(times::plus_seconds(start, seconds))
}

fn announced(state: &State<'_>) -> Option<Verdict> {
    let success = jobs::true_condition(state.job, "SuccessCriteriaMet");
    let failure = jobs::true_condition(state.job, "FailureTarget");
    let success = success.map(|condition| Verdict::announced(true, condition));
    success.or_else(|| failure.map(|condition| Verdict::announced(false, condition)))
}

fn failed_by_policy(state: &State<'_>) -> Option<Verdict> {
    let policy = Some(state.spec.pod_failure_policy.as_ref()?);
    // The Job takes the finalizer from pods that it ends itself, as in a suspension. Their exit codes are no failures.
    let mut failed = state.pods.iter().filter(|pod| pod.has_failed && pod.is_tracked());
    failed.find_map(|pod| match effect_of(pod.pod, policy) {
        Effect::FailJob(message) => failure("PodFailurePolicy", message),
        Effect::Count | Effect::Ignore | Effect::FailIndex => None,
    })
}

fn past_limits(state: &State<'_>, now: Time) -> Option<Verdict> {
    let limit = state.spec.backoff_limit.unwrap_or(i32::MAX);
    if state.failed > limit || is_restarted_too_often(state, limit) {
        return failure("BackoffLimitExceeded", "Job has reached the specified backoff limit");
    }
    let is_late = deadline(state).is_some_and(|end| !times::is_after(end, now));
    if is_late {
        return failure("DeadlineExceeded", "Job was active longer than specified deadline");
    }
    None
}

/// True if the containers of unfinished pods restarted too often. Pods that are never restarted fail instead.
fn is_restarted_too_often(state: &State<'_>, limit: i32) -> bool {
    let template = state.spec.template.as_ref().and_then(|template| template.spec.as_ref());
    if template.is_none_or(|spec| spec.restart_policy != "OnFailure") {
        return false;
    }
    let unfinished = state.pods.iter().filter(|pod| !pods::is_finished(pod.pod));
    let restarts: i64 = unfinished
        .flat_map(|pod| {
            let status = pods::status(pod.pod);
            status.init_container_statuses.iter().chain(&status.container_statuses)
        })
        .map(|container| i64::from(container.restart_count))
        .sum();
    restarts >= i64::from(limit.max(1))
}

fn failed_indexes(state: &State<'_>) -> Option<Verdict> {
    let failed = state.failed_indexes.len();
    if state.spec.max_failed_indexes.is_some_and(|most| failed > most) {
        let message = "Job has exceeded the specified maximal number of failed indexes";
        return failure("MaxFailedIndexesExceeded", message);
    }
    if failed > 0 && failed + state.succeeded >= state.spec.completions.unwrap_or(0) {
        return failure("FailedIndexes", "Job has failed indexes");
    }
    None
}

fn succeeded_by_policy(state: &State<'_>) -> Option<Verdict> {
    let policy = state.spec.success_policy.as_ref().filter(|_| is_indexed(state.spec))?;
    let completions = state.spec.completions.unwrap_or(0);
    let met = policy
        .rules
        .iter()
        .position(|rule| is_met(rule, &state.completed_indexes, completions))?;
    success("SuccessPolicy", format!("Matched rules at index {met}"))
}

fn is_met(rule: &SuccessPolicyRule, completed: &IndexSet, completions: i32) -> bool {
    if completed.len() == 0 {
        return false;
    }
    let Some(indexes) = &rule.succeeded_indexes else {
        return rule.succeeded_count.is_some_and(|count| completed.len() >= count);
    };
    let wanted = IndexSet::parse(indexes, completions);
    let shared = wanted.count_shared(completed);
    wanted.len() > 0 && (shared == wanted.len() || rule.succeeded_count.is_some_and(|count| shared >= count))
}

fn completed(state: &State<'_>) -> Option<Verdict> {
    let is_complete = match state.spec.completions {
        Some(completions) => state.succeeded >= completions,
        // Any success is enough, but the other pods may end by themselves.
        None => state.succeeded > 0 && state.active().next().is_none(),
    };
    if is_complete {
        return success("CompletionsReached", "Reached expected number of succeeded pods");
    }
    None
}
