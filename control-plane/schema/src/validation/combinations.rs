//! Checks combinations of schemas: `allOf`, `anyOf`, `oneOf` and `not`.

use std::mem;

use serde_json::Value;

use super::{Validator, correlation::Old};
use crate::{
    field_error::{FieldErrors, shown_path},
    node::{Constraints, Node},
};

/// Result of one of several schemas.
struct Attempt {
    errors: FieldErrors,
    passed_checks: usize,
}

impl Validator {
    pub(super) fn combinations(&mut self, constraints: &Constraints, value: &Value, old: Option<Old<'_>>) {
        if !constraints.any_of.is_empty() {
            self.any_of(&constraints.any_of, value, old);
        }
        if !constraints.one_of.is_empty() {
            self.one_of(&constraints.one_of, value, old);
        }
        if !constraints.all_of.is_empty() {
            self.all_of(&constraints.all_of, value, old);
        }
        if let Some(not) = &constraints.not
            && self.attempt(not, value, old).errors.is_empty()
        {
            self.push_unplaced(&format!(
                "{:?} must not validate the schema (not)",
                shown_path(&self.path)
            ));
        }
    }

    fn any_of(&mut self, schemas: &[Node], value: &Value, old: Option<Old<'_>>) {
        let mut best: Option<Attempt> = None;
        for schema in schemas {
            let attempt = self.attempt(schema, value, old);
            if attempt.errors.is_empty() {
                self.passed_checks += attempt.passed_checks;
                return;
            }
            keep_better(&mut best, attempt);
        }
        self.push_unplaced(&format!(
            "{:?} must validate at least one schema (anyOf)",
            shown_path(&self.path)
        ));
        self.merge(best);
    }

    fn one_of(&mut self, schemas: &[Node], value: &Value, old: Option<Old<'_>>) {
        let mut best = None;
        let mut first_valid = None;
        let mut valid_count = 0;
        for schema in schemas {
            let attempt = self.attempt(schema, value, old);
            if attempt.errors.is_empty() {
                valid_count += 1;
                first_valid = first_valid.or(Some(attempt));
            } else {
                keep_better(&mut best, attempt);
            }
        }
        let found = match valid_count {
            1 => return self.merge(first_valid),
            0 => "Found none valid".to_owned(),
            count => {
                best = None;
                format!("Found {count} valid alternatives")
            }
        };
        self.push_unplaced(&format!(
            "{:?} must validate one and only one schema (oneOf). {found}",
            shown_path(&self.path)
        ));
        self.merge(best);
    }

    fn all_of(&mut self, schemas: &[Node], value: &Value, old: Option<Old<'_>>) {
        let mut valid_count = 0;
        for schema in schemas {
            let attempt = self.attempt(schema, value, old);
            valid_count += usize::from(attempt.errors.is_empty());
            self.merge(Some(attempt));
        }
        if valid_count < schemas.len() {
            let none = if valid_count == 0 { ". None validated" } else { "" };
            self.push_unplaced(&format!(
                "{:?} must validate all the schemas (allOf){none}",
                shown_path(&self.path)
            ));
        }
    }

    /// Validates a value against one schema, and keeps the errors apart.
    fn attempt(&mut self, schema: &Node, value: &Value, old: Option<Old<'_>>) -> Attempt {
        let errors = mem::take(&mut self.errors);
        let passed_checks = mem::take(&mut self.passed_checks);
        self.checks(schema, value, old);
        Attempt {
            errors: mem::replace(&mut self.errors, errors),
            passed_checks: mem::replace(&mut self.passed_checks, passed_checks),
        }
    }

    fn merge(&mut self, attempt: Option<Attempt>) {
        if let Some(attempt) = attempt {
            self.errors.append(attempt.errors);
            self.passed_checks += attempt.passed_checks;
        }
    }
}

/// Keeps the attempt with more passed checks; the first of equal ones.
fn keep_better(best: &mut Option<Attempt>, attempt: Attempt) {
    if best
        .as_ref()
        .is_none_or(|best| attempt.passed_checks > best.passed_checks)
    {
        *best = Some(attempt);
    }
}
