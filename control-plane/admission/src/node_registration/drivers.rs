//! CSI drivers that an agent reports: the node's CSINode, and what its Node tells of them.

use std::collections::BTreeMap;

use trireme_apimachinery::kind_info::api_version;
use trireme_kinds::{
    kind::{Kind, metadata_of},
    validation::names,
};
use trireme_proto::api::{
    core::v1::Node,
    meta::v1::{ObjectMeta, OwnerReference},
    storage::v1::{CsiNode, CsiNodeDriver},
};

use super::is_reserved;

/// Annotation of a Node with the name that each CSI driver has for it, as JSON. Older sidecars of drivers read it.
pub const DRIVER_NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";

fn drivers_of(reported: &CsiNode) -> impl Iterator<Item = &CsiNodeDriver> {
    reported.spec.iter().flat_map(|spec| &spec.drivers)
}

/// Enters the drivers in the Node: their names for it, and labels with its place. A label that exists stays, because volumes
/// may depend on it.
pub fn describe_drivers(node: &mut Node, reported: &CsiNode) {
    let meta = node.metadata.get_or_insert_default();
    let ids: BTreeMap<&str, &str> = drivers_of(reported)
        .map(|driver| (driver.name.as_str(), driver.node_id.as_str()))
        .collect();
    match serde_json::to_string(&ids) {
        Ok(text) if !ids.is_empty() => meta.annotations.insert(DRIVER_NODE_IDS.to_owned(), text),
        _ => meta.annotations.remove(DRIVER_NODE_IDS),
    };
    let places = reported.metadata.as_ref().map(|meta| &meta.labels);
    for key in drivers_of(reported).flat_map(|driver| &driver.topology_keys) {
        let is_valid = |value: &&String| {
            !is_reserved(key) && names::qualified_name(key).is_empty() && names::label_value(value).is_empty()
        };
        if let Some(value) = places.and_then(|places| places.get(key)).filter(is_valid) {
            meta.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Returns the CSINode of a node. The Node owns it, so it is deleted with the Node.
pub fn csi_node(node: &Node, reported: &CsiNode) -> CsiNode {
    let meta = metadata_of(node);
    let owner = OwnerReference {
        api_version: api_version(&Node::INFO),
        kind: Node::INFO.kind.to_owned(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        ..OwnerReference::default()
    };
    CsiNode {
        metadata: Some(ObjectMeta {
            name: meta.name.clone(),
            owner_references: vec![owner],
            ..ObjectMeta::default()
        }),
        spec: Some(reported.spec.clone().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::json::decode_value;

    use super::*;

    #[test]
    fn a_node_tells_of_its_drivers() {
        let decoded = |keys: &[&str]| -> CsiNode {
            let value = json!({
                "metadata": {"labels": {"disks.example.com/zone": "a", "team": "x", "k8s.io/role": "admin"}},
                "spec": {"drivers": [{"name": "disks", "nodeID": "i-1", "topologyKeys": keys}]},
            });
            decode_value(&value).expect("a CSINode").value
        };
        let reported = decoded(&["disks.example.com/zone", "k8s.io/role"]);
        let mut node: Node = decode_value(&json!({"metadata": {"name": "n1", "uid": "u"}}))
            .expect("a Node")
            .value;
        describe_drivers(&mut node, &reported);
        let meta = metadata_of(&node);
        assert_eq!(meta.annotations[DRIVER_NODE_IDS], r#"{"disks":"i-1"}"#);
        let labels: Vec<&str> = meta.labels.keys().map(String::as_str).collect();
        assert_eq!(
            labels,
            ["disks.example.com/zone"],
            "only topology, and nothing reserved"
        );
        let stored = csi_node(&node, &reported);
        assert_eq!(metadata_of(&stored).owner_references[0].uid, "u");
        assert_eq!(stored.spec, reported.spec);

        describe_drivers(&mut node, &CsiNode::default());
        let meta = metadata_of(&node);
        assert!(meta.annotations.is_empty());
        assert_eq!(meta.labels.len(), 1, "volumes may need the place");
    }
}
