//! Applies defaults, admission plugins and validation to objects that are created or changed.
//!
//! Functions here do no I/O. The registry passes in what a decision depends on, such as the namespace and its quotas,
//! as an [`AdmissionContext`], and makes the revisions in it preconditions of the write.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trireme_admission::{
    AdmissionError, AdmissionLookup, AdmissionReason, AdmissionRequest, NamespacePhase, Operation, PodAccount,
    PodSecurityPolicy, PriorityClasses, matching::Labels,
};
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo, limits::DEFAULT_TOLERATION_SECONDS};
use trireme_auth::{FieldManager, Permit, RequestInfo};
use trireme_base::{
    environment::Environment,
    status::{ApiError, Cause},
};
use trireme_kinds::{
    certificate_signing_request,
    kind::Kind,
    object::{Object, ObjectKey},
    validation::metadata,
};
use trireme_kv::Revision;
use trireme_policy::rbac::EscalationError;
use trireme_proto::api::{
    certificates::v1::CertificateSigningRequest,
    core::v1::{LimitRange, Namespace, ResourceQuota},
    meta::v1::ObjectMeta,
    node::v1::RuntimeClass,
    rbac::v1::{ClusterRole, Role},
};

use super::{
    Decoded,
    owners::{Owners, own_new},
    signers,
};

/// A namespace, as far as creates depend on it.
#[derive(Debug, Clone)]
pub(crate) struct NamespaceState {
    pub(crate) revision: Revision,
    pub(crate) terminating: bool,
    /// Standards for its pods.
    pub(crate) pod_security: PodSecurityPolicy,
    pub(crate) labels: Arc<Labels>,
}

/// A quota at a revision.
#[derive(Debug, Clone)]
pub(crate) struct QuotaState {
    pub(crate) name: String,
    pub(crate) revision: Revision,
    pub(crate) quota: Arc<ResourceQuota>,
}

/// Objects and settings that admission of a new object reads.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdmissionContext {
    /// `None` for cluster-scoped kinds, and if there is no such namespace.
    pub(crate) namespace: Option<NamespaceState>,
    /// Ordered by name.
    pub(crate) quotas: Vec<QuotaState>,
    /// Ordered by name.
    pub(crate) limit_ranges: Vec<Arc<LimitRange>>,
    /// Priority classes of the cluster.
    pub(crate) priority_classes: Arc<PriorityClasses>,
    /// The storage class of claims that name none.
    pub(crate) default_storage_class: Option<String>,
    /// The ingress class of ingresses that name none.
    pub(crate) default_ingress_class: Option<String>,
    /// The storage classes whose volumes can grow.
    pub(crate) expandable_storage_classes: BTreeSet<String>,
    /// Seconds for which pods stay on a node that is not ready; `None` for the usual time.
    pub(crate) default_toleration_seconds: Option<i64>,
    /// Service accounts of the namespace by name; at least the one that the object needs.
    pub(crate) service_accounts: Arc<BTreeMap<String, Arc<PodAccount>>>,
    /// Runtime classes of the cluster, by name.
    pub(crate) runtime_classes: Arc<BTreeMap<String, Arc<RuntimeClass>>>,
    /// Standards for the pods of the namespace.
    pub(crate) pod_security: PodSecurityPolicy,
}

/// A quota with the object's share added.
#[derive(Debug)]
pub(crate) struct Charge {
    pub(crate) name: String,
    pub(crate) revision: Revision,
    pub(crate) quota: ResourceQuota,
}

/// A new object that may be stored if the objects that admission read have not changed.
#[derive(Debug)]
pub struct Admitted {
    object: Box<dyn Object>,
    name_is_generated: bool,
    namespace: Option<NamespaceState>,
    quotas_seen: Revision,
    charges: Vec<Charge>,
    owners: Owners,
}

/// A new object that is not admitted.
#[derive(Debug)]
pub(crate) struct NotAdmitted {
    pub(crate) error: ApiError,
    /// Object to admit again, if an outdated namespace or quota may be the reason.
    pub(crate) decoded: Option<Decoded>,
}

impl From<ApiError> for NotAdmitted {
    fn from(error: ApiError) -> Self {
        Self { error, decoded: None }
    }
}

/// A change that may be stored in the place of the version that it was decided on.
#[derive(Debug)]
pub(crate) struct AdmittedChange(pub(super) ChangeOutcome);

/// Result of a change.
#[derive(Debug)]
pub(crate) enum ChangeOutcome {
    /// There is nothing to do.
    Unchanged,
    /// This is the new version.
    Replace(Box<dyn Object>),
    /// The object is removed, because nothing holds it any more. This is its last state.
    Remove(Box<dyn Object>),
}

impl AdmissionContext {
    /// The highest revision of a quota that was seen; 0 if there is none.
    fn quotas_seen(&self) -> Revision {
        self.quotas.iter().map(|quota| quota.revision).max().unwrap_or(0)
    }
}

impl AdmissionLookup for AdmissionContext {
    fn namespace(&self, _name: &str) -> Option<NamespacePhase> {
        // All belong to the namespace of the object.
        self.namespace.as_ref().map(|state| {
            if state.terminating {
                NamespacePhase::Terminating
            } else {
                NamespacePhase::Active
            }
        })
    }

    fn limit_ranges(&self, _namespace: &str) -> Vec<Arc<LimitRange>> {
        self.limit_ranges.clone()
    }

    fn priority_classes(&self) -> Arc<PriorityClasses> {
        self.priority_classes.clone()
    }

    fn default_storage_class(&self) -> Option<String> {
        self.default_storage_class.clone()
    }

    fn default_ingress_class(&self) -> Option<String> {
        self.default_ingress_class.clone()
    }

    fn can_expand(&self, storage_class: &str) -> bool {
        self.expandable_storage_classes.contains(storage_class)
    }

    fn default_toleration_seconds(&self) -> i64 {
        self.default_toleration_seconds.unwrap_or(DEFAULT_TOLERATION_SECONDS)
    }

    fn service_account(&self, _namespace: &str, name: &str) -> Option<PodAccount> {
        self.service_accounts.get(name).map(Arc::as_ref).cloned()
    }

    fn namespace_label(&self, _namespace: &str, key: &str) -> Option<&str> {
        self.namespace.as_ref()?.labels.get(key).map(String::as_str)
    }

    fn pod_security(&self, _namespace: &str) -> PodSecurityPolicy {
        self.pod_security
    }

    fn runtime_class(&self, name: &str) -> Option<Arc<RuntimeClass>> {
        self.runtime_classes.get(name).cloned()
    }
}

impl Admitted {
    pub(crate) fn object(&self) -> &dyn Object {
        &*self.object
    }

    pub(crate) fn object_mut(&mut self) -> &mut dyn Object {
        &mut *self.object
    }

    /// The object, to be replaced by another state of it.
    pub(crate) fn object_box_mut(&mut self) -> &mut Box<dyn Object> {
        &mut self.object
    }

    pub(crate) fn into_object(self) -> Box<dyn Object> {
        self.object
    }

    pub(crate) fn name_is_generated(&self) -> bool {
        self.name_is_generated
    }

    pub(crate) fn namespace(&self) -> Option<&NamespaceState> {
        self.namespace.as_ref()
    }

    pub(crate) fn quotas_seen(&self) -> Revision {
        self.quotas_seen
    }

    pub(crate) fn charges(&self) -> &[Charge] {
        &self.charges
    }

    /// Admits the object in this context. The object stays as it is.
    ///
    /// # Errors
    /// `NotFound` for the namespace, `Forbidden` in an ending namespace or beyond a quota.
    pub(crate) fn among(mut self, context: &AdmissionContext) -> Result<Self, NotAdmitted> {
        let request = AdmissionRequest {
            operation: Operation::Create,
            info: self.object.info(),
            key: self.object.key(),
        };
        let charges = trireme_admission::validate(&request, &*self.object, context)
            .map_err(|error| not_admitted(request.info, &request.key, error))
            .and_then(|()| charge_quotas(None, &*self.object, context));
        match charges {
            Ok(charges) => {
                self.namespace.clone_from(&context.namespace);
                self.quotas_seen = context.quotas_seen();
                self.charges = charges;
                Ok(self)
            }
            Err(error) => Err(NotAdmitted {
                error,
                decoded: Some(self.into_decoded()),
            }),
        }
    }

    /// Returns the object to be admitted again, with another name if it was generated.
    pub(crate) fn into_decoded(mut self) -> Decoded {
        self.object.forget_identity();
        if self.name_is_generated {
            self.object.metadata_mut().name.clear();
        }
        Decoded::internal(self.object).with_owners(self.owners)
    }
}

impl AdmittedChange {
    /// Returns the new or the last state of the object; `None` if nothing changes.
    pub(crate) fn object(&self) -> Option<&dyn Object> {
        match &self.0 {
            ChangeOutcome::Replace(object) | ChangeOutcome::Remove(object) => Some(&**object),
            ChangeOutcome::Unchanged => None,
        }
    }

    pub(crate) fn into_outcome(self) -> ChangeOutcome {
        self.0
    }

    /// Returns the outcome without a change.
    pub(crate) fn unchanged() -> Self {
        Self(ChangeOutcome::Unchanged)
    }

    /// A change that the registry itself made of a stored object, within what its permit covers (a deletion mark, a
    /// binding, a node's report): only metadata, or fields that no client has a say in.
    pub(crate) fn internal(object: Box<dyn Object>) -> Self {
        Self(ChangeOutcome::Replace(object))
    }

    /// Returns the removal of an object that nothing holds.
    pub(crate) fn removal(object: Box<dyn Object>) -> Self {
        Self(ChangeOutcome::Remove(object))
    }

    /// Returns a change that stores the last state of an object instead of removing it.
    pub(crate) fn without_removal(self) -> Self {
        match self.0 {
            ChangeOutcome::Remove(object) => Self::internal(object),
            ChangeOutcome::Replace(_) | ChangeOutcome::Unchanged => self,
        }
    }
}

/// A new object before it is validated.
struct PreparedNew {
    object: Box<dyn Object>,
    request: AdmissionRequest,
    name_is_generated: bool,
    owners: Owners,
}

/// Gives a new object its identity, its owners, and what defaults and plugins set.
fn prepare_new(
    permit: &Permit,
    decoded: Decoded,
    context: &AdmissionContext,
    environment: &Environment,
) -> Result<PreparedNew, ApiError> {
    let owners = decoded.owners();
    let mut object = decoded.into_object();
    let info = object.info();
    let name_is_generated = identify_new(permit, info, object.metadata_mut(), environment)?;
    object.set_defaults();
    // The creator owns the fields that were sent and their defaults. Fields that the server adds from here on have no owner.
    if owners == Owners::ToBeFound {
        let manager = permit.manager().map(FieldManager::name);
        own_new(manager, &mut *object, environment.now())?;
    }
    object.prepare_create();
    set_requester(permit, &mut *object);
    object.stamp(None, environment.now());
    let request = AdmissionRequest {
        operation: Operation::Create,
        info,
        key: object.key(),
    };
    trireme_admission::mutate(&request, &mut *object, context);
    Ok(PreparedNew {
        object,
        request,
        name_is_generated,
        owners,
    })
}

/// Returns a new object as mutating webhooks get it: with everything except its identity, which is given afterwards.
///
/// # Errors
/// As [`admit_create`].
pub(crate) fn new_for_webhooks(
    permit: &Permit,
    decoded: Decoded,
    context: &AdmissionContext,
    environment: &Environment,
) -> Result<Box<dyn Object>, ApiError> {
    let mut prepared = prepare_new(permit, decoded, context, environment)?;
    prepared.object.forget_identity();
    let meta = prepared.object.metadata_mut();
    meta.uid.clear();
    meta.creation_timestamp = None;
    if prepared.name_is_generated {
        meta.name.clear();
    }
    Ok(prepared.object)
}

/// Lets the plugins change a new object again that a webhook has changed.
pub(crate) fn mutate_again(object: &mut dyn Object, context: &AdmissionContext) {
    let request = AdmissionRequest {
        operation: Operation::Create,
        info: object.info(),
        key: object.key(),
    };
    trireme_admission::mutate(&request, object, context);
}

/// Makes a new object ready to be stored.
///
/// # Errors
/// `BadRequest`, `NotFound` for the namespace, `Forbidden` in an ending namespace or beyond a quota, `Invalid`.
pub(crate) fn admit_create(
    permit: &Permit,
    decoded: Decoded,
    context: &AdmissionContext,
    environment: &Environment,
) -> Result<Admitted, NotAdmitted> {
    let PreparedNew {
        object,
        request,
        name_is_generated,
        owners,
    } = prepare_new(permit, decoded, context, environment)?;
    let info = request.info;
    let mut errors = FieldErrors::default();
    metadata::validate(info, object.metadata(), &mut errors);
    object.validate(&mut errors);
    object.validate_create(&mut errors);
    if let Some(request) = permit.request_info() {
        object.validate_sent(&mut errors);
        request.ops().validate_create_in_version(&*object, &mut errors);
    }
    refuse_if_any(info, &object.metadata().name, errors)?;
    refuse_escalation(permit, &*object, None)?;
    signers::refuse_bundle(permit, &*object, None)?;
    super::cluster_settings::refuse_invalid(&*object, None)?;
    let admitted = Admitted {
        object,
        name_is_generated,
        namespace: None,
        quotas_seen: 0,
        charges: Vec::new(),
        owners,
    };
    admitted.among(context)
}

/// Gives a new object its place, name, uid and time. True if the name was made here.
fn identify_new(
    permit: &Permit,
    info: &KindInfo,
    meta: &mut ObjectMeta,
    environment: &Environment,
) -> Result<bool, ApiError> {
    place(permit.request_info(), info, meta)?;
    metadata::prepare_create(meta);
    meta.uid = environment.uid();
    meta.creation_timestamp = Some(environment.now());
    let generate = meta.name.is_empty() && !meta.generate_name.is_empty();
    if generate {
        meta.name = environment.generate_name(&meta.generate_name);
    }
    Ok(generate)
}

/// Fills in the namespace and name of the request; those in the object must not differ.
pub(crate) fn place(request: Option<&RequestInfo>, info: &KindInfo, meta: &mut ObjectMeta) -> Result<(), ApiError> {
    if !info.namespaced {
        // Some clients send "default" for everything. Only the namespace of the request counts.
        meta.namespace.clear();
    }
    let Some(request) = request else {
        return Ok(());
    };
    let key = request.key();
    if meta.namespace.is_empty() {
        meta.namespace.clone_from(&key.namespace);
    } else if meta.namespace != key.namespace {
        return Err(ApiError::bad_request(format!(
            "the namespace of the provided object ({}) does not match the namespace sent on the request ({})",
            meta.namespace, key.namespace
        )));
    }
    if meta.name.is_empty() {
        meta.name.clone_from(&key.name);
    } else if !key.name.is_empty() && meta.name != key.name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({}) does not match the name on the URL ({})",
            meta.name, key.name
        )));
    }
    Ok(())
}

/// Asks the plugins whether an object may be deleted.
///
/// # Errors
/// `Forbidden`.
pub(crate) fn admit_deletion(object: &dyn Object) -> Result<(), ApiError> {
    let info = object.info();
    let request = AdmissionRequest {
        operation: Operation::Delete,
        info,
        key: object.key(),
    };
    trireme_admission::validate(&request, object, &AdmissionContext::default())
        .map_err(|error| not_admitted(info, &request.key, error))
}

pub(super) fn not_admitted(info: &KindInfo, key: &ObjectKey, error: AdmissionError) -> ApiError {
    match error.reason {
        AdmissionReason::Forbidden => ApiError::forbidden(error.message).regarding(info, &key.name),
        // Controllers stop their retries when they see this cause.
        AdmissionReason::NamespaceTerminating => {
            ApiError::forbidden(error.message)
                .regarding(info, &key.name)
                .cause(Cause {
                    reason: "NamespaceTerminating".to_owned(),
                    field: "metadata.namespace".to_owned(),
                    message: format!("namespace {} is being terminated", key.namespace),
                })
        }
        AdmissionReason::NotFound => ApiError::not_found(super::ops_of("", "namespaces").info(), &key.namespace),
    }
}

/// Returns the charge of a new object, or of a change of `old`, for each quota.
///
/// # Errors
/// `Forbidden` if a quota has no room, or cannot tell.
pub(crate) fn charge_quotas(
    old: Option<&dyn Object>,
    object: &dyn Object,
    context: &AdmissionContext,
) -> Result<Vec<Charge>, ApiError> {
    let mut charges = Vec::new();
    if context.quotas.is_empty() {
        return Ok(charges);
    }
    let before = old.map(trireme_admission::usage_of).unwrap_or_default();
    let usage = trireme_admission::usage_of(object);
    let refused = |why| ApiError::forbidden_object(object.info(), &object.metadata().name, why);
    for state in &context.quotas {
        let charged = trireme_admission::charge_change(&state.quota, &before, &usage).map_err(refused)?;
        if let Some(quota) = charged {
            charges.push(Charge {
                name: state.name.clone(),
                revision: state.revision,
                quota,
            });
        }
    }
    Ok(charges)
}

/// Enters the caller in a request for a certificate.
fn set_requester(permit: &Permit, object: &mut dyn Object) {
    if let Some(request) = object.downcast_mut::<CertificateSigningRequest>() {
        let identity = permit.identity();
        certificate_signing_request::set_requester(request, identity.user_info());
    }
}

/// True if an object that is being deleted has nothing left to wait for.
pub(crate) fn is_finished(object: &dyn Object) -> bool {
    let meta = object.metadata();
    meta.deletion_timestamp.is_some()
        && meta.finalizers.is_empty()
        && meta.deletion_grace_period_seconds.unwrap_or(0) == 0
        && namespace_finalizers(object).is_empty()
}

/// The finalizers in a namespace's spec; none for other kinds.
pub(crate) fn namespace_finalizers(object: &dyn Object) -> Vec<String> {
    let spec = object
        .downcast_ref::<Namespace>()
        .and_then(|namespace| namespace.spec.as_ref());
    spec.map(|spec| spec.finalizers.clone()).unwrap_or_default()
}

/// Refuses roles and bindings that grant more than the client has. Loops of the servers are exempt.
pub(super) fn refuse_escalation(
    permit: &Permit,
    object: &dyn Object,
    old: Option<&dyn Object>,
) -> Result<(), ApiError> {
    let Some(request) = permit.request_info() else {
        return Ok(());
    };
    let identity = permit.identity();
    let Some(checked) = identity
        .authorizer()
        .check_escalation(identity.user_info(), object, old, &request.key().name)
    else {
        let message = "too many requests: the checks of roles and bindings take too long; write fewer or smaller ones";
        return Err(ApiError::too_many_requests(
            message,
            trireme_base::limits::GRANT_DEBT_MAX,
        ));
    };
    checked.map_err(|error| match error {
        EscalationError::Forbidden(why) => ApiError::forbidden_object(object.info(), &object.metadata().name, why),
        EscalationError::MissingRole { resource, name } if resource == Role::INFO.plural => {
            ApiError::not_found(&Role::INFO, &name)
        }
        EscalationError::MissingRole { name, .. } => ApiError::not_found(&ClusterRole::INFO, &name),
    })
}

pub(super) fn refuse_if_any(info: &KindInfo, name: &str, errors: FieldErrors) -> Result<(), ApiError> {
    if errors.is_empty() {
        Ok(())
    } else {
        Err(ApiError::invalid(info, name, &errors.into_errors()))
    }
}

impl Charge {
    pub(crate) fn key(&self, namespace: &str) -> ObjectKey {
        ObjectKey::new(namespace, self.name.as_str())
    }
}
