//! Excludes nodes on which a port that the pod needs is in use.

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Ports on the node's address.
pub(crate) struct NodePorts;

impl Filter for NodePorts {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        if class
            .request()
            .host_ports
            .iter()
            .any(|port| node.usage.port_taken(port))
        {
            reasons.push(FilterReason::NodePorts);
        }
    }
}
