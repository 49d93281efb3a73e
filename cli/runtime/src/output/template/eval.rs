//! Evaluates a parsed template.

use serde_json::{Value, json};

use super::functions::{call, is_true, printed};
use super::{Node, Operand, Pipeline, Template};

/// Deepest nesting of `{{template}}`, which can call itself.
const CALLS_MAX: usize = 100;

/// Largest output of a template, in bytes.
const OUTPUT_MAX_BYTES: usize = 256 << 20;

/// Next step after a block.
#[derive(PartialEq)]
enum Flow {
    Next,
    Break,
    Continue,
}

struct Scope<'t> {
    template: &'t Template,
    /// Variables, the innermost last. The first is `$`.
    variables: Vec<(String, Value)>,
    calls: usize,
    out: String,
}

/// Renders a template.
pub(super) fn run(template: &Template, value: &Value) -> Result<String, String> {
    let mut scope = Scope {
        template,
        variables: vec![("$".to_owned(), value.clone())],
        calls: 0,
        out: String::new(),
    };
    scope.block(&template.body, value)?;
    Ok(scope.out)
}

impl Scope<'_> {
    /// Evaluates nodes. Variables that they declare end with them.
    fn block(&mut self, nodes: &[Node], dot: &Value) -> Result<Flow, String> {
        let outer = self.variables.len();
        let mut flow = Flow::Next;
        for node in nodes {
            flow = self.node(node, dot)?;
            if flow != Flow::Next {
                break;
            }
        }
        self.variables.truncate(outer);
        Ok(flow)
    }

    fn node(&mut self, node: &Node, dot: &Value) -> Result<Flow, String> {
        match node {
            Node::Text(text) => self.write(text)?,
            Node::Print(pipeline) => {
                let text = printed(&self.pipeline(pipeline, dot)?);
                self.write(&text)?;
            }
            Node::Set { name, declares, value } => {
                let value = self.pipeline(value, dot)?;
                self.set(name, *declares, value)?;
            }
            Node::If {
                condition,
                variable,
                sets_dot,
                then,
                otherwise,
            } => {
                let outer = self.variables.len();
                let value = self.pipeline(condition, dot)?;
                if let Some(name) = variable {
                    self.variables.push((name.clone(), value.clone()));
                }
                let flow = match is_true(&value) {
                    true if *sets_dot => self.block(then, &value),
                    true => self.block(then, dot),
                    false => self.block(otherwise, dot),
                };
                self.variables.truncate(outer);
                return flow;
            }
            Node::Range {
                variables,
                over,
                body,
                otherwise,
            } => return self.range(variables, over, body, otherwise, dot),
            Node::Call(name, argument) => self.call(name, argument.as_ref(), dot)?,
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    fn write(&mut self, text: &str) -> Result<(), String> {
        if self.out.len() + text.len() > OUTPUT_MAX_BYTES {
            return Err("the output is too large".to_owned());
        }
        self.out.push_str(text);
        Ok(())
    }

    fn set(&mut self, name: &str, declares: bool, value: Value) -> Result<(), String> {
        if declares {
            self.variables.push((name.to_owned(), value));
            return Ok(());
        }
        let known = self.variables.iter_mut().rfind(|(known, _)| known == name);
        known.ok_or_else(|| format!("undefined variable {name}"))?.1 = value;
        Ok(())
    }

    fn range(
        &mut self,
        variables: &[String],
        over: &Pipeline,
        body: &[Node],
        otherwise: &[Node],
        dot: &Value,
    ) -> Result<Flow, String> {
        let items: Vec<(Value, Value)> = match self.pipeline(over, dot)? {
            Value::Array(items) => items
                .into_iter()
                .enumerate()
                .map(|(i, item)| (json!(i), item))
                .collect(),
            Value::Object(map) => map.into_iter().map(|(key, item)| (Value::from(key), item)).collect(),
            Value::Null => Vec::new(),
            other => return Err(format!("range can't iterate over {}", printed(&other))),
        };
        if items.is_empty() {
            return self.block(otherwise, dot);
        }
        let outer = self.variables.len();
        for (key, item) in items {
            match variables {
                [] => {}
                [one] => self.variables.push((one.clone(), item.clone())),
                [first, second, ..] => {
                    self.variables.push((first.clone(), key));
                    self.variables.push((second.clone(), item.clone()));
                }
            }
            let flow = self.block(body, &item)?;
            self.variables.truncate(outer);
            if flow == Flow::Break {
                break;
            }
        }
        Ok(Flow::Next)
    }

    fn call(&mut self, name: &str, argument: Option<&Pipeline>, dot: &Value) -> Result<(), String> {
        let template = self.template;
        let body = template.named.get(name);
        let body = body.ok_or_else(|| format!("template {name:?} not defined"))?;
        if self.calls == CALLS_MAX {
            return Err(format!("template {name:?} calls itself again and again"));
        }
        let dot = argument.map_or(Ok(Value::Null), |argument| self.pipeline(argument, dot))?;
        // Variables of the caller are not known in the part.
        let variables = std::mem::replace(&mut self.variables, vec![("$".to_owned(), dot.clone())]);
        self.calls += 1;
        let result = self.block(body, &dot);
        self.calls -= 1;
        self.variables = variables;
        result.map(drop)
    }

    fn pipeline(&self, pipeline: &Pipeline, dot: &Value) -> Result<Value, String> {
        let mut last: Option<Value> = None;
        for command in pipeline {
            last = Some(self.command(command, last, dot)?);
        }
        Ok(last.unwrap_or_default())
    }

    fn command(&self, command: &[Operand], last: Option<Value>, dot: &Value) -> Result<Value, String> {
        let [first, arguments @ ..] = command else {
            return Err("an action has no value".to_owned());
        };
        let Operand::Function(name) = first else {
            if !arguments.is_empty() || last.is_some() {
                return Err("can't give argument to non-function".to_owned());
            }
            return self.operand(first, dot);
        };
        // These two do not evaluate arguments that cannot change the result.
        if name == "and" || name == "or" {
            let mut result = Value::Null;
            for argument in arguments {
                result = self.operand(argument, dot)?;
                if is_true(&result) == (name == "or") {
                    return Ok(result);
                }
            }
            return Ok(last.unwrap_or(result));
        }
        let mut values = arguments
            .iter()
            .map(|argument| self.operand(argument, dot))
            .collect::<Result<Vec<_>, _>>()?;
        values.extend(last);
        call(name, &values)
    }

    fn operand(&self, operand: &Operand, dot: &Value) -> Result<Value, String> {
        match operand {
            Operand::Constant(value) => Ok(value.clone()),
            Operand::Dot(names) => self.field(dot, names),
            Operand::Variable(name, names) => {
                let known = self.variables.iter().rfind(|(known, _)| known == name);
                let (_, value) = known.ok_or_else(|| format!("undefined variable {name}"))?;
                self.field(value, names)
            }
            Operand::Inner(pipeline, names) => self.field(&self.pipeline(pipeline, dot)?, names),
            Operand::Function(name) => call(name, &[]),
        }
    }

    /// Returns a field. One that is missing has no value, unless the template is strict.
    fn field(&self, value: &Value, names: &[String]) -> Result<Value, String> {
        let mut value = value;
        for name in names {
            value = match value {
                Value::Object(map) => match map.get(name) {
                    Some(value) => value,
                    None if self.template.is_strict => return Err(format!("map has no entry for key {name:?}")),
                    None => return Ok(Value::Null),
                },
                Value::Null => return Ok(Value::Null),
                other => return Err(format!("can't evaluate field {name} in {}", printed(other))),
            };
        }
        Ok(value.clone())
    }
}
