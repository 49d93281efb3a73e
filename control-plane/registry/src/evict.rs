//! Evicts pods within their disruption budgets.
//!
//! The budget is charged before the pod is deleted, with a precondition on the budget's revision. Two evictions can
//! therefore never use the same disruption, even through different servers. If the deletion fails, the disruption
//! controller returns the charge.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use trireme_admission::{
    disruption,
    disruption::{Refusal, Verdict, WOULD_VIOLATE, judge},
};
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::{
    limits,
    status::{ApiError, Cause, Reason},
};
use trireme_kinds::{
    facts::{conditions, pods},
    object::{Object, ObjectKey},
};
use trireme_kv::{Consistency, KeyRange};
use trireme_proto::{
    api::{
        core::v1::Pod,
        meta::v1::{DeleteOptions as SentOptions, ObjectMeta, Time},
        policy::v1::PodDisruptionBudget,
    },
    v1::Encoding,
};

use super::{
    DeleteOptions, Deleted, Propagation, Registry, Selection, Stored,
    change::Attempts,
    delete::{check_preconditions, deletion_of},
    large_objects,
    read::Progress,
    working_memory::{self, Stage},
};
use crate::admission::{admit::AdmittedChange, decode_message, ops_of};

/// Reason of a cause that names a budget, as in Kubernetes.
const DISRUPTION_BUDGET: &str = "DisruptionBudget";
/// Condition that tells why a pod was ended.
const DISRUPTION_TARGET: &str = "DisruptionTarget";
/// Reason and message of the condition on an evicted pod, as in Kubernetes.
const EVICTED: (&str, &str) = ("EvictionByEvictionAPI", "Eviction API: evicting");

/// The message `policy/v1` `Eviction`.
#[derive(Clone, PartialEq, prost::Message, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Eviction {
    /// Name of the pod.
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    /// Options of the deletion.
    #[prost(message, optional, tag = "2")]
    pub delete_options: Option<SentOptions>,
}

impl Eviction {
    /// Decodes an eviction.
    ///
    /// # Errors
    /// `BadRequest`, `RequestEntityTooLarge`.
    pub fn decode(body: &Bytes, encoding: Encoding) -> Result<Self, ApiError> {
        decode_message("Eviction", body.clone(), encoding)
    }
}

impl Registry {
    /// Deletes a pod if its budgets allow it.
    ///
    /// # Errors
    /// `NotFound`, `TooManyRequests` with a cause that names the budget, and those of a deletion.
    pub async fn evict(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        eviction: Eviction,
        dry_run: bool,
    ) -> Result<Deleted, ApiError> {
        let pods = ops_of("", "pods");
        permit.require(&[Verb::Create], pods.info(), Subresource::Eviction, key)?;
        let named = eviction.metadata.map(|metadata| metadata.name).unwrap_or_default();
        if !named.is_empty() && named != key.name {
            return Err(ApiError::bad_request(format!(
                "name in URL does not match name in Eviction object: {} != {named}",
                key.name
            )));
        }
        let mut options = DeleteOptions::of_sent(eviction.delete_options.unwrap_or_default())?;
        options.check()?;
        options.dry_run |= dry_run;
        for _ in 0..limits::EVICTION_ATTEMPTS_MAX {
            if let Some(evicted) = self.try_to_evict(permit, key, &options).await? {
                return Ok(evicted);
            }
        }
        // The pod changed during every attempt.
        Err(ApiError::too_many_requests(
            WOULD_VIOLATE,
            Duration::from_secs(trireme_apimachinery::limits::BUDGET_RETRY_SECONDS),
        ))
    }

    /// Deletes a pod for a loop of the leader, without regard to budgets. `why` is the reason and the message of the
    /// condition that the pod gets.
    ///
    /// # Errors
    /// As [`delete`](Self::delete).
    pub async fn disrupt(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        uid: &str,
        why: (&str, &str),
    ) -> Result<Deleted, ApiError> {
        let pods = ops_of("", "pods");
        permit.require(&[Verb::Delete], pods.info(), Subresource::None, key)?;
        let options = DeleteOptions {
            propagation: Propagation::AsHeld,
            uid: uid.to_owned(),
            ..DeleteOptions::default()
        };
        let now = self.environment.timestamp();
        let changed = self
            .change(permit, pods, key, Attempts::of_write(false), |current| {
                let mut object = current.decode()?;
                note_disruption(&mut *object, why, self.environment.now());
                deletion_of(object, current, &options, now)
            })
            .await?;
        Ok(changed.into())
    }

    /// Makes one attempt. `None` if the pod or its budget changed meanwhile.
    async fn try_to_evict(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        options: &DeleteOptions,
    ) -> Result<Option<Deleted>, ApiError> {
        let pods = ops_of("", "pods");
        let stored = self.read_one(pods, key, Consistency::Linearizable).await?;
        let stored = stored.ok_or_else(|| ApiError::not_found(pods.info(), &key.name))?;
        let room = self.room_for_change(permit, stored.size_bytes())?;
        large_objects::note_changed(stored.size_bytes()).await;
        let decoded_bytes = working_memory::object_bytes(pods, stored.value(), Encoding::Protobuf);
        let turn = working_memory::turn(Stage::Eviction, permit.identity(), decoded_bytes).await?;
        let object = stored.object()?;
        check_preconditions(&stored, object.metadata(), options)?;
        let pod: &Pod = object
            .downcast_ref()
            .ok_or_else(|| ApiError::internal("a pod is not a pod"))?;
        let budgets = self.budgets_of(permit, pod).await?;
        let covering: Vec<&PodDisruptionBudget> = budgets.iter().filter_map(|budget| budget.downcast_ref()).collect();
        // Delete exactly this pod, and no later one with its name.
        let mut options = DeleteOptions {
            uid: object.metadata().uid.clone(),
            ..options.clone()
        };
        let (verdict, version) = (judge(pod, &covering), object.metadata().resource_version.clone());
        // The changes wait for turns of their own.
        drop(covering);
        drop((budgets, stored, turn, room));
        // True if the pod must be unchanged, although the client did not require it.
        let must_be_judged = match verdict {
            Verdict::EvictUnchanged if options.resource_version.is_empty() => {
                options.resource_version = version;
                true
            }
            Verdict::Evict | Verdict::EvictUnchanged => false,
            Verdict::Charge(budget) => {
                let budget = ObjectKey::new(key.namespace.as_str(), budget);
                match self.charge_budget(permit, &budget, &key.name, options.dry_run).await {
                    Err(error) if error.reason() == Reason::NotFound => return Ok(None),
                    other => other?,
                }
                false
            }
            Verdict::Unclear(why) => return Err(ApiError::internal(why)),
        };
        let now = self.environment.timestamp();
        let attempts = Attempts::of_write(options.dry_run);
        let evicted = self
            .change(permit, pods, key, attempts, |current| {
                let mut object = current.decode()?;
                note_disruption(&mut *object, EVICTED, self.environment.now());
                deletion_of(object, current, &options, now)
            })
            .await;
        match evicted {
            Ok(changed) => Ok(Some(changed.into())),
            Err(error) if error.reason() == Reason::Conflict && must_be_judged => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the current budgets that cover a pod. The search ends with the second one, because two
    /// already refuse the eviction.
    async fn budgets_of(&self, permit: &Permit, pod: &Pod) -> Result<Vec<Arc<dyn Object>>, ApiError> {
        let mut covering = Vec::new();
        if disruption::needs_no_budget(pod) {
            return Ok(covering);
        }
        let namespace = pod.metadata.as_ref().map_or("", |meta| meta.namespace.as_str());
        let ops = ops_of("policy", "poddisruptionbudgets");
        let prefix = trireme_kinds::namespace_prefix(ops.info(), namespace);
        let mut progress = Progress::new(ops, KeyRange::prefix(prefix));
        let everything = Selection::everything();
        loop {
            let read = (limits::LIST_CHUNK_ITEMS, Consistency::Linearizable);
            let has_more = self.read_on(&mut progress, &everything, read, None).await?;
            let _room = self.room_for_change(permit, progress.take_bytes())?;
            for stored in progress.take_items() {
                let object = stored.object()?;
                if object
                    .downcast_ref()
                    .is_some_and(|budget| disruption::covers(budget, pod))
                {
                    covering.push(object.clone());
                }
                if covering.len() > 1 {
                    return Ok(covering);
                }
            }
            if !has_more {
                return Ok(covering);
            }
        }
    }

    /// Subtracts one disruption from a budget. Concurrent evictions see each other's charges.
    async fn charge_budget(&self, permit: &Permit, key: &ObjectKey, pod: &str, dry_run: bool) -> Result<(), ApiError> {
        let budgets = ops_of("policy", "poddisruptionbudgets");
        let now = self.environment.now();
        self.change(permit, budgets, key, Attempts::of_write(dry_run), |current| {
            charged(current, pod, now)
        })
        .await?;
        Ok(())
    }
}

/// Returns a budget after the charge for a pod.
fn charged(current: &Stored, pod: &str, now: Time) -> Result<AdmittedChange, ApiError> {
    let mut object = current.decode()?;
    let budget = object
        .downcast_mut::<PodDisruptionBudget>()
        .ok_or_else(|| ApiError::internal("a budget is not a budget"))?;
    match disruption::charge(budget, pod, now) {
        Ok(()) => Ok(AdmittedChange::internal(object)),
        Err(Refusal::Broken(why)) => Err(ApiError::forbidden_object(current.kind(), &current.key().name, why)),
        Err(Refusal::NotNow {
            cause,
            retry_after_seconds,
        }) => {
            let after = Duration::from_secs(retry_after_seconds.unwrap_or(0));
            Err(ApiError::too_many_requests(WOULD_VIOLATE, after).cause(Cause {
                reason: DISRUPTION_BUDGET.to_owned(),
                field: String::new(),
                message: cause,
            }))
        }
    }
}

/// Adds the reason and message of the disruption to a running pod's conditions.
fn note_disruption(object: &mut dyn Object, (reason, message): (&str, &str), now: Time) {
    let Some(pod) = object.downcast_mut::<Pod>() else {
        return;
    };
    if !pods::is_active(pod) {
        return;
    }
    let status = pod.status.get_or_insert_default();
    conditions::set(&mut status.conditions, DISRUPTION_TARGET, "True", reason, message, now);
}
