//! Finds unready nodes and pod ranges without a scan of all nodes, which each node that joins would repeat.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use trireme_kinds::{
    facts::{owners, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Node, meta::v1::Time};

use super::zones::{Zone, unready_since};

/// Time since which a node is not ready, in seconds and nanoseconds, and its name.
type Unready = ((i64, i32), String);

/// Indexes that follow the stored nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeIndex {
    unready: BTreeMap<Zone, BTreeSet<Unready>>,
    /// Pod ranges with their nodes. After an import, two nodes can have the same one.
    pod_ranges: BTreeSet<(IpNet, ObjectKey)>,
}

impl NodeIndex {
    /// Applies the change of one node.
    pub(super) fn update(&mut self, old: Option<&Node>, new: Option<&Node>) {
        if let Some(old) = old {
            if let Some((zone, entry)) = unready(old)
                && let Some(nodes) = self.unready.get_mut(&zone)
            {
                nodes.remove(&entry);
                if nodes.is_empty() {
                    self.unready.remove(&zone);
                }
            }
            for entry in pod_ranges(old) {
                self.pod_ranges.remove(&entry);
            }
        }
        if let Some(new) = new {
            if let Some((zone, entry)) = unready(new) {
                self.unready.entry(zone).or_default().insert(entry);
            }
            self.pod_ranges.extend(pod_ranges(new));
        }
    }

    pub(super) fn unready(&self, zone: &Zone) -> impl DoubleEndedIterator<Item = (Time, &str)> {
        let nodes = self.unready.get(zone).into_iter().flatten();
        nodes.map(|&((seconds, nanos), ref name)| (Time { seconds, nanos }, name.as_str()))
    }

    pub(super) fn last_pod_range(&self, range: &IpNet) -> Option<IpNet> {
        let end = (IpNet::from(range.broadcast()), ObjectKey::new("", ""));
        self.pod_ranges.range(..end).next_back().map(|(last, _)| *last)
    }
}

fn unready(node: &Node) -> Option<(Zone, Unready)> {
    let since = times::order(unready_since(node)?);
    Some((Zone::of(node), (since, metadata_of(node).name.clone())))
}

fn pod_ranges(node: &Node) -> impl Iterator<Item = (IpNet, ObjectKey)> {
    let texts = node.spec.iter().flat_map(|spec| &spec.pod_cidrs);
    texts.filter_map(|text| Some((text.parse().ok()?, owners::key_of(node))))
}
