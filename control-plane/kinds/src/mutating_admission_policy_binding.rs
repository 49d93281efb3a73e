//! MutatingAdmissionPolicyBindings: put policies that change objects into force for some requests.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{admissionregistration::v1::MutatingAdmissionPolicyBinding, meta::v1::Time};

use super::{
    admission_policy::{self, validate_mutated_operations},
    bump_generation,
    columns::{AGE, age, column},
    first_generation,
};
use crate::kind::{Kind, metadata_of};

impl Kind for MutatingAdmissionPolicyBinding {
    const INFO: KindInfo = KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind: "MutatingAdmissionPolicyBinding",
        plural: "mutatingadmissionpolicybindings",
        singular: "mutatingadmissionpolicybinding",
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
            let criteria = spec.match_resources.as_ref();
            admission_policy::validate_binding(&spec.policy_name, spec.param_ref.as_ref(), criteria, errors);
            errors.field("matchResources", |errors| validate_mutated_operations(criteria, errors));
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let params = admission_policy::param_ref_cell(spec.param_ref.as_ref());
        vec![spec.policy_name, params, age(metadata_of(self), now)]
    }
}
