//! Parses the actions of a template.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::vec::IntoIter;

use serde_json::Value;

use super::lex::{Piece, Token, pieces, tokens};
use super::{Node, Operand, Pipeline, Template, functions};

/// Deepest nesting of actions and parentheses.
const DEPTH_MAX: usize = 64;

/// The end of a block.
enum End {
    Text,
    Block,
    /// The rest of `{{else if ...}}` or `{{else with ...}}`; empty for `{{else}}`.
    Else(Vec<Token>),
}

struct Parser<'t> {
    pieces: IntoIter<Piece<'t>>,
    named: BTreeMap<String, Vec<Node>>,
    depth: usize,
}

type Tokens = Peekable<IntoIter<Token>>;

/// Parses a template.
pub(super) fn template(text: &str) -> Result<Template, String> {
    let mut parser = Parser {
        pieces: pieces(text)?.into_iter(),
        named: BTreeMap::new(),
        depth: 0,
    };
    match parser.block()? {
        (body, End::Text) => Ok(Template {
            body,
            named: parser.named,
            is_strict: false,
        }),
        (_, End::Block) => Err("unexpected {{end}}".to_owned()),
        (_, End::Else(_)) => Err("unexpected {{else}}".to_owned()),
    }
}

impl Parser<'_> {
    /// Parses up to the end of the text, `{{end}}` or `{{else}}`.
    fn block(&mut self) -> Result<(Vec<Node>, End), String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("the template is nested more than {DEPTH_MAX} times"));
        }
        let mut nodes = Vec::new();
        let end = loop {
            let action = match self.pieces.next() {
                None => break End::Text,
                Some(Piece::Text("")) => continue,
                Some(Piece::Text(text)) => {
                    nodes.push(Node::Text(text.to_owned()));
                    continue;
                }
                Some(Piece::Action(action)) => tokens(action)?,
            };
            let mut action = action.into_iter().peekable();
            let keyword = match action.peek() {
                Some(Token::Word(word)) => word.clone(),
                _ => String::new(),
            };
            match keyword.as_str() {
                "end" => break End::Block,
                "else" => break End::Else(action.skip(1).collect()),
                "define" | "block" => nodes.extend(self.define(action.skip(1).collect())?),
                "if" | "with" | "range" => nodes.push(self.control(&keyword, action.skip(1).collect())?),
                _ => nodes.push(simple(&keyword, action)?),
            }
        };
        self.depth -= 1;
        Ok((nodes, end))
    }

    /// Parses a named part. `{{block}}` also uses it at once.
    fn define(&mut self, tokens: Vec<Token>) -> Result<Option<Node>, String> {
        let mut tokens = tokens.into_iter().peekable();
        let name = name(&mut tokens)?;
        let (body, End::Block) = self.block()? else {
            return Err(format!("the part {name:?} has no {{{{end}}}}"));
        };
        self.named.insert(name.clone(), body);
        if tokens.peek().is_none() {
            return Ok(None);
        }
        Ok(Some(Node::Call(name, Some(whole(&mut tokens)?))))
    }

    /// Parses `if`, `with` or `range` up to its end.
    fn control(&mut self, keyword: &str, tokens: Vec<Token>) -> Result<Node, String> {
        let mut tokens = tokens.into_iter().peekable();
        let variables = variables(&mut tokens)?;
        let pipeline = whole(&mut tokens)?;
        let unfinished = || format!("{{{{{keyword}}}}} has no {{{{end}}}}");
        let (then, end) = self.block()?;
        let otherwise = match end {
            End::Text => return Err(unfinished()),
            End::Block => Vec::new(),
            End::Else(more) if more.is_empty() => match self.block()? {
                (otherwise, End::Block) => otherwise,
                _ => return Err(unfinished()),
            },
            End::Else(mut more) => {
                let Token::Word(keyword) = more.remove(0) else {
                    return Err("after {{else}} comes `if`, `with` or nothing".to_owned());
                };
                // The inner block takes the common `{{end}}`.
                vec![self.control(&keyword, more)?]
            }
        };
        Ok(match keyword {
            "range" => Node::Range {
                variables,
                over: pipeline,
                body: then,
                otherwise,
            },
            _ => Node::If {
                condition: pipeline,
                variable: variables.into_iter().next(),
                sets_dot: keyword == "with",
                then,
                otherwise,
            },
        })
    }
}

/// Parses an action without a block.
fn simple(keyword: &str, mut tokens: Tokens) -> Result<Node, String> {
    match keyword {
        "break" => return Ok(Node::Break),
        "continue" => return Ok(Node::Continue),
        "template" => {
            tokens.next();
            let name = name(&mut tokens)?;
            let argument = tokens.peek().is_some().then(|| whole(&mut tokens)).transpose()?;
            return Ok(Node::Call(name, argument));
        }
        _ => {}
    }
    let mut ahead = tokens.clone();
    if let (Some(Token::Variable(name)), Some(Token::Assign(declares))) = (ahead.next(), ahead.next()) {
        let value = whole(&mut ahead)?;
        return Ok(Node::Set { name, declares, value });
    }
    Ok(Node::Print(whole(&mut tokens)?))
}

fn name(tokens: &mut Tokens) -> Result<String, String> {
    match tokens.next() {
        Some(Token::Text(name)) => Ok(name),
        _ => Err("a part of a template needs a name in quotes".to_owned()),
    }
}

/// Parses `$x :=` or `$i, $x :=` at the start of a pipeline.
fn variables(tokens: &mut Tokens) -> Result<Vec<String>, String> {
    let mut ahead = tokens.clone();
    let mut names = Vec::new();
    while let Some(Token::Variable(name)) = ahead.next() {
        names.push(name);
        match ahead.next() {
            Some(Token::Comma) if names.len() == 1 => {}
            Some(Token::Assign(_)) => {
                *tokens = ahead;
                return Ok(names);
            }
            Some(Token::Comma) => return Err("at most two variables can be set".to_owned()),
            _ => break,
        }
    }
    Ok(Vec::new())
}

/// Parses a pipeline up to the end of the action.
fn whole(tokens: &mut Tokens) -> Result<Pipeline, String> {
    let pipeline = pipeline(tokens, 0)?;
    match tokens.next() {
        None => Ok(pipeline),
        Some(token) => Err(format!("unexpected {token:?} in an action")),
    }
}

fn pipeline(tokens: &mut Tokens, depth: usize) -> Result<Pipeline, String> {
    if depth > DEPTH_MAX {
        return Err(format!("the template is nested more than {DEPTH_MAX} times"));
    }
    let mut commands = vec![Vec::new()];
    while let Some(token) = tokens.next_if(|token| !matches!(token, Token::Close)) {
        let operand = match token {
            Token::Pipe => {
                commands.push(Vec::new());
                continue;
            }
            Token::Text(text) => Operand::Constant(Value::from(text)),
            Token::Number(number) => Operand::Constant(Value::Number(number)),
            Token::Fields(names) => Operand::Dot(names),
            Token::Variable(name) => Operand::Variable(name, fields(tokens)),
            Token::Open => {
                let inner = pipeline(tokens, depth + 1)?;
                tokens.next().ok_or("a parenthesis is not closed")?;
                Operand::Inner(inner, fields(tokens))
            }
            Token::Word(word) => match word.as_str() {
                "true" | "false" => Operand::Constant(Value::from(word == "true")),
                "nil" => Operand::Constant(Value::Null),
                _ if functions::NAMES.contains(&word.as_str()) => Operand::Function(word),
                _ => return Err(format!("function {word:?} is not defined")),
            },
            token @ (Token::Close | Token::Comma | Token::Assign(_) | Token::Chained(_)) => {
                return Err(format!("unexpected {token:?} in an action"));
            }
        };
        commands.last_mut().expect("it begins with one").push(operand);
    }
    if commands.iter().any(Vec::is_empty) {
        return Err("an action has no value".to_owned());
    }
    Ok(commands)
}

/// Takes the fields that follow a variable or a parenthesis at once.
fn fields(tokens: &mut Tokens) -> Vec<String> {
    match tokens.next_if(|token| matches!(token, Token::Chained(_))) {
        Some(Token::Chained(names)) => names,
        _ => Vec::new(),
    }
}
