//! `config check` command: checks the configuration file of servers and agents. `install check` also checks the machine.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;

use crate::config_file::flags::{failure_in, parse_with_log};
use crate::config_file::{ConfigFile, DEFAULT_PATH, Daemon, PATH_VARIABLE};
use crate::error_id::ErrorId;
use crate::exit::{Exit, Failure};
use crate::output::table::Table;
use crate::output::{print, say};
use crate::reload::{self, Effect};

/// Flags of `config check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme config check
  trireme config check server --config new.yaml

It also lists the step that makes a change of each setting take effect.")]
pub(super) struct CheckArgs {
    /// Check only this section
    #[arg(value_enum)]
    daemon: Option<Daemon>,
    /// The file (default: /etc/trireme/config.yaml)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub(super) fn run(args: &CheckArgs) -> Result<()> {
    let variable = || std::env::var_os(PATH_VARIABLE).filter(|path| !path.is_empty());
    let named = args.config.clone().or_else(|| variable().map(PathBuf::from));
    let path = named.unwrap_or_else(|| DEFAULT_PATH.into());
    if !path.exists() {
        let failure = Failure::new(
            Exit::Local,
            format!("there is no configuration file {}", path.display()),
        );
        return Err(failure.help("name one with --config").into());
    }
    let file = ConfigFile::read(&path)?;
    let mut table = Table::new(["Section", "Setting", "Change-Needs"]);
    for daemon in Daemon::ALL {
        let is_chosen = args.daemon.is_none_or(|chosen| chosen == daemon);
        let Some(settings) = file.section(daemon).filter(|_| is_chosen) else {
            continue;
        };
        let checked = parse_with_log(settings, daemon).and_then(reload::check);
        checked.map_err(|failure| failure_in(&path, daemon, failure).id(ErrorId::ConfigInvalid))?;
        for key in settings.keys() {
            table.row([daemon.name(), key.as_str(), Effect::of(key).step()]);
        }
    }
    if !table.is_empty() {
        print(&table.render(true))?;
    }
    say(format!("{} is valid", path.display()))
}
