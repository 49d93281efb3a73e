//! Makes a command line of the settings in the configuration file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Args, Command, CommandFactory, Parser};
use serde_json::Value;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::resolve::distance;
use trireme_cli_runtime::session::ConnectArgs;

use super::{ConfigFile, DEFAULT_PATH, FOUNDING, PATH_VARIABLE, Settings};
use crate::args::{self, Cli};
use crate::words::Line;

/// Values that the file has added to a command line, by the names of their flags.
pub(crate) type FileFlags = BTreeMap<String, Vec<String>>;

/// A command line with the settings of the file.
#[derive(Debug)]
pub(crate) struct Completed {
    pub(crate) words: Vec<OsString>,
    /// The file, its section, and the settings that were taken from it.
    source: Option<(PathBuf, Daemon, Vec<String>)>,
}

impl Completed {
    /// Returns the settings of the file that no flag and no environment variable overrules.
    pub(crate) fn file_flags(&self) -> FileFlags {
        let mut flags = FileFlags::new();
        let Some((_, _, keys)) = &self.source else {
            return flags;
        };
        let words = self.words.iter().filter_map(|word| word.to_str()?.strip_prefix("--"));
        for word in words {
            let (key, value) = word.split_once('=').unwrap_or((word, ""));
            if keys.iter().any(|known| known == key) {
                flags.entry(key.to_owned()).or_default().push(value.to_owned());
            }
        }
        flags
    }

    /// Names the file in an error of clap, if a setting of the file has caused it.
    pub(crate) fn blame(&self, error: &clap::Error) -> Option<Failure> {
        let (path, daemon, keys) = self.source.as_ref()?;
        let message = message_of(error)?;
        let key = keys.iter().find(|key| mentions(&message, key))?;
        let help = format!(
            "correct `{key}` in the section `{}`, or overrule it with a flag",
            daemon.name()
        );
        Some(
            Failure::new(Exit::Invalid, format!("{}: {message}", path.display()))
                .id(ErrorId::ConfigInvalid)
                .help(help),
        )
    }
}

/// Adds the settings of the configuration file to the command line of a server or agent. `typed` is the line as the user has
/// written it.
pub(crate) fn complete(mut words: Vec<OsString>, typed: &[OsString]) -> Result<Completed, Failure> {
    let is_name = |word: &OsString| Daemon::ALL.iter().any(|daemon| word == daemon.name());
    if !typed.iter().any(is_name) {
        return Ok(Completed { words, source: None });
    }
    let mut root = Cli::command();
    root.build();
    let mut line = Line::new(&root);
    typed.iter().skip(1).for_each(|word| line.push(&word.to_string_lossy()));
    let daemon = Daemon::ALL.into_iter().find(|daemon| line.path == [daemon.name()]);
    let (Some(daemon), None) = (daemon, line.value("help")) else {
        return Ok(Completed { words, source: None });
    };
    let variable = || std::env::var_os(PATH_VARIABLE).map(PathBuf::from);
    let named = line.value("config").map(PathBuf::from).or_else(variable);
    let path = match named {
        Some(path) if path.as_os_str().is_empty() => return Ok(Completed { words, source: None }),
        Some(path) if !path.exists() => {
            let message = format!("there is no configuration file {}", path.display());
            return Err(Failure::new(Exit::Local, message).help("check --config and TRIREME_CONFIG"));
        }
        Some(path) => path,
        None => PathBuf::from(DEFAULT_PATH),
    };
    let file = ConfigFile::read(&path)?;
    let is_given = |flag: &Arg| {
        let is_typed = line.options.iter().any(|(id, _)| flag.get_id() == id);
        is_typed || flag.get_env().is_some_and(|name| std::env::var_os(name).is_some())
    };
    let settings = file.section(daemon).cloned().unwrap_or_default();
    let (added, keys) =
        words_of(&settings, &root, daemon, is_given).map_err(|failure| failure_in(&path, daemon, failure))?;
    words.extend(added);
    Ok(Completed {
        words,
        source: Some((path, daemon, keys)),
    })
}

/// Reads the flags of a daemon from settings alone, without the command line and the file. Checks them as at a start.
pub(crate) fn parse_alone(settings: &Settings, daemon: Daemon) -> Result<args::Command, Failure> {
    parse_with_log(settings, daemon).map(|cli| cli.command)
}

/// Like [`parse_alone`], but also returns the flags that every command has.
pub(crate) fn parse_with_log(settings: &Settings, daemon: Daemon) -> Result<Cli, Failure> {
    let mut root = Cli::command();
    root.build();
    let (added, _) = words_of(settings, &root, daemon, |_| false)?;
    let words = ["trireme", daemon.name()].map(OsString::from).into_iter().chain(added);
    Cli::try_parse_from(words).map_err(|error| {
        let message = message_of(&error).unwrap_or_else(|| error.to_string());
        Failure::new(Exit::Invalid, message).id(ErrorId::ConfigInvalid)
    })
}

/// Names the file and the section in a failure.
pub(crate) fn failure_in(path: &Path, daemon: Daemon, failure: Failure) -> Failure {
    let message = format!("{}: {}: {}", path.display(), daemon.name(), failure.message);
    Failure { message, ..failure }
}

/// Returns clap's message in one line, or `None` for help.
fn message_of(error: &clap::Error) -> Option<String> {
    let text = error.to_string();
    let mut lines = text.lines().map(str::trim);
    let first = lines.next()?.strip_prefix("error: ")?;
    if !first.ends_with(':') {
        return Some(first.to_owned());
    }
    // The names of missing flags are in the following lines.
    let flags: Vec<&str> = lines.take_while(|line| !line.is_empty()).collect();
    Some(format!("{first} {}", flags.join(", ")))
}

/// Returns true if a message contains the flag `--key`.
fn mentions(message: &str, key: &str) -> bool {
    let mut words = message.split(|letter: char| letter != '-' && !letter.is_ascii_alphanumeric());
    words.any(|word| word.strip_prefix("--") == Some(key))
}

/// Returns the flags of a daemon that the file can set.
fn settable(root: &Command, daemon: Daemon) -> Vec<(&str, &Arg)> {
    let connection = ConnectArgs::augment_args(Command::new("connection"));
    let is_other = |flag: &Arg| {
        let id = flag.get_id();
        ["help", "version", "config"].iter().any(|other| id == other)
            || connection.get_arguments().any(|other| other.get_id() == id)
    };
    let command = root.find_subcommand(daemon.name());
    let flags = command.into_iter().flat_map(Command::get_arguments);
    flags
        .filter(|flag| !is_other(flag))
        .filter_map(|flag| Some((flag.get_long()?, flag)))
        .collect()
}

/// Returns the words for all settings that are not given in another way, and the keys of these settings.
fn words_of(
    settings: &Settings,
    root: &Command,
    daemon: Daemon,
    is_given: impl Fn(&Arg) -> bool,
) -> Result<(Vec<OsString>, Vec<String>), Failure> {
    let known = settable(root, daemon);
    let (mut words, mut keys) = (Vec::new(), Vec::new());
    for (key, value) in settings {
        let Some((_, flag)) = known.iter().find(|(name, _)| name == key) else {
            return Err(unknown(key, &known));
        };
        if is_given(flag) {
            continue;
        }
        words.extend(words_for(key, value, flag)?);
        keys.push(key.clone());
    }
    Ok((words, keys))
}

fn unknown(key: &str, known: &[(&str, &Arg)]) -> Failure {
    let shown = known
        .iter()
        .filter(|(name, flag)| !flag.is_hide_set() && !FOUNDING.contains(name));
    let nearest = shown.map(|(name, _)| (distance(key, name), *name)).min();
    let failure = Failure::new(Exit::Invalid, format!("unknown setting {key:?}")).id(ErrorId::ConfigInvalid);
    match nearest {
        Some((_, name)) => failure.help(format!("did you mean `{name}`?")),
        None => failure,
    }
}

fn words_for(key: &str, value: &Value, flag: &Arg) -> Result<Vec<OsString>, Failure> {
    let invalid = |what: &str| Failure::new(Exit::Invalid, format!("`{key}` {what}")).id(ErrorId::ConfigInvalid);
    if !flag.get_action().takes_values() {
        return match value {
            Value::Bool(true) => Ok(vec![format!("--{key}").into()]),
            Value::Bool(false) => Ok(Vec::new()),
            _ => Err(invalid("must be true or false")),
        };
    }
    let text = |value: &Value| match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(is_true) => Ok(is_true.to_string()),
        Value::Number(number) if !number.is_f64() => Ok(number.to_string()),
        Value::Number(_) => Err(invalid("must be text; put it in quotes")),
        Value::Null => Err(invalid("has no value")),
        Value::Array(_) | Value::Object(_) => Err(invalid("must be one value")),
    };
    let texts = match value {
        Value::Array(items) if matches!(flag.get_action(), ArgAction::Append) => {
            items.iter().map(text).collect::<Result<_, _>>()?
        }
        one => vec![text(one)?],
    };
    Ok(texts.into_iter().map(|text| format!("--{key}={text}").into()).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    fn root() -> Command {
        let mut root = Cli::command();
        root.build();
        root
    }

    fn words(daemon: Daemon, settings: &Value, given: &[&str]) -> Result<String, Failure> {
        let settings = settings.as_object().unwrap();
        let is_given = |flag: &Arg| given.iter().any(|name| flag.get_long() == Some(name));
        let (words, _) = words_of(settings, &root(), daemon, is_given)?;
        let words: Vec<String> = words.into_iter().map(|word| word.into_string().unwrap()).collect();
        Ok(words.join(" "))
    }

    #[test]
    fn settings_become_flags() {
        let settings = json!({
            "name": "oar-1", "tls-san": ["a", "b"], "etcd-insecure": true, "access-log": false, "event-qps": 5, "log": "debug",
        });
        assert_eq!(
            words(Daemon::Server, &settings, &[]).unwrap(),
            "--etcd-insecure --event-qps=5 --log=debug --name=oar-1 --tls-san=a --tls-san=b"
        );
        assert_eq!(
            words(Daemon::Agent, &json!({"register-node": false, "join": "a:1,b:1"}), &[]).unwrap(),
            "--join=a:1,b:1 --register-node=false"
        );
        assert_eq!(
            words(Daemon::Server, &settings, &["name", "tls-san", "etcd-insecure", "log"]).unwrap(),
            "--event-qps=5",
            "what is given in another way wins"
        );
    }

    #[test]
    fn mistakes_are_told_with_the_remedy() {
        for (settings, expected) in [
            (
                json!({"data_dir": "/srv"}),
                "unknown setting \"data_dir\" | did you mean `data-dir`?",
            ),
            (
                json!({"tlsSan": "a"}),
                "unknown setting \"tlsSan\" | did you mean `tls-san`?",
            ),
            (
                json!({"etcd-insecure": "yes"}),
                "`etcd-insecure` must be true or false | ",
            ),
            (json!({"name": ["a"]}), "`name` must be one value | "),
            (json!({"name": 1.10}), "`name` must be text; put it in quotes | "),
            (json!({"name": null}), "`name` has no value | "),
        ] {
            let failure = words(Daemon::Server, &settings, &[]).unwrap_err();
            assert_eq!(format!("{} | {}", failure.message, failure.help), expected);
        }
        let other = words(Daemon::Server, &json!({"kubeconfig": "a"}), &[]);
        assert!(other.is_err(), "servers do not use this flag");
    }

    /// Completes a command line with a file of this content.
    fn completed(line: &str, content: &str) -> Result<Completed, Failure> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.yaml");
        std::fs::write(&path, content).unwrap();
        let mut words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        words.extend(["--config".into(), path.into()]);
        complete(words.clone(), &words)
    }

    #[test]
    fn a_flag_wins_over_the_file() {
        let file =
            "server: {name: a, data-dir: /srv, etcd-insecure: true, etcd-listen: '127.0.0.1:2379'}\nagent: {name: b}";
        let completed = |line: &str| completed(line, file).unwrap();
        let added = |line: &str| {
            let words = completed(line).words;
            let added = words[line.split(' ').count() + 2..].join(" ".as_ref());
            added.into_string().unwrap()
        };
        assert_eq!(
            added("trireme server"),
            "--data-dir=/srv --etcd-insecure --etcd-listen=127.0.0.1:2379 --name=a"
        );
        assert_eq!(
            added("trireme server --name c --etcd-insecure=false"),
            "--data-dir=/srv --etcd-listen=127.0.0.1:2379"
        );
        assert_eq!(added("trireme agent"), "--name=b");
        let from_file = completed("trireme server --name c").file_flags();
        assert_eq!(
            Vec::from_iter(from_file.keys()),
            ["data-dir", "etcd-insecure", "etcd-listen"]
        );
        assert_eq!(added("trireme server --help"), "", "help needs no file");
        assert_eq!(added("trireme get pods"), "");
    }

    #[test]
    fn a_wrong_value_is_blamed_on_the_file() {
        let line = completed("trireme server", "server: {listen: here}").unwrap();
        let error = Cli::try_parse_from(&line.words).unwrap_err();
        let failure = line.blame(&error).unwrap();
        assert!(
            failure
                .message
                .contains("config.yaml: invalid value 'here' for '--listen <IP:PORT>'"),
            "{failure}"
        );
        assert!(
            failure.help.contains("`listen` in the section `server`"),
            "{}",
            failure.help
        );
        let failure = completed("trireme agent", "agent: {nmae: a}").unwrap_err();
        assert!(
            failure
                .message
                .ends_with("config.yaml: agent: unknown setting \"nmae\""),
            "{failure}"
        );
    }

    #[test]
    fn missing_flags_are_named() {
        let failure = parse_alone(&Settings::new(), Daemon::Agent).unwrap_err();
        assert_eq!(
            failure.message,
            "the following required arguments were not provided: --join <HOST:PORT>"
        );
    }
}
