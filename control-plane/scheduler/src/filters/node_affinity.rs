//! Excludes nodes that do not match the pod's node selector and required node affinity.

use trireme_kinds::facts::{pods, selectors};
use trireme_proto::api::core::v1::{NodeSelector, Pod};

use super::Filter;
use crate::{class::Class, node_selector, node_state::NodeState, reasons::FilterReason};

/// Field with a node's name.
const NAME_FIELD: &str = "metadata.name";

/// Node selector and required node affinity.
pub(crate) struct NodeAffinity;

impl Filter for NodeAffinity {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        if !suits(class.pod, node) {
            reasons.push(FilterReason::NodeAffinity);
        }
    }
}

/// True if the node matches the pod's node selector and required node affinity.
pub(crate) fn suits(pod: &Pod, node: &NodeState<'_>) -> bool {
    selectors::contains(node.labels, &pods::spec(pod).node_selector)
        && required_terms(pod).is_none_or(|required| node_selector::matches(required, node))
}

/// Returns the only node that the pod's required affinity allows, if it names one. Pods of a DaemonSet do.
pub(crate) fn only_node(pod: &Pod) -> Option<&str> {
    let terms = &required_terms(pod)?.node_selector_terms;
    let mut names = terms.iter().map(|term| {
        let mut fields = term.match_fields.iter();
        let names = fields.find(|field| field.key == NAME_FIELD && field.operator == "In")?;
        let [name] = names.values.as_slice() else {
            return None;
        };
        Some(name.as_str())
    });
    let first = names.next()??;
    names.all(|name| name == Some(first)).then_some(first)
}

fn required_terms(pod: &Pod) -> Option<&NodeSelector> {
    let affinity = pods::spec(pod).affinity.as_ref()?.node_affinity.as_ref()?;
    affinity.required_during_scheduling_ignored_during_execution.as_ref()
}
