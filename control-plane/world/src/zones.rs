//! Number of ready and unready nodes in each zone.
//!
//! The node lifecycle controller uses it to distinguish a failed node from a failed network. It is derived from the
//! stored nodes alone.

use std::{collections::BTreeMap, fmt};

use trireme_kinds::{facts::conditions, kind::metadata_of};
use trireme_proto::api::{core::v1::Node, meta::v1::Time};

/// Label of a node's region.
const REGION_LABEL: &str = "topology.kubernetes.io/region";
/// Label of a node's zone.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Label that excludes a node from these counts, with any value.
const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-disruption";

/// A failure domain: region and zone. Nodes without these labels form one zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Zone {
    region: String,
    zone: String,
}

/// Nodes of one zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ZoneNodes {
    /// Nodes whose `Ready` condition is `True`.
    pub ready: usize,
    /// All other nodes.
    pub unready: usize,
}

/// All zones that have nodes.
#[derive(Debug, Clone, Default)]
pub struct Zones {
    nodes: BTreeMap<Zone, ZoneNodes>,
}

impl Zone {
    /// Returns the zone of a node.
    pub fn of(node: &Node) -> Self {
        let label = |key: &str| metadata_of(node).labels.get(key).cloned().unwrap_or_default();
        Self {
            region: label(REGION_LABEL),
            zone: label(ZONE_LABEL),
        }
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.region.as_str(), self.zone.as_str()) {
            ("", zone) => formatter.write_str(zone),
            (region, "") => formatter.write_str(region),
            (region, zone) => write!(formatter, "{region}/{zone}"),
        }
    }
}

impl Zones {
    /// Applies the change of one node. With swapped arguments it reverts the change.
    pub fn update(&mut self, old: Option<&Node>, new: Option<&Node>) {
        let (old, new) = (old.and_then(counted), new.and_then(counted));
        if old == new {
            return;
        }
        if let Some((zone, is_ready)) = old
            && let Some(nodes) = self.nodes.get_mut(&zone)
        {
            let count = nodes.count_mut(is_ready);
            *count = count.saturating_sub(1);
            if *nodes == ZoneNodes::default() {
                self.nodes.remove(&zone);
            }
        }
        if let Some((zone, is_ready)) = new {
            *self.nodes.entry(zone).or_default().count_mut(is_ready) += 1;
        }
    }

    /// Returns the counts of one zone.
    pub fn nodes_of(&self, zone: &Zone) -> ZoneNodes {
        self.nodes.get(zone).copied().unwrap_or_default()
    }

    /// Returns all zones, sorted by name.
    pub fn all(&self) -> impl Iterator<Item = (&Zone, ZoneNodes)> {
        self.nodes.iter().map(|(zone, nodes)| (zone, *nodes))
    }
}

impl ZoneNodes {
    /// Returns the number of nodes.
    pub fn total(self) -> usize {
        self.ready + self.unready
    }

    fn count_mut(&mut self, is_ready: bool) -> &mut usize {
        if is_ready { &mut self.ready } else { &mut self.unready }
    }
}

/// Returns zone and readiness of a node, or `None` if it is excluded.
fn counted(node: &Node) -> Option<(Zone, bool)> {
    if metadata_of(node).labels.contains_key(EXCLUDED_LABEL) {
        return None;
    }
    Some((Zone::of(node), unready_since(node).is_none()))
}

/// Returns the time since which a node is not ready. `None` if it is ready.
pub fn unready_since(node: &Node) -> Option<Time> {
    let conditions = node.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let since = match conditions::find(conditions, "Ready") {
        Some(ready) if ready.status == "True" => return None,
        Some(ready) => ready.last_transition_time,
        None => metadata_of(node).creation_timestamp,
    };
    Some(since.unwrap_or_default())
}
