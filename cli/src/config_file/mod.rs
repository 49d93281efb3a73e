//! Configuration file of the servers and agents of a machine. Its keys are the names of their flags:
//!
//! ```yaml
//! server:
//!   name: oar-1
//!   tls-san: [oar.example.com]
//! agent:
//!   join: [10.0.0.1:6443]
//! ```
//!
//! A flag wins over an environment variable, and both win over the file. `flags` makes a command line of the settings.

pub(crate) mod edit;
pub(crate) mod flags;

use std::io::ErrorKind;
use std::path::Path;

use serde_json::{Map, Value};
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_proto::yaml;

/// Path of the file, unless a flag or [`PATH_VARIABLE`] names another one.
pub(crate) const DEFAULT_PATH: &str = "/etc/trireme/config.yaml";

/// Environment variable with the path of the file. If it is empty, no file is read.
pub(crate) const PATH_VARIABLE: &str = "TRIREME_CONFIG";

/// Flags that create a cluster, or need the one that does. The file cannot have them: a server that finds its data directory
/// empty, because a disk is not mounted, would create another cluster.
pub(crate) const FOUNDING: [&str; 5] = [
    "cluster-init",
    "cluster-cidr",
    "service-cidr",
    "service-node-port-range",
    "cluster-domain",
];

/// Settings of a daemon, by the names of its flags.
pub(crate) type Settings = Map<String, Value>;

/// The file's content.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ConfigFile {
    server: Option<Settings>,
    agent: Option<Settings>,
}

impl ConfigFile {
    /// Reads the file. A missing one has no settings.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let named = |failure: Failure| Failure {
            message: format!("{}: {}", path.display(), failure.message),
            ..failure
        };
        match std::fs::read_to_string(path) {
            Ok(text) => Self::parse(&text).map_err(named),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(
                Failure::new(Exit::Local, format!("cannot read {}: {error}", path.display()))
                    .help("run the command as root, or name another file with --config"),
            ),
        }
    }

    /// Parses the file. Checks the sections, but not their settings.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let invalid = |message: String| Failure::new(Exit::Invalid, message).id(ErrorId::ConfigInvalid);
        // The file is for people, who write `name: no` for a machine in Norway.
        let documents = yaml::read_with_two_booleans(text, &limits::CONFIG_FILE_BOUNDS)
            .map_err(|error| invalid(error.to_string()))?;
        let document = documents.into_iter().next().unwrap_or_default();
        if let Some(duplicate) = document.duplicates.first() {
            return Err(invalid(duplicate.to_string()));
        }
        let mut file = Self::default();
        let sections = match document.value {
            Value::Null => Map::new(),
            Value::Object(sections) => sections,
            _ => return Err(invalid("it has no sections".to_owned()).help(SECTIONS)),
        };
        for (name, content) in sections {
            let Some(daemon) = Daemon::ALL.into_iter().find(|daemon| daemon.name() == name) else {
                return Err(invalid(format!("unknown section {name:?}")).help(SECTIONS));
            };
            *file.section_mut(daemon) = Some(match content {
                Value::Null => Map::new(),
                Value::Object(settings) => settings,
                _ => return Err(invalid(format!("the section {name:?} has no settings")).help(SECTIONS)),
            });
        }
        let founding = file.server.iter().flat_map(Settings::keys);
        if let Some(key) = founding.into_iter().find(|key| FOUNDING.contains(&key.as_str())) {
            return Err(invalid(format!("`{key}` cannot be in this file")).help(
                "a server whose data disk is missing would create another cluster; pass the flag only once, when you create the \
                 cluster",
            ));
        }
        Ok(file)
    }

    /// Returns the settings of a daemon, if the file has a section for it.
    pub(crate) fn section(&self, daemon: Daemon) -> Option<&Settings> {
        match daemon {
            Daemon::Server => self.server.as_ref(),
            Daemon::Agent => self.agent.as_ref(),
        }
    }

    fn section_mut(&mut self, daemon: Daemon) -> &mut Option<Settings> {
        match daemon {
            Daemon::Server => &mut self.server,
            Daemon::Agent => &mut self.agent,
        }
    }
}

const SECTIONS: &str = "the file has the sections `server:` and `agent:`; in them, each key is the name of a flag of \
                        `trireme server` or `trireme agent`, without the dashes in front";

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn the_file_has_a_section_for_each_daemon() {
        let file = ConfigFile::parse("server:\n  name: no\n  tls-san: [a, b]\nagent:\n").unwrap();
        let server = json!({"name": "no", "tls-san": ["a", "b"]});
        assert_eq!(file.section(Daemon::Server), server.as_object());
        assert_eq!(file.section(Daemon::Agent), Some(&Map::new()));
        for empty in ["", "# nothing yet\n"] {
            assert_eq!(ConfigFile::parse(empty), Ok(ConfigFile::default()));
        }
    }

    #[test]
    fn other_content_is_refused() {
        for (text, expected) in [
            ("name: oar-1", "unknown section \"name\""),
            ("- server", "it has no sections"),
            ("server: oar-1", "the section \"server\" has no settings"),
            ("server: {name: a, name: b}", "line 1: key \"name\" already set in map"),
            ("server: {cluster-init: true}", "`cluster-init` cannot be in this file"),
        ] {
            let failure = ConfigFile::parse(text).unwrap_err();
            assert_eq!(
                (failure.exit, failure.message.as_str()),
                (Exit::Invalid, expected),
                "{text}"
            );
        }
        for flag in FOUNDING {
            let founds = ConfigFile::parse(&format!("server: {{{flag}: a}}"));
            assert!(founds.is_err(), "{flag}");
        }
        let long = format!("server: {{name: {}}}", "a".repeat(limits::CONFIG_FILE_BOUNDS.bytes));
        assert!(ConfigFile::parse(&long).unwrap_err().message.contains("larger than"));
    }
}
