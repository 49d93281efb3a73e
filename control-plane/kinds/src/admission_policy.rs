//! Parts that both types of admission policies and their bindings have: defaults and validation.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    expressions::{compile, for_policy},
    field_error::FieldErrors,
};
use trireme_cel::{Declarations, Type};
use trireme_proto::api::admissionregistration::v1::{
    MatchCondition, MatchResources, NamedRuleWithOperations, ParamKind, ParamRef, Variable,
};

use super::{
    admission_rules::{self, EQUIVALENT, FAIL, FAILURE_POLICIES, MATCH_POLICIES, validate_conditions, validate_rule},
    webhook,
};
use crate::validation::{
    labels::{label_selector, selector_text},
    names, report,
};

/// Requests pass while the policy does not work.
pub const IGNORE: &str = "Ignore";
/// A failed rule, or missing parameters, refuse the request.
pub const DENY: &str = "Deny";
/// A failed rule warns the client.
pub const WARN: &str = "Warn";
/// A failed rule is noted in the audit record.
pub const AUDIT: &str = "Audit";
/// Reason of the response to a refused request by default.
pub const INVALID: &str = "Invalid";
/// Cell for an unset field.
const UNSET: &str = "<unset>";
const PARAMETER_NOT_FOUND_ACTIONS: &[&str] = &[DENY, "Allow"];
/// Words that cannot be names of variables.
const RESERVED: &[&str] = &[
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Sets the defaults of criteria.
pub(super) fn set_defaults(criteria: &mut MatchResources) {
    criteria.match_policy.get_or_insert_with(|| EQUIVALENT.to_owned());
    criteria.namespace_selector.get_or_insert_default();
    criteria.object_selector.get_or_insert_default();
    let rules = criteria
        .resource_rules
        .iter_mut()
        .chain(&mut criteria.exclude_resource_rules);
    for named in rules {
        admission_rules::set_defaults(named.rule_with_operations.get_or_insert_default());
    }
}

/// Sets the default of what happens while the policy does not work.
pub(super) fn set_default_failure_policy(policy: &mut Option<String>) {
    policy.get_or_insert_with(|| FAIL.to_owned());
}

/// Fields that both types of policies have.
pub(super) struct Common<'a> {
    pub(super) param_kind: Option<&'a ParamKind>,
    pub(super) criteria: Option<&'a MatchResources>,
    pub(super) failure_policy: Option<&'a str>,
    pub(super) conditions: &'a [MatchCondition],
    pub(super) variables: &'a [Variable],
}

impl Common<'_> {
    /// Validates the fields. Returns the variables of the policy's other expressions.
    pub(super) fn validate(&self, errors: &mut FieldErrors) -> Declarations {
        errors.field("failurePolicy", |errors| match self.failure_policy {
            None => errors.required(""),
            Some(policy) if !FAILURE_POLICIES.contains(&policy) => errors.not_supported(policy, FAILURE_POLICIES),
            Some(_) => {}
        });
        if let Some(kind) = self.param_kind {
            errors.field("paramKind", |errors| validate_param_kind(kind, errors));
        }
        errors.field("matchConstraints", |errors| match self.criteria {
            None => errors.required(""),
            Some(criteria) => {
                validate_criteria(criteria, errors);
                if criteria.resource_rules.is_empty() {
                    errors.field("resourceRules", |errors| errors.required(""));
                }
            }
        });
        let has_params = self.param_kind.is_some();
        errors.field("matchConditions", |errors| {
            validate_conditions(self.conditions, has_params, errors);
        });
        let mut declarations = for_policy(has_params);
        errors.field("variables", |errors| {
            for (index, variable) in self.variables.iter().enumerate() {
                errors.index(index, |errors| define(variable, &mut declarations, errors));
            }
        });
        declarations
    }
}

fn define(variable: &Variable, declarations: &mut Declarations, errors: &mut FieldErrors) {
    let Variable { name, expression } = variable;
    let is_identifier = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name
            .bytes()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == b'_')
        && !RESERVED.contains(&name.as_str());
    errors.field("name", |errors| {
        if name.trim().is_empty() {
            errors.required("name is not specified");
        } else if !is_identifier {
            errors.invalid(name, "name is not a valid CEL identifier");
        }
    });
    errors.field("expression", |errors| {
        if expression.trim().is_empty() {
            errors.required("expression is not specified");
        } else if let Err(error) = declarations.define(name, expression) {
            errors.invalid(expression, error);
        }
    });
}

/// Validates an expression that yields one of some types. `missing` is the message if there is none.
pub(super) fn validate_expression(
    text: &str,
    missing: &str,
    declarations: &Declarations,
    results: &[Type],
    errors: &mut FieldErrors,
) {
    if text.trim().is_empty() {
        errors.required(missing);
    } else if let Err(error) = compile(text, declarations, results) {
        errors.invalid(text, error);
    }
}

fn validate_param_kind(kind: &ParamKind, errors: &mut FieldErrors) {
    errors.field("apiVersion", |errors| {
        let text = kind.api_version.as_str();
        let (group, version) = text.split_once('/').unwrap_or(("", text));
        if text.is_empty() {
            errors.required("");
        } else if version.contains('/') {
            errors.invalid(text, format_args!("unexpected GroupVersion string: {text}"));
        } else {
            if !group.is_empty() {
                report_joined(group, &names::dns_subdomain(group), errors);
            }
            if version.is_empty() {
                errors.invalid(text, "version must be specified");
            } else {
                report_joined(version, &names::dns_1035_label(version), errors);
            }
        }
    });
    errors.field("kind", |errors| {
        if kind.kind.is_empty() {
            return errors.required("");
        }
        let why = names::dns_1035_label(&kind.kind.to_lowercase());
        if !why.is_empty() {
            let why = why.join(",");
            errors.invalid(
                &kind.kind,
                format_args!("may have mixed case, but should otherwise match: {why}"),
            );
        }
    });
}

fn report_joined(value: &str, why: &[String], errors: &mut FieldErrors) {
    if !why.is_empty() {
        errors.invalid(value, why.join(","));
    }
}

/// Validates criteria.
pub(super) fn validate_criteria(criteria: &MatchResources, errors: &mut FieldErrors) {
    errors.field("matchPolicy", |errors| match criteria.match_policy.as_deref() {
        None => errors.required(""),
        Some(policy) if !MATCH_POLICIES.contains(&policy) => errors.not_supported(policy, MATCH_POLICIES),
        Some(_) => {}
    });
    for (field, selector) in [
        ("namespaceSelector", &criteria.namespace_selector),
        ("objectSelector", &criteria.object_selector),
    ] {
        errors.field(field, |errors| match selector {
            None => errors.required(""),
            Some(selector) => label_selector(selector, errors),
        });
    }
    for (field, rules) in [
        ("resourceRules", &criteria.resource_rules),
        ("excludeResourceRules", &criteria.exclude_resource_rules),
    ] {
        errors.field(field, |errors| {
            for (index, rule) in rules.iter().enumerate() {
                errors.index(index, |errors| validate_named_rule(rule, errors));
            }
        });
    }
}

fn validate_named_rule(named: &NamedRuleWithOperations, errors: &mut FieldErrors) {
    let mut known = BTreeSet::new();
    errors.field("resourceNames", |errors| {
        for (index, name) in named.resource_names.iter().enumerate() {
            errors.index(index, |errors| {
                report(name, names::path_segment(name), errors);
                if !known.insert(name) {
                    errors.duplicate(name);
                }
            });
        }
    });
    validate_rule(&named.rule_with_operations.clone().unwrap_or_default(), errors);
}

/// Refuses rules for operations in which no object can be changed.
pub(super) fn validate_mutated_operations(criteria: Option<&MatchResources>, errors: &mut FieldErrors) {
    const OPERATIONS: &[&str] = &["CREATE", "UPDATE"];
    let rules = criteria.iter().flat_map(|criteria| &criteria.resource_rules);
    let operations = rules
        .filter_map(|rule| rule.rule_with_operations.as_ref())
        .flat_map(|rule| &rule.operations);
    for operation in operations.filter(|operation| !OPERATIONS.contains(&operation.as_str())) {
        errors.field("resourceRules.operations", |errors| {
            errors.not_supported(operation, OPERATIONS);
        });
    }
}

/// Validates the fields that the bindings of both types of policies have.
pub(super) fn validate_binding(
    policy: &str,
    params: Option<&ParamRef>,
    criteria: Option<&MatchResources>,
    errors: &mut FieldErrors,
) {
    errors.field("policyName", |errors| match policy {
        "" => errors.required(""),
        name => report(name, names::dns_subdomain(name), errors),
    });
    if let Some(params) = params {
        errors.field("paramRef", |errors| validate_param_ref(params, errors));
    }
    if let Some(criteria) = criteria {
        errors.field("matchResources", |errors| validate_criteria(criteria, errors));
    }
}

fn validate_param_ref(params: &ParamRef, errors: &mut FieldErrors) {
    const EXCLUSIVE: &str = "name and selector are mutually exclusive";
    let has_name = !params.name.is_empty();
    if has_name {
        errors.field("name", |errors| {
            report(&params.name, names::path_segment(&params.name), errors);
            if params.selector.is_some() {
                errors.forbidden(EXCLUSIVE);
            }
        });
    }
    match &params.selector {
        Some(selector) => errors.field("selector", |errors| {
            label_selector(selector, errors);
            if has_name {
                errors.forbidden(EXCLUSIVE);
            }
        }),
        None if !has_name => errors.required("one of name or selector must be specified"),
        None => {}
    }
    errors.field("parameterNotFoundAction", |errors| {
        match params.parameter_not_found_action.as_deref() {
            None | Some("") => errors.required(""),
            Some(action) if !PARAMETER_NOT_FOUND_ACTIONS.contains(&action) => {
                errors.not_supported(action, PARAMETER_NOT_FOUND_ACTIONS);
            }
            Some(_) => {}
        }
    });
}

/// Validates when a policy gets an object again.
pub(super) fn validate_reinvocation(policy: &str, errors: &mut FieldErrors) {
    if policy.is_empty() {
        errors.required("");
    } else if !webhook::REINVOCATION_POLICIES.contains(&policy) {
        errors.not_supported(policy, webhook::REINVOCATION_POLICIES);
    }
}

/// Returns the cell with the kind of a policy's parameters.
pub(super) fn param_kind_cell(kind: Option<&ParamKind>) -> String {
    kind.map_or_else(
        || UNSET.to_owned(),
        |kind| format!("{}/{}", kind.api_version, kind.kind),
    )
}

/// Returns the cell with the parameters of a binding.
pub(super) fn param_ref_cell(params: Option<&ParamRef>) -> String {
    match params {
        Some(params) if params.name.is_empty() => params.selector.as_ref().map(selector_text).unwrap_or_default(),
        Some(params) if params.namespace.is_empty() => format!("*/{}", params.name),
        Some(params) => format!("{}/{}", params.namespace, params.name),
        None => UNSET.to_owned(),
    }
}
