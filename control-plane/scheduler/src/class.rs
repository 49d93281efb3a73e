//! A pod as filters and scores see it.

use std::sync::Arc;

use trireme_apimachinery::deadline::Deadline;
use trireme_proto::api::core::v1::Pod;
use trireme_world::{PodRequest, World};

use super::{
    filters::{devices::PodDevices, volumes::PodVolumes},
    images::NeededImage,
    nodes::Nodes,
    profile::Profile,
};
use crate::devices::DeviceCache;

/// A pod with what decides which nodes suit it.
///
/// Nodes are judged once for all pods of a shape. It has the node selector, the affinity to nodes, the tolerations, the
/// requests, the host ports, the claims to volumes and devices, the profile, and the images that some nodes have. Filters
/// and scores may depend on nothing else of the pod.
#[derive(Debug)]
pub struct Class<'a> {
    /// The cluster.
    pub world: &'a World,
    /// The pod.
    pub pod: &'a Pod,
    /// Claims and volumes.
    pub(crate) volumes: PodVolumes<'a>,
    /// Claims to devices.
    pub(crate) devices: PodDevices<'a>,
    /// End of the attempt to schedule it.
    pub(super) deadline: Deadline,
    request: PodRequest,
    profile: Arc<Profile>,
    images: Vec<NeededImage>,
}

impl<'a> Class<'a> {
    pub(super) fn new(
        world: &'a World,
        pod: &'a Pod,
        profile: &Arc<Profile>,
        nodes: &Nodes,
        devices: &mut DeviceCache,
        deadline: Deadline,
    ) -> Self {
        Self {
            world,
            pod,
            volumes: PodVolumes::of(world, pod),
            devices: PodDevices::of(world, pod, devices, deadline),
            deadline,
            request: PodRequest::of(pod),
            profile: Arc::clone(profile),
            images: if profile.takes_turns() {
                Vec::new()
            } else {
                nodes.images_needed_by(pod)
            },
        }
    }

    /// Returns the rules by which nodes are compared for the pod.
    pub fn profile(&self) -> &Arc<Profile> {
        &self.profile
    }

    /// Returns the images that the pod needs and some nodes have.
    pub fn images(&self) -> &[NeededImage] {
        &self.images
    }

    /// Returns the resource request of the pod.
    pub fn request(&self) -> &PodRequest {
        &self.request
    }

    /// True if the pod has claims to volumes or devices.
    pub(super) fn has_claims(&self) -> bool {
        !self.volumes.are_none() || !self.devices.are_none()
    }
}
