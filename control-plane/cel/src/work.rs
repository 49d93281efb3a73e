//! Counter of the work that prices do not cover.

use std::cell::{Cell, RefCell};

use regex::Regex;

use crate::limits::{DYNAMIC_REGEX_BYTES, DYNAMIC_REGEXES, EVALUATION_WORK};
use crate::re2;
use crate::value::{EvaluationError, Value};

/// Work of creating one byte.
const CREATION_WORK: u64 = 8;
/// Work of compiling a regular expression.
const REGEX_WORK: u64 = 30_000;
/// Bytes of an item of a list.
pub(crate) const ITEM_BYTES: u64 = size_of::<Value<'static>>() as u64;

/// Bytes and values that an evaluation has visited.
#[derive(Debug, Default)]
pub(crate) struct Work {
    total: Cell<u64>,
    /// Number of regular expressions that were compiled.
    regexes: Cell<u32>,
    last_regex: RefCell<Option<(String, Regex)>>,
}

impl Work {
    /// Creates a counter that allows only this much work.
    pub(crate) fn with_rest(rest: u64) -> Self {
        Self {
            total: Cell::new(EVALUATION_WORK.saturating_sub(rest)),
            ..Self::default()
        }
    }

    /// Returns the work that is still allowed.
    pub(crate) fn rest(&self) -> u64 {
        EVALUATION_WORK.saturating_sub(self.total.get())
    }

    /// Counts a number of values or bytes.
    pub(crate) fn spend(&self, amount: u64) -> Result<(), EvaluationError> {
        let total = self.total.get().saturating_add(amount);
        self.total.set(total);
        if total > EVALUATION_WORK {
            Err(EvaluationError::CallLimit)
        } else {
            Ok(())
        }
    }

    /// Counts bytes of a new value. They count several times, as memory is scarcer than time.
    pub(crate) fn create(&self, bytes: u64) -> Result<(), EvaluationError> {
        self.spend(bytes.saturating_mul(CREATION_WORK))
    }

    /// Counts a copy of all that a list or map contains. An item that it has many times counts each time.
    pub(crate) fn unfold(&self, value: &Value<'_>) -> Result<(), EvaluationError> {
        if !matches!(value, Value::List(_) | Value::Map(_) | Value::Optional(_)) {
            return Ok(());
        }
        let mut open = vec![value.clone()];
        while let Some(value) = open.pop() {
            let before = open.len();
            match &value {
                Value::String(text) => self.create(text.len() as u64)?,
                Value::Bytes(bytes) => self.create(bytes.len() as u64)?,
                Value::List(list) => open.extend(list.iter().flatten()),
                Value::Map(map) => {
                    for key in map.keys() {
                        open.extend(map.get(&key).and_then(Result::ok));
                        open.push(key);
                    }
                }
                Value::Optional(Some(inner)) => open.push((**inner).clone()),
                _ => {}
            }
            self.create((open.len() - before) as u64 * ITEM_BYTES)?;
        }
        Ok(())
    }

    /// Returns the compiled form of a pattern that is known only during the evaluation. Loops mostly use the same one.
    pub(crate) fn regex(&self, pattern: &str) -> Result<Result<Regex, String>, EvaluationError> {
        let mut last = self.last_regex.borrow_mut();
        if let Some((_, regex)) = last.as_ref().filter(|(last, _)| last == pattern) {
            return Ok(Ok(regex.clone()));
        }
        let count = self.regexes.get() + 1;
        self.regexes.set(count);
        if count > DYNAMIC_REGEXES {
            return Err(EvaluationError::CallLimit);
        }
        self.spend(REGEX_WORK)?;
        let compiled = re2::compile_bounded(pattern, DYNAMIC_REGEX_BYTES);
        *last = compiled.as_ref().ok().map(|regex| (pattern.to_owned(), regex.clone()));
        Ok(compiled)
    }
}
