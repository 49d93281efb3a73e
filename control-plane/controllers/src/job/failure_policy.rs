//! Applies a Job's `podFailurePolicy` to failed pods. The first matching rule decides.

use trireme_kinds::{facts::pods, kind::metadata_of};
use trireme_proto::api::{
    batch::v1::{PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule},
    core::v1::{ContainerStatus, Pod, PodCondition},
};

/// Effect of a failed pod on its Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    /// The failure counts against the limits.
    Count,
    /// The failure does not count.
    Ignore,
    /// The pod's index has failed.
    FailIndex,
    /// The Job has failed, with this message.
    FailJob(String),
}

/// Returns the effect of a failed pod. Without a matching rule, it counts.
pub(super) fn effect_of(pod: &Pod, policy: Option<&PodFailurePolicy>) -> Effect {
    let rules = policy.map_or(&[][..], |policy| &policy.rules);
    rules
        .iter()
        .enumerate()
        .find_map(|(index, rule)| effect_of_rule(pod, rule, index))
        .unwrap_or(Effect::Count)
}

fn effect_of_rule(pod: &Pod, rule: &PodFailurePolicyRule, index: usize) -> Option<Effect> {
    let (container, condition) = match &rule.on_exit_codes {
        Some(wanted) => (Some(matching_container(pod, wanted)?), None),
        None => (None, Some(matching_condition(pod, rule)?)),
    };
    match rule.action.as_str() {
        "Ignore" => Some(Effect::Ignore),
        "FailIndex" => Some(Effect::FailIndex),
        "Count" => Some(Effect::Count),
        "FailJob" => {
            let meta = metadata_of(pod);
            let name = format!("{}/{}", meta.namespace, meta.name);
            let cause = match (container, condition) {
                (Some((container, code)), _) => {
                    format!(
                        "Container {} for pod {name} failed with exit code {code}",
                        container.name
                    )
                }
                (None, condition) => {
                    let condition = condition.map_or("", |condition| &condition.r#type);
                    format!("Pod {name} has condition {condition}")
                }
            };
            Some(Effect::FailJob(format!(
                "{cause} matching FailJob rule at index {index}"
            )))
        }
        _ => None,
    }
}

fn matching_container<'a>(
    pod: &'a Pod,
    wanted: &PodFailurePolicyOnExitCodesRequirement,
) -> Option<(&'a ContainerStatus, i32)> {
    let status = pods::status(pod);
    let containers = status.container_statuses.iter().chain(&status.init_container_statuses);
    let ended = containers.filter_map(|container| {
        let exit_code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
        Some((container, exit_code))
    });
    let mut failed = ended.filter(|(_, exit_code)| *exit_code != 0);
    failed.find(|(container, exit_code)| {
        let is_meant = wanted
            .container_name
            .as_ref()
            .is_none_or(|name| *name == container.name);
        let is_listed = wanted.values.contains(exit_code);
        is_meant
            && match wanted.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                _ => false,
            }
    })
}

fn matching_condition<'a>(pod: &'a Pod, rule: &PodFailurePolicyRule) -> Option<&'a PodCondition> {
    pods::status(pod).conditions.iter().find(|condition| {
        let patterns = &rule.on_pod_conditions;
        patterns
            .iter()
            .any(|pattern| pattern.r#type == condition.r#type && pattern.status == condition.status)
    })
}
