//! Eviction rate of a zone, from the share of its nodes that are not ready.

use trireme_apimachinery::limits::{DISRUPTED_ZONE_PERCENT, LARGE_ZONE_NODES, UNDISRUPTED_UNREADY_NODES};

use crate::{Zone, ZoneNodes, Zones};

/// Eviction rate for the unready nodes of a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionRate {
    /// One node after the other, in short intervals.
    Normal,
    /// One node after the other, in long intervals.
    Slow(ZoneNodes),
    /// No eviction: too many nodes of the zone are unready.
    ZoneDown(ZoneNodes),
    /// No eviction: no node of the cluster is ready.
    ClusterDown,
}

/// Says why pods stay on nodes that are not ready. Returns `None` if they are evicted everywhere.
pub fn paused_evictions(zones: &Zones) -> Option<String> {
    if is_cluster_down(zones) {
        return Some("no node of the cluster is ready".to_owned());
    }
    let disrupted = zones
        .all()
        .filter(|(zone, _)| pace(zones, zone) != EvictionRate::Normal);
    let whys = disrupted.map(|(zone, nodes)| {
        let (unready, total, zone) = (nodes.unready, nodes.total(), zone.to_string());
        let place = if zone.is_empty() { "the cluster" } else { &zone };
        format!("{unready} of {total} nodes in {place} are not ready")
    });
    let whys: Vec<String> = whys.collect();
    (!whys.is_empty()).then(|| whys.join(", "))
}

/// True if no node of the cluster is ready.
pub fn is_cluster_down(zones: &Zones) -> bool {
    let mut all = zones.all().peekable();
    all.peek().is_some() && all.all(|(_, nodes)| nodes.ready == 0)
}

/// Returns the eviction rate of a zone.
pub fn pace(zones: &Zones, zone: &Zone) -> EvictionRate {
    if is_cluster_down(zones) {
        return EvictionRate::ClusterDown;
    }
    let nodes = zones.nodes_of(zone);
    // A zone without any ready node has failed. Other zones should take its pods, unless most of the cluster is silent.
    let judged = if nodes.ready > 0 {
        nodes
    } else {
        zones.all().fold(ZoneNodes::default(), |sum, (_, nodes)| ZoneNodes {
            ready: sum.ready + nodes.ready,
            unready: sum.unready + nodes.unready,
        })
    };
    let is_disrupted =
        judged.unready > UNDISRUPTED_UNREADY_NODES && judged.unready * 100 >= judged.total() * DISRUPTED_ZONE_PERCENT;
    match (is_disrupted, nodes.total() > LARGE_ZONE_NODES) {
        (false, _) => EvictionRate::Normal,
        (true, true) => EvictionRate::Slow(nodes),
        (true, false) => EvictionRate::ZoneDown(nodes),
    }
}
