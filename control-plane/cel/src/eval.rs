//! Evaluator. It charges Kubernetes' prices, and stops as soon as the limit of a call is reached.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

use crate::cost::{ACCESS, LIST, MAP, OBJECT, Price, charge};
use crate::functions::{find_pattern, insert_all, insert_entry};
use crate::limits::CALL_COST;
use crate::plan::{Attribute, Base, Call, Constants, Loop, Node, Selection};
use crate::program::Bindings;
use crate::value::{EvaluationError, Key, List, Map, Number, Outcome, Value, equal};
use crate::work::Work;

/// State of one evaluation.
pub(crate) struct Evaluator<'p, 'a> {
    bindings: &'p Bindings<'a>,
    /// Variables of loops. Each loop has its accumulator first.
    locals: Vec<Local<'p, 'a>>,
    /// Cost so far.
    pub(crate) cost: u64,
    /// Cost above which the evaluation fails.
    pub(crate) cost_max: u64,
    pub(crate) work: Work,
}

enum Local<'p, 'a> {
    Known(Outcome<'a>),
    /// Value that is computed when it is first read.
    Pending(&'p Node),
}

/// Returns the value of a node without variables.
pub(crate) fn constant(node: &Node) -> Outcome<'static> {
    Evaluator::new(&Bindings::default()).eval(node)
}

impl<'p, 'a> Evaluator<'p, 'a> {
    pub(crate) fn new(bindings: &'p Bindings<'a>) -> Self {
        Self {
            bindings,
            locals: Vec::new(),
            cost: 0,
            cost_max: CALL_COST,
            work: Work::default(),
        }
    }

    fn spend(&mut self, cost: u64) -> Result<(), EvaluationError> {
        self.cost = self.cost.saturating_add(cost);
        if self.cost > self.cost_max {
            Err(EvaluationError::CallLimit)
        } else {
            Ok(())
        }
    }

    /// Evaluates a node. Its error is a part of the result, except for an exceeded limit.
    fn attempt(&mut self, node: &'p Node) -> Result<Outcome<'a>, EvaluationError> {
        match self.eval(node) {
            Err(EvaluationError::CallLimit) => Err(EvaluationError::CallLimit),
            outcome => Ok(outcome),
        }
    }

    /// Returns the value of a node.
    pub(crate) fn eval(&mut self, node: &'p Node) -> Outcome<'a> {
        match node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Attribute(attribute) => self.attribute(attribute, attribute.price),
            Node::Conditional(parts) => self.conditional(parts),
            Node::And(terms) => self.logical(terms, false),
            Node::Or(terms) => self.logical(terms, true),
            Node::NotStrictlyFalse(operand) => {
                let outcome = self.attempt(operand)?;
                self.spend(1)?;
                Ok(Value::Bool(!matches!(outcome, Ok(Value::Bool(false)))))
            }
            Node::Call(call) => self.call(call),
            Node::Member(item, constants) => self.member(item, constants),
            Node::List(elements) => self.list(elements),
            Node::Map(entries) => self.map(entries),
            Node::Struct(name, fields) => self.object(name, fields),
            Node::Loop(inner) => self.run(inner),
            Node::OptionalOr(operands) => match self.eval(&operands[0])? {
                Value::Optional(None) => self.eval(&operands[1]),
                other => Ok(other),
            },
            Node::OptionalOrValue(operands) => match self.eval(&operands[0])? {
                Value::Optional(None) => self.eval(&operands[1]),
                Value::Optional(Some(value)) => Ok((*value).clone()),
                other => Ok(other),
            },
            Node::Append(place, list) => self.append(*place, list),
            Node::Insert(place, entry) => self.insert(*place, entry),
        }
    }

    fn conditional(&mut self, [condition, then, otherwise]: &'p [Node; 3]) -> Outcome<'a> {
        let branch = match self.eval(condition)? {
            Value::Bool(true) => then,
            Value::Bool(false) => otherwise,
            _ => return Err(EvaluationError::no_such_overload()),
        };
        match branch {
            // The access of a branch has no price.
            Node::Attribute(attribute) => self.attribute(attribute, 0),
            _ => self.eval(branch),
        }
    }

    /// Evaluates terms up to the one that decides. Errors count only if no term decides.
    fn logical(&mut self, terms: &'p [Node], decisive: bool) -> Outcome<'a> {
        let mut error = None;
        for term in terms {
            match self.attempt(term)? {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(decisive)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => error = error.or(Some(EvaluationError::no_such_overload())),
                Err(failure) => error = error.or(Some(failure)),
            }
        }
        error.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    /// Returns a variable of a loop.
    fn local(&mut self, place: usize) -> Outcome<'a> {
        match &self.locals[place] {
            Local::Known(outcome) => outcome.clone(),
            Local::Pending(node) => {
                let node = *node;
                // The node was planned for the stack as it is below the variable.
                let above = self.locals.split_off(place);
                let outcome = self.attempt(node);
                self.locals.truncate(place);
                self.locals.extend(above);
                let outcome = outcome?;
                self.locals[place] = Local::Known(outcome.clone());
                outcome
            }
        }
    }

    fn attribute(&mut self, attribute: &'p Attribute, price: u64) -> Outcome<'a> {
        let base = match &attribute.base {
            Base::Global(name) if self.bindings.defined.are_in(name) => {
                let selected = self.definition(attribute);
                self.spend(price)?;
                return selected;
            }
            Base::Global(name) => {
                let missing = || EvaluationError::failed(format!("no such attribute(s): {name}"));
                self.bindings.get(name).ok_or_else(missing)
            }
            Base::Local(place) => self.local(*place),
            Base::Node(node) => self.eval(node),
        };
        // The access of an error has the same price.
        let base = match base {
            Ok(base) => base,
            Err(error) => {
                self.spend(price)?;
                return Err(error);
            }
        };
        let selected = self.select(base, &attribute.selections, attribute.is_test);
        self.spend(price)?;
        selected
    }

    /// Returns the value of a definition, or a part of it. The definitions have no value as a whole.
    fn definition(&mut self, attribute: &'p Attribute) -> Outcome<'a> {
        let Some((selection, rest)) = attribute.selections.split_first() else {
            return Err(EvaluationError::no_such_overload());
        };
        let Node::Constant(Value::String(name)) = &selection.key else {
            return Err(EvaluationError::no_such_overload());
        };
        self.spend(ACCESS)?;
        let value = self.bindings.defined.value(name, self.bindings, &mut self.work);
        if attribute.is_test && rest.is_empty() {
            return Ok(Value::Bool(value.is_some()));
        }
        let missing = || Err(EvaluationError::failed(format!("no such key: {}", &**name)));
        let mut value = value.unwrap_or_else(missing)?;
        if selection.is_optional {
            value = Value::optional(Some(value));
        }
        self.select(value, rest, attribute.is_test)
    }

    /// Applies selections. After an optional one, or on an optional value, the result is optional.
    fn select(&mut self, base: Value<'a>, selections: &'p [Selection], is_test: bool) -> Outcome<'a> {
        let (mut value, mut is_optional) = match base {
            _ if selections.is_empty() => return Ok(base),
            Value::Optional(None) if is_test => return Ok(Value::Bool(false)),
            Value::Optional(None) => return Ok(base),
            Value::Optional(Some(value)) => ((*value).clone(), true),
            other => (other, false),
        };
        for (index, selection) in selections.iter().enumerate() {
            is_optional |= selection.is_optional;
            let is_tested = is_test && index + 1 == selections.len();
            let key = match &selection.key {
                Node::Constant(key) => key.clone(),
                // The access of a key has no price.
                Node::Attribute(attribute) => self.attribute(attribute, 0)?,
                node => self.eval(node)?,
            };
            let found = find(&value, &key, is_optional || is_tested);
            let is_present = !matches!(found, Ok(None));
            if is_present || !is_optional || is_tested {
                self.spend(ACCESS)?;
            }
            match found? {
                found if is_tested => return Ok(Value::Bool(found.is_some())),
                Some(found) => value = found,
                None if is_test => return Ok(Value::Bool(false)),
                None => return Ok(Value::Optional(None)),
            }
        }
        Ok(if is_optional {
            Value::optional(Some(value))
        } else {
            value
        })
    }

    /// Evaluates arguments. Of two, the second one is evaluated even if the first one fails. Returns the first error
    /// beside the values, where `null` stands for those that failed.
    fn arguments(&mut self, nodes: &'p [Node]) -> Result<(Vec<Value<'a>>, Option<EvaluationError>), EvaluationError> {
        let mut values = Vec::with_capacity(nodes.len());
        let mut error = None;
        for node in nodes {
            match self.attempt(node)? {
                Ok(value) => values.push(value),
                Err(failure) => {
                    values.push(Value::Null);
                    error = error.or(Some(failure));
                }
            }
            if error.is_some() && nodes.len() > 2 {
                break;
            }
        }
        Ok((values, error))
    }

    fn call(&mut self, call: &'p Call) -> Outcome<'a> {
        let (arguments, error) = self.arguments(&call.arguments)?;
        let result = match (error, &call.regex) {
            (Some(error), _) => Err(error),
            (None, Some(regex)) => find_pattern(call.function.name, regex, &arguments, &self.work),
            (None, None) => (call.function.implementation)(&arguments, &self.work),
        };
        let cost = match call.price {
            // Without all arguments, there was no call.
            _ if arguments.len() < call.arguments.len() => 0,
            Price::Unit => 1,
            price => charge(price, &arguments, result.as_ref().ok(), &self.work)?,
        };
        self.spend(cost)?;
        result
    }

    fn member(&mut self, item: &'p Node, constants: &'p Constants) -> Outcome<'a> {
        let item = self.eval(item)?;
        let is_member = match constants {
            Constants::Keys(keys) => {
                let keys: &BTreeSet<Key<'_>> = keys;
                Key::candidates(&item).any(|key| keys.contains(&key))
            }
            Constants::Values(values) => {
                let mut is_member = false;
                for value in values {
                    is_member |= equal(&item, value, &self.work)?;
                }
                is_member
            }
        };
        Ok(Value::Bool(is_member))
    }

    /// Evaluates an item of a literal. Returns `None` for an optional one without a value.
    fn item(&mut self, node: &'p Node, is_optional: bool, place: &str) -> Result<Option<Value<'a>>, EvaluationError> {
        match self.eval(node)? {
            value if !is_optional => Ok(Some(value)),
            Value::Optional(value) => Ok(value.map(|value| (*value).clone())),
            other => {
                let message = format!("cannot initialize optional {place} from non-optional value {other}");
                Err(EvaluationError::Failed(message))
            }
        }
    }

    fn list(&mut self, elements: &'p [(Node, bool)]) -> Outcome<'a> {
        let mut items = Vec::with_capacity(elements.len());
        for (node, is_optional) in elements {
            items.extend(self.item(node, *is_optional, "list element")?);
        }
        self.spend(LIST)?;
        Ok(Value::list(items))
    }

    fn map(&mut self, entries: &'p [(Node, Node, bool)]) -> Outcome<'a> {
        let mut map = BTreeMap::new();
        for (key, value, is_optional) in entries {
            let key = self.eval(key)?;
            let place = format!("entry '{key}'");
            let key = Key::new(&key)?;
            match self.item(value, *is_optional, &place)? {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        self.spend(MAP)?;
        Ok(Value::Map(Map::new(map)))
    }

    fn object(&mut self, name: &'p Arc<str>, fields: &'p [(Box<str>, Node, bool)]) -> Outcome<'a> {
        let mut object = BTreeMap::new();
        for (name, node, is_optional) in fields {
            let value = self.item(node, *is_optional, &format!("entry '{name}'"))?;
            object.extend(value.map(|value| (name.to_string(), value)));
        }
        self.spend(OBJECT)?;
        Ok(Value::Map(Map::object(name, object)))
    }

    /// Runs a loop.
    fn run(&mut self, inner: &'p Loop) -> Outcome<'a> {
        let range = self.eval(&inner.range)?;
        let accumulator = self.locals.len();
        self.locals.push(Local::Pending(&inner.initial));
        let rounds = self.rounds(inner, &range, accumulator);
        self.locals.truncate(accumulator + 1);
        let result = rounds.and_then(|()| self.eval(&inner.result));
        self.locals.truncate(accumulator);
        result
    }

    fn rounds(&mut self, inner: &'p Loop, range: &Value<'a>, accumulator: usize) -> Result<(), EvaluationError> {
        match range {
            Value::List(list) => {
                for (index, item) in (0..).zip(list.iter()) {
                    let first = if inner.has_second_variable {
                        Ok(Value::Int(index))
                    } else {
                        item.clone()
                    };
                    if !self.round(inner, accumulator, first, item)? {
                        break;
                    }
                }
            }
            Value::Map(map) => {
                self.work.spend(map.len() as u64)?;
                for key in map.keys() {
                    let value = if inner.has_second_variable { map.get(&key) } else { None };
                    let value = value.unwrap_or(Ok(Value::Null));
                    if !self.round(inner, accumulator, Ok(key), value)? {
                        break;
                    }
                }
            }
            other => {
                let type_name = other.type_name();
                let message = format!("got '{}', expected iterable type", &*type_name);
                return Err(EvaluationError::Failed(message));
            }
        }
        Ok(())
    }

    /// Runs the loop for one item. Returns false if the loop ends.
    fn round(
        &mut self,
        inner: &'p Loop,
        accumulator: usize,
        first: Outcome<'a>,
        second: Outcome<'a>,
    ) -> Result<bool, EvaluationError> {
        self.locals.truncate(accumulator + 1);
        self.locals.push(Local::Known(first));
        if inner.has_second_variable {
            self.locals.push(Local::Known(second));
        }
        self.work.spend(1)?;
        if matches!(self.attempt(&inner.condition)?, Ok(Value::Bool(false))) {
            return Ok(false);
        }
        let next = self.attempt(&inner.step)?;
        self.locals[accumulator] = Local::Known(next);
        Ok(true)
    }

    /// Takes the value of an accumulator, which the step replaces.
    fn take(&mut self, place: usize) -> Outcome<'a> {
        self.spend(ACCESS)?;
        if matches!(self.locals[place], Local::Pending(_)) {
            self.local(place)?;
        }
        match replace(&mut self.locals[place], Local::Known(Ok(Value::Null))) {
            Local::Known(outcome) => outcome,
            Local::Pending(_) => Err(EvaluationError::no_such_overload()),
        }
    }

    fn append(&mut self, place: usize, list: &'p Node) -> Outcome<'a> {
        let added = self.attempt(list)?;
        let own = self.take(place)?;
        self.spend(1)?;
        match (own, added?) {
            (Value::List(own), Value::List(added)) => List::concat(own, &added, &self.work).map(Value::List),
            _ => Err(EvaluationError::no_such_overload()),
        }
    }

    fn insert(&mut self, place: usize, entry: &'p [Node]) -> Outcome<'a> {
        let (entry, error) = self.arguments(entry)?;
        if let Some(error) = error {
            return Err(error);
        }
        let own = self.take(place)?;
        self.spend(1)?;
        match (own, &entry[..]) {
            (Value::Map(own), [key, value]) => insert_entry(own, key, value.clone(), &self.work),
            (Value::Map(own), [Value::Map(added)]) => insert_all(own, added, &self.work),
            _ => Err(EvaluationError::no_such_overload()),
        }
    }
}

/// Returns a field, an item or the value of a key. Without one, fails unless `may_miss` is true.
fn find<'a>(value: &Value<'a>, key: &Value<'a>, may_miss: bool) -> Result<Option<Value<'a>>, EvaluationError> {
    let missing = |what: &str| {
        if may_miss {
            Ok(None)
        } else {
            Err(EvaluationError::failed(format!("{what}: {key}")))
        }
    };
    match value {
        Value::Map(map) => map
            .get(key)
            .or_else(|| map.other().map(Ok))
            .map_or_else(|| missing("no such key"), |value| value.map(Some)),
        Value::List(list) => {
            let Some(number) = Number::new(key) else {
                let message = format!("unsupported index type '{}' in list", &*key.type_name());
                return Err(EvaluationError::Failed(message));
            };
            let index = number
                .as_int()
                .ok_or_else(|| EvaluationError::failed(format!("unsupported index value {key} in list")))?;
            let item = usize::try_from(index).ok().and_then(|index| list.get(index));
            item.map_or_else(|| missing("index out of bounds"), |value| value.map(Some))
        }
        _ => missing("no such key"),
    }
}
