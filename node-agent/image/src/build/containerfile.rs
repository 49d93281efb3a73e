//! Parses a Containerfile: statements, words and variables.
//!
//! A statement is parsed when it is executed, because its variables can come from the base image.

use super::problem::{Problem, problem};
use std::collections::BTreeMap;

/// Variables of `ARG` and `ENV`.
pub(super) type Variables = BTreeMap<String, String>;

/// One statement: a keyword and the rest of its lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statement {
    /// Number of its first line, from 1.
    pub(super) line: usize,
    /// In upper case.
    pub(super) keyword: String,
    pub(super) arguments: String,
}

impl std::fmt::Display for Statement {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.keyword, self.arguments)
    }
}

/// A parsed statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Instruction {
    /// Starts an image.
    From { base: Base, stage: Option<String> },
    /// Copies files into the image.
    Copy(Copy),
    /// Runs a command in the image.
    Run(Command),
    /// Sets environment variables of containers.
    Env(Vec<(String, String)>),
    /// Declares a variable of the build, with its default.
    Arg { name: String, default: Option<String> },
    /// Adds labels.
    Label(Vec<(String, String)>),
    /// Sets the program of containers.
    Entrypoint(Command),
    /// Sets the arguments of the program, or the whole command.
    Cmd(Command),
    /// Sets the working directory.
    Workdir(String),
    /// Sets the user.
    User(String),
    /// Documents ports.
    Expose(Vec<String>),
    /// Documents directories for volumes.
    Volume(Vec<String>),
    /// Sets the signal that ends containers.
    StopSignal(String),
    /// Has no effect in Kubernetes. The text says why.
    Ignored(&'static str),
}

/// The files that an image starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Base {
    /// None.
    Scratch,
    /// These packages of the machine's Debian or Ubuntu sources.
    DebianPackages(Vec<String>),
    /// An earlier stage, an archive, or an image's name.
    Image(String),
}

/// Arguments of `COPY`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Copy {
    pub(super) sources: Vec<String>,
    pub(super) target: String,
    /// Stage or image that has the sources, instead of the folder.
    pub(super) from: Option<String>,
    /// `user[:group]`.
    pub(super) owner: Option<String>,
    pub(super) mode: Option<u32>,
}

/// A command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// Program and arguments.
    Words(Vec<String>),
    /// Text for a shell.
    Shell(String),
}

impl Command {
    /// Returns program and arguments.
    pub(super) fn into_words(self) -> Vec<String> {
        match self {
            Self::Words(words) => words,
            Self::Shell(text) => vec!["/bin/sh".to_owned(), "-c".to_owned(), text],
        }
    }
}

/// Splits a file into statements.
///
/// # Errors
/// Fails with the number of the line that is not a statement.
pub(super) fn statements(text: &str) -> Result<Vec<Statement>, (usize, Problem)> {
    let mut statements = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (index, line) in text.lines().enumerate() {
        let trimmed = line.trim();
        // Comments and empty lines can also stand between the lines of a statement.
        if trimmed.is_empty() || trimmed.starts_with('#') {
            continue;
        }
        let (start, mut collected) = open.take().unwrap_or_else(|| (index + 1, String::new()));
        match line.trim_end().strip_suffix('\\') {
            Some(beginning) => {
                collected.push_str(beginning);
                open = Some((start, collected));
            }
            None => {
                collected.push_str(line);
                statements.push(statement(start, &collected)?);
            }
        }
    }
    if let Some((start, collected)) = open {
        statements.push(statement(start, &collected)?);
    }
    Ok(statements)
}

fn statement(line: usize, text: &str) -> Result<Statement, (usize, Problem)> {
    let text = text.trim();
    let (keyword, arguments) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    if arguments.trim().is_empty() {
        return Err((line, problem(format!("{keyword} has no arguments"))));
    }
    Ok(Statement {
        line,
        keyword: keyword.to_ascii_uppercase(),
        arguments: arguments.trim().to_owned(),
    })
}

impl Instruction {
    /// Parses a statement.
    pub(super) fn parse(statement: &Statement, variables: &Variables) -> Result<Self, Problem> {
        let text = statement.arguments.as_str();
        if text.starts_with("<<") {
            return Err(problem("texts with << are not supported; join the lines with && \\"));
        }
        Ok(match statement.keyword.as_str() {
            "FROM" => from(text, variables)?,
            "COPY" => Self::Copy(copy(text, variables)?),
            "ADD" => {
                let copy = copy(text, variables)?;
                let special = |source: &&String| source.contains("://") || is_archive(source);
                if let Some(source) = copy.sources.iter().find(special) {
                    return Err(problem(format!(
                        "ADD does not download or unpack; put the files of {source} into the folder and use COPY"
                    )));
                }
                Self::Copy(copy)
            }
            "RUN" => Self::Run(command(run_flags(text)?)),
            "ENV" => Self::Env(pairs(text, variables)?),
            "ARG" => {
                let (name, default) = match text.split_once('=') {
                    Some((name, default)) => (name, Some(expand(default, variables)?)),
                    None => (text, None),
                };
                Self::Arg {
                    name: name.to_owned(),
                    default,
                }
            }
            "LABEL" => Self::Label(pairs(text, variables)?),
            "ENTRYPOINT" => Self::Entrypoint(command(text)),
            "CMD" => Self::Cmd(command(text)),
            "WORKDIR" => Self::Workdir(expand(text, variables)?),
            "USER" => Self::User(expand(text, variables)?),
            "EXPOSE" => Self::Expose(expanded_words(text, variables)?),
            "VOLUME" => Self::Volume(match json_words(text) {
                Some(words) => words,
                None => expanded_words(text, variables)?,
            }),
            "STOPSIGNAL" => Self::StopSignal(expand(text, variables)?),
            "HEALTHCHECK" => Self::Ignored("Kubernetes uses the probes of the pod instead"),
            "MAINTAINER" => Self::Ignored("it is obsolete; use LABEL"),
            "SHELL" | "ONBUILD" => {
                return Err(problem(format!("{} is not supported", statement.keyword)));
            }
            other => {
                return Err(problem(format!(
                    "unknown instruction {other}; known are FROM, COPY, RUN, ENV, ARG, LABEL, ENTRYPOINT, CMD, WORKDIR, USER, \
                     EXPOSE, VOLUME and STOPSIGNAL"
                )));
            }
        })
    }
}

fn is_archive(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    [".tar", ".tar.gz", ".tgz", ".tar.xz", ".tar.bz2", ".tar.zst"]
        .iter()
        .any(|ending| name.ends_with(ending))
}

fn from(text: &str, variables: &Variables) -> Result<Instruction, Problem> {
    let mut words = expanded_words(text, variables)?;
    if let Some(platform) = words.first().and_then(|word| word.strip_prefix("--platform=")) {
        let own = format!("linux/{}", crate::oci_architecture());
        // `BUILDPLATFORM` and its like are empty here and mean this machine.
        if !platform.is_empty() && platform != own {
            return Err(problem(format!("cannot build for {platform}: this machine is {own}")));
        }
        words.remove(0);
    }
    let mut stage = None;
    if let [.., keyword, name] = words.as_slice()
        && keyword.eq_ignore_ascii_case("AS")
    {
        stage = Some(name.to_ascii_lowercase());
        words.truncate(words.len() - 2);
    }
    let base = match words.as_slice() {
        [name] if name == "scratch" => Base::Scratch,
        [name, packages @ ..] if name == "debian-packages" => {
            if packages.is_empty() {
                return Err(problem("name the packages, such as: FROM debian-packages redis-server"));
            }
            Base::DebianPackages(packages.to_vec())
        }
        [name] if !name.is_empty() => Base::Image(name.clone()),
        _ => return Err(problem("FROM takes one image, and then AS with a name for it")),
    };
    Ok(Instruction::From { base, stage })
}

fn copy(text: &str, variables: &Variables) -> Result<Copy, Problem> {
    let mut copy = Copy::default();
    let mut rest = text;
    while let Some(flag) = rest.strip_prefix("--") {
        let (flag, after) = flag.split_once(char::is_whitespace).unwrap_or((flag, ""));
        rest = after.trim_start();
        let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
        let value = expand(value, variables)?;
        match name {
            "from" => copy.from = Some(value),
            "chown" => copy.owner = Some(value),
            "chmod" => {
                let mode = u32::from_str_radix(&value, 8).ok().filter(|mode| *mode <= 0o7777);
                copy.mode = Some(mode.ok_or_else(|| problem(format!("--chmod={value} is not an octal number")))?);
            }
            // It makes no difference here: each COPY is a layer of its own.
            "link" => {}
            _ => {
                return Err(problem(format!(
                    "--{name} is not supported; known are --from, --chown and --chmod"
                )));
            }
        }
    }
    let mut words = match json_words(rest) {
        Some(words) => words,
        None => expanded_words(rest, variables)?,
    };
    copy.target = words.pop().unwrap_or_default();
    copy.sources = words;
    if copy.sources.is_empty() {
        return Err(problem("COPY takes at least a source and a target"));
    }
    Ok(copy)
}

/// Drops flags of `RUN` that only make a build faster.
fn run_flags(mut text: &str) -> Result<&str, Problem> {
    while let Some(flag) = text.strip_prefix("--") {
        let (flag, rest) = flag.split_once(char::is_whitespace).unwrap_or((flag, ""));
        if !(flag.starts_with("mount=") && flag.contains("type=cache")) {
            return Err(problem(format!("--{flag} is not supported")));
        }
        text = rest.trim_start();
    }
    Ok(text)
}

fn command(text: &str) -> Command {
    match json_words(text) {
        Some(words) => Command::Words(words),
        None => Command::Shell(text.to_owned()),
    }
}

fn json_words(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok()
}

/// Parses `NAME=value NAME="a value"`, and the old form `NAME a value`.
fn pairs(text: &str, variables: &Variables) -> Result<Vec<(String, String)>, Problem> {
    let words = words(text)?;
    if words.first().is_some_and(|word| !word.contains('=')) {
        let (name, value) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        if value.is_empty() {
            return Err(problem(format!("{name} has no value; write {name}=VALUE")));
        }
        return Ok(vec![(name.to_owned(), expand(value.trim(), variables)?)]);
    }
    let pair = |word: &String| match word.split_once('=') {
        Some((name, value)) => Ok((expand(name, variables)?, expand(value, variables)?)),
        None => Err(problem(format!("{word} has no value; write {word}=VALUE"))),
    };
    words.iter().map(pair).collect()
}

fn expanded_words(text: &str, variables: &Variables) -> Result<Vec<String>, Problem> {
    words(text)?.iter().map(|word| expand(word, variables)).collect()
}

/// Splits at white space outside of quotes. Quotes and backslashes stay, for [`expand`].
fn words(text: &str) -> Result<Vec<String>, Problem> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', None | Some('"')) => {
                word.push(character);
                word.extend(characters.next());
                continue;
            }
            ('\'' | '"', None) => quote = Some(character),
            (_, Some(open)) if character == open => quote = None,
            _ => {}
        }
        if quote.is_none() && character.is_whitespace() {
            if !word.is_empty() {
                words.push(std::mem::take(&mut word));
            }
        } else {
            word.push(character);
        }
    }
    if let Some(open) = quote {
        return Err(problem(format!("a quotation mark {open} is not closed")));
    }
    if !word.is_empty() {
        words.push(word);
    }
    Ok(words)
}

/// Removes quotes and backslashes, and replaces `$NAME`, `${NAME}`, `${NAME:-default}` and `${NAME:+other}`.
fn expand(word: &str, variables: &Variables) -> Result<String, Problem> {
    let (mut result, mut quote) = (String::new(), None);
    let mut rest = word;
    while let Some(character) = rest.chars().next() {
        rest = &rest[character.len_utf8()..];
        match (character, quote) {
            ('\\', None | Some('"')) => {
                if let Some(escaped) = rest.chars().next() {
                    result.push(escaped);
                    rest = &rest[escaped.len_utf8()..];
                }
            }
            ('\'' | '"', None) => quote = Some(character),
            (_, Some(open)) if character == open => quote = None,
            ('$', None | Some('"')) => {
                let (value, after) = variable(rest, variables)?;
                result.push_str(&value);
                rest = after;
            }
            _ => result.push(character),
        }
    }
    Ok(result)
}

/// Returns the value of the variable after a `$`, and what follows it.
fn variable<'a>(text: &'a str, variables: &Variables) -> Result<(String, &'a str), Problem> {
    let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let value_of = |name: &str| variables.get(name).cloned().unwrap_or_default();
    let Some(inner) = text.strip_prefix('{') else {
        let (name, rest) = text.split_at(text.find(|character| !is_name(character)).unwrap_or(text.len()));
        return Ok(if name.is_empty() {
            ("$".to_owned(), text)
        } else {
            (value_of(name), rest)
        });
    };
    let closed = inner.split_once('}');
    let (inner, rest) = closed.ok_or_else(|| problem(format!("${{{inner} has no closing brace")))?;
    let (name, modifier) = inner.split_at(inner.find(|character| !is_name(character)).unwrap_or(inner.len()));
    let value = value_of(name);
    let value = if modifier.is_empty() {
        value
    } else if let Some(default) = modifier.strip_prefix(":-") {
        if value.is_empty() {
            expand(default, variables)?
        } else {
            value
        }
    } else if let Some(other) = modifier.strip_prefix(":+") {
        if value.is_empty() {
            value
        } else {
            expand(other, variables)?
        }
    } else {
        return Err(problem(format!(
            "${{{inner}}} is not supported; known are ${{A:-b}} and ${{A:+b}}"
        )));
    };
    Ok((value, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Instruction, String> {
        let variables = Variables::from([("A".to_owned(), "one two".to_owned()), ("E".to_owned(), String::new())]);
        let statements = statements(text).map_err(|(_, problem)| problem.to_string())?;
        Instruction::parse(&statements[0], &variables).map_err(|problem| problem.to_string())
    }

    fn texts(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn statements_span_lines_and_skip_comments() {
        let text = "# syntax=docker/dockerfile:1\n\nfrom scratch\nRUN a && \\\n  # why\n\n  b\nCMD [\"x\"]";
        let found: Vec<(usize, String)> = statements(text)
            .unwrap()
            .iter()
            .map(|statement| (statement.line, statement.to_string()))
            .collect();
        let expected = [(3, "FROM scratch"), (4, "RUN a &&   b"), (8, "CMD [\"x\"]")];
        assert_eq!(found, expected.map(|(line, text)| (line, text.to_owned())));
        assert_eq!(statements("\nCMD").unwrap_err().0, 2);
    }

    #[test]
    fn variables_and_quotes_are_replaced() {
        for (text, expected) in [
            ("$A", "one two"),
            ("x${A}y", "xone twoy"),
            ("'$A'", "$A"),
            ("\"$A\"", "one two"),
            ("\\$A", "$A"),
            ("${E:-b}${A:-b}${A:+c}${E:+c}", "bone twoc"),
            ("$UNSET-", "-"),
            ("5$", "5$"),
        ] {
            let user = parsed(&format!("USER {text}"));
            assert_eq!(user, Ok(Instruction::User(expected.to_owned())), "{text}");
        }
        for (text, words) in [("USER ${A", "no closing brace"), ("USER ${A#x}", "not supported")] {
            assert!(parsed(text).unwrap_err().contains(words), "{text}");
        }
    }

    #[test]
    fn pairs_have_two_forms() {
        let pairs = |list: &[(&str, &str)]| {
            let owned = list
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            Ok(Instruction::Env(owned.collect()))
        };
        assert_eq!(
            parsed("ENV X=1 Y='a b' Z=$A"),
            pairs(&[("X", "1"), ("Y", "a b"), ("Z", "one two")])
        );
        assert_eq!(parsed("ENV X a b"), pairs(&[("X", "a b")]));
        assert!(parsed("ENV X=1 Y").unwrap_err().contains("write Y=VALUE"));
    }

    #[test]
    fn bases_are_recognised() {
        let from = |base, stage: Option<&str>| {
            let stage = stage.map(str::to_owned);
            Ok(Instruction::From { base, stage })
        };
        assert_eq!(parsed("FROM scratch"), from(Base::Scratch, None));
        let image = Base::Image("golang:1".to_owned());
        assert_eq!(parsed("FROM golang:1 AS Build"), from(image, Some("build")));
        let packages = Base::DebianPackages(texts(&["redis-server", "tzdata"]));
        assert_eq!(parsed("FROM debian-packages redis-server tzdata"), from(packages, None));
        assert!(
            parsed("FROM debian-packages")
                .unwrap_err()
                .contains("name the packages")
        );
        assert!(
            parsed("FROM --platform=linux/s390x x")
                .unwrap_err()
                .contains("cannot build for linux/s390x")
        );
        assert!(parsed("FROM a b").is_err());
    }

    #[test]
    fn copies_have_flags() {
        let expected = Copy {
            sources: texts(&["a", "b"]),
            target: "/c/".to_owned(),
            from: Some("build".to_owned()),
            owner: Some("999".to_owned()),
            mode: Some(0o750),
        };
        let text = "COPY --from=build --chown=999 --chmod=750 --link a b /c/";
        assert_eq!(parsed(text), Ok(Instruction::Copy(expected)));
        let spaces = Copy {
            sources: texts(&["a b"]),
            target: "c".to_owned(),
            ..Copy::default()
        };
        assert_eq!(parsed("COPY [\"a b\", \"c\"]"), Ok(Instruction::Copy(spaces)));
        for (text, words) in [
            ("COPY a", "at least a source and a target"),
            ("COPY --chmod=u+x a b", "not an octal number"),
            ("COPY --exclude=x a b", "--exclude is not supported"),
            ("ADD https://a.b/c /c", "use COPY"),
            ("ADD app.tgz /", "use COPY"),
            ("COPIE a b", "unknown instruction COPIE"),
            ("RUN <<EOF", "not supported"),
            ("RUN --mount=type=secret,id=x a", "not supported"),
        ] {
            assert!(parsed(text).unwrap_err().contains(words), "{text}");
        }
    }

    #[test]
    fn commands_are_words_or_a_text_for_the_shell() {
        let words = Command::Words(texts(&["redis-server", "--port", "0"]));
        assert_eq!(
            parsed("CMD [\"redis-server\", \"--port\", \"0\"]"),
            Ok(Instruction::Cmd(words))
        );
        let shell = Command::Shell("echo $HOME".to_owned());
        assert_eq!(parsed("CMD echo $HOME"), Ok(Instruction::Cmd(shell.clone())));
        assert_eq!(shell.into_words(), ["/bin/sh", "-c", "echo $HOME"]);
        let run = Command::Shell("make".to_owned());
        assert_eq!(
            parsed("RUN --mount=type=cache,target=/x make"),
            Ok(Instruction::Run(run))
        );
    }
}
