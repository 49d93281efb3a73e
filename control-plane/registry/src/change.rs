//! Optimistic update loop for existing objects: read, decide, and write if the object is still the same.
//!
//! The first attempt reads this server's replica without asking the leader. The transaction's precondition detects a
//! stale read. A result that is not a write, such as a refusal, is confirmed with a linearizable read before it is
//! returned.
//!
//! Clients' changes of custom objects are decided in the version of the request, and stored in the storage version. Other
//! changes leave the version as it is, and so need no webhook.

use bytes::Bytes;
use futures::future::BoxFuture;
use trireme_auth::{Permit, Subresource};
use trireme_base::{limits, status::ApiError};
use trireme_kinds::object::{KindOps, Object, ObjectKey};
use trireme_kv::{Consistency, KeyRange, KeyValue, Op, OpResponse, RangeRequest, Revision, Txn};
use trireme_proto::v1::Encoding;
use trireme_world::network::claims;

use super::{
    Registry, Stored, at_revision,
    charge::add_charges,
    claims::{ClaimContext, add_claims},
    conversion::with_stored_spec,
    large_objects, object_range, put,
    stored::{encode, encode_deleted},
    working_memory,
};
use crate::admission::{
    admit::{AdmittedChange, ChangeOutcome, Charge},
    change::ProposedChange,
};

/// Result of a change.
#[derive(Debug)]
pub struct Changed {
    /// The new state, or the last state of a removed object.
    pub stored: Stored,
    /// The old state; `None` if the object is new.
    pub before: Option<Stored>,
    /// True if the object was removed, because this change completed its deletion.
    pub gone: bool,
}

/// Options of the update loop.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempts {
    /// Decides, but writes nothing.
    dry_run: bool,
    converted: Converted,
}

/// Callers for whom a webhook converts the objects of a custom kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Converted {
    Nobody,
    Clients,
    Everybody,
}

impl Attempts {
    pub(super) fn of_write(dry_run: bool) -> Self {
        Self {
            dry_run,
            converted: Converted::Clients,
        }
    }

    /// Returns the options of a deletion. It needs only the metadata.
    pub(super) fn of_deletion(dry_run: bool) -> Self {
        Self {
            converted: Converted::Nobody,
            ..Self::of_write(dry_run)
        }
    }

    /// Returns the options of a write that stores an object in another version.
    pub(super) fn of_migration() -> Self {
        Self {
            converted: Converted::Everybody,
            ..Self::of_write(false)
        }
    }

    fn is_converted(self, permit: &Permit) -> bool {
        match self.converted {
            Converted::Nobody => false,
            Converted::Clients => permit.request_info().is_some(),
            Converted::Everybody => true,
        }
    }
}

/// An object that was read, and whether the read was linearizable.
struct Reading {
    stored: Stored,
    certain: bool,
}

/// A decision with the encoded object.
enum Step {
    /// The object needs no change.
    Nothing,
    /// Replace the object.
    Put(Box<dyn Object>, Bytes),
    /// Remove the object, which has this last state.
    Remove(Box<dyn Object>, Bytes),
}

/// Result of one attempt to write.
enum Written {
    /// The write succeeded.
    Done(Changed),
    /// Another write changed the object or a quota first. Contains the current object.
    Overtaken(Option<Stored>),
}

impl Registry {
    /// Changes an object. `decide` can be called several times, each time with the current object.
    ///
    /// The object that `decide` returns is admitted, which can wait for webhooks. If the stored object changes meanwhile,
    /// all of it is repeated.
    pub(super) async fn change<C: Into<ProposedChange>>(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        attempts: Attempts,
        mut decide: impl FnMut(&Stored) -> Result<C, ApiError> + Send,
    ) -> Result<Changed, ApiError> {
        let mut decide = |stored: &Stored| decide(stored).map(Into::into);
        self.change_erased(permit, ops, key, attempts, &mut decide).await
    }

    /// Boxed and not generic: otherwise each caller compiles the whole write path again, and proves again that it is `Send`.
    fn change_erased<'a>(
        &'a self,
        permit: &'a Permit,
        ops: &'static dyn KindOps,
        key: &'a ObjectKey,
        attempts: Attempts,
        decide: &'a mut (dyn FnMut(&Stored) -> Result<ProposedChange, ApiError> + Send),
    ) -> BoxFuture<'a, Result<Changed, ApiError>> {
        Box::pin(async move {
            let missing = || ApiError::not_found(ops.info(), &key.name);
            let mut reading = self.read_for_change(ops, key).await?.ok_or_else(missing)?;
            let (mut memory, mut counted_bytes) = (None, 0);
            let (mut was_overtaken, mut place) = (false, None);
            let mut context = self.claim_context(ops, false).await?;
            let is_converted = ops.info().is_custom() && attempts.is_converted(permit);
            for _ in 0..limits::WRITE_ATTEMPTS_MAX {
                // Dry runs, errors and writes that change nothing also show the object.
                self.contact.confirm_secret(permit, reading.stored.revision()).await?;
                // Another write can have enlarged the object since the last attempt.
                let decoded_bytes = working_memory::object_bytes(ops, reading.stored.value(), Encoding::Protobuf);
                if decoded_bytes > 2 * counted_bytes {
                    // Requests with a turn may be waiting for this place.
                    drop((memory.take(), place.take()));
                    let room = self.room_for_change(permit, reading.stored.size_bytes())?;
                    large_objects::note_changed(reading.stored.size_bytes()).await;
                    let turn = working_memory::turn_to_change(permit, &key.namespace, decoded_bytes).await?;
                    (memory, counted_bytes) = (Some((room, turn)), decoded_bytes);
                }
                if is_converted {
                    self.convert(ops, &[&reading.stored]).await?;
                }
                let proposed = decide(&reading.stored);
                let admitted = match proposed {
                    Ok(change) => {
                        self.admit_change(permit, change, &reading.stored, attempts.dry_run)
                            .await
                    }
                    Err(error) => Err(error),
                };
                let is_stored_converted = is_converted && !attempts.dry_run;
                let step = match admitted {
                    Ok(change) if is_stored_converted => self.converted_step(permit, change, &reading.stored).await,
                    Ok(change) => Step::of(change, &reading.stored, context.as_ref()),
                    Err(error) => Err(error),
                };
                let is_answer = attempts.dry_run || matches!(step, Err(_) | Ok(Step::Nothing));
                if is_answer && !reading.certain {
                    let current = self
                        .read_one(ops, key, Consistency::Linearizable)
                        .await?
                        .ok_or_else(missing)?;
                    reading.certain = true;
                    if current.revision() != reading.stored.revision() {
                        reading.stored = current;
                        continue;
                    }
                }
                let step = step?;
                let charges = match &step {
                    Step::Put(object, _) => {
                        let old = reading.stored.object()?;
                        if attempts.dry_run && self.takes_used_node_port(Some(&**old), &**object).await? {
                            context = self.claim_context(ops, true).await?;
                            continue;
                        }
                        self.require_feasible_resize(permit, &**old, &**object).await?;
                        self.charges_of_change(&**old, &**object, was_overtaken).await?
                    }
                    Step::Nothing | Step::Remove(..) => Vec::new(),
                };
                if attempts.dry_run {
                    return Ok(step.into_changed(&reading.stored, reading.stored.revision()));
                }
                if let Step::Put(object, value) = &step {
                    self.require_memory_for_change(permit, &reading.stored, &**object, value)?;
                }
                let revision = reading.stored.revision();
                match self.write(permit, step, reading.stored, &charges).await? {
                    Written::Done(changed) => return Ok(changed),
                    Written::Overtaken(current) => {
                        let stored = current.ok_or_else(missing)?;
                        // If the object is the same, another one may have taken a value that this one wants.
                        if stored.revision() == revision {
                            context = self.claim_context(ops, true).await?;
                        }
                        reading = Reading { stored, certain: true };
                        // A change with a precondition ends at its second attempt. Controllers must not wait for a client's webhooks.
                        if was_overtaken && place.is_none() && permit.request_info().is_some() {
                            place = Some(self.retry_queues.enter(object_range(ops.info(), key).start).await);
                            reading = self.read_for_change(ops, key).await?.ok_or_else(missing)?;
                        }
                        was_overtaken = true;
                    }
                }
            }
            Err(ApiError::modified(ops.info(), &key.name))
        })
    }

    /// Encodes a change of a custom object in the storage version. An object in an older version is stored again even if nothing
    /// changes: programs rely on that to bring all objects into the storage version.
    async fn converted_step(&self, permit: &Permit, change: AdmittedChange, before: &Stored) -> Result<Step, ApiError> {
        let mut object = match change.into_outcome() {
            ChangeOutcome::Unchanged if !before.is_outdated() => return Ok(Step::Nothing),
            ChangeOutcome::Unchanged => before.decode()?,
            ChangeOutcome::Replace(object) => object,
            ChangeOutcome::Remove(object) => return Step::of(AdmittedChange::removal(object), before, None),
        };
        let mut value = self.encode_converted(&mut *object).await?;
        if permit
            .request_info()
            .is_some_and(|info| info.subresource() == Subresource::Status)
        {
            value = with_stored_spec(value, before)?;
        }
        if value == before.value() {
            return Ok(Step::Nothing);
        }
        Ok(Step::Put(object, value))
    }

    async fn read_for_change(&self, ops: &'static dyn KindOps, key: &ObjectKey) -> Result<Option<Reading>, ApiError> {
        if let Some(stored) = self.read_one(ops, key, Consistency::Serializable).await? {
            return Ok(Some(Reading { stored, certain: false }));
        }
        let stored = self.read_one(ops, key, Consistency::Linearizable).await?;
        Ok(stored.map(|stored| Reading { stored, certain: true }))
    }

    async fn write(
        &self,
        permit: &Permit,
        step: Step,
        before: Stored,
        charges: &[Charge],
    ) -> Result<Written, ApiError> {
        let range = object_range(before.kind(), before.key());
        let mut txn = match &step {
            Step::Nothing => return Ok(Written::Done(step.into_changed(&before, before.revision()))),
            Step::Put(_, value) => replace_txn(&range, before.revision(), value.clone()),
            Step::Remove(..) => remove_txn(&range, before.revision()),
        };
        let namespace = &before.key().namespace;
        let charged = add_charges(charges, namespace, &mut txn)?;
        let after = match &step {
            Step::Put(object, _) => Some(&**object),
            Step::Nothing | Step::Remove(..) => None,
        };
        if claims::may_claim(before.kind()) {
            add_claims(Some(&**before.object()?), after, &mut txn);
        }
        let answer = self.commit(permit, txn).await?;
        if answer.succeeded {
            self.policies.note_charges(namespace, charged, answer.revision);
            return Ok(Written::Done(step.into_changed(&before, answer.revision)));
        }
        Ok(Written::Overtaken(current_of(answer.responses, &before)))
    }
}

impl Step {
    fn of(change: AdmittedChange, before: &Stored, context: Option<&ClaimContext>) -> Result<Self, ApiError> {
        Ok(match change.into_outcome() {
            ChangeOutcome::Unchanged => Self::Nothing,
            ChangeOutcome::Replace(mut object) => {
                if let Some(context) = context {
                    context.complete(&mut *object, Some(&**before.object()?))?;
                }
                match encode(&mut *object)? {
                    value if value == before.value() => Self::Nothing,
                    value => Self::Put(object, value),
                }
            }
            ChangeOutcome::Remove(mut object) => {
                let value = encode_deleted(&mut *object)?;
                Self::Remove(object, value)
            }
        })
    }

    fn into_changed(self, before: &Stored, revision: Revision) -> Changed {
        let gone = matches!(self, Self::Remove(..));
        let stored = match self {
            Self::Nothing => before.clone(),
            Self::Put(object, value) | Self::Remove(object, value) => {
                Stored::with_object(object, value, revision).shown_by(before.ops())
            }
        };
        Changed {
            stored,
            before: Some(before.clone()),
            gone,
        }
    }
}

fn replace_txn(range: &KeyRange, revision: Revision, value: Bytes) -> Txn {
    Txn {
        compares: vec![at_revision(range.clone(), revision)],
        success: vec![put(range, value)],
        failure: vec![Op::Range(RangeRequest::latest(range.clone()))],
    }
}

fn remove_txn(range: &KeyRange, revision: Revision) -> Txn {
    Txn {
        compares: vec![at_revision(range.clone(), revision)],
        success: vec![Op::Delete {
            range: range.clone(),
            prev_kv: false,
        }],
        failure: vec![Op::Range(RangeRequest::latest(range.clone()))],
    }
}

fn current_of(responses: Vec<OpResponse>, before: &Stored) -> Option<Stored> {
    let kv = responses.into_iter().find_map(|response| match response {
        OpResponse::Range(range) => range.kvs.into_iter().next(),
        OpResponse::Put(_) | OpResponse::Delete { .. } | OpResponse::Txn(_) => None,
    });
    kv.map(
        |KeyValue {
             value, mod_revision, ..
         }| Stored::new(before.ops(), before.key().clone(), value, mod_revision),
    )
}

/// Parses a resource version, which must be a number.
pub(super) fn parse_revision(text: &str) -> Result<Revision, ApiError> {
    let number = text.parse::<Revision>().ok().filter(|revision| *revision > 0);
    number.ok_or_else(|| {
        ApiError::bad_request(format!(
            "Invalid value: {text:?}: the resource version is not a number of this cluster"
        ))
    })
}
