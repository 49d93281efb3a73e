//! Match conditions: further conditions that a request must meet for a webhook or policy.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_cel::{Budget, EvaluationError, Type};
use trireme_proto::api::admissionregistration::v1::MatchCondition;

use super::{Expression, Reviewed, declarations};

/// Compiled match conditions.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Conditions(Vec<Expression>);

impl Conditions {
    /// Compiles conditions. `has_params` is true for a policy with parameters.
    pub fn new(conditions: &[MatchCondition], has_params: bool) -> Self {
        if conditions.is_empty() {
            return Self::default();
        }
        let declarations = declarations(has_params);
        let compile = |condition: &MatchCondition| Expression::new(&condition.expression, &declarations, &[Type::Bool]);
        Self(conditions.iter().map(compile).collect())
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a request meets all conditions. One that is false decides even if others fail.
    ///
    /// # Errors
    /// The reasons why conditions have no value.
    pub fn are_met(&self, reviewed: Reviewed<'_>, params: &Value) -> Result<bool, String> {
        let bindings = reviewed.bindings(params);
        let mut budget = Budget::for_match_conditions();
        let mut failures = BTreeSet::new();
        let mut is_met = true;
        for condition in &self.0 {
            match condition.evaluate(&bindings, &mut budget) {
                Ok(value) => is_met &= value.as_bool() != Some(false),
                Err(EvaluationError::BudgetSpent) => return Err(EvaluationError::BudgetSpent.to_string()),
                Err(error) => {
                    failures.insert(error.to_string());
                }
            }
        }
        let failures: Vec<_> = failures.into_iter().collect();
        match &failures[..] {
            _ if !is_met => Ok(false),
            [] => Ok(true),
            [failure] => Err(failure.clone()),
            failures => Err(format!("[{}]", failures.join(", "))),
        }
    }
}
