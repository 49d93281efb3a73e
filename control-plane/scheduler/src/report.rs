//! Converts the result of a pass to writes and events.
//!
//! The condition of an unschedulable pod is written, with an event, only when its message changes.

use trireme_apimachinery::limits::CLAIM_STEPS_PER_PASS;
use trireme_kinds::{
    facts::{conditions, owners, pods, scheduling::SCHEDULER_NAME},
    pod_group,
    pod_group::POD_GROUP_SCHEDULED,
};
use trireme_proto::api::{
    core::v1::{ConfigMap, Pod, PodStatus},
    scheduling::v1alpha2::PodGroup,
};
use trireme_world::{
    World,
    controller::{EventRecord, EventType, Outcome, Write, room_for_copies, within_size},
};

use super::{Decisions, GroupReport, Options, Preemption, Unschedulable, profile};

const POD_SCHEDULED: &str = "PodScheduled";
const UNSCHEDULABLE: &str = "Unschedulable";
/// Reason of the condition `DisruptionTarget`.
const PREEMPTED: &str = "PreemptionByScheduler";

impl Decisions {
    /// Returns writes and events: first all bindings, then steps for volumes, then changed messages.
    pub fn outcome(&self, world: &World, options: &Options) -> Outcome {
        let mut outcome = Outcome {
            outlasts_refusals: true,
            ..Outcome::default()
        };
        for binding in &self.bindings {
            if let Some(pod) = world.get::<Pod>(&binding.pod) {
                let message = format!("Successfully assigned {} to {}", binding.pod, binding.node);
                outcome
                    .events
                    .push(EventRecord::about(pod, EventType::Normal, "Scheduled", message));
            }
            outcome.writes.push(Write::Bind {
                pod: binding.pod.clone(),
                uid: binding.uid.clone(),
                node: binding.node.clone(),
            });
        }
        // A written step wakes the pods that wait for volumes, and the next pass proposes the others again.
        let steps = self.claim_steps.iter().take(CLAIM_STEPS_PER_PASS);
        outcome
            .writes
            .extend(within_size(steps.filter_map(|step| step.write(world))));
        for unschedulable in &self.unschedulable {
            let pod = world.get::<Pod>(&unschedulable.pod);
            if let Some(pod) = pod.filter(|pod| is_news(pod, unschedulable)) {
                tell(pod, unschedulable, options, &mut outcome);
            }
        }
        let mut has_room = room_for_copies::<PodGroup>();
        for report in &self.groups {
            if let Some(group) = world.get::<PodGroup>(&report.group)
                && has_room(group)
            {
                tell_group(group, report, options, &mut outcome);
            }
        }
        let map = world.get::<ConfigMap>(&profile::key());
        if let (Some(problem), Some(map)) = (&self.problem, map) {
            let message =
                format!("only the built-in profiles exist, because the configuration cannot be used: {problem}");
            let event = EventRecord::about(map, EventType::Warning, "InvalidConfiguration", message);
            outcome.events.push(event);
        }
        // A victim ends only once its room is promised.
        for preemption in &self.preemptions {
            preempt(world, preemption, &mut outcome);
        }
        outcome
    }
}

/// True if the pod's status does not have this message and nominated node yet.
pub(super) fn is_news(pod: &Pod, unschedulable: &Unschedulable) -> bool {
    let told = pods::condition(pod, POD_SCHEDULED).is_some_and(|condition| {
        condition.status == "False" && condition.reason == UNSCHEDULABLE && condition.message == unschedulable.message
    });
    !told || pods::status(pod).nominated_node_name != unschedulable.nominated_node
}

fn tell(pod: &Pod, unschedulable: &Unschedulable, options: &Options, outcome: &mut Outcome) {
    let message = &unschedulable.message;
    let mut changed = pod.clone();
    let status = changed.status.get_or_insert_with(PodStatus::default);
    status.nominated_node_name.clone_from(&unschedulable.nominated_node);
    conditions::set(
        &mut status.conditions,
        POD_SCHEDULED,
        "False",
        UNSCHEDULABLE,
        message,
        options.now,
    );
    outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
    outcome.events.push(EventRecord::about(
        pod,
        EventType::Warning,
        "FailedScheduling",
        message.as_str(),
    ));
}

/// Writes the condition of a group, with an event, if it is new. As in Kubernetes, it is about the first time that enough
/// pods had nodes: later ones do not change it.
fn tell_group(group: &PodGroup, report: &GroupReport, options: &Options, outcome: &mut Outcome) {
    if !report.is_scheduled && pod_group::has_started(group) {
        return;
    }
    let (status, reason, event_type, event) = if report.is_scheduled {
        ("True", "Scheduled", EventType::Normal, "Scheduled")
    } else {
        ("False", UNSCHEDULABLE, EventType::Warning, "FailedScheduling")
    };
    let mut changed = group.clone();
    let conditions = &mut changed.status.get_or_insert_default().conditions;
    if conditions::set(
        conditions,
        POD_GROUP_SCHEDULED,
        status,
        reason,
        &report.message,
        options.now,
    ) {
        let message = match report.message.as_str() {
            "" => "Enough pods of the group have nodes",
            message => message,
        };
        outcome
            .events
            .push(EventRecord::about(group, event_type, event, message));
        outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
    }
}

/// Ends the victims, with the reason in their status.
fn preempt(world: &World, preemption: &Preemption, outcome: &mut Outcome) {
    for victim in &preemption.victims {
        let Some(pod) = world.get::<Pod>(victim) else {
            continue;
        };
        outcome.writes.push(Write::Disrupt {
            pod: victim.clone(),
            uid: owners::uid_of(pod).to_owned(),
            reason: PREEMPTED,
            message: format!("{SCHEDULER_NAME}: preempting to accommodate a higher priority pod"),
        });
        let message = format!("Preempted by pod {} on node {}", preemption.by, preemption.node);
        let event = EventRecord::about(pod, EventType::Normal, "Preempted", message);
        outcome.events.push(event);
    }
}
