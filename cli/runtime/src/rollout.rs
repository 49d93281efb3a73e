//! Computes the progress of a rollout from the object's status.

use crate::object::Object;

/// Progress of a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// Still running, with the current step.
    Waiting(String),
    /// Complete.
    Done(String),
    /// Failed; it does not continue on its own.
    Failed(String),
}

/// Kinds that have rollouts.
pub const KINDS: [&str; 3] = ["DaemonSet", "Deployment", "StatefulSet"];

/// Returns the progress of a rollout. `object` is one of [`KINDS`].
pub fn progress(object: &Object) -> Progress {
    match object.kind() {
        "Deployment" => deployment_progress(object),
        _ if object.text("/spec/updateStrategy/type") == "OnDelete" => Progress::Failed(format!(
            "{:?} has the update strategy OnDelete: it replaces a pod only after you delete it",
            object.name()
        )),
        "DaemonSet" => daemon_set_progress(object),
        _ => stateful_set_progress(object),
    }
}

fn is_observed(object: &Object) -> bool {
    let generation = object.number("/metadata/generation").unwrap_or(0);
    object.number("/status/observedGeneration").unwrap_or(0) >= generation
}

fn daemon_set_progress(object: &Object) -> Progress {
    let name = object.name();
    if !is_observed(object) {
        return Progress::Waiting("Waiting for daemon set spec update to be observed...".to_owned());
    }
    let number = |field: &str| object.number(&format!("/status/{field}")).unwrap_or(0);
    let (wanted, updated) = (number("desiredNumberScheduled"), number("updatedNumberScheduled"));
    let available = number("numberAvailable");
    let waiting =
        |what: String| Progress::Waiting(format!("Waiting for daemon set {name:?} rollout to finish: {what}..."));
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new pods have been updated"));
    }
    if available < wanted {
        return waiting(format!("{available} of {wanted} updated pods are available"));
    }
    Progress::Done(format!("daemon set {name:?} successfully rolled out"))
}

fn stateful_set_progress(object: &Object) -> Progress {
    if !is_observed(object) {
        return Progress::Waiting("Waiting for statefulset spec update to be observed...".to_owned());
    }
    let number = |field: &str| object.number(&format!("/status/{field}")).unwrap_or(0);
    let wanted = object.number("/spec/replicas").unwrap_or(1);
    let (ready, updated) = (number("readyReplicas"), number("updatedReplicas"));
    if ready < wanted {
        return Progress::Waiting(format!("Waiting for {} pods to be ready...", wanted - ready));
    }
    if object.value().pointer("/spec/updateStrategy/rollingUpdate").is_none() {
        let revision = object.text("/status/updateRevision");
        if revision != object.text("/status/currentRevision") {
            return Progress::Waiting(format!(
                "waiting for statefulset rolling update to complete {updated} pods at revision {revision}..."
            ));
        }
        return Progress::Done(format!(
            "statefulset rolling update complete {updated} pods at revision {revision}..."
        ));
    }
    // Servers set a partition of 0 if there is none.
    let partition = object.number("/spec/updateStrategy/rollingUpdate/partition");
    let new = (wanted - partition.unwrap_or(0)).max(0);
    if updated < new {
        let what = format!("{updated} out of {new} new pods have been updated");
        return Progress::Waiting(format!("Waiting for partitioned roll out to finish: {what}..."));
    }
    Progress::Done(format!(
        "partitioned roll out complete: {updated} new pods have been updated..."
    ))
}

fn deployment_progress(object: &Object) -> Progress {
    let name = object.name();
    if !is_observed(object) {
        return Progress::Waiting("Waiting for deployment spec update to be observed...".to_owned());
    }
    if let Some((_, "ProgressDeadlineExceeded", message)) = object.condition("Progressing") {
        return Progress::Failed(format!("deployment {name:?} exceeded its progress deadline: {message}"));
    }
    let wanted = object.number("/spec/replicas").unwrap_or(1);
    let number = |field: &str| object.number(&format!("/status/{field}")).unwrap_or(0);
    let (updated, all, available) = (
        number("updatedReplicas"),
        number("replicas"),
        number("availableReplicas"),
    );
    let waiting =
        |what: String| Progress::Waiting(format!("Waiting for deployment {name:?} rollout to finish: {what}..."));
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new replicas have been updated"));
    }
    if all > updated {
        return waiting(format!("{} old replicas are pending termination", all - updated));
    }
    if available < updated {
        return waiting(format!("{available} of {updated} updated replicas are available"));
    }
    Progress::Done(format!("deployment {name:?} successfully rolled out"))
}

/// Returns the revision that a ControllerRevision, or the annotation of a ReplicaSet, has.
pub fn revision(object: &Object) -> i64 {
    if let Some(number) = object.number("/revision") {
        return number;
    }
    object
        .annotation("deployment.kubernetes.io/revision")
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

/// Returns true if `owner` controls `child`.
pub fn is_controlled_by(child: &Object, owner: &Object) -> bool {
    child.list("/metadata/ownerReferences").iter().any(|reference| {
        reference.get("uid").and_then(serde_json::Value::as_str) == Some(owner.uid())
            && reference.get("controller").and_then(serde_json::Value::as_bool) == Some(true)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn check(generation: i64, numbers: [i64; 3], reason: &str) -> String {
        let object = Object::new(json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "hello", "generation": generation},
            "spec": {"replicas": 3},
            "status": {
                "observedGeneration": 2, "updatedReplicas": numbers[0], "replicas": numbers[1], "availableReplicas": numbers[2],
                "conditions": [{"type": "Progressing", "status": "False", "reason": reason, "message": "too slow"}],
            },
        }))
        .unwrap();
        match progress(&object) {
            Progress::Waiting(text) => text,
            Progress::Done(text) => format!("done: {text}"),
            Progress::Failed(text) => format!("failed: {text}"),
        }
    }

    #[test]
    fn every_stage() {
        assert!(check(3, [3, 3, 3], "").contains("to be observed"));
        assert!(check(2, [1, 4, 3], "").contains("1 out of 3 new replicas"));
        assert!(check(2, [3, 4, 3], "").contains("1 old replicas are pending"));
        assert!(check(2, [3, 3, 2], "").contains("2 of 3 updated replicas"));
        assert_eq!(
            check(2, [3, 3, 3], ""),
            "done: deployment \"hello\" successfully rolled out"
        );
        assert!(check(2, [1, 3, 3], "ProgressDeadlineExceeded").starts_with("failed: "));
    }

    #[test]
    fn stages_of_daemon_and_stateful_sets() {
        let text = |kind: &str, spec: serde_json::Value, status: serde_json::Value| {
            let object = Object::new(json!({
                "apiVersion": "apps/v1", "kind": kind,
                "metadata": {"name": "db", "generation": 2}, "spec": spec, "status": status,
            }));
            match progress(&object.unwrap()) {
                Progress::Waiting(text) => text,
                Progress::Done(text) => format!("done: {text}"),
                Progress::Failed(text) => format!("failed: {text}"),
            }
        };
        let daemon = |observed: i64, updated: i64, available: i64| {
            let status = json!({
                "observedGeneration": observed, "desiredNumberScheduled": 3,
                "updatedNumberScheduled": updated, "numberAvailable": available,
            });
            text("DaemonSet", json!({}), status)
        };
        assert!(daemon(1, 3, 3).contains("to be observed"));
        assert!(daemon(2, 1, 3).contains("1 out of 3 new pods"));
        assert!(daemon(2, 3, 2).contains("2 of 3 updated pods"));
        assert_eq!(daemon(2, 3, 3), "done: daemon set \"db\" successfully rolled out");
        let stateful = |partition: i64, ready: i64, updated: i64| {
            let spec = json!({"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": partition}}});
            let status = json!({
                "observedGeneration": 2, "readyReplicas": ready, "updatedReplicas": updated, "updateRevision": "db-x",
            });
            text("StatefulSet", spec, status)
        };
        assert!(stateful(0, 1, 3).contains("2 pods to be ready"));
        assert!(stateful(1, 3, 1).contains("1 out of 2 new pods"));
        assert!(stateful(1, 3, 2).starts_with("done: partitioned roll out complete: 2 new"));
        assert!(stateful(0, 3, 3).ends_with("complete: 3 new pods have been updated..."));
        let without_partition = |current: &str| {
            let status = json!({
                "observedGeneration": 2, "readyReplicas": 3, "currentRevision": current, "updateRevision": "db-x",
            });
            text("StatefulSet", json!({"replicas": 3}), status)
        };
        assert!(without_partition("db-old").starts_with("waiting for statefulset rolling update"));
        assert!(without_partition("db-x").starts_with("done: "));
        let on_delete = json!({"updateStrategy": {"type": "OnDelete"}});
        assert!(text("DaemonSet", on_delete, json!({})).starts_with("failed: "));
    }
}
