//! Expressions in CEL that look at a request: match conditions of webhooks, and admission policies. Those in `devices` look at
//! devices.
//!
//! Variables, types and messages are those of Kubernetes (`k8s.io/apiserver/pkg/admission/plugin/cel`).

mod conditions;
pub mod devices;
mod patches;
mod reviewed;
mod variables;

pub use trireme_cel::{AccessRequest, AccessTarget, Authorizer, Decision, ResourceTarget};
use trireme_cel::{Bindings, Budget, Declarations, EvaluationError, Program, Type, Value};

pub use self::{
    conditions::Conditions,
    patches::PatchForm,
    reviewed::{Reviewed, ReviewedRequest},
    variables::{AUTHORIZER, DEFINITIONS, REQUEST_RESOURCE, declarations, for_policy, user_type},
};

/// Types of an optional text.
pub const TEXT_OR_NULL: [Type; 2] = [Type::String, Type::Null];

/// Compiled expression, or the reason why there is none. Such an expression was stored by a release that accepted it.
#[derive(Debug, Clone)]
pub struct Expression {
    text: String,
    program: Result<Program, String>,
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Expression {}

impl Expression {
    /// Compiles an expression that yields one of some types, or any type if none is given.
    pub fn new(text: &str, declarations: &Declarations, results: &[Type]) -> Self {
        Self {
            text: text.to_owned(),
            program: compile(text, declarations, results),
        }
    }

    /// Returns the text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the reason why the expression cannot be used.
    pub fn error(&self) -> Option<&str> {
        self.program.as_ref().err().map(String::as_str)
    }

    /// Evaluates the expression.
    ///
    /// # Errors
    /// [`EvaluationError::BudgetSpent`] ends all further evaluations. Other errors are about this expression.
    pub fn evaluate<'a>(&self, bindings: &Bindings<'a>, budget: &mut Budget) -> Result<Value<'a>, EvaluationError> {
        let program = self
            .program
            .as_ref()
            .map_err(|error| EvaluationError::Failed(format!("compilation error: {error}")))?;
        program.evaluate(bindings, budget).map_err(|error| match error {
            EvaluationError::BudgetSpent => error,
            EvaluationError::Failed(_) | EvaluationError::CallLimit => {
                let why = format!("expression '{}' resulted in error: {error}", self.text);
                EvaluationError::Failed(why)
            }
        })
    }
}

/// Compiles an expression that yields one of some types, or any type if none is given.
///
/// # Errors
/// The message of the field error.
pub fn compile(text: &str, declarations: &Declarations, results: &[Type]) -> Result<Program, String> {
    let program = Program::compile(text, declarations).map_err(|error| error.to_string())?;
    let found = program.result_type();
    if results.is_empty() || results.contains(found) {
        return Ok(program);
    }
    let found = found.full_name();
    let names: Vec<_> = results.iter().map(Type::full_name).collect();
    Err(match &names[..] {
        [name] => format!("must evaluate to {name} but got {found}"),
        names => format!("must evaluate to one of [{}] but got {found}", names.join(" ")),
    })
}
