//! Decides whether pods may be evicted from an unready node, by the number of unready nodes in its zone.
//!
//! If most nodes fall silent at once, the cause is probably the network or the control plane. The rules and numbers are
//! those of Kubernetes' node lifecycle controller, except that failed zones keep their pods while most nodes are silent.

use trireme_apimachinery::limits::{
    EVICTION_SECONDS, FALLING_SILENT_PERCENT, SILENCE_JUDGEMENT_MS, SLOW_EVICTION_SECONDS, UNDISRUPTED_UNREADY_NODES,
};
use trireme_kinds::{facts::times, kind::metadata_of, object::ObjectKey};
use trireme_proto::api::{core::v1::Node, meta::v1::Time};
use trireme_world::{
    World, Zone, ZoneNodes, Zones,
    eviction_rate::{EvictionRate, is_cluster_down, pace},
    unready_since,
};

use super::{readiness, taints};

/// Decision on the pods of an unready node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// Pods may be evicted.
    Allowed,
    /// Many nodes have just stopped reporting. Pods stay until it is known how many.
    Undecided {
        /// Time of the next decision.
        until: Time,
    },
    /// It is the turn of another node of the zone until this time.
    Queued(Time),
    /// Pods must stay.
    Paused {
        /// Reason, for users.
        why: String,
        /// Time when eviction starts even if nothing changes.
        until: Option<Time>,
    },
}

impl Eviction {
    pub(super) fn is_allowed(&self) -> bool {
        *self == Self::Allowed
    }

    /// Returns the time when eviction starts even if nothing changes.
    pub(super) fn starts_at(&self) -> Option<Time> {
        match self {
            Self::Allowed => None,
            Self::Undecided { until: at } | Self::Queued(at) => Some(*at),
            Self::Paused { until, .. } => *until,
        }
    }
}

/// Decides for the node's zone.
pub(super) fn eviction_from(world: &World, node: &Node, now: Time) -> Eviction {
    if are_falling_silent(world) {
        return Eviction::Undecided {
            until: times::plus_millis(now, SILENCE_JUDGEMENT_MS),
        };
    }
    let zone = Zone::of(node);
    let why = |nodes: ZoneNodes| format!("{} of {} nodes in its zone are not ready", nodes.unready, nodes.total());
    let (why, until) = match pace(world.zones(), &zone) {
        EvictionRate::Normal if unready_since(node).is_none() => return Eviction::Allowed,
        EvictionRate::Normal => {
            let turn = turn_of(world, node, &zone, EVICTION_SECONDS, now);
            return if times::is_after(turn, now) {
                Eviction::Queued(turn)
            } else {
                Eviction::Allowed
            };
        }
        EvictionRate::ClusterDown => ("no node of the cluster is ready".to_owned(), None),
        EvictionRate::ZoneDown(nodes) => (why(nodes), None),
        EvictionRate::Slow(nodes) => {
            let turn = turn_of(world, node, &zone, SLOW_EVICTION_SECONDS, now);
            if !times::is_after(turn, now) {
                return Eviction::Allowed;
            }
            (why(nodes), Some(turn))
        }
    };
    Eviction::Paused { why, until }
}

/// True if a node's change affects the eviction rate of a zone. All unready nodes must then be reconciled.
pub(super) fn changes_pace(world: &World, old: Option<&Node>, new: Option<&Node>) -> bool {
    let after = world.zones();
    let mut before = after.clone();
    before.update(new, old);
    let kind = |zones: &Zones, zone: &Zone| std::mem::discriminant(&pace(zones, zone));
    let known = before.all().chain(after.all());
    known
        .map(|(zone, _)| zone)
        .any(|zone| kind(&before, zone) != kind(after, zone))
}

/// True if pods keep their state though their nodes are silent: no node reports, or many have just stopped, and the stored
/// conditions do not tell yet how many.
pub(super) fn is_network_suspect(world: &World) -> bool {
    are_falling_silent(world) || world.node_health.are_all_silent() || is_cluster_down(world.zones())
}

/// True if many nodes have just stopped reporting.
fn are_falling_silent(world: &World) -> bool {
    let count = world.node_health.falling_silent();
    count > UNDISRUPTED_UNREADY_NODES && count * 100 >= world.count::<Node>() * FALLING_SILENT_PERCENT
}

/// Returns the time from which pods of a node may be evicted. The nodes of a zone take turns, one in each interval, and the
/// node that has been unready for longest comes first.
fn turn_of(world: &World, node: &Node, zone: &Zone, interval_seconds: i64, now: Time) -> Time {
    // A time in the future was recorded before the clock was set back. Nothing waits for it.
    let is_future = |(since, _): &(Time, &str)| times::is_after(*since, now);
    let future = world.unready_nodes(zone).rev().take_while(is_future);
    let past = world.unready_nodes(zone).take_while(|other| !is_future(other));
    let unready = future.map(|(_, name)| (Time::default(), name)).chain(past);
    let after = |time: Option<Time>| time.map(|time| times::plus_seconds(time, interval_seconds));
    let (mut last, mut last_eviction) = (None, None);
    let mut seeks_next = taints::evicts_since(node).is_none();
    for (since, name) in unready {
        let mut turn = times::later(after(last), Some(since)).unwrap_or(since);
        let other = seeks_next
            .then(|| world.get::<Node>(&ObjectKey::new("", name)))
            .flatten();
        // A node without the condition is never evicted, so none waits for it.
        if let Some(other) = other.filter(|other| readiness::stored(other).is_some()) {
            match taints::evicts_since(other) {
                Some(time) => {
                    last_eviction = times::later(last_eviction, Some(time).filter(|time| !times::is_after(*time, now)));
                }
                // Turns that passed during a pause are not made up for.
                None => {
                    seeks_next = false;
                    turn = times::later(times::later(Some(turn), Some(now)), after(last_eviction)).unwrap_or(turn);
                }
            }
        }
        if name == metadata_of(node).name {
            return turn;
        }
        last = Some(turn);
    }
    // The node is ready.
    Time::default()
}
