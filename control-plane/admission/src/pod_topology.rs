//! Copies the zone and the region of a node to the labels of its pods, so that programs can read them through the
//! downward API.
//!
//! This is the plugin `PodTopologyLabels` of Kubernetes. The registry calls it when it binds a pod, and when it creates one
//! that is bound already.

use std::collections::BTreeMap;

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::core::v1::Node;

/// Labels of nodes that their pods get.
const COPIED: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

/// Returns the labels that the pods of a node get.
pub fn topology_labels(node: &Node) -> BTreeMap<String, String> {
    let labels = &metadata_of(node).labels;
    let found = COPIED.iter().filter_map(|key| labels.get_key_value(*key));
    found.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Adds labels without changing those that are there.
pub fn add_missing_labels(labels: &mut BTreeMap<String, String>, added: BTreeMap<String, String>) {
    for (key, value) in added {
        labels.entry(key).or_insert(value);
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{labels, mk_node};

    use super::*;

    #[test]
    fn pods_get_the_place_of_their_node_unless_they_name_one() {
        let mut node = mk_node("n1");
        let zone = ("topology.kubernetes.io/zone", "a");
        node.metadata.get_or_insert_default().labels = labels(&[zone, ("team", "x"), ("kubernetes.io/hostname", "n1")]);
        assert_eq!(topology_labels(&node), labels(&[zone]));
        let mut own = labels(&[("app", "web")]);
        add_missing_labels(&mut own, topology_labels(&node));
        assert_eq!(own, labels(&[("app", "web"), zone]));
        let mut other = labels(&[("topology.kubernetes.io/zone", "b")]);
        add_missing_labels(&mut other, topology_labels(&node));
        assert_eq!(other, labels(&[("topology.kubernetes.io/zone", "b")]));
    }
}
