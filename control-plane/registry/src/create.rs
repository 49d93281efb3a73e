//! Creates objects. One transaction stores the object and checks that its namespace is active and its quotas are not
//! exceeded.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use trireme_admission::{Operation, limit_range_checks};
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::{limits, status::ApiError};
use trireme_kinds::object::{Object, ObjectKey};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Op, OpResponse, RangeRequest, Revision, Txn,
    TxnResponse,
};
use trireme_proto::api::{
    core::v1::{LimitRange, Pod, ResourceQuota},
    scheduling::v1::PriorityClass,
};
use trireme_world::network::claims::may_claim;

use super::{
    Registry, Stored, at_revision,
    charge::{add_charges, has_uncounted_quota},
    claims::add_claims,
    conversion::is_converted_for_store,
    object_range,
    own_writes::require_own_record,
    policy::Accounts,
    put,
    reviewer::Reviewer,
    stored::encode,
    working_memory,
};
use crate::admission::{
    Admitted, Decoded,
    admit::{NotAdmitted, admit_create},
    ops_of,
};

/// Result of one attempt to store a new object.
enum Inserted {
    Done(Stored),
    /// An object of this name exists.
    Exists(Admitted),
    /// The namespace or a quota changed since admission.
    ContextChanged(Admitted),
}

/// Estimates the memory that LimitRanges add to a new object.
fn defaults_bytes(object: &dyn Object, ranges: &[Arc<LimitRange>]) -> usize {
    let spec = object.downcast_ref::<Pod>().and_then(|pod| pod.spec.as_ref());
    spec.map_or(0, |spec| {
        limit_range_checks(spec, ranges).saturating_mul(limits::LIMIT_RANGE_ENTRY_BYTES)
    })
}

impl Registry {
    /// Admits and stores a new object. With `dry_run`, does everything except the storing.
    ///
    /// # Errors
    /// `AlreadyExists`; `Invalid`; `Forbidden` if a quota is exceeded or the namespace is being deleted; `NotFound` if
    /// the namespace does not exist.
    pub async fn create(&self, permit: &Permit, decoded: Decoded, dry_run: bool) -> Result<Stored, ApiError> {
        let (info, key) = (decoded.object().info(), target(permit, &decoded));
        permit.require(&[Verb::Create], info, Subresource::None, &key)?;
        self.create_permitted(permit, decoded, dry_run).await
    }

    /// Does the same for a caller that has checked the permission, which can be for another verb.
    pub(super) fn create_permitted<'a>(
        &'a self,
        permit: &'a Permit,
        decoded: Decoded,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Stored, ApiError>> {
        // Boxed for the build time, like `change_erased`.
        Box::pin(async move {
            let (info, counted_by) = (decoded.object().info(), Instant::now() + limits::QUOTA_COUNT_WAIT);
            let namespace = namespace_of(permit, &decoded);
            self.require_own_write(permit, decoded.object()).await?;
            let mut context = self.policies.context(&namespace).await?;
            let added_bytes = defaults_bytes(decoded.object(), &context.limit_ranges);
            let _memory = working_memory::turn_to_change(permit, &namespace, added_bytes).await?;
            if !dry_run {
                self.require_memory_for_create(permit, decoded.object(), &namespace)?;
            }
            let what = (decoded.object().ops(), Subresource::None);
            // The body of an apply or an update need not repeat the name, and rules can select by it.
            let mut key = target(permit, &decoded);
            if key.name.is_empty() {
                key.name.clone_from(&decoded.object().metadata().name);
            }
            let reviewer = self.reviewer(permit, Operation::Create, what, &key, dry_run).await?;
            let mut decoded = self.owned_by_own_node(permit, decoded).await?;
            if let Some(reviewer) = &reviewer {
                decoded = self.mutate_new(permit, reviewer, decoded, &context).await?;
                // A node would get the Secrets that a webhook adds to its mirror pod (I6).
                require_own_record(permit, decoded.object())?;
            }
            // Creates that charge the same quota would conflict, so this server runs them one after the other.
            // They do not wait for each other's webhooks.
            let waits = reviewer.is_some() || is_converted_for_store(info);
            let turn = if context.quotas.is_empty() || waits {
                None
            } else {
                Some(self.policies.turn(&namespace).await)
            };
            if turn.is_some() {
                context = self.policies.context(&namespace).await?;
            }
            // Cached policies can be stale. They suffice to admit an object, because the write checks their revisions, but
            // not to refuse one.
            let mut certain = depends_on_others(decoded.object());
            let accounts = Accounts::of(decoded.object());
            if certain {
                context = self.policies.read(&namespace, &accounts).await?;
            }
            let mut names_tried = 0;
            for attempt in 0..limits::WRITE_ATTEMPTS_MAX {
                let definition = self.definition_unchanged(permit, info, certain).await?;
                let admitted = match admit_create(permit, decoded, &context, &self.environment) {
                    Ok(admitted) => admitted,
                    Err(NotAdmitted {
                        decoded: Some(refused), ..
                    }) if !certain || (has_uncounted_quota(&context) && Instant::now() < counted_by) => {
                        context = self.read_counted(&namespace, &accounts, counted_by).await?;
                        (certain, decoded) = (true, refused);
                        continue;
                    }
                    Err(refused) => return Err(refused.error),
                };
                let key = admitted.object().key();
                let generated = admitted.name_is_generated();
                let mut admitted = admitted;
                self.label_bound(admitted.object_mut()).await?;
                // A value that another request has taken in the meantime is chosen again.
                let as_asked = may_claim(info).then(|| admitted.object().clone_object());
                let _offer = self.complete_new(admitted.object_mut(), attempt).await?;
                let has_claims = as_asked.is_some();
                let inserted = self
                    .store_new(permit, admitted, definition, reviewer.as_ref(), has_claims, dry_run)
                    .await?;
                let admitted = match inserted {
                    Inserted::Done(stored) => return Ok(stored.shown_to(permit)),
                    Inserted::Exists(admitted) => {
                        names_tried += 1;
                        if !generated || names_tried >= limits::GENERATE_NAME_ATTEMPTS_MAX {
                            return Err(ApiError::already_exists(info, &key.name));
                        }
                        admitted
                    }
                    Inserted::ContextChanged(mut admitted) => {
                        if let Some(as_asked) = as_asked {
                            *admitted.object_box_mut() = as_asked;
                        }
                        context = self.policies.read(&namespace, &accounts).await?;
                        certain = true;
                        admitted
                    }
                };
                decoded = admitted.into_decoded();
            }
            let name = &decoded.object().metadata().name;
            Err(ApiError::conflict(
                info,
                name,
                "its namespace or its quotas kept changing; please try again",
            ))
        })
    }

    /// Stores a new object, which `value` encodes, if its admission context and the definition of its kind are as they were.
    async fn insert(
        &self,
        permit: &Permit,
        admitted: Admitted,
        value: Bytes,
        definition: Option<Compare>,
    ) -> Result<Inserted, ApiError> {
        let key = admitted.object().key();
        let range = object_range(admitted.object().info(), &key);
        let mut txn = Txn {
            compares: vec![at_revision(range.clone(), 0)],
            success: vec![put(&range, value.clone())],
            failure: vec![Op::Range(RangeRequest {
                keys_only: true,
                ..RangeRequest::latest(range)
            })],
        };
        let charges = guard_context(&admitted, &key.namespace, &mut txn)?;
        txn.compares.extend(definition);
        add_claims(None, Some(admitted.object()), &mut txn);
        let answer = self.commit(permit, txn).await?;
        if answer.succeeded {
            self.policies.note_charges(&key.namespace, charges, answer.revision);
            return Ok(Inserted::Done(Stored::with_object(
                admitted.into_object(),
                value,
                answer.revision,
            )));
        }
        Ok(if object_exists(&answer) {
            Inserted::Exists(admitted)
        } else {
            Inserted::ContextChanged(admitted)
        })
    }

    /// Asks the validating webhooks about an admitted object, and stores it.
    async fn store_new(
        &self,
        permit: &Permit,
        mut admitted: Admitted,
        definition: Option<Compare>,
        reviewer: Option<&Reviewer<'_>>,
        has_claims: bool,
        dry_run: bool,
    ) -> Result<Inserted, ApiError> {
        self.require_readable_params(permit, admitted.object(), None).await?;
        if let Some(reviewer) = reviewer {
            reviewer.validate(Some(admitted.object()), None).await?;
        }
        if dry_run {
            return self.pretend(admitted).await;
        }
        let waited = reviewer.is_some() || is_converted_for_store(admitted.object().info());
        let value = self.encode_converted(admitted.object_mut()).await?;
        if waited && !has_claims {
            self.insert_reviewed(permit, admitted, value, definition).await
        } else {
            self.insert(permit, admitted, value, definition).await
        }
    }

    /// Stores an object that webhooks have seen. If a quota has changed meanwhile, the object is charged again, but the webhooks are
    /// not asked again.
    async fn insert_reviewed(
        &self,
        permit: &Permit,
        admitted: Admitted,
        value: Bytes,
        definition: Option<Compare>,
    ) -> Result<Inserted, ApiError> {
        let info = admitted.object().info();
        let namespace = admitted.object().metadata().namespace.clone();
        let mut inserted = self.insert(permit, admitted, value.clone(), definition).await?;
        let _turn = match &inserted {
            Inserted::ContextChanged(_) => self.policies.turn(&namespace).await,
            Inserted::Done(_) | Inserted::Exists(_) => return Ok(inserted),
        };
        for _ in 0..limits::WRITE_ATTEMPTS_MAX {
            let Inserted::ContextChanged(admitted) = inserted else {
                return Ok(inserted);
            };
            let accounts = Accounts::of(admitted.object());
            let context = self.policies.read(&namespace, &accounts).await?;
            let admitted = admitted.among(&context).map_err(|refused| refused.error)?;
            let definition = self.definition_unchanged(permit, info, true).await?;
            inserted = self.insert(permit, admitted, value.clone(), definition).await?;
        }
        Ok(inserted)
    }

    /// Checks a dry run's insert without storing it.
    async fn pretend(&self, mut admitted: Admitted) -> Result<Inserted, ApiError> {
        let value = encode(admitted.object_mut())?;
        let object = admitted.object();
        if self
            .read_one(object.ops(), &object.key(), Consistency::Linearizable)
            .await?
            .is_some()
        {
            return Ok(Inserted::Exists(admitted));
        }
        if self.takes_used_node_port(None, object).await? {
            return Ok(Inserted::ContextChanged(admitted));
        }
        Ok(Inserted::Done(Stored::with_object(admitted.into_object(), value, 0)))
    }
}

/// Returns the key of the new object, as far as the request determines it.
fn target(permit: &Permit, decoded: &Decoded) -> ObjectKey {
    let name = permit
        .request_info()
        .map(|request| request.key().name.as_str())
        .unwrap_or_default();
    ObjectKey::new(namespace_of(permit, decoded), name)
}

fn namespace_of(permit: &Permit, decoded: &Decoded) -> String {
    if !decoded.object().info().namespaced {
        return String::new();
    }
    let of_request = permit
        .request_info()
        .map(|info| info.key().namespace.as_str())
        .unwrap_or_default();
    let of_object = &decoded.object().metadata().namespace;
    if of_request.is_empty() {
        of_object.clone()
    } else {
        of_request.to_owned()
    }
}

/// Returns true for priority classes. Only one can be the default, so their admission depends on all others, which no
/// precondition covers.
fn depends_on_others(object: &dyn Object) -> bool {
    object.downcast_ref::<PriorityClass>().is_some()
}

/// Adds the state that admission saw to the preconditions: the namespace's revision, no quotas newer than those seen,
/// and the revisions of charged quotas. Returns the charged quotas by name.
fn guard_context(
    admitted: &Admitted,
    namespace: &str,
    txn: &mut Txn,
) -> Result<Vec<(String, ResourceQuota)>, ApiError> {
    let Some(state) = admitted.namespace() else {
        return Ok(Vec::new());
    };
    let namespace_range = object_range(ops_of("", "namespaces").info(), &ObjectKey::new("", namespace));
    txn.compares.push(at_revision(namespace_range, state.revision));
    txn.compares.push(no_newer_quota(namespace, admitted.quotas_seen()));
    add_charges(admitted.charges(), namespace, txn)
}

fn no_newer_quota(namespace: &str, seen: Revision) -> Compare {
    let prefix = trireme_kinds::namespace_prefix(ops_of("", "resourcequotas").info(), namespace);
    Compare {
        range: KeyRange::prefix(prefix),
        result: CompareResult::Less,
        target: CompareTarget::ModRevision(seen + 1),
    }
}

fn object_exists(answer: &TxnResponse) -> bool {
    answer
        .responses
        .iter()
        .any(|response| matches!(response, OpResponse::Range(range) if !range.kvs.is_empty()))
}
