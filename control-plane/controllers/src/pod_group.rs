//! Ends the pods of a gang that has started only in part.
//!
//! The scheduler binds the pods of a gang together, but a binding can fail because its pod was just deleted. The others
//! then run and wait for nothing if the missing ones find no node. After some time they end, so that others can use their
//! nodes, and their owners replace them. A gang that has once started as a whole is left alone.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{GROUP_REPORT_SECONDS, PARTIAL_GROUP_SECONDS};
use trireme_kinds::{
    facts::{
        conditions, owners, pods,
        scheduling::{gang_size, group_of},
        times,
    },
    kind::metadata_of,
    object::ObjectKey,
    pod_group::{POD_GROUP_SCHEDULED, has_started},
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time, scheduling::v1alpha2::PodGroup};
use trireme_schema::text::counted;
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
};

/// Reason of the condition `DisruptionTarget`.
const PREEMPTED: &str = "PreemptionByScheduler";

/// The controller.
pub(crate) struct PodGroupController;

impl Controller for PodGroupController {
    fn name(&self) -> &'static str {
        "pod-group-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<PodGroup>().is_some() {
            keys.insert(change.key.clone());
        }
        let Some((old, new)) = change.of::<Pod>() else { return };
        let runs = |pod: Option<&Pod>| pod.is_some_and(|pod| pods::is_bound(pod) && pods::is_active(pod));
        if runs(old) != runs(new) {
            keys.extend(new.or(old).and_then(group_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let open = world.list::<PodGroup>("").filter(|group| !has_started(group));
        open.map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let group = world.get::<PodGroup>(key);
        let group = group.filter(|group| !owners::is_terminating(*group) && !has_started(group));
        let Some((group, needed)) = group.and_then(|group| Some((group, gang_size(group)?))) else {
            return Outcome::default();
        };
        // Pods that ran before the group existed are not its part.
        let since = metadata_of(group).creation_timestamp.unwrap_or_default();
        let running = world
            .pods_of_group(key)
            .filter(|pod| pods::is_bound(pod) && pods::is_active(pod));
        let running: Vec<(&Pod, Time)> = running
            .filter_map(|pod| Some((pod, bound_at(pod)?)))
            .filter(|(_, bound_at)| !times::is_after(since, *bound_at))
            .collect();
        let times = || running.iter().map(|(_, bound_at)| *bound_at);
        let (Some(first), Some(last)) = (times().min_by_key(order), times().max_by_key(order)) else {
            return Outcome::default();
        };
        let done = world.pods_of_group(key).filter(|pod| pods::is_succeeded(pod)).count();
        let is_whole = running.len() + done >= needed;
        let (start, seconds) = if is_whole {
            // Usually the scheduler reports it, right after the bindings.
            (last, GROUP_REPORT_SECONDS)
        } else {
            (first, PARTIAL_GROUP_SECONDS)
        };
        if let Some(end) = times::end_of(start, seconds, context.now) {
            return Outcome {
                requeue_at: Some(end),
                ..Outcome::default()
            };
        }
        if is_whole {
            started(group, context.now)
        } else {
            ended(group, running.into_iter().map(|(pod, _)| pod))
        }
    }
}

fn order(time: &Time) -> (i64, i32) {
    times::order(*time)
}

/// Returns the time at which a pod got its node.
fn bound_at(pod: &Pod) -> Option<Time> {
    let scheduled = pods::condition(pod, "PodScheduled").filter(|scheduled| scheduled.status == "True");
    scheduled?.last_transition_time
}

/// Reports that the group has started.
fn started(group: &PodGroup, now: Time) -> Outcome {
    let mut changed = group.clone();
    let known = &mut changed.status.get_or_insert_default().conditions;
    conditions::set(known, POD_GROUP_SCHEDULED, "True", "Scheduled", "", now);
    Outcome {
        writes: vec![Write::UpdateStatus(Box::new(changed))],
        ..Outcome::default()
    }
}

/// Ends pods of a group. Those without an owner stay, because nothing would replace them.
fn ended<'w>(group: &PodGroup, running: impl Iterator<Item = &'w Pod>) -> Outcome {
    let replaced = running.filter(|pod| owners::controller_of(metadata_of(*pod)).is_some());
    let writes: Vec<Write> = replaced
        .map(|pod| Write::Disrupt {
            pod: owners::key_of(pod),
            uid: owners::uid_of(pod).to_owned(),
            reason: PREEMPTED,
            message: "the other pods of the group have no nodes".to_owned(),
        })
        .collect();
    let message = format!(
        "Ended {}, because the others of the group found no nodes",
        counted(writes.len(), "pod")
    );
    let event = EventRecord::about(group, EventType::Warning, "StartedInPart", message);
    Outcome {
        events: (!writes.is_empty()).then_some(event).into_iter().collect(),
        writes,
        ..Outcome::default()
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{mk_job, mk_meta, mk_owner, mk_pod};
    use trireme_proto::api::{
        core::v1::PodSchedulingGroup,
        scheduling::v1alpha2::{GangSchedulingPolicy, PodGroupSchedulingPolicy, PodGroupSpec},
    };

    use super::*;
    use crate::harness::Harness;

    const GROUP: &str = "train";

    /// A gang of two pods, of which some run since the start.
    fn started_in_part(running: usize, has_owner: bool) -> Harness {
        let mut harness = Harness::with(vec![Box::new(PodGroupController)], 1);
        harness.create(PodGroup {
            metadata: Some(mk_meta("default", GROUP)),
            spec: Some(PodGroupSpec {
                scheduling_policy: Some(PodGroupSchedulingPolicy {
                    gang: Some(GangSchedulingPolicy { min_count: 2 }),
                    ..PodGroupSchedulingPolicy::default()
                }),
                ..PodGroupSpec::default()
            }),
            ..PodGroup::default()
        });
        for index in 0..2 {
            let mut pod = mk_pod("default", &format!("p{index}"));
            if has_owner {
                let owner = mk_owner(&mk_job("default", "train", 2));
                pod.metadata.as_mut().unwrap().owner_references = vec![owner];
            }
            let spec = pod.spec.as_mut().unwrap();
            spec.scheduling_group = Some(PodSchedulingGroup {
                pod_group_name: Some(GROUP.into()),
            });
            if index < running {
                spec.node_name = "node".into();
                let known = &mut pod.status.get_or_insert_default().conditions;
                conditions::set(known, "PodScheduled", "True", "", "", harness.now);
            }
            harness.put(Box::new(pod));
        }
        harness.settle();
        harness
    }

    fn ending(harness: &Harness) -> usize {
        let pods = harness.list::<Pod>();
        2 - pods.iter().filter(|pod| !owners::is_terminating(**pod)).count()
    }

    #[test]
    fn a_part_that_runs_alone_ends_after_some_time() {
        for (running, has_owner, expected) in [(1, true, 1), (1, false, 0), (0, true, 0), (2, true, 0)] {
            let mut harness = started_in_part(running, has_owner);
            harness.pass_seconds(PARTIAL_GROUP_SECONDS - 1);
            assert_eq!(ending(&harness), 0);
            harness.pass_seconds(2);
            assert_eq!(ending(&harness), expected, "{running} of 2 pods run");
            assert_eq!(has_started(harness.get("default", GROUP)), running == 2);
        }
    }

    #[test]
    fn a_gang_that_has_started_is_left_alone() {
        let mut harness = started_in_part(2, true);
        harness.pass_seconds(GROUP_REPORT_SECONDS + 1);
        harness.forget_pod(&ObjectKey::new("default", "p0"));
        harness.pass_seconds(2 * PARTIAL_GROUP_SECONDS);
        assert_eq!(harness.list::<Pod>().len(), 1);
        assert!(!owners::is_terminating(harness.get::<Pod>("default", "p1")));
    }
}
