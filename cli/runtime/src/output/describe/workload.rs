//! Formats the description of a deployment, a job or another object that runs pods: what it waits for, its revisions and its
//! pods.

use jiff::Timestamp;
use serde_json::Value;
use trireme_diagnosis::pods::problem;
use trireme_kinds::facts::pods::{restarts, spec};
use trireme_proto::api::apps::v1::ReplicaSet;
use trireme_proto::api::core::v1::Pod;
use trireme_world::World;

use super::{conditions, events_section, head, section};
use crate::duration;
use crate::object::Object;
use crate::output::table::Table;

/// Annotation with the number of a deployment's revision.
const REVISION: &str = "deployment.kubernetes.io/revision";

/// Counts in the status, with the words for them.
const COUNTS: [(&str, &str); 12] = [
    ("updatedReplicas", "updated"),
    ("updatedNumberScheduled", "updated"),
    ("replicas", "total"),
    ("currentNumberScheduled", "total"),
    ("readyReplicas", "ready"),
    ("numberReady", "ready"),
    ("availableReplicas", "available"),
    ("numberAvailable", "available"),
    ("unavailableReplicas", "unavailable"),
    ("active", "active"),
    ("succeeded", "succeeded"),
    ("failed", "failed"),
];

/// Fields of the specification that have their own place.
const SHOWN: [&str; 5] = [
    "replicas",
    "selector",
    "template",
    "completions",
    "volumeClaimTemplates",
];

/// Formats the `describe` output for a workload, such as a Deployment or a Job.
pub fn describe_workload(object: &Object, state: &str, world: &World, events: &[Object], now: Timestamp) -> String {
    let mut lines = head(object);
    lines.pair(
        0,
        "Age",
        &duration::age(object.text("/metadata/creationTimestamp"), now),
    );
    let selector = object.texts("/spec/selector/matchLabels");
    let selector = if selector.is_empty() {
        object.texts("/spec/selector")
    } else {
        selector
    };
    lines.texts("Selector", selector.into_iter());
    lines.pair(0, "State", state);
    lines.pair(0, "Replicas", &counts(object));
    if let Some(Value::Object(spec)) = object.value().get("spec") {
        let more = spec.iter().filter(|(field, _)| !SHOWN.contains(&field.as_str()));
        more.for_each(|(field, value)| lines.field(0, field, value));
    }
    if let Some(Value::Object(template)) = object.value().pointer("/spec/template/spec") {
        lines.title(0, "Pod Template");
        lines.map(1, template);
    }
    let mut text = lines.render();
    text.push_str(&section("Conditions", &conditions(object.list("/status/conditions"))));
    let mut sets: Vec<&ReplicaSet> = world.controlled_by(object.uid()).collect();
    let revision = |set: &ReplicaSet| {
        let annotations = set.metadata.as_ref().map(|metadata| &metadata.annotations);
        annotations
            .and_then(|all| all.get(REVISION)?.parse::<u64>().ok())
            .unwrap_or_default()
    };
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));
    let mut pods: Vec<&Pod> = world.controlled_by(object.uid()).collect();
    if object.kind() == "Deployment" {
        let mut table = Table::new(["Name", "Revision", "Pods", "Ready", "Images"]);
        for set in &sets {
            let Some(metadata) = &set.metadata else {
                continue;
            };
            pods.extend(world.controlled_by::<Pod>(&metadata.uid));
            let status = set.status.clone().unwrap_or_default();
            let template = set.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
            let images = template.into_iter().flat_map(|spec| &spec.containers);
            let images: Vec<&str> = images.map(|container| container.image.as_str()).collect();
            let counts = [
                revision(set).to_string(),
                status.replicas.to_string(),
                status.ready_replicas.to_string(),
            ];
            let [revision, replicas, ready] = counts;
            table.row([metadata.name.clone(), revision, replicas, ready, images.join(", ")]);
        }
        text.push_str(&section("Replica Sets", &table));
    }
    text.push_str(&section("Pods", &pod_table(&pods, now)));
    text.push_str(&events_section(events, now));
    text
}

/// Returns `3 desired | 2 updated | 3 total`.
fn counts(object: &Object) -> String {
    let wanted = object
        .number("/spec/replicas")
        .or_else(|| object.number("/spec/completions"));
    let wanted = wanted.or_else(|| object.number("/status/desiredNumberScheduled"));
    let wanted = wanted.map(|count| format!("{count} desired"));
    let others = COUNTS.iter().filter_map(|(field, word)| {
        let count = object.number(&format!("/status/{field}"))?;
        Some(format!("{count} {word}"))
    });
    wanted.into_iter().chain(others).collect::<Vec<_>>().join(" | ")
}

fn pod_table(pods: &[&Pod], now: Timestamp) -> Table {
    let mut table = Table::new(["Name", "Node", "Restarts", "Age", "State"]);
    for pod in pods {
        let metadata = pod.metadata.clone().unwrap_or_default();
        let seconds = metadata.creation_timestamp.map_or(now.as_second(), |time| time.seconds);
        let state = problem(pod).map_or_else(
            || "ok".to_owned(),
            |problem| format!("{}: {}", problem.state, problem.cause),
        );
        table.row([
            metadata.name,
            spec(pod).node_name.clone(),
            restarts(pod).to_string(),
            duration::human(now.as_second() - seconds),
            state,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn replicas_are_counted_in_words() {
        let object = |spec: Value, status: Value| {
            Object::new(json!({"apiVersion": "apps/v1", "kind": "X", "spec": spec, "status": status})).unwrap()
        };
        for (spec, status, expected) in [
            (
                json!({"replicas": 3}),
                json!({"replicas": 4, "updatedReplicas": 1, "unavailableReplicas": 1}),
                "3 desired | 1 updated | 4 total | 1 unavailable",
            ),
            (
                json!({}),
                json!({"desiredNumberScheduled": 2, "numberReady": 2}),
                "2 desired | 2 ready",
            ),
            (
                json!({"completions": 1}),
                json!({"succeeded": 1}),
                "1 desired | 1 succeeded",
            ),
        ] {
            assert_eq!(counts(&object(spec, status)), expected);
        }
    }
}
