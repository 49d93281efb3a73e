//! Decides which settings of an installation go into the configuration file, and which are for the first start alone.

use std::path::Path;

use serde_json::Value;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::exit::Failure;

use crate::config_file::{FOUNDING, Settings};

/// Data directory of servers.
const SERVER_DATA: &str = "/var/lib/trireme";

/// Data directory of agents. A machine can have both daemons.
const AGENT_DATA: &str = "/var/lib/trireme-agent";

/// Settings of an installation.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Plan {
    /// Settings for the configuration file.
    pub(crate) lasting: Settings,
    /// Settings that only the first start needs.
    pub(crate) first: Settings,
}

/// Returns the data directory of a daemon with these settings.
pub(crate) fn data_dir(daemon: Daemon, settings: &Settings) -> &Path {
    let usual = match daemon {
        Daemon::Server => SERVER_DATA,
        Daemon::Agent => AGENT_DATA,
    };
    Path::new(settings.get("data-dir").and_then(Value::as_str).unwrap_or(usual))
}

impl Plan {
    /// Divides the given settings, and adds those that should be fixed from the beginning. `present` is the section in the
    /// configuration file. Without a `host`, the files are for an image, from which several machines are made.
    pub(crate) fn new(
        daemon: Daemon,
        given: Settings,
        present: &Settings,
        host: Option<&str>,
    ) -> Result<Self, Failure> {
        let founding = given.keys().find(|key| FOUNDING.contains(&key.as_str()));
        if let (Some(flag), None) = (founding, host) {
            return Err(Failure::usage(format!(
                "--{flag} cannot be used with --root: each machine would create a cluster"
            ))
            .help("start the first machine, and run `trireme install server --cluster-init` there"));
        }
        // Machines that are made from an image join with what it contains.
        let is_first = |key: &str| {
            let joins = match daemon {
                Daemon::Server => ["join", "token", "replace"].contains(&key),
                Daemon::Agent => key == "token",
            };
            FOUNDING.contains(&key) || (joins && host.is_some())
        };
        let (first, mut lasting): (Settings, Settings) = given.into_iter().partition(|(key, _)| is_first(key));
        let mut fix = |key: &str, value: &str| {
            if !present.contains_key(key) {
                lasting.entry(key).or_insert_with(|| value.into());
            }
        };
        // A server refuses the data of a server with another name, and the host's name can change.
        if let Some(host) = host {
            fix("name", host);
        }
        fix("data-dir", &data_dir(daemon, &Settings::new()).to_string_lossy());
        Ok(Self { lasting, first })
    }

    /// Checks that the daemon knows its cluster. `section` is the section of the configuration file after the installation.
    /// One that `has_joined` needs nothing more.
    pub(crate) fn check_cluster(&self, daemon: Daemon, section: &Settings, has_joined: bool) -> Result<(), Failure> {
        let has = |key: &str| self.first.contains_key(key) || section.contains_key(key);
        if daemon == Daemon::Agent && !has("join") {
            return Err(Failure::usage("the agent needs the address of a server").help("pass --join HOST:PORT"));
        }
        if has_joined || has("cluster-init") {
            return Ok(());
        }
        if !has("join") {
            return Err(
                Failure::usage("this machine has no server yet, and belongs to no cluster")
                    .help("create a cluster with --cluster-init, or join one with --join HOST:PORT --token TOKEN"),
            );
        }
        if !has("token") {
            let role = match daemon {
                Daemon::Server => "server",
                Daemon::Agent => "node",
            };
            return Err(Failure::usage("joining a cluster needs a token").help(format!(
                "create one with `trireme token create --role {role}` on a server, and pass --token TOKEN"
            )));
        }
        Ok(())
    }

    /// Returns the content of the environment file for the first start, which systemd reads.
    pub(crate) fn environment(&self) -> Result<String, Failure> {
        let mut flags = Vec::new();
        let mut environment = String::new();
        for (key, value) in &self.first {
            let values = match value {
                Value::Array(values) => values.iter().map(text).collect(),
                one => vec![text(one)],
            };
            let joined = values.join(",");
            // systemd splits the flags at spaces, and has its own rules for quotes.
            if joined.contains(|letter: char| letter.is_whitespace() || "\"'\\$".contains(letter)) {
                return Err(Failure::usage(format!("--{key} cannot be {joined:?}")));
            }
            match (key.as_str(), value) {
                // Other users can read the flags of a process.
                ("token", _) => environment = format!("TRIREME_TOKEN={joined}\n"),
                (_, Value::Bool(true)) => flags.push(format!("--{key}")),
                _ => flags.push(format!("--{key}={joined}")),
            }
        }
        if !flags.is_empty() {
            environment += &format!("TRIREME_FIRST_START=\"{}\"\n", flags.join(" "));
        }
        Ok(environment)
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the path of the installed program: that of the running one if it is installed already.
pub(crate) fn program_path(running: &Path) -> &'static Path {
    const PROGRAMS: [&str; 2] = ["/usr/local/bin/trireme", "/usr/bin/trireme"];
    let known = PROGRAMS.into_iter().map(Path::new).find(|path| *path == running);
    known.unwrap_or(Path::new(PROGRAMS[0]))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    fn settings(value: &Value) -> Settings {
        value.as_object().unwrap().clone()
    }

    fn plan(daemon: Daemon, given: &Value, present: &Value) -> Plan {
        Plan::new(daemon, settings(given), &settings(present), Some("oar-1")).unwrap()
    }

    #[test]
    fn only_the_first_start_creates_a_cluster() {
        let given = json!({"cluster-init": true, "cluster-cidr": "10.0.0.0/9,fd00::/48", "tls-san": ["a"]});
        let plan = plan(Daemon::Server, &given, &json!({}));
        let lasting = json!({"data-dir": "/var/lib/trireme", "name": "oar-1", "tls-san": ["a"]});
        assert_eq!(plan.lasting, settings(&lasting));
        assert_eq!(
            plan.environment().unwrap(),
            "TRIREME_FIRST_START=\"--cluster-cidr=10.0.0.0/9,fd00::/48 --cluster-init\"\n"
        );
    }

    #[test]
    fn a_token_is_no_flag_and_does_not_last() {
        let given = json!({"join": ["a:1", "b:1"], "token": "secret"});
        let server = plan(Daemon::Server, &given, &json!({"name": "old", "data-dir": "/srv"}));
        assert_eq!(server.lasting, Settings::new(), "known settings stay");
        assert_eq!(
            server.environment().unwrap(),
            "TRIREME_TOKEN=secret\nTRIREME_FIRST_START=\"--join=a:1,b:1\"\n"
        );
        let agent = plan(Daemon::Agent, &given, &json!({}));
        assert_eq!(agent.lasting["join"], json!(["a:1", "b:1"]));
        assert_eq!(agent.environment().unwrap(), "TRIREME_TOKEN=secret\n");
        let strange = plan(Daemon::Server, &json!({"replace": "a b"}), &json!({}));
        assert!(strange.environment().is_err());
    }

    #[test]
    fn an_image_joins_but_does_not_create() {
        let image = |given: Value| Plan::new(Daemon::Server, settings(&given), &Settings::new(), None);
        let joins = image(json!({"join": ["a:1"], "token": "secret"})).unwrap();
        assert_eq!(joins.first, Settings::new());
        let expected = json!({"data-dir": "/var/lib/trireme", "join": ["a:1"], "token": "secret"});
        assert_eq!(joins.lasting, settings(&expected));
        assert!(image(json!({"cluster-init": true})).is_err());
    }

    #[test]
    fn a_new_daemon_needs_a_cluster() {
        let check = |daemon, given: Value, has_joined| {
            let plan = plan(daemon, &given, &json!({}));
            let outcome = plan.check_cluster(daemon, &plan.lasting, has_joined);
            outcome.err().map_or_else(String::new, |failure| failure.message)
        };
        for (daemon, given, has_joined, expected) in [
            (Daemon::Server, json!({"cluster-init": true}), false, ""),
            (Daemon::Server, json!({}), true, ""),
            (
                Daemon::Server,
                json!({}),
                false,
                "this machine has no server yet, and belongs to no cluster",
            ),
            (
                Daemon::Server,
                json!({"join": "a:1"}),
                false,
                "joining a cluster needs a token",
            ),
            (Daemon::Server, json!({"join": "a:1", "token": "t"}), false, ""),
            (
                Daemon::Agent,
                json!({}),
                true,
                "the agent needs the address of a server",
            ),
            (
                Daemon::Agent,
                json!({"join": "a:1"}),
                false,
                "joining a cluster needs a token",
            ),
            (Daemon::Agent, json!({"join": "a:1"}), true, ""),
        ] {
            assert_eq!(check(daemon, given.clone(), has_joined), expected, "{given}");
        }
    }

    #[test]
    fn an_installed_program_stays_where_it_is() {
        for (running, expected) in [
            ("/usr/bin/trireme", "/usr/bin/trireme"),
            ("/usr/local/bin/trireme", "/usr/local/bin/trireme"),
            ("/root/trireme", "/usr/local/bin/trireme"),
        ] {
            assert_eq!(program_path(Path::new(running)), Path::new(expected));
        }
    }
}
