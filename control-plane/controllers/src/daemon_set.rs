//! Runs one pod of each DaemonSet on every node that suits it.
//!
//! Each pod names its node in a required node affinity, so the scheduler binds it there. One pass creates missing and
//! deletes surplus pods. If there is nothing to do, it continues the update. Then it writes the status.

mod backoff;
mod node_fit;
mod plan;
mod pod;
mod status;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use trireme_kinds::{
    facts::{owners, selectors},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    apps::v1::{ControllerRevision, DaemonSet},
    core::v1::{Node, Pod, PodTemplateSpec, Taint},
    meta::v1::LabelSelector,
};
use trireme_world::{
    Change, World,
    controller::{Action, Context, Controller, EventRecord, EventType, Outcome, Refusal},
};

use self::{node_fit::Rules, plan::Plan};
use super::{
    ownership,
    revisions::{POD_REVISION, Revisions, Versioned},
};

/// Controller of DaemonSets.
pub struct DaemonSetController;

impl Versioned for DaemonSet {
    const HASH_LABEL: &'static str = POD_REVISION;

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

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let namespace = change.key.namespace.as_str();
        if change.of::<DaemonSet>().is_some() {
            keys.insert(change.key.clone());
        }
        if let Some((old, new)) = change.of::<Node>()
            && old.map(placement_facts) != new.map(placement_facts)
        {
            let fit = |set: &DaemonSet, node: Option<&Node>| node.map(|node| Rules::new(set).fit(node));
            let concerned = world.list::<DaemonSet>("").filter(|set| fit(set, old) != fit(set, new));
            keys.extend(concerned.map(owners::key_of));
        }
        if change.of::<Pod>().is_some() || change.of::<ControllerRevision>().is_some() {
            for object in [&change.old, &change.new].into_iter().flatten() {
                keys.extend(owners::controller_key::<DaemonSet>(object.metadata()));
            }
        }
        // A pod without a controller affects every set that could adopt it.
        if let Some((_, Some(pod))) = change.of::<Pod>()
            && owners::controller_of(metadata_of(pod)).is_none()
        {
            let sets = world.list::<DaemonSet>(namespace);
            keys.extend(sets.filter(|set| selects(set, pod)).map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<DaemonSet>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(set) = world.get::<DaemonSet>(key) else {
            return outcome;
        };
        if owners::is_terminating(set) || world.is_namespace_closed(&key.namespace) {
            return outcome;
        }
        let pods = ownership::claim_pods(world, set, set.selector(), |pod| selects(set, pod), &mut outcome);
        if let Some(revisions) = Revisions::sync(world, set, &mut outcome) {
            Plan::new(world, set, revisions, &pods, context).run(&mut outcome);
        }
        outcome
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let (reason, doing) = match refusal.action {
            Action::Create => ("FailedCreate", "creating"),
            Action::Delete => ("FailedDelete", "deleting"),
            Action::Update => return Outcome::default(),
        };
        let event = |set: &DaemonSet| {
            let message = refusal.message_about(&pod::name_prefix(set));
            EventRecord::about(set, EventType::Warning, reason, format!("Error {doing}: {message}"))
        };
        Outcome {
            events: world.get::<DaemonSet>(key).map(event).into_iter().collect(),
            ..self.reconcile(world, key, context).statuses()
        }
    }
}

fn selects(set: &DaemonSet, pod: &Pod) -> bool {
    selectors::selects(set.selector(), &metadata_of(pod).labels)
}

/// Returns what decides about a node: labels and taints.
fn placement_facts(node: &Node) -> (&BTreeMap<String, String>, &[Taint]) {
    let taints = node.spec.as_ref().map_or(&[][..], |spec| &spec.taints);
    (&metadata_of(node).labels, taints)
}

#[cfg(test)]
mod tests;
