//! Matches node selectors against the labels and the name of a node.

use trireme_kinds::facts::node_selectors;
use trireme_proto::api::core::v1::{NodeSelector, NodeSelectorTerm};

use super::node_state::NodeState;

/// True if any term matches. A selector without terms matches nothing.
pub(super) fn matches(selector: &NodeSelector, node: &NodeState<'_>) -> bool {
    node_selectors::matches(selector, node.name, node.labels)
}

/// True if every requirement of the term matches. An empty term matches nothing.
pub(super) fn matches_term(term: &NodeSelectorTerm, node: &NodeState<'_>) -> bool {
    node_selectors::matches_term(term, node.name, node.labels)
}
