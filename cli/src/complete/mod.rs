//! Completes command lines. Commands and options come from clap's description of them, and names from the cluster, the
//! kubeconfig file and folders.

mod files;
mod names;

use clap::{Arg, Command, ValueHint};

pub(crate) use self::names::candidates;
use crate::words::Line;

/// A possible end of the line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    pub(crate) value: String,
    pub(crate) help: String,
}

impl Candidate {
    fn new(value: impl Into<String>) -> Self {
        Self {
            value: value.into(),
            help: String::new(),
        }
    }
}

/// Kind of completion for the last word of a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Wanted {
    Nothing,
    Words(Vec<Candidate>),
    /// Types of objects, followed by this text.
    Types(&'static str),
    /// Names of objects of a type, followed by this text.
    Names(String, &'static str),
    /// Containers of a pod.
    Containers(String),
    /// Names of a list in the kubeconfig file, such as `contexts`.
    Kubeconfig(&'static str),
    Files,
}

/// The last word, split into a beginning that stays and a part to complete.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Last {
    pub(crate) fixed: String,
    pub(crate) open: String,
    pub(crate) wanted: Wanted,
}

/// Output formats that need no template, and the beginnings of those that do.
const FORMATS: [&str; 8] = [
    "custom-columns=",
    "go-template=",
    "json",
    "jsonpath=",
    "manifest",
    "name",
    "wide",
    "yaml",
];

/// Conditions to wait for.
const CONDITIONS: [&str; 7] = [
    "condition=Available",
    "condition=Complete",
    "condition=Failed",
    "condition=Ready",
    "create",
    "delete",
    "jsonpath=",
];

const API_VERBS: [&str; 8] = [
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

fn words(words: &[&str]) -> Wanted {
    Wanted::Words(words.iter().map(|word| Candidate::new(*word)).collect())
}

/// Splits a line into words as a shell does, without expansions. The last word may be empty.
pub(crate) fn split(line: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    let (mut quote, mut is_escaped, mut is_between) = (None, false, false);
    for character in line.chars() {
        if is_between && !character.is_whitespace() {
            all.push(String::new());
        }
        is_between = quote.is_none() && !is_escaped && character.is_whitespace();
        let last = all.last_mut().expect("it begins with one");
        match (character, quote) {
            _ if is_escaped => {
                last.push(character);
                is_escaped = false;
            }
            ('\\', quote) if quote != Some('\'') => is_escaped = true,
            ('"' | '\'', None) => quote = Some(character),
            (character, Some(open)) if character == open => quote = None,
            _ if !is_between => last.push(character),
            _ => {}
        }
    }
    if is_between {
        all.push(String::new());
    }
    all
}

/// Returns the line before the last word, and what that word can be. `words` begin after the program's name.
pub(crate) fn analyse<'c>(root: &'c Command, words: &[String]) -> (Line<'c>, Last) {
    let mut line = Line::new(root);
    let Some((last, before)) = words.split_last() else {
        let last = Last {
            fixed: String::new(),
            open: String::new(),
            wanted: Wanted::Nothing,
        };
        return (line, last);
    };
    before.iter().for_each(|word| line.push(word));
    let last = last_word(&line, last);
    (line, last)
}

fn last_word(line: &Line<'_>, last: &str) -> Last {
    let whole = |wanted| Last {
        fixed: String::new(),
        open: last.to_owned(),
        wanted,
    };
    if let Some(option) = line.pending {
        return of_value(line, option, "", last);
    }
    if line.is_escaped {
        return whole(Wanted::Nothing);
    }
    if let Some((option, value)) = last.strip_prefix("--").and_then(|option| option.split_once('='))
        && let Some(found) = line.long(option)
    {
        return of_value(line, found, &format!("--{option}="), value);
    }
    if last.starts_with('-') {
        return whole(Wanted::Words(options(line)));
    }
    let commands = line.command.get_subcommands().filter(|inner| !inner.is_hide_set());
    let commands: Vec<Candidate> = commands
        .map(|inner| Candidate {
            value: inner.get_name().to_owned(),
            help: inner.get_about().map(ToString::to_string).unwrap_or_default(),
        })
        .collect();
    if !commands.is_empty() && line.positional.is_empty() {
        return whole(Wanted::Words(commands));
    }
    of_argument(line, last)
}

fn options(line: &Line<'_>) -> Vec<Candidate> {
    // Help leaves out the options that every command has.
    let is_shown = |option: &&Arg| !option.is_hide_set() || option.is_global_set();
    let options = line.known_options().filter(is_shown);
    let candidate = |option: &Arg| {
        Some(Candidate {
            value: format!("--{}", option.get_long()?),
            help: option.get_help().map(ToString::to_string).unwrap_or_default(),
        })
    };
    let help = Candidate {
        value: "--help".to_owned(),
        help: "Print help".to_owned(),
    };
    options.filter_map(candidate).chain([help]).collect()
}

/// Returns what the value of an option can be.
fn of_value(line: &Line<'_>, option: &Arg, fixed: &str, open: &str) -> Last {
    let wanted = match option.get_id().as_str() {
        "namespace" => Wanted::Names("namespaces".to_owned(), ""),
        "context" => Wanted::Kubeconfig("contexts"),
        "cluster" => Wanted::Kubeconfig("clusters"),
        "user" if line.path.first() == Some(&"config") => Wanted::Kubeconfig("users"),
        "container" | "containers" => match line.positional.first() {
            Some(pod) => Wanted::Containers(pod.clone()),
            None => Wanted::Nothing,
        },
        "output" if option.get_possible_values().is_empty() && option.get_value_hint() == ValueHint::Unknown => {
            words(&FORMATS)
        }
        "condition" => words(&CONDITIONS),
        "about" | "from" => return of_type_and_name(&[], fixed, open),
        _ => by_parser(option),
    };
    Last {
        fixed: fixed.to_owned(),
        open: open.to_owned(),
        wanted,
    }
}

/// Returns what clap knows about the values of an option or argument.
fn by_parser(argument: &Arg) -> Wanted {
    let values = argument.get_possible_values();
    let shown = values.iter().filter(|value| !value.is_hide_set());
    let values: Vec<Candidate> = shown
        .map(|value| Candidate {
            value: value.get_name().to_owned(),
            help: value.get_help().map(ToString::to_string).unwrap_or_default(),
        })
        .collect();
    match argument.get_value_hint() {
        _ if !values.is_empty() => Wanted::Words(values),
        ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath => Wanted::Files,
        _ => Wanted::Nothing,
    }
}

/// Returns what the next argument of a command can be.
fn of_argument(line: &Line<'_>, last: &str) -> Last {
    let whole = |wanted| Last {
        fixed: String::new(),
        open: last.to_owned(),
        wanted,
    };
    let names = |kind: &str| whole(Wanted::Names(kind.to_owned(), ""));
    let count = line.positional.len();
    match (line.path.as_slice(), count) {
        (
            [
                "get" | "describe" | "delete" | "edit" | "label" | "annotate" | "patch" | "scale" | "autoscale"
                | "expose" | "wait" | "why" | "tree" | "history" | "undo",
            ]
            | ["rollout" | "set", _]
            | ["apply", _],
            _,
        ) => of_type_and_name(&line.positional, "", last),
        (["logs" | "exec" | "attach" | "port-forward"] | ["debug", "pod"], 0) => match last.contains('/') {
            true => of_type_and_name(&[], "", last),
            false => names("pods"),
        },
        (["cp"], _) => match last.starts_with(['.', '/', '~']) {
            true => whole(Wanted::Files),
            false => whole(Wanted::Names("pods".to_owned(), ":")),
        },
        (["top", "pods"], _) => names("pods"),
        (["cordon" | "uncordon" | "drain"] | ["top", "nodes"], _) => names("nodes"),
        (["taint"], 0) => whole(words(&["nodes"])),
        (["taint"], _) => names("nodes"),
        (["certificate", _], _) => names("certificatesigningrequests"),
        (["create", "token"], 0) => names("serviceaccounts"),
        (["explain"], 0) => whole(Wanted::Types("")),
        (["auth", "can-i" | "who-can"] | ["who-can"], 0) => whole(words(&API_VERBS)),
        (["auth", "can-i" | "who-can"] | ["who-can"], 1) => whole(Wanted::Types("")),
        (
            ["use"]
            | [
                "config",
                "use-context" | "get-contexts" | "set-context" | "rename-context" | "delete-context",
            ],
            0,
        ) => whole(Wanted::Kubeconfig("contexts")),
        (["config", "set-cluster" | "delete-cluster"], 0) => whole(Wanted::Kubeconfig("clusters")),
        (["config", "set-credentials" | "delete-user"], 0) => whole(Wanted::Kubeconfig("users")),
        _ => {
            let argument = line.command.get_positionals().nth(count);
            let argument = argument.or_else(|| line.command.get_positionals().last());
            whole(argument.map_or(Wanted::Nothing, by_parser))
        }
    }
}

/// Completes `TYPE NAME...`, `TYPE/NAME...` and `TYPE,TYPE`.
fn of_type_and_name(before: &[String], fixed: &str, last: &str) -> Last {
    let part = |kept: &str, open: &str, wanted| Last {
        fixed: format!("{fixed}{kept}"),
        open: open.to_owned(),
        wanted,
    };
    if let Some((kind, name)) = last.split_once('/') {
        return part(&format!("{kind}/"), name, Wanted::Names(kind.to_owned(), ""));
    }
    match before.first() {
        None => match last.rsplit_once(',') {
            Some((types, open)) => part(&format!("{types},"), open, Wanted::Types("")),
            None => part("", last, Wanted::Types("")),
        },
        Some(first) if first.contains('/') => part("", last, Wanted::Types("/")),
        Some(kind) => part("", last, Wanted::Names(kind.clone(), "")),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn lines_are_split_as_in_a_shell() {
        for (line, expected) in [
            ("trireme get ", vec!["trireme", "get", ""]),
            ("trireme  get po", vec!["trireme", "get", "po"]),
            ("t -l 'a b' \"c\\\"d\" e\\ f", vec!["t", "-l", "a b", "c\"d", "e f"]),
            ("t 'open x", vec!["t", "open x"]),
        ] {
            assert_eq!(split(line), expected, "{line}");
        }
    }

    #[test]
    fn the_last_word_depends_on_the_others() {
        let root = Cli::command();
        let names = |kind: &str| Wanted::Names(kind.to_owned(), "");
        for (text, fixed, wanted) in [
            ("get ", "", Wanted::Types("")),
            ("get pods,s", "pods,", Wanted::Types("")),
            ("get pods -n shop w", "", names("pods")),
            ("get deploy/w", "deploy/", names("deploy")),
            ("delete deploy/web svc", "", Wanted::Types("/")),
            ("get pods -n ", "", names("namespaces")),
            ("get pods --namespace=s", "--namespace=", names("namespaces")),
            ("--context ", "", Wanted::Kubeconfig("contexts")),
            ("logs w", "", names("pods")),
            ("logs web -c ", "", Wanted::Containers("web".to_owned())),
            ("exec web -- ", "", Wanted::Nothing),
            ("cp ./x", "", Wanted::Files),
            ("apply -f ", "", Wanted::Files),
            ("rollout status deploy w", "", names("deploy")),
            ("drain n", "", names("nodes")),
            ("use ", "", Wanted::Kubeconfig("contexts")),
            ("events --for pod/w", "pod/", names("pod")),
            ("config delete-user ", "", Wanted::Kubeconfig("users")),
        ] {
            let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
            let (_, last) = analyse(&root, &words);
            assert_eq!((last.fixed.as_str(), &last.wanted), (fixed, &wanted), "{text}");
        }
    }

    #[test]
    fn commands_and_options_have_help() {
        let root = Cli::command();
        let found = |text: &str| {
            let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
            match analyse(&root, &words).1.wanted {
                Wanted::Words(words) => words,
                other => panic!("{text}: {other:?}"),
            }
        };
        assert!(
            found("")
                .iter()
                .any(|word| word.value == "get" && !word.help.is_empty())
        );
        assert!(found("rollout ").iter().any(|word| word.value == "undo"));
        assert!(found("get pods --").iter().any(|word| word.value == "--watch"));
        assert!(found("get pods -o ").iter().any(|word| word.value == "yaml"));
        assert_eq!(found("delete pods -o "), [Candidate::new("name")]);
        assert!(found("get pods --").iter().any(|word| word.value == "--context"));
        assert!(found("delete --cascade=").iter().any(|word| word.value == "orphan"));
        assert!(!found("").iter().any(|word| word.value == "shim"));
    }
}
