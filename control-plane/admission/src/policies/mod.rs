//! Admission policies: rules in CEL that users write for requests. `ValidatingAdmissionPolicy` refuses requests, and
//! `MutatingAdmissionPolicy` changes their objects.
//!
//! Everything that decides is here. The control plane reads parameters and carries out the decisions.

mod mutating;
mod params;
mod type_checking;
mod validating;
mod verdict;

use std::{collections::BTreeMap, sync::Arc};

use trireme_apimachinery::expressions::{Conditions, Reviewed, for_policy};
use trireme_cel::Declarations;
use trireme_kinds::{admission_policy::IGNORE, object::Object};
use trireme_proto::api::admissionregistration::v1::{
    MatchCondition, MatchResources, MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ParamKind, ParamRef,
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, Variable,
};

pub use self::{
    mutating::{MutatingPolicy, Mutation},
    params::{ParamQuery, params_of, without_params},
    type_checking::warnings_of,
    validating::{Failure, Findings, ValidatingPolicy},
    verdict::{Complaint, Verdict, configuration_error, refusal},
};
use crate::matching::{MatchedRequest, selects_resource};

/// Parts that both types of policies have.
#[derive(Debug)]
pub struct Frame {
    /// Name of the policy.
    pub name: String,
    /// Selects its requests.
    pub criteria: MatchResources,
    /// Kind of its parameters.
    pub param_kind: Option<ParamKind>,
    /// True if a request passes although the policy does not work.
    pub ignores_failures: bool,
    conditions: Conditions,
    /// Variables of the rules.
    declarations: Declarations,
}

/// Puts a policy into force for some requests, with parameters.
#[derive(Debug)]
pub struct Binding {
    /// Name of the binding.
    pub name: String,
    /// Selects some of the policy's requests.
    pub criteria: Option<MatchResources>,
    /// Names the parameters.
    pub param_ref: Option<ParamRef>,
    /// Actions if a rule refuses a request: `Deny`, `Warn`, `Audit`.
    pub actions: Vec<String>,
}

/// A policy in force.
#[derive(Debug)]
pub struct Bound<P> {
    /// Stored object of the policy. The policy is compiled again only if there is a new one.
    source: Arc<dyn Object>,
    /// The policy.
    pub policy: Arc<P>,
    /// Bindings, by name.
    pub bindings: Vec<Binding>,
}

/// All policies in force, by name.
#[derive(Debug, Default)]
pub struct Policies {
    /// Policies that change objects.
    pub mutating: Vec<Bound<MutatingPolicy>>,
    /// Policies that refuse requests.
    pub validating: Vec<Bound<ValidatingPolicy>>,
}

impl Frame {
    fn new(
        name: &str,
        criteria: Option<&MatchResources>,
        param_kind: Option<&ParamKind>,
        failure_policy: Option<&str>,
        conditions: &[MatchCondition],
        variables: &[Variable],
    ) -> Self {
        let mut declarations = for_policy(param_kind.is_some());
        for variable in variables {
            // Expressions that read an invalid one fail.
            let _ = declarations.define(&variable.name, &variable.expression);
        }
        Self {
            name: name.to_owned(),
            criteria: criteria.cloned().unwrap_or_default(),
            param_kind: param_kind.cloned(),
            ignores_failures: failure_policy == Some(IGNORE),
            conditions: Conditions::new(conditions, param_kind.is_some()),
            declarations,
        }
    }

    /// Returns true if a request meets the match conditions.
    ///
    /// # Errors
    /// The reason why they have no value.
    pub fn is_concerned(&self, reviewed: Reviewed<'_>, params: &serde_json::Value) -> Result<bool, String> {
        if self.conditions.is_empty() {
            return Ok(true);
        }
        match self.conditions.are_met(reviewed, params) {
            Err(_) if self.ignores_failures => Ok(false),
            found => found,
        }
    }
}

impl Policies {
    /// Returns the policies in force among stored objects. Those of `previous` are compiled already.
    pub fn new<'a>(objects: impl IntoIterator<Item = &'a Arc<dyn Object>>, previous: &Self) -> Self {
        let (mut mutating, mut validating) = (BTreeMap::new(), BTreeMap::new());
        let (mut of_mutating, mut of_validating) = (Bindings::new(), Bindings::new());
        for object in objects {
            let name = &*object.metadata().name;
            if let Some(binding) = object.downcast_ref::<MutatingAdmissionPolicyBinding>() {
                let spec = binding.spec.clone().unwrap_or_default();
                let binding = Binding::new(name, spec.param_ref, spec.match_resources, Vec::new());
                of_mutating.entry(spec.policy_name).or_default().push(binding);
            } else if let Some(binding) = object.downcast_ref::<ValidatingAdmissionPolicyBinding>() {
                let spec = binding.spec.clone().unwrap_or_default();
                let binding = Binding::new(name, spec.param_ref, spec.match_resources, spec.validation_actions);
                of_validating.entry(spec.policy_name).or_default().push(binding);
            } else if let Some(policy) = object.downcast_ref::<MutatingAdmissionPolicy>() {
                mutating.insert(name, (object, policy));
            } else if let Some(policy) = object.downcast_ref::<ValidatingAdmissionPolicy>() {
                validating.insert(name, (object, policy));
            }
        }
        Self {
            mutating: bound(mutating, of_mutating, &previous.mutating, MutatingPolicy::new),
            validating: bound(validating, of_validating, &previous.validating, ValidatingPolicy::new),
        }
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.mutating.is_empty() && self.validating.is_empty()
    }

    /// True if the rules of a policy select the request. Its selectors can still exclude it.
    pub fn concern(&self, request: &MatchedRequest<'_>) -> bool {
        let mutating = self.mutating.iter().map(|bound| &bound.policy.frame);
        let validating = self.validating.iter().map(|bound| &bound.policy.frame);
        mutating
            .chain(validating)
            .any(|frame| selects_resource(&frame.criteria, request).is_some())
    }
}

type Bindings = BTreeMap<String, Vec<Binding>>;

impl Binding {
    fn new(name: &str, param_ref: Option<ParamRef>, criteria: Option<MatchResources>, actions: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            criteria,
            param_ref,
            actions,
        }
    }
}

/// Returns the policies that have bindings.
fn bound<K, P>(
    policies: BTreeMap<&str, (&Arc<dyn Object>, &K)>,
    mut bindings: Bindings,
    previous: &[Bound<P>],
    compile: impl Fn(&K) -> P,
) -> Vec<Bound<P>> {
    let mut found = Vec::new();
    for (name, (source, policy)) in policies {
        let Some(mut bindings) = bindings.remove(name) else {
            continue;
        };
        bindings.sort_by(|a, b| a.name.cmp(&b.name));
        let known = previous.iter().find(|known| Arc::ptr_eq(&known.source, source));
        found.push(Bound {
            source: source.clone(),
            policy: known.map_or_else(|| Arc::new(compile(policy)), |known| known.policy.clone()),
            bindings,
        });
    }
    found
}

#[cfg(test)]
mod tests;
