//! Runs the rules of a schema on an object.

use std::cell::OnceCell;

use serde_json::Value;
use trireme_cel::{Bindings, Budget, DataType, EvaluationError, Program, Value as CelValue, limits::MESSAGE_BYTES};

use super::{OLD_SELF, Rule, Rules, SELF};
use crate::{
    field_error::{FieldError, FieldErrorReason, FieldErrors},
    field_path, limits,
    node::{Node, ValueType},
    text,
    validation::correlation::Old,
};

/// Treatment of rules that unchanged values break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ratcheting {
    /// They are warnings, unless they compare with the old value.
    Warn,
    /// They are errors.
    Refuse,
}

/// Evaluates all rules on an object, and returns warnings.
pub(crate) fn evaluate(
    node: &Node,
    value: &Value,
    old: Option<Old<'_>>,
    ratcheting: Ratcheting,
    budget: &mut Budget,
    errors: &mut FieldErrors,
) -> Vec<String> {
    let mut evaluation = Evaluation {
        budget,
        errors,
        warnings: Vec::new(),
    };
    let pair = old
        .filter(|_| ratcheting == Ratcheting::Warn)
        .map(|old| Pair::new(old, value));
    // The reason for an early end is among the errors.
    let _ = evaluation.value(node, value, old, pair.as_ref());
    evaluation.warnings
}

/// Old and new version of a value. They are compared only if a rule fails.
struct Pair<'v> {
    old: Old<'v>,
    new: &'v Value,
    is_same: OnceCell<bool>,
}

impl<'v> Pair<'v> {
    fn new(old: Old<'v>, new: &'v Value) -> Self {
        Self {
            old,
            new,
            is_same: OnceCell::new(),
        }
    }

    fn is_same(&self) -> bool {
        *self.is_same.get_or_init(|| self.old.equals(self.new))
    }
}

/// No further rules run, because the budget is spent or there are enough errors.
struct Stop;

struct Evaluation<'a> {
    budget: &'a mut Budget,
    errors: &'a mut FieldErrors,
    warnings: Vec<String>,
}

impl Evaluation<'_> {
    /// Evaluates the rules for a value and for those in it. `pair` is the nearest value with an old version.
    fn value(&mut self, node: &Node, value: &Value, old: Option<Old<'_>>, pair: Option<&Pair<'_>>) -> Result<(), Stop> {
        // Rules about a missing or null value belong to the object around it.
        if value.is_null() || !node.contents.rules {
            return Ok(());
        }
        if let Some(rules) = &node.rules {
            let old = old.filter(|old| !old.value.is_null());
            self.rules(node, rules, value, old, pair)?;
        }
        match value {
            Value::Array(items) => {
                let Some(node) = &node.items else { return Ok(()) };
                let mut old_items = old.map(Old::items).unwrap_or_default();
                for (index, item) in items.iter().enumerate() {
                    let old = old_items.take(item);
                    self.below(|errors| errors.enter_index(index), node, item, old, pair)?;
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    let old = old.and_then(|old| old.field(name));
                    if let Some(node) = node.property(name) {
                        self.below(|errors| errors.enter_field(name), node, value, old, pair)?;
                    } else if let Some(node) = node.values() {
                        self.below(|errors| errors.enter_index(name), node, value, old, pair)?;
                    }
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
        Ok(())
    }

    fn below(
        &mut self,
        enter: impl FnOnce(&mut FieldErrors) -> usize,
        node: &Node,
        value: &Value,
        old: Option<Old<'_>>,
        pair: Option<&Pair<'_>>,
    ) -> Result<(), Stop> {
        if !node.contents.rules {
            return Ok(());
        }
        let length = enter(self.errors);
        let own_pair = old.filter(|_| pair.is_some()).map(|old| Pair::new(old, value));
        let result = self.value(node, value, old, own_pair.as_ref().or(pair));
        self.errors.leave(length);
        result
    }

    fn rules(
        &mut self,
        node: &Node,
        rules: &Rules,
        value: &Value,
        old: Option<Old<'_>>,
        pair: Option<&Pair<'_>>,
    ) -> Result<(), Stop> {
        let Some(data_type) = &rules.data_type else {
            self.invalid(
                node,
                "rule compiler initialization error: failed to convert to declType for CEL validation rules",
            );
            return Ok(());
        };
        for rule in &rules.rules {
            if self.errors.is_full() {
                return Err(Stop);
            }
            let compiled = rule.compiled(data_type);
            let program = match &compiled.program {
                Ok(program) => program,
                Err(why) => {
                    self.invalid(node, &format!("rule compile error: {why}"));
                    continue;
                }
            };
            let is_optional = rule.optional_old_self == Some(true);
            if compiled.uses_old_self && old.is_none() && !is_optional {
                continue;
            }
            let bindings = match bindings(rule, compiled.uses_old_self, data_type, value, old) {
                Ok(bindings) => bindings,
                Err(why) => {
                    self.not_evaluated(node, rule, &why)?;
                    continue;
                }
            };
            if self.holds(node, rule, program, &bindings)? {
                continue;
            }
            let message = match &compiled.message {
                Some(Ok(program)) => self.message(node, rule, program, &bindings)?,
                Some(Err(_)) | None => None,
            };
            if compiled.uses_old_self || !pair.is_some_and(Pair::is_same) {
                let error = self.failure(node, rule, value, message);
                self.errors.add(error);
            } else if self.warnings.len() < limits::RULE_WARNINGS {
                let error = self.failure(node, rule, value, message);
                self.warnings.push(error.to_string());
            }
        }
        Ok(())
    }

    /// Evaluates a rule. A rule that cannot be evaluated is reported, and counts as held.
    fn holds(&mut self, node: &Node, rule: &Rule, program: &Program, bindings: &Bindings<'_>) -> Result<bool, Stop> {
        match program.evaluate(bindings, self.budget) {
            Ok(result) => Ok(result.as_bool() == Some(true)),
            Err(why) => self.not_evaluated(node, rule, &why).map(|()| true),
        }
    }

    /// Reports a rule that has no value for this data.
    fn not_evaluated(&mut self, node: &Node, rule: &Rule, why: &EvaluationError) -> Result<(), Stop> {
        let shown = rule.shown();
        let (why, stops) = match why {
            EvaluationError::Failed(message) if why.is_no_such_overload() => {
                let reason = "call arguments did not match a supported operator, function or macro signature for rule";
                (format!("'{message}': {reason}: {shown}"), false)
            }
            EvaluationError::Failed(message) => (format!("{message} evaluating rule: {shown}"), false),
            EvaluationError::CallLimit => {
                let reason = "no further validation rules will be run due to call cost exceeds limit for rule";
                (format!("'{why}': {reason}: {shown}"), true)
            }
            EvaluationError::BudgetSpent => (why.to_string(), true),
        };
        self.invalid(node, &why);
        if stops { Err(Stop) } else { Ok(()) }
    }

    /// Evaluates the expression for a message. Returns `None` if it gives no usable text.
    fn message(
        &mut self,
        node: &Node,
        rule: &Rule,
        program: &Program,
        bindings: &Bindings<'_>,
    ) -> Result<Option<String>, Stop> {
        let why = match program.evaluate(bindings, self.budget) {
            Ok(result) => {
                let message = result.as_str().map(|text| text.trim().to_owned());
                let is_usable = |text: &String| !text.is_empty() && text.len() <= MESSAGE_BYTES && !text.contains('\n');
                return Ok(message.filter(is_usable));
            }
            Err(EvaluationError::Failed(_)) => return Ok(None),
            Err(EvaluationError::CallLimit) => format!(
                "no further validation rules will be run due to call cost exceeds limit for messageExpression: {:?}",
                rule.message_expression
            ),
            Err(EvaluationError::BudgetSpent) => {
                "messageExpression evaluation failed due to running out of cost budget, \
                                                  no further validation rules will be run"
                    .to_owned()
            }
        };
        self.invalid(node, &why);
        Err(Stop)
    }

    /// Returns the error for a value that breaks a rule.
    fn failure(&mut self, node: &Node, rule: &Rule, value: &Value, message: Option<String>) -> FieldError {
        let detail = message.unwrap_or_else(|| {
            if rule.message.is_empty() {
                format!("failed rule: {}", rule.shown())
            } else {
                rule.message.clone()
            }
        });
        // Objects and lists are too long to show.
        let shown = match ValueType::of(value) {
            Some(ValueType::Object | ValueType::Array) | None => String::new(),
            Some(_) => format!(": {}", text::in_error(value)),
        };
        let message = match rule.reason {
            FieldErrorReason::Forbidden => format!("Forbidden: {detail}"),
            FieldErrorReason::Required => format!("Required value: {detail}"),
            FieldErrorReason::Duplicate => format!("Duplicate value{shown}"),
            _ => format!("Invalid value{shown}: {detail}"),
        };
        match field_path::resolve(&rule.field_path, node, true) {
            Ok(path) if !path.text.is_empty() => self
                .errors
                .field(&path.text, |errors| errors.error(rule.reason, message)),
            _ => self.errors.error(rule.reason, message),
        }
    }

    /// Reports a rule that cannot be evaluated, with the type of the value instead of the value.
    fn invalid(&mut self, node: &Node, why: &str) {
        let message = format!("Invalid value: {:?}: {why}", node.type_name());
        let error = self.errors.error(FieldErrorReason::Invalid, message);
        self.errors.add(error);
    }
}

/// Binds the value, and the old one if there is one.
fn bindings<'v>(
    rule: &Rule,
    uses_old_self: bool,
    data_type: &'v DataType,
    value: &'v Value,
    old: Option<Old<'v>>,
) -> Result<Bindings<'v>, EvaluationError> {
    let mut bindings = Bindings::new();
    bindings.bind(SELF, CelValue::from_json(value, data_type)?);
    let old_self = old.map(|old| CelValue::from_json(old.value, data_type));
    // An old value that does not fit the schema matters only to rules that read it.
    let old_self = old_self.filter(|old| uses_old_self || old.is_ok()).transpose()?;
    if rule.optional_old_self == Some(true) {
        bindings.bind(OLD_SELF, CelValue::optional(old_self));
    } else if let Some(old_self) = old_self {
        bindings.bind(OLD_SELF, old_self);
    }
    Ok(bindings)
}
