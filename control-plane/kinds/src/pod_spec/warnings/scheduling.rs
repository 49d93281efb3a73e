//! Warnings about node selection: deprecated labels, and selectors that match nothing.

use trireme_proto::api::core::v1::{NodeSelectorTerm, PodAffinityTerm, PodSpec, WeightedPodAffinityTerm};

use crate::validation::names;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Returns the deprecation message of a node label, with its replacement.
pub(crate) fn old_label(key: &str) -> Option<&'static str> {
    match key {
        "beta.kubernetes.io/arch" => Some("deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
        "beta.kubernetes.io/os" => Some("deprecated since v1.14; use \"kubernetes.io/os\" instead"),
        "failure-domain.beta.kubernetes.io/region" => {
            Some("deprecated since v1.17; use \"topology.kubernetes.io/region\" instead")
        }
        "failure-domain.beta.kubernetes.io/zone" => {
            Some("deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead")
        }
        "beta.kubernetes.io/instance-type" => {
            Some("deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead")
        }
        _ => None,
    }
}

/// Warns about a pod. `path` is that of its spec.
pub(super) fn warn(path: &str, spec: &PodSpec, found: &mut Vec<String>) {
    for key in spec.node_selector.keys() {
        if let Some(why) = old_label(key) {
            found.push(format!("{path}.nodeSelector[{key}]: {why}"));
        }
    }
    if let Some(affinity) = &spec.affinity {
        let path = format!("{path}.affinity");
        if let Some(nodes) = &affinity.node_affinity {
            let required = nodes.required_during_scheduling_ignored_during_execution.iter();
            for (index, term) in required.flat_map(|selector| &selector.node_selector_terms).enumerate() {
                let path = format!("{path}.nodeAffinity.{REQUIRED}.nodeSelectorTerms[{index}]");
                node_term(&path, term, found);
            }
            let preferred = &nodes.preferred_during_scheduling_ignored_during_execution;
            for (index, term) in preferred.iter().enumerate() {
                if let Some(term) = &term.preference {
                    let path = format!("{path}.nodeAffinity.{PREFERRED}[{index}].preference");
                    node_term(&path, term, found);
                    label_values(&path, term, found);
                }
            }
        }
        if let Some(pods) = &affinity.pod_affinity {
            pod_terms(
                &format!("{path}.podAffinity"),
                &pods.required_during_scheduling_ignored_during_execution,
                &pods.preferred_during_scheduling_ignored_during_execution,
                found,
            );
        }
        if let Some(pods) = &affinity.pod_anti_affinity {
            pod_terms(
                &format!("{path}.podAntiAffinity"),
                &pods.required_during_scheduling_ignored_during_execution,
                &pods.preferred_during_scheduling_ignored_during_execution,
                found,
            );
        }
    }
    for (index, constraint) in spec.topology_spread_constraints.iter().enumerate() {
        let path = format!("{path}.topologySpreadConstraints[{index}]");
        if let Some(why) = old_label(&constraint.topology_key) {
            found.push(format!("{path}.topologyKey: {} is {why}", constraint.topology_key));
        }
        if constraint.label_selector.is_none() {
            found.push(format!(
                "{path}.labelSelector: a null labelSelector results in matching no pod"
            ));
        }
    }
}

/// Warns about deprecated labels in a node selector term. `path` is that of the term.
pub(crate) fn node_term(path: &str, term: &NodeSelectorTerm, found: &mut Vec<String>) {
    for (index, requirement) in term.match_expressions.iter().enumerate() {
        if let Some(why) = old_label(&requirement.key) {
            found.push(format!(
                "{path}.matchExpressions[{index}].key: {} is {why}",
                requirement.key
            ));
        }
    }
}

/// Warns about invalid label values in preferred terms. Validation rejects them in required ones.
fn label_values(path: &str, term: &NodeSelectorTerm, found: &mut Vec<String>) {
    for (index, requirement) in term.match_expressions.iter().enumerate() {
        for (place, value) in requirement.values.iter().enumerate() {
            for complaint in names::label_value(value) {
                found.push(format!(
                    "{path}.matchExpressions[{index}].values[{place}]: {value} is invalid, {complaint}"
                ));
            }
        }
    }
}

fn pod_terms(path: &str, required: &[PodAffinityTerm], preferred: &[WeightedPodAffinityTerm], found: &mut Vec<String>) {
    let required = required
        .iter()
        .enumerate()
        .map(|(index, term)| (format!("{path}.{REQUIRED}[{index}]"), Some(term)));
    let preferred = preferred.iter().enumerate().map(|(index, term)| {
        (
            format!("{path}.{PREFERRED}[{index}].podAffinityTerm"),
            term.pod_affinity_term.as_ref(),
        )
    });
    for (path, _) in required
        .chain(preferred)
        .filter(|(_, term)| term.is_some_and(|term| term.label_selector.is_none()))
    {
        found.push(format!(
            "{path}.labelSelector: a null labelSelector results in matching no pod"
        ));
    }
}
