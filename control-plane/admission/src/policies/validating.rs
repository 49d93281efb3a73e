//! `ValidatingAdmissionPolicy`: checks a request, and returns what is wrong with it.

use serde_json::Value;
use trireme_apimachinery::{
    expressions::{AUTHORIZER, Expression, REQUEST_RESOURCE, Reviewed, TEXT_OR_NULL},
    limits::POLICY_ANNOTATION_BYTES,
};
use trireme_cel::{Bindings, Budget, EvaluationError, Type, Value as CelValue, limits::MESSAGE_BYTES};
use trireme_kinds::{
    admission_policy::{DENY, INVALID},
    kind::metadata_of,
};
use trireme_proto::api::admissionregistration::v1::{ValidatingAdmissionPolicy, Validation};

use super::{Binding, Frame};

/// A compiled policy.
#[derive(Debug)]
pub struct ValidatingPolicy {
    /// Criteria and variables.
    pub frame: Frame,
    rules: Vec<Rule>,
    annotations: Vec<(String, Expression)>,
}

/// A condition for requests, and what to say if one does not meet it.
#[derive(Debug)]
struct Rule {
    condition: Expression,
    message: String,
    message_expression: Option<Expression>,
    reason: String,
}

/// Verdict of one policy about a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Rules that refuse the request.
    pub failures: Vec<Failure>,
    /// Annotations for the audit record, by key.
    pub annotations: Vec<(String, String)>,
    /// Reasons why annotations have no value. The request is refused.
    pub annotation_failures: Vec<String>,
}

/// A rule that refuses a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Position of the rule.
    pub index: usize,
    /// Message for the client.
    pub message: String,
    /// Reason of the response, such as `Invalid`.
    pub reason: String,
}

impl Failure {
    /// Returns a failure of the policy itself.
    fn of_policy(index: usize, message: String) -> Self {
        Self {
            index,
            message,
            reason: INVALID.to_owned(),
        }
    }
}

impl ValidatingPolicy {
    /// Compiles a policy.
    pub(super) fn new(policy: &ValidatingAdmissionPolicy) -> Self {
        let spec = policy.spec.clone().unwrap_or_default();
        let frame = Frame::new(
            &metadata_of(policy).name,
            spec.match_constraints.as_ref(),
            spec.param_kind.as_ref(),
            spec.failure_policy.as_deref(),
            &spec.match_conditions,
            &spec.variables,
        );
        let rules = spec.validations.iter().map(|rule| Rule::new(rule, &frame)).collect();
        let annotation = |expression: &str| Expression::new(expression, &frame.declarations, &TEXT_OR_NULL);
        let annotations = spec.audit_annotations.into_iter();
        Self {
            rules,
            annotations: annotations
                .map(|found| (found.key, annotation(&found.value_expression)))
                .collect(),
            frame,
        }
    }

    /// Returns a failure for an evaluation without answer. `None` if the request must be repeated: the binding can deny it, or its
    /// audit record would lack annotations.
    #[must_use]
    pub fn unanswered(&self, binding: &Binding, why: &str) -> Option<Findings> {
        let can_deny = binding.actions.iter().any(|action| action == DENY);
        (!can_deny && self.annotations.is_empty()).then(|| Findings {
            failures: vec![Failure::of_policy(0, why.to_owned())],
            ..Findings::default()
        })
    }

    /// Checks a request with the parameters of a binding, which are `null` if there are none.
    pub fn check(&self, reviewed: Reviewed<'_>, params: &Value) -> Findings {
        let mut findings = Findings::default();
        match self.frame.is_concerned(reviewed, params) {
            Ok(true) => {}
            Ok(false) => return findings,
            Err(error) => {
                findings.failures.push(Failure::of_policy(0, error));
                return findings;
            }
        }
        match self.failures(reviewed, params) {
            Ok(failures) => findings.failures = failures,
            Err(_) if self.frame.ignores_failures => return findings,
            Err(error) => {
                findings.failures.push(Failure::of_policy(0, error.to_string()));
                return findings;
            }
        }
        self.annotate(reviewed, params, &mut findings);
        findings
    }

    /// Returns the rules that refuse the request.
    fn failures(&self, reviewed: Reviewed<'_>, params: &Value) -> Result<Vec<Failure>, EvaluationError> {
        let mut bindings = reviewed.all_bindings(params);
        bindings.bind_definitions(&self.frame.declarations);
        let mut budget = Budget::for_object();
        let mut failed = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            match rule.condition.evaluate(&bindings, &mut budget) {
                Ok(CelValue::Bool(true)) => {}
                Ok(_) => failed.push((index, rule, None)),
                Err(EvaluationError::BudgetSpent) => return Err(EvaluationError::BudgetSpent),
                Err(_) if self.frame.ignores_failures => {}
                Err(error) => failed.push((index, rule, Some(error))),
            }
        }
        if failed.is_empty() {
            return Ok(Vec::new());
        }
        let bindings = self.without_authorizer(reviewed, params);
        let mut failures = Vec::new();
        for (index, rule, error) in failed {
            failures.push(match error {
                Some(error) => Failure::of_policy(index, error.to_string()),
                None => Failure {
                    index,
                    message: rule.message(&bindings, &mut budget)?,
                    reason: rule.reason.clone(),
                },
            });
        }
        Ok(failures)
    }

    /// Returns the variables of expressions that cannot ask for permissions.
    fn without_authorizer<'a>(&'a self, reviewed: Reviewed<'a>, params: &'a Value) -> Bindings<'a> {
        let mut bindings = reviewed.all_bindings(params);
        bindings.remove(AUTHORIZER);
        bindings.remove(REQUEST_RESOURCE);
        bindings.bind_definitions(&self.frame.declarations);
        bindings
    }

    fn annotate(&self, reviewed: Reviewed<'_>, params: &Value, findings: &mut Findings) {
        if self.annotations.is_empty() {
            return;
        }
        let bindings = self.without_authorizer(reviewed, params);
        let mut budget = Budget::for_object();
        for (key, expression) in &self.annotations {
            match expression.evaluate(&bindings, &mut budget) {
                Ok(value) => {
                    let text = value.as_str().unwrap_or_default().trim();
                    if !text.is_empty() {
                        let text = &text[..text.floor_char_boundary(POLICY_ANNOTATION_BYTES)];
                        findings.annotations.push((key.clone(), text.to_owned()));
                    }
                }
                Err(_) if self.frame.ignores_failures => {}
                Err(error) => findings.annotation_failures.push(error.to_string()),
            }
        }
    }
}

impl Rule {
    fn new(rule: &Validation, frame: &Frame) -> Self {
        let declarations = frame.declarations.clone();
        let message_expression = Some(&*rule.message_expression).filter(|expression| !expression.is_empty());
        Self {
            condition: Expression::new(&rule.expression, &declarations, &[Type::Bool]),
            message: rule.message.trim().to_owned(),
            message_expression: message_expression.map(|expression| {
                let declarations = declarations.without(AUTHORIZER).without(REQUEST_RESOURCE);
                Expression::new(expression, &declarations, &[Type::String])
            }),
            reason: rule.reason.clone().unwrap_or_else(|| INVALID.to_owned()),
        }
    }

    /// Returns the message for a request that does not meet the condition.
    fn message(&self, bindings: &Bindings<'_>, budget: &mut Budget) -> Result<String, EvaluationError> {
        let computed = match &self.message_expression {
            None => None,
            Some(expression) => match expression.evaluate(bindings, budget) {
                Ok(value) => value.as_str().map(|text| text.trim().to_owned()),
                Err(EvaluationError::BudgetSpent) => {
                    let why = format!("failed messageExpression: {}", EvaluationError::BudgetSpent);
                    return Err(EvaluationError::Failed(why));
                }
                Err(_) => None,
            },
        };
        let is_usable = |text: &String| !text.is_empty() && text.len() <= MESSAGE_BYTES && !text.contains('\n');
        Ok(match computed.filter(is_usable) {
            Some(text) => text,
            None if !self.message.is_empty() => self.message.clone(),
            None => format!("failed expression: {}", self.condition.text().trim()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unanswered_policy_stops_only_a_request_that_it_could_deny() {
        for (actions, annotations, failures) in [
            (["Audit", "Warn"], 0, Some(1)),
            (["Audit", "Deny"], 0, None),
            (["Audit", "Warn"], 1, None),
        ] {
            let annotations = vec![serde_json::json!({"key": "a", "valueExpression": "'b'"}); annotations];
            let policy = serde_json::json!({"metadata": {"name": "a"}, "spec": {"auditAnnotations": annotations}});
            let policy = ValidatingPolicy::new(&serde_json::from_value(policy).unwrap());
            let binding = Binding {
                name: "all".into(),
                criteria: None,
                param_ref: None,
                actions: actions.map(String::from).into(),
            };
            assert_eq!(
                policy.unanswered(&binding, "busy").map(|found| found.failures.len()),
                failures
            );
        }
    }
}
