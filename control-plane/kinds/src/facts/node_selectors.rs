//! Matches node selectors against the name and the labels of a node.

use std::collections::BTreeMap;

use trireme_proto::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};

use super::selectors;

/// The only field that a node selector can name.
pub const NAME_FIELD: &str = "metadata.name";

/// True if the node satisfies the node selector and the required node affinity of a pod.
pub fn suits(spec: &PodSpec, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let affinity = spec
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    selectors::contains(labels, &spec.node_selector) && required.is_none_or(|required| matches(required, name, labels))
}

/// True if any term matches. A selector without terms matches nothing.
pub fn matches(selector: &NodeSelector, name: &str, labels: &BTreeMap<String, String>) -> bool {
    selector
        .node_selector_terms
        .iter()
        .any(|term| matches_term(term, name, labels))
}

/// True if every requirement of the term matches. An empty term matches nothing.
pub fn matches_term(term: &NodeSelectorTerm, name: &str, labels: &BTreeMap<String, String>) -> bool {
    if term.match_expressions.is_empty() && term.match_fields.is_empty() {
        return false;
    }
    let by_labels = term
        .match_expressions
        .iter()
        .all(|requirement| holds(requirement, labels.get(&requirement.key).map(String::as_str)));
    let by_fields = term
        .match_fields
        .iter()
        .all(|requirement| holds(requirement, (requirement.key == NAME_FIELD).then_some(name)));
    by_labels && by_fields
}

fn holds(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let listed = |value: &str| requirement.values.iter().any(|listed| listed == value);
    match requirement.operator.as_str() {
        "In" => value.is_some_and(listed),
        "NotIn" => !value.is_some_and(listed),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => compare(requirement, value).is_some_and(|(have, bound)| have > bound),
        "Lt" => compare(requirement, value).is_some_and(|(have, bound)| have < bound),
        _ => false,
    }
}

/// Returns the label and the bound as integers, if both are.
fn compare(requirement: &NodeSelectorRequirement, value: Option<&str>) -> Option<(i64, i64)> {
    let [bound] = requirement.values.as_slice() else {
        return None;
    };
    Some((value?.parse().ok()?, bound.parse().ok()?))
}
