//! Writes that bring a claim of a pod closer to its volume, or to its devices. A pod is bound when its claims need no more of them.

use trireme_kinds::{
    facts::{storage, storage::SELECTED_NODE},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::PersistentVolumeClaim,
    resource::v1::{ResourceClaim, ResourceClaimStatus},
};
use trireme_world::{World, controller::Write};

/// A write that brings a claim closer to its volume or its devices.
#[derive(Debug, Clone, PartialEq)]
pub enum ClaimStep {
    /// Reserve an existing volume for a claim.
    Reserve {
        /// The volume.
        volume: ObjectKey,
        /// The claim.
        claim: ObjectKey,
    },
    /// Ask the claim's provisioner for a volume on a node.
    Select {
        /// The claim.
        claim: ObjectKey,
        /// The node's name.
        node: String,
    },
    /// Give devices to a claim, or let another pod use those that it has.
    Allocate {
        /// The claim to devices.
        claim: ObjectKey,
        /// New status of the claim.
        status: Box<ResourceClaimStatus>,
    },
}

impl ClaimStep {
    /// Returns the claim if it is one to a volume.
    pub(crate) fn volume_claim(&self) -> Option<&ObjectKey> {
        match self {
            Self::Reserve { claim, .. } | Self::Select { claim, .. } => Some(claim),
            Self::Allocate { .. } => None,
        }
    }

    /// Returns the write, or `None` if an object is gone.
    pub(crate) fn write(&self, world: &World) -> Option<Write> {
        match self {
            Self::Reserve { volume, claim } => {
                let reserved = storage::reserve(world.get(volume)?, world.get(claim)?)?;
                Some(Write::Update(Box::new(reserved)))
            }
            Self::Select { claim, node } => {
                let mut claim = world.get::<PersistentVolumeClaim>(claim)?.clone();
                let annotations = &mut claim.metadata.get_or_insert_default().annotations;
                annotations.insert(SELECTED_NODE.into(), node.clone());
                Some(Write::Update(Box::new(claim)))
            }
            Self::Allocate { claim, status } => {
                let mut claim = world.get::<ResourceClaim>(claim)?.clone();
                claim.status = Some((**status).clone());
                Some(Write::UpdateStatus(Box::new(claim)))
            }
        }
    }
}
