//! Answers why an object is pending, not ready or not deleted.
//!
//! The command line reads the objects that matter into a [`World`] and asks here. An object outside the world is not
//! mentioned, so an answer never fails for lack of permissions.

mod claims;
mod deletion;
mod funnel;
pub mod pods;
pub mod relations;
pub mod scheduling;
pub mod services;
mod text;
mod workloads;

use serde_json::Value;
use trireme_apimachinery::{deadline::Clock, limits::EXPLAINED_REASONS_MAX};
use trireme_kinds::{
    facts::{conditions, times},
    kind::{Kind, metadata_of},
    object::Object,
};
use trireme_proto::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        autoscaling::v2::HorizontalPodAutoscaler,
        batch::v1::{CronJob, Job},
        core::v1::{Event, Node, PersistentVolumeClaim, Pod, ReplicationController, Service},
        meta::v1::{ObjectMeta, Time},
    },
    json::decode_value,
};
use trireme_world::World;

pub use self::funnel::{Funnel, FunnelStep};
use self::scheduling::Verdicts;

/// Reason why an object is not as it should be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// State and cause, to be read after the object's name: `is pending: 2 of 2 nodes lack memory`.
    pub summary: String,
    /// Further facts, one sentence each, the most important first.
    pub facts: Vec<String>,
    /// A container whose log may tell more.
    pub log: Option<LogSource>,
    /// A step that helps; may be empty.
    pub help: String,
    /// The nodes that each reason excludes, if the summary tells of a pod that fits on none.
    pub funnel: Option<Funnel>,
}

/// Names the log of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSource {
    /// The pod's name.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// The container's last run has ended, and its log is that of the previous run.
    pub is_previous: bool,
}

impl Explanation {
    fn new(summary: impl Into<String>) -> Self {
        Self {
            summary: summary.into(),
            ..Self::default()
        }
    }

    fn fact(mut self, fact: impl Into<String>) -> Self {
        self.facts.push(fact.into());
        self
    }

    fn help(mut self, help: impl Into<String>) -> Self {
        self.help = help.into();
        self
    }
}

/// Explains the state of an object. `world` holds it and the objects around it. A clock limits the time for pending pods.
pub fn why(world: &World, object: &dyn Object, now: Time, clock: Option<Clock>) -> Explanation {
    let mut answer = explain(world, object, now, &Verdicts::of(world, now, clock));
    if let Some(warning) = last_warning(world, object.metadata(), now) {
        answer.facts.push(warning);
    }
    answer
}

fn explain(world: &World, object: &dyn Object, now: Time, verdicts: &Verdicts<'_>) -> Explanation {
    if let Some(answer) = deletion::why(world, object, now) {
        return answer;
    }
    if let Some(pod) = object.downcast_ref::<Pod>() {
        return pods::why(world, pod, verdicts);
    }
    if let Some(node) = object.downcast_ref::<Node>() {
        return why_node(node, now);
    }
    if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
        return claims::why(world, claim);
    }
    if let Some(service) = object.downcast_ref::<Service>() {
        return services::why(world, service);
    }
    if let Some(deployment) = object.downcast_ref::<Deployment>() {
        workloads::of_deployment(world, deployment, verdicts)
    } else if let Some(set) = object.downcast_ref::<ReplicaSet>() {
        workloads::of_replica_set(world, set, verdicts)
    } else if let Some(controller) = object.downcast_ref::<ReplicationController>() {
        workloads::of_replication_controller(world, controller, verdicts)
    } else if let Some(set) = object.downcast_ref::<StatefulSet>() {
        workloads::of_stateful_set(world, set, verdicts)
    } else if let Some(set) = object.downcast_ref::<DaemonSet>() {
        workloads::of_daemon_set(world, set, verdicts)
    } else if let Some(job) = object.downcast_ref::<Job>() {
        workloads::of_job(world, job, verdicts)
    } else if let Some(cron_job) = object.downcast_ref::<CronJob>() {
        workloads::of_cron_job(cron_job, now)
    } else if let Some(autoscaler) = object.downcast_ref::<HorizontalPodAutoscaler>() {
        workloads::of_autoscaler(autoscaler)
    } else {
        by_conditions(&object.to_json_value().unwrap_or_default())
    }
}

/// Explains an object of a kind that this program does not know, from the fields that all kinds have, and from the objects
/// that it owns.
pub fn why_unknown(world: &World, object: &Value, now: Time, clock: Option<Clock>) -> Explanation {
    let meta = object.get("metadata").cloned().unwrap_or_default();
    let meta = decode_value::<ObjectMeta>(&meta)
        .map(|decoded| decoded.value)
        .unwrap_or_default();
    let mut answer = deletion::of_metadata(&meta, now).unwrap_or_else(|| by_conditions(object));
    let owned = world.owned_by(&meta.uid).take(EXPLAINED_REASONS_MAX);
    let verdicts = Verdicts::of(world, now, clock);
    let states = owned.map(|owned| {
        let state = explain(world, &**owned, now, &verdicts).summary;
        format!("{}/{} {state}", owned.info().singular, owned.metadata().name)
    });
    answer.facts.extend(states);
    answer.facts.extend(last_warning(world, &meta, now));
    answer
}

/// Conditions that say that something is wrong when they are false. Others are merely facts.
const POSITIVE_CONDITIONS: [&str; 7] = [
    "Ready",
    "Available",
    "Established",
    "Accepted",
    "Programmed",
    "Succeeded",
    "Healthy",
];

fn by_conditions(object: &Value) -> Explanation {
    let conditions = object.pointer("/status/conditions").and_then(Value::as_array);
    let conditions = conditions.map(Vec::as_slice).unwrap_or_default();
    let field = |condition: &Value, name: &str| {
        let text = condition.get(name).and_then(Value::as_str);
        text.unwrap_or_default().to_owned()
    };
    let failed = conditions.iter().find(|condition| {
        let name = field(condition, "type");
        POSITIVE_CONDITIONS.contains(&name.as_str()) && field(condition, "status") != "True"
    });
    match failed {
        Some(condition) => {
            let reason = text::because(&field(condition, "reason"), &field(condition, "message"));
            Explanation::new(format!("is not {}{reason}", field(condition, "type").to_lowercase()))
        }
        None => Explanation::new("has no problem that its status tells of"),
    }
}

fn why_node(node: &Node, now: Time) -> Explanation {
    let status = node.status.clone().unwrap_or_default();
    let spec = node.spec.clone().unwrap_or_default();
    let name = &metadata_of(node).name;
    let ready = conditions::find(&status.conditions, "Ready");
    let mut answer = match ready {
        Some(ready) if ready.status == "True" && spec.unschedulable => {
            Explanation::new("is ready, but cordoned: it gets no new pods").help(format!("trireme uncordon {name}"))
        }
        Some(ready) if ready.status == "True" => Explanation::new("is ready"),
        Some(ready) => {
            let since = ready.last_transition_time.map_or(String::new(), |since| {
                format!(" for {}", trireme_kinds::human::duration_between(since, now))
            });
            let reason = text::because(&ready.reason, &ready.message);
            Explanation::new(format!("is not ready{since}{reason}")).help(format!(
                "check that `trireme agent` runs on {name} and reaches a server"
            ))
        }
        None => Explanation::new("is not ready: its agent has not reported yet"),
    };
    // Every other condition of a node means pressure or a fault.
    for condition in status.conditions.iter().filter(|condition| condition.r#type != "Ready") {
        if condition.status == "True" {
            let reason = text::because(&condition.reason, &condition.message);
            answer = answer.fact(format!("{}{reason}", condition.r#type));
        }
    }
    for taint in &spec.taints {
        answer = answer.fact(format!("tainted {}", text::taint(&taint.key, &taint.value)));
    }
    answer
}

/// The last warning about an object among the events of the world.
fn last_warning(world: &World, meta: &ObjectMeta, now: Time) -> Option<String> {
    let time_of = |event: &Event| {
        let series = event.series.as_ref().and_then(|series| series.last_observed_time);
        let micro = series.or(event.event_time);
        let micro = micro.map(|time| Time {
            seconds: time.seconds,
            nanos: time.nanos,
        });
        micro.or(event.last_timestamp).or(metadata_of(event).creation_timestamp)
    };
    let about_it = world.list::<Event>("").filter(|event| {
        let object = event.involved_object.as_ref();
        event.r#type == "Warning" && object.is_some_and(|object| object.uid == meta.uid)
    });
    let last = about_it.max_by_key(|event| time_of(event).map(times::order))?;
    let age = time_of(last).map_or(String::new(), |time| {
        format!(" ({} ago)", trireme_kinds::human::duration_between(time, now))
    });
    Some(format!(
        "last warning{age}: {}: {}",
        last.reason,
        last.message.trim_end()
    ))
}

/// Returns `pod/web`, as commands take it.
fn title<K: Kind>(object: &K) -> String {
    format!("{}/{}", K::INFO.singular, metadata_of(object).name)
}

#[cfg(test)]
mod tests;
