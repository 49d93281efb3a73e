//! ValidatingAdmissionPolicies: conditions in CEL that requests must meet.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    expressions::{AUTHORIZER, REQUEST_RESOURCE, TEXT_OR_NULL},
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
    limits,
};
use trireme_cel::{Declarations, Type};
use trireme_proto::api::{
    admissionregistration::v1::{
        AuditAnnotation, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec, Validation,
    },
    meta::v1::Time,
};

use super::{
    admission_policy::{self, Common, INVALID, validate_expression},
    columns::{AGE, age, column},
    spec_and_status,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{AsJson, conditions::conditions, names, report},
};

const REASONS: &[&str] = &["Forbidden", INVALID, "RequestEntityTooLarge"];
const NEITHER: &str = "validations or auditAnnotations must contain at least one item";

impl Kind for ValidatingAdmissionPolicy {
    const INFO: KindInfo = KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind: "ValidatingAdmissionPolicy",
        plural: "validatingadmissionpolicies",
        singular: "validatingadmissionpolicy",
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &["status"],
        columns: &[
            column("Validations", "Number of conditions.").of(CellType::Integer),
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
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        let (name, spec) = (&metadata_of(self).name, self.spec.clone().unwrap_or_default());
        errors.field("spec", |errors| validate_spec(name, &spec, errors));
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors) {
        let status = self.status.clone().unwrap_or_default();
        errors.field("status", |errors| {
            let warnings = status.type_checking.unwrap_or_default().expression_warnings;
            errors.field("typeChecking.expressionWarnings", |errors| {
                for (index, warning) in warnings.iter().enumerate() {
                    errors.index(index, |errors| {
                        for (field, value) in [("warning", &warning.warning), ("fieldRef", &warning.field_ref)] {
                            if value.trim().is_empty() {
                                errors.field(field, |errors| errors.required(""));
                            }
                        }
                    });
                }
            });
            errors.field("conditions", |errors| conditions(&status.conditions, errors));
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let kind = admission_policy::param_kind_cell(spec.param_kind.as_ref());
        vec![spec.validations.len().to_string(), kind, age(metadata_of(self), now)]
    }
}

fn validate_spec(name: &str, spec: &ValidatingAdmissionPolicySpec, errors: &mut FieldErrors) {
    let common = Common {
        param_kind: spec.param_kind.as_ref(),
        criteria: spec.match_constraints.as_ref(),
        failure_policy: spec.failure_policy.as_deref(),
        conditions: &spec.match_conditions,
        variables: &spec.variables,
    };
    let declarations = common.validate(errors);
    if spec.validations.is_empty() && spec.audit_annotations.is_empty() {
        errors.field("validations", |errors| errors.required(NEITHER));
        errors.field("auditAnnotations", |errors| errors.required(NEITHER));
    }
    let for_messages = declarations.clone().without(AUTHORIZER).without(REQUEST_RESOURCE);
    errors.field("validations", |errors| {
        for (index, rule) in spec.validations.iter().enumerate() {
            errors.index(index, |errors| {
                validate_rule(rule, &declarations, &for_messages, errors);
            });
        }
    });
    errors.field("auditAnnotations", |errors| {
        let annotations = &spec.audit_annotations;
        if annotations.len() > limits::POLICY_ANNOTATIONS {
            let why = format!(
                "must not have more than {} auditAnnotations",
                limits::POLICY_ANNOTATIONS
            );
            errors.invalid(AsJson(annotations), why);
        }
        let mut known = BTreeSet::new();
        for (index, annotation) in annotations.iter().enumerate() {
            errors.index(index, |errors| {
                validate_annotation(name, annotation, &declarations, errors);
                if !known.insert(&annotation.key) {
                    errors.field("key", |errors| errors.duplicate(&annotation.key));
                }
            });
        }
    });
}

fn validate_rule(
    rule: &Validation,
    declarations: &Declarations,
    for_messages: &Declarations,
    errors: &mut FieldErrors,
) {
    errors.field("expression", |errors| {
        let missing = "expression is not specified";
        validate_expression(&rule.expression, missing, declarations, &[Type::Bool], errors);
    });
    errors.field("messageExpression", |errors| {
        let text = &rule.message_expression;
        if !text.is_empty() && text.trim().is_empty() {
            errors.invalid(text, "must be non-empty if specified");
        } else if !text.is_empty() {
            validate_expression(text, "", for_messages, &[Type::String], errors);
        }
    });
    errors.field("message", |errors| {
        if !rule.message.is_empty() && rule.message.trim().is_empty() {
            errors.invalid(&rule.message, "message must be non-empty if specified");
        } else if rule.message.trim().contains(['\n', '\r']) {
            errors.invalid(&rule.message, "message must not contain line breaks");
        }
    });
    if let Some(reason) = rule.reason.as_deref().filter(|reason| !REASONS.contains(reason)) {
        errors.field("reason", |errors| errors.not_supported(reason, REASONS));
    }
}

fn validate_annotation(
    policy: &str,
    annotation: &AuditAnnotation,
    declarations: &Declarations,
    errors: &mut FieldErrors,
) {
    errors.field("key", |errors| {
        if policy.is_empty() {
            errors.invalid(&annotation.key, "requires metadata.name be non-empty");
        } else {
            let name = format!("{policy}/{}", annotation.key);
            report(&name, names::qualified_name(&name), errors);
        }
    });
    errors.field("valueExpression", |errors| {
        let text = &annotation.value_expression;
        if text.trim().len() > limits::ANNOTATION_EXPRESSION_BYTES {
            errors.required(format_args!(
                "must not exceed {} bytes in length",
                limits::ANNOTATION_EXPRESSION_BYTES
            ));
        } else {
            let missing = "valueExpression is not specified";
            validate_expression(text, missing, declarations, &TEXT_OR_NULL, errors);
        }
    });
}
