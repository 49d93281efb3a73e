//! Keeps a deleted claim for as long as a pod uses it, by the finalizer `kubernetes.io/pvc-protection`.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, pods, storage, storage::CLAIM_PROTECTION},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{PersistentVolumeClaim, Pod};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

use super::volume_protection::with_finalizer;

/// Controller of the claims' finalizers.
pub(crate) struct ClaimProtection;

impl Controller for ClaimProtection {
    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<PersistentVolumeClaim>().is_some() {
            keys.insert(change.key.clone());
        } else if let Some((Some(old), new)) = change.of::<Pod>()
            && new.is_none_or(is_shut_down)
        {
            keys.extend(
                storage::claim_keys_of(old).filter(|claim| world.get::<PersistentVolumeClaim>(claim).is_some()),
            );
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<PersistentVolumeClaim>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let Some(claim) = world.get::<PersistentVolumeClaim>(key) else {
            return Outcome::default();
        };
        // A pod without node cannot start any more: agents refuse a claim that is being deleted.
        // A pod that is deleted in the foreground stays until its own claims are gone, so they cannot wait for that.
        let uses_it = |pod: &Pod| pods::is_bound(pod) && !(is_shut_down(pod) && storage::is_made_for(claim, pod));
        let is_used = || world.pods_using_claim(key).any(uses_it);
        let is_kept = !owners::is_terminating(claim) || is_used();
        let changed = with_finalizer(claim, CLAIM_PROTECTION, is_kept);
        Outcome {
            writes: changed
                .map(|changed| Write::UpdateMetadata(Box::new(changed)))
                .into_iter()
                .collect(),
            ..Outcome::default()
        }
    }
}

/// True if the pod is deleted and its node is done with it, so that only finalizers keep it.
fn is_shut_down(pod: &Pod) -> bool {
    owners::is_terminating(pod) && metadata_of(pod).deletion_grace_period_seconds.unwrap_or(0) == 0
}
