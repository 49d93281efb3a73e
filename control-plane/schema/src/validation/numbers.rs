//! Checks numbers: ranges and factors.

use std::fmt;

use serde_json::{Number, Value};

use super::Validator;
use crate::{
    field_error::shown_path,
    formats::{Format, FormatRule},
    node::{Bound, Node, ValueType},
    text,
};

/// Largest integer up to which every integer is a float.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;
/// Relative error up to which a float counts as an integer.
const EPSILON: f64 = 1e-9;

impl Validator {
    pub(super) fn number(&mut self, node: &Node, number: &Number) {
        self.passed_checks += 2;
        let constraints = node.constraints.as_deref();
        let format = constraints.and_then(|constraints| constraints.format.as_ref());
        if let Some(expected) = exceeded_range(node.value_type, format, number) {
            let why = format!("Checked value must be of type {expected} in {}", shown_path(&self.path));
            self.push_unplaced(&why);
        }
        let Some(constraints) = constraints else { return };
        let value = number.as_f64().unwrap_or_default();
        if let Some(factor) = constraints.multiple_of
            && !is_multiple(number, factor)
        {
            self.out_of_range(number, factor, "should be a multiple of");
        }
        if let Some(minimum) = constraints.minimum
            && !is_within(value, minimum, |value, bound| value > bound)
        {
            let or_equal = if minimum.exclusive { "" } else { " or equal to" };
            self.out_of_range(number, minimum.value, format_args!("should be greater than{or_equal}"));
        }
        if let Some(maximum) = constraints.maximum
            && !is_within(value, maximum, |value, bound| value < bound)
        {
            let or_equal = if maximum.exclusive { "" } else { " or equal to" };
            self.out_of_range(number, maximum.value, format_args!("should be less than{or_equal}"));
        }
    }

    fn out_of_range(&mut self, number: &Number, bound: f64, rule: impl fmt::Display) {
        let value = text::shown(&Value::Number(number.clone()));
        // Whole bounds of integers are shown as integers.
        let bound = if number.is_i64() && bound.fract() == 0.0 && bound.abs() <= EXACT_INTEGER_MAX {
            format!("{bound:.0}")
        } else {
            text::float(bound)
        };
        self.invalid(&value, format_args!("{rule} {bound}"));
    }
}

/// Returns the type and format that a number does not fit into.
fn exceeded_range(value_type: Option<ValueType>, format: Option<&Format>, number: &Number) -> Option<String> {
    let value = number.as_f64().unwrap_or_default();
    let is_integer = number.is_i64() || (value.fract() == 0.0 && value.abs() <= EXACT_INTEGER_MAX);
    let fits = match (value_type, format.map(|format| format.rule)) {
        (Some(ValueType::Integer), Some(FormatRule::Int32)) => {
            is_integer && (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&value)
        }
        (Some(ValueType::Integer), _) => is_integer,
        (Some(ValueType::Number), Some(FormatRule::Float)) => value.abs() <= f64::from(f32::MAX),
        _ => true,
    };
    let format = || {
        format.map_or(" (default format)".to_owned(), |format| {
            format!(" with format {}", format.name)
        })
    };
    (!fits).then(|| format!("{}{}", value_type.map_or("", ValueType::name), format()))
}

fn is_within(value: f64, bound: Bound, is_inside: impl Fn(f64, f64) -> bool) -> bool {
    is_inside(value, bound.value) || (!bound.exclusive && value == bound.value)
}

fn is_multiple(number: &Number, factor: f64) -> bool {
    if factor <= 0.0 {
        return false;
    }
    let whole_factor = factor.fract() == 0.0 && factor <= EXACT_INTEGER_MAX;
    match number.as_i64() {
        Some(integer) if whole_factor => integer % (factor as i64) == 0,
        _ => {
            let value = number.as_f64().unwrap_or_default();
            // Dividing by a fraction such as 0.1 adds an error that multiplying with its inverse does not.
            is_integral(if factor < 1.0 {
                1.0 / factor * value
            } else {
                value / factor
            })
        }
    }
}

/// True for a number without a fraction, such as `1.0`.
pub(super) fn is_whole(value: &Value) -> bool {
    value.as_f64().is_some_and(is_integral)
}

fn is_integral(value: f64) -> bool {
    if !value.is_finite() || value.abs() > EXACT_INTEGER_MAX {
        return false;
    }
    let difference = (value - value.trunc()).abs();
    difference == 0.0 || (value.trunc() != 0.0 && difference / (value.abs() + value.trunc().abs()) < EPSILON)
}
