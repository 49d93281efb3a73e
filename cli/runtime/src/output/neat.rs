//! Reduces an object to a manifest that can be applied again: `-o manifest`.

use serde_json::{Value, json};
use trireme_admission::apply::LAST_APPLIED;
use trireme_apimachinery::limits::DEFAULT_TOLERATION_SECONDS;

use crate::apply::three_way::schema_of;

/// Metadata that the server sets.
const METADATA: [&str; 9] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Beginnings of annotations that controllers set.
const ANNOTATIONS: [&str; 4] = [
    "deployment.kubernetes.io/",
    "deprecated.daemonset.template.generation",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
];

/// Labels and selectors that the job controller sets.
const JOB_LABELS: [&str; 4] = [
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
    "controller-uid",
    "job-name",
];

/// Annotation of a claim whose volume the user has not named.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// Beginning of the names of volumes with a pod's own token.
const TOKEN_VOLUME: &str = "kube-api-access-";

/// Fields in which a name like that of a default has another meaning: maps with keys that users choose, and policies.
const WITHOUT_DEFAULTS: [&str; 11] = [
    "annotations",
    "behavior",
    "labels",
    "matchLabels",
    "nodeSelector",
    "options",
    "parameters",
    "selector",
    "sessionAffinityConfig",
    "versions",
    "volumeAttributes",
];

/// Returns true if the server sets this value in a field that was left out.
fn is_default(field: &str, value: &Value) -> bool {
    let default = match field {
        "defaultMode" => json!(420),
        "dnsPolicy" => json!("ClusterFirst"),
        "enableServiceLinks" => json!(true),
        "failureThreshold" => json!(3),
        "internalTrafficPolicy" => json!("Cluster"),
        "periodSeconds" => json!(10),
        "preemptionPolicy" => json!("PreemptLowerPriority"),
        "progressDeadlineSeconds" => json!(600),
        "protocol" => json!("TCP"),
        "revisionHistoryLimit" => json!(10),
        "schedulerName" => json!("default-scheduler"),
        "scheme" => json!("HTTP"),
        "sessionAffinity" => json!("None"),
        "strategy" => json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}),
        "successThreshold" | "timeoutSeconds" => json!(1),
        "terminationGracePeriodSeconds" => json!(30),
        "terminationMessagePath" => json!("/dev/termination-log"),
        "terminationMessagePolicy" => json!("File"),
        "resources" | "securityContext" => json!({}),
        "creationTimestamp" => Value::Null,
        _ => return false,
    };
    *value == default
}

/// Returns the manifest of an object.
pub fn manifest(object: &Value) -> Value {
    let mut neat = without_assignments(object);
    remove(&mut neat, "/metadata/annotations", &[LAST_APPLIED]);
    if neat["metadata"]["annotations"] == json!({}) {
        remove(&mut neat, "/metadata", &["annotations"]);
    }
    // The defaults of a custom kind are not known here.
    if let (Some(_), Some(spec)) = (schema_of(object), neat.get_mut("spec")) {
        without_defaults(spec);
    }
    neat
}

/// Returns an object without its status, and without the metadata that servers and controllers write.
pub(crate) fn without_bookkeeping(object: &Value) -> Value {
    let mut neat = object.clone();
    remove(&mut neat, "", &["status"]);
    remove(&mut neat, "/metadata", &METADATA);
    if let Some(Value::Object(annotations)) = neat.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| !ANNOTATIONS.iter().any(|start| key.starts_with(start)));
    }
    neat
}

/// Also removes what the cluster has assigned to an object, such as its node or address. The result can be created again.
pub fn without_assignments(object: &Value) -> Value {
    let mut neat = without_bookkeeping(object);
    // A custom kind can have any name.
    if schema_of(object).is_none() {
        return neat;
    }
    match object["kind"].as_str().unwrap_or_default() {
        "Pod" => tidy_pod(&mut neat),
        "Service" => {
            remove(&mut neat, "/spec", &["clusterIPs"]);
            if object["spec"]["ipFamilies"] == json!(["IPv4"]) && object["spec"]["ipFamilyPolicy"] == "SingleStack" {
                remove(&mut neat, "/spec", &["ipFamilies", "ipFamilyPolicy"]);
            }
            if object
                .pointer("/spec/clusterIP")
                .is_some_and(|address| address != "None")
            {
                remove(&mut neat, "/spec", &["clusterIP"]);
            }
        }
        "PersistentVolumeClaim" if object["metadata"]["annotations"][BOUND_BY_CONTROLLER].is_string() => {
            remove(&mut neat, "/spec", &["volumeName"]);
        }
        // With the uid of a former claim, the volume would be released, and perhaps erased.
        "PersistentVolume" => remove(&mut neat, "/spec/claimRef", &["resourceVersion", "uid"]),
        // The token of a former account would be deleted.
        "Secret" if object["type"] == "kubernetes.io/service-account-token" => {
            remove(
                &mut neat,
                "/metadata/annotations",
                &["kubernetes.io/service-account.uid"],
            );
            remove(&mut neat, "/data", &["token"]);
        }
        "Job" if object["spec"]["manualSelector"] != true => {
            remove(&mut neat, "/spec", &["selector"]);
            remove(&mut neat, "/metadata/labels", &JOB_LABELS);
            remove(&mut neat, "/spec/template/metadata/labels", &JOB_LABELS);
        }
        _ => {}
    }
    neat
}

fn remove(value: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(Value::Object(map)) = value.pointer_mut(pointer) {
        map.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

/// Removes what admission and the scheduler add to a pod.
fn tidy_pod(pod: &mut Value) {
    remove(
        pod,
        "/spec",
        &["ephemeralContainers", "nodeName", "priority", "serviceAccount"],
    );
    if pod
        .pointer("/spec/serviceAccountName")
        .is_some_and(|name| name == "default")
    {
        remove(pod, "/spec", &["serviceAccountName"]);
    }
    let is_token = |entry: &Value| {
        entry["name"]
            .as_str()
            .is_some_and(|name| name.starts_with(TOKEN_VOLUME))
    };
    let is_added = |toleration: &Value| {
        let key = toleration["key"].as_str().unwrap_or_default();
        let is_known = matches!(key, "node.kubernetes.io/not-ready" | "node.kubernetes.io/unreachable");
        is_known && toleration["tolerationSeconds"] == DEFAULT_TOLERATION_SECONDS
    };
    let Some(spec) = pod.get_mut("spec") else {
        return;
    };
    keep(spec, "volumes", |volume| !is_token(volume));
    keep(spec, "tolerations", |toleration| !is_added(toleration));
    for containers in ["containers", "initContainers"] {
        for container in spec
            .get_mut(containers)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            keep(container, "volumeMounts", |mount| !is_token(mount));
        }
    }
}

/// Keeps some entries of a list, and removes the list if none is left.
fn keep(value: &mut Value, field: &str, is_kept: impl Fn(&Value) -> bool) {
    if let Some(Value::Array(list)) = value.get_mut(field) {
        list.retain(is_kept);
        if list.is_empty() {
            remove(value, "", &[field]);
        }
    }
}

fn without_defaults(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|field, inner| !is_default(field, inner));
            let searched = map
                .iter_mut()
                .filter(|(field, _)| !WITHOUT_DEFAULTS.contains(&field.as_str()));
            searched.for_each(|(_, inner)| without_defaults(inner));
        }
        Value::Array(list) => list.iter_mut().for_each(without_defaults),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_person_would_write_is_left() {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "web", "uid": "u", "annotations": {LAST_APPLIED: "{}"}, "labels": {"app": "web"}},
            "spec": {
                "nodeName": "n", "serviceAccount": "default", "serviceAccountName": "default", "dnsPolicy": "ClusterFirst",
                "containers": [{
                    "name": "main", "image": "a", "resources": {}, "volumeMounts": [{"name": "kube-api-access-x"}],
                    "ports": [{"containerPort": 80, "protocol": "TCP"}],
                }],
                "tolerations": [{"key": "node.kubernetes.io/not-ready", "tolerationSeconds": DEFAULT_TOLERATION_SECONDS}],
                "volumes": [{"name": "kube-api-access-x"}],
            },
            "status": {"phase": "Running"},
        });
        assert_eq!(
            manifest(&pod),
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}},
                "spec": {"containers": [{"name": "main", "image": "a", "ports": [{"containerPort": 80}]}]},
            })
        );
    }

    #[test]
    fn values_that_only_look_like_defaults_stay() {
        for (api_version, kind, spec) in [
            (
                "example.com/v1",
                "Job",
                json!({"protocol": "TCP", "selector": {"a": "b"}}),
            ),
            ("v1", "Service", json!({"selector": {"protocol": "TCP"}})),
            (
                "autoscaling/v2",
                "HorizontalPodAutoscaler",
                json!({"behavior": {"scaleUp": {"policies": [{"periodSeconds": 10}]}}}),
            ),
            ("batch/v1", "Job", json!({"manualSelector": true, "selector": {}})),
        ] {
            let object = json!({"apiVersion": api_version, "kind": kind, "spec": spec});
            assert_eq!(manifest(&object), object);
        }
    }

    #[test]
    fn a_service_keeps_only_a_chosen_address() {
        for (address, expected) in [("10.0.0.1", json!({})), ("None", json!({"clusterIP": "None"}))] {
            let service =
                json!({"apiVersion": "v1", "kind": "Service", "spec": {"clusterIP": address, "clusterIPs": [address]}});
            assert_eq!(manifest(&service)["spec"], expected);
        }
    }
}
