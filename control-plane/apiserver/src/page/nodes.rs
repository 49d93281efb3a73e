//! Makes the rows of the nodes' heat map, and finds those that changed. Pure.

use std::{collections::BTreeMap, sync::Arc};

use serde::Serialize;
use serde_json::{Value, json};
use trireme_kinds::{
    kind::{Kind, metadata_of},
    object::Object,
};
use trireme_proto::api::{core::v1::Node, metrics::v1beta1::NodeMetrics};
use trireme_world::{Resources, World};

use super::summary::{Health, of_node};

/// Bits by which bytes are shifted to give MiB.
const MIB_BITS: u32 = 20;

/// CPU and memory that each node uses.
pub(super) type Usage = BTreeMap<String, Amounts>;

/// Amounts of the resources that the heat map shows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Amounts {
    milli_cpu: i64,
    memory_mib: i64,
    pods: i64,
}

impl From<&Resources> for Amounts {
    fn from(resources: &Resources) -> Self {
        Self {
            milli_cpu: resources.milli_cpu,
            memory_mib: resources.memory_bytes >> MIB_BITS,
            pods: resources.pods,
        }
    }
}

/// A `NodeRow`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Row(
    String,
    &'static str,
    i64,
    Option<i64>,
    Option<i64>,
    i64,
    Option<i64>,
    Option<i64>,
    Option<i64>,
);

/// Nodes, each with the requests of its pods if the viewer may know them.
pub(super) struct Nodes(Vec<(Arc<dyn Object>, Option<Amounts>)>);

impl Nodes {
    pub(super) fn read(world: &World, with_requests: bool) -> Self {
        let nodes = world.list_objects(&Node::INFO, "").map(|node| {
            let usage = world.node_usage(&node.metadata().name);
            let requested = usage.map(|usage| Amounts::from(&usage.resources)).unwrap_or_default();
            (node.clone(), with_requests.then_some(requested))
        });
        Self(nodes.collect())
    }

    /// Returns the rows, sorted by name.
    pub(super) fn rows(&self, usage: &Usage) -> Vec<Row> {
        let rows = self.0.iter().filter_map(|(node, requested)| {
            let node = node.downcast_ref::<Node>()?;
            let name = &metadata_of(node).name;
            let offered = node
                .status
                .as_ref()
                .map(|status| Resources::from_list(&status.allocatable));
            let (offered, used) = (Amounts::from(&offered.unwrap_or_default()), usage.get(name));
            let state = match of_node(node).0 {
                Health::Ok => "ready",
                Health::Waiting => "cordoned",
                Health::Trouble | Health::Done | Health::None => "notReady",
            };
            Some(Row(
                name.clone(),
                state,
                offered.milli_cpu,
                requested.map(|amounts| amounts.milli_cpu),
                used.map(|amounts| amounts.milli_cpu),
                offered.memory_mib,
                requested.map(|amounts| amounts.memory_mib),
                used.map(|amounts| amounts.memory_mib),
                requested.map(|amounts| amounts.pods),
            ))
        });
        rows.collect()
    }
}

/// Reads objects of `metrics.k8s.io`.
pub(super) fn usage(metrics: &[Box<dyn Object>]) -> Usage {
    let nodes = metrics.iter().filter_map(|object| object.downcast_ref::<NodeMetrics>());
    let entries = nodes.map(|node| {
        let used = Amounts::from(&Resources::from_list(&node.usage));
        (metadata_of(node).name.clone(), used)
    });
    entries.collect()
}

/// Returns the `NodeChanges` from the rows that were sent; `None` if there are none.
pub(super) fn changes(sent: Option<&[Row]>, rows: &[Row]) -> Option<Value> {
    let Some(sent) = sent else {
        return Some(json!({"reset": true, "set": rows, "removed": []}));
    };
    let place = |rows: &[Row], name: &str| rows.binary_search_by(|row| row.0.as_str().cmp(name)).ok();
    let is_new = |row: &&Row| place(sent, &row.0).is_none_or(|place| sent[place] != **row);
    let set: Vec<&Row> = rows.iter().filter(is_new).collect();
    let names = sent.iter().map(|row| row.0.as_str());
    let removed: Vec<&str> = names.filter(|name| place(rows, name).is_none()).collect();
    (!set.is_empty() || !removed.is_empty()).then(|| json!({"reset": false, "set": set, "removed": removed}))
}
