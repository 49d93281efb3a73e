//! `config check` command: checks the configuration file of servers and agents. `install check` also checks the machine.

use std::path::PathBuf;

use anyhow::Result;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{print, say};
use trireme_kubectl::config::CheckArgs;

use crate::config_file::flags::{failure_in, parse_with_log};
use crate::config_file::{ConfigFile, DEFAULT_PATH, PATH_VARIABLE};
use crate::reload::{self, Effect};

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
