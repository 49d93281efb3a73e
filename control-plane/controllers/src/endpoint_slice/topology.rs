//! Hints by the CPUs of each zone, which the annotation `service.kubernetes.io/topology-mode: Auto` asks for.
//!
//! Each zone gets endpoints in proportion to the CPUs of its nodes, and those of other zones if it has too few. There are no
//! hints if an endpoint could get 20 % more connections by them than without.

use std::collections::BTreeMap;

use trireme_kinds::{facts::conditions, kind::metadata_of};
use trireme_proto::api::{
    core::v1::{Node, Service},
    discovery::v1::{Endpoint, EndpointHints, ForZone},
};
use trireme_world::{
    World,
    controller::{EventRecord, EventType},
};

use super::endpoints::{Wanted, zone_of};

/// Annotations that ask for these hints. The first one that is there counts.
const MODES: [&str; 2] = [
    "service.kubernetes.io/topology-aware-hints",
    "service.kubernetes.io/topology-mode",
];
/// Labels of nodes that run no pods of users.
const EXCLUDED: [&str; 2] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];
/// Greatest overload of an endpoint, as a fraction.
const OVERLOAD: f64 = 0.2;

/// True if the Service asks for hints by CPUs.
pub(super) fn is_automatic(service: &Service) -> bool {
    let annotations = &metadata_of(service).annotations;
    let mode = MODES.iter().find_map(|name| annotations.get(*name));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// Returns the zone of a node and its CPUs in thousandths. `None` if the node does not count.
pub(super) fn cpus_of(node: &Node) -> Option<(Option<&String>, i64)> {
    let status = node.status.as_ref()?;
    let is_ready = conditions::find(&status.conditions, "Ready").is_some_and(|ready| ready.status == "True");
    let labels = &metadata_of(node).labels;
    if !is_ready || EXCLUDED.iter().any(|label| labels.contains_key(*label)) {
        return None;
    }
    let cpus = status.allocatable.get("cpu").and_then(|cpus| cpus.amount().ok());
    Some((zone_of(node), cpus.map_or(0, |cpus| cpus.milli_value())))
}

/// Sets the hints of all endpoints of a Service. Returns an event if that is not possible.
pub(super) fn set_hints(world: &World, service: &Service, wanted: &mut Wanted) -> Vec<EventRecord> {
    let shares = shares(world);
    let mut events = Vec::new();
    for family in ["IPv4", "IPv6"] {
        let of_family = wanted.iter_mut().filter(|(group, _)| group.address_type == family);
        let endpoints = of_family.flat_map(|(_, endpoints)| endpoints.values_mut());
        let ready = endpoints.filter(|endpoint| endpoint.conditions.is_some_and(|it| it.ready == Some(true)));
        let mut ready: Vec<&mut Endpoint> = ready.collect();
        if ready.is_empty() {
            continue;
        }
        match zones_for(&ready, &shares) {
            Ok(zones) => {
                for (endpoint, name) in ready.iter_mut().zip(zones) {
                    endpoint.hints = Some(EndpointHints {
                        for_zones: vec![ForZone { name }],
                        ..EndpointHints::default()
                    });
                }
            }
            Err(why) => {
                let message = format!("{why}, addressType: {family}");
                let reason = "TopologyAwareHintsDisabled";
                events.push(EventRecord::about(service, EventType::Warning, reason, message));
            }
        }
    }
    events
}

/// Returns the share of each zone in the CPUs of the cluster. It is empty if a node lacks its zone or CPUs.
fn shares(world: &World) -> BTreeMap<&String, f64> {
    let mut cpus: BTreeMap<&String, f64> = BTreeMap::new();
    for (zone, count) in world.list::<Node>("").filter_map(cpus_of) {
        let Some(zone) = zone.filter(|_| count > 0) else {
            return BTreeMap::new();
        };
        // A node can report any number, so a sum of integers could overflow.
        *cpus.entry(zone).or_default() += count as f64;
    }
    let total: f64 = cpus.values().sum();
    let share = |(zone, count): (_, f64)| (zone, count / total);
    cpus.into_iter().map(share).collect()
}

/// Returns the zone whose clients use each endpoint, or the reason why there is none.
fn zones_for(ready: &[&mut Endpoint], shares: &BTreeMap<&String, f64>) -> Result<Vec<String>, String> {
    let counts = format!("({} endpoints, {} zones)", ready.len(), shares.len());
    if shares.len() < 2 {
        let why = "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes";
        return Err(why.to_owned());
    }
    if shares.len() > ready.len() {
        return Err(format!("Insufficient number of endpoints {counts}"));
    }
    // Number of endpoints that each zone needs more, or has too many.
    let mut missing: BTreeMap<&String, f64> = BTreeMap::new();
    let mut needed = 0.0;
    for (zone, share) in shares {
        let desired = share * ready.len() as f64;
        let least = (desired / (1.0 + OVERLOAD)).ceil();
        needed += least;
        missing.insert(*zone, desired.max(least));
    }
    if needed > ready.len() as f64 {
        let why = "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold";
        return Err(format!("{why} {counts}"));
    }
    let mut zones = Vec::new();
    for endpoint in ready {
        let Some(zone) = &endpoint.zone else {
            return Err("One or more endpoints do not have a zone specified".to_owned());
        };
        *missing.entry(zone).or_default() -= 1.0;
        zones.push(zone.clone());
    }
    while let Some((from, to)) = next_move(&missing) {
        let (from, to) = (from.clone(), to.clone());
        let Some(moved) = zones.iter_mut().find(|zone| **zone == from) else {
            break;
        };
        moved.clone_from(&to);
        for (zone, missing) in &mut missing {
            *missing += f64::from(i8::from(**zone == from) - i8::from(**zone == to));
        }
    }
    Ok(zones)
}

/// Returns the zone that gives an endpoint away next, and the one that gets it.
fn next_move<'a>(missing: &BTreeMap<&'a String, f64>) -> Option<(&'a String, &'a String)> {
    let by_number = |one: &(&&'a String, &f64), other: &(&&'a String, &f64)| one.1.total_cmp(other.1);
    let (from, fewest) = missing.iter().min_by(by_number)?;
    let (to, most) = missing.iter().max_by(by_number)?;
    let (surplus, lack) = (-fewest, *most);
    let is_worth_it = surplus >= 0.5 && lack >= 0.5 && (surplus >= 1.0 || lack >= 1.0);
    is_worth_it.then_some((*from, *to))
}
