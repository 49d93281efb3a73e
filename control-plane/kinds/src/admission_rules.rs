//! Rules and conditions that select requests for webhooks and admission policies: defaults and validation.

use std::collections::BTreeSet;

use trireme_apimachinery::{expressions::declarations, field_error::FieldErrors, limits};
use trireme_cel::Type;
use trireme_proto::api::admissionregistration::v1::{MatchCondition, Rule, RuleWithOperations};

use super::admission_policy::validate_expression;
use crate::validation::{AsJson, names, report};

/// Matches everything.
pub const ALL: &str = "*";
/// Requests are refused while the webhook or policy does not work.
pub(crate) const FAIL: &str = "Fail";
/// Rules apply to all versions of a resource.
pub const EQUIVALENT: &str = "Equivalent";
/// Values of `failurePolicy`.
pub(crate) const FAILURE_POLICIES: &[&str] = &[FAIL, "Ignore"];
/// Values of `matchPolicy`.
pub(crate) const MATCH_POLICIES: &[&str] = &[EQUIVALENT, "Exact"];
const OPERATIONS: &[&str] = &[ALL, "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: &[&str] = &[ALL, "Cluster", "Namespaced"];

/// Sets the defaults of a rule.
pub(crate) fn set_defaults(rule: &mut RuleWithOperations) {
    let rule = rule.rule.get_or_insert_default();
    rule.scope.get_or_insert_with(|| ALL.to_owned());
}

/// Validates a rule.
pub(crate) fn validate_rule(rule: &RuleWithOperations, errors: &mut FieldErrors) {
    let operations = &rule.operations;
    errors.field("operations", |errors| {
        if operations.is_empty() {
            errors.required("");
        }
        only_wildcard(operations, "operations", errors);
        for (index, operation) in operations.iter().enumerate() {
            if !OPERATIONS.contains(&operation.as_str()) {
                errors.index(index, |errors| errors.not_supported(operation, OPERATIONS));
            }
        }
    });
    let Rule {
        api_groups,
        api_versions,
        resources,
        scope,
    } = &rule.rule.clone().unwrap_or_default();
    errors.field("apiGroups", |errors| {
        if api_groups.is_empty() {
            errors.required("");
        }
        only_wildcard(api_groups, "API groups", errors);
    });
    errors.field("apiVersions", |errors| {
        if api_versions.is_empty() {
            errors.required("");
        }
        only_wildcard(api_versions, "API versions", errors);
        for (index, _) in api_versions
            .iter()
            .enumerate()
            .filter(|(_, version)| version.is_empty())
        {
            errors.index(index, |errors| errors.required(""));
        }
    });
    errors.field("resources", |errors| validate_resources(resources, errors));
    if let Some(scope) = scope.as_ref().filter(|scope| !SCOPES.contains(&scope.as_str())) {
        errors.field("scope", |errors| errors.not_supported(scope, SCOPES));
    }
}

/// Refuses `*` beside other values.
fn only_wildcard(values: &[String], what: &str, errors: &mut FieldErrors) {
    if values.len() > 1 && values.iter().any(|value| value == ALL) {
        errors.invalid(
            AsJson(&values),
            format_args!("if '*' is present, must not specify other {what}"),
        );
    }
}

fn validate_resources(resources: &[String], errors: &mut FieldErrors) {
    if resources.is_empty() {
        errors.required("");
    }
    // Resources with all subresources, and subresources of all resources, that came before.
    let (mut whole_resources, mut whole_subresources) = (BTreeSet::new(), BTreeSet::new());
    for (index, text) in resources.iter().enumerate() {
        errors.index(index, |errors| {
            if text.is_empty() {
                errors.required("");
            }
            let Some((resource, subresource)) = text.split_once('/') else {
                return;
            };
            if whole_resources.contains(resource) {
                let why = format!("if '{resource}/*' is present, must not specify {text}");
                errors.invalid(text, why);
            }
            if whole_subresources.contains(subresource) {
                let why = format!("if '*/{subresource}' is present, must not specify {text}");
                errors.invalid(text, why);
            }
            if subresource == ALL {
                whole_resources.insert(resource);
            }
            if resource == ALL {
                whole_subresources.insert(subresource);
            }
        });
    }
    if resources.len() > 1 && resources.iter().any(|text| text == "*/*") {
        errors.invalid(
            AsJson(&resources),
            "if '*/*' is present, must not specify other resources",
        );
    }
    let is_plain = |text: &String| text != ALL && !text.contains('/');
    if resources.iter().any(|text| text == ALL) && resources.iter().any(is_plain) {
        errors.invalid(
            AsJson(&resources),
            "if '*' is present, must not specify other resources without subresources",
        );
    }
}

/// Validates match conditions. `has_params` is true for a policy with parameters.
pub(crate) fn validate_conditions(conditions: &[MatchCondition], has_params: bool, errors: &mut FieldErrors) {
    if conditions.is_empty() {
        return;
    }
    let declarations = declarations(has_params);
    if conditions.len() > limits::MATCH_CONDITIONS {
        errors.too_many(conditions.len(), limits::MATCH_CONDITIONS);
    }
    let mut known = BTreeSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("expression", |errors| {
                validate_expression(&condition.expression, "", &declarations, &[Type::Bool], errors);
            });
            errors.field("name", |errors| match condition.name.as_str() {
                "" => errors.required(""),
                name => {
                    report(name, names::qualified_name(name), errors);
                    if !known.insert(name) {
                        errors.duplicate(name);
                    }
                }
            });
        });
    }
}
