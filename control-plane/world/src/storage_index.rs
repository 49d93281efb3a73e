//! Indexes of claims and volumes: the pods that use a claim, the claims and volumes without a partner, and the nodes to which
//! volumes are attached.

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{
    facts::{owners, pods, storage},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
    storage::v1::VolumeAttachment,
};

use super::{Change, World};

type Keys = BTreeSet<ObjectKey>;

/// The indexes.
#[derive(Debug, Clone, Default)]
pub(super) struct StorageIndex {
    /// Pods by the claims that they use.
    pods_by_claim: BTreeMap<ObjectKey, Keys>,
    /// Volumes by the claim that they name.
    volumes_by_claim: BTreeMap<ObjectKey, Keys>,
    /// Volumes by the [location](location_of) of their data.
    volumes_by_location: BTreeMap<String, Keys>,
    unbound_claims: Keys,
    /// Volumes that name no claim.
    free_volumes: Keys,
    /// Volumes whose directories a node must remove, by node.
    volumes_to_remove: BTreeMap<String, Keys>,
    /// Attachments by the names of their volumes.
    attachments_by_volume: BTreeMap<String, Keys>,
    /// Attachments by the names of their nodes.
    attachments_by_node: BTreeMap<String, Keys>,
}

impl StorageIndex {
    /// Applies the change of one object.
    pub(super) fn update(&mut self, change: &Change) {
        if let Some((old, new)) = change.of::<Pod>() {
            let has_volumes = |pod: Option<&Pod>| pod.is_some_and(|pod| !pods::spec(pod).volumes.is_empty());
            if has_volumes(old) || has_volumes(new) {
                let keys = |pod: Option<&Pod>| pod.into_iter().flat_map(storage::claim_keys_of).collect();
                replace(&mut self.pods_by_claim, &change.key, &keys(old), keys(new));
            }
        } else if let Some((_, new)) = change.of::<PersistentVolumeClaim>() {
            let is_unbound = new.is_some_and(|claim| !storage::is_bound(claim) || storage::is_lost(claim));
            set(&mut self.unbound_claims, &change.key, is_unbound);
        } else if let Some((old, new)) = change.of::<PersistentVolume>() {
            let claims =
                |volume: Option<&PersistentVolume>| volume.and_then(storage::claim_key_of).into_iter().collect();
            replace(&mut self.volumes_by_claim, &change.key, &claims(old), claims(new));
            let locations = |volume: Option<&PersistentVolume>| volume.and_then(location_of).into_iter().collect();
            replace(
                &mut self.volumes_by_location,
                &change.key,
                &locations(old),
                locations(new),
            );
            let is_free = new.is_some_and(|volume| storage::claim_key_of(volume).is_none());
            set(&mut self.free_volumes, &change.key, is_free);
            let nodes = |volume: Option<&PersistentVolume>| {
                let node = volume.and_then(storage::node_to_remove_from);
                node.map(str::to_owned).into_iter().collect()
            };
            replace(&mut self.volumes_to_remove, &change.key, &nodes(old), nodes(new));
        } else if let Some((old, new)) = change.of::<VolumeAttachment>() {
            let volumes = |attachment: Option<&VolumeAttachment>| {
                let volume = attachment.and_then(attached_volume);
                volume.map(str::to_owned).into_iter().collect()
            };
            replace(
                &mut self.attachments_by_volume,
                &change.key,
                &volumes(old),
                volumes(new),
            );
            let nodes = |attachment: Option<&VolumeAttachment>| {
                let spec = attachment.and_then(|attachment| attachment.spec.as_ref());
                spec.map(|spec| spec.node_name.clone()).into_iter().collect()
            };
            replace(&mut self.attachments_by_node, &change.key, &nodes(old), nodes(new));
        }
    }
}

/// Returns the name of the volume that an attachment is for.
pub fn attached_volume(attachment: &VolumeAttachment) -> Option<&str> {
    let source = attachment.spec.as_ref()?.source.as_ref()?;
    source.persistent_volume_name.as_deref()
}

/// Returns the disk of a CSI driver, or the local directory, that holds a volume's data.
fn location_of(volume: &PersistentVolume) -> Option<String> {
    let disk = storage::csi_source(volume).map(storage::name_on_node);
    disk.or_else(|| storage::local_directory(volume).map(str::to_owned))
}

fn set(keys: &mut Keys, key: &ObjectKey, is_member: bool) {
    if is_member {
        keys.insert(key.clone());
    } else {
        keys.remove(key);
    }
}

/// Moves `key` from its old groups to its new ones.
fn replace<G: Ord>(groups: &mut BTreeMap<G, Keys>, key: &ObjectKey, old: &BTreeSet<G>, new: BTreeSet<G>) {
    for group in old.difference(&new) {
        if let Some(keys) = groups.get_mut(group) {
            keys.remove(key);
            if keys.is_empty() {
                groups.remove(group);
            }
        }
    }
    for group in new {
        if !old.contains(&group) {
            groups.entry(group).or_default().insert(key.clone());
        }
    }
}

impl World {
    /// Returns the pods that use a claim, sorted by key.
    pub fn pods_using_claim<'a>(&'a self, claim: &ObjectKey) -> impl Iterator<Item = &'a Pod> {
        let pods = self.storage.pods_by_claim.get(claim);
        pods.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// Returns the volumes that name a claim, sorted by name.
    pub fn volumes_of_claim<'a>(&'a self, claim: &ObjectKey) -> impl Iterator<Item = &'a PersistentVolume> {
        let volumes = self.storage.volumes_by_claim.get(claim);
        volumes.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// Returns the claims that are not bound or have lost their volume, sorted by key.
    pub fn unbound_claims(&self) -> impl Iterator<Item = &PersistentVolumeClaim> {
        self.storage.unbound_claims.iter().filter_map(|key| self.get(key))
    }

    /// Returns the volumes that name no claim, sorted by name.
    pub fn free_volumes(&self) -> impl Iterator<Item = &PersistentVolume> {
        self.storage.free_volumes.iter().filter_map(|key| self.get(key))
    }

    /// Returns the other volumes with the same disk of a CSI driver, or the same local directory, sorted by name.
    pub fn twins_of<'a>(&'a self, volume: &PersistentVolume) -> impl Iterator<Item = &'a PersistentVolume> {
        let own = owners::key_of(volume);
        let volumes = location_of(volume).and_then(|location| self.storage.volumes_by_location.get(&location));
        let others = volumes.into_iter().flatten().filter(move |key| **key != own);
        others.filter_map(|key| self.get(key))
    }

    /// Returns the volumes whose directories a node must remove, sorted by name. A directory that another volume names stays.
    pub fn volumes_to_remove<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a PersistentVolume> {
        let volumes = self.storage.volumes_to_remove.get(node);
        let volumes = volumes
            .into_iter()
            .flatten()
            .filter_map(|key| self.get::<PersistentVolume>(key));
        volumes.filter(|volume| self.twins_of(volume).next().is_none())
    }

    /// Returns the attachments of a volume, sorted by name.
    pub fn attachments_of_volume(&self, volume: &str) -> impl Iterator<Item = &VolumeAttachment> {
        let attachments = self.storage.attachments_by_volume.get(volume);
        attachments.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// Returns the attachments to a node, sorted by name.
    pub fn attachments_on_node(&self, node: &str) -> impl Iterator<Item = &VolumeAttachment> {
        let attachments = self.storage.attachments_by_node.get(node);
        attachments.into_iter().flatten().filter_map(|key| self.get(key))
    }

    /// Returns the volume that a claim is bound to. `None` if it is not bound, or if the volume is missing or bound to
    /// another claim.
    pub fn volume_of(&self, claim: &PersistentVolumeClaim) -> Option<&PersistentVolume> {
        let name = storage::claim_spec(claim).volume_name.as_str();
        let volume = self
            .get(&ObjectKey::new("", name))
            .filter(|_| storage::is_bound(claim))?;
        storage::are_bound(volume, claim).then_some(volume)
    }

    /// Returns the bound volumes that a pod uses. A claim that was made for another pod is left out.
    pub fn volumes_of_pod<'a>(&'a self, pod: &'a Pod) -> impl Iterator<Item = &'a PersistentVolume> {
        let namespace = owners::key_of(pod).namespace;
        storage::claims_of(pod).filter_map(move |used| {
            let claim: &PersistentVolumeClaim = self.get(&ObjectKey::new(namespace.as_str(), used.claim))?;
            let may_use = !used.is_ephemeral || storage::is_made_for(claim, pod);
            self.volume_of(claim).filter(|_| may_use)
        })
    }
}
