//! Command lines with a mistake: tells it in the words of `kubectl`, and chooses the exit code.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, CommandFactory};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::resolve::distance;
use trireme_cli_runtime::{tell, tell_part};

use crate::args::Cli;
use crate::words::Line;

/// Commands of `kubectl`. A script that runs them must find the same exit codes.
const KUBECTLS: [&str; 44] = [
    "annotate",
    "api-resources",
    "api-versions",
    "apply",
    "attach",
    "auth",
    "autoscale",
    "certificate",
    "cluster-info",
    "completion",
    "config",
    "cordon",
    "cp",
    "create",
    "debug",
    "delete",
    "describe",
    "diff",
    "drain",
    "edit",
    "events",
    "exec",
    "explain",
    "expose",
    "get",
    "help",
    "kustomize",
    "label",
    "logs",
    "options",
    "patch",
    "plugin",
    "port-forward",
    "proxy",
    "replace",
    "rollout",
    "run",
    "scale",
    "set",
    "taint",
    "top",
    "uncordon",
    "version",
    "wait",
];

/// Messages of `kubectl` for commands without the arguments that they need.
const WITHOUT_ARGUMENTS: [(&str, &str); 12] = [
    ("attach", "at least 1 argument is required for attach"),
    (
        "auth can-i",
        "you must specify two arguments: verb resource or verb resource/resourceName.",
    ),
    (
        "certificate approve",
        "one or more CSRs must be specified as <name> or -f <filename>",
    ),
    (
        "certificate deny",
        "one or more CSRs must be specified as <name> or -f <filename>",
    ),
    ("cordon", "USAGE: cordon NODE [flags]"),
    ("cp", "source and destination are required"),
    ("drain", "USAGE: drain NODE [flags]"),
    ("exec", "pod, type/name or --filename must be specified"),
    (
        "explain",
        "You must specify the type of resource to explain. Use \"trireme api-resources\" for a complete list of supported \
         resources.",
    ),
    (
        "logs",
        "expected 'logs [-f] [-p] (POD | TYPE/NAME) [-c CONTAINER]'.\nPOD or TYPE/NAME is a required argument for the logs \
         command",
    ),
    (
        "port-forward",
        "TYPE/NAME and list of ports are required for port-forward",
    ),
    ("uncordon", "USAGE: uncordon NODE [flags]"),
];

/// Largest edit distance between a mistyped command and a suggested one.
const TYPING_ERRORS_MAX: usize = 2;

/// Exit code of `kubectl` after a failure.
const FAILED: u8 = 1;

/// Exit code of `diff` after a failure, because 1 means that there are differences.
const DIFF_FAILED: u8 = 2;

/// Returns the exit code for a failure of a command. `path` has the names of the command and its subcommands.
pub(crate) fn exit_code(path: &[&str], exit: Exit) -> u8 {
    match path {
        ["diff", ..] => DIFF_FAILED,
        _ if is_kubectls(path) => FAILED,
        _ => exit as u8,
    }
}

/// Returns true for a command that `kubectl` has, too.
fn is_kubectls(path: &[&str]) -> bool {
    match path {
        ["auth", verb, ..] => ["can-i", "reconcile", "whoami"].contains(verb),
        ["config", "check", ..] | [] => false,
        ["debug", verb, ..] => *verb == "pod",
        [verb, ..] => KUBECTLS.contains(verb),
    }
}

/// Prints the failures that end this program, as text or as JSON.
pub(crate) fn tell(failures: &[Failure]) {
    let words: Vec<OsString> = std::env::args_os().collect();
    if wants_json(&line_of(&words, &Cli::command())) {
        return failures.iter().for_each(|failure| tell!("{}", failure.to_json()));
    }
    for (position, failure) in failures.iter().enumerate() {
        tell!("{}", failure.line());
        let help = failure.help_line();
        // Print the same remedy only once, after the last failure that it is for.
        if failures.get(position + 1).is_none_or(|next| next.help_line() != help) {
            tell!("{help}");
        }
    }
}

/// Returns true if errors are for a program. Scripts for `kubectl` expect text, also with `-o json`.
fn wants_json(line: &Line<'_>) -> bool {
    let is_json = |option: &str| line.value(option) == Some("json");
    match line.path.as_slice() {
        // `install` and `up` read the last lines of these.
        ["server" | "agent"] => false,
        path => is_json("log_format") || (is_json("output") && !is_kubectls(path)),
    }
}

/// Returns the names of the command and its subcommands.
pub(crate) fn path_of(matches: &ArgMatches) -> Vec<String> {
    let mut path = Vec::new();
    let mut innermost = matches;
    while let Some((name, inner)) = innermost.subcommand() {
        path.push(name.to_owned());
        innermost = inner;
    }
    path
}

/// Ends this program because the command line asks for help or has a mistake.
pub(crate) fn end(error: &clap::Error, words: &[OsString], root: &Command) -> ! {
    let line = line_of(words, root);
    let path = line.path.as_slice();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => error.exit(),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            let help = help_of(path, root);
            if path.is_empty() {
                print!("{help}");
                std::process::exit(0);
            }
            // A script that forgets the verb must fail, as with `kubectl`.
            tell_part!("{help}");
            std::process::exit(exit_code(path, Exit::Usage).into());
        }
        _ => {
            tell(&[explain(error, &line)]);
            let is_known = !path.is_empty();
            let code = if is_known { exit_code(path, Exit::Usage) } else { FAILED };
            std::process::exit(code.into());
        }
    }
}

/// Returns the help of a command.
fn help_of(path: &[&str], root: &Command) -> String {
    let line = ["trireme"].iter().chain(path).chain(&["--help"]);
    let asked = root.clone().try_get_matches_from(line);
    asked.err().map(|help| help.render().to_string()).unwrap_or_default()
}

/// Reads the words of a line, as far as they are known.
fn line_of<'c>(words: &[OsString], root: &'c Command) -> Line<'c> {
    let mut line = Line::new(root);
    for word in words.iter().skip(1) {
        line.push(&word.to_string_lossy());
    }
    line
}

/// Returns the texts of a context of clap's error.
fn texts(error: &clap::Error, kind: ContextKind) -> Vec<String> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => vec![text.clone()],
        Some(ContextValue::Strings(texts)) => texts.clone(),
        _ => Vec::new(),
    }
}

/// Returns the commands that differ least from a mistyped one.
fn similar_commands(typed: &str, parent: &Command) -> Vec<String> {
    let commands = parent.get_subcommands().filter(|command| !command.is_hide_set());
    let near = commands.map(|command| (distance(typed, command.get_name()), command.get_name()));
    let near: Vec<(usize, &str)> = near.filter(|(errors, _)| *errors <= TYPING_ERRORS_MAX).collect();
    let least = near.iter().map(|(errors, _)| *errors).min();
    let nearest = near.into_iter().filter(|(errors, _)| Some(*errors) == least);
    nearest.map(|(_, name)| name.to_owned()).collect()
}

fn explain(error: &clap::Error, line: &Line<'_>) -> Failure {
    let path = line.path.as_slice();
    let text = |kind| texts(error, kind).into_iter().next().unwrap_or_default();
    let command = [&["trireme"][..], path].concat().join(" ");
    let with_usage = |message: String| Failure::usage(format!("{message}\nSee '{command} --help' for usage."));
    let with_examples =
        |message: String| Failure::usage(format!("{message}\nSee '{command} -h' for help and examples"));
    let argument = text(ContextKind::InvalidArg);
    // `--image <IMAGE>` is the option `--image`.
    let option = argument.split([' ', '=', '[']).next().unwrap_or_default().to_owned();
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let typed = text(ContextKind::InvalidSubcommand);
            let similar = similar_commands(&typed, line.command);
            let mut message = format!("unknown command {typed:?} for {command:?}");
            if !similar.is_empty() {
                message.push_str(&format!("\n\nDid you mean this?\n\t{}\n", similar.join("\n\t")));
            }
            Failure::usage(message)
        }
        ErrorKind::UnknownArgument if option.starts_with('-') => {
            let failure = match option.strip_prefix("--") {
                Some(_) => with_usage(format!("unknown flag: {option}")),
                None => with_usage(format!(
                    "unknown shorthand flag: '{}' in {option}",
                    option.trim_start_matches('-')
                )),
            };
            match text(ContextKind::SuggestedArg) {
                similar if similar.is_empty() => failure,
                similar => failure.help(format!("did you mean {similar}?")),
            }
        }
        ErrorKind::UnknownArgument if path.first() == Some(&"create") => {
            with_examples(format!("exactly one NAME is required, got {}", line.positional.len()))
        }
        ErrorKind::UnknownArgument if path == ["exec"] => with_examples(
            "exec [POD] [COMMAND] is not supported anymore. Use exec [POD] -- [COMMAND] instead".to_owned(),
        ),
        ErrorKind::UnknownArgument | ErrorKind::TooManyValues => {
            with_examples(format!("unexpected argument {argument:?}"))
        }
        ErrorKind::MissingRequiredArgument => {
            let missing = texts(error, ContextKind::InvalidArg);
            let options: Vec<&str> = missing
                .iter()
                .filter_map(|argument| argument.strip_prefix("--")?.split([' ', '=', '[']).next())
                .collect();
            if !options.is_empty() {
                let options: Vec<String> = options.iter().map(|option| format!("{option:?}")).collect();
                return Failure::usage(format!("required flag(s) {} not set", options.join(", ")));
            }
            if missing == ["<NAME>"] {
                return with_examples("exactly one NAME is required, got 0".to_owned());
            }
            if path == ["exec"] && !line.positional.is_empty() {
                return Failure::usage("you must specify at least one command for the container");
            }
            let known = WITHOUT_ARGUMENTS.iter().find(|(known, _)| *known == path.join(" "));
            if let Some((_, message)) = known {
                return with_examples((*message).to_owned());
            }
            with_examples(format!("{} must be given", missing.join(" and ")))
        }
        ErrorKind::InvalidValue if text(ContextKind::InvalidValue).is_empty() => {
            with_usage(format!("flag needs an argument: {option}"))
        }
        ErrorKind::InvalidValue => {
            let valid = texts(error, ContextKind::ValidValue).join(", ");
            let value = text(ContextKind::InvalidValue);
            with_usage(format!(
                "invalid argument {value:?} for {option:?} flag: must be one of {valid}"
            ))
        }
        ErrorKind::ValueValidation => {
            let reason = std::error::Error::source(error)
                .map(ToString::to_string)
                .unwrap_or_default();
            // The format says everything itself.
            if option == "--output" {
                return Failure::usage(reason);
            }
            let value = text(ContextKind::InvalidValue);
            with_usage(format!("invalid argument {value:?} for {option:?} flag: {reason}"))
        }
        _ => {
            let whole = error.to_string();
            let first = whole.lines().next().unwrap_or_default();
            with_usage(first.trim_start_matches("error: ").to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_json_only_for_programs_that_ask() {
        for (line, expected) in [
            ("trireme cluster status -o json", true),
            ("trireme get pods --log-format=json", true),
            ("trireme get pods -o json", false),
            ("trireme cluster status", false),
            ("trireme exec a -- b --log-format json", false),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(wants_json(&line_of(&words, &Cli::command())), expected, "{line}");
        }
    }

    #[test]
    fn a_command_without_a_verb_gets_help() {
        let help = |path: &[&str]| help_of(path, &Cli::command());
        assert!(help(&[]).contains("Usage: trireme "));
        assert!(help(&["create", "secret"]).contains("Usage: trireme create secret "));
    }

    #[test]
    fn mistakes_are_told_as_by_kubectl() {
        for (line, expected) in [
            (
                "get pods --sail",
                "error: unknown flag: --sail\nSee 'trireme get --help' for usage.",
            ),
            (
                "get pods -z",
                "error: unknown shorthand flag: 'z' in -z\nSee 'trireme get --help' for usage.",
            ),
            (
                "gte pods",
                "error: unknown command \"gte\" for \"trireme\"\n\nDid you mean this?\n\tget\n",
            ),
            (
                "exec a",
                "error: you must specify at least one command for the container",
            ),
            (
                "get pods -n",
                "error: flag needs an argument: --namespace\nSee 'trireme get --help' for usage.",
            ),
            ("create deployment", "error: required flag(s) \"image\" not set"),
            (
                "create namespace a b",
                "error: exactly one NAME is required, got 2\nSee 'trireme create namespace -h' for help and examples",
            ),
            (
                "create namespace",
                "error: exactly one NAME is required, got 0\nSee 'trireme create namespace -h' for help and examples",
            ),
            (
                "get pods -o x",
                "error: unable to match a printer suitable for the output format \"x\", allowed formats are: \
                 custom-columns,custom-columns-file,go-template,go-template-file,json,jsonpath,jsonpath-as-json,\
                 jsonpath-file,manifest,name,template,templatefile,wide,yaml",
            ),
        ] {
            let words: Vec<OsString> = std::iter::once("trireme")
                .chain(line.split(' '))
                .map(OsString::from)
                .collect();
            let root = Cli::command();
            let error = Cli::command()
                .try_get_matches_from(&words)
                .expect_err("it has a mistake");
            assert_eq!(explain(&error, &line_of(&words, &root)).line(), expected);
        }
    }

    #[test]
    fn commands_of_kubectl_end_like_there() {
        for (path, expected) in [
            (&["get"][..], 1),
            (&["diff"], 2),
            (&["debug", "pod"], 1),
            (&["debug", "log"], 4),
            (&["auth", "can-i"], 1),
            (&["auth", "who-can"], 4),
            (&["token", "revoke"], 4),
        ] {
            assert_eq!(exit_code(path, Exit::NotFound), expected, "{path:?}");
        }
        let root = Cli::command();
        for verb in KUBECTLS.iter().filter(|verb| **verb != "help") {
            assert!(root.find_subcommand(verb).is_some(), "{verb}");
        }
    }
}
