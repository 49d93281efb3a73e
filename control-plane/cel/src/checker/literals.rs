//! Checks of literals after the types are known: durations, times, patterns, formats, and lists with items of one type.

use crate::ast::{Element, Entry, Expr, Kind};
use crate::functions::string_format::{Part, Parts, complaint};
use crate::library;
use crate::re2;
use crate::source::Issue;
use crate::types::Type;
use crate::value::Value;
use crate::work::Work;

/// Reports the errors of literals in a tree.
pub(super) fn validate(expr: &Expr, positions: &[u32], types: &[Type], regex_bytes: usize, issues: &mut Vec<Issue>) {
    Validator {
        positions,
        types,
        regex_bytes,
        issues,
    }
    .expression(expr, false);
}

struct Validator<'c> {
    positions: &'c [u32],
    types: &'c [Type],
    regex_bytes: usize,
    issues: &'c mut Vec<Issue>,
}

impl Validator<'_> {
    fn report(&mut self, expr: &Expr, message: impl std::fmt::Display) {
        self.issues.push(Issue::new(self.positions[expr.id as usize], message));
    }

    fn type_of(&self, expr: &Expr) -> &Type {
        &self.types[expr.id as usize]
    }

    /// Validates a node and all below it. The arguments of `format` may have different types.
    fn expression(&mut self, expr: &Expr, is_in_format: bool) {
        let mut is_in_format = is_in_format;
        match &expr.kind {
            Kind::Call {
                function,
                target,
                arguments,
            } => {
                self.argument(function, arguments);
                is_in_format |= function == "format";
                if let ("format", Some(target), [arguments]) = (function.as_str(), target, &arguments[..]) {
                    self.format(expr, target, arguments);
                }
            }
            Kind::List(elements) if !is_in_format => self.list(elements),
            Kind::Map(entries) if !is_in_format => self.map(entries),
            _ => {}
        }
        for child in expr.children() {
            self.expression(child, is_in_format);
        }
    }

    /// Validates the literal argument of a conversion or a match.
    fn argument(&mut self, function: &str, arguments: &[Expr]) {
        let Some(Expr {
            kind: Kind::Literal(value),
            ..
        }) = arguments.first()
        else {
            return;
        };
        let is_valid = match (function, value) {
            ("duration" | "timestamp", _) => library::function(function)
                .is_some_and(|found| (found.implementation)(std::slice::from_ref(value), &Work::default()).is_ok()),
            ("matches", Value::String(pattern)) => re2::compile_bounded(pattern, self.regex_bytes).is_ok(),
            _ => true,
        };
        if !is_valid {
            self.report(&arguments[0], format!("invalid {function} argument"));
        }
    }

    /// Returns the type of an item without its option.
    fn item_type(&self, item: &Expr, is_optional: bool) -> Type {
        match self.type_of(item) {
            Type::Optional(value) if is_optional => (**value).clone(),
            other => other.clone(),
        }
    }

    /// Reports an item whose type differs from the first one. Returns false then.
    fn compare(&mut self, first: &mut Option<Type>, item: &Expr, is_optional: bool) -> bool {
        let found = self.item_type(item, is_optional);
        let Some(first) = first else {
            *first = Some(found);
            return true;
        };
        let is_same = *first == found;
        if !is_same {
            self.report(item, format!("expected type '{first}' but found '{found}'"));
        }
        is_same
    }

    fn list(&mut self, elements: &[Element]) {
        let mut first = None;
        for element in elements {
            if !self.compare(&mut first, &element.value, element.is_optional) {
                return;
            }
        }
    }

    fn map(&mut self, entries: &[Entry]) {
        let (mut key, mut value) = (None, None);
        for entry in entries {
            self.compare(&mut key, &entry.key, false);
            self.compare(&mut value, &entry.value, entry.is_optional);
        }
    }

    /// Validates a literal format with a literal list of arguments.
    fn format(&mut self, call: &Expr, target: &Expr, arguments: &Expr) {
        let (Kind::Literal(Value::String(format)), Kind::List(arguments)) = (&target.kind, &arguments.kind) else {
            return;
        };
        let mut index = 0;
        for part in Parts::new(format) {
            if matches!(part, Ok(Part::Character(_))) {
                continue;
            }
            let Some(argument) = arguments.get(index) else {
                return self.report(call, format!("index {index} out of range"));
            };
            let letter = match part {
                Ok(Part::Clause(letter, _)) => letter,
                Ok(Part::Character(_)) => continue,
                Err(message) => return self.report(call, message),
            };
            if let Some(wrong) = self.wrong_argument(letter, &argument.value) {
                let message = complaint(letter, self.type_of(wrong).runtime_name());
                return self.report(wrong, format!("error during formatting: {message}"));
            }
            index += 1;
        }
        if arguments.len() > index {
            let count = arguments.len();
            let message = format!("too many arguments supplied to string.format (expected {index}, got {count})");
            self.report(call, message);
        }
    }

    /// Returns the part of an argument that a clause cannot write.
    fn wrong_argument<'e>(&self, letter: char, argument: &'e Expr) -> Option<&'e Expr> {
        let found = self.type_of(argument);
        let is_right = match letter {
            _ if *found == Type::Dyn => true,
            'd' | 'o' => matches!(found, Type::Int | Type::Uint),
            'f' | 'e' => matches!(found, Type::Double | Type::String),
            'b' => matches!(found, Type::Int | Type::Uint | Type::Bool),
            'x' | 'X' => matches!(found, Type::Int | Type::Uint | Type::String | Type::Bytes),
            _ => !matches!(found, Type::Optional(_) | Type::Object(_) | Type::Library(_)),
        };
        if !is_right {
            return Some(argument);
        }
        match &argument.kind {
            Kind::List(_) | Kind::Map(_) if letter == 's' => argument
                .children()
                .into_iter()
                .find_map(|child| self.wrong_argument(letter, child)),
            _ => None,
        }
    }
}
