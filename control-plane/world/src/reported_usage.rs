//! CPU and memory that the nodes report. Kept in memory and never stored.
//!
//! The leader has the reports of all nodes. Other servers ask it.

use std::{collections::BTreeMap, sync::Arc};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    component_statuses,
    kind::{Kind, metadata_of},
    node_metrics,
    object::{Object, ObjectKey},
    pod_metrics,
};
use trireme_proto::{
    api::{
        core::v1::{ComponentStatus, Node, Pod},
        metrics::v1beta1::NodeMetrics,
    },
    v1::{PodUsage, UsageReport},
};

use super::World;

/// Latest report of each node. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct ReportedUsage {
    nodes: Arc<BTreeMap<String, Arc<UsageReport>>>,
}

impl ReportedUsage {
    /// Replaces the report of a node.
    pub fn set(&mut self, node: &str, mut report: UsageReport) {
        // `pod` searches by uid.
        report.pods.sort_by(|one, other| one.uid.cmp(&other.uid));
        Arc::make_mut(&mut self.nodes).insert(node.to_owned(), Arc::new(report));
    }

    /// Removes the report of a node.
    pub fn forget(&mut self, node: &str) {
        if self.nodes.contains_key(node) {
            Arc::make_mut(&mut self.nodes).remove(node);
        }
    }

    /// Returns the report of a node.
    pub fn node(&self, node: &str) -> Option<&Arc<UsageReport>> {
        self.nodes.get(node)
    }

    /// Returns the reports of all nodes, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, &Arc<UsageReport>)> {
        self.nodes.iter().map(|(name, report)| (name.as_str(), report))
    }

    /// Returns the usage of a pod. Only the node to which it is bound can report it.
    pub fn pod(&self, pod: &Pod) -> Option<&PodUsage> {
        let node = &pod.spec.as_ref()?.node_name;
        let pods = &self.nodes.get(node)?.pods;
        let uid = &metadata_of(pod).uid;
        let place = pods.binary_search_by(|found| found.uid.cmp(uid)).ok()?;
        pods.get(place)
    }

    /// Makes the objects of a kind of `metrics.k8s.io`: one if `key` has a name, else all of its namespace or of the
    /// cluster. Nodes and pods without reported usage have none.
    pub fn objects(&self, world: &World, info: &KindInfo, key: &ObjectKey) -> Vec<Box<dyn Object>> {
        if trireme_kinds::is_same(info, &ComponentStatus::INFO) {
            let all = component_statuses(&key.name).into_iter();
            return all.map(|status| Box::new(status) as Box<dyn Object>).collect();
        }
        let of_node = |node: &Node| {
            let report = self.node(&metadata_of(node).name)?;
            Some(Box::new(node_metrics(node, report.node.as_ref()?)) as Box<dyn Object>)
        };
        let of_pod = |pod: &Pod| Some(Box::new(pod_metrics(pod, self.pod(pod)?)?) as Box<dyn Object>);
        match (trireme_kinds::is_same(info, &NodeMetrics::INFO), key.name.is_empty()) {
            (true, true) => world.list("").filter_map(of_node).collect(),
            (true, false) => world.get(key).and_then(of_node).into_iter().collect(),
            (false, true) => world.list(&key.namespace).filter_map(of_pod).collect(),
            (false, false) => world.get(key).and_then(of_pod).into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{mk_node, mk_pod};
    use trireme_proto::{
        api::metrics::v1beta1::PodMetrics,
        v1::{ContainerUsage, ResourceUsage},
    };

    use super::*;
    use crate::Mutation;

    fn report(uids: &[&str]) -> UsageReport {
        let pod = |uid: &&str| PodUsage {
            uid: (*uid).to_owned(),
            containers: vec![ContainerUsage {
                name: "main".to_owned(),
                usage: Some(ResourceUsage::default()),
            }],
            ..PodUsage::default()
        };
        UsageReport {
            node: Some(ResourceUsage::default()),
            pods: uids.iter().map(pod).collect(),
        }
    }

    fn names(objects: &[Box<dyn Object>]) -> Vec<&str> {
        objects.iter().map(|object| object.metadata().name.as_str()).collect()
    }

    #[test]
    fn a_node_reports_only_its_own_pods() {
        let mut world = World::new();
        let mut put = |object: Box<dyn Object>| world.apply(Mutation::Put(Arc::from(object)), 1);
        for node in ["n1", "n2", "silent"] {
            put(Box::new(mk_node(node)));
        }
        for (name, node) in [("a", "n1"), ("b", "n2"), ("c", "n1"), ("d", "silent")] {
            let mut pod = mk_pod("shop", name);
            pod.metadata.get_or_insert_default().uid = format!("uid-{name}");
            pod.spec.get_or_insert_default().node_name = node.to_owned();
            put(Box::new(pod));
        }
        let mut usage = ReportedUsage::default();
        usage.set("n1", report(&["uid-c", "uid-b", "uid-a"]));
        usage.set("n2", report(&[]));
        usage.set("deleted", report(&["uid-d"]));

        let find = |info: &KindInfo, namespace: &str, name: &str| {
            let objects = usage.objects(&world, info, &ObjectKey::new(namespace, name));
            names(&objects).join(" ")
        };
        assert_eq!(find(&PodMetrics::INFO, "", ""), "a c");
        assert_eq!(find(&PodMetrics::INFO, "shop", "a"), "a");
        assert_eq!(find(&PodMetrics::INFO, "shop", "b"), "", "it runs on another node");
        assert_eq!(find(&PodMetrics::INFO, "bank", ""), "");
        assert_eq!(find(&NodeMetrics::INFO, "", ""), "n1 n2");
        assert_eq!(find(&NodeMetrics::INFO, "", "n2"), "n2");
        assert_eq!(find(&ComponentStatus::INFO, "", "scheduler"), "scheduler");
        usage.forget("n1");
        assert!(usage.node("n1").is_none() && usage.nodes().count() == 2);
    }
}
