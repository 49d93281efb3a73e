//! `plugin` command: lists the plugins on the path.

use std::collections::HashSet;

use anyhow::Result;
use clap::{Args, CommandFactory, Subcommand};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{say, warn};

use crate::args::Cli;
use crate::plugins;

/// Flags of `plugin`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme plugin list

A plugin is a program on the PATH that is named trireme-NAME, or kubectl-NAME. Run it with `trireme NAME`.")]
pub(crate) struct PluginArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the plugins on the path
    List {
        /// Show only file names
        #[arg(long)]
        name_only: bool,
    },
}

pub(crate) fn run(args: &PluginArgs) -> Result<()> {
    let Verb::List { name_only } = args.verb;
    let plugins = plugins::list(&std::env::var_os("PATH").unwrap_or_default());
    if plugins.is_empty() {
        return Err(Failure::new(Exit::Other, "there are no plugins on the PATH").into());
    }
    say("The following compatible plugins are available:\n")?;
    let (root, mut known) = (Cli::command(), HashSet::new());
    for plugin in &plugins {
        let name = plugin.path.file_name().unwrap_or_default().to_string_lossy();
        say(if name_only { name } else { plugin.path.to_string_lossy() })?;
        let verb = plugin.verb.split(' ').next().unwrap_or_default();
        if !plugin.is_program {
            warn(format!("{} is not executable", plugin.path.display()));
        } else if root.find_subcommand(verb).is_some() {
            warn(format!(
                "{} never runs: `{verb}` is a command of trireme",
                plugin.path.display()
            ));
        } else if !known.insert(&plugin.verb) {
            warn(format!(
                "{} never runs: another plugin of this name comes first",
                plugin.path.display()
            ));
        }
    }
    Ok(())
}
