//! Runs the pods of StatefulSets. Each has a stable number, name and storage.
//!
//! One pass creates and deletes what the management policy permits at this time, then continues the update, then writes
//! the status. With the policy `OrderedReady`, a pass changes at most one pod.

mod claims;
mod identity;
mod plan;
mod status;

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, selectors},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    apps::v1::{ControllerRevision, StatefulSet},
    core::v1::{PersistentVolumeClaim, Pod, PodTemplateSpec},
    meta::v1::LabelSelector,
};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, within_size},
};

use self::plan::Plan;
use super::{
    ownership,
    revisions::{Revisions, Versioned},
};

/// Controller of StatefulSets.
pub struct StatefulSetController;

impl Versioned for StatefulSet {
    const HASH_LABEL: &'static str = "controller.kubernetes.io/hash";

    fn selector(&self) -> Option<&LabelSelector> {
        self.spec.as_ref()?.selector.as_ref()
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec.as_ref()?.template.as_ref()
    }

    fn history_limit(&self) -> Option<i32> {
        self.spec.as_ref()?.revision_history_limit
    }

    fn collision_count(&self) -> Option<i32> {
        self.status.as_ref()?.collision_count
    }
}

impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let namespace = change.key.namespace.as_str();
        if change.of::<StatefulSet>().is_some() {
            keys.insert(change.key.clone());
        }
        if change.of::<Pod>().is_some() {
            // A pod of another owner can have the name that a set needs.
            let named = identity::set_and_ordinal(&change.key.name).map(|(set, _)| ObjectKey::new(namespace, set));
            keys.extend(named.filter(|key| world.get::<StatefulSet>(key).is_some()));
        }
        if change.of::<Pod>().is_some() || change.of::<ControllerRevision>().is_some() {
            for object in [&change.old, &change.new].into_iter().flatten() {
                keys.extend(owners::controller_key::<StatefulSet>(object.metadata()));
            }
        }
        if let Some((Some(old), new)) = change.of::<PersistentVolumeClaim>()
            && new.is_none_or(|new| {
                // A claim with a further owner outlives its pod, and only loses that reference.
                owners::is_terminating(new)
                    || metadata_of(new).owner_references.len() < metadata_of(old).owner_references.len()
            })
        {
            let sets = world.list::<StatefulSet>(namespace);
            let concerned = sets.filter(|set| claims::is_claim_of(set, &change.key.name));
            keys.extend(concerned.map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<StatefulSet>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(set) = world.get::<StatefulSet>(key) else {
            return outcome;
        };
        if owners::is_terminating(set) || world.is_namespace_closed(&key.namespace) {
            let pods: Vec<&Pod> = world.controlled_by(owners::uid_of(set)).collect();
            let stored = set.status.clone().unwrap_or_default();
            let revisions = (stored.current_revision.as_str(), stored.update_revision.as_str());
            status::report(set, &pods, revisions, stored.collision_count, context.now, &mut outcome);
            return outcome;
        }
        let pods = ownership::claim_pods(world, set, set.selector(), |pod| is_member(set, pod), &mut outcome);
        if let Some(revisions) = Revisions::sync(world, set, &mut outcome) {
            Plan::new(world, set, revisions, &pods, context).run(&mut outcome);
        }
        // Labels wait for a pass without other writes, so that a refusal cancels none of those.
        if outcome.writes.is_empty() {
            let restored = pods.iter().filter_map(|pod| identity::restore_labels(set, pod));
            outcome.writes.extend(within_size(restored));
        }
        outcome
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let (verb, reason) = match refusal.action {
            Action::Create => ("create", "FailedCreate"),
            Action::Delete => ("delete", "FailedDelete"),
            Action::Update => ("update", "FailedUpdate"),
        };
        let event = |set: &StatefulSet| {
            let what = match refusal.info.kind {
                "PersistentVolumeClaim" => "Claim",
                kind => kind,
            };
            let message = format!(
                "{verb} {what} {} in StatefulSet {} failed error: {}",
                refusal.name, key.name, refusal.message
            );
            EventRecord::about(set, EventType::Warning, reason, message)
        };
        Outcome {
            events: world.get::<StatefulSet>(key).map(event).into_iter().collect(),
            ..self.reconcile(world, key, context).statuses()
        }
    }
}

/// True if the set selects the pod and the pod has a name of the set.
fn is_member(set: &StatefulSet, pod: &Pod) -> bool {
    let meta = metadata_of(pod);
    identity::ordinal_in(set, &meta.name).is_some() && selectors::selects(set.selector(), &meta.labels)
}

#[cfg(test)]
mod tests;
