//! Formats the description of a pod, with its story from its creation to now.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::{conditions, events_section, head, section, sort_events, text_of};
use crate::duration;
use crate::object::Object;

/// Beginning of the names of volumes with a pod's own token.
const TOKEN_VOLUME: &str = "kube-api-access-";

/// Fields of containers that are shown elsewhere, or say nothing.
const HIDDEN: [&str; 5] = [
    "image",
    "name",
    "terminationMessagePath",
    "terminationMessagePolicy",
    "volumeDevices",
];

/// Formats the `describe` output for a Pod.
pub fn describe_pod(pod: &Object, state: &str, events: &[Object], now: Timestamp) -> String {
    let mut lines = head(pod);
    lines.pair(0, "Age", &duration::age(pod.text("/metadata/creationTimestamp"), now));
    lines.pair(0, "State", state);
    for (label, pointer) in [
        ("Node", "/spec/nodeName"),
        ("IP", "/status/podIP"),
        ("Service Account", "/spec/serviceAccountName"),
        ("QoS Class", "/status/qosClass"),
    ] {
        lines.pair(0, label, pod.text(pointer));
    }
    if let Some(owner) = owner(pod) {
        lines.pair(0, "Controlled By", &owner);
    }
    for (title, containers, statuses) in [
        (
            "Init Containers",
            "/spec/initContainers",
            "/status/initContainerStatuses",
        ),
        ("Containers", "/spec/containers", "/status/containerStatuses"),
        (
            "Debug Containers",
            "/spec/ephemeralContainers",
            "/status/ephemeralContainerStatuses",
        ),
    ] {
        let containers = pod.list(containers);
        if !containers.is_empty() {
            lines.title(0, title);
        }
        for container in containers {
            let status = pod
                .list(statuses)
                .iter()
                .find(|status| status["name"] == container["name"]);
            lines.title(1, &text_of(&container["name"]));
            lines.pair(2, "Image", &text_of(&container["image"]));
            if let Some(status) = status {
                lines.pair(2, "State", &state_of(&status["state"], now));
                if status["lastState"].as_object().is_some_and(|last| !last.is_empty()) {
                    lines.pair(2, "Last State", &state_of(&status["lastState"], now));
                }
                lines.pair(2, "Ready", &text_of(&status["ready"]));
                lines.pair(2, "Restarts", &text_of(&status["restartCount"]));
            }
            lines.map(2, &more(container));
        }
    }
    for field in ["nodeSelector", "volumes"] {
        let value = pod.value().pointer(&format!("/spec/{field}")).map(without_tokens);
        lines.field(0, field, &value.unwrap_or_default());
    }
    let mut text = lines.render();
    text.push_str(&section("Conditions", &conditions(pod.list("/status/conditions"))));
    text.push_str(&events_section(&story(pod, events), now));
    text
}

fn owner(pod: &Object) -> Option<String> {
    let owners = pod.list("/metadata/ownerReferences");
    let owner = owners.iter().find(|owner| owner["controller"] == true)?;
    Some(format!("{}/{}", text_of(&owner["kind"]), text_of(&owner["name"])))
}

fn more(container: &Value) -> Map<String, Value> {
    let fields = container.as_object().into_iter().flatten();
    let fields = fields.filter(|(field, _)| !HIDDEN.contains(&field.as_str()));
    fields
        .map(|(field, value)| (field.clone(), without_tokens(value)))
        .collect()
}

/// Removes the volume with the pod's own token from a list. Every pod has one.
fn without_tokens(value: &Value) -> Value {
    let is_token = |entry: &Value| {
        entry["name"]
            .as_str()
            .is_some_and(|name| name.starts_with(TOKEN_VOLUME))
    };
    match value {
        Value::Array(list) => list.iter().filter(|entry| !is_token(entry)).cloned().collect(),
        other => other.clone(),
    }
}

/// Returns the state of a container in words.
fn state_of(state: &Value, now: Timestamp) -> String {
    let text = |pointer: &str| state.pointer(pointer).map(text_of).unwrap_or_default();
    let because = |place: &str| match (text(&format!("/{place}/reason")), text(&format!("/{place}/message"))) {
        (reason, message) if message.is_empty() => reason,
        (reason, message) => format!("{reason}: {message}"),
    };
    if state["running"].is_object() {
        return format!("runs for {}", duration::age(&text("/running/startedAt"), now));
    }
    if state["terminated"].is_object() {
        let age = duration::age(&text("/terminated/finishedAt"), now);
        let code = text("/terminated/exitCode");
        return format!("ended {age} ago with exit code {code} ({})", because("terminated"));
    }
    match because("waiting") {
        reason if reason.is_empty() => "waits".to_owned(),
        reason => format!("waits ({reason})"),
    }
}

/// Returns the pod's events, and others made of its status for what their events no longer tell: they are kept for an hour.
fn story(pod: &Object, events: &[Object]) -> Vec<Object> {
    let mut told: Vec<(&str, String, String)> = Vec::new();
    let by = owner(pod).map(|owner| format!(" by {owner}")).unwrap_or_default();
    told.push((
        "Created",
        pod.text("/metadata/creationTimestamp").to_owned(),
        format!("the pod was created{by}"),
    ));
    let since = |kind: &str| {
        let all = pod.list("/status/conditions").iter();
        let met = all
            .filter(|condition| condition["status"] == "True")
            .find(|condition| condition["type"] == kind);
        met.map(|condition| text_of(&condition["lastTransitionTime"]))
    };
    if let Some(time) = since("PodScheduled") {
        told.push((
            "Scheduled",
            time,
            format!("node {} was chosen", pod.text("/spec/nodeName")),
        ));
    }
    for status in pod.list("/status/containerStatuses") {
        if let Some(time) = status.pointer("/state/running/startedAt") {
            told.push((
                "Started",
                text_of(time),
                format!("container {} started", text_of(&status["name"])),
            ));
        }
    }
    if let Some(time) = since("Ready") {
        told.push(("Ready", time, "the pod became ready".to_owned()));
    }
    told.retain(|(reason, ..)| *reason == "Created" || !events.iter().any(|event| event.text("/reason") == *reason));
    let made = told.into_iter().filter_map(|(reason, time, message)| {
        let event = json!({
            "apiVersion": "v1", "kind": "Event", "type": "Normal",
            "reason": reason, "lastTimestamp": time, "message": message,
        });
        Object::new(event).ok()
    });
    let mut all: Vec<Object> = made.chain(events.iter().cloned()).collect();
    sort_events(&mut all);
    all
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_pod_with_its_story() {
        let condition = |kind: &str, time: &str| json!({"type": kind, "status": "True", "lastTransitionTime": time});
        let pod = Object::new(json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": "web-1", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z",
                "ownerReferences": [{"kind": "ReplicaSet", "name": "web", "controller": true}],
            },
            "spec": {
                "nodeName": "oar", "serviceAccountName": "default",
                "containers": [{"name": "main", "image": "web:1", "ports": [{"containerPort": 80}]}],
                "volumes": [{"name": "kube-api-access-x", "projected": {}}],
            },
            "status": {
                "podIP": "10.0.0.7", "qosClass": "BestEffort",
                "conditions": [condition("PodScheduled", "2026-01-01T00:00:01Z"), condition("Ready", "2026-01-01T00:00:03Z")],
                "containerStatuses": [{
                    "name": "main", "ready": true, "restartCount": 1,
                    "state": {"running": {"startedAt": "2026-01-01T00:00:02Z"}},
                    "lastState": {"terminated": {"exitCode": 1, "reason": "Error", "finishedAt": "2026-01-01T00:00:01Z"}},
                }],
            },
        }))
        .unwrap();
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        expect![[r#"
            Name:             web-1
            Namespace:        shop
            Labels:           <none>
            Annotations:      <none>
            Age:              60s
            State:            is ready
            Node:             oar
            IP:               10.0.0.7
            Service Account:  default
            QoS Class:        BestEffort
            Controlled By:    ReplicaSet/web
            Containers:
              main:
                Image:       web:1
                State:       runs for 58s
                Last State:  ended 59s ago with exit code 1 (Error)
                Ready:       true
                Restarts:    1
                Ports:
                  [0]:
                    Container Port:  80
            Conditions:
              TYPE           STATUS   REASON   MESSAGE
              PodScheduled   True
              Ready          True
            Events:
              TYPE     REASON      AGE   FROM   MESSAGE
              Normal   Created     60s          the pod was created by ReplicaSet/web
              Normal   Scheduled   59s          node oar was chosen
              Normal   Started     58s          container main started
              Normal   Ready       57s          the pod became ready
        "#]]
        .assert_eq(&describe_pod(&pod, "is ready", &[], now));
    }
}
