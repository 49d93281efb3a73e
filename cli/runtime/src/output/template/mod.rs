//! Go's text templates, as far as `kubectl -o go-template` uses them: `{{range .items}}{{.metadata.name}}{{"\n"}}{{end}}`.
//! Integers and floats can be compared, though Go refuses that.

mod eval;
mod functions;
mod lex;
mod parse;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::Value;

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    body: Vec<Node>,
    /// The parts that `{{define}}` names.
    named: BTreeMap<String, Vec<Node>>,
    /// A missing field is an error.
    is_strict: bool,
}

#[derive(Debug, Clone, PartialEq)]
enum Node {
    Text(String),
    Print(Pipeline),
    /// `{{$name := pipeline}}`; `declares` is false for `=`.
    Set {
        name: String,
        declares: bool,
        value: Pipeline,
    },
    /// `{{if}}` or `{{with}}`, which also sets the dot.
    If {
        condition: Pipeline,
        /// The variable of `{{if $x := pipeline}}`.
        variable: Option<String>,
        sets_dot: bool,
        then: Vec<Node>,
        otherwise: Vec<Node>,
    },
    Range {
        /// No variable, one for the item, or two for the key and the item.
        variables: Vec<String>,
        over: Pipeline,
        body: Vec<Node>,
        otherwise: Vec<Node>,
    },
    /// `{{template "name" pipeline}}`.
    Call(String, Option<Pipeline>),
    Break,
    Continue,
}

/// Commands whose results are each the last argument of the next.
type Pipeline = Vec<Vec<Operand>>;

#[derive(Debug, Clone, PartialEq)]
enum Operand {
    /// A constant, or `nil` as null.
    Constant(Value),
    /// `.a.b`: fields of the dot.
    Dot(Vec<String>),
    /// `$name.a.b`.
    Variable(String, Vec<String>),
    /// `(pipeline).a.b`.
    Inner(Pipeline, Vec<String>),
    Function(String),
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse::template(text)
    }
}

impl Template {
    /// Makes a missing field an error.
    #[must_use]
    pub(crate) fn strict(self) -> Self {
        Self {
            is_strict: true,
            ..self
        }
    }

    /// Renders the template for a value.
    ///
    /// # Errors
    /// Fails if a function does not accept its arguments, or a field is read of something that has none.
    pub fn render(&self, value: &Value) -> Result<String, String> {
        eval::run(self, value)
    }
}
