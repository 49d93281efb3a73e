//! Exit codes, and the error type that carries one with its remedy.

use serde_json::{Value, json};
use trireme_client::{ApiError, ClientError, ConfigError, JoinError, KubeconfigError};
use trireme_proto::SETTINGS_DIFFER;

use crate::error_id::ErrorId;

/// Exit codes. Scripts rely on them: a number never changes its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Exit {
    /// Any failure without its own code, and failures of some of several objects.
    Other = 1,
    /// The command line is invalid.
    Usage = 2,
    /// A wait timed out.
    Timeout = 3,
    /// The object or the kind does not exist.
    NotFound = 4,
    /// The object has changed or already exists.
    Conflict = 5,
    /// The input or the object is invalid or too large.
    Invalid = 6,
    /// The credentials are missing, expired or insufficient.
    Forbidden = 7,
    /// No server can be reached, or the cluster cannot answer. Nothing was changed.
    Unavailable = 8,
    /// The request was sent, but its outcome is unknown.
    UnknownOutcome = 9,
    /// A file, port or process on this machine prevents it.
    Local = 10,
    /// The server, the data directory or the token belongs to another cluster.
    WrongCluster = 11,
}

/// The table for `--help` and the documentation.
pub const EXIT_CODES: &[(Exit, &str)] = &[
    (Exit::Other, "another failure, or a failure of some of several objects"),
    (Exit::Usage, "the command line is invalid"),
    (Exit::Timeout, "a wait timed out"),
    (Exit::NotFound, "the object or the kind does not exist"),
    (Exit::Conflict, "the object has changed or already exists"),
    (Exit::Invalid, "the input is invalid or too large"),
    (Exit::Forbidden, "not authenticated or not allowed"),
    (Exit::Unavailable, "no server can be reached; nothing was changed"),
    (Exit::UnknownOutcome, "the request was sent, but its outcome is unknown"),
    (Exit::Local, "a file, port or process on this machine prevents it"),
    (
        Exit::WrongCluster,
        "the server, data directory or token belongs to another cluster",
    ),
];

/// A command in a pod ended with a code other than 0. This program ends with the same code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("command terminated with exit code {0}")]
pub struct CommandFailed(pub u8);

/// The command is done, and its exit code tells the result, as that of `diff` does. Nothing more is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("exit code {0}")]
pub struct Ended(pub u8);

/// Beginning of the line that tells a failure, as `kubectl` has it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Lead {
    /// `error: `
    #[default]
    Error,
    /// `Error from server (REASON): `
    Server(String),
    /// Nothing: the message is a whole sentence.
    Sentence,
}

/// Remedy of a failure that has none of its own, up to its id.
const SEE_ERRORS: &str = "see `trireme errors ";

/// A failure with its id, exit code and remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// Stable error id.
    pub id: ErrorId,
    /// Exit code of the process.
    pub exit: Exit,
    /// Prefix of the printed message.
    pub lead: Lead,
    /// Message, in most cases in one line.
    pub message: String,
    /// Remedy; may be empty.
    pub help: String,
}

impl Failure {
    /// Creates a failure without a remedy, with the general id of its exit code.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            id: ErrorId::of(exit),
            exit,
            lead: Lead::Error,
            message: message.into(),
            help: String::new(),
        }
    }

    /// Creates a failure whose message is a whole sentence.
    pub fn sentence(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            lead: Lead::Sentence,
            ..Self::new(exit, message)
        }
    }

    /// Returns the text for the user, without the remedy.
    pub fn line(&self) -> String {
        match &self.lead {
            Lead::Error => format!("error: {}", self.message),
            Lead::Server(reason) => format!("Error from server ({reason}): {}", self.message),
            Lead::Sentence => self.message.clone(),
        }
    }

    /// Returns the line after the message: the remedy and the id.
    pub fn help_line(&self) -> String {
        let id = self.id.entry().name;
        match self.help.trim_end() {
            "" => format!("help: {SEE_ERRORS}{id}`"),
            help => format!("help: {help} [{id}]"),
        }
    }

    /// Takes over the id and the remedy from a [`help_line`](Self::help_line) of another process, and adds `more` to the remedy.
    #[must_use]
    pub fn helped_as(self, line: Option<&str>, more: &str) -> Self {
        let text = line.and_then(|line| line.strip_prefix("help: ")).unwrap_or_default();
        let (remedy, id) = match text.strip_prefix(SEE_ERRORS) {
            Some(rest) => ("", rest.trim_end_matches('`')),
            None => {
                let parts = text.strip_suffix(']').and_then(|text| text.rsplit_once(" ["));
                parts.unwrap_or((text, ""))
            }
        };
        let separator = if remedy.is_empty() { "" } else { "; " };
        let id = ErrorId::named(id).unwrap_or(self.id);
        self.id(id).help(format!("{remedy}{separator}{more}"))
    }

    /// Returns the failure for programs.
    pub fn to_json(&self) -> Value {
        let entry = self.id.entry();
        let help = if self.help.is_empty() { entry.remedy } else { &self.help };
        let mut value = json!({"id": entry.name, "message": self.message, "help": help});
        if let Lead::Server(reason) = &self.lead {
            value["reason"] = reason.as_str().into();
        }
        value
    }

    /// Sets a more exact id, and the exit code that belongs to it.
    #[must_use]
    pub fn id(self, id: ErrorId) -> Self {
        let exit = id.entry().exit;
        Self { id, exit, ..self }
    }

    /// Adds the remedy.
    #[must_use]
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.help = help.into();
        self
    }

    /// Creates a usage error.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Converts an error chain. Added context stays in front of the message.
    pub fn of(error: &anyhow::Error) -> Self {
        let causes: Vec<&(dyn std::error::Error + 'static)> = error.chain().collect();
        let found = causes
            .iter()
            .enumerate()
            .find_map(|(position, cause)| Some((position, known(*cause)?)));
        let mut texts: Vec<String> = causes.iter().map(ToString::to_string).collect();
        let Some((position, mut failure)) = found else {
            return Self::new(Exit::Other, one_line(&texts));
        };
        // A sentence names the object itself.
        if position > 0 && failure.lead != Lead::Sentence {
            texts[position] = failure.message;
            failure.message = one_line(&texts);
        }
        failure
    }
}

/// Corrects the error of a repeatable command with several steps. The cluster can become unavailable after some of them.
pub fn between_steps(error: anyhow::Error) -> anyhow::Error {
    let failure = Failure::of(&error);
    if !matches!(failure.exit, Exit::Unavailable | Exit::UnknownOutcome) {
        return error;
    }
    let help = "some steps may be done; see `trireme cluster status`, and run the command again";
    failure.id(ErrorId::UnknownOutcome).help(help).into()
}

/// Returns an error of the system without its number, which repeats what the words before it say.
pub fn without_number(text: &str) -> &str {
    text.find(" (os error ").map_or(text, |end| &text[..end])
}

/// Joins an error and its causes into one line, without repetitions.
fn one_line(texts: &[String]) -> String {
    let mut line = String::new();
    for text in texts {
        let text = without_number(text);
        if line.contains(text) {
            continue;
        }
        if !line.is_empty() {
            line.push_str(": ");
        }
        line.push_str(text);
    }
    line
}

fn known(error: &(dyn std::error::Error + 'static)) -> Option<Failure> {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return Some(failure.clone());
    }
    if let Some(error) = error.downcast_ref::<ClientError>() {
        return Some(of_client(error));
    }
    if let Some(error) = error.downcast_ref::<trireme_client::ConnectError>() {
        return Some(of_connect(error));
    }
    if let Some(error) = error.downcast_ref::<JoinError>() {
        return Some(of_join(error));
    }
    if let Some(error) = error.downcast_ref::<KubeconfigError>() {
        return Some(of_kubeconfig(error));
    }
    if let Some(error) = error.downcast_ref::<ConfigError>() {
        return Some(Failure::new(Exit::Usage, error.to_string()));
    }
    if let Some(error) = error.downcast_ref::<std::io::Error>() {
        return Some(Failure::new(Exit::Local, without_number(&error.to_string())));
    }
    None
}

fn of_client(error: &ClientError) -> Failure {
    match error {
        ClientError::Api(error) => of_api(error),
        ClientError::Connect(error) => of_connect(error),
        ClientError::Unavailable { .. } => Failure::new(Exit::Unavailable, error.to_string())
            .help("nothing was changed; see `trireme cluster status`, and try again"),
        ClientError::NoQuorum(_) => Failure::new(Exit::Unavailable, error.to_string())
            .id(ErrorId::NoQuorum)
            .help("nothing was changed; start the servers that are down, see `trireme cluster status`"),
        ClientError::UnknownOutcome { .. } => Failure::new(Exit::UnknownOutcome, error.to_string())
            .help("the change may have been made: check with `trireme get` before you repeat it"),
        ClientError::Decode(_) => Failure::new(Exit::Other, error.to_string())
            .id(ErrorId::VersionMismatch)
            .help("the server and this program may be of different versions; see `trireme version`"),
    }
}

fn of_connect(error: &trireme_client::ConnectError) -> Failure {
    if error.untrusted {
        let help =
            "the server does not accept this certificate, or belongs to another cluster; check KUBECONFIG and --server";
        let message = format!("Unable to connect to the server: {}", error.attempts.join("; "));
        return Failure::sentence(Exit::Forbidden, message)
            .id(ErrorId::Untrusted)
            .help(help);
    }
    let refused: Option<Vec<&str>> = error
        .attempts
        .iter()
        .map(|attempt| attempt.strip_suffix(": connection refused"))
        .collect();
    let message = match refused.as_deref() {
        Some([server]) => {
            format!("The connection to the server {server} was refused - did you specify the right host or port?")
        }
        Some(servers @ [_, ..]) => format!(
            "The connection to the servers {} was refused - did you specify the right hosts or ports?",
            servers.join(", ")
        ),
        _ => format!("Unable to connect to the server: {}", error.attempts.join("; ")),
    };
    let help =
        "start the servers, or name others with --server or in KUBECONFIG; `trireme up` continues a local cluster";
    Failure::sentence(Exit::Unavailable, message)
        .id(ErrorId::Unreachable)
        .help(help)
}

fn of_api(error: &ApiError) -> Failure {
    let id = match error.reason.as_str() {
        // Other conflicts, such as an invalid change of the servers, name their own remedy.
        "Conflict" if error.message.starts_with("Operation cannot be fulfilled") => ErrorId::ObjectChanged,
        "BadRequest" if error.message.contains("strict decoding error") => ErrorId::UnknownField,
        reason => ErrorId::of_reason(reason).unwrap_or(ErrorId::Failed),
    };
    let help = match id {
        ErrorId::AlreadyExists => "change it with `trireme apply`, or delete it first",
        ErrorId::ObjectChanged => "read the object again and repeat the change on its latest version",
        ErrorId::UnknownField => "correct the field, see `trireme explain`, or pass --validate=warn to ignore it",
        ErrorId::Invalid => "correct the named field; `trireme explain` documents the fields",
        ErrorId::TooLarge => "make the object smaller, or split it",
        ErrorId::Unauthenticated => "use valid credentials: check KUBECONFIG, or create a new join token",
        ErrorId::Forbidden => {
            "use credentials of a role that may do this; `trireme auth can-i --list` shows what you may do"
        }
        ErrorId::RevisionExpired => "start over without the old resource version",
        ErrorId::VerbNotSupported => "see `trireme api-resources` for what this kind supports",
        ErrorId::UnknownOutcome => "check with `trireme get` before you repeat it",
        ErrorId::Overloaded | ErrorId::Unavailable => "try again shortly",
        _ => "",
    };
    let exit = id.entry().exit;
    if let Some(sentence) = invalid_object(error) {
        return Failure::sentence(exit, sentence).help(help);
    }
    if error.reason == "Unauthorized" {
        let message = format!("You must be logged in to the server ({})", error.message);
        return Failure::new(exit, message).id(id).help(help);
    }
    Failure {
        lead: Lead::Server(error.reason.clone()),
        ..Failure::new(exit, error.message.trim_end()).id(id).help(help)
    }
}

/// Returns `The Pod "x" is invalid`, with the wrong fields. If there are several, each is on a line of its own.
fn invalid_object(error: &ApiError) -> Option<String> {
    if error.reason != "Invalid" {
        return None;
    }
    let (subject, _) = error.message.split_once(" is invalid")?;
    let (kind, name) = subject.split_once(' ')?;
    let kind = kind.split('.').next().unwrap_or(kind);
    let mut causes: Vec<String> = Vec::new();
    for cause in &error.causes {
        let cause = format!("{}: {}", cause.field, cause.message);
        if !causes.contains(&cause) {
            causes.push(cause);
        }
    }
    let start = format!("The {kind} {name} is invalid");
    Some(match causes.as_slice() {
        [] => start,
        [one] => format!("{start}: {one}"),
        several => format!("{start}: \n* {}", several.join("\n* ")),
    })
}

fn of_join(error: &JoinError) -> Failure {
    match error {
        JoinError::WrongCluster { .. } => Failure::new(Exit::WrongCluster, error.to_string())
            .help("use the address of a server of the cluster that made the token, or a token of this cluster"),
        JoinError::WrongRole { wanted, .. } => Failure::new(Exit::Forbidden, error.to_string())
            .id(ErrorId::JoinRefused)
            .help(format!("make one with `trireme token create --role {wanted}`")),
        JoinError::Config(error) => Failure::new(Exit::Usage, error.to_string()),
        JoinError::Request(_) => Failure::new(Exit::Other, error.to_string()),
        JoinError::Call(ClientError::Api(error)) => {
            let failure = of_api(error);
            // The server's message names the problem (token or name) and the remedy.
            if failure.exit == Exit::Forbidden {
                Failure::new(failure.exit, error.message.as_str()).id(ErrorId::JoinRefused)
            } else if error.message.starts_with(SETTINGS_DIFFER) {
                Failure::new(failure.exit, error.message.as_str()).id(ErrorId::SettingsDiffer)
            } else {
                failure
            }
        }
        JoinError::Call(error) => of_client(error),
    }
}

fn of_kubeconfig(error: &KubeconfigError) -> Failure {
    let mut message = error.to_string();
    if let Some(source) = std::error::Error::source(error) {
        message = format!("{message}: {}", without_number(&source.to_string()));
    }
    let id = match error {
        KubeconfigError::Read { .. } => ErrorId::NoKubeconfig,
        KubeconfigError::Write { .. } | KubeconfigError::Plugin { .. } => ErrorId::Local,
        KubeconfigError::TooLarge { .. } | KubeconfigError::Syntax { .. } | KubeconfigError::Missing(_) => {
            ErrorId::KubeconfigInvalid
        }
    };
    Failure::new(Exit::Local, message)
        .id(id)
        .help("set KUBECONFIG, or pass --kubeconfig FILE")
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn the_table_is_complete_and_in_order() {
        let codes: Vec<u8> = EXIT_CODES.iter().map(|(exit, _)| *exit as u8).collect();
        assert_eq!(codes, (1..=11).collect::<Vec<u8>>());
    }

    #[test]
    fn failures_are_told_as_by_kubectl() {
        let api = |reason: &str, message: &str, fields: &[&str]| {
            let mut error = ApiError::from_status(&tonic::Status::not_found(message));
            reason.clone_into(&mut error.reason);
            error.causes = fields
                .iter()
                .map(|field| trireme_client::Cause {
                    reason: String::new(),
                    field: (*field).to_owned(),
                    message: "Required value".to_owned(),
                })
                .collect();
            Failure::of(&ClientError::Api(Box::new(error)).into()).line()
        };
        let connect = |attempts: &[&str]| {
            let attempts = attempts.iter().map(|&attempt| attempt.to_owned()).collect();
            let error = trireme_client::ConnectError {
                attempts,
                untrusted: false,
            };
            Failure::of(&error.into()).line()
        };
        for (line, expected) in [
            (
                api("NotFound", "pods \"x\" not found", &[]),
                "Error from server (NotFound): pods \"x\" not found",
            ),
            (
                api("Unauthorized", "Unauthorized", &[]),
                "error: You must be logged in to the server (Unauthorized)",
            ),
            (
                api("Invalid", "Pod \"x\" is invalid: a: Required value", &["a"]),
                "The Pod \"x\" is invalid: a: Required value",
            ),
            (
                api("Invalid", "Deployment.apps \"x\" is invalid: [...]", &["a", "b", "a"]),
                "The Deployment \"x\" is invalid: \n* a: Required value\n* b: Required value",
            ),
            (
                connect(&["a:1: connection refused"]),
                "The connection to the server a:1 was refused - did you specify the right host or port?",
            ),
            (
                connect(&["a:1: connection refused", "b:1: no answer"]),
                "Unable to connect to the server: a:1: connection refused; b:1: no answer",
            ),
            (Failure::usage("x").line(), "error: x"),
        ] {
            assert_eq!(line, expected);
        }
    }

    #[test]
    fn a_refused_join_gets_no_help_but_the_servers() {
        let message = "the node name \"node-1\" belongs to another installation of the agent; choose another --name";
        for status in [
            tonic::Status::permission_denied(message),
            tonic::Status::unauthenticated(message),
        ] {
            let error = ClientError::Api(Box::new(ApiError::from_status(&status)));
            let failure = Failure::of(&JoinError::from(error).into());
            assert_eq!(
                failure,
                Failure::new(Exit::Forbidden, message).id(ErrorId::JoinRefused),
                "{status:?}"
            );
        }
    }

    #[test]
    fn the_id_is_in_the_help_and_survives_another_process() {
        let bare = Failure::new(Exit::Local, "port 1 is in use").id(ErrorId::PortInUse);
        for (failure, line, help) in [
            (bare.clone(), "help: see `trireme errors PORT_IN_USE`", "see the log"),
            (
                bare.help("stop it"),
                "help: stop it [PORT_IN_USE]",
                "stop it; see the log",
            ),
        ] {
            assert_eq!(failure.help_line(), line);
            assert_eq!(failure.to_json()["id"], "PORT_IN_USE");
            let outer = Failure::new(Exit::Other, "port 1 is in use").helped_as(Some(line), "see the log");
            assert_eq!(outer, failure.help(help));
        }
    }

    #[test]
    fn causes_decide_the_code() {
        let api = |reason: &str| {
            let status = tonic::Status::not_found("pods \"x\" not found");
            let mut error = ApiError::from_status(&status);
            error.reason = reason.to_owned();
            ClientError::Api(Box::new(error))
        };
        let check = |error: anyhow::Error, expected: Exit| assert_eq!(Failure::of(&error).exit, expected, "{error:#}");
        check(api("NotFound").into(), Exit::NotFound);
        check(api("Conflict").into(), Exit::Conflict);
        check(api("AlreadyExists").into(), Exit::Conflict);
        check(api("Invalid").into(), Exit::Invalid);
        check(api("Forbidden").into(), Exit::Forbidden);
        check(
            ClientError::UnknownOutcome { message: String::new() }.into(),
            Exit::UnknownOutcome,
        );
        check(
            ClientError::Unavailable { message: String::new() }.into(),
            Exit::Unavailable,
        );
        check(Failure::usage("x").into(), Exit::Usage);
        check(std::io::Error::other("x").into(), Exit::Local);
        check(anyhow::anyhow!("x"), Exit::Other);
        let wrapped = Err::<(), _>(api("NotFound"))
            .context("hello.yaml, document 2")
            .expect_err("it is an error");
        let failure = Failure::of(&wrapped);
        assert_eq!(failure.exit, Exit::NotFound);
        assert_eq!(failure.message, "hello.yaml, document 2: pods \"x\" not found");
    }

    #[test]
    fn an_outage_between_steps_has_an_unknown_outcome() {
        let failure = |exit| Failure::new(exit, "failed").help("nothing was changed");
        let corrected = |exit| Failure::of(&between_steps(failure(exit).into()));
        let outage = corrected(Exit::Unavailable);
        assert_eq!(outage.exit, Exit::UnknownOutcome);
        assert!(outage.help.starts_with("some steps may be done"));
        assert_eq!(corrected(Exit::Conflict), failure(Exit::Conflict));
    }
}
