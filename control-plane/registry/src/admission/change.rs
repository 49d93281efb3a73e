//! Applies defaults, admission plugins and validation to changes of stored objects.
//!
//! A change is prepared, shown to webhooks if some want to see it, and then admitted.

use serde_json::Value;
use trireme_admission::{AdmissionRequest, Operation, apply, check_changed_pod};
use trireme_apimachinery::{
    field_error::{FieldError, FieldErrorReason, FieldErrors},
    kind_info::KindInfo,
};
use trireme_auth::{FieldManager, Permit, Role, Subresource};
use trireme_base::status::ApiError;
use trireme_kinds::{
    object::Object,
    pod::{part, part::PodPart},
    validation::metadata,
};
use trireme_proto::api::{
    certificates::v1::CertificateSigningRequest,
    core::v1::{Namespace, Pod},
    meta::v1::{ManagedFieldsEntry, ObjectMeta, Time},
    rbac::v1::ClusterRole,
};

use super::{
    Decoded,
    admit::{
        AdmissionContext, AdmittedChange, ChangeOutcome, is_finished, namespace_finalizers, not_admitted, place,
        refuse_escalation, refuse_if_any,
    },
    device_claims,
    owners::{Owners, own_changed},
    signers,
};

/// Groups whose kinds take annotations together with a status, as in Kubernetes. Newer ones take only the status.
const ANNOTATED_BY_STATUS: [&str; 7] = [
    "",
    "apps",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "networking.k8s.io",
    "policy",
];
/// Core resources that also take labels and finalizers with a status. Cloud controllers and network plugins set them that way.
const LABELLED_BY_STATUS: [&str; 3] = ["nodes", "pods", "services"];
/// Prefix of the annotations that no status changes. One of them decides which agent owns a node.
const OWN_ANNOTATIONS: &str = "trireme.io/";
/// The resource version that a client sends with a change of whatever version there is.
const ANY_VERSION: &str = "0";
/// Field manager of Kubernetes' controller for aggregated roles, which can replace ours.
const AGGREGATION_MANAGER: &str = "clusterrole-aggregation-controller";

/// A change of a stored object, before it is admitted.
#[derive(Debug)]
pub(crate) struct PreparedChange {
    object: Box<dyn Object>,
    /// The stored object, with today's defaults.
    before: Box<dyn Object>,
    part: Subresource,
    owners: Owners,
    sent_owners: Vec<ManagedFieldsEntry>,
    sent_finalizers: Vec<String>,
    now: Time,
    context: AdmissionContext,
}

/// A decision about a stored object, and whether it must be admitted.
#[derive(Debug)]
pub(crate) enum ProposedChange {
    /// A change by the registry itself.
    Internal(AdmittedChange),
    /// A deletion that was requested, with the options that webhooks see.
    Deletion(AdmittedChange, Vec<(&'static str, Value)>),
    /// A change that was requested.
    Update(Box<PreparedChange>),
}

impl From<AdmittedChange> for ProposedChange {
    fn from(change: AdmittedChange) -> Self {
        Self::Internal(change)
    }
}

impl From<PreparedChange> for ProposedChange {
    fn from(change: PreparedChange) -> Self {
        Self::Update(Box::new(change))
    }
}

/// Prepares a change of `old` that depends on nothing but the object. `now` is when it is made.
///
/// # Errors
/// As [`prepare_change_among`].
pub(crate) fn prepare_change(
    permit: &Permit,
    old: &dyn Object,
    decoded: Decoded,
    part: Subresource,
    now: Time,
) -> Result<PreparedChange, ApiError> {
    prepare_change_among(permit, old, decoded, part, now, &AdmissionContext::default())
}

/// Prepares a change of `old`. `now` is when it is made.
///
/// # Errors
/// `BadRequest`, `Conflict` if `old` is not the version or object that the change was made for.
pub(crate) fn prepare_change_among(
    permit: &Permit,
    old: &dyn Object,
    decoded: Decoded,
    part: Subresource,
    now: Time,
    context: &AdmissionContext,
) -> Result<PreparedChange, ApiError> {
    let owners = decoded.owners();
    let object = decoded.into_object();
    // An older release may have stored what means the same in another form, or without defaults that came later. Neither is a
    // change by this client.
    let mut before = old.clone_object();
    before.set_defaults();
    let mut change = PreparedChange {
        sent_finalizers: namespace_finalizers(&*object),
        sent_owners: object.metadata().managed_fields.clone(),
        object,
        before,
        part,
        owners,
        now,
        context: context.clone(),
    };
    change.prepare(permit)?;
    Ok(change)
}

impl PreparedChange {
    /// Returns the part of the object that changes.
    pub(crate) fn part(&self) -> Subresource {
        self.part
    }

    /// Lets the plugins change the object again that a webhook has changed.
    pub(crate) fn mutate_again(&self, object: &mut dyn Object) {
        trireme_admission::mutate_update(object, &*self.before);
    }

    /// Returns the new object, to be changed by webhooks. Owners are decided before, so fields that webhooks add have none.
    pub(crate) fn for_webhooks(&mut self, permit: &Permit) -> Box<dyn Object> {
        if self.owners == Owners::ToBeFound {
            let manager = permit.manager().map(FieldManager::name);
            let mut owned = self.object.clone_object();
            owned.metadata_mut().managed_fields.clone_from(&self.sent_owners);
            own_changed(manager, &*self.before, &mut *owned, self.part, self.now);
            self.sent_owners = std::mem::take(&mut owned.metadata_mut().managed_fields);
            self.owners = Owners::Settled;
        }
        let mut object = self.object.clone_object();
        object.metadata_mut().managed_fields.clone_from(&self.sent_owners);
        object
    }

    /// Replaces the new object by what webhooks made of it.
    ///
    /// # Errors
    /// As [`prepare_change_among`].
    pub(crate) fn replace_object(&mut self, permit: &Permit, object: Box<dyn Object>) -> Result<(), ApiError> {
        self.sent_owners.clone_from(&object.metadata().managed_fields);
        self.object = object;
        self.prepare(permit)
    }

    /// Sets defaults, and keeps what this part of the object does not cover.
    fn prepare(&mut self, permit: &Permit) -> Result<(), ApiError> {
        let (object, old) = (&mut *self.object, &*self.before);
        place(permit.request_info(), object.info(), object.metadata_mut())?;
        check_preconditions(object.info(), object.metadata(), old.metadata())?;
        metadata::prepare_update(object.metadata_mut(), old.metadata());
        object.inherit(old);
        object.set_defaults();
        match self.part {
            Subresource::Status => {
                object.prepare_status_update(old);
                object.stamp(Some(old), self.now);
                let sent = std::mem::take(object.metadata_mut());
                object
                    .metadata_mut()
                    .resource_version
                    .clone_from(&sent.resource_version);
                keep_metadata(object.metadata_mut(), old.metadata());
                if takes_annotations(permit, object.info()) {
                    take_with_status(object.info(), object.metadata_mut(), sent);
                }
            }
            Subresource::EphemeralContainers | Subresource::Resize => {
                keep_metadata(object.metadata_mut(), old.metadata());
                let (pod, old) = (object.downcast_mut().ok_or_else(no_pod)?, pod_of(old)?);
                part::prepare(pod_part(self.part), pod, old);
            }
            Subresource::Approval => {
                object.prepare_part_update(self.part.as_str(), old);
                object.stamp(Some(old), self.now);
            }
            _ => {
                if permit.request_info().is_some() {
                    keep_aggregated_rules(object, old, permit.manager().map(FieldManager::name));
                }
                trireme_admission::mutate_update(object, old);
                object.prepare_update(old);
                object.stamp(Some(old), self.now);
            }
        }
        Ok(())
    }

    fn errors(&self, is_sent: bool) -> Result<FieldErrors, ApiError> {
        let (object, old) = (&*self.object, &*self.before);
        let mut errors = FieldErrors::default();
        match self.part {
            Subresource::Status => {
                let meta = object.metadata();
                metadata::validate_update(meta, old.metadata(), &mut errors);
                if is_sent {
                    metadata::validate(object.info(), meta, &mut errors);
                }
                object.validate_status_update(old, &mut errors);
            }
            Subresource::EphemeralContainers | Subresource::Resize => {
                part::validate(pod_part(self.part), pod_of(object)?, pod_of(old)?, &mut errors);
                object.validate(&mut errors);
            }
            Subresource::Approval => {
                metadata::validate(object.info(), object.metadata(), &mut errors);
                metadata::validate_update(object.metadata(), old.metadata(), &mut errors);
                object.validate_part_update(self.part.as_str(), old, &mut errors);
            }
            _ => errors = errors_of_update(object, old, is_sent),
        }
        Ok(errors)
    }

    /// Makes the change ready to be stored.
    ///
    /// # Errors
    /// `Invalid`, `Forbidden`.
    pub(crate) fn admit(self, permit: &Permit) -> Result<AdmittedChange, ApiError> {
        let is_sent = permit.request_info().is_some();
        let mut errors = self.errors(is_sent)?;
        let Self {
            mut object,
            mut before,
            part,
            owners,
            sent_owners,
            sent_finalizers,
            now,
            context,
        } = self;
        let (info, old) = (object.info(), &*before);
        if !errors.is_empty() {
            errors.forgive(&standing_errors(old, is_sent));
        }
        refuse_if_any(info, &old.metadata().name, errors)?;
        refuse_escalation(permit, &*object, Some(old))?;
        signers::refuse_bundle(permit, &*object, Some(old))?;
        super::cluster_settings::refuse_invalid(&*object, Some(old))?;
        if part == Subresource::Approval {
            signers::refuse_request(permit, &*object, "approve")?;
        }
        if part == Subresource::Status && is_outcome_changed(&*object, old) {
            signers::refuse_request(permit, &*object, "sign")?;
        }
        if part == Subresource::Status {
            device_claims::refuse_status(permit, &*object, old)?;
        } else {
            ask_plugins(&*object, old, is_sent, &context)?;
        }
        // A namespace's own finalizers go by a subresource; the namespace controller, which alone works for them, may
        // take the plain way as well.
        if part == Subresource::Finalize || (permit.is_system() && part == Subresource::None) {
            set_namespace_finalizers(&mut *object, sent_finalizers);
        }
        object.metadata_mut().managed_fields = sent_owners;
        if owners == Owners::ToBeFound {
            let manager = permit.manager().map(FieldManager::name);
            own_changed(manager, old, &mut *object, part, now);
        }
        Ok(AdmittedChange(if is_finished(&*object) {
            ChangeOutcome::Remove(object)
        } else if is_same(&mut *object, &mut *before) {
            ChangeOutcome::Unchanged
        } else {
            ChangeOutcome::Replace(object)
        }))
    }
}

/// Asks the plugins whether a change is allowed.
fn ask_plugins(
    object: &dyn Object,
    old: &dyn Object,
    is_sent: bool,
    context: &AdmissionContext,
) -> Result<(), ApiError> {
    let request = AdmissionRequest {
        operation: Operation::Update,
        info: object.info(),
        key: old.key(),
    };
    let admitted = if is_sent {
        trireme_admission::validate_change(&request, object, old, context)
    } else {
        trireme_admission::validate(&request, object, context)
    };
    admitted
        .and_then(|()| check_changed_pod(&request, &context.pod_security, object, old))
        .map_err(|error| not_admitted(request.info, &request.key, error))
}

/// True if two versions of an object say the same. When its owners last changed something does not count. `old` is not whole
/// afterwards.
fn is_same(object: &mut dyn Object, old: &mut dyn Object) -> bool {
    let owners = std::mem::take(&mut object.metadata_mut().managed_fields);
    let owners_before = std::mem::take(&mut old.metadata_mut().managed_fields);
    // One has the revision that a client expects, if any.
    let revision = &object.metadata().resource_version;
    old.metadata_mut().resource_version.clone_from(revision);
    let is_same = object.is_equal(old) && apply::same_but_times(&owners_before, &owners);
    object.metadata_mut().managed_fields = owners;
    is_same
}

/// Errors in a stored object by today's rules, those for clients included if `is_sent`; it may have been stored under
/// others.
fn standing_errors(object: &dyn Object, is_sent: bool) -> FieldErrors {
    let mut errors = FieldErrors::default();
    metadata::validate(object.info(), object.metadata(), &mut errors);
    object.validate(&mut errors);
    if is_sent {
        object.validate_sent(&mut errors);
    }
    errors
}

/// Errors in a new version of an object, or in the change to it.
fn errors_of_update(object: &dyn Object, old: &dyn Object, is_sent: bool) -> FieldErrors {
    let mut errors = standing_errors(object, is_sent);
    metadata::validate_update(object.metadata(), old.metadata(), &mut errors);
    object.validate_update(old, &mut errors);
    errors
}

/// Returns the part of a pod that a subresource changes.
fn pod_part(part: Subresource) -> PodPart {
    if part == Subresource::Resize {
        PodPart::Resources
    } else {
        PodPart::EphemeralContainers
    }
}

fn pod_of(object: &dyn Object) -> Result<&Pod, ApiError> {
    object.downcast_ref().ok_or_else(no_pod)
}

fn no_pod() -> ApiError {
    ApiError::internal("a pod is not a pod")
}

/// The revision and uid that a client names are those it made its change for.
fn check_preconditions(info: &KindInfo, meta: &ObjectMeta, old: &ObjectMeta) -> Result<(), ApiError> {
    let is_any = matches!(meta.resource_version.as_str(), "" | ANY_VERSION);
    if !is_any && meta.resource_version != old.resource_version {
        if meta.resource_version.parse::<u64>().is_err() {
            let error = FieldError {
                reason: FieldErrorReason::Invalid,
                field: "metadata.resourceVersion".into(),
                message: format!(
                    "Invalid value: {:?}: must be a number of this cluster",
                    meta.resource_version
                ),
            };
            return Err(ApiError::invalid(info, &old.name, &[error]));
        }
        return Err(ApiError::modified(info, &old.name));
    }
    if !meta.uid.is_empty() && meta.uid != old.uid {
        let why = format!(
            "Precondition failed: UID in precondition: {}, UID in object meta: {}",
            meta.uid, old.uid
        );
        return Err(ApiError::conflict(info, &old.name, why));
    }
    Ok(())
}

/// True if a client can set annotations together with a status, as network plugins do. Nodes and loops send only what they
/// know of an object.
fn takes_annotations(permit: &Permit, info: &KindInfo) -> bool {
    let is_client = matches!(permit.identity().role(), Role::Admin | Role::User | Role::Anonymous);
    is_client && ANNOTATED_BY_STATUS.contains(&info.group)
}

/// Takes the metadata that a client can set together with a status.
fn take_with_status(info: &KindInfo, meta: &mut ObjectMeta, mut sent: ObjectMeta) {
    meta.annotations.retain(|key, _| key.starts_with(OWN_ANNOTATIONS));
    sent.annotations.retain(|key, _| !key.starts_with(OWN_ANNOTATIONS));
    meta.annotations.extend(sent.annotations);
    if info.group.is_empty() && LABELLED_BY_STATUS.contains(&info.plural) {
        meta.labels = sent.labels;
        meta.finalizers = sent.finalizers;
    }
}

/// A status update changes nothing of the metadata that other parts of the object are described by.
fn keep_metadata(meta: &mut ObjectMeta, old: &ObjectMeta) {
    let resource_version = std::mem::take(&mut meta.resource_version);
    meta.clone_from(old);
    meta.resource_version = resource_version;
}

/// Keeps the rules of an aggregated role that a client sends without any. Manifests have `rules: []`, so each apply would take
/// the permissions away until the controller's next pass.
fn keep_aggregated_rules(object: &mut dyn Object, old: &dyn Object, manager: Option<&str>) {
    let (Some(role), Some(old)) = (object.downcast_mut::<ClusterRole>(), old.downcast_ref::<ClusterRole>()) else {
        return;
    };
    let selects_the_same = role.aggregation_rule.is_some() && role.aggregation_rule == old.aggregation_rule;
    if selects_the_same && role.rules.is_empty() && manager != Some(AGGREGATION_MANAGER) {
        role.rules.clone_from(&old.rules);
    }
}

fn set_namespace_finalizers(object: &mut dyn Object, finalizers: Vec<String>) {
    if let Some(namespace) = object.downcast_mut::<Namespace>() {
        namespace.spec.get_or_insert_default().finalizers = finalizers;
    }
}

/// Returns true if the outcome of a request for a certificate changes.
fn is_outcome_changed(object: &dyn Object, old: &dyn Object) -> bool {
    let [new, old] = [object, old].map(|object| {
        let request = object.downcast_ref::<CertificateSigningRequest>();
        request.and_then(|request| request.status.clone()).unwrap_or_default()
    });
    new != old
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{kind::Kind, testing::labels};
    use trireme_proto::api::rbac::v1::{AggregationRule, PolicyRule};

    use super::*;

    #[test]
    fn a_status_changes_metadata_except_own_annotations() {
        let with = |value: &str| ObjectMeta {
            annotations: labels(&[("note", value), ("trireme.io/installation", value)]),
            labels: labels(&[("app", value)]),
            finalizers: vec![value.to_owned()],
            ..ObjectMeta::default()
        };
        for (info, value) in [(&Pod::INFO, "new"), (&Namespace::INFO, "old")] {
            let mut meta = with("old");
            take_with_status(info, &mut meta, with("new"));
            let annotations = labels(&[("note", "new"), ("trireme.io/installation", "old")]);
            assert_eq!(
                meta,
                ObjectMeta {
                    annotations,
                    ..with(value)
                }
            );
        }
    }

    #[test]
    fn only_the_controller_empties_an_aggregated_role() {
        let old = ClusterRole {
            aggregation_rule: Some(AggregationRule::default()),
            rules: vec![PolicyRule::default()],
            ..ClusterRole::default()
        };
        for (is_aggregated, manager, expected) in [
            (true, "kubectl", 1),
            (true, AGGREGATION_MANAGER, 0),
            (false, "kubectl", 0),
        ] {
            let mut role = ClusterRole {
                aggregation_rule: is_aggregated.then(AggregationRule::default),
                ..ClusterRole::default()
            };
            keep_aggregated_rules(&mut role, &old, Some(manager));
            assert_eq!(role.rules.len(), expected, "{manager}");
        }
    }
}
