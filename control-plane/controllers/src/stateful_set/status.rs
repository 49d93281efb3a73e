//! Status of a StatefulSet.

use trireme_kinds::{
    facts::{owners, pods, pods::Availability, times},
    kind::metadata_of,
};
use trireme_proto::api::{
    apps::v1::{StatefulSet, StatefulSetStatus},
    core::v1::Pod,
    meta::v1::Time,
};
use trireme_world::controller::{Outcome, Write};

use crate::revisions::POD_REVISION;

/// Writes the status if it changed. `revisions` are the names of the current and of the update revision.
pub(super) fn report(
    set: &StatefulSet,
    pods: &[&Pod],
    (current, update): (&str, &str),
    collision_count: Option<i32>,
    now: Time,
    outcome: &mut Outcome,
) {
    let spec = set.spec.clone().unwrap_or_default();
    let stored = set.status.clone().unwrap_or_default();
    let mut status = StatefulSetStatus {
        observed_generation: metadata_of(set).generation,
        replicas: i32::try_from(pods.len()).unwrap_or(i32::MAX),
        current_revision: current.to_owned(),
        update_revision: update.to_owned(),
        collision_count,
        conditions: stored.conditions.clone(),
        ..StatefulSetStatus::default()
    };
    for pod in pods {
        let is_running = pods::status(pod).phase == "Running";
        status.ready_replicas += i32::from(is_running && pods::is_ready(pod));
        match pods::availability(pod, spec.min_ready_seconds, now) {
            Availability::Available => status.available_replicas += i32::from(is_running),
            Availability::From(time) => outcome.requeue_at = times::earlier(outcome.requeue_at, Some(time)),
            Availability::NotReady => {}
        }
        let revision = metadata_of(*pod).labels.get(POD_REVISION).map_or("", String::as_str);
        if !owners::is_terminating(*pod) {
            status.current_replicas += i32::from(revision == current);
            status.updated_replicas += i32::from(revision == update);
        }
    }
    // The update is complete.
    let wanted = spec.replicas.unwrap_or(1);
    if status.updated_replicas == wanted && status.ready_replicas == wanted && status.replicas == wanted {
        status.current_revision.clone_from(&status.update_revision);
        status.current_replicas = status.updated_replicas;
    }
    if status != stored {
        let mut set = set.clone();
        set.status = Some(status);
        outcome.writes.push(Write::UpdateStatus(Box::new(set)));
    }
}
