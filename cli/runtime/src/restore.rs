//! Order and choice of the objects that `undo` and `cluster backup show` bring back.

use crate::object::Object;

/// Types that others need when they are created, or that protect them.
const FIRST: [&str; 10] = [
    "customresourcedefinitions",
    "namespaces",
    // The Secret with a token is deleted if its account is missing.
    "serviceaccounts",
    "configmaps",
    "networkpolicies",
    "storageclasses",
    "persistentvolumes",
    "persistentvolumeclaims",
    "roles",
    "secrets",
];

/// Types that need others, or that could refuse objects which were there before them. Workloads follow the limits for their new pods.
const LAST: [&str; 13] = [
    "endpoints",
    "pods",
    "limitranges",
    "resourcequotas",
    "replicationcontrollers",
    "replicasets",
    "deployments",
    "statefulsets",
    "daemonsets",
    "jobs",
    "cronjobs",
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
];

/// Returns the place of a type in the order of creation.
pub fn rank(plural: &str) -> usize {
    let place_in = |types: &[&str]| types.iter().position(|listed| *listed == plural);
    match place_in(&LAST) {
        Some(position) => FIRST.len() + 1 + position,
        None => place_in(&FIRST).unwrap_or(FIRST.len()),
    }
}

/// Returns true if a controller would make the object anew. A StatefulSet would make its claims from its template, without their
/// volumes and later sizes.
pub fn has_controller(object: &Object) -> bool {
    let is_claim = (object.api_version(), object.kind()) == ("v1", "PersistentVolumeClaim");
    let mut owners = object.list("/metadata/ownerReferences").iter();
    owners.any(|owner| owner["controller"] == true && !(is_claim && owner["kind"] == "StatefulSet"))
}

/// Returns a volume with the policy `Retain`, if it has `Delete`. If its claim is gone by now, applying that would erase its data.
pub fn retained(object: &Object) -> Option<Object> {
    const POLICY: &str = "/spec/persistentVolumeReclaimPolicy";
    if (object.api_version(), object.kind(), object.text(POLICY)) != ("v1", "PersistentVolume", "Delete") {
        return None;
    }
    let mut volume = object.value().clone();
    *volume.pointer_mut(POLICY)? = "Retain".into();
    Object::new(volume).ok()
}

/// Returns true for a finished pod or Job. Its copy would run again.
pub fn has_finished(object: &Object) -> bool {
    match (object.api_version(), object.kind()) {
        ("v1", "Pod") => object.has_finished(),
        ("batch/v1", "Job") => object.list("/status/conditions").iter().any(|condition| {
            matches!(condition["type"].as_str(), Some("Complete" | "Failed")) && condition["status"] == "True"
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn a_finished_job_does_not_run_again() {
        for (condition, expected) in [("Complete", true), ("Failed", true), ("Suspended", false)] {
            let status = json!({"conditions": [{"type": condition, "status": "True"}]});
            let job = Object::new(json!({"apiVersion": "batch/v1", "kind": "Job", "status": status}));
            assert_eq!(has_finished(&job.unwrap()), expected, "{condition}");
        }
    }

    #[test]
    fn the_claims_of_a_stateful_set_come_back() {
        for (kind, owner, expected) in [
            ("PersistentVolumeClaim", "StatefulSet", false),
            ("PersistentVolumeClaim", "Pod", true),
            ("Pod", "StatefulSet", true),
        ] {
            let metadata = json!({"ownerReferences": [{"kind": owner, "controller": true}]});
            let object = Object::new(json!({"apiVersion": "v1", "kind": kind, "metadata": metadata}));
            assert_eq!(has_controller(&object.unwrap()), expected, "{kind} of {owner}");
        }
    }

    #[test]
    fn no_volume_of_a_backup_erases_its_data() {
        let volume = |policy| {
            let spec = json!({"persistentVolumeReclaimPolicy": policy});
            Object::new(json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": spec})).unwrap()
        };
        assert_eq!(retained(&volume("Delete")).unwrap().value(), volume("Retain").value());
        assert!(retained(&volume("Retain")).is_none());
    }

    #[test]
    fn claims_and_limits_come_before_workloads() {
        for workload in ["deployments", "statefulsets", "jobs"] {
            let order = [
                "namespaces",
                "persistentvolumeclaims",
                "secrets",
                "services",
                "pods",
                "limitranges",
                "resourcequotas",
                workload,
            ];
            assert!(
                order.map(rank).is_sorted_by(|earlier, later| earlier < later),
                "{workload}"
            );
        }
    }
}
