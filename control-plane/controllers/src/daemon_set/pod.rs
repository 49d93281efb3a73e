//! Makes the pods of a DaemonSet, and finds the node that a pod is for.

use trireme_kinds::{
    facts::{
        node_selectors::NAME_FIELD,
        tolerations::{NOT_READY, UNREACHABLE},
    },
    kind::metadata_of,
};
use trireme_proto::api::{
    apps::v1::DaemonSet,
    core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, PodTemplateSpec, Toleration},
};

use super::backoff;
use crate::{ownership, revisions::POD_REVISION};

/// Taints that every daemon pod tolerates, with their effects.
const TOLERATED: [(&str, &str); 6] = [
    (NOT_READY, "NoExecute"),
    (UNREACHABLE, "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// Taint that daemon pods in the node's network tolerate, too. They may be what sets up the network.
const NETWORK_UNAVAILABLE: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// Returns the name prefix of a set's pods.
pub(super) fn name_prefix(set: &DaemonSet) -> String {
    format!("{}-", metadata_of(set).name)
}

/// Makes the pod for a node. `failures` is the number of pods that failed there one after the other.
pub(super) fn new_pod(
    set: &DaemonSet,
    template: &PodTemplateSpec,
    hash: &str,
    node: &str,
    name: String,
    failures: u32,
) -> Pod {
    let mut pod = ownership::pod_from_template(set, template, &name_prefix(set), name);
    let meta = pod.metadata.get_or_insert_default();
    meta.labels.insert(POD_REVISION.to_owned(), hash.to_owned());
    backoff::note_failures(&mut meta.annotations, failures);
    let spec = pod.spec.get_or_insert_default();
    tolerate_node_problems(spec);
    require_node(spec, node);
    pod
}

/// Adds the default tolerations of daemon pods.
pub(super) fn tolerate_node_problems(spec: &mut PodSpec) {
    let network = spec.host_network.then_some(NETWORK_UNAVAILABLE);
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let wanted = Toleration {
            key: key.to_owned(),
            operator: "Exists".to_owned(),
            effect: effect.to_owned(),
            ..Toleration::default()
        };
        // One of the template may have a limited time.
        let is_same = |other: &Toleration| {
            (&other.key, &other.operator, &other.effect) == (&wanted.key, &wanted.operator, &wanted.effect)
        };
        match spec.tolerations.iter_mut().find(|other| is_same(other)) {
            Some(same) => *same = wanted,
            None => spec.tolerations.push(wanted),
        }
    }
}

/// Replaces the required node affinity by the node's name. The node satisfies the one of the template.
fn require_node(spec: &mut PodSpec, node: &str) {
    let name = NodeSelectorRequirement {
        key: NAME_FIELD.to_owned(),
        operator: "In".to_owned(),
        values: vec![node.to_owned()],
    };
    let term = NodeSelectorTerm {
        match_fields: vec![name],
        ..NodeSelectorTerm::default()
    };
    let affinity = spec
        .affinity
        .get_or_insert_default()
        .node_affinity
        .get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution = Some(NodeSelector {
        node_selector_terms: vec![term],
    });
}
