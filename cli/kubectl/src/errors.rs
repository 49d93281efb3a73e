//! `errors` command: explains the id of an error.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::resolve::distance;

/// Flags of `errors`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme errors
  trireme errors NO_QUORUM
  trireme errors TooManyRequests")]
pub struct ErrorsArgs {
    /// Id from the line `help:` of an error, or the reason of an error from the server (default: list all)
    id: Option<String>,
}

/// Runs `trireme errors`.
pub fn run(args: &ErrorsArgs) -> Result<()> {
    let entries = ErrorId::ALL.iter().map(|id| id.entry());
    let Some(name) = &args.id else {
        let mut table = Table::new(["Id", "Code", "Meaning"]);
        for entry in entries {
            table.row([entry.name, &(entry.exit as u8).to_string(), entry.cause]);
        }
        return print(&table.render(true));
    };
    let typed = name.trim_matches(['[', ']']);
    let name = typed.to_uppercase();
    let Some(id) = ErrorId::of_reason(typed).or_else(|| ErrorId::named(&name)) else {
        let nearest = entries
            .map(|entry| entry.name)
            .min_by_key(|known| distance(&name, known));
        let failure = Failure::new(Exit::NotFound, format!("there is no error {name:?}"));
        return Err(failure
            .help(format!("did you mean {}?", nearest.unwrap_or_default()))
            .into());
    };
    print(&format!("{}: {}", id.entry().name, id.entry().text()))
}
