//! Checks that the author of an admission policy or binding may read its parameters. A policy's messages can show them.

use trireme_admission::webhooks::is_exempt;
use trireme_auth::Permit;
use trireme_base::status::ApiError;
use trireme_kinds::object::{Object, ObjectKey};
use trireme_kv::Consistency;
use trireme_policy::rbac::Access;
use trireme_proto::api::admissionregistration::v1::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ParamKind, ParamRef, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
};

use super::Registry;
use crate::admission::ops_of;

impl Registry {
    /// Refuses a policy or binding with new parameters that the client may not read. Objects of other kinds pass.
    pub(super) async fn require_readable_params(
        &self,
        permit: &Permit,
        object: &dyn Object,
        old: Option<&dyn Object>,
    ) -> Result<(), ApiError> {
        if permit.request_info().is_none() || !is_exempt(object.info()) {
            return Ok(());
        }
        let refuse = |why: &str| Err(ApiError::forbidden_object(object.info(), &object.metadata().name, why));
        let kind = kind_of(object);
        if kind.is_some() && kind != old.and_then(kind_of) && !may_read(permit, kind, &ParamRef::default()) {
            return refuse("the user may not read all objects of spec.paramKind");
        }
        let changed = reference_of(object).filter(|new| Some(*new) != old.and_then(reference_of));
        let Some((plural, name, reference)) = changed else {
            return Ok(());
        };
        let (ops, key) = (ops_of(object.info().group, plural), ObjectKey::new("", name));
        let policy = self.read_one(ops, &key, Consistency::Linearizable).await?;
        let kind = match &policy {
            Some(policy) => kind_of(&**policy.object()?).cloned(),
            None => None,
        };
        if may_read(permit, kind.as_ref(), reference) {
            Ok(())
        } else {
            refuse("the user may not read the objects of spec.paramRef")
        }
    }
}

/// Returns the kind of a policy's parameters.
fn kind_of(object: &dyn Object) -> Option<&ParamKind> {
    if let Some(policy) = object.downcast_ref::<ValidatingAdmissionPolicy>() {
        return policy.spec.as_ref()?.param_kind.as_ref();
    }
    let policy = object.downcast_ref::<MutatingAdmissionPolicy>()?;
    policy.spec.as_ref()?.param_kind.as_ref()
}

/// Returns the resource and the name of a binding's policy, and its parameters.
fn reference_of(object: &dyn Object) -> Option<(&'static str, &str, &ParamRef)> {
    if let Some(binding) = object.downcast_ref::<ValidatingAdmissionPolicyBinding>() {
        let spec = binding.spec.as_ref()?;
        return Some((
            "validatingadmissionpolicies",
            spec.policy_name.as_str(),
            spec.param_ref.as_ref()?,
        ));
    }
    let spec = object.downcast_ref::<MutatingAdmissionPolicyBinding>()?.spec.as_ref()?;
    Some((
        "mutatingadmissionpolicies",
        spec.policy_name.as_str(),
        spec.param_ref.as_ref()?,
    ))
}

/// True if the client may read these objects. A kind that is not known yet needs the permission for all that it can become.
fn may_read(permit: &Permit, kind: Option<&ParamKind>, reference: &ParamRef) -> bool {
    let kinds = permit.identity().authorizer().kinds();
    let ops = kind.and_then(|kind| kinds.by_api_version(&kind.api_version, &kind.kind));
    permit.identity().may(Access {
        verb: if reference.selector.is_some() { "list" } else { "get" },
        group: kind.map_or("*", |kind| kind.api_version.split_once('/').unwrap_or_default().0),
        resource: ops.map_or("*", |ops| ops.info().plural),
        subresource: "",
        namespace: &reference.namespace,
        name: &reference.name,
    })
}
