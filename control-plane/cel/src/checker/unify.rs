//! Solves type variables, and decides whether a value of one type can be used as another.

use std::sync::Arc;

use crate::types::Type;

/// Solutions of type variables.
#[derive(Debug, Default)]
pub(super) struct Unifier {
    solutions: Vec<Option<Type>>,
    /// Variables with their previous solutions, since the last decision.
    changes: Vec<(u32, Option<Type>)>,
    steps: u32,
    steps_max: u32,
}

impl Unifier {
    pub(super) fn new(steps_max: u32) -> Self {
        Self {
            steps_max,
            ..Self::default()
        }
    }

    /// Creates variables. Returns the number of the first one.
    pub(super) fn new_variables(&mut self, count: u32) -> u32 {
        let first = self.solutions.len();
        self.solutions.resize(first + count as usize, None);
        first as u32
    }

    /// Returns true if the types are too large to be compared. All further results are meaningless.
    pub(super) fn is_exhausted(&self) -> bool {
        self.steps > self.steps_max
    }

    fn step(&mut self) -> bool {
        self.steps += 1;
        !self.is_exhausted()
    }

    /// Decides whether values of the first types can be used as the second ones. Keeps new solutions if so.
    pub(super) fn are_assignable<'t>(&mut self, pairs: impl IntoIterator<Item = (&'t Type, &'t Type)>) -> bool {
        self.changes.clear();
        let is_assignable = pairs.into_iter().all(|(one, other)| self.is_assignable_to(one, other));
        if !is_assignable {
            for (variable, previous) in self.changes.drain(..).rev() {
                self.solutions[variable as usize] = previous;
            }
        }
        is_assignable
    }

    /// Decides for a single pair.
    pub(super) fn is_assignable(&mut self, one: &Type, other: &Type) -> bool {
        self.are_assignable([(one, other)])
    }

    fn solution(&self, variable: u32) -> Option<&Type> {
        self.solutions[variable as usize].as_ref()
    }

    fn solve(&mut self, variable: u32, solution: Type) {
        let previous = self.solutions[variable as usize].replace(solution);
        self.changes.push((variable, previous));
    }

    fn is_assignable_to(&mut self, one: &Type, other: &Type) -> bool {
        if !self.step() {
            return false;
        }
        if let Type::Variable(variable) = other {
            if self.accepts(one, *variable) {
                return true;
            }
            if self.solution(*variable).is_some() {
                return false;
            }
        }
        match (one, other) {
            (Type::Variable(variable), _) => self.accepts(other, *variable),
            (Type::Dyn | Type::Error, _) | (_, Type::Dyn | Type::Error) => true,
            (Type::Null, nullable) | (nullable, Type::Null) => matches!(
                nullable,
                Type::Null | Type::Optional(_) | Type::Object(_) | Type::Library(_) | Type::Duration | Type::Timestamp
            ),
            (Type::Meta(_), Type::Meta(_)) => true,
            (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) | (Type::Optional(_), Type::Optional(_)) => {
                let pairs = one.parameters().into_iter().zip(other.parameters());
                pairs.into_iter().all(|(one, other)| self.is_assignable_to(one, other))
            }
            _ => one == other,
        }
    }

    /// Decides whether a variable can stand for a type. If it has a solution, the more general type becomes the new one.
    fn accepts(&mut self, wanted: &Type, variable: u32) -> bool {
        if *wanted == Type::Variable(variable) {
            return true;
        }
        match self.solution(variable).cloned() {
            Some(solution) => {
                if *wanted == solution {
                    return true;
                }
                if !self.is_assignable_to(wanted, &solution) {
                    return false;
                }
                let general = if is_as_general(wanted, &solution) {
                    wanted.clone()
                } else {
                    solution
                };
                if !self.occurs(variable, &general) {
                    self.solve(variable, general);
                }
                true
            }
            None => {
                let is_possible = !self.occurs(variable, wanted);
                if is_possible {
                    self.solve(variable, wanted.clone());
                }
                is_possible
            }
        }
    }

    /// Returns true if a variable is part of a type.
    fn occurs(&mut self, variable: u32, within: &Type) -> bool {
        if !self.step() {
            return true;
        }
        match within {
            Type::Variable(other) if *other == variable => true,
            Type::Variable(other) => match self.solution(*other).cloned() {
                Some(solution) => self.occurs(variable, &solution),
                None => false,
            },
            _ => within
                .parameters()
                .into_iter()
                .any(|parameter| self.occurs(variable, parameter)),
        }
    }

    /// Replaces variables by their solutions, and those without one by `dyn` if the check is complete.
    pub(super) fn substitute(&mut self, original: &Type, is_complete: bool) -> Type {
        if !self.step() {
            return Type::Error;
        }
        match original {
            Type::Variable(variable) => match self.solution(*variable).cloned() {
                Some(solution) => self.substitute(&solution, is_complete),
                None if is_complete => Type::Dyn,
                None => original.clone(),
            },
            Type::List(items) => Type::list(self.substitute(items, is_complete)),
            Type::Optional(value) => Type::optional(self.substitute(value, is_complete)),
            Type::Map(inner) => Type::map(
                self.substitute(&inner.0, is_complete),
                self.substitute(&inner.1, is_complete),
            ),
            Type::Meta(Some(inner)) => Type::Meta(Some(Arc::new(self.substitute(inner, is_complete)))),
            _ => original.clone(),
        }
    }
}

/// Returns the more general of two types that can stand for each other.
pub(super) fn most_general(one: Type, other: Type) -> Type {
    if is_as_general(&one, &other) { one } else { other }
}

/// Returns true if a type is equal to another one or has `dyn` where the other is specific.
fn is_as_general(one: &Type, other: &Type) -> bool {
    match (one, other) {
        (Type::Dyn | Type::Variable(_), _) => true,
        (_, Type::Dyn | Type::Variable(_)) => false,
        (Type::Meta(_), Type::Meta(_)) => true,
        (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) | (Type::Optional(_), Type::Optional(_)) => one
            .parameters()
            .into_iter()
            .zip(other.parameters())
            .all(|(one, other)| is_as_general(one, other)),
        _ => one == other,
    }
}

/// Replaces the variables of a signature by new ones, of which `first` is the first.
pub(super) fn instantiate(original: &Type, first: u32) -> Type {
    match original {
        Type::Variable(variable) => Type::Variable(first + variable),
        Type::List(items) => Type::list(instantiate(items, first)),
        Type::Optional(value) => Type::optional(instantiate(value, first)),
        Type::Map(inner) => Type::map(instantiate(&inner.0, first), instantiate(&inner.1, first)),
        Type::Meta(Some(inner)) => Type::Meta(Some(Arc::new(instantiate(inner, first)))),
        _ => original.clone(),
    }
}
