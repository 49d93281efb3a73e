//! Extended resources of a node. Device plugins report theirs through the agent; administrators write others to the status.

use trireme_apimachinery::limits::DEVICE_RESOURCES_PER_NODE;
use trireme_kinds::validation::resource_names::is_extended;
use trireme_proto::api::core::v1::{Node, NodeStatus};

use super::annotation;

/// Annotation with the extended resources of the agent's last report: names with commas.
pub(super) const DEVICE_RESOURCES: &str = "trireme.io/device-resources";

/// Returns the value of [`DEVICE_RESOURCES`] for a report, if it has extended resources.
pub(super) fn reported_names(reported: &Node) -> Option<String> {
    let names = reported.status.as_ref()?.capacity.keys().map(String::as_str);
    let names = names.filter(|name| is_extended(name));
    let names: Vec<&str> = names.take(DEVICE_RESOURCES_PER_NODE).collect();
    (!names.is_empty()).then(|| names.join(","))
}

/// Copies the extended resources that administrators wrote from `old` to `status`. A resource that the agent reports, or
/// reported last time, is the agent's.
pub(super) fn keep_advertised(status: &mut NodeStatus, old: &Node) {
    let Some(before) = &old.status else {
        return;
    };
    let of_agent = annotation(old, DEVICE_RESOURCES).unwrap_or_default();
    for (name, amount) in &before.capacity {
        if !is_extended(name) || status.capacity.contains_key(name) || of_agent.split(',').any(|own| own == name) {
            continue;
        }
        status.capacity.insert(name.clone(), amount.clone());
        let allocatable = before.allocatable.get(name).unwrap_or(amount);
        status.allocatable.insert(name.clone(), allocatable.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use trireme_kinds::kind::Kind;
    use trireme_proto::api::meta::v1::{ObjectMeta, Quantity};

    use super::*;
    use crate::node_registration::refresh;

    fn amounts(list: &[(&str, &str)]) -> BTreeMap<String, Quantity> {
        list.iter()
            .map(|(name, amount)| ((*name).to_owned(), amount.parse().unwrap()))
            .collect()
    }

    fn mk_node(list: &[(&str, &str)]) -> Node {
        Node {
            metadata: Some(ObjectMeta::default()),
            status: Some(NodeStatus {
                capacity: amounts(list),
                allocatable: amounts(list),
                ..NodeStatus::default()
            }),
            ..Node::default()
        }
    }

    /// Returns the node after a write that changes only its capacity.
    fn with_capacity(old: &Node, list: &[(&str, &str)]) -> Node {
        let mut node = old.clone();
        node.status.get_or_insert_default().capacity = amounts(list);
        Kind::prepare_status_update(&mut node, old);
        node
    }

    #[test]
    fn a_report_removes_only_resources_of_the_agent() {
        let mut stored = mk_node(&[("cpu", "2"), ("example.com/dongle", "4")]);
        refresh(&mut stored, &mk_node(&[("cpu", "2"), ("example.com/gpu", "1")]), None);
        let all = mk_node(&[("cpu", "2"), ("example.com/dongle", "4"), ("example.com/gpu", "1")]);
        assert_eq!(stored.status, all.status);
        refresh(&mut stored, &mk_node(&[("cpu", "3")]), None);
        let without_device = mk_node(&[("cpu", "3"), ("example.com/dongle", "4")]);
        assert_eq!(stored.status, without_device.status);
        assert_eq!(annotation(&stored, DEVICE_RESOURCES), None);
    }

    #[test]
    fn an_advertised_resource_is_allocatable_until_it_is_removed() {
        let report = mk_node(&[("cpu", "2")]);
        let advertised = [("cpu", "2"), ("example.com/dongle", "4")];
        let without_agent = with_capacity(&report, &advertised);
        assert_eq!(without_agent.status.unwrap().allocatable, amounts(&[("cpu", "2")]));

        let mut stored = mk_node(&[]);
        refresh(&mut stored, &report, Some("own"));
        let added = with_capacity(&stored, &advertised);
        assert_eq!(added.status, mk_node(&advertised).status);
        assert_eq!(with_capacity(&added, &[("cpu", "2")]).status, report.status);
    }
}
