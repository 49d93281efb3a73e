//! Parameters of policies: objects that a binding names.

use trireme_kinds::{
    Catalogue,
    admission_policy::DENY,
    object::{KindOps, ObjectKey},
};
use trireme_proto::api::{
    admissionregistration::v1::{ParamKind, ParamRef},
    meta::v1::LabelSelector,
};

/// Objects to read for a binding.
pub enum ParamQuery<'a> {
    /// None. The rules see `null`.
    Nothing,
    /// One object.
    Named(&'static dyn KindOps, ObjectKey),
    /// Objects with these labels.
    Selected(&'static dyn KindOps, String, &'a LabelSelector),
}

/// Returns the objects to read for a binding. `kinds` has the kinds that are served. `namespace` is that of the request, which is
/// the default for parameters.
///
/// # Errors
/// The reason why the policy or the binding cannot be applied.
pub fn params_of<'a>(
    kinds: &Catalogue,
    kind: Option<&ParamKind>,
    reference: Option<&'a ParamRef>,
    namespace: &str,
) -> Result<ParamQuery<'a>, String> {
    let (Some(kind), Some(reference)) = (kind, reference) else {
        return Ok(ParamQuery::Nothing);
    };
    let Some(ops) = kinds.by_api_version(&kind.api_version, &kind.kind) else {
        let ParamKind { api_version, kind } = kind;
        return Err(format!(
            "failed to find resource referenced by paramKind: '{api_version}, Kind={kind}'"
        ));
    };
    let namespace = match (ops.info().namespaced, &*reference.namespace) {
        (true, "") if namespace.is_empty() => {
            return Err(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".into(),
            );
        }
        (true, "") => namespace,
        (true, own) => own,
        (false, "") => "",
        (false, _) => return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into()),
    };
    match &reference.selector {
        Some(selector) => Ok(ParamQuery::Selected(ops, namespace.to_owned(), selector)),
        None => Ok(ParamQuery::Named(ops, ObjectKey::new(namespace, &*reference.name))),
    }
}

/// Checks whether a binding applies if its parameters do not exist.
///
/// # Errors
/// The binding refuses requests then.
pub fn without_params(reference: Option<&ParamRef>) -> Result<(), String> {
    let action = reference.and_then(|reference| reference.parameter_not_found_action.as_deref());
    if action == Some(DENY) {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".into());
    }
    Ok(())
}
