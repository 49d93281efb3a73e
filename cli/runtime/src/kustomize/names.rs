//! Updates references to objects whose names have changed.

use serde_json::{Value, json};

use super::fields::{Missing, split, visit};
use super::invalid;
use super::resource::{Id, Resource};
use crate::exit::Failure;

/// Pod specifications: kind, and path.
const POD_SPECS: [(&str, &str); 9] = [
    ("CronJob", "spec/jobTemplate/spec/template/spec"),
    ("DaemonSet", "spec/template/spec"),
    ("Deployment", "spec/template/spec"),
    ("Job", "spec/template/spec"),
    ("Pod", "spec"),
    ("PodTemplate", "template/spec"),
    ("ReplicaSet", "spec/template/spec"),
    ("ReplicationController", "spec/template/spec"),
    ("StatefulSet", "spec/template/spec"),
];

/// References in a pod specification: kind of the target, and path.
const IN_PODS: [(&str, &str); 17] = [
    ("ConfigMap", "volumes/configMap/name"),
    ("ConfigMap", "volumes/projected/sources/configMap/name"),
    ("ConfigMap", "containers/env/valueFrom/configMapKeyRef/name"),
    ("ConfigMap", "initContainers/env/valueFrom/configMapKeyRef/name"),
    ("ConfigMap", "containers/envFrom/configMapRef/name"),
    ("ConfigMap", "initContainers/envFrom/configMapRef/name"),
    ("Secret", "volumes/secret/secretName"),
    ("Secret", "volumes/projected/sources/secret/name"),
    ("Secret", "containers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "initContainers/env/valueFrom/secretKeyRef/name"),
    ("Secret", "containers/envFrom/secretRef/name"),
    ("Secret", "initContainers/envFrom/secretRef/name"),
    ("Secret", "imagePullSecrets/name"),
    ("PersistentVolumeClaim", "volumes/persistentVolumeClaim/claimName"),
    ("PriorityClass", "priorityClassName"),
    ("RuntimeClass", "runtimeClassName"),
    ("ServiceAccount", "serviceAccountName"),
];

/// Other references: kind with the reference, kind of the target, and path. A map at the path has `name` and `namespace`.
const OTHERS: [(&str, &str, &str); 42] = [
    ("APIService", "Service", "spec/service"),
    ("ClusterRole", "ConfigMap", "rules/resourceNames"),
    ("ClusterRole", "PersistentVolume", "rules/resourceNames"),
    ("ClusterRole", "Secret", "rules/resourceNames"),
    ("ClusterRoleBinding", "ClusterRole", "roleRef/name"),
    ("ClusterRoleBinding", "ServiceAccount", "subjects"),
    ("HorizontalPodAutoscaler", "Deployment", "spec/scaleTargetRef/name"),
    ("HorizontalPodAutoscaler", "ReplicaSet", "spec/scaleTargetRef/name"),
    (
        "HorizontalPodAutoscaler",
        "ReplicationController",
        "spec/scaleTargetRef/name",
    ),
    ("HorizontalPodAutoscaler", "StatefulSet", "spec/scaleTargetRef/name"),
    (
        "Ingress",
        "ConfigMap",
        r"metadata/annotations/nginx.ingress.kubernetes.io\/fastcgi-params-configmap",
    ),
    ("Ingress", "IngressClass", "spec/ingressClassName"),
    ("Ingress", "Secret", "spec/tls/secretName"),
    (
        "Ingress",
        "Secret",
        r"metadata/annotations/ingress.kubernetes.io\/auth-secret",
    ),
    (
        "Ingress",
        "Secret",
        r"metadata/annotations/nginx.ingress.kubernetes.io\/auth-secret",
    ),
    (
        "Ingress",
        "Secret",
        r"metadata/annotations/nginx.ingress.kubernetes.io\/auth-tls-secret",
    ),
    ("Ingress", "Service", "spec/backend/serviceName"),
    ("Ingress", "Service", "spec/defaultBackend/service/name"),
    ("Ingress", "Service", "spec/rules/http/paths/backend/service/name"),
    ("Ingress", "Service", "spec/rules/http/paths/backend/serviceName"),
    (
        "MutatingWebhookConfiguration",
        "Service",
        "webhooks/clientConfig/service",
    ),
    ("PersistentVolume", "Secret", "spec/azureFile/secretName"),
    ("PersistentVolume", "StorageClass", "spec/storageClassName"),
    ("PersistentVolumeClaim", "PersistentVolume", "spec/volumeName"),
    ("PersistentVolumeClaim", "StorageClass", "spec/storageClassName"),
    ("Role", "ConfigMap", "rules/resourceNames"),
    ("Role", "Secret", "rules/resourceNames"),
    ("RoleBinding", "ClusterRole", "roleRef/name"),
    ("RoleBinding", "Role", "roleRef/name"),
    ("RoleBinding", "ServiceAccount", "subjects"),
    ("ServiceAccount", "Secret", "imagePullSecrets/name"),
    ("ServiceAccount", "Secret", "secrets/name"),
    ("StatefulSet", "Service", "spec/serviceName"),
    (
        "StatefulSet",
        "StorageClass",
        "spec/volumeClaimTemplates/spec/storageClassName",
    ),
    ("StorageClass", "Secret", "parameters/adminSecretName"),
    ("StorageClass", "Secret", "parameters/secretName"),
    ("StorageClass", "Secret", "parameters/secretRef"),
    ("StorageClass", "Secret", "parameters/userSecretName"),
    (
        "ValidatingAdmissionPolicyBinding",
        "ValidatingAdmissionPolicy",
        "spec/policyName",
    ),
    (
        "ValidatingWebhookConfiguration",
        "Service",
        "webhooks/clientConfig/service",
    ),
    (
        "VolumeSnapshot",
        "PersistentVolumeClaim",
        "spec/source/persistentVolumeClaimName",
    ),
    ("VolumeSnapshot", "VolumeSnapshotClass", "spec/volumeSnapshotClassName"),
];

/// Identities of an object that others may refer to.
struct Target {
    id: Id,
    /// As the object has it: an empty one is not written to references.
    namespace: String,
    former: Vec<Id>,
    prefixes: Vec<String>,
    suffixes: Vec<String>,
    is_namespaced: bool,
}

/// Updates the references of all objects.
pub(super) fn update_references(all: &mut [Resource]) -> Result<(), Failure> {
    let target = |resource: &Resource| Target {
        id: resource.id(),
        namespace: super::fields::at(&resource.value, &["metadata", "namespace"]).to_owned(),
        former: resource.former.clone(),
        prefixes: resource.prefixes.clone(),
        suffixes: resource.suffixes.clone(),
        is_namespaced: resource.is_namespaced(),
    };
    let targets: Vec<Target> = all.iter().filter(|r| !r.former.is_empty()).map(target).collect();
    for referrer in all {
        let kind = referrer.original().kind;
        let mut references: Vec<(&str, String)> = Vec::new();
        for (_, spec) in POD_SPECS.iter().filter(|(pods, _)| *pods == kind) {
            references.extend(IN_PODS.iter().map(|(target, path)| (*target, format!("{spec}/{path}"))));
        }
        let others = OTHERS.iter().filter(|(other, _, _)| *other == kind);
        references.extend(others.map(|(_, target, path)| (*target, (*path).to_owned())));
        for (target, path) in references {
            update(referrer, target, &path, &targets)?;
        }
    }
    Ok(())
}

fn update(referrer: &mut Resource, kind: &str, path: &str, targets: &[Target]) -> Result<(), Failure> {
    // A binding names either a role or a cluster role.
    let role = super::fields::at(&referrer.value, &["roleRef", "kind"]);
    if path == "roleRef/name" && role != kind {
        return Ok(());
    }
    let from = Target {
        id: referrer.id(),
        namespace: String::new(),
        former: Vec::new(),
        prefixes: referrer.prefixes.clone(),
        suffixes: referrer.suffixes.clone(),
        is_namespaced: referrer.is_namespaced(),
    };
    let parts = split(path);
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let mut outcome = Ok(());
    let mut set = |place: &mut Value| {
        let places: Vec<&mut Value> = match place {
            Value::Array(items) => items.iter_mut().collect(),
            one => vec![one],
        };
        for place in places {
            if let Err(error) = follow(place, kind, &from, targets) {
                outcome = Err(invalid(format!("{}: {path}: {error}", from.id)));
            }
        }
    };
    visit(&mut referrer.value, &parts, Missing::Skip, &mut set);
    outcome
}

/// Updates one reference: a name, or a map with a name and a namespace.
fn follow(place: &mut Value, kind: &str, from: &Target, targets: &[Target]) -> Result<(), String> {
    match place {
        Value::String(name) => {
            if let Some(target) = find(name, None, kind, from, targets)? {
                *place = json!(target.id.name);
            }
        }
        Value::Object(reference) => {
            let text = |field: &str| {
                reference
                    .get(field)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
                    .to_owned()
            };
            if !["", kind].contains(&text("kind").as_str()) {
                return Ok(());
            }
            let namespace = reference.get("namespace").and_then(Value::as_str).map(str::to_owned);
            if let Some(target) = find(&text("name"), namespace.as_deref(), kind, from, targets)? {
                place["name"] = json!(target.id.name);
                if !target.namespace.is_empty() {
                    place["namespace"] = json!(target.namespace);
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// Returns the object that once had the name. `namespace` is set if the reference names one.
fn find<'t>(
    name: &str,
    namespace: Option<&str>,
    kind: &str,
    from: &Target,
    targets: &'t [Target],
) -> Result<Option<&'t Target>, String> {
    let is_meant = |target: &&Target| {
        let is_near = !from.is_namespaced
            || !target.is_namespaced
            || kind == "ServiceAccount"
            || target.id.namespace == from.id.namespace;
        let namespace = namespace.map(|namespace| if namespace == "default" { "" } else { namespace });
        let had_place = |id: &Id| namespace.is_none_or(|namespace| id.namespace == namespace);
        let had_name = target.former.iter().any(|id| id.name == name && id.kind == kind);
        had_name && is_near && (target.former.iter().any(had_place) || had_place(&target.id))
    };
    let mut found: Vec<&Target> = targets.iter().filter(is_meant).collect();
    if found.len() > 1 {
        // Several copies of one base: the reference stays within its copy.
        let same_end = |a: &[String], b: &[String]| a.ends_with(b) || b.ends_with(a);
        found.retain(|target| same_end(&target.prefixes, &from.prefixes) && same_end(&target.suffixes, &from.suffixes));
    }
    match found.as_slice() {
        [] => Ok(None),
        [first, others @ ..] if others.iter().all(|other| other.id.name == first.id.name) => Ok(Some(first)),
        _ => Err(format!("{kind} {name:?} can mean several objects")),
    }
}
