//! Reason why a step of a build fails, in one sentence with the remedy.

use std::fmt;

/// Message of a failed step. It can be made from any error, with its causes.
#[derive(Debug)]
pub(super) struct Problem(String);

/// Creates a problem.
pub(super) fn problem(text: impl Into<String>) -> Problem {
    Problem(text.into())
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl<E: std::error::Error> From<E> for Problem {
    fn from(error: E) -> Self {
        Self(trireme_node_base::message::error_chain(&error))
    }
}
