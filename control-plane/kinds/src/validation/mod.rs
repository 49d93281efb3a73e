//! Validation rules that many kinds share: names, labels, selectors, quantities, metadata.
//!
//! Rules of a single kind are in its own file.

pub(crate) mod conditions;
pub mod labels;
pub mod metadata;
pub mod names;
pub mod quantities;
pub mod resource_names;
pub(crate) mod shares;
pub mod urls;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::meta::v1::IntOrString;

/// Error message for an immutable field.
pub const IMMUTABLE: &str = "field is immutable";

/// Requires a value that is not negative.
pub fn not_negative(value: i64, errors: &mut FieldErrors) {
    if value < 0 {
        errors.invalid(value, "must be greater than or equal to 0");
    }
}

/// Requires a value in a range, both ends included.
pub fn in_range(value: i64, low: i64, high: i64, errors: &mut FieldErrors) {
    if value < low || value > high {
        errors.invalid(value, format_args!("must be between {low} and {high}, inclusive"));
    }
}

/// Requires one of a few words; an empty one is reported as missing.
pub fn one_of(value: &str, supported: &[&str], errors: &mut FieldErrors) {
    if value.is_empty() {
        errors.required("");
    } else if !supported.contains(&value) {
        errors.not_supported(value, supported);
    }
}

/// Reports each error of a value.
pub fn report(value: &str, complaints: Vec<String>, errors: &mut FieldErrors) {
    for complaint in complaints {
        errors.invalid(value, complaint);
    }
}

/// Requires that a field is unchanged.
pub fn unchanged<T: PartialEq + serde::Serialize>(new: &T, old: &T, errors: &mut FieldErrors) {
    if new != old {
        errors.invalid(AsJson(new), IMMUTABLE);
    }
}

/// Refuses the changes of an object that is marked as immutable. `changes` are fields, and whether each has changed.
pub(crate) fn refuse_changes(changes: &[(&str, bool)], errors: &mut FieldErrors) {
    for (field, _) in changes.iter().filter(|(_, is_changed)| *is_changed) {
        errors.field(field, |errors| {
            errors.forbidden("field is immutable when `immutable` is set");
        });
    }
}

/// Returns the number or text of a field that can be either. A missing value is 0.
pub fn int_or_string(value: Option<&IntOrString>) -> Result<i32, &str> {
    match value {
        None => Ok(0),
        Some(value) => value.as_str().map_or(Ok(value.int_val), Err),
    }
}

/// Formats a value as JSON in errors.
pub struct AsJson<'a, T>(pub &'a T);

impl<T: serde::Serialize> std::fmt::Debug for AsJson<'_, T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A value without JSON is shown as empty text, so that its error is still reported.
        formatter.write_str(&serde_json::to_string(self.0).unwrap_or_default())
    }
}
