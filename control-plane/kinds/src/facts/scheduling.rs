//! Facts about a pod's scheduling rules.

use trireme_proto::api::{
    core::v1::{Pod, PodAffinity, PodAntiAffinity},
    scheduling::v1alpha2::PodGroup,
};

use super::pods;
use crate::{kind::metadata_of, object::ObjectKey};

/// Name of the scheduler and its usual profile in a pod's `spec.schedulerName`.
pub const SCHEDULER_NAME: &str = "default-scheduler";
/// Name of the built-in profile without preferences, by which nodes take turns.
pub const ROUND_ROBIN: &str = "round-robin";

/// Returns the PodGroup that the pod names.
pub fn group_of(pod: &Pod) -> Option<ObjectKey> {
    let name = pods::spec(pod).scheduling_group.as_ref()?.pod_group_name.as_ref()?;
    Some(ObjectKey::new(metadata_of(pod).namespace.as_str(), name.as_str()))
}

/// Returns how many pods of a group get nodes at once, or `None` if each is placed by itself.
pub fn gang_size(group: &PodGroup) -> Option<usize> {
    let policy = group.spec.as_ref()?.scheduling_policy.as_ref()?;
    Some(usize::try_from(policy.gang.as_ref()?.min_count).unwrap_or(1))
}

/// True if the nodes that suit the pod depend on where other pods run.
pub fn depends_on_other_pods(pod: &Pod) -> bool {
    has_affinity_terms(pod) || !pods::spec(pod).topology_spread_constraints.is_empty()
}

/// True if the pod has terms of affinity or anti-affinity to other pods.
pub fn has_affinity_terms(pod: &Pod) -> bool {
    let (near, away) = pod_affinity(pod);
    let near = near.is_some_and(|near| {
        !near.required_during_scheduling_ignored_during_execution.is_empty()
            || !near.preferred_during_scheduling_ignored_during_execution.is_empty()
    });
    let away = away.is_some_and(|away| {
        !away.required_during_scheduling_ignored_during_execution.is_empty()
            || !away.preferred_during_scheduling_ignored_during_execution.is_empty()
    });
    near || away
}

/// The pod's affinity and anti-affinity to other pods.
pub fn pod_affinity(pod: &Pod) -> (Option<&PodAffinity>, Option<&PodAntiAffinity>) {
    let affinity = pods::spec(pod).affinity.as_ref();
    (
        affinity.and_then(|affinity| affinity.pod_affinity.as_ref()),
        affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref()),
    )
}
