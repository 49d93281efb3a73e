//! Facts about pods.

use std::{net::IpAddr, sync::LazyLock};

use trireme_apimachinery::limits::FIRST_READINESS_SECONDS;
use trireme_proto::api::{
    core::v1::{Container, ContainerStatus, Pod, PodCondition, PodSpec, PodStatus},
    meta::v1::Time,
};

use super::{conditions, owners, times};
use crate::kind::metadata_of;

/// Annotation that ranks pods for scale-down. Pods with a lower value are deleted first.
pub const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Annotation of a daemon pod with the number of pods that failed before it on its node, one after the other.
pub const FAILURES_BEFORE: &str = "trireme.io/failures-before";

/// Annotation of a mirror pod, which shows a pod that its node runs by itself. The value identifies the pod's manifest.
pub const MIRROR: &str = "kubernetes.io/config.mirror";

/// Condition of a pod that is deleted through no fault of its own. Failure policies of Jobs look at it.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// Condition of a pod whose node has not granted the resources that it asks for.
pub const RESIZE_PENDING: &str = "PodResizePending";
/// Condition of a pod whose node is changing the resources of its containers.
pub const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";

static NO_SPEC: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
static NO_STATUS: LazyLock<PodStatus> = LazyLock::new(PodStatus::default);

/// Result of checking a pod against `minReadySeconds`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// The pod is not ready.
    NotReady,
    /// The pod is ready, and becomes available at this time if it stays ready.
    From(Time),
    /// The pod is available.
    Available,
}

/// Returns the pod's spec, or an empty one.
pub fn spec(pod: &Pod) -> &PodSpec {
    pod.spec.as_ref().unwrap_or(&NO_SPEC)
}

/// Returns the pod's status, or an empty one.
pub fn status(pod: &Pod) -> &PodStatus {
    pod.status.as_ref().unwrap_or(&NO_STATUS)
}

/// Returns the containers that run as long as the pod: the normal ones, then the sidecars. Other init containers end before
/// the pod serves anything.
pub fn lasting_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    let sidecars = spec.init_containers.iter();
    let sidecars = sidecars.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    spec.containers.iter().chain(sidecars)
}

/// Returns what the node reports of a container. Init containers have names of their own.
pub fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = status(pod);
    let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses);
    statuses.find(|container| container.name == name)
}

/// True if the node can never grant the resources that the pod asks for.
pub fn is_resize_infeasible(pod: &Pod) -> bool {
    condition(pod, RESIZE_PENDING).is_some_and(|condition| condition.reason == "Infeasible")
}

/// True for a mirror pod, which shows a pod that its node runs by itself.
pub fn is_mirror(pod: &Pod) -> bool {
    metadata_of(pod).annotations.contains_key(MIRROR)
}

/// Returns the pod's priority. Pods without one have 0.
pub fn priority(pod: &Pod) -> i32 {
    spec(pod).priority.unwrap_or(0)
}

/// True if all containers have terminated and will not restart.
pub fn is_finished(pod: &Pod) -> bool {
    matches!(status(pod).phase.as_str(), "Succeeded" | "Failed")
}

/// True if the pod has done its work.
pub fn is_succeeded(pod: &Pod) -> bool {
    status(pod).phase == "Succeeded"
}

/// True if the pod's phase is `Failed`.
pub fn is_failed(pod: &Pod) -> bool {
    status(pod).phase == "Failed"
}

/// True if the pod counts as a replica: neither finished nor being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_finished(pod) && !owners::is_terminating(pod)
}

/// True if the pod is bound to a node.
pub fn is_bound(pod: &Pod) -> bool {
    !spec(pod).node_name.is_empty()
}

/// Returns the condition of a type.
pub fn condition<'a>(pod: &'a Pod, condition_type: &str) -> Option<&'a PodCondition> {
    status(pod)
        .conditions
        .iter()
        .find(|condition| condition.r#type == condition_type)
}

/// True if the `Ready` condition is true.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|condition| condition.status == "True")
}

/// Checks whether the pod has been ready for `min_ready_seconds`.
pub fn availability(pod: &Pod, min_ready_seconds: i32, now: Time) -> Availability {
    let Some(ready) = condition(pod, "Ready").filter(|condition| condition.status == "True") else {
        return Availability::NotReady;
    };
    if min_ready_seconds <= 0 {
        return Availability::Available;
    }
    let since = ready.last_transition_time.unwrap_or(now);
    times::end_of(since, i64::from(min_ready_seconds), now).map_or(Availability::Available, Availability::From)
}

/// True if the pod has never worked: it was not ready since its start, or a container fails again and again.
pub fn is_stuck(pod: &Pod) -> bool {
    let status = status(pod);
    let ready = condition(pod, "Ready");
    if ready.is_some_and(|ready| ready.status == "True") {
        return false;
    }
    let created = pod.metadata.as_ref().and_then(|meta| meta.creation_timestamp);
    let since = ready.and_then(|ready| ready.last_transition_time);
    let fails_again = status.container_statuses.iter().any(|container| {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        waiting.is_some_and(|waiting| waiting.reason == "CrashLoopBackOff")
    });
    let was_never_ready = match (status.start_time.or(created), since) {
        (Some(start), Some(since)) => times::seconds_between(start, since) <= FIRST_READINESS_SECONDS,
        _ => true,
    };
    status.phase == "Pending" || fails_again || was_never_ready
}

/// Reports that a pod is deleted through no fault of its own. Returns true if that is new.
pub fn set_disrupted(pod: &mut Pod, reason: &str, message: &str, now: Time) -> bool {
    let conditions = &mut pod.status.get_or_insert_default().conditions;
    conditions::set(conditions, DISRUPTION_TARGET, "True", reason, message, now)
}

/// Returns the sum of its containers' restarts.
pub fn restarts(pod: &Pod) -> i64 {
    status(pod)
        .container_statuses
        .iter()
        .map(|container| i64::from(container.restart_count))
        .sum()
}

/// Returns the IP addresses at which others may call the pod. Falls back to the older field `podIP`.
pub fn addresses(pod: &Pod) -> Vec<&str> {
    let status = status(pod);
    let mut addresses: Vec<&str> = status.pod_ips.iter().map(|entry| entry.ip.as_str()).collect();
    if addresses.is_empty() {
        addresses.push(&status.pod_ip);
    }
    addresses.retain(|address| is_callable(address, spec(pod).host_network));
    addresses
}

/// False for an address that has another meaning on each machine; a node can report any. As an endpoint, it would open the
/// loopback services of all nodes, or make the slice invalid for the other pods.
fn is_callable(address: &str, uses_host: bool) -> bool {
    match address.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() => false,
        // Pods of the process runtime have loopback addresses outside 127.0.0.0/16. A local cluster's nodes have 127.0.0.1.
        Ok(IpAddr::V4(ip)) if ip.is_loopback() => uses_host || ip.octets()[1] != 0,
        Ok(IpAddr::V4(ip)) => !ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => !ip.is_loopback() && !ip.is_unicast_link_local() && ip.to_ipv4_mapped().is_none(),
        Err(_) => false,
    }
}

/// Returns the time at which a pod was created or bound, whichever was later, by the servers' clock.
pub fn began_at(pod: &Pod) -> Option<Time> {
    let bound = condition(pod, "PodScheduled").and_then(|condition| condition.last_transition_time);
    times::later(metadata_of(pod).creation_timestamp, bound)
}

/// Returns for how many seconds an ended pod ran. Both times come from the node's clock, which may differ from the
/// servers' clock.
pub fn life_seconds(pod: &Pod) -> i64 {
    let status = status(pod);
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    let ended = containers
        .filter_map(|container| container.state.as_ref()?.terminated.as_ref()?.finished_at)
        .fold(None, |latest, time| times::later(latest, Some(time)));
    match (status.start_time, ended) {
        (Some(started), Some(ended)) => times::seconds_between(started, ended).max(0),
        _ => 0,
    }
}

/// Returns the time at which a pod ended, by the servers' clock.
pub fn ended_at(pod: &Pod) -> Option<Time> {
    began_at(pod).map(|began| times::plus_seconds(began, life_seconds(pod)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_address_cannot_lead_to_the_callers_own_machine() {
        let is_listed = |address: &str, uses_host: bool| {
            let mut pod = Pod::default();
            pod.spec.get_or_insert_default().host_network = uses_host;
            pod.status.get_or_insert_default().pod_ip = address.to_owned();
            addresses(&pod) == [address]
        };
        for address in ["10.64.0.5", "127.8.0.5", "fd00::5"] {
            assert!(is_listed(address, false), "{address}");
        }
        let loopback = ["127.0.0.1", "127.0.0.53", "::1", "::ffff:127.0.0.1"];
        let others = ["", "x", "0.0.0.0", "::", "169.254.169.254", "fe80::1", "224.0.0.1"];
        for address in loopback.into_iter().chain(others) {
            assert!(!is_listed(address, false), "{address}");
        }
        assert!(is_listed("127.0.0.1", true));
    }
}
