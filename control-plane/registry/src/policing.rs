//! Applies admission policies to one request: reads their parameters, and carries out what they decide.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::Value;
use trireme_admission::{
    policies::{
        Binding, Bound, Complaint, Frame, MutatingPolicy, ParamQuery, Verdict, configuration_error, params_of, refusal,
        without_params,
    },
    webhooks::Reinvocations,
};
use trireme_apimachinery::expressions::{ResourceTarget, Reviewed, ReviewedRequest};
use trireme_auth::{Subresource, UserPermissions};
use trireme_base::status::ApiError;
use trireme_kinds::{
    Catalogue,
    facts::selectors,
    object::{KindOps, Object, ObjectKey},
};
use trireme_kv::{Consistency, KeyRange, RangePages};
use trireme_proto::{
    api::{
        admissionregistration::v1::ParamKind,
        meta::v1::{LabelSelector, ObjectMeta},
    },
    schema,
};

use super::{
    Stored,
    reviewer::{Reviewer, Shown},
};
use crate::admission::ops_of;

/// HTTP status code of a request that mutating policies refuse.
const FORBIDDEN: i32 = 403;

/// A policy with one binding and its parameters.
struct Invocation<'p, P> {
    policy: &'p P,
    binding: &'p Binding,
    /// Position of the version that the policy wants.
    position: usize,
    /// `null` if there are none.
    params: Value,
    /// Position of the policy among all of its type.
    number: usize,
}

/// Reason why a policy cannot be applied.
struct Problem<'p> {
    frame: &'p Frame,
    binding: Option<&'p Binding>,
    why: String,
}

impl Reviewer<'_> {
    /// Lets the mutating policies change an object. Returns true if one did.
    ///
    /// # Errors
    /// [`Denied`](trireme_base::status::Reason::Denied).
    pub(super) async fn apply_policies(
        &self,
        object: &mut Box<dyn Object>,
        old: Option<&dyn Object>,
        round: usize,
        calls: &mut Reinvocations,
    ) -> Result<bool, ApiError> {
        let policies = &self.rules.policies.mutating;
        if policies.is_empty() {
            return Ok(false);
        }
        let (invocations, problems) = self
            .invocations(
                policies,
                |policy| &policy.frame,
                Some(object.metadata()),
                old.map(Object::metadata),
            )
            .await?;
        let problems = problems.into_iter().filter(|problem| !problem.frame.ignores_failures);
        let mut complaints: Vec<_> = problems
            .map(|problem| {
                let why = configuration_error(problem.binding, &problem.why);
                complaint(problem.frame, problem.binding, &why, "Forbidden")
            })
            .collect();
        let mut has_changed = false;
        if !invocations.is_empty() {
            let namespace = self.namespace().await?;
            for invocation in &invocations {
                if round > 0 && !calls.is_due(invocation.number) {
                    continue;
                }
                let changed = self
                    .apply_policy(invocation, &namespace, object, old, &mut complaints)
                    .await?;
                calls.called(invocation.number, invocation.policy.is_reinvoked, changed);
                has_changed |= changed;
            }
        }
        match complaints.first() {
            None => Ok(has_changed),
            Some(first) => {
                let (info, name) = (self.versions[0].info(), name_of(Some(object.metadata()), &self.key));
                let status = refusal(info, &name, &first.message, &complaints, Some(FORBIDDEN));
                Err(ApiError::denied(status))
            }
        }
    }

    /// Applies the changes of one policy. Returns true if the object is another one.
    async fn apply_policy(
        &self,
        invocation: &Invocation<'_, MutatingPolicy>,
        namespace: &Value,
        object: &mut Box<dyn Object>,
        old: Option<&dyn Object>,
        complaints: &mut Vec<Complaint>,
    ) -> Result<bool, ApiError> {
        let (policy, binding) = (invocation.policy, invocation.binding);
        let mut complain = |why: &str| {
            if !policy.frame.ignores_failures {
                complaints.push(complaint(&policy.frame, Some(binding), why, "Invalid"));
            }
        };
        let shown = self.shown(invocation.position, Some(&**object), old).await?;
        let is_concerned = |reviewed: Reviewed<'_>| policy.frame.is_concerned(reviewed, &invocation.params);
        match self.with_reviewed(&shown, namespace, is_concerned)? {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(why) => {
                complain(&why);
                return Ok(false);
            }
        }
        let mut has_changed = false;
        for mutation in &policy.mutations {
            // Each change sees the object after those before it.
            let shown = self.shown(invocation.position, Some(&**object), old).await?;
            let (group, version, kind) = shown.kind();
            let types = if self.part == Subresource::Scale {
                schema::kind(group, version, kind).into()
            } else {
                self.versions[invocation.position].field_types()
            };
            let change = |reviewed: Reviewed<'_>| policy.change(mutation, reviewed, &invocation.params, types);
            let changed = match self.with_reviewed(&shown, namespace, change)? {
                Ok(after) => {
                    let replaced = self.replaced(&**object, &shown, &after).await;
                    replaced.map_err(|error| error.message().to_owned())
                }
                Err(why) => Err(why),
            };
            match changed {
                Ok(Some(changed)) => (*object, has_changed) = (changed, true),
                Ok(None) => {}
                Err(why) => complain(&why),
            }
        }
        Ok(has_changed)
    }

    /// Asks the validating policies. `show` returns the object in one of the versions.
    ///
    /// # Errors
    /// As [`apply_policies`](Self::apply_policies).
    pub(super) async fn check_policies<'s>(
        &self,
        object: Option<&ObjectMeta>,
        old: Option<&ObjectMeta>,
        show: impl Fn(usize) -> BoxFuture<'s, Result<Shown, ApiError>> + Send + Sync,
    ) -> Result<(), ApiError> {
        let policies = &self.rules.policies.validating;
        if policies.is_empty() {
            return Ok(());
        }
        let (invocations, problems) = self.invocations(policies, |policy| &policy.frame, object, old).await?;
        let mut verdict = Verdict::default();
        for problem in problems {
            verdict.add_error(problem.frame, problem.binding, &problem.why);
        }
        if !invocations.is_empty() {
            let namespace = self.namespace().await?;
            for Invocation {
                policy,
                binding,
                position,
                params,
                ..
            } in &invocations
            {
                let shown = show(*position).await?;
                let findings = self.with_reviewed(&shown, &namespace, |reviewed| policy.check(reviewed, params));
                let findings = findings.or_else(|error| policy.unanswered(binding, error.message()).ok_or(error))?;
                verdict.add(&policy.frame, binding, findings);
            }
        }
        self.permit.identity().note(|notes| {
            for (name, value) in verdict.annotations() {
                notes.annotate(name, value);
            }
            notes.warn(std::mem::take(&mut verdict.warnings));
        });
        match verdict.refusal {
            None => Ok(()),
            Some(complaint) => {
                let (info, name) = (self.versions[0].info(), name_of(object.or(old), &self.key));
                let message = ApiError::forbidden_object(info, &name, &complaint.message);
                let status = refusal(info, &name, message.message(), &[complaint], None);
                Err(ApiError::denied(status))
            }
        }
    }

    /// Returns the policies that a request concerns, with all parameters of all their bindings.
    async fn invocations<'p, P: Send + Sync>(
        &self,
        policies: &'p [Bound<P>],
        frame_of: impl Fn(&'p P) -> &'p Frame + Sync,
        object: Option<&ObjectMeta>,
        old: Option<&ObjectMeta>,
    ) -> Result<(Vec<Invocation<'p, P>>, Vec<Problem<'p>>), ApiError> {
        let (mut invocations, mut problems) = (Vec::new(), Vec::new());
        for (number, bound) in policies.iter().enumerate() {
            let (policy, frame) = (&*bound.policy, frame_of(&*bound.policy));
            let Some(position) = self.selects(&frame.criteria, object, old)? else {
                continue;
            };
            for binding in &bound.bindings {
                if let Some(criteria) = &binding.criteria
                    && self.selects(criteria, object, old)?.is_none()
                {
                    continue;
                }
                match self.params(frame, binding).await? {
                    Ok(params) => invocations.extend(params.into_iter().map(|params| Invocation {
                        policy,
                        binding,
                        position,
                        params,
                        number,
                    })),
                    Err(why) => problems.push(Problem {
                        frame,
                        binding: Some(binding),
                        why,
                    }),
                }
            }
        }
        Ok((invocations, problems))
    }

    /// Returns the kinds that are served. If that of a policy's parameters is not among them, its definition may be new, so this
    /// waits until the server shows all that is stored.
    async fn kinds_with(&self, kind: Option<&ParamKind>) -> Arc<Catalogue> {
        let authorizer = self.permit.identity().authorizer();
        let kinds = authorizer.kinds();
        match kind {
            Some(kind) if kinds.by_api_version(&kind.api_version, &kind.kind).is_none() => {
                authorizer.reach(self.registry.applied_revision()).await;
                authorizer.kinds()
            }
            _ => kinds,
        }
    }

    /// Reads the parameters of a binding. The inner error is the reason why it cannot be applied.
    async fn params(&self, frame: &Frame, binding: &Binding) -> Result<Result<Vec<Value>, String>, ApiError> {
        let reference = binding.param_ref.as_ref();
        let kinds = self.kinds_with(frame.param_kind.as_ref()).await;
        let query = params_of(&kinds, frame.param_kind.as_ref(), reference, &self.key.namespace);
        let found: Vec<Stored> = match query {
            Err(why) => return Ok(Err(why)),
            Ok(ParamQuery::Nothing) => return Ok(Ok(vec![Value::Null])),
            Ok(ParamQuery::Named(ops, key)) => {
                let found = self.registry.read_one(ops, &key, Consistency::Linearizable).await?;
                found.into_iter().collect()
            }
            Ok(ParamQuery::Selected(ops, namespace, labels)) => self.selected(ops, &namespace, labels).await?,
        };
        if found.is_empty() {
            return Ok(without_params(reference).map(|()| Vec::new()));
        }
        let objects: Vec<&Stored> = found.iter().collect();
        if let Err(error) = self.registry.convert(objects[0].ops(), &objects).await {
            return Ok(Err(error.message().to_owned()));
        }
        let params = found
            .iter()
            .map(|stored| json(&**stored.object()?))
            .collect::<Result<_, _>>()?;
        Ok(Ok(params))
    }

    /// Reads the objects that have some labels.
    async fn selected(
        &self,
        ops: &'static dyn KindOps,
        namespace: &str,
        labels: &LabelSelector,
    ) -> Result<Vec<Stored>, ApiError> {
        let range = KeyRange::prefix(trireme_kinds::namespace_prefix(ops.info(), namespace));
        let mut pages = RangePages::new(&*self.registry.kv, range, Consistency::Linearizable);
        let mut found = Vec::new();
        while let Some(page) = pages.next().await? {
            for stored in page.iter().filter_map(|kv| Stored::of_kind(ops, kv)) {
                if selectors::matches(labels, &stored.metadata()?.labels) {
                    found.push(stored);
                }
            }
        }
        Ok(found)
    }

    /// Returns the namespace as policies see it; `null` for a cluster-scoped object.
    async fn namespace(&self) -> Result<Value, ApiError> {
        let namespaces = ops_of("", "namespaces");
        if self.key.namespace.is_empty() || self.resources[0].is_namespaces() {
            return Ok(Value::Null);
        }
        let key = ObjectKey::new("", &*self.key.namespace);
        let found = self
            .registry
            .read_one(namespaces, &key, Consistency::Linearizable)
            .await?;
        let found = found.ok_or_else(|| ApiError::not_found(namespaces.info(), &key.name))?;
        let mut found = json(&**found.object()?)?;
        if let Some(metadata) = found["metadata"].as_object_mut() {
            metadata.remove("managedFields");
            metadata.remove("ownerReferences");
        }
        Ok(found)
    }

    /// Calls a function with what expressions see of the request.
    pub(super) fn with_reviewed<R>(
        &self,
        shown: &Shown,
        namespace: &Value,
        evaluate: impl FnOnce(Reviewed<'_>) -> R,
    ) -> Result<R, ApiError> {
        let attributes = self.review("", shown).attributes().map_err(no_json)?;
        let resource = self.resources[0];
        let resource = ResourceTarget {
            group: resource.group.to_owned(),
            resource: resource.plural.to_owned(),
            subresource: self.part.as_str().to_owned(),
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            ..ResourceTarget::default()
        };
        let (object, old_object) = shown.objects();
        let authorizer = self.permit.identity().authorizer();
        Ok(UserPermissions::evaluate(authorizer, &self.user, |permissions| {
            evaluate(Reviewed {
                object,
                old_object,
                attributes: &attributes,
                request: ReviewedRequest {
                    namespace,
                    authorizer: permissions,
                    resource: &resource,
                },
            })
        })?)
    }
}

/// Returns the reason why a mutating policy refuses a request.
fn complaint(policy: &Frame, binding: Option<&Binding>, why: &str, reason: &str) -> Complaint {
    let message = match binding {
        Some(binding) => format!(
            "policy '{}' with binding '{}' denied request: {why}",
            policy.name, binding.name
        ),
        None => format!("policy {:?} denied request: {why}", policy.name),
    };
    Complaint {
        message,
        reason: reason.to_owned(),
    }
}

/// Returns the name of an object for messages. A new one need not have one yet.
fn name_of(metadata: Option<&ObjectMeta>, key: &ObjectKey) -> String {
    let names = metadata.map(|metadata| [&metadata.name, &metadata.generate_name]);
    let mut names = std::iter::once(&key.name).chain(names.into_iter().flatten());
    names
        .find(|name| !name.is_empty())
        .map_or("Unknown", |name| name)
        .to_owned()
}

fn json(object: &dyn Object) -> Result<Value, ApiError> {
    serde_json::from_slice(&object.to_json().map_err(no_json)?).map_err(no_json)
}

fn no_json(error: serde_json::Error) -> ApiError {
    ApiError::internal("an object has no JSON").context(error)
}
