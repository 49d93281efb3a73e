//! Rolls out a Deployment's template over ReplicaSets, one for each template.
//!
//! A pass changes copies of the Deployment and its ReplicaSets, and compares them with the originals at the end. So it
//! writes each object at most once, and only if it changed. `revision` finds or creates the ReplicaSet of the current
//! template, `rollout` moves replicas to it, `scale` handles a changed size or a pause, `status` sets counts and
//! conditions, and `history` deletes old ReplicaSets.

mod history;
mod plan;
mod revision;
mod rollout;
mod scale;
mod status;

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, pods, selectors},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::Pod,
};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal, Write},
};

use self::plan::Plan;
pub(super) use self::plan::selects;

/// Controller of Deployments.
pub struct DeploymentController;

impl Controller for DeploymentController {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<Deployment>().is_some() {
            keys.insert(change.key.clone());
        }
        if let Some((old, new)) = change.of::<ReplicaSet>() {
            for set in [old, new].into_iter().flatten() {
                keys.extend(owners::controller_key::<Deployment>(metadata_of(set)));
            }
            if let Some(set) = new.filter(|set| owners::controller_of(metadata_of(*set)).is_none()) {
                let labels = &metadata_of(set).labels;
                let adopters = world.list::<Deployment>(&change.key.namespace);
                keys.extend(
                    adopters
                        .filter(|deployment| selects(deployment, labels))
                        .map(owners::key_of),
                );
            }
        }
        // The strategy Recreate waits for the last old pod to end, which no ReplicaSet reports.
        if let Some((Some(old), new)) = change.of::<Pod>()
            && new.is_none_or(pods::is_finished)
            && let Some(set) = owners::controller_key::<ReplicaSet>(metadata_of(old))
            && let Some(set) = world.get::<ReplicaSet>(&set)
        {
            keys.extend(owners::controller_key::<Deployment>(metadata_of(set)));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<Deployment>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(deployment) = world.get::<Deployment>(key) else {
            return Outcome::default();
        };
        let mut plan = Plan::new(world, deployment, context);
        let selector = deployment.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        if selector.is_none_or(selectors::is_empty) {
            let message = "This deployment is selecting all pods. A non-empty selector is required.";
            return Outcome {
                events: vec![EventRecord::about(
                    deployment,
                    EventType::Warning,
                    "SelectingAll",
                    message,
                )],
                ..Outcome::default()
            };
        }
        if owners::is_terminating(deployment) || world.is_namespace_closed(&key.namespace) {
            plan.report();
            return plan.finish();
        }
        plan.claim();
        plan.note_pause();
        if plan.paused() || plan.is_scaling() {
            plan.sync_revision();
            plan.follow_size();
        } else if plan.recreates() {
            plan.recreate();
        } else {
            plan.roll();
        }
        plan.annotate_sizes();
        plan.report();
        plan.clean_up();
        plan.finish()
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let deployment = world.get::<Deployment>(key);
        let (Some(deployment), Action::Create) = (deployment, refusal.action) else {
            return outcome;
        };
        let message = format!(
            "Failed to create new replica set {:?}: {}",
            refusal.name, refusal.message
        );
        let mut changed = deployment.clone();
        if status::note_refused_set(&mut changed, &message, context.now) {
            outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        }
        let reason = status::SET_REFUSED;
        outcome
            .events
            .push(EventRecord::about(deployment, EventType::Warning, reason, message));
        outcome
    }
}

#[cfg(test)]
mod tests;
