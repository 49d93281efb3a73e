//! Makes the claims of ephemeral volumes. Each is named `<pod>-<volume>`, owned by the pod, and deleted with it.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, pods, storage, storage::ClaimUse},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{PersistentVolumeClaim, Pod},
    meta::v1::ObjectMeta,
};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, Write},
};

/// Controller of ephemeral volumes. Keys are pods.
pub struct EphemeralVolumeController;

impl Controller for EphemeralVolumeController {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, Some(new))) = change.of::<Pod>() {
            if old.is_none() && has_ephemeral_volumes(new) {
                keys.insert(change.key.clone());
            }
        } else if change.of::<PersistentVolumeClaim>().is_some() && change.new.is_none() {
            let users = world.pods_using_claim(&change.key);
            keys.extend(users.filter(|pod| has_ephemeral_volumes(pod)).map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let pods = world.list::<Pod>("").filter(|pod| has_ephemeral_volumes(pod));
        pods.map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(pod) = world.get::<Pod>(key).filter(|pod| pods::is_active(pod)) else {
            return outcome;
        };
        if world.is_namespace_closed(&key.namespace) {
            return outcome;
        }
        for used in storage::claims_of(pod).filter(|used| used.is_ephemeral) {
            let claim_key = ObjectKey::new(key.namespace.as_str(), &*used.claim);
            match world.get::<PersistentVolumeClaim>(&claim_key) {
                None => outcome.writes.push(Write::Create(Box::new(claim_for(pod, &used)))),
                Some(claim) if storage::is_made_for(claim, pod) => {}
                Some(_) => {
                    let why = format!("PVC {claim_key} was not created for pod {key} (pod is not owner)");
                    outcome.events.push(failure(pod, &used.volume.name, &why));
                }
            }
        }
        outcome
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let pod = world.get::<Pod>(key).filter(|_| refusal.action == Action::Create);
        let used = pod.and_then(|pod| storage::claims_of(pod).find(|used| used.claim == refusal.name.as_str()));
        if let (Some(pod), Some(used)) = (pod, used) {
            let why = format!("create PVC {}: {}", refusal.name, refusal.message);
            outcome.events.push(failure(pod, &used.volume.name, &why));
        }
        outcome
    }
}

fn has_ephemeral_volumes(pod: &Pod) -> bool {
    storage::claims_of(pod).any(|used| used.is_ephemeral)
}

fn failure(pod: &Pod, volume: &str, why: &str) -> EventRecord {
    let message = format!("ephemeral volume {volume}: {why}");
    EventRecord::about(pod, EventType::Warning, "FailedBinding", message)
}

fn claim_for(pod: &Pod, used: &ClaimUse<'_>) -> PersistentVolumeClaim {
    let source = used.volume.volume_source.as_ref();
    let template = source.and_then(|source| source.ephemeral.as_ref()?.volume_claim_template.clone());
    let template = template.unwrap_or_default();
    let from = template.metadata.unwrap_or_default();
    PersistentVolumeClaim {
        metadata: Some(ObjectMeta {
            name: used.claim.to_string(),
            namespace: metadata_of(pod).namespace.clone(),
            labels: from.labels,
            annotations: from.annotations,
            owner_references: vec![owners::controller_reference(pod)],
            ..ObjectMeta::default()
        }),
        spec: template.spec,
        ..PersistentVolumeClaim::default()
    }
}
