//! MutatingAdmissionPolicies: changes in CEL of the objects that requests send.

use trireme_apimachinery::{
    expressions::PatchForm,
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
};
use trireme_cel::Declarations;
use trireme_proto::api::{
    admissionregistration::v1::{MutatingAdmissionPolicy, MutatingAdmissionPolicySpec, Mutation},
    meta::v1::Time,
};

use super::{
    admission_policy::{self, Common, validate_expression, validate_mutated_operations, validate_reinvocation},
    bump_generation,
    columns::{AGE, age, column},
    first_generation,
};
use crate::kind::{Kind, metadata_of};

const APPLY_CONFIGURATION: &str = "ApplyConfiguration";
const JSON_PATCH: &str = "JSONPatch";

impl Kind for MutatingAdmissionPolicy {
    const INFO: KindInfo = KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind: "MutatingAdmissionPolicy",
        plural: "mutatingadmissionpolicies",
        singular: "mutatingadmissionpolicy",
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &[],
        columns: &[
            column("Mutations", "Number of changes.").of(CellType::Integer),
            column("ParamKind", "Kind of the parameters."),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        admission_policy::set_default_failure_policy(&mut spec.failure_policy);
        if let Some(criteria) = &mut spec.match_constraints {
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
        errors.field("spec", |errors| validate_spec(&spec, errors));
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let kind = admission_policy::param_kind_cell(spec.param_kind.as_ref());
        vec![spec.mutations.len().to_string(), kind, age(metadata_of(self), now)]
    }
}

fn validate_spec(spec: &MutatingAdmissionPolicySpec, errors: &mut FieldErrors) {
    let common = Common {
        param_kind: spec.param_kind.as_ref(),
        criteria: spec.match_constraints.as_ref(),
        failure_policy: spec.failure_policy.as_deref(),
        conditions: &spec.match_conditions,
        variables: &spec.variables,
    };
    let declarations = common.validate(errors).with_patch_types();
    errors.field("matchConstraints", |errors| {
        validate_mutated_operations(spec.match_constraints.as_ref(), errors);
    });
    errors.field("mutations", |errors| {
        if spec.mutations.is_empty() {
            errors.required("mutations must contain at least one item");
        }
        for (index, mutation) in spec.mutations.iter().enumerate() {
            errors.index(index, |errors| validate_mutation(mutation, &declarations, errors));
        }
    });
    errors.field("reinvocationPolicy", |errors| {
        validate_reinvocation(&spec.reinvocation_policy, errors);
    });
}

fn validate_mutation(mutation: &Mutation, declarations: &Declarations, errors: &mut FieldErrors) {
    let patch = mutation.json_patch.as_ref().map(|patch| &patch.expression);
    let config = mutation.apply_configuration.as_ref().map(|config| &config.expression);
    let patch = ("jsonPatch", patch, PatchForm::Operations);
    let config = ("applyConfiguration", config, PatchForm::Object);
    let patch_type = mutation.patch_type.as_str();
    let (own, other) = match patch_type {
        JSON_PATCH => (patch, config),
        APPLY_CONFIGURATION => (config, patch),
        "" => return errors.field("patchType", |errors| errors.required("")),
        _ => {
            return errors.field("patchType", |errors| {
                errors.not_supported(patch_type, &[APPLY_CONFIGURATION, JSON_PATCH]);
            });
        }
    };
    let (field, expression, form) = own;
    errors.field(field, |errors| match expression {
        None => errors.required(format_args!("must be specified when patchType is {patch_type}")),
        Some(text) => errors.field("expression", |errors| {
            validate_expression(text, "", declarations, &[form.result_type()], errors);
        }),
    });
    if let (field, Some(_), _) = other {
        errors.field(field, |errors| {
            let why = format!("must not be specified when patchType is {patch_type}");
            errors.invalid(format_args!("{{{field}}}").to_string(), why);
        });
    }
}
