//! Splits a template into text and actions, and actions into words.

/// A piece of a template.
#[derive(Debug, PartialEq)]
pub(super) enum Piece<'t> {
    Text(&'t str),
    /// Text between the braces.
    Action(&'t str),
}

/// Splits a template. `{{-` and `-}}` remove the white space beside them.
pub(super) fn pieces(mut text: &str) -> Result<Vec<Piece<'_>>, String> {
    let mut pieces = Vec::new();
    while let Some(start) = text.find("{{") {
        let mut before = &text[..start];
        let mut rest = &text[start + 2..];
        if let Some(trimmed) = rest
            .strip_prefix('-')
            .filter(|rest| rest.starts_with(char::is_whitespace))
        {
            before = before.trim_end();
            rest = trimmed;
        }
        pieces.push(Piece::Text(before));
        let end = end_of_action(rest).ok_or("an action has no closing }}")?;
        let mut action = &rest[..end];
        text = &rest[end + 2..];
        if let Some(trimmed) = action
            .strip_suffix('-')
            .filter(|rest| rest.ends_with(char::is_whitespace))
        {
            action = trimmed;
            text = text.trim_start();
        }
        let action = action.trim();
        if !action.starts_with("/*") {
            pieces.push(Piece::Action(action));
        }
    }
    pieces.push(Piece::Text(text));
    Ok(pieces)
}

/// Returns the position of the `}}` that is in no string or comment.
fn end_of_action(text: &str) -> Option<usize> {
    if text.trim_start().starts_with("/*") {
        let end = text.find("*/")? + 2;
        return Some(end + text[end..].find("}}")?);
    }
    let mut quote = None;
    let mut is_escaped = false;
    for (position, character) in text.char_indices() {
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(open) if character == '\\' && open != '`' => is_escaped = true,
            Some(open) if character == open => quote = None,
            Some(_) => {}
            None if matches!(character, '"' | '`' | '\'') => quote = Some(character),
            None if text[position..].starts_with("}}") => return Some(position),
            None => {}
        }
    }
    None
}

/// A word of an action.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token {
    /// `.a.b` without the dots; empty for the dot alone.
    Fields(Vec<String>),
    /// The same, directly behind a variable or a parenthesis.
    Chained(Vec<String>),
    /// `$x`, with the dollar sign.
    Variable(String),
    Word(String),
    Text(String),
    Number(serde_json::Number),
    Open,
    Close,
    Pipe,
    Comma,
    /// `:=` or `=`.
    Assign(bool),
}

/// Splits an action into words.
pub(super) fn tokens(action: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = action.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, length) = match first {
            '(' => (Token::Open, 1),
            ')' => (Token::Close, 1),
            '|' => (Token::Pipe, 1),
            ',' => (Token::Comma, 1),
            '=' => (Token::Assign(false), 1),
            ':' if rest.starts_with(":=") => (Token::Assign(true), 2),
            '"' => quoted(rest)?,
            '`' => {
                let end = rest[1..].find('`').ok_or("a string has no closing `")?;
                (Token::Text(rest[1..=end].to_owned()), end + 2)
            }
            '\'' => {
                let end = rest[1..].find('\'').ok_or("a character has no closing '")?;
                let character = rest[1..=end].chars().next().unwrap_or_default();
                (Token::Number(u32::from(character).into()), end + 2)
            }
            '.' => {
                let (names, length) = fields(rest);
                (Token::Fields(names), length)
            }
            '$' => {
                let length = 1 + name_length(&rest[1..]);
                (Token::Variable(rest[..length].to_owned()), length)
            }
            '0'..='9' | '-' | '+' => number(rest)?,
            _ => {
                let length = name_length(rest);
                if length == 0 {
                    return Err(format!("unexpected {first:?} in {{{{{action}}}}}"));
                }
                (Token::Word(rest[..length].to_owned()), length)
            }
        };
        tokens.push(token);
        rest = &rest[length..];
        // Fields that follow at once belong to the word before them.
        if !rest.starts_with('.') {
            rest = rest.trim_start();
        } else if matches!(tokens.last(), Some(Token::Variable(_) | Token::Close)) {
            let (names, length) = fields(rest);
            tokens.push(Token::Chained(names));
            rest = rest[length..].trim_start();
        }
    }
    Ok(tokens)
}

fn name_length(text: &str) -> usize {
    text.find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap_or(text.len())
}

fn fields(text: &str) -> (Vec<String>, usize) {
    let (mut names, mut length) = (Vec::new(), 0);
    while text[length..].starts_with('.') {
        let name = name_length(&text[length + 1..]);
        if name > 0 {
            names.push(text[length + 1..length + 1 + name].to_owned());
        }
        length += 1 + name;
    }
    (names, length)
}

fn number(text: &str) -> Result<(Token, usize), String> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+' | '_');
    let length = text.find(|c| !is_part(c)).unwrap_or(text.len());
    let digits = text[..length].replace('_', "");
    let integer = digits.parse::<i64>().ok().map(serde_json::Number::from);
    let number = integer.or_else(|| serde_json::Number::from_f64(digits.parse().ok()?));
    let number = number.ok_or_else(|| format!("{digits:?} is not a number"))?;
    Ok((Token::Number(number), length))
}

/// Reads a string in double quotes, with Go's escapes.
fn quoted(text: &str) -> Result<(Token, usize), String> {
    let mut value = String::new();
    let mut characters = text.char_indices().skip(1);
    while let Some((position, character)) = characters.next() {
        match character {
            '"' => return Ok((Token::Text(value), position + 1)),
            '\\' => {
                let (_, escaped) = characters.next().ok_or("a string ends with a backslash")?;
                let digits = match escaped {
                    'x' => 2,
                    'u' => 4,
                    'U' => 8,
                    _ => 0,
                };
                value.push(match escaped {
                    'n' => '\n',
                    't' => '\t',
                    'r' => '\r',
                    'a' => '\u{7}',
                    'b' => '\u{8}',
                    'f' => '\u{c}',
                    'v' => '\u{b}',
                    _ if digits > 0 => {
                        let code: String = characters.by_ref().take(digits).map(|(_, digit)| digit).collect();
                        let code = u32::from_str_radix(&code, 16).ok().and_then(char::from_u32);
                        code.ok_or_else(|| format!("\\{escaped} needs {digits} hexadecimal digits"))?
                    }
                    other => other,
                });
            }
            other => value.push(other),
        }
    }
    Err("a string has no closing quote".to_owned())
}
