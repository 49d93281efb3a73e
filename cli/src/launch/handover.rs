//! Message from one program to the next one that gets the same flags. It travels in an environment variable.
//!
//! Programs of different releases exchange it, in both directions. Only add fields. SIGHUP is blocked when a program starts in the
//! process of another, and each program must unblock it.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use trireme_client::Restarter;
use trireme_client::programs::{self, ProgramDirectory};

use crate::reload;

const VARIABLE: &str = "TRIREME_HANDOVER";

/// Task of the program that receives the message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Step {
    /// Run the server or agent.
    #[default]
    Run,
    /// Run it until the standard input ends.
    OnTrial,
    /// Read flags and configuration, and end.
    CheckSettings,
    /// Try another program.
    Supervise(Trial),
}

/// A program to try.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Trial {
    /// Id of the upgrade.
    pub(super) upgrade: String,
    pub(super) sha256: String,
    /// The line that the program prints for `__release`.
    pub(super) release: String,
    pub(super) ready_timeout_seconds: u32,
}

/// The message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Handover {
    pub(super) step: Step,
    /// Path of the installed program.
    pub(super) installed: PathBuf,
    /// SHA-256 of the receiving program; empty for the installed one, and for one on trial.
    pub(super) sha256: String,
    /// Id of the upgrade whose trial has failed; empty for none.
    pub(super) failed_upgrade: String,
    pub(super) failure: String,
}

impl Handover {
    /// Returns the message to this program; `None` if a user or a service manager has started it.
    pub(super) fn received() -> Option<Self> {
        serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
    }

    /// Returns the same message with another task.
    pub(super) fn with(&self, step: Step) -> Self {
        Self { step, ..self.clone() }
    }

    /// Returns the command that starts another program with the flags of this one.
    pub(super) fn command(&self, program: &Path) -> Command {
        self.complete(programs::command(program))
    }

    /// Returns the command that starts this program again, even if a package has replaced its file.
    pub(super) fn own_command(&self) -> Command {
        let file = std::env::current_exe().ok().filter(|file| file.exists());
        self.complete(Command::new(file.unwrap_or_else(|| "/proc/self/exe".into())))
    }

    fn complete(&self, mut command: Command) -> Command {
        let mut words = std::env::args_os();
        command.arg0(words.next().unwrap_or_default()).args(words);
        // Only a path that is not UTF-8 has no JSON form. The next program then starts as if it were the installed one.
        command.env(VARIABLE, serde_json::to_string(self).unwrap_or_default());
        command
    }

    /// Starts this program again in this process. Returns only after a failure.
    pub(super) fn exec_own(&self) -> anyhow::Error {
        reload::defer();
        anyhow::Error::new(self.own_command().exec()).context("cannot start this program again")
    }

    /// Starts the program that this message names in this process. Returns only after a failure.
    pub(super) fn exec_selected(&self, programs: &ProgramDirectory) -> anyhow::Error {
        match programs.path(&self.sha256) {
            Ok(path) => {
                reload::defer();
                let error = self.command(&path).exec();
                anyhow::Error::new(error).context(format!("cannot start {}", path.display()))
            }
            Err(error) => error.into(),
        }
    }
}

impl Restarter for Handover {
    fn check_command(&self) -> Command {
        self.with(Step::CheckSettings).own_command()
    }

    fn run_command(&self) -> Command {
        self.with(Step::Run).own_command()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_other_releases_are_understood() {
        let text = r#"{"step":"onTrial","installed":"/usr/bin/trireme","later":1}"#;
        let expected = Handover {
            step: Step::OnTrial,
            installed: "/usr/bin/trireme".into(),
            ..Handover::default()
        };
        assert_eq!(serde_json::from_str::<Handover>(text).ok(), Some(expected));
        let sent = serde_json::to_string(&Handover::default()).ok();
        let known = r#"{"step":"run","installed":"","sha256":"","failedUpgrade":"","failure":""}"#;
        assert_eq!(sent.as_deref(), Some(known));
    }
}
