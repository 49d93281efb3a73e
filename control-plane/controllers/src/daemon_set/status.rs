//! Status of a DaemonSet.

use trireme_kinds::{
    facts::{pods, pods::Availability, times},
    kind::metadata_of,
};
use trireme_proto::api::{
    apps::v1::{DaemonSet, DaemonSetStatus},
    meta::v1::Time,
};
use trireme_world::controller::{Outcome, Write};

use super::{node_fit::NodeFit, plan::Place};
use crate::revisions::{POD_REVISION, Revisions};

/// Writes the status if it changed. On each node, the oldest pod counts.
pub(super) fn report(
    set: &DaemonSet,
    places: &[Place<'_>],
    revisions: &Revisions<'_>,
    now: Time,
    outcome: &mut Outcome,
) {
    let min_ready_seconds = set.spec.as_ref().map_or(0, |spec| spec.min_ready_seconds);
    let stored = set.status.clone().unwrap_or_default();
    let mut status = DaemonSetStatus {
        observed_generation: metadata_of(set).generation,
        collision_count: revisions.collision_count,
        conditions: stored.conditions.clone(),
        ..DaemonSetStatus::default()
    };
    // The update also waits for pods that the status does not count.
    for pod in places.iter().flat_map(|place| &place.pods) {
        if let Availability::From(time) = pods::availability(pod, min_ready_seconds, now) {
            outcome.requeue_at = times::earlier(outcome.requeue_at, Some(time));
        }
    }
    for place in places {
        let Some(pod) = place.pods.first() else {
            status.desired_number_scheduled += i32::from(place.fit == NodeFit::Runs);
            continue;
        };
        if place.fit != NodeFit::Runs {
            status.number_misscheduled += 1;
            continue;
        }
        status.desired_number_scheduled += 1;
        status.current_number_scheduled += 1;
        status.number_ready += i32::from(pods::is_ready(pod));
        status.number_available +=
            i32::from(pods::availability(pod, min_ready_seconds, now) == Availability::Available);
        let hash = metadata_of(*pod).labels.get(POD_REVISION);
        status.updated_number_scheduled += i32::from(hash == Some(&revisions.hash));
    }
    status.number_unavailable = status.desired_number_scheduled - status.number_available;
    if status != stored {
        let mut set = set.clone();
        set.status = Some(status);
        outcome.writes.push(Write::UpdateStatus(Box::new(set)));
    }
}
