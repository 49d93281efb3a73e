//! Decides whether disruption budgets allow the eviction of a pod. Pure.
//!
//! The disruption controller computes how many disruptions a budget allows. An eviction decrements that number and
//! records the pod in the budget before the pod is deleted, so two evictions never use the same disruption. The next
//! computation sees the pod end, or returns the disruption if the record is too old.

use trireme_apimachinery::limits;
use trireme_kinds::{
    facts::{conditions, pods, selectors},
    kind::metadata_of,
};
use trireme_proto::api::{
    core::v1::Pod,
    meta::v1::Time,
    policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus},
};

/// Condition that tells whether a budget allows disruptions.
pub const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";
/// Reason if it allows some.
const SUFFICIENT_PODS: &str = "SufficientPods";
/// Reason if it allows none.
const INSUFFICIENT_PODS: &str = "InsufficientPods";
/// Reason if the number could not be computed.
const SYNC_FAILED: &str = "SyncFailed";

/// Message for a rejected eviction, as in Kubernetes.
pub const WOULD_VIOLATE: &str = "Cannot evict pod as it would violate the pod's disruption budget.";

const TRUE: &str = "True";
const FALSE: &str = "False";
/// Policy that always allows the eviction of unready pods.
const ALWAYS_ALLOW: &str = "AlwaysAllow";

/// Decision on an eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The pod may be evicted without a budget.
    Evict,
    /// The pod may be evicted without a budget, but only in this version. After a change it must be judged again.
    EvictUnchanged,
    /// The pod may be evicted after [charging](charge) the budget of this name.
    Charge(String),
    /// No decision is possible.
    Unclear(&'static str),
}

/// Reason why a budget rejects an eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// No disruption is available now.
    NotNow {
        /// Explanation with the budget's numbers.
        cause: String,
        /// Seconds until a retry makes sense, if known.
        retry_after_seconds: Option<u64>,
    },
    /// The budget's status is invalid.
    Broken(&'static str),
}

/// True if a budget covers a pod of its namespace. An empty selector covers all pods, a missing one covers none.
#[must_use]
pub fn covers(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| selectors::matches(selector, &metadata_of(pod).labels))
}

/// True if the pod is pending or finished, so its eviction disrupts nothing.
#[must_use]
pub fn needs_no_budget(pod: &Pod) -> bool {
    !pods::is_active(pod) || is_pending(pod)
}

/// Decides on an eviction by the budgets that cover the pod.
#[must_use]
pub fn judge(pod: &Pod, budgets: &[&PodDisruptionBudget]) -> Verdict {
    if needs_no_budget(pod) {
        // A pending pod may become ready a moment later.
        return if pods::is_active(pod) {
            Verdict::EvictUnchanged
        } else {
            Verdict::Evict
        };
    }
    match budgets {
        [] => Verdict::Evict,
        [budget] if !pods::is_ready(pod) && lets_unready_go(budget) => Verdict::EvictUnchanged,
        [budget] => Verdict::Charge(metadata_of(*budget).name.clone()),
        _ => Verdict::Unclear(
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
        ),
    }
}

/// Takes one disruption from a budget for the pod of this name, and records the pod.
///
/// # Errors
/// If the budget does not allow it. The budget is unchanged then.
pub fn charge(budget: &mut PodDisruptionBudget, pod: &str, now: Time) -> Result<(), Refusal> {
    let meta = metadata_of(budget);
    let (name, generation) = (meta.name.clone(), meta.generation);
    let status = budget.status.get_or_insert_default();
    if status.observed_generation < generation {
        return Err(Refusal::NotNow {
            cause: format!("The disruption budget {name} is still being processed by the server."),
            retry_after_seconds: Some(limits::BUDGET_RETRY_SECONDS),
        });
    }
    if status.disruptions_allowed < 0 {
        return Err(Refusal::Broken("pdb disruptions allowed is negative"));
    }
    if status.disrupted_pods.len() > limits::DISRUPTED_PODS {
        return Err(Refusal::Broken(
            "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
        ));
    }
    if status.disruptions_allowed == 0 {
        return Err(Refusal::NotNow {
            cause: denial(&name, status),
            retry_after_seconds: None,
        });
    }
    status.disruptions_allowed -= 1;
    status.disrupted_pods.insert(pod.to_owned(), now);
    note_allowed(status, now);
    Ok(())
}

/// Sets the condition from the number of allowed disruptions.
pub fn note_allowed(status: &mut PodDisruptionBudgetStatus, now: Time) {
    let (value, reason) = if status.disruptions_allowed > 0 {
        (TRUE, SUFFICIENT_PODS)
    } else {
        (FALSE, INSUFFICIENT_PODS)
    };
    set_condition(status, value, reason, "", now);
}

/// Allows no disruptions, because the number could not be computed.
pub fn note_failure(status: &mut PodDisruptionBudgetStatus, why: &str, now: Time) {
    status.disruptions_allowed = 0;
    set_condition(status, FALSE, SYNC_FAILED, why, now);
}

fn set_condition(status: &mut PodDisruptionBudgetStatus, value: &str, reason: &str, message: &str, now: Time) {
    conditions::set(&mut status.conditions, DISRUPTION_ALLOWED, value, reason, message, now);
    let mut all = status.conditions.iter_mut();
    if let Some(condition) = all.find(|condition| condition.r#type == DISRUPTION_ALLOWED) {
        condition.observed_generation = status.observed_generation;
    }
}

/// True if the budget lets unready pods go regardless of its count.
fn lets_unready_go(budget: &PodDisruptionBudget) -> bool {
    let policy = budget
        .spec
        .as_ref()
        .and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
    let status = budget.status.as_ref();
    let is_met =
        status.is_some_and(|status| status.desired_healthy > 0 && status.current_healthy >= status.desired_healthy);
    policy == Some(ALWAYS_ALLOW) || is_met
}

/// Explains why a budget allows nothing.
fn denial(name: &str, status: &PodDisruptionBudgetStatus) -> String {
    let denied = conditions::find(&status.conditions, DISRUPTION_ALLOWED)
        .filter(|condition| condition.status == FALSE && !condition.message.is_empty());
    match denied {
        // The numbers are meaningless then.
        Some(denied) if denied.reason == SYNC_FAILED => format!(
            "The disruption budget {name} does not allow evicting pods currently because it failed sync: {}",
            denied.message
        ),
        _ if status.current_healthy <= status.desired_healthy => format!(
            "The disruption budget {name} needs {} healthy pods and has {} currently",
            status.desired_healthy, status.current_healthy
        ),
        Some(denied) => format!(
            "The disruption budget {name} does not allow evicting pods currently ({}): {}",
            denied.reason, denied.message
        ),
        None => format!("The disruption budget {name} does not allow evicting pods currently"),
    }
}

fn is_pending(pod: &Pod) -> bool {
    pods::status(pod).phase == "Pending"
}

#[cfg(test)]
mod tests;
