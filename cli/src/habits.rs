//! Accepts command lines as `kubectl` does, where clap is stricter: `--watch=false`, `-v=6`, `--template`, and `debug POD`.
//! Options of `kubectl` that this program does not have are refused with the reason.

use std::ffi::OsString;
use std::iter::Peekable;

use clap::{ArgAction, Command};
use trireme_cli_runtime::exit::Failure;

use crate::words::Line;

/// Verbosity of `kubectl` from which it shows requests.
const VERBOSE_LEVEL: u8 = 6;

/// Options of `kubectl` that change how it works, but no result. The flag tells whether a value follows. Commands can have them, too.
const WITHOUT_EFFECT: &[(&str, bool)] = &[
    ("allow-missing-template-keys", false),
    ("append-server-path", false),
    ("concurrency", true),
    ("disable-compression", false),
    ("insecure-skip-tls-verify-backend", false),
    ("keepalive", true),
    ("log-flush-frequency", true),
    ("match-server-version", false),
    ("max-log-requests", true),
    ("merge", false),
    ("openapi-patch", false),
    ("overwrite", false),
    ("pod-running-timeout", true),
    ("retries", true),
    ("server-print", false),
    ("use-protocol-buffers", false),
    ("vmodule", true),
    ("windows-line-endings", false),
];

/// Options that every command of `kubectl` has, while some commands have their own with the same name. Here they begin with
/// `connect-`.
pub(crate) const OF_CONNECTION: [&str; 7] = [
    "certificate-authority",
    "client-certificate",
    "client-key",
    "cluster",
    "tls-server-name",
    "token",
    "user",
];

/// Options of `kubectl` that this program does not have. Each has the command, or none for every command, and what to do.
const REFUSED: &[(&str, &str, &str)] = &[
    (
        "",
        "insecure-skip-tls-verify",
        "a connection is always verified; name the cluster's authority with --certificate-authority",
    ),
    (
        "",
        "password",
        "servers accept no passwords; use a certificate or a --token",
    ),
    (
        "",
        "username",
        "servers accept no passwords; use a certificate or a --token",
    ),
    (
        "",
        "profile",
        "it measures programs in Go; use `perf record trireme ...`",
    ),
    (
        "",
        "profile-output",
        "it measures programs in Go; use `perf record trireme ...`",
    ),
    (
        "kustomize",
        "as-current-user",
        "no programs are run; write the objects as resources",
    ),
    (
        "kustomize",
        "enable-alpha-plugins",
        "no programs are run; write the objects as resources",
    ),
    (
        "kustomize",
        "enable-helm",
        "charts are not rendered; use `helm template`, and name its output as a resource",
    ),
    (
        "kustomize",
        "env",
        "no programs are run; write the objects as resources",
    ),
    (
        "kustomize",
        "helm-api-versions",
        "charts are not rendered; use `helm template`",
    ),
    (
        "kustomize",
        "helm-command",
        "charts are not rendered; use `helm template`",
    ),
    (
        "kustomize",
        "helm-debug",
        "charts are not rendered; use `helm template`",
    ),
    (
        "kustomize",
        "helm-kube-version",
        "charts are not rendered; use `helm template`",
    ),
    (
        "kustomize",
        "mount",
        "no programs are run; write the objects as resources",
    ),
    (
        "kustomize",
        "network",
        "no programs are run; write the objects as resources",
    ),
    (
        "kustomize",
        "network-name",
        "no programs are run; write the objects as resources",
    ),
    (
        "run",
        "filename",
        "`run` makes the pod from its flags; use `trireme create -f`",
    ),
    (
        "run",
        "kustomize",
        "`run` makes the pod from its flags; use `trireme create -k`",
    ),
    (
        "run",
        "recursive",
        "`run` makes the pod from its flags; use `trireme create -f`",
    ),
];

/// Output formats that need a template or a file with one.
const WITH_TEMPLATE: [&str; 7] = [
    "go-template",
    "go-template-file",
    "jsonpath",
    "jsonpath-as-json",
    "jsonpath-file",
    "template",
    "templatefile",
];

/// Returns the words of the command line as clap reads them. Fails for options of `kubectl` that this program does not have.
pub(crate) fn adapt(words: Vec<OsString>, root: &Command) -> Result<Vec<OsString>, Failure> {
    let mut adapted = Adapted {
        line: Line::new(root),
        words: Vec::with_capacity(words.len()),
        debugs_pod: !names_verb_of_debug(&words, root),
        template: None,
        output: None,
        next_verb: None,
    };
    let mut words = words.into_iter().peekable();
    adapted.words.extend(words.next());
    while let Some(word) = words.next() {
        match word.into_string() {
            Ok(word) => adapted.read(&word, &mut words)?,
            // No option of this program has such a name.
            Err(word) => adapted.words.push(word),
        }
    }
    Ok(adapted.finish())
}

/// Returns true if a line says which of the verbs of `trireme debug` it means. `kubectl debug` has none, and takes a pod.
fn names_verb_of_debug(words: &[OsString], root: &Command) -> bool {
    let words = words.iter().take_while(|word| *word != "--");
    let verbs = root.find_subcommand("debug");
    words
        .skip(1)
        .any(|word| verbs.is_some_and(|debug| debug.find_subcommand(word).is_some()))
}

/// Returns the reason why a command does not have an option of `kubectl`.
fn refusal(path: &[&str], option: &str) -> Option<&'static str> {
    let is_it = |(command, refused, _): &&(&str, &str, &str)| {
        *refused == option && (command.is_empty() || path.first() == Some(command))
    };
    REFUSED.iter().find(is_it).map(|(_, _, reason)| *reason)
}

struct Adapted<'c> {
    line: Line<'c>,
    words: Vec<OsString>,
    /// `debug` is followed by a pod.
    debugs_pod: bool,
    /// Value of `--template`.
    template: Option<String>,
    /// Position and name of an output format without a template.
    output: Option<(usize, String)>,
    /// Position for the next subcommand, if clap accepts no options before it.
    next_verb: Option<usize>,
}

impl Adapted<'_> {
    fn read(&mut self, word: &str, rest: &mut Peekable<impl Iterator<Item = OsString>>) -> Result<(), Failure> {
        let is_option = self.line.pending.is_none() && !self.line.is_escaped && word.starts_with('-');
        if !is_option {
            let is_output = self.line.pending.is_some_and(|option| option.get_id() == "output");
            let depth = self.line.path.len();
            self.line.push(word);
            if self.line.path.len() > depth {
                self.push_verb(word);
            } else {
                self.words.push(word.into());
            }
            if is_output {
                self.note_output(word);
            }
            let is_asked = |next: &OsString| next != "-h" && next != "--help";
            if self.line.path == ["debug"] && self.debugs_pod && rest.peek().is_some_and(is_asked) {
                self.line.push("pod");
                self.words.push("pod".into());
            }
            return Ok(());
        }
        let (name, value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (word, None),
        };
        let long = name.strip_prefix("--").unwrap_or_default();
        let known = self.line.long(long).or_else(|| self.line.short(only_letter(name)?));
        let is_level = |word: &OsString| word.to_string_lossy().parse::<u8>().is_ok();
        let is_verbosity = long == "v" || (name == "-v" && (value.is_some() || rest.peek().is_some_and(is_level)));
        let mut value_of = |value: Option<&str>| match value {
            Some(value) => value.to_owned(),
            None => rest.next().unwrap_or_default().to_string_lossy().into_owned(),
        };
        if long == "template" && known.is_none() {
            self.template = Some(value_of(value));
            return Ok(());
        }
        let attached = name.strip_prefix("-v").map(OsString::from).filter(is_level);
        if is_verbosity || attached.is_some() {
            let value = attached.as_ref().and_then(|level| level.to_str()).or(value);
            if value_of(value).parse().is_ok_and(|level: u8| level >= VERBOSE_LEVEL) {
                self.words.push("--verbose".into());
            }
            return Ok(());
        }
        if known.is_none() && OF_CONNECTION.contains(&long) {
            let value = value_of(value);
            self.words.push(format!("--connect-{long}={value}").into());
            return Ok(());
        }
        if let (None, Some(reason)) = (known, refusal(&self.line.path, long)) {
            if value == Some("false") {
                return Ok(());
            }
            return Err(Failure::usage(format!("--{long} is not supported")).help(reason));
        }
        if word == "--overwrite=false" && self.line.path == ["apply"] {
            let help = "to keep the changes of others, use --server-side, which reports conflicts";
            return Err(Failure::usage("--overwrite=false is not supported").help(help));
        }
        let without_effect = WITHOUT_EFFECT.iter().find(|(option, _)| *option == long);
        if let (Some((_, has_value)), None) = (without_effect, known) {
            if *has_value {
                value_of(value);
            }
            return Ok(());
        }
        let is_flag = known.is_some_and(|option| matches!(option.get_action(), ArgAction::SetTrue));
        match value {
            Some("true") if is_flag => {
                self.line.push(name);
                self.words.push(name.into());
            }
            Some("false") if is_flag => {}
            _ => {
                self.line.push(word);
                self.words.push(word.into());
                if let Some(value) = self.line.value("output").filter(|_| self.line.pending.is_none()) {
                    let value = value.to_owned();
                    self.note_output(&value);
                }
            }
        }
        Ok(())
    }

    /// Adds a subcommand: `create -n shop secret` becomes `create secret -n shop`.
    fn push_verb(&mut self, verb: &str) {
        let position = self.next_verb.unwrap_or(self.words.len());
        self.words.insert(position, verb.into());
        if let Some((output, _)) = &mut self.output
            && *output >= position
        {
            *output += 1;
        }
        if self.next_verb.is_some() || self.line.command.is_args_conflicts_with_subcommands_set() {
            self.next_verb = Some(position + 1);
        }
    }

    /// Remembers an output format that needs a template.
    fn note_output(&mut self, format: &str) {
        if WITH_TEMPLATE.contains(&format) && self.output.is_none() {
            self.output = Some((self.words.len() - 1, format.to_owned()));
        }
    }

    fn finish(mut self) -> Vec<OsString> {
        if let Some(template) = self.template {
            match self.output {
                Some((position, format)) => self.words[position] = output(&self.words[position], &format, &template),
                None => {
                    let end = self
                        .words
                        .iter()
                        .position(|word| word == "--")
                        .unwrap_or(self.words.len());
                    self.words
                        .insert(end, format!("--output=go-template={template}").into());
                }
            }
        }
        self.words
    }
}

/// Adds the template to the word that names the output format.
fn output(word: &OsString, format: &str, template: &str) -> OsString {
    let word = word.to_string_lossy();
    let option = word.strip_suffix(format).unwrap_or_default();
    format!("{option}{format}={template}").into()
}

fn only_letter(name: &str) -> Option<char> {
    let mut letters = name.strip_prefix('-')?.chars();
    letters.next().filter(|_| letters.next().is_none())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    /// Reads `cli/testdata/kubectl-options.txt`, which has the options of `kubectl` 1.32: a line for each command with its
    /// options, `-l` after those that have a letter, and `=` after those with a value.
    #[test]
    fn every_option_of_kubectl_is_taken_or_refused_with_a_reason() {
        let root = Cli::command();
        let mut wrong = Vec::new();
        for line in include_str!("../testdata/kubectl-options.txt").lines() {
            let Some((command, options)) = line.split_once(':').filter(|_| !line.starts_with('#')) else {
                continue;
            };
            let mut place = Line::new(&root);
            // Here it has several verbs.
            let command = if command == "debug" { "debug pod" } else { command };
            command.split_whitespace().for_each(|word| place.push(word));
            if place.path.len() < command.split_whitespace().count() {
                wrong.push(format!("there is no command {command:?}"));
                continue;
            }
            for option in options.split_whitespace() {
                let (option, letter) = option
                    .split_once('/')
                    .map_or((option, None), |(o, l)| (o, l.chars().next()));
                let (option, has_value) = option
                    .strip_suffix('=')
                    .map_or((option, false), |option| (option, true));
                let known = place.long(option);
                let is_taken = match known {
                    Some(own) => own.get_action().takes_values() || !has_value,
                    None => {
                        OF_CONNECTION.contains(&option)
                            || ["template", "v"].contains(&option)
                            || WITHOUT_EFFECT.contains(&(option, has_value))
                            || refusal(&place.path, option).is_some()
                    }
                };
                if !is_taken {
                    wrong.push(format!("{command} --{option}"));
                }
                if let (Some(own), Some(letter)) = (known, letter)
                    && own.get_short() != Some(letter)
                {
                    wrong.push(format!("{command} -{letter} is not --{option}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{} are wrong:\n{}", wrong.len(), wrong.join("\n"));
    }

    #[test]
    fn what_is_missing_is_refused_with_the_reason() {
        let root = Cli::command();
        let adapt = |text: &str| {
            let words = ["trireme"].into_iter().chain(text.split(' ')).map(OsString::from);
            adapt(words.collect(), &root)
        };
        let refused = adapt("kustomize --enable-helm .").unwrap_err();
        assert_eq!(refused.line(), "error: --enable-helm is not supported");
        assert!(refused.help.contains("helm template"));
        assert!(adapt("get pods --password x").is_err());
        assert!(adapt("config set-credentials a --password x").is_ok());
        assert!(adapt("get pods --insecure-skip-tls-verify=false").is_ok());
    }

    #[test]
    fn lines_of_kubectl_are_understood() {
        let root = Cli::command();
        for (text, expected) in [
            ("get pods -A=true --no-headers=false", "get pods -A"),
            (
                "rollout status deploy/a --watch=false",
                "rollout status deploy/a --watch=false",
            ),
            ("get pods -v=8 --retries=5", "get pods --verbose"),
            ("get pods -v6 -o wide", "get pods --verbose -o wide"),
            ("get pods -v2", "get pods"),
            ("create -n job secret generic a", "create secret generic -n job a"),
            ("create -o template ns a --template=x", "create ns -o template=x a"),
            (
                "apply -n a view-last-applied pod/b",
                "apply view-last-applied -n a pod/b",
            ),
            (
                "get pods -v 9 --v 2 --vmodule a=1 -o wide",
                "get pods --verbose -o wide",
            ),
            (
                "get pod a --template={{.kind}}",
                "get pod a --output=go-template={{.kind}}",
            ),
            (
                "get pod a -o template --template {{.kind}}",
                "get pod a -o template={{.kind}}",
            ),
            (
                "get --output=jsonpath pod --template={.kind}",
                "get --output=jsonpath={.kind} pod",
            ),
            ("debug web -it --image=busybox", "debug pod web -it --image=busybox"),
            (
                "debug -it --image busybox web -- sh",
                "debug pod -it --image busybox web -- sh",
            ),
            ("debug log /var/lib/trireme", "debug log /var/lib/trireme"),
            ("exec web -- sh --watch=true -v=6", "exec web -- sh --watch=true -v=6"),
            ("run a --image a --env X=true", "run a --image a --env X=true"),
            (
                "get pods --user ann --token=t",
                "get pods --connect-user=ann --connect-token=t",
            ),
            (
                "set subject rolebinding/a --user ann",
                "set subject rolebinding/a --user ann",
            ),
        ] {
            let words = ["trireme"].into_iter().chain(text.split(' ')).map(OsString::from);
            let adapted = adapt(words.collect(), &root).unwrap();
            let adapted: Vec<_> = adapted[1..].iter().map(|word| word.to_string_lossy()).collect();
            assert_eq!(adapted.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn lists_are_split_at_commas() {
        for (kind, option) in [
            ("configmap", "from-file"),
            ("configmap", "from-env-file"),
            ("deployment", "image"),
        ] {
            let line = format!("trireme create {kind} x --{option}=a,b");
            let matches = Cli::command().try_get_matches_from(line.split(' ')).unwrap();
            let (_, of_kind) = matches.subcommand().unwrap().1.subcommand().unwrap();
            assert_eq!(
                of_kind.get_raw(&option.replace('-', "_")).unwrap().count(),
                2,
                "{option}"
            );
        }
    }
}
