//! Context for validating a container.

use std::collections::{BTreeMap, BTreeSet};

use trireme_proto::api::core::v1::{PodSpec, Volume, VolumeSource};

/// Owner of the pod spec. Templates may omit fields that are set later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// A pod.
    Pod,
    /// A pod template.
    Template,
}

/// Properties of the pod that its containers refer to.
#[derive(Debug)]
pub(super) struct Place<'a> {
    /// Pod spec.
    pub(super) spec: &'a PodSpec,
    /// Owner of the spec.
    pub(super) owner: Owner,
    /// Volumes by name.
    pub(super) volumes: BTreeMap<&'a str, &'a VolumeSource>,
    /// Names of resource claims.
    pub(super) claims: BTreeSet<&'a str>,
}

impl<'a> Place<'a> {
    /// Collects the properties of a pod.
    pub(super) fn new(spec: &'a PodSpec, owner: Owner) -> Self {
        let named = |volume: &'a Volume| Some((volume.name.as_str(), volume.volume_source.as_ref()?));
        Self {
            spec,
            owner,
            volumes: spec.volumes.iter().filter_map(named).collect(),
            claims: spec.resource_claims.iter().map(|claim| claim.name.as_str()).collect(),
        }
    }

    /// Returns the pod's operating system, if it is set.
    pub(super) fn os(&self) -> Option<&'a str> {
        self.spec.os.as_ref().map(|os| os.name.as_str())
    }
}
