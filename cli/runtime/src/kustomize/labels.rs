//! Adds labels and annotations, also to templates and selectors.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::fields::{Missing, split, visit};
use super::file::{FieldSpec, Kustomization};
use super::resource::{Id, Resource};

/// Fields with labels or annotations in templates: kind, path to their metadata.
const TEMPLATES: [(&str, &str); 9] = [
    ("ReplicationController", "spec/template/metadata"),
    ("Deployment", "spec/template/metadata"),
    ("ReplicaSet", "spec/template/metadata"),
    ("DaemonSet", "spec/template/metadata"),
    ("StatefulSet", "spec/template/metadata"),
    ("Job", "spec/template/metadata"),
    ("CronJob", "spec/jobTemplate/metadata"),
    ("CronJob", "spec/jobTemplate/spec/template/metadata"),
    ("StatefulSet", "spec/volumeClaimTemplates[]/metadata"),
];

/// Selectors: kind, path, and whether a missing one is created.
const SELECTORS: [(&str, &str, bool); 12] = [
    ("Service", "spec/selector", true),
    ("ReplicationController", "spec/selector", true),
    ("Deployment", "spec/selector/matchLabels", true),
    ("ReplicaSet", "spec/selector/matchLabels", true),
    ("DaemonSet", "spec/selector/matchLabels", true),
    ("StatefulSet", "spec/selector/matchLabels", true),
    ("Job", "spec/selector/matchLabels", false),
    ("CronJob", "spec/jobTemplate/spec/selector/matchLabels", false),
    ("PodDisruptionBudget", "spec/selector/matchLabels", false),
    ("NetworkPolicy", "spec/podSelector/matchLabels", false),
    ("NetworkPolicy", "spec/ingress/from/podSelector/matchLabels", false),
    ("NetworkPolicy", "spec/egress/to/podSelector/matchLabels", false),
];

/// Selectors of pods near which a pod should run, below `spec/template/spec` of deployments and stateful sets.
const NEIGHBOURS: [&str; 5] = [
    "affinity/podAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels",
    "affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels",
    "affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels",
    "affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels",
    "topologySpreadConstraints/labelSelector/matchLabels",
];

type Texts = BTreeMap<String, String>;

/// Adds the labels and annotations of a file to all objects.
pub(super) fn apply(all: &mut [Resource], file: &Kustomization) {
    for resource in all {
        let id = resource.id();
        let object = &mut resource.value;
        for rule in &file.labels {
            let is_claim = |path: &str| path.contains("volumeClaimTemplates");
            set(object, "metadata/labels", &rule.pairs, true);
            for (_, path) in TEMPLATES.iter().filter(|(kind, _)| *kind == id.kind) {
                let is_meant = match is_claim(path) {
                    true => rule.include_volume_claim_templates,
                    false => rule.include_templates,
                };
                if is_meant || rule.include_selectors {
                    set(object, &format!("{path}/labels"), &rule.pairs, true);
                }
            }
            if rule.include_selectors {
                in_selectors(object, &id, &rule.pairs);
            }
            for field in rule.fields.iter().filter(|field| fits(field, &id)) {
                set(object, &field.path, &rule.pairs, field.create);
            }
        }
        if !file.common_labels.is_empty() {
            set(object, "metadata/labels", &file.common_labels, true);
            for (_, path) in TEMPLATES.iter().filter(|(kind, _)| *kind == id.kind) {
                set(object, &format!("{path}/labels"), &file.common_labels, true);
            }
            in_selectors(object, &id, &file.common_labels);
        }
        if !file.common_annotations.is_empty() {
            set(object, "metadata/annotations", &file.common_annotations, true);
            let of_pods = |(kind, path): &&(&str, &str)| *kind == id.kind && !path.contains("volumeClaimTemplates");
            for (_, path) in TEMPLATES.iter().filter(of_pods) {
                set(object, &format!("{path}/annotations"), &file.common_annotations, true);
            }
        }
    }
}

fn fits(field: &FieldSpec, id: &Id) -> bool {
    let is = |wanted: &str, own: &str| wanted.is_empty() || wanted == own;
    is(&field.group, &id.group) && is(&field.version, &id.version) && is(&field.kind, &id.kind)
}

fn in_selectors(object: &mut Value, id: &Id, labels: &Texts) {
    for (_, path, create) in SELECTORS.iter().filter(|(kind, _, _)| *kind == id.kind) {
        set(object, path, labels, *create);
    }
    if id.group == "apps" && ["Deployment", "StatefulSet"].contains(&id.kind.as_str()) {
        for path in NEIGHBOURS {
            set(object, &format!("spec/template/spec/{path}"), labels, false);
        }
    }
}

/// Sets entries of the map at a path.
fn set(object: &mut Value, path: &str, entries: &Texts, create: bool) {
    if entries.is_empty() {
        return;
    }
    let path = split(path);
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    let missing = match create {
        true => Missing::Create(Value::Object(Map::new())),
        false => Missing::Skip,
    };
    visit(object, &path, missing, &mut |map| {
        for (key, value) in entries {
            if map.is_object() {
                map[key] = json!(value);
            }
        }
    });
}
