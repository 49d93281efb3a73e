//! Tells the health of an object in a few words. Pure.

use serde::Serialize;
use serde_json::{Value, json};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::limits::{PAGE_STARTING_SECONDS, PAGE_TEXT_MAX_CHARS};
use trireme_kinds::{
    facts::{conditions, pods},
    kind::metadata_of,
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::{ContainerStatus, Node, PersistentVolumeClaim, Pod},
};

/// Health of an object, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Health {
    Trouble,
    Waiting,
    Ok,
    Done,
    /// The kind has no state.
    None,
}

/// Returns the name of an object in queries: `apps/deployments/shop/web`.
pub(super) fn id_of(info: &KindInfo, key: &ObjectKey) -> String {
    format!("{}/{}/{}/{}", info.group, info.plural, key.namespace, key.name)
}

/// Returns an `ObjectRef`.
pub(super) fn reference(info: &KindInfo, key: &ObjectKey) -> Value {
    json!({
        "id": id_of(info, key),
        "group": info.group,
        "version": info.version,
        "resource": info.plural,
        "kind": info.kind,
        "namespace": key.namespace,
        "name": key.name,
    })
}

/// Returns an `ObjectSummary`. `now` is in seconds since 1970.
pub(super) fn summary(object: &dyn Object, now: i64) -> Value {
    let (health, status) = state(object, now);
    let mut summary = reference(object.info(), &object.key());
    summary["health"] = json!(health);
    summary["status"] = shortened(&status).into();
    summary["createdAt"] = object
        .metadata()
        .creation_timestamp
        .map_or(0, |time| time.seconds)
        .into();
    summary
}

/// Returns the summaries of at most `most` objects, the worst health first.
pub(super) fn worst_first(objects: &[&dyn Object], most: usize, now: i64) -> Vec<Value> {
    let mut objects = objects.to_vec();
    objects.sort_by_cached_key(|object| health(*object, now));
    let worst = objects.into_iter().take(most);
    worst.map(|object| summary(object, now)).collect()
}

/// Returns `HealthCounts`.
pub(super) fn counts(all: impl Iterator<Item = Health>) -> Value {
    let mut counts = [0_usize; 5];
    for health in all {
        counts[health as usize] += 1;
    }
    let [trouble, waiting, ok, done, none] = counts;
    json!({"trouble": trouble, "waiting": waiting, "ok": ok, "done": done, "none": none})
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().take(PAGE_TEXT_MAX_CHARS).collect()
}

pub(super) fn health(object: &dyn Object, now: i64) -> Health {
    match object.downcast_ref::<Pod>() {
        Some(pod) => of_pod(pod, now).0,
        None => state(object, now).0,
    }
}

fn state(object: &dyn Object, now: i64) -> (Health, String) {
    let owned = |(health, text): (Health, &str)| (health, text.to_owned());
    if let Some(pod) = object.downcast_ref::<Pod>() {
        owned(of_pod(pod, now))
    } else if let Some(health) = of_deletion(object, now) {
        owned((health, "Terminating"))
    } else if let Some(node) = object.downcast_ref::<Node>() {
        owned(of_node(node))
    } else if let Some(job) = object.downcast_ref::<Job>() {
        owned(of_job(job))
    } else if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
        owned(match claim.status.as_ref().map_or("", |status| status.phase.as_str()) {
            "Bound" => (Health::Ok, "Bound"),
            "Lost" => (Health::Trouble, "Lost"),
            _ => (Health::Waiting, "Pending"),
        })
    } else {
        of_workload(object, now).unwrap_or((Health::None, String::new()))
    }
}

fn of_deletion(object: &dyn Object, now: i64) -> Option<Health> {
    Some(waiting_since(object.metadata().deletion_timestamp?.seconds, now))
}

/// A short wait is normal.
fn waiting_since(since: i64, now: i64) -> Health {
    if now.saturating_sub(since) > PAGE_STARTING_SECONDS {
        Health::Trouble
    } else {
        Health::Waiting
    }
}

pub(super) fn of_pod(pod: &Pod, now: i64) -> (Health, &str) {
    if let Some(health) = of_deletion(pod, now) {
        return (health, "Terminating");
    }
    let status = pods::status(pod);
    match status.phase.as_str() {
        "Succeeded" => return (Health::Done, "Completed"),
        "Failed" if status.reason.is_empty() => return (Health::Trouble, "Failed"),
        "Failed" => return (Health::Trouble, status.reason.as_str()),
        _ if pods::is_ready(pod) => return (Health::Ok, "Running"),
        _ => {}
    }
    let scheduled = pods::condition(pod, "PodScheduled");
    if scheduled.is_some_and(|condition| condition.status == "False" && condition.reason == "Unschedulable") {
        return (Health::Trouble, "Unschedulable");
    }
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    if let Some(fault) = containers.find_map(fault_of) {
        return (Health::Trouble, fault);
    }
    let since = pods::condition(pod, "Ready").and_then(|ready| ready.last_transition_time);
    let since = since.or(metadata_of(pod).creation_timestamp);
    let health = waiting_since(since.map_or(now, |time| time.seconds), now);
    (
        health,
        if status.phase == "Running" {
            "NotReady"
        } else {
            "Pending"
        },
    )
}

fn fault_of(container: &ContainerStatus) -> Option<&str> {
    let state = container.state.as_ref()?;
    if state.terminated.as_ref().is_some_and(|ended| ended.exit_code != 0) {
        return Some("Error");
    }
    let reason = state.waiting.as_ref()?.reason.as_str();
    (!matches!(reason, "" | "ContainerCreating" | "PodInitializing")).then_some(reason)
}

pub(super) fn of_node(node: &Node) -> (Health, &'static str) {
    let status = node.status.as_ref();
    let ready = status.and_then(|status| conditions::find(&status.conditions, "Ready"));
    if ready.is_none_or(|ready| ready.status != "True") {
        (Health::Trouble, "NotReady")
    } else if node.spec.as_ref().is_some_and(|spec| spec.unschedulable) {
        (Health::Waiting, "Cordoned")
    } else {
        (Health::Ok, "Ready")
    }
}

fn of_job(job: &Job) -> (Health, &'static str) {
    let has = |name: &str| {
        let found = job
            .status
            .as_ref()
            .and_then(|status| conditions::find(&status.conditions, name));
        found.is_some_and(|condition| condition.status == "True")
    };
    if has("Failed") {
        (Health::Trouble, "Failed")
    } else if has("Complete") {
        (Health::Done, "Complete")
    } else if has("Suspended") {
        (Health::Done, "Suspended")
    } else {
        (Health::Ok, "Running")
    }
}

fn of_workload(object: &dyn Object, now: i64) -> Option<(Health, String)> {
    let mut is_stuck = false;
    let (ready, updated, wanted) = if let Some(deployment) = object.downcast_ref::<Deployment>() {
        let status = deployment.status.clone().unwrap_or_default();
        let unmet = |name: &str| conditions::find(&status.conditions, name).filter(|found| found.status == "False");
        let unavailable = unmet("Available").and_then(|found| found.last_transition_time);
        is_stuck = unmet("Progressing").is_some()
            || unavailable.is_some_and(|since| waiting_since(since.seconds, now) == Health::Trouble);
        let wanted = deployment.spec.as_ref()?.replicas.unwrap_or(1);
        (status.ready_replicas, status.updated_replicas, wanted)
    } else if let Some(set) = object.downcast_ref::<ReplicaSet>() {
        let status = set.status.clone().unwrap_or_default();
        let wanted = set.spec.as_ref()?.replicas.unwrap_or(1);
        (status.ready_replicas, status.replicas, wanted)
    } else if let Some(set) = object.downcast_ref::<StatefulSet>() {
        let status = set.status.clone().unwrap_or_default();
        let wanted = set.spec.as_ref()?.replicas.unwrap_or(1);
        (status.ready_replicas, status.replicas, wanted)
    } else {
        let status = object.downcast_ref::<DaemonSet>()?.status.clone().unwrap_or_default();
        let wanted = status.desired_number_scheduled;
        (status.number_ready, status.current_number_scheduled, wanted)
    };
    let health = if wanted == 0 {
        Health::Done
    } else if is_stuck {
        Health::Trouble
    } else if ready < wanted || updated < wanted {
        Health::Waiting
    } else {
        Health::Ok
    };
    Some((health, format!("{ready}/{wanted} ready")))
}
