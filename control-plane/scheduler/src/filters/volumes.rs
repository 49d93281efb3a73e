//! Excludes nodes that cannot reach a pod's volumes, and finds volumes for claims that wait for their first pod.
//!
//! A pod is bound when all its claims are. Before that, the pass chooses a node and proposes [steps](ClaimStep): it
//! reserves an existing volume, or asks the claim's provisioner for one by the annotation
//! `volume.kubernetes.io/selected-node`. Later passes choose the same node and keep room there. If that node is deleted,
//! they choose another one.

use std::collections::BTreeMap;

use trireme_kinds::{
    facts::{
        owners, pods, selectors, storage,
        storage::{ClaimUse, SELECTED_NODE},
    },
    kind::metadata_of,
    object::ObjectKey,
    persistent_volume_claim::requested_size,
    validation::quantities,
};
use trireme_proto::api::{
    core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, TopologySelectorLabelRequirement},
    storage::v1::{CsiDriver, CsiStorageCapacity, StorageClass},
};
use trireme_world::{
    World,
    storage::{local_path, matching, matching::NO_PROVISIONER},
};

use super::{
    Filter,
    volume_limits::{self, Attachments},
};
use crate::{claim_steps::ClaimStep, class::Class, node_state::NodeState, reasons::FilterReason};

/// Access mode of a claim that only one pod may use.
const ONE_POD: &str = "ReadWriteOncePod";
/// Labels that tie a volume to a zone or region. A value can list several, separated by `__`.
const ZONE_LABELS: [&str; 4] = [
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];

/// Claims that are missing, or must be bound before the pod can get a node.
pub(crate) struct PodClaims;
/// Zones of the pod's volumes.
pub(crate) struct VolumeZone;
/// Node affinity of the pod's volumes, and volumes for its waiting claims.
pub(crate) struct VolumeBinding;
/// Claims that only one pod may use.
pub(crate) struct VolumeRestrictions;

/// Claims and volumes of a pod.
#[derive(Debug, Default)]
pub(crate) struct PodVolumes<'w> {
    /// Reason why the pod cannot get any node.
    problem: Option<String>,
    /// Volumes of bound claims.
    bound: Vec<&'w PersistentVolume>,
    /// Volumes that the pod's node must attach. Those of waiting claims have the names of the claims.
    attachments: Attachments,
    /// Claims that get their volume together with the pod's node.
    waiting: Vec<WaitingClaim<'w>>,
    /// Claims that only this pod may use.
    exclusive: Vec<ObjectKey>,
    /// Other pods that use one of them.
    users: Vec<&'w Pod>,
}

#[derive(Debug)]
struct WaitingClaim<'w> {
    claim: &'w PersistentVolumeClaim,
    class: &'w StorageClass,
    /// Volume that names the claim already.
    reserved: Option<&'w PersistentVolume>,
    /// Existing node that an earlier pass chose.
    selected: Option<&'w str>,
    /// Other volumes that fit, the smallest first.
    candidates: Vec<&'w PersistentVolume>,
    /// Storage with room for a new volume. `None` if the driver does not report its capacity.
    roomy: Option<Vec<&'w CsiStorageCapacity>>,
}

impl<'w> PodVolumes<'w> {
    /// Returns the claims and volumes of a pod.
    pub(crate) fn of(world: &'w World, pod: &'w Pod) -> Self {
        let mut volumes = Self::default();
        for used in storage::claims_of(pod) {
            if let Err(problem) = volumes.add(world, pod, &used) {
                volumes.problem = Some(problem);
                break;
            }
        }
        volumes
    }

    fn add(&mut self, world: &'w World, pod: &Pod, used: &ClaimUse<'_>) -> Result<(), String> {
        let (name, pod_key) = (&*used.claim, owners::key_of(pod));
        let key = ObjectKey::new(pod_key.namespace.as_str(), name);
        let claim: &PersistentVolumeClaim = world.get(&key).ok_or_else(|| {
            if used.is_ephemeral {
                format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}")
            } else {
                format!("persistentvolumeclaim {name:?} not found")
            }
        })?;
        if self.waiting.iter().any(|waiting| std::ptr::eq(waiting.claim, claim)) {
            // Two volumes of the pod use the same claim.
            return Ok(());
        }
        let spec = storage::claim_spec(claim);
        let lost = || {
            let volume = &spec.volume_name;
            format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}")
        };
        if storage::is_lost(claim) {
            return Err(lost());
        }
        if owners::is_terminating(claim) {
            return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
        }
        if used.is_ephemeral && !storage::is_made_for(claim, pod) {
            return Err(format!(
                "PVC {key} was not created for pod {pod_key} (pod is not owner)"
            ));
        }
        if spec.access_modes.iter().any(|mode| mode == ONE_POD) {
            let uses_it = |user: &&Pod| pods::is_bound(user) && !pods::is_finished(user);
            self.users.extend(world.pods_using_claim(&key).filter(uses_it));
            self.exclusive.push(key);
        }
        if storage::is_bound(claim) {
            let volume = world.volume_of(claim).ok_or_else(lost)?;
            volume_limits::add(&mut self.attachments, volume);
            self.bound.push(volume);
            return Ok(());
        }
        let class = matching::class_of(world, claim).filter(|class| matching::waits_for_pod(Some(class)));
        let class = class.filter(|_| spec.volume_name.is_empty());
        let class = class.ok_or("pod has unbound immediate PersistentVolumeClaims")?;
        let of_driver = self.attachments.entry(class.provisioner.clone()).or_default();
        of_driver.insert(owners::key_of(claim).to_string());
        self.waiting.push(WaitingClaim {
            claim,
            class,
            roomy: storage_with_room(world, claim, class),
            reserved: matching::reserved_volume(world, claim),
            selected: selected_node(world, claim),
            candidates: matching::free_volumes_for(world, claim),
        });
        Ok(())
    }

    /// True if the pod has no claims to volumes.
    pub(crate) fn are_none(&self) -> bool {
        self.problem.is_none() && self.bound.is_empty() && self.waiting.is_empty()
    }

    /// True if the pod can be bound as soon as it has a node.
    pub(crate) fn are_bound(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the volumes that the pod's node must attach, by driver.
    pub(crate) fn attachments(&self) -> &Attachments {
        &self.attachments
    }

    /// Returns the claims that only this pod may use.
    pub(crate) fn exclusive(&self) -> &[ObjectKey] {
        &self.exclusive
    }

    /// Returns the steps that give every waiting claim a volume on the node, or `None` if one cannot have any. `taken` are
    /// the steps for other pods in this pass.
    pub(crate) fn steps(&self, node: &NodeState<'_>, taken: &[&[ClaimStep]]) -> Option<Vec<ClaimStep>> {
        let mut steps = Vec::new();
        for waiting in &self.waiting {
            let next = waiting.steps(node, taken, &steps)?;
            steps.extend(next);
        }
        Some(steps)
    }
}

impl WaitingClaim<'_> {
    /// Returns the claim's next step towards a volume on the node; none if it only has to wait. `None` means that it cannot
    /// have a volume there. `taken` are the steps for other pods in this pass, and `own` those for other claims of the pod.
    fn steps(&self, node: &NodeState<'_>, taken: &[&[ClaimStep]], own: &[ClaimStep]) -> Option<Vec<ClaimStep>> {
        let taken = || taken.iter().copied().flatten().chain(own);
        let claim = owners::key_of(self.claim);
        if let Some(step) = taken().find(|step| step.volume_claim() == Some(&claim)) {
            // Another pod uses the claim, too, and has decided where its volume is.
            return self.is_reached(node, step).then(Vec::new);
        }
        if let Some(volume) = self.reserved {
            return reaches(node, volume).then(Vec::new);
        }
        if let Some(selected) = self.selected {
            return (selected == node.name).then(Vec::new);
        }
        let is_free = |volume: &PersistentVolume| {
            let name = &metadata_of(volume).name;
            !taken().any(|step| matches!(step, ClaimStep::Reserve { volume, .. } if volume.name == *name))
        };
        let mut candidates = self.candidates.iter();
        if let Some(volume) = candidates.find(|volume| reaches(node, volume) && is_free(volume)) {
            let volume = owners::key_of(*volume);
            return Some(vec![ClaimStep::Reserve { volume, claim }]);
        }
        let select = |node: &str| ClaimStep::Select {
            claim,
            node: node.to_owned(),
        };
        self.can_be_made(node).then(|| vec![select(node.name)])
    }

    /// True if the node reaches the volume that a step of another pod gives to the claim.
    fn is_reached(&self, node: &NodeState<'_>, step: &ClaimStep) -> bool {
        match step {
            ClaimStep::Select { node: selected, .. } => selected == node.name,
            ClaimStep::Reserve { volume, .. } => {
                let mut candidates = self.candidates.iter();
                candidates.any(|candidate| owners::key_of(*candidate) == *volume && reaches(node, candidate))
            }
            // An `Allocate` step gives devices, not volumes.
            ClaimStep::Allocate { .. } => false,
        }
    }

    /// True if the class's provisioner can make a volume for the node.
    fn can_be_made(&self, node: &NodeState<'_>) -> bool {
        let is_refused = match self.class.provisioner.as_str() {
            NO_PROVISIONER => true,
            local_path::PROVISIONER => local_path::refusal(self.claim, self.class).is_some(),
            _ => false,
        };
        let matches = |wanted: &TopologySelectorLabelRequirement| {
            let value = node.labels.get(&wanted.key);
            value.is_some_and(|value| wanted.values.contains(value))
        };
        let topologies = &self.class.allowed_topologies;
        let is_allowed = topologies.is_empty()
            || topologies
                .iter()
                .any(|term| term.match_label_expressions.iter().all(matches));
        is_allowed && !is_refused && self.has_room(node)
    }

    /// True if storage that the node reaches has room for a new volume.
    fn has_room(&self, node: &NodeState<'_>) -> bool {
        let reaches = |capacity: &&CsiStorageCapacity| {
            let topology = capacity.node_topology.as_ref();
            topology.is_some_and(|topology| selectors::matches(topology, node.labels))
        };
        self.roomy.as_ref().is_none_or(|roomy| roomy.iter().any(reaches))
    }
}

/// Returns the storage of a class that has room for a claim. `None` if the driver does not report its capacity.
fn storage_with_room<'w>(
    world: &'w World,
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Option<Vec<&'w CsiStorageCapacity>> {
    let driver = world.get::<CsiDriver>(&ObjectKey::new("", class.provisioner.as_str()))?;
    driver
        .spec
        .as_ref()
        .filter(|spec| spec.storage_capacity == Some(true))?;
    let size = requested_size(claim)?;
    let has_room = |capacity: &&CsiStorageCapacity| {
        let limit = capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref());
        capacity.storage_class_name == metadata_of(class).name
            && limit.is_some_and(|limit| quantities::compare(limit, size).is_ge())
    };
    Some(world.list::<CsiStorageCapacity>("").filter(has_room).collect())
}

/// Returns the node that an earlier pass chose for the claim, if it still exists.
fn selected_node<'w>(world: &World, claim: &'w PersistentVolumeClaim) -> Option<&'w str> {
    let name = metadata_of(claim).annotations.get(SELECTED_NODE)?;
    world.get::<Node>(&ObjectKey::new("", name.as_str()))?;
    Some(name)
}

fn reaches(node: &NodeState<'_>, volume: &PersistentVolume) -> bool {
    storage::allows_node(volume, node.name, node.labels)
}

fn is_in_zone(labels: &BTreeMap<String, String>, volume: &PersistentVolume) -> bool {
    let of_volume = &metadata_of(volume).labels;
    // An old volume has the former labels, which nodes no longer get.
    let successors = ZONE_LABELS[..2].iter().cycle();
    ZONE_LABELS.iter().zip(successors).all(|(label, successor)| {
        let allowed = of_volume.get(*label);
        allowed.is_none_or(|allowed| {
            labels
                .get(*label)
                .or_else(|| labels.get(*successor))
                .is_some_and(|own| allowed.split("__").any(|zone| zone == own))
        })
    })
}

impl Filter for PodClaims {
    fn check(&self, class: &Class<'_>, _node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        let problem = class.volumes.problem.clone();
        reasons.extend(problem.map(|message| FilterReason::Claims { message }));
    }
}

impl Filter for VolumeZone {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        // A cluster of one zone may leave out the labels.
        let has_zone = || ZONE_LABELS.iter().any(|label| node.labels.contains_key(*label));
        let mut volumes = class.volumes.bound.iter();
        if volumes.any(|volume| !is_in_zone(node.labels, volume)) && has_zone() {
            reasons.push(FilterReason::VolumeZone);
        }
    }
}

impl Filter for VolumeBinding {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        if class.volumes.bound.iter().any(|volume| !reaches(node, volume)) {
            reasons.push(FilterReason::VolumeNodeAffinity);
        }
        if class.volumes.steps(node, &[]).is_none() {
            let is_full = class.volumes.waiting.iter().any(|waiting| !waiting.has_room(node));
            reasons.push(if is_full {
                FilterReason::NotEnoughStorage
            } else {
                FilterReason::NoVolumeToBind
            });
        }
    }
}

impl Filter for VolumeRestrictions {
    fn check(&self, class: &Class<'_>, node: &NodeState<'_>, reasons: &mut Vec<FilterReason>) {
        if class.volumes.users.iter().any(|user| !node.is_absent(user)) {
            reasons.push(FilterReason::ClaimInUse);
        }
    }
}

#[cfg(test)]
#[test]
fn a_volume_with_the_former_label_fits_its_zone() {
    let mut volume = PersistentVolume::default();
    volume.metadata.get_or_insert_default().labels = [(ZONE_LABELS[2].to_owned(), "a__b".to_owned())].into();
    for (label, zone, fits) in [(0, "b", true), (0, "c", false), (1, "b", false), (2, "a", true)] {
        let labels = [(ZONE_LABELS[label].to_owned(), zone.to_owned())].into();
        assert_eq!(is_in_zone(&labels, &volume), fits, "{label} {zone}");
    }
}
