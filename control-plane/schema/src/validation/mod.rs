//! Validates values against a schema, with the errors of Kubernetes.
//!
//! Source of rules and messages: `pkg/validation/validate` and `pkg/validation/errors` of kube-openapi.

mod combinations;
pub(crate) mod correlation;
pub(crate) mod lists;
mod numbers;
#[cfg(test)]
mod tests;

use std::{collections::HashSet, fmt, fmt::Write as _};

use serde_json::{Map, Value};

use self::correlation::{Old, OldItems};
use crate::{
    field_error::{FieldError, FieldErrorReason, FieldErrors, NO_PATH, shown_path, too_long, too_many},
    formats::FormatRule,
    limits,
    node::{Additional, Constraints, Node, ValueType},
    text,
};

/// Bytes of text whose check costs as much as a comparison.
const TEXT_BYTES_PER_COMPARISON: usize = 128;

/// Validates a value. Parts that are the same as in `old` may be invalid.
///
/// The path of `errors` is that of the value. Errors name the value's parts by the path from the value on, too.
pub(crate) fn validate(node: &Node, value: &Value, old: Option<Old<'_>>, errors: &mut FieldErrors) {
    let mut validator = Validator {
        prefix: errors.path().to_owned(),
        path: String::new(),
        errors: FieldErrors::default(),
        passed_checks: 0,
        comparisons: 0,
    };
    validator.value(node, value, old);
    if validator.comparisons > limits::COMPARISONS {
        return errors.add(validator.error(
            FieldErrorReason::Internal,
            "",
            "Internal error: the schema compares parts of this object too often".to_owned(),
        ));
    }
    let found = validator.errors.into_errors();
    // Several schemas can find the same error.
    let mut seen = HashSet::new();
    for error in &found {
        if seen.insert((&error.field, &error.message)) {
            errors.add(error.clone());
        }
    }
}

struct Validator {
    /// Path of the whole value.
    prefix: String,
    /// Path from there to the current value.
    path: String,
    errors: FieldErrors,
    /// Number of passed checks, as Kubernetes counts them. Of several schemas that fail, the errors of the one with the
    /// highest number are shown.
    passed_checks: usize,
    comparisons: usize,
}

impl Validator {
    /// Validates a value. It may keep its errors if it is unchanged.
    fn value(&mut self, node: &Node, value: &Value, old: Option<Old<'_>>) {
        let count = self.errors.count();
        self.checks(node, value, old);
        if self.errors.count() > count && old.is_some_and(|old| old.equals(value)) {
            self.errors.truncate(count);
        }
    }

    fn checks(&mut self, node: &Node, value: &Value, old: Option<Old<'_>>) {
        // Errors are removed only for an unchanged value around them. That value also contains all that is skipped here.
        if self.errors.is_full() || !self.spend(1) {
            return;
        }
        self.value_type(node, value);
        let constraints = node.constraints.as_deref();
        if !value.is_null() {
            if let Some(constraints) = constraints {
                self.combinations(constraints, value, old);
            }
            self.passed_checks += 2;
            match value {
                Value::String(text) => self.text(constraints, text),
                Value::Number(number) => self.number(node, number),
                Value::Array(items) => self.items(node, constraints, items, old),
                Value::Null | Value::Bool(_) | Value::Object(_) => {}
            }
        }
        if let Some(constraints) = constraints {
            self.allowed_values(constraints, value);
        }
        if let Value::Object(fields) = value {
            self.fields(node, constraints, fields, old);
        }
        self.passed_checks += 2;
    }

    fn value_type(&mut self, node: &Node, value: &Value) {
        let format = node
            .constraints
            .as_deref()
            .and_then(|constraints| constraints.format.as_ref());
        let expected = match (node.int_or_string, node.value_type) {
            (true, _) => "integer,string",
            (false, Some(value_type)) => value_type.name(),
            (false, None) if format.is_none() => return,
            (false, None) => "",
        };
        let found = ValueType::of(value);
        let is =
            |wanted: ValueType| node.value_type == Some(wanted) || (node.int_or_string && wanted != ValueType::Number);
        let fits = match found {
            None => node.nullable || expected.is_empty(),
            Some(ValueType::Integer) => is(ValueType::Integer) || is(ValueType::Number),
            Some(ValueType::Number) => is(ValueType::Number) || (is(ValueType::Integer) && numbers::is_whole(value)),
            Some(ValueType::String) => is(ValueType::String) || expected.is_empty(),
            // As in Kubernetes, a list passes a format without a type.
            Some(ValueType::Array) if expected.is_empty() => true,
            Some(found) => node.value_type == Some(found),
        };
        if fits {
            self.passed_checks += 2;
            return;
        }
        self.passed_checks += 1;
        // As in Kubernetes, numbers, booleans and objects are said to miss the format.
        let (expected, found) = match (format, found) {
            (_, None) => (expected, "null"),
            (Some(format), Some(ValueType::Integer)) => (&*format.name, "int64"),
            (Some(format), Some(ValueType::Number)) => (&*format.name, "float64"),
            (Some(format), Some(ValueType::Boolean | ValueType::Object)) => (&*format.name, ""),
            (_, Some(found)) => (expected, found.name()),
        };
        self.type_invalid(found, expected);
    }

    fn type_invalid(&mut self, found: &str, expected: &str) {
        let message = format!(
            "Invalid value: {found:?}: {} in body must be of type {expected}: {found:?}",
            shown_path(&self.path)
        );
        self.push(FieldErrorReason::TypeInvalid, message);
    }

    fn text(&mut self, constraints: Option<&Constraints>, text: &str) {
        self.passed_checks += 1;
        let Some(constraints) = constraints else { return };
        if !self.spend(text.len() / TEXT_BYTES_PER_COMPARISON) {
            return;
        }
        // Only the first of these is reported, as in Kubernetes.
        let is_above = |limit: Option<i64>| limit.filter(|limit| length_of(text) > *limit);
        let is_below = |limit: Option<i64>| limit.filter(|limit| length_of(text) < *limit);
        if let Some(limit) = is_above(constraints.max_length) {
            let limit = usize::try_from(limit).unwrap_or_default();
            self.push(FieldErrorReason::TooLong, too_long(limit));
        } else if let Some(limit) = is_below(constraints.min_length) {
            self.invalid(
                &format!("{text:?}"),
                format_args!("should be at least {limit} chars long"),
            );
        } else if let Some(pattern) = &constraints.pattern {
            match pattern.regex() {
                Ok(regex) if regex.is_match(text) => {}
                Ok(_) => self.invalid(&format!("{text:?}"), format_args!("should match '{}'", pattern.source)),
                Err(why) => self.invalid(
                    &format!("{text:?}"),
                    format_args!("should match '{}, but pattern is invalid: {why}'", pattern.source),
                ),
            }
        }
        if let Some(format) = &constraints.format
            && let FormatRule::Text(is_valid) = format.rule
        {
            self.passed_checks += 1;
            if !is_valid(text) {
                self.type_invalid(text, &format.name);
            }
        }
    }

    fn items(&mut self, node: &Node, constraints: Option<&Constraints>, items: &[Value], old: Option<Old<'_>>) {
        if let Some(node) = &node.items {
            let mut old_items = old.map_or_else(OldItems::default, Old::items);
            for (index, item) in items.iter().enumerate() {
                let length = self.path.len();
                // Writing to a string cannot fail.
                let _ = write!(self.path, "[{index}]");
                self.value(node, item, old_items.take(item));
                self.path.truncate(length);
            }
        }
        self.passed_checks += 2;
        let Some(constraints) = constraints else { return };
        let count = count_of(items.len());
        if let Some(limit) = constraints.min_items.filter(|limit| count < *limit) {
            self.invalid(&count.to_string(), format_args!("should have at least {limit} items"));
        }
        self.too_many(items.len(), constraints.max_items);
    }

    fn allowed_values(&mut self, constraints: &Constraints, value: &Value) {
        let allowed = &constraints.allowed_values;
        if allowed.is_empty() || !self.spend(allowed.len()) {
            return;
        }
        // Null is never allowed, as in Kubernetes.
        if !value.is_null() && allowed.iter().any(|allowed| is_same(allowed, value)) {
            return;
        }
        let shown = |value: &Value| match value {
            Value::String(text) => format!("{text:?}"),
            other => format!("{:?}", text::printed(other)),
        };
        let supported: Vec<String> = allowed.iter().map(shown).collect();
        let message = format!(
            "Unsupported value: {}: supported values: {}",
            text::in_error(value),
            supported.join(", ")
        );
        self.push(FieldErrorReason::NotSupported, message);
    }

    fn fields(
        &mut self,
        node: &Node,
        constraints: Option<&Constraints>,
        fields: &Map<String, Value>,
        old: Option<Old<'_>>,
    ) {
        self.passed_checks += 1;
        if let Some(constraints) = constraints {
            let count = count_of(fields.len());
            if let Some(limit) = constraints.min_properties.filter(|limit| count < *limit) {
                self.invalid(
                    &count.to_string(),
                    format_args!("should have at least {limit} properties"),
                );
            }
            self.too_many(fields.len(), constraints.max_properties);
        }
        // All have the same group and version before and after, so an error in them is no old one.
        let is_type = |name: &str| matches!(name, "apiVersion" | "kind");
        let is_root = self.path.is_empty();
        for (name, value) in fields {
            match node.field(name) {
                Some(node) => {
                    let old = old.filter(|_| !is_root || !is_type(name));
                    let length = self.path.len();
                    self.enter(name);
                    self.value(node, value, old.and_then(|old| old.field(name)));
                    self.path.truncate(length);
                }
                None if matches!(node.additional, Additional::Forbidden) => {
                    let message = format!(
                        "Invalid value: {name:?}: {}.{name} in body is a forbidden property",
                        shown_path(&self.path)
                    );
                    self.push(FieldErrorReason::Invalid, message);
                }
                None => {
                    self.spend(1);
                }
            }
        }
        let required = constraints
            .map(|constraints| constraints.required.as_slice())
            .unwrap_or_default();
        if self.spend(required.len()) {
            for name in required.iter().filter(|name| !fields.contains_key(&***name)) {
                let length = self.path.len();
                self.enter(name);
                self.push(FieldErrorReason::Required, "Required value".to_owned());
                self.path.truncate(length);
            }
        }
    }

    fn too_many(&mut self, count: usize, limit: Option<i64>) {
        if let Some(limit) = limit.filter(|limit| count_of(count) > *limit) {
            let limit = usize::try_from(limit).unwrap_or_default();
            self.push(FieldErrorReason::TooMany, too_many(count, limit));
        }
    }

    fn enter(&mut self, name: &str) {
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
    }

    /// Counts comparisons. Returns false if there are too many.
    fn spend(&mut self, comparisons: usize) -> bool {
        self.comparisons = self.comparisons.saturating_add(comparisons);
        self.comparisons <= limits::COMPARISONS
    }

    /// `Invalid value: VALUE: PATH in body WHY`
    fn invalid(&mut self, value: &str, why: fmt::Arguments<'_>) {
        let message = format!("Invalid value: {value}: {} in body {why}", shown_path(&self.path));
        self.push(FieldErrorReason::Invalid, message);
    }

    /// Reports an error about the whole, as Kubernetes does for errors without a value.
    fn push_unplaced(&mut self, why: &str) {
        let error = self.error(FieldErrorReason::Invalid, "", format!("Invalid value: \"\": {why}"));
        self.add(error);
    }

    fn push(&mut self, reason: FieldErrorReason, message: String) {
        let error = self.error(reason, shown_path(&self.path), message);
        self.add(error);
    }

    fn add(&mut self, error: FieldError) {
        // Errors of alternatives and of unchanged values are removed again, so only this bounds their cost.
        self.spend(error.size_bytes() / TEXT_BYTES_PER_COMPARISON);
        self.errors.add(error);
    }

    fn error(&self, reason: FieldErrorReason, path: &str, message: String) -> FieldError {
        let field = if path.is_empty() { NO_PATH } else { path }.to_owned();
        FieldError { reason, field, message }.below(&self.prefix)
    }
}

fn count_of(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

/// Returns the number of characters.
fn length_of(text: &str) -> i64 {
    count_of(text.chars().count())
}

/// True for equal values. `1` and `1.0` are equal.
fn is_same(allowed: &Value, value: &Value) -> bool {
    match (allowed, value) {
        (Value::Number(allowed), Value::Number(number)) => allowed == number || allowed.as_f64() == number.as_f64(),
        _ => allowed == value,
    }
}
