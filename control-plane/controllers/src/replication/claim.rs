//! Determines the pods of an owner: those that it controls and selects, and pods without a controller that it selects.

use trireme_kinds::{
    facts::{owners, pods},
    kind::metadata_of,
};
use trireme_proto::api::core::v1::Pod;
use trireme_world::{World, controller::Outcome};

use super::Replicas;
use crate::ownership;

/// Pods of an owner.
#[derive(Debug, Default)]
pub(super) struct Claim<'a> {
    /// Pods that are neither finished nor being deleted.
    pub(super) active: Vec<&'a Pod>,
    /// Failed pods that are still stored.
    pub(super) failed: Vec<&'a Pod>,
    /// Number of unfinished pods that are being deleted.
    pub(super) terminating: usize,
}

/// Classifies an owner's pods, and writes adoptions and releases. An owner that is being deleted writes neither.
pub(super) fn claim<'a, K: Replicas>(world: &'a World, owner: &'a K, closed: bool, outcome: &mut Outcome) -> Claim<'a> {
    let mut claim = Claim::default();
    let (mut released, mut adopted) = (Vec::new(), Vec::new());
    for pod in world.controlled_by::<Pod>(owners::uid_of(owner)) {
        if !closed && !owners::is_terminating(pod) && !owner.selects(&metadata_of(pod).labels) {
            released.push(pod);
        } else {
            claim.add(pod);
        }
    }
    if closed {
        return claim;
    }
    for pod in world.orphaned_pods(&metadata_of(owner).namespace, owner.required_labels()) {
        if pods::is_active(pod) && owner.selects(&metadata_of(pod).labels) {
            adopted.push(pod);
            claim.add(pod);
        }
    }
    ownership::transfer(owner, &released, &adopted, outcome);
    claim
}

impl<'a> Claim<'a> {
    fn add(&mut self, pod: &'a Pod) {
        if pods::is_active(pod) {
            self.active.push(pod);
        } else if pods::is_failed(pod) {
            self.failed.push(pod);
        } else if !pods::is_finished(pod) {
            self.terminating += 1;
        }
    }
}
