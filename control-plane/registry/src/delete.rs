//! Deletes objects, or marks them for deletion while a grace period or finalizers hold them.

use jiff::Timestamp;
use serde_json::Value;
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::{
    limits,
    status::{ApiError, Reason},
};
use trireme_kinds::{
    facts::pods,
    object::{KindOps, Object, ObjectKey},
};
use trireme_proto::api::{
    core::v1::Pod,
    meta::v1::{DeleteOptions as SentOptions, ObjectMeta, Time},
};
use trireme_world::controller::mark_terminating;

use super::{
    Changed, Registry, Stored,
    change::{Attempts, parse_revision},
    conversion::has_converter,
    own_writes::require_own_record,
};
use crate::admission::{
    admit::{AdmittedChange, admit_deletion, is_finished},
    change::ProposedChange,
};

const DRY_RUN_ALL: &str = "All";
const BACKGROUND: &str = "Background";
const FOREGROUND: &str = "Foreground";
const ORPHAN: &str = "Orphan";
const FOREGROUND_FINALIZER: &str = "foregroundDeletion";
const ORPHAN_FINALIZER: &str = "orphan";

/// Kinds whose pods stay by default. Kubernetes does this for clients older than its garbage collector.
const ORPHANING: [(&str, &str); 2] = [("batch", "jobs"), ("", "replicationcontrollers")];

/// Treatment of the objects that a deleted object owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Propagation {
    /// Not specified: the object's finalizers decide, then its kind's default.
    #[default]
    Unsaid,
    /// The garbage collector deletes them after the owner.
    Background,
    /// The object's finalizers decide, then [`Background`](Self::Background). The leader's loops use this.
    AsHeld,
    /// They are deleted before the owner.
    Foreground,
    /// They stay and lose their owner.
    Orphan,
}

/// Options of a deletion.
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// Grace period of a pod in seconds; `None` for the pod's own value, 0 to remove it at once.
    pub grace_period_seconds: Option<i64>,
    /// Treatment of owned objects.
    pub propagation: Propagation,
    /// Required uid; empty for any.
    pub uid: String,
    /// Required resource version; empty for any.
    pub resource_version: String,
    /// Runs everything except the deletion.
    pub dry_run: bool,
}

/// Result of a deletion.
#[derive(Debug)]
pub struct Deleted {
    /// The object's last state, or its current one if finalizers or a grace period hold it.
    pub stored: Stored,
    /// True if the object was removed.
    pub gone: bool,
}

impl Registry {
    /// Deletes an object, or marks it for deletion.
    ///
    /// # Errors
    /// `NotFound`, `Conflict` if a precondition does not hold, `Forbidden` for namespaces that must stay.
    pub async fn delete(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        options: &DeleteOptions,
    ) -> Result<Deleted, ApiError> {
        permit.require(&[Verb::Delete], ops.info(), Subresource::None, key)?;
        options.check()?;
        let mut deleted = self.delete_permitted(permit, ops, key, None, options).await?;
        if has_converter(ops.info()) && permit.request_info().is_some() {
            deleted.stored = self.shown(ops, &deleted).await?;
        }
        Ok(deleted)
    }

    /// Returns a deleted object in the version of the request while finalizers hold it. If it is gone, or if the webhook does not
    /// convert it, it has the version in which it was stored: no deletion depends on a webhook.
    async fn shown(&self, ops: &'static dyn KindOps, deleted: &Deleted) -> Result<Stored, ApiError> {
        let stored = deleted.stored.undecoded();
        if !deleted.gone && self.convert(ops, &[&stored]).await.is_ok() {
            return Ok(stored);
        }
        let of_version = stored.undecoded().object()?.ops();
        Ok(stored.shown_by(of_version))
    }

    /// Does the same for a caller that has checked the permission. An object with another uid than `listed_uid` counts as missing.
    pub(super) async fn delete_permitted(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        listed_uid: Option<&str>,
        options: &DeleteOptions,
    ) -> Result<Deleted, ApiError> {
        let now = self.environment.timestamp();
        let attempts = Attempts::of_deletion(options.dry_run);
        // A forced deletion stores nothing, so that it works with a full disk.
        let marks_first =
            permit.request_info().is_some() && !options.dry_run && options.grace_period_seconds != Some(0);
        let changed = self
            .change(permit, ops, key, attempts, |current| {
                let before = &**current.object()?;
                if listed_uid.is_some_and(|uid| uid != before.metadata().uid) {
                    return Err(ApiError::not_found(ops.info(), &key.name));
                }
                require_own_record(permit, before)?;
                let mut change = deletion(current, options, now)?;
                if marks_first && is_waiting_pod(before) {
                    change = change.without_removal();
                }
                Ok(ProposedChange::Deletion(change, options.for_webhooks()))
            })
            .await?;
        if changed.gone || !is_finished(&**changed.stored.object()?) {
            return Ok(changed.into());
        }
        self.remove_marked(permit, changed.stored).await
    }

    /// Removes a pod that a deletion has only marked. If the request ends before that, the leader removes it.
    async fn remove_marked(&self, permit: &Permit, marked: Stored) -> Result<Deleted, ApiError> {
        let uid = &marked.object()?.metadata().uid;
        let remove = |current: &Stored| {
            let object = current.decode()?;
            if object.metadata().uid != *uid {
                return Err(ApiError::not_found(marked.kind(), &marked.key().name));
            }
            Ok(AdmittedChange::removal(object))
        };
        let attempts = Attempts::of_deletion(false);
        match self.change(permit, marked.ops(), marked.key(), attempts, remove).await {
            Ok(changed) => Ok(changed.into()),
            // The leader was faster.
            Err(error) if error.reason() == Reason::NotFound => Ok(Deleted {
                stored: marked,
                gone: true,
            }),
            Err(error) => Err(error),
        }
    }
}

impl From<Changed> for Deleted {
    fn from(changed: Changed) -> Self {
        Self {
            stored: changed.stored,
            gone: changed.gone,
        }
    }
}

impl DeleteOptions {
    /// Converts the options that clients send.
    ///
    /// # Errors
    /// `Invalid` for unknown or contradictory options.
    pub fn of_sent(sent: SentOptions) -> Result<Self, ApiError> {
        refuse_nonsense(&sent)?;
        let propagation = match (sent.propagation_policy.as_deref(), sent.orphan_dependents) {
            (Some(FOREGROUND), _) => Propagation::Foreground,
            (Some(ORPHAN), _) | (None, Some(true)) => Propagation::Orphan,
            (None, None) => Propagation::Unsaid,
            _ => Propagation::Background,
        };
        let preconditions = sent.preconditions.unwrap_or_default();
        Ok(Self {
            // Kubernetes takes a negative period as 1 s.
            grace_period_seconds: sent
                .grace_period_seconds
                .map(|seconds| if seconds < 0 { 1 } else { seconds }),
            propagation,
            uid: preconditions.uid.unwrap_or_default(),
            resource_version: preconditions.resource_version.unwrap_or_default(),
            dry_run: !sent.dry_run.is_empty(),
        })
    }

    /// Returns the grace period and the propagation by their names in JSON, if they are set.
    fn for_webhooks(&self) -> Vec<(&'static str, Value)> {
        let policy = match self.propagation {
            Propagation::Unsaid => None,
            Propagation::Background | Propagation::AsHeld => Some(BACKGROUND),
            Propagation::Foreground => Some(FOREGROUND),
            Propagation::Orphan => Some(ORPHAN),
        };
        let mut fields = vec![
            ("gracePeriodSeconds", Value::from(self.grace_period_seconds)),
            ("propagationPolicy", Value::from(policy)),
        ];
        fields.retain(|(_, value)| !value.is_null());
        fields
    }

    /// Refuses invalid options.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        let seconds = self.grace_period_seconds.unwrap_or(0);
        if !(0..=limits::GRACE_PERIOD_MAX_SECONDS).contains(&seconds) {
            let limit = limits::GRACE_PERIOD_MAX_SECONDS;
            return Err(ApiError::bad_request(format!(
                "the grace period must be between 0 and {limit} seconds, not {seconds}"
            )));
        }
        if !self.resource_version.is_empty() {
            parse_revision(&self.resource_version)?;
        }
        Ok(())
    }
}

fn refuse_nonsense(sent: &SentOptions) -> Result<(), ApiError> {
    let mut errors = FieldErrors::default();
    errors.field("propagationPolicy", |errors| {
        let Some(policy) = sent.propagation_policy.as_deref() else {
            return;
        };
        if sent.orphan_dependents.is_some() {
            errors.invalid(policy, "orphanDependents and deletionPropagation cannot be both set");
        }
        if !matches!(policy, BACKGROUND | FOREGROUND | ORPHAN) {
            errors.not_supported(policy, &[BACKGROUND, FOREGROUND, ORPHAN]);
        }
    });
    errors.field("dryRun", |errors| {
        for value in sent.dry_run.iter().filter(|value| *value != DRY_RUN_ALL) {
            errors.not_supported(value, &[DRY_RUN_ALL]);
        }
    });
    let errors = errors.into_errors();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(ApiError::invalid_options("DeleteOptions", &errors))
    }
}

/// Returns true for a pod without a node whose deletion has not begun. Clients such as Airflow tell from its `deletionTimestamp` that
/// it will never run, and a watch shows only stored states.
fn is_waiting_pod(object: &dyn Object) -> bool {
    let pod = object.downcast_ref::<Pod>();
    pod.is_some_and(|pod| !pods::is_bound(pod)) && object.metadata().deletion_timestamp.is_none()
}

/// Decides the next step of an object's deletion.
fn deletion(current: &Stored, options: &DeleteOptions, now: Timestamp) -> Result<AdmittedChange, ApiError> {
    deletion_of(current.decode()?, current, options, now)
}

/// Does the same for a changed object, which is stored if the deletion takes a step.
pub(super) fn deletion_of(
    mut object: Box<dyn Object>,
    current: &Stored,
    options: &DeleteOptions,
    now: Timestamp,
) -> Result<AdmittedChange, ApiError> {
    admit_deletion(&*object)?;
    check_preconditions(current, object.metadata(), options)?;
    let kind = object.info();
    set_propagation(object.metadata_mut(), options.propagation, kind);
    match grace_period(&*object, options.grace_period_seconds) {
        // The deletion has begun already, and does not become faster. Only the treatment of owned objects can be new.
        Grace::Keep
            if !is_finished(&*object) && object.metadata().finalizers == current.object()?.metadata().finalizers =>
        {
            return Ok(AdmittedChange::unchanged());
        }
        Grace::Keep => {}
        Grace::Seconds(seconds) => mark(object.metadata_mut(), seconds, now),
    }
    if current.object()?.metadata().deletion_timestamp.is_none() {
        let now = Time {
            seconds: now.as_second(),
            nanos: 0,
        };
        mark_terminating(&mut *object, now);
    }
    if is_finished(&*object) {
        Ok(AdmittedChange::removal(object))
    } else {
        Ok(AdmittedChange::internal(object))
    }
}

pub(super) fn check_preconditions(
    current: &Stored,
    meta: &ObjectMeta,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let conflict = |what: &str, wanted: &str, actual: &str| {
        let why = format!("Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {actual}");
        Err(ApiError::conflict(current.kind(), &current.key().name, why))
    };
    if !options.uid.is_empty() && options.uid != meta.uid {
        return conflict("UID", &options.uid, &meta.uid);
    }
    if !options.resource_version.is_empty() && options.resource_version != meta.resource_version {
        return conflict("ResourceVersion", &options.resource_version, &meta.resource_version);
    }
    Ok(())
}

fn set_propagation(meta: &mut ObjectMeta, propagation: Propagation, kind: &KindInfo) {
    let is_said = |finalizer: &String| matches!(finalizer.as_str(), FOREGROUND_FINALIZER | ORPHAN_FINALIZER);
    let wanted = match propagation {
        // An earlier deletion or a user decided this.
        Propagation::Unsaid | Propagation::AsHeld if meta.deletion_timestamp.is_some() => return,
        Propagation::Unsaid | Propagation::AsHeld if meta.finalizers.iter().any(is_said) => return,
        Propagation::Unsaid if ORPHANING.contains(&(kind.group, kind.plural)) => Some(ORPHAN_FINALIZER),
        Propagation::Unsaid | Propagation::Background | Propagation::AsHeld => None,
        Propagation::Foreground => Some(FOREGROUND_FINALIZER),
        Propagation::Orphan => Some(ORPHAN_FINALIZER),
    };
    meta.finalizers
        .retain(|finalizer| !is_said(finalizer) || Some(finalizer.as_str()) == wanted);
    if let Some(wanted) = wanted.filter(|wanted| !meta.finalizers.iter().any(|finalizer| finalizer == wanted)) {
        meta.finalizers.push(wanted.to_owned());
    }
}

/// Remaining time of an object.
enum Grace {
    /// The time that an earlier deletion set.
    Keep,
    /// Seconds from the first deletion; 0 for none.
    Seconds(i64),
}

fn grace_period(object: &dyn Object, requested: Option<i64>) -> Grace {
    let meta = object.metadata();
    // Kinds without graceful deletion wait only for their finalizers.
    let wanted = object.graceful_deletion_seconds(requested).unwrap_or(0);
    // A pod can ask for any period. A time after the year 9999 has no JSON, and would break all lists of pods.
    let wanted = wanted.clamp(0, limits::GRACE_PERIOD_MAX_SECONDS);
    match (meta.deletion_timestamp.is_some(), meta.deletion_grace_period_seconds) {
        (false, _) => Grace::Seconds(wanted),
        // A repeated deletion can only shorten the time.
        (true, Some(left)) if left > 0 && requested.is_some() && wanted < left => Grace::Seconds(wanted),
        (true, _) => Grace::Keep,
    }
}

fn mark(meta: &mut ObjectMeta, grace_seconds: i64, now: Timestamp) {
    // A shorter period counts from the first deletion.
    let first = meta.deletion_timestamp.zip(meta.deletion_grace_period_seconds);
    let began = first.map_or(now.as_second(), |(end, seconds)| end.seconds.saturating_sub(seconds));
    // A later deadline would make the pod's tokens valid again.
    let latest = first.map_or(i64::MAX, |(end, _)| end.seconds);
    meta.deletion_timestamp = Some(Time {
        seconds: began.saturating_add(grace_seconds).max(now.as_second()).min(latest),
        nanos: 0,
    });
    meta.deletion_grace_period_seconds = Some(grace_seconds);
    if meta.generation > 0 {
        meta.generation += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_period_counts_from_the_first_deletion() {
        let mut meta = ObjectMeta::default();
        for (now, period, end) in [(100, 30, 130), (105, 29, 129), (110, 2, 110), (200, 1, 110)] {
            mark(&mut meta, period, Timestamp::from_second(now).unwrap());
            assert_eq!(meta.deletion_timestamp.unwrap().seconds, end);
        }
    }

    #[test]
    fn a_negative_period_is_one_second() {
        let sent = SentOptions {
            grace_period_seconds: Some(-1),
            ..SentOptions::default()
        };
        assert_eq!(DeleteOptions::of_sent(sent).unwrap().grace_period_seconds, Some(1));
    }
}
