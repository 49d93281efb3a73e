//! Validates changes of an existing pod.

use std::collections::BTreeSet;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{Affinity, Container, NodeSelectorTerm, Pod, PodSpec, Toleration};

use crate::{
    facts::pods::is_finished,
    kind::metadata_of,
    pod_spec,
    validation::{AsJson, in_range},
};

/// Validates a change of the annotations and of the spec. Allowed in the spec are new images, an earlier deadline, additional tolerations, and fewer
/// scheduling gates.
pub(super) fn validate(pod: &Pod, old: &Pod, errors: &mut FieldErrors) {
    annotations(pod, old, errors);
    if pod.spec == old.spec {
        return;
    }
    let (new, old) = (
        pod.spec.clone().unwrap_or_default(),
        old.spec.clone().unwrap_or_default(),
    );
    errors.field("spec", |errors| {
        deadline(&new, &old, errors);
        tolerations(&new.tolerations, &old.tolerations, errors);
        scheduling_gates(&new, &old, errors);
        if as_if_unchanged(&new, &old) != old {
            errors.forbidden(
                "pod updates may not change fields other than `spec.containers[*].image`,\
                 `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
                 `spec.tolerations` (only additions to existing tolerations),\
                 `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)",
            );
        }
    });
}

/// Validates a change of the status: a finished pod stays finished (invariant I4).
pub(super) fn validate_status(pod: &Pod, old: &Pod, errors: &mut FieldErrors) {
    annotations(pod, old, errors);
    let phase = |pod: &Pod| {
        pod.status
            .as_ref()
            .map(|status| status.phase.clone())
            .unwrap_or_default()
    };
    let (new, old_phase) = (phase(pod), phase(old));
    errors.field("status", |errors| {
        if is_finished(old) && new != old_phase {
            errors.field("phase", |errors| {
                errors.invalid(&new, format_args!("a pod that has {old_phase} cannot change its phase"));
            });
        }
        let phases = ["", "Pending", "Running", "Succeeded", "Failed", "Unknown"];
        if !phases.contains(&new.as_str()) {
            errors.field("phase", |errors| errors.not_supported(&new, &phases[1..]));
        }
    });
}

fn annotations(pod: &Pod, old: &Pod, errors: &mut FieldErrors) {
    errors.field("metadata.annotations", |errors| {
        let (new, old) = (metadata_of(pod), metadata_of(old));
        pod_spec::validate_annotation_changes(&new.annotations, &old.annotations, errors);
    });
}

/// Returns the new spec with all mutable fields reset. Any remaining difference is an error.
fn as_if_unchanged(new: &PodSpec, old: &PodSpec) -> PodSpec {
    let mut spec = new.clone();
    same_images(&mut spec.containers, &old.containers);
    same_images(&mut spec.init_containers, &old.init_containers);
    spec.active_deadline_seconds = old.active_deadline_seconds;
    spec.tolerations.clone_from(&old.tolerations);
    spec.scheduling_gates.clone_from(&old.scheduling_gates);
    if old.termination_grace_period_seconds.is_some_and(|seconds| seconds < 0)
        && new.termination_grace_period_seconds == Some(1)
    {
        spec.termination_grace_period_seconds = old.termination_grace_period_seconds;
    }
    if !old.scheduling_gates.is_empty() {
        // While a pod has scheduling gates, its node selection may become narrower.
        spec.node_selector.clone_from(&old.node_selector);
        let between_pods = |spec: &PodSpec| Affinity {
            node_affinity: None,
            ..spec.affinity.clone().unwrap_or_default()
        };
        if between_pods(new) == between_pods(old) && narrows(required_terms(new), required_terms(old)) {
            spec.affinity.clone_from(&old.affinity);
        }
    }
    spec
}

fn required_terms(spec: &PodSpec) -> &[NodeSelectorTerm] {
    let nodes = spec.affinity.as_ref().and_then(|all| all.node_affinity.as_ref());
    match nodes.and_then(|nodes| nodes.required_during_scheduling_ignored_during_execution.as_ref()) {
        Some(required) => &required.node_selector_terms,
        None => &[],
    }
}

/// True if there were no terms, or if each term only got further requirements. A node must match one of the terms.
fn narrows(new: &[NodeSelectorTerm], old: &[NodeSelectorTerm]) -> bool {
    let only_grew = new.iter().zip(old).all(|(new, old)| {
        new.match_expressions.starts_with(&old.match_expressions) && new.match_fields.starts_with(&old.match_fields)
    });
    old.is_empty() || (new.len() == old.len() && only_grew)
}

fn same_images(containers: &mut [Container], old: &[Container]) {
    for (container, old) in containers.iter_mut().zip(old) {
        container.image.clone_from(&old.image);
    }
}

fn deadline(new: &PodSpec, old: &PodSpec, errors: &mut FieldErrors) {
    errors.field("activeDeadlineSeconds", |errors| {
        match (new.active_deadline_seconds, old.active_deadline_seconds) {
            (Some(new), Some(old)) if new > old => {
                errors.invalid(new, format_args!("must be less than or equal to previous value {old}"));
            }
            (Some(new), _) => in_range(new, 0, i64::from(i32::MAX), errors),
            (None, Some(old)) => errors.invalid(AsJson(&old), "must not update from a positive integer to nil value"),
            (None, None) => {}
        }
    });
}

/// Tolerations can be added. Existing ones can only change their seconds.
fn tolerations(new: &[Toleration], old: &[Toleration], errors: &mut FieldErrors) {
    let kept: BTreeSet<_> = new.iter().map(identity).collect();
    errors.field("tolerations", |errors| {
        if !old.iter().all(|old| kept.contains(&identity(old))) {
            errors.forbidden("existing toleration can not be modified except its tolerationSeconds");
        }
        pod_spec::validate_tolerations(new, errors);
    });
}

/// Returns a toleration without its seconds.
pub fn identity(toleration: &Toleration) -> (&str, &str, &str, &str) {
    (
        &toleration.key,
        &toleration.operator,
        &toleration.value,
        &toleration.effect,
    )
}

fn scheduling_gates(new: &PodSpec, old: &PodSpec, errors: &mut FieldErrors) {
    let before: BTreeSet<&str> = old.scheduling_gates.iter().map(|gate| gate.name.as_str()).collect();
    let added = new
        .scheduling_gates
        .iter()
        .find(|gate| !before.contains(gate.name.as_str()));
    if let Some(gate) = added {
        errors.field("schedulingGates", |errors| {
            errors.forbidden(format_args!(
                "only deletion is allowed, but found new scheduling gate '{}'",
                gate.name
            ));
        });
    }
    if !old.scheduling_gates.is_empty() {
        let narrower = old
            .node_selector
            .iter()
            .all(|(key, value)| new.node_selector.get(key) == Some(value));
        if !narrower {
            errors.field("nodeSelector", |errors| {
                errors.invalid(
                    &new.node_selector,
                    "only additions are allowed (no mutations or deletions)",
                );
            });
        }
    }
}
