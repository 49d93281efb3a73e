//! Compiled expressions, the values of their variables, and the budget of their evaluations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::checker::{self, Reference};
use crate::cost;
use crate::declarations::Declarations;
use crate::definitions::Defined;
use crate::eval::Evaluator;
use crate::limits::{DEVICE_COST, DEVICE_WORK, EVALUATION_WORK, MATCH_CONDITIONS_COST, OBJECT_COST, TREE_HEIGHT};
use crate::parser::{self, Parsed};
use crate::plan::{self, Node};
use crate::source::{CompileError, Issue, Source};
use crate::stack;
use crate::types::Type;
use crate::value::{EvaluationError, Outcome, Value};
use crate::work::Work;

/// Compiled expression. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Program(Arc<Compiled>);

#[derive(Debug)]
struct Compiled {
    plan: Node,
    result_type: Type,
    variables: BTreeSet<String>,
    estimated_cost: u64,
    /// Height of the tree, together with the highest one that it reads.
    height: u32,
}

/// Returns true if a valid expression selects a field of a variable: `variable.field` or `variable.?field`.
pub fn selects_field(text: &str, variable: &str, field: &str) -> bool {
    let parsed = parser::parse(&Source::new(text));
    parsed.is_ok_and(|parsed| stack::for_height(parsed.expr.height, || parsed.expr.selects(variable, field)))
}

impl Program {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Reports errors of syntax and types with their places, in the words of Kubernetes.
    pub fn compile(text: &str, declarations: &Declarations) -> Result<Self, CompileError> {
        let source = Source::new(text);
        let parsed = parser::parse(&source).map_err(|issue| source.error(vec![issue]))?;
        let below = declarations
            .definitions()
            .map_or(0, |definitions| definitions.height_below(&parsed.expr));
        let height = parsed.expr.height + below;
        if height > TREE_HEIGHT {
            return Err(source.error(vec![Issue::new(0, "max recursion depth exceeded")]));
        }
        stack::for_height(height, || Self::check(&source, &parsed, declarations, height))
    }

    fn check(source: &Source, parsed: &Parsed, declarations: &Declarations, height: u32) -> Result<Self, CompileError> {
        let checked = checker::check(parsed, declarations).map_err(|issues| source.error(issues))?;
        let variables = checked
            .references
            .iter()
            .flatten()
            .filter_map(|reference| match reference {
                Reference::Variable(name) => Some(name.clone()),
                _ => None,
            });
        Ok(Self(Arc::new(Compiled {
            variables: variables.collect(),
            plan: plan::plan(&parsed.expr, &checked).map_err(CompileError::Instantiation)?,
            estimated_cost: cost::estimate(&parsed.expr, &checked, declarations.root()),
            result_type: checked.types[parsed.expr.id as usize].clone(),
            height,
        })))
    }

    /// Returns the type of the result.
    pub fn result_type(&self) -> &Type {
        &self.0.result_type
    }

    /// Returns true if the expression reads a variable.
    pub fn uses(&self, variable: &str) -> bool {
        self.0.variables.contains(variable)
    }

    /// Returns the highest cost that an evaluation can have, from the sizes that the declared data allow.
    pub fn estimated_cost(&self) -> u64 {
        self.0.estimated_cost
    }

    pub(crate) fn height(&self) -> u32 {
        self.0.height
    }

    pub(crate) fn plan(&self) -> &Node {
        &self.0.plan
    }

    /// Evaluates the expression, and takes its cost from the budget.
    ///
    /// # Errors
    /// Fails if the expression has no value for these variables, or if it costs too much.
    pub fn evaluate<'a>(&self, bindings: &Bindings<'a>, budget: &mut Budget) -> Outcome<'a> {
        let mut evaluator = Evaluator::new(bindings);
        evaluator.cost_max = evaluator.cost_max.min(budget.remaining);
        evaluator.work = Work::with_rest(budget.work);
        let outcome = stack::for_height(self.0.height, || evaluator.eval(&self.0.plan));
        // Callers convert the result.
        let outcome = outcome.and_then(|value| evaluator.work.unfold(&value).map(|()| value));
        budget.work = evaluator.work.rest();
        budget.spend(evaluator.cost.saturating_add(bindings.defined.take_cost()))?;
        outcome
    }
}

/// Values of variables.
#[derive(Clone, Debug, Default)]
pub struct Bindings<'a> {
    values: BTreeMap<&'a str, Value<'a>>,
    pub(crate) defined: Defined<'a>,
}

impl<'a> Bindings<'a> {
    /// Creates bindings without variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a variable.
    pub fn bind(&mut self, name: &'a str, value: Value<'a>) {
        self.values.insert(name, value);
    }

    /// Removes a variable.
    pub fn remove(&mut self, name: &str) {
        self.values.remove(name);
    }

    /// Lets expressions read what was [defined](Declarations::define). Each definition is evaluated at most once, when it is
    /// first read. So all other variables must be set before.
    pub fn bind_definitions(&mut self, declarations: &'a Declarations) {
        self.defined = Defined::new(declarations.definitions());
    }

    /// Returns the value of a variable.
    pub(crate) fn get(&self, name: &str) -> Option<Value<'a>> {
        self.values.get(name).cloned()
    }
}

/// Cost units that the evaluations for one object may use together.
#[derive(Clone, Debug)]
pub struct Budget {
    remaining: u64,
    /// Work that is left.
    work: u64,
}

impl Budget {
    /// Creates the budget of the rules for one object, or of one policy binding.
    pub fn for_object() -> Self {
        Self {
            remaining: OBJECT_COST,
            work: EVALUATION_WORK,
        }
    }

    /// Creates the budget of the match conditions of one webhook or policy.
    pub fn for_match_conditions() -> Self {
        Self {
            remaining: MATCH_CONDITIONS_COST,
            work: EVALUATION_WORK,
        }
    }

    /// Creates the budget of all selectors of a request for one device.
    pub fn for_device() -> Self {
        Self {
            remaining: DEVICE_COST,
            work: DEVICE_WORK,
        }
    }

    /// Returns the cost units that are left.
    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    fn spend(&mut self, cost: u64) -> Result<(), EvaluationError> {
        let rest = self.remaining.checked_sub(cost);
        self.remaining = rest.unwrap_or(0);
        if rest.is_some() {
            Ok(())
        } else {
            Err(EvaluationError::BudgetSpent)
        }
    }
}
