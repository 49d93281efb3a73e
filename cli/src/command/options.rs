//! `options` command: shows the options that every command has. The help of the commands leaves them out.

use anyhow::Result;
use clap::{Args, Command};
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::session::ConnectArgs;

use crate::habits::OF_CONNECTION;
use crate::logging::LogArgs;

/// Flags of `options`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme options")]
pub(crate) struct OptionsArgs {}

pub(crate) fn run() -> Result<()> {
    let command = LogArgs::augment_args(ConnectArgs::augment_args(Command::new("trireme")));
    let mut command = command
        .mut_args(|option| {
            let is_it = |name: &&&str| option.get_long() == Some(&format!("connect-{name}"));
            match OF_CONNECTION.iter().find(is_it) {
                Some(name) => option.long(*name).hide(false),
                None => option.hide(false),
            }
        })
        .disable_help_flag(true)
        .help_template("These options work with every command:\n\n{options}\n");
    print(&command.render_help().to_string())
}
