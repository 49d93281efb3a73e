//! Charges quotas when an existing object grows, such as a service that opens node ports or a claim that requests more
//! storage.
//!
//! Other changes cost nothing here. The quota controller returns what finished pods used, so that pod status updates do
//! not contend for one quota.

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use trireme_admission::usage_of;
use trireme_base::{
    limits::{QUOTA_COUNT_POLL, QUOTA_COUNT_WAIT},
    status::ApiError,
};
use trireme_kinds::object::Object;
use trireme_kv::Txn;
use trireme_proto::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};

use super::{Registry, at_revision, object_range, policy::Accounts, put, stored::encode};
use crate::admission::{
    admit::{AdmissionContext, Charge, charge_quotas},
    ops_of,
};

impl Registry {
    /// Returns the quota charges of a change. Unless `certain`, the quotas can be slightly stale, but a refusal is
    /// always confirmed with current quotas.
    ///
    /// # Errors
    /// `Forbidden` if a quota is exceeded.
    pub(super) async fn charges_of_change(
        &self,
        old: &dyn Object,
        new: &dyn Object,
        certain: bool,
    ) -> Result<Vec<Charge>, ApiError> {
        if !may_take_more(old, new) {
            return Ok(Vec::new());
        }
        let namespace = &new.metadata().namespace;
        if !certain {
            let context = self.policies.context(namespace).await?;
            if let Ok(charges) = charge_quotas(Some(old), new, &context) {
                return Ok(charges);
            }
        }
        let counted_by = Instant::now() + QUOTA_COUNT_WAIT;
        let context = self.read_counted(namespace, &Accounts::None, counted_by).await?;
        charge_quotas(Some(old), new, &context)
    }

    /// Reads the present policies of a namespace. Waits up to `deadline` for the first count of a quota: charts create a quota
    /// and its objects at once, and clients do not repeat a refused request.
    pub(super) async fn read_counted(
        &self,
        namespace: &str,
        accounts: &Accounts,
        deadline: Instant,
    ) -> Result<AdmissionContext, ApiError> {
        loop {
            let context = self.policies.read(namespace, accounts).await?;
            if !has_uncounted_quota(&context) || Instant::now() >= deadline {
                return Ok(context);
            }
            sleep(QUOTA_COUNT_POLL).await;
        }
    }
}

/// Returns true if the controller has not seen all resources of a quota yet.
pub(super) fn has_uncounted_quota(context: &AdmissionContext) -> bool {
    context.quotas.iter().any(|state| {
        let counted = state.quota.status.as_ref().map(|status| &status.hard);
        let mut wanted = state.quota.spec.iter().flat_map(|spec| spec.hard.keys());
        wanted.any(|name| !counted.is_some_and(|counted| counted.contains_key(name)))
    })
}

/// Returns true if the change can increase the use of a quota.
fn may_take_more(old: &dyn Object, new: &dyn Object) -> bool {
    if let (Some(old), Some(new)) = (old.downcast_ref::<Service>(), new.downcast_ref::<Service>()) {
        return old.spec != new.spec;
    }
    if let (Some(old), Some(new)) = (
        old.downcast_ref::<PersistentVolumeClaim>(),
        new.downcast_ref::<PersistentVolumeClaim>(),
    ) {
        return old.spec != new.spec || old.status != new.status;
    }
    if let (Some(old), Some(new)) = (old.downcast_ref::<Pod>(), new.downcast_ref::<Pod>()) {
        // The resources of the whole pod count, too, and a deadline moves the pod into another scope.
        return old.spec != new.spec && usage_of(old) != usage_of(new);
    }
    false
}

/// Adds the charges to a transaction, with each quota's revision as precondition. Returns the charged quotas by name.
pub(super) fn add_charges(
    charges: &[Charge],
    namespace: &str,
    txn: &mut Txn,
) -> Result<Vec<(String, ResourceQuota)>, ApiError> {
    let mut charged = Vec::with_capacity(charges.len());
    for charge in charges {
        let range = object_range(ops_of("", "resourcequotas").info(), &charge.key(namespace));
        txn.compares.push(at_revision(range.clone(), charge.revision));
        let mut quota = charge.quota.clone();
        let value: Bytes = encode(&mut quota)?;
        txn.success.push(put(&range, value));
        charged.push((charge.name.clone(), quota));
    }
    Ok(charged)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_pod_is_charged_for_each_change_of_its_usage() {
        let pod =
            |spec: Value| -> Pod { serde_json::from_value(json!({"metadata": {}, "spec": spec})).expect("a pod") };
        let (small, large) = (
            json!({"limits": {"memory": "1Mi"}}),
            json!({"limits": {"memory": "1Gi"}}),
        );
        let old = pod(json!({"resources": small}));
        for (spec, is_charged) in [
            (json!({"resources": large}), true),
            (json!({"resources": small, "activeDeadlineSeconds": 60}), true),
            (json!({"resources": small, "nodeName": "node-1"}), false),
        ] {
            assert_eq!(may_take_more(&old, &pod(spec.clone())), is_charged, "{spec}");
        }
    }
}
