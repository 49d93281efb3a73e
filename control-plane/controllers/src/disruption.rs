//! Computes how many pods of each disruption budget may be evicted.
//!
//! It writes a status only if the budget has not changed since it was read, so a concurrent eviction is never lost. If
//! the expected number of pods is unknown, the budget allows no eviction.

mod count;

use std::collections::BTreeSet;

use trireme_admission::disruption::{covers, note_allowed, note_failure};
use trireme_apimachinery::limits::EVENTS_PER_RECONCILE;
use trireme_kinds::{
    facts::{owners, pods},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::Pod,
    policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus},
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
};

use self::count::{Count, count};

/// Controller of PodDisruptionBudgets.
pub(crate) struct DisruptionController;

impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<PodDisruptionBudget>().is_some() {
            keys.insert(change.key.clone());
        }
        let budgets = || world.list::<PodDisruptionBudget>(&change.key.namespace);
        if let Some((old, new)) = change.of::<Pod>() {
            if let (Some(old), Some(new)) = (old, new)
                && looks_same(old, new)
            {
                return;
            }
            let is_covered = |budget: &&PodDisruptionBudget| {
                let mut versions = [old, new].into_iter().flatten();
                versions.any(|pod| covers(budget, pod))
            };
            keys.extend(budgets().filter(is_covered).map(owners::key_of));
        }
        if budgets().next().is_some() && scale_changed(change) {
            keys.extend(budgets().map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<PodDisruptionBudget>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(budget) = world.get::<PodDisruptionBudget>(key) else {
            return Outcome::default();
        };
        let counted = count(world, budget, context.now);
        let mut status = budget.status.clone().unwrap_or_default();
        match &counted {
            Ok(count) => {
                take_over(&mut status, count, metadata_of(budget).generation);
                note_allowed(&mut status, context.now);
            }
            Err(why) => note_failure(&mut status, why, context.now),
        }
        let mut outcome = Outcome::default();
        if let Ok(count) = &counted {
            outcome.requeue_at = count.recheck_at;
        }
        // Report only changes.
        if budget.status.as_ref() != Some(&status) {
            tell(budget, counted, &mut outcome);
            let mut changed = budget.clone();
            changed.status = Some(status);
            outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        }
        outcome
    }
}

fn take_over(status: &mut PodDisruptionBudgetStatus, count: &Count<'_>, generation: i64) {
    status.observed_generation = generation;
    status.disrupted_pods.clone_from(&count.disrupted);
    status.disruptions_allowed = count.allowed();
    status.current_healthy = count.healthy;
    status.desired_healthy = count.desired;
    status.expected_pods = count.expected;
}

fn tell(budget: &PodDisruptionBudget, counted: Result<Count<'_>, String>, outcome: &mut Outcome) {
    let mut about_budget = |event_type, reason, message: String| {
        outcome
            .events
            .push(EventRecord::about(budget, event_type, reason, message));
    };
    match counted {
        Err(why) => {
            let message = format!("Failed to calculate the number of expected pods: {why}");
            about_budget(EventType::Warning, "CalculateExpectedPodCountFailed", message);
        }
        Ok(count) => {
            if count.has_no_pods {
                about_budget(EventType::Normal, "NoPods", "No matching pods found".to_owned());
            }
            if count.has_unmanaged_pods {
                let message = "Pods selected by this PodDisruptionBudget were found to be unmanaged. As a result, the status of \
                               the PDB cannot be calculated correctly, which may result in undefined behavior. To account for \
                               these pods please set \".spec.minAvailable\" field of the PDB to an integer value.";
                about_budget(EventType::Warning, "UnmanagedPods", message.to_owned());
            }
            for pod in count.stayed.into_iter().take(EVENTS_PER_RECONCILE) {
                let key = owners::key_of(budget);
                let message = format!("Pod was expected by PDB {key} to be deleted but it wasn't");
                let event = EventRecord::about(pod, EventType::Warning, "NotDeleted", message);
                outcome.events.push(event);
            }
        }
    }
}

/// True if the change of a pod does not affect budgets.
fn looks_same(old: &Pod, new: &Pod) -> bool {
    let (was, is) = (metadata_of(old), metadata_of(new));
    pods::is_ready(old) == pods::is_ready(new)
        && was.uid == is.uid
        && was.labels == is.labels
        && was.deletion_timestamp.is_some() == is.deletion_timestamp.is_some()
        && owners::controller_of(was) == owners::controller_of(is)
}

/// True if the change affects the number of replicas that an owner of pods wants, or the owner of that owner.
fn scale_changed(change: &Change) -> bool {
    let [old, new] = [&change.old, &change.new].map(|object| {
        let object = object.as_deref()?;
        let meta = object.metadata();
        Some((object.scale()?.spec_replicas, &meta.uid, owners::controller_of(meta)))
    });
    old != new
}

#[cfg(test)]
mod tests;
