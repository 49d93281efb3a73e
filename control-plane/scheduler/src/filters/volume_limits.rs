//! Excludes nodes that cannot attach another volume of a CSI driver.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{
    facts::{pods, storage},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, Pod},
    storage::v1::CsiNode,
};
use trireme_world::World;

use super::Filter;
use crate::{class::Class, node_state::NodeState, reasons::FilterReason};

/// Limits that CSI drivers report for the node.
pub(crate) struct NodeVolumeLimits;

/// Names of volumes by driver.
pub(crate) type Attachments = BTreeMap<String, BTreeSet<String>>;

impl Filter for NodeVolumeLimits {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        if are_too_many(class.world, node, class.volumes.attachments()) {
            reasons.push(FilterReason::TooManyVolumes);
        }
    }
}

/// True if a node cannot attach these volumes besides those of the pods that the world shows there.
pub(crate) fn are_too_many(world: &World, node: &NodeState<'_>, wanted: &Attachments) -> bool {
    if wanted.is_empty() {
        return false;
    }
    let is_exceeded = |(driver, limit): (&str, usize)| {
        let Some(wanted) = wanted.get(driver) else {
            return false;
        };
        let mut attached = attached(world, node, driver);
        attached.extend(wanted);
        attached.len() > limit
    };
    limits_of(world, node.name).into_iter().any(is_exceeded)
}

/// Adds the volume to those of its CSI driver. Other volumes have no limits.
pub(crate) fn add(attachments: &mut Attachments, volume: &PersistentVolume) {
    if let Some((driver, handle)) = handle_of(volume) {
        attachments.entry(driver.clone()).or_default().insert(handle.clone());
    }
}

fn limits_of<'w>(world: &'w World, node: &str) -> Vec<(&'w str, usize)> {
    let node: Option<&CsiNode> = world.get(&ObjectKey::new("", node));
    let drivers = node
        .and_then(|node| node.spec.as_ref())
        .map_or(&[][..], |spec| &spec.drivers);
    let limits = drivers.iter().filter_map(|driver| {
        let count = driver.allocatable.as_ref()?.count?;
        Some((driver.name.as_str(), usize::try_from(count).unwrap_or(0)))
    });
    limits.collect()
}

/// Returns the volumes of a driver that the node's pods use.
fn attached<'w>(world: &'w World, node: &NodeState<'_>, driver: &str) -> BTreeSet<&'w String> {
    let running = world
        .pods_on_node(node.name)
        .filter(|pod| !pods::is_finished(pod) && !node.is_absent(pod));
    let volumes = running.flat_map(|pod: &'w Pod| world.volumes_of_pod(pod));
    let handles = volumes.filter_map(|volume| {
        let (own_driver, handle) = handle_of(volume)?;
        (own_driver == driver).then_some(handle)
    });
    handles.collect()
}

/// Returns the driver of a CSI volume, and its name there.
fn handle_of(volume: &PersistentVolume) -> Option<(&String, &String)> {
    let source = storage::volume_spec(volume).persistent_volume_source.as_ref()?;
    let csi = source.csi.as_ref()?;
    Some((&csi.driver, &csi.volume_handle))
}
