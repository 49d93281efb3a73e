//! Type checker. It finds the type of each node, and the variable or the overloads to which each name refers.

mod literals;
mod unify;

use crate::ast::{Comprehension, Element, Entry, Expr, FieldValue, Id, Kind, operators};
use crate::declarations::Declarations;
use crate::library::{self, Function, Overload};
use crate::limits::{REGEX_BYTES, TYPE_STEPS, UNTRUSTED_REGEX_BYTES, UNTRUSTED_TYPE_STEPS};
use crate::parser::Parsed;
use crate::source::Issue;
use crate::types::{LibraryType, Type};
use crate::value::Value;
use unify::{Unifier, instantiate, most_general};

/// Results of the checker, by the numbers of the nodes.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) types: Vec<Type>,
    pub(crate) references: Vec<Option<Reference>>,
    /// Maximum bytes of each compiled regular expression.
    pub(crate) regex_bytes: usize,
}

/// Meaning of a name.
#[derive(Clone, Debug)]
pub(crate) enum Reference {
    /// Variable that is declared outside of the expression, with its full name.
    Variable(String),
    /// Type as a value.
    Type(Type),
    Function {
        function: &'static Function,
        /// Overloads that fit the types of the arguments. Those of dynamic values are chosen during evaluation.
        overloads: Vec<&'static Overload>,
        /// True if the target of the call is a part of the function's name, as in `sets.contains(a, b)`.
        is_qualified: bool,
    },
}

/// Checks an expression.
pub(crate) fn check(parsed: &Parsed, declarations: &Declarations) -> Result<Checked, Vec<Issue>> {
    let (steps_max, regex_bytes) = if declarations.is_untrusted {
        let patterns = count_patterns(&parsed.expr).max(1);
        (UNTRUSTED_TYPE_STEPS, UNTRUSTED_REGEX_BYTES / patterns)
    } else {
        (TYPE_STEPS, REGEX_BYTES)
    };
    let mut checker = Checker {
        positions: &parsed.positions,
        declarations,
        unifier: Unifier::new(steps_max),
        types: vec![Type::Error; parsed.positions.len()],
        references: vec![None; parsed.positions.len()],
        scopes: Vec::new(),
        issues: Vec::new(),
    };
    checker.check(&parsed.expr);
    let Checker {
        mut unifier,
        types,
        references,
        mut issues,
        ..
    } = checker;
    let types: Vec<Type> = types.iter().map(|found| unifier.substitute(found, true)).collect();
    if unifier.is_exhausted() {
        issues = vec![Issue::new(0, "expression is too complex: its types are too large")];
    }
    if issues.is_empty() {
        literals::validate(&parsed.expr, &parsed.positions, &types, regex_bytes, &mut issues);
    }
    if issues.is_empty() {
        Ok(Checked {
            types,
            references,
            regex_bytes,
        })
    } else {
        Err(issues)
    }
}

/// Counts the calls that take a regular expression.
fn count_patterns(expr: &Expr) -> usize {
    let mut count = 0;
    if let Kind::Call { function, .. } = &expr.kind
        && matches!(function.trim_start_matches('.'), "matches" | "find" | "findAll")
    {
        count += 1;
    }
    for child in expr.children() {
        count += count_patterns(child);
    }
    count
}

struct Checker<'d> {
    positions: &'d [u32],
    declarations: &'d Declarations,
    unifier: Unifier,
    types: Vec<Type>,
    references: Vec<Option<Reference>>,
    /// Variables of the loops around the current node, the innermost last.
    scopes: Vec<(String, Type)>,
    issues: Vec<Issue>,
}

impl Checker<'_> {
    fn report(&mut self, id: Id, message: impl std::fmt::Display) {
        self.issues.push(Issue::new(self.positions[id as usize], message));
    }

    fn undeclared(&mut self, id: Id, name: &str) -> Type {
        self.report(id, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    fn mismatch(&mut self, id: Id, expected: &Type, found: &Type) {
        let (expected, found) = (
            self.unifier.substitute(expected, false),
            self.unifier.substitute(found, false),
        );
        self.report(id, format!("expected type '{expected}' but found '{found}'"));
    }

    /// Creates a type variable.
    fn new_variable(&mut self) -> Type {
        Type::Variable(self.unifier.new_variables(1))
    }

    /// Finds the type of a node and of all nodes below it.
    fn check(&mut self, expr: &Expr) -> Type {
        let found = match &expr.kind {
            Kind::Literal(value) => literal_type(value),
            Kind::Ident(name) => self.ident(expr.id, name),
            Kind::Select {
                operand,
                field,
                is_test,
            } => self.select(expr, operand, field, *is_test),
            Kind::Call {
                function,
                target,
                arguments,
            } => self.call(expr.id, function, target.as_deref(), arguments),
            Kind::List(elements) => self.list(elements),
            Kind::Map(entries) => self.map(entries),
            Kind::Struct { name, fields } => self.object(expr.id, name, fields),
            Kind::Comprehension(comprehension) => self.comprehension(comprehension),
        };
        self.types[expr.id as usize] = found.clone();
        found
    }

    /// Returns the type of a variable or of the name of a type.
    fn lookup(&mut self, id: Id, name: &str) -> Option<Type> {
        let name = name.strip_prefix('.').unwrap_or(name);
        if let Some((_, found)) = self.scopes.iter().rev().find(|(variable, _)| variable == name) {
            return Some(found.clone());
        }
        if let Some(found) = self.declarations.variable(name) {
            self.references[id as usize] = Some(Reference::Variable(name.to_owned()));
            return Some(found.clone());
        }
        let named = named_type(name)?;
        self.references[id as usize] = Some(Reference::Type(named.clone()));
        Some(Type::Meta(Some(named.into())))
    }

    fn ident(&mut self, id: Id, name: &str) -> Type {
        match self.lookup(id, name) {
            Some(found) => found,
            None => self.undeclared(id, name),
        }
    }

    fn select(&mut self, expr: &Expr, operand: &Expr, field: &str, is_test: bool) -> Type {
        // The selection may be a name with dots.
        if let Some(name) = expr.qualified_name()
            && let Some(found) = self.lookup(expr.id, &name)
        {
            return found;
        }
        let found = self.field(expr.id, operand, field, false);
        if is_test {
            Type::Bool
        } else {
            self.unifier.substitute(&found, false)
        }
    }

    /// Returns the type of a field. A field of an optional value is optional.
    fn field(&mut self, id: Id, operand: &Expr, field: &str, is_optional: bool) -> Type {
        let operand = self.check(operand);
        let operand = self.unifier.substitute(&operand, false);
        let (target, is_optional) = match &operand {
            Type::Optional(value) => (&**value, true),
            other => (other, is_optional),
        };
        let found = match target {
            Type::Map(inner) => inner.1.clone(),
            Type::Object(object) => match object.field(field) {
                Some(found) => found,
                None => {
                    self.report(id, format!("undefined field '{field}'"));
                    Type::Error
                }
            },
            Type::Library(library) if !matches!(library, LibraryType::Ip | LibraryType::Cidr) => {
                self.report(id, format!("undefined field '{field}'"));
                Type::Error
            }
            Type::Variable(_) => {
                self.unifier.is_assignable(&Type::Dyn, target);
                Type::Dyn
            }
            Type::Dyn | Type::Error => Type::Dyn,
            other => {
                self.report(id, format!("type '{other}' does not support field selection"));
                Type::Dyn
            }
        };
        if is_optional { Type::optional(found) } else { found }
    }

    fn call(&mut self, id: Id, function: &str, target: Option<&Expr>, arguments: &[Expr]) -> Type {
        if function == operators::OPTIONAL_SELECT
            && let [operand, name] = arguments
            && let Kind::Literal(Value::String(field)) = &name.kind
        {
            let found = self.field(id, operand, field, true);
            self.types[name.id as usize] = Type::String;
            return self.unifier.substitute(&found, false);
        }
        let mut types: Vec<Type> = arguments.iter().map(|argument| self.check(argument)).collect();
        if let Some(target) = target {
            // The target may be a part of the function's name.
            let qualified = target.qualified_name().map(|prefix| format!("{prefix}.{function}"));
            if let Some(found) = qualified.and_then(|name| self.function(&name)) {
                return self.resolve(id, found, arguments, &types, false, true);
            }
            types.insert(0, self.check(target));
        }
        let name = function.strip_prefix('.').unwrap_or(function);
        match self.function(name) {
            Some(found) => self.resolve(id, found, arguments, &types, target.is_some(), false),
            None => self.undeclared(id, function),
        }
    }

    /// Returns the function with this name, if the expression may call it.
    fn function(&self, name: &str) -> Option<&'static Function> {
        let is_allowed = self.declarations.has_patch_types() || !name.starts_with("jsonpatch.");
        library::function(name).filter(|_| is_allowed)
    }

    /// Finds the overloads that fit the types of the arguments, and the type of the result.
    fn resolve(
        &mut self,
        id: Id,
        function: &'static Function,
        arguments: &[Expr],
        types: &[Type],
        is_method: bool,
        is_qualified: bool,
    ) -> Type {
        if matches!(function.name, operators::AND | operators::OR) {
            return self.logical(id, function, arguments, types);
        }
        let mut result: Option<Type> = None;
        let mut overloads = Vec::new();
        for overload in &function.overloads {
            if overload.is_method != is_method || overload.parameters.len() != types.len() {
                continue;
            }
            let first = self.unifier.new_variables(overload.variables);
            let parameters: Vec<Type> = overload
                .parameters
                .iter()
                .map(|found| instantiate(found, first))
                .collect();
            if !self.unifier.are_assignable(types.iter().zip(&parameters)) {
                continue;
            }
            let found = self.unifier.substitute(&instantiate(&overload.result, first), false);
            overloads.push(overload);
            result = Some(match result {
                None => found,
                Some(result) if result == found => result,
                Some(_) => Type::Dyn,
            });
        }
        let Some(result) = result else {
            let types: Vec<String> = types
                .iter()
                .map(|found| self.unifier.substitute(found, true).to_string())
                .collect();
            let signature = match types.split_first() {
                Some((target, types)) if is_method => format!("{target}.({})", types.join(", ")),
                _ => format!("({})", types.join(", ")),
            };
            self.report(
                id,
                format!(
                    "found no matching overload for '{}' applied to '{signature}'",
                    function.name
                ),
            );
            return Type::Error;
        };
        self.references[id as usize] = Some(Reference::Function {
            function,
            overloads,
            is_qualified,
        });
        result
    }

    /// Checks a chain of `&&` or `||`.
    fn logical(&mut self, id: Id, function: &'static Function, arguments: &[Expr], types: &[Type]) -> Type {
        for (argument, found) in arguments.iter().zip(types) {
            if !self.unifier.is_assignable(found, &Type::Bool) {
                self.mismatch(argument.id, &Type::Bool, found);
            }
        }
        let overloads = function.overloads.iter().collect();
        self.references[id as usize] = Some(Reference::Function {
            function,
            overloads,
            is_qualified: false,
        });
        Type::Bool
    }

    /// Returns the type of an optional item without the option.
    fn unwrap(&mut self, value: &Expr, is_optional: bool) -> Type {
        let found = self.check(value);
        match found {
            Type::Optional(value) if is_optional => (*value).clone(),
            found => {
                if is_optional && found != Type::Dyn {
                    self.mismatch(value.id, &Type::optional(found.clone()), &found);
                }
                found
            }
        }
    }

    /// Returns the common type of items. It is dynamic if they differ.
    fn join(&mut self, previous: Option<Type>, next: Type) -> Option<Type> {
        Some(match previous {
            None => next,
            Some(previous) if self.unifier.is_assignable(&previous, &next) => most_general(previous, next),
            Some(_) => Type::Dyn,
        })
    }

    fn list(&mut self, elements: &[Element]) -> Type {
        let mut items = None;
        for element in elements {
            let item = self.unwrap(&element.value, element.is_optional);
            items = self.join(items, item);
        }
        Type::list(items.unwrap_or_else(|| self.new_variable()))
    }

    fn map(&mut self, entries: &[Entry]) -> Type {
        let (mut keys, mut values) = (None, None);
        for entry in entries {
            let key = self.check(&entry.key);
            keys = self.join(keys, key);
            let value = self.unwrap(&entry.value, entry.is_optional);
            values = self.join(values, value);
        }
        let keys = keys.unwrap_or_else(|| self.new_variable());
        Type::map(keys, values.unwrap_or_else(|| self.new_variable()))
    }

    fn object(&mut self, id: Id, name: &str, fields: &[FieldValue]) -> Type {
        let name = name.strip_prefix('.').unwrap_or(name);
        let Some(object) = self.declarations.literal_type(name) else {
            return self.undeclared(id, name);
        };
        for field in fields {
            let value = self.unwrap(&field.value, field.is_optional);
            match object.field(&field.name) {
                Some(wanted) if self.unifier.is_assignable(&wanted, &value) => {}
                Some(wanted) => {
                    let name = &field.name;
                    let message =
                        format!("expected type of field '{name}' is '{wanted}' but provided type is '{value}'");
                    self.report(field.id, message);
                }
                None => self.report(field.id, format!("undefined field '{}'", field.name)),
            }
        }
        Type::Object(object)
    }

    fn comprehension(&mut self, comprehension: &Comprehension) -> Type {
        let range = self.check(&comprehension.range);
        let accumulator = self.check(&comprehension.initial);
        let range = self.unifier.substitute(&range, false);
        let has_second = comprehension.second_variable.is_some();
        let (first, second) = match &range {
            Type::List(items) if has_second => (Type::Int, (**items).clone()),
            Type::List(items) => ((**items).clone(), Type::Error),
            Type::Map(inner) => inner.as_ref().clone(),
            Type::Dyn | Type::Error | Type::Variable(_) => {
                self.unifier.is_assignable(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let message = format!(
                    "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.report(comprehension.range.id, message);
                (Type::Error, Type::Error)
            }
        };
        let outside = self.scopes.len();
        self.scopes
            .push((comprehension.accumulator.clone(), accumulator.clone()));
        self.scopes.push((comprehension.variable.clone(), first));
        if let Some(name) = &comprehension.second_variable {
            self.scopes.push((name.clone(), second));
        }
        for (part, wanted) in [
            (&comprehension.condition, Type::Bool),
            (&comprehension.step, accumulator),
        ] {
            let found = self.check(part);
            if !self.unifier.is_assignable(&wanted, &found) {
                self.mismatch(part.id, &wanted, &found);
            }
        }
        // The result sees the accumulator only.
        self.scopes.truncate(outside + 1);
        let result = self.check(&comprehension.result);
        self.scopes.truncate(outside);
        self.unifier.substitute(&result, false)
    }
}

fn literal_type(value: &Value<'_>) -> Type {
    match value {
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Bool,
        Value::Int(_) => Type::Int,
        Value::Uint(_) => Type::Uint,
        Value::Double(_) => Type::Double,
        Value::Bytes(_) => Type::Bytes,
        _ => Type::String,
    }
}

/// Returns the type that a name stands for.
fn named_type(name: &str) -> Option<Type> {
    Some(match name {
        "bool" => Type::Bool,
        "bytes" => Type::Bytes,
        "double" => Type::Double,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "string" => Type::String,
        "null_type" => Type::Null,
        "type" => Type::Meta(None),
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "optional_type" => Type::optional(Type::Dyn),
        "google.protobuf.Duration" => Type::Duration,
        "google.protobuf.Timestamp" => Type::Timestamp,
        "net.IP" => Type::Library(LibraryType::Ip),
        "net.CIDR" => Type::Library(LibraryType::Cidr),
        _ => return None,
    })
}
