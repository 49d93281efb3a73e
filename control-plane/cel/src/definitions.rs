//! Named expressions that other ones read as fields of one variable, such as `variables.replicas`.
//!
//! Each can read those before it. The total height of an expression and all that it reads is bounded, as evaluations of
//! definitions are nested.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::ast::{Expr, Kind};
use crate::eval::Evaluator;
use crate::limits::OBJECT_COST;
use crate::program::{Bindings, Program};
use crate::source::CompileError;
use crate::types::Type;
use crate::value::{EvaluationError, Outcome};
use crate::work::Work;

/// Definitions of one policy.
#[derive(Clone, Debug, Default)]
pub(crate) struct Definitions {
    /// Variable whose fields they are.
    variable: String,
    programs: BTreeMap<String, Result<Program, CompileError>>,
}

/// Values of definitions, as far as they were read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Defined<'a> {
    definitions: Option<&'a Definitions>,
    values: RefCell<BTreeMap<&'a str, Outcome<'a>>>,
    /// Cost of the definitions that were evaluated since the last look.
    cost: Cell<u64>,
}

impl Definitions {
    pub(crate) fn new(variable: &str) -> Self {
        Self {
            variable: variable.to_owned(),
            programs: BTreeMap::new(),
        }
    }

    pub(crate) fn variable(&self) -> &str {
        &self.variable
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.programs.contains_key(name)
    }

    pub(crate) fn add(&mut self, name: &str, program: Result<Program, CompileError>) {
        self.programs.insert(name.to_owned(), program);
    }

    /// Returns the greatest height of the definitions that an expression reads.
    pub(crate) fn height_below(&self, expr: &Expr) -> u32 {
        if let Kind::Select { operand, field, .. } = &expr.kind
            && let Kind::Ident(name) = &operand.kind
            && *name == self.variable
        {
            return self.height_of(field);
        }
        let children = expr.children().into_iter();
        children.map(|child| self.height_below(child)).max().unwrap_or(0)
    }

    fn height_of(&self, name: &str) -> u32 {
        match self.programs.get(name) {
            Some(Ok(program)) => program.height(),
            _ => 0,
        }
    }
}

/// Returns the type under which other expressions see a definition. Kubernetes forgets what objects consist of.
pub(crate) fn visible_type(defined: &Type) -> Type {
    match defined {
        Type::List(items) => Type::list(visible_type(items)),
        Type::Map(inner) => Type::map(visible_type(&inner.0), visible_type(&inner.1)),
        Type::Null
        | Type::Bool
        | Type::Int
        | Type::Uint
        | Type::Double
        | Type::String
        | Type::Bytes
        | Type::Duration
        | Type::Timestamp => defined.clone(),
        _ => Type::Dyn,
    }
}

impl<'a> Defined<'a> {
    pub(crate) fn new(definitions: Option<&'a Definitions>) -> Self {
        Self {
            definitions,
            ..Self::default()
        }
    }

    /// Returns true if the definitions are fields of this variable.
    pub(crate) fn are_in(&self, variable: &str) -> bool {
        self.definitions
            .is_some_and(|definitions| definitions.variable == variable)
    }

    /// Returns the value of a definition. Returns `None` if there is none. Its work counts as that of the reader.
    pub(crate) fn value(&self, name: &str, bindings: &Bindings<'a>, work: &mut Work) -> Option<Outcome<'a>> {
        let (name, program) = self.definitions?.programs.get_key_value(name)?;
        if let Some(known) = self.values.borrow().get(&**name) {
            return Some(known.clone());
        }
        let failed = |what, error: &dyn std::fmt::Display| {
            EvaluationError::Failed(format!("composited variable {name:?} fails to {what}: {error}"))
        };
        let value = match program {
            Ok(program) => {
                let mut evaluator = Evaluator::new(bindings);
                // The budget learns the cost only after the reader has ended.
                evaluator.cost_max = evaluator.cost_max.min(OBJECT_COST.saturating_sub(self.cost.get()));
                evaluator.work = std::mem::take(work);
                let value = evaluator.eval(program.plan());
                *work = std::mem::take(&mut evaluator.work);
                self.cost.set(self.cost.get().saturating_add(evaluator.cost));
                value.map_err(|error| failed("evaluate", &error))
            }
            Err(error) => Err(failed("compile", error)),
        };
        self.values.borrow_mut().insert(name, value.clone());
        Some(value)
    }

    /// Returns the cost since the last look.
    pub(crate) fn take_cost(&self) -> u64 {
        self.cost.take()
    }
}
