//! ValidatingAdmissionPolicyBindings: put policies into force for some requests.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{admissionregistration::v1::ValidatingAdmissionPolicyBinding, meta::v1::Time};

use super::{
    admission_policy::{self, AUDIT, DENY, WARN},
    bump_generation,
    columns::{AGE, age, column},
    first_generation,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::AsJson,
};

const ACTIONS: &[&str] = &[AUDIT, DENY, WARN];

impl Kind for ValidatingAdmissionPolicyBinding {
    const INFO: KindInfo = KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind: "ValidatingAdmissionPolicyBinding",
        plural: "validatingadmissionpolicybindings",
        singular: "validatingadmissionpolicybinding",
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &[],
        columns: &[
            column("PolicyName", "Name of the policy."),
            column("ParamRef", "Parameters of the policy."),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        if let Some(criteria) = &mut self.spec.get_or_insert_default().match_resources {
            admission_policy::set_defaults(criteria);
        }
    }

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        bump_generation(&mut self.metadata, self.spec != old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            admission_policy::validate_binding(
                &spec.policy_name,
                spec.param_ref.as_ref(),
                spec.match_resources.as_ref(),
                errors,
            );
            errors.field("validationActions", |errors| {
                validate_actions(&spec.validation_actions, errors);
            });
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let params = admission_policy::param_ref_cell(spec.param_ref.as_ref());
        vec![spec.policy_name, params, age(metadata_of(self), now)]
    }
}

fn validate_actions(actions: &[String], errors: &mut FieldErrors) {
    let mut known = BTreeSet::new();
    for (index, action) in actions.iter().enumerate() {
        errors.index(index, |errors| {
            if !ACTIONS.contains(&action.as_str()) {
                errors.not_supported(action, ACTIONS);
            }
            if !known.insert(action.as_str()) {
                errors.duplicate(action);
            }
        });
    }
    if known.contains(DENY) && known.contains(WARN) {
        errors.invalid(
            AsJson(&actions),
            "must not contain both Deny and Warn (repeating the same validation failure information in the API response and \
             headers serves no purpose)",
        );
    }
    if actions.is_empty() {
        errors.required("at least one validation action is required");
    }
}
