//! Asks the webhooks that one request concerns: mutating ones in turn, validating ones at the same time. Policies come before
//! the webhooks of their type.
//!
//! Nothing is locked meanwhile. A webhook that does not answer harms only the requests that its rules select.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use futures::{
    FutureExt,
    future::{join_all, ready},
};
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_admission::{
    Operation,
    matching::{Labels, MatchedRequest, ResourceVersion, selects},
    webhooks::{Reinvocations, Review, Verdict, Webhook, denial},
};
use trireme_apimachinery::{patch, patch::PatchType};
use trireme_auth::{Permit, Subresource};
use trireme_base::{environment::Environment, status::ApiError};
use trireme_kinds::object::{KindOps, Object, ObjectKey};
use trireme_proto::api::{
    admissionregistration::v1::MatchResources, authentication::v1::UserInfo, autoscaling::v1::Scale,
    meta::v1::ObjectMeta,
};

use super::{Registry, admission_rules::Rules, scale::writable_scale_of};
use crate::{
    admission::{Decoded, Validation, ops_of},
    webhooks::{Call, CallOutcome, WebhookClient},
};

/// Group, version and name of a kind.
pub(crate) type KindName = (&'static str, &'static str, &'static str);

/// Kind of the objects that the subresource `scale` takes.
const SCALE: KindName = ("autoscaling", "v1", "Scale");

/// One request, and the webhooks that may have to be asked about it.
pub(super) struct Reviewer<'a> {
    pub(super) client: &'a WebhookClient,
    pub(super) environment: &'a Environment,
    pub(super) permit: &'a Permit,
    pub(super) registry: &'a Registry,
    pub(super) rules: Arc<Rules>,
    pub(super) user: Arc<UserInfo>,
    pub(super) operation: Operation,
    /// The requested version of the kind, then its other versions.
    pub(super) versions: Vec<&'static dyn KindOps>,
    /// Resources of these versions.
    pub(super) resources: Vec<ResourceVersion<'static>>,
    pub(super) part: Subresource,
    /// The name is empty if it is not known yet. The namespace of a namespace is its own name.
    pub(super) key: ObjectKey,
    pub(super) namespace_labels: Option<Arc<Labels>>,
    pub(super) dry_run: bool,
    /// Options of the request, as JSON.
    pub(super) options: Value,
}

/// Objects in the form that a webhook gets.
pub(super) struct Shown {
    /// Position of the version among those of the request.
    position: usize,
    kind: KindName,
    request_kind: KindName,
    object: Value,
    old_object: Value,
}

impl Shown {
    /// Returns the kind of the object.
    pub(super) fn kind(&self) -> KindName {
        self.kind
    }

    /// Returns the new and the old object.
    pub(super) fn objects(&self) -> (&Value, &Value) {
        (&self.object, &self.old_object)
    }
}

impl Reviewer<'_> {
    /// Lets the mutating policies and webhooks change a new object, or a new version of `old`. `plugins` lets the plugins look
    /// at the object again after one changed it.
    ///
    /// # Errors
    /// [`Denied`](trireme_base::status::Reason::Denied), or [`WebhookFailed`](trireme_base::status::Reason::WebhookFailed).
    pub(super) async fn mutate(
        &self,
        mut object: Box<dyn Object>,
        old: Option<&dyn Object>,
        plugins: impl Fn(&mut dyn Object) + Send + Sync,
    ) -> Result<Box<dyn Object>, ApiError> {
        let mut calls = Reinvocations::default();
        let mut calls_of_policies = Reinvocations::default();
        let mut has_changed = false;
        for round in 0..2 {
            if self
                .apply_policies(&mut object, old, round, &mut calls_of_policies)
                .await?
            {
                has_changed = true;
                calls.changed();
            }
            for (index, hook) in self.rules.webhooks.mutating.iter().enumerate() {
                if round > 0 && !calls.is_due(index) {
                    continue;
                }
                let Some(position) =
                    self.selects(&hook.criteria, Some(object.metadata()), old.map(Object::metadata))?
                else {
                    continue;
                };
                let shown = self.shown(position, Some(&*object), old).await?;
                let verdict = self.ask(hook, true, &shown, (round, index)).await?;
                let changed = match verdict.filter(|verdict| !verdict.patch.is_empty()) {
                    Some(verdict) => self.patched(hook, &*object, &shown, &verdict.patch).await?,
                    None => None,
                };
                self.note_mutation(hook, (round, index), changed.is_some());
                calls.called(index, hook.is_reinvoked, changed.is_some());
                if let Some(changed) = changed {
                    (object, has_changed) = (changed, true);
                    calls_of_policies.changed();
                }
            }
            if !has_changed {
                break;
            }
            let before = object.clone_object();
            plugins(&mut *object);
            if !object.is_equal(&*before) {
                calls.changed();
                calls_of_policies.changed();
            }
        }
        Ok(object)
    }

    /// Asks the validating webhooks. A deletion has no new object, and a creation no old one.
    ///
    /// # Errors
    /// As [`mutate`](Self::mutate).
    pub(super) async fn validate(&self, object: Option<&dyn Object>, old: Option<&dyn Object>) -> Result<(), ApiError> {
        let [metadata, old_metadata] = [object, old].map(|object| object.map(Object::metadata));
        self.check_policies(metadata, old_metadata, |position| {
            self.shown(position, object, old).boxed()
        })
        .await?;
        let mut selected = Vec::new();
        let mut shown = BTreeMap::new();
        for (index, hook) in self.rules.webhooks.validating.iter().enumerate() {
            if let Some(position) = self.selects(&hook.criteria, metadata, old_metadata)? {
                if let Entry::Vacant(entry) = shown.entry(position) {
                    entry.insert(self.shown(position, object, old).await?);
                }
                selected.push((index, hook, position));
            }
        }
        let calls = selected
            .into_iter()
            .map(|(index, hook, position)| self.ask(hook, false, &shown[&position], (0, index)));
        let answers = join_all(calls).await;
        answers.into_iter().try_for_each(|answer| answer.map(drop))
    }

    /// Asks about a deletion. Mutating webhooks can only refuse it.
    ///
    /// # Errors
    /// As [`mutate`](Self::mutate).
    pub(super) async fn review_deletion(&self, old: &dyn Object) -> Result<(), ApiError> {
        for (index, hook) in self.rules.webhooks.mutating.iter().enumerate() {
            if let Some(position) = self.selects(&hook.criteria, None, Some(old.metadata()))? {
                let shown = self.shown(position, None, Some(old)).await?;
                let verdict = self.ask(hook, true, &shown, (0, index)).await?;
                refuse_patch(hook, verdict)?;
            }
        }
        self.validate(None, Some(old)).await
    }

    /// Asks about an object that is carried out and not stored, such as an eviction. Returns it as the webhooks changed it.
    ///
    /// # Errors
    /// As [`mutate`](Self::mutate).
    pub(super) async fn review_order(&self, kind: KindName, mut order: Value) -> Result<Value, ApiError> {
        let shown = |object: &Value, position| Shown {
            position,
            kind,
            request_kind: kind,
            object: object.clone(),
            old_object: Value::Null,
        };
        // The options of a connection have no metadata, so no selector of objects matches them.
        let metadata_in = |order: &Value| serde_json::from_value::<ObjectMeta>(order.get("metadata")?.clone()).ok();
        for (index, hook) in self.rules.webhooks.mutating.iter().enumerate() {
            if let Some(position) = self.selects(&hook.criteria, metadata_in(&order).as_ref(), None)? {
                let verdict = self.ask(hook, true, &shown(&order, position), (0, index)).await?;
                if self.operation == Operation::Connect {
                    refuse_patch(hook, verdict)?;
                } else if let Some(verdict) = verdict.filter(|verdict| !verdict.patch.is_empty()) {
                    order = applied(&order, &verdict.patch)?;
                }
            }
        }
        let metadata = metadata_in(&order);
        self.check_policies(metadata.as_ref(), None, |position| {
            ready(Ok(shown(&order, position))).boxed()
        })
        .await?;
        let mut calls = Vec::new();
        for (index, hook) in self.rules.webhooks.validating.iter().enumerate() {
            if let Some(position) = self.selects(&hook.criteria, metadata.as_ref(), None)? {
                calls.push((hook, shown(&order, position), (0, index)));
            }
        }
        let answers = join_all(
            calls
                .iter()
                .map(|(hook, shown, place)| self.ask(hook, false, shown, *place)),
        )
        .await;
        answers.into_iter().try_for_each(|answer| answer.map(drop))?;
        Ok(order)
    }

    /// Returns the version in which a webhook or policy wants the request; `None` if it does not want it.
    pub(super) fn selects(
        &self,
        criteria: &MatchResources,
        object: Option<&ObjectMeta>,
        old: Option<&ObjectMeta>,
    ) -> Result<Option<usize>, ApiError> {
        let object_labels = [object, old].map(|meta| meta.map(|meta| &meta.labels));
        let is_namespace = self.resources[0].is_namespaces() && self.part == Subresource::None;
        // A new namespace is not stored yet, and a changed one has other labels.
        let own_labels = object_labels[0].filter(|_| is_namespace);
        let request = MatchedRequest {
            operation: self.operation,
            versions: &self.resources,
            subresource: self.part.as_str(),
            namespace: &self.key.namespace,
            name: &self.key.name,
            namespace_labels: own_labels.or(self.namespace_labels.as_deref()),
            object_labels,
        };
        selects(criteria, &request)
            .map_err(|_| ApiError::not_found(ops_of("", "namespaces").info(), &self.key.namespace))
    }

    /// Returns the objects in one of the versions.
    pub(super) async fn shown(
        &self,
        position: usize,
        object: Option<&dyn Object>,
        old: Option<&dyn Object>,
    ) -> Result<Shown, ApiError> {
        let mut shown = Shown {
            position,
            kind: self.kind_at(position),
            request_kind: self.kind_at(0),
            object: Value::Null,
            old_object: Value::Null,
        };
        if let Some(object) = object {
            shown.object = self.json_of(position, object).await?;
        }
        if let Some(old) = old {
            shown.old_object = self.json_of(position, old).await?;
        }
        Ok(shown)
    }

    fn kind_at(&self, position: usize) -> KindName {
        let info = self.versions[position].info();
        if self.part == Subresource::Scale {
            SCALE
        } else {
            (info.group, info.version, info.kind)
        }
    }

    async fn json_of(&self, position: usize, object: &dyn Object) -> Result<Value, ApiError> {
        let no_json = |error| ApiError::internal("an object has no JSON").context(error);
        if self.part == Subresource::Scale {
            return serde_json::to_value(writable_scale_of(object)?).map_err(no_json);
        }
        let ops = self.versions[position];
        let converted = self.registry.in_version(ops, object).await?;
        let text = ops.json_of(converted.as_deref().unwrap_or(object)).map_err(no_json)?;
        serde_json::from_slice(&text).map_err(no_json)
    }

    /// Applies a patch. `None` if it changes nothing.
    async fn patched(
        &self,
        hook: &Webhook,
        object: &dyn Object,
        shown: &Shown,
        patch: &[u8],
    ) -> Result<Option<Box<dyn Object>>, ApiError> {
        let after = applied(&shown.object, patch)?;
        let replaced = self.replaced(object, shown, &after).await;
        replaced.map_err(|error| {
            let why = format!("the patch of webhook {:?} does not fit: {}", hook.name, error.message());
            ApiError::webhook_failed(why)
        })
    }

    /// Returns the object with new JSON. `None` if it changes nothing.
    pub(super) async fn replaced(
        &self,
        object: &dyn Object,
        shown: &Shown,
        after: &Value,
    ) -> Result<Option<Box<dyn Object>>, ApiError> {
        let mut patched = if self.part == Subresource::Scale {
            let scale: Scale =
                serde_json::from_value(after.clone()).map_err(|error| ApiError::bad_request(error.to_string()))?;
            let mut scaled = object.clone_object();
            scaled.set_replicas(scale.spec.unwrap_or_default().replicas);
            scaled
        } else {
            let ops = self.versions[shown.position];
            let patched = Decoded::from_patched(ops, after, Vec::new(), Validation::Ignore)?.into_object();
            let converted = self.registry.in_version(object.ops(), &*patched).await?;
            converted.unwrap_or(patched)
        };
        patched.set_defaults();
        Ok((!patched.is_equal(object)).then_some(patched))
    }

    /// Asks one webhook. Returns `None` if it does not answer, and the request goes on nevertheless. `place` has the round and the
    /// position of the webhook.
    async fn ask(
        &self,
        hook: &Webhook,
        is_mutating: bool,
        shown: &Shown,
        place: (usize, usize),
    ) -> Result<Option<Verdict>, ApiError> {
        if !self.meets_conditions(hook, shown)? {
            return Ok(None);
        }
        if self.dry_run && hook.has_side_effects {
            let why = format!("admission webhook {:?} does not support dry run", hook.name);
            return Err(ApiError::bad_request(why));
        }
        let start = Instant::now();
        let answer = self.call(hook, is_mutating, shown).await;
        // A webhook can refuse garbage collection, but a dead one does not block it.
        let fails_open = hook.ignores_failures || (self.operation == Operation::Delete && self.permit.is_system());
        let outcome = match &answer {
            Ok(verdict) if verdict.is_allowed => CallOutcome::Allowed,
            Ok(_) => CallOutcome::Denied,
            Err(_) if fails_open => CallOutcome::FailedOpen,
            Err(_) => CallOutcome::FailedClosed,
        };
        self.client.observe(&Call {
            webhook: &hook.name,
            is_mutating,
            operation: self.operation,
            outcome,
            duration: start.elapsed(),
        });
        let verdict = match answer {
            Ok(verdict) => verdict,
            Err(why) => {
                let why = format!("failed calling webhook {:?}: {why}", hook.name);
                if !fails_open {
                    return Err(ApiError::webhook_failed(why));
                }
                tracing::warn!(
                    configuration = hook.configuration,
                    error = why,
                    "continued without a webhook"
                );
                let kind = if is_mutating { "mutation" } else { "validating" };
                let name = format!(
                    "failed-open.{kind}.webhook.admission.k8s.io/round_{}_index_{}",
                    place.0, place.1
                );
                self.permit
                    .identity()
                    .note(|notes| notes.annotate(name, hook.name.clone()));
                return Ok(None);
            }
        };
        self.permit.identity().note(|notes| {
            for (key, value) in &verdict.audit_annotations {
                notes.annotate(format!("{}/{key}", hook.name), value.clone());
            }
            notes.warn(verdict.warnings.clone());
        });
        if verdict.is_allowed {
            Ok(Some(verdict))
        } else {
            Err(ApiError::denied(denial(&hook.name, verdict.status)))
        }
    }

    /// Returns true if the request meets a webhook's match conditions.
    fn meets_conditions(&self, hook: &Webhook, shown: &Shown) -> Result<bool, ApiError> {
        if hook.conditions.is_empty() {
            return Ok(true);
        }
        match self.with_reviewed(shown, &Value::Null, |reviewed| {
            hook.conditions.are_met(reviewed, &Value::Null)
        })? {
            Ok(is_met) => Ok(is_met),
            Err(_) if hook.ignores_failures => Ok(false),
            Err(why) => Err(ApiError::forbidden_object(self.versions[0].info(), &self.key.name, why)),
        }
    }

    /// Returns the request for a webhook.
    pub(super) fn review<'r>(&'r self, uid: &'r str, shown: &'r Shown) -> Review<'r> {
        Review {
            uid,
            kind: shown.kind,
            resource: self.resources[shown.position],
            request_kind: shown.request_kind,
            request_resource: self.resources[0],
            subresource: self.part.as_str(),
            namespace: &self.key.namespace,
            // A generated name exists only after the mutating webhooks.
            name: match self.key.name.as_str() {
                "" => shown.object["metadata"]["name"].as_str().unwrap_or_default(),
                name => name,
            },
            operation: self.operation,
            user: &self.user,
            object: &shown.object,
            old_object: &shown.old_object,
            dry_run: self.dry_run,
            options: &self.options,
        }
    }

    async fn call(&self, hook: &Webhook, is_mutating: bool, shown: &Shown) -> Result<Verdict, String> {
        let version = hook
            .version
            .ok_or("webhook does not accept known AdmissionReview versions (v1, v1beta1)")?;
        let uid = self.environment.uid();
        let body = self
            .review(&uid, shown)
            .to_json(version)
            .map_err(|error| format!("could not create admission objects: {error}"))?;
        let answer = self.client.call(&hook.client, body, hook.timeout_seconds).await;
        let answer = answer.map_err(|why| format!("failed to call webhook: {why}"))?;
        Verdict::read(&answer, version, &uid, is_mutating)
            .map_err(|why| format!("received invalid webhook response: {why}"))
    }

    /// Notes in the audit record whether a webhook changed the object.
    fn note_mutation(&self, hook: &Webhook, (round, index): (usize, usize), has_changed: bool) {
        self.permit.identity().note(|notes| {
            let value = json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": has_changed});
            let name = format!("mutation.webhook.admission.k8s.io/round_{round}_index_{index}");
            notes.annotate(name, value.to_string());
        });
    }
}

fn applied(object: &Value, patch: &[u8]) -> Result<Value, ApiError> {
    patch::apply(None, PatchType::Json, object, patch).map_err(ApiError::webhook_failed)
}

/// Refuses a patch where there is no object to change.
fn refuse_patch(hook: &Webhook, verdict: Option<Verdict>) -> Result<(), ApiError> {
    match verdict.filter(|verdict| !verdict.patch.is_empty()) {
        None => Ok(()),
        Some(_) => Err(ApiError::webhook_failed(format_args!(
            "admission webhook {:?} attempted to modify the object, which is not supported for this operation",
            hook.name
        ))),
    }
}
