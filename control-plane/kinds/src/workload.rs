//! Validation, defaults and columns that kinds with a pod template share.

use std::collections::BTreeMap;

use trireme_apimachinery::{field_error::FieldErrors, kind_info::ColumnDefinition};
use trireme_proto::{
    Normalize as _,
    api::{
        core::v1::{PodSpec, PodTemplateSpec},
        meta::v1::LabelSelector,
    },
};

use super::{
    columns::{NONE, wide},
    pod_spec,
};
use crate::{
    human::joined_or,
    kind::{Kind, metadata_of},
    validation::{AsJson, labels, names, not_negative},
};

/// Column with the names of the containers.
pub(super) const CONTAINERS: ColumnDefinition = wide("Containers", "Names of the containers of the template.");
/// Column with the images of the containers.
pub(super) const IMAGES: ColumnDefinition = wide("Images", "Images of the containers of the template.");
/// Column with the selector.
pub(super) const SELECTOR: ColumnDefinition = wide("Selector", "Selector of the pods that are counted.");

/// Sets the defaults of a template.
pub(super) fn template_defaults(template: &mut Option<PodTemplateSpec>) {
    let template = template.get_or_insert_default();
    template.metadata.get_or_insert_default();
    pod_spec::defaults::set_defaults(template.spec.get_or_insert_default());
}

/// Returns the template as it would be stored if a client sent it now.
pub fn template_with_defaults(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = Some(template.clone());
    template.normalize();
    template_defaults(&mut template);
    template.unwrap_or_default()
}

/// Returns warnings for a new or changed workload. `path` is that of `template`. `unserved` is the warning for a kind
/// without a controller.
pub(super) fn warnings<K: Kind>(
    new: &K,
    old: Option<&K>,
    path: &str,
    template: Option<&PodTemplateSpec>,
    unserved: Option<&str>,
) -> Vec<String> {
    let meta = metadata_of(new);
    if old.is_some_and(|old| metadata_of(old).generation == meta.generation) {
        return Vec::new();
    }
    let mut found: Vec<String> = unserved.map(str::to_owned).into_iter().collect();
    if old.is_none() && !names::dns_label(&meta.name).is_empty() {
        found.push(
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS \
             label is recommended"
                .into(),
        );
    }
    if let Some(PodTemplateSpec { metadata, spec }) = template {
        let (metadata, spec) = (metadata.clone().unwrap_or_default(), spec.clone().unwrap_or_default());
        found.extend(pod_spec::warnings::warnings(&format!("{path}."), &metadata, &spec));
    }
    found
}

/// Returns the cells of the template: names and images of its containers.
pub(super) fn template_cells(template: Option<&PodTemplateSpec>) -> [String; 2] {
    let containers = template
        .and_then(|template| template.spec.as_ref())
        .map_or(&[][..], |spec| &spec.containers);
    [
        joined_or(containers.iter().map(|container| &container.name), ""),
        joined_or(containers.iter().map(|container| &container.image), ""),
    ]
}

/// Returns the cell of a label selector.
pub(super) fn selector_cell(selector: Option<&LabelSelector>) -> String {
    let text = selector.map(labels::selector_text).unwrap_or_default();
    if text.is_empty() { NONE.into() } else { text }
}

/// Validates replicas, selector and template of a spec. The path is that of the spec.
pub(super) fn validate(
    replicas: Option<i32>,
    min_ready_seconds: i32,
    selector: Option<&LabelSelector>,
    template: Option<&PodTemplateSpec>,
    errors: &mut FieldErrors,
) {
    errors.field("replicas", |errors| not_negative(replicas.unwrap_or(0).into(), errors));
    errors.field("minReadySeconds", |errors| {
        not_negative(min_ready_seconds.into(), errors);
    });
    validate_selector(selector, "empty selector is invalid", errors);
    validate_template(
        "ReplicaSet",
        template,
        |pod_labels| selector.is_none_or(|selector| labels::matches(selector, pod_labels)),
        errors,
    );
}

/// Validates a selector that must not be empty. `empty` is the error for an empty one.
pub(super) fn validate_selector(selector: Option<&LabelSelector>, empty: &str, errors: &mut FieldErrors) {
    errors.field("selector", |errors| match selector {
        None => errors.required(""),
        Some(selector) => {
            labels::pod_selector(selector, errors);
            if labels::is_empty(selector) {
                errors.invalid(AsJson(selector), empty);
            }
        }
    });
}

/// Validates the collision count, which must not decrease. The path is that of the status.
pub(super) fn validate_collisions(new: Option<i32>, old: Option<i32>, errors: &mut FieldErrors) {
    errors.field("collisionCount", |errors| {
        not_negative(new.unwrap_or(0).into(), errors);
        if new.unwrap_or(0) < old.unwrap_or(0) {
            errors.invalid(new.unwrap_or(0), "cannot be decremented");
        }
    });
}

/// Validates a template for pods that are selected by labels and always restart.
pub(super) fn validate_template(
    kind: &str,
    template: Option<&PodTemplateSpec>,
    selects: impl FnOnce(&BTreeMap<String, String>) -> bool,
    errors: &mut FieldErrors,
) {
    errors.field("template", |errors| {
        let Some(template) = template else {
            return errors.required("");
        };
        let none = BTreeMap::new();
        let pod_labels = template.metadata.as_ref().map_or(&none, |metadata| &metadata.labels);
        if !selects(pod_labels) {
            errors.field("metadata.labels", |errors| {
                errors.invalid(AsJson(pod_labels), "`selector` does not match template `labels`");
            });
        }
        pod_spec::validate_template(template, errors);
        let spec = template.spec.as_ref();
        let policy = spec.map_or("", |spec: &PodSpec| &spec.restart_policy);
        if !matches!(policy, "Always" | "") {
            errors.field("spec.restartPolicy", |errors| errors.not_supported(policy, &["Always"]));
        }
        if spec.is_some_and(|spec| spec.active_deadline_seconds.is_some()) {
            errors.field("spec.activeDeadlineSeconds", |errors| {
                errors.forbidden(format_args!("activeDeadlineSeconds in {kind} is not Supported"));
            });
        }
    });
}
