//! Planner: turns a checked tree into one that can be evaluated quickly.
//!
//! Names become places, constant parts are computed, and each call knows its price. Work done here costs nothing
//! during evaluation, as in Kubernetes.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::Regex;

use crate::ast::{ACCUMULATOR, Comprehension, Element, Expr, Kind, operators};
use crate::checker::{Checked, Reference};
use crate::cost::{ACCESS, Price};
use crate::library::Function;
use crate::re2;
use crate::types::Type;
use crate::value::{Key, Text, Value};
use crate::work::Work;

/// Part of a program that has a value.
#[derive(Debug)]
pub(crate) enum Node {
    Constant(Value<'static>),
    Attribute(Attribute),
    Conditional(Box<[Node; 3]>),
    And(Vec<Node>),
    Or(Vec<Node>),
    NotStrictlyFalse(Box<Node>),
    Call(Call),
    /// Test whether a constant list has a value.
    Member(Box<Node>, Constants),
    List(Vec<(Node, bool)>),
    Map(Vec<(Node, Node, bool)>),
    Struct(Arc<str>, Vec<(Box<str>, Node, bool)>),
    Loop(Box<Loop>),
    /// First of two optional values that is not empty.
    OptionalOr(Box<[Node; 2]>),
    /// Value of an optional, or another value if it is empty.
    OptionalOrValue(Box<[Node; 2]>),
    /// List in a local variable, with the items of another list appended. The variable loses its value.
    Append(usize, Box<Node>),
    /// Map in a local variable, with an entry or the entries of another map added. The variable loses its value.
    Insert(usize, Vec<Node>),
}

/// Value with selected fields or items.
#[derive(Debug)]
pub(crate) struct Attribute {
    pub(crate) base: Base,
    /// Price of the access, without that of the selections.
    pub(crate) price: u64,
    pub(crate) selections: Vec<Selection>,
    /// True if only the presence of the last selection matters.
    pub(crate) is_test: bool,
}

#[derive(Debug)]
pub(crate) enum Base {
    /// Variable that is declared outside of the expression.
    Global(Box<str>),
    /// Variable of a loop, by its place on the stack.
    Local(usize),
    Node(Box<Node>),
}

/// Selection of a field, an item or the value of a key.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) key: Node,
    pub(crate) is_optional: bool,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) function: &'static Function,
    pub(crate) price: Price,
    pub(crate) arguments: Vec<Node>,
    /// Compiled form of a constant pattern.
    pub(crate) regex: Option<Regex>,
}

#[derive(Debug)]
pub(crate) enum Constants {
    Keys(BTreeSet<Key<'static>>),
    Values(Vec<Value<'static>>),
}

/// Loop whose variables follow the accumulator on the stack.
#[derive(Debug)]
pub(crate) struct Loop {
    pub(crate) range: Node,
    pub(crate) has_second_variable: bool,
    pub(crate) initial: Node,
    pub(crate) condition: Node,
    pub(crate) step: Node,
    pub(crate) result: Node,
}

/// Plans an expression. Fails if a constant part has no value.
pub(crate) fn plan(expr: &Expr, checked: &Checked) -> Result<Node, String> {
    Planner {
        checked,
        scopes: Vec::new(),
    }
    .node(expr)
}

struct Planner<'c> {
    checked: &'c Checked,
    /// Variables of the loops around the current node, by their places on the stack.
    scopes: Vec<String>,
}

impl Planner<'_> {
    fn node(&mut self, expr: &Expr) -> Result<Node, String> {
        match &self.checked.references[expr.id as usize] {
            Some(Reference::Variable(name)) => return Ok(access(Base::Global(name.as_str().into()))),
            Some(Reference::Type(named)) => {
                let name = Text::from(named.runtime_name().to_owned());
                return Ok(Node::Constant(Value::Type(name)));
            }
            _ => {}
        }
        match &expr.kind {
            Kind::Literal(value) => Ok(Node::Constant(value.clone())),
            Kind::Ident(name) => {
                let place = self.scopes.iter().rposition(|variable| variable == name);
                let place = place.ok_or_else(|| format!("no such attribute(s): {name}"))?;
                Ok(access(Base::Local(place)))
            }
            Kind::Select {
                operand,
                field,
                is_test,
            } => {
                let key = Node::Constant(Value::text(field.as_str()));
                let mut selected = self.selection(operand, key, false)?;
                if let Node::Attribute(attribute) = &mut selected
                    && *is_test
                {
                    attribute.is_test = true;
                    attribute.price = 0;
                }
                Ok(selected)
            }
            Kind::Call {
                function,
                target,
                arguments,
            } => self.call(expr, function, target.as_deref(), arguments),
            Kind::List(elements) => self.list(elements),
            Kind::Map(entries) => {
                let mut nodes = Vec::new();
                for entry in entries {
                    nodes.push((self.node(&entry.key)?, self.node(&entry.value)?, entry.is_optional));
                }
                let is_constant = nodes.iter().all(|(key, value, is_optional)| {
                    matches!((key, value, is_optional), (Node::Constant(_), Node::Constant(_), false))
                });
                constant_if(is_constant, Node::Map(nodes))
            }
            Kind::Struct { name, fields } => {
                let mut nodes = Vec::new();
                for field in fields {
                    nodes.push((field.name.as_str().into(), self.node(&field.value)?, field.is_optional));
                }
                let name = name.strip_prefix('.').unwrap_or(name);
                Ok(Node::Struct(name.into(), nodes))
            }
            Kind::Comprehension(comprehension) => self.comprehension(comprehension),
        }
    }

    fn nodes(&mut self, exprs: &[Expr]) -> Result<Vec<Node>, String> {
        exprs.iter().map(|expr| self.node(expr)).collect()
    }

    fn list(&mut self, elements: &[Element]) -> Result<Node, String> {
        let mut nodes = Vec::new();
        for element in elements {
            nodes.push((self.node(&element.value)?, element.is_optional));
        }
        let is_constant = nodes.iter().all(|node| matches!(node, (Node::Constant(_), false)));
        constant_if(is_constant, Node::List(nodes))
    }

    /// Selects a part of an operand. Selections on the same variable become one node.
    fn selection(&mut self, operand: &Expr, key: Node, is_optional: bool) -> Result<Node, String> {
        let selection = Selection { key, is_optional };
        Ok(match self.node(operand)? {
            Node::Attribute(mut attribute) if !attribute.is_test => {
                attribute.selections.push(selection);
                Node::Attribute(attribute)
            }
            node => Node::Attribute(Attribute {
                // A condition passes its selections on to both branches, which have no price of their own.
                price: if matches!(node, Node::Conditional(_)) {
                    0
                } else {
                    ACCESS
                },
                base: Base::Node(Box::new(node)),
                selections: vec![selection],
                is_test: false,
            }),
        })
    }

    fn comprehension(&mut self, inner: &Comprehension) -> Result<Node, String> {
        let initial = self.node(&inner.initial)?;
        let range = self.node(&inner.range)?;
        let outside = self.scopes.len();
        self.scopes.push(inner.accumulator.clone());
        self.scopes.push(inner.variable.clone());
        self.scopes.extend(inner.second_variable.clone());
        let condition = self.node(&inner.condition)?;
        let step = self.node(&inner.step)?;
        self.scopes.truncate(outside + 1);
        let result = self.node(&inner.result)?;
        self.scopes.truncate(outside);
        Ok(Node::Loop(Box::new(Loop {
            range,
            has_second_variable: inner.second_variable.is_some(),
            initial,
            condition,
            step,
            result,
        })))
    }

    fn call(&mut self, expr: &Expr, function: &str, target: Option<&Expr>, arguments: &[Expr]) -> Result<Node, String> {
        match (function, arguments) {
            (operators::INDEX | operators::OPTIONAL_INDEX | operators::OPTIONAL_SELECT, [operand, key]) => {
                let key = self.node(key)?;
                return self.selection(operand, key, function != operators::INDEX);
            }
            (operators::AND, _) => return self.nodes(arguments).map(Node::And),
            (operators::OR, _) => return self.nodes(arguments).map(Node::Or),
            (operators::CONDITIONAL, [condition, then, otherwise]) => {
                let parts = [self.node(condition)?, self.node(then)?, self.node(otherwise)?];
                return Ok(Node::Conditional(Box::new(parts)));
            }
            (operators::NOT_STRICTLY_FALSE, [operand]) => {
                return Ok(Node::NotStrictlyFalse(Box::new(self.node(operand)?)));
            }
            _ => {}
        }
        let Some(Reference::Function {
            function,
            overloads,
            is_qualified,
        }) = &self.checked.references[expr.id as usize]
        else {
            return Err(format!("no such overload: {function}"));
        };
        let overload = if let [overload] = &overloads[..] {
            overload.id
        } else {
            ""
        };
        let operands = target.filter(|_| !is_qualified).into_iter().chain(arguments);
        let mut nodes: Vec<Node> = operands.map(|operand| self.node(operand)).collect::<Result<_, _>>()?;
        if let Some(place) = self.accumulator(function.name, overload, &nodes) {
            let last = nodes.pop();
            return Ok(match last {
                Some(list) if overload == "add_list" => Node::Append(place, Box::new(list)),
                last => {
                    nodes.extend(last);
                    nodes.remove(0);
                    Node::Insert(place, nodes)
                }
            });
        }
        match (function.name, &mut nodes[..]) {
            ("or", [_, _]) => return Ok(Node::OptionalOr(pair(nodes)?)),
            ("orValue", [_, _]) => return Ok(Node::OptionalOrValue(pair(nodes)?)),
            (operators::IN, [_, Node::Constant(Value::List(_))]) if overload == "in_list" => return member(nodes),
            ("sum", [_]) => nodes.extend(zero(&self.checked.types[expr.id as usize]).map(Node::Constant)),
            _ => {}
        }
        finish(
            function,
            Price::of(function.name, overload),
            nodes,
            self.checked.regex_bytes,
        )
    }

    /// Returns the place of the accumulator if a call only extends it. The loop does not need the old value then.
    fn accumulator(&self, function: &str, overload: &str, nodes: &[Node]) -> Option<usize> {
        let Some(Node::Attribute(Attribute {
            base: Base::Local(place),
            selections,
            ..
        })) = nodes.first()
        else {
            return None;
        };
        let is_extension = match function {
            operators::ADD => overload == "add_list" && matches!(nodes[1], Node::List(_) | Node::Constant(_)),
            _ => function == "cel.@mapInsert",
        };
        (is_extension && selections.is_empty() && self.scopes[*place] == ACCUMULATOR).then_some(*place)
    }
}

/// Returns the access of a variable.
fn access(base: Base) -> Node {
    Node::Attribute(Attribute {
        base,
        price: ACCESS,
        selections: Vec::new(),
        is_test: false,
    })
}

fn pair(nodes: Vec<Node>) -> Result<Box<[Node; 2]>, String> {
    nodes
        .try_into()
        .map(Box::new)
        .map_err(|_| "no such overload".to_owned())
}

/// Computes a node without variables.
fn constant_if(is_constant: bool, node: Node) -> Result<Node, String> {
    if !is_constant {
        return Ok(node);
    }
    crate::eval::constant(&node)
        .map(Node::Constant)
        .map_err(|error| error.to_string())
}

/// Returns the sum of no items. Returns `None` if their type is not known.
fn zero(sum_type: &Type) -> Option<Value<'static>> {
    Some(match sum_type {
        Type::Int => Value::Int(0),
        Type::Uint => Value::Uint(0),
        Type::Double => Value::Double(0.0),
        Type::Duration => Value::Duration(0),
        _ => return None,
    })
}

/// Plans a test for an item of a constant list.
fn member(mut nodes: Vec<Node>) -> Result<Node, String> {
    let Some(Node::Constant(Value::List(list))) = nodes.pop() else {
        return Err("no such overload".to_owned());
    };
    let values: Vec<Value<'static>> = list
        .iter()
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    let has_doubles = values.iter().any(|value| matches!(value, Value::Double(_)));
    let keys = values.iter().map(Key::new).collect::<Result<BTreeSet<_>, _>>();
    let constants = match keys {
        Ok(keys) if !has_doubles => Constants::Keys(keys),
        _ => Constants::Values(values),
    };
    let item = nodes.pop().ok_or("no such overload")?;
    Ok(Node::Member(Box::new(item), constants))
}

/// Plans a call. Conversions of constants are computed, and constant patterns compiled.
fn finish(function: &'static Function, price: Price, arguments: Vec<Node>, regex_bytes: usize) -> Result<Node, String> {
    let is_conversion = matches!(
        function.name,
        "bool" | "bytes" | "double" | "dyn" | "duration" | "int" | "string" | "timestamp" | "type" | "uint"
    );
    if let [Node::Constant(value)] = &arguments[..]
        && is_conversion
    {
        let converted = (function.implementation)(std::slice::from_ref(value), &Work::default());
        return converted.map(Node::Constant).map_err(|error| error.to_string());
    }
    let regex = match (function.name, arguments.get(1)) {
        ("matches" | "find" | "findAll", Some(Node::Constant(Value::String(pattern)))) => {
            Some(re2::compile_bounded(pattern, regex_bytes)?)
        }
        _ => None,
    };
    Ok(Node::Call(Call {
        function,
        price,
        arguments,
        regex,
    }))
}
