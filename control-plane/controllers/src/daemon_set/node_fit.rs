//! Decides which nodes run a pod of a DaemonSet. Resources do not matter.

use trireme_kinds::{
    facts::{node_selectors, tolerations},
    kind::metadata_of,
};
use trireme_proto::api::{
    apps::v1::DaemonSet,
    core::v1::{Node, PodSpec},
};

use super::pod;
use crate::revisions::Versioned as _;

/// Relation of a node to a DaemonSet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFit {
    /// The node runs a pod.
    Runs,
    /// The node gets no pod, but keeps one that runs already.
    Keeps,
    /// The node runs no pod.
    Unfit,
}

/// Decides about the nodes of one DaemonSet.
#[derive(Debug)]
pub(super) struct Rules {
    /// Spec of its pods, with the default tolerations.
    spec: PodSpec,
}

impl Rules {
    /// Returns the rules of a set.
    pub(super) fn new(set: &DaemonSet) -> Self {
        let mut spec = PodSpec::default();
        if let Some(own) = set.template().and_then(|template| template.spec.as_ref()) {
            spec.node_name.clone_from(&own.node_name);
            spec.node_selector.clone_from(&own.node_selector);
            spec.affinity.clone_from(&own.affinity);
            spec.tolerations.clone_from(&own.tolerations);
            spec.host_network = own.host_network;
        }
        pod::tolerate_node_problems(&mut spec);
        Self { spec }
    }

    /// Judges a node.
    pub(super) fn fit(&self, node: &Node) -> NodeFit {
        let meta = metadata_of(node);
        let is_named = self.spec.node_name.is_empty() || self.spec.node_name == meta.name;
        if !is_named || !node_selectors::suits(&self.spec, &meta.name, &meta.labels) {
            return NodeFit::Unfit;
        }
        let taints = node.spec.as_ref().map_or(&[][..], |spec| &spec.taints);
        let mut fit = NodeFit::Runs;
        for taint in taints {
            if tolerations::any_tolerates(&self.spec.tolerations, taint) {
                continue;
            }
            match taint.effect.as_str() {
                "NoExecute" => return NodeFit::Unfit,
                "NoSchedule" => fit = NodeFit::Keeps,
                _ => {}
            }
        }
        fit
    }
}
