//! Reads the configuration of a running server or agent again on SIGHUP.
//!
//! A reload applies what can change at run time, and names the rest. An invalid configuration changes nothing.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;

use clap::{CommandFactory, Parser};
use nix::sys::signal::{SigSet, Signal};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing_subscriber::EnvFilter;
use trireme_base::settings::Setting;
use trireme_cli_runtime::exit::Failure;
use trireme_policy::audit::AuditPolicy;

use crate::args::{Cli, Command};
use crate::config_file::flags::{FileFlags, complete};
use crate::{habits, logging, notify};

/// Settings that a reload applies.
const RELOADED: [&str; 4] = ["access-log", "audit-policy-file", "log", "verbose"];

/// Step that makes a changed setting take effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Reload,
    Restart,
    /// The value in the store counts.
    ClusterSettings,
}

impl Effect {
    pub(crate) fn of(key: &str) -> Self {
        if RELOADED.contains(&key) {
            Self::Reload
        } else if key.parse::<Setting>().is_ok() {
            Self::ClusterSettings
        } else {
            Self::Restart
        }
    }

    pub(crate) fn step(self) -> &'static str {
        match self {
            Self::Reload => "a reload",
            Self::Restart => "a restart",
            Self::ClusterSettings => "`trireme cluster settings`",
        }
    }
}

/// The parts of a valid configuration that a reload applies.
pub(crate) struct Checked {
    filter: EnvFilter,
    audit_policy: Option<AuditPolicy>,
}

/// Checks the flags of a server or agent as its start does, with the files that they name.
pub(crate) fn check(cli: Cli) -> Result<Checked, Failure> {
    let filter = cli.logging.filter(&cli.command)?;
    let audit_policy = match cli.command {
        Command::Server(args) => {
            let config = args.config()?;
            let policy = AuditPolicy::clone(&config.audit_policy.borrow());
            Some(policy)
        }
        Command::Agent(args) => args.config().map(|_| None)?,
        _ => None,
    };
    Ok(Checked { filter, audit_policy })
}

/// Makes SIGHUP wait until [`on_signal`] listens, in this program or in the one that this thread executes next. Without a listener,
/// the signal would end the process.
pub(crate) fn defer() {
    // This fails only for an invalid operation.
    let _ = SigSet::from(Signal::SIGHUP).thread_block();
}

/// Reloads on each SIGHUP. `started` has the settings of the file at the start; a server passes its `audit_policy`.
///
/// Call it before the runtime starts. Its threads, and the containers that they start, would inherit a deferred signal.
pub(crate) fn on_signal(started: FileFlags, audit_policy: Option<watch::Sender<AuditPolicy>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut hangups = {
        let _context = runtime.enter();
        signal(SignalKind::hangup())?
    };
    SigSet::from(Signal::SIGHUP).thread_unblock()?;
    std::thread::spawn(move || {
        while runtime.block_on(hangups.recv()).is_some() {
            notify::status(&reload(&started, audit_policy.as_ref()));
        }
    });
    Ok(())
}

/// Applies the present configuration. Returns the status of the service.
fn reload(started: &FileFlags, audit_policy: Option<&watch::Sender<AuditPolicy>>) -> String {
    match read() {
        Ok((flags, checked)) => {
            logging::set_filter(checked.filter);
            if let (Some(sender), Some(policy)) = (audit_policy, checked.audit_policy) {
                sender.send_replace(policy);
            }
            report(&pending(started, &flags))
        }
        Err(Failure { message, help, .. }) => {
            tracing::error!(
                error = message,
                help,
                "cannot reload the configuration; the last good one stays"
            );
            format!("the last reload failed: {message}")
        }
    }
}

/// Reads this program's command line again, with the present content of the file.
pub(crate) fn read() -> Result<(FileFlags, Checked), Failure> {
    let typed: Vec<OsString> = std::env::args_os().collect();
    let line = complete(habits::adapt(typed.clone(), &Cli::command())?, &typed)?;
    let cli = Cli::try_parse_from(&line.words)
        .map_err(|error| line.blame(&error).unwrap_or_else(|| Failure::usage(error.to_string())))?;
    Ok((line.file_flags(), check(cli)?))
}

/// Names the settings that differ from those at the start and are not in effect. It shows no values, because one is a token.
fn pending(started: &FileFlags, present: &FileFlags) -> Vec<String> {
    let keys: BTreeSet<&String> = started.keys().chain(present.keys()).collect();
    keys.into_iter()
        .filter(|key| started.get(*key) != present.get(*key) && Effect::of(key) != Effect::Reload)
        .map(|key| format!("{key} needs {}", Effect::of(key).step()))
        .collect()
}

/// Logs the result of a reload, and returns it as the status of the service.
fn report(pending: &[String]) -> String {
    if pending.is_empty() {
        tracing::info!("reloaded the configuration");
        return "reloaded the configuration".to_owned();
    }
    let pending = pending.join(", ");
    tracing::warn!(pending, "reloaded the configuration; some changes are not in effect");
    format!("reloaded the configuration, but {pending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_are_not_in_effect_are_named() {
        let flags = |entries: &[(&str, &str)]| -> FileFlags {
            let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), vec![(*value).to_owned()]);
            entries.iter().map(owned).collect()
        };
        let started = flags(&[("log", "info"), ("name", "a"), ("tls-san", "x"), ("token", "1")]);
        let present = flags(&[("log", "debug"), ("name", "a"), ("controllers", "*"), ("token", "2")]);
        assert_eq!(
            pending(&started, &present),
            [
                "controllers needs `trireme cluster settings`",
                "tls-san needs a restart",
                "token needs a restart"
            ]
        );
        assert!(pending(&started, &started).is_empty());
    }

    #[test]
    fn the_documentation_lists_what_a_reload_applies() {
        let page = include_str!("../../docs/INSTALL.md");
        for key in RELOADED.into_iter().chain(Setting::ALL.map(Setting::name)) {
            assert!(page.contains(&format!("`{key}`")), "{key}");
        }
    }
}
