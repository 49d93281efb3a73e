//! Tells how two objects of a namespace belong together. Objects are JSON with their `kind`.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_kinds::facts::selectors;
use trireme_proto::{api::meta::v1::LabelSelector, json::decode_value};

/// Relation between an object and one that it did not create.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// It brings connections to the object.
    Enters,
    /// It selects the object or its pods, or they use it.
    Works,
}

/// Returns true if the object names `owner` among its owners.
pub fn is_owned_by(object: &Value, owner: &Value) -> bool {
    let (owners, uid) = (list(object, "/metadata/ownerReferences"), text(owner, "/metadata/uid"));
    !uid.is_empty() && owners.iter().any(|reference| reference["uid"] == uid)
}

/// Returns how `other` belongs to `object`; `None` if it does not.
pub fn relation(object: &Value, other: &Value) -> Option<Relation> {
    let works = |holds: bool| holds.then_some(Relation::Works);
    match (text(object, "/kind"), text(other, "/kind")) {
        ("Namespace", _) => {
            let is_inside = text(other, "/metadata/namespace") == name_of(object);
            works(is_inside && list(other, "/metadata/ownerReferences").is_empty())
        }
        ("Service", "Ingress") => names_service(other, name_of(object)).then_some(Relation::Enters),
        ("Service", "Pod") => works(serves(object, other)),
        (_, "Service") => works(serves(other, object)),
        // A policy without a selector is for all pods, a budget without one for none.
        (_, "NetworkPolicy") => works(selects(other.pointer("/spec/podSelector"), object)),
        (_, "PodDisruptionBudget") => {
            let selector = other.pointer("/spec/selector");
            works(selector.is_some() && selects(selector, object))
        }
        (kind, "HorizontalPodAutoscaler") => {
            let target = |field: &str| text(other, &format!("/spec/scaleTargetRef/{field}"));
            works(target("kind") == kind && target("name") == name_of(object))
        }
        ("StatefulSet", "PersistentVolumeClaim") if is_claim_of(name_of(other), object) => Some(Relation::Works),
        (_, kind) => {
            let mut used = used_names(object).into_iter();
            works(used.any(|(used, name)| used == kind && name == name_of(other)))
        }
    }
}

fn text<'v>(object: &'v Value, pointer: &str) -> &'v str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn list<'v>(object: &'v Value, pointer: &str) -> &'v [Value] {
    let found = object.pointer(pointer).and_then(Value::as_array);
    found.map(Vec::as_slice).unwrap_or_default()
}

fn labels(object: &Value, pointer: &str) -> BTreeMap<String, String> {
    let entries = object.pointer(pointer).and_then(Value::as_object).into_iter().flatten();
    let entries = entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    entries.collect()
}

fn name_of(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// Returns the object if it is a pod, or its template of pods.
fn pod_of(object: &Value) -> Option<&Value> {
    let places = ["", "/spec/template", "/spec/jobTemplate/spec/template"].into_iter();
    let mut found = places.filter_map(|pointer| object.pointer(pointer));
    found.find(|pod| pod.pointer("/spec/containers").is_some())
}

/// Returns true if a service has a selector that matches the object's pods.
fn serves(service: &Value, object: &Value) -> bool {
    let wanted = labels(service, "/spec/selector");
    let matches = |pod: &Value| selectors::contains(&labels(pod, "/metadata/labels"), &wanted);
    !wanted.is_empty() && pod_of(object).is_some_and(matches)
}

/// Returns true if the object has pods, and a label selector matches them. A missing selector matches all.
fn selects(selector: Option<&Value>, object: &Value) -> bool {
    let selector = match selector.map(decode_value::<LabelSelector>) {
        None => LabelSelector::default(),
        Some(Ok(decoded)) => decoded.value,
        Some(Err(_)) => return false,
    };
    pod_of(object).is_some_and(|pod| selectors::matches(&selector, &labels(pod, "/metadata/labels")))
}

/// Returns true if an ingress sends connections to the service.
fn names_service(value: &Value, name: &str) -> bool {
    match value {
        Value::Object(map) => {
            let is_named = map
                .get("service")
                .and_then(|service| service.get("name"))
                .is_some_and(|known| known == name);
            is_named || map.values().any(|inner| names_service(inner, name))
        }
        Value::Array(list) => list.iter().any(|inner| names_service(inner, name)),
        _ => false,
    }
}

/// Returns true for `data-db-0`, a claim that the stateful set `db` made from its template `data`.
fn is_claim_of(claim: &str, set: &Value) -> bool {
    let names = list(set, "/spec/volumeClaimTemplates").iter().map(name_of);
    let mut rests = names.filter_map(|name| claim.strip_prefix(&format!("{name}-{}-", name_of(set))));
    rests.any(|number| number.parse::<u32>().is_ok())
}

/// Returns kinds and names of the objects that an object's pods need, each once.
pub fn used_names(object: &Value) -> Vec<(&'static str, &str)> {
    let mut names = Vec::new();
    if let Some(pod) = pod_of(object) {
        collect(&pod["spec"], &mut names);
    }
    names.sort_unstable();
    names.dedup();
    names
}

fn collect<'v>(value: &'v Value, names: &mut Vec<(&'static str, &'v str)>) {
    let map = match value {
        Value::Object(map) => map,
        Value::Array(list) => return list.iter().for_each(|inner| collect(inner, names)),
        _ => return,
    };
    for (field, inner) in map {
        // Pods run without what is optional.
        if inner.get("optional") == Some(&Value::Bool(true)) {
            continue;
        }
        let text = |name: &str| inner.get(name).and_then(Value::as_str);
        let used = match field.as_str() {
            "configMap" | "configMapKeyRef" | "configMapRef" => text("name").map(|name| ("ConfigMap", name)),
            "secretKeyRef" | "secretRef" => text("name").map(|name| ("Secret", name)),
            "secret" => text("secretName").or_else(|| text("name")).map(|name| ("Secret", name)),
            "persistentVolumeClaim" => text("claimName").map(|name| ("PersistentVolumeClaim", name)),
            "serviceAccountName" => inner.as_str().map(|name| ("ServiceAccount", name)),
            _ => None,
        };
        names.extend(used.filter(|used| *used != ("ServiceAccount", "default")));
        if field == "imagePullSecrets" {
            let secrets = inner.as_array().into_iter().flatten();
            names.extend(secrets.filter_map(|secret| Some(("Secret", secret.get("name")?.as_str()?))));
        }
        collect(inner, names);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mk(kind: &str, name: &str, spec: &Value) -> Value {
        json!({"kind": kind, "metadata": {"name": name}, "spec": spec})
    }

    #[test]
    fn pods_use_what_their_specification_names() {
        let pod = mk(
            "Pod",
            "web",
            &json!({
                "serviceAccountName": "web", "imagePullSecrets": [{"name": "registry"}],
                "containers": [{"env": [
                    {"valueFrom": {"secretKeyRef": {"name": "key", "key": "a"}}},
                    {"valueFrom": {"configMapKeyRef": {"name": "maybe", "key": "a", "optional": true}}},
                ]}],
                "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}, {"secret": {"secretName": "key"}}],
            }),
        );
        let expected = [
            ("PersistentVolumeClaim", "data"),
            ("Secret", "key"),
            ("Secret", "registry"),
            ("ServiceAccount", "web"),
        ];
        assert_eq!(used_names(&pod), expected);
    }

    #[test]
    fn relations_of_workloads() {
        let template = json!({"metadata": {"labels": {"app": "db", "tier": "back"}}, "spec": {"containers": []}});
        let tier = |value: &str| json!({"matchExpressions": [{"key": "tier", "operator": "In", "values": [value]}]});
        let templates = json!([{"metadata": {"name": "data"}}]);
        let set = mk(
            "StatefulSet",
            "db",
            &json!({"template": template, "volumeClaimTemplates": templates}),
        );
        let target = |name: &str| json!({"scaleTargetRef": {"kind": "StatefulSet", "name": name}});
        for (kind, name, spec, expected) in [
            (
                "Service",
                "a",
                json!({"selector": {"app": "db"}}),
                Some(Relation::Works),
            ),
            ("Service", "b", json!({"selector": {"app": "web"}}), None),
            ("Service", "c", json!({}), None),
            (
                "NetworkPolicy",
                "all",
                json!({"podSelector": {}}),
                Some(Relation::Works),
            ),
            (
                "NetworkPolicy",
                "back",
                json!({"podSelector": tier("back")}),
                Some(Relation::Works),
            ),
            ("NetworkPolicy", "front", json!({"podSelector": tier("front")}), None),
            ("PodDisruptionBudget", "none", json!({}), None),
            ("HorizontalPodAutoscaler", "a", target("db"), Some(Relation::Works)),
            ("HorizontalPodAutoscaler", "b", target("web"), None),
            ("PersistentVolumeClaim", "data-db-0", json!({}), Some(Relation::Works)),
            ("PersistentVolumeClaim", "data-db-backup", json!({}), None),
        ] {
            assert_eq!(relation(&set, &mk(kind, name, &spec)), expected, "{kind} {name}");
        }
    }

    #[test]
    fn an_ingress_leads_to_its_services() {
        let path = json!({"backend": {"service": {"name": "web", "port": {"number": 80}}}});
        let ingress = mk("Ingress", "site", &json!({"rules": [{"http": {"paths": [path]}}]}));
        assert_eq!(
            relation(&mk("Service", "web", &json!({})), &ingress),
            Some(Relation::Enters)
        );
        assert_eq!(relation(&mk("Service", "db", &json!({})), &ingress), None);
    }
}
