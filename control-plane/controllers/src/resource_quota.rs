//! Recomputes how much of its quotas a namespace uses.
//!
//! The registry charges new objects in the transaction that stores them. This controller releases what deleted and
//! changed objects no longer use, and computes the usage of new and changed quotas. It writes a status only if the
//! quota has not changed since it was read, so a concurrent charge is never lost.

use std::collections::BTreeSet;

use trireme_admission::quota;
use trireme_apimachinery::limits::QUOTA_RECOUNT_SECONDS;
use trireme_kinds::{
    facts::{owners, times},
    kind::metadata_of,
    object::{Object, ObjectKey},
};
use trireme_proto::api::core::v1::ResourceQuota;
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller of ResourceQuotas.
pub struct ResourceQuotaController;

impl Controller for ResourceQuotaController {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<ResourceQuota>().is_some() {
            keys.insert(change.key.clone());
        }
        // New objects are already charged. Only changes and deletions can release something.
        let Some(old) = &change.old else { return };
        if change.key.namespace.is_empty() {
            return;
        }
        let mut quotas = world.list::<ResourceQuota>(&change.key.namespace).peekable();
        if quotas.peek().is_none() {
            return;
        }
        // A pod that is being deleted releases its usage later, at a time that must be recorded.
        let same = change.new.as_ref().is_some_and(|new| {
            quota::usage_of(&**new) == quota::usage_of(&**old) && quota::end_of_pod(&**new) == quota::end_of_pod(&**old)
        });
        if !same {
            keys.extend(quotas.map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<ResourceQuota>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(quota) = world.get::<ResourceQuota>(key) else {
            return Outcome::default();
        };
        let namespace = metadata_of(quota).namespace.as_str();
        let namespaced = world.tables().filter(|table| table.info().namespaced);
        let mut next_end = None;
        let objects = namespaced.flat_map(|table| table.list(namespace)).map(|object| {
            let object: &dyn Object = &**object;
            let end = quota::end_of_pod(object).filter(|end| times::is_after(*end, context.now));
            next_end = times::earlier(next_end, end);
            object
        });
        let counted = quota::recalculate(quota, objects, context.now);
        let recount = times::plus_seconds(context.now, QUOTA_RECOUNT_SECONDS);
        let mut outcome = Outcome {
            requeue_at: times::earlier(Some(recount), next_end),
            ..Outcome::default()
        };
        if counted.status != quota.status {
            outcome.writes.push(Write::UpdateStatus(Box::new(counted)));
        }
        outcome
    }
}
