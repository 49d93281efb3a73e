//! Moves pods from full nodes to emptier ones, for example after a lost node has returned.
//!
//! Only pods with the label [`MAY_MOVE`] are moved. A few of them at a time are evicted within their disruption budgets, and
//! their owners replace them. The scheduler says beforehand where the replacement will run. So a pod ends only if its
//! replacement gets a clearly emptier node, and moves come to an end.

use std::collections::{BTreeMap, BTreeSet};

use trireme_admission::disruption::{Verdict, charge, covers, judge};
use trireme_apimachinery::limits::{MOVED_POD_SECONDS, MOVES_AT_ONCE, MOVES_RETRY_SECONDS};
use trireme_kinds::{
    facts::{conditions, owners, pods, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, Pod},
    meta::v1::Time,
    policy::v1::PodDisruptionBudget,
};
use trireme_scheduler::{Move, Options, has_new_pods, moves};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
};

/// Label with the value `true` on pods that may be moved at any time.
pub(crate) const MAY_MOVE: &str = "trireme.io/may-move";
/// The only key: all pods are considered together.
const KEY: &str = "cluster";
/// Kinds of owners that replace a pod at once.
const REPLACING_OWNERS: [&str; 3] = ["ReplicaSet", "ReplicationController", "StatefulSet"];
/// Reason of the condition `DisruptionTarget`.
const EVICTED: &str = "EvictionByEvictionAPI";

/// The controller.
pub(crate) struct Rebalancing;

impl Controller for Rebalancing {
    fn name(&self) -> &'static str {
        "rebalancing-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let has_returned = change
            .of::<Node>()
            .is_some_and(|(old, new)| new.is_some_and(is_usable) && !old.is_some_and(is_usable));
        // The next pods move when the replacements of earlier ones are ready.
        let is_replaced = change.of::<Pod>().is_some_and(|(old, new)| {
            let is_ready = |pod: &Pod| may_move(pod) && pods::is_ready(pod);
            new.is_some_and(is_ready) && !old.is_some_and(is_ready)
        });
        let allowed =
            |budget: &PodDisruptionBudget| budget.status.as_ref().map_or(0, |status| status.disruptions_allowed);
        let is_allowed_again = change
            .of::<PodDisruptionBudget>()
            .is_some_and(|(old, new)| new.map_or(0, allowed) > old.map_or(0, allowed));
        if has_returned || is_replaced || is_allowed_again {
            keys.insert(ObjectKey::new("", KEY));
        }
    }

    fn all_keys(&self, _world: &World) -> BTreeSet<ObjectKey> {
        BTreeSet::from([ObjectKey::new("", KEY)])
    }

    fn reconcile(&self, world: &World, _key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let movable = world.with_labels::<Pod>("", &[(MAY_MOVE, "true")]).into_iter();
        let movable = movable.filter(|pod| !pods::is_finished(pod));
        let is_settled = |pod: &&Pod| pods::is_bound(pod) && pods::is_ready(pod) && pods::is_active(pod);
        let (settled, others): (Vec<&Pod>, Vec<&Pod>) = movable.partition(is_settled);
        if settled.is_empty() {
            return outcome;
        }
        // Much can make a move possible, such as the end of pods elsewhere. Not all of it is worth a look at once.
        outcome.requeue_at = Some(times::plus_seconds(context.now, MOVES_RETRY_SECONDS));
        let moving = others.into_iter().filter(|pod| is_moving(pod, context.now)).count();
        let new_since = times::plus_seconds(context.now, -MOVES_RETRY_SECONDS);
        // New pods need the room more. Those that fit nowhere do not wait for it.
        if moving >= MOVES_AT_ONCE || has_new_pods(world, new_since) {
            return outcome;
        }
        let mut budgets = Budgets {
            world,
            charged: BTreeMap::new(),
        };
        let candidates = settled.into_iter().filter(|pod| is_replaced_by_owner(pod));
        let candidates = candidates.filter(|pod| budgets.allow(pod)).collect();
        let options = Options {
            limit: MOVES_AT_ONCE - moving,
            seed: context.seed,
            now: context.now,
        };
        let mut moved = Vec::new();
        moves(world, candidates, &options, |pod, better| {
            let is_allowed = budgets.take(pod, context);
            if is_allowed {
                outcome.events.push(event(pod, better));
                moved.push(Write::Disrupt {
                    pod: owners::key_of(pod),
                    uid: owners::uid_of(pod).to_owned(),
                    reason: EVICTED,
                    message: format!("{}: node {} has more room", self.name(), better.to),
                });
            }
            is_allowed
        });
        // A budget is charged before its pod ends. If that fails, the pods stay.
        let charged = budgets.charged.into_values();
        outcome.writes = charged.map(|budget| Write::UpdateStatus(Box::new(budget))).collect();
        outcome.writes.extend(moved);
        outcome
    }
}

/// Disruption budgets with what this pass takes from them.
struct Budgets<'w> {
    world: &'w World,
    charged: BTreeMap<ObjectKey, PodDisruptionBudget>,
}

impl Budgets<'_> {
    /// True if the pod's budget had a disruption left at the beginning.
    fn allow(&self, pod: &Pod) -> bool {
        match self.verdict(pod) {
            Verdict::Evict => true,
            Verdict::EvictUnchanged | Verdict::Unclear(_) => false,
            Verdict::Charge(name) => {
                let budget = self.world.get::<PodDisruptionBudget>(&self.key(pod, &name));
                let status = budget.and_then(|budget| budget.status.as_ref());
                status.is_some_and(|status| status.disruptions_allowed > 0)
            }
        }
    }

    /// Takes one disruption from the pod's budget. Returns false if there is none.
    fn take(&mut self, pod: &Pod, context: &Context) -> bool {
        let Verdict::Charge(name) = self.verdict(pod) else {
            return true;
        };
        let key = self.key(pod, &name);
        let known = self.charged.get(&key).or_else(|| self.world.get(&key));
        let Some(mut budget) = known.cloned() else {
            return false;
        };
        let is_charged = charge(&mut budget, &metadata_of(pod).name, context.now).is_ok();
        if is_charged {
            self.charged.insert(key, budget);
        }
        is_charged
    }

    fn verdict(&self, pod: &Pod) -> Verdict {
        let budgets = self.world.list::<PodDisruptionBudget>(&metadata_of(pod).namespace);
        let covering: Vec<&PodDisruptionBudget> = budgets.filter(|budget| covers(budget, pod)).collect();
        judge(pod, &covering)
    }

    fn key(&self, pod: &Pod, budget: &str) -> ObjectKey {
        ObjectKey::new(metadata_of(pod).namespace.as_str(), budget)
    }
}

fn may_move(pod: &Pod) -> bool {
    metadata_of(pod)
        .labels
        .get(MAY_MOVE)
        .is_some_and(|value| value == "true")
}

/// True if an unready pod may be one that was moved, or its replacement. One that does not get ready in time is broken, and
/// holds up no others.
fn is_moving(pod: &Pod, now: Time) -> bool {
    let meta = metadata_of(pod);
    let unready_since = pods::condition(pod, "Ready").and_then(|ready| ready.last_transition_time);
    let changed_at = match meta.deletion_timestamp {
        None if pods::is_stuck(pod) => meta.creation_timestamp,
        None => times::later(meta.creation_timestamp, unready_since),
        end => end,
    };
    changed_at.is_some_and(|changed_at| times::end_of(changed_at, MOVED_POD_SECONDS, now).is_some())
}

fn is_replaced_by_owner(pod: &Pod) -> bool {
    owners::controller_of(metadata_of(pod)).is_some_and(|owner| REPLACING_OWNERS.contains(&owner.kind.as_str()))
}

/// True if the node can take new pods.
fn is_usable(node: &Node) -> bool {
    let conditions = node.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let is_ready = conditions::find(conditions, "Ready").is_some_and(|ready| ready.status == "True");
    is_ready && !node.spec.as_ref().is_some_and(|spec| spec.unschedulable)
}

fn event(pod: &Pod, better: &Move) -> EventRecord {
    let Move {
        to,
        from_percent,
        to_percent,
    } = better;
    let from = &pods::spec(pod).node_name;
    let message =
        format!("Moving from node {from}, of which {from_percent} % are requested, to {to} with {to_percent} %");
    EventRecord::about(pod, EventType::Normal, "Rebalanced", message)
}

#[cfg(test)]
mod tests;
