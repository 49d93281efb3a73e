//! Counts the pods of a disruption budget: expected, required, healthy and recently evicted.

use std::collections::{BTreeMap, btree_map::Entry};

use trireme_admission::{disruption::covers, group_resource};
use trireme_apimachinery::limits::DISRUPTED_POD_MEMORY_SECONDS;
use trireme_kinds::{
    facts::{owners, pods, times},
    kind::metadata_of,
    object::Object,
};
use trireme_proto::{
    Rounding,
    api::{
        apps::v1::Deployment,
        core::v1::Pod,
        meta::v1::{IntOrString, OwnerReference, Time},
        policy::v1::PodDisruptionBudget,
    },
    selector::LabelSelector,
};
use trireme_world::World;

/// Counts of one budget.
pub(super) struct Count<'a> {
    /// Expected number of pods.
    pub(super) expected: i32,
    /// Required number of healthy pods.
    pub(super) desired: i32,
    /// Healthy pods, without those that were evicted.
    pub(super) healthy: i32,
    /// Evicted pods that still exist, with the time of their eviction.
    pub(super) disrupted: BTreeMap<String, Time>,
    /// Time at which the first of them counts as healthy again.
    pub(super) recheck_at: Option<Time>,
    /// Evicted pods that did not end in time.
    pub(super) stayed: Vec<&'a Pod>,
    /// True if the budget covers no pods.
    pub(super) has_no_pods: bool,
    /// True if the expected number is unknown for some pods. They are not counted.
    pub(super) has_unmanaged_pods: bool,
}

impl Count<'_> {
    /// Returns how many pods may be evicted. Returns 0 for a budget without pods, because new pods may exist before
    /// they are counted.
    pub(super) fn allowed(&self) -> i32 {
        if self.expected > 0 {
            self.healthy.saturating_sub(self.desired).max(0)
        } else {
            0
        }
    }
}

/// Counts the pods of a budget.
///
/// # Errors
/// If the expected number of pods is unknown.
pub(super) fn count<'a>(world: &'a World, budget: &'a PodDisruptionBudget, now: Time) -> Result<Count<'a>, String> {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = selector.and_then(|selector| LabelSelector::try_from(selector).ok());
    let mut covered: Vec<&Pod> = world.perhaps_selected(&metadata_of(budget).namespace, &selector.unwrap_or_default());
    covered.retain(|pod| covers(budget, pod));
    let Wanted {
        expected,
        desired,
        has_unmanaged_pods,
    } = wanted(world, budget, &covered)?;
    let mut count = Count {
        expected,
        desired,
        healthy: 0,
        disrupted: BTreeMap::new(),
        recheck_at: None,
        stayed: Vec::new(),
        has_no_pods: covered.is_empty(),
        has_unmanaged_pods,
    };
    let noted = budget.status.as_ref().map(|status| &status.disrupted_pods);
    for pod in covered {
        if owners::is_terminating(pod) {
            continue;
        }
        let name = &metadata_of(pod).name;
        if let Some(since) = noted.and_then(|noted| noted.get(name)) {
            if let Some(until) = times::end_of(*since, DISRUPTED_POD_MEMORY_SECONDS, now) {
                count.disrupted.insert(name.clone(), *since);
                count.recheck_at = times::earlier(count.recheck_at, Some(until));
                continue;
            }
            count.stayed.push(pod);
        }
        count.healthy += i32::from(pods::is_ready(pod));
    }
    Ok(count)
}

/// Requirements of a budget.
#[derive(Default)]
struct Wanted {
    expected: i32,
    desired: i32,
    has_unmanaged_pods: bool,
}

fn wanted(world: &World, budget: &PodDisruptionBudget, covered: &[&Pod]) -> Result<Wanted, String> {
    let spec = budget.spec.as_ref();
    let share =
        |bound: &IntOrString, expected: i32| bound.resolve(expected, Rounding::Up).map_err(|error| error.to_string());
    if let Some(most) = spec.and_then(|spec| spec.max_unavailable.as_ref()) {
        let (expected, has_unmanaged_pods) = scale_of_owners(world, covered)?;
        let desired = expected.saturating_sub(share(most, expected)?).max(0);
        return Ok(Wanted {
            expected,
            desired,
            has_unmanaged_pods,
        });
    }
    let Some(least) = spec.and_then(|spec| spec.min_available.as_ref()) else {
        return Ok(Wanted::default());
    };
    // An absolute number does not depend on the owners' scale.
    let (expected, has_unmanaged_pods) = if least.as_str().is_none() {
        (i32::try_from(covered.len()).unwrap_or(i32::MAX), false)
    } else {
        scale_of_owners(world, covered)?
    };
    Ok(Wanted {
        expected,
        desired: share(least, expected)?,
        has_unmanaged_pods,
    })
}

/// Returns the total scale of the pods' owners, and whether pods without a known scale were left out.
fn scale_of_owners(world: &World, covered: &[&Pod]) -> Result<(i32, bool), String> {
    let mut has_unmanaged_pods = false;
    let mut scale_by_uid = BTreeMap::new();
    for pod in covered {
        let Some(reference) = owners::controller_of(metadata_of(*pod)) else {
            has_unmanaged_pods = true;
            continue;
        };
        if let Entry::Vacant(entry) = scale_by_uid.entry(reference.uid.as_str()) {
            entry.insert(scale_of(world, pod, reference)?);
        }
    }
    // ReplicaSets of one Deployment are counted once, as the Deployment.
    let by_owner: BTreeMap<&str, i32> = scale_by_uid.into_values().collect();
    let expected = by_owner.into_values().fold(0, i32::saturating_add);
    Ok((expected, has_unmanaged_pods))
}

/// Returns uid and scale of the pod's workload: its controller, or the Deployment that owns the controller.
fn scale_of<'a>(world: &'a World, pod: &Pod, reference: &OwnerReference) -> Result<(&'a str, i32), String> {
    let none = || format!("found no controllers for pod \"{}\"", metadata_of(pod).name);
    let owner = object_of(world, pod, reference).ok_or_else(none)?;
    let deployment =
        owners::controller_named::<Deployment>(owner.metadata()).and_then(|reference| object_of(world, pod, reference));
    let workload = deployment.unwrap_or(owner);
    let scale = workload.scale().ok_or_else(|| {
        let resource = group_resource(workload.info());
        format!("{resource} does not implement the scale subresource")
    })?;
    Ok((workload.metadata().uid.as_str(), scale.spec_replicas))
}

/// Returns the referenced object if it exists in the pod's namespace.
fn object_of<'a>(world: &'a World, pod: &Pod, reference: &OwnerReference) -> Option<&'a dyn Object> {
    let object = world.by_uid(&reference.uid)?;
    (object.metadata().namespace == metadata_of(pod).namespace).then_some(&**object)
}
