//! Field errors: validation failures with the path of the field.
//!
//! Reasons and messages are those of Kubernetes' `field.Error`, because some clients parse them.

use std::{collections::BTreeSet, fmt, fmt::Write as _};

use crate::limits;

/// Path of errors about a whole object, as Kubernetes writes it.
pub(crate) const NO_PATH: &str = "<nil>";

/// Type of a field error. It becomes the `reason` of a status cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldErrorReason {
    /// The value breaks a rule.
    Invalid,
    /// The value has another type than its schema.
    TypeInvalid,
    /// The value is missing.
    Required,
    /// The value must not be set.
    Forbidden,
    /// The value must be unique, but occurs twice.
    Duplicate,
    /// The value is not one of the supported ones.
    NotSupported,
    /// A value is too long.
    TooLong,
    /// A list has too many items.
    TooMany,
    /// The referenced object does not exist.
    NotFound,
    /// The server cannot check the value.
    Internal,
}

/// One validation failure.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldError {
    /// Type of the failure.
    pub reason: FieldErrorReason,
    /// JSON path, such as `spec.containers[0].name`.
    pub field: String,
    /// The message without the path, such as `Invalid value: "A": must be lower case`.
    pub message: String,
}

/// Collects errors, up to a limit on their number and size, and tracks the path of the field being checked.
#[derive(Debug, Default)]
pub struct FieldErrors {
    path: String,
    errors: Vec<FieldError>,
    /// Total size of `errors`.
    size_bytes: usize,
}

impl FieldErrorReason {
    /// Returns the `reason` of a status cause, as Kubernetes names it.
    pub fn cause(self) -> &'static str {
        match self {
            Self::Invalid => "FieldValueInvalid",
            Self::TypeInvalid => "FieldValueTypeInvalid",
            Self::Required => "FieldValueRequired",
            Self::Forbidden => "FieldValueForbidden",
            Self::Duplicate => "FieldValueDuplicate",
            Self::NotSupported => "FieldValueNotSupported",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::NotFound => "FieldValueNotFound",
            Self::Internal => "InternalError",
        }
    }
}

impl FieldErrors {
    /// Runs `check` with a field name appended to the path.
    pub fn field<R>(&mut self, name: &str, check: impl FnOnce(&mut Self) -> R) -> R {
        let length = self.enter_field(name);
        let result = check(self);
        self.leave(length);
        result
    }

    /// Runs `check` with a list index or map key appended to the path.
    pub fn index<R>(&mut self, index: impl fmt::Display, check: impl FnOnce(&mut Self) -> R) -> R {
        let length = self.enter_index(index);
        let result = check(self);
        self.leave(length);
        result
    }

    /// Appends a field name to the path. Returns the previous length, for [`leave`](Self::leave).
    pub(crate) fn enter_field(&mut self, name: &str) -> usize {
        let length = self.path.len();
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
        length
    }

    /// Appends a list index or map key to the path. Returns the previous length, for [`leave`](Self::leave).
    pub(crate) fn enter_index(&mut self, index: impl fmt::Display) -> usize {
        let length = self.path.len();
        // Writing to a string cannot fail.
        let _ = write!(self.path, "[{index}]");
        length
    }

    /// Goes back to a previous path.
    pub(crate) fn leave(&mut self, length: usize) {
        self.path.truncate(length);
    }

    /// Returns the path of the field being checked, as errors show it.
    pub fn path(&self) -> &str {
        shown_path(&self.path)
    }

    /// `Invalid value: "value": why`
    pub fn invalid(&mut self, value: impl fmt::Debug, why: impl fmt::Display) {
        self.push(
            FieldErrorReason::Invalid,
            format_args!("Invalid value: {value:?}: {why}"),
        );
    }

    /// `Invalid value: why`, without the value, which is empty or too long to show.
    pub fn invalid_unshown(&mut self, why: impl fmt::Display) {
        self.push(FieldErrorReason::Invalid, format_args!("Invalid value: {why}"));
    }

    /// `Required value: why`
    pub fn required(&mut self, why: impl fmt::Display) {
        let why = why.to_string();
        let message = if why.is_empty() {
            "Required value".to_owned()
        } else {
            format!("Required value: {why}")
        };
        self.push(FieldErrorReason::Required, message);
    }

    /// `Forbidden: why`
    pub fn forbidden(&mut self, why: impl fmt::Display) {
        self.push(FieldErrorReason::Forbidden, format_args!("Forbidden: {why}"));
    }

    /// `Duplicate value: "value"`
    pub fn duplicate(&mut self, value: impl fmt::Debug) {
        self.push(FieldErrorReason::Duplicate, format_args!("Duplicate value: {value:?}"));
    }

    /// `Unsupported value: "value": supported values: "a", "b"`
    pub fn not_supported(&mut self, value: impl fmt::Debug, supported: &[&str]) {
        let list: Vec<String> = supported.iter().map(|value| format!("{value:?}")).collect();
        self.push(
            FieldErrorReason::NotSupported,
            format_args!("Unsupported value: {value:?}: supported values: {}", list.join(", ")),
        );
    }

    /// `Too long: may not be more than N bytes`
    pub fn too_long(&mut self, limit_bytes: usize) {
        self.push(FieldErrorReason::TooLong, too_long(limit_bytes));
    }

    /// `Too many: N: must have at most LIMIT items`
    pub fn too_many(&mut self, count: usize, limit: usize) {
        self.push(FieldErrorReason::TooMany, too_many(count, limit));
    }

    /// `Not found: "value"`
    pub fn not_found(&mut self, value: impl fmt::Debug) {
        self.push(FieldErrorReason::NotFound, format_args!("Not found: {value:?}"));
    }

    /// Drops errors that the stored version of the object has too, at any list index.
    ///
    /// This allows other changes to an object that was stored under looser rules.
    pub fn forgive(&mut self, stored: &Self) {
        // The errors that were not recorded may be new ones.
        if self.is_full() {
            return;
        }
        let known: BTreeSet<_> = stored.errors.iter().map(FieldError::without_positions).collect();
        self.errors.retain(|error| !known.contains(&error.without_positions()));
        self.size_bytes = self.errors.iter().map(FieldError::size_bytes).sum();
    }

    /// Returns the errors in the order of the checks.
    pub fn into_errors(self) -> Vec<FieldError> {
        self.errors
    }

    /// True if there are no errors.
    pub fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// True if further errors are dropped.
    pub(crate) fn is_full(&self) -> bool {
        self.errors.len() >= limits::FIELD_ERRORS || self.size_bytes >= limits::ERRORS_SIZE_BYTES
    }

    /// Returns the number of errors.
    pub(crate) fn count(&self) -> usize {
        self.errors.len()
    }

    /// Keeps only the first errors. There must be at least `count`.
    pub(crate) fn truncate(&mut self, count: usize) {
        for error in self.errors.drain(count..) {
            self.size_bytes -= error.size_bytes();
        }
    }

    /// Returns an empty collector at the same path.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            path: self.path().to_owned(),
            ..Self::default()
        }
    }

    /// Adds all errors of another collector.
    pub(crate) fn append(&mut self, other: Self) {
        other.errors.into_iter().for_each(|error| self.add(error));
    }

    /// Adds an error that has its own path.
    pub fn add(&mut self, error: FieldError) {
        if !self.is_full() {
            self.size_bytes += error.size_bytes();
            self.errors.push(error);
        }
    }

    /// Returns an error at the current path. Without a path it is about the whole object.
    pub(crate) fn error(&self, reason: FieldErrorReason, message: String) -> FieldError {
        let field = if self.path.is_empty() { NO_PATH } else { self.path() };
        let field = field.to_owned();
        FieldError { reason, field, message }
    }

    /// True if any error has one of the reasons.
    pub(crate) fn has_any(&self, reasons: &[FieldErrorReason]) -> bool {
        self.errors.iter().any(|error| reasons.contains(&error.reason))
    }

    /// Formats the message only if the error is kept.
    fn push(&mut self, reason: FieldErrorReason, message: impl fmt::Display) {
        if !self.is_full() {
            self.add(FieldError {
                reason,
                field: self.path().to_owned(),
                message: message.to_string(),
            });
        }
    }
}

/// Returns the part of a path that an error or warning shows.
pub(crate) fn shown_path(path: &str) -> &str {
    &path[..path.floor_char_boundary(limits::ERROR_PATH_BYTES)]
}

/// Returns the message for a text above its limit.
pub(crate) fn too_long(limit_bytes: usize) -> String {
    let unit = if limit_bytes == 1 { "byte" } else { "bytes" };
    format!("Too long: may not be more than {limit_bytes} {unit}")
}

/// Returns the message for a list or map above its limit.
pub(crate) fn too_many(count: usize, limit: usize) -> String {
    let unit = if limit == 1 { "item" } else { "items" };
    format!("Too many: {count}: must have at most {limit} {unit}")
}

impl FieldError {
    /// Returns the size of path and message.
    pub(crate) fn size_bytes(&self) -> usize {
        self.field.len() + self.message.len()
    }

    /// Returns the error of a part, with the path of the whole before its own.
    pub(crate) fn below(mut self, path: &str) -> Self {
        self.field = match (path, self.field.as_str()) {
            ("", _) => self.field,
            (path, NO_PATH) => path.to_owned(),
            (path, field) if field.starts_with('[') => format!("{path}{field}"),
            (path, field) => format!("{path}.{field}"),
        };
        self
    }

    /// Returns the error with list indexes removed from its path. Map keys stay.
    fn without_positions(&self) -> (FieldErrorReason, String, &str) {
        let mut path = String::with_capacity(self.field.len());
        for part in self.field.split_inclusive('[') {
            match part.split_once(']') {
                Some((position, rest)) if position.bytes().all(|byte| byte.is_ascii_digit()) => path.push_str(rest),
                _ => path.push_str(part),
            }
        }
        (self.reason, path, &self.message)
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.field.is_empty() {
            // The error is about the whole object.
            return formatter.write_str(&self.message);
        }
        write!(formatter, "{}: {}", self.field, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_stored_with_an_error_may_keep_it_but_get_no_other() {
        let faulty = |position: usize, value: &str| {
            let mut errors = FieldErrors::default();
            errors.field("items", |errors| {
                errors.index(position, |errors| errors.invalid(value, "bad"));
            });
            errors
        };
        let left = |mut errors: FieldErrors| {
            errors.forgive(&faulty(1, "a"));
            errors.into_errors().len()
        };
        assert_eq!(left(faulty(1, "a")), 0);
        assert_eq!(left(faulty(0, "a")), 0, "moved in its list");
        assert_eq!(left(faulty(1, "b")), 1, "another value");
    }

    #[test]
    fn there_is_a_most_of_errors() {
        let mut errors = FieldErrors::default();
        for index in 0..=limits::FIELD_ERRORS {
            errors.index(index, |errors| errors.required(""));
        }
        let errors = errors.into_errors();
        assert_eq!(errors.len(), limits::FIELD_ERRORS);
        assert_eq!(
            errors[limits::FIELD_ERRORS - 1].field,
            format!("[{}]", limits::FIELD_ERRORS - 1)
        );
    }

    #[test]
    fn a_long_path_is_cut_off() {
        let mut errors = FieldErrors::default();
        errors.field(&"é".repeat(limits::ERROR_PATH_BYTES), |errors| errors.required(""));
        assert_eq!(errors.into_errors()[0].field.len(), limits::ERROR_PATH_BYTES);
    }

    #[test]
    fn errors_above_the_size_limit_are_not_formatted() {
        struct Unformatted;
        impl fmt::Debug for Unformatted {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                panic!("formatted")
            }
        }
        let mut errors = FieldErrors::default();
        errors.forbidden("x".repeat(limits::ERRORS_SIZE_BYTES));
        errors.invalid(Unformatted, "bad");
        errors.duplicate(Unformatted);
        assert_eq!(errors.count(), 1);
        errors.truncate(0);
        assert!(!errors.is_full());
    }

    #[test]
    fn old_errors_cannot_hide_a_new_one() {
        let (mut stored, mut errors) = (FieldErrors::default(), FieldErrors::default());
        stored.index(0, |errors| errors.required(""));
        for index in 0..limits::FIELD_ERRORS {
            errors.index(index, |errors| errors.required(""));
        }
        errors.forbidden("new");
        errors.forgive(&stored);
        assert!(!errors.is_empty());
    }
}
