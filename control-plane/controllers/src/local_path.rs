//! Makes and deletes the volumes of the class `local-path`. Agents make and remove the directories.
//!
//! Keys are claims, and volumes, which have no namespace. [`storage::local_path`](trireme_world::storage::local_path) describes the
//! steps.

use std::collections::BTreeSet;

use trireme_admission::node_registration::VOLUME_DIRECTORY;
use trireme_kinds::{
    facts::{
        owners, storage,
        storage::{LOCAL_VOLUME_DIRECTORY, LOCAL_VOLUME_NODE, SELECTED_NODE},
    },
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, PersistentVolume, PersistentVolumeClaim},
    storage::v1::StorageClass,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
    storage::{local_path, matching},
};

/// The provisioner.
pub(crate) struct LocalPathProvisioner;

impl Controller for LocalPathProvisioner {
    fn name(&self) -> &'static str {
        "local-path-provisioner"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<PersistentVolumeClaim>().is_some() {
            keys.insert(change.key.clone());
            keys.extend(world.volumes_of_claim(&change.key).map(owners::key_of));
        } else if let Some((old, new)) = change.of::<PersistentVolume>() {
            if [old, new].into_iter().flatten().any(is_ours) {
                keys.insert(change.key.clone());
            }
            if let Some(copy) = new.filter(|volume| old.is_none() && storage::local_directory(volume).is_some()) {
                keys.extend(world.twins_of(copy).map(owners::key_of));
            }
            if new.is_none() {
                // The claim may still need one.
                keys.extend(old.and_then(storage::claim_key_of));
            }
        } else if change.of::<StorageClass>().is_some() {
            let of_class = |claim: &&PersistentVolumeClaim| matching::class_name(claim) == change.key.name;
            keys.extend(world.unbound_claims().filter(of_class).map(owners::key_of));
        } else if change
            .of::<Node>()
            .is_some_and(|(old, new)| old.is_none() || new.is_none())
        {
            keys.extend(world.volumes_to_remove(&change.key.name).map(owners::key_of));
            let of_node = |claim: &&PersistentVolumeClaim| selected_node(claim) == Some(&change.key.name);
            keys.extend(world.unbound_claims().filter(of_node).map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let volumes = world.list::<PersistentVolume>("").filter(|volume| is_ours(volume));
        volumes
            .map(owners::key_of)
            .chain(world.unbound_claims().map(owners::key_of))
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let outcome = if key.namespace.is_empty() {
            let volume = world.get::<PersistentVolume>(key).filter(|volume| is_ours(volume));
            volume.map(|volume| reclaim(world, volume))
        } else {
            world.get(key).map(|claim| provision(world, claim))
        };
        outcome.unwrap_or_default()
    }
}

fn is_ours(volume: &PersistentVolume) -> bool {
    metadata_of(volume).annotations.contains_key(LOCAL_VOLUME_NODE)
}

fn selected_node(claim: &PersistentVolumeClaim) -> Option<&String> {
    metadata_of(claim).annotations.get(SELECTED_NODE)
}

/// Makes the volume of a claim once the scheduler has chosen the node. If the node is gone, the scheduler chooses again.
fn provision(world: &World, claim: &PersistentVolumeClaim) -> Outcome {
    let mut outcome = Outcome::default();
    let class = matching::class_of(world, claim).filter(|class| class.provisioner == local_path::PROVISIONER);
    let is_open = !owners::is_terminating(claim)
        && storage::claim_spec(claim).volume_name.is_empty()
        && matching::reserved_volume(world, claim).is_none();
    let Some(class) = class.filter(|_| is_open) else {
        return outcome;
    };
    if local_path::refusal(claim, class).is_some() {
        // The binder tells why.
        return outcome;
    }
    let node = selected_node(claim).and_then(|node| world.get::<Node>(&ObjectKey::new("", node.as_str())));
    if let Some(node) = node {
        let volume = local_path::volume(claim, class, node);
        let message = format!("Successfully provisioned volume {}", metadata_of(&volume).name);
        let event = EventRecord::about(claim, EventType::Normal, "ProvisioningSucceeded", message);
        outcome.events.push(event);
        outcome.writes.push(Write::Create(Box::new(volume)));
    }
    outcome
}

/// Deletes a released volume. Then the node's agent removes the directory, and the registry the finalizer.
fn reclaim(world: &World, volume: &PersistentVolume) -> Outcome {
    let mut outcome = Outcome::default();
    let meta = metadata_of(volume);
    let is_kept = storage::keeps_data(volume);
    if !owners::is_terminating(volume) {
        let is_released = storage::volume_phase(volume) == "Released";
        if is_released && !is_kept && is_abandoned(world, volume) {
            outcome.writes.push(Write::delete(volume));
        } else if is_released && is_kept && storage::volume_spec(volume).persistent_volume_reclaim_policy == "Delete" {
            let message = "the directory was made for another volume; delete this volume and its data by hand";
            outcome.events.push(EventRecord::about(
                volume,
                EventType::Warning,
                "VolumeFailedDelete",
                message,
            ));
        }
        return outcome;
    }
    let holds = meta
        .finalizers
        .iter()
        .any(|finalizer| finalizer == LOCAL_VOLUME_DIRECTORY);
    let is_pending = || storage::node_to_remove_from(volume).is_none_or(|node| has_agent(world, node));
    let has_copy = world.twins_of(volume).next().is_some();
    if holds && (is_kept || has_copy || !is_pending()) {
        let mut released = volume.clone();
        let finalizers = &mut released.metadata.get_or_insert_default().finalizers;
        finalizers.retain(|finalizer| finalizer != LOCAL_VOLUME_DIRECTORY);
        outcome.writes.push(Write::UpdateMetadata(Box::new(released)));
    }
    outcome
}

/// True if the volume names a claim that is gone or has another volume. The phase `Released` does not prove that: it is
/// outdated for a moment after an administrator has freed the volume, or given it to another claim.
fn is_abandoned(world: &World, volume: &PersistentVolume) -> bool {
    let reference = storage::volume_spec(volume).claim_ref.as_ref();
    let Some(reference) = reference.filter(|reference| !reference.uid.is_empty()) else {
        return false;
    };
    let key = ObjectKey::new(reference.namespace.as_str(), reference.name.as_str());
    let may_use_it = |claim: &PersistentVolumeClaim| {
        let chosen = &storage::claim_spec(claim).volume_name;
        owners::uid_of(claim) == reference.uid && (chosen.is_empty() || *chosen == metadata_of(volume).name)
    };
    !world.is_unreadable(&PersistentVolumeClaim::INFO, &key) && !world.get(&key).is_some_and(may_use_it)
}

/// True if an agent will remove the directory. Deleting a Node says that its machine is gone with its data.
fn has_agent(world: &World, node: &str) -> bool {
    let key = ObjectKey::new("", node);
    match world.get::<Node>(&key) {
        Some(node) => metadata_of(node).annotations.contains_key(VOLUME_DIRECTORY),
        None => world.is_unreadable(&Node::INFO, &key),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::json::decode_value;

    use super::*;

    #[test]
    fn a_released_volume_stays_if_it_was_freed_or_given_to_another_claim() {
        let mut world = World::new();
        let claim = json!({"metadata": {"namespace": "default", "name": "new", "uid": "2"}, "spec": {}});
        let claim = decode_value::<PersistentVolumeClaim>(&claim).unwrap().value;
        world.apply(trireme_world::Mutation::Put(std::sync::Arc::new(claim)), 1);
        for (reference, deletes) in [
            (json!({"namespace": "default", "name": "old", "uid": "1"}), 1),
            (json!({"namespace": "default", "name": "new", "uid": "1"}), 1),
            (json!({"namespace": "default", "name": "new", "uid": "2"}), 0),
            (json!({"namespace": "default", "name": "next"}), 0),
            (json!({}), 0),
        ] {
            let volume = json!({
                "metadata": {"name": "data"},
                "spec": {"persistentVolumeReclaimPolicy": "Delete", "claimRef": reference},
                "status": {"phase": "Released"},
            });
            let volume = decode_value::<PersistentVolume>(&volume).unwrap().value;
            assert_eq!(reclaim(&world, &volume).writes.len(), deletes, "{reference}");
        }
    }
}
